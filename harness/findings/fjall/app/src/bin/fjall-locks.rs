//! Locks whose holders are records of fjall, over HTTP.
//!
//!     fjall-locks LISTEN size|value
//!
//! `POST /KEY` takes a lock if it has no record. The transaction asks for the size of the record, or for its value.
//! `DELETE /KEY` gives the lock back.

use fjall::{KeyspaceCreateOptions, OptimisticTxDatabase, OptimisticTxKeyspace, Readable};
use std::time::Duration;
use tiny_http::{Method, Response, Server};

struct Locks {
    db: OptimisticTxDatabase,
    holders: OptimisticTxKeyspace,
    asks_for_size: bool,
}

impl Locks {
    /// Returns false if another client has the lock, or was faster.
    fn acquire(&self, key: &str) -> fjall::Result<bool> {
        let mut transaction = self.db.write_tx()?;
        let held = if self.asks_for_size {
            transaction.size_of(&self.holders, key)?.is_some()
        } else {
            transaction.get(&self.holders, key)?.is_some()
        };
        if held {
            return Ok(false);
        }
        std::thread::sleep(Duration::from_millis(1)); // for whatever else the application has to look up
        transaction.insert(&self.holders, key, "somebody");
        Ok(transaction.commit()?.is_ok())
    }
}

fn main() -> fjall::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [listen, question] = &args[..] else {
        println!("fjall {}", env!("CARGO_PKG_VERSION"));
        return Ok(());
    };
    let db = OptimisticTxDatabase::builder("data").open()?;
    let holders = db.keyspace("holders", KeyspaceCreateOptions::default)?;
    let locks = Locks {
        holders,
        db,
        asks_for_size: question == "size",
    };
    let server = Server::http(listen).expect("a free port");
    std::thread::scope(|scope| {
        for _ in 0..16 {
            scope.spawn(|| {
                while let Ok(request) = server.recv() {
                    let done = if *request.method() == Method::Post {
                        locks.acquire(request.url()).expect("fjall works")
                    } else {
                        locks.holders.remove(request.url()).expect("fjall works");
                        true
                    };
                    let _ = request.respond(Response::empty(if done { 200 } else { 409 }));
                }
            });
        }
    });
    Ok(())
}
