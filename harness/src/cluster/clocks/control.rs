//! Gives all programs of a node the same skew, and sums up who read it and who could not.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use tribunal_nemesis::context::clocks::{ClockCoverage, ClockReading, Skew};

use super::node_time::NodeTime;
use super::page::{ClockPage, PageContents, lacks_page};
use super::rings::may_wait_in_ring;
use super::tracee::Tracee;
use super::waits::TimedWaits;
use crate::cluster::procfs::{node_members, process_name};
use crate::cluster::trace_stops::is_traced_by;
use crate::program::lock;
use crate::program::seccomp::HeldSyscall;

/// How many programs of a node, not counting their forks, can be patched at a time. Each takes a
/// file descriptor of the controller.
const PAGES_MAX: usize = 512;
/// How many pages are added between two searches for unused ones.
const SWEEP_INTERVAL: usize = 16;
/// How many program names the evidence lists. Further programs share one entry.
const NAMES_MAX: usize = 16;
const OTHER_PROGRAMS: &str = "(others)";

/// Controls the clocks of all processes of a node, also across its restarts.
#[derive(Clone, Debug)]
pub(crate) struct ClockControl {
    state: Arc<Mutex<NodeClockState>>,
    pub(super) waits: TimedWaits,
}

#[derive(Debug)]
struct NodeClockState {
    /// The node's latest first process, which leads its process group, or why its clocks cannot be skewed.
    pid: Result<u32, String>,
    /// The active skew.
    skew: Option<Skew>,
    time: NodeTime,
    /// Each page with the name of its program.
    pages: Vec<(String, ClockPage)>,
    added_since_sweep: usize,
    /// The evidence since the last skew began, except for what is still in `pages`.
    evidence: SkewEvidence,
    /// The live, traced processes that have the clocks of the machine: their program, and why.
    unpatched: BTreeMap<u32, (String, String)>,
    /// Whether a process is no longer traced, so that programs may have started unnoticed.
    has_untraced: bool,
    /// A program that may have waited in an io_uring when the clocks changed.
    ring_user: Option<String>,
}

#[derive(Clone, Debug, Default)]
struct SkewEvidence {
    coverage: ClockCoverage,
    last_moved_by_ns: i64,
}

impl SkewEvidence {
    fn add_readings(&mut self, program: &str, page: &PageContents) {
        if page.moved_readings > 0 {
            let total = bounded_entry(&mut self.coverage.readings_by_program, program);
            *total = total.saturating_add(page.moved_readings);
            self.last_moved_by_ns = page.last_moved_by_ns;
        }
    }

    fn add_unpatched(&mut self, program: &str, reason: &str) {
        self.coverage.unpatched_processes += 1;
        *bounded_entry(&mut self.coverage.unpatched_programs, program) = reason.to_owned();
    }
}

fn bounded_entry<'a, T: Default>(map: &'a mut BTreeMap<String, T>, program: &str) -> &'a mut T {
    let has_room = map.len() < NAMES_MAX || map.contains_key(program);
    let name = if has_room { program } else { OTHER_PROGRAMS };
    map.entry(name.to_owned()).or_default()
}

impl ClockControl {
    #[expect(clippy::unnecessary_wraps, reason = "it fails on other architectures")]
    pub(crate) fn new() -> Result<Self, String> {
        let state = NodeClockState {
            pid: Err("the node was never started".into()),
            skew: None,
            time: NodeTime::default(),
            pages: Vec::new(),
            added_since_sweep: 0,
            evidence: SkewEvidence::default(),
            unpatched: BTreeMap::new(),
            has_untraced: false,
            ring_user: None,
        };
        Ok(Self {
            state: Arc::new(Mutex::new(state)),
            waits: TimedWaits::default(),
        })
    }

    pub(super) fn record_start(&self, pid: Result<u32, String>) {
        if pid.is_err() {
            self.waits.expect_exceptions();
        }
        lock(&self.state).pid = pid;
    }

    /// Handles a call that the node's filter holds for its deadline.
    pub(crate) fn serve_timed_call(&self, call: HeldSyscall) {
        self.waits.serve(call);
    }

    /// Sets the skew, or removes it if `None`. Returns the state that is read back from the pages.
    pub(crate) fn set(&self, skew: Option<&Skew>) -> Result<ClockReading, String> {
        let state = &mut *lock(&self.state);
        state.skew = skew.cloned();
        if skew.is_some() {
            state.evidence = SkewEvidence::default();
            for (program, reason) in state.unpatched.values() {
                state.evidence.add_unpatched(program, reason);
            }
        }
        // All pages are locked before any is changed. So once a process has seen the new skew, no
        // other sees the old one. Every page must be unlocked again, even after an error.
        let mut result = Ok(());
        for (_, page) in &mut state.pages {
            result = page.begin_change().and(result);
        }
        state.time.change(skew);
        self.waits.change_time(state.time);
        for (_, page) in &mut state.pages {
            if skew.is_some() {
                result = page.reset_count().and(result);
            }
            result = page.end_change(&state.time).and(result);
        }
        if state.ring_user.is_none() {
            let mut processes = state.pid.iter().flat_map(|pid| node_members(*pid));
            state.ring_user = processes
                .find(|process| may_wait_in_ring(*process))
                .map(process_name);
        }
        result.map_err(page_error)?;
        state.read()
    }

