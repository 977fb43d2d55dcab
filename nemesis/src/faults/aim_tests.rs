//! Tests of node selectors in clusters of one to nine nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tribunal_targets::Status;

use super::*;
use crate::context::LockHolder;
use crate::context::fake::{
    FakeClients, FakeProcesses, NOWHERE, fake_context, fake_context_with, node_names,
};
use crate::rng::stream;

#[tokio::test]
async fn sizes_are_shares_of_the_cluster_and_never_zero() {
    for n in 1..=9 {
        let (context, _) = fake_context(n).await;
        let all = &context.nodes;
        for seed in 0..20 {
            let size = |selector: NodeSelector| {
                selector.choose(&context, all, &mut stream(seed, &[])).len()
            };
            assert_eq!(size(NodeSelector::One), 1);
            assert_eq!(size(NodeSelector::Minority), ((n - 1) / 2).max(1));
            assert_eq!(size(NodeSelector::Majority), n / 2 + 1);
            assert_eq!(size(NodeSelector::All), n);
            assert!((1..=minority(n).max(1)).contains(&size(NodeSelector::Random)));
        }
    }
}

#[tokio::test]
async fn random_reaches_every_size_up_to_the_minority() {
    let (context, _) = fake_context(7).await;
    let size = |seed| {
        let mut rng = stream(seed, &[]);
        NodeSelector::Random
            .choose(&context, &context.nodes, &mut rng)
            .len()
    };
    let sizes: BTreeSet<usize> = (0..100).map(size).collect();
    assert_eq!(sizes, [1, 2, 3].into());
}

#[tokio::test]
async fn only_candidates_are_chosen_in_the_order_of_the_cluster() {
    let (mut context, _) = fake_context(5).await;
    let all = node_names(5);
    let candidates = [all[3].clone(), all[1].clone()];
    let mut rng = stream(7, &[]);
    let chosen = NodeSelector::All.choose(&context, &candidates, &mut rng);
    assert_eq!(chosen, [all[1].clone(), all[3].clone()]);
    assert!(NodeSelector::One.choose(&context, &[], &mut rng).is_empty());
    let named = NodeSelector::Given(vec!["n2".into(), "n5".into()]);
    assert_eq!(
        named.choose(&context, &candidates, &mut rng),
        [all[1].clone()]
    );
    context.roles.leaders = vec!["n5".into(), "n4".into()];
    assert_eq!(
        NodeSelector::Leader.choose(&context, &candidates, &mut rng),
        [all[3].clone()]
    );
    assert_eq!(
        NodeSelector::Followers.choose(&context, &candidates, &mut rng),
        [all[1].clone()]
    );
}

/// The status of a node that follows `leader`.
fn follower_status(leader: &str) -> Status {
    Status {
        ready: true,
        leader: Some(leader.into()),
        ..Status::default()
    }
}

