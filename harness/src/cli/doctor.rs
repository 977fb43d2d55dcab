//! `tribunal doctor`: checks what this machine supports, and removes what killed runs left behind.

use std::path::Path;

use clap::Args;
use nix::sys::resource::{Resource, getrlimit};
use serde_json::Value as Json;
use tribunal_nemesis::fabric::switch;
use tribunal_results::report::text::some_of;
use tribunal_targets::Pending;
use tribunal_targets::custom::command::image::Image;

use super::{CliResult, OutputArgs, exit, output};
use crate::cluster::{self, AddressBlock, AddressLayout, OrphanProcess};
use crate::program::clock::RunClock;
use crate::program::new_runtime;
use crate::run::deterministic;
use crate::run::enter_network_for_mirrors;
use crate::run::leftovers::{self, KilledRun, LeftoverScan};

/// The number of open files that a run with the largest cluster needs.
const OPEN_FILES_WANTED: u64 = 4096;
const LISTED_MAX: usize = 20;

#[derive(Debug, Args)]
pub(super) struct DoctorArgs {
    #[command(flatten)]
    out: OutputArgs,
    /// Remove what killed runs left behind, such as processes and mounts
    #[arg(long)]
    clean: bool,
    /// Only test whether disk faults work, and answer by the exit code
    #[arg(long, hide = true)]
    probe_disk_faults: bool,
    /// Only test whether namespaces work, and print the reason if they do not
    #[arg(long, hide = true)]
    probe_namespaces: bool,
}

enum HostCheckOutcome {
    /// The feature works; the text gives details.
    Passed(String),
    /// Runs are possible, but something is missing.
    Degraded(String),
    /// No run is possible.
    Failed(String),
}

pub(super) fn run_doctor(args: &DoctorArgs) -> CliResult {
    if args.probe_disk_faults {
        return Ok(match check_disk_faults() {
            HostCheckOutcome::Passed(_) => exit::PASS,
            _ => exit::HARNESS_ERROR,
        });
    }
    if args.probe_namespaces {
        let refusal = enter_network_for_mirrors().err();
        refusal.iter().for_each(|reason| say!("{reason}"));
        return Ok(refusal.map_or(exit::PASS, |_| exit::HARNESS_ERROR));
    }
    let mut findings = vec![
        ("loopback addresses", check_addresses()),
        ("open files", check_open_files()),
        ("processes", check_process_spawning()),
        ("process table", check_process_table()),
        (
            "clock faults",
            check_fault_support(
                |program| Box::pin(cluster::can_move_clocks(program)),
                "the clock of a single process can be changed",
            ),
        ),
        ("disk faults (FUSE)", check_disk_faults()),
        ("container images", check_container_images()),
        ("deterministic machine", check_deterministic_machine()),
        ("results directory", check_results_directory(&args.out.out)),
        ("leftovers", check_leftovers(&args.out.out, args.clean)),
    ];
    findings.extend(check_installed_systems());
    // These checks come last, since they move this process to another network namespace.
    findings.push(("ports of localhost", check_mirrored_ports()));
    findings.push(("network switch", check_network_switch()));
    let mut broken = false;
    for (name, state) in findings {
        let (style, mark, text) = match state {
            HostCheckOutcome::Passed(text) => (output::GOOD, "✓", text),
            HostCheckOutcome::Degraded(text) => (output::UNSURE, "–", text),
            HostCheckOutcome::Failed(text) => {
                broken = true;
                (output::BAD, "✗", text)
            }
        };
        say!("{style}{mark}{style:#} {name:<22} {text}");
    }
    Ok(if broken {
        exit::HARNESS_ERROR
    } else {
        exit::PASS
    })
}

fn check_addresses() -> HostCheckOutcome {
    // Prefer one address per node, and fall back to one port per node.
    match AddressBlock::reserve(Some(AddressLayout::Addresses)) {
        Ok(block) => HostCheckOutcome::Passed(format!(
            "each node gets its own address ({})",
            block.node(1)
        )),
        Err(first) => match AddressBlock::reserve(Some(AddressLayout::Ports)) {
            Ok(block) => HostCheckOutcome::Degraded(format!(
                "only 127.0.0.1 is available ({first}): nodes share it, on ports from {}",
                block.node(1).port()
            )),
            Err(e) => HostCheckOutcome::Failed(format!("cannot open a loopback socket: {e}")),
        },
    }
}

fn check_open_files() -> HostCheckOutcome {
    match getrlimit(Resource::RLIMIT_NOFILE) {
        Ok((_, hard)) if hard >= OPEN_FILES_WANTED => {
            HostCheckOutcome::Passed(format!("up to {hard}"))
        }
        Ok((_, hard)) => HostCheckOutcome::Degraded(format!(
            "the limit is {hard} open files, but large clusters need {OPEN_FILES_WANTED}; raise it with `ulimit -n`"
        )),
        Err(e) => HostCheckOutcome::Failed(format!("cannot read the open file limit: {e}")),
    }
}

fn check_process_spawning() -> HostCheckOutcome {
    let clock = RunClock::start();
    let run = std::env::current_exe().and_then(|program| {
        std::process::Command::new(program)
            .arg("--version")
            .output()
    });
    match run {
        Ok(output) if output.status.success() => HostCheckOutcome::Passed(format!(
            "a process starts and exits in {} ms",
            clock.now() / 1_000_000
        )),
        Ok(output) => HostCheckOutcome::Failed(format!(
            "`tribunal --version` was run as a test, and failed with {}",
            output.status
        )),
        Err(e) => {
            HostCheckOutcome::Failed(format!("cannot start `tribunal` as a child process: {e}"))
        }
    }
}

