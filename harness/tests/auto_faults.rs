//! `nemesis: auto`: which faults it stands for, and what a run with them must show.

use std::collections::BTreeSet;

use tribunal::Test;
use tribunal::judge::{ExecutionOutcome, Judgement, conclude};
use tribunal::suite::plan::Plan;
use tribunal::suite::{Catalogue, Overrides, SuiteSource, load, plan_to_yaml};

use crate::common::{Run, assert_output, tribunal};

const HTTP: &str = r#"http: { operations: { read: { method: GET, path: "/{{key}}", value: "" }, write: { method: PUT, path: "/{{key}}", body: "{{value}}" } } }"#;

fn suite(target: &str, fields: &str) -> String {
    format!("runs:\n- {{ workload: register, target: {target},\n    {fields} }}\n")
}

fn single_server() -> String {
    format!("{{ type: command, options: {{ command: [sh], client: {{ {HTTP} }} }} }}, nodes: 1")
}

fn three_groups() -> String {
    let groups = "api: { command: [sh] }, leader: { command: [sh] }, provider: { command: [sh] }";
    format!(
        "{{ type: command, options: {{ groups: {{ {groups} }}, client: {{ group: api, {HTTP} }} }} }}"
    )
}

/// The probe for disk faults succeeds on every machine, since its program is `true`.
fn load_plan(yaml: String) -> Result<Plan, String> {
    load_plan_with_probe(yaml, "true")
}

fn load_plan_with_probe(yaml: String, program: &str) -> Result<Plan, String> {
    let mut catalogue = Catalogue::built_in();
    catalogue.parts.program = Some(program.into());
    let name = "auto".into();
    let plans = load(
        &SuiteSource::Text { name, yaml },
        &catalogue,
        &Overrides::default(),
    );
    Ok(plans.map_err(|error| error.render(false))?.remove(0))
}

fn kinds(plan: &Plan) -> String {
    Vec::from_iter(BTreeSet::from_iter(plan.nemesis.kinds())).join(" ")
}

/// The option `nodes` of each entry of a fault.
fn selectors<'a>(plan: &'a Plan, fault: &str) -> Vec<&'a str> {
    let entries = plan
        .nemesis
        .faults
        .iter()
        .filter(|entry| entry.fault == fault);
    entries
        .map(|entry| entry.options["nodes"].as_str().unwrap_or("any"))
        .collect()
}

#[test]
fn every_form_gives_a_single_server_only_faults_that_it_should_survive() {
    for form in ["auto", "[auto]", "{ type: auto }", "{ faults: auto }"] {
        let plan = load_plan(suite(&single_server(), &format!("nemesis: {form}"))).unwrap();
        let expected = "crash-point hold-file-call kill kill-starting lose-unsynced pause power-failure restart slow-cpu slow-fsync stall terminate";
        assert_eq!(kinds(&plan), expected);
        assert_eq!(selectors(&plan, "crash-point"), ["any"]);
        assert_eq!(plan.name, "command-register-auto");
        assert_eq!(
            (plan.time.0.as_secs(), plan.evidence.faults_of_each),
            (30, 0)
        );
    }
}

#[test]
fn the_link_from_an_adapter_to_a_single_server_gets_faults() {
    let server = single_server().replace(HTTP, "adapter: [sh]");
    let slowdowns = "delay stall throttle";
    for (workload, nemesis, expected) in [
        (
            "register",
            "auto",
            "delay half-open partition refuse reset stall throttle",
        ),
        (
            "mutex",
            "auto",
            "delay half-open partition refuse reset stall throttle",
        ),
        ("{ type: mutex, held_until: release }", "auto", slowdowns),
        (
            "register",
            "{ type: auto, except: [lose-reply] }",
            slowdowns,
        ),
        ("register", "auto, evidence: { faults_of_each: 1 }", ""),
    ] {
        let yaml = suite(&server, &format!("nemesis: {nemesis}")).replace("register", workload);
        let mut plan = load_plan(yaml).unwrap();
        assert_eq!(load_plan(plan_to_yaml(&plan).unwrap()).unwrap(), plan);
        plan.nemesis
            .faults
            .retain(|it| it.options["between"][1] == "clients");
        assert_eq!(kinds(&plan), expected);
    }
}

#[test]
fn stated_fields_are_kept_and_the_deterministic_machine_gets_no_disk_faults() {
    let fields = "nemesis: auto, time: 2s, evidence: { faults_of_each: 3 }, deterministic: true";
    let plan = load_plan(suite(&single_server(), fields)).unwrap();
    assert_eq!(
        (plan.time.0.as_secs(), plan.evidence.faults_of_each),
        (2, 3)
    );
    assert!(plan.nemesis.needs().is_empty());
}

