//! Decides linearizability for semaphores and mutexes in which any process can release a permit,
//! and each call acquires or releases exactly one.
//!
//! Every operation takes effect as late as possible: when it returns. If an acquire returns while
//! all permits are held, the pending release that returns first takes effect before it. If a
//! release returns while none is held, the pending acquire that returns first does. Operations of
//! one kind differ only in their deadlines, so this choice is optimal; indeterminate ones are used
//! last.
//!
//! Permits with a lease can expire, so they need a search.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tribunal_results::OperationKind;

use super::{
    ExactFinding, ExactOutcome, LinearizabilityMonitor, PendingByReturn, SentencePart, run_monitor,
    to_outcome,
};
use crate::history::normal::{DONE, OPEN, ObjectHistory, ObjectOperation};

const LISTED_MAX: usize = 40;

/// Checks whether a semaphore is linearizable. Returns `None` if a call acquires or releases more
/// than one permit, or has a lease.
pub(super) fn check_semaphore(object: &ObjectHistory, permits: u32) -> Option<ExactOutcome> {
    let is_supported = |row: ObjectOperation| row.argument == 1 && row.answer == DONE;
    if permits == 0 || !object.rows().all(is_supported) {
        return None;
    }
    let mut semaphore = SemaphoreMonitor::new(permits);
    run_monitor(&mut semaphore, object);
    let violation = semaphore.violation.and_then(|at| object.row(at));
    let finding = violation.map(|last| explain_violation(object, permits, &last));
    Some(to_outcome(finding))
}

/// Monitors a semaphore event by event.
#[derive(Clone, Debug)]
pub struct SemaphoreMonitor {
    permits: u32,
    held: u32,
    acquires: PendingByReturn,
    releases: PendingByReturn,
    /// The first operation at whose completion no linearization exists.
    violation: Option<usize>,
}

impl SemaphoreMonitor {
    /// Creates a monitor for a semaphore with this number of permits.
    pub const fn new(permits: u32) -> Self {
        Self {
            permits,
            held: 0,
            acquires: PendingByReturn::new(),
            releases: PendingByReturn::new(),
            violation: None,
        }
    }

    fn pending_of_kind(&mut self, kind: OperationKind) -> &mut PendingByReturn {
        match kind {
            OperationKind::AcquirePermits => &mut self.acquires,
            _ => &mut self.releases,
        }
    }
}

impl LinearizabilityMonitor for SemaphoreMonitor {
    #[inline]
    fn called(&mut self, _object: &ObjectHistory, index: usize, row: &ObjectOperation) {
        self.pending_of_kind(row.kind).record_call(index, row.ret);
    }

    #[inline]
    fn returned(&mut self, _object: &ObjectHistory, index: usize, row: &ObjectOperation) {
        if !self.pending_of_kind(row.kind).record_return(index) {
            return;
        }
        // An acquire when all permits are held needs a pending release to take effect first, and a
        // release when none is held needs a pending acquire. In both cases `held` stays the same.
        let fits = if row.kind == OperationKind::AcquirePermits {
            let full = self.held == self.permits;
            self.held += u32::from(!full);
            !full || self.releases.apply_earliest()
        } else {
            let free = self.held == 0;
            self.held -= u32::from(!free);
            !free || self.acquires.apply_earliest()
        };
        if !fits {
            self.violation = Some(index);
        }
    }

    fn decided(&self) -> bool {
        self.violation.is_some()
    }
}

