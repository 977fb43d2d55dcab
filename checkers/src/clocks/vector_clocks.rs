//! `vector-clocks`: vector clocks order two events exactly if one happened before the other.
//!
//! The checker computes the true clocks. If every event increments its clock (`clocks_exact`), the
//! recorded clocks must equal them. Otherwise it checks two rules. No entry may decrease from a
//! direct cause to its effect, and so along every chain (*missed causality*). And no clock may
//! count an event of another node that is not in its causal past (*false causality*). For the
//! second rule, the first such event that incremented the node's own entry is enough, since clocks
//! never decrease.

use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, define_checker};
use crate::clocks::trace::causes::TrueVectorClocks;
use crate::clocks::trace::{self, CausalTrace, ClockFindings, EventIndex};

earlier_names!(clocks::vector_clocks);

define_checker! {
    VectorClocksChecker, "vector-clocks";
    about: "vector clocks order two events exactly if one happened before the other (Fidge 1988, \
        Mattern 1989)",
    anomalies: &["missed-causality", "false-causality"],
    blind_to: "events that should have incremented the clock but did not, unless clocks are assumed to \
        be exact",
    check: check_record,
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    trace::judge(record, NAME, "vector clocks", |trace| {
        let causes = TrueVectorClocks::new(trace);
        let mut findings = ClockFindings::default();
        if record.assume.clocks_exact {
            exact(trace, &causes, &mut findings);
        } else {
            missed(trace, &mut findings);
            if findings.total == 0 {
                find_false_causality(trace, &causes, &mut findings);
            }
        }
        findings
    })
}

fn vector<'a>(trace: &CausalTrace<'a>, place: EventIndex) -> Option<&'a [u64]> {
    let vector = trace.event(place)?.clocks.vector.as_deref()?;
    (vector.len() == trace.by_node.len()).then_some(vector)
}

fn at_most(left: &[u64], right: &[u64]) -> bool {
    left.iter().zip(right).all(|(left, right)| left <= right)
}

/// Every event increments its own entry by one, so the recorded clock must equal the true one.
/// Errors that follow from an earlier wrong clock are not reported.
fn exact(trace: &CausalTrace<'_>, causes: &TrueVectorClocks, findings: &mut ClockFindings) {
    let mut wrong = vec![false; trace.messages.events.len()];
    for &place in &trace.order {
        let Some(clock) = vector(trace, place) else {
            continue;
        };
        findings.compared += 1;
        let truth = causes.of(place);
        let pairs = || {
            clock
                .iter()
                .zip(truth)
                .map(|(is, due)| (*is, u64::from(*due)))
        };
        let Some(node) = pairs().position(|(is, due)| is != due) else {
            continue;
        };
        if let Some(wrong) = wrong.get_mut(place as usize) {
            *wrong = true;
        }
        let before = [trace.previous(place), trace.sending(place)];
        let known = |at: EventIndex| wrong.get(at as usize) == Some(&true);
        if before.into_iter().flatten().any(known) {
            continue;
        }
        let (is, due) = pairs().nth(node).unwrap_or_default();
        findings.add(|| {
            let (event, node) = (trace.name(place), trace.node(node as u32));
            let name = match is < due {
                true => "missed-causality",
                false => "false-causality",
            };
            let sentence = format!(
                "the vector clock at {event} counts {is} events of {node} instead of {due}"
            );
            let facts = vec![
                format!("The vector clock was {clock:?} after {event}."),
                format!(
                    "The number of events of each node in the causal past of {event} is {truth:?}."
                ),
            ];
            trace.anomaly(name, &[place], sentence, facts)
        });
    }
}

/// An entry decreases from a direct cause to its effect.
fn missed(trace: &CausalTrace<'_>, findings: &mut ClockFindings) {
    for &place in &trace.order {
        let Some(clock) = vector(trace, place) else {
            continue;
        };
        for cause in [trace.previous(place), trace.sending(place)] {
            let known = cause.and_then(|cause| Some((cause, vector(trace, cause)?)));
            let Some((cause, before)) = known else {
                continue;
            };
            findings.compared += 1;
            if at_most(before, clock) {
                continue;
            }
            findings.add(|| {
                let (first, second) = (trace.name(cause), trace.name(place));
                let sentence = format!(
                    "{first} happened before {second}, but their vector clocks {before:?} and \
                     {clock:?} do not show it"
                );
                let why = match trace.previous(place) == Some(cause) {
                    true => format!("{first} comes before {second} at the same node."),
                    false => format!("{first} sends the message that {second} receives."),
                };
                let facts = vec![
                    why,
                    format!("The vector clock was {before:?} after {first}."),
                    format!("The vector clock was {clock:?} after {second}."),
                ];
                trace.anomaly("missed-causality", &[cause, place], sentence, facts)
            });
        }
    }
}

/// For each event, the first one at its node, from it on, that incremented the node's own entry.
fn ticks(trace: &CausalTrace<'_>) -> Vec<Option<EventIndex>> {
    let mut ticks = vec![None; trace.messages.events.len()];
    for (node, places) in trace.by_node.iter().enumerate() {
        let own = |place: EventIndex| Some(*vector(trace, place)?.get(node)?);
        let mut next = None;
        for (at, &place) in places.iter().enumerate().rev() {
            let before = at.checked_sub(1).and_then(|at| places.get(at));
            let before = before.map_or(Some(0), |before| own(*before));
            if before.is_some() && own(place) > before {
                next = Some(place);
            }
            if let Some(slot) = ticks.get_mut(place as usize) {
                *slot = next;
            }
        }
    }
    ticks
}

/// A clock counts an event that did not happen before its own.
fn find_false_causality(
    trace: &CausalTrace<'_>,
    causes: &TrueVectorClocks,
    findings: &mut ClockFindings,
) {
    let ticks = ticks(trace);
    let mut wrong = vec![false; trace.messages.events.len()];
    for &place in &trace.order {
        let (Some(clock), Some(event)) = (vector(trace, place), trace.event(place)) else {
            continue;
        };
        for (node, &count) in (0..).zip(causes.of(place)) {
            if node == event.node {
                continue;
            }
            let places = trace.by_node.get(node as usize);
            let after = places.and_then(|places| places.get(count as usize));
            let tick = after.and_then(|at| ticks.get(*at as usize).copied().flatten());
            let Some((tick, ticked)) = tick.and_then(|tick| Some((tick, vector(trace, tick)?)))
            else {
                continue;
            };
            findings.compared += 1;
            if !at_most(ticked, clock) {
                continue;
            }
            if let Some(wrong) = wrong.get_mut(place as usize) {
                *wrong = true;
            }
            let before = [trace.previous(place), trace.sending(place)];
            let known = |at: EventIndex| wrong.get(at as usize) == Some(&true);
            if before.into_iter().flatten().any(known) {
                continue;
            }
            findings.add(|| {
                let (first, second) = (trace.name(tick), trace.name(place));
                let sentence = format!(
                    "{first} did not happen before {second}, but their vector clocks {ticked:?} \
                     and {clock:?} claim it"
                );
                let facts = vec![
                    format!("The vector clock was {ticked:?} after {first}."),
                    format!("The vector clock was {clock:?} after {second}."),
                    format!(
                        "No chain of messages leads from {first} to {second}: only the first \
                         {count} events of {} happened before.",
                        trace.node(node)
                    ),
                ];
                trace.anomaly("false-causality", &[tick, place], sentence, facts)
            });
        }
    }
}
