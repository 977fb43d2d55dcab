//! A TCP proxy for each directed link, between nodes and from clients to nodes.
//!
//! A proxy differs from a real network in two ways. First, it sees an attempt to connect only by
//! accepting it. So if it also serves healthy links, a blocked attempt succeeds, and then hangs.
//! Second, the proxy acknowledges the bytes that it holds back. The remaining end of a half-open
//! connection therefore never times out by retransmission or keepalive.
//!
//! | module | what it does |
//! |---|---|
//! | `gate` | refuses connections while the node does not listen |
//! | `silence` | ignores connections across a partition |
//! | `listener` | accepts a connection, identifies the caller, connects to the node |
//! | `pump` | carries the bytes of one connection in one direction |
//! | `queue` | buffers delayed bytes, and splits them into lines |
//! | `splice` | carries bulk data inside the kernel |
//! | `one_sided` | half-open and slowly closed connections |

pub(super) mod gate;
pub(crate) mod listener;
mod one_sided;
mod pump;
mod queue;
mod silence;
mod splice;

/// Signals that both ends of the connection must be reset.
#[derive(Debug)]
pub(crate) struct ConnectionReset;
