//! Sets. Each element is an object of its own, unless the whole set was read.

use rustc_hash::FxHashSet;
use tribunal_results::{Answer, Call, Operation, Outcome, Scalar};

use super::{CallGroup, DataType, ElementId, ElementInterner, ModelledObject};
use crate::linearizability::model::{CallStep, Model, TimedStep};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum SetStep {
    /// An element was added. The flag is the answer, if there was one: whether the element was new.
    Add(ElementId, Option<bool>),
    /// An element was removed. The flag is the answer, if there was one: whether it was there.
    Remove(ElementId, Option<bool>),
    Contains(ElementId, bool),
    /// The whole set was read. An element that is listed twice contradicts every state.
    Members(ElementBits),
}

/// A bit for each element, without zeros at the end.
pub(crate) type ElementBits = Vec<u64>;

pub(crate) struct SetModel {
    /// Whether only one element is considered, so that a change always leads to the same state.
    single: bool,
}

impl Model for SetModel {
    type State = ElementBits;
    type Step = SetStep;

    fn initial(&self) -> ElementBits {
        ElementBits::new()
    }

    fn apply(&self, state: &ElementBits, step: &SetStep) -> Option<ElementBits> {
        match step {
            SetStep::Add(element, new) => (new.is_none_or(|new| new != has(state, *element)))
                .then(|| with(state.clone(), *element)),
            SetStep::Remove(element, there) => {
                (there.is_none_or(|it| it == has(state, *element))).then(|| clear(state, *element))
            }
            SetStep::Contains(element, there) => {
                (*there == has(state, *element)).then(|| state.clone())
            }
            SetStep::Members(members) => (members == state).then(|| state.clone()),
        }
    }

    fn observes(&self, step: &SetStep) -> bool {
        matches!(
            step,
            SetStep::Contains(..)
                | SetStep::Members(_)
                | SetStep::Add(_, Some(false))
                | SetStep::Remove(_, Some(false))
        )
    }

    fn overwrites(&self, step: &SetStep) -> bool {
        self.single && matches!(step, SetStep::Add(_, None) | SetStep::Remove(_, None))
    }

    fn stronger(&self, step: &SetStep) -> Option<SetStep> {
        match *step {
            SetStep::Add(element, Some(true)) => Some(SetStep::Add(element, None)),
            SetStep::Remove(element, Some(true)) => Some(SetStep::Remove(element, None)),
            _ => None,
        }
    }

    /// Operations on an element are irrelevant if none is certain, and no whole read has it.
    fn relevant(&self, ops: &[TimedStep<SetStep>]) -> Vec<bool> {
        let mut certain: FxHashSet<ElementId> = FxHashSet::default();
        for op in ops.iter().filter(|op| op.ret.is_some()) {
            match &op.step {
                SetStep::Members(members) => certain.extend(elements(members)),
                SetStep::Add(element, _)
                | SetStep::Remove(element, _)
                | SetStep::Contains(element, _) => {
                    certain.insert(*element);
                }
            }
        }
        let relevant = |op: &TimedStep<SetStep>| match &op.step {
            SetStep::Add(element, _) | SetStep::Remove(element, _) => certain.contains(element),
            _ => true,
        };
        ops.iter()
            .map(|op| op.ret.is_some() || relevant(op))
            .collect()
    }

    fn weight(&self, state: &ElementBits) -> usize {
        size_of_val(state) + 8 * state.capacity()
    }
}

impl DataType for SetModel {
    fn is_evidence(&self, step: &SetStep) -> bool {
        !matches!(step, SetStep::Add(_, None) | SetStep::Remove(_, None))
    }
}

const fn place(element: ElementId) -> (usize, u64) {
    (element as usize / 64, 1 << (element % 64))
}

fn has(bits: &ElementBits, element: ElementId) -> bool {
    let (at, bit) = place(element);
    bits.get(at).is_some_and(|word| word & bit != 0)
}

fn with(mut bits: ElementBits, element: ElementId) -> ElementBits {
    let (at, bit) = place(element);
    if bits.len() <= at {
        bits.resize(at + 1, 0);
    }
    bits.iter_mut()
        .skip(at)
        .take(1)
        .for_each(|word| *word |= bit);
    bits
}

