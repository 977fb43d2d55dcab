//! `wakeup`: a client that waits for permits in a first-in-first-out queue gets them when its turn
//! has come.
//!
//! An acquire that was refused as `temporarily-unavailable` waited `Assumptions::wait_ms` in the
//! queue. It joined the queue at least that long before its answer, and left it at least that long
//! after its invocation. In the interval between, it was certainly queued. Requests that were
//! invoked after the beginning of this interval came later and must not delay it. Earlier ones may,
//! until they have released all their permits. If all earlier requests together leave enough
//! permits at the end of the interval, its turn had come, but it was not woken.
//!
//! Only a release ends a hold here. Leases do not, since a restart that is not recorded can prolong
//! them.

use rustc_hash::FxHashMap;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly, Quantity};
use tribunal_results::{
    Answer, Call, History, Nanos, Operation, Outcome, RunRecord, Scalar, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;

earlier_names!(locks::wakeup);

define_checker! {
    WakeupChecker, "wakeup";
    about: "permits go to the client that has waited longest, and each release wakes a waiting \
        client (starvation freedom of a FIFO semaphore: Dijkstra 1965)",
    anomalies: &["lost-signal", "passed-over"],
    blind_to: "waits that ended with a grant, however late; waits behind permits that were never \
        certainly released; everything, if it is not known how long a request waits",
    check: check_record,
}

/// The error code of a wait that timed out.
const IN_VAIN: &str = "temporarily-unavailable";
/// The rounding error of a wait that is given in whole milliseconds.
const ROUNDING: Nanos = 1_000_000;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let Some(wait_ms) = record.assume.wait_ms else {
        let text = "it is not known how long a request waits (`wait_ms`)";
        return Verdict::unknown(NAME, "vacuous", text);
    };
    let drift = wait_ms.saturating_mul(record.assume.clock_drift_ppm.into());
    let wait = wait_ms.saturating_mul(1_000_000);
    let wait = wait.saturating_sub(drift).saturating_sub(ROUNDING);
    let mut tally = WakeupTally::default();
    for queue in queues(&record.history) {
        tally.learn(&queue, wait, record.assume.permits.into());
    }
    tally.verdict()
}

struct PermitQueue<'a> {
    key: &'a Scalar,
    requests: Vec<PermitRequest<'a>>,
}

/// One acquire, and until when it may hold its permits or wait for them.
#[derive(Clone, Copy)]
struct PermitRequest<'a> {
    call: &'a Call,
    permits: u64,
    from: Nanos,
    /// Inclusive; the maximum if it is not known.
    until: Nanos,
}

/// The requests of each semaphore, in the order of their invocations.
fn queues(history: &History) -> Vec<PermitQueue<'_>> {
    let mut queues: Vec<PermitQueue<'_>> = Vec::new();
    let mut ids: FxHashMap<&Scalar, usize> = FxHashMap::default();
    let given = release_times(history);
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
        let until = match &call.outcome {
            Outcome::Fail(_) => call.completed.map_or(Nanos::MAX, |stamp| stamp.time),
            Outcome::Ok(Answer::Grant(grant)) => {
                let end = given.get(&(key, call.process, grant.token));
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

/// The permits of one client under one token. A release does not say which grant it ends, so all
/// permits count as held until all are released.
#[derive(Default)]
struct ClientPermits {
    granted: u64,
    /// Releases that were acknowledged: when, and how many permits.
    back: Vec<(Nanos, u64)>,
}

impl ClientPermits {
    /// When all permits were certainly released.
    fn end(mut self) -> Option<Nanos> {
        self.back.sort_unstable();
        let mut sum = 0_u64;
        let enough = |(_, given): &(Nanos, u64)| {
            sum = sum.saturating_add(*given);
            sum >= self.granted
        };
        let at = self.back.iter().position(enough)?;
        self.back.get(at).map(|(time, _)| *time)
    }
}

/// When each client had released all permits under a token, if it did.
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
                held.back.push((stamp.time, (*permits).into()));
            }
            _ => {}
        }
    }
    let ended = held.into_iter().map(|(of, held)| (of, held.end()));
    ended.filter_map(|(of, end)| Some((of, end?))).collect()
}

/// A request that timed out, and when it was certainly queued.
#[derive(Clone, Copy)]
struct TimedOutRequest<'a> {
    request: PermitRequest<'a>,
    queued: (Nanos, Nanos),
}

/// Counts of permits by the rank of a time (Fenwick 1994).
struct FenwickTree(Vec<u64>);

impl FenwickTree {
    fn add(&mut self, rank: usize, permits: u64) {
        let mut at = rank + 1;
        while let Some(sum) = self.0.get_mut(at) {
            *sum += permits;
            at += at & at.wrapping_neg();
        }
    }

