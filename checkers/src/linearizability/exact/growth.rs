//! Lists and sets that only grow, and are read as a whole.
//!
//! The rank of a read is the number of elements that it shows. The rank of an element is that of
//! the smallest read that can show it. The order is forced: the elements of a rank, the reads of
//! this rank, the elements of the next one, and at the end the elements that were never read. So it
//! only has to be checked against real time ([`GroupPrecedence`]).

use tribunal_results::OperationKind;

use super::queue::phantom;
use super::{ExactFinding, ExactOutcome, GroupPrecedence, SentencePart, outcome};
use crate::history::normal::{DONE, ObjectHistory, ObjectOperation};

/// Decides a list that is appended to and read as a whole. `None` if an element was appended twice.
///
/// The longest read determines the order, and every other read must be a prefix of it. Elements
/// that were never read come last, in any order. This takes linear time.
pub(super) fn decide_list(object: &ObjectHistory) -> Option<ExactOutcome> {
    let mut growth = GrowOnlyHistory::new(object)?;
    if let Some(wrong) = disagreement(&growth) {
        return Some(outcome(Some(wrong)));
    }
    if let Some(longest) = growth.reads.last() {
        growth.shown = (1..).zip(growth.read(*longest).iter().copied()).collect();
    }
    Some(growth.decide())
}

/// Finds reads that no list explains, whatever their times.
fn disagreement(growth: &GrowOnlyHistory<'_>) -> Option<ExactFinding> {
    let longest = *growth.reads.last()?;
    let whole = growth.read(longest);
    if let Some(wrong) = growth.impossible(longest) {
        return Some(wrong);
    }
    for &read in &growth.reads {
        let part = growth.read(read);
        if whole.starts_with(part) {
            continue;
        }
        if let Some(wrong) = growth.impossible(read) {
            return Some(wrong);
        }
        let mut pairs = part.iter().zip(whole);
        let (mine, theirs) = pairs.find(|(mine, theirs)| mine != theirs)?;
        let words = "two reads contradict each other: after the same beginning, one goes on with \
                     {} and the other with {}";
        return Some(growth.diverging("out-of-order", [read, longest], [*mine, *theirs], words));
    }
    None
}

/// Decides a set that is only added to and read as a whole; `None` if it is another one.
///
/// Of two reads, the smaller one must be a subset of the larger one. So each read must show exactly
/// as many elements as it and all smaller reads show together. This takes linear time.
pub(super) fn decide_set(object: &ObjectHistory) -> Option<ExactOutcome> {
    let plain = |kind, answer| match kind {
        OperationKind::Add => answer == DONE,
        kind => kind == OperationKind::Members,
    };
    if !object.rows().all(|row| plain(row.kind, row.answer)) {
        return None;
    }
    let mut growth = GrowOnlyHistory::new(object)?;
    match rank_elements(&mut growth) {
        Some(wrong) => Some(outcome(Some(wrong))),
        None => Some(growth.decide()),
    }
}

/// Ranks the elements by the smallest read that shows them; returns reads that contradict.
fn rank_elements(growth: &mut GrowOnlyHistory<'_>) -> Option<ExactFinding> {
    // The last read that showed each element, counted from 1.
    let mut seen = vec![0_u32; growth.puts.len()];
    let mut before: Option<u32> = None;
    for nth in 0..growth.reads.len() {
        let read = *growth.reads.get(nth)?;
        let list = growth.read(read);
        let distinct = record_elements(list, nth as u32 + 1, &mut seen, &mut growth.shown)?;
        let fits = distinct && growth.shown.len() == list.len();
        let newly = growth.shown.iter().rev();
        let newly = newly.take_while(|(rank, _)| *rank as usize == list.len());
        let is_unknown = newly.into_iter().any(|(_, v)| !growth.is_put(*v));
        if !fits || is_unknown {
            let wrong = growth.impossible(read);
            return wrong.or_else(|| incomparable(growth, before?, read));
        }
        before = Some(read);
    }
    None
}

/// Records in which read each element was seen first. Returns whether none occurs twice.
///
/// Nearly all time is spent here. Inlined, the loop would have too few registers.
#[inline(never)]
fn record_elements(
    list: &[u32],
    now: u32,
    seen: &mut [u32],
    shown: &mut Vec<(u32, u32)>,
) -> Option<bool> {
    let mut distinct = true;
    for &value in list {
        let before = std::mem::replace(seen.get_mut(value as usize)?, now);
        distinct &= before != now;
        if before == 0 {
            shown.push((list.len() as u32, value));
        }
    }
    Some(distinct)
}

