//! The output of a node: two files, kept across its restarts.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, SystemTime};

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tribunal_checkers::run::crash_log::is_crash;
use tribunal_checkers::run::error_words::names_mistake;
use tribunal_results::Assumptions;
use tribunal_results::text::logged_error::find_error;
use tribunal_results::text::output::{find_own_frame, strip_colours};
use tribunal_results::text::{LOGGED_ERROR, join};
use tribunal_targets::files::read_tail;
use tribunal_targets::target::quote_start;

use crate::program::lock;

/// The maximum number of lines of one stream that an error message quotes.
const LINES_MAX: usize = 12;
/// How many of a stream's last lines may explain an exit.
const DECISIVE_LINES: usize = 3;
/// Parts of the words, in lower case, with which programs report a failure.
const FAILURE_WORDS: [&str; 8] = [
    "error",
    "exception",
    "fatal",
    "panic",
    "fail",
    "cannot",
    "could not",
    "unable",
];
/// Streams whose last writes are closer than this count as equally recent, since output may be buffered.
const SAME_TIME: Duration = Duration::from_millis(100);
/// How many bytes at the end of a log are read to find its last lines.
const TAIL_BYTES_MAX: u64 = 4096;
/// How many bytes at the end of a log are searched for an error. This is enough to find the
/// message even if a long stack trace follows it.
const SEARCHED_BYTES_MAX: u64 = 256 * 1024;
/// The maximum number of characters of a log line that an error message quotes.
const QUOTED_CHARS_MAX: usize = 160;
/// The same for the error before an exit, which often follows a long prefix.
const ERROR_CHARS_MAX: usize = 400;
/// How many bytes at the end of a log are searched for crash lines, which a dump of all threads may follow.
const DUMP_BYTES_MAX: u64 = 8 << 20;
/// The maximum number of crash lines that are recorded for one exit.
const CRASH_LINES_MAX: usize = 100;

#[derive(Clone, Debug)]
pub(super) struct NodeLogFiles {
    stdout: PathBuf,
    stderr: PathBuf,
    /// The pipes whose output is being copied to the files.
    pipes: Arc<Mutex<Vec<Weak<LogPipe>>>>,
}

/// A pipe or terminal whose output goes to a log file.
#[derive(Debug)]
struct LogPipe {
    source: File,
    /// Locked from a read until its write, so that the output keeps its order.
    log: Mutex<File>,
}

impl LogPipe {
    /// Copies the output that is available now. Returns false once all writers are gone.
    fn copy_available(&self) -> bool {
        let (mut log, mut buffer) = (lock(&self.log), [0; 16 << 10]);
        // More than a pipe holds, but bounded, since a writer may never pause.
        for _ in 0..128 {
            match (&self.source).read(&mut buffer) {
                Ok(0) => return false,
                Ok(length) => {
                    // Keep reading if the disk is full: the node would otherwise block.
                    let _ = log.write_all(&buffer[..length]);
                }
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return e.kind() == io::ErrorKind::WouldBlock,
            }
        }
        true
    }
}

/// Positions in the log files where some output begins, usually that of the current process.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogStart {
    stdout: u64,
    stderr: u64,
}

/// The last lines that a process wrote to one stream.
struct StreamTail {
    text: String,
    written: SystemTime,
}

impl StreamTail {
    fn read(path: &Path, since: u64) -> Self {
        let written = path.metadata().and_then(|file| file.modified());
        Self {
            text: read_last_lines(path, since).unwrap_or_default(),
            written: written.unwrap_or(SystemTime::UNIX_EPOCH),
        }
    }

    fn last(&self, count: usize) -> String {
        let lines = Vec::from_iter(self.text.lines());
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    /// Whether this stream is more likely than the other to say why the process ended.
    fn is_more_relevant(&self, other: &Self) -> bool {
        let rank = |tail: &Self| {
            let end = tail.last(DECISIVE_LINES).to_lowercase();
            (
                !end.is_empty(),
                FAILURE_WORDS.iter().any(|word| end.contains(word)),
            )
        };
        let is_later = self
            .written
            .duration_since(other.written)
            .is_ok_and(|lead| lead > SAME_TIME);
        !self.text.is_empty() && (rank(self), is_later) > (rank(other), false)
    }
}

impl NodeLogFiles {
    pub(super) fn in_directory(dir: &Path) -> Self {
        Self {
            stdout: dir.join("stdout"),
            stderr: dir.join("stderr"),
            pipes: Arc::default(),
        }
    }

