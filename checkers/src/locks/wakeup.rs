//! `wakeup`: a client that waits for permits in a FIFO queue gets them when its turn comes.
//!
//! An acquire that failed with `temporarily-unavailable` timed out after waiting
//! `Assumptions::wait_ms` in the queue. So it was certainly queued in the interval from `wait_ms`
//! before its completion to `wait_ms` after its invocation.
//!
//! Requests that were invoked after the start of this interval are behind it in the queue, and must
//! not delay it. Earlier requests may delay it until they have released all their permits. If the
//! earlier requests leave enough permits free at the end of the interval, the waiting client should
//! have been woken, and the timeout is a violation.
//!
//! Here, only a release ends a hold. An expired lease does not, because an unrecorded restart can
//! prolong it.

use rustc_hash::FxHashMap;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly, Quantity};
use tribunal_results::{
    Answer, Call, History, Nanos, Operation, Outcome, RunRecord, Scalar, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;

define_checker! {
    WakeupChecker, "wakeup";
    about: "permits go to the client that has waited longest, and each release wakes a waiting \
        client (starvation freedom of a FIFO semaphore: Dijkstra 1965)",
    anomalies: &["lost-signal", "passed-over"],
    blind_to: "waits that ended with a grant, however late; waits behind permits that were never \
        certainly released; all violations, unless `wait_ms` is set",
    check: check_record,
}

/// The error code of a wait that timed out.
const TIMED_OUT: &str = "temporarily-unavailable";
/// The rounding error of a wait that is given in whole milliseconds.
const WAIT_ROUNDING_NANOS: Nanos = 1_000_000;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let Some(wait_ms) = record.assume.wait_ms else {
        let text = "the timeout of a request for permits is unknown; set `wait_ms`";
        return Verdict::unknown(NAME, "vacuous", text);
    };
    // The shortest real time that a wait can have lasted, given drift and rounding.
    let drift = wait_ms.saturating_mul(record.assume.clock_drift_ppm.into());
    let wait = wait_ms.saturating_mul(1_000_000);
    let wait = wait
        .saturating_sub(drift)
        .saturating_sub(WAIT_ROUNDING_NANOS);
    let mut tally = WakeupTally::default();
    for queue in requests_by_semaphore(&record.history) {
        tally.check_queue(&queue, wait, record.assume.permits.into());
    }
    tally.into_verdict()
}

struct PermitQueue<'a> {
    key: &'a Scalar,
    requests: Vec<PermitRequest<'a>>,
}

/// One request for permits, with the period during which it may have been waiting for them or
/// holding them.
#[derive(Clone, Copy)]
struct PermitRequest<'a> {
    call: &'a Call,
    permits: u64,
    from: Nanos,
    /// The last instant at which the request may have been waiting or holding permits; `Nanos::MAX`
    /// if that is unknown.
    until: Nanos,
}

/// The requests of each semaphore, in the order of their invocations.
fn requests_by_semaphore(history: &History) -> Vec<PermitQueue<'_>> {
    let mut queues: Vec<PermitQueue<'_>> = Vec::new();
    let mut ids: FxHashMap<&Scalar, usize> = FxHashMap::default();
    let released = release_times(history);
    for call in history.calls() {
        let Operation::AcquirePermits { key, permits } = &call.operation else {
            continue;
        };
        let id = *ids.entry(key).or_insert_with(|| {
            queues.push(PermitQueue {
                key,
                requests: Vec::new(),
            });
            queues.len() - 1
        });
        let permits = u64::from(*permits);
        // To avoid false violations, overestimate the demand for permits: a request that was
        // neither refused nor released is assumed to need its permits forever.
        let until = match &call.outcome {
            Outcome::Fail(_) => call.completed.map_or(Nanos::MAX, |stamp| stamp.time),
            Outcome::Ok(Answer::Grant(grant)) => {
                let end = released.get(&(key, call.process, grant.token));
                end.copied().unwrap_or(Nanos::MAX)
            }
            _ => Nanos::MAX,
        };
        if let Some(queue) = queues.get_mut(id) {
            queue.requests.push(PermitRequest {
                call,
                permits,
                from: call.invoked.time,
                until,
            });
        }
    }
    queues
}

