//! The registry of checkers, and the selection of those that apply to a history.

pub(crate) mod final_reads;
pub mod glossary;
pub mod isolation;
pub mod strongest;

use tribunal_results::history::message::MessageAction;
use tribunal_results::operation::watch::WatchOperation;
use tribunal_results::{
    Answer, Assumptions, Call, History, LockGrant, MessageEvent, MessageJournal, MicroOp,
    Operation, OperationKind, Outcome, ReadObservation, RunRecord, Validity, Verdict,
};

use crate::checker::{Budget, Checker};
use crate::judge::judge;
use crate::{clocks, collections, consistency, custom, linearizability, locks, run, transactions};

/// The registry of all built-in checkers.
pub static ALL: &[&dyn Checker] = &[
    &linearizability::linearizable::LinearizableChecker,
    &consistency::sequential::SequentialChecker,
    &consistency::models::CAUSAL_MEMORY,
    &consistency::models::CAUSAL_CONVERGENCE,
    &consistency::models::CAUSAL,
    &consistency::models::PRAM,
    &consistency::models::READ_YOUR_WRITES,
    &consistency::models::MONOTONIC_READS,
    &consistency::models::MONOTONIC_WRITES,
    &consistency::models::WRITES_FOLLOW_READS,
    &transactions::list_append::ListAppendChecker,
    &transactions::rw_register::RwRegisterChecker,
    &transactions::phantoms::PhantomsChecker,
    &collections::set::SetChecker,
    &collections::set_full::SetFullChecker,
    &collections::total_queue::TotalQueueChecker,
    &collections::at_least_once::AtLeastOnceChecker,
    &collections::exactly_once::ExactlyOnceChecker,
    &collections::jobs::JobsChecker,
    &collections::jobs_once::JobsOnceChecker,
    &collections::unique_ids::UniqueIdsChecker,
    &collections::counter::CounterChecker,
    &collections::cache::CacheChecker,
    &transactions::bank::BankChecker,
    &transactions::long_fork::LongForkChecker,
    &transactions::causal_reverse::CausalReverseChecker,
    &transactions::monotonic::MonotonicChecker,
    &transactions::isolation::TRANSACTIONAL_CAUSAL,
    &transactions::isolation::READ_ATOMIC,
    &transactions::isolation::MONOTONIC_ATOMIC_VIEW,
    &transactions::isolation::READ_COMMITTED,
    &transactions::isolation::STRICT_SERIALIZABLE,
    &transactions::isolation::STRONG_SESSION_SERIALIZABLE,
    &transactions::isolation::SERIALIZABLE,
    &transactions::isolation::STRONG_SNAPSHOT_ISOLATION,
    &transactions::isolation::STRONG_SESSION_SNAPSHOT_ISOLATION,
    &transactions::isolation::SNAPSHOT_ISOLATION,
    &locks::mutual_exclusion::MutualExclusionChecker,
    &locks::fencing::FencingChecker,
    &locks::fifo::FifoChecker,
    &locks::reentrancy::ReentrancyChecker,
    &locks::leases::LeasesChecker,
    &locks::semaphore::SemaphoreChecker,
    &locks::wakeup::WakeupChecker,
    &consistency::convergence::ConvergenceChecker,
    &consistency::staleness::StalenessChecker,
    &clocks::lamport_clocks::LamportClocksChecker,
    &clocks::hybrid_clocks::HybridClocksChecker,
    &clocks::vector_clocks::VectorClocksChecker,
    &clocks::causal_delivery::CausalDeliveryChecker,
    &run::echo::EchoChecker,
    &run::test_commands::TestCommandsChecker,
    &collections::log::LogChecker,
    &collections::watch::WatchChecker,
    &custom::MODEL_ENTRY,
    &custom::RULES_ENTRY,
    &custom::RESOURCE_ENTRY,
    &custom::RETENTION_ENTRY,
    &run::protocol::ProtocolChecker,
    &run::recovery::RecoveryChecker,
    &run::read_back::ReadBackChecker,
    &run::durability::DurabilityChecker,
    &run::replica_hashes::ReplicaHashesChecker,
    &run::obligations::replica_progress::ReplicaProgressChecker,
    &run::crash_log::CrashLogChecker,
    &run::assertions::AssertionsChecker,
    &run::errors::ErrorsChecker,
    &run::stats::StatsChecker,
    &run::evidence::EvidenceChecker,
];

