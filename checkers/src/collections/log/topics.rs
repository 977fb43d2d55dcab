//! Groups the operations by log, and finds responses that contradict each other.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::Value as Json;
use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Call, History, Scalar};

use super::parse::{LogOperation, OffsetMessage};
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
    /// The sends, by the JSON text of their message.
    sent: FxHashMap<String, SentMessage<'a>>,
    polls: Vec<PollObservation<'a>>,
    /// Maps each offset to its message, and to the first call that reported the message there.
    placed: BTreeMap<u64, (Json, &'a Call)>,
    /// Offsets that clients asked to commit.
    commits: Vec<(u64, &'a Call)>,
    /// Offsets that the system reported as committed.
    committed: Vec<(u64, &'a Call)>,
}

pub(super) struct LogTopics<'a> {
    topics: BTreeMap<Scalar, Topic<'a>>,
}

impl<'a> LogTopics<'a> {
    pub(super) fn from_history(history: &'a History) -> Self {
        let mut topics: BTreeMap<Scalar, Topic<'a>> = BTreeMap::new();
        for call in history.calls() {
            match LogOperation::from_call(call) {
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
                        topic.polls.push(PollObservation {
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

    pub(super) fn find_anomalies(&self, findings: &mut RankedFindings) {
        for (key, topic) in &self.topics {
            for poll in &topic.polls {
                topic.find_skipped_messages(key, poll, findings);
                topic.find_phantom_messages(key, poll, findings);
                check_poll_order(key, poll, findings);
            }
            topic.find_offset_conflicts(key, findings);
            topic.find_decreasing_offsets(key, findings);
            topic.find_phantom_commits(key, findings);
        }
    }

    /// The numbers of messages that were acknowledged, polled, and acknowledged but never polled.
    pub(super) fn message_counts(&self) -> (usize, usize, usize) {
        let mut figures = (0, 0, 0);
        for topic in self.topics.values() {
            let offsets = || topic.sent.values().filter_map(|sent| sent.offset);
            let polled = || topic.polls.iter().flat_map(|poll| &poll.messages);
            let seen: FxHashSet<u64> = polled().map(|(offset, _)| *offset).collect();
            figures.0 += offsets().count();
            figures.1 += polled().count();
            figures.2 += offsets().filter(|offset| !seen.contains(offset)).count();
        }
        figures
    }
}

impl<'a> Topic<'a> {
    /// Reports known messages that a poll omitted although it returned later ones.
    fn find_skipped_messages(
        &self,
        key: &'a Scalar,
        poll: &PollObservation<'a>,
        findings: &mut RankedFindings,
    ) {
        // A poll may return fewer messages than exist. So a missing message is a violation only if
        // its offset is below the highest offset that the poll returned.
        let Some(last) = poll.messages.iter().map(|(offset, _)| *offset).max() else {
            return;
        };
        let returned: FxHashSet<u64> = poll.messages.iter().map(|(offset, _)| *offset).collect();
        if poll.from > last {
            return;
        }
        for (offset, (message, source)) in self.placed.range(poll.from..last) {
            if returned.contains(offset) {
                continue;
            }
            let sent = self.sent.get(&message.to_string());
            // The message is lost if its send completed before the poll was invoked. Otherwise it
            // may just have become visible out of order.
            let acknowledged = sent.filter(|sent| {
                sent.offset == Some(*offset)
                    && sent
                        .call
                        .returned()
                        .is_some_and(|end| end < poll.call.invoked.index)
            });
            let name = match acknowledged {
                Some(_) => "lost-message",
                None => "skipped-message",
            };
            let source = acknowledged.map_or(*source, |sent| sent.call);
            findings.add(name, || {
                let sentence = format!(
                    "p{process} polled log {key} from offset {from} to {last} at {time}{at_node}, \
                     but the result skips message {message} at offset {offset}",
                    process = poll.call.process,
                    from = poll.from,
                    time = explain::format_seconds(explain::end_time(poll.call)),
                    at_node = explain::node_suffix(poll.call),
                );
                conflict_finding(key, sentence, [source, poll.call])
            });
        }
    }

    /// Reports each polled message that no client sent, whose send failed, or whose send was
    /// invoked only after the poll had completed.
    fn find_phantom_messages(
        &self,
        key: &'a Scalar,
        poll: &PollObservation<'a>,
        findings: &mut RankedFindings,
    ) {
        for (offset, message) in &poll.messages {
            let sent = self.sent.get(&message.to_string());
            let reason = match sent {
                None => "which no client sent to that log".to_owned(),
                Some(sent) if sent.call.is_fail() => {
                    format!("although p{}'s send was refused", sent.call.process)
                }
                // The send was invoked only after the poll had completed.
                Some(sent) if poll.call.returned() < Some(sent.call.invoked.index) => {
                    "which was sent only later, after the poll".into()
                }
                Some(_) => continue,
            };
            let calls = sent.map(|sent| sent.call).into_iter().chain([poll.call]);
            findings.add("phantom-message", || {
                let sentence = format!(
                    "p{process} polled log {key} at {time}{at_node} and got message {message} at \
                     offset {offset}, {reason}",
                    process = poll.call.process,
                    time = explain::format_seconds(explain::end_time(poll.call)),
                    at_node = explain::node_suffix(poll.call),
                );
                conflict_finding(key, sentence, calls)
            });
        }
    }

    /// Reports offsets that hold two messages, and messages that have two offsets.
    fn find_offset_conflicts(&self, key: &'a Scalar, findings: &mut RankedFindings) {
        let polled = self.polls.iter().flat_map(|poll| {
            let placed = poll.messages.iter();
            placed.map(|(offset, message)| (*offset, message.to_string(), poll.call))
        });
        let acknowledged = self.sent.iter();
        let acknowledged =
            acknowledged.filter_map(|(text, sent)| Some((sent.offset?, text.clone(), sent.call)));
        let mut sightings: Vec<_> = acknowledged.chain(polled).collect();
        // `sent` is a hash map. Sorting makes the reported pairs deterministic.
        sightings.sort_by_key(|(_, _, call)| call.invoked.index);
        let mut message_at: FxHashMap<u64, (String, &Call)> = FxHashMap::default();
        let mut offset_of: FxHashMap<String, (u64, &Call)> = FxHashMap::default();
        // Many polls can return the same wrong entry; report it once.
        let mut reported = FxHashSet::default();
        for (offset, message, call) in sightings {
            let first = offset_of.entry(message.clone()).or_insert((offset, call));
            if first.0 != offset && reported.insert((offset, message.clone())) {
                let (other, source) = *first;
                findings.add("duplicate-message", || {
                    let sentence = format!(
                        "message {message} occurs twice in log {key}: at offsets {other} and {offset}"
                    );
                    conflict_finding(key, sentence, [source, call])
                });
            }
            let (other, source) = message_at
                .entry(offset)
                .or_insert_with(|| (message.clone(), call));
            if *other != message && reported.insert((offset, message.clone())) {
                let (other, source) = (&*other, *source);
                findings.add("inconsistent-offset", || {
                    let sentence = format!(
                        "offset {offset} of log {key} holds two messages: {other} and {message}"
                    );
                    conflict_finding(key, sentence, [source, call])
                });
            }
        }
    }

    /// Reports consecutive sends of one client whose offsets decrease.
    fn find_decreasing_offsets(&self, key: &'a Scalar, findings: &mut RankedFindings) {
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
                    "p{process} got offset {higher} for a message to log {key}, and the lower \
                     offset {offset} for a later one",
                    process = call.process,
                );
                conflict_finding(key, sentence, [first, call])
            });
        }
    }

    /// Reports each offset that the system lists as committed although it is higher than every
    /// offset that a client committed. A consumer that resumes from such an offset misses messages.
    fn find_phantom_commits(&self, key: &'a Scalar, findings: &mut RankedFindings) {
        for (offset, call) in &self.committed {
            let covers_offset = |(requested, commit): &(u64, &Call)| {
                requested >= offset
                    && !commit.is_fail()
                    && Some(commit.invoked.index) < call.returned()
            };
            // Offset 0 needs no commit: a consumer that resumes there misses nothing.
            if *offset == 0 || self.commits.iter().any(covers_offset) {
                continue;
            }
            findings.add("phantom-commit", || {
                let sentence = format!(
                    "p{process} read at {time}{at_node} that offset {offset} of log {key} was \
                     committed, but no client had committed that far",
                    process = call.process,
                    time = explain::format_seconds(explain::end_time(call)),
                    at_node = explain::node_suffix(call),
                );
                conflict_finding(key, sentence, [*call])
            });
        }
    }
}

/// Builds a finding from calls whose answers about a log cannot all be true.
fn conflict_finding<'a>(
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

/// Reports a poll whose offsets do not increase, or start before the requested offset.
fn check_poll_order<'a>(
    key: &'a Scalar,
    poll: &PollObservation<'a>,
    findings: &mut RankedFindings,
) {
    let offsets = || poll.messages.iter().map(|(offset, _)| *offset);
    let descent = offsets().zip(offsets().skip(1)).find(|(a, b)| a >= b);
    let early = offsets().find(|offset| *offset < poll.from);
    let problem = match (descent, early) {
        (Some((a, b)), _) => format!("got offset {b} after offset {a}"),
        (None, Some(offset)) => format!("got offset {offset}"),
        (None, None) => return,
    };
    findings.add("unordered-poll", || {
        let sentence = format!(
            "p{process} polled log {key} from offset {from} at {time}{at_node} and {problem}",
            process = poll.call.process,
            from = poll.from,
            time = explain::format_seconds(explain::end_time(poll.call)),
            at_node = explain::node_suffix(poll.call),
        );
        conflict_finding(key, sentence, [poll.call])
    });
}
