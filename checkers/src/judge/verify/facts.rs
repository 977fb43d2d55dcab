//! Checks the facts of a proof against the record, each by its definition in `results/FORMAT.md`.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::verdict::proof::{Contradiction, Fact, FactKind, Proof};
use tribunal_results::{
    Answer, Call, Operation, OperationKind, Outcome, RunRecord, Scalar, TableRow,
};

use super::accesses::{
    Access, CallAccesses, ExternalRead, accesses, is_consuming, is_of_lists, shows_newest,
};
use super::index::{IndexedObject, ObjectIndex};
use super::{VerificationError, end, ensure, locks, quantities};

/// Facts of one proof, which are checked one after the other.
pub(super) struct FactCheck<'a> {
    pub(super) record: &'a RunRecord,
    pub(super) index: &'a ObjectIndex<'a>,
    /// For each call, those that come after it by the facts so far.
    after: FxHashMap<u64, FxHashSet<u64>>,
}

impl<'a> FactCheck<'a> {
    pub(super) fn new(record: &'a RunRecord, index: &'a ObjectIndex<'a>) -> Self {
        Self {
            record,
            index,
            after: FxHashMap::default(),
        }
    }

    /// Checks that all facts hold, and contradict each other as the proof says.
    ///
    /// # Errors
    /// What does not hold, or can't be checked.
    pub(super) fn check(&mut self, proof: &Proof) -> Result<(), VerificationError> {
        let mut is_cycle = false;
        for fact in &proof.facts {
            let find = |event: &u64| self.record.history.call_at(*event);
            let calls: Option<Vec<&Call>> = fact.calls.iter().map(find).collect();
            let calls = calls.ok_or_else(|| {
                VerificationError::refuted("a fact names a call that was never invoked")
            })?;
            let holds = match proof.contradiction {
                Contradiction::Cycle => self.is_order(fact, &calls),
                Contradiction::Overlap => fact.fact == FactKind::Held && self.is_held(fact, &calls),
                Contradiction::Impossible => self.is_impossible(fact, &calls),
            };
            let kind = format!("{:?}", fact.fact);
            ensure(
                holds,
                format!("the fact {kind} of {:?} is wrong", fact.calls),
            )?;
            if let (Contradiction::Cycle, [first, then, ..]) = (proof.contradiction, &*fact.calls) {
                is_cycle |= first == then || self.precedes(*then, *first);
                self.add(*first, *then);
            }
        }
        let is_shown = match proof.contradiction {
            Contradiction::Cycle => is_cycle,
            Contradiction::Overlap => self.is_too_much(proof),
            Contradiction::Impossible => proof.facts.len() == 1,
        };
        ensure(is_shown, "the facts do not contradict each other")
    }

    pub(super) fn precedes(&self, first: u64, then: u64) -> bool {
        let after = self.after.get(&first);
        after.is_some_and(|after| after.contains(&then))
    }

    /// Notes that one call comes before another, with all that follows.
    pub(super) fn add(&mut self, first: u64, then: u64) {
        let mut later = self.after.get(&then).cloned().unwrap_or_default();
        later.insert(then);
        let known = self
            .after
            .iter()
            .filter(|(_, after)| after.contains(&first));
        let earlier: Vec<u64> = known.map(|(call, _)| *call).chain([first]).collect();
        for call in earlier {
            self.after.entry(call).or_default().extend(&later);
        }
    }

    /// The object of a fact. All of its calls are of it, or touch several.
    pub(super) fn object(&self, fact: &Fact, calls: &[&Call]) -> Option<&'a IndexedObject<'a>> {
        let key = fact.key.as_ref()?;
        let mut keys = calls.iter().filter_map(|call| call.operation.key());
        let is_same = keys.all(|own| own == key);
        self.index.object(key).filter(|_| is_same)
    }

