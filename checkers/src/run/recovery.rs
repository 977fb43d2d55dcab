//! `recovery`: after all faults, every node becomes ready, and operations are acknowledged again.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::fault::SelfExit;
use tribunal_results::{
    Anomaly, Call, History, Nanos, NodeEvent, NodeId, NodeState, OperationKind, Outcome, RunRecord,
    Verdict,
};

use super::restarts;
use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::run::evidence::availability::is_served;

earlier_names!(run::recovery);

define_checker! {
    RecoveryChecker, "recovery";
    about: "after all faults are healed, every node becomes ready and operations are acknowledged \
        (liveness)",
    anomalies: &["not-recovered", "not-serving"],
    blind_to: "whether a node that did not recover in time would recover later",
    check: check_record,
}

/// The shortest idle time that an anomaly mentions. If clients invoked nothing for this long after
/// all nodes were ready, the anomaly also says when the next operation began.
const IDLE_MENTION_MIN: Nanos = 100_000_000;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let history = &record.history;
    let late = find_late_recoveries(history, record.recovery);
    let (excused, late): (Vec<LateRecovery>, Vec<LateRecovery>) = late
        .into_iter()
        .partition(|late| late.is_caused_by_stall(history, record.recovery));
    if !late.is_empty() {
        let total = late.len() as u64;
        let anomalies = late.into_iter().map(|late| late.anomaly).collect();
        return Verdict::invalid(NAME, anomalies, total);
    }
    if let Some(first) = excused.first() {
        return Verdict::unknown(NAME, "machine-stood-still", first.describe_stall(history));
    }
    if !record.is_run {
        return Verdict::valid(NAME, "nothing to check: only a history was given");
    }
    if !history.calls().iter().any(|call| is_served(&call.outcome)) {
        return Verdict::unknown(NAME, "vacuous", "the system never answered an operation");
    }
    if last_heal_time(history).is_none() {
        let text = "the record ends before all faults were healed";
        return Verdict::unknown(NAME, "unsettled", text);
    }
    let last = last_node_states(history);
    // Nodes are still paused at the end only if the run was deliberately frozen at its first
    // violation, in which case they had no chance to recover.
    if last.values().any(|(_, state)| *state == NodeState::Paused) {
        return Verdict::valid(NAME, "nothing to check: the run was frozen before its end");
    }
    if let Some(reason) = describe_final_outage(history, &last, record.recovery) {
        return Verdict::unknown(NAME, "not-answering", reason);
    }
    let verdict = Verdict::valid(NAME, "every node was ready after all faults were healed");
    match all_ready_time(history).and_then(|from| time_to_first_answer(history, from)) {
        Some(latency) => verdict.figure("first-answer-ms", latency / 1_000_000),
        None => verdict,
    }
}

/// A node or system that did not recover in time.
struct LateRecovery {
    since: Nanos,
    /// How long the node or system was given to recover, excluding stalls of the machine that ran
    /// the test; `None` if that was not recorded.
    time_given: Option<Nanos>,
    anomaly: Anomaly,
}

impl LateRecovery {
    /// Whether the machine that ran the test is to blame for the late recovery: after subtracting
    /// the periods in which it was stalled, the system had less time than `limit`.
    fn is_caused_by_stall(&self, history: &History, limit: Option<Nanos>) -> bool {
        let until = self.anomaly.span.1;
        let stalled = history.stood_still(self.since, until);
        let waited = until.saturating_sub(self.since).saturating_sub(stalled);
        match self.time_given {
            Some(time_given) => limit.is_some_and(|limit| time_given < limit),
            None => stalled > 0 && limit.is_some_and(|limit| waited < limit),
        }
    }

    fn describe_stall(&self, history: &History) -> String {
        format!(
            "this machine stalled or was busy for {duration} while the system recovered; run the \
             test on a machine whose disk and CPU are not busy. Symptom: {symptom}",
            duration =
                explain::format_seconds(history.stood_still(self.since, self.anomaly.span.1)),
            symptom = self.anomaly.sentence,
        )
    }
}