/// Builds the finding for the violation at the return of `last`. It lists the calls of the shortest
/// interval that ends at this return and in which too many permits were acquired or released. If no
/// single interval shows the violation, it lists the calls of several.
fn explain_violation(object: &ObjectHistory, permits: u32, last: &ObjectOperation) -> ExactFinding {
    let called = object.rows().filter(|row| row.call < last.ret);
    let prefix = ops_since_quiescence(called.collect());
    let is_forced = |row: &ObjectOperation| row.kind == last.kind && row.ret <= last.ret;
    // Extend the interval backward from the return of `last`, and count acquires against releases.
    // An operation of the same kind as `last` must take effect in the interval if it was called in
    // it. An operation of the opposite kind may take effect there if it returned in it.
    let mut moments: Vec<(u32, bool)> = Vec::new();
    for row in &prefix {
        if is_forced(row) {
            moments.push((row.call, true));
        } else if row.kind != last.kind {
            moments.push((row.ret.min(last.ret), false));
        }
    }
    moments.sort_unstable_by_key(|(at, inside)| (Reverse(*at), *inside));
    let capacity = |since: Option<u32>| match (last.kind, since) {
        // No permit is held at the beginning.
        (OperationKind::ReleasePermits, None) => 0,
        _ => i64::from(permits),
    };
    let mut balance = 0;
    let mut since = None;
    for (at, inside) in moments {
        // Within an interval, the number of held permits cannot change by more than the semaphore's
        // capacity. A larger `balance` therefore proves the violation.
        balance += if inside { 1 } else { -1 };
        if balance > capacity(Some(at)) {
            since = Some(at);
            break;
        }
    }
    // No single interval proves the violation, so find several intervals with `PermitFlow`.
    if since.is_none() && balance <= capacity(None) {
        let within = PermitFlow::new(&prefix, last, permits).counterexample_ops(last);
        return describe_violation(last, permits, &within, usize::MAX);
    }
    // Leave out operations of the same kind as `last` that are still pending: they need not have
    // taken effect, and listing them would lengthen the interval.
    let within = |row: &&ObjectOperation| match since {
        None => is_forced(row) || row.kind != last.kind,
        Some(since) if is_forced(row) => row.call >= since,
        Some(since) => row.kind != last.kind && row.ret > since,
    };
    let mut within: Vec<&ObjectOperation> = prefix.iter().filter(within).collect();
    // The call that starts the interval goes first, so that truncating the list keeps it.
    if let Some(since) = since {
        within.sort_by_key(|row| (row.call != since, row.call));
    }
    describe_violation(last, permits, &within, LISTED_MAX)
}

/// The operations after the last instant at which none was pending and no permit was held.
fn ops_since_quiescence(mut rows: Vec<ObjectOperation>) -> Vec<ObjectOperation> {
    let (mut latest, mut held, mut from) = (0, 0, 0);
    for (nth, row) in rows.iter().enumerate() {
        if held == 0 && latest < row.call {
            from = nth;
        }
        latest = latest.max(row.ret);
        held += match row.kind {
            OperationKind::AcquirePermits => 1,
            _ => -1,
        };
    }
    rows.split_off(from)
}

fn describe_violation(
    last: &ObjectOperation,
    permits: u32,
    within: &[&ObjectOperation],
    listed_max: usize,
) -> ExactFinding {
    let is_same_kind = |row: &&&ObjectOperation| row.kind == last.kind && row.ret != OPEN;
    let of_kind = within.iter().filter(is_same_kind).count();
    let opposite = within.iter().filter(|row| row.kind != last.kind).count();
    let (template, counts) = match last.kind {
        OperationKind::AcquirePermits => (
            "{the_acquire}, although all permits were held and no release was in progress",
            "among these calls, {acquire_count} acquires had completed, but only {release_count} releases had been invoked",
        ),
        _ => (
            "{the_release}, although no permit was held and no acquire was in progress",
            "among these calls, {release_count} releases had completed, but only {acquire_count} acquires had been invoked",
        ),
    };
    // Truncate the list of calls to `listed_max`. The counts in the message still include the
    // omitted calls.
    let skipped = within.len().saturating_sub(listed_max);
    let first = within.first().into_iter().take(skipped);
    let calls = first.chain(within.iter().skip(skipped));
    let mut calls: Vec<u32> = calls.map(|row| row.place).collect();
    if !calls.contains(&last.place) {
        calls.push(last.place);
    }
    let counted = [of_kind, opposite].map(|count| SentencePart::Value(count.to_string()));
    ExactFinding::new(
        "not-linearizable",
        calls,
        template,
        [SentencePart::Whose(last.place)],
    )
    .with_fact(counts, counted)
    .with_fact(
        "the limit on held permits is {permit_limit}",
        [SentencePart::Value(permits.to_string())],
    )
}

