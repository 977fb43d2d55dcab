//! `counter`: each read returns at least the sum that was certainly added before it, and at most
//! the sum that may have been added before it returned. Counters that only grow never decrease.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use rustc_hash::FxHashMap;
use serde_json::{Value as Json, json};
use tribunal_results::verdict::proof::{Proof, Quantity};
use tribunal_results::{
    Answer, Assumptions, Call, History, Operation, OperationKind, Outcome, Scalar, Verdict,
};

use crate::checker::define_checker;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, ObjectFold, PerObjectFold, RankedFindings};

earlier_names!(collections::counter);

define_checker! {
    CounterChecker, "counter";
    about: "each read of a counter is between the sum that was certainly added and the sum that may \
        have been added (Jepsen's `counter`), and never decreases if nothing is subtracted",
    anomalies: &ANOMALIES,
    blind_to: "values within the bounds that no subset of the increments adds up to; how much a counter \
        must have grown between two reads",
    check: |record, _| judge(&record.history, &record.assume),
    fold: |assume, _| Box::new(PerObjectFold::<CounterFold>::new(judge, assume)),
}

const ANOMALIES: [&str; 2] = ["out-of-bounds", "non-monotonic-count"];

fn judge(history: &History, _: &Assumptions) -> Verdict {
    let mut account = CounterTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    let kinds = [OperationKind::Increment, OperationKind::Count];
    for (key, calls) in tally::by_key(history, &kinds) {
        account.take(key, &calls, &mut findings);
    }
    account.verdict(findings)
}

/// A read, with the smallest and the largest value that it can return.
struct CounterRead<'a> {
    call: &'a Call,
    lower: i128,
    value: Option<i64>,
    upper: i128,
    /// The largest value that had been returned when it was invoked.
    floor: i64,
}

impl CounterRead<'_> {
    /// What it returned, if that is within its bounds.
    fn sound(&self) -> Option<i64> {
        let within = |value: &i64| (self.lower..=self.upper).contains(&i128::from(*value));
        self.value.filter(within)
    }
}

/// What a read returned; `None` if that is no number.
fn number(answer: &Answer) -> Option<i64> {
    match answer {
        // A counter that was never incremented may not exist.
        Answer::Value(None) => Some(0),
        Answer::Value(Some(Scalar::Int(value))) => Some(*value),
        _ => None,
    }
}

/// Sums of the increments that began and that were acknowledged, positive and negative ones apart.
struct IncrementSums {
    asked: [i128; 2],
    acknowledged: [i128; 2],
    largest: i64,
    /// Increments that may have taken effect.
    increments: usize,
    /// Whether none of them subtracts.
    grows: bool,
}

impl Default for IncrementSums {
    fn default() -> Self {
        Self {
            asked: [0; 2],
            acknowledged: [0; 2],
            largest: i64::MIN,
            increments: 0,
            grows: true,
        }
    }
}

/// What had been acknowledged when a call was invoked, and the largest value returned.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CounterSnapshot {
    acknowledged: [i128; 2],
    floor: i64,
}

impl IncrementSums {
    /// Processes an invocation. `None` if the completion does not matter.
    fn begin(&mut self, call: &Call) -> Option<CounterSnapshot> {
        if call.is_fail() {
            return None;
        }
        let acknowledged = self.acknowledged;
        if let Operation::Increment { by, .. } = call.operation {
            self.asked[usize::from(by < 0)] += i128::from(by);
            self.increments += 1;
            self.grows &= by >= 0;
        }
        let floor = self.largest;
        call.is_ok().then_some(CounterSnapshot {
            acknowledged,
            floor,
        })
    }

