//! Tests of membership changes in a fake system with one leader.

use std::sync::Arc;

use tribunal_targets::Status;

use super::*;
use crate::context::fake::{FakeProcesses, fake_context};
use crate::faults::heal_all;
use crate::faults::tests::{
    choose_injection, expect_installed, expect_skipped, heal, resolve_fault,
};

/// Five nodes, of which three are members and the first is the leader.
async fn three_member_cluster() -> (FaultContext, Arc<FakeProcesses>) {
    let (mut context, fake) = fake_context(5).await;
    let leads = Status {
        leader: Some("n1".into()),
        members: Some(context.nodes[..3].to_vec()),
        ..Status::default()
    };
    fake.statuses.lock().unwrap().insert("n1".into(), leads);
    context = context.with_current_roles().await;
    context.members = context.roles.members.clone();
    (context, fake)
}

async fn current_members(context: &FaultContext) -> String {
    query_roles(context).await.members.unwrap().join(",")
}

#[tokio::test(start_paused = true)]
async fn members_change_when_it_is_confirmed_and_change_back_to_heal() {
    for (fault, size) in [("add-node", 4), ("remove-node", 2), ("replace-node", 3)] {
        let (context, fake) = three_member_cluster().await;
        let injection = resolve_fault(fault, &Json::Null, &context);
        let proof = expect_installed(&injection, &context).await;
        let during = current_members(&context).await;
        assert_eq!(during.split(',').count(), size, "{fault}: {during}");
        assert_ne!(during, "n1,n2,n3");
        assert_eq!(proof["confirmed"].as_array().unwrap().len(), size);
        let steps = fake.calls().len();
        assert_eq!(steps, if size == 3 { 2 } else { 1 });
        assert!(heal(&injection, &context).await.bit);
        assert_eq!(current_members(&context).await, "n1,n2,n3");
        assert!(!heal(&injection, &context).await.bit, "nothing to do");
        assert_eq!(fake.calls().len(), 2 * steps);
    }
}

#[tokio::test(start_paused = true)]
async fn a_replacement_adds_before_it_removes() {
    let (context, fake) = three_member_cluster().await;
    let injection = resolve_fault("replace-node", &json!({ "nodes": ["n2"] }), &context);
    expect_installed(&injection, &context).await;
    assert!(
        injection.what.ends_with(" replaces n2"),
        "{}",
        injection.what
    );
    let calls = fake.calls();
    assert!(calls[0].starts_with("add n"), "{calls:?}");
    assert_eq!(calls[1], "remove n2");
}

#[tokio::test(start_paused = true)]
async fn at_least_one_member_remains() {
    let (context, _) = three_member_cluster().await;
    let injection = resolve_fault("remove-node", &json!({ "nodes": "all" }), &context);
    assert_eq!(injection.nodes.join(","), "n1,n2");
    let named = resolve_fault("remove-node", &json!({ "nodes": ["n3"] }), &context);
    assert_eq!(named.what, "remove n3");
}

#[tokio::test(start_paused = true)]
async fn nothing_changes_if_the_members_are_unknown() {
    let (context, fake) = fake_context(3).await;
    for fault in ["add-node", "remove-node", "replace-node"] {
        let injection = resolve_fault(fault, &Json::Null, &context);
        let reason = expect_skipped(&injection, &context).await;
        assert!(reason.contains("cannot change"), "{reason}");
        assert!(!heal(&injection, &context).await.bit);
    }
    assert!(fake.calls().is_empty());
}

#[tokio::test(start_paused = true)]
async fn nothing_is_added_without_a_spare_node() {
    let (mut context, _) = three_member_cluster().await;
    context.roles.members = Some(context.nodes.clone());
    for fault in ["add-node", "replace-node"] {
        let resolved = choose_injection(fault, &Json::Null, &context, 1);
        assert_eq!(resolved, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_that_is_not_confirmed_in_time_is_abandoned_with_its_last_error() {
    for (answer, ending) in [
        (Ok(()), "n1 did not confirm it"),
        (Err("busy".into()), "busy"),
    ] {
        let (context, fake) = three_member_cluster().await;
        let injection = resolve_fault("remove-node", &json!({ "nodes": ["n2"] }), &context);
        *fake.members_answer.lock().unwrap() = Some(answer);
        let proof = expect_installed(&injection, &context).await;
        let error =
            format!("the membership change took longer than 10s (`recovery`): remove n2: {ending}");
        assert_eq!(
            (&proof["incomplete"], &proof["abandoned"]),
            (&json!(error), &json!(true))
        );
        assert_eq!(
            proof["changes"],
            json!([{ "label": "removing a member", "error": error }])
        );
    }
}

#[tokio::test(start_paused = true)]
async fn selectors_count_members_and_not_spares() {
    let (context, _) = three_member_cluster().await;
    for (nodes, expected) in [
        (json!("minority"), 1),
        (json!("majority"), 2),
        (json!("followers"), 2),
    ] {
        let victims = resolve_fault("kill", &json!({ "nodes": nodes }), &context).nodes;
        assert_eq!(victims.len(), expected, "{nodes}");
        assert!(
            victims.iter().all(|it| context.nodes[..3].contains(it)),
            "{nodes}"
        );
    }
    let sides = json!({ "shape": [["leader", "non-members"]] });
    assert_eq!(
        resolve_fault("partition", &sides, &context).what,
        "partition {n1,n4,n5} | {n2,n3}"
    );
}

#[tokio::test(start_paused = true)]
async fn heal_all_restores_the_original_members() {
    let (context, _) = three_member_cluster().await;
    let injection = resolve_fault("replace-node", &Json::Null, &context);
    expect_installed(&injection, &context).await;
    assert_eq!(heal_all(&context).await, Vec::<String>::new());
    assert_eq!(current_members(&context).await, "n1,n2,n3");
}