    /// All calls that changed a value of an object, or were to do so.
    fn changes(&self, key: &Scalar, value: &Scalar) -> &'a [&'a Call] {
        let object = self.index.object(key);
        object.map_or(&[], |object| object.changes(value))
    }

    /// The calls that may have written a value, each as often as it did.
    pub(super) fn writers(&self, key: &Scalar, value: &Scalar) -> Vec<&'a Call> {
        let changes = self.changes(key, value).iter().copied();
        let may = changes.filter(|call| !call.is_fail());
        may.flat_map(|call| {
            let wrote = accesses(call).into_iter();
            let wrote = wrote.filter(|access| *access == Access::Wrote(key, value));
            std::iter::repeat_n(call, wrote.count())
        })
        .collect()
    }

    /// The calls from which a read can have a value. A transaction that overwrote the value itself
    /// counts only if no call left it in the register: reading it from there is an anomaly, too (G1b).
    pub(super) fn sources(&self, key: &Scalar, value: &Scalar) -> Vec<&'a Call> {
        let mut writers = self.writers(key, value);
        if writers.iter().any(|call| is_of_lists(call)) {
            return writers;
        }
        writers.dedup_by_key(|call| call.invoked.index);
        let installs = |call: &&Call| CallAccesses::of(call).wrote(key) == Some(value);
        if writers.iter().any(installs) {
            writers.retain(installs);
        }
        writers
    }

    pub(super) fn is_only_writer(&self, writer: &Call, key: &Scalar, value: &Scalar) -> bool {
        matches!(self.sources(key, value).as_slice(), [only] if std::ptr::eq(*only, writer))
    }

    /// The initial values of an object, oldest first. `kind` is the operation that writes its type.
    fn initial_values(&self, key: &Scalar, kind: OperationKind) -> Vec<&'a Scalar> {
        let object = self.index.object(key);
        let calls = object
            .map_or(&[][..], IndexedObject::initial)
            .iter()
            .copied();
        let calls = calls.filter(|call| call.operation.kind() == kind);
        calls
            .filter_map(|call| CallAccesses::of(call).wrote(key))
            .collect()
    }

    /// Whether a read found a register or list as it was before all recorded writes.
    pub(super) fn is_initial(&self, read: &ExternalRead<'_>) -> bool {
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
        matches!(self.sources(key, value).as_slice(), [only] if !only.is_recorded())
    }

    /// Whether a call read an object without initial content that no call can have removed.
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
                initial.any(|value| !seen.contains(value) && !self.is_removed(key, value))
            }
            Access::ReadList(key, seen) => {
                let initial = self.initial_values(key, OperationKind::Append);
                !seen.iter().take(initial.len()).eq(initial)
            }
        };
        !is_consuming(call) && accesses(call).into_iter().any(lacks)
    }

    /// Whether somebody may have taken the value out of a set.
    fn is_removed(&self, key: &Scalar, value: &Scalar) -> bool {
        let removes = |call: &Call| matches!(call.operation, Operation::Remove { .. });
        let mut changes = self.changes(key, value).iter();
        changes.any(|call| removes(call) && !call.is_fail())
    }

    /// Whether a fact holds that says that its first call precedes its second.
    pub(super) fn is_order(&self, fact: &Fact, calls: &[&Call]) -> bool {
        let [first, then, others @ ..] = calls else {
            return false;
        };
        let (key, values) = (fact.key.as_ref(), fact.values.as_slice());
        if std::ptr::eq(*first, *then) {
            return false;
        }
        match (fact.fact, key, values) {
            // A value that a dequeue lacks may have been taken before.
            (FactKind::Missed | FactKind::Older, ..) if is_consuming(first) => false,
            (FactKind::RealTime, ..) => end(first) < then.invoked.index,
            (FactKind::SameClient, ..) => {
                first.process == then.process && first.invoked < then.invoked
            }
            (FactKind::ReadFrom, Some(key), [value]) => {
                returned_value(then, key, value) && self.is_only_writer(first, key, value)
            }
            // What is only stale is there again later.
            (FactKind::Missed, Some(key), [value]) => {
                let again = others.iter().all(|again| returned_value(again, key, value));
                again && self.is_missed(first, then, key, value)
            }
            (FactKind::Overwritten, Some(key), [value]) => {
                let changes =
                    CallAccesses::of(first).wrote(key).is_some() || is_deletion(first, key);
                let newest = |read: &Call| {
                    let accesses = CallAccesses::of(read);
                    let mut reads = accesses.reads(key);
                    shows_newest(read) && reads.any(|read| read.seen.last() == Some(value))
                };
                matches!(others, [read] if newest(read) && self.precedes(first.event(), read.event()))
                    && changes
                    && !first.is_fail()
                    && self.is_only_writer(then, key, value)
            }
            (FactKind::Replaced, Some(key), [old, new]) => {
                let written =
                    self.is_only_writer(first, key, old) && self.is_only_writer(then, key, new);
                matches!(others, [by] if written && shows_newest(by) && shows_order(by, then, key, (old, new)))
            }
            (FactKind::Older, Some(key), [value]) => {
                let again = others.iter().all(|again| returned_value(again, key, value));
                again && self.is_older(first, then, key, value)
            }
            (FactKind::Older, _, []) => locks::token(first)
                .is_some_and(|token| locks::token(then).is_some_and(|other| token < other)),
            (FactKind::Newer, Some(key), [value]) => {
                let mut writers = self.writers(key, value).into_iter();
                returned_value(then, key, value)
                    && writers.all(|call| end(first) < call.invoked.index)
            }
            (FactKind::Granted, Some(_), _) => self.is_granted(fact, (first, then), others),
            (FactKind::Queued, Some(_), _) => locks::is_queued(first, then, others),
            _ => false,
        }
    }

    /// Whether a read returned what was there before a call wrote the value.
    fn is_missed(&self, read: &Call, write: &Call, key: &Scalar, value: &Scalar) -> bool {
        if let Some(rows) = quantities::rows(read) {
            let row = quantities::inserted(write).map(|row| row.value);
            let is_there = |value| rows.iter().any(|row| row.value == value);
            return read.operation.key() == Some(key)
                && row.is_some_and(|row| !is_there(row) && Scalar::Int(row) == *value);
        }
        let wrote = CallAccesses::of(write);
        let own = wrote.wrote.iter().filter(|(of, _)| *of == key);
        if write.is_fail() || !own.clone().any(|(_, own)| *own == value) {
            return false;
        }
        // Of a list, it may have been appended several times.
        let appended = || {
            let is_sure = |call: &&Call| {
                let appends = matches!(call.operation, Operation::Append { .. });
                appends && call.is_ok() && end(call) < read.invoked.index
            };
            self.writers(key, value).into_iter().filter(is_sure).count()
        };
        let accesses = CallAccesses::of(read);
        accesses
            .reads(key)
            .any(|read| match (read.is_list, read.seen) {
                (true, _) => {
                    let times = read.whole.iter().filter(|seen| *seen == value).count();
                    times < appended().max(1) && !self.is_removed(key, value)
                }
                (false, []) => true,
                (false, [old, ..]) => {
                    let sources = self.sources(key, old);
                    let is_earlier = matches!(sources.as_slice(), [source] if {
                        let replaced = wrote.reads(key).any(|read| read.seen == [old.clone()]);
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

    /// Whether the first call returned less than the second, of something that only grows.
    fn is_older(&self, first: &Call, then: &Call, key: &Scalar, value: &Scalar) -> bool {
        if let (Some(less), Some(more)) = (quantities::count(first), quantities::count(then)) {
            let calls = self
                .index
                .object(key)
                .map_or(&[][..], |it| it.calls.as_slice());
            let falls = |call: &Call| quantities::increment(call).is_some_and(|by| by < 0);
            return Scalar::Int(more) == *value
                && less < more
                && !calls.iter().any(|call| falls(call));
        }
        let lacks = CallAccesses::of(first).reads(key).any(|read| {
            read.seen.is_empty()
                || (!read.whole.contains(value) && (read.is_list || self.is_initial(read)))
        });
        lacks && returned_value(then, key, value) && !self.is_removed(key, value)
    }

    fn is_impossible(&self, fact: &Fact, calls: &[&Call]) -> bool {
        let Some((call, others)) = calls.split_first() else {
            return false;
        };
        match (fact.fact, fact.key.as_ref(), fact.values.as_slice()) {
            (FactKind::Unwritten, Some(key), [value]) => {
                let mut writers = self.writers(key, value).into_iter();
                let writes = |call: &Call| accesses(call).contains(&Access::Wrote(key, value));
                returned_value(call, key, value)
                    && call.operation.kind() != OperationKind::Generate
                    && writers.all(|writer| writer.invoked.index > end(call))
                    && others
                        .iter()
                        .all(|failed| failed.is_fail() && writes(failed))
            }
            (FactKind::Repeated, Some(key), [value]) => self.is_repeated(calls, key, value),
            (FactKind::Repeated, Some(_), []) => {
                matches!(others, [other] if self.is_token_repeated(call, other))
            }
            (FactKind::Differ, ..) => self.differ(fact, calls),
            (FactKind::TooMuch | FactKind::TooLittle, ..) => self.is_beyond(fact, call, others),
            _ => false,
        }
    }

    /// Whether calls returned a value more often than it was written; sets, identifiers and rows of a
    /// table may have it once.
    fn is_repeated(&self, calls: &[&Call], key: &Scalar, value: &Scalar) -> bool {
        let count = |seen: &[Scalar]| seen.iter().filter(|seen| *seen == value).count();
        let is_row = |row: &TableRow| Scalar::Int(row.value) == *value;
        let mut distinct = calls.to_vec();
        distinct.sort_unstable_by_key(|call| call.invoked.index);
        distinct.dedup_by_key(|call| call.invoked.index);
        // Values that are handed out add up. Any number of reads may return a value that stays.
        let (mut handed_out, mut in_one_read) = (0_usize, 0_usize);
        for call in distinct {
            handed_out += quantities::inserted(call)
                .into_iter()
                .filter(is_row)
                .count();
            let rows = quantities::rows(call).unwrap_or_default().iter().copied();
            in_one_read = in_one_read.max(rows.filter(is_row).count());
            for read in CallAccesses::of(call).reads(key) {
                if is_consuming(call) {
                    handed_out += count(read.whole);
                } else {
                    in_one_read = in_one_read.max(count(read.whole));
                }
            }
        }
        let written = self.writers(key, value).len();
        let is_set = calls
            .iter()
            .all(|call| matches!(call.operation, Operation::Members { .. }));
        let most = if is_set { 1 } else { written.max(1) };
        handed_out.max(in_one_read) > most
    }
}

/// Whether a call returned a value of an object that it had not written itself.
fn returned_value(call: &Call, key: &Scalar, value: &Scalar) -> bool {
    let accesses = CallAccesses::of(call);
    accesses.reads(key).any(|read| read.seen.contains(value))
}

fn is_deletion(call: &Call, key: &Scalar) -> bool {
    let Operation::Custom { name, value } = &call.operation else {
        return false;
    };
    let of: Option<Scalar> = serde_json::from_value(value["key"].clone()).ok();
    name == "delete" && of.as_ref() == Some(key)
}

/// Whether a call shows that the second value came after the first: by a list, or by replacing it.
fn shows_order(by: &Call, then: &Call, key: &Scalar, (old, new): (&Scalar, &Scalar)) -> bool {
    let accesses = CallAccesses::of(by);
    accesses.reads(key).any(|read| match read.is_list {
        true => {
            let place = |value| read.whole.iter().position(|seen| seen == value);
            place(old).is_some_and(|old| place(new).is_none_or(|new| old < new))
        }
        false => std::ptr::eq(by, then) && read.seen == [old.clone()],
    })
}

/// What a node reported, or a call on a log returned.
pub(super) fn custom_answer(call: &Call) -> Option<&serde_json::Value> {
    match &call.outcome {
        Outcome::Ok(Answer::Custom(said)) => Some(said),
        _ => None,
    }
}
