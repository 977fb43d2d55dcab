//! `watch`: each subscriber receives the events of the writes, as its subscription promises.
//!
//! The *changes* of a feed are the writes whose position is known, from their own result or from any
//! subscriber's event. Each subscription is then compared with the changes, in one pass. A resumed
//! subscription is simply one that starts after the last position of the previous one.
//!
//! Event ids are opaque. They serve as positions only if puts return them, or all of them behave as
//! positions do. In any case, a feed with ids is checked by *sessions*: chains of
//! subscriptions that resume each other.
//!
//! | module | what it does |
//! |---|---|
//! | `parse` | groups the calls into writes, subscriptions and sessions |
//! | `changes` | finds the changes, and events that no write explains |
//! | `coverage` | finds what the history leaves untested |
//! | `stream` | checks the notices of one subscription |
//! | `writes` | indexes the writes by value and by time |
//! | `sessions` | checks the events of each session without positions |
//! | `silence` | finds stalled subscribers |

mod changes;
mod coverage;
mod parse;
mod sessions;
mod silence;
mod stream;
mod writes;

use rustc_hash::FxHashMap;
use tribunal_results::operation::watch::{Notice, returned_position};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{RunRecord, Verdict};

use self::changes::FeedChanges;
use self::parse::{Feed, parse_feeds};
use self::silence::SilenceCheck;
use self::stream::{FeedLanes, StreamCheck};
use self::writes::WriteIndex;
use crate::checker::{Budget, define_checker};
use crate::findings::explain::pluralize;
use crate::findings::tally::RankedFindings;

define_checker! {
    WatchChecker, "watch";
    about: "subscribers receive the events of the writes in order, without gaps, repetitions or inventions",
    anomalies: &ANOMALIES,
    blind_to: "a `compacted` error without a compaction; the loss of a delete whose position nobody learns; \
        how many events a delete with an unknown position has caused",
    check: check_record,
}

/// The subject of the gap about subscriptions that ended by themselves.
pub const ENDED_SUBSCRIPTIONS: &str = "ended subscriptions";

const ANOMALIES: [&str; 9] = [
    "phantom-event",
    "inconsistent-position",
    "missing-event",
    "duplicate-event",
    "reordered-event",
    "early-event",
    "early-progress",
    "stale-progress",
    "stalled-subscriber",
];

#[derive(Debug, Default)]
struct WatchTotals {
    subscriptions: usize,
    events: usize,
    /// Acknowledged writes that fell into harmless gaps between subscriptions.
    unseen: usize,
    unplaced_deletes: usize,
    /// Describes a part of the promise that the history does not test.
    untested: Option<String>,
}

/// Checks which events arrived, and in what order.
fn check_events<'f, 'a>(feed: &'f Feed<'a>, findings: &mut RankedFindings) -> WriteIndex<'f, 'a> {
    let has_ids = feed
        .notices()
        .any(|notice| matches!(notice, Notice::EventId(_)));
    let is_numbered = !feed.notices().any(Notice::is_opaque)
        && (!has_ids || puts_return_event_ids(feed) || !has_position_conflict(feed));
    let changes = is_numbered.then(|| FeedChanges::find(feed, findings));
    if let Some(changes) = &changes {
        let lanes = FeedLanes::new(changes);
        for stream in &feed.streams {
            StreamCheck::new(stream, changes, &lanes, findings).run();
        }
    }
    let writes = WriteIndex::new(feed, changes.as_ref());
    // Where positions have shown a defect, the sessions would report it a second time.
    if !is_numbered
        || (has_ids
            && ANOMALIES
                .iter()
                .all(|name| findings.anomaly_count(name) == 0))
    {
        sessions::check_sessions(feed, &writes, findings);
    }
    writes
}

/// Whether puts return positions, and each such put that arrived did so with its position as the id.
fn puts_return_event_ids(feed: &Feed<'_>) -> bool {
    let returned: FxHashMap<u64, u64> = feed
        .writes
        .iter()
        .filter_map(|write| write.value.zip(returned_position(&write.call.outcome)))
        .collect();
    let mut matches: FxHashMap<u64, bool> = FxHashMap::default();
    for notice in feed.notices() {
        if let Notice::Event {
            position,
            value: Some(value),
            ..
        } = notice
            && let Some(expected) = returned.get(value)
        {
            *matches.entry(*value).or_default() |= position == expected;
        }
    }
    !matches.is_empty() && matches.values().all(|is_equal| *is_equal)
}

fn has_position_conflict(feed: &Feed<'_>) -> bool {
    let mut findings = RankedFindings::new(&ANOMALIES);
    FeedChanges::find(feed, &mut findings);
    findings.anomaly_count("inconsistent-position") > 0
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let (mut findings, mut totals) = (RankedFindings::new(&ANOMALIES), WatchTotals::default());
    let (feeds, unparsable) = parse_feeds(&record.history);
    let mut silence = SilenceCheck::new(&record.history);
    for feed in feeds.values() {
        let writes = check_events(feed, &mut findings);
        for session in &feed.sessions {
            if let Some(stall) =
                silence.find_stall(&writes, &feed.streams_of(session), session.is_ended)
            {
                findings.add("stalled-subscriber", || stall);
            }
        }
        totals.unplaced_deletes += coverage::count_unplaced_deletes(feed, writes.is_numbered);
        totals.subscriptions += feed.streams.len();
        totals.events += feed.notices().filter_map(Notice::content).count();
        totals.untested = totals
            .untested
            .or_else(|| coverage::describe_untested(feed, writes.is_numbered));
        match coverage::count_unseen(feed, &writes, &silence.disturbances) {
            Ok(unseen) => totals.unseen += unseen,
            Err(text) => silence.undecided = silence.undecided.or(Some(("vacuous", text))),
        }
    }
    if feeds.is_empty() {
        totals.untested = Some("the history has no feed".into());
    }
    let verdict = findings.into_verdict_or(NAME, || totals.verdict(&unparsable, silence));
    verdict
        .with_gaps(coverage::find_ended_subscriptions(feeds.values()))
        .figure("subscriptions", totals.subscriptions)
        .figure("events", totals.events)
}

impl WatchTotals {
    fn verdict(&self, unparsable: &[String], silence: SilenceCheck<'_>) -> Verdict {
        if let Some(first) = unparsable.first() {
            let text = format!(
                "cannot parse {}; the first: {first}",
                pluralize(unparsable.len(), "answer")
            );
            return Verdict::unknown(NAME, "unsupported", text);
        }
        let untested = self.untested.clone().map(|text| ("vacuous", text));
        if let Some((code, text)) = untested.or(silence.undecided) {
            return Verdict::unknown(NAME, code, text);
        }
        let unseen = format!(
            "{} fell between subscriptions, and reached no subscriber",
            pluralize(self.unseen, "write")
        );
        let severed = format!(
            "{} had to be renewed after a fault on the clients' links",
            pluralize(silence.severed, "silent subscription")
        );
        let unplaced = format!(
            "{} had no position, so a lost or repeated one may go unnoticed",
            pluralize(self.unplaced_deletes, "delete")
        );
        let gaps = [
            (self.unseen, unseen),
            (silence.severed, severed),
            (self.unplaced_deletes, unplaced),
        ];
        let gaps = gaps
            .into_iter()
            .filter(|(count, _)| *count > 0)
            .map(|(_, text)| Gap::new(GapKind::Unchecked, text));
        let summary = format!(
            "{} received {} as promised",
            pluralize(self.subscriptions, "subscription"),
            pluralize(self.events, "event")
        );
        gaps.fold(Verdict::valid(NAME, summary), Verdict::with_gap)
    }
}
