//! The messages that may have caused a contradiction: those in the causal past of its calls, and
//! those that were lost, late or duplicated on the way there.
//!
//! An event is in the past of another if it comes before it at the same node, or sent a message
//! that arrived in its past (Lamport, *Time, clocks, and the ordering of events in a distributed
//! system*, 1978). Only the time shortly before the first call is included.

use rustc_hash::FxHashMap;

use super::text::clip;
use crate::history::message::{MessageAction, MessageEvent, MessageJournal};
use crate::{Anomaly, Call, Nanos};

/// The most messages of one contradiction that are shown.
const PASSAGES_MAX: usize = 64;
/// The shortest and the longest time before the first call that is included.
const BEFORE: (Nanos, Nanos) = (2_000_000, 50_000_000);
/// How long before that time an included message may have been sent.
const SENT_BEFORE: Nanos = 2_000_000_000;
/// How long after the last call an included message may arrive.
const AFTER: Nanos = 200_000_000;
/// A message is late if it took longer than this, and this many times the median.
const LATE: Nanos = 2_000_000;
const LATE_TIMES: Nanos = 10;

/// An interval at one node that belongs to the contradiction.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeInterval {
    pub node: u32,
    pub from: Nanos,
    pub to: Nanos,
}

/// The fate of a message. The page's script knows them by their numbers, from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeliveryOutcome {
    Arrived,
    /// It arrived long after it was sent, or after the last call.
    Late,
    /// A duplicate arrived.
    Twice,
    Lost,
}

#[derive(Clone, Debug)]
pub(super) struct MessageTransmission<'a> {
    pub message: u64,
    pub kind: &'a str,
    /// Its object and value.
    pub about: &'a str,
    pub from: u32,
    pub sent: Nanos,
    /// `None` if it was a broadcast and never arrived.
    pub to: Option<u32>,
    /// When it arrived or was lost; `None` if neither was recorded.
    pub ended: Option<Nanos>,
    pub fate: DeliveryOutcome,
    /// Why it was lost.
    pub why: &'a str,
}

impl MessageTransmission<'_> {
    /// Its kind, object and value, as far as they are known.
    pub(super) fn words(&self) -> String {
        let Self { kind, about, .. } = self;
        clip(format!("{kind} {about}").trim(), 90).into_owned()
    }

    /// Whether it only says that its sender is there.
    pub(super) fn is_heartbeat(&self) -> bool {
        matches!(self.kind, "ping" | "pong" | "beat" | "heartbeat")
    }
}

/// The past of a contradiction, in messages.
pub(super) struct AnomalyMessages<'a> {
    /// In the order in which they were sent.
    pub passages: Vec<MessageTransmission<'a>>,
    pub left_out: usize,
}

/// The intervals of a contradiction: those of its calls, or of named events like `n1#4`.
pub(super) fn seeds(
    messages: &MessageJournal,
    anomaly: &Anomaly,
    calls: &[&Call],
) -> Vec<NodeInterval> {
    let place = |name: &str| {
        let at = messages.nodes.iter().position(|node| &**node == name)?;
        u32::try_from(at).ok()
    };
    let of_call = |call: &&Call| {
        let from = call.invoked.time;
        let to = call.completed.map_or(from, |stamp| stamp.time);
        Some(NodeInterval {
            node: place(call.node.as_deref()?)?,
            from,
            to,
        })
    };
    let seeds: Vec<NodeInterval> = calls.iter().filter_map(of_call).collect();
    if !seeds.is_empty() {
        return seeds;
    }
    let texts = anomaly.facts.iter().chain([&anomaly.sentence]).take(20);
    let named: Vec<(u32, u64)> = texts
        .flat_map(|text| text.split(|c: char| !(c.is_alphanumeric() || "#-_.".contains(c))))
        .filter_map(|word| word.rsplit_once('#'))
        .filter_map(|(node, step)| Some((place(node)?, step.trim_end_matches('.').parse().ok()?)))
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

/// The past of some seeds; `None` if there are none.
pub(super) fn of<'a>(
    messages: &'a MessageJournal,
    seeds: &[NodeInterval],
) -> Option<AnomalyMessages<'a>> {
    let first = seeds.iter().map(|seed| seed.from).min()?;
    let until = seeds.iter().map(|seed| seed.to).max()?;
    let since = first.saturating_sub(((until - first) / 4).clamp(BEFORE.0, BEFORE.1));
    let seen = JournalExcerpt::of(messages, since, until);
    let mut passages = seen.passages(&PastBoundary {
        seeds,
        upto: seen.past(seeds, since),
        since,
        until,
        late: seen.late(),
    });
    let left_out = passages.len().saturating_sub(PASSAGES_MAX);
    if left_out > 0 {
        // Lost and duplicated messages come first, then those close to a call's begin or end.
        let close = |passage: &MessageTransmission<'_>| {
            let ends = seeds.iter().flat_map(|seed| [seed.from, seed.to]);
            let distance = ends.map(|time| time.abs_diff(passage.ended.unwrap_or(passage.sent)));
            let common = matches!(
                passage.fate,
                DeliveryOutcome::Arrived | DeliveryOutcome::Late
            );
            (common, distance.min())
        };
        passages.sort_by_cached_key(close);
        passages.truncate(PASSAGES_MAX);
    }
    passages.sort_by_key(|passage| (passage.sent, passage.message, passage.to));
    Some(AnomalyMessages { passages, left_out })
}

