//! Reads the logs of a node for the checkers, in bounded memory.
//!
//! Every line is examined. The end of a log is kept in full. Before that, only lines that a checker
//! would report are kept, with their neighbours, and [`LogGap`]s replace the rest.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::ops::Range;
use std::path::Path;

use tribunal_checkers::run::{crash_log, protocol};
use tribunal_results::history::suspensions::Suspensions;
use tribunal_results::record::LogGap;
use tribunal_results::run::RunDir;
use tribunal_results::text::clip;
use tribunal_results::{Assumptions, NodeLog};

use crate::record::logs::{LineTimes, LogCut};
use crate::record::{self, ASSERTIONS, LOG_BYTES_MAX};

/// Longer lines are examined in pieces of this many bytes.
const PIECE_MAX: u64 = 64 << 10;
/// Consecutive pieces overlap by this many bytes, so that no pattern is split.
const PIECE_OVERLAP: usize = 512;
/// How many bytes of crash and protocol-violation lines are kept from the early part of a log. The
/// same limit applies separately to tracebacks.
const FINDINGS_MAX: usize = 4 << 20;
/// The maximum length of a quoted line, in characters.
const QUOTED_MAX: usize = 160;

pub(super) fn read_node_log(
    dir: &RunDir,
    node: &str,
    assume: &Assumptions,
    suspensions: &Suspensions,
) -> NodeLog {
    let mut lines = Vec::new();
    for name in ["stderr", "stdout"] {
        let path = dir.node(node).join(name);
        let times = std::cell::LazyCell::new(|| LineTimes::read(&path));
        let reactions = suspensions
            .reaction_periods()
            .map(|it| times.count_until(*it.start())..times.count_until(*it.end()));
        let mut filter = LogFilter {
            reactions: reactions.collect(),
            ..LogFilter::default()
        };
        let result = filter.read_log_file(&path, assume);
        lines.append(&mut filter.lines);
        lines.extend(
            filter
                .undecided
                .map(|line| LogGap::Unchecked(Suspensions::explain(&line)).to_string()),
        );
        if filter.dropped > 0 {
            let reason = format!(
                "{name} has too many suspicious lines; {} were not checked",
                filter.dropped
            );
            lines.push(LogGap::Unchecked(reason).to_string());
        }
        if filter.unexamined_bytes > 0 {
            let reason = format!(
                "{} bytes were cut from {name} before they were checked for crashes; let the node log less",
                filter.unexamined_bytes
            );
            lines.push(LogGap::Unchecked(reason).to_string());
        }
        // A node that was never started has no logs.
        if let Some(error) = result
            .err()
            .filter(|it| it.kind() != io::ErrorKind::NotFound)
        {
            lines.push(LogGap::Unchecked(format!("cannot read {name}: {error}")).to_string());
        }
    }
    lines.extend(record::read_assertion_lines(
        &dir.node(node).join(ASSERTIONS),
    ));
    NodeLog {
        node: node.into(),
        lines,
    }
}

#[derive(Default)]
struct LogFilter {
    lines: Vec<String>,
    /// How many lines were skipped since the last kept line. The next field holds the last skipped
    /// line.
    skipped: usize,
    previous: String,
    /// How many more lines may name the error or the place of the last finding.
    context_lines: usize,
    finding_bytes: usize,
    traceback_bytes: usize,
    dropped: u64,
    unexamined_bytes: u64,
    /// The numbers of the lines that may be reactions to a suspension of the controller.
    reactions: Vec<Range<usize>>,
    /// The first of these lines that reports a crash.
    undecided: Option<String>,
}

impl LogFilter {
    fn read_log_file(&mut self, path: &Path, assume: &Assumptions) -> io::Result<()> {
        let metadata = path.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        let mut remaining = metadata.len();
        let mut input = BufReader::new(File::open(path)?.take(remaining));
        let (mut piece, mut number) = (Vec::new(), 0);
        loop {
            let count = (&mut input).take(PIECE_MAX).read_until(b'\n', &mut piece)? as u64;
            if count == 0 {
                return Ok(());
            }
            remaining -= count;
            if let Some(cut) = LogCut::parse(&piece) {
                self.keep_cut(cut);
                number = usize::saturating_add(number, cut.lines);
                piece.clear();
                continue;
            }
            let text = String::from_utf8_lossy(&piece);
            let mut line = text.trim_end_matches(['\n', '\r']);
            if self.reactions.iter().any(|it| it.contains(&number))
                && crash_log::is_crash(line, assume)
            {
                self.undecided
                    .get_or_insert_with(|| clip(line.trim(), QUOTED_MAX).into_owned());
                line = "";
            }
            if remaining < LOG_BYTES_MAX {
                self.keep_line(line);
            } else {
                self.filter_line(line, assume);
            }
            let overlap = if piece.ends_with(b"\n") {
                number = number.saturating_add(1);
                0
            } else {
                PIECE_OVERLAP
            };
            piece.drain(..piece.len().saturating_sub(overlap));
        }
    }

