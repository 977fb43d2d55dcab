//! Checkers for locks, leases and semaphores.

pub mod fencing;
pub mod fifo;
pub mod leases;
pub mod mutual_exclusion;
pub mod reentrancy;
pub mod semaphore;
pub mod wakeup;

// This module is not a checker. It tracks lock holds for the checkers above.
pub(crate) mod holds;
