//! Two transactions each make sure that a lock has no holder, and then take it. Serializable transactions can't both
//! commit.
//!
//!     cargo run --example size_of             # they ask for the size of its record
//!     cargo run --example size_of -- value    # control: they ask for its value

use fjall::{KeyspaceCreateOptions, OptimisticTxDatabase, Readable};

fn main() -> fjall::Result<()> {
    let directory = tempfile::tempdir().unwrap();
    let db = OptimisticTxDatabase::builder(&directory).open()?;
    let holders = db.keyspace("holders", KeyspaceCreateOptions::default)?;
    let mut transactions = [("A", db.write_tx()?), ("B", db.write_tx()?)];
    for (client, transaction) in &mut transactions {
        let held = match std::env::args().nth(1) {
            None => transaction.size_of(&holders, "lock")?.is_some(),
            Some(_) => transaction.get(&holders, "lock")?.is_some(),
        };
        assert!(!held);
        transaction.insert(&holders, "lock", *client);
    }
    for (client, transaction) in transactions {
        let committed = transaction.commit()?.is_ok();
        println!(
            "{client} {}",
            if committed {
                "has the lock"
            } else {
                "has to try again"
            }
        );
    }
    Ok(())
}
