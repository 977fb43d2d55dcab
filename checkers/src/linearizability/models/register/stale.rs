//! Explains contradictions that two values of a register suffice for.
//!
//! The rules look at the history up to the return of `last`, the first operation without a place in
//! any linearization. It needs the value *old*. Each rule is sound by itself:
//!
//! * **settled**: after some event, *old* cannot become current again. Either it is the initial
//!   absence, or all its writes had returned, or it has one writer and an operation that had
//!   returned found or wrote it (a value that is written once is current during one stretch of
//!   time).
//! * **superseded**: an operation between that event and the call of `last` had another value. So
//!   *old* was gone for good when `last` began.
//! * **inversion**: *old* and *new* have one writer each. An operation with *new* began after *old*
//!   was settled, so *old* came first; but *new* was current before `last` was called.
//! * **fork**: two compare-and-sets succeeded on the same version.
//!
//! Superseded and inversion are the 2-cycles of zones in Gibbons & Korach, *Testing shared
//! memories*, SIAM J. Comput. 26(4), 1997.

use rustc_hash::FxHashMap;
use tribunal_results::{Answer, Call, Operation, Outcome};

use super::window;
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain;
use crate::linearizability::exact::register::{ABSENT, RegisterCallStep, RegisterStep, ValueId};

/// An explanation with more calls than this explains little.
const CALLS_MAX: usize = 8;

/// Why `last` has no place after `prefix`, all calls before it returned; `None` without a rule.
pub(super) fn explain<'a>(
    name: &str,
    prefix: &[RegisterCallStep<'a>],
    last: &RegisterCallStep<'a>,
) -> Option<AnomalyFinding<'a>> {
    let old = last.op.step.needs()?;
    let scene = StaleValueCase {
        name,
        prefix,
        last,
        old,
        writers: prefix
            .iter()
            .filter(|e| e.op.step.sets() == Some(old) && !e.is(last))
            .collect(),
    };
    let by_rule = || {
        scene
            .fork()
            .or_else(|| scene.superseded())
            .or_else(|| scene.inversion())
            .filter(|found| found.calls.len() <= CALLS_MAX)
    };
    match scene.once() {
        true => by_rule(),
        false => isolated(name, prefix, last).or_else(by_rule),
    }
}

/// A few calls that no order explains, whatever others did meanwhile.
pub(super) fn isolated<'a>(
    name: &str,
    prefix: &[RegisterCallStep<'a>],
    last: &RegisterCallStep<'a>,
) -> Option<AnomalyFinding<'a>> {
    let calls = window::contradiction(prefix, last)?;
    let sentence = match (calls.as_slice(), last.op.step.needs()) {
        ([newer, _], Some(old)) if newer.op.ret < Some(last.op.call) => {
            let scene = StaleValueCase {
                name,
                prefix,
                last,
                old,
                writers: Vec::new(),
            };
            let (after, old) = (scene.after(newer), found(last.call));
            format!("{after}, and nobody was writing {old} in between")
        }
        _ => format!(
            "{}, {}, whatever others wrote",
            explain::done(last.call),
            explain::impossible_in_any_order(calls.len(), name),
        ),
    };
    Some(AnomalyFinding {
        name: anomaly(last),
        sentence,
        calls: calls.iter().map(|entry| entry.call).collect(),
        remarks: Vec::new(),
    })
}

const fn anomaly(last: &RegisterCallStep<'_>) -> &'static str {
    match last.op.step {
        RegisterStep::Read(_) => "stale-read",
        _ => "not-linearizable",
    }
}

struct StaleValueCase<'s, 'a> {
    name: &'s str,
    prefix: &'s [RegisterCallStep<'a>],
    last: &'s RegisterCallStep<'a>,
    old: ValueId,
    writers: Vec<&'s RegisterCallStep<'a>>,
}

/// When a value was settled: from then on, it cannot become current again.
struct ValueRetirement<'s, 'a> {
    /// Time of the event; `None` if it is before all others.
    after: Option<u64>,
    /// The operation that proves it.
    shown_by: Option<&'s RegisterCallStep<'a>>,
}

impl<'s, 'a> StaleValueCase<'s, 'a> {
    /// Whether *old* was written at most once.
    fn once(&self) -> bool {
        self.old == ABSENT || self.writers.len() == 1
    }

