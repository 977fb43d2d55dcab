//! The one recorder of a run: timestamps events and writes the history.
//!
//! [`Recorder::record`] gives an event its index and time under one lock, so that the order of
//! indexes is the order of times. A writer thread writes the buffered events every
//! `FLUSH_INTERVAL`; a second thread fsyncs, so that a slow disk never delays the write. SIGKILL
//! of the controller loses at most the events since the last flush.
//!
//! | module | what it does |
//! |---|---|
//! | `redact` | removes secrets from events, requests and responses |
//! | `stalls` | records when this machine, not the system under test, is slow |
//! | `breakpoint` | pauses the deterministic machine at an instant of the history |

pub(super) mod breakpoint;
pub(super) mod redact;
pub(super) mod stalls;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use serde::Serialize;
use tribunal_nemesis::schedule::{EventSource, StepTriggers};
use tribunal_results::history::fault_type::FaultEffect;
use tribunal_results::history::journal::{JournalHeader, JournalWriter};
use tribunal_results::history::notes::CallNotes;
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{
    EventBody, FaultPhase, HistoryEvent, Nanos, NodeId, NodeState, Outcome, Process,
};

use crate::program::clock::RunClock;
use crate::program::lock;

/// How often events are written to the file. At most the last 100 ms of events may be lost if the
/// controller is killed, and this interval is a fifth of that bound.
const FLUSH_INTERVAL: Duration = Duration::from_millis(20);
const SYNC_INTERVAL: Duration = Duration::from_millis(800);
/// When the buffer exceeds this size, `record` blocks until the writer has emptied it.
const PENDING_BYTES_MAX: usize = 64 << 20;

/// The number of completed operations by outcome, for the live status.
#[derive(Debug, Default)]
pub struct OperationTotals {
    pub ok: AtomicU64,
    pub fail: AtomicU64,
    pub info: AtomicU64,
}

impl OperationTotals {
    pub(super) fn succeeded(&self) -> u64 {
        self.ok.load(Ordering::Relaxed)
    }

    pub(super) fn completed(&self) -> u64 {
        self.succeeded() + self.fail.load(Ordering::Relaxed) + self.info.load(Ordering::Relaxed)
    }
}

/// Sees each event as it is recorded.
pub(super) trait HistoryObserver: std::fmt::Debug + Send + Sync {
    fn observe(&self, event: &HistoryEvent, usage: CallUsage);
}

/// Timestamps events and writes them to the history.
#[derive(Debug)]
pub struct Recorder {
    clock: RunClock,
    shared: Arc<SharedRecorderState>,
    observers: OnceLock<Vec<Arc<dyn HistoryObserver>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

#[derive(Debug)]
struct SharedRecorderState {
    state: Mutex<JournalState>,
    written: Condvar,
    wake: Condvar,
    closing: AtomicBool,
    /// Whether [`JournalState::error`] is set. This flag duplicates it so that frequent checks need
    /// no lock.
    lost: AtomicBool,
    totals: OperationTotals,
    refusals: AtomicU64,
    cluster: Mutex<ClusterState>,
    /// Steps of the nemesis that wait for successful operations.
    triggers: OnceLock<Arc<StepTriggers>>,
}

#[derive(Debug)]
struct JournalState {
    journal: JournalWriter,
    /// The number of events in the file.
    flushed: u64,
    error: Option<String>,
}

impl Recorder {
    /// Creates the history file at `path`. Its times count from the clock's origin.
    pub fn create(path: &Path, header: &JournalHeader, clock: RunClock) -> std::io::Result<Self> {
        let file = File::create_new(path)?;
        let synced = file.try_clone()?;
        let journal = JournalWriter::new(header)?;
        let shared = Arc::new(SharedRecorderState {
            state: Mutex::new(JournalState {
                journal,
                flushed: 0,
                error: None,
            }),
            written: Condvar::new(),
            wake: Condvar::new(),
            closing: AtomicBool::new(false),
            lost: AtomicBool::new(false),
            totals: OperationTotals::default(),
            refusals: AtomicU64::new(0),
            cluster: Mutex::default(),
            triggers: OnceLock::new(),
        });
        let (sync, sync_requests) = sync_channel::<()>(1);
        let in_writer = Arc::clone(&shared);
        let in_syncer = Arc::clone(&shared);
        let writer = std::thread::Builder::new()
            .name("journal".into())
            .spawn(move || write_until_closed(&in_writer, file, &sync))?;
        let syncer = std::thread::Builder::new()
            .name("journal-sync".into())
            .spawn(move || {
                while sync_requests.recv().is_ok() {
                    if let Err(e) = synced.sync_data() {
                        in_syncer.record_error(&format!("cannot sync the history: {e}"));
                    }
                }
            })?;
        Ok(Self {
            clock,
            shared,
            observers: OnceLock::new(),
            threads: Mutex::new(vec![writer, syncer]),
        })
    }

