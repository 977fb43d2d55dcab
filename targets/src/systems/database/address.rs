//! Where a SQL database is: an address, a file, or a program.

use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};

use tribunal_results::Reason;

use super::program::SqlProgram;
use super::server::SqlServer;
use crate::systems::sql::{SqlConnection, SqlDialect, SqlUpsert};
use crate::target::{Failure, Pending, locked};

/// The first bytes of every SQLite file.
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
const SQLITE_SCRIPT: &str = include_str!("sqlite.py");

/// An isolation level, and the statements that begin a transaction at it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlLevel {
    /// Its name in the database, such as `repeatable read`.
    pub name: String,
    /// The statements.
    pub begin: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SqlProtocol {
    Postgres,
    MySql,
    Sqlite,
    Program,
}

/// A SQL database that runs already, or that a program opens.
pub struct SqlDatabase {
    protocol: SqlProtocol,
    /// A URL, or the words of a program.
    words: Vec<String>,
    program: Mutex<Option<Arc<SqlProgram>>>,
    /// Resolved for the first session: a stored plan must load without its certificates.
    server: OnceLock<Result<SqlServer, Reason>>,
}

impl std::fmt::Debug for SqlDatabase {
    /// Omits the address, which may contain a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("SqlDatabase");
        fields
            .field("protocol", &self.protocol)
            .finish_non_exhaustive()
    }
}

impl SqlDatabase {
    /// The database at `postgres://…`, `mysql://…` or `sqlite:FILE`, in a SQLite file, or behind a
    /// program.
    ///
    /// # Errors
    /// What is wrong with the address.
    pub fn at(address: &str) -> Result<Self, String> {
        let scheme = address.split_once("://").map(|(scheme, _)| scheme);
        let (protocol, words) = match scheme {
            Some("postgres" | "postgresql") => (SqlProtocol::Postgres, vec![address.to_owned()]),
            Some("mysql" | "mariadb") => (SqlProtocol::MySql, vec![address.to_owned()]),
            Some(other) if !other.contains(char::is_whitespace) => {
                return Err(format!(
                    "no database is known at `{other}://`; there are postgres://, mysql:// and \
                     sqlite:FILE, and any other can have a program"
                ));
            }
            _ => match sqlite_file(address) {
                Some(file) => {
                    let words = ["python3", "-c", SQLITE_SCRIPT, file];
                    (SqlProtocol::Sqlite, words.map(str::to_owned).to_vec())
                }
                None => (SqlProtocol::Program, program(address)?),
            },
        };
        Ok(Self {
            protocol,
            words,
            program: Mutex::default(),
            server: OnceLock::new(),
        })
    }

    /// The file of a SQLite database.
    pub fn file(&self) -> Option<&Path> {
        let file = self.words.last().map(Path::new);
        file.filter(|_| self.protocol == SqlProtocol::Sqlite)
    }

    /// The levels that its protocol has, the weakest first.
    pub fn levels(&self) -> Vec<SqlLevel> {
        let level = |name: &str, begin: &[&str]| SqlLevel {
            name: name.to_owned(),
            begin: begin.iter().map(|it| it.replace("{level}", name)).collect(),
        };
        let all = [
            "read uncommitted",
            "read committed",
            "repeatable read",
            "serializable",
        ];
        match self.protocol {
            // There, the first is the same as the second.
            SqlProtocol::Postgres => (all[1..].iter())
                .map(|name| level(name, &["begin isolation level {level}"]))
                .collect(),
            SqlProtocol::MySql => {
                let begin = ["set transaction isolation level {level}", "begin"];
                all.map(|name| level(name, &begin)).into()
            }
            SqlProtocol::Sqlite => vec![level("serializable", &["begin"])],
            SqlProtocol::Program => vec![level("default", &["begin"])],
        }
    }

