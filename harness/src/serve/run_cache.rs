//! Caches the runs below a directory, and rereads one only when its files have changed.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, Metadata};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tribunal_results::ResultClass;
use tribunal_results::Verdict;
use tribunal_results::report::text::{clip, sign};
use tribunal_results::run::RunDir;
use tribunal_results::text::summarize_output;
use tribunal_results::verdict::gap::{Gap, list_gaps};
use tribunal_results::verdict::{OutcomeCounts, RecoveryTimes};
use tribunal_targets::custom::http::fill::percent_encode;

use crate::campaign::fix_verdict::FixVerdict;
use crate::program::lock;
use crate::record;
use crate::run::leftovers;

pub(super) const RUNS_MAX: usize = 100_000;
/// Maximum size of a `run.json` or `verdict.json` that is read, in bytes.
pub(super) const BYTES_MAX: u64 = 16 << 20;
/// The folder with the reports of searches, and the suites of their runs.
pub(super) const SEARCHES: &str = "searches";
/// Maximum length of a cached text, in characters.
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
        format!(
            "{}/{}",
            percent_encode(&self.suite),
            percent_encode(&self.name)
        )
    }
}

/// The summary of a run that lists, trends and comparisons show.
#[derive(Clone, Debug, Default)]
pub(super) struct RunOverview {
    pub id: RunId,
    /// `None` if `run.json` cannot be read.
    pub class: Option<ResultClass>,
    pub is_on: bool,
    pub info: PartialRunInfo,
    /// Empty as long as there is no verdict.
    pub verdict: PartialVerdict,
    pub has_report: bool,
    /// Says how its failure has been proved fixed since.
    pub fix: Option<String>,
}

impl RunOverview {
    /// The class of a finished run, if it may count in a rate. A search deletes most runs that pass.
    pub(super) fn sampled_class(&self) -> Option<ResultClass> {
        let suite_folder = self
            .info
            .command
            .get(2)
            .and_then(|it| Path::new(it).parent());
        self.class
            .filter(|_| !self.is_on && !suite_folder.is_some_and(|it| it.ends_with(SEARCHES)))
    }

    /// The name and the address of the page that says most about it.
    pub(super) fn main_page(&self) -> (&'static str, String) {
        let (name, page) = match (self.is_on, self.has_report) {
            (true, _) => ("live", "/live"),
            (false, true) => ("report", "/file/report.html"),
            (false, false) => ("summary", ""),
        };
        (name, format!("/run/{}{page}", self.id.path()))
    }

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
        let phases = self.info.phases.iter().map(|(_, ms)| *ms);
        phases.filter(|ms| ms.is_finite() && *ms > 0.0).sum()
    }
}

/// Runs by suite and plan, the newest first.
pub(super) type RunsByTest<'a> = HashMap<(&'a str, &'a str), Vec<&'a Arc<RunOverview>>>;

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
    command: Vec<String>,
    /// When the run started, in UTC.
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
    #[serde(rename = "verdicts", deserialize_with = "deserialize_gaps")]
    pub gaps: Vec<Gap>,
}

