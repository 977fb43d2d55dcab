//! Registers, sets and counters, as one log of updates.

use std::collections::BTreeMap;

use tribunal_results::{Answer, Operation, Outcome, Reason, Scalar};

use super::case::Millis;

#[derive(Debug, Default)]
pub(super) struct Store(BTreeMap<Scalar, Vec<(Millis, Scalar)>>);

impl Store {
    /// Performs an operation on the state at this time.
    pub(super) fn apply(&mut self, operation: &Operation, time: Millis) -> Outcome {
        let log = self.0.entry(operation.key().unwrap().clone()).or_default();
        let mut values = log.iter().filter(|it| it.0 <= time).map(|it| it.1.clone());
        let written = match operation {
            Operation::Read { .. } => return Outcome::Ok(Answer::Value(values.next_back())),
            Operation::Members { .. } => return Outcome::Ok(Answer::Values(values.collect())),
            Operation::Count { .. } => {
                let sum = values
                    .map(|it| {
                        if let Scalar::Int(amount) = it {
                            amount
                        } else {
                            0
                        }
                    })
                    .sum();
                return Outcome::Ok(Answer::Value(Some(Scalar::Int(sum))));
            }
            Operation::Cas { from, .. } if values.next_back().as_ref() != Some(from) => {
                return Outcome::Fail(Reason::new(Reason::PRECONDITION_FAILED, ""));
            }
            Operation::Write { value, .. }
            | Operation::Add { value, .. }
            | Operation::Cas { to: value, .. } => value.clone(),
            Operation::Increment { by, .. } => Scalar::Int(*by),
            other => panic!("the model does not support {other}"),
        };
        log.push((time, written));
        Outcome::Ok(Answer::Done)
    }

    pub(super) fn forget_since(&mut self, time: Millis) {
        self.0
            .values_mut()
            .for_each(|log| log.retain(|it| it.0 < time));
    }
}
