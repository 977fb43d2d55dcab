//! Decides linearizability for LIFO stacks whose elements are each pushed at most once.
//!
//! An element is certainly present from the return of its push to the call of its pop. If the pop
//! was called before the push returned, both can take effect at one instant, and the element
//! affects no other. Overlapping intervals of presence form components. The stack can be empty only
//! between components, so a pop that found it empty must not lie inside one.
//!
//! One element of a component must be at the bottom: pushed before any other is certainly present,
//! and popped after all others. Any element that can be at the bottom may be chosen. Without it,
//! the component splits into smaller ones, to which the same applies: Lee & Mathur, *Efficient
//! decrease-and-conquer linearizability monitoring*, OOPSLA 2025. Segment trees over the elements,
//! in the order of their pushes, make this O(n log n).
//!
//! We extend the paper to indeterminate pops, which may have removed any element, or none. If the
//! history is linearizable without them, it is valid. If the elements with completed pops conflict
//! among themselves, it is invalid. Otherwise an indeterminate pop must have removed one of the
//! conflicting elements, and each choice is tried. If no choice works, a search must decide.

use tribunal_results::OperationKind;

use super::queue::{explain_duplicate, explain_phantom};
use super::{ExactFinding, ExactOutcome, SentencePart, to_outcome};
use crate::history::normal::{NONE, OPEN, ObjectHistory, ObjectOperation};

/// Limits the work of shrinking a counterexample, measured as the total number of elements that are
/// examined.
const SHRINK_WORK_MAX: usize = 10_000_000;
/// The maximum number of assignments of indeterminate pops to elements that are tried.
const TRIED_MAX: usize = 2_000;
/// The pop time of an element that was never popped: later than all real events, but before [`OPEN`].
const NEVER: u32 = OPEN - 1;

/// Checks whether a stack is linearizable. Returns `None` if an element was pushed twice, or if
/// indeterminate pops leave the result undecided.
pub(super) fn check_stack(object: &ObjectHistory) -> Option<ExactOutcome> {
    let mut stack = match StackHistory::new(object) {
        Ok(stack) => stack,
        Err(violation) => return violation.map(|violation| to_outcome(Some(violation))),
    };
    // First assume that no indeterminate pop took effect.
    if find_conflict(&stack.elements, &stack.empties).is_none() {
        return Some(ExactOutcome::Linearizable);
    }
    if !stack.indeterminate_pops.is_empty() {
        if is_explained_by_indeterminate_pops(
            &stack.elements,
            &stack.empties,
            &stack.indeterminate_pops,
            &mut 0,
        ) {
            return Some(ExactOutcome::Linearizable);
        }
        // An indeterminate pop may have removed any element without a completed pop. So only a
        // conflict among the elements with completed pops proves a violation.
        stack.elements.retain(|element| element.pop_call != NEVER);
    }
    let finding = find_conflict(&stack.elements, &stack.empties)?;
    let finding = shrink_finding(finding);
    Some(to_outcome(Some(explain_finding(object, &finding))))
}

/// An element, with the times and history indices of its push and its pop.
#[derive(Clone, Copy, Debug)]
struct StackElement {
    value: u32,
    push_call: u32,
    push_ret: u32,
    pop_call: u32,
    pop_ret: u32,
    push: u32,
    pop: u32,
}

impl StackElement {
    const UNSEEN: Self = Self {
        value: NONE,
        push_call: OPEN,
        push_ret: OPEN,
        pop_call: NEVER,
        pop_ret: OPEN,
        push: OPEN,
        pop: OPEN,
    };
}

/// The history of a stack, reduced to its elements and to the pops that found it empty. The
/// elements are sorted by the return of their push.
#[derive(Debug)]
struct StackHistory {
    elements: Vec<StackElement>,
    empties: Vec<ObjectOperation>,
    /// The call times of indeterminate pops.
    indeterminate_pops: Vec<u32>,
}

