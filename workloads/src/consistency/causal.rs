//! Sessions read and write registers while they move between nodes. A read must never miss a write
//! on which it causally depends.
//!
//! After a few operations, every client moves to the next node and keeps its session. Every value
//! is written once. Clients work on a few keys at a time, so that a session that saw a new value of
//! one key soon reads another. At the end the last keys are read at every node.

use std::collections::BTreeMap;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::options::{DurationRange, OptionError};
use tribunal_results::{Assumptions, Operation, OperationKind, Scalar};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, EachThread, FromFn, Generator, GeneratorContext, Offer, Proposal, Seed, Sequence,
};
use crate::option_checks::{check_fraction, check_in_range, check_value_bytes};
use crate::shape::KeySkew;
use crate::workload::{
    LoadContext, ObjectNames, TypedWorkload, Variation, VariationContext, WorkloadContext,
    WorkloadGenerators, WorkloadOptions, retry_until_ok,
};

/// The number of most recent keys that are read at the end.
const FINAL_KEYS: u64 = 12;

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// The number of keys in use at once.
    keys: u64,
    /// The approximate number of operations per key.
    operations_per_key: u64,
    /// Makes some keys busier than others: the nth has the weight `1/n^skew`. With a skew, all keys
    /// are in use throughout the run.
    skew: KeySkew,
    /// The fraction of operations that are reads.
    read_share: f64,
    /// The number of operations after which a client moves to the next node; 0 for never.
    moves_after: u64,
    /// Whether all sessions must agree on one order of all writes, and all nodes on the final values.
    /// With `false`, only causal order is checked, and concurrent writes may be seen in any order.
    convergence: bool,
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
            keys: 4,
            operations_per_key: 60,
            skew: KeySkew::default(),
            read_share: 0.6,
            moves_after: 4,
            convergence: true,
            idle: None,
            delete_share: None,
            value_bytes: None,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_in_range("operations_per_key", self.operations_per_key, 1..=100_000)?;
        check_in_range("keys", self.keys, 1..=10_000)?;
        check_fraction("delete_share", self.delete_share.unwrap_or_default())?;
        check_value_bytes(self.value_bytes)?;
        check_fraction("read_share", self.read_share)
    }

    fn variations(&self, _: &Json, context: &VariationContext) -> Vec<Variation> {
        let life = context.short_key_life();
        vec![
            // A session's own writes and moves make it wait for its dependencies, which hides missing ones.
            vec![
                json!({ "read_share": 0.9, "moves_after": 0 }),
                json!({ "moves_after": 0 }),
                json!({ "read_share": 0.3, "moves_after": 1 }),
            ],
            vec![
                json!({ "keys": 2, "operations_per_key": 1_000 }),
                json!({ "operations_per_key": life, "idle": context.idle_times() }),
                json!({ "operations_per_key": life, "skew": 1.2 }),
            ],
        ]
    }
}

/// The causal workload.
pub struct CausalWorkload;

impl TypedWorkload for CausalWorkload {
    type Options = Options;

    const NAME: &'static str = "causal";
    const ABOUT: &'static str =
        "reads and writes of registers by sessions that move from node to node";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Read, OperationKind::Write];
    const CHECKERS: &'static [&'static str] = &[
        "causal",
        "causal-convergence",
        "read-your-writes",
        "monotonic-reads",
        "monotonic-writes",
        "writes-follow-reads",
    ];

    /// The checkers of the session guarantees assume one order of each key's writes, too.
    fn judges(options: &Options) -> &'static [&'static str] {
        if options.convergence {
            Self::CHECKERS
        } else {
            &["causal"]
        }
    }

    fn moves_after(options: &Options) -> Option<u64> {
        (options.moves_after > 0).then_some(options.moves_after)
    }

    fn read_back(_: &Assumptions, _: usize) -> Option<ReadBackGoal> {
        Some(ReadBackGoal::Visible)
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named("causal");
        let per_key = options.operations_per_key;
        let (read_share, names) = (options.read_share, context.object_names().clone());
        let key_count = context.estimated_operations() / per_key + options.keys;
        let main = FromFn::new(seed, move |rng: &mut Pcg64Mcg, turn| {
            let index = match options.skew.draw_if_skewed(key_count, rng) {
                // The last keys are the hottest, because they are read at the end.
                Some(rank) => key_count - 1 - rank,
                // The window of keys in use advances by one key every `per_key` operations.
                None => turn / per_key + rng.random_range(0..options.keys),
            };
            let key = key_name(index, &names);
            Some(if rng.random_bool(read_share) {
                Operation::Read { key }
            } else {
                Operation::Write {
                    key,
                    value: Scalar::Int(turn as i64 + 1),
                }
            })
        });
        let main = OwnWriteReads {
            load: main,
            written: BTreeMap::new(),
        };
        let finale = final_reads(key_count, context);
        context
            .with_rate_and_time_limits(seed, main, finale)
            .with_idle_keys(options.idle, context)
            .with_deletes(options.delete_share, context)
    }
}

/// After each delete and about every second write, directs the session's next read to that key.
/// Other sessions may read stale values, so only the writer can show that a write was dropped.
struct OwnWriteReads<G> {
    load: G,
    /// The key that each thread reads next.
    written: BTreeMap<usize, Scalar>,
}

impl<G: Generator> Generator for OwnWriteReads<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let mut offer = self.load.offer(context);
        if let Offer::Invoke(proposal) = &mut offer
            && let Operation::Read { key } = &mut proposal.operation
            && let Some(written) = self.written.get(&proposal.thread)
        {
            key.clone_from(written);
        }
        offer
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        match &proposal.operation {
            // The parity of the bits, unlike that of the value, does not follow the turns of the threads.
            Operation::Write {
                key,
                value: Scalar::Int(value),
            } if value.count_ones().is_multiple_of(2) => {
                self.written.insert(proposal.thread, key.clone());
            }
            Operation::Write { key, value } if value.is_null() => {
                self.written.insert(proposal.thread, key.clone());
            }
            Operation::Read { .. } => drop(self.written.remove(&proposal.thread)),
            _ => {}
        }
        self.load.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.load.completed(context, completion, route);
    }
}

fn key_name(key_index: u64, names: &ObjectNames) -> Scalar {
    names.name(format_args!("k{key_index}"))
}

/// Makes each thread read the last [`FINAL_KEYS`] of the run's `key_count` keys, retrying failed
/// reads.
fn final_reads(key_count: u64, context: &LoadContext<'_>) -> impl Generator + use<> {
    EachThread::new(context.clients, |_| {
        let last = key_count.saturating_sub(FINAL_KEYS)..key_count;
        let reads = last.map(|number| {
            let key = key_name(number, context.object_names());
            retry_until_ok(Operation::Read { key })
        });
        Box::new(Sequence::new(reads.collect()))
    })
}
