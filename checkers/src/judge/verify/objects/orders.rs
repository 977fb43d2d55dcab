//! All orders of a few calls.

use std::collections::{BTreeMap, HashSet};

use tribunal_results::Assumptions;

use super::effect::{CallEffect, CallEffects, ReplayState};
use crate::judge::verify::VerificationError;

/// The most ways in which things may stand that are tried.
const VISITS_MAX: usize = 200_000;

/// A call with the parts of its effect, of which each comes after the one before.
struct RequiredCall<'a> {
    from: u64,
    due: Option<u64>,
    parts: CallEffects<'a>,
    /// Whose earlier calls must come first, if not time decides.
    client: Option<u64>,
}

/// Calls that have to fit, and effects that there may have been besides.
pub(super) struct ObjectOrderSearch<'a> {
    assume: &'a Assumptions,
    initial: ReplayState<'a>,
    chosen: Vec<RequiredCall<'a>>,
    /// Equal effects are interchangeable: between which events there may be one more of each.
    optional: BTreeMap<CallEffect<'a>, Vec<(u64, u64)>>,
}

/// How much of each call is done, how often each optional effect was used, and what is there.
#[derive(Clone, PartialEq, Eq, Hash)]
struct OrderSearchState<'a> {
    done: Vec<usize>,
    used: Vec<usize>,
    state: ReplayState<'a>,
}

impl<'a> ObjectOrderSearch<'a> {
    pub(super) fn new(assume: &'a Assumptions) -> Self {
        Self {
            assume,
            initial: ReplayState::default(),
            chosen: Vec::new(),
            optional: BTreeMap::new(),
        }
    }

    /// Applies effects before all calls.
    pub(super) fn initialize(&mut self, effects: &[CallEffect<'a>]) {
        for effect in effects {
            self.initial.takes(effect, self.assume);
        }
    }

    /// Adds a call; without an end it need not take effect.
    pub(super) fn call(
        &mut self,
        from: u64,
        due: Option<u64>,
        parts: CallEffects<'a>,
        client: Option<u64>,
    ) {
        self.chosen.push(RequiredCall {
            from,
            due,
            parts,
            client,
        });
    }

    /// Adds an effect that there may have been at any time between two events.
    pub(super) fn optional(&mut self, lasted: (u64, u64), effect: CallEffect<'a>) {
        let known = self.optional.entry(effect).or_default();
        known.push(lasted);
        known.sort_unstable();
    }

    /// How many optional effects there are.
    pub(super) fn options(&self) -> usize {
        self.optional.values().map(Vec::len).sum()
    }

    pub(super) fn exists(&self) -> Result<bool, VerificationError> {
        let start = OrderSearchState {
            done: vec![0; self.chosen.len()],
            used: vec![0; self.optional.len()],
            state: self.initial.clone(),
        };
        let mut seen = HashSet::from([start.clone()]);
        let mut work = vec![start];
        while let Some(standing) = work.pop() {
            let Some(due) = self.due(&standing) else {
                return Ok(true);
            };
            for next in self.next(&standing, due) {
                if seen.insert(next.clone()) {
                    work.push(next);
                }
            }
            if seen.len() > VISITS_MAX {
                return Err(VerificationError::unable(
                    "there are too many orders to try",
                ));
            }
        }
        Ok(false)
    }

    /// By when something has to happen; `None` if nothing has to any more.
    fn due(&self, standing: &OrderSearchState<'a>) -> Option<u64> {
        let open = self.chosen.iter().zip(&standing.done);
        open.filter(|(call, done)| **done < call.parts.len())
            .filter_map(|(call, _)| call.due)
            .min()
    }

    fn next(&self, standing: &OrderSearchState<'a>, due: u64) -> Vec<OrderSearchState<'a>> {
        let mut all = Vec::new();
        for (at, call) in self.chosen.iter().enumerate() {
            let done = standing.done.get(at).copied().unwrap_or_default();
            let waits = |(other, done): (&RequiredCall<'_>, &usize)| {
                let is_open = other.due.is_some() && *done < other.parts.len();
                is_open && other.client.is_some() && other.client == call.client
            };
            let mut earlier = self.chosen.iter().zip(&standing.done).take(at);
            if earlier.any(waits) {
                continue;
            }
            if let Some(effect) = call.parts.get(done).filter(|_| call.from < due)
                && let Some(state) = standing.state.after(effect, self.assume)
            {
                let mut next = OrderSearchState {
                    state,
                    ..standing.clone()
                };
                next.done.iter_mut().skip(at).take(1).for_each(|n| *n += 1);
                all.push(next);
            }
        }
        // Whatever takes effect next had not returned when this call was invoked.
        let begun = self.chosen.iter().zip(&standing.done);
        let begun = begun
            .filter(|(_, done)| **done > 0)
            .map(|(call, _)| call.from);
        let latest = begun.max().unwrap_or(0);
        for (at, (effect, lasted)) in self.optional.iter().enumerate() {
            let used = standing.used.get(at).copied().unwrap_or_default();
            let begun = lasted.partition_point(|(from, _)| *from <= due);
            let mut begun_ones = lasted.iter().take(begun);
            let at_hand = used < begun && begun_ones.any(|(_, until)| *until >= latest);
            if at_hand
                && let Some(state) = standing.state.after(effect, self.assume)
                && state != standing.state
            {
                let mut next = OrderSearchState {
                    state,
                    ..standing.clone()
                };
                next.used.iter_mut().skip(at).take(1).for_each(|n| *n += 1);
                all.push(next);
            }
        }
        all
    }
}
