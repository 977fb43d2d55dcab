//! Gives nil and lists their meaning as values of registers.
//!
//! A history that writes nil, or compares with it, makes nil an ordinary value: every register holds
//! it at first, and a read that found nothing returned it. A transaction's read of a list is a read of
//! a value if lists are written to that key. After this step, no checker has to know of either case.

use std::collections::BTreeSet;

use tribunal_results::{
    Answer, Call, History, MicroOp, Operation, Outcome, ReadObservation, Scalar,
};

/// The registers whose reads have to be rewritten.
#[derive(Default)]
pub(super) struct SpecialRegisters {
    pub(super) nullable: BTreeSet<Scalar>,
    with_lists: BTreeSet<Scalar>,
}

impl SpecialRegisters {
    pub(super) fn of(history: &History) -> Self {
        let mut registers = Self::default();
        for call in history.calls() {
            match &call.operation {
                Operation::Write { key, value } => registers.note(key, value),
                Operation::Cas { key, from, to } => {
                    registers.note(key, from);
                    registers.note(key, to);
                }
                Operation::Txn { micros } => {
                    for micro in micros {
                        if let MicroOp::Write { key, value } = micro {
                            registers.note(key, value);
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

    fn note(&mut self, key: &Scalar, value: &Scalar) {
        if value.is_null() {
            self.nullable.insert(key.clone());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.nullable.is_empty() && self.with_lists.is_empty()
    }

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
                        && self.is_value(key, seen)
                    {
                        *seen = ReadObservation::Value(std::mem::take(seen).into_value());
                    }
                }
            }
            _ => {}
        }
    }

    fn is_value(&self, key: &Scalar, seen: &ReadObservation) -> bool {
        match seen {
            ReadObservation::Nothing => self.nullable.contains(key),
            ReadObservation::Value(_) => false,
            ReadObservation::List(_) => self.with_lists.contains(key),
        }
    }
}
