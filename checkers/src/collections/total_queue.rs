//! `total-queue`: every enqueued element is eventually dequeued, in any order.
//!
//! An element is lost if its enqueue was acknowledged before a client saw the queue empty (by a
//! drain, or an empty dequeue outside of faults), and no client received it.
//! However, each dequeue with an unknown
//! outcome may have removed one element. So these dequeues are matched with the missing elements,
//! starting with the element after which the queue was first seen empty. Only the unmatched
//! elements are lost.

use smallvec::SmallVec;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::proof::{Proof, Quantity};
use tribunal_results::{
    Answer, Call, Operation, OperationKind, Outcome, RunRecord, Scalar, Verdict,
};

use super::queue_evidence::QueueEvidence;
use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, ElementListing, RankedFindings};
use crate::history::intern::ScalarInterner;

define_checker! {
    TotalQueueChecker, "total-queue";
    about: "each enqueued element is dequeued at least once (Jepsen's `total-queue`)",
    anomalies: &ANOMALIES,
    blind_to: "the order of elements; elements that are dequeued twice (they are only counted); elements \
        that come back after the queue was empty",
    check: check_record,
}

pub(super) const ANOMALIES: [&str; 2] = ["lost-element", "unexpected-element"];
const KINDS: [OperationKind; 3] = [
    OperationKind::Enqueue,
    OperationKind::Dequeue,
    OperationKind::Drain,
];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    judge_queues(record, NAME, true)
}

/// Unless `trusts_every_empty`, only the final answer that a queue is empty is taken at its word.
pub(super) fn judge_queues(record: &RunRecord, checker: &str, trusts_every_empty: bool) -> Verdict {
    let mut queues = TotalQueueTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    let evidence = QueueEvidence::new(record);
    for (key, calls) in tally::group_by_key(&record.history, &KINDS) {
        let mut queue = QueueCalls::from_calls(&calls);
        queue.empty.retain(|empty| evidence.is_credible(empty));
        if !trusts_every_empty {
            let last = queue.empty.pop();
            queue.empty = Vec::from_iter(last.filter(|empty| evidence.is_final(empty, &calls)));
        }
        queues.check_dequeued_elements(key, &queue, &mut findings);
        let taken = queues.find_missing_elements(key, &queue, &mut findings);
        queues.doubtful += evidence.count_doubtful(&taken, &queue.indeterminate_dequeues, &calls);
    }
    queues.into_verdict(checker, findings)
}

struct QueuedValue<'a> {
    value: &'a Scalar,
    /// The number of enqueues that may have taken effect.
    attempts: usize,
    /// The first of these enqueues.
    first: Option<&'a Call>,
    acknowledged: SmallVec<&'a Call, 1>,
    refused: Option<&'a Call>,
    /// How often the value was dequeued.
    dequeues: usize,
    /// Of the calls that dequeued the value, the one that completed first.
    first_dequeue: Option<&'a Call>,
}

#[derive(Default)]
struct QueueCalls<'a> {
    entries: Vec<QueuedValue<'a>>,
    numbers: ScalarInterner,
    /// Calls that saw the queue empty, in the order of invocation.
    empty: Vec<&'a Call>,
    /// In the order of invocation.
    indeterminate_dequeues: Vec<&'a Call>,
    /// The invocation index of the first drain with an unknown outcome. Such a drain may have
    /// removed every element.
    indeterminate_drain: Option<u64>,
}

