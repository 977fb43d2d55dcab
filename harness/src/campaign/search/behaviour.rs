//! Extracts the *behaviours* of a run, and tracks their coverage over a search.
//!
//! A behaviour is a short description of something that the system did. It names no node, so that runs can
//! be compared, and no fault, since the search has chosen those itself.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use tribunal_results::history::fault::NodeEvent;
use tribunal_results::history::timeline::{LeaderClaims, Term};
use tribunal_results::run::RunDir;
use tribunal_results::{Call, History, Nanos, NodeId, NodeState, Outcome};

use super::assertions;
use super::points::SearchPoints;
use crate::record::logs::reduce_line;

/// Maximum number of distinct log patterns per run.
const LINES_MAX: usize = 200;
/// Number of leading words of a log line that form its pattern. The rest of the line is ignored.
const WORDS_MAX: usize = 6;
/// Maximum number of bytes read from each output file of a node.
const OUTPUT_MAX: u64 = 4 << 20;
/// A log pattern repeats unusually if one node prints it at least this often,
const REPEATS_MIN: u64 = 50;
/// and this many times as often as in any earlier run,
const REPEAT_FACTOR: f64 = 5.0;
/// of which there are at least this many.
const EARLIER_RUNS_MIN: u64 = 5;
/// Maximum number of log patterns whose counts are remembered for a plan.
const PATTERNS_MAX: usize = 10_000;
/// Maximum number of passing runs that are kept for their logs.
const KEPT_RUNS_MAX: usize = 10;

/// For each log pattern, the most times that one node printed it.
type LogCounts = BTreeMap<String, u64>;

enum BehaviourEvent<'a> {
    /// With whether another node still leads.
    Election(&'a Term, bool),
    Resignation,
    Node(&'a NodeEvent),
    Done(&'a Call),
}

#[derive(Default)]
struct BehaviourTracker<'a> {
    former_leaders: BTreeSet<&'a NodeId>,
    starts: BTreeMap<&'a NodeId, Nanos>,
    seen: Behaviours,
}

/// The behaviours of a run, each with the time of its first occurrence, if that is known.
pub(super) type Behaviours = BTreeMap<String, Option<Nanos>>;

pub(super) fn read_behaviours(dir: &RunDir, history: &History, lines: &LogCounts) -> Behaviours {
    let claims = LeaderClaims::of(history);
    let mut tracker = BehaviourTracker::default();
    for (time, event) in sorted_events(history, &claims) {
        tracker.observe_event(time, &event);
    }
    let mut seen = tracker.seen;
    seen.extend(
        lines
            .keys()
            .take(LINES_MAX)
            .map(|line| (line.clone(), None)),
    );
    seen.extend(assertions::read_behaviours(dir));
    seen
}

fn sorted_events<'a>(
    history: &'a History,
    claims: &'a LeaderClaims,
) -> Vec<(Nanos, BehaviourEvent<'a>)> {
    let mut events = Vec::new();
    for term in &claims.terms {
        let has_rival = claims.at(term.from).next() != Some(term);
        events.push((term.from, BehaviourEvent::Election(term, has_rival)));
        events.extend(term.to.map(|to| (to, BehaviourEvent::Resignation)));
    }
    let nodes = history.node_events().iter();
    events.extend(nodes.map(|(at, event)| (*at, BehaviourEvent::Node(event))));
    let ends = history.calls().iter();
    events.extend(
        ends.filter_map(|call| Some((call.completed.as_ref()?.time, BehaviourEvent::Done(call)))),
    );
    events.sort_by_key(|(at, _)| *at);
    events
}

impl<'a> BehaviourTracker<'a> {
    fn observe_event(&mut self, time: Nanos, moment: &BehaviourEvent<'a>) {
        let behaviour = match moment {
            BehaviourEvent::Election(term, has_rival) => {
                let is_new = self.former_leaders.insert(&term.node);
                let role = if is_new { "a node" } else { "a former leader" };
                let beside = if *has_rival {
                    " while another leads"
                } else {
                    ""
                };
                Some(format!("{role} becomes leader{beside}"))
            }
            BehaviourEvent::Resignation => Some("a leader steps down".into()),
            BehaviourEvent::Node(event) => self.observe_node(time, event),
            BehaviourEvent::Done(call) => {
                let kind = call.operation.kind().name();
                let end = match call.outcome {
                    Outcome::Ok(_) => "succeeds",
                    Outcome::Fail(_) => "fails",
                    _ => "has an unknown outcome",
                };
                Some(format!("{kind} {end}"))
            }
        };
        if let Some(behaviour) = behaviour {
            self.seen.entry(behaviour).or_insert(Some(time));
        }
    }