    pub const fn clock(&self) -> &RunClock {
        &self.clock
    }

    /// Notifies the triggers of each successful operation from now on. Only the first call has an
    /// effect.
    pub fn subscribe(&self, triggers: Arc<StepTriggers>) {
        let _ = self.shared.triggers.set(triggers);
    }

    /// Passes every event from now on to the observers. Only the first call has an effect.
    pub(super) fn set_observers(&self, observers: Vec<Arc<dyn HistoryObserver>>) {
        let _ = self.observers.set(observers);
    }

    pub fn totals(&self) -> &OperationTotals {
        &self.shared.totals
    }

    /// How many of the failed operations were refusals.
    pub(super) fn refusal_count(&self) -> u64 {
        self.shared.refusals.load(Ordering::Relaxed)
    }

    pub fn cluster_state(&self) -> MutexGuard<'_, ClusterState> {
        lock(&self.shared.cluster)
    }

    /// The write error, if any. The record is then incomplete, which is a harness error.
    pub fn error(&self) -> Option<String> {
        lock(&self.shared.state).error.clone()
    }

    /// Whether there is an [`error`](Self::error), which makes it pointless to continue the run.
    pub fn is_lost(&self) -> bool {
        self.shared.lost.load(Ordering::Acquire)
    }

    /// Records an event, and returns its time. After an [`error`](Self::error), events are dropped:
    /// no thread would empty the buffer.
    pub fn record(&self, process: Process, node: Option<NodeId>, body: EventBody) -> Nanos {
        self.record_with_notes(process, node, body, CallNotes::default())
    }

