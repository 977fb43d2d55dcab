//! Measures which anomalies the isolation levels of a SQL database prevent.
//!
//! | module | what it does |
//! |---|---|
//! | `cases` | the anomalies, each with the statements of two or three sessions |
//! | `script` | plays a case, and distinguishes lock waits from delays |
//! | `trace` | the record of one execution of a case |
//! | `load` | searches for the same anomalies with random transactions of many clients |
//! | `table` | renders the result as a table for the terminal |
//! | `page` | renders the result as an HTML page, with every statement |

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
pub(crate) use page::write_report;
use script::CaseRunner;
use trace::Trace;

/// The timeout for checking whether a SQLite file is empty.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The test stops once this many cases of one isolation level have had a statement that got no
/// response, because each such case takes seconds to time out.
const UNANSWERED_MAX: usize = 3;

/// Whether a level prevents an anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Protection {
    Prevented,
    Possible,
    /// Prevented unless a transaction does a predicate write.
    ForReads,
    /// Prevented in some cases only.
    Partly,
    /// Prevented in every scripted case, and found under load.
    FoundUnderLoad,
    /// At least one case of this anomaly is undecided, and no other case showed the anomaly.
    Unknown,
}

/// The result of one case at one level.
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

/// The results of one isolation level, which form one row of the result table.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct LevelResult {
    pub(crate) level: String,
    begin: Vec<String>,
    anomalies: BTreeMap<&'static str, Protection>,
    cases: Vec<PlayedCase>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    load: Vec<load::LoadRun>,
}

/// Whether a database's level gives the guarantees of a standard level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Expectation {
    Holds,
    /// The level allows the named anomaly, which the standard level forbids.
    Broken(String),
    /// The comparison is inconclusive, because a relevant scripted case or load run is undecided.
    Open,
}

/// The results for all levels of a database.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct IsolationResult {
    pub(crate) database: String,
    /// The name of the SQL table that the scripted cases use.
    table: String,
    pub(crate) levels: Vec<LevelResult>,
    /// Why the test stopped early, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) stopped: Option<String>,
}

/// The database and the levels to test.
#[derive(Debug)]
pub(crate) struct IsolationTest {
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

impl IsolationTest {
    /// Runs the scripted cases, and the load if there is one, at each level. Fills in `result`, and
    /// calls `on_level_done` as each level is finished. Drops the table at the end.
    ///
    /// # Errors
    /// If no session can be opened, or the table cannot be created.
    pub(crate) async fn run_all_levels(
        &self,
        result: &mut IsolationResult,
        on_level_done: impl Fn(&IsolationResult, usize),
    ) -> Result<(), Reason> {
        let mut runner = CaseRunner::open(&self.database, &self.table).await?;
        let version = runner
            .run_admin_statement(self.database.version_query())
            .await;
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
        let played = self.play_levels(&mut runner, result, |result, index| {
            if is_last {
                on_level_done(result, index);
            }
        });
        played.await?;
        runner.run_admin_statement("drop table {t}").await?;
        self.created.release();
        drop(runner);
        // An interrupted load cannot drop its own tables.
        for name in self
            .load
            .iter()
            .flat_map(|load| RunningDatabase::table_names(&load.tables))
        {
            self.created.reserve(&self.database, &name).await?;
        }
        // Some databases allow only one process to open their files.
        self.database.close().await;
        let Some(load) = &self.load else {
            return Ok(());
        };
        for (index, level) in self.levels.iter().enumerate() {
            if let Some(row) = result.levels.get_mut(index) {
                let outcome = load.run_workloads(level, &mut row.load).await;
                row.classify_anomalies();
                // A load run drops its own tables, so a table that still exists belongs to another
                // program and must not be dropped.
                outcome.inspect_err(|_| self.created.release())?;
            }
            on_level_done(result, index);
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
            .filter(|path| self.is_new_file && path.exists());
        // Another run or program may have begun to use the file.
        let is_unused = file.is_some() && {
            let objects = self.database.run("select name from sqlite_master");
            matches!(timeout(INSPECT_TIMEOUT, objects).await, Ok(Ok(rows)) if rows.is_empty())
        };
        self.database.close().await;
        if let Some(file) = file.filter(|_| is_unused) {
            // An empty file that remains does no harm.
            let _ = std::fs::remove_file(file);
        }
        remaining
    }

    async fn play_levels(
        &self,
        runner: &mut CaseRunner<'_>,
        result: &mut IsolationResult,
        on_level_done: impl Fn(&IsolationResult, usize),
    ) -> Result<(), Reason> {
        for (index, level) in self.levels.iter().enumerate() {
            result.levels.push(LevelResult {
                level: level.name.clone(),
                begin: level.begin.clone(),
                ..LevelResult::default()
            });
            for case in CASES {
                let played = play_case(runner, level, case).await?;
                let unanswered_reason = played.unanswered_reason();
                if let Some(row) = result.levels.last_mut() {
                    row.cases.push(played);
                    row.classify_anomalies();
                    let unanswered = row
                        .cases
                        .iter()
                        .filter(|case| case.unanswered_reason().is_some());
                    if let Some(reason) =
                        unanswered_reason.filter(|_| unanswered.count() >= UNANSWERED_MAX)
                    {
                        return Err(Reason::new("no-answer", reason));
                    }
                }
            }
            on_level_done(result, index);
        }
        Ok(())
    }
}

async fn play_case(
    runner: &mut CaseRunner<'_>,
    level: &SqlLevel,
    case: &'static Case,
) -> Result<PlayedCase, Reason> {
    let (trace, unclear) = runner.play_until_decided(level, case).await?;
    let occurred = (case.has_anomaly)(&trace);
    Ok(PlayedCase {
        anomaly: case.anomaly,
        title: case.title,
        kind: case.kind,
        occurred: unclear.is_none().then_some(occurred),
        unclear,
        trace,
    })
}

impl PlayedCase {
    /// Why the case is undecided, if the cause is an unanswered statement.
    fn unanswered_reason(&self) -> Option<String> {
        self.trace
            .unanswered_reason()
            .filter(|_| self.occurred.is_none())
    }
}

impl Protection {
    /// Decides whether an anomaly is prevented, from the results of its scripted cases and from
    /// whether a load run found it. It counts as prevented only if every case was decided.
    fn from_cases<'a>(cases: impl Iterator<Item = &'a PlayedCase>, found_under_load: bool) -> Self {
        let (writes, reads): (Vec<_>, Vec<_>) =
            cases.partition(|case| case.kind == CaseKind::Writes);
        let has =
            |cases: &[&PlayedCase], outcome| cases.iter().any(|case| case.occurred == outcome);
        if has(&reads, Some(true)) || has(&writes, Some(true)) {
            return match has(&reads, Some(false)) {
                false => Self::Possible,
                true if has(&reads, Some(true)) || has(&reads, None) => Self::Partly,
                true => Self::ForReads,
            };
        }
        match (has(&reads, None) || has(&writes, None), found_under_load) {
            (false, false) => Self::Prevented,
            (false, true) => Self::FoundUnderLoad,
            (true, false) => Self::Unknown,
            (true, true) => Self::Possible,
        }
    }
}

impl LevelResult {
    /// Records whether this level prevents each anomaly, for those anomalies whose scripted cases
    /// have all been played.
    fn classify_anomalies(&mut self) {
        for (anomaly, _) in ANOMALIES {
            let played = self.cases.iter().filter(|case| case.anomaly == anomaly);
            let scripted = CASES.iter().filter(|case| case.anomaly == anomaly);
            if played.clone().count() < scripted.count() {
                continue;
            }
            let is_under_load = self.load.iter().any(|run| run.found.contains(&anomaly));
            let protection = Protection::from_cases(played, is_under_load);
            self.anomalies.insert(anomaly, protection);
        }
    }

