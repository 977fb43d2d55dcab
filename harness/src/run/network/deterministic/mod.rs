//! Runs in the deterministic machine.
//!
//! The machine starts the nodes and records the whole run. The host then judges the record like any
//! other.
//!
//! The nodes start once for all plans with the same `Plan::startup_plan`, and every run continues
//! from a snapshot.
//!
//! | module | what it does |
//! |---|---|
//! | `host` | boots machines, runs plans in them, and extracts the records |
//! | `guest` | records the run inside the machine |
//! | `programs` | finds the files that nodes and clients need, by a trial run on the host |
//! | `replay` | replays a recorded run, compares the histories, and opens a shell at an instant |
//! | `interleavings` | uses the seed to choose which threads are delayed, and when |

pub(crate) mod guest;
mod host;
mod interleavings;
mod programs;
mod replay;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::host::describe_machine;
pub(super) use self::host::run_in_machine;
pub(crate) use self::interleavings::delay_threads;
pub(crate) use self::replay::{
    DeterministicReplay, HistoryComparison, InspectionSession, collect_shell_tools,
    compare_histories, was_interrupted,
};
use crate::judge::ExecutionOutcome;
use crate::program::secrets;
use crate::suite::plan::Plan;

/// The file in which the machine reports how the run ended, for the host.
const ENDING: &str = "ending.json";
/// The file in which the machine lists the paths that its processes accessed.
const LOOKUPS: &str = "lookups.json";

/// How a run in the machine ended, and how long its phases took there.
#[derive(Debug, Serialize, Deserialize)]
struct GuestReport {
    ending: ExecutionOutcome,
    phases: Vec<(String, f64)>,
}

/// Whether the nodes are external programs, not reference nodes.
fn uses_external_programs(plan: &Plan) -> bool {
    !plan.has_reference_target()
}

/// The prefix of the line that passes a plan's variables to the machine, which has no environment.
const VARIABLES_LINE: &str = "# variables: ";

/// Prepends the values of a stored plan's variables. The result contains secrets, so it must never
/// be written to a run directory.
fn prepend_variables(yaml: String) -> String {
    let variables = secrets::variables_used_by(&yaml);
    if variables.is_empty() {
        return yaml;
    }
    format!("{VARIABLES_LINE}{}\n{yaml}", serde_json::json!(variables))
}

/// Defines the variables that [`prepend_variables`] added, and returns the stored plan.
fn extract_variables(text: &str) -> anyhow::Result<&str> {
    let line = text.strip_prefix(VARIABLES_LINE);
    let Some((variables, yaml)) = line.and_then(|rest| rest.split_once('\n')) else {
        return Ok(text);
    };
    for (name, value) in serde_json::from_str::<BTreeMap<String, String>>(variables)? {
        secrets::define_variable(&name, &value);
    }
    Ok(yaml)
}
