//! Checks whole sessions without positions, as a page with an `EventSource` sees them.
//!
//! Values identify the puts. One put comes before another if it was acknowledged before the other began,
//! or if some session received them in that order.

use std::collections::BTreeMap;

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::Call;
use tribunal_results::operation::watch::{Delivery, EventOrder, Notice};

use super::changes::{describe_write, finding};
use super::parse::{EventStream, Feed, FeedWrite, owed_since};
use super::writes::WriteIndex;
use crate::findings::explain::node_suffix;
use crate::findings::tally::RankedFindings;

/// The event of a put in a session.
#[derive(Clone, Copy)]
struct Arrival<'f, 'a> {
    put: &'f FeedWrite<'a>,
    receive: &'a Call,
    stream: &'f EventStream<'a>,
    /// How many deletes of its key the session had received.
    deletes: usize,
}

struct SessionArrivals<'f, 'a> {
    first: &'f EventStream<'a>,
    owed_since: u64,
    /// The owed puts of each key, or under `None` of the whole feed, without permitted repetitions.
    lanes: BTreeMap<Option<&'f str>, Vec<Arrival<'f, 'a>>>,
}

struct SessionCheck<'c, 'f, 'a> {
    writes: &'c WriteIndex<'f, 'a>,
    /// The acknowledged puts of each lane, in the order of acknowledgment.
    acknowledged: FxHashMap<Option<&'f str>, Vec<&'f FeedWrite<'a>>>,
    /// The deletes of each key that may have taken effect, in the order of invocation.
    deletes: FxHashMap<&'f str, Vec<&'f FeedWrite<'a>>>,
    /// For each value, the concurrent puts that a session received right before it: both arrivals.
    predecessors: FxHashMap<Option<u64>, Vec<[Arrival<'f, 'a>; 2]>>,
    findings: &'c mut RankedFindings,
}

fn precedes(first: &FeedWrite<'_>, second: &FeedWrite<'_>) -> bool {
    first.acknowledged() < second.call.invoked.index
}

pub(super) fn check_sessions<'f, 'a>(
    feed: &'f Feed<'a>,
    writes: &WriteIndex<'f, 'a>,
    findings: &mut RankedFindings,
) {
    let mut check = SessionCheck {
        writes,
        acknowledged: FxHashMap::default(),
        deletes: FxHashMap::default(),
        predecessors: FxHashMap::default(),
        findings,
    };
    for due in writes.due.iter().filter(|due| due.write.value.is_some()) {
        for lane in [None, Some(&*due.write.key)] {
            check.acknowledged.entry(lane).or_default().push(due.write);
        }
    }
    for delete in feed
        .writes
        .iter()
        .filter(|write| write.value.is_none() && !write.call.is_fail())
    {
        check.deletes.entry(&delete.key).or_default().push(delete);
    }
    let sessions: Vec<_> = feed
        .sessions
        .iter()
        .map(|session| check.collect_arrivals(&feed.streams_of(session)))
        .collect();
    for arrivals in sessions.iter().flat_map(|session| session.lanes.values()) {
        check.learn_order(arrivals);
    }
    // `coverage` reports a feed that has no events for deletes at all.
    let has_deletes = feed
        .notices()
        .any(|notice| matches!(notice.content(), Some((_, None))));
    for session in &sessions {
        for (lane, arrivals) in &session.lanes {
            check.check_order(session, arrivals);
            if session.first.subscription.delivery != Delivery::Latest {
                check.check_gaps(session, *lane, arrivals);
                if has_deletes {
                    check.check_deletes(session, arrivals);
                }
            }
        }
    }
}

