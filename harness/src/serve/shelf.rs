//! Reads the runs below a directory, each again only when its files have changed.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tribunal_results::ResultClass;
use tribunal_results::report::text::{clip, sign};
use tribunal_results::run::RunDir;
use tribunal_results::verdict::{OutcomeCounts, RecoveryTimes};

use crate::program::lock;
use crate::run::leftovers;

pub(super) const RUNS_MAX: usize = 100_000;
/// Of a `run.json` or `verdict.json` that is read, in bytes.
const BYTES_MAX: u64 = 16 << 20;
/// Of a text that is kept, in characters.
const TEXT_MAX: usize = 400;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct RunId {
    pub suite: String,
    pub name: String,
}

impl RunId {
    /// Parses `suite/name`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (suite, name) = text.split_once('/')?;
        Some(Self {
            suite: suite.into(),
            name: name.into(),
        })
    }

    /// The path of its page below `/run/`.
    pub(super) fn path(&self) -> String {
        format!("{}/{}", encoded(&self.suite), encoded(&self.name))
    }
}

/// Percent-encodes everything but unreserved characters (RFC 3986).
pub(super) fn encoded(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                out.push(char::from(byte));
            }
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// What lists, trends and comparisons show of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct RunOverview {
    pub id: RunId,
    /// `None` if `run.json` cannot be read.
    pub class: Option<ResultClass>,
    pub is_on: bool,
    pub info: PartialRunInfo,
    /// Empty as long as there is no verdict.
    pub verdict: PartialVerdict,
}

impl RunOverview {
    /// A result class, `running` or `unreadable`.
    pub(super) fn class_name(&self) -> &'static str {
        match (self.is_on, self.class) {
            (true, _) => "running",
            (false, Some(class)) => class.name(),
            (false, None) => "unreadable",
        }
    }

    pub(super) fn sign(&self) -> &'static str {
        match (self.is_on, self.class) {
            (true, _) => "▸",
            (false, Some(class)) => sign(class),
            (false, None) => "!",
        }
    }

    /// The target, with its planted bug.
    pub(super) fn target(&self) -> String {
        match &self.info.bug {
            Some(bug) => format!("{} ({bug})", self.info.target),
            None => self.info.target.clone(),
        }
    }

    pub(super) fn took_ms(&self) -> f64 {
        let all = self.info.phases.iter().map(|(_, ms)| *ms);
        all.filter(|ms| ms.is_finite() && *ms > 0.0).sum()
    }
}

/// The fields of `run.json` that are read.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PartialRunInfo {
    class: Option<ResultClass>,
    pub suite: String,
    pub plan: String,
    pub target: String,
    pub bug: Option<String>,
    pub workload: String,
    pub faults: Vec<String>,
    pub seed: u64,
    pub clients: usize,
    /// In UTC.
    pub started: String,
    /// The duration of each phase, in milliseconds.
    pub phases: Vec<(String, f64)>,
}

/// The fields of `verdict.json` that are read.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PartialVerdict {
    pub reason: String,
    pub claim: String,
    pub evidence: PartialEvidence,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PartialEvidence {
    pub total: OutcomeCounts,
    /// How long nodes took to recover, by fault.
    pub recoveries: BTreeMap<String, RecoveryTimes>,
}

/// The time of the last change and the length of both files.
type RunFileStamps = [Option<(SystemTime, u64)>; 2];

struct CachedRun {
    stamp: RunFileStamps,
    run: Arc<RunOverview>,
}

#[derive(Default)]
struct CachedRuns {
    /// In the order of their directories.
    known: Vec<CachedRun>,
    newest_first: Vec<Arc<RunOverview>>,
}

/// The runs of an output directory. Each is read again only if its files have changed.
pub(super) struct RunCache {
    out: PathBuf,
    read: Mutex<CachedRuns>,
}

impl RunCache {
    /// The path must be canonical.
    pub(super) fn of(out: PathBuf) -> Self {
        Self {
            out,
            read: Mutex::default(),
        }
    }

