//! `evidence`: the run exercised the system enough for a pass to be meaningful.

mod availability;
mod coverage;
mod incomplete;
mod latency;
mod moot;
mod races;
mod recovery;
mod service;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use rustc_hash::FxHashMap;
use tribunal_results::history::operator::is_restoration;
use tribunal_results::verdict::OutcomeCounts;
use tribunal_results::verdict::active_faults::ActiveFaults;
use tribunal_results::verdict::attempts::AttemptTally;
use tribunal_results::{
    Answer, Call, Evidence, FaultSpan, History, MachineStall, MicroOp, Nanos, Operation, Outcome,
    ReadObservation, RunRecord, Scalar, TableStep, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::locks::holds;
use crate::run::stats;

define_checker! {
    EvidenceChecker, "evidence";
    about: "the run had at least the operations, observations and faults that the plan requires",
    anomalies: &[],
    blind_to: "whether results are correct; fault effects that the nemesis does not measure",
    check: check_record,
}

/// The point at which the final phase of a run without faults begins, as a fraction (numerator,
/// denominator) of the run's duration. Operations that are invoked later count as final. The
/// duration ends at the last answer, so it excludes the time that nodes take to stop. If the last
/// request may wait for a lock, it ends when that request begins.
const FINAL_PHASE_START: (Nanos, Nanos) = (9, 10);

/// Checks that a run did enough for its other verdicts to be meaningful; the result is unknown if
/// it did not. Also attaches the statistics of the run, and the gaps in what it has tested.
fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let evidence = gather(record);
    let unmet = unmet_minimums(&evidence, record);
    let mut verdict = if !record.is_run {
        let operations = explain::pluralize(evidence.total.total() as usize, "operation");
        let text = format!("{operations}; no minimum applies, since only a history was given");
        Verdict::valid(NAME, text)
    } else if unmet.is_empty() {
        Verdict::valid(NAME, summarize_evidence(&evidence))
    } else {
        Verdict::unknown(
            NAME,
            "insufficient",
            format!("not enough evidence: {}", unmet.join("; ")),
        )
    };
    if record.is_run {
        verdict = service::add_outages(verdict, &record.history)
            .with_gaps(races::find_gap(&record.history));
    }
    verdict.attempts = AttemptTally::of(record.history.fault_events());
    let spans = record.history.fault_spans();
    verdict.active_faults = ActiveFaults::among(spans.iter().filter(|span| !is_restoration(span)));
    coverage::add_figures(verdict, &record.history)
        .with_gaps(incomplete::find_gaps(&spans))
        .figure("ok-operations", evidence.total.ok)
        .figure("cross-observations", evidence.cross_observations)
        .figure("concurrency-peak", evidence.concurrency_peak)
        .figure(
            "faults-bitten",
            evidence.faults_bitten.values().sum::<u64>(),
        )
        .figure("overlap", evidence.overlap)
        .figure("final-reads", evidence.final_reads)
}

fn summarize_evidence(evidence: &Evidence) -> String {
    format!(
        "{operations} ok, {cross_observations} saw another client's effect, up to {concurrency} at \
         once, {faults} took effect",
        operations = explain::pluralize(evidence.total.ok as usize, "operation"),
        cross_observations = evidence.cross_observations,
        concurrency = evidence.concurrency_peak,
        faults = explain::pluralize(
            evidence.faults_bitten.values().sum::<u64>() as usize,
            "fault"
        ),
    )
}

