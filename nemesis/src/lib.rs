//! Fault injection and recovery.
//!
//! | module | what it holds |
//! |---|---|
//! | [`fault`] | the traits of faults: choose, inject, heal, report evidence |
//! | `profile` | a fault's class and parameters, and which systems must tolerate it |
//! | [`faults`] | all built-in faults, grouped by what they break |
//! | [`context`] | what faults act on: processes, clocks, disks, clients |
//! | [`fabric`] | the network between nodes, with rules for each link |
//! | `points` | the file calls and requests at which aimed faults strike |
//! | [`schedule`] | when each fault is injected |
//! | [`rng`] | named random streams |
//!
//! This crate does not depend on workloads or checkers.
// Only TUN devices (`fabric/switch/device.rs`) and signals to threads (`context/disk/holds.rs`) need unsafe code.
#![deny(unsafe_code)]

pub mod context;
pub mod fabric;
pub mod fault;
pub mod faults;
mod points;
#[doc(hidden)]
pub mod profile;
pub mod rng;
pub mod schedule;

pub use context::{FaultContext, Processes};
pub use fault::{
    Fault, FaultRequirement, HealOutcome, Injection, InjectionOutcome, RegisteredFault, Requirement,
};
pub use faults::{ALL, OwnFault, find};
pub(crate) use tribunal_results::support::lock_mutex;
pub use tribunal_targets::{MemberChange, Pending, Status};
