//! Chooses the rows for one anomaly.
//!
//! Candidates are added in the order of their importance, for as long as they fit on a screen. A
//! call's requests are added together or not at all: half of them would suggest that the rest was
//! never sent.
//!
//! The candidates are:
//!
//! - the transactions of the anomaly's calls, by time, connection, keys and values (rare ones count
//!   most);
//! - two overlapping transactions, and the write that a read probably saw;
//! - background work that has a rare value of the calls, or of the anomaly's sentence;
//! - a node's last requests before a crash, and those that it has stopped or repeated since;
//! - a node that stopped using a server, if its last reply was lost or most requests to it fail;
//! - for a rule that cites only final reads, the call that created the object.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::index::{
    MatchedCall, RequestGroup, RequestIndex, has_lost_reply, is_client_http, is_disrupted,
};
use super::outages::{self, LAST_REQUESTS_MAX, NodeCrash, SAMPLE_SIZE};
use super::rows::{RequestRow, build_rows};
use crate::history::endpoint::CLIENTS;
use crate::history::fault_type::FaultEffect;
use crate::history::request::text_values;
use crate::{Anomaly, FaultPhase, Nanos};

/// The number of rows for requests. Notes come on top.
const ROWS_MAX: usize = 21;
/// If an anomaly cites more calls, most of them play no part.
const CALLS_MAX: usize = 4;
/// The maximum number of transactions and single requests of one call.
const CALL_GROUPS_MAX: usize = 64;
/// How many of the latest transactions on a key are searched for an overlap.
const OVERLAP_CANDIDATES_MAX: usize = 64;
/// How many background requests are shown, and how many of them with their neighbours.
const FOLLOWED_MAX: usize = 6;
const NEIGHBOURHOODS_MAX: usize = 2;
/// A crash may have interrupted the work of a request if its node sent at most so many more.
const CRASH_DISTANCE_MAX: usize = 12;
const CRASH_NOTES_MAX: usize = 3;
/// A crash may be recorded this long after a client has noticed it.
const CRASH_DELAY_MAX: Nanos = 200_000_000;
/// A shorter anomaly did not wait for background work.
const BACKGROUND_SPAN_MIN: Nanos = 1_000_000_000;

/// Selects the rows around an anomaly, in the order of time. Returns `None` if there are no
/// requests, or if they would only repeat the operations.
pub(super) fn select_rows<'a>(
    index: &RequestIndex<'a>,
    anomaly: &Anomaly,
) -> Option<Vec<RequestRow<'a>>> {
    let find = |event: &u64| {
        index
            .calls
            .binary_search_by_key(event, |call| call.call.event())
            .ok()
    };
    let mut cited: Vec<usize> = anomaly.calls.iter().filter_map(find).collect();
    let first = cited.iter().copied().min();
    cited.retain(|at| !index.calls[*at].is_listing);
    cited.sort_by_key(|at| Reverse(index.calls[*at].end()));
    let mut selection = RequestSelection {
        index,
        anomaly,
        cited,
        start: anomaly.span.0,
        requests: BTreeSet::new(),
        notes: Vec::new(),
    };
    let crashes = outages::find_crashes(index.history, anomaly.span.1);
    if let Some(read) = first
        && selection.has_only_final_reads(&crashes)
    {
        selection.cite_origin(read);
    }
    selection.add_cited_calls();
    let stall = outages::find_stall(index, &crashes, anomaly.span.1)
        .or_else(|| outages::find_silent_link(index, &crashes, anomaly.span.1));
    if let Some((last, rows)) = stall
        && selection.add_requests(last)
    {
        selection.notes = rows;
    }
    selection.follow_values();
    if selection.requests.is_empty() {
        selection.add_by_time(&crashes);
    }
    selection.add_call_interruption(&crashes);
    selection.add_background_crash(&crashes);
    selection.into_rows(&crashes)
}

struct RequestSelection<'a, 'b> {
    index: &'b RequestIndex<'a>,
    anomaly: &'b Anomaly,
    /// The positions of the anomaly's calls without listings, the last to complete first.
    cited: Vec<usize>,
    /// When the work that went wrong began.
    start: Nanos,
    /// The positions of the chosen requests.
    requests: BTreeSet<usize>,
    notes: Vec<RequestRow<'a>>,
}