/// Describes each minimum that was not reached.
fn unmet_minimums(evidence: &Evidence, record: &RunRecord) -> Vec<String> {
    let min_evidence = &record.floor;
    let mut missed = Vec::new();
    let mut require = |label: String, actual: u64, min: u64| {
        if actual < min {
            missed.push(format!("{label} {actual} (min {min})"));
        }
    };
    require(
        "operations ok:".into(),
        evidence.total.ok,
        min_evidence.ok_operations,
    );
    require(
        "results that showed another client's effect (cross-observations):".into(),
        evidence.cross_observations,
        min_evidence.cross_observations,
    );
    require(
        "concurrent operations:".into(),
        evidence.concurrency_peak,
        min_evidence.concurrency,
    );
    require(
        "final operations ok:".into(),
        evidence.final_reads,
        min_evidence.final_reads,
    );
    let effective = &evidence.faults_bitten;
    // Include all planned faults (`record.faults`), so that a fault is also reported if the run was
    // too short to ever inject it.
    let faults: BTreeSet<&String> = effective
        .keys()
        .chain(evidence.faults_idle.keys())
        .chain(evidence.faults_skipped.keys())
        .chain(&record.faults)
        .collect();
    let spans = record.history.fault_spans();
    for fault in faults {
        let count = effective.get(fault).copied().unwrap_or_default();
        // A network fault on links that carry no messages cannot have an effect, so do not require
        // one.
        if count == 0 && moot::targets_unused_links(fault, &spans, record) {
            continue;
        }
        if count < min_evidence.faults_of_each {
            let mut text = format!(
                "{fault} faults that took effect: {count} (min {})",
                min_evidence.faults_of_each
            );
            if let Some(reason) = evidence.skip_reasons.get(fault) {
                let _ = match evidence.faults_skipped.get(fault) {
                    Some(skipped) => write!(text, ", {skipped} skipped: {reason}"),
                    None => write!(text, ", abandoned: {reason}"),
                };
            }
            missed.push(text);
        }
    }
    missed
}

/// Gathers the evidence of a record.
///
/// * *Cross-observations*: results that show another client's effect. These are reads (including
///   transaction steps and compare-and-sets) of a value, last list element, set element or counter
///   that only other clients wrote; reads of balances that the client's own transfers since its
///   last read do not explain; grants of a lock or of permits that follow another client's; and
///   identifiers issued to any but the first client.
/// * *Overlap*: the fraction of operations that were pending at any time between the injection and
///   the healing of a fault that was not skipped.
/// * *Final reads*: successful reads (or, if the workload has none, grants and identifiers) that
///   were invoked after the last such fault was healed; without faults, in the last tenth of the
///   time until the last answer.
pub fn gather(record: &RunRecord) -> Evidence {
    let history = &record.history;
    let mut evidence = Evidence {
        cross_observations: count_cross_client_reads(history)
            + count_cross_counter_reads(history)
            + count_cross_balance_reads(history)
            + count_lock_handovers(history)
            + count_permit_handovers(history)
            + count_cross_client_ids(history)
            + crate::collections::log::count_cross_client_polls(history),
        concurrency_peak: concurrency_peak(history),
        ..Evidence::default()
    };
    for (kind, counts) in stats::counts(history) {
        evidence.operations.insert(kind.name().into(), counts);
        add_counts(&mut evidence.total, counts);
    }
    let mut spans = history.fault_spans();
    // These came before the workload, so they are no evidence of its behaviour under faults.
    spans.retain(|span| coverage::first_start_points(span).is_none());
    for span in spans.iter().filter(|it| !is_restoration(it)) {
        let tally = match (&span.skipped, span.bit) {
            (Some(_), _) => &mut evidence.faults_skipped,
            (None, Some(true)) => &mut evidence.faults_bitten,
            (None, Some(false)) => &mut evidence.faults_idle,
            // The record ends before it says whether this fault had an effect: see `ActiveFaults`.
            (None, None) => continue,
        };
        *tally.entry(span.fault.clone()).or_default() += 1;
    }
    evidence.skip_reasons = skip_reasons(&spans);
    let end = history.end().map_or(0, |end| end.time);
    let injected: Vec<&FaultSpan> = spans.iter().filter(|span| span.skipped.is_none()).collect();
    let faulty = fault_intervals(&injected, end);
    let overlaps = |call: &&Call| overlaps_fault(call, &faulty, end);
    let overlapping = history.calls().iter().filter(overlaps).count();
    evidence.overlap = overlapping as f64 / history.calls().len().max(1) as f64;
    evidence.calm = latency::count_undisturbed_operations(history, overlaps);
    evidence.latency = latency::summarize_latency(history);
    evidence.final_reads = count_final_reads(history, &injected);
    evidence.availability = availability::measure_availability(history, &spans);
    evidence.recoveries = recovery::measure_recovery_times(history, &spans);
    evidence.stood_still = history.standstills_covered(0, end, MachineStall::is_of_machine);
    evidence.waited_for_processor =
        history.standstills_covered(0, end, |stall| !stall.is_of_machine());
    evidence
}

