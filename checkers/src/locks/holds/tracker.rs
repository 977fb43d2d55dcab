//! Tracks the holds of each lock, event by event.

use rustc_hash::FxHashMap;
use tribunal_results::history::holds::HoldLimits;
use tribunal_results::{
    Answer, Assumptions, Call, History, LockGrant, Operation, OperationKind, Outcome, Scalar,
};

use super::{
    HistoryPoint, LeaseClockDrift, LockHold, call_by_index, completion_point, invocation_point,
};
use crate::history::intern::TokenMap;
use crate::history::stream::CallEvent;
use crate::history::stream::moments;

/// All locks of a history, with their holds.
#[derive(Debug)]
pub(crate) struct HoldTracker {
    pub(crate) clocks: LeaseClockDrift,
    ids: FxHashMap<Scalar, usize>,
    limits: HoldLimits,
    /// The index of the lock that the previous event concerned, cached to avoid a hash lookup.
    last: usize,
    /// The holds of each lock, in the order of each lock's first operation.
    pub(crate) locks: Vec<LockHolds>,
}

#[derive(Debug)]
pub(crate) struct LockHolds {
    pub(crate) name: Scalar,
    /// All holds of the lock, in the order in which their grants completed.
    pub(crate) holds: Vec<LockHold>,
    pub(crate) lapses: Vec<LeaseLapse>,
    tickets: TokenMap<LockRequest>,
    entries: TokenMap<EntryCounts>,
    /// For each client, its unreleased holds that were granted without a token.
    tokenless: FxHashMap<u64, Vec<usize>>,
    /// Whether any client was granted the lock with a token.
    has_tokens: bool,
    /// Maps each client that sent a release without a token to the length of `holds` at that time.
    /// The client's next such release then only has to scan the holds that were added since.
    scanned: FxHashMap<u64, usize>,
}

/// A *lapse*: a period in which a lease had definitely expired. It ends with the invocation of a
/// call that the system nevertheless acknowledged as if the lease were still valid.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseLapse {
    /// The index of the hold within its lock.
    pub(crate) hold: usize,
    /// The start of the lapse, which is the latest time at which the lease can have expired.
    pub(crate) from: HistoryPoint,
    /// The invocation of the call that was acknowledged although the lease had expired.
    pub(crate) to: HistoryPoint,
    /// The index in the history of the call that was acknowledged although the lease had expired.
    pub(crate) by: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct LockRequest {
    place: usize,
    /// The indices of its invocation and completion events.
    invoked: u64,
    returned: u64,
}

/// How often a client entered and released a lock under one token.
#[derive(Debug, Default)]
struct EntryCounts {
    /// The latest hold under this token.
    hold: usize,
    /// How often the client has acquired the lock since `hold` began, including re-entries. The
    /// hold may have ended once `releases_invoked` reaches this number.
    entered: u64,
    /// The releases invoked since that hold began, regardless of outcome.
    releases_invoked: u64,
    /// The number of acknowledged acquisitions, including re-entries, minus the number of
    /// acknowledged releases.
    unreleased: u64,
}

/// The effect of an event. Holds are identified by their index within the lock.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HoldChange {
    Began(usize),
    /// The hold was re-entered or renewed. `before` is the point until which the client was known
    /// to hold the lock before this extension.
    Extended {
        hold: usize,
        before: HistoryPoint,
    },
    /// A release was invoked that may end the hold.
    ReleaseInvoked(usize),
    ReleaseCompleted(ReleaseOutcome),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReleaseOutcome {
    /// The release was acknowledged, and the client had an acquisition left to release.
    Valid,
    /// The release was acknowledged, although the client was never granted the token.
    NeverGranted,
    /// The release was acknowledged, although the client had already released the lock as often as
    /// it had acquired it.
    Excess,
    Refused,
}

impl HoldTracker {
    pub(crate) fn new(assume: &Assumptions) -> Self {
        Self {
            clocks: LeaseClockDrift::new(assume),
            ids: FxHashMap::default(),
            limits: HoldLimits::default(),
            last: 0,
            locks: Vec::new(),
        }
    }

    /// Tracks the holds of a whole history, with the default assumptions.
    pub(crate) fn from_history(history: &History) -> Self {
        let mut tracker = Self::new(&Assumptions::default());
        for event in moments(history) {
            tracker.apply_event(history, event);
        }
        tracker
    }

