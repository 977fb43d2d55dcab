//! The judging process: started by [`in_child`], it runs the checkers and prints their verdicts.

use std::io::Write;
use std::os::unix::process::ExitStatusExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};
use tribunal_checkers::run::{evidence, fault_audit, obligations};
use tribunal_checkers::{Budget, Checker, FaultsAndLeaders, custom};
use tribunal_results::assertion::AssertionLine;
use tribunal_results::history::journal::Journal;
use tribunal_results::history::suspensions::Suspensions;
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::gap_tally::WRONG_ANSWERS;
use tribunal_results::verdict::reasons::LOST_EVIDENCE;
use tribunal_results::{Evidence, History, NodeLog, RunRecord, Validity, Verdict};
use tribunal_workloads::ReadBackGoal;

use super::logs::read_node_log;
use super::programs::judge_by_program;
use super::replicas::{read_replica_log, replica_checkers};
use crate::program::child::die_with_parent;
use crate::record::{self, client_log};
use crate::suite::catalogue::ALWAYS;
use crate::suite::plan::ErrorPolicy;
use crate::suite::plan::{JudgePlan, Plan, WorkloadType};

/// The environment variable with the memory limit of the judging process, in MiB.
pub const MEMORY_VARIABLE: &str = "TRIBUNAL_JUDGE_MEMORY_MIB";

const MESSAGE_CHECKERS: [&str; 2] = ["lamport-clocks", "vector-clocks"];

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Judgement {
    pub verdicts: Vec<Verdict>,
    pub evidence: Evidence,
    pub error: Option<String>,
    /// Whether the error is that a fault did not do what the record says.
    pub has_failed_audit: bool,
}

impl Judgement {
    pub(super) fn apply_message(&mut self, message: JudgeMessage) {
        match message {
            JudgeMessage::Evidence(evidence) => self.evidence = *evidence,
            JudgeMessage::Verdict(verdict) => self.verdicts.push(*verdict),
            JudgeMessage::Error(error) => self.record_error(error),
            JudgeMessage::ContradictedFault(error) => {
                (self.error, self.has_failed_audit) = (Some(error), true)
            }
            // Only the live check reports progress, and it builds no `Judgement`.
            JudgeMessage::Followed(_) => {}
        }
    }

    /// Stores the error, unless an earlier one is already stored.
    pub(super) fn record_error(&mut self, error: String) {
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
    /// The audit has failed, so no checker runs.
    ContradictedFault(String),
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

/// The names of a plan's checkers, in the order in which they run.
pub fn checkers_of(plan: &Plan) -> Vec<&'static str> {
    let assume = plan.assume();
    let mut checkers = match plan.parts.workload(&plan.workload.workload) {
        Some(workload) => workload.judges(plan.workload.own_options()).to_vec(),
        None => Vec::new(),
    };
    // The `wakeup` checker needs the configured waiting time to decide whether a request was woken
    // too late.
    if assume.wait_ms.is_none() {
        checkers.retain(|name| *name != "wakeup");
    }
    if plan.read_back_goal() == Some(ReadBackGoal::Visible) {
        checkers.push("durability");
    }
    // Nodes that use their own wire protocol attach no logical clocks to their messages, which the
    // message checkers need.
    if assume.protocol.is_some() {
        checkers.push("protocol");
    } else if plan.messages {
        checkers.extend(MESSAGE_CHECKERS);
    }
    checkers.extend(ALWAYS);
    if plan.recovery_policy().has_read_back {
        checkers.push("read-back");
    }
    if plan.workload.common.errors == ErrorPolicy::Violation {
        checkers.push("errors");
    }
    checkers
}

/// Judges a run in a child process, within the plan's limits. A checker that does not finish gets
/// the verdict `Unknown`.
pub async fn in_child(dir: &RunDir, plan: &Plan) -> Judgement {
    judge_in_child(dir, plan, Trust::Trusted).await
}

/// Whether the model and the rules that a plan names may be executed. A run directory may come from
/// anywhere, so only the user can allow that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    Trusted,
    Untrusted,
}

impl Trust {
    pub(crate) const fn given(is_trusted: bool) -> Self {
        if is_trusted {
            Self::Trusted
        } else {
            Self::Untrusted
        }
    }
}

