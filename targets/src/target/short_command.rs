//! Runs the short commands of a suite, which query or change a node.
//!
//! Their output is bounded. Output that is parsed must be whole, and all other output is only quoted.
//!
//! The caller sets the time limit, since it often covers a command, an HTTP request or both. Dropping the
//! future kills the command's process group, and [`within`] names the command that was running.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::net::unix::pipe;
use tokio::process::{Child, ChildStdout, Command};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use super::limits::quote_start;
use super::lock_mutex;
use super::output::{BoundedOutput, OUTPUT_MAX, PacedReader};

/// The name and value of an environment variable that is set for every short command. It identifies
/// the process as acting for the controller, so that the process may connect to nodes directly,
/// bypassing the network fabric and its faults.
pub const MARK: (&str, &str) = ("TRIBUNAL_ERRAND", "1");
/// How long a command in a container may go on after its caller has stopped waiting.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of characters of an action's output that the history records.
const RECORDED_MAX: usize = 64 << 10;
/// The maximum number of characters of a command's output that an error message quotes.
const QUOTED_MAX: usize = 300;
/// The maximum number of characters of a command line that an error message quotes.
const COMMAND_LINE_MAX: usize = 120;

type CommandSetup = Box<dyn Fn(&mut Command) + Send>;

/// The setup of commands in each container, by the id of the container's first process.
static CONTAINERS: Mutex<BTreeMap<u32, CommandSetup>> = Mutex::new(BTreeMap::new());

/// Has `setup` give commands in the container of process `pid` that container's user, limits and
/// working directory. Only the harness, which starts containers, knows these.
pub fn register_container(pid: u32, setup: impl Fn(&mut Command) + Send + 'static) {
    let mut containers = lock_mutex(&CONTAINERS);
    containers.retain(|pid, _| Path::new(&format!("/proc/{pid}")).exists());
    containers.insert(pid, Box::new(setup));
}

/// A node's private view of the user's project. Only the harness, which mounts it, can enter it.
pub trait CommandView: std::fmt::Debug + Send + Sync {
    /// Makes a command see the files that the node sees.
    ///
    /// # Errors
    /// The mount points cannot be created.
    fn enter(self: Arc<Self>, command: &mut Command) -> io::Result<()>;
}

/// The process group of a running command, which is killed when this is dropped.
struct ProcessGroupGuard(Option<i32>);

impl ProcessGroupGuard {
    fn new(child: &Child) -> Self {
        Self(child.id().and_then(|id| i32::try_from(id).ok()))
    }

    /// Once the command has been reaped, an unrelated group may get its id.
    fn disarm(mut self) {
        self.0 = None;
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

tokio::task_local! {
    static TRACKER: CommandTracker;
}

/// Remembers the command that some work was waiting for when it was cancelled.
#[derive(Clone, Debug, Default)]
pub struct CommandTracker(Arc<Mutex<Option<String>>>);

impl CommandTracker {
    /// Awaits `work`, and follows the commands that it runs.
    pub async fn track<T>(&self, work: impl Future<Output = T>) -> T {
        *lock_mutex(&self.0) = None;
        TRACKER.scope(self.clone(), work).await
    }

    /// The name of the last command, unless it has finished.
    pub fn unfinished_command(&self) -> Option<String> {
        lock_mutex(&self.0).clone()
    }

    fn note_running(name: Option<&str>) {
        let _untracked =
            TRACKER.try_with(|tracker| *lock_mutex(&tracker.0) = name.map(str::to_owned));
    }
}

/// The error of [`within`].
#[derive(Debug, thiserror::Error)]
#[error("{} within {limit:?}", match command {
    Some(name) => format!("{name} did not finish"),
    None => "no answer".to_owned(),
})]
pub struct TimedOut {
    limit: Duration,
    command: Option<String>,
}

impl TimedOut {
    /// Whether a command was running when the time was up.
    pub const fn is_of_command(&self) -> bool {
        self.command.is_some()
    }
}

/// Awaits work that may run commands, for at most `limit`.
///
/// # Errors
/// The time is up. The error names the command that was running.
pub async fn within<T>(limit: Duration, work: impl Future<Output = T>) -> Result<T, TimedOut> {
    let tracker = CommandTracker::default();
    let result = tokio::time::timeout(limit, tracker.track(work)).await;
    result.map_err(|_| TimedOut {
        limit,
        command: tracker.unfinished_command(),
    })
}

/// Runs commands for at most `limit`, from code that is not async.
///
/// # Errors
/// The work fails, or the time is up.
pub fn block_within<T: Send>(
    limit: Duration,
    work: impl Future<Output = io::Result<T>> + Send,
) -> io::Result<T> {
    let run = || {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let result = runtime.block_on(within(limit, work));
        result.map_err(io::Error::other)?
    };
    // Runtimes cannot nest. But a process that is about to enter a user namespace must have only one thread.
    if Handle::try_current().is_err() {
        return run();
    }
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run)?;
        let panicked = |_| io::Error::other("the thread that runs a command panicked");
        thread.join().map_err(panicked)?
    })
}

