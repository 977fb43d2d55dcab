//! The reaper: the parent of one node or adapter, which adopts its orphans and cleans up after it.
//! [`tribunal_targets::target::reaper`] is the controller's side, and describes the protocol.
//!
//! | module | what it does |
//! |---|---|
//! | `start` | forks the reaper and its program |
//! | `process` | the reaper itself, `tribunal reap` |
//! | `shared_memory` | removes the program's System V segments |

mod process;
mod shared_memory;
mod start;

pub(crate) use self::process::run_if_reaper;
pub(super) use self::start::enable;
