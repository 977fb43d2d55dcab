//! Step 1: completes the plan.

pub(super) mod baseline;
