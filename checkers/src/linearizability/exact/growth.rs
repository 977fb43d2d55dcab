//! Decides linearizability for lists and sets that only grow, and are read as a whole.
//!
//! The rank of a read is the number of elements that it returns. The rank of an element is that of
//! the smallest read that can contain it. This forces the order: the elements of one rank, the
//! reads of that rank, the elements of the next rank, and finally the elements that were never
//! read. So the order only has to be checked against real time ([`GroupPrecedence`]).

use tribunal_results::OperationKind;

use super::queue::explain_phantom;
use super::{ExactFinding, ExactOutcome, GroupPrecedence, SentencePart, to_outcome};
use crate::history::normal::{DONE, ObjectHistory, ObjectOperation};

/// Checks whether a list that is only appended to and read as a whole is linearizable. Returns
/// `None` if an element was appended twice.
///
/// The longest read determines the order, and every other read must be a prefix of it. Elements
/// that were never read come last, in any order. This takes linear time.
pub(super) fn check_append_only_list(object: &ObjectHistory) -> Option<ExactOutcome> {
    let mut growth = GrowOnlyHistory::new(object)?;
    if let Some(finding) = find_non_prefix_read(&growth) {
        return Some(to_outcome(Some(finding)));
    }
    if let Some(longest) = growth.reads.last() {
        // The element at position n first appears in reads of length n.
        growth.observed = (1..)
            .zip(growth.elements_read(*longest).iter().copied())
            .collect();
    }
    Some(growth.check_real_time())
}

/// Finds reads that no list can explain, regardless of their timing.
fn find_non_prefix_read(growth: &GrowOnlyHistory<'_>) -> Option<ExactFinding> {
    let longest = *growth.reads.last()?;
    let longest_list = growth.elements_read(longest);
    if let Some(finding) = growth.find_invalid_element(longest) {
        return Some(finding);
    }
    for &read in &growth.reads {
        let list = growth.elements_read(read);
        if longest_list.starts_with(list) {
            continue;
        }
        if let Some(finding) = growth.find_invalid_element(read) {
            return Some(finding);
        }
        let mut pairs = list.iter().zip(longest_list);
        let (mine, theirs) = pairs.find(|(mine, theirs)| mine != theirs)?;
        let template = "two reads contradict each other: after a common prefix, one continues with \
                        {one_element} and the other with {another_element}";
        return Some(growth.explain_divergence(
            "out-of-order",
            [read, longest],
            [*mine, *theirs],
            template,
        ));
    }
    None
}

/// Checks whether a set that is only added to and read as a whole is linearizable. Returns `None`
/// if the set does not meet these conditions.
///
/// Of two reads, the smaller must be a subset of the larger. So each read must contain exactly as
/// many elements as its union with all smaller reads. This takes linear time.
pub(super) fn check_grow_only_set(object: &ObjectHistory) -> Option<ExactOutcome> {
    let is_supported = |kind, answer| match kind {
        OperationKind::Add => answer == DONE,
        kind => kind == OperationKind::Members,
    };
    if !object.rows().all(|row| is_supported(row.kind, row.answer)) {
        return None;
    }
    let mut growth = GrowOnlyHistory::new(object)?;
    match rank_elements(&mut growth) {
        Some(finding) => Some(to_outcome(Some(finding))),
        None => Some(growth.check_real_time()),
    }
}

/// Assigns each element its *rank*: the size of the smallest read that contains it. Returns a
/// finding if the reads contradict each other.
fn rank_elements(growth: &mut GrowOnlyHistory<'_>) -> Option<ExactFinding> {
    // Maps each element to the 1-based number of the last read that contained it, or to 0 if no
    // read did.
    let mut seen = vec![0_u32; growth.adds.len()];
    let mut before: Option<u32> = None;
    for nth in 0..growth.reads.len() {
        let read = *growth.reads.get(nth)?;
        let list = growth.elements_read(read);
        let distinct = record_elements(list, nth as u32 + 1, &mut seen, &mut growth.observed)?;
        // `observed` is the union of the reads so far. If it is larger than this read, the read
        // lacks an element of a smaller one.
        let is_superset = distinct && growth.observed.len() == list.len();
        let new_elements = growth.observed.iter().rev();
        let new_elements = new_elements.take_while(|(rank, _)| *rank as usize == list.len());
        let is_unknown = new_elements.into_iter().any(|(_, v)| !growth.is_added(*v));
        if !is_superset || is_unknown {
            let finding = growth.find_invalid_element(read);
            return finding.or_else(|| explain_incomparable(growth, before?, read));
        }
        before = Some(read);
    }
    None
}

