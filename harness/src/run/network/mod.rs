//! Chooses the network.

pub(crate) mod deterministic;
pub(super) mod rules;
pub(super) mod switch_child;
pub(super) mod switch_process;
pub(super) mod switch_trigger;