    /// Copies the first source to stdout and the second to stderr, until their writers are gone.
    pub(super) fn copy_from(&self, sources: Vec<OwnedFd>) -> io::Result<()> {
        let (stdout, stderr, _) = self.open_for_append()?;
        let mut pairs = sources.into_iter().zip([stdout, stderr]);
        pairs.try_for_each(|(source, log)| self.copy_to(log, source))
    }

    /// Copies a source to one of the logs, until its writers are gone.
    pub(super) fn copy_to(&self, log: File, source: OwnedFd) -> io::Result<()> {
        let mut pipes = lock(&self.pipes);
        pipes.retain(|pipe| pipe.strong_count() > 0);
        fcntl(&source, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let pipe = Arc::new(LogPipe {
            source: source.into(),
            log: Mutex::new(log),
        });
        pipes.push(Arc::downgrade(&pipe));
        let copy = move || {
            while pipe.copy_available() {
                let mut readable = [PollFd::new(pipe.source.as_fd(), PollFlags::POLLIN)];
                // After an error, the next read decides whether to go on.
                let _ = poll(&mut readable, PollTimeout::NONE);
            }
        };
        std::thread::Builder::new().name("log".into()).spawn(copy)?;
        Ok(())
    }

    /// Makes sure that the files have everything that the node has printed so far.
    pub(super) fn flush(&self) {
        for pipe in lock(&self.pipes).iter().filter_map(Weak::upgrade) {
            pipe.copy_available();
        }
    }

    /// The ends of stdout and stderr after `since`.
    fn read_tails(&self, since: LogStart) -> [StreamTail; 2] {
        self.flush();
        [
            StreamTail::read(&self.stdout, since.stdout),
            StreamTail::read(&self.stderr, since.stderr),
        ]
    }

    /// The log file that the user should read first.
    pub(super) fn most_relevant_file(&self, since: LogStart) -> &Path {
        let [stdout, stderr] = self.read_tails(since);
        if stdout.is_more_relevant(&stderr) {
            &self.stdout
        } else {
            &self.stderr
        }
    }

    /// Opens stdout and stderr for appending, and also returns their current lengths.
    pub(super) fn open_for_append(&self) -> io::Result<(File, File, LogStart)> {
        let append = |path| OpenOptions::new().create(true).append(true).open(path);
        Ok((
            append(&self.stdout)?,
            append(&self.stderr)?,
            self.current_end(),
        ))
    }

    /// Where further output will begin.
    pub(super) fn current_end(&self) -> LogStart {
        self.flush();
        let length = |path: &Path| path.metadata().map_or(0, |file| file.len());
        LogStart {
            stdout: length(&self.stdout),
            stderr: length(&self.stderr),
        }
    }

    fn read_output(&self, since: LogStart) -> [String; 2] {
        self.flush();
        [(&self.stderr, since.stderr), (&self.stdout, since.stdout)]
            .map(|(path, since)| read_plain_tail(path, since, DUMP_BYTES_MAX).unwrap_or_default())
    }

    /// Whether the last error after `since` is a programming mistake, and no fatal message names another cause.
    pub(super) fn ends_with_mistake(&self, since: LogStart) -> bool {
        let is_mistake = |text: &String| {
            find_error(&Vec::from_iter(text.lines()))
                .last()
                .is_some_and(|it| names_mistake(it))
        };
        let texts = self.read_output(since);
        let is_deliberate = |text: &String| {
            !is_mistake(text) && text.lines().any(|it| is_crash(it, &Assumptions::default()))
        };
        texts.iter().any(is_mistake) && !texts.iter().any(is_deliberate)
    }

    /// The lines after `since` that match a built-in crash pattern.
    pub(super) fn quote_crash_lines(&self, since: LogStart) -> String {
        let texts = self.read_output(since);
        let assume = Assumptions::default();
        let crashes = texts
            .iter()
            .flat_map(|text| text.lines())
            .filter(|line| is_crash(line, &assume));
        join(
            crashes
                .take(CRASH_LINES_MAX)
                .map(|line| quote_start(line.trim(), ERROR_CHARS_MAX)),
            "\n",
        )
    }

    /// The last lines of both streams after `since`, the more relevant stream last. Those of stderr are
    /// never shortened further, because known issues may have patterns for them.
    pub(super) fn last_lines(&self, since: LogStart) -> String {
        let [stdout, stderr] = self.read_tails(since);
        if stdout.text.is_empty() || stderr.text.is_empty() {
            stdout.text + &stderr.text
        } else if stdout.is_more_relevant(&stderr) {
            format!("stderr:\n{}\nstdout:\n{}", stderr.text, stdout.text)
        } else {
            format!(
                "stdout:\n{}\nstderr:\n{}",
                stdout.last(DECISIVE_LINES),
                stderr.text
            )
        }
    }

    /// The [last lines](Self::last_lines) of a process that has exited, preceded by its error if it logged one.
    pub(super) fn describe_exit(&self, since: LogStart) -> String {
        let last = self.last_lines(since);
        let mut logs = [(&self.stderr, since.stderr), (&self.stdout, since.stdout)];
        if self.most_relevant_file(since) == self.stdout.as_path() {
            logs.reverse();
        }
        match logs
            .iter()
            .find_map(|(path, since)| read_error(path, *since))
        {
            Some(error) if last.contains('\n') => format!("{LOGGED_ERROR}{error}\n{last}"),
            _ => last,
        }
    }

    /// The first line after `since` that reports that the node's address is in use.
    pub(super) fn find_address_in_use(&self, since: LogStart) -> Option<String> {
        self.find_line(since, reports_address_in_use)
    }

    /// The first line after `since` that `is_wanted`, near the end of a log.
    pub(super) fn find_line(&self, since: LogStart, is_wanted: fn(&str) -> bool) -> Option<String> {
        self.flush();
        let logs = [(&self.stderr, since.stderr), (&self.stdout, since.stdout)];
        logs.iter().find_map(|(path, since)| {
            let text = read_plain_tail(path, *since, SEARCHED_BYTES_MAX).ok()?;
            let line = text.lines().find(|line| is_wanted(line))?;
            Some(quote_start(line.trim(), QUOTED_CHARS_MAX))
        })
    }
}

/// The last lines of all output of the node with this directory.
pub(crate) fn last_log_lines(node: &Path) -> String {
    NodeLogFiles::in_directory(node).last_lines(LogStart::default())
}

/// The first line in that output which reports an address in use.
pub(crate) fn find_address_conflict(node: &Path) -> Option<String> {
    NodeLogFiles::in_directory(node).find_address_in_use(LogStart::default())
}

/// Whether a line reports an address in use, in the wording of common runtimes and servers.
fn reports_address_in_use(line: &str) -> bool {
    let line = line.to_lowercase();
    let error_names = [
        "eaddrinuse",
        "addrinuse",
        "address already in use",
        "address in use",
    ];
    let in_use = [
        "already in use",
        "is in use",
        "already allocated",
        "already bound",
    ];
    error_names.iter().any(|name| line.contains(name))
        || (line.contains("port") && in_use.iter().any(|words| line.contains(words)))
}

fn read_error(path: &Path, start_offset: u64) -> Option<String> {
    let text = read_plain_tail(path, start_offset, SEARCHED_BYTES_MAX).ok()?;
    let all = Vec::from_iter(text.trim_end().lines());
    let mut lines = find_error(&all);
    let error = all
        .iter()
        .rposition(|it| Some(&it.trim()) == lines.last())?;
    let start = all[..error]
        .iter()
        .rposition(|it| !it.starts_with("  "))
        .unwrap_or(0);
    // The last lines are quoted anyway, but a deep stack pushes the user's frame out of them.
    let frame = find_own_frame(&all[start..]).map(|at| start + at);
    lines.extend(
        frame
            .filter(|at| at + LINES_MAX < all.len())
            .map(|at| all[at].trim()),
    );
    let quotes = lines.iter().map(|line| quote_start(line, ERROR_CHARS_MAX));
    Some(join(quotes, " … "))
}

fn read_last_lines(path: &Path, start_offset: u64) -> io::Result<String> {
    let text = read_plain_tail(path, start_offset, TAIL_BYTES_MAX)?;
    let lines: Vec<_> = text.trim_end().lines().collect();
    Ok(lines[lines.len().saturating_sub(LINES_MAX)..].join("\n"))
}

fn read_plain_tail(path: &Path, start_offset: u64, max_bytes: u64) -> io::Result<String> {
    Ok(strip_colours(&read_tail(path, start_offset, max_bytes)?).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_far_from_the_end_leads_the_exit_and_its_summary() {
        let dir = tempfile::tempdir().unwrap();
        let logs = NodeLogFiles::in_directory(dir.path());
        let (mut stdout, _, start) = logs.open_for_append().unwrap();
        writeln!(stdout, "[ERROR] bad log\n{}bye", "limit\n".repeat(150)).unwrap();
        let text = format!("exit\n{}", logs.describe_exit(start));
        assert!(text.ends_with(&logs.last_lines(start)));
        assert_eq!(
            tribunal_results::text::summarize_output(&text),
            "exit … logged error: [ERROR] bad log … bye"
        );
    }

    #[test]
    fn ulimits_and_the_kernel_version_do_not_follow_an_error() {
        let report = "Max nice priority   0   0\nCore pattern: core\n\nKernel version: Linux";
        let text = format!("exit\n{LOGGED_ERROR}bad log\n{report}");
        assert_eq!(
            tribunal_results::text::summarize_output(&text),
            "exit … logged error: bad log"
        );
    }

    #[test]
    fn address_in_use_is_recognized_for_each_runtime() {
        for line in [
            "Error: listen EADDRINUSE: address already in use :::8080",
            "OSError: [Errno 98] Address already in use",
            "ERROR:    [Errno 98] error while attempting to bind on address ('0.0.0.0', 8000): address already in use",
            "2025/01/01 00:00:00 listen tcp :8080: bind: address already in use",
            "Error: Os { code: 98, kind: AddrInUse, message: \"Address already in use\" }",
            "java.net.BindException: Address already in use",
            "Web server failed to start. Port 8080 was already in use.",
            "nginx: [emerg] bind() to 0.0.0.0:80 failed (98: Address already in use)",
            "bind: Address already in use - bind(2) for \"0.0.0.0\" port 4567 (Errno::EADDRINUSE)",
            "Failed to listen on 0.0.0.0:8000 (reason: Address already in use)",
            "Unhandled exception. System.IO.IOException: Failed to bind to address http://[::]:5000: address already in use.",
            "** (Mix) Could not start application: {:listen_error, :eaddrinuse}",
            "Error: Something is already running: port 3000 is in use",
        ] {
            assert!(reports_address_in_use(line), "{line}");
        }
        for line in [
            "listening on port 8080",
            "the name alice is already in use",
            "connection refused",
        ] {
            assert!(!reports_address_in_use(line), "{line}");
        }
    }

    #[test]
    fn last_lines_are_those_of_this_start_and_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let logs = NodeLogFiles::in_directory(dir.path());
        let (_, mut stderr, _) = logs.open_for_append().unwrap();
        writeln!(stderr, "of an earlier start").unwrap();
        let (mut stdout, mut stderr, start) = logs.open_for_append().unwrap();
        assert_eq!(logs.last_lines(start), "");
        assert_eq!(logs.most_relevant_file(start), logs.stderr);
        writeln!(stdout, "to stdout").unwrap();
        assert_eq!(logs.last_lines(start), "to stdout");
        assert_eq!(logs.most_relevant_file(start), logs.stdout);
        for n in 0..2000 {
            writeln!(stderr, "line {n}").unwrap();
        }
        let last = logs.last_lines(start);
        assert_eq!(last.matches("line").count(), LINES_MAX);
        assert_eq!(logs.most_relevant_file(start), logs.stderr);
        assert!(last.ends_with("line 1999"), "{last}");
    }

    #[test]
    fn the_stream_with_a_failure_or_else_the_later_one_is_quoted_last() {
        for (out, err, lead_ms, expected) in [
            ("[ERROR] no node-id", "notice", 0, "[ERROR] no node-id"),
            ("GET / 200", "KeyError: 1", 2000, "KeyError: 1"),
            (
                "fatal: no disk",
                "update check failed",
                2000,
                "fatal: no disk",
            ),
            ("GET /error 500", "KeyError: 1", 10, "KeyError: 1"),
            ("bad checksum", "notice", 2000, "bad checksum"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let logs = NodeLogFiles::in_directory(dir.path());
            let (stdout, stderr, start) = logs.open_for_append().unwrap();
            for (mut file, line, millis) in [(stdout, out, lead_ms), (stderr, err, 0)] {
                writeln!(file, "{line}").unwrap();
                file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_millis(millis))
                    .unwrap();
            }
            let last = logs.last_lines(start);
            assert!(
                last.ends_with(expected) && last.contains(out) && last.contains(err),
                "{last}"
            );
        }
    }
}
