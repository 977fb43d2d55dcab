//! `semaphore`: clients never certainly hold more permits than there are. A mutex has one permit.
//!
//! Each acquire is assumed to take effect as late as possible, at its completion, and each release
//! as early as possible, at its invocation. This minimises the number of permits that are held at
//! each instant. If it is too large even so, no order explains the answers; otherwise, this order
//! does. Permits with a lease are certain until its earliest end.
//!
//! A release is assumed to free permits whatever its outcome, since a refusal can mean that they
//! were already lost. If any client may release permits ([`Assumptions::owned`] is false), all
//! clients count as one, and permits that were released before their grant was answered are
//! subtracted from that grant.

mod held;

use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly, Quantity};
use tribunal_results::{
    Answer, Assumptions, Call, History, Nanos, Operation, Outcome, Scalar, Verdict,
};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::history::stream;
use crate::history::stream::{CallEvent, HistoryFold};
use crate::locks::holds::{self, LeaseClockDrift};

earlier_names!(locks::semaphore);

define_checker! {
    SemaphoreChecker, "semaphore";
    about: "clients never certainly hold more permits than there are, and only a holder releases \
        permits (Dijkstra 1965)",
    anomalies: &["over-grant", "foreign-release"],
    blind_to: "lost permits, since a refusal does not show whether any were free; permits that a client \
        keeps after a refused release; grants whose lease had expired when the answer arrived; \
        releases with an unknown outcome of more permits than the client holds; if any client \
        may release permits, releases of permits that no client held",
    check: |record, _| stream::fold(SemaphoreFold::new(&record.assume), &record.history),
    fold: |assume, _| Box::new(SemaphoreFold::new(assume)),
}

struct SemaphoreFold {
    permits: u64,
    owned: bool,
    clocks: LeaseClockDrift,
    ids: FxHashMap<Scalar, usize>,
    pools: Vec<PermitPool>,
    grants: usize,
    /// The largest number of permits that were certainly held at once.
    depth_max: u64,
    found: Vec<SemaphoreFinding>,
    total: usize,
    /// Whether pools note what reports draw: only where something was found, once more.
    noting: bool,
}

#[derive(Default)]
struct PermitPool {
    grants: Vec<PermitGrant>,
    /// For each owner, the grants that are not fully released, by the end of their leases.
    open: FxHashMap<u64, Vec<usize>>,
    /// The grants with permits that are certainly held, by the end of their leases.
    live: BTreeSet<(Nanos, usize)>,
    /// How many permits are certainly held.
    depth: u64,
    /// What reports draw, if it is to be noted: when that changed, by how much, and by which grant.
    /// What ended with a lease may stand later than it was.
    changes: Option<Vec<(Nanos, i64, usize)>>,
    /// Permits that were released before their grant was answered.
    credit: u64,
    /// The clients that got permits, and how many permits were granted in total.
    clients: FxHashSet<u64>,
    granted: u64,
}

struct PermitGrant {
    call: usize,
    owner: u64,
    token: Option<u64>,
    /// How many permits are certainly held, and how many have no acknowledged release.
    certain: u64,
    owed: u64,
    until: Nanos,
    /// The latest release that freed some of them.
    taken_by: Option<usize>,
}

struct SemaphoreFinding {
    key: Scalar,
    why: SemaphoreViolation,
}

enum SemaphoreViolation {
    /// The acquires whose permits were held when the last of them was answered.
    Depth { depth: u64, acquires: Vec<usize> },
    /// Permits were released that were not held.
    Foreign { release: usize, held: u64 },
}

impl PermitPool {
    fn acquire(&mut self, grant: PermitGrant, now: Nanos) {
        let (at, owner) = (self.grants.len(), grant.owner);
        let ends = |other: &usize| self.grants.get(*other).map_or(0, |other| other.until);
        let open = self.open.entry(owner).or_default();
        let place = open.partition_point(|other| ends(other) <= grant.until);
        open.insert(place, at);
        let credit = grant.certain.min(self.credit);
        self.credit -= credit;
        let certain = grant.certain - credit;
        self.change(now, certain.cast_signed(), at);
        if certain > 0 {
            self.live.insert((grant.until, at));
        }
        self.grants.push(PermitGrant { certain, ..grant });
    }

    fn change(&mut self, now: Nanos, by: i64, grant: usize) {
        self.depth = self.depth.saturating_add_signed(by);
        if let Some(changes) = &mut self.changes {
            changes.push((now, by, grant));
        }
    }

