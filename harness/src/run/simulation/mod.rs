//! Runs the real controller, from the suite to the verdict, in paused time against a model whose truth is known.
//!
//! | module | what it does |
//! |---|---|
//! | `case` | draws the model's traits and defect, the suite and the machine's stalls from a seed |
//! | `world` | the nodes: their processes, links and elections |
//! | `members` | changes of members, and actions |
//! | `store`, `locks` | the data and the locks that they serve |
//! | `target`, `library`, `client` | the target, its client library, and the requests that this makes |
//! | `machine` | the environment of a run, and the stalls |
//! | `oracle` | what the verdict must be |
//! | `facts` | whether a run's failovers, leaders, members, faults and outages are those of the model |
//! | `options` | the model of each workload, and a trial of each option, from which seeds draw, too |
//! | `tests`, `option_tests`, `rule_tests` | seeds; each workload with each option, and with each rule of recovery |
//!
//! Disks, clocks, packets and connections are not simulated. The model shares no rule with the checkers.

mod case;
mod client;
mod facts;
mod library;
mod locks;
mod machine;
mod members;
mod option_tests;
mod options;
mod oracle;
mod rule_tests;
mod store;
mod target;
mod tests;
mod world;

pub(crate) use self::case::{Case, SIMULATED_FAULTS};
pub(crate) use self::machine::Simulation;
pub(crate) use self::oracle::SimulatedRun;
