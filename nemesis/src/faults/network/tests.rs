//! Tests of the network faults on a real fabric, with and without traffic.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep, timeout};
use tribunal_targets::Router;

use super::*;
use crate::context::fake::{NOWHERE, fake_context, fake_context_with};
use crate::fabric::{Fabric, LinkSpec};
use crate::faults::find;
use crate::faults::tests::{expect_installed, expect_skipped, heal, resolve_fault};

/// The faults of bytes and connections, followed by the per-message faults.
const FAULTS: [&str; 12] = [
    "delay",
    "partition",
    "refuse",
    "reset",
    "throttle",
    "half-open",
    "slow-close",
    "stall",
    "omission",
    "duplication",
    "reordering",
    "corruption",
];

/// Three nodes, each of which echoes.
async fn echo_cluster() -> FaultContext {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut reader, mut writer) = stream.split();
                tokio::io::copy(&mut reader, &mut writer).await
            });
        }
    });
    fake_context_with(3, address, |_| ()).await.0
}

async fn dial(context: &FaultContext, from: &str, to: &str) -> TcpStream {
    let address = context.fabric.address(from, to).unwrap();
    TcpStream::connect(address).await.unwrap()
}

/// Sends one byte and waits for its echo.
async fn echo(stream: &mut TcpStream) -> std::io::Result<()> {
    let both = async {
        stream.write_all(b"x").await?;
        stream.read_u8().await.map(drop)
    };
    timeout(Duration::from_secs(20), both).await.unwrap()
}

async fn install_fault(fault: &str, options: Json, context: &FaultContext) -> Injection {
    let injection = resolve_fault(fault, &options, context);
    expect_installed(&injection, context).await;
    injection
}

#[tokio::test]
async fn a_link_fault_is_counted_and_leaves_other_links_alone() {
    for (fault, options, counter) in [
        (
            "partition",
            json!({ "shape": [["n1"], ["n2", "n3"]] }),
            "attempts_while_cut",
        ),
        (
            "delay",
            json!({ "nodes": ["n1"], "by": "3ms" }),
            "bytes_delayed",
        ),
        (
            "delay",
            json!({ "links": [["n1", "n2"]], "by": "3ms" }),
            "bytes_delayed",
        ),
        ("reset", json!({ "nodes": ["n1"], "after": "20s" }), "reset"),
        ("refuse", json!({ "nodes": ["n1"] }), "refused"),
    ] {
        let context = echo_cluster().await;
        let mut other = dial(&context, "n2", "n3").await;
        echo(&mut dial(&context, "n2", "n1").await).await.unwrap();
        let mut streams = vec![dial(&context, "n2", "n1").await];
        let injection = install_fault(fault, options, &context).await;
        // Some connections are refused or reset.
        let address = context.fabric.address("n2", "n1").unwrap();
        streams.extend(TcpStream::connect(address).await);
        for stream in &mut streams {
            let _ = stream.write_all(b"x").await;
        }
        let counters = |from, to| json!(context.fabric.counters(from, to))[counter].as_u64();
        while counters("n1", "n2").max(counters("n2", "n1")) == Some(0) {
            sleep(Duration::from_millis(1)).await;
        }
        echo(&mut other).await.unwrap();
        for _ in 0..2 {
            let healed = heal(&injection, &context).await;
            assert!(counter_total(&healed, counter) > 0, "{fault}");
        }
        echo(&mut dial(&context, "n2", "n1").await).await.unwrap();
    }
}

#[tokio::test]
async fn a_throttle_is_proved_by_what_had_to_wait_and_takes_its_time() {
    let context = echo_cluster().await;
    let mut stream = dial(&context, "n1", "n2").await;
    let options = json!({ "nodes": ["n1"], "direction": "out", "rate": "20kB/s" });
    let injection = install_fault("throttle", options, &context).await;
    assert_eq!(injection.what, "throttle to 20kB/s at n1 (2 links)");
    let start = Instant::now();
    stream.write_all(&[7; 6_000]).await.unwrap();
    let mut back = vec![0; 6_000];
    stream.read_exact(&mut back).await.unwrap();
    assert!(start.elapsed() >= Duration::from_millis(290));
    let healed = heal(&injection, &context).await;
    assert!(healed.bit);
    assert_eq!(healed.proof["total"]["bytes_throttled"], 6_000);
    let start = Instant::now();
    stream.write_all(&[7; 6_000]).await.unwrap();
    stream.read_exact(&mut back).await.unwrap();
    assert!(start.elapsed() < Duration::from_millis(290), "healed");
}

