//! Step 2: opens the record and the network, starts the nodes, and waits until they are ready.
//!
//! The step begins at `RunResources::start`. The processes themselves are in [`cluster`](crate::cluster).
//!
//! | module | what it does |
//! |---|---|
//! | `resources` | sets up everything that a recording needs, and releases it |
//! | `local` | deploys the nodes as processes on this machine |
//! | `fabric` | opens the links between nodes and clients, and gives them addresses |
//! | `messages`, `assertions` | collect the messages between nodes, and the assertion records |
//! | `setup_check`, `diagnosis` | decide whether the system works at all, and explain why it does not |

pub(super) mod assertions;
pub(super) mod diagnosis;
mod fabric;
pub(super) mod local;
mod messages;
pub(super) mod resources;
pub(super) mod setup_check;