/// Records that read `read_number` returned the elements in `list`, and appends those that no
/// earlier read returned to `observed`, with their rank. Returns whether the list has no
/// duplicates.
///
/// This is the hot loop. If it were inlined, it would run out of CPU registers.
#[inline(never)]
fn record_elements(
    list: &[u32],
    read_number: u32,
    last_read_with: &mut [u32],
    observed: &mut Vec<(u32, u32)>,
) -> Option<bool> {
    let mut distinct = true;
    for &value in list {
        let before = std::mem::replace(last_read_with.get_mut(value as usize)?, read_number);
        distinct &= before != read_number;
        if before == 0 {
            observed.push((list.len() as u32, value));
        }
    }
    Some(distinct)
}

/// Explains two reads that each contain an element that the other lacks.
fn explain_incomparable(
    growth: &GrowOnlyHistory<'_>,
    smaller: u32,
    larger: u32,
) -> Option<ExactFinding> {
    let only_in = |a: u32, b: u32| {
        let mut other = growth.elements_read(b).to_vec();
        other.sort_unstable();
        let missing = |value: &&u32| other.binary_search(value).is_err();
        growth.elements_read(a).iter().find(missing).copied()
    };
    let values = [only_in(smaller, larger)?, only_in(larger, smaller)?];
    let template = "two reads contradict each other: only one has {one_element}, and only the other has {another_element}";
    Some(growth.explain_divergence("not-linearizable", [smaller, larger], values, template))
}

const NO_OPERATION: u32 = u32::MAX;

#[derive(Debug)]
struct GrowOnlyHistory<'a> {
    object: &'a ObjectHistory,
    /// Maps each value to the index of the operation that adds it, or to [`NO_OPERATION`].
    adds: Vec<u32>,
    /// The operation indices of the reads, sorted by the number of elements that they returned,
    /// fewest first.
    reads: Vec<u32>,
    /// The rank and the value of each element that was read, sorted by rank.
    observed: Vec<(u32, u32)>,
}

impl<'a> GrowOnlyHistory<'a> {
    /// Indexes the adds and reads of an object. Returns `None` if a value is added twice.
    fn new(object: &'a ObjectHistory) -> Option<Self> {
        let mut adds = vec![NO_OPERATION; object.numbers()];
        let mut reads = Vec::new();
        for (index, row) in object.rows().enumerate() {
            match row.kind {
                OperationKind::Append | OperationKind::Add => {
                    let put = adds.get_mut(row.argument as usize)?;
                    if *put != NO_OPERATION {
                        return None;
                    }
                    *put = index as u32;
                }
                _ => reads.push(index as u32),
            }
        }
        let mut growth = Self {
            object,
            adds,
            reads: Vec::new(),
            observed: Vec::new(),
        };
        reads.sort_by_key(|read| growth.elements_read(*read).len());
        growth.reads = reads;
        Some(growth)
    }

