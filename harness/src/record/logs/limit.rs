//! Keeps a log within its limit while the node writes it, without changing a verdict.
//!
//! A log keeps its beginning, its end, and the lines around those that a checker would report. The
//! rest is [cut](LogCut). If a part must go although it may have such a line, its marker says so, and
//! the run cannot pass.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use aho_corasick::{AhoCorasick, Input};
use rangemap::RangeSet;
use tribunal_checkers::run::{crash_log, protocol};
use tribunal_results::Assumptions;
use tribunal_results::record::VIOLATION;

use super::cut::{LogCut, MARKER_BYTES_MAX};
use crate::program::paths::punch_hole;
use crate::program::secrets;

/// The sizes that decide what is kept, in bytes. Head, tail and the two budgets add up to the limit.
#[derive(Clone, Copy)]
pub(crate) struct LogLimits {
    head: u64,
    tail: u64,
    /// The budget for crashes, exits and violations of a protocol.
    crashes: u64,
    /// Tracebacks have their own budget, since dropping one changes no verdict.
    tracebacks: u64,
    /// How much is kept on each side of a crash, until a third of the budget is spent. Later crashes
    /// keep one line on each side, which is all that the checkers need.
    context: u64,
    /// A longer line may be cut in its middle.
    line: u64,
    /// How much is examined at once.
    batch: u64,
    /// If this much waits to be examined, the node writes faster than its log can be searched.
    backlog: u64,
}

impl LogLimits {
    /// `docs/reference/results.md` states these. The tail covers what is read when a node exits.
    pub(crate) const DEFAULT: Self = Self {
        head: 4 << 20,
        tail: 8 << 20,
        crashes: 3 << 20,
        tracebacks: 1 << 20,
        context: 32 << 10,
        line: 64 << 10,
        batch: 4 << 20,
        backlog: 1 << 30,
    };

    /// The size up to which a log is never cut.
    pub(crate) const fn uncut_size(self) -> u64 {
        self.head + self.tail
    }
}

/// What a node is doing, as far as that decides how soon its log is cut.
#[derive(Clone, Copy)]
pub(super) enum LogPhase {
    /// A readiness probe may still be searching the log.
    Starting,
    Running,
    Finished,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    Crash,
    Traceback,
}

/// Recognizes the lines that the checkers would report.
pub(super) struct FindingMatcher {
    /// Finds the candidates, much faster than the checkers can examine each line.
    patterns: AhoCorasick,
    assume: Assumptions,
}

impl FindingMatcher {
    pub(super) fn new(assume: Assumptions) -> io::Result<Self> {
        let patterns = AhoCorasick::builder()
            .kind(Some(aho_corasick::AhoCorasickKind::DFA))
            .match_kind(aho_corasick::MatchKind::LeftmostFirst)
            .build(crash_log::list_patterns(&assume).chain([VIOLATION]))
            .map_err(io::Error::other)?;
        Ok(Self { patterns, assume })
    }

    fn classify(&self, line: &[u8]) -> Option<Finding> {
        let text = String::from_utf8_lossy(line);
        let line = text.trim_end_matches(['\n', '\r']);
        if crash_log::is_crash(line, &self.assume) || protocol::is_violation(line) {
            Some(Finding::Crash)
        } else {
            crash_log::is_traceback(line, &self.assume).then_some(Finding::Traceback)
        }
    }
}

/// A part of a log in memory. Its methods take and return offsets in the log.
struct LogWindow {
    start: u64,
    bytes: Vec<u8>,
    line_max: u64,
}

impl LogWindow {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    fn slice(&self, range: Range<u64>) -> &[u8] {
        &self.bytes[(range.start - self.start) as usize..(range.end - self.start) as usize]
    }

    /// The last start of a line at or before the offset; `None` if it is too far away.
    fn line_start(&self, offset: u64) -> Option<u64> {
        let from = offset.saturating_sub(self.line_max).max(self.start);
        memchr::memrchr(b'\n', self.slice(from..offset)).map(|at| from + at as u64 + 1)
    }

    /// The end of the line that contains the offset; `None` if it is too far away.
    fn line_end(&self, offset: u64) -> Option<u64> {
        let to = (offset + self.line_max).min(self.end());
        memchr::memchr(b'\n', self.slice(offset..to)).map(|at| offset + at as u64 + 1)
    }
}

