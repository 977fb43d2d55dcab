//! Tests of links that carry individual lines.

use std::sync::Mutex;
use std::time::Duration;

use super::*;
use crate::fabric::{DelayRule, LinkRule, MessageRule, Tap, TapSetup};

/// A tap that numbers lines from 1 and logs every event.
#[derive(Debug, Default)]
struct RecordingTap(Mutex<Vec<String>>);

impl RecordingTap {
    fn record_event(&self, text: String) -> u64 {
        let mut notes = self.0.lock().unwrap();
        notes.push(text);
        notes.iter().filter(|note| note.contains('→')).count() as u64
    }
}

impl Tap for RecordingTap {
    fn sent(&self, from: &NodeId, to: &NodeId, line: &[u8]) -> Option<u64> {
        let line = String::from_utf8_lossy(line);
        Some(self.record_event(format!("{from}→{to} {line}")))
    }

    fn delivered(&self, message: u64) {
        self.record_event(format!("delivered {message}"));
    }

    fn lost(&self, message: u64, reason: &'static str) {
        self.record_event(format!("lost {message}: {reason}"));
    }

    fn altered(&self, message: u64, how: &'static str) {
        self.record_event(format!("altered {message}: {how}"));
    }
}

fn tapped_fabric(notes: &Arc<RecordingTap>) -> Arc<Fabric> {
    let ends: Vec<NodeId> = ["n1", "n2", "lin-kv", "clients"].map(NodeId::from).into();
    let options = FabricOptions {
        listener: Some(TapSetup {
            tap: Arc::clone(notes) as Arc<dyn Tap>,
            nodes: ends.clone(),
        }),
        is_framed: true,
        ..FabricOptions::default()
    };
    Fabric::open_lines(options, &ends, &[], 1).unwrap()
}

fn directed_link(fabric: &Fabric, from: &str, to: &str) -> Arc<dyn Way> {
    fabric.way(&from.into(), &to.into()).unwrap()
}

#[test]
fn a_cut_drops_and_reports_new_and_in_flight_lines() {
    for (from, to) in [("n1", "n2"), ("n2", "lin-kv"), ("clients", "n1")] {
        let notes = Arc::default();
        let fabric = tapped_fabric(&notes);
        let way = directed_link(&fabric, from, to);
        let in_flight = way.enter(b"a");
        assert!(fabric.impose("partition", from, to, LinkRule::cut()));
        assert_eq!(way.enter(b"bc").arrives, None);
        assert!(!way.leave(&in_flight, 1));
        assert_eq!(fabric.since_imposed("partition", from, to).bytes_held, 3);
        fabric.clear_of("partition", from, to);
        let after = way.enter(b"d");
        assert!(after.arrives == Some(Duration::ZERO) && way.leave(&after, 1));
        let log = notes.0.lock().unwrap().join(", ");
        assert!(log.contains("lost 2: the link was cut"), "{log}");
        assert!(log.contains("lost 1: the link was cut"), "{log}");
        assert!(log.ends_with("delivered 3"), "{log}");
    }
}

#[test]
fn latencies_add_up_and_messages_may_overtake_each_other() {
    let notes = Arc::default();
    let fabric = tapped_fabric(&notes);
    let delay = DelayRule {
        jitter: Duration::from_millis(50),
        ..DelayRule::default()
    };
    let rule = LinkRule {
        delay,
        ..LinkRule::default()
    };
    fabric.impose("delay", "n1", "n2", rule);
    let way = directed_link(&fabric, "n1", "n2");
    let mut fates: Vec<_> = (0..50).map(|_| way.enter(b"x")).collect();
    fates.sort_by_key(|fate| fate.arrives);
    let turns: Vec<u64> = fates.iter().map(|fate| fate.turn).collect();
    assert!(!turns.is_sorted());
    assert!(fates.iter().all(|fate| way.leave(fate, 1)));
    assert!(fabric.since_imposed("delay", "n1", "n2").overtook > 0);
}

#[test]
fn omitted_duplicated_and_held_messages_are_reported_and_counted() {
    let notes = Arc::default();
    let fabric = tapped_fabric(&notes);
    let certain = |messages| LinkRule {
        messages,
        ..LinkRule::default()
    };
    let way = directed_link(&fabric, "n1", "n2");
    let omission = MessageRule {
        omission: 1.0,
        ..MessageRule::default()
    };
    fabric.impose("omission", "n1", "n2", certain(omission));
    assert_eq!(way.enter(b"x").arrives, None);
    fabric.clear_of("omission", "n1", "n2");
    let both = MessageRule {
        duplication: 1.0,
        reordering: 1.0,
        held_max: Duration::from_millis(20),
        ..MessageRule::default()
    };
    fabric.impose("both", "n1", "n2", certain(both));
    let fate = way.enter(b"x");
    assert!(fate.again.is_some() && fate.arrives.is_some() && fate.is_held);
    let counters = fabric.counters("n1", "n2");
    assert_eq!((counters.omitted, counters.duplicated), (1, 1));
    let log = notes.0.lock().unwrap().join(", ");
    assert!(
        log.contains("lost 1: it was dropped by the `omission` fault"),
        "{log}"
    );
    assert!(log.contains("altered 2: it was duplicated"), "{log}");
}

#[test]
fn connection_rules_are_rejected_for_lines() {
    let fabric = tapped_fabric(&Arc::default());
    assert!(!fabric.impose("refuse", "n1", "n2", LinkRule::refuse()));
    assert!(!fabric.impose("reset", "n1", "n2", LinkRule::reset(Duration::ZERO)));
    assert!(fabric.impose("partition", "n1", "n2", LinkRule::cut()));
}
