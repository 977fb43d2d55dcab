//! Counts what the runs of a search have exercised, for its report.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribunal_results::run::RunInfo;
use tribunal_results::verdict::active_faults::ActiveFaults;
use tribunal_results::verdict::known_issues::KnownIssueCounts;
use tribunal_results::verdict::outages::Outages;
use tribunal_results::verdict::{Evidence, OutcomeCounts};
use tribunal_results::{FaultPhase, History, ResultClass, RunVerdict, Validity};
use tribunal_targets::custom::command::groups::group_of;

use super::run_list::ListedRun;
use super::timeouts::MeasuredTimeouts;
use crate::campaign::known::list_shown_tickets;
use crate::suite::known::KnownIssue;

/// The runs in which one checker gave each verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub(crate) struct PromiseTally {
    pub(crate) held: u64,
    pub(crate) violated: u64,
    pub(crate) undecided: u64,
    /// The successful operations and the effective faults of the runs in which it held.
    pub(crate) operations: u64,
    pub(crate) faults: u64,
    /// What the checker said about the last of them.
    pub(crate) example: String,
}

/// The points of aimed faults at one time of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub(crate) struct PointCount {
    pub(crate) seconds: u64,
    pub(crate) covered: usize,
    pub(crate) known: usize,
}

/// The runs of one plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PlanTally {
    pub(super) target: String,
    pub(super) runs: u64,
    /// The runs with a violation that no known issue excuses, and the tickets of the others.
    pub(super) failed: u64,
    pub(super) tickets: BTreeSet<String>,
    /// Of all runs, including those that failed. Earlier releases did not count them.
    pub(super) known_issues: KnownIssueCounts,
    pub(super) duration_ms: u64,
    pub(super) operations: OutcomeCounts,
    /// How many of them overlapped a fault, and how many answers showed another client's effect.
    pub(super) overlapping: u64,
    pub(super) cross_observations: u64,
    pub(super) concurrency_peak: u64,
    /// How often each fault took effect.
    pub(super) faults: BTreeMap<String, u64>,
    /// See [`ActiveFaults`].
    pub(super) active_faults: BTreeSet<String>,
    pub(super) outages: Outages,
}

const fn count_calls(counts: OutcomeCounts) -> u64 {
    counts.ok + counts.fail + counts.info
}

/// The tally of a plan that has had only this run.
fn tally_run(info: &RunInfo, run: &RunVerdict, issues: &[KnownIssue]) -> PlanTally {
    let evidence = &run.evidence;
    let is_new_violation = run.class == ResultClass::Violation && run.known.is_empty();
    let runs_by_ticket = list_shown_tickets(issues, info, run)
        .into_iter()
        .map(|ticket| (ticket.to_owned(), 1));
    let overlapping_calls = evidence.overlap * count_calls(evidence.total) as f64;
    PlanTally {
        target: info.target.clone(),
        runs: 1,
        failed: if is_new_violation { 1 } else { 0 },
        tickets: run.known.iter().cloned().collect(),
        known_issues: KnownIssueCounts(runs_by_ticket.collect()),
        duration_ms: info.phases.iter().map(|(_, millis)| *millis as u64).sum(),
        operations: evidence.total,
        overlapping: overlapping_calls.round() as u64,
        cross_observations: evidence.cross_observations,
        concurrency_peak: evidence.concurrency_peak,
        faults: evidence.faults_bitten.clone(),
        active_faults: ActiveFaults::of(run).into_names().collect(),
        outages: Outages::of(run),
    }
}

impl PlanTally {
    /// The faults that took effect, or were active when a run ended.
    pub(crate) fn list_faults(&self) -> Vec<String> {
        let faults = self.faults.keys().chain(&self.active_faults);
        Vec::from_iter(BTreeSet::from_iter(faults.cloned()))
    }

    pub(crate) fn to_evidence(&self) -> Evidence {
        Evidence {
            total: self.operations,
            cross_observations: self.cross_observations,
            concurrency_peak: self.concurrency_peak,
            faults_bitten: self.faults.clone(),
            overlap: self.overlapping as f64 / count_calls(self.operations).max(1) as f64,
            ..Evidence::default()
        }
    }

