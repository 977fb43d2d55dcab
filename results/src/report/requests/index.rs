//! Groups requests into transactions, and matches those with the calls that probably caused them.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::history::endpoint::CLIENTS;
use crate::history::request::{LoggedRequest, RequestKind, argument_values, result_values};
use crate::{Call, History, Nanos, Operation};

/// A result with more values is a listing, which would match nearly every request.
const RESULT_VALUES_MAX: usize = 16;
/// The maximum number of concurrent calls with which a request is compared.
const CONCURRENT_CALLS_MAX: usize = 128;
/// Longer transactions are split.
const GROUP_REQUESTS_MAX: usize = 64;
/// A value that occurs at most this often is rare, however short the run is.
const RARE_COUNT_MAX: usize = 8;
/// A value is not an id if so many requests of other calls have it by chance.
const COINCIDENCES_MIN: usize = 2;
/// The weight of a value that only one call has. Weights are integers, so that ties are exact.
const FULL_WEIGHT: usize = 1 << 20;

/// A transaction, or one request outside of any.
pub(super) struct RequestGroup<'a> {
    /// Positions in the log.
    pub(super) requests: Vec<usize>,
    pub(super) first: &'a LoggedRequest,
    pub(super) last: &'a LoggedRequest,
    /// The name of the first request that has values. It stands for the kind of transaction.
    pub(super) name: &'a str,
    pub(super) values: Vec<&'a str>,
    /// The positions of the calls that match best. Background work has none.
    pub(super) calls: Vec<usize>,
}

impl RequestGroup<'_> {
    /// Whether the group may have changed a store. A client's HTTP request only asks for that.
    pub(super) fn is_write(&self) -> bool {
        self.last.kind == RequestKind::Write && !is_client_http(self.last)
    }

    pub(super) fn has_value(&self, value: &str) -> bool {
        self.values.contains(&value)
    }
}

/// A call with its values and its requests.
pub(super) struct MatchedCall<'a> {
    pub(super) call: &'a Call,
    pub(super) arguments: BTreeSet<String>,
    /// The values that only the result has; none for a listing.
    pub(super) results: BTreeSet<String>,
    pub(super) is_listing: bool,
    pub(super) groups: Vec<usize>,
}

impl<'a> MatchedCall<'a> {
    fn new(call: &'a Call) -> Self {
        let (arguments, mut results) = (argument_values(call), result_values(call));
        let is_listing = results.len() > RESULT_VALUES_MAX;
        results.retain(|value| !is_listing && !arguments.contains(value));
        Self {
            call,
            arguments,
            results,
            is_listing,
            groups: Vec::new(),
        }
    }

    pub(super) fn end(&self) -> Nanos {
        self.call.completed.map_or(Nanos::MAX, |stamp| stamp.time)
    }

    fn has_value(&self, value: &str) -> bool {
        self.arguments.contains(value) || self.results.contains(value)
    }

    fn name(&self) -> &'a str {
        match &self.call.operation {
            Operation::Custom { name, .. } => name.as_str(),
            operation => operation.kind().name(),
        }
    }
}

/// The requests and the calls of a run, matched with each other.
pub(super) struct RequestIndex<'a> {
    pub(super) requests: &'a [LoggedRequest],
    pub(super) history: &'a History,
    /// In the order of their first requests.
    pub(super) groups: Vec<RequestGroup<'a>>,
    /// For each request, the position of its group.
    pub(super) group_of: Vec<usize>,
    pub(super) calls: Vec<MatchedCall<'a>>,
    calls_by_value: FxHashMap<String, usize>,
    requests_by_name: FxHashMap<&'a str, usize>,
    requests_by_name_and_value: FxHashMap<(&'a str, &'a str), usize>,
}

impl<'a> RequestIndex<'a> {
    pub(super) fn new(requests: &'a [LoggedRequest], history: &'a History) -> Self {
        let mut index = Self {
            requests,
            history,
            groups: Vec::new(),
            group_of: Vec::new(),
            calls: history.calls().iter().map(MatchedCall::new).collect(),
            calls_by_value: FxHashMap::default(),
            requests_by_name: FxHashMap::default(),
            requests_by_name_and_value: FxHashMap::default(),
        };
        for call in &index.calls {
            for value in call.arguments.iter().chain(&call.results) {
                *index.calls_by_value.entry(value.clone()).or_default() += 1;
            }
        }
        for request in requests {
            let name = request.name.as_str();
            *index.requests_by_name.entry(name).or_default() += 1;
            for value in &request.values {
                let key = (name, value.as_str());
                *index.requests_by_name_and_value.entry(key).or_default() += 1;
            }
        }
        index.group_transactions();
        index.match_calls();
        index.break_ties();
        index
    }

