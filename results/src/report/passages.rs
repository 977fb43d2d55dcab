//! The messages between nodes as compact columns for the page's script, which draws those in view.

use std::borrow::Cow;

use serde::Serialize;

use super::RunReport;
use super::columns::{self, NODE_MAX, TEXT_MAX};
use super::cone::{self, MessageTransmission};
use super::text::clip;
use crate::Nanos;
use crate::history::journal::index::NameInterner;

const PASSAGES_MAX: usize = 50_000;

/// Each column has one entry for each message. `kind` and `about` are places in `texts`.
#[derive(Default, Serialize)]
pub(super) struct TransmissionColumns<'a> {
    nodes: Vec<Cow<'a, str>>,
    texts: NameInterner,
    /// The time since the previous message was sent.
    sent: Vec<Nanos>,
    /// Nanoseconds until it arrived or was lost; -1 if that is unknown.
    took: Vec<i64>,
    from: Vec<u32>,
    /// -1 for a broadcast that never arrived.
    to: Vec<i64>,
    /// As [`DeliveryOutcome`](cone::DeliveryOutcome) numbers them.
    fate: Vec<u8>,
    kind: Vec<u32>,
    about: Vec<u32>,
    heartbeats: Vec<u32>,
    /// The interval from which messages are embedded, if some are left out.
    only: Option<(Nanos, Nanos)>,
}

/// The messages of a run; of too many, those around the first contradiction, or the first.
pub(super) fn of<'a>(report: &RunReport<'a>) -> Option<TransmissionColumns<'a>> {
    let messages = report.messages?;
    let mut all = cone::all(messages);
    let mut only = None;
    if all.len() > PASSAGES_MAX {
        let first = report.anomalies().next();
        let middle = first.map_or(0, |(verdict, told)| {
            columns::span_of(report, verdict, told).0
        });
        all.sort_by_key(|passage| passage.sent.abs_diff(middle));
        all.truncate(PASSAGES_MAX);
        all.sort_by_key(|passage| (passage.sent, passage.message, passage.to));
        only = all.first().zip(all.last()).map(|(a, b)| (a.sent, b.sent));
    }
    let mut texts = NameInterner::default();
    let mut columns = TransmissionColumns {
        nodes: messages
            .nodes
            .iter()
            .map(|node| clip(node, NODE_MAX))
            .collect(),
        only,
        ..TransmissionColumns::default()
    };
    let mut last = 0;
    for passage in &all {
        columns.push(passage, last, &mut texts);
        last = passage.sent;
    }
    columns.texts = texts;
    Some(columns)
}

impl TransmissionColumns<'_> {
    fn push(&mut self, passage: &MessageTransmission<'_>, last: Nanos, texts: &mut NameInterner) {
        let took = passage
            .ended
            .map(|ended| ended.saturating_sub(passage.sent));
        let kind = texts.number(&clip(passage.kind, TEXT_MAX));
        if passage.is_heartbeat() && !self.heartbeats.contains(&kind) {
            self.heartbeats.push(kind);
        }
        self.sent.push(passage.sent.saturating_sub(last));
        self.took
            .push(took.and_then(|took| took.try_into().ok()).unwrap_or(-1));
        self.from.push(passage.from);
        self.to.push(passage.to.map_or(-1, i64::from));
        self.fate.push(passage.fate as u8);
        self.kind.push(kind);
        self.about
            .push(texts.number(&clip(passage.about, TEXT_MAX)));
    }
}
