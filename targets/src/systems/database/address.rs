//! Parses the location of a SQL database: a server URL, a SQLite file, or a program that opens the
//! database.

use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};

use tribunal_results::Reason;

use super::program::SqlProgram;
use super::server::SqlServer;
use crate::systems::sql::{SqlConnection, SqlDialect, SqlUpsert};
use crate::target::{Failure, Pending, lock_mutex};

/// The first bytes of every SQLite file.
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
const SQLITE_SCRIPT: &str = include_str!("sqlite.py");

/// An isolation level, and the statements that begin a transaction at it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlLevel {
    /// Its name in the database, such as `repeatable read`.
    pub name: String,
    /// The SQL statements that begin a transaction at this isolation level.
    pub begin: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SqlProtocol {
    Postgres,
    MySql,
    Sqlite,
    Program,
}

/// A SQL database that is already running, or that a program opens.
pub struct SqlDatabase {
    protocol: SqlProtocol,
    /// A URL, or a program with its arguments.
    argv: Vec<String>,
    program: Mutex<Option<Arc<SqlProgram>>>,
    /// The server's connection settings. They are resolved on first use, so that a stored plan can
    /// be loaded even if the certificate files that its URL names are missing.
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
    /// Parses the address of a database: `postgres://…`, `mysql://…`, `sqlite:FILE`, the path of a
    /// SQLite file, or the command line of a program.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn at(address: &str) -> Result<Self, String> {
        let scheme = address.split_once("://").map(|(scheme, _)| scheme);
        let (protocol, argv) = match scheme {
            Some("postgres" | "postgresql") => (SqlProtocol::Postgres, vec![address.to_owned()]),
            Some("mysql" | "mariadb") => (SqlProtocol::MySql, vec![address.to_owned()]),
            Some(other) if !other.contains(char::is_whitespace) => {
                return Err(format!(
                    "unknown database scheme `{other}://`; use postgres://, mysql:// or \
                     sqlite:FILE, or give a program for any other database"
                ));
            }
            _ => match sqlite_file_path(address) {
                Some(file) => {
                    let argv = ["python3", "-c", SQLITE_SCRIPT, file];
                    (SqlProtocol::Sqlite, argv.map(str::to_owned).to_vec())
                }
                None => (SqlProtocol::Program, parse_command_line(address)?),
            },
        };
        Ok(Self {
            protocol,
            argv,
            program: Mutex::default(),
            server: OnceLock::new(),
        })
    }

    /// The file of a SQLite database.
    pub fn file(&self) -> Option<&Path> {
        let file = self.argv.last().map(Path::new);
        file.filter(|_| self.protocol == SqlProtocol::Sqlite)
    }

    /// The isolation levels that the database supports, the weakest first.
    pub fn levels(&self) -> Vec<SqlLevel> {
        let level = |name: &str, begin: &[&str]| SqlLevel {
            name: name.to_owned(),
            begin: begin.iter().map(|it| it.replace("{level}", name)).collect(),
        };
        let names = [
            "read uncommitted",
            "read committed",
            "repeatable read",
            "serializable",
        ];
        match self.protocol {
            // PostgreSQL treats `read uncommitted` as `read committed`.
            SqlProtocol::Postgres => (names[1..].iter())
                .map(|name| level(name, &["begin isolation level {level}"]))
                .collect(),
            SqlProtocol::MySql => {
                let begin = ["set transaction isolation level {level}", "begin"];
                names.map(|name| level(name, &begin)).into()
            }
            SqlProtocol::Sqlite => vec![level("serializable", &["begin"])],
            SqlProtocol::Program => vec![level("default", &["begin"])],
        }
    }

    /// The SQL statement that returns the database's version.
    pub const fn version_query(&self) -> &'static str {
        match self.protocol {
            SqlProtocol::Sqlite => "select 'SQLite ' || sqlite_version()",
            _ => "select version()",
        }
    }

    pub(super) fn sql_dialect(&self, begin: Vec<String>, prefix: &str) -> SqlDialect {
        let is_mysql = self.protocol == SqlProtocol::MySql;
        SqlDialect {
            begin,
            prefix: prefix.to_owned(),
            upsert: SqlUpsert::SelectFirst { concat: is_mysql },
            doubles_backslashes: is_mysql,
            or_ignore: "",
        }
    }

    /// Opens a session.
    ///
    /// # Errors
    /// The connection failed, or the program cannot be started.
    pub fn open(&self) -> Pending<'_, Result<Box<dyn SqlConnection>, Reason>> {
        // The future is boxed so that calling crates do not each compile the database clients again.
        Box::pin(self.connect())
    }

    async fn connect(&self) -> Result<Box<dyn SqlConnection>, Reason> {
        let url = self.argv.first().map(String::as_str).unwrap_or_default();
        match self.protocol {
            SqlProtocol::Postgres => {
                self.connect_to_server(|| SqlServer::from_postgres_url(url))
                    .await
            }
            SqlProtocol::MySql => {
                self.connect_to_server(|| SqlServer::from_mysql_url(url))
                    .await
            }
            SqlProtocol::Sqlite | SqlProtocol::Program => {
                let failed = |e: std::io::Error| Reason::new("no-connection", e.to_string());
                let mut program = lock_mutex(&self.program);
                let running = match program.take().filter(|it| !it.has_exited()) {
                    Some(running) => running,
                    None => Arc::new(SqlProgram::start(&self.argv).map_err(failed)?),
                };
                let session = program.insert(running).open_session();
                Ok(Box::new(session))
            }
        }
    }

    async fn connect_to_server(
        &self,
        resolve: impl FnOnce() -> Result<SqlServer, Reason>,
    ) -> Result<Box<dyn SqlConnection>, Reason> {
        let server = self.server.get_or_init(resolve);
        server.as_ref().map_err(Reason::clone)?.connect().await
    }

    /// Stops the helper program through which the database is accessed, if there is one, so that
    /// other processes can open the database files. The program is restarted when it is next
    /// needed.
    pub async fn close(&self) {
        let program = lock_mutex(&self.program).take();
        if let Some(program) = program.and_then(Arc::into_inner) {
            program.shut_down().await;
        }
    }

    /// Runs a statement in a session of its own.
    ///
    /// # Errors
    /// The connection or the statement failed.
    pub async fn run(&self, statement: &str) -> Result<Vec<super::SqlRow>, Reason> {
        let mut session = self.open().await?;
        session.run(statement).await.map_err(Failure::reason)
    }
}