/// The latest cut, which grows until something must be kept.
struct OpenCut {
    /// The offset of its marker.
    start: u64,
    line_ends: usize,
    /// Whether it has ended the line in which it begins, to put its marker on a line of its own.
    splits_line: bool,
    cut: LogCut,
}

pub(super) struct LogLimiter {
    path: PathBuf,
    limits: LogLimits,
    length: u64,
    /// Everything before this offset has been kept or cut for good.
    settled: u64,
    /// The end of the part that was searched. It is ahead of `settled`, since a crash keeps earlier lines.
    searched: u64,
    kept: RangeSet<u64>,
    crash_bytes: u64,
    traceback_bytes: u64,
    open_cut: Option<OpenCut>,
}

impl LogLimiter {
    pub(super) fn new(path: &Path, limits: LogLimits) -> Self {
        Self {
            path: path.to_owned(),
            limits,
            length: 0,
            settled: 0,
            searched: 0,
            kept: std::iter::once(0..limits.head).collect(),
            crash_bytes: 0,
            traceback_bytes: 0,
            open_cut: None,
        }
    }

    /// Keeps the output around the exit of a process, which has left the log with this length.
    pub(super) fn keep_exit(&mut self, length: u64) {
        if length > self.limits.head && self.has_budget_for_context() {
            let LogLimits { context, line, .. } = self.limits;
            self.crash_bytes += self.keep(length.saturating_sub(context)..length + context);
            // The lines at both ends stay whole.
            self.crash_bytes += line;
        }
    }

    /// Cuts what the log can spare, now that it has this length.
    pub(super) fn apply(
        &mut self,
        length: u64,
        phase: LogPhase,
        matcher: &FindingMatcher,
    ) -> io::Result<()> {
        let limits = self.limits;
        // A node empties its log if it opens `/dev/stdout` for writing.
        if length < self.length {
            *self = Self::new(&self.path, limits);
        }
        self.length = length;
        let slack = match phase {
            LogPhase::Starting => limits.backlog / 4,
            LogPhase::Running => limits.batch,
            // A batch ends at the start of a line, so the last line may never be settled.
            LogPhase::Finished => limits.line,
        };
        while length > limits.uncut_size() && length - self.settled > limits.tail + slack {
            let is_overwhelmed = length - self.settled > limits.backlog;
            let goal = (self.settled + limits.batch).min(length - limits.tail);
            self.settle_until(goal, (!is_overwhelmed).then_some(matcher))?;
        }
        Ok(())
    }

    /// Keeps or cuts everything before the line that contains `goal`. Without a matcher, it is not examined.
    fn settle_until(&mut self, goal: u64, matcher: Option<&FindingMatcher>) -> io::Result<()> {
        let file = File::options()
            .read(true)
            .write(true)
            .custom_flags(nix::libc::O_NOFOLLOW)
            .open(&self.path)?;
        // How far a finding can keep lines in each direction.
        let reach = self.limits.context + 2 * self.limits.line;
        let search_end = goal + reach;
        // The byte before the first tells whether a line starts there.
        let start = self.settled.saturating_sub(1);
        let mut window = LogWindow {
            start,
            bytes: vec![0; (search_end + reach - start) as usize],
            line_max: self.limits.line,
        };
        file.read_exact_at(&mut window.bytes, start)?;
        let is_examined =
            matcher.is_some_and(|matcher| self.keep_findings(&window, search_end, matcher));
        let goal = window.line_start(goal).unwrap_or(goal);
        let gaps: Vec<Range<u64>> = self.kept.gaps(&(self.settled..goal)).collect();
        for gap in gaps {
            self.cut_gap(&file, &window, gap, is_examined)?;
        }
        self.settled = goal;
        Ok(())
    }

