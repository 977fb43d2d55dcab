//! `semaphore`: clients never certainly hold more permits than the semaphore has. A mutex has one
//! permit.
//!
//! The checker assumes the order that minimizes the number of held permits at each instant: each
//! acquire takes effect at its completion, and each release at its invocation. If too many permits
//! are held even in this order, no order explains the answers. Otherwise, this order explains them.
//! Permits with a lease count as held until the earliest time at which the lease can expire.
//!
//! A release frees its permits even if it failed, since the client may already have lost them. If
//! any client may release permits ([`Assumptions::owned`] is false), all clients are treated as one
//! owner. Permits that are released before their grant is answered are subtracted from that grant.

mod anomalies;
mod usage;

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::history::holds::HoldLimits;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{
    Answer, Assumptions, Call, History, Nanos, Operation, Outcome, Scalar, Verdict,
};

use self::anomalies::describe_finding;
use crate::checker::define_checker;
use crate::findings::explain;
use crate::history::stream;
use crate::history::stream::{CallEvent, HistoryFold};
use crate::locks::holds::{self, LeaseClockDrift};

define_checker! {
    SemaphoreChecker, "semaphore";
    about: "clients never certainly hold more permits than there are, and only a holder releases \
        permits (Dijkstra 1965)",
    anomalies: &["over-grant", "foreign-release"],
    blind_to: "permits that the system loses, since a refused acquire does not show whether any \
               were free; permits that a client keeps after a refused release; grants that arrive \
               after their lease may have ended, which are a gap; indeterminate releases of more \
               permits than the client holds; releases of permits that no client held, if any client may \
               release permits",
    check: |record, _| super::coverage::add_permit_gaps(stream::fold(SemaphoreFold::new(&record.assume), &record.history), record),
    fold: |assume, _| Box::new(SemaphoreFold::new(assume)),
}

struct SemaphoreFold {
    permits: u64,
    owned: bool,
    clocks: LeaseClockDrift,
    ids: FxHashMap<Scalar, usize>,
    limits: HoldLimits,
    pools: Vec<PermitPool>,
    grants: usize,
    /// The largest number of permits that were certainly held at once.
    depth_max: u64,
    findings: Vec<SemaphoreFinding>,
    total: usize,
    /// Whether each semaphore records every change in its number of held permits, for drawing in
    /// reports. This is enabled only in a second pass, after a violation was found.
    is_recording: bool,
}

#[derive(Default)]
struct PermitPool {
    grants: Vec<PermitGrant>,
    /// For each owner, its grants that are not fully released, sorted by the end of their leases.
    open: FxHashMap<u64, Vec<usize>>,
    /// The lease end and the index of each grant that still has certainly held permits.
    live: BTreeSet<(Nanos, usize)>,
    /// How many permits are certainly held.
    depth: u64,
    /// The changes of `depth`, if they are recorded: the time, the delta, and the grant. Lease
    /// expiries are noticed late, so the list is not sorted by time.
    changes: Option<Vec<(Nanos, i64, usize)>>,
    /// Permits that were released before their grant was answered, to subtract from later grants.
    credit: u64,
    /// The clients that got permits, and how many permits were granted in total.
    clients: FxHashSet<u64>,
    granted: u64,
}

struct PermitGrant {
    call: usize,
    owner: u64,
    token: Option<u64>,
    /// The permits that are certainly held.
    certain: u64,
    /// The permits that have no acknowledged release.
    unreleased: u64,
    until: Nanos,
    /// The latest release that freed some of the permits.
    freed_by: Option<usize>,
}

struct SemaphoreFinding {
    key: Scalar,
    violation: SemaphoreViolation,
}

enum SemaphoreViolation {
    /// Too many permits (`depth`) were held at once. `acquires` are the calls that obtained them.
    OverGrant { depth: u64, acquires: Vec<usize> },
    /// Permits were released that were not held.
    ForeignRelease { release: usize, held: u64 },
}

impl PermitPool {
    fn add_grant(&mut self, grant: PermitGrant, now: Nanos) {
        let (at, owner) = (self.grants.len(), grant.owner);
        let ends = |other: &usize| self.grants.get(*other).map_or(0, |other| other.until);
        let open = self.open.entry(owner).or_default();
        let position = open.partition_point(|other| ends(other) <= grant.until);
        open.insert(position, at);
        // Do not count as held the permits that were already released before this grant's answer.
        let credit = grant.certain.min(self.credit);
        self.credit -= credit;
        let certain = grant.certain - credit;
        self.adjust_held_permits(now, certain.cast_signed(), at);
        if certain > 0 {
            self.live.insert((grant.until, at));
        }
        self.grants.push(PermitGrant { certain, ..grant });
    }