/// Every message of a run, in the order in which they were sent.
pub(super) fn all(messages: &MessageJournal) -> Vec<MessageTransmission<'_>> {
    let seen = JournalExcerpt::of(messages, 0, Nanos::MAX);
    let mut passages = seen.passages(&PastBoundary {
        seeds: &[],
        upto: vec![Some(u64::MAX); messages.nodes.len()],
        since: 0,
        until: Nanos::MAX,
        late: seen.late(),
    });
    passages.sort_by_key(|passage| (passage.sent, passage.message, passage.to));
    passages
}

struct JournalExcerpt<'a> {
    messages: &'a MessageJournal,
    nodes: Vec<Vec<&'a MessageEvent>>,
    sends: FxHashMap<u64, &'a MessageEvent>,
    receives: FxHashMap<u64, Vec<&'a MessageEvent>>,
}

impl<'a> JournalExcerpt<'a> {
    fn of(messages: &'a MessageJournal, since: Nanos, until: Nanos) -> Self {
        let from = since.saturating_sub(SENT_BEFORE);
        let to = until.saturating_add(AFTER);
        let mut seen = Self {
            messages,
            nodes: vec![Vec::new(); messages.nodes.len()],
            sends: FxHashMap::default(),
            receives: FxHashMap::default(),
        };
        let events = messages.events.iter();
        for event in events.filter(|event| (from..=to).contains(&event.time)) {
            match event.act {
                MessageAction::Send { message, .. } => {
                    seen.sends.insert(message, event);
                }
                MessageAction::Receive { message } => {
                    seen.receives.entry(message).or_default().push(event);
                }
                MessageAction::Deliver { .. } | MessageAction::Local => {}
            }
            if let Some(events) = seen.nodes.get_mut(event.node as usize) {
                events.push(event);
            }
        }
        for events in &mut seen.nodes {
            events.sort_by_key(|event| event.step);
        }
        for receives in seen.receives.values_mut() {
            receives.sort_by_key(|event| event.time);
        }
        seen
    }

    /// For each node, the last step that is in the past of the seeds.
    fn past(&self, seeds: &[NodeInterval], since: Nanos) -> Vec<Option<u64>> {
        let mut upto: Vec<Option<u64>> = vec![None; self.nodes.len()];
        let mut raise: Vec<(u32, u64)> = Vec::new();
        for seed in seeds {
            let events = self.nodes.get(seed.node as usize);
            let last = events.and_then(|e| e.iter().rfind(|event| event.time <= seed.to));
            raise.extend(last.map(|event| (event.node, event.step)));
        }
        while let Some((node, step)) = raise.pop() {
            let (Some(known), Some(events)) =
                (upto.get_mut(node as usize), self.nodes.get(node as usize))
            else {
                continue;
            };
            let first = known.map_or(0, |known| events.partition_point(|e| e.step <= known));
            let last = events.partition_point(|e| e.step <= step);
            *known = (*known).max(Some(step));
            let fresh = events.get(first..last).unwrap_or_default().iter();
            for event in fresh.filter(|event| event.time >= since) {
                if let MessageAction::Receive { message } = event.act {
                    let send = self.sends.get(&message);
                    raise.extend(send.map(|send| (send.node, send.step)));
                }
            }
        }
        upto
    }

    /// The messages to show, with an entry for each arrival or loss.
    fn passages(&self, past: &PastBoundary<'_>) -> Vec<MessageTransmission<'a>> {
        let losses = self.messages.losses.iter().map(|loss| (loss.message, loss));
        let losses: FxHashMap<u64, _> = losses
            .filter(|(message, _)| self.sends.contains_key(message))
            .collect();
        let mut passages = Vec::new();
        for (&message, send) in &self.sends {
            let to = match send.act {
                MessageAction::Send { to, .. } => to,
                _ => None,
            };
            let passage = |to, ended, fate, why| MessageTransmission {
                message,
                kind: self.messages.kinds.of(message).unwrap_or_default(),
                about: self.messages.kinds.about(message),
                from: send.node,
                sent: send.time,
                to,
                ended,
                fate,
                why,
            };
            let receives = self.receives.get(&message).map_or(&[][..], Vec::as_slice);
            for (at, receive) in receives.iter().enumerate() {
                let fate = past.fate(send, receive, receives.get(..at).unwrap_or_default());
                if past.shows(send, receive, fate) {
                    passages.push(passage(Some(receive.node), Some(receive.time), fate, ""));
                }
            }
            if receives.is_empty() && past.was_due(send, to) {
                passages.push(match losses.get(&message) {
                    Some(loss) => passage(
                        to,
                        Some(loss.time),
                        DeliveryOutcome::Lost,
                        loss.why.as_str(),
                    ),
                    None => passage(to, None, DeliveryOutcome::Late, ""),
                });
            }
        }
        passages
    }

    /// The latency from which a message is late.
    fn late(&self) -> Nanos {
        let took = self.receives.iter().filter_map(|(message, receives)| {
            let sent = self.sends.get(message)?.time;
            Some(receives.first()?.time.saturating_sub(sent))
        });
        let mut took: Vec<Nanos> = took.collect();
        let middle = took.len() / 2;
        if took.is_empty() {
            return LATE;
        }
        let median = *took.select_nth_unstable(middle).1;
        median.saturating_mul(LATE_TIMES).max(LATE)
    }
}

/// The past of the seeds, and the messages that should have been in it.
struct PastBoundary<'s> {
    seeds: &'s [NodeInterval],
    /// For each node, the last step that is in the past.
    upto: Vec<Option<u64>>,
    since: Nanos,
    until: Nanos,
    late: Nanos,
}

