//! Measures the baseline of each plan once for a whole search.

use std::time::Duration;

use tribunal_nemesis::fabric::FabricKind;
use tribunal_results::run::RunDir;

use super::{SearchOptions, SearchTrial, write_suite};
use crate::campaign::engine::{Flow, TrialEngine, TrialRequest};
use crate::program::clock::RunClock;
use crate::record;
use crate::run::profile_file;
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;
use crate::suite::{PlanOrigin, load_recorded};

impl SearchOptions {
    /// Derives the open settings of the plans. Returns the runs in which a system failed instead.
    pub(super) async fn apply_baselines(
        &mut self,
        engine: TrialEngine<'_>,
    ) -> anyhow::Result<Vec<SearchTrial>> {
        let (clock, mut failures) = (RunClock::start(), Vec::new());
        for index in 0..self.plans.len() {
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
                            "{}: {port}, so no fault affects its traffic",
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
        }
        self.lasts -= Duration::from_nanos(clock.now()).min(self.lasts / 4);
        Ok(failures)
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
        let request = TrialRequest::of_suite(&file).with(["--only-baseline"]);
        let request = request.with(plan.may_use_switch(origin).then_some("--choose-fabric"));
        let keep = |it| {
            result = Some(it);
            Flow::Continue
        };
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
