//! `tribunal isolation` on PostgreSQL behind a pooler, and behind a proxy that delays or disconnects.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;

use super::{DatabaseServer, PASSWORD, free_port, unprivileged};
use crate::databases::overlap::check_row;
use crate::databases::tribunal_in;

const READ_COMMITTED: &str = "✓ ✓ ✓ ✓ ✓ – – – – –";

/// Expects serializability of read committed, at a local port.
fn check_read_committed(port: u16, code: i32, row: &str, message: &str) {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("postgres://ann:{PASSWORD}@127.0.0.1:{port}/test?sslmode=disable");
    let mut command = tribunal_in(folder.path(), &["isolation", &url]);
    command.args(["--level", "read committed", "--expect", "serializable"]);
    check_row(&command.output().unwrap(), code, row, message);
}

fn start_pgbouncer(server: &DatabaseServer, mode: &str, pool_size: usize) -> DatabaseServer {
    let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
    let settings = format!(
        "[databases]\ntest = host=127.0.0.1 port={} user=ann password={PASSWORD}\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
         auth_type = any\npool_mode = {mode}\ndefault_pool_size = {pool_size}\n",
        server.port
    );
    fs::write(folder.path().join("pgbouncer.ini"), settings).unwrap();
    let mut command = unprivileged("pgbouncer");
    command.arg("pgbouncer.ini");
    DatabaseServer::start(
        command,
        "process up",
        Signal::SIGKILL,
        "postgres",
        port,
        folder,
    )
}

/// Starts a TCP proxy. `intercept` sees each request, may sleep, and returns false to disconnect.
fn start_proxy(server: u16, intercept: impl Fn(&str) -> bool + Send + Sync + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, intercept) = (listener.local_addr().unwrap().port(), Arc::new(intercept));
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", server)).unwrap();
            let (from, to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || forward(from, to, &|_| true));
            let intercept = Arc::clone(&intercept);
            std::thread::spawn(move || forward(client, server, &*intercept));
        }
    });
    port
}

fn forward(mut from: TcpStream, mut to: TcpStream, intercept: &dyn Fn(&str) -> bool) {
    let mut buffer = [0; 8192];
    to.set_nodelay(true).unwrap();
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        let bytes = &buffer[..length];
        if !intercept(&String::from_utf8_lossy(bytes)) || to.write_all(bytes).is_err() {
            break;
        }
    }
    // The other direction may have closed it already.
    let _ = to.shutdown(Shutdown::Both);
}

#[test]
#[ignore = "needs PostgreSQL and PgBouncer"]
fn the_queue_of_a_pooler_is_no_lock_wait() {
    let server = DatabaseServer::postgres(false);
    let busy = start_pgbouncer(&server, "transaction", 1);
    check_read_committed(
        busy.port,
        2,
        "? ? ? ? ? ? ? ? ? ?",
        "may not have overlapped",
    );
    let idle = start_pgbouncer(&server, "transaction", 5);
    check_read_committed(idle.port, 1, READ_COMMITTED, "allows PMP");
}

#[expect(clippy::disallowed_methods, reason = "the delay is what is tested")]
fn delay(ms: u64) {
    std::thread::sleep(Duration::from_millis(ms));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn network_jitter_is_no_lock_wait() {
    let server = DatabaseServer::postgres(false);
    let requests = AtomicUsize::new(0);
    let port = start_proxy(server.port, move |_| {
        if requests.fetch_add(1, Ordering::Relaxed).is_multiple_of(7) {
            delay(250);
        }
        true
    });
    check_read_committed(port, 1, READ_COMMITTED, "allows PMP");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_statement_that_is_always_slow_is_no_lock_wait() {
    let server = DatabaseServer::postgres(false);
    let port = start_proxy(server.port, |request| {
        if request.contains("values (3, 30)") {
            delay(700);
        }
        true
    });
    check_read_committed(port, 1, READ_COMMITTED, "allows PMP");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_lost_connection_prevents_nothing() {
    let server = DatabaseServer::postgres(false);
    let port = start_proxy(server.port, |request| !request.contains("commit\0"));
    check_read_committed(port, 2, "? ? ? ? ? ? ? ? ? ?", "a session failed");
}
