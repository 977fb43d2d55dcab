//! The [`Workload`] trait: the operations to invoke, and the checkers that judge the results.

use std::fmt::Display;
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use tribunal_results::operation::resource::ResourceOperation;
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, LockGrant, Nanos, NodeId, Operation, OperationKind, Scalar};

use crate::ReadBackGoal;
use crate::generator::{FromFn, Generator, Seed, Stagger, TimeLimit, UntilOk};

/// The parameters of the run that a workload depends on.
#[derive(Clone, Debug)]
pub struct WorkloadContext {
    /// The number of concurrent client threads. Thread `t` is bound to node `t % nodes`.
    pub clients: usize,
    /// The number of nodes in the cluster.
    pub nodes: usize,
    /// The operations that the target understands.
    pub available: Vec<OperationKind>,
    /// How long new operations are generated, in nanoseconds.
    pub time_limit: Nanos,
    /// Invocations per second, summed over all clients.
    pub rate: f64,
    /// The seed from which all random choices of the workload are derived.
    pub seed: u64,
}

/// The properties of the system under test that a workload depends on.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SystemFacts {
    /// Whether the system rejects a release by a client that does not hold the lock, even with the
    /// holder's token. If `false`, clients attempt such releases only if the suite sets
    /// `stranger_share`.
    pub knows_holders: bool,
    /// How keys, locks and other objects are named.
    pub names: ObjectNames,
    /// The names of the test commands that the tested project provides, if clients run such commands.
    pub test_commands: Vec<String>,
    /// How long the main phase may continue after its time limit, while the system recovers or if it
    /// is slower than in the run that is replayed. The workload's operations do not depend on this.
    pub overtime_max: Nanos,
    /// How long operations may fail after a fault.
    pub recovery: Nanos,
    /// The names of all nodes.
    pub nodes: Vec<NodeId>,
    /// The names of the nodes that clients use.
    pub client_nodes: Vec<NodeId>,
    /// Whether a fault holds single requests, so that others can overtake them.
    pub holds_requests: bool,
    /// Whether a fault drops single replies, so that a successful call may have taken effect twice.
    pub loses_replies: bool,
    /// Whether clients use a library that may renew their leases by itself.
    pub clients_may_renew: bool,
    /// Whether a client outlives an indeterminate call, and so keeps its session.
    pub keeps_clients: bool,
    /// The lengths of a busy and an idle period, for a workload that idles by itself.
    pub bursts: Option<(Nanos, Nanos)>,
    /// Whether clients can delete a register.
    pub has_delete: bool,
    /// Whether the run itself reads replicas until they agree, so that the final reads need no pause.
    pub awaits_convergence: bool,
    /// The operations of the workload `resource` that the server supports.
    pub resource_operations: Vec<ResourceOperation>,
}

impl SystemFacts {
    /// Creates the facts of a system without test commands.
    pub const fn new(knows_holders: bool, names: ObjectNames) -> Self {
        Self {
            knows_holders,
            names,
            test_commands: Vec::new(),
            resource_operations: Vec::new(),
            overtime_max: 0,
            recovery: 0,
            nodes: Vec::new(),
            client_nodes: Vec::new(),
            holds_requests: false,
            loses_replies: false,
            clients_may_renew: false,
            keeps_clients: false,
            bursts: None,
            has_delete: false,
            awaits_convergence: false,
        }
    }
}

impl Default for SystemFacts {
    /// Describes a system that starts without data, and that rejects a release by a client that
    /// does not hold the lock.
    fn default() -> Self {
        Self::new(true, ObjectNames::default())
    }
}

pub(crate) struct LoadContext<'s> {
    pub(crate) run: &'s WorkloadContext,
    pub(crate) system: &'s SystemFacts,
}

impl std::ops::Deref for LoadContext<'_> {
    type Target = WorkloadContext;

    fn deref(&self) -> &WorkloadContext {
        self.run
    }
}

