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

#[cfg(target_arch = "x86_64")]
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
mod client_uses;
mod cluster;
mod colours;
mod command;
mod common;
#[cfg(target_arch = "x86_64")]
mod compose_clocks;
mod compose_differential;
mod compose_lifecycle;
mod compose_network;
mod compose_reader;
mod compose_runtime;
mod containers;
mod correct_systems;
mod databases;
mod defaults;
mod defects;
mod dependencies;
mod dependent_nodes;
#[cfg(feature = "serve")]
#[path = "../../results/tests/devtools/mod.rs"]
mod devtools;
mod disks;
mod embedded;
mod endless_output;
mod event_faults;
mod explore;
mod exports;
mod fault_audit;
mod faults;
mod first_try;
mod flp;
mod follow;
mod gaps;
mod gates;
#[cfg(feature = "http")]
mod habits;
#[cfg(feature = "http")]
mod https;
mod init;
mod init_clusters;
mod init_requests;
mod isolation;
mod kill;
#[cfg(feature = "http")]
mod late_effects;
mod leftovers;
mod library;
#[cfg(feature = "http")]
mod localhost;
mod logins;
mod long_logs;
#[cfg(target_arch = "x86_64")]
mod machine_failures;
mod maelstrom;
mod matrix;
mod models;
mod no_harm;
mod output;
mod outside;
mod own_machine;
#[cfg(target_arch = "x86_64")]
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
mod running;
mod saved_stores;
mod schema;
mod search;
#[cfg(all(feature = "http", feature = "postgres"))]
mod secrets;
#[cfg(feature = "serve")]
mod serve;
mod session_locks;
mod shell_nodes;
#[cfg(all(feature = "etcd", feature = "redis"))]
mod side_channels;
#[cfg(feature = "http")]
mod slips;
mod slow_systems;
mod stores;
mod suite;
mod surroundings;
mod suspension;
mod switch;
mod temporary_files;
mod tidy;
mod triage;
mod tutorial;
mod unused_groups;
mod watches;
