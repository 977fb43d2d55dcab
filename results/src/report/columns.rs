//! The operations of a run as compact columns for the page's script: compressed JSON in base64.
//!
//! The size is limited. For a long history, the page gets the operations around anomalies first,
//! then those that overlap faults, then an even sample of the rest.

use std::borrow::Cow;
use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::extent::{anomaly_calls, anomaly_span};
use super::faults::{describe_effect, format_fault_range};
use super::holds::AnomalyHolds;
use super::logs::{self, TimedLog};
use super::performance::{self, PerformanceSeries};
use super::text::clip;
use super::transmissions::{self, TransmissionColumns};
use super::{NODE_MAX, ReportError, RunReport, TEXT_MAX};
use crate::assertion::AssertionLine;
use crate::history::fault::{FaultSpan, LeaderEvent, MachineStall, NodeEvent};
use crate::history::journal::index::NameInterner;
use crate::history::usage::CallUsage;
use crate::run::KEY_SUFFIX;
use crate::{Anomaly, Call, History, Nanos, Operation, OperationKind, Outcome, Verdict};

const CALLS_MAX: usize = 200_000;
/// The maximum size of the embedded data, in bytes of base64.
const BYTES_MAX: usize = 3_000_000;
pub(super) const FAULTS_MAX: usize = 2_000;
const STATES_MAX: usize = 10_000;
const STALLS_MAX: usize = 2_000;
/// Fields that the Antithesis SDKs write for their own use.
const SDK_METADATA_FIELDS: [&str; 2] = ["antithesis_sdk", "antithesis_guidance"];
/// The maximum number of calls per anomaly that the timeline marks.
const MARKED_CALLS_MAX: usize = 1_000;
/// The maximum number of embedded links per fault.
const LINKS_MAX: usize = 100;
/// The names of the outcomes, by their numbers.
const OUTCOMES: [&str; 3] = ["ok", "fail", "info"];
/// What separates words for a filter, besides white space.
const WORD_SEPARATORS: &str = ",:()[]{}\"";

/// The maximum number of lanes (rows of operations) in the timeline. If there are more clients,
/// several share a lane.
pub const LANES_MAX: u64 = 128;

/// One operation, in the form that the timeline's JavaScript code expects.
#[derive(Clone, Debug, Default)]
#[expect(
    missing_docs,
    reason = "fields with self-explanatory names need no docs"
)]
pub struct TimelineOperation<'a> {
    pub index: u64,
    /// Index of the completion, if there is one.
    pub returned: Option<u64>,
    pub from: Nanos,
    /// The time of the completion, or of the end of the record.
    pub until: Nanos,
    /// The outcome of the operation: 0 for ok, 1 for fail, 2 for info.
    pub outcome: u8,
    /// The kind as a [`kind_number`].
    pub kind: u8,
    /// The lane in which it is drawn, from 0.
    pub lane: u64,
    pub process: u64,
    /// The node that the operation was sent to. This field and the following text fields may be
    /// empty.
    pub node: Cow<'a, str>,
    pub key: Cow<'a, str>,
    pub asked: Cow<'a, str>,
    pub ended: Cow<'a, str>,
    pub reason: Cow<'a, str>,
}

impl TimelineOperation<'_> {
    /// Sets only `asked`, `ended` and `reason`.
    pub fn describe(operation: &Operation, usage: &CallUsage, outcome: &Outcome) -> Self {
        let reason = outcome.reason().map(|reason| reason.text.clone());
        Self {
            asked: usage.label(operation).into(),
            ended: outcome.to_string().into(),
            reason: reason.unwrap_or_default().into(),
            ..Self::default()
        }
    }

    /// The text in whose [words](split_words) a filter searches. `filterCalls` joins the same columns.
    pub fn searched_text(&self) -> String {
        let kinds = OperationKind::ALL.get(usize::from(self.kind));
        let kind = kinds.map_or("", |kind| kind.name());
        let outcome = OUTCOMES.get(usize::from(self.outcome)).unwrap_or(&"");
        let texts = [&self.node, &self.key, &self.asked, &self.ended];
        let texts = texts.map(|text| clip(text, TEXT_MAX)).join(" ");
        let group_and_node = clip(&self.node, TEXT_MAX).replace('.', " ");
        format!(
            "p{} {kind} {outcome} {texts} {group_and_node}",
            self.process
        )
    }
}

/// Splits a filter, or the text of an operation, into words in lower case.
pub fn split_words(text: &str) -> impl Iterator<Item = String> {
    text.split(|c: char| c.is_whitespace() || WORD_SEPARATORS.contains(c))
        .filter(|word| !word.is_empty())
        .map(str::to_lowercase)
}

