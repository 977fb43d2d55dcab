//! Every isolation level against its definition: all commit orders of random small histories of
//! registers and lists are tried.

use std::collections::BTreeMap;

use crate::random::{Lcg, Timed, history, part, rounds, unknown};
use tribunal_checkers::{Budget, IsolationJudge, applicable, find, level_implies, levels};
use tribunal_results::history::journal;
use tribunal_results::{
    Answer, MicroOp, Operation, Outcome, ReadObservation, RunRecord, Scalar, Validity, Verdict,
};

/// The number of the initial state among the transactions.
const INITIAL: usize = 0;

/// A transaction that took effect.
#[derive(Clone, Debug)]
struct Transaction {
    process: u64,
    call: u64,
    /// `u64::MAX` if nobody knows when it ended.
    ret: u64,
    /// What it read from others: the key and the writer.
    reads: Vec<(i64, usize)>,
    writes: Vec<i64>,
}

/// Transactions after the initial state, and who is known to have written each list in which order.
#[derive(Clone, Debug)]
struct World {
    txns: Vec<Transaction>,
    lists: BTreeMap<i64, Vec<usize>>,
}

/// A relation between transactions.
type Relation = Vec<Vec<bool>>;

fn relation(size: usize, related: impl Fn(usize, usize) -> bool) -> Relation {
    let row = |one| (0..size).map(|other| related(one, other)).collect();
    (0..size).map(row).collect()
}

fn closure(mut relation: Relation) -> Relation {
    let size = relation.len();
    for via in 0..size {
        for from in 0..size {
            for to in 0..size {
                relation[from][to] |= relation[from][via] && relation[via][to];
            }
        }
    }
    relation
}

/// Every order that begins with the initial state.
fn orders(size: usize) -> Vec<Vec<usize>> {
    let mut orders = vec![vec![INITIAL]];
    for _ in 1..size {
        let longer = |order: &Vec<usize>| {
            let left = (1..size).filter(|txn| !order.contains(txn));
            left.map(|next| [order.clone(), vec![next]].concat())
                .collect::<Vec<_>>()
        };
        orders = orders.iter().flat_map(longer).collect();
    }
    orders
}

impl World {
    fn writes(&self, txn: usize, key: i64) -> bool {
        txn == INITIAL || self.txns[txn].writes.contains(&key)
    }

    fn reads_from(&self, writer: usize, reader: usize) -> bool {
        let mut reads = self.txns[reader].reads.iter();
        reads.any(|(_, source)| *source == writer)
    }

    fn keeps(&self, kept: &str, first: usize, second: usize) -> bool {
        let (one, next) = (&self.txns[first], &self.txns[second]);
        first != second
            && (first == INITIAL
                || match kept {
                    "sessions" => one.process == next.process && one.call < next.call,
                    "real time" => one.ret < next.call,
                    _ => false,
                })
    }

