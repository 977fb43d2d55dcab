//! Groups the failures of a search into problems, by their symptoms and the faults that they need.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use tribunal_nemesis::profile::{FaultClass, FaultProfile, FaultScope};
use tribunal_nemesis::schedule::ScheduleStep;
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault_type::{FaultEffect, FaultType};
use tribunal_results::run::{RunDir, RunInfo, replay_saved_failure};
use tribunal_results::text::{join, join_with_and, summarize_output};
use tribunal_results::verdict::is_liveness_checker;
use tribunal_results::{Anomaly, FaultSpan};
use tribunal_targets::custom::command::groups::group_of;

use super::engine::RunOutput;
use super::symptom::{Symptom, find_crash, mismatched_operations};
use crate::program::paths::relative_to_cwd;
use crate::record;
use crate::suite::plan::{Plan, all_node_names};

/// The number of runs that a problem keeps.
const RUNS_MAX: usize = 3;

/// From the mildest to the harshest.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
enum Severity {
    Delay,
    Outage,
    Crash,
    PowerFailure,
    Other,
}

/// A kind of fault, at a group if it strikes nodes.
#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
pub(crate) struct Trigger {
    severity: Severity,
    group: Option<String>,
    description: String,
    pub(crate) fault: String,
}

impl Trigger {
    pub(super) fn new(fault: &str, node: Option<&str>) -> Self {
        use FaultClass::{ClientPause, Crash, Outage, Slowdown};
        let profile =
            tribunal_nemesis::find(fault).map_or(FaultProfile::UNKNOWN, |it| it.profile());
        let fault_type = FaultType::of(fault);
        let by_name = format!("the fault {fault}");
        let (severity, text) = match (profile.class, profile.scope) {
            (ClientPause, _) if fault_type != FaultType::Hold => {
                (Severity::Outage, "the loss of a holder")
            }
            (ClientPause, _) => (Severity::Delay, "a stalled client"),
            (Slowdown, FaultScope::Links) => (Severity::Delay, "a slow or unreliable link"),
            (Slowdown, FaultScope::Cluster) => (Severity::Delay, "a late request"),
            (Slowdown, FaultScope::Disks) => (Severity::Delay, "a slow disk"),
            (Slowdown, FaultScope::Nodes) if !fault_type.has(FaultEffect::SkewsClocks) => {
                (Severity::Delay, "a slow process")
            }
            (Outage, FaultScope::Nodes) if fault_type == FaultType::Pause => {
                (Severity::Outage, "a pause")
            }
            (Outage, FaultScope::Cut) => (Severity::Outage, "a partition"),
            (Outage, FaultScope::Links) => (Severity::Outage, "a broken connection"),
            (Outage, FaultScope::Messages) => (Severity::Outage, "an overtaken message"),
            (Outage, _) if fault_type == FaultType::LoseReply => (Severity::Outage, "a lost reply"),
            (Outage, _) if fault_type.has(FaultEffect::ChangesVoters) => {
                (Severity::Other, "a change of members")
            }
            (Crash, FaultScope::Disks) => (Severity::PowerFailure, "a power failure"),
            (Crash, _) => (Severity::Crash, "a crash"),
            _ => (Severity::Other, &*by_name),
        };
        let group = node.and_then(group_of).filter(|_| profile.strikes_nodes());
        Self {
            severity,
            group: group.map(str::to_owned),
            description: group
                .map_or_else(|| text.to_owned(), |group| format!("{text} of {group}")),
            fault: fault.to_owned(),
        }
    }

    /// The faults of a scenario of this plan. One that may strike any node has no group.
    pub(crate) fn of_steps(steps: &[ScheduleStep], plan: &Plan) -> BTreeSet<Self> {
        let (mut triggers, nodes) = (BTreeSet::new(), all_node_names(plan));
        for step in steps {
            let (fault, names) = (step.act.fault(), step.list_targets());
            let is_named = |node: &&String| {
                (names.iter()).any(|name| name == *node || name == group_name(node))
            };
            let struck = Vec::from_iter(nodes.iter().filter(is_named));
            triggers.extend(struck.iter().map(|node| Self::new(fault, Some(node))));
            triggers.extend(struck.is_empty().then(|| Self::new(fault, None)));
        }
        triggers
    }

