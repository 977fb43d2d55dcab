//! The checkers of isolation levels, strongest first.
//!
//! Levels named *strict* or *strong* also preserve real-time order. Levels named *strong session*
//! preserve the order of each client's transactions. Note that the checkers in the literature
//! (Cobra, PolySI, Viper) check the *strong session* levels, but call them just serializability and
//! snapshot isolation.

use super::levels;
use super::polygraph::{RequiredOrder, StrongIsolation, StrongIsolationLevel};
use crate::checker::CheckerEntry;

/// The anomalies that serializability forbids. Those that involve only data dependencies come
/// first, then those that involve session order, then those that involve real-time order. So each
/// weaker level forbids a prefix of this list.
const NOT_SERIALIZABLE: &[&str] = &[
    "internal",
    "phantom-value",
    "G1a",
    "G1b",
    "lost-update",
    "G0",
    "G1c",
    "G-single",
    "G-nonadjacent",
    "G2-item",
    "not-serializable",
    "G0-process",
    "G1c-process",
    "G-single-process",
    "G-nonadjacent-process",
    "G2-item-process",
    "not-serializable-process",
    "G0-realtime",
    "G1c-realtime",
    "G-single-realtime",
    "G-nonadjacent-realtime",
    "G2-item-realtime",
    "not-serializable-realtime",
];
/// The anomalies that snapshot isolation forbids, ordered like [`NOT_SERIALIZABLE`].
const NOT_SNAPSHOTS: &[&str] = &[
    "internal",
    "phantom-value",
    "G1a",
    "G1b",
    "lost-update",
    "G0",
    "G1c",
    "G-single",
    "G-nonadjacent",
    "not-snapshot-isolated",
    "G0-process",
    "G1c-process",
    "G-single-process",
    "G-nonadjacent-process",
    "not-snapshot-isolated-process",
    "G0-realtime",
    "G1c-realtime",
    "G-single-realtime",
    "G-nonadjacent-realtime",
    "not-snapshot-isolated-realtime",
];
/// The anomalies that transactional causal consistency forbids. Each weaker level forbids a prefix
/// of this list.
const NOT_CAUSAL: &[&str] = &[
    "thin-air-read",
    "aborted-read",
    "intermediate-read",
    "future-read",
    "not-own-write",
    "not-last-own-write",
    "cyclic-causality",
    "non-repeatable-read",
    "non-monotonic-read",
    "fractured-read",
    "causality-violation",
];

/// Checks strict serializability (Papadimitriou 1979; Herlihy & Wing 1990).
pub(crate) static STRICT_SERIALIZABLE: CheckerEntry<StrongIsolationLevel> = CheckerEntry {
    name: "strict-serializable",
    about: "transactions on registers are serializable in an order that respects real time \
        (Papadimitriou 1979; Cobra, 2020)",
    blind_to: "predicate reads",
    anomalies: NOT_SERIALIZABLE,
    rule: StrongIsolationLevel {
        isolation: StrongIsolation::Serializable,
        order: RequiredOrder::RealTime,
    },
};

/// Checks strong session serializability (Daudjee & Salem, *Lazy database replication with ordering
/// guarantees*, 2004).
pub(crate) static STRONG_SESSION_SERIALIZABLE: CheckerEntry<StrongIsolationLevel> = CheckerEntry {
    name: "strong-session-serializable",
    about: "transactions on registers are serializable in an order that respects each \
        client's order (Daudjee & Salem 2004; Cobra, 2020)",
    blind_to: "violations of real-time order between clients; predicate reads",
    anomalies: NOT_SERIALIZABLE.split_at(17).0,
    rule: StrongIsolationLevel {
        isolation: StrongIsolation::Serializable,
        order: RequiredOrder::Session,
    },
};

/// Checks serializability (Adya, *Weak Consistency*, 1999).
pub(crate) static SERIALIZABLE: CheckerEntry<StrongIsolationLevel> = CheckerEntry {
    name: "serializable",
    about: "transactions on registers are serializable, in any order (Adya 1999; Cobra, 2020)",
    blind_to: "violations of real-time order and of each client's order (even a store that always \
        returns its initial state is serializable); predicate reads",
    anomalies: NOT_SERIALIZABLE.split_at(11).0,
    rule: StrongIsolationLevel {
        isolation: StrongIsolation::Serializable,
        order: RequiredOrder::Any,
    },
};

/// Checks strong snapshot isolation: a transaction's snapshot includes every transaction that
/// completed before it began (Daudjee & Salem 2006).
pub(crate) static STRONG_SNAPSHOT_ISOLATION: CheckerEntry<StrongIsolationLevel> = CheckerEntry {
    name: "strong-snapshot-isolation",
    about: "snapshot isolation of registers, where a snapshot includes all commits before \
        the transaction began (Daudjee & Salem 2006; Viper, 2023)",
    blind_to: "write skew, which snapshot isolation allows; predicate reads",
    anomalies: NOT_SNAPSHOTS,
    rule: StrongIsolationLevel {
        isolation: StrongIsolation::Snapshot,
        order: RequiredOrder::RealTime,
    },
};

