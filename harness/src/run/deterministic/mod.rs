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

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::again::{
    DeterministicReplay, HistoryComparison, InspectionSession, compare, tools, was_ended_by_hand,
};
pub(crate) use self::host::look;
pub(super) use self::host::run;
pub(crate) use self::interleavings::hold_up;
use crate::judge::ExecutionOutcome;
use crate::program::secrets;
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

/// Begins the line that carries the variables of a plan into the machine, which has no environment.
const VARIABLES_LINE: &str = "# variables: ";

/// Adds the values of its variables to a stored plan. The result must not reach a run directory.
fn with_variables(yaml: String) -> String {
    let variables = secrets::variables_of(&yaml);
    if variables.is_empty() {
        return yaml;
    }
    format!("{VARIABLES_LINE}{}\n{yaml}", serde_json::json!(variables))
}

/// Defines the variables that [`with_variables`] added, and returns the stored plan.
pub(super) fn take_variables(text: &str) -> anyhow::Result<&str> {
    let line = text.strip_prefix(VARIABLES_LINE);
    let Some((variables, yaml)) = line.and_then(|rest| rest.split_once('\n')) else {
        return Ok(text);
    };
    for (name, value) in serde_json::from_str::<BTreeMap<String, String>>(variables)? {
        secrets::define(&name, &value);
    }
    Ok(yaml)
}
