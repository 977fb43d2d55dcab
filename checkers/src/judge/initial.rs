//! The initial state of objects, before the history began.
//!
//! Checkers receive the initial state as operations of the pseudo-process [`Call::BEFORE`], which
//! complete before all other operations. Checkers that respect real time need no special handling
//! for them. Checkers that ignore real time do: see [`crate::history::normal`] and
//! [`crate::consistency::order`].

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;
use tribunal_results::{
    Answer, Call, History, InitialContent, InitialState, MicroOp, Operation, Outcome,
    ReadObservation, RunRecord, Scalar, Validity, Verdict,
};

use super::documents::SpecialRegisters;
use super::values::written_values;
use super::verify::{Access, list_accesses};
use crate::history::normal::ObjectKind;

/// Checkers that depend on the contents of objects but do not support an initial state.
const CHECKERS_WITHOUT_INITIAL_STATE: [&str; 3] = ["bank", "cache", "monotonic"];
/// The anomaly names for a read of a value that was never written.
const UNWRITTEN_VALUE_ANOMALIES: [&str; 3] = ["phantom-read", "phantom-value", "thin-air-read"];
/// The maximum number of keys for which a hint suggests individual initial values.
const SUGGESTED_MAX: usize = 16;

pub(super) fn ignores_initial_state(checker: &str) -> bool {
    CHECKERS_WITHOUT_INITIAL_STATE.contains(&checker)
}

pub(super) fn unsupported_verdict(checker: &str) -> Verdict {
    let text = match checker {
        "bank" => {
            "this checker does not support `initial`: set the total of the accounts with `bank_total`"
        }
        _ => {
            "this checker does not support `initial` (the contents of objects before the history began)"
        }
    };
    Verdict::unknown(checker, "unsupported", text)
}

/// Returns the record with the assumed initial state prepended as operations.
pub fn with_initial(record: &RunRecord) -> RunRecord {
    let mut prepared = record.clone();
    let registers = SpecialRegisters::from_history(&record.history);
    if !registers.is_empty() {
        prepared.history = record
            .history
            .map_calls(|call| registers.rewrite_reads(call));
    }
    let initial = prepared.assume.initial.take();
    let mut setup = initial.as_ref().map_or_else(Vec::new, |state| {
        initial_operations(&prepared.history, state)
    });
    let is_absent = |key: &Scalar| initial.as_ref().is_none_or(|state| state.of(key).is_none());
    // If the history writes nil to a register and declares no initial value for it, the register
    // starts with the value nil.
    setup.extend(registers.nullable.into_iter().filter(is_absent).map(|key| {
        let value = Scalar::null();
        Operation::Write { key, value }
    }));
    if !setup.is_empty() {
        prepared.history = prepared.history.preceded_by(setup);
    }
    prepared
}

/// The operations that put the objects of a history into the initial state.
fn initial_operations(history: &History, initial: &InitialState) -> Vec<Operation> {
    let mut objects: BTreeSet<(ObjectKind, &Scalar)> = BTreeSet::new();
    // Collect the keys whose data type the history does not reveal, because they were only ever
    // read as empty. Their type is taken from their initial content instead.
    let mut untyped: BTreeSet<&Scalar> = BTreeSet::new();
    for call in history.calls() {
        if let (Some(family), Some(key)) =
            (ObjectKind::of(call.operation.kind()), call.operation.key())
        {
            objects.insert((family, key));
        }
        for micro in transaction_steps(call) {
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
                    untyped.insert(micro.key());
                }
            }
        }
    }
    for key in untyped {
        let known = [ObjectKind::Register, ObjectKind::List];
        if !known.iter().any(|family| objects.contains(&(*family, key))) {
            objects.insert(match initial.of(key) {
                Some(InitialContent::Elements(_)) => (ObjectKind::List, key),
                _ => (ObjectKind::Register, key),
            });
        }
    }
    let all = objects.into_iter();
    all.flat_map(|(family, key)| setup_operations(family, key, initial.of(key)))
        .collect()
}

/// The steps of a transaction, with their results if these are known.
fn transaction_steps(call: &Call) -> &[MicroOp] {
    match (&call.operation, &call.outcome) {
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => micros,
        (Operation::Txn { micros }, _) => micros,
        _ => &[],
    }
}

