//! Decides strict serializability of registers if the inferred dependencies show no anomaly.
//!
//! Blind writes leave the version order open. The exact checkers decide whether some order explains
//! all reads, as far as their budget allows.

use tribunal_results::{RunRecord, Validity, Verdict};

use super::{NAME, STRICTEST};
use crate::checker::{Budget, Checker};
use crate::transactions::exact_level::{adopt_verdict, undecided_verdict};
use crate::transactions::isolation;

/// The checkers of the weak isolation levels, strongest first. They decide quickly for any history
/// in which no value is written twice.
static WEAK_LEVELS: [&dyn Checker; 4] = [
    &isolation::TRANSACTIONAL_CAUSAL,
    &isolation::READ_ATOMIC,
    &isolation::MONOTONIC_ATOMIC_VIEW,
    &isolation::READ_COMMITTED,
];

/// From this number of calls, the dependency graph would take more memory than the history itself.
const LONG_HISTORY: usize = 300_000;

/// Checks a long history for strict serializability by the exact search alone, which reports only
/// the first violation. Returns `None` for a shorter history, or if the search cannot decide.
pub(super) fn decide_long_history(record: &RunRecord, budget: Budget) -> Option<Verdict> {
    if record.history.calls().len() < LONG_HISTORY {
        return None;
    }
    let mut exact = isolation::STRICT_SERIALIZABLE.check(record, budget);
    exact.checker = NAME.to_owned();
    match exact.validity {
        Validity::Valid => Some(exact.figure("models-satisfied", vec![STRICTEST])),
        Validity::Invalid => Some(exact),
        Validity::Unknown => None,
    }
}

/// Runs the exact checkers if dependency inference found no anomaly, but could not prove the
/// history valid either. Returns `verdict` combined with their result.
pub(super) fn refine_verdict(record: &RunRecord, verdict: Verdict, budget: Budget) -> Verdict {
    let code = verdict.unknown.as_ref().map(|reason| reason.code.as_str());
    match (verdict.validity, code) {
        (Validity::Valid, _) if !verdict.figures.contains_key("models-satisfied") => {
            check_exactly(record, verdict, budget)
        }
        // A value was written twice, which defeats the inference of dependencies. The exact checker
        // can still decide, since it need not know which write a read saw.
        (Validity::Unknown, Some("not-unique")) => {
            let exact = isolation::STRICT_SERIALIZABLE.check(record, budget);
            match exact.validity {
                Validity::Unknown => verdict,
                _ => adopt_verdict(verdict, exact),
            }
        }
        _ => verdict,
    }
}

fn check_exactly(record: &RunRecord, verdict: Verdict, budget: Budget) -> Verdict {
    let exact = isolation::STRICT_SERIALIZABLE.check(record, budget);
    match exact.validity {
        Validity::Valid => {
            adopt_verdict(verdict, exact).figure("models-satisfied", vec![STRICTEST])
        }
        Validity::Invalid => adopt_verdict(verdict, exact),
        Validity::Unknown => check_weak_levels(record, verdict, exact, budget),
    }
}

/// The fallback if strict serializability is undecided: checks the weak isolation levels, strongest
/// first, until one can be decided. They can refute the history, but not prove it valid.
fn check_weak_levels(
    record: &RunRecord,
    verdict: Verdict,
    exact: Verdict,
    budget: Budget,
) -> Verdict {
    for checker in WEAK_LEVELS {
        let weaker = checker.check(record, budget);
        match weaker.validity {
            Validity::Valid => {
                return undecided_verdict(verdict, exact, STRICTEST, Some(checker.name()));
            }
            Validity::Invalid => return adopt_verdict(verdict, weaker),
            Validity::Unknown => {}
        }
    }
    undecided_verdict(verdict, exact, STRICTEST, None)
}
