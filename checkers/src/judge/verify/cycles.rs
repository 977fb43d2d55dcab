//! Searches the few calls of an anomaly for a cycle of ordering facts.
//!
//! Calls are transactions on registers or lists; a single read or write is a transaction with one
//! step. The transactional cycles are those of Adya (1999) and Biswas & Enea (2019). The register
//! cycles are the bad patterns of Bouajjani, Enea, Guerraoui & Hamza (2017).

use std::collections::{BTreeSet, VecDeque};

use tribunal_results::verdict::proof::{Fact, FactKind, Proof};
use tribunal_results::{Call, Scalar};

use super::accesses::{CallAccesses, ExternalRead, uses_lists};
use super::facts::FactCheck;
use super::{AnomalyClaim, PreservedOrder, VerificationError};

/// The maximum number of calls that an anomaly may list for the cycle search to be attempted.
const CALLS_MAX: usize = 64;

/// Which anti-dependencies a cycle may contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AntiDependencies {
    Any,
    /// The cycle may contain anti-dependencies, but no two consecutive ones.
    NonAdjacent,
    /// Only the first edge of the cycle may be an anti-dependency.
    OnlyFirst,
}

/// The shape of the cycle that proves an anomaly.
#[derive(Clone, Debug)]
pub(super) struct CycleRule {
    kinds: Vec<FactKind>,
    /// Whether the cycle must be visible to a single client: only that client's reads may be used
    /// to infer that one write overwrote another.
    is_per_client: bool,
    /// For anomalies that are defined by the kinds of edges in their cycle, such as G-single: the
    /// kind of fact that the cycle must contain, and which anti-dependencies it may contain.
    required: Option<(FactKind, AntiDependencies)>,
}

/// The rule that says which cycles prove the anomaly named `kind`; `None` if that anomaly is not a
/// cycle.
pub(super) fn cycle_rule(
    kind: &str,
    preserved: PreservedOrder,
    has_transactions: bool,
) -> Option<CycleRule> {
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
    match preserved {
        PreservedOrder::Nothing => {}
        PreservedOrder::Sessions => kinds.push(SameClient),
        PreservedOrder::RealTime => kinds.extend([SameClient, RealTime]),
    }
    Some(CycleRule {
        kinds,
        is_per_client: kind.contains("-hb-") || kind == "cyclic-happens-before",
        required: match kind {
            "G0" => Some((Replaced, AntiDependencies::OnlyFirst)),
            "G1c" => Some((ReadFrom, AntiDependencies::OnlyFirst)),
            "G-single" => Some((Missed, AntiDependencies::OnlyFirst)),
            "G-nonadjacent" => Some((Missed, AntiDependencies::NonAdjacent)),
            "G2-item" => Some((Missed, AntiDependencies::Any)),
            _ => None,
        },
    })
}

/// Proves that the anomaly's calls cannot be ordered; `None` if no cycle of facts shows it.
///
/// # Errors
/// If there are too many calls.
pub(super) fn find_cycle(
    claim: &AnomalyClaim<'_>,
    rule: &CycleRule,
) -> Result<Option<Proof>, VerificationError> {
    claim.ensure_call_limit(CALLS_MAX)?;
    // If the rule is per client, the cycle must follow from the reads of one client (the observer),
    // so search once for each client.
    let observers: BTreeSet<Option<u64>> = match rule.is_per_client {
        true => claim.calls.iter().map(|call| Some(call.process)).collect(),
        false => BTreeSet::from([None]),
    };
    let mut proofs = observers.into_iter().filter_map(|observer| {
        let mut search = CycleSearch {
            claim,
            rule,
            observer,
            nodes: effective_calls(claim),
            check: FactCheck::new(claim.record, claim.index),
            facts: Vec::new(),
        };
        let is_cycle = search.saturate_until_cycle();
        match rule.required {
            Some((kind, anti)) => {
                let dependencies = search.facts.iter();
                let mut dependencies: Vec<_> = dependencies
                    .map(|fact| (fact, search.is_anti_dependency(fact)))
                    .collect();
                // G0 consists of write dependencies alone.
                dependencies.retain(|(fact, _)| {
                    kind != FactKind::Replaced || fact.fact != FactKind::ReadFrom
                });
                // `Overwritten` facts are inferred from other facts and make a longer proof, so try
                // them last.
                dependencies.sort_by_key(|(fact, _)| fact.fact == FactKind::Overwritten);
                let starts = dependencies
                    .iter()
                    .filter(|(fact, is_anti_dependency)| match kind {
                        FactKind::Replaced => {
                            use FactKind::{Missed, Overwritten, Replaced};
                            !is_anti_dependency
                                && matches!(fact.fact, Replaced | Overwritten | Missed)
                        }
                        kind => fact.fact == kind,
                    });
                let cycles =
                    starts.filter_map(|start| shortest_cycle_from(*start, &dependencies, anti));
                let shortest = cycles.min_by_key(Vec::len)?.into_iter().cloned();
                let shortest: Vec<Fact> = shortest.collect();
                match is_valid_cycle(claim, &shortest) {
                    true => Some(Proof::cycle(shortest)),
                    false => Some(minimize_proof(claim, search.facts, &shortest)),
                }
            }
            None => is_cycle.then(|| minimize_proof(claim, search.facts, &[])),
        }
    });
    Ok(proofs.next())
}