/// Looks up a checker by name.
pub fn find(name: &str) -> Option<&'static dyn Checker> {
    ALL.iter().copied().find(|checker| checker.name() == name)
}

/// The default checkers for a history: those that apply to its operations.
pub fn applicable(history: &History) -> Vec<&'static dyn Checker> {
    let mut checkers = checkers_for_calls(history.calls());
    // Transactions that only read do not show which checker they need, but must be judged, too.
    let transactions = history.calls().iter();
    let mut transactions = transactions.filter(|call| call.operation.kind() == OperationKind::Txn);
    if transactions
        .clone()
        .all(|call| call.operation.is_read_only())
        && transactions.any(has_read_value)
    {
        checkers.extend(find(match isolation::has_lists(history) {
            true => "list-append",
            false => "rw-register",
        }));
    }
    checkers
}

fn has_read_value(transaction: &Call) -> bool {
    let has_value = |micro: &MicroOp| matches!(micro, MicroOp::Read { seen, .. } if *seen != ReadObservation::Nothing);
    matches!(&transaction.outcome, Outcome::Ok(Answer::Txn(micros)) if micros.iter().any(has_value))
}

/// The checkers that apply to the operations of these calls.
pub fn checkers_for_calls(calls: &[Call]) -> Vec<&'static dyn Checker> {
    let mut names: Vec<&str> = Vec::new();
    for call in calls {
        let applicable_names: &[&str] = match call.operation.kind() {
            OperationKind::Read
            | OperationKind::Write
            | OperationKind::Cas
            | OperationKind::Add
            | OperationKind::Remove
            | OperationKind::Contains
            | OperationKind::Enqueue
            | OperationKind::Dequeue
            | OperationKind::Push
            | OperationKind::Pop
            | OperationKind::Append
            | OperationKind::Elements => &["linearizable"],
            OperationKind::TryAcquire | OperationKind::Renew | OperationKind::Release
                if is_plain_lock_call(call) =>
            {
                &["mutual-exclusion"]
            }
            OperationKind::Request
            | OperationKind::Acquire
            | OperationKind::TryAcquire
            | OperationKind::Renew
            | OperationKind::Release
            | OperationKind::GuardedWrite => &["mutual-exclusion", "fencing", "fifo", "reentrancy"],
            OperationKind::Members => &["linearizable", "set-full"],
            OperationKind::Increment | OperationKind::Count => &["linearizable", "counter"],
            OperationKind::Drain => &["linearizable", "total-queue"],
            OperationKind::AcquirePermits | OperationKind::ReleasePermits => {
                &["linearizable", "semaphore"]
            }
            OperationKind::Generate => &["unique-ids"],
            OperationKind::Transfer | OperationKind::Balances => &["bank"],
            OperationKind::Advance | OperationKind::Rows => &["monotonic"],
            OperationKind::Txn => checkers_for_transaction(&call.operation),
            OperationKind::TableTxn => &["phantoms"],
            OperationKind::Custom => checkers_for_custom(&call.operation),
        };
        if !applicable_names.iter().all(|name| names.contains(name)) {
            names.extend(applicable_names);
        }
    }
    names.extend(calls.iter().any(implies_leases).then_some("leases"));
    let is_selected = |checker: &&&dyn Checker| names.contains(&checker.name());
    // Filtering `ALL` removes duplicates and gives a stable order.
    ALL.iter().filter(is_selected).copied().collect()
}

/// Whether a call shows that the lock is more than a mutex, whose late release may succeed.
fn implies_leases(call: &Call) -> bool {
    match (call.operation.kind(), &call.outcome) {
        (OperationKind::Request | OperationKind::Renew, _) => true,
        (OperationKind::Release, Outcome::Fail(reason)) => {
            reason.code == locks::leases::NOT_HELD && !is_plain_lock_call(call)
        }
        _ => false,
    }
}

