//! The sources of what transactions read: another transaction, or the initial content of an object.

use std::sync::LazyLock;

use rustc_hash::FxHashMap;
use tribunal_results::Scalar;

use super::MicroOpKind;

/// Stands for no number.
const NONE: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadOrigin {
    /// The object was empty.
    Nothing,
    /// No transaction wrote the value.
    Nobody,
    /// This transaction's last write or append to the key.
    Final(u32),
    /// An intermediate write or append of this transaction: it wrote to the key again.
    Middle(u32),
    /// The reader itself, before or after the read.
    Own,
    /// Only failed transactions wrote the value; this is one of them.
    Failed(u32),
    /// More than one transaction may have written the value.
    Several,
}

impl ReadOrigin {
    /// The other transaction that wrote the value, if it may have taken effect.
    pub(crate) const fn writer(self) -> Option<u32> {
        match self {
            Self::Final(writer) | Self::Middle(writer) => Some(writer),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct ValueWrite {
    key: u32,
    txn: u32,
    step: u32,
    standing: WriterStatus,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriterStatus {
    Single,
    Failed,
    Several,
}

#[derive(Debug, Default)]
pub(super) struct ReadOrigins {
    /// For each value, the write to the key that it was written to first.
    first: Vec<ValueWrite>,
    /// Writes of the same values to other keys, by [`pair`].
    more: FxHashMap<u64, ValueWrite>,
    /// For each key, the last transaction that wrote to it, and the step.
    last: Vec<(u32, u32)>,
    /// For each step, whether its transaction wrote to the same key again.
    overwritten: Vec<bool>,
    twice: Option<(u32, u32)>,
}

/// A key and a value as one number, which is quicker to compare.
const fn pair(key: u32, value: u32) -> u64 {
    (key as u64) << 32 | value as u64
}

impl ReadOrigins {
    pub(super) fn new(steps: usize, values: usize, keys: usize) -> Self {
        let none = ValueWrite {
            key: NONE,
            txn: NONE,
            step: NONE,
            standing: WriterStatus::Single,
        };
        Self {
            first: vec![none; values],
            more: FxHashMap::default(),
            last: vec![(NONE, NONE); keys],
            overwritten: vec![false; steps],
            twice: None,
        }
    }

    /// Records that `txn` wrote a value to a key. All steps must be added in order.
    pub(super) fn add(&mut self, value: u32, (key, step): (u32, u32), (txn, failed): (u32, bool)) {
        if let Some(last) = self.last.get_mut(key as usize) {
            let before = std::mem::replace(last, (txn, step));
            if before.0 == txn
                && let Some(overwritten) = self.overwritten.get_mut(before.1 as usize)
            {
                *overwritten = true;
            }
        }
        let new = ValueWrite {
            key,
            txn,
            step,
            standing: if failed {
                WriterStatus::Failed
            } else {
                WriterStatus::Single
            },
        };
        let Some(first) = self.first.get_mut(value as usize) else {
            return;
        };
        let entry = if first.key == NONE || first.key == key {
            first
        } else {
            let none = ValueWrite { key: NONE, ..new };
            self.more.entry(pair(key, value)).or_insert(none)
        };
        // A failed write does not matter if there is another one.
        if entry.key == NONE || (entry.standing == WriterStatus::Failed && !failed) {
            *entry = new;
        } else if !failed {
            entry.standing = WriterStatus::Several;
            self.twice = self.twice.or(Some((key, value)));
        }
    }

    pub(super) fn of(&self, reader: u32, key: u32, seen: Option<u32>) -> ReadOrigin {
        let Some(value) = seen else {
            return ReadOrigin::Nothing;
        };
        let Some(entry) = self.entry(key, value) else {
            return ReadOrigin::Nobody;
        };
        let overwritten = self.overwritten.get(entry.step as usize);
        match entry.standing {
            WriterStatus::Several => ReadOrigin::Several,
            _ if entry.txn == reader => ReadOrigin::Own,
            WriterStatus::Failed => ReadOrigin::Failed(entry.txn),
            WriterStatus::Single if overwritten == Some(&true) => ReadOrigin::Middle(entry.txn),
            WriterStatus::Single => ReadOrigin::Final(entry.txn),
        }
    }

    /// The transaction and the step that wrote the value, unless there are several.
    pub(super) fn writer(&self, key: u32, value: u32) -> Option<(u32, u32)> {
        let entry = self.entry(key, value)?;
        (entry.standing != WriterStatus::Several).then_some((entry.txn, entry.step))
    }

    fn entry(&self, key: u32, value: u32) -> Option<&ValueWrite> {
        let first = self.first.get(value as usize);
        let here = first.filter(|entry| entry.key == key);
        here.or_else(|| self.more.get(&pair(key, value)))
    }

    /// The first key and value with several writes, so that reads have several possible sources.
    pub(super) const fn twice(&self) -> Option<(u32, u32)> {
        self.twice
    }
}

/// The name of the value that nobody wrote.
pub(super) static NOTHING: LazyLock<Scalar> = LazyLock::new(|| "nothing".into());

/// The initial content of an object, by the numbers of its values.
#[derive(Debug, Default)]
struct InitialObject {
    values: Vec<u32>,
    is_list: bool,
    /// Whether an initial value was written again, so that a read of it has two possible sources.
    again: bool,
}

/// The initial contents of objects, by the numbers of their keys.
#[derive(Debug, Default)]
pub(super) struct InitialObjects(FxHashMap<u32, InitialObject>);

impl InitialObjects {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds an initial value. The elements of a list must come in order.
    pub(super) fn add(&mut self, key: u32, value: u32, is_list: bool) {
        let first = self.0.entry(key).or_default();
        first.is_list = is_list;
        first.values.push(value);
    }

    pub(super) fn written(&mut self, key: u32, value: u32) {
        if let Some(first) = self.0.get_mut(&key) {
            first.again |= first.values.contains(&value);
        }
    }

    /// The initial values of objects to which one of these was written again.
    pub(super) fn again(&self) -> impl Iterator<Item = (u32, u32)> {
        let again = self.0.iter().filter(|(_, first)| first.again);
        again.flat_map(|(key, first)| first.values.iter().map(|value| (*key, *value)))
    }

    /// The initial value of a register, unless it was written again.
    pub(super) fn register(&self, key: u32) -> Option<u32> {
        let first = self
            .0
            .get(&key)
            .filter(|first| !first.is_list && !first.again);
        first?.values.first().copied()
    }

    /// The initial value of a register, if it was written again.
    pub(super) fn rewritten_register(&self, key: u32) -> Option<u32> {
        let first = self
            .0
            .get(&key)
            .filter(|first| !first.is_list && first.again);
        first?.values.first().copied()
    }

    /// The initial elements of a list, unless one of them was written again.
    pub(super) fn list(&self, key: u32) -> &[u32] {
        let first = self
            .0
            .get(&key)
            .filter(|first| first.is_list && !first.again);
        first.map_or(&[], |first| &first.values)
    }
}

/// What a step read, if all objects count as empty at the beginning.
pub(super) enum AdjustedObservation {
    Same,
    Nothing,
    /// A value that nobody wrote.
    Nobodys,
    List(Vec<u32>),
}

/// Removes the initial contents from what transactions read.
pub(super) struct ObservationAdjuster<'f> {
    pub(super) firsts: &'f InitialObjects,
    pub(super) nobodys: u32,
    pub(super) listed: Vec<u32>,
    pub(super) list_starts: Vec<u32>,
}

impl ObservationAdjuster<'_> {
    /// What a step read. `value` is the number of a value or of a list.
    pub(super) fn seen(&self, did: MicroOpKind, key: u32, value: u32) -> AdjustedObservation {
        let is_of = |wanted: bool| self.firsts.0.get(&key).is_some_and(|f| f.is_list == wanted);
        let (register, list) = (self.firsts.register(key), self.firsts.list(key));
        match did {
            MicroOpKind::Saw if register == Some(value) => AdjustedObservation::Nothing,
            MicroOpKind::SawNothing if is_of(false) => AdjustedObservation::Nobodys,
            MicroOpKind::SawNothing if is_of(true) => AdjustedObservation::List(vec![self.nobodys]),
            MicroOpKind::SawList => {
                let at = |place: u32| self.list_starts.get(place as usize).map(|at| *at as usize);
                let range = at(value).unwrap_or(0)..at(value + 1).unwrap_or(0);
                let seen = self.listed.get(range).unwrap_or_default();
                AdjustedObservation::List(match seen.strip_prefix(list) {
                    Some(rest) => rest.to_vec(),
                    None => [&[self.nobodys], seen].concat(),
                })
            }
            _ => AdjustedObservation::Same,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{ReadOrigin, ReadOrigins};

    const KEY: u32 = 0;
    const READER: u32 = 9;

    #[test]
    fn a_value_is_traced_to_who_alone_may_have_written_it() {
        let mut origins = ReadOrigins::new(8, 8, 2);
        origins.add(0, (KEY, 0), (0, false));
        origins.add(1, (KEY, 1), (0, false));
        origins.add(2, (KEY, 2), (1, true));
        origins.add(3, (KEY, 3), (2, true));
        origins.add(3, (KEY, 4), (3, false));
        let of = |value| origins.of(READER, KEY, Some(value));
        assert_eq!(of(0), ReadOrigin::Middle(0));
        assert_eq!(of(1), ReadOrigin::Final(0));
        assert_eq!(of(2), ReadOrigin::Failed(1));
        assert_eq!(of(3), ReadOrigin::Final(3), "who failed wrote nothing");
        assert_eq!(of(4), ReadOrigin::Nobody);
        assert_eq!(origins.of(READER, KEY, None), ReadOrigin::Nothing);
        assert_eq!(origins.of(0, KEY, Some(1)), ReadOrigin::Own);
        assert_eq!(origins.twice(), None);
    }

    #[test]
    fn one_value_in_two_keys_is_no_doubt_but_twice_in_one_is() {
        let mut origins = ReadOrigins::new(8, 8, 2);
        origins.add(0, (0, 0), (0, false));
        origins.add(0, (1, 1), (1, false));
        assert_eq!(origins.of(READER, 0, Some(0)), ReadOrigin::Final(0));
        assert_eq!(origins.of(READER, 1, Some(0)), ReadOrigin::Final(1));
        origins.add(0, (1, 2), (2, false));
        assert_eq!(origins.of(READER, 1, Some(0)), ReadOrigin::Several);
        assert_eq!(origins.writer(1, 0), None);
        assert_eq!(origins.twice(), Some((1, 0)));
    }
}
