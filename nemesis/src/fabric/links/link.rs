//! A directed link between two nodes: its rules, counters and random stream.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{AddAssign, Sub};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tribunal_results::NodeId;

use super::answers::SenderOutages;
use super::fate::{CorruptionContext, MessageFaults, draw_message_faults};
use super::rule::{Bandwidth, LinkRule};
use super::spread::{CorrelatedNormal, DelayRule};
use super::tap::LinkTap;
use super::timer::Timer;
use super::waits::WaitLog;
use crate::lock_mutex;

pub(in crate::fabric) type DirectedLink = (NodeId, NodeId);

/// The most ports that a link remembers. Replies to datagrams may go to a new port each time.
const PORTS_MAX: usize = 8;

/// A transport protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    /// Connections.
    Tcp,
    /// Datagrams.
    Udp,
}

/// A port of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Port {
    /// Its protocol.
    pub transport: Transport,
    /// Its number.
    pub number: u16,
}

#[derive(Debug)]
pub(crate) struct LinkSetup {
    pub(crate) to: NodeId,
    /// The link's permanent rule. The rules of faults are combined with it.
    pub(crate) base: LinkRule,
    pub(crate) tapped: Option<LinkTap>,
    /// Whether the link carries newline-delimited messages of the wire protocol.
    pub(crate) is_framed: bool,
    pub(crate) corruption_context: Arc<CorruptionContext>,
    pub(crate) rng: Pcg64Mcg,
    pub(crate) timer: Arc<Timer>,
}

/// A directed link between two nodes, shared by every connection that carries its bytes.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) setup: LinkSetup,
    rule: watch::Sender<LinkRule>,
    /// Signals once that the current connections must be reset, and is then replaced.
    abort: Mutex<watch::Sender<()>>,
    imposed: Mutex<BTreeMap<String, ImposedRule>>,
    randomness: Mutex<LinkRandomness>,
    /// The time until which earlier bytes use up the link's limited bandwidth.
    busy_until: Mutex<Option<Instant>>,
    /// When the last gradual delay began.
    ramp_start: Mutex<Option<Instant>>,
    pub(crate) tally: AtomicCounters,
    /// The number of chunks, packets or messages that were delivered.
    pub(crate) deliveries: AtomicU64,
    pub(crate) sender: SenderOutages,
    pub(crate) waits: Mutex<WaitLog>,
    /// The ports at which the receiver has accepted connections or got datagrams.
    pub(crate) ports: Mutex<BTreeSet<Port>>,
}

#[derive(Debug)]
struct ImposedRule {
    /// `None` after the rule was cleared.
    rule: Option<LinkRule>,
    /// The link's counters when the rule was set.
    counters_at_start: Counters,
}

#[derive(Debug)]
struct LinkRandomness {
    rng: Pcg64Mcg,
    delay_sampler: CorrelatedNormal,
}

impl Link {
    pub(crate) fn new(setup: LinkSetup) -> Self {
        let randomness = LinkRandomness {
            rng: setup.rng.clone(),
            delay_sampler: CorrelatedNormal::default(),
        };
        Self {
            rule: watch::Sender::new(setup.base),
            abort: Mutex::default(),
            imposed: Mutex::default(),
            randomness: Mutex::new(randomness),
            busy_until: Mutex::default(),
            ramp_start: Mutex::default(),
            tally: AtomicCounters::default(),
            deliveries: AtomicU64::default(),
            sender: SenderOutages::default(),
            waits: Mutex::default(),
            ports: Mutex::default(),
            setup,
        }
    }

    pub(crate) fn record_delivery(&self, byte_count: usize) {
        add_count(&self.tally.bytes_forwarded, byte_count);
        add_count(&self.deliveries, usize::from(byte_count > 0));
    }

    pub(crate) fn record_port(&self, transport: Transport, number: u16) {
        let mut ports = lock_mutex(&self.ports);
        ports.insert(Port { transport, number });
        // Servers have lower ports than those that the kernel assigns to clients.
        if ports.len() > PORTS_MAX {
            ports.pop_last();
        }
    }