/// An ordering fact, paired with a flag that is true if the fact is only an anti-dependency
/// (read-write edge). The flag is false if the reader also wrote the key, because the edge is then
/// a write dependency as well.
type Dependency<'f> = (&'f Fact, bool);

/// Finds a shortest cycle that begins with the edge `start` and contains only the anti-dependencies
/// that `anti` allows. Uses breadth-first search.
fn shortest_cycle_from<'f>(
    start: Dependency<'f>,
    dependencies: &[Dependency<'f>],
    anti: AntiDependencies,
) -> Option<Vec<&'f Fact>> {
    let mut paths = VecDeque::from([vec![start]]);
    let mut visited: Vec<&Fact> = Vec::new();
    while let Some(path) = paths.pop_front() {
        let (last, is_anti_dependency) = *path.last()?;
        let is_closed = last.calls[1] == start.0.calls[0];
        if is_closed && (anti != AntiDependencies::NonAdjacent || !(is_anti_dependency && start.1))
        {
            return Some(path.into_iter().map(|(fact, _)| fact).collect());
        }
        let may_follow = |next: &&Dependency<'_>| match anti {
            AntiDependencies::Any => true,
            AntiDependencies::NonAdjacent => !(is_anti_dependency && next.1),
            AntiDependencies::OnlyFirst => !next.1,
        };
        let next = dependencies
            .iter()
            .filter(|next| next.0.calls[0] == last.calls[1]);
        for next in next.filter(may_follow) {
            if !visited.contains(&next.0) {
                visited.push(next.0);
                paths.push_back([path.as_slice(), &[*next]].concat());
            }
        }
    }
    None
}

/// The anomaly's calls that took effect. An indeterminate one counts only if another of these calls
/// read its write.
fn effective_calls<'a>(claim: &AnomalyClaim<'a>) -> Vec<(&'a Call, CallAccesses<'a>)> {
    let mut calls = claim.calls.clone();
    calls.sort_by_key(|call| call.invoked.index);
    calls.dedup_by_key(|call| call.invoked.index);
    let all = || calls.iter().map(|call| (*call, CallAccesses::new(call)));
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
    /// If set, only the reads of this client are used to infer that a write was missed or
    /// overwritten.
    observer: Option<u64>,
    nodes: Vec<(&'a Call, CallAccesses<'a>)>,
    check: FactCheck<'a>,
    facts: Vec<Fact>,
}

