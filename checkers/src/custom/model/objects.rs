//! Partitions a history by the declared key. Linearizability is local (Herlihy & Wing 1990), so each
//! part can be judged alone.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashMap;
use tribunal_results::{Call, History, Operation, Scalar};

use crate::custom::calls::{CustomSpec, Ending, arguments_of, find_unsuccessful};
use crate::custom::program::ProgramError;

/// The calls on one key, in the order of their invocations.
pub(super) struct ModelObject<'h> {
    /// `None` if the history is not partitioned.
    pub(super) key: Option<Scalar>,
    pub(super) calls: Vec<&'h Call>,
}

impl ModelObject<'_> {
    pub(super) fn name(&self) -> String {
        let key = self.key.as_ref();
        key.map_or_else(|| "the history".to_owned(), |key| format!("key {key}"))
    }
}

pub(super) fn is_read_only(operation: &Operation, spec: &CustomSpec) -> bool {
    !operation.kind().mutates() || spec.read_only.contains(operation.name())
}

/// Returns the objects, the smallest first, so that most are decided if the budget runs out.
pub(super) fn partition<'h>(
    history: &'h History,
    spec: &CustomSpec,
) -> Result<Vec<ModelObject<'h>>, ProgramError> {
    let unsuccessful = find_unsuccessful(history, spec);
    let calls = history
        .calls()
        .iter()
        .filter(|call| match Ending::of(call) {
            Ending::Ok(_) => true,
            // An operation that is always refused most likely has a wrong request, such as a wrong
            // path. That makes the run insufficient, and must not look like a violation.
            Ending::Refused(_) => !unsuccessful.contains_key(call.operation.name()),
            Ending::Failed => false,
            Ending::Unknown => !is_read_only(&call.operation, spec),
        });
    let Some(key) = &spec.key else {
        let (key, calls) = (None, calls.collect());
        return Ok(vec![ModelObject { key, calls }]);
    };
    let mut by_key: BTreeMap<Scalar, Vec<&Call>> = BTreeMap::new();
    let (mut created, mut uncertain_creations) = (BTreeSet::new(), Vec::<&Call>::new());
    // The objects that successful creations with the same arguments returned.
    let mut results: FxHashMap<&Operation, BTreeSet<Scalar>> = FxHashMap::default();
    for call in calls {
        let name = call.operation.name();
        if let Some(value) = arguments_of(&call.operation).get(key) {
            let calls = by_key.entry(Scalar::from_json(value)).or_default();
            calls.push(call);
            continue;
        }
        match Ending::of(call) {
            // A final read across all keys is for the rules, as is an operation on no object.
            _ if spec.finals.contains(name) || spec.keyless.contains(name) => {}
            Ending::Ok(result) => {
                let value = match spec.key_pointers.get(name) {
                    Some(pointer) => result.pointer(pointer),
                    None => result.get(key),
                };
                let value = Scalar::from_json(value.ok_or_else(|| missing_key(call, key))?);
                created.insert(value.clone());
                results
                    .entry(&call.operation)
                    .or_default()
                    .insert(value.clone());
                by_key.entry(value).or_default().push(call);
            }
            Ending::Unknown => uncertain_creations.push(call),
            Ending::Refused(_) | Ending::Failed => {}
        }
    }
    let to_object = |(key, mut calls): (Scalar, Vec<&'h Call>)| {
        // Any indeterminate creation may have created an object that no successful one returned.
        // It may also be the first attempt of an idempotent creation that was repeated.
        let is_repeated = |call: &Call| {
            let keys = results.get(&call.operation);
            keys.is_some_and(|keys| keys.len() == 1 && keys.contains(&key))
        };
        let uncertain = uncertain_creations.iter();
        calls.extend(uncertain.filter(|call| !created.contains(&key) || is_repeated(call)));
        calls.sort_by_key(|call| call.invoked.index);
        let key = Some(key);
        ModelObject { key, calls }
    };
    let mut objects: Vec<ModelObject<'h>> = by_key.into_iter().map(to_object).collect();
    objects.sort_by_key(|object| object.calls.len());
    Ok(objects)
}

fn missing_key(call: &Call, key: &str) -> ProgramError {
    ProgramError(format!(
        "the key `{key}` is in neither the arguments nor the result of {call}"
    ))
}