    fn merge(&mut self, other: &Self) {
        self.target.clone_from(&other.target);
        self.runs += other.runs;
        self.failed += other.failed;
        self.tickets.extend(other.tickets.iter().cloned());
        for (ticket, runs) in &other.known_issues.0 {
            self.known_issues.add(ticket, *runs);
        }
        self.duration_ms += other.duration_ms;
        self.operations.ok += other.operations.ok;
        self.operations.fail += other.operations.fail;
        self.operations.info += other.operations.info;
        self.overlapping += other.overlapping;
        self.cross_observations += other.cross_observations;
        self.concurrency_peak = self.concurrency_peak.max(other.concurrency_peak);
        for (fault, count) in &other.faults {
            *self.faults.entry(fault.clone()).or_default() += count;
        }
        self.active_faults
            .extend(other.active_faults.iter().cloned());
        self.outages.merge(&other.outages);
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SearchTally {
    /// By name, including the plans without a run.
    pub(crate) plans: BTreeMap<String, PlanTally>,
    pub(crate) runs: u64,
    /// The further runs that were stopped after the time limit, and so not judged.
    pub(super) stopped_runs: u64,
    /// The successful operations, by name.
    pub(crate) operations: BTreeMap<String, u64>,
    /// By checker.
    pub(crate) promises: BTreeMap<String, PromiseTally>,
    /// How often each fault took effect at each group.
    pub(crate) faults: BTreeMap<String, BTreeMap<String, u64>>,
    pub(crate) outages: Outages,
    pub(super) timeouts: MeasuredTimeouts,
    /// One series for each shard.
    pub(crate) points: Vec<Vec<PointCount>>,
    /// The latest runs.
    pub(crate) listed_runs: Vec<ListedRun>,
}

impl SearchTally {
    /// The figures of all plans together.
    pub(crate) fn total(&self) -> PlanTally {
        let mut total = PlanTally::default();
        self.plans.values().for_each(|it| total.merge(it));
        total
    }

    pub(super) fn add_verdict(&mut self, info: &RunInfo, run: &RunVerdict, issues: &[KnownIssue]) {
        let plan = self.plans.entry(info.plan.clone()).or_default();
        plan.merge(&tally_run(info, run, issues));
        self.runs += 1;
        self.outages.merge(&Outages::of(run));
        self.add_promises(run);
    }

    /// Counts for each checker whether the system has kept its promise in this run.
    fn add_promises(&mut self, run: &RunVerdict) {
        for verdict in &run.verdicts {
            let judges_only_test = matches!(verdict.checker.as_str(), "evidence" | "stats");
            if judges_only_test || !verdict.applies() {
                continue;
            }
            let promise = self.promises.entry(verdict.checker.clone()).or_default();
            let has_required_gap = verdict.gaps.iter().any(|gap| gap.is_required);
            match verdict.validity {
                Validity::Invalid => promise.violated += 1,
                Validity::Valid if !has_required_gap => {
                    promise.held += 1;
                    promise.operations += run.evidence.total.ok;
                    promise.faults += run.evidence.faults_bitten.values().sum::<u64>();
                    promise.example.clone_from(&verdict.summary);
                }
                Validity::Valid | Validity::Unknown => promise.undecided += 1,
            }
        }
    }

    pub(super) fn add_history(&mut self, history: &History) {
        for call in history.calls().iter().filter(|call| call.is_ok()) {
            *self
                .operations
                .entry(call.operation.name().to_owned())
                .or_default() += 1;
        }
        for (_, event) in history
            .fault_events()
            .filter(|(_, it)| it.phase == FaultPhase::Healed && it.bit == Some(true))
        {
            let mut groups = BTreeSet::from_iter(event.nodes.iter().map(|node| match &**node {
                "clients" => "clients",
                node => group_of(node).unwrap_or("nodes"),
            }));
            groups.extend(event.nodes.is_empty().then_some("other"));
            let counts = self.faults.entry(event.fault.clone()).or_default();
            groups
                .into_iter()
                .for_each(|group| *counts.entry(group.to_owned()).or_default() += 1);
        }
    }

    pub(super) fn list_run(&mut self, run: ListedRun) {
        const LISTED_MAX: usize = 300;
        if self.listed_runs.len() == LISTED_MAX {
            self.listed_runs.remove(0);
        }
        self.listed_runs.push(run);
    }

    pub(super) fn add_point_count(&mut self, count: PointCount) {
        self.points.resize(1, Vec::new());
        let series = &mut self.points[0];
        let is_same = |it: &PointCount| (it.covered, it.known) == (count.covered, count.known);
        // The two ends of a plateau suffice.
        if series
            .last_chunk::<2>()
            .is_some_and(|last| last.iter().all(is_same))
        {
            series.pop();
        }
        series.push(count);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        let add = |sums: &mut BTreeMap<String, u64>, counts: &BTreeMap<String, u64>| {
            counts
                .iter()
                .for_each(|(name, count)| *sums.entry(name.clone()).or_default() += count);
        };
        self.runs += other.runs;
        self.stopped_runs += other.stopped_runs;
        for (name, plan) in &other.plans {
            self.plans.entry(name.clone()).or_default().merge(plan);
        }
        other
            .listed_runs
            .iter()
            .for_each(|it| self.list_run(it.clone()));
        self.outages.merge(&other.outages);
        self.timeouts.merge(&other.timeouts);
        add(&mut self.operations, &other.operations);
        for (fault, groups) in &other.faults {
            add(self.faults.entry(fault.clone()).or_default(), groups);
        }
        for (checker, part) in &other.promises {
            let sum = self.promises.entry(checker.clone()).or_default();
            sum.held += part.held;
            sum.violated += part.violated;
            sum.undecided += part.undecided;
            sum.operations += part.operations;
            sum.faults += part.faults;
            if sum.example.is_empty() {
                sum.example.clone_from(&part.example);
            }
        }
        self.points.extend(other.points.iter().cloned());
    }
}