impl StackHistory {
    /// Pairs each push with its pop. Returns `Err(Some(finding))` if an element was popped before
    /// its push or popped twice, and `Err(None)` if an element was pushed twice.
    fn new(object: &ObjectHistory) -> Result<Self, Option<ExactFinding>> {
        let mut elements = vec![StackElement::UNSEEN; object.numbers()];
        let mut empties = Vec::new();
        let mut indeterminate_pops = Vec::new();
        for row in object.rows().filter(|row| row.kind == OperationKind::Push) {
            let element = elements.get_mut(row.argument as usize).ok_or(None)?;
            if element.push != OPEN {
                return Err(None);
            }
            element.value = row.argument;
            (element.push_call, element.push_ret, element.push) = (row.call, row.ret, row.place);
        }
        for row in object.rows().filter(|row| row.kind == OperationKind::Pop) {
            match row.answer {
                _ if row.ret == OPEN => indeterminate_pops.push(row.call),
                NONE => empties.push(row),
                value => record_pop(object, &mut elements, value, &row).map_err(Some)?,
            }
        }
        // Drop elements whose push and pop overlap. Both can take effect at one instant, so such an
        // element constrains no other.
        elements.retain(|element| element.push_ret < element.pop_call);
        elements.sort_unstable_by_key(|element| element.push_ret);
        Ok(Self {
            elements,
            empties,
            indeterminate_pops,
        })
    }
}

fn record_pop(
    object: &ObjectHistory,
    elements: &mut [StackElement],
    value: u32,
    row: &ObjectOperation,
) -> Result<(), ExactFinding> {
    let Some(element) = elements.get_mut(value as usize) else {
        return Ok(());
    };
    if element.push == OPEN || row.ret < element.push_call {
        return Err(explain_phantom(
            object,
            row.place,
            value,
            OperationKind::Push,
        ));
    }
    if element.pop != OPEN {
        return Err(explain_duplicate(
            object,
            value,
            element.push,
            element.pop,
            row.place,
        ));
    }
    (element.pop_call, element.pop_ret, element.pop) = (row.call, row.ret, row.place);
    Ok(())
}

/// Elements that conflict with each other, or with a pop that found the stack empty.
#[derive(Clone, Debug)]
struct StackFinding {
    elements: Vec<StackElement>,
    empty: Option<ObjectOperation>,
}

/// Segment trees over the remaining elements.
struct PushPopTrees<'a> {
    elements: &'a [StackElement],
    push_calls: SegmentTree<MinMonoid>,
    pop_calls: SegmentTree<MaxMonoid>,
}

/// Finds elements that conflict with each other or with `empties`. `elements` must be sorted by the
/// return of their push.
fn find_conflict(elements: &[StackElement], empties: &[ObjectOperation]) -> Option<StackFinding> {
    let mut trees = PushPopTrees {
        elements,
        push_calls: SegmentTree::new(elements.iter().map(|element| element.push_call)),
        pop_calls: SegmentTree::new(elements.iter().map(|element| element.pop_call)),
    };
    let mut unchecked = Vec::new();
    trees.split_into_components(0, elements.len(), &mut unchecked);
    if let Some(finding) = trees.find_wrongly_empty_pop(&unchecked, empties) {
        return Some(finding);
    }
    // In each group of elements whose times on the stack overlap (a *component*), remove an element
    // that can be at the bottom, and split the rest into components again. If no element can be at
    // the bottom, the component is a violation.
    while let Some((from, to)) = unchecked.pop() {
        let Some(bottom) = trees.find_bottom_element(from, to) else {
            return Some(trees.build_finding(from, to, None));
        };
        trees.push_calls.clear_leaf(bottom);
        trees.pop_calls.clear_leaf(bottom);
        trees.split_into_components(from, to, &mut unchecked);
    }
    None
}

/// Whether some assignment of indeterminate pops to unpopped elements resolves all conflicts. Gives
/// up after [`TRIED_MAX`] attempts.
fn is_explained_by_indeterminate_pops(
    elements: &[StackElement],
    empties: &[ObjectOperation],
    indeterminate_pops: &[u32],
    tried: &mut usize,
) -> bool {
    let Some(finding) = find_conflict(elements, empties) else {
        return true;
    };
    // The conflict remains unless an indeterminate pop removed one of the conflicting elements, so
    // try only those elements.
    let finding = shrink_finding(finding);
    let unpopped = finding
        .elements
        .iter()
        .filter(|other| other.pop_call == NEVER);
    for element in unpopped {
        for (at, call) in indeterminate_pops.iter().enumerate() {
            *tried += 1;
            if *tried > TRIED_MAX {
                return false;
            }
            let mut rest = elements.to_vec();
            let popped = rest.iter_mut().filter(|other| other.push == element.push);
            popped.for_each(|other| other.pop_call = *call);
            // If the push and the pop overlap, the element affects no other.
            rest.retain(|other| other.push_ret < other.pop_call);
            let mut others = indeterminate_pops.to_vec();
            others.remove(at);
            if is_explained_by_indeterminate_pops(&rest, empties, &others, tried) {
                return true;
            }
        }
    }
    false
}

