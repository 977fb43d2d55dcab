//! Decides linearizability for FIFO queues whose elements are each enqueued at most once.
//!
//! An element is certainly present from the return of its enqueue to the call of its dequeue. The
//! queue is linearizable if and only if (Henzinger, Sezgin & Vafeiadis, *Aspect-oriented
//! linearizability proofs*, CONCUR 2013)
//!
//! * each element was dequeued at most once, and not before it was enqueued;
//! * no element was dequeued while an older one was certainly present (older: its enqueue returned
//!   before the other enqueue was called);
//! * each dequeue that found the queue empty has an instant at which no element was certainly
//!   present.
//!
//! One pass over the events decides that, with the elements in the order in which their enqueues
//! returned.
//!
//! We extend the paper to indeterminate dequeues, which may have removed any element. An element is
//! *overtaken* if a newer one is dequeued while it seems to be present. If an overtaken element
//! never appears again, an indeterminate dequeue that was called earlier must have removed it.
//! Elements must be removed in the order in which they are overtaken, so it is enough to compare
//! the number of overtaken elements with the number of indeterminate dequeues.
//!
//! Counting cannot decide one case, which is left to a search: after an indeterminate dequeue was
//! called, another dequeue finds the queue empty although elements seem to be present.
//!
//! A drain without concurrent operations is a sequence of dequeues, the last of which finds the
//! queue empty. A drain with concurrent operations is left to a search.

use std::collections::VecDeque;

use tribunal_results::OperationKind;

use super::{
    ExactFinding, ExactOutcome, LinearizabilityMonitor, SentencePart, run_monitor, to_outcome,
};
use crate::findings::explain;
use crate::history::normal::{NONE, OPEN, ObjectHistory, ObjectOperation};

/// Checks whether a queue is linearizable. Returns `None` if an element was enqueued twice, a drain
/// overlaps other operations, or it is unclear which elements indeterminate dequeues removed.
pub(super) fn check_queue(object: &ObjectHistory) -> Option<ExactOutcome> {
    if !has_unique_enqueues(object) {
        return None;
    }
    let mut queue = QueueMonitor {
        unique: true,
        ..QueueMonitor::default()
    };
    run_monitor(&mut queue, object);
    if queue.unsupported {
        return None;
    }
    match queue.violation {
        Some(violation) => Some(to_outcome(Some(queue.explain_violation(object, violation)))),
        None if queue.needs_search => None,
        None => Some(ExactOutcome::Linearizable),
    }
}

fn has_unique_enqueues(object: &ObjectHistory) -> bool {
    let mut enqueued = vec![false; object.numbers()];
    let mut enqueues = object
        .rows()
        .filter(|row| row.kind == OperationKind::Enqueue);
    let is_repeated = |row: ObjectOperation| {
        enqueued
            .get_mut(row.argument as usize)
            .is_none_or(|enqueued| std::mem::replace(enqueued, true))
    };
    !enqueues.any(is_repeated)
}

/// The enqueue and the dequeue of an element. Indices and times are [`OPEN`] until they are seen.
#[derive(Clone, Copy, Debug)]
struct QueueElement {
    /// The history index of the enqueue.
    enqueue: u32,
    enqueue_call: u32,
    enqueue_ret: u32,
    /// The history index of the dequeue.
    dequeue: u32,
    dequeue_call: u32,
    dequeue_returned: bool,
    /// A newer element that was dequeued while this one seemed to be present. If there is one, an
    /// indeterminate dequeue must have removed this element.
    overtaken_by: u32,
}

impl QueueElement {
    const UNSEEN: Self = Self {
        enqueue: OPEN,
        enqueue_call: OPEN,
        enqueue_ret: OPEN,
        dequeue: OPEN,
        dequeue_call: OPEN,
        dequeue_returned: false,
        overtaken_by: NONE,
    };

    /// Whether the element is certainly in the queue.
    const fn is_present(&self) -> bool {
        self.enqueue_ret != OPEN && self.dequeue_call == OPEN && self.overtaken_by == NONE
    }
}