/// Finds the nodes that did not become ready again. If all nodes did, checks instead whether the
/// system acknowledged an operation within `limit`.
fn find_late_recoveries(history: &History, limit: Option<Nanos>) -> Vec<LateRecovery> {
    let events = history.node_events();
    let healed = last_heal_time(history).flatten().unwrap_or(0);
    let late: Vec<LateRecovery> = events
        .iter()
        .filter(|(_, event)| event.state == NodeState::Unresponsive)
        .map(|(time, event)| LateRecovery {
            since: healed,
            time_given: event.had,
            anomaly: describe_not_recovered(*time, event),
        })
        .collect();
    // If a node has not recovered or has exited, the system is not expected to answer operations.
    let are_all_up = late.is_empty() && !events.iter().any(|(_, e)| e.state == NodeState::Died);
    match limit.filter(|_| are_all_up) {
        Some(limit) => find_not_serving(history, limit).into_iter().collect(),
        None => late,
    }
}

/// The time at which the last fault was healed. The result is `Some(None)` if there were no faults,
/// and `None` if a fault was never healed.
pub(super) fn last_heal_time(history: &History) -> Option<Option<Nanos>> {
    let spans = history.fault_spans();
    let injected = spans.iter().filter(|span| span.skipped.is_none());
    let healed: Option<Vec<Nanos>> = injected.map(|span| span.to).collect();
    Some(healed?.into_iter().max())
}

/// The time from which all faults were healed and all nodes ready; `None` without faults, or if one
/// was never healed.
pub(super) fn all_ready_time(history: &History) -> Option<Nanos> {
    let healed = last_heal_time(history)??;
    let ready = history
        .node_events()
        .iter()
        .filter(|(_, e)| e.state == NodeState::Ready);
    let ready = ready.map(|(time, _)| *time).max();
    Some(healed.max(ready.unwrap_or(0)))
}

/// The time from the first invocation after `from` to the first answer to such a call. Idle time
/// before that is excluded, because some workloads pause to let replicas converge.
fn time_to_first_answer(history: &History, from: Nanos) -> Option<Nanos> {
    let requests = history
        .calls()
        .iter()
        .filter(|call| call.invoked.time >= from);
    let since = requests.clone().map(|call| call.invoked.time).min()?;
    let answers = requests.filter(|call| is_served(&call.outcome));
    let first = answers
        .filter_map(|call| Some(call.completed?.time))
        .min()?;
    Some(first - since)
}

/// Whether it would indicate an outage if this call were not acknowledged. That is not so for an
/// unsupported operation, which was never sent, or for a request for a busy lock, which a crashed
/// client may still hold.
fn indicates_outage(call: &Call) -> bool {
    let Outcome::Fail(reason) = &call.outcome else {
        return true;
    };
    let tried = call.operation.kind() == OperationKind::TryAcquire;
    let is_busy = tried && (reason.code == "failed" || reason.code.starts_with("status-"));
    reason.code != "not-supported" && !is_busy
}

/// Reports a system that acknowledged no new operation within the limit, once all faults were
/// healed and all nodes were ready.
fn find_not_serving(history: &History, limit: Nanos) -> Option<LateRecovery> {
    let from = all_ready_time(history)?;
    let requests = history
        .calls()
        .iter()
        .filter(|call| call.invoked.time >= from && indicates_outage(call));
    let end = history.end().map_or(0, |end| end.time);
    let last = requests
        .clone()
        .map(|call| call.completed.map_or(end, |stamp| stamp.time));
    // The outage is measured until the end of the run, unless clients also made calls that cannot
    // indicate an outage. In that case, it is measured only until the last call that can.
    let end = match history.calls().iter().all(indicates_outage) {
        true => end,
        false => last.max().unwrap_or(end),
    };
    let since = requests.clone().map(|call| call.invoked.time).min()?;
    // Malformed responses suggest a bug in the client rather than in the system.
    let malformed = requests.clone().find_map(|call| match &call.outcome {
        Outcome::Fail(reason) | Outcome::Info(reason) if reason.code == "bad-answer" => {
            let chars = reason.text.chars();
            let text: String = chars.take(explain::ERROR_LENGTH_MAX).collect();
            Some(format!("; answers were malformed: {text}"))
        }
        _ => None,
    });
    let requests = requests.count();
    let latency = time_to_first_answer(history, from);
    let waited = latency.unwrap_or(end.saturating_sub(since));
    if waited < limit {
        return None;
    }
    let within = explain::format_seconds(limit);
    let ready = explain::format_seconds(from);
    // Mention when the next operation began only if clients did not invoke it immediately.
    let idle = match since - from < IDLE_MENTION_MIN {
        true => String::new(),
        false => format!(
            ", the next operation began at {}",
            explain::format_seconds(since)
        ),
    };
    let sentence = match latency {
        Some(_) => format!(
            "all faults were healed and all nodes ready at {ready}{idle}, but the first operation \
             was acknowledged only {delay} later (limit {within})",
            delay = explain::format_seconds(waited),
        ),
        None => format!(
            "all faults were healed and all nodes ready at {ready}{idle}, but none of {operations} \
             was acknowledged in the next {duration} (limit {within}){malformed_note}",
            operations = explain::pluralize(requests, "operation"),
            duration = explain::format_seconds(waited),
            malformed_note = malformed.unwrap_or_default(),
        ),
    };
    let anomaly = Anomaly {
        name: "not-serving".into(),
        sentence,
        key: None,
        calls: Vec::new(),
        facts: vec!["This is a liveness failure, not a wrong result.".into()],
        span: (since, since + waited),
    };
    Some(LateRecovery {
        since,
        time_given: None,
        anomaly,
    })
}

