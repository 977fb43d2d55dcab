//! Writes to a feed while subscribers follow it.
//!
//! The first threads are subscribers, and the others write. Both share what they have learned about
//! the feed's positions, so that subscribers can start in its past or future.
//!
//! At the end, the subscribers catch up. One more put then shows that the feed still delivers.
//! After an idle period, one subscriber reads the past again.
//!
//! | module | what it does |
//! |---|---|
//! | `feed` | the known writes and positions |
//! | `session` | what a subscriber has received, and where it resumes |
//! | `writers` | puts, deletes and compactions |
//! | `subscriber` | subscribes, receives, stalls, disconnects and resumes |

mod feed;
mod session;
mod subscriber;
mod writers;

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::operation::watch::{Delivery, EventOrder};
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, Nanos, OperationKind};

use self::feed::SharedFeed;
use self::subscriber::{Subscriber, SubscriberPhase};
use self::writers::{IdlePeriods, Writers};
use crate::ReadBackGoal;
use crate::generator::{
    EachThread, Generator, LazyGenerator, Reserve, Seed, Sequence, Stagger, StartDelay, TimeLimit,
    UntilOk,
};
use crate::option_checks::{check_fraction, check_in_range};
use crate::shape::KeySkew;
use crate::workload::{
    FINALE_MAX, IDLE_TIME, LoadContext, TypedWorkload, Variation, VariationContext,
    WorkloadContext, WorkloadGenerators, WorkloadOptions, count_readers,
};

const SUBSCRIBERS_SHARE: f64 = 0.5;
/// The pause between attempts of the final put.
const RETRY_PAUSE: Nanos = 50_000_000;

/// Where a new subscription starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Start {
    Past,
    Present,
    Future,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// The events that a subscriber must receive.
    delivery: Delivery,
    /// The events that must arrive in order.
    order: EventOrder,
    /// The positions at which new subscriptions start. Add `future` if the system waits for a
    /// position that does not exist yet.
    from: Vec<Start>,
    /// Whether a subscriber continues after its last position when it has lost its subscription.
    resume: bool,
    /// The number of clients that subscribe, by default half of them. The others write.
    subscribers: Option<usize>,
    /// The number of keys.
    keys: usize,
    /// Makes some keys busier than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
    /// The fraction of writes that are deletes.
    delete_share: f64,
    /// The mean time between compactions, in milliseconds. 0 disables them.
    compact_ms: u64,
    /// How long a subscriber may wait for an event while no fault is active, in milliseconds.
    catch_up_ms: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            delivery: Delivery::default(),
            order: EventOrder::default(),
            from: vec![Start::Past, Start::Present],
            resume: true,
            subscribers: None,
            keys: 4,
            skew: KeySkew::default(),
            delete_share: 0.3,
            compact_ms: 1_000,
            catch_up_ms: 5_000,
        }
    }
}

impl Options {
    /// How long a subscriber waits at the end. The margin is for stalls, which the checker subtracts.
    const fn final_wait(&self) -> Nanos {
        self.catch_up_ms * 1_250_000 + 1_000_000_000
    }

    /// The time limit of each final phase of the subscribers.
    const fn final_phase_time(&self) -> Nanos {
        FINALE_MAX + 2 * self.final_wait()
    }
}

impl WorkloadOptions for Options {
    fn check(&self, context: &WorkloadContext) -> Result<(), OptionError> {
        if context.clients < 2 {
            return Err(OptionError::new(
                "",
                "a writer and a subscriber need `clients: 2` or more",
            ));
        }
        if self.from.is_empty() {
            return Err(OptionError::new(
                "from",
                "list at least one of `past`, `present` and `future`",
            ));
        }
        check_in_range(
            "subscribers",
            self.subscribers.unwrap_or(1),
            1..=context.clients - 1,
        )?;
        check_in_range("keys", self.keys, 1..=1_000)?;
        check_in_range("compact_ms", self.compact_ms, 0..=3_600_000)?;
        check_in_range("catch_up_ms", self.catch_up_ms, 1_000..=600_000)?;
        check_fraction("delete_share", self.delete_share)
    }

    fn variations(&self, _: &Json, _: &VariationContext) -> Vec<Variation> {
        vec![
            vec![json!({ "keys": 1 }), json!({ "keys": 500, "skew": 1 })],
            vec![json!({ "compact_ms": 0 }), json!({ "compact_ms": 250 })],
        ]
    }
}

/// Lets the first subscriber read the past of the feed after an idle period.
fn read_past_again(subscribers: &[Subscriber], options: &Options) -> impl Generator + use<> {
    let reader = EachThread::new(1, |number| {
        let subscriber = subscribers[number].clone();
        Box::new(LazyGenerator::new(move || Box::new(subscriber.rewind())))
    });
    StartDelay::new(
        IDLE_TIME,
        TimeLimit::new(options.final_phase_time(), reader),
    )
}

/// The watch workload.
pub(crate) struct WatchWorkload;

impl TypedWorkload for WatchWorkload {
    type Options = Options;

    const NAME: &'static str = "watch";
    const ABOUT: &'static str =
        "puts and deletes, and subscribers that follow their events, stall and resume";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &["watch"];
    const CROSS_OBSERVATIONS: u64 = 0;

    fn extra_finale_time(options: &Options) -> Nanos {
        FINALE_MAX + IDLE_TIME + 3 * options.final_phase_time()
    }

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        None
    }

    fn catch_up_time(options: &Options, _: Nanos) -> Option<Nanos> {
        Some(options.catch_up_ms * 1_000_000)
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named("watch");
        let count = options
            .subscribers
            .unwrap_or_else(|| count_readers(context.clients, SUBSCRIBERS_SHARE));
        let (options, feed) = (
            Arc::new(options),
            SharedFeed::new(context.object_names().name("feed").to_string()),
        );
        let subscribers: Vec<_> = (0..count)
            .map(|number| Subscriber::new(number, &options, &feed, seed))
            .collect();
        let in_phase = |phase| {
            EachThread::new(count, |number| {
                Box::new(subscribers[number].in_phase(phase))
            })
        };
        let final_phase = |phase| -> Box<dyn Generator> {
            Box::new(TimeLimit::new(options.final_phase_time(), in_phase(phase)))
        };
        let final_put = UntilOk::new(
            u64::MAX,
            RETRY_PAUSE,
            Writers::new(&options, &feed, seed).in_final_phase(),
        );
        // The subscribers' threads stay idle, because a failed put would end their subscriptions.
        let final_put = Reserve::new(
            seed.named("reserve"),
            vec![(count, Box::new(Sequence::new(Vec::new())))],
            Box::new(TimeLimit::new(FINALE_MAX, final_put)),
        );
        let finale = Sequence::phases(vec![
            final_phase(SubscriberPhase::CatchUp),
            Box::new(final_put),
            final_phase(SubscriberPhase::Last),
            Box::new(read_past_again(&subscribers, &options)),
        ]);
        let until = context.time_limit;
        let idle = (context.system.bursts).map(|(busy, idle)| IdlePeriods { busy, idle, until });
        let writers = Stagger::new(
            seed.named("rate"),
            context.rate,
            Writers::new(&options, &feed, seed).with_idle_periods(idle),
        );
        let main = Reserve::new(
            seed.named("reserve"),
            vec![(count, Box::new(in_phase(SubscriberPhase::Main)))],
            Box::new(writers),
        );
        WorkloadGenerators {
            main: Box::new(context.limit_main_phase(main)),
            finale: Box::new(finale),
        }
    }
}
