//! Tests state machines in virtual time: thousands of schedules in one thread, in seconds.
//!
//! A [`Case`] runs the nodes of a target under a real workload, and the real checkers judge the
//! history. The seed determines all faults, so every schedule can be replayed. Messages are
//! delayed, held back or lost with their connection; if the target tolerates it, they are also
//! dropped, duplicated and reordered. Nodes pause, and crash between any two effects. Clients time
//! out.
//!
//! ```
//! use tribunal::explore::Case;
//! use tribunal::results::Validity;
//!
//! # fn main() -> anyhow::Result<()> {
//! let target = tribunal::targets::find("quorum-register").unwrap();
//! let workload = tribunal::workloads::find("register").unwrap();
//! let case = Case::new(target, workload);
//! for seed in 0..3 {
//!     for verdict in case.judge(&case.explore(seed)?) {
//!         assert_ne!(verdict.validity, Validity::Invalid, "seed {seed}: {}", verdict.summary);
//!     }
//! }
//! # Ok(())
//! # }
//! ```
//!
//! For a protocol of your own, implement [`Machine`](tribunal_targets::node::Machine) and describe it
//! by a [`ReferenceTarget`](tribunal_targets::node::ReferenceTarget), which is a target:
//! `harness/tests/own_machine.rs` does so for a bank.
//!
//! This does not replace runs of real processes over real sockets. But it finds within seconds some
//! bugs that real runs trigger only once in many hours.

// | module | what it holds |
// |---|---|
// | `case` | a target under a workload |
// | `simulate` | runs one schedule of a case and builds its history |
// | `world` | nodes, connections and clients in virtual time, and an adversary that targets leaders |
// | `faults` | the faults of a schedule |
// | `isolation` | each isolation level of `database` against each anomaly |
// | `adversary` | a schedule in which consensus is never reached |

#[doc(hidden)]
pub mod adversary;
mod case;
mod faults;
#[doc(hidden)]
pub mod isolation;
mod simulate;
mod world;

pub use self::case::Case;
#[doc(hidden)]
pub use self::faults::MESSAGE_FAULTS;
