//! Step 4: injects faults.

pub mod critical_sections;
pub(super) mod node_monitors;
