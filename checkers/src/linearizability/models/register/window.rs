//! Explains a violation by the calls shortly before it.
//!
//! If the values of a register repeat, a read may have seen any of many writes. Most of them cannot
//! matter, because they had returned before another value was observed. So a few calls around the
//! read suffice: no order explains them, whatever the register held before, and whatever the other
//! calls did in the meantime.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::linearizability::exact::register::{ABSENT, RegisterCallStep, RegisterStep, ValueId};

/// The maximum number of recent calls among which a counterexample is sought.
const CALLS_MAX: usize = 32;
/// The maximum number of states that are explored for one selection of calls.
const STATES_MAX: usize = 20_000;

/// Finds a minimal set of recent calls, including `last`, whose results are impossible in every
/// order. Returns the calls sorted by invocation, or `None` if the last [`CALLS_MAX`] calls contain
/// no such set.
pub(super) fn find_local_counterexample<'s, 'a>(
    prefix: &'s [RegisterCallStep<'a>],
    last: &RegisterCallStep<'a>,
) -> Option<Vec<&'s RegisterCallStep<'a>>> {
    let certain = prefix.iter().filter(|entry| entry.op.ret.is_some());
    let mut latest: Vec<&RegisterCallStep<'a>> = certain.collect();
    // Sort by return, latest first. `last` returned after all other calls, so it comes first.
    latest.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.op.ret));
    debug_assert!(
        latest.first().is_none_or(|first| first.is_same_call(last)),
        "`last` must be the latest return"
    );
    let writers = ValueWriters::new(prefix);
    let is_refuted = |calls: &[&RegisterCallStep<'_>]| writers.has_no_valid_order(calls);
    // Double the number of recent calls that are considered, until no order explains them.
    let mut count = 2;
    let mut kept = loop {
        let window = latest.get(..count.min(latest.len()))?;
        if is_refuted(window) {
            break window.to_vec();
        }
        if count >= latest.len().min(CALLS_MAX) {
            return None;
        }
        count *= 2;
    };
    // Then drop calls that are not needed, oldest first. Index 0 is `last`, which stays.
    for at in (1..kept.len()).rev() {
        let mut fewer = kept.clone();
        fewer.remove(at);
        if is_refuted(&fewer) {
            kept = fewer;
        }
    }
    kept.sort_unstable_by_key(|entry| entry.op.call);
    Some(kept)
}

/// The operations that may have written each value.
struct ValueWriters(FxHashMap<ValueId, Vec<PossibleWrite>>);

struct PossibleWrite {
    called: u64,
    returned: u64,
    /// The expected value, if the write is a compare-and-set.
    needs: Option<ValueId>,
}

/// A bit set of the applied calls, and the register's value, or `None` if that is unknown.
type RegisterState = (u64, Option<ValueId>);

/// The time between two consecutive calls of a candidate counterexample, in which calls outside the
/// counterexample may take effect. It lasts from the invocation of the first call to the return of
/// the second.
#[derive(Clone, Copy)]
struct Gap {
    after: Option<u64>,
    before: u64,
    /// The value of the register at the start of the gap.
    held: Option<ValueId>,
}

impl ValueWriters {
    fn new(entries: &[RegisterCallStep<'_>]) -> Self {
        let mut writers: FxHashMap<ValueId, Vec<PossibleWrite>> = FxHashMap::default();
        for RegisterCallStep { op, .. } in entries {
            if let Some(value) = op.step.written_value() {
                writers.entry(value).or_default().push(PossibleWrite {
                    called: op.call,
                    returned: op.ret.unwrap_or(u64::MAX),
                    needs: op.step.required_value(),
                });
            }
        }
        Self(writers)
    }

    /// Whether the results of `calls` are impossible in every order. We assume that every other
    /// call can write its value any number of times while it is pending. That allows more than can
    /// really happen, so a result of `true` proves a violation.
    fn has_no_valid_order(&self, calls: &[&RegisterCallStep<'_>]) -> bool {
        let all_done = (1_u64 << calls.len()) - 1;
        let mut seen: FxHashSet<RegisterState> = FxHashSet::default();
        let mut work: Vec<RegisterState> = vec![(0, None)];
        while let Some((done, held)) = work.pop() {
            if done == all_done {
                return false;
            }
            // Giving up is sound: it only means that this set of calls is not used as the
            // counterexample.
            if seen.len() > STATES_MAX {
                return false;
            }
            let is_done = |at: usize| done >> at & 1 == 1;
            let remaining = || (0..).zip(calls).filter(|(at, _)| !is_done(*at));
            let applied = (0..).zip(calls).filter(|(at, _)| is_done(*at));
            let gap = Gap {
                after: applied.map(|(_, entry)| entry.op.call).max(),
                before: remaining()
                    .filter_map(|(_, entry)| entry.op.ret)
                    .min()
                    .unwrap_or(u64::MAX),
                held,
            };
            // A call can go next only if no other remaining call returned before it was called.
            for (at, entry) in remaining().filter(|(_, entry)| entry.op.call <= gap.before) {
                let may_hold = |value| self.can_hold_value(value, calls, gap, &mut Vec::new());
                let fits = match entry.op.step {
                    RegisterStep::Write(_) => true,
                    RegisterStep::Read(needed) | RegisterStep::Cas(needed, _) => may_hold(needed),
                    RegisterStep::Not(value) => {
                        let mut others = self.0.keys().filter(|other| **other != value);
                        held != Some(value) || others.any(|other| may_hold(*other))
                    }
                };
                let resulting = entry
                    .op
                    .step
                    .written_value()
                    .or_else(|| entry.op.step.required_value());
                let next = (done | 1 << at, resulting.or(held));
                if fits && seen.insert(next) {
                    work.push(next);
                }
            }
        }
        true
    }

    /// Whether calls that are not in `calls` can make the register hold `value` during the gap.
    /// `visited` lists the values already tried, so that the recursion along chains of
    /// compare-and-sets ends.
    fn can_hold_value(
        &self,
        value: ValueId,
        calls: &[&RegisterCallStep<'_>],
        gap: Gap,
        visited: &mut Vec<ValueId>,
    ) -> bool {
        if gap.held == Some(value) || value == ABSENT && gap.after.is_none() {
            return true;
        }
        if visited.contains(&value) {
            return false;
        }
        visited.push(value);
        let is_selected = |called: u64| calls.iter().any(|entry| entry.op.call == called);
        self.0.get(&value).into_iter().flatten().any(|write| {
            write.called <= gap.before
                && gap.after.is_none_or(|after| write.returned >= after)
                && !is_selected(write.called)
                && write.needs.is_none_or(|needed| {
                    gap.after.is_none() || self.can_hold_value(needed, calls, gap, visited)
                })
        })
    }
}
