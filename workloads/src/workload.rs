//! What a workload is: operations to ask, and the checkers that judge the answers.

use std::fmt::Display;
use std::ops::RangeInclusive;

use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use tribunal_results::options::{OptionError, decode};
use tribunal_results::{Assumptions, Nanos, Operation, OperationKind, Scalar};

use crate::ReadBackGoal;
use crate::generator::{FromFn, Generator, Seed, Stagger, TimeLimit, UntilOk};

earlier_names!(workload);

/// What a workload is told about the run.
#[derive(Clone, Debug)]
pub struct WorkloadContext {
    /// Concurrent clients: threads `0..clients`. Thread `t` is bound to node `t % nodes`.
    pub clients: usize,
    /// Nodes of the cluster.
    pub nodes: usize,
    /// The operations that the target understands.
    pub available: Vec<OperationKind>,
    /// How long new operations are generated, in nanoseconds.
    pub time_limit: Nanos,
    /// Operations invoked per second, of all clients together.
    pub rate: f64,
    /// Seeds every choice of the workload.
    pub seed: u64,
}

/// What a workload is told about the system under test.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SystemFacts {
    /// Whether the system refuses a release by a client that does not hold the lock, even with the
    /// holder's token. If not, clients try that only if a suite asks for it.
    pub knows_holders: bool,
    /// How keys, locks and other objects are named.
    pub names: ObjectNames,
    /// The commands of the project's own tests, if clients run them.
    pub test_commands: Vec<String>,
}

impl SystemFacts {
    /// The facts of one system.
    pub const fn new(knows_holders: bool, names: ObjectNames) -> Self {
        Self {
            knows_holders,
            names,
            test_commands: Vec::new(),
        }
    }
}

impl Default for SystemFacts {
    /// A system that starts empty and knows who holds its locks.
    fn default() -> Self {
        Self {
            knows_holders: true,
            names: ObjectNames::default(),
            test_commands: Vec::new(),
        }
    }
}

pub(crate) struct LoadSetting<'s> {
    pub(crate) setting: &'s WorkloadContext,
    pub(crate) system: &'s SystemFacts,
}

impl std::ops::Deref for LoadSetting<'_> {
    type Target = WorkloadContext;

    fn deref(&self) -> &WorkloadContext {
        self.setting
    }
}

impl LoadSetting<'_> {
    pub(crate) const fn names(&self) -> &ObjectNames {
        &self.system.names
    }

    pub(crate) const fn knows_holders(&self) -> bool {
        self.system.knows_holders
    }

    /// About how many operations the run has, to choose the number of objects.
    pub(crate) fn turns(&self) -> u64 {
        let rate = match self.rate > 0.0 && self.rate.is_finite() {
            true => self.rate,
            false => RATE_UNLIMITED,
        };
        (rate * self.time_limit as f64 / 1e9) as u64
    }

    /// Spreads both loads over time by the run's rate, and limits their time.
    pub(crate) fn staggered(
        &self,
        seed: Seed,
        main: impl Generator + 'static,
        finale: impl Generator + 'static,
    ) -> WorkloadGenerators {
        let main = Stagger::new(seed.named("rate"), self.rate, main);
        self.limited(main, Stagger::new(seed.named("finale"), self.rate, finale))
    }

    pub(crate) fn limited(
        &self,
        main: impl Generator + 'static,
        finale: impl Generator + 'static,
    ) -> WorkloadGenerators {
        WorkloadGenerators {
            main: Box::new(TimeLimit::new(self.time_limit, main)),
            finale: Box::new(TimeLimit::new(FINALE_MAX, finale)),
        }
    }
}

/// How a run names the objects that its clients work on.
///
/// A system may still have the data of earlier runs, which this run's history does not explain. So
/// each run can add its own ending to all names. No choice of a workload depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectNames {
    ending: String,
}

impl ObjectNames {
    /// Names such as `k1-x7`, with `x7` as the ending.
    pub fn ending_in(ending: impl Display) -> Self {
        Self {
            ending: format!("-{ending}"),
        }
    }

    /// The object that this workload calls `name`.
    pub fn name(&self, name: impl Display) -> Scalar {
        format!("{name}{}", self.ending).into()
    }
}

