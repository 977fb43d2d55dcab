//! Anomalies of watches and change feeds.

use super::{AnomalyEntry, example};

pub(super) static ENTRIES: &[AnomalyEntry] = &[
    AnomalyEntry {
        name: "phantom-event",
        what: "A subscriber received an event that no write explains.",
        cause: "An event that is published before its write commits; a write that is reported as \
               failed but takes effect.",
        example: example!("watch", "phantom-event-of-nobody"),
    },
    AnomalyEntry {
        name: "inconsistent-position",
        what: "The positions of a feed contradict its writes: one position has two events, one \
               write has two positions, or a later write has a lower one.",
        cause: "A counter that restarts after a crash; an acknowledged write that a failover lost.",
        example: example!("watch", "inconsistent-position-of-two-writes"),
    },
    AnomalyEntry {
        name: "missing-event",
        what: "A subscriber received a later event, but never this one, and no error told it so.",
        cause: "A cursor that is off by one on resumption; events that are dropped for a slow \
               reader or by a compaction.",
        example: example!("watch", "missing-event-after-a-reconnect"),
    },
    AnomalyEntry {
        name: "duplicate-event",
        what: "A subscriber received the same event twice in one subscription.",
        cause: "A switch from stored events to live ones that overlaps; a subscription that is \
               rewound after a snapshot.",
        example: example!("watch", "duplicate-event-in-one-subscription"),
    },
    AnomalyEntry {
        name: "reordered-event",
        what: "A subscriber received an event after one with a higher position.",
        cause: "Events that are published by concurrent writers, outside of the lock that numbers \
               them.",
        example: example!("watch", "reordered-event-that-came-late"),
    },
    AnomalyEntry {
        name: "early-event",
        what: "A subscriber received an event from before the position at which it asked to \
               start.",
        cause: "A cursor that is ignored or taken as inclusive; a start in the future that is \
               reset to the present.",
        example: example!("watch", "early-event-before-a-future-start"),
    },
    AnomalyEntry {
        name: "early-progress",
        what: "A subscriber was told that it had all events up to a position, but lacked one. If \
               it resumes from there, it loses that event.",
        cause: "Progress that is taken from the store, while events still wait in a queue.",
        example: example!("watch", "early-progress-overtakes-an-event"),
    },
    AnomalyEntry {
        name: "stale-progress",
        what: "A subscriber was notified of a position below one that it had already reached. If \
               it resumes from there, it gets events again.",
        cause: "Progress that is taken from a replica that lags, or sent before the subscription's \
               start.",
        example: example!("watch", "stale-progress-before-the-start"),
    },
    AnomalyEntry {
        name: "stalled-subscriber",
        what: "A subscriber lacked an acknowledged write, and received no new event for \
               `catch_up_ms`, although it was subscribed and no fault was active.",
        cause: "A lost wake-up; a notification that is dropped when a buffer is full.",
        example: example!("watch", "stalled-subscriber-with-an-old-value"),
    },
];
