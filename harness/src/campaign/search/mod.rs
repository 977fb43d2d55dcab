//! Searches for a failing run: each run learns from the earlier ones.
//!
//! A run is known by its behaviours: which node was hit during which other faults, who
//! led afterwards, what nodes printed, and what assertions in them say. Its faults are
//! chosen as the suite says, or varied. Runs that showed new behaviours are varied further, and the
//! strategy that finds more of them is used more often.

mod asserted;
mod behaviour;
mod faults;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use tempfile::NamedTempFile;
use tokio::sync::watch;
use tribunal_nemesis::schedule::{NemesisPlan, ScheduleStep};
use tribunal_results::run::RunDir;
use tribunal_results::{Nanos, NodeId};

use self::faults::ForkPoint;
use super::known::tickets_alone;
use super::pool::{self, PoolControl, RunOutput, run_tribunal};
use super::prove::{TrialOutcome, trial_outcome};
use super::replay::ReplayCase;
use super::shrink;
use crate::judge::child;
use crate::program::clock::RunClock;
use crate::run::directory;
use crate::suite::known::KnownIssue;
use crate::suite::plan::{Plan, node_names};

pub use self::behaviour::BehaviourCoverage;

/// In the output directory; holds the suites of the current runs.
const FOLDER: &str = "searches";
/// Share of runs whose faults are chosen as the suite says.
const AS_WRITTEN: f64 = 0.25;
/// Probability that a tactic reuses parts of one that showed new behaviours.
const FURTHER: f64 = 0.5;
/// The most runs that are kept as a basis for others.
const KEPT_MAX: usize = 100;
/// After this many runs in a row without a verdict, the search fails.
const BROKEN_MAX: u64 = 3;

#[derive(Clone, Debug)]
pub struct SearchOptions {
    /// They are run in turn.
    pub plans: Vec<Plan>,
    /// After this time no run is started.
    pub lasts: Duration,
    pub jobs: usize,
    pub seed: u64,
    /// The search continues after these violations.
    pub known: Vec<KnownIssue>,
    pub out: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SearchStrategy {
    AsWritten,
    Tactic,
    Schedule,
    Fork,
}

#[derive(Debug)]
struct SearchCandidate {
    plan: Plan,
    way: SearchStrategy,
    words: String,
    /// The suite of this run. The file is removed with this value, unless it is kept.
    file: NamedTempFile,
}

#[derive(Clone, Debug)]
pub struct SearchTrial {
    pub name: String,
    pub seed: u64,
    /// How its faults were chosen, in words.
    pub faults: String,
    pub came: TrialOutcome,
    /// Behaviours that no earlier run showed.
    pub new: Vec<String>,
    /// `None` if there is no verdict.
    pub told: Option<RunOutput>,
}

impl SearchTrial {
    pub const fn is_found(&self) -> bool {
        matches!(
            self.came,
            TrialOutcome::Found { .. } | TrialOutcome::Other(_)
        )
    }
}

struct NovelRun {
    /// The index of its plan in the suite.
    place: usize,
    plan: Plan,
    steps: Vec<ScheduleStep>,
    /// The number of new behaviours, and when they were first seen, as far as that is known.
    new: usize,
    moments: Vec<(String, Nanos)>,
}

struct SearchState<'a> {
    ask: &'a SearchOptions,
    folder: PathBuf,
    /// Directories that contain runs.
    places: BTreeSet<PathBuf>,
    rng: Pcg64Mcg,
    begun: usize,
    kept: Vec<NovelRun>,
    /// For each plan, the instant from which runs continue at present.
    branches: BTreeMap<usize, ForkPoint>,
    /// For each strategy, how many runs it had, and how many new behaviours they showed.
    ways: BTreeMap<SearchStrategy, (u64, u64)>,
    covered: BehaviourCoverage,
    broken: u64,
}

