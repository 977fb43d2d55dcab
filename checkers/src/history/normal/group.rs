//! From a history to the columns of its objects.

use rustc_hash::FxHashMap;
use tribunal_results::{Answer, Call, History, Operation, OperationKind, Outcome, Reason, Scalar};

use super::{DONE, FailedOperation, NO, NONE, OPEN, OUTSIDE, ObjectHistory, ObjectOperation, YES};
use crate::history::intern::ScalarInterner;

/// The data types of objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum ObjectKind {
    /// Supports read, write and compare-and-set.
    Register,
    /// Supports appending, and reading the whole list.
    List,
    /// Supports adding, removing and asking for an element, and reading the whole set.
    Set,
    /// Supports incrementing and reading.
    Counter,
    /// First in, first out.
    Queue,
    /// Last in, first out.
    Stack,
    /// Supports acquiring and releasing permits. A mutex is a semaphore with one permit.
    Semaphore,
}

impl ObjectKind {
    /// The data type that has operations of this kind.
    pub const fn of(kind: OperationKind) -> Option<Self> {
        Some(match kind {
            OperationKind::Read | OperationKind::Write | OperationKind::Cas => Self::Register,
            OperationKind::Append | OperationKind::Elements => Self::List,
            OperationKind::Add
            | OperationKind::Remove
            | OperationKind::Contains
            | OperationKind::Members => Self::Set,
            OperationKind::Increment | OperationKind::Count => Self::Counter,
            OperationKind::Enqueue | OperationKind::Dequeue | OperationKind::Drain => Self::Queue,
            OperationKind::Push | OperationKind::Pop => Self::Stack,
            OperationKind::AcquirePermits | OperationKind::ReleasePermits => Self::Semaphore,
            _ => return None,
        })
    }

    /// Whether its operations have values, not amounts.
    pub(super) const fn has_values(self) -> bool {
        !matches!(self, Self::Counter | Self::Semaphore)
    }
}

/// The operations of a history by object, sorted by data type and key. Each object can be judged
/// alone, since linearizability is local (Herlihy & Wing 1990).
pub fn by_object(history: &History) -> Vec<ObjectHistory> {
    let objects = placed(history.calls(), 1, |_| true);
    let columns = objects.iter().map(|it| it.columns(history.calls()));
    columns.collect()
}

#[derive(Debug)]
pub(crate) struct ObjectCallPlaces<'a> {
    pub(crate) family: ObjectKind,
    pub(crate) key: &'a Scalar,
    /// The places of its calls in the history, in the order of invocation.
    pub(crate) places: Vec<u32>,
}

impl ObjectCallPlaces<'_> {
    pub(crate) fn columns(&self, calls: &[Call]) -> ObjectHistory {
        columns_of(self.family, self.key, &self.places, calls)
    }
}

/// Touching this many calls of an object ahead lets the processor fetch them at the same time.
const TOGETHER: usize = 16;

/// Converts the calls at these places, which must be those of one object.
pub(crate) fn columns_of(
    family: ObjectKind,
    key: &Scalar,
    places: &[u32],
    calls: &[Call],
) -> ObjectHistory {
    let mut object = ObjectHistoryBuilder::new(family, key, places.len());
    for some in places.chunks(TOGETHER) {
        let found = some.iter().filter_map(|place| calls.get(*place as usize));
        std::hint::black_box(found.fold(0, |touched, call| touched ^ call.invoked.index));
        for place in some.iter().map(|place| *place as usize) {
            if let Some(call) = calls.get(place) {
                object.push(place, call);
            }
        }
    }
    object.finish()
}

/// Finds the objects of all wanted data types, sorted by type and key, on up to `threads` threads.
pub(crate) fn placed(
    calls: &[Call],
    threads: usize,
    wanted: impl Fn(ObjectKind) -> bool + Sync,
) -> Vec<ObjectCallPlaces<'_>> {
    if threads < 2 {
        return placed_from(0, calls, wanted);
    }
    let part = calls.len().div_ceil(threads).max(1);
    let wanted = &wanted;
    let mut objects: Vec<ObjectCallPlaces<'_>> = std::thread::scope(|scope| {
        let find = |(at, calls)| {
            let find = move || placed_from(at * part, calls, wanted);
            // If the system refuses more threads, this one does the work.
            let finder = std::thread::Builder::new().spawn_scoped(scope, find);
            finder.map_err(|_| find())
        };
        let finders: Vec<_> = calls.chunks(part).enumerate().map(find).collect();
        let found = finders.into_iter().map(|finder| match finder {
            Ok(finder) => finder.join(),
            Err(found) => Ok(found),
        });
        found
            .flat_map(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    // The sort is stable, so the calls of an object that several threads found stay in order.
    objects.sort_by_key(|it| (it.family, it.key));
    objects.dedup_by(|later, first| {
        let same = (later.family, later.key) == (first.family, first.key);
        if same {
            first.places.append(&mut later.places);
        }
        same
    });
    objects
}

/// Does the same on one thread. `first` is the place of the first call in the history.
fn placed_from(
    first: usize,
    calls: &[Call],
    wanted: impl Fn(ObjectKind) -> bool,
) -> Vec<ObjectCallPlaces<'_>> {
    let mut of_key: FxHashMap<(ObjectKind, &Scalar), usize> = FxHashMap::default();
    let mut objects: Vec<ObjectCallPlaces<'_>> = Vec::new();
    let mut last = 0;
    for (place, call) in (first..).zip(calls) {
        let family = ObjectKind::of(call.operation.kind()).filter(|family| wanted(*family));
        let (Some(family), Some(key)) = (family, call.operation.key()) else {
            continue;
        };
        let same = |it: &ObjectCallPlaces<'_>| it.family == family && it.key == key;
        if !objects.get(last).is_some_and(same) {
            last = *of_key.entry((family, key)).or_insert(objects.len());
        }
        if last == objects.len() {
            let places = Vec::new();
            objects.push(ObjectCallPlaces {
                family,
                key,
                places,
            });
        }
        if let Some(object) = objects.get_mut(last) {
            object.places.push(place as u32);
        }
    }
    objects.sort_unstable_by_key(|it| (it.family, it.key));
    objects
}

