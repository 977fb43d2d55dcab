//! Infers the servers that a project needs from the client libraries in its manifests.

use std::fs;
use std::path::Path;

const MANIFESTS: [&str; 7] = [
    "requirements.txt",
    "requirements/base.txt",
    "pyproject.toml",
    "Pipfile",
    "Gemfile",
    "go.mod",
    "Cargo.toml",
];

/// A group with `system`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NeededServer {
    pub(super) group: &'static str,
    pub(super) system: &'static str,
    /// The Debian package of the server.
    pub(super) package: &'static str,
    /// The conventional environment variable for its URL.
    pub(super) variable: &'static str,
    /// Words in the names of its client libraries.
    libraries: &'static [&'static str],
}

pub(super) static SERVERS: [NeededServer; 6] = [
    NeededServer {
        group: "db",
        system: "postgres",
        package: "postgresql",
        variable: "DATABASE_URL",
        libraries: &[
            "psycopg", "psycopg2", "asyncpg", "pg", "pgx", "pq", "postgres",
        ],
    },
    NeededServer {
        group: "db",
        system: "mariadb",
        package: "mariadb-server",
        variable: "DATABASE_URL",
        libraries: &["mysql", "mysql2", "mysqlclient", "pymysql", "mariadb"],
    },
    NeededServer {
        group: "redis",
        system: "redis",
        package: "redis-server",
        variable: "REDIS_URL",
        libraries: &["redis", "ioredis", "bullmq", "rq", "sidekiq"],
    },
    NeededServer {
        group: "rabbitmq",
        system: "rabbitmq",
        package: "rabbitmq-server",
        variable: "AMQP_URL",
        libraries: &["pika", "amqplib", "amqp091"],
    },
    NeededServer {
        group: "nats",
        system: "nats",
        package: "nats-server",
        variable: "NATS_URL",
        libraries: &["nats"],
    },
    NeededServer {
        group: "etcd",
        system: "etcd",
        package: "etcd-server",
        variable: "ETCD_URL",
        libraries: &["etcd3"],
    },
];

/// For a suite that starts a single program.
pub(crate) fn note_missing_servers(project: &Path) {
    for NeededServer { system, .. } in find_servers(project) {
        note!(
            "the project has a client library for {system}, which the suite does not start; if your program needs it, see docs/how-to/dependencies.md"
        );
    }
}

pub(super) fn find_servers(project: &Path) -> Vec<&'static NeededServer> {
    let read = |name: &str| fs::read_to_string(project.join(name)).unwrap_or_default();
    let package: serde_json::Value =
        serde_json::from_str(&read("package.json")).unwrap_or_default();
    let text = format!(
        "{}\n{}",
        package["dependencies"],
        MANIFESTS.map(read).join("\n")
    )
    .to_lowercase();
    let words: Vec<&str> = text
        .lines()
        .filter(|line| !line.starts_with("description") && !line.ends_with("// indirect"))
        .filter_map(|line| line.split('#').next())
        .flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric()))
        .collect();
    let mut servers: Vec<_> = SERVERS
        .iter()
        .filter(|server| server.libraries.iter().any(|name| words.contains(name)))
        .collect();
    // There is only one `DATABASE_URL`.
    servers.dedup_by_key(|server| server.group);
    servers
}
