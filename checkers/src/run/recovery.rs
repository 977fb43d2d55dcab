//! `recovery`: after all faults, every node becomes ready, and operations are acknowledged again.

use std::collections::BTreeMap;

use tribunal_results::{
    Anomaly, Call, History, Nanos, NodeEvent, NodeId, NodeState, OperationKind, Outcome, RunRecord,
    Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::run::evidence::recovery::is_answer;

earlier_names!(run::recovery);

define_checker! {
    RecoveryChecker, "recovery";
    about: "after all faults are healed, every node becomes ready and operations are acknowledged \
        (liveness)",
    anomalies: &["not-recovered", "not-serving"],
    blind_to: "whether a node that did not recover in time would recover later",
    check: check_record,
}

/// Clients that ask nothing for so long are mentioned.
const IDLE_TOLD: Nanos = 100_000_000;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let history = &record.history;
    let late = late(history, record.recovery);
    let (excused, late): (Vec<LateRecovery>, Vec<LateRecovery>) = late
        .into_iter()
        .partition(|late| late.is_excused(history, record.recovery));
    if !late.is_empty() {
        let total = late.len() as u64;
        let anomalies = late.into_iter().map(|late| late.anomaly).collect();
        return Verdict::invalid(NAME, anomalies, total);
    }
    if let Some(first) = excused.first() {
        return Verdict::unknown(NAME, "machine-stood-still", first.excuse(history));
    }
    if !record.is_run {
        return Verdict::valid(NAME, "nothing to check: only a history was given");
    }
    if !history.calls().iter().any(|call| is_answer(&call.outcome)) {
        return Verdict::unknown(NAME, "vacuous", "the system never answered an operation");
    }
    if healed(history).is_none() {
        let text = "the record ends before all faults were healed";
        return Verdict::unknown(NAME, "unsettled", text);
    }
    let last = last_states(history);
    // Only a run that was frozen at its first contradiction leaves nodes paused.
    if last.values().any(|(_, state)| *state == NodeState::Paused) {
        return Verdict::valid(NAME, "nothing to check: the run was frozen before its end");
    }
    if let Some(why) = lifeless(history, &last, record.recovery) {
        return Verdict::unknown(NAME, "not-answering", why);
    }
    let verdict = Verdict::valid(NAME, "every node was ready after all faults were healed");
    match whole(history).and_then(|from| first_answer(history, from)) {
        Some(took) => verdict.figure("first-answer-ms", took / 1_000_000),
        None => verdict,
    }
}

/// A node or system that did not recover in time.
struct LateRecovery {
    since: Nanos,
    /// How much time it had, without the time in which this machine stalled, if that was recorded.
    had: Option<Nanos>,
    anomaly: Anomaly,
}

impl LateRecovery {
    /// Whether this machine is to blame: without its stalls, the system had less than its time.
    fn is_excused(&self, history: &History, bound: Option<Nanos>) -> bool {
        let until = self.anomaly.span.1;
        let still = history.stood_still(self.since, until);
        let waited = until.saturating_sub(self.since).saturating_sub(still);
        match self.had {
            Some(had) => bound.is_some_and(|bound| had < bound),
            None => still > 0 && bound.is_some_and(|bound| waited < bound),
        }
    }

    fn excuse(&self, history: &History) -> String {
        format!(
            "this machine stalled or was busy for {} while the system recovered; run the test on a machine \
             whose disk and CPU are not busy. Seen: {}",
            explain::seconds(history.stood_still(self.since, self.anomaly.span.1)),
            self.anomaly.sentence
        )
    }
}

/// The nodes that did not become ready again, or else whether operations were not acknowledged.
fn late(history: &History, bound: Option<Nanos>) -> Vec<LateRecovery> {
    let events = history.node_events();
    let healed = healed(history).flatten().unwrap_or(0);
    let late: Vec<LateRecovery> = events
        .iter()
        .filter(|(_, event)| event.state == NodeState::Unresponsive)
        .map(|(time, event)| LateRecovery {
            since: healed,
            had: event.had,
            anomaly: not_recovered(*time, event),
        })
        .collect();
    // If a node is missing, this is to be expected.
    let all_there = late.is_empty() && !events.iter().any(|(_, e)| e.state == NodeState::Died);
    match bound.filter(|_| all_there) {
        Some(bound) => not_serving(history, bound).into_iter().collect(),
        None => late,
    }
}

/// When the last fault was healed, if there were any; `None` if one was never healed.
pub(super) fn healed(history: &History) -> Option<Option<Nanos>> {
    let spans = history.fault_spans();
    let installed = spans.iter().filter(|span| span.skipped.is_none());
    let healed: Option<Vec<Nanos>> = installed.map(|span| span.to).collect();
    Some(healed?.into_iter().max())
}

/// From when on all faults were healed and all nodes ready; `None` without faults, or if never.
pub(super) fn whole(history: &History) -> Option<Nanos> {
    let healed = healed(history)??;
    let ready = history
        .node_events()
        .iter()
        .filter(|(_, e)| e.state == NodeState::Ready);
    let ready = ready.map(|(time, _)| *time).max();
    Some(healed.max(ready.unwrap_or(0)))
}

