//! Detects faults that cannot take effect, because their links carry no messages.

use std::collections::BTreeSet;

use tribunal_results::history::message::MessageAction;
use tribunal_results::{FaultSpan, RunRecord};

/// Whether the message journal shows no message between the nodes at the ends of the fault's links.
/// For example, a partition does not affect nodes that only talk to a service.
pub(super) fn targets_unused_links(fault: &str, spans: &[FaultSpan], record: &RunRecord) -> bool {
    let links = spans.iter().filter(|span| span.fault == fault);
    let links = links.flat_map(|span| &span.links);
    let ends: BTreeSet<&str> = links.flat_map(|(from, to)| [&**from, &**to]).collect();
    let journal = &record.messages;
    let is_end = |index: u32| {
        let node = journal.nodes.get(index as usize);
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
    use tribunal_results::history::message::ClockReadings;
    use tribunal_results::{MessageEvent, MessageJournal};

    use super::*;

    #[test]
    fn only_faults_on_unused_links_are_moot() {
        let span = FaultSpan {
            fault: "partition".into(),
            to: Some(9),
            links: vec![("n1".into(), "n2".into())],
            bit: Some(false),
            ..FaultSpan::default()
        };
        let record_with = |to: &[u32]| RunRecord {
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
        assert!(targets_unused_links(
            "partition",
            &spans,
            &record_with(&[2, 2])
        ));
        assert!(
            !targets_unused_links("partition", &spans, &record_with(&[2, 1])),
            "they talk"
        );
        assert!(
            !targets_unused_links("partition", &spans, &record_with(&[])),
            "no messages were recorded"
        );
        assert!(
            !targets_unused_links("kill", &spans, &record_with(&[2])),
            "not a link fault"
        );
    }
}
