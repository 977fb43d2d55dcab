//! Starts node processes, in this network or in one of their own.
//!
//! A node dies with the thread that forked it (`PR_SET_PDEATHSIG` follows the thread, not the
//! process), so nodes are never started from a pool that retires idle threads. The thread lives as
//! long as any clone of its [`Spawner`], hence as long as the cluster.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tribunal_nemesis::fabric::switch::NodeNetwork;
use tribunal_nemesis::skew::Skew;
use tribunal_targets::{Launch, NodeSpec};

use super::logs::{LogStart, NodeLogFiles};
use super::procfs::{self, kill_group};
use super::vdso::{self, ClockControl};
use crate::program::child::die_with_parent;

const QUEUE_MAX: usize = 16;
/// The kernel's tables of sockets in this process's network.
const OWN_NETWORK: &str = "/proc/net";

#[derive(Debug)]
pub(super) enum ClockSetup {
    /// The clocks of the machine.
    Own,
    /// Clocks that can be moved, with this skew from the first instruction on.
    Movable(Option<Skew>),
}

pub(super) type SpawnedProcess = (Child, Result<ClockControl, String>);

struct SpawnRequest {
    command: Command,
    clocks: ClockSetup,
    reply: oneshot::Sender<io::Result<SpawnedProcess>>,
}

/// Sends commands to the thread that starts nodes.
#[derive(Clone, Debug)]
pub(super) struct Spawner(mpsc::Sender<SpawnRequest>);

impl Spawner {
    /// Starts the thread. The current tokio runtime reaps its children.
    pub(super) fn start() -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let runtime = Handle::current();
        std::thread::Builder::new()
            .name("spawner".into())
            .spawn(move || run_commands(queue, &runtime))?;
        Ok(Self(jobs))
    }

    /// Starts a thread in the network of a node, and returns its thread id, too. If the thread is
    /// for a container, the one process that it starts is the first of a new process namespace.
    fn start_in(home: &NodeNetwork, is_for_container: bool) -> io::Result<(Self, Pid)> {
        let (jobs, queue) = mpsc::channel(QUEUE_MAX);
        let (runtime, namespace) = (Handle::current(), Arc::clone(&home.namespace));
        let (report, entered) = std::sync::mpsc::sync_channel(1);
        std::thread::Builder::new()
            .name("spawner".into())
            .spawn(move || {
                let entered = namespace.enter().and_then(|()| match is_for_container {
                    true => number_processes_anew(),
                    false => Ok(()),
                });
                let thread = entered.map(|()| gettid());
                let has_entered = thread.is_ok();
                let _ = report.send(thread);
                if has_entered {
                    run_commands(queue, &runtime);
                }
            })?;
        let gone = |_| io::Error::other("the thread that starts nodes has ended");
        let thread = entered.recv().map_err(gone)??;
        Ok((Self(jobs), thread))
    }

    /// Starts a process. If the caller stops waiting, the process is killed.
    pub(super) async fn spawn(
        &self,
        command: Command,
        clocks: ClockSetup,
    ) -> io::Result<SpawnedProcess> {
        let (reply, answer) = oneshot::channel();
        let gone = |_| io::Error::other("the thread that starts nodes has ended");
        let job = SpawnRequest {
            command,
            clocks,
            reply,
        };
        self.0.send(job).await.map_err(|_| gone(()))?;
        answer.await.map_err(|_| gone(()))?
    }
}

fn run_commands(mut queue: mpsc::Receiver<SpawnRequest>, runtime: &Handle) {
    while let Some(mut job) = queue.blocking_recv() {
        if let ClockSetup::Movable(_) = job.clocks {
            be_traced(&mut job.command);
        }
        let child = {
            let _entered = runtime.enter();
            job.command.spawn()
        };
        let started = child.map(|child| {
            let clocks = control_clocks(&child, &job.clocks);
            (child, clocks)
        });
        if let Err(Ok((unwanted, _))) = job.reply.send(started)
            && let Some(group) = unwanted.id()
        {
            kill_group(group);
        }
    }
}

/// Takes control of the clocks of a process that was just started.
fn control_clocks(child: &Child, clocks: &ClockSetup) -> Result<ClockControl, String> {
    match (clocks, child.id()) {
        (ClockSetup::Own, _) => Err("it was started with clocks that can't be moved".into()),
        (_, None) => Err("it has ended".into()),
        (ClockSetup::Movable(skew), Some(pid)) => vdso::patch_clocks(pid, skew.as_ref()),
    }
}

/// Has the process stop at its exec, so that the thread that started it can change its clocks.
#[expect(unsafe_code, reason = "only a process itself can ask to be traced")]
fn be_traced(command: &mut Command) {
    // SAFETY: only one system call (ptrace), and no allocation.
    unsafe {
        command.pre_exec(|| {
            vdso::ask_to_be_traced();
            Ok(())
        });
    }
}