/// Whether an error says that a command has printed too much for an answer.
pub fn is_answer_too_long(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::FileTooLarge
}

/// What the caller does with a command's standard output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutputUse {
    /// A command that prints more than the limit is killed.
    Parse,
    /// The command may print any amount.
    Quote,
}

/// How a command has ended, and what it has printed.
#[derive(Debug)]
pub(crate) struct CommandOutput {
    name: String,
    pub(crate) status: ExitStatus,
    pub(crate) stdout: String,
    /// Its middle may be left out.
    pub(crate) stderr: String,
}

impl CommandOutput {
    /// Both streams, since programs differ in where they print their version.
    pub(crate) fn combined_text(&self) -> String {
        [self.stdout.as_str(), &self.stderr].concat()
    }

    /// The standard output without surrounding space. A non-zero exit code is an error.
    fn successful_stdout(&self) -> io::Result<&str> {
        let Self { name, status, .. } = self;
        if status.success() {
            return Ok(self.stdout.trim());
        }
        let message = match self.stderr.trim() {
            "" => self.stdout.trim(),
            message => message,
        };
        let message = quote_start(message, QUOTED_MAX);
        let separator = if message.is_empty() { "" } else { ": " };
        Err(io::Error::other(format!(
            "{name} ended with {status}{separator}{message}"
        )))
    }
}

/// A command that is expected to exit soon.
#[derive(Debug)]
pub struct ShortCommand {
    command: Command,
    /// How errors refer to it.
    name: String,
    /// The id of a process in the container in which it runs, if any.
    container: Option<u32>,
    output_max: usize,
}

impl ShortCommand {
    /// A command that acts on the nodes of a run, with the further variables in `env`.
    ///
    /// # Errors
    /// The command is empty.
    pub fn new(argv: &[String], env: &[(String, String)]) -> io::Result<Self> {
        let mut command = build_command(argv)?;
        command
            .envs(super::no_proxy::variables())
            .envs(env.iter().cloned())
            .env(MARK.0, MARK.1);
        Ok(command.into())
    }

    /// Makes the command run in this view, if there is one.
    ///
    /// # Errors
    /// The view cannot be prepared.
    pub fn in_view(mut self, view: Option<Arc<dyn CommandView>>) -> io::Result<Self> {
        if let Some(view) = view {
            view.enter(&mut self.command)?;
        }
        Ok(self)
    }

    /// A command in the container of the process `pid`, with only the variables in `env`.
    pub(crate) fn in_container(
        pid: u32,
        argv: &[String],
        env: &[(String, String)],
    ) -> io::Result<Self> {
        let mut command = build_command(argv)?;
        command.env_clear().envs(env.iter().cloned());
        Ok(Self {
            container: Some(pid),
            ..command.into()
        })
    }

    /// Has errors name the option of the suite that holds the command, instead of its arguments.
    #[must_use]
    pub fn for_option(mut self, option: &str) -> Self {
        let program = self.command.as_std().get_program().display();
        self.name = format!("the `{option}` command ({program})");
        self
    }

    /// Raises the limit on standard output.
    pub(crate) fn with_output_max(self, bytes: usize) -> Self {
        Self {
            output_max: bytes.max(OUTPUT_MAX),
            ..self
        }
    }

    /// Runs the command for its effect, and returns the start of its output, or else of its standard error.
    ///
    /// # Errors
    /// The command cannot be started, or exits with a non-zero code. The error quotes its output.
    pub async fn perform(self) -> io::Result<String> {
        let output = self.execute(OutputUse::Quote).await?;
        let text = match output.successful_stdout()? {
            "" => output.stderr.trim(),
            stdout => stdout,
        };
        Ok(quote_start(text, RECORDED_MAX))
    }

    /// Runs the command for its answer, and returns all of its standard output.
    pub(crate) async fn query(self) -> io::Result<String> {
        Ok(self.output().await?.successful_stdout()?.to_owned())
    }

    /// Like [`query`](Self::query), but any exit code is accepted.
    pub(crate) async fn output(self) -> io::Result<CommandOutput> {
        self.execute(OutputUse::Parse).await
    }

    async fn execute(self, output_use: OutputUse) -> io::Result<CommandOutput> {
        CommandTracker::note_running(Some(&self.name));
        let result = match self.container {
            Some(_) => run_detached(self.collect_output(output_use)).await,
            None => self.collect_output(output_use).await,
        };
        CommandTracker::note_running(None);
        result
    }

