//! `recovery`: after each fault, every node becomes ready, and what worked before works again.
//!
//! The system is judged only in *quiet periods*, when no fault is active and all nodes are ready:
//!
//! ```text
//!            quiet   kill  restart            quiet                 pause   quiet
//!         ─────────┤█████░░░░░░░├─────────────────────────────────┤██████├────────
//!  read    ✓ ✓ ✓ ✓   ✗  ✗   ✗     ✓  ✓  ✓  ✓  ✓  ✓  ✓  ✓  ✓  ✓  ✓    ✗      ✓  ✓
//!  write    ✓ ✓ ✓     ✗   ✗        ✗  ✗  ✗  ✗  ✗  ✗  ✗  ✗  ✗  ✗       ✗      ✓  ✓
//!                                  └─ longer than `recovery` ─┘
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | this one | the verdict; nodes that stay unready, and systems that answer nothing |
//! | `tracker` | follows a history, during the run or after it |
//! | `periods` | quiet periods, and stalls of the machine |
//! | `attempt`, `streak`, `operations` | one call; a series of calls; one kind of operation at all nodes |
//! | `parts` | single keys and clients |
//! | `background` | eventual counters, jobs, queues, logs and feeds |
//! | `replica_progress` | a checker of its own: replicas catch up |
//! | `policy`, `outage` | what is demanded, and what was found |

mod attempt;
mod background;
mod operations;
mod outage;
mod parts;
mod periods;
mod policy;
#[doc(hidden)]
pub mod replica_progress;
mod streak;
mod tracker;

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::fault::SelfExit;
use tribunal_results::{
    Anomaly, Call, History, Nanos, NodeEvent, NodeId, NodeState, OperationKind, Outcome, Reason,
    RunRecord, Verdict,
};

pub use self::operations::Waiter;
use self::outage::{NOT_SERVING, Outage};
use self::periods::QuietPeriod;
pub use self::policy::RecoveryPolicy;
pub use self::tracker::ProgressTracker;
use super::restarts;
use crate::checker::{Budget, define_checker};
use crate::findings::explain;
use crate::locks::holds::locks_end_with_nodes;
use crate::run::evidence::availability::is_served;

earlier_names!(run::recovery);

define_checker! {
    RecoveryChecker, "recovery";
    about: "after each fault, every node becomes ready, and each kind of operation and background \
        work succeeds again (liveness)",
    anomalies: &["not-recovered", NOT_SERVING, Reason::NEVER_RETURNED],
    blind_to: "whether the system would recover later, and operations that only fail more often than before",
    check: check_record,
}

/// The shortest idle time that an anomaly mentions. If clients invoked nothing for this long after
/// all nodes were ready, the anomaly also says when the next operation began.
const IDLE_MENTION_MIN: Nanos = 100_000_000;

/// The most anomalies that a verdict lists.
const LISTED_MAX: usize = 8;

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    check_with_policy(
        record,
        &RecoveryPolicy::new(record.recovery.unwrap_or(Nanos::MAX)),
    )
}

/// Judges a record like [`RecoveryChecker`], with the demands of its suite.
pub fn check_with_policy(record: &RunRecord, policy: &RecoveryPolicy) -> Verdict {
    let history = &record.history;
    let tracker = ProgressTracker::from_history(history, policy.clone());
    let mut late = find_late_recoveries(history, &tracker.periods, policy);
    let is_stalled = |late: &mut LateRecovery| late.is_caused_by_stall(history, record.recovery);
    let mut excused = Vec::from_iter(late.extract_if(.., is_stalled));
    let unproven = take_unproven_outages(&mut late, history, policy);
    let outages = tracker
        .outages
        .iter()
        .filter(|outage| outage.is_violation(&tracker.stalls));
    // An outage of a named operation says more than the silence of the whole system at that time.
    let is_repeated = |anomaly: &Anomaly| {
        outages
            .clone()
            .any(|outage| (anomaly.span.0..anomaly.span.1).contains(&outage.span.0))
    };
    let late = late
        .into_iter()
        .map(|late| late.anomaly)
        .filter(|anomaly| !is_repeated(anomaly));
    let mut anomalies: Vec<Anomaly> = late
        .chain(outages.clone().map(Outage::to_anomaly))
        .collect();
    if !anomalies.is_empty() {
        let total = anomalies.len() as u64;
        anomalies.truncate(LISTED_MAX);
        anomalies
            .iter_mut()
            .for_each(|anomaly| add_errors_of_nodes(anomaly, history));
        return Verdict::invalid(NAME, anomalies, total);
    }
    // Earlier periods leave the verdict open only if an operation did not recover in them.
    let healed = last_heal_time(history).flatten().unwrap_or(0);
    excused.retain(|late| late.since >= healed);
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
    if let Some(outage) = tracker.outages.iter().find(|outage| !outage.has_recovered) {
        return undecided_verdict(outage);
    }
    if let Some(verdict) = unproven {
        return verdict;
    }
    let verdict = Verdict::valid(NAME, describe_recovery(policy, &tracker.unconfirmed));
    let last_calls = all_ready_time(history).map(|from| calls_between(history, from, Nanos::MAX));
    match last_calls.and_then(|calls| time_to_first_answer(calls.iter(), Nanos::MAX)) {
        Some(latency) => verdict.figure("first-answer-ms", latency / 1_000_000),
        None => verdict,
    }
}