/// How long it took from the first operation that was invoked after `from` until one of them was
/// answered. Before that, nobody asked: some workloads give replicas time to agree.
fn first_answer(history: &History, from: Nanos) -> Option<Nanos> {
    let asked = history
        .calls()
        .iter()
        .filter(|call| call.invoked.time >= from);
    let since = asked.clone().map(|call| call.invoked.time).min()?;
    let answers = asked.filter(|call| is_answer(&call.outcome));
    let first = answers
        .filter_map(|call| Some(call.completed?.time))
        .min()?;
    Some(first - since)
}

/// Whether a call without an answer shows that the system does not serve. One that the client does
/// not support was never sent, and a lock that is not free may be held by a client that is gone.
fn is_telling(call: &Call) -> bool {
    let Outcome::Fail(reason) = &call.outcome else {
        return true;
    };
    let tried = call.operation.kind() == OperationKind::TryAcquire;
    let taken = tried && (reason.code == "failed" || reason.code.starts_with("status-"));
    reason.code != "not-supported" && !taken
}

/// No operation that was invoked after all faults were healed was acknowledged within the limit,
/// which begins when all nodes are ready.
fn not_serving(history: &History, bound: Nanos) -> Option<LateRecovery> {
    let from = whole(history)?;
    let asked = history
        .calls()
        .iter()
        .filter(|call| call.invoked.time >= from && is_telling(call));
    let end = history.end().map_or(0, |end| end.time);
    let last = asked
        .clone()
        .map(|call| call.completed.map_or(end, |stamp| stamp.time));
    let end = match history.calls().iter().all(is_telling) {
        true => end,
        false => last.max().unwrap_or(end),
    };
    let since = asked.clone().map(|call| call.invoked.time).min()?;
    // Such answers point to the client rather than to the system.
    let malformed = asked.clone().find_map(|call| match &call.outcome {
        Outcome::Fail(reason) | Outcome::Info(reason) if reason.code == "bad-answer" => {
            let text: String = reason
                .text
                .chars()
                .take(explain::ERROR_LENGTH_MAX)
                .collect();
            Some(format!("; answers were malformed: {text}"))
        }
        _ => None,
    });
    let asked = asked.count();
    let took = first_answer(history, from);
    let waited = took.unwrap_or(end.saturating_sub(since));
    if waited < bound {
        return None;
    }
    let (within, ready) = (explain::seconds(bound), explain::seconds(from));
    // Operations that begin at once are the rule.
    let idle = match since - from < IDLE_TOLD {
        true => String::new(),
        false => format!(", the next operation began at {}", explain::seconds(since)),
    };
    let sentence = match took {
        Some(_) => format!(
            "all faults were healed and all nodes ready at {ready}{idle}, but the first operation was \
             acknowledged only {} later (limit {within})",
            explain::seconds(waited)
        ),
        None => format!(
            "all faults were healed and all nodes ready at {ready}{idle}, but none of {} was \
             acknowledged in the next {} (limit {within}){}",
            explain::count(asked, "operation"),
            explain::seconds(waited),
            malformed.unwrap_or_default()
        ),
    };
    let anomaly = Anomaly {
        name: "not-serving".into(),
        sentence,
        key: None,
        calls: Vec::new(),
        facts: vec!["Other checkers judge whether answers were correct.".into()],
        span: (since, since + waited),
    };
    Some(LateRecovery {
        since,
        had: None,
        anomaly,
    })
}

/// The last state of each node before it was shut down, and since when.
fn last_states(history: &History) -> BTreeMap<&NodeId, (Nanos, NodeState)> {
    let events = history.node_events().iter();
    let before = events.filter(|(_, event)| event.state != NodeState::Stopped);
    before
        .map(|(time, event)| (&event.node, (*time, event.state)))
        .collect()
}

/// Why the system may not have been alive at the end: a node, or every operation, failed.
fn lifeless(
    history: &History,
    last: &BTreeMap<&NodeId, (Nanos, NodeState)>,
    bound: Option<Nanos>,
) -> Option<String> {
    let gone = last
        .iter()
        .find(|(_, (_, state))| *state != NodeState::Ready);
    if let Some((node, (time, state))) = gone {
        let at = explain::seconds(*time);
        return Some(match state {
            NodeState::Died => {
                format!("{node} ended by itself at {at}, so its recovery could not be checked")
            }
            _ => format!("{node} was not ready when the run ended (since {at})"),
        });
    }
    let healed = whole(history);
    let calls = history.calls().iter();
    let ended = |call: &Call| call.completed.map(|end| end.time);
    let answers = calls.clone().filter(|call| is_answer(&call.outcome));
    let answered = answers.filter_map(ended).max();
    let since = answered.max(healed)?;
    let asked = calls.clone().filter(|call| call.invoked.time >= since);
    let failed = |call: &Call| matches!(call.outcome, Outcome::Fail(_));
    let how = match asked.clone().all(failed) {
        true => "all failed",
        false => "got no answer",
    };
    let asked = asked.count();
    let end = calls.filter_map(ended).max().unwrap_or(since);
    // Single operations may end without an answer, but not all of them for this long.
    let is_long = bound.is_some_and(|bound| end.saturating_sub(since) >= bound);
    let is_silent = asked > 0 && (is_long || answered < healed);
    is_silent.then(|| {
        format!(
            "the last {} {how}, from {} to the end at {}",
            explain::count(asked, "operation"),
            explain::seconds(since),
            explain::seconds(end)
        )
    })
}

