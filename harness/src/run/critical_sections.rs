//! Tracks which clients are inside a critical section, and which of them a fault has paused there.
//!
//! The driver reports when clients enter and leave, and checks for a pause before each invocation.
//! Faults pause and resume clients through [`tribunal_nemesis::context::Clients`].

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::sync::watch;
use tribunal_nemesis::Pending;
use tribunal_nemesis::context::{ClientPause, Clients, LockHolder};
use tribunal_results::{Nanos, NodeId, Operation, OperationKind, Outcome};

use crate::program::clock::RunClock;
use crate::program::lock;

const MILLISECOND: Nanos = 1_000_000;
/// The maximum number of ended pauses that are kept until the faults that caused them collect them.
const ENDED_MAX: usize = 10_000;

#[derive(Debug)]
pub struct CriticalSections {
    clock: RunClock,
    state: Mutex<CriticalSectionState>,
    /// Changes whenever a client is paused or continues.
    changed: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct CriticalSectionState {
    /// The clients that are inside a critical section. The key is the process and the lock name,
    /// since a process may hold several locks.
    inside: BTreeMap<(u64, String), LockHolder>,
    requests: Vec<PauseRequest>,
    paused: Vec<PausedClient>,
    /// Ended pauses, each with the token that identifies the fault that caused it. Each is kept
    /// until that fault collects it.
    ended: Vec<(u64, ClientPause)>,
}

/// A fault's request to pause the next clients that enter a critical section.
#[derive(Debug)]
struct PauseRequest {
    token: u64,
    remaining: usize,
}

#[derive(Debug)]
struct PausedClient {
    token: u64,
    inside: LockHolder,
    since: Nanos,
    /// The operation that the pause blocks, and since when.
    blocked: Option<(OperationKind, Nanos)>,
}

impl PausedClient {
    fn into_ended_pause(self, now: Nanos) -> (u64, ClientPause) {
        let ms = |since: Nanos| now.saturating_sub(since) / MILLISECOND;
        let held = ClientPause {
            inside: self.inside,
            held_ms: ms(self.since),
            kept_from: self.blocked.map(|(kind, _)| kind.name().to_owned()),
            kept_ms: self.blocked.map_or(0, |(_, since)| ms(since)),
        };
        (self.token, held)
    }
}

impl CriticalSectionState {
    fn holders_paused_by(&self, token: u64) -> Vec<LockHolder> {
        let own = self.paused.iter().filter(|paused| paused.token == token);
        own.map(|paused| paused.inside.clone()).collect()
    }

    fn end_pauses(&mut self, now: Nanos, matches_token: impl Fn(u64) -> bool) {
        self.requests
            .retain(|request| !matches_token(request.token));
        let ending = self
            .paused
            .extract_if(.., |paused| matches_token(paused.token));
        self.ended
            .extend(ending.map(|paused| paused.into_ended_pause(now)));
        let excess = self.ended.len().saturating_sub(ENDED_MAX);
        self.ended.drain(..excess);
    }
}

impl CriticalSections {
    pub fn new(clock: RunClock) -> Self {
        Self {
            clock,
            state: Mutex::default(),
            changed: watch::Sender::new(0),
        }
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Whether the process is paused and must not invoke the operation yet. If so, records the
    /// operation as blocked.
    pub fn keeps(&self, process: u64, operation: &Operation) -> bool {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        let mut stopped = state.paused.iter_mut();
        let Some(stopped) = stopped.find(|stopped| stopped.inside.process == process) else {
            return false;
        };
        stopped.blocked.get_or_insert((operation.kind(), now));
        true
    }

    pub fn is_stopped(&self, process: u64) -> bool {
        let state = lock(&self.state);
        let mut stopped = state.paused.iter();
        stopped.any(|stopped| stopped.inside.process == process)
    }

    /// Called when an operation is invoked. A client leaves the section when it invokes its release.
    pub fn invoked(&self, process: u64, operation: &Operation) {
        if matches!(
            operation.kind(),
            OperationKind::Release | OperationKind::ReleasePermits
        ) {
            lock(&self.state)
                .inside
                .remove(&(process, lock_name(operation)));
        }
    }

    /// Called when an operation completes. If it acquired a lock, a fault may pause the client.
    pub fn completed(
        &self,
        process: u64,
        node: Option<&NodeId>,
        operation: &Operation,
        outcome: &Outcome,
    ) {
        let kinds = [
            OperationKind::Acquire,
            OperationKind::TryAcquire,
            OperationKind::AcquirePermits,
        ];
        let mut state = lock(&self.state);
        match outcome {
            Outcome::Ok(_) if kinds.contains(&operation.kind()) => {}
            // After an indeterminate outcome, the process is never used again.
            Outcome::Info(_) => return state.inside.retain(|(owner, _), _| *owner != process),
            _ => return,
        }
        let inside = LockHolder {
            process,
            node: node.cloned(),
            lock: lock_name(operation),
        };
        let key = (process, inside.lock.clone());
        state.inside.insert(key, inside.clone());
        let Some(request) = state
            .requests
            .iter_mut()
            .find(|request| request.remaining > 0)
        else {
            return;
        };
        request.remaining -= 1;
        let token = request.token;
        state.paused.push(PausedClient {
            token,
            inside,
            since: self.clock.now(),
            blocked: None,
        });
        drop(state);
        self.notify_change();
    }

    fn notify_change(&self) {
        self.changed.send_modify(|changes| *changes += 1);
    }
}

fn lock_name(operation: &Operation) -> String {
    operation.key().map(ToString::to_string).unwrap_or_default()
}

impl Clients for CriticalSections {
    fn inside(&self) -> Vec<LockHolder> {
        lock(&self.state).inside.values().cloned().collect()
    }

