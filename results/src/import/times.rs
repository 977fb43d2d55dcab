//! Reconciles the order of a file with its times.
//!
//! Checkers ask whether one call completed before another was invoked. If the order and the times
//! agree on that, the order stays. Otherwise, the tool logged its calls late, and the events are
//! sorted by time. If the times do not give an order either, the file is rejected.
//!
//! There is no tolerance, since not every tool counts nanoseconds. Older versions of Jepsen read
//! the clock just before they append an event, so their times are as true as their order.

use rustc_hash::FxHashMap;

use super::event::ImportedEvent;
use super::{FileLocation, ImportError};
use crate::history::event::EventType;
use crate::history::{EventStamp, HistoryBuilder};
use crate::{Call, History, Nanos};

/// The new index of each event, by its old index.
pub(super) type NewIndexes = FxHashMap<u64, u64>;

#[derive(Debug, Default)]
pub(super) struct FileTimes {
    latest_invocation: Option<Nanos>,
    /// The process of `latest_invocation`.
    latest_process: u64,
    second_latest_invocation: Option<Nanos>,
    latest_completion: Option<Nanos>,
    /// The times that ran backwards, by the index of their event.
    backward: FxHashMap<u64, Nanos>,
    first_backward: Option<FileLocation>,
    first_missing: Option<FileLocation>,
    /// The first invocation that is earlier than a completion above it, or the reverse.
    first_conflict: Option<FileLocation>,
}

impl FileTimes {
    pub(super) const fn has_times(&self) -> bool {
        self.latest_invocation.is_some() || self.latest_completion.is_some()
    }

    /// Records the time of an event. Returns a time that never decreases, as a history requires.
    pub(super) fn record_event(
        &mut self,
        index: u64,
        process: u64,
        event: &ImportedEvent,
    ) -> Nanos {
        let now = self
            .latest_invocation
            .max(self.latest_completion)
            .unwrap_or(0);
        // Elle writes -1 as the time of an event that has no timestamp.
        let Some(time) = event.time.and_then(|time| u64::try_from(time).ok()) else {
            self.first_missing.get_or_insert(event.at);
            return now;
        };
        let (same, opposite) = if event.kind == EventType::Invoke {
            let earlier = Some(time).min(self.latest_invocation);
            self.second_latest_invocation = earlier.max(self.second_latest_invocation);
            if Some(time) > self.latest_invocation {
                self.latest_process = process;
            }
            (&mut self.latest_invocation, self.latest_completion)
        } else if process == self.latest_process {
            // A call that ends before its own start contradicts no order between calls.
            (&mut self.latest_completion, self.second_latest_invocation)
        } else {
            (&mut self.latest_completion, self.latest_invocation)
        };
        *same = Some(time).max(*same);
        // An indeterminate call precedes nothing.
        if Some(time) < opposite && event.kind != EventType::Info {
            self.first_conflict.get_or_insert(event.at);
        }
        if time < now {
            self.first_backward.get_or_insert(event.at);
            self.backward.insert(index, time);
        }
        now.max(time)
    }

    pub(super) fn warning_note(&self) -> Option<String> {
        let count = self.backward.len();
        (count > 0).then(|| match self.first_conflict {
            Some(at) => format!(
                "events were sorted by time and renumbered, since the times contradict the order \
                 of the file (first at {at}); times that ran backwards: {count}"
            ),
            None => format!("times that ran backwards and were set to the previous time: {count}"),
        })
    }

    /// Returns the history in the order of its times; `None` if the order of the file stays.
    pub(super) fn sort_history(
        &self,
        history: &History,
    ) -> Result<Option<(History, NewIndexes)>, ImportError> {
        // An event without a time may hide a conflict.
        if let (Some(at), Some(missing)) = (self.first_backward, self.first_missing) {
            return Err(order_error(
                at,
                &format!("the event at {missing} has no time"),
            ));
        }
        let Some(at) = self.first_conflict else {
            return Ok(None);
        };
        sort_events(self.list_events(history))
            .map(Some)
            .map_err(|cause| order_error(at, &cause))
    }