    /// Replaces the link's random stream with `rng`, and sets the corruption seed that all links
    /// share.
    pub(crate) fn reseed(&self, shared_seed: u64, rng: Pcg64Mcg) {
        let seed = &self.setup.corruption_context.seed;
        seed.store(shared_seed, Relaxed);
        *lock_mutex(&self.randomness) = LinkRandomness {
            rng,
            delay_sampler: CorrelatedNormal::default(),
        };
    }

    /// Sets an owner's rule and snapshots the counters. The rules of all owners are combined.
    pub(crate) fn set_rule(&self, owner: &str, rule: LinkRule) {
        let mut imposed = lock_mutex(&self.imposed);
        let rule = ImposedRule {
            rule: Some(rule),
            counters_at_start: self.tally.read(),
        };
        imposed.insert(owner.to_owned(), rule);
        // Notify even if the combined rule is unchanged: setting a reset rule again resets the
        // current connections.
        self.rule.send_replace(self.combined_rule(&imposed));
    }

    /// Clears an owner's rule. The counters that were saved when the rule was set are kept, so that
    /// the rule's effect can still be measured.
    pub(crate) fn clear_rule(&self, owner: &str) {
        let mut imposed = lock_mutex(&self.imposed);
        if let Some(entry) = imposed.get_mut(owner) {
            entry.rule = None;
        }
        self.publish_rule(&imposed);
    }

    /// Clears the rules of all owners; the base rule stays.
    pub(crate) fn clear_all_rules(&self) {
        let mut imposed = lock_mutex(&self.imposed);
        imposed.values_mut().for_each(|entry| entry.rule = None);
        self.publish_rule(&imposed);
    }

    /// Recomputes the combined rule, and notifies subscribers if it has changed.
    fn publish_rule(&self, imposed: &BTreeMap<String, ImposedRule>) {
        let combined_rule = self.combined_rule(imposed);
        self.rule.send_if_modified(|rule| {
            let has_changed = *rule != combined_rule;
            *rule = combined_rule;
            has_changed
        });
    }

    fn combined_rule(&self, imposed: &BTreeMap<String, ImposedRule>) -> LinkRule {
        let rules = imposed.values().filter_map(|entry| entry.rule);
        rules.fold(self.setup.base, |combined, entry| entry.combine(&combined))
    }

    pub(crate) fn current_rule(&self) -> LinkRule {
        *self.rule.borrow()
    }

    /// Subscribes to changes of the combined rule.
    pub(crate) fn subscribe_to_rule(&self) -> watch::Receiver<LinkRule> {
        self.rule.subscribe()
    }

    pub(crate) fn has_rule_of(&self, owner: &str) -> bool {
        lock_mutex(&self.imposed)
            .get(owner)
            .is_some_and(|entry| entry.rule.is_some())
    }

    /// Subscribes to the next abort. Dropping the receiver confirms that forwarding has stopped.
    pub(crate) fn subscribe_to_abort(&self) -> watch::Receiver<()> {
        lock_mutex(&self.abort).subscribe()
    }

    /// Resets the current connections. The returned channel closes once all have confirmed.
    pub(crate) fn abort_connections(&self) -> watch::Sender<()> {
        let abort = std::mem::take(&mut *lock_mutex(&self.abort));
        abort.send_replace(());
        abort
    }

    pub(crate) fn counters(&self) -> Counters {
        self.tally.read()
    }

    /// Returns how much the counters have increased since `owner` set its rule. If `owner` never
    /// set a rule, returns the totals.
    pub(crate) fn counters_since_set(&self, owner: &str) -> Counters {
        let counters_at_start = lock_mutex(&self.imposed)
            .get(owner)
            .map(|entry| entry.counters_at_start);
        self.tally.read() - counters_at_start.unwrap_or_default()
    }

    pub(crate) fn begin_delay_ramp(&self) {
        *lock_mutex(&self.ramp_start) = Some(Instant::now());
    }

    pub(crate) fn draw_delay(&self, delay: &DelayRule) -> Duration {
        let ramp = lock_mutex(&self.ramp_start).map(|it| it.elapsed() + self.setup.base.delay.base);
        let LinkRandomness { rng, delay_sampler } = &mut *lock_mutex(&self.randomness);
        let drawn = delay_sampler.sample_delay(delay, rng);
        drawn.min(ramp.unwrap_or(drawn))
    }

