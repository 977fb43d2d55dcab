//! `errors`: no call ends in an error outside faults. Without this checker, such errors are a gap, as
//! are calls that were never sent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::suspensions::{MACHINE_STALLED, Suspensions};
use tribunal_results::history::timeline::{Disturbances, LeaderClaims};
use tribunal_results::history::times::{DEFAULT_RECOVERY, LEADER_REPORT_DELAY};
use tribunal_results::operation::client_failure::ClientFailure;
use tribunal_results::operation::test_command::TestCommand;
use tribunal_results::text::{clip, join, list_first};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Anomaly, Call, History, Nanos, OperationKind, Reason, RunRecord, Verdict};

use super::error_words::{ErrorWords, names_mistake};
use crate::checker::{Budget, define_checker};
use crate::findings::explain::{format_seconds, pluralize};

define_checker! {
    ErrorsChecker, "errors";
    about: "no call ends in an error outside faults",
    anomalies: &[UNEXPECTED_ERROR],
    blind_to: "timeouts, lost connections, and errors within the recovery time after a fault",
    check: check_record,
}

const UNEXPECTED_ERROR: &str = "unexpected-error";
const CODES_LISTED_MAX: usize = 3;
/// The maximum length of a quoted error, in characters.
const QUOTED_MAX: usize = 160;

/// The codes of calls that failed in the client.
const NOT_SENT: &[&str] = &["not-sent", "not-supported", "no-adapter", "no-worker"];
/// The codes of answers that depend on the data, and of calls that other checkers account for.
#[rustfmt::skip]
const NO_ERRORS: &[&str] = &[
    Reason::REFUSAL, "precondition-failed", "key-does-not-exist", "key-already-exists", "txn-conflict",
    "status-409", "status-412", "status-421", "status-423", "moved", "ask", "readonly",
    "open", "bad-answer", "adapter-protocol", Reason::AMBIGUOUS_ANSWER, crate::locks::losses::LOCK_LOST,
];
/// Apart from server errors, the codes that a correct system on a busy machine can cause.
const OUTAGES: &[&str] = &["no-connection", "adapter-ended"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ErrorClass {
    /// The suite does not say how to send this call.
    InvalidRequest,
    NotSent,
    /// A correct system may give this error, so it is never a violation.
    Excusable,
    /// Only a word in its text suggests the answer of a follower, or a conflict.
    PresumedDecline,
    /// The operation had worked again after a fault, but the time for recovery had not passed.
    Relapse,
    Unexpected,
}

struct CallError<'h> {
    call: &'h Call,
    reason: &'h Reason,
    class: ErrorClass,
}

/// Whether the node of a call followed another one. Claims are recorded late.
fn is_at_follower(call: &Call, claims: &LeaderClaims) -> bool {
    let times = [
        call.invoked.time,
        call.invoked.time.saturating_add(LEADER_REPORT_DELAY),
    ];
    call.node
        .as_ref()
        .is_some_and(|node| times.iter().any(|it| claims.is_follower(node, *it)))
}

/// Whether the run has given the call up, or its error names a cancellation that the run has asked for.
fn is_ended_by_run(history: &History, call: &Call, reason: &Reason) -> bool {
    let usage = history.usage(call);
    usage.is_given_up(&call.outcome)
        || (usage.is_cancelled && ErrorWords::of(&reason.to_string()).is_cancellation())
}

/// The codes that the suite calls definite. Only updates show them, since a read is `fail` after any error.
fn list_definite_codes(history: &History) -> BTreeSet<&str> {
    let calls = history.calls().iter();
    calls
        .filter(|it| it.is_fail() && it.operation.kind().mutates())
        .filter_map(|it| Some(&*it.outcome.reason()?.code))
        .collect()
}