    pub(super) fn record_with_notes(
        &self,
        process: Process,
        node: Option<NodeId>,
        mut body: EventBody,
        mut notes: CallNotes,
    ) -> Nanos {
        redact::mask_event(&mut body);
        notes.doubts.iter_mut().for_each(redact::mask_doubt);
        self.notify_triggers(node.as_ref(), &body);
        self.update_totals(&body);
        let mut state = lock(&self.shared.state);
        while state.journal.pending_bytes() > PENDING_BYTES_MAX && state.error.is_none() {
            self.shared.wake.notify_one();
            state = self
                .shared
                .written
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
        // Read the clock under the lock, so that times never decrease with the index.
        let time = self.clock.now();
        let event = HistoryEvent {
            index: state.journal.next_index(),
            time,
            process,
            node,
            body,
        };
        for observer in self.observers.get().into_iter().flatten() {
            observer.observe(&event, notes.usage);
        }
        if state.error.is_some() {
            return time;
        }
        if let Err(e) = state.journal.append_with_notes(&event, notes) {
            drop(state);
            self.shared
                .record_error(&format!("cannot serialize an event: {e}"));
        }
        breakpoint::on_event(time);
        time
    }

    /// Blocks until the events so far are in the file, or the recorder fails or closes.
    pub(super) fn flush(&self) {
        let state = lock(&self.shared.state);
        let recorded = state.journal.next_index();
        drop(self.shared.written.wait_while(state, |state| {
            let is_closing = self.shared.closing.load(Ordering::Acquire);
            state.flushed < recorded && state.error.is_none() && !is_closing
        }));
    }

    /// Writes the remaining events, syncs the file, and stops the writer threads.
    ///
    /// # Errors
    /// If the file could not be written, during the run or now.
    pub fn close(&self) -> Result<(), String> {
        self.shared.closing.store(true, Ordering::Release);
        self.shared.wake.notify_one();
        let threads = std::mem::take(&mut *lock(&self.threads));
        for thread in threads {
            if thread.join().is_err() {
                self.shared
                    .record_error("the thread that writes the history panicked");
            }
        }
        self.error().map_or(Ok(()), Err)
    }

    fn notify_triggers(&self, node: Option<&NodeId>, body: &EventBody) {
        let Some(triggers) = self.shared.triggers.get() else {
            return;
        };
        match body {
            EventBody::Complete(operation, Outcome::Ok(_)) => {
                let node = node.cloned().unwrap_or_default();
                triggers.report(EventSource::Ok, &node, operation.kind().name());
                triggers.report(EventSource::Operation, &node, operation.name());
            }
            EventBody::Node(event) if event.state == NodeState::Starting => {
                triggers.report(EventSource::Restart, &event.node, &event.node);
            }
            _ => {}
        }
    }

    fn update_totals(&self, body: &EventBody) {
        if matches!(body, EventBody::Complete(_, outcome) if outcome.is_refusal()) {
            self.shared.refusals.fetch_add(1, Ordering::Relaxed);
        }
        let totals = &self.shared.totals;
        let counter = match body {
            EventBody::Complete(_, Outcome::Ok(_)) => &totals.ok,
            EventBody::Complete(_, Outcome::Fail(_)) => &totals.fail,
            EventBody::Complete(_, Outcome::Info(_)) => &totals.info,
            EventBody::Invoke(_) | EventBody::Machine(_) => return,
            EventBody::Fault(_) | EventBody::Node(_) | EventBody::Leader(_) => {
                return self.cluster_state().see(self.clock.now(), body);
            }
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        if let Err(error) = self.close() {
            tracing::error!("{error}");
        }
    }
}

impl SharedRecorderState {
    fn record_error(&self, error: &str) {
        lock(&self.state)
            .error
            .get_or_insert_with(|| error.to_owned());
        self.lost.store(true, Ordering::Release);
        self.written.notify_all();
    }
}

fn write_until_closed(shared: &SharedRecorderState, mut file: File, sync: &SyncSender<()>) {
    let clock = RunClock::start();
    let mut synced: Nanos = 0;
    let mut taken = 0;
    loop {
        // Read the flag before taking the buffer, so that the last round includes every event.
        let closing = shared.closing.load(Ordering::Acquire);
        let bytes = {
            let mut state = lock(&shared.state);
            // The events of the previous round have been written.
            state.flushed = std::mem::replace(&mut taken, state.journal.next_index());
            state.journal.take()
        };
        shared.written.notify_all();
        if let Err(e) = file.write_all(&bytes) {
            shared.record_error(&format!(
                "cannot write the history: {e}; free some space and run again"
            ));
            return;
        }
        if closing {
            if let Err(e) = file.sync_all() {
                shared.record_error(&format!("cannot sync the history: {e}"));
            }
            return;
        }
        let now = clock.now();
        if now - synced > SYNC_INTERVAL.as_nanos() as u64 {
            match sync.try_send(()) {
                Ok(()) => synced = now,
                // The previous sync is still pending. Try again after the next flush.
                Err(TrySendError::Full(())) => {}
                Err(TrySendError::Disconnected(())) => return,
            }
        }
        pause_between_flushes(shared);
    }
}

/// Waits for one interval, unless the run ends or the buffer is full.
fn pause_between_flushes(shared: &SharedRecorderState) {
    let state = lock(&shared.state);
    if shared.closing.load(Ordering::Acquire) || state.journal.pending_bytes() > PENDING_BYTES_MAX {
        return;
    }
    drop(shared.wake.wait_timeout(state, FLUSH_INTERVAL));
}

/// The state of nodes and faults, according to the events recorded so far.
#[derive(Debug, Default, Serialize)]
pub struct ClusterState {
    pub nodes: BTreeMap<NodeId, NodeState>,
    /// The nodes that claim to lead.
    pub leaders: BTreeSet<NodeId>,
    /// The active faults, by id.
    #[serde(rename = "faults")]
    pub active: BTreeMap<u64, ActiveFault>,
    /// How many faults of each kind have had an effect.
    pub bitten: BTreeMap<String, u64>,
}

impl ClusterState {
    pub(super) fn has_had_fault(&self) -> bool {
        !self.active.is_empty() || !self.bitten.is_empty()
    }
}

/// A fault that is injected and not yet healed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct ActiveFault {
    pub what: String,
    #[serde(skip)]
    pub since: Nanos,
}

impl ClusterState {
    pub fn see(&mut self, time: Nanos, body: &EventBody) {
        match body {
            EventBody::Node(event) => {
                self.nodes.insert(event.node.clone(), event.state);
            }
            EventBody::Leader(event) => {
                match event.leads {
                    true => self.leaders.insert(event.node.clone()),
                    false => self.leaders.remove(&event.node),
                };
            }
            EventBody::Fault(event) => match event.phase {
                // A change of members may take long to inject.
                FaultPhase::Inject | FaultPhase::Injected
                    if event.skipped.is_none()
                        && (event.phase == FaultPhase::Injected
                            || event.fault_type().has(FaultEffect::ChangesVoters)) =>
                {
                    let description = event.description().to_owned();
                    let active = ActiveFault {
                        what: description,
                        since: time,
                    };
                    self.active.insert(event.id, active);
                }
                FaultPhase::Healed => {
                    // All faults are healed again at the end of a run, so count only the first heal
                    // of each fault.
                    let was_active = self.active.remove(&event.id).is_some();
                    if was_active && event.bit == Some(true) {
                        *self.bitten.entry(event.fault.clone()).or_default() += 1;
                    }
                }
                FaultPhase::Inject | FaultPhase::Injected | FaultPhase::Heal => {}
            },
            EventBody::Invoke(_) | EventBody::Complete(..) | EventBody::Machine(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribunal_results::FaultEvent;

    fn fault(id: u64, phase: FaultPhase, skipped: Option<&str>, bit: Option<bool>) -> EventBody {
        EventBody::Fault(FaultEvent {
            fault: "pause".into(),
            id,
            phase,
            what: "pause n2".into(),
            skipped: skipped.map(str::to_owned),
            bit,
            ..FaultEvent::default()
        })
    }

    #[test]
    fn a_fault_is_active_until_healed_and_counts_once_if_effective() {
        let mut state = ClusterState::default();
        state.see(1, &fault(0, FaultPhase::Inject, None, None));
        assert!(state.active.is_empty());
        state.see(2, &fault(0, FaultPhase::Injected, None, None));
        state.see(3, &fault(1, FaultPhase::Injected, Some("n2 is down"), None));
        let expected = ActiveFault {
            what: "pause n2".into(),
            since: 2,
        };
        assert_eq!(state.active, BTreeMap::from([(0, expected)]));
        state.see(4, &fault(0, FaultPhase::Healed, None, Some(true)));
        state.see(5, &fault(0, FaultPhase::Healed, None, Some(true)));
        state.see(6, &fault(2, FaultPhase::Injected, None, None));
        state.see(7, &fault(2, FaultPhase::Healed, None, Some(false)));
        assert!(state.active.is_empty());
        assert_eq!(state.bitten, BTreeMap::from([("pause".into(), 1)]));
    }
}
