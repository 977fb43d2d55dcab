//! Tests of every process fault, with fake processes and real files.

use tribunal_results::NodeState;

use super::*;
use crate::context::fake::{FakeProcesses, NOWHERE, fake_context, fake_context_with};
use crate::context::members::Damage;
use crate::faults::find;
use crate::faults::tests::{
    expect_installed, expect_option_error, expect_skipped, heal, resolve_fault,
};

const ALL: [&str; 8] = [
    "kill",
    "kill-starting",
    "terminate",
    "restart",
    "pause",
    "wipe",
    "tear",
    "truncate",
];

#[tokio::test]
async fn only_running_nodes_are_broken() {
    let (context, fake) = fake_context(4).await;
    fake.set_state("n1", NodeState::Killed, None);
    fake.set_state("n2", NodeState::Paused, Some(7));
    fake.set_state("n3", NodeState::Starting, Some(8));
    for fault in ALL {
        let injection = resolve_fault(fault, &json!({ "nodes": "all" }), &context);
        assert_eq!(injection.nodes.join(","), "n3,n4", "{fault}");
    }
}

#[tokio::test]
async fn a_restart_is_immediate_and_proven_by_the_pid() {
    let (context, fake) = fake_context(3).await;
    let old = fake.pid("n2");
    let injection = resolve_fault("restart", &json!({ "nodes": ["n2"] }), &context);
    expect_installed(&injection, &context).await;
    assert_eq!(fake.calls(), ["terminate n2", "start n2"]);
    for _ in 0..2 {
        let healed = heal(&injection, &context).await;
        assert!(healed.bit);
        assert_eq!(healed.proof["n2"]["old_pid"], json!(old));
    }
    assert_eq!(fake.calls().len(), 2, "it runs already");
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_waits_for_each_node_before_the_next() {
    let (context, fake) = fake_context(3).await;
    let options = json!({
        "nodes": "all", "order": "rolling", "signal": "kill", "down": "300ms",
    });
    let start = tokio::time::Instant::now();
    let injection = resolve_fault("restart", &options, &context);
    let proof = expect_installed(&injection, &context).await;
    let calls = [
        "kill n1", "start n1", "ready n1", "kill n2", "start n2", "ready n2",
    ];
    assert_eq!(fake.calls()[..6], calls);
    assert_eq!(proof["n3"]["ready"], true);
    assert_eq!(start.elapsed().as_millis() / 100, 9);
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_all_at_once_has_them_down_together() {
    let (context, fake) = fake_context(3).await;
    let options = json!({ "nodes": "all", "down": "300ms" });
    let start = tokio::time::Instant::now();
    let injection = resolve_fault("restart", &options, &context);
    expect_installed(&injection, &context).await;
    let ended = |call: &String| call.starts_with("terminate");
    assert!(fake.calls()[..3].iter().all(ended), "{:?}", fake.calls());
    assert_eq!(start.elapsed().as_millis() / 100, 3);
}

#[tokio::test]
async fn terminated_nodes_are_started_to_heal() {
    let (context, fake) = fake_context(1).await;
    let injection = resolve_fault("terminate", &Json::Null, &context);
    let proof = expect_installed(&injection, &context).await;
    assert_eq!(proof["n1"]["status"], "ended by terminate");
    assert!(heal(&injection, &context).await.bit);
    assert_eq!(fake.calls(), ["terminate n1", "start n1"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_is_killed_each_time_that_it_starts_and_then_lives() {
    let (context, fake) = fake_context(1).await;
    let injection = resolve_fault("kill-starting", &json!({ "times": 2 }), &context);
    let proof = expect_installed(&injection, &context).await;
    let calls = ["kill n1", "start n1", "kill n1", "start n1", "kill n1"];
    assert_eq!(fake.calls(), calls);
    assert_eq!(proof["n1"]["killed_while_starting"], 2);
    assert!(heal(&injection, &context).await.bit);
    assert_eq!(fake.calls().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn kill_starting_fails_if_the_node_is_always_ready_first() {
    let (context, _) = fake_context_with(1, NOWHERE, |fake| fake.is_quick = true).await;
    let injection = resolve_fault("kill-starting", &Json::Null, &context);
    let reason = expect_skipped(&injection, &context).await;
    assert!(reason.contains("shorter `after`"), "{reason}");
}

#[tokio::test]
async fn healing_does_not_start_a_node_that_died_by_itself() {
    let (context, fake) = fake_context(1).await;
    for fault in ALL {
        fake.set_state("n1", NodeState::Ready, Some(9));
        let injection = resolve_fault(fault, &Json::Null, &context);
        fake.set_state("n1", NodeState::Died, None);
        let healed = heal(&injection, &context).await;
        assert!(!healed.bit, "{fault}");
        assert!(fake.calls().is_empty());
    }
}

#[tokio::test]
async fn a_minority_that_is_damaged_spares_the_others() {
    let (context, _) = fake_context(3).await;
    context.with_roster(|roster| roster.damage.insert("n2".into(), vec![Damage::Loss]));
    for name in ["wipe", "tear", "truncate", "bit-flip"] {
        for seed in 0..10 {
            let (fault, options) = (find(name).unwrap(), json!({ "nodes": "minority" }));
            let injection =
                fault.configure(&options).unwrap()(&context, &mut Pcg64Mcg::new(seed << 1));
            assert_eq!(injection.unwrap().nodes.join(","), "n2", "{name}");
        }
    }
}

/// One node with two files in its directory: `old`, and `wal`, which was written later.
async fn context_with_files(folder: &std::path::Path) -> FaultContext {
    let data = folder.join("n1");
    std::fs::create_dir_all(data.join("deep")).unwrap();
    std::fs::write(data.join("deep/old"), [1; 500]).unwrap();
    std::fs::write(data.join("wal"), [2; 100]).unwrap();
    let past = std::time::SystemTime::UNIX_EPOCH;
    let old = std::fs::File::options()
        .append(true)
        .open(data.join("deep/old"));
    old.unwrap().set_modified(past).unwrap();
    let change = |fake: &mut FakeProcesses| fake.data = Some(folder.to_owned());
    fake_context_with(1, NOWHERE, change).await.0
}

#[tokio::test]
async fn a_wiped_node_starts_with_an_empty_directory() {
    let folder = tempfile::tempdir().unwrap();
    let context = context_with_files(folder.path()).await;
    let injection = resolve_fault("wipe", &Json::Null, &context);
    let proof = expect_installed(&injection, &context).await;
    assert_eq!(proof["n1"]["before"], json!({ "files": 2, "bytes": 600 }));
    assert_eq!(proof["n1"]["after"], json!({ "files": 0, "bytes": 0 }));
    let data = folder.path().join("n1");
    assert_eq!(std::fs::read_dir(&data).unwrap().count(), 0);
    assert!(heal(&injection, &context).await.bit);
    let reason = expect_skipped(&injection, &context).await;
    assert!(reason.contains("nothing to wipe"), "{reason}");
}

#[tokio::test]
async fn a_torn_log_keeps_all_that_it_had_and_ends_in_junk() {
    let folder = tempfile::tempdir().unwrap();
    let context = context_with_files(folder.path()).await;
    let injection = resolve_fault("tear", &json!({ "bytes": 64 }), &context);
    let proof = expect_installed(&injection, &context).await;
    let bytes = std::fs::read(folder.path().join("n1/wal")).unwrap();
    assert_eq!(bytes[..100], [2; 100]);
    assert!((101..=164).contains(&bytes.len()));
    assert_eq!(proof["n1"]["file"], "wal");
    assert_eq!(proof["n1"]["bytes_before"], 100);
    assert_eq!(proof["n1"]["bytes_after"], bytes.len());
    assert!(heal(&injection, &context).await.bit);
}

#[tokio::test]
async fn a_truncated_log_lacks_its_newest_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let context = context_with_files(folder.path()).await;
    let options = json!({ "bytes": 64, "file": "deep/old" });
    let injection = resolve_fault("truncate", &options, &context);
    let proof = expect_installed(&injection, &context).await;
    let left = std::fs::read(folder.path().join("n1/deep/old")).unwrap();
    assert!((436..500).contains(&left.len()));
    assert_eq!(proof["n1"]["bytes_before"], 500);
    assert_eq!(proof["n1"]["bytes_after"], left.len());
    assert!(heal(&injection, &context).await.bit);
    std::fs::write(folder.path().join("n1/deep/old"), []).unwrap();
    let reason = expect_skipped(&injection, &context).await;
    assert!(reason.contains("still has 0 bytes"), "{reason}");
}

#[test]
fn only_files_of_the_node_are_torn() {
    for fault in ["tear", "truncate"] {
        for file in ["../n2/wal", "/etc/passwd", "", "a/../b"] {
            assert_eq!(
                expect_option_error(fault, json!({ "file": file })).path,
                "file",
                "{file}"
            );
        }
        let inside = find(fault)
            .unwrap()
            .configure(&json!({ "file": "db/wal" }))
            .map(drop);
        assert_eq!(inside, Ok(()));
        assert_eq!(
            expect_option_error(fault, json!({ "bytes": 0 })).path,
            "bytes"
        );
    }
}

#[tokio::test]
async fn nodes_get_the_new_version_one_by_one_and_go_back() {
    let (context, fake) = fake_context(3).await;
    let upgraded = || fake.upgraded.lock().unwrap().len();
    let choose = |options: Json, seed| {
        let choose = find("upgrade").unwrap().configure(&options);
        choose.unwrap()(&context, &mut crate::rng::stream(seed, &[]))
    };
    let mut seen = std::collections::BTreeSet::new();
    for seed in 0..60 {
        let injection = choose(Json::Null, seed).unwrap();
        let before = upgraded();
        expect_installed(&injection, &context).await;
        assert!(heal(&injection, &context).await.bit);
        assert_eq!(before.abs_diff(upgraded()), 1);
        assert_eq!(injection.what.starts_with("upgrade"), before < upgraded());
        seen.insert((before, upgraded()));
    }
    assert_eq!(seen.len(), 6, "{seen:?}");
    *fake.upgraded.lock().unwrap() = ["n1".to_owned()].into();
    let back = choose(json!({ "nodes": ["n1"] }), 1).unwrap();
    assert_eq!(back.what, "downgrade n1", "whatever the others have");
    let none = choose(json!({ "nodes": ["n1"], "downgrade": false }), 1);
    assert_eq!(none.unwrap_err(), "all eligible nodes are already upgraded");

    *fake.upgraded.lock().unwrap() = [].into();
    let upgrade = choose(Json::Null, 1).unwrap();
    let proof = expect_installed(&upgrade, &context).await;
    assert_eq!(proof[&*upgrade.nodes[0]]["told"], "2", "{proof}");
    *fake.failing_commands.lock().unwrap() = vec!["upgrade".into()];
    let upgrade = choose(json!({ "downgrade": false }), 1).unwrap();
    let reason = expect_skipped(&upgrade, &context).await;
    assert!(reason.contains("still reports version 1"), "{reason}");

    let all_but_one = json!({ "nodes": "all", "left_behind": 1 });
    let left: std::collections::BTreeSet<Vec<NodeId>> = (0..20)
        .map(|seed| {
            *fake.upgraded.lock().unwrap() = [].into();
            let chosen = choose(all_but_one.clone(), seed).unwrap();
            assert!(chosen.what.starts_with("upgrade"), "{}", chosen.what);
            chosen.nodes
        })
        .collect();
    let pairs = [["n1", "n2"], ["n1", "n3"], ["n2", "n3"]];
    assert_eq!(left, pairs.map(|pair| pair.map(NodeId::from).into()).into());
    *fake.upgraded.lock().unwrap() = ["n1".to_owned(), "n3".to_owned()].into();
    let back = choose(all_but_one, 1).unwrap();
    assert_eq!(back.what, "downgrade n1,n3", "the other one is left behind");
}
