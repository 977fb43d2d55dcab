//! Learns the kinds of messages from their bytes.
//!
//! The traffic before the first fault is the *warm-up*. A later message is *rare* if the warm-up hardly
//! showed its name, or if it has a new value at a position that had only a few, as a type field does. Rare
//! messages of one size are split further by the bytes that alternate between two values. That separates
//! a granted vote from a refused one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tribunal_results::NodeId;

/// The warm-up lasts at least this long. Something is usual if it occurs in several of its slices, or in
/// two distant ones, as a periodic probe does. The messages of the first election do neither.
const WARM_UP_MIN: Duration = Duration::from_secs(1);
const SLICE: Duration = Duration::from_millis(100);
const USUAL_SLICES: u32 = 4;
const DISTANT_SLICES: u32 = 20;
/// A type field lies within this many bytes, and takes at most this many values.
const HEADER_BYTES: usize = 16;
const TYPE_VALUES_MAX: usize = 8;
/// A new value that occurs this often, at a fifth of the warm-up's rate, belongs to a counter or a node's name.
const FREQUENT_COUNT: u32 = 32;
/// Longer messages have a payload or are a batch, so that neither their size nor their bytes mean much.
const SHORT_BYTES: usize = 256;
const TAGS_MAX: usize = 3;
const NAMES_MAX: usize = 256;
/// How many rare messages are remembered, and how many others.
const SAMPLES_MAX: usize = 128;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    pub(crate) from: &'a NodeId,
    pub(crate) to: &'a NodeId,
    /// The direction, and the name of the request if its protocol is known.
    pub(crate) name: &'a str,
    /// The first byte of the connection's last request, if its protocol is unknown.
    pub(crate) request_byte: u8,
    /// Whether it answers a request.
    pub(crate) is_reply: bool,
    /// Whether many messages of its connection have had no answer, so that more will queue behind it.
    pub(crate) is_streamed: bool,
    pub(crate) bytes: &'a [u8],
}

impl Message<'_> {
    /// The bytes that identify it: that of its request at position 0, and then its own.
    fn content(&self) -> impl Iterator<Item = u8> {
        let own = self.bytes.iter().take(SHORT_BYTES).copied();
        std::iter::once(self.request_byte).chain(own)
    }

    /// The part of its content that can make it rare.
    fn significant_content(&self) -> impl Iterator<Item = u8> {
        let is_short = self.bytes.len() < SHORT_BYTES;
        self.content().take(if is_short { SHORT_BYTES } else { 1 })
    }

    fn size_class(&self) -> usize {
        self.bytes.len().min(SHORT_BYTES)
    }
}

/// A position in [`Message::content`], and the byte there.
type Tag = (usize, u8);

/// Matches messages by their content alone, so that a replay needs nothing that was learned.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct MessageKind {
    name: String,
    size: usize,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tags: Vec<Tag>,
}

impl MessageKind {
    pub(super) fn matches(&self, message: &Message<'_>) -> bool {
        let has_tag = |(position, value): &Tag| message.content().nth(*position) == Some(*value);
        (&*self.name, self.size) == (message.name, message.size_class())
            && self.tags.iter().all(has_tag)
    }
}

impl fmt::Display for MessageKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = if self.size < SHORT_BYTES { "" } else { "≥ " };
        write!(f, "{} [{limit}{} B", self.name, self.size)?;
        for (position, value) in &self.tags {
            match position {
                0 => write!(f, ", type {value:02x}")?,
                _ => write!(f, ", byte {position} = {value:02x}")?,
            }
        }
        f.write_str("]")
    }
}

/// How often a name or a value has occurred.
#[derive(Clone, Copy, Debug, Default)]
struct Frequency {
    /// The number of the warm-up's slices that had it, and the first and the last of them.
    slices: u32,
    span: Option<(u32, u32)>,
    /// Its latest occurrences after the warm-up, and the time of the first of those.
    later: u32,
    later_since: Duration,
    is_usual: bool,
}

impl Frequency {
    fn add_slice(&mut self, slice: u32) {
        self.slices += u32::from(self.span.is_none_or(|(_, last)| last != slice));
        let first = self.span.map_or(slice, |(first, _)| first);
        self.span = Some((first, slice));
        self.is_usual = self.slices >= USUAL_SLICES || slice - first >= DISTANT_SLICES;
    }

    /// `interval` is the mean time between the warm-up's messages of that name.
    fn add_later(&mut self, age: Duration, interval: Duration) {
        if self.later == 0 {
            self.later_since = age;
        }
        self.later += 1;
        if self.later == FREQUENT_COUNT {
            self.is_usual |= age - self.later_since < 5 * FREQUENT_COUNT * interval;
            self.later = 0;
        }
    }
}

/// What is known about the messages of one name.
#[derive(Debug, Default)]
struct NameStatistics {
    frequency: Frequency,
    /// The number of its messages in the warm-up, and the time of the last.
    warm_up: (u32, Duration),
    /// The values at each position of the header. A position stops counting when it has too many.
    header: [BTreeMap<u8, Frequency>; HEADER_BYTES + 1],
}

