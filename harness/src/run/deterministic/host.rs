//! Has the deterministic machine record a run.
//!
//! A machine boots once, and starts the nodes once for all runs with the same nodes. Every run
//! continues from a snapshot of its memory. If many runs continue from one instant, there is a
//! snapshot of that, too.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use tribunal_results::Nanos;
use tribunal_results::run::{DETERMINISTIC_MACHINE, RunDir, RunInfo};

use super::programs::{GuestPrograms, add_named, list};
use super::{ENDING, GuestReport, has_programs, with_variables};
use crate::judge::ExecutionOutcome;
use crate::program::clock::nanos;
use crate::program::secrets;
use crate::run::context::{ActiveRun, PhaseTimer};
use crate::run::stage::{Recording, unless_stopped};
use crate::run::status::StatusDisplay;
use crate::suite;
use crate::suite::plan::{MachinePlan, Plan, ProcessorSpeed, node_names};
use crate::vm::emulator::{Emulator, IcountShift};
use crate::vm::image::ImageFiles;
use crate::vm::kernel::Kernel;
use crate::vm::session::MachineSession;
use crate::vm::snapshot::{MachineSnapshot, SnapshotMetadata};
use crate::vm::work::{GuestWork, RunPart};

/// How often a run is tried if its nodes look for files that the machine does not have.
const ATTEMPTS: usize = 4;
const STOPPED: &str = "stopped before it began";
/// The file in the run directory with the output of the machine's console.
pub(super) const CONSOLE: &str = "console.log";
/// The entry of `run.json` with the version of the emulator.
pub(super) const EMULATOR: &str = "emulator";
/// Marks a run in `run.json` that the user stopped: no replay ends at the same instruction.
pub(super) const ENDED_BY_HAND: &str = "ended by hand";

pub(in crate::run) async fn run(
    run: ActiveRun<'_>,
    phases: &mut PhaseTimer,
    info: &mut RunInfo,
) -> ExecutionOutcome {
    let mut done = try_run(run, phases, info).await;
    secrets::mask_files(&run.dir.path().join(CONSOLE));
    let interrupted = *run.context.stop.borrow();
    if done.is_err() && interrupted && !run.dir.history().exists() {
        done = record_nothing(run.plan, run.dir).await;
    }
    done.unwrap_or_else(|error| ExecutionOutcome {
        error: Some(secrets::mask(&format!("{error:#}"))),
        interrupted,
        frozen: None,
    })
}

/// Writes an empty history for a run that the user stopped before it began.
async fn record_nothing(plan: &Plan, dir: &RunDir) -> anyhow::Result<ExecutionOutcome> {
    let (recording, reports) = Recording::begin(plan, dir)?;
    drop(reports);
    let problems = recording.end().await;
    Ok(ExecutionOutcome {
        error: (!problems.is_empty()).then(|| problems.join("; ")),
        interrupted: true,
        frozen: None,
    })
}

/// The machine only has programs and files that this one has.
fn check_nodes(plan: &Plan) -> anyhow::Result<()> {
    const ADVICE: &str = "run the suite without `--deterministic`";
    ensure!(
        plan.images().is_empty(),
        "nodes in containers cannot run in the deterministic machine: {ADVICE}"
    );
    let system = plan.system()?;
    let runs_elsewhere = |node: String| system.runs_at(&node.into()).is_some();
    ensure!(
        !node_names(plan).into_iter().any(runs_elsewhere),
        "nodes that run already cannot be in the deterministic machine: {ADVICE}"
    );
    Ok(())
}

async fn try_run(
    run: ActiveRun<'_>,
    phases: &mut PhaseTimer,
    info: &mut RunInfo,
) -> anyhow::Result<ExecutionOutcome> {
    let (plan, dir) = (run.plan, run.dir);
    run.status.phase("preparing the machine");
    check_nodes(plan)?;
    let emulator = Emulator::find()?;
    let mut programs = None;
    if has_programs(plan) {
        let found = GuestPrograms::find(run);
        programs = Some(phases.during("trial", found).await?);
    }
    let mut missing = BTreeSet::new();
    for _ in 0..ATTEMPTS {
        let machine = prepare(plan, programs.as_ref(), &emulator, run.status);
        let mut stop = run.context.stop.clone();
        let machine = phases.during("machine", unless_stopped(&mut stop, machine));
        let (about, machine) = machine.await.context(STOPPED)??;
        describe(&about, info);
        let emulated = emulate(run, &machine);
        let report = phases.during("emulation", emulated).await?;
        missing = match &mut programs {
            Some(programs) => programs.learn(dir)?,
            None => BTreeSet::new(),
        };
        if missing.is_empty() {
            phases.add(report.phases);
            let ends = plan.deterministic.as_ref().and_then(|machine| machine.ends);
            if ends.is_some() && !*run.context.stop.borrow() {
                return Ok(ExecutionOutcome {
                    interrupted: false,
                    ..report.ending
                });
            }
            if report.ending.interrupted {
                info.machine.insert(ENDED_BY_HAND.into(), "yes".into());
            }
            return Ok(report.ending);
        }
        // The missing files may have made the system fail, so this run does not count.
        fs::remove_file(dir.history())?;
        note!("the machine lacked {}", list(&missing));
        if *run.context.stop.borrow() {
            break;
        }
    }
    bail!(
        "nodes or clients looked for files that the machine did not have: {}; it will have them when this \
         is run again",
        list(&missing)
    );
}