/// The last state of each node before it was shut down, with its time. Omits services that have
/// completed their work, even if their policy runs them again.
fn last_node_states(history: &History) -> BTreeMap<&NodeId, (Nanos, NodeState)> {
    let (mut last, mut completed) = (BTreeMap::new(), BTreeSet::new());
    for (time, event) in history.node_events() {
        match (SelfExit::of(event), event.state) {
            (None, NodeState::Stopped) => continue,
            (None, NodeState::Starting) => {}
            (None | Some(SelfExit::Restart), _) => {
                completed.remove(&event.node);
            }
            (Some(_), _) => {
                completed.insert(&event.node);
            }
        }
        last.insert(&event.node, (*time, event.state));
    }
    last.retain(|node, _| !completed.contains(node));
    last
}

/// Describes why the system may have been unavailable at the end of the run: a node was down, or no
/// recent operation was answered. `None` if there is no sign of that.
fn describe_final_outage(
    history: &History,
    last: &BTreeMap<&NodeId, (Nanos, NodeState)>,
    limit: Option<Nanos>,
) -> Option<String> {
    let down = last
        .iter()
        .find(|(_, (_, state))| *state != NodeState::Ready);
    if let Some((node, (time, state))) = down {
        let at = explain::format_seconds(*time);
        return Some(match state {
            NodeState::Died => {
                format!("{node} exited unexpectedly at {at}, so its recovery could not be checked")
            }
            _ => format!("{node} was not ready when the run ended (since {at})"),
        });
    }
    let calls = history.calls().iter();
    let mut healed = all_ready_time(history);
    // A restart policy can make a service ready after the last operation. That must not hide that
    // the operations before it got no answer.
    if !restarts::count_exits(history, SelfExit::is_restarted).is_empty() {
        healed = healed.min(calls.clone().map(|call| call.invoked.time).max());
    }
    let ended = |call: &Call| call.completed.map(|end| end.time);
    let answers = calls.clone().filter(|call| is_served(&call.outcome));
    let answered = answers.filter_map(ended).max();
    let since = answered.max(healed)?;
    let requests = calls.clone().filter(|call| call.invoked.time >= since);
    let failed = |call: &Call| matches!(call.outcome, Outcome::Fail(_));
    let result = match requests.clone().all(failed) {
        true => "all failed",
        false => "got no answer",
    };
    let requests = requests.count();
    let end = calls.filter_map(ended).max().unwrap_or(since);
    // Individual operations may get no answer. It indicates an outage only if none is answered for
    // as long as the recovery time limit.
    let is_long = limit.is_some_and(|limit| end.saturating_sub(since) >= limit);
    let is_silent = requests > 0 && (is_long || answered < healed);
    is_silent.then(|| {
        format!(
            "the last {operations} {result}, from {start_time} to the end at {end_time}",
            operations = explain::pluralize(requests, "operation"),
            start_time = explain::format_seconds(since),
            end_time = explain::format_seconds(end),
        )
    })
}

