//! Finds the messages that may have caused an anomaly: those in the causal past of its calls, and
//! those that would have been in it but were lost or late, or that were duplicated.
//!
//! An event is in the causal past of another if it precedes it on the same node, or sent a message
//! that was received in that past (Lamport, *Time, clocks, and the ordering of events in a
//! distributed system*, 1978). The search goes back only to shortly before the first call.

use rustc_hash::FxHashMap;

use super::text::clip;
use crate::history::message::{MessageAction, MessageEvent, MessageJournal};
use crate::{Anomaly, Call, Nanos};

/// The maximum number of messages shown per anomaly.
const TRANSMISSIONS_MAX: usize = 64;
/// The search window starts somewhat before the anomaly's first call. These are the minimum and
/// maximum of that lead time, in nanoseconds.
const LOOKBACK_RANGE: (Nanos, Nanos) = (2_000_000, 50_000_000);
/// A message is considered only if it was sent at most this many nanoseconds before the search
/// window starts.
const SEND_LOOKBACK: Nanos = 2_000_000_000;
/// A message's arrival is considered only up to this many nanoseconds after the anomaly's last call.
const ARRIVAL_LOOKAHEAD: Nanos = 200_000_000;
/// A message counts as late if its latency exceeds both `LATE_MIN` nanoseconds and
/// `LATE_MEDIAN_FACTOR` times the median latency.
const LATE_MIN: Nanos = 2_000_000;
const LATE_MEDIAN_FACTOR: Nanos = 10;

/// A time interval on one node during which part of the anomaly happened. The search for the causal
/// past starts from these intervals, which this module calls *seeds*.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeInterval {
    pub node: u32,
    pub from: Nanos,
    pub to: Nanos,
}

/// Whether and how a message arrived. The page's script depends on the order of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeliveryOutcome {
    Arrived,
    /// The message arrived with an unusually high latency, or only after the anomaly's last call.
    Late,
    /// A duplicate arrived.
    Duplicate,
    Lost,
}

#[derive(Clone, Debug)]
pub(super) struct MessageTransmission<'a> {
    pub message: u64,
    pub kind: &'a str,
    /// The key and value that the message concerns.
    pub about: &'a str,
    pub from: u32,
    pub sent: Nanos,
    /// The index of the receiving node; `None` for a broadcast that arrived nowhere.
    pub to: Option<u32>,
    /// When it arrived or was lost; `None` if neither was recorded.
    pub ended: Option<Nanos>,
    pub fate: DeliveryOutcome,
    pub loss_reason: &'a str,
}

impl MessageTransmission<'_> {
    /// Formats the message's kind, key and value, omitting unknown parts.
    pub(super) fn description(&self) -> String {
        let Self { kind, about, .. } = self;
        clip(format!("{kind} {about}").trim(), 90).into_owned()
    }

    /// Whether the message only signals that its sender is alive.
    pub(super) fn is_heartbeat(&self) -> bool {
        matches!(self.kind, "ping" | "pong" | "beat" | "heartbeat")
    }
}

/// The messages in the causal past of an anomaly.
pub(super) struct AnomalyMessages<'a> {
    /// The messages to show, in the order in which they were sent.
    pub transmissions: Vec<MessageTransmission<'a>>,
    pub left_out: usize,
}

