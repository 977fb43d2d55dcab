//! What the isolation levels of a SQL database really prevent.
//!
//! | module | what it does |
//! |---|---|
//! | `cases` | the anomalies, each with the statements of two or three sessions |
//! | `script` | plays a case, and tells lock waits from delays |
//! | `trace` | the record of one play |
//! | `load` | looks for the same anomalies with random transactions of many clients |
//! | `table` | the result as a table in a terminal |
//! | `page` | the same as a page, with every statement |

mod cases;
mod load;
mod page;
mod script;
mod table;
mod trace;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Serialize;
use tokio::time::timeout;
use tribunal_checkers::{LevelStance, stance, tabled};
use tribunal_results::Reason;
use tribunal_targets::systems::database::{OwnedTables, RunningDatabase, SqlDatabase, SqlLevel};

use cases::{ANOMALIES, CASES, Case, CaseKind};
pub(crate) use load::Load;
pub(crate) use page::write as write_page;
use script::Stage;
use trace::Trace;

/// The limit for finding out whether a SQLite file is empty.
const INSPECT_WITHIN: Duration = Duration::from_secs(3);

/// After so many cases in which a session got no answer, the rest is not tried. Each takes seconds.
const SILENT_MAX: usize = 3;

/// Whether a level prevents an anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Protection {
    Prevented,
    Possible,
    /// Only where the transactions write nothing by a condition.
    ForReads,
    /// In some cases.
    Partly,
    /// Prevented in every scripted case, and found under load.
    FoundUnderLoad,
    /// A case is undecided, and no other showed the anomaly.
    Unknown,
}

/// A case at a level.
#[derive(Clone, Debug, Serialize)]
struct PlayedCase {
    anomaly: &'static str,
    title: &'static str,
    #[serde(skip)]
    kind: CaseKind,
    /// Whether the anomaly occurred; `None` if that is undecided.
    occurred: Option<bool>,
    /// Why it is undecided.
    #[serde(skip_serializing_if = "Option::is_none")]
    unclear: Option<String>,
    #[serde(flatten)]
    trace: Trace,
}

/// A row of the table.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct LevelResult {
    pub(crate) level: String,
    begin: Vec<String>,
    anomalies: BTreeMap<&'static str, Protection>,
    cases: Vec<PlayedCase>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    load: Vec<load::LoadRun>,
}

/// Whether a level keeps what another one promises.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Expectation {
    Holds,
    /// It allows this anomaly.
    Broken(String),
    /// Something is undecided.
    Open,
}

/// What was found out about a database.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct IsolationResult {
    pub(crate) database: String,
    /// The table of the scripted cases.
    table: String,
    pub(crate) levels: Vec<LevelResult>,
    /// Why it is not complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stopped: Option<String>,
}

/// What is asked of a database.
#[derive(Debug)]
pub(crate) struct IsolationQuestion {
    pub(crate) database: SqlDatabase,
    pub(crate) name: Option<String>,
    pub(crate) levels: Vec<SqlLevel>,
    pub(crate) load: Option<Load>,
    /// The name of the table, which must not exist.
    pub(crate) table: String,
    /// The tables that `clean_up` may drop.
    pub(crate) created: OwnedTables,
    /// Whether the database is a SQLite file that did not exist at the start.
    pub(crate) is_new_file: bool,
}

impl IsolationQuestion {
    /// Plays all cases, and shows each level when it is done. The table is dropped again.
    ///
    /// # Errors
    /// There is no session, or no table can be created.
    pub(crate) async fn answer(
        &self,
        result: &mut IsolationResult,
        show: impl Fn(&IsolationResult, usize),
    ) -> Result<(), Reason> {
        let mut stage = Stage::open(&self.database, &self.table).await?;
        let version = stage.run(self.database.version_query()).await;
        let version = version
            .ok()
            .and_then(|rows| rows.into_iter().flatten().flatten().next());
        let version = self
            .name
            .clone()
            .or(version.as_deref().map(table::short_version));
        result.database = version.unwrap_or_else(|| "the database".to_owned());
        result.table.clone_from(&self.table);
        let columns = "id integer not null primary key, v integer";
        self.created
            .create(&self.database, &self.table, columns)
            .await?;
        let is_last = self.load.is_none();
        let played = self.play(&mut stage, result, |result, at| {
            if is_last {
                show(result, at);
            }
        });
        played.await?;
        stage.run("drop table {t}").await?;
        self.created.release();
        drop(stage);
        // An interrupted load cannot drop its own tables.
        for name in self
            .load
            .iter()
            .flat_map(|load| RunningDatabase::table_names(&load.tables))
        {
            self.created.reserve(&self.database, &name).await?;
        }
        // Only one program may have the files of some databases.
        self.database.close().await;
        let Some(load) = &self.load else {
            return Ok(());
        };
        for (at, level) in self.levels.iter().enumerate() {
            if let Some(row) = result.levels.get_mut(at) {
                let outcome = load.run(level, &mut row.load).await;
                row.conclude();
                // A run drops the tables that it created. Any other belongs to somebody else.
                outcome.inspect_err(|_| self.created.release())?;
            }
            show(result, at);
        }
        self.created.release();
        Ok(())
    }

