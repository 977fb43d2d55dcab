//! One thread writes the same number to eight records of fjall, in one transaction, again and again. Another takes
//! snapshots, and counts those in which the numbers differ.
//!
//!     cargo run --example snapshots                   # reads from snapshots
//!     cargo run --example snapshots -- transactions   # control: reads in transactions that write nothing
//!
//! Without Tribunal, and with all defaults of fjall.

use fjall::{Keyspace, KeyspaceCreateOptions, OptimisticTxDatabase, Readable};
use std::time::{Duration, Instant};

fn numbers(view: &impl Readable, records: &Keyspace) -> Vec<u32> {
    let number = |record: fjall::Slice| u32::from_be_bytes(record[..4].try_into().unwrap());
    (0..8u8)
        .map(|key| view.get(records, [key]).unwrap().map_or(0, number))
        .collect()
}

fn main() -> fjall::Result<()> {
    let in_transactions = std::env::args().nth(1).is_some();
    let directory = tempfile::tempdir().unwrap();
    let db = OptimisticTxDatabase::builder(&directory).open()?;
    let records = db.keyspace("records", KeyspaceCreateOptions::default)?;
    let end = Instant::now() + Duration::from_secs(20);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for number in (1u32..).take_while(|_| Instant::now() < end) {
                let mut transaction = db.write_tx().unwrap();
                for key in 0..8u8 {
                    let mut record = vec![0; 50_000];
                    record[..4].copy_from_slice(&number.to_be_bytes());
                    transaction.insert(&records, [key], record);
                }
                transaction.commit().unwrap().unwrap();
            }
        });
        let (mut taken, mut torn) = (0, 0);
        while Instant::now() < end {
            let seen = if in_transactions {
                numbers(&db.write_tx().unwrap(), records.inner())
            } else {
                numbers(&db.read_tx(), records.inner())
            };
            taken += 1;
            if seen.iter().any(|number| *number != seen[0]) {
                torn += 1;
                if torn == 1 {
                    println!("{seen:?}");
                }
            }
        }
        println!("{torn} of {taken} snapshots show a part of a transaction");
    });
    Ok(())
}