/// Whether a compare-and-set failed because it found another value than it expected.
pub(crate) fn says_other(reason: &Reason) -> bool {
    reason.code == "precondition-failed"
}

/// Whether columns can represent the answer, if there is one.
pub(crate) fn has_form(call: &Call) -> bool {
    let Outcome::Ok(answer) = &call.outcome else {
        return true;
    };
    match call.operation.kind() {
        OperationKind::Dequeue | OperationKind::Pop | OperationKind::Read => {
            matches!(answer, Answer::Value(_))
        }
        OperationKind::Drain | OperationKind::Elements | OperationKind::Members => {
            matches!(answer, Answer::Values(_))
        }
        OperationKind::Add | OperationKind::Remove => {
            matches!(answer, Answer::Flag(_) | Answer::Done)
        }
        OperationKind::Contains => matches!(answer, Answer::Flag(_)),
        OperationKind::Count => matches!(answer, Answer::Value(Some(Scalar::Int(_)))),
        _ => true,
    }
}

#[derive(Debug)]
struct ObjectHistoryBuilder {
    columns: ObjectHistory,
    numbers: ScalarInterner,
    values: Vec<Scalar>,
}

impl ObjectHistoryBuilder {
    pub(crate) fn new(family: ObjectKind, key: &Scalar, calls: usize) -> Self {
        let mut columns = ObjectHistory::new(family);
        columns.key = Some(key.clone());
        columns.reserve(calls);
        Self {
            columns,
            numbers: ScalarInterner::expecting(calls),
            values: Vec::new(),
        }
    }

    /// The number of a value, in the order of first appearance, from 1.
    fn number(&mut self, value: &Scalar) -> u32 {
        let number = self.numbers.number(value);
        if number as usize == self.values.len() {
            self.values.push(value.clone());
        }
        number + 1
    }

    /// Adds the call at this place in the history. It must have been invoked after all others.
    pub(crate) fn push(&mut self, place: usize, call: &Call) {
        let kind = call.operation.kind();
        let argument = self.argument(&call.operation);
        if let Outcome::Fail(reason) = &call.outcome {
            if kind.mutates() && self.columns.family.has_values() && argument != NONE {
                self.refuse(place, call, argument, reason);
            }
            return;
        }
        let Some(answer) = self.answer(call) else {
            return;
        };
        self.columns.push(ObjectOperation {
            kind,
            process: call.process as u32,
            argument,
            answer,
            call: call.invoked.index as u32,
            ret: call.returned().map_or(OPEN, |ret| ret as u32),
            place: place as u32,
        });
    }

    fn refuse(&mut self, place: usize, call: &Call, argument: u32, reason: &Reason) {
        let mut refused = FailedOperation {
            kind: call.operation.kind(),
            value: argument,
            other: NONE,
            place: place as u32,
        };
        if let Operation::Cas { from, to, .. } = &call.operation {
            if says_other(reason) {
                refused.other = self.number(from);
            }
            if from == to {
                refused.value = NONE;
            }
        }
        self.columns.push_refused(refused);
    }

    fn argument(&mut self, operation: &Operation) -> u32 {
        match operation {
            Operation::Write { value, .. }
            | Operation::Cas { to: value, .. }
            | Operation::Append { value, .. }
            | Operation::Add { value, .. }
            | Operation::Remove { value, .. }
            | Operation::Contains { value, .. }
            | Operation::Enqueue { value, .. }
            | Operation::Push { value, .. } => self.number(value),
            Operation::Increment { by, .. } => u32::try_from(*by).unwrap_or(OUTSIDE),
            Operation::AcquirePermits { permits, .. }
            | Operation::ReleasePermits { permits, .. } => *permits,
            _ => NONE,
        }
    }

    /// `None` if the call constrains nothing, so that it is left out.
    fn answer(&mut self, call: &Call) -> Option<u32> {
        if let Operation::Cas { from, .. } = &call.operation {
            return Some(self.number(from));
        }
        let Outcome::Ok(answer) = &call.outcome else {
            return call.operation.kind().mutates().then_some(DONE);
        };
        Some(match answer {
            Answer::Value(count) if call.operation.kind() == OperationKind::Count => match count {
                Some(Scalar::Int(count)) => u32::try_from(*count).unwrap_or(OUTSIDE),
                _ => return None,
            },
            Answer::Grant(_) => YES,
            Answer::Value(Some(value)) => self.number(value),
            Answer::Values(values) => {
                let numbers: Vec<u32> = values.iter().map(|value| self.number(value)).collect();
                self.columns.push_list(numbers)
            }
            Answer::Flag(yes) => {
                if *yes {
                    YES
                } else {
                    NO
                }
            }
            Answer::Value(None) => NONE,
            _ if self.columns.family == ObjectKind::Register
                && !call.operation.kind().mutates() =>
            {
                return None;
            }
            _ => DONE,
        })
    }

    fn finish(mut self) -> ObjectHistory {
        self.columns.name_values(self.values);
        self.columns.drop_unneeded();
        self.columns
    }
}