impl<'a, 'b> RequestSelection<'a, 'b> {
    /// Adds requests with their transactions, and returns whether they fit. The first always do.
    fn add_requests(&mut self, positions: impl IntoIterator<Item = usize>) -> bool {
        let mut requests = self.requests.clone();
        for at in positions {
            requests.extend(&self.index.group_at(at).requests);
        }
        let fits = self.requests.is_empty() || build_rows(self.index, &requests).len() <= ROWS_MAX;
        if fits {
            self.requests = requests;
        }
        fits
    }

    fn add_calls(&mut self, calls: &[usize]) -> bool {
        let groups = calls.iter().flat_map(|call| self.groups_of(*call));
        let positions: Vec<usize> = groups.map(|group| group.requests[0]).collect();
        self.add_requests(positions)
    }

    fn groups_of(&self, call: usize) -> Vec<&'b RequestGroup<'a>> {
        let index = self.index;
        let groups = index.calls[call].groups.iter().take(CALL_GROUPS_MAX);
        groups.map(|at| &index.groups[*at]).collect()
    }

    fn has_writes(&self, call: usize) -> bool {
        self.groups_of(call).iter().any(|group| group.is_write())
    }

    fn is_struck(&self, call: usize) -> bool {
        let mut positions = self
            .groups_of(call)
            .into_iter()
            .flat_map(|group| &group.requests);
        positions.any(|at| self.index.requests[*at].fault.is_some())
    }

    /// Whether a rule cites only reads after the last fault, which just observe earlier damage.
    fn has_only_final_reads(&self, crashes: &[NodeCrash<'a>]) -> bool {
        let faults = self.index.history.fault_events().map(|(time, _)| time);
        let last_fault = faults.chain(crashes.iter().map(|crash| crash.time)).max();
        self.anomaly.name == "rule-violated"
            && last_fault.is_some_and(|time| time <= self.start)
            && !self.cited.iter().any(|call| self.has_writes(*call))
    }

    /// Replaces final reads with the call that created their object. Without one, it keeps the reads
    /// that lead to a write.
    fn cite_origin(&mut self, read: usize) {
        let (index, mut words) = (self.index, self.sentence_values());
        words.extend(index.calls[read].arguments.iter().map(String::as_str));
        if let Some(origin) = index.find_origin(read, &words) {
            self.start = index.calls[origin].call.invoked.time;
            self.cited = vec![origin];
        } else if self
            .cited
            .first()
            .is_some_and(|last| self.find_source(*last).is_none())
        {
            self.cited.clear();
        }
    }

    fn add_cited_calls(&mut self) {
        let Some(&last) = self.cited.first() else {
            return;
        };
        let overlap = self.find_overlap(last);
        let has_overlap = overlap.is_some_and(|calls| self.add_calls(&calls));
        self.add_calls(&[last]);
        if let Some(source) = self.find_source(last) {
            self.add_requests([source.requests[0]]);
            // The calls are listed newest first, and the oldest is the likeliest to be stale.
            let writer = source
                .calls
                .iter()
                .copied()
                .max_by_key(|call| self.is_struck(*call));
            self.add_calls(writer.as_slice());
            if let Some(rival) = writer.and_then(|writer| self.find_rival(source, writer))
                && self.add_calls(&[rival])
                && self.cited.len() > CALLS_MAX
            {
                return;
            }
        }
        let mut others = self.cited[1..].to_vec();
        if has_overlap && self.cited.len() > CALLS_MAX {
            others.retain(|call| self.is_struck(*call));
        }
        others.sort_by_cached_key(|call| (!self.is_struck(*call), !self.has_writes(*call)));
        for call in others.into_iter().take(CALLS_MAX - 1) {
            self.add_calls(&[call]);
        }
    }

    /// The writes that a call can have seen: those to its servers before it ended, in order.
    fn visible_writes(&self, call: usize) -> Vec<&'b RequestGroup<'a>> {
        let (index, own) = (self.index, self.groups_of(call));
        let end = index.calls[call].end();
        let writes = index.groups.iter().filter(|group| {
            group.is_write()
                && group.last.forwarded() <= end
                && own.iter().any(|own| own.first.to == group.first.to)
        });
        writes.collect()
    }

    /// Two calls whose transactions on the anomaly's key overlap, preferably cited and late ones.
    fn find_overlap(&self, last: usize) -> Option<[usize; 2]> {
        let key = self.anomaly.key.as_ref()?.to_string();
        let mut writes = self.visible_writes(last);
        writes.retain(|group| {
            group.requests.len() > 1 && text_values(&key).all(|value| group.has_value(value))
        });
        let writes = &writes[writes.len().saturating_sub(OVERLAP_CANDIDATES_MAX)..];
        let call_of = |group: &RequestGroup<'_>| {
            let cited = group.calls.iter().find(|call| self.cited.contains(call));
            cited.or(group.calls.first()).copied()
        };
        let mut pairs: Vec<(usize, [usize; 2])> = Vec::new();
        for (at, &later) in writes.iter().enumerate() {
            for &earlier in &writes[..at] {
                let end = earlier.last.answered.unwrap_or(earlier.last.sent);
                if earlier.name == later.name
                    && later.first.sent < end
                    && let (Some(first), Some(second)) = (call_of(earlier), call_of(later))
                {
                    let calls = [first, second];
                    let cited = calls
                        .iter()
                        .filter(|call| self.cited.contains(call))
                        .count();
                    pairs.push((cited, calls));
                }
            }
        }
        let (cited, calls) = pairs.into_iter().max()?;
        (cited == 2 || self.cited.len() > CALLS_MAX).then_some(calls)
    }