/// Finds the calls that prove a violation that no single interval shows.
///
/// Each operation takes effect just before some return event that occurs during its call. So we
/// model the return events as the nodes of a flow network, in which the held permits (from zero up
/// to the limit) flow from each return to the next. An acquire adds one permit at any return during
/// its call, and a release removes one. If no flow accommodates all operations, there is a set of
/// returns at which more permits must be added than can be removed or flow out (Gale 1957, Hoffman
/// 1960). To find that set, we start from the permit that the monitor could not place (the *excess*
/// permit), and collect all returns to which rescheduling operations can move it.
///
/// A release that is pending in two intervals could explain either of them, but not both. That is
/// why a violation may show only in the union of several intervals.
struct PermitFlow<'a> {
    rows: &'a [ObjectOperation],
    /// The kind of operation that occurs too often.
    kind: OperationKind,
    returns: Vec<u32>,
    /// For each operation, the index in `returns` of the return at which it takes effect.
    placed: Vec<Option<usize>>,
    /// The number of permits that are held after each return. If the violation is an excess of
    /// releases, this counts the free permits instead.
    level: Vec<u32>,
    permits: u32,
}

impl<'a> PermitFlow<'a> {
    /// Reconstructs the schedule that [`SemaphoreMonitor`] tried, which failed at the return of
    /// `last`.
    fn new(rows: &'a [ObjectOperation], last: &ObjectOperation, permits: u32) -> Self {
        let ends = rows.iter().map(|row| row.ret);
        let mut returns: Vec<u32> = ends.filter(|ret| *ret <= last.ret).collect();
        returns.sort_unstable();
        let mut network = Self {
            rows,
            kind: last.kind,
            placed: vec![None; rows.len()],
            level: Vec::with_capacity(returns.len()),
            returns,
            permits,
        };
        network.replay_schedule();
        network
    }

    /// Repeats the pass of [`SemaphoreMonitor`] over the events, and records the return at which
    /// each operation takes effect.
    fn replay_schedule(&mut self) {
        let mut order: Vec<(u32, usize)> = Vec::with_capacity(self.rows.len());
        order.extend(self.rows.iter().enumerate().map(|(at, row)| (row.ret, at)));
        order.sort_unstable();
        order.truncate(self.returns.len());
        let is_acquire = self.kind == OperationKind::AcquirePermits;
        let mut level = if is_acquire { 0 } else { self.permits };
        let (mut raising, mut lowering) = (BTreeSet::new(), BTreeSet::new());
        let mut calls = self.rows.iter().enumerate().peekable();
        for (moment, (ret, at)) in order.into_iter().enumerate() {
            while let Some((at, row)) = calls.next_if(|(_, row)| row.call < ret) {
                let raises = row.kind == self.kind;
                let pending = if raises { &mut raising } else { &mut lowering };
                pending.insert((row.ret, at));
            }
            if raising.remove(&(ret, at)) {
                self.record_placement(at, moment);
                if level < self.permits {
                    level += 1;
                } else if let Some((_, early)) = lowering.pop_first() {
                    self.record_placement(early, moment);
                }
            } else if lowering.remove(&(ret, at)) {
                self.record_placement(at, moment);
                if level > 0 {
                    level -= 1;
                } else if let Some((_, early)) = raising.pop_first() {
                    self.record_placement(early, moment);
                }
            }
            self.level.push(level);
        }
    }

