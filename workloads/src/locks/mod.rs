//! Locks and semaphores.

mod latency;
pub mod lock;
pub mod semaphore;
mod stall;
