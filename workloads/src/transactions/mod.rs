//! The load of the transactional workloads: short transactions on few keys.
//!
//! The generator follows Elle's (Kingsbury & Alvaro, *Elle*, 2020). Each transaction has one to
//! four operations on a small set of keys, so that transactions conflict. Every value is unique in
//! the run, so that a read identifies its write. A key is retired after a number of writes, so that
//! checking it stays cheap. Some threads only read. At the end, the last keys are read through
//! several nodes.

pub mod bank;
pub mod list_append;
pub mod phantoms;
pub mod rw_register;

use std::sync::LazyLock;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer};
use serde_json::{Value as Json, json};
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, MicroOp, Operation, ReadObservation, Scalar};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, EachThread, Generator, GeneratorContext, LazyGenerator, Offer, Proposal,
    RecentKeys, Seed, Sequence, TurnRng,
};
use crate::option_checks::{check_fraction, check_in_range};
use crate::shape::KeySkew;
use crate::workload::{
    LoadContext, ObjectNames, Variation, VariationContext, WorkloadContext, WorkloadGenerators,
    WorkloadOptions, count_readers, retry_until_ok,
};

/// The number of keys that each read-only transaction reads at the end of the run.
const FINAL_KEYS: usize = 8;
/// The number of threads that read every key at the end of the run, on different nodes if possible.
const FINAL_READERS: usize = 3;
/// Upper limits of the options. Larger values would take too long to check.
const KEYS_MAX: usize = 1_000;
const WRITES_PER_KEY_MAX: u64 = 10_000;
const STEPS_MAX: usize = 64;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// The number of keys in use at once; for `phantoms`, the number of row classes.
    pub(crate) keys: usize,
    /// Makes some keys busier than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
    /// The number of writes after which a key is retired.
    pub(crate) writes_per_key: u64,
    /// The maximum number of reads and writes in a transaction.
    pub(crate) steps: usize,
    /// The fraction of a transaction's steps that are reads, for clients that also write.
    pub(crate) read_share: f64,
    /// The fraction of clients that only read.
    pub(crate) readers_share: f64,
    /// The isolation level to check. Defaults to the level that the target claims.
    pub(crate) level: Option<IsolationLevelEntry>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keys: 4,
            skew: KeySkew::default(),
            writes_per_key: 32,
            steps: 4,
            read_share: 0.5,
            readers_share: 0.2,
            level: None,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_in_range("keys", self.keys, 1..=KEYS_MAX)?;
        check_in_range(
            "writes_per_key",
            self.writes_per_key,
            1..=WRITES_PER_KEY_MAX,
        )?;
        check_in_range("steps", self.steps, 1..=STEPS_MAX)?;
        check_fraction("read_share", self.read_share)?;
        check_fraction("readers_share", self.readers_share)
    }

    fn assume(&self, assumptions: &mut Assumptions) {
        if let Some(level) = &self.level {
            assumptions.isolation = Some(level.name.to_owned());
        }
    }

    fn variations(&self, _: &Json, context: &VariationContext) -> Vec<Variation> {
        vec![
            vec![
                json!({ "read_share": 0.8 }),
                json!({ "read_share": 0.2, "readers_share": 0.4 }),
            ],
            // Long transactions on few keys would nearly all abort.
            vec![
                json!({ "keys": 2, "steps": 2, "writes_per_key": 128 }),
                json!({ "keys": 100, "skew": 1, "steps": 8 }),
                json!({ "writes_per_key": context.short_key_life().min(16) }),
            ],
        ]
    }
}

pub(crate) fn build_generators(
    options: &Options,
    data_type: TransactionDataType,
    name: &str,
    context: &LoadContext<'_>,
) -> WorkloadGenerators {
    let seed = Seed::new(context.seed).named(name);
    let readers = count_readers(context.clients, options.readers_share);
    let transactions = TransactionGenerator::new(
        seed.named("steps"),
        data_type,
        options,
        readers,
        context.object_names(),
    );
    let finale = final_reads(transactions.recent_keys(), context, |keys| Operation::Txn {
        micros: keys.map(read_micro_op).collect(),
    });
    context.with_rate_and_time_limits(seed, transactions, finale)
}

/// Returns what the final read-back must verify. Normally, every acknowledged write must be
/// visible. In two cases, it is enough that each key can be read:
///
/// - The isolation level forbids stale reads, so its checker already detects missing writes.
/// - The system uses Maelstrom's protocol, which does not require the writes of totally available
///   transactions to become visible.
fn read_back_goal(assumptions: &Assumptions) -> ReadBackGoal {
    let level = assumptions.isolation.as_deref();
    let respects_real_time = matches!(
        level,
        None | Some("strict-serializable" | "strong-snapshot-isolation")
    );
    if respects_real_time || assumptions.protocol.is_some() {
        ReadBackGoal::Readable
    } else {
        ReadBackGoal::Visible
    }
}

