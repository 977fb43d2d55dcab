//! FIFO queues whose elements are each enqueued at most once.
//!
//! An element is certainly there from the return of its enqueue to the call of its dequeue. The
//! queue is linearizable exactly if (Henzinger, Sezgin & Vafeiadis, *Aspect-oriented
//! linearizability proofs*, CONCUR 2013)
//!
//! * each element was dequeued at most once, and not before it was enqueued;
//! * no element was dequeued while another one was certainly there whose enqueue had returned
//!   before its own was called;
//! * each dequeue that found the queue empty has an instant at which no element was certainly
//!   there.
//!
//! One pass over the events decides that, with the elements in the order in which their enqueues
//! returned.
//!
//! Indeterminate dequeues are our addition. They may have removed any element. If an element was
//! overtaken and never appears again, one that was called before must have removed it. Elements
//! that are overtaken first must be removed first, so it is enough to count. If a dequeue finds the
//! queue empty after such dequeues were called, though elements seem to be there, a search must
//! decide.
//!
//! A drain without concurrent operations is a sequence of dequeues, the last of which finds the
//! queue empty. A drain with concurrent operations is left to a search.

use std::collections::VecDeque;

use tribunal_results::OperationKind;

use super::{
    ExactFinding, ExactOutcome, LinearizabilityMonitor, SentencePart, outcome, run_monitor,
};
use crate::findings::explain;
use crate::history::normal::{NONE, OPEN, ObjectHistory, ObjectOperation};

/// Decides a queue. `None` if an element was enqueued twice, a drain overlaps other operations, or
/// it is unclear what indeterminate dequeues removed.
pub(super) fn decide(object: &ObjectHistory) -> Option<ExactOutcome> {
    if !puts_are_unique(object) {
        return None;
    }
    let mut queue = QueueMonitor {
        unique: true,
        ..QueueMonitor::default()
    };
    run_monitor(&mut queue, object);
    if queue.unfit {
        return None;
    }
    match queue.wrong {
        Some(wrong) => Some(outcome(Some(queue.explain(object, wrong)))),
        None if queue.doubt => None,
        None => Some(ExactOutcome::Linearizable),
    }
}

fn puts_are_unique(object: &ObjectHistory) -> bool {
    let mut put = vec![false; object.numbers()];
    let mut puts = object
        .rows()
        .filter(|row| row.kind == OperationKind::Enqueue);
    let again = |row: ObjectOperation| {
        put.get_mut(row.argument as usize)
            .is_none_or(|put| std::mem::replace(put, true))
    };
    !puts.any(again)
}

/// What is known of an element. Places and times are [`OPEN`] as long as they are unknown.
#[derive(Clone, Copy, Debug)]
struct QueueElement {
    /// The enqueue, by its place in the history.
    put: u32,
    put_call: u32,
    put_ret: u32,
    /// The dequeue, by its place in the history.
    taken: u32,
    taken_call: u32,
    was_taken: bool,
    /// The element that overtook it: so an indeterminate dequeue must have removed it.
    overtaken: u32,
}

impl QueueElement {
    const UNSEEN: Self = Self {
        put: OPEN,
        put_call: OPEN,
        put_ret: OPEN,
        taken: OPEN,
        taken_call: OPEN,
        was_taken: false,
        overtaken: NONE,
    };

    /// Whether it is certainly there.
    const fn present(&self) -> bool {
        self.put_ret != OPEN && self.taken_call == OPEN && self.overtaken == NONE
    }
}

/// A contradiction that is not explained yet.
#[derive(Clone, Copy, Debug)]
enum QueueFinding {
    /// An element was dequeued before it was enqueued.
    Unput {
        taker: u32,
        value: u32,
    },
    Twice {
        taker: u32,
        value: u32,
    },
    /// `second` was dequeued although `first`, which was enqueued earlier, was there.
    Overtaken {
        first: u32,
        second: u32,
        taker: u32,
    },
    /// More elements were overtaken than indeterminate dequeues can have removed.
    Lost {
        last: u32,
        by: u32,
    },
    /// The queue was found empty although it was not.
    Nonempty {
        taker: u32,
        call: u32,
        ret: u32,
    },
}

