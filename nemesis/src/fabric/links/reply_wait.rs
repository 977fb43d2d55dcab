//! Follows the wait of one connection for a reply. This needs no knowledge of the protocol: any bytes from
//! the server count as the reply.

use std::sync::Arc;

use tokio::time::Instant;

use super::link::Link;
use super::waits::{UnansweredRequest, WaitEnd};
use crate::lock_mutex;

#[derive(Debug, Default)]
pub(crate) struct ReplyWait {
    /// The first and the latest request that have no reply.
    unanswered: Option<[Arc<UnansweredRequest>; 2]>,
    has_had_reply: bool,
}

impl ReplyWait {
    /// Notes bytes from the side that has opened the connection. A wait begins only while a fault may keep
    /// the reply from it.
    pub(crate) fn record_request(
        &mut self,
        requests: &Link,
        replies: &Link,
        bytes: &[u8],
        name: impl FnOnce() -> Option<String>,
    ) {
        let is_impaired = |link: &Link| !link.current_rule().is_transparent();
        let is_obstructed =
            is_impaired(requests) || is_impaired(replies) || replies.sender.is_down();
        if self.unanswered.is_none() && !is_obstructed {
            return;
        }
        let latest = Arc::new(UnansweredRequest {
            name: name(),
            sent: Instant::now(),
        });
        // Equal messages on a one-way stream are heartbeats.
        if self.has_had_reply || self.unanswered.is_none() {
            lock_mutex(&requests.waits).record_request(bytes, &latest);
        }
        let first = self.unanswered.take().map(|[first, _]| first);
        self.unanswered = Some([first.unwrap_or_else(|| Arc::clone(&latest)), latest]);
    }

    pub(crate) fn record_reply(&mut self) {
        self.has_had_reply = true;
        self.cancel();
    }

    /// Ends the wait without a measurement, as when the server has closed the connection.
    pub(crate) fn cancel(&mut self) {
        self.unanswered = None;
    }

    /// Notes that the side that has opened the connection closes it.
    pub(crate) fn record_close(&mut self, requests: &Link) {
        // A sender that has gone on writing was not waiting, as on a one-way stream.
        if let Some([first, latest]) = self.unanswered.take()
            && latest.sent - first.sent <= first.sent.elapsed() / 10
        {
            lock_mutex(&requests.waits).record_end(&first, WaitEnd::Closed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tribunal_results::Nanos;

    use super::*;
    use crate::fabric::control::LinkFactory;
    use crate::fabric::{EndedWait, LinkRule};

    /// Plays a script in steps of 100 ms. `|` cuts the replies, a letter is a request, `!` a reply, `#` a
    /// close, and `+` turns to the other connection. `=` sends `a` on both. Returns the waits and the silences.
    async fn play(script: &str) -> (Vec<EndedWait>, Vec<(Nanos, Nanos)>) {
        let pair = ("a".into(), "b".into());
        let factory = LinkFactory::new(Default::default(), Vec::new(), 1).unwrap();
        let requests = factory.create_link(&pair.0, &pair.1);
        let replies = factory.create_link(&pair.1, &pair.0);
        let (mut connections, start) = (<[ReplyWait; 2]>::default(), Instant::now());
        for step in script.bytes() {
            match step {
                b'|' => replies.set_rule("partition", LinkRule::cut()),
                b'!' => connections[0].record_reply(),
                b'#' => connections[0].record_close(&requests),
                b'+' => connections.reverse(),
                b'=' => (connections.iter_mut())
                    .for_each(|wait| wait.record_request(&requests, &replies, b"a", || None)),
                b'.' => {}
                _ => {
                    connections[0].record_request(&requests, &replies, &[step], || None);
                    lock_mutex(&requests.waits).record_arrival();
                }
            }
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        let (log, now) = (
            lock_mutex(&requests.waits),
            start.elapsed().as_nanos() as Nanos,
        );
        (log.list_waits(now), log.list_silences(now))
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_sender_that_waits_in_a_fault_shows_its_timeout() {
        use WaitEnd::{Closed, Repeated};
        for (script, expected) in [
            ("|a..#", vec![(Closed, 300)]),
            ("a..#", vec![]),
            ("|a!.#", vec![]),
            ("|abc#", vec![]),
            ("!|a.a.a", vec![(Repeated, 200), (Repeated, 200)]),
            ("|a.a.a", vec![]),
            ("!|=.a.a", vec![]),
            ("|a+.a", vec![(Repeated, 300)]),
            ("|a#+a", vec![(Closed, 100)]),
            ("|a!+a", vec![]),
        ] {
            let waits = play(script).await.0.into_iter();
            let found = waits.map(|wait| (wait.end, (wait.to - wait.from) / 1_000_000));
            assert_eq!(Vec::from_iter(found), expected, "{script}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_regular_beat_is_no_silence() {
        let silences = play("..aaaa....aa.").await.1.into_iter();
        let tenths = silences.map(|(start, end)| (start / 100_000_000, end / 100_000_000));
        assert_eq!(Vec::from_iter(tenths), [(0, 2), (2, 3), (5, 10), (11, 13)]);
    }
}