impl<'a> QueueCalls<'a> {
    fn from_calls(calls: &[&'a Call]) -> Self {
        let mut queue = Self {
            numbers: ScalarInterner::with_expected_len(calls.len()),
            ..Self::default()
        };
        queue.entries.reserve(calls.len() / 2);
        for call in calls {
            match (&call.operation, &call.outcome) {
                (Operation::Enqueue { value, .. }, _) => {
                    queue.get_or_insert_value(value).record_enqueue(call)
                }
                (Operation::Dequeue { .. }, Outcome::Ok(Answer::Value(None))) => {
                    queue.empty.push(call);
                }
                (Operation::Dequeue { .. }, Outcome::Ok(Answer::Value(Some(value)))) => {
                    queue.get_or_insert_value(value).record_dequeue(call);
                }
                (Operation::Dequeue { .. }, Outcome::Info(_)) => {
                    queue.indeterminate_dequeues.push(call);
                }
                (Operation::Drain { .. }, Outcome::Ok(Answer::Values(values))) => {
                    for value in values {
                        queue.get_or_insert_value(value).record_dequeue(call);
                    }
                    queue.empty.push(call);
                }
                (Operation::Drain { .. }, Outcome::Info(_)) => {
                    queue.indeterminate_drain.get_or_insert(call.invoked.index);
                }
                _ => {}
            }
        }
        queue
    }

    fn get_or_insert_value(&mut self, value: &'a Scalar) -> &mut QueuedValue<'a> {
        let next = self.entries.len();
        let number = self.numbers.intern(value) as usize;
        if number == next {
            self.entries.push(QueuedValue {
                value,
                attempts: 0,
                first: None,
                acknowledged: SmallVec::new(),
                refused: None,
                dequeues: 0,
                first_dequeue: None,
            });
        }
        &mut self.entries[number]
    }

    /// Returns a list whose entry `i` is the call that completed first among `empty[i..]`, the
    /// calls that saw the queue empty from position `i` on.
    fn earliest_empty_completions(&self) -> Vec<&'a Call> {
        let mut soonest = self.empty.clone();
        for at in (1..soonest.len()).rev() {
            if tally::effect_deadline(soonest[at]) < tally::effect_deadline(soonest[at - 1]) {
                soonest[at - 1] = soonest[at];
            }
        }
        soonest
    }
}

impl<'a> QueuedValue<'a> {
    fn record_enqueue(&mut self, call: &'a Call) {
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

    fn record_dequeue(&mut self, call: &'a Call) {
        self.dequeues += 1;
        if self.first_dequeue.is_none_or(|first_dequeue| {
            tally::effect_deadline(call) < tally::effect_deadline(first_dequeue)
        }) {
            self.first_dequeue = Some(call);
        }
    }
}

/// An element that was enqueued and never dequeued.
struct MissingElement<'a> {
    value: &'a Scalar,
    enqueue: &'a Call,
    /// A call that saw the queue empty after the enqueue. The element must have been dequeued
    /// before this call completed.
    empty: &'a Call,
}

#[derive(Default)]
struct TotalQueueTally<'a> {
    attempted: usize,
    acknowledged: usize,
    ok: usize,
    remaining: usize,
    /// The number of missing elements that an indeterminate dequeue may have removed.
    possibly_taken: usize,
    /// How many of these need a dequeue that is unlikely to have taken them.
    doubtful: usize,
    /// The number of missing elements that an indeterminate drain may have removed. One such drain
    /// can explain any number of them.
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
            let ok = entry.dequeues.min(entry.attempts);
            self.ok += ok;
            let Some(first_dequeue) = entry.first_dequeue else {
                continue;
            };
            let early = |first: &&Call| tally::effect_deadline(first_dequeue) < first.invoked.index;
            if entry.first.is_none_or(|first| early(&first)) {
                self.unexpected.add(key, entry.value);
                findings.add("unexpected-element", || {
                    describe_unexpected(key, entry, first_dequeue)
                });
            }
            if entry.attempts > 0 {
                // Delivery is at least once, so duplicates are counted but allowed.
                for _ in entry.attempts..entry.dequeues {
                    self.duplicated.add(key, entry.value);
                }
            }
            for _ in entry.acknowledged.len()..ok {
                self.recovered.add(key, entry.value);
            }
        }
    }

    /// Returns the enqueues of the missing elements that indeterminate dequeues may have taken.
    fn find_missing_elements(
        &mut self,
        key: &'a Scalar,
        queue: &QueueCalls<'a>,
        findings: &mut RankedFindings,
    ) -> Vec<&'a Call> {
        let soonest = queue.earliest_empty_completions();
        let seen_empty = |enqueue: &Call| {
            // Only a call that was invoked after the enqueue completed must have seen the element.
            let after = |call: &&Call| call.invoked.index < tally::effect_deadline(enqueue);
            let at = queue.empty.partition_point(after);
            soonest.get(at).copied()
        };
        let mut missing: Vec<MissingElement<'_>> = Vec::new();
        for entry in &queue.entries {
            if entry.acknowledged.len() <= entry.dequeues {
                continue;
            }
            let mut copies: SmallVec<_, 1> = entry
                .acknowledged
                .iter()
                .map(|enqueue| (seen_empty(enqueue), *enqueue))
                .collect();
            // A value can be enqueued more than once. Assume that its dequeues removed the copies
            // that had to be gone first (those after which the queue was first seen empty). This
            // assignment leaves the fewest lost elements.
            copies.sort_by_key(|(empty, _)| empty.map_or(u64::MAX, tally::effect_deadline));
            for (empty, enqueue) in copies.into_iter().skip(entry.dequeues) {
                let value = entry.value;
                match empty {
                    // The element may still be in the queue.
                    None => self.remaining += 1,
                    Some(empty)
                        if queue
                            .indeterminate_drain
                            .is_some_and(|d| d < tally::effect_deadline(empty)) =>
                    {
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
        missing.sort_by_key(|m| (tally::effect_deadline(m.empty), m.enqueue.invoked.index));
        self.report_unmatched_as_lost(key, &missing, &queue.indeterminate_dequeues, findings)
    }

    /// Matches missing elements with indeterminate dequeues, and reports the rest as lost.
    fn report_unmatched_as_lost(
        &mut self,
        key: &'a Scalar,
        missing: &[MissingElement<'a>],
        indeterminate_dequeues: &[&Call],
        findings: &mut RankedFindings,
    ) -> Vec<&'a Call> {
        // Match greedily: each missing element takes the earliest unused indeterminate dequeue that
        // was invoked before the queue was seen empty. The matching is maximal, because both lists
        // are sorted by time, so a dequeue that fits one element also fits all later ones.
        let mut matched: Vec<&MissingElement<'a>> = Vec::new();
        for element in missing {
            let dequeue = indeterminate_dequeues.get(matched.len());
            if dequeue.is_some_and(|it| it.invoked.index < tally::effect_deadline(element.empty)) {
                matched.push(element);
            } else {
                self.lost.add(key, element.value);
                findings.add("lost-element", || describe_lost(key, element, &matched));
            }
        }
        self.possibly_taken += matched.len();
        matched.iter().map(|element| element.enqueue).collect()
    }

    fn into_verdict(self, checker: &str, findings: RankedFindings) -> Verdict {
        let verdict = findings.into_verdict_or(checker, || {
            if self.ok == 0 {
                let text = "no enqueued element was dequeued, so there is nothing to judge";
                Verdict::unknown(checker, "vacuous", text)
            } else if self.remaining > 0 {
                let left = explain::pluralize(self.remaining, "element");
                let text =
                    format!("{left} may still be in the queue; the history must end with a drain or \
                     an empty dequeue of each queue, without faults or stalls");
                Verdict::unknown(checker, "undrained", text)
            } else if self.possibly_drained > 0 {
                let missing = explain::pluralize(self.possibly_drained, "element");
                let text = format!("{missing} either lost or taken by an indeterminate drain");
                Verdict::unknown(checker, "undrained", text)
            } else if self.doubtful > 0 {
                let missing = explain::pluralize(self.doubtful, "element");
                let text = format!(
                    "{missing} probably lost: the only indeterminate dequeues that can explain that ended \
                     long before, met no running node, or began when the queue was already empty; \
                     report a dequeue that was never sent as failed"
                );
                Verdict::unknown(checker, "undrained", text)
            } else {
                let dequeued = explain::pluralize(self.ok, "element");
                let text = match self.possibly_taken {
                    0 => format!("{dequeued} dequeued, none lost"),
                    attributed => {
                        format!("{dequeued} dequeued, and {attributed} attributed to indeterminate dequeues")
                    }
                };
                Verdict::valid(checker, text)
            }
        });
        let verdict = match self.possibly_taken {
            0 => verdict,
            count => {
                let elements = explain::pluralize(count, "element");
                let text = format!("dequeues with an unknown outcome may have taken {elements}");
                verdict.with_gap(Gap::new(GapKind::Unchecked, text))
            }
        };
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
            .figure("lost", self.lost.into_json())
            .figure("unexpected", self.unexpected.into_json())
            .figure("duplicated", self.duplicated.into_json())
            .figure("recovered", self.recovered.into_json())
    }
}

/// Describes a call that found the queue empty or drained it.
fn describe_empty_result(call: &Call) -> String {
    let action = match call.operation.kind() {
        OperationKind::Drain => "had drained",
        _ => "found nothing in",
    };
    let queue = call.operation.key().map(ToString::to_string);
    format!(
        "p{} {action} {} at {}{}",
        call.process,
        queue.unwrap_or_default(),
        explain::format_seconds(explain::end_time(call)),
        explain::node_suffix(call)
    )
}

fn describe_lost<'a>(
    key: &'a Scalar,
    element: &MissingElement<'a>,
    others: &[&MissingElement<'a>],
) -> ProvenFinding<'a> {
    let value = element.value;
    let elements = || others.iter().copied().chain([element]);
    // Of the calls that saw the queue empty, the last one was invoked after all of these elements
    // had been enqueued, so it alone is evidence for all of them.
    let empty_invoked = |missing: &&MissingElement<'a>| missing.empty.invoked.index;
    let empty = elements()
        .max_by_key(empty_invoked)
        .map_or(element.empty, |missing| missing.empty);
    let mut sentence = format!(
        "element {value} of {key} is lost: {enqueue_acknowledged}, {queue_seen_empty}, but no \
         client ever dequeued it",
        enqueue_acknowledged = explain::describe_ack(element.enqueue),
        queue_seen_empty = describe_empty_result(empty),
    );
    if !others.is_empty() {
        let dequeue_count = explain::pluralize(others.len(), "dequeue");
        sentence.push_str(&format!(
            " (the {dequeue_count} with an unknown outcome can only explain other missing elements)"
        ));
    }
    let enqueues = elements().map(|missing| missing.enqueue);
    let dequeue_count = others.len() as i128;
    let proof = Proof::beyond(
        empty,
        Quantity::LostElements,
        dequeue_count + 1,
        (None, Some(dequeue_count)),
    );
    let proof = proof.map(|proof| proof.with(enqueues.clone()));
    ProvenFinding::new(key, sentence, enqueues.chain([empty]), proof)
}

fn describe_unexpected<'a>(
    key: &'a Scalar,
    entry: &QueuedValue<'a>,
    dequeue: &'a Call,
) -> ProvenFinding<'a> {
    let value = entry.value;
    let (reason, cause) = match (entry.first, entry.refused) {
        (Some(first), _) => (
            format!("{}, after that dequeue", explain::describe_invoke(first)),
            Some(first),
        ),
        (None, Some(add)) => (tally::describe_refusal(add), Some(add)),
        (None, None) => (format!("no client put {value} into {key}"), None),
    };
    let observation = format!(
        "p{process} got {value} out of {key} at {time}{at_node}",
        process = dequeue.process,
        time = explain::format_seconds(explain::end_time(dequeue)),
        at_node = explain::node_suffix(dequeue),
    );
    let sentence = format!("{observation}, though {reason}");
    let refused = cause.filter(|call| call.is_fail());
    let calls = cause.into_iter().chain([dequeue]);
    ProvenFinding::new(
        key,
        sentence,
        calls,
        Proof::unwritten(dequeue, value, refused),
    )
}
