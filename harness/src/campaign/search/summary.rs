//! What a search has done. It deletes the runs that pass, so each shard leaves this record for
//! `report merge`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use tribunal_results::report::text::counted;
use tribunal_results::text::join;
use tribunal_results::{Evidence, ResultClass};
use walkdir::WalkDir;

use super::{SearchOptions, SearchTrial};
use crate::campaign::prove::TrialOutcome;
use crate::campaign::recorded::DEPTH_MAX;
use crate::campaign::shard::ShardManifest;
use crate::record;
use crate::suite::plan::Plan;

const STEM: &str = "tribunal-search-";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SearchSummary {
    pub(crate) passed: u64,
    /// The number of runs that showed only known issues, and the tickets of those.
    pub(crate) known: u64,
    pub(crate) tickets: BTreeSet<String>,
    /// The names of the directories of runs that neither passed nor failed.
    pub(crate) undecided: BTreeSet<String>,
    /// For each plan that was run, whether any of its runs passed or showed a known issue.
    decided: BTreeMap<String, bool>,
    /// For each plan with `nemesis: auto`, the faults that it must have survived, and whether it has.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    survived: BTreeMap<String, BTreeMap<String, bool>>,
    /// The claim of the first run that failed.
    violation: Option<String>,
    pub(crate) behaviours: BTreeSet<String>,
    /// Says which required coverage the runs together have not reached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) missing_coverage: Option<String>,
}

/// Whether a run has the evidence that the suite demands. With `nemesis: auto`, a run may pass with
/// less, since the search chooses its faults and clients.
fn has_full_evidence(original: &Plan, evidence: &Evidence) -> bool {
    !evidence.faults_bitten.is_empty()
        && evidence.concurrency_peak >= original.evidence.concurrency
        && evidence.cross_observations >= original.evidence.cross_observations
}

/// Whether the run suffices for its plan to pass.
fn is_decisive(trial: &SearchTrial, options: &SearchOptions) -> bool {
    let (TrialOutcome::Nothing, false, Some(run)) = (&trial.came, trial.omits_faults, &trial.told)
    else {
        return false;
    };
    let mut auto = auto_plans(options).filter(|plan| plan.name == trial.name);
    auto.all(|plan| has_full_evidence(plan, &run.verdict.evidence))
}

fn auto_plans(options: &SearchOptions) -> impl Iterator<Item = &Plan> {
    let plans = options.plans.iter().zip(&options.origins);
    plans.filter_map(|(plan, origin)| origin.is_auto.then_some(plan))
}

impl SearchSummary {
    pub(crate) fn count(&mut self, trial: &SearchTrial, options: &SearchOptions) {
        let is_nothing = matches!(trial.came, TrialOutcome::Nothing);
        *self.decided.entry(trial.name.clone()).or_default() |= is_decisive(trial, options);
        let Some(run) = &trial.told else { return };
        if auto_plans(options).any(|plan| plan.name == trial.name) {
            let class = if is_nothing {
                ResultClass::Pass
            } else {
                run.verdict.class
            };
            self.count_faults(
                &trial.name,
                trial.listed_fault.as_ref(),
                class,
                &run.verdict.evidence,
            );
        }
        if trial.is_found() {
            self.violation.get_or_insert(run.verdict.claim.clone());
        } else if !run.verdict.known.is_empty() {
            self.known += 1;
            self.tickets.extend(run.verdict.known.iter().cloned());
        } else if is_nothing {
            self.passed += 1;
        } else if let TrialOutcome::Undecided(_) = trial.came {
            let name = run.directory.file_name().unwrap_or_default();
            self.undecided.insert(name.to_string_lossy().into_owned());
        }
    }

    /// Passes under other faults must neither hide a fault that always leaves the checkers undecided,
    /// nor a `listed` one that never works.
    fn count_faults(
        &mut self,
        plan: &str,
        listed: Option<&String>,
        class: ResultClass,
        evidence: &Evidence,
    ) {
        let (effective, is_pass) = (&evidence.faults_bitten, class == ResultClass::Pass);
        let judged = effective
            .keys()
            .filter(|_| is_pass || class == ResultClass::Inconclusive);
        let survived = self.survived.entry(plan.to_owned()).or_default();
        for fault in judged.chain(listed) {
            *survived.entry(fault.clone()).or_default() |= is_pass && !effective.is_empty();
        }
    }

    fn describe_unproven_fault(&self) -> Option<String> {
        self.survived.iter().find_map(|(plan, faults)| {
            let (fault, _) = faults.iter().find(|(_, has_survived)| !**has_survived)?;
            Some(format!(
                "{plan}: each run with {fault} was undecided, or that fault had no effect"
            ))
        })
    }

    /// One line for each plan with `nemesis: auto` that has faults about which the search says nothing.
    pub(crate) fn describe_untested_faults(&self, options: &SearchOptions) -> Vec<String> {
        let describe = |plan: &Plan| {
            let tested = self.survived.get(&plan.name)?;
            let mut kinds = BTreeSet::from_iter(plan.nemesis.kinds());
            kinds.retain(|kind| !tested.contains_key(*kind));
            (!kinds.is_empty())
                .then(|| format!("{}, not tested: {}", plan.name, join(&kinds, ", ")))
        };
        auto_plans(options).filter_map(describe).collect()
    }

