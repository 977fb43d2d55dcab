//! Faults that cannot take effect: on links between nodes that never send each other messages.

use std::collections::BTreeSet;

use tribunal_results::message::MessageAction;
use tribunal_results::{FaultSpan, RunRecord};

/// Whether the nodes at the ends of the fault's links sent each other no message in the whole run,
/// according to the message journal. A partition does not affect nodes that only use a service.
pub(super) fn is_moot(fault: &str, spans: &[FaultSpan], record: &RunRecord) -> bool {
    let links = spans.iter().filter(|span| span.fault == fault);
    let links = links.flat_map(|span| &span.links);
    let ends: BTreeSet<&str> = links.flat_map(|(from, to)| [&**from, &**to]).collect();
    let journal = &record.messages;
    let is_end = |place: u32| {
        let node = journal.nodes.get(place as usize);
        node.is_some_and(|node| ends.contains(&**node))
    };
    let mut events = journal.events.iter();
    let talks = events.any(|event| match event.act {
        MessageAction::Send { to, .. } => is_end(event.node) && to.is_none_or(is_end),
        _ => false,
    });
    !ends.is_empty() && !journal.events.is_empty() && !talks
}

#[cfg(test)]
mod tests {
    use tribunal_results::{MessageEvent, MessageJournal, message::ClockReadings};

    use super::*;

    #[test]
    fn only_links_between_nodes_that_never_talk_are() {
        let span = FaultSpan {
            fault: "partition".into(),
            to: Some(9),
            links: vec![("n1".into(), "n2".into())],
            bit: Some(false),
            ..FaultSpan::default()
        };
        let of = |to: &[u32]| RunRecord {
            messages: MessageJournal {
                nodes: ["n1", "n2", "lin-kv"].map(Into::into).into(),
                events: (to.iter().zip(0..))
                    .map(|(to, message)| MessageEvent {
                        node: 0,
                        step: message,
                        time: message,
                        act: MessageAction::Send {
                            message,
                            to: Some(*to),
                        },
                        clocks: ClockReadings::default(),
                    })
                    .collect(),
                ..MessageJournal::default()
            },
            ..RunRecord::default()
        };
        let spans = [span];
        assert!(is_moot("partition", &spans, &of(&[2, 2])));
        assert!(!is_moot("partition", &spans, &of(&[2, 1])), "they talk");
        assert!(
            !is_moot("partition", &spans, &of(&[])),
            "nobody recorded it"
        );
        assert!(!is_moot("kill", &spans, &of(&[2])), "no fault of links");
    }
}
