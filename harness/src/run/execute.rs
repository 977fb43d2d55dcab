//! Executes one run, from its plan to its report. [`execute`] lists the steps.

use anyhow::Context as _;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_results::RunVerdict;
use tribunal_results::run::{RunDir, RunInfo};

use super::context::directory::{self, DiskReserve};
use super::context::environment::{ActiveRun, Environment};
use super::context::leftovers::LeftoverRegister;
use super::context::logging;
use super::context::recorded::{RecordedRun, RecordingKind, SetupStage, ShelvedRecord};
use super::context::status::StatusDisplay;
use super::context::{PhaseTimer, RunContext, RunOutcome};
use super::network::deterministic;
use super::network::rules::{find_doubt, has_certain_violation, keep_proxies, prefers_switch};
use super::network::switch_process::record_on_switch;
use super::recording::record_here;
use super::step1_plan::baseline;
use super::step2_start::local::LocalMachine;
use super::step6_judge::single_client::ClientDiagnosis;
use super::step7_report::{judge_record, write_report};
use crate::record;
use crate::suite::PlanOrigin;
use crate::suite::plan::Plan;
use crate::suite::system_profile::SystemProfile;

/// Runs a plan:
///
/// 1. **plan**: writes the plan into a new run directory, and measures what the suite leaves open;
/// 2. **start**: opens the record and the network, and starts the nodes;
/// 3. **drive**: connects the clients, and invokes operations;
/// 4. **inject**: meanwhile injects and heals faults;
/// 5. **settle**: heals all faults, waits for the recovery, reads the final state, and stops everything;
/// 6. **judge**: runs the checkers on the record, in a child process;
/// 7. **report**: writes the verdict and renders the reports.
///
/// Steps 2 to 5 are one *recording*, in `steps.rs`. It may take place in a child process or an emulated
/// machine. After step 1, every error becomes part of the result.
///
/// # Errors
/// If the run directory cannot be made or written to.
pub async fn execute(
    plan: &Plan,
    context: &RunContext,
    status: &StatusDisplay,
) -> anyhow::Result<RunOutcome> {
    execute_with(
        &LocalMachine,
        &mut plan.clone(),
        Measuring::Nothing,
        context,
        status,
    )
    .await
}

/// What a run measures before step 2.
pub(crate) enum Measuring {
    Nothing,
    /// Nothing either. The plan may use the switch, although this process has not entered its network.
    StoredPlan,
    /// The baseline, if the suite leaves open what follows from it.
    OpenSettings(PlanOrigin),
    /// The baseline, with this very plan. Unless that fails, the run then ends without a verdict.
    OnlyBaseline(PlanOrigin),
}

impl Measuring {
    /// Of the trials of a campaign, only the baseline of a search tries one client.
    fn client_diagnosis(&self) -> ClientDiagnosis {
        match self {
            Self::Nothing | Self::StoredPlan => ClientDiagnosis::default(),
            Self::OpenSettings(origin) | Self::OnlyBaseline(origin) => ClientDiagnosis {
                may_try: matches!(self, Self::OnlyBaseline(_)) || !origin.is_stored_plan,
                lines: origin.operation_lines.clone(),
            },
        }
    }
}

/// Like [`execute`], and sets the derived settings in `plan`. If the system fails while it is measured,
/// that record is judged instead.
pub(crate) async fn execute_with(
    environment: &dyn Environment,
    plan: &mut Plan,
    measuring: Measuring,
    context: &RunContext,
    status: &StatusDisplay,
) -> anyhow::Result<RunOutcome> {
    // Step 1: plan.
    let mut phases = PhaseTimer::start();
    let (dir, mut info) = directory::create_run_directory(plan, context)?;
    let reserve = DiskReserve::new(&dir);
    let leftovers =
        LeftoverRegister::begin(&dir).context("cannot create the run's `leftovers` file")?;
    logging::to_file(&dir.log());
    let site = RunSite {
        environment,
        dir: &dir,
        context,
        status,
    };
    let mut execution = Execution {
        site,
        plan,
        info: &mut info,
        phases: &mut phases,
    };
    let diagnosis = measuring.client_diagnosis();
    let planned = execution.complete_plan(measuring).await?;

    // Steps 2 to 5: start, drive, inject, settle.
    let recorded = execution.record(planned).await?;
    drop(reserve);

    let (mut verdict, mut frozen) = (RunVerdict::default(), false);
    if let Some(mut recorded) = recorded {
        frozen = recorded.ending.frozen.is_some();

        // Step 6: judge.
        let run = site.begin(plan, &info);
        verdict = judge_record(run, &mut recorded, diagnosis, &mut phases).await;

        // Step 7: report.
        status.phase("writing the report");
        write_report(plan, &dir, &mut info, &mut verdict, recorded, phases);
        directory::link_latest(&dir);
    }
    if let Err(e) = leftovers.end() {
        tracing::warn!("cannot remove the run's `leftovers` file: {e}");
    }
    logging::to_nowhere();
    status.phase("done");
    Ok(RunOutcome {
        dir,
        info,
        verdict,
        frozen,
    })
}

