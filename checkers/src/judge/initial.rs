//! What objects held before the history began.
//!
//! It is told to checkers as operations that took effect before all others, by
//! [`Call::BEFORE`]. Checkers that go by real time need no more. Those that don't take them for
//! what was there at first: see [`crate::history::normal`] and [`crate::consistency::order`].

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;
use tribunal_results::{
    Answer, Call, History, InitialContent, InitialState, MicroOp, Operation, Outcome,
    ReadObservation, RunRecord, Scalar, Validity, Verdict,
};

use super::documents::SpecialRegisters;
use super::values::brought;
use super::verify::{Access, accesses};
use crate::history::normal::ObjectKind;

/// Checkers that judge what objects hold, and have no use for what they held before.
const UNHEEDED: [&str; 3] = ["bank", "cache", "monotonic"];
/// What a read is called that returned what nobody wrote.
const UNWRITTEN: [&str; 3] = ["phantom-read", "phantom-value", "thin-air-read"];
/// For how many keys different values are suggested.
const SUGGESTED_MAX: usize = 16;

/// Whether a checker cannot be told.
pub(super) fn is_unheeded(checker: &str) -> bool {
    UNHEEDED.contains(&checker)
}

pub(super) fn unsupported(checker: &str) -> Verdict {
    let text = match checker {
        "bank" => {
            "this checker does not take `initial`: `bank_total` says what the accounts are worth"
        }
        _ => "this checker does not take `initial`, what objects held before the history began",
    };
    Verdict::unknown(checker, "unsupported", text)
}

/// The record with what is assumed of the beginning as its first operations.
pub fn with_initial(record: &RunRecord) -> RunRecord {
    let mut whole = record.clone();
    let registers = SpecialRegisters::of(&record.history);
    if !registers.is_empty() {
        whole.history = record
            .history
            .map_calls(|call| registers.rewrite_reads(call));
    }
    let initial = whole.assume.initial.take();
    let mut first = initial
        .as_ref()
        .map_or_else(Vec::new, |it| operations(&whole.history, it));
    let is_absent = |key: &Scalar| initial.as_ref().is_none_or(|it| it.of(key).is_none());
    first.extend(registers.nullable.into_iter().filter(is_absent).map(|key| {
        let value = Scalar::null();
        Operation::Write { key, value }
    }));
    if !first.is_empty() {
        whole.history = whole.history.preceded_by(first);
    }
    whole
}

/// What makes the objects of a history hold that.
fn operations(history: &History, initial: &InitialState) -> Vec<Operation> {
    let mut objects: BTreeSet<(ObjectKind, &Scalar)> = BTreeSet::new();
    // Objects that were only ever found empty are what can hold it.
    let mut bare: BTreeSet<&Scalar> = BTreeSet::new();
    for call in history.calls() {
        if let (Some(family), Some(key)) =
            (ObjectKind::of(call.operation.kind()), call.operation.key())
        {
            objects.insert((family, key));
        }
        for micro in steps(call) {
            match micro {
                MicroOp::Append { .. }
                | MicroOp::Read {
                    seen: ReadObservation::List(_),
                    ..
                } => {
                    objects.insert((ObjectKind::List, micro.key()));
                }
                MicroOp::Write { .. }
                | MicroOp::Read {
                    seen: ReadObservation::Value(_),
                    ..
                } => {
                    objects.insert((ObjectKind::Register, micro.key()));
                }
                MicroOp::Read { .. } => {
                    bare.insert(micro.key());
                }
            }
        }
    }
    for key in bare {
        let known = [ObjectKind::Register, ObjectKind::List];
        if !known.iter().any(|family| objects.contains(&(*family, key))) {
            objects.insert(match initial.of(key) {
                Some(InitialContent::Elements(_)) => (ObjectKind::List, key),
                _ => (ObjectKind::Register, key),
            });
        }
    }
    let all = objects.into_iter();
    all.flat_map(|(family, key)| fill(family, key, initial.of(key)))
        .collect()
}

/// The steps of a transaction, with what they saw if that is known.
fn steps(call: &Call) -> &[MicroOp] {
    match (&call.operation, &call.outcome) {
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => micros,
        (Operation::Txn { micros }, _) => micros,
        _ => &[],
    }
}

/// The operations after which an object holds that, if it can.
fn fill(family: ObjectKind, key: &Scalar, held: Option<&InitialContent>) -> Vec<Operation> {
    let key = || key.clone();
    let (value, elements) = match held {
        Some(InitialContent::Value(value)) => (Some(value), &[][..]),
        Some(InitialContent::Elements(elements)) => (None, elements.as_slice()),
        None => (None, &[][..]),
    };
    let put: fn(Scalar, Scalar) -> Operation = match (family, value) {
        (ObjectKind::Register, Some(value)) => {
            let value = value.clone();
            return vec![Operation::Write { key: key(), value }];
        }
        (ObjectKind::Counter, Some(Scalar::Int(by))) => {
            return vec![Operation::Increment {
                key: key(),
                by: *by,
            }];
        }
        (ObjectKind::List, _) => |key, value| Operation::Append { key, value },
        (ObjectKind::Set, _) => |key, value| Operation::Add { key, value },
        (ObjectKind::Queue, _) => |key, value| Operation::Enqueue { key, value },
        (ObjectKind::Stack, _) => |key, value| Operation::Push { key, value },
        _ => return Vec::new(),
    };
    let elements = elements.iter().cloned();
    elements.map(|element| put(key(), element)).collect()
}

