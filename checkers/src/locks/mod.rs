//! Checkers for locks, leases and semaphores.

pub mod fencing;
pub mod fifo;
pub mod leases;
pub mod losses;
pub mod mutual_exclusion;
mod omissions;
pub mod reentrancy;
pub mod semaphore;
pub mod wakeup;

// These modules are not checkers. They serve those above.
mod coverage;
pub(crate) mod holds;
mod late_grants;
