//! `tribunal node`, the host of an embedded store, and the commands that record a run in a private network or
//! inside the deterministic machine.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;

use clap::{Args, Command, FromArgMatches as _};
use tribunal_results::NodeId;
use tribunal_results::run::RunDir;
use tribunal_targets::NodeSpec;
use tribunal_targets::custom::embedded;
use tribunal_targets::target::uses::ClientUse;

use super::{CliResult, exit, stop};
use crate::run::{ChildRecording, RecordingKind, deterministic, guest};
use crate::vm;

#[derive(Debug, Args)]
#[command(after_help = "\
Example: a cluster with one node
  tribunal node quorum-register --id n1 --listen 127.0.0.1:7001 --nodes n1 --data /tmp/n1
  printf '{\"src\":\"c1\",\"dest\":\"n1\",\"body\":{\"type\":\"status\",\"msg_id\":1}}\\n' | nc 127.0.0.1 7001")]
pub(super) struct NodeArgs {
    /// Reference target to run (see `tribunal list targets`)
    target: String,
    /// Name of this node
    #[arg(long)]
    id: String,
    /// Address to listen on
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Address of another node; repeat for each node
    #[arg(long = "peer", value_name = "NODE=ADDRESS", value_parser = parse_peer)]
    peers: Vec<(String, SocketAddr)>,
    /// Names of all nodes, in the same order on each node
    #[arg(long, value_delimiter = ',')]
    nodes: Vec<String>,
    /// Data directory of this node
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Planted bug to enable
    #[arg(long)]
    bug: Option<String>,
    /// Add logical clocks to the messages between nodes
    #[arg(long)]
    stamp: bool,
    /// Options of the target, as JSON
    #[arg(long, value_name = "JSON", default_value = "null", value_parser = parse_json)]
    options: serde_json::Value,
}

impl NodeArgs {
    /// Parses the arguments after `node`; `None` if they are invalid or ask for help.
    pub(super) fn parse(arguments: impl Iterator<Item = OsString>) -> Option<Self> {
        let command = Self::augment_args(Command::new("node")).no_binary_name(true);
        let mut matches = command.try_get_matches_from(arguments).ok()?;
        Self::from_arg_matches_mut(&mut matches).ok()
    }
}

fn parse_peer(text: &str) -> Result<(String, SocketAddr), String> {
    let (node, address) = text
        .split_once('=')
        .ok_or("expected NODE=ADDRESS, such as n2=127.0.0.1:7002")?;
    let address = address.parse().map_err(|e| format!("{address}: {e}"))?;
    Ok((node.to_owned(), address))
}

fn parse_json(text: &str) -> Result<serde_json::Value, String> {
    serde_json::from_str(text).map_err(|e| e.to_string())
}

pub(super) fn run_node(args: NodeArgs) -> CliResult {
    let mut nodes: Vec<NodeId> = args.nodes.iter().map(|n| n.as_str().into()).collect();
    if nodes.is_empty() {
        nodes.push(args.id.as_str().into());
    }
    let peers = args
        .peers
        .iter()
        .map(|(id, address)| (id.as_str().into(), *address))
        .collect();
    let spec = NodeSpec {
        id: args.id.as_str().into(),
        listen: args.listen,
        peers,
        advertised: None,
        nodes,
        data: args.data,
        bug: args.bug,
        options: args.options,
    };
    let runtime = stop::new_runtime()?;
    runtime
        .block_on(tribunal_targets::reference::run(
            &args.target,
            spec,
            args.stamp,
        ))
        .map_err(|e| usage!(e))?;
    Ok(exit::PASS)
}

#[derive(Debug, Args)]
pub(super) struct ChildRecordArgs {
    directory: PathBuf,
    plan: PathBuf,
    report: PathBuf,
    #[arg(long)]
    switch: bool,
    #[arg(long)]
    baseline: bool,
    #[arg(long)]
    quiet: bool,
    #[arg(long)]
    fail_fast: bool,
}

pub(super) fn record_in_child(args: ChildRecordArgs) -> CliResult {
    let recording = ChildRecording {
        dir: RunDir::at(args.directory),
        plan: args.plan,
        needs_switch: args.switch,
        kind: match args.baseline {
            true => RecordingKind::Baseline,
            false => RecordingKind::Run,
        },
        is_quiet: args.quiet,
        fail_fast: args.fail_fast,
    };
    recording.run(&args.report, stop::watch_first_stop_signal)?;
    Ok(exit::PASS)
}

#[derive(Debug, Args)]
pub(super) struct HostScriptArgs {
    node: String,
    address: SocketAddr,
    #[arg(long)]
    supports: Vec<ClientUse>,
    #[arg(last = true)]
    command: Vec<String>,
}

/// Exits as the script does; after a signal, with the code that a shell would give.
pub(super) fn host_script(args: &HostScriptArgs) -> CliResult {
    let supports = args.supports.iter().copied().collect();
    let host = embedded::host_script(&args.node, args.address, &args.command, supports, |line| {
        say!("{line}")
    });
    let status = stop::new_runtime()?.block_on(host).map_err(|e| usage!(e))?;
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}

/// The arguments that the kernel of the deterministic machine passes to its init process.
#[derive(Debug, Args)]
pub(super) struct GuestArgs {
    /// Boot parameters that the kernel did not recognize
    #[arg(hide = true)]
    _parameters: Vec<String>,
}

#[derive(Debug, Args)]
pub(super) struct GuestRecordArgs {
    /// Directory for the record
    directory: PathBuf,
    /// Do a trial run of this suite outside the machine, to find the files that it needs
    #[arg(long, value_name = "SUITE")]
    trial: Option<PathBuf>,
}

pub(super) fn run_guest_init() -> u8 {
    vm::run_guest_init("record")
}

pub(super) fn record_in_guest(args: &GuestRecordArgs) -> CliResult {
    guest::record_guest_run(&args.directory, args.trial.as_deref())?;
    Ok(exit::PASS)
}

/// Injects scheduling delays into the threads of a run in the deterministic machine. The threads of
/// the process `exempt_pid` are never delayed.
pub(super) fn delay_threads(seed: u64, exempt_pid: u32) -> CliResult {
    deterministic::delay_threads(seed, exempt_pid);
    Ok(exit::PASS)
}
