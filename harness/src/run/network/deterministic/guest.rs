//! The guest's side of a deterministic run: records it, and applies the host's plans and seeds.

use std::cell::OnceCell;
use std::io::BufRead as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_nemesis::FaultRequirement;
use tribunal_nemesis::fabric::{Fabric, FabricKind, switch};
use tribunal_nemesis::schedule::{NemesisChange, StepTriggers};
use tribunal_results::Nanos;
use tribunal_results::run::RunDir;

use super::interleavings::InterleavingProcess;
use super::{ENDING, GuestReport, LOOKUPS, extract_variables, uses_external_programs};
use crate::judge::ExecutionOutcome;
use crate::program::new_runtime;
use crate::run::context::environment::ActiveRun;
use crate::run::context::leftovers::LeftoverRegister;
use crate::run::context::logging;
use crate::run::context::status::StatusDisplay;
use crate::run::context::{PhaseTimer, RunContext};
use crate::run::network::rules::report_network_limits;
use crate::run::recorder::breakpoint;
use crate::run::recording::run_load;
use crate::run::step2_start::local::LocalMachine;
use crate::run::step2_start::resources::RunResources;
use crate::run::step3_drive::load::build_triggers;
use crate::run::step3_drive::prepare_load;
use crate::run::step5_settle::finish_recording;
use crate::suite::plan::Plan;
use crate::suite::{self, Catalogue, Overrides, SuiteSource, seed};
use crate::vm::work::{GuestWork, RunPart};
use crate::vm::{self, BusyProcess};

/// Executes a run and records it in `directory`. The plan comes from the host, unless `trial` names
/// a suite file. A trial run, which finds the files that the nodes need, executes outside of the
/// machine and cannot be stopped early.
pub(crate) fn record_guest_run(directory: &Path, trial: Option<&Path>) -> anyhow::Result<()> {
    let (plan, work) = match trial {
        Some(suite) => (read_plan(&SuiteSource::File(suite.into()))?, None),
        None => {
            let work = vm::next_work()?;
            (parse_work_plan(&work)?, Some((work, BusyProcess::begin()?)))
        }
    };
    let private = match plan.fabric {
        FabricKind::Switch => switch::enter().map_err(|refusal| refusal.to_string()),
        FabricKind::Proxy => Err("the process was started without a network switch".into()),
    };
    let run = || -> anyhow::Result<()> {
        let guest = Guest::new(work);
        logging::start();
        // The machine has one processor, so a second thread for the fabric would only add context
        // switches.
        let scheduler = new_runtime()?;
        // A trial is never stopped.
        let (_sender, never) = watch::channel(false);
        let context = RunContext {
            out: directory.into(),
            command: Vec::new(),
            reproduce: String::new(),
            profile: None,
            stop: match trial {
                Some(_) => never,
                None => listen_for_stop()?,
            },
            fail_fast: false,
            fabric: scheduler.handle().clone(),
            private,
        };
        scheduler.block_on(record_plan(&plan, &RunDir::at(directory), &context, &guest))
    };
    if !should_record_lookups(&plan) {
        return run();
    }
    let program = std::env::current_exe()?;
    let is_ours = |path: &Path| path.starts_with(directory) || path == program;
    let (result, lookups) = vm::record_lookups(is_ours, run)?;
    std::fs::write(directory.join(LOOKUPS), serde_json::to_vec(&lookups)?)?;
    result
}

fn read_plan(suite: &SuiteSource) -> anyhow::Result<Plan> {
    let plans = suite::load(suite, &Catalogue::built_in(), &Overrides::default());
    plans?.into_iter().next().context("the suite has no run")
}

fn parse_work_plan(work: &GuestWork) -> anyhow::Result<Plan> {
    read_plan(&SuiteSource::Text {
        name: "plan".into(),
        yaml: extract_variables(&work.plan)?.to_owned(),
    })
}

/// Whether to record file lookups. This is impossible in a run with disk faults, which already use
/// the only seccomp listener that a process may have.
fn should_record_lookups(plan: &Plan) -> bool {
    uses_external_programs(plan) && !plan.nemesis.needs().contains(&FaultRequirement::Disk)
}

