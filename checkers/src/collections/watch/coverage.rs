//! Finds the parts of a promise that a feed's history does not test, so that it must not pass.

use rustc_hash::FxHashSet;
use tribunal_results::Nanos;
use tribunal_results::history::timeline::Periods;
use tribunal_results::history::times::RESUBSCRIBE_TIME;
use tribunal_results::operation::watch::{Delivery, Notice, returned_position};
use tribunal_results::verdict::gap::{Gap, GapKind};

use super::parse::{Feed, has_start};
use super::writes::{DueWrite, WriteIndex, happened_by};
use crate::findings::explain::{end_time, format_seconds, pluralize};

/// A kind of operation counts as broken if it never worked in this many attempts.
const ATTEMPTS_MIN: usize = 5;

pub(super) fn describe_untested(feed: &Feed<'_>, is_numbered: bool) -> Option<String> {
    let events = || feed.notices().filter_map(Notice::content);
    let failure = feed.last_failure.map_or(String::new(), |reason| {
        format!("; the last `subscribe` that failed: {reason}")
    });
    if events().next().is_none() {
        return Some(format!("no subscriber received an event{failure}"));
    }
    let mut resumed = feed
        .streams
        .iter()
        .filter(|stream| has_start(&stream.subscription))
        .flat_map(|stream| &stream.notices);
    if feed.starts_at_position >= ATTEMPTS_MIN
        && !resumed.any(|(_, notice)| notice.content().is_some())
    {
        return Some(format!(
            "no subscription that started at a position received an event{failure}"
        ));
    }
    let has_cursor = |notice: &Notice| {
        notice.position().is_some() || matches!(notice, Notice::EventId(id) if !id.is_empty())
    };
    if feed
        .streams
        .iter()
        .any(|stream| stream.subscription.lacks_cursor)
        && !feed.notices().any(has_cursor)
    {
        return Some("no event had an id, so no subscriber could resume; if that is intended, set `resume: false`".into());
    }
    let unplaced = feed.writes.iter().filter(|write| {
        write.call.is_ok() && (!is_numbered || returned_position(&write.call.outcome).is_none())
    });
    let deletes = unplaced
        .clone()
        .filter(|write| write.value.is_none())
        .count();
    if deletes >= ATTEMPTS_MIN && events().all(|(.., value)| value.is_some()) {
        return Some(format!(
            "none of {deletes} acknowledged deletes had an event; if that is intended, set `delete_share: 0`"
        ));
    }
    let is_latest = feed
        .streams
        .iter()
        .any(|stream| stream.subscription.delivery == Delivery::Latest);
    (is_latest && is_numbered && unplaced.count() > deletes)
        .then(|| "`delivery: latest` can be checked only if each put returns its position".into())
}

/// A hazard if subscriptions were closed. Subscribers then resume, which an application may not do.
pub(super) fn find_ended_subscriptions<'f, 'a: 'f>(
    feeds: impl Iterator<Item = &'f Feed<'a>>,
) -> Option<Gap> {
    let notices = feeds
        .flat_map(|feed| &feed.streams)
        .flat_map(|stream| &stream.notices);
    let ends = Vec::from_iter(
        notices
            .filter(|it| it.1 == Notice::Closed)
            .map(|it| end_time(it.0)),
    );
    let text = format!(
        "{} ended without being asked to, the first at {}",
        pluralize(ends.len(), "subscription"),
        format_seconds(*ends.iter().min()?)
    );
    let gap = Gap::new(GapKind::Hazard, text).with_subject(super::ENDED_SUBSCRIPTIONS);
    Some(gap.with_remedy("check whether the library promises to subscribe again by itself"))
}

/// Counts the acknowledged deletes of a feed whose deletes have no positions. If some have one, the
/// others found nothing to delete.
pub(super) fn count_unplaced_deletes(feed: &Feed<'_>, is_numbered: bool) -> usize {
    let deletes = feed
        .writes
        .iter()
        .filter(|write| write.value.is_none() && write.call.is_ok());
    let mut positions = deletes
        .clone()
        .filter_map(|write| returned_position(&write.call.outcome));
    if is_numbered && positions.next().is_some() {
        0
    } else {
        deletes.count()
    }
}

/// Counts the acknowledged writes since the first subscription that no subscriber received.
///
/// That is harmless only in a short gap between subscriptions that has a cause: a fault, a compaction, or
/// a feed that is never resumed. Later writes must arrive again.
///
/// # Errors
/// Describes a gap that may hide lost events.
pub(super) fn count_unseen(
    feed: &Feed<'_>,
    writes: &WriteIndex<'_, '_>,
    disturbances: &Periods,
) -> Result<usize, String> {
    let Some(first) = feed.streams.first() else {
        return Ok(0);
    };
    let (mut values, mut positions, mut horizon) = (FxHashSet::default(), FxHashSet::default(), 0);
    for (receive, notice) in feed.streams.iter().flat_map(|stream| &stream.notices) {
        if let Some((_, value)) = notice.content() {
            values.extend(value);
            positions.extend(notice.position());
            horizon = horizon.max(happened_by(writes.put(value), receive));
        }
    }
    let is_followed = |due: &DueWrite<'_, '_>| due.write.call.invoked.index < horizon;
    let is_seen = |due: &DueWrite<'_, '_>| match due.write.value {
        _ if first.subscription.delivery == Delivery::Latest => is_followed(due),
        Some(value) => values.contains(&value),
        None => due
            .position
            .is_some_and(|position| positions.contains(&position)),
    };
    let limit: Nanos = first
        .subscription
        .catch_up_ms
        .map_or(Nanos::MAX, |ms| ms.saturating_mul(1_000_000));
    let due: Vec<_> = writes
        .due
        .iter()
        .filter(|due| Some(due.write.call.invoked.index) > first.call.returned())
        .collect();
    let unseen = due.iter().filter(|due| !is_seen(due)).count();
    for gap in due.split(|due| is_seen(due)).filter(|gap| !gap.is_empty()) {
        let start = gap[0].write.call.invoked.time;
        let is_harmless = |due: &&DueWrite<'_, '_>| {
            let time = end_time(due.write.call);
            let has_cause = feed.starts_at_position == 0
                || (feed.compacted.is_some() && due.position <= feed.compacted)
                || !disturbances.is_calm(
                    time.saturating_sub(RESUBSCRIBE_TIME),
                    time.saturating_add(RESUBSCRIBE_TIME),
                );
            has_cause
                && is_followed(due)
                && time.saturating_sub(start.max(disturbances.calm_since(time))) < limit
        };
        if 2 * unseen > due.len() || !gap.iter().all(is_harmless) {
            return Err(format!(
                "{unseen} of {} reached no subscriber, such as {} at {}",
                pluralize(due.len(), "acknowledged write"),
                gap[0].write.call.operation,
                format_seconds(start)
            ));
        }
    }
    Ok(unseen)
}
