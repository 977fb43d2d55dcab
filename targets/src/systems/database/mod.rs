//! `sql`: a SQL database that runs already, by its address, its file, or a program that opens it.
//!
//! It works in tables of its own, which a run creates at its beginning and drops at its end.
//!
//! | module | what it does |
//! |---|---|
//! | `address` | finds out what is at an address, and opens sessions |
//! | `server` | sessions with PostgreSQL and MySQL servers |
//! | `tables` | creates tables, and drops only those |
//! | `program` | sessions by a program of the user's own |
//! | `sqlite.py` | such a program for SQLite |

mod address;
mod program;
mod server;
mod tables;

use std::io;
use std::net::SocketAddr;

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::OperationKind::{TableTxn, Txn};
use tribunal_results::options::{OptionError, decode};
use tribunal_results::{Assumptions, NodeId, Operation, Outcome, Reason};

pub use address::{SqlDatabase, SqlLevel};
pub use tables::{OwnedTables, unique_table_name};

use crate::node::{Launch, NodeSpec, Status};
use crate::systems::sql::{self, SqlDialect};
pub use crate::systems::sql::{SqlConnection, SqlRow};
use crate::target::{Client, ClientSpec, Configured, Facts, Pending, Typed};

/// The target.
pub static TARGET: Typed<RunningDatabase> = Typed::unconfigured();

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Options {
    /// An address, a file or a command.
    database: String,
    /// The isolation level; the strongest if none is given.
    isolation: Option<String>,
    /// The statements that begin a transaction, instead of the usual ones for the level.
    #[serde(default)]
    begin: Vec<String>,
    /// What the names of its tables begin with. The default differs in each run.
    #[serde(default = "prefix")]
    tables: String,
}

fn prefix() -> String {
    unique_table_name() + "_"
}

/// The target `sql` with its options.
#[derive(Debug)]
pub struct RunningDatabase {
    database: SqlDatabase,
    level: SqlLevel,
    tables: String,
    created: OwnedTables,
}

impl RunningDatabase {
    /// The tables that a run creates if its option `tables` is this prefix.
    pub fn table_names(prefix: &str) -> Vec<String> {
        TABLES.map(|(name, _)| format!("{prefix}{name}")).into()
    }
}

/// The tables, each with its columns.
const TABLES: [(&str, &str); 3] = [
    (
        "registers",
        "k varchar(200) not null primary key, v varchar(4000) not null",
    ),
    (
        "lists",
        "k varchar(200) not null primary key, v varchar(4000) not null",
    ),
    (
        "elements",
        "k varchar(200) not null, v varchar(200) not null, primary key (k, v)",
    ),
];

/// The level of that name; the strongest if none is given.
fn level_of(
    database: &SqlDatabase,
    isolation: Option<String>,
    begin: Vec<String>,
) -> Result<SqlLevel, OptionError> {
    let mut levels = database.levels();
    let wrong = |why: &str| OptionError::new("isolation", why);
    let Some(name) = isolation.map(|name| name.replace('-', " ")) else {
        return levels.pop().ok_or_else(|| wrong("there is none"));
    };
    if !begin.is_empty() {
        return Ok(SqlLevel { name, begin });
    }
    let known: Vec<&str> = levels.iter().map(|level| level.name.as_str()).collect();
    let why = format!("no level {name:?}; there are {}", known.join(", "));
    let level = levels.into_iter().find(|level| level.name == name);
    level.ok_or_else(|| wrong(&why))
}

impl Configured for RunningDatabase {
    const FACTS: Facts = Facts {
        name: "sql",
        about: "a SQL database that runs already, by its address, its file or a program",
        claims: "the isolation level set by its option `isolation`",
        operations: &[Txn, TableTxn],
        ..Facts::DEFAULT
    };

    fn configure(options: &Json) -> Result<Self, OptionError> {
        let Options {
            database,
            isolation,
            begin,
            tables,
        } = decode(options)?;
        let database =
            SqlDatabase::at(&database).map_err(|why| OptionError::new("database", why))?;
        let level = level_of(&database, isolation, begin)?;
        Ok(Self {
            database,
            level,
            tables,
            created: OwnedTables::default(),
        })
    }

