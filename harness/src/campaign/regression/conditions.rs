//! The conditions under which a failure was measured. A trial that passes under others shows no fix.
//!
//! A suite describes both the system, which a fix may change, and its test, which a fix must not. The
//! conditions are the *settings* of that test, and the *gaps* in the reach of its faults. Whether another
//! value is weaker cannot be decided in general, so every change counts.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::RunVerdict;
use tribunal_results::verdict::gap::GapKind;
use tribunal_results::verdict::gap_tally::FAULT_LIST;
use tribunal_targets::custom::command::groups::group_of;

use crate::judge::plan_gaps::find_static_gaps;
use crate::program::secrets::is_secret_name;
use crate::suite::plan::{Plan, node_names};

/// The options of a target or a group that decide what faults do, or what counts as a violation.
const TARGET_OPTIONS: [&str; 10] = [
    "client.group",
    "client.http.resource.except",
    "client.http.resource.idempotency_key",
    "crash",
    "durable_setup",
    "fifo",
    "isolation",
    "once",
    "restart",
    "strict_protocol",
];
/// The options of a workload that cannot hide a violation.
const NEUTRAL_OPTIONS: [&str; 3] = ["drawn", "forbid_gaps", "overtime"];
/// A suite may gain groups and operations.
const EXTENSIBLE: [&str; 4] = [
    "groups.",
    "operations.",
    "workload.operations.",
    "supports.",
];
/// The subjects of gaps that a trial's operations, effective faults and steps are checked for instead.
const MEASURED_GAPS: [&str; 4] = [
    FAULT_LIST,
    "awaited event",
    "busy machine",
    "indeterminate operations",
];
const PLAIN_LENGTH_MAX: usize = 24;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TestConditions {
    /// Those that are set, by name.
    pub(super) settings: BTreeMap<String, String>,
    /// The subjects of the gaps despite which the failure occurred.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) gaps: BTreeSet<String>,
}

fn entries(mapping: &Json) -> impl Iterator<Item = (&String, &Json)> {
    mapping.as_object().into_iter().flatten()
}

fn texts(list: &Json) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Json::as_str)
}

impl TestConditions {
    pub(super) fn from_plan(plan: &Plan) -> Self {
        let mut conditions = Self::default();
        let topology = Some(&plan.topology).filter(|it| **it != Plan::default().topology);
        for (name, value) in [
            ("target", json!(plan.target.target)),
            ("workload", json!(plan.workload.workload)),
            ("fabric", json!(plan.fabric)),
            ("topology", json!(topology)),
            ("assertions", json!((!plan.assertions).then_some(false))),
            ("messages", json!(plan.messages.then_some(true))),
            ("judge.initial", json!(plan.judge.initial)),
            (
                "deterministic",
                json!(plan.deterministic.as_ref().map(|it| it.speed)),
            ),
            (
                "versions.differ",
                json!(plan.versions.as_ref().map(|it| it.old != it.new)),
            ),
        ] {
            conditions.set(name, value);
        }
        conditions.add_workload(plan);
        conditions.add_target(plan);
        for word in plan.client_uses().words() {
            conditions.set(&format!("supports.{word}"), json!("used"));
        }
        for name in plan.list_cancelled_operations() {
            conditions.set(&format!("supports.cancel-{name}"), json!("used"));
        }
        conditions
    }

