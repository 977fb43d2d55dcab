//! Sends messages to logs, and polls them; each client continues at its own offsets.
//!
//! Clients also commit their offsets, and ask for committed ones. Every message is unique in the
//! run. At the end every log is polled from its beginning at every node.

use std::collections::BTreeMap;

use rand::RngExt;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::options::OptionError;
use tribunal_results::{Answer, Assumptions, Operation, OperationKind, Outcome};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, EachThread, Generator, GeneratorContext, Offer, Proposal, Seed, StartDelay, TurnRng,
};
use crate::workload::{
    LoadSetting, TypedWorkload, WorkloadContext, WorkloadGenerators, WorkloadOptions, check_range,
    check_share,
};

earlier_names!(collections::log);

/// Pause before the last polls, in nanoseconds.
const SETTLE: u64 = 500_000_000;
/// Number of empty final polls after which a thread stops.
const FINAL_EMPTY_MAX: u32 = 3;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// How many logs there are.
    keys: usize,
    send_share: f64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keys: 4,
            send_share: 0.5,
        }
    }
}

/// The log workload.
pub struct LogWorkload;

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_range("keys", self.keys, 1..=1_000)?;
        check_share("send_share", self.send_share)
    }
}

impl TypedWorkload for LogWorkload {
    type Options = Options;

    const NAME: &'static str = "log";
    const ABOUT: &'static str =
        "messages sent to logs and polled from them; offsets committed (Maelstrom's kafka)";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Custom];
    const CHECKERS: &'static [&'static str] = &["log"];

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(ReadBackGoal::Visible)
    }

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let seed = Seed::new(setting.seed).named("log");
        let keys: Vec<String> = (0..options.keys)
            .map(|key| setting.names().name(key).to_string())
            .collect();
        let logs = LogGenerator {
            positions: vec![PollOffsets::at_start(&keys); setting.clients],
            send_share: options.send_share,
            next: 1,
            chance: TurnRng::new(seed.named("steps")),
            keys: keys.clone(),
        };
        let nodes = setting.nodes;
        let finale = EachThread::new(setting.clients, |thread| {
            Box::new(FinalPollGenerator {
                positions: PollOffsets::at_start(&keys),
                left: if thread < nodes { FINAL_EMPTY_MAX } else { 0 },
            })
        });
        setting.staggered(seed, logs, StartDelay::new(SETTLE, finale))
    }
}

fn custom(name: &str, value: Json) -> Operation {
    Operation::Custom {
        name: name.into(),
        value,
    }
}

/// The next offset to poll of each log.
#[derive(Clone, Debug)]
struct PollOffsets(BTreeMap<String, u64>);

impl PollOffsets {
    fn at_start(keys: &[String]) -> Self {
        Self(keys.iter().map(|key| (key.clone(), 0)).collect())
    }

    fn poll(&self) -> Operation {
        custom("poll", json!({ "offsets": self.0 }))
    }

    /// Moves past the polled messages. Returns whether there were any.
    fn advance(&mut self, outcome: &Outcome) -> bool {
        let Outcome::Ok(Answer::Custom(answer)) = outcome else {
            return false;
        };
        let mut is_any = false;
        for (key, position) in &mut self.0 {
            let messages = answer.get("msgs").and_then(|logs| logs.get(key));
            let offsets = messages.and_then(Json::as_array).into_iter().flatten();
            for offset in offsets.filter_map(|placed| placed.get(0)?.as_u64()) {
                *position = (*position).max(offset.saturating_add(1));
                is_any = true;
            }
        }
        is_any
    }

    /// The last offset polled of each log.
    fn done(&self) -> BTreeMap<&String, u64> {
        let done = |(key, next): (_, &u64)| Some((key, next.checked_sub(1)?));
        self.0.iter().filter_map(done).collect()
    }
}

struct LogGenerator {
    keys: Vec<String>,
    /// By thread.
    positions: Vec<PollOffsets>,
    send_share: f64,
    next: u64,
    chance: TurnRng,
}

impl LogGenerator {
    fn operation(&self, thread: usize) -> Operation {
        let mut draws = self.chance.draws();
        let nothing = PollOffsets(BTreeMap::new());
        let positions = self.positions.get(thread).unwrap_or(&nothing);
        let committable = positions.done();
        if draws.random::<f64>() < self.send_share {
            let at = draws.random_range(0..self.keys.len().max(1));
            let key = self.keys.get(at).cloned().unwrap_or_default();
            return custom("send", json!({ "key": key, "msg": self.next }));
        }
        match draws.random_range(0..10) {
            0 | 1 if !committable.is_empty() => {
                custom("commit-offsets", json!({ "offsets": committable }))
            }
            2 => custom("list-committed-offsets", json!({ "keys": self.keys })),
            _ => positions.poll(),
        }
    }
}

impl Generator for LogGenerator {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        view.propose(view.time, |thread| self.operation(thread))
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.chance.advance();
        if matches!(&proposal.operation, Operation::Custom { name, .. } if name == "send") {
            self.next += 1;
        }
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        if let Some(positions) = self.positions.get_mut(completion.thread) {
            positions.advance(completion.outcome);
        }
    }
}

/// Polls from the beginning until nothing more comes, in one thread.
struct FinalPollGenerator {
    positions: PollOffsets,
    /// How many polls may still bring nothing.
    left: u32,
}

impl Generator for FinalPollGenerator {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        match self.left {
            0 => Offer::Exhausted,
            _ => view.propose(view.time, |_| self.positions.poll()),
        }
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, _: &Proposal, _: &[u32]) {}

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        if !self.positions.advance(completion.outcome) {
            self.left = self.left.saturating_sub(1);
        }
    }
}