    /// The write whose value a read probably returned. A checker cannot cite it if it is a side
    /// effect of another read, such as the fill of a cache.
    fn find_source(&self, read: usize) -> Option<&'b RequestGroup<'a>> {
        let MatchedCall {
            arguments, results, ..
        } = &self.index.calls[read];
        if arguments.is_empty() || self.has_writes(read) {
            return None;
        }
        let writes = self.visible_writes(read).into_iter();
        writes
            .filter(|group| arguments.iter().all(|value| group.has_value(value)))
            .max_by_key(|group| {
                let has_result = results.iter().any(|value| group.has_value(value));
                (has_result, group.last.forwarded())
            })
    }

    /// The call whose write `source` overwrote while both ran, such as the invalidation of a cache.
    fn find_rival(&self, source: &RequestGroup<'_>, writer: usize) -> Option<usize> {
        let own = &self.index.calls[writer];
        let overwritten = self.visible_writes(writer).into_iter().rfind(|group| {
            group.first.to == source.first.to
                && group.name != source.name
                && group.last.forwarded() <= source.last.forwarded()
                && own.arguments.iter().all(|value| group.has_value(value))
        })?;
        let mut calls = overwritten.calls.iter().copied();
        calls.find(|&call| call != writer && self.index.calls[call].end() >= own.call.invoked.time)
    }

