//! The latest requests of a run, in the order in which they were sent.

use std::collections::VecDeque;
use std::sync::Mutex;

use tribunal_results::Nanos;
use tribunal_results::history::request::ObservedRequest;
use tribunal_targets::target::clock::RunClock;

use crate::lock_mutex;

/// The number of requests that are kept. They take about 50 MB.
const REQUESTS_MAX: usize = 200_000;

#[derive(Debug)]
pub(super) struct RequestLog {
    clock: RunClock,
    entries: Mutex<LogEntries>,
}

#[derive(Debug, Default)]
struct LogEntries {
    kept: VecDeque<ObservedRequest>,
    dropped: u64,
}

impl RequestLog {
    pub(super) fn new(clock: RunClock) -> Self {
        let entries = Mutex::default();
        Self { clock, entries }
    }

    pub(super) fn now(&self) -> Nanos {
        self.clock.now()
    }

    /// Appends a request, and returns its number.
    pub(super) fn append(&self, request: ObservedRequest) -> u64 {
        let mut entries = lock_mutex(&self.entries);
        if entries.kept.len() == REQUESTS_MAX {
            entries.kept.pop_front();
            entries.dropped += 1;
        }
        entries.kept.push_back(request);
        entries.dropped + entries.kept.len() as u64 - 1
    }

    /// Changes the request with this number, unless it was dropped.
    pub(super) fn update(&self, number: u64, change: impl FnOnce(&mut ObservedRequest)) {
        let mut entries = lock_mutex(&self.entries);
        let index = number.checked_sub(entries.dropped);
        if let Some(request) = index.and_then(|index| entries.kept.get_mut(index as usize)) {
            change(request);
        }
    }

    /// Returns the requests, and the number of older ones that were dropped.
    pub(super) fn take(&self) -> (Vec<ObservedRequest>, u64) {
        let entries = std::mem::take(&mut *lock_mutex(&self.entries));
        (entries.kept.into(), entries.dropped)
    }
}
