//! Groups the calls on each feed into writes, subscriptions and sessions.

use std::collections::BTreeMap;
use std::ops::Range;

use rustc_hash::FxHashMap;
use tribunal_results::operation::watch::{EventOrder, Notice, Subscription, WatchOperation};
use tribunal_results::{Answer, Call, History, Outcome, Reason};

/// A put of `value`, or a delete if there is none.
pub(super) struct FeedWrite<'a> {
    pub(super) call: &'a Call,
    pub(super) key: String,
    pub(super) value: Option<u64>,
}

impl FeedWrite<'_> {
    /// The index at which the write was acknowledged; the maximum if it never was.
    pub(super) fn acknowledged(&self) -> u64 {
        self.call
            .returned()
            .filter(|_| self.call.is_ok())
            .unwrap_or(u64::MAX)
    }
}

/// A subscription, with everything that it received.
pub(super) struct EventStream<'a> {
    pub(super) call: &'a Call,
    pub(super) subscription: Subscription,
    pub(super) notices: Vec<(&'a Call, Notice)>,
    /// Each successful `receive`, with its part of `notices`.
    pub(super) receives: Vec<(&'a Call, Range<usize>)>,
    /// Whether the system closed the subscriber's previous subscription, and no call has failed since.
    pub(super) follows_close: bool,
    /// Whether it starts after the last position of the subscriber's previous subscription.
    pub(super) is_resumed: bool,
    /// The `receive` at which the subscriber gave up waiting, while the subscription was open.
    pub(super) overdue: Option<&'a Call>,
    /// Whether a `receive` has had no readable result, so that notices may be lost.
    is_broken: bool,
}

impl<'a> EventStream<'a> {
    /// The call, position, key and value of each event.
    pub(super) fn events(
        &self,
    ) -> impl Iterator<Item = (&'a Call, u64, Option<&str>, Option<u64>)> {
        self.notices
            .iter()
            .filter_map(|(call, notice)| match notice {
                Notice::Event {
                    position,
                    key,
                    value,
                } => Some((*call, *position, key.as_deref(), *value)),
                _ => None,
            })
    }

    fn add_result(&mut self, call: &'a Call, is_overdue: bool) -> Result<(), String> {
        let was_broken = std::mem::replace(&mut self.is_broken, true);
        let (Outcome::Ok(answer), false) = (&call.outcome, was_broken) else {
            return Ok(());
        };
        let notices = match answer {
            Answer::Custom(answer) => Notice::parse_all(answer)?,
            _ => Vec::new(),
        };
        self.is_broken = notices
            .iter()
            .any(|notice| matches!(notice, Notice::Compacted | Notice::Closed));
        if is_overdue && notices.iter().all(Notice::is_idle) {
            self.overdue = Some(call);
            self.is_broken = true;
        }
        let known = self.notices.len();
        self.receives.push((call, known..known + notices.len()));
        self.notices
            .extend(notices.into_iter().map(|notice| (call, notice)));
        Ok(())
    }
}

/// Subscriptions of one subscriber, each of which resumes where the previous one ended.
#[derive(Default)]
pub(super) struct FeedSession {
    /// Indexes of the feed's streams; at least one.
    streams: Vec<usize>,
    last_event_id: Option<String>,
    /// The position up to which the session has all events.
    cursor: Option<u64>,
    is_closed: bool,
    /// Whether the system has said that it cannot continue, or the subscriber has started elsewhere.
    pub(super) is_ended: bool,
}

impl FeedSession {
    fn is_continued_by(&self, subscription: &Subscription) -> bool {
        let is_at_cursor = self.cursor.is_some() && self.cursor == subscription.after;
        !self.is_ended
            && self.last_event_id == subscription.last_event_id
            && (self.last_event_id.is_some() || is_at_cursor)
    }

    fn observe(&mut self, notice: &Notice, order: EventOrder) {
        match notice {
            Notice::Event { position, .. } if order == EventOrder::Global => {
                self.cursor = self.cursor.max(Some(*position))
            }
            Notice::EventId(id) => self.last_event_id = (!id.is_empty()).then(|| id.clone()),
            Notice::Closed => self.is_closed = true,
            Notice::Compacted => self.is_ended = true,
            _ => {}
        }
    }
}

#[derive(Default)]
pub(super) struct Feed<'a> {
    /// In the order of invocation.
    pub(super) writes: Vec<FeedWrite<'a>>,
    pub(super) streams: Vec<EventStream<'a>>,
    pub(super) sessions: Vec<FeedSession>,
    /// The index of each subscriber's last session.
    last_sessions: FxHashMap<usize, usize>,
    /// The highest position of a compaction that may have taken effect.
    pub(super) compacted: Option<u64>,
    /// How many subscriptions were requested with a start position or an id.
    pub(super) starts_at_position: usize,
    /// Why the last `subscribe` failed.
    pub(super) last_failure: Option<&'a Reason>,
    /// The index of each process's current stream.
    current: FxHashMap<u64, usize>,
    /// The position of the last event of each subscriber.
    cursors: FxHashMap<usize, u64>,
}

