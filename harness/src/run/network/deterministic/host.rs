//! Records a run in the deterministic machine.
//!
//! A machine boots only once, and starts the nodes only once for all runs that have the same nodes.
//! Every run resumes from a snapshot of the machine's memory. If many runs fork from the same
//! instant, that instant gets its own snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use tribunal_results::Nanos;
use tribunal_results::run::{DETERMINISTIC_MACHINE, RunDir};

use super::programs::{GuestPrograms, add_suite_files, format_paths};
use super::{ENDING, GuestReport, prepend_variables, uses_external_programs};
use crate::judge::ExecutionOutcome;
use crate::program::clock::nanos;
use crate::program::secrets;
use crate::record::data::CONSOLE;
use crate::record::seal::{mark_unmasked, seal_output};
use crate::run::context::environment::ActiveRun;
use crate::run::context::recorded::RecordedRun;
use crate::run::context::status::StatusDisplay;
use crate::run::context::unless_stopped;
use crate::run::step2_start::resources::Recording;
use crate::suite;
use crate::suite::plan::{MachinePlan, Plan, ProcessorSpeed, node_names};
use crate::vm::emulator::{Emulator, IcountShift};
use crate::vm::image::ImageFiles;
use crate::vm::kernel::Kernel;
use crate::vm::session::MachineSession;
use crate::vm::snapshot::{MachineSnapshot, SnapshotMetadata};
use crate::vm::work::{GuestWork, RunPart};

/// How often a run is attempted if its nodes access files that the machine lacks.
const ATTEMPTS_MAX: usize = 4;
const STOPPED_MESSAGE: &str = "the run was stopped before it started";
/// The entry of `run.json` with the version of the emulator.
pub(super) const EMULATOR: &str = "emulator";
/// The entry of `run.json` that marks a run as interrupted by the user. A replay cannot end such a
/// run at the same instruction.
pub(super) const INTERRUPTED_KEY: &str = "ended by hand";

/// Records the run in the deterministic machine. Errors become part of the outcome, and a run that is
/// stopped before it has a history gets an empty one.
pub(in crate::run) async fn run_in_machine(run: ActiveRun<'_>) -> RecordedRun {
    let mut machine_facts = BTreeMap::new();
    let mut result = try_run_in_machine(run, &mut machine_facts).await;
    seal_output(run.dir);
    let interrupted = *run.context.stop.borrow();
    if result.is_err() && interrupted && !run.dir.history().exists() {
        result = write_empty_history(run.plan, run.dir).await;
    }
    let ending = result.unwrap_or_else(|error| ExecutionOutcome {
        error: Some(secrets::mask_secrets(&format!("{error:#}"))),
        interrupted,
        ..ExecutionOutcome::default()
    });
    RecordedRun {
        ending,
        machine_facts,
        ..RecordedRun::default()
    }
}

/// Writes an empty history for a run that the user stopped before it began.
async fn write_empty_history(plan: &Plan, dir: &RunDir) -> anyhow::Result<ExecutionOutcome> {
    let (recording, reports) = Recording::create(plan, dir)?;
    drop(reports);
    let problems = recording.finish().await;
    Ok(ExecutionOutcome {
        error: (!problems.is_empty()).then(|| problems.join("; ")),
        interrupted: true,
        ..ExecutionOutcome::default()
    })
}

/// Rejects containers and external nodes: the machine has only this host's programs and files.
fn check_nodes_supported(plan: &Plan) -> anyhow::Result<()> {
    const ADVICE: &str = "run the suite without `--deterministic`";
    ensure!(
        plan.container_images().is_empty(),
        "nodes in containers cannot run in the deterministic machine: {ADVICE}"
    );
    let system = plan.configured_system()?;
    let runs_elsewhere = |node: String| system.runs_at(&node.into()).is_some();
    ensure!(
        !node_names(plan).into_iter().any(runs_elsewhere),
        "external nodes cannot run in the deterministic machine: {ADVICE}"
    );
    Ok(())
}

