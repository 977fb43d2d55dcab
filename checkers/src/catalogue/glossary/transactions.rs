//! Anomalies of transactions.
//!
//! Names like *G1c* are Adya's (1999), as extended by Elle (Kingsbury & Alvaro, 2020). A
//! transaction must follow the writer of a version that it read (`wr`) or overwrote (`ww`). It must
//! precede a transaction that overwrote a version that it read (`rw`, an anti-dependency). A cycle
//! of these edges means that no serial order explains the history.

use super::{AnomalyEntry, example, left_before};

pub(super) static ENTRIES: &[AnomalyEntry] = &[
    AnomalyEntry {
        name: "internal",
        what: "A transaction contradicts itself: it read something other than what it had read or \
               written before.",
        cause: "A new snapshot for each read; reads that ignore the transaction's own writes.",
        example: example!("list-append", "internal-not-repeatable"),
    },
    AnomalyEntry {
        name: "duplicate-elements",
        what: "An element that was appended once is in a list twice.",
        cause: "A transaction that the server or the driver retried after it had committed.",
        example: example!("list-append", "duplicate-elements-appended-twice"),
    },
    AnomalyEntry {
        name: "phantom-value",
        what: "A transaction read a value that no client wrote.",
        cause: concat!(
            "Corruption; responses that are matched to the wrong request. ",
            left_before!()
        ),
        example: example!("rw-register", "phantom-value-nobody-wrote"),
    },
    AnomalyEntry {
        name: "dirty-update",
        what: "A committed transaction appended to the write of an aborted one: its list contains \
               an element that was rolled back.",
        cause: "Writes that are applied in place, and undone too late or not everywhere.",
        example: example!("list-append", "dirty-update-on-an-aborted-append"),
    },
    AnomalyEntry {
        name: "incompatible-order",
        what: "Two reads of a list, or a read and a writer, disagree on the order of its elements. Either replicas \
               applied the appends in different orders, or an append was undone.",
        cause: "Writes without a common order; an append that was rolled back after another \
                client had read it.",
        example: example!("list-append", "incompatible-order-of-two-reads"),
    },
    AnomalyEntry {
        name: "cyclic-versions",
        what: "The versions of one object cannot be ordered: each of two versions is known to \
               precede the other.",
        cause: "Replicas that resolve concurrent writes differently.",
        example: example!("rw-register", "cyclic-versions-of-two"),
    },
    AnomalyEntry {
        name: "G0",
        what: "Dirty write: two transactions overwrote each other, in one order on one object and \
               in the opposite order on another. The result matches neither serial order.",
        cause: "Writes without locks or versions; commits that are applied in different orders on \
                different shards.",
        example: example!("list-append", "G0-two-orders"),
    },
    AnomalyEntry {
        name: "G1a",
        what: "Aborted read: a transaction read a write that was rolled back.",
        cause: "Reads of uncommitted data; a commit that is reported as an abort.",
        example: example!("list-append", "G1a-of-an-aborted-write"),
    },
    AnomalyEntry {
        name: "G1b",
        what: "Intermediate read: a transaction read a value that its writer replaced before it \
               committed.",
        cause: "Reads of uncommitted data; a commit that is not atomic.",
        example: example!("list-append", "G1b-half-a-transaction"),
    },
    AnomalyEntry {
        name: "G1c",
        what: "Circular information flow: transactions read from each other in a cycle.",
        cause: "Reads of uncommitted data.",
        example: example!("list-append", "G1c-each-read-the-other"),
    },
    AnomalyEntry {
        name: "lost-update",
        what: "Two transactions read the same version and both replaced it: the first update is \
               lost.",
        cause: "Read-modify-write without a lock, and without a check for concurrent writes.",
        example: example!("list-append", "lost-update-of-two"),
    },
    AnomalyEntry {
        name: "G-single",
        what: "Read skew: a transaction saw one write of another transaction, but missed a second \
               one. This is a cycle with exactly one anti-dependency.",
        cause: "Reads of one transaction from different points in time: no snapshot, or one per shard.",
        example: example!("list-append", "G-single-read-skew"),
    },
    AnomalyEntry {
        name: "G-nonadjacent",
        what: "Two readers saw independent writes in opposite orders (a long fork). This is a \
               cycle with several anti-dependencies, no two of which are adjacent.",
        cause: "Snapshots that do not follow one common order of commits.",
        example: example!("list-append", "G-nonadjacent-long-fork"),
    },
    AnomalyEntry {
        name: "G2-item",
        what: "Write skew: two transactions each read what the other overwrote. Each transaction \
               preserves an invariant when it runs alone, but together they can violate it. \
               Snapshot isolation allows this.",
        cause: "Snapshot isolation where serializability was promised; a read that takes no lock.",
        example: example!("list-append", "G2-item-write-skew"),
    },
    AnomalyEntry {
        name: "G2",
        what: "Write skew on a predicate: two transactions each selected the rows that match a \
               predicate, missed the row that the other inserted, and both committed. Snapshot \
               isolation allows this.",
        cause: "Locks on existing rows, but not on the predicate that selected them.",
        example: example!("phantoms", "G2-both-missed-the-others-row"),
    },
    AnomalyEntry {
        name: "phantom",
        what: "A transaction selected rows by the same predicate twice, and the second result \
               contained a new row.",
        cause: "A new snapshot for each statement; locks on existing rows only.",
        example: example!("phantoms", "phantom-appears-between-two-selects"),
    },
    AnomalyEntry {
        name: "not-serializable",
        what: "The history is not serializable: no serial order of the transactions explains \
               their reads. Every possible order of each object's versions leads to a dependency \
               cycle.",
        cause: "Any of the bugs that cause the anomalies G0 to G2-item. The history does not \
                reveal which of these anomalies occurred.",
        example: example!(
            "serializable",
            "not-serializable-neither-order-of-two-writes"
        ),
    },
    AnomalyEntry {
        name: "not-snapshot-isolated",
        what: "The history violates snapshot isolation: the transactions cannot all have read \
               from consistent snapshots and committed without write conflicts. This holds for \
               every possible order of each object's versions.",
        cause: "Any of the bugs that cause G-single or lost-update. The history does not reveal \
                which of these anomalies occurred.",
        example: example!(
            "snapshot-isolation",
            "not-snapshot-isolated-neither-order-of-two-writes"
        ),
    },
    AnomalyEntry {
        name: "thin-air-read",
        what: "A transaction read a value that no client wrote.",
        cause: concat!(
            "Corruption; responses that are matched to the wrong request. ",
            left_before!()
        ),
        example: example!("read-committed", "thin-air-read-nobody-wrote"),
    },
    AnomalyEntry {
        name: "intermediate-read",
        what: "A transaction read a value that its writer replaced before it committed.",
        cause: "Reads of uncommitted data; a commit that is not atomic.",
        example: example!("read-committed", "intermediate-read-of-half-a-transaction"),
    },
    AnomalyEntry {
        name: "future-read",
        what: "A transaction read a value that the same transaction did not write until later.",
        cause: "Operations of a transaction that are reordered.",
        example: example!("read-committed", "future-read-before-its-own-write"),
    },
    AnomalyEntry {
        name: "not-own-write",
        what: "A transaction wrote an object and then read it, but got the value that another \
               transaction had written.",
        cause: "Reads that ignore the transaction's own writes.",
        example: example!("read-committed", "not-own-write-of-another"),
    },
    AnomalyEntry {
        name: "not-last-own-write",
        what: "A transaction read one of its own earlier writes instead of its latest.",
        cause: "A write buffer that is searched oldest first instead of newest first.",
        example: example!("read-committed", "not-last-own-write-overwritten"),
    },
    AnomalyEntry {
        name: "non-repeatable-read",
        what: "A transaction read one object twice and got different values, which two other \
               transactions had written.",
        cause: "A new snapshot for each read: read committed where a stronger level was promised.",
        example: example!("read-atomic", "non-repeatable-read-of-two-writers"),
    },
    AnomalyEntry {
        name: "fractured-read",
        what: "A transaction saw only some of another transaction's writes: it read the new \
               version of one object, but an older version of a second object that the other \
               transaction also wrote.",
        cause: "Writes to several shards that become visible one after the other.",
        example: example!("read-atomic", "fractured-read-of-one-write-of-two"),
    },
    AnomalyEntry {
        name: "causality-violation",
        what: "A transaction saw a write, but not another write that causally precedes it.",
        cause: "Asynchronous replication that does not carry dependencies.",
        example: example!(
            "transactional-causal",
            "causality-violation-of-an-answer-before-its-question"
        ),
    },
    AnomalyEntry {
        name: "wrong-total",
        what: "A read of all accounts returned balances that do not add up to the total.",
        cause: "Read skew, where only one side of a transfer is visible; a transfer that was only \
                partly executed.",
        example: example!("bank", "wrong-total-seen-by-half"),
    },
    AnomalyEntry {
        name: "negative-balance",
        what: "An account was overdrawn, although transfers must not do that.",
        cause: "Write skew; a balance check that is not part of the transaction.",
        example: example!("bank", "negative-balance-of-payer"),
    },
    AnomalyEntry {
        name: "wrong-balance",
        what: "The final balances have the right total, but do not follow from the transfers.",
        cause: "A transfer that was lost in a crash, or retried and applied twice.",
        example: example!("bank", "wrong-balance-after-lost-transfer"),
    },
    AnomalyEntry {
        name: "missing-account",
        what: "A read of all accounts did not return one of them.",
        cause: "An update that consists of a deletion and an insertion, where only the deletion \
                is visible.",
        example: example!("bank", "missing-account-disappears"),
    },
    AnomalyEntry {
        name: "unexpected-account",
        what: "A read of all accounts returned an account that was never created.",
        cause: "Corruption; a table that is shared with another application.",
        example: example!("bank", "unexpected-account-appears"),
    },
];
