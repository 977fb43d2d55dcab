//! Step 5: lets the system settle.

pub(super) mod catch_up;
pub(super) mod finale;
pub(super) mod replicas;