    /// The values of a request, without numbers that nearly all requests of its name have, such as
    /// a limit or the id of the only user.
    pub(super) fn variable_values(&self, request: &'a LoggedRequest) -> Vec<&'a str> {
        let is_constant = |value: &str| {
            let (count, total) = self.count_requests(&request.name, value);
            count > RARE_COUNT_MAX && count * 10 > total * 9 && value.parse::<i64>().is_ok()
        };
        let values = request.values.iter().map(String::as_str);
        values.filter(|value| !is_constant(value)).collect()
    }

    /// Whether few calls have this value.
    pub(super) fn is_rare_in_calls(&self, value: &str) -> bool {
        self.count_calls(value) <= RARE_COUNT_MAX
    }

    /// Whether few requests of this name have this value.
    pub(super) fn is_rare_in_requests(&self, name: &str, value: &str) -> bool {
        let (count, total) = self.count_requests(name, value);
        count <= RARE_COUNT_MAX.max(total / 20)
    }

    /// Whether calls without this value also send it in groups of this name. It then has a second
    /// meaning, such as the seconds of a timestamp.
    pub(super) fn is_ambiguous(&self, name: &str, value: &str) -> bool {
        let coincidences = self.groups.iter().filter(|group| {
            group.name == name
                && group.has_value(value)
                && !group.calls.is_empty()
                && !group
                    .calls
                    .iter()
                    .any(|at| self.calls[*at].has_value(value))
        });
        coincidences.count() >= COINCIDENCES_MIN
    }

    /// The call that probably created the object that `words` name and `read` observed. A number
    /// alone may be a count, so it needs a second match: another value, or the operation's name.
    pub(super) fn find_origin(&self, read: usize, words: &BTreeSet<&str>) -> Option<usize> {
        let is_id = |word: &&str| word.bytes().any(|byte| byte.is_ascii_digit());
        let is_unique = |word: &&str| {
            is_id(word) && word.parse::<i64>().is_err() && self.is_rare_in_calls(word)
        };
        let mut ranked = Vec::new();
        for (at, call) in self.calls[..read].iter().enumerate() {
            let shared: Vec<&str> = words
                .iter()
                .copied()
                .filter(|word| call.has_value(word))
                .collect();
            let matches = shared.len() + usize::from(words.contains(call.name()));
            if call.name() != self.calls[read].name()
                && (shared.iter().any(is_unique) || (matches > 1 && shared.iter().any(is_id)))
            {
                let weight: usize = shared.iter().map(|word| self.weigh_value(word)).sum();
                ranked.push((weight, Reverse(at)));
            }
        }
        let &(best, Reverse(at)) = ranked.iter().max()?;
        let ties = ranked.iter().filter(|(weight, _)| *weight == best).count();
        (ties <= RARE_COUNT_MAX).then_some(at)
    }

    fn weigh_value(&self, value: &str) -> usize {
        FULL_WEIGHT.div_ceil(self.count_calls(value).max(1))
    }

    /// The number of requests that were sent until `time`, which is the position of the next one.
    pub(super) fn position_after(&self, time: Nanos) -> usize {
        self.requests
            .partition_point(|request| request.sent <= time)
    }

    /// The positions of a node's last `count` requests before the position `end`, the newest first.
    pub(super) fn last_requests(&self, node: &str, end: usize, count: usize) -> Vec<usize> {
        let is_from_node = |at: &usize| &*self.requests[*at].from == node;
        (0..end).rev().filter(is_from_node).take(count).collect()
    }

    /// The group of the request at a position.
    pub(super) fn group_at(&self, request: usize) -> &RequestGroup<'a> {
        &self.groups[self.group_of[request]]
    }

    fn count_calls(&self, value: &str) -> usize {
        self.calls_by_value.get(value).copied().unwrap_or(0)
    }

    /// How many requests of this name have the value, and how many there are.
    fn count_requests(&self, name: &str, value: &str) -> (usize, usize) {
        let count = self.requests_by_name_and_value.get(&(name, value)).copied();
        let total = self.requests_by_name.get(name).copied();
        (count.unwrap_or(0), total.unwrap_or(0))
    }