/// Classifies a failed or indeterminate call by itself; `None` if it is an ordinary answer.
fn classify_error(
    call: &Call,
    reason: &Reason,
    claims: &LeaderClaims,
    definite_codes: &BTreeSet<&str>,
) -> Option<ErrorClass> {
    use OperationKind::{Acquire, AcquirePermits, Custom};
    let (code, kind) = (reason.code.as_str(), call.operation.kind());
    if NO_ERRORS.contains(&code)
        || code.starts_with("status-3")
        || TestCommand::of(&call.operation).is_some()
    {
        return None;
    }
    if NOT_SENT.contains(&code) {
        let is_invalid = ClientFailure::of(reason) == Some(ClientFailure::InvalidRequest);
        return Some(if is_invalid {
            ErrorClass::InvalidRequest
        } else {
            ErrorClass::NotSent
        });
    }
    let text = reason.to_string();
    let (words, is_mistake) = (ErrorWords::of(&text), names_mistake(&text));
    let may_be_declined = call.is_fail() && !call.operation.is_unconditional();
    let has_ordinary_status = reason.http_status().is_some_and(|it| it != 500);
    let is_definite = call.is_fail() && definite_codes.contains(code);
    Some(match code {
        "status-500" | "crash"
            if words.is_decline() || (may_be_declined && !call.operation.is_read_only()) =>
        {
            ErrorClass::Excusable
        }
        "status-500" | "crash" => ErrorClass::Unexpected,
        _ if is_mistake && (may_be_declined || has_ordinary_status || OUTAGES.contains(&code)) => {
            ErrorClass::Excusable
        }
        _ if is_mistake => ErrorClass::Unexpected,
        _ if ErrorWords::of(code).is_decline() => return None,
        _ if (words.is_decline() || (is_definite && has_ordinary_status))
            && is_at_follower(call, claims) =>
        {
            return None;
        }
        _ if !words.is_decline() && (code.starts_with("status-5") || OUTAGES.contains(&code)) => {
            ErrorClass::Excusable
        }
        // A request for a busy lock may wait until it times out. Custom operations decline by refusals.
        _ if matches!(kind, Acquire | AcquirePermits) || (may_be_declined && kind != Custom) => {
            return None;
        }
        _ if words.is_decline() => ErrorClass::PresumedDecline,
        _ if may_be_declined
            || has_ordinary_status
            || code.starts_with("status-")
            || words.is_transient() =>
        {
            ErrorClass::Excusable
        }
        _ => ErrorClass::Unexpected,
    })
}

/// Calls are in the order of their invocations, so a later one may have completed first.
fn keep_earliest<K: Ord>(times: &mut BTreeMap<K, Nanos>, key: K, time: Nanos) {
    let earliest = times.entry(key).or_insert(time);
    *earliest = time.min(*earliest);
}

/// A slow machine can cause an election without any fault.
fn is_near_election(history: &History, start: Nanos, time: Nanos, recovery: Nanos) -> bool {
    let mut changes = history.leader_events().iter();
    changes.any(|(at, _)| *at > start && at.abs_diff(time) <= recovery)
}

/// The errors that no fault explains, in the order of their calls.
fn find_errors(record: &RunRecord) -> Vec<CallError<'_>> {
    let (history, recovery) = (&record.history, record.recovery.unwrap_or(DEFAULT_RECOVERY));
    let calls = || history.calls().iter().filter(|call| call.is_recorded());
    let first_call = calls().next().map_or(0, |call| call.invoked.time);
    let disturbances = Disturbances::of(history);
    // When each operation first succeeded; and when it did so at each node, after each disturbance.
    let (mut started, mut served) = (BTreeMap::new(), BTreeMap::new());
    // When each client last began a call. Its connection may be broken until it has used it again.
    let mut last_calls = BTreeMap::new();
    let probed = history.probed_node();
    // Until then the system may still be starting.
    let mut first_write = probed.map(|_| first_call);
    let (claims, mut errors) = (LeaderClaims::of(history), Vec::new());
    let definite_codes = list_definite_codes(history);
    for call in calls() {
        let (name, from) = (call.operation.name(), call.invoked.time);
        let to = call.completed.map_or(Nanos::MAX, |stamp| stamp.time);
        let calm_since = disturbances.last_end(call.process, to).unwrap_or(0);
        let place = (name, &call.node, calm_since);
        let has_old_connection = last_calls
            .insert(call.process, from)
            .is_some_and(|it| it <= calm_since);
        let Some(reason) = call.outcome.reason() else {
            keep_earliest(&mut started, name, to);
            if calm_since <= from {
                keep_earliest(&mut served, place, to);
            }
            first_write = first_write.or((!call.operation.is_read_only()).then_some(to));
            continue;
        };
        let start = started.get(name).copied().into_iter().chain(first_write);
        let start = start.min().unwrap_or(first_call.saturating_add(recovery));
        let has_served = served.get(&place).is_some_and(|since| *since <= from)
            || (calm_since == 0 && probed.is_some() && call.node.as_ref() == probed);
        // A busy machine explains that the first success is late, but no error after it.
        let deadline = calm_since.saturating_add(recovery);
        let extension = (!has_served).then(|| history.stood_still(calm_since, deadline));
        let is_recovering =
            calm_since > 0 && from <= deadline.saturating_add(extension.unwrap_or(0));

        let class = match classify_error(call, reason, &claims, &definite_codes) {
            None => continue,
            Some(_) if is_ended_by_run(history, call, reason) => continue,
            Some(class)
                if class == ErrorClass::InvalidRequest || reason.code == "not-supported" =>
            {
                class
            }
            Some(_) if from < start || (is_recovering && (!has_served || has_old_connection)) => {
                continue;
            }
            Some(ErrorClass::PresumedDecline) if is_recovering => continue,
            Some(_) if is_recovering => ErrorClass::Relapse,
            // A request may time out while it waits for the lock of a struck holder.
            Some(ErrorClass::Excusable) if !disturbances.all.is_calm(from, to) => continue,
            Some(ErrorClass::Unexpected)
                if !has_served || is_near_election(history, start, from, recovery) =>
            {
                ErrorClass::Excusable
            }
            Some(class) => class,
        };
        errors.push(CallError {
            call,
            reason,
            class,
        });
    }
    errors
}

