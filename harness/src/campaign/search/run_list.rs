//! What the report keeps of each run. A search deletes the runs that pass.

use std::collections::BTreeSet;
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::report::text::instant;
use tribunal_results::verdict::active_faults::{ACTIVE_AT_THE_END, ActiveFaults};
use tribunal_results::verdict::outages::Outages;
use tribunal_results::{History, Nanos, ResultClass};

use super::SearchCandidate;
use crate::campaign::engine::RunOutput;
use crate::program::paths::relative_to_cwd;

const EVENTS_MAX: usize = 30;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ListedRun {
    pub(crate) plan: String,
    pub(crate) seed: u64,
    /// What the search meant to try with it, such as `faults during catch-ups`. These names may change.
    #[serde(default)]
    pub(crate) kind: String,
    /// Its faults and its load, in words.
    pub(crate) scenario: String,
    pub(crate) class: ResultClass,
    /// The tickets of the known issues that excuse its violation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) known_issues: Vec<String>,
    /// From the start of the search.
    pub(crate) start_ms: u64,
    pub(crate) duration_ms: u64,
    /// The faults that took effect.
    pub(crate) faults: BTreeSet<String>,
    /// The faults that were still active when it ended, so that their effect was not measured.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) active_faults: BTreeSet<String>,
    /// Where it was stored, unless it passed. A search keeps only some of these runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) directory: Option<PathBuf>,
    pub(crate) failovers: u64,
    /// Its first faults and changes of leader, in words.
    pub(crate) events: Vec<String>,
}

impl ListedRun {
    /// What became of a fault in this run, unless it had no part in it.
    pub(super) fn describe_fault(&self, fault: &str) -> Option<&'static str> {
        let active = self.active_faults.contains(fault);
        (active.then_some(ACTIVE_AT_THE_END))
            .or(self.faults.contains(fault).then_some("took effect"))
    }

    pub(super) fn new(
        RunOutput {
            run,
            verdict,
            directory,
        }: &RunOutput,
        candidate: &SearchCandidate,
        history: &History,
        end: Nanos,
    ) -> Self {
        let faults = history
            .fault_spans()
            .into_iter()
            .filter(|it| it.skipped.is_none());
        let faults = faults.map(|it| {
            let end = it.to.map(|time| format!(", until {}", instant(time)));
            let shortfall = it.shortfall().map(|text| format!("; {text}"));
            (
                it.from,
                format!(
                    "{}{}{}",
                    it.description(),
                    end.unwrap_or_default(),
                    shortfall.unwrap_or_default()
                ),
            )
        });
        let leaders = history
            .leader_events()
            .iter()
            .map(|(time, it)| (*time, format!("{} {}", it.node, it.describe())));
        let all = BTreeSet::from_iter(faults.chain(leaders));
        let mut events = Vec::from_iter(
            all.iter()
                .take(EVENTS_MAX)
                .map(|(time, text)| format!("{:>9}  {text}", instant(*time))),
        );
        events.extend(
            (all.len() > EVENTS_MAX).then(|| format!("… and {} more", all.len() - EVENTS_MAX)),
        );
        let duration_ms = run.phases.iter().map(|(_, millis)| *millis as u64).sum();
        Self {
            plan: run.plan.clone(),
            seed: run.seed,
            kind: candidate.kind.to_owned(),
            scenario: candidate.description.clone(),
            class: verdict.class,
            known_issues: verdict.known.clone(),
            start_ms: (end / 1_000_000).saturating_sub(duration_ms),
            duration_ms,
            faults: verdict.evidence.faults_bitten.keys().cloned().collect(),
            active_faults: ActiveFaults::of(verdict).into_names().collect(),
            directory: (verdict.class != ResultClass::Pass)
                .then(|| relative_to_cwd(directory).to_owned()),
            failovers: Outages::of(verdict).total().failovers,
            events,
        }
    }
}
