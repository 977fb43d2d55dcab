//! Transactions: levels of isolation, and the anomalies that rule them out.
//!
//! # Order of strategies
//!
//! [`list_append`] and [`rw_register`] first infer dependencies from the reads. That is fast and
//! names the anomaly, but can prove a history valid only if the order of all versions is known.
//! Otherwise an exact check follows, which `exact_level` or `rw_register::exact` selects.
//!
//! ```text
//! 1. check each read: aborted, intermediate, never written
//!    (registers, list_append::reads, list_append::order)
//!      v
//! 2. infer version orders, and search for cycles ---> invalid, if 1 or 2 found a forbidden anomaly
//!    (*::order, verdict, dependencies)           ---> valid, if the version order is complete
//!      | neither proved nor refuted
//!      v
//! 3. exact checker of the level (isolation) --------> valid, invalid or unknown
//!      |   below snapshot isolation (levels): add forced edges, and look for a cycle
//!      |   from snapshot isolation up, for registers only (polygraph):
//!      |     a. sweep, then guess; the reverse if the level ignores real time
//!      |     b. search with backjumping
//!      |
//!      | the level has no such checker
//!      v
//! 4. exact checker of the next stronger level ------> valid
//!      | not proved; lists also come here if step 3 does not support them
//!      v
//! 5. search by the level's definition --------------> valid, invalid or unknown
//!    (definitions; for lists, it first tries polygraph::lists)
//! ```
//!
//! Strict serializability of registers has three more rules:
//!
//! - A very long history tries step 3 first, because the graph of step 2 needs much memory.
//! - If a value was written twice, step 2 cannot prove anything, but step 3 still runs.
//! - If values are unique and step 3 is undecided, the weak levels are checked. They can only refute.
//!
//! A checker that is named after a level, such as `serializable`, is step 3 alone. [`bank`],
//! [`causal_reverse`], [`long_fork`], [`monotonic`] and [`phantoms`] check particular workloads.
//!
//! # Example
//!
//! Two concurrent transactions commit on empty registers:
//!
//! ```text
//! T1: read x = nil, write y = 1        T1 --rw on x--> T2
//! T2: read y = nil, write x = 1        T2 --rw on y--> T1
//! ```
//!
//! Both reads pass step 1. The initial version precedes all others, so step 2 infers that each
//! transaction precedes the one whose write it missed. This cycle is write skew (`G2-item`), which
//! refutes serializability. Snapshot isolation permits it, so for that level the check goes on.
//! If a later transaction reads both writes, step 3 proves the history valid with an order in
//! which T1 and T2 both start before either commits.

pub mod bank;
pub mod causal_reverse;
pub(crate) mod isolation;
pub mod list_append;
pub mod long_fork;
pub mod monotonic;
pub mod phantoms;
pub mod rw_register;

// The following modules are helpers that the checkers above share.
pub(crate) mod definitions;
pub(crate) mod dependencies;
pub(crate) mod exact_level;
pub(crate) mod levels;
pub(crate) mod polygraph;
pub(crate) mod registers;
mod sentences;
pub(crate) mod verdict;