    /// Whether the level's rule holds if transactions are committed in this order.
    fn holds(&self, rule: &str, kept: &str, order: &[usize]) -> bool {
        let size = self.txns.len();
        let mut place = vec![0; size];
        order
            .iter()
            .enumerate()
            .for_each(|(at, txn)| place[*txn] = at);
        let before = |one: usize, other: usize| place[one] < place[other];
        let keys = [0, 1];
        let is_next_version = |one: usize, other: usize| {
            let mut keys = keys.iter();
            before(one, other) && keys.any(|key| self.writes(one, *key) && self.writes(other, *key))
        };
        let sees = relation(size, |one, other| {
            self.reads_from(one, other) || self.keeps(kept, one, other)
        });
        let depends = closure(relation(size, |one, other| {
            sees[one][other] || is_next_version(one, other)
        }));
        let causes = closure(sees.clone());
        let pairs = || (0..size).flat_map(|one| (0..size).map(move |other| (one, other)));
        let is_in_order = pairs().all(|(one, other)| {
            // At the weakest level only writes have an order, and a write replaces what was read.
            let replaces = || {
                let mut reads = self.txns[other].reads.iter();
                reads.any(|(key, source)| *source == one && self.txns[other].writes.contains(key))
            };
            let is_bound = match rule {
                "read-uncommitted" => self.keeps(kept, one, other) || replaces(),
                _ => sees[one][other],
            };
            !is_bound || before(one, other)
        });
        let are_lists_read = self.lists.iter().all(|(key, read)| {
            let writers = order.iter().skip(1).copied();
            let writers = writers.filter(|txn| self.writes(*txn, *key));
            writers.take(read.len()).eq(read.iter().copied())
        });
        if !is_in_order || !are_lists_read {
            return false;
        }
        if rule == "update-serializable" {
            return self.are_queries_consistent(order);
        }
        // Whether `writer` must not have been missed by the nth read of `reader`.
        let must_see = |writer: usize, reader: usize, nth: usize| {
            let txn = &self.txns[reader];
            let (key, _) = txn.reads[nth];
            let earlier = &txn.reads[..nth];
            let replaces = txn.writes.contains(&key) && before(writer, reader);
            let mut all = 0..size;
            match rule {
                "read-uncommitted" | "read-committed" => false,
                "cursor-stability" => replaces,
                "monotonic-atomic-view" => earlier.iter().any(|read| read.1 == writer),
                "monotonic-view" | "monotonic-snapshot-read" => earlier
                    .iter()
                    .any(|read| read.1 == writer || depends[writer][read.1]),
                "read-atomic" => sees[writer][reader],
                "update-atomic" => sees[writer][reader] || replaces,
                "transactional-causal" => causes[writer][reader],
                "parallel-snapshot-isolation" | "consistent-view" | "forward-consistent-view" => {
                    depends[writer][reader]
                }
                "prefix" => {
                    all.any(|last| sees[last][reader] && (writer == last || before(writer, last)))
                }
                "snapshot-isolation" => all.any(|last| {
                    let both = |key: &&i64| self.writes(last, **key);
                    let clash = before(last, reader) && txn.writes.iter().any(|key| both(&key));
                    (sees[last][reader] || clash) && (writer == last || before(writer, last))
                }),
                "repeatable-read" | "serializable" => before(writer, reader),
                _ => panic!("{rule} has no definition"),
            }
        };
        (1..size).all(|reader| {
            let reads = self.txns[reader].reads.iter().enumerate();
            reads.into_iter().all(|(nth, (key, source))| {
                let others = (1..size).filter(|txn| txn != source && *txn != reader);
                let mut others = others.filter(|txn| self.writes(*txn, *key));
                others.all(|other| !must_see(other, reader, nth) || before(other, *source))
            })
        })
    }

    /// Whether the transactions that write, alone and with each of the others, have a serial order
    /// with the versions of this one.
    fn are_queries_consistent(&self, order: &[usize]) -> bool {
        let is_update = |txn: &usize| !self.txns[*txn].writes.is_empty();
        let queries = (1..self.txns.len()).filter(|txn| !is_update(txn));
        let mut parts = vec![None];
        parts.extend(queries.map(Some));
        parts.iter().all(|query| {
            let is_in = |txn: &usize| *txn == INITIAL || is_update(txn) || Some(*txn) == *query;
            orders(self.txns.len()).iter().any(|serial| {
                let serial: Vec<usize> = serial.iter().copied().filter(is_in).collect();
                let has_same_versions = [0, 1].iter().all(|key| {
                    let of = |order: &[usize]| -> Vec<usize> {
                        let writers = order.iter().copied();
                        writers.filter(|txn| self.writes(*txn, *key)).collect()
                    };
                    of(&serial) == of(order)
                });
                has_same_versions
                    && serial.iter().enumerate().all(|(at, reader)| {
                        self.txns[*reader].reads.iter().all(|(key, source)| {
                            let mut before = serial[..at].iter().rev();
                            before.find(|txn| self.writes(**txn, *key)) == Some(source)
                        })
                    })
            })
        })
    }

    fn satisfies(&self, level: &str) -> bool {
        let (rule, kept) = match level {
            "strict-serializable" => ("serializable", "real time"),
            "transactional-causal" => (level, "sessions"),
            _ => match (
                level.strip_prefix("strong-session-"),
                level.strip_prefix("strong-"),
            ) {
                (Some(rule), _) => (rule, "sessions"),
                (_, Some(rule)) => (rule, "real time"),
                _ => (level, "nothing"),
            },
        };
        let orders = orders(self.txns.len());
        orders.iter().any(|order| self.holds(rule, kept, order))
    }
}

