//! Tests of every partition shape in clusters of one to nine nodes.

use serde_json::json;

use super::*;
use crate::context::fake::fake_context;
use crate::rng::stream;

fn nodes(n: usize) -> Vec<NodeId> {
    (1..=n).map(|i| NodeId::from(format!("n{i}"))).collect()
}

/// How many nodes the node can talk to in both directions, itself included.
fn reachable_count(node: &NodeId, order: &[NodeId], cut: &PartitionCut) -> usize {
    let linked = |other: &&NodeId| {
        !cut.links.contains(&(node.clone(), (*other).clone()))
            && !cut.links.contains(&((*other).clone(), node.clone()))
    };
    order.iter().filter(linked).count()
}

fn is_symmetric(cut: &PartitionCut) -> bool {
    cut.links
        .iter()
        .all(|(a, b)| cut.links.contains(&(b.clone(), a.clone())))
}

#[test]
fn groups_are_separated_both_ways_and_connected_inside() {
    for n in 1..=9 {
        let order = nodes(n);
        for groups in [lone(&order), halves(&order), majority(&order)] {
            let cut = separate(&groups, false);
            assert!(is_symmetric(&cut));
            assert_eq!(cut.links.len(), 2 * groups[0].len() * groups[1].len());
            for group in &groups {
                for node in group {
                    assert_eq!(reachable_count(node, &order, &cut), group.len());
                }
            }
        }
    }
}

#[test]
fn sides_have_the_sizes_that_their_names_say() {
    for n in 1..=9 {
        let order = nodes(n);
        let sizes = |groups: Vec<Vec<NodeId>>| (groups[0].len(), groups[1].len());
        assert_eq!(sizes(lone(&order)), (1, n - 1));
        assert_eq!(sizes(halves(&order)), (n / 2, n.div_ceil(2)));
        let (minority, majority) = sizes(majority(&order));
        assert!(2 * majority > n && 2 * (majority - 1) <= n);
        assert_eq!(minority + majority, n);
    }
}

#[test]
fn in_a_ring_of_majorities_every_node_sees_one_and_not_all_the_same() {
    for n in 1..=9 {
        let order = nodes(n);
        let cut = majorities_ring(&order);
        assert!(is_symmetric(&cut), "a one-way cut leaves no TCP connection");
        let views: Vec<usize> = order
            .iter()
            .map(|node| reachable_count(node, &order, &cut))
            .collect();
        let majority = n / 2 + 1;
        assert!(views.iter().all(|v| *v >= majority), "n={n}: {views:?}");
        // Degrees must add up to an even number, so one node may see one more.
        let more = views.iter().filter(|v| **v > majority).count();
        assert!(more <= 1, "n={n}: {views:?}");
        assert_eq!(cut.links.is_empty(), n < 3);
    }
}

#[test]
fn a_bridge_sees_everybody_and_the_halves_only_it() {
    for n in 1..=9 {
        let order = nodes(n);
        let cut = bridge(&order);
        assert!(is_symmetric(&cut));
        let bridge = n / 2;
        for (i, node) in order.iter().enumerate() {
            let side = if i < bridge { n / 2 } else { n - n / 2 - 1 };
            let expected = if i == bridge { n } else { side + 1 };
            assert_eq!(reachable_count(node, &order, &cut), expected, "n={n} i={i}");
        }
        assert_eq!(cut.links.is_empty(), n < 3);
    }
}

#[test]
fn one_way_cuts_every_link_of_the_loner_in_one_direction_only() {
    for n in 1..=9 {
        let order = nodes(n);
        for outgoing in [true, false] {
            let cut = one_way(&order, outgoing, false);
            assert_eq!(cut.links.len(), n - 1);
            for (from, to) in &cut.links {
                assert_eq!(if outgoing { from } else { to }, &order[0]);
            }
            let more = usize::from(n > 1);
            assert_eq!(one_way(&order, outgoing, true).links.len(), n - 1 + more);
        }
    }
}

