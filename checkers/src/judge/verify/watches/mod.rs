//! Verifies the anomalies of feeds, by evaluating each one's definition on the calls that it lists.
//!
//! | module | what it does |
//! |---|---|
//! | `calls` | reads writes and events |
//! | `sessions` | verifies the anomalies that span resumed subscriptions |

mod calls;
mod sessions;

use std::collections::HashMap;

use tribunal_results::operation::watch::{
    Delivery, EventOrder, Notice, Subscription, WatchOperation, returned_position,
};
use tribunal_results::verdict::proof::Proof;
use tribunal_results::{Call, History};

use self::calls::{
    Content, is_same, notices_of, positions_of, precedes, subscription_of, written_by,
};
use super::{AnomalyClaim, VerificationError, refute_unless};

/// The calls that an anomaly lists, and the history.
struct FeedClaim<'a> {
    calls: &'a [&'a Call],
    history: &'a History,
    shown: Vec<(u64, Content)>,
}

/// A subscription, and all its notices.
struct Stream<'a> {
    call: &'a Call,
    subscription: Subscription,
    notices: Vec<(&'a Call, Notice)>,
}

/// An event's index among the notices of its subscription, its position, and its content.
type Event = (usize, u64, Content);

/// The notices that a subscription got in the listed calls.
struct ListedNotices {
    events: Vec<Event>,
    /// The index and the position of each progress notification.
    marks: Vec<(usize, u64)>,
    /// The index of the first event at each position, in any call.
    firsts: HashMap<u64, usize>,
}

/// Whether the anomaly is about a feed, and not from a user's own model or rules.
pub(super) fn is_about_feed(claim: &AnomalyClaim<'_>) -> bool {
    !claim.name().starts_with("not-")
        && !claim.name().starts_with("rule-")
        && claim
            .calls
            .iter()
            .all(|call| WatchOperation::of(&call.operation).is_some())
}

pub(super) fn prove_feed_anomaly(claim: &AnomalyClaim<'_>) -> Result<Proof, VerificationError> {
    let shown = claim
        .calls
        .iter()
        .flat_map(|call| positions_of(call))
        .collect();
    let feed = FeedClaim {
        calls: &claim.calls,
        history: claim.history(),
        shown,
    };
    let holds = match claim.name() {
        "phantom-event" => feed.has_phantom(),
        "inconsistent-position" => feed.has_position_conflict(),
        name => {
            feed.find_stream()
                .is_some_and(|stream| feed.breaks_promise(name, &stream))
                || sessions::is_shown(name, &claim.calls, claim.history())
        }
    };
    refute_unless(
        holds,
        format!("the listed calls do not show {}", claim.name()),
    )?;
    Ok(Proof::differ(claim.calls.iter().copied()))
}

impl<'a> FeedClaim<'a> {
    fn is_listed(&self, call: &Call) -> bool {
        self.calls
            .iter()
            .any(|listed| listed.invoked == call.invoked)
    }

    fn subscriptions(&self) -> impl Iterator<Item = Subscription> {
        self.history.calls().iter().filter_map(subscription_of)
    }

    fn has_phantom(&self) -> bool {
        let writes = self.history.calls().iter().filter(|write| !write.is_fail());
        let writes: Vec<_> = writes
            .filter_map(|write| Some((write, written_by(write)?)))
            .collect();
        self.calls.iter().any(|receive| {
            notices_of(receive).iter().any(|notice| {
                let Some((key, value)) = notice.content() else {
                    return false;
                };
                let event = &(key.map(str::to_owned), value);
                !writes.iter().any(|(write, content)| {
                    let is_elsewhere = event.1.is_none()
                        && returned_position(&write.outcome)
                            .zip(notice.position())
                            .is_some_and(|(returned, received)| returned != received);
                    is_same(content, event)
                        && !is_elsewhere
                        && Some(write.invoked.index) < receive.returned()
                })
            })
        })
    }