/// Two reads, each of which has an element that the other lacks.
fn incomparable(growth: &GrowOnlyHistory<'_>, smaller: u32, larger: u32) -> Option<ExactFinding> {
    let lacking = |a: u32, b: u32| {
        let mut other = growth.read(b).to_vec();
        other.sort_unstable();
        let missing = |value: &&u32| other.binary_search(value).is_err();
        growth.read(a).iter().find(missing).copied()
    };
    let values = [lacking(smaller, larger)?, lacking(larger, smaller)?];
    let words = "two reads contradict each other: only one has {}, and only the other has {}";
    Some(growth.diverging("not-linearizable", [smaller, larger], values, words))
}

/// Stands for no operation.
const NOBODY: u32 = u32::MAX;

#[derive(Debug)]
struct GrowOnlyHistory<'a> {
    object: &'a ObjectHistory,
    /// The operation that adds each value, or [`NOBODY`].
    puts: Vec<u32>,
    /// The reads, the shortest first.
    reads: Vec<u32>,
    /// The rank and the value of each element that was read, sorted by rank.
    shown: Vec<(u32, u32)>,
}

impl<'a> GrowOnlyHistory<'a> {
    /// `None` if a value is added twice.
    fn new(object: &'a ObjectHistory) -> Option<Self> {
        let mut puts = vec![NOBODY; object.numbers()];
        let mut reads = Vec::new();
        for (at, row) in object.rows().enumerate() {
            match row.kind {
                OperationKind::Append | OperationKind::Add => {
                    let put = puts.get_mut(row.argument as usize)?;
                    if *put != NOBODY {
                        return None;
                    }
                    *put = at as u32;
                }
                _ => reads.push(at as u32),
            }
        }
        let mut growth = Self {
            object,
            puts,
            reads: Vec::new(),
            shown: Vec::new(),
        };
        reads.sort_by_key(|read| growth.read(*read).len());
        growth.reads = reads;
        Some(growth)
    }

