//! `results/examples/verify.py` finds that the proofs of all wrong histories hold, and that none does
//! any more when a fact or the history is changed.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value as Json, json};
use tribunal_checkers::{Budget, confirmed, find};
use tribunal_results::Validity;

use crate::files::{cases, record, root};

/// Facts that the program covers, whatever the calls: see the tables in `results/FORMAT.md`.
const COVERED: [&str; 14] = [
    "real-time",
    "same-client",
    "read-from",
    "missed",
    "overwritten",
    "granted",
    "queued",
    "held",
    "unwritten",
    "total",
    "releases",
    "free-permits",
    "age",
    "reported",
];

/// A wrong history, and the verdict on it.
struct JudgedHistory {
    name: String,
    history: String,
    verdict: Json,
}

fn judged_histories() -> Vec<JudgedHistory> {
    let cases = cases().into_iter();
    let wrong = cases.filter(|case| case.expected == Validity::Invalid);
    let judged = wrong.map(|case| {
        let (checker, record) = (find(&case.checker).expect("a checker"), record(&case));
        let verdict = confirmed(&record, checker.check(&record, Budget::default()));
        let path = root().join(format!("{}.jsonl", case.name));
        JudgedHistory {
            name: format!("{}-{}", case.checker, case.name.replace('/', "-")),
            history: fs::read_to_string(path).expect("a history"),
            verdict: json!({ "verdicts": [verdict] }),
        }
    });
    judged.collect()
}

/// Writes a run directory with these two files.
fn write_run(folder: &Path, name: &str, history: &str, verdict: &Json) -> PathBuf {
    let run = folder.join(name);
    fs::create_dir_all(&run).expect("a folder");
    fs::write(run.join("history.jsonl"), history).expect("a history");
    fs::write(run.join("verdict.json"), verdict.to_string()).expect("a verdict");
    run
}

/// An empty folder for one test's runs.
fn folder(test: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(test);
    if folder.exists() {
        fs::remove_dir_all(&folder).expect("an old folder");
    }
    folder
}

/// What the program says of each anomaly: the result and the anomaly's name. `None` without `python3`.
fn verify(runs: &[PathBuf]) -> Option<(Vec<(String, String)>, bool)> {
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../results/examples/verify.py");
    let Ok(output) = Command::new("python3").arg(program).args(runs).output() else {
        eprintln!("skipped: python3 is not installed");
        return None;
    };
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(errors, "");
    let told = String::from_utf8_lossy(&output.stdout);
    let line = |line: &str| {
        let mut parts = line.splitn(4, ": ").skip(1).map(str::to_owned);
        (
            parts.next().expect("a result"),
            parts.next().expect("a name"),
        )
    };
    Some((told.lines().map(line).collect(), output.status.success()))
}

fn names(results: &[(String, String)], wanted: &str) -> BTreeSet<String> {
    let found = results.iter().filter(|(result, _)| result == wanted);
    found.map(|(_, name)| name.clone()).collect()
}

/// Whether the program covers all facts of an anomaly's proof.
fn is_covered(anomaly: &Json) -> bool {
    let facts = anomaly["proof"]["facts"].as_array();
    let is_known = |fact: &Json| {
        let kind = fact.get("quantity").unwrap_or(&fact["fact"]);
        COVERED.iter().any(|covered| kind == covered)
    };
    // The rows of tables are not covered.
    facts.is_some_and(|facts| facts.iter().all(is_known)) && anomaly["name"] != "lost-row"
}

#[test]
fn proofs_of_wrong_histories_hold() {
    let folder = folder("proofs-hold");
    let mut judged = judged_histories();
    let write = |it: &JudgedHistory| write_run(&folder, &it.name, &it.history, &it.verdict);
    let runs: Vec<PathBuf> = judged.iter().map(write).collect();
    let Some((results, is_success)) = verify(&runs) else {
        return;
    };
    assert_eq!(names(&results, "not proved"), BTreeSet::new());
    assert!(is_success);
    let anomalies = judged.iter_mut().flat_map(|it| anomalies(&mut it.verdict));
    let mut proved = 0;
    for (anomaly, (result, name)) in anomalies.zip(&results) {
        assert_eq!(anomaly["name"], name.as_str());
        assert!(result == "proved" || !is_covered(anomaly), "{anomaly}");
        proved += usize::from(result == "proved");
    }
    assert!(proved > 200, "{proved}");
}

fn list(json: &mut Json) -> &mut Vec<Json> {
    json.as_array_mut().expect("a list")
}

/// The anomalies of a verdict.
fn anomalies(verdict: &mut Json) -> &mut Vec<Json> {
    list(&mut verdict["verdicts"][0]["anomalies"])
}

/// Proofs that are wrong, each by one change: calls swapped, another value, a fact less.
fn falsified(proof: &Json) -> Vec<Json> {
    let mut wrong = Vec::new();
    let is_cycle = proof["contradiction"] == "cycle";
    let facts = proof["facts"].as_array().expect("facts");
    for (at, fact) in facts.iter().enumerate() {
        let mut change = |change: &dyn Fn(&mut Json)| {
            let mut proof = proof.clone();
            change(&mut proof["facts"]);
            wrong.push(proof);
        };
        if is_cycle {
            change(&|facts| list(&mut facts[at]["calls"]).swap(0, 1));
            change(&|facts| {
                list(facts).remove(at);
            });
        }
        if fact.get("values").is_some() {
            change(&|facts| facts[at]["values"][0] = json!(987_654_321_987_654_321_u64));
        }
    }
    wrong
}

