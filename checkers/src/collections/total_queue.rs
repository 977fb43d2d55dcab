//! `total-queue`: each element that is put into a queue is taken out again, in any order.
//!
//! An element is lost if its enqueue was acknowledged before a client saw the queue empty (by an
//! empty dequeue, or a drain) and no client got it. A dequeue with an unknown outcome may have
//! taken one element. So these dequeues are matched with missing elements, the earliest with the
//! element that must have been taken first. Only the remaining elements are lost.

use smallvec::SmallVec;
use tribunal_results::verdict::proof::{Proof, Quantity};
use tribunal_results::{
    Answer, Call, Operation, OperationKind, Outcome, RunRecord, Scalar, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, ElementListing, RankedFindings};
use crate::history::intern::ScalarInterner;

earlier_names!(collections::total_queue);

define_checker! {
    TotalQueueChecker, "total-queue";
    about: "each element that is put into a queue is taken out at least once (Jepsen's `total-queue`)",
    anomalies: &ANOMALIES,
    blind_to: "the order of elements; elements that are taken twice (they are only counted); elements \
        that come back after the queue was empty",
    check: check_record,
}

const ANOMALIES: [&str; 2] = ["lost-element", "unexpected-element"];
const KINDS: [OperationKind; 3] = [
    OperationKind::Enqueue,
    OperationKind::Dequeue,
    OperationKind::Drain,
];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut account = TotalQueueTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    for (key, calls) in tally::by_key(&record.history, &KINDS) {
        let queue = QueueCalls::of(&calls);
        account.check_dequeued_elements(key, &queue, &mut findings);
        account.went_missing(key, &queue, &mut findings);
    }
    account.verdict(findings)
}

struct QueuedValue<'a> {
    value: &'a Scalar,
    /// Enqueues that may have taken effect, and the one that was invoked first.
    attempts: usize,
    first: Option<&'a Call>,
    acknowledged: SmallVec<[&'a Call; 1]>,
    refused: Option<&'a Call>,
    /// How often it was taken, and the call that took it first.
    taken: usize,
    taker: Option<&'a Call>,
}

#[derive(Default)]
struct QueueCalls<'a> {
    entries: Vec<QueuedValue<'a>>,
    numbers: ScalarInterner,
    /// Calls that saw the queue empty, in the order of invocation.
    empty: Vec<&'a Call>,
    /// Invocations of dequeues with an unknown outcome, in order.
    unknown: Vec<u64>,
    /// The first invocation of a drain with an unknown outcome: it may have taken everything.
    unknown_drain: Option<u64>,
}

impl<'a> QueueCalls<'a> {
    fn of(calls: &[&'a Call]) -> Self {
        let mut queue = Self {
            numbers: ScalarInterner::expecting(calls.len()),
            ..Self::default()
        };
        queue.entries.reserve(calls.len() / 2);
        for call in calls {
            match (&call.operation, &call.outcome) {
                (Operation::Enqueue { value, .. }, _) => queue.entry(value).enqueue(call),
                (Operation::Dequeue { .. }, Outcome::Ok(Answer::Value(None))) => {
                    queue.empty.push(call);
                }
                (Operation::Dequeue { .. }, Outcome::Ok(Answer::Value(Some(value)))) => {
                    queue.entry(value).take(call);
                }
                (Operation::Dequeue { .. }, Outcome::Info(_)) => {
                    queue.unknown.push(call.invoked.index);
                }
                (Operation::Drain { .. }, Outcome::Ok(Answer::Values(values))) => {
                    for value in values {
                        queue.entry(value).take(call);
                    }
                    queue.empty.push(call);
                }
                (Operation::Drain { .. }, Outcome::Info(_)) => {
                    queue.unknown_drain.get_or_insert(call.invoked.index);
                }
                _ => {}
            }
        }
        queue
    }

    fn entry(&mut self, value: &'a Scalar) -> &mut QueuedValue<'a> {
        let next = self.entries.len();
        let number = self.numbers.number(value) as usize;
        if number == next {
            self.entries.push(QueuedValue {
                value,
                attempts: 0,
                first: None,
                acknowledged: SmallVec::new(),
                refused: None,
                taken: 0,
                taker: None,
            });
        }
        &mut self.entries[number]
    }

    /// For each call that saw the queue empty: of those invoked no earlier, which returned first.
    fn soonest(&self) -> Vec<&'a Call> {
        let mut soonest = self.empty.clone();
        for at in (1..soonest.len()).rev() {
            if tally::end(soonest[at]) < tally::end(soonest[at - 1]) {
                soonest[at - 1] = soonest[at];
            }
        }
        soonest
    }
}

impl<'a> QueuedValue<'a> {
    fn enqueue(&mut self, call: &'a Call) {
        if call.is_fail() {
            self.refused = Some(call);
            return;
        }
        self.attempts += 1;
        self.first = self.first.or(Some(call));
        if call.is_ok() {
            self.acknowledged.push(call);
        }
    }

