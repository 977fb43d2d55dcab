//! The judging process: started by [`in_child`], it runs the checkers and prints their verdicts.

use std::io::Write;
use std::os::unix::process::ExitStatusExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tribunal_checkers::{Budget, Checker, FaultsAndLeaders, evidence};
use tribunal_results::assertion::AssertionLine;
use tribunal_results::journal::Journal;
use tribunal_results::reasons::LOST_EVIDENCE;
use tribunal_results::run::RunDir;
use tribunal_results::{Evidence, NodeLog, RunRecord, Validity, Verdict};
use tribunal_workloads::ReadBackGoal;

use super::logs::read_node_log;
use crate::program::child::die_with_parent;
use crate::record::client_log;
use crate::suite::catalogue::ALWAYS;
use crate::suite::plan::{JudgePlan, Plan};

earlier_names!(judge::child);

/// The variable that tells the judging process how much memory it may use, in MiB.
pub const MEMORY_VARIABLE: &str = "TRIBUNAL_JUDGE_MEMORY_MIB";

const OF_MESSAGES: [&str; 2] = ["lamport-clocks", "vector-clocks"];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Judgement {
    pub verdicts: Vec<Verdict>,
    pub evidence: Evidence,
    pub error: Option<String>,
}

impl Judgement {
    pub(super) fn add(&mut self, message: JudgeMessage) {
        match message {
            JudgeMessage::Evidence(evidence) => self.evidence = *evidence,
            JudgeMessage::Verdict(verdict) => self.verdicts.push(*verdict),
            JudgeMessage::Error(error) => self.fail(error),
            // Only the live check reports progress, and it builds no `Judgement`.
            JudgeMessage::Followed(_) => {}
        }
    }

    /// Keeps the first error only.
    pub(super) fn fail(&mut self, error: String) {
        self.error.get_or_insert(error);
    }
}

/// One line of the judging process's output.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum JudgeMessage {
    Evidence(Box<Evidence>),
    Verdict(Box<Verdict>),
    /// A checker panicked, or the record cannot be read.
    Error(String),
    /// How many operations the live check has seen.
    Followed(u64),
}

impl JudgeMessage {
    pub(super) fn print(&self, output: &mut impl Write) -> anyhow::Result<()> {
        let line = serde_json::to_string(self)?;
        writeln!(output, "{line}")?;
        output.flush()?;
        Ok(())
    }
}

/// The checkers of a plan, by name, in the order in which they judge.
pub fn checkers_of(plan: &Plan) -> Vec<&'static str> {
    let workload = plan.parts.workload(&plan.workload.workload);
    let of_workload = workload.map_or(&[][..], |w| w.judges(&plan.workload.options));
    let assume = plan.assume();
    // Without a known waiting time, no request can be called late.
    let applies = |name: &&str| *name != "wakeup" || assume.wait_ms.is_some();
    let has_protocol = assume.protocol.is_some();
    // Nodes with a protocol of their own do not stamp their messages.
    let of_messages = OF_MESSAGES
        .into_iter()
        .filter(|_| plan.messages && !has_protocol);
    let of_workload = of_workload.iter().copied().filter(applies);
    let goal = plan.read_back_goal();
    of_workload
        .chain((goal == Some(ReadBackGoal::Visible)).then_some("durability"))
        .chain(of_messages)
        .chain(has_protocol.then_some("protocol"))
        .chain(ALWAYS)
        .chain(goal.map(|_| "read-back"))
        .collect()
}

