//! Fault injection and recovery.
//!
//! A [`Fault`] chooses an [`Injection`], and acts on the [`Processes`] of its [`FaultContext`].

// | module | what it holds |
// |---|---|
// | `fault` | the traits of faults: choose, inject, heal, report evidence |
// | `profile` | a fault's class and parameters, and which systems must tolerate it |
// | `faults` | all built-in faults, grouped by what they break |
// | `context` | what faults act on: processes, clocks, disks, clients |
// | `fabric` | the network between nodes, with rules for each link |
// | `points` | the file calls and requests at which aimed faults strike |
// | `schedule` | when each fault is injected |
// | `rng` | named random streams |
//
// This crate does not depend on workloads or checkers.

// Only TUN devices (`fabric/switch/device.rs`) and signals to threads (`context/disk/holds.rs`) need unsafe code.
#![deny(unsafe_code)]

#[doc(hidden)]
pub mod context;
#[doc(hidden)]
pub mod fabric;
#[doc(hidden)]
pub mod fault;
#[doc(hidden)]
pub mod faults;
mod points;
#[doc(hidden)]
pub mod profile;
#[doc(hidden)]
pub mod rng;
#[doc(hidden)]
pub mod schedule;

pub use context::{FaultContext, Processes};
pub use fault::{Fault, HealOutcome, Injection, InjectionOutcome};
pub(crate) use tribunal_results::support::lock_mutex;
pub use tribunal_targets::{MemberChange, Pending, Status};
#[doc(hidden)]
pub use {
    fault::{FaultRequirement, RegisteredFault, Requirement},
    faults::{ALL, OwnFault, find},
};