pub(super) struct EmbeddedData {
    /// Base64 of compressed JSON.
    pub base64: String,
    /// The number of operations that it contains.
    pub shown: usize,
}

/// All the data that the report page's JavaScript code needs to draw the timeline and the charts.
#[derive(Serialize)]
pub(super) struct PageData<'a> {
    end: Nanos,
    lanes: u64,
    clients: usize,
    kinds: Vec<&'static str>,
    separators: &'static str,
    /// What keys end with in the history and in logs, but on no page.
    suffix: Option<&'a String>,
    texts: NameInterner,
    calls: CallColumns,
    faults: Vec<Json>,
    states: Vec<Json>,
    leaders: Vec<Json>,
    /// Events that nodes reported through an SDK, other than assertions.
    notes: Vec<Json>,
    stalls: Vec<Json>,
    anomalies: Vec<Json>,
    series: &'a PerformanceSeries,
    logs: &'a [TimedLog],
    #[serde(skip_serializing_if = "Option::is_none")]
    messages: Option<&'a TransmissionColumns<'a>>,
}

/// The calls in columns, with one entry per call. Indexes and times are delta-encoded, so that they
/// compress well. Texts are indexes into `texts`; 0 is the empty text.
#[derive(Debug, Default, Serialize)]
pub(super) struct CallColumns {
    /// The invocation index and time of the previous call.
    #[serde(skip)]
    previous: (u64, Nanos),
    /// The invocation index, relative to the previous call.
    index: Vec<u64>,
    /// The completion index, relative to the invocation; 0 if there is no completion.
    returned: Vec<u64>,
    /// The invocation time, relative to the previous call.
    time: Vec<Nanos>,
    /// Nanoseconds from invocation to completion, or to the end of the record.
    took: Vec<Nanos>,
    /// The outcome of each call: 0 for ok, 1 for fail, 2 for info.
    outcome: Vec<u8>,
    kind: Vec<u8>,
    lane: Vec<u64>,
    process: Vec<u32>,
    node: Vec<u32>,
    key: Vec<u32>,
    asked: Vec<u32>,
    ended: Vec<u32>,
    reason: Vec<u32>,
}

pub(super) fn encode_page_data(
    report: &RunReport<'_>,
    spans: &[FaultSpan],
) -> Result<EmbeddedData, ReportError> {
    let series = performance::series_over_time(report.history);
    let logs = logs::node_log_tails(report);
    let messages = transmissions::message_columns(report);
    let mut max = CALLS_MAX;
    let mut has_estimated = false;
    loop {
        let calls = select_calls(report, spans, max);
        let data = PageData {
            messages: messages.as_ref(),
            ..build_page_data(report, spans, &calls, &series, &logs)
        };
        let base64 = STANDARD.encode(gzip_bytes(&serde_json::to_vec(&data)?)?);
        if base64.len() <= BYTES_MAX || max == 0 {
            let shown = calls.len();
            return Ok(EmbeddedData { base64, shown });
        }
        // The data is too large. On the first retry, estimate from its size how many calls fit. On
        // further retries, halve the number of calls.
        max = match has_estimated {
            false => calls.len() * (BYTES_MAX / 100 * 95) / base64.len(),
            true => calls.len() / 2,
        };
        has_estimated = true;
    }
}

fn gzip_bytes(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes)?;
    encoder.finish()
}

/// Selects at most `max` calls to embed in the page, and returns them in invocation order. Calls
/// near anomalies are preferred, then calls that overlap faults.
fn select_calls<'a>(report: &RunReport<'a>, spans: &[FaultSpan], max: usize) -> Vec<&'a Call> {
    let calls = report.history.calls();
    if calls.len() <= max {
        return calls.iter().collect();
    }
    let anomalies: Vec<_> = report
        .shown_anomalies()
        .map(|(_, anomaly)| anomaly)
        .collect();
    let in_anomaly = |call: &Call| {
        let overlaps =
            |(from, to): (Nanos, Nanos)| call.invoked.time <= to && completion_time(call) >= from;
        anomalies
            .iter()
            .any(|a| a.calls.contains(&call.invoked.index) || overlaps(a.span))
    };
    let in_fault = |call: &Call| {
        let mut injected = spans.iter().filter(|span| span.skipped.is_none());
        injected.any(|s| call.invoked.time <= s.end() && completion_time(call) >= s.from)
    };
    // Take all calls of each priority tier in turn. The first tier that does not fit completely is
    // sampled, and later tiers get no room.
    let mut tiers: [Vec<&Call>; 3] = Default::default();
    for call in calls {
        let tier = match call {
            call if in_anomaly(call) => 0,
            call if in_fault(call) => 1,
            _ => 2,
        };
        tiers[tier].push(call);
    }
    let mut kept = Vec::with_capacity(max);
    for tier in &tiers {
        let remaining = max - kept.len();
        kept.extend(sample_evenly(tier, remaining));
    }
    kept.sort_by_key(|call| call.invoked.index);
    kept
}

