//! Explains violations that involve only two values of a register.
//!
//! The rules look at the history up to the return of `last`, the first operation without a
//! linearization point. That operation requires the register to hold a value that we call *old*.
//! Each rule is sound on its own:
//!
//! * **retired**: after some event, *old* cannot become current again. That holds from the start
//!   if *old* is the initial, absent value. Otherwise it holds once all writes of *old* have
//!   returned. If *old* has only one writer, it holds once any operation that read or wrote it
//!   has returned, because such a value is current during a single interval.
//! * **superseded**: an operation between that event and the call of `last` had another value. So
//!   *old* had been replaced for good when `last` was called.
//! * **inversion**: *old* and *new* have one writer each. An operation with *new* began after *old*
//!   was retired, so *old* came first; but *new* was current before `last` was called.
//! * **fork**: two compare-and-sets succeeded on the same version.
//!
//! The rules *superseded* and *inversion* detect two values that must each precede the other. These
//! are the 2-cycles of zones in Gibbons & Korach, *Testing shared memories*, SIAM J. Comput. 26(4),
//! 1997.

use rustc_hash::FxHashMap;
use tribunal_results::{Answer, Call, Operation, Outcome};

use super::window;
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain;
use crate::linearizability::exact::register::{ABSENT, RegisterCallStep, RegisterStep, ValueId};

/// The maximum number of calls in an explanation. A longer one would not help the reader.
const CALLS_MAX: usize = 8;

/// Explains why `last` contradicts `prefix`, the calls before its return. `None` if no rule applies.
pub(super) fn explain_stale_value<'a>(
    name: &str,
    prefix: &[RegisterCallStep<'a>],
    last: &RegisterCallStep<'a>,
) -> Option<AnomalyFinding<'a>> {
    let old = last.op.step.required_value()?;
    let case = StaleValueCase {
        name,
        prefix,
        last,
        old,
        writers: prefix
            .iter()
            .filter(|e| e.op.step.written_value() == Some(old) && !e.is_same_call(last))
            .collect(),
    };
    let by_rule = || {
        case.explain_fork()
            .or_else(|| case.explain_superseded())
            .or_else(|| case.explain_inversion())
            .filter(|finding| finding.calls.len() <= CALLS_MAX)
    };
    // Choose the shorter explanation. If the stale value was written several times, the rules in
    // this module list all of those writes, so a counterexample made of the most recent calls is
    // usually shorter.
    match case.is_written_once() {
        true => by_rule(),
        false => explain_by_window(name, prefix, last).or_else(by_rule),
    }
}

/// Explains a violation by a few recent calls that have no valid order, regardless of other calls.
pub(super) fn explain_by_window<'a>(
    name: &str,
    prefix: &[RegisterCallStep<'a>],
    last: &RegisterCallStep<'a>,
) -> Option<AnomalyFinding<'a>> {
    let calls = window::find_local_counterexample(prefix, last)?;
    let sentence = match (calls.as_slice(), last.op.step.required_value()) {
        ([newer, _], Some(old)) if newer.op.ret < Some(last.op.call) => {
            let case = StaleValueCase {
                name,
                prefix,
                last,
                old,
                writers: Vec::new(),
            };
            let stale_read = case.describe_staleness(newer);
            let old = format_observed_value(last.call);
            format!("{stale_read}, and no client was writing {old} in between")
        }
        _ => format!(
            "{call_and_result}, {which_is_impossible}, regardless of other writes",
            call_and_result = explain::describe_result(last.call),
            which_is_impossible = explain::no_valid_order_clause(calls.len(), name),
        ),
    };
    Some(AnomalyFinding {
        name: anomaly_name(last),
        sentence,
        calls: calls.iter().map(|entry| entry.call).collect(),
        remarks: Vec::new(),
    })
}

