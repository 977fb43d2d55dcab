//! Anomalies of queues, jobs, sets, lists, counters, identifiers, tables and caches.

use super::{AnomalyEntry, example, left_before};

pub(super) static ENTRIES: &[AnomalyEntry] = &[
    AnomalyEntry {
        name: "duplicate-element",
        what: "An element was removed from a queue or stack more often than it was added, or it is \
               in a set or list twice.",
        cause: "A timeout that leads to redelivery although the element had arrived; a command \
                that was executed again after a change of leader.",
        example: example!("linearizable", "duplicate-element-dequeued-twice"),
    },
    AnomalyEntry {
        name: "lost-element",
        what: "An addition succeeded or a read showed its element, but that was never seen again, \
               although later operations should have returned it.",
        cause: "An element that is acknowledged before it is durable or replicated; a failover \
                that loses it; a removal whose response never reached the client.",
        example: example!("set", "lost-element-after-ack"),
    },
    AnomalyEntry {
        name: "unexpected-element",
        what: "An operation returned an element that no client had added, or whose addition had \
               definitely failed.",
        cause: concat!(
            "An addition that is reported as failed but takes effect. ",
            left_before!()
        ),
        example: example!("set", "unexpected-element-of-refused-add"),
    },
    AnomalyEntry {
        name: "stale-element",
        what: "A read did not return an element that was known to be present. The element was \
               missing for longer than allowed, and then reappeared.",
        cause: "Reads that are served by a replica that has not received the element yet.",
        example: example!("set-full", "stale-element-where-reads-must-be-fresh"),
    },
    AnomalyEntry {
        name: "out-of-order",
        what: "Elements were returned in an order that contradicts the order of their addition.",
        cause: "Several consumers or partitions behind one queue; requeueing at the wrong end; \
                replicas that append to a list in different orders.",
        example: example!("linearizable", "out-of-order-queue-overtaken"),
    },
    AnomalyEntry {
        name: "wrongly-empty",
        what: "A queue or stack was reported as empty while an element was certainly in it.",
        cause: "A request that checks only one shard, or that is served by a lagging replica.",
        example: example!("linearizable", "wrongly-empty-queue-with-an-element"),
    },
    AnomalyEntry {
        name: "out-of-bounds",
        what: "A read of a counter returned less than the sum of the acknowledged increments, or \
               more than the sum of all attempted increments.",
        cause: concat!(
            "Lost increments (read, add one, write back, without a lock); increments that were \
             retried and counted twice. ",
            left_before!()
        ),
        example: example!("counter", "out-of-bounds-lost-increment"),
    },
    AnomalyEntry {
        name: "non-monotonic-count",
        what: "A counter decreased, although no client subtracts from it.",
        cause: "Reads that are served by different replicas, one of which lags.",
        example: example!("counter", "non-monotonic-count-within-bounds"),
    },
    AnomalyEntry {
        name: "duplicate-id",
        what: "Two requests got the same identifier, although identifiers must be unique.",
        cause: "A counter that is reset by a restart; a clock that jumps back; two nodes with the same ID.",
        example: example!("unique-ids", "duplicate-id-of-two-clients"),
    },
    AnomalyEntry {
        name: "wrong-echo",
        what: "The response to an echo request differs from the payload that was sent.",
        cause: "Numbers that are converted to floating point; strings that are truncated or re-encoded; \
                responses that are matched to the wrong request.",
        example: example!("echo", "wrong-echo-of-a-large-number"),
    },
    AnomalyEntry {
        name: "test-command-failed",
        what: "A command of the project's own tests exited with an error.",
        cause: "A failure of the test itself: see the end of the command's output.",
        example: example!("test-commands", "failed-with-exit-code"),
    },
    AnomalyEntry {
        name: "lost-message",
        what: "A message was acknowledged with an offset, and a later poll skipped that offset: \
               no reader of the log will ever get the message.",
        cause: "A message that is acknowledged before it is stored, or overwritten by a node that \
                assigned the same offset.",
        example: example!("log", "lost-message-passed-over"),
    },
    AnomalyEntry {
        name: "skipped-message",
        what: "A poll skipped a message that other clients read at that offset.",
        cause: "Offsets that are assigned before messages are stored, so that a later message \
                becomes visible first; replicas that lack some messages.",
        example: example!("log", "skipped-message-that-came-late"),
    },
    AnomalyEntry {
        name: "phantom-message",
        what: "A poll returned a message that no client had sent to that log, or whose send had \
               definitely failed.",
        cause: "A message that is stored in the wrong log; a send that is reported as failed but \
                takes effect.",
        example: example!("log", "phantom-message-of-nobody"),
    },
    AnomalyEntry {
        name: "inconsistent-offset",
        what: "One offset of a log holds two different messages.",
        cause: "Two nodes that assign the same offset; a log that is truncated and rewritten.",
        example: example!("log", "inconsistent-offset-of-two-sends"),
    },
    AnomalyEntry {
        name: "duplicate-message",
        what: "A message that was sent once is in the log twice.",
        cause: "A send that is retried although it had succeeded.",
        example: example!("log", "duplicate-message-at-two-offsets"),
    },
    AnomalyEntry {
        name: "unordered-poll",
        what: "A poll returned messages whose offsets do not increase, or whose first offset is \
               lower than the offset that the client requested.",
        cause: "Messages that are returned in the order of their arrival; messages of several \
                replicas that are combined without sorting.",
        example: example!("log", "unordered-poll-that-falls"),
    },
    AnomalyEntry {
        name: "offset-went-back",
        what: "A client sent two messages to one log, one after the other, and the second got a \
               lower offset.",
        cause: "Several nodes that assign offsets without coordinating with each other.",
        example: example!("log", "offset-went-back-for-one-client"),
    },
    AnomalyEntry {
        name: "phantom-commit",
        what: "The system reports a committed offset that is beyond all offsets that clients \
               committed. A reader that resumes from it misses messages.",
        cause: "Committed offsets that advance by themselves, or that belong to another log.",
        example: example!("log", "phantom-commit-of-nobody"),
    },
    AnomalyEntry {
        name: "lost-row",
        what: "A row was inserted, and the final read did not return it.",
        cause: "A row that is acknowledged before it is durable; a failover that loses it.",
        example: example!("monotonic", "lost-row-at-the-end"),
    },
    AnomalyEntry {
        name: "duplicate-row",
        what: "Two rows have the same value, although each insert should store the table's \
               largest value plus one. So two transactions read the same maximum.",
        cause: "A read and an insert that are not one transaction, or transactions that are not \
                isolated from each other.",
        example: example!("monotonic", "duplicate-row-in-a-read"),
    },
    AnomalyEntry {
        name: "revived-row",
        what: "A row exists although its insert definitely failed.",
        cause: "A commit that is reported as a failure.",
        example: example!("monotonic", "revived-row-of-refused-insert"),
    },
    AnomalyEntry {
        name: "skipped-value",
        what: "The values in a table have a gap, although each insert should store the table's \
               largest value plus one.",
        cause: "A transaction that read an insert which was rolled back later.",
        example: example!("monotonic", "skipped-value-between-rows"),
    },
    AnomalyEntry {
        name: "off-order",
        what: "A row with a later timestamp has a smaller value than a row with an earlier \
               timestamp. Each insert stores the table's largest value plus one, so the \
               timestamps contradict the order of the inserts.",
        cause: "Clock skew between the nodes that assign the timestamps.",
        example: example!("monotonic", "off-order-of-two-nodes"),
    },
    AnomalyEntry {
        name: "off-order-in-process",
        what: "One client inserted two rows, and their timestamps contradict the order of the \
               inserts: the row with the later timestamp has the smaller value.",
        cause: "A clock that jumped back; a client that moved to a node whose clock is behind.",
        example: example!("monotonic", "off-order-in-process-of-one-client"),
    },
    AnomalyEntry {
        name: "off-order-on-node",
        what: "Two rows were inserted on the same node, and their timestamps contradict the order \
               of the inserts: the row with the later timestamp has the smaller value.",
        cause: "The clock of that node jumped backwards between the two inserts.",
        example: example!("monotonic", "off-order-on-node-of-two-clients"),
    },
    AnomalyEntry {
        name: "unsorted-rows",
        what: "A read requested sorted rows, but the result was not sorted.",
        cause: "Rows of several shards that are concatenated instead of merged.",
        example: example!("monotonic", "unsorted-rows-of-a-read"),
    },
    AnomalyEntry {
        name: "unwritten-value",
        what: "A cache returned a value that was never written under that key.",
        cause: "Hash collisions; responses that are matched to the wrong request; buffers that are \
                reused too early.",
        example: example!("cache", "unwritten-value-of-another-key"),
    },
    AnomalyEntry {
        name: "deleted-value",
        what: "A cache returned a value after its deletion had been acknowledged.",
        cause: "A replica that missed the deletion and restores the value; missing tombstones.",
        example: example!("cache", "deleted-value-comes-back"),
    },
    AnomalyEntry {
        name: "expired-value",
        what: "A cache returned a value after its time to live had passed.",
        cause: "A time to live that starts again on each replica or restart; clock skew between nodes.",
        example: example!("cache", "expired-value-is-still-there"),
    },
    AnomalyEntry {
        name: "too-few-replicas",
        what: "A key is stored on fewer nodes than configured.",
        cause: "A consistent-hash ring that does not wrap around, or that counts virtual nodes of \
                one machine as separate replicas.",
        example: example!("cache", "too-few-replicas-counted-twice"),
    },
    AnomalyEntry {
        name: "over-capacity",
        what: "A node of a cache stores more bytes than its capacity.",
        cause: "Sizes that are not subtracted when a value is replaced or removed.",
        example: example!("cache", "over-capacity-by-one-byte"),
    },
    AnomalyEntry {
        name: "not-least-recently-used",
        what: "A cache evicted an entry that had been used more recently than one that it kept.",
        cause: "Reads that do not update an entry's last-used time; eviction in the order of insertion.",
        example: example!("cache", "not-least-recently-used-was-given-up"),
    },
    AnomalyEntry {
        name: "lost-job",
        what: "A job was accepted and never ran, although jobs that were submitted later did.",
        cause: "A worker that removes or acknowledges a job before it has run; a broker that does \
                not persist jobs. It is no bug if the job's lease outlasts the wait: raise `catch_up_ms`.",
        example: example!("jobs", "lost-job"),
    },
    AnomalyEntry {
        name: "stalled-jobs",
        what: "A job was accepted, and neither it nor any later job ran.",
        cause: "A worker that hangs, has exited or does not reconnect; a lock that a crashed worker \
                still holds; the loss of the newest jobs.",
        example: example!("jobs", "stalled-jobs"),
    },
    AnomalyEntry {
        name: "vanished-job",
        what: "A read showed that a job had run, but a final read does not list it.",
        cause: "A result that is not durable or has expired; a replica that never catches up.",
        example: example!("jobs", "vanished-job"),
    },
    AnomalyEntry {
        name: "unexpected-job",
        what: "A job ran, although its submission had failed or never happened.",
        cause: "A job that is enqueued before its transaction commits; an adapter that reports a \
                timeout as `fail`; jobs left by an earlier run.",
        example: example!("jobs", "unexpected-job"),
    },
    AnomalyEntry {
        name: "duplicate-job",
        what: "A job that was submitted once ran more than once.",
        cause: "A redelivery after a crash or an expired lease, if the job's effect and its \
                acknowledgement are not atomic; a client library that retries a submission.",
        example: example!("jobs-once", "duplicate-job"),
    },
];
