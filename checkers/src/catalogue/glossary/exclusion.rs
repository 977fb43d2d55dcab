//! Anomalies of locks, leases, fencing tokens and semaphores.

use super::{AnomalyEntry, example};

pub(super) static ENTRIES: &[AnomalyEntry] = &[
    AnomalyEntry {
        name: "double-hold",
        what: "Two clients definitely held one lock at the same time: the second was granted the \
               lock before the first invoked its release, and before the first client's lease \
               could expire. Mutual exclusion was violated.",
        cause: "A check and a grant that are not atomic; a lease that is shorter than the client \
                was told; a release that does not check who holds the lock; a coordinator that \
                forgets grants on restart; a grant by less than a majority; a lease that expires \
                by a clock that runs fast, or during a pause (garbage collection, SIGSTOP); two \
                coordinators at once.",
        example: example!("mutual-exclusion", "double-hold-of-two-clients"),
    },
    AnomalyEntry {
        name: "foreign-release",
        what: "A client released a lock, or a permit, that it did not hold, and the system \
               accepted it.",
        cause: "Release by name, without an owner or a token: a client whose lease expired \
                releases the lock of the next holder.",
        example: example!("mutual-exclusion", "foreign-release-of-anothers-token"),
    },
    AnomalyEntry {
        name: "token-not-monotonic",
        what: "A later grant of a lock has a fencing token that is not larger than that of an \
               earlier grant. The protected resource cannot tell the old holder from the new one.",
        cause: "A token counter that is not durable, or one counter per node.",
        example: example!("fencing", "token-not-monotonic-granted-to-two"),
    },
    AnomalyEntry {
        name: "stale-token-accepted",
        what: "The protected resource accepted a write with an older token than it had already \
               seen: a delayed write took effect although its client no longer held the lock.",
        cause: "A resource that does not compare tokens, or forgets the largest one on restart.",
        example: example!("fencing", "stale-token-accepted-after-lease"),
    },
    AnomalyEntry {
        name: "overtaking",
        what: "A fair lock was granted out of order: a later request got the lock ahead of an \
               earlier request that the system had already acknowledged as queued.",
        cause: "A queue that is rebuilt in a different order after a restart or failover; a fast path \
                that bypasses the queue.",
        example: example!("fifo", "overtaking-by-a-later-request"),
    },
    AnomalyEntry {
        name: "too-many-entries",
        what: "A client nested more acquisitions of a reentrant lock than the limit allows.",
        cause: "Nested acquisitions that are counted per connection instead of per holder.",
        example: example!("reentrancy", "too-many-entries-at-once"),
    },
    AnomalyEntry {
        name: "excess-release",
        what: "A client released a reentrant lock more often than it had acquired it, and the \
               system accepted it.",
        cause: "A release that was retried and counted twice; re-entries that are not counted.",
        example: example!("reentrancy", "excess-release-after-two-entries"),
    },
    AnomalyEntry {
        name: "token-changed",
        what: "A client re-entered a lock that it held, and got a different fencing token.",
        cause: "The server treats a re-entry as a new grant, and issues a new token.",
        example: example!("reentrancy", "token-changed-on-re-entry"),
    },
    AnomalyEntry {
        name: "lease-cut-short",
        what: "A client lost its lock, or its renewal was refused, before its lease had expired.",
        cause: "A clock that runs fast or jumped; a renewal that is acknowledged but not stored.",
        example: example!("leases", "lease-cut-short-after-renewal"),
    },
    AnomalyEntry {
        name: "expired-lease-honoured",
        what: "A client renewed or released a lock after its lease had expired and another client \
               had been granted the lock, and the system accepted it.",
        cause: "Tokens that are not checked on renewal or release.",
        example: example!("leases", "expired-lease-honoured-by-renewal"),
    },
    AnomalyEntry {
        name: "over-grant",
        what: "Clients held more permits at the same time than the semaphore has.",
        cause: "Two nodes with separate counts; permits that are released twice; a count that is \
                lost on restart.",
        example: example!("semaphore", "over-grant-of-several-permits"),
    },
    AnomalyEntry {
        name: "lost-signal",
        what: "A client waited for permits until it timed out, although enough permits were free. \
               The system failed to wake the client when permits were released.",
        cause: "A wake-up that is lost between checking the count and joining the queue; a signal \
                to a waiter that has just given up.",
        example: example!("wakeup", "lost-signal-after-a-release"),
    },
    AnomalyEntry {
        name: "passed-over",
        what: "A client waited for permits until it timed out, although it was next in the queue: \
               a later request was granted permits.",
        cause: "A queue that is served from the wrong end; new requests that are tried before the \
                queue.",
        example: example!("wakeup", "passed-over-by-who-came-last"),
    },
];