const fn anomaly_name(last: &RegisterCallStep<'_>) -> &'static str {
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

/// The point after which a value cannot become current again.
struct ValueRetirement<'s, 'a> {
    /// The time after which the value cannot become current again; `None` if that holds from the
    /// start of the history.
    after: Option<u64>,
    /// The operation whose return proves that the value cannot become current again.
    witness: Option<&'s RegisterCallStep<'a>>,
}

impl<'s, 'a> StaleValueCase<'s, 'a> {
    /// Whether the stale value (`old`) was written at most once.
    fn is_written_once(&self) -> bool {
        self.old == ABSENT || self.writers.len() == 1
    }

    fn find_retirement(&self) -> Option<ValueRetirement<'s, 'a>> {
        if self.old == ABSENT {
            return Some(ValueRetirement {
                after: None,
                witness: None,
            });
        }
        let involves_old = |step: RegisterStep| {
            step.required_value() == Some(self.old) || step.written_value() == Some(self.old)
        };
        let witness: &RegisterCallStep<'a> = if self.is_written_once() {
            let involved = self
                .prefix
                .iter()
                .filter(|e| involves_old(e.op.step) && !e.is_same_call(self.last));
            involved
                .filter(|e| e.op.ret.is_some())
                .min_by_key(|e| e.op.ret)?
        } else if self.writers.iter().all(|e| e.op.ret.is_some()) {
            self.writers.iter().max_by_key(|e| e.op.ret)?
        } else {
            return None;
        };
        Some(ValueRetirement {
            after: witness.op.ret,
            witness: Some(witness),
        })
    }

    fn explain_fork(&self) -> Option<AnomalyFinding<'a>> {
        let RegisterStep::Cas(from, to) = self.last.op.step else {
            return None;
        };
        // Two compare-and-sets cannot both replace one value, unless the value was written again in
        // between, or the compare-and-set leaves it unchanged.
        if from == to || !self.is_written_once() {
            return None;
        }
        let is_rival = |e: &&RegisterCallStep<'a>| {
            matches!(e.op.step, RegisterStep::Cas(f, _) if f == from) && e.op.ret.is_some()
        };
        let other = self
            .prefix
            .iter()
            .filter(is_rival)
            .find(|e| !e.is_same_call(self.last))?;
        let old = format_observed_value(self.last.call);
        let sentence = format!(
            "{one_cas_succeeded} although {another_succeeded} too: both replaced the value {old}, which was written only once",
            one_cas_succeeded = explain::describe_ack(self.last.call),
            another_succeeded = explain::describe_ack(other.call),
        );
        Some(self.build_finding(sentence, &[other]))
    }

    fn explain_superseded(&self) -> Option<AnomalyFinding<'a>> {
        let settled = self.find_retirement()?;
        let is_between = |e: &&RegisterCallStep<'a>| {
            // Look for an operation that proves that the stale value was replaced. It must be
            // called after that value can no longer be written, and must return before `last` is
            // called.
            settled.after.is_none_or(|after| e.op.call > after)
                && e.op.ret.is_some_and(|ret| ret < self.last.op.call)
                && e.op.step.value_after() != self.old
        };
        // Prefer an acknowledged write to a read, since it is clearer evidence. Among equals,
        // prefer the latest.
        let rank = |e: &&RegisterCallStep<'a>| (e.op.step.written_value().is_some(), e.op.ret);
        let newer = self.prefix.iter().filter(is_between).max_by_key(rank)?;
        let mut calls: Vec<&RegisterCallStep<'a>> = vec![newer];
        calls.extend(settled.witness);
        if newer.op.step.written_value().is_none() {
            calls.extend(self.only_writer(newer.op.step.value_after()));
        }
        Some(self.build_finding(self.describe_staleness(newer), &calls))
    }

    fn explain_inversion(&self) -> Option<AnomalyFinding<'a>> {
        let settled = self.find_retirement().filter(|_| self.is_written_once())?;
        let shown = settled.witness?;
        let (after, called) = (settled.after?, self.last.op.call);
        let conflict = self
            .single_writer_zones()
            .into_iter()
            .filter(|zone| zone.first.op.ret.is_some_and(|ret| ret < called))
            .filter(|zone| zone.latest.op.call > after)
            .max_by_key(|zone| (zone.first.op.ret, zone.value))?;
        let calls = [shown, conflict.latest, conflict.first, conflict.writer];
        Some(self.build_finding(self.describe_staleness(conflict.first), &calls))
    }

    /// Returns the interval in which each value must have been current, for all values that were
    /// written exactly once, except the stale value `old`.
    fn single_writer_zones(&self) -> Vec<Zone<'s, 'a>> {
        let mut zones: FxHashMap<ValueId, Option<Zone<'s, 'a>>> = FxHashMap::default();
        for writer in self.prefix {
            let Some(value) = writer
                .op
                .step
                .written_value()
                .filter(|value| *value != self.old)
            else {
                continue;
            };
            let zone = Zone {
                value,
                writer,
                first: writer,
                latest: writer,
            };
            // Discard the interval of a value that is written a second time, since such a value can
            // be current more than once.
            zones
                .entry(value)
                .and_modify(|zone| *zone = None)
                .or_insert(Some(zone));
        }
        for entry in self.prefix.iter().filter(|e| e.op.ret.is_some()) {
            let Some(Some(zone)) = entry
                .op
                .step
                .required_value()
                .and_then(|v| zones.get_mut(&v))
            else {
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
            .filter(|e| e.op.step.written_value() == Some(value));
        writers.next().filter(|_| writers.next().is_none())
    }

    /// Describes how `last` saw the old value after `newer` had replaced it.
    fn describe_staleness(&self, newer: &RegisterCallStep<'a>) -> String {
        let value = format_resulting_value(newer.call);
        let evidence = if newer.op.step.written_value().is_some() {
            explain::describe_ack(newer.call)
        } else {
            format!(
                "p{process} had read {value} at {time}{node}",
                process = newer.call.process,
                time = explain::format_seconds(explain::end_time(newer.call)),
                node = explain::node_suffix(newer.call)
            )
        };
        // Only the value of a write that was never acknowledged can have been read before its commit.
        let is_dirty = newer.op.step.written_value().is_none()
            && (self.only_writer(newer.op.step.value_after())).is_some_and(|it| it.call.is_info());
        let evidence = match (is_dirty, self.last.op.step) {
            (false, _) => evidence,
            (true, RegisterStep::Cas(..)) => {
                format!("{evidence}: a read saw a write that was later lost")
            }
            (true, _) => {
                format!("{evidence}: a read saw a write that was later lost, or not yet replicated")
            }
        };
        match self.last.op.step {
            RegisterStep::Cas(..) => format!(
                "{cas_succeeded}, so it found {old}, after {evidence}",
                cas_succeeded = explain::describe_ack(self.last.call),
                old = format_observed_value(self.last.call)
            ),
            _ if self.old == ABSENT => {
                format!(
                    "{read_and_result}, after {evidence}",
                    read_and_result = explain::describe_result(self.last.call)
                )
            }
            _ => format!(
                "p{process} read the old value {key} → {old} at {time}{node}, after {evidence}",
                process = self.last.call.process,
                key = self.name,
                old = format_observed_value(self.last.call),
                time = explain::format_seconds(explain::end_time(self.last.call)),
                node = explain::node_suffix(self.last.call),
            ),
        }
    }

    fn build_finding(
        &self,
        sentence: String,
        others: &[&RegisterCallStep<'a>],
    ) -> AnomalyFinding<'a> {
        let all = self.writers.iter().chain(others).map(|e| e.call);
        let mut calls: Vec<&'a Call> = all.chain([self.last.call]).collect();
        calls.sort_by_key(|call| call.invoked.index);
        calls.dedup_by_key(|call| call.invoked.index);
        AnomalyFinding {
            name: anomaly_name(self.last),
            sentence,
            calls,
            remarks: Vec::new(),
        }
    }
}

/// The interval in which a value with one writer must have been current (Gibbons & Korach).
struct Zone<'s, 'a> {
    value: ValueId,
    writer: &'s RegisterCallStep<'a>,
    /// The first operation with this value to return. The value had become current by that return.
    first: &'s RegisterCallStep<'a>,
    /// The last operation with this value to be called. The value was current at or after that call.
    latest: &'s RegisterCallStep<'a>,
}

fn format_observed_value(call: &Call) -> String {
    match (&call.operation, &call.outcome) {
        (Operation::Cas { from, .. }, _) => from.to_string(),
        (_, Outcome::Ok(Answer::Value(Some(value)))) => value.to_string(),
        _ => "nothing".into(),
    }
}

fn format_resulting_value(call: &Call) -> String {
    match &call.operation {
        Operation::Write { value, .. } | Operation::Cas { to: value, .. } => value.to_string(),
        _ => format_observed_value(call),
    }
}
