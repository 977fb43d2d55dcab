//! The holds of each lock, updated with each event.

use rustc_hash::FxHashMap;
use tribunal_results::{
    Answer, Assumptions, Call, History, LockGrant, Operation, OperationKind, Outcome, Scalar,
};

use super::{HistoryPoint, LeaseClockDrift, LockHold, call, ended, invoked};
use crate::history::intern::TokenMap;
use crate::history::stream::CallEvent;
use crate::history::stream::moments;

/// All locks of a history and all holds of them.
#[derive(Debug)]
pub(crate) struct HoldTracker {
    pub(crate) clocks: LeaseClockDrift,
    ids: FxHashMap<Scalar, usize>,
    /// The lock of the last moment.
    last: usize,
    /// In the order of their first operations.
    pub(crate) locks: Vec<LockHolds>,
}

#[derive(Debug)]
pub(crate) struct LockHolds {
    pub(crate) name: Scalar,
    /// In the order of their grants' completions.
    pub(crate) holds: Vec<LockHold>,
    pub(crate) lapses: Vec<LeaseLapse>,
    tickets: TokenMap<LockRequest>,
    entries: TokenMap<EntryCounts>,
    /// For each client that got the lock without a token: such holds that it has not released.
    bare: FxHashMap<u64, Vec<usize>>,
    /// Whether any client was granted the lock with a token.
    has_tokens: bool,
    /// For each client that released a lock with tokens without one: how many holds there were.
    swept: FxHashMap<u64, usize>,
}

/// From the certain end of a lease until a call that was acknowledged as if it still lasted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseLapse {
    /// The hold's place among those of its lock.
    pub(crate) hold: usize,
    /// The latest end of the lease.
    pub(crate) from: HistoryPoint,
    /// When the call was invoked.
    pub(crate) to: HistoryPoint,
    pub(crate) by: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct LockRequest {
    place: usize,
    /// Indexes of its events.
    invoked: u64,
    returned: u64,
}

/// How often a client entered and released a lock under one token.
#[derive(Debug, Default)]
struct EntryCounts {
    /// The latest hold of it.
    hold: usize,
    /// How often the client entered the lock since that hold began, and how many releases it
    /// invoked, whatever their outcome. The hold ends at the latest when the two are equal.
    entered: u64,
    asked: u64,
    /// Acknowledged entries minus acknowledged releases.
    owed: u64,
}

/// What an event changed. Holds are given by their places.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HoldChange {
    Began(usize),
    /// It was re-entered or renewed. Until then, it was known to last until `before`.
    Kept {
        hold: usize,
        before: HistoryPoint,
    },
    /// A release was invoked that may end it.
    Left(usize),
    Answered(ReleaseOutcome),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReleaseOutcome {
    /// Acknowledged, correctly.
    Due,
    /// Acknowledged, although the client was never granted the token.
    Unknown,
    /// Acknowledged, although the client had released the lock as often as it had entered it.
    Excess,
    Refused,
}

impl HoldTracker {
    pub(crate) fn new(assume: &Assumptions) -> Self {
        Self {
            clocks: LeaseClockDrift::new(assume),
            ids: FxHashMap::default(),
            last: 0,
            locks: Vec::new(),
        }
    }

    /// The holds of a whole history, with the default assumptions.
    pub(crate) fn of(history: &History) -> Self {
        let mut book = Self::new(&Assumptions::default());
        for moment in moments(history) {
            book.step(history, moment);
        }
        book
    }

    /// Processes the next event. Returns the lock's place and the change, if it is about a lock.
    pub(crate) fn step(
        &mut self,
        history: &History,
        moment: CallEvent,
    ) -> Option<(usize, Option<HoldChange>)> {
        use OperationKind::{Acquire, GuardedWrite, Release, Renew, Request, TryAcquire};
        let (CallEvent::Called(place) | CallEvent::Returned(place)) = moment;
        let call = call(history, place)?;
        let of_lock = matches!(
            call.operation.kind(),
            Request | Acquire | TryAcquire | Renew | Release | GuardedWrite
        );
        let name = call.operation.key().filter(|_| of_lock)?;
        let id = self.id(name);
        let lock = self.locks.get_mut(id)?;
        let change = match moment {
            CallEvent::Called(_) => lock.called(call),
            CallEvent::Returned(_) => lock.returned(call, place, self.clocks),
        };
        Some((id, change))
    }

