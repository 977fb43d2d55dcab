//! The generators that the register, set and counter workloads share. They work on a few objects at
//! a time, and finally read all objects at every node. A *turn* is the sequence number of an
//! operation within its generator.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::options::{DurationRange, OptionError};
use tribunal_results::{Assumptions, Nanos, Operation, OperationKind, Scalar};

use super::catch_up::{RereadLagging, UntilCaughtUp, UpdateLedger, WithLedger};
use crate::generator::{
    Any, EachThread, FromFn, Generator, Reserve, Seed, Sequence, Stagger, StartDelay, TimeLimit,
};
use crate::option_checks::{check_fraction, check_in_range, check_value_bytes};
use crate::shape::KeySkew;
use crate::workload::{
    FINALE_MAX, LoadContext, ObjectNames, Variation, VariationContext, WorkloadContext,
    WorkloadGenerators, WorkloadOptions, count_readers, retry_until_ok,
};

/// Maximum number of objects, so that all can be read at every node at the end.
const OBJECTS_MAX: u64 = 1_000;
/// The number of objects of each type (register, set, counter) that are in use at the same time.
const ACTIVE_OBJECTS: u64 = 2;
/// The same, with a skew.
const SKEWED_OBJECTS: u64 = 8;
/// The default of `catch_up_ms` for updates that are applied in the background.
const CATCH_UP_MS: u64 = 30_000;
/// A removal from a set picks an element that a recent update added. This is the number of
/// preceding updates that are searched for such an element.
const REMOVAL_LOOKBACK: u64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectLoadKind {
    Register,
    /// A set. If `removes` is true, clients also remove elements from some of the sets.
    Set {
        removes: bool,
    },
    /// A set whose elements may appear late.
    Jobs,
    /// A counter. If `falls` is true, clients also decrement some of the counters.
    Counter {
        falls: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum JobDelivery {
    AtLeastOnce,
    ExactlyOnce,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// The approximate number of operations per object during the main phase.
    operations_per_key: u64,
    /// How long replicas may make no progress before they agree, in milliseconds. If no checker compares
    /// replicas, it is the idle time before the final reads.
    settle_ms: u64,
    /// The number of objects. By default it is computed from `operations_per_key` and the run's
    /// rate and duration.
    objects: Option<u64>,
    /// Makes some objects busier than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
    /// Whether counters are also decremented. By default, every second counter is decremented.
    falls: Option<bool>,
    /// Whether updates are applied in the background. If `set` states `false`, each read must also have
    /// every element that was acknowledged before it began.
    eventual: Option<bool>,
    /// How long updates may take to become visible, in milliseconds. With `eventual`, the default is
    /// 30000. Replicas that must converge get the larger of this and `settle_ms`.
    pub(crate) catch_up_ms: Option<u64>,
    /// How often a job may run. Only for `set` with `eventual`, where the default is
    /// `at-least-once`.
    delivery: Option<JobDelivery>,
    /// A fault may lose updates that were acknowledged at most this many milliseconds before it.
    may_lose_ms: Option<u64>,
    /// Whether reads at one node must be monotonic, never returning older state than before.
    /// Defaults to what the target claims. If `counter` states `false`, only its final reads are judged.
    monotone: Option<bool>,
    /// The fraction of clients that only read.
    readers_share: f64,
    /// If set, clients return to a key after it has been unused for this long. This tests eviction
    /// and compaction.
    idle: Option<DurationRange>,
    /// The fraction of writes that are deletes, on half of the registers. The default is 0.3 if the
    /// client supports `delete`.
    delete_share: Option<f64>,
    /// The size of the largest value of a register, from 32 to 500000 bytes. If set, all values are
    /// strings.
    value_bytes: Option<usize>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            operations_per_key: 100,
            settle_ms: 1_000,
            objects: None,
            skew: KeySkew::default(),
            falls: None,
            eventual: None,
            catch_up_ms: None,
            delivery: None,
            may_lose_ms: None,
            monotone: None,
            readers_share: 0.4,
            idle: None,
            delete_share: None,
            value_bytes: None,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_fraction("readers_share", self.readers_share)?;
        check_fraction("delete_share", self.delete_share.unwrap_or_default())?;
        check_value_bytes(self.value_bytes)?;
        check_in_range("operations_per_key", self.operations_per_key, 1..=100_000)?;
        if self.settle_ms > 60_000 {
            return Err(OptionError::new("settle_ms", "must be at most 60000"));
        }
        if self.catch_up_ms > Some(600_000) {
            return Err(OptionError::new("catch_up_ms", "must be at most 600000"));
        }
        check_in_range("objects", self.objects.unwrap_or(1), 1..=OBJECTS_MAX)
    }

    /// Passes `settle_ms`, `may_lose_ms` and `monotone` on to the checkers.
    fn assume(&self, assumptions: &mut Assumptions) {
        assumptions.settle_ms = self.lag_ms();
        assumptions.may_lose_ms = self.may_lose_ms.or(assumptions.may_lose_ms);
        assumptions.monotone = self.monotone.unwrap_or(assumptions.monotone);
    }

    fn variations(&self, _: &Json, context: &VariationContext) -> Vec<Variation> {
        let mut mixes = vec![json!({ "readers_share": 0.7 })];
        let mut lives = vec![json!({ "skew": 1.5 })];
        // Background workers may not keep up with more updates, and clients poll each lagging object.
        if !self.is_eventual() {
            mixes.push(json!({ "readers_share": 0.1 }));
            lives.extend([json!({ "operations_per_key": context.short_key_life(), "idle": context.idle_times() }), json!({ "operations_per_key": 1_000 })]);
        }
        vec![mixes, lives]
    }
}

impl Options {
    /// How long replicas may make no progress. The final reads of eventual objects wait for `catch_up_ms` themselves.
    fn lag_ms(&self) -> u64 {
        let catch_up = self.catch_up_ms.filter(|_| !self.is_eventual());
        self.settle_ms.max(catch_up.unwrap_or(0))
    }

    pub(super) fn allows_stale_counts(&self) -> bool {
        self.is_eventual() || self.monotone == Some(false)
    }

    pub(super) const fn is_exactly_once(&self) -> bool {
        matches!(self.delivery, Some(JobDelivery::ExactlyOnce))
    }

    pub(super) const fn settle_nanos(&self) -> Nanos {
        self.settle_ms.saturating_mul(1_000_000)
    }

    pub(crate) const fn is_eventual(&self) -> bool {
        matches!(self.eventual, Some(true))
    }

    pub(super) const fn forbids_stale_reads(&self) -> bool {
        matches!((self.eventual, self.may_lose_ms), (Some(false), None))
    }

    /// How long background work may stall. There is no limit if updates may be lost.
    pub(super) fn standstill_limit(&self) -> Option<Nanos> {
        self.may_lose_ms.is_none().then_some(self.catch_up_nanos())
    }

    /// How long the final reads may wait for late updates.
    pub(crate) fn catch_up_nanos(&self) -> Nanos {
        match self.is_eventual() {
            true => self
                .catch_up_ms
                .unwrap_or(CATCH_UP_MS)
                .saturating_mul(1_000_000),
            false => 0,
        }
    }
}

/// Generates the operations on the registers, sets and counters of a run. Each operation is a pure
/// function of the seed and of the operation's sequence number.
#[derive(Clone, Debug)]
pub(crate) struct ObjectLoad {
    families: Vec<ObjectLoadKind>,
    count: u64,
    skew: KeySkew,
    falls: Option<bool>,
    names: ObjectNames,
    seed: Seed,
}

impl ObjectLoad {
    /// Builds generators that update and read the objects, and finally read each at every node.
    pub(crate) fn build_generators(
        object_kinds: Vec<ObjectLoadKind>,
        seed: Seed,
        options: &Options,
        context: &LoadContext<'_>,
    ) -> WorkloadGenerators {
        let turns = context.estimated_operations();
        let min = ACTIVE_OBJECTS * object_kinds.len() as u64;
        let count = (turns / options.operations_per_key).clamp(min, OBJECTS_MAX.max(min));
        let count = options.objects.unwrap_or(count);
        let objects = Self {
            families: object_kinds,
            count,
            skew: options.skew,
            falls: options.falls,
            names: context.object_names().clone(),
            seed: seed.named("objects"),
        };
        let readers = count_readers(context.clients, options.readers_share);
        let share = readers as f64 / context.clients.max(1) as f64;
        let turns_of = |share: f64| ((turns as f64 * share) as u64).max(1);
        let updates = objects.clone().into_update_generator(turns_of(1.0 - share));
        let reads = objects
            .clone()
            .into_read_generator(seed.named("reads"), turns_of(share));
        let has_jobs = objects.families.contains(&ObjectLoadKind::Jobs);
        let ledger = UpdateLedger::new(has_jobs);
        let updates = WithLedger::new(updates, ledger.clone());
        let reads = WithLedger::new(reads, ledger.clone());
        let reads: Box<dyn Generator> = if options.catch_up_nanos() > 0 || has_jobs {
            Box::new(RereadLagging::new(reads, ledger.clone()))
        } else {
            Box::new(reads)
        };
        let main = Reserve::new(
            seed.named("reserve"),
            vec![(context.clients - readers, Box::new(updates))],
            reads,
        );
        let main = Stagger::new(seed.named("rate"), context.rate, main);
        let main = context.limit_main_phase(main);
        let finale = objects.into_final_reads(context, options, &ledger);
        WorkloadGenerators {
            main: Box::new(main),
            finale: Box::new(Stagger::new(seed.named("finale"), context.rate, finale)),
        }
        .with_idle_keys(options.idle, context)
        .with_deletes(options.delete_share, context)
    }

    fn object_kind(&self, object: u64) -> ObjectLoadKind {
        let families = self.families.len().max(1) as u64;
        let index = usize::try_from(object % families).unwrap_or_default();
        self.families
            .get(index)
            .copied()
            .unwrap_or(ObjectLoadKind::Register)
    }

    fn object_key(&self, object: u64) -> Scalar {
        let letter = match self.object_kind(object) {
            ObjectLoadKind::Register => 'r',
            ObjectLoadKind::Set { .. } | ObjectLoadKind::Jobs => 's',
            ObjectLoadKind::Counter { .. } => 'c',
        };
        self.names.name(format_args!("{letter}{object}"))
    }

    /// Chooses the index of a random object among the few that are in use for operation number
    /// `turn`. `total_turns` is the expected number of operations.
    fn draw_object(&self, turn: u64, total_turns: u64, rng: &mut Pcg64Mcg) -> u64 {
        if let Some(object) = self.draw_skewed_object(turn, total_turns, rng) {
            return object;
        }
        // Only a few consecutive objects are in use at a time. This window moves from the first
        // objects to the last ones during the run.
        let window = (ACTIVE_OBJECTS * self.families.len() as u64).min(self.count);
        let last = self.count.saturating_sub(window);
        let first = (turn.min(total_turns) * (last + 1) / total_turns.max(1)).min(last);
        first + rng.random_range(0..window)
    }

    /// With a skew, the objects are used in consecutive batches. A hot object must retire too:
    /// otherwise the reads of a set would grow, and the bounds of a counter widen, throughout the run.
    fn draw_skewed_object(&self, turn: u64, total_turns: u64, rng: &mut Pcg64Mcg) -> Option<u64> {
        let families = self.families.len().max(1) as u64;
        let batches = (self.count / (SKEWED_OBJECTS * families)).max(1);
        let batch = (turn.min(total_turns) * batches / total_turns.max(1)).min(batches - 1);
        let [first, end] = [batch, batch + 1].map(|batch| batch * self.count / batches);
        let rank = self.skew.draw_if_skewed((end - first) / families, rng)?;
        Some(first + rank * families + rng.random_range(0..families))
    }

    fn read_operation(&self, object: u64) -> Operation {
        let key = self.object_key(object);
        match self.object_kind(object) {
            ObjectLoadKind::Register => Operation::Read { key },
            ObjectLoadKind::Set { .. } | ObjectLoadKind::Jobs => Operation::Members { key },
            ObjectLoadKind::Counter { .. } => Operation::Count { key },
        }
    }

    fn into_read_generator(self, seed: Seed, total_turns: u64) -> impl Generator {
        FromFn::new(seed, move |rng: &mut Pcg64Mcg, turn| {
            Some(self.read_operation(self.draw_object(turn, total_turns, rng)))
        })
    }

    fn into_update_generator(self, total_turns: u64) -> impl Generator {
        FromFn::new(self.seed, move |_: &mut Pcg64Mcg, turn| {
            Some(self.update_operation(turn, total_turns))
        })
    }

    /// Whether elements are also removed from this set, or this counter is also decremented. By
    /// default, this is true for every second object.
    fn has_removals(&self, object: u64) -> bool {
        match (self.falls, self.object_kind(object)) {
            (Some(falls), ObjectLoadKind::Counter { .. }) => falls,
            _ => (object / self.families.len() as u64) % 2 == 1,
        }
    }

    /// Chooses the target of update number `turn`. Returns the object's index, and whether the
    /// update adds (`true`) or removes (`false`).
    fn choose_update(&self, turn: u64, total_turns: u64) -> (u64, bool) {
        let mut rng = self.seed.numbered(turn).draws();
        let object = self.draw_object(turn, total_turns, &mut rng);
        let adds = !self.has_removals(object) || rng.random_range(0..4) > 0;
        (object, adds)
    }

    fn update_operation(&self, turn: u64, total_turns: u64) -> Operation {
        let (object, adds) = self.choose_update(turn, total_turns);
        let key = self.object_key(object);
        let value = unique_value(turn);
        match self.object_kind(object) {
            ObjectLoadKind::Register => Operation::Write { key, value },
            ObjectLoadKind::Set { removes: true } if !adds => {
                let value = unique_value(self.find_recent_addition(object, turn, total_turns));
                Operation::Remove { key, value }
            }
            ObjectLoadKind::Set { .. } | ObjectLoadKind::Jobs => Operation::Add { key, value },
            ObjectLoadKind::Counter { falls } => {
                let by = (turn % 5) as i64 + 1;
                let by = if falls && !adds { -by } else { by };
                Operation::Increment { key, by }
            }
        }
    }

    /// Returns the sequence number of a recent update that added an element to `set`. Returns
    /// `turn`, the number of the current update, if there is none.
    fn find_recent_addition(&self, set: u64, turn: u64, total_turns: u64) -> u64 {
        // Each update is a pure function of its sequence number, so earlier updates can be
        // recomputed.
        let earlier_turns = turn.saturating_sub(REMOVAL_LOOKBACK)..turn;
        let mut added = earlier_turns
            .rev()
            .filter(|turn| self.choose_update(*turn, total_turns) == (set, true));
        let skipped = usize::try_from(turn % 3).unwrap_or_default();
        added.nth(skipped).unwrap_or(turn)
    }

    /// Builds the final reads. After any pause for `settle_ms`, every object is read at every node until
    /// the read succeeds. Each eventual object is then reread until it shows all acknowledged updates.
    fn into_final_reads(
        self,
        context: &LoadContext<'_>,
        options: &Options,
        ledger: &UpdateLedger,
    ) -> impl Generator + use<> {
        let catch_up = options.catch_up_nanos();
        let settle = match self.families[..] {
            _ if context.system.awaits_convergence => 0,
            [ObjectLoadKind::Counter { .. }] if !options.allows_stale_counts() => {
                options.settle_nanos()
            }
            _ => options.lag_ms().saturating_mul(1_000_000),
        };
        // A lease may expire, and its job run again, long after every job has run once.
        let wait_min = if options.is_exactly_once() && self.families == [ObjectLoadKind::Jobs] {
            catch_up
        } else {
            0
        };
        let (clients, nodes) = (context.clients, context.nodes.max(1));
        let reads = EachThread::new(clients, |thread| {
            // The threads that are bound to one node divide the objects among themselves.
            let node_threads = (clients - 1 - thread % nodes) / nodes + 1;
            let own_objects = (0..self.count).filter(|object| {
                let turn = usize::try_from(*object).unwrap_or_default() % node_threads;
                turn == thread / nodes
            });
            let reads = own_objects
                .clone()
                .map(|object| retry_until_ok(self.read_operation(object)));
            let is_late = |object: &u64| {
                let can_lag = matches!(
                    self.object_kind(*object),
                    ObjectLoadKind::Counter { .. } | ObjectLoadKind::Jobs
                );
                can_lag && catch_up > 0
            };
            let late = own_objects.filter(is_late).map(|object| {
                let read = FromFn::repeat(self.read_operation(object));
                Box::new(UntilCaughtUp::new(read, ledger.clone(), wait_min)) as _
            });
            // Interleave the repeated reads of all objects, so that an object that never catches
            // up does not block the reads of the others.
            let late = Any::new(self.seed.named("late"), late.collect());
            Box::new(Sequence::new(reads.chain([Box::new(late) as _]).collect()))
        });
        TimeLimit::new(
            settle.saturating_add(FINALE_MAX).saturating_add(catch_up),
            StartDelay::new(settle, reads),
        )
    }
}

/// Returns the value that update number `turn` writes or adds. No other update uses the same value.
const fn unique_value(turn: u64) -> Scalar {
    Scalar::Int(turn as i64 + 1)
}

pub(crate) fn supports_operation(context: &LoadContext<'_>, kind: OperationKind) -> bool {
    context.available.contains(&kind)
}
