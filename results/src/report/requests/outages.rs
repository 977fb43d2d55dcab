//! Crashes, and the requests that stop or repeat after them. They show work that was never done,
//! and so has no requests of its own.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use super::index::{RequestIndex, has_lost_reply};
use super::rows::{NAME_MAX, RequestRow};
use crate::history::endpoint::CLIENTS;
use crate::history::fault::SelfExit;
use crate::history::request::LoggedRequest;
use crate::report::text::{clip, instant};
use crate::{History, Nanos, NodeState};

/// How many of a node's last requests before a crash are shown.
pub(super) const LAST_REQUESTS_MAX: usize = 3;
/// How many of a node's last requests show what it usually does.
pub(super) const SAMPLE_SIZE: usize = 100;
/// Requests that stop for a shorter time have only paused.
const STALL_MIN: Nanos = 1_000_000_000;
/// A request that is sent less often, such as a migration, is not expected again.
const REGULAR_COUNT_MIN: usize = 3;
/// How many kinds of stopped or repeated requests are named.
const KINDS_MAX: usize = 3;
const CRASHES_MAX: usize = 256;

/// The end of a node's process during the run.
#[derive(Clone, Copy)]
pub(super) struct NodeCrash<'a> {
    pub(super) time: Nanos,
    pub(super) node: &'a str,
    /// When the node was ready again.
    pub(super) until: Nanos,
    is_kill: bool,
}

impl<'a> NodeCrash<'a> {
    pub(super) fn row(&self) -> RequestRow<'a> {
        let verb = if self.is_kill { "was killed" } else { "exited" };
        let text = match self.until {
            Nanos::MAX => format!("{} {verb}", self.node),
            until => format!("{} {verb}; ready again at {}", self.node, instant(until)),
        };
        RequestRow::from_note(self.time, self.node, text)
    }
}

/// The last crashes until `end`, in order.
pub(super) fn find_crashes(history: &History, end: Nanos) -> Vec<NodeCrash<'_>> {
    let mut ready: BTreeMap<&str, Nanos> = BTreeMap::new();
    let mut crashes = Vec::new();
    for (time, event) in history.node_events().iter().rev() {
        let (time, node) = (*time, &*event.node);
        let is_kill = event.state == NodeState::Killed;
        let is_exit =
            event.state == NodeState::Died || SelfExit::of(event) == Some(SelfExit::Restart);
        if event.state == NodeState::Ready {
            ready.insert(node, time);
        } else if (is_kill || is_exit) && time <= end && crashes.len() < CRASHES_MAX {
            let until = ready.get(node).copied().unwrap_or(Nanos::MAX);
            crashes.push(NodeCrash {
                time,
                node,
                until,
                // After SIGTERM, a node may have exited before it had to be killed.
                is_kill: is_kill && !event.detail.starts_with("exit code"),
            });
        }
    }
    crashes.reverse();
    crashes
}

/// Finds the first crash after which a node stops a good part of its usual requests until `end`.
/// Returns the positions of its last requests, and rows about the time since.
pub(super) fn find_stall<'a>(
    index: &RequestIndex<'a>,
    crashes: &[NodeCrash<'a>],
    end: Nanos,
) -> Option<(Vec<usize>, Vec<RequestRow<'a>>)> {
    let requests = index.requests;
    let mut by_sender: BTreeMap<&'a str, Vec<usize>> = BTreeMap::new();
    let mut last_sent: FxHashMap<(&str, &str), Nanos> = FxHashMap::default();
    for (at, request) in requests.iter().enumerate().take(index.position_after(end)) {
        let sender = &*request.from;
        by_sender.entry(sender).or_default().push(at);
        last_sent.insert((sender, request.name.as_str()), request.sent);
    }
    // The workload decides what clients send.
    let clients = by_sender.remove(CLIENTS).unwrap_or_default();

    for crash in crashes
        .iter()
        .filter(|crash| end.saturating_sub(crash.time) >= STALL_MIN)
    {
        // A node that was done before the load began, such as a migration, has not stalled.
        let load_start = clients
            .first()
            .filter(|at| requests[**at].sent < crash.time);
        for (&node, positions) in by_sender
            .iter()
            .filter(|(_, sent)| sent.last() > load_start)
        {
            let before = positions.partition_point(|at| requests[*at].sent <= crash.time);
            let sample = &positions[before.saturating_sub(SAMPLE_SIZE)..before];
            let stopped = sample.iter().map(|at| &requests[*at]).filter(|request| {
                let last = last_sent.get(&(node, request.name.as_str()));
                (node == crash.node || &*request.to == crash.node)
                    && last.is_some_and(|last| *last <= crash.time)
            });
            let mut stopped = count_kinds(stopped);
            stopped.retain(|(_, count)| *count >= REGULAR_COUNT_MIN);
            let total: usize = stopped.iter().map(|(_, count)| *count).sum();
            if total * 4 <= sample.len() {
                continue;
            }
            let mut rows = summarize_requests(index, Some(node), (crash.time, end));
            let mut last: Vec<usize> = sample
                .iter()
                .rev()
                .take(LAST_REQUESTS_MAX)
                .copied()
                .collect();
            // The last turn of the loop before the crash may have taken the lock that it now awaits.
            for repeated in rows.iter().filter_map(|row| row.request) {
                let mut earlier = positions[..before].iter().copied();
                last.extend(earlier.rfind(|at| requests[*at].name == repeated.name));
            }
            let names = stopped.iter().take(KINDS_MAX);
            let names: Vec<_> = names
                .map(|(request, _)| clip(&request.name, NAME_MAX))
                .collect();
            let text = format!(
                "since {}, {node} has sent no {}",
                instant(crash.time),
                names.join(", no ")
            );
            rows.extend([crash.row(), RequestRow::from_note(end, node, text)]);
            return Some((last, rows));
        }
    }
    None
}