/// The result of step 1.
enum PlanningOutcome {
    /// The plan runs as it was given. See [`Execution::record_run`] for `may_spawn`.
    Unchanged {
        may_spawn: bool,
    },
    /// Its open settings are derived, and the run may still change its fabric.
    Derived {
        origin: Box<PlanOrigin>,
        may_spawn: bool,
    },
    BaselineFailed(Box<RecordedRun>),
    OnlyBaseline,
}

/// What all recordings of a run share.
#[derive(Clone, Copy)]
struct RunSite<'a> {
    environment: &'a dyn Environment,
    dir: &'a RunDir,
    context: &'a RunContext,
    status: &'a StatusDisplay,
}

impl<'a> RunSite<'a> {
    fn begin(self, plan: &'a Plan, info: &'a RunInfo) -> ActiveRun<'a> {
        ActiveRun::new(
            self.environment,
            plan,
            self.dir,
            info,
            self.context,
            self.status,
        )
    }
}

/// A run, between the creation of its directory and its verdict.
struct Execution<'a> {
    site: RunSite<'a>,
    plan: &'a mut Plan,
    info: &'a mut RunInfo,
    phases: &'a mut PhaseTimer,
}

impl Execution<'_> {
    /// Writes the plan again, with a new key suffix.
    fn write_plan(&mut self) -> anyhow::Result<()> {
        let started = self.info.started.clone();
        *self.info = directory::write_plan(self.plan, self.site.context, started, self.site.dir)?;
        Ok(())
    }

    /// Records the baseline, and derives the settings that follow from it.
    async fn complete_plan(&mut self, measuring: Measuring) -> anyhow::Result<PlanningOutcome> {
        let (plan, fabric) = (self.plan.clone(), self.plan.fabric);
        let (baseline, mut origin, has_run) = match measuring {
            Measuring::Nothing => return Ok(PlanningOutcome::Unchanged { may_spawn: false }),
            Measuring::StoredPlan => return Ok(PlanningOutcome::Unchanged { may_spawn: true }),
            Measuring::OnlyBaseline(origin) => (Some(plan), origin, false),
            Measuring::OpenSettings(origin) => {
                let baseline = plan.baseline_plan(&origin);
                (baseline.filter(|_| !plan.may_inherit_state()), origin, true)
            }
        };
        if let Some(baseline) = baseline {
            let run = self.site.begin(&baseline, self.info);
            let may_abandon = baseline.may_use_switch(&origin);
            let first = record_here(run, RecordingKind::Baseline, may_abandon, self.phases).await;
            let mut recorded = self
                .choose_fabric(baseline, RecordingKind::Baseline, first, &origin)
                .await?;
            let Some(profile) = recorded.profile.take() else {
                return Ok(PlanningOutcome::BaselineFailed(recorded.into()));
            };
            baseline::replace_record(self.site.dir, &profile)?;
            origin.profile = Some(profile);
        }
        if !has_run {
            return Ok(PlanningOutcome::OnlyBaseline);
        }
        if let Some(text) = self.plan.derive_settings(&origin) {
            self.site
                .status
                .remark(&format!("{}: {text}", self.plan.name));
        }
        self.plan.allow_for_unknown_timers(&origin);
        self.write_plan()?;
        Ok(PlanningOutcome::Derived {
            origin: origin.into(),
            may_spawn: self.plan.fabric != fabric,
        })
    }

    /// Returns the recording to judge, if any.
    async fn record(&mut self, planned: PlanningOutcome) -> anyhow::Result<Option<RecordedRun>> {
        Ok(Some(match planned {
            PlanningOutcome::OnlyBaseline => return Ok(None),
            PlanningOutcome::BaselineFailed(recorded) => *recorded,
            PlanningOutcome::Unchanged { may_spawn } => {
                let mut recorded = self.record_run(may_spawn, false).await;
                keep_proxies(&mut recorded, None, None);
                recorded
            }
            PlanningOutcome::Derived { origin, may_spawn } => {
                let may_abandon = self.plan.may_use_switch(&origin)
                    && !(origin.profile.as_ref()).is_some_and(SystemProfile::rules_out_switch);
                let first = self.record_run(may_spawn, may_abandon).await;
                self.choose_fabric(self.plan.clone(), RecordingKind::Run, first, &origin)
                    .await?
            }
        }))
    }

    /// With `may_spawn`, a child process records the run if this one lacks the switch that it needs.
    async fn record_run(&mut self, may_spawn: bool, may_abandon: bool) -> RecordedRun {
        let info = self.info.clone();
        let run = self.site.begin(self.plan, &info);
        if run.plan.deterministic.is_some() {
            return RecordedRun {
                ending: deterministic::run_in_machine(run, self.phases, self.info).await,
                ..RecordedRun::default()
            };
        }
        if may_spawn && run.plan.fabric == FabricKind::Switch && run.context.private.is_err() {
            return record_on_switch(run, RecordingKind::Run, self.phases).await;
        }
        record_here(run, RecordingKind::Run, may_abandon, self.phases).await
    }

    /// Repeats `first`, a recording of `plan`, on the switch if the suite allows that and the system may
    /// need it. Returns the recording that counts.
    async fn choose_fabric(
        &mut self,
        plan: Plan,
        kind: RecordingKind,
        mut first: RecordedRun,
        origin: &PlanOrigin,
    ) -> anyhow::Result<RecordedRun> {
        let run = self.site.begin(&plan, self.info);
        let baseline = origin.profile.as_ref();
        let doubt = match plan.may_use_switch(origin) {
            true => find_doubt(run, kind, &first, baseline).await,
            false => None,
        };
        let Some(doubt) = doubt else {
            // Only a stop keeps an abandoned start-up from being repeated.
            first.ending.interrupted |= first.is_abandoned;
            keep_proxies(&mut first, None, baseline);
            return Ok(first);
        };
        self.site
            .status
            .phase(&format!("{doubt}; trying the switch"));
        let (mut with_proxies, mut moved) = (self.shelve()?, plan.clone());
        moved.move_to_switch(origin);
        self.plan.move_to_switch(origin);
        // Nodes may keep the keys of the first recording outside of their data directories.
        self.write_plan()?;
        let run = self.site.begin(&moved, self.info);
        let mut second = record_on_switch(run, kind, self.phases).await;
        // A further recording might see what this one has written.
        let is_final =
            first.is_abandoned && second.stage == SetupStage::Working && plan.may_inherit_state();
        if first.is_abandoned && !is_final && !prefers_switch(kind, &first, &second) {
            self.site
                .status
                .phase("the attempt on the switch failed; trying proxies again");
            let on_switch = self.shelve()?;
            self.plan.clone_from(&with_proxies.plan);
            self.write_plan()?;
            let run = self.site.begin(&plan, self.info);
            first = record_here(run, kind, false, self.phases).await;
            if has_certain_violation(run, &first).await {
                keep_proxies(&mut first, Some(second), baseline);
                return Ok(first);
            }
            with_proxies = self.shelve()?;
            self.restore(on_switch)?;
        }
        if is_final || prefers_switch(kind, &first, &second) {
            let line = format!("using `fabric: switch`, since {doubt}");
            self.site.status.remark(&format!("{}: {line}", plan.name));
            if let Some(profile) = &mut second.profile {
                profile.fabric_choice = Some(line);
            }
            return Ok(second);
        }
        self.restore(with_proxies)?;
        keep_proxies(&mut first, Some(second), baseline);
        Ok(first)
    }

    fn shelve(&self) -> anyhow::Result<ShelvedAttempt> {
        Ok(ShelvedAttempt {
            record: ShelvedRecord::take(self.site.dir)?,
            plan: self.plan.clone(),
            info: self.info.clone(),
        })
    }

    fn restore(&mut self, attempt: ShelvedAttempt) -> anyhow::Result<()> {
        *self.plan = attempt.plan;
        self.write_plan()?;
        *self.info = attempt.info;
        record::write_info(self.site.dir, self.info)?;
        attempt.record.restore(self.site.dir)
    }
}

/// A recording with one fabric, while the other is tried.
struct ShelvedAttempt {
    record: ShelvedRecord,
    plan: Plan,
    info: RunInfo,
}
