//! Records when the lines of nodes arrive, and reads them with these times.
//!
//! `FILE.times` gets a line `TIME COUNT` whenever the log has new lines. Unlike offsets, counts of lines
//! stay right when secrets are masked, and when the log is cut.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tribunal_results::Nanos;
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::run::RunDir;
use tribunal_results::text::cut;
use tribunal_results::text::output::strip_colours;
use tribunal_targets::custom::adapter::ADAPTER_LOG;

use super::cut::LogCut;

/// The names of a node's logs.
pub(crate) const STREAMS: [&str; 2] = ["stdout", "stderr"];
pub(crate) const TIMES_EXTENSION: &str = "times";
const CHUNK_BYTES: u64 = 64 << 10;
/// The rest of a longer line is left out.
const LINE_BYTES_MAX: usize = 4096;
const LAST_LINES_MAX: usize = 4_000;

/// The standard error of all adapters of a run.
pub(crate) fn adapter_log(dir: &RunDir) -> PathBuf {
    dir.clients().join(ADAPTER_LOG)
}

/// The standard output or error of a node, or the log of the adapters.
pub(super) struct LogFile {
    pub(super) node: String,
    pub(super) path: PathBuf,
}

impl LogFile {
    pub(super) fn list(dir: &RunDir, nodes: &[String]) -> Vec<Self> {
        let files = |node: &String| {
            STREAMS.map(|name| Self {
                node: node.clone(),
                path: dir.node(node).join(name),
            })
        };
        let adapters = Self {
            node: CLIENTS.into(),
            path: adapter_log(dir),
        };
        nodes.iter().flat_map(files).chain([adapters]).collect()
    }

    pub(super) fn read_times(&self) -> LineTimes {
        LineTimes::read(&self.path)
    }

    /// Visits the lines in these ranges, which are sorted by their starts, with their numbers. The
    /// marker of a cut stands for all of its lines.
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
                    (&mut file)
                        .take((LINE_BYTES_MAX + cut::MARGIN) as u64)
                        .read_until(b'\n', &mut line)?;
                    if !line.ends_with(b"\n") {
                        file.skip_until(b'\n')?;
                    }
                    let count = LogCut::parse(&line).map_or(1, |cut| cut.lines);
                    let next = usize::saturating_add(number, count);
                    if next > range.start {
                        visit(
                            number,
                            strip_colours(&cut::keep_head(&line, LINE_BYTES_MAX)).trim_end(),
                        );
                    }
                    number = next;
                }
            }
            Ok(())
        };
        if let Err(error) = read() {
            tracing::debug!("cannot read {}: {error}", self.path.display());
        }
    }
}

/// The end of a log. Its lines have times if those were recorded.
pub(crate) fn read_last_lines(path: &Path) -> Vec<(Option<Nanos>, String)> {
    let file = LogFile {
        node: String::new(),
        path: path.to_owned(),
    };
    let (times, mut lines) = (file.read_times(), VecDeque::new());
    let first = times.count_until(Nanos::MAX).saturating_sub(LAST_LINES_MAX);
    file.visit_lines(std::iter::once(first..usize::MAX), |number, line| {
        if lines.len() == LAST_LINES_MAX {
            lines.pop_front();
        }
        let time = (!times.0.is_empty()).then(|| times.time_of(number));
        lines.push_back((time, line.to_owned()));
    });
    lines.into()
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
        let files = File::open(log.with_extension(TIMES_EXTENSION)).into_iter();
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

/// Records the times of the lines of one log.
pub(super) struct LineClock {
    log: File,
    times: File,
    offset: u64,
    line_ends: usize,
    count: usize,
}

impl LineClock {
    /// Records that the log had `length` bytes at the time `now`. `state` is `None` while it is empty.
    pub(super) fn advance(
        state: &mut Option<Self>,
        path: &Path,
        length: u64,
        now: Nanos,
    ) -> io::Result<()> {
        // A node empties its log if it opens `/dev/stdout` for writing.
        state.take_if(|state| length < state.offset);
        if state.is_none() && length > 0 {
            *state = Some(Self {
                log: File::open(path)?,
                times: File::create(path.with_extension(TIMES_EXTENSION))?,
                offset: 0,
                line_ends: 0,
                count: 0,
            });
        }
        let Some(state) = state else { return Ok(()) };
        let before = state.count;
        let mut buffer = vec![0; (length - state.offset).min(CHUNK_BYTES) as usize];
        while state.offset < length {
            let bytes = &mut buffer[..(length - state.offset).min(CHUNK_BYTES) as usize];
            state.log.read_exact_at(bytes, state.offset)?;
            state.offset += bytes.len() as u64;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::clock::RunClock;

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
                let length = log.metadata().unwrap().len();
                LineClock::advance(&mut state, &file.path, length, clock.now()).unwrap();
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