    fn hold<'a>(&'a self, token: u64, count: usize) -> Pending<'a, Vec<LockHolder>> {
        Box::pin(async move {
            let mut changes = self.changes();
            lock(&self.state).requests.push(PauseRequest {
                token,
                remaining: count,
            });
            loop {
                let stopped = lock(&self.state).holders_paused_by(token);
                // The sender lives as long as `self`, so this never fails.
                if stopped.len() >= count || changes.changed().await.is_err() {
                    return stopped;
                }
            }
        })
    }

    fn enough(&self, token: u64) -> Vec<LockHolder> {
        let mut state = lock(&self.state);
        state.requests.retain(|request| request.token != token);
        state.holders_paused_by(token)
    }

    fn release(&self, token: u64) -> Vec<ClientPause> {
        let mut state = lock(&self.state);
        state.end_pauses(self.clock.now(), |owner| owner == token);
        let own = state.ended.extract_if(.., |(owner, _)| *owner == token);
        let released = own.map(|(_, held)| held).collect();
        drop(state);
        self.notify_change();
        released
    }

    fn release_all(&self) {
        let mut state = lock(&self.state);
        if state.paused.is_empty() && state.requests.is_empty() {
            return;
        }
        state.end_pauses(self.clock.now(), |_| true);
        drop(state);
        self.notify_change();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::{Answer, Reason};

    fn try_acquire() -> Operation {
        Operation::TryAcquire { lock: "a".into() }
    }

    fn release() -> Operation {
        Operation::Release {
            lock: "a".into(),
            token: 1,
        }
    }

    fn enter(sections: &CriticalSections, process: u64) {
        let granted = Outcome::Ok(Answer::Done);
        sections.completed(process, Some(&"n2".into()), &try_acquire(), &granted);
    }

    fn processes(inside: &[LockHolder]) -> Vec<u64> {
        inside.iter().map(|inside| inside.process).collect()
    }

    #[test]
    fn a_client_is_inside_from_its_grant_to_the_beginning_of_its_release() {
        let sections = CriticalSections::new(RunClock::start());
        let refused = Outcome::Fail(Reason::new("taken", "by another"));
        sections.completed(1, None, &try_acquire(), &refused);
        assert_eq!(sections.inside(), []);
        enter(&sections, 2);
        enter(&sections, 3);
        assert_eq!(sections.inside()[0].lock, "a");
        assert_eq!(sections.inside()[0].node.as_deref(), Some("n2"));
        sections.invoked(2, &release());
        assert_eq!(processes(&sections.inside()), [3]);
        let unknown = Outcome::Info(Reason::new("timeout", "no answer"));
        sections.completed(3, None, &release(), &unknown);
        assert_eq!(sections.inside(), []);
        assert!(!sections.keeps(2, &release()), "no fault requested it");
    }

    #[test]
    fn a_client_with_two_locks_is_inside_until_it_releases_both() {
        let sections = CriticalSections::new(RunClock::start());
        enter(&sections, 1);
        let other = Operation::TryAcquire { lock: "b".into() };
        sections.completed(1, None, &other, &Outcome::Ok(Answer::Done));
        sections.invoked(1, &release());
        assert_eq!(sections.inside()[0].lock, "b");
        assert_eq!(sections.inside().len(), 1);
    }

    #[tokio::test]
    async fn the_next_clients_to_enter_are_paused_until_released() {
        let sections = CriticalSections::new(RunClock::start());
        enter(&sections, 1);
        let stopped = {
            let request = sections.hold(9, 2);
            let enters = async {
                for process in [2, 3, 4] {
                    enter(&sections, process);
                }
            };
            tokio::join!(request, enters).0
        };
        assert_eq!(processes(&stopped), [2, 3]);
        assert!(!sections.keeps(1, &release()));
        assert!(sections.keeps(2, &release()));
        assert!(sections.is_stopped(3) && !sections.is_stopped(4));
        assert!(sections.release(8).is_empty(), "another fault's");
        let released = sections.release(9);
        assert_eq!(released[0].kept_from.as_deref(), Some("release"));
        assert_eq!(
            (released[1].inside.process, &released[1].kept_from),
            (3, &None)
        );
        assert!(!sections.is_stopped(2));
        assert!(sections.release(9).is_empty(), "reported only once");
    }

    #[test]
    fn pauses_ended_by_release_all_are_reported_to_their_fault() {
        let sections = CriticalSections::new(RunClock::start());
        let mut request = sections.hold(9, 2);
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        assert!(request.as_mut().poll(&mut context).is_pending());
        enter(&sections, 1);
        assert_eq!(processes(&sections.enough(9)), [1]);
        drop(request);
        enter(&sections, 2);
        assert!(!sections.is_stopped(2), "the request was withdrawn");
        sections.release_all();
        assert!(!sections.is_stopped(1));
        assert_eq!(sections.release(9)[0].inside.process, 1);
    }
}
