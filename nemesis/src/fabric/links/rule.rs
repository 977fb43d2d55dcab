//! Rules that describe how a directed link treats bytes, messages and packets.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spread::DelayRule;

/// Minimum size of a read from a link with limited bandwidth.
const READ_BYTES_MIN: u64 = 512;

/// The rule of one directed link (from, to). It governs the bytes that flow from `from` to `to`,
/// whichever side opened the connection. The default rule has no effect.
///
/// If the fabric is a switch, the rule applies to packets, including those of TCP handshakes. A
/// partition then drops packets, which the sender's kernel retransmits, and byte counts include
/// headers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LinkRule {
    /// Delays bytes. Connection setup is not delayed.
    pub delay: DelayRule,
    /// Whether the link is partitioned. Data, FIN and RST are then held back until the rule is
    /// cleared, and delivered afterwards, as TCP retransmission would do. The sender sees
    /// backpressure once a bounded buffer is full. Connection attempts hang while either direction
    /// is partitioned.
    pub cut: bool,
    /// Whether new connections from `from` to `to` are reset immediately. Existing connections stay
    /// open.
    pub refuse: bool,
    /// If set, existing connections between `from` and `to` are reset immediately (RST to both
    /// ends). Each new connection is reset after it has been open for this long.
    pub reset: Option<Duration>,
    /// Limits the total bandwidth of all connections on the link.
    pub bandwidth: Option<Bandwidth>,
    /// Pauses some chunks halfway, which also blocks the bytes behind them.
    pub stall: Option<StallRule>,
    /// Resets existing connections at `to` only. Whatever `from` sends on them is discarded.
    /// Clearing the rule resets `from`, too.
    pub half_open: bool,
    /// If set, existing connections are closed at `from` immediately, and at `to` after this delay.
    /// A FIN or RST that a node itself sends is delayed by the same time.
    pub slow_close: Option<Duration>,
    /// Faults of individual messages. They apply only to links that carry the line-based wire
    /// protocol.
    pub messages: MessageRule,
    /// Affects single packets. Requires the switch.
    pub packets: PacketRule,
}

/// A bandwidth limit, enforced by a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bandwidth {
    /// Average rate in bytes per second; at least 1.
    pub rate: u64,
    /// The number of bytes that may pass without delay after an idle period.
    pub burst: u64,
}

impl Bandwidth {
    pub(crate) fn transfer_time(&self, bytes: u64) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.rate.max(1) as f64)
    }

    /// The maximum size of one read, in bytes. Reads are kept small so that throttled bytes flow
    /// evenly.
    pub(crate) fn read_bytes_max(&self) -> usize {
        (self.rate / 100).max(READ_BYTES_MIN) as usize
    }

    /// The maximum number of queued bytes: a quarter second of traffic at this rate. At a low rate,
    /// a queue of the usual size could take minutes to drain.
    pub(crate) fn queue_bytes_max(&self) -> usize {
        (self.rate / 4).max(4 * READ_BYTES_MIN) as usize
    }
}

/// Pauses chunks halfway through their delivery.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct StallRule {
    /// Probability for each chunk, from 0 to 1.
    pub probability: f64,
    /// Length of the pause.
    pub time: Duration,
}

/// Faults of single messages. Each probability (0 to 1) applies to each message independently.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct MessageRule {
    /// Probability of dropping a message.
    pub omission: f64,
    /// Probability of delivering a message twice.
    pub duplication: f64,
    /// Probability of holding a message back while later ones pass.
    pub reordering: f64,
    /// The maximum delay of a reordered message, and of the second copy of a duplicated message.
    pub held_max: Duration,
    /// Probability of corrupting a message.
    pub corruption: f64,
    /// The enabled kinds of corruption.
    pub lies: CorruptionKinds,
}

/// A kind of message corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CorruptionKind {
    /// Changes a field of the body.
    Flip,
    /// Replaces the sender with another node.
    Forge,
    /// Changes the same field to a different value for each receiver. All copies of a broadcast are
    /// affected alike, because the choice of field is seeded by the message's content.
    Equivocate,
}

impl CorruptionKind {
    pub(crate) const fn description(self) -> &'static str {
        match self {
            Self::Flip => "one of its fields was corrupted",
            Self::Forge => "its sender was forged",
            Self::Equivocate => "each receiver got a different value",
        }
    }
}

/// The set of corruptions that a rule enables; see [`CorruptionKind`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CorruptionKinds {
    /// Whether to use [`CorruptionKind::Flip`].
    pub flip: bool,
    /// Whether to use [`CorruptionKind::Forge`].
    pub forge: bool,
    /// Whether to use [`CorruptionKind::Equivocate`].
    pub equivocate: bool,
}