/// Picks at most `max` evenly spaced items.
fn sample_evenly<'a, T: Copy>(items: &'a [T], max: usize) -> impl Iterator<Item = T> + 'a {
    let count = items.len().min(max);
    (0..count).filter_map(move |n| items.get(n * items.len() / count).copied())
}

fn completion_time(call: &Call) -> Nanos {
    call.completed.map_or(Nanos::MAX, |stamp| stamp.time)
}

pub(super) fn build_page_data<'a>(
    report: &RunReport<'a>,
    spans: &'a [FaultSpan],
    calls: &[&Call],
    series: &'a PerformanceSeries,
    logs: &'a [TimedLog],
) -> PageData<'a> {
    let end = report.history.end().map_or(0, |stamp| stamp.time);
    let mut texts = NameInterner::default();
    let lanes = lane_count(report.info.clients, calls.iter().map(|call| call.process));
    let calls = encode_call_columns(calls, report.history, lanes, &mut texts);
    let injected = spans.iter().filter(|span| span.skipped.is_none());
    PageData {
        end,
        lanes,
        clients: report.info.clients,
        kinds: OperationKind::ALL.map(OperationKind::name).to_vec(),
        separators: WORD_SEPARATORS,
        suffix: report.info.machine.get(KEY_SUFFIX),
        texts,
        calls,
        faults: injected
            .take(FAULTS_MAX)
            .map(|span| fault_json(report, span))
            .collect(),
        states: node_states_json(report),
        leaders: leaders_json(report),
        notes: sdk_events_json(report),
        stalls: stalls_json(report),
        anomalies: report
            .shown_anomalies()
            .map(|(verdict, anomaly)| anomaly_json(report, verdict, anomaly))
            .collect(),
        series,
        logs,
        messages: None,
    }
}

/// Returns the number of lanes (rows) in the timeline. Each client has one lane, even if its
/// process number changes. If `clients` is 0, meaning unknown, each process number has one. The
/// result is at most [`LANES_MAX`].
pub fn lane_count(clients: usize, processes: impl Iterator<Item = u64>) -> u64 {
    let processes = processes.max().unwrap_or(0).saturating_add(1);
    let clients = match clients as u64 {
        0 => processes,
        clients => clients.min(processes),
    };
    clients.clamp(1, LANES_MAX)
}

fn encode_call_columns(
    calls: &[&Call],
    history: &History,
    lanes: u64,
    texts: &mut NameInterner,
) -> CallColumns {
    let mut columns = CallColumns::default();
    for call in calls {
        columns.push(&timeline_operation(call, history, lanes), texts);
    }
    columns
}

/// Converts a call to the script's format. A call that never completed extends to the end of the
/// record.
fn timeline_operation<'a>(call: &'a Call, history: &History, lanes: u64) -> TimelineOperation<'a> {
    let key = call.operation.key().map(ToString::to_string);
    TimelineOperation {
        index: call.invoked.index,
        returned: call.completed.map(|stamp| stamp.index),
        from: call.invoked.time,
        until: (call.completed.or(history.end())).map_or(0, |stamp| stamp.time),
        outcome: call.outcome.event_type().outcome_number(),
        kind: kind_number(call.operation.kind()),
        lane: call.process % lanes,
        process: call.process,
        node: call.node.as_deref().unwrap_or("").into(),
        key: key.unwrap_or_default().into(),
        ..TimelineOperation::describe(&call.operation, &history.usage(call), &call.outcome)
    }
}

/// The index of a kind of operation in the script's list of kinds.
pub fn kind_number(kind: OperationKind) -> u8 {
    let index = OperationKind::ALL.iter().position(|k| *k == kind);
    index
        .and_then(|index| u8::try_from(index).ok())
        .unwrap_or(0)
}

impl CallColumns {
    /// Adds a call. Calls must be added in the order of invocation.
    pub(super) fn push(&mut self, entry: &TimelineOperation<'_>, texts: &mut NameInterner) {
        let (index, time) = self.previous;
        self.previous = (entry.index, entry.from);
        self.index.push(entry.index.saturating_sub(index));
        self.time.push(entry.from.saturating_sub(time));
        let returned = entry.returned.unwrap_or(entry.index);
        self.returned.push(returned.saturating_sub(entry.index));
        self.took.push(entry.until.saturating_sub(entry.from));
        self.outcome.push(entry.outcome);
        self.kind.push(entry.kind);
        self.lane.push(entry.lane);
        let mut intern = |text: &str| texts.number(&clip(text, TEXT_MAX));
        self.process.push(intern(&format!("p{}", entry.process)));
        self.node.push(intern(&entry.node));
        self.key.push(intern(&entry.key));
        self.asked.push(intern(&entry.asked));
        self.ended.push(intern(&entry.ended));
        self.reason.push(intern(&entry.reason));
    }
}

