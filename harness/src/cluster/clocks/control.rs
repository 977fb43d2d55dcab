//! Gives all programs of a node the same skew, and sums up who read it and who could not.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use tribunal_nemesis::context::clocks::{ClockCoverage, ClockReading, Skew};

use super::page::{ClockPage, PAGE_NAME, PageContents, SkewWords, encode_skew};
use crate::cluster::procfs::{node_members, process_name};
use crate::cluster::trace_stops::{is_traced_by, status_field};
use crate::program::lock;

/// How many programs of a node, not counting their forks, can be patched at a time. Each takes a
/// file descriptor of the controller.
const PAGES_MAX: usize = 512;
/// How many pages are added between two searches for unused ones.
const SWEEP_INTERVAL: usize = 16;
/// How many program names the evidence lists. Further programs share one entry.
const NAMES_MAX: usize = 16;
const OTHER_PROGRAMS: &str = "(others)";

/// Controls the clocks of a node's first process and all its descendants.
#[derive(Clone, Debug)]
pub(crate) struct ClockControl(Arc<Mutex<NodeClockState>>);

#[derive(Debug, Default)]
struct NodeClockState {
    /// The node's first process, which leads its process group.
    pid: u32,
    /// The active skew. All pages get the same words, so drifts and strobes have a common origin.
    skew: Option<(Skew, SkewWords)>,
    /// Each page with the name of its program.
    pages: Vec<(String, ClockPage)>,
    added_since_sweep: usize,
    /// The evidence since the last skew began, except for what is still in `pages`.
    evidence: SkewEvidence,
    /// The live, traced processes that have the clocks of the machine: their program, and why.
    unpatched: BTreeMap<u32, (String, String)>,
    /// Whether a process is no longer traced, so that programs may have started unnoticed.
    has_untraced: bool,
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
    pub(super) fn new(pid: u32, skew: Option<&Skew>) -> Result<Self, String> {
        let control = Self(Arc::new(Mutex::new(NodeClockState {
            pid,
            ..NodeClockState::default()
        })));
        control.set(skew)?;
        Ok(control)
    }

    /// Sets the skew, or removes it if `None`. Returns the state that is read back from the pages.
    pub(crate) fn set(&self, skew: Option<&Skew>) -> Result<ClockReading, String> {
        let state = &mut *lock(&self.0);
        let words = skew.map(encode_skew).transpose()?;
        state.skew = skew.cloned().zip(words);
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
        for (_, page) in &mut state.pages {
            result = page.end_change(words.as_ref()).and(result);
        }
        result.map_err(page_error)?;
        state.read()
    }

    pub(crate) fn read(&self) -> Result<ClockReading, String> {
        lock(&self.0).read()
    }

    /// Which programs read the last skew, and which processes it could not reach.
    pub(crate) fn coverage(&self) -> Result<ClockCoverage, String> {
        let (mut evidence, untraced_group) = {
            let state = lock(&self.0);
            (
                state.sum_evidence()?,
                state.has_untraced.then_some(state.pid),
            )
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
        let mut state = lock(&self.0);
        state.added_since_sweep += 1;
        if state.added_since_sweep >= SWEEP_INTERVAL || state.pages.len() >= PAGES_MAX {
            state.drop_unused_pages();
        }
        if state.pages.len() >= PAGES_MAX {
            return Err(format!("the node runs more than {PAGES_MAX} programs"));
        }
        let words = state.skew.as_ref().map(|(_, words)| words);
        page.end_change(words).map_err(page_error)?;
        state.pages.push((program, page));
        Ok(())
    }

    /// Records that a process has the clocks of the machine.
    pub(super) fn add_unpatched(&self, process: u32, reason: String) {
        lock(&self.0).add_unpatched(process, (process_name(process), reason));
    }

    /// Records a fork, whose child has the same clocks as the thread `parent`.
    pub(super) fn add_fork(&self, parent: u32, child: u32) {
        let mut state = lock(&self.0);
        if state.unpatched.is_empty() {
            return;
        }
        let parent = status_field(parent, "Tgid").and_then(|id| id.parse::<u32>().ok());
        if let Some(cause) = parent.and_then(|id| state.unpatched.get(&id).cloned()) {
            state.add_unpatched(child, cause);
        }
    }

    /// Records that the program of a process has ended, by an exit or an exec.
    pub(super) fn remove_program(&self, process: u32) {
        lock(&self.0).unpatched.remove(&process);
    }

    /// Records that a process continues without being traced.
    pub(super) fn add_untraced(&self, process: u32) {
        let mut state = lock(&self.0);
        state.unpatched.remove(&process);
        state.has_untraced = true;
    }
}

impl NodeClockState {
    fn read(&self) -> Result<ClockReading, String> {
        // Between two programs, the node may have no page. The next one gets the active skew.
        let mut skew = self.skew.as_ref().map(|(skew, _)| skew.clone());
        for (index, (program, page)) in self.pages.iter().enumerate() {
            let stored = page.read().map_err(page_error)?.skew;
            if index > 0 && stored != skew {
                return Err(format!("the clock of {program} differs from the node's"));
            }
            skew = stored;
        }
        let evidence = self.sum_evidence()?;
        let readings = evidence.coverage.readings_by_program.values();
        Ok(ClockReading {
            pid: self.pid,
            skew,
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

/// Whether a process has no page, or may have none. One that is exiting has no mappings at all.
fn lacks_page(process: u32) -> bool {
    match std::fs::read(format!("/proc/{process}/maps")) {
        Ok(maps) => !maps.is_empty() && !String::from_utf8_lossy(&maps).contains(PAGE_NAME),
        Err(error) => error.kind() == io::ErrorKind::PermissionDenied,
    }
}

fn page_error(error: io::Error) -> String {
    format!("cannot access the page that holds a program's clock skew: {error}")
}
