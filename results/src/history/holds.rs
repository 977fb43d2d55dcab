//! When a hold of a lock or of permits may have ended, before its release and the end of its lease.
//!
//! All lock checkers and the verifier use this definition. A successful acquire, renewal or partial release
//! *confirms* the hold as of its invocation. With sessions only the grant does, since a library may
//! answer the others by itself.
//!
//! | event | the hold is certain only until |
//! |---|---|
//! | the client reports `lock-lost` | its last confirmation, unless it is held until the release |
//! | with sessions: no release succeeds | its grant if a fault may have ended the session, or else the first failure |
//! | a call is indeterminate, and its client is kept | the end of that call, since the client's next process may enter the lock again |
//! | the granting node exits, and locks end with nodes | the last call that the node acknowledged |
//! | a fault strikes the holder | its last claim, if that is [overdue](HolderStrike::is_overdue); otherwise the end of its lease, if it has one and was not killed |
//!
//! The first two rows do not excuse the successor of a struck holder, unless a fault or a stall intervened. Only
//! the stale holder can have taken its lock.

use std::collections::HashMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub use super::fault::HOLDER;
use super::fault::{FaultSpan, HOLDS_CLIENT_LOCKS, MachineStall, NodeState, covered};
use super::fault_type::FaultType;
use super::timeline::{Disturbances, Periods};
use super::times::SESSION_MIN;
use super::{Call, EventStamp, History};
use crate::{Answer, LockGrant, Nanos, Operation, OperationKind, Outcome, Reason, Scalar};

/// The error code with which a holder reports that it has lost its lock.
pub const LOCK_LOST: &str = Reason::LOCK_LOST;

/// What ends a hold besides its release.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum HeldUntil {
    /// Nothing.
    Release,
    /// The lease that the grant reports, if any.
    #[default]
    Lease,
    /// The end of the client's session or connection, which its library keeps alive.
    Session,
    /// The exit of the node that granted it.
    NodeExit,
}

impl fmt::Display for HeldUntil {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("held_until: ")?;
        self.serialize(formatter)
    }
}

impl HeldUntil {
    /// The promise of a run. It is the first line of its first node event, since the header's public type
    /// cannot get further fields.
    pub fn of(history: &History) -> Self {
        let line = history
            .node_events()
            .first()
            .and_then(|(_, it)| it.detail.lines().next());
        let mut stated = [Self::Release, Self::Session, Self::NodeExit].into_iter();
        stated
            .find(|it| line == Some(&it.to_string()))
            .unwrap_or_default()
    }

    pub const fn ignores_leases(self) -> bool {
        matches!(self, Self::Release | Self::Session)
    }
}

/// How long after a fault a session may still expire because of it: the run's `recovery`. It is the
/// second line of the first node event. Histories of earlier releases have no such limit.
#[derive(Clone, Copy, Debug)]
pub struct SessionGrace(pub Nanos);

impl SessionGrace {
    const PREFIX: &str = "recovery_ns: ";

    fn of(history: &History) -> Self {
        let line = history
            .node_events()
            .first()
            .and_then(|(_, it)| it.detail.lines().nth(1));
        Self(
            line.and_then(|it| it.strip_prefix(Self::PREFIX)?.parse().ok())
                .unwrap_or(Nanos::MAX),
        )
    }
}

impl fmt::Display for SessionGrace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}{}", Self::PREFIX, self.0)
    }
}

/// Whether the nodes' processes hold the locks for their clients, as with the target `embedded`.
pub fn are_locks_hosted(history: &History) -> bool {
    let first = history.node_events().first();
    first.is_some_and(|(_, event)| event.detail.ends_with(HOLDS_CLIENT_LOCKS))
}

pub fn is_loss(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Fail(reason) if reason.code == LOCK_LOST)
}

/// A fault that has struck the process of a lock's holder, or of a client that waits for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderStrike {
    pub process: u64,
    pub lock: String,
    /// After the grant, and before the fault acted.
    pub at: Nanos,
    /// When another client first got the lock.
    pub taken_at: Option<Nanos>,
    /// The client that held the lock when the stale holder continued, and when it had got it.
    pub successor: Option<(u64, Nanos)>,
    /// Whether the holder was asked with `renew` meanwhile.
    pub is_asked: bool,
    /// By when a holder that kept running had to know of its loss, if the machine did not stall.
    pub notice_due: Option<Nanos>,
    /// Whether the client was still waiting. Only later requests then count for `taken_at`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_waiter: bool,
}

impl HolderStrike {
    pub fn of(fault: &FaultSpan) -> Option<Self> {
        fault
            .proof
            .iter()
            .rev()
            .find_map(|it| Self::deserialize(it.get(HOLDER)?).ok())
    }

