//! The host's side of runs in the deterministic machine.
//!
//! The machine starts the nodes and records the whole run (see `guest` in `harness/src/run`).
//! Outside, the record is judged as any other.
//!
//! | module | what it does |
//! |---|---|
//! | `host` | boots machines, runs plans in them, and takes the records out |
//! | `programs` | finds the files that nodes and clients need, by a trial run outside |
//! | `again` | repeats a recorded run, compares both, and opens a shell at an instant |
//! | `interleavings` | chooses from the seed which threads are delayed, and when |

mod again;
mod host;
pub(super) mod interleavings;
mod programs;

use serde::{Deserialize, Serialize};

pub(crate) use self::again::{
    DeterministicReplay, HistoryComparison, InspectionSession, compare, tools, was_ended_by_hand,
};
pub(crate) use self::host::look;
pub(super) use self::host::run;
pub(crate) use self::interleavings::hold_up;
use crate::judge::ExecutionOutcome;
use crate::suite::plan::Plan;

/// The file in which the machine reports how the run ended, for the host.
pub(super) const ENDING: &str = "ending.json";
/// The file that lists the files that processes looked for, for the host.
pub(super) const LOOKUPS: &str = "lookups.json";

/// How a run in the machine ended, and how long its phases took there.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GuestReport {
    pub(super) ending: ExecutionOutcome,
    pub(super) phases: Vec<(String, f64)>,
}

/// Whether the nodes are other programs than this one.
pub(super) fn has_programs(plan: &Plan) -> bool {
    plan.ask(|target, _| target.reference().is_none()) != Some(false)
}
