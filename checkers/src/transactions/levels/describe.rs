//! Describes violations of the weak isolation levels.

use std::collections::BTreeSet;

use tribunal_results::{Anomaly, Call, Scalar};

use super::order::CommitOrderReason;
use super::saturate::CommitPair;
use super::sessions::{ExternalRead, NONE, SessionTransactions, UnexplainedRead};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::call_name;
use crate::graph::{Edge, Graph};
use crate::transactions::verdict::cycle_sentence;

/// The rule that forces one transaction to commit before another. Each weak isolation level has one
/// such rule, its *axiom*. If several apply, the one of the weakest level is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Axiom {
    /// The commit order follows directly from session order and write-read dependencies, without
    /// any level's axiom.
    None,
    Monotonic,
    Atomic,
    Causal,
}

impl Axiom {
    const fn anomaly_name(self) -> &'static str {
        match self {
            Self::None => "cyclic-causality",
            Self::Monotonic => "non-monotonic-read",
            Self::Atomic => "fractured-read",
            Self::Causal => "causality-violation",
        }
    }
}

/// Merges consecutive session-order steps into one.
fn merge_session_steps(steps: &[Edge<CommitOrderReason>]) -> Vec<Edge<CommitOrderReason>> {
    let mut merged: Vec<Edge<CommitOrderReason>> = Vec::new();
    // If the steps form a cycle, rotate it so that consecutive session-order steps do not wrap
    // around the end of the list.
    let cut = match (steps.first(), steps.last()) {
        (Some(first), Some(last)) if first.from == last.to => {
            let leaves = |step: &Edge<CommitOrderReason>| step.reason != CommitOrderReason::Session;
            steps.iter().position(leaves).unwrap_or(0)
        }
        _ => 0,
    };
    for step in steps.iter().cycle().skip(cut).take(steps.len()) {
        match merged.last_mut() {
            Some(last)
                if last.reason == CommitOrderReason::Session
                    && step.reason == CommitOrderReason::Session =>
            {
                last.to = step.to
            }
            _ => merged.push(*step),
        }
    }
    merged
}

pub(crate) struct WeakIsolationExplainer<'s, 'a> {
    pub(crate) sessions: &'s SessionTransactions<'s, 'a>,
    /// The graph of the directly observed order between transactions: session order and write-read
    /// dependencies.
    pub(crate) observed: &'s Graph<CommitOrderReason>,
}

/// The calls of one counterexample, and the object that it is about.
#[derive(Default)]
struct ContradictoryCalls {
    calls: BTreeSet<u32>,
    key: Option<u32>,
}