    /// Whether the holder had to know of its loss at this time. The run and the checkers both ask this.
    pub fn is_overdue(&self, time: Nanos, stalls: &[(Nanos, MachineStall)]) -> bool {
        self.notice_due
            .is_some_and(|due| time > due.saturating_add(stalled_time(stalls, self.at, time)))
    }

    /// The last call with which a running holder claimed the lock.
    pub fn find_last_claim<'h>(&self, history: &'h History) -> Option<&'h Call> {
        self.notice_due?;
        let answers = self
            .list_answers(history)
            .take_while(|it| !is_loss(&it.outcome));
        answers.filter(|it| it.is_ok()).last()
    }

    /// Whether the holder no longer claimed the lock in the end.
    pub fn has_noticed(&self, history: &History) -> bool {
        self.list_answers(history).any(|it| is_loss(&it.outcome))
            || self.list_answers(history).last().is_some_and(Call::is_fail)
    }

    /// The calls that say whether the holder believes in its lock: renewals if it was asked, or else its release.
    fn list_answers<'h>(&self, history: &'h History) -> impl Iterator<Item = &'h Call> {
        let calls = history.calls();
        let later = calls
            .iter()
            .skip(calls.partition_point(|it| it.invoked.time < self.at));
        let own = later.filter(|it| it.process == self.process);
        let kind = if self.is_asked {
            OperationKind::Renew
        } else {
            OperationKind::Release
        };
        let hold = own.take_while(|it| !requests_lock(it));
        // A loss that only the release reveals was not noticed in time.
        hold.filter(move |it| {
            it.operation.kind() == kind || (is_loss(&it.outcome) && permit_change(it) == 0)
        })
    }
}

/// For how long between two times the machine stalled so that sessions could end.
pub fn stalled_time(stalls: &[(Nanos, MachineStall)], from: Nanos, to: Nanos) -> Nanos {
    let long = stalls
        .iter()
        .filter(|(_, it)| it.is_of_machine() && it.lasted >= SESSION_MIN);
    covered(
        long.map(|(end, it)| (end.saturating_sub(it.lasted), *end))
            .collect(),
        from,
        to,
    )
}

/// Whether the call asks for a new hold of a lock, unlike a re-entry.
const fn requests_lock(call: &Call) -> bool {
    matches!(
        call.operation,
        Operation::Request { .. }
            | Operation::TryAcquire { .. }
            | Operation::Acquire {
                ticket: Some(_),
                ..
            }
    )
}

fn permit_change(call: &Call) -> i64 {
    match call.operation {
        Operation::Acquire { .. } | Operation::TryAcquire { .. } => 1,
        Operation::Release { .. } => -1,
        Operation::AcquirePermits { permits, .. } => permits.into(),
        Operation::ReleasePermits { permits, .. } => -i64::from(permits),
        _ => 0,
    }
}

/// What a client has said about one of its holds.
struct HoldReports {
    confirmed: Nanos,
    /// The first release that did not succeed, or the call after which the client was gone.
    failed: Option<Nanos>,
    /// The end of the indeterminate call after which the client lived on, for other processes.
    orphaned: Option<Nanos>,
    /// When the last of these calls ended.
    end: Nanos,
    is_released: bool,
    is_lost: bool,
}

impl HoldReports {
    /// `later` has the client's further calls on this lock.
    fn collect<'h>(history: &History, grant: &Call, later: impl Iterator<Item = &'h Call>) -> Self {
        let mut held = permit_change(grant);
        let mut reports = Self {
            confirmed: grant.invoked.time,
            failed: None,
            orphaned: None,
            end: Nanos::MAX,
            is_released: false,
            is_lost: false,
        };
        for call in later.take_while(|it| !requests_lock(it)) {
            reports.end = call.completed.map_or(Nanos::MAX, |it| it.time);
            let usage = history.usage(call);
            let certain_until = match permit_change(call) {
                0.. => reports.end,
                _ => call.invoked.time,
            };
            reports.orphaned = usage
                .kept_client()
                .filter(|_| call.is_info())
                .map(|_| certain_until);
            // The resource accepts a write from a former holder until it has seen a newer token. A cancelled
            // release also succeeds if its repetition finds that the lock is not held.
            if call.is_ok()
                && !usage.is_cancelled
                && call.operation.kind() != OperationKind::GuardedWrite
            {
                (reports.confirmed, held) = (call.invoked.time, held + permit_change(call));
            } else if call.is_info() || permit_change(call) < 0 {
                reports.failed.get_or_insert(call.invoked.time);
            }
            reports.is_released = held <= 0;
            reports.is_lost =
                is_loss(&call.outcome) && call.operation.kind() != OperationKind::AcquirePermits;
            if reports.is_released || reports.is_lost || call.is_info() {
                break;
            }
        }
        reports
    }

    /// Whether this is the hold that its client had at `time`.
    const fn includes(&self, grant: &Call, time: Nanos) -> bool {
        grant.invoked.time <= time && time <= self.end
    }
}

