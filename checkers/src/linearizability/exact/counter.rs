//! Decides linearizability for counters that are only incremented by one.
//!
//! Increments take effect as late as possible: when they return, or earlier if a returning read
//! needs them. In that case the increment that returns first is chosen, and indeterminate ones
//! last. So the count is always the smallest possible, which keeps the most options open. A read
//! must return at least the count at its call, and at most the count that is reachable at its
//! return. That is sufficient, because the count takes every value in between.

use std::cmp::Reverse;

use tribunal_results::OperationKind;

use super::{
    ExactFinding, ExactOutcome, LinearizabilityMonitor, PendingByReturn, SentencePart, run_monitor,
    to_outcome,
};
use crate::findings::explain;
use crate::history::normal::{OPEN, OUTSIDE, ObjectHistory, ObjectOperation};

const NAME: &str = "not-linearizable";
/// The maximum number of increments that are listed for a read whose count is too high.
const LISTED_MAX: usize = 24;

/// Checks whether a counter is linearizable. Returns `None` if any increment is not by exactly 1.
pub(super) fn check_counter(object: &ObjectHistory) -> Option<ExactOutcome> {
    let is_supported =
        |row: &ObjectOperation| row.kind == OperationKind::Count || row.argument == 1;
    if !object.rows().all(|row| is_supported(&row)) {
        return None;
    }
    let mut counter = CounterMonitor::default();
    run_monitor(&mut counter, object);
    let violation = counter.violation.and_then(|index| object.row(index));
    Some(to_outcome(
        violation.map(|read| explain_wrong_count(object, &read)),
    ))
}

/// Monitors a counter event by event.
#[derive(Clone, Debug, Default)]
pub struct CounterMonitor {
    /// The smallest possible count.
    count: u32,
    increments: PendingByReturn,
    /// Pending reads that will return less than the minimum count at their call.
    stale_reads: Vec<usize>,
    /// The first read without a linearization.
    violation: Option<usize>,
}

impl LinearizabilityMonitor for CounterMonitor {
    #[inline]
    fn called(&mut self, _object: &ObjectHistory, index: usize, row: &ObjectOperation) {
        if row.kind == OperationKind::Increment {
            self.increments.record_call(index, row.ret);
        } else if row.answer == OUTSIDE || row.answer < self.count {
            // This read is a violation: its result is already below the count, which never decreases.
            self.stale_reads.push(index);
        }
    }

    #[inline]
    fn returned(&mut self, _object: &ObjectHistory, index: usize, row: &ObjectOperation) {
        if row.kind == OperationKind::Increment {
            // The increment takes effect now, unless it was applied earlier to explain a read.
            self.count += u32::from(self.increments.record_return(index));
            return;
        }
        if self.stale_reads.contains(&index) {
            self.violation = Some(index);
            return;
        }
        // The read saw more than the minimum, so pending increments must have taken effect early.
        while self.count < row.answer {
            if !self.increments.apply_earliest() {
                self.violation = Some(index);
                return;
            }
            self.count += 1;
        }
    }

    fn decided(&self) -> bool {
        self.violation.is_some()
    }
}

/// A lower or upper bound on the count that a read violates. It follows from the result of another
/// read and the increments between the two reads.
struct CountBound {
    /// The other read, or `None` for the initial value.
    other: Option<ObjectOperation>,
    between: usize,
    /// The history indices of the increments to list in the counterexample. For a lower bound,
    /// these are the increments that prove it. For an upper bound, they are the first few that may
    /// have taken effect.
    increments: Vec<u32>,
}

fn explain_wrong_count(object: &ObjectHistory, read: &ObjectOperation) -> ExactFinding {
    if read.answer == OUTSIDE {
        let template = "{read_and_result}, which is impossible for a counter that starts at 0 and is only incremented";
        return ExactFinding::new(
            NAME,
            vec![read.place],
            template,
            [SentencePart::Whose(read.place)],
        );
    }
    if let Some(bound) = find_lower_bound(object, read) {
        let template =
            "{read_and_result}, but the count was already higher before this read was invoked";
        let fact = match bound.other {
            Some(_) => "{n_increments} happened entirely between the two reads",
            None => "{n_increments} had been acknowledged before the read",
        };
        return describe_bound(read, bound, template, fact);
    }
    if let Some(bound) = find_upper_bound(object, read) {
        let template = "{read_and_result}, but the count cannot have been that high yet";
        let fact = match bound.other {
            Some(_) => "At most {n_increments} can have happened between the two reads",
            None => "At most {n_increments} can have happened before the read returned",
        };
        return describe_bound(read, bound, template, fact);
    }
    // No pair of reads proves the violation, so list all calls that were invoked before this read
    // returned.
    let end = read.ret;
    let rows = object.rows().filter(|row| row.call < end);
    let calls = rows.map(|row| row.place).collect();
    let template = "{read_and_result}: no order of the increments explains both this read and the earlier reads";
    ExactFinding::new(NAME, calls, template, [SentencePart::Whose(read.place)])
}

