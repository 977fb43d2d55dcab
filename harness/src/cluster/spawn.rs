//! Starts node processes, in the controller's network namespace or in their own.
//!
//! A container dies with the thread that forked it (`PR_SET_PDEATHSIG` follows the thread, not the
//! process), so nodes are never started from a pool that retires idle threads. A dedicated thread
//! starts them instead. That thread lives as long as any clone of its [`Spawner`], hence as long as
//! the cluster.

use std::fs::File;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;

use nix::fcntl::{FcntlArg, fcntl};
use nix::unistd::{Pid, gettid};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tribunal_nemesis::fabric::switch::NodeNetwork;
use tribunal_targets::node::StandardInput;
use tribunal_targets::target::no_proxy;
use tribunal_targets::target::reaper::{PendingReaper, Reaper};
use tribunal_targets::{Launch, NodeSpec};

use super::clocks::{ClockControl, PendingClocks};
use super::logs::{LogStart, NodeLogFiles};
use super::procfs::{self, kill_group};
use crate::program::child::die_with_parent;

/// The name of the threads that start nodes. A child keeps it until `exec` has closed the inherited files.
pub(super) const SPAWNER_NAME: &str = "tribunal-spawn";

const QUEUE_MAX: usize = 16;
/// The kernel's tables of sockets in this process's network.
const PROC_NET_DIR: &str = "/proc/net";

/// The first process of a node. Dropping this kills it with its descendants.
pub(super) struct NodeProcess {
    pub(super) pid: u32,
    /// The reaper, if there is one, or else the process itself.
    pub(super) child: Child,
    reaper: Option<Reaper>,
}

impl NodeProcess {
    fn new(child: Child, reaper: Option<PendingReaper>) -> io::Result<Self> {
        let reaper = reaper.map(PendingReaper::connect).transpose()?;
        let pid = reaper.as_ref().map(Reaper::first_process).or(child.id());
        let pid = pid.ok_or_else(|| io::Error::other("the process has no id"))?;
        Ok(Self { pid, child, reaper })
    }

    /// Waits until the process has exited, and its descendants have been killed.
    pub(super) async fn wait(&mut self) -> io::Result<ExitStatus> {
        match &mut self.reaper {
            Some(reaper) => reaper.wait().await.inspect_err(|_| kill_group(self.pid)),
            None => self.child.wait().await.inspect(|_| kill_group(self.pid)),
        }
    }

    /// Makes the reaper remove the node's shared memory, and waits until it has exited.
    pub(super) async fn dismiss_reaper(mut self) {
        drop(self.reaper);
        let _already_reported = self.child.wait().await;
    }
}

struct SpawnRequest {
    command: Command,
    reaper: Option<PendingReaper>,
    clocks: Option<PendingClocks>,
    reply: oneshot::Sender<io::Result<NodeProcess>>,
}

/// Sends commands to the thread that starts nodes.
#[derive(Clone, Debug)]
pub(super) struct Spawner(mpsc::Sender<SpawnRequest>);

impl Spawner {
    /// Starts the thread. The current tokio runtime reaps its children.
    pub(super) fn start() -> io::Result<Self> {
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let runtime = Handle::current();
        std::thread::Builder::new()
            .name(SPAWNER_NAME.into())
            .spawn(move || serve_spawn_requests(queue, &runtime))?;
        Ok(Self(sender))
    }

    /// Starts a thread in a node's network namespace, and also returns its thread id. For a
    /// container, the one process that the thread starts becomes PID 1 of a new PID namespace.
    fn start_in_namespace(
        network: &NodeNetwork,
        is_for_container: bool,
    ) -> io::Result<(Self, Pid)> {
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        let (runtime, namespace) = (Handle::current(), Arc::clone(&network.namespace));
        let (report, entered) = std::sync::mpsc::sync_channel(1);
        std::thread::Builder::new()
            .name(SPAWNER_NAME.into())
            .spawn(move || {
                let entered = namespace.enter().and_then(|()| match is_for_container {
                    true => unshare_pid_namespace(),
                    false => Ok(()),
                });
                let thread = entered.map(|()| gettid());
                let has_entered = thread.is_ok();
                let _ = report.send(thread);
                if has_entered {
                    serve_spawn_requests(queue, &runtime);
                }
            })?;
        let thread_exited = |_| io::Error::other("the thread that starts nodes has exited");
        let thread = entered.recv().map_err(thread_exited)??;
        Ok((Self(sender), thread))
    }

