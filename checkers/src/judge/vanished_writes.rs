//! Recognizes anomalies that exist only because a write that was never acknowledged vanished in a power
//! failure, after clients had seen it.
//!
//! These stay violations. But some stores, such as SQLite in WAL mode, have them by design, so they get a symptom
//! of their own, which users can accept without hiding the loss of an acknowledged write.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::verdict::is_liveness_checker;
use tribunal_results::verdict::symptom::SymptomDetail;
use tribunal_results::{
    Call, History, Nanos, NodeState, Outcome, Reason, RunRecord, Scalar, Validity, Verdict,
};

/// Each power failure that is examined takes two more checks of the history.
const POWER_FAILURES_MAX: usize = 25;
const EXPLANATION: &str = "No acknowledged write was lost. Clients saw a write that was never acknowledged, and a \
    power failure then took it back: the system served it before it was durable. SQLite in WAL mode does so after \
    a crash, even with `synchronous=FULL`. To accept only this, list the run's `symptom` as a known issue.";

/// The calls, by the events of their invocations.
type CallSet = FxHashSet<u64>;

/// Marks all anomalies if the history is valid up to each power failure, and also as a whole once the reads are
/// left out that may have seen an unacknowledged write before it.
pub(super) fn mark_vanished_writes(
    record: &RunRecord,
    mut verdict: Verdict,
    judge: impl Fn(&RunRecord) -> Verdict,
) -> Verdict {
    let involves_calls = verdict
        .anomalies
        .iter()
        .all(|anomaly| !anomaly.calls.is_empty());
    if verdict.validity != Validity::Invalid
        || !involves_calls
        || is_liveness_checker(&verdict.checker)
    {
        return verdict;
    }
    let validity = |history| {
        judge(&RunRecord {
            history,
            ..record.clone()
        })
        .validity
    };
    let is_suspect = |key: Option<&Scalar>| {
        let mut keys = verdict.anomalies.iter().map(|anomaly| anomaly.key.as_ref());
        key.is_none() || keys.any(|own| own.is_none() || own == key)
    };
    if is_explained(&record.history, is_suspect, validity) {
        verdict.set_symptom_of_all(&SymptomDetail::VanishedWrite);
        for anomaly in &mut verdict.anomalies {
            anomaly.edit_explanation(|facts| facts.insert(0, EXPLANATION.into()));
        }
    }
    verdict
}

fn is_explained(
    history: &History,
    is_suspect: impl Fn(Option<&Scalar>) -> bool,
    validity: impl Fn(History) -> Validity,
) -> bool {
    let without =
        |history: &History, calls: &CallSet| history.only(|call| !calls.contains(&call.event()));
    let (mut left_out, mut examined) = (CallSet::default(), 0);
    for restart in list_restarts_after_power_failures(history) {
        let mut writes = list_unacknowledged_writes(history, restart);
        writes.retain(|write| is_suspect(write.operation.key()));
        let reads = history.calls().iter().filter(|call| {
            !left_out.contains(&call.event())
                && writes
                    .iter()
                    .any(|write| may_have_seen(call, write, restart))
        });
        let reads = CallSet::from_iter(reads.map(Call::event));
        if reads.is_empty() {
            continue;
        }
        examined += 1;
        let start = cut_at(&without(history, &left_out), restart);
        let start_without_writes = without(&start, &writes.into_iter().map(Call::event).collect());
        if examined > POWER_FAILURES_MAX || validity(start) != Validity::Valid {
            return false;
        }
        let was_seen = validity(start_without_writes) == Validity::Invalid;
        if was_seen {
            left_out.extend(reads);
        }
    }
    !left_out.is_empty() && validity(without(history, &left_out)) == Validity::Valid
}

/// An aimed fault may wait long for its point, so only the restart bounds the time of a power failure.
fn list_restarts_after_power_failures(history: &History) -> Vec<Nanos> {
    let mut faults = history.fault_spans();
    faults.retain(|fault| {
        matches!(
            fault.fault_type(),
            FaultType::PowerFailure | FaultType::LoseUnsynced
        )
    });
    faults.retain(|fault| fault.skipped.is_none());
    let restarts = history.node_events().iter().filter(|(time, event)| {
        event.state == NodeState::Starting
            && faults.iter().any(|fault| {
                fault.strikes(&event.node) && (fault.from..=fault.end()).contains(time)
            })
    });
    restarts.map(|(time, _)| *time).collect()
}

fn has_ended_before(call: &Call, time: Nanos) -> bool {
    call.completed.is_some_and(|end| end.time < time)
}

