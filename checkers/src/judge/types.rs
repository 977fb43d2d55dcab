//! Detects values and keys that were written as numbers and read as strings, or vice versa.
//!
//! These are different values, so a checker reports a read of an unwritten value. The client is
//! usually at fault, not the system, so the anomaly gets a hint.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::verdict::proof::ProvenAnomaly;
use tribunal_results::{Call, History, RunRecord, Scalar, Validity, Verdict};

use super::values::{self, KeyValue};
use crate::findings::explain::{self, call_name};

/// The anomalies that consist only of a read of an unwritten value.
const UNWRITTEN_VALUE_ANOMALIES: [&str; 6] = [
    "phantom-message",
    "phantom-read",
    "phantom-value",
    "thin-air-read",
    "unexpected-element",
    "unwritten-value",
];
const ADVICE: &str = "To a checker these are different values. If the system does not store types, \
                      its client must return the type that was written.";

/// Adds a hint to each anomaly whose calls read a value or key with a different type than was
/// written.
pub(super) fn add_type_mismatch_hints(record: &RunRecord, mut verdict: Verdict) -> Verdict {
    if verdict.validity != Validity::Invalid {
        return verdict;
    }
    let written = WrittenValues::new(&record.history, &verdict.anomalies);
    for anomaly in &mut verdict.anomalies {
        let calls = anomaly.calls.iter();
        let calls: Vec<&Call> = calls.filter_map(|at| record.history.call_at(*at)).collect();
        let mismatch = calls
            .iter()
            .find_map(|call| written.describe_mistyped_read(call));
        if let Some((sentence, facts)) = mismatch {
            if UNWRITTEN_VALUE_ANOMALIES.contains(&anomaly.name.as_str()) {
                if verdict.summary == anomaly.sentence {
                    verdict.summary.clone_from(&sentence);
                }
                anomaly.edit_explanation(|explanation| *explanation = facts);
                anomaly.sentence = sentence;
            } else {
                anomaly.facts.push(format!("{sentence}."));
                anomaly.facts.push(ADVICE.to_owned());
            }
        } else if let Some(key) = calls
            .iter()
            .find_map(|call| written.describe_mistyped_key(call))
        {
            anomaly.facts.push(key);
        }
    }
    verdict
}

/// An index of the writes that may explain the reads in the anomalies. It includes writes whose key
/// or value differs from the one that was read only in type, such as 5 and "5".
struct WrittenValues<'a> {
    values: FxHashMap<KeyValue, &'a Call>,
    /// The keys in the history that differ only in type from a key that an anomaly's call touches.
    keys: FxHashSet<&'a Scalar>,
}

/// The variants of a key-value pair in which the key, the value or both are converted from number
/// to string, or from string to number.
fn retyped_variants((key, value): &KeyValue) -> impl Iterator<Item = KeyValue> {
    let (other_key, other) = (key.of_other_type(), value.of_other_type());
    let pair = |key: Option<&Scalar>, value: Option<&Scalar>| Some((key?.clone(), value?.clone()));
    let variants = [
        pair(Some(key), other.as_ref()),
        pair(other_key.as_ref(), Some(value)),
        pair(other_key.as_ref(), other.as_ref()),
    ];
    variants.into_iter().flatten()
}

impl<'a> WrittenValues<'a> {
    /// Indexes only the part of `history` that can explain the `anomalies`: the first write of each
    /// value that their calls have read, in either type, and their keys in the other type.
    fn new(history: &'a History, anomalies: &[ProvenAnomaly]) -> Self {
        let events = anomalies.iter().flat_map(|anomaly| &anomaly.calls);
        let anomaly_calls = events.filter_map(|event| history.call_at(*event));
        let mut wanted_pairs: FxHashSet<KeyValue> = FxHashSet::default();
        let mut wanted_keys: FxHashSet<Scalar> = FxHashSet::default();
        for call in anomaly_calls {
            let touched = values::touched_keys(call).into_iter();
            wanted_keys.extend(touched.filter_map(Scalar::of_other_type));
            for pair in values::read_values(call) {
                wanted_pairs.extend(retyped_variants(&pair));
                wanted_pairs.insert(pair);
            }
        }
        let mut first_writers = FxHashMap::default();
        let mut keys = FxHashSet::default();
        for call in history.calls() {
            let touched = values::touched_keys(call).into_iter();
            keys.extend(touched.filter(|key| wanted_keys.contains(*key)));
            for pair in values::written_values(call) {
                if wanted_pairs.contains(&pair) {
                    first_writers.entry(pair).or_insert(call);
                }
            }
        }
        Self {
            values: first_writers,
            keys,
        }
    }

    /// Describes a read whose key or value was written with another type, such as 5 instead of "5".
    /// Returns the anomaly's sentence and its supporting facts, or `None` if `call` is no such
    /// read.
    fn describe_mistyped_read(&self, call: &Call) -> Option<(String, Vec<String>)> {
        let read = values::read_values(call);
        let mut unwritten = read.iter().filter(|pair| !self.values.contains_key(*pair));
        let ((key, value), ((written_key, written_value), writer)) =
            unwritten.find_map(|pair| {
                let variant = retyped_variants(pair)
                    .find_map(|variant| self.values.get_key_value(&variant))?;
                Some((pair, variant))
            })?;
        let reader = call_name(call);
        let sentence = if value == written_value {
            format!(
                "{reader} found {value} in {typed_read_key}, but it was written to \
                 {typed_written_key}",
                typed_read_key = key.with_type(),
                typed_written_key = written_key.with_type(),
            )
        } else {
            format!(
                "{reader} found {typed_read_value} in {key}, but {typed_written_value} was written",
                typed_read_value = value.with_type(),
                typed_written_value = written_value.with_type(),
            )
        };
        let facts = [
            explain::describe_return(call),
            explain::describe_invoke(writer),
        ];
        let facts = facts.into_iter().map(|fact| format!("{fact}."));
        Some((sentence, facts.chain([ADVICE.to_owned()]).collect()))
    }

    /// A hint if one of the call's keys also occurs in the history with the other type.
    fn describe_mistyped_key(&self, call: &Call) -> Option<String> {
        values::touched_keys(call).into_iter().find_map(|key| {
            let other = key.of_other_type()?;
            self.keys.contains(&other).then(|| {
                format!(
                    "The history has both {typed_key} and {typed_other_key} as keys: they differ \
                     in type, so they are different objects.",
                    typed_key = key.with_type(),
                    typed_other_key = other.with_type(),
                )
            })
        })
    }
}
