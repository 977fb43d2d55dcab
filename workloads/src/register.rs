//! Reads, writes and compare-and-sets of registers.
//!
//! Threads work in groups, each on one key. Neighbouring threads are bound to different nodes, so
//! that a group spans nodes. A key is retired after about 200 operations, so that checking it stays
//! cheap.
//!
//! Some threads of each group only read, so that blocked writes cannot starve the reads that would
//! show an anomaly. Values are unique, so that a read identifies its write, unless the option
//! `values` limits their number. At the end, the last keys of each group are read through several
//! nodes.

mod checked_writes;

use rand::RngExt;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::options::{DurationRange, OptionError};
use tribunal_results::{Answer, Operation, OperationKind, Outcome, Scalar};

use self::checked_writes::CheckedWrites;
use crate::generator::{
    Completion, EachThread, FromFn, Generator, GeneratorContext, KeyAssignment, LazyGenerator,
    Offer, PerKey, Proposal, RecentKeys, Reserve, Seed, Sequence, TurnRng, divide_evenly,
};
use crate::option_checks::{check_fraction, check_in_range, check_value_bytes};
use crate::shape::KeySkew;
use crate::workload::{
    LoadContext, TypedWorkload, Variation, VariationContext, WorkloadContext, WorkloadGenerators,
    WorkloadOptions, count_readers, retry_until_ok,
};

/// The fraction of the threads on each key that only read.
const READERS_SHARE: f64 = 0.4;

/// The number of threads that read each key at the end of the run, on different nodes if possible.
const FINAL_READERS: usize = 3;

/// The maximum value of the option `operations_per_key`. A longer history of one key would take too
/// long to check.
const OPERATIONS_PER_KEY_MAX: u64 = 100_000;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// The number of keys in use at once, as an alternative to `group`.
    keys: Option<usize>,
    /// The number of clients per key, by default 5.
    group: Option<usize>,
    /// Gives some keys more clients than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
    /// The approximate number of operations per key.
    operations_per_key: u64,
    /// The fraction of operations that are reads. The actual fraction can be higher, because some
    /// clients only read.
    read_share: f64,
    /// The fraction of updates that are compare-and-sets instead of writes, if the target supports
    /// compare-and-set.
    cas_share: f64,
    /// The number of distinct values, starting at 0. By default every value is unique.
    values: Option<u64>,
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
            keys: None,
            group: None,
            skew: KeySkew::default(),
            operations_per_key: 200,
            read_share: 0.5,
            cas_share: 0.3,
            values: None,
            idle: None,
            delete_share: None,
            value_bytes: None,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, context: &WorkloadContext) -> Result<(), OptionError> {
        let clients = context.clients;
        let check_count = |path, value: usize| match value {
            0 => Err(OptionError::new(path, "must be at least 1")),
            _ if value > clients => Err(OptionError::new(
                path,
                format!("must be at most the number of clients, which is {clients}"),
            )),
            _ => Ok(()),
        };
        self.keys.map_or(Ok(()), |keys| check_count("keys", keys))?;
        self.group
            .map_or(Ok(()), |group| check_count("group", group))?;
        if self.keys.is_some() && self.group.is_some() {
            return Err(OptionError::new(
                "group",
                "cannot be combined with `keys`, because the number of keys determines the number \
                 of threads per key; set only one of the two options",
            ));
        }
        let keys = self.group_sizes(clients).len();
        if self.skew != KeySkew::default() && !(2..clients).contains(&keys) {
            return Err(OptionError::new(
                "skew",
                format!(
                    "divides the clients unevenly among the keys, but {clients} clients use {keys} \
                     at once; set `keys` to at least 2, and below the number of clients"
                ),
            ));
        }
        check_in_range(
            "operations_per_key",
            self.operations_per_key,
            1..=OPERATIONS_PER_KEY_MAX,
        )?;
        check_fraction("delete_share", self.delete_share.unwrap_or_default())?;
        check_value_bytes(self.value_bytes)?;
        check_fraction("read_share", self.read_share)?;
        check_fraction("cas_share", self.cas_share)?;
        check_in_range("values", self.values.unwrap_or(2), 2..=1_000_000)
    }

    fn variations(&self, _: &Json, context: &VariationContext) -> Vec<Variation> {
        let mut variations = vec![
            vec![
                json!({ "read_share": 0.85 }),
                // A node that is cut off may answer reads only until a write blocks their key.
                json!({ "read_share": 0.98 }),
                json!({ "read_share": 0.2, "cas_share": 0.8 }),
            ],
            vec![
                json!({ "operations_per_key": context.short_key_life(), "idle": context.idle_times() }),
                json!({ "operations_per_key": 1_000 }),
            ],
        ];
        let clients = context.run.clients;
        if clients >= 4 && self.keys.is_none() && self.skew == KeySkew::default() {
            // More concurrent calls on one key could exhaust the checker's budget.
            variations.push(vec![
                json!({ "group": 2 }),
                json!({ "keys": clients.div_ceil(10) }),
            ]);
        }
        variations
    }
}

