//! The load of the transactional workloads: short transactions on few keys.
//!
//! Like Elle's generator (Kingsbury & Alvaro, *Elle*, 2020): each transaction has one to four
//! operations on a small set of keys, so that transactions conflict; every value is unique in the
//! run, so that a read identifies its write; a key is retired after a number of writes, so that
//! checking it stays cheap. Some threads only read. At the end the last keys are read through
//! several nodes.

pub mod bank;
pub mod list_append;
pub mod phantoms;
pub mod rw_register;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Deserializer};
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, MicroOp, Operation, ReadObservation, Scalar};

use crate::ReadBackGoal;
use crate::generator::{
    Completion, EachThread, Generator, GeneratorContext, LazyGenerator, Offer, Proposal,
    RecentKeys, Seed, Sequence, TurnRng,
};
use crate::workload::{
    LoadSetting, ObjectNames, WorkloadContext, WorkloadGenerators, WorkloadOptions, check_range,
    check_share, count_readers, until_ok,
};

/// How many keys one final transaction reads.
const FINAL_KEYS: usize = 8;
/// Threads that read every key at the end, on different nodes if possible.
const FINAL_READERS: usize = 3;
/// More than this would take too long to check.
const KEYS_MAX: usize = 1_000;
const WRITES_PER_KEY_MAX: u64 = 10_000;
const STEPS_MAX: usize = 64;

#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// How many keys are worked on at once.
    pub(crate) keys: usize,
    /// After how many writes a key is retired.
    pub(crate) writes_per_key: u64,
    pub(crate) steps: usize,
    /// The share of reads among the steps of threads that also write.
    pub(crate) read_share: f64,
    pub(crate) readers_share: f64,
    /// The isolation level by which the answers are judged; what the target claims if absent.
    pub(crate) level: Option<IsolationLevelEntry>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keys: 4,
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
        check_range("keys", self.keys, 1..=KEYS_MAX)?;
        check_range(
            "writes_per_key",
            self.writes_per_key,
            1..=WRITES_PER_KEY_MAX,
        )?;
        check_range("steps", self.steps, 1..=STEPS_MAX)?;
        check_share("read_share", self.read_share)?;
        check_share("readers_share", self.readers_share)
    }

    fn assume(&self, assume: &mut Assumptions) {
        if let Some(level) = &self.level {
            assume.isolation = Some(level.name.to_owned());
        }
    }
}

pub(crate) fn program(
    options: &Options,
    style: TransactionDataType,
    name: &str,
    setting: &LoadSetting<'_>,
) -> WorkloadGenerators {
    let seed = Seed::new(setting.seed).named(name);
    let readers = count_readers(setting.clients, options.readers_share);
    let transactions = TransactionGenerator::new(
        seed.named("steps"),
        style,
        options,
        readers,
        setting.names(),
    );
    let finale = final_reads(transactions.recent(), setting, |keys| Operation::Txn {
        micros: keys.map(read).collect(),
    });
    setting.staggered(seed, transactions, finale)
}

/// A level that respects real time forbids stale reads by itself. Maelstrom does not ask totally
/// available transactions to become visible.
fn read_back_goal(assume: &Assumptions) -> ReadBackGoal {
    let level = assume.isolation.as_deref();
    let respects_real_time = matches!(
        level,
        None | Some("strict-serializable" | "strong-snapshot-isolation")
    );
    if respects_real_time || assume.protocol.is_some() {
        ReadBackGoal::Readable
    } else {
        ReadBackGoal::Visible
    }
}

fn name_of(key: u64, names: &ObjectNames) -> Scalar {
    names.name(format_args!("k{key}"))
}

const fn read(key: Scalar) -> MicroOp {
    MicroOp::Read {
        key,
        seen: ReadObservation::Nothing,
    }
}