impl<'f, 'a> SessionCheck<'_, 'f, 'a> {
    /// Reports an anomaly at `arrival`. `text` continues the sentence that describes it.
    fn report(
        &mut self,
        name: &'static str,
        session: &SessionArrivals<'f, 'a>,
        arrival: &Arrival<'f, 'a>,
        text: &str,
        calls: &[&'a Call],
    ) {
        self.findings.add(name, || {
            let EventStream {
                call, subscription, ..
            } = arrival.stream;
            let start = match &subscription.last_event_id {
                Some(id) => format!("reconnected with the id {id:?}"),
                None => "subscribed".to_owned(),
            };
            let (subscriber, node, put) = (
                subscription.subscriber,
                node_suffix(call),
                &arrival.put.call.operation,
            );
            let sentence =
                format!("subscriber {subscriber}{node} {start}, and then received {put}{text}");
            let own = [session.first.call, call, arrival.put.call, arrival.receive];
            finding(sentence, calls.iter().copied().chain(own))
        });
    }

    /// Finds the put of an event, or the first delete of its key. Reports an event that has none.
    fn find_write(
        &mut self,
        subscriber: usize,
        receive: &'a Call,
        notice: &Notice,
    ) -> Option<&'f FeedWrite<'a>> {
        let (key, value) = notice.content()?;
        let write = match value {
            Some(_) => self.writes.put(value),
            None => key.and_then(|key| self.deletes.get(key)?.first().copied()),
        };
        let write = write.filter(|write| {
            !write.call.is_fail()
                && Some(write.call.invoked.index) < receive.returned()
                && key.is_none_or(|key| key == write.key)
        });
        if write.is_none() {
            self.findings.add("phantom-event", || {
                let (event, node) = (describe_write(key, value), node_suffix(receive));
                finding(
                    format!(
                        "subscriber {subscriber}{node} received {event}, which no write explains"
                    ),
                    [receive],
                )
            });
        }
        write
    }

    /// Also reports phantoms and duplicates.
    fn collect_arrivals(&mut self, streams: &[&'f EventStream<'a>]) -> SessionArrivals<'f, 'a> {
        let mut session = SessionArrivals {
            first: streams[0],
            owed_since: owed_since(streams),
            lanes: BTreeMap::new(),
        };
        let promise = &streams[0].subscription;
        let (mut received, mut repeatable) = (FxHashMap::default(), FxHashSet::default());
        let mut deletes: FxHashMap<&str, usize> = FxHashMap::default();
        for &stream in streams {
            // The system cannot know that the events after the last id have arrived.
            let mut since_id = Vec::new();
            for (receive, notice) in &stream.notices {
                if matches!(notice, Notice::EventId(_)) {
                    since_id.clear();
                }
                let Some(write) = self.find_write(promise.subscriber, receive, notice) else {
                    continue;
                };
                let deletes = deletes.entry(&write.key).or_default();
                let Some(value) = write.value else {
                    *deletes += 1;
                    continue;
                };
                let arrival = Arrival {
                    put: write,
                    receive,
                    stream,
                    deletes: *deletes,
                };
                since_id.push(value);
                match (received.insert(value, *receive), promise.delivery) {
                    (Some(_), _) if repeatable.remove(&value) => {}
                    (Some(earlier), Delivery::ExactlyOnce) => self.report(
                        "duplicate-event",
                        &session,
                        &arrival,
                        " a second time",
                        &[earlier],
                    ),
                    (None, _) | (_, Delivery::Latest)
                        if write.call.invoked.index > session.owed_since =>
                    {
                        let lane = (promise.order == EventOrder::PerKey).then_some(&*write.key);
                        session.lanes.entry(lane).or_default().push(arrival);
                    }
                    _ => {}
                }
            }
            repeatable.extend(since_id);
        }
        session
    }

    fn learn_order(&mut self, arrivals: &[Arrival<'f, 'a>]) {
        for (first, second) in arrivals.iter().zip(arrivals.iter().skip(1)) {
            if first.put.value == second.put.value
                || precedes(first.put, second.put)
                || precedes(second.put, first.put)
            {
                continue;
            }
            let known = self.predecessors.entry(second.put.value).or_default();
            if known
                .iter()
                .all(|[other, _]| other.put.value != first.put.value)
            {
                known.push([*first, *second]);
            }
        }
    }

    /// Compares the order of a lane with real time, and with the other sessions.
    fn check_order(&mut self, session: &SessionArrivals<'f, 'a>, arrivals: &[Arrival<'f, 'a>]) {
        let ranks: FxHashMap<_, usize> = arrivals
            .iter()
            .map(|arrival| arrival.put.value)
            .zip(0..)
            .collect();
        let may_skip = session.first.subscription.delivery == Delivery::Latest;
        let mut newest = &arrivals[0];
        for (rank, arrival) in arrivals.iter().enumerate() {
            if precedes(arrival.put, newest.put) {
                let text = format!(" after the later {}", newest.put.call.operation);
                self.report(
                    "reordered-event",
                    session,
                    arrival,
                    &text,
                    &[newest.put.call, newest.receive],
                );
            } else if arrival.put.call.invoked > newest.put.call.invoked {
                newest = arrival;
            }
            for [first, second] in self
                .predecessors
                .get(&arrival.put.value)
                .cloned()
                .unwrap_or_default()
            {
                let is_owed = !may_skip && first.put.call.invoked.index > session.owed_since;
                let (name, relation) = match ranks.get(&first.put.value) {
                    Some(other) if *other > rank => ("reordered-event", " before"),
                    None if is_owed => ("missing-event", ", but never"),
                    _ => continue,
                };
                let (put, witness) = (first.put.call, first.stream.subscription.subscriber);
                let text = format!(
                    "{relation} {}, which subscriber {witness} received first",
                    put.operation
                );
                self.report(
                    name,
                    session,
                    arrival,
                    &text,
                    &[put, first.receive, second.receive],
                );
            }
        }
    }

    /// Reports the owed puts that never arrived, although a put that began after them did.
    fn check_gaps(
        &mut self,
        session: &SessionArrivals<'f, 'a>,
        lane: Option<&'f str>,
        arrivals: &[Arrival<'f, 'a>],
    ) {
        let received: FxHashSet<_> = arrivals.iter().map(|arrival| arrival.put.value).collect();
        let puts = self.acknowledged.get(&lane).map_or(&[][..], Vec::as_slice);
        let mut rest = &puts[puts.partition_point(|put| put.acknowledged() < session.owed_since)..];
        let mut gaps = Vec::new();
        for arrival in arrivals {
            let passed;
            (passed, rest) = rest.split_at(rest.partition_point(|put| precedes(put, arrival.put)));
            let missing = passed.iter().find(|put| {
                put.call.invoked.index > session.owed_since && !received.contains(&put.value)
            });
            gaps.extend(missing.map(|put| (arrival, put.call)));
        }
        for (arrival, missing) in gaps {
            let text = format!(", but never the earlier {}", missing.operation);
            self.report("missing-event", session, arrival, &text, &[missing]);
        }
    }

    /// Deletes cannot be told apart, and one of an absent key may have no event. But if a key was deleted
    /// between two of its puts, some delete must arrive between their events.
    fn check_deletes(&mut self, session: &SessionArrivals<'f, 'a>, arrivals: &[Arrival<'f, 'a>]) {
        let mut last_of_key = FxHashMap::default();
        for arrival in arrivals {
            let key = &*arrival.put.key;
            let previous = last_of_key
                .insert(key, arrival)
                .filter(|previous| previous.deletes == arrival.deletes);
            let Some((previous, deletes)) = previous.zip(self.deletes.get(key)) else {
                continue;
            };
            let later =
                &deletes[deletes.partition_point(|delete| !precedes(previous.put, delete))..];
            let mut between = later
                .iter()
                .take_while(|delete| delete.call.invoked < arrival.put.call.invoked);
            if let Some(delete) = between.find(|delete| precedes(delete, arrival.put)) {
                let text = format!(
                    " after {}, without the delete between them",
                    previous.put.call.operation
                );
                let calls = [previous.put.call, previous.receive, delete.call];
                self.report("missing-event", session, arrival, &text, &calls);
            }
        }
    }
}