/// Maps each fault name to the most frequent reason why such a fault was skipped or abandoned.
fn skip_reasons(spans: &[FaultSpan]) -> BTreeMap<String, String> {
    let mut counts: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for span in spans.iter().filter(|it| !is_restoration(it)) {
        let abandoned = span.shortfall().filter(|_| span.is_abandoned());
        let reason = span.skipped.as_deref().or(abandoned);
        if let Some(reason) = reason.filter(|reason| !reason.is_empty()) {
            *counts.entry((&span.fault, reason)).or_default() += 1;
        }
    }
    let mut by_count: Vec<_> = counts.into_iter().collect();
    by_count.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut reasons = BTreeMap::new();
    for ((fault, reason), _) in by_count {
        reasons
            .entry(fault.to_owned())
            .or_insert_with(|| reason.to_owned());
    }
    reasons
}

fn add_counts(total: &mut OutcomeCounts, more: OutcomeCounts) {
    total.ok += more.ok;
    total.fail += more.fail;
    total.info += more.info;
}

/// Counts the selects that returned a row for which `is_wanted(class, row)` is true.
fn count_selects_with_row(
    steps: &[TableStep],
    is_wanted: impl Fn(&Scalar, &Scalar) -> bool,
) -> u64 {
    let selects = steps.iter().filter(|step| match step {
        TableStep::Select {
            class,
            rows: Some(rows),
        } => rows.iter().any(|row| is_wanted(class, row)),
        _ => false,
    });
    selects.count() as u64
}

/// Counts the reads of a value that only other clients wrote.
fn count_cross_client_reads<'h>(history: &'h History) -> u64 {
    let mut writers: FxHashMap<(&Scalar, &Scalar), ValueWriters> = FxHashMap::default();
    for call in history.calls().iter().filter(|call| !call.is_fail()) {
        let mut wrote = |key: &'h Scalar, value: &'h Scalar| {
            let writers = writers
                .entry((key, value))
                .or_insert(ValueWriters::One(call.process));
            writers.add(call.process);
        };
        match &call.operation {
            Operation::Write { key, value } | Operation::Cas { key, to: value, .. } => {
                wrote(key, value);
            }
            Operation::Append { key, value } | Operation::Add { key, value } => wrote(key, value),
            Operation::TableTxn { steps } => {
                for step in steps {
                    if let TableStep::Insert { class, row } = step {
                        wrote(class, row);
                    }
                }
            }
            Operation::Txn { micros } => {
                for micro in micros {
                    if let MicroOp::Write { key, value } | MicroOp::Append { key, value } = micro {
                        wrote(key, value);
                    }
                }
            }
            _ => {}
        }
    }
    let crosses = |call: &Call, key: &Scalar, value: &Scalar| {
        let writers = writers.get(&(key, value));
        writers.is_some_and(|writers| writers.excludes_process(call.process))
    };
    let crossings = |call: &Call| match (&call.operation, &call.outcome) {
        (Operation::Read { key }, Outcome::Ok(Answer::Value(Some(value)))) => {
            u64::from(crosses(call, key, value))
        }
        (Operation::Members { key }, Outcome::Ok(Answer::Values(values))) => {
            u64::from(values.iter().any(|value| crosses(call, key, value)))
        }
        (Operation::Cas { key, from, .. }, Outcome::Ok(_)) => u64::from(crosses(call, key, from)),
        (Operation::TableTxn { .. }, Outcome::Ok(Answer::TableTxn(steps))) => {
            count_selects_with_row(steps, |class, row| crosses(call, class, row))
        }
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => {
            let steps = micros.iter().filter(|micro| match micro {
                MicroOp::Read { key, seen } => match seen {
                    ReadObservation::Value(value) => crosses(call, key, value),
                    // A list read counts as a read of its last element, because the append of that
                    // element created the version that was read.
                    ReadObservation::List(list) => {
                        list.last().is_some_and(|v| crosses(call, key, v))
                    }
                    ReadObservation::Nothing => false,
                },
                _ => false,
            });
            steps.count() as u64
        }
        _ => 0,
    };
    history.calls().iter().map(crossings).sum()
}

enum ValueWriters {
    One(u64),
    Many(BTreeSet<u64>),
}

impl ValueWriters {
    fn add(&mut self, process: u64) {
        match self {
            Self::One(first) if *first == process => {}
            Self::One(first) => *self = Self::Many([*first, process].into()),
            Self::Many(all) => {
                all.insert(process);
            }
        }
    }

    fn excludes_process(&self, process: u64) -> bool {
        match self {
            Self::One(first) => *first != process,
            Self::Many(all) => !all.contains(&process),
        }
    }
}

