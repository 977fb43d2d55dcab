//! Checkers for models weaker than linearizability: from sequential consistency down to the session
//! guarantees, and eventual consistency of replicas.

pub mod convergence;
pub(crate) mod models;
pub mod sequential;
pub mod staleness;

// These modules are not checkers. They hold the code that the checkers above share.
pub(crate) mod order;
pub(crate) mod replicas;
