//! The checkers that a history would select if it ended with a drain or with a read of each set.

use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{OperationKind, RunRecord, Validity, Verdict};

use crate::checker::{Budget, Checker};
use crate::collections::set_full::SetFullChecker;
use crate::collections::total_queue::TotalQueueChecker;
use crate::judge::judge;

/// Each checker of lost elements, after the update that it concerns and the read that selects it.
static LOSS_CHECKERS: [(OperationKind, OperationKind, &dyn Checker); 2] = [
    (OperationKind::Add, OperationKind::Members, &SetFullChecker),
    (
        OperationKind::Enqueue,
        OperationKind::Drain,
        &TotalQueueChecker,
    ),
];

/// Tries the checkers that [`applicable`](super::applicable) leaves out for lack of a final read.
/// Returns the verdicts of those that decide anyway, and a gap for each of the others.
///
/// These gaps are not required: nobody asked for the checkers, and `linearizable` still judges every
/// answer in the history.
pub fn judge_without_final_reads(record: &RunRecord, budget: Budget) -> (Vec<Verdict>, Vec<Gap>) {
    let calls = record.history.calls();
    let (mut verdicts, mut gaps) = (Vec::new(), Vec::new());
    for (update, read, checker) in LOSS_CHECKERS {
        let has_update = calls
            .iter()
            .any(|call| call.operation.kind() == update && call.is_ok());
        if !has_update || calls.iter().any(|call| call.operation.kind() == read) {
            continue;
        }
        let (name, verdict) = (checker.name(), judge(checker, record, budget));
        if verdict.validity == Validity::Unknown {
            let text = format!("{name} was not judged, so a lost element may go unnoticed");
            let remedy = format!("end the history with `{}` of each key", read.name());
            let gap = Gap::new(GapKind::Unchecked, text).with_remedy(remedy);
            gaps.push(gap.with_subject(name));
        } else {
            verdicts.push(verdict);
        }
    }
    (verdicts, gaps)
}