/// The number of the node that a thread uses for its `nth` operation (from 0).
pub const fn node_of(thread: usize, nth: u64, moves_after: Option<u64>, nodes: usize) -> usize {
    let moves = match moves_after {
        Some(after) if after > 0 => nth / after,
        _ => 0,
    };
    let nodes = if nodes == 0 { 1 } else { nodes };
    ((thread % nodes) + (moves % nodes as u64) as usize) % nodes
}

/// Time limit for the final operations.
pub(crate) const FINALE_MAX: Nanos = 10_000_000_000;

/// Assumed for an unlimited rate, in operations per second.
const RATE_UNLIMITED: f64 = 10_000.0;

/// The usual value of [`Workload::cross_observations`].
const CROSS_OBSERVATIONS: u64 = 5;

/// What clients do in one run.
pub struct WorkloadGenerators {
    /// While faults come and go; ends by itself at the time limit.
    pub main: Box<dyn Generator>,
    /// Final operations, after everything has been healed; ends by itself.
    pub finale: Box<dyn Generator>,
}

/// A kind of load, and the checkers that judge it.
pub trait Workload: Send + Sync {
    /// Its name in suites.
    fn name(&self) -> &'static str;

    /// What it does, in one line.
    fn about(&self) -> &'static str;

    /// The operations that a target must support.
    fn needs(&self) -> &'static [OperationKind];

    /// Operations that suffice if the target lacks some of [`needs`](Self::needs); empty if nothing
    /// else does.
    fn instead(&self) -> &'static [OperationKind] {
        &[]
    }

    /// Further operations that it uses where the target has them.
    fn uses(&self) -> &'static [OperationKind];

    /// The checkers that judge it, besides those that judge every run.
    fn checkers(&self) -> &'static [&'static str];

    /// The checkers that apply with these options; by default all.
    fn judges(&self, _options: &Json) -> &'static [&'static str] {
        self.checkers()
    }

    /// How many answers must show a client another one's work for a run to pass. By default 0 if
    /// all operations are custom, since nothing is known of these.
    fn cross_observations(&self) -> u64 {
        match self
            .needs()
            .iter()
            .all(|kind| *kind == OperationKind::Custom)
        {
            true => 0,
            false => CROSS_OBSERVATIONS,
        }
    }

    /// How many operations must succeed for a run to pass, if fewer than usual suffice.
    fn ok_operations(&self) -> Option<u64> {
        None
    }

    /// Sets the assumptions of checkers that follow from the options.
    fn assume(&self, _options: &Json, _assume: &mut Assumptions) {}

    /// After how many operations a client moves to the next node, with its process and session;
    /// `None` if clients do not move.
    fn moves_after(&self, _options: &Json) -> Option<u64> {
        None
    }

    /// How much longer than usual, in nanoseconds, the final operations may take.
    fn extra_finale_time(&self, _options: &Json) -> Nanos {
        0
    }

    /// What reading back all written objects has to show, after the workload's own final operations
    /// on a system of `nodes` nodes. By default nothing is read back.
    fn read_back(&self, _assume: &Assumptions, _nodes: usize) -> Option<ReadBackGoal> {
        None
    }

    /// What comes before all other operations, and before the first fault; by default nothing.
    fn preparation(
        &self,
        _options: &Json,
        _setting: &WorkloadContext,
        _system: &SystemFacts,
    ) -> Option<Box<dyn Generator>> {
        None
    }

    /// Builds the generators. Also called before anything starts, to check the options.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    fn program(
        &self,
        options: &Json,
        setting: &WorkloadContext,
    ) -> Result<WorkloadGenerators, OptionError>;

    /// Like [`program`](Self::program), with facts about the system. By default they change
    /// nothing.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    fn program_for(
        &self,
        options: &Json,
        setting: &WorkloadContext,
        _system: &SystemFacts,
    ) -> Result<WorkloadGenerators, OptionError> {
        self.program(options, setting)
    }
}

pub(crate) trait WorkloadOptions: DeserializeOwned {
    fn check(&self, _setting: &WorkloadContext) -> Result<(), OptionError> {
        Ok(())
    }

    fn assume(&self, _assume: &mut Assumptions) {}
}

/// A workload whose options are a type, which the blanket implementation of [`Workload`] parses.
pub(crate) trait TypedWorkload: Send + Sync {
    type Options: WorkloadOptions;

