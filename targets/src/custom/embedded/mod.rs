//! `embedded`: a store without a server. One script opens the store in its data directory, and
//! answers the requests of the [adapter protocol](super::adapter). Several nodes run one script
//! each, in the same directory.
//!
//! | module | what it does |
//! |---|---|
//! | `system` | the target: its options, and how nodes start |
//! | `host` | the node's first process, which passes the requests of all clients to the script |
//! | `client` | a client's connection to the host |

mod client;
mod host;
mod system;

pub use host::host_script;
pub use system::TARGET;