/// Counts the non-zero counter reads by clients that never incremented that counter.
fn count_cross_counter_reads(history: &History) -> u64 {
    let calls = history.calls().iter();
    let own: BTreeSet<(&Scalar, u64)> = calls
        .filter_map(|call| match &call.operation {
            Operation::Increment { key, .. } => Some((key, call.process)),
            _ => None,
        })
        .collect();
    let crosses = |call: &&Call| match (&call.operation, &call.outcome) {
        (Operation::Count { key }, Outcome::Ok(Answer::Value(Some(count)))) => {
            *count != Scalar::Int(0) && !own.contains(&(key, call.process))
        }
        _ => false,
    };
    history.calls().iter().filter(crosses).count() as u64
}

/// Counts the reads of bank balances that show another client's transfer: the balances changed
/// since the client's previous read in a way that its own transfers do not explain.
fn count_cross_balance_reads(history: &History) -> u64 {
    let mut known: FxHashMap<(&Scalar, u64), BTreeMap<&Scalar, i128>> = FxHashMap::default();
    let mut crossings = 0;
    for call in history.calls().iter().filter(|call| call.is_ok()) {
        match (&call.operation, &call.outcome) {
            (
                Operation::Transfer {
                    key,
                    from,
                    to,
                    amount,
                },
                _,
            ) => {
                if let Some(balances) = known.get_mut(&(key, call.process)) {
                    *balances.entry(from).or_default() -= i128::from(*amount);
                    *balances.entry(to).or_default() += i128::from(*amount);
                }
            }
            (Operation::Balances { key }, Outcome::Ok(Answer::Balances(balances))) => {
                let held = |balance: &Option<i64>| i128::from(balance.unwrap_or_default());
                let seen = balances
                    .iter()
                    .map(|(account, balance)| (account, held(balance)));
                let seen: BTreeMap<&Scalar, i128> = seen.collect();
                let expected = known.insert((key, call.process), seen.clone());
                crossings += u64::from(expected.is_some_and(|expected| expected != seen));
            }
            _ => {}
        }
    }
    crossings
}

/// Counts the identifiers that were issued to clients other than the client that received the first
/// identifier.
fn count_cross_client_ids(history: &History) -> u64 {
    let issued =
        |call: &&Call| call.is_ok() && matches!(call.operation, Operation::Generate { .. });
    let mut issued = history.calls().iter().filter(issued);
    let first = issued.next().map(|call| call.process);
    issued.filter(|call| Some(call.process) != first).count() as u64
}

fn count_lock_handovers(history: &History) -> u64 {
    let mut crossings = 0;
    for lock in holds::HoldTracker::from_history(history).locks {
        let pairs = lock.holds.iter().zip(lock.holds.iter().skip(1));
        crossings += pairs
            .filter(|(one, next)| one.process != next.process)
            .count() as u64;
    }
    crossings
}

/// Counts the grants of permits that follow a grant of the same semaphore to another client.
fn count_permit_handovers(history: &History) -> u64 {
    let mut last: FxHashMap<&Scalar, u64> = FxHashMap::default();
    let mut crossings = 0;
    for call in history.calls().iter().filter(|call| call.is_ok()) {
        if let Operation::AcquirePermits { key, .. } = &call.operation {
            let before = last.insert(key, call.process);
            crossings += u64::from(before.is_some_and(|before| before != call.process));
        }
    }
    crossings
}

fn concurrency_peak(history: &History) -> u64 {
    let mut changes: Vec<(u64, bool)> = Vec::new();
    for call in history.calls() {
        changes.push((call.invoked.index, true));
        changes.extend(call.completed.map(|stamp| (stamp.index, false)));
    }
    changes.sort_unstable();
    let (mut open, mut peak) = (0_u64, 0);
    for (_, begins) in changes {
        open = if begins {
            open + 1
        } else {
            open.saturating_sub(1)
        };
        peak = peak.max(open);
    }
    peak
}

fn overlaps_fault(call: &Call, fault_periods: &[(Nanos, Nanos)], history_end: Nanos) -> bool {
    let until = call.completed.map_or(history_end, |stamp| stamp.time);
    // Find the first fault period that has not ended when the call is invoked.
    let at = fault_periods.partition_point(|(_, to)| *to < call.invoked.time);
    fault_periods
        .get(at)
        .is_some_and(|(from, _)| *from <= until)
}

