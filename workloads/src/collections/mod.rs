//! Sets, counters, logs, caches and identifiers.

pub mod cache;
mod catch_up;
pub mod counter;
pub mod log;
pub(crate) mod objects;
pub(crate) mod queue;
pub mod set;
pub mod unique_ids;
pub(crate) mod watch;