fn clear(bits: &ElementBits, element: ElementId) -> ElementBits {
    let (at, bit) = place(element);
    let mut after = bits.clone();
    after
        .iter_mut()
        .skip(at)
        .take(1)
        .for_each(|word| *word &= !bit);
    while after.last() == Some(&0) {
        after.pop();
    }
    after
}

fn elements(bits: &ElementBits) -> impl Iterator<Item = ElementId> {
    let all = 0..bits.len() as ElementId * 64;
    all.filter(|element| has(bits, *element))
}

/// The object of each element, or of the whole set if it was read.
pub(crate) fn objects<'a>(group: &CallGroup<'a>) -> Vec<ModelledObject<'a, SetModel>> {
    let mut numbers = ElementInterner::default();
    let mut steps: Vec<(ElementId, &'a Call, SetStep)> = Vec::new();
    let mut whole = false;
    for call in group.calls() {
        let Some(step) = step(call, &mut numbers) else {
            continue;
        };
        let element = match step {
            SetStep::Members(_) => 0,
            SetStep::Add(e, _) | SetStep::Remove(e, _) | SetStep::Contains(e, _) => e,
        };
        whole |= matches!(step, SetStep::Members(_));
        steps.push((element, call, step));
    }
    if whole {
        let named = (group.name(), false);
        return vec![object(group, named, steps)];
    }
    // The sort is stable, so calls stay in order.
    steps.sort_by_key(|(element, ..)| *element);
    let mut objects = Vec::new();
    while let Some(&(element, ..)) = steps.last() {
        let from = steps.partition_point(|(other, ..)| *other < element);
        let own: Vec<_> = steps.split_off(from);
        let own = own
            .into_iter()
            .map(|(_, call, step)| (0, call, single(step)));
        let shown = numbers.show(element);
        let named = (format!("{shown} in {}", group.name()), true);
        objects.push(object(group, named, own.collect()));
    }
    objects.reverse();
    objects
}

/// The same step for an object with only this element.
fn single(step: SetStep) -> SetStep {
    match step {
        SetStep::Add(_, new) => SetStep::Add(0, new),
        SetStep::Remove(_, there) => SetStep::Remove(0, there),
        SetStep::Contains(_, there) => SetStep::Contains(0, there),
        members @ SetStep::Members(_) => members,
    }
}

fn object<'a>(
    group: &CallGroup<'a>,
    (name, single): (String, bool),
    steps: Vec<(ElementId, &'a Call, SetStep)>,
) -> ModelledObject<'a, SetModel> {
    let steps = steps.into_iter();
    let entries = steps.map(|(_, call, step)| CallStep::new(call, step, 1));
    ModelledObject::new(name, group.key(), SetModel { single }, entries.collect())
}

fn step<'a>(call: &'a Call, numbers: &mut ElementInterner<'a>) -> Option<SetStep> {
    if call.is_fail() {
        return None;
    }
    let flag = match call.outcome {
        Outcome::Ok(Answer::Flag(flag)) => Some(flag),
        _ => None,
    };
    match (&call.operation, &call.outcome) {
        (Operation::Add { value, .. }, _) => Some(SetStep::Add(numbers.id(&value), flag)),
        (Operation::Remove { value, .. }, _) => Some(SetStep::Remove(numbers.id(&value), flag)),
        (Operation::Contains { value, .. }, _) => {
            flag.map(|there| SetStep::Contains(numbers.id(&value), there))
        }
        (Operation::Members { .. }, Outcome::Ok(Answer::Values(values))) => {
            Some(SetStep::Members(bits(values, numbers)))
        }
        _ => None,
    }
}

fn bits<'a>(values: &'a [Scalar], numbers: &mut ElementInterner<'a>) -> ElementBits {
    let mut bits = ElementBits::new();
    let mut twice = false;
    for value in values {
        let element = numbers.id(&value);
        twice |= has(&bits, element);
        bits = with(bits, element);
    }
    if twice {
        bits.push(0);
    }
    bits
}