/// The operations that give an object this content; none if the content does not fit its type.
fn setup_operations(
    family: ObjectKind,
    key: &Scalar,
    content: Option<&InitialContent>,
) -> Vec<Operation> {
    let key = || key.clone();
    let (value, elements) = match content {
        Some(InitialContent::Value(value)) => (Some(value), &[][..]),
        Some(InitialContent::Elements(elements)) => (None, elements.as_slice()),
        None => (None, &[][..]),
    };
    let insert: fn(Scalar, Scalar) -> Operation = match (family, value) {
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
    elements.map(|element| insert(key(), element)).collect()
}

/// Adds a hint to an invalid verdict if some initial state would make the history valid.
pub(super) fn suggest_initial_state(
    record: &RunRecord,
    mut verdict: Verdict,
    judge: impl Fn(&RunRecord) -> Verdict,
) -> Verdict {
    // A run starts with empty objects, so an undeclared initial state is a plausible cause only if
    // every anomaly is a read of a value that was never written. Only then is a second check
    // worthwhile.
    let is_unwritten = |name: &str| UNWRITTEN_VALUE_ANOMALIES.contains(&name);
    if verdict.anomalies.is_empty() || record.is_run && !verdict.names().all(is_unwritten) {
        return verdict;
    }
    let mut candidates: Vec<InitialState> =
        infer_initial_state(&record.history).into_iter().collect();
    // Also try 0 as the initial value. Inference can miss it: if a read of the initial 0 overlaps a
    // write of 0, the read seems to be explained by that write.
    if may_start_at_zero(&record.history) {
        candidates.push(InitialState::All(InitialContent::Value(Scalar::Int(0))));
        candidates.dedup();
    }
    // Suggest a state only if the history is actually valid with it.
    let explains = |initial: &InitialState| {
        let mut assuming = record.clone();
        assuming.assume.initial = Some(initial.clone());
        judge(&with_initial(&assuming)).validity == Validity::Valid
    };
    // The hint quotes the state as an argument of `--assume`, which parses a map as one value per
    // key. So suggest a state only if parsing its text yields the same state again.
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
        "The history is valid if that value existed before it began. Use \
         --assume {quote}initial={text}{quote} to declare this initial state."
    );
    if let Some(first) = verdict.anomalies.first_mut() {
        first.facts.push(fact);
    }
    verdict
}

/// Whether some register was read as 0, and none was read as absent.
fn may_start_at_zero(history: &History) -> bool {
    let mut is_zero_read = false;
    for access in history.calls().iter().flat_map(list_accesses) {
        match access {
            Access::Read(_, None) => return false,
            Access::Read(_, Some(value)) => is_zero_read |= *value == Scalar::Int(0),
            _ => {}
        }
    }
    is_zero_read
}

/// Infers an initial state from the values that were read before any write of them was invoked.
/// `None` if there are no such reads, or they disagree.
fn infer_initial_state<'h>(history: &'h History) -> Option<InitialState> {
    let mut first_writes: FxHashMap<(Scalar, Scalar), u64> = FxHashMap::default();
    for call in history.calls().iter().filter(|call| !call.is_fail()) {
        for written in written_values(call) {
            first_writes.entry(written).or_insert(call.invoked.index);
        }
    }
    let mut contents: FxHashMap<&Scalar, InitialContent> = FxHashMap::default();
    let mut record_read_at =
        |end: u64, key: &'h Scalar, value: Option<&Scalar>, list: &[Scalar]| {
            let is_written = |value: &Scalar| {
                let first = first_writes.get(&(key.clone(), value.clone()));
                first.is_some_and(|first| *first < end)
            };
            let is_new = |value: &&Scalar| !is_written(value);
            // Ignore a value that was written with another type, such as 5 and "5". That is a type
            // mismatch, not initial content.
            let mut seen = value.into_iter().chain(list).filter(is_new);
            if seen.any(|value| value.of_other_type().is_some_and(|it| is_written(&it))) {
                return false;
            }
            // Initial elements of a list precede all appended ones.
            let elements: Vec<Scalar> = list.iter().take_while(is_new).cloned().collect();
            let content = match value.filter(is_new) {
                Some(value) => InitialContent::Value(value.clone()),
                None if elements.is_empty() => return true,
                None => InitialContent::Elements(elements),
            };
            let first = contents.entry(key).or_insert_with(|| content.clone());
            *first == content
        };
    for call in history.calls().iter().filter(|call| call.is_ok()) {
        let end = call.returned().unwrap_or(u64::MAX);
        let mut record_read =
            |key, value: Option<&Scalar>, list: &[Scalar]| record_read_at(end, key, value, list);
        let is_consistent = match (&call.operation, &call.outcome) {
            (Operation::Read { key }, Outcome::Ok(Answer::Value(seen))) => {
                record_read(key, seen.as_ref(), &[])
            }
            (Operation::Cas { key, from, .. }, _) => record_read(key, Some(from), &[]),
            (Operation::Elements { key }, Outcome::Ok(Answer::Values(seen))) => {
                record_read(key, None, seen)
            }
            _ => transaction_steps(call).iter().all(|micro| match micro {
                MicroOp::Read {
                    key,
                    seen: ReadObservation::Value(value),
                } => record_read(key, Some(value), &[]),
                MicroOp::Read {
                    key,
                    seen: ReadObservation::List(list),
                } => record_read(key, None, list),
                _ => true,
            }),
        };
        if !is_consistent {
            return None;
        }
    }
    let first = contents.values().next()?.clone();
    if contents.values().all(|other| *other == first) {
        return Some(InitialState::All(first));
    }
    let keys = contents
        .into_iter()
        .map(|(key, content)| (key.to_string(), content));
    let keys: BTreeMap<String, InitialContent> = keys.collect();
    (keys.len() <= SUGGESTED_MAX).then_some(InitialState::Each(keys))
}
