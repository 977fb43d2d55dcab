//! Verifies `Differ` facts: results that contradict each other or themselves.

use std::collections::{BTreeSet, HashSet};

use tribunal_results::verdict::proof::Fact;
use tribunal_results::{
    Answer, Call, FaultPhase, Operation, OperationKind, Outcome, Scalar, TableRow,
};

use super::accesses::{Access, CallAccesses, list_accesses};
use super::facts::FactCheck;
use super::index::IndexedObject;
use super::{answers, logs};

impl FactCheck<'_> {
    pub(super) fn are_results_contradictory(&self, fact: &Fact, calls: &[&Call]) -> bool {
        let Some(last) = calls.last() else {
            return false;
        };
        if matches!(last.operation, Operation::Custom { .. }) {
            return logs::are_results_contradictory(self.record, fact.key.as_ref(), calls);
        }
        if let Some(rows) = answers::returned_rows(last) {
            return are_rows_inconsistent(rows, calls);
        }
        let Some(key) = fact.key.as_ref() else {
            return false;
        };
        let Some(object) = self.fact_object(fact, calls) else {
            return false;
        };
        let accounts = |call: &Call| -> Option<BTreeSet<Scalar>> {
            let accounts = answers::returned_balances(call)?.iter();
            Some(accounts.map(|(account, _)| account.clone()).collect())
        };
        match (calls, &last.operation) {
            ([read], Operation::Balances { .. }) => {
                let balances = answers::returned_balances(read).unwrap_or_default();
                let is_missing = balances.iter().any(|(_, balance)| balance.is_none());
                is_missing || accounts(read).is_some_and(|all| all.len() < balances.len())
            }
            ([first, second], Operation::Balances { .. }) => accounts(first) != accounts(second),
            ([read], Operation::Count { .. }) => is_impossible_counter_value(object, read),
            ([txn], Operation::Txn { .. }) => self.contradicts_itself(txn, key),
            ([first, second], Operation::Txn { .. }) => {
                have_conflicting_orders(self, first, second, key)
            }
            ([first, second], _) if are_from_different_replicas(first, second) => {
                self.have_diverged(object, first, second)
            }
            ([first, second], Operation::Elements { .. } | Operation::Append { .. }) => {
                have_conflicting_orders(self, first, second, key)
            }
            ([add, remove, read], Operation::Members { .. }) => {
                is_resurrected(object, (add, remove), read, key)
            }
            _ => self.are_lock_answers_contradictory(calls),
        }
    }

    /// Whether a read counts as final. It does if it was invoked at least `settle_ms` after all
    /// updates had completed and all faults were healed.
    pub(super) fn is_final_read(&self, read: &Call) -> bool {
        let settle = self.record.assume.settle_ms.saturating_mul(1_000_000);
        let key = read.operation.key();
        let Some(object) = key.and_then(|key| self.index.object(key)) else {
            return true;
        };
        let is_before = |time: u64| time.saturating_add(settle) <= read.invoked.time;
        let is_done = |call: &&Call| {
            let end = call.completed.filter(|end| end.index < read.invoked.index);
            end.is_some_and(|end| is_before(end.time))
        };
        let mut healed: HashSet<u64> = HashSet::new();
        let mut injected: HashSet<u64> = HashSet::new();
        for (time, event) in self.record.history.fault_events() {
            let is_over = event.phase == FaultPhase::Healed && is_before(time);
            injected.insert(event.id);
            if event.skipped.is_some() || is_over {
                healed.insert(event.id);
            }
        }
        possible_updates(object, read).all(|call| is_done(&call)) && injected == healed
    }

    /// Whether two replicas differ in a part that no indeterminate update can have changed.
    fn have_diverged(&self, object: &IndexedObject<'_>, first: &Call, second: &Call) -> bool {
        let is_touched = |value: &Scalar| {
            possible_updates(object, first).any(|call| call.is_info() && changes_value(call, value))
        };
        let certain = |call: &Call| -> Vec<Scalar> {
            let reads = CallAccesses::new(call).reads;
            let seen = reads.iter().flat_map(|read| read.returned);
            seen.filter(|value| !is_touched(value)).cloned().collect()
        };
        let is_untouched = |call: &Call| {
            let reads = CallAccesses::new(call).reads;
            reads
                .iter()
                .flat_map(|read| read.returned)
                .all(|value| !is_touched(value))
        };
        let (left, right) = (certain(first), certain(second));
        match first.operation.kind() {
            kind if kind != second.operation.kind() => false,
            OperationKind::Read => is_untouched(first) && is_untouched(second) && left != right,
            OperationKind::Members => {
                let set = |values: Vec<Scalar>| values.into_iter().collect::<BTreeSet<_>>();
                set(left) != set(right)
            }
            OperationKind::Elements => left != right,
            OperationKind::Count => {
                let counts = (
                    answers::counter_value(first),
                    answers::counter_value(second),
                );
                possible_updates(object, first).all(Call::is_ok) && counts.0 != counts.1
            }
            _ => false,
        }
    }

    /// Whether a transaction's read contradicts its own earlier or later steps.
    fn contradicts_itself(&self, txn: &Call, key: &Scalar) -> bool {
        let steps: Vec<Access<'_>> = list_accesses(txn)
            .into_iter()
            .filter(|step| accesses_key(step, key))
            .collect();
        (0..steps.len()).any(|at| {
            let (before, after) = steps.split_at(at);
            let (seen, is_list) = match steps[at] {
                Access::Wrote(..) => return false,
                Access::Read(_, seen) => (seen.map_or(&[][..], std::slice::from_ref), false),
                Access::ReadList(_, list) => (list, true),
            };
            let wrote_before = |value: &Scalar| {
                let writes =
                    |step: &Access<'_>| matches!(step, Access::Wrote(_, it) if *it == value);
                before.iter().any(writes)
            };
            let has_written = before.iter().any(|step| matches!(step, Access::Wrote(..)));
            // A future read: the value is one that the transaction only writes later.
            let is_early = |step: &Access<'_>| match step {
                Access::Wrote(_, value) => {
                    let is_own = has_written && !is_list || self.is_only_writer(txn, key, value);
                    seen.contains(value) && is_own && !wrote_before(value)
                }
                _ => false,
            };
            // Replay the transaction's steps. `own` holds the content of the object that the steps
            // so far imply. If the transaction has only appended and not yet read, `own` is just a
            // suffix of that content, and `is_complete` is false.
            let (mut own, mut is_complete): (Vec<&Scalar>, bool) = (Vec::new(), false);
            for step in before {
                match *step {
                    Access::Wrote(_, value) if is_list => own.push(value),
                    Access::Wrote(_, value) => (own, is_complete) = (vec![value], true),
                    Access::Read(_, seen) => {
                        (own, is_complete) = (seen.into_iter().collect(), true)
                    }
                    Access::ReadList(_, list) => (own, is_complete) = (list.iter().collect(), true),
                }
            }
            let mut both = seen.iter().rev().zip(own.iter().rev());
            let agrees = both.all(|(first, second)| first == *second) && seen.len() >= own.len();
            after.iter().any(is_early) || !agrees || (is_complete && seen.len() != own.len())
        })
    }
}

