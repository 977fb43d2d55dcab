//! Extracts the values that a call writes and reads, and the keys that it touches.

use tribunal_results::{Answer, Call, MicroOp, Operation, Outcome, Scalar};

use super::verify::{Access, list_accesses};
use crate::collections::log;

/// A key and a value.
pub(super) type KeyValue = (Scalar, Scalar);

/// The values that a call tries to write, whether or not it took effect.
pub(super) fn written_values(call: &Call) -> Vec<KeyValue> {
    let wrote = list_accesses(call)
        .into_iter()
        .filter_map(|access| match access {
            Access::Wrote(key, value) => Some((key.clone(), value.clone())),
            _ => None,
        });
    let guarded = match &call.operation {
        Operation::GuardedWrite { key, value, .. } => Some((key.clone(), value.clone())),
        _ => log::sent_message(call),
    };
    wrote.chain(guarded).collect()
}

pub(super) fn read_values(call: &Call) -> Vec<KeyValue> {
    let seen = list_accesses(call)
        .into_iter()
        .flat_map(|access| match access {
            Access::Read(key, Some(value)) => vec![(key.clone(), value.clone())],
            Access::ReadList(key, list) => list
                .iter()
                .map(|value| (key.clone(), value.clone()))
                .collect(),
            _ => Vec::new(),
        });
    match (&call.operation, &call.outcome) {
        (
            Operation::Contains { key, value } | Operation::Remove { key, value },
            Outcome::Ok(Answer::Flag(true)),
        ) => vec![(key.clone(), value.clone())],
        (Operation::Generate { .. }, _) => Vec::new(),
        (Operation::Custom { .. }, Outcome::Ok(_)) => log::polled_messages(call),
        _ => seen.collect(),
    }
}

/// The single value that a call has returned, if any.
pub(super) const fn read_scalar(call: &Call) -> Option<&Scalar> {
    match &call.outcome {
        Outcome::Ok(Answer::Value(value)) => value.as_ref(),
        _ => None,
    }
}

/// The keys that a call touches, including bank accounts.
pub(super) fn touched_keys(call: &Call) -> Vec<&Scalar> {
    let mut keys: Vec<&Scalar> = call.operation.key().into_iter().collect();
    match &call.operation {
        Operation::Txn { micros } => keys.extend(micros.iter().map(MicroOp::key)),
        Operation::Transfer { from, to, .. } => keys.extend([from, to]),
        _ => {}
    }
    if let Outcome::Ok(Answer::Balances(accounts)) = &call.outcome {
        keys.extend(accounts.iter().map(|(account, _)| account));
    }
    keys
}
