//! `causal-delivery`: nodes deliver messages in causal order.
//!
//! If one message was sent causally before another, no node delivers the other one first.

use rustc_hash::FxHashSet;
use tribunal_results::message::MessageAction;
use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::clocks::trace::causes::TrueVectorClocks;
use crate::clocks::trace::{self, CausalTrace, ClockFindings, EventIndex};

earlier_names!(clocks::causal_delivery);

define_checker! {
    CausalDeliveryChecker, "causal-delivery";
    about: "nodes deliver messages in causal order: none before a message on which it depends (Birman \
        and Joseph 1987)",
    anomalies: &["delivered-before-cause"],
    blind_to: "messages that a node never delivers",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    trace::judge(record, NAME, "deliveries", |trace| {
        let causes = TrueVectorClocks::new(trace);
        let mut findings = ClockFindings::default();
        for places in &trace.by_node {
            at_node(trace, &causes, places, &mut findings);
        }
        findings
    })
}

/// The latest delivery and send that what a node has delivered depends on, for each sender.
#[derive(Clone, Copy)]
struct DeliveryDependency {
    events: u32,
    delivery: EventIndex,
    sending: EventIndex,
}

fn at_node(
    trace: &CausalTrace<'_>,
    causes: &TrueVectorClocks,
    places: &[EventIndex],
    findings: &mut ClockFindings,
) {
    let mut known: Vec<Option<DeliveryDependency>> = vec![None; trace.by_node.len()];
    let mut delivered: FxHashSet<EventIndex> = FxHashSet::default();
    for &place in places {
        let is_delivery = |act: &MessageAction| matches!(act, MessageAction::Deliver { .. });
        let event = trace.event(place).filter(|event| is_delivery(&event.act));
        let Some(sending) = event.and_then(|_| trace.sending(place)) else {
            continue;
        };
        if !delivered.insert(sending) {
            continue;
        }
        findings.compared += 1;
        let sender = trace.event(sending).map_or(0, |event| event.node as usize);
        let truth = causes.of(sending);
        let own = truth.get(sender).copied().unwrap_or(0);
        if let Some(Some(first)) = known.get(sender)
            && first.events >= own
        {
            findings.add(|| overtaken(trace, (first.delivery, first.sending), (place, sending)));
        }
        for (known, &events) in known.iter_mut().zip(truth) {
            if known.is_none_or(|known| known.events < events) {
                *known = Some(DeliveryDependency {
                    events,
                    delivery: place,
                    sending,
                });
            }
        }
    }
}

fn overtaken(
    trace: &CausalTrace<'_>,
    (first, effect): (EventIndex, EventIndex),
    (second, cause): (EventIndex, EventIndex),
) -> tribunal_results::Anomaly {
    let (first_name, second_name) = (trace.name(first), trace.name(second));
    let (effect_name, cause_name) = (trace.name(effect), trace.name(cause));
    let at = trace
        .event(first)
        .map_or("", |event| trace.node(event.node));
    let sentence = format!(
        "{at} delivered the message of {effect_name} at {first_name}, before the message of \
         {cause_name}, on which it depends, at {second_name}"
    );
    let facts = vec![
        format!("{cause_name} happened before {effect_name}."),
        format!("{first_name} delivers the message that {effect_name} sends."),
        format!("{second_name} delivers the message that {cause_name} sends, later."),
    ];
    let events = [cause, effect, first, second];
    trace.anomaly("delivered-before-cause", &events, sentence, facts)
}
