//! Every isolation level against a brute-force oracle, on random small histories of registers and lists.

use std::collections::BTreeMap;

use crate::isolation_oracle::{IsolationOracle, KEYS};
use crate::random::{Lcg, Timed, failed, history, part, rounds, told, unknown};
use tribunal_checkers::{Budget, IsolationJudge, applicable, find, judge, level_implies, levels};
use tribunal_results::history::journal;
use tribunal_results::{
    Answer, MicroOp, Operation, Outcome, ReadObservation, RunRecord, Scalar, Validity, Verdict,
};

/// A value that no transaction writes.
const UNWRITTEN: i64 = 99;

/// A transaction before its reads have results.
struct DraftTransaction {
    /// The key of each step, and its value if it is a write.
    steps: Vec<(i64, Option<i64>)>,
    /// An indeterminate transaction may have committed, too.
    is_committed: bool,
    op: Timed,
}

impl DraftTransaction {
    /// What the first `count` steps write to a key.
    fn written(&self, key: i64, count: usize) -> Vec<i64> {
        let steps = self.steps.iter().take(count).filter(|step| step.0 == key);
        steps.filter_map(|step| step.1).collect()
    }
}

/// Draws up to five transactions of up to four steps. Most reads see some committed version, and the rest
/// see a dirty or impossible one.
struct HistoryGenerator {
    random: Lcg,
    has_lists: bool,
    /// The percentage of choices that are made against the rules.
    sloppiness: u64,
}