/// Up to four transactions of two steps on two keys, of registers or of lists.
fn generate(random: &mut Lcg) -> (Vec<Timed>, World) {
    let count = 2 + random.below(3) as usize;
    let of_lists = random.percent(40);
    let clients = 1 + random.below(3);
    let initial = Transaction {
        process: u64::MAX,
        call: 0,
        ret: 0,
        reads: Vec::new(),
        writes: Vec::new(),
    };
    let mut txns = vec![initial];
    // Steps: the key, and whether it is written. No transaction writes a key twice, or reads what it
    // wrote: that is the business of other tests.
    let mut drafts: Vec<Vec<(i64, bool)>> = vec![Vec::new()];
    let mut free = vec![1; clients as usize];
    for _ in 0..count {
        let mut steps: Vec<(i64, bool)> = Vec::new();
        for _ in 0..1 + random.below(2) {
            let step = (random.below(2) as i64, random.percent(50));
            if !steps.contains(&(step.0, true)) {
                steps.push(step);
            }
        }
        let process = random.below(clients);
        let call = free[process as usize] + random.below(20);
        let ret = call + 1 + random.below(30);
        free[process as usize] = ret + 1;
        let written = steps.iter().filter(|step| step.1);
        txns.push(Transaction {
            process,
            call,
            ret,
            reads: Vec::new(),
            writes: written.map(|step| step.0).collect(),
        });
        drafts.push(steps);
    }
    // The versions of each list, in any order.
    let mut versions: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
    for key in [0, 1] {
        let mut writers: Vec<usize> = (1..txns.len())
            .filter(|txn| txns[*txn].writes.contains(&key))
            .collect();
        let mut shuffled = vec![INITIAL];
        while !writers.is_empty() {
            shuffled.push(writers.remove(random.below(writers.len() as u64) as usize));
        }
        versions.insert(key, shuffled);
    }
    let value = |txn: usize| Scalar::Int(txn as i64);
    let mut lists: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
    let mut ops = Vec::new();
    for at in 1..txns.len() {
        let mut micros = Vec::new();
        for &(key, is_write) in &drafts[at] {
            let name = Scalar::Int(key);
            if is_write {
                let (key, value) = (name, value(at));
                micros.push(match of_lists {
                    true => MicroOp::Append { key, value },
                    false => MicroOp::Write { key, value },
                });
                continue;
            }
            let versions = &versions[&key];
            let mut nth = random.below(versions.len() as u64) as usize;
            // Nobody reads what it has yet to write.
            if versions[..=nth].contains(&at) {
                nth = versions.iter().position(|txn| *txn == at).unwrap() - 1;
            }
            let source = versions[nth];
            txns[at].reads.push((key, source));
            let seen = if of_lists {
                let read = &versions[1..=nth];
                let longest = lists.entry(key).or_default();
                if read.len() > longest.len() {
                    *longest = read.to_vec();
                }
                ReadObservation::List(read.iter().map(|txn| value(*txn)).collect())
            } else if source == INITIAL {
                ReadObservation::Nothing
            } else {
                ReadObservation::Value(value(source))
            };
            micros.push(MicroOp::Read { key: name, seen });
        }
        let txn = &txns[at];
        ops.push(Timed {
            process: txn.process,
            call: txn.call * 8 + at as u64,
            ret: txn.ret * 8 + at as u64,
            operation: Operation::Txn {
                micros: micros.iter().map(MicroOp::asked).collect(),
            },
            outcome: Outcome::Ok(Answer::Txn(micros)),
        });
    }
    // What ended with an unknown result took effect if somebody saw it.
    let lost = 1 + random.below(txns.len() as u64 - 1) as usize;
    let is_seen = (1..txns.len()).any(|txn| txns[txn].reads.iter().any(|read| read.1 == lost));
    if random.percent(20) && is_seen && txns[lost].reads.is_empty() {
        txns[lost].ret = u64::MAX;
        ops[lost - 1].outcome = unknown();
        // Its client goes on under another number.
        for op in &mut ops[lost..] {
            if op.process == txns[lost].process {
                op.process += 10;
            }
        }
        for txn in lost + 1..txns.len() {
            txns[txn].process = ops[txn - 1].process;
        }
    }
    for (at, txn) in txns.iter_mut().enumerate().skip(1) {
        txn.call = txn.call * 8 + at as u64;
        txn.ret = txn.ret.saturating_mul(8).saturating_add(at as u64);
    }
    (ops, World { txns, lists })
}

/// A transaction of one step as the plain operation that does the same.
fn simplify(op: &mut Timed) {
    let micros = match (&op.operation, &op.outcome) {
        (_, Outcome::Ok(Answer::Txn(micros))) | (Operation::Txn { micros }, _) => micros.clone(),
        _ => return,
    };
    let Ok([micro]) = <[MicroOp; 1]>::try_from(micros) else {
        return;
    };
    let (operation, answer) = match micro {
        MicroOp::Write { key, value } => (Operation::Write { key, value }, Answer::Done),
        MicroOp::Append { key, value } => (Operation::Append { key, value }, Answer::Done),
        MicroOp::Read { key, seen } => match seen {
            ReadObservation::Nothing => (Operation::Read { key }, Answer::Value(None)),
            ReadObservation::Value(value) => (Operation::Read { key }, Answer::Value(Some(value))),
            ReadObservation::List(seen) => (Operation::Elements { key }, Answer::Values(seen)),
        },
    };
    op.operation = operation;
    if matches!(op.outcome, Outcome::Ok(_)) {
        op.outcome = Outcome::Ok(answer);
    }
}