    async fn collect_output(mut self, output_use: OutputUse) -> io::Result<CommandOutput> {
        self.command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let (name, limit) = (self.name.clone(), self.output_max);
        let mut child = self.spawn().await?;
        let group = ProcessGroupGuard::new(&child);
        let (stdout, stderr) = (child.stdout.take().zip(child.stderr.take()))
            .ok_or_else(|| io::Error::other(format!("cannot read the output of {name}")))?;
        let (stdout, stderr, status) = tokio::try_join!(
            read_stdout(stdout, &name, limit, output_use),
            BoundedOutput::read(stderr),
            child.wait()
        )?;
        group.disarm();
        Ok(CommandOutput {
            name,
            status,
            stdout: stdout.text(),
            stderr: stderr.text(),
        })
    }

    /// Runs the command with both its streams copied to an empty file, and returns its exit status.
    /// Processes that it leaves in the background are not awaited, and may go on writing.
    pub(crate) async fn run_with_log(mut self, file: File) -> io::Result<ExitStatus> {
        let (reader, writer) = io::pipe()?;
        self.command.stdout(writer.try_clone()?).stderr(writer);
        let mut log = CommandLog {
            reader: PacedReader::new(pipe::Receiver::from_owned_fd(reader.into())?),
            output: BoundedOutput::new(OUTPUT_MAX),
            file,
        };
        let mut child = self.spawn().await?;
        let group = ProcessGroupGuard::new(&child);
        let status = tokio::select! {
            biased;
            status = child.wait() => status?,
            () = log.copy_to_end() => child.wait().await?,
        };
        group.disarm();
        log.flush();
        tokio::spawn(async move { log.copy_to_end().await });
        Ok(status)
    }

    async fn spawn(self) -> io::Result<Child> {
        let (mut command, name) = (self.command, self.name);
        let spawned = match self.container {
            Some(pid) => spawn_in_container(pid, command).await,
            None => command.spawn(),
        };
        spawned.map_err(|e| io::Error::new(e.kind(), format!("cannot start {name}: {e}")))
    }
}

/// Leaves the environment of the command as it is.
impl From<std::process::Command> for ShortCommand {
    fn from(command: std::process::Command) -> Self {
        let words = std::iter::once(command.get_program()).chain(command.get_args());
        let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
        let line = quote_start(&words.join(" "), COMMAND_LINE_MAX);
        let mut command = Command::from(command);
        command
            .stdin(Stdio::null())
            .process_group(0)
            .kill_on_drop(true);
        Self {
            command,
            name: format!("`{line}`"),
            container: None,
            output_max: OUTPUT_MAX,
        }
    }
}

fn build_command(argv: &[String]) -> io::Result<std::process::Command> {
    let (program, args) = argv
        .split_first()
        .ok_or_else(|| io::Error::other("the command is empty"))?;
    let mut command = std::process::Command::new(program);
    command.args(args);
    Ok(command)
}

async fn read_stdout(
    stdout: ChildStdout,
    name: &str,
    limit: usize,
    output_use: OutputUse,
) -> io::Result<BoundedOutput> {
    let (mut reader, mut output) = (PacedReader::new(stdout), BoundedOutput::new(limit));
    while let Some(chunk) = reader.read_chunk().await? {
        output.append(chunk);
        if output.is_truncated() && output_use == OutputUse::Parse {
            let text = format!("{name} printed more than {} MiB", limit >> 20);
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
        }
    }
    Ok(output)
}

/// Copies a command's output to a file as it arrives, up to the limit. The end of a longer output follows
/// when this is flushed or dropped. Write errors are ignored, since no verdict depends on the file.
struct CommandLog {
    reader: PacedReader<pipe::Receiver>,
    output: BoundedOutput,
    file: File,
}

impl CommandLog {
    async fn copy_to_end(&mut self) {
        while let Ok(Some(chunk)) = self.reader.read_chunk().await {
            Self::append(&mut self.output, &self.file, chunk);
        }
    }

    fn append(output: &mut BoundedOutput, mut file: &File, chunk: &[u8]) {
        let was_truncated = output.is_truncated();
        output.append(chunk);
        if !output.is_truncated() {
            let _ = file.write_all(chunk);
        } else if !was_truncated {
            // The file must not end with a part of a secret, even if this process is killed.
            Self::rewrite(output, file);
        }
    }

    fn rewrite(output: &BoundedOutput, file: &File) {
        let text = output.text();
        let _ =
            (file.write_all_at(text.as_bytes(), 0)).and_then(|()| file.set_len(text.len() as u64));
    }

    /// Writes everything that has been printed so far.
    fn flush(&mut self) {
        let pipe = self.reader.source();
        let mut unread = vec![0; rustix::io::ioctl_fionread(pipe).unwrap_or(0) as usize];
        let length = rustix::io::read(pipe, &mut unread).unwrap_or(0);
        Self::append(&mut self.output, &self.file, &unread[..length]);
        if self.output.is_truncated() {
            Self::rewrite(&self.output, &self.file);
        }
    }
}

