//! Statistical tests of per-message faults.

use std::collections::BTreeSet;

use tribunal_targets::node::wire::MessageBody;

use super::*;
use crate::fabric::links::rule::CorruptionKinds;
use crate::rng::stream;

fn corruption_context() -> CorruptionContext {
    CorruptionContext {
        seed: 7.into(),
        nodes: ["n1", "n2", "n3", "n4"].map(NodeId::from).to_vec(),
    }
}

fn accept_message(slot: u64, to: &str) -> Message {
    Message {
        src: "n1".into(),
        dest: to.into(),
        body: MessageBody::new("accept")
            .with("slot", slot)
            .with("leader", "n1")
            .with("msg_id", 3)
            .with(CLOCKS, 99),
    }
}

fn corrupt_message(
    lies: CorruptionKinds,
    slot: u64,
    to: &str,
    rng: &mut Pcg64Mcg,
) -> Option<Message> {
    let rule = MessageRule {
        corruption: 1.0,
        lies,
        ..MessageRule::default()
    };
    let line = accept_message(slot, to).encode().unwrap();
    let (bytes, _) =
        draw_message_faults(&rule, &line, &to.into(), &corruption_context(), rng).corruption?;
    assert_eq!(bytes.last(), Some(&b'\n'));
    Some(Message::decode(&bytes).unwrap())
}

#[test]
fn faults_occur_with_the_configured_probability() {
    let rule = MessageRule {
        omission: 0.1,
        duplication: 0.2,
        reordering: 0.3,
        held_max: Duration::from_millis(10),
        ..MessageRule::default()
    };
    let mut rng = stream(1, &[]);
    let mut draw = || {
        draw_message_faults(
            &rule,
            b"{}\n",
            &"n2".into(),
            &corruption_context(),
            &mut rng,
        )
    };
    let fates: Vec<MessageFaults> = (0..10_000).map(|_| draw()).collect();
    let share = |matches: fn(&MessageFaults) -> bool| {
        fates.iter().filter(|fate| matches(fate)).count() as f64 / 1e4
    };
    assert!((share(|fate| fate.is_dropped) - 0.1).abs() < 0.02);
    assert!((share(|fate| fate.again.is_some()) - 0.18).abs() < 0.02);
    assert!((share(|fate| fate.held.is_some()) - 0.27).abs() < 0.02);
    assert!(fates.iter().all(|fate| fate.held <= Some(rule.held_max)));
    let none = draw_message_faults(
        &MessageRule::default(),
        b"{}\n",
        &"n2".into(),
        &corruption_context(),
        &mut rng,
    );
    assert_eq!(none, MessageFaults::default());
}

#[test]
fn a_flip_changes_exactly_one_payload_field() {
    let lies = CorruptionKinds {
        flip: true,
        ..CorruptionKinds::default()
    };
    let mut rng = stream(2, &[]);
    let mut fields = BTreeSet::new();
    for slot in 10..110 {
        let Some(changed) = corrupt_message(lies, slot, "n2", &mut rng) else {
            continue;
        };
        let honest = accept_message(slot, "n2");
        let differs = |field: &&str| changed.body.json(field) != honest.body.json(field);
        let all = ["type", "slot", "leader", "msg_id", CLOCKS];
        let differing: Vec<&str> = all.into_iter().filter(differs).collect();
        assert_eq!(differing.len(), 1, "{changed:?}");
        assert_eq!(changed.src, honest.src);
        fields.extend(differing);
    }
    assert_eq!(fields, ["leader", "slot"].into());
}

#[test]
fn a_forged_message_names_a_third_node_as_sender() {
    let lies = CorruptionKinds {
        forge: true,
        ..CorruptionKinds::default()
    };
    let mut rng = stream(3, &[]);
    for slot in 0..50 {
        let forged = corrupt_message(lies, slot, "n2", &mut rng).unwrap();
        assert!(["n3", "n4"].contains(&&*forged.src), "{forged:?}");
        assert_eq!(forged.body, accept_message(slot, "n2").body);
    }
}

#[test]
fn equivocation_gives_each_receiver_another_value_in_the_same_field() {
    let lies = CorruptionKinds {
        equivocate: true,
        ..CorruptionKinds::default()
    };
    let mut equivocations = 0;
    for slot in 10..40 {
        // Each link has a stream of its own.
        let received = |to: &str| {
            let changed = corrupt_message(lies, slot, to, &mut stream(slot, &[to]))?;
            let field = |name: &str| changed.body.json(name).cloned();
            Some((field("slot"), field("leader")))
        };
        let (Some(second), Some(third)) = (received("n2"), received("n3")) else {
            continue;
        };
        assert_ne!(second, third);
        let honest = (Some(Json::from(slot)), Some(Json::from("n1")));
        assert!(second.0 == honest.0 || second.1 == honest.1);
        assert_eq!(second.0 == honest.0, third.0 == honest.0, "the same field");
        equivocations += 1;
    }
    assert!(equivocations >= 20, "{equivocations}");
}

#[test]
fn invalid_messages_are_left_unchanged() {
    let rule = MessageRule {
        corruption: 1.0,
        lies: CorruptionKinds {
            flip: true,
            forge: true,
            equivocate: true,
        },
        ..MessageRule::default()
    };
    let mut rng = stream(4, &[]);
    for line in [&b"nonsense\n"[..], b"\n", b"{\"src\":\"n1\"}\n"] {
        let fate = draw_message_faults(&rule, line, &"n2".into(), &corruption_context(), &mut rng);
        assert_eq!(fate.corruption, None);
    }
}
