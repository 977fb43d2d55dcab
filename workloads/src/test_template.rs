//! The project's own tests: commands in a directory, in the layout of Antithesis' test templates.
//!
//! The names of the files say when each may run ([`TestCommandKind`]). One command that prepares comes
//! before all others and before the first fault, and one that concludes after them. In between, the seed
//! chooses: either a single driver for the whole run, or many, beside each other where they allow it.
//! A `finally_` command concludes only a run in which every command completed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use serde::Deserialize;
use tribunal_results::operation::test_command::{TestCommand, TestCommandKind};
use tribunal_results::options::HumanDuration;
use tribunal_results::{Assumptions, Nanos, Operation, OperationKind, Outcome};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, FromFn, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng,
};
use crate::workload::{LoadSetting, TypedWorkload, WorkloadGenerators, WorkloadOptions};

/// How much longer than the run drivers may take: whoever ends by itself says more.
const DRIVERS_LONGER: Nanos = 2_000_000_000;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// How long a command may take.
    limit: HumanDuration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            limit: HumanDuration::millis(60_000),
        }
    }
}

impl WorkloadOptions for Options {}

impl Options {
    fn limit(&self) -> Nanos {
        u64::try_from(self.limit.0.as_nanos()).unwrap_or(Nanos::MAX)
    }
}

/// The workload.
pub struct TestTemplateWorkload;

impl TypedWorkload for TestTemplateWorkload {
    type Options = Options;

    const NAME: &'static str = "test-template";
    const ABOUT: &'static str =
        "the commands of the project's own tests, each of which must succeed";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &["test-commands"];
    const CROSS_OBSERVATIONS: u64 = 0;
    const OK_OPERATIONS: Option<u64> = Some(1);

    fn preparation(options: &Options, setting: &LoadSetting<'_>) -> Option<Box<dyn Generator>> {
        let first = choose(TestCommandKind::First, setting, |_| true)?;
        Some(Box::new(FromFn::list(vec![run(first, options.limit())])))
    }

    fn extra_finale_time(options: &Options) -> Nanos {
        options.limit()
    }

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let main = TestCommandGenerator::new(&options, setting);
        let last = |is_allowed: fn(&str) -> bool| {
            let command = choose(TestCommandKind::Last, setting, is_allowed);
            command.map(|command| run(command, options.limit()))
        };
        let skipped = choose(TestCommandKind::Last, setting, is_finally).map(|it| run(it, 0));
        let finale = LastCommandGenerator {
            after_completion: last(|_| true),
            eventually: last(|name| !is_finally(name)),
            skipped,
            load: Arc::clone(&main.progress),
            is_taken: false,
        };
        WorkloadGenerators {
            main: Box::new(main),
            finale: Box::new(finale),
        }
    }
}

fn is_finally(command: &str) -> bool {
    command.starts_with("finally_")
}

fn seed_of(setting: &LoadSetting<'_>) -> Seed {
    Seed::new(setting.seed).named("test-template")
}

fn run(command: &str, within: Nanos) -> Operation {
    let command = TestCommand {
        command: command.to_owned(),
        within_ms: within / 1_000_000,
    };
    command.operation()
}

/// Chooses one allowed command of a kind, if there is one.
fn choose<'a>(
    kind: TestCommandKind,
    setting: &'a LoadSetting<'_>,
    is_allowed: fn(&str) -> bool,
) -> Option<&'a str> {
    let all = setting.system.test_commands.iter().map(String::as_str);
    let all: Vec<&str> = all
        .filter(|it| TestCommandKind::of(it) == Some(kind) && is_allowed(it))
        .collect();
    all.choose(&mut seed_of(setting).named("one").draws())
        .copied()
}

/// What became of the commands of the load. A finale that is created again, without its load, finds
/// neither flag set.
#[derive(Default)]
struct LoadProgress {
    has_run: AtomicBool,
    is_interrupted: AtomicBool,
}

/// Runs one `eventually_` or `finally_` command. The latter may assume that no driver was killed
/// halfway.
struct LastCommandGenerator {
    after_completion: Option<Operation>,
    eventually: Option<Operation>,
    /// A `finally_` command without any time: the history then shows that it did not run.
    skipped: Option<Operation>,
    load: Arc<LoadProgress>,
    is_taken: bool,
}

