//! Step 2: starts the nodes.

pub(super) mod assertions;
pub(super) mod diagnosis;
mod fabric;
pub(super) mod local;
mod messages;
pub(super) mod resources;
pub(super) mod setup_check;
