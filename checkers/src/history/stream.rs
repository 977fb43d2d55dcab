//! Incremental checking of a run in progress.
//!
//! A [`HistoryFold`] receives each operation twice, at its invocation and at its completion, in
//! event order. A fold needs to know an operation's outcome already at its invocation. So while an
//! operation is pending, [`CallEventFeed`] delays its invocation and all later events.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use tribunal_results::{History, Verdict};

/// The invocation or completion of an operation, identified by its index in [`History::calls`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallEvent {
    /// The operation was invoked.
    Called(usize),
    /// The operation completed as `ok` or `fail`. An indeterminate operation never returns.
    Returned(usize),
}

/// A checker that processes a history event by event.
pub trait HistoryFold: Send {
    /// Updates the checker's state with the next event. `history` holds at least everything up to
    /// this event.
    fn step(&mut self, history: &History, event: CallEvent);

    /// Whether the events so far contain a violation that no later event can make valid. A checker
    /// may notice a violation up to a second after the event that caused it.
    fn contradicted(&self) -> bool;

    /// The verdict if the history ends here.
    fn verdict(&self, history: &History) -> Verdict;
}

/// Yields the events of a growing history, each once and in order.
#[derive(Debug, Default)]
pub struct CallEventFeed {
    /// The index of the next operation to invoke.
    next: usize,
    /// Pending completions, as the event index and the operation's index.
    pending_returns: BinaryHeap<Reverse<(u64, usize)>>,
}

impl CallEventFeed {
    /// Returns the next event, or `None` if there is none yet. `is_complete` says that the history
    /// will not grow any more. Until then, an operation whose outcome is still unknown delays its
    /// own invocation and all later events.
    pub fn next(&mut self, history: &History, is_complete: bool) -> Option<CallEvent> {
        let pending_returns = self
            .pending_returns
            .peek()
            .map(|Reverse((index, _))| *index);
        let called = history.calls().get(self.next);
        let called = called.filter(|call| {
            pending_returns.is_none_or(|pending_returns| call.invoked.index < pending_returns)
        });
        // If no recorded invocation precedes the earliest pending completion, yield that
        // completion. Any call that is recorded later is invoked after it, so the order is kept.
        let Some(call) = called else {
            return self
                .pending_returns
                .pop()
                .map(|Reverse((_, at))| CallEvent::Returned(at));
        };
        if call.completed.is_none() && !is_complete {
            return None;
        }
        let position = self.next;
        self.next += 1;
        let completion = call.returned().map(|index| Reverse((index, position)));
        self.pending_returns.extend(completion);
        Some(CallEvent::Called(position))
    }
}

/// The invocations and completions of a complete history, in event order.
pub fn moments(history: &History) -> impl Iterator<Item = CallEvent> {
    let mut feed = CallEventFeed::default();
    std::iter::from_fn(move || feed.next(history, true))
}

/// Runs a fold over a complete history.
pub fn fold(mut fold: impl HistoryFold, history: &History) -> Verdict {
    for event in moments(history) {
        fold.step(history, event);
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
            let yielded: Vec<CallEvent> =
                std::iter::from_fn(|| feed.next(history, false)).collect();
            assert_eq!(yielded, expected);
        }
        let history = builder.finish();
        assert_eq!(feed.next(&history, true), Some(Called(3)));
        assert_eq!(feed.next(&history, true), None);
    }
}