impl NameStatistics {
    /// `age` is the time since the run's first message. `slice` is `None` after the warm-up.
    fn add(&mut self, message: &Message<'_>, age: Duration, slice: Option<u32>) {
        if let Some(slice) = slice {
            self.frequency.add_slice(slice);
            self.warm_up = (self.warm_up.0.saturating_add(1), age);
        }
        let interval = self.warm_up.1 / self.warm_up.0.max(1);
        for (values, byte) in self.header.iter_mut().zip(message.significant_content()) {
            // Rare types come on top of the usual ones.
            if values.len() <= TYPE_VALUES_MAX * if slice.is_some() { 1 } else { 4 } {
                let frequency = values.entry(byte).or_default();
                match slice {
                    Some(slice) => frequency.add_slice(slice),
                    None => frequency.add_later(age, interval),
                }
            }
        }
    }

    /// The first byte that the usual messages do not have, at a position that may be a type field.
    fn find_unusual_byte(&self, content: impl Iterator<Item = u8>) -> Option<Tag> {
        let mut bytes = self.header.iter().zip(content).enumerate();
        bytes.find_map(|(position, (values, byte))| {
            let in_warm_up = values.values().filter(|it| it.slices > 0).count();
            let is_type = in_warm_up <= TYPE_VALUES_MAX
                && values.len() <= 4 * TYPE_VALUES_MAX
                && values.values().any(|it| it.is_usual);
            (is_type && !values.get(&byte)?.is_usual).then_some((position, byte))
        })
    }

    fn is_rare(&self, content: impl Iterator<Item = u8>) -> bool {
        !self.frequency.is_usual || self.find_unusual_byte(content).is_some()
    }
}

#[derive(Debug)]
struct Sample {
    /// Without tags.
    kind: MessageKind,
    content: Vec<u8>,
    is_reply: bool,
    link: (NodeId, NodeId),
}

#[derive(Debug, Default)]
pub(super) struct KindLearner {
    first_message: Option<Instant>,
    has_had_fault: bool,
    names: BTreeMap<String, NameStatistics>,
    rare: VecDeque<Sample>,
    common: VecDeque<Sample>,
}

impl KindLearner {
    pub(super) const fn record_fault(&mut self) {
        self.has_had_fault = true;
    }

    /// The earliest end of the warm-up; `None` before the first message.
    pub(super) fn warm_up_end(&self) -> Option<Instant> {
        Some(self.first_message? + WARM_UP_MIN)
    }

    /// Records a message, and returns whether it is rare.
    pub(super) fn add(&mut self, message: &Message<'_>, now: Instant) -> bool {
        let age = now - *self.first_message.get_or_insert(now);
        let slice =
            (!self.has_had_fault || age < WARM_UP_MIN).then(|| age.div_duration_f32(SLICE) as u32);
        if !self.names.contains_key(message.name) && self.names.len() < NAMES_MAX {
            self.names.entry(message.name.to_owned()).or_default();
        }
        let Some(statistics) = self.names.get_mut(message.name) else {
            return false;
        };
        statistics.add(message, age, slice);
        let is_rare = slice.is_none() && statistics.is_rare(message.significant_content());
        let (samples, kept) = match is_rare {
            true => (&mut self.rare, SHORT_BYTES),
            false => (&mut self.common, 1),
        };
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(Sample {
            kind: MessageKind {
                name: message.name.to_owned(),
                size: message.size_class(),
                tags: Vec::new(),
            },
            content: message.significant_content().take(kept).collect(),
            is_reply: message.is_reply,
            link: (message.from.clone(), message.to.clone()),
        });
        is_rare
    }

    /// The kinds of the latest rare messages that have occurred more than once.
    pub(super) fn list_rare_kinds(&self) -> Vec<MessageKind> {
        let mut groups: BTreeMap<MessageKind, Vec<&[u8]>> = BTreeMap::new();
        let mut current = BTreeSet::new();
        for (age, sample) in (0..self.rare.len()).rev().zip(&self.rare) {
            let (statistics, content) = (&self.names[&sample.kind.name], sample.content.iter());
            if statistics.is_rare(content.clone().copied()) {
                let mut kind = sample.kind.clone();
                kind.tags
                    .extend(statistics.find_unusual_byte(content.copied()));
                // Sizes change as counters grow.
                current.extend((age < SAMPLES_MAX / 8).then(|| kind.clone()));
                groups.entry(kind).or_default().push(&sample.content);
            }
        }
        groups.retain(|kind, contents| contents.len() > 1 && current.contains(kind));
        let mut kinds = Vec::new();
        for (kind, contents) in &groups {
            let length = if kind.size < SHORT_BYTES {
                kind.size
            } else {
                0
            };
            let flags = (0..=length).filter(|position| is_flag(contents, *position));
            let flags = Vec::from_iter(flags.take(TAGS_MAX));
            kinds.extend(contents.iter().map(|content| {
                let mut kind = kind.clone();
                kind.tags.extend(flags.iter().map(|at| (*at, content[*at])));
                kind
            }));
        }
        kinds.sort();
        kinds.dedup();
        kinds
    }