impl Drop for CommandLog {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Gives a command in a container a minute to finish if the future is dropped.
///
/// The children of a killed command are adopted by the container's first process, which sees them die of
/// SIGKILL. PostgreSQL takes that for a crash of its own, and ends all sessions.
async fn run_detached(
    run: impl Future<Output = io::Result<CommandOutput>> + Send + 'static,
) -> io::Result<CommandOutput> {
    let (mut reply, answer) = oneshot::channel();
    tokio::spawn(async move {
        let abandoned = async {
            reply.closed().await;
            tokio::time::sleep(ABANDONED_TIMEOUT).await;
        };
        let result = tokio::select! {
            result = run => result,
            () = abandoned => return,
        };
        // The caller may have stopped waiting.
        let _ = reply.send(result);
    });
    answer.await.map_err(io::Error::other)?
}

async fn spawn_in_container(pid: u32, mut command: Command) -> io::Result<Child> {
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
        command.spawn()
    };
    let thread = std::thread::Builder::new()
        .name("errand".into())
        .spawn(start)?;
    let started = tokio::task::spawn_blocking(|| thread.join()).await?;
    let panicked = |_| io::Error::other("the thread that starts a command panicked");
    started.map_err(panicked)?
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    fn shell(script: &str) -> ShortCommand {
        let argv = ["sh", "-c", script].map(str::to_owned);
        ShortCommand::new(&argv, &[]).unwrap().for_option("test")
    }

    #[tokio::test]
    async fn an_answer_is_whole_or_an_error() {
        let print = |bytes: usize| shell(&format!("echo leader; head -c {} /dev/zero", bytes - 7));
        assert_eq!(print(OUTPUT_MAX).query().await.unwrap().len(), OUTPUT_MAX);
        for command in [print(OUTPUT_MAX + 1), shell("yes"), shell("cat /dev/zero")] {
            let error = within(PATIENCE, command.query()).await.unwrap();
            let error = error.unwrap_err();
            assert!(is_answer_too_long(&error));
            let expected = "the `test` command (sh) printed more than 1 MiB";
            assert_eq!(error.to_string(), expected);
        }
        let noisy = shell("yes | head -c 3000000 >&2; echo leader");
        assert_eq!(noisy.query().await.unwrap(), "leader");
    }

    #[tokio::test]
    async fn an_action_may_print_any_amount_and_is_judged_by_its_exit_code() {
        let noise = "yes | head -c 3000000; yes no | head -c 3000000 >&2";
        let output = shell(noise).perform().await.unwrap();
        assert!(output.starts_with("y\ny\n") && output.ends_with('…'));
        assert!(output.chars().count() <= RECORDED_MAX + 1);
        let error = shell(&format!("{noise}; exit 3")).perform().await;
        let error = error.unwrap_err().to_string();
        let start = "the `test` command (sh) ended with exit status: 3: no\nno\n";
        assert!(error.starts_with(start) && error.len() < 400, "{error}");
    }

    #[tokio::test]
    async fn a_timeout_names_only_a_command_that_is_still_running() {
        let limit = Duration::from_millis(50);
        let error = within(limit, shell("yes >&2").query()).await.unwrap_err();
        let expected = "the `test` command (sh) did not finish within 50ms";
        assert_eq!(error.to_string(), expected);
        // This thread has a runtime, which the blocking form must not disturb.
        let error = block_within(limit, shell("yes").perform()).unwrap_err();
        assert_eq!(error.to_string(), expected);
        let tracker = CommandTracker::default();
        tracker.track(shell("true").perform()).await.unwrap();
        assert_eq!(tracker.unfinished_command(), None);
        let error = within(limit, std::future::pending::<()>()).await;
        assert_eq!(error.unwrap_err().to_string(), "no answer within 50ms");
    }

    #[tokio::test]
    async fn a_log_keeps_both_ends_and_does_not_wait_for_the_background() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        // The background process ends with its pipe.
        let background = "(while sleep 1; do echo; done) &";
        for bytes in [10, 3_000_000] {
            let script =
                format!("echo first; yes | head -c {bytes}; echo last >&2; {background} exit 3");
            let run = shell(&script).run_with_log(File::create(&path).unwrap());
            let status = within(PATIENCE, run).await.unwrap().unwrap();
            assert_eq!(status.code(), Some(3));
            let log = std::fs::read_to_string(&path).unwrap();
            assert!(log.starts_with("first\ny\n") && log.trim_end().ends_with("y\nlast"));
            assert!(log.len() < OUTPUT_MAX + 100);
            assert_eq!(log.contains("bytes left out"), bytes > OUTPUT_MAX);
        }
    }
}