    /// Keeps the findings that begin before `end`. Returns false if a crash did not fit into the budget.
    fn keep_findings(&mut self, window: &LogWindow, end: u64, matcher: &FindingMatcher) -> bool {
        self.searched = self.searched.max(self.settled);
        while self.searched < end && self.crash_bytes <= self.limits.crashes {
            let from = (self.searched - window.start) as usize;
            let found = matcher
                .patterns
                .find(Input::new(&window.bytes).range(from..));
            let offset = found.map(|found| window.start + found.start() as u64);
            let Some(offset) = offset.filter(|offset| *offset < end) else {
                self.searched = end;
                break;
            };
            let line_max = self.limits.line;
            let earliest = offset.saturating_sub(line_max).max(window.start);
            let line_end = window.line_end(offset);
            let line = window.line_start(offset).unwrap_or(earliest)
                ..line_end.unwrap_or(offset + line_max);
            // The pieces of a long line overlap, so that no pattern is split.
            self.searched = line_end.unwrap_or(offset + line_max / 2);
            if let Some(finding) = matcher.classify(window.slice(line.clone())) {
                self.keep_finding(window, line, finding);
            }
        }
        self.crash_bytes <= self.limits.crashes
    }

    const fn has_budget_for_context(&self) -> bool {
        self.crash_bytes < self.limits.crashes / 3
    }

    /// Keeps a line with its context, and charges that to its budget.
    fn keep_finding(&mut self, window: &LogWindow, line: Range<u64>, finding: Finding) {
        // One byte keeps a whole line.
        let context = match finding {
            Finding::Traceback if self.traceback_bytes > self.limits.tracebacks => return,
            Finding::Crash if !self.has_budget_for_context() => 1,
            _ => self.limits.context,
        };
        let start = line.start.saturating_sub(context).max(window.start);
        let end = line.end + context;
        let cost = self.keep(
            window.line_start(start).unwrap_or(start)..window.line_end(end - 1).unwrap_or(end),
        );
        match finding {
            Finding::Crash => self.crash_bytes += cost,
            Finding::Traceback => self.traceback_bytes += cost,
        }
    }

    /// Returns how many bytes this adds to the log. A separate range also needs a further marker.
    fn keep(&mut self, range: Range<u64>) -> u64 {
        let mut cost: u64 = self.kept.gaps(&range).map(|gap| gap.end - gap.start).sum();
        if !self.kept.overlaps(&range) {
            cost += MARKER_BYTES_MAX;
        }
        self.kept.insert(range);
        cost
    }

    /// Cuts the whole lines within a range that need not be kept.
    fn cut_gap(
        &mut self,
        file: &File,
        window: &LogWindow,
        gap: Range<u64>,
        is_examined: bool,
    ) -> io::Result<()> {
        let adjacent = self.open_cut.take().filter(|open| {
            open.start + open.cut.bytes == gap.start && open.cut.is_examined == is_examined
        });
        let line_start = adjacent.is_none().then(|| window.line_end(gap.start - 1));
        let line_start = line_start.flatten();
        let start = line_start.unwrap_or(gap.start);
        let line_end = window.line_start(gap.end);
        let end = line_end.unwrap_or(gap.end);
        if end < start + MARKER_BYTES_MAX {
            return Ok(());
        }
        if line_end.is_none() {
            secrets::mask_around(file, end)?;
        }
        let mut open = match adjacent {
            Some(open) => open,
            None => OpenCut::begin(file, start, line_start.is_none())?,
        };
        open.line_ends += memchr::memchr_iter(b'\n', window.slice(start..end)).count();
        open.cut = LogCut {
            lines: open.line_ends.saturating_sub(usize::from(open.splits_line)),
            bytes: end - open.start,
            is_examined,
        };
        let marker = format!("{}\n\0", open.cut);
        file.write_all_at(marker.as_bytes(), open.start)?;
        // Without holes, the space is freed only when the run ends.
        let _unsupported = punch_hole(file, open.start + marker.len() as u64..end);
        self.open_cut = Some(open);
        Ok(())
    }
}

impl OpenCut {
    fn begin(file: &File, mut start: u64, splits_line: bool) -> io::Result<Self> {
        if splits_line {
            secrets::mask_around(file, start)?;
            file.write_all_at(b"\n", start)?;
            start += 1;
        }
        Ok(Self {
            start,
            line_ends: 0,
            splits_line,
            cut: LogCut::default(),
        })
    }
}

#[cfg(test)]
mod tests;