impl<'a> Feed<'a> {
    pub(super) fn notices(&self) -> impl Iterator<Item = &Notice> {
        self.streams
            .iter()
            .flat_map(|stream| &stream.notices)
            .map(|(_, notice)| notice)
    }

    pub(super) fn streams_of(&self, session: &FeedSession) -> Vec<&EventStream<'a>> {
        session
            .streams
            .iter()
            .map(|index| &self.streams[*index])
            .collect()
    }

    fn last_session(&mut self, subscriber: usize) -> Option<&mut FeedSession> {
        self.sessions.get_mut(*self.last_sessions.get(&subscriber)?)
    }

    /// Adds the stream that is about to be pushed to its session.
    fn join_session(&mut self, subscription: &Subscription) {
        let index = self.streams.len();
        if let Some(session) = self.last_session(subscription.subscriber) {
            if session.is_continued_by(subscription) {
                return session.streams.push(index);
            }
            session.is_ended = true;
        }
        self.last_sessions
            .insert(subscription.subscriber, self.sessions.len());
        self.sessions.push(FeedSession {
            streams: vec![index],
            last_event_id: subscription.last_event_id.clone(),
            cursor: subscription.after,
            ..FeedSession::default()
        });
    }

    fn subscribe(&mut self, call: &'a Call, subscription: Subscription) {
        self.current.remove(&call.process);
        self.starts_at_position += usize::from(has_start(&subscription));
        let session = self.last_session(subscription.subscriber);
        let follows_close = session.is_some_and(|session| std::mem::take(&mut session.is_closed));
        self.last_failure = call.outcome.reason().or(self.last_failure);
        if call.is_ok() {
            self.join_session(&subscription);
            self.current.insert(call.process, self.streams.len());
            let cursor = self.cursors.get(&subscription.subscriber).copied();
            self.streams.push(EventStream {
                call,
                is_resumed: cursor.is_some() && cursor == subscription.after,
                subscription,
                notices: Vec::new(),
                receives: Vec::new(),
                follows_close,
                overdue: None,
                is_broken: false,
            });
        }
    }

    fn receive(&mut self, call: &'a Call, is_overdue: bool) -> Result<(), String> {
        let Some(stream) = self
            .current
            .get(&call.process)
            .and_then(|at| self.streams.get_mut(*at))
        else {
            return match call.is_ok() {
                true => Err(format!(
                    "process {} receives without a subscription",
                    call.process
                )),
                false => Ok(()),
            };
        };
        let known = stream.notices.len();
        stream.add_result(call, is_overdue)?;
        for (_, notice) in stream.notices.iter().skip(known) {
            if let Some(index) = self.last_sessions.get(&stream.subscription.subscriber) {
                self.sessions[*index].observe(notice, stream.subscription.order);
            }
            if let Notice::Event { position, .. } = notice {
                self.cursors
                    .insert(stream.subscription.subscriber, *position);
            }
        }
        Ok(())
    }
}

/// Whether a subscription starts elsewhere than in the present.
pub(super) const fn has_start(subscription: &Subscription) -> bool {
    subscription.after.is_some() || subscription.last_event_id.is_some()
}

/// The index after which every write is owed to the session with these streams. A start that may lie in
/// the future has been reached only when an event from after it arrives.
pub(super) fn owed_since(streams: &[&EventStream<'_>]) -> u64 {
    let since = streams.first().and_then(|first| {
        if !has_start(&first.subscription) {
            return first.call.returned();
        }
        let is_after_start = |notice: &Notice| {
            notice.content().is_some()
                && notice
                    .position()
                    .is_none_or(|position| Some(position) > first.subscription.after)
        };
        let mut notices = streams.iter().flat_map(|stream| &stream.notices);
        notices
            .find(|(_, notice)| is_after_start(notice))?
            .0
            .returned()
    });
    since.unwrap_or(u64::MAX)
}

/// Returns the feeds by name, and a description of each result that cannot be parsed.
pub(super) fn parse_feeds(history: &History) -> (BTreeMap<String, Feed<'_>>, Vec<String>) {
    let (mut feeds, mut unparsable) = (BTreeMap::<String, Feed<'_>>::new(), Vec::new());
    for call in history.calls() {
        let mut write = |feed, key, value| {
            feeds
                .entry(feed)
                .or_default()
                .writes
                .push(FeedWrite { call, key, value })
        };
        match WatchOperation::of(&call.operation) {
            Some(WatchOperation::Put { feed, key, value }) => write(feed, key, Some(value)),
            Some(WatchOperation::Delete { feed, key }) => write(feed, key, None),
            Some(WatchOperation::Compact { feed, position }) if !call.is_fail() => {
                let feed = feeds.entry(feed).or_default();
                feed.compacted = feed.compacted.max(Some(position));
            }
            Some(WatchOperation::Subscribe(subscription)) => {
                let feed = feeds.entry(subscription.feed.clone()).or_default();
                feed.subscribe(call, subscription);
            }
            Some(WatchOperation::Receive { feed, overdue, .. }) => {
                unparsable.extend(feeds.entry(feed).or_default().receive(call, overdue).err());
            }
            _ => {}
        }
    }
    (feeds, unparsable)
}
