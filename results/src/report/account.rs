//! The account of a violation: its calls, and the faults, leaders, exits and log lines around them.
//!
//! The selection is a heuristic. No verdict or signature depends on it.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use super::TEXT_MAX;
use super::text::{clip, counted, instant, visible};
use crate::history::fault::FaultPhase;
use crate::history::fault_type::{FaultEffect, FaultType};
use crate::history::timeline::LeaderClaims;
use crate::verdict::proof::{Proof, ProvenAnomaly};
use crate::verdict::symptom::SymptomDetail;
use crate::{
    Anomaly, Answer, Call, FaultSpan, History, Nanos, NodeState, Operation, Outcome, RunVerdict,
    Scalar, Verdict,
};

/// The most calls, faults, and changes of nodes in an account.
const CALLS_MAX: usize = 4;
const FAULTS_MAX: usize = 2;
const CHANGES_MAX: usize = 4;
/// Calls that the headline names may exceed [`CALLS_MAX`], up to this number.
const HEADLINE_CALLS_MAX: usize = 12;
/// The most faults, and changes of nodes, among the logs.
const LOG_EVENTS_MAX: usize = 500;
/// How long before the anomaly and its faults a log line may belong to it.
const LEAD_TIME: Nanos = 500_000_000;
/// How long before its first call an account begins at the earliest.
const CONTEXT_TIME: Nanos = 10_000_000_000;
/// The end of the span of an anomaly whose time is unknown.
const UNKNOWN_TIME: Nanos = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EntryKind {
    Call,
    Fault,
    /// A change of a node's role or state.
    Node,
    Log,
    /// Stands for log lines that are left out.
    Omission,
    Anomaly,
}

impl fmt::Display for EntryKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountEntry {
    pub time: Nanos,
    pub kind: EntryKind,
    pub node: Option<String>,
    pub text: String,
}

impl AccountEntry {
    pub fn new(time: Nanos, kind: EntryKind, node: Option<&str>, text: &str) -> Self {
        Self {
            time,
            kind,
            node: node.map(str::to_owned),
            text: clip(text, TEXT_MAX).into_owned(),
        }
    }
}

/// Without the time. A node's own words follow a bar.
impl fmt::Display for AccountEntry {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let (EntryKind::Log, Some(node)) = (self.kind, &self.node) {
            write!(formatter, "{} │ ", visible(node))?;
        }
        formatter.write_str(&visible(&self.text))
    }
}

/// Empty if the run has no anomaly.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    /// The extent of the incident, and the number of anomalies that this covers.
    pub summary: Option<(String, u64)>,
    /// The time in which log lines may belong to it.
    pub span: (Nanos, Nanos),
    pub entries: Vec<AccountEntry>,
    /// When the anomaly showed, which all logs mark.
    #[serde(default)]
    pub anomaly_time: Option<Nanos>,
}

/// The time that an account covers.
struct AccountPeriod {
    start: Nanos,
    end: Nanos,
    /// Entries before this time lie so long before the calls that they must not stretch the period.
    cutoff: Nanos,
}

impl AccountPeriod {
    /// The period that covers an anomaly, its calls, and the faults that led up to them.
    fn new(
        anomaly: &Anomaly,
        calls: &[AccountEntry],
        faults: &[AccountEntry],
        history: &History,
    ) -> Self {
        let (anomaly_start, anomaly_end) = anomaly.span;
        let call_times = || calls.iter().map(|entry| entry.time);
        let last_call = call_times().max().unwrap_or(anomaly_end);
        let mut end = anomaly_end.max(last_call);
        if end == UNKNOWN_TIME {
            end = history.end().map_or(UNKNOWN_TIME, |event| event.time);
        }
        let first_call = call_times().min().unwrap_or_default();
        let cutoff = first_call.saturating_sub(CONTEXT_TIME);
        let mut start = anomaly_start.max(cutoff);
        for entry in calls.iter().chain(faults) {
            if (cutoff..=end).contains(&entry.time) {
                start = start.min(entry.time);
            }
        }
        Self { start, end, cutoff }
    }

    /// Moves the entries from before the cutoff to the start, and puts their real time into their text.
    fn move_early_entries_to_start(&self, entries: &mut [AccountEntry]) {
        for entry in entries.iter_mut().filter(|entry| entry.time < self.cutoff) {
            entry.text = format!("earlier, at {}: {}", instant(entry.time), entry.text);
            entry.time = self.start;
        }
    }
}

