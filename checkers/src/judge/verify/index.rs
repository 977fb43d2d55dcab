//! An index of the calls on the objects that anomalies refer to, built in one pass over the history.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use tribunal_results::{Answer, Call, History, MicroOp, Operation, Outcome, Scalar};

#[derive(Default)]
pub(super) struct IndexedObject<'a> {
    /// Every call on the object, in order of invocation.
    pub(super) calls: Vec<&'a Call>,
    pub(super) in_transactions: bool,
    changes: FxHashMap<&'a Scalar, ValueCalls<'a>>,
}

/// The calls that change one value. There is nearly always only one, which needs no allocation.
enum ValueCalls<'a> {
    One(&'a Call),
    More(Vec<&'a Call>),
}

impl<'a> IndexedObject<'a> {
    /// The calls that tried to add or remove the value, and those that dequeued or popped it.
    pub(super) fn calls_changing(&self, value: &Scalar) -> &[&'a Call] {
        match self.changes.get(value) {
            None => &[],
            Some(ValueCalls::One(call)) => std::slice::from_ref(call),
            Some(ValueCalls::More(calls)) => calls,
        }
    }

    /// The synthetic calls that give the object its initial value. They are not in the history.
    pub(super) fn initial_calls(&self) -> &[&'a Call] {
        let at = self.calls.partition_point(|call| !call.is_recorded());
        self.calls.get(..at).unwrap_or_default()
    }

    /// The calls that were invoked at or after `event`.
    pub(super) fn calls_since(&self, event: u64) -> &[&'a Call] {
        let at = self.calls.partition_point(|c| c.invoked.index < event);
        self.calls.get(at..).unwrap_or_default()
    }

    pub(super) fn calls_before(&self, event: u64) -> &[&'a Call] {
        let at = self.calls.partition_point(|c| c.invoked.index < event);
        self.calls.get(..at).unwrap_or_default()
    }

    fn add_call(&mut self, call: &'a Call) {
        self.calls.push(call);
        match (&call.operation, &call.outcome) {
            (
                Operation::Write { value, .. }
                | Operation::Cas { to: value, .. }
                | Operation::Append { value, .. }
                | Operation::Add { value, .. }
                | Operation::Remove { value, .. }
                | Operation::Enqueue { value, .. }
                | Operation::Push { value, .. },
                _,
            ) => self.add_change(value, call),
            (
                Operation::Dequeue { .. } | Operation::Pop { .. },
                Outcome::Ok(Answer::Value(Some(value))),
            ) => self.add_change(value, call),
            (Operation::Drain { .. }, Outcome::Ok(Answer::Values(values))) => {
                for value in values {
                    self.add_change(value, call);
                }
            }
            _ => {}
        }
    }

    fn add_transaction_step(&mut self, call: &'a Call, step: &'a MicroOp) {
        self.in_transactions = true;
        if self
            .calls
            .last()
            .is_none_or(|last| !std::ptr::eq(*last, call))
        {
            self.calls.push(call);
        }
        if let MicroOp::Write { value, .. } | MicroOp::Append { value, .. } = step {
            self.add_change(value, call);
        }
    }

    fn add_change(&mut self, value: &'a Scalar, call: &'a Call) {
        let changes = self.changes.entry(value).or_insert(ValueCalls::One(call));
        match changes {
            ValueCalls::One(first) if std::ptr::eq(*first, call) => {}
            ValueCalls::One(first) => *changes = ValueCalls::More(vec![*first, call]),
            ValueCalls::More(calls)
                if calls.last().is_some_and(|last| std::ptr::eq(*last, call)) => {}
            ValueCalls::More(calls) => calls.push(call),
        }
    }
}

pub(super) struct ObjectIndex<'a> {
    objects: FxHashMap<&'a Scalar, IndexedObject<'a>>,
}

impl<'a> ObjectIndex<'a> {
    /// Indexes the objects that `anomaly_calls` touch.
    pub(super) fn new(history: &'a History, anomaly_calls: impl Iterator<Item = &'a Call>) -> Self {
        let keys = anomaly_calls.flat_map(touched_keys);
        let mut objects: FxHashMap<&Scalar, IndexedObject<'a>> =
            keys.map(|key| (key, IndexedObject::default())).collect();
        if !objects.is_empty() {
            for call in history.calls() {
                if let Operation::Txn { micros } = &call.operation {
                    for step in micros {
                        if let Some(object) = objects.get_mut(step.key()) {
                            object.add_transaction_step(call, step);
                        }
                    }
                } else if let Some(object) = call.operation.key().and_then(|k| objects.get_mut(k)) {
                    object.add_call(call);
                }
            }
        }
        Self { objects }
    }

    /// The indexed calls on the object with this key. Only objects that a call of some anomaly
    /// touches are indexed, so `key` must be one of those.
    pub(super) fn object(&self, key: &Scalar) -> Option<&IndexedObject<'a>> {
        let object = self.objects.get(key);
        debug_assert!(object.is_some(), "no call of an anomaly touches {key}");
        object
    }
}

pub(super) fn touched_keys(call: &Call) -> SmallVec<&Scalar, 2> {
    match &call.operation {
        Operation::Txn { micros } => micros.iter().map(MicroOp::key).collect(),
        operation => operation.key().into_iter().collect(),
    }
}