impl HistoryGenerator {
    fn new(seed: u64) -> Self {
        let mut random = Lcg::new(seed);
        Self {
            has_lists: random.percent(60),
            sloppiness: [0, 0, 5, 25][random.below(4) as usize],
            random,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.below(bound as u64) as usize
    }

    fn is_sloppy(&mut self) -> bool {
        self.random.percent(self.sloppiness)
    }

    fn draft_transactions(&mut self) -> Vec<DraftTransaction> {
        let (clients, keys) = (1 + self.below(4), [1, 2, 2, 3][self.below(4)]);
        let steps_max = 2 + self.below(3);
        let mut free = vec![1; clients];
        let mut processes = Vec::from_iter(0..clients as u64);
        let mut drafts = Vec::new();
        for number in 1..=[2, 3, 3, 4, 4, 5][self.below(6)] {
            let mut steps = Vec::new();
            for step in 0..=self.below(steps_max) {
                let value = self.random.percent(50).then_some(10 * number + step as i64);
                steps.push((KEYS[self.below(keys)], value));
            }
            let client = self.below(clients);
            let (process, call) = (processes[client], free[client] + self.random.below(20));
            let ret = call + 1 + self.random.below(40);
            free[client] = ret + 1;
            let (outcome, is_committed) = match self.below(16) {
                0 => (failed(), false),
                1 | 2 => {
                    processes[client] += 10;
                    (unknown(), self.random.percent(70))
                }
                _ => (Outcome::Ok(Answer::Done), true),
            };
            let op = Timed {
                process,
                call: call * 8 + number as u64,
                ret: ret * 8 + number as u64,
                operation: Operation::Txn { micros: Vec::new() },
                outcome,
            };
            drafts.push(DraftTransaction {
                steps,
                is_committed,
                op,
            });
        }
        drafts
    }

    /// The values that reach a key, in order. A value is ten times its writer's number, plus its step.
    fn order_values(&mut self, drafts: &[DraftTransaction], key: i64) -> Vec<i64> {
        let mut pending = Vec::new();
        for draft in drafts {
            if draft.is_committed || self.is_sloppy() {
                pending.push(draft.written(key, usize::MAX));
            }
        }
        let is_shuffled = self.random.percent(60);
        let mut values = Vec::new();
        while !pending.is_empty() {
            let next = if is_shuffled {
                self.below(pending.len())
            } else {
                0
            };
            if pending[next].len() > 1 && self.is_sloppy() {
                values.push(pending[next].remove(0));
            } else {
                values.extend(pending.remove(next));
            }
        }
        values
    }

    /// The values up to the version that the read at step `at` sees.
    fn draw_read(&mut self, draft: &DraftTransaction, at: usize, order: &[i64]) -> Vec<i64> {
        let key = draft.steps[at].0;
        let (own, all_own) = (draft.written(key, at), draft.written(key, usize::MAX));
        let first_own = order.iter().position(|value| all_own.contains(value));
        let before_own = first_own.unwrap_or(order.len());
        let mut end = match self.below(3) {
            _ if !own.is_empty() => before_own,
            0 => before_own,
            1 => self.below(before_own / 2 + 1),
            _ => self.below(before_own + 1),
        };
        let is_dirty = self.is_sloppy();
        while !is_dirty && 0 < end && end < order.len() && order[end - 1] / 10 == order[end] / 10 {
            end -= 1;
        }
        let mut seen = [&order[..end], &own].concat();
        if self.is_sloppy() {
            let place = self.below(seen.len().max(1));
            match self.below(8) {
                0 => seen.insert(place, UNWRITTEN),
                1 if !seen.is_empty() => seen.insert(place, seen[place]),
                2 if !seen.is_empty() => drop(seen.remove(place)),
                3 if !seen.is_empty() => seen.swap(0, place),
                _ => seen = order[..self.below(order.len() + 1)].to_vec(),
            }
        }
        seen
    }

    fn generate(&mut self) -> Vec<Timed> {
        let drafts = self.draft_transactions();
        let orders = KEYS.map(|key| self.order_values(&drafts, key));
        let mut ops = Vec::new();
        for draft in &drafts {
            let mut micros = Vec::new();
            for (at, (number, value)) in draft.steps.iter().enumerate() {
                let key = Scalar::Int(*number);
                micros.push(match value.map(Scalar::Int) {
                    Some(value) if self.has_lists => MicroOp::Append { key, value },
                    Some(value) => MicroOp::Write { key, value },
                    None => {
                        let values = self.draw_read(draft, at, &orders[*number as usize]);
                        let seen = self.draw_observation(&values);
                        MicroOp::Read { key, seen }
                    }
                });
            }
            let mut op = draft.op.clone();
            op.operation = Operation::Txn {
                micros: micros.iter().map(MicroOp::asked).collect(),
            };
            if let Outcome::Ok(answer) = &mut op.outcome {
                *answer = Answer::Txn(micros);
            }
            ops.push(op);
        }
        ops
    }

    /// Histories show an empty list as such, or as nothing.
    fn draw_observation(&mut self, values: &[i64]) -> ReadObservation {
        match values.last() {
            None if !self.has_lists || self.random.percent(50) => ReadObservation::Nothing,
            Some(last) if !self.has_lists => ReadObservation::Value(Scalar::Int(*last)),
            _ => ReadObservation::List(values.iter().copied().map(Scalar::Int).collect()),
        }
    }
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

/// What some verdicts say together: whether the level holds, or else the codes of their doubts.
fn combine(verdicts: &[Verdict]) -> Result<bool, Vec<&str>> {
    let has = |validity| verdicts.iter().any(|verdict| verdict.validity == validity);
    match (has(Validity::Valid), has(Validity::Invalid)) {
        (_, true) => Ok(false),
        (true, false) => Ok(true),
        (false, false) => {
            let reasons = verdicts
                .iter()
                .filter_map(|verdict| verdict.unknown.as_ref());
            Err(reasons.map(|reason| reason.code.as_str()).collect())
        }
    }
}

/// Compares verdicts with the oracle, and keeps the shortest history for each kind of mistake.
#[derive(Default)]
struct Comparison {
    /// For each level, how often it was found violated, and how often to hold.
    decided: BTreeMap<String, [u64; 2]>,
    mistakes: BTreeMap<String, (u64, String)>,
}

impl Comparison {
    fn add(&mut self, case: &Case<'_>, path: &str, verdicts: &[Verdict]) {
        let said = combine(verdicts);
        let is_right = match &said {
            Ok(holds) => *holds == case.holds,
            Err(codes) => codes.iter().all(|code| case.may_doubt(code)),
        };
        if let Ok(holds) = said {
            self.decided.entry(case.level.into()).or_default()[usize::from(holds)] += 1;
        }
        if is_right {
            return;
        }
        let summaries = Vec::from_iter(verdicts.iter().map(|verdict| &verdict.summary));
        let example = format!("seed {}: {summaries:?}{}", case.seed, told(case.ops));
        let kind = format!("{path}, {}: {said:?} instead of {}", case.level, case.holds);
        let (count, shortest) = self.mistakes.entry(kind).or_insert((0, example.clone()));
        *count += 1;
        if example.len() < shortest.len() {
            *shortest = example;
        }
    }

    fn assert_agreement(&self) {
        let mut mistakes = String::new();
        for (kind, (count, example)) in &self.mistakes {
            mistakes += &format!("{count} times {kind}\n{example}\n");
        }
        assert!(mistakes.is_empty(), "{mistakes}");
        for level in levels() {
            let counts = self.decided[&level];
            assert!(
                counts.iter().all(|count| *count > part(60)),
                "{level}: {counts:?}"
            );
        }
    }
}

/// One level of one history.
struct Case<'a> {
    seed: u64,
    ops: &'a [Timed],
    level: &'a str,
    holds: bool,
    has_foreign_read: bool,
    has_repeated_values: bool,
}

impl Case<'_> {
    fn may_doubt(&self, code: &str) -> bool {
        match code {
            // Without a read of another's write, a history may convict, but proves nothing.
            "vacuous" => !self.has_foreign_read,
            "not-unique" => self.has_repeated_values,
            _ => false,
        }
    }
}

