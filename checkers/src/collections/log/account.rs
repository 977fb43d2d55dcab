//! What is known of each log, and which answers contradict each other.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::Value as Json;
use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Call, History, Scalar};

use super::speech::{LogOperation, OffsetMessage};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::RankedFindings;

struct SentMessage<'a> {
    call: &'a Call,
    offset: Option<u64>,
}

struct PollObservation<'a> {
    call: &'a Call,
    from: u64,
    messages: Vec<OffsetMessage>,
}

#[derive(Default)]
struct Topic<'a> {
    /// Messages as texts.
    sent: FxHashMap<String, SentMessage<'a>>,
    seen: Vec<PollObservation<'a>>,
    /// The message at each offset, and the call that mentioned it first.
    placed: BTreeMap<u64, (Json, &'a Call)>,
    commits: Vec<(u64, &'a Call)>,
    committed: Vec<(u64, &'a Call)>,
}

pub(super) struct LogTopics<'a> {
    topics: BTreeMap<Scalar, Topic<'a>>,
}

impl<'a> LogTopics<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let mut topics: BTreeMap<Scalar, Topic<'a>> = BTreeMap::new();
        for call in history.calls() {
            match LogOperation::of(call) {
                Some(LogOperation::Send {
                    key,
                    message,
                    offset,
                }) => {
                    let topic = topics.entry(key).or_default();
                    topic
                        .sent
                        .insert(message.to_string(), SentMessage { call, offset });
                    if let Some(offset) = offset {
                        topic.placed.entry(offset).or_insert((message, call));
                    }
                }
                Some(LogOperation::Poll(logs)) => {
                    for (key, from, messages) in logs {
                        let topic = topics.entry(key).or_default();
                        for (offset, message) in &messages {
                            let first = || (message.clone(), call);
                            topic.placed.entry(*offset).or_insert_with(first);
                        }
                        topic.seen.push(PollObservation {
                            call,
                            from,
                            messages,
                        });
                    }
                }
                Some(LogOperation::Commit(offsets)) => {
                    for (key, offset) in offsets {
                        topics.entry(key).or_default().commits.push((offset, call));
                    }
                }
                Some(LogOperation::Committed(offsets)) => {
                    for (key, offset) in offsets {
                        topics
                            .entry(key)
                            .or_default()
                            .committed
                            .push((offset, call));
                    }
                }
                None => {}
            }
        }
        Self { topics }
    }

    pub(super) fn judge(&self, findings: &mut RankedFindings) {
        for (key, topic) in &self.topics {
            for seen in &topic.seen {
                topic.passed_over(key, seen, findings);
                topic.find_phantom_messages(key, seen, findings);
                unordered(key, seen, findings);
            }
            topic.misplaced(key, findings);
            topic.went_back(key, findings);
            topic.uncommitted(key, findings);
        }
    }

    /// How many messages were acknowledged, polled, and acknowledged but never polled.
    pub(super) fn figures(&self) -> (usize, usize, usize) {
        let mut figures = (0, 0, 0);
        for topic in self.topics.values() {
            let offsets = || topic.sent.values().filter_map(|sent| sent.offset);
            let polled = || topic.seen.iter().flat_map(|seen| &seen.messages);
            let seen: FxHashSet<u64> = polled().map(|(offset, _)| *offset).collect();
            figures.0 += offsets().count();
            figures.1 += polled().count();
            figures.2 += offsets().filter(|offset| !seen.contains(offset)).count();
        }
        figures
    }
}

impl<'a> Topic<'a> {
    /// Messages that a poll skipped: it returned later ones.
    fn passed_over(
        &self,
        key: &'a Scalar,
        seen: &PollObservation<'a>,
        findings: &mut RankedFindings,
    ) {
        let Some(last) = seen.messages.iter().map(|(offset, _)| *offset).max() else {
            return;
        };
        let there: FxHashSet<u64> = seen.messages.iter().map(|(offset, _)| *offset).collect();
        if seen.from > last {
            return;
        }
        for (offset, (message, teller)) in self.placed.range(seen.from..last) {
            if there.contains(offset) {
                continue;
            }
            let sent = self.sent.get(&message.to_string());
            let acknowledged = sent.filter(|sent| {
                sent.offset == Some(*offset)
                    && sent
                        .call
                        .returned()
                        .is_some_and(|end| end < seen.call.invoked.index)
            });
            let name = match acknowledged {
                Some(_) => "lost-message",
                None => "skipped-message",
            };
            let teller = acknowledged.map_or(*teller, |sent| sent.call);
            findings.add(name, || {
                let sentence = format!(
                    "p{} polled log {key} from offset {} to {last} at {}{} without message \
                     {message} at offset {offset}",
                    seen.call.process,
                    seen.from,
                    explain::seconds(explain::ended(seen.call)),
                    explain::place(seen.call),
                );
                contradictory(key, sentence, [teller, seen.call])
            });
        }
    }

    /// Messages that no client sent, or whose send was refused.
    fn find_phantom_messages(
        &self,
        key: &'a Scalar,
        seen: &PollObservation<'a>,
        findings: &mut RankedFindings,
    ) {
        for (offset, message) in &seen.messages {
            let sent = self.sent.get(&message.to_string());
            let why = match sent {
                None => "which no client sent to it".to_owned(),
                Some(sent) if sent.call.is_fail() => {
                    format!("although p{}'s send was refused", sent.call.process)
                }
                Some(sent) if seen.call.returned() < Some(sent.call.invoked.index) => {
                    "which was sent only later".into()
                }
                Some(_) => continue,
            };
            let calls = sent.map(|sent| sent.call).into_iter().chain([seen.call]);
            findings.add("phantom-message", || {
                let sentence = format!(
                    "p{} polled log {key} at {}{} and got message {message} at offset {offset}, {why}",
                    seen.call.process,
                    explain::seconds(explain::ended(seen.call)),
                    explain::place(seen.call),
                );
                contradictory(key, sentence, calls)
            });
        }
    }

