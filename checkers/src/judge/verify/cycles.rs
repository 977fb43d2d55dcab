//! Looks for facts that hold between the few calls of an anomaly and say that a call precedes itself.
//!
//! Calls are transactions that read and write registers or lists; a single read or write is one of
//! one step. Cycles of transactions are Adya's (1999) and those of Biswas & Enea (2019), those of
//! registers are the bad patterns of Bouajjani, Enea, Guerraoui & Hamza (2017).

use std::collections::{BTreeSet, VecDeque};

use tribunal_results::verdict::proof::{Fact, FactKind, Proof};
use tribunal_results::{Call, Scalar};

use super::accesses::{CallAccesses, ExternalRead, is_of_lists};
use super::facts::FactCheck;
use super::{AnomalyClaim, PreservedOrder, VerificationError};

/// The most calls of one contradiction.
const CALLS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AntiDependencies {
    Any,
    /// No two in a row.
    Apart,
    /// None but the fact with which it begins.
    First,
}

#[derive(Clone, Debug)]
pub(super) struct CycleRule {
    kinds: Vec<FactKind>,
    /// Whether only the reads of one client show what was overwritten.
    is_of_client: bool,
    /// Of cycles that are defined by their kinds of facts, the kind that must be there.
    needed: Option<(FactKind, AntiDependencies)>,
}

/// The cycles that an anomaly is; `None` if it is no cycle.
pub(super) fn rule(kind: &str, kept: PreservedOrder, has_transactions: bool) -> Option<CycleRule> {
    use FactKind::{Missed, Overwritten, ReadFrom, RealTime, Replaced, SameClient};
    let mut kinds = match kind {
        "cyclic-versions" => vec![ReadFrom],
        "G0" | "G1c" | "G-single" | "G-nonadjacent" | "G2-item" => {
            vec![Replaced, ReadFrom, Missed, Overwritten]
        }
        "G1b" | "intermediate-read" | "lost-update" => vec![ReadFrom, Missed],
        "not-serializable" => vec![Replaced, ReadFrom, Missed, Overwritten],
        "not-sequential" => vec![SameClient, Replaced, ReadFrom, Missed, Overwritten],
        "stale-read" | "not-linearizable" | "phantom-read" | "aborted-read"
            if !has_transactions =>
        {
            vec![RealTime, Replaced, ReadFrom, Missed, Overwritten]
        }
        "cyclic-causality" => vec![SameClient, ReadFrom, Replaced],
        "non-repeatable-read"
        | "fractured-read"
        | "causality-violation"
        | "cyclic-conflict"
        | "write-co-read"
        | "write-co-init-read"
        | "cyclic-happens-before"
        | "write-hb-init-read"
        | "lost-own-write"
        | "non-monotonic-read"
        | "writes-reordered"
        | "writes-not-following-reads" => vec![SameClient, ReadFrom, Replaced, Overwritten],
        _ => return None,
    };
    match kept {
        PreservedOrder::Nothing => {}
        PreservedOrder::Sessions => kinds.push(SameClient),
        PreservedOrder::RealTime => kinds.extend([SameClient, RealTime]),
    }
    Some(CycleRule {
        kinds,
        is_of_client: kind.contains("-hb-") || kind == "cyclic-happens-before",
        needed: match kind {
            "G0" => Some((Replaced, AntiDependencies::First)),
            "G1c" => Some((ReadFrom, AntiDependencies::First)),
            "G-single" => Some((Missed, AntiDependencies::First)),
            "G-nonadjacent" => Some((Missed, AntiDependencies::Apart)),
            "G2-item" => Some((Missed, AntiDependencies::Any)),
            _ => None,
        },
    })
}