impl LoadContext<'_> {
    pub(crate) const fn object_names(&self) -> &ObjectNames {
        &self.system.names
    }

    pub(crate) const fn enforces_lock_owner(&self) -> bool {
        self.system.knows_holders
    }

    /// The longest lease of a grant that may be abandoned, in milliseconds. A longer one would block its
    /// lock for much of the run, unless the suite `is_explicit` about that.
    pub(crate) fn abandoned_lease_max(&self, is_explicit: bool) -> u64 {
        if is_explicit {
            LockGrant::UNLIMITED - 1
        } else {
            (self.time_limit / 4 / 1_000_000).max(SHORT_LEASE_MS)
        }
    }

    /// The longest lease that a stalled holder outlasts, in milliseconds.
    pub(crate) fn stalled_lease_max(&self) -> u64 {
        self.time_limit / 2 / 1_000_000
    }

    /// Estimates the run's number of operations, which determines the number of objects.
    pub(crate) fn estimated_operations(&self) -> u64 {
        let rate = match self.rate > 0.0 && self.rate.is_finite() {
            true => self.rate,
            false => RATE_UNLIMITED,
        };
        (rate * self.time_limit as f64 / 1e9) as u64
    }

    /// Applies the run's rate limit and time limits to the generators of the main phase and the
    /// final phase.
    pub(crate) fn with_rate_and_time_limits(
        &self,
        seed: Seed,
        main: impl Generator + 'static,
        finale: impl Generator + 'static,
    ) -> WorkloadGenerators {
        let main = Stagger::new(seed.named("rate"), self.rate, main);
        self.with_time_limits(main, Stagger::new(seed.named("finale"), self.rate, finale))
    }

    pub(crate) fn limit_main_phase<G: Generator>(&self, main: G) -> TimeLimit<G> {
        TimeLimit::new(
            self.time_limit.saturating_add(self.system.overtime_max),
            main,
        )
    }

    pub(crate) fn with_time_limits(
        &self,
        main: impl Generator + 'static,
        finale: impl Generator + 'static,
    ) -> WorkloadGenerators {
        WorkloadGenerators {
            main: Box::new(self.limit_main_phase(main)),
            finale: Box::new(TimeLimit::new(FINALE_MAX, finale)),
        }
    }
}

/// How a run names the objects that its clients work on.
///
/// A system may still hold data from earlier runs, which this run's history cannot explain. Each
/// run can therefore append its own suffix to all names. The suffix affects no random choice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ObjectNames {
    ending: String,
}

impl ObjectNames {
    /// Creates a naming scheme that appends `-` and `suffix` to every name. With the suffix `x7`,
    /// the key `k1` becomes `k1-x7`.
    pub fn ending_in(suffix: impl Display) -> Self {
        Self {
            ending: format!("-{suffix}"),
        }
    }

    /// Returns the full name of the object `name`.
    pub fn name(&self, name: impl Display) -> Scalar {
        format!("{name}{}", self.ending).into()
    }
}

/// Returns the index of the node to which a thread sends its `nth` operation, counting from 0. If
/// `moves_after` is set, the thread moves to the next node after that many operations.
pub const fn node_of(thread: usize, nth: u64, moves_after: Option<u64>, nodes: usize) -> usize {
    let moves = match moves_after {
        Some(after) if after > 0 => nth / after,
        _ => 0,
    };
    let nodes = if nodes == 0 { 1 } else { nodes };
    ((thread % nodes) + (moves % nodes as u64) as usize) % nodes
}

/// Even the shortest run can wait for a lease of this length.
const SHORT_LEASE_MS: u64 = 2_000;

/// Time limit for the final operations.
pub(crate) const FINALE_MAX: Nanos = 10_000_000_000;

/// The idle time before a workload's last reads, so that timers for expiry or eviction can fire.
pub(crate) const IDLE_TIME: Nanos = 1_500_000_000;

/// The number of operations per second that is assumed when estimating the size of a run that has
/// no rate limit.
const RATE_UNLIMITED: f64 = 10_000.0;

/// The default minimum number of reads that must see another client's write for a run to pass; see
/// [`Workload::cross_observations`].
const CROSS_OBSERVATIONS: u64 = 5;

/// One dimension of a workload's shape, such as its mix of operations: alternatives to the default,
/// each an object of options. A search picks at most one, and none that sets an option of the suite.
pub type Variation = Vec<Json>;

/// The facts on which a workload's variations depend.
#[derive(Clone, Debug)]
pub struct VariationContext {
    /// The run, with the load that the search has drawn for it.
    pub run: WorkloadContext,
    /// The system's lease, if the baseline has shown one.
    pub lease: Option<Duration>,
}

/// The generators of one run.
pub struct WorkloadGenerators {
    /// The main phase, during which faults are injected. Ends at the time limit.
    pub main: Box<dyn Generator>,
    /// The final operations, after all faults are healed. Ends by itself.
    pub finale: Box<dyn Generator>,
}

/// A kind of load, and the checkers that judge it.
pub trait Workload: Send + Sync {
    /// The workload's name in suites.
    fn name(&self) -> &'static str;

