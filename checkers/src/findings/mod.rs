//! Turns the checkers' findings into ranked, bounded lists of anomalies with descriptions and proofs.

pub(crate) mod contradiction;
pub(crate) mod explain;
pub(crate) mod facts;
pub(crate) mod minimize;
pub(crate) mod tally;