impl PushPopTrees<'_> {
    fn element(&self, at: usize) -> StackElement {
        self.elements
            .get(at)
            .copied()
            .unwrap_or(StackElement::UNSEEN)
    }

    /// The index of the first remaining element at or after `from`; the length if there is none.
    fn next_remaining(&self, from: usize) -> usize {
        let remaining = self.pop_calls.find_first(from, |call| call > 0);
        remaining.unwrap_or(self.elements.len())
    }

    /// Splits the remaining elements in `from..to` into components, and appends their index ranges.
    fn split_into_components(&self, from: usize, to: usize, components: &mut Vec<(usize, usize)>) {
        let mut start = self.next_remaining(from);
        while start < to {
            let mut until = self.element(start).pop_call;
            // Extend the component while a push returns before the latest pop in it is called.
            let end = loop {
                let rest = self.elements.get(start..to).unwrap_or_default();
                let end = start + rest.partition_point(|element| element.push_ret < until);
                let latest_pop = self.pop_calls.combine_range(start, end);
                if latest_pop == until {
                    break end;
                }
                until = latest_pop;
            };
            components.push((start, end));
            start = self.next_remaining(end);
        }
    }

    /// Finds an element of the component `from..to` that can be at the bottom of the stack, below
    /// all other elements of that component.
    fn find_bottom_element(&self, from: usize, to: usize) -> Option<usize> {
        let first = self.next_remaining(from);
        let begin = self.element(first).push_ret;
        let end = self.pop_calls.combine_range(first, to);
        let mut at = first;
        // The bottom element's push must be called before any push of the component returns, and
        // its pop must return after all pops of the component were called.
        while let Some(candidate) = self.push_calls.find_first(at, |call| call < begin) {
            if candidate >= to {
                return None;
            }
            if self.element(candidate).pop_ret > end {
                return Some(candidate);
            }
            at = candidate + 1;
        }
        None
    }

    /// Finds a pop that reported an empty stack, although it was nonempty during the whole call.
    fn find_wrongly_empty_pop(
        &self,
        components: &[(usize, usize)],
        empties: &[ObjectOperation],
    ) -> Option<StackFinding> {
        empties.iter().find_map(|empty| {
            let before =
                components.partition_point(|(from, _)| self.element(*from).push_ret < empty.call);
            // Components are disjoint, so only the last one to start before the call can cover it.
            let (from, to) = *components.get(before.checked_sub(1)?)?;
            let inside = self.pop_calls.combine_range(from, to) > empty.ret;
            inside.then(|| self.build_finding(from, to, Some(*empty)))
        })
    }

    fn build_finding(
        &self,
        from: usize,
        to: usize,
        empty: Option<ObjectOperation>,
    ) -> StackFinding {
        let remaining = (from..to).filter(|at| self.pop_calls.combine_range(*at, at + 1) > 0);
        StackFinding {
            elements: remaining.map(|at| self.element(at)).collect(),
            empty,
        }
    }
}

/// Removes elements that the counterexample does not need, in chunks of decreasing size.
fn shrink_finding(mut finding: StackFinding) -> StackFinding {
    let empties: Vec<ObjectOperation> = finding.empty.into_iter().collect();
    let mut spent = 0;
    let mut chunk = finding.elements.len().div_ceil(2).max(1);
    loop {
        let mut at = 0;
        while at < finding.elements.len() && spent < SHRINK_WORK_MAX {
            spent += finding.elements.len();
            let mut fewer = finding.elements.clone();
            fewer.drain(at..(at + chunk).min(fewer.len()));
            // Removing an element together with its push and pop keeps a linearizable history
            // linearizable. So if the remaining elements still conflict, the whole history has a
            // violation.
            match find_conflict(&fewer, &empties) {
                Some(smaller) if smaller.empty.is_some() == finding.empty.is_some() => {
                    finding.elements = smaller.elements;
                    at = 0;
                }
                _ => at += chunk,
            }
        }
        if chunk == 1 || spent >= SHRINK_WORK_MAX {
            return finding;
        }
        chunk = chunk.div_ceil(2);
    }
}

fn explain_finding(object: &ObjectHistory, finding: &StackFinding) -> ExactFinding {
    let mut calls: Vec<u32> = finding.empty.iter().map(|empty| empty.place).collect();
    for element in &finding.elements {
        calls.push(element.push);
        calls.extend(Some(element.pop).filter(|pop| *pop != OPEN));
    }
    match finding.empty {
        Some(empty) => {
            let template = "{pop_and_result}, although the stack was never empty during this call";
            ExactFinding::new(
                "wrongly-empty",
                calls,
                template,
                [SentencePart::Whose(empty.place)],
            )
        }
        None => explain_order_violation(object, &finding.elements, calls),
    }
}