    /// Whether the result for any anomaly, or of any load run, is undecided at this level.
    pub(crate) fn is_undecided(&self) -> bool {
        self.anomalies
            .values()
            .any(|protection| *protection == Protection::Unknown)
            || self.load.iter().any(|run| run.unclear.is_some())
    }

    /// Notes that explain each undecided case or load run, and list anomalies that the table does
    /// not show.
    pub(crate) fn explanatory_notes(&self) -> Vec<String> {
        let mut undecided: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for case in &self.cases {
            if let Some(reason) = &case.unclear {
                undecided.entry(reason).or_default().insert(case.anomaly);
            }
        }
        let undecided = undecided.into_iter().map(|(reason, anomalies)| {
            let names: Vec<&str> = anomalies.into_iter().collect();
            format!("{}, {}: {reason}", self.level, names.join(" "))
        });
        let undecided_runs = self.load.iter().filter_map(|run| {
            let reason = run.unclear.as_ref()?;
            Some(format!("{} under {}: {reason}", self.level, run.workload))
        });
        let unlisted = self.load.iter().filter(|run| run.found.is_empty());
        let unlisted = unlisted.flat_map(|run| {
            let place = format!("{} under {}", self.level, run.workload);
            (run.other_anomalies.iter()).map(move |name| format!("{place}: found {name}"))
        });
        undecided.chain(undecided_runs).chain(unlisted).collect()
    }

    /// Checks that this level prevents every anomaly that the standard level `level` forbids.
    pub(crate) fn compare_with_level(&self, level: &str) -> Expectation {
        let forbids = |name: &str| stance(tabled(level), name) == Some(LevelStance::Forbids);
        // Repeatable read (Adya's PL-2.99) forbids G-single only for reads of single items, not for
        // predicate reads.
        let permits_phantoms = tabled(level) == "repeatable-read";
        let mut is_undecided = self.cases.iter().all(|case| case.occurred.is_none());
        // Each session of a case runs only one transaction, so session order adds no constraint,
        // and a level is equivalent to its strong-session variant.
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
                Protection::Unknown => is_undecided = true,
                _ => return Expectation::Broken((*anomaly).to_owned()),
            }
        }
        // Load runs are checked for serializability, so the level `serializable` forbids every
        // anomaly that they report.
        let mut others = self.load.iter().flat_map(|run| &run.other_anomalies);
        if let Some(anomaly) = others.find(|name| level == "serializable" || forbids(name)) {
            return Expectation::Broken(anomaly.clone());
        }
        match is_undecided || self.load.iter().any(|run| run.unclear.is_some()) {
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
        level.classify_anomalies();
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
