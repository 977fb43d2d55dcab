//! Runs a user's model and rules as child processes, and judges a history by them.
//!
//! They start only for a plan that the user trusts: one that was just run, or with `check --trust`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdout, Command};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tribunal_checkers::Budget;
use tribunal_checkers::custom::{self, CustomSpec, Program, ProgramError};
use tribunal_results::report::text::visible;
use tribunal_results::run::quoted;
use tribunal_results::text::{clip, cut, join};
use tribunal_results::{History, Verdict};
use tribunal_targets::target::program;
use tribunal_workloads::custom::CustomOptions;

use crate::program::child::{die_with_parent, lift_memory_limit};
use crate::program::clock::RunClock;
use crate::program::scratch::ScratchDirectory;
use crate::program::secrets;

/// How long the first answer may take. `go run` compiles the program first.
const START_TIMEOUT: Duration = Duration::from_secs(40);
/// How long every other answer may take, besides a second for each [`BYTES_PER_SECOND`] of its
/// question.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND: u64 = 200_000;
/// The total time for trying rules on damaged copies of the history.
const SELF_TEST_TIME: Duration = Duration::from_secs(5);
/// How long a program whose output has ended may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum size of all answers to one batch of questions.
const ANSWER_BYTES_MAX: u64 = 128 << 20;
/// How many lines of a program's standard error are shown while it runs, and after it has failed.
const FORWARDED_LINES_MAX: usize = 200;
const LAST_LINES_MAX: usize = 30;
const LINE_BYTES_MAX: usize = 4096;
/// The maximum length of a question that an error quotes, in characters.
const QUOTED_MAX: usize = 600;

/// Judges a history with `command`, which runs the user's program for `checker`.
///
/// # Errors
/// If the program fails. The message names it, and includes its traceback.
pub(crate) fn judge_by_program(
    checker: &str,
    command: &[String],
    history: &History,
    spec: &CustomSpec,
    budget: Budget,
) -> anyhow::Result<Verdict> {
    with_program(checker, command, |process| {
        process.shows_output.store(true, Ordering::Relaxed);
        match checker {
            custom::MODEL => custom::check_model(process, history, spec, budget),
            _ => custom::check_rules(process, history, spec),
        }
    })
}

/// Asks the rules that `command` runs whether the final operations should be repeated.
pub(crate) fn needs_catch_up(
    command: &[String],
    history: &History,
    spec: &CustomSpec,
) -> anyhow::Result<bool> {
    with_program(custom::RULES, command, |process| {
        custom::needs_catch_up(process, history, spec)
    })
}

/// Starts each distinct model and rules program of these workloads, and prints what goes wrong.
///
/// # Errors
/// If one crashes although its files exist. A plan from another machine remains a valid suite.
pub(crate) fn probe_programs(workloads: &[CustomOptions]) -> anyhow::Result<()> {
    let mut programs = BTreeSet::new();
    for options in workloads {
        programs.extend(options.model().map(|command| (custom::MODEL, command)));
        programs.extend(options.rules().map(|command| (custom::RULES, command)));
    }
    for (checker, command) in programs {
        let mut has_crashed = false;
        let result = with_program(checker, command, |process| {
            let result = match checker {
                custom::MODEL => custom::probe_model(process),
                _ => custom::probe_rules(process),
            };
            has_crashed = process.has_crashed();
            result
        });
        let mut files = command
            .iter()
            .map(Path::new)
            .filter(|path| path.is_absolute());
        match result {
            Ok(()) => {}
            // Without a helper file, an exception about the empty history ends the program.
            Err(_)
                if has_crashed && checker == custom::RULES && succeeds_without_input(command) => {}
            Err(error) if has_crashed && files.all(Path::exists) => return Err(error),
            Err(error) => note!("a run cannot be judged on this machine: {error}"),
        }
    }
    Ok(())
}

fn succeeds_without_input(command: &[String]) -> bool {
    ProgramProcess::start(command).is_ok_and(|mut process| {
        // `wait` closes the standard input.
        let exit = async { tokio::time::timeout(START_TIMEOUT, process.child.wait()).await };
        matches!(process.runtime.block_on(exit), Ok(Ok(status)) if status.success())
    })
}

