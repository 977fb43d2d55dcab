//! An application that embeds hiqlite: registers in its database, and its locks, over HTTP.
//!
//!     hiqlite-app ID LISTEN LOG_SYNC LOGS_UNTIL_SNAPSHOT HOST,HOST,HOST
//!
//! hiqlite uses ports 8100 and 8200 of each host.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use hiqlite::macros::{CacheVariants, params};
use hiqlite::{Client, Error, Lock, LogSync, Node, NodeConfig};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// hiqlite 0.15.3 refuses to start for the second time if an application with locks has no cache.
#[derive(Debug, CacheVariants)]
#[allow(dead_code)]
enum Cache {
    Unused,
}

#[derive(Clone)]
struct App {
    db: Client,
    /// The number of this node.
    id: u64,
    /// The locks that clients have, by the path of their request.
    held: Arc<Mutex<HashMap<(String, String), Lock>>>,
}

type Answer = (StatusCode, String);

fn answer(status: StatusCode) -> Answer {
    (status, String::new())
}

/// No error proves that a write was not done.
fn unknown(error: Error) -> Answer {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

async fn ready(State(app): State<App>) -> Answer {
    let healthy = app
        .db
        .is_healthy_db()
        .await
        .and(app.db.is_healthy_cache().await);
    healthy.map_or_else(unknown, |()| answer(StatusCode::OK))
}

async fn read(State(app): State<App>, Path(key): Path<String>) -> Answer {
    let sql = "SELECT value FROM registers WHERE key = ?1";
    match app.db.query_consistent(sql, params!(key)).await {
        Ok(mut rows) => match rows.first_mut() {
            Some(row) => (StatusCode::OK, row.get::<i64>("value").to_string()),
            None => answer(StatusCode::NOT_FOUND),
        },
        Err(error) => unknown(error),
    }
}

async fn write(State(app): State<App>, Path(key): Path<String>, value: String) -> Answer {
    let value: i64 = value.parse().expect("a number");
    let sql = "INSERT INTO registers VALUES (?1, ?2) ON CONFLICT (key) DO UPDATE SET value = ?2";
    let written = app.db.execute(sql, params!(key, value)).await;
    written.map_or_else(unknown, |_| answer(StatusCode::OK))
}

/// Sets a register that has the first of two numbers to the second.
async fn cas(State(app): State<App>, Path(key): Path<String>, values: String) -> Answer {
    let (from, to) = values.split_once(' ').expect("two numbers");
    let [from, to]: [i64; 2] = [from, to].map(|value| value.parse().expect("a number"));
    let sql = "UPDATE registers SET value = ?3 WHERE key = ?1 AND value = ?2";
    match app.db.execute(sql, params!(key, from, to)).await {
        Ok(0) => answer(StatusCode::CONFLICT),
        Ok(_) => answer(StatusCode::OK),
        Err(error) => unknown(error),
    }
}

/// Waits for a lock for 15 seconds. hiqlite renews it until it is dropped. If clients of several nodes ask at
/// the same time, that of the first node is first.
async fn acquire(State(app): State<App>, Path(who): Path<(String, String)>) -> Answer {
    sleep(Duration::from_millis(200) * app.id as u32).await;
    match timeout(Duration::from_secs(15), app.db.lock(who.0.clone())).await {
        Ok(Ok(lock)) => {
            app.held.lock().unwrap().insert(who, lock);
            answer(StatusCode::OK)
        }
        Ok(Err(error)) => unknown(error),
        Err(_) => answer(StatusCode::CONFLICT),
    }
}

/// Gives a lock back. Says "gone" if hiqlite had told the application that it was lost.
async fn release(State(app): State<App>, Path(who): Path<(String, String)>) -> Answer {
    match app.held.lock().unwrap().remove(&who) {
        Some(lock) if lock.is_locked() => answer(StatusCode::OK),
        _ => answer(StatusCode::GONE),
    }
}

#[tokio::main]
async fn main() {
    tracing_subscriber::fmt().with_ansi(false).init();
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [id, listen, log_sync, logs, hosts] = &args[..] else {
        println!("hiqlite {}", env!("CARGO_PKG_VERSION"));
        return;
    };
    let node = |(id, host)| Node {
        id,
        addr_raft: format!("{host}:8100"),
        addr_api: format!("{host}:8200"),
    };
    let id = id.parse().expect("a number");
    let host = listen.split(':').next().expect("a host").to_owned();
    let db = hiqlite::start_node_with_cache::<Cache>(NodeConfig {
        node_id: id,
        nodes: (1..).zip(hosts.split(',')).map(node).collect(),
        listen_addr_api: host.clone().into(),
        listen_addr_raft: host.into(),
        wal_sync: LogSync::try_from(log_sync.as_str()).expect("a way to sync"),
        raft_config: NodeConfig::default_raft_config(logs.parse().expect("a number")),
        secret_raft: "not a secret at all".into(),
        secret_api: "not a secret at all".into(),
        ..Default::default()
    })
    .await
    .expect("a node");

    let table = "CREATE TABLE IF NOT EXISTS registers (key TEXT PRIMARY KEY, value INTEGER) STRICT";
    while let Err(error) = db.execute(table, params!()).await {
        eprintln!("no table yet: {error}");
        sleep(Duration::from_millis(200)).await;
    }
    let app = axum::Router::new()
        .route("/ready", get(ready))
        .route("/registers/{key}", get(read).put(write).post(cas))
        .route("/locks/{key}/{client}", post(acquire).delete(release))
        .with_state(App {
            db,
            id,
            held: Arc::default(),
        });
    let listener = tokio::net::TcpListener::bind(listen)
        .await
        .expect("a free port");
    axum::serve(listener, app).await.expect("a server");
}
