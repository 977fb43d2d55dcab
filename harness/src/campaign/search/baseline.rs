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
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;
use crate::suite::{PlanOrigin, load_recorded};

/// The index of a plan, and a port without a proxy that its baseline has not shown.
pub(super) type LatePort = (usize, String);

impl SearchOptions {
    /// Derives the open settings of the plans. Returns the runs in which a system failed instead.
    pub(super) async fn apply_baselines(
        &mut self,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Vec<SearchTrial>> {
        let (clock, mut failures) = (ActiveClock::start(), Vec::new());
        let mut index = 0;
        while index < self.plans.len() {
            let measured = match self.plans[index].baseline_plan(&self.origins[index]) {
                Some(plan) => self.measure(&plan, &self.origins[index], engine).await?,
                None => None,
            };
            let (plan, origin) = (&mut self.plans[index], &mut self.origins[index]);
            match measured {
                Some(Ok(profile)) => {
                    if let Some(choice) = &profile.fabric_choice {
                        engine.report_step(format!("{}: {choice}", plan.name));
                        plan.move_to_switch(origin);
                    }
                    if let Some(port) = &profile.unproxied {
                        engine.report_step(format!(
                            "{}: {port}, so faults of links may miss traffic",
                            plan.name
                        ));
                    }
                    origin.profile = Some(profile);
                }
                Some(Err(trial)) => {
                    if plan.may_use_switch(origin) && has_used_switch(&trial) {
                        plan.move_to_switch(origin);
                    }
                    failures.push(trial);
                }
                None => {}
            }
            if let Some(text) = plan.derive_settings(origin) {
                engine.report_step(format!("{}: {text}", plan.name));
            }
            let last = failures
                .last()
                .filter(|it| it.name == plan.name && !it.is_found());
            if let Some(run) = last.and_then(|it| it.run.as_ref())
                && run.verdict.evidence.total.ok == 0
            {
                let is_unreachable = Diagnosis::of(&run.verdict) == Some(Diagnosis::WrongAddress);
                self.drop_plans_like(index, is_unreachable, engine);
            }
            index += 1;
        }
        self.lasts -= Duration::from_nanos(clock.now()).min(self.lasts / 4);
        Ok(failures)
    }

    pub(super) fn find_late_port(&self, trial: &SearchTrial) -> Option<LatePort> {
        let index = self.plans.iter().position(|it| it.name == trial.name)?;
        let origin = &self.origins[index];
        let is_open = self.plans[index].may_use_switch(origin)
            && !origin.profile.as_ref()?.rules_out_switch();
        let mut gaps = trial
            .run
            .as_ref()
            .filter(|_| is_open)?
            .verdict
            .gaps()
            .into_iter();
        let gap = gaps.find(|gap| gap.subject.as_deref() == Some(UNPROXIED_PORT))?;
        Some((index, gap.text))
    }

    /// Moves the plan to the switch if its baseline works there, and returns whether it does.
    pub(super) async fn try_switch(
        &mut self,
        (index, port): LatePort,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<bool> {
        let mut measured = None;
        if let Some(mut plan) = self.plans[index].baseline_plan(&self.origins[index]) {
            plan.move_to_switch(&self.origins[index]);
            measured = self.measure(&plan, &self.origins[index], engine).await?;
        }
        let (plan, origin) = (&mut self.plans[index], &mut self.origins[index]);
        match (measured, &mut origin.profile) {
            (Some(Ok(profile)), _) if !profile.reaches_host => {
                engine.report_step(format!(
                    "{}: using `fabric: switch`, since {port}",
                    plan.name
                ));
                plan.move_to_switch(origin);
                origin.profile = Some(profile);
            }
            (_, Some(profile)) => {
                engine.report_step(format!(
                    "{}: keeping the proxies, since the attempt on the switch failed",
                    plan.name
                ));
                profile.unproxied = Some(port);
            }
            (_, None) => {}
        }
        Ok(plan.fabric == FabricKind::Switch)
    }

    /// Leaves out the later plans of a system that has served no call.
    fn drop_plans_like(&mut self, index: usize, is_unreachable: bool, engine: TrialEngine<'_>) {
        let baseline = |index: usize| {
            let plan = self.plans[index].baseline_plan(&self.origins[index])?;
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
        for name in Vec::from_iter(alike.map(|other| self.plans[other].name.clone())) {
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
            self.origins.remove(index);
        }
    }

    /// `None` if the user has stopped the search.
    async fn measure(
        &self,
        plan: &Plan,
        origin: &PlanOrigin,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Option<Result<SystemProfile, SearchTrial>>> {
        let (file, mut result) = (write_suite(&self.out, plan)?, None);
        let request = TrialRequest::of_suite(&*file).with(["--only-baseline"]);
        let request = request.with(plan.may_use_switch(origin).then_some("--choose-fabric"));
        let lines = origin.operation_lines.iter();
        let request =
            request.with(lines.map(|(name, line)| format!("--operation-line={name}={line}")));
        let keep = |it| {
            result = Some(it);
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
        (trial.omits_faults, trial.listed_fault) = (true, None);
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