/// The indeterminate updates before `time` that no acknowledged update of their object has followed by then.
fn list_unacknowledged_writes(history: &History, time: Nanos) -> Vec<&Call> {
    let calls = history.calls().iter();
    let updates = calls.filter(|call| call.invoked.time < time && !call.operation.is_read_only());
    let acknowledged = updates
        .clone()
        .filter(|call| call.is_ok() && has_ended_before(call, time));
    let latest =
        FxHashMap::from_iter(acknowledged.map(|call| (call.operation.key(), call.invoked.time)));
    let is_followed = |call: &Call| {
        (latest.get(&call.operation.key())).is_some_and(|start| has_ended_before(call, *start))
    };
    updates
        .filter(|call| call.is_info() && !is_followed(call))
        .collect()
}

/// A refused update, such as a compare-and-set, also shows the state of its object.
fn may_have_seen(call: &Call, write: &Call, time: Nanos) -> bool {
    let keys = call.operation.key().zip(write.operation.key());
    let is_refused =
        (call.outcome.reason()).is_some_and(|reason| reason.code == Reason::PRECONDITION_FAILED);
    ((call.operation.is_read_only() && call.is_ok()) || (is_refused && call.is_fail()))
        && keys.is_none_or(|(read, written)| read == written)
        && has_ended_before(call, time)
        && !has_ended_before(call, write.invoked.time)
}

/// The history as it was at `time`.
fn cut_at(history: &History, time: Nanos) -> History {
    let start = history.only(|call| call.invoked.time < time);
    start.map_calls(|call| {
        if call.is_recorded() && !has_ended_before(call, time) {
            (call.completed, call.outcome) = (None, Outcome::Info(Reason::new("open", "")));
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use tribunal_results::history::journal;

    use super::*;
    use crate::checker::Budget;

    /// Each step is a call such as `ok write 1`, or a fault that restarts the node.
    fn judge_steps(checker: &str, steps: &str) -> Verdict {
        let mut events = Vec::new();
        for (number, step) in steps.split(", ").enumerate() {
            let Some((outcome, call)) = step.split_once(' ') else {
                let fault = |kind, phase| {
                    let value = json!({ "id": number, "phase": phase, "nodes": ["n1"] });
                    json!({ "process": "nemesis", "type": kind, "f": step, "value": value })
                };
                let state = json!({ "state": "starting" });
                let start = json!({ "process": "nemesis", "node": "n1", "type": "info", "f": "node", "value": state });
                events.extend([fault("invoke", "inject"), start, fault("info", "healed")]);
                continue;
            };
            let (name, value) = call.split_once(' ').unwrap();
            let value: Json = serde_json::from_str(value).unwrap();
            let argument = ["write", "add"].contains(&name).then_some(&value);
            events.push(json!({ "process": number, "type": "invoke", "f": name, "key": "k", "value": argument }));
            events.push(json!({ "process": number, "type": outcome, "f": name, "key": "k", "value": value }));
        }
        let mut text =
            r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}"#.to_owned() + "\n";
        for (index, mut event) in events.into_iter().enumerate() {
            (event["index"], event["time"]) = (index.into(), (index + 1).into());
            text += &format!("{event}\n");
        }
        let record = RunRecord {
            history: journal::read(text.as_bytes()).unwrap().history,
            ..RunRecord::default()
        };
        super::super::judge(crate::find(checker).unwrap(), &record, Budget::default())
    }

    #[test]
    fn only_an_unacknowledged_write_that_a_power_failure_took_back_has_the_symptom() {
        const SEEN: &str = "ok write 0, ok write 1, info write 2, kill, ok read 2";
        let vanished = format!("{SEEN}, power-failure, ok read 1");
        for (steps, expected) in [
            (vanished.clone(), true),
            (format!("{SEEN}, lose-unsynced, ok read 1"), true),
            (
                format!("{vanished}, info write 3, kill, ok read 3, power-failure, ok read 1"),
                true,
            ),
            (format!("{SEEN}, kill, ok read 1"), false),
            (format!("{SEEN}, power-failure, ok read 0"), false),
            (
                format!("{SEEN}, power-failure, ok read 2, ok read 1"),
                false,
            ),
            (
                format!("{SEEN}, ok read 1, power-failure, ok read 1"),
                false,
            ),
            (
                format!("{vanished}, ok write 3, power-failure, ok read 1"),
                false,
            ),
            (vanished.replace("info write", "ok write"), false),
        ] {
            let verdict = judge_steps("linearizable", &steps);
            let is_marked = verdict.anomalies[0].symptom == Some(SymptomDetail::VanishedWrite);
            assert_eq!(is_marked, expected, "{steps}");
        }
    }

    #[test]
    fn an_element_of_a_set_can_vanish_too() {
        for checker in ["linearizable", "set-full"] {
            for (rest, expected) in [("[1]", true), ("[]", false)] {
                let steps = format!(
                    "ok add 1, info add 2, kill, ok members [1,2], power-failure, ok members {rest}"
                );
                let verdict = judge_steps(checker, &steps);
                let is_marked = verdict.anomalies[0].symptom == Some(SymptomDetail::VanishedWrite);
                assert_eq!(is_marked, expected, "{checker}: {steps}");
            }
        }
    }
}
