//! What a fault decides about a message that the fabric holds.

use tokio::sync::oneshot;

/// The fabric's end of a held message. If the channel closes, the fabric delivers the message.
pub(crate) type PendingDecision = oneshot::Receiver<Closing>;

/// Makes the fabric discard a message, and end its connection.
#[derive(Debug)]
pub(crate) struct Closing {
    /// What the client still gets.
    pub(crate) last_bytes: Vec<u8>,
    pub(crate) ending: Ending,
}

/// How the connection ends for its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Close,
    Reset,
    /// It is reset only when it sends again, be it a keepalive probe.
    Silence,
}