/// When faults and stalls of the machine may have ended sessions.
#[derive(Debug, Default)]
struct SessionRisks {
    disturbances: Disturbances,
    stalls: Periods,
    grace: Nanos,
}

impl SessionRisks {
    fn of(history: &History) -> Self {
        let SessionGrace(grace) = SessionGrace::of(history);
        // A processor that is merely shared delays a renewal, but cannot break a connection.
        let stalls = history.standstills().iter().map(|(end, it)| {
            let aftermath = if it.is_of_machine() { grace } else { it.lasted };
            (end.saturating_sub(it.lasted), end.saturating_add(aftermath))
        });
        Self {
            disturbances: Disturbances::of_sessions(history),
            stalls: Periods::new(stalls.collect()),
            grace,
        }
    }

    fn reach(&self, grant: &Call, end: Nanos) -> bool {
        let start = grant.invoked.time;
        !self.stalls.is_calm(start, end)
            || self
                .disturbances
                .reaches(grant.process, (start, end), self.grace)
    }
}

/// Applies the definition to one history, which may grow between two calls.
#[derive(Debug, Default)]
pub struct HoldLimits {
    /// The end of the history that the other fields describe.
    known: Option<EventStamp>,
    scanned: usize,
    promise: HeldUntil,
    has_losses: bool,
    risks: SessionRisks,
    strikes: Vec<(FaultType, HolderStrike)>,
    /// The positions of the first `indexed` calls, by client and lock. Most histories never need them.
    positions: HashMap<(u64, Option<Scalar>), Vec<usize>>,
    indexed: usize,
}

impl HoldLimits {
    /// Until when the hold that began with `grant` is certain, unless it was released or its lease ran out.
    pub fn limit(&mut self, history: &History, grant: &Call) -> Nanos {
        self.update(history);
        self.limit_under(self.promise, history, grant)
    }

    /// The other promises under which the hold may have ended by `time`.
    pub fn list_excuses(&mut self, history: &History, grant: &Call, time: Nanos) -> Vec<HeldUntil> {
        self.update(history);
        let has_exit =
            find_exit(history, grant).is_some_and(|(_, state)| state != NodeState::Stopped);
        let others = has_exit
            .then_some(HeldUntil::NodeExit)
            .into_iter()
            .chain([HeldUntil::Session]);
        others
            .filter(|it| self.limit_under(*it, history, grant) <= time)
            .collect()
    }

    /// The fault that struck the client during this hold.
    pub fn find_strike(&mut self, history: &History, grant: &Call) -> Option<&HolderStrike> {
        self.update(history);
        let reports = self.collect_reports(history, grant);
        self.strike_of(grant, &reports).map(|(_, strike)| strike)
    }

    /// Whether a running holder has lost its lock, and was seen to notice that.
    pub fn has_tested_notice(&mut self, history: &History) -> bool {
        self.update(history);
        self.strikes
            .iter()
            .any(|(_, it)| it.notice_due.is_some() && it.has_noticed(history))
    }

    fn collect_reports(&mut self, history: &History, grant: &Call) -> HoldReports {
        let (calls, holder) = (history.calls(), |call: &Call| {
            (call.process, call.operation.key().cloned())
        });
        for (position, call) in calls
            .iter()
            .enumerate()
            .skip(std::mem::replace(&mut self.indexed, calls.len()))
        {
            self.positions
                .entry(holder(call))
                .or_default()
                .push(position);
        }
        let own = self
            .positions
            .get(&holder(grant))
            .map_or(&[][..], Vec::as_slice);
        let earlier =
            own.partition_point(|it| calls.get(*it).is_some_and(|it| it.invoked <= grant.invoked));
        HoldReports::collect(
            history,
            grant,
            own.iter().skip(earlier).filter_map(|it| calls.get(*it)),
        )
    }

    fn strike_of(&self, grant: &Call, reports: &HoldReports) -> Option<&(FaultType, HolderStrike)> {
        self.strikes
            .iter()
            .find(|(_, it)| it.process == grant.process && reports.includes(grant, it.at))
    }

    fn update(&mut self, history: &History) {
        if std::mem::replace(&mut self.known, history.end()) == history.end() {
            return;
        }
        let mut added = history
            .calls()
            .iter()
            .skip(std::mem::replace(&mut self.scanned, history.calls().len()));
        self.has_losses |= added.any(|it| is_loss(&it.outcome));
        self.promise = HeldUntil::of(history);
        let mut faults = history.fault_spans();
        faults.retain(|it| it.skipped.is_none());
        self.risks = SessionRisks::of(history);
        let parse = |fault: &FaultSpan| {
            let mut strike = HolderStrike::of(fault)?;
            let lasts_until = |a: &FaultSpan, b: &FaultSpan| a.to.is_none_or(|end| end > b.from);
            if faults
                .iter()
                .any(|it| it.id != fault.id && lasts_until(it, fault) && lasts_until(fault, it))
            {
                (strike.successor, strike.notice_due) = (None, None);
            } else if stalled_time(history.standstills(), fault.from, fault.end()) > 0 {
                strike.successor = None;
            }
            Some((fault.fault_type(), strike))
        };
        self.strikes = faults.iter().filter_map(parse).collect();
    }

