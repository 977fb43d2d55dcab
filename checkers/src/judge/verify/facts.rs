//! Checks the facts of a proof against the record, each by its definition in `results/FORMAT.md`.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::history::holds::HoldLimits;
use tribunal_results::verdict::proof::{Contradiction, Fact, FactKind, Proof};
use tribunal_results::{
    Answer, Call, Operation, OperationKind, Outcome, RunRecord, Scalar, TableRow,
};

use super::accesses::{
    Access, CallAccesses, ExternalRead, is_consuming, list_accesses, returns_newest_last,
    uses_lists,
};
use super::index::{IndexedObject, ObjectIndex};
use super::{VerificationError, answers, effect_deadline, refute_unless};

/// Checks the facts of one proof in order. Later facts may rely on the order that earlier ones
/// establish.
pub(super) struct FactCheck<'a> {
    pub(super) record: &'a RunRecord,
    pub(super) index: &'a ObjectIndex<'a>,
    /// Maps each call to all calls that must come after it, according to the transitive closure of
    /// the facts checked so far.
    after: FxHashMap<u64, FxHashSet<u64>>,
    pub(super) hold_limits: std::cell::RefCell<HoldLimits>,
}

impl<'a> FactCheck<'a> {
    pub(super) fn new(record: &'a RunRecord, index: &'a ObjectIndex<'a>) -> Self {
        Self {
            record,
            index,
            after: FxHashMap::default(),
            hold_limits: Default::default(),
        }
    }

    /// Checks that all facts hold, and that they contradict each other as the proof claims.
    ///
    /// # Errors
    /// If a fact does not hold, or the facts are consistent.
    pub(super) fn check_proof(&mut self, proof: &Proof) -> Result<(), VerificationError> {
        let mut is_cycle = false;
        for fact in &proof.facts {
            let find = |event: &u64| self.record.history.call_at(*event);
            let calls: Option<Vec<&Call>> = fact.calls.iter().map(find).collect();
            let calls = calls.ok_or_else(|| {
                VerificationError::refuted("a fact refers to a call that was never invoked")
            })?;
            let holds = match proof.contradiction {
                Contradiction::Cycle => self.ordering_fact_holds(fact, &calls),
                Contradiction::Overlap => {
                    fact.fact == FactKind::Held && self.is_held_fact_true(fact, &calls)
                }
                Contradiction::Impossible => self.impossibility_holds(fact, &calls),
            };
            let kind = format!("{:?}", fact.fact);
            refute_unless(
                holds,
                format!(
                    "the {kind} fact about the calls {:?} does not hold",
                    fact.calls
                ),
            )?;
            if let (Contradiction::Cycle, [first, second, ..]) = (proof.contradiction, &*fact.calls)
            {
                // The edge closes a cycle if earlier facts already order its calls the other way.
                is_cycle |= first == second || self.precedes(*second, *first);
                self.add_precedence(*first, *second);
            }
        }
        let is_contradiction = match proof.contradiction {
            Contradiction::Cycle => is_cycle,
            Contradiction::Overlap => self.exceeds_capacity(proof),
            Contradiction::Impossible => proof.facts.len() == 1,
        };
        refute_unless(
            is_contradiction,
            "all facts of the proof hold, but they do not contradict each other",
        )
    }

    pub(super) fn precedes(&self, first: u64, second: u64) -> bool {
        let after = self.after.get(&first);
        after.is_some_and(|after| after.contains(&second))
    }

    /// Records that one call precedes another, and updates the transitive closure.
    pub(super) fn add_precedence(&mut self, first: u64, second: u64) {
        let mut later = self.after.get(&second).cloned().unwrap_or_default();
        later.insert(second);
        let known = self
            .after
            .iter()
            .filter(|(_, after)| after.contains(&first));
        let earlier: Vec<u64> = known.map(|(call, _)| *call).chain([first]).collect();
        for call in earlier {
            self.after.entry(call).or_default().extend(&later);
        }
    }

