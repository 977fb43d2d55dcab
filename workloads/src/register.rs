//! Reads, writes and compare-and-sets of registers.
//!
//! Threads work in groups, each on one key. Neighbouring threads are bound to different nodes, so
//! that a group spans nodes. A key is retired after about 200 operations, so that checking it stays
//! cheap. Some threads of each group only read: blocked writes must not starve the reads that would
//! show an anomaly. Every value is written once in a run, so that a read identifies its write,
//! unless the option `values` allows fewer. At the end the last keys of each group are read through
//! several nodes.

use rand::RngExt;
use serde::Deserialize;
use tribunal_results::options::OptionError;
use tribunal_results::{Answer, Operation, OperationKind, Outcome, Scalar};

use crate::generator::{
    Completion, EachThread, FromFn, Generator, GeneratorContext, KeyAssignment, LazyGenerator,
    Offer, PerKey, Proposal, RecentKeys, Reserve, Seed, Sequence, TurnRng,
};
use crate::workload::{
    LoadSetting, TypedWorkload, WorkloadContext, WorkloadGenerators, WorkloadOptions, check_range,
    check_share, count_readers, until_ok,
};

earlier_names!(register);

/// The share of a group's threads that only read.
const READERS_SHARE: f64 = 0.4;

/// Threads that read each key at the end, on different nodes if possible.
const FINAL_READERS: usize = 3;

/// A key with more operations takes too long to check.
const OPERATIONS_PER_KEY_MAX: u64 = 100_000;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// How many keys are worked on at once.
    keys: Option<usize>,
    /// How many threads work on one key.
    group: Option<usize>,
    /// About how many operations each key gets.
    operations_per_key: u64,
    /// The share of reads among all operations, at least that of the threads that only read.
    read_share: f64,
    /// The share of compare-and-sets among operations that are not reads, if the target has them.
    cas_share: f64,
    /// How many different values are written, from 0 on; each value only once if absent.
    values: Option<u64>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keys: None,
            group: None,
            operations_per_key: 200,
            read_share: 0.5,
            cas_share: 0.3,
            values: None,
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, setting: &WorkloadContext) -> Result<(), OptionError> {
        let clients = setting.clients;
        let within = |path, value: usize| match value {
            0 => Err(OptionError::new(path, "must be at least 1")),
            _ if value > clients => Err(OptionError::new(
                path,
                format!("must be at most the number of clients, which is {clients}"),
            )),
            _ => Ok(()),
        };
        self.keys.map_or(Ok(()), |keys| within("keys", keys))?;
        self.group.map_or(Ok(()), |group| within("group", group))?;
        if self.keys.is_some() && self.group.is_some() {
            return Err(OptionError::new(
                "group",
                "follows from `keys` and the number of clients; give one of them only",
            ));
        }
        check_range(
            "operations_per_key",
            self.operations_per_key,
            1..=OPERATIONS_PER_KEY_MAX,
        )?;
        check_share("read_share", self.read_share)?;
        check_share("cas_share", self.cas_share)?;
        check_range("values", self.values.unwrap_or(2), 2..=1_000_000)
    }
}