fn accesses_key(step: &Access<'_>, key: &Scalar) -> bool {
    match step {
        Access::Wrote(other_key, _)
        | Access::Read(other_key, _)
        | Access::ReadList(other_key, _) => *other_key == key,
    }
}

/// The updates of a replicated object that may have taken effect and that can influence the result
/// of `read`.
fn possible_updates<'a>(
    object: &'a IndexedObject<'a>,
    read: &Call,
) -> impl Iterator<Item = &'a Call> + 'a {
    let kinds: &[OperationKind] = match read.operation.kind() {
        OperationKind::Read => &[OperationKind::Write, OperationKind::Cas],
        OperationKind::Members => &[OperationKind::Add, OperationKind::Remove],
        OperationKind::Count => &[OperationKind::Increment],
        OperationKind::Elements => &[OperationKind::Append],
        _ => &[],
    };
    let calls = object.calls.iter().copied();
    calls.filter(move |call| kinds.contains(&call.operation.kind()) && !call.is_fail())
}

/// Whether an update adds or removes this value.
fn changes_value(call: &Call, value: &Scalar) -> bool {
    let is_put = list_accesses(call)
        .iter()
        .any(|it| matches!(it, Access::Wrote(_, put) if *put == value));
    is_put
        || matches!(&call.operation, Operation::Remove { value: removed, .. } if removed == value)
}

/// Whether two calls were answered by different replicas. If node names were not recorded, each
/// client is assumed to use a replica of its own.
fn are_from_different_replicas(first: &Call, second: &Call) -> bool {
    let are_reads = !first.operation.kind().mutates() && !second.operation.kind().mutates();
    match &first.node {
        Some(_) => first.node != second.node,
        None => are_reads && first.process != second.process,
    }
}

