//! Anomalies of registers, sessions and causal order.

use super::{AnomalyEntry, example, left_before};

pub(super) static ENTRIES: &[AnomalyEntry] = &[
    AnomalyEntry {
        name: "stale-read",
        what: "A read returned a value that had certainly been replaced before the read began: a \
               newer value had been acknowledged, or another client had read it. A client that \
               relies on this result acts on outdated data.",
        cause: "Reads from a replica that lags, or from a leader that was deposed and does not \
                know it; a read quorum that does not overlap the write quorum; a leader lease \
                that is used after it expired; a cache that is not invalidated. If the system \
                does not promise up-to-date reads, as with asynchronous replication, the \
                `register` workload does not apply: use `convergence`, or `cache` for a cache. \
                docs/how-to/your-system.md lists which workload fits which system.",
        example: example!("linearizable", "stale-read-after-ack"),
    },
    AnomalyEntry {
        name: "phantom-read",
        what: "A read returned a value that no client had written by then, or that no client ever \
               wrote.",
        cause: concat!(
            "Corrupted memory or messages; responses that are matched to the wrong request; a value \
             of another key; a read that is served before the write is committed. ",
            left_before!()
        ),
        example: example!("linearizable", "phantom-read-of-value-nobody-wrote"),
    },
    AnomalyEntry {
        name: "aborted-read",
        what: "A read returned a value whose write had definitely failed. The writer assumes that \
               the write had no effect.",
        cause: "An error that reports a definite failure where the outcome is unknown, such as a \
                timeout; a write that is applied before it is validated, and not undone.",
        example: example!("linearizable", "aborted-read-of-refused-write"),
    },
    AnomalyEntry {
        name: "not-linearizable",
        what: "No order of these operations both respects real time and is possible on a single \
               copy of the object. The conflict involves more than two operations.",
        cause: "A check and an update that are not atomic, so that concurrent requests race; \
                two leaders at once; a compare-and-set that compares on one node and sets on \
                another; a command that was executed twice; state that was lost on restart.",
        example: example!("linearizable", "not-linearizable-two-cas-from-one-version"),
    },
    AnomalyEntry {
        name: "not-sequential",
        what: "No total order of the operations explains the results and preserves each client's \
               order, even if real time is ignored: clients cannot agree on what happened.",
        cause: "Local reads and writes without a common order: each replica applies its own \
                writes first, as processors with store buffers do.",
        example: example!("sequential", "not-sequential-both-read-nothing"),
    },
    AnomalyEntry {
        name: "cyclic-causality",
        what: "Effects precede their causes: session order and the reads-from relation form a cycle.",
        cause: "A read that returns a write before it is committed; a write that becomes visible \
                before it is complete.",
        example: example!("causal", "cyclic-causality-of-two-clients"),
    },
    AnomalyEntry {
        name: "write-co-read",
        what: "A read returned a value that had been overwritten in the reader's causal past: the \
               reader had seen the newer write, or an operation that depends on it.",
        cause: "Writes that are applied in the order of their arrival instead of after their \
                dependencies; a session that moves to a replica that lags; missing dependency \
                vectors.",
        example: example!("causal", "write-co-read-of-overwritten-value"),
    },
    AnomalyEntry {
        name: "write-co-init-read",
        what: "A read found no value, although a write of that key is in the reader's causal past.",
        cause: "The same as for write-co-read; often a session that moves to a replica that has \
                not received anything yet.",
        example: example!("causal", "write-co-init-read-after-its-effect"),
    },
    AnomalyEntry {
        name: "cyclic-happens-before",
        what: "No order of the writes that one client had observed explains its reads: it saw a \
               write disappear and come back.",
        cause: "A replica that applies concurrent writes more than once, in different orders.",
        example: example!("causal-memory", "cyclic-happens-before-back-and-forth"),
    },
    AnomalyEntry {
        name: "write-hb-init-read",
        what: "A client's read of a key found no value, although the client's later reads show \
               that its replica had already applied a write of that key.",
        cause: "A replica that forgets writes; reads from several replicas that differ.",
        example: example!("causal-memory", "write-hb-init-read-known-later"),
    },
    AnomalyEntry {
        name: "cyclic-conflict",
        what: "No single order of all writes explains the reads, although each respects causal \
               order. The replicas may still converge. The option `convergence: false` of the \
               workload `causal`, or `tribunal check --model causal`, checks causal order alone.",
        cause: "Concurrent writes without a common rule: each replica keeps the one that arrived \
                last. Or a rule that orders the writes of each key alone, as in a CRDT map.",
        example: example!("causal-convergence", "cyclic-conflict-of-two-readers"),
    },
    AnomalyEntry {
        name: "lost-own-write",
        what: "A client did not see its own earlier write (read your writes).",
        cause: "Asynchronous replication, and a read from a replica that lacks the write; a \
                failover that loses acknowledged writes.",
        example: example!("read-your-writes", "lost-own-write-older-version"),
    },
    AnomalyEntry {
        name: "non-monotonic-read",
        what: "A client read an older version after a newer one (monotonic reads). Within a \
               transaction: a later read saw an older state than an earlier one.",
        cause: "Reads that are balanced over replicas with different lag; a restart from an old \
                snapshot.",
        example: example!("monotonic-reads", "non-monotonic-read-older-version"),
    },
    AnomalyEntry {
        name: "writes-reordered",
        what: "A client saw another client's later write, but not that client's earlier write (a \
               violation of monotonic writes).",
        cause: "Writes of one session that reach a replica by different paths; retransmission \
                without sequence numbers.",
        example: example!("monotonic-writes", "writes-reordered-second-without-first"),
    },
    AnomalyEntry {
        name: "writes-not-following-reads",
        what: "A client saw a write, but not an earlier write that the writer had read (a \
               violation of writes follow reads). This is like seeing a reply without the \
               original post.",
        cause: "Replication that does not carry dependencies on keys that were read.",
        example: example!(
            "writes-follow-reads",
            in "causal",
            "write-co-init-read-after-its-effect"
        ),
    },
    AnomalyEntry {
        name: "causal-reverse",
        what: "A read of several keys saw a later write, but missed one that had been \
               acknowledged before the later one began. This is serializable, but not strictly \
               serializable.",
        cause: "Clock skew between nodes: the earlier write got the later timestamp.",
        example: example!("causal-reverse", "causal-reverse-of-registers"),
    },
    AnomalyEntry {
        name: "long-fork",
        what: "Two readers saw two independent writes in opposite orders. Parallel snapshot \
               isolation allows this, snapshot isolation does not.",
        cause: "Snapshots per partition or site, without a common order of commits.",
        example: example!("long-fork", "long-fork-of-two-reads"),
    },
    AnomalyEntry {
        name: "too-stale",
        what: "A read returned a value that was older, or more versions behind, than the configured \
               limit allows.",
        cause: "Anti-entropy that is too slow, or that is stuck for some keys.",
        example: example!("staleness", "too-stale-register"),
    },
];
