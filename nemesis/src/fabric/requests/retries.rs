//! Recognises the retries of requests whose replies were lost: the same request, with the same values, on
//! the same link.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use tribunal_results::history::request::{hash_value, split_values};

use super::held::{HeldMessage, RequestIdentity};
use crate::lock_mutex;

/// An equal request that comes later than this counts as a new one. No injection could wait any longer.
pub(crate) const RETRY_DELAY_MAX: Duration = Duration::from_secs(7);

#[derive(Debug, Default)]
pub(crate) struct RetryObserver {
    lost: Mutex<Vec<(RequestIdentity, Instant, oneshot::Sender<HeldMessage>)>>,
    /// The latest delay of a retry, by the name of its request.
    delays: Mutex<BTreeMap<String, Duration>>,
}

impl RetryObserver {
    /// Holds the reply to the next retry. If the result is dropped, only its delay is learned.
    pub(crate) fn watch(&self, request: &RequestIdentity) -> oneshot::Receiver<HeldMessage> {
        let (sender, receiver) = oneshot::channel();
        // Without values besides the words of its name, the requests of all clients look alike.
        let words = Vec::from_iter(split_values(request.name.as_bytes()).map(hash_value));
        if request.value_hashes.iter().any(|it| !words.contains(it)) {
            lock_mutex(&self.lost).push((request.clone(), Instant::now(), sender));
        }
        receiver
    }

    /// `None` until such a request has been retried.
    pub(crate) fn delay_of(&self, request: &RequestIdentity) -> Option<Duration> {
        lock_mutex(&self.delays).get(&request.name).copied()
    }

    /// Returns whether a fault has taken the reply to this request.
    pub(super) fn offer(
        &self,
        request: &RequestIdentity,
        hold: impl FnOnce() -> HeldMessage,
    ) -> bool {
        let mut lost = lock_mutex(&self.lost);
        lost.retain(|(_, since, _)| since.elapsed() < RETRY_DELAY_MAX);
        let Some(index) = lost.iter().rposition(|it| it.0 == *request) else {
            return false;
        };
        let (request, since, sender) = lost.remove(index);
        lock_mutex(&self.delays).insert(request.name, since.elapsed());
        !sender.is_closed() && sender.send(hold()).is_ok()
    }
}
