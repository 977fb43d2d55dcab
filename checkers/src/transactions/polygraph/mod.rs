//! Exact checkers of serializability and snapshot isolation, for transactions on registers.
//!
//! A read shows which transactions may have written its value, but not the order of the writes.
//! Every other writer of the register comes either before the one that was read, or after the
//! reader (a *polygraph*: Papadimitriou, *The serializability of concurrent database updates*,
//! 1979). The problem is NP-complete, but easy on the histories of real stores:
//!
//! 1. [`problem`] numbers transactions, values and reads. Values may repeat.
//! 2. [`chains`] covers the transactions with few chains, and [`closure`] stores the transitive
//!    closure as a table of transactions by chains.
//! 3. With real times and unique values, [`sweep`] finds an order, or the place of a violation, in
//!    linear time. [`guess`] tries an order by replaying the transactions, or by when versions were first
//!    observed. For a correct store and a record with times, that is often enough.
//! 4. [`search`] propagates forced edges, guesses the rest, and learns from conflicts.
//! 5. [`problem::verify_order`] replays the order that was found, which proves a valid verdict.
//! 6. [`witness`] minimizes and describes a counterexample.
//!
//! [`lists`] reduces lists to registers, if the order of some of their appends is unknown.
//!
//! A general SAT solver over the remaining choices, as in Cobra, is orders of magnitude slower here.

mod chains;
mod closure;
mod guess;
mod lists;
mod problem;
mod search;
mod sweep;
mod witness;

use tribunal_results::{RunRecord, Verdict};

use crate::checker::{Budget, CheckerEntry, CheckerRule};
use crate::findings::explain;
use crate::history::normal::TransactionHistory;
use crate::transactions::registers::{self, find_invalid_read};
use crate::transactions::verdict::{self, BoundedAnomalies};
use problem::Transactions;
pub(crate) use problem::{RequiredOrder, StrongIsolation};
use search::{OrderOutcome, OrderQuery};

/// A valid verdict includes the order of transactions that was found, unless the order has more
/// entries than this.
const ORDER_LISTED_MAX: usize = 1_000;

/// The numbers of transactions on each side of a stuck sweep that are searched for a violation,
/// each with the length of a history from which that costs much less than searching all of it.
const WINDOWS: [(usize, usize); 3] = [(30, 120), (200, 20_000), (1_000, 50_000)];

/// An isolation level that this module checks: serializability or snapshot isolation, optionally
/// combined with session order or real-time order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StrongIsolationLevel {
    pub(crate) isolation: StrongIsolation,
    pub(crate) order: RequiredOrder,
}

impl CheckerRule for StrongIsolationLevel {
    fn judge(row: &CheckerEntry<Self>, record: &RunRecord, budget: Budget) -> Verdict {
        row.rule.judge_record(row.name, record, budget)
    }
}

impl StrongIsolationLevel {
    pub(crate) fn judge_record(self, checker: &str, record: &RunRecord, budget: Budget) -> Verdict {
        self.judge_with_quick_check(checker, record, budget, |_| None)
    }

    /// Like [`judge_record`](Self::judge_record), but runs `quick_check` if the cheap heuristics
    /// find no valid order of the transactions. If `quick_check` returns a verdict, the expensive
    /// search is skipped.
    pub(crate) fn judge_with_quick_check(
        self,
        checker: &str,
        record: &RunRecord,
        budget: Budget,
        quick_check: impl FnOnce(&mut u64) -> Option<Verdict>,
    ) -> Verdict {
        if let Some(verdict) = reject_unsupported(checker, record) {
            return verdict;
        }
        let txns = TransactionHistory::from_history(&record.history);
        self.judge_transactions(checker, &txns, budget, quick_check)
    }

