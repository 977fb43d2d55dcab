//! Decides isolation levels by brute force, from the values in a history alone. It tries each fate of the
//! indeterminate transactions, each possible writer of a value, and each order of commits.
//!
//! At every level, a transaction sees its own last write, at the end of a list, and none of its later ones.
//! Read uncommitted lets it see anything that was written, even an order of a list that was rolled back.
//! So there, a list whose reads disagree shows no order. A reader's own appends show none at any level,
//! since others may append before it commits, unless they follow an unfinished writer's in place.

mod world;

use std::collections::BTreeMap;

use tribunal_results::{Answer, MicroOp, Operation, Outcome, ReadObservation, Scalar};

pub(crate) use self::world::KEYS;
use self::world::{INITIAL, Transaction, World};
use crate::random::Timed;

#[derive(Clone, Debug)]
enum Step {
    Write(i64, i64),
    /// A register that was never written, and an empty list, have no values.
    Read(i64, Vec<i64>),
}

fn number(scalar: &Scalar) -> i64 {
    let Scalar::Int(number) = scalar else {
        panic!("{scalar} is no number");
    };
    *number
}

/// The steps of a transaction, without the reads whose results are unknown.
fn list_steps(op: &Timed) -> Vec<Step> {
    let micros = match (&op.operation, &op.outcome) {
        (_, Outcome::Ok(Answer::Txn(micros))) | (Operation::Txn { micros }, _) => micros,
        _ => panic!("{} is no transaction", op.operation),
    };
    let convert = |micro: &MicroOp| match micro {
        MicroOp::Write { key, value } | MicroOp::Append { key, value } => {
            Some(Step::Write(number(key), number(value)))
        }
        MicroOp::Read { key, seen } => {
            let values = match seen {
                ReadObservation::Nothing => Vec::new(),
                ReadObservation::Value(value) => vec![number(value)],
                ReadObservation::List(values) => values.iter().map(number).collect(),
            };
            matches!(op.outcome, Outcome::Ok(_)).then(|| Step::Read(number(key), values))
        }
    };
    micros.iter().filter_map(convert).collect()
}

fn written(steps: &[Step], key: i64) -> Vec<i64> {
    let value = |step: &Step| match step {
        Step::Write(of, value) if *of == key => Some(*value),
        _ => None,
    };
    steps.iter().filter_map(value).collect()
}

/// A transaction's reads of a list, without its own appends at their ends, unless those follow one of the
/// `intermediate` elements.
fn list_reads(steps: &[Step], key: i64, intermediate: &[i64]) -> Vec<Vec<i64>> {
    let foreign = |(at, step): (usize, &Step)| match step {
        Step::Read(of, values) if *of == key => {
            let own = written(&steps[..at], key);
            let foreign = values.strip_suffix(own.as_slice())?;
            let is_in_place = foreign
                .last()
                .is_some_and(|last| intermediate.contains(last));
            Some(if is_in_place { values } else { foreign }.to_vec())
        }
        _ => None,
    };
    steps.iter().enumerate().filter_map(foreign).collect()
}

/// A history in which it is decided which transactions have committed.
struct Fate<'a> {
    ops: &'a [Timed],
    steps: &'a [Vec<Step>],
    has_lists: bool,
    allows_dirty_reads: bool,
    /// Indices of `ops`. In a world, these transactions follow the initial state.
    committed: Vec<usize>,
}