/// A violation, before it is turned into an [`ExactFinding`].
#[derive(Clone, Copy, Debug)]
enum QueueFinding {
    /// An element was dequeued before it was enqueued.
    Phantom {
        dequeue: u32,
        value: u32,
    },
    Duplicate {
        dequeue: u32,
        value: u32,
    },
    /// `second` was dequeued although `first`, which was enqueued earlier, was still present.
    Overtaken {
        first: u32,
        second: u32,
        dequeue: u32,
    },
    /// Elements were lost: more of them were skipped by dequeues of newer elements than the
    /// indeterminate dequeues can have removed.
    Lost {
        last: u32,
        by: u32,
    },
    /// The queue was found empty although it was not.
    Nonempty {
        dequeue: u32,
        call: u32,
        ret: u32,
    },
}

/// Monitors a FIFO queue event by event.
#[derive(Clone, Debug, Default)]
pub struct QueueMonitor {
    elements: Vec<QueueElement>,
    /// Elements in the order in which their enqueues returned. It may contain removed ones.
    by_enqueue_return: VecDeque<u32>,
    /// The number of elements that are certainly present.
    present: usize,
    /// At least one element has certainly been present since this time.
    nonempty_since: u32,
    /// The history indices of indeterminate dequeues and drains.
    indeterminate_removals: Vec<u32>,
    has_indeterminate_drain: bool,
    /// Elements that were skipped by the dequeue of a newer element. Indeterminate dequeues or
    /// drains must have removed them.
    presumed_removed: Vec<u32>,
    /// The number of pending operations that will return.
    pending_count: usize,
    draining: Option<usize>,
    /// Suspected violations that a second enqueue of the same value could still explain. Each is
    /// stored with the history index of an operation, and is confirmed if that operation returns
    /// before such an enqueue is called.
    deferred: Vec<(u32, QueueFinding)>,
    /// Whether it is known that no element will be enqueued twice.
    unique: bool,
    unsupported: bool,
    needs_search: bool,
    violation: Option<QueueFinding>,
}

impl LinearizabilityMonitor for QueueMonitor {
    #[inline]
    fn called(&mut self, _object: &ObjectHistory, index: usize, row: &ObjectOperation) {
        // A drain can be treated as a sequence of dequeues only if nothing overlaps it.
        self.unsupported |= self.draining.is_some() && row.ret != OPEN;
        self.pending_count += usize::from(row.ret != OPEN);
        match row.kind {
            OperationKind::Enqueue => self.on_enqueue_call(row),
            _ if row.ret == OPEN => {
                self.has_indeterminate_drain |= row.kind == OperationKind::Drain;
                self.indeterminate_removals.push(row.place);
            }
            OperationKind::Drain if self.pending_count == 1 => self.draining = Some(index),
            OperationKind::Drain => self.unsupported = true,
            _ if row.answer != NONE => self.on_dequeue_call(row.answer, row.place, row.call),
            _ => {}
        }
    }

    #[inline]
    fn returned(&mut self, object: &ObjectHistory, _at: usize, row: &ObjectOperation) {
        self.pending_count = self.pending_count.saturating_sub(1);
        match row.kind {
            OperationKind::Enqueue => self.on_enqueue_return(row),
            OperationKind::Drain => self.on_drain_return(object, row),
            _ if row.answer == NONE => self.on_empty_return(row),
            _ => self.on_dequeue_return(row.answer, row),
        }
    }

    fn decided(&self) -> bool {
        self.unsupported || self.violation.is_some()
    }
}

impl QueueMonitor {
    fn element_mut(&mut self, value: u32) -> Option<&mut QueueElement> {
        let index = value as usize;
        if self.elements.len() <= index {
            self.elements.resize(index + 1, QueueElement::UNSEEN);
        }
        self.elements.get_mut(index)
    }

    fn element_or_unseen(&self, value: u32) -> QueueElement {
        let element_or_unseen = self.elements.get(value as usize);
        element_or_unseen.copied().unwrap_or(QueueElement::UNSEEN)
    }

    fn on_enqueue_call(&mut self, row: &ObjectOperation) {
        let Some(element) = self.element_mut(row.argument) else {
            return;
        };
        if element.enqueue == OPEN {
            element.enqueue = row.place;
            element.enqueue_call = row.call;
        } else {
            self.unsupported = true;
        }
    }