impl Account {
    /// Lists the calls, faults and changes of nodes around the run's first anomaly, without log lines.
    pub fn new(run: &RunVerdict, history: &History) -> Self {
        let mut verdicts = run.verdicts.iter();
        let Some((verdict, headline)) =
            verdicts.find_map(|verdict| Some((verdict, verdict.anomalies.first()?)))
        else {
            return Self::default();
        };
        // A crash that was found in a log has no time, so the account is built around the exit of its node.
        let anomaly = find_exit_of_crashed_node(verdict, headline).unwrap_or(headline);
        let calls: Vec<&Call> = anomaly
            .calls
            .iter()
            .filter_map(|event| history.call_at(*event))
            .filter(|call| call.is_recorded())
            .collect();
        let chosen = choose_calls(headline.proof.as_ref(), anomaly, &calls);
        let mut entries: Vec<_> = chosen
            .iter()
            .map(|call| describe_call(call, &calls))
            .collect();
        let faults = describe_candidates(anomaly, &chosen, history);
        let period = AccountPeriod::new(anomaly, &entries, &faults, history);
        entries.extend(faults.into_iter().filter(|entry| entry.time <= period.end));
        entries.extend(describe_leader_before(history, period.start));
        entries.sort_by_key(|entry| entry.time);
        period.move_early_entries_to_start(&mut entries);

        let mut account = Self {
            summary: summarize_losses(verdict, history),
            span: (period.start.saturating_sub(LEAD_TIME), period.end),
            entries,
            anomaly_time: [anomaly.shown_at(history), period.end]
                .into_iter()
                .find(|time| *time != UNKNOWN_TIME),
        };
        account.add(summarize_changes(history, period.start, period.end));
        account
    }

    pub fn add(&mut self, entries: Vec<AccountEntry>) {
        self.entries.extend(entries);
        self.entries.sort_by_key(|it| it.time);
    }

    /// Whether it says more than the anomaly itself.
    pub fn is_informative(&self) -> bool {
        self.summary.is_some() || self.has(EntryKind::Fault) || self.has(EntryKind::Log)
    }

    pub fn has(&self, kind: EntryKind) -> bool {
        self.entries.iter().any(|it| it.kind == kind)
    }

    pub fn caption(&self) -> &'static str {
        match self.has(EntryKind::Log) {
            true => "chosen by timing, which proves no cause; │ marks log lines",
            false => "chosen by timing, which proves no cause",
        }
    }

    /// How far `time` is from the nearest event of this node. Other nodes rank after those with events.
    pub fn distance_to_event(&self, node: &str, time: Nanos) -> Nanos {
        let own = self
            .entries
            .iter()
            .filter(|it| it.node.as_deref() == Some(node));
        own.map(|it| it.time.abs_diff(time))
            .min()
            .unwrap_or(self.span.1.saturating_add(self.span.1.abs_diff(time)))
    }

    /// Puts log lines into one order with all faults and changes of nodes, and the anomaly's calls.
    pub fn merge_logs(&self, mut lines: Vec<AccountEntry>, history: &History) -> Vec<AccountEntry> {
        use NodeState::{Died, Ready, Starting, Unresponsive};
        if lines.is_empty() {
            return lines;
        }
        let faults = history
            .fault_spans()
            .into_iter()
            .filter(|it| it.skipped.is_none());
        let mut events = Vec::from_iter(faults.flat_map(|it| describe_fault(&it, history)));
        events.extend(list_changes(
            history,
            &[Starting, Ready, Died, Unresponsive],
        ));
        events.sort_by_key(|it| it.time.abs_diff(self.span.1));
        lines.extend(events.into_iter().take(LOG_EVENTS_MAX));
        lines.extend(
            self.entries
                .iter()
                .filter(|it| it.kind == EntryKind::Call)
                .cloned(),
        );
        let mark = |time| AccountEntry::new(time, EntryKind::Anomaly, None, "anomaly 1");
        lines.extend(self.anomaly_time.map(mark));
        lines.sort_by_key(|it| it.time);
        lines
    }
}

/// The changes of roles and nodes between two times. If there are too many, a note replaces those
/// between the first one and the last few.
fn summarize_changes(history: &History, start: Nanos, end: Nanos) -> Vec<AccountEntry> {
    let mut changes = list_changes(history, &[NodeState::Died, NodeState::Unresponsive]);
    changes.retain(|change| (start..=end).contains(&change.time));
    changes.sort_by_key(|change| change.time);
    let excess = changes.len().saturating_sub(CHANGES_MAX);
    // The note takes a line itself, so it would save nothing in place of a single change.
    if excess > 1 {
        let text = format!("… {excess} more changes of roles and nodes");
        let note = AccountEntry::new(changes[1].time, EntryKind::Omission, None, &text);
        changes.splice(1..=excess, [note]);
    }
    changes
}

