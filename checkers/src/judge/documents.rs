//! Normalizes reads of registers that hold nil or lists as ordinary values.
//!
//! If a history writes nil to a register or compares with it, nil becomes an ordinary value: the
//! register holds it initially, and an empty read returns it. If lists are written to a key, a
//! transaction's read of a list from that key is a read of one value. After this step, no checker
//! needs to handle either case.

use std::collections::BTreeSet;

use tribunal_results::{
    Answer, Call, History, MicroOp, Operation, Outcome, ReadObservation, Scalar,
};

/// The registers that hold nil or whole lists as ordinary values. Their reads have to be rewritten
/// before a checker sees them.
#[derive(Default)]
pub(super) struct SpecialRegisters {
    pub(super) nullable: BTreeSet<Scalar>,
    with_lists: BTreeSet<Scalar>,
}

impl SpecialRegisters {
    pub(super) fn from_history(history: &History) -> Self {
        let mut registers = Self::default();
        for call in history.calls() {
            match &call.operation {
                Operation::Write { key, value } => registers.record_if_nil(key, value),
                Operation::Cas { key, from, to } => {
                    registers.record_if_nil(key, from);
                    registers.record_if_nil(key, to);
                }
                Operation::Txn { micros } => {
                    for micro in micros {
                        if let MicroOp::Write { key, value } = micro {
                            registers.record_if_nil(key, value);
                            if value.document().is_some_and(|it| it.starts_with('[')) {
                                registers.with_lists.insert(key.clone());
                            }
                        }
                    }
                }
                _ => {}
            }
        }
        registers
    }

    fn record_if_nil(&mut self, key: &Scalar, value: &Scalar) {
        if value.is_null() {
            self.nullable.insert(key.clone());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nullable.is_empty() && self.with_lists.is_empty()
    }

    /// Rewrites the call's reads of nil or of a list as reads of one ordinary value.
    pub(super) fn rewrite_reads(&self, call: &mut Call) {
        match (&call.operation, &mut call.outcome) {
            (Operation::Read { key }, Outcome::Ok(Answer::Value(value @ None)))
                if self.nullable.contains(key) =>
            {
                *value = Some(Scalar::null());
            }
            (_, Outcome::Ok(Answer::Txn(micros))) => {
                for micro in micros {
                    if let MicroOp::Read { key, seen } = micro
                        && self.is_opaque_value(key, seen)
                    {
                        *seen = ReadObservation::Value(std::mem::take(seen).into_value());
                    }
                }
            }
            _ => {}
        }
    }

    fn is_opaque_value(&self, key: &Scalar, seen: &ReadObservation) -> bool {
        match seen {
            ReadObservation::Nothing => self.nullable.contains(key),
            ReadObservation::Value(_) => false,
            ReadObservation::List(_) => self.with_lists.contains(key),
        }
    }
}
