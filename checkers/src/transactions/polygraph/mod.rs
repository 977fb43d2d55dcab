//! Serializability and snapshot isolation of transactions on registers, decided exactly.
//!
//! What a read saw tells who may have written it, but not which of two writes came first: each other
//! writer of the register came before the one that was read, or after the reader (a *polygraph*:
//! Papadimitriou, *The serializability of concurrent database updates*, 1979). The question is
//! NP-complete, and easy on the histories of real stores:
//!
//! 1. [`problem`] numbers transactions, values and reads. Values may repeat.
//! 2. [`chains`] spreads the transactions over few chains, and [`closure`] keeps what comes before
//!    what as a table of transactions by chains.
//! 3. [`guess`] tries an order by running the transactions again, or by when versions were first
//!    seen. For a store that works, and a record with times, that is often all.
//! 4. [`search`] settles what leaves no choice, guesses the rest by what is known, and learns from
//!    contradictions.
//! 5. [`problem::explains`] runs the transactions in the order that was found: that is the proof.
//! 6. [`witness`] cuts a contradiction down to the transactions that it needs, and tells it.

mod chains;
mod closure;
mod guess;
mod problem;
mod search;
mod witness;

use tribunal_results::{MicroOp, Operation, RunRecord, Verdict};

use crate::checker::{Budget, CheckerEntry, CheckerRule};
use crate::findings::explain;
use crate::history::normal::TransactionHistory;
use crate::transactions::registers::{self, doubt};
use crate::transactions::verdict::{self, BoundedAnomalies};
use problem::Transactions;
pub(crate) use problem::{RequiredOrder, StrongIsolation};
use search::{OrderQuestion, Ordering};

/// The most entries of an order that a verdict lists.
const ORDER_LISTED_MAX: usize = 1_000;

/// What is asked of a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StrongIsolationLevel {
    pub(crate) isolation: StrongIsolation,
    pub(crate) order: RequiredOrder,
}

impl CheckerRule for StrongIsolationLevel {
    fn judge(row: &CheckerEntry<Self>, record: &RunRecord, budget: Budget) -> Verdict {
        row.rule.check(row.name, record, budget)
    }
}

impl StrongIsolationLevel {
    pub(crate) fn check(self, checker: &str, record: &RunRecord, budget: Budget) -> Verdict {
        self.check_after(checker, record, budget, |_| None)
    }

    /// Where no guess explains everything, asks `easy` for a violation before it searches.
    pub(crate) fn check_after(
        self,
        checker: &str,
        record: &RunRecord,
        budget: Budget,
        easy: impl FnOnce(&mut u64) -> Option<Verdict>,
    ) -> Verdict {
        if let Some(verdict) = unsupported(checker, record) {
            return verdict;
        }
        let txns = TransactionHistory::of(&record.history);
        self.judge_transactions(checker, &txns, budget, easy)
    }

    pub(crate) fn judge_transactions(
        self,
        checker: &str,
        txns: &TransactionHistory<'_>,
        budget: Budget,
        easy: impl FnOnce(&mut u64) -> Option<Verdict>,
    ) -> Verdict {
        let read = registers::reads(txns);
        let mut anomalies = read.anomalies;
        for anomaly in anomalies.kept.iter_mut().filter(|_| !txns.is_of_tables()) {
            "internal".clone_into(&mut anomaly.name);
        }
        anomalies.extend(read.reads.iter().filter_map(|read| doubt(txns, read)));
        let problem = Transactions::new(txns, &read.reads);
        anomalies.extend(witness::lost_updates(txns, &problem));
        let mut steps = budget.steps.saturating_sub(txns.size() as u64);
        let is_plausible = anomalies.kept.is_empty();
        let guessed = is_plausible.then(|| self.guess(&problem, &mut steps));
        let guessed = guessed.flatten();
        let found = guessed.is_none().then(|| easy(&mut steps)).flatten();
        let verdict = if let Some(found) = found {
            found
        } else if is_plausible {
            let decide = || self.decide(&problem, budget.bytes, &mut steps);
            match guessed.map_or_else(decide, Ordering::Possible) {
                Ordering::Impossible(support) => {
                    let anomaly = witness::anomaly(self, txns, &problem, &support, &mut steps);
                    Verdict::invalid(checker, vec![anomaly], 1)
                }
                _ if read.observations == 0 => verdict::vacuous(checker),
                Ordering::Possible(order) => self.valid(checker, txns, &problem, &order),
                Ordering::Unknown => exhausted(checker, &problem),
            }
        } else {
            let BoundedAnomalies { mut kept, dropped } = anomalies;
            let total = kept.len() as u64 + dropped;
            kept.sort_by_key(|a| (a.calls.len(), a.span.1, a.calls.first().copied()));
            Verdict::invalid(checker, kept, total)
        };
        verdict
            .figure("transactions", problem.members.len())
            .figure("observations", read.observations)
            .figure("steps", budget.steps - steps)
    }

