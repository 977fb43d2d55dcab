//! Sets, counters, logs, caches and identifiers.

pub mod cache;
pub mod counter;
mod counter_sums;
pub mod log;
pub(crate) mod objects;
pub(crate) mod queue;
pub mod set;
pub mod unique_ids;
pub(crate) mod watch;