    /// Updates the holds with the next event. If it concerns a lock, returns the lock's index and
    /// how a hold changed.
    pub(crate) fn apply_event(
        &mut self,
        history: &History,
        event: CallEvent,
    ) -> Option<(usize, Option<HoldChange>)> {
        use OperationKind::{Acquire, GuardedWrite, Release, Renew, Request, TryAcquire};
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let call = call_by_index(history, index)?;
        let is_lock_operation = matches!(
            call.operation.kind(),
            Request | Acquire | TryAcquire | Renew | Release | GuardedWrite
        );
        let name = call.operation.key().filter(|_| is_lock_operation)?;
        let id = self.get_or_insert_lock(name);
        let lock = self.locks.get_mut(id)?;
        let change = match event {
            CallEvent::Called(_) => lock.on_invocation(call),
            CallEvent::Returned(_) => lock.on_completion(call, index, self.clocks),
        };
        if let Some(HoldChange::Began(at) | HoldChange::Extended { hold: at, .. }) = change
            && let Some(hold) = lock.holds.get_mut(at)
            && let Some(grant) = call_by_index(history, hold.grant)
        {
            hold.leased_until = hold.leased_until.min(self.limits.limit(history, grant));
            hold.is_shared = history.usage(grant).is_shared;
        }
        Some((id, change))
    }

    fn get_or_insert_lock(&mut self, name: &Scalar) -> usize {
        let is_last = |lock: &LockHolds| lock.name == *name;
        if !self.locks.get(self.last).is_some_and(is_last) {
            self.last = match self.ids.get(name) {
                Some(id) => *id,
                None => {
                    self.ids.insert(name.clone(), self.locks.len());
                    self.locks.push(LockHolds::new(name.clone()));
                    self.locks.len() - 1
                }
            };
        }
        self.last
    }
}

impl LockHolds {
    fn new(name: Scalar) -> Self {
        Self {
            name,
            holds: Vec::new(),
            lapses: Vec::new(),
            tickets: TokenMap::default(),
            entries: TokenMap::default(),
            tokenless: FxHashMap::default(),
            has_tokens: false,
            scanned: FxHashMap::default(),
        }
    }

    /// The indices of the holds that began in `from..to`.
    pub(crate) fn holds_beginning_in(
        &self,
        from: HistoryPoint,
        to: HistoryPoint,
    ) -> std::ops::Range<usize> {
        let start = self.holds.partition_point(|hold| hold.from < from);
        let end = self.holds.partition_point(|hold| hold.from < to);
        start..end.max(start)
    }

    /// The first instant at which the holds with these two indices were both certainly held,
    /// ignoring periods in which the lease of either had expired; `None` if there is no such
    /// instant.
    pub(crate) fn first_overlap(&self, first: usize, second: usize) -> Option<HistoryPoint> {
        let (a, b) = (self.holds.get(first)?, self.holds.get(second)?);
        // Two holds of the same client do not count as overlapping if one has no token, because the
        // second grant may then be a re-entry.
        if a.process == b.process && (a.token.is_none() || b.token.is_none()) {
            return None;
        }
        if a.is_shared && b.is_shared {
            return None;
        }
        let mut at = a.from.max(b.from);
        let end = a.certain_until().min(b.certain_until());
        if !self.lapses.is_empty() {
            // Move `at` past every period in which one of the two leases had expired. One pass
            // suffices if these lapses are sorted by their start.
            let mine = |lapse: &&LeaseLapse| lapse.hold == first || lapse.hold == second;
            let mut lapses: Vec<&LeaseLapse> = self.lapses.iter().filter(mine).collect();
            lapses.sort_by_key(|lapse| lapse.from);
            for lapse in lapses {
                if lapse.from <= at && at < lapse.to {
                    at = lapse.to;
                }
            }
        }
        (at < end).then_some(at)
    }

    fn on_invocation(&mut self, call: &Call) -> Option<HoldChange> {
        let token = match call.operation {
            Operation::Release {
                token: LockGrant::NO_TOKEN,
                ..
            } => return self.release_all_holds(call),
            Operation::Release { token, .. } => token,
            _ => return None,
        };
        if self.tokenless.contains_key(&call.process) {
            return self.release_all_holds(call);
        }
        let entry = self.entries.get_mut((call.process, token))?;
        entry.releases_invoked += 1;
        let hold = self.holds.get_mut(entry.hold)?;
        // With re-entries, only the release that balances the last remaining acquisition can end
        // the hold.
        if entry.releases_invoked < entry.entered || hold.release_invoked.is_some() {
            return None;
        }
        hold.release_invoked = Some(invocation_point(call));
        Some(HoldChange::ReleaseInvoked(entry.hold))
    }

