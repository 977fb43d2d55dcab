//! Long histories of registers, in a third of the space.
//!
//! A [`Call`] has room for every operation. Millions of reads and writes need less: a
//! [`LongHistory`] keeps them as numbers, and returns them for some keys at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::history::{Call, EventStamp, History};
use crate::operation::{Answer, Operation, Outcome, Reason};
use crate::{NodeId, Scalar};

/// Calls that are kept in one piece of memory.
const CHUNK: usize = 1 << 16;

/// A history that only has operations on registers, and too many for a [`History`].
#[derive(Debug, Default)]
pub struct LongHistory {
    pub(super) calls: CompactCalls,
    /// Everything else.
    pub(super) rest: History,
}

impl LongHistory {
    /// The history as a whole, which takes three times the space.
    pub fn whole(self) -> History {
        let places = 0..self.calls.count as u32;
        let calls = places.filter_map(|place| self.calls.get(place)).collect();
        self.rest.with_calls(calls)
    }

    /// Histories of some keys each, so that every key is in one of them. A history has at most so many
    /// calls, unless they are all on one key.
    pub fn parts(&self, calls_max: usize) -> impl Iterator<Item = History> {
        let by_key = self.calls.by_key();
        let mut keys = by_key.into_iter().peekable();
        std::iter::from_fn(move || {
            let mut places = keys.next()?;
            while let Some(more) = keys.next_if(|more| places.len() + more.len() <= calls_max) {
                places.extend(more);
            }
            places.sort_unstable();
            let calls = places.iter().filter_map(|place| self.calls.get(*place));
            Some(self.rest.with_calls(calls.collect()))
        })
    }
}

impl From<History> for LongHistory {
    fn from(mut rest: History) -> Self {
        let mut calls = CompactCalls::default();
        std::mem::take(&mut rest.calls)
            .into_iter()
            .for_each(|call| calls.push(call));
        Self { calls, rest }
    }
}

/// Calls on registers, by their places in the history.
#[derive(Debug, Default)]
pub(super) struct CompactCalls {
    chunks: Vec<Vec<CompactCall>>,
    count: usize,
    /// The few that have no compact form, or have not ended yet.
    whole: BTreeMap<u32, Call>,
    keys: NumberedValues<Scalar>,
    texts: NumberedValues<Arc<str>>,
    clients: NumberedValues<(u64, Option<NodeId>)>,
    reasons: NumberedValues<Reason>,
}

/// A call as numbers. Times and indexes of its end are relative to its beginning.
#[derive(Clone, Copy, Debug)]
struct CompactCall {
    invoked: EventStamp,
    /// What is written, what a compare-and-set writes, or what a read returned.
    value: i64,
    /// What a compare-and-set expects.
    expected: i64,
    ended: u32,
    lasted: u32,
    client: u32,
    key: u32,
    /// Why it failed or is unknown.
    reason: u32,
    kind: RegisterOperation,
    forms: [ValueForm; 2],
    outcome: CompactOutcome,
}

#[derive(Clone, Copy, Debug)]
enum RegisterOperation {
    Read,
    Write,
    Cas,
    /// It is one of those that are kept whole.
    Whole,
}

#[derive(Clone, Copy, Debug)]
enum ValueForm {
    Absent,
    Int,
    Text,
}

#[derive(Clone, Copy, Debug)]
enum CompactOutcome {
    Done,
    Value,
    Fail,
    Info,
}

impl CompactCalls {
    pub(super) const fn len(&self) -> usize {
        self.count
    }

    /// The calls without a compact form.
    pub(super) fn whole(&self) -> impl Iterator<Item = &Call> {
        self.whole.values()
    }

    pub(super) fn pending(&self, place: usize) -> Option<&Call> {
        self.whole.get(&u32::try_from(place).ok()?)
    }

    pub(super) fn pending_mut(&mut self, place: usize) -> Option<&mut Call> {
        self.whole.get_mut(&u32::try_from(place).ok()?)
    }

    /// Adds the next call.
    pub(super) fn push(&mut self, call: Call) {
        let compact = self.compacted(&call).unwrap_or_else(|| {
            let compact = self.placeholder(&call);
            self.whole.insert(self.count as u32, call);
            compact
        });
        match self.chunks.last_mut().filter(|chunk| chunk.len() < CHUNK) {
            Some(chunk) => chunk.push(compact),
            None => {
                let mut chunk = Vec::with_capacity(CHUNK);
                chunk.push(compact);
                self.chunks.push(chunk);
            }
        }
        self.count += 1;
    }