    /// The positions that the listed calls show for a write.
    fn positions_of_write(&self, write: &Call) -> impl Iterator<Item = u64> {
        let value = written_by(write).and_then(|(_, value)| value);
        let shown = self
            .shown
            .iter()
            .filter(move |(_, content)| value.is_some() && content.1 == value);
        let returned = written_by(write).and(returned_position(&write.outcome));
        shown.map(|(position, _)| *position).chain(returned)
    }

    fn has_position_conflict(&self) -> bool {
        let is_exact = self
            .subscriptions()
            .all(|it| it.delivery == Delivery::ExactlyOnce);
        let is_global = self
            .subscriptions()
            .all(|it| it.order == EventOrder::Global);
        let conflicts = |(p, one): &(u64, Content), (q, other): &(u64, Content)| match p == q {
            true => !is_same(one, other),
            false => is_exact && one.1.is_some() && one.1 == other.1,
        };
        let is_inverted = |first: &Call, second: &Call| {
            let key = |write| written_by(write).map(|(key, _)| key);
            let lowest = self
                .positions_of_write(first)
                .min()
                .zip(self.positions_of_write(second).min());
            precedes(first, second)
                && (is_global || key(first) == key(second))
                && lowest.is_some_and(|(p, q)| p > q)
        };
        self.shown
            .iter()
            .any(|one| self.shown.iter().any(|other| conflicts(one, other)))
            || self
                .calls
                .iter()
                .any(|first| self.calls.iter().any(|second| is_inverted(first, second)))
    }

