//! Turns requests into the rows of a diagram.

use std::collections::BTreeSet;

use super::index::RequestIndex;
use crate::Nanos;
use crate::history::request::LoggedRequest;
use crate::report::text::{clip, count};

/// The statements of a transaction share a row up to this length, in bytes.
const MERGED_LENGTH_MAX: usize = 80;
/// The maximum lengths of a request's name or fault, and of a value, in characters. Names that
/// list commands or tables often differ only at their end.
pub(super) const NAME_MAX: usize = 120;
const VALUE_MAX: usize = 16;
const VALUES_MAX: usize = 3;

/// One or more requests, or a note about a node.
#[derive(Clone, Debug)]
pub(super) struct RequestRow<'a> {
    pub(super) time: Nanos,
    /// The sender, or the subject of the note.
    pub(super) node: &'a str,
    /// The row's first request; `None` for a note.
    pub(super) request: Option<&'a LoggedRequest>,
    /// `None` for a note, and for a summary of many requests.
    pub(super) connection: Option<u32>,
    pub(super) text: String,
    /// What went wrong, if anything.
    pub(super) alert: String,
    pub(super) repetitions: u64,
}

impl<'a> RequestRow<'a> {
    pub(super) fn from_note(time: Nanos, node: &'a str, alert: String) -> Self {
        Self {
            time,
            node,
            request: None,
            connection: None,
            text: String::new(),
            alert,
            repetitions: 1,
        }
    }

    pub(super) fn from_request(request: &'a LoggedRequest, text: String) -> Self {
        let alert = match &request.fault {
            Some(fault) => clip(fault, NAME_MAX).into_owned(),
            None if request.is_error => "error".to_owned(),
            None if request.answered.is_none() => "no reply".to_owned(),
            None => String::new(),
        };
        Self {
            time: request.forwarded(),
            node: &request.from,
            request: Some(request),
            connection: Some(request.connection),
            text,
            alert,
            repetitions: 1,
        }
    }

    pub(super) fn server(&self) -> Option<&'a str> {
        self.request.map(|request| &*request.to)
    }

    pub(super) fn label(&self) -> String {
        match self.repetitions {
            1 => self.text.clone(),
            repetitions => format!("{} × {}", count(repetitions), self.text),
        }
    }
}

/// Makes rows of the requests at these positions, in the order in which their servers got them.
pub(super) fn build_rows<'a>(
    index: &RequestIndex<'a>,
    positions: &BTreeSet<usize>,
) -> Vec<RequestRow<'a>> {
    let requests = index.requests;
    let mut order: Vec<usize> = positions.iter().copied().collect();
    order.sort_by_key(|&at| {
        // A `BEGIN` moves down to its first statement, which saves a row.
        let is_begin = requests[at].name == "BEGIN" && requests[at].fault.is_none();
        let next = index.group_at(at).requests.get(1).filter(|_| is_begin);
        let anchor = next.map_or(at, |next| at.max(*next));
        (requests[anchor].forwarded(), anchor)
    });
    let mut rows: Vec<RequestRow<'a>> = Vec::new();
    let mut last_group = None;
    let mut shown: Vec<&str> = Vec::new();
    for at in order {
        let (request, group) = (&requests[at], Some(index.group_of[at]));
        let mut values = index.variable_values(request);
        if group != last_group {
            shown.clear();
        }
        values.retain(|value| !shown.contains(value));
        values.truncate(VALUES_MAX);
        let row = RequestRow::from_request(request, describe_request(request, &values));
        shown.extend(values);
        if let Some(last) = rows.last_mut()
            && group == last_group
            && last.alert.is_empty()
            && (last.text == "BEGIN"
                || row.alert.is_empty() && last.text.len() + row.text.len() <= MERGED_LENGTH_MAX)
        {
            last.text = format!("{}, {}", last.text, row.text);
            last.time = row.time;
            last.alert = row.alert;
        } else {
            rows.push(row);
        }
        last_group = group;
    }
    rows.dedup_by(|row, kept| {
        let is_same =
            (row.connection, &row.text, &row.alert) == (kept.connection, &kept.text, &kept.alert);
        kept.repetitions += u64::from(is_same);
        is_same
    });
    rows
}

/// `UPDATE stock (k7, 4)`.
fn describe_request(request: &LoggedRequest, values: &[&str]) -> String {
    let name = clip(&request.name, NAME_MAX);
    if values.is_empty() {
        return name.into_owned();
    }
    let values: Vec<_> = values.iter().map(|value| clip(value, VALUE_MAX)).collect();
    format!("{name} ({})", values.join(", "))
}
