//! The workload `custom`, with the systems, models and rules of `docs/models`.

use std::path::Path;

use crate::common::{Run, assert_output, exit, processes_of, text_of, tribunal};

const MODELS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/models");

/// Checks that the right version of an example passes, and returns the output for the broken one.
fn run_example(name: &str) -> (Run, String) {
    let (suite, run) = (format!("{MODELS}/{name}.yaml"), Run::new());
    run.assert_run(&suite, &["--only", "right", "--time", "3s"], exit(0, &[]));
    let options = ["--only", "bug", "--time", "8s"];
    let broken = run.assert_run(&suite, &options, exit(1, &[]));
    (run, text_of(&broken))
}

#[test]
#[ignore = "slow"]
fn a_model_finds_the_race_in_the_seat_booking() {
    let (run, text) = run_example("seats");
    assert!(text.contains("no order allows that"), "{text}");
    // All failures of a model share a signature, so the output also has one for this failure alone.
    let field = |name| {
        let mut lines = text.lines();
        let value = lines.find_map(|line| line.trim().strip_prefix(name));
        value.unwrap().trim()
    };
    let (general, symptom) = (field("signature "), field("symptom "));
    assert!(
        symptom.starts_with("custom-model/not-linearizable["),
        "{text}"
    );
    let triage = text_of(&tribunal(&["triage", &run.out()]));
    assert!(triage.contains(symptom), "{triage}");
    let file = run.folder().join("known.yaml");
    for signature in [general, symptom] {
        let issue =
            format!("{{ signature: {signature:?}, ticket: S-1, owner: ann, expires: 2999-12-31 }}");
        std::fs::write(&file, format!("issues: [{issue}]")).unwrap();
        let known = file.to_str().unwrap();
        let text = text_of(&tribunal(&[
            "report",
            "merge",
            &run.out(),
            "--known-issues",
            known,
        ]));
        assert!(text.contains("known issue S-1"), "{text}");
        assert_eq!(
            text.contains("excuses every failure"),
            signature == general,
            "{text}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_rule_names_the_order_that_was_charged_twice() {
    let (_, text) = run_example("payments");
    assert!(
        text.contains(" s  lost reply to POST /charge") && !text.contains("after a lost reply"),
        "{text}"
    );
    assert!(
        text.contains("order id") && text.contains("(rule charged_exactly_once)"),
        "{text}"
    );
}

#[test]
#[ignore = "long: runs three more example models"]
fn the_public_models_accept_a_right_system_and_reject_a_broken_one() {
    for name in ["ledger", "promises", "stream"] {
        let (_, text) = run_example(name);
        assert!(text.contains("no order allows that"), "{name}: {text}");
    }
}

fn check_example_of_init(language: &str) {
    let run = Run::new();
    let (project, server) = (
        run.folder().to_str().unwrap(),
        format!("{MODELS}/../tutorial/server.py"),
    );
    let arguments = ["--", "{{node.addr}}", "{{data_dir}}", "--fixed"];
    let init = [
        "init", project, "--model", "--lang", language, "--bin", &server,
    ];
    let output = tribunal(&[&init[..], &arguments].concat());
    assert!(output.status.success(), "{}", text_of(&output));
    let suite = format!("{project}/tribunal/custom.yaml");
    run.assert_run(&suite, &["--only", "load", "--time", "2s"], exit(0, &[]));
}

#[test]
#[ignore = "slow"]
fn init_writes_a_model_in_python_that_runs() {
    check_example_of_init("python");
}

#[test]
#[ignore = "needs node and go"]
fn init_writes_models_in_other_languages_that_run() {
    ["node", "go"].into_iter().for_each(check_example_of_init);
}

#[test]
#[ignore = "slow"]
fn a_run_directory_executes_its_programs_only_if_trusted() {
    let run = Run::new();
    run.assert_run(
        &format!("{MODELS}/seats.yaml"),
        &["--only", "right", "--time", "2s"],
        exit(0, &[]),
    );
    let (dir, marker) = (run.latest("seats"), run.folder().join("executed"));
    let mut plan: serde_yaml::Value =
        serde_yaml::from_slice(&std::fs::read(dir.join("plan.yaml")).unwrap()).unwrap();
    let touch = serde_yaml::to_value(["touch", marker.to_str().unwrap()]).unwrap();
    plan["runs"][0]["workload"]["model"] = touch.clone();
    plan["runs"][0]["target"]["options"]["version"] = touch;
    std::fs::write(dir.join("plan.yaml"), serde_yaml::to_string(&plan).unwrap()).unwrap();
    let (stored, path) = (
        std::fs::read(dir.join("verdict.json")).unwrap(),
        dir.to_str().unwrap(),
    );

    let output = tribunal(&["check", path]);
    assert_eq!(output.status.code(), Some(2), "{}", text_of(&output));
    assert!(text_of(&output).contains("--trust"));
    assert_eq!(std::fs::read(dir.join("verdict.json")).unwrap(), stored);
    for command in [
        &["report"][..],
        &["judge"],
        &["triage"],
        &["check", "--model", "custom-model"],
    ] {
        tribunal(&[command, &[path]].concat());
    }
    assert!(!marker.exists());
    assert_eq!(
        tribunal(&["check", "--trust", path]).status.code(),
        Some(70)
    );
    assert!(marker.exists());
}

/// Checks a history of Jepsen, with operations that Tribunal does not know, by this `step` function.
fn check_with_step(run: &Run, body: &str) -> (Option<i32>, String) {
    let (model, history) = (
        run.folder().join("model.py"),
        run.folder().join("history.edn"),
    );
    std::fs::copy(
        Path::new(MODELS).join("tribunal.py"),
        run.folder().join("tribunal.py"),
    )
    .unwrap();
    let source = format!(
        "from tribunal import *\nimport random\ndef step(state, op):\n    {body}\nserve(step, 0)\n"
    );
    std::fs::write(&model, source).unwrap();
    let call = |result: u8| {
        format!(
            "{{:process 0 :type :invoke :f :grow :value {{:by 2}}}}\n{{:process 0 :type :ok :f :grow :value {result}}}\n"
        )
    };
    std::fs::write(&history, call(2) + &call(4)).unwrap();
    let command = format!("python3 {}", model.display());
    let output = tribunal(&[
        "check",
        history.to_str().unwrap(),
        "--object",
        "custom",
        "--custom-model",
        &command,
    ]);
    (output.status.code(), text_of(&output))
}

#[test]
fn the_build_directory_of_a_go_model_is_removed() {
    let body = "import os; d = os.environ['GOTMPDIR']; open(d + '/exe', 'w'); print('in <' + d + '>'); \
                return ok(state + 2, state + 2)";
    let (code, text) = check_with_step(&Run::new(), body);
    assert_eq!(code, Some(0), "{text}");
    let (directory, _) = text.split_once("in <").unwrap().1.split_once('>').unwrap();
    assert!(!Path::new(directory).exists(), "{directory}");
}

#[test]
#[ignore = "slow"]
fn a_failing_model_is_an_error_of_the_test() {
    let run = Run::new();
    for (body, code, expected) in [
        (
            "print('hello'); return ok(state + op.args['by'], state + 2)",
            0,
            "the model allows 2",
        ),
        (
            "return ok(state, 2)",
            1,
            "grow(2) returned 4, and no order allows that: the model expects 2",
        ),
        ("return ok(state)", 2, "cannot find a violation"),
        ("return op.args['typo']", 70, "line 4, in step"),
        ("return (", 70, "SyntaxError"),
        ("return ok(state + 2**70)", 2, "beyond 64 bits"),
        ("pass", 70, "step must return"),
        ("return ok({1: 2})", 70, "strings as keys"),
        ("return ok(state, random.random())", 70, "different answers"),
        (
            "import signal; signal.pause()",
            70,
            "did not answer within 10 s",
        ),
    ] {
        let (status, text) = check_with_step(&run, body);
        assert!(
            status == Some(code) && text.contains(expected),
            "{body}: {status:?} {text}"
        );
    }
    assert_eq!(processes_of(&run), [""; 0]);
}

#[test]
fn the_operations_of_the_client_must_fit_the_workload() {
    let run = Run::new();
    let own = "{ type: custom, rules: [sh], operations: { hold: { args: { seat: $key } } } }";
    let request = "{ http: { operations: { hold: { method: GET, path: '/{{args.sat}}' } } } }";
    for (workload, client, expected) in [
        (
            "register",
            "{ adapter: [sh], operations: [reed, write] }",
            "did you mean `read`",
        ),
        ("register", request, "need the workload `custom`"),
        (
            own,
            "{ adapter: [sh], operations: [pay] }",
            "the client has no operation `hold`",
        ),
        (own, request, "did you mean `args.seat`"),
    ] {
        let target = format!("{{ type: command, options: {{ command: [sh], client: {client} }} }}");
        let suite = run.folder().join("suite.yaml");
        std::fs::write(
            &suite,
            format!("runs: [{{ target: {target}, workload: {workload} }}]"),
        )
        .unwrap();
        let output = tribunal(&["run", suite.to_str().unwrap(), "--dry-run"]);
        let text = text_of(&output);
        assert!(
            output.status.code() == Some(64) && text.contains(expected),
            "{text}"
        );
    }
}

/// Its background work is done when `status` is called for the third time. Only the first `drain`
/// returns anything.
const SLOW_WORKER: &str = "
from service import serve
polls, queue = [], ['job']
def submit(): return 200, {}
def drain(): return 200, [queue.pop()] if queue else []
def status():
    polls.append(1)
    return 200, {'done': len(polls) >= 3}
serve(submit, drain, status)
";

const WORKER_RULES: &str = "
from tribunal import serve, violation
def finishes(history):
    drain, status = sorted((call for call in history if call.final), key=lambda call: call.name)
    if not (drain.result and status.result['done']): yield violation('unfinished', status)
serve(rules=[finishes])
";

/// Writes a suite for [`SLOW_WORKER`], whose workload has these further options.
fn write_worker_suite(run: &Run, role: &str, program: &str, options: &str) -> String {
    let folder = run.folder().display();
    let imports = format!("import sys; sys.path += ['{MODELS}', '{MODELS}/systems']\n");
    let requests = ["submit", "drain", "status"]
        .map(|name| format!("{name}: {{ method: POST, path: /{name}, body: '{{}}' }}"));
    let suite = format!(
        "runs:
  - target:
      type: command
      options:
        command: [python3, -B, {folder}/worker.py, '{{{{node.addr}}}}', '{{{{data_dir}}}}']
        client: {{ http: {{ operations: {{ {} }} }} }}
    workload:
      type: custom
      {role}: [python3, {folder}/judge.py]
      operations: {{ submit: {{}}, drain: {{ final: true, read_only: false }}, status: {{ final: true }} }}
      {options}
    nodes: 1
    nemesis: []
    time: 1s",
        requests.join(", ")
    );
    for (name, text) in [
        ("worker.py", imports.clone() + SLOW_WORKER),
        ("judge.py", imports + program),
        ("suite.yaml", suite),
    ] {
        std::fs::write(run.folder().join(name), text).unwrap();
    }
    format!("{folder}/suite.yaml")
}

#[test]
#[ignore = "slow"]
fn final_reads_are_repeated_until_the_rules_hold_or_the_time_ends() {
    for (options, code, expected) in [
        ("", 0, "the rules held only after"),
        ("catch_up_ms: 1", 1, "unfinished (rule finishes)"),
    ] {
        let run = Run::new();
        let suite = write_worker_suite(&run, "rules", WORKER_RULES, options);
        run.assert_run(&suite, &[], exit(code, &[expected]));
    }
}

#[test]
#[ignore = "slow"]
fn a_saved_failure_of_a_rule_can_be_fixed() {
    let run = Run::new();
    write_worker_suite(&run, "rules", WORKER_RULES, "");
    let file = run.folder().join("one.failure.yaml");
    let failure = "version: 1\nsuite: ./suite.yaml\nrun: command-custom\n\
        symptoms: [{checker: custom-rules, anomaly: finishes}]\n\
        measured: {failures: 48, trials: 48, jobs: 4, operations: 1, faults: []}\n\
        seed: 1\nnodes: 1\nready: 30s\nrecovery: 10s\nschedule: []\n\
        load: {clients: 3, rate: 100, time: 1s, timeout: 3s}\n";
    std::fs::write(&file, failure).unwrap();
    let output = tribunal(&["replay", file.to_str().unwrap(), "--out", &run.out()]);
    assert_output(&output, 0, &["FIXED"]);
}

#[test]
fn a_dry_run_starts_the_model_and_the_rules() {
    let without_helper = "import json\nfor line in sys.stdin: json.loads(line)['history'][0]";
    for (role, program, code, expected) in [
        ("model", "import absent", 64, "No module named 'absent'"),
        ("rules", "import absent", 64, "No module named 'absent'"),
        ("model", WORKER_RULES, 0, "is not a model"),
        // These raise an exception about the empty history.
        ("rules", WORKER_RULES, 0, ""),
        ("rules", without_helper, 0, ""),
    ] {
        let run = Run::new();
        let suite = write_worker_suite(&run, role, program, "");
        let output = tribunal(&["run", &suite, "--dry-run"]);
        let text = text_of(&output);
        assert!(
            output.status.code() == Some(code) && text.contains(expected),
            "{text}"
        );
        assert_eq!(
            text.contains("error in the"),
            !expected.is_empty(),
            "{text}"
        );
    }
}

#[test]
fn a_client_may_name_the_custom_operations_of_a_built_in_workload() {
    let run = Run::new();
    let suite = run.folder().join("suite.yaml");
    for (workload, operations, code) in [
        ("echo", "echo", 0),
        ("cache", "read, write, delete", 0),
        (
            "log",
            "send, poll, commit-offsets, list-committed-offsets",
            0,
        ),
        ("echo", "poll", 64),
    ] {
        let client = format!("{{adapter: [cat], operations: [{operations}]}}");
        let target = format!("{{type: command, options: {{command: [cat], client: {client}}}}}");
        let text = format!("runs: [{{target: {target}, workload: {workload}}}]");
        std::fs::write(&suite, text).unwrap();
        let output = tribunal(&["run", suite.to_str().unwrap(), "--dry-run"]);
        assert_eq!(output.status.code(), Some(code), "{}", text_of(&output));
    }
}