    pub(super) fn out(&self) -> &Path {
        &self.out
    }

    /// All runs, the newest first. Reads those that have changed; blocks.
    pub(super) fn runs(&self) -> Vec<Arc<RunOverview>> {
        let mut read = lock(&self.read);
        let ids = ids(&self.out);
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let each = ids.len().div_ceil(threads).max(1);
        let known: Vec<CachedRun> = std::thread::scope(|scope| {
            let before = &read.known;
            let parts: Vec<_> = ids
                .chunks(each)
                .map(|part| scope.spawn(move || self.refreshed(part, before)))
                .collect();
            let parts = parts.into_iter();
            parts
                .flat_map(|part| part.join().unwrap_or_default())
                .collect()
        });
        let is_same = |(one, other): (&CachedRun, &CachedRun)| Arc::ptr_eq(&one.run, &other.run);
        let changed =
            known.len() != read.known.len() || !known.iter().zip(&read.known).all(is_same);
        read.known = known;
        if changed {
            let mut runs: Vec<_> = read
                .known
                .iter()
                .map(|known| Arc::clone(&known.run))
                .collect();
            runs.sort_by(|a, b| (&b.info.started, &b.id).cmp(&(&a.info.started, &a.id)));
            read.newest_first = runs;
        }
        read.newest_first.clone()
    }

    pub(super) fn find(&self, id: &RunId) -> Option<(RunDir, Arc<RunOverview>)> {
        let dir = self.dir(id)?;
        let stamp = stamp(&dir);
        stamp[0]?;
        Some((dir.clone(), Arc::new(read_run(id, &dir))))
    }

    /// The directory of a run. `None` if it leads out of the output directory, by name or by link.
    fn dir(&self, id: &RunId) -> Option<RunDir> {
        if ![&id.suite, &id.name].into_iter().all(|name| is_plain(name)) {
            return None;
        }
        let path = self.out.join(&id.suite).join(&id.name);
        let path = path.canonicalize().ok()?;
        path.starts_with(&self.out).then(|| RunDir::at(path))
    }

    /// Reads runs, except those that have not changed since they were `known`.
    fn refreshed(&self, ids: &[RunId], known: &[CachedRun]) -> Vec<CachedRun> {
        let runs = ids.iter().filter_map(|id| {
            let dir = RunDir::at(self.out.join(&id.suite).join(&id.name));
            let stamp = stamp(&dir);
            stamp[0]?;
            let at = known.binary_search_by(|known| known.run.id.cmp(id)).ok();
            let run = match at.and_then(|at| known.get(at)) {
                // Whether a run still goes on does not show in the times of its files.
                Some(known) if known.stamp == stamp && !known.run.is_on => Arc::clone(&known.run),
                _ => Arc::new(read_run(id, &dir)),
            };
            Some(CachedRun { stamp, run })
        });
        runs.collect()
    }
}

/// Whether this is the name of a single entry in a directory.
pub(super) fn is_plain(name: &str) -> bool {
    let mut parts = Path::new(name).components();
    matches!(parts.next(), Some(Component::Normal(part)) if part.to_str() == Some(name))
        && parts.next().is_none()
        && !name.contains('\0')
}

/// All run directories in order, without links such as `latest`.
fn ids(out: &Path) -> Vec<RunId> {
    let suites = leftovers::directories(out).into_iter();
    let runs = suites.flat_map(|suite| leftovers::directories(&suite));
    let name = |path: &Path| Some(path.file_name()?.to_str()?.to_owned());
    let id = |run: PathBuf| {
        let (suite, name) = (name(run.parent()?)?, name(&run)?);
        Some(RunId { suite, name })
    };
    runs.filter_map(id).take(RUNS_MAX).collect()
}

