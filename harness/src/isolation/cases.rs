//! The scripted cases: who asks what after whom, and when that shows an anomaly.
//!
//! They are those of Hermitage (Kleppmann, 2014), whose names the columns have. Every case begins with
//! the rows (1, 10) and (2, 20) in a table `t (id, v)`.

use super::trace::Trace;

/// What the transactions of a case do, since some levels keep readers apart from writers only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CaseKind {
    Reads,
    /// The anomaly needs a write by a condition.
    Writes,
    /// The anomaly needs a new row that matches a read by a condition, which repeatable read permits.
    Phantom,
}

pub(super) struct Case {
    pub(super) anomaly: &'static str,
    pub(super) title: &'static str,
    pub(super) kind: CaseKind,
    /// The session, and its statement. A transaction begins with its first one.
    pub(super) steps: &'static [(usize, &'static str)],
    /// Whether the anomaly occurred, by what the sessions saw.
    pub(super) shows: fn(&Trace) -> bool,
}

/// The columns of the table, each with the name that `tribunal explain` knows.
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

pub(super) const ALL: &str = "select id, v from {t} order by id";
const FIRST: &str = "select id, v from {t} where id = 1";
const SECOND: &str = "select id, v from {t} where id = 2";
const BIG: &str = "select id, v from {t} where v >= 30 order by id";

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
        shows: |t| {
            let mixed = [[(1, 11), (2, 22)], [(1, 12), (2, 21)]];
            t.committed(&[1, 2]) && mixed.iter().any(|rows| t.last == *rows)
        },
    },
    Case {
        anomaly: "G1a",
        title: "a transaction reads what another one then takes back",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 101 where id = 1"),
            (2, ALL),
            (1, "rollback"),
            (2, ALL),
            (2, "commit"),
        ],
        shows: |t| t.committed(&[2]) && t.reads(2).any(|rows| rows.contains(&(1, 101))),
    },
    Case {
        anomaly: "G1b",
        title: "a transaction reads what another one overwrites before it commits",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 101 where id = 1"),
            (2, ALL),
            (1, "update {t} set v = 11 where id = 1"),
            (1, "commit"),
            (2, ALL),
            (2, "commit"),
        ],
        shows: |t| t.committed(&[1, 2]) && t.reads(2).any(|rows| rows.contains(&(1, 101))),
    },
    Case {
        anomaly: "G1c",
        title: "two transactions read from each other",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 11 where id = 1"),
            (2, "update {t} set v = 22 where id = 2"),
            (1, SECOND),
            (2, FIRST),
            (1, "commit"),
            (2, "commit"),
        ],
        shows: |t| {
            let saw = |session, row| t.reads(session).any(|rows| rows.contains(&row));
            t.committed(&[1, 2]) && saw(1, (2, 22)) && saw(2, (1, 11))
        },
    },
    Case {
        anomaly: "OTV",
        title: "what a transaction has seen of another one vanishes again",
        kind: CaseKind::Reads,
        steps: &[
            (1, "update {t} set v = 11 where id = 1"),
            (1, "update {t} set v = 19 where id = 2"),
            (2, "update {t} set v = 12 where id = 1"),
            (1, "commit"),
            (3, ALL),
            (2, "update {t} set v = 18 where id = 2"),
            (3, ALL),
            (2, "commit"),
            (3, ALL),
            (3, "commit"),
        ],
        shows: |t| {
            // The first transaction is seen before the second, in each row.
            let age = |row: &(i64, i64)| match row {
                (1, 12) | (2, 18) => 2,
                (1, 11) | (2, 19) => 1,
                _ => 0,
            };
            let ages: Vec<i64> = t.reads(3).flatten().map(age).collect();
            let seen = ages.iter().scan(0, |most, age| {
                *most = *age.max(most);
                Some(*most > *age)
            });
            t.committed(&[3]) && seen.into_iter().any(|vanished| vanished)
        },
    },
    Case {
        anomaly: "PMP",
        title: "a row appears between two selects by a condition",
        kind: CaseKind::Reads,
        steps: &[
            (1, "select id, v from {t} where v = 30"),
            (2, "insert into {t} (id, v) values (3, 30)"),
            (2, "commit"),
            (1, BIG),
            (1, "commit"),
        ],
        shows: |t| {
            let found: Vec<bool> = t.reads(1).map(|rows| !rows.is_empty()).collect();
            t.committed(&[1, 2]) && found == [false, true]
        },
    },
    Case {
        anomaly: "PMP",
        title: "rows that a delete by a condition should have removed are still there",
        kind: CaseKind::Writes,
        steps: &[
            (1, "update {t} set v = v + 10"),
            (2, "select id, v from {t} where v = 20"),
            (2, "delete from {t} where v = 20"),
            (1, "commit"),
            (2, "select id, v from {t} where v = 20"),
            (2, "commit"),
        ],
        shows: |t| {
            let after = t.reads(2).last().is_some_and(|rows| !rows.is_empty());
            t.committed(&[1, 2]) && after
        },
    },
    Case {
        anomaly: "P4",
        title: "two transactions read a row, and both change it",
        kind: CaseKind::Reads,
        steps: &[
            (1, FIRST),
            (2, FIRST),
            (1, "update {t} set v = 11 where id = 1"),
            (2, "update {t} set v = 12 where id = 1"),
            (1, "commit"),
            (2, "commit"),
        ],
        shows: |t| {
            let saw_first = |session| t.reads(session).any(|rows| rows.contains(&(1, 10)));
            t.committed(&[1, 2]) && saw_first(1) && saw_first(2)
        },
    },
    Case {
        anomaly: "G-single",
        title: "a transaction sees one half of another one",
        kind: CaseKind::Reads,
        steps: &[
            (1, FIRST),
            (2, ALL),
            (2, "update {t} set v = 12 where id = 1"),
            (2, "update {t} set v = 18 where id = 2"),
            (2, "commit"),
            (1, SECOND),
            (1, "commit"),
        ],
        shows: |t| {
            let saw = |row| t.reads(1).any(|rows| rows.contains(&row));
            t.committed(&[1, 2]) && saw((1, 10)) && saw((2, 18))
        },
    },
    Case {
        anomaly: "G-single",
        title: "a transaction finds a row by a condition before and after another one changed it",
        kind: CaseKind::Reads,
        steps: &[
            (1, "select id, v from {t} where v = 10"),
            (2, "update {t} set v = 12 where v = 10"),
            (2, "commit"),
            (1, "select id, v from {t} where v = 12"),
            (1, "commit"),
        ],
        shows: |t| t.committed(&[1, 2]) && t.reads(1).all(|rows| !rows.is_empty()),
    },
    Case {
        anomaly: "G-single",
        title: "a transaction overlooks a new row by one condition, and finds it by another",
        kind: CaseKind::Phantom,
        steps: &[
            (1, "select id, v from {t} where v >= 10 order by id"),
            (2, "insert into {t} (id, v) values (3, 30)"),
            (2, "commit"),
            (1, BIG),
            (1, "commit"),
        ],
        shows: |t| {
            let found: Vec<bool> = t.reads(1).map(|rows| rows.contains(&(3, 30))).collect();
            t.committed(&[1, 2]) && found == [false, true]
        },
    },
    Case {
        anomaly: "G-single",
        title: "a delete by a condition goes by newer rows than the reads before it",
        kind: CaseKind::Writes,
        steps: &[
            (1, FIRST),
            (2, ALL),
            (2, "update {t} set v = 12 where id = 1"),
            (2, "update {t} set v = 18 where id = 2"),
            (2, "commit"),
            (1, "delete from {t} where v = 20"),
            (1, "commit"),
        ],
        shows: |t| {
            let saw_old = t.reads(1).any(|rows| rows.contains(&(1, 10)));
            t.committed(&[1, 2]) && saw_old && t.last.contains(&(2, 18))
        },
    },
    Case {
        anomaly: "G2-item",
        title: "two transactions read both rows, and each changes another one",
        kind: CaseKind::Reads,
        steps: &[
            (1, ALL),
            (2, ALL),
            (1, "update {t} set v = 11 where id = 1"),
            (2, "update {t} set v = 21 where id = 2"),
            (1, "commit"),
            (2, "commit"),
        ],
        shows: |t| {
            let saw_first = |session| t.reads(session).any(|rows| rows == [(1, 10), (2, 20)]);
            t.committed(&[1, 2]) && saw_first(1) && saw_first(2)
        },
    },
    Case {
        anomaly: "G2",
        title: "two transactions find no row by a condition, and each inserts one",
        kind: CaseKind::Reads,
        steps: &[
            (1, BIG),
            (2, BIG),
            (1, "insert into {t} (id, v) values (3, 30)"),
            (2, "insert into {t} (id, v) values (4, 42)"),
            (1, "commit"),
            (2, "commit"),
        ],
        shows: |t| {
            let none = |session| t.reads(session).any(<[(i64, i64)]>::is_empty);
            t.committed(&[1, 2]) && none(1) && none(2)
        },
    },
    Case {
        anomaly: "G2",
        title: "a transaction that only reads sees the second of two before the first",
        kind: CaseKind::Reads,
        steps: &[
            (1, ALL),
            (2, "update {t} set v = v + 5 where id = 2"),
            (2, "commit"),
            (3, ALL),
            (3, "commit"),
            (1, "update {t} set v = 0 where id = 1"),
            (1, "commit"),
        ],
        shows: |t| {
            let saw = |session, row| t.reads(session).any(|rows| rows.contains(&row));
            // The reader saw the second, which the first overlooked, but not the first.
            t.committed(&[1, 2, 3]) && saw(1, (2, 20)) && saw(3, (2, 25)) && saw(3, (1, 10))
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