    /// Stores a number or a word as it is, and anything else as a hash, since the file gets committed.
    pub(super) fn set(&mut self, name: &str, mut value: Json) {
        value.sort_all_objects();
        let mut text = match value {
            Json::Null => return,
            Json::String(text) => text,
            other => other.to_string(),
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-".contains(c);
        if text.len() > PLAIN_LENGTH_MAX || !text.chars().all(is_plain) {
            text = format!("hash-{:08x}", const_fnv1a_hash::fnv1a_hash_str_32(&text));
        }
        self.settings.insert(name.to_owned(), text);
    }

    /// Records the workload's options that could affect whether a trial fails.
    fn add_workload(&mut self, plan: &Plan) {
        // The saved scenario sets the drawn options itself, so the suite cannot change them.
        let drawn = plan.workload.drawn_options();
        for (name, value) in &plan.workload.written_options() {
            let name = name.as_str();
            if NEUTRAL_OPTIONS.contains(&name) || is_secret_name(name) || drawn.contains_key(name) {
                continue;
            }
            let path = format!("workload.{name}");
            match name {
                "operations" => {
                    for (operation, definition) in entries(value) {
                        // The definition is wrapped in a list, so that even a null one is recorded.
                        self.set(&format!("{path}.{operation}"), json!([definition]));
                    }
                }
                "model" | "rules" => {
                    // Only the file names in the command count, since directories differ between checkouts.
                    let file_names = texts(value).map(|word| word.rsplit('/').next());
                    self.set(&path, file_names.collect());
                }
                _ => self.set(&path, value.clone()),
            }
        }
    }

    fn add_target(&mut self, plan: &Plan) {
        let (options, nodes) = (&plan.target.options, node_names(plan));
        for group in BTreeSet::from_iter(nodes.iter().map(|node| group_of(node))) {
            let count = nodes.iter().filter(|node| group_of(node) == group).count();
            let name = group.map_or("nodes".into(), |group| format!("groups.{group}"));
            self.set(&name, json!(count));
        }
        let groups = entries(&options["groups"]).map(|(name, it)| (format!("groups.{name}."), it));
        for (prefix, options) in groups.chain([(String::new(), options)]) {
            for name in TARGET_OPTIONS {
                let value = name.split('.').fold(options, |value, key| &value[key]);
                if *value != false {
                    self.set(&format!("{prefix}{name}"), value.clone());
                }
            }
        }
        let client = &options["client"];
        let listed =
            BTreeSet::from_iter(texts(&options["operations"]).chain(texts(&client["operations"])));
        let requests = || entries(&client["http"]["operations"]);
        // Without a list, clients support every operation.
        self.set(
            "operations",
            json!((!listed.is_empty()).then_some("listed")),
        );
        for (name, request) in requests() {
            // These say what a response means. The request itself belongs to the system.
            for key in ["ok", "fail", "info", "absent", "answer"] {
                self.set(&format!("operations.{name}.{key}"), request[key].clone());
            }
        }
        let described = requests()
            .map(|(name, _)| name.as_str())
            .filter(|_| listed.is_empty());
        for name in described.chain(listed.iter().copied()) {
            self.set(&format!("operations.{name}"), json!("used"));
        }
    }

    /// Whether a setting belongs to a group or an operation that these conditions do not have.
    fn is_extension(&self, name: &str) -> bool {
        let is_known = |owner: &String| name == owner || name.starts_with(&format!("{owner}."));
        EXTENSIBLE.iter().any(|prefix| {
            let mut owners = self.settings.keys().filter(|it| it.starts_with(prefix));
            name.starts_with(prefix) && !owners.any(is_known)
        })
    }

    /// Describes each setting that is different `now`.
    pub(super) fn list_changes(&self, now: &Self) -> Vec<String> {
        let names = BTreeSet::from_iter(self.settings.keys().chain(now.settings.keys()));
        let describe = |name: &String| {
            let [old, new] = [self, now].map(|it| {
                it.settings
                    .get(name)
                    .map_or("not set".into(), |text| format!("{text:?}"))
            });
            (old != new && !self.is_extension(name))
                .then(|| format!("`{name}` was {old}, and is {new}"))
        };
        names.into_iter().filter_map(describe).collect()
    }
}

pub(super) struct FaultGap {
    pub(super) text: String,
    /// Whether the machine could not inject the fault.
    pub(super) is_skipped: bool,
}

/// Lists what the faults of a trial could not reach, and the faults that the machine made it skip. The keys are
/// the gaps' subjects, as a saved failure lists them in `conditions.gaps`.
pub(super) fn list_fault_gaps(plan: &Plan, verdict: &RunVerdict) -> BTreeMap<String, FaultGap> {
    let reported_gaps = verdict
        .verdicts
        .iter()
        .filter(|checked| checked.checker == "evidence")
        .flat_map(|checked| checked.gaps.iter().cloned());
    let mut gaps = BTreeMap::new();
    // A run with an anomaly does not report the static gaps of its plan. They are added here, or
    // else they would look new in the first run that passes.
    for gap in reported_gaps.chain(find_static_gaps(plan)) {
        let limits_reach = matches!(
            gap.kind,
            GapKind::Unchecked | GapKind::UnusedFault | GapKind::UnavailableFault
        );
        if let Some(subject) = gap.subject
            && limits_reach
            && !MEASURED_GAPS.contains(&subject.as_str())
        {
            let fault_gap = FaultGap {
                text: gap.text,
                is_skipped: false,
            };
            gaps.insert(subject, fault_gap);
        }
    }
    for (name, reason) in &verdict.evidence.skip_reasons {
        let has_taken_effect = verdict.evidence.faults_bitten.contains_key(name);
        if !has_taken_effect && depends_on_machine(plan, name) {
            let fault_gap = FaultGap {
                text: format!("{name} was skipped: {reason}"),
                is_skipped: true,
            };
            gaps.insert(format!("skipped {name}"), fault_gap);
        }
    }
    gaps
}

/// Whether the fault needs something that a machine may lack, such as FUSE or ptrace.
fn depends_on_machine(plan: &Plan, fault_name: &str) -> bool {
    let default_options = Json::Null;
    let fault = plan.nemesis.fault(fault_name);
    fault.is_some_and(|fault| fault.needs(&default_options).is_some())
}

#[cfg(test)]
mod tests {
    use tribunal_results::Verdict;