    pub(crate) fn judge_transactions(
        self,
        checker: &str,
        txns: &TransactionHistory<'_>,
        budget: Budget,
        quick_check: impl FnOnce(&mut u64) -> Option<Verdict>,
    ) -> Verdict {
        let collected = registers::collect_reads(txns);
        let mut anomalies = collected.anomalies;
        for anomaly in anomalies.kept.iter_mut().filter(|_| !txns.has_table_rows()) {
            "internal".clone_into(&mut anomaly.name);
        }
        anomalies.extend(
            collected
                .reads
                .iter()
                .filter_map(|collected| find_invalid_read(txns, collected)),
        );
        let problem = Transactions::new(txns, &collected.reads);
        anomalies.extend(witness::find_lost_updates(txns, &problem));
        let mut steps = budget.steps.saturating_sub(txns.step_count() as u64);
        // Search for an order only if no anomaly was found so far. Otherwise the verdict is already
        // invalid.
        let is_plausible = anomalies.kept.is_empty();
        let guessed = is_plausible.then(|| self.decide_cheaply(&problem, &mut steps));
        let guessed = guessed.flatten();
        let has_order = matches!(guessed, Some(OrderOutcome::Possible(_)));
        let violation = (!has_order).then(|| quick_check(&mut steps)).flatten();
        let verdict = if let Some(violation) = violation {
            violation
        } else if is_plausible {
            let decide = || self.search_for_order(&problem, budget.bytes, &mut steps);
            match guessed.unwrap_or_else(decide) {
                OrderOutcome::Impossible(support) => {
                    let anomaly =
                        witness::build_anomaly(self, txns, &problem, &support, &mut steps);
                    Verdict::invalid(checker, vec![anomaly], 1)
                }
                _ if collected.observations == 0 => verdict::vacuous_verdict(checker),
                OrderOutcome::Possible(order) => {
                    self.valid_verdict(checker, txns, &problem, &order)
                }
                OrderOutcome::Unknown => exhausted_verdict(checker, &problem),
            }
        } else {
            let BoundedAnomalies { mut kept, dropped } = anomalies;
            let total = kept.len() as u64 + dropped;
            kept.sort_by_key(|a| (a.calls.len(), a.span.1, a.calls.first().copied()));
            Verdict::invalid(checker, kept, total)
        };
        verdict
            .figure("transactions", problem.members.len())
            .figure("observations", collected.observations)
            .figure("steps", budget.steps - steps)
    }

