//! Decides a level for lists, by treating each as a register whose value is its last element.
//!
//! From snapshot isolation up, an appender's snapshot has the version that it extends. So each append
//! that was read counts as a read of its predecessor. The others are blind writes, whose order is searched.

use std::collections::BTreeMap;

use super::StrongIsolationLevel;
use super::problem::Transactions;
use super::search::OrderOutcome;
use crate::checker::Budget;
use crate::history::normal::ReadOrigin;
use crate::transactions::levels::{NONE, SessionTransactions};
use crate::transactions::registers::RegisterRead;

/// The version that each transaction has read or extended of each list. `None` if that is not one version.
fn list_reads(sessions: &SessionTransactions<'_, '_>) -> Option<Vec<RegisterRead>> {
    let txns = sessions.txns;
    let mut sources = BTreeMap::new();
    let mut add = |txn: u32, key: u32, from: u32| {
        (*sources.entry((txn, key)).or_insert(from) == from).then_some(())
    };
    for txn in 0..sessions.len() {
        for read in sessions.reads.row(txn) {
            add(txn, read.key, read.from)?;
        }
    }
    for key in 0..sessions.versions.read.len() {
        let mut previous = NONE;
        for &appender in sessions.versions.read.row(key) {
            if appender != previous {
                add(appender, key, previous)?;
            }
            previous = appender;
        }
    }
    let last_element = |txn: u32, key: u32| {
        let steps = txns.steps(txn).rev().filter(|step| step.key == key);
        steps.filter_map(|step| step.written_value()).next()
    };
    let reads = sources.into_iter().map(|((txn, key), from)| {
        let (seen, origin) = match from {
            NONE => (None, ReadOrigin::Nothing),
            _ => (last_element(from, key), ReadOrigin::Final(from)),
        };
        RegisterRead {
            txn,
            key,
            seen,
            origin,
            writes: sessions.has_written(txn, key),
        }
    });
    Some(reads.collect())
}

impl StrongIsolationLevel {
    /// Returns the transactions that violate this level together, or `Ok` if it holds. `None` means
    /// undecided: the budget ran out, or single reads are wrong or ambiguous.
    pub(crate) fn decide_lists(
        self,
        sessions: &SessionTransactions<'_, '_>,
        budget: Budget,
    ) -> Option<Result<(), Vec<u32>>> {
        let txns = sessions.txns;
        if sessions.unexplained_total > 0 || txns.first_duplicate_write().is_some() {
            return None;
        }
        let mut problem = Transactions::new(txns, &list_reads(sessions)?);
        // Elements are unique, so an indeterminate transaction whose element was read has committed.
        for member in &mut problem.members {
            member.is_certain = true;
        }
        let mut steps = budget.steps.saturating_sub(txns.step_count() as u64);
        let guessed = self.decide_cheaply(&problem, &mut steps);
        match guessed.unwrap_or_else(|| self.search_for_order(&problem, budget.bytes, &mut steps)) {
            OrderOutcome::Possible(_) => Some(Ok(())),
            OrderOutcome::Impossible(support) => {
                let part = problem.restrict_to(&support);
                let all = Vec::from_iter(0..support.len() as u32);
                let minimal = self.minimize_counterexample(&part, &all, &mut steps);
                let calls = minimal.iter().map(|txn| part.members[*txn as usize].call);
                Some(Err(calls.collect()))
            }
            OrderOutcome::Unknown => None,
        }
    }
}