    /// Stands in the place of a call that is kept whole, and has its key.
    fn placeholder(&mut self, call: &Call) -> CompactCall {
        let key = call.operation.key().map(|key| self.keys.number(key));
        CompactCall {
            invoked: call.invoked,
            value: 0,
            expected: 0,
            ended: 0,
            lasted: 0,
            client: 0,
            key: key.unwrap_or_default(),
            reason: 0,
            kind: RegisterOperation::Whole,
            forms: [ValueForm::Absent; 2],
            outcome: CompactOutcome::Done,
        }
    }

    /// `None` if the call has no compact form.
    fn compacted(&mut self, call: &Call) -> Option<CompactCall> {
        let completed = call.completed?;
        let (ended, lasted) = (
            u32::try_from(completed.index - call.invoked.index).ok()?,
            u32::try_from(completed.time.checked_sub(call.invoked.time)?).ok()?,
        );
        let (kind, value, expected) = match &call.operation {
            Operation::Read { .. } => (RegisterOperation::Read, None, None),
            Operation::Write { value, .. } => (RegisterOperation::Write, Some(value), None),
            Operation::Cas { from, to, .. } => (RegisterOperation::Cas, Some(to), Some(from)),
            _ => return None,
        };
        let (outcome, value, reason) = match (&call.outcome, kind) {
            (Outcome::Ok(Answer::Value(seen)), RegisterOperation::Read) => {
                (CompactOutcome::Value, seen.as_ref(), None)
            }
            (Outcome::Ok(Answer::Done), _) => (CompactOutcome::Done, value, None),
            (Outcome::Ok(_), _) => return None,
            (Outcome::Fail(reason), _) => (CompactOutcome::Fail, value, Some(reason)),
            (Outcome::Info(reason), _) => (CompactOutcome::Info, value, Some(reason)),
        };
        let (value, expected) = (self.compact_value(value), self.compact_value(expected));
        Some(CompactCall {
            invoked: call.invoked,
            value: value.1,
            expected: expected.1,
            ended,
            lasted,
            client: self.clients.number(&(call.process, call.node.clone())),
            key: self.keys.number(call.operation.key()?),
            reason: reason.map_or(0, |reason| self.reasons.number(reason)),
            kind,
            forms: [value.0, expected.0],
            outcome,
        })
    }

    fn compact_value(&mut self, value: Option<&Scalar>) -> (ValueForm, i64) {
        match value {
            None => (ValueForm::Absent, 0),
            Some(Scalar::Int(n)) => (ValueForm::Int, *n),
            Some(Scalar::Text(text)) => (ValueForm::Text, self.texts.number(text).into()),
        }
    }

    fn value(&self, form: ValueForm, value: i64) -> Option<Scalar> {
        match form {
            ValueForm::Absent => None,
            ValueForm::Int => Some(Scalar::Int(value)),
            ValueForm::Text => self.texts.get(value as u32).map(Scalar::Text),
        }
    }

    fn row(&self, place: u32) -> Option<&CompactCall> {
        let place = place as usize;
        self.chunks.get(place / CHUNK)?.get(place % CHUNK)
    }

    /// The call at a place.
    fn get(&self, place: u32) -> Option<Call> {
        let compact = self.row(place)?;
        if matches!(compact.kind, RegisterOperation::Whole) {
            return self.whole.get(&place).cloned();
        }
        let key = self.keys.get(compact.key)?;
        let [value, expected] = compact.forms;
        let value = self.value(value, compact.value);
        let reason = || self.reasons.get(compact.reason);
        let outcome = match compact.outcome {
            CompactOutcome::Done => Outcome::Ok(Answer::Done),
            CompactOutcome::Value => Outcome::Ok(Answer::Value(value.clone())),
            CompactOutcome::Fail => Outcome::Fail(reason()?),
            CompactOutcome::Info => Outcome::Info(reason()?),
        };
        let operation = match compact.kind {
            RegisterOperation::Read | RegisterOperation::Whole => Operation::Read { key },
            RegisterOperation::Write => Operation::Write { key, value: value? },
            RegisterOperation::Cas => Operation::Cas {
                key,
                from: self.value(expected, compact.expected)?,
                to: value?,
            },
        };
        let (process, node) = self.clients.get(compact.client)?;
        Some(Call {
            process,
            node,
            operation,
            invoked: compact.invoked,
            completed: Some(EventStamp {
                index: compact.invoked.index + u64::from(compact.ended),
                time: compact.invoked.time + u64::from(compact.lasted),
            }),
            outcome,
            moved: 0,
        })
    }

