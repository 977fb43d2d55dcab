//! Records when the lines of nodes arrive, and reads them with these times.
//!
//! Nodes write straight to their files, so no reader can block them. A thread looks at each file, and
//! appends `TIME COUNT` to `FILE.times` when it has new lines. Unlike offsets, counts of lines stay right
//! when secrets are masked.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use tribunal_results::Nanos;
use tribunal_results::run::RunDir;
use tribunal_results::text::cut;
use tribunal_results::text::output::strip_colours;

use crate::program::clock::RunClock;

/// A line's time is up to this much too late.
const INTERVAL: Duration = Duration::from_millis(10);
/// The rest of a longer line is left out.
const LINE_BYTES_MAX: usize = 4096;

/// The standard output or error of a node.
pub(super) struct LogFile {
    pub(super) node: String,
    path: PathBuf,
}

impl LogFile {
    pub(super) fn list(dir: &RunDir, nodes: &[String]) -> Vec<Self> {
        let files = |node: &String| {
            ["stdout", "stderr"].map(|name| Self {
                node: node.clone(),
                path: dir.node(node).join(name),
            })
        };
        nodes.iter().flat_map(files).collect()
    }

    pub(super) fn read_times(&self) -> LineTimes {
        LineTimes::read(&self.path)
    }

    /// Visits the lines in these ranges, which are sorted by their starts, with their numbers.
    pub(super) fn visit_lines(
        &self,
        ranges: impl IntoIterator<Item = Range<usize>>,
        mut visit: impl FnMut(usize, &str),
    ) {
        let read = || -> io::Result<()> {
            let (mut file, mut line, mut number) =
                (BufReader::new(File::open(&self.path)?), Vec::new(), 0);
            for range in ranges {
                while number < range.end && !file.fill_buf()?.is_empty() {
                    line.clear();
                    if number >= range.start {
                        (&mut file)
                            .take((LINE_BYTES_MAX + cut::MARGIN) as u64)
                            .read_until(b'\n', &mut line)?;
                        visit(
                            number,
                            strip_colours(&cut::keep_head(&line, LINE_BYTES_MAX)).trim_end(),
                        );
                    }
                    if !line.ends_with(b"\n") {
                        file.skip_until(b'\n')?;
                    }
                    number += 1;
                }
            }
            Ok(())
        };
        if let Err(error) = read() {
            tracing::debug!("cannot read {}: {error}", self.path.display());
        }
    }
}

/// Times, each with the number of lines that had begun by then.
pub(crate) struct LineTimes(Vec<(Nanos, usize)>);

impl LineTimes {
    /// Empty if they were not recorded.
    pub(crate) fn read(log: &Path) -> Self {
        let parse = |line: String| {
            let (time, count) = line.split_once(' ')?;
            time.parse().ok().zip(count.parse().ok())
        };
        let files = File::open(log.with_extension("times")).into_iter();
        let mut times = Vec::from_iter(
            files
                .flat_map(|it| BufReader::new(it).lines().map_while(Result::ok))
                .filter_map(parse),
        );
        // A full disk may have cut the last entry.
        times.dedup_by(|next: &mut (Nanos, usize), last| next.1 <= last.1);
        Self(times)
    }

    pub(crate) fn count_until(&self, time: Nanos) -> usize {
        self.0[..self.0.partition_point(|it| it.0 <= time)]
            .last()
            .map_or(0, |it| it.1)
    }

    pub(super) fn time_of(&self, line: usize) -> Nanos {
        self.0
            .get(self.0.partition_point(|it| it.1 <= line))
            .or(self.0.last())
            .map_or(0, |it| it.0)
    }
}

/// A file that has output, with the file of its times.
struct FollowedLog {
    log: File,
    times: File,
    offset: u64,
    line_ends: usize,
    count: usize,
}

impl FollowedLog {
    fn poll(
        state: &mut Option<Self>,
        file: &LogFile,
        clock: RunClock,
        buffer: &mut [u8],
    ) -> io::Result<()> {
        let (length, now) = (file.path.metadata()?.len(), clock.now());
        // A node empties its log if it opens `/dev/stdout` for writing.
        state.take_if(|it| length < it.offset);
        if state.is_none() && length > 0 {
            let (log, times) = (
                File::open(&file.path)?,
                File::create(file.path.with_extension("times"))?,
            );
            *state = Some(Self {
                log,
                times,
                offset: 0,
                line_ends: 0,
                count: 0,
            });
        }
        let Some(state) = state else { return Ok(()) };
        let before = state.count;
        while state.offset < length {
            let wanted = (length - state.offset).min(buffer.len() as u64) as usize;
            let bytes = &mut buffer[..wanted];
            state.log.read_exact_at(bytes, state.offset)?;
            state.offset += wanted as u64;
            state.line_ends += memchr::memchr_iter(b'\n', bytes).count();
            state.count = state.line_ends + usize::from(!bytes.ends_with(b"\n"));
        }
        if state.count > before {
            state
                .times
                .write_all(format!("{now} {}\n", state.count).as_bytes())?;
        }
        Ok(())
    }
}

/// Dropping this records the last lines.
pub(crate) struct LogClock(Option<(mpsc::SyncSender<()>, JoinHandle<()>)>);

impl LogClock {
    pub(crate) fn start(dir: &RunDir, nodes: &[String], clock: RunClock) -> io::Result<Self> {
        let mut files = Vec::from_iter(LogFile::list(dir, nodes).into_iter().map(|it| (it, None)));
        let (stop, stopped) = mpsc::sync_channel(0);
        let thread = std::thread::Builder::new()
            .name("log clock".into())
            .spawn(move || {
                let (mut buffer, mut is_running) = (vec![0; 64 << 10], true);
                while is_running {
                    is_running = stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout);
                    for (file, state) in &mut files {
                        // The node may not have started yet. A line without a time is never excused.
                        let _retried = FollowedLog::poll(state, file, clock, &mut buffer);
                    }
                }
            })?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for LogClock {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_the_time_of_its_first_byte_however_it_is_written() {
        let (folder, clock) = (tempfile::tempdir().unwrap(), RunClock::start());
        let file = LogFile {
            node: "n1".into(),
            path: folder.path().join("stdout"),
        };
        let text = [b"a\r\n\n\xff\n".as_slice(), &[b'x'; 5000], b"\nlast"].concat();
        for size in [1, 3, 4999, 6000] {
            let (mut log, mut state, mut spans) =
                (File::create(&file.path).unwrap(), None, Vec::new());
            for chunk in text.chunks(size) {
                let from = clock.now();
                log.write_all(chunk).unwrap();
                FollowedLog::poll(&mut state, &file, clock, &mut [0; 7]).unwrap();
                spans.push(from..=clock.now());
            }
            for (line, offset) in [0, 3, 4, 6, 5007].into_iter().enumerate() {
                assert!(
                    spans[offset / size].contains(&file.read_times().time_of(line)),
                    "{size}, {line}"
                );
            }
        }
        let mut lines = Vec::new();
        file.visit_lines([0..1, 2..4, 3..9], |number, line| {
            lines.push((number, line.chars().count()))
        });
        assert_eq!(lines, [(0, 1), (2, 1), (3, 4096), (4, 4)]);
    }
}