    /// Lists the events with the order and the times that they have in the file.
    fn list_events<'a>(&self, history: &'a History) -> Vec<TimedCallEvent<'a>> {
        let mut events = Vec::with_capacity(2 * history.calls().len());
        for call in history.calls() {
            for EventStamp { index, time } in std::iter::once(call.invoked).chain(call.completed) {
                let time = self.backward.get(&index).copied().unwrap_or(time);
                events.push(TimedCallEvent { call, index, time });
            }
        }
        events.sort_by_key(|event| event.index);
        events
    }
}

fn order_error(at: FileLocation, cause: &str) -> ImportError {
    let reason = format!(
        "the times contradict the order of the file, and the events cannot be sorted: {cause}. \
         Correct the times, or remove them if the file is in real-time order"
    );
    ImportError::invalid(at, reason)
}

struct TimedCallEvent<'a> {
    call: &'a Call,
    index: u64,
    time: Nanos,
}

impl TimedCallEvent<'_> {
    const fn is_invocation(&self) -> bool {
        self.index == self.call.invoked.index
    }
}

fn sort_events(mut events: Vec<TimedCallEvent<'_>>) -> Result<(History, NewIndexes), String> {
    check_clock(&events)?;
    // The same indexes are used again, so an event that does not move keeps its own.
    let indexes: Vec<u64> = events.iter().map(|event| event.index).collect();
    events.sort_by_key(|event| event.time);
    for tied in events.chunk_by_mut(|a, b| a.time == b.time) {
        if tied.len() > 1 {
            sort_tied_events(tied)?;
        }
    }
    let mut builder = HistoryBuilder::default();
    let mut new_indexes = NewIndexes::default();
    for (event, index) in events.iter().zip(indexes) {
        let stamp = EventStamp {
            index: builder.skip_to_index(index),
            time: event.time,
        };
        new_indexes.insert(event.index, stamp.index);
        let call = event.call;
        if event.is_invocation() {
            builder.add_invocation(call.process, None, call.operation.clone(), stamp)?;
        } else {
            builder.add_completion(call.process, None, call.outcome.clone(), stamp)?;
        }
    }
    Ok((builder.finish(), new_indexes))
}

/// Fails if the times do not look like the starts and ends of calls on a monotonic clock.
fn check_clock(events: &[TimedCallEvent<'_>]) -> Result<(), String> {
    let mut latest: FxHashMap<u64, Nanos> = FxHashMap::default();
    let mut previous = 0;
    let (mut has_duration, mut has_copied_time) = (false, false);
    for event in events {
        let (process, time) = (event.call.process, event.time);
        let own = latest.insert(process, time).unwrap_or(0);
        if time < own {
            return Err(format!(
                "the time of p{process} runs backwards, from {own} to {time}"
            ));
        }
        if !event.is_invocation() {
            has_duration |= time > own;
            // The call took no time, although a later event was logged while it was open.
            has_copied_time |= time == own && previous > time && !event.call.is_info();
        }
        previous = time;
    }
    if has_copied_time || !has_duration {
        return Err("completions repeat the times of their invocations".into());
    }
    Ok(())
}

/// Orders events with the same time so that the calls of different processes overlap.
fn sort_tied_events(events: &mut [TimedCallEvent<'_>]) -> Result<(), String> {
    // The indexes of the first and the last event of each process.
    let mut spans: FxHashMap<u64, (u64, u64)> = FxHashMap::default();
    let mut continuing: Option<u64> = None;
    for event in &*events {
        let process = event.call.process;
        let span = spans.entry(process).or_insert((event.index, event.index));
        span.1 = event.index;
        // If two processes go on to their next call, every order invents a precedence between them.
        if event.is_invocation()
            && span.0 != event.index
            && let Some(other) = continuing.replace(process)
            && other != process
        {
            return Err(format!(
                "the clock is too coarse, since p{other} and p{process} both end a call and begin \
                 another at time {}",
                event.time
            ));
        }
    }
    events.sort_by_key(|event| {
        let (first, last) = spans.get(&event.call.process).copied().unwrap_or_default();
        match (event.is_invocation(), event.index == first) {
            // An indeterminate call precedes nothing, and its client may go on as a new process.
            (false, true) if event.call.is_info() => 0,
            (true, true) => 1,
            (false, _) if event.index == last => 3,
            _ => 2,
        }
    });
    Ok(())
}
