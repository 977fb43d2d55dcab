//! Mirrored ports, for nodes that listen on literal ports of localhost and pass these to each other.
//!
//! Each node has a network namespace with only loopback addresses. So have the clients, and the controller
//! for its own requests. These are the *hosts*. When a node opens a port, a *mirror* listens at the same
//! address on every other host. Whatever arrives there has a known source and destination, and so takes an
//! ordinary link.
//!
//! The caller holds each `bind` and `listen` call of a node until [`MirroredPorts`] has seen it. So no
//! mirror is late, and none is in the way of a port that the node may have.
//!
//! | module | what it does |
//! |---|---|
//! | `ports` | decides which node owns a port, and opens and closes its mirrors |
//! | `datagrams` | the mirrors of UDP ports |
//! | `table` | the mirrors that exist |
//! | `hosts` | the namespaces, and the ports that their kernels may assign |

mod datagrams;
mod hosts;
mod ports;
mod table;

pub use hosts::{MirrorLayout, MirroredNode};
pub use ports::MirroredPorts;
