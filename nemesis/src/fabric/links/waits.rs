//! Times what shows the timeouts of a system: how long a sender waits for a reply that a fault keeps from it,
//! and when a link is silent.
//!
//! This needs no knowledge of the protocol. Any bytes from the server count as the reply.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tribunal_results::{Nanos, NodeId};

use super::link::{DirectedLink, Link};
use crate::lock_mutex;

/// A shorter wait or silence is within the jitter of a busy machine.
const DURATION_MIN: Duration = Duration::from_millis(20);
/// How many waits, silences and unanswered requests a link keeps.
const ENTRIES_MAX: usize = 512;

/// What a sender did when it stopped waiting for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WaitEnd {
    /// It closed the connection.
    Closed,
    /// It sent the same request again, and left the first one open.
    Repeated,
}

/// A wait that its sender has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedWait<Time = Nanos> {
    /// The name of the request, if its protocol is known.
    pub request: Option<String>,
    pub end: WaitEnd,
    pub from: Time,
    pub to: Time,
}

/// What one direction between two nodes has shown in a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkWaits {
    pub from: NodeId,
    pub to: NodeId,
    /// Whether `from` has opened a connection or sent a datagram, rather than only answered.
    pub has_requests: bool,
    pub waits: Vec<EndedWait>,
    /// The times in which nothing arrived at `to`, except those of a regular beat. The first begins at zero.
    pub silences: Vec<(Nanos, Nanos)>,
}

#[derive(Debug)]
struct UnansweredRequest {
    name: Option<String>,
    sent: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct WaitLog {
    /// By the hashes of their bytes. A request is dropped when it is answered or its connection ends.
    unanswered: HashMap<u64, Weak<UnansweredRequest>>,
    waits: Vec<EndedWait<Instant>>,
    first_arrival: Option<Instant>,
    last_arrival: Option<Instant>,
    last_interval: Duration,
    silences: Vec<(Instant, Instant)>,
}

impl WaitLog {
    /// Notes that data has arrived at the end of the link.
    pub(crate) fn record_arrival(&mut self) {
        let now = Instant::now();
        self.first_arrival.get_or_insert(now);
        let Some(last) = self.last_arrival.replace(now) else {
            return;
        };
        let earlier_interval = std::mem::replace(&mut self.last_interval, now - last);
        if now - last > DURATION_MIN.max(2 * earlier_interval) && self.silences.len() < ENTRIES_MAX
        {
            self.silences.push((last, now));
        }
    }

    fn record_end(&mut self, request: &UnansweredRequest, end: WaitEnd) {
        if request.sent.elapsed() >= DURATION_MIN && self.waits.len() < ENTRIES_MAX {
            self.waits.push(EndedWait {
                request: request.name.clone(),
                end,
                from: request.sent,
                to: Instant::now(),
            });
        }
    }

    fn record_request(&mut self, bytes: &[u8], request: &Arc<UnansweredRequest>) {
        if self.unanswered.len() >= ENTRIES_MAX {
            self.unanswered.clear();
        }
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(bytes);
        let earlier = self.unanswered.insert(hash, Arc::downgrade(request));
        if let Some(earlier) = earlier.and_then(|request| request.upgrade()) {
            self.record_end(&earlier, WaitEnd::Repeated);
        }
    }
}

impl Link {
    /// What it has shown so far, in the time of a clock that now shows `now`.
    pub(in crate::fabric) fn list_waits(&self, (from, to): &DirectedLink, now: Nanos) -> LinkWaits {
        let log = lock_mutex(&self.waits);
        let convert = |time: Instant| now.saturating_sub(time.elapsed().as_nanos() as Nanos);
        let waits = log.waits.iter().map(|wait| EndedWait {
            request: wait.request.clone(),
            end: wait.end,
            from: convert(wait.from),
            to: convert(wait.to),
        });
        let mut silences = vec![(0, log.first_arrival.map_or(now, convert))];
        silences.extend((log.silences.iter()).map(|(start, end)| (convert(*start), convert(*end))));
        silences.extend(log.last_arrival.map(|last| (convert(last), now)));
        LinkWaits {
            from: from.clone(),
            to: to.clone(),
            has_requests: !lock_mutex(&self.ports).is_empty(),
            waits: waits.collect(),
            silences,
        }
    }
}

/// Follows one connection. It holds the first and the latest request that have no reply.
#[derive(Debug, Default)]
pub(crate) struct ReplyWait(Option<[Arc<UnansweredRequest>; 2]>);

impl ReplyWait {
    /// Notes bytes from the side that has opened the connection. A wait begins only while a fault may keep
    /// the reply from it.
    pub(crate) fn record_request(
        &mut self,
        (requests, replies): (&Link, &Link),
        bytes: &[u8],
        name: impl FnOnce() -> Option<String>,
    ) {
        let is_impaired = |link: &Link| !link.current_rule().is_transparent();
        let is_obstructed =
            is_impaired(requests) || is_impaired(replies) || replies.sender.is_down();
        if self.0.is_none() && !is_obstructed {
            return;
        }
        let latest = Arc::new(UnansweredRequest {
            name: name(),
            sent: Instant::now(),
        });
        lock_mutex(&requests.waits).record_request(bytes, &latest);
        let first = self.0.take().map(|[first, _]| first);
        self.0 = Some([first.unwrap_or_else(|| Arc::clone(&latest)), latest]);
    }