    fn on_enqueue_return(&mut self, row: &ObjectOperation) {
        let Some(element) = self.element_mut(row.argument) else {
            return;
        };
        element.enqueue_ret = row.ret;
        // If its dequeue has already been called, the element is never certainly present.
        if element.is_present() {
            // From now on the queue is certainly not empty, so record when this interval began.
            if self.present == 0 {
                self.nonempty_since = row.ret;
            }
            self.present += 1;
            self.by_enqueue_return.push_back(row.argument);
        }
    }

    fn on_dequeue_call(&mut self, value: u32, history_index: u32, call_time: u32) {
        let Some(element) = self.element_mut(value) else {
            return;
        };
        if element.dequeue != OPEN {
            // A second dequeue of a value is not yet a certain violation while the first is
            // pending, because the value may still be enqueued again.
            let is_certain = element.dequeue_returned || self.unique;
            self.needs_search |= !is_certain;
            let dequeue = history_index;
            self.deferred
                .push((history_index, QueueFinding::Duplicate { dequeue, value }));
            return;
        }
        let was_present = element.is_present();
        element.dequeue = history_index;
        element.dequeue_call = call_time;
        let second = element.overtaken_by;
        // From the call of its dequeue on, the element may be gone.
        self.present -= usize::from(was_present);
        // We assumed that an indeterminate dequeue had removed this element before a newer one was
        // dequeued. This dequeue disproves that, so the two were dequeued out of order.
        if second != NONE {
            let dequeue = self.element_or_unseen(second).dequeue;
            let first = value;
            let overtaken = QueueFinding::Overtaken {
                first,
                second,
                dequeue,
            };
            self.deferred.push((history_index, overtaken));
        }
    }

    fn on_dequeue_return(&mut self, value: u32, row: &ObjectOperation) {
        if let Some(element) = self.element_mut(value) {
            element.dequeue_returned |= element.dequeue == row.place;
        }
        let element = self.element_or_unseen(value);
        let deferred = self.deferred.iter().find(|(place, _)| *place == row.place);
        match deferred.map(|(_, violation)| *violation) {
            // Match this dequeue with the value's only enqueue so far. The other dequeue of the
            // value, which is still pending, is then a violation unless the value is enqueued
            // again.
            Some(violation @ QueueFinding::Duplicate { .. })
                if !element.dequeue_returned && !self.unique =>
            {
                self.deferred.push((element.dequeue, violation));
            }
            Some(violation) => {
                self.violation = Some(violation);
                return;
            }
            None => {}
        }
        let dequeue = row.place;
        if element.enqueue == OPEN {
            self.violation = Some(QueueFinding::Phantom { dequeue, value });
            return;
        }
        // Find the elements that this dequeue skipped: those that are still present although their
        // enqueue returned before the enqueue of the dequeued element was called. The list is
        // sorted by enqueue return, so stop at the first element that was not skipped.
        while let Some(&first) = self.by_enqueue_return.front() {
            let oldest = self.element_or_unseen(first);
            if oldest.is_present() {
                if oldest.enqueue_ret >= element.enqueue_call {
                    return;
                }
                self.record_overtaking(first, value, row);
                if self.violation.is_some() {
                    return;
                }
            }
            self.by_enqueue_return.pop_front();
        }
    }

    /// Records that `second` was dequeued ahead of the older `first`. That is a violation, unless
    /// an indeterminate dequeue can have removed `first`.
    fn record_overtaking(&mut self, first: u32, second: u32, row: &ObjectOperation) {
        let dequeue = row.place;
        if self.indeterminate_removals.is_empty() {
            self.violation = Some(QueueFinding::Overtaken {
                first,
                second,
                dequeue,
            });
        } else if !self.has_indeterminate_drain
            && self.presumed_removed.len() >= self.indeterminate_removals.len()
        {
            // An indeterminate dequeue can explain one missing element, and an indeterminate drain
            // can explain any number of them.
            self.violation = Some(QueueFinding::Lost {
                last: first,
                by: second,
            });
        } else {
            self.presumed_removed.push(first);
            self.present -= 1;
            if let Some(element) = self.element_mut(first) {
                element.overtaken_by = second;
            }
        }
    }

