//! `tribunal isolation` and the target `sql` on PostgreSQL and MariaDB servers that require TLS.

mod middlemen;

use std::fs::{self, File};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};

use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, geteuid};
use serde_json::json;

use super::{send_signal, start_run, stdout, tribunal_in};
use crate::certificates::{write_certificates, write_private};
use crate::common::{text_of, wait_until};

const PASSWORD: &str = "s3cret";

/// Finds a program in `PATH`, or where Debian keeps servers.
fn find_program(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let folders = std::env::split_paths(&path)
        .chain(["/usr/sbin".into()])
        .chain(versions.map(|entry| entry.unwrap().path().join("bin")));
    let found = folders
        .map(|folder| folder.join(name))
        .find(|it| it.is_file());
    found.unwrap_or_else(|| panic!("{name} is not installed"))
}

/// PostgreSQL refuses to run as root.
fn unprivileged(name: &str) -> Command {
    if !geteuid().is_root() {
        return Command::new(find_program(name));
    }
    let mut command = Command::new("unshare");
    command
        .args(["--user", "--map-user=1000", "--map-group=1000"])
        .arg(find_program(name));
    command
}

fn run_to_success(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", text_of(&output));
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port()
}

/// A server with the users `ann`, who has a password, and `carol`, who has a certificate.
struct DatabaseServer {
    child: Child,
    stop: Signal,
    scheme: &'static str,
    port: u16,
    folder: tempfile::TempDir,
}

impl DatabaseServer {
    fn postgres(has_tls: bool) -> Self {
        let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
        let path = folder.path();
        write_certificates(path);
        let mut initdb = unprivileged("initdb");
        run_to_success(
            initdb
                .args(["--no-sync", "--no-locale", "-U", "admin", "data"])
                .current_dir(path),
        );
        let users = format!(
            "create user ann superuser password '{PASSWORD}'\ncreate user carol superuser\ncreate database test\n"
        );
        fs::write(path.join("users.sql"), users).unwrap();
        let mut single = unprivileged("postgres");
        single
            .args(["--single", "-D", "data", "postgres"])
            .current_dir(path);
        run_to_success(single.stdin(File::open(path.join("users.sql")).unwrap()));
        let rules = if has_tls {
            "local all ann trust\nhostssl all carol all cert\nhostssl all ann all scram-sha-256\n"
        } else {
            "host all ann all scram-sha-256\n"
        };
        fs::write(path.join("data/pg_hba.conf"), rules).unwrap();
        let mut server = unprivileged("postgres");
        server
            .args([
                "-D",
                "data",
                "-F",
                "-h",
                "127.0.0.1",
                "-p",
                &port.to_string(),
                "-k",
            ])
            .arg(path);
        server.args([
            format!("--ssl={has_tls}"),
            "--deadlock_timeout=200ms".into(),
        ]);
        server.args([
            "--ssl_cert_file=../server.pem",
            "--ssl_key_file=../server.key",
            "--ssl_ca_file=../ca.pem",
        ]);
        let ready = "ready to accept connections";
        Self::start(server, ready, Signal::SIGINT, "postgres", port, folder)
    }

    fn mariadb(has_tls: bool) -> Self {
        let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
        write_certificates(folder.path());
        let file =
            |option: &str, name: &str| format!("--{option}={}", folder.path().join(name).display());
        let users = format!(
            "create database test;\n\
             create user ann identified by '{PASSWORD}';\n\
             create user carol require x509;\n\
             install soname 'auth_ed25519';\n\
             create user ed identified via ed25519 using password('{PASSWORD}');\n\
             grant all on test.* to ann, carol, ed;\n"
        );
        fs::write(folder.path().join("users.sql"), users).unwrap();
        let mut common = vec![
            "--no-defaults".into(),
            file("datadir", "data"),
            file("tmpdir", ""),
        ];
        common.extend(["--skip-name-resolve", "--innodb-log-file-size=8M"].map(String::from));
        common.extend(geteuid().is_root().then(|| "--user=root".into()));
        let mut install = Command::new(find_program("mariadb-install-db"));
        run_to_success(install.args(&common).arg("--skip-test-db"));
        let mut server = Command::new(find_program("mariadbd"));
        server.args(common).args([
            format!("--port={port}"),
            file("socket", "socket"),
            file("init-file", "users.sql"),
        ]);
        server.args([
            "--bind-address=127.0.0.1",
            "--innodb-flush-log-at-trx-commit=0",
        ]);
        if has_tls {
            server.args([
                file("ssl-cert", "server.pem"),
                file("ssl-key", "server.key"),
                file("ssl-ca", "ca.pem"),
            ]);
            server.arg("--require-secure-transport=ON");
        } else {
            server.arg("--skip-ssl");
        }
        Self::start(
            server,
            "ready for connections",
            Signal::SIGKILL,
            "mysql",
            port,
            folder,
        )
    }

