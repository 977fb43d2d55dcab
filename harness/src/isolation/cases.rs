//! The scripted cases: the order of statements, and the results that show an anomaly.
//!
//! The cases and the column names come from Hermitage (Kleppmann, 2014). Every case starts with the
//! rows (1, 10) and (2, 20) in a table `t (id, v)`.

use super::trace::Trace;

/// The kind of access that a case needs. Some levels prevent an anomaly for only one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CaseKind {
    Reads,
    /// The anomaly needs a predicate write.
    Writes,
    /// The anomaly needs a new row that matches a predicate read, which repeatable read permits.
    Phantom,
}

pub(super) struct Case {
    pub(super) anomaly: &'static str,
    pub(super) title: &'static str,
    pub(super) kind: CaseKind,
    /// Pairs of session and statement. A session's first statement begins its transaction.
    pub(super) steps: &'static [(usize, &'static str)],
    /// Decides from the sessions' results whether the anomaly occurred.
    pub(super) has_anomaly: fn(&Trace) -> bool,
}

/// The columns of the table: each anomaly's short name, and its name in `tribunal explain`.
pub(super) const ANOMALIES: [(&str, &str); 10] = [
    ("G0", "G0"),
    ("G1a", "G1a"),
    ("G1b", "G1b"),
    ("G1c", "G1c"),
    ("OTV", "non-monotonic-read"),
    ("PMP", "phantom"),
    ("P4", "lost-update"),
    ("G-single", "G-single"),
    ("G2-item", "G2-item"),
    ("G2", "G2"),
];

pub(super) const SELECT_ALL: &str = "select id, v from {t} order by id";
const SELECT_FIRST: &str = "select id, v from {t} where id = 1";
const SELECT_SECOND: &str = "select id, v from {t} where id = 2";
const SELECT_LARGE: &str = "select id, v from {t} where v >= 30 order by id";

