//! One run, from its plan to its report.
//!
//! To follow a run, read in this order:
//!
//! 1. start: `execute`, which lists all steps; `steps`, `directory`, `resources`, `local`; then `processes`
//!    and `node` in [`cluster`](crate::cluster)
//! 2. clients: `load`, [`drive`], [`recorder`]
//! 3. faults: `conduct` in `nemesis/src/schedule`; `node_monitors`
//! 4. verdict: `child` and `conclude` in `harness/src/judge`; `harness/src/record/mod.rs`
//!
//! | module | what it does |
//! |---|---|
//! | `execute`, `steps` | the order of baseline, run and report; the steps of one recording |
//! | `baseline` | measures the system before the run |
//! | `recorded`, `diagnosis` | the outcome of a recording; explains a set-up that does not work |
//! | `fabric_choice`, `switch_trigger`, `switch_process`, `switch_child` | moves a run to the switch if the proxies do not suffice |
//! | `context` | the inputs and outcome of a run; runtimes; phase timing |
//! | `directory` | the run directory, with plan and `run.json` |
//! | `resources` | opens the record, deploys the nodes, waits for them, and releases everything |
//! | `environment`, `local` | the interface to the machine of the nodes; its implementation with processes |
//! | `network` | links between nodes and clients, and their addresses |
//! | `load`, [`drive`] | clients and generators; invokes operations and records their completions |
//! | `probe` | finds out what an HTTP resource supports |
//! | `bursts` | idle periods in the workload |
//! | `obligations` | waits until the system works again after a fault; the operations after the last one |
//! | [`critical_sections`] | which clients hold a lock, and which of them a fault has paused |
//! | [`recorder`] | timestamps events and writes the history |
//! | `redact` | removes secrets from events, requests and responses |
//! | [`messages`] | the journal of messages between nodes |
//! | `report` | judges the record, and writes the result |
//! | `exchanges`, `single_client` | quotes the requests and responses of an anomaly; tries whether one client suffices for it |
//! | `requests` | stores the request log of a run that failed |
//! | `assertions` | collects the assertion records of nodes and clients |
//! | `node_monitors` | follows the status and logs of nodes; pauses them at the first anomaly |
//! | [`stalls`] | detects when this machine, not the system under test, is slow |
//! | [`leftovers`] | lists what could outlive a run, and removes it |
//! | [`status`], [`logging`] | the progress display, and the log |
//! | [`deterministic`], `guest`, `breakpoint` | runs in the deterministic machine: on the host, and inside |
//! | `simulation` | tests all of this in virtual time, against a model |

// Internal to the command line. Tests in Rust use `tribunal::Test`.
#![doc(hidden)]

mod context;
mod execute;
mod network;
pub mod recorder;
mod recording;
#[cfg(test)]
pub(crate) mod simulation;
mod step1_plan;
mod step2_start;
mod step3_drive;
mod step4_inject;
mod step5_settle;
mod step6_judge;
mod step7_report;

pub use self::context::directory::version;
pub(crate) use self::context::directory::{self, use_display_names};
pub(crate) use self::context::recorded::RecordingKind;
pub use self::context::{ControllerRuntimes, RunContext, RunOutcome, leftovers, logging, status};
pub use self::execute::execute;
pub(crate) use self::execute::{Measuring, execute_with};
pub(crate) use self::network::deterministic::{self, guest};
pub(crate) use self::network::switch_child::SwitchRecording;
pub(crate) use self::step1_plan::baseline::{find_lease, find_writing_groups, profile_file};
pub(crate) use self::step2_start::local::LocalMachine;
pub use self::step3_drive::driver as drive;
pub use self::step3_drive::load::program;
pub(crate) use self::step3_drive::load::workload_context;
pub use self::step4_inject::critical_sections;
pub use crate::judge::{ExecutionOutcome, FrozenRun};
pub use crate::suite::plan::node_names;