/// The permits that one client acquired and released under one token. A release does not say which
/// grant it ends, so all of these permits count as held until the last one is released.
#[derive(Default)]
struct ClientPermits {
    granted: u64,
    /// The time and the permits of each acknowledged release.
    releases: Vec<(Nanos, u64)>,
}

impl ClientPermits {
    /// When all permits were certainly released.
    fn release_time(mut self) -> Option<Nanos> {
        self.releases.sort_unstable();
        let mut sum = 0_u64;
        let enough = |(_, released): &(Nanos, u64)| {
            sum = sum.saturating_add(*released);
            sum >= self.granted
        };
        let at = self.releases.iter().position(enough)?;
        self.releases.get(at).map(|(time, _)| *time)
    }
}

/// Maps each combination of semaphore, client and token to the time by which the client had
/// released all permits under that token. There is no entry if it never released them all.
fn release_times(history: &History) -> FxHashMap<(&Scalar, u64, u64), Nanos> {
    let mut held: FxHashMap<_, ClientPermits> = FxHashMap::default();
    for call in history.calls() {
        match (&call.operation, &call.outcome, call.completed) {
            (
                Operation::AcquirePermits { key, permits },
                Outcome::Ok(Answer::Grant(grant)),
                Some(_),
            ) => {
                let held = held.entry((key, call.process, grant.token)).or_default();
                held.granted = held.granted.saturating_add((*permits).into());
            }
            (
                Operation::ReleasePermits {
                    key,
                    permits,
                    token: Some(token),
                },
                Outcome::Ok(_),
                Some(stamp),
            ) => {
                let held = held.entry((key, call.process, *token)).or_default();
                held.releases.push((stamp.time, (*permits).into()));
            }
            _ => {}
        }
    }
    let ended = held
        .into_iter()
        .map(|(owner, held)| (owner, held.release_time()));
    ended
        .filter_map(|(owner, end)| Some((owner, end?)))
        .collect()
}

/// A request that timed out, with the interval during which it was certainly waiting in the queue.
#[derive(Clone, Copy)]
struct TimedOutRequest<'a> {
    request: PermitRequest<'a>,
    queued: (Nanos, Nanos),
}

/// A Fenwick tree (Fenwick 1994) for prefix sums of permits. The index of a request's permits is
/// the position of its end time among all end times, in sorted order.
struct FenwickTree(Vec<u64>);

impl FenwickTree {
    fn add(&mut self, rank: usize, permits: u64) {
        let mut at = rank + 1;
        while let Some(sum) = self.0.get_mut(at) {
            *sum += permits;
            at += at.isolate_lowest_one();
        }
    }

    /// The sum over all ranks below `rank`.
    fn prefix_sum(&self, rank: usize) -> u64 {
        let (mut at, mut sum) = (rank, 0);
        while at > 0 {
            sum += self.0.get(at).copied().unwrap_or(0);
            at &= at - 1;
        }
        sum
    }
}

impl<'a> PermitQueue<'a> {
    fn timed_out_requests(&self, min_wait: Nanos) -> Vec<TimedOutRequest<'a>> {
        let judged = |request: &PermitRequest<'a>| {
            let Outcome::Fail(reason) = &request.call.outcome else {
                return None;
            };
            let queued = (
                request.until.checked_sub(min_wait)?,
                request.from.saturating_add(min_wait),
            );
            let certain = request.from <= queued.0 && queued.0 < queued.1;
            (reason.code == TIMED_OUT && certain).then_some(TimedOutRequest {
                request: *request,
                queued,
            })
        };
        let mut waits: Vec<TimedOutRequest<'a>> = self.requests.iter().filter_map(judged).collect();
        waits.sort_by_key(|wait| wait.queued);
        waits
    }

    /// For each timed-out request in `waits`, the total demand for permits at the end of the
    /// interval in which it was certainly queued. The demand is its own permits, plus those that
    /// earlier requests still held or waited for. `waits` must be sorted by the start of that
    /// interval.
    fn demand_per_timeout(&self, waits: &[TimedOutRequest<'a>]) -> Vec<u64> {
        let mut ends: Vec<Nanos> = self.requests.iter().map(|request| request.until).collect();
        ends.sort_unstable();
        let mut sums = FenwickTree(vec![0; ends.len() + 1]);
        let mut requests = self.requests.iter().peekable();
        let mut total = 0_u64;
        let wanted = |wait: &TimedOutRequest<'a>| {
            while let Some(next) = requests.next_if(|next| next.from <= wait.queued.0) {
                let rank = ends.partition_point(|end| *end < next.until);
                sums.add(rank, next.permits);
                total += next.permits;
            }
            // Subtract the earlier requests that had ended by then.
            total - sums.prefix_sum(ends.partition_point(|end| *end < wait.queued.1))
        };
        waits.iter().map(wanted).collect()
    }
}