/// The intervals of an anomaly's calls. If it has no calls, uses the events that its text mentions,
/// such as `n1#4`.
pub(super) fn seed_intervals(
    messages: &MessageJournal,
    anomaly: &Anomaly,
    calls: &[&Call],
) -> Vec<NodeInterval> {
    let node_index = |name: &str| {
        let i = messages.nodes.iter().position(|node| &**node == name)?;
        u32::try_from(i).ok()
    };
    let call_interval = |call: &&Call| {
        let from = call.invoked.time;
        let to = call.completed.map_or(from, |stamp| stamp.time);
        Some(NodeInterval {
            node: node_index(call.node.as_deref()?)?,
            from,
            to,
        })
    };
    let seeds: Vec<NodeInterval> = calls.iter().filter_map(call_interval).collect();
    if !seeds.is_empty() {
        return seeds;
    }
    let texts = anomaly.facts.iter().chain([&anomaly.sentence]).take(20);
    let named: Vec<(u32, u64)> = texts
        .flat_map(|text| text.split(|c: char| !(c.is_alphanumeric() || "#-_.".contains(c))))
        .filter_map(|word| word.rsplit_once('#'))
        .filter_map(|(node, step)| {
            Some((node_index(node)?, step.trim_end_matches('.').parse().ok()?))
        })
        .take(32)
        .collect();
    let events = messages.events.iter();
    let events = events.filter(|event| named.contains(&(event.node, event.step)));
    events
        .map(|event| NodeInterval {
            node: event.node,
            from: event.time,
            to: event.time,
        })
        .collect()
}

/// Finds the messages in the causal past of the intervals `seeds`, in which the anomaly happened.
/// Returns `None` if `seeds` is empty.
pub(super) fn find_causal_past<'a>(
    messages: &'a MessageJournal,
    seeds: &[NodeInterval],
) -> Option<AnomalyMessages<'a>> {
    let first = seeds.iter().map(|seed| seed.from).min()?;
    let until = seeds.iter().map(|seed| seed.to).max()?;
    // Look back by a quarter of the anomaly's duration, within limits.
    let since =
        first.saturating_sub(((until - first) / 4).clamp(LOOKBACK_RANGE.0, LOOKBACK_RANGE.1));
    let excerpt = JournalExcerpt::new(messages, since, until);
    let mut transmissions = excerpt.shown_transmissions(&CausalPastBoundary {
        seeds,
        frontier: excerpt.causal_frontier(seeds, since),
        since,
        until,
        late_threshold: excerpt.late_threshold(),
    });
    let left_out = transmissions.len().saturating_sub(TRANSMISSIONS_MAX);
    if left_out > 0 {
        // Keep lost and duplicated messages first, then those closest to the start or end of a call.
        let priority = |transmission: &MessageTransmission<'_>| {
            let ends = seeds.iter().flat_map(|seed| [seed.from, seed.to]);
            let distance =
                ends.map(|time| time.abs_diff(transmission.ended.unwrap_or(transmission.sent)));
            let is_ordinary = matches!(
                transmission.fate,
                DeliveryOutcome::Arrived | DeliveryOutcome::Late
            );
            (is_ordinary, distance.min())
        };
        transmissions.sort_by_cached_key(priority);
        transmissions.truncate(TRANSMISSIONS_MAX);
    }
    transmissions
        .sort_by_key(|transmission| (transmission.sent, transmission.message, transmission.to));
    Some(AnomalyMessages {
        transmissions,
        left_out,
    })
}

/// Every message of a run, in the order in which they were sent.
pub(super) fn all_transmissions(messages: &MessageJournal) -> Vec<MessageTransmission<'_>> {
    let excerpt = JournalExcerpt::new(messages, 0, Nanos::MAX);
    let mut transmissions = excerpt.shown_transmissions(&CausalPastBoundary {
        seeds: &[],
        frontier: vec![Some(u64::MAX); messages.nodes.len()],
        since: 0,
        until: Nanos::MAX,
        late_threshold: excerpt.late_threshold(),
    });
    transmissions
        .sort_by_key(|transmission| (transmission.sent, transmission.message, transmission.to));
    transmissions
}

struct JournalExcerpt<'a> {
    messages: &'a MessageJournal,
    nodes: Vec<Vec<&'a MessageEvent>>,
    sends: FxHashMap<u64, &'a MessageEvent>,
    receives: FxHashMap<u64, Vec<&'a MessageEvent>>,
}

