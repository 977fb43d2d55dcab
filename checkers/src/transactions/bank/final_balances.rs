//! Finds lost and repeated transfers, which leave the total as it is.
//!
//! Only the reads after the last transfer and the last fault count, and they may lag by
//! `staleness_ms`. So the check holds at every isolation level.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_results::history::timeline::Disturbances;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Call, History, Nanos, OperationKind, Scalar};

use super::BalanceRead;
use super::ledger::TransferLedger;
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain::{describe_return, end_time, format_seconds, pluralize};
use crate::findings::tally::{self, RankedFindings};

/// With this many different wrong answers from one node, the bank is not at rest.
const CHANGING_MIN: usize = 3;

/// Adds a finding if a node's final balances stay wrong. Otherwise returns what is left unchecked.
///
/// # Errors
/// Describes wrong balances that may only be stale.
pub(super) fn check_final_balances(
    history: &History,
    (key, calls): (&Scalar, &[&Call]),
    staleness: Option<Nanos>,
    is_run: bool,
    findings: &mut RankedFindings,
) -> Result<Option<Gap>, String> {
    let unchecked = |reason: &str| Ok(Some(loss_gap(reason)));
    // The workload makes the final reads, so a run without them has skipped a check that its suite asks for.
    let unread = |reason: &str| Ok(Some(loss_gap(reason).required_if(is_run)));
    let transfers = calls
        .iter()
        .filter(|call| call.operation.kind() == OperationKind::Transfer && !call.is_fail());
    let reads = calls.iter().filter_map(|call| BalanceRead::from_call(call));
    let Some(first) = transfers.clone().next() else {
        return Ok(None);
    };
    let Some(staleness) = staleness else {
        return Ok(Some(totals_only_gap(is_run)));
    };
    let Some(initial) = reads
        .clone()
        .rfind(|read| tally::effect_deadline(read.call) < first.invoked.index)
    else {
        return unchecked("no read preceded the first transfer");
    };
    let mut ledger = TransferLedger::default();
    let mut idle_since = Disturbances::of(history).all.calm_since(Nanos::MAX);
    for call in [&initial.call].into_iter().chain(transfers) {
        ledger.observe(&call.operation, &call.outcome);
        idle_since = idle_since.max(end_time(call));
    }
    let mut nodes: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for read in reads.filter(|read| read.call.invoked.time > idle_since) {
        nodes.entry(&read.call.node).or_default().push(read);
    }
    let mut undecided = None;
    for reads in nodes.values() {
        let Some(last) = reads
            .last()
            .filter(|read| ledger.contradicts(read.balances))
        else {
            continue;
        };
        if keeps_changing(reads) {
            return unchecked("the balances kept changing without transfers");
        }
        let time = last.call.invoked.time;
        let idle_time = (time - idle_since).saturating_sub(history.stood_still(idle_since, time));
        let sentence = describe_wrong_balance(last, &ledger, idle_time);
        if idle_time > staleness {
            findings.add("wrong-balance", || {
                let calls = [initial.call, last.call];
                let mut finding = ProvenFinding::new(key, sentence, calls, None);
                finding
                    .remarks
                    .extend(calls.map(|call| format!("{}.", describe_return(call))));
                finding
            });
            return Ok(None);
        }
        undecided = Some(sentence);
    }
    match (undecided, ledger.indeterminate_count()) {
        (Some(sentence), _) => Err(format!("{sentence}; that read may only be stale")),
        _ if nodes.is_empty() => unread("no read followed the last transfer and fault"),
        (None, 0) => Ok(None),
        (None, count) => unchecked(&(pluralize(count, "transfer") + " had an unknown outcome")),
    }
}

fn loss_gap(reason: &str) -> Gap {
    let text = format!("a lost or repeated transfer may go unnoticed, since {reason}");
    Gap::new(GapKind::Unchecked, text)
}

fn totals_only_gap(is_run: bool) -> Gap {
    let gap = loss_gap("only the totals were checked");
    if is_run {
        gap
    } else {
        gap.with_remedy("--assume staleness_ms=10000 checks the final balances")
    }
}

fn keeps_changing(reads: &[BalanceRead<'_>]) -> bool {
    let later_half = reads.iter().skip(reads.len() / 2);
    let answers = later_half.map(|read| BTreeSet::from_iter(read.balances));
    BTreeSet::from_iter(answers).len() >= CHANGING_MIN
}

fn describe_wrong_balance(
    read: &BalanceRead<'_>,
    ledger: &TransferLedger,
    idle_time: Nanos,
) -> String {
    let accounts = read.balances.iter().filter_map(|(account, balance)| {
        Some((
            account,
            i128::from((*balance)?),
            ledger.acknowledged_balance(account)?,
        ))
    });
    let worst = accounts.max_by_key(|(_, found, expected)| found.abs_diff(*expected));
    let difference = worst.map(|(account, found, expected)| {
        format!(" and found {found} in account {account}, where the acknowledged transfers leave {expected}")
    });
    let mut sentence = format!(
        "the balances do not match the transfers after {} of rest: {}{}",
        format_seconds(idle_time),
        tally::describe_read(read.call),
        difference.unwrap_or_default(),
    );
    if ledger.indeterminate_count() > 0 {
        let transfers = pluralize(ledger.indeterminate_count(), "transfer");
        sentence += &format!("; {transfers} of unknown outcome cannot explain the balances");
    }
    sentence
}