    fn filter_line(&mut self, line: &str, assume: &Assumptions) {
        // Keeping a line also keeps the line before it, so both count towards the limit.
        let cost = line.len() + self.previous.len();
        let mut is_kept = self.context_lines > 0;
        if is_kept {
            self.context_lines -= 1;
            self.finding_bytes += line.len();
        }
        if crash_log::is_crash(line, assume) || protocol::is_violation(line) {
            self.finding_bytes += cost;
            if self.finding_bytes <= FINDINGS_MAX {
                (is_kept, self.context_lines) = (true, crash_log::CONTEXT_LINES);
            } else {
                self.dropped += 1;
            }
        } else if crash_log::is_traceback(line, assume) {
            self.traceback_bytes += cost;
            is_kept |= self.traceback_bytes <= FINDINGS_MAX;
        }
        if is_kept {
            self.keep_line(line);
        } else {
            self.skipped += 1;
            line.clone_into(&mut self.previous);
        }
    }

    fn keep_cut(&mut self, cut: LogCut) {
        if !cut.is_examined {
            self.unexamined_bytes = self.unexamined_bytes.saturating_add(cut.bytes.max(1));
        }
        self.keep_line(&LogGap::Uneventful(cut.lines).to_string());
    }

    /// Keeps a line. If lines were skipped before it, also keeps the last of them, and a marker for
    /// the gap.
    fn keep_line(&mut self, line: &str) {
        let skipped = std::mem::take(&mut self.skipped);
        if skipped > 1 {
            self.lines.push(LogGap::Uneventful(skipped - 1).to_string());
        }
        if skipped > 0 {
            self.lines.push(std::mem::take(&mut self.previous));
        }
        self.lines.push(line.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use tribunal_checkers::{Budget, Checker as _};
    use tribunal_results::{RunRecord, Validity, Verdict};

    use super::*;

    fn judge(prepare: impl Fn(&Path)) -> Verdict {
        let folder = tempfile::tempdir().unwrap();
        let dir = RunDir::at(folder.path());
        std::fs::create_dir_all(dir.node("n1")).unwrap();
        prepare(&dir.node("n1").join("stderr"));
        let record = RunRecord {
            logs: vec![read_node_log(
                &dir,
                "n1",
                &Assumptions::default(),
                &Suspensions::default(),
            )],
            ..RunRecord::default()
        };
        crash_log::CrashLogChecker.check(&record, Budget::default())
    }

    fn judge_early(early: &str) -> Verdict {
        let filler = format!("{}\n", "x".repeat(999));
        let log = format!("{}{early}\n{}", filler.repeat(10), filler.repeat(1_500));
        judge(|path| std::fs::write(path, &log).unwrap())
    }

    #[test]
    fn an_early_crash_in_a_long_log_is_found_with_its_line() {
        let verdict = judge_early("panic: boom");
        assert!(
            verdict.anomalies[0].facts[0].starts_with("Line 11 "),
            "{verdict:?}"
        );
        let across_pieces = format!("{} panic: boom", "x".repeat(PIECE_MAX as usize - 3));
        assert_eq!(judge_early(&across_pieces).validity, Validity::Invalid);
    }

    #[test]
    fn an_early_panic_of_go_keeps_its_place() {
        let verdict = judge_early("panic: boom\n\ngoroutine 7 [running]:\nmain.apply(0xc1)");
        let sentence = &verdict.anomalies[0].sentence;
        assert!(sentence.ends_with("panic: boom … main.apply"), "{sentence}");
    }

    #[test]
    fn a_long_log_is_counted_whole() {
        let verdict = judge_early("Traceback (most recent call last):");
        assert_eq!(verdict.validity, Validity::Valid);
        assert_eq!(verdict.figures["lines"], 1_511);
        assert_eq!(verdict.gaps[0].text, "1 traceback in the log of n1");
    }

    #[test]
    fn an_unreadable_log_prevents_a_pass() {
        let verdict = judge(|path| std::fs::create_dir(path).unwrap());
        assert_eq!(verdict.unknown.unwrap().code, "lost-evidence");
    }
}