impl Options {
    fn group_sizes(&self, clients: usize) -> Vec<usize> {
        let group = self.group.unwrap_or_else(|| clients.clamp(1, 5));
        let count = self.keys.unwrap_or(clients / group).max(1);
        let skewed = self.skew.divide_if_skewed(clients, count);
        skewed.unwrap_or_else(|| divide_evenly(clients, count))
    }
}

/// The register workload.
pub struct RegisterWorkload;

impl TypedWorkload for RegisterWorkload {
    type Options = Options;

    const NAME: &'static str = "register";
    const ABOUT: &'static str =
        "reads, writes and compare-and-sets of independent registers, with unique values";
    const NEEDS: &'static [OperationKind] = &[OperationKind::Read, OperationKind::Write];
    const USES: &'static [OperationKind] = &[OperationKind::Cas];
    const CHECKERS: &'static [&'static str] = &["linearizable"];

    fn update_options() -> Option<Json> {
        Some(json!({ "read_share": 0.0, "cas_share": 0.0 }))
    }

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let seed = Seed::new(context.seed).named("register");
        let cas_share = if context.available.contains(&OperationKind::Cas) {
            options.cas_share
        } else {
            0.0
        };
        let (read_share, stride) = (options.read_share, value_stride(options.operations_per_key));
        let (value_count, names) = (options.values, context.object_names().clone());
        let (nodes, clients) = (context.nodes, context.clients);
        // A suite that chooses its own mix keeps it.
        let is_usual_mix =
            read_share == Options::default().read_share && cas_share < 1.0 && value_count.is_none();
        let checked_time = context.time_limit / 3;
        let keys = PerKey::with_group_sizes(
            seed.named("groups"),
            &options.group_sizes(context.clients),
            options.operations_per_key,
            move |assignment| {
                let key = names.name(key_name(assignment.key));
                let is_checked = is_usual_mix && assignment.key == 1;
                let readers = count_key_readers(&assignment, clients);
                let writers = assignment.threads - readers;
                let load = key_generator(
                    assignment,
                    key.clone(),
                    nodes,
                    readers,
                    OperationShares {
                        read: read_share,
                        cas: cas_share,
                    },
                    value_count.ok_or(stride),
                );
                if !is_checked {
                    return load;
                }
                Box::new(CheckedWrites::new(
                    load,
                    key,
                    writers,
                    2 * stride - 1,
                    checked_time,
                    cas_share > 0.0,
                ))
            },
        );
        let finale = final_reads(keys.recent(), context);
        context
            .with_rate_and_time_limits(seed, keys, finale)
            .with_idle_keys(options.idle, context)
            .with_deletes(options.delete_share, context)
    }
}

/// Two clients cannot both race and keep a reader, so they do each at every second key.
fn count_key_readers(assignment: &KeyAssignment, clients: usize) -> usize {
    if clients == 2 && !assignment.key.is_multiple_of(2) {
        return 0;
    }
    count_readers(assignment.threads, READERS_SHARE)
}

fn key_name(key: u64) -> String {
    format!("k{key}")
}

/// Returns the distance between the value ranges of consecutive keys: key `n` is written with the
/// values `n × stride + 1`, `n × stride + 2`, and so on. The stride is a power of ten above the
/// number of writes, so that a value's leading digits show its key.
fn value_stride(operations_per_key: u64) -> u64 {
    let mut stride = 100;
    while stride < operations_per_key * 2 {
        stride *= 10;
    }
    stride
}

