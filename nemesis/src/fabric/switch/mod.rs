//! The switch fabric. Every node runs in its own network namespace with one network interface, and
//! this process forwards the packets between those interfaces.
//!
//! All traffic of the nodes, over TCP or UDP and to any address, passes through the switch as
//! packets. Faults therefore behave as on a real network: a partition silently drops packets, the
//! kernels retransmit lost packets, and connections can be truly half-open. The controller is
//! attached to the switch too. Link rules apply to the packets of its clients, but not to its
//! status probes.
//!
//! | module | what it does |
//! |---|---|
//! | `start` | starts and stops the thread |
//! | `namespaces` | creates namespaces, also for mirrored ports |
//! | `refusal` | explains why a machine does not permit the switch |
//! | `engine` | the thread that carries packets |
//! | `device` | TUN devices |
//! | `subnet` | the switch's own addresses |
//! | `routing` | decides where a packet goes |
//! | `names` | the name server of containers |
//! | `packet` | reads and corrupts packets |
//! | `client_filter` | drops the packets of a client that is cut off |
//! | `flows` | tracks TCP connections, so that they can be reset |
//! | `streams` | reassembles their bytes, and holds requests for aimed faults |
//!
//! Only IPv4 is carried.
//!
//! Namespaces exist only while a process is in them, so even a SIGKILL of the controller leaves
//! nothing behind once the nodes are gone.

mod client_filter;
mod device;
mod engine;
mod flows;
mod names;
mod namespaces;
mod packet;
mod refusal;
mod routing;
mod start;
mod streams;
mod subnet;

pub(super) use device::add_loopback_alias;
pub use device::loopback_up;
pub(super) use namespaces::create_network;
pub use namespaces::{NodeNetwork, PrivateNetwork, enter_private_network, permit_mounts};
pub use refusal::Refusal;
pub(super) use start::Switch;
pub use start::enter;