#[tokio::test]
async fn half_open_leaves_one_end_in_the_dark_until_it_is_healed() {
    let context = echo_cluster().await;
    let mut stream = dial(&context, "n1", "n2").await;
    echo(&mut stream).await.unwrap();
    let injection = install_fault("half-open", json!({ "nodes": ["n1"] }), &context).await;
    stream.write_all(b"into the void").await.unwrap();
    while context.fabric.counters("n1", "n2").bytes_swallowed < 13 {
        sleep(Duration::from_millis(1)).await;
    }
    let silence = timeout(Duration::from_millis(50), stream.read_u8()).await;
    assert!(silence.is_err(), "nothing comes, not even an end");
    echo(&mut dial(&context, "n1", "n2").await).await.unwrap();
    let healed = heal(&injection, &context).await;
    assert!(healed.bit);
    assert_eq!(healed.proof["total"]["half_opened"], 1);
    let error = stream.read_u8().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionReset);
}

#[tokio::test]
async fn a_slow_close_ends_one_side_at_once_and_the_other_late() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (context, _) = fake_context_with(2, listener.local_addr().unwrap(), |_| ()).await;
    let mut sender = dial(&context, "n1", "n2").await;
    let (mut receiver, _) = listener.accept().await.unwrap();
    let options = json!({ "links": [["n1", "n2"]], "by": "150ms" });
    let start = Instant::now();
    let injection = install_fault("slow-close", options, &context).await;
    let closed = timeout(Duration::from_secs(20), sender.read_u8()).await;
    assert!(closed.unwrap().is_err());
    assert!(start.elapsed() < Duration::from_millis(140));
    assert_eq!(receiver.read(&mut [0; 1]).await.unwrap(), 0);
    assert!(start.elapsed() >= Duration::from_millis(150));
    // A close by the connecting side is delayed, too.
    let closing = dial(&context, "n1", "n2").await;
    let (mut receiver, _) = listener.accept().await.unwrap();
    let start = Instant::now();
    drop(closing);
    assert_eq!(receiver.read(&mut [0; 1]).await.unwrap(), 0);
    assert!(start.elapsed() >= Duration::from_millis(149));
    let healed = heal(&injection, &context).await;
    assert_eq!(healed.proof["total"]["slowly_closed"], 2);
    assert!(healed.bit);
}

#[tokio::test]
async fn a_stall_stops_a_message_in_its_middle() {
    let context = echo_cluster().await;
    let mut stream = dial(&context, "n1", "n2").await;
    echo(&mut stream).await.unwrap();
    let options = json!({ "links": [["n2", "n1"]], "probability": 1, "time": "120ms" });
    let injection = install_fault("stall", options, &context).await;
    let start = Instant::now();
    stream.write_all(b"in two halves").await.unwrap();
    let mut half = [0; 6];
    stream.read_exact(&mut half).await.unwrap();
    assert_eq!(&half, b"in two");
    assert!(start.elapsed() < Duration::from_millis(110));
    let mut rest = [0; 7];
    stream.read_exact(&mut rest).await.unwrap();
    assert_eq!(&rest, b" halves");
    assert!(start.elapsed() >= Duration::from_millis(120));
    let healed = heal(&injection, &context).await;
    assert!(healed.bit);
    assert_eq!(healed.proof["total"]["stalls"], 1);
}