#[test]
#[ignore = "slow"]
fn a_proof_does_not_hold_if_a_fact_is_changed() {
    let folder = folder("facts-changed");
    let mut runs = Vec::new();
    for mut it in judged_histories() {
        for (nth, anomaly) in anomalies(&mut it.verdict.clone()).iter().enumerate() {
            let proofs = anomaly.get("proof").map(falsified).unwrap_or_default();
            for (change, proof) in proofs.into_iter().enumerate() {
                let mut wrong = anomaly.clone();
                wrong["proof"] = proof;
                *anomalies(&mut it.verdict) = vec![wrong];
                let name = format!("{}-{nth}-{change}", it.name);
                runs.push(write_run(&folder, &name, &it.history, &it.verdict));
            }
        }
    }
    assert!(runs.len() > 500, "{}", runs.len());
    if let Some((results, _)) = verify(&runs) {
        assert_eq!(names(&results, "proved"), BTreeSet::new());
    }
}

#[test]
fn a_proof_does_not_hold_if_the_history_is_changed() {
    let changes = [
        // A read returns what it should have.
        (
            "linearizable/stale-read-after-ack",
            r#""f":"read","key":"x","value":3"#,
            r#""f":"read","key":"x","value":5"#,
        ),
        (
            "set/lost-element-after-ack",
            r#""value":[1]"#,
            r#""value":[1,2]"#,
        ),
        (
            "bank/wrong-total-seen-by-half",
            r#""value":[[1,5],[2,10]]"#,
            r#""value":[[1,10],[2,10]]"#,
        ),
        (
            "counter/out-of-bounds-lost-increment",
            r#""f":"count","key":"c","value":1"#,
            r#""f":"count","key":"c","value":3"#,
        ),
        // A lease is over, a ticket is another's, nobody knows whether a permit was given back.
        (
            "mutual-exclusion/double-hold-of-two-clients",
            r#""token":1,"lease_ms":1000"#,
            r#""token":1,"lease_ms":10"#,
        ),
        (
            "fifo/overtaking-by-a-later-request",
            r#""f":"request","key":"a","value":{"ticket":1}"#,
            r#""f":"request","key":"a","value":{"ticket":3}"#,
        ),
        (
            "wakeup/lost-signal-after-a-release",
            r#""type":"ok","f":"release-permits""#,
            r#""type":"info","f":"release-permits""#,
        ),
    ];
    let folder = folder("history-changed");
    let judged = judged_histories();
    let change = |(name, old, new): &(&str, &str, &str)| {
        let name = name.replace('/', "-");
        let it = judged.iter().find(|it| it.name.ends_with(&name));
        let it = it.unwrap_or_else(|| panic!("no history {name}"));
        assert_eq!(it.history.matches(old).count(), 1, "{name}: {old}");
        write_run(&folder, &name, &it.history.replace(old, new), &it.verdict)
    };
    let runs: Vec<PathBuf> = changes.iter().map(change).collect();
    if let Some((results, is_success)) = verify(&runs) {
        assert_eq!(names(&results, "proved"), BTreeSet::new());
        assert!(!is_success);
    }
}

#[test]
fn a_true_fact_that_shows_no_anomaly_proves_nothing() {
    let read = json!([["r", "a", [10, 20, 20]], ["r", "a", [10, 20, 20]]]);
    let calls = [
        (
            "txn",
            json!(null),
            json!([["append", "a", 10], ["append", "a", 20]]),
        ),
        ("txn", json!(null), read),
        ("generate", json!("g"), json!(1)),
        ("generate", json!("g"), json!(2)),
    ];
    let mut history = json!({ "format": "tribunal-history", "version": 1 }).to_string();
    for (at, (f, key, value)) in calls.iter().enumerate() {
        for (index, kind) in [(2 * at, "invoke"), (2 * at + 1, "ok")] {
            let event = json!({
                "index": index, "time": index, "process": at, "type": kind,
                "f": f, "key": key, "value": value,
            });
            history = format!("{history}\n{event}");
        }
    }
    let cases = [
        (
            json!([{ "fact": "repeated", "calls": [2], "key": "a", "values": [20] }]),
            true,
        ),
        (
            json!([{ "fact": "repeated", "calls": [2], "key": "a", "values": [10] }]),
            false,
        ),
        (
            json!([{ "fact": "repeated", "calls": [4, 6], "key": "g" }]),
            false,
        ),
        (
            json!([{ "fact": "unwritten", "calls": [4], "key": "g", "values": [1] }]),
            false,
        ),
        (
            json!([{ "fact": "differ", "calls": [4, 6], "key": "g" }]),
            false,
        ),
        (json!([]), false),
    ];
    let folder = folder("no-anomaly");
    for (facts, is_proof) in cases {
        let proof = json!({ "contradiction": "impossible", "facts": facts });
        let anomaly = json!({ "name": "claim", "sentence": "", "proof": proof });
        let verdict = json!({ "verdicts": [{ "anomalies": [anomaly] }] });
        if let Some((results, _)) = verify(&[write_run(&folder, "run", &history, &verdict)]) {
            assert_eq!(results[0].0 == "proved", is_proof, "{proof}");
        }
    }
}
