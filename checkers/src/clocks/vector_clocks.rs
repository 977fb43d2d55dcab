//! `vector-clocks`: vector clocks order two events exactly if one happened before the other.
//!
//! The checker computes the correct clocks from the message journal. If every event increments its
//! clock (`clocks_exact`), the recorded clocks must equal the computed ones. Otherwise, the checker
//! applies two rules:
//!
//! 1. No entry may decrease from a direct cause to its effect. A violation is *missed causality*.
//! 2. No clock may count an event that is outside its causal past. This is *false causality*.
//!
//! Clocks never decrease, so the second rule needs only one comparison per node: with the first
//! event outside the causal past that incremented that node's own entry.

use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::clocks::trace::causes::TrueVectorClocks;
use crate::clocks::trace::{self, CausalTrace, ClockFindings, EventIndex};
use crate::graph::set_at;

define_checker! {
    VectorClocksChecker, "vector-clocks";
    about: "vector clocks order two events exactly if one happened before the other (Fidge 1988, \
        Mattern 1989)",
    anomalies: &["missed-causality", "false-causality"],
    blind_to: "events that fail to increment the clock, unless `clocks_exact` is set",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    trace::judge_trace(record, NAME, "vector clocks", |trace| {
        let true_clocks = TrueVectorClocks::new(trace);
        let mut findings = ClockFindings::default();
        if record.assume.clocks_exact {
            check_exact_clocks(trace, &true_clocks, &mut findings);
        } else {
            // The search for false causality relies on clocks that never decrease, so it runs second.
            find_missed_causality(trace, &mut findings);
            if findings.total == 0 {
                find_false_causality(trace, &true_clocks, &mut findings);
            }
        }
        findings
    })
}

fn recorded_clock<'a>(trace: &CausalTrace<'a>, index: EventIndex) -> Option<&'a [u64]> {
    let clock = trace.event(index)?.clocks.vector.as_deref()?;
    // A vector of the wrong length counts as not recorded.
    (clock.len() == trace.by_node.len()).then_some(clock)
}

fn is_elementwise_le(left: &[u64], right: &[u64]) -> bool {
    left.iter().zip(right).all(|(left, right)| left <= right)
}

/// Compares each recorded clock with the true one, assuming that every event increments its own
/// entry by one.
fn check_exact_clocks(
    trace: &CausalTrace<'_>,
    true_clocks: &TrueVectorClocks,
    findings: &mut ClockFindings,
) {
    let mut wrong = vec![false; trace.messages.events.len()];
    for &index in &trace.order {
        let Some(clock) = recorded_clock(trace, index) else {
            continue;
        };
        findings.compared += 1;
        let true_clock = true_clocks.event_clock(index);
        let pairs = || {
            clock
                .iter()
                .zip(true_clock)
                .map(|(actual, expected)| (*actual, u64::from(*expected)))
        };
        let Some(node) = pairs().position(|(actual, expected)| actual != expected) else {
            continue;
        };
        set_at(&mut wrong, index, true);
        if has_wrong_cause(trace, &wrong, index) {
            continue;
        }
        let (actual, expected) = pairs().nth(node).unwrap_or_default();
        findings.add(|| {
            let (event, node) = (trace.event_name(index), trace.node_name(node as u32));
            let name = match actual < expected {
                true => "missed-causality",
                false => "false-causality",
            };
            let sentence = format!(
                "the vector clock at {event} counts {actual} events of {node} instead of {expected}"
            );
            let facts = vec![
                format!("The vector clock was {clock:?} after {event}."),
                format!(
                    "The number of events of each node in the causal past of {event} is {true_clock:?}."
                ),
            ];
            trace.build_anomaly(name, &[index], sentence, facts)
        });
    }
}

/// Whether a direct cause of the event has a wrong clock. Later events inherit such an error, so only
/// the event at which it first appears is reported.
fn has_wrong_cause(trace: &CausalTrace<'_>, wrong: &[bool], index: EventIndex) -> bool {
    let causes = [trace.previous_event(index), trace.send_event(index)];
    let is_wrong = |at: EventIndex| wrong.get(at as usize) == Some(&true);
    causes.into_iter().flatten().any(is_wrong)
}

