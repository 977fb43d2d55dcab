//! Levels of isolation below snapshot isolation, decided exactly for transactions on registers
//! and lists whose values are unique: read committed, monotonic atomic view, read atomic and
//! transactional causal consistency. Only the last keeps the order of sessions (which are
//! processes).
//!
//! Read committed forbids G0 and G1 and no more (Adya, 1999). The axioms of the others are those of
//! Biswas & Enea (*On the Complexity of Checking Transactional Consistency*, 2019), who call the
//! monotonic atomic view of Bailis et al. (2013) "read committed". The algorithms are those of
//! *AWDIT* (Møldrup & Pavlogiannis, 2025), without recursion. Both papers keep the order of sessions
//! at every level; without it every serializable history satisfies the weaker levels.

mod lists;
mod order;
mod saturate;
mod sessions;
mod tell;

use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::{Anomaly, RunRecord, Verdict};

use crate::checker::{Budget, CheckerEntry, CheckerRule};
use crate::findings::explain;
use crate::history::normal::TransactionHistory;
use crate::transactions::dependencies;
use crate::transactions::verdict;
use saturate::CommitOrderPairs;
pub(crate) use sessions::{NONE, SessionTransactions, sessions};
use tell::WeakIsolationExplainer;

/// A level; each includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WeakIsolationLevel {
    /// Reads see committed transactions.
    ReadCommitted,
    /// Once a transaction is seen, later reads miss none of its writes.
    MonotonicAtomicView,
    /// A transaction is seen as a whole or not at all.
    ReadAtomic,
    /// What is seen includes all that came before it.
    TransactionalCausal,
}

impl WeakIsolationLevel {
    /// Whether a client's own transactions were committed as it called them, and see each other.
    fn keeps_sessions(self) -> bool {
        self >= Self::TransactionalCausal
    }
}

#[derive(Default)]
struct WeakIsolationFindings {
    anomalies: Vec<Anomaly>,
    total: u64,
    pairs: usize,
    steps: u64,
    exhausted: bool,
}

impl WeakIsolationFindings {
    fn add(&mut self, anomaly: impl FnOnce() -> Anomaly) {
        self.total += 1;
        if self.anomalies.len() < 2 * ANOMALIES_LISTED_MAX {
            self.anomalies.push(anomaly());
        }
    }
}

impl CheckerRule for WeakIsolationLevel {
    fn judge(row: &CheckerEntry<Self>, record: &RunRecord, budget: Budget) -> Verdict {
        let txns = TransactionHistory::of(&record.history);
        row.rule
            .judge_transactions(row.name, row.anomalies, &txns, budget)
    }
}

impl WeakIsolationLevel {
    /// The verdict of a checker whose anomalies are ranked.
    pub(crate) fn judge_transactions(
        self,
        checker: &str,
        ranked: &[&str],
        txns: &TransactionHistory<'_>,
        budget: Budget,
    ) -> Verdict {
        let sessions = sessions(txns);
        let mut found = find(&sessions, self, budget);
        let rank = |anomaly: &Anomaly| ranked.iter().position(|name| *name == anomaly.name);
        found
            .anomalies
            .sort_by_key(|a| (rank(a), a.calls.len(), a.span.1, a.calls.first().copied()));
        let verdict = if found.anomalies.is_empty() {
            clean(checker, &sessions, found.exhausted)
        } else {
            let names = found.anomalies.iter().map(|a| a.name.as_str());
            let left = dependencies::models_left(names);
            Verdict::invalid(checker, found.anomalies, found.total)
                .figure("models-not-ruled-out", left)
        };
        verdict
            .figure("transactions", sessions.sessions.items().len())
            .figure("sessions", sessions.sessions.len())
            .figure("observations", sessions.observations)
            .figure("edges", found.pairs)
            .figure("steps", found.steps)
    }
}