impl<'a> WeakIsolationExplainer<'_, 'a> {
    fn call(&self, txn: u32) -> Option<&'a Call> {
        self.sessions.txns.call(txn)
    }

    fn transaction_name(&self, txn: u32) -> String {
        self.call(txn).map(call_name).unwrap_or_default()
    }

    fn format_key(&self, key: u32) -> String {
        let key = self.sessions.txns.key(key);
        key.map(ToString::to_string).unwrap_or_default()
    }

    /// The last value that the transaction wrote to a register.
    fn format_written_value(&self, txn: u32, key: u32) -> String {
        let txns = self.sessions.txns;
        let mut steps = txns.steps(txn).rev();
        let write = steps.find(|step| step.written_value().is_some() && step.key == key);
        let first = || txns.initial_value(key).filter(|_| txn == NONE);
        let value = write
            .and_then(|write| txns.value(write.value))
            .or_else(first);
        value.map_or_else(|| "nothing".to_owned(), Scalar::to_string)
    }

    /// Formats a read as its key, an arrow and the value that it returned, for example `x → 3`.
    fn format_read(&self, read: ExternalRead) -> String {
        format!(
            "{} → {}",
            self.format_key(read.key),
            self.format_written_value(read.from, read.key)
        )
    }

    fn build_anomaly(
        &self,
        anomaly_name: &str,
        sentence: String,
        evidence: ContradictoryCalls,
    ) -> Anomaly {
        let finding = AnomalyFinding {
            name: anomaly_name,
            sentence,
            calls: evidence
                .calls
                .iter()
                .filter_map(|t| self.call(*t))
                .collect(),
            remarks: Vec::new(),
        };
        finding.into_anomaly(evidence.key.and_then(|key| self.sessions.txns.key(key)))
    }

    pub(crate) fn describe_unexplained_read(&self, read: &UnexplainedRead) -> Option<Anomaly> {
        let step = self.sessions.txns.step(read.step)?;
        let micro = self.sessions.txns.to_micro_op(read.step)?;
        let reader = self.transaction_name(read.txn);
        let reason = match read.name {
            "thin-air-read" => "which no transaction wrote",
            "aborted-read" => "written by a transaction that failed",
            "intermediate-read" => "which its writer overwrote in the same transaction",
            "future-read" => "a value that the same transaction wrote only later",
            "not-last-own-write" => "a value that the same transaction had already overwritten",
            _ => "which differs from its own earlier write",
        };
        let evidence = ContradictoryCalls {
            calls: read.writer.into_iter().chain([read.txn]).collect(),
            key: Some(step.key),
        };
        let sentence = format!("{reader} did {micro}, {reason}");
        Some(self.build_anomaly(read.name, sentence, evidence))
    }

    pub(crate) fn describe_non_repeatable_read(
        &self,
        txn: u32,
        one: ExternalRead,
        other: ExternalRead,
    ) -> Anomaly {
        let (first, second) = (self.format_read(one), self.format_read(other));
        let writers = [one.from, other.from].into_iter().filter(|w| *w != NONE);
        let evidence = ContradictoryCalls {
            calls: writers.chain([txn]).collect(),
            key: Some(one.key),
        };
        let reader = self.transaction_name(txn);
        let sentence =
            format!("{reader} read {first} and then {second}, without writing that key in between");
        self.build_anomaly("non-repeatable-read", sentence, evidence)
    }

    pub(crate) fn describe_cycle(&self, steps: &[Edge<CommitOrderReason>]) -> Anomaly {
        let mut evidence = ContradictoryCalls::default();
        // Name the anomaly after the strongest isolation level whose rule (axiom) is needed to
        // infer an edge of the cycle.
        let mut axiom = Axiom::None;
        let steps = merge_session_steps(steps);
        for &Edge { from, to, reason } in &steps {
            evidence.calls.extend([from, to]);
            if let CommitOrderReason::Seen(reader) = reason {
                axiom =
                    axiom.max(self.explain_pair(CommitPair { from, to, reader }, &mut evidence));
            }
        }
        let names: Vec<String> = steps
            .iter()
            .map(|step| self.transaction_name(step.from))
            .collect();
        self.build_anomaly(axiom.anomaly_name(), cycle_sentence(&names), evidence)
    }

    /// Describes a transaction that read a register's initial state, although it should have seen
    /// another transaction's write of that register.
    pub(crate) fn describe_stale_initial_read(&self, pair: CommitPair) -> Anomaly {
        let mut evidence = ContradictoryCalls::default();
        evidence.calls.insert(pair.from);
        let axiom = self.explain_pair(pair, &mut evidence);
        let name = evidence
            .key
            .map(|key| self.format_key(key))
            .unwrap_or_default();
        let first = evidence
            .key
            .and_then(|key| self.sessions.txns.initial_value(key));
        let observation = match first {
            Some(first) => format!("still found {first} in {name}"),
            None => format!("found nothing in {name}"),
        };
        let reader = self.transaction_name(pair.reader);
        let writer = self.transaction_name(pair.from);
        let sentence = format!("{reader} {observation}, although {writer} had written that key");
        self.build_anomaly(axiom.anomaly_name(), sentence, evidence)
    }

    /// Explains why `pair.from` must commit before `pair.to`. Returns the rule (axiom) of the
    /// weakest isolation level that requires this order, and adds the calls that show it to
    /// `evidence`.
    fn explain_pair(&self, pair: CommitPair, evidence: &mut ContradictoryCalls) -> Axiom {
        let CommitPair { from, to, reader } = pair;
        let reads = self.sessions.reads.row(reader);
        let overwrote =
            |read: &&ExternalRead| read.from == to && self.sessions.has_written(from, read.key);
        // Which rule applies depends on why `from` is visible to the reader. If an earlier read saw
        // `from`, monotonic atomic view applies. If another read saw it, or it precedes the reader
        // in its session, read atomic applies. Otherwise it is visible only through causality.
        let source = reads.iter().position(|read| read.from == from);
        let later = source.map_or(&[][..], |at| reads.get(at + 1..).unwrap_or(&[]));
        let monotone = later.iter().find(overwrote);
        let Some(read) = monotone.or_else(|| reads.iter().find(overwrote)) else {
            return Axiom::None;
        };
        evidence.calls.insert(reader);
        evidence.key = evidence.key.or(Some(read.key));
        let axiom = if source.is_some() && monotone.is_some() {
            Axiom::Monotonic
        } else if source.is_some() || self.sessions.precedes_in_session(from, reader) {
            Axiom::Atomic
        } else {
            let path = self
                .observed
                .shortest_path(from, reader, |_| true)
                .unwrap_or_default();
            for step in merge_session_steps(&path) {
                evidence.calls.extend([step.from, step.to]);
            }
            Axiom::Causal
        };
        if to != NONE {
            evidence.calls.insert(to);
        }
        axiom
    }
}
