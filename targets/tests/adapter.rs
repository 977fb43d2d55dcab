//! Adapters that behave and adapters that don't, as clients: whatever goes wrong, a write that may
//! have arrived is unknown, and no late answer meets a later operation.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::task::JoinSet;
use tribunal_results::{Answer, Operation, Outcome};
use tribunal_targets::custom::adapter::exam::{
    AdapterCheck, AdapterCheckOutcome, AdapterTestOptions,
};
use tribunal_targets::custom::command;
use tribunal_targets::target::Session;
use tribunal_targets::target::uses::ClientUses;
use tribunal_targets::{ClientSpec, RegisteredTarget as _, System};

use crate::timeouts::GENEROUS;

/// A shell adapter: `$id` and `$type` of each request, answered by what `case` says.
fn script(cases: &str) -> String {
    format!(
        r#"echo started >> "$LOG"
        while IFS= read -r line; do
            id=${{line#*:}}; id=${{id%%,*}}
            case "$line" in
                {cases}
                *'"type":"close"'*) echo close >> "$LOG"; echo "{{\"id\":$id,\"type\":\"ok\"}}" ;;
                *) echo "{{\"id\":$id,\"type\":\"ok\"}}" ;;
            esac
        done"#
    )
}

struct Ground {
    system: Arc<dyn System>,
    session: Session,
    dir: tempfile::TempDir,
}

impl Ground {
    /// A client of a system whose adapter is that script.
    fn new(script: &str) -> Self {
        Self::with_timeout(script, GENEROUS)
    }

    fn with_timeout(script: &str, timeout: Duration) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        let options = json!({
            "command": ["true"],
            "client": { "adapter": ["sh", "-c", script], "env": { "LOG": log } },
        });
        let system = command::TARGET.configure(&options).unwrap();
        let spec = ClientSpec {
            process: 1,
            node: "n1".into(),
            address: ([127, 0, 0, 1], 1).into(),
            nodes: [].into(),
            timeout,
        };
        Self {
            session: Session::new(system.clone(), spec),
            system,
            dir,
        }
    }

    async fn write(&mut self) -> Outcome {
        let (key, value) = ("k1".into(), 5.into());
        self.session.perform(&Operation::Write { key, value }).await
    }

    async fn read(&mut self) -> Outcome {
        self.session
            .perform(&Operation::Read { key: "k1".into() })
            .await
    }

    /// What the adapters noted of themselves, one word each.
    fn log(&self) -> String {
        let text = std::fs::read_to_string(self.dir.path().join("log")).unwrap();
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }
}

fn code(outcome: &Outcome) -> (&'static str, &str) {
    match outcome {
        Outcome::Ok(_) => ("ok", ""),
        Outcome::Fail(reason) => ("fail", &reason.code),
        Outcome::Info(reason) => ("info", &reason.code),
    }
}

#[tokio::test]
async fn an_adapter_that_behaves_carries_operations_in_one_process() {
    let read = r#"*'"f":"read"'*) echo "{\"id\":$id,\"type\":\"ok\",\"value\":7}" ;;"#;
    let mut ground = Ground::new(&script(read));
    for _ in 0..3 {
        assert_eq!(ground.write().await, Outcome::Ok(Answer::Done));
        assert_eq!(
            ground.read().await,
            Outcome::Ok(Answer::Value(Some(7.into())))
        );
    }
    assert_eq!(ground.log(), "started");
    ground.system.close().await;
}

#[tokio::test]
async fn what_goes_wrong_after_sending_is_unknown_of_a_write_and_a_failure_of_a_read() {
    for (what, case, expected) in [
        (
            "it crashes",
            "*invoke*) echo oh no >&2; exit 3 ;;",
            "adapter-ended",
        ),
        (
            "it prints noise",
            "*invoke*) echo connected ;;",
            "adapter-protocol",
        ),
        (
            "it answers another request",
            r#"*invoke*) echo '{"id":1,"type":"ok"}' ;;"#,
            "adapter-protocol",
        ),
        (
            "it says so",
            r#"*invoke*) echo "{\"id\":$id,\"type\":\"info\",\"error\":\"reset\"}" ;;"#,
            "reset",
        ),
    ] {
        let mut ground = Ground::new(&script(case));
        assert_eq!(code(&ground.write().await), ("info", expected), "{what}");
        assert_eq!(code(&ground.read().await), ("fail", expected), "{what}");
        ground.system.close().await;
    }
}

#[tokio::test]
async fn an_adapter_that_does_not_answer_is_killed_and_another_one_begins() {
    let case = r#"*'"f":"write"'*) sleep 1000 ;;"#;
    let mut ground = Ground::with_timeout(&script(case), Duration::from_secs(2));
    assert_eq!(code(&ground.write().await), ("info", "timeout"));
    ground.session.renumber(11);
    assert_eq!(code(&ground.read().await), ("ok", ""));
    assert_eq!(ground.log(), "started started");
    ground.system.close().await;
}

