//! The operations of a run as compact columns for the page's script: compressed JSON in base64.
//!
//! The size is limited. From a long history, the page gets the operations around contradictions
//! first, then those that overlap faults, then an even sample of the rest.

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::contradiction::calls_of;
use super::holding::AnomalyHolds;
use super::logs::{self, NodeLogLines};
use super::passages::{self, TransmissionColumns};
use super::performance::{self, PerformanceSeries};
use super::text::clip;
use super::window::{TimelineOperation, lane_count};
use super::{ReportError, RunReport};
use crate::assertion::AssertionLine;
use crate::history::fault::{FaultSpan, LeaderEvent, MachineStall, NodeEvent};
use crate::history::journal::index::NameInterner;
use crate::{Anomaly, Call, Nanos, OperationKind, Verdict};

const CALLS_MAX: usize = 200_000;
/// The most that the embedded data may take, in bytes of base64.
const BYTES_MAX: usize = 3_000_000;
pub(super) const FAULTS_MAX: usize = 2_000;
const STATES_MAX: usize = 10_000;
const STALLS_MAX: usize = 2_000;
/// What SDKs write for themselves.
const ABOUT_ASSERTIONS: [&str; 2] = ["antithesis_sdk", "antithesis_guidance"];
/// The most calls of one contradiction that are marked in the timeline.
const FRAMES_MAX: usize = 1_000;
/// The longest text of one operation, in characters.
pub(super) const TEXT_MAX: usize = 240;
/// The most links of one fault that are embedded.
const LINKS_MAX: usize = 100;
/// The longest name of a node, in characters.
pub(super) const NODE_MAX: usize = 40;

pub(super) struct EmbeddedData {
    /// Base64 of compressed JSON.
    pub base64: String,
    /// How many operations it holds.
    pub shown: usize,
}

/// Everything that the script draws.
#[derive(Serialize)]
pub(super) struct PageData<'a> {
    end: Nanos,
    lanes: u64,
    clients: usize,
    kinds: Vec<&'static str>,
    texts: NameInterner,
    calls: CallColumns,
    faults: Vec<Json>,
    states: Vec<Json>,
    leaders: Vec<Json>,
    /// What nodes told of themselves, besides assertions.
    notes: Vec<Json>,
    stalls: Vec<Json>,
    anomalies: Vec<Json>,
    series: &'a PerformanceSeries,
    logs: &'a [NodeLogLines<'a>],
    #[serde(skip_serializing_if = "Option::is_none")]
    messages: Option<&'a TransmissionColumns<'a>>,
}

/// One entry a call in each column. Texts are numbers of `texts`; 0 is the empty text.
#[derive(Debug, Default, Serialize)]
pub(super) struct CallColumns {
    /// Index and time of the invocation of the last call.
    #[serde(skip)]
    last: (u64, Nanos),
    /// Index of the invocation, less that of the call before.
    index: Vec<u64>,
    /// Index of the completion, less that of the invocation; 0 if there is none.
    returned: Vec<u64>,
    /// Time of the invocation, less that of the call before.
    time: Vec<Nanos>,
    /// Nanoseconds from invocation to completion, or to the end of the record.
    took: Vec<Nanos>,
    /// 0 ok, 1 fail, 2 info.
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

pub(super) fn embed(
    report: &RunReport<'_>,
    spans: &[FaultSpan],
) -> Result<EmbeddedData, ReportError> {
    let series = performance::over_time(report.history);
    let logs = logs::of(report);
    let messages = passages::of(report);
    let mut max = CALLS_MAX;
    let mut fitted = false;
    loop {
        let calls = chosen(report, spans, max);
        let data = PageData {
            messages: messages.as_ref(),
            ..data(report, spans, &calls, &series, &logs)
        };
        let base64 = STANDARD.encode(compress(&serde_json::to_vec(&data)?)?);
        if base64.len() <= BYTES_MAX || max == 0 {
            let shown = calls.len();
            return Ok(EmbeddedData { base64, shown });
        }
        // Estimates from the size how many fit; if that is too many, tries half as many.
        max = match fitted {
            false => calls.len() * (BYTES_MAX / 100 * 95) / base64.len(),
            true => calls.len() / 2,
        };
        fitted = true;
    }
}

fn compress(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes)?;
    encoder.finish()
}

