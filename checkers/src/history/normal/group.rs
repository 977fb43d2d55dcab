//! Splits a history by object, and converts each object's calls to columns.

use rustc_hash::FxHashMap;
use tribunal_results::{Answer, Call, History, Operation, OperationKind, Outcome, Reason, Scalar};

use super::{
    DONE, FailedOperation, NO, NONE, OPEN, OUTSIDE, ObjectHistory, ObjectKind, ObjectOperation, YES,
};
use crate::history::intern::ScalarInterner;

/// Splits a history by object, sorted by data type and key. Each object can be checked alone,
/// because linearizability is local (Herlihy & Wing 1990).
pub fn by_object(history: &History) -> Vec<ObjectHistory> {
    let objects = group_calls_by_object(history.calls(), 1, |_| true);
    let columns = objects
        .iter()
        .map(|object| object.to_columns(history.calls()));
    columns.collect()
}

#[derive(Debug)]
pub(crate) struct ObjectCallIndices<'a> {
    pub(crate) family: ObjectKind,
    pub(crate) key: &'a Scalar,
    /// The indices of its calls in the history, in order of invocation.
    pub(crate) places: Vec<u32>,
}

impl ObjectCallIndices<'_> {
    pub(crate) fn to_columns(&self, calls: &[Call]) -> ObjectHistory {
        build_columns(self.family, self.key, &self.places, calls)
    }
}

/// The calls of an object are scattered in memory. They are prefetched in batches of this size
/// before they are converted, so that their cache misses overlap.
const PREFETCH_CALLS: usize = 16;

/// Converts the calls at the indices `call_indices` to columns. They must all belong to the object
/// with this type and key.
pub(crate) fn build_columns(
    family: ObjectKind,
    key: &Scalar,
    call_indices: &[u32],
    calls: &[Call],
) -> ObjectHistory {
    let mut object = ObjectHistoryBuilder::new(family, key, call_indices.len());
    for batch in call_indices.chunks(PREFETCH_CALLS) {
        let batch_calls = batch.iter().filter_map(|place| calls.get(*place as usize));
        std::hint::black_box(batch_calls.fold(0, |touched, call| touched ^ call.invoked.index));
        for place in batch.iter().map(|place| *place as usize) {
            if let Some(call) = calls.get(place) {
                object.push_call(place, call);
            }
        }
    }
    object.finish()
}

/// Groups the calls by object, sorted by type and key, using up to `threads` threads.
pub(crate) fn group_calls_by_object(
    calls: &[Call],
    threads: usize,
    include_kind: impl Fn(ObjectKind) -> bool + Sync,
) -> Vec<ObjectCallIndices<'_>> {
    if threads < 2 {
        return group_chunk(0, calls, include_kind);
    }
    let chunk_len = calls.len().div_ceil(threads).max(1);
    let include_kind = &include_kind;
    let mut objects: Vec<ObjectCallIndices<'_>> = std::thread::scope(|scope| {
        let find = |(at, calls)| {
            let find = move || group_chunk(at * chunk_len, calls, include_kind);
            // If no thread can be spawned, do the work on this one.
            let worker = std::thread::Builder::new().spawn_scoped(scope, find);
            worker.map_err(|_| find())
        };
        let workers: Vec<_> = calls.chunks(chunk_len).enumerate().map(find).collect();
        let groups = workers.into_iter().map(|worker| match worker {
            Ok(worker) => worker.join(),
            Err(groups) => Ok(groups),
        });
        groups
            .flat_map(|item| item.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    // The sort is stable, so the chunks of one object stay in history order.
    objects.sort_by_key(|item| (item.family, item.key));
    objects.dedup_by(|later, first| {
        let is_same = (later.family, later.key) == (first.family, first.key);
        if is_same {
            first.places.append(&mut later.places);
        }
        is_same
    });
    objects
}

