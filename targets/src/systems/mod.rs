//! Real systems, started from installed programs, each with a client of ours. Each is a feature of
//! the crate.
//!
//! `sql` is what the SQL databases share; `set_up.sh` is the beginning of start scripts.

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

use crate::target::Target;

/// A value as JSON, as it is stored, so that 1 and "1" differ.
#[cfg(any(
    feature = "etcd",
    feature = "nats",
    feature = "rabbitmq",
    feature = "redis"
))]
fn stored(value: &impl serde::Serialize) -> Vec<u8> {
    // Scalars and lists of them can always be serialized.
    serde_json::to_vec(value).unwrap_or_default()
}

/// The name of an option's value, which the system knows, too.
#[cfg(any(feature = "mariadb", feature = "postgres", feature = "rabbitmq"))]
fn name_of(value: &impl serde::Serialize) -> String {
    let name = serde_json::to_value(value).unwrap_or_default();
    name.as_str().unwrap_or_default().to_owned()
}

/// Every real system.
pub static ALL: &[&dyn Target] = &[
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
    use crate::target::rows;

    /// Each row: system, number of nodes, options, and the path of the wrong one or `ok`.
    #[test]
    fn options_that_make_no_sense_are_refused_at_their_place() {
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
        for [name, count, options, expected] in rows(table) {
            // Each system is a feature of the crate.
            let Some(system) = ALL.iter().find(|system| system.name() == name) else {
                continue;
            };
            let nodes = NodeSpec::example(1, count.parse().unwrap()).nodes;
            let checked = system.understands(&serde_json::from_str(options).unwrap(), &nodes);
            let path = checked.map_or_else(|error| error.path, |_| "ok".into());
            assert_eq!(path, expected, "{name}: {options}");
        }
    }
}
