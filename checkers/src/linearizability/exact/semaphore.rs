//! Semaphores and mutexes whose permits any process can release, one at a time.
//!
//! Everything takes effect as late as possible: when it returns. If an acquire returns while all
//! permits are held, the pending release that returns first takes effect before it. If a release
//! returns while none is held, the pending acquire that returns first does. Operations of one kind
//! differ only in their returns, so this is the best choice, and indeterminate ones are the last.
//!
//! Permits with a lease can expire: these are left to a search.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tribunal_results::OperationKind;

use super::{
    ExactFinding, ExactOutcome, LinearizabilityMonitor, PendingByReturn, SentencePart, outcome,
    run_monitor,
};
use crate::history::normal::{DONE, OPEN, ObjectHistory, ObjectOperation};

const LISTED_MAX: usize = 40;

/// Decides a semaphore. `None` if a call acquires or releases more than one permit, or has a lease.
pub(super) fn decide(object: &ObjectHistory, permits: u32) -> Option<ExactOutcome> {
    let plain = |row: ObjectOperation| row.argument == 1 && row.answer == DONE;
    if permits == 0 || !object.rows().all(plain) {
        return None;
    }
    let mut semaphore = SemaphoreMonitor::new(permits);
    run_monitor(&mut semaphore, object);
    let wrong = semaphore.wrong.and_then(|at| object.row(at));
    let explained = wrong.map(|last| explain(object, permits, &last));
    Some(outcome(explained))
}

/// Monitors a semaphore event by event.
#[derive(Clone, Debug)]
pub struct SemaphoreMonitor {
    permits: u32,
    held: u32,
    acquires: PendingByReturn,
    releases: PendingByReturn,
    /// The first operation to return without a linearization.
    wrong: Option<usize>,
}

impl SemaphoreMonitor {
    /// A semaphore with this number of permits.
    pub const fn new(permits: u32) -> Self {
        Self {
            permits,
            held: 0,
            acquires: PendingByReturn::new(),
            releases: PendingByReturn::new(),
            wrong: None,
        }
    }

    fn pending(&mut self, kind: OperationKind) -> &mut PendingByReturn {
        match kind {
            OperationKind::AcquirePermits => &mut self.acquires,
            _ => &mut self.releases,
        }
    }
}

impl LinearizabilityMonitor for SemaphoreMonitor {
    #[inline]
    fn called(&mut self, _object: &ObjectHistory, at: usize, row: &ObjectOperation) {
        self.pending(row.kind).called(at, row.ret);
    }

    #[inline]
    fn returned(&mut self, _object: &ObjectHistory, at: usize, row: &ObjectOperation) {
        if !self.pending(row.kind).returned(at) {
            return;
        }
        let fits = if row.kind == OperationKind::AcquirePermits {
            let full = self.held == self.permits;
            self.held += u32::from(!full);
            !full || self.releases.take()
        } else {
            let free = self.held == 0;
            self.held -= u32::from(!free);
            !free || self.acquires.take()
        };
        if !fits {
            self.wrong = Some(at);
        }
    }

    fn decided(&self) -> bool {
        self.wrong.is_some()
    }
}

/// Explains a contradiction by the shortest stretch before the return of `last` in which too many
/// permits were acquired, or released; if there is none, by several stretches.
fn explain(object: &ObjectHistory, permits: u32, last: &ObjectOperation) -> ExactFinding {
    let called = object.rows().filter(|row| row.call < last.ret);
    let prefix = since_rest(called.collect());
    let forced = |row: &ObjectOperation| row.kind == last.kind && row.ret <= last.ret;
    // Go backward from that return. An operation of this kind lies inside the stretch if its call
    // does; one of the other kind can take effect inside if its return lies there.
    let mut moments: Vec<(u32, bool)> = Vec::new();
    for row in &prefix {
        if forced(row) {
            moments.push((row.call, true));
        } else if row.kind != last.kind {
            moments.push((row.ret.min(last.ret), false));
        }
    }
    moments.sort_unstable_by_key(|(at, inside)| (Reverse(*at), *inside));
    let room = |since: Option<u32>| match (last.kind, since) {
        // No permit is held at the beginning.
        (OperationKind::ReleasePermits, None) => 0,
        _ => i64::from(permits),
    };
    let mut balance = 0;
    let mut since = None;
    for (at, inside) in moments {
        balance += if inside { 1 } else { -1 };
        if balance > room(Some(at)) {
            since = Some(at);
            break;
        }
    }
    if since.is_none() && balance <= room(None) {
        let within = PermitFlow::new(&prefix, last, permits).within(last);
        return describe(last, permits, &within, usize::MAX);
    }
    // Open operations of the same kind do not count, and would prolong the stretch.
    let within = |row: &&ObjectOperation| match since {
        None => forced(row) || row.kind != last.kind,
        Some(since) if forced(row) => row.call >= since,
        Some(since) => row.kind != last.kind && row.ret > since,
    };
    let mut within: Vec<&ObjectOperation> = prefix.iter().filter(within).collect();
    // The call that begins the stretch comes first, and is listed even if the next ones are not.
    if let Some(since) = since {
        within.sort_by_key(|row| (row.call != since, row.call));
    }
    describe(last, permits, &within, LISTED_MAX)
}