/// The first error and the count for each code, the most frequent first.
fn count_by_code<'e, 'h>(
    errors: &'e [CallError<'h>],
    classes: &[ErrorClass],
) -> Vec<(&'e CallError<'h>, usize)> {
    let mut counts = BTreeMap::new();
    for error in errors.iter().filter(|error| classes.contains(&error.class)) {
        counts.entry(&error.reason.code).or_insert((error, 0)).1 += 1;
    }
    let mut counts = Vec::from_iter(counts.into_values());
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts
}

/// Quotes an error on one line, without the list of variables that follows an invalid request.
fn quote(reason: &Reason) -> String {
    let mut text = join(reason.to_string().split_whitespace(), " ");
    if ClientFailure::of(reason) == Some(ClientFailure::InvalidRequest) {
        text.truncate(text.find("; ").unwrap_or(text.len()));
    }
    clip(&text, QUOTED_MAX).into_owned()
}

/// The gaps for calls that were never sent, and for errors outside faults.
pub(super) fn find_gaps(record: &RunRecord) -> impl Iterator<Item = Gap> {
    use ErrorClass::{Excusable, InvalidRequest, NotSent, PresumedDecline, Relapse, Unexpected};
    let errors = find_errors(record);
    let find_gap = |kind, classes: &[ErrorClass], noun, label| {
        let counts = count_by_code(&errors, classes);
        let (commonest, _) = counts.first()?;
        let total = pluralize(counts.iter().map(|(_, count)| count).sum(), noun);
        let examples = counts.iter().map(|(error, count)| match counts.len() {
            1 => quote(error.reason),
            _ => format!("{count} × {}", quote(error.reason)),
        });
        let name = commonest.call.operation.name();
        let text = format!(
            "{total} {label}, for example in {name}: {}",
            list_first(examples, CODES_LISTED_MAX)
        );
        Some(Gap::new(kind, text).with_subject(clip(&commonest.reason.code, QUOTED_MAX)))
    };
    let remedy = "correct the request in the suite, or turn such calls off in the workload";
    [
        find_gap(
            GapKind::NotSent,
            &[InvalidRequest],
            "call",
            "could not be sent",
        )
        .map(|gap| gap.required().with_remedy(remedy)),
        find_gap(
            GapKind::NotSent,
            &[NotSent],
            "call",
            "not sent or not supported",
        ),
        find_gap(
            GapKind::Errors,
            &[Excusable, Unexpected],
            "error",
            "outside faults",
        ),
        find_gap(
            GapKind::Unchecked,
            &[PresumedDecline],
            "error",
            "excused only by a word such as `leader` or `conflict`",
        ),
        find_gap(
            GapKind::Hazard,
            &[Relapse],
            "error",
            "outside faults but soon after one, although the operation had worked again",
        ),
    ]
    .into_iter()
    .flatten()
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let suspensions = Suspensions::of(&record.history);
    let recovery = record.recovery.unwrap_or(DEFAULT_RECOVERY);
    let (undecided, errors): (Vec<_>, Vec<_>) = find_errors(record)
        .into_iter()
        .filter(|it| it.class == ErrorClass::Unexpected)
        .partition(|it| suspensions.overlaps(it.call, recovery));
    if let (Some(first), []) = (undecided.first(), &errors[..]) {
        return Verdict::unknown(
            NAME,
            MACHINE_STALLED,
            Suspensions::explain(&quote(first.reason)),
        );
    }
    let to_anomaly = |(CallError { call, reason, .. }, count): (&CallError<'_>, usize)| {
        let time = call.invoked.time;
        let node = call
            .node
            .as_ref()
            .map_or(String::new(), |node| format!(" on {node}"));
        Anomaly {
            name: UNEXPECTED_ERROR.into(),
            sentence: format!(
                "{} ended in an error outside faults: {}",
                pluralize(count, "call"),
                quote(reason)
            ),
            facts: vec![format!(
                "The first was p{}'s {}{node} at {}.",
                call.process,
                call.operation,
                format_seconds(time)
            )],
            span: (time, call.completed.map_or(time, |stamp| stamp.time)),
            ..Anomaly::default()
        }
    };
    let anomalies = Vec::from_iter(
        count_by_code(&errors, &[ErrorClass::Unexpected])
            .into_iter()
            .map(to_anomaly),
    );
    match anomalies.len() as u64 {
        0 if record.history.calls().is_empty() => {
            Verdict::unknown(NAME, "vacuous", "no operation was invoked")
        }
        0 => Verdict::valid(NAME, "no unexpected error outside faults"),
        total => Verdict::invalid(NAME, anomalies, total),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};
    use tribunal_results::history::journal;

    use super::ErrorClass::{Excusable, InvalidRequest, NotSent, Unexpected};
    use super::*;

    /// A call of a register at this second, which ends as in `info timeout some text`.
    fn call(second: u64, node: &str, name: &str, ending: &str) -> Vec<Json> {
        let value = match name {
            "cas" => json!([1, 2]),
            "read" => Json::Null,
            _ => json!(1),
        };
        let invoke = json!({ "time": second * 1_000_000_000, "process": second, "node": node,
            "type": "invoke", "f": name, "key": "k", "value": value });
        let (mut end, mut words) = (invoke.clone(), ending.splitn(3, ' '));
        end["type"] = words.next().into();
        if let Some(code) = words.next() {
            end["error"] = json!({ "code": code, "text": words.next().unwrap_or_default() });
        }
        vec![invoke, end]
    }

    fn classes(events: &[Vec<Json>]) -> Vec<ErrorClass> {
        classes_after_probe(events, None)
    }

    fn classes_after_probe(events: &[Vec<Json>], node: Option<&str>) -> Vec<ErrorClass> {
        find_errors(&build_record(events, node))
            .iter()
            .map(|error| error.class)
            .collect()
    }

    fn build_record(events: &[Vec<Json>], node: Option<&str>) -> RunRecord {
        let header = json!({ "format": "tribunal-history", "version": 1, "nodes": ["n1", "n2"] });
        let mut text = format!("{header}\n");
        for (index, mut event) in events.concat().into_iter().enumerate() {
            event["index"] = index.into();
            text += &format!("{event}\n");
        }
        let history = journal::read(text.as_bytes()).unwrap().history;
        RunRecord::from(history.with_probed_node(node.map(Into::into)))
    }

    #[test]
    fn only_errors_that_a_correct_system_never_gives_are_unexpected() {
        for (name, ending, expected) in [
            ("write", "info status-500", Some(Unexpected)),
            ("cas", "info unknown KeyError", Some(Unexpected)),
            ("write", "fail failed disk is broken", Some(Unexpected)),
            ("write", "info unknown Timed out", Some(Excusable)),
            ("write", "info unknown AbortError", Some(Excusable)),
            ("write", "info unknown CancelledError", Some(Unexpected)),
            ("write", "info cancelled", Some(Unexpected)),
            ("write", "fail status-429", Some(Excusable)),
            ("cas", "fail status-500", Some(Excusable)),
            ("write", "fail not-sent", Some(NotSent)),
            (
                "cas",
                "fail not-sent cannot build the request: x",
                Some(InvalidRequest),
            ),
            (
                "write",
                "fail status-503 NOT_LEADER",
                Some(ErrorClass::PresumedDecline),
            ),
            ("write", "fail not-leader", None),
            ("write", "info unknown no leaderboard", Some(Unexpected)),
            ("write", "info unknown KeyError: leader", Some(Unexpected)),
            (
                "write",
                "info status-500 NameError: conflict",
                Some(Unexpected),
            ),
            ("write", "info ambiguous-answer", None),
            ("write", "info status-307", None),
            ("write", "fail txn-conflict", None),
            ("cas", "fail mismatch", None),
        ] {
            let events = [call(1, "n1", name, "ok"), call(2, "n1", name, ending)];
            assert_eq!(classes(&events), Vec::from_iter(expected), "{ending}");
        }
    }

    #[test]
    fn an_error_before_the_first_success_of_its_operation_counts_once_the_system_works() {
        let error = |second, node| call(second, node, "cas", "info status-500");
        let events = [
            error(1, "n1"),
            call(2, "n1", "write", "ok"),
            error(3, "n1"),
            error(4, "n2"),
        ];
        assert_eq!(classes(&events), [Excusable, Excusable]);
        assert_eq!(
            classes_after_probe(&events, Some("n1")),
            [Unexpected, Unexpected, Excusable]
        );
    }

    #[test]
    fn the_start_a_recent_fault_and_a_node_that_never_served_excuse_errors() {
        let ok = |second| call(second, "n1", "write", "ok");
        let error = |second, node| call(second, node, "write", "info status-500");
        assert_eq!(
            classes(&[error(1, "n1"), ok(2), error(3, "n2")]),
            [Excusable]
        );
        let fault = ["inject", "injected", "heal", "healed"].map(|phase| {
            let kind = if phase.ends_with("ed") {
                "info"
            } else {
                "invoke"
            };
            json!({ "time": 2_000_000_000, "process": "nemesis", "type": kind, "f": "pause",
                "value": { "id": 0, "phase": phase } })
        });
        let events = [
            ok(1),
            fault.into(),
            error(3, "n1"),
            ok(4),
            error(11, "n1"),
            error(13, "n1"),
            ok(14),
            error(15, "n1"),
        ];
        assert_eq!(
            classes(&events),
            [ErrorClass::Relapse, Unexpected, Unexpected]
        );
    }

    #[test]
    fn only_an_error_soon_after_a_suspension_is_undecided() {
        use tribunal_results::Validity::{Invalid, Unknown};
        for (what, second, expected) in [
            ("processor", 9, Unknown),
            ("processor", 30, Invalid),
            ("nodes", 9, Invalid),
        ] {
            let stall = json!({ "time": 8_000_000_000_u64, "process": "nemesis", "type": "info", "f": "machine",
                "value": { "what": what, "lasted": 6_000_000_000_u64 } });
            let events = [
                call(1, "n1", "write", "ok"),
                vec![stall],
                call(second, "n1", "write", "info status-500"),
            ];
            assert_eq!(
                check_record(&build_record(&events, None), Budget::default()).validity,
                expected
            );
        }
    }

    #[test]
    fn a_definite_status_of_a_known_follower_is_no_error() {
        let claim = json!({ "time": 0, "process": "nemesis", "node": "n1", "type": "info", "f": "leader", "value": { "leads": true } });
        for (node, ending, count) in [
            ("n2", "fail status-503", 0),
            ("n1", "fail status-503", 1),
            ("n2", "info status-503", 1),
            ("n2", "fail no-connection", 1),
        ] {
            let events = [
                vec![claim.clone()],
                call(1, "n1", "write", "ok"),
                call(2, node, "write", ending),
            ];
            assert_eq!(classes(&events).len(), count, "{node} {ending}");
            assert_eq!(classes(&events[1..]), [Excusable]);
        }
        for (ending, count) in [("fail status-503", 0), ("fail status-502", 1)] {
            let events = [
                vec![claim.clone()],
                call(1, "n1", "write", "ok"),
                call(2, "n2", "write", "fail status-503"),
                call(3, "n2", "read", ending),
            ];
            assert_eq!(classes(&events).len(), count, "{ending}");
        }
    }
}