    /// The indexed object that a fact is about; `None` if one of `calls` operates on a single key
    /// that differs from the fact's key.
    pub(super) fn fact_object(
        &self,
        fact: &Fact,
        calls: &[&Call],
    ) -> Option<&'a IndexedObject<'a>> {
        let key = fact.key.as_ref()?;
        let mut keys = calls.iter().filter_map(|call| call.operation.key());
        let is_same = keys.all(|own| own == key);
        self.index.object(key).filter(|_| is_same)
    }

    /// All calls that changed, or tried to change, a value of an object.
    fn calls_changing(&self, key: &Scalar, value: &Scalar) -> &'a [&'a Call] {
        let object = self.index.object(key);
        object.map_or(&[], |object| object.calls_changing(value))
    }

    /// The calls that may have written a value, once per write.
    pub(super) fn possible_writers(&self, key: &Scalar, value: &Scalar) -> Vec<&'a Call> {
        let changes = self.calls_changing(key, value).iter().copied();
        let unfailed = changes.filter(|call| !call.is_fail());
        unfailed
            .flat_map(|call| {
                let wrote = list_accesses(call).into_iter();
                let wrote = wrote.filter(|access| *access == Access::Wrote(key, value));
                std::iter::repeat_n(call, wrote.count())
            })
            .collect()
    }

    /// The calls from which a read may have obtained a value. A transaction that wrote the value
    /// but then overwrote it is included only if no call left the value as its final write, because
    /// reading an intermediate value is itself an anomaly (G1b).
    pub(super) fn possible_sources(&self, key: &Scalar, value: &Scalar) -> Vec<&'a Call> {
        let mut writers = self.possible_writers(key, value);
        if writers.iter().any(|call| uses_lists(call)) {
            return writers;
        }
        writers.dedup_by_key(|call| call.invoked.index);
        let installs = |call: &&Call| CallAccesses::new(call).last_write(key) == Some(value);
        if writers.iter().any(installs) {
            writers.retain(installs);
        }
        writers
    }

    pub(super) fn is_only_writer(&self, writer: &Call, key: &Scalar, value: &Scalar) -> bool {
        matches!(self.possible_sources(key, value).as_slice(), [only] if std::ptr::eq(*only, writer))
    }

    /// The initial values of an object, oldest first. `kind` is the operation that writes its type.
    fn initial_values(&self, key: &Scalar, kind: OperationKind) -> Vec<&'a Scalar> {
        let object = self.index.object(key);
        let calls = object
            .map_or(&[][..], IndexedObject::initial_calls)
            .iter()
            .copied();
        let calls = calls.filter(|call| call.operation.kind() == kind);
        calls
            .filter_map(|call| CallAccesses::new(call).last_write(key))
            .collect()
    }

    /// Whether a read found a register or list as it was before all recorded writes.
    pub(super) fn reads_initial_state(&self, read: &ExternalRead<'_>) -> bool {
        match (read.is_list, read.seen) {
            (_, []) => true,
            (true, seen) => seen
                .iter()
                .eq(self.initial_values(read.key, OperationKind::Append)),
            (false, [value, ..]) => self.is_initial_value(read.key, value),
        }
    }

    /// Whether a register held a value initially, and no call wrote it again.
    pub(super) fn is_initial_value(&self, key: &Scalar, value: &Scalar) -> bool {
        matches!(self.possible_sources(key, value).as_slice(), [only] if !only.is_recorded())
    }

    /// Whether a read lacks initial content that no call can have removed.
    pub(super) fn lacks_initial_content(&self, call: &Call) -> bool {
        let is_set = call.operation.kind() == OperationKind::Members;
        let has = |key: &Scalar, kind| !self.initial_values(key, kind).is_empty();
        let lacks = |access: Access<'_>| match access {
            Access::Wrote(..) | Access::Read(_, Some(_)) => false,
            Access::Read(key, None) => {
                has(key, OperationKind::Write) || has(key, OperationKind::Append)
            }
            Access::ReadList(key, seen) if is_set => {
                let mut initial = self.initial_values(key, OperationKind::Add).into_iter();
                initial.any(|value| !seen.contains(value) && !self.may_be_removed(key, value))
            }
            Access::ReadList(key, seen) => {
                let initial = self.initial_values(key, OperationKind::Append);
                !seen.iter().take(initial.len()).eq(initial)
            }
        };
        !is_consuming(call) && list_accesses(call).into_iter().any(lacks)
    }

    /// Whether a call may have removed the value from a set.
    fn may_be_removed(&self, key: &Scalar, value: &Scalar) -> bool {
        let removes = |call: &Call| matches!(call.operation, Operation::Remove { .. });
        let mut changes = self.calls_changing(key, value).iter();
        changes.any(|call| removes(call) && !call.is_fail())
    }

    /// Whether an ordering fact holds: its first call precedes its second.
    pub(super) fn ordering_fact_holds(&self, fact: &Fact, calls: &[&Call]) -> bool {
        let [first, second, others @ ..] = calls else {
            return false;
        };
        let (key, values) = (fact.key.as_ref(), fact.values.as_slice());
        if std::ptr::eq(*first, *second) {
            return false;
        }
        match (fact.fact, key, values) {
            // A dequeue or pop that lacks a value proves nothing about order, because another call
            // may already have removed the value.
            (FactKind::Missed | FactKind::Older, ..) if is_consuming(first) => false,
            (FactKind::RealTime, ..) => effect_deadline(first) < second.invoked.index,
            (FactKind::SameClient, ..) => {
                first.process == second.process && first.invoked < second.invoked
            }
            // A read follows the writer of its value only if that writer is unique. With several
            // possible writers, any one of them may have come after the read.
            (FactKind::ReadFrom, Some(key), [value]) => {
                has_read_value(second, key, value) && self.is_only_writer(first, key, value)
            }
            // A fact with more than two calls claims that the value was only temporarily missing,
            // not lost. In that case, also check that the additional calls show the value
            // reappearing.
            (FactKind::Missed, Some(key), [value]) => {
                let again = others.iter().all(|again| has_read_value(again, key, value));
                again && self.misses_write(first, second, key, value)
            }
            // `first` precedes a read that returned the value of `second`, so `second` is the later
            // write.
            (FactKind::Overwritten, Some(key), [value]) => {
                let changes =
                    CallAccesses::new(first).last_write(key).is_some() || is_deletion(first, key);
                let newest = |read: &Call| {
                    let accesses = CallAccesses::new(read);
                    let mut reads = accesses.reads_of_key(key);
                    returns_newest_last(read) && reads.any(|read| read.seen.last() == Some(value))
                };
                matches!(others, [read] if newest(read) && self.precedes(first.event(), read.event()))
                    && changes
                    && !first.is_fail()
                    && self.is_only_writer(second, key, value)
            }
            (FactKind::Replaced, Some(key), [old, new]) => {
                let written =
                    self.is_only_writer(first, key, old) && self.is_only_writer(second, key, new);
                matches!(others, [by] if written && returns_newest_last(by) && shows_version_order(by, second, key, (old, new)))
            }
            (FactKind::Older, Some(key), [value]) => {
                let again = others.iter().all(|again| has_read_value(again, key, value));
                again && self.returns_older_state(first, second, key, value)
            }
            (FactKind::Older, _, []) => answers::fencing_token(first).is_some_and(|token| {
                answers::fencing_token(second).is_some_and(|other| token < other)
            }),
            (FactKind::Newer, Some(key), [value]) => {
                let mut writers = self.possible_writers(key, value).into_iter();
                has_read_value(second, key, value)
                    && writers.all(|call| effect_deadline(first) < call.invoked.index)
            }
            (FactKind::Granted, Some(_), _) => {
                self.was_granted_before(fact, (first, second), others)
            }
            (FactKind::Queued, Some(_), _) => was_queued_first(first, second, others),
            _ => false,
        }
    }

    /// Whether a read returned a state from before a call wrote the value.
    fn misses_write(&self, read: &Call, write: &Call, key: &Scalar, value: &Scalar) -> bool {
        if let Some(rows) = answers::returned_rows(read) {
            let row = answers::inserted_row(write).map(|row| row.value);
            let has_row = |value| rows.iter().any(|row| row.value == value);
            return read.operation.key() == Some(key)
                && row.is_some_and(|row| !has_row(row) && Scalar::Int(row) == *value);
        }
        let wrote = CallAccesses::new(write);
        let own = wrote
            .wrote
            .iter()
            .filter(|(other_key, _)| *other_key == key);
        if write.is_fail() || !own.clone().any(|(_, own)| *own == value) {
            return false;
        }
        // A list must contain the value once for each append that completed before the read.
        let appended = || {
            let is_sure = |call: &&Call| {
                let appends = matches!(call.operation, Operation::Append { .. });
                appends && call.is_ok() && effect_deadline(call) < read.invoked.index
            };
            self.possible_writers(key, value)
                .into_iter()
                .filter(is_sure)
                .count()
        };
        let accesses = CallAccesses::new(read);
        accesses
            .reads_of_key(key)
            .any(|read| match (read.is_list, read.seen) {
                (true, _) => {
                    let times = read.returned.iter().filter(|seen| *seen == value).count();
                    times < appended().max(1) && !self.may_be_removed(key, value)
                }
                // An empty register precedes every write.
                (false, []) => true,
                (false, [old, ..]) => {
                    // The read returned `old`, so it missed the write only if `old` is an older
                    // version than `value`. Any of these proves that: the writer of `value` had
                    // read `old`; `old` is the initial value; the same call wrote `old` first; or
                    // earlier facts order the two writers.
                    let sources = self.possible_sources(key, old);
                    let is_earlier = matches!(sources.as_slice(), [source] if {
                        let replaced = wrote.reads_of_key(key).any(|read| read.seen == [old.clone()]);
                        let mut before = own.clone().take_while(|(_, own)| *own != value);
                        let is_other = !std::ptr::eq(*source, write);
                        replaced
                            || !source.is_recorded()
                            || !is_other && before.any(|(_, own)| *own == old)
                            || is_other && self.precedes(source.event(), write.event())
                    });
                    old != value && is_earlier
                }
            })
    }

    /// Whether the first call returned less than the second, for an object that only grows.
    fn returns_older_state(
        &self,
        first: &Call,
        second: &Call,
        key: &Scalar,
        value: &Scalar,
    ) -> bool {
        if let (Some(less), Some(more)) = (
            answers::counter_value(first),
            answers::counter_value(second),
        ) {
            let calls = self
                .index
                .object(key)
                .map_or(&[][..], |it| it.calls.as_slice());
            let is_decrement =
                |call: &Call| answers::increment_amount(call).is_some_and(|by| by < 0);
            return Scalar::Int(more) == *value
                && less < more
                && !calls.iter().any(|call| is_decrement(call));
        }
        let lacks = CallAccesses::new(first).reads_of_key(key).any(|read| {
            read.seen.is_empty()
                || (!read.returned.contains(value)
                    && (read.is_list || self.reads_initial_state(read)))
        });
        lacks && has_read_value(second, key, value) && !self.may_be_removed(key, value)
    }

    /// Checks a fact that proves a violation without any other facts, such as a read of a value
    /// that was never written. Returns whether the record confirms the fact.
    fn impossibility_holds(&self, fact: &Fact, calls: &[&Call]) -> bool {
        let Some((call, others)) = calls.split_first() else {
            return false;
        };
        match (fact.fact, fact.key.as_ref(), fact.values.as_slice()) {
            // No write that may have taken effect was invoked before the read completed.
            (FactKind::Unwritten, Some(key), [value]) => {
                let mut writers = self.possible_writers(key, value).into_iter();
                let writes = |call: &Call| list_accesses(call).contains(&Access::Wrote(key, value));
                has_read_value(call, key, value)
                    && call.operation.kind() != OperationKind::Generate
                    && writers.all(|writer| writer.invoked.index > effect_deadline(call))
                    && others
                        .iter()
                        .all(|failed| failed.is_fail() && writes(failed))
            }
            (FactKind::Repeated, Some(key), [value]) => {
                self.is_returned_too_often(calls, key, value)
            }
            (FactKind::Repeated, Some(_), []) => {
                matches!(others, [other] if self.is_token_repeated(call, other))
            }
            (FactKind::Differ, ..) => self.are_results_contradictory(fact, calls),
            (FactKind::TooMuch | FactKind::TooLittle, ..) => {
                self.is_out_of_range(fact, call, others)
            }
            _ => false,
        }
    }

    /// Whether calls returned a value more often than it was written. Set elements, identifiers and
    /// table rows may occur only once.
    fn is_returned_too_often(&self, calls: &[&Call], key: &Scalar, value: &Scalar) -> bool {
        let count = |seen: &[Scalar]| seen.iter().filter(|seen| *seen == value).count();
        let is_row = |row: &TableRow| Scalar::Int(row.value) == *value;
        let mut distinct = calls.to_vec();
        distinct.sort_unstable_by_key(|call| call.invoked.index);
        distinct.dedup_by_key(|call| call.invoked.index);
        // Calls that consume a value, such as dequeues, are counted together. Plain reads may all
        // return the same stored value, so only repetitions within one read count.
        let (mut handed_out, mut in_one_read) = (0_usize, 0_usize);
        for call in distinct {
            handed_out += answers::inserted_row(call)
                .into_iter()
                .filter(is_row)
                .count();
            let rows = answers::returned_rows(call)
                .unwrap_or_default()
                .iter()
                .copied();
            in_one_read = in_one_read.max(rows.filter(is_row).count());
            for read in CallAccesses::new(call).reads_of_key(key) {
                if is_consuming(call) {
                    handed_out += count(read.returned);
                } else {
                    in_one_read = in_one_read.max(count(read.returned));
                }
            }
        }
        let written = self.possible_writers(key, value).len();
        let is_set = calls
            .iter()
            .all(|call| matches!(call.operation, Operation::Members { .. }));
        let limit = if is_set { 1 } else { written.max(1) };
        handed_out.max(in_one_read) > limit
    }
}

