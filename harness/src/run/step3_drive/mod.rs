//! Step 3: drives the clients.

pub(super) mod bursts;
pub mod driver;
pub(super) mod load;
pub(super) mod obligations;
pub(super) mod probe;
