//! Observes whole messages (one line of text each) as they are sent, delivered or lost.

use std::fmt;
use std::sync::Arc;

use tribunal_results::NodeId;

/// Observes the messages between nodes. Its methods run on the threads that forward traffic, so
/// they must return quickly.
pub trait Tap: Send + Sync + fmt::Debug {
    /// Reports that a message was sent. Returns an id that identifies the message in later calls,
    /// or `None` if the tap does not track the message.
    fn sent(&self, from: &NodeId, to: &NodeId, line: &[u8]) -> Option<u64>;

    /// Reports that the whole message was handed to the receiver's kernel.
    fn delivered(&self, message: u64);

    /// Reports that the message will never be delivered, or only in part.
    fn lost(&self, message: u64, reason: &'static str);

    /// Reports that the message was duplicated, delayed for reordering, or corrupted before delivery.
    fn altered(&self, message: u64, how: &'static str);
}

/// An observer, and the nodes that it observes.
#[derive(Clone, Debug)]
pub struct TapSetup {
    /// The observer of every message between two of `nodes`.
    pub tap: Arc<dyn Tap>,
    /// The observed nodes.
    pub nodes: Vec<NodeId>,
}

#[derive(Clone, Debug)]
pub(crate) struct LinkTap {
    pub(crate) tap: Arc<dyn Tap>,
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
}

impl LinkTap {
    /// Reports a sent message (`line`, without its newline) to the tap. Returns the id that the tap
    /// assigns to the message.
    pub(crate) fn report_sent(&self, line: &[u8]) -> Option<u64> {
        self.tap.sent(&self.from, &self.to, line)
    }
}