    /// Processes a completion. Returns the bounds if the call is a read.
    fn end<'a>(&mut self, call: &'a Call, before: &CounterSnapshot) -> Option<CounterRead<'a>> {
        match (&call.operation, &call.outcome) {
            (Operation::Increment { by, .. }, _) => {
                self.acknowledged[usize::from(*by < 0)] += i128::from(*by);
                None
            }
            (_, Outcome::Ok(answer)) => {
                let [added, subtracted] = before.acknowledged;
                let value = number(answer);
                self.largest = self.largest.max(value.unwrap_or(i64::MIN));
                Some(CounterRead {
                    call,
                    lower: added + self.asked[1],
                    value,
                    upper: self.asked[0] + subtracted,
                    floor: before.floor,
                })
            }
            _ => None,
        }
    }
}

/// Only the bounds of a growing counter are checked: a later subtraction may explain a decrease.
#[derive(Default)]
struct CounterFold {
    sums: IncrementSums,
    open: FxHashMap<usize, CounterSnapshot>,
}

impl ObjectFold for CounterFold {
    const KINDS: &[OperationKind] = &[OperationKind::Increment, OperationKind::Count];

    fn called(&mut self, place: usize, call: &Call) {
        let before = self.sums.begin(call);
        self.open.extend(before.map(|before| (place, before)));
    }

    fn returned(&mut self, place: usize, history: &History, _: &Assumptions) -> bool {
        let ended = history.calls().get(place).zip(self.open.remove(&place));
        let read = ended.and_then(|(call, before)| self.sums.end(call, &before));
        read.is_some_and(|read| read.sound().is_none())
    }
}

/// The reads in the order in which they returned, with their bounds; and what was added.
fn sweep<'a>(calls: &[&'a Call]) -> (Vec<CounterRead<'a>>, IncrementSums) {
    let mut sums = IncrementSums::default();
    let mut reads = Vec::new();
    // Calls that are not over yet, by their ends.
    let mut open: BinaryHeap<Reverse<(u64, usize, CounterSnapshot)>> = BinaryHeap::new();
    let mut end_until = |index: u64, open: &mut BinaryHeap<_>, sums: &mut IncrementSums| {
        while let Some(&Reverse((end, place, before))) = open.peek()
            && end < index
        {
            open.pop();
            let call = calls.get(place).copied();
            reads.extend(call.and_then(|call| sums.end(call, &before)));
        }
    };
    for (place, call) in calls.iter().enumerate() {
        end_until(call.invoked.index, &mut open, &mut sums);
        let before = sums.begin(call);
        open.extend(before.map(|before| Reverse((tally::end(call), place, before))));
    }
    end_until(u64::MAX, &mut open, &mut sums);
    (reads, sums)
}

#[derive(Default)]
struct CounterTally {
    /// Counters that were both incremented and read.
    judged: usize,
    /// Counters with an acknowledged increment that were never read.
    unread_counters: usize,
    /// Acknowledged increments after which their counter was not read.
    unread_increments: usize,
    increments: usize,
    reads_total: usize,
    errors_total: usize,
    reads: Vec<Json>,
    errors: Vec<Json>,
}

const LISTED_MAX: usize = 32;

impl CounterTally {
    fn take<'a>(&mut self, key: &'a Scalar, calls: &[&'a Call], findings: &mut RankedFindings) {
        let (reads, sums) = sweep(calls);
        let (increments, grows) = (sums.increments, sums.grows);
        self.increments += increments;
        self.judged += usize::from(increments > 0 && !reads.is_empty());
        self.reads_total += reads.len();
        let last_read = reads.iter().map(|read| read.call.invoked.index).max();
        let is_unread = |call: &&&Call| {
            let is_increment = call.operation.kind() == OperationKind::Increment;
            is_increment && call.is_ok() && call.is_recorded() && Some(tally::end(call)) > last_read
        };
        let unread = calls.iter().filter(is_unread).count();
        self.unread_increments += unread;
        self.unread_counters += usize::from(unread > 0 && reads.is_empty());
        for read in &reads {
            if self.reads.len() < LISTED_MAX {
                self.reads.push(entry(read));
            }
            if read.sound().is_some() {
                continue;
            }
            self.errors_total += 1;
            if self.errors.len() < LISTED_MAX {
                self.errors.push(entry(read));
            }
            findings.add("out-of-bounds", || out_of_bounds(key, read, &reads, calls));
        }
        let falls = |read: &CounterRead<'_>| read.value.is_some_and(|value| value < read.floor);
        if grows && reads.iter().any(falls) {
            let sound = reads.iter().filter_map(|r| Some((r.sound()?, r.call)));
            fallen(key, sound.collect(), findings);
        }
    }

