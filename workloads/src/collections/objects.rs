//! The load on registers, sets and counters: a few objects at a time, read everywhere at the end.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use tribunal_results::options::OptionError;
use tribunal_results::{Answer, Assumptions, Nanos, Operation, OperationKind, Outcome, Scalar};

use crate::generator::{
    Any, Completion, EachThread, FromFn, Generator, GeneratorContext, Offer, Proposal, Reserve,
    Seed, Sequence, Stagger, StartDelay, TimeLimit,
};
use crate::workload::{
    FINALE_MAX, LoadSetting, ObjectNames, WorkloadContext, WorkloadGenerators, WorkloadOptions,
    check_range, count_readers, until_ok,
};

const READERS_SHARE: f64 = 0.4;
/// There are no more objects than this, so that all can be read at every node in the end.
const OBJECTS_MAX: u64 = 1_000;
/// How many objects of each family are worked on at once.
const AT_ONCE: u64 = 2;
/// A removal looks this many turns back for an element to remove.
const REMOVES_BACK: u64 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectLoadKind {
    Register,
    /// A set; elements are removed from some of them if `removes`.
    Set {
        removes: bool,
    },
    /// A counter; some are decremented too if `falls`.
    Counter {
        falls: bool,
    },
}

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// About how many operations each object gets while clients are at work.
    operations_per_key: u64,
    /// How long, in milliseconds, nothing is asked before the final reads.
    settle_ms: u64,
    /// Number of objects; if absent, it follows from the other options and the rate.
    objects: Option<u64>,
    /// Whether counters fall as well as rise; every other one does if absent.
    falls: Option<bool>,
    /// Whether updates of counters may be seen late.
    eventual: bool,
    /// How long, in ms, the final reads of such counters wait for all updates.
    catch_up_ms: u64,
    /// How old, in milliseconds, acknowledged updates may be that the system loses in a fault.
    may_lose_ms: Option<u64>,
    /// Whether a node never goes back behind what it has shown; if absent, as the target says.
    monotone: Option<bool>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            operations_per_key: 100,
            settle_ms: 1_000,
            objects: None,
            falls: None,
            eventual: false,
            catch_up_ms: 30_000,
            may_lose_ms: None,
            monotone: None,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_range("operations_per_key", self.operations_per_key, 1..=100_000)?;
        if self.settle_ms > 60_000 {
            return Err(OptionError::new("settle_ms", "must be at most 60000"));
        }
        if self.catch_up_ms > 600_000 {
            return Err(OptionError::new("catch_up_ms", "must be at most 600000"));
        }
        check_range("objects", self.objects.unwrap_or(1), 1..=OBJECTS_MAX)
    }

    /// Replicas have as long to agree as the workload rests before its final reads.
    fn assume(&self, assume: &mut Assumptions) {
        assume.settle_ms = self.settle_ms;
        assume.may_lose_ms = self.may_lose_ms.or(assume.may_lose_ms);
        assume.monotone = self.monotone.unwrap_or(assume.monotone);
    }
}

impl Options {
    pub(crate) const fn eventual(&self) -> bool {
        self.eventual
    }

    /// How long final reads may wait for updates that are seen late.
    pub(crate) const fn catch_up_time(&self) -> Nanos {
        match self.eventual {
            true => self.catch_up_ms.saturating_mul(1_000_000),
            false => 0,
        }
    }
}

/// The objects of a run. The seed and the turn's number decide what a turn does.
#[derive(Clone, Debug)]
pub(crate) struct ObjectLoad {
    families: Vec<ObjectLoadKind>,
    count: u64,
    falls: Option<bool>,
    names: ObjectNames,
    seed: Seed,
}

impl ObjectLoad {
    /// Clients update and read the objects, and in the end each is read at each node.
    pub(crate) fn program(
        families: Vec<ObjectLoadKind>,
        seed: Seed,
        options: &Options,
        setting: &LoadSetting<'_>,
    ) -> WorkloadGenerators {
        let turns = setting.turns();
        let least = AT_ONCE * families.len() as u64;
        let count = (turns / options.operations_per_key).clamp(least, OBJECTS_MAX.max(least));
        let count = options.objects.unwrap_or(count);
        let objects = Self {
            families,
            count,
            falls: options.falls,
            names: setting.names().clone(),
            seed: seed.named("objects"),
        };
        let readers = count_readers(setting.clients, READERS_SHARE);
        let share = readers as f64 / setting.clients.max(1) as f64;
        let turns_of = |share: f64| ((turns as f64 * share) as u64).max(1);
        let updates = objects.clone().updates(turns_of(1.0 - share));
        let reads = objects.clone().reads(seed.named("reads"), turns_of(share));
        let main = Reserve::new(
            seed.named("reserve"),
            vec![(setting.clients - readers, Box::new(updates))],
            Box::new(reads),
        );
        let main = Stagger::new(seed.named("rate"), setting.rate, main);
        let main = TimeLimit::new(setting.time_limit, main);
        let sums = CounterSums::default();
        let main = WithSums {
            child: main,
            sums: sums.clone(),
        };
        let settle = options.settle_ms.saturating_mul(1_000_000);
        let finale = objects.finale(setting, settle, (options.catch_up_time(), &sums));
        WorkloadGenerators {
            main: Box::new(main),
            finale: Box::new(Stagger::new(seed.named("finale"), setting.rate, finale)),
        }
    }