/// Prepares the machine and emulates the run in it. If programs looked for files that the machine
/// lacks, adds those and tries again. Describes the machine in `facts`.
async fn try_run_in_machine(
    run: ActiveRun<'_>,
    facts: &mut BTreeMap<String, String>,
) -> anyhow::Result<ExecutionOutcome> {
    let ActiveRun {
        plan, dir, phases, ..
    } = run;
    run.status.phase("preparing the machine");
    check_nodes_supported(plan)?;
    mark_unmasked(dir).context("cannot write to the run's directory")?;
    let emulator = Emulator::find()?;
    let mut programs = None;
    if uses_external_programs(plan) {
        let search = GuestPrograms::discover(run);
        programs = Some(phases.measure("trial", search).await?);
    }
    let mut missing = BTreeSet::new();
    for _ in 0..ATTEMPTS_MAX {
        let preparation = prepare_machine(plan, programs.as_ref(), &emulator, run.status);
        let mut stop = run.context.stop.clone();
        let prepared = phases
            .measure("machine", unless_stopped(&mut stop, preparation))
            .await;
        let (metadata, machine) = prepared.context(STOPPED_MESSAGE)??;
        record_machine_facts(&metadata, facts);
        let emulated = emulate_run(run, &machine);
        let report = phases.measure("emulation", emulated).await?;
        missing = match &mut programs {
            Some(programs) => programs.add_missing_files(dir)?,
            None => BTreeSet::new(),
        };
        if missing.is_empty() {
            phases.add_phases(report.phases);
            return Ok(conclude_emulation(run, report.ending, facts));
        }
        // The missing files may have made the system fail, so this run does not count.
        fs::remove_file(dir.history())?;
        note!(
            "the deterministic machine was missing {}",
            format_paths(&missing)
        );
        if *run.context.stop.borrow() {
            break;
        }
    }
    bail!(
        "nodes or clients looked for files that the machine did not have: {}; run again to \
         add them",
        format_paths(&missing)
    );
}

async fn emulate_run(run: ActiveRun<'_>, machine: &PreparedMachine) -> anyhow::Result<GuestReport> {
    let ActiveRun {
        plan, dir, status, ..
    } = run;
    let yaml = suite::plan_to_yaml(plan)?;
    let mut stop = run.context.stop.clone();
    let console = dir.path().join(CONSOLE);
    let starting = machine.start_run(plan, yaml, Nanos::MAX, &console, status);
    let mut session = unless_stopped(&mut stop, starting)
        .await
        .context(STOPPED_MESSAGE)??;
    session
        .wait_for_exit(&mut stop, |line| status.relay_line(line))
        .await?;
    session.extract_files(dir.path())?;
    let path = dir.path().join(ENDING);
    let report = fs::read(&path).context("the machine did not report how the run ended")?;
    fs::remove_file(path)?;
    Ok(serde_json::from_slice(&report)?)
}

/// Boots a machine for the plan, or finds its snapshot, and starts the nodes.
async fn prepare_machine(
    plan: &Plan,
    programs: Option<&GuestPrograms>,
    emulator: &Emulator,
    status: &StatusDisplay,
) -> anyhow::Result<(SnapshotMetadata, PreparedMachine)> {
    let kernel = Kernel::find_or_fetch()?;
    let mut files = ImageFiles::new(&plan.parts.program()?, &kernel)?;
    if let Some(programs) = programs {
        programs.add_to_image(&mut files)?;
    }
    if let Some(machine) = &plan.deterministic {
        add_suite_files(machine, &mut files)?;
    }
    let (count, bytes) = files.count_and_size();
    status.phase(&format!(
        "starting the machine: {count} files, {} MiB",
        bytes >> 20
    ));
    let speed = plan.deterministic.as_ref().map(|machine| machine.speed);
    let speed = IcountShift(match speed.unwrap_or_default() {
        ProcessorSpeed::Double => 0,
        ProcessorSpeed::Usual => 1,
        ProcessorSpeed::Half => 2,
        ProcessorSpeed::Quarter => 3,
    });
    let booted = MachineSnapshot::find_or_boot(emulator, &kernel, &files, speed).await?;
    let metadata = booted.metadata.clone();
    let machine = PreparedMachine::start_nodes(emulator.clone(), booted, plan, status).await?;
    Ok((metadata, machine))
}

/// The fixed seed that is used while nodes start, so that all runs with the same nodes can share
/// one snapshot of the startup.
const START_SEED: u64 = 0;

#[derive(Debug)]
pub(super) struct PreparedMachine {
    emulator: Emulator,
    booted: MachineSnapshot,
    start: GuestWork,
    /// The snapshot at which the nodes are ready; `None` if the run ends earlier.
    ready: Option<MachineSnapshot>,
}

impl PreparedMachine {
    /// Starts the nodes of a plan in a booted machine, unless a snapshot with these nodes running
    /// is already cached.
    pub(super) async fn start_nodes(
        emulator: Emulator,
        booted: MachineSnapshot,
        plan: &Plan,
        status: &StatusDisplay,
    ) -> anyhow::Result<Self> {
        let shared = plan.startup_plan();
        let start = GuestWork {
            seed: START_SEED,
            until: Nanos::MAX,
            part: RunPart::START,
            plan: prepend_variables(suite::plan_to_yaml(&shared)?),
        };
        let relay = |line: &str| match line.strip_prefix(&shared.name) {
            Some(rest) => status.relay_line(&format!("{}{rest}", plan.name)),
            None => status.relay_line(line),
        };
        let ready = booted.run_to_snapshot(&emulator, &start, relay).await?;
        Ok(Self {
            emulator,
            booted,
            start,
            ready,
        })
    }

