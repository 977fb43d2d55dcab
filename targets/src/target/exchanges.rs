//! What clients have sent and received for each call. The texts may contain secrets.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use tribunal_results::support::lock_mutex;
use tribunal_results::text::cut;
use tribunal_results::{Nanos, Outcome};

use super::client::Pending;
use super::clock::RunClock;

/// More than is ever shown, since secrets that the suite does not know are found by their context.
const TEXT_BYTES_MAX: usize = 512;
/// A log keeps this many of the first calls, and as many of the latest.
const CALLS_MAX: usize = 10_000;

tokio::task_local! {
    /// Set only during an operation, so that logins and status requests are never kept.
    static CURRENT: Arc<Mutex<Exchange>>;
}

/// The last request of a call, and its response.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Exchange {
    pub process: u64,
    /// An instant between the call's invocation and its completion.
    pub time: Nanos,
    pub request: String,
    /// Empty if none arrived.
    pub response: String,
}

/// The exchanges of one run.
#[derive(Debug, Default)]
pub struct ExchangeLog(Mutex<(Vec<Exchange>, VecDeque<Exchange>)>);

impl ExchangeLog {
    fn add_exchange(&self, exchange: Exchange) {
        let (first, latest) = &mut *lock_mutex(&self.0);
        if first.len() < CALLS_MAX {
            first.push(exchange);
            return;
        }
        if latest.len() == CALLS_MAX {
            latest.pop_front();
        }
        latest.push_back(exchange);
    }

    /// Empties the log.
    pub fn take_exchanges(&self) -> Vec<Exchange> {
        let (mut first, latest) = std::mem::take(&mut *lock_mutex(&self.0));
        first.extend(latest);
        first
    }
}

/// Adds a call to the log when it ends or is cancelled.
struct PendingExchange<'a>(&'a ExchangeLog, Arc<Mutex<Exchange>>);

impl Drop for PendingExchange<'_> {
    fn drop(&mut self) {
        let exchange = std::mem::take(&mut *lock_mutex(&self.1));
        if !exchange.request.is_empty() {
            self.0.add_exchange(exchange);
        }
    }
}

/// Awaits a call, and logs its exchange with the time on the given clock.
pub(super) async fn capture_exchange(
    log: Option<&(Arc<ExchangeLog>, RunClock)>,
    process: u64,
    call: Pending<'_, Outcome>,
) -> Outcome {
    let Some((log, clock)) = log else {
        return call.await;
    };
    let exchange = Arc::new(Mutex::new(Exchange {
        process,
        time: clock.now(),
        ..Exchange::default()
    }));
    let _pending = PendingExchange(log, Arc::clone(&exchange));
    CURRENT.scope(exchange, call).await
}

/// Joins the parts with spaces. As in `quote_start`, `…` marks a cut.
fn quote_parts(parts: &[&[u8]]) -> String {
    let mut text = String::with_capacity(64);
    for part in parts {
        let room = TEXT_BYTES_MAX.saturating_sub(text.len());
        if part.len() > room {
            text.push_str(&cut::keep_head(part, room));
            text.push('…');
            break;
        }
        text.push_str(&String::from_utf8_lossy(part));
        text.push(' ');
    }
    text
}

pub(crate) fn note_request(parts: &[&[u8]]) {
    let _outside_of_call = CURRENT.try_with(|current| {
        let mut exchange = lock_mutex(current);
        exchange.request = quote_parts(parts);
        exchange.response.clear();
    });
}

pub(crate) fn note_response(parts: &[&[u8]]) {
    let _outside_of_call = CURRENT.try_with(|current| {
        lock_mutex(current).response = quote_parts(parts);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exchanges_are_bounded_in_number_and_length() {
        let log = ExchangeLog::default();
        for time in 0..50_000 {
            log.add_exchange(Exchange {
                time,
                ..Exchange::default()
            });
        }
        let kept = log.take_exchanges();
        assert_eq!(kept.len(), 2 * CALLS_MAX);
        assert_eq!((kept[0].time, kept[kept.len() - 1].time), (0, 49_999));
        let text = quote_parts(&["€".repeat(1000).as_bytes()]);
        assert_eq!(text, "€".repeat(TEXT_BYTES_MAX / 3) + "…");
    }
}
