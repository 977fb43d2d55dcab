//! Counters that are incremented by one.
//!
//! Increments take effect as late as possible: when they return, or earlier if a returning read
//! needs them. Then the one that returns first is chosen, and indeterminate ones are the last. So
//! the count is always the smallest possible one, which leaves the most possibilities for later. A
//! read must return at least the count at its call, and at most what can be reached at its return.
//! That is sufficient, since the count takes every value in between.

use std::cmp::Reverse;

use tribunal_results::OperationKind;

use super::{
    ExactFinding, ExactOutcome, LinearizabilityMonitor, PendingByReturn, SentencePart, outcome,
    run_monitor,
};
use crate::findings::explain;
use crate::history::normal::{OPEN, OUTSIDE, ObjectHistory, ObjectOperation};

const NAME: &str = "not-linearizable";
/// How many increments are listed if all of them together are too few.
const LISTED_MAX: usize = 24;

/// Decides a counter. `None` if it is incremented by anything but one.
pub(super) fn decide(object: &ObjectHistory) -> Option<ExactOutcome> {
    let unit = |row: &ObjectOperation| row.kind == OperationKind::Count || row.argument == 1;
    if !object.rows().all(|row| unit(&row)) {
        return None;
    }
    let mut counter = CounterMonitor::default();
    run_monitor(&mut counter, object);
    let wrong = counter.wrong.and_then(|at| object.row(at));
    Some(outcome(wrong.map(|read| explain(object, &read))))
}

/// Monitors a counter event by event.
#[derive(Clone, Debug, Default)]
pub struct CounterMonitor {
    /// The smallest possible count.
    count: u32,
    increments: PendingByReturn,
    /// Open reads that will return less than the count was at their call.
    doomed: Vec<usize>,
    /// The first read without a linearization.
    wrong: Option<usize>,
}

impl LinearizabilityMonitor for CounterMonitor {
    #[inline]
    fn called(&mut self, _object: &ObjectHistory, at: usize, row: &ObjectOperation) {
        if row.kind == OperationKind::Increment {
            self.increments.called(at, row.ret);
        } else if row.answer == OUTSIDE || row.answer < self.count {
            self.doomed.push(at);
        }
    }

    #[inline]
    fn returned(&mut self, _object: &ObjectHistory, at: usize, row: &ObjectOperation) {
        if row.kind == OperationKind::Increment {
            self.count += u32::from(self.increments.returned(at));
            return;
        }
        if self.doomed.contains(&at) {
            self.wrong = Some(at);
            return;
        }
        while self.count < row.answer {
            if !self.increments.take() {
                self.wrong = Some(at);
                return;
            }
            self.count += 1;
        }
    }

    fn decided(&self) -> bool {
        self.wrong.is_some()
    }
}

/// A read and the increments after it, which contradict another read.
struct CountBound {
    /// `None` stands for the initial value.
    other: Option<ObjectOperation>,
    between: usize,
    /// The increments that prove a lower bound, or the first few that an upper bound allows.
    increments: Vec<u32>,
}

fn explain(object: &ObjectHistory, read: &ObjectOperation) -> ExactFinding {
    if read.answer == OUTSIDE {
        let words = "{}: a counter that starts at 0 and only goes up never has this value";
        return ExactFinding::new(
            NAME,
            vec![read.place],
            words,
            [SentencePart::Whose(read.place)],
        );
    }
    if let Some(bound) = lower(object, read) {
        let words = "{}, but the count was higher before this read began";
        let between = match bound.other {
            Some(_) => "{} happened entirely between the two reads",
            None => "{} had been acknowledged before it",
        };
        return describe(read, bound, words, between);
    }
    if let Some(bound) = upper(object, read) {
        let words = "{}, but the count cannot have been that high yet";
        let between = match bound.other {
            Some(_) => "At most {} can have happened between the two reads",
            None => "At most {} can have happened before it returned",
        };
        return describe(read, bound, words, between);
    }
    // Several reads contradict each other: list all calls before the return.
    let end = read.ret;
    let rows = object.rows().filter(|row| row.call < end);
    let calls = rows.map(|row| row.place).collect();
    let words = "{}: no order of the increments gives this count and those of earlier reads";
    ExactFinding::new(NAME, calls, words, [SentencePart::Whose(read.place)])
}

fn describe(
    read: &ObjectOperation,
    bound: CountBound,
    words: &'static str,
    between: &'static str,
) -> ExactFinding {
    let mut calls = vec![read.place];
    calls.extend(bound.other.map(|other| other.place));
    calls.extend(&bound.increments);
    let told = ExactFinding::new(NAME, calls, words, [SentencePart::Whose(read.place)]);
    told.fact(
        between,
        [SentencePart::Value(explain::count(
            bound.between,
            "increment",
        ))],
    )
}

/// Finds an earlier read from which the increments entirely between both exceed this read's answer.
/// Chooses the one that needs the fewest increments.
fn lower(object: &ObjectHistory, read: &ObjectOperation) -> Option<CountBound> {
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
    let mut consider = |needed: usize, counted: usize, other| {
        if needed <= counted && best.is_none_or(|(least, _)| needed < least) {
            best = Some((needed, other));
        }
    };
    let mut counted = 0;
    for other in others {
        counted += between
            .get(counted..)
            .unwrap_or_default()
            .iter()
            .take_while(|row| row.call > other.ret)
            .count();
        let needed = (i64::from(read.answer) + 1 - i64::from(other.answer)).max(0);
        consider(needed as usize, counted, Some(other));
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

/// Finds a read from which the increments that can lie between do not reach this read's answer.
fn upper(object: &ObjectHistory, read: &ObjectOperation) -> Option<CountBound> {
    let possible = |since: u32| {
        object
            .rows()
            .filter(move |row| row.kind == OperationKind::Increment && row.call < read.ret)
            .filter(move |row| row.ret > since)
    };
    // These are the increments called before this return, without those that had returned before
    // the other read was called.
    let called = possible(0).count();
    let mut rets: Vec<u32> = possible(0).map(|row| row.ret).collect();
    rets.sort_unstable();
    let others = object
        .rows()
        .filter(|row| row.kind == OperationKind::Count && row.ret != OPEN && row.call < read.ret);
    let mut best: Option<(usize, Option<ObjectOperation>)> = None;
    let mut consider = |possible: usize, base: u32, other| {
        let short = base as usize + possible < read.answer as usize;
        if short && best.is_none_or(|(least, _)| possible < least) {
            best = Some((possible, other));
        }
    };
    for other in others.filter(|other| other.place != read.place) {
        let gone = rets.partition_point(|ret| *ret < other.call);
        consider(called - gone, other.answer, Some(other));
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