    /// Drops the tables that an interruption or an error left, and removes a SQLite file that this
    /// run created. Returns the tables that may remain.
    pub(crate) async fn clean_up(&self) -> Vec<String> {
        let remaining = self.created.drop_all(&self.database).await;
        let file = self
            .database
            .file()
            .filter(|it| self.is_new_file && it.exists());
        // Another run or program may have begun to use the file.
        let is_unused = file.is_some() && {
            let objects = self.database.run("select name from sqlite_master");
            matches!(timeout(INSPECT_WITHIN, objects).await, Ok(Ok(rows)) if rows.is_empty())
        };
        self.database.close().await;
        if let Some(file) = file.filter(|_| is_unused) {
            // An empty file that remains does no harm.
            let _ = std::fs::remove_file(file);
        }
        remaining
    }

    async fn play(
        &self,
        stage: &mut Stage<'_>,
        result: &mut IsolationResult,
        show: impl Fn(&IsolationResult, usize),
    ) -> Result<(), Reason> {
        for (at, level) in self.levels.iter().enumerate() {
            result.levels.push(LevelResult {
                level: level.name.clone(),
                begin: level.begin.clone(),
                ..LevelResult::default()
            });
            for case in CASES {
                let played = played(stage, level, case).await?;
                let silence = played.silence();
                if let Some(row) = result.levels.last_mut() {
                    row.cases.push(played);
                    row.conclude();
                    let silent = row.cases.iter().filter(|case| case.silence().is_some());
                    if let Some(why) = silence.filter(|_| silent.count() >= SILENT_MAX) {
                        return Err(Reason::new("no-answer", why));
                    }
                }
            }
            show(result, at);
        }
        Ok(())
    }
}

async fn played(
    stage: &mut Stage<'_>,
    level: &SqlLevel,
    case: &'static Case,
) -> Result<PlayedCase, Reason> {
    let (trace, unclear) = stage.play(level, case).await?;
    let occurred = (case.shows)(&trace);
    Ok(PlayedCase {
        anomaly: case.anomaly,
        title: case.title,
        kind: case.kind,
        occurred: Some(occurred).filter(|_| unclear.is_none()),
        unclear,
        trace,
    })
}

impl PlayedCase {
    /// Why it is not known whether the anomaly can occur, if a session got no answer.
    fn silence(&self) -> Option<String> {
        self.trace.silence().filter(|_| self.occurred.is_none())
    }
}

impl Protection {
    /// Sums up the cases of one anomaly. It is prevented only if every case was decided.
    fn from_cases<'a>(cases: impl Iterator<Item = &'a PlayedCase>, is_under_load: bool) -> Self {
        let (writes, reads): (Vec<_>, Vec<_>) = cases.partition(|it| it.kind == CaseKind::Writes);
        let has = |cases: &[&PlayedCase], outcome| cases.iter().any(|it| it.occurred == outcome);
        if has(&reads, Some(true)) || has(&writes, Some(true)) {
            return match has(&reads, Some(false)) {
                false => Self::Possible,
                true if has(&reads, Some(true)) || has(&reads, None) => Self::Partly,
                true => Self::ForReads,
            };
        }
        match (has(&reads, None) || has(&writes, None), is_under_load) {
            (false, false) => Self::Prevented,
            (false, true) => Self::FoundUnderLoad,
            (true, false) => Self::Unknown,
            (true, true) => Self::Possible,
        }
    }
}

impl LevelResult {
    /// Sums the cases up for each anomaly.
    fn conclude(&mut self) {
        for (anomaly, _) in ANOMALIES {
            let those = self.cases.iter().filter(|case| case.anomaly == anomaly);
            let all = CASES.iter().filter(|case| case.anomaly == anomaly);
            if those.clone().count() < all.count() {
                continue;
            }
            let is_under_load = self.load.iter().any(|run| run.found.contains(&anomaly));
            let protection = Protection::from_cases(those, is_under_load);
            self.anomalies.insert(anomaly, protection);
        }
    }

    /// Whether a cell or a run under load is undecided.
    pub(crate) fn is_undecided(&self) -> bool {
        self.anomalies.values().any(|it| *it == Protection::Unknown)
            || self.load.iter().any(|run| run.unclear.is_some())
    }