impl<'a> JournalExcerpt<'a> {
    fn new(messages: &'a MessageJournal, since: Nanos, until: Nanos) -> Self {
        let from = since.saturating_sub(SEND_LOOKBACK);
        let to = until.saturating_add(ARRIVAL_LOOKAHEAD);
        let mut excerpt = Self {
            messages,
            nodes: vec![Vec::new(); messages.nodes.len()],
            sends: FxHashMap::default(),
            receives: FxHashMap::default(),
        };
        let events = messages.events.iter();
        for event in events.filter(|event| (from..=to).contains(&event.time)) {
            match event.act {
                MessageAction::Send { message, .. } => {
                    excerpt.sends.insert(message, event);
                }
                MessageAction::Receive { message } => {
                    excerpt.receives.entry(message).or_default().push(event);
                }
                MessageAction::Deliver { .. } | MessageAction::Local => {}
            }
            if let Some(events) = excerpt.nodes.get_mut(event.node as usize) {
                events.push(event);
            }
        }
        // Journal lines may be in any order, and only `step` orders the events of a node.
        for events in &mut excerpt.nodes {
            events.sort_by_key(|event| event.step);
        }
        for receives in excerpt.receives.values_mut() {
            receives.sort_by_key(|event| event.time);
        }
        excerpt
    }

    /// Returns, for each node, its last step that is in the causal past of `seeds`; `None` for a
    /// node that has no such step.
    fn causal_frontier(&self, seeds: &[NodeInterval], since: Nanos) -> Vec<Option<u64>> {
        let mut frontier: Vec<Option<u64>> = vec![None; self.nodes.len()];
        let mut worklist: Vec<(u32, u64)> = Vec::new();
        // For each seed interval, start from the last event on its node before the interval ends.
        for seed in seeds {
            let events = self.nodes.get(seed.node as usize);
            let last = events.and_then(|e| e.iter().rfind(|event| event.time <= seed.to));
            worklist.extend(last.map(|event| (event.node, event.step)));
        }
        // Compute the transitive closure. If a step is in the causal past, so are all earlier steps
        // of its node, and the send events of the messages that those steps received. A node's
        // frontier only moves forward, so each event is visited at most once.
        while let Some((node, step)) = worklist.pop() {
            let (Some(reached), Some(events)) = (
                frontier.get_mut(node as usize),
                self.nodes.get(node as usize),
            ) else {
                continue;
            };
            let first = reached.map_or(0, |reached| events.partition_point(|e| e.step <= reached));
            let last = events.partition_point(|e| e.step <= step);
            *reached = (*reached).max(Some(step));
            let new_events = events.get(first..last).unwrap_or_default().iter();
            for event in new_events.filter(|event| event.time >= since) {
                if let MessageAction::Receive { message } = event.act {
                    let send = self.sends.get(&message);
                    worklist.extend(send.map(|send| (send.node, send.step)));
                }
            }
        }
        frontier
    }

