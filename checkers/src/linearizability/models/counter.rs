//! The sequential model of a counter. The search treats increments by the same amount as
//! interchangeable.

use tribunal_results::{Answer, Call, Operation, Outcome, Scalar};

use super::{CallGroup, DataType, ModelledObject};
use crate::linearizability::model::{CallStep, Model};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CounterStep {
    Add(i64),
    Count(i64),
}

pub(crate) struct CounterModel;

impl Model for CounterModel {
    // The sum of all 64-bit numbers in a history never exceeds 128 bits.
    type State = i128;
    type Step = CounterStep;

    fn initial(&self) -> i128 {
        0
    }

    fn apply(&self, state: &i128, step: &CounterStep) -> Option<i128> {
        match *step {
            CounterStep::Add(by) => Some(state + i128::from(by)),
            CounterStep::Count(seen) => (*state == i128::from(seen)).then_some(*state),
        }
    }

    fn observes(&self, step: &CounterStep) -> bool {
        matches!(step, CounterStep::Count(_) | CounterStep::Add(0))
    }
}

impl DataType for CounterModel {
    fn is_evidence(&self, step: &CounterStep) -> bool {
        matches!(step, CounterStep::Count(_))
    }
}

const fn to_counter_step(call: &Call) -> Option<CounterStep> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_)) => None,
        (Operation::Increment { by, .. }, _) => Some(CounterStep::Add(*by)),
        (Operation::Count { .. }, Outcome::Ok(Answer::Value(Some(Scalar::Int(seen))))) => {
            Some(CounterStep::Count(*seen))
        }
        _ => None,
    }
}

pub(crate) fn build_counter_object<'a>(group: &CallGroup<'a>) -> ModelledObject<'a, CounterModel> {
    let entry = |call| Some(CallStep::new(call, to_counter_step(call)?, 1));
    let entries = group.calls().into_iter().filter_map(entry).collect();
    ModelledObject::new(group.display_name(), group.key(), CounterModel, entries)
}
