//! Contradictions of weak levels in words.

use std::collections::BTreeSet;

use tribunal_results::{Anomaly, Call, Scalar};

use super::order::CommitOrderReason;
use super::saturate::CommitPair;
use super::sessions::{ExternalRead, NONE, SessionTransactions, UnexplainedRead};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::name;
use crate::graph::{Edge, Graph};
use crate::transactions::verdict::cycle_sentence;

/// The weakest level whose axiom gives a pair of the commit order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Axiom {
    /// None: sessions and reads alone.
    Given,
    Monotonic,
    Atomic,
    Causal,
}

impl Axiom {
    const fn broken(self) -> &'static str {
        match self {
            Self::Given => "cyclic-causality",
            Self::Monotonic => "non-monotonic-read",
            Self::Atomic => "fractured-read",
            Self::Causal => "causality-violation",
        }
    }
}

/// The steps with those that stay in one session as one.
fn drawn_together(steps: &[Edge<CommitOrderReason>]) -> Vec<Edge<CommitOrderReason>> {
    let mut drawn: Vec<Edge<CommitOrderReason>> = Vec::new();
    // A cycle begins anew with a step that leaves a session, if it has one.
    let cut = match (steps.first(), steps.last()) {
        (Some(first), Some(last)) if first.from == last.to => {
            let leaves = |step: &Edge<CommitOrderReason>| step.why != CommitOrderReason::Session;
            steps.iter().position(leaves).unwrap_or(0)
        }
        _ => 0,
    };
    for step in steps.iter().cycle().skip(cut).take(steps.len()) {
        match drawn.last_mut() {
            Some(last)
                if last.why == CommitOrderReason::Session
                    && step.why == CommitOrderReason::Session =>
            {
                last.to = step.to
            }
            _ => drawn.push(*step),
        }
    }
    drawn
}

pub(crate) struct WeakIsolationExplainer<'s, 'a> {
    pub(crate) sessions: &'s SessionTransactions<'s, 'a>,
    /// Sessions and reads from writes.
    pub(crate) given: &'s Graph<CommitOrderReason>,
}

/// The calls of one contradiction, and the object that it is about.
#[derive(Default)]
struct ContradictoryCalls {
    calls: BTreeSet<u32>,
    key: Option<u32>,
}

