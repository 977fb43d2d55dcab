//! Faults of clients.

pub mod hold;
pub(super) mod holder;