fn compare_all_levels(seeds: u64, prepare: impl Fn(&mut HistoryGenerator, &mut [Timed]) -> bool) {
    let levels = Vec::from_iter(levels());
    let mut comparison = Comparison::default();
    for seed in 0..seeds {
        let mut generator = HistoryGenerator::new(seed);
        let mut ops = generator.generate();
        let has_repeated_values = prepare(&mut generator, &mut ops);
        let oracle = IsolationOracle::new(&ops, generator.has_lists);
        let satisfied = Vec::from_iter(levels.iter().filter(|level| oracle.holds(level)));
        if seed % 4 == 0 {
            ops.iter_mut().for_each(simplify);
        }
        let record = RunRecord::from(history(&ops));
        let (mut of_run, budget) = (RunRecord::from(history(&ops)), Budget::default());
        let by_level = IsolationJudge::new(&record, budget);
        let checker = find(["rw-register", "list-append"][usize::from(generator.has_lists)]);
        for level in &levels {
            let holds = satisfied.contains(&level);
            let is_implied = || satisfied.iter().any(|other| level_implies(other, level));
            assert!(holds || !is_implied(), "seed {seed}: {level}{}", told(&ops));
            let case = Case {
                seed,
                ops: &ops,
                level,
                holds,
                has_foreign_read: oracle.has_foreign_read,
                has_repeated_values,
            };
            comparison.add(&case, "check --isolation", &by_level.verdicts(level));
            of_run.assume.isolation = Some(level.clone());
            comparison.add(&case, "run", &[judge(checker.unwrap(), &of_run, budget)]);
            if level == "strict-serializable" && seed % 4 != 0 {
                let usual = applicable(&record.history).into_iter();
                let usual = Vec::from_iter(usual.map(|checker| judge(checker, &record, budget)));
                comparison.add(&case, "check", &usual);
            }
        }
    }
    comparison.assert_agreement();
}

#[test]
#[ignore = "slow"]
fn every_level_agrees_with_its_definition_and_with_what_it_implies() {
    compare_all_levels(rounds(10_000), |_, _| false);
}

/// Leaves only a few distinct values in registers, so that a read may have seen several writes.
fn repeat_values(generator: &mut HistoryGenerator, ops: &mut [Timed]) -> bool {
    let reduce = |micro: &mut MicroOp| {
        if let MicroOp::Write { value, .. }
        | MicroOp::Read {
            seen: ReadObservation::Value(value),
            ..
        } = micro
            && let Scalar::Int(number) = value
        {
            *number %= 20;
        }
    };
    for op in ops {
        if let Operation::Txn { micros } = &mut op.operation {
            micros.iter_mut().for_each(reduce);
        }
        if let Outcome::Ok(Answer::Txn(micros)) = &mut op.outcome {
            micros.iter_mut().for_each(reduce);
        }
    }
    !generator.has_lists
}