    fn observe_node(&mut self, time: Nanos, event: &'a NodeEvent) -> Option<String> {
        match event.state {
            NodeState::Starting => {
                self.starts.insert(&event.node, time);
                None
            }
            NodeState::Ready => {
                let startup_ms = time.saturating_sub(self.starts.remove(&event.node)?) / 1_000_000;
                // Rounded up to a power of four, since times vary from run to run.
                let bound = 4_u64.pow(startup_ms.max(1).ilog(4) + 1);
                Some(format!("a node is ready within {bound} ms"))
            }
            NodeState::Died => Some("a node exits unexpectedly".into()),
            _ => None,
        }
    }
}

pub(super) fn count_log_patterns(dir: &RunDir, nodes: &[NodeId]) -> LogCounts {
    let mut counts = LogCounts::new();
    for (pattern, count) in nodes.iter().flat_map(|node| read_log_patterns(dir, node)) {
        let highest = counts.entry(pattern).or_default();
        *highest = count.max(*highest);
    }
    counts
}

fn read_log_patterns(dir: &RunDir, node: &NodeId) -> LogCounts {
    let mut patterns = LogCounts::new();
    for name in ["stderr", "stdout"] {
        let Ok(file) = std::fs::File::open(dir.node(node).join(name)) else {
            continue;
        };
        let output = BufReader::new(std::io::Read::take(file, OUTPUT_MAX));
        for line in output.split(b'\n').map_while(Result::ok) {
            if let Some(pattern) = log_pattern(&String::from_utf8_lossy(&line))
                && (patterns.len() < LINES_MAX || patterns.contains_key(&pattern))
            {
                *patterns.entry(pattern).or_default() += 1;
            }
        }
    }
    patterns
}

fn log_pattern(line: &str) -> Option<String> {
    reduce_line(line, WORDS_MAX).map(|words| format!("a node prints \"{words}\""))
}

/// The maxima of the earlier runs of one plan.
#[derive(Clone, Debug, Default)]
struct LogNorm {
    runs: u64,
    /// Duration, operations and faults: a pattern may repeat in proportion to any of them.
    sizes: [u64; 3],
    counts: LogCounts,
}

impl LogNorm {
    /// Records a run, and returns a behaviour for each pattern that it repeats unusually.
    fn add_run(&mut self, counts: LogCounts, sizes: [u64; 3]) -> Vec<String> {
        let mut growth = 1.0_f64;
        for (largest, size) in self.sizes.iter_mut().zip(sizes) {
            growth = growth.max(size as f64 / (*largest).max(1) as f64);
            *largest = size.max(*largest);
        }
        let mut behaviours = Vec::new();
        for (pattern, count) in counts {
            let highest = match self.counts.get(&pattern) {
                Some(highest) => *highest,
                None if self.counts.len() < PATTERNS_MAX => 1,
                None => continue,
            };
            let is_unusual =
                count >= REPEATS_MIN && count as f64 >= REPEAT_FACTOR * growth * highest as f64;
            if is_unusual && self.runs >= EARLIER_RUNS_MIN {
                // Rounded down, so that the searches of a corpus use the same words.
                behaviours.push(format!(
                    "{pattern} at least {} times",
                    4_u64.pow(count.ilog(4))
                ));
            }
            self.counts.insert(pattern, count.max(highest));
        }
        self.runs += 1;
        behaviours
    }
}

/// Finds the runs in which a log line repeats far more often than in others, which suggests a loop
/// that clients did not notice.
#[derive(Clone, Debug, Default)]
pub(super) struct LogRepeats {
    /// By the name of the plan.
    norms: BTreeMap<String, LogNorm>,
    /// The directory of the latest run and one of its behaviours, if it repeats a line unusually.
    latest: Option<(PathBuf, String)>,
    kept: VecDeque<(PathBuf, String)>,
}