/// Keeps only the gaps of the checkers' verdicts. A damaged verdict does not hide the run.
fn deserialize_gaps<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Gap>, D::Error> {
    const GAPS_MAX: usize = 100;
    let stored = serde_json::Value::deserialize(deserializer)?;
    let verdicts = Vec::<Verdict>::deserialize(stored).unwrap_or_default();
    let mut gaps = Vec::from_iter(list_gaps(&verdicts).map(|(_, gap)| gap).take(GAPS_MAX));
    gaps.iter_mut().for_each(|gap| truncate_text(&mut gap.text));
    Ok(gaps)
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct PartialEvidence {
    pub total: OutcomeCounts,
    /// How long nodes took to recover, by fault.
    pub recoveries: BTreeMap<String, RecoveryTimes>,
}

/// The modification time and length of each file from which an overview is made.
type RunFileStamps = [Option<(SystemTime, u64)>; 4];

struct CachedRun {
    stamp: RunFileStamps,
    run: Arc<RunOverview>,
}

#[derive(Default)]
struct CachedRuns {
    /// In the order of their directories.
    cached: Vec<CachedRun>,
    newest_first: Vec<Arc<RunOverview>>,
}

/// The runs of an output directory. Each is read again only if its files have changed.
pub(super) struct RunCache {
    out: PathBuf,
    state: Mutex<CachedRuns>,
}

impl RunCache {
    /// Creates an empty cache for the runs below `out`, which must be a canonical path.
    pub(super) fn new(out: PathBuf) -> Self {
        Self {
            out,
            state: Mutex::default(),
        }
    }

    pub(super) fn out_dir(&self) -> &Path {
        &self.out
    }

    /// Returns all runs, the newest first. Blocks while it rereads the runs whose files have changed.
    pub(super) fn refreshed_runs(&self) -> Vec<Arc<RunOverview>> {
        let mut state = lock(&self.state);
        let ids = list_run_ids(&self.out);
        // There can be many thousands of runs, so check their files in parallel.
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let chunk_size = ids.len().div_ceil(threads).max(1);
        let cached: Vec<CachedRun> = std::thread::scope(|scope| {
            let before = &state.cached;
            let parts: Vec<_> = ids
                .chunks(chunk_size)
                .map(|part| scope.spawn(move || self.reread_changed_runs(part, before)))
                .collect();
            let parts = parts.into_iter();
            parts
                .flat_map(|part| part.join().unwrap_or_default())
                .collect()
        });
        // Unchanged runs keep their `Arc`, so comparing pointers shows whether sorting is needed.
        let is_same = |(one, other): (&CachedRun, &CachedRun)| Arc::ptr_eq(&one.run, &other.run);
        let changed =
            cached.len() != state.cached.len() || !cached.iter().zip(&state.cached).all(is_same);
        state.cached = cached;
        if changed {
            let mut runs: Vec<_> = state
                .cached
                .iter()
                .map(|cached| Arc::clone(&cached.run))
                .collect();
            runs.sort_by(|a, b| (&b.info.started, &b.id).cmp(&(&a.info.started, &a.id)));
            state.newest_first = runs;
        }
        state.newest_first.clone()
    }

    pub(super) fn find_run(&self, id: &RunId) -> Option<(RunDir, Arc<RunOverview>)> {
        let dir = self.resolve_dir(id)?;
        let stamp = file_stamps(&dir);
        // A directory without `run.json` is not a run.
        stamp[0]?;
        Some((dir.clone(), Arc::new(read_run(id, &dir))))
    }

    /// Returns the directory of a run; `None` if `..` or a symbolic link would lead outside the
    /// output directory.
    fn resolve_dir(&self, id: &RunId) -> Option<RunDir> {
        if ![&id.suite, &id.name]
            .into_iter()
            .all(|name| is_plain_name(name))
        {
            return None;
        }
        let path = self.out.join(&id.suite).join(&id.name);
        let path = path.canonicalize().ok()?;
        path.starts_with(&self.out).then(|| RunDir::at(path))
    }

    /// Reads runs, and reuses those in `cached` that have not changed.
    fn reread_changed_runs(&self, ids: &[RunId], cached: &[CachedRun]) -> Vec<CachedRun> {
        let runs = ids.iter().filter_map(|id| {
            let dir = RunDir::at(self.out.join(&id.suite).join(&id.name));
            let stamp = file_stamps(&dir);
            stamp[0]?;
            let at = cached.binary_search_by(|cached| cached.run.id.cmp(id)).ok();
            let run = match at.and_then(|at| cached.get(at)) {
                // A run can end without changing these files, so active runs are always reread.
                Some(cached) if cached.stamp == stamp && !cached.run.is_on => {
                    Arc::clone(&cached.run)
                }
                _ => Arc::new(read_run(id, &dir)),
            };
            Some(CachedRun { stamp, run })
        });
        runs.collect()
    }
}

/// Whether `name` is a single path component, which cannot refer to anything outside its directory.
pub(super) fn is_plain_name(name: &str) -> bool {
    let mut parts = Path::new(name).components();
    matches!(parts.next(), Some(Component::Normal(part)) if part.to_str() == Some(name))
        && parts.next().is_none()
        && !name.contains('\0')
}

/// All run directories in order, without links such as `latest`.
fn list_run_ids(out: &Path) -> Vec<RunId> {
    let suites = leftovers::list_subdirectories(out).into_iter();
    let runs = suites.flat_map(|suite| leftovers::list_subdirectories(&suite));
    let name = |path: &Path| Some(path.file_name()?.to_str()?.to_owned());
    let id = |run: PathBuf| {
        let (suite, name) = (name(run.parent()?)?, name(&run)?);
        Some(RunId { suite, name })
    };
    runs.filter_map(id).take(RUNS_MAX).collect()
}

fn file_stamps(dir: &RunDir) -> RunFileStamps {
    let stamp_of = |file: Metadata| Some((file.modified().ok()?, file.len()));
    [
        dir.info(),
        dir.verdict(),
        dir.report(),
        record::fix_file(dir),
    ]
    .map(|path| fs::metadata(path).ok().and_then(stamp_of))
}

fn read_run(id: &RunId, dir: &RunDir) -> RunOverview {
    let info: Option<PartialRunInfo> = read_json(&dir.info());
    let verdict: Option<PartialVerdict> = read_json(&dir.verdict());
    let is_on = verdict.is_none() && leftovers::is_on(dir);
    let mut info = info.unwrap_or_default();
    for text in [
        &mut info.suite,
        &mut info.plan,
        &mut info.target,
        &mut info.workload,
        &mut info.started,
    ] {
        truncate_text(text);
    }
    info.command.truncate(3);
    info.faults.truncate(100);
    info.faults.iter_mut().for_each(truncate_text);
    let mut verdict = verdict.unwrap_or_default();
    truncate_text(&mut verdict.reason);
    verdict.claim = summarize_output(&verdict.claim);
    truncate_text(&mut verdict.claim);
    RunOverview {
        id: id.clone(),
        class: info.class,
        is_on,
        info,
        verdict,
        has_report: dir.report().exists(),
        fix: read_json(&record::fix_file(dir))
            .map(|fix: FixVerdict| clip(&fix.describe(), TEXT_MAX).into_owned()),
    }
}

fn truncate_text(text: &mut String) {
    if text.len() > TEXT_MAX {
        *text = clip(text, TEXT_MAX).into_owned();
    }
}

pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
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
        let run_cache = RunCache::new(out.path().canonicalize().unwrap());
        let seen = |run_cache: &RunCache| -> Vec<_> {
            let runs = run_cache.refreshed_runs();
            runs.iter()
                .map(|run| (run.id.name.clone(), run.class_name()))
                .collect()
        };
        assert_eq!(
            seen(&run_cache),
            [("2".into(), "violation"), ("1".into(), "pass")]
        );
        let again = run_cache.refreshed_runs();
        assert!(
            Arc::ptr_eq(&again[0], &run_cache.refreshed_runs()[0]),
            "nothing was read twice"
        );
        fs::write(
            old.join("verdict.json"),
            r#"{"reason":"stale-read","verdicts":[]}"#,
        )
        .unwrap();
        assert_eq!(run_cache.refreshed_runs()[1].verdict.reason, "stale-read");
        fs::write(old.join("run.json"), "{").unwrap();
        assert_eq!(run_cache.refreshed_runs()[1].class_name(), "unreadable");
    }

    #[test]
    fn nothing_outside_is_found() {
        let out = tempfile::tempdir().unwrap();
        let below = out.path().join("below");
        put(&below, "a", "1", "pass", "");
        put(out.path(), "secret", "1", "pass", "");
        std::os::unix::fs::symlink(out.path().join("secret"), below.join("link")).unwrap();
        let run_cache = RunCache::new(below.canonicalize().unwrap());
        let find = |suite: &str, name: &str| {
            let id = RunId {
                suite: suite.into(),
                name: name.into(),
            };
            run_cache.find_run(&id).is_some()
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