    /// Ends the wait without a measurement, as when the server has answered or has closed the connection.
    pub(crate) fn cancel(&mut self) {
        self.0 = None;
    }

    /// Notes that the side that has opened the connection closes it.
    pub(crate) fn record_close(&mut self, requests: &Link) {
        // A sender that has gone on writing was not waiting, as on a one-way stream.
        if let Some([first, latest]) = self.0.take()
            && latest.sent - first.sent <= first.sent.elapsed() / 10
        {
            lock_mutex(&requests.waits).record_end(&first, WaitEnd::Closed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fabric::LinkRule;
    use crate::fabric::control::LinkFactory;

    /// Plays a script in steps of 100 ms. `|` cuts the replies, a letter is a request, `!` a reply, `#` a
    /// close, and `+` turns to the other connection.
    async fn play(script: &str) -> LinkWaits {
        let pair: DirectedLink = ("a".into(), "b".into());
        let factory = LinkFactory::new(Default::default(), Vec::new(), 1).unwrap();
        let requests = factory.create_link(&pair.0, &pair.1);
        let replies = factory.create_link(&pair.1, &pair.0);
        let (mut connections, start) = (<[ReplyWait; 2]>::default(), Instant::now());
        for step in script.bytes() {
            match step {
                b'|' => replies.set_rule("partition", LinkRule::cut()),
                b'!' => connections[0].cancel(),
                b'#' => connections[0].record_close(&requests),
                b'+' => connections.reverse(),
                b'.' => {}
                _ => {
                    connections[0].record_request((&requests, &replies), &[step], || None);
                    lock_mutex(&requests.waits).record_arrival();
                }
            }
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        requests.list_waits(&pair, start.elapsed().as_nanos() as Nanos)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_sender_that_waits_in_a_fault_shows_its_timeout() {
        use WaitEnd::{Closed, Repeated};
        for (script, expected) in [
            ("|a..#", vec![(Closed, 300)]),
            ("a..#", vec![]),
            ("|a!.#", vec![]),
            ("|abc#", vec![]),
            ("|a.a.a", vec![(Repeated, 200), (Repeated, 200)]),
            ("|a+.a", vec![(Repeated, 300)]),
            ("|a#+a", vec![(Closed, 100)]),
            ("|a!+a", vec![]),
        ] {
            let waits = play(script).await.waits.into_iter();
            let found = waits.map(|wait| (wait.end, (wait.to - wait.from) / 1_000_000));
            assert_eq!(Vec::from_iter(found), expected, "{script}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_regular_beat_is_no_silence() {
        let silences = play("..aaaa....aa.").await.silences.into_iter();
        let tenths = silences.map(|(start, end)| (start / 100_000_000, end / 100_000_000));
        assert_eq!(Vec::from_iter(tenths), [(0, 2), (2, 3), (5, 10), (11, 13)]);
    }
}