    pub(crate) fn random_u64(&self) -> u64 {
        lock_mutex(&self.randomness).rng.random()
    }

    pub(crate) fn sample_bool(&self, probability: f64) -> bool {
        // A disabled fault draws nothing, so it does not shift the random stream.
        probability > 0.0
            && super::fate::sample_bool(&mut lock_mutex(&self.randomness).rng, probability)
    }

    pub(crate) fn draw_message_faults(&self, rule: &LinkRule, line: &[u8]) -> MessageFaults {
        if rule.messages.is_none() {
            return MessageFaults::default();
        }
        let LinkSetup {
            to,
            corruption_context,
            ..
        } = &self.setup;
        let rng = &mut lock_mutex(&self.randomness).rng;
        draw_message_faults(&rule.messages, line, to, corruption_context, rng)
    }

    /// Adds the faults of one message to the link's counters, and reports them to the tap (the
    /// message observer) under `message_id`.
    pub(crate) fn record_message_faults(&self, faults: &MessageFaults, message_id: Option<u64>) {
        let tapped = self.setup.tapped.as_ref().zip(message_id);
        let altered = |how| {
            if let Some((observer, message_id)) = tapped {
                observer.tap.altered(message_id, how);
            }
        };
        if faults.is_dropped {
            add_count(&self.tally.omitted, 1);
            if let Some((observer, message_id)) = tapped {
                observer
                    .tap
                    .lost(message_id, "it was dropped by the `omission` fault");
            }
            return;
        }
        if let Some((_, corruption)) = &faults.corruption {
            add_count(&self.tally.corrupted, 1);
            altered(corruption.description());
        }
        if faults.held.is_some() {
            altered("it was held back");
        }
        if faults.again.is_some() {
            add_count(&self.tally.duplicated, 1);
            altered("it was duplicated");
        }
    }

    /// Reserves bandwidth for `byte_count` bytes. Returns the time at which they may be delivered,
    /// or `None` if they may be delivered immediately.
    pub(crate) fn reserve_bandwidth(
        &self,
        bandwidth: &Bandwidth,
        byte_count: usize,
        now: Instant,
    ) -> Option<Instant> {
        let mut busy_until = lock_mutex(&self.busy_until);
        let credit = bandwidth.transfer_time(bandwidth.burst);
        // A token bucket, stored as the time until which the link is busy. Letting that time lag
        // behind `now` saves up unused bandwidth, up to the burst size.
        let earliest = now.checked_sub(credit).unwrap_or(now);
        let start = busy_until.map_or(earliest, |until| until.max(earliest));
        let end = start + bandwidth.transfer_time(byte_count as u64);
        *busy_until = Some(end);
        (end > now).then_some(end)
    }
}