/// Whether two transactions disagree on the order of a list's elements. Either they read the list
/// in incompatible orders, or one reads the other's elements in a different order than the other
/// appended them, or with a gap.
fn have_conflicting_orders(
    check: &FactCheck<'_>,
    first: &Call,
    second: &Call,
    key: &Scalar,
) -> bool {
    let (left, right) = (CallAccesses::new(first), CallAccesses::new(second));
    let is_wrong = |seen: &CallAccesses<'_>, by: &CallAccesses<'_>, writer: &Call| {
        // An element that was written more than once may occur at several positions, so it says
        // nothing about the order.
        let is_unique = |value: &Scalar| check.is_only_writer(writer, key, value);
        let appended = by
            .wrote
            .iter()
            .filter(|(other_key, value)| *other_key == key && is_unique(value));
        seen.reads_of_key(key).any(|read| {
            let place = |value: &Scalar| read.returned.iter().rposition(|seen| seen == value);
            // An element that is missing can only come after all that were read.
            let places = appended
                .clone()
                .map(|(_, value)| place(value).unwrap_or(usize::MAX));
            read.is_list && !places.is_sorted() && !writer.is_fail()
        })
    };
    let mut pairs = left
        .reads_of_key(key)
        .flat_map(|first| right.reads_of_key(key).map(move |second| (first, second)));
    // Two reads of an append-only list must be prefixes of one another.
    let forks = pairs.any(|(first, second)| {
        let are_lists = first.is_list && second.is_list;
        are_lists
            && !first.returned.starts_with(second.returned)
            && !second.returned.starts_with(first.returned)
    });
    forks || is_wrong(&left, &right, second) || is_wrong(&right, &left, first)
}

/// Whether a set contains an element that was added once and then successfully removed.
fn is_resurrected(
    object: &IndexedObject<'_>,
    (add, remove): (&Call, &Call),
    read: &Call,
    key: &Scalar,
) -> bool {
    let Operation::Remove { value, .. } = &remove.operation else {
        return false;
    };
    let mut adds = object
        .calls_changing(value)
        .iter()
        .filter(|call| !call.is_fail() && list_accesses(call).contains(&Access::Wrote(key, value)));
    remove.outcome == Outcome::Ok(Answer::Flag(true))
        && CallAccesses::new(read)
            .reads_of_key(key)
            .any(|read| read.returned.contains(value))
        && adds.next().is_some_and(|only| std::ptr::eq(*only, add))
        && adds.next().is_none()
}

/// Whether a counter read returned a non-number, or a value that no subset of the indeterminate
/// increments explains.
fn is_impossible_counter_value(object: &IndexedObject<'_>, read: &Call) -> bool {
    let Some(count) = answers::counter_value(read) else {
        return read.is_ok();
    };
    // Enumerate all values that the counter can have. An acknowledged increment is added to every
    // sum so far. An indeterminate one keeps each sum both with and without it.
    let mut sums = BTreeSet::from([0_i128]);
    for call in possible_updates(object, read) {
        let by = answers::increment_amount(call).unwrap_or_default();
        let raised = sums.iter().map(|sum| sum + by).collect();
        match call.is_ok() {
            true => sums = raised,
            false => sums.extend(raised),
        }
    }
    !sums.contains(&count.into())
}

/// Whether the rows that a read returned violate monotonicity: they are not sorted by timestamp,
/// their values have a gap, or their values decrease as timestamps increase. If `calls` contains
/// two inserts, only the rows of these inserts are compared.
fn are_rows_inconsistent(rows: &[TableRow], calls: &[&Call]) -> bool {
    let inserted: Vec<i64> = calls
        .iter()
        .filter_map(|call| Some(answers::inserted_row(call)?.value))
        .collect();
    let is_named = |row: &TableRow| inserted.len() < 2 || inserted.contains(&row.value);
    let mut named: Vec<TableRow> = rows.iter().copied().filter(is_named).collect();
    named.sort_by_key(|row| (row.timestamp, row.value));
    let has_decrease = named.windows(2).any(|pair| pair[0].value > pair[1].value);
    named.sort_by_key(|row| row.value);
    let is_gap = |pair: &[TableRow]| i128::from(pair[1].value) - i128::from(pair[0].value) > 1;
    let is_irregular = named.windows(2).any(is_gap) || !rows.is_sorted_by_key(|row| row.timestamp);
    has_decrease || (inserted.is_empty() && is_irregular)
}