/// At most `max` calls in the order of invocation: all if they fit.
fn chosen<'a>(report: &RunReport<'a>, spans: &[FaultSpan], max: usize) -> Vec<&'a Call> {
    let calls = report.history.calls();
    if calls.len() <= max {
        return calls.iter().collect();
    }
    let anomalies: Vec<_> = report.anomalies().map(|(_, told)| told).collect();
    let in_anomaly = |call: &Call| {
        let overlaps = |(from, to): (Nanos, Nanos)| call.invoked.time <= to && end_of(call) >= from;
        anomalies
            .iter()
            .any(|a| a.calls.contains(&call.invoked.index) || overlaps(a.span))
    };
    let in_fault = |call: &Call| {
        let mut done = spans.iter().filter(|span| span.skipped.is_none());
        done.any(|s| call.invoked.time <= s.to.unwrap_or(Nanos::MAX) && end_of(call) >= s.from)
    };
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
        let room = max - kept.len();
        kept.extend(evenly(tier, room));
    }
    kept.sort_by_key(|call| call.invoked.index);
    kept
}

/// At most `max` of the items, evenly spread.
fn evenly<'a, T: Copy>(items: &'a [T], max: usize) -> impl Iterator<Item = T> + 'a {
    let count = items.len().min(max);
    (0..count).filter_map(move |n| items.get(n * items.len() / count).copied())
}

fn end_of(call: &Call) -> Nanos {
    call.completed.map_or(Nanos::MAX, |stamp| stamp.time)
}

pub(super) fn data<'a>(
    report: &RunReport<'a>,
    spans: &'a [FaultSpan],
    calls: &[&Call],
    series: &'a PerformanceSeries,
    logs: &'a [NodeLogLines<'a>],
) -> PageData<'a> {
    let end = report.history.end().map_or(0, |stamp| stamp.time);
    let mut texts = NameInterner::default();
    let lanes = lane_count(report.info.clients, calls.iter().map(|call| call.process));
    let calls = columns(calls, end, lanes, &mut texts);
    let done = spans.iter().filter(|span| span.skipped.is_none());
    PageData {
        end,
        lanes,
        clients: report.info.clients,
        kinds: OperationKind::ALL.map(OperationKind::name).to_vec(),
        texts,
        calls,
        faults: done
            .take(FAULTS_MAX)
            .map(|span| fault(report, span))
            .collect(),
        states: states(report),
        leaders: leaders(report),
        notes: notes(report),
        stalls: stalls(report),
        anomalies: report
            .anomalies()
            .map(|(verdict, told)| contradiction(report, verdict, told))
            .collect(),
        series,
        logs,
        messages: None,
    }
}

fn columns(calls: &[&Call], end: Nanos, lanes: u64, texts: &mut NameInterner) -> CallColumns {
    let mut columns = CallColumns::default();
    for call in calls {
        columns.push(&entry(call, end, lanes), texts);
    }
    columns
}

/// A call in the script's format. One that never completed extends to the end of the record.
fn entry<'a>(call: &'a Call, end: Nanos, lanes: u64) -> TimelineOperation<'a> {
    let reason = call.outcome.reason().map_or("", |reason| &reason.text);
    let key = call.operation.key().map(ToString::to_string);
    TimelineOperation {
        index: call.invoked.index,
        returned: call.completed.map(|stamp| stamp.index),
        from: call.invoked.time,
        until: call.completed.map_or(end, |stamp| stamp.time),
        outcome: call.outcome.event_type().outcome_number(),
        kind: kind_number(call.operation.kind()),
        lane: call.process % lanes,
        process: call.process,
        node: call.node.as_deref().unwrap_or("").into(),
        key: key.unwrap_or_default().into(),
        asked: call.operation.to_string().into(),
        ended: call.outcome.to_string().into(),
        reason: reason.into(),
    }
}

/// The number of a kind in the script's list of kinds.
pub(super) fn kind_number(kind: OperationKind) -> u8 {
    let at = OperationKind::ALL.iter().position(|k| *k == kind);
    at.and_then(|at| u8::try_from(at).ok()).unwrap_or(0)
}

impl CallColumns {
    /// Adds a call. Calls must be added in the order of invocation.
    pub(super) fn push(&mut self, entry: &TimelineOperation<'_>, texts: &mut NameInterner) {
        let (index, time) = self.last;
        self.last = (entry.index, entry.from);
        self.index.push(entry.index.saturating_sub(index));
        self.time.push(entry.from.saturating_sub(time));
        let returned = entry.returned.unwrap_or(entry.index);
        self.returned.push(returned.saturating_sub(entry.index));
        self.took.push(entry.until.saturating_sub(entry.from));
        self.outcome.push(entry.outcome);
        self.kind.push(entry.kind);
        self.lane.push(entry.lane);
        let mut number = |text: &str| texts.number(&clip(text, TEXT_MAX));
        self.process.push(number(&format!("p{}", entry.process)));
        self.node.push(number(&entry.node));
        self.key.push(number(&entry.key));
        self.asked.push(number(&entry.asked));
        self.ended.push(number(&entry.ended));
        self.reason.push(number(&entry.reason));
    }
}