#[cfg(target_os = "linux")]
fn number_processes_anew() -> io::Result<()> {
    Ok(nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWPID)?)
}

/// Only Linux has containers.
#[cfg(not(target_os = "linux"))]
fn number_processes_anew() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(target_os = "linux")]
fn gettid() -> Pid {
    nix::unistd::gettid()
}

/// Unused: without `/proc`, thread ids mean nothing.
#[cfg(not(target_os = "linux"))]
fn gettid() -> Pid {
    nix::unistd::getpid()
}

/// The program of a launch. Relative paths start at the controller's directory, not the node's.
pub(super) fn program(launch: &Launch, own: &Path) -> io::Result<PathBuf> {
    match &launch.program {
        None => std::path::absolute(own),
        // It is among the files of the image.
        Some(path) if launch.container.is_some() => Ok(path.clone()),
        Some(path) if path.components().count() == 1 => Ok(path.clone()),
        Some(path) => std::path::absolute(path),
    }
}

/// Prepares a node's command, with a process group and directory of its own, and these `marks`.
pub(super) fn command(
    launch: &Launch,
    program: &Path,
    spec: &NodeSpec,
    logs: &NodeLogFiles,
    marks: [(&str, &str); 2],
) -> io::Result<(Command, LogStart)> {
    std::fs::create_dir_all(&spec.data)?;
    for (path, content) in &launch.files {
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        // Before a restart, the node may have linked it to a file outside of the run.
        if path.is_symlink() {
            std::fs::remove_file(path)?;
        }
        std::fs::write(path, content)?;
    }
    let (stdout, stderr, mark) = logs.open()?;
    let named =
        |path: &PathBuf, e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
    let stdin = match &launch.stdin {
        Some(path) => File::open(path).map_err(|e| named(path, e))?.into(),
        None => Stdio::null(),
    };
    let stdout = match &launch.stdout {
        Some(path) => File::options()
            .write(true)
            .open(path)
            .map_err(|e| named(path, e))?,
        None => stdout,
    };
    let mut command = Command::new(program);
    if launch.container.is_some() {
        command.env_clear();
    }
    command
        .args(&launch.args)
        .envs(launch.env.iter().map(|(name, value)| (name, value)))
        .envs(marks)
        .current_dir(launch.cwd.as_ref().unwrap_or(&spec.data))
        .stdin(stdin)
        .stdout(stdout)
        .stderr(stderr)
        .process_group(0)
        .kill_on_drop(true);
    die_with_parent(&mut command);
    Ok((command, mark))
}

/// Where a node lives: on a loopback address among others, or in a network of its own.
#[derive(Clone, Debug)]
pub(super) struct NodeLocation {
    pub(super) spawner: Spawner,
    pub(super) listen: SocketAddr,
    /// The address for status probes, which no network fault reaches.
    pub(super) probe: SocketAddr,
    /// The kernel's tables of sockets in its network.
    network: PathBuf,
    home: Option<NodeNetwork>,
}

impl NodeLocation {
    pub(super) fn on_loopback(spawner: &Spawner, listen: SocketAddr) -> Self {
        Self {
            spawner: spawner.clone(),
            listen,
            probe: listen,
            network: OWN_NETWORK.into(),
            home: None,
        }
    }

    /// Starts a thread in the node's own network, which starts its processes.
    pub(super) fn in_own_network(home: &NodeNetwork) -> io::Result<Self> {
        let (spawner, thread) = Spawner::start_in(home, false)?;
        Ok(Self {
            spawner,
            listen: home.listen,
            probe: home.probe,
            network: format!("/proc/self/task/{thread}/net").into(),
            home: Some(home.clone()),
        })
    }

    /// Starts a thread for one container. It must live as long as that.
    pub(super) fn spawner_of_container(&self) -> io::Result<Spawner> {
        let home = self.home.as_ref();
        let home = home.ok_or_else(|| io::Error::other("a container needs `fabric: switch`"))?;
        Ok(Spawner::start_in(home, true)?.0)
    }

    /// Whether only the fabric leads to the node.
    pub(super) fn has_own_network(&self) -> bool {
        self.network != Path::new(OWN_NETWORK)
    }

    pub(super) fn listener(&self) -> Option<u64> {
        procfs::listener(&self.network, self.listen)
    }

    pub(super) fn listener_name(&self) -> String {
        match self.listener().and_then(procfs::owner) {
            Some(pid) => format!("process {pid} ({})", procfs::name(pid)),
            None => "a process of another user".into(),
        }
    }
}
