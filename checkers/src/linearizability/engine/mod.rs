//! Decides whether a history of one object is linearizable, for any sequential [`Model`].
//!
//! The basis is just-in-time linearization (Lowe, *Testing for linearizability*, 2017). It goes
//! through the events with the set of all possible *configurations*: the model's state, and which
//! open operations took effect already. An operation is linearized only when its return forces it.
//! We depart from the paper to keep the set small:
//!
//! * An observer (read-only step) takes effect as soon as it can, and never branches.
//! * An indeterminate operation may stay unused forever. So it is applied only if the next step
//!   needs the state that it leaves, and no open operation that must happen anyway does the same.
//! * A configuration *dominates* another one with the same state and the same open mutators
//!   applied, if it observed at least as much and used no more indeterminate operations. The other
//!   one is dropped ([`configuration::Antichain`]). Of the indeterminate operations, a weaker one
//!   counts as no more than a stronger one: a compare-and-set no more than a write of the same
//!   value.
//! * An open write whose value no completed operation needs takes effect just before another write,
//!   which hides it.
//! * Of open operations with the same effect, the first to return takes effect first.
//!
//! No strategy is fast on all histories, so three share the work: breadth-first over all
//! configurations, breadth-first over merged ones, which can only refute ([`breadth_first`]), and
//! depth-first (Wing & Gong 1993, [`depth_first`]).
//!
//! Memory depends on how many operations overlap, not on the length of the history, except for the
//! recorded order (eight bytes for each operation) and what the depth-first search remembers.

mod breadth_first;
mod configuration;
mod depth_first;
mod pending;
mod transitions;

use crate::checker::Budget;
pub(crate) use crate::linearizability::model::{Model, TimedStep};
use LinearizationProgress::{Decided, Ended, Until};
use breadth_first::NarrowingStrategy;
pub(crate) use depth_first::BYTES_SHARE;
use depth_first::DepthFirstStrategy;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinearizationSearchOutcome {
    Linearizable,
    /// The operations invoked before this one (an index into the input) returned have no
    /// linearization: the first of which this is true, but for the narrowed search.
    Stuck(usize),
    /// The budget ran out at the event of this index. The history before it is linearizable.
    Exhausted(u64),
    /// More than [`WIDTH_MAX`] operations were open at this event. What was before is linearizable.
    TooWide(u64),
}

/// The most operations that may be open at once: a configuration has one bit for each.
pub(crate) const WIDTH_MAX: u32 = u128::BITS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LinearizationSearchResult {
    pub(crate) finding: LinearizationSearchOutcome,
    /// Configurations created, plus the cost of comparing them.
    pub(crate) steps: u64,
    pub(crate) peak: u64,
    /// If a search found a linearization: the operations that took effect, as indices into the
    /// input. `None` if there were too many to record.
    pub(crate) order: Option<Vec<usize>>,
}

/// Steps of a strategy in one turn: a base, and more for each operation.
const TURN_STEPS: u64 = 1_000;
const TURN_STEPS_EACH: u64 = 20;

/// Steps of the breadth-first strategy in its first turn, if at most `OVERLAP_MAX` operations
/// overlap: such a history is refuted quickly.
const FIRST_STEPS: u64 = 10_000;
const FIRST_STEPS_EACH: u64 = 200;
const FIRST_STEPS_MAX: u64 = 250_000;
const OVERLAP_MAX: usize = 24;

/// Cost of a depth-first step, in breadth-first steps.
const DEPTH_COST: u64 = 2;

/// A [`quick_search`] ends if it reaches no later event within this number of steps. Its limit in
/// all is a base and more for each operation.
const QUICK_STEPS: u64 = 2_000;
const QUICK_STEPS_EACH: u64 = 10;

/// A search that can be paused and continued.
pub(super) trait LinearizationStrategy {
    /// Continues until more than `steps` steps were made in all.
    fn run(&mut self, steps: u64) -> LinearizationProgress;

    fn steps(&self) -> u64;

    fn peak(&self) -> u64;

