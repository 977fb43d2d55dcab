//! Decides whether a history of one object is linearizable, for any sequential [`Model`].
//!
//! The basis is just-in-time linearization (Lowe, *Testing for linearizability*, 2017). It walks
//! through the events with the set of all possible *configurations*: the model's state, and which
//! pending operations already took effect. An operation is linearized only when its return forces
//! it. We add these rules to keep the set small:
//!
//! * A read-only operation (an *observer*) takes effect as soon as the state allows it, so the
//!   search branches only on state-changing operations (*mutators*).
//! * An indeterminate operation may stay unused forever. So it is applied only if the next step
//!   needs the resulting state, and no pending operation that must happen anyway has that effect.
//! * A configuration *dominates* another one with the same state and the same pending mutators
//!   applied, if it applied at least the same observers and used no more indeterminate operations.
//!   The dominated one is dropped ([`configuration::Antichain`]). In this comparison, an unused
//!   indeterminate write counts in place of an unused compare-and-set to the same value.
//! * A pending write whose value no completed operation needs takes effect just before another
//!   write, which hides it.
//! * Among pending operations with the same effect, the first to return takes effect first.
//!
//! No strategy is fast on all histories, so three share the work: breadth-first over all
//! configurations, breadth-first over merged ones, which can only refute ([`breadth_first`]), and
//! depth-first (Wing & Gong 1993, [`depth_first`]).
//!
//! Memory depends on the number of concurrent operations, not on the length of the history, except
//! for the recorded order (eight bytes per operation) and the depth-first search's visited set.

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
    /// The history has no linearization up to the return of the operation with this input index.
    /// This is the earliest such return, unless the violation was found by the search that merges
    /// configurations, which may notice it later.
    Stuck(usize),
    /// The budget ran out at the event of this index. The history before it is linearizable.
    Exhausted(u64),
    /// More than [`WIDTH_MAX`] operations were pending at this event. The history before it is
    /// linearizable.
    TooWide(u64),
}

/// The maximum number of pending operations: a configuration has one bit for each.
pub(crate) const WIDTH_MAX: u32 = u128::BITS;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LinearizationSearchResult {
    pub(crate) finding: LinearizationSearchOutcome,
    /// The cost of the search: the number of configurations created, plus a charge for comparing
    /// them.
    pub(crate) steps: u64,
    pub(crate) peak: u64,
    /// If a search found a linearization: the operations that took effect, as indices into the
    /// input. `None` if there were too many to record.
    pub(crate) order: Option<Vec<usize>>,
}

/// The base number of steps that a strategy may take before the other strategy runs.
/// [`TURN_STEPS_PER_OPERATION`] is added for each operation in the history.
const TURN_STEPS: u64 = 1_000;
const TURN_STEPS_PER_OPERATION: u64 = 20;

/// The base number of steps in the first turn, if at most `OVERLAP_MAX` operations are concurrent.
/// That turn is longer than later ones, because the breadth-first search runs first and quickly
/// finds violations in such histories.
const FIRST_STEPS: u64 = 10_000;
const FIRST_STEPS_PER_OPERATION: u64 = 200;
const FIRST_STEPS_MAX: u64 = 250_000;
const OVERLAP_MAX: usize = 24;

/// The relative cost of a depth-first step: it counts as this many breadth-first steps when the two
/// searches take turns.
const DEPTH_COST: u64 = 2;

/// A [`quick_depth_first_search`] gives up if it reaches no later event within this many steps. Its
/// total limit is this number plus [`QUICK_STEPS_PER_OPERATION`] for each operation.
const QUICK_STEPS: u64 = 2_000;
const QUICK_STEPS_PER_OPERATION: u64 = 10;

/// A search that can be paused and continued.
pub(super) trait LinearizationStrategy {
    /// Resumes the search until it reaches a decision, or has taken more than `steps` steps in total.
    fn run(&mut self, steps: u64) -> LinearizationProgress;

    /// The number of steps taken so far.
    fn steps(&self) -> u64;

    /// The number of configurations stored, as a measure of peak memory use.
    fn peak(&self) -> u64;