    fn take(&mut self, call: &'a Call) {
        self.taken += 1;
        if self
            .taker
            .is_none_or(|taker| tally::end(call) < tally::end(taker))
        {
            self.taker = Some(call);
        }
    }
}

/// An element that was put in and not taken out.
struct MissingElement<'a> {
    value: &'a Scalar,
    enqueue: &'a Call,
    /// The call that saw the queue empty after that.
    empty: &'a Call,
}

#[derive(Default)]
struct TotalQueueTally<'a> {
    attempted: usize,
    acknowledged: usize,
    ok: usize,
    remaining: usize,
    /// Missing elements that are matched with an indeterminate dequeue.
    possibly_taken: usize,
    /// Missing elements after an indeterminate drain, which would excuse any number of them.
    possibly_drained: usize,
    lost: ElementListing<'a>,
    unexpected: ElementListing<'a>,
    duplicated: ElementListing<'a>,
    recovered: ElementListing<'a>,
}

impl<'a> TotalQueueTally<'a> {
    fn check_dequeued_elements(
        &mut self,
        key: &'a Scalar,
        queue: &QueueCalls<'a>,
        findings: &mut RankedFindings,
    ) {
        for entry in &queue.entries {
            self.attempted += entry.attempts;
            self.acknowledged += entry.acknowledged.len();
            let ok = entry.taken.min(entry.attempts);
            self.ok += ok;
            let Some(taker) = entry.taker else {
                continue;
            };
            let early = |first: &&Call| tally::end(taker) < first.invoked.index;
            if entry.first.is_none_or(|first| early(&first)) {
                self.unexpected.add(key, entry.value);
                findings.add("unexpected-element", || unexpected(key, entry, taker));
            }
            if entry.attempts > 0 {
                for _ in entry.attempts..entry.taken {
                    self.duplicated.add(key, entry.value);
                }
            }
            for _ in entry.acknowledged.len()..ok {
                self.recovered.add(key, entry.value);
            }
        }
    }

    fn went_missing(
        &mut self,
        key: &'a Scalar,
        queue: &QueueCalls<'a>,
        findings: &mut RankedFindings,
    ) {
        let soonest = queue.soonest();
        let seen_empty = |enqueue: &Call| {
            let after = |call: &&Call| call.invoked.index < tally::end(enqueue);
            let at = queue.empty.partition_point(after);
            soonest.get(at).copied()
        };
        let mut missing: Vec<MissingElement<'_>> = Vec::new();
        for entry in &queue.entries {
            if entry.acknowledged.len() <= entry.taken {
                continue;
            }
            let mut stay: SmallVec<[_; 1]> = entry
                .acknowledged
                .iter()
                .map(|enqueue| (seen_empty(enqueue), *enqueue))
                .collect();
            // The elements that were taken are assumed to be those that had to be taken first.
            stay.sort_by_key(|(empty, _)| empty.map_or(u64::MAX, tally::end));
            for (empty, enqueue) in stay.into_iter().skip(entry.taken) {
                let value = entry.value;
                match empty {
                    None => self.remaining += 1,
                    Some(empty) if queue.unknown_drain.is_some_and(|d| d < tally::end(empty)) => {
                        self.possibly_drained += 1;
                    }
                    Some(empty) => missing.push(MissingElement {
                        value,
                        enqueue,
                        empty,
                    }),
                }
            }
        }
        missing.sort_by_key(|m| (tally::end(m.empty), m.enqueue.invoked.index));
        self.judge(key, &missing, &queue.unknown, findings);
    }

