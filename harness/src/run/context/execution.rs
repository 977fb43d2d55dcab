//! The state of a run, from the creation of its directory to its report.

use tribunal_nemesis::fabric::FabricKind;
use tribunal_results::run::{KEY_SUFFIX, RunDir, RunInfo};

use super::environment::{ActiveRun, Environment};
use super::status::StatusDisplay;
use super::{PhaseTimer, RunContext, directory};
use crate::suite::plan::Plan;

/// What a run measures before step 2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measuring {
    Nothing,
    /// Nothing either. The plan may use the switch, although this process has not entered its network.
    StoredPlan,
    /// The baseline, if the suite leaves open what follows from it.
    OpenSettings,
    /// The baseline, with this very plan. Unless that fails, the run then ends without a verdict.
    OnlyBaseline,
}

/// One run. It may have several recordings, between which its plan changes.
pub(in crate::run) struct Execution<'a> {
    environment: &'a dyn Environment,
    context: &'a RunContext,
    pub(in crate::run) status: &'a StatusDisplay,
    pub(in crate::run) measuring: Measuring,
    pub(in crate::run) plan: &'a mut Plan,
    /// The plan's fabric before step 1. The caller has prepared this process only for that one.
    pub(in crate::run) given_fabric: FabricKind,
    pub(in crate::run) dir: RunDir,
    pub(in crate::run) info: RunInfo,
    pub(in crate::run) phases: PhaseTimer,
}

impl<'a> Execution<'a> {
    /// Creates the run directory, and writes the plan into it.
    pub(in crate::run) fn create(
        environment: &'a dyn Environment,
        plan: &'a mut Plan,
        measuring: Measuring,
        context: &'a RunContext,
        status: &'a StatusDisplay,
    ) -> anyhow::Result<Self> {
        let phases = PhaseTimer::start();
        let (dir, info) = directory::create_run_directory(plan, context)?;
        Ok(Self {
            environment,
            context,
            status,
            measuring,
            given_fabric: plan.fabric,
            plan,
            dir,
            info,
            phases,
        })
    }

    /// Borrows what steps 2 to 5 need to record `plan`: the run's own, or that of its baseline.
    pub(in crate::run) fn active_run<'b>(&'b self, plan: &'b Plan) -> ActiveRun<'b> {
        ActiveRun {
            environment: self.environment,
            plan,
            dir: &self.dir,
            context: self.context,
            status: self.status,
            phases: &self.phases,
            key_suffix: self.info.machine.get(KEY_SUFFIX).map(String::as_str),
            exchanges: None,
            startup_watcher: None,
        }
    }

    /// Writes the plan again, with a new key suffix.
    pub(in crate::run) fn write_plan(&mut self) -> anyhow::Result<()> {
        let started = self.info.started.clone();
        self.info = directory::write_plan(self.plan, self.context, started, &self.dir)?;
        Ok(())
    }
}