    /// A one-line description.
    fn about(&self) -> &'static str;

    /// The operations that a target must support.
    fn needs(&self) -> &'static [OperationKind];

    /// An alternative set of operations for targets that lack some of [`needs`](Self::needs). Empty
    /// if there is none.
    #[doc(hidden)]
    fn instead(&self) -> &'static [OperationKind] {
        &[]
    }

    /// Optional operations, which are used if the target supports them.
    fn uses(&self) -> &'static [OperationKind];

    /// The workload's checkers, besides those that judge every run.
    fn checkers(&self) -> &'static [&'static str];

    /// Returns the names of the checkers that judge a run with these options. By default, these are
    /// all of [`checkers`](Self::checkers).
    #[doc(hidden)]
    fn judges(&self, _options: &Json) -> &'static [&'static str] {
        self.checkers()
    }

    /// The minimum number of reads that must see another client's write for a run to pass. Defaults
    /// to 0 if all operations are custom, since their meaning is unknown.
    #[doc(hidden)]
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

    /// The minimum number of successful operations for a run to pass. `None` selects the harness's
    /// default minimum.
    #[doc(hidden)]
    fn ok_operations(&self) -> Option<u64> {
        None
    }

    /// Updates `assumptions`, which tell the checkers what the system guarantees, according to the
    /// workload's options.
    fn assume(&self, _options: &Json, _assumptions: &mut Assumptions) {}

    /// The number of operations after which a client moves to the next node, keeping its process
    /// and session. `None` if clients do not move.
    #[doc(hidden)]
    fn moves_after(&self, _options: &Json) -> Option<u64> {
        None
    }

    /// How much longer than usual, in nanoseconds, the final operations may take.
    #[doc(hidden)]
    fn extra_finale_time(&self, _options: &Json) -> Nanos {
        0
    }

    /// How long the system's background work may stall, in nanoseconds, given the run's limit for
    /// `recovery`. `None` if all work is done before an operation returns.
    #[doc(hidden)]
    fn catch_up_time(&self, _options: &Json, _recovery: Nanos) -> Option<Nanos> {
        None
    }

    /// Returns what the read-back must verify on a cluster of this many nodes. The read-back reads
    /// all written objects after the workload's own final operations. The default, `None`, disables
    /// it.
    #[doc(hidden)]
    fn read_back(&self, _assumptions: &Assumptions, _nodes: usize) -> Option<ReadBackGoal> {
        None
    }

    /// What a search may vary, given the suite's options. No variation may make a correct system fail.
    #[doc(hidden)]
    fn variations(&self, _options: &Json, _context: &VariationContext) -> Vec<Variation> {
        Vec::new()
    }

    /// The options with which clients hold on to their leases through a whole failover, if they can.
    #[doc(hidden)]
    fn failover_options(&self, _options: &Json, _context: &VariationContext) -> Option<Json> {
        None
    }

    /// The options with which about half of all operations are successful updates, if the default mix has far
    /// fewer.
    #[doc(hidden)]
    fn update_options(&self) -> Option<Json> {
        None
    }

    /// Operations that run before all others and before the first fault; none by default.
    #[doc(hidden)]
    fn preparation(
        &self,
        _options: &Json,
        _context: &WorkloadContext,
        _system: &SystemFacts,
    ) -> Option<Box<dyn Generator>> {
        None
    }

    /// Describes the options for editors and the reference. Every built-in workload must do so.
    #[doc(hidden)]
    fn options_schema(&self) -> Option<OptionsSchema> {
        None
    }

    /// Builds the generators. Also called before anything starts, to check the options.
    ///
    /// # Errors
    /// Returns the path of the first invalid option, and the problem with it.
    fn program(
        &self,
        options: &Json,
        context: &WorkloadContext,
    ) -> Result<WorkloadGenerators, OptionError>;

    /// Like [`program`](Self::program), with facts about the system. By default they are ignored.
    ///
    /// # Errors
    /// Returns the path of the first invalid option, and the problem with it.
    #[doc(hidden)]
    fn program_for(
        &self,
        options: &Json,
        context: &WorkloadContext,
        _system: &SystemFacts,
    ) -> Result<WorkloadGenerators, OptionError> {
        self.program(options, context)
    }
}

pub(crate) trait WorkloadOptions: DeserializeOwned + JsonSchema {
    fn check(&self, _context: &WorkloadContext) -> Result<(), OptionError> {
        Ok(())
    }