#[test]
fn values_that_are_written_twice_never_lead_to_a_wrong_verdict() {
    compare_all_levels(rounds(2_000), repeat_values);
}

/// Parses transactions that all overlap, such as `info: a0=1 r1=2,3`, which appends 1 to list 0 and reads list 1.
fn parse_overlapping(text: &str, first_event: u64) -> Vec<Timed> {
    let parse_step = |word: &str| {
        let (key, values) = word[1..].split_once('=').unwrap();
        let number = |text: &str| Scalar::Int(text.parse().unwrap());
        let key = number(key);
        if word.starts_with('a') {
            let value = number(values);
            return MicroOp::Append { key, value };
        }
        let seen = ReadObservation::List(values.split_terminator(',').map(number).collect());
        MicroOp::Read { key, seen }
    };
    let parse = |(number, text): (u64, &str)| {
        let steps = text.trim_start_matches("info:").split_whitespace();
        let micros = Vec::from_iter(steps.map(parse_step));
        Timed {
            process: 100 + number,
            call: first_event + number,
            ret: first_event + number + 100,
            operation: Operation::Txn {
                micros: micros.iter().map(MicroOp::asked).collect(),
            },
            outcome: match text.starts_with("info:") {
                true => unknown(),
                false => Outcome::Ok(Answer::Txn(micros)),
            },
        }
    };
    (0..).zip(text.split("; ")).map(parse).collect()
}

/// Asserts that `check --isolation` and a run both say whether a level holds.
fn assert_level(ops: &[Timed], level: &str, holds: bool) {
    let mut record = RunRecord::from(history(ops));
    let checked = IsolationJudge::new(&record, Budget::default()).verdicts(level);
    record.assume.isolation = Some(level.into());
    let of_run = judge(find("list-append").unwrap(), &record, Budget::default());
    for verdicts in [checked, vec![of_run]] {
        assert_eq!(combine(&verdicts), Ok(holds), "{level}: {verdicts:?}");
    }
}

/// Both append to list 0, which nobody reads afterwards, and neither sees the other.
const BLIND_APPENDS: &str = "r0= a0=1 a1=2; r1= a0=3; r1=2";
/// The reader misses a write of the transaction that appended the first element.
const EARLIER_APPENDER: &str = "a0=1 a1=2; a0=3; r0=1,3 r1=";
const LONG_FORK: &str = "a0=1; a1=2; r0=1 r1=; r1=2 r0=";
/// The first transaction reads its own append back, and commits after the second.
const OVERTAKEN_APPEND: &str = "r0= a0=1 r0=1 a1=3; a0=2 a1=4; r1=4,3";

