//! Finds single jobs, elements and increments that missed their deadline while other work went on.
//!
//! A system need not be fair, so that is only a hazard. Work that is never done is a loss, which the
//! workload's own checker reports. Logs and feeds deliver in order, so nothing overtakes their messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Answer, Nanos, Operation, Outcome, Scalar};

use super::obligation::{CompletedCall, Invocation, Obligations, SECOND};
use super::outage::Outage;
use super::periods::Stalls;
use crate::findings::explain::format_seconds;

/// The jobs of one set, or the elements of one queue.
#[derive(Debug, Default)]
struct Backlog {
    /// When each item was accepted that no read has shown yet.
    pending: BTreeMap<Scalar, Nanos>,
    /// The elements that were delivered while they were not pending, as before their acknowledgement.
    delivered: BTreeSet<Scalar>,
    /// By the start of each quiet period, its last read that missed all pending items.
    misses: BTreeMap<Nanos, Nanos>,
}

impl Backlog {
    /// Removes an item, and returns the longest time without a fault in which reads missed it.
    fn remove(&mut self, item: &Scalar) -> Option<(Nanos, Nanos)> {
        let accepted = self.pending.remove(item)?;
        let misses = self
            .misses
            .iter()
            .rev()
            .take_while(|(_, read)| **read > accepted);
        let spans = misses.map(|(start, read)| (accepted.max(*start), *read));
        spans.max_by_key(|(from, to)| to - from)
    }

    fn record_miss(&mut self, read: &CompletedCall<'_>) {
        self.misses
            .extend(read.period.map(|period| (period.start, read.invoked)));
    }
}

/// The values that a counter may have.
#[derive(Debug, Default)]
struct Counter {
    min: i128,
    max: i128,
    /// The acknowledged increments whose deadline has not passed, with their times.
    recent: VecDeque<(Nanos, i64)>,
}

impl Counter {
    /// Widens the range by an increment that may be applied, or with a `sign` of -1 undoes that.
    fn allow(&mut self, by: i64, sign: i128) {
        self.min += sign * i128::from(by.min(0));
        self.max += sign * i128::from(by.max(0));
    }

    fn require_increments_until(&mut self, time: Nanos) {
        while let Some(&(accepted, by)) = self.recent.front()
            && accepted <= time
        {
            self.recent.pop_front();
            self.min += i128::from(by.max(0));
            self.max += i128::from(by.min(0));
        }
    }
}

#[derive(Debug)]
struct Delay {
    symptom: String,
    span: (Nanos, Nanos),
}

#[derive(Debug, Default)]
pub(super) struct LateWork {
    limit: Nanos,
    /// By the key of their set or queue.
    backlogs: BTreeMap<Scalar, Backlog>,
    counters: BTreeMap<Scalar, Counter>,
    /// The longest delay that began in each second. Stalls of the machine may turn out to explain some.
    delays: BTreeMap<u64, Delay>,
}

impl LateWork {
    pub(super) fn new(limit: Nanos) -> Self {
        Self {
            limit,
            ..Self::default()
        }
    }

    fn record_delay(&mut self, symptom: String, span: (Nanos, Nanos)) {
        let second = span.0 / SECOND;
        let known = self.delays.get(&second).map(|delay| delay.span);
        if known.is_none_or(|(from, to)| to - from < span.1 - span.0) {
            self.delays.insert(second, Delay { symptom, span });
        }
    }

    fn backlog(&mut self, key: &Scalar) -> &mut Backlog {
        self.backlogs.entry(key.clone()).or_default()
    }

    fn record_shown(&mut self, key: &Scalar, item: &Scalar, noun: &str) {
        let missed = self.backlog(key).remove(item);
        if let Some(span) = missed.filter(|(from, to)| to - from >= self.limit) {
            self.record_delay(format!("{noun} {item} of {key} waited"), span);
        }
    }

    fn record_count(&mut self, key: &Scalar, value: i64, call: &CompletedCall<'_>) {
        let due = call.invoked.checked_sub(self.limit);
        let Some((counter, due)) = self.counters.get_mut(key).zip(due) else {
            return;
        };
        counter.require_increments_until(due);
        let is_calm = call.period.is_some_and(|period| period.start <= due);
        if is_calm && !(counter.min..=counter.max).contains(&value.into()) {
            let symptom = format!("counter {key} at {} lacked an increment", call.node);
            self.record_delay(symptom, (due, call.invoked));
        }
    }
}

impl Obligations for LateWork {
    fn find_gap(&self, stalls: &Stalls) -> Option<Gap> {
        let lasted = |delay: &&Delay| stalls.running_time(delay.span);
        let late = self
            .delays
            .values()
            .filter(|delay| lasted(delay) >= self.limit);
        let Delay { symptom, span } = late.max_by_key(lasted)?;
        let text = format!(
            "{symptom} from {} to {}, without a fault (limit {})",
            format_seconds(span.0),
            format_seconds(span.1),
            format_seconds(self.limit),
        );
        let gap = Gap::new(GapKind::Hazard, text).with_subject("late work");
        Some(
            gap.with_remedy(
                "check whether newer work can starve older work, or raise `catch_up_ms`",
            ),
        )
    }

    fn begin_call(&mut self, call: &Invocation<'_>) {
        if let Operation::Increment { key, by } = call.operation {
            self.counters.entry(key.clone()).or_default().allow(*by, 1);
        }
    }

    fn end_call(&mut self, call: &CompletedCall<'_>) -> Vec<Outage> {
        match (call.operation, call.outcome) {
            (Operation::Add { key, value } | Operation::Enqueue { key, value }, Outcome::Ok(_)) => {
                let backlog = self.backlog(key);
                if !backlog.delivered.remove(value) {
                    backlog.pending.insert(value.clone(), call.completed);
                }
            }
            (Operation::Members { key }, Outcome::Ok(Answer::Values(jobs))) => {
                jobs.iter()
                    .for_each(|job| self.record_shown(key, job, "job"));
                self.backlog(key).record_miss(call);
            }
            (Operation::Dequeue { key }, Outcome::Ok(Answer::Value(Some(element)))) => {
                let backlog = self.backlog(key);
                if !backlog.pending.contains_key(element) {
                    backlog.delivered.insert(element.clone());
                }
                self.record_shown(key, element, "element");
            }
            // While a queue delivers others, an element may be late only because clients take too few.
            (Operation::Dequeue { key }, Outcome::Ok(_)) => self.backlog(key).record_miss(call),
            (Operation::Increment { key, by }, outcome) => {
                let counter = self.counters.entry(key.clone()).or_default();
                match outcome {
                    Outcome::Ok(_) => counter.recent.push_back((call.completed, *by)),
                    Outcome::Fail(_) => counter.allow(*by, -1),
                    Outcome::Info(_) => {}
                }
            }
            (Operation::Count { key }, Outcome::Ok(Answer::Value(Some(Scalar::Int(value))))) => {
                self.record_count(key, *value, call);
            }
            _ => {}
        }
        Vec::new()
    }
}