fn fault(report: &RunReport<'_>, span: &FaultSpan) -> Json {
    let links = span.links.iter().take(LINKS_MAX);
    let links = links.map(|(from, to)| (clip(from, NODE_MAX), clip(to, NODE_MAX)));
    json!({
        "name": clip(&span.fault, TEXT_MAX),
        "colour": report.colour(&span.fault),
        "from": span.from,
        "to": span.to,
        "what": clip(&span.what, TEXT_MAX),
        "bit": span.bit,
        "links": links.collect::<Vec<_>>(),
        // Whether it blocks the links completely.
        "cuts": report.cutting.contains(&span.fault.as_str()),
    })
}

fn states(report: &RunReport<'_>) -> Vec<Json> {
    let events = report.history.node_events().iter().take(STATES_MAX);
    let state = |(time, event): &(Nanos, NodeEvent)| {
        let (node, detail) = (clip(&event.node, TEXT_MAX), clip(&event.detail, TEXT_MAX));
        json!({ "node": node, "time": time, "state": event.state, "detail": detail })
    };
    events.map(state).collect()
}

fn leaders(report: &RunReport<'_>) -> Vec<Json> {
    let events = report.history.leader_events().iter().take(STATES_MAX);
    let leader = |(time, event): &(Nanos, LeaderEvent)| {
        let node = clip(&event.node, TEXT_MAX);
        json!({ "node": node, "time": time, "leads": event.leads })
    };
    events.map(leader).collect()
}

fn notes(report: &RunReport<'_>) -> Vec<Json> {
    let lines = report.logs.iter().flat_map(|log| {
        let lines = log.lines.iter().filter_map(|line| AssertionLine::of(line));
        lines.map(|line| (&log.node, line))
    });
    let notes = lines.flat_map(|(node, line)| {
        let told = line
            .others
            .into_iter()
            .filter(|(name, _)| !ABOUT_ASSERTIONS.contains(&name.as_str()));
        told.map(move |(name, value)| {
            let text = format!("{name} {value}");
            let text = clip(&text, TEXT_MAX);
            json!({ "node": clip(node, TEXT_MAX), "time": line.time, "text": text })
        })
    });
    notes.take(STATES_MAX).collect()
}

fn stalls(report: &RunReport<'_>) -> Vec<Json> {
    let all = report.history.machine_stalls().take(STALLS_MAX);
    let stall = |(end, still): &(Nanos, MachineStall)| {
        let from = end.saturating_sub(still.lasted);
        json!({ "from": from, "to": end, "what": clip(&still.what, NODE_MAX) })
    };
    all.map(stall).collect()
}

/// When a contradiction is: of a lock, when several hold it, not when they ask for it.
pub(super) fn span_of(
    report: &RunReport<'_>,
    verdict: &Verdict,
    anomaly: &Anomaly,
) -> (Nanos, Nanos) {
    let holding = AnomalyHolds::of(verdict, &calls_of(report, anomaly));
    holding.too_much().unwrap_or(anomaly.span)
}

fn contradiction(report: &RunReport<'_>, verdict: &Verdict, anomaly: &Anomaly) -> Json {
    let holding = AnomalyHolds::of(verdict, &calls_of(report, anomaly));
    let (from, to) = span_of(report, verdict, anomaly);
    // A lease may last longer than the record.
    let end = report.history.end().map_or(0, |end| end.time);
    // What clients held, by the call that granted it: from when until when.
    let holds = holding.all().map(|(at, from, to)| (at, from, to.min(end)));
    json!({
        "sentence": clip(&anomaly.sentence, TEXT_MAX),
        "from": from,
        "to": to.min(end).max(from),
        "calls": anomaly.calls.get(..FRAMES_MAX).unwrap_or(&anomaly.calls),
        "holds": holds.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_sample_begins_with_the_first_and_keeps_the_order() {
        let items: Vec<u32> = (0..10).collect();
        assert_eq!(evenly(&items, 4).collect::<Vec<_>>(), [0, 2, 5, 7]);
        assert_eq!(evenly(&items, 99).count(), 10);
        assert_eq!(evenly(&items, 0).count(), 0);
    }
}