    fn find_stream(&self) -> Option<Stream<'a>> {
        let (call, subscription) = self
            .calls
            .iter()
            .find_map(|call| Some((*call, subscription_of(call)?)))?;
        let later = self
            .history
            .calls()
            .iter()
            .filter(|it| it.process == call.process && it.invoked > call.invoked);
        let receives = later.take_while(|it| it.is_ok() && subscription_of(it).is_none());
        let notices = receives
            .flat_map(|receive| notices_of(receive).into_iter().map(move |it| (receive, it)));
        Some(Stream {
            call,
            subscription,
            notices: notices.collect(),
        })
    }

    /// The key of an event, which for a put is that of its write.
    fn key_of(&self, (key, value): &Content) -> Option<String> {
        let mut writes = self.history.calls().iter().filter_map(written_by);
        key.clone()
            .or_else(|| writes.find(|write| write.1 == *value)?.0)
    }

    /// The shown events that the subscription is owed.
    fn owed(&self, stream: &Stream<'_>, is_per_key: bool) -> Vec<&(u64, Content)> {
        let is_owed = |(position, content): &&(u64, Content)| match stream.subscription.after {
            Some(after) => *position > after,
            None => self.calls.iter().any(|write| {
                let is_ordered =
                    !is_per_key || written_by(write).is_some_and(|it| it.0 == self.key_of(content));
                // A write during `subscribe` counts if its event was delivered exactly once.
                let is_delivered = |at: u64| {
                    let mut notices = stream.notices.iter();
                    notices.any(
                        |(_, it)| matches!(it, Notice::Event { position, .. } if *position == at),
                    )
                };
                let has_begun_it = stream.subscription.delivery == Delivery::ExactlyOnce
                    && !precedes(write, stream.call)
                    && self.positions_of_write(write).any(is_delivered);
                (precedes(stream.call, write) || has_begun_it)
                    && is_ordered
                    && self.positions_of_write(write).any(|it| it <= *position)
            }),
        };
        self.shown.iter().filter(is_owed).collect()
    }

    fn listed_notices(&self, stream: &Stream<'_>) -> ListedNotices {
        let (mut events, mut marks) = (Vec::new(), Vec::new());
        let mut firsts = HashMap::new();
        for (i, (call, notice)) in stream.notices.iter().enumerate() {
            match notice {
                Notice::Event {
                    position,
                    key,
                    value,
                } => {
                    firsts.entry(*position).or_insert(i);
                    events.extend(
                        self.is_listed(call)
                            .then(|| (i, *position, (key.clone(), *value))),
                    );
                }
                Notice::Progress(position) if self.is_listed(call) => marks.push((i, *position)),
                _ => {}
            }
        }
        ListedNotices {
            events,
            marks,
            firsts,
        }
    }

    fn breaks_promise(&self, name: &str, stream: &Stream<'_>) -> bool {
        let Subscription {
            after,
            delivery,
            order,
            ..
        } = stream.subscription;
        let is_per_key = order == EventOrder::PerKey;
        let is_ordered =
            |one: &Content, other: &Content| !is_per_key || self.key_of(one) == self.key_of(other);
        let ListedNotices {
            events,
            marks,
            firsts,
        } = self.listed_notices(stream);
        let has_pair = |test: &dyn Fn(&Event, &Event) -> bool| {
            events.iter().any(|one| {
                events
                    .iter()
                    .any(|later| one.0 < later.0 && test(one, later))
            })
        };
        match (name, delivery) {
            ("duplicate-event", Delivery::ExactlyOnce) => has_pair(&|one, later| one.1 == later.1),
            ("early-event", Delivery::ExactlyOnce) => events.iter().any(|it| Some(it.1) <= after),
            ("stale-progress", Delivery::ExactlyOnce) => marks.iter().any(|(i, position)| {
                let mut earlier = events
                    .iter()
                    .map(|it| (it.0, it.1))
                    .chain(marks.iter().copied());
                after > Some(*position) || earlier.any(|(j, higher)| j < *i && higher > *position)
            }),
            ("reordered-event", _) => has_pair(&|one, later| {
                let is_new = firsts.get(&later.1) == Some(&later.0) && Some(later.1) > after;
                one.1 > later.1
                    && (is_new || delivery == Delivery::Latest)
                    && is_ordered(&one.2, &later.2)
            }),
            (_, Delivery::Latest) => false,
            ("missing-event", _) => {
                let mut missing = self
                    .owed(stream, is_per_key)
                    .into_iter()
                    .filter(|it| !firsts.contains_key(&it.0));
                missing.any(|(position, content)| {
                    events
                        .iter()
                        .any(|it| it.1 > *position && is_ordered(&it.2, content))
                }) || self.skips_unplaced_put(stream)
            }
            ("early-progress", _) => self.owed(stream, is_per_key).iter().any(|(position, _)| {
                marks.iter().any(|(i, mark)| {
                    mark >= position && firsts.get(position).is_none_or(|first| first > i)
                })
            }),
            _ => false,
        }
    }

    /// Whether a put that the subscriber is owed, and never got, precedes one that it got.
    fn skips_unplaced_put(&self, stream: &Stream<'_>) -> bool {
        let is_received = |put: &Call, must_be_listed: bool| {
            let value = written_by(put).and_then(|it| it.1);
            value.is_some() && stream.notices.iter().any(|(call, notice)| {
                matches!(notice, Notice::Event { position, value: it, .. } if *it == value && Some(*position) > stream.subscription.after)
                    && (!must_be_listed || self.is_listed(call))
            })
        };
        self.calls.iter().any(|missing| {
            let key = |put| written_by(put).map(|(key, _)| key);
            let is_ordered =
                |put| stream.subscription.order == EventOrder::Global || key(put) == key(missing);
            let received = || {
                self.calls
                    .iter()
                    .copied()
                    .filter(|put| is_received(put, true) && is_ordered(put))
            };
            let is_owed = match stream.subscription.after {
                Some(after) => {
                    let is_at_cursor =
                        |write: &&Call| self.positions_of_write(write).any(|it| it == after);
                    let at_cursor = self.calls.iter().copied().filter(is_at_cursor);
                    received()
                        .chain(at_cursor.filter(|it| is_ordered(it)))
                        .any(|put| precedes(put, missing))
                }
                None => precedes(stream.call, missing),
            };
            written_by(missing).is_some_and(|it| it.1.is_some())
                && is_owed
                && !is_received(missing, false)
                && received().any(|put| precedes(missing, put))
        })
    }
}