/// Runs steps 2 to 5 inside the guest, and writes the outcome to a file for the host.
async fn record_plan(
    plan: &Plan,
    dir: &RunDir,
    context: &RunContext,
    guest: &Guest,
) -> anyhow::Result<()> {
    let status = StatusDisplay::for_guest(&plan.name);
    let leftovers = LeftoverRegister::begin(dir)?;
    logging::to_file(&dir.log());
    let phases = PhaseTimer::start();
    let run = ActiveRun {
        environment: &LocalMachine,
        plan,
        dir,
        context,
        status: &status,
        phases: &phases,
        key_suffix: None,
        exchanges: None,
        startup_watcher: None,
    };
    let mut resources = RunResources::default();
    let mut ending = ExecutionOutcome::default();
    let result = guest
        .start_and_run_load(&mut resources, run, &mut ending)
        .await;
    let mut recorded = finish_recording(resources, run, result, ending).await;
    report_network_limits(&mut recorded, None, None);
    let ending = recorded.ending;
    let phases = phases.phases();
    let report = serde_json::to_vec(&GuestReport { ending, phases })?;
    std::fs::write(dir.path().join(ENDING), report)?;
    leftovers.end()?;
    Ok(())
}

/// Returns a flag that becomes true when the host requests a stop.
fn listen_for_stop() -> anyhow::Result<watch::Receiver<bool>> {
    let (stop, stopped) = watch::channel(false);
    let stop = Arc::new(stop);
    breakpoint::set_stop_signal(Arc::clone(&stop));
    let commands = vm::open_commands().context("cannot open the host's command port")?;
    std::thread::Builder::new()
        .name("commands".into())
        .spawn(move || {
            // The content of the line does not matter, since stopping is the only command.
            let _line = commands.lines().next();
            stop.send_replace(true);
        })?;
    Ok(stopped)
}

/// Executes the parts of a run as the host sends them. Each part has its own seed.
struct Guest {
    /// The first part, and the process that keeps the CPU busy; `None` in a trial.
    work: Option<(GuestWork, BusyProcess)>,
    interleavings: OnceCell<Arc<InterleavingProcess>>,
}

impl Guest {
    fn new(work: Option<(GuestWork, BusyProcess)>) -> Self {
        work.iter()
            .for_each(|(work, _)| breakpoint::set_breakpoint(work));
        Self {
            work,
            interleavings: OnceCell::new(),
        }
    }

    /// Runs the steps of an ordinary run, but lets the host change the plan and the seeds.
    async fn start_and_run_load(
        &self,
        resources: &mut RunResources,
        run: ActiveRun<'_>,
        ending: &mut ExecutionOutcome,
    ) -> anyhow::Result<()> {
        let Some(system) = resources.start(run).await? else {
            return Ok(());
        };
        let next_plan = self.receive_plan()?;
        if let Some(plan) = &next_plan {
            run.status.switch_plan(plan);
            system.fabric.reseed(seed::stream(plan.seed, "links"));
        }
        let plan = next_plan.as_ref().unwrap_or(run.plan);
        let run = ActiveRun { plan, ..run };
        // The preparation records events, so the run may already fork there.
        let triggers = build_triggers(plan);
        reseed_at_forks(&triggers, &system.fabric);
        let Some(load) = prepare_load(run, &system).await? else {
            return Ok(());
        };
        run_load(run, &system, load, triggers, ending).await
    }

    /// Called when the nodes are ready. If several runs share this startup, waits for the host to
    /// send the plan of this run, and returns it. From now on, all random choices follow from the
    /// run's seed.
    fn receive_plan(&self) -> anyhow::Result<Option<Plan>> {
        let Some((work, busy)) = &self.work else {
            return Ok(None);
        };
        // A startup that pauses at an instant is only inspected, and never continues as a run.
        let is_shared = work.part == RunPart::START && work.until == Nanos::MAX;
        let next = is_shared.then(vm::next_work).transpose()?;
        let work = next.as_ref().unwrap_or(work);
        breakpoint::set_breakpoint(work);
        let interleavings = Arc::new(InterleavingProcess::spawn(work.seed, busy)?);
        let interleavings = Arc::downgrade(self.interleavings.get_or_init(|| interleavings));
        breakpoint::add_reseed_callback(Box::new(move |change| {
            if let Some(interleavings) = interleavings.upgrade() {
                interleavings.reseed(change.seed);
            }
        }));
        next.as_ref().map(parse_work_plan).transpose()
    }
}

/// Gives the nemesis and the fabric new seeds whenever the run forks.
fn reseed_at_forks(triggers: &Arc<StepTriggers>, fabric: &Arc<Fabric>) {
    // The callbacks are static, so strong references would keep both alive after the run.
    let (triggers, fabric) = (Arc::downgrade(triggers), Arc::downgrade(fabric));
    breakpoint::add_reseed_callback(Box::new(move |change| {
        if let Some(triggers) = triggers.upgrade() {
            triggers.change(NemesisChange {
                seed: seed::stream(change.seed, "nemesis"),
                ..change.clone()
            });
        }
        if let Some(fabric) = fabric.upgrade() {
            fabric.reseed(seed::stream(change.seed, "links"));
        }
    }));
}
