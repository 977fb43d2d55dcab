//! All of this crate's integration tests, as one program: a program for each file would take minutes
//! more to build.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "everything here is a test, and says what it skips and measures"
)]

mod adapter;
mod adapter_helpers;
mod conformance;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "http")]
mod event_source;
#[cfg(all(
    feature = "mariadb",
    feature = "postgres",
    feature = "rabbitmq",
    feature = "zookeeper"
))]
mod external;
mod garbage;
#[cfg(feature = "http")]
mod http_api;
#[cfg(feature = "nats")]
mod nats;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "redis")]
mod redis;
mod script;
mod scripts;
mod session;
#[cfg(all(feature = "mariadb", feature = "postgres"))]
mod sql;
#[allow(dead_code, reason = "most of its users depend on features")]
mod timeouts;
#[cfg(feature = "zookeeper")]
mod zookeeper;
