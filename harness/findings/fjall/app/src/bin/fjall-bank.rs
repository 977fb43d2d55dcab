//! A bank whose accounts are records of fjall, over HTTP.
//!
//!     fjall-bank LISTEN snapshot|transaction
//!
//! `POST /` transfers money. `GET /` reads all accounts, from a snapshot or in a transaction that writes nothing.
//! As HTTP is slow, it does so until the total is wrong, but for at most 100 ms.
//! The bank also carries out standing orders all the time: one account pays 1 to each of the others.

use fjall::{
    Keyspace, KeyspaceCreateOptions, OptimisticTxDatabase, OptimisticTxKeyspace, Readable,
};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tiny_http::{Method, Request, Response, Server};

const ACCOUNTS: u64 = 8;
/// Balance of an account that was never changed.
const INITIAL: i64 = 100;
/// Size of an account with all its other data.
const RECORD_BYTES: usize = 1024;
/// Less than the default of 64 MiB: the more often fjall flushes, the sooner the anomaly shows.
const MEMTABLE_BYTES: u64 = 1 << 20;
/// Shorter than the timeout of a client, however slow the machine is.
const AUDIT: Duration = Duration::from_millis(100);

struct Bank {
    db: OptimisticTxDatabase,
    accounts: OptimisticTxKeyspace,
    reads_in_transactions: bool,
}

fn balance(view: &impl Readable, accounts: &Keyspace, account: u64) -> fjall::Result<i64> {
    let record = view.get(accounts, account.to_be_bytes())?;
    Ok(record.map_or(INITIAL, |record| {
        i64::from_be_bytes(record[..8].try_into().expect("8 bytes"))
    }))
}

impl Bank {
    /// Changes balances in one transaction. Returns false if another one was in the way, or if money is missing.
    fn change(&self, changes: impl IntoIterator<Item = (u64, i64)>) -> fjall::Result<bool> {
        let mut transaction = self.db.write_tx()?;
        for (account, change) in changes {
            let after = balance(&transaction, self.accounts.inner(), account)? + change;
            if after < 0 {
                return Ok(false);
            }
            let mut record = vec![0; RECORD_BYTES];
            record[..8].copy_from_slice(&after.to_be_bytes());
            transaction.insert(&self.accounts, account.to_be_bytes(), record);
        }
        Ok(transaction.commit()?.is_ok())
    }

    fn balances(&self) -> fjall::Result<Vec<(u64, i64)>> {
        fn read(view: &impl Readable, accounts: &Keyspace) -> fjall::Result<Vec<(u64, i64)>> {
            (0..ACCOUNTS)
                .map(|account| Ok((account, balance(view, accounts, account)?)))
                .collect()
        }
        if self.reads_in_transactions {
            read(&self.db.write_tx()?, self.accounts.inner())
        } else {
            read(&self.db.read_tx(), self.accounts.inner())
        }
    }

    fn audit(&self) -> fjall::Result<Vec<(u64, i64)>> {
        let end = Instant::now() + AUDIT;
        loop {
            let balances = self.balances()?;
            let total: i64 = balances.iter().map(|(_, balance)| balance).sum();
            if total != ACCOUNTS as i64 * INITIAL || Instant::now() >= end {
                return Ok(balances);
            }
        }
    }

    fn answer(&self, request: &mut Request) -> fjall::Result<(u16, String)> {
        if *request.method() == Method::Get {
            return Ok((200, json!(self.audit()?).to_string()));
        }
        let transfer: Value = serde_json::from_reader(request.as_reader()).expect("a transfer");
        let number = |name: &str| transfer[name].as_i64().expect("a number");
        let amount = number("amount");
        let done = self.change([
            (number("from") as u64, -amount),
            (number("to") as u64, amount),
        ])?;
        Ok((if done { 200 } else { 409 }, String::new()))
    }

    fn serve(&self, server: &Server) {
        while let Ok(mut request) = server.recv() {
            let (status, body) = self.answer(&mut request).expect("fjall works");
            let _ = request.respond(Response::from_string(body).with_status_code(status));
        }
    }
}

fn main() -> fjall::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [listen, reads] = &args[..] else {
        println!("fjall {}", env!("CARGO_PKG_VERSION"));
        return Ok(());
    };
    let db = OptimisticTxDatabase::builder("data").open()?;
    let options = || KeyspaceCreateOptions::default().max_memtable_size(MEMTABLE_BYTES);
    let bank = Bank {
        accounts: db.keyspace("accounts", options)?,
        db,
        reads_in_transactions: reads == "transaction",
    };
    let server = Server::http(listen).expect("a free port");
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| bank.serve(&server));
        }
        for payer in (0..ACCOUNTS).cycle() {
            let pay = |account| {
                (
                    account,
                    if account == payer {
                        1 - ACCOUNTS as i64
                    } else {
                        1
                    },
                )
            };
            bank.change((0..ACCOUNTS).map(pay)).expect("fjall works");
        }
    });
    Ok(())
}