/// Monitors a FIFO queue event by event.
#[derive(Clone, Debug, Default)]
pub struct QueueMonitor {
    elements: Vec<QueueElement>,
    /// Elements in the order in which their enqueues returned. It may contain removed ones.
    line: VecDeque<u32>,
    /// How many elements are certainly there.
    present: usize,
    /// Since this time, at least one element was certainly there.
    since: u32,
    /// Indeterminate dequeues and drains, and whether there is a drain.
    lost_takers: Vec<u32>,
    drain_lost: bool,
    /// Elements that they must have removed.
    swallowed: Vec<u32>,
    /// The number of open operations that will return, and the open drain.
    running: usize,
    draining: Option<usize>,
    /// Contradictions that count when the operation at this place returns without another enqueue.
    due: Vec<(u32, QueueFinding)>,
    /// Whether it is known that no element will be enqueued twice.
    unique: bool,
    unfit: bool,
    doubt: bool,
    wrong: Option<QueueFinding>,
}

impl LinearizabilityMonitor for QueueMonitor {
    #[inline]
    fn called(&mut self, _object: &ObjectHistory, at: usize, row: &ObjectOperation) {
        self.unfit |= self.draining.is_some() && row.ret != OPEN;
        self.running += usize::from(row.ret != OPEN);
        match row.kind {
            OperationKind::Enqueue => self.put_called(row),
            _ if row.ret == OPEN => {
                self.drain_lost |= row.kind == OperationKind::Drain;
                self.lost_takers.push(row.place);
            }
            OperationKind::Drain if self.running == 1 => self.draining = Some(at),
            OperationKind::Drain => self.unfit = true,
            _ if row.answer != NONE => self.take_called(row.answer, row.place, row.call),
            _ => {}
        }
    }

    #[inline]
    fn returned(&mut self, object: &ObjectHistory, _at: usize, row: &ObjectOperation) {
        self.running = self.running.saturating_sub(1);
        match row.kind {
            OperationKind::Enqueue => self.put_returned(row),
            OperationKind::Drain => self.drained(object, row),
            _ if row.answer == NONE => self.found_nothing(row),
            _ => self.take_returned(row.answer, row),
        }
    }

    fn decided(&self) -> bool {
        self.unfit || self.wrong.is_some()
    }
}

impl QueueMonitor {
    fn element(&mut self, value: u32) -> Option<&mut QueueElement> {
        let at = value as usize;
        if self.elements.len() <= at {
            self.elements.resize(at + 1, QueueElement::UNSEEN);
        }
        self.elements.get_mut(at)
    }

    fn known(&self, value: u32) -> QueueElement {
        let known = self.elements.get(value as usize);
        known.copied().unwrap_or(QueueElement::UNSEEN)
    }

    fn put_called(&mut self, row: &ObjectOperation) {
        let Some(element) = self.element(row.argument) else {
            return;
        };
        if element.put == OPEN {
            element.put = row.place;
            element.put_call = row.call;
        } else {
            self.unfit = true;
        }
    }

    fn put_returned(&mut self, row: &ObjectOperation) {
        let Some(element) = self.element(row.argument) else {
            return;
        };
        element.put_ret = row.ret;
        if element.present() {
            if self.present == 0 {
                self.since = row.ret;
            }
            self.present += 1;
            self.line.push_back(row.argument);
        }
    }

    fn take_called(&mut self, value: u32, place: u32, call: u32) {
        let Some(element) = self.element(value) else {
            return;
        };
        if element.taken != OPEN {
            // While the first dequeue is open, it may still get a second enqueue of the value.
            let sure = element.was_taken || self.unique;
            self.doubt |= !sure;
            let taker = place;
            self.due.push((place, QueueFinding::Twice { taker, value }));
            return;
        }
        let gone = element.present();
        element.taken = place;
        element.taken_call = call;
        let second = element.overtaken;
        self.present -= usize::from(gone);
        if second != NONE {
            let taker = self.known(second).taken;
            let first = value;
            let overtaken = QueueFinding::Overtaken {
                first,
                second,
                taker,
            };
            self.due.push((place, overtaken));
        }
    }