#[test]
fn clients_stay_with_the_larger_side() {
    let order = nodes(5);
    let clients = NodeId::from(CLIENTS);
    let cut = separate(&majority(&order), true);
    for (i, node) in order.iter().enumerate() {
        let is_cut = cut.links.contains(&(node.clone(), clients.clone()));
        assert_eq!(is_cut, i < 2, "{node}");
    }
    let even = nodes(4);
    let cut = separate(&halves(&even), true);
    assert!(cut.links.contains(&(clients, even[0].clone())));
}

#[tokio::test]
async fn nodes_that_no_group_names_form_one_more() {
    let names = |groups: &[&[&str]]| -> Vec<Vec<String>> {
        groups
            .iter()
            .map(|g| g.iter().map(ToString::to_string).collect())
            .collect()
    };
    let (all, _) = fake_context(4).await;
    let groups = resolve_groups(&names(&[&["n1"], &["n3", "n9"]]), &all);
    assert_eq!(separate(&groups, false).what, "{n1} | {n3} | {n2,n4}");
}

#[test]
fn a_partition_of_sides_in_one_direction_cuts_half_of_the_links() {
    for n in [2, 3, 4, 5, 7] {
        let order = nodes(n);
        for groups in [lone(&order), halves(&order), majority(&order)] {
            let both = separate(&groups, true);
            let out = part(&groups, true, Direction::Out);
            let into = part(&groups, true, Direction::In);
            assert_eq!(2 * out.links.len(), both.links.len());
            assert!(out.links.is_disjoint(&into.links));
            assert_eq!(&out.links | &into.links, both.links);
            let from_smaller = |(from, _): &DirectedLink| groups[0].contains(from);
            assert!(out.links.iter().all(from_smaller), "n={n}: {out:?}");
        }
    }
}

#[test]
fn primaries_are_each_alone_and_the_others_see_each_other() {
    for n in [3, 4, 5, 7] {
        let order = nodes(n);
        assert_eq!(
            separate(&primaries(&order, &[]), false),
            PartitionCut::default()
        );
        for leaders in 1..=2 {
            // Leaders need not be in the order of the cluster.
            let leading: Vec<NodeId> = order[..leaders].iter().rev().cloned().collect();
            let cut = separate(&primaries(&order, &leading), false);
            for node in &order {
                let is_leading = leading.contains(node);
                let expected = if is_leading { 1 } else { n - leaders };
                assert_eq!(
                    reachable_count(node, &order, &cut),
                    expected,
                    "n={n} {node}"
                );
            }
        }
    }
}

#[test]
fn a_cut_ring_is_a_line_in_whichever_direction() {
    for n in [2, 3, 4, 5, 7] {
        let order = nodes(n);
        for at in 0..n {
            let (node, next) = (order[at].clone(), order[(at + 1) % n].clone());
            let cut = |direction| ring_cut(&order, at, direction).links;
            let out = DirectedLink::from((node.clone(), next.clone()));
            let back = DirectedLink::from((next, node));
            assert_eq!(cut(Direction::Out), [out.clone()].into());
            assert_eq!(cut(Direction::In), [back.clone()].into());
            assert_eq!(cut(Direction::Both), [out, back].into());
        }
    }
    assert_eq!(
        ring_cut(&nodes(1), 0, Direction::Both),
        PartitionCut::default()
    );
    assert_eq!(ring_cut(&[], 0, Direction::Both), PartitionCut::default());
}

#[tokio::test]
async fn random_meets_every_shape_and_never_an_empty_one() {
    let (mut of_five, _) = fake_context(5).await;
    of_five.roles.leaders = vec!["n2".into(), "n3".into()];
    let mut seen = BTreeSet::new();
    for seed in 0..200 {
        let mut rng = stream(seed, &[]);
        let cut = PartitionShape::Random
            .choose(&of_five, false, None, &mut rng)
            .unwrap();
        assert!(!cut.links.is_empty());
        let size = cut.links.len();
        seen.insert((cut.what.split(['n', '{']).next().unwrap().to_owned(), size));
    }
    // lone 8, halves and majority 12, bridge 8, ring 10, one-way 4, primaries 14.
    let sizes: BTreeSet<usize> = seen.iter().map(|(_, size)| *size).collect();
    assert_eq!(sizes, [4, 8, 10, 12, 14].into(), "{seen:?}");
    let choose = |context: &FaultContext, clients| {
        PartitionShape::Random.choose(context, clients, None, &mut stream(1, &[]))
    };
    assert_eq!(choose(&fake_context(1).await.0, false), None);
    assert!(choose(&fake_context(2).await.0, true).is_some());
}