impl Options {
    fn groups(&self, clients: usize) -> usize {
        let group = self.group.unwrap_or_else(|| clients.clamp(1, 5));
        self.keys.unwrap_or(clients / group).max(1)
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

    fn program(options: Options, setting: &LoadSetting<'_>) -> WorkloadGenerators {
        let seed = Seed::new(setting.seed).named("register");
        let cas_share = if setting.available.contains(&OperationKind::Cas) {
            options.cas_share
        } else {
            0.0
        };
        let (read_share, stride) = (options.read_share, stride(options.operations_per_key));
        let (few, names) = (options.values, setting.names().clone());
        let keys = PerKey::new(
            seed.named("groups"),
            setting.clients,
            options.groups(setting.clients),
            options.operations_per_key,
            move |turn| {
                let key = names.name(name_of(turn.key));
                one_key(turn, key, read_share, cas_share, few.ok_or(stride))
            },
        );
        let finale = final_reads(keys.recent(), setting);
        setting.staggered(seed, keys, finale)
    }
}

fn name_of(key: u64) -> String {
    format!("k{key}")
}

/// Key `n` gets the values `n × stride + 1`, `+ 2`, …. The stride is a power of ten greater than
/// the number of writes, so that people can read the key off the value.
fn stride(operations_per_key: u64) -> u64 {
    let mut stride = 100;
    while stride < operations_per_key * 2 {
        stride *= 10;
    }
    stride
}

/// The load on one key: a few threads only read, the others do everything. `values` is the number
/// of different values, or else (`Err`) the stride of unique ones.
fn one_key(
    turn: KeyAssignment,
    key: Scalar,
    read_share: f64,
    cas_share: f64,
    values: Result<u64, u64>,
) -> Box<dyn Generator> {
    let readers = count_readers(turn.threads, READERS_SHARE);
    let reserved = readers as f64 / turn.threads.max(1) as f64;
    let shares = OperationShares {
        // The reads that the read-only threads leave to the others.
        read: ((read_share - reserved) / (1.0 - reserved)).max(0.0),
        cas: cas_share,
    };
    let values = match values {
        Ok(count) => WrittenValues::Few(count),
        Err(stride) => WrittenValues::Unique(turn.key * stride + 1),
    };
    let writes = RegisterGenerator::new(turn.seed.named("writes"), key.clone(), values, shares);
    Box::new(Reserve::new(
        turn.seed.named("reserve"),
        vec![(turn.threads - readers, Box::new(writes))],
        Box::new(FromFn::repeat(Operation::Read { key })),
    ))
}

/// Reads the latest keys until answered, each by threads of different nodes.
fn final_reads(recent: RecentKeys, setting: &LoadSetting<'_>) -> impl Generator + use<> {
    let (clients, nodes, names) = (setting.clients, setting.nodes, setting.names().clone());
    let readers = FINAL_READERS.min(nodes).min(clients).max(1);
    LazyGenerator::new(move || {
        let keys = recent.keys();
        Box::new(EachThread::new(clients, |thread| {
            let mine = keys.iter().enumerate().filter(|(i, _)| {
                let first = (i * readers) % (clients - readers + 1);
                (first..first + readers).contains(&thread)
            });
            let reads = mine.map(|(_, key)| {
                let key = names.name(name_of(*key));
                until_ok(Operation::Read { key })
            });
            Box::new(Sequence::new(reads.collect()))
        }))
    })
}

/// Shares of operations, from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct OperationShares {
    /// Reads among all.
    pub(super) read: f64,
    /// Compare-and-sets among operations that are not reads.
    pub(super) cas: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WrittenValues {
    /// Each value once, counting up from this one.
    Unique(u64),
    /// Drawn each time from 0 up to this number.
    Few(u64),
}

/// Reads, writes and compare-and-sets of one key. A compare-and-set starts
/// from the value that was last seen or written here, so that it often succeeds.
pub(super) struct RegisterGenerator {
    key: Scalar,
    shares: OperationShares,
    values: WrittenValues,
    last: Option<Scalar>,
    chance: TurnRng,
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
            chance: TurnRng::new(seed),
        }
    }

    fn operation(&self) -> Operation {
        let mut draws = self.chance.draws();
        let key = self.key.clone();
        if draws.random::<f64>() < self.shares.read {
            return Operation::Read { key };
        }
        let value = Scalar::Int(match self.values {
            WrittenValues::Unique(next) => next as i64,
            WrittenValues::Few(count) => draws.random_range(0..count) as i64,
        });
        match &self.last {
            Some(last) if draws.random::<f64>() < self.shares.cas => Operation::Cas {
                key,
                from: last.clone(),
                to: value,
            },
            _ => Operation::Write { key, value },
        }
    }
}

impl Generator for RegisterGenerator {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        view.propose(view.time, |_| self.operation())
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.chance.advance();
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
        match (completion.operation, answer) {
            (Operation::Read { .. }, Answer::Value(value)) => self.last.clone_from(value),
            (Operation::Write { value, .. } | Operation::Cas { to: value, .. }, _) => {
                self.last = Some(value.clone());
            }
            _ => {}
        }
    }
}