    fn settled(&self) -> Option<ValueRetirement<'s, 'a>> {
        if self.old == ABSENT {
            return Some(ValueRetirement {
                after: None,
                shown_by: None,
            });
        }
        let step_has =
            |step: RegisterStep| step.needs() == Some(self.old) || step.sets() == Some(self.old);
        let shown_by: &RegisterCallStep<'a> = if self.once() {
            let has = self
                .prefix
                .iter()
                .filter(|e| step_has(e.op.step) && !e.is(self.last));
            has.filter(|e| e.op.ret.is_some())
                .min_by_key(|e| e.op.ret)?
        } else if self.writers.iter().all(|e| e.op.ret.is_some()) {
            self.writers.iter().max_by_key(|e| e.op.ret)?
        } else {
            return None;
        };
        Some(ValueRetirement {
            after: shown_by.op.ret,
            shown_by: Some(shown_by),
        })
    }

    fn fork(&self) -> Option<AnomalyFinding<'a>> {
        let RegisterStep::Cas(from, to) = self.last.op.step else {
            return None;
        };
        if from == to || !self.once() {
            return None;
        }
        let same = |e: &&RegisterCallStep<'a>| {
            matches!(e.op.step, RegisterStep::Cas(f, _) if f == from) && e.op.ret.is_some()
        };
        let other = self.prefix.iter().filter(same).find(|e| !e.is(self.last))?;
        let old = found(self.last.call);
        let sentence = format!(
            "{} although {} too: both found {old}, which was written only once",
            explain::acknowledged(self.last.call),
            explain::acknowledged(other.call),
        );
        Some(self.contradiction(sentence, &[other]))
    }

    fn superseded(&self) -> Option<AnomalyFinding<'a>> {
        let settled = self.settled()?;
        let between = |e: &&RegisterCallStep<'a>| {
            settled.after.is_none_or(|after| e.op.call > after)
                && e.op.ret.is_some_and(|ret| ret < self.last.op.call)
                && e.op.step.leaves() != self.old
        };
        // An acknowledged write is the clearest evidence, then the latest operation.
        let rank = |e: &&RegisterCallStep<'a>| (e.op.step.sets().is_some(), e.op.ret);
        let newer = self.prefix.iter().filter(between).max_by_key(rank)?;
        let mut calls: Vec<&RegisterCallStep<'a>> = vec![newer];
        calls.extend(settled.shown_by);
        if newer.op.step.sets().is_none() {
            calls.extend(self.only_writer(newer.op.step.leaves()));
        }
        Some(self.contradiction(self.after(newer), &calls))
    }

    fn inversion(&self) -> Option<AnomalyFinding<'a>> {
        let settled = self.settled().filter(|_| self.once())?;
        let shown = settled.shown_by?;
        let (after, called) = (settled.after?, self.last.op.call);
        let conflict = self
            .zones()
            .into_iter()
            .filter(|zone| zone.first.op.ret.is_some_and(|ret| ret < called))
            .filter(|zone| zone.latest.op.call > after)
            .max_by_key(|zone| (zone.first.op.ret, zone.value))?;
        let calls = [shown, conflict.latest, conflict.first, conflict.writer];
        Some(self.contradiction(self.after(conflict.first), &calls))
    }

    /// The zones of all values except *old* that have one writer.
    fn zones(&self) -> Vec<Zone<'s, 'a>> {
        let mut zones: FxHashMap<ValueId, Option<Zone<'s, 'a>>> = FxHashMap::default();
        for writer in self.prefix {
            let Some(value) = writer.op.step.sets().filter(|value| *value != self.old) else {
                continue;
            };
            let zone = Zone {
                value,
                writer,
                first: writer,
                latest: writer,
            };
            // A value with a second writer has no zone.
            zones
                .entry(value)
                .and_modify(|zone| *zone = None)
                .or_insert(Some(zone));
        }
        for entry in self.prefix.iter().filter(|e| e.op.ret.is_some()) {
            let Some(Some(zone)) = entry.op.step.needs().and_then(|v| zones.get_mut(&v)) else {
                continue;
            };
            if zone.first.op.ret.is_none_or(|ret| entry.op.ret < Some(ret)) {
                zone.first = entry;
            }
            if entry.op.call > zone.latest.op.call {
                zone.latest = entry;
            }
        }
        zones.into_values().flatten().collect()
    }

    fn only_writer(&self, value: ValueId) -> Option<&'s RegisterCallStep<'a>> {
        let mut writers = self
            .prefix
            .iter()
            .filter(|e| e.op.step.sets() == Some(value));
        writers.next().filter(|_| writers.next().is_none())
    }

    /// Says what `last` saw after `newer` had replaced it.
    fn after(&self, newer: &RegisterCallStep<'a>) -> String {
        let value = left(newer.call);
        let evidence = if newer.op.step.sets().is_some() {
            explain::acknowledged(newer.call)
        } else {
            format!(
                "p{} had read {value} at {}{}",
                newer.call.process,
                explain::seconds(explain::ended(newer.call)),
                explain::place(newer.call)
            )
        };
        match self.last.op.step {
            RegisterStep::Cas(..) => format!(
                "{}, so it found {}, after {evidence}",
                explain::acknowledged(self.last.call),
                found(self.last.call)
            ),
            _ if self.old == ABSENT => {
                format!("{}, after {evidence}", explain::done(self.last.call))
            }
            _ => format!(
                "p{} read the old value {} → {} at {}{}, after {evidence}",
                self.last.call.process,
                self.name,
                found(self.last.call),
                explain::seconds(explain::ended(self.last.call)),
                explain::place(self.last.call),
            ),
        }
    }

    fn contradiction(
        &self,
        sentence: String,
        others: &[&RegisterCallStep<'a>],
    ) -> AnomalyFinding<'a> {
        let all = self.writers.iter().chain(others).map(|e| e.call);
        let mut calls: Vec<&'a Call> = all.chain([self.last.call]).collect();
        calls.sort_by_key(|call| call.invoked.index);
        calls.dedup_by_key(|call| call.invoked.index);
        AnomalyFinding {
            name: anomaly(self.last),
            sentence,
            calls,
            remarks: Vec::new(),
        }
    }
}

/// The time during which a value with one writer must have been current (Gibbons & Korach).
struct Zone<'s, 'a> {
    value: ValueId,
    writer: &'s RegisterCallStep<'a>,
    /// The first operation with this value to return: the value was current before.
    first: &'s RegisterCallStep<'a>,
    /// The last operation with this value to be called: it was current at that time or later.
    latest: &'s RegisterCallStep<'a>,
}

fn found(call: &Call) -> String {
    match (&call.operation, &call.outcome) {
        (Operation::Cas { from, .. }, _) => from.to_string(),
        (_, Outcome::Ok(Answer::Value(Some(value)))) => value.to_string(),
        _ => "nothing".into(),
    }
}

fn left(call: &Call) -> String {
    match &call.operation {
        Operation::Write { value, .. } | Operation::Cas { to: value, .. } => value.to_string(),
        _ => found(call),
    }
}