    fn adjust_held_permits(&mut self, now: Nanos, permit_delta: i64, grant_index: usize) {
        self.depth = self.depth.saturating_add_signed(permit_delta);
        if let Some(changes) = &mut self.changes {
            changes.push((now, permit_delta, grant_index));
        }
    }

    fn expire_leases(&mut self, now: Nanos) {
        while let Some((until, at)) = self.live.first().copied().filter(|live| live.0 <= now) {
            self.live.remove(&(until, at));
            if let Some(grant) = self.grants.get_mut(at) {
                let lost = std::mem::take(&mut grant.certain);
                self.adjust_held_permits(until, -lost.cast_signed(), at);
            }
        }
    }

    /// Frees permits when a release is invoked. Those with the longest leases go first, so that the
    /// fewest count as held later. Returns how many of the released permits the owner did not hold.
    fn invoke_release(
        &mut self,
        owner: u64,
        (release, now): (usize, Nanos),
        token: Option<u64>,
        mut permits: u64,
    ) -> u64 {
        let Some(open) = self.open.get(&owner) else {
            return permits;
        };
        for at in open.iter().rev() {
            let grant = self.grants.get_mut(*at);
            let Some(grant) = grant.filter(|grant| grant.matches_token(token)) else {
                continue;
            };
            if permits == 0 {
                break;
            }
            let freed = grant.certain.min(permits);
            permits -= freed;
            grant.certain -= freed;
            if freed == 0 {
                continue;
            }
            grant.freed_by = Some(release);
            if grant.certain == 0 {
                self.live.remove(&(grant.until, *at));
            }
            self.depth -= freed;
            if let Some(changes) = &mut self.changes {
                changes.push((now, -freed.cast_signed(), *at));
            }
        }
        permits
    }

    /// Marks permits as released when a release is acknowledged. Returns the number of permits that
    /// the owner was never granted.
    fn complete_release(&mut self, owner: u64, token: Option<u64>, mut permits: u64) -> u64 {
        let Some(open) = self.open.get_mut(&owner) else {
            return permits;
        };
        for at in open.iter().rev() {
            let grant = self.grants.get_mut(*at);
            let Some(grant) = grant.filter(|grant| grant.matches_token(token)) else {
                continue;
            };
            if permits == 0 {
                break;
            }
            let freed = grant.unreleased.min(permits);
            permits -= freed;
            grant.unreleased -= freed;
        }
        let is_settled = |at: &usize| {
            let grant = self.grants.get(*at);
            grant.is_some_and(|grant| grant.unreleased == 0 && grant.certain == 0)
        };
        while open.last().is_some_and(is_settled) {
            open.pop();
        }
        permits
    }

    /// Selects acquires that prove that more than `permits` permits were held: those of the client
    /// of the last grant, then of the clients that hold the most. Each client's acquires start at
    /// its [`Self::first_relevant_grant`].
    fn acquires_in_over_grant(&self, history: &History, permits: u64, owned: bool) -> Vec<usize> {
        let mut held: FxHashMap<u64, (u64, usize)> = FxHashMap::default();
        let mut owners: Vec<u64> = Vec::new();
        for (_, at) in &self.live {
            let Some(grant) = self.grants.get(*at) else {
                continue;
            };
            let known = held.entry(grant.owner).or_insert_with(|| {
                owners.push(grant.owner);
                (0, *at)
            });
            *known = (known.0 + grant.certain, known.1.min(*at));
        }
        let last = self.grants.last().map(|grant| grant.owner);
        let holding = |owner: &u64| held.get(owner).copied().unwrap_or_default();
        owners.sort_by_key(|owner| (Some(*owner) != last, u64::MAX - holding(owner).0, *owner));
        let (mut sum, mut acquires) = (0, Vec::new());
        for owner in owners.into_iter().take_while(|owner| {
            let enough = sum > permits;
            sum += holding(owner).0;
            !enough
        }) {
            // If any client may release permits, every grant matters.
            let first = match owned {
                true => self.first_relevant_grant(history, owner, holding(&owner).1),
                false => 0,
            };
            let since = self.grants.get(first..).unwrap_or_default();
            let mine = since.iter().filter(|grant| grant.owner == owner);
            acquires.extend(mine.map(|grant| grant.call));
        }
        acquires
    }

