//! Transactions: levels of isolation, and the anomalies that rule them out.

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