fn stamp(dir: &RunDir) -> RunFileStamps {
    let of = |file: Metadata| Some((file.modified().ok()?, file.len()));
    [dir.info(), dir.verdict()].map(|path| fs::metadata(path).ok().and_then(of))
}

fn read_run(id: &RunId, dir: &RunDir) -> RunOverview {
    let info: Option<PartialRunInfo> = read(&dir.info());
    let verdict: Option<PartialVerdict> = read(&dir.verdict());
    let is_on = verdict.is_none() && leftovers::is_on(dir);
    let mut info = info.unwrap_or_default();
    for text in [
        &mut info.suite,
        &mut info.plan,
        &mut info.target,
        &mut info.workload,
        &mut info.started,
    ] {
        shorten(text);
    }
    info.faults.truncate(100);
    info.faults.iter_mut().for_each(shorten);
    let mut verdict = verdict.unwrap_or_default();
    shorten(&mut verdict.reason);
    shorten(&mut verdict.claim);
    RunOverview {
        id: id.clone(),
        class: info.class,
        is_on,
        info,
        verdict,
    }
}

fn shorten(text: &mut String) {
    if text.len() > TEXT_MAX {
        *text = clip(text, TEXT_MAX).into_owned();
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    if fs::metadata(path).ok()?.len() > BYTES_MAX {
        return None;
    }
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(out: &Path, suite: &str, name: &str, class: &str, started: &str) -> PathBuf {
        let dir = out.join(suite).join(name);
        fs::create_dir_all(&dir).unwrap();
        let info =
            serde_json::json!({"class": class, "suite": suite, "plan": "p", "started": started});
        fs::write(dir.join("run.json"), info.to_string()).unwrap();
        dir
    }

    #[test]
    fn runs_come_newest_first_and_are_read_again_when_they_change() {
        let out = tempfile::tempdir().unwrap();
        let old = put(out.path(), "b", "1", "pass", "2026-01-01T00:00:00Z");
        put(out.path(), "a", "2", "violation", "2026-01-02T00:00:00Z");
        fs::create_dir(out.path().join("a/not-a-run")).unwrap();
        let shelf = RunCache::of(out.path().canonicalize().unwrap());
        let seen = |shelf: &RunCache| -> Vec<_> {
            let runs = shelf.runs();
            runs.iter()
                .map(|run| (run.id.name.clone(), run.class_name()))
                .collect()
        };
        assert_eq!(
            seen(&shelf),
            [("2".into(), "violation"), ("1".into(), "pass")]
        );
        let again = shelf.runs();
        assert!(
            Arc::ptr_eq(&again[0], &shelf.runs()[0]),
            "nothing was read twice"
        );
        fs::write(
            old.join("verdict.json"),
            r#"{"reason":"stale-read","verdicts":[]}"#,
        )
        .unwrap();
        assert_eq!(shelf.runs()[1].verdict.reason, "stale-read");
        fs::write(old.join("run.json"), "{").unwrap();
        assert_eq!(shelf.runs()[1].class_name(), "unreadable");
    }

    #[test]
    fn nothing_outside_is_found() {
        let out = tempfile::tempdir().unwrap();
        let below = out.path().join("below");
        put(&below, "a", "1", "pass", "");
        put(out.path(), "secret", "1", "pass", "");
        std::os::unix::fs::symlink(out.path().join("secret"), below.join("link")).unwrap();
        let shelf = RunCache::of(below.canonicalize().unwrap());
        let find = |suite: &str, name: &str| {
            let id = RunId {
                suite: suite.into(),
                name: name.into(),
            };
            shelf.find(&id).is_some()
        };
        assert!(find("a", "1"));
        for (suite, name) in [
            ("..", "secret"),
            ("../secret", "1"),
            ("link", "1"),
            ("a", ".."),
            ("a", ""),
            ("", "a"),
            ("a/1", "."),
            ("/etc", "x"),
            ("a", "1\0"),
        ] {
            assert!(!find(suite, name), "{suite:?}/{name:?}");
        }
    }
}