fn not_recovered(time: u64, event: &NodeEvent) -> Anomaly {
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
            explain::seconds(time)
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
    use tribunal_results::{Validity, journal};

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

    /// A read asked at one time and ended so at another.
    fn read(asked: u64, ended: u64, how: &str) -> String {
        let line = |index, time, kind: &str, rest: &str| {
            format!(
                r#"{{"index":{index},"time":{time}000000000,"process":0,"node":"n1","type":"{kind}","f":"read","key":1{rest}}}"#
            )
        };
        let rest = match how {
            "ok" => r#","value":null"#,
            _ => r#","error":{"code":"timeout"}"#,
        };
        [line(4, asked, "invoke", ""), line(5, ended, how, rest)].join("\n")
    }

    #[test]
    fn who_does_not_serve_within_the_bound_is_a_liveness_failure_with_its_own_name() {
        for (after, words) in [
            (read(3, 9, "info"), "none of 1 operation was acknowledged"),
            (read(3, 9, "ok"), "acknowledged only 6.000 s later"),
        ] {
            let verdict = judge(&after);
            assert_eq!(verdict.validity, Validity::Invalid, "{after}");
            let anomaly = &verdict.anomalies[0];
            assert_eq!(anomaly.name, "not-serving");
            assert!(anomaly.sentence.contains(words), "{}", anomaly.sentence);
        }
    }

    #[test]
    fn time_in_which_nobody_asks_is_no_failure() {
        let verdict = judge(&read(20, 21, "ok"));
        assert_eq!(verdict.validity, Validity::Valid, "{}", verdict.summary);
        assert_eq!(verdict.figures["first-answer-ms"], 1_000);
    }

    #[test]
    fn nobody_is_blamed_for_the_time_in_which_the_machine_stood_still() {
        let of_machine = |index: u64, time: u64, seconds: u64| {
            format!(
                r#"{{"index":{index},"time":{time}000000000,"process":"nemesis","type":"info","f":"machine","value":{{"what":"disk","lasted":{seconds}000000000}}}}"#
            )
        };
        let gone = r#"{"index":5,"time":9000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"unresponsive","pid":7}}"#;
        // It was healed long before it was waited for, and had no more than this.
        let had = |seconds: u64| {
            let had = format!("\"pid\":7,\"had\":{seconds}000000000");
            format!(
                "{}\n{}",
                of_machine(4, 8, 1),
                gone.replace("\"pid\":7", &had)
            )
        };
        // Healed at 2 s, with 5 s to come back: waited for until 9 s, but for 1 s or 3 s in vain.
        let not_recovered = |still| format!("{}\n{gone}", of_machine(4, 8, still));
        // Asked from 3 s on, without an answer until 12 s.
        let read = read(3, 12, "info");
        let (asked, ended) = read.split_once('\n').unwrap();
        let ended = ended.replace("\"index\":5", "\"index\":6");
        let not_serving = |still| format!("{asked}\n{}\n{ended}", of_machine(5, 11, still));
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
            let stood_still = validity == Validity::Unknown;
            assert_eq!(code, stood_still.then(|| "machine-stood-still".into()));
        }
    }

    #[test]
    fn nobody_is_called_live_who_had_ended_or_did_not_answer_in_the_end() {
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
            // One that ends without an answer is no silence.
            (format!("{served}\n{}", last(2, 7)), None),
        ] {
            let verdict = judge(&after);
            let found = verdict.unknown.map(|reason| reason.code);
            assert_eq!(found.as_deref(), code, "{}", verdict.summary);
        }
    }

    #[test]
    fn a_lock_that_stays_taken_and_operations_that_are_not_supported_are_no_silence() {
        let asked = |f: &str, code: &str| {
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
            let verdict = asked(f, code);
            assert_eq!(verdict.validity, validity, "{f} {code}: {verdict:?}");
        }
    }

    #[test]
    fn who_serves_in_time_or_was_not_asked_so_long_is_not_accused() {
        use Validity::{Unknown, Valid};
        for (after, validity) in [
            (read(3, 4, "ok"), Valid),
            (read(3, 6, "info"), Unknown),
            (r#"{"index":4,"time":60000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"stopped"}}"#.to_owned(), Unknown),
            // It was restarted, and its time counts from when it was ready.
            (r#"{"index":4,"time":6000000000,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"ready"}}"#.to_owned()
                + "\n" + &read(7, 10, "ok").replace("\"index\":5", "\"index\":6").replace("\"index\":4", "\"index\":5"), Valid),
        ] {
            assert_eq!(judge(&after).validity, validity, "{after}");
        }
    }
}