    /// The result of the search, and a sentence about it. A variation of the faults may leave too
    /// little evidence, so undecided runs matter only if a plan or a fault has no others.
    pub(crate) fn result(&self) -> (ResultClass, String) {
        let undecided = self.decided.iter().find(|(_, is_decided)| !**is_decided);
        match (&self.violation, undecided) {
            (Some(claim), _) => (ResultClass::Violation, claim.clone()),
            (_, Some((name, _))) => (
                ResultClass::Insufficient,
                format!(
                    "no run of {name} passed with the faults and evidence that the suite demands"
                ),
            ),
            _ if self.decided.is_empty() => (ResultClass::Insufficient, "no run ended".into()),
            _ => match self
                .describe_unproven_fault()
                .or(self.missing_coverage.clone())
            {
                Some(sentence) => (ResultClass::Insufficient, sentence),
                None => (ResultClass::Pass, self.describe()),
            },
        }
    }

    pub(crate) fn describe(&self) -> String {
        let tickets = Vec::from_iter(self.tickets.iter().map(String::as_str)).join(", ");
        let known = match self.known {
            0 => String::new(),
            count => format!(", {count} showed only known issues ({tickets})"),
        };
        format!(
            "{} passed{known}, {} undecided, {}",
            counted(self.passed, "run"),
            self.undecided.len(),
            counted(self.behaviours.len() as u64, "behaviour")
        )
    }

    /// Adds up the counts of several searches.
    pub(crate) fn total<'a>(parts: impl Iterator<Item = &'a Self>) -> Self {
        let mut total = Self::default();
        for part in parts {
            total.passed += part.passed;
            total.known += part.known;
            total.tickets.extend(part.tickets.iter().cloned());
            total.undecided.extend(part.undecided.iter().cloned());
            total.behaviours.extend(part.behaviours.iter().cloned());
        }
        total
    }
}

/// The file of one shard. It is written when the shard starts, and again when it ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SearchShard {
    #[serde(flatten)]
    pub(crate) manifest: ShardManifest,
    #[serde(flatten)]
    pub(crate) summary: SearchSummary,
}

impl SearchShard {
    pub(crate) fn write(&self, out: &Path) -> anyhow::Result<()> {
        let ShardManifest { index, of, .. } = self.manifest;
        let path = out.join(format!("{STEM}{index}-of-{of}.json"));
        std::fs::write(&path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Reads the shards in these directories. Copies count once.
    pub(crate) fn find(folders: &[PathBuf]) -> anyhow::Result<Vec<Self>> {
        let walk = |folder| {
            WalkDir::new(folder)
                .max_depth(DEPTH_MAX + 1)
                .sort_by_file_name()
        };
        let mut shards = Vec::new();
        for file in folders.iter().flat_map(walk) {
            let file = file?;
            let name = file.file_name().to_string_lossy();
            if name.starts_with(STEM) && name.ends_with(".json") {
                let shard: Self = record::read_json(file.path())?;
                if !shards.contains(&shard) {
                    shards.push(shard);
                }
            }
        }
        Ok(shards)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_evidence_needs_an_effective_fault_and_several_clients() {
        for (fault, concurrency_peak, cross_observations, expected) in [
            (Some("kill"), 2, 5, true),
            (None, 2, 5, false),
            (Some("kill"), 1, 5, false),
            (Some("kill"), 2, 0, false),
        ] {
            let evidence = Evidence {
                faults_bitten: fault.map(|name| (name.to_owned(), 1)).into_iter().collect(),
                concurrency_peak,
                cross_observations,
                ..Evidence::default()
            };
            assert_eq!(has_full_evidence(&Plan::default(), &evidence), expected);
        }
    }

    #[test]
    fn a_fault_that_is_always_undecided_or_never_works_prevents_a_pass() {
        use ResultClass::{Inconclusive, Insufficient, Pass};
        let mut summary = SearchSummary {
            decided: [("a".to_owned(), true)].into(),
            ..SearchSummary::default()
        };
        for (listed, effective, class, expected) in [
            (None, Some("pause"), Insufficient, Pass),
            (None, Some("kill"), Inconclusive, Insufficient),
            (None, Some("pause"), Pass, Insufficient),
            (None, Some("kill"), Pass, Pass),
            (Some("transfer"), None, Pass, Insufficient),
            (Some("snapshot"), Some("command"), Pass, Insufficient),
            (Some("transfer"), Some("command"), Pass, Pass),
        ] {
            let mut evidence = Evidence::default();
            evidence
                .faults_bitten
                .extend(effective.map(|name| (name.to_owned(), 1)));
            summary.count_faults("a", listed.map(String::from).as_ref(), class, &evidence);
            assert_eq!(summary.result().0, expected, "{summary:?}");
        }
    }

    #[test]
    fn missing_coverage_prevents_only_a_pass() {
        let stored = r#"{"passed":1,"known":0,"tickets":[],"undecided":[],"decided":{"a":true},"behaviours":[]}"#;
        let mut summary: SearchSummary = serde_json::from_str(stored).unwrap();
        assert_eq!(summary.result().0, ResultClass::Pass);
        summary.missing_coverage = Some("crash-point".into());
        assert_eq!(summary.result().0, ResultClass::Insufficient);
        summary.violation = Some("a stale read".into());
        assert_eq!(summary.result().0, ResultClass::Violation);
    }
}