fn key_name(key: u64, names: &ObjectNames) -> Scalar {
    names.name(format_args!("k{key}"))
}

const fn read_micro_op(key: Scalar) -> MicroOp {
    MicroOp::Read {
        key,
        seen: ReadObservation::Nothing,
    }
}

/// Reads the recent keys through threads of different nodes, retrying until the reads succeed.
fn final_reads(
    recent: RecentKeys,
    context: &LoadContext<'_>,
    make_read_transaction: fn(&mut dyn Iterator<Item = Scalar>) -> Operation,
) -> impl Generator + use<> {
    let (clients, nodes, names) = (
        context.clients,
        context.nodes,
        context.object_names().clone(),
    );
    let readers = FINAL_READERS.min(nodes).min(clients).max(1);
    LazyGenerator::new(move || {
        let keys = recent.keys();
        Box::new(EachThread::new(clients, |thread| {
            let own_keys = if thread < readers { &keys[..] } else { &[] };
            let reads = own_keys.chunks(FINAL_KEYS).map(|keys| {
                let mut names = keys.iter().map(|key| key_name(*key, &names));
                retry_until_ok(make_read_transaction(&mut names))
            });
            Box::new(Sequence::new(reads.collect()))
        }))
    })
}

/// An isolation level and its checkers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(with = "String", extend("enum" = LEVEL_NAMES.as_slice()))]
pub(crate) struct IsolationLevelEntry {
    pub(crate) name: &'static str,
    /// The checkers that judge transactions on registers at this level.
    pub(crate) checkers: &'static [&'static str],
}

const fn isolation_level(
    name: &'static str,
    checkers: &'static [&'static str],
) -> IsolationLevelEntry {
    IsolationLevelEntry { name, checkers }
}

/// The values of the option `level`.
static LEVEL_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| tribunal_checkers::levels().collect());

/// The isolation levels that have a checker of their own. `rw-register` alone decides the others.
static LEVELS: [IsolationLevelEntry; 11] = [
    IsolationLevelEntry::STRICTEST,
    isolation_level(
        "strong-session-serializable",
        &["rw-register", "strong-session-serializable"],
    ),
    isolation_level("serializable", &["rw-register", "serializable"]),
    isolation_level(
        "strong-snapshot-isolation",
        &["rw-register", "strong-snapshot-isolation"],
    ),
    isolation_level(
        "strong-session-snapshot-isolation",
        &["rw-register", "strong-session-snapshot-isolation"],
    ),
    isolation_level("snapshot-isolation", &["rw-register", "snapshot-isolation"]),
    // Repeatable read differs from serializability only in predicate reads, which this workload
    // does not have.
    isolation_level("repeatable-read", &["rw-register", "serializable"]),
    isolation_level(
        "transactional-causal",
        &["rw-register", "transactional-causal"],
    ),
    isolation_level("read-atomic", &["rw-register", "read-atomic"]),
    isolation_level(
        "monotonic-atomic-view",
        &["rw-register", "monotonic-atomic-view"],
    ),
    isolation_level("read-committed", &["rw-register", "read-committed"]),
];

impl IsolationLevelEntry {
    pub(crate) const STRICTEST: Self = isolation_level(
        "strict-serializable",
        &["rw-register", "strict-serializable"],
    );

    /// All checkers that any level uses for registers.
    pub(crate) const ALL_CHECKERS: [&'static str; 11] = [
        "rw-register",
        "strict-serializable",
        "strong-session-serializable",
        "serializable",
        "strong-snapshot-isolation",
        "strong-session-snapshot-isolation",
        "snapshot-isolation",
        "transactional-causal",
        "read-atomic",
        "monotonic-atomic-view",
        "read-committed",
    ];
}

impl<'de> Deserialize<'de> for IsolationLevelEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let name = LEVEL_NAMES
            .iter()
            .find(|known| **known == name)
            .ok_or_else(|| {
                let known = LEVEL_NAMES.join(", ");
                serde::de::Error::custom(format!(
                    "unknown isolation level {name:?}; expected one of {known}"
                ))
            })?;
        let dedicated = LEVELS.iter().find(|level| level.name == name);
        Ok(dedicated
            .copied()
            .unwrap_or(isolation_level(name, &["rw-register"])))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionDataType {
    Lists,
    /// Registers. Half of the writes follow a read of the same register, which reveals the version
    /// that they overwrite.
    Registers,
}

#[derive(Clone, Copy, Debug)]
struct ActiveKey {
    key: u64,
    writes_left: u64,
}