    /// The messages to show, with an entry for each arrival or loss.
    fn shown_transmissions(&self, past: &CausalPastBoundary<'_>) -> Vec<MessageTransmission<'a>> {
        let losses = self.messages.losses.iter().map(|loss| (loss.message, loss));
        let losses: FxHashMap<u64, _> = losses
            .filter(|(message, _)| self.sends.contains_key(message))
            .collect();
        let mut transmissions = Vec::new();
        for (&message, send) in &self.sends {
            let to = match send.act {
                MessageAction::Send { to, .. } => to,
                _ => None,
            };
            let transmission = |to, ended, delivery, loss_reason| MessageTransmission {
                message,
                kind: self.messages.kinds.of(message).unwrap_or_default(),
                about: self.messages.kinds.about(message),
                from: send.node,
                sent: send.time,
                to,
                ended,
                fate: delivery,
                loss_reason,
            };
            let receives = self.receives.get(&message).map_or(&[][..], Vec::as_slice);
            for (i, receive) in receives.iter().enumerate() {
                let delivery =
                    past.classify_delivery(send, receive, receives.get(..i).unwrap_or_default());
                if past.should_show_arrival(send, receive, delivery) {
                    transmissions.push(transmission(
                        Some(receive.node),
                        Some(receive.time),
                        delivery,
                        "",
                    ));
                }
            }
            // The message never arrived in the excerpt. Without a recorded loss, it may still be in
            // flight.
            if receives.is_empty() && past.would_be_in_past(send, to) {
                transmissions.push(match losses.get(&message) {
                    Some(loss) => transmission(
                        to,
                        Some(loss.time),
                        DeliveryOutcome::Lost,
                        loss.why.as_str(),
                    ),
                    None => transmission(to, None, DeliveryOutcome::Late, ""),
                });
            }
        }
        transmissions
    }

    /// The latency above which a message counts as late.
    fn late_threshold(&self) -> Nanos {
        let latencies = self.receives.iter().filter_map(|(message, receives)| {
            let sent = self.sends.get(message)?.time;
            Some(receives.first()?.time.saturating_sub(sent))
        });
        let mut latencies: Vec<Nanos> = latencies.collect();
        let middle = latencies.len() / 2;
        if latencies.is_empty() {
            return LATE_MIN;
        }
        let median = *latencies.select_nth_unstable(middle).1;
        median.saturating_mul(LATE_MEDIAN_FACTOR).max(LATE_MIN)
    }
}

/// The boundary of an anomaly's causal past, which decides which messages are shown.
struct CausalPastBoundary<'s> {
    seeds: &'s [NodeInterval],
    /// For each node, its last step that is in the causal past.
    frontier: Vec<Option<u64>>,
    since: Nanos,
    until: Nanos,
    late_threshold: Nanos,
}

impl CausalPastBoundary<'_> {
    fn contains(&self, event: &MessageEvent) -> bool {
        let frontier = self.frontier.get(event.node as usize).copied().flatten();
        event.time >= self.since && frontier.is_some_and(|frontier| event.step <= frontier)
    }

    /// Whether a lost or late message would have been in the anomaly's causal past if it had
    /// arrived promptly.
    fn would_be_in_past(&self, send: &MessageEvent, to: Option<u32>) -> bool {
        let to_seed = to.is_some_and(|to| self.seeds.iter().any(|seed| seed.node == to));
        self.contains(send) || (to_seed && (self.since..=self.until).contains(&send.time))
    }

    fn classify_delivery(
        &self,
        send: &MessageEvent,
        receive: &MessageEvent,
        earlier_receives: &[&MessageEvent],
    ) -> DeliveryOutcome {
        let latency = receive.time.saturating_sub(send.time);
        match receive.time {
            _ if earlier_receives.iter().any(|r| r.node == receive.node) => {
                DeliveryOutcome::Duplicate
            }
            time if latency > self.late_threshold || time > self.until => DeliveryOutcome::Late,
            _ => DeliveryOutcome::Arrived,
        }
    }

    fn should_show_arrival(
        &self,
        send: &MessageEvent,
        receive: &MessageEvent,
        delivery: DeliveryOutcome,
    ) -> bool {
        self.contains(receive)
            || match delivery {
                DeliveryOutcome::Arrived => false,
                DeliveryOutcome::Duplicate => self.contains(send),
                DeliveryOutcome::Late | DeliveryOutcome::Lost => {
                    self.would_be_in_past(send, Some(receive.node))
                }
            }
    }
}

