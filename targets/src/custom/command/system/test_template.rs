//! Clients that run test commands supplied by the tested project.

use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use tokio::time::timeout;
use tribunal_results::assertion::OUTPUT_VARIABLE;
use tribunal_results::operation::test_command::{TestCommand, TestCommandEnd, TestCommandKind};
use tribunal_results::options::OptionError;
use tribunal_results::{NodeId, Operation, Outcome, Reason};

use super::CommandSystem;
use super::probe::TAIL_MAX;
use crate::files::read_tail;
use crate::target::assertion_files;
use crate::target::short_command::ShortCommand;
use crate::target::{Client, ClientSpec, Failure, Pending, System as _, lock_mutex};

/// The variable that passes the nodes to test commands: `n1=127.0.0.1:4000,n2=…`.
const NODES_VARIABLE: &str = "TRIBUNAL_NODES";
/// How much of the output of a failed command is quoted, in characters.
const QUOTED_MAX: usize = 300;
/// The margin by which the client's timeout exceeds the test command's timeout. It lets the client
/// kill the command and report the timeout before the harness cancels the client.
const CLIENT_GRACE: Duration = Duration::from_secs(1);

/// Where client programs, such as test commands, write their output.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientFiles {
    pub(super) directory: PathBuf,
    /// Whether the assertions that the client programs evaluate are collected.
    pub(super) asserts: bool,
}

impl CommandSystem {
    /// Checks that the test commands exist. Skipped if they are in a container, since none is
    /// running yet.
    pub(super) fn check_test_template(&self) -> Result<(), OptionError> {
        let group = self.client_group();
        let mut groups = self.groups.iter();
        let group = groups.find(|it| group.is_none() || it.name.as_deref() == group);
        let is_contained = group.is_some_and(|it| it.options.image.is_some());
        let directory = self.common.client.test_template.as_deref();
        let Some(directory) = directory.filter(|_| !is_contained) else {
            return Ok(());
        };
        let commands = list_test_commands(Path::new(directory), directory);
        commands
            .map(drop)
            .map_err(|e| OptionError::new("client.test_template", e.to_string()))
    }

    /// Lists the names of the test commands. If the nodes that serve clients run in containers, the
    /// commands are looked up inside one of those containers.
    pub(super) fn find_test_commands(&self) -> io::Result<Vec<String>> {
        let Some(directory) = &self.common.client.test_template else {
            return Ok(Vec::new());
        };
        let started: Vec<NodeId> = lock_mutex(&self.nodes).keys().cloned().collect();
        let serving = started.into_iter().find(|node| self.serves_clients(node));
        let container = serving.map(|node| self.container_pid(&node)).transpose()?;
        let path = match container.flatten() {
            Some(pid) => format!("/proc/{pid}/root{directory}").into(),
            None => PathBuf::from(directory),
        };
        list_test_commands(&path, directory)
    }

    /// Creates a client that runs the commands in a directory, in its node's container if it has one.
    pub(super) fn new_test_client(
        &self,
        directory: &str,
        spec: &ClientSpec,
    ) -> Result<TestCommandClient, Reason> {
        let container = self.container_pid(&spec.node);
        let container = container.map_err(|e| Reason::new("no-container", e.to_string()))?;
        let ClientFiles {
            directory: output,
            asserts,
        } = lock_mutex(&self.client_files).clone();
        let assertions = match container {
            Some(_) => self
                .spec_and_version(&spec.node)
                .ok()
                .map(|(node, _)| node.data.with_file_name("")),
            None => Some(output.clone()),
        };
        let env = match container {
            Some(_) => self.container_env(&spec.node),
            None => {
                let nodes = spec
                    .nodes
                    .iter()
                    .map(|(id, address)| format!("{id}={address}"));
                let nodes = (
                    NODES_VARIABLE.to_owned(),
                    nodes.collect::<Vec<_>>().join(","),
                );
                let configured = self.common.client.env.clone().into_iter();
                configured
                    .chain([nodes])
                    .chain(lock_mutex(&self.mark).clone())
                    .collect()
            }
        };
        Ok(TestCommandClient {
            directory: directory.into(),
            container,
            env,
            output,
            assertions: assertions.filter(|_| asserts),
            process: spec.process,
            runs: 0,
        })
    }
}

/// Returns the sorted names of the test commands in a directory. Errors refer to the directory as
/// `display_name`.
///
/// # Errors
/// The directory cannot be read, or has no command that generates load.
fn list_test_commands(directory: &Path, display_name: &str) -> io::Result<Vec<String>> {
    let failed =
        |reason: &dyn std::fmt::Display| io::Error::other(format!("{display_name}: {reason}"));
    let entries = std::fs::read_dir(directory).map_err(|e| failed(&e))?;
    let (mut commands, mut folders) = (Vec::new(), Vec::new());
    for entry in entries {
        let entry = entry.map_err(|e| failed(&e))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // A symbolic link may resolve only inside the container, so assume that it is a program.
        let is_program = entry.path().metadata().map_or(true, |metadata| {
            metadata.is_file() && metadata.permissions().mode() & 0o111 != 0
        });
        match TestCommandKind::of(&name) {
            Some(_) if is_program => commands.push(name),
            None if entry.path().is_dir() => folders.push(name),
            _ => {}
        }
    }
    commands.sort();
    folders.sort();
    let is_load = |name: &String| TestCommandKind::of(name).is_some_and(TestCommandKind::is_load);
    if commands.iter().any(is_load) {
        return Ok(commands);
    }
    let reason = "there is no executable file whose name begins with `parallel_driver_`, `serial_driver_`, \
               `singleton_driver_` or `anytime_`";
    Err(match folders.is_empty() {
        true => failed(&reason),
        false => failed(&format!(
            "{reason}; try a subdirectory: {}",
            folders.join(", ")
        )),
    })
}