fn sqlite_file_path(address: &str) -> Option<&str> {
    let explicit = address.strip_prefix("sqlite:");
    if let Some(file) = explicit {
        return Some(file.strip_prefix("//").unwrap_or(file));
    }
    let extension = Path::new(address).extension()?.to_str()?;
    let has_magic = || {
        let start = std::fs::File::open(address).and_then(|mut file| {
            let mut start = [0; 16];
            std::io::Read::read_exact(&mut file, &mut start).map(|()| start)
        });
        start.is_ok_and(|start| start == *SQLITE_MAGIC)
    };
    let extension = extension.to_lowercase();
    let is_file =
        ["db", "sqlite", "sqlite3"].contains(&extension.as_str()) && !address.contains(' ');
    (is_file || has_magic()).then_some(address)
}

/// Splits a command line into the program and its arguments.
fn parse_command_line(address: &str) -> Result<Vec<String>, String> {
    let argv = shlex::split(address).filter(|argv| !argv.is_empty());
    // The error message does not include the address, since the address may contain a password.
    let argv = argv.ok_or("the database is neither a URL nor a valid command line")?;
    let is_setting = |word: &String| word.contains('=') && !word.contains('/');
    if argv.first().is_some_and(is_setting) {
        return Err(
            "`name=value` is not supported as an address; write a URL such as postgres://…".into(),
        );
    }
    Ok(argv)
}