    /// The linearization that was found, if it was recorded.
    fn order(&self) -> Option<Vec<usize>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinearizationProgress {
    Decided(LinearizationSearchOutcome),
    /// It was paused. The history before the event of this index is linearizable.
    Until(u64),
    /// It gave up, and the history before this event is linearizable.
    Ended(u64),
}

/// Searches for a linearization. Observers without a return are ignored.
///
/// Depth-first search is fast on linearizable histories, breadth-first search on others. So after a
/// [`quick_search`] both take turns, and together need about twice as long as the better one.
pub(crate) fn search<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
) -> LinearizationSearchResult {
    let seen = quick_search(model, ops, budget);
    if seen.steps >= budget.steps
        || !matches!(seen.finding, LinearizationSearchOutcome::Exhausted(_))
    {
        return seen;
    }
    let steps = budget.steps - seen.steps;
    let mut searched = search_in_turns(model, ops, Budget { steps, ..budget });
    searched.steps += seen.steps;
    searched
}

/// Searches with both strategies in turns: for histories that a [`quick_search`] did not decide.
pub(crate) fn search_in_turns<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
) -> LinearizationSearchResult {
    let timeline = timeline(ops);
    let (mut spent, mut peak, mut furthest) = (0, 0, 0);
    let depth = DepthFirstStrategy::new(model, ops, &timeline, budget);
    let wide = NarrowingStrategy::new(model, ops, &timeline, budget);
    let mut ways: Vec<(Box<dyn LinearizationStrategy + '_>, u64)> =
        vec![(Box::new(wide), 1), (Box::new(depth), DEPTH_COST)];
    let steps = |base, each| base + each * ops.len() as u64;
    let turn = steps(TURN_STEPS, TURN_STEPS_EACH);
    let mut allowance = match overlap(ops, &timeline) {
        0..=OVERLAP_MAX => steps(FIRST_STEPS, FIRST_STEPS_EACH).min(FIRST_STEPS_MAX),
        _ => turn,
    }
    .max(turn);
    let mut decided = None;
    while decided.is_none() && !ways.is_empty() && spent < budget.steps {
        ways.retain_mut(|(way, cost)| {
            if decided.is_some() || spent >= budget.steps {
                return true;
            }
            let before = way.steps();
            let reached = way.run((allowance / *cost).min(before + budget.steps - spent));
            spent += way.steps() - before;
            peak = way.peak().max(peak);
            match reached {
                Decided(finding) => decided = Some((finding, way.order())),
                Until(event) | Ended(event) => furthest = event.max(furthest),
            }
            !matches!(reached, Ended(_))
        });
        allowance += turn;
    }
    let (finding, order) =
        decided.unwrap_or((LinearizationSearchOutcome::Exhausted(furthest), None));
    LinearizationSearchResult {
        finding,
        steps: spent,
        peak,
        order: order.filter(|_| finding == LinearizationSearchOutcome::Linearizable),
    }
}

/// Depth-first search as long as it makes progress: enough for most valid histories.
pub(crate) fn quick_search<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
) -> LinearizationSearchResult {
    let timeline = timeline(ops);
    let mut depth = DepthFirstStrategy::new(model, ops, &timeline, budget);
    let most = QUICK_STEPS + QUICK_STEPS_EACH * ops.len() as u64;
    let most = most.min(budget.steps);
    let mut furthest = 0;
    let finding = loop {
        // The shorter the rest, the fewer steps a linearization of it takes.
        let left = timeline.len() - timeline.partition_point(|(event, ..)| *event <= furthest);
        let turn = QUICK_STEPS.min(100 + left as u64 / 2);
        match depth.run((depth.steps() + turn).min(most)) {
            Decided(finding) => break finding,
            Until(event) if event > furthest && depth.steps() < most => furthest = event,
            Until(event) | Ended(event) => break LinearizationSearchOutcome::Exhausted(event),
        }
    };
    LinearizationSearchResult {
        finding,
        steps: depth.steps(),
        peak: depth.peak(),
        order: depth.order(),
    }
}

/// A call or a return: its index, whether it is a return, and the operation.
pub(crate) type OperationEvent = (u64, bool, usize);