    /// A statement that returns the version, if the protocol has one.
    pub const fn version_query(&self) -> &'static str {
        match self.protocol {
            SqlProtocol::Sqlite => "select 'SQLite ' || sqlite_version()",
            _ => "select version()",
        }
    }

    pub(super) fn dialect(&self, begin: Vec<String>, prefix: &str) -> SqlDialect {
        let is_mysql = self.protocol == SqlProtocol::MySql;
        SqlDialect {
            begin,
            prefix: prefix.to_owned(),
            upsert: SqlUpsert::Look { concat: is_mysql },
            doubles_backslashes: is_mysql,
            or_nothing: "",
        }
    }

    /// Opens a session.
    ///
    /// # Errors
    /// Why there is none.
    pub fn open(&self) -> Pending<'_, Result<Box<dyn SqlConnection>, Reason>> {
        // Boxed, so that the crates that call this do not compile the clients again.
        Box::pin(self.connect())
    }

    async fn connect(&self) -> Result<Box<dyn SqlConnection>, Reason> {
        let url = self.words.first().map(String::as_str).unwrap_or_default();
        match self.protocol {
            SqlProtocol::Postgres => self.open_server(|| SqlServer::postgres(url)).await,
            SqlProtocol::MySql => self.open_server(|| SqlServer::mysql(url)).await,
            SqlProtocol::Sqlite | SqlProtocol::Program => {
                let failed = |e: std::io::Error| Reason::new("no-connection", e.to_string());
                let mut program = locked(&self.program);
                let running = match program.take().filter(|it| !it.has_ended()) {
                    Some(running) => running,
                    None => Arc::new(SqlProgram::start(&self.words).map_err(failed)?),
                };
                let session = program.insert(running).open();
                Ok(Box::new(session))
            }
        }
    }

    async fn open_server(
        &self,
        resolve: impl FnOnce() -> Result<SqlServer, Reason>,
    ) -> Result<Box<dyn SqlConnection>, Reason> {
        let server = self.server.get_or_init(resolve);
        server.as_ref().map_err(Reason::clone)?.connect().await
    }

    /// Ends its program, if it has one, so that others can open the files of the database. It starts
    /// again when it is needed.
    pub async fn close(&self) {
        let program = locked(&self.program).take();
        if let Some(program) = program.and_then(Arc::into_inner) {
            program.end().await;
        }
    }

    /// Runs a statement in a session of its own.
    ///
    /// # Errors
    /// Why it failed.
    pub async fn run(&self, statement: &str) -> Result<Vec<super::SqlRow>, Reason> {
        let mut session = self.open().await?;
        session.run(statement).await.map_err(Failure::reason)
    }
}

fn sqlite_file(address: &str) -> Option<&str> {
    let named = address.strip_prefix("sqlite:");
    if let Some(file) = named {
        return Some(file.strip_prefix("//").unwrap_or(file));
    }
    let ending = Path::new(address).extension()?.to_str()?;
    let has_magic = || {
        let start = std::fs::File::open(address).and_then(|mut file| {
            let mut start = [0; 16];
            std::io::Read::read_exact(&mut file, &mut start).map(|()| start)
        });
        start.is_ok_and(|start| start == *SQLITE_MAGIC)
    };
    let ending = ending.to_lowercase();
    let is_file = ["db", "sqlite", "sqlite3"].contains(&ending.as_str()) && !address.contains(' ');
    (is_file || has_magic()).then_some(address)
}

/// The words of a program.
fn program(address: &str) -> Result<Vec<String>, String> {
    let words = shlex::split(address).filter(|words| !words.is_empty());
    // The address is not quoted, since it may contain a password.
    let words = words.ok_or("the database is neither an address nor a command")?;
    let is_setting = |word: &String| word.contains('=') && !word.contains('/');
    if words.first().is_some_and(is_setting) {
        return Err(
            "`name=value` is not supported as an address; write a URL such as postgres://…".into(),
        );
    }
    Ok(words)
}