    fn verdict(self, findings: RankedFindings) -> Verdict {
        let fell = findings.count("non-monotonic-count");
        let verdict = findings.verdict(NAME, || {
            if self.judged == 0 {
                let text = "no counter was both incremented and read, so there is nothing to judge";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            if self.unread_counters > 0 {
                let counters = explain::count(self.unread_counters, "counter");
                let text =
                    format!("{counters} incremented but never read, so a loss would go unnoticed");
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let reads = explain::count(self.reads_total, "read");
            let unread = match self.unread_increments {
                0 => String::new(),
                unread => format!(
                    "; {} after the last read",
                    explain::count(unread, "increment")
                ),
            };
            Verdict::valid(NAME, format!("{reads}, all within their bounds{unread}"))
        });
        verdict
            .figure("increment-count", self.increments)
            .figure("unread-increment-count", self.unread_increments)
            .figure("read-count", self.reads_total)
            .figure("reads", tally::bounded(self.reads, self.reads_total))
            .figure("error-count", self.errors_total)
            .figure("errors", tally::bounded(self.errors, self.errors_total))
            .figure("non-monotonic-count", fell)
    }
}

/// `[lower, value, upper]`; bounds beyond 64 bits as texts.
fn entry(read: &CounterRead<'_>) -> Json {
    let bound =
        |sum: i128| i64::try_from(sum).map_or_else(|_| json!(sum.to_string()), |n| json!(n));
    json!([bound(read.lower), read.value, bound(read.upper)])
}

/// Finds a read that returned before a read of a smaller value was invoked.
fn fallen<'a>(key: &'a Scalar, mut sound: Vec<(i64, &'a Call)>, findings: &mut RankedFindings) {
    sound.sort_by_key(|(value, _)| *value);
    let mut latest: Option<(i64, &Call)> = None;
    for level in sound.chunk_by(|a, b| a.0 == b.0) {
        for &(value, call) in level {
            if let Some(lower) = latest.filter(|(_, lower)| tally::end(call) < lower.invoked.index)
            {
                findings.add("non-monotonic-count", || fell(key, (value, call), lower));
            }
        }
        let last = level.iter().max_by_key(|(_, call)| call.invoked.index);
        let later = |last: &&(i64, &Call)| {
            latest.is_none_or(|(_, before)| before.invoked.index < last.1.invoked.index)
        };
        latest = last.filter(later).copied().or(latest);
    }
}

fn fell<'a>(key: &'a Scalar, higher: (i64, &'a Call), lower: (i64, &'a Call)) -> ProvenFinding<'a> {
    let ((more, first), (less, second)) = (higher, lower);
    let sentence = format!(
        "counter {key} fell from {more}, which p{} read at {}{}, to {less}, which p{} read at {}{}",
        first.process,
        explain::seconds(explain::ended(first)),
        explain::place(first),
        second.process,
        explain::seconds(explain::ended(second)),
        explain::place(second),
    );
    let proof = Proof::went_back(first, second, &Scalar::Int(more));
    ProvenFinding::new(key, sentence, [first, second], proof)
}

