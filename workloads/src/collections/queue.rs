//! Enqueues unique elements, and dequeues them. At the end, the queues are emptied.
//!
//! A job queue may hide an element for a while after its worker has crashed. So the final dequeues go
//! on until every acknowledged element has been received, or the queues have answered "empty" for
//! `catch_up_ms`. If no element may arrive twice, they always wait that long.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand::RngExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::options::OptionError;
use tribunal_results::{Answer, Assumptions, Nanos, Operation, OperationKind, Outcome, Scalar};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, Generator, GeneratorContext, Offer, Proposal, Seed, Stagger, StartDelay, TurnRng,
};
use crate::option_checks::{check_fraction, check_in_range};
use crate::shape::KeySkew;
use crate::workload::{
    FINALE_MAX, IDLE_TIME, LoadContext, TypedWorkload, Variation, VariationContext,
    WorkloadContext, WorkloadGenerators, WorkloadOptions,
};

/// The pause between final dequeues while the queues are empty.
const POLL_PAUSE: Nanos = 100_000_000;
/// The final wait takes at least this many answers, so that one slow answer or stall cannot end it.
const EMPTIES_MIN: u64 = 5;
/// The maximum number of elements that are kept in the first queue.
const BACKLOG_MAX: usize = 16;
/// A single queue has no backlog during every fourth stretch of this many operations, because other
/// bugs need an empty queue.
const STRETCH: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum QueueDelivery {
    AtLeastOnce,
    ExactlyOnce,
    /// Exactly once, and in order.
    Fifo,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// The number of queues.
    keys: usize,
    /// Makes some queues busier than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
    /// The fraction of operations that are enqueues.
    enqueue_share: f64,
    /// The delivery guarantee to check.
    delivery: QueueDelivery,
    /// How long the queues must stay empty at the end before a missing element counts as lost, in
    /// milliseconds.
    catch_up_ms: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keys: 2,
            skew: KeySkew::default(),
            enqueue_share: 0.5,
            delivery: QueueDelivery::AtLeastOnce,
            catch_up_ms: 10_000,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_in_range("keys", self.keys, 1..=1_000)?;
        check_in_range("catch_up_ms", self.catch_up_ms, 0..=600_000)?;
        check_fraction("enqueue_share", self.enqueue_share)
    }

    fn variations(&self, _: &Json, _: &VariationContext) -> Vec<Variation> {
        let mut mixes = vec![json!({ "enqueue_share": 0.25 })];
        // The order of a long backlog is expensive to check.
        if self.delivery != QueueDelivery::Fifo {
            mixes.push(json!({ "enqueue_share": 0.65 }));
        }
        vec![
            mixes,
            vec![json!({ "keys": 1 }), json!({ "keys": 8, "skew": 2 })],
        ]
    }
}

/// The queue workload.
pub(crate) struct QueueWorkload;

impl TypedWorkload for QueueWorkload {
    type Options = Options;

    const NAME: &'static str = "queue";
    const ABOUT: &'static str = "enqueues of unique elements and dequeues; none may be lost";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Enqueue, OperationKind::Dequeue];
    const CHECKERS: &'static [&'static str] = &["at-least-once", "exactly-once", "linearizable"];
    const CROSS_OBSERVATIONS: u64 = 0;

    fn judges(options: &Options) -> &'static [&'static str] {
        match options.delivery {
            QueueDelivery::AtLeastOnce => &["at-least-once"],
            QueueDelivery::ExactlyOnce => &["at-least-once", "exactly-once"],
            QueueDelivery::Fifo => Self::CHECKERS,
        }
    }

    fn extra_finale_time(options: &Options) -> Nanos {
        3 * FINALE_MAX + options.catch_up_ms * 1_000_000
    }

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn catch_up_time(options: &Options, _: Nanos) -> Option<Nanos> {
        Some(options.catch_up_ms * 1_000_000)
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named("queue");
        let keys: Vec<Scalar> = (0..options.keys)
            .map(|i| context.object_names().name(format_args!("q{i}")))
            .collect();
        let ledger = Ledger::default();
        let main = QueueLoad {
            keys: keys.clone(),
            enqueue_share: options.enqueue_share,
            skew: options.skew,
            rng: TurnRng::new(seed),
            ledger: ledger.clone(),
            cut_off: BTreeSet::new(),
            // A crash leaves up to one indeterminate dequeue per client, and each excuses a loss.
            backlog_min: (context.clients + 2).min(BACKLOG_MAX),
            backlog: 0,
            is_accepting: true,
        };
        let main = Stagger::new(seed.named("rate"), context.rate, main);
        let finale = FinalDequeues {
            keys,
            ledger,
            catch_up: options.catch_up_ms * 1_000_000,
            recovery: context.system.recovery,
            awaits_redelivery: options.delivery != QueueDelivery::AtLeastOnce,
            ..FinalDequeues::default()
        };
        WorkloadGenerators {
            main: Box::new(context.limit_main_phase(main)),
            finale: Box::new(StartDelay::new(IDLE_TIME, finale)),
        }
    }
}

#[derive(Debug, Default)]
struct LedgerState {
    /// Elements that were acknowledged, and not yet received.
    owed: BTreeSet<Scalar>,
    /// Elements that were received, and not yet acknowledged.
    early: BTreeSet<Scalar>,
}

/// The elements that are still in the queues, shared by both phases.
#[derive(Clone, Debug, Default)]
struct Ledger(Arc<Mutex<LedgerState>>);

