//! The messages between nodes as compact columns for the page's script, which draws those in view.

use std::borrow::Cow;

use serde::Serialize;

use super::causal_past::{self, MessageTransmission};
use super::extent::anomaly_span;
use super::text::clip;
use super::{NODE_MAX, RunReport, TEXT_MAX};
use crate::Nanos;
use crate::history::journal::index::NameInterner;

const TRANSMISSIONS_MAX: usize = 50_000;

/// The messages in columns, with one entry per message. `kind` and `about` are indexes into `texts`.
#[derive(Default, Serialize)]
pub(super) struct TransmissionColumns<'a> {
    nodes: Vec<Cow<'a, str>>,
    texts: NameInterner,
    /// For each message, the nanoseconds between the sending of the previous message and its own.
    sent: Vec<Nanos>,
    /// Nanoseconds until the message arrived or was lost; -1 if that is unknown.
    took: Vec<i64>,
    from: Vec<u32>,
    /// The index of each message's receiving node; -1 for a broadcast that arrived nowhere.
    to: Vec<i64>,
    /// The discriminant of [`DeliveryOutcome`](causal_past::DeliveryOutcome).
    fate: Vec<u8>,
    kind: Vec<u32>,
    about: Vec<u32>,
    heartbeats: Vec<u32>,
    /// The time range of the embedded messages, if some were omitted.
    only: Option<(Nanos, Nanos)>,
}

/// Encodes the messages of a run. If there are too many, keeps those around the first anomaly, or
/// else the earliest.
pub(super) fn message_columns<'a>(report: &RunReport<'a>) -> Option<TransmissionColumns<'a>> {
    let messages = report.messages?;
    let mut selected = causal_past::all_transmissions(messages);
    let mut window = None;
    if selected.len() > TRANSMISSIONS_MAX {
        let first = report.shown_anomalies().next();
        let center = first.map_or(0, |(verdict, anomaly)| {
            anomaly_span(report, verdict, anomaly).0
        });
        selected.sort_by_key(|transmission| transmission.sent.abs_diff(center));
        selected.truncate(TRANSMISSIONS_MAX);
        selected
            .sort_by_key(|transmission| (transmission.sent, transmission.message, transmission.to));
        window = selected
            .first()
            .zip(selected.last())
            .map(|(a, b)| (a.sent, b.sent));
    }
    let mut texts = NameInterner::default();
    let mut columns = TransmissionColumns {
        nodes: messages
            .nodes
            .iter()
            .map(|node| clip(node, NODE_MAX))
            .collect(),
        only: window,
        ..TransmissionColumns::default()
    };
    let mut previous_sent = 0;
    for transmission in &selected {
        columns.push(transmission, previous_sent, &mut texts);
        previous_sent = transmission.sent;
    }
    columns.texts = texts;
    Some(columns)
}

impl TransmissionColumns<'_> {
    fn push(
        &mut self,
        transmission: &MessageTransmission<'_>,
        previous_sent: Nanos,
        texts: &mut NameInterner,
    ) {
        let took = transmission
            .ended
            .map(|ended| ended.saturating_sub(transmission.sent));
        let kind = texts.number(&clip(transmission.kind, TEXT_MAX));
        if transmission.is_heartbeat() && !self.heartbeats.contains(&kind) {
            self.heartbeats.push(kind);
        }
        self.sent
            .push(transmission.sent.saturating_sub(previous_sent));
        self.took
            .push(took.and_then(|took| took.try_into().ok()).unwrap_or(-1));
        self.from.push(transmission.from);
        self.to.push(transmission.to.map_or(-1, i64::from));
        self.fate.push(transmission.fate as u8);
        self.kind.push(kind);
        self.about
            .push(texts.number(&clip(transmission.about, TEXT_MAX)));
    }
}