/// Reports entries that decrease from a direct cause to its effect.
fn find_missed_causality(trace: &CausalTrace<'_>, findings: &mut ClockFindings) {
    for &index in &trace.order {
        let Some(clock) = recorded_clock(trace, index) else {
            continue;
        };
        for cause in [trace.previous_event(index), trace.send_event(index)] {
            let recorded = cause.and_then(|cause| Some((cause, recorded_clock(trace, cause)?)));
            let Some((cause, before)) = recorded else {
                continue;
            };
            findings.compared += 1;
            if is_elementwise_le(before, clock) {
                continue;
            }
            findings.add(|| {
                let (first, second) = (trace.event_name(cause), trace.event_name(index));
                let sentence = format!(
                    "{first} happened before {second}, but their vector clocks {before:?} and \
                     {clock:?} do not order them"
                );
                let causal_link = match trace.previous_event(index) == Some(cause) {
                    true => format!("{first} comes before {second} at the same node."),
                    false => format!("{first} sends the message that {second} receives."),
                };
                let facts = vec![
                    causal_link,
                    format!("The vector clock was {before:?} after {first}."),
                    format!("The vector clock was {clock:?} after {second}."),
                ];
                trace.build_anomaly("missed-causality", &[cause, index], sentence, facts)
            });
        }
    }
}

/// Maps each event to the next event of the same node (possibly itself) that incremented the node's
/// own entry in the vector clock.
fn next_incrementing_events(trace: &CausalTrace<'_>) -> Vec<Option<EventIndex>> {
    let mut ticks = vec![None; trace.messages.events.len()];
    for (node, indices) in trace.by_node.iter().enumerate() {
        let own_entry = |index: EventIndex| Some(*recorded_clock(trace, index)?.get(node)?);
        let mut next = None;
        for (at, &index) in indices.iter().enumerate().rev() {
            let before = at.checked_sub(1).and_then(|at| indices.get(at));
            let before = before.map_or(Some(0), |before| own_entry(*before));
            if before.is_some() && own_entry(index) > before {
                next = Some(index);
            }
            set_at(&mut ticks, index, next);
        }
    }
    ticks
}

/// Reports clocks that count an event outside their causal past.
fn find_false_causality(
    trace: &CausalTrace<'_>,
    true_clocks: &TrueVectorClocks,
    findings: &mut ClockFindings,
) {
    let ticks = next_incrementing_events(trace);
    let mut wrong = vec![false; trace.messages.events.len()];
    for &index in &trace.order {
        let (Some(clock), Some(event)) = (recorded_clock(trace, index), trace.event(index)) else {
            continue;
        };
        for (node, &count) in (0..).zip(true_clocks.event_clock(index)) {
            if node == event.node {
                continue;
            }
            // Find the first event of `node` that lies outside this event's causal past (which
            // holds the first `count` events of `node`) and that increments the node's own entry.
            // Its vector clock must not be less than or equal to this event's clock.
            let indices = trace.by_node.get(node as usize);
            let after = indices.and_then(|indices| indices.get(count as usize));
            let tick = after.and_then(|at| ticks.get(*at as usize).copied().flatten());
            let Some((tick, tick_clock)) =
                tick.and_then(|tick| Some((tick, recorded_clock(trace, tick)?)))
            else {
                continue;
            };
            findings.compared += 1;
            if !is_elementwise_le(tick_clock, clock) {
                continue;
            }
            set_at(&mut wrong, index, true);
            if has_wrong_cause(trace, &wrong, index) {
                continue;
            }
            findings.add(|| {
                let (first, second) = (trace.event_name(tick), trace.event_name(index));
                let sentence = format!(
                    "{first} did not happen before {second}, but their vector clocks {tick_clock:?} \
                     and {clock:?} order them that way"
                );
                let facts = vec![
                    format!("The vector clock was {tick_clock:?} after {first}."),
                    format!("The vector clock was {clock:?} after {second}."),
                    format!(
                        "No chain of messages leads from {first} to {second}: only the first \
                         {count} events of {} happened before {second}.",
                        trace.node_name(node)
                    ),
                ];
                trace.build_anomaly("false-causality", &[tick, index], sentence, facts)
            });
        }
    }
}
