//! Locks and semaphores.

pub mod lock;
pub mod semaphore;

earlier_names!(locks);