/// A client that runs one test command at a time.
pub(super) struct TestCommandClient {
    /// The directory of the commands: a path in the container, if there is one.
    directory: PathBuf,
    /// The id of a process in the container in which the test commands run; `None` if they run on
    /// the host.
    container: Option<u32>,
    env: Vec<(String, String)>,
    /// The directory for the output of the test commands.
    output: PathBuf,
    /// The directory for the [assertion files](assertion_files) of the test commands; `None` if
    /// assertions are not collected.
    assertions: Option<PathBuf>,
    process: u64,
    runs: u64,
}

impl TestCommandClient {
    /// Adds the environment variables that the Antithesis SDKs read to `env`. Returns the file to
    /// which the next command writes its assertions; `None` if assertions are not collected.
    fn prepare_assertion_env(
        &self,
        env: &mut Vec<(String, String)>,
    ) -> io::Result<Option<PathBuf>> {
        let Some(directory) = &self.assertions else {
            return Ok(None);
        };
        let file = assertion_files::next(directory)?;
        assertion_files::install_stop_faults(directory)?;
        let (output, folder) = match self.container {
            Some(_) => (
                assertion_files::in_container(&file),
                PathBuf::from(assertion_files::IN_CONTAINER),
            ),
            None => (file.clone(), directory.join(assertion_files::FOLDER)),
        };
        let stop_faults = folder.join(assertion_files::STOP_FAULTS_PROGRAM);
        for (variable, path) in [
            (OUTPUT_VARIABLE, output),
            (assertion_files::STOP_FAULTS_VARIABLE, stop_faults),
        ] {
            env.retain(|(name, _)| name != variable);
            env.push((variable.into(), path.display().to_string()));
        }
        Ok(Some(file))
    }

    async fn run_test_command(&mut self, operation: &Operation) -> Outcome {
        let Some(command) = TestCommand::of(operation) else {
            return Failure::unsupported(operation).outcome(operation);
        };
        if command.within().is_zero() {
            let text = "skipped, because not every driver command completed; raise `limit` if a \
                driver was killed for taking too long";
            return Outcome::Fail(Reason::new("not-run", text));
        }
        self.runs += 1;
        let name = format!("{}-{}-{}.log", command.command, self.process, self.runs);
        let path = self.output.join(name);
        let not_run = |e: io::Error| Outcome::Fail(Reason::new("not-run", e.to_string()));
        let output = std::fs::create_dir_all(&self.output).and_then(|()| File::create(&path));
        let output = match output {
            Ok(output) => output,
            Err(e) => return not_run(e),
        };
        let argv = [self.directory.join(&command.command).display().to_string()];
        let mut env = self.env.clone();
        let assertions = match self.prepare_assertion_env(&mut env) {
            Ok(file) => file,
            Err(e) => return not_run(e),
        };
        let process = match self.container {
            Some(pid) => ShortCommand::in_container(pid, &argv, &env),
            None => ShortCommand::new(&argv, &env),
        };
        let run = async { process?.run_with_log(output).await };
        let result = timeout(command.within(), run).await;
        let is_empty = |file: &PathBuf| file.metadata().is_ok_and(|metadata| metadata.len() == 0);
        if let Some(file) = assertions.filter(is_empty) {
            // Remove an empty assertion file: most commands assert nothing, and a run may execute
            // thousands of commands.
            let _ = std::fs::remove_file(file);
        }
        let status = match result {
            // A killed command may have done any part of its work, so it is indeterminate.
            Err(_) => {
                let text = format!("the command was killed after {:?}", command.within());
                return Outcome::Info(Reason::new("timeout", text));
            }
            Ok(Err(e)) => return not_run(e),
            Ok(Ok(status)) => status,
        };
        // A command dies with its container. The kernel takes the namespaces from the container's
        // first process before it kills the others.
        let has_exited = |pid| !Path::new(&format!("/proc/{pid}/ns/mnt")).exists();
        if !status.success() && self.container.is_some_and(has_exited) {
            let text = "the container exited while the command ran";
            return Outcome::Info(Reason::new("container-exited", text));
        }
        completed_outcome(status, &path)
    }
}

/// The outcome of a command that has exited. `path` is the file with its output.
fn completed_outcome(status: ExitStatus, path: &Path) -> Outcome {
    let mut excerpt = String::new();
    if status.success() {
        // There may be thousands of successful commands, and their output is of no use.
        let _ = std::fs::remove_file(path);
    } else {
        let text = read_tail(path, 0, TAIL_MAX).unwrap_or_default();
        let text: Vec<char> = text.trim().chars().collect();
        let from = text.len().saturating_sub(QUOTED_MAX);
        excerpt = text.into_iter().skip(from).collect();
    }
    if let Some(signal) = status.signal() {
        excerpt = format!("signal {signal}; {excerpt}");
    }
    // The command ran to its end, so the operation is `ok`; a checker judges the exit code.
    let exit = status.code();
    Outcome::Ok(
        TestCommandEnd {
            exit,
            said: excerpt,
        }
        .answer(),
    )
}

impl Client for TestCommandClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.run_test_command(operation))
    }

    fn time_for(&self, operation: &Operation) -> Option<Duration> {
        TestCommand::of(operation).map(|command| command.within() + CLIENT_GRACE)
    }
}