    fn limit_under(&mut self, promise: HeldUntil, history: &History, grant: &Call) -> Nanos {
        let at_node = match promise == HeldUntil::NodeExit || are_locks_hosted(history) {
            true => last_sign_of_life(history, grant),
            false => Nanos::MAX,
        };
        let orphaned =
            (history.has_usages()).then(|| self.collect_reports(history, grant).orphaned);
        let limit = at_node.min(orphaned.flatten().unwrap_or(Nanos::MAX));
        let has_events = self.has_losses || !self.strikes.is_empty();
        match promise {
            HeldUntil::Release => limit,
            HeldUntil::Lease | HeldUntil::NodeExit if !has_events => limit,
            _ => limit.min(self.limit_at_client(promise, history, grant)),
        }
    }

    fn limit_at_client(&mut self, promise: HeldUntil, history: &History, grant: &Call) -> Nanos {
        let mut reports = self.collect_reports(history, grant);
        if promise == HeldUntil::Session {
            reports.confirmed = grant.invoked.time;
        }
        if let Some((fault, strike)) = self.strike_of(grant, &reports) {
            // A frozen holder reports its loss too late to matter. It has a successor only if no other
            // fault can have caused that loss.
            let relies_on_lease = match fault {
                FaultType::PauseHolder => !reports.is_lost || strike.successor.is_some(),
                FaultType::PartitionHolder => !reports.is_lost,
                _ => false,
            };
            let leased =
                find_lease_end(grant).filter(|_| relies_on_lease && !promise.ignores_leases());
            let claimed = strike.find_last_claim(history).map(|it| it.invoked.time);
            return claimed
                .filter(|it| strike.is_overdue(*it, history.standstills()))
                .max(leased)
                .unwrap_or(grant.invoked.time);
        }
        let mut successors = self.strikes.iter().filter_map(|(_, it)| it.successor);
        let is_successor = successors
            .any(|(process, time)| process == grant.process && reports.includes(grant, time));
        let is_open = promise == HeldUntil::Session && !reports.is_released;
        if !is_successor && (reports.is_lost || (is_open && self.risks.reach(grant, reports.end))) {
            reports.confirmed
        } else {
            reports.failed.filter(|_| is_open).unwrap_or(Nanos::MAX)
        }
    }
}

const fn find_lease_end(grant: &Call) -> Option<Nanos> {
    match grant.outcome {
        Outcome::Ok(Answer::Grant(LockGrant { lease_ms, .. }))
            if lease_ms != LockGrant::UNLIMITED =>
        {
            Some(
                grant
                    .invoked
                    .time
                    .saturating_add(lease_ms.saturating_mul(1_000_000)),
            )
        }
        _ => None,
    }
}

/// The first event since a grant that shows that the process of its node is gone.
fn find_exit(history: &History, grant: &Call) -> Option<(Nanos, NodeState)> {
    let events = history.node_events();
    let mut later = events
        .iter()
        .skip(events.partition_point(|(time, _)| *time < grant.invoked.time));
    let (time, event) = later.find(|(_, event)| {
        let is_alive = matches!(
            event.state,
            NodeState::Ready | NodeState::Paused | NodeState::Unresponsive
        );
        !is_alive && grant.node.as_ref() == Some(&event.node)
    })?;
    // A service that exits as its settings allow is also recorded as stopped.
    let has_exited = super::fault::SelfExit::of(event).is_some();
    Some((
        *time,
        if has_exited {
            NodeState::Died
        } else {
            event.state
        },
    ))
}

/// An exit is recorded some time after the kernel has released the locks. So the process certainly lived
/// only until the invocation of the last call that it acknowledged.
fn last_sign_of_life(history: &History, grant: &Call) -> Nanos {
    let gone_at = match find_exit(history, grant) {
        // Nodes are stopped only after the last call.
        Some((_, NodeState::Stopped)) => return Nanos::MAX,
        exit => exit.map_or(Nanos::MAX, |(time, _)| time),
    };
    let calls = history.calls();
    let mut earlier = calls
        .iter()
        .take(calls.partition_point(|call| call.invoked.time < gone_at));
    let last = earlier.rfind(|call| {
        call.node == grant.node
            && call.is_ok()
            && call.completed.is_some_and(|end| end.time < gone_at)
    });
    last.map_or(0, |call| call.invoked.time)
}
