//! Clients that run the commands of a project's own tests.

use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::timeout;
use tribunal_results::assertion::OUTPUT_VARIABLE;
use tribunal_results::operation::test_command::{TestCommand, TestCommandEnd, TestCommandKind};
use tribunal_results::options::OptionError;
use tribunal_results::{NodeId, Operation, Outcome, Reason};

use super::errand::{self, ErrandSetting};
use super::probe::tail;
use super::system::CommandSystem;
use crate::target::assertion_files;
use crate::target::{Client, ClientSpec, Configured as _, Failure, Pending, locked};

/// The variable that tells test commands the nodes: `n1=127.0.0.1:4000,n2=…`.
const NODES_VARIABLE: &str = "TRIBUNAL_NODES";
/// How much of the output of a failed command is quoted, in characters.
const QUOTED_MAX: usize = 300;
/// How much longer than the command the client may take.
const CLIENT_LONGER: Duration = Duration::from_secs(1);

/// What the programs of clients write.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientFiles {
    pub(super) directory: PathBuf,
    /// Whether assertions inside them are collected.
    pub(super) asserts: bool,
}

impl CommandSystem {
    /// Whether there are test commands, unless only a container will have them.
    pub(super) fn check_test_template(&self) -> Result<(), OptionError> {
        let group = self.accessed();
        let mut groups = self.groups.iter();
        let group = groups.find(|it| group.is_none() || it.name.as_deref() == group);
        let is_contained = group.is_some_and(|it| it.options.image.is_some());
        let directory = self.common.client.test_template.as_deref();
        let Some(directory) = directory.filter(|_| !is_contained) else {
            return Ok(());
        };
        let found = list(Path::new(directory), directory);
        found
            .map(drop)
            .map_err(|e| OptionError::new("client.test_template", e.to_string()))
    }

    /// Lists the commands, where clients will run them.
    pub(super) fn find_test_commands(&self) -> io::Result<Vec<String>> {
        let Some(directory) = &self.common.client.test_template else {
            return Ok(Vec::new());
        };
        let started: Vec<NodeId> = locked(&self.nodes).keys().cloned().collect();
        let serving = started.into_iter().find(|node| self.serves_clients(node));
        let container = serving.map(|node| self.container(&node)).transpose()?;
        let place = match container.flatten() {
            Some(pid) => format!("/proc/{pid}/root{directory}").into(),
            None => PathBuf::from(directory),
        };
        list(&place, directory)
    }

    /// A client that runs the commands in a directory: in the container of its node if that has one.
    pub(super) fn test_client(
        &self,
        directory: &str,
        spec: &ClientSpec,
    ) -> Result<TestCommandClient, Reason> {
        let container = self.container(&spec.node);
        let container = container.map_err(|e| Reason::new("no-container", e.to_string()))?;
        let ClientFiles {
            directory: output,
            asserts,
        } = locked(&self.client_files).clone();
        let assertions = match container {
            Some(_) => self
                .started(&spec.node)
                .ok()
                .map(|(node, _)| node.data.with_file_name("")),
            None => Some(output.clone()),
        };
        let env = match container {
            Some(_) => self.env_within(&spec.node),
            None => {
                let nodes = spec
                    .nodes
                    .iter()
                    .map(|(id, address)| format!("{id}={address}"));
                let nodes = (
                    NODES_VARIABLE.to_owned(),
                    nodes.collect::<Vec<_>>().join(","),
                );
                let own = self.common.client.env.clone().into_iter();
                own.chain([nodes])
                    .chain(locked(&self.mark).clone())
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
            done: 0,
        })
    }
}