    fn elements_read(&self, index: u32) -> &'a [u32] {
        let row = self.object.row(index as usize);
        row.map_or(&[], |row| self.object.list(row.answer))
    }

    fn is_added(&self, value: u32) -> bool {
        let index = self.adds.get(value as usize);
        index.is_some_and(|index| (*index as usize) < self.object.len())
    }

    fn add_operation(&self, value: u32) -> Option<ObjectOperation> {
        let index = *self.adds.get(value as usize)?;
        self.object.row(index as usize)
    }

    /// The history indices of the operations that add these values.
    fn add_call_indices(&self, values: impl IntoIterator<Item = u32>) -> Vec<u32> {
        let place = |value| self.add_operation(value).map(|row| row.place);
        values.into_iter().filter_map(place).collect()
    }

    /// Decides linearizability by checking the order of ranks against real time.
    fn check_real_time(&self) -> ExactOutcome {
        let inverted = self.check_order().err();
        to_outcome(inverted.and_then(|(late, early)| self.explain_inversion(late, early)))
    }

    /// Checks that the order which the reads force on the operations respects real time. Otherwise
    /// returns the indices of two operations such that the first returned before the second was
    /// called, but must take effect after the second.
    fn check_order(&self) -> Result<(), (u32, u32)> {
        let mut order = GroupPrecedence::default();
        let mut unread = self.adds.clone();
        let length = |read: &u32| (self.elements_read(*read).len() as u32, *read);
        let mut reads = self.reads.iter().map(length).peekable();
        let mut observed = self.observed.iter().copied().peekable();
        loop {
            let read = reads.peek().map(|(length, _)| *length);
            let element = observed.peek().map(|(rank, _)| *rank);
            let Some(rank) = read.into_iter().chain(element).min() else {
                break;
            };
            // Adds whose elements first appear in reads of the same size may take effect in any
            // order among themselves, and so may reads of the same size.
            while let Some((_, value)) = observed.next_if(|(element_rank, _)| *element_rank == rank)
            {
                if let Some(put) = unread.get_mut(value as usize) {
                    self.add_to_order(&mut order, std::mem::replace(put, NO_OPERATION))?;
                }
            }
            order.next_group();
            while let Some((_, read)) = reads.next_if(|(length, _)| *length == rank) {
                self.add_to_order(&mut order, read)?;
            }
            order.next_group();
        }
        // An element that no read contains must have been added after all reads.
        for put in unread {
            self.add_to_order(&mut order, put)?;
        }
        Ok(())
    }

    fn add_to_order(&self, order: &mut GroupPrecedence, index: u32) -> Result<(), (u32, u32)> {
        let calls = self.object.calls().get(index as usize);
        let rets = self.object.rets().get(index as usize);
        match (calls, rets) {
            (Some(call), Some(ret)) => order
                .add(index as usize, *call, *ret)
                .map_err(|early| (index, early as u32)),
            _ => Ok(()),
        }
    }

    /// Explains two operations whose real-time order contradicts the reads: `returned_first`
    /// returned before `called_later` was called, but the reads require it to take effect after
    /// `called_later`.
    fn explain_inversion(&self, returned_first: u32, called_later: u32) -> Option<ExactFinding> {
        let (first, second) = (
            self.object.row(returned_first as usize)?,
            self.object.row(called_later as usize)?,
        );
        let is_add =
            |row: &ObjectOperation| matches!(row.kind, OperationKind::Append | OperationKind::Add);
        // The kinds of the two operations determine the anomaly.
        Some(match (is_add(&first), is_add(&second)) {
            (false, true) => {
                explain_phantom(self.object, first.place, second.argument, second.kind)
            }
            (true, false) => self.explain_missing(&first, &second),
            (false, false) => {
                self.explain_vanished_element(&first, returned_first, &second, called_later)?
            }
            (true, true) => self.explain_reordered_adds(&first, &second)?,
        })
    }

    fn value_part(&self, value: u32) -> SentencePart {
        SentencePart::Value(self.object.show(value))
    }

    fn is_observed(&self, value: u32) -> bool {
        self.observed.iter().any(|(_, observed)| *observed == value)
    }

    /// Explains a read that lacks an element that was added before its call.
    fn explain_missing(&self, add: &ObjectOperation, read: &ObjectOperation) -> ExactFinding {
        let (name, template) = if self.is_observed(add.argument) {
            let template = "{read_and_result}, but {the_element} is missing, although it was acknowledged before this read began";
            ("not-linearizable", template)
        } else {
            let template = "{read_and_result}, but {the_element} is missing: it was acknowledged, yet no read returned it";
            ("lost-element", template)
        };
        let parts = [
            SentencePart::Whose(read.place),
            self.value_part(add.argument),
        ];
        ExactFinding::new(name, vec![add.place, read.place], template, parts)
    }

    /// Explains a read that lacks an element that an earlier read returned.
    fn explain_vanished_element(
        &self,
        long: &ObjectOperation,
        long_index: u32,
        short: &ObjectOperation,
        short_index: u32,
    ) -> Option<ExactFinding> {
        let short_list = self.elements_read(short_index);
        let observed = self.observed.iter().find(|(rank, value)| {
            *rank as usize > short_list.len() && self.elements_read(long_index).contains(value)
        });
        let value = observed.map(|(_, value)| *value)?;
        let mut calls = vec![long.place, short.place];
        calls.extend(self.add_call_indices([value]));
        let template = "{read_and_result}, but {the_element} is missing, although an earlier read had returned it";
        let parts = [SentencePart::Whose(short.place), self.value_part(value)];
        Some(ExactFinding::new(
            "not-linearizable",
            calls,
            template,
            parts,
        ))
    }

    /// Explains two elements that became visible in the reverse of their real-time order.
    fn explain_reordered_adds(
        &self,
        first: &ObjectOperation,
        second: &ObjectOperation,
    ) -> Option<ExactFinding> {
        let (rank, _) = *self.observed.iter().find(|(_, v)| *v == second.argument)?;
        let has_second = |index: &&u32| {
            let list = self.elements_read(**index);
            list.len() >= rank as usize && list.contains(&second.argument)
        };
        let lacks_first = |index: &&u32| !self.elements_read(**index).contains(&first.argument);
        // The clearest evidence is a read that has the later element but not the earlier one. If
        // there is none, use the longest read that has the later element.
        let candidates = self.reads.iter().filter(has_second);
        let without_first = candidates.clone().find(lacks_first);
        let read = without_first.or_else(|| candidates.clone().next_back())?;
        let read = self.object.row(*read as usize)?;
        let name = match (without_first, self.is_observed(first.argument)) {
            (Some(_), false) => "lost-element",
            (Some(_), true) if first.kind == OperationKind::Add => "not-linearizable",
            _ => "out-of-order",
        };
        let template = match without_first {
            Some(_) => {
                "{read_and_result}, with {later_element} but without {earlier_element}, which had been acknowledged earlier"
            }
            None => {
                "{read_and_result}, with {later_element} ahead of {earlier_element}, which had been acknowledged earlier"
            }
        };
        let values = [second, first].map(|put| self.value_part(put.argument));
        let parts = [SentencePart::Whose(read.place)].into_iter().chain(values);
        let calls = vec![first.place, second.place, read.place];
        Some(ExactFinding::new(name, calls, template, parts))
    }

    /// Builds the finding for two reads that contradict each other. `values` holds, for each read,
    /// the element in which it differs from the other.
    fn explain_divergence(
        &self,
        name: &'static str,
        reads: [u32; 2],
        values: [u32; 2],
        template: &'static str,
    ) -> ExactFinding {
        let place = |index: u32| self.object.row(index as usize).map(|row| row.place);
        let add_places: Vec<u32> = reads.into_iter().filter_map(place).collect();
        let mut calls = add_places.clone();
        calls.extend(self.add_call_indices(values));
        ExactFinding::new(
            name,
            calls,
            template,
            values.map(|value| self.value_part(value)),
        )
    }

    /// Finds an element of the read that was never added, or that occurs twice.
    fn find_invalid_element(&self, index: u32) -> Option<ExactFinding> {
        let read = self.object.row(index as usize)?;
        let mut seen = vec![false; self.adds.len()];
        for value in self.elements_read(index) {
            let seen = seen.get_mut(*value as usize)?;
            if std::mem::replace(seen, true) {
                let mut calls = vec![read.place];
                calls.extend(self.add_call_indices([*value]));
                let template = "{read_and_result}, with {the_element} more than once, although it was added at most once";
                let parts = [SentencePart::Whose(read.place), self.value_part(*value)];
                return Some(ExactFinding::new(
                    "duplicate-element",
                    calls,
                    template,
                    parts,
                ));
            }
            if self.add_operation(*value).is_none() {
                let add_kind = match read.kind {
                    OperationKind::Elements => OperationKind::Append,
                    _ => OperationKind::Add,
                };
                return Some(explain_phantom(self.object, read.place, *value, add_kind));
            }
        }
        None
    }
}
