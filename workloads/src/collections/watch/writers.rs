//! Puts, deletes and compactions. The last two stop if the system does not support them.

use std::sync::Arc;

use rand::RngExt as _;
use tribunal_results::operation::watch::{WatchOperation, returned_position};
use tribunal_results::{Nanos, Outcome};

use super::Options;
use super::feed::SharedFeed;
use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng};

pub(super) struct Writers {
    options: Arc<Options>,
    feed: SharedFeed,
    rng: TurnRng,
    may_delete: bool,
    is_final: bool,
    /// When the next compaction is due; `None` before the first write.
    compact_at: Option<Nanos>,
    idle: Option<IdlePeriods>,
    started_at: Option<Nanos>,
}

/// When nothing is written, while the subscribers go on.
#[derive(Clone, Copy)]
pub(super) struct IdlePeriods {
    pub(super) busy: Nanos,
    pub(super) idle: Nanos,
    /// The planned length of the main phase. Any overtime waits for writes.
    pub(super) until: Nanos,
}

impl Writers {
    pub(super) fn new(options: &Arc<Options>, feed: &SharedFeed, seed: Seed) -> Self {
        Self {
            options: Arc::clone(options),
            feed: feed.clone(),
            rng: TurnRng::new(seed.named("writers")),
            may_delete: true,
            is_final: false,
            compact_at: (options.compact_ms == 0).then_some(Nanos::MAX),
            idle: None,
            started_at: None,
        }
    }

    pub(super) fn with_idle_periods(self, idle: Option<IdlePeriods>) -> Self {
        Self { idle, ..self }
    }

    fn is_idle(&self, time: Nanos) -> bool {
        let elapsed = time.saturating_sub(self.started_at.unwrap_or(time));
        self.idle.is_some_and(|it| {
            elapsed < it.until && elapsed % it.busy.saturating_add(it.idle) >= it.busy
        })
    }

    /// Only puts, one at a time.
    pub(super) fn in_final_phase(self) -> Self {
        Self {
            may_delete: false,
            is_final: true,
            compact_at: Some(Nanos::MAX),
            ..self
        }
    }

    fn draw_operation(&self, time: Nanos) -> WatchOperation {
        let (mut rng, state) = (self.rng.draws(), self.feed.lock());
        let (feed, key) = (
            state.name.clone(),
            format!(
                "k{}",
                self.options.skew.draw_index(self.options.keys, &mut rng)
            ),
        );
        let is_delete = rng.random_bool(self.options.delete_share) && self.may_delete;
        // A compaction must keep the event at its own position, which is easy to get wrong for a delete.
        let position = state
            .last_delete
            .filter(|_| rng.random())
            .or_else(|| state.draw_past(&mut rng));
        match position.filter(|position| {
            Some(*position) > state.compacted && self.compact_at.is_some_and(|at| at <= time)
        }) {
            Some(position) => WatchOperation::Compact { feed, position },
            None if is_delete => WatchOperation::Delete { feed, key },
            None => WatchOperation::Put {
                feed,
                key,
                value: self.rng.turn().max(state.last_value()) + 1,
            },
        }
    }
}

impl Generator for Writers {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        // A final phase that was built anew does not know which values are taken.
        if self.is_final && self.feed.lock().puts.is_empty() {
            return Offer::Exhausted;
        }
        if (self.is_final && !context.all_free()) || self.is_idle(context.time) {
            return Offer::Pending;
        }
        context.propose_on_free_thread(context.time, |_| {
            self.draw_operation(context.time).to_operation()
        })
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.started_at.get_or_insert(context.time);
        match WatchOperation::of(&proposal.operation) {
            Some(WatchOperation::Compact { position, .. }) => {
                self.feed.lock().compacted = Some(position);
                self.compact_at = None;
            }
            Some(WatchOperation::Put { key, value, .. }) => self.feed.lock().begin_put(key, value),
            _ => {}
        }
        let pause = self.rng.number(0) % (2 * self.options.compact_ms * 1_000_000 + 1);
        self.compact_at.get_or_insert(context.time + pause);
        self.rng.advance();
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        let is_unsupported = completion
            .outcome
            .reason()
            .is_some_and(|reason| reason.code == "not-supported");
        let mut feed = self.feed.lock();
        match (
            WatchOperation::of(completion.operation),
            returned_position(completion.outcome),
        ) {
            (Some(WatchOperation::Compact { .. }), _) if is_unsupported => {
                (self.compact_at, feed.compacted) = (Some(Nanos::MAX), None)
            }
            (Some(WatchOperation::Delete { .. }), _) if is_unsupported => self.may_delete = false,
            (Some(WatchOperation::Delete { key, .. }), Some(position)) => {
                feed.last_delete = Some(position);
                feed.learn(position, Some(&key), None);
            }
            (Some(WatchOperation::Put { key, value, .. }), position)
                if matches!(completion.outcome, Outcome::Ok(_)) =>
            {
                feed.acknowledge_put(&key, value, position);
            }
            _ => {}
        }
    }
}