#[test]
fn exclusions_and_listed_faults_give_an_explicit_plan() {
    let fields = "nemesis: [{ type: auto, except: [delay, provider, pause of api] }, { type: power-failure, zeros: false }]";
    let plan = load_plan(suite(&three_groups(), fields)).unwrap();
    for fault in ["kill", "power-failure"] {
        assert_eq!(selectors(&plan, fault), ["api", "random of leader"]);
    }
    assert_eq!(selectors(&plan, "pause"), ["random of leader"]);
    assert_eq!(selectors(&plan, "crash-point").len(), 4);
    assert!(selectors(&plan, "delay").is_empty());
    for fault in ["partition", "hold-request", "lose-reply"] {
        assert_eq!(selectors(&plan, fault), ["any"]);
    }
    for entry in &plan.nemesis.faults {
        assert_ne!(entry.options["nodes"], "provider");
        assert_eq!(
            entry.options.get("zeros").is_some(),
            entry.fault == "power-failure"
        );
    }
    assert_eq!(tribunal::nemesis::schedule::check(&plan.nemesis), Ok(()));
    assert_eq!(load_plan(plan_to_yaml(&plan).unwrap()).unwrap(), plan);
}

#[test]
fn mistakes_are_reported_at_their_line() {
    for (nemesis, message) in [
        (
            "{ type: auto, except: [provder] }",
            "did you mean `provider`?",
        ),
        (
            "{ type: auto, except: [kil of api] }",
            "unknown fault `kil`",
        ),
        ("{ type: auto, except: [kill of db] }", "unknown group `db`"),
        ("{ type: auto, except: [delay of api] }", "for one group"),
        ("{ type: auto, excpt: [] }", "did you mean `except`?"),
        ("[auto, auto]", "listed twice"),
        ("[auto, upgrade]", "`upgrade` cannot happen"),
    ] {
        let error = load_plan(suite(&three_groups(), &format!("nemesis: {nemesis}"))).unwrap_err();
        assert!(
            error.contains(message) && error.contains("auto:3:"),
            "{error}"
        );
    }
}

#[test]
fn a_target_gets_only_the_faults_that_it_declares() {
    let auto = serde_json::json!({ "type": "auto", "except": ["slow-fsync"] });
    let test = Test::new("primary-backup", "register").nemesis([auto]);
    assert_eq!(kinds(&test.plan().unwrap()), "pause slow-cpu");
    let yaml = "runs: [{ target: lock-quorum, workload: lock, nemesis: auto }]";
    let error = load_plan(yaml.into()).unwrap_err();
    assert!(error.contains("`auto` finds no fault"), "{error}");
}

#[test]
fn a_dry_run_explains_the_choice() {
    let run = Run::new();
    let file = run.write_suite(&suite(&single_server(), "nemesis: auto"));
    let parts = [
        "chosen: kill,",
        "corrupts data: wipe,",
        "own HTTP client: partition,",
    ];
    assert_output(&tribunal(&["run", &file, "--dry-run"]), 0, &parts);
}

#[test]
fn faults_that_the_machine_lacks_are_named_and_can_be_demanded() {
    let strict = "{ type: register, forbid_gaps: [unavailable-fault] }";
    let without = "{ type: auto, except: [crash-point, power-failure, lose-unsynced, slow-fsync] }";
    for (probe, workload, nemesis, is_named, code) in [
        ("false", "register", "auto", true, 0),
        ("false", "register", "[auto, power-failure]", true, 3),
        ("false", strict, "auto", true, 3),
        ("false", strict, without, false, 0),
        ("true", strict, "auto", false, 0),
    ] {
        let yaml =
            suite(&single_server(), &format!("nemesis: {nemesis}")).replace("register", workload);
        let plan = load_plan_with_probe(yaml, probe).unwrap();
        let stored = load_plan(plan_to_yaml(&plan).unwrap()).unwrap();
        let mut judgement = Judgement::default();
        judgement.evidence.faults_bitten.insert("kill".into(), 1);
        let verdict = conclude(&stored, &judgement, &ExecutionOutcome::default());
        let gaps = tribunal_results::text::join(verdict.gaps(), "; ");
        let has_all = ["power-failure", "/dev/fuse"]
            .iter()
            .all(|part| gaps.contains(part));
        assert_eq!(
            (has_all, verdict.class.exit_code()),
            (is_named, code),
            "{gaps}"
        );
    }
}