impl Generator for LastCommandGenerator {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        let command = if self.load.is_interrupted.load(Ordering::Relaxed) {
            self.eventually.as_ref().or(self.skipped.as_ref())
        } else if self.load.has_run.load(Ordering::Relaxed) {
            self.after_completion.as_ref()
        } else {
            self.eventually.as_ref()
        };
        match command {
            Some(command) if !self.is_taken => view.propose(view.time, |_| command.clone()),
            _ => Offer::Exhausted,
        }
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {
        self.is_taken = true;
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, _: &Completion<'_>, _: &[u32]) {}
}

/// Runs drivers, and what may run at any time.
struct TestCommandGenerator {
    /// Those of this run.
    commands: Vec<(TestCommandKind, String)>,
    running: Vec<(usize, TestCommandKind)>,
    is_singleton_over: bool,
    progress: Arc<LoadProgress>,
    /// How much longer than the run a driver may take.
    overtime: Nanos,
    chance: TurnRng,
    limit: Nanos,
    time_limit: Nanos,
    /// When the load is over; known from the first command on.
    end: Option<Nanos>,
}

impl TestCommandGenerator {
    fn new(options: &Options, setting: &LoadSetting<'_>) -> Self {
        let all = setting.system.test_commands.iter();
        let all = all.filter_map(|name| Some((TestCommandKind::of(name)?, name.clone())));
        let all: Vec<_> = all.filter(|(kind, _)| kind.is_load()).collect();
        let (singletons, others): (Vec<_>, Vec<_>) = all
            .into_iter()
            .partition(|(kind, _)| *kind == TestCommandKind::SingletonDriver);
        let has_drivers = others
            .iter()
            .any(|(kind, _)| *kind != TestCommandKind::Anytime);
        // All other drivers together have the same chance as each singleton.
        let ways = singletons.len() + usize::from(has_drivers);
        let way = seed_of(setting)
            .named("way")
            .draws()
            .random_range(0..ways.max(1));
        let commands = match singletons.into_iter().nth(way) {
            Some(singleton) => {
                let beside = others.into_iter();
                let beside = beside.filter(|(kind, _)| *kind == TestCommandKind::Anytime);
                [singleton].into_iter().chain(beside).collect()
            }
            None => others,
        };
        Self {
            commands,
            running: Vec::new(),
            is_singleton_over: false,
            progress: Arc::default(),
            // To kill a driver would rule out the final check.
            overtime: match choose(TestCommandKind::Last, setting, is_finally) {
                Some(_) => options.limit(),
                None => DRIVERS_LONGER,
            },
            chance: TurnRng::new(seed_of(setting)),
            limit: options.limit(),
            time_limit: setting.time_limit,
            end: None,
        }
    }

    /// Whether a command of this kind can start beside those that run.
    fn may_start(&self, kind: TestCommandKind) -> bool {
        use TestCommandKind::{Anytime, ParallelDriver};
        let mut drivers = self.running.iter().filter(|(_, other)| *other != Anytime);
        match kind {
            Anytime => true,
            ParallelDriver => drivers.all(|(_, other)| *other == ParallelDriver),
            _ => drivers.next().is_none(),
        }
    }
}

impl Generator for TestCommandGenerator {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        let end = self.end.unwrap_or(view.time + self.time_limit);
        if self.is_singleton_over || view.time >= end {
            return Offer::Exhausted;
        }
        let Some((kind, command)) = self.commands.choose(&mut self.chance.draws()) else {
            return Offer::Exhausted;
        };
        match self.may_start(*kind) {
            true => view.propose(view.time, |_| {
                run(
                    command,
                    self.limit
                        .min(self.overtime.saturating_add(end - view.time)),
                )
            }),
            false => Offer::Pending,
        }
    }