/// Checks strong session snapshot isolation: a transaction's snapshot includes all earlier
/// transactions of the same client (Daudjee & Salem, *Lazy database replication with snapshot
/// isolation*, 2006).
pub(crate) static STRONG_SESSION_SNAPSHOT_ISOLATION: CheckerEntry<StrongIsolationLevel> =
    CheckerEntry {
        name: "strong-session-snapshot-isolation",
        about: "snapshot isolation of registers, where a snapshot includes its client's earlier \
        transactions (Daudjee & Salem 2006; PolySI, 2023)",
        blind_to: "write skew, which snapshot isolation allows; violations of real-time order between clients; predicate reads",
        anomalies: NOT_SNAPSHOTS.split_at(15).0,
        rule: StrongIsolationLevel {
            isolation: StrongIsolation::Snapshot,
            order: RequiredOrder::Session,
        },
    };

/// Checks snapshot isolation: each transaction reads at one point in time and writes at a later
/// one. If two transactions write the same register, one must start after the other committed
/// (Berenson et al., *A critique of ANSI SQL isolation levels*, 1995). A snapshot may be stale, and
/// may even miss its client's earlier writes.
pub(crate) static SNAPSHOT_ISOLATION: CheckerEntry<StrongIsolationLevel> = CheckerEntry {
    name: "snapshot-isolation",
    about: "transactions on registers read from snapshots, and concurrent ones never write the \
        same register (Cerone & Gotsman 2018; PolySI, 2023)",
    blind_to: "write skew, which snapshot isolation allows; violations of real-time order and of each client's \
        order; predicate reads",
    anomalies: NOT_SNAPSHOTS.split_at(10).0,
    rule: StrongIsolationLevel {
        isolation: StrongIsolation::Snapshot,
        order: RequiredOrder::Any,
    },
};

/// Checks transactional causal consistency: a transaction that sees the writes of `T` also sees all
/// transactions that causally precede `T`.
pub(crate) static TRANSACTIONAL_CAUSAL: CheckerEntry<levels::WeakIsolationLevel> = CheckerEntry {
    name: "transactional-causal",
    about: "transactions are visible atomically, and a transaction that sees another also sees its \
        causal predecessors (Biswas & Enea 2019; AWDIT 2025)",
    blind_to: "real-time order; lost updates and write skew; values written twice; predicate reads",
    rule: levels::WeakIsolationLevel::TransactionalCausal,
    anomalies: NOT_CAUSAL,
};

/// Checks read atomic: a transaction sees either all writes of another transaction, or none of them.
pub(crate) static READ_ATOMIC: CheckerEntry<levels::WeakIsolationLevel> = CheckerEntry {
    name: "read-atomic",
    about: "either all writes of a transaction are visible, or none (Bailis et al. 2014; Biswas & \
        Enea 2019; AWDIT 2025)",
    blind_to: "real-time order; violations of causality; values written twice; predicate reads",
    rule: levels::WeakIsolationLevel::ReadAtomic,
    anomalies: NOT_CAUSAL.split_at(10).0,
};

/// Checks monotonic atomic view: once a transaction has seen a write of `T`, its later reads must
/// see all writes of `T` (Bailis et al., *Highly Available Transactions*, 2013). The checker AWDIT
/// calls this level "read committed".
pub(crate) static MONOTONIC_ATOMIC_VIEW: CheckerEntry<levels::WeakIsolationLevel> = CheckerEntry {
    name: "monotonic-atomic-view",
    about: "transactions see only committed writes, and once a transaction has seen another, it \
        sees all of its writes (Bailis et al. 2013; AWDIT's read committed, 2025)",
    blind_to: "real-time order; writes that a transaction missed before it first saw their writer; \
        values written twice; predicate reads",
    rule: levels::WeakIsolationLevel::MonotonicAtomicView,
    anomalies: &[
        "thin-air-read",
        "aborted-read",
        "intermediate-read",
        "future-read",
        "not-own-write",
        "not-last-own-write",
        "cyclic-causality",
        "non-monotonic-read",
    ],
};

/// Checks read committed: transactions see only committed writes. This is Adya's level PL-2, which
/// forbids the anomalies G0 and G1.
pub(crate) static READ_COMMITTED: CheckerEntry<levels::WeakIsolationLevel> = CheckerEntry {
    name: "read-committed",
    about: "transactions see only committed writes, and their write-write and write-read dependencies are acyclic (Adya 1999)",
    blind_to: "real-time order; fractured reads; non-monotonic reads; values written twice; \
        predicate reads",
    rule: levels::WeakIsolationLevel::ReadCommitted,
    anomalies: NOT_CAUSAL.split_at(7).0,
};
