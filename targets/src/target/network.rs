//! Delivery decisions for targets that route their own messages, one per line. The network decides
//! whether a message is delayed, lost, duplicated or altered, and the target applies the decision.

use std::sync::Arc;
use std::time::Duration;

use tribunal_results::NodeId;

use super::namespace::NetworkNamespace;

/// The endpoint name that stands for all clients together, as one end of a link direction ([`Way`]).
pub const CLIENTS: &str = "clients";

/// The network's decision on how one message is delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fate {
    /// The message's number in the trace; `None` unless the run traces messages.
    pub number: Option<u64>,
    /// The message's position among all messages sent in this direction of the link.
    pub turn: u64,
    /// The delay after which the message arrives; `None` if the message is lost.
    pub arrives: Option<Duration>,
    /// The delay after which a second copy arrives; `None` unless the message is duplicated.
    pub again: Option<Duration>,
    /// Whether a reordering fault delays the message, so that later messages may overtake it.
    pub is_held: bool,
    /// The altered message to deliver instead of the original, without the newline; `None` if the
    /// message is not altered.
    pub altered: Option<Vec<u8>>,
}

/// One direction of a link.
pub trait Way: Send + Sync {
    /// Called when a message is sent, to decide how it is delivered. `line` is the message without
    /// its newline.
    fn enter(&self, line: &[u8]) -> Fate;

    /// Called when a message's delay has passed. `bytes` is the message's length. Returns whether
    /// to deliver the message; if not, records it as lost.
    fn leave(&self, fate: &Fate, bytes: usize) -> bool;

    /// Records that the target dropped a message, for example because its receiver is down.
    fn lose(&self, fate: &Fate, reason: &'static str);
}

/// The links between nodes, services and [`CLIENTS`].
pub trait Network: Send + Sync {
    /// The link direction from `from` to `to`; `None` if they are not linked.
    fn way(&self, from: &NodeId, to: &NodeId) -> Option<Arc<dyn Way>>;

    /// Where the controller's own requests avoid the faults, if they need a namespace for that.
    fn control_namespace(&self) -> Option<Arc<NetworkNamespace>> {
        None
    }
}