/// If `crash` was found in a node's log, finds the anomaly that reports the exit of that node.
fn find_exit_of_crashed_node<'a>(
    verdict: &'a Verdict,
    crash: &ProvenAnomaly,
) -> Option<&'a ProvenAnomaly> {
    let Some(SymptomDetail::LoggedCrash { node, .. }) = &crash.symptom else {
        return None;
    };
    verdict.anomalies.iter().find(|anomaly| {
        matches!(&anomaly.symptom, Some(SymptomDetail::Exit { node: exited, .. }) if exited == node)
    })
}

/// Whether the anomaly's sentence names the client of a call, and one of its times.
pub(super) fn is_in_headline(anomaly: &Anomaly, call: &Call) -> bool {
    let client = format!("p{}", call.process);
    let mut stamps = call.completed.into_iter().chain([call.invoked]);
    anomaly
        .sentence
        .split(|c: char| !c.is_alphanumeric())
        .any(|word| word == client)
        && stamps.any(|it| anomaly.sentence.contains(&format!(" {}", instant(it.time))))
}

/// How much a call matters to an account. The fields are compared in order, and greater is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CallRelevance {
    is_in_headline: bool,
    is_in_proof: bool,
    has_known_outcome: bool,
    ends_first: bool,
    end: Nanos,
}

/// Chooses the most relevant of an anomaly's calls, the best first. The calls that its headline names may
/// exceed the usual limit.
fn choose_calls<'a>(proof: Option<&Proof>, anomaly: &Anomaly, calls: &[&'a Call]) -> Vec<&'a Call> {
    let facts = proof.into_iter().flat_map(|proof| &proof.facts);
    let proof_events: HashSet<_> = facts.flat_map(|fact| &fact.calls).collect();
    let end_of = |call: &Call| call.completed.unwrap_or(call.invoked).time;
    let first_end = calls.iter().map(|call| end_of(call)).min();
    let mut chosen = calls.to_vec();
    chosen.sort_by_cached_key(|call| {
        Reverse(CallRelevance {
            is_in_headline: is_in_headline(anomaly, call),
            is_in_proof: proof_events.contains(&call.invoked.index),
            has_known_outcome: !call.is_info(),
            ends_first: Some(end_of(call)) == first_end,
            end: end_of(call),
        })
    });
    let headline_count = chosen.partition_point(|call| is_in_headline(anomaly, call));
    chosen.truncate(headline_count.clamp(CALLS_MAX, HEADLINE_CALLS_MAX));
    chosen
}

/// Names an element that one of the anomaly's first `calls` adds, if `read` has not returned it.
fn describe_elements(read: &Call, values: &[Scalar], calls: &[&Call]) -> String {
    let missing = calls
        .iter()
        .take(CALLS_MAX)
        .find_map(|it| match &it.operation {
            Operation::Add { key, value }
                if read.operation.key() == Some(key) && !values.contains(value) =>
            {
                Some(format!(", but without {value}"))
            }
            _ => None,
        });
    counted(values.len() as u64, "element") + &missing.unwrap_or_default()
}

fn describe_call(call: &Call, calls: &[&Call]) -> AccountEntry {
    let (node, client) = (
        call.node.as_deref().unwrap_or("the system"),
        format!("p{}'s {}", call.process, call.operation),
    );
    let text = match &call.outcome {
        Outcome::Ok(Answer::Done) => format!("{node} acknowledges {client}"),
        Outcome::Ok(Answer::Values(values)) => format!(
            "{node} answers {client} with {}",
            describe_elements(call, values, calls)
        ),
        Outcome::Ok(_) => format!("{node} answers p{}'s {call}", call.process),
        Outcome::Fail(reason) => format!("{client} fails at {node}: {}", reason.code),
        Outcome::Info(reason) => {
            format!("{client} at {node} has no known outcome: {}", reason.code)
        }
    };
    let (start, end) = (
        call.invoked.time,
        call.completed.unwrap_or(call.invoked).time,
    );
    let sent =
        (end.saturating_sub(start) > LEAD_TIME).then(|| format!(" (sent at {})", instant(start)));
    AccountEntry::new(
        end,
        EntryKind::Call,
        call.node.as_deref(),
        &format!("{}{}", clip(&text, TEXT_MAX / 2), sent.unwrap_or_default()),
    )
}