/// The intervals during which any fault was active, sorted and disjoint.
fn fault_intervals(injected: &[&FaultSpan], end: Nanos) -> Vec<(Nanos, Nanos)> {
    let mut spans: Vec<(Nanos, Nanos)> = injected
        .iter()
        .map(|span| (span.from, span.to.unwrap_or(end)))
        .collect();
    spans.sort_unstable();
    let mut merged: Vec<(Nanos, Nanos)> = Vec::new();
    for (from, to) in spans {
        match merged.last_mut() {
            Some(last) if from <= last.1 => last.1 = last.1.max(to),
            _ => merged.push((from, to)),
        }
    }
    merged
}

fn count_final_reads(history: &History, injected: &[&FaultSpan]) -> u64 {
    // No read is final while a fault is still active.
    if injected.iter().any(|span| span.to.is_none()) {
        return 0;
    }
    let healed = injected.iter().filter_map(|span| span.to).max();
    let has_reads = history.calls().iter().any(|it| it.operation.is_read_only());
    let wanted = history.calls().iter().filter(|call| match call.operation {
        _ if has_reads => call.operation.is_read_only(),
        Operation::Acquire { .. }
        | Operation::TryAcquire { .. }
        | Operation::AcquirePermits { .. }
        | Operation::Generate { .. }
        | Operation::Dequeue { .. }
        | Operation::Custom { .. } => true,
        _ => false,
    });
    let end = match wanted.clone().next_back() {
        // Its wait for a lease may fill the whole final phase.
        Some(last)
            if matches!(
                last.operation,
                Operation::Acquire { .. } | Operation::AcquirePermits { .. }
            ) =>
        {
            Some(last.invoked.time)
        }
        _ => history
            .calls()
            .iter()
            .filter_map(|it| Some(it.completed?.time))
            .max(),
    };
    let since = healed.unwrap_or(end.unwrap_or(0) / FINAL_PHASE_START.1 * FINAL_PHASE_START.0);
    wanted
        .filter(|it| it.is_ok() && it.invoked.time >= since)
        .count() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Checker;
    use crate::history::sequential_calls;

    #[test]
    fn no_minimum_applies_to_a_history_without_a_run() {
        let verdict = EvidenceChecker.check(&RunRecord::default(), Budget::default());
        assert_eq!(verdict.validity, tribunal_results::Validity::Valid);
    }

    #[test]
    fn a_system_that_never_answers_again_is_missed() {
        let missing =
            unmet_minimums(&gather(&RunRecord::default()), &RunRecord::default()).join("; ");
        assert!(
            missing.contains("final operations ok: 0 (min 1)"),
            "{missing}"
        );
    }

    #[test]
    fn a_wait_for_a_lock_at_the_end_hides_no_final_grant() {
        for (invoked, ending, expected) in [(950, "ok", 2), (950, "fail", 1), (1_900, "fail", 0)] {
            let text = format!(
                r#"{{"format":"tribunal-history","version":2}}
{{"index":0,"time":900,"process":0,"type":"invoke","f":"acquire","key":"a"}}
{{"index":1,"time":910,"process":0,"type":"ok","f":"acquire","key":"a"}}
{{"index":2,"time":{invoked},"process":1,"type":"invoke","f":"acquire","key":"b"}}
{{"index":3,"time":2000,"process":1,"type":"{ending}","f":"acquire","key":"b"}}"#
            );
            let journal = tribunal_results::history::journal::read(text.as_bytes()).unwrap();
            assert_eq!(count_final_reads(&journal.history, &[]), expected, "{text}");
        }
    }

    #[test]
    fn a_fault_that_was_planned_and_never_tried_is_missed() {
        let mut record = RunRecord {
            faults: vec!["kill".into()],
            ..RunRecord::default()
        };
        record.floor.faults_of_each = 1;
        let missing = |record: &RunRecord| unmet_minimums(&gather(record), record).join("; ");
        assert!(missing(&record).contains("kill faults that took effect: 0 (min 1)"));
        let mut history = String::from(r#"{"format":"tribunal-history","version":1}"#);
        for (id, reason) in ["busy", "no leader", "no leader"].iter().enumerate() {
            let (at, to) = (2 * id, 2 * id + 1);
            let _ = write!(
                history,
                r#"
{{"index":{at},"time":{at},"process":"nemesis","type":"invoke","f":"kill","value":{{"id":{id},"phase":"inject"}}}}
{{"index":{to},"time":{to},"process":"nemesis","type":"info","f":"kill","value":{{"id":{id},"phase":"injected","skipped":"{reason}"}}}}"#
            );
        }
        history.push('\n');
        let read = tribunal_results::history::journal::read(history.as_bytes());
        record.history = read.unwrap().history;
        let text = missing(&record);
        let expected = "kill faults that took effect: 0 (min 1), 3 skipped: no leader";
        assert!(text.contains(expected), "{text}");
        record.floor.faults_of_each = 0;
        assert!(!missing(&record).contains("kill"));
    }

    fn answered<const N: usize>(calls: [(u64, Operation, Answer); N]) -> History {
        let done = |(client, request, answer)| (client, request, Outcome::Ok(answer));
        sequential_calls(0, calls.map(done))
    }

    #[test]
    fn reads_within_transactions_are_cross_observations() {
        let read = |seen| MicroOp::Read {
            key: "x".into(),
            seen,
        };
        let write = MicroOp::Write {
            key: "x".into(),
            value: 1.into(),
        };
        let found = MicroOp::Read {
            key: "x".into(),
            seen: ReadObservation::Value(1.into()),
        };
        let request = [
            (1, vec![write.clone()], vec![write]),
            (1, vec![read(ReadObservation::Nothing)], vec![found.clone()]),
            (
                2,
                vec![read(ReadObservation::Nothing); 2],
                vec![found.clone(), found],
            ),
        ];
        let history = answered(request.map(|(process, micros, done)| {
            (process, Operation::Txn { micros }, Answer::Txn(done))
        }));
        assert_eq!(count_cross_client_reads(&history), 2);
    }

    #[test]
    fn set_reads_counter_reads_and_identifiers_are_cross_observations() {
        let key = || Scalar::from("x");
        let add = |value: i64| Operation::Add {
            key: key(),
            value: value.into(),
        };
        let (members, count) = (
            Operation::Members { key: key() },
            Operation::Count { key: key() },
        );
        let increment = Operation::Increment { key: key(), by: 2 };
        let generate = Operation::Generate { key: key() };
        let value = |value: i64| Answer::Value(Some(value.into()));
        let history = answered([
            (1, add(1), Answer::Done),
            (1, members.clone(), Answer::Values(vec![1.into()])),
            (2, members, Answer::Values(vec![1.into()])),
            (2, count.clone(), value(0)),
            (1, increment, Answer::Done),
            (1, count.clone(), value(2)),
            (2, count, value(2)),
            (1, generate.clone(), value(7)),
            (1, generate.clone(), value(8)),
            (2, generate, value(9)),
        ]);
        let crossed = [
            count_cross_client_reads,
            count_cross_counter_reads,
            count_cross_client_ids,
        ]
        .map(|count_in| count_in(&history));
        assert_eq!(crossed, [1, 1, 1]);
    }

    #[test]
    fn balances_that_only_others_can_have_changed_count_too() {
        let read = |one: i64, two: i64| {
            let balances = vec![(1.into(), Some(one)), (2.into(), Some(two))];
            (
                Operation::Balances { key: "b".into() },
                Answer::Balances(balances),
            )
        };
        let pay = |amount| {
            let transfer = Operation::Transfer {
                key: "b".into(),
                from: 1.into(),
                to: 2.into(),
                amount,
            };
            (transfer, Answer::Done)
        };
        let steps = [
            (1, read(10, 10)),
            (1, pay(3)),
            (1, read(7, 13)), // its own
            (2, read(7, 13)), // its first
            (2, pay(1)),
            (1, read(6, 14)), // the other's
            (2, read(6, 14)), // its own
        ];
        let history =
            answered(steps.map(|(process, (request, answer))| (process, request, answer)));
        assert_eq!(count_cross_balance_reads(&history), 1);
    }

    #[test]
    fn adjacent_faults_form_one_interval() {
        let span = |from, to| FaultSpan {
            fault: "kill".into(),
            from,
            to,
            ..FaultSpan::default()
        };
        let spans = [
            span(5, Some(9)),
            span(0, Some(3)),
            span(2, Some(5)),
            span(20, None),
        ];
        let spans: Vec<&FaultSpan> = spans.iter().collect();
        assert_eq!(fault_intervals(&spans, 30), [(0, 9), (20, 30)]);
    }
}
