//! Workloads for weak consistency models: causal consistency and convergence.

pub mod causal;
pub mod convergence;