/// The operations after the last instant at which none was pending and no permit was held.
fn since_rest(mut rows: Vec<ObjectOperation>) -> Vec<ObjectOperation> {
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

fn describe(
    last: &ObjectOperation,
    permits: u32,
    within: &[&ObjectOperation],
    listed_max: usize,
) -> ExactFinding {
    let same = |row: &&&ObjectOperation| row.kind == last.kind && row.ret != OPEN;
    let of_kind = within.iter().filter(same).count();
    let against = within.iter().filter(|row| row.kind != last.kind).count();
    let (words, counts) = match last.kind {
        OperationKind::AcquirePermits => (
            "{}, although all permits were held and nobody was releasing one",
            "of these calls, {} acquires had returned and {} releases had begun",
        ),
        _ => (
            "{}, although no permit was held and nobody was acquiring one",
            "of these calls, {} releases had returned and {} acquires had begun",
        ),
    };
    // All calls count, whether they are listed or not.
    let listed = within.len().saturating_sub(listed_max);
    let first = within.first().into_iter().take(listed);
    let calls = first.chain(within.iter().skip(listed));
    let mut calls: Vec<u32> = calls.map(|row| row.place).collect();
    if !calls.contains(&last.place) {
        calls.push(last.place);
    }
    let counted = [of_kind, against].map(|count| SentencePart::Value(count.to_string()));
    ExactFinding::new(
        "not-linearizable",
        calls,
        words,
        [SentencePart::Whose(last.place)],
    )
    .fact(counts, counted)
    .fact("permits: {}", [SentencePart::Value(permits.to_string())])
}

/// Finds the calls that prove a contradiction that no single stretch of time shows.
///
/// Each operation takes effect at a return during its call (just before it). So the returns are the
/// nodes of a flow network. Permits flow from one return to the next: at least none, and at most
/// all there are. An acquire adds one at a return of its choice, a release removes one. If no flow
/// serves all operations, a set of returns proves it (Gale 1957, Hoffman 1960): more permits are
/// certainly added in it than can be removed in it or flow out of it. It consists of the returns to
/// which the excess permit, with which the schedule failed, can be moved by changing the schedule.
///
/// A release that is pending in two stretches counts in both: only their union contradicts.
struct PermitFlow<'a> {
    rows: &'a [ObjectOperation],
    /// The kind of which there are too many.
    kind: OperationKind,
    returns: Vec<u32>,
    /// Where each row takes effect in the schedule: an index in `returns`.
    placed: Vec<Option<usize>>,
    /// How many permits are held after each return; free ones, if too many were released.
    level: Vec<u32>,
    permits: u32,
}

impl<'a> PermitFlow<'a> {
    /// Repeats the schedule of the forward pass, which failed at the return of `last`.
    fn new(rows: &'a [ObjectOperation], last: &ObjectOperation, permits: u32) -> Self {
        let ends = rows.iter().map(|row| row.ret);
        let mut returns: Vec<u32> = ends.filter(|ret| *ret <= last.ret).collect();
        returns.sort_unstable();
        let mut made = Self {
            rows,
            kind: last.kind,
            placed: vec![None; rows.len()],
            level: Vec::with_capacity(returns.len()),
            returns,
            permits,
        };
        made.schedule();
        made
    }