/// Reads the latest keys until answered, by threads of different nodes.
fn final_reads(
    recent: RecentKeys,
    setting: &LoadSetting<'_>,
    reads: fn(&mut dyn Iterator<Item = Scalar>) -> Operation,
) -> impl Generator + use<> {
    let (clients, nodes, names) = (setting.clients, setting.nodes, setting.names().clone());
    let readers = FINAL_READERS.min(nodes).min(clients).max(1);
    LazyGenerator::new(move || {
        let keys = recent.keys();
        Box::new(EachThread::new(clients, |thread| {
            let mine = if thread < readers { &keys[..] } else { &[] };
            let reads = mine.chunks(FINAL_KEYS).map(|keys| {
                let mut names = keys.iter().map(|key| name_of(*key, &names));
                until_ok(reads(&mut names))
            });
            Box::new(Sequence::new(reads.collect()))
        }))
    })
}

/// A level: its name, and the checker that decides it for registers, where there is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IsolationLevelEntry {
    pub(crate) name: &'static str,
    /// The checkers that judge transactions on registers at this level.
    pub(crate) judges: &'static [&'static str],
}

const fn level(name: &'static str, judges: &'static [&'static str]) -> IsolationLevelEntry {
    IsolationLevelEntry { name, judges }
}

/// The levels, the strictest first.
static LEVELS: [IsolationLevelEntry; 11] = [
    IsolationLevelEntry::STRICTEST,
    level(
        "strong-session-serializable",
        &["rw-register", "strong-session-serializable"],
    ),
    level("serializable", &["rw-register", "serializable"]),
    level(
        "strong-snapshot-isolation",
        &["rw-register", "strong-snapshot-isolation"],
    ),
    level(
        "strong-session-snapshot-isolation",
        &["rw-register", "strong-session-snapshot-isolation"],
    ),
    level("snapshot-isolation", &["rw-register", "snapshot-isolation"]),
    // The same as serializable without predicate reads.
    level("repeatable-read", &["rw-register", "serializable"]),
    level("read-atomic", &["rw-register", "read-atomic"]),
    level(
        "monotonic-atomic-view",
        &["rw-register", "monotonic-atomic-view"],
    ),
    level("read-committed", &["rw-register", "read-committed"]),
    level("read-uncommitted", &["rw-register"]),
];

impl IsolationLevelEntry {
    pub(crate) const STRICTEST: Self = level(
        "strict-serializable",
        &["rw-register", "strict-serializable"],
    );

    /// All checkers that judge registers at some level.
    pub(crate) const JUDGES: [&'static str; 10] = [
        "rw-register",
        "strict-serializable",
        "strong-session-serializable",
        "serializable",
        "strong-snapshot-isolation",
        "strong-session-snapshot-isolation",
        "snapshot-isolation",
        "read-atomic",
        "monotonic-atomic-view",
        "read-committed",
    ];
}

impl<'de> Deserialize<'de> for IsolationLevelEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let level = LEVELS.iter().find(|level| level.name == name);
        level.copied().ok_or_else(|| {
            let names: Vec<&str> = LEVELS.iter().map(|level| level.name).collect();
            let known = names.join(", ");
            serde::de::Error::custom(format!("no isolation level is called {name:?}: {known}"))
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionDataType {
    Lists,
    /// Registers that transactions write; half of the writes follow a read of the same register, so
    /// that it is known what they overwrote.
    Registers,
}

#[derive(Clone, Copy, Debug)]
struct ActiveKey {
    key: u64,
    writes_left: u64,
}

/// The keys that transactions work on, each until it was written often enough.
struct ActiveKeys {
    writes_per_key: u64,
    active: Vec<ActiveKey>,
    next_key: u64,
    /// The keys that were worked on last.
    recent: RecentKeys,
    names: ObjectNames,
}

impl ActiveKeys {
    fn new(options: &Options, names: &ObjectNames) -> Self {
        let mut new = Self {
            writes_per_key: options.writes_per_key,
            active: Vec::with_capacity(options.keys),
            next_key: 1,
            recent: RecentKeys::new(options.keys),
            names: names.clone(),
        };
        for slot in 0..options.keys {
            let active = new.new_key(slot);
            new.active.push(active);
        }
        new
    }

    fn new_key(&mut self, slot: usize) -> ActiveKey {
        let key = self.next_key;
        self.next_key += 1;
        self.recent.note(slot, key);
        ActiveKey {
            key,
            writes_left: self.writes_per_key,
        }
    }

    fn draw(&self, draws: &mut Pcg64Mcg) -> Scalar {
        let slot = draws.random_range(0..self.active.len().max(1));
        let key = self.active.get(slot).map_or(0, |active| active.key);
        name_of(key, &self.names)
    }

    /// Counts a write, and retires its key after the last one.
    fn count(&mut self, key: &Scalar) {
        let slot = (self.active.iter()).position(|active| name_of(active.key, &self.names) == *key);
        let Some(slot) = slot else { return };
        let left = self.active.get_mut(slot).map_or(0, |active| {
            active.writes_left = active.writes_left.saturating_sub(1);
            active.writes_left
        });
        if left == 0 {
            let fresh = self.new_key(slot);
            if let Some(active) = self.active.get_mut(slot) {
                *active = fresh;
            }
        }
    }
}

/// Transactions on any free thread; the first few threads only read.
pub(super) struct TransactionGenerator {
    style: TransactionDataType,
    steps: usize,
    read_share: f64,
    readers: usize,
    keys: ActiveKeys,
    next_value: i64,
    chance: TurnRng,
}

impl TransactionGenerator {
    pub(super) fn new(
        seed: Seed,
        style: TransactionDataType,
        options: &Options,
        readers: usize,
        names: &ObjectNames,
    ) -> Self {
        Self {
            style,
            steps: options.steps,
            read_share: options.read_share,
            readers,
            keys: ActiveKeys::new(options, names),
            next_value: 1,
            chance: TurnRng::new(seed),
        }
    }

    /// The keys that were worked on last, kept up to date while this generator runs.
    pub(super) fn recent(&self) -> RecentKeys {
        self.keys.recent.clone()
    }

    fn operation(&self, reads_only: bool) -> Operation {
        let mut draws = self.chance.draws();
        let steps = draws.random_range(1..=self.steps);
        // Read-only transactions should see several keys at once.
        let steps = if reads_only { steps.max(2) } else { steps };
        let mut micros: Vec<MicroOp> = Vec::with_capacity(steps + 1);
        let mut value = self.next_value;
        while micros.len() < steps {
            let key = self.keys.draw(&mut draws);
            if reads_only || draws.random::<f64>() < self.read_share {
                micros.push(read(key));
                continue;
            }
            if self.style == TransactionDataType::Registers && draws.random::<bool>() {
                micros.push(read(key.clone()));
            }
            micros.push(self.write(key, value.into()));
            value += 1;
        }
        Operation::Txn { micros }
    }

    fn write(&self, key: Scalar, value: Scalar) -> MicroOp {
        match self.style {
            TransactionDataType::Lists => MicroOp::Append { key, value },
            TransactionDataType::Registers => MicroOp::Write { key, value },
        }
    }
}

impl Generator for TransactionGenerator {
    fn offer(&self, view: &GeneratorContext<'_>) -> Offer {
        view.propose(view.time, |thread| {
            self.operation(thread - view.range.start < self.readers)
        })
    }

    fn taken(&mut self, _: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.chance.advance();
        let Operation::Txn { micros } = &proposal.operation else {
            return;
        };
        for micro in micros {
            if let MicroOp::Append { key, .. } | MicroOp::Write { key, .. } = micro {
                self.next_value += 1;
                self.keys.count(key);
            }
        }
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, _: &Completion<'_>, _: &[u32]) {}
}

#[cfg(test)]
mod tests {
    use super::{IsolationLevelEntry, LEVELS};

    #[test]
    fn who_judges_by_some_level_is_listed() {
        for level in &LEVELS {
            let listed = |judge| IsolationLevelEntry::JUDGES.contains(judge);
            assert!(level.judges.iter().all(listed), "{level:?}");
        }
    }
}