    fn taken(&mut self, view: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.end.get_or_insert(view.time + self.time_limit);
        self.chance.advance();
        let command = TestCommand::of(&proposal.operation);
        let kind = command.and_then(|it| TestCommandKind::of(&it.command));
        self.running
            .extend(kind.map(|kind| (proposal.thread, kind)));
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, ended: &Completion<'_>, _: &[u32]) {
        let is_this = |it: &&mut (usize, TestCommandKind)| it.0 == ended.thread;
        let singleton = TestCommandKind::SingletonDriver;
        self.is_singleton_over |=
            (self.running.iter_mut().find(is_this)).is_some_and(|(_, kind)| *kind == singleton);
        self.running.retain(|(thread, _)| *thread != ended.thread);
        let is_interrupted = !matches!(ended.outcome, Outcome::Ok(_));
        self.progress.has_run.store(true, Ordering::Relaxed);
        self.progress
            .is_interrupted
            .fetch_or(is_interrupted, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;
    use tribunal_results::operation::test_command::TestCommandEnd;

    use super::*;
    use crate::generator::simulate::{self, SimulatedRequest, SimulationOutcome};
    use crate::workload::{SystemFacts, Workload as _, WorkloadContext};

    const COMMANDS: [&str; 7] = [
        "first_a",
        "parallel_driver_b",
        "parallel_driver_c",
        "serial_driver_d",
        "anytime_e",
        "eventually_f",
        "singleton_driver_g",
    ];

    /// The commands of a run, with when each began and ended.
    fn simulated(seed: u64) -> Vec<(String, Nanos, Nanos)> {
        let system = SystemFacts {
            test_commands: COMMANDS.map(str::to_owned).to_vec(),
            ..SystemFacts::default()
        };
        let setting = WorkloadContext {
            clients: 4,
            nodes: 1,
            available: vec![OperationKind::Custom],
            time_limit: 1_000_000_000,
            rate: 400.0,
            seed,
        };
        let workload = TestTemplateWorkload;
        let options = json!({});
        let first = workload.preparation(&options, &setting, &system).unwrap();
        let all = workload.program_for(&options, &setting, &system).unwrap();
        let mut commands = Vec::new();
        for mut generator in [first, all.main, all.finale] {
            let answer = |asked: &SimulatedRequest| {
                let end = TestCommandEnd {
                    exit: Some(0),
                    said: String::new(),
                };
                let takes = 5_000_000 + asked.time * 7 % 90_000_000;
                (takes, Outcome::Ok(end.answer()))
            };
            let trace = simulate::run(&mut generator, setting.clients, answer);
            assert_eq!(trace.end, SimulationOutcome::Exhausted);
            commands.extend(trace.steps.iter().map(|step| {
                let command = TestCommand::of(&step.asked.operation).unwrap().command;
                (command, step.asked.time, step.ended.as_ref().unwrap().0)
            }));
        }
        commands
    }

    #[test]
    fn commands_run_beside_each_other_only_where_they_allow_it() {
        use TestCommandKind::{Anytime, ParallelDriver, SingletonDriver};
        let mut seen = BTreeSet::new();
        for seed in 0..30 {
            let all = simulated(seed);
            let (first, last) = (&all[0], all.last().unwrap());
            assert_eq!(
                (first.0.as_str(), last.0.as_str()),
                ("first_a", "eventually_f")
            );
            let load: Vec<_> = all[1..all.len() - 1]
                .iter()
                .map(|(name, from, to)| (TestCommandKind::of(name).unwrap(), *from, *to))
                .collect();
            for (i, one) in load.iter().enumerate() {
                for other in &load[i + 1..] {
                    let overlap = one.1 < other.2 && other.1 < one.2;
                    let kinds = [one.0, other.0];
                    let allowed = kinds.contains(&Anytime) || kinds == [ParallelDriver; 2];
                    assert!(!overlap || allowed, "{one:?} {other:?}");
                }
            }
            let drivers = load.iter().filter(|it| it.0 != Anytime).count();
            let is_single = load.iter().any(|it| it.0 == SingletonDriver);
            assert_eq!(is_single, drivers == 1);
            seen.extend(all.into_iter().map(|it| it.0));
        }
        assert_eq!(seen.len(), COMMANDS.len());
    }
}