fn with_program<T>(
    checker: &str,
    command: &[String],
    work: impl FnOnce(&mut ProgramProcess) -> Result<T, ProgramError>,
) -> anyhow::Result<T> {
    let result = ProgramProcess::start(command).and_then(|mut process| Ok(work(&mut process)?));
    result.map_err(|error| {
        let role = if checker == custom::MODEL {
            "model"
        } else {
            "rules"
        };
        let text = format!(
            "error in the {role} `{}`: {error:#}",
            describe_command(command)
        );
        anyhow!(secrets::mask_secrets(&text))
    })
}

/// The command as one would type it.
pub(crate) fn describe_command(command: &[String]) -> String {
    join(command.iter().map(|word| quoted(word)), " ")
}

struct ProgramProcess {
    child: Child,
    /// The program's process group, which includes what `go run` or a shell has started.
    group: Option<Pid>,
    output: BufReader<ChildStdout>,
    /// Reads standard error, and returns its last lines.
    last_lines: JoinHandle<Vec<String>>,
    /// Whether standard error is shown. Only the output about the judged history is of interest.
    shows_output: Arc<AtomicBool>,
    /// Runs from the start of the self-test.
    self_test_clock: Option<RunClock>,
    has_answered: bool,
    /// Where `go run` builds the program. It is killed before it can remove those files.
    _go_build: Option<ScratchDirectory>,
    /// Dropped last, since the other fields are registered with it.
    runtime: Runtime,
}

impl ProgramProcess {
    fn start(command: &[String]) -> anyhow::Result<Self> {
        let (name, arguments) = command.split_first().context("the command is empty")?;
        program::find(name).map_err(anyhow::Error::msg)?;
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build()?;
        let mut command = Command::new(name);
        die_with_parent(&mut command);
        lift_memory_limit(&mut command);
        // Checking must leave no `__pycache__` beside the user's files.
        command.args(arguments).env("PYTHONDONTWRITEBYTECODE", "1");
        let go_build = ScratchDirectory::new("go").ok();
        command.envs(go_build.as_ref().map(|it| ("GOTMPDIR", it.path())));
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let spawned = runtime.block_on(async { command.process_group(0).spawn() });
        let mut child = spawned.context("cannot start it")?;
        let streams = child.stdout.take().zip(child.stderr.take());
        let (output, errors) = streams.context("it has no standard streams")?;
        let shows_output = Arc::new(AtomicBool::new(false));
        Ok(Self {
            group: child
                .id()
                .and_then(|id| Some(Pid::from_raw(id.try_into().ok()?))),
            child,
            output: BufReader::new(output),
            last_lines: runtime.spawn(forward_errors(errors, Arc::clone(&shows_output))),
            shows_output,
            self_test_clock: None,
            has_answered: false,
            _go_build: go_build,
            runtime,
        })
    }

    fn has_crashed(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(Some(status)) if !status.success())
    }

    fn describe_exit(&mut self) -> String {
        self.runtime.block_on(async {
            let lines = tokio::time::timeout(EXIT_TIMEOUT, &mut self.last_lines).await;
            let lines = lines.ok().and_then(Result::ok).unwrap_or_default();
            let status = tokio::time::timeout(EXIT_TIMEOUT, self.child.wait()).await;
            let status = status.ok().and_then(Result::ok);
            let ending = status.map_or("closed its output".into(), |it| format!("exited ({it})"));
            let lines: String = lines.iter().flat_map(|line| ["\n", line]).collect();
            format!("it {ending} without an answer{lines}")
        })
    }
}

