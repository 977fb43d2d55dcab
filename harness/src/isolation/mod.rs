//! What the isolation levels of a SQL database really prevent.
//!
//! | module | what it does |
//! |---|---|
//! | `cases` | the anomalies, each with the statements of two or three sessions |
//! | `script` | plays a case, and tells who waited for whom |
//! | `load` | looks for the same anomalies with random transactions of many clients |
//! | `table` | the result as a table in a terminal |
//! | `page` | the same as a page, with every statement |

mod cases;
mod load;
mod page;
mod script;
mod table;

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
use script::{Stage, Trace};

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
    /// No case could be played.
    Unknown,
}

/// A case at a level.
#[derive(Clone, Debug, Serialize)]
struct PlayedCase {
    anomaly: &'static str,
    title: &'static str,
    #[serde(skip)]
    kind: CaseKind,
    /// Whether the anomaly occurred; `None` if that could not be tried.
    occurred: Option<bool>,
    /// Why it could not be tried.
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
    /// Something could not be tried.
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
        let own = self.database.open().await?;
        let mut stage = Stage {
            database: &self.database,
            own,
            table: self.table.clone(),
        };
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
            let runs = load.run(level).await?;
            if let Some(row) = result.levels.get_mut(at) {
                row.load = runs;
                row.conclude();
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
    let trace = stage.play(level, case).await?;
    let occurred = (case.shows)(&trace);
    let unclear = match (trace.silence(), trace.refusal()) {
        _ if occurred => None,
        (Some(why), _) => Some(why),
        // A refusal prevents an anomaly only if the database knows the statements.
        (None, Some(_)) => stage.rehearse(level, case).await?,
        (None, None) => None,
    };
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

impl LevelResult {
    /// Sums the cases up for each anomaly.
    fn conclude(&mut self) {
        for (anomaly, _) in ANOMALIES {
            let those = self.cases.iter().filter(|case| case.anomaly == anomaly);
            let all = CASES.iter().filter(|case| case.anomaly == anomaly);
            if those.clone().count() < all.count() {
                continue;
            }
            let is_silent = |case: &PlayedCase| case.silence().is_some();
            let of = |kind| {
                let cases = those.clone().filter(move |case| case.kind == kind);
                cases
                    .filter_map(|case| case.occurred)
                    .collect::<Vec<bool>>()
            };
            let (reads, writes) = (of(CaseKind::Reads), of(CaseKind::Writes));
            let any = |cases: &[bool]| cases.contains(&true);
            let all = |cases: &[bool]| !cases.contains(&false);
            let is_under_load = self.load.iter().any(|run| run.found.contains(&anomaly));
            let protection = match (any(&reads), any(&writes)) {
                _ if reads.is_empty() || those.clone().any(is_silent) => Protection::Unknown,
                (false, true) => Protection::ForReads,
                (false, false) if is_under_load => Protection::FoundUnderLoad,
                (false, false) => Protection::Prevented,
                (true, _) if all(&reads) => Protection::Possible,
                _ => Protection::Partly,
            };
            self.anomalies.insert(anomaly, protection);
        }
    }

    /// What could not be tried, and what its runs under load leave open.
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
        untried.chain(open).collect()
    }

    /// Whether it prevents what a level of the checkers forbids.
    pub(crate) fn stands_to(&self, level: &str) -> Expectation {
        let forbidden = ANOMALIES
            .iter()
            .filter(|(_, name)| stance(tabled(level), name) == Some(LevelStance::Forbids));
        let forbidden: Vec<&str> = forbidden.map(|(anomaly, _)| *anomaly).collect();
        let is = |anomaly: &str, wanted: &[Option<Protection>]| {
            wanted.contains(&self.anomalies.get(anomaly).copied())
        };
        let fine = [Some(Protection::Prevented), Some(Protection::Unknown), None];
        if let Some(anomaly) = forbidden.iter().find(|it| !is(it, &fine)) {
            return Expectation::Broken((*anomaly).to_owned());
        }
        let is_open = forbidden.iter().any(|it| is(it, &fine[1..]));
        match is_open || self.load.iter().any(|run| run.unclear.is_some()) {
            true => Expectation::Open,
            false => Expectation::Holds,
        }
    }
}
