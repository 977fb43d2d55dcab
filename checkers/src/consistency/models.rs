//! The checkers for models weaker than sequential consistency, strongest first.

use super::order::{self, BadPatternSearch};
use crate::checker::CheckerEntry;

pub(crate) static CAUSAL_MEMORY: CheckerEntry<BadPatternSearch> = CheckerEntry {
    name: "causal-memory",
    about: "each session can order its causal past so that all its reads are explained \
        (Ahamad et al. 1995; Bouajjani et al. 2017)",
    blind_to: "real time; sessions that disagree on the order of writes; values written twice to a key",
    anomalies: &[
        "phantom-read",
        "aborted-read",
        "cyclic-causality",
        "write-co-read",
        "write-co-init-read",
        "cyclic-happens-before",
        "write-hb-init-read",
    ],
    rule: order::check_causal_memory,
};

pub(crate) static CAUSAL_CONVERGENCE: CheckerEntry<BadPatternSearch> = CheckerEntry {
    name: "causal-convergence",
    about: "causal consistency, with all sessions agreeing on the order of writes (Bouajjani et al. 2017; Perrin \
        et al. 2016)",
    blind_to: "real time; values written twice to a key",
    anomalies: &[
        "phantom-read",
        "aborted-read",
        "cyclic-causality",
        "write-co-read",
        "write-co-init-read",
        "cyclic-conflict",
    ],
    rule: order::check_causal_convergence,
};

pub(crate) static CAUSAL: CheckerEntry<BadPatternSearch> = CheckerEntry {
    name: "causal",
    about: "weak causal consistency: no read returns a value that was overwritten in its causal \
        past (Bouajjani et al. 2017)",
    blind_to: "real time; sessions that disagree on the order of writes; values written twice to a key",
    anomalies: &[
        "phantom-read",
        "aborted-read",
        "cyclic-causality",
        "write-co-read",
        "write-co-init-read",
    ],
    rule: order::check_causal,
};

pub(crate) static PRAM: CheckerEntry<BadPatternSearch> = CheckerEntry {
    name: "pram",
    about: "pipelined RAM: each session sees the writes of every other session in the order in \
        which they were made (Lipton & Sandberg 1988)",
    blind_to: "real time; dependencies that pass through a third session; values written twice to a key",
    anomalies: &[
        "phantom-read",
        "aborted-read",
        "cyclic-happens-before",
        "write-hb-init-read",
    ],
    rule: order::check_pram,
};

pub(crate) static READ_YOUR_WRITES: CheckerEntry<BadPatternSearch> = CheckerEntry {
    name: "read-your-writes",
    about: "a session reads no version older than its own writes (Terry et al. 1994)",
    blind_to: "real time; the reads and writes of other sessions; values written twice to a key",
    anomalies: &["phantom-read", "aborted-read", "lost-own-write"],
    rule: order::check_read_your_writes,
};

pub(crate) static MONOTONIC_READS: CheckerEntry<BadPatternSearch> = CheckerEntry {
    name: "monotonic-reads",
    about: "a session reads no version older than one it has already read (Terry et al. 1994)",
    blind_to: "real time; the session's own writes; values written twice to a key",
    anomalies: &["phantom-read", "aborted-read", "non-monotonic-read"],
    rule: order::check_monotonic_reads,
};

pub(crate) static MONOTONIC_WRITES: CheckerEntry<BadPatternSearch> = CheckerEntry {
    name: "monotonic-writes",
    about: "a session that has read a write also sees the earlier writes of the session that \
        made it (Terry et al. 1994)",
    blind_to: "real time; violations that no two reads of one session reveal; values written \
        twice",
    anomalies: &["phantom-read", "aborted-read", "writes-reordered"],
    rule: order::check_monotonic_writes,
};

pub(crate) static WRITES_FOLLOW_READS: CheckerEntry<BadPatternSearch> = CheckerEntry {
    name: "writes-follow-reads",
    about: "a session that has read a write also sees every write that its writer had read before \
            (Terry et al. 1994)",
    blind_to: "real time; violations that no two reads of one session reveal; values written \
        twice",
    anomalies: &["phantom-read", "aborted-read", "writes-not-following-reads"],
    rule: order::check_writes_follow_reads,
};
