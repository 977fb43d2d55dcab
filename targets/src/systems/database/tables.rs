//! The tables that a run has created in a database that it does not own.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::timeout;
use tribunal_results::Reason;

use super::SqlDatabase;
use crate::target::{Failure, lock_mutex};

/// The timeout for the statement that creates or drops one table.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns a name such as `tribunal_9a29b3c4`. It does not come from the run's seed, since two runs
/// with the same seed may share a database. It is short, since Firebird 3 allows 31 characters.
pub fn unique_table_name() -> String {
    let random = RandomState::new().hash_one(std::process::id());
    format!("tribunal_{:08x}", random as u32)
}

/// Creates tables, and later drops only the tables that it created. A table counts as created only
/// once the database has confirmed the creation. If the response is lost, leaving the table behind
/// is safer than dropping a table that might belong to someone else.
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
        let created = run_with_timeout(database, &format!("create table {name} ({columns})")).await;
        created.map_err(|reason| {
            let text = format!("cannot create the table {name}: {}", reason.text);
            Reason::new(reason.code, text)
        })?;
        lock_mutex(&self.names).push(name.to_owned());
        Ok(())
    }

    /// Checks that the name is free, and registers it for cleanup. Another part of this run creates
    /// the table later.
    ///
    /// # Errors
    /// The name is taken, or the database cannot create tables.
    pub async fn reserve(&self, database: &SqlDatabase, name: &str) -> Result<(), Reason> {
        self.create(database, name, "id integer").await?;
        run_with_timeout(database, &format!("drop table {name}")).await
    }

    /// Tries to drop each table, and returns the names of those that may remain.
    pub async fn drop_all(&self, database: &SqlDatabase) -> Vec<String> {
        let names = lock_mutex(&self.names).clone();
        for name in names {
            match run_with_timeout(database, &format!("drop table {name}")).await {
                Ok(()) => lock_mutex(&self.names).retain(|other| *other != name),
                // The database is unreachable. Give up, since trying the remaining tables would
                // only time out once for each.
                Err(reason) if reason.code == "no-connection" => break,
                Err(_) => {}
            }
        }
        lock_mutex(&self.names).clone()
    }

    /// Forgets all registered tables without dropping them. Call this after another part of the run
    /// has already dropped them.
    pub fn release(&self) {
        lock_mutex(&self.names).clear();
    }
}

async fn run_with_timeout(database: &SqlDatabase, statement: &str) -> Result<(), Reason> {
    let timed_out = |_| Reason::new("no-connection", "the database did not respond in time");
    // Connecting is not covered by `STATEMENT_TIMEOUT`: it has its own timeout, which the URL can
    // set.
    let mut session = database.open().await?;
    let answer = timeout(STATEMENT_TIMEOUT, session.run(statement)).await;
    answer
        .map_err(timed_out)?
        .map(drop)
        .map_err(Failure::reason)
}