fn describe_not_recovered(time: u64, event: &NodeEvent) -> Anomaly {
    let detail = if event.detail.is_empty() {
        String::new()
    } else {
        format!(": {}", event.detail)
    };
    Anomaly {
        name: "not-recovered".into(),
        sentence: format!(
            "{} did not become ready again by {}, although all faults were healed{detail}",
            event.node,
            explain::format_seconds(time)
        ),
        key: None,
        calls: Vec::new(),
        facts: vec!["All faults had been healed before the time limit began.".into()],
        span: (time, time),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Checker;
    use tribunal_results::Validity;
    use tribunal_results::history::journal;

    /// A pause from 1 s to 2 s, and after that the given lines.
    fn judge(after: &str) -> Verdict {
        let pause = |index: u64, time: &str, kind: &str, phase: &str| {
            format!(
                r#"{{"index":{index},"time":{time}000000000,"process":"nemesis","type":"{kind}","f":"pause","value":{{"id":0,"phase":"{phase}","nodes":["n1"]}}}}"#
            )
        };
        let lines = [
            r#"{"format":"tribunal-history","version":1,"nodes":["n1"]}"#.to_owned(),
            pause(0, "1", "invoke", "inject"),
            pause(1, "1", "info", "injected"),
            pause(2, "2", "invoke", "heal"),
            pause(3, "2", "info", "healed"),
            after.to_owned(),
        ];
        let text = lines.join("\n") + "\n";
        let record = RunRecord {
            history: journal::read(text.as_bytes()).unwrap().history,
            recovery: Some(5_000_000_000),
            is_run: true,
            ..RunRecord::default()
        };
        RecoveryChecker.check(&record, Budget::default())
    }

    /// A read with the given invocation time, completion time and outcome type.
    fn read(invoked: u64, ended: u64, outcome: &str) -> String {
        let line = |index, time, kind: &str, rest: &str| {
            format!(
                r#"{{"index":{index},"time":{time}000000000,"process":0,"node":"n1","type":"{kind}","f":"read","key":1{rest}}}"#
            )
        };
        let rest = match outcome {
            "ok" => r#","value":null"#,
            _ => r#","error":{"code":"timeout"}"#,
        };
        [
            line(4, invoked, "invoke", ""),
            line(5, ended, outcome, rest),
        ]
        .join("\n")
    }

    #[test]
    fn a_system_that_does_not_serve_in_time_is_reported_as_not_serving() {
        for (after, expected) in [
            (read(3, 9, "info"), "none of 1 operation was acknowledged"),
            (read(3, 9, "ok"), "acknowledged only 6.000 s later"),
        ] {
            let verdict = judge(&after);
            assert_eq!(verdict.validity, Validity::Invalid, "{after}");
            let anomaly = &verdict.anomalies[0];
            assert_eq!(anomaly.name, "not-serving");
            assert!(anomaly.sentence.contains(expected), "{}", anomaly.sentence);
        }
    }

    #[test]
    fn idle_time_is_not_a_failure() {
        let verdict = judge(&read(20, 21, "ok"));
        assert_eq!(verdict.validity, Validity::Valid, "{}", verdict.summary);
        assert_eq!(verdict.figures["first-answer-ms"], 1_000);
    }

    #[test]
    fn stalls_of_the_machine_do_not_count_against_the_system() {
        let of_machine = |index: u64, time: u64, seconds: u64| {
            format!(
                r#"{{"index":{index},"time":{time}000000000,"process":"nemesis","type":"info","f":"machine","value":{{"what":"disk","lasted":{seconds}000000000}}}}"#
            )
        };
        let unresponsive = r#"{"index":5,"time":9000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"unresponsive","pid":7}}"#;
        // The fault was healed long before the wait began, so only the recorded time counts.
        let had = |seconds: u64| {
            let had = format!("\"pid\":7,\"had\":{seconds}000000000");
            format!(
                "{}\n{}",
                of_machine(4, 8, 1),
                unresponsive.replace("\"pid\":7", &had)
            )
        };
        // Healed at 2 s with a limit of 5 s, and awaited until 9 s, of which 1 s or 3 s were a stall.
        let not_recovered = |stalled| format!("{}\n{unresponsive}", of_machine(4, 8, stalled));
        // Invoked at 3 s, without an answer until 12 s.
        let read = read(3, 12, "info");
        let (invocation, ended) = read.split_once('\n').unwrap();
        let ended = ended.replace("\"index\":5", "\"index\":6");
        let not_serving =
            |stalled| format!("{invocation}\n{}\n{ended}", of_machine(5, 11, stalled));
        for (after, validity) in [
            (not_recovered(1), Validity::Invalid),
            (not_recovered(3), Validity::Unknown),
            (had(4), Validity::Unknown),
            (had(5), Validity::Invalid),
            (not_serving(3), Validity::Invalid),
            (not_serving(6), Validity::Unknown),
        ] {
            let verdict = judge(&after);
            assert_eq!(verdict.validity, validity, "{}", verdict.summary);
            let code = verdict.unknown.map(|reason| reason.code);
            let is_stalled = validity == Validity::Unknown;
            assert_eq!(code, is_stalled.then(|| "machine-stood-still".into()));
        }
    }

    #[test]
    fn a_dead_node_or_a_final_outage_makes_the_verdict_unknown() {
        let renumbered = |line: &str, by: u64| {
            let index = |n: u64| format!("\"index\":{n},");
            line.replace(&index(5), &index(5 + by))
                .replace(&index(4), &index(4 + by))
        };
        let node = |state: &str| {
            format!(
                r#"{{"index":6,"time":5000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{{"state":"{state}"}}}}"#
            )
        };
        let late_restart = r#"{"index":8,"time":8000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"stopped","detail":"will restart: exit code 1"}}
{"index":9,"time":9000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready"}}"#;
        let served = read(3, 4, "ok");
        let last = |by, ended| {
            renumbered(&read(6, ended, "info"), by).replace("\"process\":0", "\"process\":1")
        };
        for (after, code) in [
            (
                format!("{served}\n{}\n{}", node("died"), last(3, 7)),
                Some("not-answering"),
            ),
            (
                format!("{served}\n{}", node("starting")),
                Some("not-answering"),
            ),
            (format!("{served}\n{}", last(2, 12)), Some("not-answering")),
            (
                format!("{served}\n{}\n{late_restart}", last(2, 7)),
                Some("not-answering"),
            ),
            // A single operation without an answer is not an outage.
            (format!("{served}\n{}", last(2, 7)), None),
        ] {
            let verdict = judge(&after);
            let found = verdict.unknown.map(|reason| reason.code);
            assert_eq!(found.as_deref(), code, "{}", verdict.summary);
        }
    }

    #[test]
    fn a_busy_lock_or_an_unsupported_operation_is_not_an_outage() {
        let judge_refusal = |f: &str, code: &str| {
            let read = read(3, 12, "fail").replace("timeout", code);
            judge(&read.replace("\"read\"", &format!("\"{f}\"")))
        };
        for (f, code, validity) in [
            ("request", "not-supported", Validity::Unknown),
            ("try-acquire", "status-409", Validity::Unknown),
            ("try-acquire", "failed", Validity::Unknown),
            ("try-acquire", "no-connection", Validity::Invalid),
            ("request", "failed", Validity::Invalid),
        ] {
            let verdict = judge_refusal(f, code);
            assert_eq!(verdict.validity, validity, "{f} {code}: {verdict:?}");
        }
    }

    #[test]
    fn a_timely_answer_or_a_short_wait_is_not_a_violation() {
        use Validity::{Unknown, Valid};
        for (after, validity) in [
            (read(3, 4, "ok"), Valid),
            (read(3, 6, "info"), Unknown),
            (r#"{"index":4,"time":60000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"stopped"}}"#.to_owned(), Unknown),
            // The node was restarted, so the limit starts when it is ready.
            (r#"{"index":4,"time":6000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready"}}"#.to_owned()
                + "\n" + &read(7, 10, "ok").replace("\"index\":5", "\"index\":6").replace("\"index\":4", "\"index\":5"), Valid),
        ] {
            assert_eq!(judge(&after).validity, validity, "{after}");
        }
    }
}