/// The keys in use. Each is retired after `writes_per_key` writes.
struct ActiveKeys {
    skew: KeySkew,
    writes_per_key: u64,
    active: Vec<ActiveKey>,
    next_key: u64,
    /// The most recently used keys.
    recent: RecentKeys,
    names: ObjectNames,
}

impl ActiveKeys {
    fn new(options: &Options, names: &ObjectNames) -> Self {
        let mut keys = Self {
            skew: options.skew,
            writes_per_key: options.writes_per_key,
            active: Vec::with_capacity(options.keys),
            next_key: 1,
            recent: RecentKeys::new(options.keys),
            names: names.clone(),
        };
        for slot in 0..options.keys {
            let active = keys.new_key(slot);
            keys.active.push(active);
        }
        keys
    }

    fn new_key(&mut self, slot: usize) -> ActiveKey {
        let key = self.next_key;
        self.next_key += 1;
        self.recent.record_key(slot, key);
        ActiveKey {
            key,
            writes_left: self.writes_per_key,
        }
    }

    fn draw_key(&self, rng: &mut Pcg64Mcg) -> Scalar {
        let slot = self.skew.draw_index(self.active.len(), rng);
        let key = self.active.get(slot).map_or(0, |active| active.key);
        key_name(key, &self.names)
    }

    /// Counts a write to `key`. If that was the key's last allowed write, replaces the key with a
    /// new one.
    fn count_write(&mut self, key: &Scalar) {
        let slot =
            (self.active.iter()).position(|active| key_name(active.key, &self.names) == *key);
        let Some(slot) = slot else { return };
        let remaining = self.active.get_mut(slot).map_or(0, |active| {
            active.writes_left = active.writes_left.saturating_sub(1);
            active.writes_left
        });
        if remaining == 0 {
            let fresh = self.new_key(slot);
            if let Some(active) = self.active.get_mut(slot) {
                *active = fresh;
            }
        }
    }
}

/// Generates transactions on any free thread. The first few threads only read.
pub(super) struct TransactionGenerator {
    data_type: TransactionDataType,
    steps: usize,
    read_share: f64,
    readers: usize,
    keys: ActiveKeys,
    next_value: i64,
    rng: TurnRng,
}

impl TransactionGenerator {
    pub(super) fn new(
        seed: Seed,
        data_type: TransactionDataType,
        options: &Options,
        readers: usize,
        names: &ObjectNames,
    ) -> Self {
        Self {
            data_type,
            steps: options.steps,
            read_share: options.read_share,
            readers,
            keys: ActiveKeys::new(options, names),
            next_value: 1,
            rng: TurnRng::new(seed),
        }
    }

    /// Returns a shared handle to the most recently used keys. It stays up to date as the run
    /// continues.
    pub(super) fn recent_keys(&self) -> RecentKeys {
        self.keys.recent.clone()
    }

    fn draw_operation(&self, reads_only: bool) -> Operation {
        let mut rng = self.rng.draws();
        let steps = rng.random_range(1..=self.steps);
        // Give a read-only transaction at least two reads, so that it can observe inconsistencies
        // between keys.
        let steps = if reads_only { steps.max(2) } else { steps };
        let mut micros: Vec<MicroOp> = Vec::with_capacity(steps + 1);
        // Use a local copy of `next_value`. The field itself advances only in `taken`, when the
        // transaction is invoked.
        let mut value = self.next_value;
        while micros.len() < steps {
            let key = self.keys.draw_key(&mut rng);
            if reads_only || rng.random::<f64>() < self.read_share {
                micros.push(read_micro_op(key));
                continue;
            }
            // Reading before the write reveals part of the version order, as in Elle.
            if self.data_type == TransactionDataType::Registers && rng.random::<bool>() {
                micros.push(read_micro_op(key.clone()));
            }
            micros.push(self.write_micro_op(key, value.into()));
            value += 1;
        }
        Operation::Txn { micros }
    }

    fn write_micro_op(&self, key: Scalar, value: Scalar) -> MicroOp {
        match self.data_type {
            TransactionDataType::Lists => MicroOp::Append { key, value },
            TransactionDataType::Registers => MicroOp::Write { key, value },
        }
    }
}

impl Generator for TransactionGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        context.propose_on_free_thread(context.time, |thread| {
            self.draw_operation(thread - context.range.start < self.readers)
        })
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.rng.advance();
        let Operation::Txn { micros } = &proposal.operation else {
            return;
        };
        for micro in micros {
            if let MicroOp::Append { key, .. } | MicroOp::Write { key, .. } = micro {
                self.next_value += 1;
                self.keys.count_write(key);
            }
        }
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, _: &Completion<'_>, _: &[u32]) {}
}
