//! Tracks which clients are inside a critical section, and which of them a fault has paused there.
//!
//! The driver reports when clients enter and leave, and checks for a pause before each invocation.
//! Faults pause and resume clients through [`tribunal_nemesis::context::Clients`].
//!
//! A late release does visible harm only if another client holds the lock, and a third then requests
//! it. Critical sections are too short to leave that to chance, so a `Takeover` arranges it.

mod holder_control;
mod strikes;
mod waiters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tribunal_nemesis::Pending;
use tribunal_nemesis::context::{ClientPause, Clients, HolderControl, LockHolder};
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::{Answer, LockGrant, Nanos, NodeId, Operation, OperationKind, Outcome};
use tribunal_targets::target::{AdapterState, LockClients};

use self::holder_control::ActiveStrike;
use self::waiters::LockWaiter;
use crate::cluster::{AdapterProcesses, Adapters};
use crate::program::clock::RunClock;
use crate::program::lock;

const MILLISECOND: Nanos = 1_000_000;
/// The maximum number of ended pauses that are kept until the faults that caused them collect them.
const ENDED_MAX: usize = 10_000;
/// The limits of each wait in a takeover. Some systems notice an expired lease only periodically.
const TAKEOVER_WAIT_MIN: Duration = Duration::from_millis(500);
const TAKEOVER_WAIT_MAX: Duration = Duration::from_secs(2);
/// The number of answered requests for the lock that end a takeover. The first ones may have
/// overtaken the late release.
const TAKEOVER_REQUESTS: u32 = 5;

#[derive(Debug)]
pub struct CriticalSections {
    clock: RunClock,
    state: Mutex<CriticalSectionState>,
    /// Changes whenever a client is paused or continues.
    changed: watch::Sender<u64>,
    pub(in crate::run) clients: Arc<LockClients>,
    adapters: Arc<dyn Adapters>,
    can_renew: bool,
    /// Whether faults pause only the clients that have an adapter to themselves.
    spares_shared_adapters: bool,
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
    /// For each token, the longest lease of its clients, and how much was left when they resumed.
    ended_leases: BTreeMap<u64, (Duration, Duration)>,
    takeovers: BTreeMap<u64, Takeover>,
    has_released_late: bool,
    strike: Option<ActiveStrike>,
    waiters: BTreeMap<u64, LockWaiter>,
    /// The processes whose last request was for a shared hold. For a victim, that before the fault counts.
    readers: BTreeSet<u64>,
}

/// The end of a pause that has outlasted its lease.
#[derive(Debug, Default)]
struct Takeover {
    expired: Vec<LockHolder>,
    /// The process and the lock of the next holder, which is paused just before its release.
    successor: Option<(u64, String)>,
    /// The number of answered requests for that lock since the late release; `None` before it.
    requests: Option<u32>,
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
    lease: Option<Duration>,
    /// `None` for permits.
    renewal: Option<Operation>,
    /// The operation that the pause blocks, and since when.
    blocked: Option<(OperationKind, Nanos)>,
}

impl Takeover {
    fn is_complete(&self) -> bool {
        self.requests >= Some(TAKEOVER_REQUESTS)
    }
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

