//! Gives the system the probes and the time that its obligations need to be judged. The obligations
//! themselves are in `checkers/src/run/obligations`, and the driver sends their probes.
//!
//! `harness/src/suite/liveness.rs` collects a run's obligations from the workload and the suite.
//!
//! | module | what it does |
//! |---|---|
//! | `monitor` | follows the history, and makes the next fault wait |
//! | `evidence` | extends a run that lacks evidence |

mod evidence;
mod monitor;

pub(in crate::run) use self::monitor::ObligationMonitor;
