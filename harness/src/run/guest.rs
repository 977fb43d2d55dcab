//! What this program does inside the deterministic machine: records a run, hands files out.

use std::cell::OnceCell;
use std::io::BufRead as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_nemesis::FaultRequirement;
use tribunal_nemesis::fabric::{FabricKind, switch};
use tribunal_results::Nanos;
use tribunal_results::run::RunDir;

use super::context::{ActiveRun, PhaseTimer, RunContext, RunHooks};
use super::deterministic::interleavings::InterleavingProcess;
use super::deterministic::{ENDING, GuestReport, LOOKUPS, has_programs, take_variables};
use super::execute::record_run;
use super::leftovers::LeftoverRegister;
use super::logging;
use super::standstill::{self, ReseedCallback};
use super::status::StatusDisplay;
use crate::program::runtime;
use crate::suite::plan::Plan;
use crate::suite::{self, Catalogue, Overrides, SuiteSource};
use crate::vm::work::{GuestWork, RunPart};
use crate::vm::{self, BusyProcess};

/// Records a run in a directory: the one that the host of this machine wants, or that of the suite
/// `trial`. The trial happens outside of the machine, and cannot be stopped early.
pub(crate) fn record(directory: &Path, trial: Option<&Path>) -> anyhow::Result<()> {
    let (plan, work) = match trial {
        Some(suite) => (read_plan(&SuiteSource::File(suite.into()))?, None),
        None => {
            let work = vm::next_work()?;
            (plan_of(&work)?, Some((work, BusyProcess::begin()?)))
        }
    };
    let private = match plan.fabric {
        FabricKind::Switch => switch::enter().map_err(|refusal| refusal.to_string()),
        FabricKind::Proxy => Err("the process was started without a network switch".into()),
    };
    let run = || -> anyhow::Result<()> {
        let hooks = GuestRunHooks::new(work);
        logging::start();
        // The machine has one processor: a second thread for the fabric would only cost switches.
        let scheduler = runtime()?;
        // Nobody stops a trial.
        let (_sender, never) = watch::channel(false);
        let context = RunContext {
            out: directory.into(),
            command: Vec::new(),
            reproduce: String::new(),
            profile: None,
            stop: match trial {
                Some(_) => never,
                None => host_stop()?,
            },
            fail_fast: false,
            fabric: scheduler.handle().clone(),
            private,
        };
        scheduler.block_on(record_plan(&plan, &RunDir::at(directory), &context, &hooks))
    };
    if !notes_lookups(&plan) {
        return run();
    }
    let program = std::env::current_exe()?;
    let is_ours = |path: &Path| path.starts_with(directory) || path == program;
    let (done, lookups) = vm::watch(is_ours, run)?;
    std::fs::write(directory.join(LOOKUPS), serde_json::to_vec(&lookups)?)?;
    done
}

fn read_plan(suite: &SuiteSource) -> anyhow::Result<Plan> {
    let plans = suite::load(suite, &Catalogue::built_in(), &Overrides::default());
    plans?.into_iter().next().context("the suite has no run")
}

fn plan_of(work: &GuestWork) -> anyhow::Result<Plan> {
    read_plan(&SuiteSource::Text {
        name: "plan".into(),
        yaml: take_variables(&work.plan)?.to_owned(),
    })
}

/// Whether to note which files are looked for. Breaking disks already holds such calls.
fn notes_lookups(plan: &Plan) -> bool {
    has_programs(plan) && !plan.nemesis.needs().contains(&FaultRequirement::Disk)
}

async fn record_plan(
    plan: &Plan,
    dir: &RunDir,
    context: &RunContext,
    hooks: &GuestRunHooks,
) -> anyhow::Result<()> {
    let status = StatusDisplay::relayed(&plan.name);
    let leftovers = LeftoverRegister::begin(dir)?;
    logging::to_file(&dir.log());
    let mut phases = PhaseTimer::start();
    let run = ActiveRun {
        plan,
        dir,
        context,
        status: &status,
        key_suffix: None,
    };
    let ending = record_run(run, &mut phases, hooks).await;
    let phases = phases.into_phases();
    let report = serde_json::to_vec(&GuestReport { ending, phases })?;
    std::fs::write(dir.path().join(ENDING), report)?;
    leftovers.end()?;
    Ok(())
}

/// Turns true when the host asks for an end.
fn host_stop() -> anyhow::Result<watch::Receiver<bool>> {
    let (stop, stopped) = watch::channel(false);
    let stop = Arc::new(stop);
    standstill::set_stop(Arc::clone(&stop));
    let commands = vm::commands().context("cannot listen to the host")?;
    std::thread::Builder::new()
        .name("commands".into())
        .spawn(move || {
            // Any line: there is only one command.
            let _line = commands.lines().next();
            stop.send_replace(true);
        })?;
    Ok(stopped)
}

/// Continues a run by what the host gives the machine, part by part. Each part has its own seed.
struct GuestRunHooks {
    /// The first part, and the process that keeps the machine awake; nothing in a trial.
    work: Option<(GuestWork, BusyProcess)>,
    interleavings: OnceCell<Arc<InterleavingProcess>>,
}

impl GuestRunHooks {
    fn new(work: Option<(GuestWork, BusyProcess)>) -> Self {
        work.iter().for_each(|(work, _)| standstill::set_end(work));
        Self {
            work,
            interleavings: OnceCell::new(),
        }
    }
}

impl RunHooks for GuestRunHooks {
    /// From now on, all random choices follow from the seed.
    fn ready(&self) -> anyhow::Result<Option<Plan>> {
        let Some((work, awake)) = &self.work else {
            return Ok(None);
        };
        // A start that ends at an instant is only inspected there, and never continues as a run.
        let is_shared = work.part == RunPart::START && work.until == Nanos::MAX;
        let next = is_shared.then(vm::next_work).transpose()?;
        let work = next.as_ref().unwrap_or(work);
        standstill::set_end(work);
        let interleavings = Arc::new(InterleavingProcess::begin(work.seed, awake)?);
        let interleavings = Arc::downgrade(self.interleavings.get_or_init(|| interleavings));
        self.on_reseed(Box::new(move |change| {
            if let Some(interleavings) = interleavings.upgrade() {
                interleavings.reseed(change.seed);
            }
        }));
        next.as_ref().map(plan_of).transpose()
    }

    fn on_reseed(&self, callback: ReseedCallback) {
        standstill::on_reseed(callback);
    }
}