    /// The places of the calls of each key.
    fn by_key(&self) -> Vec<Vec<u32>> {
        let rows = || self.chunks.iter().flatten();
        let mut counts = vec![0; self.keys.all.len()];
        for row in rows() {
            if let Some(count) = counts.get_mut(row.key as usize) {
                *count += 1;
            }
        }
        let mut places: Vec<Vec<u32>> = counts.into_iter().map(Vec::with_capacity).collect();
        for (place, row) in (0..).zip(rows()) {
            if let Some(of_key) = places.get_mut(row.key as usize) {
                of_key.push(place);
            }
        }
        places
    }
}

/// Values that many calls share, each with a number.
#[derive(Debug)]
struct NumberedValues<T> {
    all: Vec<T>,
    numbers: FxHashMap<T, u32>,
}

impl<T> Default for NumberedValues<T> {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            numbers: FxHashMap::default(),
        }
    }
}

impl<T: Clone + Eq + std::hash::Hash> NumberedValues<T> {
    fn number(&mut self, value: &T) -> u32 {
        if let Some(known) = self.numbers.get(value) {
            return *known;
        }
        let number = self.all.len() as u32;
        self.all.push(value.clone());
        self.numbers.insert(value.clone(), number);
        number
    }

    fn get(&self, number: u32) -> Option<T> {
        self.all.get(number as usize).cloned()
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;
    use crate::history::journal;

    /// Calls with every outcome, values of both types, and some without a compact form.
    const JOURNAL: &str = r#"{"format":"tribunal-history","version":2}
{"index":0,"time":1,"process":0,"node":"n1","type":"invoke","f":"write","key":"x","value":5}
{"index":1,"time":2,"process":1,"type":"invoke","f":"read","key":"x"}
{"index":2,"time":3,"process":0,"node":"n1","type":"ok","f":"write","key":"x","value":5}
{"index":3,"time":4,"process":1,"type":"ok","f":"read","key":"x","value":"a"}
{"index":4,"time":5,"process":1,"type":"invoke","f":"read","key":7}
{"index":5,"time":6,"process":2,"type":"invoke","f":"cas","key":7,"value":[1,"b"]}
{"index":6,"time":7,"process":1,"type":"ok","f":"read","key":7,"value":null}
{"index":7,"time":8,"process":2,"type":"fail","f":"cas","key":7,"value":[1,"b"],"error":{"code":"precondition-failed","text":"it was 2"}}
{"index":8,"time":9,"process":0,"node":"n1","type":"invoke","f":"write","key":7,"value":-1}
{"index":9,"time":9999999999,"process":0,"node":"n1","type":"ok","f":"write","key":7,"value":-1}
{"index":10,"time":9999999999,"process":4294967296,"type":"invoke","f":"read","key":"y"}
{"index":11,"time":9999999999,"process":1,"type":"invoke","f":"write","key":"y","value":1}
{"index":12,"time":9999999999,"process":1,"type":"info","f":"write","key":"y","value":1,"error":{"code":"timeout","text":""}}
"#;

    #[test]
    fn a_compact_history_is_the_same_history() {
        let history = journal::read(JOURNAL.as_bytes()).unwrap().history;
        let long = LongHistory::from(history.clone());
        for calls_max in [1, 3, 100] {
            let parts: Vec<History> = long.parts(calls_max).collect();
            assert_eq!(
                parts.len(),
                [3, 3, 1][usize::from(calls_max > 1) + usize::from(calls_max > 3)]
            );
            for part in parts {
                let keys = part.keys();
                assert_eq!(
                    part,
                    history.only(|call| keys.contains(call.operation.key().unwrap()))
                );
            }
        }
        assert_eq!(long.whole(), history);
    }

    #[test]
    fn only_long_histories_of_registers_are_compact() {
        let read = |last: &str, calls: u64| {
            let mut text = format!("{}\n", JOURNAL.lines().next().unwrap());
            for call in 0..calls {
                for (index, kind) in [(2 * call, "invoke"), (2 * call + 1, "ok")] {
                    text += &format!(
                        r#"{{"index":{index},"time":{index},"process":0,"type":"{kind}","f":"write","key":{},"value":1}}"#,
                        call % 7
                    );
                    text.push('\n');
                }
            }
            let index = 2 * calls;
            text += &format!(
                r#"{{"index":{index},"time":{index},"process":0,"type":"invoke",{last}}}"#
            );
            let same = journal::read(text.as_bytes()).unwrap().history;
            let journal::ReadJournal { journal, long, .. } =
                journal::read_longer(BufReader::with_capacity(5_000, text.as_bytes()), 1_000)
                    .unwrap();
            let is_long = long.is_some();
            assert_eq!(long.map_or(journal.history, LongHistory::whole), same);
            is_long
        };
        let (register, list) = (r#""f":"read","key":1"#, r#""f":"append","key":1,"value":2"#);
        assert!(!read(register, 900) && read(register, 5_000) && !read(list, 5_000));
    }
}
