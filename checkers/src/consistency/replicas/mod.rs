//! Replicated objects: their updates, and the states that each node returned.
//!
//! The operations on a key determine whether the object is a register, a set, a counter or a list.
//! One key may name one object of each kind. Operations inside transactions are ignored.

pub(crate) mod agree;
pub(crate) mod final_state;
pub(crate) mod monotone;
pub(crate) mod progress;
pub(crate) mod settle;
pub(crate) mod stale;
pub(crate) mod visible;

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;
use tribunal_results::{Answer, Call, History, Operation, Outcome, Scalar};

use crate::findings::explain;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReplicatedKind {
    /// Updated by `write` and `cas`, and read by `read`.
    Register,
    /// Updated by `add` and `remove`, and read by `members`.
    Set,
    /// Updated by `increment`, and read by `count`.
    Counter,
    /// Updated by `append`, and read by `elements`.
    List,
}

impl ReplicatedKind {
    pub(crate) const fn type_name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Set => "set",
            Self::Counter => "counter",
            Self::List => "list",
        }
    }

    /// The kind of object that an operation applies to, and whether it is an update.
    const fn classify_operation(operation: &Operation) -> Option<(Self, bool)> {
        Some(match operation {
            Operation::Read { .. } => (Self::Register, false),
            Operation::Write { .. } | Operation::Cas { .. } => (Self::Register, true),
            Operation::Members { .. } => (Self::Set, false),
            Operation::Add { .. } | Operation::Remove { .. } => (Self::Set, true),
            Operation::Count { .. } => (Self::Counter, false),
            Operation::Increment { .. } => (Self::Counter, true),
            Operation::Elements { .. } => (Self::List, false),
            Operation::Append { .. } => (Self::List, true),
            _ => return None,
        })
    }
}

#[derive(Debug)]
pub(crate) struct ReplicatedObject<'a> {
    pub(crate) family: ReplicatedKind,
    pub(crate) key: &'a Scalar,
    /// All updates, including failed ones, in order of invocation.
    pub(crate) updates: Vec<&'a Call>,
    /// The successful reads, in order of invocation.
    pub(crate) reads: Vec<(&'a Call, ReplicaObservation<'a>)>,
    /// Maps each client to the invocation index of its last read, whether or not that was answered.
    pub(crate) last_reads: FxHashMap<u64, u64>,
    /// The code with which each node has refused a read since it last answered one.
    refusals: FxHashMap<&'a str, &'a str>,
}

impl ReplicatedObject<'_> {
    /// Drops the reads of former leaders, which now refuse with the `codes` of followers. No later read
    /// could show that they have caught up.
    pub(crate) fn forget_deposed_leaders(&mut self, codes: &BTreeSet<&str>) {
        let serves = |call: &Call| {
            self.refusals
                .get(node_name(call))
                .is_none_or(|it| !codes.contains(it))
        };
        if self.reads.iter().any(|(call, _)| serves(call)) {
            self.reads.retain(|(call, _)| serves(call));
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReplicaObservation<'a> {
    Value(Option<&'a Scalar>),
    /// The elements of a set, sorted and distinct.
    Set(Vec<&'a Scalar>),
    Count(i64),
    List(Vec<&'a Scalar>),
}

impl<'a> ReplicaObservation<'a> {
    /// The elements of a set or list; empty for other kinds.
    pub(crate) fn elements(&self) -> &[&'a Scalar] {
        match self {
            Self::Set(elements) | Self::List(elements) => elements,
            Self::Value(_) | Self::Count(_) => &[],
        }
    }

    fn from_call(call: &'a Call) -> Option<Self> {
        let Outcome::Ok(answer) = &call.outcome else {
            return None;
        };
        Some(match (&call.operation, answer) {
            (Operation::Read { .. }, Answer::Value(value)) => Self::Value(value.as_ref()),
            (Operation::Members { .. }, Answer::Values(values)) => {
                let mut elements: Vec<&Scalar> = values.iter().collect();
                elements.sort_unstable();
                elements.dedup();
                Self::Set(elements)
            }
            (Operation::Count { .. }, Answer::Value(Some(Scalar::Int(count)))) => {
                Self::Count(*count)
            }
            (Operation::Elements { .. }, Answer::Values(values)) => {
                Self::List(values.iter().collect())
            }
            _ => return None,
        })
    }
}

/// The value or element that an update writes or adds.
pub(crate) const fn added_value(call: &Call) -> Option<&Scalar> {
    match &call.operation {
        Operation::Write { value, .. }
        | Operation::Cas { to: value, .. }
        | Operation::Add { value, .. }
        | Operation::Append { value, .. } => Some(value),
        _ => None,
    }
}

/// The element that an update removes.
pub(crate) const fn removed_value(call: &Call) -> Option<&Scalar> {
    match &call.operation {
        Operation::Remove { value, .. } => Some(value),
        _ => None,
    }
}

/// Groups the calls of a history by object, in order of first appearance.
pub(crate) fn group_by_object(history: &History) -> Vec<ReplicatedObject<'_>> {
    let mut indices: FxHashMap<(ReplicatedKind, &Scalar), usize> = FxHashMap::default();
    let mut objects: Vec<ReplicatedObject<'_>> = Vec::new();
    for call in history.calls() {
        let (Some((family, is_update)), Some(key)) = (
            ReplicatedKind::classify_operation(&call.operation),
            call.operation.key(),
        ) else {
            continue;
        };
        let index = *indices.entry((family, key)).or_insert_with(|| {
            objects.push(ReplicatedObject {
                family,
                key,
                updates: Vec::new(),
                reads: Vec::new(),
                last_reads: FxHashMap::default(),
                refusals: FxHashMap::default(),
            });
            objects.len() - 1
        });
        let Some(object) = objects.get_mut(index) else {
            continue;
        };
        if is_update {
            object.updates.push(call);
        } else {
            object.last_reads.insert(call.process, call.invoked.index);
            match &call.outcome {
                Outcome::Ok(_) => object.refusals.remove(node_name(call)),
                Outcome::Fail(reason) => object.refusals.insert(node_name(call), &reason.code),
                Outcome::Info(_) => None,
            };
            object
                .reads
                .extend(ReplicaObservation::from_call(call).map(|state| (call, state)));
        }
    }
    objects
}

/// The name of the node that served the call; empty if it was not recorded.
pub(crate) fn node_name(call: &Call) -> &str {
    call.node.as_deref().unwrap_or_default()
}

/// Returns a display name for the replica that served the call. This is the name of the node or, if
/// that was not recorded, a phrase that names the client, such as `p3's node`.
pub(crate) fn replica_name(call: &Call) -> String {
    match &call.node {
        Some(node) => node.to_string(),
        None => format!("p{}'s node", call.process),
    }
}

/// Describes a read by its node, client and time, such as `n1's answer to p3 at 12.402 s`. The
/// returned value is omitted, because it may be long.
pub(crate) fn describe_response(call: &Call) -> String {
    let subject = match node_name(call) {
        "" => "the answer".to_owned(),
        node => format!("{node}'s answer"),
    };
    let at = explain::format_seconds(explain::end_time(call));
    format!("{subject} to p{} at {at}", call.process)
}
