//! `causal-delivery`: nodes deliver messages in causal order.
//!
//! If the send of `a` happened before the send of `b`, no node delivers `b` before `a`.

use rustc_hash::FxHashSet;
use tribunal_results::history::message::MessageAction;
use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::clocks::trace::causes::TrueVectorClocks;
use crate::clocks::trace::{self, CausalTrace, ClockFindings, EventIndex};

define_checker! {
    CausalDeliveryChecker, "causal-delivery";
    about: "no node delivers a message before another one that causally precedes it (Birman and \
            Joseph 1987)",
    anomalies: &["delivered-before-cause"],
    blind_to: "messages that a node never delivers",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    trace::judge_trace(record, NAME, "deliveries", |trace| {
        let true_clocks = TrueVectorClocks::new(trace);
        let mut findings = ClockFindings::default();
        for indices in &trace.by_node {
            check_node_deliveries(trace, &true_clocks, indices, &mut findings);
        }
        findings
    })
}

/// How many of one sender's events are in the causal past of the messages that a node has delivered
/// so far. These events always form a prefix of the sender's events.
#[derive(Clone, Copy)]
struct DeliveryDependency {
    /// The number of the sender's events that are in that causal past.
    events: u32,
    /// The delivery that added the latest of those events to the causal past.
    delivery: EventIndex,
    /// The event that sent the message which `delivery` delivered.
    sending: EventIndex,
}

/// Reports each message that one node delivered after a message that depends on it. `node_events`
/// are the events of that node, in order.
fn check_node_deliveries(
    trace: &CausalTrace<'_>,
    true_clocks: &TrueVectorClocks,
    node_events: &[EventIndex],
    findings: &mut ClockFindings,
) {
    let mut dependencies: Vec<Option<DeliveryDependency>> = vec![None; trace.by_node.len()];
    let mut delivered: FxHashSet<EventIndex> = FxHashSet::default();
    for &index in node_events {
        let is_delivery = |act: &MessageAction| matches!(act, MessageAction::Deliver { .. });
        let event = trace.event(index).filter(|event| is_delivery(&event.act));
        let Some(sending) = event.and_then(|_| trace.send_event(index)) else {
            continue;
        };
        // Only the first delivery of a message counts.
        if !delivered.insert(sending) {
            continue;
        }
        findings.compared += 1;
        let sender = trace.event(sending).map_or(0, |event| event.node as usize);
        let true_clock = true_clocks.event_clock(sending);
        let send_position = true_clock.get(sender).copied().unwrap_or(0);
        // If the send of this message is in the causal past of a message that the node has already
        // delivered, this message should have been delivered first.
        if let Some(Some(earlier)) = dependencies.get(sender)
            && earlier.events >= send_position
        {
            findings.add(|| {
                describe_overtaking(trace, (earlier.delivery, earlier.sending), (index, sending))
            });
        }
        // From now on, the node depends on the whole causal past of this message.
        for (dependency, &events) in dependencies.iter_mut().zip(true_clock) {
            if dependency.is_none_or(|dependency| dependency.events < events) {
                *dependency = Some(DeliveryDependency {
                    events,
                    delivery: index,
                    sending,
                });
            }
        }
    }
}

fn describe_overtaking(
    trace: &CausalTrace<'_>,
    (first, effect): (EventIndex, EventIndex),
    (second, cause): (EventIndex, EventIndex),
) -> tribunal_results::Anomaly {
    let (first_name, second_name) = (trace.event_name(first), trace.event_name(second));
    let (effect_name, cause_name) = (trace.event_name(effect), trace.event_name(cause));
    let node = trace
        .event(first)
        .map_or("", |event| trace.node_name(event.node));
    let sentence = format!(
        "{node} delivered the message of {effect_name} at {first_name}, but that message depends \
         on the message of {cause_name}, which {node} only delivered later, at {second_name}"
    );
    let facts = vec![
        format!("{cause_name} happened before {effect_name}."),
        format!("{first_name} delivers the message that {effect_name} sends."),
        format!("After that, {second_name} delivers the message that {cause_name} sends."),
    ];
    let events = [cause, effect, first, second];
    trace.build_anomaly("delivered-before-cause", &events, sentence, facts)
}
