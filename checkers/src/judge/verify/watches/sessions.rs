//! Verifies anomalies of a session: the first listed subscription, and those that resume it.

use std::collections::HashSet;

use tribunal_results::operation::watch::{
    Delivery, EventOrder, Notice, Subscription, WatchOperation, returned_position,
};
use tribunal_results::{Call, History};

use super::calls::{notices_of, positions_of, precedes, subscription_of, written_by};

struct SessionClaim<'a> {
    calls: &'a [&'a Call],
    history: &'a History,
    start: &'a Call,
    promise: Subscription,
    /// Each notice, with its `receive` and the number of its subscription.
    notices: Vec<(&'a Call, usize, Notice)>,
    /// The session's successful receives among the listed calls.
    receives: Vec<&'a Call>,
}

fn value_of(write: &Call) -> Option<u64> {
    written_by(write)?.1
}

fn key_of(write: &Call) -> Option<String> {
    written_by(write)?.0
}

fn has_value(notice: &Notice, value: Option<u64>) -> bool {
    value.is_some() && notice.content().is_some_and(|content| content.1 == value)
}

fn receiver_of(call: &Call) -> Option<(String, usize)> {
    match WatchOperation::of(&call.operation)? {
        WatchOperation::Receive {
            feed, subscriber, ..
        } => Some((feed, subscriber)),
        _ => None,
    }
}

/// Whether the listed `calls` show the anomaly `name`.
pub(super) fn is_shown(name: &str, calls: &[&Call], history: &History) -> bool {
    let Some((start, promise)) = calls
        .iter()
        .find_map(|call| Some((*call, subscription_of(call)?)))
    else {
        return false;
    };
    let mut session = SessionClaim {
        calls,
        history,
        start,
        promise,
        notices: Vec::new(),
        receives: Vec::new(),
    };
    session.collect_notices();
    let writes = || {
        calls
            .iter()
            .copied()
            .filter(|call| written_by(call).is_some())
    };
    writes().any(|write| match name {
        "stalled-subscriber" => session.has_waited_for(write),
        "duplicate-event" => session.is_duplicated(write),
        _ => writes().any(|later| session.is_pair_wrong(name, write, later)),
    })
}

