//! Catches a reply within the login of a client's new connection. Logins are too rare to wait for, so a fault
//! sets this trap as it ends a connection.

use std::sync::Mutex;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::held::HeldMessage;
use crate::lock_mutex;
use crate::points::Site;

/// A reply that a new connection gets before its first operation.
#[derive(Debug)]
pub(crate) struct LoginReply {
    pub(crate) held: HeldMessage,
    /// Whether it answers the login itself. Settings and prepared statements may be the user's own requests,
    /// which a client's timeout for connecting need not cover.
    pub(crate) is_authentication: bool,
}

#[derive(Debug, Default)]
pub(crate) struct LoginTrap(Mutex<TrapState>);

#[derive(Debug, Default)]
struct TrapState {
    has_seen_login: bool,
    has_silenced: bool,
    armed: Option<ArmedTrap>,
}

#[derive(Debug)]
struct ArmedTrap {
    site: Site,
    opened_after: Instant,
    /// How many replies it lets pass first.
    skipped: u32,
    sender: oneshot::Sender<LoginReply>,
}

impl LoginTrap {
    /// Holds the reply after `skipped` others, on a new connection of the link of `lost`. `None` if no client
    /// has logged in so far.
    pub(crate) fn arm(
        &self,
        lost: &HeldMessage,
        skipped: u32,
    ) -> Option<oneshot::Receiver<LoginReply>> {
        let (mut state, (sender, receiver)) = (lock_mutex(&self.0), oneshot::channel());
        state.armed = Some(ArmedTrap {
            site: lost.request.site.clone(),
            opened_after: Instant::now(),
            skipped,
            sender,
        });
        state.has_seen_login.then_some(receiver)
    }

    /// Whether a connection may fall silent, which is granted once. A pool may rightly lose a slot to each
    /// dead connection.
    pub(crate) fn take_silence(&self) -> bool {
        !std::mem::replace(&mut lock_mutex(&self.0).has_silenced, true)
    }

    /// Returns whether a fault has taken this reply.
    pub(super) fn offer(
        &self,
        site: &Site,
        opened: Instant,
        hold: impl FnOnce() -> LoginReply,
    ) -> bool {
        let mut state = lock_mutex(&self.0);
        state.has_seen_login = true;
        let is_awaited = |trap: &mut ArmedTrap| trap.site == *site && opened >= trap.opened_after;
        match state.armed.take_if(is_awaited) {
            None => false,
            Some(ArmedTrap {
                skipped: 0, sender, ..
            }) => !sender.is_closed() && sender.send(hold()).is_ok(),
            Some(mut trap) => {
                trap.skipped -= 1;
                state.armed = Some(trap);
                false
            }
        }
    }
}