impl MessageRule {
    /// Whether the rule has no effect on messages.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Combines two rules, taking the higher probability of each fault.
    fn combine(self, base: &Self) -> Self {
        Self {
            omission: self.omission.max(base.omission),
            duplication: self.duplication.max(base.duplication),
            reordering: self.reordering.max(base.reordering),
            held_max: self.held_max.max(base.held_max),
            corruption: self.corruption.max(base.corruption),
            lies: CorruptionKinds {
                flip: self.lies.flip || base.lies.flip,
                forge: self.lies.forge || base.lies.forge,
                equivocate: self.lies.equivocate || base.lies.equivocate,
            },
        }
    }
}

/// Faults of single packets. Each probability (0 to 1) applies to each packet independently.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PacketRule {
    /// Probability of losing a packet.
    pub loss: f64,
    /// Probability of delivering a packet twice.
    pub duplication: f64,
    /// Probability of holding a packet back while later ones pass.
    pub reordering: f64,
    /// Probability of flipping one bit of a packet's payload.
    pub corruption: f64,
}

impl PacketRule {
    /// Whether the rule has no effect on packets.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    /// Combines two rules, taking the higher probability of each fault.
    fn combine(self, base: &Self) -> Self {
        Self {
            loss: self.loss.max(base.loss),
            duplication: self.duplication.max(base.duplication),
            reordering: self.reordering.max(base.reordering),
            corruption: self.corruption.max(base.corruption),
        }
    }
}

impl LinkRule {
    /// Combines two rules: delays add up, and the lower bandwidth wins.
    #[must_use]
    pub(crate) fn combine(self, base: &Self) -> Self {
        let narrower = |a: Bandwidth, b: Bandwidth| if a.rate <= b.rate { a } else { b };
        Self {
            delay: self.delay.combine(&base.delay),
            cut: self.cut || base.cut,
            refuse: self.refuse || base.refuse,
            reset: self.reset.or(base.reset),
            bandwidth: match (self.bandwidth, base.bandwidth) {
                (Some(a), Some(b)) => Some(narrower(a, b)),
                (one, other) => one.or(other),
            },
            stall: self.stall.or(base.stall),
            half_open: self.half_open || base.half_open,
            slow_close: self.slow_close.max(base.slow_close),
            messages: self.messages.combine(&base.messages),
            packets: self.packets.combine(&base.packets),
        }
    }

    /// Delays bytes by `base` plus up to `jitter`.
    pub fn delay(base: Duration, jitter: Duration) -> Self {
        let delay = DelayRule {
            base,
            jitter,
            ..DelayRule::default()
        };
        Self {
            delay,
            ..Self::default()
        }
    }

    /// Creates a rule that partitions the link: all bytes are held back until the rule is cleared.
    pub fn cut() -> Self {
        Self {
            cut: true,
            ..Self::default()
        }
    }

    /// Creates a rule that resets new connections immediately.
    pub fn refuse() -> Self {
        Self {
            refuse: true,
            ..Self::default()
        }
    }

    /// Creates a rule that resets existing connections immediately, and each new connection once it
    /// has been open for `after`.
    pub fn reset(after: Duration) -> Self {
        Self {
            reset: Some(after),
            ..Self::default()
        }
    }

    /// Creates a rule with per-packet faults only.
    pub fn packets(packets: PacketRule) -> Self {
        Self {
            packets,
            ..Self::default()
        }
    }

    /// Creates a rule with per-message faults only.
    pub fn messages(messages: MessageRule) -> Self {
        Self {
            messages,
            ..Self::default()
        }
    }

    /// Whether the rule lets bytes pass unchanged and without delay.
    pub(crate) fn is_transparent(&self) -> bool {
        !self.cut && !self.may_delay()
    }

    /// Whether the rule acts on connections or packets. Such a rule cannot apply to a fabric that
    /// handles only individual messages.
    pub(crate) fn requires_connections(&self) -> bool {
        self.refuse
            || self.reset.is_some()
            || self.stall.is_some()
            || self.half_open
            || self.slow_close.is_some()
            || !self.packets.is_none()
    }

    /// Whether the rule delays bytes or affects individual messages. A partition (`cut`) does not
    /// count.
    pub(crate) fn may_delay(&self) -> bool {
        !self.delay.is_zero()
            || self.bandwidth.is_some()
            || self.stall.is_some()
            || self.slow_close.is_some()
            || !self.messages.is_none()
    }
}