fn describe_bound(
    read: &ObjectOperation,
    bound: CountBound,
    template: &'static str,
    fact_template: &'static str,
) -> ExactFinding {
    let mut calls = vec![read.place];
    calls.extend(bound.other.map(|other| other.place));
    calls.extend(&bound.increments);
    let finding = ExactFinding::new(NAME, calls, template, [SentencePart::Whose(read.place)]);
    finding.with_fact(
        fact_template,
        [SentencePart::Value(explain::pluralize(
            bound.between,
            "increment",
        ))],
    )
}

/// Tries to prove that the result of `read` is too low. Looks for an earlier read whose result,
/// plus the number of increments that ran entirely between the two reads, exceeds the result of
/// `read`. Prefers the proof with the fewest increments.
fn find_lower_bound(object: &ObjectHistory, read: &ObjectOperation) -> Option<CountBound> {
    // Go backward from the call of the read, and count the increments after each other read.
    let mut between: Vec<ObjectOperation> = object
        .rows()
        .filter(|row| row.kind == OperationKind::Increment && row.ret < read.call)
        .collect();
    between.sort_unstable_by_key(|row| Reverse(row.call));
    let mut others: Vec<ObjectOperation> = object
        .rows()
        .filter(|row| {
            row.kind == OperationKind::Count && row.ret < read.call && row.answer != OUTSIDE
        })
        .collect();
    others.sort_unstable_by_key(|row| Reverse(row.ret));
    let mut best: Option<(usize, Option<ObjectOperation>)> = None;
    let mut consider = |needed: usize, available: usize, other| {
        if needed <= available && best.is_none_or(|(least, _)| needed < least) {
            best = Some((needed, other));
        }
    };
    let mut available = 0;
    for other in others {
        available += between
            .get(available..)
            .unwrap_or_default()
            .iter()
            .take_while(|row| row.call > other.ret)
            .count();
        // The number of increments needed to raise the other read's result above the result of
        // `read`.
        let needed = (i64::from(read.answer) + 1 - i64::from(other.answer)).max(0);
        consider(needed as usize, available, Some(other));
    }
    consider(read.answer as usize + 1, between.len(), None);
    let (needed, other) = best?;
    let increments = between.iter().take(needed).map(|row| row.place).collect();
    Some(CountBound {
        other,
        between: needed,
        increments,
    })
}

/// Tries to prove that the result of `read` is too high. Looks for another read whose result, plus
/// the number of increments that may have taken effect between the two reads, is still below the
/// result of `read`.
fn find_upper_bound(object: &ObjectHistory, read: &ObjectOperation) -> Option<CountBound> {
    let possible = |since: u32| {
        object
            .rows()
            .filter(move |row| row.kind == OperationKind::Increment && row.call < read.ret)
            .filter(move |row| row.ret > since)
    };
    // An increment can lie between the reads if it was called before this one returned, and had not
    // returned before the other one was called.
    let called = possible(0).count();
    let mut return_times: Vec<u32> = possible(0).map(|row| row.ret).collect();
    return_times.sort_unstable();
    let others = object
        .rows()
        .filter(|row| row.kind == OperationKind::Count && row.ret != OPEN && row.call < read.ret);
    let mut best: Option<(usize, Option<ObjectOperation>)> = None;
    let mut consider = |possible: usize, base: u32, other| {
        let is_too_low = base as usize + possible < read.answer as usize;
        if is_too_low && best.is_none_or(|(least, _)| possible < least) {
            best = Some((possible, other));
        }
    };
    for other in others.filter(|other| other.place != read.place) {
        let completed_before = return_times.partition_point(|ret| *ret < other.call);
        consider(called - completed_before, other.answer, Some(other));
    }
    consider(called, 0, None);
    let (between, other) = best?;
    let increments = possible(other.map_or(0, |other| other.call));
    let increments = increments.map(|row| row.place).take(LISTED_MAX).collect();
    Some(CountBound {
        other,
        between,
        increments,
    })
}