impl SearchOptions {
    /// Searches, and reports each run when it ends. After a failure, or when `stop` turns true, the
    /// others are asked to end. Fails if too many runs have no verdict.
    pub async fn run(
        &self,
        stop: &watch::Receiver<bool>,
        mut tell: impl FnMut(&SearchTrial, &BehaviourCoverage),
    ) -> anyhow::Result<BehaviourCoverage> {
        let folder = self.out.join(FOLDER);
        std::fs::create_dir_all(&folder)
            .with_context(|| format!("cannot make {}", folder.display()))?;
        let search = RefCell::new(SearchState {
            ask: self,
            folder: folder.clone(),
            places: BTreeSet::new(),
            rng: Pcg64Mcg::seed_from_u64(self.seed),
            begun: 0,
            kept: Vec::new(),
            branches: BTreeMap::new(),
            ways: BTreeMap::new(),
            covered: BehaviourCoverage::default(),
            broken: 0,
        });
        let mut failed = None;
        let cannot = RefCell::new(None);
        let (end, ending) = watch::channel(false);
        let clock = RunClock::start();
        let in_time = || Duration::from_nanos(clock.now()) < self.lasts;
        let runs = std::iter::from_fn(|| {
            let next = in_time().then(|| search.borrow_mut().next())?;
            let next = next.map_err(|e| *cannot.borrow_mut() = Some(e)).ok()?;
            next.map(|next| run_candidate(next, self.out.clone(), ending.clone()))
        });
        let told = |ran: Result<(SearchCandidate, Result<RunOutput, String>), String>| {
            // A panic was printed where it happened.
            let Ok((candidate, told)) = ran else {
                return PoolControl::End;
            };
            let mut search = search.borrow_mut();
            let tried = search.learn(candidate, told);
            if let (TrialOutcome::Broken(_), true) = (&tried.came, *ending.borrow()) {
                // It was asked to end.
                let directory = tried.told.map(|told| told.directory);
                let _gone = directory.map(std::fs::remove_dir_all);
                return PoolControl::Finish;
            }
            tell(&tried, &search.covered);
            if let (TrialOutcome::Broken(why), BROKEN_MAX..) = (&tried.came, search.broken) {
                let last =
                    format!("{BROKEN_MAX} runs in a row had no verdict; the last one: {why}");
                failed = Some(anyhow!(last));
            }
            if failed.is_some() || tried.is_found() {
                end.send_replace(true);
            }
            PoolControl::Begin
        };
        tokio::select! {
            () = pool::run(runs, self.jobs, &ending, told) => {}
            () = pool::pass_on(stop.clone(), &end) => {}
        }
        let search = search.into_inner();
        // The folder stays if it has the suite of a run that failed.
        let _stays = std::fs::remove_dir(&folder);
        search
            .places
            .iter()
            .for_each(|place| directory::tidy(place));
        match failed.or(cannot.into_inner()) {
            Some(error) => Err(error),
            None => Ok(search.covered),
        }
    }
}

async fn run_candidate(
    candidate: SearchCandidate,
    out: PathBuf,
    stop: watch::Receiver<bool>,
) -> (SearchCandidate, Result<RunOutput, String>) {
    let file = candidate.file.path();
    if let Err(e) = shrink::write(file, &candidate.plan) {
        return (candidate, Err(format!("{e:#}")));
    }
    let args: [OsString; 3] = ["run".into(), file.into(), "--fail-fast".into()];
    let told = run_tribunal(args, &out, Some(stop)).await;
    (candidate, told)
}

