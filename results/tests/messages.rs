//! Message journals round-trip, and malformed ones are rejected.

use tribunal_results::history::message::{
    ClockReadings, HybridTimestamp, MessageAction, MessageAlteration, MessageEvent, MessageJournal,
    MessageJournalWriter, MessageLoss, read,
};

fn sample() -> MessageJournal {
    let event = |node, step, act, clocks| MessageEvent {
        node,
        step,
        time: 10 * step,
        act,
        clocks,
    };
    let clocks = ClockReadings {
        lamport: Some(u64::MAX),
        vector: Some([3, 0].into()),
        hybrid: Some(HybridTimestamp {
            wall: 7,
            logical: 1,
        }),
        physical: Some(7),
    };
    let sent = MessageAction::Send {
        message: 4,
        to: Some(1),
    };
    let to_all = MessageAction::Send {
        message: 5,
        to: None,
    };
    MessageJournal {
        nodes: vec!["n1".into(), "n2".into()],
        events: vec![
            event(0, 1, sent, clocks.clone()),
            event(
                1,
                0,
                MessageAction::Receive { message: 4 },
                ClockReadings::default(),
            ),
            event(1, 2, MessageAction::Deliver { message: 4 }, clocks),
            event(1, 3, MessageAction::Local, ClockReadings::default()),
            event(1, 4, to_all, ClockReadings::default()),
        ],
        losses: vec![MessageLoss {
            message: 5,
            time: 50,
            why: "partition".into(),
        }],
        alterations: vec![MessageAlteration {
            message: 4,
            time: 40,
            how: "it was duplicated".into(),
        }],
        ..MessageJournal::default()
    }
}

fn written(messages: &MessageJournal) -> Vec<u8> {
    let nodes = messages.nodes.iter().map(|node| node.to_string()).collect();
    let mut writer = MessageJournalWriter::new(nodes).unwrap();
    for event in &messages.events {
        writer.append(event).unwrap();
    }
    for loss in &messages.losses {
        writer.lost(loss).unwrap();
    }
    for alteration in &messages.alterations {
        writer.altered(alteration).unwrap();
    }
    writer.take()
}

#[test]
fn written_journal_round_trips() {
    assert_eq!(read(&*written(&sample())).unwrap(), sample());
}

#[test]
fn truncated_file_gives_a_prefix_or_an_error() {
    let bytes = written(&sample());
    let header = bytes.iter().position(|byte| *byte == b'\n').unwrap();
    for end in 0..bytes.len() {
        let read = read(&bytes[..end]);
        if end < header {
            assert!(read.is_err(), "{end}");
        } else {
            let messages = read.unwrap();
            assert!(sample().events.starts_with(&messages.events), "{end}");
            // Only the last line lacks its end, which is the last byte.
            let whole = usize::from(end + 1 == bytes.len());
            assert!(messages.losses.len() <= 1, "{end}");
            assert_eq!(messages.alterations.len(), whole, "{end}");
        }
    }
}

#[test]
fn invalid_line_is_rejected_with_its_number() {
    let header = r#"{"format":"tribunal-messages","version":1,"nodes":["n1","n2"]}"#;
    let lines = [
        (
            r#"{"time":1,"type":"local","node":"n3","step":0}"#,
            "node n3 is not listed",
        ),
        (
            r#"{"time":1,"type":"local","step":0}"#,
            "missing field `node`",
        ),
        (
            r#"{"time":1,"type":"local","node":"n1"}"#,
            "missing field `step`",
        ),
        (
            r#"{"time":1,"type":"local","node":"n1","step":0,"message":1}"#,
            "`message` is not allowed",
        ),
        (
            r#"{"time":1,"type":"send","node":"n1","step":0}"#,
            "missing field `message`",
        ),
        (
            r#"{"time":1,"type":"receive","node":"n1","step":0,"message":1,"to":"n2"}"#,
            "only in send events",
        ),
        (
            r#"{"time":1,"type":"local","node":"n1","step":0,"why":"x"}"#,
            "only in drop and alter events",
        ),
        (
            r#"{"time":1,"type":"local","node":"n1","step":0,"vector":[1]}"#,
            "1 entries, but there are 2",
        ),
        (
            r#"{"time":1,"type":"drop","node":"n1","message":1}"#,
            "drop and alter events must not have",
        ),
        (
            r#"{"time":1,"type":"local","node":"n1","step":0,"more":1}"#,
            "unknown field",
        ),
        (
            r#"{"time":-1,"type":"local","node":"n1","step":0}"#,
            "invalid value",
        ),
        ("nonsense", "expected"),
    ];
    for (line, why) in lines {
        let text = format!("{header}\n\n{line}\n");
        let said = read(text.as_bytes()).unwrap_err().to_string();
        assert!(said.starts_with("line 3: ") && said.contains(why), "{said}");
    }
    let headers = [
        ("", "must start with a header"),
        (
            r#"{"format":"other","version":1,"nodes":[]}"#,
            "tribunal-messages",
        ),
        (
            r#"{"format":"tribunal-messages","version":2,"nodes":[]}"#,
            "version 2",
        ),
        (
            r#"{"format":"tribunal-messages","version":1,"nodes":["a","a"]}"#,
            "lists node a twice",
        ),
    ];
    for (line, why) in headers {
        let said = read(line.as_bytes()).unwrap_err().to_string();
        assert!(said.starts_with("line 1: ") && said.contains(why), "{said}");
    }
}

#[test]
fn subjects_of_messages_are_stored_with_their_kinds() {
    let said = ["store k3 = 5", "ping", "store k3 = 5 or more"];
    let mut writer = MessageJournalWriter::new(vec!["n1".into()]).unwrap();
    for (message, what) in (0..).zip(said) {
        let event = MessageEvent {
            node: 0,
            step: message,
            time: message,
            act: MessageAction::Send { message, to: None },
            clocks: ClockReadings::default(),
        };
        writer.append_named(&event, what).unwrap();
    }
    let kinds = read(&*writer.take()).unwrap().kinds;
    let told: Vec<_> = (0..4).map(|n| (kinds.of(n), kinds.about(n))).collect();
    let expected = [
        (Some("store"), "k3 = 5"),
        (Some("ping"), ""),
        (Some("store"), "k3 = 5 or more"),
        (None, ""),
    ];
    assert_eq!(told, expected);
}