    fn sentence_values(&self) -> BTreeSet<&'b str> {
        let anomaly = self.anomaly;
        // The numbers in a sentence without calls are counts, and those with a point are times.
        if anomaly.calls.is_empty() {
            return BTreeSet::new();
        }
        let words = anomaly.sentence.split(' ');
        let words = words.filter(|word| !word.trim_end_matches('.').contains('.'));
        words.flat_map(text_values).collect()
    }

    /// The groups of the most important cited calls.
    fn cited_groups(&self) -> Vec<&'b RequestGroup<'a>> {
        let calls = self.cited.iter().take(CALLS_MAX);
        calls.flat_map(|call| self.groups_of(*call)).collect()
    }

    /// The values by which background work for the anomaly can be recognized.
    fn distinctive_values(&self) -> BTreeSet<&'b str> {
        let (index, mut values) = (self.index, self.sentence_values());
        for &call in self.cited.iter().take(CALLS_MAX) {
            values.extend(index.calls[call].arguments.iter().map(String::as_str));
        }
        values.retain(|value| index.is_rare_in_calls(value));
        // The result of a write is probably a new id, even if it is a small and common number.
        for &call in self.cited.iter().take(CALLS_MAX) {
            if self.has_writes(call) {
                values.extend(index.calls[call].results.iter().map(String::as_str));
            }
        }
        for group in self.cited_groups() {
            values
                .retain(|value| !group.has_value(value) || !index.is_ambiguous(group.name, value));
        }
        values
    }

    /// Adds the requests that have a distinctive value and belong to no other call.
    fn follow_values(&mut self) {
        let (index, values) = (self.index, self.distinctive_values());
        // A listing does not say when or by which call its entries were made.
        let is_unrestricted = self.cited.is_empty();
        let start = if is_unrestricted {
            0
        } else {
            index.position_after(self.start)
        };
        let matches = (start..index.position_after(self.anomaly.span.1)).filter(|&at| {
            let request = &index.requests[at];
            let is_background = index.group_at(at).calls.is_empty() && &*request.from != CLIENTS;
            (is_background || is_unrestricted)
                && request.values.iter().any(|value| {
                    values.contains(value.as_str())
                        && index.is_rare_in_requests(&request.name, value)
                })
        });
        let mut matches = self.rank_matches(matches.collect());
        matches.retain(|at| self.add_requests([*at]));
        if is_unrestricted {
            let times = matches.iter().map(|at| index.requests[*at].sent);
            self.start = times.fold(self.start, Nanos::min);
        }
        // A node that serves calls does many jobs at once.
        let own = self.cited_groups();
        matches.retain(|at| {
            let node = &index.requests[*at].from;
            own.iter().all(|group| group.first.from != *node) && self.is_background_node(node, *at)
        });
        for at in matches.into_iter().take(NEIGHBOURHOODS_MAX) {
            let node = &index.requests[at].from;
            let mut neighbours = index.last_requests(node, at, 1);
            if !is_disrupted(&index.requests[at]) {
                let mut later = at + 1..index.requests.len();
                neighbours.extend(later.find(|next| index.requests[*next].from == *node));
            }
            self.add_requests(neighbours);
        }
    }

    /// Keeps a request of each of the transactions around the first struck one, the nearest first.
    /// The struck request itself, such as a commit, need not have any value.
    fn rank_matches(&self, mut matches: Vec<usize>) -> Vec<usize> {
        let index = self.index;
        let mut groups = BTreeSet::new();
        matches.retain(|at| groups.insert(index.group_of[*at]));
        let struck = (0..matches.len()).min_by_key(|rank| {
            let positions = index.group_at(matches[*rank]).requests.iter();
            let requests = positions.map(|at| &index.requests[*at]);
            requests
                .map(|request| (!is_disrupted(request), request.fault.is_none()))
                .min()
        });
        let mut ranks: Vec<usize> = (0..matches.len()).collect();
        ranks.sort_by_key(|rank| rank.abs_diff(struck.unwrap_or(0)));
        ranks
            .into_iter()
            .take(FOLLOWED_MAX)
            .map(|rank| matches[rank])
            .collect()
    }

    /// Whether hardly any of a node's requests before the position `end` belong to calls. Only then
    /// are consecutive requests likely to be steps of one job.
    fn is_background_node(&self, node: &str, end: usize) -> bool {
        let sample = self.index.last_requests(node, end, SAMPLE_SIZE);
        let matched = sample
            .iter()
            .filter(|at| !self.index.group_at(**at).calls.is_empty());
        matched.count() * 10 < sample.len()
    }

    /// If no value matches: the requests during the last call, or else a summary of the anomaly's
    /// period with the last fault, if that was a crash or a lost reply.
    fn add_by_time(&mut self, crashes: &[NodeCrash<'a>]) {
        let index = self.index;
        if let Some(&last) = self.cited.first() {
            let call = &index.calls[last];
            let during =
                index.position_after(call.call.invoked.time)..index.position_after(call.end());
            for at in during.take(ROWS_MAX / 2) {
                self.add_requests([at]);
            }
        } else if self.anomaly.calls.is_empty() {
            let (start, end) = self.anomaly.span;
            let injections = index.history.fault_events().filter(|(time, event)| {
                *time <= end
                    && event.phase == FaultPhase::Inject
                    && !event.fault_type().has(FaultEffect::HoldsCalls)
            });
            let injected = injections.map(|(time, _)| time).max().unwrap_or(0);
            let crash = crashes.last().filter(|crash| crash.until >= injected);
            let start = crash
                .filter(|_| start == end)
                .map_or(start, |crash| crash.time);
            self.notes = outages::summarize_requests(index, None, (start, end));
            if let Some(crash) = crash {
                self.add_last_requests(crash);
            } else {
                let since = index.position_after(injected.saturating_sub(CRASH_DELAY_MAX));
                let mut period = since..index.position_after(end);
                self.add_requests(period.rfind(|at| has_lost_reply(&index.requests[*at])));
            }
        }
    }

    /// The last cited call that sent requests, and has an indeterminate outcome.
    fn interrupted_call(&self) -> Option<usize> {
        let calls = &self.index.calls;
        let mut cited = self.cited.iter().copied();
        cited.find(|at| calls[*at].call.is_info() && !calls[*at].groups.is_empty())
    }

    /// Adds the crash of a node that served an interrupted call, or else a reply that it lost
    /// meanwhile: calls may share a connection.
    fn add_call_interruption(&mut self, crashes: &[NodeCrash<'a>]) {
        let Some(at) = self.interrupted_call() else {
            return;
        };
        let (index, groups) = (self.index, self.groups_of(at));
        let (start, end) = (index.calls[at].call.invoked.time, index.calls[at].end());
        let is_sender =
            |node: &str| node != CLIENTS && groups.iter().any(|group| &*group.first.from == node);
        let during = crashes.iter().filter(|crash| {
            (is_sender(crash.node) || groups.iter().any(|group| &*group.first.to == crash.node))
                && crash.time <= end.saturating_add(CRASH_DELAY_MAX)
                && start < crash.until
        });
        if let Some(crash) = during.max_by_key(|crash| is_sender(crash.node)) {
            self.add_crash(crash);
        } else if !self.is_struck(at) {
            let lost = (index.position_after(start)..index.position_after(end)).find(|at| {
                let request = &index.requests[*at];
                has_lost_reply(request) && is_sender(&request.from)
            });
            self.add_requests(lost);
        }
    }

    /// Adds the crash that most likely interrupted the background work, unless a fault has
    /// disrupted one of the chosen requests, which is better evidence.
    fn add_background_crash(&mut self, crashes: &[NodeCrash<'a>]) {
        let index = self.index;
        let is_explained = self
            .requests
            .iter()
            .any(|at| is_disrupted(&index.requests[*at]));
        let mut background: Vec<&NodeCrash<'a>> = crashes.iter().collect();
        background.retain(|crash| {
            crash.time >= self.start
                && self.is_background_node(crash.node, index.position_after(crash.time))
        });
        let near = background.iter().find(|crash| {
            let end = index.position_after(crash.time);
            let last = index.last_requests(crash.node, end, CRASH_DISTANCE_MAX);
            last.iter().any(|at| {
                self.requests.contains(at) && (!is_explained || is_disrupted(&index.requests[*at]))
            })
        });
        // Work that left no request with its values may have been lost in the next crash.
        let may_be_lost = self.anomaly.span.1.saturating_sub(self.start) >= BACKGROUND_SPAN_MIN
            && self.cited.len() <= CALLS_MAX
            && self.interrupted_call().is_none()
            && self.notes.is_empty()
            && self
                .requests
                .iter()
                .all(|at| index.requests[*at].fault.is_none());
        if let Some(crash) = near.or(background.first().filter(|_| may_be_lost)) {
            self.add_last_requests(crash);
        }
    }

    fn add_last_requests(&mut self, crash: &NodeCrash<'a>) {
        let (index, start) = (self.index, self.start);
        let end = index.position_after(crash.time);
        let mut last = index.last_requests(crash.node, end, CRASH_DISTANCE_MAX);
        // If the node has done little since the work began, all of it is shown, since it includes
        // the request that took the job.
        let recent = last.iter().position(|at| {
            index.requests[*at]
                .answered
                .is_some_and(|time| time < start)
        });
        last.truncate(recent.unwrap_or(0).max(LAST_REQUESTS_MAX));
        if self.add_requests(last.iter().copied())
            || self.add_requests(last.into_iter().take(LAST_REQUESTS_MAX))
        {
            self.add_crash(crash);
        }
    }

    fn add_crash(&mut self, crash: &NodeCrash<'a>) {
        let is_shown = self
            .notes
            .iter()
            .any(|note| (note.time, note.node) == (crash.time, crash.node));
        if !is_shown {
            self.notes.push(crash.row());
        }
    }

    fn into_rows(mut self, crashes: &[NodeCrash<'a>]) -> Option<Vec<RequestRow<'a>>> {
        let mut rows = build_rows(self.index, &self.requests);
        let between = crashes.iter().filter(|crash| {
            let is_involved =
                |row: &RequestRow<'_>| row.node == crash.node || row.server() == Some(crash.node);
            rows.iter()
                .any(|row| is_involved(row) && row.time <= crash.time)
                && rows
                    .iter()
                    .any(|row| is_involved(row) && row.time > crash.time)
        });
        for crash in between.take(CRASH_NOTES_MAX) {
            self.add_crash(crash);
        }
        rows.append(&mut self.notes);
        rows.sort_by_key(|row| row.time);
        let has_inner_request = rows
            .iter()
            .filter_map(|row| row.request)
            .any(|request| !is_client_http(request));
        let has_several_steps = self.cited.iter().any(|call| {
            let groups = self.groups_of(*call).into_iter();
            groups.filter(|group| group.calls.len() == 1).count() > 1
        });
        (has_inner_request || has_several_steps).then_some(rows)
    }
}
