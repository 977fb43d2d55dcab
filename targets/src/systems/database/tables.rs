//! The tables that one run has created in a database that belongs to somebody else.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::timeout;
use tribunal_results::Reason;

use super::SqlDatabase;
use crate::target::{Failure, locked};

/// The limit for creating or dropping one table, including the connection.
const STATEMENT_WITHIN: Duration = Duration::from_secs(15);

/// Returns a name such as `tribunal_9a29b3c4`. It does not come from the run's seed, since two runs
/// with the same seed may share a database. It is short, since Firebird 3 allows 31 characters.
pub fn unique_table_name() -> String {
    let random = RandomState::new().hash_one(std::process::id());
    format!("tribunal_{:08x}", random as u32)
}

/// Creates tables, and drops only those. A table counts as created once the database has confirmed
/// it: after a lost answer, it is safer to leave a table behind than to drop somebody else's.
#[derive(Debug, Default)]
pub struct OwnedTables {
    names: Mutex<Vec<String>>,
}

impl OwnedTables {
    /// Creates a table.
    ///
    /// # Errors
    /// The table exists, or the database cannot create it.
    pub async fn create(
        &self,
        database: &SqlDatabase,
        name: &str,
        columns: &str,
    ) -> Result<(), Reason> {
        let created = run_bounded(database, &format!("create table {name} ({columns})")).await;
        created.map_err(|reason| {
            let text = format!("cannot create the table {name}: {}", reason.text);
            Reason::new(reason.code, text)
        })?;
        locked(&self.names).push(name.to_owned());
        Ok(())
    }

    /// Takes responsibility for a table that another part of this run will create.
    ///
    /// # Errors
    /// The name is taken, or the database cannot create tables.
    pub async fn reserve(&self, database: &SqlDatabase, name: &str) -> Result<(), Reason> {
        self.create(database, name, "id integer").await?;
        run_bounded(database, &format!("drop table {name}")).await
    }

    /// Tries to drop each table, and returns the names of those that may remain.
    pub async fn drop_all(&self, database: &SqlDatabase) -> Vec<String> {
        let names = locked(&self.names).clone();
        for name in names {
            match run_bounded(database, &format!("drop table {name}")).await {
                Ok(()) => locked(&self.names).retain(|other| *other != name),
                // Each further table would only add its timeout.
                Err(reason) if reason.code == "no-connection" => break,
                Err(_) => {}
            }
        }
        locked(&self.names).clone()
    }

    /// Gives up responsibility for all tables, which their creator has dropped.
    pub fn release(&self) {
        locked(&self.names).clear();
    }
}

async fn run_bounded(database: &SqlDatabase, statement: &str) -> Result<(), Reason> {
    let late = |_| Reason::new("no-connection", "the server does not answer");
    // Connecting has a limit of its own, which the URL can set.
    let mut session = database.open().await?;
    let answer = timeout(STATEMENT_WITHIN, session.run(statement)).await;
    answer.map_err(late)?.map(drop).map_err(Failure::reason)
}