impl SessionClaim<'_> {
    fn collect_notices(&mut self) {
        let own = (self.promise.feed.clone(), self.promise.subscriber);
        let (mut id, mut highest, mut number) =
            (self.promise.last_event_id.clone(), self.promise.after, 0);
        for call in self
            .history
            .calls()
            .iter()
            .filter(|call| call.is_ok() && call.invoked > self.start.invoked)
        {
            if let Some(next) =
                subscription_of(call).filter(|next| next.feed == own.0 && next.subscriber == own.1)
            {
                let has_position = next.after.is_some()
                    && (next.after == highest || next.after == self.promise.after);
                if next.last_event_id != id || (id.is_none() && !has_position) {
                    return;
                }
                number += 1;
            } else if receiver_of(call).as_ref() == Some(&own) {
                self.receives.extend(
                    self.calls
                        .iter()
                        .find(|listed| listed.invoked == call.invoked),
                );
                for notice in notices_of(call) {
                    highest = highest.max(notice.position());
                    match &notice {
                        Notice::EventId(new) => id = Some(new.clone()).filter(|id| !id.is_empty()),
                        Notice::Compacted => return,
                        _ => {}
                    }
                    self.notices.push((call, number, notice));
                }
            }
        }
    }

    /// The indexes of a put's events among the notices.
    fn arrivals(&self, put: &Call) -> Vec<usize> {
        let value = value_of(put);
        (0..self.notices.len())
            .filter(|i| has_value(&self.notices[*i].2, value))
            .collect()
    }

    fn is_owed(&self, write: &Call) -> bool {
        if self.promise.after.is_none() && self.promise.last_event_id.is_none() {
            return precedes(self.start, write);
        }
        self.notices
            .iter()
            .any(|(receive, _, notice)| notice.content().is_some() && precedes(receive, write))
    }

    /// Whether a put arrived again in the same subscription, or after an id had covered it.
    fn is_duplicated(&self, put: &Call) -> bool {
        self.promise.delivery == Delivery::ExactlyOnce
            && self.arrivals(put).windows(2).any(|pair| {
                let number = self.notices[pair[0]].1;
                let mut rest = self.notices[pair[0]..]
                    .iter()
                    .take_while(|entry| entry.1 == number);
                self.notices[pair[1]].1 == number
                    || rest.any(|entry| matches!(entry.2, Notice::EventId(_)))
            })
    }

    /// Whether the listed receives of some subscriber have `first` before `second`.
    fn is_order_witnessed(&self, first: &Call, second: &Call) -> bool {
        let (first, second) = (value_of(first), value_of(second));
        first != second
            && self.calls.iter().any(|witness| {
                let receives = self
                    .calls
                    .iter()
                    .filter(|call| receiver_of(call) == receiver_of(witness));
                let mut notices = receives.flat_map(|call| notices_of(call));
                notices.any(|notice| has_value(&notice, first))
                    && notices.any(|notice| has_value(&notice, second))
            })
    }

    fn is_pair_wrong(&self, name: &str, put: &Call, later: &Call) -> bool {
        let is_ordered = (self.promise.order == EventOrder::Global || key_of(put) == key_of(later))
            && (precedes(put, later) || self.is_order_witnessed(put, later));
        let Some(&end) = self
            .arrivals(later)
            .first()
            .filter(|_| is_ordered && value_of(put).is_some() && self.is_owed(put))
        else {
            return false;
        };
        match (
            name,
            self.promise.delivery == Delivery::Latest,
            &self.arrivals(put)[..],
        ) {
            ("reordered-event", false, [index, ..]) | ("reordered-event", true, [.., index]) => {
                *index > end
            }
            ("missing-event", false, []) => true,
            ("missing-event", false, [start, ..]) => {
                let key = key_of(put);
                let is_delete_between = |call: &&Call| {
                    written_by(call) == Some((key.clone(), None))
                        && precedes(put, call)
                        && precedes(call, later)
                };
                self.calls.iter().any(is_delete_between)
                    && (*start..end)
                        .all(|i| self.notices[i].2.content() != Some((key.as_deref(), None)))
            }
            _ => false,
        }
    }

    /// Whether two listed receives after `write` span the time limit without faults, and it is missing.
    fn has_waited_for(&self, write: &Call) -> bool {
        let faults = self.history.fault_spans();
        let is_long_wait = |first: &Call, last: &Call| {
            let (from, to) = (first.invoked.time, last.invoked.time);
            let waited = to
                .saturating_sub(from)
                .saturating_sub(self.history.stood_still(from, to));
            let is_overdue = matches!(
                WatchOperation::of(&last.operation),
                Some(WatchOperation::Receive { overdue: true, .. })
            );
            self.promise
                .catch_up_ms
                .map_or(is_overdue, |limit| waited / 1_000_000 >= limit)
                && faults.iter().all(|fault| {
                    fault.skipped.is_some()
                        || fault.from > to
                        || fault.to.is_some_and(|healed| healed <= from)
                })
        };
        let receives = || {
            self.receives
                .iter()
                .filter(|receive| precedes(write, receive))
        };
        receives().any(|last| {
            receives().any(|first| is_long_wait(first, last)) && self.lacks(write, last)
        })
    }

    /// Whether `write` is owed, and neither it nor a put that replaces it has arrived by `last`.
    fn lacks(&self, write: &Call, last: &Call) -> bool {
        let (key, value) = (key_of(write), value_of(write));
        let mut shown = self.calls.iter().flat_map(|call| positions_of(call));
        let position = returned_position(&write.outcome).or_else(|| {
            Some(
                shown
                    .find(|(_, content)| value.is_some() && content.1 == value)?
                    .0,
            )
        });
        let is_owed =
            self.is_owed(write) || (self.promise.after.is_some() && position > self.promise.after);
        let is_latest = self.promise.delivery == Delivery::Latest;
        let replacements = self
            .history
            .calls()
            .iter()
            .filter(|put| is_latest && precedes(write, put) && key_of(put) == key);
        let values: HashSet<u64> = replacements.filter_map(value_of).chain(value).collect();
        let mut received = self
            .notices
            .iter()
            .filter(|entry| entry.0.invoked <= last.invoked);
        is_owed
            && !received.any(|(_, _, notice)| match notice.content() {
                Some((_, Some(value))) => values.contains(&value),
                Some((deleted, None)) => {
                    value.is_none() && deleted == key.as_deref() && notice.position() >= position
                }
                None => false,
            })
    }
}
