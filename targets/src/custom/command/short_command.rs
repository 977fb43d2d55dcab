//! Short commands that query or change a node.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::target::lock_mutex;
use crate::target::quote_start;

/// The name and value of an environment variable that is set for every short command. It identifies
/// the process as acting for the controller, so that the process may connect to nodes directly,
/// bypassing the network fabric and its faults.
pub const MARK: (&str, &str) = ("TRIBUNAL_ERRAND", "1");
/// How long a command in a container may go on after its caller has stopped waiting.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(60);
/// How much of a command's output is kept, in bytes.
const OUTPUT_MAX: usize = 64 << 10;
/// The maximum number of characters of a command's output that an error message quotes.
const QUOTED_MAX: usize = 300;

type CommandSetup = Box<dyn Fn(&mut Command) + Send>;

/// The setup of commands in each container, by the id of the container's first process.
static CONTAINERS: Mutex<BTreeMap<u32, CommandSetup>> = Mutex::new(BTreeMap::new());

/// Has `setup` give commands in the container of process `pid` that container's user, limits and
/// working directory. Only the harness, which starts containers, knows these.
#[doc(hidden)]
pub fn register_container(pid: u32, setup: impl Fn(&mut Command) + Send + 'static) {
    let mut containers = lock_mutex(&CONTAINERS);
    containers.retain(|pid, _| Path::new(&format!("/proc/{pid}")).exists());
    containers.insert(pid, Box::new(setup));
}

/// The process group of a running command, which is killed when this is dropped.
struct ProcessGroupGuard(Option<i32>);

impl ProcessGroupGuard {
    fn new(child: &Child) -> Self {
        Self(child.id().and_then(|id| i32::try_from(id).ok()))
    }
}

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // The group may be gone already.
            let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
    }
}

/// Runs a command and returns its output. Dropping the future kills it.
///
/// # Errors
/// The command cannot be started, or exits with a non-zero code. The error quotes its output.
pub async fn run(argv: &[String], env: &[(String, String)]) -> io::Result<String> {
    wait_for_output(spawn_with_name(&mut build_command(argv, env)?)?).await
}

/// The container, environment and output file of a command.
#[derive(Debug)]
pub(super) struct CommandSetting {
    /// The id of a process in the container in which the command runs, if any.
    pub(super) container: Option<u32>,
    pub(super) env: Vec<(String, String)>,
    pub(super) output: File,
}

/// Runs a command with its output redirected to a file, and returns its exit status. Dropping the
/// future kills it.
///
/// # Errors
/// The command cannot be started, or its container has exited.
pub(super) async fn run_to_file(
    argv: &[String],
    setting: CommandSetting,
) -> io::Result<ExitStatus> {
    let CommandSetting {
        container,
        env,
        output,
    } = setting;
    let mut command = build_command(argv, &env)?;
    command.stdout(output.try_clone()?).stderr(output);
    let (_, mut child) = match container {
        Some(pid) => {
            command.env_clear().envs(env);
            spawn_in_container(pid, command).await?
        }
        None => spawn_with_name(&mut command)?,
    };
    let mut group = ProcessGroupGuard::new(&child);
    let status = child.wait().await?;
    // The command's process has been reaped, so its process group id may be reused. Disarm the
    // guard, so that it cannot kill an unrelated group.
    group.0 = None;
    Ok(status)
}

/// Runs a command in the container of the process `pid`, with only the variables in `env`, and
/// returns its output. If the future is dropped, the command gets a minute to finish.
///
/// # Errors
/// The process has ended; otherwise as for [`run`].
pub async fn run_within(pid: u32, argv: &[String], env: &[(String, String)]) -> io::Result<String> {
    let mut command = build_command(argv, &[])?;
    command.env_clear().envs(env.iter().cloned());
    // The children of a killed command are adopted by the container's first process, which sees
    // them die of SIGKILL. PostgreSQL takes that for a crash of its own, and ends all sessions.
    let (mut reply, answer) = oneshot::channel();
    tokio::spawn(async move {
        let abandoned = async {
            reply.closed().await;
            tokio::time::sleep(ABANDONED_TIMEOUT).await;
        };
        let run = async { wait_for_output(spawn_in_container(pid, command).await?).await };
        let result = tokio::select! {
            result = run => result,
            () = abandoned => return,
        };
        // The caller may have stopped waiting.
        let _ = reply.send(result);
    });
    answer.await.map_err(io::Error::other)?
}

async fn spawn_in_container(pid: u32, mut command: Command) -> io::Result<(String, Child)> {
    let open = |namespace: &str| File::open(format!("/proc/{pid}/ns/{namespace}"));
    let namespaces = ["net", "uts", "ipc", "pid", "mnt"].map(open);
    let namespaces: Vec<File> = namespaces.into_iter().collect::<io::Result<_>>()?;
    if let Some(setup) = lock_mutex(&CONTAINERS).get(&pid) {
        setup(&mut command);
    }
    let runtime = Handle::current();
    // A child inherits the namespaces of the thread that spawns it, so a temporary thread enters
    // the container. `setns` into a mount namespace requires unshared filesystem attributes.
    let start = move || {
        unshare(CloneFlags::CLONE_FS)?;
        for namespace in namespaces {
            setns(namespace, CloneFlags::empty())?;
        }
        let _entered = runtime.enter();
        spawn_with_name(&mut command)
    };
    let thread = std::thread::Builder::new()
        .name("errand".into())
        .spawn(start)?;
    let started = tokio::task::spawn_blocking(|| thread.join()).await?;
    let panicked = |_| io::Error::other("the thread that starts a command panicked");
    started.map_err(panicked)?
}

fn build_command(argv: &[String], env: &[(String, String)]) -> io::Result<Command> {
    let (program, args) = argv
        .split_first()
        .ok_or_else(|| io::Error::other("the command is empty"))?;
    let mut command = Command::new(program);
    command
        .args(args)
        .envs(crate::target::no_proxy::variables())
        .envs(env.iter().map(|(name, value)| (name, value)))
        .env(MARK.0, MARK.1)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true);
    Ok(command)
}

/// Starts a command. Also returns the name of its program, for errors.
fn spawn_with_name(command: &mut Command) -> io::Result<(String, Child)> {
    let program = command.as_std().get_program();
    let program = program.to_string_lossy().into_owned();
    match command.spawn() {
        Ok(child) => Ok((program, child)),
        Err(e) => Err(io::Error::new(
            e.kind(),
            format!("cannot start {program}: {e}"),
        )),
    }
}

/// Waits until a command exits, and returns its standard output. A non-zero exit code is an error.
async fn wait_for_output((program, child): (String, Child)) -> io::Result<String> {
    let mut group = ProcessGroupGuard::new(&child);
    let output = child.wait_with_output().await?;
    // The command's process has been reaped, so its process group id may be reused. Disarm the
    // guard, so that it cannot kill an unrelated group.
    group.0 = None;
    let text = |bytes: &[u8]| {
        let kept = bytes.get(..OUTPUT_MAX).unwrap_or(bytes);
        String::from_utf8_lossy(kept).trim().to_owned()
    };
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    let message = match text(&output.stderr) {
        message if message.is_empty() => text(&output.stdout),
        message => message,
    };
    let message = quote_start(&message, QUOTED_MAX);
    let status = output.status;
    let separator = if message.is_empty() { "" } else { ": " };
    Err(io::Error::other(format!(
        "{program} ended with {status}{separator}{message}"
    )))
}