    fn family(&self, object: u64) -> ObjectLoadKind {
        let families = self.families.len().max(1) as u64;
        let at = usize::try_from(object % families).unwrap_or_default();
        self.families
            .get(at)
            .copied()
            .unwrap_or(ObjectLoadKind::Register)
    }

    fn key(&self, object: u64) -> Scalar {
        let letter = match self.family(object) {
            ObjectLoadKind::Register => 'r',
            ObjectLoadKind::Set { .. } => 's',
            ObjectLoadKind::Counter { .. } => 'c',
        };
        self.names.name(format_args!("{letter}{object}"))
    }

    /// Draws one of the few objects that are in use at a turn.
    fn object(&self, turn: u64, turns: u64, draws: &mut Pcg64Mcg) -> u64 {
        let window = (AT_ONCE * self.families.len() as u64).min(self.count);
        let last = self.count.saturating_sub(window);
        let first = (turn.min(turns) * (last + 1) / turns.max(1)).min(last);
        first + draws.random_range(0..window)
    }

    fn read(&self, object: u64) -> Operation {
        let key = self.key(object);
        match self.family(object) {
            ObjectLoadKind::Register => Operation::Read { key },
            ObjectLoadKind::Set { .. } => Operation::Members { key },
            ObjectLoadKind::Counter { .. } => Operation::Count { key },
        }
    }

    fn reads(self, seed: Seed, turns: u64) -> impl Generator {
        FromFn::new(seed, move |draws: &mut Pcg64Mcg, turn| {
            Some(self.read(self.object(turn, turns, draws)))
        })
    }

    fn updates(self, turns: u64) -> impl Generator {
        FromFn::new(self.seed, move |_: &mut Pcg64Mcg, turn| {
            Some(self.update(turn, turns))
        })
    }

    /// Whether some updates remove or decrement: by default for every other object.
    fn takes_back(&self, object: u64) -> bool {
        match (self.falls, self.family(object)) {
            (Some(falls), ObjectLoadKind::Counter { .. }) => falls,
            _ => (object / self.families.len() as u64) % 2 == 1,
        }
    }

    /// The object of a turn's update, and whether it adds.
    fn choice(&self, turn: u64, turns: u64) -> (u64, bool) {
        let mut draws = self.seed.numbered(turn).draws();
        let object = self.object(turn, turns, &mut draws);
        let adds = !self.takes_back(object) || draws.random_range(0..4) > 0;
        (object, adds)
    }

    fn update(&self, turn: u64, turns: u64) -> Operation {
        let (object, adds) = self.choice(turn, turns);
        let key = self.key(object);
        let value = value_of(turn);
        match self.family(object) {
            ObjectLoadKind::Register => Operation::Write { key, value },
            ObjectLoadKind::Set { removes: true } if !adds => {
                let value = value_of(self.added_before(object, turn, turns));
                Operation::Remove { key, value }
            }
            ObjectLoadKind::Set { .. } => Operation::Add { key, value },
            ObjectLoadKind::Counter { falls } => {
                let by = (turn % 5) as i64 + 1;
                let by = if falls && !adds { -by } else { by };
                Operation::Increment { key, by }
            }
        }
    }

    /// The turn of a recent addition to a set; `turn` itself if there is none.
    fn added_before(&self, set: u64, turn: u64, turns: u64) -> u64 {
        let back = turn.saturating_sub(REMOVES_BACK)..turn;
        let mut added = back
            .rev()
            .filter(|turn| self.choice(*turn, turns) == (set, true));
        let skipped = usize::try_from(turn % 3).unwrap_or_default();
        added.nth(skipped).unwrap_or(turn)
    }

