//! Fault injection and recovery.
//!
//! | module | what it holds |
//! |---|---|
//! | [`fault`] | what a fault is: it chooses, injects, heals and proves |
//! | [`faults`] | every fault, by what it breaks |
//! | [`field`] | what faults work on: processes, clocks, disks, clients |
//! | [`fabric`] | the network between nodes, whose links obey rules |
//! | [`schedule`] | when which fault comes |
//! | [`chance`] | named streams of random numbers |
//!
//! Nothing here knows of workloads or checkers.
// Only TUN devices (`fabric/switch/device.rs`) need it, and say why.
#![deny(unsafe_code)]

#[macro_use]
mod compat;

pub mod chance;
pub mod fabric;
pub mod fault;
pub mod faults;
pub mod field;
pub mod schedule;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, also if a thread panicked while it held it: the data here is always consistent.
pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub use fault::{Fault, FaultRequirement, HealOutcome, Injection, InjectionOutcome, Requirement};
pub use faults::{ALL, find};
pub use field::{FaultContext, Processes};
pub use tribunal_targets::{MemberChange, Pending, Status};

earlier_names!(crate);