impl LogRepeats {
    /// Records a run of the plan with this name, and returns its unusual repetitions.
    pub(super) fn add_run(
        &mut self,
        plan: &str,
        dir: &RunDir,
        history: &History,
        counts: LogCounts,
    ) -> Behaviours {
        let sizes = [
            history.end().map_or(0, |end| end.time),
            history.calls().len() as u64,
            history.fault_spans().len() as u64,
        ];
        let norm = self.norms.entry(plan.to_owned()).or_default();
        let behaviours = norm.add_run(counts, sizes);
        self.latest = behaviours
            .first()
            .map(|first| (dir.path().to_owned(), first.clone()));
        behaviours
            .into_iter()
            .map(|behaviour| (behaviour, None))
            .collect()
    }

    /// Removes the directory of the latest run, unless it repeats a line unusually.
    pub(super) fn remove_unless_unusual(&mut self, directory: &Path) -> std::io::Result<()> {
        let Some((path, behaviour)) = self.latest.take().filter(|(path, _)| path == directory)
        else {
            return std::fs::remove_dir_all(directory);
        };
        self.kept.push_back((path, behaviour));
        // The oldest run was compared with the fewest others.
        if self.kept.len() > KEPT_RUNS_MAX
            && let Some((oldest, _)) = self.kept.pop_front()
        {
            std::fs::remove_dir_all(oldest)?;
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BehaviourCoverage {
    pub(super) repeats: LogRepeats,
    runs: u64,
    /// For each behaviour: the number of the first run that showed it, and whether any later run
    /// showed it, too.
    seen: BTreeMap<String, (u64, bool)>,
    pub(crate) points: SearchPoints,
}

impl BehaviourCoverage {
    /// Records the behaviours of a run, and returns those that no earlier run showed.
    pub(super) fn add_run(&mut self, shown: &Behaviours) -> Vec<String> {
        let run = self.runs;
        self.runs += 1;
        let mut new = Vec::new();
        for behaviour in shown.keys() {
            match self.seen.get_mut(behaviour) {
                Some((_, again)) => *again = true,
                None => {
                    new.push(behaviour.clone());
                    self.seen.insert(behaviour.clone(), (run, false));
                }
            }
        }
        new
    }

    /// Records the behaviours of another search's run.
    pub(super) fn add_known(&mut self, behaviours: Vec<String>) {
        self.seen
            .extend(behaviours.into_iter().map(|it| (it, (0, true))));
    }

    /// The runs that passed, but repeat a line of their logs unusually often, each with that behaviour.
    pub(crate) fn unusual_runs(&self) -> Vec<(PathBuf, String)> {
        self.repeats.kept.iter().cloned().collect()
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.seen.keys().cloned().collect()
    }

    /// Whether exactly one run showed the behaviour.
    pub(super) fn is_rare(&self, behaviour: &str) -> bool {
        self.seen.get(behaviour).is_some_and(|(_, again)| !again)
    }

    pub(crate) const fn runs(&self) -> u64 {
        self.runs
    }

    /// Estimates the probability that the next run shows a new behaviour, with the Good-Turing
    /// estimator (Good, 1953).
    pub(crate) fn more(&self) -> f64 {
        // The estimate is the fraction of runs that showed a behaviour which no other run showed.
        let singletons = self.seen.values().filter(|(_, again)| !again);
        let singletons: BTreeSet<u64> = singletons.map(|(run, _)| *run).collect();
        match self.runs {
            0 => 1.0,
            runs => singletons.len() as f64 / runs as f64,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BehaviourCoverage, *};
    use tribunal_results::history::journal;

    const HISTORY: &str = r#"{"format":"tribunal-history","version":2,"nodes":["n1","n2","n3"]}
{"index":0,"time":1,"process":"nemesis","node":"n1","type":"info","f":"leader","value":{"leads":true}}
{"index":1,"time":2,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":2,"time":3,"process":0,"node":"n1","type":"ok","f":"read","key":1}
{"index":3,"time":4,"process":"nemesis","type":"invoke","f":"pause","value":{"id":0,"phase":"inject"}}
{"index":4,"time":5,"process":"nemesis","type":"info","f":"pause","value":{"id":0,"phase":"injected","nodes":["n1"]}}
{"index":5,"time":6,"process":"nemesis","node":"n2","type":"info","f":"leader","value":{"leads":true}}
{"index":6,"time":7,"process":"nemesis","type":"info","f":"kill","value":{"id":1,"phase":"injected","nodes":["n3"]}}
{"index":7,"time":8,"process":"nemesis","type":"info","f":"pause","value":{"id":0,"phase":"healed"}}
{"index":8,"time":9,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":9,"time":10,"process":0,"node":"n1","type":"fail","f":"read","key":1}
"#;

    #[test]
    fn behaviours_are_only_what_the_system_did() {
        let history = journal::read(HISTORY.as_bytes()).unwrap().history;
        let empty = tempfile::tempdir().unwrap();
        let seen = read_behaviours(&RunDir::at(empty.path()), &history, &LogCounts::new());
        let expected = [
            "a node becomes leader",
            "a node becomes leader while another leads",
            "read fails",
            "read succeeds",
        ];
        assert_eq!(Vec::from_iter(seen.keys()), expected);
        assert_eq!(seen["read succeeds"], Some(3));
    }

    #[test]
    fn log_patterns_ignore_words_with_digits() {
        let kind = |line| log_pattern(line).unwrap_or_default();
        let down = "a node prints \"link to is down\"";
        assert_eq!(kind("2026-12-21T09:25:20.286916Z link to n2 is down"), down);
        assert_eq!(kind("link to n3 is down"), down);
        assert_eq!(log_pattern("17 [3] --"), None);
    }

    #[test]
    fn a_repetition_is_unusual_unless_the_size_of_the_run_explains_it() {
        let counts = |count| LogCounts::from([("snapshot".to_owned(), count)]);
        let mut norm = LogNorm::default();
        assert!(norm.clone().add_run(counts(108), [1; 3]).is_empty());
        for _ in 0..EARLIER_RUNS_MIN {
            norm.add_run(counts(4), [10; 3]);
        }
        for (count, sizes) in [(40, [10; 3]), (108, [90, 10, 10]), (108, [10, 90, 10])] {
            assert!(norm.clone().add_run(counts(count), sizes).is_empty());
        }
        assert_eq!(
            norm.add_run(counts(108), [20, 1, 10]),
            ["snapshot at least 64 times"]
        );
        assert!(norm.add_run(counts(120), [10; 3]).is_empty());
    }

    #[test]
    fn only_the_latest_unusual_runs_are_kept() {
        let (folder, mut repeats) = (tempfile::tempdir().unwrap(), LogRepeats::default());
        let path_of = |run: usize| folder.path().join(run.to_string());
        for run in 1..=20 {
            let dir = RunDir::at(path_of(run));
            std::fs::create_dir_all(dir.node("n1")).unwrap();
            // Each run has a line of its own, except the last one.
            let line = format!("{}\n", "x".repeat(run.min(19)));
            std::fs::write(dir.node("n1").join("stderr"), line.repeat(60)).unwrap();
            let counts = count_log_patterns(&dir, &["n1".into()]);
            repeats.add_run("plan", &dir, &History::default(), counts);
            repeats.remove_unless_unusual(dir.path()).unwrap();
        }
        assert!(
            (1..=20)
                .filter(|run| path_of(*run).exists())
                .eq(20 - KEPT_RUNS_MAX..20)
        );
    }

    #[test]
    fn singleton_behaviours_estimate_the_unseen_share() {
        let mut covered = BehaviourCoverage::default();
        let mut add = |shown: &[&str]| {
            let shown = shown.iter().map(|it| ((*it).to_owned(), None)).collect();
            let new = covered.add_run(&shown);
            (new, covered.more())
        };
        let owned = |names: &[&str]| Vec::from_iter(names.iter().map(|it| (*it).to_owned()));
        assert_eq!(add(&["a", "b"]), (owned(&["a", "b"]), 1.0));
        assert_eq!(add(&["a"]), (owned(&[]), 0.5));
        assert_eq!(add(&["a", "b"]), (owned(&[]), 0.0));
        assert_eq!(add(&["a", "c"]), (owned(&["c"]), 0.25));
        assert_eq!((covered.runs(), covered.seen.len()), (4, 3));
    }
}