/// Whether a process runs: one that has ended and was not waited for yet does not.
fn runs(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    !stat.is_empty() && !stat.contains(") Z ")
}

#[tokio::test]
async fn one_that_hangs_when_it_opens_is_killed_with_its_children() {
    let hangs = "sleep 1000 & echo $$ $! > \"$LOG\"; wait";
    let mut ground = Ground::new(hangs);
    let file = ground.dir.path().join("log");
    let started = async {
        while !file.metadata().is_ok_and(|log| log.len() > 0) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    // Whoever waits no longer has given up on it.
    tokio::select! {
        outcome = ground.write() => panic!("{outcome:?}"),
        () = started => {}
    }
    let log = ground.log();
    let left = || log.split(' ').any(runs);
    for _ in 0..6000 {
        if !left() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(!left(), "{log}");
    ground.system.close().await;
}

#[tokio::test]
async fn one_that_does_not_know_is_asked_to_close_and_used_again() {
    let case = r#"*'"f":"write"'*) echo "{\"id\":$id,\"type\":\"info\"}" ;;
        *'"f":"read"'*) echo "{\"id\":$id,\"type\":\"ok\",\"value\":null}" ;;"#;
    let mut ground = Ground::new(&script(case));
    for process in 2..5 {
        assert_eq!(code(&ground.write().await), ("info", "unknown"));
        ground.session.renumber(process);
        assert_eq!(ground.read().await, Outcome::Ok(Answer::Value(None)));
    }
    assert_eq!(ground.log(), "started close close close");
    ground.system.close().await;
}

#[tokio::test]
async fn without_a_connection_nothing_was_sent() {
    let refusing =
        r#"*'"type":"open"'*) echo "{\"id\":$id,\"type\":\"fail\",\"error\":\"refused\"}" ;;"#;
    let mut ground = Ground::new(&script(refusing));
    assert_eq!(code(&ground.write().await), ("fail", "no-connection"));
    let mut ended = Ground::new("exit 1");
    assert_eq!(code(&ended.write().await), ("fail", "adapter-ended"));
    ground.system.close().await;
    assert_eq!(
        code(&ground.write().await),
        ("fail", "no-adapter"),
        "the run is over"
    );
}

/// Examines an adapter that really connects. It waits out its timeout at the silent server, so a
/// longer timeout is used only if the result is unexpected with a short one.
async fn examine_until(
    command: &[&str],
    is_expected: impl Fn(&[AdapterCheck]) -> bool,
) -> Vec<AdapterCheck> {
    let checks = examine(command, Duration::from_millis(600), None).await;
    if is_expected(&checks) {
        return checks;
    }
    examine(command, Duration::from_secs(10), None).await
}

/// Examines a shell adapter that answers without connecting.
async fn examine_script(script: &str, server: Option<SocketAddr>) -> Vec<AdapterCheck> {
    examine(&["sh", "-c", script], GENEROUS, server).await
}

async fn examine(
    command: &[&str],
    patience: Duration,
    server: Option<SocketAddr>,
) -> Vec<AdapterCheck> {
    let exam = AdapterTestOptions {
        command: command.iter().map(|word| (*word).to_owned()).collect(),
        patience,
        server,
    };
    exam.run(&[], &[], &ClientUses::default(), |_| {})
        .await
        .unwrap()
}

fn faults(checks: &[AdapterCheck]) -> Vec<&str> {
    let fault = |check: &AdapterCheck| match &check.mark {
        AdapterCheckOutcome::Fault(_) => Some(check.name),
        _ => None,
    };
    checks.iter().filter_map(fault).collect()
}

async fn assert_sample_conforms(interpreter: &str, file: &str) {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/adapters");
    let sample = samples.join(file).display().to_string();
    let conforms = |checks: &[AdapterCheck]| {
        let passed = checks
            .iter()
            .filter(|check| matches!(check.mark, AdapterCheckOutcome::Pass(_)));
        faults(checks).is_empty() && passed.count() >= 6
    };
    let checks = examine_until(&[interpreter, &sample], conforms).await;
    assert!(conforms(&checks), "{checks:#?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_python_sample_passes_every_check() {
    assert_sample_conforms("python3", "client.py").await;
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn the_javascript_sample_passes_every_check() {
    assert_sample_conforms("node", "client.js").await;
}

#[tokio::test]
#[ignore = "needs curl"]
async fn the_shell_sample_passes_every_check() {
    assert_sample_conforms("bash", "client.sh").await;
}

#[tokio::test]
async fn each_mistake_of_an_adapter_is_found() {
    let unsupported = r#"*no-such-function*) echo "{\"id\":$id,\"type\":\"fail\",\"error\":\"not-supported\"}" ;;"#;
    let with = |case: &str| script(&format!("{unsupported}\n{case}")).replace("echo started", ":");
    let cases = [
        (
            "it calls a timeout a failure",
            with(r#"*invoke*) echo "{\"id\":$id,\"type\":\"fail\",\"error\":\"timeout\"}" ;;"#),
            "reports `info` when the server never answers",
        ),
        (
            "it says ok to everything",
            with(""),
            "never reports `ok` when no server listens",
        ),
        (
            "it prints noise",
            "echo hello; cat >/dev/null".to_owned(),
            "answers `open` and unknown operations",
        ),
        (
            "it does not echo the id",
            "while read -r line; do echo '{\"id\":0,\"type\":\"ok\"}'; done".to_owned(),
            "answers `open` and unknown operations",
        ),
        (
            "it crashes on what it does not know",
            script("*no-such-function*) exit 1 ;;").replace("echo started", ":"),
            "answers `open` and unknown operations",
        ),
        (
            "it answers the last first",
            script(r#"*no-such-function-1*) read -r next; printf '{"id":%s,"type":"fail"}\n' $((id + 1)) $id ;;"#)
                .replace("echo started", ":"),
            "answers in the order of the requests",
        ),
    ];
    let mut examined = JoinSet::new();
    for (what, adapter, name) in cases {
        examined.spawn(async move {
            let adapter = adapter.replace("\"$LOG\"", "/dev/null");
            let checks = examine_script(&adapter, None).await;
            assert!(faults(&checks).contains(&name), "{what}: {checks:#?}");
        });
    }
    examined.join_all().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn one_that_makes_a_value_of_nonsense_is_found() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/adapters/client.py");
    let folder = json!(sample.parent().unwrap());
    let import = format!("import sys; sys.path.insert(0, {folder})\nfrom tribunal ");
    let sample = std::fs::read_to_string(sample)
        .unwrap()
        .replace("from tribunal ", &import);
    let value = "int(text) if answer.status == 200 else None";
    let mut examined = JoinSet::new();
    for (made, of_what) in [
        ("int(text) if text.isdigit() else None", "meaningless text"),
        ("int(text or 0)", "empty"),
    ] {
        assert!(sample.contains(value));
        let adapter = sample.replace(value, made);
        examined.spawn(async move {
            let name = "never reports `ok` for a garbled read";
            let is_found = move |checks: &[AdapterCheck]| {
                let check = checks.iter().find(|check| check.name == name).unwrap();
                faults(checks) == [name] && format!("{:?}", check.mark).contains(of_what)
            };
            let checks = examine_until(&["python3", "-c", &adapter], is_found).await;
            assert!(is_found(&checks), "{of_what}: {checks:#?}");
        });
    }
    examined.join_all().await;
}

#[tokio::test]
async fn an_adapter_is_tried_with_its_own_server() {
    let nobody = SocketAddr::from(([127, 0, 0, 1], 9));
    let unsupported = r#"*no-such-function*|*\"add\"*|*append*|*enqueue*|*increment*|*push*|*request*|*acquire*|*transfer*|*generate*|*txn*|*advance*|*custom*)
        echo "{\"id\":$id,\"type\":\"fail\",\"error\":\"not-supported\"}" ;;"#;
    let read = |value: &str| {
        let case = format!(
            r#"{unsupported}
            *\"read\"*) echo "{{\"id\":$id,\"type\":\"ok\",\"value\":{value}}}" ;;"#
        );
        let adapter = script(&case).replace("echo started", ":");
        adapter.replace("\"$LOG\"", "/dev/null")
    };
    let last = async |adapter: String| {
        let checks = examine_script(&adapter, Some(nobody)).await;
        checks.last().unwrap().mark.clone()
    };
    assert_eq!(
        last(read("5")).await,
        AdapterCheckOutcome::Pass("write, read, cas: ok".into())
    );
    let AdapterCheckOutcome::Fault(text) = last(read("4")).await else {
        panic!("it read what it had not written");
    };
    assert!(text.contains("no other client uses the server"), "{text}");
    let refused = read("5").replace(
        unsupported,
        &format!(
            r#"{unsupported}
            *\"write\"*) echo "{{\"id\":$id,\"type\":\"fail\",\"error\":\"refused\"}}" ;;"#
        ),
    );
    let said = "at 127.0.0.1:9, write returned fail: refused";
    assert_eq!(last(refused).await, AdapterCheckOutcome::Fault(said.into()));
}

#[tokio::test]
async fn a_lock_that_was_taken_to_try_an_adapter_is_given_back() {
    let nobody = SocketAddr::from(([127, 0, 0, 1], 9));
    let case = r#"*\"try-acquire\"*|*\"release\"*\"value\":null*) echo "{\"id\":$id,\"type\":\"ok\"}" ;;
        *invoke*) echo "{\"id\":$id,\"type\":\"fail\",\"error\":\"not-supported\"}" ;;"#;
    let adapter = script(case).replace("echo started", ":");
    let adapter = adapter.replace("\"$LOG\"", "/dev/null");
    let checks = examine_script(&adapter, Some(nobody)).await;
    let passed = AdapterCheckOutcome::Pass("try-acquire, release: ok".into());
    assert_eq!(checks.last().unwrap().mark, passed);
}
