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

mod assertions;
mod baseline;
mod breakpoint;
mod bursts;
mod context;
pub mod critical_sections;
pub mod deterministic;
mod diagnosis;
pub(crate) mod directory;
pub mod drive;
pub(crate) mod environment;
mod exchanges;
mod execute;
mod fabric_choice;
pub(crate) mod guest;
pub mod leftovers;
mod load;
mod local;
pub mod logging;
pub mod messages;
mod network;
mod node_monitors;
mod obligations;
mod probe;
mod recorded;
pub mod recorder;
mod redact;
mod report;
mod requests;
mod resources;
#[cfg(test)]
pub(crate) mod simulation;
mod single_client;
pub mod stalls;
pub mod status;
mod steps;
mod switch_child;
mod switch_process;
mod switch_trigger;

pub(crate) use self::baseline::{find_lease, find_writing_groups, profile_file};
pub use self::context::{ControllerRuntimes, RunContext, RunOutcome};
pub(crate) use self::directory::use_display_names;
pub use self::directory::version;
pub use self::execute::execute;
pub(crate) use self::execute::{Measuring, execute_with};
pub use self::load::program;
pub(crate) use self::load::workload_context;
pub(crate) use self::local::LocalMachine;
pub(crate) use self::recorded::RecordingKind;
pub(crate) use self::switch_child::SwitchRecording;
pub use crate::judge::{ExecutionOutcome, FrozenRun};
pub use crate::suite::plan::node_names;