    fn take_returned(&mut self, value: u32, row: &ObjectOperation) {
        if let Some(element) = self.element(value) {
            element.was_taken |= element.taken == row.place;
        }
        let taken = self.known(value);
        let due = self.due.iter().find(|(place, _)| *place == row.place);
        match due.map(|(_, wrong)| *wrong) {
            // This one got the first enqueue. The other dequeue, still open, is wrong if there is
            // no second.
            Some(wrong @ QueueFinding::Twice { .. }) if !taken.was_taken && !self.unique => {
                self.due.push((taken.taken, wrong));
            }
            Some(wrong) => {
                self.wrong = Some(wrong);
                return;
            }
            None => {}
        }
        let taker = row.place;
        if taken.put == OPEN {
            self.wrong = Some(QueueFinding::Unput { taker, value });
            return;
        }
        while let Some(&first) = self.line.front() {
            let oldest = self.known(first);
            if oldest.present() {
                if oldest.put_ret >= taken.put_call {
                    return;
                }
                self.overtake(first, value, row);
                if self.wrong.is_some() {
                    return;
                }
            }
            self.line.pop_front();
        }
    }

    /// `first` was enqueued first, but `second` was dequeued. An indeterminate dequeue may explain it.
    fn overtake(&mut self, first: u32, second: u32, row: &ObjectOperation) {
        let taker = row.place;
        if self.lost_takers.is_empty() {
            self.wrong = Some(QueueFinding::Overtaken {
                first,
                second,
                taker,
            });
        } else if !self.drain_lost && self.swallowed.len() >= self.lost_takers.len() {
            self.wrong = Some(QueueFinding::Lost {
                last: first,
                by: second,
            });
        } else {
            self.swallowed.push(first);
            self.present -= 1;
            if let Some(element) = self.element(first) {
                element.overtaken = second;
            }
        }
    }

    fn found_nothing(&mut self, row: &ObjectOperation) {
        if self.present == 0 || self.since >= row.call {
            return;
        }
        if self.lost_takers.is_empty() {
            self.wrong = Some(QueueFinding::Nonempty {
                taker: row.place,
                call: row.call,
                ret: row.ret,
            });
        } else {
            self.doubt = true;
        }
    }

    /// A drain is a dequeue of each element, and one that found the queue empty.
    fn drained(&mut self, object: &ObjectHistory, row: &ObjectOperation) {
        self.draining = None;
        for &value in object.list(row.answer) {
            self.take_called(value, row.place, row.call);
            if !self.decided() {
                self.take_returned(value, row);
            }
            if self.decided() {
                return;
            }
        }
        self.found_nothing(row);
    }

    fn explain(&self, object: &ObjectHistory, wrong: QueueFinding) -> ExactFinding {
        match wrong {
            QueueFinding::Unput { taker, value } => {
                phantom(object, taker, value, OperationKind::Enqueue)
            }
            QueueFinding::Twice { taker, value } => {
                let element = self.known(value);
                duplicate(object, value, element.put, element.taken, taker)
            }
            QueueFinding::Overtaken {
                first,
                second,
                taker,
            } => self.explain_overtaking(object, first, second, taker),
            QueueFinding::Lost { last, by } => self.explain_loss(object, last, by),
            QueueFinding::Nonempty { taker, call, ret } => self.explain_nonempty(taker, call, ret),
        }
    }

    fn explain_overtaking(
        &self,
        object: &ObjectHistory,
        first: u32,
        second: u32,
        taker: u32,
    ) -> ExactFinding {
        let (a, b) = (self.known(first), self.known(second));
        // The forward pass has not seen later dequeues.
        let shows = |row: &ObjectOperation| {
            let listed =
                row.kind == OperationKind::Drain && object.list(row.answer).contains(&first);
            let answered = row.kind == OperationKind::Dequeue && row.answer == first;
            row.ret != OPEN && (listed || answered)
        };
        let later = object.rows().find(shows).map(|row| row.place);
        let mut calls = vec![a.put, b.put, taker];
        calls.extend(later);
        let (name, words) = match later {
            Some(_) => {
                let words = "{}, although {} was enqueued earlier and dequeued later";
                ("out-of-order", words)
            }
            None => {
                let words = "{}, although {} was enqueued earlier and never dequeued";
                ("lost-element", words)
            }
        };
        let parts = [
            SentencePart::Whose(taker),
            SentencePart::Value(object.show(first)),
        ];
        ExactFinding::new(name, calls, words, parts)
    }