impl Fate<'_> {
    fn number_in_world(&self, txn: usize) -> Option<usize> {
        let place = self.committed.iter().position(|other| *other == txn);
        place.map(|place| place + 1)
    }

    fn find_writers(&self, key: i64, value: i64) -> Vec<usize> {
        let all = 0..self.steps.len();
        all.filter(|txn| written(&self.steps[*txn], key).contains(&value))
            .collect()
    }

    /// The longest read of a list, if the others are its prefixes and it has each writer's elements in their order.
    fn find_agreed_elements(&self, key: i64) -> Option<Vec<i64>> {
        let writers = self
            .ops
            .iter()
            .zip(self.steps)
            .filter(|(op, _)| !matches!(op.outcome, Outcome::Fail(_)));
        let intermediate = Vec::from_iter(
            writers.flat_map(|(_, steps)| written(steps, key).into_iter().rev().skip(1)),
        );
        let mut reads = (self.steps.iter()).flat_map(|steps| list_reads(steps, key, &intermediate));
        let longest = reads.clone().max_by_key(Vec::len).unwrap_or_default();
        let keeps_order = |(op, steps): (&Timed, &Vec<Step>)| {
            let own = written(steps, key);
            let seen = Vec::from_iter(longest.iter().copied().filter(|value| own.contains(value)));
            own.starts_with(&seen) || matches!(op.outcome, Outcome::Fail(_))
        };
        let is_agreed = reads.all(|read| longest.starts_with(&read))
            && self.ops.iter().zip(self.steps).all(keeps_order);
        is_agreed.then_some(longest)
    }

    /// The committed writers of a list in the order that its reads show. `None` if no order fits them.
    fn find_appenders(&self, key: i64) -> Option<Vec<usize>> {
        let Some(mut elements) = self.find_agreed_elements(key) else {
            return self.allows_dirty_reads.then(Vec::new);
        };
        let writer = |value: &i64| self.find_writers(key, *value).first().copied();
        let is_committed =
            |value: &i64| writer(value).is_some_and(|txn| self.committed.contains(&txn));
        if !self.allows_dirty_reads && !elements.iter().all(is_committed) {
            return None;
        }
        elements.retain(is_committed);
        let mut appenders = Vec::from_iter(elements.iter().filter_map(writer));
        appenders.dedup();
        let whole = appenders
            .iter()
            .flat_map(|txn| written(&self.steps[*txn], key));
        let is_prefix = Vec::from_iter(whole).starts_with(&elements);
        let numbers = appenders.iter().map(|txn| self.number_in_world(*txn));
        is_prefix.then(|| numbers.flatten().collect())
    }

    /// The ways to explain a read: by the writer of its version, or by `None` if it depends on nobody.
    fn explain_read(&self, reader: usize, at: usize) -> Vec<Option<usize>> {
        let Step::Read(key, values) = &self.steps[reader][at] else {
            return vec![None];
        };
        let own = written(&self.steps[reader][..at], *key);
        if !self.has_lists && !own.is_empty() {
            return Vec::from_iter((values.last() == own.last()).then_some(None));
        }
        let Some(foreign) = values.strip_suffix(own.as_slice()) else {
            return Vec::new();
        };
        let others = |value: i64| {
            let writers = self.find_writers(*key, value).into_iter();
            writers.filter(|writer| *writer != reader)
        };
        let is_possible = |(place, value): (usize, &i64)| {
            others(*value).count() > 0 && !foreign[..place].contains(value)
        };
        if !foreign.iter().enumerate().all(is_possible) {
            return Vec::new();
        }
        let Some(last) = foreign.last() else {
            return vec![Some(INITIAL)];
        };
        let explain = |writer: usize| {
            let source = self.number_in_world(writer);
            let is_final = written(&self.steps[writer], *key).last() == Some(last);
            (self.allows_dirty_reads || (source.is_some() && is_final)).then_some(source)
        };
        others(*last).filter_map(explain).collect()
    }

    fn describe_transaction(&self, txn: usize) -> Transaction {
        let op = &self.ops[txn];
        let is_written = |key: &i64| !written(&self.steps[txn], *key).is_empty();
        Transaction {
            process: op.process,
            call: op.call,
            ret: match op.outcome {
                Outcome::Ok(_) => op.ret,
                _ => u64::MAX,
            },
            reads: Vec::new(),
            writes: KEYS.into_iter().filter(is_written).collect(),
        }
    }

    /// Each way to trace all reads to their writers.
    fn list_worlds(&self) -> Vec<World> {
        let keys = KEYS.into_iter().filter(|_| self.has_lists);
        let lists = keys.map(|key| Some((key, self.find_appenders(key)?)));
        let Some(lists) = lists.collect::<Option<BTreeMap<_, _>>>() else {
            return Vec::new();
        };
        let mut txns = vec![Transaction {
            process: u64::MAX,
            call: 0,
            ret: 0,
            reads: Vec::new(),
            writes: Vec::new(),
        }];
        txns.extend(
            self.committed
                .iter()
                .map(|txn| self.describe_transaction(*txn)),
        );
        let mut worlds = vec![World { txns, lists }];
        for (number, reader) in (1..).zip(&self.committed) {
            for (at, step) in self.steps[*reader].iter().enumerate() {
                let (Step::Read(key, _) | Step::Write(key, _)) = step;
                let mut extended = Vec::new();
                for source in self.explain_read(*reader, at) {
                    for mut world in worlds.iter().cloned() {
                        let read = source.map(|source| (*key, source));
                        world.txns[number].reads.extend(read);
                        extended.push(world);
                    }
                }
                worlds = extended;
            }
        }
        worlds
    }
}

pub(crate) struct IsolationOracle {
    /// Whether a read returned a value that its own transaction has not written.
    pub(crate) has_foreign_read: bool,
    /// The explanations of the history in which reads see only committed versions.
    clean: Vec<World>,
    /// Those in which they may see any write.
    dirty: Vec<World>,
}

impl IsolationOracle {
    pub(crate) fn new(ops: &[Timed], has_lists: bool) -> Self {
        let steps = Vec::from_iter(ops.iter().map(list_steps));
        let mut fates = vec![Vec::new()];
        for (txn, op) in ops.iter().enumerate() {
            let with_it = fates.iter().map(|fate| [fate.clone(), vec![txn]].concat());
            match op.outcome {
                Outcome::Ok(_) => fates = with_it.collect(),
                Outcome::Info(_) => fates.extend(Vec::from_iter(with_it)),
                Outcome::Fail(_) => {}
            }
        }
        let [clean, dirty] = [false, true].map(|allows_dirty_reads| {
            let fates = fates.iter().map(|committed| Fate {
                ops,
                steps: &steps,
                has_lists,
                allows_dirty_reads,
                committed: committed.clone(),
            });
            fates.flat_map(|fate| fate.list_worlds()).collect()
        });
        let has_foreign_read = steps.iter().any(|own| {
            own.iter().any(|step| {
                matches!(step, Step::Read(key, values)
                    if values.iter().any(|value| !written(own, *key).contains(value)))
            })
        });
        Self {
            has_foreign_read,
            clean,
            dirty,
        }
    }

    pub(crate) fn holds(&self, level: &str) -> bool {
        let worlds = match level.ends_with("read-uncommitted") {
            true => &self.dirty,
            false => &self.clean,
        };
        worlds.iter().any(|world| world.satisfies(level))
    }
}