    fn valid_verdict(
        self,
        checker: &str,
        txns: &TransactionHistory<'_>,
        problem: &Transactions,
        order: &[u32],
    ) -> Verdict {
        let count = explain::pluralize(problem.members.len(), "transaction");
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

    /// Tries the methods that take linear time. The sweep goes first where it is most likely to decide.
    fn decide_cheaply(self, problem: &Transactions, steps: &mut u64) -> Option<OrderOutcome> {
        let guess = |steps: &mut u64| self.guess_order(problem, steps).map(OrderOutcome::Possible);
        match self.order {
            RequiredOrder::RealTime => self.sweep(problem, steps).or_else(|| guess(steps)),
            _ => guess(steps).or_else(|| self.sweep(problem, steps)),
        }
    }

    /// Finds an order that respects real time, which satisfies every level, or else refutes this
    /// level near the place where the sweep got stuck.
    fn sweep(self, problem: &Transactions, steps: &mut u64) -> Option<OrderOutcome> {
        let (mut sweep, serial) = (sweep::Sweep::new(problem)?, StrongIsolation::Serializable);
        if let Some(order) = sweep.find_order(steps) {
            let is_valid = problem::verify_order(problem, serial, self.order, &order);
            return is_valid.then(|| OrderOutcome::Possible(self.convert_order(serial, order)));
        }
        let attempts = match (self.order, self.isolation) {
            (RequiredOrder::RealTime, _) => WINDOWS.len(),
            // A history in which real time rarely holds stops the sweep at once, even if it is valid.
            (_, StrongIsolation::Serializable) => usize::from(sweep.has_come_far()),
            (_, StrongIsolation::Snapshot) => 0,
        };
        let windows = WINDOWS.into_iter().take(attempts);
        let refuted = windows
            .filter(|(_, length_min)| problem.members.len() >= *length_min)
            .find_map(|(radius, _)| self.refute_subset(problem, &sweep.window(radius), steps));
        refuted.map(OrderOutcome::Impossible)
    }

    /// Tries to find a valid serial order with cheap heuristics, which succeed for many histories.
    /// Such an order satisfies both serializability and snapshot isolation.
    fn guess_order(self, problem: &Transactions, steps: &mut u64) -> Option<Vec<u32>> {
        let serial = StrongIsolation::Serializable;
        let is_valid = |order: &Vec<u32>| problem::verify_order(problem, serial, self.order, order);
        let order = guess::order_by_replay(problem, steps).filter(is_valid);
        // `order_by_versions` ignores real time, so it cannot be used for a level that requires
        // real-time order.
        let order = order.or_else(|| match self.order {
            RequiredOrder::RealTime => None,
            _ => guess::order_by_versions(problem, steps).filter(is_valid),
        });
        order.map(|order| self.convert_order(serial, order))
    }

    /// Searches for an order of the transactions that satisfies this level. Stronger levels are
    /// tried first, because their search is often faster, and an order for a stronger level also
    /// satisfies this one.
    fn search_for_order(
        self,
        problem: &Transactions,
        bytes_max: u64,
        steps: &mut u64,
    ) -> OrderOutcome {
        let serial = StrongIsolation::Serializable;
        let orders = [self.order.max(RequiredOrder::Session), self.order];
        let levels = [serial, self.isolation].into_iter();
        let levels = levels.flat_map(|isolation| orders.map(|order| Self { isolation, order }));
        let mut contradiction: Option<Vec<u32>> = None;
        for level in levels {
            // The transactions that violate a stronger level often violate this level too, so check
            // them first.
            let known = contradiction.as_ref();
            let known = known.and_then(|txns| level.refute_subset(problem, txns, steps));
            let query = OrderQuery {
                isolation: level.isolation,
                order: level.order,
                bytes_max,
            };
            let outcome = match known {
                Some(txns) => OrderOutcome::Impossible(txns),
                None => search::find_order(problem, query, steps),
            };
            match outcome {
                OrderOutcome::Possible(order) => {
                    return OrderOutcome::Possible(self.convert_order(level.isolation, order));
                }
                // Return a failure only if it is for the requested level. A history that violates a
                // stronger level may still satisfy this one.
                outcome if level == self => return outcome,
                OrderOutcome::Impossible(txns) => contradiction = Some(txns),
                OrderOutcome::Unknown => {}
            }
        }
        OrderOutcome::Unknown
    }

    /// Converts an order that was found for a stronger level into an order for this level. For
    /// snapshot isolation, each transaction of a serial order commits immediately after it starts.
    fn convert_order(self, isolation: StrongIsolation, order: Vec<u32>) -> Vec<u32> {
        match isolation == self.isolation {
            true => order,
            false => order.into_iter().flat_map(|txn| [txn, txn]).collect(),
        }
    }
}

fn reject_unsupported(checker: &str, record: &RunRecord) -> Option<Verdict> {
    let mut calls = record.history.calls().iter();
    let call = calls.find(|call| call.operation.has_append())?;
    let append = &call.operation;
    let text = format!(
        "this checker supports only operations on registers, but the history appends to a list: {append}"
    );
    Some(Verdict::unknown(checker, "unsupported", text))
}

fn exhausted_verdict(checker: &str, problem: &Transactions) -> Verdict {
    let count = explain::pluralize(problem.members.len(), "transaction");
    let text = format!("the budget ran out before an order of {count} was found or ruled out");
    Verdict::unknown(checker, "budget", text)
}