    fn on_empty_return(&mut self, row: &ObjectOperation) {
        // The result is valid if, at some instant of the call, no element was certainly present.
        if self.present == 0 || self.nonempty_since >= row.call {
            return;
        }
        if self.indeterminate_removals.is_empty() {
            self.violation = Some(QueueFinding::Nonempty {
                dequeue: row.place,
                call: row.call,
                ret: row.ret,
            });
        } else {
            // Indeterminate dequeues may have emptied the queue, which counting cannot decide.
            self.needs_search = true;
        }
    }

    /// Treats a drain as a dequeue of each element, followed by one that found the queue empty.
    fn on_drain_return(&mut self, object: &ObjectHistory, row: &ObjectOperation) {
        self.draining = None;
        for &value in object.list(row.answer) {
            self.on_dequeue_call(value, row.place, row.call);
            if !self.decided() {
                self.on_dequeue_return(value, row);
            }
            if self.decided() {
                return;
            }
        }
        self.on_empty_return(row);
    }

    fn explain_violation(&self, object: &ObjectHistory, violation: QueueFinding) -> ExactFinding {
        match violation {
            QueueFinding::Phantom { dequeue, value } => {
                explain_phantom(object, dequeue, value, OperationKind::Enqueue)
            }
            QueueFinding::Duplicate { dequeue, value } => {
                let element = self.element_or_unseen(value);
                explain_duplicate(object, value, element.enqueue, element.dequeue, dequeue)
            }
            QueueFinding::Overtaken {
                first,
                second,
                dequeue,
            } => self.explain_overtaking(object, first, second, dequeue),
            QueueFinding::Lost { last, by } => self.explain_loss(object, last, by),
            QueueFinding::Nonempty { dequeue, call, ret } => {
                self.explain_wrongly_empty(dequeue, call, ret)
            }
        }
    }

    fn explain_overtaking(
        &self,
        object: &ObjectHistory,
        first: u32,
        second: u32,
        dequeue: u32,
    ) -> ExactFinding {
        let (a, b) = (
            self.element_or_unseen(first),
            self.element_or_unseen(second),
        );
        // The monitor stopped at the violation, so search the whole history for a later dequeue of
        // `first`.
        let removes_first = |row: &ObjectOperation| {
            let listed =
                row.kind == OperationKind::Drain && object.list(row.answer).contains(&first);
            let answered = row.kind == OperationKind::Dequeue && row.answer == first;
            row.ret != OPEN && (listed || answered)
        };
        let later = object.rows().find(removes_first).map(|row| row.place);
        let mut calls = vec![a.enqueue, b.enqueue, dequeue];
        calls.extend(later);
        let (name, template) = match later {
            Some(_) => {
                let template = "{dequeue_and_result}, although {older_element} was enqueued earlier and dequeued later";
                ("out-of-order", template)
            }
            None => {
                let template = "{dequeue_and_result}, although {older_element} was enqueued earlier and never dequeued";
                ("lost-element", template)
            }
        };
        let parts = [
            SentencePart::Whose(dequeue),
            SentencePart::Value(object.show(first)),
        ];
        ExactFinding::new(name, calls, template, parts)
    }

    fn explain_loss(
        &self,
        object: &ObjectHistory,
        missing_value: u32,
        overtaken_by: u32,
    ) -> ExactFinding {
        let mut calls = Vec::new();
        let pairs = self.presumed_removed.iter().map(|value| {
            let second = self.element_or_unseen(*value).overtaken_by;
            (*value, second)
        });
        for (first, second) in pairs.chain([(missing_value, overtaken_by)]) {
            let (a, b) = (
                self.element_or_unseen(first),
                self.element_or_unseen(second),
            );
            calls.extend([a.enqueue, b.enqueue, b.dequeue]);
        }
        calls.extend(&self.indeterminate_removals);
        let template = "{missing_count} elements are missing, including {the_element}: later elements \
                        were dequeued, and only {n_indeterminate_dequeues} can account for the missing ones";
        let lost = explain::pluralize(self.indeterminate_removals.len(), "indeterminate dequeue");
        let elements = (self.presumed_removed.len() + 1).to_string();
        let parts = [elements, object.show(missing_value), lost].map(SentencePart::Value);
        ExactFinding::new("lost-element", calls, template, parts)
    }

