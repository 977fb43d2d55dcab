//! Runs the test commands that the tested project provides. They are files in a directory, in the
//! layout of Antithesis' test templates.
//!
//! A file's name determines when it may run ([`TestCommandKind`]). One `first_` command runs before
//! all others and before the first fault, and one final command runs after them. In between, the
//! seed selects either one singleton driver for the whole run, or many drivers, concurrently where
//! their kinds allow it. A `finally_` command runs only if every other command completed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::operation::test_command::{TestCommand, TestCommandKind};
use tribunal_results::options::HumanDuration;
use tribunal_results::{Assumptions, Nanos, Operation, OperationKind, Outcome};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, FromFn, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng,
};
use crate::workload::{LoadContext, TypedWorkload, WorkloadGenerators, WorkloadOptions};

/// How long a driver command may keep running after the main phase ends. A driver that exits within
/// this time has a definite result, unlike one that is killed.
const DRIVER_GRACE_PERIOD: Nanos = 2_000_000_000;

#[derive(Debug, Deserialize, JsonSchema)]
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
    fn limit_nanos(&self) -> Nanos {
        u64::try_from(self.limit.0.as_nanos()).unwrap_or(Nanos::MAX)
    }
}

/// The test-template workload.
pub struct TestTemplateWorkload;

impl TypedWorkload for TestTemplateWorkload {
    type Options = Options;

    const NAME: &'static str = "test-template";
    const ABOUT: &'static str = "the project's own test commands, each of which must succeed";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &["test-commands"];
    const CROSS_OBSERVATIONS: u64 = 0;
    const OK_OPERATIONS: Option<u64> = Some(1);

    fn preparation(options: &Options, context: &LoadContext<'_>) -> Option<Box<dyn Generator>> {
        let first = choose_command(TestCommandKind::First, context, |_| true)?;
        Some(Box::new(FromFn::list(vec![command_operation(
            first,
            options.limit_nanos(),
        )])))
    }

    fn extra_finale_time(options: &Options) -> Nanos {
        options.limit_nanos()
    }

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let main = TestCommandGenerator::new(&options, context);
        let last = |is_allowed: fn(&str) -> bool| {
            let command = choose_command(TestCommandKind::Last, context, is_allowed);
            command.map(|command| command_operation(command, options.limit_nanos()))
        };
        let skipped = choose_command(TestCommandKind::Last, context, is_finally_command)
            .map(|entry| command_operation(entry, 0));
        let finale = LastCommandGenerator {
            after_completion: last(|_| true),
            eventually: last(|name| !is_finally_command(name)),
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

fn is_finally_command(command: &str) -> bool {
    command.starts_with("finally_")
}

fn workload_seed(context: &LoadContext<'_>) -> Seed {
    Seed::new(context.seed).named("test-template")
}

fn command_operation(command: &str, limit: Nanos) -> Operation {
    let command = TestCommand {
        command: command.to_owned(),
        within_ms: limit / 1_000_000,
    };
    command.operation()
}

/// Chooses one allowed command of a kind, if there is one.
fn choose_command<'a>(
    kind: TestCommandKind,
    context: &'a LoadContext<'_>,
    is_allowed: fn(&str) -> bool,
) -> Option<&'a str> {
    let names = context.system.test_commands.iter().map(String::as_str);
    let names: Vec<&str> = names
        .filter(|entry| TestCommandKind::of(entry) == Some(kind) && is_allowed(entry))
        .collect();
    names
        .choose(&mut workload_seed(context).named("one").draws())
        .copied()
}

/// Records whether the main phase has run a command, and whether a command was interrupted. If the
/// final phase is generated without a main phase, neither flag is set.
#[derive(Default)]
struct LoadProgress {
    has_run: AtomicBool,
    is_interrupted: AtomicBool,
}

/// Runs one `eventually_` or `finally_` command. A `finally_` command runs only if no earlier
/// command was interrupted.
struct LastCommandGenerator {
    after_completion: Option<Operation>,
    eventually: Option<Operation>,
    /// The operation to invoke if the `finally_` command must be skipped. It is that command with a
    /// time limit of zero, so that the history records that it did not run.
    skipped: Option<Operation>,
    load: Arc<LoadProgress>,
    is_taken: bool,
}