    /// The earliest grant of `owner` that an anomaly must list, searching backwards from `first`.
    /// An earlier grant is needed if the release that freed it was still pending when a later grant
    /// was invoked, because that release could have freed the later grant instead.
    fn first_relevant_grant(&self, history: &History, owner: u64, mut first: usize) -> usize {
        let invoked_at = |at: usize| {
            let call = self.grants.get(at).map(|grant| grant.call);
            call.and_then(|call| holds::call_by_index(history, call))
                .map(|call| call.invoked.index)
        };
        let was_pending = |release: usize, invoked: Option<u64>| {
            let release = holds::call_by_index(history, release);
            release.is_some_and(|call| call.returned().is_none_or(|end| Some(end) > invoked))
        };
        let mut least = invoked_at(first);
        for at in (0..first).rev() {
            let grant = self.grants.get(at).filter(|grant| grant.owner == owner);
            let freed_by = grant.and_then(|grant| grant.freed_by);
            if freed_by.is_some_and(|release| was_pending(release, least)) {
                first = at;
                least = least.min(invoked_at(at));
            }
        }
        first
    }
}

impl PermitGrant {
    fn matches_token(&self, token: Option<u64>) -> bool {
        token.is_none() || token == self.token
    }
}

impl SemaphoreFold {
    fn new(assume: &Assumptions) -> Self {
        Self {
            permits: assume.permits.into(),
            owned: assume.owned,
            clocks: LeaseClockDrift::new(assume),
            ids: FxHashMap::default(),
            limits: HoldLimits::default(),
            pools: Vec::new(),
            grants: 0,
            depth_max: 0,
            findings: Vec::new(),
            total: 0,
            is_recording: false,
        }
    }

    const fn owner_id(&self, call: &Call) -> u64 {
        if self.owned { call.process } else { 0 }
    }

    fn get_or_insert_pool(&mut self, key: &Scalar) -> Option<&mut PermitPool> {
        let id = match self.ids.get(key) {
            Some(id) => *id,
            None => {
                self.ids.insert(key.clone(), self.pools.len());
                self.pools.push(PermitPool {
                    changes: self.is_recording.then(Vec::new),
                    ..PermitPool::default()
                });
                self.pools.len() - 1
            }
        };
        self.pools.get_mut(id)
    }

    fn complete_acquire(&mut self, history: &History, index: usize, answer: &Answer) -> Option<()> {
        let call = holds::call_by_index(history, index)?;
        let Operation::AcquirePermits { key, permits } = &call.operation else {
            return None;
        };
        let grant = match answer {
            Answer::Grant(grant) => Some(grant),
            _ => None,
        };
        let end = |ms: u64| self.clocks.earliest_expiry(call.invoked.time, ms);
        let until = grant.map_or(Nanos::MAX, |grant| end(grant.lease_ms));
        let until = until.min(self.limits.limit(history, call));
        let now = explain::end_time(call);
        let grant = PermitGrant {
            call: index,
            owner: self.owner_id(call),
            token: grant.and_then(|grant| grant.fencing()),
            // No permits count as held if the lease may have expired before the answer arrived.
            certain: if until > now { u64::from(*permits) } else { 0 },
            unreleased: (*permits).into(),
            until,
            freed_by: None,
        };
        let listed = self.findings.len() < ANOMALIES_LISTED_MAX;
        let (limit, owned) = (self.permits, self.owned);
        let pool = self.get_or_insert_pool(key)?;
        pool.expire_leases(now);
        pool.add_grant(grant, now);
        pool.clients.insert(call.process);
        pool.granted += u64::from(*permits);
        let (depth, certain) = (pool.depth, pool.grants.last()?.certain);
        // The number of held permits only increases at a grant, so this is the only place to check
        // it against the limit. Report a grant only if it adds certainly held permits.
        let is_over = depth > limit && certain > 0;
        let acquires =
            (is_over && listed).then(|| pool.acquires_in_over_grant(history, limit, owned));
        self.grants += 1;
        self.depth_max = self.depth_max.max(depth);
        if is_over {
            let acquires = acquires.unwrap_or_default();
            self.record_violation(key, SemaphoreViolation::OverGrant { depth, acquires });
        }
        Some(())
    }

    fn record_violation(&mut self, key: &Scalar, violation: SemaphoreViolation) {
        self.total += 1;
        if self.findings.len() < ANOMALIES_LISTED_MAX {
            let key = key.clone();
            self.findings.push(SemaphoreFinding { key, violation });
        }
    }