    fn valid(
        self,
        checker: &str,
        txns: &TransactionHistory<'_>,
        problem: &Transactions,
        order: &[u32],
    ) -> Verdict {
        let count = explain::count(problem.members.len(), "transaction");
        let text = match self.isolation {
            StrongIsolation::Serializable => "a serial order explains every read",
            StrongIsolation::Snapshot => "an order of snapshots explains every read",
        };
        let verdict = Verdict::valid(checker, format!("{count}: {text}"));
        let verdict = verdict.figure("found-by", "search");
        if order.len() > ORDER_LISTED_MAX {
            return verdict;
        }
        let event = |txn: &u32| Some(txns.call(problem.members[*txn as usize].call)?.event());
        verdict.figure(
            "order",
            order.iter().filter_map(event).collect::<Vec<u64>>(),
        )
    }

    /// An order that is easily found, as many histories have.
    fn guess(self, problem: &Transactions, steps: &mut u64) -> Option<Vec<u32>> {
        let serial = StrongIsolation::Serializable;
        let explains = |order: &Vec<u32>| problem::explains(problem, serial, order);
        let order = guess::by_time(problem, steps).filter(explains);
        let order = order.or_else(|| match self.order {
            RequiredOrder::RealTime => None,
            _ => guess::by_versions(problem, steps).filter(explains),
        });
        order.map(|order| self.order_of(serial, order))
    }

    /// Whether the transactions have an order. What is stronger, and often easier, is asked first.
    fn decide(self, problem: &Transactions, bytes_max: u64, steps: &mut u64) -> Ordering {
        let serial = StrongIsolation::Serializable;
        let orders = [self.order.max(RequiredOrder::Session), self.order];
        let levels = [serial, self.isolation].into_iter();
        let levels = levels.flat_map(|isolation| orders.map(|order| Self { isolation, order }));
        let mut contradiction: Option<Vec<u32>> = None;
        for level in levels {
            // What contradicts a stronger level often contradicts this one, too.
            let known = contradiction.as_ref();
            let known = known.and_then(|txns| level.contradiction(problem, txns, steps));
            let question = OrderQuestion {
                isolation: level.isolation,
                order: level.order,
                bytes_max,
            };
            let found = match known {
                Some(txns) => Ordering::Impossible(txns),
                None => search::order(problem, question, steps),
            };
            match found {
                Ordering::Possible(order) => {
                    return Ordering::Possible(self.order_of(level.isolation, order));
                }
                found if level == self => return found,
                Ordering::Impossible(txns) => contradiction = Some(txns),
                Ordering::Unknown => {}
            }
        }
        Ordering::Unknown
    }

    /// An order of a stronger level at this one: each commits when it starts.
    fn order_of(self, isolation: StrongIsolation, order: Vec<u32>) -> Vec<u32> {
        match isolation == self.isolation {
            true => order,
            false => order.into_iter().flat_map(|txn| [txn, txn]).collect(),
        }
    }
}

fn unsupported(checker: &str, record: &RunRecord) -> Option<Verdict> {
    let is_other = |operation: &Operation| match operation {
        Operation::Append { .. } => true,
        Operation::Txn { micros } => micros.iter().any(|m| matches!(m, MicroOp::Append { .. })),
        _ => false,
    };
    let mut calls = record.history.calls().iter();
    let call = calls.find(|call| is_other(&call.operation))?;
    let text = format!(
        "only operations on registers can be judged, but there is a {}",
        call.operation
    );
    Some(Verdict::unknown(checker, "unsupported", text))
}

fn exhausted(checker: &str, problem: &Transactions) -> Verdict {
    let count = explain::count(problem.members.len(), "transaction");
    let text = format!("the budget ran out before an order of {count} was found or excluded");
    Verdict::unknown(checker, "budget", text)
}