    fn lease_of(&self, token: u64, now: Nanos) -> Option<(Duration, Duration)> {
        let own = self.paused.iter().filter(|paused| paused.token == token);
        let leases = own.filter_map(|paused| {
            let elapsed = Duration::from_nanos(now.saturating_sub(paused.since));
            Some((paused.lease?, paused.lease?.saturating_sub(elapsed)))
        });
        leases.reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))
    }

    /// Looks for a successor of the clients that are paused under `token`, if there are any.
    fn begin_takeover(&mut self, token: u64) {
        let expired = self.holders_paused_by(token);
        if !expired.is_empty() {
            self.takeovers.entry(token).or_default().expired = expired;
        }
    }

    /// Pauses a client that is about to release a lock which a takeover waits for, and resumes the
    /// expired holders. Returns whether it did.
    fn pause_successor(&mut self, process: u64, operation: &Operation, now: Nanos) -> bool {
        if self.takeovers.is_empty() || !is_release(operation) {
            return false;
        }
        let holder = (process, lock_name(operation));
        let waiting = self.takeovers.iter_mut().find(|(_, takeover)| {
            takeover.successor.is_none() && takeover.expired.iter().any(|it| it.lock == holder.1)
        });
        let Some((&token, takeover)) = waiting.filter(|_| self.inside.contains_key(&holder)) else {
            return false;
        };
        if let Some(strike) = self.strike.as_mut().filter(|it| it.token == token) {
            takeover.successor = strike.holder.accept_successor(process).then_some(holder);
            return takeover.successor.is_some();
        }
        takeover.successor = Some(holder);
        self.end_pauses(now, |owner| owner == token);
        true
    }

    /// Follows the completions on the lock of each takeover. Returns whether one is complete.
    fn advance_takeovers(&mut self, process: u64, operation: &Operation) -> bool {
        for takeover in self.takeovers.values_mut() {
            let name = lock_name(operation);
            if takeover.successor.as_ref().is_none_or(|it| it.1 != name) {
                continue;
            }
            if let Some(requests) = &mut takeover.requests {
                *requests += u32::from(is_acquisition(operation));
            } else if is_release(operation)
                && takeover.expired.iter().any(|it| it.process == process)
            {
                takeover.requests = Some(0);
                self.has_released_late |= self.strike.is_none();
            }
        }
        self.takeovers.values().any(Takeover::is_complete)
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
            clients: Arc::default(),
            adapters: Arc::new(AdapterProcesses),
            can_renew: false,
            spares_shared_adapters: false,
        }
    }

    pub(in crate::run) fn with_terms(self, held_until: HeldUntil, can_renew: bool) -> Self {
        Self {
            clients: Arc::new(LockClients::new(held_until)),
            can_renew,
            ..self
        }
    }

    pub(in crate::run) fn with_adapters(self, adapters: Arc<dyn Adapters>) -> Self {
        Self { adapters, ..self }
    }

    pub(in crate::run) fn sparing_shared_adapters(self, spares_shared_adapters: bool) -> Self {
        Self {
            spares_shared_adapters,
            ..self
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
            let is_successor = state.pause_successor(process, operation, now);
            if is_successor {
                self.notify_change();
            }
            return is_successor;
        };
        stopped.blocked.get_or_insert((operation.kind(), now));
        true
    }

    pub fn is_stopped(&self, process: u64) -> bool {
        let state = lock(&self.state);
        let mut stopped = state.paused.iter();
        let mut successors = state.takeovers.values().flat_map(|it| &it.successor);
        stopped.any(|stopped| stopped.inside.process == process)
            || successors.any(|it| it.0 == process)
    }

    pub(in crate::run) fn is_inside(&self, process: u64) -> bool {
        let state = lock(&self.state);
        state.inside.keys().any(|(owner, _)| *owner == process)
    }

    /// Whether a hold would stay behind if another process made this call. The workload has already left
    /// the permits of other semaphores behind.
    pub(in crate::run) fn is_tied_to(&self, process: u64, operation: &Operation) -> bool {
        match operation.kind() {
            OperationKind::AcquirePermits => {
                (lock(&self.state).inside).contains_key(&(process, lock_name(operation)))
            }
            _ => self.is_inside(process),
        }
    }

    /// Called when an operation is invoked. A client leaves the section when it invokes its release.
    pub fn invoked(&self, process: u64, operation: &Operation) {
        if is_release(operation) {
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
        let mut guard = lock(&self.state);
        let state = &mut *guard;
        let waiting_since = state.waiters.remove(&process).map(|it| it.since);
        if let Some(strike) = state
            .strike
            .as_mut()
            .filter(|it| !it.holder.is_behind(waiting_since))
            .filter(|it| !it.holder.shares_with(process, &state.readers))
        {
            let now = self.clock.now();
            strike.holder.completed(process, operation, outcome, now);
        }
        if state.advance_takeovers(process, operation) || state.strike.is_some() {
            self.notify_change();
        }
        match outcome {
            Outcome::Ok(_) if is_acquisition(operation) => {}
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
        let is_spared = || {
            self.spares_shared_adapters && self.clients.state(process) == Some(AdapterState::Shared)
        };
        let Some(request) = state
            .requests
            .iter_mut()
            .find(|request| request.remaining > 0 && !is_spared())
        else {
            return;
        };
        request.remaining -= 1;
        let token = request.token;
        state.paused.push(PausedClient {
            token,
            inside,
            since: self.clock.now(),
            lease: reported_lease(outcome),
            renewal: build_renewal(operation, outcome),
            blocked: None,
        });
        drop(guard);
        self.notify_change();
    }

    /// Waits until a takeover is cancelled or satisfies `is_ready`, for at most `limit`.
    async fn wait_for_takeover(
        &self,
        token: u64,
        limit: Duration,
        is_ready: fn(&Takeover) -> bool,
    ) {
        let is_over = || lock(&self.state).takeovers.get(&token).is_none_or(is_ready);
        self.wait_until(limit, is_over).await;
    }

    /// Keeps the successor paused until others have requested the lock. Its own `lease` must not expire.
    async fn wait_for_late_release(&self, token: u64, lease: Duration) {
        let is_ready = |it: &Takeover| it.successor.is_none() || it.is_complete();
        self.wait_for_takeover(token, TAKEOVER_WAIT_MAX.min(lease / 2), is_ready)
            .await;
    }

    async fn wait_until(&self, limit: Duration, is_over: impl Fn() -> bool) {
        let mut changes = self.changes();
        let wait = async { while !is_over() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(limit, wait).await;
    }

    fn notify_change(&self) {
        self.changed.send_modify(|changes| *changes += 1);
    }
}

fn is_acquisition(operation: &Operation) -> bool {
    use OperationKind::{Acquire, AcquirePermits, TryAcquire};
    [Acquire, TryAcquire, AcquirePermits].contains(&operation.kind())
}

fn is_release(operation: &Operation) -> bool {
    [OperationKind::Release, OperationKind::ReleasePermits].contains(&operation.kind())
}

const fn reported_lease(outcome: &Outcome) -> Option<Duration> {
    match outcome {
        Outcome::Ok(Answer::Grant(grant)) if grant.lease_ms != LockGrant::UNLIMITED => {
            Some(Duration::from_millis(grant.lease_ms))
        }
        _ => None,
    }
}

fn build_renewal(grant: &Operation, outcome: &Outcome) -> Option<Operation> {
    let token = match outcome {
        Outcome::Ok(Answer::Grant(grant)) => grant.token,
        _ => LockGrant::NO_TOKEN,
    };
    let lock = grant
        .key()
        .filter(|_| grant.kind() != OperationKind::AcquirePermits)?
        .clone();
    Some(Operation::Renew { lock, token })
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
        state.takeovers.remove(&token);
        state.strike.take_if(|it| it.token == token);
        state.ended_leases.remove(&token);
        let own = state.ended.extract_if(.., |(owner, _)| *owner == token);
        let released = own.map(|(_, held)| held).collect();
        drop(state);
        self.notify_change();
        released
    }

    fn release_all(&self) {
        let mut state = lock(&self.state);
        state.strike.iter_mut().for_each(ActiveStrike::cancel);
        if state.paused.is_empty() && state.requests.is_empty() && state.takeovers.is_empty() {
            return;
        }
        let now = self.clock.now();
        let tokens = state.paused.iter().map(|paused| paused.token);
        let leases = tokens.filter_map(|token| Some((token, state.lease_of(token, now)?)));
        state.ended_leases = leases.collect();
        state.takeovers.clear();
        state.end_pauses(now, |_| true);
        drop(state);
        self.notify_change();
    }

    fn lease(&self, token: u64) -> Option<(Duration, Duration)> {
        let state = lock(&self.state);
        let ended = state.ended_leases.get(&token).copied();
        ended.or_else(|| state.lease_of(token, self.clock.now()))
    }

    fn resume_during_next_hold(&self, token: u64, lease: Duration) -> Pending<'_, bool> {
        Box::pin(async move {
            lock(&self.state).begin_takeover(token);
            let limit = lease.clamp(TAKEOVER_WAIT_MIN, TAKEOVER_WAIT_MAX);
            self.wait_for_takeover(token, limit, |it| it.successor.is_some())
                .await;
            self.wait_for_late_release(token, lease).await;
            let state = lock(&self.state);
            state
                .takeovers
                .get(&token)
                .is_some_and(|it| it.requests.is_some())
        })
    }

    fn holders(&self) -> Option<&dyn HolderControl> {
        Some(self)
    }

    fn has_released_late(&self) -> bool {
        lock(&self.state).has_released_late
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::Reason;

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

    #[tokio::test]
    async fn an_expired_holder_resumes_while_its_successor_is_inside() {
        let sections = CriticalSections::new(RunClock::start());
        tokio::join!(biased; sections.hold(9, 1), async { enter(&sections, 1) });
        let refused = Outcome::Fail(Reason::new("taken", "by another"));
        let clients = async {
            assert!(!sections.keeps(3, &release()), "it holds nothing");
            enter(&sections, 2);
            assert!(sections.is_stopped(1));
            assert!(sections.keeps(2, &release()));
            assert!(!sections.is_stopped(1) && sections.is_stopped(2));
            sections.completed(1, None, &release(), &refused);
            for _ in 0..TAKEOVER_REQUESTS {
                sections.completed(3, None, &try_acquire(), &refused);
            }
        };
        let takeover = sections.resume_during_next_hold(9, Duration::from_secs(9));
        assert!(tokio::join!(biased; takeover, clients).0);
        assert_eq!(sections.release(9).len(), 1);
        assert!(!sections.is_stopped(2));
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