    pub(crate) fn read(&self) -> Result<ClockReading, String> {
        lock(&self.state).read()
    }

    /// Which programs read the last skew, and which processes it could not reach.
    pub(crate) fn coverage(&self) -> Result<ClockCoverage, String> {
        let (mut evidence, untraced_group) = {
            let state = lock(&self.state);
            let pid = state.pid.clone()?;
            let mut evidence = state.sum_evidence()?;
            let ring = (state.ring_user.as_ref()).map(|program| format!("{program} uses io_uring"));
            evidence.coverage.untranslated_deadlines = ring.or_else(|| self.waits.failure());
            (evidence, state.has_untraced.then_some(pid))
        };
        for process in untraced_group.into_iter().flat_map(node_members) {
            if !is_traced_by(process, std::process::id()) && lacks_page(process) {
                let reason = "a program that is not traced, such as a debugger, started it";
                evidence.add_unpatched(&process_name(process), reason);
            }
        }
        Ok(evidence.coverage)
    }

    /// Writes the active skew to a page that a process has just mapped, and keeps it up to date.
    pub(super) fn add_page(&self, process: u32, mut page: ClockPage) -> Result<(), String> {
        let program = process_name(process);
        let mut state = lock(&self.state);
        state.added_since_sweep += 1;
        if state.added_since_sweep >= SWEEP_INTERVAL || state.pages.len() >= PAGES_MAX {
            state.drop_unused_pages();
        }
        if state.pages.len() >= PAGES_MAX {
            return Err(format!("the node runs more than {PAGES_MAX} programs"));
        }
        page.end_change(&state.time).map_err(page_error)?;
        state.pages.push((program, page));
        Ok(())
    }

    /// Records that a process has the clocks of the machine.
    pub(super) fn add_unpatched(&self, process: u32, reason: String) {
        self.waits.expect_exceptions();
        lock(&self.state).add_unpatched(process, (process_name(process), reason));
    }

    /// Records a fork, whose child has the same clocks as the thread `parent`.
    pub(super) fn add_fork(&self, parent: u32, child: u32) {
        let mut state = lock(&self.state);
        if state.unpatched.is_empty() {
            return;
        }
        let parent = Tracee(parent).process();
        if let Some(cause) = parent.and_then(|id| state.unpatched.get(&id).cloned()) {
            state.add_unpatched(child, cause);
        }
    }

    /// Records that the program of a process has ended, by an exit or an exec.
    pub(super) fn remove_program(&self, process: u32) {
        lock(&self.state).unpatched.remove(&process);
    }

    /// Records that a process continues without being traced.
    pub(super) fn add_untraced(&self, process: u32) {
        self.waits.expect_exceptions();
        let mut state = lock(&self.state);
        state.unpatched.remove(&process);
        state.has_untraced = true;
    }
}

impl NodeClockState {
    fn read(&self) -> Result<ClockReading, String> {
        for (program, page) in &self.pages {
            if page.read().map_err(page_error)?.time != self.time {
                return Err(format!("the clock of {program} differs from the node's"));
            }
        }
        let evidence = self.sum_evidence()?;
        let readings = evidence.coverage.readings_by_program.values();
        Ok(ClockReading {
            pid: self.pid.clone()?,
            skew: self.skew.clone(),
            moved_readings: readings.fold(0, |sum, count| sum.saturating_add(*count)),
            last_moved_by_ns: evidence.last_moved_by_ns,
        })
    }

    fn sum_evidence(&self) -> Result<SkewEvidence, String> {
        let mut evidence = self.evidence.clone();
        for (program, page) in &self.pages {
            evidence.add_readings(program, &page.read().map_err(page_error)?);
        }
        Ok(evidence)
    }

    /// Closes the pages of programs that have ended, and keeps their counts.
    fn drop_unused_pages(&mut self) {
        self.added_since_sweep = 0;
        self.pages.retain(|(program, page)| {
            let is_unused = page.seal_if_unused();
            if is_unused && let Ok(contents) = page.read() {
                self.evidence.add_readings(program, &contents);
            }
            !is_unused
        });
    }

    fn add_unpatched(&mut self, process: u32, (program, reason): (String, String)) {
        if self.skew.is_some() {
            self.evidence.add_unpatched(&program, &reason);
        }
        self.unpatched.insert(process, (program, reason));
    }
}

fn page_error(error: io::Error) -> String {
    format!("cannot access the page that holds a program's clock skew: {error}")
}