fn clean(checker: &str, sessions: &SessionTransactions<'_, '_>, exhausted: bool) -> Verdict {
    let transactions = sessions.sessions.items().len();
    if sessions.observations == 0 {
        verdict::vacuous(checker)
    } else if exhausted {
        verdict::exhausted(checker, transactions)
    } else if let Some(twice) = sessions.txns.written_twice() {
        verdict::not_unique(checker, twice)
    } else if let Some(key) = sessions.versions.disputed {
        let key = sessions.txns.key(key).map(ToString::to_string);
        let text = format!(
            "reads of {} show its elements in different orders (list-append judges that)",
            key.unwrap_or_default()
        );
        Verdict::unknown(checker, "unsupported", text)
    } else {
        let count = explain::count(transactions, "transaction");
        let sessions = explain::count(sessions.sessions.len() as usize, "session");
        let text = format!("{count} of {sessions} satisfy {}", checker);
        Verdict::valid(checker, text)
    }
}

fn find(
    sessions: &SessionTransactions<'_, '_>,
    level: WeakIsolationLevel,
    budget: Budget,
) -> WeakIsolationFindings {
    let mut found = WeakIsolationFindings::default();
    let topological = order::topological(sessions, level.keeps_sessions());
    let saturated = match (level, &topological) {
        (WeakIsolationLevel::ReadCommitted, _) => CommitOrderPairs::default(),
        (WeakIsolationLevel::MonotonicAtomicView, _) => saturate::monotonic(sessions, budget),
        (WeakIsolationLevel::ReadAtomic, _) => saturate::atomic(sessions, budget),
        (WeakIsolationLevel::TransactionalCausal, Some(order)) => {
            saturate::causal(sessions, order, budget)
        }
        (WeakIsolationLevel::TransactionalCausal, None) => CommitOrderPairs::default(),
    };
    let order = order::commits(sessions, level.keeps_sessions(), &saturated.pairs);
    let spent = saturated.steps() + order.size() as u64;
    let (cycles, steps) = order.cycles(|_| true, budget.steps.saturating_sub(spent));
    found.pairs = order.size();
    found.steps = spent + steps;
    found.exhausted = saturated.exhausted;
    drop(order);
    let mut initial: Vec<_> = saturated.pairs;
    initial.retain(|pair| pair.to == NONE);
    let repeats = if level >= WeakIsolationLevel::ReadAtomic {
        unrepeatable(sessions)
    } else {
        Vec::new()
    };
    let found_none = cycles.is_empty() && initial.is_empty() && repeats.is_empty();
    if found_none && topological.is_some() && sessions.odd.is_empty() {
        return found;
    }
    let given = order::given(sessions, level.keeps_sessions());
    let teller = WeakIsolationExplainer {
        sessions,
        given: &given,
    };
    found
        .anomalies
        .extend(sessions.odd.iter().filter_map(|odd| teller.odd(odd)));
    found.total = sessions.odd_total;
    for (txn, one, other) in repeats {
        found.add(|| teller.unrepeatable(txn, one, other));
    }
    // A cycle of sessions and reads alone is clearer than one with what follows from them.
    let (bare, _) = given.cycles(|_| true, budget.steps);
    let cycles = if bare.is_empty() { cycles } else { bare };
    for cycle in &cycles {
        found.add(|| teller.cycle(cycle));
    }
    initial.dedup_by_key(|pair| pair.by);
    for pair in initial {
        found.add(|| teller.initial(pair));
    }
    found
}

/// Transactions that read a register twice and differently, with the first two such reads.
fn unrepeatable(
    sessions: &SessionTransactions<'_, '_>,
) -> Vec<(u32, sessions::ExternalRead, sessions::ExternalRead)> {
    let mut found = Vec::new();
    // Of each register, who read it last and from whom.
    let mut last = vec![(NONE, NONE); sessions.txns.keys() as usize];
    for txn in 0..sessions.len() {
        let mut told = false;
        for read in sessions.reads.row(txn) {
            let Some(last) = last.get_mut(read.key as usize) else {
                continue;
            };
            if last.0 == txn && last.1 != read.from && !told {
                let one = sessions::ExternalRead {
                    key: read.key,
                    from: last.1,
                };
                found.push((txn, one, *read));
                told = true;
            }
            *last = (txn, read.from);
        }
    }
    found
}