    /// Starts a process. If the caller stops waiting, the process is killed.
    pub(super) async fn spawn(
        &self,
        mut command: Command,
        reaper: Option<PendingReaper>,
        clocks: Option<&ClockControl>,
    ) -> io::Result<NodeProcess> {
        // The tracer's thread is started here, since a thread that has unshared its PID namespace
        // cannot start another.
        let clocks = clocks.map(|clocks| PendingClocks::trace(command.as_std_mut(), clocks));
        let clocks = clocks.transpose()?;
        let (reply, answer) = oneshot::channel();
        let thread_exited = |_| io::Error::other("the thread that starts nodes has exited");
        let request = SpawnRequest {
            command,
            reaper,
            clocks,
            reply,
        };
        self.0.send(request).await.map_err(|_| thread_exited(()))?;
        answer.await.map_err(|_| thread_exited(()))?
    }
}

fn serve_spawn_requests(mut queue: mpsc::Receiver<SpawnRequest>, runtime: &Handle) {
    while let Some(mut request) = queue.blocking_recv() {
        let child = {
            let _entered = runtime.enter();
            (request.command.spawn()).and_then(|child| NodeProcess::new(child, request.reaper))
        };
        if let (Ok(_), Some(clocks)) = (&child, request.clocks) {
            clocks.wait();
        }
        let _killed_if_abandoned = request.reply.send(child);
    }
}

fn unshare_pid_namespace() -> io::Result<()> {
    Ok(nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWPID)?)
}

/// The path of the program to launch. A relative path is resolved against the controller's working
/// directory; a bare name is left for the `PATH` search.
pub(super) fn resolve_program(launch: &Launch, own_program: &Path) -> io::Result<PathBuf> {
    match &launch.program {
        None => std::path::absolute(own_program),
        // The path is inside the container image, so it is not resolved on the host.
        Some(path) if launch.container.is_some() => Ok(path.clone()),
        Some(path) if path.components().count() == 1 => Ok(path.clone()),
        Some(path) => std::path::absolute(path),
    }
}