/// Groups one chunk of the calls. `first` is the index of its first call in the history.
fn group_chunk(
    first: usize,
    calls: &[Call],
    include_kind: impl Fn(ObjectKind) -> bool,
) -> Vec<ObjectCallIndices<'_>> {
    let mut index_by_key: FxHashMap<(ObjectKind, &Scalar), usize> = FxHashMap::default();
    let mut objects: Vec<ObjectCallIndices<'_>> = Vec::new();
    let mut last = 0;
    for (place, call) in (first..).zip(calls) {
        let family = ObjectKind::of(call.operation.kind()).filter(|family| include_kind(*family));
        let (Some(family), Some(key)) = (family, call.operation.key()) else {
            continue;
        };
        let is_same = |it: &ObjectCallIndices<'_>| it.family == family && it.key == key;
        if !objects.get(last).is_some_and(is_same) {
            last = *index_by_key.entry((family, key)).or_insert(objects.len());
        }
        if last == objects.len() {
            let places = Vec::new();
            objects.push(ObjectCallIndices {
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

/// Whether a compare-and-set failed because the register did not hold the expected value.
pub(crate) fn is_precondition_failure(reason: &Reason) -> bool {
    reason.code == "precondition-failed"
}

/// Whether the call's answer, if any, has the type that its operation requires.
pub(crate) fn has_expected_answer_type(call: &Call) -> bool {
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
    pub(crate) fn new(family: ObjectKind, key: &Scalar, call_count: usize) -> Self {
        let mut columns = ObjectHistory::new(family);
        columns.key = Some(key.clone());
        columns.reserve(call_count);
        Self {
            columns,
            numbers: ScalarInterner::with_expected_len(call_count),
            values: Vec::new(),
        }
    }

    /// Interns a value. Numbers start at 1, because 0 is [`NONE`].
    fn intern_value(&mut self, value: &Scalar) -> u32 {
        let number = self.numbers.intern(value);
        if number as usize == self.values.len() {
            self.values.push(value.clone());
        }
        number + 1
    }

    /// Appends the call at this index of the history. It must have been invoked after all others.
    pub(crate) fn push_call(&mut self, call_index: usize, call: &Call) {
        let kind = call.operation.kind();
        let argument = self.encode_argument(&call.operation);
        if let Outcome::Fail(reason) = &call.outcome {
            if kind.mutates() && self.columns.family.has_values() && argument != NONE {
                self.push_failed(call_index, call, argument, reason);
            }
            return;
        }
        let Some(answer) = self.encode_answer(call) else {
            return;
        };
        self.columns.push(ObjectOperation {
            kind,
            process: call.process as u32,
            argument,
            answer,
            call: call.invoked.index as u32,
            ret: call.returned().map_or(OPEN, |ret| ret as u32),
            place: call_index as u32,
        });
    }

    fn push_failed(&mut self, call_index: usize, call: &Call, argument: u32, reason: &Reason) {
        let mut refused = FailedOperation {
            kind: call.operation.kind(),
            value: argument,
            other: NONE,
            place: call_index as u32,
        };
        if let Operation::Cas { from, to, .. } = &call.operation {
            if is_precondition_failure(reason) {
                refused.other = self.intern_value(from);
            }
            // A failed compare-and-set from a value to the same value would not have changed the
            // register. A later read of that value is therefore not an aborted read.
            if from == to {
                refused.value = NONE;
            }
        }
        self.columns.push_refused(refused);
    }

    fn encode_argument(&mut self, operation: &Operation) -> u32 {
        match operation {
            Operation::Write { value, .. }
            | Operation::Cas { to: value, .. }
            | Operation::Append { value, .. }
            | Operation::Add { value, .. }
            | Operation::Remove { value, .. }
            | Operation::Contains { value, .. }
            | Operation::Enqueue { value, .. }
            | Operation::Push { value, .. } => self.intern_value(value),
            Operation::Increment { by, .. } => u32::try_from(*by).unwrap_or(OUTSIDE),
            Operation::AcquirePermits { permits, .. }
            | Operation::ReleasePermits { permits, .. } => *permits,
            _ => NONE,
        }
    }

    /// Encodes the answer of a call as a number. Returns `None` if the call neither changes the
    /// object nor reveals its state, so that it can be left out of the columns.
    fn encode_answer(&mut self, call: &Call) -> Option<u32> {
        if let Operation::Cas { from, .. } = &call.operation {
            return Some(self.intern_value(from));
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
            Answer::Value(Some(value)) => self.intern_value(value),
            Answer::Values(values) => {
                let numbers: Vec<u32> = values
                    .iter()
                    .map(|value| self.intern_value(value))
                    .collect();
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
        self.columns.set_values(self.values);
        self.columns.drop_unneeded();
        self.columns
    }
}
