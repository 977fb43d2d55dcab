//! Numbers that come back as texts, and texts as numbers.
//!
//! They are different values, so a checker says that nobody wrote what was read. Most often the
//! client is wrong, not the system: the anomaly says so.

use rustc_hash::{FxHashMap, FxHashSet};
use tribunal_results::{Anomaly, Call, History, RunRecord, Scalar, Validity, Verdict};

use super::values::{self, Held};
use crate::findings::explain::{self, name};

/// The anomalies that are nothing but a value that nobody brought.
const UNWRITTEN: [&str; 6] = [
    "phantom-message",
    "phantom-read",
    "phantom-value",
    "thin-air-read",
    "unexpected-element",
    "unwritten-value",
];
const ADVICE: &str = "To a checker these are different. If the system keeps no types, its client has \
                      to return the type that was written.";

/// The verdict; anomalies whose calls found a value or a key of another type than was written say so.
pub(super) fn noted(record: &RunRecord, mut verdict: Verdict) -> Verdict {
    if verdict.validity != Validity::Invalid {
        return verdict;
    }
    let written = Written::of(&record.history, &verdict.anomalies);
    for anomaly in &mut verdict.anomalies {
        let calls = anomaly.calls.iter();
        let calls: Vec<&Call> = calls.filter_map(|at| record.history.call_at(*at)).collect();
        let found = calls.iter().find_map(|call| written.mistyped(call));
        if let Some((sentence, facts)) = found {
            if UNWRITTEN.contains(&anomaly.name.as_str()) {
                if verdict.summary == anomaly.sentence {
                    verdict.summary.clone_from(&sentence);
                }
                let label_lines = usize::from(anomaly.is_unconfirmed());
                anomaly.facts.truncate(label_lines);
                anomaly.facts.extend(facts);
                anomaly.sentence = sentence;
            } else {
                anomaly.facts.push(format!("{sentence}."));
                anomaly.facts.push(ADVICE.to_owned());
            }
        } else if let Some(key) = calls.iter().find_map(|call| written.other_key(call)) {
            anomaly.facts.push(key);
        }
    }
    verdict
}

/// What was written of all that the calls of anomalies found, or that looks the same.
struct Written<'a> {
    values: FxHashMap<Held, &'a Call>,
    /// Keys that look like those of these calls and are of the other type.
    keys: FxHashSet<&'a Scalar>,
}

/// The same with the types of key and value changed, in all ways.
fn alike((key, value): &Held) -> impl Iterator<Item = Held> {
    let (other_key, other) = (key.of_other_type(), value.of_other_type());
    let pair = |key: Option<&Scalar>, value: Option<&Scalar>| Some((key?.clone(), value?.clone()));
    let all = [
        pair(Some(key), other.as_ref()),
        pair(other_key.as_ref(), Some(value)),
        pair(other_key.as_ref(), other.as_ref()),
    ];
    all.into_iter().flatten()
}

impl<'a> Written<'a> {
    fn of(history: &'a History, anomalies: &[Anomaly]) -> Self {
        let events = anomalies.iter().flat_map(|anomaly| &anomaly.calls);
        let calls = events.filter_map(|event| history.call_at(*event));
        let mut wanted: FxHashSet<Held> = FxHashSet::default();
        let mut wanted_keys: FxHashSet<Scalar> = FxHashSet::default();
        for call in calls {
            wanted_keys.extend(
                values::keys(call)
                    .into_iter()
                    .filter_map(Scalar::of_other_type),
            );
            for held in values::found(call) {
                wanted.extend(alike(&held));
                wanted.insert(held);
            }
        }
        let mut written = Self {
            values: FxHashMap::default(),
            keys: FxHashSet::default(),
        };
        for call in history.calls() {
            let keys = values::keys(call).into_iter();
            written
                .keys
                .extend(keys.filter(|key| wanted_keys.contains(*key)));
            for held in values::brought(call) {
                if wanted.contains(&held) {
                    written.values.entry(held).or_insert(call);
                }
            }
        }
        written
    }

    /// That a call found what was written with another type: a sentence, and facts.
    fn mistyped(&self, call: &Call) -> Option<(String, Vec<String>)> {
        let found = values::found(call);
        let mut unwritten = found.iter().filter(|held| !self.values.contains_key(*held));
        let ((key, value), ((right_key, right), writer)) = unwritten.find_map(|held| {
            let meant = alike(held).find_map(|meant| self.values.get_key_value(&meant))?;
            Some((held, meant))
        })?;
        let reader = name(call);
        let sentence = if value == right {
            format!(
                "{reader} found {value} in {}, but it was written to {}",
                key.with_type(),
                right_key.with_type()
            )
        } else {
            format!(
                "{reader} found {} in {key}, but {} was written",
                value.with_type(),
                right.with_type()
            )
        };
        let facts = [explain::returned(call), explain::invoked(writer)];
        let facts = facts.into_iter().map(|fact| format!("{fact}."));
        Some((sentence, facts.chain([ADVICE.to_owned()]).collect()))
    }

    /// That a key of the call is elsewhere one of the other type.
    fn other_key(&self, call: &Call) -> Option<String> {
        values::keys(call).into_iter().find_map(|key| {
            let other = key.of_other_type()?;
            self.keys.contains(&other).then(|| {
                format!(
                    "The history has both {} and {} as keys: they are different objects.",
                    key.with_type(),
                    other.with_type()
                )
            })
        })
    }
}