    fn read(&self, at: u32) -> &'a [u32] {
        let row = self.object.row(at as usize);
        row.map_or(&[], |row| self.object.list(row.answer))
    }

    fn is_put(&self, value: u32) -> bool {
        let at = self.puts.get(value as usize);
        at.is_some_and(|at| (*at as usize) < self.object.len())
    }

    fn put(&self, value: u32) -> Option<ObjectOperation> {
        let at = *self.puts.get(value as usize)?;
        self.object.row(at as usize)
    }

    /// The places in the history of the operations that add these values.
    fn places(&self, values: impl IntoIterator<Item = u32>) -> Vec<u32> {
        let put = |value| self.put(value).map(|row| row.place);
        values.into_iter().filter_map(put).collect()
    }

    /// Checks the order against real time.
    fn decide(&self) -> ExactOutcome {
        let inverted = self.check_order().err();
        outcome(inverted.and_then(|(late, early)| self.explain(late, early)))
    }

    /// Fails with two operations: the first returned before the second was called, but comes later.
    fn check_order(&self) -> Result<(), (u32, u32)> {
        let mut order = GroupPrecedence::default();
        let mut unread = self.puts.clone();
        let length = |read: &u32| (self.read(*read).len() as u32, *read);
        let mut reads = self.reads.iter().map(length).peekable();
        let mut shown = self.shown.iter().copied().peekable();
        loop {
            let read = reads.peek().map(|(length, _)| *length);
            let element = shown.peek().map(|(rank, _)| *rank);
            let Some(rank) = read.into_iter().chain(element).min() else {
                break;
            };
            while let Some((_, value)) = shown.next_if(|(of, _)| *of == rank) {
                if let Some(put) = unread.get_mut(value as usize) {
                    self.add(&mut order, std::mem::replace(put, NOBODY))?;
                }
            }
            order.next_group();
            while let Some((_, read)) = reads.next_if(|(length, _)| *length == rank) {
                self.add(&mut order, read)?;
            }
            order.next_group();
        }
        for put in unread {
            self.add(&mut order, put)?;
        }
        Ok(())
    }

    fn add(&self, order: &mut GroupPrecedence, at: u32) -> Result<(), (u32, u32)> {
        let calls = self.object.calls().get(at as usize);
        let rets = self.object.rets().get(at as usize);
        match (calls, rets) {
            (Some(call), Some(ret)) => order
                .add(at as usize, *call, *ret)
                .map_err(|early| (at, early as u32)),
            _ => Ok(()),
        }
    }

    /// Explains why `early` must come before `late`, which had returned before `early` was called.
    fn explain(&self, late: u32, early: u32) -> Option<ExactFinding> {
        let (first, second) = (
            self.object.row(late as usize)?,
            self.object.row(early as usize)?,
        );
        let puts =
            |row: &ObjectOperation| matches!(row.kind, OperationKind::Append | OperationKind::Add);
        Some(match (puts(&first), puts(&second)) {
            (false, true) => phantom(self.object, first.place, second.argument, second.kind),
            (true, false) => self.missing(&first, &second),
            (false, false) => self.shrunk(&first, late, &second, early)?,
            (true, true) => self.swapped(&first, &second)?,
        })
    }

    fn value(&self, value: u32) -> SentencePart {
        SentencePart::Value(self.object.show(value))
    }

    fn shows(&self, value: u32) -> bool {
        self.shown.iter().any(|(_, shown)| *shown == value)
    }

    /// A read lacks an element that was added before its call.
    fn missing(&self, put: &ObjectOperation, read: &ObjectOperation) -> ExactFinding {
        let (name, words) = if self.shows(put.argument) {
            let words = "{}, but {} is missing, which had been acknowledged before this read began";
            ("not-linearizable", words)
        } else {
            let words =
                "{}, but {} is missing, which had been acknowledged and is in no read at all";
            ("lost-element", words)
        };
        let parts = [SentencePart::Whose(read.place), self.value(put.argument)];
        ExactFinding::new(name, vec![put.place, read.place], words, parts)
    }

    /// A read lacks an element that an earlier read returned.
    fn shrunk(
        &self,
        long: &ObjectOperation,
        at: u32,
        short: &ObjectOperation,
        of: u32,
    ) -> Option<ExactFinding> {
        let short_list = self.read(of);
        let shown = self.shown.iter().find(|(rank, value)| {
            *rank as usize > short_list.len() && self.read(at).contains(value)
        });
        let value = shown.map(|(_, value)| *value)?;
        let mut calls = vec![long.place, short.place];
        calls.extend(self.places([value]));
        let words = "{}, but {} is missing, which an earlier read had returned";
        let parts = [SentencePart::Whose(short.place), self.value(value)];
        Some(ExactFinding::new("not-linearizable", calls, words, parts))
    }

    /// Two elements appear in another order than they were added in.
    fn swapped(&self, first: &ObjectOperation, second: &ObjectOperation) -> Option<ExactFinding> {
        let (rank, _) = *self.shown.iter().find(|(_, v)| *v == second.argument)?;
        let listed = |at: &&u32| {
            let list = self.read(**at);
            list.len() >= rank as usize && list.contains(&second.argument)
        };
        let lacks = |at: &&u32| !self.read(**at).contains(&first.argument);
        // A read with only the later element is the clearest evidence; otherwise the longest read.
        let with = self.reads.iter().filter(listed);
        let alone = with.clone().find(lacks);
        let read = alone.or_else(|| with.clone().next_back())?;
        let read = self.object.row(*read as usize)?;
        let name = match (alone, self.shows(first.argument)) {
            (Some(_), false) => "lost-element",
            (Some(_), true) if first.kind == OperationKind::Add => "not-linearizable",
            _ => "out-of-order",
        };
        let words = match alone {
            Some(_) => "{}, with {} but without {}, which had been acknowledged earlier",
            None => "{}, with {} ahead of {}, which had been acknowledged earlier",
        };
        let values = [second, first].map(|put| self.value(put.argument));
        let parts = [SentencePart::Whose(read.place)].into_iter().chain(values);
        let calls = vec![first.place, second.place, read.place];
        Some(ExactFinding::new(name, calls, words, parts))
    }

    /// Two reads contradict each other in these values.
    fn diverging(
        &self,
        name: &'static str,
        reads: [u32; 2],
        values: [u32; 2],
        words: &'static str,
    ) -> ExactFinding {
        let place = |at: u32| self.object.row(at as usize).map(|row| row.place);
        let places: Vec<u32> = reads.into_iter().filter_map(place).collect();
        let mut calls = places.clone();
        calls.extend(self.places(values));
        ExactFinding::new(name, calls, words, values.map(|value| self.value(value)))
    }

    /// The read shows a value that was never added, or shows one twice.
    fn impossible(&self, at: u32) -> Option<ExactFinding> {
        let read = self.object.row(at as usize)?;
        let mut seen = vec![false; self.puts.len()];
        for value in self.read(at) {
            let seen = seen.get_mut(*value as usize)?;
            if std::mem::replace(seen, true) {
                let mut calls = vec![read.place];
                calls.extend(self.places([*value]));
                let words = "{}, with {} more than once, although it was added at most once";
                let parts = [SentencePart::Whose(read.place), self.value(*value)];
                return Some(ExactFinding::new("duplicate-element", calls, words, parts));
            }
            if self.put(*value).is_none() {
                let puts = match read.kind {
                    OperationKind::Elements => OperationKind::Append,
                    _ => OperationKind::Add,
                };
                return Some(phantom(self.object, read.place, *value, puts));
            }
        }
        None
    }
}
