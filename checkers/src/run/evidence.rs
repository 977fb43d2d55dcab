//! `evidence`: the run did enough for a pass to mean something.

mod availability;
mod moot;
mod pace;
pub(crate) mod recovery;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use rustc_hash::FxHashMap;
use tribunal_results::verdict::OutcomeCounts;
use tribunal_results::{
    Answer, Call, Evidence, FaultSpan, History, MachineStall, MicroOp, Nanos, Operation, Outcome,
    ReadObservation, RunRecord, Scalar, TableStep, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::locks::holds;
use crate::run::stats;

earlier_names!(run::evidence);

define_checker! {
    EvidenceChecker, "evidence";
    about: "the run had at least the operations, observations and faults that the plan requires",
    anomalies: &[],
    blind_to: "whether answers are correct; effects of faults that their proof does not count",
    check: check_record,
}

/// Without faults, operations count as final if they are invoked after this share of the time until
/// the last answer. The time that nodes take to stop does not matter.
const FINAL_SHARE: (Nanos, Nanos) = (9, 10);

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let evidence = gather(record);
    let missed = missed(&evidence, record);
    let verdict = if !record.is_run {
        let operations = explain::count(evidence.total.total() as usize, "operation");
        let text = format!("{operations}; no minimum applies, since only a history was given");
        Verdict::valid(NAME, text)
    } else if missed.is_empty() {
        Verdict::valid(NAME, summary(&evidence))
    } else {
        Verdict::unknown(
            NAME,
            "insufficient",
            format!("not enough evidence: {}", missed.join("; ")),
        )
    };
    verdict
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

fn summary(evidence: &Evidence) -> String {
    format!(
        "{} ok, {} saw another client's effect, up to {} at once, {} took effect",
        explain::count(evidence.total.ok as usize, "operation"),
        evidence.cross_observations,
        evidence.concurrency_peak,
        explain::count(
            evidence.faults_bitten.values().sum::<u64>() as usize,
            "fault"
        ),
    )
}

/// The minimums that were not reached, each with its figures.
fn missed(evidence: &Evidence, record: &RunRecord) -> Vec<String> {
    let floor = &record.floor;
    let mut missed = Vec::new();
    let mut ask = |what: String, have: u64, least: u64| {
        if have < least {
            missed.push(format!("{what} {have} (min {least})"));
        }
    };
    ask(
        "operations ok:".into(),
        evidence.total.ok,
        floor.ok_operations,
    );
    ask(
        "answers that showed another client's effect, or cross-observations:".into(),
        evidence.cross_observations,
        floor.cross_observations,
    );
    ask(
        "concurrent operations:".into(),
        evidence.concurrency_peak,
        floor.concurrency,
    );
    ask(
        "final operations ok:".into(),
        evidence.final_reads,
        floor.final_reads,
    );
    let bitten = &evidence.faults_bitten;
    // This includes faults that the run was too short to inject.
    let faults: BTreeSet<&String> = bitten
        .keys()
        .chain(evidence.faults_idle.keys())
        .chain(evidence.faults_skipped.keys())
        .chain(&record.faults)
        .collect();
    let spans = record.history.fault_spans();
    for fault in faults {
        let bit = bitten.get(fault).copied().unwrap_or_default();
        if bit == 0 && moot::is_moot(fault, &spans, record) {
            continue;
        }
        if bit < floor.faults_of_each {
            let mut text = format!(
                "{fault} faults that took effect: {bit} (min {})",
                floor.faults_of_each
            );
            if let Some(why) = evidence.skip_reasons.get(fault) {
                let skipped = evidence.faults_skipped.get(fault).copied();
                let _ = write!(text, ", {} skipped: {why}", skipped.unwrap_or_default());
            }
            missed.push(text);
        }
    }
    missed
}

/// Gathers the evidence of a record.
///
/// * *Cross-observations*: reads (also as steps of transactions, and compare-and-sets) that found
///   a value, or a list whose last element, only other clients had written, or a set with an
///   element that only others had added, or a counter that only others had incremented; reads of
///   balances that the client's own transfers since its last read do not explain; holds of a lock or
///   permits of a semaphore that follow another client's; identifiers given to others than the first
///   client.
/// * *Overlap*: the share of operations that were outstanding at any time between the injection and
///   the healing of a fault that was not skipped.
/// * *Final reads*: successful reads, or if there are none grants and identifiers, that were
///   invoked after the last such fault was healed; without faults, in the last tenth of the time
///   until the last answer.
pub fn gather(record: &RunRecord) -> Evidence {
    let history = &record.history;
    let mut evidence = Evidence {
        cross_observations: cross_reads(history)
            + cross_counts(history)
            + cross_balances(history)
            + cross_holds(history)
            + cross_permits(history)
            + cross_identifiers(history)
            + crate::collections::log::cross_polls(history),
        concurrency_peak: concurrency_peak(history),
        ..Evidence::default()
    };
    for (kind, counts) in stats::counts(history) {
        evidence.operations.insert(kind.name().into(), counts);
        add(&mut evidence.total, counts);
    }
    let spans = history.fault_spans();
    for span in &spans {
        let tally = match (&span.skipped, span.bit) {
            (Some(_), _) => &mut evidence.faults_skipped,
            (None, Some(true)) => &mut evidence.faults_bitten,
            (None, Some(false)) => &mut evidence.faults_idle,
            // The record ends before the effect was known.
            (None, None) => continue,
        };
        *tally.entry(span.fault.clone()).or_default() += 1;
    }
    evidence.skip_reasons = skip_reasons(&spans);
    let end = history.end().map_or(0, |end| end.time);
    let installed: Vec<&FaultSpan> = spans.iter().filter(|span| span.skipped.is_none()).collect();
    let faulty = merged(&installed, end);
    let overlaps = |call: &&Call| overlaps(call, &faulty, end);
    let overlapping = history.calls().iter().filter(overlaps).count();
    evidence.overlap = overlapping as f64 / history.calls().len().max(1) as f64;
    evidence.calm = pace::count_undisturbed_operations(history, overlaps);
    evidence.latency = pace::latency(history);
    evidence.final_reads = final_reads(history, &installed);
    evidence.availability = availability::gather(history, &spans);
    evidence.recoveries = recovery::gather(history, &spans);
    evidence.stood_still = history.standstills_covered(0, end, MachineStall::is_of_machine);
    evidence.waited_for_processor =
        history.standstills_covered(0, end, |still| !still.is_of_machine());
    evidence
}

/// The most frequent reason for which faults of each name were skipped.
fn skip_reasons(spans: &[FaultSpan]) -> BTreeMap<String, String> {
    let mut counts: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for span in spans {
        if let Some(why) = span.skipped.as_deref().filter(|why| !why.is_empty()) {
            *counts.entry((&span.fault, why)).or_default() += 1;
        }
    }
    let mut by_count: Vec<_> = counts.into_iter().collect();
    by_count.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let mut reasons = BTreeMap::new();
    for ((fault, why), _) in by_count {
        reasons
            .entry(fault.to_owned())
            .or_insert_with(|| why.to_owned());
    }
    reasons
}

fn add(total: &mut OutcomeCounts, more: OutcomeCounts) {
    total.ok += more.ok;
    total.fail += more.fail;
    total.info += more.info;
}

/// How many selects found a wanted row.
fn found_rows(steps: &[TableStep], is_wanted: impl Fn(&Scalar, &Scalar) -> bool) -> u64 {
    let selects = steps.iter().filter(|step| match step {
        TableStep::Select {
            class,
            rows: Some(rows),
        } => rows.iter().any(|row| is_wanted(class, row)),
        _ => false,
    });
    selects.count() as u64
}

fn cross_reads<'h>(history: &'h History) -> u64 {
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
        writers.is_some_and(|writers| writers.exclude(call.process))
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
            found_rows(steps, |class, row| crosses(call, class, row))
        }
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => {
            let steps = micros.iter().filter(|micro| match micro {
                MicroOp::Read { key, seen } => match seen {
                    ReadObservation::Value(value) => crosses(call, key, value),
                    // The last element identifies the version.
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

    fn exclude(&self, process: u64) -> bool {
        match self {
            Self::One(first) => *first != process,
            Self::Many(all) => !all.contains(&process),
        }
    }
}

/// Reads of counters that are not 0, by clients that never incremented them.
fn cross_counts(history: &History) -> u64 {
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

/// Reads of balances that differ from the client's last read by more than its own transfers.
fn cross_balances(history: &History) -> u64 {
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

fn cross_identifiers(history: &History) -> u64 {
    let given = |call: &&Call| call.is_ok() && matches!(call.operation, Operation::Generate { .. });
    let mut given = history.calls().iter().filter(given);
    let first = given.next().map(|call| call.process);
    given.filter(|call| Some(call.process) != first).count() as u64
}

fn cross_holds(history: &History) -> u64 {
    let mut crossings = 0;
    for lock in holds::HoldTracker::of(history).locks {
        let pairs = lock.holds.iter().zip(lock.holds.iter().skip(1));
        crossings += pairs
            .filter(|(one, next)| one.process != next.process)
            .count() as u64;
    }
    crossings
}

/// Grants of permits that follow a grant of the same semaphore to another client.
fn cross_permits(history: &History) -> u64 {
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

fn overlaps(call: &Call, faulty: &[(Nanos, Nanos)], end: Nanos) -> bool {
    let until = call.completed.map_or(end, |stamp| stamp.time);
    // The first interval that has not ended when the call begins.
    let at = faulty.partition_point(|(_, to)| *to < call.invoked.time);
    faulty.get(at).is_some_and(|(from, _)| *from <= until)
}

/// The intervals during which any fault was active: sorted, without overlap.
fn merged(installed: &[&FaultSpan], end: Nanos) -> Vec<(Nanos, Nanos)> {
    let mut spans: Vec<(Nanos, Nanos)> = installed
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

fn final_reads(history: &History, installed: &[&FaultSpan]) -> u64 {
    if installed.iter().any(|span| span.to.is_none()) {
        return 0;
    }
    let healed = installed.iter().filter_map(|span| span.to).max();
    let answers = history.calls().iter().filter_map(|call| call.completed);
    let last = answers.map(|stamp| stamp.time).max().unwrap_or(0);
    let since = healed.unwrap_or(last / FINAL_SHARE.1 * FINAL_SHARE.0);
    let answered = |wanted: fn(&Operation) -> bool| {
        let late = |call: &&Call| call.is_ok() && call.invoked.time >= since;
        history
            .calls()
            .iter()
            .filter(late)
            .filter(|call| wanted(&call.operation))
            .count() as u64
    };
    let read = |operation: &Operation| match operation {
        Operation::Txn { micros } => micros.iter().all(|m| matches!(m, MicroOp::Read { .. })),
        Operation::TableTxn { steps } => {
            let mut steps = steps.iter();
            steps.all(|step| matches!(step, TableStep::Select { .. }))
        }
        other => !other.kind().mutates(),
    };
    if history.calls().iter().any(|call| read(&call.operation)) {
        return answered(read);
    }
    answered(|operation| {
        matches!(
            operation,
            Operation::Acquire { .. }
                | Operation::TryAcquire { .. }
                | Operation::AcquirePermits { .. }
                | Operation::Generate { .. }
                | Operation::Custom { .. }
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Checker;
    use crate::history::sequential_calls;

    #[test]
    fn a_mere_history_is_never_too_little() {
        let verdict = EvidenceChecker.check(&RunRecord::default(), Budget::default());
        assert_eq!(verdict.validity, tribunal_results::Validity::Valid);
    }

    #[test]
    fn a_system_that_never_answers_again_is_missed() {
        let missing = missed(&gather(&RunRecord::default()), &RunRecord::default()).join("; ");
        assert!(
            missing.contains("final operations ok: 0 (min 1)"),
            "{missing}"
        );
    }

    #[test]
    fn a_fault_that_was_planned_and_never_tried_is_missed() {
        let mut record = RunRecord {
            faults: vec!["kill".into()],
            ..RunRecord::default()
        };
        record.floor.faults_of_each = 1;
        let missing = |record: &RunRecord| missed(&gather(record), record).join("; ");
        assert!(missing(&record).contains("kill faults that took effect: 0 (min 1)"));
        let mut history = String::from(r#"{"format":"tribunal-history","version":1}"#);
        for (id, why) in ["busy", "no leader", "no leader"].iter().enumerate() {
            let (at, to) = (2 * id, 2 * id + 1);
            let _ = write!(
                history,
                r#"
{{"index":{at},"time":{at},"process":"nemesis","type":"invoke","f":"kill","value":{{"id":{id},"phase":"inject"}}}}
{{"index":{to},"time":{to},"process":"nemesis","type":"info","f":"kill","value":{{"id":{id},"phase":"injected","skipped":"{why}"}}}}"#
            );
        }
        history.push('\n');
        let read = tribunal_results::journal::read(history.as_bytes());
        record.history = read.unwrap().history;
        let text = missing(&record);
        let expected = "kill faults that took effect: 0 (min 1), 3 skipped: no leader";
        assert!(text.contains(expected), "{text}");
        record.floor.faults_of_each = 0;
        assert!(!missing(&record).contains("kill"));
    }

    fn answered<const N: usize>(calls: [(u64, Operation, Answer); N]) -> History {
        let done = |(client, asked, answer)| (client, asked, Outcome::Ok(answer));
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
        let asked = [
            (1, vec![write.clone()], vec![write]),
            (1, vec![read(ReadObservation::Nothing)], vec![found.clone()]),
            (
                2,
                vec![read(ReadObservation::Nothing); 2],
                vec![found.clone(), found],
            ),
        ];
        let history = answered(asked.map(|(process, micros, done)| {
            (process, Operation::Txn { micros }, Answer::Txn(done))
        }));
        assert_eq!(cross_reads(&history), 2);
    }

    #[test]
    fn what_others_added_incremented_or_were_given_counts_too() {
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
        let crossed = [cross_reads, cross_counts, cross_identifiers].map(|of| of(&history));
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
        let history = answered(steps.map(|(process, (asked, answer))| (process, asked, answer)));
        assert_eq!(cross_balances(&history), 1);
    }

    #[test]
    fn faults_that_touch_are_one_stretch() {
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
        assert_eq!(merged(&spans, 30), [(0, 9), (20, 30)]);
    }
}