impl SearchState<'_> {
    /// The next run; `None` if there are no plans.
    fn next(&mut self) -> anyhow::Result<Option<SearchCandidate>> {
        let place = self.begun % self.ask.plans.len().max(1);
        let Some(written) = self.ask.plans.get(place) else {
            return Ok(None);
        };
        // The first run of each plan has the faults of the suite.
        let is_first = self.begun < self.ask.plans.len();
        self.begun += 1;
        let (way, plan, words) = match self.continue_fork(place) {
            Some((plan, words)) => (SearchStrategy::Fork, plan, words),
            None => self.plan_run(place, written, is_first),
        };
        let file = tempfile::Builder::new()
            .prefix(&format!("{}-", plan.seed))
            .suffix(".yaml")
            .tempfile_in(&self.folder)
            .with_context(|| format!("cannot write to {}", self.folder.display()))?;
        Ok(Some(SearchCandidate {
            plan,
            way,
            words,
            file,
        }))
    }

    /// A new run, or the first one that continues from an instant of an earlier run.
    fn plan_run(
        &mut self,
        place: usize,
        written: &Plan,
        is_first: bool,
    ) -> (SearchStrategy, Plan, String) {
        let mut way = match is_first {
            true => SearchStrategy::AsWritten,
            false => self.choose_strategy(place, written),
        };
        if way == SearchStrategy::Fork {
            if let Some((plan, words)) = self.begin_fork(place) {
                return (way, plan, words);
            }
            way = SearchStrategy::AsWritten;
        }
        let mut plan = written.clone();
        plan.seed = u64::from(self.rng.random::<u32>());
        if way != SearchStrategy::AsWritten || plan.deterministic.is_some() {
            // A fault may find no node to hit, such as a leader, and the search measures its
            // coverage instead. Runs can only be forked if their plan is that of their past.
            plan.evidence.faults_of_each = 0;
        }
        let nodes = node_names(written).into_iter().map(NodeId::from);
        let nodes = Vec::from_iter(nodes);
        let words = match way {
            SearchStrategy::Tactic => {
                plan.nemesis = self.vary_tactic(place, written, &nodes);
                faults::describe_tactic(&plan.nemesis)
            }
            SearchStrategy::Schedule => {
                let steps = self.vary_schedule(place, &nodes);
                let words = format!("{} faults, changed from an earlier run", steps.len());
                plan.nemesis = NemesisPlan {
                    schedule: steps,
                    ..NemesisPlan::default()
                };
                words
            }
            SearchStrategy::AsWritten | SearchStrategy::Fork => "as the suite says".to_owned(),
        };
        (way, plan, words)
    }

    /// Chooses a strategy. Those that showed more new behaviours per run are more likely.
    fn choose_strategy(&mut self, place: usize, written: &Plan) -> SearchStrategy {
        if self.rng.random_bool(AS_WRITTEN) {
            return SearchStrategy::AsWritten;
        }
        let kept = || self.kept.iter().filter(|kept| kept.place == place);
        let has_faults = !written.nemesis.faults.is_empty();
        let has_steps = kept().any(|kept| !kept.steps.is_empty());
        let runs = |way| self.ways.get(&way).map_or(0, |(runs, _)| *runs);
        let others = runs(SearchStrategy::AsWritten)
            + runs(SearchStrategy::Tactic)
            + runs(SearchStrategy::Schedule);
        // Forked runs share the past of earlier ones, so at most half of all runs are forked.
        let is_forked = written.deterministic.is_some()
            && runs(SearchStrategy::Fork) <= others
            && !self.rare(place).is_empty();
        let ways = [
            (SearchStrategy::Tactic, has_faults),
            (SearchStrategy::Schedule, has_steps),
            (SearchStrategy::Fork, is_forked),
        ];
        let ways = Vec::from_iter(ways.into_iter().filter(|(_, is_open)| *is_open));
        let shows = |(way, _): &(SearchStrategy, bool)| {
            let (runs, new) = self.ways.get(way).copied().unwrap_or_default();
            (new + 1) as f64 / (runs + 1) as f64
        };
        // There is no choice without faults, or before the first runs have ended.
        let chosen = ways.choose_weighted(&mut self.rng, shows);
        chosen.map_or(SearchStrategy::AsWritten, |(way, _)| *way)
    }

    /// When runs of a plan showed behaviours that no other run did.
    fn rare(&self, place: usize) -> Vec<(&Plan, Nanos)> {
        let kept = self.kept.iter().filter(|kept| kept.place == place);
        let moments = kept.flat_map(|kept| {
            let rare = kept
                .moments
                .iter()
                .filter(|(it, _)| self.covered.is_rare(it));
            rare.map(|(_, time)| (&kept.plan, *time))
        });
        moments.collect()
    }

    /// Chooses an instant of an earlier run, and returns the first run that continues from it.
    fn begin_fork(&mut self, place: usize) -> Option<(Plan, String)> {
        let nth = self.rng.random::<u64>() as usize;
        let rare = self.rare(place);
        let (plan, moment) = *rare.get(nth.checked_rem(rare.len())?)?;
        let branch = ForkPoint::before(plan.clone(), moment, &mut self.rng)?;
        self.branches.insert(place, branch);
        self.continue_fork(place)
    }

    fn continue_fork(&mut self, place: usize) -> Option<(Plan, String)> {
        let written = self.ask.plans.get(place)?;
        let branch = self.branches.get_mut(&place)?;
        branch.next(written, &mut self.rng)
    }

    /// A run of the plan that showed new behaviours; more of them make it more likely.
    fn choose_novel_run(&mut self, place: usize) -> Option<&NovelRun> {
        let of_plan: Vec<&NovelRun> = self.kept.iter().filter(|it| it.place == place).collect();
        let chosen = of_plan.choose_weighted(&mut self.rng, |kept| kept.new as f64);
        chosen.ok().copied()
    }

    fn vary_tactic(&mut self, place: usize, written: &Plan, nodes: &[NodeId]) -> NemesisPlan {
        let time = written.time.0;
        let mut drawn = faults::draw_tactic(&written.nemesis, nodes, time, &mut self.rng);
        if self.rng.random_bool(FURTHER)
            && let Some(kept) = self
                .choose_novel_run(place)
                .map(|kept| kept.plan.nemesis.clone())
            && !kept.faults.is_empty()
        {
            // Keep its times with other faults, or its faults at other times.
            match self.rng.random_bool(0.5) {
                true => (drawn.quiet, drawn.hold) = (kept.quiet, kept.hold),
                false => drawn.faults = kept.faults,
            }
        }
        drawn
    }

    fn vary_schedule(&mut self, place: usize, nodes: &[NodeId]) -> Vec<ScheduleStep> {
        let mut steps = || self.choose_novel_run(place).map(|kept| kept.steps.clone());
        let (one, other) = (steps().unwrap_or_default(), steps().unwrap_or_default());
        faults::change_schedule(&one, &other, nodes, &mut self.rng)
    }

    /// Learns from a run, and removes its directory if it passed.
    fn learn(
        &mut self,
        candidate: SearchCandidate,
        told: Result<RunOutput, String>,
    ) -> SearchTrial {
        let SearchCandidate {
            plan,
            way,
            words,
            file,
        } = candidate;
        let mut tried = SearchTrial {
            name: plan.name.clone(),
            seed: plan.seed,
            faults: words,
            came: match &told {
                Ok(told) => trial_outcome(told),
                Err(why) => TrialOutcome::Broken(why.clone()),
            },
            new: Vec::new(),
            told: told.ok(),
        };
        if let Some(told) = &tried.told {
            self.places
                .extend(told.directory.parent().map(Path::to_owned));
            let tickets = tickets_alone(&self.ask.known, &told.run, &told.verdict);
            if !tickets.is_empty() {
                tried.came = TrialOutcome::Nothing;
            }
            match self.record_behaviours(&told.directory, &plan, way) {
                Ok(new) => tried.new = new,
                // Its verdict stands.
                Err(e) => tracing::warn!("cannot learn from {}: {e:#}", told.directory.display()),
            }
        }
        self.broken = match tried.came {
            TrialOutcome::Broken(_) => self.broken + 1,
            _ => 0,
        };
        // A directory that cannot be removed is no reason to stop.
        if let (TrialOutcome::Nothing, Some(told)) = (&tried.came, &tried.told) {
            let _kept = std::fs::remove_dir_all(&told.directory);
        }
        if tried.is_found() {
            let _path = file.keep();
        }
        tried
    }

    /// Adds the behaviours of a run, and returns the new ones.
    fn record_behaviours(
        &mut self,
        directory: &Path,
        plan: &Plan,
        way: SearchStrategy,
    ) -> anyhow::Result<Vec<String>> {
        let dir = RunDir::at(directory);
        let history = child::history(&dir.history())?.history;
        let nodes: Vec<NodeId> = node_names(plan).into_iter().map(NodeId::from).collect();
        let shown = behaviour::read_behaviours(&dir, &history, &nodes);
        let new = self.covered.add(&shown);
        let (runs, most) = self.ways.entry(way).or_default();
        *runs += 1;
        *most += new.len() as u64;
        if !new.is_empty() {
            let place = self.ask.plans.iter().position(|it| it.name == plan.name);
            self.kept.push(NovelRun {
                place: place.unwrap_or_default(),
                plan: plan.clone(),
                moments: faults::first_seen(&history, &shown, &new),
                steps: ReplayCase::read(dir, plan.clone())?.executed,
                new: new.len(),
            });
            // Nearly everything is new in the first runs, so they are the first to be dropped.
            if self.kept.len() > KEPT_MAX {
                self.kept.remove(0);
            }
        }
        Ok(new)
    }
}