    fn on_completion(
        &mut self,
        call: &Call,
        index: usize,
        clocks: LeaseClockDrift,
    ) -> Option<HoldChange> {
        match (&call.operation, &call.outcome) {
            (Operation::Request { .. }, Outcome::Ok(Answer::Ticket(ticket))) => {
                self.record_request(call, index, *ticket);
                None
            }
            (Operation::Acquire { ticket, .. }, Outcome::Ok(Answer::Grant(grant)))
                if grant.fencing().is_some() =>
            {
                let known = |ticket| self.tickets.get((call.process, ticket)).copied();
                let request = ticket.and_then(known);
                Some(self.record_grant(call, index, *grant, request, clocks))
            }
            (Operation::TryAcquire { .. }, Outcome::Ok(Answer::Grant(grant)))
                if grant.fencing().is_some() =>
            {
                Some(self.record_grant(call, index, *grant, None, clocks))
            }
            (Operation::Acquire { ticket, .. }, Outcome::Ok(answer)) => {
                let known = |ticket| self.tickets.get((call.process, ticket)).copied();
                let request = ticket.and_then(known);
                Some(self.record_tokenless_grant(call, index, answer, request, clocks))
            }
            (Operation::TryAcquire { .. }, Outcome::Ok(answer)) => {
                Some(self.record_tokenless_grant(call, index, answer, None, clocks))
            }
            // If the answer to a renewal states no new lease, the old lease stays in force.
            (
                Operation::Renew {
                    token: LockGrant::NO_TOKEN,
                    ..
                },
                Outcome::Ok(Answer::Grant(grant)),
            ) => {
                let hold = *self.tokenless.get(&call.process)?.last()?;
                let before = self.extend_lease(hold, call, index, grant.lease_ms, clocks)?;
                Some(HoldChange::Extended { hold, before })
            }
            (
                Operation::Release {
                    token: LockGrant::NO_TOKEN,
                    ..
                },
                Outcome::Ok(_),
            ) => Some(HoldChange::ReleaseCompleted(ReleaseOutcome::Valid)),
            (Operation::Renew { .. }, Outcome::Ok(Answer::Grant(grant))) => {
                let entry = self.entries.get((call.process, grant.token))?;
                let hold = entry.hold;
                let before = self.extend_lease(hold, call, index, grant.lease_ms, clocks)?;
                Some(HoldChange::Extended { hold, before })
            }
            (Operation::Release { token, .. }, Outcome::Ok(_)) => Some(
                HoldChange::ReleaseCompleted(self.complete_release(call, index, *token)),
            ),
            (Operation::Release { .. }, Outcome::Fail(_)) => {
                Some(HoldChange::ReleaseCompleted(ReleaseOutcome::Refused))
            }
            _ => None,
        }
    }

    /// Records an acknowledged request under its ticket, so that the acquire that later presents
    /// the ticket can be linked to the request.
    fn record_request(&mut self, call: &Call, call_index: usize, ticket: u64) {
        let (request, _) = self.tickets.get_or_insert_default((call.process, ticket));
        *request = LockRequest {
            place: call_index,
            invoked: call.invoked.index,
            returned: completion_point(call).1,
        };
    }

    /// Records a grant with a token, as a re-entry if the client still holds that token and as a
    /// new hold otherwise.
    fn record_grant(
        &mut self,
        call: &Call,
        index: usize,
        grant: LockGrant,
        request: Option<LockRequest>,
        clocks: LeaseClockDrift,
    ) -> HoldChange {
        let at = self.holds.len();
        self.has_tokens = true;
        let (entry, _) = self
            .entries
            .get_or_insert_default((call.process, grant.token));
        entry.unreleased += 1;
        // The client has invoked fewer releases than acquisitions, so it still holds the lock. This
        // grant is a re-entry and not a new hold.
        if entry.releases_invoked < entry.entered {
            entry.entered += 1;
            let hold = entry.hold;
            let before = self.extend_lease(hold, call, index, grant.lease_ms, clocks);
            return HoldChange::Extended {
                hold,
                before: before.unwrap_or_default(),
            };
        }
        (entry.hold, entry.entered, entry.releases_invoked) = (at, 1, 0);
        let granted = (Some(grant.token), grant.lease_ms);
        self.holds
            .push(new_hold(call, index, granted, request, clocks));
        HoldChange::Began(at)
    }

    /// Records a grant without a token. Each one is a separate hold.
    fn record_tokenless_grant(
        &mut self,
        call: &Call,
        index: usize,
        answer: &Answer,
        request: Option<LockRequest>,
        clocks: LeaseClockDrift,
    ) -> HoldChange {
        let at = self.holds.len();
        let lease_ms = match answer {
            Answer::Grant(grant) => grant.lease_ms,
            _ => LockGrant::UNLIMITED,
        };
        self.holds
            .push(new_hold(call, index, (None, lease_ms), request, clocks));
        self.tokenless.entry(call.process).or_default().push(at);
        HoldChange::Began(at)
    }