/// Like [`in_child`], for a plan that may not be trusted.
pub(crate) async fn judge_in_child(dir: &RunDir, plan: &Plan, trust: Trust) -> Judgement {
    finish_judgement(collect_judgement(dir, plan, trust).await, dir, plan)
}

/// Judges on this thread, without limits.
#[cfg(test)]
pub(crate) fn judge_in_place(dir: &RunDir, plan: &Plan) -> Judgement {
    let mut judgement = Judgement::default();
    let report = |message| {
        judgement.apply_message(message);
        Ok(())
    };
    judge_and_report(dir, plan, Trust::Trusted, report).unwrap();
    finish_judgement(judgement, dir, plan)
}

fn finish_judgement(mut judgement: Judgement, dir: &RunDir, plan: &Plan) -> Judgement {
    omit_unused_lock_features(&mut judgement, plan);
    if super::unsettled::marker_file(dir).exists() {
        (judgement.verdicts.iter_mut()).for_each(super::unsettled::retain_certain);
    }
    judgement
}

async fn collect_judgement(dir: &RunDir, plan: &Plan, trust: Trust) -> Judgement {
    if plan.parts.judge_here() {
        return judge_in_thread(dir, plan, trust).await;
    }
    let mut judgement = Judgement::default();
    let memory = plan.judge.memory_mib.to_string();
    let spawned = plan.parts.program().and_then(|program| {
        let mut command = judge_command(&program, dir.path());
        command.args((trust == Trust::Trusted).then_some("--trust"));
        Ok(command.env(MEMORY_VARIABLE, memory).spawn()?)
    });
    let mut process = match spawned {
        Ok(process) => process,
        Err(e) => {
            judgement.error = Some(format!("cannot start the judging process: {e}"));
            return judgement;
        }
    };
    let limit = plan.judge.time.0;
    let result = tokio::time::timeout(limit, read_verdicts(&mut process, &mut judgement)).await;
    let cause = match result {
        Ok(Ok(status)) if status.success() => None,
        Ok(Ok(status)) if status.signal().is_some() => {
            Some(("budget-memory", describe_memory_limit(plan, &status)))
        }
        Ok(Ok(status)) => {
            judgement.record_error(format!(
                "the judging process failed ({status}); see its message on standard error"
            ));
            None
        }
        Ok(Err(e)) => {
            judgement.record_error(format!("cannot read from the judging process: {e}"));
            None
        }
        Err(_) => {
            if let Err(e) = process.kill().await {
                tracing::warn!("cannot kill the judging process: {e}");
            }
            Some(timeout_reason(plan))
        }
    };
    if judgement.error.is_none() {
        let has_evidence = judgement.evidence != Evidence::default();
        // The report shows the operation counts even if the child died before it sent them.
        if cause.is_some()
            && !has_evidence
            && let Ok(journal) = record::history(&dir.history())
        {
            judgement.evidence = evidence::gather(&build_record(journal, plan));
        }
        let add_retry_hint = |(code, text): (&'static str, String)| {
            let dir = dir.path().display();
            let flags = match code {
                "budget-memory" => "--memory 8GiB",
                _ => "--time 10m",
            };
            (
                code,
                format!("{text}; retry with `tribunal check {dir} {flags}`"),
            )
        };
        mark_unfinished(&mut judgement, dir, plan, cause.map(add_retry_hint));
    }
    judgement
}

fn timeout_reason(plan: &Plan) -> (&'static str, String) {
    let limit = plan.judge.time;
    let text = format!("judging took longer than {limit} (`judge: time`)");
    ("budget-time", text)
}

/// Runs checkers that exist only in this process. A thread cannot be killed, so after a timeout it
/// keeps running, and its verdicts are ignored.
async fn judge_in_thread(dir: &RunDir, plan: &Plan, trust: Trust) -> Judgement {
    let mut judgement = Judgement::default();
    // The thread waits until each of its messages is taken, as a child process does with a full pipe.
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let judged_dir = dir.clone();
    let judged_plan = plan.clone();
    let judge = move || {
        // Sending fails only if the receiver has timed out, and then the verdicts are ignored anyway.
        let _late = judge_and_report(&judged_dir, &judged_plan, trust, |message| {
            Ok(sender.blocking_send(message)?)
        });
    };
    let thread = std::thread::Builder::new().name("judge".into());
    if let Err(e) = thread.spawn(judge) {
        judgement.record_error(format!("cannot start the judging thread: {e}"));
        return judgement;
    }
    let listen = async {
        while let Some(message) = receiver.recv().await {
            judgement.apply_message(message);
        }
    };
    let has_timed_out = tokio::time::timeout(plan.judge.time.0, listen)
        .await
        .is_err();
    if judgement.error.is_none() {
        let reason = has_timed_out.then(|| timeout_reason(plan));
        mark_unfinished(&mut judgement, dir, plan, reason);
    }
    judgement
}