/// A read outside its bounds, with the fewest certain increments that prove it.
fn out_of_bounds<'a>(
    key: &'a Scalar,
    read: &CounterRead<'a>,
    reads: &[CounterRead<'a>],
    calls: &[&'a Call],
) -> ProvenFinding<'a> {
    let call = read.call;
    let returned = explain::returned(call);
    let (lower, upper) = (read.lower, read.upper);
    let was = match lower == upper {
        true => format!("{lower}"),
        false => format!("between {lower} and {upper}"),
    };
    let sentence = format!("{returned}, but the counter was {was}");
    let Some(value) = read.value.map(i128::from) else {
        return ProvenFinding::new(key, sentence, [call], Proof::differ([call]));
    };
    let mut named = certain(calls, call, value < lower, value);
    named.truncate(CALLS_MAX);
    let proof = Proof::beyond(call, Quantity::Count, value, (Some(lower), Some(upper)));
    let (context, remarks) = since_last_consistent(read, reads, calls);
    let named = named.into_iter().chain(context).chain([call]);
    let mut finding = ProvenFinding::new(key, sentence, named, proof);
    finding.remarks = remarks;
    finding
}

/// The most increments that are described between two reads.
const BETWEEN_MAX: usize = 8;

/// The last read within its bounds before a wrong one, and the increments between the two: one of
/// them was probably lost or applied twice. Returns these calls, and sentences about them.
fn since_last_consistent<'a>(
    wrong: &CounterRead<'a>,
    reads: &[CounterRead<'a>],
    calls: &[&'a Call],
) -> (Vec<&'a Call>, Vec<String>) {
    let is_before = |read: &&CounterRead<'a>| tally::end(read.call) < wrong.call.invoked.index;
    let mut earlier = reads.iter().rev().filter(is_before);
    let consistent = earlier
        .find(|read| read.sound().is_some())
        .map(|read| read.call);
    let since = consistent.map_or(0, |read| read.invoked.index);
    // A refused increment counts, too: a system may apply what it refuses.
    let is_between = |call: &&'a Call| {
        call.operation.kind() == OperationKind::Increment
            && call.is_recorded()
            && call.invoked.index < tally::end(wrong.call)
            && call.completed.is_none_or(|end| end.index > since)
    };
    let mut between: Vec<&Call> = calls.iter().copied().filter(is_between).collect();
    let total = explain::count(between.len(), "increment");
    let mut remarks = vec![match consistent {
        Some(read) => format!(
            "The last read that was consistent: {}. Since then: {total}.",
            explain::returned(read)
        ),
        None => format!("No earlier read was consistent. Before it: {total}."),
    }];
    // Those without an acknowledgement are the likeliest to have been retried.
    between.sort_by_key(|call| call.is_ok());
    between.truncate(BETWEEN_MAX);
    between.sort_by_key(|call| call.invoked.index);
    remarks.extend(between.iter().map(|call| match call.outcome {
        Outcome::Ok(_) => format!("{}.", explain::lasted(call)),
        Outcome::Fail(_) => format!("{}.", tally::refused(call)),
        Outcome::Info(_) => format!("{}, and its outcome is unknown.", explain::invoked(call)),
    }));
    between.extend(consistent);
    (between, remarks)
}

/// The most increments that are listed as proof of a bound.
const CALLS_MAX: usize = 1024;

/// The fewest increments, acknowledged before a read, that make its value too low (or too high).
fn certain<'a>(calls: &[&'a Call], read: &Call, low: bool, value: i128) -> Vec<&'a Call> {
    let mut sum = 0;
    let mut certain: Vec<(i64, &Call)> = Vec::new();
    for call in calls.iter().copied() {
        let Operation::Increment { by, .. } = call.operation else {
            continue;
        };
        let raises = by > 0;
        if raises != low && !call.is_fail() && call.invoked.index < tally::end(read) {
            sum += i128::from(by);
        } else if raises == low && call.is_ok() && tally::end(call) < read.invoked.index {
            certain.push((by, call));
        }
    }
    certain.sort_by_key(|(by, _)| Reverse(by.unsigned_abs()));
    let mut named = Vec::new();
    for (by, call) in certain {
        if if low { sum > value } else { sum < value } {
            break;
        }
        sum += i128::from(by);
        named.push(call);
    }
    named
}