fn add_errors_of_nodes(anomaly: &mut Anomaly, history: &History) {
    let (from, to) = anomaly.span;
    if anomaly.name == NOT_SERVING {
        let calls = calls_between(history, from, to).iter();
        let failures =
            calls.filter(|call| !is_served(&call.outcome) && explain::end_time(call) <= to);
        anomaly
            .facts
            .extend(outage::describe_differing_errors(failures));
    }
}

fn describe_recovery(policy: &RecoveryPolicy, unconfirmed: &[String]) -> String {
    let ready = "every node was ready after all faults were healed";
    match unconfirmed {
        _ if !policy.demands_progress => ready.to_owned(),
        [] => format!("{ready}, and every kind of operation was answered"),
        kinds => format!(
            "{ready}; invoked too rarely since then to be judged: {}",
            kinds.join(", ")
        ),
    }
}

/// The verdict on an outage that neither ended nor is proven to exceed its limit.
fn undecided_verdict(outage: &Outage) -> Verdict {
    let (code, doubt) = match outage.proven {
        Some((from, to)) if to.saturating_sub(from) >= outage.limit => (
            "machine-stood-still",
            "this machine stalled or was busy meanwhile; run the test on one whose disk and CPU are not busy",
        ),
        _ if !outage.period.follows_fault() => ("not-answering", "recovery cannot be judged"),
        _ if outage.duration() < outage.limit => {
            ("not-answering", "the workload ended before the limit")
        }
        _ => (
            "not-answering",
            "it was not tried often enough at every node; use more clients or a higher rate",
        ),
    };
    Verdict::unknown(NAME, code, format!("{}; {doubt}", outage.describe()))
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
/// system acknowledged any operation in time, in each quiet period.
fn find_late_recoveries(
    history: &History,
    periods: &[QuietPeriod],
    policy: &RecoveryPolicy,
) -> Vec<LateRecovery> {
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
    if !are_all_up {
        return late;
    }
    let is_judged = |period: &&QuietPeriod| {
        period.follows_fault() && (policy.demands_progress || period.end.is_none())
    };
    let judged = periods.iter().filter(is_judged);
    judged
        .filter_map(|period| find_not_serving(history, period, policy))
        .collect()
}

/// Removes the outages in which clients may have missed the leader, and returns the verdict on them.
fn take_unproven_outages(
    late: &mut Vec<LateRecovery>,
    history: &History,
    policy: &RecoveryPolicy,
) -> Option<Verdict> {
    let is_unproven = |late: &mut LateRecovery| {
        late.anomaly.name == NOT_SERVING && may_have_missed_leader(history, late.since, policy)
    };
    let symptom = late.extract_if(.., is_unproven).last()?.anomaly.sentence;
    let text = format!("{symptom}; not every node was tried, so use a client for each");
    Some(Verdict::unknown(NAME, "not-answering", text))
}

/// Whether no call within the limit went to some node, and the other nodes rejected them all, as
/// followers may. That happens with fewer clients than nodes.
fn may_have_missed_leader(history: &History, since: Nanos, policy: &RecoveryPolicy) -> bool {
    let calls = calls_between(history, since, since.saturating_add(policy.limit));
    let is_tried = |node: &NodeId| calls.iter().any(|call| call.node.as_ref() == Some(node));
    calls.iter().all(Call::is_fail)
        && policy.nodes.iter().any(is_tried)
        && !policy.nodes.iter().all(is_tried)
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

/// The calls that were invoked from `from` on, and before `to`.
fn calls_between(history: &History, from: Nanos, to: Nanos) -> &[Call] {
    let calls = history.calls();
    let [first, end] =
        [from, to].map(|time| calls.partition_point(|call| call.invoked.time < time));
    calls.get(first..end).unwrap_or_default()
}

/// When a call ended, without the time beyond its `timeout`, which its client needed to start.
fn end_within_timeout(call: &Call, timeout: Nanos) -> Option<Nanos> {
    Some(
        call.completed?
            .time
            .min(call.invoked.time.saturating_add(timeout)),
    )
}

/// The time from the first invocation to the first answer. Idle time before that is excluded, because
/// some workloads pause to let replicas converge.
fn time_to_first_answer<'h>(
    calls: impl Iterator<Item = &'h Call> + Clone,
    timeout: Nanos,
) -> Option<Nanos> {
    let since = calls.clone().next()?.invoked.time;
    let answers = calls.filter(|call| is_served(&call.outcome));
    Some(
        answers
            .filter_map(|call| end_within_timeout(call, timeout))
            .min()?
            - since,
    )
}

/// Whether it would indicate an outage if this call were not acknowledged. That is not so for an
/// operation that was never sent, or for a request for a busy lock, which a crashed
/// client may still hold.
fn indicates_outage(call: &Call) -> bool {
    let Outcome::Fail(reason) = &call.outcome else {
        return true;
    };
    let tried = call.operation.kind() == OperationKind::TryAcquire;
    let is_busy = tried && (reason.code == "failed" || reason.code.starts_with("status-"));
    reason.code != "not-supported" && !attempt::NOT_SENT.contains(&reason.code.as_str()) && !is_busy
}

/// Whether this is a denied permit of a shared directory. The workload abandons some permits, and only
/// `read-back` knows whether their processes still run.
fn is_left_to_read_back(history: &History, call: &Call) -> bool {
    call.is_fail()
        && call.operation.kind() == OperationKind::AcquirePermits
        && locks_end_with_nodes(history)
}

/// Reports a system that acknowledged no new operation within the limit, from the start of a quiet
/// period.
fn find_not_serving(
    history: &History,
    period: &QuietPeriod,
    policy: &RecoveryPolicy,
) -> Option<LateRecovery> {
    let (from, limit) = (period.start, policy.limit);
    let until = period.end.or(history.end().map(|end| end.time))?;
    let calls = calls_between(history, from, until.saturating_add(1)).iter();
    // Before the last period, clients may still be waiting for the lease of one that crashed.
    let is_excused = |call: &Call| {
        period.end.is_some() && !call.is_ok() && attempt::is_acquisition(call.operation.kind())
    };
    let calls = calls.filter(|call| !is_left_to_read_back(history, call));
    let requests = calls.filter(|call| indicates_outage(call) && !is_excused(call));
    let since = requests.clone().next()?.invoked.time;
    let ends = requests
        .clone()
        .map(|call| end_within_timeout(call, policy.timeout).unwrap_or(until));
    let end = ends.max()?.min(until);
    let latency = time_to_first_answer(requests.clone(), policy.timeout)
        .filter(|latency| since + latency <= until);
    let waited = latency.unwrap_or(end.saturating_sub(since));
    if waited < limit {
        return None;
    }
    let failures = requests
        .clone()
        .take_while(|call| call.invoked.time < since + waited);
    // The next fault may have caused the errors of the last calls.
    let failures = failures.filter(|call| explain::end_time(call) <= until);
    let last_error =
        outage::describe_last_error(failures.filter_map(|call| call.outcome.reason()).last());
    let (requests, fault) = (requests.count(), period.describe_start());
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
            "{fault} and all nodes were ready at {ready}{idle}, but the first operation \
             was acknowledged only {delay} later (limit {within}){last_error}",
            delay = explain::format_seconds(waited),
        ),
        None => format!(
            "{fault} and all nodes were ready at {ready}{idle}, but none of {operations} \
             was acknowledged in the next {duration} (limit {within}){last_error}",
            operations = explain::pluralize(requests, "operation"),
            duration = explain::format_seconds(waited),
        ),
    };
    let anomaly = Anomaly {
        name: NOT_SERVING.into(),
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
    let calls = history
        .calls()
        .iter()
        .filter(|call| !is_left_to_read_back(history, call));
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
    fn record_with(after: &str) -> RunRecord {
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
        RunRecord {
            history: journal::read(text.as_bytes()).unwrap().history,
            recovery: Some(5_000_000_000),
            is_run: true,
            ..RunRecord::default()
        }
    }

    fn judge(after: &str) -> Verdict {
        RecoveryChecker.check(&record_with(after), Budget::default())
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
    fn rejections_prove_an_outage_only_if_every_node_was_tried() {
        for (nodes, outcome, validity) in [
            (vec!["n1"], "fail", Validity::Invalid),
            (vec!["n1", "n2"], "fail", Validity::Unknown),
            (vec!["n1", "n2"], "info", Validity::Invalid),
        ] {
            let mut policy = RecoveryPolicy::new(5_000_000_000);
            policy.nodes = nodes.into_iter().map(NodeId::from).collect();
            let verdict = check_with_policy(&record_with(&read(3, 9, outcome)), &policy);
            assert_eq!(verdict.validity, validity, "{}", verdict.summary);
        }
    }

    #[test]
    fn an_unproven_outage_is_no_pass_although_it_ends() {
        let mut policy = RecoveryPolicy::new(5_000_000_000);
        policy.nodes = vec!["n1".into(), "n2".into()];
        let later = read(10, 11, "ok")
            .replace(r#""index":4"#, r#""index":6"#)
            .replace(r#""index":5"#, r#""index":7"#);
        let record = record_with(&format!("{}\n{later}", read(3, 9, "fail")));
        let verdict = check_with_policy(&record, &policy);
        assert_eq!(verdict.validity, Validity::Unknown);
        assert!(verdict.summary.contains("not every node"), "{verdict:?}");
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