fn fault_json(report: &RunReport<'_>, span: &FaultSpan) -> Json {
    let links = span.links.iter().take(LINKS_MAX);
    let links = links.map(|(from, to)| (clip(from, NODE_MAX), clip(to, NODE_MAX)));
    json!({
        "name": clip(&span.fault, TEXT_MAX),
        "colour": report.fault_colour(&span.fault),
        "from": span.from,
        "to": span.to,
        "what": clip(&span.what, TEXT_MAX),
        "bit": span.bit,
        "effect": describe_effect(span).0,
        "range": format_fault_range(report, span),
        "links": links.collect::<Vec<_>>(),
        // Whether the fault blocks these links completely.
        "cuts": report.cutting.contains(&span.fault.as_str()),
    })
}

fn node_states_json(report: &RunReport<'_>) -> Vec<Json> {
    let events = report.history.node_events().iter().take(STATES_MAX);
    let state = |(time, event): &(Nanos, NodeEvent)| {
        let (node, detail) = (clip(&event.node, TEXT_MAX), clip(&event.detail, TEXT_MAX));
        let (state, detail) = match event.is_freeze() {
            true => (json!(detail), "".into()),
            false => (json!(event.state), detail),
        };
        json!({ "node": node, "time": time, "state": state, "detail": detail })
    };
    events.map(state).collect()
}

fn leaders_json(report: &RunReport<'_>) -> Vec<Json> {
    let events = report.history.leader_events().iter().take(STATES_MAX);
    let leader = |(time, event): &(Nanos, LeaderEvent)| {
        let node = clip(&event.node, TEXT_MAX);
        json!({ "node": node, "time": time, "leads": event.leads })
    };
    events.map(leader).collect()
}

fn sdk_events_json(report: &RunReport<'_>) -> Vec<Json> {
    let lines = report.logs.iter().flat_map(|log| {
        let lines = log
            .lines
            .iter()
            .filter_map(|(_, line)| AssertionLine::of(line));
        lines.map(|line| (&log.node, line))
    });
    let notes = lines.flat_map(|(node, line)| {
        let fields = line
            .others
            .into_iter()
            .filter(|(name, _)| !SDK_METADATA_FIELDS.contains(&name.as_str()));
        fields.map(move |(name, value)| {
            let text = format!("{name} {value}");
            let text = clip(&text, TEXT_MAX);
            json!({ "node": clip(node, TEXT_MAX), "time": line.time, "text": text })
        })
    });
    notes.take(STATES_MAX).collect()
}

fn stalls_json(report: &RunReport<'_>) -> Vec<Json> {
    let stalls = report.history.machine_stalls().take(STALLS_MAX);
    let to_json = |(end, stall): &(Nanos, MachineStall)| {
        let from = end.saturating_sub(stall.lasted);
        json!({ "from": from, "to": end, "what": clip(&stall.what, NODE_MAX) })
    };
    stalls.map(to_json).collect()
}

fn anomaly_json(report: &RunReport<'_>, verdict: &Verdict, anomaly: &Anomaly) -> Json {
    let anomaly_holds = AnomalyHolds::new(verdict, &anomaly_calls(report, anomaly));
    let (from, to) = anomaly_span(report, verdict, anomaly);
    // A lease may expire after the history ends, so holds are clipped to the time of the last event.
    let end = report.history.end().map_or(0, |end| end.time);
    // Encode each period for which a lock or permits were held as the index of the acquiring call,
    // the start time and the end time.
    let holds = anomaly_holds
        .iter()
        .map(|(index, from, to)| (index, from, to.min(end)));
    json!({
        "sentence": clip(&anomaly.sentence, TEXT_MAX),
        "from": from,
        "to": to.min(end).max(from),
        "calls": anomaly.calls.get(..MARKED_CALLS_MAX).unwrap_or(&anomaly.calls),
        "holds": holds.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_sample_begins_with_the_first_and_keeps_the_order() {
        let items: Vec<u32> = (0..10).collect();
        assert_eq!(sample_evenly(&items, 4).collect::<Vec<_>>(), [0, 2, 5, 7]);
        assert_eq!(sample_evenly(&items, 99).count(), 10);
        assert_eq!(sample_evenly(&items, 0).count(), 0);
    }
}