pub(super) static CASES: &[Case] = &[
    Case {
        anomaly: "G0",
        title: "two transactions overwrite each other, in different orders",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 11 where id = 1"),
            (2, "update {t} set v = 12 where id = 1"),
            (1, "update {t} set v = 21 where id = 2"),
            (1, "commit"),
            (2, "update {t} set v = 22 where id = 2"),
            (2, "commit"),
        ],
        has_anomaly: |trace| {
            let mixed = [[(1, 11), (2, 22)], [(1, 12), (2, 21)]];
            trace.has_committed(&[1, 2]) && mixed.iter().any(|rows| trace.last == *rows)
        },
    },
    Case {
        anomaly: "G1a",
        title: "a transaction reads a value that another one rolls back",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 101 where id = 1"),
            (2, SELECT_ALL),
            (1, "rollback"),
            (2, SELECT_ALL),
            (2, "commit"),
        ],
        has_anomaly: |trace| {
            trace.has_committed(&[2])
                && trace.select_results(2).any(|rows| rows.contains(&(1, 101)))
        },
    },
    Case {
        anomaly: "G1b",
        title: "a transaction reads a value that another one overwrites before it commits",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 101 where id = 1"),
            (2, SELECT_ALL),
            (1, "update {t} set v = 11 where id = 1"),
            (1, "commit"),
            (2, SELECT_ALL),
            (2, "commit"),
        ],
        has_anomaly: |trace| {
            trace.has_committed(&[1, 2])
                && trace.select_results(2).any(|rows| rows.contains(&(1, 101)))
        },
    },
    Case {
        anomaly: "G1c",
        title: "two transactions read from each other",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 11 where id = 1"),
            (2, "update {t} set v = 22 where id = 2"),
            (1, SELECT_SECOND),
            (2, SELECT_FIRST),
            (1, "commit"),
            (2, "commit"),
        ],
        has_anomaly: |trace| {
            let saw = |session, row| {
                trace
                    .select_results(session)
                    .any(|rows| rows.contains(&row))
            };
            trace.has_committed(&[1, 2]) && saw(1, (2, 22)) && saw(2, (1, 11))
        },
    },
    Case {
        anomaly: "OTV",
        title: "a transaction sees the writes of another one, and then they vanish",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 11 where id = 1"),
            (1, "update {t} set v = 19 where id = 2"),
            (2, "update {t} set v = 12 where id = 1"),
            (1, "commit"),
            (3, SELECT_ALL),
            (2, "update {t} set v = 18 where id = 2"),
            (3, SELECT_ALL),
            (2, "commit"),
            (3, SELECT_ALL),
            (3, "commit"),
        ],
        has_anomaly: |trace| {
            // Rank each row version by the transaction that wrote it. OTV (observed transaction
            // vanishes) occurs if a later read returns a version of an earlier writer.
            let age = |row: &(i64, i64)| match row {
                (1, 12) | (2, 18) => 2,
                (1, 11) | (2, 19) => 1,
                _ => 0,
            };
            let ages: Vec<i64> = trace.select_results(3).flatten().map(age).collect();
            let regressions = ages.iter().scan(0, |newest, age| {
                *newest = *age.max(newest);
                Some(*newest > *age)
            });
            trace.has_committed(&[3]) && regressions.into_iter().any(|vanished| vanished)
        },
    },
    Case {
        anomaly: "PMP",
        title: "a row appears between two predicate reads",
        kind: CaseKind::Reads,
        steps: &[
            (1, "select id, v from {t} where v = 30"),
            (2, "insert into {t} (id, v) values (3, 30)"),
            (2, "commit"),
            (1, SELECT_LARGE),
            (1, "commit"),
        ],
        has_anomaly: |trace| {
            let has_row: Vec<bool> = trace
                .select_results(1)
                .map(|rows| !rows.is_empty())
                .collect();
            trace.has_committed(&[1, 2]) && has_row == [false, true]
        },
    },
    Case {
        anomaly: "PMP",
        title: "rows survive a predicate delete that matches them",
        kind: CaseKind::Writes,
        steps: &[
            (1, "update {t} set v = v + 10"),
            (2, "select id, v from {t} where v = 20"),
            (2, "delete from {t} where v = 20"),
            (1, "commit"),
            (2, "select id, v from {t} where v = 20"),
            (2, "commit"),
        ],
        has_anomaly: |trace| {
            let after = trace
                .select_results(2)
                .last()
                .is_some_and(|rows| !rows.is_empty());
            trace.has_committed(&[1, 2]) && after
        },
    },
    Case {
        anomaly: "P4",
        title: "two transactions read a row, and both change it",
        kind: CaseKind::Reads,
        steps: &[
            (1, SELECT_FIRST),
            (2, SELECT_FIRST),
            (1, "update {t} set v = 11 where id = 1"),
            (2, "update {t} set v = 12 where id = 1"),
            (1, "commit"),
            (2, "commit"),
        ],
        has_anomaly: |trace| {
            let saw_first = |session| {
                trace
                    .select_results(session)
                    .any(|rows| rows.contains(&(1, 10)))
            };
            trace.has_committed(&[1, 2]) && saw_first(1) && saw_first(2)
        },
    },
    Case {
        anomaly: "G-single",
        title: "a transaction sees only some writes of another one",
        kind: CaseKind::Reads,
        steps: &[
            (1, SELECT_FIRST),
            (2, SELECT_ALL),
            (2, "update {t} set v = 12 where id = 1"),
            (2, "update {t} set v = 18 where id = 2"),
            (2, "commit"),
            (1, SELECT_SECOND),
            (1, "commit"),
        ],
        has_anomaly: |trace| {
            let saw = |row| trace.select_results(1).any(|rows| rows.contains(&row));
            trace.has_committed(&[1, 2]) && saw((1, 10)) && saw((2, 18))
        },
    },
    Case {
        anomaly: "G-single",
        title: "predicate reads find a row both before and after another transaction changes it",
        kind: CaseKind::Reads,
        steps: &[
            (1, "select id, v from {t} where v = 10"),
            (2, "update {t} set v = 12 where v = 10"),
            (2, "commit"),
            (1, "select id, v from {t} where v = 12"),
            (1, "commit"),
        ],
        has_anomaly: |trace| {
            trace.has_committed(&[1, 2]) && trace.select_results(1).all(|rows| !rows.is_empty())
        },
    },
    Case {
        anomaly: "G-single",
        title: "one predicate read misses a new row, and the next one finds it",
        kind: CaseKind::Phantom,
        steps: &[
            (1, "select id, v from {t} where v >= 10 order by id"),
            (2, "insert into {t} (id, v) values (3, 30)"),
            (2, "commit"),
            (1, SELECT_LARGE),
            (1, "commit"),
        ],
        has_anomaly: |trace| {
            let has_row: Vec<bool> = trace
                .select_results(1)
                .map(|rows| rows.contains(&(3, 30)))
                .collect();
            trace.has_committed(&[1, 2]) && has_row == [false, true]
        },
    },
    Case {
        anomaly: "G-single",
        title: "a predicate delete sees newer rows than the reads before it",
        kind: CaseKind::Writes,
        steps: &[
            (1, SELECT_FIRST),
            (2, SELECT_ALL),
            (2, "update {t} set v = 12 where id = 1"),
            (2, "update {t} set v = 18 where id = 2"),
            (2, "commit"),
            (1, "delete from {t} where v = 20"),
            (1, "commit"),
        ],
        has_anomaly: |trace| {
            let saw_old = trace.select_results(1).any(|rows| rows.contains(&(1, 10)));
            trace.has_committed(&[1, 2]) && saw_old && trace.last.contains(&(2, 18))
        },
    },
    Case {
        anomaly: "G2-item",
        title: "two transactions read both rows, and each changes a different one",
        kind: CaseKind::Reads,
        steps: &[
            (1, SELECT_ALL),
            (2, SELECT_ALL),
            (1, "update {t} set v = 11 where id = 1"),
            (2, "update {t} set v = 21 where id = 2"),
            (1, "commit"),
            (2, "commit"),
        ],
        has_anomaly: |trace| {
            let saw_first = |session| {
                trace
                    .select_results(session)
                    .any(|rows| rows == [(1, 10), (2, 20)])
            };
            trace.has_committed(&[1, 2]) && saw_first(1) && saw_first(2)
        },
    },
    Case {
        anomaly: "G2",
        title: "two transactions find no matching row, and each inserts one",
        kind: CaseKind::Reads,
        steps: &[
            (1, SELECT_LARGE),
            (2, SELECT_LARGE),
            (1, "insert into {t} (id, v) values (3, 30)"),
            (2, "insert into {t} (id, v) values (4, 42)"),
            (1, "commit"),
            (2, "commit"),
        ],
        has_anomaly: |trace| {
            let saw_no_rows = |session| trace.select_results(session).any(<[(i64, i64)]>::is_empty);
            trace.has_committed(&[1, 2]) && saw_no_rows(1) && saw_no_rows(2)
        },
    },
    Case {
        anomaly: "G2",
        title: "a read-only transaction sees the second of two transactions, but not the first",
        kind: CaseKind::Reads,
        steps: &[
            (1, SELECT_ALL),
            (2, "update {t} set v = v + 5 where id = 2"),
            (2, "commit"),
            (3, SELECT_ALL),
            (3, "commit"),
            (1, "update {t} set v = 0 where id = 1"),
            (1, "commit"),
        ],
        has_anomaly: |trace| {
            let saw = |session, row| {
                trace
                    .select_results(session)
                    .any(|rows| rows.contains(&row))
            };
            // T1 missed T2's write and T3 saw it, but T3 missed T1's write: a cycle.
            trace.has_committed(&[1, 2, 3]) && saw(1, (2, 20)) && saw(3, (2, 25)) && saw(3, (1, 10))
        },
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_column_has_a_case_that_ends_all_its_transactions() {
        let columns: BTreeSet<&str> = ANOMALIES.iter().map(|(column, _)| *column).collect();
        let cases: BTreeSet<&str> = CASES.iter().map(|case| case.anomaly).collect();
        assert_eq!(columns, cases);
        for case in CASES {
            let sessions: BTreeSet<usize> = case.steps.iter().map(|step| step.0).collect();
            for session in sessions {
                let last = case.steps.iter().rfind(|step| step.0 == session).unwrap();
                assert!(["commit", "rollback"].contains(&last.1), "{}", case.title);
            }
        }
    }
}