#[test]
fn rare_histories_get_the_verdicts_of_their_levels() {
    for (text, level, holds) in [
        (BLIND_APPENDS, "snapshot-isolation", false),
        (BLIND_APPENDS, "parallel-snapshot-isolation", false),
        (BLIND_APPENDS, "prefix", true),
        ("a0=1; a0=2 r0=2,2", "read-uncommitted", false),
        ("a0=1; a0=2 r0=2,2", "read-atomic", false),
        ("a0=1 r0=1,1; r0=1", "read-committed", false),
        (OVERTAKEN_APPEND, "monotonic-view", true),
        ("r0=1,2; a0=1; a0=2 r0=2", "monotonic-snapshot-read", true),
        (
            "r0= a0=1 a1=2; r1= a1=3 a0=4; a2=5; r2=5",
            "cursor-stability",
            false,
        ),
        ("info: a0=1 a0=2; a0=3 r0=1,3", "read-uncommitted", true),
        ("info: a0=1 a0=2; a0=3 r0=1,3", "read-committed", false),
        ("a0=1 a0=2; a0=3 r0=1,3", "read-uncommitted", false),
        ("a0=1 a0=2; a0=3; r0=1,3", "read-uncommitted", false),
        ("a0=1 a0=2; r0=2", "strict-serializable", false),
        ("a0=1; r0= r0=9,1", "read-uncommitted", false),
        ("a0=1 a0=2; r0= r0=1", "cursor-stability", false),
        (
            "r0= a0=1 r0=1; r0= a0=2 r0=2; r0=1,2",
            "transactional-causal",
            true,
        ),
        (
            "r0= a0=1 r0=1; r0= a0=2 r0=2; r0=1,2",
            "snapshot-isolation",
            false,
        ),
        ("r0=9", "strict-serializable", false),
        (EARLIER_APPENDER, "transactional-causal", false),
        (EARLIER_APPENDER, "read-atomic", true),
        (LONG_FORK, "monotonic-snapshot-read", false),
        (LONG_FORK, "monotonic-view", true),
        (OVERTAKEN_APPEND, "read-committed", true),
        (OVERTAKEN_APPEND, "snapshot-isolation", false),
        ("a0=1; a0=2 r0=2; r0=1,2", "prefix", true),
        ("a0=1; a0=2 r0=2; r0=1,2", "cursor-stability", false),
    ] {
        let ops = parse_overlapping(text, 1);
        assert_eq!(
            IsolationOracle::new(&ops, true).holds(level),
            holds,
            "{text}"
        );
        assert_level(&ops, level, holds);
    }
}

/// A store with snapshot isolation, in which the first committer wins. Its lists are soon replaced by new
/// ones, so many appends are never read. A transaction may get its snapshot long after its invocation.
fn simulate_snapshots(count: u64) -> Vec<Timed> {
    let mut random = Lcg::new(1);
    let mut lists: BTreeMap<u64, Vec<(u64, Scalar)>> = BTreeMap::new();
    let mut ops = Vec::new();
    for number in 0..count {
        let commit = 1_000 + 100 * number;
        let snapshot = commit - 1 - random.below(400);
        let (mut micros, mut appends) = (Vec::new(), Vec::<(u64, Scalar)>::new());
        for step in 0..=random.below(4) {
            let list = 10 + number / 4 + random.below(8);
            let key = Scalar::Int(list as i64);
            if random.percent(60) {
                let value = Scalar::Int((10 * number + step) as i64);
                appends.push((list, value.clone()));
                micros.push(MicroOp::Append { key, value });
                continue;
            }
            let stored = lists.get(&list).into_iter().flatten();
            let visible = stored.filter(|(time, _)| *time < snapshot);
            let own = appends.iter().filter(|(of, _)| *of == list);
            let seen = visible.chain(own).map(|(_, value)| value.clone());
            let seen = ReadObservation::List(seen.collect());
            micros.push(MicroOp::Read { key, seen });
        }
        let last_commit = |list: &u64| Some(lists.get(list)?.last()?.0);
        let is_aborted = appends
            .iter()
            .any(|(list, _)| last_commit(list) > Some(snapshot));
        for (list, value) in appends.into_iter().filter(|_| !is_aborted) {
            lists.entry(list).or_default().push((commit, value));
        }
        ops.push(Timed {
            process: number % 20,
            call: snapshot - random.below(500),
            ret: commit + 1 + random.below(500),
            operation: Operation::Txn {
                micros: micros.iter().map(MicroOp::asked).collect(),
            },
            outcome: match is_aborted {
                true => failed(),
                false => Outcome::Ok(Answer::Txn(micros)),
            },
        });
    }
    ops
}

#[test]
fn unread_appends_are_decided_in_a_long_history() {
    let count = rounds(10_000);
    let mut ops = simulate_snapshots(count);
    assert_level(&ops, "serializable", false);
    let levels = ["snapshot-isolation", "strong-snapshot-isolation"];
    for level in levels.into_iter().chain(["parallel-snapshot-isolation"]) {
        assert_level(&ops, level, true);
    }
    ops.extend(parse_overlapping(BLIND_APPENDS, 50 * count));
    for level in levels {
        assert_level(&ops, level, false);
    }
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
