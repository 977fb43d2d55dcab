//! Gives the system the probes and the time that its obligations need to be judged. The obligations
//! themselves are in `checkers/src/run/obligations`, and the driver sends their probes.
//!
//! `harness/src/suite/liveness.rs` collects a run's obligations from the workload and the suite.
//!
//! | module | what it does |
//! |---|---|
//! | `monitor` | follows the history, and makes the next fault wait |
//! | `evidence` | extends a run that lacks evidence |
//! | `finale` | the operations after the last fault |
//! | `catch_up` | repeats the final operations until the user's rules hold |
//! | `replicas` | samples the positions and state hashes of replicas |

mod catch_up;
mod evidence;
mod finale;
mod monitor;
mod replicas;

pub(super) use self::catch_up::repeat_finals_until_rules_hold;
pub(super) use self::finale::{
    continue_until_recovered, measure_agreement, ok_and_total_counts, read_back,
    run_final_operations,
};
pub(super) use self::monitor::ObligationMonitor;
pub(super) use self::replicas::ReplicaMonitor;