    /// The sum of all lower ranks.
    fn below(&self, rank: usize) -> u64 {
        let (mut at, mut sum) = (rank, 0);
        while at > 0 {
            sum += self.0.get(at).copied().unwrap_or(0);
            at &= at - 1;
        }
        sum
    }
}

impl<'a> PermitQueue<'a> {
    fn in_vain(&self, wait: Nanos) -> Vec<TimedOutRequest<'a>> {
        let judged = |request: &PermitRequest<'a>| {
            let Outcome::Fail(reason) = &request.call.outcome else {
                return None;
            };
            let queued = (
                request.until.checked_sub(wait)?,
                request.from.saturating_add(wait),
            );
            let certain = request.from <= queued.0 && queued.0 < queued.1;
            (reason.code == IN_VAIN && certain).then_some(TimedOutRequest {
                request: *request,
                queued,
            })
        };
        let mut waits: Vec<TimedOutRequest<'a>> = self.requests.iter().filter_map(judged).collect();
        waits.sort_by_key(|wait| wait.queued);
        waits
    }

    /// For each request that timed out, in the order in which they joined the queue: how many
    /// permits it and all earlier requests held or wanted, when it left the queue.
    fn wanted(&self, waits: &[TimedOutRequest<'a>]) -> Vec<u64> {
        let mut ends: Vec<Nanos> = self.requests.iter().map(|request| request.until).collect();
        ends.sort_unstable();
        let mut sums = FenwickTree(vec![0; ends.len() + 1]);
        let mut requests = self.requests.iter().peekable();
        let mut all = 0_u64;
        let wanted = |wait: &TimedOutRequest<'a>| {
            while let Some(next) = requests.next_if(|next| next.from <= wait.queued.0) {
                let rank = ends.partition_point(|end| *end < next.until);
                sums.add(rank, next.permits);
                all += next.permits;
            }
            all - sums.below(ends.partition_point(|end| *end < wait.queued.1))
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
    fn learn(&mut self, queue: &PermitQueue<'_>, wait: Nanos, permits: u64) {
        let waits = queue.in_vain(wait);
        self.requests += queue.requests.len();
        self.judged += waits.len();
        for (wait, wanted) in waits.iter().zip(queue.wanted(&waits)) {
            if wanted <= permits {
                self.total += 1;
                if self.anomalies.len() < ANOMALIES_LISTED_MAX {
                    self.anomalies.push(tell(queue, wait, permits));
                }
            }
        }
    }

    fn verdict(mut self) -> Verdict {
        let verdict = if self.total > 0 {
            self.anomalies.sort_by_key(|a| (a.span.1, a.calls.clone()));
            Verdict::proven(NAME, self.anomalies, self.total as u64)
        } else if self.judged == 0 {
            let requests = explain::count(self.requests, "request");
            let text = format!(
                "{requests} for permits, but none of them certainly waited until its timeout"
            );
            Verdict::unknown(NAME, "vacuous", text)
        } else {
            let text = format!(
                "{} timed out while waiting, none of them when its turn had come",
                explain::count(self.judged, "request")
            );
            Verdict::valid(NAME, text)
        };
        verdict
            .figure("requests", self.requests)
            .figure("waited-in-vain", self.judged)
    }
}

fn tell(queue: &PermitQueue<'_>, wait: &TimedOutRequest<'_>, permits: u64) -> ProvenAnomaly {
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
    let taken: u64 = before.iter().map(|other| other.permits).sum();
    let who = request.call.process;
    let stretch = format!(
        "from {} to {}",
        explain::seconds(from),
        explain::seconds(until)
    );
    let key = queue.key;
    let wanted = usize::try_from(request.permits).unwrap_or(usize::MAX);
    let wanted = explain::count(wanted, "permit");
    let (name, what) = match later {
        Some(later) => (
            "passed-over",
            format!(
                "p{} got permits of semaphore {key} ahead of p{who}, which waited for {wanted} \
                 {stretch}",
                later.call.process
            ),
        ),
        None => (
            "lost-signal",
            format!("p{who} waited for {wanted} of semaphore {key} {stretch}, and was not woken"),
        ),
    };
    let free = permits.saturating_sub(taken);
    let sentence =
        format!("{what}, although all earlier requests left {free} of {permits} permits free");
    let others = before.iter().map(|other| other.call);
    let others = others.chain(later.map(|later| later.call));
    let limits = (None, Some(i128::from(request.permits) - 1));
    let proof = Proof::beyond(request.call, Quantity::FreePermits, free.into(), limits);
    let proof = proof.map(|proof| proof.with(others.clone()));
    let calls = others.chain([request.call]);
    let mut found = ProvenFinding::new(key, sentence, calls, proof);
    found.remarks.push(format!(
        "It was certainly queued {stretch}. All earlier requests but these had released their \
         permits or given up by then."
    ));
    found.into_anomaly(name)
}