/// Judges a run in a child process, within the plan's limits. Who does not finish says unknown.
pub async fn in_child(dir: &RunDir, plan: &Plan) -> Judgement {
    if plan.parts.judge_here() {
        return judge_in_thread(dir, plan).await;
    }
    let mut judgement = Judgement::default();
    let memory = plan.judge.memory_mib.to_string();
    let started = plan.parts.program().and_then(|program| {
        let mut command = command(&program, dir.path());
        Ok(command.env(MEMORY_VARIABLE, memory).spawn()?)
    });
    let mut process = match started {
        Ok(process) => process,
        Err(e) => {
            judgement.error = Some(format!("cannot start the judging process: {e}"));
            return judgement;
        }
    };
    let limit = plan.judge.time.0;
    let ended = tokio::time::timeout(limit, read_verdicts(&mut process, &mut judgement)).await;
    let cause = match ended {
        Ok(Ok(status)) if status.success() => None,
        Ok(Ok(status)) if status.signal().is_some() => {
            Some(("budget-memory", over_memory(plan, &status)))
        }
        Ok(Ok(status)) => {
            judgement.fail(format!(
                "the judging process failed ({status}); see its message on standard error"
            ));
            None
        }
        Ok(Err(e)) => {
            judgement.fail(format!("the judging process was lost: {e}"));
            None
        }
        Err(_) => {
            if let Err(e) = process.kill().await {
                tracing::warn!("cannot end the judging process: {e}");
            }
            Some(too_long(plan))
        }
    };
    if judgement.error.is_none() {
        let is_counted = judgement.evidence != Evidence::default();
        // What was done is known even if nobody could judge it.
        if cause.is_some()
            && !is_counted
            && let Ok(journal) = history(&dir.history())
        {
            judgement.evidence = evidence::gather(&record_of(journal, plan));
        }
        let again = |(code, text): (&'static str, String)| {
            let dir = dir.path().display();
            let more = match code {
                "budget-memory" => "--memory 8GiB",
                _ => "--time 10m",
            };
            (
                code,
                format!("{text}; `tribunal check {dir} {more}` judges it again"),
            )
        };
        mark_unfinished(&mut judgement, plan, cause.map(again));
    }
    judgement
}

fn too_long(plan: &Plan) -> (&'static str, String) {
    let shown = plan.judge.time;
    let text = format!("judging took longer than {shown} (`judge: time`)");
    ("budget-time", text)
}

/// Judges with checkers that only this process knows. A thread cannot be ended from outside: one
/// that takes too long goes on, and its verdicts are ignored.
async fn judge_in_thread(dir: &RunDir, plan: &Plan) -> Judgement {
    let mut judgement = Judgement::default();
    let (messages, mut found) = tokio::sync::mpsc::unbounded_channel();
    let (judged_dir, judged_plan) = (dir.clone(), plan.clone());
    let judge = move || {
        // This fails only if the receiver has given up.
        let _late = judge_with(&judged_dir, &judged_plan, |it| Ok(messages.send(it)?));
    };
    let thread = std::thread::Builder::new().name("judge".into());
    if let Err(e) = thread.spawn(judge) {
        judgement.fail(format!("cannot start the judging thread: {e}"));
        return judgement;
    }
    let listen = async {
        while let Some(message) = found.recv().await {
            judgement.add(message);
        }
    };
    let ended = tokio::time::timeout(plan.judge.time.0, listen).await;
    if judgement.error.is_none() {
        mark_unfinished(&mut judgement, plan, ended.err().map(|_| too_long(plan)));
    }
    judgement
}

async fn read_verdicts(
    child: &mut Child,
    judgement: &mut Judgement,
) -> std::io::Result<ExitStatus> {
    if let Some(output) = child.stdout.take() {
        let mut lines = BufReader::new(output).lines();
        while let Some(line) = lines.next_line().await? {
            match serde_json::from_str(&line) {
                Ok(message) => judgement.add(message),
                Err(e) => judgement.fail(format!("the judging process said {line:?}: {e}")),
            }
        }
    }
    child.wait().await
}

fn over_memory(plan: &Plan, status: &ExitStatus) -> String {
    let limit = plan.judge.memory_mib;
    format!(
        "the judging process ended early ({status}), most likely at its memory limit of \
         {limit} MiB (`judge: memory_mib`)"
    )
}

/// Gives each checker that did not finish the verdict unknown: the first was at work, the others had
/// not begun.
fn mark_unfinished(judgement: &mut Judgement, plan: &Plan, cause: Option<(&str, String)>) {
    let mut reason = cause.unwrap_or(("not-judged", "the checker said nothing".into()));
    for name in checkers_of(plan) {
        let mut verdicts = judgement.verdicts.iter();
        if verdicts.any(|verdict| verdict.checker == name) {
            continue;
        }
        let (code, text) = &reason;
        let verdict = Verdict::unknown(name, code, text.clone());
        judgement.verdicts.push(verdict);
        reason = (
            "not-judged",
            format!("not begun: {name} did not finish before"),
        );
    }
}

/// The command that judges a run directory in a child process. That ends with its controller, which
/// bounds its time. Ctrl-C does not reach it, since the controller still wants a verdict.
pub(super) fn command(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new(program);
    die_with_parent(&mut command);
    command
        .arg("judge")
        .arg(dir)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .kill_on_drop(true)
        .process_group(0);
    command
}

