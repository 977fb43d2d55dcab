//! Damages copies of a history, as a defective system might. A rule that accepts all of them may
//! check nothing, for example because it misspells the name of an operation.
//!
//! Most damages keep the fields and types of results, so that rules can still read them.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};

/// Larger than most limits that a rule checks.
const NUMBER_OFFSET: i64 = 1_000_003;

/// A change to all calls of one operation.
#[derive(Clone, Copy)]
enum CallDamage {
    /// Changes every value within a result.
    Values(fn(&mut Json)),
    /// Every successful call returns the result of the first.
    Stale,
    /// Every successful call happens twice.
    Duplicate,
    /// Every call succeeds.
    Succeed,
    /// Every call is refused.
    Refuse,
}

/// The damages that most rules notice come first.
const DAMAGES: [CallDamage; 13] = [
    CallDamage::Values(|value| value.as_array_mut().into_iter().for_each(Vec::clear)),
    CallDamage::Values(duplicate_element),
    CallDamage::Values(change_string),
    CallDamage::Values(|value| shift_number(value, NUMBER_OFFSET)),
    CallDamage::Values(|value| shift_number(value, -NUMBER_OFFSET)),
    CallDamage::Values(flip_boolean),
    CallDamage::Duplicate,
    CallDamage::Succeed,
    CallDamage::Stale,
    CallDamage::Refuse,
    CallDamage::Values(|value| {
        value
            .as_array_mut()
            .into_iter()
            .for_each(|items| items.reverse())
    }),
    CallDamage::Values(fill_empty),
    CallDamage::Values(erase_scalar),
];

/// Yields damaged copies of calls in the form that rules receive.
pub(super) fn damage_copies(calls: &[Json]) -> impl Iterator<Item = Vec<Json>> {
    // Most rules examine the final operations, which come last.
    let mut seen = BTreeSet::new();
    let successes = calls.iter().rev().filter(|call| call["outcome"] == "ok");
    let names = successes.filter_map(|call| call["name"].as_str());
    let names: Vec<&str> = names.filter(|name| seen.insert(*name)).collect();
    DAMAGES
        .into_iter()
        .flat_map(move |damage| {
            names
                .clone()
                .into_iter()
                .map(move |name| damage.apply(calls, name))
        })
        .filter(move |copy| copy != calls)
}

impl CallDamage {
    fn apply(self, calls: &[Json], name: &str) -> Vec<Json> {
        let is_success = |call: &Json| call["name"] == name && call["outcome"] == "ok";
        let first = calls.iter().find(|call| is_success(call));
        let first_result = first.map_or(&Json::Null, |call| &call["result"]);
        let mut copy = Vec::with_capacity(calls.len());
        for mut call in calls.iter().cloned() {
            match (self, is_success(&call)) {
                (Self::Values(change), true) => change_values(&mut call["result"], change),
                (Self::Stale, true) => call["result"] = first_result.clone(),
                (Self::Duplicate, true) => {
                    copy.push(call.clone());
                    // The index of a completion is no other call's id.
                    call["id"] = call["end"].clone();
                }
                (Self::Succeed, false) if call["name"] == name && !call["end"].is_null() => {
                    (call["outcome"], call["result"]) = (json!("ok"), first_result.clone());
                }
                (Self::Refuse, true) => call["outcome"] = json!("refused"),
                _ => {}
            }
            copy.push(call);
        }
        copy
    }
}

fn change_values(value: &mut Json, change: fn(&mut Json)) {
    let change_within = |inner: &mut Json| change_values(inner, change);
    match value {
        Json::Array(items) => items.iter_mut().for_each(change_within),
        Json::Object(fields) => fields.values_mut().for_each(change_within),
        _ => {}
    }
    change(value);
}

fn duplicate_element(value: &mut Json) {
    if let Json::Array(items) = value {
        items.extend(items.first().cloned());
    }
}

fn change_string(value: &mut Json) {
    if let Json::String(text) = value {
        text.push('9');
    }
}

fn shift_number(value: &mut Json, offset: i64) {
    if let Some(integer) = value.as_i64() {
        *value = integer.saturating_add(offset).into();
    } else if let Some(double) = value.as_f64() {
        *value = (double + offset as f64).into();
    }
}

fn flip_boolean(value: &mut Json) {
    if let Json::Bool(flag) = value {
        *flag = !*flag;
    }
}

fn fill_empty(value: &mut Json) {
    match value {
        Json::Null => *value = json!("damaged"),
        Json::Array(items) if items.is_empty() => items.push(json!("damaged")),
        _ => {}
    }
}

fn erase_scalar(value: &mut Json) {
    if value.is_string() || value.is_number() {
        *value = Json::Null;
    }
}
