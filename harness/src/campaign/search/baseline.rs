//! Measures the baseline of each plan once for a whole search.

use std::time::Duration;

use tribunal_nemesis::fabric::FabricKind;
use tribunal_results::run::RunDir;

use super::{SearchOptions, SearchTrial, write_suite};
use crate::campaign::engine::{Flow, TrialEngine, TrialRequest};
use crate::judge::Diagnosis;
use crate::judge::plan_gaps::UNPROXIED_PORT;
use crate::program::suspension::ActiveClock;
use crate::record;
use crate::run::profile_file;
use crate::suite::load_recorded;
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;

/// A port without a proxy that a run has shown, but the baseline has not.
pub(super) struct LatePort {
    pub(super) plan_index: usize,
    description: String,
}

enum BaselineOutcome {
    Measured(Box<SystemProfile>),
    /// The system has failed even without faults.
    Failed(Box<SearchTrial>),
    /// The plan gets no baseline, or the user has stopped the search.
    NotRun,
}

impl SearchOptions {
    /// Runs each plan without faults, and derives from that baseline the settings that its suite leaves open.
    /// Drops the plans that would only repeat a baseline which has served no call, and deducts the time spent
    /// from `time_limit`. Returns the baselines that have failed.
    pub(super) async fn apply_baselines(
        &mut self,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Vec<SearchTrial>> {
        let clock = ActiveClock::start();
        let mut failures = Vec::new();
        // A failed baseline may remove later plans, so the length is read anew in each round.
        let mut index = 0;
        while index < self.plans.len() {
            if let Some(trial) = self.apply_baseline(index, engine).await? {
                if let Some(run) = &trial.run
                    && !trial.has_violation()
                    && run.verdict.evidence.total.ok == 0
                {
                    let is_unreachable =
                        Diagnosis::of(&run.verdict) == Some(Diagnosis::WrongAddress);
                    self.drop_plans_like(index, is_unreachable, engine);
                }
                failures.push(trial);
            }
            index += 1;
        }
        // However long the baselines took, the search keeps at least three quarters of its time.
        let time_spent = Duration::from_nanos(clock.now());
        self.time_limit -= time_spent.min(self.time_limit / 4);
        Ok(failures)
    }

    /// Runs the baseline of the plan at `index`, and updates the plan: its system profile, its network fabric
    /// and the settings that its suite leaves open. Returns the baseline's trial if it has failed.
    async fn apply_baseline(
        &mut self,
        index: usize,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Option<SearchTrial>> {
        let outcome = match self.plans[index].baseline_plan() {
            Some(baseline) => self.measure(&baseline, engine).await?,
            None => BaselineOutcome::NotRun,
        };
        let plan = &mut self.plans[index];
        let mut failure = None;
        match outcome {
            BaselineOutcome::Measured(profile) => {
                if let Some(choice) = &profile.fabric_choice {
                    engine.report_step(format!("{}: {choice}", plan.name));
                    plan.move_to_switch();
                }
                if let Some(port) = &profile.unproxied {
                    engine.report_step(format!(
                        "{}: {port}, so faults of links may miss traffic",
                        plan.name
                    ));
                }
                plan.origin.profile = Some(*profile);
            }
            BaselineOutcome::Failed(trial) => {
                if plan.may_use_switch() && has_used_switch(&trial) {
                    plan.move_to_switch();
                }
                failure = Some(*trial);
            }
            BaselineOutcome::NotRun => {}
        }
        if let Some(text) = plan.derive_settings() {
            engine.report_step(format!("{}: {text}", plan.name));
        }
        Ok(failure)
    }

    /// Finds a port whose traffic bypassed the fault proxies in `trial`. `None` if there is none, or if the
    /// trial's plan cannot move to the switch fabric, which would cover that port.
    pub(super) fn find_late_port(&self, trial: &SearchTrial) -> Option<LatePort> {
        let plan_index = self.plans.iter().position(|plan| plan.name == trial.name)?;
        let plan = &self.plans[plan_index];
        if !plan.may_use_switch() || plan.origin.profile.as_ref()?.rules_out_switch() {
            return None;
        }
        let mut gaps = trial.run.as_ref()?.verdict.gaps().into_iter();
        let gap = gaps.find(|gap| gap.subject.as_deref() == Some(UNPROXIED_PORT))?;
        Some(LatePort {
            plan_index,
            description: gap.text,
        })
    }

    /// Repeats a plan's baseline on the switch fabric, because `port` bypasses the proxies, and moves the plan
    /// there if that works. Returns whether the plan now uses the switch.
    pub(super) async fn try_switch(
        &mut self,
        port: LatePort,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<bool> {
        let index = port.plan_index;
        let mut outcome = BaselineOutcome::NotRun;
        if let Some(mut baseline) = self.plans[index].baseline_plan() {
            baseline.move_to_switch();
            outcome = self.measure(&baseline, engine).await?;
        }
        let plan = &mut self.plans[index];
        if let BaselineOutcome::Measured(profile) = outcome
            && !profile.reaches_host
        {
            engine.report_step(format!(
                "{}: using `fabric: switch`, since {}",
                plan.name, port.description
            ));
            plan.move_to_switch();
            plan.origin.profile = Some(*profile);
        } else if let Some(profile) = &mut plan.origin.profile {
            engine.report_step(format!(
                "{}: keeping the proxies, since the attempt on the switch failed",
                plan.name
            ));
            profile.unproxied = Some(port.description);
        }
        Ok(plan.fabric == FabricKind::Switch)
    }

    /// Leaves out the later plans that would fail like the one at `index`, whose baseline has served no call:
    /// those with the same baseline, and if its nodes were unreachable, all that start the same nodes.
    fn drop_plans_like(&mut self, index: usize, is_unreachable: bool, engine: TrialEngine<'_>) {
        let failed = &self.plans[index];
        let names: Vec<String> = self.plans[index + 1..]
            .iter()
            .filter(|later| {
                have_same_baseline(later, failed) || (is_unreachable && later.starts_like(failed))
            })
            .map(|later| later.name.clone())
            .collect();
        for name in names {
            engine.report_step(format!(
                "{name}: not searched, since the same system has served no call"
            ));
            self.drop_plan(&name);
        }
    }

    /// Leaves a plan out of the search.
    pub(super) fn drop_plan(&mut self, name: &str) {
        if let Some(index) = self.plans.iter().position(|plan| plan.name == name) {
            self.plans.remove(index);
        }
    }

    /// Runs the baseline `plan` in a child process. It has succeeded if it has written a system profile.
    async fn measure(
        &self,
        plan: &Plan,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<BaselineOutcome> {
        let suite_file = write_suite(&self.out, plan)?;
        let request = TrialRequest::of_suite(&*suite_file)
            .with(list_baseline_arguments(plan))
            .showing_warnings(&self.out)?;
        let mut result = None;
        let store_result = |finished| {
            result = Some(finished);
            Flow::Continue
        };
        engine
            .run_each(std::iter::once(request), store_result)
            .await;
        let Some(result) = result else {
            return Ok(BaselineOutcome::NotRun);
        };
        if let Ok(run) = &result
            && let Ok(profile) = record::read_json(&profile_file(&RunDir::at(&run.directory)))
        {
            run.remove();
            return Ok(BaselineOutcome::Measured(Box::new(profile)));
        }
        let mut trial = SearchTrial::new(plan, "baseline".into(), result);
        trial.omits_faults = true;
        trial.listed_fault = None;
        if trial.has_violation() {
            // The file is temporary, but the command that reproduces the violation names it.
            let _path = suite_file.keep();
        }
        Ok(BaselineOutcome::Failed(Box::new(trial)))
    }
}

/// The arguments of the child process. They tell it what the written plan cannot: whether the fabric is
/// still open, and where the user's suite defines each operation.
fn list_baseline_arguments(plan: &Plan) -> Vec<String> {
    let mut arguments = vec!["--only-baseline".to_owned()];
    if plan.may_use_switch() {
        arguments.push("--choose-fabric".to_owned());
    }
    for (name, line) in &plan.origin.operation_lines {
        arguments.push(format!("--operation-line={name}={line}"));
    }
    arguments
}

/// Whether the baselines of both plans run the same workload on the same system, or neither has one.
fn have_same_baseline(first: &Plan, second: &Plan) -> bool {
    let setup = |plan: &Plan| {
        let baseline = plan.baseline_plan()?;
        Some((
            baseline.target,
            baseline.workload,
            baseline.nodes,
            baseline.recovery,
            baseline.fabric,
        ))
    };
    setup(first) == setup(second)
}

fn has_used_switch(trial: &SearchTrial) -> bool {
    let file = trial
        .run
        .as_ref()
        .map(|run| RunDir::at(&run.directory).plan());
    let plan = file.and_then(|file| load_recorded(&file).ok()?);
    plan.is_some_and(|plan| plan.fabric == FabricKind::Switch)
}