    /// Records the invocation of a release without a token, which may end every hold of that
    /// client. Returns the change to the client's most recent hold, if it had one.
    fn release_all_holds(&mut self, call: &Call) -> Option<HoldChange> {
        let mut ended_holds = self
            .tokenless
            .get_mut(&call.process)
            .map(std::mem::take)
            .unwrap_or_default();
        if self.has_tokens {
            let count = self.holds.len();
            let since = self.scanned.insert(call.process, count).unwrap_or(0);
            let holds = self.holds.iter().enumerate().skip(since);
            let mine = holds.filter(|(_, hold)| hold.process == call.process);
            ended_holds.extend(mine.map(|(at, _)| at));
        }
        ended_holds.retain(|at| match self.holds.get_mut(*at) {
            Some(hold) if hold.release_invoked.is_none() => {
                hold.release_invoked = Some(invocation_point(call));
                true
            }
            _ => false,
        });
        ended_holds
            .into_iter()
            .max()
            .map(HoldChange::ReleaseInvoked)
    }

    /// Renews the lease of a hold by `lease_ms`, as granted to `call`. Returns the point until
    /// which the hold was certain before the renewal.
    fn extend_lease(
        &mut self,
        hold_index: usize,
        call: &Call,
        call_index: usize,
        lease_ms: u64,
        clocks: LeaseClockDrift,
    ) -> Option<HistoryPoint> {
        self.record_lapse(hold_index, call, call_index);
        let hold = self.holds.get_mut(hold_index)?;
        let before = hold.certain_until();
        let end = clocks.earliest_expiry(call.invoked.time, lease_ms);
        // A renewal never shortens a lease, so both bounds only grow.
        hold.leased_until = hold.leased_until.max(end);
        let latest_expiry = clocks.latest_expiry(completion_point(call).0, lease_ms);
        hold.latest_expiry = hold.latest_expiry.max(latest_expiry);
        Some(before)
    }

    /// Records a [`LeaseLapse`] if `call`, which the system acknowledged, was invoked after the
    /// lease of the hold had definitely expired.
    fn record_lapse(&mut self, hold_index: usize, call: &Call, call_index: usize) {
        let latest_expiry = self
            .holds
            .get(hold_index)
            .map(|hold| (hold.latest_expiry, 0));
        let to = invocation_point(call);
        if let Some(from) = latest_expiry.filter(|from| *from < to) {
            let hold = hold_index;
            self.lapses.push(LeaseLapse {
                hold,
                from,
                to,
                by: call_index,
            });
        }
    }

    fn complete_release(&mut self, call: &Call, index: usize, token: u64) -> ReleaseOutcome {
        if self.tokenless.contains_key(&call.process) {
            return ReleaseOutcome::Valid;
        }
        let Some(entry) = self.entries.get_mut((call.process, token)) else {
            return ReleaseOutcome::NeverGranted;
        };
        if entry.unreleased == 0 {
            return ReleaseOutcome::Excess;
        }
        entry.unreleased -= 1;
        let (at, is_last) = (entry.hold, entry.unreleased == 0);
        self.record_lapse(at, call, index);
        if let Some(hold) = self.holds.get_mut(at) {
            hold.released |= is_last;
        }
        ReleaseOutcome::Valid
    }

    pub(crate) fn latest_hold(&self, release: &Call) -> Option<usize> {
        let Operation::Release { token, .. } = release.operation else {
            return None;
        };
        let entry = self.entries.get((release.process, token))?;
        Some(entry.hold)
    }

    /// Returns the index of the client's hold with this token. Returns `None` if the client has
    /// invoked a release that may have ended that hold.
    pub(crate) fn active_hold(&self, process: u64, token: u64) -> Option<usize> {
        let at = match token {
            LockGrant::NO_TOKEN => *self.tokenless.get(&process)?.last()?,
            _ => self.entries.get((process, token))?.hold,
        };
        let hold = self.holds.get(at)?;
        hold.release_invoked.is_none().then_some(at)
    }

    /// A client's re-entry depth under a token, according to acknowledged calls.
    pub(crate) fn reentry_depth(&self, process: u64, token: u64) -> u64 {
        let entry = self.entries.get((process, token));
        entry.map_or(0, |entry| entry.unreleased)
    }
}

/// The hold that begins with this grant.
fn new_hold(
    call: &Call,
    index: usize,
    (token, lease_ms): (Option<u64>, u64),
    request: Option<LockRequest>,
    clocks: LeaseClockDrift,
) -> LockHold {
    let tried = matches!(call.operation, Operation::TryAcquire { .. });
    let own_invocation = tried.then_some(call.invoked.index);
    let from = completion_point(call);
    LockHold {
        process: call.process,
        token,
        is_shared: false,
        grant: index,
        request: request.map(|request| request.place),
        requested: request.map(|request| request.invoked).or(own_invocation),
        acknowledged: request.map(|request| request.returned),
        from,
        leased_until: clocks.earliest_expiry(call.invoked.time, lease_ms),
        latest_expiry: clocks.latest_expiry(from.0, lease_ms),
        release_invoked: None,
        released: false,
    }
}
