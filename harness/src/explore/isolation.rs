//! Measures which anomalies each isolation level of `database` shows, and compares them with the
//! textbook (Adya 1999; Berenson et al. 1995; Bailis et al. 2013).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde_json::json;
use tribunal_checkers::{Budget, forbids};
use tribunal_targets::reference::database;

use super::Case;

/// The isolation levels, the weakest first.
pub const LEVELS: [&str; 6] = [
    "read-uncommitted",
    "read-committed",
    "read-atomic",
    "snapshot-isolation",
    "serializable",
    "strict-serializable",
];

/// The anomalies that have a column in the matrix, each with its usual name in the literature.
pub const ANOMALIES: [(&str, &str); 8] = [
    ("G0", "dirty write"),
    ("G1a", "dirty read"),
    ("G1b", "intermediate read"),
    ("G1c", "circular reads"),
    ("fractured-read", "fractured read"),
    ("lost-update", "lost update"),
    ("G2-item", "write skew"),
    ("G-single-realtime", "stale read"),
];

/// Whether a level forbids an anomaly, given that each client stays at one node.
pub fn is_forbidden(level: &str, anomaly: &str) -> bool {
    let level = match level {
        "strict-serializable" => level.to_owned(),
        _ => format!("strong-session-{level}"),
    };
    forbids(&level, anomaly) != Some(false)
}

/// The workloads to run, each with the checkers that report its anomalies.
const WORKLOADS: [(&str, &[&str]); 2] = [
    ("list-append", &["list-append"]),
    ("rw-register", &["rw-register", "read-atomic"]),
];

/// The number of schedules that showed each anomaly, per level.
#[derive(Clone, Debug, Default)]
pub struct AnomalyMatrix {
    /// Schedules for each level.
    pub schedules: u64,
    seen: BTreeMap<(&'static str, String), u64>,
}

impl AnomalyMatrix {
    /// Runs `schedules` schedules of each workload at each level.
    pub fn measure(schedules: u64) -> anyhow::Result<Self> {
        let mut matrix = Self {
            schedules: schedules * WORKLOADS.len() as u64,
            ..Self::default()
        };
        for level in LEVELS {
            for (workload, checkers) in WORKLOADS {
                let workload = tribunal_workloads::find(workload);
                let Some(workload) = workload else { continue };
                let mut case = Case::new(&database::TARGET, workload);
                // Many clients and slow steps make transactions overlap. Many keys keep conflicts
                // rare, so that most transactions commit.
                case.options = json!({ "level": level, "step_ms": 3 });
                case.load = json!({ "keys": 8 });
                (case.nodes, case.clients, case.rate) = (2, 10, 400.0);
                for seed in 0..schedules {
                    for name in find_anomalies(&case, seed, checkers)? {
                        *matrix.seen.entry((level, name)).or_default() += 1;
                    }
                }
            }
        }
        Ok(matrix)
    }

    /// How many schedules showed an anomaly at a level.
    pub fn seen(&self, level: &'static str, anomaly: &str) -> u64 {
        let seen = self.seen.get(&(level, anomaly.to_owned()));
        seen.copied().unwrap_or_default()
    }

    /// The pairs of level and anomaly for which the anomaly was seen although the level forbids it.
    /// Includes anomalies that have no column in the matrix.
    pub fn forbidden(&self) -> Vec<(&'static str, &str)> {
        let seen = self
            .seen
            .keys()
            .map(|(level, name)| (*level, name.as_str()));
        seen.filter(|(level, name)| is_forbidden(level, name))
            .collect()
    }
}

/// The anomalies of one schedule, whether or not the level permits them.
fn find_anomalies(case: &Case, seed: u64, checkers: &[&str]) -> anyhow::Result<BTreeSet<String>> {
    let mut record = case.explore(seed)?;
    // Without an assumed level, the checkers report permitted anomalies, too.
    record.assume.isolation = None;
    Ok(checkers
        .iter()
        .filter_map(|name| tribunal_checkers::find(name))
        .flat_map(|checker| checker.check(&record, Budget::default()).anomalies)
        .map(|listed| listed.anomaly.name)
        .collect())
}

impl fmt::Display for AnomalyMatrix {
    /// Prints how many schedules showed each anomaly at each level, and whether it is permitted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:20}", "")?;
        for (_, title) in ANOMALIES {
            write!(f, " {title:>18}")?;
        }
        for level in LEVELS {
            write!(f, "\n{level:20}")?;
            for (anomaly, _) in ANOMALIES {
                let rule = match is_forbidden(level, anomaly) {
                    true => "forbidden",
                    false => "permitted",
                };
                let cell = format!("{} {rule}", self.seen(level, anomaly));
                write!(f, " {cell:>18}")?;
            }
        }
        write!(
            f,
            "\neach cell counts the schedules with that anomaly, out of {}",
            self.schedules
        )
    }
}