    fn assume(&self, _assumptions: &mut Assumptions) {}

    /// See [`Workload::variations`]. `stated` holds these options as the suite wrote them.
    fn variations(&self, _stated: &Json, _context: &VariationContext) -> Vec<Variation> {
        Vec::new()
    }
}

/// A workload whose options are a Rust type. The blanket implementation of [`Workload`] parses the
/// options from JSON.
pub(crate) trait TypedWorkload: Send + Sync {
    type Options: WorkloadOptions;

    const NAME: &'static str;
    const ABOUT: &'static str;
    const NEEDS: &'static [OperationKind];
    const USES: &'static [OperationKind] = &[];
    const CHECKERS: &'static [&'static str];
    const CROSS_OBSERVATIONS: u64 = CROSS_OBSERVATIONS;
    const OK_OPERATIONS: Option<u64> = None;

    fn preparation(_: &Self::Options, _: &LoadContext<'_>) -> Option<Box<dyn Generator>> {
        None
    }

    fn judges(_options: &Self::Options) -> &'static [&'static str] {
        Self::CHECKERS
    }

    fn update_options() -> Option<Json> {
        None
    }

    fn moves_after(_options: &Self::Options) -> Option<u64> {
        None
    }

    fn extra_finale_time(_options: &Self::Options) -> Nanos {
        0
    }

    fn catch_up_time(_options: &Self::Options, _recovery: Nanos) -> Option<Nanos> {
        None
    }

    fn read_back(_assumptions: &Assumptions, _nodes: usize) -> Option<ReadBackGoal> {
        Some(ReadBackGoal::Readable)
    }

    fn program(options: Self::Options, context: &LoadContext<'_>) -> WorkloadGenerators;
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
        context: &WorkloadContext,
        system: &SystemFacts,
    ) -> Option<Box<dyn Generator>> {
        L::preparation(
            &decode(options).ok()?,
            &LoadContext {
                run: context,
                system,
            },
        )
    }

    fn assume(&self, options: &Json, assumptions: &mut Assumptions) {
        if let Ok(options) = decode::<L::Options>(options) {
            options.assume(assumptions);
        }
    }

    fn read_back(&self, assumptions: &Assumptions, nodes: usize) -> Option<ReadBackGoal> {
        L::read_back(assumptions, nodes)
    }

    fn variations(&self, stated: &Json, context: &VariationContext) -> Vec<Variation> {
        decode::<L::Options>(stated)
            .map(|options| options.variations(stated, context))
            .unwrap_or_default()
    }

    fn update_options(&self) -> Option<Json> {
        L::update_options()
    }

    fn moves_after(&self, options: &Json) -> Option<u64> {
        L::moves_after(&decode(options).ok()?)
    }

    fn catch_up_time(&self, options: &Json, recovery: Nanos) -> Option<Nanos> {
        L::catch_up_time(&decode(options).ok()?, recovery).filter(|time| *time > 0)
    }

    fn extra_finale_time(&self, options: &Json) -> Nanos {
        decode(options).map_or(0, |options| L::extra_finale_time(&options))
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<L::Options>())
    }

    fn program(
        &self,
        options: &Json,
        context: &WorkloadContext,
    ) -> Result<WorkloadGenerators, OptionError> {
        self.program_for(options, context, &SystemFacts::default())
    }

    fn program_for(
        &self,
        options: &Json,
        context: &WorkloadContext,
        system: &SystemFacts,
    ) -> Result<WorkloadGenerators, OptionError> {
        let options: L::Options = decode(options)?;
        options.check(context)?;
        Ok(L::program(
            options,
            &LoadContext {
                run: context,
                system,
            },
        ))
    }
}

/// Returns how many of `threads` threads only read: the given `fraction` of them, rounded up. Two
/// threads are left to race with their updates, or one if there would otherwise be no reader.
pub(crate) fn count_readers(threads: usize, fraction: f64) -> usize {
    let readers = (threads as f64 * fraction).ceil() as usize;
    readers.min(threads.saturating_sub(if threads > 2 { 2 } else { 1 }))
}

/// Returns a generator that retries an operation until it succeeds, for at most 20 attempts.
pub(crate) fn retry_until_ok(operation: Operation) -> Box<dyn Generator> {
    const ATTEMPTS: u64 = 20;
    const PAUSE: Nanos = 100_000_000;
    Box::new(UntilOk::new(ATTEMPTS, PAUSE, FromFn::repeat(operation)))
}