    /// Why cases or runs under load are undecided, and findings that the table does not show.
    pub(crate) fn doubts(&self) -> Vec<String> {
        let mut untried: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for case in &self.cases {
            if let Some(why) = &case.unclear {
                untried.entry(why).or_default().insert(case.anomaly);
            }
        }
        let untried = untried.into_iter().map(|(why, anomalies)| {
            let names: Vec<&str> = anomalies.into_iter().collect();
            format!("{}, {}: {why}", self.level, names.join(" "))
        });
        let open = self.load.iter().filter_map(|run| {
            let why = run.unclear.as_ref()?;
            Some(format!("{} under {}: {why}", self.level, run.workload))
        });
        let unlisted = self.load.iter().filter(|run| run.found.is_empty());
        let unlisted = unlisted.flat_map(|run| {
            let place = format!("{} under {}", self.level, run.workload);
            (run.other_anomalies.iter()).map(move |name| format!("{place}: found {name}"))
        });
        untried.chain(open).chain(unlisted).collect()
    }

    /// Whether it prevents what a level of the checkers forbids.
    pub(crate) fn compare_with_level(&self, level: &str) -> Expectation {
        let forbids = |name: &str| stance(tabled(level), name) == Some(LevelStance::Forbids);
        // Adya's PL-2.99 forbids G-single only on items.
        let permits_phantoms = tabled(level) == "repeatable-read";
        let mut is_open = self.cases.iter().all(|case| case.occurred.is_none());
        // Each session of a case has one transaction, so the order of sessions adds nothing.
        let with_sessions = format!("strong-session-{level}");
        let forbids_case = |name: &str| {
            forbids(name) || stance(&with_sessions, name) == Some(LevelStance::Forbids)
        };
        for (anomaly, _) in ANOMALIES.iter().filter(|(_, name)| forbids_case(name)) {
            let cases = self.cases.iter().filter(|case| {
                case.anomaly == *anomaly && !(permits_phantoms && case.kind == CaseKind::Phantom)
            });
            let is_under_load = self.load.iter().any(|run| run.found.contains(anomaly));
            match Protection::from_cases(cases, is_under_load) {
                Protection::Prevented => {}
                Protection::Unknown => is_open = true,
                _ => return Expectation::Broken((*anomaly).to_owned()),
            }
        }
        // The load is judged for serializability, so that level forbids all that it finds.
        let mut others = self.load.iter().flat_map(|run| &run.other_anomalies);
        if let Some(anomaly) = others.find(|name| level == "serializable" || forbids(name)) {
            return Expectation::Broken(anomaly.clone());
        }
        match is_open || self.load.iter().any(|run| run.unclear.is_some()) {
            true => Expectation::Open,
            false => Expectation::Holds,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A level at which each case has the given outcome.
    fn level_with(outcome: impl Fn(&Case) -> Option<bool>) -> LevelResult {
        let cases = CASES.iter().map(|case| PlayedCase {
            anomaly: case.anomaly,
            title: case.title,
            kind: case.kind,
            occurred: outcome(case),
            unclear: None,
            trace: Trace::default(),
        });
        let mut level = LevelResult {
            cases: cases.collect(),
            ..LevelResult::default()
        };
        level.conclude();
        level
    }

    #[test]
    fn one_undecided_case_leaves_its_cell_undecided() {
        for undecided in CASES {
            let level = level_with(|case| (case.title != undecided.title).then_some(false));
            assert_eq!(level.anomalies[undecided.anomaly], Protection::Unknown);
            assert_eq!(level.compare_with_level("serializable"), Expectation::Open);
        }
    }

    #[test]
    fn an_undecided_case_hides_no_anomaly_and_matters_only_if_it_is_forbidden() {
        let level = level_with(|case| (case.kind == CaseKind::Writes).then_some(true));
        let broken = Expectation::Broken("PMP".into());
        assert_eq!(level.compare_with_level("serializable"), broken);
        let level = level_with(|case| (case.anomaly != "G2").then_some(false));
        assert_eq!(
            level.compare_with_level("read-committed"),
            Expectation::Holds
        );
    }

    #[test]
    fn repeatable_read_permits_read_skew_on_a_new_row() {
        let level = level_with(|case| Some(case.kind == CaseKind::Phantom));
        assert_eq!(level.anomalies["G-single"], Protection::Partly);
        assert_eq!(
            level.compare_with_level("repeatable-read"),
            Expectation::Holds
        );
        let broken = Expectation::Broken("G-single".into());
        assert_eq!(level.compare_with_level("snapshot-isolation"), broken);
    }

    #[test]
    fn an_anomaly_without_a_column_violates_serializability() {
        let mut level = level_with(|_| Some(false));
        level.load.push(load::LoadRun {
            other_anomalies: ["incompatible-order".to_owned()].into(),
            ..load::LoadRun::default()
        });
        let broken = Expectation::Broken("incompatible-order".into());
        assert_eq!(level.compare_with_level("serializable"), broken);
    }
}