    fn group_transactions(&mut self) {
        let mut open: FxHashMap<u32, usize> = FxHashMap::default();
        let requests = self.requests;
        for (position, request) in requests.iter().enumerate() {
            let transaction = open.remove(&request.connection);
            let at = transaction.unwrap_or(self.groups.len());
            if transaction.is_none() {
                self.groups.push(RequestGroup {
                    requests: Vec::new(),
                    first: request,
                    last: request,
                    name: "",
                    values: Vec::new(),
                    calls: Vec::new(),
                });
            }
            self.group_of.push(at);
            let values = self.variable_values(request);
            let group = &mut self.groups[at];
            if group.values.is_empty() {
                group.name = request.name.as_str();
            }
            group.values.extend(values);
            group.values.sort_unstable();
            group.values.dedup();
            group.requests.push(position);
            group.last = request;
            // A commit without writes, and a rollback, do not have the kind `Write`.
            let verb = request.name.split(' ').next().unwrap_or_default();
            let is_end = request.kind == RequestKind::Write
                || matches!(verb, "COMMIT" | "EXEC" | "DISCARD")
                || request.name == "ROLLBACK";
            let is_inside = transaction.is_some() || request.kind == RequestKind::Uncommitted;
            if is_inside && !is_end && group.requests.len() < GROUP_REQUESTS_MAX {
                open.insert(request.connection, at);
            }
        }
    }

    /// Gives each group to the pending calls with which it shares the rarest values.
    fn match_calls(&mut self) {
        let (requests, calls) = (self.requests, self.history.calls());
        // A node that nobody calls does only background work.
        let mut serving: FxHashSet<&str> = requests.iter().map(|request| &*request.to).collect();
        serving.extend(calls.iter().filter_map(|call| call.node.as_deref()));
        serving.insert(CLIENTS);
        let mut groups = std::mem::take(&mut self.groups);
        let mut pending: Vec<usize> = Vec::new();
        let mut next = 0;
        for group in &mut groups {
            if group.values.is_empty() || !serving.contains(&*group.first.from) {
                continue;
            }
            let sent = group.first.sent;
            let invoked = calls.partition_point(|call| call.invoked.time <= sent);
            pending.extend(next..invoked);
            next = invoked;
            pending.retain(|at| self.calls[*at].end() >= sent);
            let newest = pending.iter().rev().take(CONCURRENT_CALLS_MAX);
            let mut best = 1;
            for &at in newest {
                let weight = self.weigh_match(group, &self.calls[at]);
                if weight > best {
                    best = weight;
                    group.calls.clear();
                }
                if weight == best {
                    group.calls.push(at);
                }
            }
        }
        self.groups = groups;
    }

    fn weigh_match(&self, group: &RequestGroup<'_>, call: &MatchedCall<'_>) -> usize {
        // The work for a call goes on after its client has given up.
        if group.last.sent > call.end() && !call.call.is_info() {
            return 0;
        }
        let values = group.values.iter().copied();
        values
            .filter(|value| call.has_value(value))
            .map(|value| self.weigh_value(value))
            .sum()
    }

    /// Concurrent calls on one key match equally well. The groups that match only one call show
    /// which operations send which requests, and so rule out most of the others.
    fn break_ties(&mut self) {
        let names: Vec<&str> = self.calls.iter().map(MatchedCall::name).collect();
        let mut totals: FxHashMap<&str, usize> = FxHashMap::default();
        for &name in &names {
            *totals.entry(name).or_default() += 1;
        }
        let mut rates: FxHashMap<(&str, &str), usize> = FxHashMap::default();
        for group in &self.groups {
            if let [call] = group.calls[..] {
                let total = totals.get(names[call]).copied().unwrap_or(1);
                *rates.entry((group.name, names[call])).or_default() += FULL_WEIGHT / total;
            }
        }
        for (at, group) in self.groups.iter_mut().enumerate() {
            let name = group.name;
            let rate = |call: usize| rates.get(&(name, names[call])).copied().unwrap_or(0);
            let best = group
                .calls
                .iter()
                .map(|call| rate(*call))
                .max()
                .unwrap_or(0);
            group.calls.retain(|call| rate(*call) >= best / 10);
            for &call in &group.calls {
                self.calls[call].groups.push(at);
            }
        }
    }
}

/// Whether a client sent this request by HTTP, in which case it usually is the operation itself.
pub(super) fn is_client_http(request: &LoggedRequest) -> bool {
    &*request.from == CLIENTS && request.name.contains(" /")
}

/// Whether a fault dropped the reply to this request, while its sender kept running.
pub(super) fn has_lost_reply(request: &LoggedRequest) -> bool {
    request
        .fault
        .as_ref()
        .is_some_and(|fault| fault.starts_with("reply lost"))
}

/// Whether a fault did more to this request than to delay it.
pub(super) fn is_disrupted(request: &LoggedRequest) -> bool {
    has_lost_reply(request)
        || request
            .fault
            .as_ref()
            .is_some_and(|fault| fault.ends_with(" crashed"))
}
