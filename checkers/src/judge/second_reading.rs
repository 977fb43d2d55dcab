//! The history as it would be if its doubtful answers were placeholders, errors and refusals.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::operation::doubt::DoubtKind;
use tribunal_results::{Answer, Call, History, Operation, OperationKind, Outcome, Reason, Scalar};

use super::values::read_scalar;

/// What each doubted call may mean, by the event of its invocation.
type DoubtedCalls = FxHashMap<u64, DoubtKind>;

pub(super) struct SecondReading {
    pub(super) history: History,
    /// Whether it is only the start of the history, since the holders of a lock are unknown afterwards.
    pub(super) is_cut: bool,
}

impl SecondReading {
    pub(super) fn of(history: &History, doubted: &DoubtedCalls) -> Self {
        let locks = MisledClients::find(history, doubted);
        let placeholders = history
            .calls()
            .iter()
            .filter(|call| doubted.get(&call.event()) == Some(&DoubtKind::Absence))
            .filter_map(|call| call.operation.key().zip(read_scalar(call)));
        let placeholders = FxHashSet::from_iter(placeholders);
        let processes = history.calls().iter().map(|call| call.process);
        let mut last_process = processes.filter(|id| *id != Call::BEFORE).max();
        let is_cut_off = |index: u64| locks.cut.is_some_and(|cut| index >= cut);
        let kept = history
            .only(|call| !is_cut_off(call.invoked.index) && !locks.calls.contains(&call.event()));
        let unclear = || Reason::new(Reason::AMBIGUOUS_ANSWER, "");
        let history = kept.map_calls(|call| {
            match doubted.get(&call.event()) {
                None => {}
                Some(DoubtKind::Absence) => {
                    let is_count = call.operation.kind() == OperationKind::Count;
                    call.outcome = Outcome::Ok(Answer::Value(is_count.then_some(Scalar::Int(0))));
                }
                Some(_) if call.operation.is_read_only() => call.outcome = Outcome::Fail(unclear()),
                Some(_) => {
                    // No process continues after an indeterminate call, so this one gets its own.
                    last_process = last_process.map(|id| id.saturating_add(1));
                    call.process = last_process.unwrap_or_default();
                    call.outcome = Outcome::Info(unclear());
                }
            }
            if call.completed.is_some_and(|end| is_cut_off(end.index)) {
                (call.completed, call.outcome) = (None, Outcome::Info(unclear()));
            }
            // A client may expect the placeholder that it has read. No `cas` can expect an absent value.
            if let Operation::Cas { key, from, to } = &call.operation
                && placeholders.contains(&(key, from))
            {
                let (key, value) = (key.clone(), to.clone());
                call.operation = Operation::Write { key, value };
            }
        });
        Self {
            history,
            is_cut: locks.cut.is_some(),
        }
    }
}

/// What clients did with locks that they may not have been granted.
#[derive(Default)]
struct MisledClients {
    /// The events of their calls that had no effect.
    calls: FxHashSet<u64>,
    /// The index of the first call after which the holders of a lock are unknown.
    cut: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tenure {
    /// The number of grants that the client has not released.
    Granted(u32),
    Doubted,
}

impl MisledClients {
    fn find(history: &History, doubted: &DoubtedCalls) -> Self {
        use OperationKind::{
            Acquire, AcquirePermits, GuardedWrite, Release, ReleasePermits, Renew, Request,
            TryAcquire,
        };
        const FREE: Tenure = Tenure::Granted(0);
        let mut misled = Self::default();
        let mut tenures = FxHashMap::<(u64, Option<&Scalar>), Tenure>::default();
        for call in history.calls() {
            let (kind, is_doubted) = (call.operation.kind(), doubted.contains_key(&call.event()));
            let is_acquisition = matches!(kind, Acquire | AcquirePermits | TryAcquire | Request);
            let is_release = matches!(kind, Release | ReleasePermits);
            if !(is_acquisition || is_release || matches!(kind, Renew | GuardedWrite)) {
                continue;
            }
            let place = (call.process, call.operation.key());
            let tenure = tenures.entry(place).or_insert(FREE);
            if *tenure == Tenure::Doubted && is_acquisition && kind != Acquire {
                *tenure = FREE;
            }
            match *tenure {
                Tenure::Doubted if is_doubted || call.is_fail() => {
                    misled.calls.insert(call.event());
                }
                FREE if is_doubted && is_acquisition => *tenure = Tenure::Doubted,
                Tenure::Granted(_) if kind == GuardedWrite => {}
                Tenure::Granted(count) if !is_doubted => {
                    let is_grant = is_acquisition && kind != Request && call.is_ok();
                    let count = count.saturating_add(is_grant.into());
                    *tenure = Tenure::Granted(count.saturating_sub(is_release.into()));
                }
                // A misled client may have released the lock of another, or a holder may have kept its own.
                _ => {
                    misled.cut = Some(call.invoked.index);
                    break;
                }
            }
        }
        misled
    }
}