    fn understands(
        &self,
        nodes: &[NodeId],
    ) -> Result<Vec<tribunal_results::OperationKind>, OptionError> {
        match nodes {
            [_] => Ok(Self::FACTS.operations.to_vec()),
            _ => Err(OptionError::new("", "it has one address: take `nodes: 1`")),
        }
    }

    fn runs_at(&self, _: &NodeId) -> Option<String> {
        Some("database:0".to_owned())
    }

    fn assume(&self, assume: &mut Assumptions) {
        assume.isolation = Some(self.level.name.replace(' ', "-"));
    }

    /// Creates the tables. One that exists already is an error: it belongs to somebody.
    async fn reset(&self, _: &NodeSpec) -> io::Result<()> {
        for (name, columns) in TABLES {
            let name = format!("{}{name}", self.tables);
            let created = self.created.create(&self.database, &name, columns).await;
            created.map_err(|reason| io::Error::other(reason.text))?;
        }
        Ok(())
    }

    async fn close(&self) {
        // If the server is gone, nobody can drop them now.
        self.created.drop_all(&self.database).await;
    }

    /// A process that only stands for the server.
    fn launch(&self, _: &NodeSpec) -> Launch {
        Launch {
            program: Some("sleep".into()),
            args: vec!["1000000000".into()],
            ..Launch::default()
        }
    }

    async fn status(&self, _: Option<&NodeId>, _: SocketAddr) -> io::Result<Status> {
        let ask = format!("select count(*) from {}lists", self.tables);
        let answer = self.database.run(&ask).await;
        answer.map_err(|why| io::Error::other(why.text))?;
        Ok(Status::new(true, "server", ""))
    }

    async fn open(&self, _: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
        Ok(Box::new(DatabaseClient {
            connection: self.database.open().await?,
            dialect: self
                .database
                .dialect(self.level.begin.clone(), &self.tables),
            is_usable: true,
        }))
    }
}

struct DatabaseClient {
    connection: Box<dyn SqlConnection>,
    dialect: SqlDialect,
    is_usable: bool,
}

impl Client for DatabaseClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(async move {
            let outcome = sql::perform(&mut *self.connection, &self.dialect, operation).await;
            // After a failed commit, nobody knows whether the transaction is still open.
            self.is_usable = !matches!(outcome, Outcome::Info(_)) && self.connection.is_usable();
            outcome
        })
    }

    fn is_usable(&mut self) -> bool {
        self.is_usable
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_address_tells_what_is_there() {
        let levels = |address: &str| -> Vec<String> {
            let database = SqlDatabase::at(address).unwrap();
            database
                .levels()
                .into_iter()
                .map(|level| level.name)
                .collect()
        };
        assert_eq!(levels("postgres://localhost/test").len(), 3);
        assert_eq!(levels("mariadb://root@localhost/test").len(), 4);
        assert_eq!(levels("sqlite:/tmp/x"), ["serializable"]);
        assert_eq!(levels("x.db"), ["serializable"]);
        assert_eq!(levels("python3 duck.py x.db"), ["default"]);
        for wrong in ["oracle://localhost", "", "it's"] {
            assert!(SqlDatabase::at(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_level_is_found_by_its_name() {
        let configure = |options| RunningDatabase::configure(&options).map(|it| it.level);
        let level = configure(json!({ "database": "mysql://h/d", "isolation": "repeatable-read" }));
        assert_eq!(
            level.unwrap().begin[0],
            "set transaction isolation level repeatable read"
        );
        let level = configure(json!({ "database": "mysql://h/d" }));
        assert_eq!(level.unwrap().name, "serializable");
        let own = json!({ "database": "./my", "isolation": "snapshot", "begin": ["start"] });
        assert_eq!(configure(own).unwrap().begin, ["start"]);
        let wrong = configure(json!({ "database": "mysql://h/d", "isolation": "chaos" }));
        assert_eq!(wrong.unwrap_err().path, "isolation");
    }
}