fn explain_order_violation(
    object: &ObjectHistory,
    elements: &[StackElement],
    calls: Vec<u32>,
) -> ExactFinding {
    let shown = elements.iter().map(|element| object.show(element.value));
    let values = SentencePart::Value(shown.collect::<Vec<_>>().join(", "));
    match elements.iter().find(|element| element.pop == OPEN) {
        Some(lost) => {
            let template = "the pushes and pops of the elements {element_list} fit no last-in-first-out order; \
                            element {lost_element} was never popped";
            let parts = [values, SentencePart::Value(object.show(lost.value))];
            ExactFinding::new("lost-element", calls, template, parts)
        }
        None => {
            let template = "the pushes and pops of the elements {element_list} fit no last-in-first-out order: none of \
                these elements can have been at the bottom of the stack";
            ExactFinding::new("out-of-order", calls, template, [values])
        }
    }
}

/// An associative function with a neutral element.
trait Monoid {
    const NEUTRAL: u32;

    fn combine(a: u32, b: u32) -> u32;
}

#[derive(Debug)]
struct MinMonoid;

impl Monoid for MinMonoid {
    const NEUTRAL: u32 = u32::MAX;

    #[inline]
    fn combine(a: u32, b: u32) -> u32 {
        a.min(b)
    }
}

#[derive(Debug)]
struct MaxMonoid;

impl Monoid for MaxMonoid {
    const NEUTRAL: u32 = 0;

    #[inline]
    fn combine(a: u32, b: u32) -> u32 {
        a.max(b)
    }
}

/// A segment tree that supports range queries and the removal of single values.
#[derive(Debug)]
struct SegmentTree<C> {
    nodes: Vec<u32>,
    leaves: usize,
    combine: std::marker::PhantomData<C>,
}

impl<C: Monoid> SegmentTree<C> {
    fn new(values: impl ExactSizeIterator<Item = u32>) -> Self {
        let leaves = values.len().next_power_of_two();
        let mut nodes = vec![C::NEUTRAL; leaves];
        nodes.extend(values);
        nodes.resize(2 * leaves, C::NEUTRAL);
        let mut tree = Self {
            nodes,
            leaves,
            combine: std::marker::PhantomData,
        };
        for node in (1..leaves).rev() {
            tree.recompute_node(node);
        }
        tree
    }

    #[inline]
    fn node_value(&self, at: usize) -> u32 {
        self.nodes.get(at).copied().unwrap_or(C::NEUTRAL)
    }

    #[inline]
    fn recompute_node(&mut self, at: usize) {
        let value = C::combine(self.node_value(2 * at), self.node_value(2 * at + 1));
        if let Some(node) = self.nodes.get_mut(at) {
            *node = value;
        }
    }

    /// Replaces the value at an index by the neutral element.
    fn clear_leaf(&mut self, at: usize) {
        let mut node = at + self.leaves;
        if let Some(leaf) = self.nodes.get_mut(node) {
            *leaf = C::NEUTRAL;
        }
        while node > 1 {
            node /= 2;
            self.recompute_node(node);
        }
    }

    /// Returns the combination (the minimum or the maximum) of the values in `from..to`.
    fn combine_range(&self, from: usize, to: usize) -> u32 {
        let (mut low, mut high) = (from + self.leaves, to + self.leaves);
        let mut value = C::NEUTRAL;
        while low < high {
            if low % 2 == 1 {
                value = C::combine(value, self.node_value(low));
                low += 1;
            }
            if high % 2 == 1 {
                high -= 1;
                value = C::combine(value, self.node_value(high));
            }
            low /= 2;
            high /= 2;
        }
        value
    }

    /// The first index from `from` on whose value satisfies the predicate. The predicate must hold
    /// for a combined value if and only if it holds for one of its parts.
    fn find_first(&self, from: usize, predicate: impl Fn(u32) -> bool) -> Option<usize> {
        let mut node = from + self.leaves;
        if from >= self.leaves {
            return None;
        }
        // Go up and to the right until a subtree satisfies the predicate, then descend to its first
        // matching leaf.
        while !predicate(self.node_value(node)) {
            while node % 2 == 1 {
                node /= 2;
                if node <= 1 {
                    return None;
                }
            }
            if node == 0 {
                return None;
            }
            node += 1;
        }
        while node < self.leaves {
            node *= 2;
            if !predicate(self.node_value(node)) {
                node += 1;
            }
        }
        Some(node - self.leaves)
    }
}