impl<'a> CycleSearch<'_, 'a> {
    /// Adds facts until they form a cycle or reach a fixpoint. Returns whether there is a cycle.
    fn saturate_until_cycle(&mut self) -> bool {
        let calls: Vec<&Call> = self.nodes.iter().map(|(call, _)| *call).collect();
        for first in &calls {
            for second in &calls {
                self.add_fact_if_allowed(Fact::new(FactKind::SameClient, [*first, *second]), true);
                self.add_fact_if_allowed(Fact::new(FactKind::RealTime, [*first, *second]), true);
            }
        }
        let reads = self.nodes.iter().flat_map(|(call, accesses)| {
            let reads = accesses.reads.iter().copied();
            reads.map(|read| (*call, read))
        });
        let reads: Vec<(&Call, ExternalRead<'a>)> = reads.collect();
        // Use reads outside the anomaly to learn the version order of each list. Skip this if the
        // anomaly is defined by the kinds of its edges (such as G-single), because its cycle must
        // follow from the listed calls alone.
        let longest = if self.rule.required.is_none() {
            self.longest_list_reads()
        } else {
            Vec::new()
        };
        if longest
            .iter()
            .any(|(by, read)| self.add_version_order_facts(by, read, true))
        {
            return true;
        }
        let mut is_first_round = true;
        loop {
            let before = self.facts.len();
            for (reader, read) in &reads {
                if self.add_read_facts(reader, read, is_first_round) {
                    return true;
                }
            }
            // Repeat the round only if the rule allows `Overwritten` facts. They are the only facts
            // that are inferred from earlier ones, so no other kind can appear in a later round.
            let infers = self.rule.kinds.contains(&FactKind::Overwritten);
            if !infers || (self.facts.len() == before && !is_first_round) {
                return false;
            }
            is_first_round = false;
        }
    }

    /// The longest read of each list in the whole record, which reveals the version order.
    fn longest_list_reads(&self) -> Vec<(&'a Call, ExternalRead<'a>)> {
        if !self.nodes.iter().any(|(call, _)| uses_lists(call)) {
            return Vec::new();
        }
        let keys = self.nodes.iter().flat_map(|(_, accesses)| &accesses.wrote);
        let keys: BTreeSet<&Scalar> = keys.map(|(key, _)| *key).collect();
        let longest = keys.into_iter().filter_map(|key| {
            let calls = self.claim.index.object(key)?.calls.iter();
            let reads = calls.flat_map(|call| {
                let reads = CallAccesses::new(call).reads.into_iter();
                let lists = reads.filter(move |read| read.is_list && read.key == key);
                lists.map(|read| (*call, read))
            });
            reads.max_by_key(|(_, read)| read.returned.len())
        });
        longest.collect()
    }

    fn is_anti_dependency(&self, fact: &Fact) -> bool {
        let wrote = |event: &u64, key: &Scalar| {
            let mut nodes = self.nodes.iter();
            let node = nodes.find(|(call, _)| call.event() == *event);
            node.is_some_and(|(_, accesses)| accesses.last_write(key).is_some())
        };
        let first = fact.calls.first().zip(fact.key.as_ref());
        fact.fact == FactKind::Missed && !first.is_some_and(|(first, key)| wrote(first, key))
    }

    fn writes_to_key(&self, key: &Scalar) -> Vec<(&'a Call, &'a Scalar)> {
        let all = self.nodes.iter().flat_map(|(call, accesses)| {
            let own = accesses
                .wrote
                .iter()
                .filter(|(other_key, _)| *other_key == key);
            own.map(|(_, value)| (*call, *value))
        });
        all.collect()
    }

    /// Adds the version order that a read reveals. Returns whether that closes a cycle.
    fn add_version_order_facts(
        &mut self,
        by: &Call,
        read: &ExternalRead<'a>,
        is_first_round: bool,
    ) -> bool {
        let writes = self.writes_to_key(read.key);
        let mut is_cycle = false;
        for (source, old) in writes
            .iter()
            .filter(|(_, value)| read.returned.contains(value))
        {
            for (writer, new) in &writes {
                let replaced = Fact::new(FactKind::Replaced, [source, writer, by]);
                let replaced = replaced.about(read.key).values([*old, *new]);
                is_cycle |= self.add_fact_if_allowed(replaced, is_first_round);
            }
        }
        is_cycle
    }

    /// Adds the ordering facts that follow from a read: the writes that it returned precede it, and
    /// other writes to the key were either overwritten or missed. Returns whether these facts close
    /// a cycle.
    fn add_read_facts(
        &mut self,
        reader: &'a Call,
        read: &ExternalRead<'a>,
        is_first_round: bool,
    ) -> bool {
        let (key, infers) = (read.key, self.rule.kinds.contains(&FactKind::Overwritten));
        let is_observed = self.observer.is_none_or(|client| client == reader.process);
        let fact = |kind, calls: &[&Call]| Fact::new(kind, calls.iter().copied()).about(key);
        let writes = self.writes_to_key(key);
        let mut is_cycle = false;
        for (source, old) in writes
            .iter()
            .filter(|(_, value)| read.returned.contains(value))
        {
            let from = fact(FactKind::ReadFrom, &[source, reader]).values([*old]);
            is_cycle |= self.add_fact_if_allowed(from, is_first_round);
            for (writer, _) in writes
                .iter()
                .filter(|_| is_observed && read.seen.last() == Some(old))
            {
                let overwritten = fact(FactKind::Overwritten, &[writer, source, reader]);
                is_cycle |= self.add_fact_if_allowed(overwritten.values([*old]), false);
            }
        }
        // Unless the source of a register's value is known, other writes cannot be ordered after it.
        let is_initial = self.check.reads_initial_state(read);
        let is_known = is_initial || writes.iter().any(|it| Some(it.1) == read.seen.last());
        let misses = self.rule.kinds.contains(&FactKind::Missed);
        let misses = misses && (is_known || read.is_list || !infers);
        let is_closed = is_initial && infers;
        for (writer, new) in writes
            .iter()
            .filter(|_| is_observed && (misses || is_closed))
        {
            let missed = fact(FactKind::Missed, &[reader, writer]).values([*new]);
            is_cycle |= self.add_fact(missed, is_first_round);
        }
        // Add the version-order facts last. They are the least informative, and `minimize_proof`
        // tries to drop the last facts first.
        is_cycle | self.add_version_order_facts(reader, read, is_first_round)
    }

    /// Calls `add_fact` if the rule allows this kind of fact. Returns whether the fact closes a
    /// cycle.
    fn add_fact_if_allowed(&mut self, fact: Fact, is_first_round: bool) -> bool {
        self.rule.kinds.contains(&fact.fact) && self.add_fact(fact, is_first_round)
    }

    /// Adds a fact if it holds and is new. Returns whether it closes a cycle; always `false` if the
    /// rule requires a kind of edge.
    fn add_fact(&mut self, fact: Fact, is_first_round: bool) -> bool {
        let [first, second, ..] = fact.calls[..] else {
            return false;
        };
        // If the rule requires certain kinds of edges, keep different facts between the same two
        // calls. Otherwise, skip a fact whose order already follows from earlier facts.
        let is_known = match self.rule.required {
            Some(_) => self.facts.contains(&fact),
            None => !is_first_round && self.check.precedes(first, second),
        };
        let find = |event: &u64| self.claim.record.history.call_at(*event);
        let calls: Vec<&Call> = fact.calls.iter().filter_map(find).collect();
        if is_known || !self.check.ordering_fact_holds(&fact, &calls) {
            return false;
        }
        let is_cycle = self.check.precedes(second, first);
        // If the rule requires certain kinds of edges, keep anti-dependencies out of the transitive
        // order. A fact that was inferred from one would hide an anti-dependency inside an edge of
        // another kind.
        if self.rule.required.is_none() || fact.fact != FactKind::Missed {
            self.check.add_precedence(first, second);
        }
        self.facts.push(fact);
        is_cycle && self.rule.required.is_none()
    }
}

fn is_valid_cycle(claim: &AnomalyClaim<'_>, facts: &[Fact]) -> bool {
    let proof = Proof::cycle(facts.to_vec());
    let mut check = FactCheck::new(claim.record, claim.index);
    check.check_proof(&proof).is_ok()
}

/// Minimizes a cycle: drops whole calls first, then single facts. Never drops a fact in `required`.
fn minimize_proof(claim: &AnomalyClaim<'_>, mut facts: Vec<Fact>, required: &[Fact]) -> Proof {
    for call in &claim.anomaly.calls {
        let stays = |fact: &&Fact| required.contains(fact) || !fact.calls.contains(call);
        let fewer: Vec<Fact> = facts.iter().filter(stays).cloned().collect();
        if fewer.len() < facts.len() && is_valid_cycle(claim, &fewer) {
            facts = fewer;
        }
    }
    for at in (0..facts.len()).rev() {
        let mut fewer = facts.clone();
        if !required.contains(&fewer.remove(at)) && is_valid_cycle(claim, &fewer) {
            facts = fewer;
        }
    }
    Proof::cycle(facts)
}