impl<'a> WeakIsolationExplainer<'_, 'a> {
    fn call(&self, txn: u32) -> Option<&'a Call> {
        self.sessions.txns.call(txn)
    }

    fn name(&self, txn: u32) -> String {
        self.call(txn).map(name).unwrap_or_default()
    }

    fn key(&self, key: u32) -> String {
        let key = self.sessions.txns.key(key);
        key.map(ToString::to_string).unwrap_or_default()
    }

    /// What the transaction wrote last to a register.
    fn value(&self, txn: u32, key: u32) -> String {
        let txns = self.sessions.txns;
        let mut steps = txns.steps(txn).rev();
        let write = steps.find(|step| step.brought().is_some() && step.key == key);
        let first = || txns.first(key).filter(|_| txn == NONE);
        let value = write
            .and_then(|write| txns.value(write.value))
            .or_else(first);
        value.map_or_else(|| "nothing".to_owned(), Scalar::to_string)
    }

    /// `r x → 3`.
    fn read(&self, read: ExternalRead) -> String {
        format!(
            "{} → {}",
            self.key(read.key),
            self.value(read.from, read.key)
        )
    }

    fn told(&self, of: &str, sentence: String, case: ContradictoryCalls) -> Anomaly {
        let finding = AnomalyFinding {
            name: of,
            sentence,
            calls: case.calls.iter().filter_map(|t| self.call(*t)).collect(),
            remarks: Vec::new(),
        };
        finding.about(case.key.and_then(|key| self.sessions.txns.key(key)))
    }

    pub(crate) fn odd(&self, odd: &UnexplainedRead) -> Option<Anomaly> {
        let step = self.sessions.txns.step(odd.step)?;
        let micro = self.sessions.txns.micro(odd.step)?;
        let reader = self.name(odd.txn);
        let why = match odd.name {
            "thin-air-read" => "which nobody wrote",
            "aborted-read" => "of a transaction that failed",
            "intermediate-read" => "which its writer overwrote in the same transaction",
            "future-read" => "a future write of its own",
            "not-last-own-write" => "which it had overwritten itself",
            _ => "which is not what it had written itself before",
        };
        let case = ContradictoryCalls {
            calls: odd.writer.into_iter().chain([odd.txn]).collect(),
            key: Some(step.key),
        };
        let sentence = format!("{reader} did {micro}, {why}");
        Some(self.told(odd.name, sentence, case))
    }

    pub(crate) fn unrepeatable(&self, txn: u32, one: ExternalRead, other: ExternalRead) -> Anomaly {
        let (first, second) = (self.read(one), self.read(other));
        let writers = [one.from, other.from].into_iter().filter(|w| *w != NONE);
        let case = ContradictoryCalls {
            calls: writers.chain([txn]).collect(),
            key: Some(one.key),
        };
        let sentence = format!("{} read {first} and then {second}", self.name(txn));
        self.told("non-repeatable-read", sentence, case)
    }

    pub(crate) fn cycle(&self, steps: &[Edge<CommitOrderReason>]) -> Anomaly {
        let mut case = ContradictoryCalls::default();
        let mut axiom = Axiom::Given;
        let steps = drawn_together(steps);
        for &Edge { from, to, why } in &steps {
            case.calls.extend([from, to]);
            if let CommitOrderReason::Seen(by) = why {
                axiom = axiom.max(self.pair(CommitPair { from, to, by }, &mut case));
            }
        }
        let names: Vec<String> = steps.iter().map(|step| self.name(step.from)).collect();
        self.told(axiom.broken(), cycle_sentence(&names), case)
    }

    /// A read of what was there at first, after something was written.
    pub(crate) fn initial(&self, pair: CommitPair) -> Anomaly {
        let mut case = ContradictoryCalls::default();
        case.calls.insert(pair.from);
        let axiom = self.pair(pair, &mut case);
        let name = case.key.map(|key| self.key(key)).unwrap_or_default();
        let first = case.key.and_then(|key| self.sessions.txns.first(key));
        let found = match first {
            Some(first) => format!("still found {first} in {name}"),
            None => format!("found nothing in {name}"),
        };
        let sentence = format!(
            "{} {found}, although {} had written it",
            self.name(pair.by),
            self.name(pair.from)
        );
        self.told(axiom.broken(), sentence, case)
    }

    /// The weakest axiom that puts one before the other, with the calls that show it.
    fn pair(&self, pair: CommitPair, case: &mut ContradictoryCalls) -> Axiom {
        let CommitPair { from, to, by } = pair;
        let reads = self.sessions.reads.row(by);
        let overwrote =
            |read: &&ExternalRead| read.from == to && self.sessions.wrote(from, read.key);
        let source = reads.iter().position(|read| read.from == from);
        let later = source.map_or(&[][..], |at| reads.get(at + 1..).unwrap_or(&[]));
        let monotone = later.iter().find(overwrote);
        let Some(read) = monotone.or_else(|| reads.iter().find(overwrote)) else {
            return Axiom::Given;
        };
        case.calls.insert(by);
        case.key = case.key.or(Some(read.key));
        let axiom = if source.is_some() && monotone.is_some() {
            Axiom::Monotonic
        } else if source.is_some() || self.sessions.in_session(from, by) {
            Axiom::Atomic
        } else {
            let path = self.given.path(from, by, |_| true).unwrap_or_default();
            for step in drawn_together(&path) {
                case.calls.extend([step.from, step.to]);
            }
            Axiom::Causal
        };
        if to != NONE {
            case.calls.insert(to);
        }
        axiom
    }
}
