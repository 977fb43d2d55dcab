//! Describes and proves the violations of a semaphore.

use tribunal_results::history::holds::HoldLimits;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly, Quantity};
use tribunal_results::{Call, History, Operation, Scalar};

use super::{SemaphoreFinding, SemaphoreViolation};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::locks::holds::{self, LeaseClockDrift};

pub(super) fn describe_finding(
    history: &History,
    finding: &SemaphoreFinding,
    permits: u64,
    clocks: Option<LeaseClockDrift>,
) -> Option<ProvenAnomaly> {
    match &finding.violation {
        SemaphoreViolation::OverGrant { depth, acquires } => {
            describe_over_grant(history, &finding.key, (permits, clocks), *depth, acquires)
        }
        SemaphoreViolation::ForeignRelease { release, held } => {
            let release = holds::call_by_index(history, *release)?;
            Some(describe_foreign_release(
                history,
                &finding.key,
                release,
                *held,
            ))
        }
    }
}

fn describe_over_grant(
    history: &History,
    key: &Scalar,
    (permits, clocks): (u64, Option<LeaseClockDrift>),
    depth: u64,
    acquires: &[usize],
) -> Option<ProvenAnomaly> {
    let calls = acquires
        .iter()
        .filter_map(|at| holds::call_by_index(history, *at));
    let mut calls: Vec<&Call> = calls.collect();
    calls.sort_by_key(|call| holds::completion_point(call));
    let last = calls.last()?;
    let sentence = format!(
        "{depth} permits of semaphore {key} were held at {time}, after a grant to p{process}, but \
         there {are} only {permits}",
        time = explain::format_seconds(explain::end_time(last)),
        process = last.process,
        are = if permits == 1 { "is" } else { "are" },
    );
    let end = explain::end_time(last);
    let count = |call: &Call| match call.operation {
        Operation::AcquirePermits { permits, .. } => u64::from(permits),
        _ => 0,
    };
    // Prefer the simplest proof, which shows that several grants overlapped. It can only use grants
    // whose owner had definitely released none of their permits.
    let is_fully_held = |grant: &&Call| {
        let releases = |call: &Call| {
            let of_same = call.operation.key() == Some(key) && call.process == grant.process;
            of_same && matches!(call.operation, Operation::ReleasePermits { .. })
        };
        let first = history
            .calls()
            .partition_point(|call| call.invoked <= grant.invoked);
        let since = history.calls().iter().skip(first);
        let mut until = since.take_while(|call| call.invoked.time <= end);
        let lease = holds::token_and_lease(grant).map(|(_, lease_ms)| lease_ms);
        let lasts = |clocks: LeaseClockDrift| {
            lease.is_none_or(|ms| clocks.earliest_expiry(grant.invoked.time, ms) > end)
        };
        clocks.is_some_and(lasts) && !until.any(releases)
    };
    let (mut limits, mut held) = (HoldLimits::default(), calls.clone());
    held.retain(|grant| is_fully_held(grant) && limits.limit(history, grant) > end);
    let remarks = holds::explain_overlap(history, &held, end);
    let held = held.into_iter();
    let proof = match held.clone().map(count).sum::<u64>() > permits {
        true => Some(holds::overlap_proof(
            held.map(|grant| (grant, Vec::new())),
            end,
        )),
        false => {
            let limits = (None, Some(permits.into()));
            // These grants alone exceed the limit by at least one.
            let held = i128::from(permits) + 1;
            let proof = Proof::beyond(last, Quantity::Permits, held, limits);
            proof.map(|proof| proof.with(calls.iter().copied().filter(|call| call != last)))
        }
    };
    let mut finding = ProvenFinding::new(key, sentence, calls, proof);
    finding.remarks.push(
        "Permits count as held until their release is invoked or their lease may have expired."
            .into(),
    );
    finding.remarks.extend(remarks);
    Some(finding.into_anomaly("over-grant"))
}

fn describe_foreign_release(
    history: &History,
    key: &Scalar,
    release: &Call,
    held: u64,
) -> ProvenAnomaly {
    let process = release.process;
    let sentence = format!(
        "p{process} released permits of semaphore {key} that it did not hold, at {time}{at_node}",
        time = explain::format_seconds(explain::end_time(release)),
        at_node = explain::node_suffix(release),
    );
    let proof = holds::excess_release_proof(history, release);
    let mut finding = ProvenFinding::new(key, sentence, [release], proof);
    let held = format!("According to its acknowledged calls, p{process} held {held} permits.");
    finding.remarks.push(held);
    finding.into_anomaly("foreign-release")
}