    fn expire(&mut self, now: Nanos) {
        while let Some((until, at)) = self.live.first().copied().filter(|live| live.0 <= now) {
            self.live.remove(&(until, at));
            if let Some(grant) = self.grants.get_mut(at) {
                let lost = std::mem::take(&mut grant.certain);
                self.change(until, -lost.cast_signed(), at);
            }
        }
    }

    /// A release was invoked. It frees the permits with the longest leases, which leaves the fewest
    /// certain ones at every instant. Returns how many permits the owner did not hold.
    fn asked(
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
            let Some(grant) = self.grants.get_mut(*at).filter(|grant| grant.has(token)) else {
                continue;
            };
            if permits == 0 {
                break;
            }
            let taken = grant.certain.min(permits);
            permits -= taken;
            grant.certain -= taken;
            if taken == 0 {
                continue;
            }
            grant.taken_by = Some(release);
            if grant.certain == 0 {
                self.live.remove(&(grant.until, *at));
            }
            self.depth -= taken;
            if let Some(changes) = &mut self.changes {
                changes.push((now, -taken.cast_signed(), *at));
            }
        }
        permits
    }

    /// A release was acknowledged. Returns how many of its permits the owner did not have.
    fn released(&mut self, owner: u64, token: Option<u64>, mut permits: u64) -> u64 {
        let Some(open) = self.open.get_mut(&owner) else {
            return permits;
        };
        for at in open.iter().rev() {
            let Some(grant) = self.grants.get_mut(*at).filter(|grant| grant.has(token)) else {
                continue;
            };
            if permits == 0 {
                break;
            }
            let taken = grant.owed.min(permits);
            permits -= taken;
            grant.owed -= taken;
        }
        let given = |at: &usize| {
            let grant = self.grants.get(*at);
            grant.is_some_and(|grant| grant.owed == 0 && grant.certain == 0)
        };
        while open.last().is_some_and(given) {
            open.pop();
        }
        permits
    }

    /// The acquires of the clients that together hold too many permits: first the client of the
    /// last grant, then those with the most. For each client, these are all acquires since the
    /// first that still has certain permits, and earlier ones whose permits a release freed that
    /// could have freed these instead.
    fn witness(&self, history: &History, permits: u64, owned: bool) -> Vec<usize> {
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
        let of = |owner: &u64| held.get(owner).copied().unwrap_or_default();
        owners.sort_by_key(|owner| (Some(*owner) != last, u64::MAX - of(owner).0, *owner));
        let (mut sum, mut acquires) = (0, Vec::new());
        for owner in owners.into_iter().take_while(|owner| {
            let enough = sum > permits;
            sum += of(owner).0;
            !enough
        }) {
            // If any client may release permits, every grant matters.
            let first = match owned {
                true => self.since(history, owner, of(&owner).1),
                false => 0,
            };
            let since = self.grants.get(first..).unwrap_or_default();
            let mine = since.iter().filter(|grant| grant.owner == owner);
            acquires.extend(mine.map(|grant| grant.call));
        }
        acquires
    }

    /// The first grant of a client that matters to those from `first` on: a release that was
    /// outstanding when `first` was invoked freed its permits, and could have freed these instead.
    fn since(&self, history: &History, owner: u64, mut first: usize) -> usize {
        let asked = |at: usize| {
            let call = self.grants.get(at).map(|grant| grant.call);
            call.and_then(|call| holds::call(history, call))
                .map(|call| call.invoked.index)
        };
        let late = |release: usize, asked: Option<u64>| {
            let release = holds::call(history, release);
            release.is_some_and(|call| call.returned().is_none_or(|end| Some(end) > asked))
        };
        let mut least = asked(first);
        for at in (0..first).rev() {
            let grant = self.grants.get(at).filter(|grant| grant.owner == owner);
            let taken_by = grant.and_then(|grant| grant.taken_by);
            if taken_by.is_some_and(|release| late(release, least)) {
                first = at;
                least = least.min(asked(at));
            }
        }
        first
    }
}