    use tribunal_results::ResultClass;

    use super::*;
    use crate::campaign::engine::fake::trial_with;

    const PLAN: &str = "{ workload: { type: set }, fabric: switch, time: 1s, target: { type: command, options: {
        groups: { db: { command: [/a/db], count: 3 } },
        client: { group: db, http: { operations: {
            add: { method: PUT, path: /a, fail: [503] }, members: { method: GET, path: /, value: '' } } } } } } }";

    #[test]
    fn a_failing_trial_has_only_those_gaps_of_its_plan_that_every_run_has() {
        let mut verdict = trial_with(ResultClass::Violation).verdict;
        verdict.verdicts.push(Verdict::valid("evidence", ""));
        let subjects = |plan: &Plan| {
            list_fault_gaps(plan, &verdict)
                .into_keys()
                .collect::<Vec<_>>()
        };
        let mut plan = Plan::from_yaml(
            "{ target: { type: lock-manager }, workload: { type: lock, try_share: 0, cross_node_reads: true } }",
        );
        assert_eq!(subjects(&plan), ["cross-node reads"]);
        let saved = plan.workload.options_to_save(&plan.workload);
        plan.workload = plan.workload.with_drawn_options(&saved).unwrap();
        assert_eq!(subjects(&plan), [""; 0]);
        // The bug may have prevented the command, so a fix must still run it.
        let step = json!([{ "at": "1s", "hold": "1s", "type": "command", "run": ["true"] }]);
        plan.nemesis.schedule = serde_json::from_value(step).unwrap();
        assert_eq!((plan.command_labels().len(), subjects(&plan).len()), (1, 0));
    }

    #[test]
    fn a_change_of_the_test_counts_and_one_of_the_system_does_not() {
        let parse = |text: &str| TestConditions::from_plan(&Plan::from_yaml(text));
        for (old, new, expected) in [
            ("switch", "proxy", "fabric"),
            ("count: 3", "count: 2", "groups.db"),
            (
                "count: 3",
                "count: 3, durable_setup: true",
                "groups.db.durable_setup",
            ),
            ("groups:", "crash: { harmless: [PANIC] }, groups:", "crash"),
            (
                "type: set",
                "type: set, may_lose_ms: 9",
                "workload.may_lose_ms",
            ),
            ("time: 1s", "assertions: false", "assertions"),
            ("time: 1s", "topology: { latency: 5ms }", "topology"),
            (", fail: [503]", "", "operations.add.fail"),
            ("members:", "read:", "operations.members"),
            ("/a/db", "/b/db, --sync", ""),
            ("path: /a", "path: /b", ""),
            (
                "db: {",
                "log: { command: [log], restart: always }, db: {",
                "",
            ),
            ("time: 1s", "time: 2s", ""),
        ] {
            let changes = parse(PLAN).list_changes(&parse(&PLAN.replace(old, new)));
            let names = changes.iter().filter_map(|change| change.split('`').nth(1));
            assert_eq!(names.collect::<String>(), expected, "{new}");
        }
    }
}
