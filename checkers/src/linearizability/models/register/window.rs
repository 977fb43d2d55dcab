//! Explains contradictions by what happened shortly before.
//!
//! Of a register whose values repeat, any of many writes may have written what a read returned. Most of
//! them cannot matter: they had returned before another value was there. So a few calls around the
//! answer suffice: whatever the register held before, and whatever all others did while they lasted, no
//! order explains these.

use rustc_hash::{FxHashMap, FxHashSet};

use crate::linearizability::exact::register::{ABSENT, RegisterCallStep, RegisterStep, ValueId};

/// The most calls among which a contradiction is looked for.
const CALLS_MAX: usize = 32;
/// The most ways in which things may stand that are tried for one selection.
const STATES_MAX: usize = 20_000;

/// The fewest calls, `last` among them, that no order explains, in the order of their invocation; `None`
/// if they are not found.
pub(super) fn contradiction<'s, 'a>(
    prefix: &'s [RegisterCallStep<'a>],
    last: &RegisterCallStep<'a>,
) -> Option<Vec<&'s RegisterCallStep<'a>>> {
    let certain = prefix.iter().filter(|entry| entry.op.ret.is_some());
    let mut latest: Vec<&RegisterCallStep<'a>> = certain.collect();
    // `last` returned after all others.
    latest.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.op.ret));
    debug_assert!(
        latest.first().is_none_or(|first| first.is(last)),
        "it returned last"
    );
    let writers = ValueWriters::of(prefix);
    let refutes = |calls: &[&RegisterCallStep<'_>]| writers.refute(calls);
    let mut count = 2;
    let mut found = loop {
        let some = latest.get(..count.min(latest.len()))?;
        if refutes(some) {
            break some.to_vec();
        }
        if count >= latest.len().min(CALLS_MAX) {
            return None;
        }
        count *= 2;
    };
    // The oldest first, which matter least.
    for at in (1..found.len()).rev() {
        let mut fewer = found.clone();
        fewer.remove(at);
        if refutes(&fewer) {
            found = fewer;
        }
    }
    found.sort_unstable_by_key(|entry| entry.op.call);
    Some(found)
}

/// Who may have written each value.
struct ValueWriters(FxHashMap<ValueId, Vec<PossibleWrite>>);

struct PossibleWrite {
    called: u64,
    returned: u64,
    /// What it had to find.
    needs: Option<ValueId>,
}

/// Which calls are done, and what the register holds; `None` if that is unknown.
type RegisterState = (u64, Option<ValueId>);

/// When a call may have taken effect that nobody asked about: after the invocation of one call, and before
/// the return of another.
#[derive(Clone, Copy)]
struct Meanwhile {
    after: Option<u64>,
    before: u64,
    /// What the register held when it began.
    held: Option<ValueId>,
}

impl ValueWriters {
    fn of(entries: &[RegisterCallStep<'_>]) -> Self {
        let mut writers: FxHashMap<ValueId, Vec<PossibleWrite>> = FxHashMap::default();
        for RegisterCallStep { op, .. } in entries {
            if let Some(value) = op.step.sets() {
                writers.entry(value).or_default().push(PossibleWrite {
                    called: op.call,
                    returned: op.ret.unwrap_or(u64::MAX),
                    needs: op.step.needs(),
                });
            }
        }
        Self(writers)
    }

    /// Whether no order of the calls explains their answers. All others may have written their values at
    /// any time while they lasted.
    fn refute(&self, calls: &[&RegisterCallStep<'_>]) -> bool {
        let all = (1_u64 << calls.len()) - 1;
        let mut seen: FxHashSet<RegisterState> = FxHashSet::default();
        let mut work: Vec<RegisterState> = vec![(0, None)];
        while let Some((done, held)) = work.pop() {
            if done == all {
                return false;
            }
            if seen.len() > STATES_MAX {
                return false;
            }
            let is_done = |at: usize| done >> at & 1 == 1;
            let open = || (0..).zip(calls).filter(|(at, _)| !is_done(*at));
            let so_far = (0..).zip(calls).filter(|(at, _)| is_done(*at));
            let meanwhile = Meanwhile {
                after: so_far.map(|(_, entry)| entry.op.call).max(),
                before: open()
                    .filter_map(|(_, entry)| entry.op.ret)
                    .min()
                    .unwrap_or(u64::MAX),
                held,
            };
            for (at, entry) in open().filter(|(_, entry)| entry.op.call <= meanwhile.before) {
                let may_be = |value| self.may_hold(value, calls, meanwhile, &mut Vec::new());
                let fits = match entry.op.step {
                    RegisterStep::Write(_) => true,
                    RegisterStep::Read(needed) | RegisterStep::Cas(needed, _) => may_be(needed),
                    RegisterStep::Not(value) => {
                        let mut others = self.0.keys().filter(|other| **other != value);
                        held != Some(value) || others.any(|other| may_be(*other))
                    }
                };
                let left = entry.op.step.sets().or_else(|| entry.op.step.needs());
                let next = (done | 1 << at, left.or(held));
                if fits && seen.insert(next) {
                    work.push(next);
                }
            }
        }
        true
    }

    /// Whether the register may hold a value by what others wrote meanwhile. `asked` has the values
    /// that this question is part of.
    fn may_hold(
        &self,
        value: ValueId,
        calls: &[&RegisterCallStep<'_>],
        meanwhile: Meanwhile,
        asked: &mut Vec<ValueId>,
    ) -> bool {
        if meanwhile.held == Some(value) || value == ABSENT && meanwhile.after.is_none() {
            return true;
        }
        if asked.contains(&value) {
            return false;
        }
        asked.push(value);
        let is_named = |called: u64| calls.iter().any(|entry| entry.op.call == called);
        self.0.get(&value).into_iter().flatten().any(|write| {
            write.called <= meanwhile.before
                && meanwhile.after.is_none_or(|after| write.returned >= after)
                && !is_named(write.called)
                && write.needs.is_none_or(|needed| {
                    meanwhile.after.is_none() || self.may_hold(needed, calls, meanwhile, asked)
                })
        })
    }
}