    /// Repeats the forward pass, and records where each operation takes effect.
    fn schedule(&mut self) {
        let mut order: Vec<(u32, usize)> = Vec::with_capacity(self.rows.len());
        order.extend(self.rows.iter().enumerate().map(|(at, row)| (row.ret, at)));
        order.sort_unstable();
        order.truncate(self.returns.len());
        let takes = self.kind == OperationKind::AcquirePermits;
        let mut level = if takes { 0 } else { self.permits };
        let (mut raising, mut lowering) = (BTreeSet::new(), BTreeSet::new());
        let mut calls = self.rows.iter().enumerate().peekable();
        for (moment, (ret, at)) in order.into_iter().enumerate() {
            while let Some((at, row)) = calls.next_if(|(_, row)| row.call < ret) {
                let raises = row.kind == self.kind;
                let pending = if raises { &mut raising } else { &mut lowering };
                pending.insert((row.ret, at));
            }
            if raising.remove(&(ret, at)) {
                self.set(at, moment);
                if level < self.permits {
                    level += 1;
                } else if let Some((_, early)) = lowering.pop_first() {
                    self.set(early, moment);
                }
            } else if lowering.remove(&(ret, at)) {
                self.set(at, moment);
                if level > 0 {
                    level -= 1;
                } else if let Some((_, early)) = raising.pop_first() {
                    self.set(early, moment);
                }
            }
            self.level.push(level);
        }
    }

    fn set(&mut self, at: usize, moment: usize) {
        if let Some(placed) = self.placed.get_mut(at) {
            *placed = Some(moment);
        }
    }

    /// The range of returns at which a row may take effect.
    fn choice(&self, row: &ObjectOperation) -> (usize, usize) {
        let from = self.returns.partition_point(|ret| *ret < row.call);
        let to = self.returns.partition_point(|ret| *ret <= row.ret);
        (from, to.max(from))
    }

    /// The returns to which the excess permit of `last` can be moved.
    fn reachable(&self, last: &ObjectOperation) -> Vec<bool> {
        let mut reached = vec![false; self.returns.len()];
        let (from, to) = self.choice(last);
        fill(&mut reached, from, to);
        loop {
            let before = reached.iter().filter(|it| **it).count();
            self.flow(&mut reached);
            self.exchange(&mut reached);
            if reached.iter().filter(|it| **it).count() == before {
                return reached;
            }
        }
    }

    /// Moves it to a neighbouring return if one more, or one fewer, permit can flow.
    fn flow(&self, reached: &mut [bool]) {
        for at in 1..reached.len() {
            let room = self.level.get(at - 1).is_some_and(|it| *it < self.permits);
            if room && reached.get(at - 1) == Some(&true) {
                fill(reached, at, at + 1);
            }
        }
        for at in (1..reached.len()).rev() {
            let some = self.level.get(at - 1).is_some_and(|it| *it > 0);
            if some && reached.get(at) == Some(&true) {
                fill(reached, at - 1, at);
            }
        }
    }

    /// Moves it by moving others: one of its kind away from a reached return, or of the other there.
    fn exchange(&self, reached: &mut [bool]) {
        let mut counts = vec![0_usize; reached.len() + 1];
        let mut total = 0;
        for (count, is_in) in counts.iter_mut().skip(1).zip(reached.iter()) {
            total += usize::from(*is_in);
            *count = total;
        }
        for (row, placed) in self.rows.iter().zip(&self.placed) {
            let Some(placed) = placed else { continue };
            let (from, to) = self.choice(row);
            if row.kind != self.kind {
                if counts.get(from) != counts.get(to) {
                    fill(reached, *placed, placed + 1);
                }
            } else if reached.get(*placed) == Some(&true) {
                fill(reached, from, to);
            }
        }
    }

    /// The rows that prove it: those that must take effect at the reached returns, or can.
    fn within(&self, last: &ObjectOperation) -> Vec<&'a ObjectOperation> {
        let reached = self.reachable(last);
        let counts = |row: &&ObjectOperation| {
            let (from, to) = self.choice(row);
            let here = reached.get(from..to).unwrap_or_default();
            if row.kind == self.kind {
                row.ret <= last.ret && here.iter().all(|it| *it)
            } else {
                here.iter().any(|it| *it)
            }
        };
        self.rows.iter().filter(counts).collect()
    }
}

fn fill(reached: &mut [bool], from: usize, to: usize) {
    if let Some(here) = reached.get_mut(from..to) {
        here.fill(true);
    }
}
