//! Checkers for the nodes' logical clocks, based on the message journal.

pub mod causal_delivery;
pub mod hybrid_clocks;
pub mod lamport_clocks;
pub(crate) mod trace;
pub mod vector_clocks;
