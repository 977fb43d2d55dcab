//! Applies the rule of a link to single messages: the lines that a caller transports, and datagrams.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tokio::time::Instant;
use tribunal_targets::target::network::{Fate, Way};

use super::fate::MessageFaults;
use super::link::{Link, add_count};
use super::tap::Tap;

/// The reason that is reported for messages that a partition drops.
const CUT: &str = "the link was cut";

/// One direction of a link, for messages that arrive whole or not at all.
#[derive(Debug)]
pub(crate) struct MessageWay {
    link: Arc<Link>,
    entered: AtomicU64,
    /// The highest sequence number delivered so far, to detect reordering.
    latest: AtomicU64,
}

impl MessageWay {
    pub(crate) fn new(link: &Arc<Link>) -> Self {
        Self {
            link: Arc::clone(link),
            entered: AtomicU64::new(0),
            latest: AtomicU64::new(0),
        }
    }

    fn notify_tap(&self, message_id: Option<u64>, notify: impl FnOnce(&dyn Tap, u64)) {
        if let (Some(tapped), Some(message_id)) = (&self.link.setup.tapped, message_id) {
            notify(&*tapped.tap, message_id);
        }
    }

    /// If a partition cuts the link, reports the message as lost and returns `true`.
    fn drop_if_cut(&self, delivery: &Fate, byte_count: usize) -> bool {
        let is_cut = self.link.current_rule().cut;
        if is_cut {
            add_count(&self.link.tally.bytes_held, byte_count);
            self.lose(delivery, CUT);
        }
        is_cut
    }
}

/// Applies the sampled corruption, duplication and reordering to `delivery`, which describes when
/// and how a message arrives.
fn apply_message_faults(faults: MessageFaults, delivery: &mut Fate) {
    if let Some((mut changed, _)) = faults.corruption {
        changed.truncate(changed.trim_ascii_end().len());
        delivery.altered = Some(changed);
    }
    let delay = delivery.arrives.unwrap_or_default();
    delivery.is_held = faults.held.is_some();
    delivery.again = faults.again.map(|extra| delay + extra);
    delivery.arrives = Some(delay + faults.held.unwrap_or_default());
}

impl Way for MessageWay {
    fn enter(&self, line: &[u8]) -> Fate {
        let (rule, link) = (self.link.current_rule(), &self.link);
        let tapped = link.setup.tapped.as_ref();
        let mut delivery = Fate {
            number: tapped.and_then(|tap| tap.report_sent(line)),
            turn: self.entered.fetch_add(1, Relaxed) + 1,
            ..Fate::default()
        };
        if self.drop_if_cut(&delivery, line.len()) {
            return delivery;
        }
        delivery.arrives = Some(std::time::Duration::ZERO);
        if !rule.may_delay() {
            return delivery;
        }
        // The delays add up: first the wait for bandwidth, then the latency, then any delay that
        // reorders the message.
        if let Some(bandwidth) = rule.bandwidth {
            let now = Instant::now();
            if let Some(passed) = link.reserve_bandwidth(&bandwidth, line.len(), now) {
                add_count(&link.tally.bytes_throttled, line.len());
                delivery.arrives = Some(passed.saturating_duration_since(now));
            }
        }
        if !rule.delay.is_zero() {
            add_count(&link.tally.bytes_delayed, line.len());
            let delay = link.draw_delay(&rule.delay);
            delivery.arrives = delivery.arrives.map(|arrives| arrives + delay);
        }
        if rule.messages.is_none() {
            return delivery;
        }
        let faults = link.draw_message_faults(&rule, line);
        link.record_message_faults(&faults, delivery.number);
        if faults.is_dropped {
            delivery.arrives = None;
        } else {
            apply_message_faults(faults, &mut delivery);
        }
        delivery
    }

    fn leave(&self, delivery: &Fate, bytes: usize) -> bool {
        // A partition also drops messages that were already in flight when it began.
        if self.drop_if_cut(delivery, bytes) {
            return false;
        }
        let tally = &self.link.tally;
        // If a message that was sent later has already been delivered, count a reordering.
        if self.latest.fetch_max(delivery.turn, Relaxed) > delivery.turn {
            add_count(&tally.overtook, 1);
        }
        self.link.record_delivery(bytes);
        self.notify_tap(delivery.number, |tap, number| tap.delivered(number));
        true
    }

    fn lose(&self, delivery: &Fate, reason: &'static str) {
        self.notify_tap(delivery.number, |tap, number| tap.lost(number, reason));
    }
}