/// Its start, with the data that it destroyed, and its end.
fn describe_fault(fault: &FaultSpan, history: &History) -> Vec<AccountEntry> {
    let node = fault
        .nodes
        .first()
        .filter(|_| fault.nodes.len() == 1)
        .map(|it| &**it);
    let entry = |time, text: &str| AccountEntry::new(time, EntryKind::Fault, node, text);
    let action = match fault
        .description()
        .strip_prefix(FaultType::LoseUnsynced.name())
    {
        Some(victims) if !victims.is_empty() => format!("power failure of{victims}"),
        _ => fault.description().to_owned(),
    };
    let losses = fault.describe_losses();
    let start = match losses.strip_prefix(" Losses:") {
        Some(files) => format!("{action}:{}", files.trim_end_matches('.')),
        None if losses.is_empty() => action,
        None => format!("{action}.{losses}"),
    };
    let mut entries = vec![entry(fault.from, &start)];
    entries.extend(describe_heal(fault, history).map(|(time, text)| entry(time, &text)));
    entries
}

fn describe_heal(fault: &FaultSpan, history: &History) -> Option<(Nanos, String)> {
    let (to, kind) = (fault.to?, fault.fault_type());
    let act = |nodes: BTreeSet<_>, verb| {
        let ending = if nodes.len() == 1 { "s" } else { "" };
        format!("{} {verb}{ending}", crate::text::join(nodes, ", "))
    };
    if kind.has(FaultEffect::ChangesVoters) && !kind.has(FaultEffect::LosesData) {
        return (fault.shortfall().is_none())
            .then(|| (to, "the first members are restored".into()));
    }
    let starts = history.node_events().iter().filter(|(time, it)| {
        (fault.from..=to).contains(time)
            && it.state == NodeState::Starting
            && fault.nodes.contains(&it.node)
    });
    if kind.has(FaultEffect::StopsVictims)
        && let Some((time, _)) = starts.clone().next_back()
    {
        return Some((*time, act(starts.map(|it| &it.1.node).collect(), "restart")));
    }
    if kind == FaultType::Pause && !fault.nodes.is_empty() {
        // The node may answer before its heal is confirmed.
        let heal = history
            .fault_events()
            .find(|(_, it)| it.id == fault.id && it.phase == FaultPhase::Heal);
        return Some((
            heal.map_or(to, |it| it.0),
            act(fault.nodes.iter().collect(), "resume"),
        ));
    }
    Some((to, format!("end of: {}", fault.description())))
}

/// Describes the faults that may have caused an anomaly: its most relevant candidates, and then the latest
/// other faults that disrupted the calls named in its headline. An anomaly with neither calls nor
/// candidates gets the latest faults before its end.
fn describe_candidates(
    anomaly: &ProvenAnomaly,
    calls: &[&Call],
    history: &History,
) -> Vec<AccountEntry> {
    let faults = history.fault_spans();
    let mut candidates = anomaly.candidates(&faults);
    candidates.truncate(FAULTS_MAX);
    let mut headline_calls = calls.to_vec();
    headline_calls.retain(|call| is_in_headline(anomaly, call));
    let (_, anomaly_end) = anomaly.span;
    let has_no_time = anomaly_end == UNKNOWN_TIME;
    let is_related = |fault: &FaultSpan| {
        if calls.is_empty() {
            candidates.is_empty() && (has_no_time || fault.from <= anomaly_end)
        } else {
            strikes_during(fault, &headline_calls)
        }
    };
    let is_disruptive = |fault: &FaultSpan| {
        fault.skipped.is_none() && !fault.fault_type().has(FaultEffect::OnlyDelays)
    };
    let is_candidate =
        |fault: &FaultSpan| candidates.iter().any(|candidate| candidate.id == fault.id);
    let others = faults
        .iter()
        .rev()
        .filter(|fault| is_related(fault) && is_disruptive(fault) && !is_candidate(fault))
        .take(FAULTS_MAX);
    candidates
        .iter()
        .copied()
        .chain(others)
        .flat_map(|fault| describe_fault(fault, history))
        .collect()
}

