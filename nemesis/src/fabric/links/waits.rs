//! Times what shows the timeouts of a system: how long a sender waits for a reply that a fault keeps from it,
//! and when a link is silent.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tribunal_results::{Nanos, NodeId};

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
pub(super) struct UnansweredRequest {
    pub(super) name: Option<String>,
    pub(super) sent: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct WaitLog {
    /// By the hashes of their bytes. A request is dropped when it is answered or its connection ends.
    unanswered: HashMap<u64, Weak<UnansweredRequest>>,
    /// The hashes that came twice at once. Several callers send those requests, so none is a retry.
    common: HashSet<u64>,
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

    pub(super) fn record_end(&mut self, request: &UnansweredRequest, end: WaitEnd) {
        if request.sent.elapsed() >= DURATION_MIN && self.waits.len() < ENTRIES_MAX {
            self.waits.push(EndedWait {
                request: request.name.clone(),
                end,
                from: request.sent,
                to: Instant::now(),
            });
        }
    }

    pub(super) fn record_request(&mut self, bytes: &[u8], request: &Arc<UnansweredRequest>) {
        if self.unanswered.len() >= ENTRIES_MAX {
            self.unanswered.clear();
        }
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(bytes);
        let earlier = self.unanswered.insert(hash, Arc::downgrade(request));
        let Some(earlier) = earlier.and_then(|request| request.upgrade()) else {
            return;
        };
        if earlier.sent.elapsed() < DURATION_MIN && self.common.len() < ENTRIES_MAX {
            self.common.insert(hash);
        }
        if !self.common.contains(&hash) {
            self.record_end(&earlier, WaitEnd::Repeated);
        }
    }

    /// The waits so far, in the time of a clock that now shows `now`.
    pub(crate) fn list_waits(&self, now: Nanos) -> Vec<EndedWait> {
        let waits = self.waits.iter().map(|wait| EndedWait {
            request: wait.request.clone(),
            end: wait.end,
            from: convert(wait.from, now),
            to: convert(wait.to, now),
        });
        waits.collect()
    }

    /// The silences, likewise.
    pub(crate) fn list_silences(&self, now: Nanos) -> Vec<(Nanos, Nanos)> {
        let convert = |time| convert(time, now);
        let mut silences = vec![(0, self.first_arrival.map_or(now, convert))];
        silences
            .extend((self.silences.iter()).map(|(start, end)| (convert(*start), convert(*end))));
        silences.extend(self.last_arrival.map(|last| (convert(last), now)));
        silences
    }
}

fn convert(time: Instant, now: Nanos) -> Nanos {
    now.saturating_sub(time.elapsed().as_nanos() as Nanos)
}