/// Sends numbered messages over a link, one each millisecond, and returns the numbers in the order
/// in which they come back; `None` for a changed message.
async fn echo_messages(context: &FaultContext, count: u64, links: &str) -> Vec<Option<u64>> {
    let (from, to) = links.split_once('>').unwrap();
    let stream = dial(context, from, to).await;
    let line = |slot: u64| {
        // The slot is sent twice, so that a corrupted message never equals another valid one.
        let body = tribunal_targets::node::wire::MessageBody::new("accept")
            .with("slot", slot)
            .with("again", slot);
        let (src, dest) = (from.into(), to.into());
        tribunal_targets::node::wire::Message { src, dest, body }
    };
    let (reader, mut writer) = stream.into_split();
    let writing = async {
        for slot in 0..count {
            writer
                .write_all(&line(slot).encode().unwrap())
                .await
                .unwrap();
            sleep(Duration::from_millis(1)).await;
        }
        writer.shutdown().await.unwrap();
    };
    let reading = async {
        let mut lines = tribunal_targets::node::wire::LineReader::new(reader);
        let mut slots = Vec::new();
        while let Ok(tribunal_targets::node::wire::NextLine::Whole(text)) = lines.next().await {
            let message = tribunal_targets::node::wire::Message::decode(text).unwrap();
            let slot: Option<u64> = message.body.field("slot").ok();
            slots.push(slot.filter(|slot| message == line(*slot)));
        }
        slots
    };
    let both = async { tokio::join!(writing, reading).1 };
    timeout(Duration::from_secs(20), both).await.unwrap()
}

/// Injects on a link, sends 200 messages, and heals; then messages must pass unchanged.
async fn echo_under_fault(fault: &str, mut options: Json) -> (Vec<Option<u64>>, HealOutcome) {
    let context = echo_cluster().await;
    options["links"] = json!([["n1", "n2"]]);
    let injection = install_fault(fault, options, &context).await;
    let received = echo_messages(&context, 200, "n1>n2").await;
    let healed = heal(&injection, &context).await;
    let intact: Vec<_> = (0..20).map(Some).collect();
    assert_eq!(echo_messages(&context, 20, "n1>n2").await, intact, "healed");
    (received, healed)
}

fn counter_total(healed: &HealOutcome, counter: &str) -> usize {
    assert!(healed.bit, "{healed:?}");
    healed.proof["total"][counter].as_u64().unwrap() as usize
}

#[tokio::test]
async fn messages_are_lost_doubled_overtaken_or_changed_as_often_as_counted() {
    // Per affected message: the change in received messages, and in distinct intact ones.
    for (fault, counter, more, more_different) in [
        ("omission", "omitted", -1, -1),
        ("duplication", "duplicated", 1, 0),
        ("reordering", "overtook", 0, 0),
        ("corruption", "corrupted", 0, -1),
    ] {
        let (received, healed) = echo_under_fault(fault, json!({ "probability": 0.2 })).await;
        let hit = i64::try_from(counter_total(&healed, counter)).unwrap();
        assert!((10..=200).contains(&hit), "{fault}: {hit}");
        assert_eq!(received.len() as i64, 200 + more * hit, "{fault}");
        let intact: Vec<u64> = received.into_iter().flatten().collect();
        let is_shuffled = ["duplication", "reordering"].contains(&fault);
        assert_ne!(intact.is_sorted(), is_shuffled, "{fault}");
        let different = BTreeSet::from_iter(intact).len() as i64;
        assert_eq!(different, 200 + more_different * hit, "{fault}");
    }
}

#[tokio::test]
async fn message_faults_are_skipped_on_an_unframed_fabric() {
    let link = LinkSpec {
        from: "n1".into(),
        to: "n2".into(),
        listen: ([127, 0, 0, 1], 0).into(),
        dial: NOWHERE,
    };
    let fabric = Fabric::open(Default::default(), vec![link], 1)
        .await
        .unwrap();
    let context = FaultContext {
        fabric,
        ..fake_context(2).await.0
    };
    for fault in &FAULTS[8..] {
        expect_skipped(&resolve_fault(fault, &Json::Null, &context), &context).await;
    }
}

#[tokio::test]
async fn without_traffic_no_fault_takes_effect() {
    let (context, _) = fake_context(3).await;
    for fault in FAULTS {
        let injection = install_fault(fault, Json::Null, &context).await;
        assert!(!heal(&injection, &context).await.bit, "{fault}");
    }
}

