//! Recommends a workload for each kind of system.

/// A kind of system, and how to test it.
#[derive(Clone, Copy, Debug)]
pub struct Choice {
    /// The kind of system, as its users would describe it.
    pub system: &'static str,
    /// The workload, as written in a suite.
    pub workload: &'static str,
    /// The operations that the system's clients must implement.
    pub operations: &'static [&'static str],
    /// A note for the user on what the operations and options mean, where their names do not make
    /// that obvious.
    pub means: &'static str,
}

/// Every kind of system that has a workload, the most common first.
pub static CHOICES: &[Choice] = &[
    Choice {
        system: "a store or database whose reads are up to date",
        workload: "register",
        operations: &["read", "write", "cas"],
        means: "without compare-and-set, leave out `cas`",
    },
    Choice {
        system: "replicas that may lag, or a leader that may lose its last second of writes",
        workload: "{ type: convergence, may_lose_ms: 1000 }",
        operations: &["read", "write"],
        means: "all nodes must agree in the end; stale reads are allowed, and a crash may lose data \
                written in the last `may_lose_ms`",
    },
    Choice {
        system: "a cache whose entries may expire or be evicted",
        workload: "cache",
        operations: &["read", "write", "custom"],
        means: "the `custom` operation is `delete`; a read that misses the cache returns `null`",
    },
    Choice {
        system: "a queue or message broker",
        workload: "queue",
        operations: &["enqueue", "dequeue"],
        means: "`dequeue` takes and acknowledges one element, or returns `null`. `delivery` is \
                `at-least-once`, `exactly-once` or `fifo`",
    },
    Choice {
        system: "a watch, change feed or stream of server-sent events",
        workload: "watch",
        operations: &["custom"],
        means: "the `custom` operations are `put`, `subscribe` and `receive`; see docs/how-to/watches.md",
    },
    Choice {
        system: "a job queue or background workers",
        workload: "{ type: set, eventual: true }",
        operations: &["add", "members"],
        means: "`add` submits the job `value`; `members` lists the jobs of `key` that ran, once for each \
                execution. `delivery: exactly-once` forbids duplicates. `catch_up_ms` (default 30 s) must \
                be longer than the lease of a job",
    },
    Choice {
        system: "a counter, such as a stock level or a quota",
        workload: "counter",
        operations: &["increment", "count"],
        means: "each acknowledged increment must be visible immediately",
    },
    Choice {
        system: "accounts with transfers between them",
        workload: "bank",
        operations: &["transfer", "balances"],
        means: "`key` identifies the bank, which starts with accounts 0 to 7 and any balances; \
                `balances` reads all of them at once, as `[[0, 100], [1, 100], …]`, and their total must \
                not change",
    },
    Choice {
        system: "a collection that grows, such as orders",
        workload: "set",
        operations: &["add", "members"],
        means: "no acknowledged item may be lost",
    },
    Choice {
        system: "documents, rows or keys with transactions",
        workload: "list-append",
        operations: &["txn"],
        means: "a transaction appends to lists and reads them; `level` is the isolation level",
    },
    Choice {
        system: "a log, a stream or a message broker",
        workload: "log",
        operations: &["custom"],
        means: "`custom` is `send`, `poll`, `commit-offsets` or `list-committed-offsets`",
    },
    Choice {
        system: "a lock or a leader election",
        workload: "mutex",
        operations: &["try-acquire", "release"],
        means: "use `fenced-mutex` if the lock has fencing tokens, or `lock` if it also queues \
         its waiters",
    },
    Choice {
        system: "a semaphore, a resource pool or a concurrency limit",
        workload: "{ type: semaphore, permits: 5, queue: false }",
        operations: &["acquire-permits", "release-permits"],
        means: "`permits` is the number of permits of each semaphore",
    },
    Choice {
        system: "a generator of unique ids or sequence numbers",
        workload: "unique-ids",
        operations: &["generate"],
        means: "no id may be issued twice",
    },
];