    /// The faults that took effect in a run. `faults` is `None` if its history cannot be read.
    fn of_run(run: &RunOutput, faults: Option<&[FaultSpan]>) -> BTreeSet<Self> {
        let Some(faults) = faults else {
            let faults = run.verdict.evidence.faults_bitten.keys();
            return faults.map(|fault| Self::new(fault, None)).collect();
        };
        let mut triggers = BTreeSet::new();
        for span in faults {
            if span.skipped.is_none() && (span.bit != Some(false) || span.is_abandoned()) {
                let nodes = span.nodes.iter().map(|node| Some(&**node));
                let nodes = nodes.chain(span.nodes.is_empty().then_some(None));
                triggers.extend(nodes.map(|node| Self::new(&span.fault, node)));
            }
        }
        triggers
    }

    /// Whether `other` can have the same effect. To a node, a long delay and an outage look alike.
    fn is_included_in(&self, other: &Self) -> bool {
        match self.severity {
            Severity::Delay | Severity::Outage => other.severity <= Severity::Outage,
            Severity::Crash | Severity::PowerFailure => {
                (self.severity..Severity::Other).contains(&other.severity)
                    && (self.group.is_none() || self.group == other.group)
            }
            Severity::Other => self.fault == other.fault,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub(crate) struct Problem {
    /// The name of the suite's run.
    pub(crate) plan: String,
    /// The first anomaly that showed it.
    pub(crate) example: String,
    pub(crate) symptoms: BTreeSet<Symptom>,
    /// The operations whose results contradict each other under a model.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) operations: BTreeSet<String>,
    /// The message of its first crash, as a pattern.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) crash: Option<String>,
    /// The signatures of its symptoms.
    pub(crate) signatures: BTreeSet<String>,
    /// The same for `known-issues.yaml`: those of crashes also have their messages.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) narrow_signatures: BTreeSet<String>,
    /// The faults that it needs, as far as is known.
    pub(crate) triggers: BTreeSet<Trigger>,
    /// The values of `vary` that are left after shrinking, other than the first ones.
    #[serde(default, skip_serializing_if = "serde_json::Map::is_empty")]
    pub(crate) settings: serde_json::Map<String, serde_json::Value>,
    /// The uses of the client that are left after shrinking, in words.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) client_uses: Vec<String>,
    /// If it needs a fault inside a ready-made server, says so, and how to exclude those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) likely_cause: Option<String>,
    /// Whether trials have shown that it occurs with the triggers alone.
    pub(crate) is_shrunk: bool,
    pub(crate) failure_count: u64,
    /// The directories of the first runs that showed it.
    pub(crate) runs: Vec<PathBuf>,
    pub(crate) saved_as: Option<PathBuf>,
    /// Whether it waits to be shrunk and saved.
    #[serde(skip)]
    pub(crate) is_pending: bool,
    /// What runs must share for a failure that needs no fault to be the same in both.
    #[serde(skip)]
    pub(crate) setup: Option<TestSetup>,
}

/// A target with its options, and a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TestSetup(serde_json::Value);

impl TestSetup {
    pub(crate) fn from_plan(plan: &Plan) -> Self {
        Self(serde_json::json!([plan.target, plan.workload.workload]))
    }
}

fn read_faults(run: &RunOutput) -> Option<Vec<FaultSpan>> {
    let journal = record::history(&RunDir::at(&run.directory).history()).ok()?;
    Some(journal.history.fault_spans())
}

/// An anomaly without a time, such as a logged crash, may follow any fault.
fn precedes_all(anomaly: &Anomaly, faults: &[FaultSpan]) -> bool {
    let (_, end) = anomaly.span;
    end > 0 && faults.iter().all(|fault| end < fault.from)
}

impl Problem {
    /// The command that replays its saved failure, or else its first run.
    pub(crate) fn replay_command(&self) -> Option<String> {
        if let Some(file) = &self.saved_as {
            return Some(replay_saved_failure(file));
        }
        let run = self.runs.first()?;
        let info: RunInfo = record::read_json(&RunDir::at(run).info()).ok()?;
        info.replay_of(&run.display().to_string())
    }

    /// One problem for each of the user's promises that a run has broken, one for each distinct panic and the exits
    /// and outages beside it, and one for all its other anomalies, which usually follow from each other.
    pub(crate) fn of_run(
        run: &RunOutput,
        is_included: impl Fn(&Symptom, &Anomaly) -> bool,
    ) -> Vec<Self> {
        let mut problems: Vec<Self> = Vec::new();
        let faults = read_faults(run);
        let triggers = Trigger::of_run(run, faults.as_deref());
        let mut first_crashes = BTreeMap::new();
        let is_crash = |it: &Symptom| it.checker == "crash-log";
        let has_crash = Symptom::list(&run.verdict).any(|(it, _)| is_crash(&it));
        let is_of_crash =
            |it: &Symptom| is_crash(it) || (has_crash && is_liveness_checker(&it.checker));
        for (symptom, anomaly) in
            Symptom::list(&run.verdict).filter(|(it, anomaly)| is_included(it, anomaly))
        {
            let is_same = |other: &Symptom| {
                *other == symptom
                    || !(other.is_user_defined()
                        || symptom.is_user_defined()
                        || is_of_crash(other) != is_of_crash(&symptom))
            };
            // A node's later crash lines, and its exit, mostly repeat its first crash.
            let crash = find_crash(&run.verdict, anomaly);
            let first_crash =
                (crash.clone()).map(|own| &*first_crashes.entry(own.node.clone()).or_insert(own));
            let panic = first_crash
                .filter(|first| first.is_logged)
                .map(|first| &first.pattern);
            let index = problems.iter().position(|problem| {
                problem.symptoms.iter().any(is_same) && problem.may_be_crash(panic)
            });
            let index = index.unwrap_or_else(|| {
                let needs_no_fault = (triggers.is_empty()
                    && run.verdict.evidence.faults_idle.is_empty())
                    || faults
                        .as_ref()
                        .is_some_and(|faults| precedes_all(anomaly, faults));
                problems.push(Self {
                    plan: run.run.plan.clone(),
                    example: summarize_output(&anomaly.sentence),
                    operations: mismatched_operations(&run.verdict, anomaly),
                    triggers: if needs_no_fault {
                        BTreeSet::new()
                    } else {
                        triggers.clone()
                    },
                    is_shrunk: needs_no_fault,
                    failure_count: 1,
                    runs: vec![relative_to_cwd(&run.directory).to_owned()],
                    is_pending: true,
                    ..Self::default()
                });
                problems.len() - 1
            });
            let problem = &mut problems[index];
            if problem.crash.is_none() {
                problem.crash = first_crash.map(|first| first.pattern.clone());
            }
            let narrow = symptom.to_narrow_signature(&run.run, crash.as_ref());
            problem.narrow_signatures.insert(narrow.to_string());
            problem
                .signatures
                .insert(symptom.to_signature(&run.run).to_string());
            problem.symptoms.insert(symptom);
        }
        problems
    }

    /// Whether it has a crash with this pattern, or either is unknown.
    pub(super) fn may_be_crash(&self, pattern: Option<&String>) -> bool {
        self.crash
            .as_ref()
            .zip(pattern)
            .is_none_or(|(own, other)| own == other)
    }

    pub(crate) fn needs_no_fault(&self) -> bool {
        self.is_shrunk && self.triggers.is_empty()
    }

    /// Sets `likely_cause` from the triggers. Until shrinking has shown which it needs, all must point to the server.
    pub(crate) fn find_likely_cause<'a>(&mut self, mut plans: impl Iterator<Item = &'a Plan>) {
        let Some(plan) = plans.find(|plan| plan.name == self.plan) else {
            return;
        };
        let servers = self.triggers.iter().filter_map(|trigger| {
            let group = trigger.group.as_deref()?;
            (plan
                .list_faults_inside(group)
                .contains(trigger.fault.as_str()))
            .then_some(group)
        });
        let servers = Vec::from_iter(servers);
        let is_needed = self.is_shrunk || servers.len() == self.triggers.len();
        self.likely_cause = servers.first().filter(|_| is_needed).map(|group| {
            let faults = plan.list_faults_inside(group).into_iter();
            let entries = join(faults.map(|fault| format!("{fault} of {group}")), ", ");
            format!(
                "the ready-made server {group}, rather than your code, since this needs a fault of its disk; to \
                 leave those out, write `nemesis: {{ type: auto, except: [{entries}] }}`"
            )
        });
    }

    /// Its triggers and its settings.
    pub(crate) fn describe_needs(&self) -> String {
        let settings = self
            .settings
            .iter()
            .map(|(name, value)| format!(", with {name} = {value}"));
        self.describe_triggers() + &String::from_iter(settings)
    }

    fn severity(&self) -> Option<Severity> {
        self.triggers.last().map(|trigger| trigger.severity)
    }

    /// Whether `other` breaks no further promise, and had a fault like the harshest of this one.
    pub(super) fn explains(&self, other: &Self) -> bool {
        let mut harshest = self
            .triggers
            .iter()
            .filter(|it| Some(it.severity) == self.severity());
        // Until shrinking has shown what a problem needs, other faults do not distinguish it.
        let is_triggered = self.triggers.is_empty()
            || (!self.is_shrunk && self.severity() <= other.severity())
            || harshest.any(|own| other.triggers.iter().any(|it| own.is_included_in(it)));
        let has_symptom = |symptom| self.symptoms.iter().any(|own| own.is_related_to(symptom));
        // If two operations contradict each other, a model blames whichever comes last.
        let is_mirrored = self.operations.len() == 2 && self.operations == other.operations;
        let is_same_setup = self.setup.is_some() && self.setup == other.setup;
        (self.plan == other.plan || (is_same_setup && self.needs_no_fault()))
            && is_triggered
            && self.may_be_crash(other.crash.as_ref())
            && (is_mirrored || other.symptoms.iter().all(has_symptom))
    }

    fn absorb(&mut self, other: Self) {
        self.failure_count += other.failure_count;
        self.symptoms.extend(other.symptoms);
        self.signatures.extend(other.signatures);
        self.narrow_signatures.extend(other.narrow_signatures);
        self.saved_as = self.saved_as.take().or(other.saved_as);
        self.runs.extend(other.runs);
        self.runs.truncate(RUNS_MAX);
    }

    /// Such as `needs a partition and a crash of db`.
    fn describe_triggers(&self) -> String {
        let mut texts = Vec::from_iter(self.triggers.iter().map(|it| it.description.as_str()));
        texts.dedup();
        texts.extend(self.client_uses.iter().map(String::as_str));
        match (texts.is_empty(), self.is_shrunk) {
            (true, true) => "needs no fault".into(),
            (true, false) => "seen without an effective fault (not shrunk)".into(),
            (false, true) => format!("needs {}", join_with_and(&texts)),
            (false, false) => format!("seen with {} (not shrunk)", join_with_and(&texts)),
        }
    }

    /// Entries for the list `issues`. They are invalid until somebody fills them in.
    pub(crate) fn known_issue_entries(&self) -> String {
        let today = jiff::Timestamp::now()
            .to_zoned_datetime(jiff::tz::TimeZone::UTC)
            .date();
        let expires = today.saturating_add(jiff::Span::new().months(1));
        let entry = |signature: &String| {
            let signature = serde_json::Value::from(signature.as_str());
            format!(
                "- {{ signature: {signature}, ticket: \"\", owner: \"\", expires: {expires} }}\n"
            )
        };
        // The shards of earlier releases have no narrow signatures.
        let narrow = Some(&self.narrow_signatures).filter(|narrow| !narrow.is_empty());
        narrow
            .unwrap_or(&self.signatures)
            .iter()
            .map(entry)
            .collect()
    }
}

/// Distinct problems, those with the mildest faults first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Problems(pub(crate) Vec<Problem>);

impl Problems {
    pub(crate) fn find_explanation(&self, failure: &Problem) -> Option<&Problem> {
        self.0.iter().find(|known| known.explains(failure))
    }

    pub(crate) fn pending_count(&self) -> usize {
        self.0.iter().filter(|problem| problem.is_pending).count()
    }

    /// Removes the mildest problem that waits to be shrunk.
    pub(crate) fn take_pending(&mut self) -> Option<Problem> {
        let index = self.0.iter().position(|problem| problem.is_pending)?;
        Some(Problem {
            is_pending: false,
            ..self.0.remove(index)
        })
    }

    pub(crate) fn add(&mut self, mut problem: Problem) {
        if let Some(known) = self.0.iter_mut().find(|known| known.explains(&problem)) {
            return known.absorb(problem);
        }
        for harsher in Vec::from_iter(self.0.extract_if(.., |known| problem.explains(known))) {
            problem.absorb(harsher);
        }
        self.0.push(problem);
        self.0
            .sort_by_key(|problem| (problem.severity(), problem.triggers.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_without_effect_are_no_triggers() {
        let folder = tempfile::tempdir().unwrap();
        let mut history = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}"#.to_owned();
        for (id, (fault, bit)) in [("kill", true), ("partition", false)]
            .into_iter()
            .enumerate()
        {
            for (step, (kind, phase)) in [("invoke", "inject"), ("info", "healed")]
                .into_iter()
                .enumerate()
            {
                let (index, value) = (
                    2 * id + step,
                    serde_json::json!({ "id": id, "phase": phase, "bit": bit }),
                );
                let event = serde_json::json!({
                    "index": index, "time": index, "process": "nemesis", "type": kind, "f": fault, "value": value,
                });
                history += &format!("\n{event}");
            }
        }
        std::fs::write(RunDir::at(folder.path()).history(), history + "\n").unwrap();
        let run = RunOutput {
            run: Default::default(),
            verdict: Default::default(),
            directory: folder.path().into(),
        };
        assert_eq!(
            Trigger::of_run(&run, read_faults(&run).as_deref()),
            [Trigger::new("kill", None)].into()
        );
    }

    #[test]
    fn a_step_explains_failures_at_the_groups_that_it_can_strike() {
        let plan = Plan::from_yaml(
            "{ workload: { type: register }, target: { type: command, options: {
                groups: { api: { command: [api] }, store: { command: [store] } },
                client: { group: api, adapter: [client] } } } }",
        );
        for (aim, expected) in [
            ("", [true, true]),
            ("nodes: [store]", [false, true]),
            ("nodes: [api.n1]", [true, false]),
            ("nodes: leader of store", [false, true]),
            ("await: { system: serves, node: store }", [false, true]),
        ] {
            let step = format!("[{{ at: 1s, hold: 1s, type: kill, {aim} }}]");
            let steps: Vec<ScheduleStep> = serde_yaml::from_str(&step).unwrap();
            let triggers = Vec::from_iter(Trigger::of_steps(&steps, &plan));
            let explains = |node| triggers[0].is_included_in(&Trigger::new("kill", Some(node)));
            assert_eq!(["api.n1", "store.n1"].map(explains), expected, "{aim}");
        }
    }

    #[test]
    fn a_ready_made_server_is_the_likely_cause_only_if_a_fault_of_its_disk_is_needed() {
        let mut plan = Plan::from_yaml(
            "{ target: { type: command, options: { groups: { db: { system: mariadb }, api: { command: [api] } }, \
               client: { group: api, adapter: [client] } } }, workload: { type: set } }",
        );
        let faults = ["kill", "lose-unsynced", "power-failure"];
        plan.nemesis.faults = faults
            .map(tribunal_nemesis::schedule::FaultPlan::from_auto)
            .into();
        for (faults, is_shrunk, is_server) in [
            (&["power-failure db.n1"][..], false, true),
            (&["power-failure db.n1", "kill api.n1"], true, true),
            (&["power-failure db.n1", "kill api.n1"], false, false),
            (&["power-failure api.n1"], true, false),
            (&["kill db.n1"], true, false),
            (&[], true, false),
        ] {
            let triggers = faults.iter().filter_map(|fault| fault.split_once(' '));
            let mut problem = Problem {
                plan: plan.name.clone(),
                triggers: triggers
                    .map(|(fault, node)| Trigger::new(fault, Some(node)))
                    .collect(),
                is_shrunk,
                ..Problem::default()
            };
            problem.find_likely_cause([&plan].into_iter());
            let advice = "except: [lose-unsynced of db, power-failure of db]";
            assert_eq!(
                problem
                    .likely_cause
                    .is_some_and(|cause| cause.contains(advice)),
                is_server,
                "{faults:?}"
            );
        }
    }

    #[test]
    fn each_distinct_panic_is_a_problem_with_entries_that_hide_no_other() {
        use crate::campaign::known::is_known_anomaly;
        use crate::suite::known::KnownIssue;
        use tribunal_results::{NodeLog, RunRecord};
        let run_with = |panics: &[&str]| {
            let logs = panics.iter().zip(1..).map(|(panic, number)| NodeLog {
                node: format!("db.n{number}").into(),
                lines: vec![format!("panic: {panic}"), "SIGABRT".into()],
            });
            let record = RunRecord {
                logs: logs.collect(),
                ..RunRecord::default()
            };
            let checker = tribunal_checkers::find("crash-log").unwrap();
            let mut run =
                crate::campaign::engine::fake::trial_with(tribunal_results::ResultClass::Violation);
            run.verdict.verdicts = vec![checker.check(&record, Default::default())];
            (run.run.workload, run.run.target) = ("set".into(), "command".into());
            run
        };
        let mut problems = Problems::default();
        for panics in [
            &["no term 1"][..],
            &["no term 22", "no term 3"],
            &["no term 4", "old log"],
        ] {
            Problem::of_run(&run_with(panics), |_, _| true)
                .into_iter()
                .for_each(|it| problems.add(it));
        }
        let counts = problems
            .0
            .iter()
            .map(|it| (it.crash.as_deref().unwrap(), it.failure_count));
        assert_eq!(
            Vec::from_iter(counts),
            [("panic: no term", 3), ("panic: old log", 1)]
        );
        let first = &problems.0[0];
        assert_eq!(
            first.signatures,
            ["crash-log/crash[db.n* logged]/set/command".to_owned()].into()
        );
        let entries = first.known_issue_entries().replace("\"\"", "a");
        let issues: Vec<KnownIssue> = serde_yaml::from_str(&entries).unwrap();
        for (panic, expected) in [("no term 9", true), ("old log", false)] {
            let run = run_with(&[panic]);
            let (symptom, anomaly) = Symptom::list(&run.verdict).next().unwrap();
            assert_eq!(
                is_known_anomaly(&issues, (&symptom, anomaly), &run.run),
                expected,
                "{panic}"
            );
        }
    }

    #[test]
    fn only_a_failure_that_needs_no_fault_is_the_same_in_another_run_of_its_setup() {
        let problem = |plan: &str, target: &str, fault: Option<&str>| Problem {
            plan: plan.into(),
            triggers: fault
                .map(|fault| Trigger::new(fault, None))
                .into_iter()
                .collect(),
            is_shrunk: true,
            setup: Some(TestSetup(target.into())),
            ..Problem::default()
        };
        for (first, second, count) in [
            (problem("a", "kv", None), problem("b", "kv", None), 1),
            (
                problem("a", "kv", Some("kill")),
                problem("b", "kv", None),
                1,
            ),
            (problem("a", "kv", None), problem("b", "other", None), 2),
            (
                problem("a", "kv", Some("kill")),
                problem("b", "kv", Some("kill")),
                2,
            ),
        ] {
            let mut problems = Problems::default();
            problems.add(first);
            problems.add(second);
            assert_eq!(problems.0.len(), count, "{problems:?}");
        }
    }

    #[test]
    fn only_shrunk_problems_differ_by_their_faults() {
        for (is_shrunk, count) in [(false, 1), (true, 2)] {
            let mut problems = Problems::default();
            for fault in ["kill", "partition", "power-failure"] {
                problems.add(Problem {
                    triggers: [Trigger::new(fault, None)].into(),
                    is_shrunk,
                    ..Problem::default()
                });
            }
            assert_eq!(problems.0.len(), count);
        }
    }

    #[test]
    fn two_operations_that_contradict_each_other_are_one_problem_in_either_order() {
        let mut problems = Problems::default();
        for (first, last) in [("order", "retry"), ("retry", "order"), ("order", "stock")] {
            problems.add(Problem {
                operations: [first.into(), last.into()].into(),
                symptoms: [Symptom {
                    checker: "custom-model".into(),
                    anomaly: last.into(),
                }]
                .into(),
                ..Problem::default()
            });
        }
        assert_eq!(
            Vec::from_iter(problems.0.iter().map(|it| it.symptoms.len())),
            [2, 1]
        );
    }

    #[test]
    fn failures_are_grouped_alike_in_any_order() {
        use rand::{SeedableRng as _, seq::SliceRandom as _};
        let mut failures = [
            ("custom-rules", "paid", "power-failure api.n1"),
            ("custom-rules", "paid", "kill api.n2"),
            ("custom-rules", "paid", "crash-point worker.n1"),
            ("custom-rules", "listed", "lose-unsynced api.n1"),
            ("linearizable", "stale-read", "partition api.n1"),
            ("linearizable", "lost-write", ""),
        ];
        for seed in 0..50 {
            failures.shuffle(&mut rand_pcg::Pcg64Mcg::seed_from_u64(seed));
            let mut problems = Problems::default();
            for (checker, anomaly, fault) in failures {
                problems.add(Problem {
                    symptoms: [Symptom {
                        checker: checker.into(),
                        anomaly: anomaly.into(),
                    }]
                    .into(),
                    triggers: fault
                        .split_once(' ')
                        .map(|(fault, node)| Trigger::new(fault, Some(node)))
                        .into_iter()
                        .collect(),
                    is_shrunk: true,
                    failure_count: 1,
                    ..Problem::default()
                });
            }
            let mut texts = Vec::from_iter(
                problems
                    .0
                    .iter()
                    .map(|it| format!("{} {}", it.describe_triggers(), it.failure_count)),
            );
            texts[1..3].sort();
            assert_eq!(
                texts,
                [
                    "needs no fault 2",
                    "needs a crash of api 2",
                    "needs a crash of worker 1",
                    "needs a power failure of api 1"
                ]
            );
        }
    }
}