    /// After a pause, the threads of each node read all objects there until answered. If there is
    /// time to catch up, they then read counters until these show all acknowledged increments.
    fn finale(
        self,
        setting: &LoadSetting<'_>,
        settle: Nanos,
        (catch_up, sums): (Nanos, &CounterSums),
    ) -> impl Generator + use<> {
        let (clients, nodes) = (setting.clients, setting.nodes.max(1));
        let reads = EachThread::new(clients, |thread| {
            let of_node = (clients - 1 - thread % nodes) / nodes + 1;
            let mine = (0..self.count).filter(|object| {
                let turn = usize::try_from(*object).unwrap_or_default() % of_node;
                turn == thread / nodes
            });
            let reads = mine.clone().map(|object| until_ok(self.read(object)));
            let is_late = |object: &u64| {
                let is_counter = matches!(self.family(*object), ObjectLoadKind::Counter { .. });
                is_counter && catch_up > 0
            };
            let late = mine.filter(is_late).map(|object| {
                let read = FromFn::repeat(self.read(object));
                Box::new(UntilSummedUp::new(read, sums.clone())) as _
            });
            // Side by side: a counter that never catches up must not keep the others from being read.
            let late = Any::new(self.seed.named("late"), late.collect());
            Box::new(Sequence::new(reads.chain([Box::new(late) as _]).collect()))
        });
        TimeLimit::new(
            settle.saturating_add(FINALE_MAX).saturating_add(catch_up),
            StartDelay::new(settle, reads),
        )
    }
}

/// The value that a turn writes or adds; no two turns the same.
const fn value_of(turn: u64) -> Scalar {
    Scalar::Int(turn as i64 + 1)
}

pub(crate) fn has_operation(setting: &LoadSetting<'_>, kind: OperationKind) -> bool {
    setting.available.contains(&kind)
}

/// Pause between two reads of a counter that lacks increments.
const READ_PAUSE: Nanos = 500_000_000;

/// How many answers in a row must show all increments.
const ANSWERS_NEEDED: u32 = 2;

/// The possible sums of a counter's increments: indeterminate ones may count or not.
#[derive(Clone, Copy, Debug, Default)]
struct SumRange {
    least: i128,
    most: i128,
}

/// The sums of all counters of a run; clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct CounterSums(Arc<Mutex<BTreeMap<Scalar, SumRange>>>);

impl CounterSums {
    fn add(&self, completion: &Completion<'_>) {
        let Operation::Increment { key, by } = completion.operation else {
            return;
        };
        let by = i128::from(*by);
        let (least, most) = match completion.outcome {
            Outcome::Ok(_) => (by, by),
            Outcome::Info(_) => (by.min(0), by.max(0)),
            Outcome::Fail(_) => return,
        };
        let mut sums = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = sums.entry(key.clone()).or_default();
        sum.least += least;
        sum.most += most;
    }

    /// Whether a read shows a possible sum.
    fn explains(&self, completion: &Completion<'_>) -> bool {
        let (Operation::Count { key }, Outcome::Ok(Answer::Value(Some(Scalar::Int(count))))) =
            (completion.operation, completion.outcome)
        else {
            return false;
        };
        let sums = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let sum = sums.get(key).copied().unwrap_or_default();
        (sum.least..=sum.most).contains(&i128::from(*count))
    }
}

/// Adds up the increments of another generator.
pub(super) struct WithSums<G> {
    pub(super) child: G,
    pub(super) sums: CounterSums,
}

impl<G: Generator> Generator for WithSums<G> {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        self.child.offer(view)
    }

    fn taken(&mut self, view: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.child.taken(view, proposal, route);
    }

    fn completed(&mut self, view: &GeneratorContext<'_>, ended: &Completion<'_>, route: &[u32]) {
        self.sums.add(ended);
        self.child.completed(view, ended, route);
    }
}

/// Repeats the read of a counter until several answers in a row show all acknowledged increments: a
/// counter that still rises may pass the right sum.
pub(super) struct UntilSummedUp<G> {
    child: G,
    sums: CounterSums,
    /// How many answers in a row showed them.
    explained: u32,
    not_before: Nanos,
}

impl<G: Generator> UntilSummedUp<G> {
    pub(super) const fn new(child: G, sums: CounterSums) -> Self {
        Self {
            child,
            sums,
            explained: 0,
            not_before: 0,
        }
    }
}

impl<G: Generator> Generator for UntilSummedUp<G> {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        if self.explained >= ANSWERS_NEEDED {
            return Offer::Exhausted;
        }
        self.child.offer(view).not_before(self.not_before)
    }

    fn taken(&mut self, view: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.child.taken(view, proposal, route);
    }

    fn completed(&mut self, view: &GeneratorContext<'_>, ended: &Completion<'_>, route: &[u32]) {
        self.explained = match self.sums.explains(ended) {
            true => self.explained + 1,
            false => 0,
        };
        self.not_before = view.time + READ_PAUSE;
        self.child.completed(view, ended, route);
    }
}