fn check_process_table() -> HostCheckOutcome {
    match std::fs::read_to_string("/proc/self/stat") {
        Ok(_) => HostCheckOutcome::Passed(
            "/proc is readable: faults are verified, and no process is left behind".into(),
        ),
        Err(e) => HostCheckOutcome::Degraded(format!(
            "cannot read /proc ({e}): pauses are not verified, and nodes that fork into a new \
             session may be left behind"
        )),
    }
}

/// Probes a feature that some faults need, using this executable as the test process.
fn check_fault_support(
    probe: impl for<'a> Fn(&'a Path) -> Pending<'a, Result<(), String>>,
    success_text: &str,
) -> HostCheckOutcome {
    let program = std::env::current_exe().map_err(|e| e.to_string());
    let runtime = new_runtime().map_err(|e| format!("{e:#}"));
    match program.and_then(|program| runtime?.block_on(probe(&program))) {
        Ok(()) => HostCheckOutcome::Passed(success_text.to_owned()),
        Err(reason) => HostCheckOutcome::Degraded(format!(
            "{reason}; runs that use this fault will have the result `insufficient`"
        )),
    }
}

fn check_disk_faults() -> HostCheckOutcome {
    check_fault_support(
        |program| Box::pin(cluster::can_break_disks(program)),
        "disk errors can be injected for each node",
    )
}

fn check_container_images() -> HostCheckOutcome {
    match Image::engine() {
        Ok(engine) => HostCheckOutcome::Passed(format!(
            "{engine} provides images for `image` and for Compose projects"
        )),
        Err(reason) => HostCheckOutcome::Degraded(format!(
            "{reason}; `image` and `compose` need a container engine"
        )),
    }
}

fn check_deterministic_machine() -> HostCheckOutcome {
    match deterministic::describe_machine() {
        Ok(components) => HostCheckOutcome::Passed(format!("`--deterministic` uses {components}")),
        Err(reason) => {
            HostCheckOutcome::Degraded(format!("{reason:#}; `--deterministic` is unavailable"))
        }
    }
}

/// Checks which third-party systems are installed.
fn check_installed_systems() -> impl Iterator<Item = (&'static str, HostCheckOutcome)> {
    tribunal_targets::ALL.iter().filter_map(|target| {
        let default_options = Json::Null;
        let outcome = match target.with_options(&default_options).installed() {
            Ok(Some(version)) => HostCheckOutcome::Passed(version),
            // The target is built in, or its version is unknown.
            Ok(None) => return None,
            Err(missing) => HostCheckOutcome::Degraded(missing),
        };
        Some((target.name(), outcome))
    })
}

fn check_mirrored_ports() -> HostCheckOutcome {
    match enter_network_for_mirrors() {
        Ok(_) => HostCheckOutcome::Passed(
            "nodes can keep their own commands and ports (`client_ports`)".into(),
        ),
        Err(reason) => HostCheckOutcome::Degraded(reason),
    }
}

fn check_network_switch() -> HostCheckOutcome {
    match switch::enter() {
        Ok(_) => HostCheckOutcome::Passed(
            "each node can have its own network (`fabric: switch`), with packet loss".into(),
        ),
        Err(refusal) => HostCheckOutcome::Degraded(refusal.to_string()),
    }
}

fn check_results_directory(out: &Path) -> HostCheckOutcome {
    let clock = RunClock::start();
    let probe = std::fs::create_dir_all(out).and_then(|()| {
        let file = tempfile::tempfile_in(out)?;
        file.set_len(4096)?;
        file.sync_all()
    });
    match probe {
        Ok(()) => {
            let ms = clock.now() / 1_000_000;
            HostCheckOutcome::Passed(format!(
                "{} is writable; fsync takes {ms} ms",
                out.display()
            ))
        }
        Err(e) => HostCheckOutcome::Failed(format!(
            "cannot write to {}: {e}; choose another directory with --out",
            out.display()
        )),
    }
}

/// Lists what killed runs left behind, and removes it if `clean` is set.
fn check_leftovers(out: &Path, clean: bool) -> HostCheckOutcome {
    let scan = leftovers::find(out);
    if scan.is_empty() {
        return HostCheckOutcome::Passed("killed runs left nothing behind".into());
    }
    let listed = describe_leftovers(&scan);
    if !clean {
        return HostCheckOutcome::Degraded(format!(
            "{listed}; remove with `tribunal doctor --clean`"
        ));
    }
    match leftovers::undo(&scan) {
        problems if problems.is_empty() => HostCheckOutcome::Passed(format!("removed: {listed}")),
        problems => HostCheckOutcome::Failed(format!("not removed: {}", problems.join("; "))),
    }
}

fn describe_leftovers(scan: &LeftoverScan) -> String {
    let describe_process = |orphan: &OrphanProcess| {
        let stopped = if orphan.stopped { ", stopped" } else { "" };
        format!("process {} ({}{stopped})", orphan.pid, orphan.name)
    };
    let describe_run = |run: &KilledRun| format!("killed run {}", run.dir().display());
    let processes = scan.processes.iter().map(describe_process);
    let broken = scan.broken.iter().map(ToString::to_string);
    let runs = scan.runs.iter().map(describe_run);
    some_of(processes.chain(broken).chain(runs), LISTED_MAX).join("; ")
}
