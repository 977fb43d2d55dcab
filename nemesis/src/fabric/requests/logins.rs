//! Catches a reply within the login of a client's new connection. Logins are too rare to wait for, so a fault
//! sets this trap as it ends a connection.

use std::sync::Mutex;

use tokio::sync::oneshot;

use super::held::HeldMessage;
use crate::lock_mutex;

#[derive(Debug, Default)]
pub(crate) struct LoginTrap(Mutex<TrapState>);

#[derive(Debug, Default)]
struct TrapState {
    has_seen_login: bool,
    has_silenced: bool,
    /// How many replies it lets pass first.
    armed: Option<(u32, oneshot::Sender<HeldMessage>)>,
}

impl LoginTrap {
    /// Holds the reply after `skipped` others. `None` if no client has logged in so far.
    pub(crate) fn arm(&self, skipped: u32) -> Option<oneshot::Receiver<HeldMessage>> {
        let (mut state, (sender, receiver)) = (lock_mutex(&self.0), oneshot::channel());
        state.armed = Some((skipped, sender));
        state.has_seen_login.then_some(receiver)
    }

    /// Whether a connection may fall silent, which is granted once. A pool may rightly lose a slot to each
    /// dead connection.
    pub(crate) fn take_silence(&self) -> bool {
        !std::mem::replace(&mut lock_mutex(&self.0).has_silenced, true)
    }

    /// Returns whether a fault has taken this reply.
    pub(super) fn offer(&self, hold: impl FnOnce() -> HeldMessage) -> bool {
        let mut state = lock_mutex(&self.0);
        state.has_seen_login = true;
        match state.armed.take() {
            Some((0, sender)) => !sender.is_closed() && sender.send(hold()).is_ok(),
            armed => {
                state.armed = armed.map(|(skipped, sender)| (skipped - 1, sender));
                false
            }
        }
    }
}