impl Program for ProgramProcess {
    fn ask(&mut self, questions: &[String]) -> Result<Vec<String>, ProgramError> {
        let (Some(input), output) = (&mut self.child.stdin, &mut self.output) else {
            return Err(ProgramError("it has exited".into()));
        };
        let remaining = self
            .self_test_clock
            .as_ref()
            .map_or(Duration::MAX, |clock| {
                SELF_TEST_TIME.saturating_sub(Duration::from_nanos(clock.now()))
            });
        let has_answered = &mut self.has_answered;
        let write = async {
            // If the program has stopped reading, its missing answer reports that.
            let _closed = input
                .write_all((questions.join("\n") + "\n").as_bytes())
                .await;
            std::future::pending().await
        };
        let read = async {
            let mut answers = Vec::with_capacity(questions.len());
            let mut bounded = output.take(ANSWER_BYTES_MAX);
            for question in questions {
                let base = if *has_answered {
                    ANSWER_TIMEOUT
                } else {
                    START_TIMEOUT
                };
                let limit = base + Duration::from_secs(question.len() as u64 / BYTES_PER_SECOND);
                let limit = limit.min(remaining);
                let mut line = Vec::new();
                match tokio::time::timeout(limit, bounded.read_until(b'\n', &mut line)).await {
                    Ok(_) if bounded.limit() == 0 => {
                        let limit = ANSWER_BYTES_MAX >> 20;
                        return Err(Some(format!("its answers exceed {limit} MiB")));
                    }
                    Ok(Ok(1..)) => answers.push(String::from_utf8_lossy(&line).trim().to_owned()),
                    Ok(_) => return Err(None),
                    Err(_) => return Err(Some(describe_timeout(limit, question))),
                }
                *has_answered = true;
            }
            Ok(answers)
        };
        // Both run at once, since a long batch would otherwise fill both pipes.
        let answers = self.runtime.block_on(async {
            tokio::select! {
                biased;
                never = write => never,
                answers = read => answers,
            }
        });
        answers.map_err(|text| ProgramError(text.unwrap_or_else(|| self.describe_exit())))
    }

    fn begin_self_test(&mut self) {
        // Let the output about the real history through.
        self.runtime.block_on(tokio::task::yield_now());
        self.shows_output.store(false, Ordering::Relaxed);
        self.self_test_clock = Some(RunClock::start());
    }
}

impl Drop for ProgramProcess {
    fn drop(&mut self) {
        // Let the last lines of its standard error through.
        self.runtime.block_on(tokio::task::yield_now());
        if let Some(group) = self.group {
            let _already_gone = killpg(group, Signal::SIGKILL);
        }
        let _reaped = self.runtime.block_on(self.child.wait());
    }
}

fn describe_timeout(limit: Duration, question: &str) -> String {
    let question = clip(question, QUOTED_MAX);
    format!(
        "it did not answer within {} s; it hangs, or does not flush its output\nquestion: {question}",
        limit.as_secs()
    )
}

/// Reads a line, and returns its start. `None` at the end of the stream.
async fn read_masked_line(errors: &mut BufReader<ChildStderr>) -> Option<String> {
    let (mut line, mut piece) = (None, Vec::<u8>::new());
    while !piece.ends_with(b"\n") {
        piece.clear();
        let mut bounded = (&mut *errors).take((LINE_BYTES_MAX + cut::MARGIN) as u64);
        let Ok(1..) = bounded.read_until(b'\n', &mut piece).await else {
            break;
        };
        line.get_or_insert_with(|| cut::keep_head(piece.trim_ascii_end(), LINE_BYTES_MAX));
    }
    line
}

/// Shows what the program prints, so that `print` works for debugging. Returns the last lines.
async fn forward_errors(errors: ChildStderr, is_shown: Arc<AtomicBool>) -> Vec<String> {
    let (mut errors, mut last_lines) = (BufReader::new(errors), Vec::new());
    for count in 0.. {
        let Some(line) = read_masked_line(&mut errors).await else {
            break;
        };
        match count {
            ..=FORWARDED_LINES_MAX if !is_shown.load(Ordering::Relaxed) => {}
            ..FORWARDED_LINES_MAX => note!("{}", visible(&line)),
            FORWARDED_LINES_MAX => note!("further output of the program is not shown"),
            // One read holds thousands of short lines, so a flood would delay the timeout of the answer.
            _ => tokio::task::coop::consume_budget().await,
        }
        last_lines.push(line);
        last_lines.drain(..last_lines.len().saturating_sub(LAST_LINES_MAX));
    }
    last_lines
}
