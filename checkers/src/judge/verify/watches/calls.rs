//! Reads the writes and events in the calls on a feed.

use tribunal_results::Call;
use tribunal_results::operation::watch::{Notice, Subscription, WatchOperation, returned_position};

use crate::judge::verify::answers::custom_answer;

/// A write or an event: its key, if it names one, and its value, unless it is a delete.
pub(super) type Content = (Option<String>, Option<u64>);

pub(super) fn notices_of(call: &Call) -> Vec<Notice> {
    let is_receive = matches!(
        WatchOperation::of(&call.operation),
        Some(WatchOperation::Receive { .. })
    );
    let answer = custom_answer(call).filter(|_| is_receive);
    answer
        .and_then(|it| Notice::parse_all(it).ok())
        .unwrap_or_default()
}

pub(super) fn written_by(call: &Call) -> Option<Content> {
    match WatchOperation::of(&call.operation)? {
        WatchOperation::Put { key, value, .. } => Some((Some(key), Some(value))),
        WatchOperation::Delete { key, .. } => Some((Some(key), None)),
        _ => None,
    }
}

/// The positions that a call shows, each with its content.
pub(super) fn positions_of(call: &Call) -> Vec<(u64, Content)> {
    let events = notices_of(call)
        .into_iter()
        .filter_map(|notice| match notice {
            Notice::Event {
                position,
                key,
                value,
            } => Some((position, (key, value))),
            _ => None,
        });
    events
        .chain(returned_position(&call.outcome).zip(written_by(call)))
        .collect()
}

pub(super) fn is_same(one: &Content, other: &Content) -> bool {
    one.1 == other.1 && (one.0.is_none() || other.0.is_none() || one.0 == other.0)
}

pub(super) fn precedes(first: &Call, second: &Call) -> bool {
    first.is_ok() && first.returned() < Some(second.invoked.index)
}

pub(super) fn subscription_of(call: &Call) -> Option<Subscription> {
    match WatchOperation::of(&call.operation)? {
        WatchOperation::Subscribe(subscription) => Some(subscription),
        _ => None,
    }
}