/// Calls and returns in order. Calls come first at the same index: intervals are closed.
pub(crate) fn timeline<S>(ops: &[TimedStep<S>]) -> Vec<OperationEvent> {
    let returns = ops
        .iter()
        .enumerate()
        .filter_map(|(at, op)| op.ret.map(|ret| (ret, true, at)));
    let mut events: Vec<_> = returns.collect();
    events.sort_unstable_by_key(|&(index, _, at)| (index, at));
    events.extend(ops.iter().enumerate().map(|(at, op)| (op.call, false, at)));
    // Calls are mostly sorted already: then the stable sort only merges two sorted runs.
    events.sort();
    events
}

/// The largest number of concurrent operations, without indeterminate ones.
fn overlap<S>(ops: &[TimedStep<S>], timeline: &[OperationEvent]) -> usize {
    let (mut open, mut most) = (0_usize, 0);
    for &(_, returns, at) in timeline {
        match returns {
            // Operations that a user of the library passes may return before their call.
            true => open = open.saturating_sub(1),
            false => open += usize::from(ops.get(at).is_some_and(|op| op.ret.is_some())),
        }
        most = open.max(most);
    }
    most
}

#[cfg(test)]
mod tests {
    use super::breadth_first::{BreadthFirstStrategy, ConfigurationPruning};
    use super::*;
    use crate::linearizability::models::register::RegisterModel;
    use crate::linearizability::models::register::sample::{crowded, unique};
    use crate::rounds::{part, rounds};

    /// Steps between two pauses.
    const STEPS_AT_ONCE: u64 = 25;

    /// Runs a strategy to its end, with many pauses.
    fn alone(mut way: impl LinearizationStrategy) -> LinearizationProgress {
        loop {
            let reached = way.run(way.steps() + STEPS_AT_ONCE);
            if !matches!(reached, Until(_)) {
                return reached;
            }
        }
    }

    #[test]
    fn all_ways_come_to_the_same() {
        let (mut valid, mut refuted) = (0, 0_u64);
        for seed in 0..rounds(600) {
            let wrong = [0, 8, 25][seed as usize % 3];
            let ops = crowded(unique(seed, 50, 30, wrong), 4 + (seed % 4) as u32);
            let events = timeline(&ops);
            let budget = Budget::default();
            let sweep =
                |breadth| BreadthFirstStrategy::new(&RegisterModel, &ops, &events, budget, breadth);
            let exact = sweep(ConfigurationPruning::All).run(u64::MAX);
            assert_eq!(
                alone(sweep(ConfigurationPruning::All)),
                exact,
                "seed {seed}"
            );
            let depth = || DepthFirstStrategy::new(&RegisterModel, &ops, &events, budget);
            assert_eq!(depth().run(u64::MAX), exact, "seed {seed}");
            assert_eq!(alone(depth()), exact, "seed {seed}");
            let narrowing = NarrowingStrategy::new(&RegisterModel, &ops, &events, budget);
            assert_eq!(alone(narrowing), exact, "seed {seed}");
            valid += u64::from(exact == Decided(LinearizationSearchOutcome::Linearizable));
            if let Decided(LinearizationSearchOutcome::Stuck(at)) =
                alone(sweep(ConfigurationPruning::Merged))
            {
                let Decided(LinearizationSearchOutcome::Stuck(first)) = exact else {
                    panic!("seed {seed}: {exact:?}");
                };
                assert!(ops[first].ret <= ops[at].ret, "seed {seed}");
                refuted += 1;
            }
        }
        assert!(
            valid > part(140) && refuted > part(140),
            "{valid} valid, {refuted} refuted"
        );
    }

    #[test]
    fn an_operation_that_returns_before_its_call_breaks_nothing() {
        let mut ops = crowded(unique(1, 50, 30, 0), 4);
        ops[0].ret = ops[0].call.checked_sub(1).or(Some(0));
        ops[0].call += 1;
        let timeline = timeline(&ops);
        assert!(timeline[0].1, "its return comes first");
        assert!(overlap(&ops, &timeline) > 0);
    }
}
