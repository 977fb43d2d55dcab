//! Reference targets: small distributed systems that are built into Tribunal, each with planted bugs.
//!
//! | module | what it is |
//! |---|---|
//! | [`lock_lamport`], [`lock_manager`], [`lock_quorum`], [`lock_ring`], [`semaphore`] | locks |
//! | [`quorum_register`], [`paxos_kv`], [`raft_kv`], [`primary_backup`] | registers |
//! | [`causal_kv`], [`eventual_kv`], [`cache`] | weakly consistent stores |
//! | [`twophase_kv`], [`database`] | transactions |
//! | `locks`, `replicated`, [`transaction`], [`clock`] | parts that several targets share |
//! | [`client`] | the client for all reference targets |
//! | `target` | the common implementation of `RegisteredTarget`, and of options and planted bugs |
//!
//! The scripts in `targets/tests/scripts` test the targets' protocols message by message.
//! `harness/src/explore` runs the targets under faults, and checks the histories that clients
//! observe.
//!
//! To add a target, create a module here, declare it below, and add its `TARGET` to [`ALL`].

pub mod cache;
pub mod causal_kv;
pub mod client;
pub mod clock;
pub mod database;
pub mod eventual_kv;
pub mod lock_lamport;
pub mod lock_manager;
pub mod lock_quorum;
pub mod lock_ring;
mod locks;
pub mod paxos_kv;
pub mod primary_backup;
pub mod quorum_register;
pub mod raft_kv;
mod replicated;
pub mod semaphore;
mod target;
pub mod transaction;
pub mod twophase_kv;

pub use target::{machine, run};

use crate::target::RegisteredTarget;

/// Every reference target.
pub static ALL: &[&dyn RegisteredTarget] = &[
    &lock_lamport::TARGET,
    &lock_manager::TARGET,
    &lock_quorum::TARGET,
    &lock_ring::TARGET,
    &semaphore::TARGET,
    &quorum_register::TARGET,
    &paxos_kv::TARGET,
    &raft_kv::TARGET,
    &primary_backup::TARGET,
    &cache::TARGET,
    &causal_kv::TARGET,
    &eventual_kv::TARGET,
    &twophase_kv::TARGET,
    &database::TARGET,
];
