//! `sql`: an already running SQL database, given by its address, its file, or a program that opens
//! it.
//!
//! A run uses its own tables, which it creates at the start and drops at the end.
//!
//! | module | what it does |
//! |---|---|
//! | `address` | parses an address, and opens sessions |
//! | `server` | sessions with PostgreSQL and MySQL servers |
//! | `tables` | creates tables, and drops only those |
//! | `program` | sessions through a user's program |
//! | `sqlite.py` | the built-in program for SQLite |

mod address;
mod program;
mod server;
mod tables;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use schemars::{JsonSchema, Schema};
use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::OperationKind::{TableTxn, Txn};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, NodeId, Operation, Outcome, Reason};

pub use address::{SqlDatabase, SqlLevel};
pub use tables::{OwnedTables, unique_table_name};

use crate::node::{Launch, NodeSpec, Status};
use crate::systems::sql::{self, SqlDialect};
pub use crate::systems::sql::{SqlConnection, SqlRow};
use crate::target::shape::Hosting;
use crate::target::{
    Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
};

/// The target `sql`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "sql",
        about: "a SQL database that is already running, given as a URL, a file or a program",
        claims: "the isolation level set by its option `isolation`",
        operations: &[Txn, TableTxn],
        hosting: Hosting::Installed,
        ..TargetFacts::DEFAULT
    },
    options_schema: OptionsSchema::of::<Options>,
    parse: |options| Ok(Arc::new(RunningDatabase::configure(options)?)),
};

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Options {
    /// The database: a URL, a file or a command.
    database: String,
    /// The isolation level; the strongest if none is given.
    isolation: Option<String>,
    /// The statements that begin a transaction, instead of the usual ones for the level.
    #[serde(default)]
    begin: Vec<String>,
    /// The prefix for the names of the tables that the run creates. The default is different in
    /// each run.
    #[serde(default = "default_prefix")]
    #[schemars(transform = |schema: &mut Schema| drop(schema.remove("default")))]
    tables: String,
}

fn default_prefix() -> String {
    unique_table_name() + "_"
}

/// The target `sql` with its options.
#[derive(Debug)]
pub struct RunningDatabase {
    database: SqlDatabase,
    level: SqlLevel,
    table_prefix: String,
    created: OwnedTables,
}

impl RunningDatabase {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        let Options {
            database,
            isolation,
            begin,
            tables,
        } = decode(options)?;
        let database =
            SqlDatabase::at(&database).map_err(|reason| OptionError::new("database", reason))?;
        let level = select_isolation_level(&database, isolation, begin)?;
        Ok(Self {
            database,
            level,
            table_prefix: tables,
            created: OwnedTables::default(),
        })
    }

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

/// Returns the isolation level with this name, or the strongest one if no name is given.
fn select_isolation_level(
    database: &SqlDatabase,
    isolation: Option<String>,
    begin: Vec<String>,
) -> Result<SqlLevel, OptionError> {
    let mut levels = database.levels();
    let invalid = |message: &str| OptionError::new("isolation", message);
    let Some(name) = isolation.map(|name| name.replace('-', " ")) else {
        return levels
            .pop()
            .ok_or_else(|| invalid("the database has no isolation levels"));
    };
    if !begin.is_empty() {
        return Ok(SqlLevel { name, begin });
    }
    let known: Vec<&str> = levels.iter().map(|level| level.name.as_str()).collect();
    let message = format!(
        "unknown isolation level {name:?}; the levels are {}",
        known.join(", ")
    );
    let level = levels.into_iter().find(|level| level.name == name);
    level.ok_or_else(|| invalid(&message))
}

impl System for RunningDatabase {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn understands(
        &self,
        nodes: &[NodeId],
    ) -> Result<Vec<tribunal_results::OperationKind>, OptionError> {
        match nodes {
            [_] => Ok(TARGET.facts.operations.to_vec()),
            _ => Err(OptionError::new(
                "",
                "this target has a single address; set `nodes: 1`",
            )),
        }
    }

    fn runs_at(&self, _: &NodeId) -> Option<String> {
        Some("database:0".to_owned())
    }

    fn assume(&self, assume: &mut Assumptions) {
        assume.isolation = Some(self.level.name.replace(' ', "-"));
    }

    /// Creates the run's tables. Fails if a table already exists, since this run does not own that
    /// table.
    fn reset<'a>(&'a self, _: &'a NodeSpec) -> Pending<'a, io::Result<()>> {
        Box::pin(async move {
            for (name, columns) in TABLES {
                let table = format!("{prefix}{name}", prefix = self.table_prefix);
                let result = self.created.create(&self.database, &table, columns).await;
                result.map_err(|reason| io::Error::other(reason.text))?;
            }
            Ok(())
        })
    }

    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            // If the server is unreachable, the tables cannot be dropped and remain in the database.
            self.created.drop_all(&self.database).await;
        })
    }

    /// Starts only a placeholder process, since the server is already running.
    fn launch(&self, _: &NodeSpec) -> Launch {
        Launch {
            program: Some("sleep".into()),
            args: vec!["1000000000".into()],
            ..Launch::default()
        }
    }

    fn status<'a>(&'a self, _: &'a NodeId, _: SocketAddr) -> Pending<'a, io::Result<Status>> {
        Box::pin(async move {
            // The server is ready once it answers a query on one of the run's tables.
            let query = format!("select count(*) from {}lists", self.table_prefix);
            let answer = self.database.run(&query).await;
            answer.map_err(|reason| io::Error::other(reason.text))?;
            Ok(Status::new(true, "server", ""))
        })
    }

    fn open<'a>(&'a self, _: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async move {
            Ok(Box::new(DatabaseClient {
                connection: self.database.open().await?,
                dialect: self
                    .database
                    .sql_dialect(self.level.begin.clone(), &self.table_prefix),
                is_usable: true,
            }) as Box<dyn Client>)
        })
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
            let outcome =
                sql::run_transaction(&mut *self.connection, &self.dialect, operation).await;
            // After an indeterminate commit, the transaction may still be open.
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
    fn the_address_determines_the_protocol() {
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