#[tokio::test]
async fn only_one_way_shapes_have_a_random_direction_by_default() {
    let (of_five, _) = fake_context(5).await;
    let links = |shape: &PartitionShape, direction| -> BTreeSet<usize> {
        let choose = |seed| shape.choose(&of_five, false, direction, &mut stream(seed, &[]));
        (0..40)
            .map(|seed| choose(seed).unwrap().links.len())
            .collect()
    };
    assert_eq!(links(&PartitionShape::One, None), [8].into());
    assert_eq!(
        links(&PartitionShape::One, Some(Direction::Out)),
        [4].into()
    );
    assert_eq!(
        links(&PartitionShape::One, Some(Direction::Random)),
        [4, 8].into()
    );
    assert_eq!(links(&PartitionShape::RingCut, None), [1, 2].into());
    assert_eq!(
        links(&PartitionShape::RingCut, Some(Direction::Both)),
        [2].into()
    );
    let primaries = PartitionShape::Primaries.choose(&of_five, false, None, &mut stream(1, &[]));
    assert_eq!(primaries, None, "there is no leader");
}

#[test]
fn suites_name_a_shape_or_list_groups() {
    let read = |json| serde_json::from_value::<PartitionShape>(json);
    for (name, shape) in NAMED.clone() {
        assert_eq!(read(json!(name)).unwrap(), shape);
    }
    let groups = vec![vec!["n1".to_owned()], vec!["n2".into(), "n3".into()]];
    assert_eq!(
        read(json!([["n1"], ["n2", "n3"]])).unwrap(),
        PartitionShape::Groups(groups)
    );
    assert!(read(json!([["n1"], []])).is_err());
    let error = read(json!("half")).unwrap_err().to_string();
    assert!(error.contains("majorities-ring"), "{error}");
}

#[test]
fn services_are_on_the_side_of_the_clients() {
    let link = |from: &str, to: &str| (NodeId::from(from), NodeId::from(to));
    let cut = BTreeSet::from([
        link("n1", "n2"),
        link("n1", "clients"),
        link("clients", "n1"),
    ]);
    let services = ["lin-kv".into(), "lin-tso".into()];
    let expected = BTreeSet::from([
        link("n1", "n2"),
        link("n1", "lin-kv"),
        link("n1", "lin-tso"),
        link("lin-kv", "n1"),
        link("lin-tso", "n1"),
    ]);
    assert_eq!(extend_to_services(&cut, false, &services), expected);
    let with_clients: BTreeSet<DirectedLink> = expected.union(&cut).cloned().collect();
    assert_eq!(extend_to_services(&cut, true, &services), with_clients);
}

#[tokio::test]
async fn a_partition_can_lie_between_two_groups_alone() {
    let (mut context, _) = fake_context(4).await;
    context.nodes = ["api.n1", "cache.n1", "store.n1", "store.n2"]
        .map(NodeId::from)
        .into();
    let cut = |options: serde_json::Value| {
        let chosen = Partition.configure(&options).unwrap()(&context, &mut stream(1, &[]));
        chosen.map(|injection| {
            let links = injection
                .links
                .into_iter()
                .map(|(from, to)| format!("{from}→{to}"));
            (links.collect::<Vec<_>>().join(" "), injection.what)
        })
    };
    let both = "api.n1→store.n1 api.n1→store.n2 store.n1→api.n1 store.n2→api.n1";
    let (links, description) = cut(json!({ "between": ["api", "store"] })).unwrap();
    assert_eq!(
        (links.as_str(), description.as_str()),
        (both, "partition {api.n1} | {store.n1,store.n2}")
    );
    let one_way = json!({ "between": ["clients", "api"], "direction": "out" });
    assert_eq!(cut(one_way).unwrap().0, "clients→api.n1");
    let unknown = cut(json!({ "between": ["api", "shop"] })).unwrap_err();
    assert!(unknown.contains("no node or group `shop`"), "{unknown}");
}