/// Checks linearizability of a history that is given in parts with disjoint keys. This is sound
/// because linearizability is local: each object can be checked alone (Herlihy & Wing 1990).
pub fn judge_parts(
    parts: impl Iterator<Item = History>,
    assume: &Assumptions,
    budget: Budget,
) -> Verdict {
    let parts = parts.map(|history| {
        let record = RunRecord {
            history,
            assume: assume.clone(),
            ..RunRecord::default()
        };
        judge(
            &linearizability::linearizable::LinearizableChecker,
            &record,
            budget,
        )
    });
    linearizability::linearizable::merge_verdicts(parts.collect())
}

/// Whether `verdict`, whose result is unknown, can be ignored. It can if its checker tests a
/// feature that this history does not use, such as fencing tokens, and one of the `others` has
/// already decided whether the same operations are correct.
pub fn is_moot(verdict: &Verdict, others: &[Verdict], history: &History) -> bool {
    let reason = verdict.unknown.as_ref();
    if reason.is_none_or(|reason| reason.code != "vacuous") {
        return false;
    }
    let is_removal = |call: &Call| call.operation.kind() == OperationKind::Remove;
    let deciding = match verdict.checker.as_str() {
        // A lock without these features can still be checked for mutual exclusion.
        "fencing" | "fifo" | "reentrancy" | "leases" => "mutual-exclusion",
        // `set-full` cannot judge elements that clients remove, but `linearizable` can.
        "set-full" if history.calls().iter().any(is_removal) => "linearizable",
        _ => return false,
    };
    let mut others = others.iter().filter(|other| other.checker == deciding);
    others.any(|other| other.validity != Validity::Unknown)
}

/// Whether a lock call involves neither a fencing token nor a queue position.
fn is_plain_lock_call(call: &Call) -> bool {
    match call.operation {
        Operation::TryAcquire { .. } => {
            !matches!(&call.outcome, Outcome::Ok(Answer::Grant(grant)) if grant.fencing().is_some())
        }
        Operation::Renew { token, .. } | Operation::Release { token, .. } => {
            token == LockGrant::NO_TOKEN
        }
        _ => false,
    }
}

/// The checkers that apply to a message journal: one for each kind of logical clock that it
/// records, and one for the order of its deliveries.
pub fn of_messages(messages: &MessageJournal) -> Vec<&'static dyn Checker> {
    let has_event = |wanted: fn(&MessageEvent) -> bool| messages.events.iter().any(wanted);
    let candidates = [
        (
            "lamport-clocks",
            has_event(|event| event.clocks.lamport.is_some()),
        ),
        (
            "hybrid-clocks",
            has_event(|event| event.clocks.hybrid.is_some()),
        ),
        (
            "vector-clocks",
            has_event(|event| event.clocks.vector.is_some()),
        ),
        (
            "causal-delivery",
            has_event(|event| matches!(event.act, MessageAction::Deliver { .. })),
        ),
    ];
    let present = candidates.into_iter().filter(|(_, is_present)| *is_present);
    present.filter_map(|(name, _)| find(name)).collect()
}

/// The checkers for the custom operations of built-in workloads.
fn checkers_for_custom(operation: &Operation) -> &'static [&'static str] {
    match operation {
        Operation::Custom { name, .. } if name == "echo" => &["echo"],
        Operation::Custom { name, value } if name == "send" && value.get("msg").is_some() => {
            &["log"]
        }
        Operation::Custom { name, .. }
            if name == "subscribe" && WatchOperation::of(operation).is_some() =>
        {
            &["watch"]
        }
        _ => &[],
    }
}

/// The checkers that apply to the micro-operations of a transaction.
fn checkers_for_transaction(operation: &Operation) -> &'static [&'static str] {
    let Operation::Txn { micros } = operation else {
        return &[];
    };
    let has = |wanted: fn(&MicroOp) -> bool| micros.iter().any(wanted);
    if has(|micro| matches!(micro, MicroOp::Append { .. })) {
        &["list-append"]
    } else if has(|micro| matches!(micro, MicroOp::Write { .. })) {
        &["rw-register"]
    } else {
        &[]
    }
}