/// Finds a node that runs on, but has sent nothing to one of its servers until `end`, as if it never
/// reconnected. Returns the same as [`find_stall`]. An idle link is silent too, so its last reply
/// must have been lost, or most requests to the node must have failed since.
pub(super) fn find_silent_link<'a>(
    index: &RequestIndex<'a>,
    crashes: &[NodeCrash<'a>],
    end: Nanos,
) -> Option<(Vec<usize>, Vec<RequestRow<'a>>)> {
    let requests: &'a [LoggedRequest] = &index.requests[..index.position_after(end)];
    // The number of requests on each link, and the position of the last.
    let mut links: BTreeMap<(&str, &str), (usize, usize)> = BTreeMap::new();
    for (at, request) in requests.iter().enumerate() {
        let link = links.entry((&*request.from, &*request.to)).or_default();
        *link = (link.0 + 1, at);
    }
    let is_failing = |at: usize| {
        let incoming = requests[at..]
            .iter()
            .filter(|request| request.to == requests[at].from);
        let failed = incoming
            .clone()
            .filter(|request| has_failed(request))
            .count();
        failed >= REGULAR_COUNT_MIN && failed * 2 > incoming.count()
    };
    let silent = links.into_values().filter(|&(count, at)| {
        let last = &requests[at];
        &*last.from != CLIENTS
            && count >= REGULAR_COUNT_MIN
            && end.saturating_sub(last.sent) >= STALL_MIN
            && !crashes
                .iter()
                .any(|crash| crash.node == &*last.from && crash.time >= last.sent)
            && (has_lost_reply(last) || is_failing(at))
    });
    let (_, at) = silent.max()?;
    let last = &requests[at];
    let node = &*last.from;
    let mut rows = summarize_requests(index, Some(node), (last.sent, end));
    let text = format!(
        "since {}, {node} has sent no request to {}",
        instant(last.sent),
        last.to
    );
    rows.push(RequestRow::from_note(end, node, text));
    Some((vec![at], rows))
}

/// One row for each of the most frequent kinds of request in a period: those from or to `node`, or
/// all.
pub(super) fn summarize_requests<'a>(
    index: &RequestIndex<'a>,
    node: Option<&str>,
    (start, end): (Nanos, Nanos),
) -> Vec<RequestRow<'a>> {
    let requests = index.requests;
    let period = requests
        .iter()
        .take(index.position_after(end))
        .skip(index.position_after(start));
    // A fault that strikes a loop says nothing about why it repeats.
    let involved = period
        .filter(|request| request.fault.is_none())
        .filter(|request| node.is_none_or(|node| &*request.from == node || &*request.to == node));
    let mut kinds = count_kinds(involved);
    // Repeated failures say more than a busy loop that works.
    kinds.sort_by_key(|(request, count)| !has_failed(request) || *count < REGULAR_COUNT_MIN);
    kinds.truncate(if node.is_some() {
        KINDS_MAX
    } else {
        3 * KINDS_MAX
    });
    let mut rows = Vec::new();
    for (request, count) in kinds {
        let text = format!("{} by {}", clip(&request.name, NAME_MAX), instant(end));
        rows.push(RequestRow {
            connection: None,
            repetitions: count as u64,
            ..RequestRow::from_request(request, text)
        });
    }
    rows
}

fn has_failed(request: &LoggedRequest) -> bool {
    request.is_error || request.answered.is_none()
}

/// The first request and the count of each combination of link, name and outcome, the most frequent
/// first.
fn count_kinds<'a>(
    requests: impl Iterator<Item = &'a LoggedRequest>,
) -> Vec<(&'a LoggedRequest, usize)> {
    let mut kinds = BTreeMap::new();
    for request in requests {
        let outcome = (request.is_error, request.answered.is_some());
        let key = (&request.name, &request.from, &request.to, outcome);
        kinds.entry(key).or_insert((request, 0_usize)).1 += 1;
    }
    let mut kinds: Vec<_> = kinds.into_values().collect();
    kinds.sort_by_key(|(_, count)| Reverse(*count));
    kinds
}
