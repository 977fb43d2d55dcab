//! Sends messages to logs and polls them. Each client tracks its own offsets.
//!
//! Clients also commit their offsets and list the committed ones. Every message is unique in the
//! run. At the end every log is polled from its beginning at every node.

use std::collections::BTreeMap;

use rand::RngExt;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::options::OptionError;
use tribunal_results::{Answer, Assumptions, Nanos, Operation, OperationKind, Outcome};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, EachThread, Generator, GeneratorContext, Offer, Proposal, Seed, StartDelay, TurnRng,
};
use crate::option_checks::{check_fraction, check_in_range};
use crate::shape::KeySkew;
use crate::workload::{
    LoadContext, TypedWorkload, Variation, VariationContext, WorkloadContext, WorkloadGenerators,
    WorkloadOptions,
};

/// The pause before the final polls, in nanoseconds.
const SETTLE_TIME: u64 = 500_000_000;
/// At the end of the run, a thread stops polling after this many polls have returned no messages.
const FINAL_EMPTY_MAX: u32 = 3;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// The number of logs.
    keys: usize,
    /// Makes some logs busier than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
    /// The fraction of operations that send a message.
    send_share: f64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keys: 4,
            skew: KeySkew::default(),
            send_share: 0.5,
        }
    }
}

/// The log workload.
pub struct LogWorkload;

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_in_range("keys", self.keys, 1..=1_000)?;
        check_fraction("send_share", self.send_share)
    }

    fn variations(&self, _: &Json, _: &VariationContext) -> Vec<Variation> {
        vec![
            vec![json!({ "send_share": 0.2 }), json!({ "send_share": 0.8 })],
            vec![json!({ "keys": 1 }), json!({ "keys": 16, "skew": 2 })],
        ]
    }
}

impl TypedWorkload for LogWorkload {
    type Options = Options;

    const NAME: &'static str = "log";
    const ABOUT: &'static str =
        "sends, polls and offset commits on append-only logs (Maelstrom's kafka)";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &["log"];

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(ReadBackGoal::Visible)
    }

    fn catch_up_time(_: &Options, recovery: Nanos) -> Option<Nanos> {
        Some(recovery)
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named("log");
        let keys: Vec<String> = (0..options.keys)
            .map(|key| context.object_names().name(key).to_string())
            .collect();
        let logs = LogGenerator {
            positions: vec![PollOffsets::from_beginning(&keys); context.clients],
            send_share: options.send_share,
            skew: options.skew,
            next_message: 1,
            rng: TurnRng::new(seed.named("steps")),
            keys: keys.clone(),
        };
        let nodes = context.nodes;
        let finale = EachThread::new(context.clients, |thread| {
            Box::new(FinalPollGenerator {
                positions: PollOffsets::from_beginning(&keys),
                // Thread `t` is bound to node `t % nodes`, so this selects one poller per node.
                empty_polls_left: if thread < nodes { FINAL_EMPTY_MAX } else { 0 },
            })
        });
        context.with_rate_and_time_limits(seed, logs, StartDelay::new(SETTLE_TIME, finale))
    }
}

/// The next offset to poll of each log.
#[derive(Clone, Debug)]
struct PollOffsets(BTreeMap<String, u64>);

impl PollOffsets {
    fn from_beginning(keys: &[String]) -> Self {
        Self(keys.iter().map(|key| (key.clone(), 0)).collect())
    }

    fn poll_operation(&self) -> Operation {
        Operation::custom("poll", json!({ "offsets": self.0 }))
    }

    /// Advances the offsets past the messages that a poll returned. Returns whether it returned any
    /// messages.
    fn advance_past_polled(&mut self, outcome: &Outcome) -> bool {
        let Outcome::Ok(Answer::Custom(answer)) = outcome else {
            return false;
        };
        let mut has_messages = false;
        for (key, position) in &mut self.0 {
            let messages = answer.get("msgs").and_then(|logs| logs.get(key));
            let offsets = messages.and_then(Json::as_array).into_iter().flatten();
            for offset in offsets.filter_map(|entry| entry.get(0)?.as_u64()) {
                *position = (*position).max(offset.saturating_add(1));
                has_messages = true;
            }
        }
        has_messages
    }

    /// Returns the offset of the last polled message of each log. Logs from which nothing was
    /// polled are omitted.
    fn last_polled_offsets(&self) -> BTreeMap<&String, u64> {
        let last = |(key, next): (_, &u64)| Some((key, next.checked_sub(1)?));
        self.0.iter().filter_map(last).collect()
    }
}

struct LogGenerator {
    keys: Vec<String>,
    /// The poll offsets of each thread.
    positions: Vec<PollOffsets>,
    send_share: f64,
    skew: KeySkew,
    next_message: u64,
    rng: TurnRng,
}

impl LogGenerator {
    fn draw_operation(&self, thread: usize) -> Operation {
        let mut rng = self.rng.draws();
        let empty = PollOffsets(BTreeMap::new());
        let positions = self.positions.get(thread).unwrap_or(&empty);
        let committable = positions.last_polled_offsets();
        if rng.random::<f64>() < self.send_share {
            let index = self.skew.draw_index(self.keys.len(), &mut rng);
            let key = self.keys.get(index).cloned().unwrap_or_default();
            return Operation::custom("send", json!({ "key": key, "msg": self.next_message }));
        }
        match rng.random_range(0..10) {
            0 | 1 if !committable.is_empty() => {
                Operation::custom("commit-offsets", json!({ "offsets": committable }))
            }
            2 => Operation::custom("list-committed-offsets", json!({ "keys": self.keys })),
            _ => positions.poll_operation(),
        }
    }
}

impl Generator for LogGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        context.propose_on_free_thread(context.time, |thread| self.draw_operation(thread))
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.rng.advance();
        if matches!(&proposal.operation, Operation::Custom { name, .. } if name == "send") {
            self.next_message += 1;
        }
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        if let Some(positions) = self.positions.get_mut(completion.thread) {
            positions.advance_past_polled(completion.outcome);
        }
    }
}

/// Polls all logs from the beginning on one thread, until no more messages arrive.
struct FinalPollGenerator {
    positions: PollOffsets,
    /// How many more polls may return no messages before this generator stops.
    empty_polls_left: u32,
}

impl Generator for FinalPollGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        match self.empty_polls_left {
            0 => Offer::Exhausted,
            _ => context.propose_on_free_thread(context.time, |_| self.positions.poll_operation()),
        }
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {}

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        if !self.positions.advance_past_polled(completion.outcome) {
            self.empty_polls_left = self.empty_polls_left.saturating_sub(1);
        }
    }
}
