//! Summarizes transactions that read several keys. For each key that was read, the summary records
//! only whether the key had a value.

use smallvec::SmallVec;
use tribunal_results::{Answer, Call, MicroOp, Operation, Outcome, ReadObservation, Scalar};

use super::effect_deadline;
use crate::history::normal::{MicroOpKind, TransactionHistory};

pub(crate) struct FirstWrites<'a> {
    pub(crate) key: &'a Scalar,
    /// The earliest invoked write of this key, among those that succeeded or are indeterminate.
    pub(crate) first: Option<&'a Call>,
    /// The write that was acknowledged first.
    pub(crate) acknowledged: Option<&'a Call>,
}

/// The keys that a transaction read before writing them, and whether each had a value.
pub(crate) struct GroupRead<'a> {
    pub(crate) call: &'a Call,
    /// Pairs the numeric id of each key that was read with whether the key had a value. Sorted by id.
    pub(crate) keys: SmallVec<(u32, bool), 8>,
}

#[derive(Default)]
pub(crate) struct GroupReads<'a> {
    pub(crate) registers: Vec<FirstWrites<'a>>,
    /// The transactions that read several keys, in order of invocation.
    pub(crate) reads: Vec<GroupRead<'a>>,
}

impl<'a> GroupReads<'a> {
    /// Collects the reads of two or more keys. An append counts as a write, and a list has a value
    /// once it has an element.
    pub(crate) fn from_transactions(txns: &TransactionHistory<'a>) -> Self {
        let mut registers = Self::default();
        let keys = (0..txns.key_count()).filter_map(|key| txns.key(key));
        registers.registers.extend(keys.map(|key| FirstWrites {
            key,
            first: None,
            acknowledged: None,
        }));
        for txn in 0..txns.len() {
            let Some(call) = txns.call(txn) else {
                continue;
            };
            let mut keys: SmallVec<(u32, bool), 8> = SmallVec::new();
            let mut written: SmallVec<u32, 4> = SmallVec::new();
            for step in txns.steps(txn) {
                let has_value = match step.did {
                    MicroOpKind::UnknownRead => continue,
                    MicroOpKind::Wrote | MicroOpKind::Appended => {
                        written.push(step.key);
                        if let Some(register) = registers.registers.get_mut(step.key as usize) {
                            register.record_write(call);
                        }
                        continue;
                    }
                    MicroOpKind::Saw => true,
                    MicroOpKind::SawNothing => false,
                    MicroOpKind::SawList => !txns.list_elements(step).is_empty(),
                };
                if !written.contains(&step.key) {
                    keys.push((step.key, has_value));
                }
            }
            keys.sort_by_key(|(number, _)| *number);
            keys.dedup_by_key(|(number, _)| *number);
            if keys.len() > 1 {
                registers.reads.push(GroupRead { call, keys });
            }
        }
        registers
    }

    pub(crate) fn first_writes(&self, key_number: u32) -> Option<&FirstWrites<'a>> {
        self.registers.get(key_number as usize)
    }
}

impl<'a> FirstWrites<'a> {
    fn record_write(&mut self, call: &'a Call) {
        if call.is_fail() {
            return;
        }
        self.first = self.first.or(Some(call));
        if call.is_ok()
            && self
                .acknowledged
                .is_none_or(|known| effect_deadline(call) < effect_deadline(known))
        {
            self.acknowledged = Some(call);
        }
    }
}

/// Returns the first value that a call read from `key` if `is_read` is true, or else the first
/// value that it wrote to `key`. If the value is a list, returns its first element.
pub(crate) fn first_accessed_value<'a>(
    call: &'a Call,
    key: &Scalar,
    is_read: bool,
) -> Option<&'a Scalar> {
    let steps = match (&call.operation, &call.outcome) {
        (_, Outcome::Ok(Answer::Txn(steps))) | (Operation::Txn { micros: steps }, _) => steps,
        (Operation::Write { value, .. } | Operation::Append { value, .. }, _) => {
            return (!is_read).then_some(value);
        }
        _ => return None,
    };
    let mut steps = steps.iter().filter(|step| step.key() == key);
    steps.find_map(|step| match step {
        MicroOp::Write { value, .. } | MicroOp::Append { value, .. } if !is_read => Some(value),
        MicroOp::Read { seen, .. } if is_read => match seen {
            ReadObservation::Nothing => None,
            ReadObservation::Value(value) => Some(value),
            ReadObservation::List(list) => list.first(),
        },
        _ => None,
    })
}