pub(super) fn describe_transmission(
    messages: &MessageJournal,
    transmission: &MessageTransmission<'_>,
) -> String {
    use super::text::{duration, instant_fine};
    let name = |i: Option<u32>| {
        let node = i.and_then(|i| messages.nodes.get(i as usize));
        node.map_or_else(|| "all".to_owned(), |node| clip(node, 40).into_owned())
    };
    let description = transmission.description();
    let description = if description.is_empty() {
        "message"
    } else {
        &*description
    };
    let route = format!(
        "{} → {}",
        name(Some(transmission.from)),
        name(transmission.to)
    );
    let sent = instant_fine(transmission.sent);
    let latency = transmission
        .ended
        .map(|ended| duration(ended.saturating_sub(transmission.sent)));
    let end = match (transmission.fate, latency) {
        (DeliveryOutcome::Arrived, Some(latency)) => format!("arrived after {latency}"),
        (DeliveryOutcome::Late, Some(latency)) => format!("late: arrived after {latency}"),
        (DeliveryOutcome::Duplicate, Some(latency)) => format!("duplicate arrived after {latency}"),
        (DeliveryOutcome::Lost, _) if !transmission.loss_reason.is_empty() => {
            format!("lost: {}", clip(transmission.loss_reason, 100))
        }
        (DeliveryOutcome::Lost, _) => "lost".into(),
        (_, None) => "arrival not recorded".into(),
    };
    format!("{description} {route}, sent at {sent}, {end}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::message::{ClockReadings, MessageLoss};

    const MS: Nanos = 1_000_000;

    fn event(node: u32, step: u64, time: Nanos, act: MessageAction) -> MessageEvent {
        let clocks = ClockReadings::default();
        MessageEvent {
            node,
            step,
            time,
            act,
            clocks,
        }
    }

    fn send(node: u32, step: u64, time: Nanos, message: u64, to: u32) -> MessageEvent {
        let to = Some(to);
        event(node, step, time, MessageAction::Send { message, to })
    }

    /// n1 sends to n2, which sends to n3. The message from n1 to n3 is lost, and n3's reply is not
    /// in the past.
    fn journal() -> MessageJournal {
        MessageJournal {
            nodes: vec!["n1".into(), "n2".into(), "n3".into()],
            events: vec![
                send(0, 1, 100 * MS, 1, 1),
                send(0, 2, 101 * MS, 2, 2),
                event(1, 1, 102 * MS, MessageAction::Receive { message: 1 }),
                send(1, 2, 103 * MS, 3, 2),
                event(2, 1, 104 * MS, MessageAction::Receive { message: 3 }),
                event(2, 2, 105 * MS, MessageAction::Receive { message: 3 }),
                send(2, 3, 106 * MS, 4, 0),
                event(0, 3, 107 * MS, MessageAction::Receive { message: 4 }),
            ],
            losses: vec![MessageLoss {
                message: 2,
                time: 102 * MS,
                why: "partition".into(),
            }],
            ..MessageJournal::default()
        }
    }

    #[test]
    fn causal_past_includes_lost_late_and_duplicated_messages() {
        use DeliveryOutcome::{Arrived, Duplicate, Late, Lost};
        let journal = journal();
        let past = |node, from: Nanos, to: Nanos| {
            let (from, to) = (from * MS, to * MS);
            let past_messages =
                find_causal_past(&journal, &[NodeInterval { node, from, to }]).unwrap();
            assert!(
                describe_transmission(&journal, &past_messages.transmissions[1])
                    .ends_with("lost: partition")
            );
            let fates = past_messages
                .transmissions
                .iter()
                .map(|p| (p.message, p.fate));
            fates.collect::<Vec<_>>()
        };
        let expected = [(1, Arrived), (2, Lost), (3, Arrived), (3, Duplicate)];
        assert_eq!(past(2, 102, 105), expected);
        assert_eq!(
            past(0, 99, 101),
            [(1, Late), (2, Lost)],
            "after the last call"
        );
    }

    #[test]
    fn events_named_in_the_sentence_are_seeds() {
        let anomaly = Anomaly {
            sentence: "n3#2 comes before (n2#1).".into(),
            ..Anomaly::default()
        };
        let nodes: Vec<u32> = seed_intervals(&journal(), &anomaly, &[])
            .iter()
            .map(|s| s.node)
            .collect();
        assert_eq!(nodes, [1, 2]);
        assert!(find_causal_past(&journal(), &[]).is_none());
    }
}