/// Whether a fault struck a node of `calls` between their first invocation and their last completion.
fn strikes_during(fault: &FaultSpan, calls: &[&Call]) -> bool {
    let invocations = calls.iter().map(|call| call.invoked.time);
    let completions = calls.iter().filter_map(|call| Some(call.completed?.time));
    let (Some(start), Some(end)) = (invocations.min(), completions.max()) else {
        return false;
    };
    let mut nodes = calls.iter().filter_map(|call| call.node.as_ref());
    fault.from < end && start < fault.end() && nodes.any(|node| fault.strikes(node))
}

/// The latest promotion before `time` whose node still claims to lead.
fn describe_leader_before(history: &History, time: Nanos) -> Option<AccountEntry> {
    let claims = LeaderClaims::of(history);
    let term = claims.at(time.checked_sub(1)?).last()?;
    let text = format!("{} becomes leader", term.node);
    Some(AccountEntry::new(
        term.from,
        EntryKind::Node,
        Some(&*term.node),
        &text,
    ))
}

/// The changes of leaders, and of nodes into these states.
fn list_changes(history: &History, states: &[NodeState]) -> Vec<AccountEntry> {
    let roles = history.leader_events().iter();
    let roles = roles.map(|(time, it)| (*time, &it.node, it.describe()));
    let events = history
        .node_events()
        .iter()
        .filter(|it| states.contains(&it.1.state));
    let events = events.map(|(time, it)| {
        let text = match it.state {
            NodeState::Starting => "starts",
            NodeState::Ready => "is ready",
            NodeState::Unresponsive => "is still not ready",
            _ => "exits",
        };
        (*time, &it.node, text)
    });
    roles
        .chain(events)
        .map(|(time, node, text)| {
            AccountEntry::new(time, EntryKind::Node, Some(node), &format!("{node} {text}"))
        })
        .collect()
}

/// Says how many elements the first anomaly's checker has found lost, and who had acknowledged them.
fn summarize_losses(verdict: &Verdict, history: &History) -> Option<(String, u64)> {
    let count = verdict.figures.get("lost-count")?.as_u64()?;
    if count < 2 || !verdict.anomalies.first()?.name.starts_with("lost-") {
        return None;
    }
    let lost = list_missing_elements(history);
    // `set-full` also counts elements that were read, but never acknowledged.
    let noun = match verdict.checker == "set-full" && lost.len() as u64 != count {
        true => "element",
        false => "acknowledged write",
    };
    let mut text = format!("{} are lost", counted(count, noun));
    let times = lost.iter().filter_map(|it| Some(it.completed?.time));
    // The checker may have excused some of them.
    if let Some((from, to)) = times
        .clone()
        .min()
        .zip(times.max())
        .filter(|_| lost.len() as u64 == count)
    {
        let node = lost
            .first()?
            .node
            .as_ref()
            .filter(|node| lost.iter().all(|it| it.node.as_ref() == Some(node)));
        let subject = node.map_or_else(
            || "they were acknowledged".to_owned(),
            |it| format!("{it} acknowledged all of them,"),
        );
        text += &format!("; {subject} from {} to {}", instant(from), instant(to));
    }
    Some((text, count))
}

/// The acknowledged additions that the last read of their set lacks, or that no dequeue has returned.
fn list_missing_elements(history: &History) -> Vec<&Call> {
    let (mut last_reads, mut seen) = (HashMap::new(), HashSet::new());
    for call in history.calls() {
        match (&call.operation, &call.outcome) {
            (Operation::Members { key }, Outcome::Ok(Answer::Values(values))) => {
                last_reads.insert(key, values);
            }
            (Operation::Dequeue { key }, Outcome::Ok(Answer::Value(value))) => {
                seen.extend(value.iter().map(|it| (key, it)))
            }
            _ => {}
        }
    }
    seen.extend(
        last_reads
            .into_iter()
            .flat_map(|(key, values)| values.iter().map(move |it| (key, it))),
    );
    let is_missing = |call: &&Call| matches!(&call.operation, Operation::Add { key, value } | Operation::Enqueue { key, value } if !seen.contains(&(key, value)));
    history
        .calls()
        .iter()
        .filter(|it| it.is_ok())
        .filter(is_missing)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_power_failure_names_the_file_that_it_emptied() {
        let lost = serde_json::json!({ "data.json": { "length": 0, "length_before": 49 } });
        let fault = FaultSpan {
            what: "lose-unsynced n1".into(),
            proof: vec![serde_json::json!({ "n1": { "lost": lost } })],
            ..FaultSpan::default()
        };
        assert_eq!(
            describe_fault(&fault, &History::default())[0].text,
            "power failure of n1: `data.json` went from 49 to 0 bytes"
        );
    }
}