impl PermitGrant {
    fn has(&self, token: Option<u64>) -> bool {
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
            pools: Vec::new(),
            grants: 0,
            depth_max: 0,
            found: Vec::new(),
            total: 0,
            noting: false,
        }
    }

    const fn owner(&self, call: &Call) -> u64 {
        if self.owned { call.process } else { 0 }
    }

    fn pool(&mut self, key: &Scalar) -> Option<&mut PermitPool> {
        let id = match self.ids.get(key) {
            Some(id) => *id,
            None => {
                self.ids.insert(key.clone(), self.pools.len());
                self.pools.push(PermitPool {
                    changes: self.noting.then(Vec::new),
                    ..PermitPool::default()
                });
                self.pools.len() - 1
            }
        };
        self.pools.get_mut(id)
    }

    fn acquired(&mut self, history: &History, place: usize, answer: &Answer) -> Option<()> {
        let call = holds::call(history, place)?;
        let Operation::AcquirePermits { key, permits } = &call.operation else {
            return None;
        };
        let grant = match answer {
            Answer::Grant(grant) => Some(grant),
            _ => None,
        };
        let end = |ms: u64| self.clocks.earliest_end(call.invoked.time, ms);
        let until = grant.map_or(Nanos::MAX, |grant| end(grant.lease_ms));
        let now = explain::ended(call);
        let grant = PermitGrant {
            call: place,
            owner: self.owner(call),
            token: grant.map(|grant| grant.token),
            certain: if until > now { u64::from(*permits) } else { 0 },
            owed: (*permits).into(),
            until,
            taken_by: None,
        };
        let listed = self.found.len() < ANOMALIES_LISTED_MAX;
        let (limit, owned) = (self.permits, self.owned);
        let pool = self.pool(key)?;
        pool.expire(now);
        pool.acquire(grant, now);
        pool.clients.insert(call.process);
        pool.granted += u64::from(*permits);
        let (depth, certain) = (pool.depth, pool.grants.last()?.certain);
        let over = depth > limit && certain > 0;
        let acquires = (over && listed).then(|| pool.witness(history, limit, owned));
        self.grants += 1;
        self.depth_max = self.depth_max.max(depth);
        if over {
            let acquires = acquires.unwrap_or_default();
            self.report(key, SemaphoreViolation::Depth { depth, acquires });
        }
        Some(())
    }

    fn report(&mut self, key: &Scalar, why: SemaphoreViolation) {
        self.total += 1;
        if self.found.len() < ANOMALIES_LISTED_MAX {
            let key = key.clone();
            self.found.push(SemaphoreFinding { key, why });
        }
    }

    fn asked(&mut self, call: &Call, release: usize) -> Option<()> {
        let Operation::ReleasePermits {
            key,
            permits,
            token,
        } = &call.operation
        else {
            return None;
        };
        let (owner, owned) = (self.owner(call), self.owned);
        let pool = self.pool(key)?;
        let missing = pool.asked(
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

    fn released(&mut self, call: &Call, release: usize) -> Option<()> {
        let Operation::ReleasePermits {
            key,
            permits,
            token,
        } = &call.operation
        else {
            return None;
        };
        let (owner, owned) = (self.owner(call), self.owned);
        let permits = u64::from(*permits);
        let missing = self.pool(key)?.released(owner, *token, permits);
        if owned && missing > 0 {
            let held = permits - missing;
            self.report(key, SemaphoreViolation::Foreign { release, held });
        }
        Some(())
    }
}

impl HistoryFold for SemaphoreFold {
    fn step(&mut self, history: &History, moment: CallEvent) {
        let (CallEvent::Called(place) | CallEvent::Returned(place)) = moment;
        let Some(call) = holds::call(history, place) else {
            return;
        };
        match (&call.operation, moment, &call.outcome) {
            (Operation::ReleasePermits { .. }, CallEvent::Called(_), _) => self.asked(call, place),
            (Operation::ReleasePermits { .. }, _, Outcome::Ok(_)) => self.released(call, place),
            (Operation::AcquirePermits { .. }, CallEvent::Returned(_), Outcome::Ok(answer)) => {
                self.acquired(history, place, answer)
            }
            _ => None,
        };
    }

    fn contradicted(&self) -> bool {
        self.total > 0
    }

    fn verdict(&self, history: &History) -> Verdict {
        let clients = self.pools.iter().map(|pool| pool.clients.len()).max();
        let clients = clients.unwrap_or_default();
        // If no more permits are granted than there are, all of them may be held at once.
        let scarce = |pool: &PermitPool| pool.clients.len() > 1 && pool.granted > self.permits;
        let verdict = if self.total > 0 {
            let tell = |found: &SemaphoreFinding| {
                tell(
                    history,
                    found,
                    self.permits,
                    self.owned.then_some(self.clocks),
                )
            };
            let anomalies = holds::told(self.found.iter(), tell);
            Verdict::proven(NAME, anomalies, self.total as u64)
        } else if clients < 2 {
            let text = format!(
                "{}, but no semaphore was used by more than {}: there was no competition for \
                 permits",
                explain::count(self.grants, "grant"),
                explain::count(clients, "client")
            );
            Verdict::unknown(NAME, "vacuous", text)
        } else if !self.pools.iter().any(scarce) {
            let text = "no semaphore granted more permits in total than it has, so no client had \
                        to wait";
            Verdict::unknown(NAME, "vacuous", text)
        } else if self.depth_max == 0 {
            let text = format!(
                "{}, but none of them was certainly still held when its answer arrived",
                explain::count(self.grants, "grant")
            );
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let text = format!(
                "{}, never more than {} of {} certainly held at once",
                explain::count(self.grants, "grant"),
                self.depth_max,
                explain::count(
                    usize::try_from(self.permits).unwrap_or(usize::MAX),
                    "permit"
                ),
            );
            Verdict::valid(NAME, text)
        };
        let (held, permits) = self.held(history);
        verdict
            .with_held(&held)
            .with_permits(&permits)
            .figure("semaphores", self.pools.len())
            .figure("grants", self.grants)
            .figure("depth-max", self.depth_max)
    }
}

fn tell(
    history: &History,
    found: &SemaphoreFinding,
    permits: u64,
    clocks: Option<LeaseClockDrift>,
) -> Option<ProvenAnomaly> {
    match &found.why {
        SemaphoreViolation::Depth { depth, acquires } => {
            over_grant(history, &found.key, (permits, clocks), *depth, acquires)
        }
        SemaphoreViolation::Foreign { release, held } => {
            let release = holds::call(history, *release)?;
            Some(foreign_release(history, &found.key, release, *held))
        }
    }
}

fn over_grant(
    history: &History,
    key: &Scalar,
    (permits, clocks): (u64, Option<LeaseClockDrift>),
    depth: u64,
    acquires: &[usize],
) -> Option<ProvenAnomaly> {
    let calls = acquires.iter().filter_map(|at| holds::call(history, *at));
    let mut calls: Vec<&Call> = calls.collect();
    calls.sort_by_key(|call| holds::ended(call));
    let last = calls.last()?;
    let sentence = format!(
        "{depth} permits of semaphore {key} were held at {}, after a grant to p{}, but there {} \
         only {permits}",
        explain::seconds(explain::ended(last)),
        last.process,
        if permits == 1 { "is" } else { "are" },
    );
    let end = explain::ended(last);
    let count = |call: &Call| match call.operation {
        Operation::AcquirePermits { permits, .. } => u64::from(permits),
        _ => 0,
    };
    // Of some grants the owner has given nothing back for certain.
    let is_whole = |grant: &&Call| {
        let releases = |call: &Call| {
            let of_same = call.operation.key() == Some(key) && call.process == grant.process;
            of_same && matches!(call.operation, Operation::ReleasePermits { .. })
        };
        let first = history
            .calls()
            .partition_point(|call| call.invoked <= grant.invoked);
        let since = history.calls().iter().skip(first);
        let mut until = since.take_while(|call| call.invoked.time <= end);
        let lease = holds::granted(grant).map(|(_, lease_ms)| lease_ms);
        let lasts = |clocks: LeaseClockDrift| {
            lease.is_none_or(|ms| clocks.earliest_end(grant.invoked.time, ms) > end)
        };
        clocks.is_some_and(lasts) && !until.any(releases)
    };
    let held = calls.iter().copied().filter(is_whole);
    let proof = match held.clone().map(count).sum::<u64>() > permits {
        true => Some(holds::overlap_proof(
            held.map(|grant| (grant, Vec::new())),
            end,
        )),
        false => {
            let limits = (None, Some(permits.into()));
            // At least so many are left of these grants alone.
            let held = i128::from(permits) + 1;
            let proof = Proof::beyond(last, Quantity::Permits, held, limits);
            proof.map(|proof| proof.with(calls.iter().copied().filter(|call| call != last)))
        }
    };
    let mut found = ProvenFinding::new(key, sentence, calls, proof);
    found.remarks.push(
        "Permits count as held until their release is invoked or their lease may have expired."
            .into(),
    );
    Some(found.into_anomaly("over-grant"))
}

fn foreign_release(history: &History, key: &Scalar, release: &Call, held: u64) -> ProvenAnomaly {
    let who = release.process;
    let sentence = format!(
        "p{who} released permits of semaphore {key} that it did not hold, at {}{}",
        explain::seconds(explain::ended(release)),
        explain::place(release),
    );
    let proof = holds::excess_proof(history, release);
    let mut found = ProvenFinding::new(key, sentence, [release], proof);
    let held = format!("According to its answers, p{who} held {held} permits.");
    found.remarks.push(held);
    found.into_anomaly("foreign-release")
}
