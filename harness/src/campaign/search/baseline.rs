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

impl SearchOptions {
    /// Derives the open settings of the plans. Returns the runs in which a system failed instead.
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
                    && !trial.is_found()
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
        // Baselines may use up at most a quarter of the search's time.
        self.lasts -= Duration::from_nanos(clock.now()).min(self.lasts / 4);
        Ok(failures)
    }

    /// Measures one plan, and derives its open settings. Returns the baseline's run if it has failed.
    async fn apply_baseline(
        &mut self,
        index: usize,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Option<SearchTrial>> {
        let measured = match self.plans[index].baseline_plan() {
            Some(plan) => self.measure(&plan, engine).await?,
            None => None,
        };
        let plan = &mut self.plans[index];
        let mut failure = None;
        match measured {
            Some(Ok(profile)) => {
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
                plan.origin.profile = Some(profile);
            }
            Some(Err(trial)) => {
                if plan.may_use_switch() && has_used_switch(&trial) {
                    plan.move_to_switch();
                }
                failure = Some(trial);
            }
            None => {}
        }
        if let Some(text) = plan.derive_settings() {
            engine.report_step(format!("{}: {text}", plan.name));
        }
        Ok(failure)
    }

    /// The port without a proxy that a trial has shown, if its plan may still move to the switch.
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

    /// Moves the plan to the switch if its baseline works there, and returns whether it does.
    pub(super) async fn try_switch(
        &mut self,
        port: LatePort,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<bool> {
        let index = port.plan_index;
        let mut measured = None;
        if let Some(mut plan) = self.plans[index].baseline_plan() {
            plan.move_to_switch();
            measured = self.measure(&plan, engine).await?;
        }
        let plan = &mut self.plans[index];
        match (measured, &mut plan.origin.profile) {
            (Some(Ok(profile)), _) if !profile.reaches_host => {
                engine.report_step(format!(
                    "{}: using `fabric: switch`, since {}",
                    plan.name, port.description
                ));
                plan.move_to_switch();
                plan.origin.profile = Some(profile);
            }
            (_, Some(profile)) => {
                engine.report_step(format!(
                    "{}: keeping the proxies, since the attempt on the switch failed",
                    plan.name
                ));
                profile.unproxied = Some(port.description);
            }
            (_, None) => {}
        }
        Ok(plan.fabric == FabricKind::Switch)
    }

    /// Leaves out the later plans that would fail like the one at `index`, whose baseline has served no call:
    /// those with the same baseline, and if its nodes were unreachable, all that start the same nodes.
    fn drop_plans_like(&mut self, index: usize, is_unreachable: bool, engine: TrialEngine<'_>) {
        let baseline = |index: usize| {
            let plan = self.plans[index].baseline_plan()?;
            Some((
                plan.target,
                plan.workload,
                plan.nodes,
                plan.recovery,
                plan.fabric,
            ))
        };
        let alike = (index + 1..self.plans.len()).filter(|other| {
            baseline(*other) == baseline(index)
                || (is_unreachable && self.plans[*other].starts_like(&self.plans[index]))
        });
        let names: Vec<String> = alike.map(|other| self.plans[other].name.clone()).collect();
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

    /// Runs a baseline in a child process. Returns the profile, or else the run in which the system has
    /// failed. `None` if the user has stopped the search.
    async fn measure(
        &self,
        plan: &Plan,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Option<Result<SystemProfile, SearchTrial>>> {
        let file = write_suite(&self.out, plan)?;
        let request = TrialRequest::of_suite(&*file).with(["--only-baseline"]);
        let request = request.with(plan.may_use_switch().then_some("--choose-fabric"));
        let lines = plan.origin.operation_lines.iter();
        let request =
            request.with(lines.map(|(name, line)| format!("--operation-line={name}={line}")));
        let mut result = None;
        let keep = |outcome| {
            result = Some(outcome);
            Flow::Continue
        };
        let request = request.showing_warnings(&self.out)?;
        engine.run_each([request].into_iter(), keep).await;
        let Some(result) = result else {
            return Ok(None);
        };
        if let Ok(run) = &result
            && let Ok(profile) = record::read_json(&profile_file(&RunDir::at(&run.directory)))
        {
            run.remove();
            return Ok(Some(Ok(profile)));
        }
        let mut trial = SearchTrial::new(plan, "baseline".into(), result);
        trial.omits_faults = true;
        trial.listed_fault = None;
        if trial.is_found() {
            let _path = file.keep();
        }
        Ok(Some(Err(trial)))
    }
}

fn has_used_switch(trial: &SearchTrial) -> bool {
    let file = trial
        .run
        .as_ref()
        .map(|run| RunDir::at(&run.directory).plan());
    let plan = file.and_then(|file| load_recorded(&file).ok()?);
    plan.is_some_and(|plan| plan.fabric == FabricKind::Switch)
}
