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

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod accounts;
mod aimed_faults;
mod assertions;
mod auto_faults;
mod baseline;
mod broken_machines;
mod campaign;
mod certificates;
mod check;
mod checker_coverage;
mod choice;
mod cli;
#[cfg(target_os = "linux")]
mod cluster;
#[cfg(target_os = "linux")]
mod colours;
mod command;
mod common;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod compose_clocks;
#[cfg(target_os = "linux")]
mod compose_differential;
#[cfg(target_os = "linux")]
mod compose_lifecycle;
#[cfg(target_os = "linux")]
mod compose_network;
mod compose_reader;
#[cfg(target_os = "linux")]
mod compose_runtime;
#[cfg(target_os = "linux")]
mod containers;
#[cfg(target_os = "linux")]
mod correct_systems;
mod databases;
#[cfg(target_os = "linux")]
mod defaults;
#[cfg(target_os = "linux")]
mod defects;
#[cfg(target_os = "linux")]
mod dependencies;
#[cfg(target_os = "linux")]
mod dependent_nodes;
#[cfg(feature = "serve")]
#[path = "../../results/tests/devtools/mod.rs"]
mod devtools;
mod disks;
mod embedded;
mod event_faults;
mod explore;
mod exports;
#[cfg(target_os = "linux")]
mod fault_audit;
mod faults;
#[cfg(target_os = "linux")]
mod first_try;
#[cfg(target_os = "linux")]
mod flp;
mod follow;
mod gaps;
mod gates;
#[cfg(target_os = "linux")]
#[cfg(feature = "http")]
mod https;
mod init;
mod init_requests;
mod isolation;
mod kill;
#[cfg(feature = "http")]
mod late_effects;
#[cfg(target_os = "linux")]
mod leftovers;
mod library;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod machine_failures;
#[cfg(target_os = "linux")]
mod maelstrom;
#[cfg(target_os = "linux")]
mod matrix;
mod models;
#[cfg(target_os = "linux")]
mod no_harm;
mod output;
mod outside;
mod own_machine;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod posix;
mod prove;
mod rare_paths;
mod recovery;
mod regressions;
mod replay;
mod replicas;
mod reports;
mod request_faults;
mod resources;
#[cfg(target_os = "linux")]
mod running;
mod saved_stores;
mod schema;
mod search;
#[cfg(all(target_os = "linux", feature = "http", feature = "postgres"))]
mod secrets;
#[cfg(feature = "serve")]
mod serve;
mod session_locks;
mod shell_nodes;
#[cfg(all(target_os = "linux", feature = "etcd", feature = "redis"))]
mod side_channels;
#[cfg(feature = "http")]
mod slips;
mod slow_systems;
mod stores;
mod suite;
#[cfg(target_os = "linux")]
mod switch;
mod tidy;
mod triage;
#[cfg(target_os = "linux")]
mod tutorial;
mod watches;