/// A lock need not support renewal or re-entry. If the checker of such a feature had nothing to
/// check, the run makes no claim about it. A suite that enables the feature demands evidence.
fn omit_unused_lock_features(judgement: &mut Judgement, plan: &Plan) {
    if plan.workload.kind() != WorkloadType::Lock {
        return;
    }
    let is_vacuous = |verdict: &Verdict| {
        let reason = verdict.unknown.as_ref();
        reason.is_some_and(|reason| reason.code == "vacuous")
    };
    let settings = plan.workload.settings();
    for (checker, share) in [
        ("leases", settings.renew_share),
        ("reentrancy", settings.reenter_share),
    ] {
        if share.is_none_or(|share| share <= 0.0) {
            let verdicts = &mut judgement.verdicts;
            verdicts.retain(|verdict| verdict.checker != checker || !is_vacuous(verdict));
        }
    }
}

async fn read_verdicts(
    child: &mut Child,
    judgement: &mut Judgement,
) -> std::io::Result<ExitStatus> {
    if let Some(output) = child.stdout.take() {
        let mut lines = BufReader::new(output).lines();
        while let Some(line) = lines.next_line().await? {
            match serde_json::from_str(&line) {
                Ok(message) => judgement.apply_message(message),
                Err(e) => judgement.record_error(format!(
                    "cannot parse the judging process's output {line:?}: {e}"
                )),
            }
        }
    }
    child.wait().await
}

fn describe_memory_limit(plan: &Plan, status: &ExitStatus) -> String {
    let limit = plan.judge.memory_mib;
    format!(
        "the judging process exited early ({status}), most likely at its memory limit of \
         {limit} MiB (`judge: memory_mib`)"
    )
}

/// Gives each unfinished checker the verdict `Unknown`. `cause` is the reason code and text for the
/// first unfinished checker. Checkers run in order, so the later ones are reported as not started.
fn mark_unfinished(
    judgement: &mut Judgement,
    dir: &RunDir,
    plan: &Plan,
    cause: Option<(&str, String)>,
) {
    let mut reason = cause.unwrap_or(("not-judged", "the checker returned no verdict".into()));
    for &name in checkers_of(plan).iter().chain(replica_checkers(dir, plan)) {
        let mut verdicts = judgement.verdicts.iter();
        if verdicts.any(|verdict| verdict.checker == name) {
            continue;
        }
        let (code, text) = &reason;
        let verdict = Verdict::unknown(name, code, text.clone());
        judgement.verdicts.push(verdict);
        reason = (
            "not-judged",
            format!("not started, because {name} did not finish"),
        );
    }
}

