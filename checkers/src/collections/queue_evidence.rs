//! Decides which "empty" answers show that an element is gone, and which indeterminate dequeues
//! plausibly took one.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::timeline::{Disturbances, Periods};
use tribunal_results::history::times::REQUEST_LINGER_TIME;
use tribunal_results::{
    Answer, Call, History, Nanos, NodeState, OperationKind, Outcome, RunRecord,
};

use crate::findings::explain::end_time;
use crate::history::followers::find_follower_refusals;

pub(super) struct QueueEvidence<'a> {
    record: &'a RunRecord,
    disturbances: Periods,
    /// The periods in which no node had a process.
    outages: Periods,
    /// Whether the run's final wait for hidden elements was cut short, or mostly a stall of the machine.
    is_wait_incomplete: bool,
    follower_refusals: BTreeSet<&'a str>,
}

fn is_dequeue(call: &Call) -> bool {
    call.operation.kind() == OperationKind::Dequeue
}

fn is_empty_answer(call: &Call) -> bool {
    is_dequeue(call) && call.outcome == Outcome::Ok(Answer::Value(None))
}

fn find_outages(history: &History) -> Periods {
    let (mut states, mut outages, mut since) = (BTreeMap::new(), Vec::new(), None);
    for (time, event) in history.node_events() {
        outages.extend(since.map(|since| (since, *time)));
        states.insert(&event.node, event.state);
        since = states
            .values()
            .all(|state| *state == NodeState::Killed)
            .then_some(*time);
    }
    Periods::new(outages)
}

/// Whether a follower refused a call, while another node gave the `empty` answer.
fn is_at_follower(call: &Call, empty: &Call, follower_refusals: &BTreeSet<&str>) -> bool {
    call.node != empty.node
        && matches!(&call.outcome, Outcome::Fail(reason) if follower_refusals.contains(&*reason.code))
}

fn is_wait_complete(history: &History, follower_refusals: &BTreeSet<&str>) -> bool {
    let dequeues = history.calls().iter().rev().filter(|call| is_dequeue(call));
    let Some(last) = dequeues.clone().find(|call| is_empty_answer(call)) else {
        return false;
    };
    let dequeues = dequeues.filter(|call| !is_at_follower(call, last, follower_refusals));
    let mut empties = dequeues.take_while(|call| is_empty_answer(call));
    empties.next().is_some_and(|last| {
        let (from, to) = (empties.last().unwrap_or(last).invoked.time, end_time(last));
        history.stood_still(from, to) <= to.saturating_sub(from) / 2
    })
}

impl<'a> QueueEvidence<'a> {
    pub(super) fn new(record: &'a RunRecord) -> Self {
        let follower_refusals = find_follower_refusals(&record.history);
        Self {
            record,
            disturbances: Disturbances::of(&record.history).all,
            outages: find_outages(&record.history),
            is_wait_incomplete: record.is_run
                && !is_wait_complete(&record.history, &follower_refusals),
            follower_refusals,
        }
    }

    /// Whether a call that found a queue empty had no reason to lag. A drain is always believed.
    pub(super) fn is_credible(&self, empty: &Call) -> bool {
        !is_dequeue(empty)
            || self
                .disturbances
                .is_calm(empty.invoked.time, end_time(empty))
    }

    /// Whether `empty` is the queue's last word: no later dequeue among `calls` failed or got an element.
    pub(super) fn is_final(&self, empty: &Call, calls: &[&Call]) -> bool {
        let mut later = calls
            .iter()
            .rev()
            .take_while(|call| Some(call.invoked.index) > empty.returned())
            .filter(|call| !is_at_follower(call, empty, &self.follower_refusals));
        !is_dequeue(empty)
            || !(self.is_wait_incomplete
                || later.any(|call| is_dequeue(call) && !is_empty_answer(call)))
    }

    /// Counts the missing elements, given by their enqueues, that only implausible ones among the
    /// indeterminate `dequeues` explain. Such elements are probably lost, but that is not proven.
    pub(super) fn count_doubtful(
        &self,
        enqueues: &[&Call],
        dequeues: &[&Call],
        calls: &[&Call],
    ) -> usize {
        // The workload polls while an element is missing. Errors during that wait must not excuse it.
        let polls = calls
            .iter()
            .rev()
            .filter(|call| call.is_ok())
            .take_while(|call| {
                self.record.is_run
                    && is_empty_answer(call)
                    && self.disturbances.is_calm(call.invoked.time, Nanos::MAX)
            });
        // A few "empty" answers in quick succession are no such wait: the element may have been hidden.
        let end = calls.last().map_or(0, |call| end_time(call));
        let empty_since = polls.last().map(|call| end_time(call));
        let empty_since = empty_since
            .filter(|since| end.saturating_sub(*since) >= REQUEST_LINGER_TIME)
            .unwrap_or(Nanos::MAX);
        let latest_effect = |dequeue: &&Call| {
            let (start, end) = (
                dequeue.invoked.time,
                dequeue.completed.map_or(Nanos::MAX, |stamp| stamp.time),
            );
            // A request for a dead node can end as indeterminate, as across a partition.
            let is_plausible = start <= empty_since && self.outages.calm_since(start) <= end;
            is_plausible.then(|| {
                end.max(self.disturbances.calm_since(end))
                    .saturating_add(REQUEST_LINGER_TIME)
            })
        };
        let mut limits: Vec<Nanos> = dequeues.iter().filter_map(latest_effect).collect();
        let mut times: Vec<Nanos> = enqueues
            .iter()
            .map(|enqueue| enqueue.invoked.time)
            .collect();
        limits.sort_unstable();
        times.sort_unstable();
        // The latest element takes the dequeue that lasts longest.
        let is_doubtful = |time: &&Nanos| limits.pop_if(|limit| *limit >= **time).is_none();
        times.iter().rev().filter(is_doubtful).count()
    }
}