    fn start(
        mut command: Command,
        ready: &str,
        stop: Signal,
        scheme: &'static str,
        port: u16,
        folder: tempfile::TempDir,
    ) -> Self {
        let log = folder.path().join("log");
        let child = command
            .current_dir(folder.path())
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        let mut server = Self {
            child,
            stop,
            scheme,
            port,
            folder,
        };
        wait_until("the server is ready", || {
            let log = fs::read_to_string(&log).unwrap();
            assert!(server.child.try_wait().unwrap().is_none(), "{log}");
            log.contains(ready)
        });
        server
    }

    fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Completes `USER@HOST?PARAMETERS`, in which the password is `*`.
    fn url(&self, short: &str) -> String {
        let (login, query) = short.split_once('?').unwrap_or((short, ""));
        let login = login.replace('*', PASSWORD);
        format!("{}://{login}:{}/test?{query}", self.scheme, self.port)
    }

    fn isolation(&self, short_url: &str, variables: &[(&str, &str)], arguments: &[&str]) -> Output {
        let mut command = tribunal_in(self.path(), &["isolation", &self.url(short_url)]);
        let output = command
            .args(arguments)
            .envs(variables.iter().copied())
            .output()
            .unwrap();
        assert!(!text_of(&output).contains(PASSWORD), "{}", text_of(&output));
        output
    }

    /// Each row has a short URL, `NAME=VALUE` variables, and `ok` or a part of the error.
    fn check_logins(&self, table: &str) {
        for row in table.trim().lines() {
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let variables = cells[1]
                .split_whitespace()
                .map(|it| it.split_once('=').unwrap());
            // Logins to PostgreSQL are slow without optimisation: end at the first write. Elsewhere, a
            // level that cannot begin ends each case at once.
            let read_only = ("PGOPTIONS", "-c default_transaction_read_only=on");
            let variables: Vec<_> = variables.chain([read_only]).collect();
            let output = self.isolation(cells[0], &variables, &["--level", "none=select none"]);
            let text = text_of(&output);
            let (code, expected) = match (cells[2], self.scheme) {
                ("ok", "postgres") => (64, "in a read-only transaction"),
                ("ok", _) => (2, "report"),
                (error, _) => (64, error),
            };
            assert!(
                output.status.code() == Some(code) && text.contains(expected),
                "{row}\n{text}"
            );
        }
    }

    fn check_table(&self, short_url: &str, expected: &str) {
        let output = self.isolation(short_url, &[], &[]);
        assert!(output.status.success(), "{}", text_of(&output));
        let text = stdout(&output);
        println!("{text}");
        let rows = text.lines().skip(1).take_while(|line| !line.is_empty());
        let cells: Vec<&str> = rows.flat_map(str::split_whitespace).collect();
        assert_eq!(cells, expected.split_whitespace().collect::<Vec<_>>());
    }

    fn check_concurrent_runs(&self) {
        let options = json!({ "database": self.url("ann:*@localhost") });
        let run_both = |time: &str| {
            let runs = ["first", "second"].map(|name| start_run(self.path(), name, &options, time));
            runs.map(|run| run.wait_with_output().unwrap())
        };
        // A busy machine needs longer runs for the same evidence.
        let mut attempts = ["4s", "15s", "60s"].into_iter().map(run_both);
        let outputs = attempts.find(|both| both.iter().all(|it| it.status.code() != Some(3)));
        for output in outputs.expect("no pair of runs had enough evidence") {
            assert!(output.status.success(), "{}", text_of(&output));
        }
    }

    fn check_timeout_when_stopped(&self) {
        send_signal(&self.child, Signal::SIGSTOP);
        let pid = Pid::from_raw(self.child.id().try_into().unwrap());
        waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
        self.check_logins("ann:*@localhost | | did not answer within 5s");
    }
}

