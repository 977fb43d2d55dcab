//! What a fault decides about a message that the fabric holds.

use tokio::sync::oneshot;

/// The fabric's end of a held message. If the channel closes, the fabric delivers the message.
pub(crate) type PendingDecision = oneshot::Receiver<Closing>;

/// Makes the fabric discard a message, and end its connection.
#[derive(Debug)]
pub(crate) struct Closing {
    /// What the client still gets.
    pub(crate) last_bytes: Vec<u8>,
    pub(crate) is_reset: bool,
}
