//! One run, from its plan to its report.
//!
//! To follow a run, read in this order:
//!
//! 1. start: `execute`, which lists all steps; `directory`, `stage`, `network`, `cluster/processes`,
//!    `cluster/node`
//! 2. clients: `load`, [`drive`], [`recorder`]
//! 3. faults: `conduct` in `nemesis/src/schedule`; `monitor`
//! 4. verdict: `child` and `conclude` in `harness/src/judge`; `harness/src/record.rs`
//!
//! | module | what it does |
//! |---|---|
//! | `execute` | the steps of a run |
//! | `context` | what a run is given and returns; runtimes, times of phases |
//! | `directory` | the run directory, with plan and `run.json` |
//! | `stage` | begins the record, opens the network, starts the nodes; takes everything down |
//! | `network` | links between nodes and clients, and their addresses |
//! | [`cluster`] | node processes: addresses, spawning, guarding, readiness |
//! | `load`, [`drive`] | clients and generators; invokes operations and records how they end |
//! | `finale` | the operations after all faults are healed |
//! | [`critical_sections`] | which clients hold a lock, and which of them a fault has paused |
//! | [`recorder`] | timestamps events and writes the history |
//! | `redact` | removes secrets from events, and from the output of nodes and clients |
//! | [`messages`] | the journal of messages between nodes |
//! | `assertions` | collects what assertions inside nodes and clients write |
//! | `monitor` | status and logs of nodes; pauses them at the first anomaly |
//! | [`stalls`] | notices when this machine, not the system, is slow |
//! | `debts` | notes which nodes a command of the suite has to heal |
//! | [`leftovers`] | lists what could outlive a run, and removes it |
//! | [`status`], [`logging`] | what the user sees, and the log |
//! | [`deterministic`], `guest`, `standstill` | runs in the deterministic machine: on the host, and inside |

// Parts of the command line: tests in Rust use `tribunal::Test`.
#![doc(hidden)]

mod assertions;
pub mod cluster;
mod context;
pub mod critical_sections;
pub(crate) mod debts;
pub mod deterministic;
pub(crate) mod directory;
pub mod drive;
mod execute;
mod finale;
pub(crate) mod guest;
pub mod leftovers;
mod load;
pub mod logging;
pub mod messages;
mod monitor;
mod network;
pub mod recorder;
mod redact;
mod stage;
pub mod stalls;
mod standstill;
pub mod status;

pub use self::context::{ControllerRuntimes, RunContext, RunOutcome};
pub(crate) use self::directory::use_display_names;
pub use self::directory::version;
pub use self::execute::execute;
pub use self::load::program;
pub use crate::judge::{ExecutionOutcome, FrozenRun};
pub use crate::suite::plan::node_names;

earlier_names!(run);