    /// Offsets that hold two messages, and messages that have two offsets.
    fn misplaced(&self, key: &'a Scalar, findings: &mut RankedFindings) {
        let polled = self.seen.iter().flat_map(|seen| {
            let placed = seen.messages.iter();
            placed.map(|(offset, message)| (*offset, message.to_string(), seen.call))
        });
        let acknowledged = self.sent.iter();
        let acknowledged =
            acknowledged.filter_map(|(text, sent)| Some((sent.offset?, text.clone(), sent.call)));
        let mut all: Vec<_> = acknowledged.chain(polled).collect();
        all.sort_by_key(|(_, _, call)| call.invoked.index);
        let mut at: FxHashMap<u64, (String, &Call)> = FxHashMap::default();
        let mut of: FxHashMap<String, (u64, &Call)> = FxHashMap::default();
        let mut told = FxHashSet::default();
        for (offset, message, call) in all {
            let first = of.entry(message.clone()).or_insert((offset, call));
            if first.0 != offset && told.insert((offset, message.clone())) {
                let (other, teller) = *first;
                findings.add("duplicate-message", || {
                    let sentence = format!(
                        "message {message} is twice in log {key}: at offsets {other} and {offset}"
                    );
                    contradictory(key, sentence, [teller, call])
                });
            }
            let (other, teller) = at.entry(offset).or_insert_with(|| (message.clone(), call));
            if *other != message && told.insert((offset, message.clone())) {
                let (other, teller) = (&*other, *teller);
                findings.add("inconsistent-offset", || {
                    let sentence = format!(
                        "offset {offset} of log {key} holds two messages: {other} and {message}"
                    );
                    contradictory(key, sentence, [teller, call])
                });
            }
        }
    }

    /// Messages of one client whose offsets decrease.
    fn went_back(&self, key: &'a Scalar, findings: &mut RankedFindings) {
        let mut sent: Vec<(u64, &Call)> = self
            .sent
            .values()
            .filter_map(|sent| Some((sent.offset?, sent.call)))
            .collect();
        sent.sort_by_key(|(_, call)| call.invoked.index);
        let mut last: FxHashMap<u64, (u64, &Call)> = FxHashMap::default();
        for (offset, call) in sent {
            let before = last.insert(call.process, (offset, call));
            let Some((higher, first)) = before.filter(|(before, _)| *before > offset) else {
                continue;
            };
            findings.add("offset-went-back", || {
                let sentence = format!(
                    "p{} got offset {higher} for a message to log {key}, and the lower offset \
                     {offset} for a later one",
                    call.process
                );
                contradictory(key, sentence, [first, call])
            });
        }
    }

    /// Committed offsets beyond those that clients committed: who continues there misses messages.
    fn uncommitted(&self, key: &'a Scalar, findings: &mut RankedFindings) {
        for (offset, call) in &self.committed {
            let is_so = |(asked, by): &(u64, &Call)| {
                asked >= offset && !by.is_fail() && Some(by.invoked.index) < call.returned()
            };
            if *offset == 0 || self.commits.iter().any(is_so) {
                continue;
            }
            findings.add("phantom-commit", || {
                let sentence = format!(
                    "p{} was told at {}{} that offset {offset} of log {key} was committed, but no \
                     client had committed that far",
                    call.process,
                    explain::seconds(explain::ended(call)),
                    explain::place(call),
                );
                contradictory(key, sentence, [*call])
            });
        }
    }
}

/// Calls whose answers about a log cannot be true together.
fn contradictory<'a>(
    key: &'a Scalar,
    sentence: String,
    calls: impl IntoIterator<Item = &'a Call>,
) -> ProvenFinding<'a> {
    let mut calls: Vec<&Call> = calls.into_iter().collect();
    calls.dedup_by_key(|call| call.event());
    let mut proof = Proof::differ(calls.iter().copied());
    for fact in &mut proof.facts {
        fact.key = Some(key.clone());
    }
    ProvenFinding::new(key, sentence, calls, proof)
}

/// Polls whose offsets do not increase, or begin too early.
fn unordered<'a>(key: &'a Scalar, seen: &PollObservation<'a>, findings: &mut RankedFindings) {
    let offsets = || seen.messages.iter().map(|(offset, _)| *offset);
    let falls = offsets().zip(offsets().skip(1)).find(|(a, b)| a >= b);
    let early = offsets().find(|offset| *offset < seen.from);
    let what = match (falls, early) {
        (Some((a, b)), _) => format!("got offset {b} after offset {a}"),
        (None, Some(offset)) => format!("got offset {offset}"),
        (None, None) => return,
    };
    findings.add("unordered-poll", || {
        let sentence = format!(
            "p{} polled log {key} from offset {} at {}{} and {what}",
            seen.call.process,
            seen.from,
            explain::seconds(explain::ended(seen.call)),
            explain::place(seen.call),
        );
        contradictory(key, sentence, [seen.call])
    });
}