    /// Starts a run that pauses at the instant `until`. `yaml` is the plan as it was stored.
    pub(super) async fn start_run(
        &self,
        plan: &Plan,
        yaml: String,
        until: Nanos,
        console: &Path,
        status: &StatusDisplay,
    ) -> anyhow::Result<MachineSession> {
        let MachinePlan {
            mut forks, ends, ..
        } = plan.deterministic.clone().unwrap_or_default();
        forks.sort_by_key(|fork| fork.at);
        forks.retain(|fork| nanos(fork.at.0) < until);
        let ends = ends.map(|ends| nanos(ends.0)).filter(|ends| *ends < until);
        let (until, part) = match ends {
            Some(ends) => (ends, RunPart::CUT_SHORT),
            None => (until, RunPart::REST),
        };
        let mut from = self.ready.as_ref().unwrap_or(&self.booted).clone();
        let mut work = GuestWork {
            seed: plan.seed,
            until,
            part,
            plan: prepend_variables(yaml),
        };
        // Run to each fork and take a snapshot there. The part before the first fork uses the plan
        // without forks, so that all runs with that prefix share its cached snapshot.
        for (index, fork) in forks.iter().enumerate() {
            if index == 0 {
                work.plan = prepend_variables(suite::plan_to_yaml(&without_forks(plan))?);
            }
            let before = GuestWork {
                until: nanos(fork.at.0),
                part: RunPart::UNTIL_FORK,
                ..work.clone()
            };
            let relay = |line: &str| status.relay_line(line);
            let Some(forked) = from.run_to_snapshot(&self.emulator, &before, relay).await? else {
                // The run ends before the fork.
                break;
            };
            from = forked;
            work.seed = fork.seed;
            work.plan = serde_json::to_string(&fork.nemesis)?;
        }
        MachineSession::start(&self.emulator, &from, &work, console).await
    }

    /// Replays only the startup, and pauses at the instant `until`, before the nodes are ready.
    pub(super) async fn replay_startup_until(
        &self,
        until: Nanos,
        console: &Path,
    ) -> anyhow::Result<MachineSession> {
        let work = GuestWork {
            until,
            ..self.start.clone()
        };
        MachineSession::start(&self.emulator, &self.booted, &work, console).await
    }
}

/// The plan without its forks and early end. All runs that fork from it share this prefix.
fn without_forks(plan: &Plan) -> Plan {
    let machine = plan.deterministic.as_ref().map(|machine| MachinePlan {
        forks: Vec::new(),
        ends: None,
        ..machine.clone()
    });
    Plan {
        deterministic: machine,
        ..plan.clone()
    }
}

/// Describes the emulator and the kernel that are available on this host.
pub(crate) fn describe_machine() -> anyhow::Result<String> {
    Ok(format!(
        "{} and {}",
        Emulator::find()?.version,
        Kernel::describe_available()?
    ))
}

/// Notes in `facts` whether the user interrupted the run. The guest also reports the early end that a
/// plan may schedule as an interruption, so that flag is cleared unless the user has stopped the run.
fn conclude_emulation(
    run: ActiveRun<'_>,
    mut ending: ExecutionOutcome,
    facts: &mut BTreeMap<String, String>,
) -> ExecutionOutcome {
    let has_scheduled_end = run
        .plan
        .deterministic
        .as_ref()
        .is_some_and(|machine| machine.ends.is_some());
    if has_scheduled_end && !*run.context.stop.borrow() {
        ending.interrupted = false;
    }
    if ending.interrupted {
        facts.insert(INTERRUPTED_KEY.into(), "yes".into());
    }
    ending
}

/// Adds the machine's snapshot, emulator, kernel and image to `facts`, for `run.json`.
fn record_machine_facts(metadata: &SnapshotMetadata, facts: &mut BTreeMap<String, String>) {
    let mut insert = |name: &str, value: String| facts.insert(name.into(), value);
    insert(DETERMINISTIC_MACHINE, metadata.key.clone());
    insert(EMULATOR, metadata.emulator.clone());
    insert("emulated machine", metadata.machine_type().to_owned());
    insert(
        "emulated kernel",
        format!("{} ({})", metadata.kernel, metadata.kernel_hash),
    );
    let files = metadata.image_files;
    let mib = metadata.image_bytes / (1024 * 1024);
    insert(
        "image",
        format!("{} ({files} files, {mib} MiB)", metadata.image_hash),
    );
}