    /// Matches missing elements with the calls that may have taken them in time.
    fn judge(
        &mut self,
        key: &'a Scalar,
        missing: &[MissingElement<'a>],
        unknown: &[u64],
        findings: &mut RankedFindings,
    ) {
        let mut matched: Vec<&MissingElement<'a>> = Vec::new();
        for element in missing {
            let taker = unknown.get(matched.len());
            if taker.is_some_and(|&taker| taker < tally::end(element.empty)) {
                matched.push(element);
            } else {
                self.lost.add(key, element.value);
                findings.add("lost-element", || lost(key, element, &matched));
            }
        }
        self.possibly_taken += matched.len();
    }

    fn verdict(self, findings: RankedFindings) -> Verdict {
        let verdict = findings.verdict(NAME, || {
            if self.ok == 0 {
                let text = "no element that was put in was taken out, so there is nothing to judge";
                Verdict::unknown(NAME, "vacuous", text)
            } else if self.remaining > 0 {
                let left = explain::count(self.remaining, "element");
                let text =
                    format!("{left} not taken out, and no client saw the queue empty after that");
                Verdict::unknown(NAME, "undrained", text)
            } else if self.possibly_drained > 0 {
                let missing = explain::count(self.possibly_drained, "element");
                let text = format!("{missing} either lost or taken by an indeterminate drain");
                Verdict::unknown(NAME, "undrained", text)
            } else {
                let out = explain::count(self.ok, "element");
                let text = match self.possibly_taken {
                    0 => format!("{out} taken out, none lost"),
                    taken => {
                        format!("{out} taken out, and {taken} attributed to indeterminate dequeues")
                    }
                };
                Verdict::valid(NAME, text)
            }
        });
        verdict
            .figure("attempt-count", self.attempted)
            .figure("acknowledged-count", self.acknowledged)
            .figure("ok-count", self.ok)
            .figure("unexpected-count", self.unexpected.len())
            .figure("duplicated-count", self.duplicated.len())
            .figure("lost-count", self.lost.len())
            .figure("recovered-count", self.recovered.len())
            .figure("remaining-count", self.remaining)
            .figure(
                "possibly-taken-count",
                self.possibly_taken + self.possibly_drained,
            )
            .figure("lost", self.lost.json())
            .figure("unexpected", self.unexpected.json())
            .figure("duplicated", self.duplicated.json())
            .figure("recovered", self.recovered.json())
    }
}

/// That a call found the queue empty, or emptied it.
fn saw_empty(call: &Call) -> String {
    let what = match call.operation.kind() {
        OperationKind::Drain => "had drained",
        _ => "found nothing in",
    };
    let queue = call.operation.key().map(ToString::to_string);
    format!(
        "p{} {what} {} at {}{}",
        call.process,
        queue.unwrap_or_default(),
        explain::seconds(explain::ended(call)),
        explain::place(call)
    )
}

fn lost<'a>(
    key: &'a Scalar,
    element: &MissingElement<'a>,
    others: &[&MissingElement<'a>],
) -> ProvenFinding<'a> {
    let value = element.value;
    let all = || others.iter().copied().chain([element]);
    // The last of these calls saw the queue empty after all elements were put in.
    let asked = |missing: &&MissingElement<'a>| missing.empty.invoked.index;
    let empty = all()
        .max_by_key(asked)
        .map_or(element.empty, |missing| missing.empty);
    let mut sentence = format!(
        "element {value} of {key} is lost: {}, {}, and no client got it",
        explain::acknowledged(element.enqueue),
        saw_empty(empty),
    );
    if !others.is_empty() {
        let takers = explain::count(others.len(), "dequeue");
        sentence.push_str(&format!(
            " (the {takers} with an unknown outcome by then can only have taken the others)"
        ));
    }
    let enqueues = all().map(|missing| missing.enqueue);
    let takers = others.len() as i128;
    let proof = Proof::beyond(
        empty,
        Quantity::LostElements,
        takers + 1,
        (None, Some(takers)),
    );
    let proof = proof.map(|proof| proof.with(enqueues.clone()));
    ProvenFinding::new(key, sentence, enqueues.chain([empty]), proof)
}

fn unexpected<'a>(key: &'a Scalar, entry: &QueuedValue<'a>, taker: &'a Call) -> ProvenFinding<'a> {
    let value = entry.value;
    let (why, cause) = match (entry.first, entry.refused) {
        (Some(first), _) => (
            format!("{}, after that", explain::invoked(first)),
            Some(first),
        ),
        (None, Some(add)) => (tally::refused(add), Some(add)),
        (None, None) => (format!("no client put {value} into {key}"), None),
    };
    let got = format!(
        "p{} got {value} out of {key} at {}{}",
        taker.process,
        explain::seconds(explain::ended(taker)),
        explain::place(taker)
    );
    let sentence = format!("{got}, though {why}");
    let refused = cause.filter(|call| call.is_fail());
    let calls = cause.into_iter().chain([taker]);
    ProvenFinding::new(
        key,
        sentence,
        calls,
        Proof::unwritten(taker, value, refused),
    )
}