/// Whether a call returned a value that it had not written itself.
fn has_read_value(call: &Call, key: &Scalar, value: &Scalar) -> bool {
    let accesses = CallAccesses::new(call);
    accesses
        .reads_of_key(key)
        .any(|read| read.seen.contains(value))
}

fn is_deletion(call: &Call, key: &Scalar) -> bool {
    let Operation::Custom { name, value } = &call.operation else {
        return false;
    };
    let other_key: Option<Scalar> = serde_json::from_value(value["key"].clone()).ok();
    name == "delete" && other_key.as_ref() == Some(key)
}

/// Whether the call `by` proves that the value `new` is a later version than the value `old`. It
/// does if it read a list with `old` before `new`. It also does if it is `second`, the writer of
/// `new`, and read `old` before that write.
fn shows_version_order(
    by: &Call,
    second: &Call,
    key: &Scalar,
    (old, new): (&Scalar, &Scalar),
) -> bool {
    let accesses = CallAccesses::new(by);
    accesses.reads_of_key(key).any(|read| match read.is_list {
        true => {
            let place = |value| read.returned.iter().position(|seen| seen == value);
            place(old).is_some_and(|old| place(new).is_none_or(|new| old < new))
        }
        false => std::ptr::eq(by, second) && read.seen == [old.clone()],
    })
}

/// Whether the client of the grant `overtaken` joined the lock's queue before the client of the
/// grant `overtaker`. It did if its request was acknowledged before the other request was invoked.
/// `requests` holds the two requests. If `overtaker` had no separate request, its own invocation
/// counts.
fn was_queued_first(overtaken: &Call, overtaker: &Call, requests: &[&Call]) -> bool {
    let [request, later_request] = requests else {
        return false;
    };
    let is_request_for = |request: &Call, grant: &Call| {
        let Operation::Acquire { ticket, .. } = grant.operation else {
            return false;
        };
        let is_given =
            matches!(request.outcome, Outcome::Ok(Answer::Ticket(given)) if Some(given) == ticket);
        is_given && request.process == grant.process
    };
    is_request_for(request, overtaken)
        && (std::ptr::eq(*later_request, overtaker) || is_request_for(later_request, overtaker))
        && request
            .returned()
            .is_some_and(|end| end < later_request.invoked.index)
}
