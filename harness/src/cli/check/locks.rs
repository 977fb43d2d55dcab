//! Chooses the checkers for Jepsen's `:acquire` and `:release`, which may act on locks or permits.

use tribunal_checkers::Checker;
use tribunal_results::RunRecord;
use tribunal_results::import::LockHistory;

use super::CheckMethod;

/// Divides a check between `record`, which has permits, and the same history with `locks`.
pub(super) fn split_check(
    method: CheckMethod,
    mut record: RunRecord,
    (locks, states_ownership): (Option<LockHistory>, bool),
    name: &str,
) -> Vec<(CheckMethod, RunRecord)> {
    let Some(locks) = locks else {
        return vec![(method, record)];
    };
    let assume = record.assume.clone();
    let (of_permits, of_locks) = match method {
        CheckMethod::Models(checkers) => {
            let (of_locks, others): (Vec<_>, Vec<_>) = checkers
                .into_iter()
                .partition(|checker| needs_locks(checker.name(), &locks));
            (method_of(others), method_of(of_locks))
        }
        CheckMethod::Applicable if record.assume.permits == 1 => {
            default_methods(&mut record, &locks, name)
        }
        CheckMethod::Applicable if locks.has_owners && !states_ownership => {
            return split_semaphore_check(record, locks, name);
        }
        other => (Some(other), None),
    };
    let of_locks = of_locks.map(|method| {
        if !locks.has_fences {
            note!("{name}: the file has no fences, so tokens only number the holds");
        }
        if locks.uncertain_calls > 0 {
            note!(
                "{name}: lock calls that were checked only in part, after an indeterminate call or \
                 a grant without a fence: {}",
                locks.uncertain_calls
            );
        }
        let record = RunRecord {
            assume,
            history: locks.history,
            messages: record.messages.clone(),
            ..RunRecord::default()
        };
        (method, record)
    });
    let of_permits = of_permits.map(|method| (method, record));
    of_permits.into_iter().chain(of_locks).collect()
}

/// Counts the permits regardless of their owners, unless the owners show a violation.
fn split_semaphore_check(
    record: RunRecord,
    locks: LockHistory,
    name: &str,
) -> Vec<(CheckMethod, RunRecord)> {
    let has_indeterminate = record.history.calls().iter().any(|it| it.is_info());
    if has_indeterminate {
        note!("{name}: the owners of indeterminate calls were checked only in part");
    }
    let is_exceeded =
        has_indeterminate && locks.peak_holds.calls().len() > record.assume.permits as usize;
    let wrong_calls = if is_exceeded {
        locks.peak_holds
    } else {
        locks.foreign_releases
    };
    if wrong_calls.calls().is_empty() {
        return vec![(CheckMethod::Applicable, record)];
    }
    note!("{name}: if any client may release a permit, add --assume owned=false");
    let mut witness = RunRecord::from(wrong_calls);
    (witness.assume.owned, witness.assume.permits) = (true, record.assume.permits);
    let checkers = tribunal_checkers::applicable(&record.history).into_iter();
    let (semaphore, others) = checkers.partition(|it| it.name() == "semaphore");
    vec![
        (CheckMethod::Models(others), record),
        (CheckMethod::Models(semaphore), witness),
    ]
}

/// `fencing` must not see the numbers of holds, since they would prove nothing about the system.
fn needs_locks(checker: &str, locks: &LockHistory) -> bool {
    matches!(checker, "mutual-exclusion" | "reentrancy") || checker == "fencing" && locks.has_fences
}

fn method_of(checkers: Vec<&'static dyn Checker>) -> Option<CheckMethod> {
    (!checkers.is_empty()).then_some(CheckMethod::Models(checkers))
}

/// The methods for permits and for locks, if the user named no checker.
fn default_methods(
    record: &mut RunRecord,
    locks: &LockHistory,
    name: &str,
) -> (Option<CheckMethod>, Option<CheckMethod>) {
    let has_limit = record.assume.entries.is_some();
    // Without fences, a re-entry looks like a mutex that was granted twice.
    let is_reentrant = locks.has_reentries && (locks.has_fences || has_limit);
    if locks.has_reentries && !has_limit {
        let advice = if is_reentrant {
            "if the lock is not reentrant, add --assume entries=1"
        } else {
            "add --assume entries=N for a reentrant lock, or --assume permits=N for a semaphore"
        };
        note!("{name}: a client acquired a lock that it already held; {advice}");
    }
    let of_locks = if locks.has_fences {
        Some(CheckMethod::Applicable)
    } else if locks.has_owners || has_limit {
        let mut checkers = tribunal_checkers::applicable(&locks.history);
        checkers.retain(|checker| match checker.name() {
            "fencing" | "fifo" | "leases" => false,
            "mutual-exclusion" => true,
            _ => is_reentrant,
        });
        method_of(checkers)
    } else {
        None
    };
    // The lock checkers stop counting a hold's entries at an indeterminate call. As permits, they still count.
    if let Some(limit) = record
        .assume
        .entries
        .filter(|_| is_reentrant && locks.uncertain_calls > 0)
    {
        record.assume.permits = limit;
        return (Some(CheckMethod::Applicable), of_locks);
    }
    ((!is_reentrant).then_some(CheckMethod::Applicable), of_locks)
}