    fn explain_loss(&self, object: &ObjectHistory, last: u32, by: u32) -> ExactFinding {
        let mut calls = Vec::new();
        let pairs = self.swallowed.iter().map(|value| {
            let second = self.known(*value).overtaken;
            (*value, second)
        });
        for (first, second) in pairs.chain([(last, by)]) {
            let (a, b) = (self.known(first), self.known(second));
            calls.extend([a.put, b.put, b.taken]);
        }
        calls.extend(&self.lost_takers);
        let words = "{} elements are missing, among them {}: later ones were dequeued, and only {} \
                     can have taken one of them";
        let lost = explain::count(self.lost_takers.len(), "indeterminate dequeue");
        let elements = (self.swallowed.len() + 1).to_string();
        let parts = [elements, object.show(last), lost].map(SentencePart::Value);
        ExactFinding::new("lost-element", calls, words, parts)
    }

    /// Lists the elements that kept the queue from being empty, each with the one that stays longest.
    fn explain_nonempty(&self, taker: u32, call: u32, ret: u32) -> ExactFinding {
        let there = |element: &&QueueElement| {
            let kept = element.put_ret < element.taken_call && element.overtaken == NONE;
            kept && element.put_ret < ret && element.taken_call > call
        };
        let mut there: Vec<&QueueElement> = self.elements.iter().filter(there).collect();
        there.sort_unstable_by_key(|element| element.put_ret);
        let mut calls = vec![taker];
        let (mut until, mut candidates) = (call, there.into_iter().peekable());
        while until <= ret {
            let mut longest: Option<&QueueElement> = None;
            while let Some(element) = candidates.next_if(|e| e.put_ret < until || e.put_ret < call)
            {
                if longest.is_none_or(|longest| longest.taken_call < element.taken_call) {
                    longest = Some(element);
                }
            }
            let Some(element) = longest.filter(|e| e.taken_call > until) else {
                break;
            };
            until = element.taken_call;
            calls.push(element.put);
            calls.extend(Some(element.taken).filter(|taken| *taken != OPEN));
        }
        let words = "{}, although the queue was never empty during this call";
        ExactFinding::new("wrongly-empty", calls, words, [SentencePart::Whose(taker)])
    }
}

/// Finds an element that was taken out before anybody had begun to add it, however often it was added.
pub(super) fn unfounded(
    object: &ObjectHistory,
    puts: OperationKind,
    takes: OperationKind,
) -> Option<ExactFinding> {
    let mut first = vec![OPEN; object.numbers()];
    for put in object.rows().filter(|row| row.kind == puts) {
        if let Some(first) = first.get_mut(put.argument as usize) {
            *first = put.call.min(*first);
        }
    }
    let is_unfounded = |take: &ObjectOperation| {
        let first = first.get(take.answer as usize);
        take.answer != NONE && first.is_some_and(|first| *first > take.ret)
    };
    let mut taken = object
        .rows()
        .filter(|row| row.kind == takes && row.ret != OPEN);
    let taken = taken.find(is_unfounded)?;
    Some(phantom(object, taken.place, taken.answer, puts))
}

/// An element was removed before it was added: it was added later, by a failed operation, or never.
pub(super) fn phantom(
    object: &ObjectHistory,
    taker: u32,
    value: u32,
    puts: OperationKind,
) -> ExactFinding {
    let put = object
        .rows()
        .find(|row| row.kind == puts && row.argument == value);
    let parts = [
        SentencePart::Whose(taker),
        SentencePart::Value(object.show(value)),
    ];
    let refused = object.refusal(value).filter(|r| r.kind == puts);
    match (put, refused) {
        (Some(put), _) => {
            let (calls, words) = (vec![taker, put.place], "{}, before anybody had added {}");
            ExactFinding::new("phantom-read", calls, words, parts)
        }
        (None, Some(refused)) => {
            let words = "{}, although the operation that was to add {} had failed";
            ExactFinding::new("aborted-read", vec![refused.place, taker], words, parts)
        }
        (None, None) => {
            let words = "{}, but nobody ever added {}";
            ExactFinding::new("phantom-read", vec![taker], words, parts)
        }
    }
}

pub(super) fn duplicate(
    object: &ObjectHistory,
    value: u32,
    put: u32,
    first: u32,
    second: u32,
) -> ExactFinding {
    let mut calls = vec![first, second];
    calls.extend(Some(put).filter(|put| *put != OPEN));
    calls.dedup();
    let words = "element {} was taken out twice, but added at most once";
    let parts = [SentencePart::Value(object.show(value))];
    ExactFinding::new("duplicate-element", calls, words, parts)
}