/// Builds the generator for one key, on which a few threads only read. `values` selects the written
/// values: `Ok(count)` means random values below `count`, and `Err(stride)` means unique values
/// (see [`value_stride`]).
fn key_generator(
    assignment: KeyAssignment,
    key: Scalar,
    nodes: usize,
    readers: usize,
    overall: OperationShares,
    values: Result<u64, u64>,
) -> Box<dyn Generator> {
    // With one thread at each node, the readers of all groups would be at the same nodes, and the
    // other nodes would get no reads while writes block. So readers come first at every second key.
    let are_readers_first =
        readers > 0 && assignment.threads == nodes && assignment.key.is_multiple_of(2);
    // At every fourth, they also include the threads in the middle.
    let readers = if are_readers_first && assignment.key.is_multiple_of(4) {
        readers.max(assignment.threads - readers)
    } else {
        readers
    };
    let reserved = readers as f64 / assignment.threads.max(1) as f64;
    let shares = OperationShares {
        // The read-only threads already make up the fraction `reserved` of all operations. The
        // other threads read just often enough to bring the total to `read_share`.
        read: ((overall.read - reserved) / (1.0 - reserved)).max(0.0),
        cas: overall.cas,
    };
    let values = match values {
        Ok(count) => WrittenValues::Few(count),
        Err(stride) => WrittenValues::Unique(assignment.key * stride + 1),
    };
    let writes =
        RegisterGenerator::new(assignment.seed.named("writes"), key.clone(), values, shares);
    let (writes, reads) = (
        Box::new(writes),
        Box::new(FromFn::repeat(Operation::Read { key })),
    );
    let seed = assignment.seed.named("reserve");
    Box::new(if are_readers_first {
        Reserve::new(seed, vec![(readers, reads)], writes)
    } else {
        Reserve::new(seed, vec![(assignment.threads - readers, writes)], reads)
    })
}

/// Reads each recent key through threads of different nodes, retrying until the reads succeed.
fn final_reads(recent: RecentKeys, context: &LoadContext<'_>) -> impl Generator + use<> {
    let (clients, nodes, names) = (
        context.clients,
        context.nodes,
        context.object_names().clone(),
    );
    let readers = FINAL_READERS.min(nodes).min(clients).max(1);
    LazyGenerator::new(move || {
        let keys = recent.keys();
        Box::new(EachThread::new(clients, |thread| {
            // Key `i` goes to `readers` consecutive threads, which are bound to different nodes.
            let own_keys = keys.iter().enumerate().filter(|(i, _)| {
                let first = (i * readers) % (clients - readers + 1);
                (first..first + readers).contains(&thread)
            });
            let reads = own_keys.map(|(_, key)| {
                let key = names.name(key_name(*key));
                retry_until_ok(Operation::Read { key })
            });
            Box::new(Sequence::new(reads.collect()))
        }))
    })
}

/// The mix of register operations, as fractions from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct OperationShares {
    /// The fraction of all operations that are reads.
    pub(super) read: f64,
    /// The fraction of updates that are compare-and-sets instead of writes.
    pub(super) cas: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WrittenValues {
    /// Every write uses a new value. The values count up from this number.
    Unique(u64),
    /// Random values from 0 up to, but excluding, this number.
    Few(u64),
}

/// Generates reads, writes and compare-and-sets of one key. A compare-and-set expects the value
/// that was last read or written, so that it often succeeds.
pub(super) struct RegisterGenerator {
    key: Scalar,
    shares: OperationShares,
    values: WrittenValues,
    last: Option<Scalar>,
    rng: TurnRng,
}

impl RegisterGenerator {
    pub(super) fn new(
        seed: Seed,
        key: Scalar,
        values: WrittenValues,
        shares: OperationShares,
    ) -> Self {
        Self {
            key,
            shares,
            values,
            last: None,
            rng: TurnRng::new(seed),
        }
    }

    fn draw_operation(&self) -> Operation {
        let mut rng = self.rng.draws();
        let key = self.key.clone();
        if rng.random::<f64>() < self.shares.read {
            return Operation::Read { key };
        }
        let value = Scalar::Int(match self.values {
            WrittenValues::Unique(next) => next as i64,
            WrittenValues::Few(count) => rng.random_range(0..count) as i64,
        });
        match &self.last {
            Some(last) if rng.random::<f64>() < self.shares.cas => Operation::Cas {
                key,
                from: last.clone(),
                to: value,
            },
            _ => Operation::Write { key, value },
        }
    }
}

impl Generator for RegisterGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        context.propose_on_free_thread(context.time, |_| self.draw_operation())
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.rng.advance();
        // Advance to the next unique value at the invocation, not the completion, because even an
        // indeterminate write may take effect.
        if let WrittenValues::Unique(next) = &mut self.values
            && proposal.operation.kind().mutates()
        {
            *next += 1;
        }
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, completion: &Completion<'_>, _: &[u32]) {
        let Outcome::Ok(answer) = completion.outcome else {
            return;
        };
        // The operation may have been redirected to an idle key.
        if completion.operation.key() != Some(&self.key) {
            return;
        }
        match (completion.operation, answer) {
            (Operation::Read { .. }, Answer::Value(value)) => self.last.clone_from(value),
            (Operation::Write { value, .. } | Operation::Cas { to: value, .. }, _) => {
                self.last = Some(value.clone()).filter(|value| !value.is_null());
            }
            _ => {}
        }
    }
}