    fn id(&mut self, name: &Scalar) -> usize {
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
            bare: FxHashMap::default(),
            has_tokens: false,
            swept: FxHashMap::default(),
        }
    }

    /// The places of the holds that began at or after one point and before another.
    pub(crate) fn began(&self, from: HistoryPoint, to: HistoryPoint) -> std::ops::Range<usize> {
        let start = self.holds.partition_point(|hold| hold.from < from);
        let end = self.holds.partition_point(|hold| hold.from < to);
        start..end.max(start)
    }

    /// The first instant at which both holds are certain and neither is in a lapse. Without tokens
    /// nobody knows whether a client that is granted its own lock again entered it twice.
    pub(crate) fn both(&self, one: usize, other: usize) -> Option<HistoryPoint> {
        let (a, b) = (self.holds.get(one)?, self.holds.get(other)?);
        if a.process == b.process && (a.token.is_none() || b.token.is_none()) {
            return None;
        }
        let mut at = a.from.max(b.from);
        let end = a.until().min(b.until());
        if !self.lapses.is_empty() {
            // The lapses of one hold are sorted.
            let mine = |lapse: &&LeaseLapse| lapse.hold == one || lapse.hold == other;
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

    fn called(&mut self, call: &Call) -> Option<HoldChange> {
        let token = match call.operation {
            Operation::Release {
                token: LockGrant::NO_TOKEN,
                ..
            } => return self.leave_all(call),
            Operation::Release { token, .. } => token,
            _ => return None,
        };
        if self.bare.contains_key(&call.process) {
            return self.leave_all(call);
        }
        let entry = self.entries.get_mut((call.process, token))?;
        entry.asked += 1;
        let hold = self.holds.get_mut(entry.hold)?;
        if entry.asked < entry.entered || hold.left.is_some() {
            return None;
        }
        hold.left = Some(invoked(call));
        Some(HoldChange::Left(entry.hold))
    }

    fn returned(
        &mut self,
        call: &Call,
        place: usize,
        clocks: LeaseClockDrift,
    ) -> Option<HoldChange> {
        match (&call.operation, &call.outcome) {
            (Operation::Request { .. }, Outcome::Ok(Answer::Ticket(ticket))) => {
                let request = LockRequest {
                    place,
                    invoked: call.invoked.index,
                    returned: ended(call).1,
                };
                *self.tickets.entry((call.process, *ticket)).0 = request;
                None
            }
            (Operation::Acquire { ticket, .. }, Outcome::Ok(Answer::Grant(grant)))
                if grant.fencing().is_some() =>
            {
                let known = |ticket| self.tickets.get((call.process, ticket)).copied();
                let request = ticket.and_then(known);
                Some(self.enter(call, place, *grant, request, clocks))
            }
            (Operation::TryAcquire { .. }, Outcome::Ok(Answer::Grant(grant)))
                if grant.fencing().is_some() =>
            {
                Some(self.enter(call, place, *grant, None, clocks))
            }
            (Operation::Acquire { ticket, .. }, Outcome::Ok(answer)) => {
                let known = |ticket| self.tickets.get((call.process, ticket)).copied();
                let request = ticket.and_then(known);
                Some(self.enter_bare(call, place, answer, request, clocks))
            }
            (Operation::TryAcquire { .. }, Outcome::Ok(answer)) => {
                Some(self.enter_bare(call, place, answer, None, clocks))
            }
            // Without a new lease the old one stands.
            (
                Operation::Renew {
                    token: LockGrant::NO_TOKEN,
                    ..
                },
                Outcome::Ok(Answer::Grant(grant)),
            ) => {
                let hold = *self.bare.get(&call.process)?.last()?;
                let before = self.extend(hold, call, place, grant.lease_ms, clocks)?;
                Some(HoldChange::Kept { hold, before })
            }
            (
                Operation::Release {
                    token: LockGrant::NO_TOKEN,
                    ..
                },
                Outcome::Ok(_),
            ) => Some(HoldChange::Answered(ReleaseOutcome::Due)),
            (Operation::Renew { .. }, Outcome::Ok(Answer::Grant(grant))) => {
                let entry = self.entries.get((call.process, grant.token))?;
                let hold = entry.hold;
                let before = self.extend(hold, call, place, grant.lease_ms, clocks)?;
                Some(HoldChange::Kept { hold, before })
            }
            (Operation::Release { token, .. }, Outcome::Ok(_)) => {
                Some(HoldChange::Answered(self.leave(call, place, *token)))
            }
            (Operation::Release { .. }, Outcome::Fail(_)) => {
                Some(HoldChange::Answered(ReleaseOutcome::Refused))
            }
            _ => None,
        }
    }

    fn enter(
        &mut self,
        call: &Call,
        place: usize,
        grant: LockGrant,
        request: Option<LockRequest>,
        clocks: LeaseClockDrift,
    ) -> HoldChange {
        let at = self.holds.len();
        self.has_tokens = true;
        let (entry, _) = self.entries.entry((call.process, grant.token));
        entry.owed += 1;
        if entry.asked < entry.entered {
            entry.entered += 1;
            let hold = entry.hold;
            let before = self.extend(hold, call, place, grant.lease_ms, clocks);
            return HoldChange::Kept {
                hold,
                before: before.unwrap_or_default(),
            };
        }
        (entry.hold, entry.entered, entry.asked) = (at, 1, 0);
        let granted = (Some(grant.token), grant.lease_ms);
        self.holds
            .push(begun(call, place, granted, request, clocks));
        HoldChange::Began(at)
    }

    /// A grant without a token: each is a hold of its own.
    fn enter_bare(
        &mut self,
        call: &Call,
        place: usize,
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
            .push(begun(call, place, (None, lease_ms), request, clocks));
        self.bare.entry(call.process).or_default().push(at);
        HoldChange::Began(at)
    }

    /// A release without a token ends all that the client may hold. Returns the latest of these.
    fn leave_all(&mut self, call: &Call) -> Option<HoldChange> {
        let mut left = self
            .bare
            .get_mut(&call.process)
            .map(std::mem::take)
            .unwrap_or_default();
        if self.has_tokens {
            let count = self.holds.len();
            let since = self.swept.insert(call.process, count).unwrap_or(0);
            let holds = self.holds.iter().enumerate().skip(since);
            let mine = holds.filter(|(_, hold)| hold.process == call.process);
            left.extend(mine.map(|(at, _)| at));
        }
        left.retain(|at| match self.holds.get_mut(*at) {
            Some(hold) if hold.left.is_none() => {
                hold.left = Some(invoked(call));
                true
            }
            _ => false,
        });
        left.into_iter().max().map(HoldChange::Left)
    }

    /// Renews the lease. Returns until when the hold was certain before.
    fn extend(
        &mut self,
        at: usize,
        call: &Call,
        place: usize,
        lease_ms: u64,
        clocks: LeaseClockDrift,
    ) -> Option<HistoryPoint> {
        self.lapse(at, call, place);
        let hold = self.holds.get_mut(at)?;
        let before = hold.until();
        let end = clocks.earliest_end(call.invoked.time, lease_ms);
        hold.leased_until = hold.leased_until.max(end);
        let spent = clocks.latest_end(ended(call).0, lease_ms);
        hold.spent = hold.spent.max(spent);
        Some(before)
    }

    /// Notes an acknowledged call that was invoked after the lease had expired.
    fn lapse(&mut self, at: usize, call: &Call, by: usize) {
        let spent = self.holds.get(at).map(|hold| (hold.spent, 0));
        let to = invoked(call);
        if let Some(from) = spent.filter(|from| *from < to) {
            let hold = at;
            self.lapses.push(LeaseLapse { hold, from, to, by });
        }
    }

    fn leave(&mut self, call: &Call, place: usize, token: u64) -> ReleaseOutcome {
        if self.bare.contains_key(&call.process) {
            return ReleaseOutcome::Due;
        }
        let Some(entry) = self.entries.get_mut((call.process, token)) else {
            return ReleaseOutcome::Unknown;
        };
        if entry.owed == 0 {
            return ReleaseOutcome::Excess;
        }
        entry.owed -= 1;
        let (at, over) = (entry.hold, entry.owed == 0);
        self.lapse(at, call, place);
        if let Some(hold) = self.holds.get_mut(at) {
            hold.released |= over;
        }
        ReleaseOutcome::Due
    }

    pub(crate) fn latest(&self, release: &Call) -> Option<usize> {
        let Operation::Release { token, .. } = release.operation else {
            return None;
        };
        let entry = self.entries.get((release.process, token))?;
        Some(entry.hold)
    }

    /// The hold of a client with a token, unless a release was invoked that may have ended it.
    pub(crate) fn held(&self, process: u64, token: u64) -> Option<usize> {
        let at = self.entries.get((process, token))?.hold;
        let hold = self.holds.get(at)?;
        hold.left.is_none().then_some(at)
    }

    /// How often a client is in the lock under a token, according to acknowledged calls.
    pub(crate) fn depth(&self, process: u64, token: u64) -> u64 {
        let entry = self.entries.get((process, token));
        entry.map_or(0, |entry| entry.owed)
    }
}

/// The hold that a call was granted now, with its token and its lease.
fn begun(
    call: &Call,
    place: usize,
    (token, lease_ms): (Option<u64>, u64),
    request: Option<LockRequest>,
    clocks: LeaseClockDrift,
) -> LockHold {
    let tried = matches!(call.operation, Operation::TryAcquire { .. });
    let by_itself = tried.then_some(call.invoked.index);
    let from = ended(call);
    LockHold {
        process: call.process,
        token,
        grant: place,
        request: request.map(|request| request.place),
        asked: request.map(|request| request.invoked).or(by_itself),
        acknowledged: request.map(|request| request.returned),
        from,
        leased_until: clocks.earliest_end(call.invoked.time, lease_ms),
        spent: clocks.latest_end(from.0, lease_ms),
        left: None,
        released: false,
    }
}
