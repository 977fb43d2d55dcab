//! Step 6: judges the record.

mod exchanges;
pub(super) mod single_client;
