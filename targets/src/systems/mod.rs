//! Real systems, which are started from installed programs and accessed with Tribunal's own
//! clients. Each system is enabled by a Cargo feature of this crate.
//!
//! `sql` holds what the SQL databases share; `set_up.sh` is the common prelude of start scripts.

pub mod database;
#[cfg(feature = "etcd")]
pub mod etcd;
#[cfg(feature = "mariadb")]
pub mod mariadb;
#[cfg(feature = "nats")]
pub mod nats;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "rabbitmq")]
pub mod rabbitmq;
#[cfg(feature = "redis")]
pub mod redis;
mod sql;
#[cfg(feature = "zookeeper")]
pub mod zookeeper;

use crate::target::RegisteredTarget;

/// Encodes a value for storage as JSON, so that 1 and "1" differ.
#[cfg(any(
    feature = "etcd",
    feature = "nats",
    feature = "rabbitmq",
    feature = "redis"
))]
fn to_json_bytes(value: &impl serde::Serialize) -> Vec<u8> {
    // Scalars and lists of them can always be serialized.
    serde_json::to_vec(value).unwrap_or_default()
}

/// Returns the name under which an enum option value is serialized. The system under test uses the
/// same name for that setting.
#[cfg(any(feature = "mariadb", feature = "postgres", feature = "rabbitmq"))]
fn serialized_name(value: &impl serde::Serialize) -> String {
    let name = serde_json::to_value(value).unwrap_or_default();
    name.as_str().unwrap_or_default().to_owned()
}

/// Formats settings as `--name=value`.
#[cfg(any(feature = "etcd", feature = "mariadb", feature = "postgres"))]
fn setting_flags(settings: &crate::target::dependency::ServerSettings) -> Vec<String> {
    use tribunal_results::text::unquoted;
    let flags = settings
        .iter()
        .map(|(name, value)| format!("--{name}={}", unquoted(value)));
    flags.collect()
}

/// The environment in which a start script creates the database `app`, and caches the new data
/// directory. The script holds all settings that affect this directory.
#[cfg(any(feature = "mariadb", feature = "postgres"))]
fn application_database_env(system: &str, script: &str) -> Vec<(String, String)> {
    let (user, hash) = (nix::unistd::geteuid(), crc32fast::hash(script.as_bytes()));
    let cache = crate::files::cache_directory().and_then(|path| std::path::absolute(path).ok());
    let template =
        cache.map(|cache| format!("{}/data/{system}-{user}-{hash:08x}", cache.display()));
    vec![
        ("TRIBUNAL_DATABASE".into(), "app".into()),
        ("TRIBUNAL_TEMPLATE".into(), template.unwrap_or_default()),
    ]
}

/// Every real system.
pub static ALL: &[&dyn RegisteredTarget] = &[
    #[cfg(feature = "etcd")]
    &etcd::TARGET,
    #[cfg(feature = "mariadb")]
    &mariadb::TARGET,
    #[cfg(feature = "nats")]
    &nats::TARGET,
    #[cfg(feature = "postgres")]
    &postgres::TARGET,
    #[cfg(feature = "rabbitmq")]
    &rabbitmq::TARGET,
    #[cfg(feature = "redis")]
    &redis::TARGET,
    &database::TARGET,
    #[cfg(feature = "zookeeper")]
    &zookeeper::TARGET,
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::NodeSpec;
    use crate::node::table_rows;

    /// Each row: system, number of nodes, options, and the path of the invalid option or `ok`.
    #[test]
    fn invalid_options_are_rejected_with_their_path() {
        let table = r#"
            etcd | 3 | { "reads": "serializable", "lease_ttl": 3, "guard": "fenced" } | ok
            etcd | 3 | { "lease_ttl": 1 } | lease_ttl
            etcd | 3 | { "think": "2m" } | think
            etcd | 3 | { "reads": "dirty" } | reads
            mariadb | 1 | { "snapshot_isolation": true } | ok
            mariadb | 1 | { "isolation": "snapshot" } | isolation
            mariadb | 2 | {} |
            mariadb | 2 | { "galera": {} } | ok
            mariadb | 2 | { "galera": { "sync_wait": 16 } } | galera.sync_wait
            nats | 3 | null | ok
            nats | 1 | { "replicas": 1 } | ok
            nats | 1 | {} | replicas
            nats | 3 | { "replicas": 0 } | replicas
            nats | 3 | { "replicas": 5 } | replicas
            nats | 2 | { "replicas": 1 } |
            postgres | 1 | { "isolation": "serializable", "reads": "local" } | ok
            postgres | 2 | { "isolation": "serializable", "reads": "local" } | reads
            postgres | 2 | { "isolation": "repeatable-read", "reads": "local" } | ok
            postgres | 2 | { "isolation": "read-uncommitted" } | isolation
            postgres | 2 | { "synchronous_commit": ["never"] } | synchronous_commit[0]
            postgres | 1 | { "failover": "2s" } | failover
            postgres | 2 | { "failover": "2s" } | ok
            postgres | 3 | { "failover": "2s" } | failover
            postgres | 2 | { "failover": "1ms" } | failover
            postgres | 2 | { "failover": "2s", "reads": "local", "isolation": "read-committed" } | reads
            rabbitmq | 3 | { "queues": "classic" } | queues
            redis | 1 | null | ok
            redis | 3 | {} | mode
            redis | 2 | { "mode": "sentinel" } | mode
            redis | 3 | { "mode": "sentinel", "wait": 2 } | ok
            redis | 3 | { "mode": "sentinel", "wait": 3 } | wait
            redis | 3 | { "mode": "sentinel", "min_replicas": 3 } | min_replicas
            redis | 3 | { "mode": "redlock", "lock_ttl": "1s" } | ok
            redis | 3 | { "mode": "redlock", "lock_ttl": "1ms" } | lock_ttl
            zookeeper | 3 | { "reads": "sync" } | ok
            zookeeper | 3 | { "reads": "quorum" } | reads
            zookeeper | 3 | { "tick_ms": 1 } | tick_ms
            zookeeper | 3 | { "sync_limit": 0 } | sync_limit"#;
        for [name, count, options, expected] in table_rows(table) {
            // Each system is a feature of the crate.
            let Some(system) = ALL.iter().find(|system| system.name() == name) else {
                continue;
            };
            let nodes = NodeSpec::example(1, count.parse().unwrap()).nodes;
            let checked = system
                .with_options(&serde_json::from_str(options).unwrap())
                .understands(&nodes);
            let path = checked.map_or_else(|error| error.path, |_| "ok".into());
            assert_eq!(path, expected, "{name}: {options}");
        }
    }
}
