//! Answers that cannot be true together, or that contradict themselves.

use std::collections::{BTreeSet, HashSet};

use tribunal_results::verdict::proof::Fact;
use tribunal_results::{
    Answer, Call, FaultPhase, Operation, OperationKind, Outcome, Scalar, TableRow,
};

use super::accesses::{Access, CallAccesses, accesses};
use super::facts::FactCheck;
use super::index::IndexedObject;
use super::{logs, quantities};

impl FactCheck<'_> {
    pub(super) fn differ(&self, fact: &Fact, calls: &[&Call]) -> bool {
        let Some(last) = calls.last() else {
            return false;
        };
        if matches!(last.operation, Operation::Custom { .. }) {
            return logs::differ(self.record, fact.key.as_ref(), calls);
        }
        if let Some(rows) = quantities::rows(last) {
            return differ_in_rows(rows, calls);
        }
        let Some(key) = fact.key.as_ref() else {
            return false;
        };
        let Some(object) = self.object(fact, calls) else {
            return false;
        };
        let accounts = |call: &Call| -> Option<BTreeSet<Scalar>> {
            let accounts = quantities::balances(call)?.iter();
            Some(accounts.map(|(account, _)| account.clone()).collect())
        };
        match (calls, &last.operation) {
            ([read], Operation::Balances { .. }) => {
                let balances = quantities::balances(read).unwrap_or_default();
                let is_missing = balances.iter().any(|(_, balance)| balance.is_none());
                is_missing || accounts(read).is_some_and(|all| all.len() < balances.len())
            }
            ([one, other], Operation::Balances { .. }) => accounts(one) != accounts(other),
            ([read], Operation::Count { .. }) => is_no_sum(object, read),
            ([txn], Operation::Txn { .. }) => self.contradicts_itself(txn, key),
            ([one, other], Operation::Txn { .. }) => differ_in_order(self, one, other, key),
            ([one, other], _) if are_of_two_replicas(one, other) => {
                self.differ_on_replicas(object, one, other)
            }
            ([one, other], Operation::Elements { .. } | Operation::Append { .. }) => {
                differ_in_order(self, one, other, key)
            }
            ([add, remove, read], Operation::Members { .. }) => {
                is_resurrected(object, (add, remove), read, key)
            }
            _ => self.differ_on_lock(calls),
        }
    }

    /// Whether a read is of replicas that had time to settle: all updates had ended, and all faults were
    /// healed, `settle_ms` before.
    pub(super) fn is_settled(&self, read: &Call) -> bool {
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
        updates(object, read).all(|call| is_done(&call)) && injected == healed
    }

    /// Whether two nodes show something different that no update of unknown end can have changed.
    fn differ_on_replicas(&self, object: &IndexedObject<'_>, one: &Call, other: &Call) -> bool {
        let is_touched = |value: &Scalar| {
            updates(object, one).any(|call| call.is_info() && is_about(call, value))
        };
        let certain = |call: &Call| -> Vec<Scalar> {
            let reads = CallAccesses::of(call).reads;
            let seen = reads.iter().flat_map(|read| read.whole);
            seen.filter(|value| !is_touched(value)).cloned().collect()
        };
        let whole = |call: &Call| {
            let reads = CallAccesses::of(call).reads;
            reads
                .iter()
                .flat_map(|read| read.whole)
                .all(|value| !is_touched(value))
        };
        let (left, right) = (certain(one), certain(other));
        match one.operation.kind() {
            kind if kind != other.operation.kind() => false,
            OperationKind::Read => whole(one) && whole(other) && left != right,
            OperationKind::Members => {
                let set = |values: Vec<Scalar>| values.into_iter().collect::<BTreeSet<_>>();
                set(left) != set(right)
            }
            OperationKind::Elements => left != right,
            OperationKind::Count => {
                let counts = (quantities::count(one), quantities::count(other));
                updates(object, one).all(Call::is_ok) && counts.0 != counts.1
            }
            _ => false,
        }
    }

    /// Whether a transaction's read contradicts its own steps before or after.
    fn contradicts_itself(&self, txn: &Call, key: &Scalar) -> bool {
        let steps: Vec<Access<'_>> = accesses(txn)
            .into_iter()
            .filter(|step| is_of_object(step, key))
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
            let is_early = |step: &Access<'_>| match step {
                Access::Wrote(_, value) => {
                    let is_own = has_written && !is_list || self.is_only_writer(txn, key, value);
                    seen.contains(value) && is_own && !wrote_before(value)
                }
                _ => false,
            };
            // What the steps before left there, if all of it is known.
            let (mut own, mut is_whole): (Vec<&Scalar>, bool) = (Vec::new(), false);
            for step in before {
                match *step {
                    Access::Wrote(_, value) if is_list => own.push(value),
                    Access::Wrote(_, value) => (own, is_whole) = (vec![value], true),
                    Access::Read(_, seen) => (own, is_whole) = (seen.into_iter().collect(), true),
                    Access::ReadList(_, list) => (own, is_whole) = (list.iter().collect(), true),
                }
            }
            let mut both = seen.iter().rev().zip(own.iter().rev());
            let agrees = both.all(|(one, other)| one == *other) && seen.len() >= own.len();
            after.iter().any(is_early) || !agrees || (is_whole && seen.len() != own.len())
        })
    }
}