    fn record_placement(&mut self, row_index: usize, return_index: usize) {
        if let Some(placed) = self.placed.get_mut(row_index) {
            *placed = Some(return_index);
        }
    }

    /// The half-open range of indices in `returns` at which the operation may take effect.
    fn allowed_range(&self, row: &ObjectOperation) -> (usize, usize) {
        let from = self.returns.partition_point(|ret| *ret < row.call);
        let to = self.returns.partition_point(|ret| *ret <= row.ret);
        (from, to.max(from))
    }

    /// Returns a flag for each return event that says whether the permit of `last`, which exceeds
    /// the limit, can be moved there by rescheduling operations.
    fn reachable_returns(&self, last: &ObjectOperation) -> Vec<bool> {
        let mut reached = vec![false; self.returns.len()];
        let (from, to) = self.allowed_range(last);
        mark_range(&mut reached, from, to);
        // This is reachability in the residual network, computed as a fixed point.
        loop {
            let before = reached.iter().filter(|value| **value).count();
            self.spread_along_flow(&mut reached);
            self.spread_by_rescheduling(&mut reached);
            if reached.iter().filter(|value| **value).count() == before {
                return reached;
            }
        }
    }

    /// Extends `reached` to adjacent returns to which the excess permit can move, because the
    /// number of held permits between the two returns can grow or shrink by one.
    fn spread_along_flow(&self, reached: &mut [bool]) {
        for at in 1..reached.len() {
            let has_room = self
                .level
                .get(at - 1)
                .is_some_and(|value| *value < self.permits);
            if has_room && reached.get(at - 1) == Some(&true) {
                mark_range(reached, at, at + 1);
            }
        }
        for at in (1..reached.len()).rev() {
            let has_flow = self.level.get(at - 1).is_some_and(|value| *value > 0);
            if has_flow && reached.get(at) == Some(&true) {
                mark_range(reached, at - 1, at);
            }
        }
    }

    /// Marks in `reached` the further returns to which the excess permit can move if one operation
    /// is rescheduled. An operation of the kind that occurs too often can be moved away from a
    /// reached return, and an operation of the opposite kind can be moved to one.
    fn spread_by_rescheduling(&self, reached: &mut [bool]) {
        // Prefix sums show in constant time whether a range contains a reached return.
        let mut counts = vec![0_usize; reached.len() + 1];
        let mut total = 0;
        for (count, is_in) in counts.iter_mut().skip(1).zip(reached.iter()) {
            total += usize::from(*is_in);
            *count = total;
        }
        for (row, placed) in self.rows.iter().zip(&self.placed) {
            let Some(placed) = placed else { continue };
            let (from, to) = self.allowed_range(row);
            if row.kind != self.kind {
                if counts.get(from) != counts.get(to) {
                    mark_range(reached, *placed, placed + 1);
                }
            } else if reached.get(*placed) == Some(&true) {
                mark_range(reached, from, to);
            }
        }
    }

    /// Returns the operations that prove the violation, given the returns in
    /// [`Self::reachable_returns`]. They are the operations of the kind that occurs too often which
    /// must take effect at one of these returns, and the operations of the opposite kind which may.
    fn counterexample_ops(&self, last: &ObjectOperation) -> Vec<&'a ObjectOperation> {
        let reached = self.reachable_returns(last);
        let is_witness = |row: &&ObjectOperation| {
            let (from, to) = self.allowed_range(row);
            let candidates = reached.get(from..to).unwrap_or_default();
            if row.kind == self.kind {
                row.ret <= last.ret && candidates.iter().all(|value| *value)
            } else {
                candidates.iter().any(|value| *value)
            }
        };
        self.rows.iter().filter(is_witness).collect()
    }
}

fn mark_range(reached: &mut [bool], from: usize, to: usize) {
    if let Some(candidates) = reached.get_mut(from..to) {
        candidates.fill(true);
    }
}