/// Builds the command that judges a run directory in a child process. The child is killed if the
/// controller exits, since the controller enforces the child's time limit. The child has its own
/// process group, so that Ctrl-C does not reach it and an interrupted run still gets a verdict.
pub(super) fn judge_command(program: &Path, dir: &Path) -> Command {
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

/// The checker that is added if a run has assertion records.
pub(crate) const ASSERTIONS_CHECKER: &str = "assertions";

/// Judges a run directory and prints each verdict, or an error, as a JSON line.
pub(crate) fn judge_and_print(
    dir: &RunDir,
    plan: &Plan,
    trust: Trust,
    output: &mut impl Write,
) -> anyhow::Result<()> {
    judge_and_report(dir, plan, trust, |message| message.print(output))
}

/// Judges a run directory and passes each message to `report`, until that fails.
pub(super) fn judge_and_report(
    dir: &RunDir,
    plan: &Plan,
    trust: Trust,
    mut report: impl FnMut(JudgeMessage) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let (record, is_torn) = match read_record(dir, plan) {
        Ok(read) => read,
        Err(e) => return report(JudgeMessage::Error(format!("{e:#}"))),
    };
    report(JudgeMessage::Evidence(Box::new(evidence::gather(&record))))?;
    if let Some(contradiction) = fault_audit::find_contradiction(&record.history) {
        return report(JudgeMessage::ContradictedFault(contradiction));
    }
    let fault_timeline = FaultsAndLeaders::of(&record.history);
    let has_assertions = |log: &NodeLog| {
        log.lines
            .iter()
            .any(|line| AssertionLine::of(line).is_some())
    };
    let has_assertions = record.logs.iter().any(has_assertions);
    let obligations = obligations::judge_obligations(&record, plan.recovery_policy());
    let checkers = checkers_of(plan).into_iter();
    for name in checkers.chain(has_assertions.then_some(ASSERTIONS_CHECKER)) {
        let is_built_in = plan.parts.checkers.iter().all(|own| own.name() != name);
        let mut message = match plan.parts.checker(name) {
            Some(checker) if trust == Trust::Trusted && custom::needs_program(checker) => {
                run_program(name, dir, plan, &record)
            }
            Some(checker)
                if is_built_in
                    && custom::needs_plan(checker)
                    && !custom::needs_program(checker) =>
            {
                JudgeMessage::Verdict(Box::new(judge_without_program(plan, &record)))
            }
            Some(checker) => {
                match obligations
                    .iter()
                    .find(|verdict| is_built_in && verdict.checker == name)
                {
                    Some(verdict) => JudgeMessage::Verdict(Box::new(verdict.clone())),
                    None => run_checker(checker, &record, search_budget(&plan.judge)),
                }
            }
            None => JudgeMessage::Error(format!("unknown checker {name}")),
        };
        if let JudgeMessage::Verdict(verdict) = &mut message {
            // The incomplete last line of the history could hide a violation, so the run must not
            // pass.
            if is_torn && name == "evidence" && verdict.validity == Validity::Valid {
                let text = "the last line of the history is incomplete";
                **verdict = Verdict::unknown(name, LOST_EVIDENCE, text);
            }
            withdraw_if_keys_were_merged(verdict, plan, &record.history);
            fault_timeline.annotate(verdict);
        }
        report(message)?;
    }
    judge_replicas(dir, plan, record, report)
}

/// A server that never receives the key takes all registers for one, which is no bug of the server.
fn withdraw_if_keys_were_merged(verdict: &mut Verdict, plan: &Plan, history: &History) {
    let is_wrong = verdict.checker == "linearizable" && !verdict.anomalies.is_empty();
    let mut calls = history.calls().iter();
    if let Some(omission) = plan.describe_omitted_key().filter(|_| is_wrong)
        && let Some(first) = calls.next()
        && let Some(second) = calls.find(|it| it.operation.key() != first.operation.key())
        && verdict
            .anomalies
            .iter()
            .all(|it| it.span.1 >= second.invoked.time)
    {
        let remedy = "send it, or set `keys: 1` and raise `operations_per_key`";
        let text = format!("{omission}, but the workload went on to a second key; {remedy}");
        let unjudged = format!("wrong answers were not judged, since {omission}");
        let gap = Gap::new(GapKind::Unchecked, unjudged).with_subject(WRONG_ANSWERS);
        *verdict = Verdict::unknown(&verdict.checker, "insufficient", text)
            .with_gap(gap.with_remedy(remedy).required());
    }
}

/// Fails if the history contradicts one of its faults.
pub(crate) fn audit_faults(history: &History) -> anyhow::Result<()> {
    fault_audit::find_contradiction(history).map_or(Ok(()), |text| anyhow::bail!(text))
}

/// Runs the checkers of replicas. They get the samples instead of the logs, so that a node's output
/// is never taken for a sample.
fn judge_replicas(
    dir: &RunDir,
    plan: &Plan,
    mut record: RunRecord,
    mut report: impl FnMut(JudgeMessage) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let names = replica_checkers(dir, plan);
    if names.is_empty() {
        return Ok(());
    }
    record.logs = match read_replica_log(dir) {
        Ok(log) => vec![log],
        Err(e) => return report(JudgeMessage::Error(format!("{e:#}"))),
    };
    for checker in names.iter().filter_map(|name| plan.parts.checker(name)) {
        report(run_checker(checker, &record, search_budget(&plan.judge)))?;
    }
    Ok(())
}

/// Judges custom operations for which the user has written no code.
fn judge_without_program(plan: &Plan, RunRecord { history, .. }: &RunRecord) -> Verdict {
    match plan.custom_options() {
        Some(options) => custom::check_retention(
            history,
            &options.spec(history),
            plan.object_reads().as_deref(),
        ),
        None => custom::check_resources(history, search_budget(&plan.judge)),
    }
}

/// Judges a run by the user's model or rules. Their failure is an error, never a verdict.
fn run_program(checker: &str, dir: &RunDir, plan: &Plan, record: &RunRecord) -> JudgeMessage {
    let Some(options) = plan.custom_options() else {
        return JudgeMessage::Error(format!("the checker {checker} needs the workload `custom`"));
    };
    let command = if checker == custom::MODEL {
        options.model()
    } else {
        options.rules()
    };
    let (history, budget) = (&record.history, search_budget(&plan.judge));
    let spec = options.spec(history);
    match judge_by_program(checker, command.unwrap_or_default(), history, &spec, budget) {
        Ok(verdict) => {
            let verdict = add_budget_hint(verdict, "`judge: time` and `memory`");
            JudgeMessage::Verdict(Box::new(verdict))
        }
        Err(error) => JudgeMessage::Error(format!(
            "{error:#}\nafter correcting it, judge this run again with `tribunal check --trust {}`",
            dir.path().display()
        )),
    }
}

/// Runs a checker, and turns a panic into a harness error.
fn run_checker(checker: &'static dyn Checker, record: &RunRecord, budget: Budget) -> JudgeMessage {
    match catch_unwind(AssertUnwindSafe(|| {
        tribunal_checkers::judge(checker, record, budget)
    })) {
        Ok(verdict) => {
            let verdict = add_budget_hint(verdict, "`judge: time` and `memory`");
            JudgeMessage::Verdict(Box::new(verdict))
        }
        Err(_) => JudgeMessage::Error(format!("checker {} panicked", checker.name())),
    }
}

/// The time and memory budget of one search by a checker, derived from the limits of the whole
/// judging process.
pub(crate) fn search_budget(limits: &JudgePlan) -> Budget {
    /// The number of searches among which the time limit is divided. There are several checkers,
    /// and some search more than once.
    const SEARCHES: u32 = 6;
    Budget {
        // A search gets half of the process's memory, since the run's record also needs memory. `<<
        // 19` converts MiB to bytes and halves the result.
        bytes: limits.memory_mib << 19,
        ..Budget::lasting(limits.time.0 / SEARCHES)
    }
}

/// If the checker ran out of budget, appends a hint to the verdict's reason. `options` lists the
/// settings that raise the limit.
pub(crate) fn add_budget_hint(mut verdict: Verdict, options: &str) -> Verdict {
    if let Some(reason) = verdict.unknown.as_mut().filter(|it| it.code == "budget") {
        reason.text = format!("{} (raise the limit with {options})", reason.text);
        verdict.summary.clone_from(&reason.text);
    }
    verdict
}

/// Reads the record of a run. Also returns whether the last line of its history is incomplete.
pub(super) fn read_record(dir: &RunDir, plan: &Plan) -> anyhow::Result<(RunRecord, bool)> {
    let journal = record::history(&dir.history())?;
    let is_torn = journal.truncated;
    let nodes = journal.header.nodes.iter();
    let suspensions = Suspensions::of(&journal.history);
    let logs = nodes.map(|node| read_node_log(dir, node, &journal.header.assume, &suspensions));
    let logs = logs.chain(client_log(dir)).collect();
    let record = RunRecord {
        logs,
        messages: record::messages_of(dir)?,
        ..build_record(journal, plan)
    };
    Ok((record, is_torn))
}

/// Builds the record, without logs and messages.
fn build_record(journal: Journal, plan: &Plan) -> RunRecord {
    RunRecord {
        history: journal.history.with_probed_node(plan.probed_node()),
        assume: journal.header.assume,
        floor: plan.evidence.clone(),
        faults: plan
            .faults_including_forks()
            .kinds()
            .map(str::to_owned)
            .collect(),
        recovery: u64::try_from(plan.recovery.0.as_nanos()).ok(),
        is_run: true,
        ..RunRecord::default()
    }
}
