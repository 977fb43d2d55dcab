//! Matches the events that the harness reports with the steps that wait for them. Each waiter counts down
//! the events that it still needs, so none is queued or lost.

use std::sync::Mutex;

use serde::Serialize;
use tokio::sync::watch;
use tribunal_results::NodeId;
use wildmatch::{WildMatch, WildMatchPattern};

use crate::lock_mutex;

/// Where an event comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EventSource {
    Sends,
    Receives,
    FileCall,
    Operation,
    Role,
    Restart,
    Ok,
    Leader,
    Status,
    Log,
    Struck,
    Healed,
}

impl EventSource {
    fn matches(self, pattern: &str, text: &str) -> bool {
        match self {
            // `?` must match only itself, so the wildcard for one character is one that no real text has.
            Self::Status | Self::Log => {
                WildMatchPattern::<'*', { char::MAX }>::new(&format!("*{pattern}*")).matches(text)
            }
            _ => WildMatch::new(pattern).matches(text),
        }
    }
}

/// Gets the node and the text of the last event that was awaited.
pub(super) type EventReceiver = watch::Receiver<Option<(NodeId, String)>>;

#[derive(Debug)]
pub(super) struct EventWaiter {
    pub(super) source: EventSource,
    pub(super) pattern: String,
    /// `None` stands for all.
    pub(super) nodes: Option<Vec<NodeId>>,
    pub(super) remaining: u64,
    /// An event counts for only the first of the exclusive waiters, whose faults would all strike its node.
    pub(super) is_exclusive: bool,
}

type EventSender = watch::Sender<Option<(NodeId, String)>>;

#[derive(Debug, Default)]
pub(super) struct EventWaiters(Mutex<Vec<(EventWaiter, EventSender)>>);

impl EventWaiters {
    pub(super) fn add(&self, waiter: EventWaiter) -> EventReceiver {
        let (sender, receiver) = watch::channel(None);
        lock_mutex(&self.0).push((waiter, sender));
        receiver
    }

    pub(super) fn report(&self, source: EventSource, node: &str, text: &str) {
        let (mut waiters, mut is_taken) = (lock_mutex(&self.0), false);
        waiters.retain(|(_, sender)| !sender.is_closed());
        let matched = Vec::from_iter(waiters.extract_if(.., |(waiter, _)| {
            waiter.source == source
                && waiter
                    .nodes
                    .as_ref()
                    .is_none_or(|all| all.iter().any(|it| **it == *node))
                && source.matches(&waiter.pattern, text)
                && !(waiter.is_exclusive && std::mem::replace(&mut is_taken, true))
        }));
        for (mut waiter, sender) in matched {
            if waiter.remaining > 1 {
                // Exclusive waiters take turns.
                waiter.remaining -= 1;
                waiters.push((waiter, sender));
            } else {
                sender.send_replace(Some((node.into(), text.to_owned())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::EventSource::Log;

    #[test]
    fn a_pattern_for_text_is_unanchored_and_has_only_the_star_as_wildcard() {
        assert!(Log.matches("became*term [2]", "n1 became leader in term [2]."));
        assert!(!Log.matches("term*became", "n1 became leader in term 2"));
        assert!(Log.matches("ready?", "is it ready? yes"));
        assert!(!Log.matches("ready?", "ready!"));
    }
}