#[derive(Default)]
struct WakeupTally {
    requests: usize,
    judged: usize,
    total: usize,
    anomalies: Vec<ProvenAnomaly>,
}

impl WakeupTally {
    fn check_queue(&mut self, queue: &PermitQueue<'_>, min_wait: Nanos, capacity: u64) {
        let waits = queue.timed_out_requests(min_wait);
        self.requests += queue.requests.len();
        self.judged += waits.len();
        for (timed_out, wanted) in waits.iter().zip(queue.demand_per_timeout(&waits)) {
            // Even if every earlier request was served, enough permits were left for this one.
            if wanted <= capacity {
                self.total += 1;
                if self.anomalies.len() < ANOMALIES_LISTED_MAX {
                    self.anomalies
                        .push(describe_missed_wakeup(queue, timed_out, capacity));
                }
            }
        }
    }

    fn into_verdict(mut self) -> Verdict {
        let verdict = if self.total > 0 {
            self.anomalies.sort_by_key(|a| (a.span.1, a.calls.clone()));
            Verdict::proven(NAME, self.anomalies, self.total as u64)
        } else if self.judged == 0 {
            let requests = explain::pluralize(self.requests, "request");
            let text = format!(
                "{requests} for permits, but none of them certainly waited until its timeout"
            );
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let text = format!(
                "{requests} timed out while waiting, but none while enough permits were free for \
                 it",
                requests = explain::pluralize(self.judged, "request"),
            );
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("requests", self.requests)
            .figure("waited-in-vain", self.judged)
    }
}

fn describe_missed_wakeup(
    queue: &PermitQueue<'_>,
    wait: &TimedOutRequest<'_>,
    permits: u64,
) -> ProvenAnomaly {
    let (from, until) = wait.queued;
    let TimedOutRequest { request, .. } = wait;
    let is_other =
        |other: &&PermitRequest<'_>| other.call.invoked.index != request.call.invoked.index;
    let others = || queue.requests.iter().filter(is_other);
    let before: Vec<&PermitRequest<'_>> = others()
        .filter(|other| other.from <= from && other.until >= until)
        .collect();
    let later = others().find(|other| {
        let known = other.call.completed.map(|stamp| stamp.time);
        other.call.is_ok() && other.from > from && known.is_some_and(|known| known < until)
    });
    let occupied: u64 = before.iter().map(|other| other.permits).sum();
    let process = request.call.process;
    let interval = format!(
        "from {} to {}",
        explain::format_seconds(from),
        explain::format_seconds(until)
    );
    let key = queue.key;
    let wanted = usize::try_from(request.permits).unwrap_or(usize::MAX);
    let wanted = explain::pluralize(wanted, "permit");
    let (name, problem) = match later {
        Some(later) => (
            "passed-over",
            format!(
                "p{overtaker} got permits of semaphore {key} ahead of p{process}, which waited for \
                 {wanted} {interval}",
                overtaker = later.call.process,
            ),
        ),
        None => (
            "lost-signal",
            format!(
                "p{process} waited for {wanted} of semaphore {key} {interval}, and was not woken"
            ),
        ),
    };
    let free = permits.saturating_sub(occupied);
    let sentence =
        format!("{problem}, although all earlier requests left {free} of {permits} permits free");
    let others = before.iter().map(|other| other.call);
    let others = others.chain(later.map(|later| later.call));
    let limits = (None, Some(i128::from(request.permits) - 1));
    let proof = Proof::beyond(request.call, Quantity::FreePermits, free.into(), limits);
    let proof = proof.map(|proof| proof.with(others.clone()));
    let calls = others.chain([request.call]);
    let mut finding = ProvenFinding::new(key, sentence, calls, proof);
    finding.remarks.push(format!(
        "The request was certainly queued {interval}. All other earlier requests had released their \
         permits or given up by then."
    ));
    finding.into_anomaly(name)
}