    /// The linearization that was found, if it was recorded.
    fn order(&self) -> Option<Vec<usize>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LinearizationProgress {
    Decided(LinearizationSearchOutcome),
    /// The search was paused. The history before the event with this index is linearizable.
    Until(u64),
    /// The search gave up. The history before the event with this index is linearizable.
    Ended(u64),
}

/// Searches for a linearization of `ops`. Read-only operations that never returned are ignored.
///
/// Depth-first search is fast on linearizable histories, and breadth-first search is fast on
/// non-linearizable ones. So if a [`quick_depth_first_search`] does not decide, the two searches
/// take turns. That costs about twice as much as running only the faster one.
pub(crate) fn search_linearization<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
) -> LinearizationSearchResult {
    let quick = quick_depth_first_search(model, ops, budget);
    if quick.steps >= budget.steps
        || !matches!(quick.finding, LinearizationSearchOutcome::Exhausted(_))
    {
        return quick;
    }
    // The quick search counts against the same budget.
    let steps = budget.steps - quick.steps;
    let mut result = run_interleaved_searches(model, ops, Budget { steps, ..budget });
    result.steps += quick.steps;
    result
}

/// Alternates between breadth-first and depth-first search until one decides, or the budget runs out.
pub(crate) fn run_interleaved_searches<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
) -> LinearizationSearchResult {
    let timeline = sorted_events(ops);
    let (mut spent, mut peak, mut furthest) = (0, 0, 0);
    let depth_first = DepthFirstStrategy::new(model, ops, &timeline, budget);
    let breadth_first = NarrowingStrategy::new(model, ops, &timeline, budget);
    let mut strategies: Vec<(Box<dyn LinearizationStrategy + '_>, u64)> = vec![
        (Box::new(breadth_first), 1),
        (Box::new(depth_first), DEPTH_COST),
    ];
    let steps = |base, per_operation| base + per_operation * ops.len() as u64;
    let turn = steps(TURN_STEPS, TURN_STEPS_PER_OPERATION);
    let mut allowance = match max_concurrency(ops, &timeline) {
        0..=OVERLAP_MAX => steps(FIRST_STEPS, FIRST_STEPS_PER_OPERATION).min(FIRST_STEPS_MAX),
        _ => turn,
    }
    .max(turn);
    let mut decided = None;
    while decided.is_none() && !strategies.is_empty() && spent < budget.steps {
        // A strategy that gives up is removed, and leaves the rest of the budget to the other.
        strategies.retain_mut(|(strategy, cost)| {
            if decided.is_some() || spent >= budget.steps {
                return true;
            }
            let before = strategy.steps();
            // `allowance` limits the strategy's total steps over all turns, which is what `run`
            // expects.
            let progress = strategy.run((allowance / *cost).min(before + budget.steps - spent));
            spent += strategy.steps() - before;
            peak = strategy.peak().max(peak);
            match progress {
                Decided(finding) => decided = Some((finding, strategy.order())),
                Until(event) | Ended(event) => furthest = event.max(furthest),
            }
            !matches!(progress, Ended(_))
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

/// Searches depth-first, and gives up as soon as progress stalls. This decides most valid histories.
pub(crate) fn quick_depth_first_search<M: Model>(
    model: &M,
    ops: &[TimedStep<M::Step>],
    budget: Budget,
) -> LinearizationSearchResult {
    let timeline = sorted_events(ops);
    let mut depth_first = DepthFirstStrategy::new(model, ops, &timeline, budget);
    let steps_max = QUICK_STEPS + QUICK_STEPS_PER_OPERATION * ops.len() as u64;
    let steps_max = steps_max.min(budget.steps);
    let mut furthest = 0;
    let finding = loop {
        // The fewer events remain, the fewer steps a linearizable history needs, so the limit
        // shrinks near the end of the history.
        let remaining_events =
            timeline.len() - timeline.partition_point(|(event, ..)| *event <= furthest);
        let turn = QUICK_STEPS.min(100 + remaining_events as u64 / 2);
        match depth_first.run((depth_first.steps() + turn).min(steps_max)) {
            Decided(finding) => break finding,
            // Continue as long as each turn reaches a later event and the total step limit is not
            // hit.
            Until(event) if event > furthest && depth_first.steps() < steps_max => furthest = event,
            Until(event) | Ended(event) => break LinearizationSearchOutcome::Exhausted(event),
        }
    };
    LinearizationSearchResult {
        finding,
        steps: depth_first.steps(),
        peak: depth_first.peak(),
        order: depth_first.order(),
    }
}

/// A call or a return: its event index, whether it is a return, and the index of the operation.
pub(crate) type OperationEvent = (u64, bool, usize);

/// Returns the call and return events of all operations, sorted by time. At equal times, calls come
/// before returns, so that operations whose intervals touch count as concurrent.
pub(crate) fn sorted_events<S>(ops: &[TimedStep<S>]) -> Vec<OperationEvent> {
    let is_return = ops
        .iter()
        .enumerate()
        .filter_map(|(at, op)| op.ret.map(|ret| (ret, true, at)));
    let mut events: Vec<_> = is_return.collect();
    events.sort_unstable_by_key(|&(index, _, at)| (index, at));
    events.extend(ops.iter().enumerate().map(|(at, op)| (op.call, false, at)));
    // Calls are mostly sorted already: then the stable sort only merges two sorted runs.
    events.sort();
    events
}

/// The largest number of operations that are pending at the same time, not counting indeterminate
/// operations.
fn max_concurrency<S>(ops: &[TimedStep<S>], timeline: &[OperationEvent]) -> usize {
    let mut pending = 0_usize;
    let mut peak = 0;
    for &(_, is_return, op_index) in timeline {
        if is_return {
            // Saturate, because a caller may pass an operation that returns before its call.
            pending = pending.saturating_sub(1);
        } else if ops.get(op_index).is_some_and(|op| op.ret.is_some()) {
            pending += 1;
        }
        peak = peak.max(pending);
    }
    peak
}

#[cfg(test)]
mod tests {
    use super::breadth_first::{BreadthFirstStrategy, ConfigurationPruning};
    use super::*;
    use crate::linearizability::models::register::RegisterModel;
    use crate::linearizability::models::register::sample::{random_history, with_repeated_values};
    use crate::rounds::{part, rounds};

    /// Steps between two pauses.
    const STEPS_AT_ONCE: u64 = 25;

    /// Runs a strategy to its end, with many pauses.
    fn run_with_pauses(mut strategy: impl LinearizationStrategy) -> LinearizationProgress {
        loop {
            let progress = strategy.run(strategy.steps() + STEPS_AT_ONCE);
            if !matches!(progress, Until(_)) {
                return progress;
            }
        }
    }

    #[test]
    fn all_strategies_agree() {
        let (mut valid, mut refuted) = (0, 0_u64);
        for seed in 0..rounds(600) {
            let error_rate = [0, 8, 25][seed as usize % 3];
            let ops = with_repeated_values(
                random_history(seed, 50, 30, error_rate),
                4 + (seed % 4) as u32,
            );
            let events = sorted_events(&ops);
            let budget = Budget::default();
            let breadth_first =
                |pruning| BreadthFirstStrategy::new(&RegisterModel, &ops, &events, budget, pruning);
            let exact = breadth_first(ConfigurationPruning::All).run(u64::MAX);
            assert_eq!(
                run_with_pauses(breadth_first(ConfigurationPruning::All)),
                exact,
                "seed {seed}"
            );
            let depth_first = || DepthFirstStrategy::new(&RegisterModel, &ops, &events, budget);
            assert_eq!(depth_first().run(u64::MAX), exact, "seed {seed}");
            assert_eq!(run_with_pauses(depth_first()), exact, "seed {seed}");
            let narrowing = NarrowingStrategy::new(&RegisterModel, &ops, &events, budget);
            assert_eq!(run_with_pauses(narrowing), exact, "seed {seed}");
            valid += u64::from(exact == Decided(LinearizationSearchOutcome::Linearizable));
            if let Decided(LinearizationSearchOutcome::Stuck(at)) =
                run_with_pauses(breadth_first(ConfigurationPruning::Merged))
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
    fn tolerates_a_return_before_its_call() {
        let mut ops = with_repeated_values(random_history(1, 50, 30, 0), 4);
        ops[0].ret = ops[0].call.checked_sub(1).or(Some(0));
        ops[0].call += 1;
        let timeline = sorted_events(&ops);
        assert!(timeline[0].1, "its return comes first");
        assert!(max_concurrency(&ops, &timeline) > 0);
    }
}