fn is_of_object(step: &Access<'_>, key: &Scalar) -> bool {
    match step {
        Access::Wrote(of, _) | Access::Read(of, _) | Access::ReadList(of, _) => *of == key,
    }
}

/// The updates of a replicated object that may have taken effect, of the kind that the read shows.
fn updates<'a>(object: &'a IndexedObject<'a>, read: &Call) -> impl Iterator<Item = &'a Call> + 'a {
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

/// Whether an update puts a value there, or takes it away.
fn is_about(call: &Call, value: &Scalar) -> bool {
    let is_put = accesses(call)
        .iter()
        .any(|it| matches!(it, Access::Wrote(_, put) if *put == value));
    is_put || matches!(&call.operation, Operation::Remove { value: taken, .. } if taken == value)
}

/// Whether two nodes answered. Without names of nodes, two reads of different clients count as such.
fn are_of_two_replicas(one: &Call, other: &Call) -> bool {
    let are_reads = !one.operation.kind().mutates() && !other.operation.kind().mutates();
    match &one.node {
        Some(_) => one.node != other.node,
        None => are_reads && one.process != other.process,
    }
}

/// Whether two transactions show the elements of a list in different orders, or one shows those of the
/// other in another order than it appended them.
fn differ_in_order(check: &FactCheck<'_>, one: &Call, other: &Call, key: &Scalar) -> bool {
    let (left, right) = (CallAccesses::of(one), CallAccesses::of(other));
    let is_wrong = |seen: &CallAccesses<'_>, by: &CallAccesses<'_>, writer: &Call| {
        // An element with several sources has no definite place.
        let is_unique = |value: &Scalar| check.is_only_writer(writer, key, value);
        let appended = by
            .wrote
            .iter()
            .filter(|(of, value)| *of == key && is_unique(value));
        seen.reads(key).any(|read| {
            let place = |value: &Scalar| read.whole.iter().rposition(|seen| seen == value);
            let places = appended.clone().filter_map(|(_, value)| place(value));
            !places.is_sorted() && !writer.is_fail()
        })
    };
    let mut pairs = left
        .reads(key)
        .flat_map(|one| right.reads(key).map(move |other| (one, other)));
    let forks = pairs.any(|(one, other)| {
        let are_lists = one.is_list && other.is_list;
        are_lists && !one.whole.starts_with(other.whole) && !other.whole.starts_with(one.whole)
    });
    forks || is_wrong(&left, &right, other) || is_wrong(&right, &left, one)
}

/// Whether a set has an element that was added once, and then found and removed.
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
        .changes(value)
        .iter()
        .filter(|call| !call.is_fail() && accesses(call).contains(&Access::Wrote(key, value)));
    remove.outcome == Outcome::Ok(Answer::Flag(true))
        && CallAccesses::of(read)
            .reads(key)
            .any(|read| read.whole.contains(value))
        && adds.next().is_some_and(|only| std::ptr::eq(*only, add))
        && adds.next().is_none()
}

/// Whether a counter shows no number, or one that no increments of unknown end can have led to.
fn is_no_sum(object: &IndexedObject<'_>, read: &Call) -> bool {
    let Some(count) = quantities::count(read) else {
        return read.is_ok();
    };
    let mut sums = BTreeSet::from([0_i128]);
    for call in updates(object, read) {
        let by = quantities::increment(call).unwrap_or_default();
        let raised = sums.iter().map(|sum| sum + by).collect();
        match call.is_ok() {
            true => sums = raised,
            false => sums.extend(raised),
        }
    }
    !sums.contains(&count.into())
}

/// Whether rows are not in the order of their timestamps, or their values leave a gap or fall while
/// timestamps rise. If two inserts are named, it must be theirs that do.
fn differ_in_rows(rows: &[TableRow], calls: &[&Call]) -> bool {
    let inserted: Vec<i64> = calls
        .iter()
        .filter_map(|call| Some(quantities::inserted(call)?.value))
        .collect();
    let is_named = |row: &TableRow| inserted.len() < 2 || inserted.contains(&row.value);
    let mut named: Vec<TableRow> = rows.iter().copied().filter(is_named).collect();
    named.sort_by_key(|row| (row.timestamp, row.value));
    let falls = named.windows(2).any(|pair| pair[0].value > pair[1].value);
    named.sort_by_key(|row| row.value);
    let is_gap = |pair: &[TableRow]| i128::from(pair[1].value) - i128::from(pair[0].value) > 1;
    let is_odd = named.windows(2).any(is_gap) || !rows.is_sorted_by_key(|row| row.timestamp);
    falls || (inserted.is_empty() && is_odd)
}