/// Builds a node's command, with its own process group and directory. `marks` are the environment
/// variables that identify the run and the node.
pub(super) fn build_command(
    launch: &Launch,
    program: &Path,
    spec: &NodeSpec,
    logs: &NodeLogFiles,
    marks: [(&str, &str); 2],
) -> io::Result<(Command, Option<PendingReaper>, LogStart)> {
    std::fs::create_dir_all(&spec.data)?;
    write_files(launch)?;
    let (stdout, stderr, log_start) = logs.open_for_append()?;
    let with_path =
        |path: &PathBuf, e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
    let stdin = match &launch.stdin {
        Some(StandardInput::File(path)) => File::open(path).map_err(|e| with_path(path, e))?.into(),
        Some(StandardInput::Text(text)) => open_endless_input(text)?.into(),
        None => Stdio::null(),
    };
    let stdout = match &launch.stdout {
        Some(path) => File::options()
            .write(true)
            .open(path)
            .map_err(|e| with_path(path, e))?,
        None => stdout,
    };
    // A node that speaks through its standard streams expects pipes for all three, as Maelstrom gives it.
    let stderr = match launch.stdout {
        Some(_) => {
            let (reader, writer) = io::pipe()?;
            logs.copy_to(stderr, reader.into())?;
            Stdio::from(writer)
        }
        None => stderr.into(),
    };
    let mut command = Command::new(program);
    if launch.container.is_some() {
        command.env_clear();
    } else {
        command.envs(no_proxy::variables());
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
    let reaper = if launch.container.is_some() {
        // The first process of a PID namespace adopts its orphans, and its exit kills them.
        die_with_parent(&mut command);
        None
    } else {
        PendingReaper::insert(&mut command)?
    };
    Ok((command, reaper, log_start))
}

/// A pipe that holds `text`. It never ends, because its reader has it open for writing, too.
fn open_endless_input(text: &str) -> io::Result<File> {
    let (reader, _writer) = io::pipe()?;
    let path = format!("/proc/self/fd/{}", reader.as_raw_fd());
    let mut pipe = File::options().read(true).write(true).open(path)?;
    // Nobody reads the pipe yet, so the whole text must fit.
    let size = i32::try_from(text.len()).unwrap_or(i32::MAX);
    if size > fcntl(&pipe, FcntlArg::F_GETPIPE_SZ)? {
        fcntl(&pipe, FcntlArg::F_SETPIPE_SZ(size)).map_err(|error| {
            io::Error::other(format!(
                "no pipe can hold the {size} bytes of `stdin`: {error}"
            ))
        })?;
    }
    pipe.write_all(text.as_bytes())?;
    Ok(pipe)
}

fn write_files(launch: &Launch) -> io::Result<()> {
    for (path, content) in &launch.files {
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        // Before this restart, the node may have replaced the file with a symbolic link to a path
        // outside the run directory.
        if path.is_symlink() {
            std::fs::remove_file(path)?;
        }
        // Another node in the same directory may be reading the file.
        if !path.is_file() || std::fs::read(path).ok().as_deref() != Some(content.as_bytes()) {
            std::fs::write(path, content)?;
        }
    }
    Ok(())
}

/// Where a node runs: on a loopback address, or in its own network namespace.
#[derive(Clone, Debug)]
pub(super) struct NodeLocation {
    pub(super) spawner: Spawner,
    pub(super) listen: SocketAddr,
    /// The address at which the controller probes the node's status. Network faults do not affect
    /// this address.
    pub(super) probe: SocketAddr,
    /// The directory in `/proc` with the socket tables of the node's network namespace.
    pub(super) network: PathBuf,
    namespace: Option<NodeNetwork>,
}

impl NodeLocation {
    pub(super) fn on_loopback(spawner: &Spawner, listen: SocketAddr) -> Self {
        Self {
            spawner: spawner.clone(),
            listen,
            probe: listen,
            network: PROC_NET_DIR.into(),
            namespace: None,
        }
    }

    /// Starts a thread in the node's own network, which starts its processes.
    pub(super) fn in_own_network(namespace: &NodeNetwork) -> io::Result<Self> {
        let (spawner, thread) = Spawner::start_in_namespace(namespace, false)?;
        Ok(Self {
            spawner,
            listen: namespace.listen,
            probe: namespace.probe,
            network: format!("/proc/self/task/{thread}/net").into(),
            namespace: Some(namespace.clone()),
        })
    }

    /// Starts a thread for one container. The container dies with that thread.
    pub(super) fn start_container_spawner(&self) -> io::Result<Spawner> {
        let namespace = self.namespace.as_ref();
        let namespace =
            namespace.ok_or_else(|| io::Error::other("a container needs `fabric: switch`"))?;
        Ok(Spawner::start_in_namespace(namespace, true)?.0)
    }

    /// Whether the node is reachable only through the fabric.
    pub(super) fn has_own_network(&self) -> bool {
        self.network != Path::new(PROC_NET_DIR)
    }

    pub(super) fn listener_inode(&self) -> Option<u64> {
        procfs::find_listener_inode(&self.network, self.listen)
    }

    /// Whether any process listens on a TCP port in the node's network.
    pub(super) fn has_listener(&self) -> bool {
        procfs::has_listener(&self.network)
    }

    pub(super) fn describe_listener(&self) -> String {
        match self.listener_inode().and_then(procfs::find_socket_owner) {
            Some(pid) => format!("process {pid} ({})", procfs::process_name(pid)),
            None => "a process of another user".into(),
        }
    }
}