/// Derives that the named calls cannot be ordered; `None` if no such facts show it.
///
/// # Errors
/// There are too many calls to tell.
pub(super) fn find(
    claim: &AnomalyClaim<'_>,
    rule: &CycleRule,
) -> Result<Option<Proof>, VerificationError> {
    claim.at_most(CALLS_MAX)?;
    let observers: BTreeSet<Option<u64>> = match rule.is_of_client {
        true => claim.calls.iter().map(|call| Some(call.process)).collect(),
        false => BTreeSet::from([None]),
    };
    let mut found = observers.into_iter().filter_map(|observer| {
        let mut search = CycleSearch {
            claim,
            rule,
            observer,
            nodes: nodes(claim),
            check: FactCheck::new(claim.record, claim.index),
            facts: Vec::new(),
        };
        let is_cycle = search.run();
        match rule.needed {
            Some((kind, anti)) => {
                let all = search.facts.iter();
                let mut all: Vec<_> = all.map(|fact| (fact, search.is_anti(fact))).collect();
                // The order of writes alone is a cycle of its own.
                all.retain(|(fact, _)| {
                    kind != FactKind::Replaced || fact.fact != FactKind::ReadFrom
                });
                // What rests on other facts comes last.
                all.sort_by_key(|(fact, _)| fact.fact == FactKind::Overwritten);
                let starts = all.iter().filter(|(fact, is_anti)| match kind {
                    FactKind::Replaced => {
                        use FactKind::{Missed, Overwritten, Replaced};
                        !is_anti && matches!(fact.fact, Replaced | Overwritten | Missed)
                    }
                    kind => fact.fact == kind,
                });
                let cycles = starts.filter_map(|start| cycle_from(*start, &all, anti));
                let shortest = cycles.min_by_key(Vec::len)?.into_iter().cloned();
                let shortest: Vec<Fact> = shortest.collect();
                match is_cycle_of(claim, &shortest) {
                    true => Some(Proof::cycle(shortest)),
                    false => Some(shortened(claim, search.facts, &shortest)),
                }
            }
            None => is_cycle.then(|| shortened(claim, search.facts, &[])),
        }
    });
    Ok(found.next())
}

/// A fact, and whether it is an anti-dependency alone. Who also wrote the object that it read wrote
/// it before the other did, too.
type Dependency<'f> = (&'f Fact, bool);

fn cycle_from<'f>(
    start: Dependency<'f>,
    all: &[Dependency<'f>],
    anti: AntiDependencies,
) -> Option<Vec<&'f Fact>> {
    let mut paths = VecDeque::from([vec![start]]);
    let mut met: Vec<&Fact> = Vec::new();
    while let Some(path) = paths.pop_front() {
        let (last, is_anti) = *path.last()?;
        let is_closed = last.calls[1] == start.0.calls[0];
        if is_closed && (anti != AntiDependencies::Apart || !(is_anti && start.1)) {
            return Some(path.into_iter().map(|(fact, _)| fact).collect());
        }
        let may_follow = |next: &&Dependency<'_>| match anti {
            AntiDependencies::Any => true,
            AntiDependencies::Apart => !(is_anti && next.1),
            AntiDependencies::First => !next.1,
        };
        let next = all.iter().filter(|next| next.0.calls[0] == last.calls[1]);
        for next in next.filter(may_follow) {
            if !met.contains(&next.0) {
                met.push(next.0);
                paths.push_back([path.as_slice(), &[*next]].concat());
            }
        }
    }
    None
}

/// The named calls that took effect. Of one whose end is unknown, only a reader knows that.
fn nodes<'a>(claim: &AnomalyClaim<'a>) -> Vec<(&'a Call, CallAccesses<'a>)> {
    let mut calls = claim.calls.clone();
    calls.sort_by_key(|call| call.invoked.index);
    calls.dedup_by_key(|call| call.invoked.index);
    let all = || calls.iter().map(|call| (*call, CallAccesses::of(call)));
    let seen: Vec<(&Scalar, &Scalar)> = all()
        .flat_map(|(_, accesses)| accesses.reads)
        .flat_map(|read| read.seen.iter().map(move |value| (read.key, value)))
        .collect();
    let was_read = |accesses: &CallAccesses<'_>| accesses.wrote.iter().any(|it| seen.contains(it));
    all()
        .filter(|(call, accesses)| call.is_ok() || (call.is_info() && was_read(accesses)))
        .collect()
}