async fn emulate(run: ActiveRun<'_>, machine: &PreparedMachine) -> anyhow::Result<GuestReport> {
    let ActiveRun {
        plan, dir, status, ..
    } = run;
    let yaml = suite::plan_to_yaml(plan)?;
    let mut stop = run.context.stop.clone();
    let console = dir.path().join(CONSOLE);
    let begun = machine.run(plan, yaml, Nanos::MAX, &console, status);
    let mut session = unless_stopped(&mut stop, begun).await.context(STOPPED)??;
    session.wait(&mut stop, |line| status.relay(line)).await?;
    session.unpack(dir.path())?;
    let path = dir.path().join(ENDING);
    let report = fs::read(&path).context("the machine did not say how the run ended")?;
    fs::remove_file(path)?;
    Ok(serde_json::from_slice(&report)?)
}

/// Boots a machine for the plan, or finds its snapshot, starts the nodes, and says what it has.
async fn prepare(
    plan: &Plan,
    programs: Option<&GuestPrograms>,
    emulator: &Emulator,
    status: &StatusDisplay,
) -> anyhow::Result<(SnapshotMetadata, PreparedMachine)> {
    let kernel = Kernel::find()?;
    let mut files = ImageFiles::new(&plan.parts.program()?, &kernel)?;
    if let Some(programs) = programs {
        programs.add_to(&mut files)?;
    }
    if let Some(machine) = &plan.deterministic {
        add_named(machine, &mut files)?;
    }
    let (count, bytes) = files.size();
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
    let booted = MachineSnapshot::of(emulator, &kernel, &files, speed).await?;
    let about = booted.about.clone();
    let machine = PreparedMachine::start(emulator.clone(), booted, plan, status).await?;
    Ok((about, machine))
}

/// The seed while nodes start. All runs with the same nodes share the start.
const START_SEED: u64 = 0;

#[derive(Debug)]
pub(super) struct PreparedMachine {
    emulator: Emulator,
    booted: MachineSnapshot,
    start: GuestWork,
    /// The machine when the nodes are ready; `None` if the run ends before.
    ready: Option<MachineSnapshot>,
}

impl PreparedMachine {
    /// Starts the nodes of a plan in a booted machine, unless there is a snapshot of this already.
    pub(super) async fn start(
        emulator: Emulator,
        booted: MachineSnapshot,
        plan: &Plan,
        status: &StatusDisplay,
    ) -> anyhow::Result<Self> {
        let shared = plan.start();
        let start = GuestWork {
            seed: START_SEED,
            until: Nanos::MAX,
            part: RunPart::START,
            plan: with_variables(suite::plan_to_yaml(&shared)?),
        };
        let said = |line: &str| match line.strip_prefix(&shared.name) {
            Some(rest) => status.relay(&format!("{}{rest}", plan.name)),
            None => status.relay(line),
        };
        let ready = booted.after(&emulator, &start, said).await?;
        Ok(Self {
            emulator,
            booted,
            start,
            ready,
        })
    }

    /// Begins a run, which is stopped at the instant `until`. `yaml` is the plan as it was written.
    pub(super) async fn run(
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
            plan: with_variables(yaml),
        };
        for (nth, fork) in forks.iter().enumerate() {
            if nth == 0 {
                work.plan = with_variables(suite::plan_to_yaml(&without_forks(plan))?);
            }
            let before = GuestWork {
                until: nanos(fork.at.0),
                part: RunPart::BEFORE,
                ..work.clone()
            };
            let said = |line: &str| status.relay(line);
            let Some(forked) = from.after(&self.emulator, &before, said).await? else {
                // The run ends before the fork.
                break;
            };
            from = forked;
            work.seed = fork.seed;
            work.plan = serde_json::to_string(&fork.nemesis)?;
        }
        MachineSession::start(&self.emulator, &from, &work, console).await
    }

    /// Repeats the start, which is stopped at the instant `until`, before the nodes are ready.
    pub(super) async fn start_until(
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

/// The plan until its first fork or its early end, which all runs that continue from there share.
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

/// Names the emulator and the kernel that this host has for the machine.
pub(crate) fn look() -> anyhow::Result<String> {
    Ok(format!(
        "{} and {}",
        Emulator::find()?.version,
        Kernel::look()?
    ))
}

/// Writes everything on which the history depends into the record.
fn describe(about: &SnapshotMetadata, info: &mut RunInfo) {
    let mut put = |name: &str, value: String| info.machine.insert(name.into(), value);
    put(DETERMINISTIC_MACHINE, about.key.clone());
    put(EMULATOR, about.emulator.clone());
    put("emulated machine", about.machine_type().to_owned());
    put(
        "emulated kernel",
        format!("{} ({})", about.kernel, about.kernel_hash),
    );
    let (files, mib) = (about.image_files, about.image_bytes >> 20);
    put(
        "image",
        format!("{} ({files} files, {mib} MiB)", about.image_hash),
    );
}