impl Drop for DatabaseServer {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            send_signal(&self.child, Signal::SIGCONT);
            send_signal(&self.child, self.stop);
            let _ = self.child.wait();
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres_gives_its_usual_table_over_tls() {
    let server = DatabaseServer::postgres(true);
    server.check_table(
        "ann:*@localhost?sslmode=verify-full&sslrootcert=ca.pem",
        "read committed  ✓ ✓ ✓ ✓ ✓ – – – – –
         repeatable read ✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓ – –
         serializable    ✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓ ✓",
    );
    server.check_concurrent_runs();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres_logins_follow_libpq() {
    let server = DatabaseServer::postgres(true);
    let entry = format!("localhost:{}:test:ann:{PASSWORD}\n", server.port);
    write_private(&server.path().join("passwords"), &entry);
    server.check_logins(
        "ann:*@localhost?sslmode=disable | | no encryption
         ann:*@localhost?sslmode=allow | | ok
         ann:*@localhost | | ok
         ann:*@localhost?sslmode=require&channel_binding=require | | ok
         ann:*@localhost?sslmode=require&sslrootcert=other-ca.pem | | UnknownIssuer
         ann:*@127.0.0.1?sslmode=verify-ca&sslrootcert=ca.pem | | ok
         ann:*@localhost?sslmode=verify-ca&sslrootcert=other-ca.pem | | UnknownIssuer
         ann:*@localhost?sslmode=verify-full&sslrootcert=other-ca.pem | | UnknownIssuer
         ann:*@127.0.0.1?sslmode=verify-full&sslrootcert=ca.pem | | not valid for name
         ann:*@127.0.0.1 | PGSSLMODE=verify-full PGSSLROOTCERT=ca.pem | not valid for name
         ann:*@localhost?sslrootcert=system | SSL_CERT_FILE=ca.pem | ok
         ann:*@localhost?sslrootcert=system | SSL_CERT_FILE=other-ca.pem | UnknownIssuer
         carol@localhost?sslcert=client.pem&sslkey=client.key | | ok
         carol@localhost | | valid client certificate
         localhost | PGUSER=ann PGPASSWORD=s3cret | ok
         ann:*@localhost?ssl=true&target_session_attrs=primary | | ok
         ann:*@localhost?target_session_attrs=prefer-standby | | ok
         ann:*@localhost?target_session_attrs=standby | | is not a standby
         ann:*@localhost?target_session_attrs=leader | | must be any
         ann@localhost | PGPASSFILE=passwords | ok
         ann@localhost | PGPASSFILE=/dev/null | chmod 600
         ann@localhost | | password missing
         ann:wrong@localhost | | authentication failed",
    );
    write_private(&server.path().join(".pgpass"), &entry);
    server.check_logins("ann@localhost | | ok");
    let socket = server.path().display();
    server.check_logins(&format!("ann@?host={socket} | PGSSLMODE=require | ok"));
    server.check_timeout_when_stopped();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres_without_tls_is_refused_if_tls_is_required() {
    DatabaseServer::postgres(false).check_logins(
        "ann:*@localhost | | ok
         ann:*@localhost?sslmode=require | | does not support TLS
         ann:*@localhost?ssl=true | | does not support TLS
         ann:*@localhost | PGSSLMODE=verify-full PGSSLROOTCERT=ca.pem | does not support TLS",
    );
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb_gives_its_usual_table_over_tls() {
    let server = DatabaseServer::mariadb(true);
    server.check_table(
        "ann:*@localhost?ssl-mode=VERIFY_IDENTITY&ssl-ca=ca.pem",
        "read uncommitted ✓ – – – – –   – –   – –
         read committed   ✓ ✓ ✓ ✓ ✓ –   – –   – –
         repeatable read  ✓ ✓ ✓ ✓ ✓ R/O – R/O – –
         serializable     ✓ ✓ ✓ ✓ ✓ ✓   ✓ ✓   ✓ ✓",
    );
    server.check_concurrent_runs();
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb_logins_follow_the_mysql_client() {
    let server = DatabaseServer::mariadb(true);
    server.check_logins(
        "ann:*@localhost?ssl-mode=DISABLED | | error
         ann:*@localhost | | ok
         ann:*@localhost?ssl-mode=REQUIRED | | ok
         ann:*@localhost?ssl-ca=other-ca.pem | | UnknownIssuer
         ann:*@127.0.0.1?ssl-mode=VERIFY_CA&ssl-ca=ca.pem | | ok
         ann:*@127.0.0.1?ssl-mode=VERIFY_CA&ssl-ca=other-ca.pem | | UnknownIssuer
         ann:*@localhost?ssl-mode=VERIFY_IDENTITY&ssl-ca=other-ca.pem | | UnknownIssuer
         ann:*@127.0.0.1?ssl-mode=VERIFY_IDENTITY&ssl-ca=ca.pem | | not valid for name
         ann:*@localhost?ssl-mode=VERIFY_IDENTITY | SSL_CERT_FILE=ca.pem | ok
         carol@localhost?ssl-cert=client.pem&ssl-key=client.key | | ok
         carol@localhost | | Access denied
         ed:*@localhost | | ok
         ann@localhost | MYSQL_PWD=s3cret | ok
         ann:*@localhost?socket=socket | | ok
         ann:wrong@localhost | | Access denied",
    );
    server.check_timeout_when_stopped();
}

#[test]
#[ignore = "needs MariaDB"]
fn mariadb_without_tls_is_refused_if_tls_is_required() {
    DatabaseServer::mariadb(false).check_logins(
        "ann:*@localhost | | ok
         ann:*@localhost?ssl-mode=REQUIRED | | does not support TLS",
    );
}
