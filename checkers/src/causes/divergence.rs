//! Tells diverged replicas from a single wrong read, which is all that a minimal anomaly shows.

use std::collections::BTreeMap;

use tribunal_results::history::timeline::{Disturbances, Periods};
use tribunal_results::history::times::DISAGREEMENT_MIN;
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{Call, History, Nanos, OperationKind, Verdict};

use crate::consistency::replicas::agree::describe_difference;
use crate::consistency::replicas::settle::settle_time;
use crate::consistency::replicas::{ReplicaObservation, ReplicatedObject, group_by_object};
use crate::findings::explain::{elide_middle, end_time, format_seconds};

/// The last reads of an object at one node, which all returned the same state.
struct ReadStreak<'a> {
    state: &'a ReplicaObservation<'a>,
    first_return: Nanos,
    last_invocation: Nanos,
}

/// Begins the description of each wrong read by saying that the replicas diverged on its key, if
/// they did.
pub(super) fn lead_with_divergence(history: &History, verdict: &mut Verdict) {
    let is_wrong_read = |anomaly: &ProvenAnomaly| {
        let mut calls = anomaly
            .calls
            .iter()
            .filter_map(|&event| history.call_at(event));
        anomaly.name != "diverged" && calls.any(is_read)
    };
    if !verdict.anomalies.iter().any(is_wrong_read) {
        return;
    }
    let disturbances = Disturbances::of(history).all;
    let diverged: Vec<_> = group_by_object(history)
        .iter()
        .filter_map(|object| Some((object.key, describe_divergence(object, &disturbances)?)))
        .collect();
    for (position, anomaly) in verdict.anomalies.iter_mut().enumerate() {
        if !is_wrong_read(anomaly) {
            continue;
        }
        let mut divergence = diverged
            .iter()
            .find(|(key, _)| Some(*key) == anomaly.key.as_ref());
        // The first anomaly is the headline of the verdict. If its own key has not diverged,
        // perhaps because a later write repaired it, it mentions another key that has.
        if position == 0 {
            divergence = divergence.or(diverged.first());
        }
        let Some((key, fact)) = divergence else {
            continue;
        };
        // The original sentence stays whole, because known issues may match a part of it.
        let sentence = format!("replicas diverged on {key}; {}", anomaly.sentence);
        if verdict.summary == anomaly.sentence {
            verdict.summary.clone_from(&sentence);
        }
        anomaly.sentence = sentence;
        anomaly.edit_explanation(|facts| facts.insert(0, fact.clone()));
    }
}

fn is_read(call: &Call) -> bool {
    use OperationKind::{Count, Elements, Members, Read};
    call.is_ok() && matches!(call.operation.kind(), Read | Members | Count | Elements)
}

/// Describes two nodes that returned different states up to their last reads. Their streaks must
/// overlap, because an indeterminate update may take effect between any two reads.
fn describe_divergence(object: &ReplicatedObject<'_>, disturbances: &Periods) -> Option<String> {
    let updated = settle_time(object, 0, 0)?;
    let mut streaks: BTreeMap<&str, ReadStreak<'_>> = BTreeMap::new();
    for (call, state) in object
        .reads
        .iter()
        .filter(|(call, _)| call.invoked.time > updated)
    {
        let node = call.node.as_deref()?;
        let continued = streaks.get(node).filter(|streak| streak.state == state);
        let streak = ReadStreak {
            state,
            first_return: continued.map_or_else(|| end_time(call), |streak| streak.first_return),
            last_invocation: call.invoked.time,
        };
        streaks.insert(node, streak);
    }
    let mut pairs = streaks
        .iter()
        .flat_map(|left| streaks.iter().map(move |right| (left, right)));
    pairs.find_map(|((left_node, left), (right_node, right))| {
        let from = left.first_return.max(right.first_return);
        let to = left.last_invocation.min(right.last_invocation);
        (left.state != right.state && disturbances.longest_calm(from, to) >= DISAGREEMENT_MIN).then(|| {
            let (left, right) = describe_difference(left.state, right.state);
            let (left, right) = (elide_middle(left), elide_middle(right));
            let (key, from, to) = (object.key, format_seconds(from), format_seconds(to));
            format!(
                "Nodes disagreed on {key} from {from} to their last reads at {to}, after its last \
                 update and even without faults: {left_node} {left}, but {right_node} {right}."
            )
        })
    })
}
