//! Groups recorded violations by their signature.

use std::collections::BTreeMap;

use tribunal_results::report::markdown::{cell, code};
use tribunal_results::statistics::MeasuredRate;
use tribunal_results::{Anomaly, Nanos, Signature};

use crate::campaign::failed;
use crate::campaign::recorded::RecordedRun;
use crate::campaign::symptom::list_narrow_signatures;

/// Maximum size of an issue's text, in bytes. Issue trackers accept 65,536 characters.
const ISSUE_BYTES_MAX: usize = 60_000;
const FACTS_MAX: usize = 12;
const RUNS_MAX: usize = 20;

#[derive(Clone, Debug)]
pub(crate) struct ViolationGroup<'a> {
    pub signature: Signature,
    /// The fraction of runs that showed this violation, among those that could have shown it. Runs
    /// without a verdict do not count.
    pub rate: MeasuredRate,
    /// The runs that showed this violation, sorted by start time; never empty.
    runs: Vec<&'a RecordedRun>,
    /// The run in which the anomaly occurred earliest.
    pub fastest: &'a RecordedRun,
    /// When the anomaly ended in `fastest`, measured from the start of that run; `None` if the
    /// anomaly involves no operations.
    pub after: Option<Nanos>,
}

/// Groups violations by their signature, the most frequent first.
pub(crate) fn groups(runs: &[RecordedRun]) -> Vec<ViolationGroup<'_>> {
    let mut by_signature: BTreeMap<Signature, Vec<&RecordedRun>> = BTreeMap::new();
    for run in runs {
        let signatures = run.verdict.as_ref();
        let signatures = signatures.map(|verdict| Signature::of_run(&run.info, verdict));
        for signature in signatures.unwrap_or_default() {
            by_signature.entry(signature).or_default().push(run);
        }
    }
    let entries = by_signature.into_iter();
    let mut groups: Vec<ViolationGroup<'_>> = entries
        .filter_map(|(signature, matching)| build_group(runs, signature, matching))
        .collect();
    groups.sort_by_key(|group| std::cmp::Reverse(group.runs.len()));
    groups
}

fn build_group<'a>(
    runs: &'a [RecordedRun],
    signature: Signature,
    mut matching: Vec<&'a RecordedRun>,
) -> Option<ViolationGroup<'a>> {
    matching.sort_by(|a, b| a.info.started.cmp(&b.info.started));
    let after = |run: &RecordedRun| {
        matching_anomalies(run, &signature)
            .map(|anomaly| anomaly.span.1)
            .min()
    };
    let fastest = matching
        .iter()
        .min_by_key(|run| after(run).unwrap_or(Nanos::MAX))
        .copied()?;
    let eligible = runs
        .iter()
        .filter(|run| signature.concerns(&run.info) && failed(run.class()).is_some());
    Some(ViolationGroup {
        rate: MeasuredRate::of(matching.len() as u64, eligible.count() as u64),
        after: after(fastest),
        runs: matching,
        fastest,
        signature,
    })
}

fn matching_anomalies<'a>(
    run: &'a RecordedRun,
    signature: &'a Signature,
) -> impl Iterator<Item = &'a Anomaly> + use<'a> {
    let verdicts = run.verdict.iter().flat_map(|verdict| &verdict.verdicts);
    verdicts
        .filter(|verdict| verdict.checker == signature.checker)
        .flat_map(|verdict| &verdict.anomalies)
        .map(|listed| &listed.anomaly)
        .filter(|anomaly| signature.is_of(anomaly))
}