#[test]
#[ignore = "slow"]
fn every_level_agrees_with_its_definition_and_with_what_it_implies() {
    let mut counts: BTreeMap<String, [u64; 2]> = BTreeMap::new();
    for seed in 0..rounds(3_000) {
        let (mut ops, world) = generate(&mut Lcg::new(seed));
        if seed % 2 == 0 {
            ops.iter_mut().for_each(simplify);
        }
        let record = RunRecord::from(history(&ops));
        let usual = applicable(&record.history).into_iter();
        let usual: Vec<Verdict> = usual
            .map(|checker| checker.check(&record, Budget::default()))
            .collect();
        if usual.iter().all(|v| v.validity != Validity::Unknown) {
            let is_valid = usual.iter().all(|v| v.validity == Validity::Valid);
            let is_strict = world.satisfies("strict-serializable");
            assert_eq!(is_valid, is_strict, "seed {seed}: {world:?}\n{usual:#?}");
        }
        let judge = IsolationJudge::new(&record, Budget::default());
        for level in levels() {
            let verdicts = judge.verdicts(&level);
            let told = || {
                let of = |v: &Verdict| format!("{}: {:?} {}", v.checker, v.validity, v.summary);
                let of: Vec<String> = verdicts.iter().map(of).collect();
                format!("seed {seed}, {level}: {world:?}\n{}", of.join("\n"))
            };
            let has = |validity| verdicts.iter().any(|v| v.validity == validity);
            let holds = match (has(Validity::Valid), has(Validity::Invalid)) {
                (true, true) => panic!("both: {}", told()),
                (false, false) => {
                    let is_vacuous = |txn: &Transaction| txn.reads.iter().all(|r| r.1 == INITIAL);
                    assert!(world.txns.iter().all(is_vacuous), "undecided: {}", told());
                    continue;
                }
                (holds, _) => holds,
            };
            assert_eq!(holds, world.satisfies(&level), "{}", told());
            counts.entry(level).or_default()[usize::from(holds)] += 1;
        }
    }
    for (level, [violated, held]) in &counts {
        // Its violations need versions in a circle, which this generator rarely writes.
        let is_weakest = level == "read-uncommitted";
        assert!(
            *held > part(1_000) && (is_weakest || *violated > part(20)),
            "{level} {violated} {held}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_checker_of_a_run_agrees_with_the_definition_of_its_level() {
    let levels = Vec::from_iter(levels());
    let implied =
        Vec::from_iter(levels.iter().map(|level| {
            Vec::from_iter(levels.iter().filter(|other| level_implies(level, other)))
        }));
    for seed in 0..rounds(3_000) {
        let (ops, world) = generate(&mut Lcg::new(seed));
        let mut record = RunRecord::from(history(&ops));
        let has_lists = ops.iter().any(|op| op.operation.has_append());
        let checker = find(if has_lists {
            "list-append"
        } else {
            "rw-register"
        })
        .unwrap();
        let satisfied = Vec::from_iter(levels.iter().filter(|level| world.satisfies(level)));
        for (level, implied) in levels.iter().zip(&implied) {
            let holds = satisfied.contains(&level);
            for other in implied {
                assert!(
                    !holds || satisfied.contains(other),
                    "seed {seed}: {level} without {other}"
                );
            }
            record.assume.isolation = Some(level.clone());
            let verdict = checker.check(&record, Budget::default());
            let is_right = match verdict.validity {
                Validity::Unknown => verdict.figures["observations"] == 0,
                validity => (validity == Validity::Valid) == holds,
            };
            assert!(is_right, "seed {seed}, {level}: {world:?}\n{verdict:?}");
        }
    }
}

/// Gives two writers of a register the same value, so that a read may have seen either; and every
/// world that explains the reads.
fn repeat_value(random: &mut Lcg, ops: &mut [Timed], world: &World) -> Option<Vec<World>> {
    let writers = |key: i64| (1..world.txns.len()).filter(move |txn| world.writes(*txn, key));
    let key = random.below(2) as i64;
    let all: Vec<usize> = writers(key).collect();
    let &[one, other, ..] = all.as_slice() else {
        return None;
    };
    let (old, new) = (Scalar::Int(other as i64), Scalar::Int(one as i64));
    let replace = |micro: &mut MicroOp| match micro {
        MicroOp::Write { key: of, value } if *of == Scalar::Int(key) && *value == old => {
            *value = new.clone();
        }
        MicroOp::Read { key: of, seen }
            if *of == Scalar::Int(key) && *seen == ReadObservation::Value(old.clone()) =>
        {
            *seen = ReadObservation::Value(new.clone());
        }
        _ => {}
    };
    for op in ops {
        if let Operation::Txn { micros } = &mut op.operation {
            micros.iter_mut().for_each(replace);
        }
        if let Outcome::Ok(Answer::Txn(micros)) = &mut op.outcome {
            micros.iter_mut().for_each(replace);
        }
    }
    let mut worlds = vec![world.clone()];
    for reader in 1..world.txns.len() {
        for (nth, read) in world.txns[reader].reads.iter().enumerate() {
            if read.0 != key || ![one, other].contains(&read.1) {
                continue;
            }
            let sources = [one, other].into_iter().filter(|source| *source != reader);
            let sources: Vec<usize> = sources.collect();
            let with = |world: &World| {
                let world = world.clone();
                sources.iter().map(move |source| {
                    let mut world = world.clone();
                    world.txns[reader].reads[nth].1 = *source;
                    world
                })
            };
            worlds = worlds.iter().flat_map(with).collect();
        }
    }
    Some(worlds)
}

/// Checkers that look for an order, whoever wrote a value.
const EXACT: [&str; 6] = [
    "strict-serializable",
    "strong-session-serializable",
    "serializable",
    "strong-snapshot-isolation",
    "strong-session-snapshot-isolation",
    "snapshot-isolation",
];

#[test]
fn values_that_are_written_twice_never_lead_to_a_wrong_verdict() {
    let mut counts = [0; 2];
    for seed in 0..rounds(3_000) {
        let random = &mut Lcg::new(seed);
        let (mut ops, world) = generate(random);
        let is_ok = |op: &Timed| matches!(op.outcome, Outcome::Ok(_));
        if !world.lists.is_empty() || !ops.iter().all(is_ok) {
            continue;
        }
        let Some(worlds) = repeat_value(random, &mut ops, &world) else {
            continue;
        };
        let record = RunRecord::from(history(&ops));
        let judge = IsolationJudge::new(&record, Budget::default());
        for level in levels() {
            let holds = worlds.iter().any(|world| world.satisfies(&level));
            for verdict in judge.verdicts(&level) {
                let wrong = match holds {
                    true => Validity::Invalid,
                    false => Validity::Valid,
                };
                assert!(
                    verdict.validity != wrong,
                    "seed {seed}, {level}: {worlds:?}\n{verdict:#?}"
                );
                let doubt = verdict.unknown.as_ref().map(|reason| reason.code.as_str());
                assert!(
                    doubt != Some("not-unique") || !EXACT.contains(&verdict.checker.as_str()),
                    "seed {seed}, {level}: {verdict:#?}"
                );
                counts[usize::from(holds)] += u64::from(verdict.validity != Validity::Unknown);
            }
        }
    }
    assert!(counts.iter().all(|count| *count > part(500)), "{counts:?}");
}

#[test]
fn a_weak_level_says_alone_what_it_forbids_in_a_large_history() {
    let judged = |transactions: u64| {
        let txn = |from: u64, process: u64, [asked, done]: [&str; 2]| {
            let event = |index: u64, kind: &str, steps: &str| {
                format!(
                    r#"{{"index":{index},"time":{index},"process":{process},"type":"{kind}","f":"txn","value":[{steps}]}}"#
                )
            };
            format!(
                "{}\n{}\n",
                event(from, "invoke", asked),
                event(from + 1, "ok", done)
            )
        };
        let mut text = String::from("{\"format\":\"tribunal-history\",\"version\":2}\n");
        for n in 0..transactions {
            let write = format!(r#"["w",{n},1]"#);
            text += &txn(2 * n, 0, [&write, &write]);
        }
        // It reads the same register twice, and differently.
        let read = [r#"["r",5,null],["r",5,null]"#, r#"["r",5,null],["r",5,1]"#];
        text += &txn(2 * transactions, 1, read);
        let record = RunRecord::from(journal::read(text.as_bytes()).unwrap().history);
        let verdicts = IsolationJudge::new(&record, Budget::default()).verdicts("read-atomic");
        let names = verdicts.iter().map(|it| it.checker.clone());
        names.collect::<Vec<_>>()
    };
    assert_eq!(judged(100), ["read-atomic", "rw-register"]);
    assert_eq!(judged(10_000), ["read-atomic"]);
}