    fn invoke_release(&mut self, call: &Call, release: usize) -> Option<()> {
        let Operation::ReleasePermits {
            key,
            permits,
            token,
        } = &call.operation
        else {
            return None;
        };
        let (owner, owned) = (self.owner_id(call), self.owned);
        let pool = self.get_or_insert_pool(key)?;
        let missing = pool.invoke_release(
            owner,
            (release, call.invoked.time),
            *token,
            (*permits).into(),
        );
        if !owned {
            pool.credit += missing;
        }
        Some(())
    }

    fn complete_release(&mut self, call: &Call, release: usize) -> Option<()> {
        let Operation::ReleasePermits {
            key,
            permits,
            token,
        } = &call.operation
        else {
            return None;
        };
        let (owner, owned) = (self.owner_id(call), self.owned);
        let permits = u64::from(*permits);
        let missing = self
            .get_or_insert_pool(key)?
            .complete_release(owner, *token, permits);
        // Without ownership, any client may release permits that another one acquired.
        if owned && missing > 0 {
            let held = permits - missing;
            self.record_violation(key, SemaphoreViolation::ForeignRelease { release, held });
        }
        Some(())
    }

    /// Explains why the history could not have shown a violation. Returns `None` if it could have.
    fn explain_vacuity(&self) -> Option<String> {
        let grants = explain::pluralize(self.grants, "grant");
        let client_counts = self.pools.iter().map(|pool| pool.clients.len());
        let most_clients = client_counts.max().unwrap_or(0);
        if most_clients < 2 {
            let clients = explain::pluralize(most_clients, "client");
            return Some(format!(
                "{grants}, but no semaphore was used by more than {clients}: there was no \
                 competition for permits"
            ));
        }
        // The check proves nothing if all granted permits could have been held at the same time.
        let is_contended =
            |pool: &PermitPool| pool.clients.len() > 1 && pool.granted > self.permits;
        if !self.pools.iter().any(is_contended) {
            let text = "no semaphore granted more permits in total than it has, so no client had \
                        to wait";
            return Some(text.to_owned());
        }
        if self.depth_max == 0 {
            return Some(format!(
                "{grants}, but none of them was certainly still held when the response arrived"
            ));
        }
        None
    }
}

impl HistoryFold for SemaphoreFold {
    fn step(&mut self, history: &History, event: CallEvent) {
        let (CallEvent::Called(index) | CallEvent::Returned(index)) = event;
        let Some(call) = holds::call_by_index(history, index) else {
            return;
        };
        match (&call.operation, event, &call.outcome) {
            (Operation::ReleasePermits { .. }, CallEvent::Called(_), _) => {
                self.invoke_release(call, index)
            }
            (Operation::ReleasePermits { .. }, _, Outcome::Ok(_)) => {
                self.complete_release(call, index)
            }
            (Operation::AcquirePermits { .. }, CallEvent::Returned(_), Outcome::Ok(answer)) => {
                self.complete_acquire(history, index, answer)
            }
            _ => None,
        };
    }

    fn contradicted(&self) -> bool {
        self.total > 0
    }

    fn verdict(&self, history: &History) -> Verdict {
        let mut verdict = if self.contradicted() {
            // Leases and their clock drift are only considered if permits belong to their clients.
            let owner_clocks = self.owned.then_some(self.clocks);
            let anomalies = holds::describe_listed_findings(self.findings.iter(), |finding| {
                describe_finding(history, finding, self.permits, owner_clocks)
            });
            Verdict::proven(NAME, anomalies, self.total as u64)
        } else if let Some(reason) = self.explain_vacuity() {
            Verdict::unknown(NAME, "vacuous", reason)
        } else {
            let permit_count = usize::try_from(self.permits).unwrap_or(usize::MAX);
            let text = format!(
                "{grants}, never more than {most_held} of {permits} certainly held at once",
                grants = explain::pluralize(self.grants, "grant"),
                most_held = self.depth_max,
                permits = explain::pluralize(permit_count, "permit"),
            );
            Verdict::valid(NAME, text)
        };
        let (hold_times, permit_usage) = self.usage_for_report(history);
        verdict.held = hold_times;
        verdict.permits = permit_usage;
        verdict
            .figure("semaphores", self.pools.len())
            .figure("grants", self.grants)
            .figure("depth-max", self.depth_max)
    }
}
