//! Checkers that follow a run while it is on.
//!
//! A [`HistoryFold`] gets each operation twice: when it is called and when it returns, in the order
//! of the events. It gets the outcome with the call, so [`CallEventFeed`] holds back everything
//! after an operation that has not ended.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use tribunal_results::{History, Verdict};

earlier_names!(history::stream);

/// The call or the return of an operation, which is given by its place in [`History::calls`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallEvent {
    /// The operation was invoked.
    Called(usize),
    /// The operation ended, as `ok` or `fail`. An indeterminate operation never returns.
    Returned(usize),
}

/// A checker that processes a history event by event.
pub trait HistoryFold: Send {
    /// Processes the next event. The history holds at least everything up to this event.
    fn step(&mut self, history: &History, moment: CallEvent);

    /// Whether the events so far are contradictory for good. The answer may be late by a second.
    fn contradicted(&self) -> bool;

    /// The verdict if nothing more happens.
    fn verdict(&self, history: &History) -> Verdict;
}

/// Returns the events of a history that may still grow, each once, in order.
#[derive(Debug, Default)]
pub struct CallEventFeed {
    /// The next operation to be called, by its place.
    next: usize,
    /// Operations that were called and will return: the index of that event, and the place.
    due: BinaryHeap<Reverse<(u64, usize)>>,
}

impl CallEventFeed {
    /// Returns the next event, or `None` until more is known. Unless the history is `whole`, an
    /// operation that has not ended holds back itself and everything after its call.
    pub fn next(&mut self, history: &History, whole: bool) -> Option<CallEvent> {
        let due = self.due.peek().map(|Reverse((index, _))| *index);
        let called = history.calls().get(self.next);
        let called = called.filter(|call| due.is_none_or(|due| call.invoked.index < due));
        // A pending return precedes every call that is not known yet.
        let Some(call) = called else {
            return self
                .due
                .pop()
                .map(|Reverse((_, at))| CallEvent::Returned(at));
        };
        if call.completed.is_none() && !whole {
            return None;
        }
        let place = self.next;
        self.next += 1;
        let ended = call.returned().map(|index| Reverse((index, place)));
        self.due.extend(ended);
        Some(CallEvent::Called(place))
    }
}

/// All events of a history, in order.
pub fn moments(history: &History) -> impl Iterator<Item = CallEvent> {
    let mut feed = CallEventFeed::default();
    std::iter::from_fn(move || feed.next(history, true))
}

/// Folds a whole history.
pub fn fold(mut fold: impl HistoryFold, history: &History) -> Verdict {
    for moment in moments(history) {
        fold.step(history, moment);
    }
    fold.verdict(history)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::expect_used, reason = "a test may panic")]

    use tribunal_results::history::HistoryBuilder;
    use tribunal_results::{Answer, EventBody, HistoryEvent, Operation, Outcome, Process, Reason};

    use super::*;

    fn event(index: u64, process: u64, outcome: Option<Outcome>) -> HistoryEvent {
        let operation = Operation::Read { key: 1.into() };
        HistoryEvent {
            index,
            time: index,
            process: Process::Client(process),
            node: None,
            body: match outcome {
                None => EventBody::Invoke(operation),
                Some(outcome) => EventBody::Complete(operation, outcome),
            },
        }
    }

    #[test]
    fn an_operation_that_has_not_ended_holds_back_what_follows() {
        use CallEvent::{Called, Returned};
        let ok = || Some(Outcome::Ok(Answer::Value(None)));
        let info = || Some(Outcome::Info(Reason::new("timeout", "")));
        let events = [
            (event(0, 0, None), vec![]),
            (event(1, 1, None), vec![]),
            (event(2, 1, ok()), vec![]),
            (event(3, 2, None), vec![]),
            (event(4, 0, ok()), vec![Called(0), Called(1), Returned(1)]),
            (event(5, 3, None), vec![]),
            (event(6, 2, info()), vec![Called(2), Returned(0)]),
        ];
        let mut builder = HistoryBuilder::default();
        let mut feed = CallEventFeed::default();
        for (event, expected) in events {
            builder.push(event).expect("well-formed");
            let history = builder.history();
            let told: Vec<CallEvent> = std::iter::from_fn(|| feed.next(history, false)).collect();
            assert_eq!(told, expected);
        }
        let history = builder.finish();
        assert_eq!(feed.next(&history, true), Some(Called(3)));
        assert_eq!(feed.next(&history, true), None);
    }
}
