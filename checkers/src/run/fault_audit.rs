//! Checks that faults did what the record says: a killed or paused node answers nothing new, and a cut
//! link delivers nothing.
//!
//! It goes by the traffic that the fabric saw, since a client may talk to other nodes than its own.

use tribunal_results::history::fault::{ObservedTraffic, UntrackedExit};
use tribunal_results::{FaultEvent, FaultPhase, History, Nanos, NodeId, NodeState};

use crate::findings::explain::{format_seconds, pluralize};

/// Each of the fabric's two threads may be in the middle of a delivery when a link is cut.
const DELIVERIES_IN_PROGRESS_MAX: u64 = 2;

/// Describes where the record of faults and nodes is wrong. No verdict on such a history can be trusted.
pub fn find_contradiction(history: &History) -> Option<String> {
    let untracked = history.node_events().iter().find_map(|(time, event)| {
        let (exit, time) = (UntrackedExit::of(event)?, format_seconds(*time));
        Some(format!("{} ended at {time}, but {exit}", event.node))
    });
    untracked.or_else(|| find_contradicted_fault(history))
}

fn find_contradicted_fault(history: &History) -> Option<String> {
    let contradictions = history.fault_events().filter_map(|(_, heal)| {
        let traffic = ObservedTraffic::from_event(heal)?;
        let answers = traffic.answers_while_down.first_key_value();
        let mut cuts = traffic.deliveries_while_cut.iter();
        let leak = cuts.find(|(_, count)| **count > DELIVERIES_IN_PROGRESS_MAX);
        let (is_culprit, text) = match (leak, answers) {
            (Some((link, count)), _) => (true, describe_deliveries(link, *count)),
            (_, Some((node, count))) => (
                has_taken_down(history, heal, node),
                describe_answers(node, *count),
            ),
            (None, None) => return None,
        };
        Some((is_culprit, heal, text))
    });
    // A fault that overlaps with a node's outage observes the same answers.
    let (_, fault, text) = contradictions.min_by_key(|(is_culprit, ..)| !is_culprit)?;
    Some(format!(
        "the fault `{}` at {} did not do what the record says: {text}",
        fault.description(),
        format_seconds(phase_time(history, fault, FaultPhase::Inject))
    ))
}

fn describe_deliveries(link: &str, count: u64) -> String {
    format!("the cut link {link} delivered data {count} times; please report this bug")
}

fn describe_answers(node: &str, count: u64) -> String {
    format!(
        "{node} answered at least {} while it was killed or paused; faults reach only the processes that \
         the node's command starts, not those of a service manager or a container engine",
        pluralize(count as usize, "request")
    )
}

fn phase_time(history: &History, fault: &FaultEvent, phase: FaultPhase) -> Nanos {
    let mut events = history.fault_events();
    let event = events.find(|(_, event)| (event.id, event.phase) == (fault.id, phase));
    event.map_or(0, |(time, _)| time)
}

fn has_taken_down(history: &History, fault: &FaultEvent, node: &NodeId) -> bool {
    let [from, to] =
        [FaultPhase::Inject, FaultPhase::Heal].map(|it| phase_time(history, fault, it));
    fault.links.is_empty()
        && history.node_events().iter().any(|(time, event)| {
            let is_down = matches!(event.state, NodeState::Killed | NodeState::Paused);
            is_down && event.node == *node && (from..=to).contains(time)
        })
}
