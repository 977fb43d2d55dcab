//! The conditions under which a failure was measured. A trial that passes under others shows no fix.
//!
//! A suite describes both the system, which a fix may change, and its test, which a fix must not. The
//! conditions are the *settings* of that test, and the *gaps* in the reach of its faults. Whether another
//! value is weaker cannot be decided in general, so every change counts. So does every setting that is not
//! known to belong to the system.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::RunVerdict;
use tribunal_results::verdict::gap::GapKind;
use tribunal_results::verdict::gap_tally::FAULT_LIST;
use tribunal_targets::custom::command::groups::group_of;

use crate::judge::plan_gaps::find_static_gaps;
use crate::program::secrets::is_secret_name;
use crate::suite::plan::{JudgePlan, Plan, node_names};

const VERSION: u32 = 2;
/// The options of a described target or group that start the system or address it. All others are conditions.
#[rustfmt::skip]
const SYSTEM_OPTIONS: &[&str] = &[
    "advertises", "aliases", "client_ports", "command", "commands", "drawn", "entrypoint", "env", "file",
    "files", "image", "install", "leader", "leader_http", "members", "needs", "port", "procfile", "profiles",
    "ready", "reset", "running", "settings", "status", "status_http", "stdin", "stop", "system", "user",
    "vary", "vary_labels", "version", "volumes", "working_dir",
    "client.adapter", "client.env", "client.test_template",
    "client.http.headers", "client.http.login", "client.http.tls",
    "client.http.resource.body", "client.http.resource.item", "client.http.resource.list",
    "client.http.resource.path", "client.http.resource.update_body",
];
/// The same for the request of an operation. Its other keys say what a response means.
const REQUEST_KEYS: [&str; 4] = ["body", "headers", "method", "path"];
/// These are recorded in another form.
#[rustfmt::skip]
const TRANSLATED_OPTIONS: &[&str] = &[
    "count", "groups", "nodes", "operations", "supports",
    "client.operations", "client.supports", "client.http.operations",
];
/// Each key of these mappings is an option of its own.
const SECTIONS: [&str; 3] = ["client", "client.http", "client.http.resource"];
/// The options of other targets configure their system, except for these, and those of version 1.
const TEST_OPTIONS: [&str; 2] = ["neighbours", "think"];
/// The only options of targets, and keys of requests, that version 1 recorded.
const FIRST_OPTIONS: [&str; 10] = [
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
const FIRST_RESPONSE_KEYS: [&str; 5] = ["ok", "fail", "info", "absent", "answer"];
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
    /// Version 1 did not state it, and recorded fewer settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u32>,
    /// Those that are set, by name.
    pub(super) settings: BTreeMap<String, String>,
    /// The subjects of the gaps despite which the failure occurred.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) gaps: BTreeSet<String>,
    /// The names of the settings that version 1 would not have recorded.
    #[serde(skip)]
    newer_settings: BTreeSet<String>,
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

/// The settings outside of the options of the target and the workload. Those that are not set are null.
fn list_run_settings(plan: &Plan) -> [(&'static str, Json); 9] {
    // Without `..`, so that a new setting must be classified.
    let Plan {
        target,
        workload,
        fabric,
        topology,
        assertions,
        messages,
        judge:
            JudgePlan {
                initial,
                time: _,
                memory_mib: _,
            },
        deterministic,
        versions,
        // The saved scenario sets these.
        nemesis: _,
        nodes: _,
        clients: _,
        rate: _,
        time: _,
        timeout: _,
        ready: _,
        recovery: _,
        expect: _,
        seed: _,
        gates: _,
        // `from_plan` records the part of this that matters.
        evidence: _,
        // These are no settings.
        suite: _,
        name: _,
        finding: _,
        parts: _,
        origin: _,
    } = plan;
    let topology = Some(topology).filter(|it| **it != Plan::default().topology);
    [
        ("target", json!(target.target)),
        ("workload", json!(workload.workload)),
        ("fabric", json!(fabric)),
        ("topology", json!(topology)),
        ("assertions", json!((!assertions).then_some(false))),
        ("messages", json!(messages.then_some(true))),
        ("judge.initial", json!(initial)),
        (
            "deterministic",
            json!(deterministic.as_ref().map(|it| it.speed)),
        ),
        (
            "versions.differ",
            json!(versions.as_ref().map(|it| it.old != it.new)),
        ),
    ]
}

/// The options in a mapping and in its [`SECTIONS`], by their paths.
fn list_options<'a>(prefix: &str, mapping: &'a Json) -> Vec<(String, &'a Json)> {
    let mut options = Vec::new();
    for (key, value) in entries(mapping) {
        let path = format!("{prefix}{key}");
        if SECTIONS.contains(&path.as_str()) {
            options.extend(list_options(&format!("{path}."), value));
        } else {
            options.push((path, value));
        }
    }
    options
}

impl TestConditions {
    pub(super) fn from_plan(plan: &Plan) -> Self {
        let mut conditions = Self {
            version: Some(VERSION),
            ..Self::default()
        };
        for (name, value) in list_run_settings(plan) {
            conditions.set(name, value);
        }
        // This turns the final reads off. Other demands do not matter, since a trial counts only if it does as
        // much as those that failed.
        let no_final_reads = json!((plan.evidence.final_reads == 0).then_some(0));
        conditions.set_option("evidence.final_reads".into(), &no_final_reads, false);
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

    fn set_option(&mut self, name: String, value: &Json, is_in_first_version: bool) {
        self.set(&name, value.clone());
        self.newer_settings
            .extend((!is_in_first_version).then_some(name));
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
            for (name, value) in list_options("", options) {
                let (name, is_old) = (name.as_str(), FIRST_OPTIONS.contains(&name.as_str()));
                let is_condition = if plan.hosting().is_described() {
                    !SYSTEM_OPTIONS.contains(&name) && !TRANSLATED_OPTIONS.contains(&name)
                } else {
                    is_old || TEST_OPTIONS.contains(&name)
                };
                if is_condition && *value != false {
                    self.set_option(format!("{prefix}{name}"), value, is_old);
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
            for (key, value) in
                entries(request).filter(|(key, _)| !REQUEST_KEYS.contains(&key.as_str()))
            {
                let is_old = FIRST_RESPONSE_KEYS.contains(&key.as_str());
                self.set_option(format!("operations.{name}.{key}"), value, is_old);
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
            let is_unrecorded = self.version.is_none()
                && now.newer_settings.contains(name)
                && !self.settings.contains_key(name);
            (old != new && !is_unrecorded && !self.is_extension(name))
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
            (
                "fail: [503]",
                "fail: [503], refused: [409]",
                "operations.add.refused",
            ),
            ("value: ''", "value: /items", "operations.members.value"),
            (
                "members:",
                "read:",
                "operations.members operations.members.value",
            ),
            (
                "count: 3",
                "count: 3, env: { A: b }, status: [s], ready: started",
                "",
            ),
            ("/a/db", "/b/db, --sync", ""),
            ("path: /a", "path: /b", ""),
            (
                "db: {",
                "log: { command: [log], restart: always }, db: {",
                "",
            ),
            (
                "time: 1s",
                "evidence: { final_reads: 0 }",
                "evidence.final_reads",
            ),
            ("time: 1s", "time: 2s", ""),
        ] {
            let changes = parse(PLAN).list_changes(&parse(&PLAN.replace(old, new)));
            let names = changes.iter().filter_map(|change| change.split('`').nth(1));
            assert_eq!(Vec::from_iter(names).join(" "), expected, "{new}");
        }
        let later = parse(&PLAN.replace("group: db", "group: db, a_new_option: 1"));
        assert!(later.settings.contains_key("client.a_new_option"));
    }

    #[test]
    fn an_older_file_is_compared_only_on_what_its_release_recorded() {
        let stored =
            "settings: { client.group: db, fabric: switch, groups.db: '3', operations.add: used,
            operations.members: used, target: command, workload: set }";
        let old: TestConditions = serde_yaml::from_str(stored).unwrap();
        let changes = |responses: &str| {
            let plan = Plan::from_yaml(&PLAN.replace("fail: [503]", responses));
            old.list_changes(&TestConditions::from_plan(&plan)).len()
        };
        assert_eq!([changes("refused: [409]"), changes("fail: [503]")], [0, 1]);
    }
}
