//! The switch fabric: every node in a network namespace of its own, with one network interface,
//! and this process between them.
//!
//! Whatever a system sends, over TCP or UDP and to whatever address, passes the switch as packets. So a
//! cut is silence, the kernels retransmit lost packets, and half-open connections are real. The
//! controller is a member too: the rules of links apply to the packets of its clients, but not to its
//! own questions to nodes.
//!
//! | module | what it does |
//! |---|---|
//! | `start` | creates namespaces, starts and stops the thread, explains what a machine does not allow |
//! | `engine` | the thread that carries packets |
//! | `device` | TUN devices |
//! | `subnet` | addresses, and where packets go |
//! | `packet` | reads and corrupts packets |
//! | `flows` | follows TCP connections, so that they can be reset |
//!
//! Only IPv4 is carried.
//!
//! All of it lives as long as some process is in it: after a SIGKILL of the controller nothing is
//! left once the nodes are gone.

mod device;
mod engine;
mod flows;
mod packet;
mod start;
mod subnet;

pub use super::control::NodeNetwork;
pub use device::loopback_up;
pub(super) use start::Switch;
pub use start::{NetworkNamespace, PrivateNetwork, Refusal, enter};

earlier_names!(fabric::switch);