struct CycleSearch<'c, 'a> {
    claim: &'c AnomalyClaim<'a>,
    rule: &'c CycleRule,
    /// The only client whose reads count, if there is one.
    observer: Option<u64>,
    nodes: Vec<(&'a Call, CallAccesses<'a>)>,
    check: FactCheck<'a>,
    facts: Vec<Fact>,
}

impl<'a> CycleSearch<'_, 'a> {
    /// Adds facts until they are a cycle, or there are no more.
    fn run(&mut self) -> bool {
        let calls: Vec<&Call> = self.nodes.iter().map(|(call, _)| *call).collect();
        for first in &calls {
            for then in &calls {
                self.add(Fact::new(FactKind::SameClient, [*first, *then]), true);
                self.add(Fact::new(FactKind::RealTime, [*first, *then]), true);
            }
        }
        let reads = self.nodes.iter().flat_map(|(call, accesses)| {
            let reads = accesses.reads.iter().copied();
            reads.map(|read| (*call, read))
        });
        let reads: Vec<(&Call, ExternalRead<'a>)> = reads.collect();
        // What an anomaly is by the answers of its own calls, no other call shows.
        let longest = if self.rule.needed.is_none() {
            self.longest_lists()
        } else {
            Vec::new()
        };
        if longest
            .iter()
            .any(|(by, read)| self.add_replaced(by, read, true))
        {
            return true;
        }
        let mut is_first = true;
        loop {
            let before = self.facts.len();
            for (reader, read) in &reads {
                if self.add_read(reader, read, is_first) {
                    return true;
                }
            }
            let infers = self.rule.kinds.contains(&FactKind::Overwritten);
            if !infers || (self.facts.len() == before && !is_first) {
                return false;
            }
            is_first = false;
        }
    }

    /// The longest read of each list in the whole record, which shows the order of its elements.
    fn longest_lists(&self) -> Vec<(&'a Call, ExternalRead<'a>)> {
        if !self.nodes.iter().any(|(call, _)| is_of_lists(call)) {
            return Vec::new();
        }
        let keys = self.nodes.iter().flat_map(|(_, accesses)| &accesses.wrote);
        let keys: BTreeSet<&Scalar> = keys.map(|(key, _)| *key).collect();
        let longest = keys.into_iter().filter_map(|key| {
            let calls = self.claim.index.object(key)?.calls.iter();
            let reads = calls.flat_map(|call| {
                let reads = CallAccesses::of(call).reads.into_iter();
                let lists = reads.filter(move |read| read.is_list && read.key == key);
                lists.map(|read| (*call, read))
            });
            reads.max_by_key(|(_, read)| read.whole.len())
        });
        longest.collect()
    }

    fn is_anti(&self, fact: &Fact) -> bool {
        let wrote = |event: &u64, key: &Scalar| {
            let mut nodes = self.nodes.iter();
            let node = nodes.find(|(call, _)| call.event() == *event);
            node.is_some_and(|(_, accesses)| accesses.wrote(key).is_some())
        };
        let first = fact.calls.first().zip(fact.key.as_ref());
        fact.fact == FactKind::Missed && !first.is_some_and(|(first, key)| wrote(first, key))
    }

    fn writes(&self, key: &Scalar) -> Vec<(&'a Call, &'a Scalar)> {
        let all = self.nodes.iter().flat_map(|(call, accesses)| {
            let own = accesses.wrote.iter().filter(|(of, _)| *of == key);
            own.map(|(_, value)| (*call, *value))
        });
        all.collect()
    }

    /// Adds what a read shows of the order of values.
    fn add_replaced(&mut self, by: &Call, read: &ExternalRead<'a>, is_first: bool) -> bool {
        let writes = self.writes(read.key);
        let mut is_cycle = false;
        for (source, old) in writes
            .iter()
            .filter(|(_, value)| read.whole.contains(value))
        {
            for (writer, new) in &writes {
                let replaced = Fact::new(FactKind::Replaced, [source, writer, by]);
                let replaced = replaced.about(read.key).values([*old, *new]);
                is_cycle |= self.add(replaced, is_first);
            }
        }
        is_cycle
    }

    /// Adds what follows from a read: who wrote what it returned, and who wrote something else.
    fn add_read(&mut self, reader: &'a Call, read: &ExternalRead<'a>, is_first: bool) -> bool {
        let (key, infers) = (read.key, self.rule.kinds.contains(&FactKind::Overwritten));
        let counts = self.observer.is_none_or(|client| client == reader.process);
        let fact = |kind, calls: &[&Call]| Fact::new(kind, calls.iter().copied()).about(key);
        let writes = self.writes(key);
        let mut is_cycle = false;
        for (source, old) in writes
            .iter()
            .filter(|(_, value)| read.whole.contains(value))
        {
            let from = fact(FactKind::ReadFrom, &[source, reader]).values([*old]);
            is_cycle |= self.add(from, is_first);
            for (writer, _) in writes
                .iter()
                .filter(|_| counts && read.seen.last() == Some(old))
            {
                let overwritten = fact(FactKind::Overwritten, &[writer, source, reader]);
                is_cycle |= self.add(overwritten.values([*old]), false);
            }
        }
        // Without the writer of what a register showed, nobody knows what came later.
        let is_initial = self.check.is_initial(read);
        let is_known = is_initial || writes.iter().any(|it| Some(it.1) == read.seen.last());
        let misses = self.rule.kinds.contains(&FactKind::Missed);
        let misses = misses && (is_known || read.is_list || !infers);
        let is_closed = is_initial && infers;
        for (writer, new) in writes.iter().filter(|_| counts && (misses || is_closed)) {
            let missed = fact(FactKind::Missed, &[reader, writer]).values([*new]);
            is_cycle |= self.insert(missed, is_first);
        }
        // Last, since the others say more: what a cycle does not need is left out from the end.
        is_cycle | self.add_replaced(reader, read, is_first)
    }

    /// Adds a fact if it may be part of the cycle, holds, and is new. Whether it closes a cycle.
    fn add(&mut self, fact: Fact, is_first: bool) -> bool {
        self.rule.kinds.contains(&fact.fact) && self.insert(fact, is_first)
    }

    fn insert(&mut self, fact: Fact, is_first: bool) -> bool {
        let [first, then, ..] = fact.calls[..] else {
            return false;
        };
        let is_known = match self.rule.needed {
            Some(_) => self.facts.contains(&fact),
            None => !is_first && self.check.precedes(first, then),
        };
        let find = |event: &u64| self.claim.record.history.call_at(*event);
        let calls: Vec<&Call> = fact.calls.iter().filter_map(find).collect();
        if is_known || !self.check.is_order(&fact, &calls) {
            return false;
        }
        let is_cycle = self.check.precedes(then, first);
        // No other fact of a cycle that is called after its facts may rest on what was missed.
        if self.rule.needed.is_none() || fact.fact != FactKind::Missed {
            self.check.add(first, then);
        }
        self.facts.push(fact);
        is_cycle && self.rule.needed.is_none()
    }
}

fn is_cycle_of(claim: &AnomalyClaim<'_>, facts: &[Fact]) -> bool {
    let proof = Proof::cycle(facts.to_vec());
    let mut check = FactCheck::new(claim.record, claim.index);
    check.check(&proof).is_ok()
}

/// The facts that the cycle needs, and those that are `kept`. As many calls as possible go first.
fn shortened(claim: &AnomalyClaim<'_>, mut facts: Vec<Fact>, kept: &[Fact]) -> Proof {
    for call in &claim.anomaly.calls {
        let stays = |fact: &&Fact| kept.contains(fact) || !fact.calls.contains(call);
        let fewer: Vec<Fact> = facts.iter().filter(stays).cloned().collect();
        if fewer.len() < facts.len() && is_cycle_of(claim, &fewer) {
            facts = fewer;
        }
    }
    for at in (0..facts.len()).rev() {
        let mut fewer = facts.clone();
        if !kept.contains(&fewer.remove(at)) && is_cycle_of(claim, &fewer) {
            facts = fewer;
        }
    }
    Proof::cycle(facts)
}