    /// Explains a dequeue that wrongly found the queue empty. Lists elements that together kept the
    /// queue nonempty from `call` to `ret`.
    fn explain_wrongly_empty(&self, dequeue: u32, call: u32, ret: u32) -> ExactFinding {
        let is_relevant = |element: &&QueueElement| {
            let kept = element.enqueue_ret < element.dequeue_call && element.overtaken_by == NONE;
            kept && element.enqueue_ret < ret && element.dequeue_call > call
        };
        let mut occupants: Vec<&QueueElement> = self.elements.iter().filter(is_relevant).collect();
        occupants.sort_unstable_by_key(|element| element.enqueue_ret);
        let mut calls = vec![dequeue];
        let (mut until, mut candidates) = (call, occupants.into_iter().peekable());
        // Cover the call's interval greedily: among the elements that are present at time `until`,
        // choose the one that stays in the queue longest.
        while until <= ret {
            let mut longest: Option<&QueueElement> = None;
            while let Some(element) =
                candidates.next_if(|e| e.enqueue_ret < until || e.enqueue_ret < call)
            {
                if longest.is_none_or(|longest| longest.dequeue_call < element.dequeue_call) {
                    longest = Some(element);
                }
            }
            let Some(element) = longest.filter(|e| e.dequeue_call > until) else {
                break;
            };
            until = element.dequeue_call;
            calls.push(element.enqueue);
            calls.extend(Some(element.dequeue).filter(|place| *place != OPEN));
        }
        let template = "{dequeue_and_result}, although the queue was never empty during this call";
        ExactFinding::new(
            "wrongly-empty",
            calls,
            template,
            [SentencePart::Whose(dequeue)],
        )
    }
}

/// Finds an element that was removed before any insert of it was called. Values may repeat.
pub(super) fn find_phantom(
    object: &ObjectHistory,
    insert_kind: OperationKind,
    remove_kind: OperationKind,
) -> Option<ExactFinding> {
    let mut first_insert = vec![OPEN; object.numbers()];
    for insert in object.rows().filter(|row| row.kind == insert_kind) {
        if let Some(first_insert) = first_insert.get_mut(insert.argument as usize) {
            *first_insert = insert.call.min(*first_insert);
        }
    }
    let is_unfounded = |removal: &ObjectOperation| {
        let first_insert = first_insert.get(removal.answer as usize);
        removal.answer != NONE
            && first_insert.is_some_and(|first_insert| *first_insert > removal.ret)
    };
    let mut removals = object
        .rows()
        .filter(|row| row.kind == remove_kind && row.ret != OPEN);
    let removals = removals.find(is_unfounded)?;
    Some(explain_phantom(
        object,
        removals.place,
        removals.answer,
        insert_kind,
    ))
}

/// Builds the finding for a call that returned an element which had not been added. The description
/// says whether the element was added only later, only by a failed operation, or never.
pub(super) fn explain_phantom(
    object: &ObjectHistory,
    dequeue: u32,
    value: u32,
    insert_kind: OperationKind,
) -> ExactFinding {
    let insert = object
        .rows()
        .find(|row| row.kind == insert_kind && row.argument == value);
    let parts = [
        SentencePart::Whose(dequeue),
        SentencePart::Value(object.show(value)),
    ];
    let refused = object.refusal(value).filter(|r| r.kind == insert_kind);
    match (insert, refused) {
        (Some(insert), _) => {
            let (calls, template) = (
                vec![dequeue, insert.place],
                "{call_and_result}, before any client had added {the_element}",
            );
            ExactFinding::new("phantom-read", calls, template, parts)
        }
        (None, Some(refused)) => {
            let template =
                "{call_and_result}, although the attempt to add {the_element} had failed";
            ExactFinding::new(
                "aborted-read",
                vec![refused.place, dequeue],
                template,
                parts,
            )
        }
        (None, None) => {
            let template = "{call_and_result}, but {the_element} was never added";
            ExactFinding::new("phantom-read", vec![dequeue], template, parts)
        }
    }
}

pub(super) fn explain_duplicate(
    object: &ObjectHistory,
    value: u32,
    insert: u32,
    first: u32,
    second: u32,
) -> ExactFinding {
    let mut calls = vec![first, second];
    calls.extend(Some(insert).filter(|insert| *insert != OPEN));
    calls.dedup();
    let template = "element {the_element} was removed twice, but added at most once";
    let parts = [SentencePart::Value(object.show(value))];
    ExactFinding::new("duplicate-element", calls, template, parts)
}
