//! What was done to the objects of some anomalies, found in one pass over the history.

use rustc_hash::FxHashMap;
use smallvec::SmallVec;
use tribunal_results::{Answer, Call, History, MicroOp, Operation, Outcome, Scalar};

#[derive(Default)]
pub(super) struct IndexedObject<'a> {
    /// Every call on it, in the order of invocation.
    pub(super) calls: Vec<&'a Call>,
    pub(super) in_transactions: bool,
    changes: FxHashMap<&'a Scalar, ValueCalls<'a>>,
}

/// Calls that change one value: nearly always one.
enum ValueCalls<'a> {
    One(&'a Call),
    More(Vec<&'a Call>),
}

impl<'a> IndexedObject<'a> {
    /// The calls that were to put the value there or to take it away, and those that took it.
    pub(super) fn changes(&self, value: &Scalar) -> &[&'a Call] {
        match self.changes.get(value) {
            None => &[],
            Some(ValueCalls::One(call)) => std::slice::from_ref(call),
            Some(ValueCalls::More(calls)) => calls,
        }
    }

    /// The calls that create its initial content.
    pub(super) fn initial(&self) -> &[&'a Call] {
        let at = self.calls.partition_point(|call| !call.is_recorded());
        self.calls.get(..at).unwrap_or_default()
    }

    /// The calls that were invoked by that event or a later one.
    pub(super) fn since(&self, event: u64) -> &[&'a Call] {
        let at = self.calls.partition_point(|c| c.invoked.index < event);
        self.calls.get(at..).unwrap_or_default()
    }

    pub(super) fn before(&self, event: u64) -> &[&'a Call] {
        let at = self.calls.partition_point(|c| c.invoked.index < event);
        self.calls.get(..at).unwrap_or_default()
    }

    fn add(&mut self, call: &'a Call) {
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
            ) => self.change(value, call),
            (
                Operation::Dequeue { .. } | Operation::Pop { .. },
                Outcome::Ok(Answer::Value(Some(value))),
            ) => self.change(value, call),
            (Operation::Drain { .. }, Outcome::Ok(Answer::Values(values))) => {
                for value in values {
                    self.change(value, call);
                }
            }
            _ => {}
        }
    }

    fn add_step(&mut self, call: &'a Call, step: &'a MicroOp) {
        self.in_transactions = true;
        if self
            .calls
            .last()
            .is_none_or(|last| !std::ptr::eq(*last, call))
        {
            self.calls.push(call);
        }
        if let MicroOp::Write { value, .. } | MicroOp::Append { value, .. } = step {
            self.change(value, call);
        }
    }

    fn change(&mut self, value: &'a Scalar, call: &'a Call) {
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
    /// Finds all that was done to the objects of these calls.
    pub(super) fn new(history: &'a History, named: impl Iterator<Item = &'a Call>) -> Self {
        let keys = named.flat_map(touched);
        let mut objects: FxHashMap<&Scalar, IndexedObject<'a>> =
            keys.map(|key| (key, IndexedObject::default())).collect();
        if !objects.is_empty() {
            for call in history.calls() {
                if let Operation::Txn { micros } = &call.operation {
                    for step in micros {
                        if let Some(object) = objects.get_mut(step.key()) {
                            object.add_step(call, step);
                        }
                    }
                } else if let Some(object) = call.operation.key().and_then(|k| objects.get_mut(k)) {
                    object.add(call);
                }
            }
        }
        Self { objects }
    }

    /// The object of that key, which a named call must touch.
    pub(super) fn object(&self, key: &Scalar) -> Option<&IndexedObject<'a>> {
        let object = self.objects.get(key);
        debug_assert!(object.is_some(), "no named call touches {key}");
        object
    }
}

pub(super) fn touched(call: &Call) -> SmallVec<[&Scalar; 2]> {
    match &call.operation {
        Operation::Txn { micros } => micros.iter().map(MicroOp::key).collect(),
        operation => operation.key().into_iter().collect(),
    }
}