#[tokio::test]
async fn links_that_bypass_the_fabric_are_a_skip() {
    let (context, _) = fake_context(1).await;
    for fault in FAULTS.into_iter().filter(|fault| *fault != "partition") {
        let injection = resolve_fault(fault, &json!({ "clients": true }), &context);
        expect_skipped(&injection, &context).await;
    }
}

fn link_names(links: &[DirectedLink]) -> Vec<String> {
    links.iter().map(|(a, b)| format!("{a}{b}")).collect()
}

#[test]
fn cut_off_returns_the_nodes_outside_the_largest_component() {
    let nodes: Vec<NodeId> = ["a", "b", "c", "d", "e"].map(NodeId::from).into();
    let compute = |cut: &[(&str, &str)]| {
        let cut: Vec<DirectedLink> = cut
            .iter()
            .map(|(a, b)| ((*a).into(), (*b).into()))
            .collect();
        cut_off(&cut, &nodes).join("")
    };
    assert_eq!(compute(&[]), "");
    assert_eq!(compute(&[("a", "b"), ("b", "a")]), "", "through c");
    let alone = |a| ["b", "c", "d", "e"].map(|b| (a, b));
    assert_eq!(compute(&alone("a")), "a", "one way is enough");
    let both = [
        ("a", "c"),
        ("a", "d"),
        ("a", "e"),
        ("b", "c"),
        ("b", "d"),
        ("e", "b"),
    ];
    assert_eq!(compute(&both), "ab");
}

#[test]
fn links_of_a_node_are_those_to_and_from_the_others_each_once() {
    let nodes: Vec<NodeId> = ["a", "b", "c"].map(NodeId::from).into();
    let compute = |aimed: &[NodeId], clients, direction| {
        link_names(&links_of(aimed, &nodes, clients, direction))
    };
    assert_eq!(compute(&nodes[..1], false, Direction::Out), ["ab", "ac"]);
    assert_eq!(compute(&nodes[..1], false, Direction::In), ["ba", "ca"]);
    assert_eq!(
        compute(&nodes[..1], true, Direction::Both),
        ["ab", "ac", "aclients", "ba", "ca", "clientsa"]
    );
    assert_eq!(compute(&nodes, false, Direction::Both).len(), 6);
    assert!(links_of(&nodes[..1], &nodes[..1], false, Direction::Both).is_empty());
}

#[tokio::test]
async fn packet_faults_are_skipped_on_proxies() {
    let (context, _) = fake_context(3).await;
    let injection = resolve_fault("packet-loss", &Json::Null, &context);
    assert!(injection.what.contains("20 %"), "{}", injection.what);
    let reason = expect_skipped(&injection, &context).await;
    assert!(reason.contains("fabric: switch"), "{reason}");
    assert!(!heal(&injection, &context).await.bit);
    let fault = find("packet-loss").unwrap();
    assert!(!fault.works_on(FabricKind::Proxy));
    assert!(fault.works_on(FabricKind::Switch));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_can_end_with_resets_that_lose_the_blocked_data() {
    for direction in ["both", "out"] {
        let context = echo_cluster().await;
        let mut old = dial(&context, "n1", "n2").await;
        let mut other = dial(&context, "n3", "n2").await;
        echo(&mut old).await.unwrap();
        let options =
            json!({ "between": ["n1", "n2"], "direction": direction, "connections": "reset" });
        let injection = install_fault("partition", options, &context).await;
        let mut blocked = [old, dial(&context, "n1", "n2").await];
        for stream in &mut blocked {
            stream.write_all(b"x").await.unwrap();
        }
        while context.fabric.counters("n1", "n2").bytes_held < 2 {
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(counter_total(&heal(&injection, &context).await, "reset"), 2);
        for stream in &mut blocked {
            assert_eq!(
                stream.read_u8().await.unwrap_err().kind(),
                ErrorKind::ConnectionReset
            );
        }
        assert_eq!(context.fabric.counters("n1", "n2").bytes_forwarded, 1);
        // Healing again leaves new connections alone.
        let mut new = dial(&context, "n1", "n2").await;
        echo(&mut new).await.unwrap();
        heal(&injection, &context).await;
        echo(&mut new).await.unwrap();
        echo(&mut other).await.unwrap();
    }
}
