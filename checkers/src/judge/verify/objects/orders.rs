//! An exhaustive search over the orders of a few calls.

use std::collections::{BTreeMap, HashMap, HashSet};

use tribunal_results::Assumptions;

use super::effect::{CallEffect, CallEffects, ReplayState};
use crate::judge::verify::VerificationError;

/// The maximum number of states that the search visits before it gives up.
const VISITS_MAX: usize = 200_000;
/// The maximum number of earlier states with which the search compares a new one.
const COMPARED_MAX: usize = 64;

/// One of the anomaly's calls. Its effects must be applied in order.
struct RequiredCall<'a> {
    from: u64,
    due: Option<u64>,
    parts: CallEffects<'a>,
    /// The client that made the call, if the call must follow that client's earlier calls. `None`
    /// if the call is ordered by real time instead.
    client: Option<u64>,
}

/// The calls that an order must explain, and the effects that other calls may have had.
pub(super) struct ObjectOrderSearch<'a> {
    assume: &'a Assumptions,
    initial: ReplayState<'a>,
    required: Vec<RequiredCall<'a>>,
    /// Maps each effect that calls outside the anomaly may have had to the event intervals of those
    /// calls. The effect may occur once per interval. Equal effects are interchangeable, so a
    /// search state only counts how many of them were used.
    optional: BTreeMap<CallEffect<'a>, Vec<(u64, u64)>>,
}

/// A state of the search: how many effects of each required call have been applied, how often each
/// optional effect has been used, and the resulting state of the object.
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
            required: Vec::new(),
            optional: BTreeMap::new(),
        }
    }

    /// Applies effects to the initial state.
    pub(super) fn apply_initial_effects(&mut self, effects: &[CallEffect<'a>]) {
        for effect in effects {
            self.initial.apply(effect, self.assume);
        }
    }

    /// Adds one of the anomaly's calls, whose effects (`parts`) must take place between the event
    /// indices `from` and `due`. If `due` is `None`, the call is indeterminate and need not take
    /// effect. If `client` is set, the call must follow that client's earlier calls.
    pub(super) fn add_required_call(
        &mut self,
        from: u64,
        due: Option<u64>,
        parts: CallEffects<'a>,
        client: Option<u64>,
    ) {
        self.required.push(RequiredCall {
            from,
            due,
            parts,
            client,
        });
    }

    /// Adds an effect that may have occurred at any time between two events.
    pub(super) fn add_optional_effect(&mut self, interval: (u64, u64), effect: CallEffect<'a>) {
        let known = self.optional.entry(effect).or_default();
        known.push(interval);
        known.sort_unstable();
    }

    /// The number of optional effects.
    pub(super) fn optional_count(&self) -> usize {
        self.optional.values().map(Vec::len).sum()
    }

    pub(super) fn has_valid_order(&self) -> Result<bool, VerificationError> {
        let start = OrderSearchState {
            done: vec![0; self.required.len()],
            used: vec![0; self.optional.len()],
            state: self.initial.clone(),
        };
        // Depth-first search with memoized states (Wing & Gong 1993; Lowe 2017).
        let mut seen = HashSet::from([start.clone()]);
        let mut uses: HashMap<_, Vec<Vec<usize>>> = HashMap::new();
        let mut work = vec![start];
        while let Some(current) = work.pop() {
            let Some(due) = self.next_deadline(&current) else {
                return Ok(true);
            };
            for next in self.successor_states(&current, due) {
                // Unused optional effects never hurt. So a state can be skipped if another one with
                // the same progress and value has used no effect more often.
                let earlier = uses.entry((next.done.clone(), next.state.clone()));
                let earlier = earlier.or_default();
                let uses_fewer =
                    |used: &Vec<usize>| used.iter().zip(&next.used).all(|(a, b)| a <= b);
                if !earlier.iter().any(uses_fewer) && seen.insert(next.clone()) {
                    if earlier.len() < COMPARED_MAX {
                        earlier.push(next.used.clone());
                    }
                    work.push(next);
                }
            }
            if seen.len() > VISITS_MAX {
                return Err(VerificationError::unable(
                    "there are too many orders for an exhaustive search",
                ));
            }
        }
        Ok(false)
    }

    /// The earliest completion index among the required calls that still have effects to apply;
    /// `None` if only indeterminate calls remain.
    fn next_deadline(&self, current: &OrderSearchState<'a>) -> Option<u64> {
        let open = self.required.iter().zip(&current.done);
        open.filter(|(call, done)| **done < call.parts.len())
            .filter_map(|(call, _)| call.due)
            .min()
    }

    fn successor_states(
        &self,
        current: &OrderSearchState<'a>,
        due: u64,
    ) -> Vec<OrderSearchState<'a>> {
        let mut successors = Vec::new();
        for (at, call) in self.required.iter().enumerate() {
            let done = current.done.get(at).copied().unwrap_or_default();
            let waits = |(other, done): (&RequiredCall<'_>, &usize)| {
                let is_open = other.due.is_some() && *done < other.parts.len();
                is_open && other.client.is_some() && other.client == call.client
            };
            // Without real time, a call waits only for the unfinished earlier calls of its client.
            let mut earlier = self.required.iter().zip(&current.done).take(at);
            if earlier.any(waits) {
                continue;
            }
            // A call can take effect next only if it was invoked before `due`, the earliest
            // completion among the calls that still have to take effect.
            if let Some(effect) = call.parts.get(done).filter(|_| call.from < due)
                && let Some(state) = current.state.state_after(effect, self.assume)
            {
                let mut next = OrderSearchState {
                    state,
                    ..current.clone()
                };
                next.done.iter_mut().skip(at).take(1).for_each(|n| *n += 1);
                successors.push(next);
            }
        }
        // An optional effect is no longer available if its call returned before the invocation of a
        // required call that has already taken effect.
        let started = self.required.iter().zip(&current.done);
        let started = started
            .filter(|(_, done)| **done > 0)
            .map(|(call, _)| call.from);
        let latest = started.max().unwrap_or(0);
        for (at, (effect, intervals)) in self.optional.iter().enumerate() {
            let used = current.used.get(at).copied().unwrap_or_default();
            let available = intervals.partition_point(|(from, _)| *from <= due);
            let mut started_intervals = intervals.iter().take(available);
            let is_available =
                used < available && started_intervals.any(|(_, until)| *until >= latest);
            // An optional effect that changes nothing is never needed.
            if is_available
                && let Some(state) = current.state.state_after(effect, self.assume)
                && state != current.state
            {
                let mut next = OrderSearchState {
                    state,
                    ..current.clone()
                };
                next.used.iter_mut().skip(at).take(1).for_each(|n| *n += 1);
                successors.push(next);
            }
        }
        successors
    }
}