/// Judges runs in which something was asserted.
pub(super) const ASSERTIONS_CHECKER: &str = "assertions";

/// Judges a run directory and prints the verdicts, or the damage of a record, line by line.
pub fn judge(dir: &RunDir, plan: &Plan, output: &mut impl Write) -> anyhow::Result<()> {
    judge_with(dir, plan, |message| message.print(output))
}

/// Judges a run directory and passes each message to `report`, until that fails.
pub(super) fn judge_with(
    dir: &RunDir,
    plan: &Plan,
    mut report: impl FnMut(JudgeMessage) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (record, is_torn) = match read_record(dir, plan) {
        Ok(read) => read,
        Err(e) => return report(JudgeMessage::Error(format!("{e:#}"))),
    };
    report(JudgeMessage::Evidence(Box::new(evidence::gather(&record))))?;
    let circumstances = FaultsAndLeaders::of(&record.history);
    let asserts = |log: &NodeLog| {
        log.lines
            .iter()
            .any(|line| AssertionLine::of(line).is_some())
    };
    let asserts = record.logs.iter().any(asserts);
    let checkers = checkers_of(plan).into_iter();
    for name in checkers.chain(asserts.then_some(ASSERTIONS_CHECKER)) {
        let mut message = match plan.parts.checker(name) {
            Some(checker) => run_checker(checker, &record, budget(&plan.judge)),
            None => JudgeMessage::Error(format!("unknown checker {name}")),
        };
        if let JudgeMessage::Verdict(verdict) = &mut message {
            if is_torn && name == "evidence" && verdict.validity == Validity::Valid {
                let text = "the last line of the history is incomplete";
                **verdict = Verdict::unknown(name, LOST_EVIDENCE, text);
            }
            circumstances.tell(verdict);
        }
        report(message)?;
    }
    Ok(())
}

/// A checker that panics gives an error, not a verdict.
fn run_checker(checker: &'static dyn Checker, record: &RunRecord, budget: Budget) -> JudgeMessage {
    match catch_unwind(AssertUnwindSafe(|| {
        tribunal_checkers::judge(checker, record, budget)
    })) {
        Ok(verdict) => {
            let verdict = with_options(verdict, "`judge: time` and `memory`");
            JudgeMessage::Verdict(Box::new(verdict))
        }
        Err(_) => JudgeMessage::Error(format!("checker {} panicked", checker.name())),
    }
}

/// The budget of each search within the limits of a process.
pub(crate) fn budget(limits: &JudgePlan) -> Budget {
    /// There are several checkers, and some search more than once.
    const SEARCHES: u32 = 6;
    Budget {
        // Half of the process's memory (`<< 19` is half a MiB): the record needs room, too.
        bytes: limits.memory_mib << 19,
        ..Budget::lasting(limits.time.0 / SEARCHES)
    }
}

/// The verdict, which names the options that allow more if the budget ran out.
pub(crate) fn with_options(mut verdict: Verdict, options: &str) -> Verdict {
    if let Some(reason) = verdict.unknown.as_mut().filter(|it| it.code == "budget") {
        reason.text = format!("{} ({options} allow more)", reason.text);
        verdict.summary.clone_from(&reason.text);
    }
    verdict
}

/// Returns the record, and whether the last line of its history is torn.
fn read_record(dir: &RunDir, plan: &Plan) -> anyhow::Result<(RunRecord, bool)> {
    let journal = history(&dir.history())?;
    let is_torn = journal.truncated;
    let nodes = journal.header.nodes.iter();
    let logs = nodes.map(|node| read_node_log(dir, node, &journal.header.assume));
    let logs = logs.chain(client_log(dir)).collect();
    let record = RunRecord {
        logs,
        messages: messages_of(dir)?,
        ..record_of(journal, plan)
    };
    Ok((record, is_torn))
}

/// The record without logs and messages.
fn record_of(journal: Journal, plan: &Plan) -> RunRecord {
    RunRecord {
        history: journal.history,
        assume: journal.header.assume,
        floor: plan.evidence.clone(),
        faults: plan.faults().kinds().map(str::to_owned).collect(),
        recovery: u64::try_from(plan.recovery.0.as_nanos()).ok(),
        is_run: true,
        ..RunRecord::default()
    }
}