/// Lists the test commands in a directory, as it is named in errors.
///
/// # Errors
/// It cannot be read, or no command in it makes load.
fn list(directory: &Path, named: &str) -> io::Result<Vec<String>> {
    let failed = |why: &dyn std::fmt::Display| io::Error::other(format!("{named}: {why}"));
    let entries = std::fs::read_dir(directory).map_err(|e| failed(&e))?;
    let (mut commands, mut folders) = (Vec::new(), Vec::new());
    for entry in entries {
        let entry = entry.map_err(|e| failed(&e))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        // A link may lead to where only the container can follow it.
        let is_program = entry.path().metadata().map_or(true, |about| {
            about.is_file() && about.permissions().mode() & 0o111 != 0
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
    let why = "there is no executable file whose name begins with `parallel_driver_`, `serial_driver_`, \
               `singleton_driver_` or `anytime_`";
    Err(match folders.is_empty() {
        true => failed(&why),
        false => failed(&format!("{why}; perhaps in {}", folders.join(", "))),
    })
}

/// Runs one command at a time.
pub(super) struct TestCommandClient {
    /// The directory of the commands, where they run.
    directory: PathBuf,
    /// A process in the container in which they run, if they run in one.
    container: Option<u32>,
    env: Vec<(String, String)>,
    /// The directory for what they print.
    output: PathBuf,
    /// The directory for the [files](assertion_files) of its assertions, if they are collected.
    assertions: Option<PathBuf>,
    process: u64,
    done: u64,
}

impl TestCommandClient {
    /// Adds the variables of Antithesis to `env`, and returns the file for the next command's
    /// assertions, if they are collected.
    fn prepare_sdk(&self, env: &mut Vec<(String, String)>) -> io::Result<Option<PathBuf>> {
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

    async fn run(&mut self, operation: &Operation) -> Outcome {
        let Some(command) = TestCommand::of(operation) else {
            return Failure::unsupported(operation).outcome(operation);
        };
        if command.within().is_zero() {
            let text = "it may only run if every driver completed; raise `limit` if one was killed";
            return Outcome::Fail(Reason::new("not-run", text));
        }
        self.done += 1;
        let name = format!("{}-{}-{}.log", command.command, self.process, self.done);
        let path = self.output.join(name);
        let not_run = |e: io::Error| Outcome::Fail(Reason::new("not-run", e.to_string()));
        let output = std::fs::create_dir_all(&self.output).and_then(|()| File::create(&path));
        let output = match output {
            Ok(output) => output,
            Err(e) => return not_run(e),
        };
        let words = [self.directory.join(&command.command).display().to_string()];
        let mut env = self.env.clone();
        let assertions = match self.prepare_sdk(&mut env) {
            Ok(file) => file,
            Err(e) => return not_run(e),
        };
        let setting = ErrandSetting {
            container: self.container,
            env,
            output,
        };
        let ended = timeout(command.within(), errand::run_to_file(&words, setting)).await;
        let is_empty = |file: &PathBuf| file.metadata().is_ok_and(|about| about.len() == 0);
        if let Some(file) = assertions.filter(is_empty) {
            // Most commands assert nothing, and there may be thousands.
            let _ = std::fs::remove_file(file);
        }
        let status = match ended {
            Err(_) => {
                let text = format!("it was ended after {:?}", command.within());
                return Outcome::Info(Reason::new("timeout", text));
            }
            Ok(Err(e)) => return not_run(e),
            Ok(Ok(status)) => status,
        };
        let mut said = String::new();
        if status.success() {
            // Nobody reads the output of thousands of commands that succeeded.
            let _ = std::fs::remove_file(&path);
        } else {
            let text = tail(&path).unwrap_or_default();
            let text: Vec<char> = text.trim().chars().collect();
            let from = text.len().saturating_sub(QUOTED_MAX);
            said = text.into_iter().skip(from).collect();
        }
        if let Some(signal) = status.signal() {
            said = format!("signal {signal}; {said}");
        }
        let exit = status.code();
        Outcome::Ok(TestCommandEnd { exit, said }.answer())
    }
}

impl Client for TestCommandClient {
    fn invoke<'a>(&'a mut self, operation: &'a Operation) -> Pending<'a, Outcome> {
        Box::pin(self.run(operation))
    }

    fn time_for(&self, operation: &Operation) -> Option<Duration> {
        TestCommand::of(operation).map(|command| command.within() + CLIENT_LONGER)
    }
}
