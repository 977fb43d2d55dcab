//! Measures the baseline of each plan once for a whole search.

use std::ffi::OsString;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_results::run::RunDir;

use super::{SearchOptions, SearchTrial};
use crate::campaign::pool::{RunOutput, run_tribunal};
use crate::campaign::shrink;
use crate::program::clock::RunClock;
use crate::record;
use crate::run::profile_file;
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;
use crate::suite::{PlanOrigin, load_recorded};

impl SearchOptions {
    /// Derives the open settings of the plans. Returns the runs in which a system failed instead.
    pub(crate) async fn apply_baselines(
        &mut self,
        stop: &watch::Receiver<bool>,
    ) -> anyhow::Result<Vec<SearchTrial>> {
        let (clock, mut failures) = (RunClock::start(), Vec::new());
        for index in 0..self.plans.len() {
            let measuring = self.plans[index]
                .baseline_plan(&self.origins[index])
                .filter(|_| !*stop.borrow());
            let measured = match measuring {
                Some(plan) => Some(self.measure(&plan, &self.origins[index], stop).await?),
                None => None,
            };
            let (plan, origin) = (&mut self.plans[index], &mut self.origins[index]);
            match measured {
                Some(Ok(profile)) => {
                    if let Some(choice) = &profile.fabric_choice {
                        note!("{}: {choice}", plan.name);
                        plan.move_to_switch(origin);
                    }
                    if let Some(port) = &profile.unproxied {
                        note!("{}: {port}, so no fault affects its traffic", plan.name);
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
                note!("{}: {text}", plan.name);
            }
        }
        self.lasts -= Duration::from_nanos(clock.now()).min(self.lasts / 4);
        Ok(failures)
    }

    /// Leaves a plan out of the search.
    pub(crate) fn drop_plan(&mut self, name: &str) {
        if let Some(index) = self.plans.iter().position(|plan| plan.name == name) {
            self.plans.remove(index);
            self.origins.remove(index);
        }
    }

    async fn measure(
        &self,
        plan: &Plan,
        origin: &PlanOrigin,
        stop: &watch::Receiver<bool>,
    ) -> anyhow::Result<Result<SystemProfile, SearchTrial>> {
        let file = tempfile::Builder::new()
            .prefix("baseline-")
            .suffix(".yaml")
            .tempfile_in(&self.out);
        let file = file.with_context(|| format!("cannot write to {}", self.out.display()))?;
        shrink::write(file.path(), plan)?;
        let args: [OsString; 3] = ["run".into(), file.path().into(), "--only-baseline".into()];
        let choice = plan
            .may_use_switch(origin)
            .then(|| "--choose-fabric".into());
        let mut output = run_tribunal(
            args.into_iter().chain(choice),
            &self.out,
            Some(stop.clone()),
        )
        .await;
        if let Ok(RunOutput { directory, .. }) = &output
            && let Ok(profile) = record::read_json(&profile_file(&RunDir::at(directory)))
        {
            // A directory that remains does no harm.
            let _ignored = std::fs::remove_dir_all(directory);
            return Ok(Ok(profile));
        }
        let trial = SearchTrial {
            name: plan.name.clone(),
            seed: plan.seed,
            faults: "baseline".into(),
            omits_faults: true,
            listed_fault: None,
            came: self.classify(&mut output),
            new: Vec::new(),
            told: output.ok(),
        };
        if trial.is_found() {
            let _path = file.keep();
        }
        Ok(Err(trial))
    }
}

fn has_used_switch(trial: &SearchTrial) -> bool {
    let file = trial
        .told
        .as_ref()
        .map(|run| RunDir::at(&run.directory).plan());
    let plan = file.and_then(|file| load_recorded(&file).ok()?);
    plan.is_some_and(|plan| plan.fabric == FabricKind::Switch)
}