/// Defines `Counters` (plain data) and `AtomicCounters` from one list of fields.
macro_rules! counters {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// The totals of a directed link (from, to) since the fabric was opened.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
        pub struct Counters {
            $($(#[doc = $doc])+ pub $name: u64,)+
        }

        impl AddAssign for Counters {
            fn add_assign(&mut self, more: Self) {
                $(self.$name += more.$name;)+
            }
        }

        impl Sub for Counters {
            type Output = Self;

            fn sub(self, earlier: Self) -> Self {
                Self { $($name: self.$name.saturating_sub(earlier.$name),)+ }
            }
        }

        #[derive(Debug, Default)]
        pub(crate) struct AtomicCounters {
            $(pub(crate) $name: AtomicU64,)+
        }

        impl AtomicCounters {
            pub(crate) fn read(&self) -> Counters {
                Counters { $($name: self.$name.load(Relaxed),)+ }
            }
        }
    };
}

counters! {
    /// Bytes delivered to `to`.
    bytes_forwarded,
    /// Bytes that arrived late because of a delay.
    bytes_delayed,
    /// Bytes that were held back or dropped because a partition cut the link.
    bytes_held,
    /// Bytes that had to wait for bandwidth.
    bytes_throttled,
    /// Bytes that were discarded because the receiver was gone.
    bytes_swallowed,
    /// Delivered chunks and messages that a rule had delayed.
    late,
    /// Total time that the `late` chunks and messages spent in the queue, in microseconds.
    late_us,
    /// Chunks whose delivery was paused halfway by a stall rule.
    stalls,
    /// Connections that `from` opened and `to` accepted.
    opened,
    /// Connection attempts by `from` that were refused.
    refused,
    /// Connections that this link's rule reset, whichever side opened them.
    reset,
    /// Connection attempts by `from` while a partition blocked either direction.
    attempts_while_cut,
    /// Connections that were made half-open, by resetting them at `to` only.
    half_opened,
    /// Connections whose close reached `to` late.
    slowly_closed,
    /// Messages that were dropped.
    omitted,
    /// Messages that were duplicated.
    duplicated,
    /// Messages that overtook another.
    overtook,
    /// Messages that were corrupted.
    corrupted,
    /// Packets that a rule dropped. Only the switch counts packets.
    packets_lost,
    /// Packets that were delivered twice.
    packets_duplicated,
    /// Packets that were delayed for reordering, and that a later packet overtook.
    packets_overtaken,
    /// Packets in which a bit was flipped.
    packets_corrupted,
}

/// Adds `amount` to a counter. Relaxed ordering suffices, because counters guard no other data.
pub(crate) fn add_count(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::stream;

    fn link_with_base_rule(base: LinkRule) -> Link {
        Link::new(LinkSetup {
            to: "b".into(),
            base,
            tapped: None,
            is_framed: false,
            corruption_context: Arc::default(),
            rng: stream(1, &[]),
            timer: Timer::start().unwrap(),
        })
    }

    #[test]
    fn rules_of_several_owners_combine_and_clear_separately() {
        let ms = Duration::from_millis;
        let link = link_with_base_rule(LinkRule::delay(ms(1), ms(0)));
        let rule = link.subscribe_to_rule();
        link.set_rule("delay", LinkRule::delay(ms(20), ms(5)));
        link.set_rule("partition", LinkRule::cut());
        let both = *rule.borrow();
        assert!(both.cut);
        assert_eq!((both.delay.base, both.delay.jitter), (ms(21), ms(5)));
        link.clear_rule("partition");
        link.clear_rule("unknown");
        assert_eq!(*rule.borrow(), LinkRule::delay(ms(21), ms(5)));
        link.set_rule("delay", LinkRule::delay(ms(3), ms(0)));
        assert_eq!(rule.borrow().delay.base, ms(4));
        link.clear_all_rules();
        assert_eq!(*rule.borrow(), LinkRule::delay(ms(1), ms(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_gradual_delay_grows_with_the_time_until_it_is_complete() {
        let (link, ms) = (
            link_with_base_rule(LinkRule::default()),
            Duration::from_millis,
        );
        let rule = LinkRule::delay(ms(100), ms(0));
        link.begin_delay_ramp();
        for expected in [0, 40, 80, 100, 100] {
            assert_eq!(link.draw_delay(&rule.delay), ms(expected));
            tokio::time::advance(ms(40)).await;
        }
    }

    #[test]
    fn a_bucket_gives_its_burst_at_once_and_then_its_rate() {
        let link = link_with_base_rule(LinkRule::default());
        let bandwidth = Bandwidth {
            rate: 1000,
            burst: 500,
        };
        let now = Instant::now() + Duration::from_secs(10);
        let ms = |ms| Some(now + Duration::from_millis(ms));
        assert_eq!(link.reserve_bandwidth(&bandwidth, 500, now), None);
        assert_eq!(link.reserve_bandwidth(&bandwidth, 100, now), ms(100));
        assert_eq!(link.reserve_bandwidth(&bandwidth, 100, now), ms(200));
        let later = now + Duration::from_millis(200);
        assert_eq!(link.reserve_bandwidth(&bandwidth, 100, later), ms(300));
        let earliest = now + Duration::from_secs(60);
        assert_eq!(link.reserve_bandwidth(&bandwidth, 500, earliest), None);
        assert!(link.reserve_bandwidth(&bandwidth, 1, earliest).is_some());
    }
}