    const NAME: &'static str;
    const ABOUT: &'static str;
    const NEEDS: &'static [OperationKind];
    const USES: &'static [OperationKind] = &[];
    const CHECKERS: &'static [&'static str];
    const CROSS_OBSERVATIONS: u64 = CROSS_OBSERVATIONS;
    const OK_OPERATIONS: Option<u64> = None;

    fn preparation(_: &Self::Options, _: &LoadSetting<'_>) -> Option<Box<dyn Generator>> {
        None
    }

    fn judges(_options: &Self::Options) -> &'static [&'static str] {
        Self::CHECKERS
    }

    fn moves_after(_options: &Self::Options) -> Option<u64> {
        None
    }

    fn extra_finale_time(_options: &Self::Options) -> Nanos {
        0
    }

    fn read_back(_assume: &Assumptions, _nodes: usize) -> Option<ReadBackGoal> {
        Some(ReadBackGoal::Readable)
    }

    fn program(options: Self::Options, setting: &LoadSetting<'_>) -> WorkloadGenerators;
}

impl<L: TypedWorkload> Workload for L {
    fn name(&self) -> &'static str {
        L::NAME
    }

    fn about(&self) -> &'static str {
        L::ABOUT
    }

    fn needs(&self) -> &'static [OperationKind] {
        L::NEEDS
    }

    fn uses(&self) -> &'static [OperationKind] {
        L::USES
    }

    fn checkers(&self) -> &'static [&'static str] {
        L::CHECKERS
    }

    fn judges(&self, options: &Json) -> &'static [&'static str] {
        decode(options).map_or(L::CHECKERS, |options| L::judges(&options))
    }

    fn cross_observations(&self) -> u64 {
        L::CROSS_OBSERVATIONS
    }

    fn ok_operations(&self) -> Option<u64> {
        L::OK_OPERATIONS
    }

    fn preparation(
        &self,
        options: &Json,
        setting: &WorkloadContext,
        system: &SystemFacts,
    ) -> Option<Box<dyn Generator>> {
        L::preparation(&decode(options).ok()?, &LoadSetting { setting, system })
    }

    fn assume(&self, options: &Json, assume: &mut Assumptions) {
        if let Ok(options) = decode::<L::Options>(options) {
            options.assume(assume);
        }
    }

    fn read_back(&self, assume: &Assumptions, nodes: usize) -> Option<ReadBackGoal> {
        L::read_back(assume, nodes)
    }

    fn moves_after(&self, options: &Json) -> Option<u64> {
        L::moves_after(&decode(options).ok()?)
    }

    fn extra_finale_time(&self, options: &Json) -> Nanos {
        decode(options).map_or(0, |options| L::extra_finale_time(&options))
    }

    fn program(
        &self,
        options: &Json,
        setting: &WorkloadContext,
    ) -> Result<WorkloadGenerators, OptionError> {
        self.program_for(options, setting, &SystemFacts::default())
    }

    fn program_for(
        &self,
        options: &Json,
        setting: &WorkloadContext,
        system: &SystemFacts,
    ) -> Result<WorkloadGenerators, OptionError> {
        let options: L::Options = decode(options)?;
        options.check(setting)?;
        Ok(L::program(options, &LoadSetting { setting, system }))
    }
}

pub(crate) fn check_share(path: &str, share: f64) -> Result<(), OptionError> {
    if (0.0..=1.0).contains(&share) {
        Ok(())
    } else {
        Err(OptionError::new(path, "must be between 0 and 1"))
    }
}

pub(crate) fn check_range<T: PartialOrd + Display>(
    path: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), OptionError> {
    if range.contains(&value) {
        return Ok(());
    }
    let text = format!("must be between {} and {}", range.start(), range.end());
    Err(OptionError::new(path, text))
}

/// The number of threads that only read: a share of all, but not all.
pub(crate) fn count_readers(threads: usize, share: f64) -> usize {
    let readers = (threads as f64 * share).ceil() as usize;
    readers.min(threads.saturating_sub(1))
}

/// Repeats a final operation until it is ok, for a limited number of attempts.
pub(crate) fn until_ok(operation: Operation) -> Box<dyn Generator> {
    const ATTEMPTS: u64 = 20;
    const PAUSE: Nanos = 100_000_000;
    Box::new(UntilOk::new(ATTEMPTS, PAUSE, FromFn::repeat(operation)))
}