    /// The links that have carried at least a quarter as many of the latest other messages as the busiest.
    pub(super) fn list_busy_links(&self) -> BTreeSet<(NodeId, NodeId)> {
        let mut counts: BTreeMap<&(NodeId, NodeId), usize> = BTreeMap::new();
        for sample in &self.common {
            *counts.entry(&sample.link).or_default() += 1;
        }
        let min = counts.values().max().map_or(0, |max| max / 4);
        counts.retain(|_, count| *count >= min);
        counts.into_keys().cloned().collect()
    }

    /// The kinds of at least a twentieth of the latest other messages.
    pub(super) fn list_common_kinds(&self, includes_replies: bool) -> Vec<MessageKind> {
        let samples = (self.common.iter()).filter(|it| includes_replies || !it.is_reply);
        let mut counts: BTreeMap<MessageKind, usize> = BTreeMap::new();
        for sample in samples.clone() {
            *counts.entry(sample.kind.clone()).or_default() += 1;
        }
        let min = (samples.count() / 20).min(counts.values().copied().max().unwrap_or(0));
        counts.retain(|_, count| *count >= min);
        counts.into_keys().collect()
    }
}

/// Whether the byte at this position goes back and forth between two values. A counter never goes back,
/// and in this many messages, ciphertext has more values.
fn is_flag(contents: &[&[u8]], position: usize) -> bool {
    let mut values = Vec::from_iter(contents.iter().map(|content| content.get(position)));
    values.dedup();
    contents.len() > 4 && values.len() > 2 && values.windows(3).all(|run| run[0] == run[2])
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;

    /// Feeds messages to a learner, one in each 10 ms.
    struct Stream(KindLearner, Instant);

    impl Stream {
        fn after_warm_up(mut usual: impl FnMut(u32) -> Vec<u8>) -> Self {
            let mut stream = Self(KindLearner::default(), Instant::now());
            (0..100).for_each(|number| assert!(!stream.send(&usual(number))));
            stream.0.record_fault();
            stream
        }

        fn send(&mut self, bytes: &[u8]) -> bool {
            let is_rare = with_message(bytes, |message| self.0.add(message, self.1));
            self.1 += Duration::from_millis(10);
            is_rare
        }
    }

    fn with_message<T>(bytes: &[u8], work: impl FnOnce(&Message<'_>) -> T) -> T {
        let node = &"n1".into();
        work(&Message {
            from: node,
            to: node,
            name: "message",
            request_byte: 0,
            is_reply: false,
            is_streamed: false,
            bytes,
        })
    }

    #[test]
    fn a_new_type_is_rare_wherever_the_header_has_it_among_random_bytes() {
        let rng = &mut crate::rng::stream(1, &[]);
        for position in 0..HEADER_BYTES {
            let mut message = |kind: u8| {
                let mut bytes = rng.random::<[u8; 24]>();
                bytes[position] = kind;
                bytes.to_vec()
            };
            // The first election has a type that does not recur.
            let mut stream =
                Stream::after_warm_up(|n| message(if n < 6 { 9 } else { n as u8 % 3 }));
            for kind in [0, 9, 1, 2, 7, 0] {
                assert_eq!(stream.send(&message(kind)), kind > 2, "{position} {kind}");
            }
        }
    }

    #[test]
    fn neither_a_periodic_probe_nor_a_batch_is_rare() {
        let mut stream = Stream(KindLearner::default(), Instant::now());
        for number in 0..300 {
            stream.send(&[match number {
                0..3 => 9,
                50 | 290 => 7,
                _ => 1,
            }]);
        }
        stream.0.record_fault();
        assert!(!stream.send(&[7]) && !stream.send(&[9; SHORT_BYTES]));
        assert!(stream.send(&[9]));
    }

    #[test]
    fn a_counter_is_rare_only_just_after_it_changes() {
        let mut stream = Stream::after_warm_up(|_| vec![0, 1]);
        let rare = (0..500).filter(|_| stream.send(&[0, 2])).count();
        assert_eq!(rare as u32, FREQUENT_COUNT - 1);
        assert_eq!(stream.0.list_rare_kinds(), []);
    }

    #[test]
    fn flags_split_a_rare_kind_and_counters_and_names_do_not() {
        let mut stream = Stream::after_warm_up(|_| vec![0; 4]);
        let vote = |term: u8| [5, term / 6, term % 3, u8::from(term % 4 == 1)];
        (0..12).for_each(|term| assert!(stream.send(&vote(term))));
        let kinds = stream.0.list_rare_kinds();
        assert_eq!(
            Vec::from_iter(kinds.iter().map(ToString::to_string)),
            ["00", "01"].map(|flag| format!("message [4 B, byte 1 = 05, byte 4 = {flag}]"))
        );
        for term in 20..30 {
            let is_granted = with_message(&vote(term), |message| kinds[1].matches(message));
            assert_eq!(is_granted, term % 4 == 1);
        }
    }
}