/// Adds a hint to an invalid verdict if some initial state would make the history valid.
pub(super) fn suggest_initial_state(
    record: &RunRecord,
    mut verdict: Verdict,
    judge: impl Fn(&RunRecord) -> Verdict,
) -> Verdict {
    // A run begins with empty objects, so a second check is only worth its time with a clear sign.
    let is_unwritten = |name: &str| UNWRITTEN.contains(&name);
    if verdict.anomalies.is_empty() || record.is_run && !verdict.names().all(is_unwritten) {
        return verdict;
    }
    let mut candidates: Vec<InitialState> = unwritten(&record.history).into_iter().collect();
    // A read of the initial 0 may overlap a write of 0, and only a later read reveals it.
    if may_start_at_zero(&record.history) {
        candidates.push(InitialState::All(InitialContent::Value(Scalar::Int(0))));
        candidates.dedup();
    }
    let explains = |initial: &InitialState| {
        let mut assuming = record.clone();
        assuming.assume.initial = Some(initial.clone());
        judge(&with_initial(&assuming)).validity == Validity::Valid
    };
    // `--assume` takes a map for the values of keys, so it cannot give a document.
    let as_argument = |initial: &InitialState| {
        let text = serde_json::to_string(initial).ok()?;
        (serde_json::from_str::<InitialState>(&text).ok()? == *initial).then_some(text)
    };
    let mut candidates = candidates.into_iter().filter(explains);
    let Some(text) = candidates.find_map(|initial| as_argument(&initial)) else {
        return verdict;
    };
    let quote = if text.contains(['"', '[', '{']) {
        "'"
    } else {
        ""
    };
    let fact = format!(
        "If that was there before the history began, everything is explained: \
         --assume {quote}initial={text}{quote} says so."
    );
    if let Some(first) = verdict.anomalies.first_mut() {
        first.facts.push(fact);
    }
    verdict
}

/// Whether some register was found to hold 0, and none was found absent.
fn may_start_at_zero(history: &History) -> bool {
    let mut is_zero_read = false;
    for access in history.calls().iter().flat_map(accesses) {
        match access {
            Access::Read(_, None) => return false,
            Access::Read(_, Some(value)) => is_zero_read |= *value == Scalar::Int(0),
            _ => {}
        }
    }
    is_zero_read
}

/// What was read of registers and lists before anybody began to write it there: one value for all, or
/// by key.
fn unwritten<'h>(history: &'h History) -> Option<InitialState> {
    let mut first_writes: FxHashMap<(Scalar, Scalar), u64> = FxHashMap::default();
    for call in history.calls().iter().filter(|call| !call.is_fail()) {
        for written in brought(call) {
            first_writes.entry(written).or_insert(call.invoked.index);
        }
    }
    let mut held: FxHashMap<&Scalar, InitialContent> = FxHashMap::default();
    let mut found_at = |end: u64, key: &'h Scalar, value: Option<&Scalar>, list: &[Scalar]| {
        let is_written = |value: &Scalar| {
            let first = first_writes.get(&(key.clone(), value.clone()));
            first.is_some_and(|first| *first < end)
        };
        let is_new = |value: &&Scalar| !is_written(value);
        // It was written, and came back with another type.
        let mut seen = value.into_iter().chain(list).filter(is_new);
        if seen.any(|value| value.of_other_type().is_some_and(|it| is_written(&it))) {
            return false;
        }
        let elements: Vec<Scalar> = list.iter().take_while(is_new).cloned().collect();
        let holds = match value.filter(is_new) {
            Some(value) => InitialContent::Value(value.clone()),
            None if elements.is_empty() => return true,
            None => InitialContent::Elements(elements),
        };
        let first = held.entry(key).or_insert_with(|| holds.clone());
        *first == holds
    };
    for call in history.calls().iter().filter(|call| call.is_ok()) {
        let end = call.returned().unwrap_or(u64::MAX);
        let mut found =
            |key, value: Option<&Scalar>, list: &[Scalar]| found_at(end, key, value, list);
        let is_one = match (&call.operation, &call.outcome) {
            (Operation::Read { key }, Outcome::Ok(Answer::Value(seen))) => {
                found(key, seen.as_ref(), &[])
            }
            (Operation::Cas { key, from, .. }, _) => found(key, Some(from), &[]),
            (Operation::Elements { key }, Outcome::Ok(Answer::Values(seen))) => {
                found(key, None, seen)
            }
            _ => steps(call).iter().all(|micro| match micro {
                MicroOp::Read {
                    key,
                    seen: ReadObservation::Value(value),
                } => found(key, Some(value), &[]),
                MicroOp::Read {
                    key,
                    seen: ReadObservation::List(list),
                } => found(key, None, list),
                _ => true,
            }),
        };
        if !is_one {
            return None;
        }
    }
    let first = held.values().next()?.clone();
    if held.values().all(|other| *other == first) {
        return Some(InitialState::All(first));
    }
    let keys = held.into_iter().map(|(key, held)| (key.to_string(), held));
    let keys: BTreeMap<String, InitialContent> = keys.collect();
    (keys.len() <= SUGGESTED_MAX).then_some(InitialState::Each(keys))
}