impl Generator for LastCommandGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        // A `finally_` command may assume that all earlier commands completed, so it must not run
        // after an interrupted command.
        let command = if self.load.is_interrupted.load(Ordering::Relaxed) {
            self.eventually.as_ref().or(self.skipped.as_ref())
        } else if self.load.has_run.load(Ordering::Relaxed) {
            self.after_completion.as_ref()
        } else {
            self.eventually.as_ref()
        };
        match command {
            Some(command) if !self.is_taken => {
                context.propose_on_free_thread(context.time, |_| command.clone())
            }
            _ => Offer::Exhausted,
        }
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {
        self.is_taken = true;
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, _: &Completion<'_>, _: &[u32]) {}
}

/// Runs drivers and `anytime_` commands.
struct TestCommandGenerator {
    /// The commands selected for this run.
    commands: Vec<(TestCommandKind, String)>,
    running: Vec<(usize, TestCommandKind)>,
    is_singleton_over: bool,
    progress: Arc<LoadProgress>,
    /// How long a driver command may keep running after the main phase ends, in nanoseconds.
    overtime: Nanos,
    rng: TurnRng,
    limit: Nanos,
    time_limit: Nanos,
    /// The time at which the main phase ends. It is set when the first command is invoked.
    end: Option<Nanos>,
}

impl TestCommandGenerator {
    fn new(options: &Options, context: &LoadContext<'_>) -> Self {
        let load_commands = context.system.test_commands.iter();
        let load_commands =
            load_commands.filter_map(|name| Some((TestCommandKind::of(name)?, name.clone())));
        let load_commands: Vec<_> = load_commands.filter(|(kind, _)| kind.is_load()).collect();
        let (singletons, others): (Vec<_>, Vec<_>) = load_commands
            .into_iter()
            .partition(|(kind, _)| *kind == TestCommandKind::SingletonDriver);
        let has_drivers = others
            .iter()
            .any(|(kind, _)| *kind != TestCommandKind::Anytime);
        // Choose a mode for the run uniformly at random. Each singleton driver is one mode, in
        // which no other driver runs. One further mode runs all other drivers together.
        let mode_count = singletons.len() + usize::from(has_drivers);
        let mode = workload_seed(context)
            .named("way")
            .draws()
            .random_range(0..mode_count.max(1));
        let commands = match singletons.into_iter().nth(mode) {
            Some(singleton) => {
                let anytime = others.into_iter();
                let anytime = anytime.filter(|(kind, _)| *kind == TestCommandKind::Anytime);
                [singleton].into_iter().chain(anytime).collect()
            }
            None => others,
        };
        Self {
            commands,
            running: Vec::new(),
            is_singleton_over: false,
            progress: Arc::default(),
            // If a driver is killed, no `finally_` command may run. So if there is such a command,
            // give drivers their full time limit to finish.
            overtime: match choose_command(TestCommandKind::Last, context, is_finally_command) {
                Some(_) => options.limit_nanos(),
                None => DRIVER_GRACE_PERIOD,
            },
            rng: TurnRng::new(workload_seed(context)),
            limit: options.limit_nanos(),
            time_limit: context.time_limit,
            end: None,
        }
    }

    /// Whether a command of this kind can start alongside the running ones.
    fn can_start(&self, kind: TestCommandKind) -> bool {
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
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let end = self.end.unwrap_or(context.time + self.time_limit);
        if self.is_singleton_over || context.time >= end {
            return Offer::Exhausted;
        }
        let Some((kind, command)) = self.commands.choose(&mut self.rng.draws()) else {
            return Offer::Exhausted;
        };
        match self.can_start(*kind) {
            true => context.propose_on_free_thread(context.time, |_| {
                command_operation(
                    command,
                    self.limit
                        .min(self.overtime.saturating_add(end - context.time)),
                )
            }),
            false => Offer::Pending,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.end.get_or_insert(context.time + self.time_limit);
        self.rng.advance();
        let command = TestCommand::of(&proposal.operation);
        let kind = command.and_then(|entry| TestCommandKind::of(&entry.command));
        self.running
            .extend(kind.map(|kind| (proposal.thread, kind)));
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        let is_completed = |entry: &&mut (usize, TestCommandKind)| entry.0 == completion.thread;
        let singleton = TestCommandKind::SingletonDriver;
        self.is_singleton_over |= (self.running.iter_mut().find(is_completed))
            .is_some_and(|(_, kind)| *kind == singleton);
        self.running
            .retain(|(thread, _)| *thread != completion.thread);
        let is_interrupted = !matches!(completion.outcome, Outcome::Ok(_));
        self.progress.has_run.store(true, Ordering::Relaxed);
        self.progress
            .is_interrupted
            .fetch_or(is_interrupted, Ordering::Relaxed);
    }
}