impl PastBoundary<'_> {
    fn holds(&self, event: &MessageEvent) -> bool {
        let upto = self.upto.get(event.node as usize).copied().flatten();
        event.time >= self.since && upto.is_some_and(|upto| event.step <= upto)
    }

    /// Whether a message would be in the past, had it arrived in time.
    fn was_due(&self, send: &MessageEvent, to: Option<u32>) -> bool {
        let to_seed = to.is_some_and(|to| self.seeds.iter().any(|seed| seed.node == to));
        self.holds(send) || (to_seed && (self.since..=self.until).contains(&send.time))
    }

    fn fate(
        &self,
        send: &MessageEvent,
        receive: &MessageEvent,
        before: &[&MessageEvent],
    ) -> DeliveryOutcome {
        let took = receive.time.saturating_sub(send.time);
        match receive.time {
            _ if before.iter().any(|r| r.node == receive.node) => DeliveryOutcome::Twice,
            time if took > self.late || time > self.until => DeliveryOutcome::Late,
            _ => DeliveryOutcome::Arrived,
        }
    }

    fn shows(&self, send: &MessageEvent, receive: &MessageEvent, fate: DeliveryOutcome) -> bool {
        self.holds(receive)
            || match fate {
                DeliveryOutcome::Arrived => false,
                DeliveryOutcome::Twice => self.holds(send),
                DeliveryOutcome::Late | DeliveryOutcome::Lost => {
                    self.was_due(send, Some(receive.node))
                }
            }
    }
}

pub(super) fn title(messages: &MessageJournal, passage: &MessageTransmission<'_>) -> String {
    use super::text::{duration, instant_fine};
    let name = |at: Option<u32>| {
        let node = at.and_then(|at| messages.nodes.get(at as usize));
        node.map_or_else(|| "all".to_owned(), |node| clip(node, 40).into_owned())
    };
    let what = passage.words();
    let what = if what.is_empty() { "message" } else { &*what };
    let way = format!("{} → {}", name(Some(passage.from)), name(passage.to));
    let sent = instant_fine(passage.sent);
    let took = passage
        .ended
        .map(|ended| duration(ended.saturating_sub(passage.sent)));
    let end = match (passage.fate, took) {
        (DeliveryOutcome::Arrived, Some(took)) => format!("arrived after {took}"),
        (DeliveryOutcome::Late, Some(took)) => format!("late: arrived after {took}"),
        (DeliveryOutcome::Twice, Some(took)) => format!("duplicate arrived after {took}"),
        (DeliveryOutcome::Lost, _) if !passage.why.is_empty() => {
            format!("lost: {}", clip(passage.why, 100))
        }
        (DeliveryOutcome::Lost, _) => "lost".into(),
        (_, None) => "arrival not recorded".into(),
    };
    format!("{what} {way}, sent at {sent}, {end}")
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

    /// n1 tells n2, which tells n3. What n1 tells n3 is lost, and the answer is no part.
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
    fn the_past_is_what_led_there_and_what_was_lost_on_the_way() {
        use DeliveryOutcome::{Arrived, Late, Lost, Twice};
        let journal = journal();
        let past = |node, from: Nanos, to: Nanos| {
            let (from, to) = (from * MS, to * MS);
            let cone = of(&journal, &[NodeInterval { node, from, to }]).unwrap();
            assert!(title(&journal, &cone.passages[1]).ends_with("lost: partition"));
            let fates = cone.passages.iter().map(|p| (p.message, p.fate));
            fates.collect::<Vec<_>>()
        };
        let led = [(1, Arrived), (2, Lost), (3, Arrived), (3, Twice)];
        assert_eq!(past(2, 102, 105), led);
        assert_eq!(
            past(0, 99, 101),
            [(1, Late), (2, Lost)],
            "after the last call"
        );
    }

    #[test]
    fn events_named_in_words_are_where_the_contradiction_is() {
        let anomaly = Anomaly {
            sentence: "n3#2 comes before (n2#1).".into(),
            ..Anomaly::default()
        };
        let nodes: Vec<u32> = seeds(&journal(), &anomaly, &[])
            .iter()
            .map(|s| s.node)
            .collect();
        assert_eq!(nodes, [1, 2]);
        assert!(of(&journal(), &[]).is_none());
    }
}
