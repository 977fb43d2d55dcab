//! Learns from finished runs, and from the corpus.

use std::time::Duration;

use tribunal_results::run::RunDir;
use tribunal_results::{History, Nanos, NodeId, ResultClass};

use super::behaviour::{self, Behaviours};
use super::corpus::CorpusEntry;
use super::planner::NovelRun;
use super::run_list::ListedRun;
use super::timeouts::MeasuredTimeouts;
use super::{SearchCandidate, SearchState};
use crate::campaign::engine::RunOutput;
use crate::campaign::scenario::Scenario;
use crate::record;
use crate::suite::plan::{Plan, node_names};

/// Returns the time at which the run first showed each behaviour in `new`. Omits behaviours without
/// a time, and those that first appeared before the workload started.
fn first_occurrences(
    history: &History,
    shown: &Behaviours,
    new: &[String],
) -> Vec<(String, Nanos)> {
    let load_start = history.calls().iter().map(|call| call.invoked.time);
    let load_start = load_start.min().unwrap_or(Nanos::MAX);
    let first = new
        .iter()
        .filter_map(|behaviour| Some((behaviour.clone(), (*shown.get(behaviour)?)?)));
    first.filter(|(_, time)| *time > load_start).collect()
}

impl SearchState<'_> {
    /// Adds the behaviours of a run, and returns the new ones.
    pub(super) fn record_behaviours(
        &mut self,
        run: &RunOutput,
        candidate: &SearchCandidate,
    ) -> anyhow::Result<Vec<String>> {
        let (dir, plan, plan_index) = (
            RunDir::at(&run.directory),
            &candidate.plan,
            candidate.plan_index,
        );
        let history = record::history(&dir.history())?.history;
        let nodes: Vec<NodeId> = node_names(plan).into_iter().map(NodeId::from).collect();
        let lines = behaviour::count_log_patterns(&dir, &nodes);
        let mut shown = behaviour::read_behaviours(&dir, &history, &lines);
        let repeats = &mut self.coverage.repeats;
        shown.extend(repeats.add_run(&plan.name, &dir, &history, lines));
        let new = self.coverage.add_run(&shown);
        let points = self.coverage.points.add_run(&plan.name, &history);
        let planner = &mut self.planners[plan_index];
        let millis = run
            .run
            .phases
            .iter()
            .map(|(_, millis)| *millis as u64)
            .sum();
        planner.record_cost(
            candidate.kind,
            plan,
            Duration::from_millis(millis),
            !new.is_empty(),
        );
        planner.record_history(plan, &history);
        planner.record_changes(plan, Some(&history));
        self.tally.add_history(&history);
        // A run without traffic has no such file.
        let waits: Vec<_> = record::read_json(&record::waits_file(&dir)).unwrap_or_default();
        let timeouts = MeasuredTimeouts::of_run(plan, &history, &waits);
        self.planners[plan_index].record_timeouts(&timeouts);
        self.tally.timeouts.merge(&timeouts);
        self.tally
            .list_run(ListedRun::new(run, candidate, &history, self.clock.now()));
        self.tally.add_point_count(
            self.coverage
                .points
                .count_at(self.clock.now() / 1_000_000_000),
        );
        if let Some(corpus) = self
            .corpus
            .as_mut()
            .filter(|_| !new.is_empty() || !points.is_empty())
        {
            let mut entry = CorpusEntry::new(
                &self.options.plans[plan_index],
                Scenario::of(plan),
                shown.keys().cloned().collect(),
            );
            entry.points = points;
            // A corpus that cannot be written is no reason to stop.
            corpus
                .store(&entry)
                .unwrap_or_else(|e| note!("warning: {e:#}"));
        }
        if !new.is_empty() {
            self.planners[plan_index].add_novel_run(NovelRun {
                plan: plan.clone(),
                moments: first_occurrences(&history, &shown, &new),
            });
        }
        Ok(new)
    }

    /// Learns what a passing run logs, or writes the report of a failure again with that knowledge.
    pub(super) fn compare_logs(
        &mut self,
        run: &RunOutput,
        plan: &Plan,
        plan_index: usize,
    ) -> anyhow::Result<()> {
        let (dir, usual) = (
            RunDir::at(&run.directory),
            &mut self.usual_patterns[plan_index],
        );
        match run.verdict.headline() {
            None if run.verdict.class == ResultClass::Pass => {
                usual.add_run(&dir, &node_names(plan))
            }
            Some(_) if run.verdict.known.is_empty() && usual.store(&dir)? => {
                let (info, verdict) = record::read(&dir)?;
                record::write_all(&dir, &info, &verdict, plan)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds the runs that earlier or concurrent searches have stored.
    pub(super) fn read_corpus(&mut self) -> anyhow::Result<()> {
        let Some(corpus) = &mut self.corpus else {
            return Ok(());
        };
        for (plan_index, entry) in corpus.read_new(&self.options.plans)? {
            let original = &self.options.plans[plan_index];
            self.coverage.points.add(&original.name, entry.points);
            self.coverage.add_known(entry.behaviours);
        }
        Ok(())
    }
}