impl Ledger {
    fn lock(&self) -> MutexGuard<'_, LedgerState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn observe(&self, completion: &Completion<'_>) {
        let LedgerState { owed, early } = &mut *self.lock();
        let (value, settled, pending) = match (completion.operation, completion.outcome) {
            (Operation::Enqueue { value, .. }, Outcome::Ok(_)) => (value, early, owed),
            (_, Outcome::Ok(Answer::Value(Some(value)))) => (value, owed, early),
            _ => return,
        };
        if !settled.remove(value) {
            pending.insert(value.clone());
        }
    }
}

struct QueueLoad {
    keys: Vec<Scalar>,
    enqueue_share: f64,
    skew: KeySkew,
    rng: TurnRng,
    ledger: Ledger,
    /// Threads whose last operation was indeterminate or found no connection. They only enqueue,
    /// because every indeterminate dequeue can hide a lost element.
    cut_off: BTreeSet<usize>,
    /// How many elements the first queue keeps, so that a fault has something to lose.
    backlog_min: usize,
    /// The number of its acknowledged elements that no dequeue can have taken.
    backlog: i64,
    /// Whether its last enqueue succeeded. A bounded queue may be too small for the backlog.
    is_accepting: bool,
}

impl QueueLoad {
    fn lacks_backlog(&self, key: &Scalar) -> bool {
        self.keys.first() == Some(key)
            && self.is_accepting
            && self.backlog <= self.backlog_min as i64
            && (self.keys.len() > 1 || !(self.rng.turn() / STRETCH).is_multiple_of(4))
    }
}

impl Generator for QueueLoad {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let mut rng = self.rng.draws();
        let Some(key) = self
            .keys
            .get(self.skew.draw_index(self.keys.len(), &mut rng))
            .cloned()
        else {
            return Offer::Exhausted;
        };
        context.propose_on_free_thread(context.time, |thread| {
            match rng.random_bool(self.enqueue_share)
                || self.cut_off.contains(&thread)
                || self.lacks_backlog(&key)
            {
                true => Operation::Enqueue {
                    key,
                    value: Scalar::Int(self.rng.turn().cast_signed() + 1),
                },
                false => Operation::Dequeue { key },
            }
        })
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.rng.advance();
        if let Operation::Dequeue { key } = &proposal.operation {
            self.backlog -= i64::from(self.keys.first() == Some(key));
        }
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        self.ledger.observe(completion);
        match (completion.operation, completion.outcome) {
            (operation, _) if operation.key() != self.keys.first() => {}
            (Operation::Enqueue { .. }, outcome) => {
                self.is_accepting = matches!(outcome, Outcome::Ok(_));
                self.backlog += i64::from(self.is_accepting);
            }
            (_, Outcome::Fail(_) | Outcome::Ok(Answer::Value(None))) => self.backlog += 1,
            _ => {}
        }
        match completion.outcome {
            Outcome::Info(_) => self.cut_off.insert(completion.thread),
            Outcome::Fail(reason)
                if matches!(reason.code.as_str(), "no-connection" | "not-sent") =>
            {
                self.cut_off.insert(completion.thread)
            }
            _ => self.cut_off.remove(&completion.thread),
        };
    }
}

/// Dequeues from one queue at a time until it is empty, in rounds.
#[derive(Default)]
struct FinalDequeues {
    keys: Vec<Scalar>,
    ledger: Ledger,
    catch_up: Nanos,
    recovery: Nanos,
    awaits_redelivery: bool,
    /// The number of times that a queue was found empty.
    empties: usize,
    /// When the last element arrived, or else the first dequeue began.
    last_element: Option<Nanos>,
    /// How long the queues have answered "empty" since then. Time with errors does not count.
    empty_for: Nanos,
    last_completion: Option<Nanos>,
    next_at: Nanos,
    is_busy: bool,
    is_done: bool,
}

impl Generator for FinalDequeues {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        match self.keys.get(self.empties % self.keys.len()).cloned() {
            _ if self.is_busy => Offer::Pending,
            Some(key) if !self.is_done => {
                context.propose_on_free_thread(self.next_at, |_| Operation::Dequeue { key })
            }
            _ => Offer::Exhausted,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {
        self.is_busy = true;
        self.last_element.get_or_insert(context.time);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        self.is_busy = false;
        let owed = self.ledger.lock().owed.len();
        self.ledger.observe(completion);
        let remaining = self.ledger.lock().owed.len();
        if remaining < owed {
            self.last_element = Some(context.time);
            self.empty_for = 0;
        }
        let previous = self.last_completion.replace(context.time);
        let waited = context
            .time
            .saturating_sub(self.last_element.unwrap_or_default());
        match completion.outcome {
            Outcome::Ok(Answer::Value(Some(_))) => {
                self.is_done = waited > self.catch_up + FINALE_MAX
            }
            Outcome::Ok(_) => {
                self.empties += 1;
                let elapsed = previous.map_or(0, |time| context.time.saturating_sub(time));
                self.empty_for += elapsed.min(self.catch_up / EMPTIES_MIN);
                if self.empties.is_multiple_of(self.keys.len()) {
                    self.is_done = (remaining == 0 && !self.awaits_redelivery)
                        || self.empty_for >= self.catch_up;
                    self.next_at = context.time + POLL_PAUSE;
                }
            }
            _ => {
                (self.is_done, self.next_at) = (
                    waited.saturating_sub(self.catch_up) > self.recovery.saturating_add(FINALE_MAX),
                    context.time + POLL_PAUSE,
                )
            }
        }
    }
}