#[tokio::test]
async fn the_leader_is_the_node_with_the_most_followers() {
    let (context, fake) = fake_context(5).await;
    for (node, leader) in [("n1", "n1"), ("n2", "n4"), ("n3", "n4"), ("n4", "n4")] {
        let mut statuses = fake.statuses.lock().unwrap();
        statuses.insert(node.into(), follower_status(leader));
    }
    let choose = |context: &FaultContext, selector: NodeSelector| {
        let chosen = selector.choose(context, &context.nodes, &mut stream(1, &[]));
        chosen.join(",")
    };
    assert_eq!(
        choose(&context, NodeSelector::Leader),
        "",
        "roles were not queried yet"
    );
    assert_eq!(choose(&context, NodeSelector::Followers), "");
    let seen = context.with_current_roles().await;
    assert_eq!(seen.roles.leaders.join(","), "n4,n1");
    assert_eq!(choose(&seen, NodeSelector::Leader), "n4");
    assert_eq!(choose(&seen, NodeSelector::Followers), "n2,n3,n5");
    let one_follower: NodeSelector = serde_json::from_value("one of followers".into()).unwrap();
    let chosen = (0..30).map(|seed| {
        one_follower
            .choose(&seen, &seen.nodes, &mut stream(seed, &[]))
            .join(",")
    });
    assert_eq!(
        Vec::from_iter(BTreeSet::from_iter(chosen)),
        ["n2", "n3", "n5"]
    );
    // A paused node does not answer, so it no longer counts as leader.
    fake.set_state("n4", NodeState::Paused, Some(4));
    assert_eq!(
        choose(&context.with_current_roles().await, NodeSelector::Leader),
        "n1"
    );
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_answers_slowly_is_still_found() {
    let slow = |fake: &mut FakeProcesses| fake.answers_after = Duration::from_secs(1);
    let (context, fake) = fake_context_with(3, NOWHERE, slow).await;
    let leads = follower_status("n2");
    fake.statuses.lock().unwrap().insert("n2".into(), leads);
    assert_eq!(
        context.with_current_roles().await.roles.leaders.join(","),
        "n2"
    );
}

#[tokio::test]
async fn holders_include_the_nodes_of_clients_with_locks() {
    let (mut context, fake) = fake_context(4).await;
    let holder = Status {
        role: "holder".into(),
        ..Status::default()
    };
    fake.statuses.lock().unwrap().insert("n4".into(), holder);
    let clients = FakeClients::default();
    clients.inside.lock().unwrap().push(LockHolder {
        process: 3,
        node: Some("n2".into()),
        lock: "a".into(),
    });
    context.clients = Arc::new(clients);
    let seen = context.with_current_roles().await;
    let chosen = NodeSelector::Holder.choose(&seen, &seen.nodes, &mut stream(1, &[]));
    assert_eq!(chosen.join(","), "n2,n4");
}

#[test]
fn suites_name_a_selector_or_list_nodes() {
    let read = |json| serde_json::from_value::<NodeSelector>(json);
    for (name, selector) in NAMED.clone() {
        assert_eq!(read(json!(name)).unwrap(), selector);
    }
    assert_eq!(
        read(json!(["n1"])).unwrap(),
        NodeSelector::Given(vec!["n1".into()])
    );
    let error = read(json!("minorty of store")).unwrap_err().to_string();
    assert!(error.contains("minority, majority, all"), "{error}");
    assert!(read(json!([])).is_err());
}

#[tokio::test]
async fn a_group_is_chosen_from_as_if_it_were_the_cluster() {
    let (mut context, _) = fake_context(6).await;
    let names = [
        "api.n1", "api.n2", "apis.n1", "store.n1", "store.n2", "store.n3",
    ];
    context.nodes = names.map(NodeId::from).into();
    for (written, sizes, prefix) in [
        (json!("store"), 1..=1, "store."),
        (json!("all of store"), 3..=3, "store."),
        (json!("majority of store"), 2..=2, "store."),
        (json!("one of api"), 1..=1, "api."),
        (json!(["api"]), 2..=2, "api."),
        (json!(["store.n2"]), 1..=1, "store.n2"),
        (json!("store.n2"), 1..=1, "store.n2"),
        (json!("cache"), 0..=0, ""),
    ] {
        let selector: NodeSelector = serde_json::from_value(written.clone()).unwrap();
        for seed in 0..20 {
            let chosen = selector.choose(&context, &context.nodes, &mut stream(seed, &[]));
            assert!(sizes.contains(&chosen.len()), "{written}: {chosen:?}");
            assert!(
                chosen.iter().all(|node| node.starts_with(prefix)),
                "{written}: {chosen:?}"
            );
        }
    }
    for wrong in ["", "some of store", "one of ", "two words"] {
        assert!(
            serde_json::from_value::<NodeSelector>(json!(wrong)).is_err(),
            "{wrong}"
        );
    }
    let unknown = NodeSelector::Of(Box::new(NodeSelector::One), "cache".into());
    assert!(
        unknown
            .no_eligible_node(&context)
            .contains("no node or group `cache`")
    );
}
