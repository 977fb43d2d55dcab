//! What calls did to objects, as their answers say.

use tribunal_results::{Answer, Call, MicroOp, Operation, Outcome, ReadObservation, Scalar};

/// What a step of a call did to an object.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Access<'a> {
    /// It wrote a register, or put one more into a list, a set, a queue or a stack.
    Wrote(&'a Scalar, &'a Scalar),
    Read(&'a Scalar, Option<&'a Scalar>),
    /// All that was there.
    ReadList(&'a Scalar, &'a [Scalar]),
}

/// What a call did to objects, in its order, without reads whose result nobody knows.
pub(crate) fn accesses(call: &Call) -> Vec<Access<'_>> {
    let read = |key| match &call.outcome {
        Outcome::Ok(Answer::Value(seen)) => vec![Access::Read(key, seen.as_ref())],
        Outcome::Ok(Answer::Values(seen)) => vec![Access::ReadList(key, seen)],
        _ => Vec::new(),
    };
    match (&call.operation, &call.outcome) {
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => {
            micros.iter().map(access).collect()
        }
        (Operation::Txn { micros }, _) => {
            let is_write = |micro: &&MicroOp| !matches!(micro, MicroOp::Read { .. });
            micros.iter().filter(is_write).map(access).collect()
        }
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

fn access(micro: &MicroOp) -> Access<'_> {
    match micro {
        MicroOp::Write { key, value } | MicroOp::Append { key, value } => Access::Wrote(key, value),
        MicroOp::Read { key, seen } => match seen {
            ReadObservation::Nothing => Access::Read(key, None),
            ReadObservation::Value(value) => Access::Read(key, Some(value)),
            ReadObservation::List(list) => Access::ReadList(key, list),
        },
    }
}

/// Whether each value that the call returns is handed out once, so that no later call returns it.
pub(super) const fn is_consuming(call: &Call) -> bool {
    matches!(
        call.operation,
        Operation::Dequeue { .. }
            | Operation::Drain { .. }
            | Operation::Pop { .. }
            | Operation::Generate { .. }
    )
}

/// Whether the last value that the call returns of an object is the newest one.
pub(super) const fn shows_newest(call: &Call) -> bool {
    !is_consuming(call) && !matches!(call.operation, Operation::Members { .. })
}

pub(super) fn is_of_lists(call: &Call) -> bool {
    let is_append = match &call.operation {
        Operation::Append { .. } => true,
        Operation::Txn { micros } => micros.iter().any(|m| matches!(m, MicroOp::Append { .. })),
        _ => false,
    };
    let is_list = |access: &Access<'_>| matches!(access, Access::ReadList(..));
    is_append || accesses(call).iter().any(is_list)
}

/// What a call wrote, and what it found that others had written.
pub(crate) struct CallAccesses<'a> {
    pub(crate) wrote: Vec<(&'a Scalar, &'a Scalar)>,
    pub(crate) reads: Vec<ExternalRead<'a>>,
}

/// A read that returned what others had written.
#[derive(Clone, Copy)]
pub(crate) struct ExternalRead<'a> {
    pub(crate) key: &'a Scalar,
    /// All elements of a list; of a register at most one value.
    pub(crate) whole: &'a [Scalar],
    /// The same without those that the call itself had appended.
    pub(crate) seen: &'a [Scalar],
    pub(crate) is_list: bool,
}

impl<'a> CallAccesses<'a> {
    pub(crate) fn of(call: &'a Call) -> Self {
        let (mut wrote, mut reads) = (Vec::new(), Vec::new());
        for access in accesses(call) {
            let (key, whole, is_list) = match access {
                Access::Wrote(key, value) => {
                    wrote.push((key, value));
                    continue;
                }
                Access::Read(key, seen) => (key, seen.map_or(&[][..], std::slice::from_ref), false),
                Access::ReadList(key, list) => (key, list, true),
            };
            let own = wrote.iter().filter(|(of, _)| *of == key).count();
            if is_list || own == 0 {
                let others = whole.len().checked_sub(own);
                reads.push(ExternalRead {
                    key,
                    whole,
                    seen: others.and_then(|len| whole.get(..len)).unwrap_or(whole),
                    is_list,
                });
            }
        }
        Self { wrote, reads }
    }

    /// What it wrote last to an object.
    pub(crate) fn wrote(&self, key: &Scalar) -> Option<&'a Scalar> {
        let last = self.wrote.iter().rev().find(|(of, _)| *of == key);
        last.map(|(_, value)| *value)
    }

    pub(crate) fn reads<'s>(
        &'s self,
        key: &'s Scalar,
    ) -> impl Iterator<Item = &'s ExternalRead<'a>> + 's {
        self.reads.iter().filter(move |read| read.key == key)
    }
}
