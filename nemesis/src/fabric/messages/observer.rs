//! Passes each message between nodes to the learner, and to the faults that wait for one.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tribunal_results::NodeId;

use super::kinds::{KindLearner, Message};
use crate::fabric::decision::{Closing, PendingDecision};
use crate::lock_mutex;

/// The most messages that wait in one trap. Further ones pass it.
const TRAPPED_MAX: usize = 1024;

/// The longest first message of a connection that counts as a preamble.
const PREAMBLE_BYTES_MAX: usize = 4;

/// A message that has hit a trap. If the trap holds messages, it is delivered when this is dropped.
#[derive(Debug)]
pub(crate) struct TrappedMessage {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) name: String,
    _hold: Option<oneshot::Sender<Closing>>,
}

/// Receives the messages that hit a trap. Dropping it removes the trap, and releases them.
pub(crate) type MessageTrap = mpsc::Receiver<TrappedMessage>;

/// Selects messages. Its second argument says whether the message is rare.
type MessageFilter = Box<dyn Fn(&Message<'_>, bool) -> bool + Send>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TrapAction {
    Hold,
    /// Only reports a message that cannot be held, since earlier ones are still under way.
    HoldOrReport,
    /// Only reports a message, also if another trap holds it.
    ReportSent,
    /// Only reports a message that no trap holds.
    ReportDelivered,
}

struct SetMessageTrap {
    filter: MessageFilter,
    action: TrapAction,
    sender: mpsc::Sender<TrappedMessage>,
}

#[derive(Default)]
struct ObserverState {
    learner: KindLearner,
    traps: Vec<SetMessageTrap>,
    last_rare: Option<Instant>,
    preamble: Vec<u8>,
}

#[derive(Default)]
pub(crate) struct MessageObserver {
    is_active: AtomicBool,
    state: Mutex<ObserverState>,
}

impl std::fmt::Debug for MessageObserver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MessageObserver").finish_non_exhaustive()
    }
}

impl MessageObserver {
    /// Starts to learn. Runs without faults at messages do not pay for that.
    pub(crate) fn start(&self) {
        self.is_active.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    pub(crate) fn end_warm_up(&self) {
        lock_mutex(&self.state).learner.record_fault();
    }

    /// Returns the first bytes of a connection without the few that only select a service on a shared
    /// port. Those sometimes arrive alone, and else with the first request.
    pub(crate) fn strip_preamble<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        let preamble = &mut lock_mutex(&self.state).preamble;
        if bytes.len() <= PREAMBLE_BYTES_MAX {
            bytes.clone_into(preamble);
        }
        bytes.strip_prefix(&preamble[..]).unwrap_or(bytes)
    }

    pub(super) fn with_learner<R>(&self, work: impl FnOnce(&KindLearner) -> R) -> R {
        work(&lock_mutex(&self.state).learner)
    }

    pub(super) fn last_rare(&self) -> Option<Instant> {
        lock_mutex(&self.state).last_rare
    }

    /// Records a message. If a trap holds it, which needs `may_hold`, the caller must not deliver it or
    /// any later one of its connection until the returned channel closes. The oldest trap comes first.
    pub(crate) fn offer(&self, message: &Message<'_>, may_hold: bool) -> Option<PendingDecision> {
        let (state, now) = (&mut *lock_mutex(&self.state), Instant::now());
        let is_rare = state.learner.add(message, now);
        state.last_rare = is_rare.then_some(now).or(state.last_rare);
        state.traps.retain(|trap| !trap.sender.is_closed());
        let report = |trap: &SetMessageTrap, hold| {
            let trapped = TrappedMessage {
                from: message.from.clone(),
                to: message.to.clone(),
                name: message.name.to_owned(),
                _hold: hold,
            };
            trap.sender.try_send(trapped).is_ok()
        };
        let traps = Vec::from_iter(
            state
                .traps
                .iter()
                .filter(|it| (it.filter)(message, is_rare)),
        );
        let mut holders = traps.iter().filter(|it| {
            may_hold && matches!(it.action, TrapAction::Hold | TrapAction::HoldOrReport)
        });
        let release = holders.find_map(|trap| {
            let (hold, release) = oneshot::channel();
            report(trap, Some(hold)).then_some(release)
        });
        for trap in traps {
            let is_delivered = release.is_none()
                && matches!(
                    trap.action,
                    TrapAction::ReportDelivered | TrapAction::HoldOrReport
                );
            if is_delivered || trap.action == TrapAction::ReportSent {
                report(trap, None);
            }
        }
        release
    }

    /// Holds the selected messages.
    pub(crate) fn hold(
        &self,
        filter: impl Fn(&Message<'_>, bool) -> bool + Send + 'static,
    ) -> MessageTrap {
        self.set_trap(TrapAction::Hold, filter)
    }

    pub(crate) fn set_trap(
        &self,
        action: TrapAction,
        filter: impl Fn(&Message<'_>, bool) -> bool + Send + 'static,
    ) -> MessageTrap {
        let (sender, receiver) = mpsc::channel(TRAPPED_MAX);
        let trap = SetMessageTrap {
            filter: Box::new(filter),
            action,
            sender,
        };
        lock_mutex(&self.state).traps.push(trap);
        receiver
    }
}