impl ViolationGroup<'_> {
    pub(crate) fn first_seen(&self) -> &str {
        self.runs.first().map_or("", |run| &run.info.started)
    }

    pub(crate) fn last_seen(&self) -> &str {
        self.runs.last().map_or("", |run| &run.info.started)
    }

    /// The sentence at the top of the report of the fastest run.
    pub(crate) fn sentence(&self) -> &str {
        let claim = || self.fastest.verdict.as_ref().map(|v| v.claim.as_str());
        matching_anomalies(self.fastest, &self.signature)
            .next()
            .map(|anomaly| anomaly.sentence.as_str())
            .or_else(claim)
            .unwrap_or_default()
    }

    /// The crashes, or the failures of a model, that share this signature: their own signatures, and how many runs
    /// showed each.
    pub(crate) fn count_symptoms(&self) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for run in &self.runs {
            let symptoms = run
                .verdict
                .iter()
                .flat_map(|it| list_narrow_signatures(&run.info, it));
            for symptom in symptoms.filter(|it| it.checker == self.signature.checker) {
                *counts.entry(symptom.to_string()).or_default() += 1;
            }
        }
        counts
    }

    pub(crate) fn json(&self) -> serde_json::Value {
        let directories = self.runs.iter().map(|run| run.dir.path());
        serde_json::json!({
            "signature": self.signature.to_string(),
            "symptoms": self.count_symptoms(),
            "sentence": self.sentence(),
            "count": self.rate.hits,
            "runs": self.rate.trials,
            "rate": self.rate.share(),
            "rate_low": self.rate.low,
            "rate_high": self.rate.high,
            "first_seen": self.first_seen(),
            "last_seen": self.last_seen(),
            "fastest": {
                "seconds": self.after.map(|after| after as f64 / 1e9),
                "seed": self.fastest.info.seed,
                "directory": self.fastest.dir.path(),
                "reproduce": self.fastest.info.reproduce,
                "replay": self.replay(),
            },
            "directories": directories.collect::<Vec<_>>(),
        })
    }

    /// The command that replays the fastest run with its recorded faults.
    pub(crate) fn replay(&self) -> String {
        tribunal_results::run::replay(&self.fastest.dir.path().display().to_string())
    }

    /// Formats the rate: `3 of 12 runs (25 %, 95 % interval 5 % to 57 %)`.
    pub(crate) fn how_often(&self) -> String {
        let percent = tribunal_results::report::text::small_percent;
        let MeasuredRate {
            hits,
            trials,
            low,
            high,
        } = self.rate;
        let (share, low, high) = (percent(self.rate.share()), percent(low), percent(high));
        format!("{hits} of {trials} runs ({share}, 95 % interval {low} to {high})")
    }

    /// Formats how long the fastest run took to show the violation, such as `2.31 s`.
    pub(crate) fn how_fast(&self) -> String {
        let seconds = |after| format!("{:.2} s", after as f64 / 1e9);
        self.after.map_or("the end of the run".into(), seconds)
    }

    fn render_markdown(&self) -> String {
        let anomaly = matching_anomalies(self.fastest, &self.signature).next();
        let (name, sentence) = (cell(&self.signature.anomaly), cell(self.sentence()));
        let mut out = format!("## {name}: {sentence}\n\n");
        let facts = anomaly.map(|anomaly| anomaly.abridged_facts(FACTS_MAX));
        for fact in facts.into_iter().flatten() {
            out.push_str(&format!("- {}\n", cell(fact)));
        }
        let info = &self.fastest.info;
        out.push_str(&format!(
            "\n| | |\n|---|---|\n| signature | {} |\n| seen | {} |\n| first | {} |\n| last | {} |\n\
             | target | {} |\n| workload | {} |\n| faults | {} |\n| nodes, clients | {}, {} |\n\
             | version | {} |\n\n",
            cell(&self.signature.to_string()),
            self.how_often(),
            cell(self.first_seen()),
            cell(self.last_seen()),
            cell(&info.target),
            cell(&info.workload),
            cell(&info.faults.join(", ")),
            info.nodes.len(),
            info.clients,
            cell(&info.version),
        ));
        out.push_str(&format!(
            "Fastest reproducer (found after {}):\n\n- rerun with the same seed: {}\n- replay the \
             recorded faults: {}\n\nRuns:\n\n",
            self.how_fast(),
            code(&info.reproduce),
            code(&self.replay()),
        ));
        for run in self.runs.iter().take(RUNS_MAX) {
            let directory = run.dir.path().display().to_string();
            out.push_str(&format!("- seed {}: {}\n", run.info.seed, code(&directory)));
        }
        let more = self.runs.len().saturating_sub(RUNS_MAX);
        if more > 0 {
            out.push_str(&format!("- and {more} more\n"));
        }
        out.push('\n');
        out
    }
}

/// Renders the groups as Markdown for an issue tracker. Groups that do not fit into 60 kB are
/// omitted, and a closing line gives their number.
pub(crate) fn issue(groups: &[ViolationGroup<'_>]) -> String {
    // Bytes reserved for the closing line, which says how many groups were omitted.
    const RESERVE: usize = 200;
    let mut out = String::new();
    for (at, group) in groups.iter().enumerate() {
        let text = group.render_markdown();
        if out.len() + text.len() + RESERVE > ISSUE_BYTES_MAX {
            out.push_str(&format!("… and {} more groups\n", groups.len() - at));
            break;
        }
        out.push_str(&text);
    }
    out
}
