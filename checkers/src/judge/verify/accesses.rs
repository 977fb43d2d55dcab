//! Lists the reads and writes that a call performed, based on its operation and its answer.

use tribunal_results::{Answer, Call, MicroOp, Operation, Outcome, ReadObservation, Scalar};

/// One read or write of an object.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Access<'a> {
    /// A write to a register, or an insertion into a list, set, queue or stack.
    Wrote(&'a Scalar, &'a Scalar),
    Read(&'a Scalar, Option<&'a Scalar>),
    /// A read that returned several elements.
    ReadList(&'a Scalar, &'a [Scalar]),
}

/// The accesses of a call in order, without reads whose result is unknown.
pub(crate) fn list_accesses(call: &Call) -> Vec<Access<'_>> {
    let read = |key| match &call.outcome {
        Outcome::Ok(Answer::Value(seen)) => vec![Access::Read(key, seen.as_ref())],
        Outcome::Ok(Answer::Values(seen)) => vec![Access::ReadList(key, seen)],
        _ => Vec::new(),
    };
    match (&call.operation, &call.outcome) {
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => {
            micros.iter().map(to_access).collect()
        }
        (Operation::Txn { micros }, _) => {
            let is_write = |micro: &&MicroOp| !matches!(micro, MicroOp::Read { .. });
            micros.iter().filter(is_write).map(to_access).collect()
        }
        // Only a successful compare-and-set proves that the register held `from`.
        (Operation::Cas { key, from, to }, Outcome::Ok(_)) => {
            vec![Access::Read(key, Some(from)), Access::Wrote(key, to)]
        }
        (
            Operation::Cas { key, to: value, .. }
            | Operation::Write { key, value }
            | Operation::Append { key, value }
            | Operation::Add { key, value }
            | Operation::Enqueue { key, value }
            | Operation::Push { key, value },
            _,
        ) => vec![Access::Wrote(key, value)],
        (
            Operation::Read { key }
            | Operation::Elements { key }
            | Operation::Members { key }
            | Operation::Dequeue { key }
            | Operation::Drain { key }
            | Operation::Pop { key }
            | Operation::Generate { key },
            _,
        ) => read(key),
        _ => Vec::new(),
    }
}

fn to_access(micro: &MicroOp) -> Access<'_> {
    match micro {
        MicroOp::Write { key, value } | MicroOp::Append { key, value } => Access::Wrote(key, value),
        MicroOp::Read { key, seen } => match seen {
            ReadObservation::Nothing => Access::Read(key, None),
            ReadObservation::Value(value) => Access::Read(key, Some(value)),
            ReadObservation::List(list) => Access::ReadList(key, list),
        },
    }
}

/// Whether the call consumes the values that it returns, so that no later call may return them.
pub(super) const fn is_consuming(call: &Call) -> bool {
    matches!(
        call.operation,
        Operation::Dequeue { .. }
            | Operation::Drain { .. }
            | Operation::Pop { .. }
            | Operation::Generate { .. }
    )
}

/// Whether the call returns the values of an object from oldest to newest, so that the last one is
/// the latest write.
pub(super) const fn returns_newest_last(call: &Call) -> bool {
    !is_consuming(call) && !matches!(call.operation, Operation::Members { .. })
}

pub(super) fn uses_lists(call: &Call) -> bool {
    let is_append = match &call.operation {
        Operation::Append { .. } => true,
        Operation::Txn { micros } => micros.iter().any(|m| matches!(m, MicroOp::Append { .. })),
        _ => false,
    };
    let is_list = |access: &Access<'_>| matches!(access, Access::ReadList(..));
    is_append || list_accesses(call).iter().any(is_list)
}

/// The writes of a call, and its reads of other calls' writes.
pub(crate) struct CallAccesses<'a> {
    pub(crate) wrote: Vec<(&'a Scalar, &'a Scalar)>,
    pub(crate) reads: Vec<ExternalRead<'a>>,
}

/// A read that may have returned other calls' writes.
#[derive(Clone, Copy)]
pub(crate) struct ExternalRead<'a> {
    pub(crate) key: &'a Scalar,
    /// All elements of a list, or at most one value of a register.
    pub(crate) returned: &'a [Scalar],
    /// Like `returned`, but without the elements that the call itself had appended.
    pub(crate) seen: &'a [Scalar],
    pub(crate) is_list: bool,
}

impl<'a> CallAccesses<'a> {
    pub(crate) fn new(call: &'a Call) -> Self {
        let (mut wrote, mut reads) = (Vec::new(), Vec::new());
        for access in list_accesses(call) {
            let (key, returned, is_list) = match access {
                Access::Wrote(key, value) => {
                    wrote.push((key, value));
                    continue;
                }
                Access::Read(key, seen) => (key, seen.map_or(&[][..], std::slice::from_ref), false),
                Access::ReadList(key, list) => (key, list, true),
            };
            let own = wrote
                .iter()
                .filter(|(other_key, _)| *other_key == key)
                .count();
            // A register read after the call's own write says nothing about other calls.
            if is_list || own == 0 {
                let others = returned.len().checked_sub(own);
                reads.push(ExternalRead {
                    key,
                    returned,
                    seen: others
                        .and_then(|len| returned.get(..len))
                        .unwrap_or(returned),
                    is_list,
                });
            }
        }
        Self { wrote, reads }
    }

    /// The call's last write to an object.
    pub(crate) fn last_write(&self, key: &Scalar) -> Option<&'a Scalar> {
        let last = self
            .wrote
            .iter()
            .rev()
            .find(|(other_key, _)| *other_key == key);
        last.map(|(_, value)| *value)
    }

    pub(crate) fn reads_of_key<'s>(
        &'s self,
        key: &'s Scalar,
    ) -> impl Iterator<Item = &'s ExternalRead<'a>> + 's {
        self.reads.iter().filter(move |read| read.key == key)
    }
}
