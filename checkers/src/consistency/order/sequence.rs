//! Sequential consistency, checked as strong-session serializability of single-operation
//! transactions by [`polygraph`](crate::transactions::polygraph).
//!
//! Sequential consistency implies causal convergence. If each read has a unique source, that model
//! is checked before the search, because its violations are fast to find and easy to explain.

use std::borrow::Cow;

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{Anomaly, Call, History, Operation, RunRecord, Validity, Verdict};

use super::causality::check_causal_convergence;
use super::verdict::{BudgetMeter, invalid_verdict, normal_form_error_verdict};
use super::{NormalFormError, normalize_history};
use crate::checker::Budget;
use crate::findings::explain::{describe_result, is_or_are, pluralize};
use crate::history::normal::TransactionHistory;
use crate::transactions::polygraph::{RequiredOrder, StrongIsolation, StrongIsolationLevel};

const CHECKER: &str = "sequential";
const NAME: &str = "not-sequential";
const LEVEL: StrongIsolationLevel = StrongIsolationLevel {
    isolation: StrongIsolation::Serializable,
    order: RequiredOrder::Session,
};

/// Checks whether a total order of all operations respects session order and explains every read.
pub(crate) fn check_sequential(record: &RunRecord, budget: Budget) -> Verdict {
    let sessions = match normalize_history(&record.history) {
        Ok(sessions) => Some(sessions),
        // The full search supports compare-and-sets and values that were written twice. Only the
        // faster check of causal convergence before it has to be skipped.
        Err(NormalFormError::Cas(_) | NormalFormError::Ambiguous(_)) => None,
        Err(error) => return normal_form_error_verdict(CHECKER, error),
    };
    let registers = retain_register_calls(record);
    let mut is_precheck_result = false;
    let search_verdict = LEVEL.judge_with_quick_check(CHECKER, &registers, budget, |steps| {
        let mut meter = BudgetMeter::new(Budget {
            // The preliminary check of causal convergence gets a third of the budget. If it runs
            // out, the full search still decides the verdict.
            steps: *steps / 3,
            ..budget
        });
        let patterns = check_causal_convergence(&sessions?, &mut meter);
        *steps = steps.saturating_sub(meter.steps_spent());
        let mut patterns = patterns.ok().filter(|patterns| !patterns.is_empty())?;
        for (_, contradiction) in &mut patterns.listed {
            contradiction.name = NAME;
        }
        is_precheck_result = true;
        Some(invalid_verdict(CHECKER, patterns))
    });
    let size = HistorySize::new(&registers.history);
    let steps = search_verdict
        .figures
        .get("steps")
        .and_then(|steps| steps.as_u64());
    let verdict = match is_precheck_result {
        true => search_verdict,
        false => reword_verdict(search_verdict, &registers.history, &size),
    };
    verdict
        .figure("sessions", size.sessions)
        .figure("keys", size.keys)
        .figure("operations", size.operations)
        .figure("cross-observations", size.cross)
        .figure("steps", steps.unwrap_or(0))
}

/// Counts that describe the size of a history, for the summary and figures of the verdict.
struct HistorySize {
    sessions: usize,
    keys: usize,
    operations: usize,
    /// The number of reads that returned a value that only other sessions wrote.
    cross: usize,
}

impl HistorySize {
    fn new(history: &History) -> Self {
        let txns = TransactionHistory::from_history(history);
        let happened = || (0..txns.len()).filter(|txn| txns.took_effect(*txn));
        let mut writers: FxHashMap<(u32, u32), FxHashSet<u32>> = FxHashMap::default();
        for txn in 0..txns.len() {
            for step in txns.steps(txn) {
                if let Some(value) = step.written_value() {
                    let writers = writers.entry((step.key, value)).or_default();
                    writers.insert(txns.process(txn));
                }
            }
        }
        let is_cross = |txn: &u32| {
            let step = txns.steps(*txn).next();
            let seen = step.and_then(|step| Some((step.key, step.observed_value()??)));
            let writers = seen.and_then(|seen| writers.get(&seen));
            writers.is_some_and(|writers| !writers.contains(&txns.process(*txn)))
        };
        Self {
            sessions: happened()
                .map(|txn| txns.process(txn))
                .collect::<FxHashSet<_>>()
                .len(),
            keys: txns.key_count() as usize,
            operations: happened().count(),
            cross: happened().filter(is_cross).count(),
        }
    }
}

/// Rewords a verdict of the transaction checker so that it speaks of operations.
fn reword_verdict(mut verdict: Verdict, history: &History, size: &HistorySize) -> Verdict {
    let operations = pluralize(size.operations, "operation");
    let scope = format!("{operations} in {}", pluralize(size.sessions, "session"));
    match verdict.validity {
        Validity::Invalid => {
            for anomaly in &mut verdict.anomalies {
                reword_anomaly(history, anomaly);
            }
            verdict
        }
        _ if size.cross == 0 => {
            let text = "no session read another session's write, so there is nothing to judge";
            Verdict::unknown(CHECKER, "vacuous", text)
        }
        Validity::Unknown => {
            let text = format!(
                "the search budget ran out before a valid order of {scope} was found or ruled out"
            );
            Verdict::unknown(CHECKER, "budget", text)
        }
        Validity::Valid => {
            verdict.summary = format!(
                "{scope} {} sequentially consistent",
                is_or_are(size.operations)
            );
            verdict
        }
    }
}

/// Renames the anomaly to `not-sequential`, and sets its key if all of its calls share one.
fn reword_anomaly(history: &History, anomaly: &mut Anomaly) {
    let calls = anomaly
        .calls
        .iter()
        .filter_map(|index| history.call_at(*index));
    let calls: Vec<&Call> = calls.collect();
    anomaly.name = NAME.to_owned();
    anomaly.sentence = describe_violation(&calls);
    let keys = calls.iter().map(|call| call.operation.key());
    let first = calls.first().and_then(|call| call.operation.key());
    anomaly.key = first
        .filter(|_| keys.clone().all(|key| key == first))
        .cloned();
}

fn describe_violation(calls: &[&Call]) -> String {
    let answered = calls.iter().filter(|call| {
        let seen = matches!(
            call.operation,
            Operation::Read { .. } | Operation::Cas { .. }
        );
        call.is_ok() && seen
    });
    let last = answered.max_by_key(|call| call.completed.map(|stamp| stamp.index));
    let operations = pluralize(calls.len(), "operation");
    let text = |read: &&Call| {
        let read = describe_result(read);
        format!(
            "{read}, but no single order of {operations} that respects each client's order explains it"
        )
    };
    last.map_or_else(String::new, text)
}

/// Returns the record without the calls that are not register operations.
fn retain_register_calls(record: &RunRecord) -> Cow<'_, RunRecord> {
    let is_register_call = |call: &Call| {
        matches!(
            call.operation,
            Operation::Read { .. } | Operation::Write { .. } | Operation::Cas { .. }
        )
    };
    if record.history.calls().iter().all(is_register_call) {
        return Cow::Borrowed(record);
    }
    Cow::Owned(RunRecord::from(record.history.only(is_register_call)))
}
