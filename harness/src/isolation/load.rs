//! Searches for anomalies under load: many clients run random transactions, and checkers judge the
//! history.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use tribunal_checkers::{Budget, find};
use tribunal_results::history::journal;
use tribunal_results::{Reason, ResultClass, RunRecord, Validity, Verdict};
use tribunal_targets::systems::database::SqlLevel;

use super::cases::ANOMALIES;
use crate::test::{Test, TestOutcome};

/// Each of these workloads has a checker of the same name.
const WORKLOADS: [&str; 2] = ["list-append", "phantoms"];

/// Random transactions against a database.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    /// The address of the database, as the user gave it.
    pub(crate) address: String,
    pub(crate) clients: usize,
    /// How long each workload runs.
    pub(crate) time: Duration,
    /// The prefix of the table names.
    pub(crate) tables: String,
    /// The commands that inject and heal a fault.
    pub(crate) fault: Option<[String; 2]>,
    pub(crate) out: PathBuf,
}

/// The result of running one workload at one isolation level.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct LoadRun {
    pub(super) workload: &'static str,
    pub(super) found: Vec<&'static str>,
    /// Anomalies that have no column in the table.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) other_anomalies: BTreeSet<String>,
    pub(super) transactions: u64,
    /// The path of its report, relative to the report of all levels.
    pub(super) report: PathBuf,
    /// Why the run is inconclusive, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unclear: Option<String>,
}

impl Load {
    /// Runs each workload at a level, and adds its result to `runs`.
    pub(super) async fn run_workloads(
        &self,
        level: &SqlLevel,
        runs: &mut Vec<LoadRun>,
    ) -> Result<(), Reason> {
        for workload in WORKLOADS {
            let harness_error = |e: anyhow::Error| Reason::new("harness-error", format!("{e:#}"));
            let outcome = self
                .build_test(level, workload)
                .run_async()
                .await
                .map_err(harness_error)?;
            if outcome.class() == ResultClass::HarnessError {
                let text = format!("{} under {workload}: {}", level.name, outcome.verdict.claim);
                return Err(Reason::new("harness-error", text));
            }
            runs.push(self.summarize_run(workload, &outcome));
        }
        Ok(())
    }

    fn build_test(&self, level: &SqlLevel, workload: &'static str) -> Test {
        let options = json!({
            "database": self.address,
            "isolation": level.name,
            "begin": level.begin,
            "tables": self.tables,
        });
        let name = format!("{}-{workload}", level.name.replace(' ', "-"));
        let test = Test::new("sql", workload)
            .name(&name)
            .target_options(options)
            .workload_options(json!({ "level": "serializable" }))
            .nodes(1)
            .clients(self.clients)
            .rate(100.0 * self.clients as f64)
            .time(self.time)
            .out(&self.out)
            .program(std::env::current_exe().unwrap_or_default());
        match &self.fault {
            None => test.set("nemesis", json!("none")),
            Some([inject, heal]) => {
                let shell = |command: &String| json!(["sh", "-c", command]);
                let fault = json!({
                    "type": "command", "inject": shell(inject), "heal": shell(heal),
                });
                test.nemesis([fault])
            }
        }
    }

    fn relative_report_path(&self, report: PathBuf) -> PathBuf {
        let directory = self
            .out
            .parent()
            .and_then(|parent| parent.canonicalize().ok());
        let report = report.canonicalize().unwrap_or(report);
        let relative =
            directory.and_then(|directory| Some(report.strip_prefix(directory).ok()?.to_owned()));
        relative.unwrap_or(report)
    }

    fn summarize_run(&self, workload: &'static str, outcome: &TestOutcome) -> LoadRun {
        let verdicts = &outcome.verdict.verdicts;
        let workload_verdict = verdicts.iter().find(|verdict| verdict.checker == workload);
        let mut types = workload_verdict.map(anomaly_types).unwrap_or_default();
        // The run is conclusive only if it passed, or if the workload's checker found an anomaly.
        let is_decided = outcome.class() == ResultClass::Pass || !types.is_empty();
        let mut unclear = workload_verdict
            .and_then(|verdict| Some(verdict.unknown.as_ref()?.text.clone()))
            .or_else(|| (!is_decided).then(|| outcome.verdict.claim.clone()));
        // A serializability violation counts as a phantom only if it also violates snapshot
        // isolation.
        if workload == "phantoms" && !types.is_empty() {
            match check_snapshot_isolation(outcome) {
                Some(Validity::Valid) => {}
                Some(Validity::Invalid) => types.push("phantom".to_owned()),
                _ => unclear = Some("the history could not be checked for phantoms".to_owned()),
            }
        }
        let (mut found, mut other_anomalies) = (Vec::new(), BTreeSet::from_iter(types));
        for (anomaly, name) in ANOMALIES {
            if [anomaly, name]
                .map(|alias| other_anomalies.remove(alias))
                .contains(&true)
            {
                found.push(anomaly);
            }
        }
        LoadRun {
            workload,
            found,
            other_anomalies,
            transactions: outcome.evidence().total.ok,
            report: self.relative_report_path(outcome.report()),
            unclear,
        }
    }
}

/// The anomaly types in a verdict.
fn anomaly_types(verdict: &Verdict) -> Vec<String> {
    let listed = verdict
        .figures
        .get("anomaly-types")
        .and_then(|types| types.as_array());
    let listed = listed
        .into_iter()
        .flatten()
        .filter_map(|name| name.as_str());
    let named = verdict
        .anomalies
        .iter()
        .map(|anomaly| anomaly.name.as_str());
    listed.chain(named).map(str::to_owned).collect()
}

/// Checks whether every predicate read in the run's history is consistent with snapshot isolation.
/// Returns `None` if the history is unreadable.
fn check_snapshot_isolation(outcome: &TestOutcome) -> Option<Validity> {
    let file = std::fs::File::open(outcome.directory.history()).ok()?;
    let history = journal::read(std::io::BufReader::new(file)).ok()?;
    let mut record = RunRecord::from(history.history);
    record.assume.isolation = Some("snapshot-isolation".to_owned());
    Some(find("phantoms")?.check(&record, Budget::default()).validity)
}
