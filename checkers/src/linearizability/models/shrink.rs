//! Shrinks a violation to a small counterexample.
//!
//! Each shrinking step only removes constraints, so if the result has no linearization, neither has
//! the original. A read-only operation (an *observer*) may be dropped, or replaced by a write of
//! the state that it saw. An operation that changes the state (a *mutator*) may lose its result and
//! its return, and is dropped if the model then considers it irrelevant. Dropping any other mutator
//! would be unsound, since the remaining calls may need its effect.
//!
//! The counterexample starts with the call that has no linearization point, and other calls are
//! added as needed ([`EvidenceSelection`]). That way, most searches involve only a few operations.

use rustc_hash::FxHashMap;
use tribunal_results::Call;

use super::{DataType, ModelledObject, decide_linearizable, timed_steps};
use crate::checker::Budget;
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain;
use crate::linearizability::engine::{LinearizationSearchOutcome, search_linearization};
use crate::linearizability::model::CallStep;

/// The base number of steps for one search during shrinking; [`SEARCH_STEPS_PER_OPERATION`] is
/// added for each operation. The limit is low, because a few needless calls in a counterexample do
/// less harm than a long wait.
const SEARCH_STEPS: u64 = 5_000;
const SEARCH_STEPS_PER_OPERATION: u64 = 20;
/// The maximum number of reachable states for which shrinking tries to replace a read by a write of
/// the state that it saw. With more states this is not worthwhile: few operations lead to each
/// state, so a counterexample can simply list them all.
const STATES_MAX: usize = 64;

/// Builds the counterexample for the entry at index `at`, which is the first to return without a
/// linearization. It uses a rule of the object's data type if one applies, and otherwise finds a
/// small set of calls that has no linearization.
pub(crate) fn find_counterexample<'a, T: DataType>(
    object: &ModelledObject<'a, T>,
    at: usize,
    budget: Budget,
) -> Option<AnomalyFinding<'a>> {
    let last = object.entries.get(at)?;
    let end = last.op.ret?;
    // Truncate the history at the return of the violating call. Calls that are still pending become
    // indeterminate.
    let mut prefix = Vec::new();
    let mut last_at = 0;
    for (place, entry) in object.entries.iter().enumerate() {
        let ret = entry.op.ret.filter(|ret| *ret <= end);
        if entry.op.call > end || (ret.is_none() && object.model.observes(&entry.op.step)) {
            continue;
        }
        if place == at {
            last_at = prefix.len();
        }
        let mut entry = entry.clone();
        entry.op.ret = ret;
        prefix.push(entry);
    }
    if let Some(finding) = object.model.explain(&object.name, &prefix, last) {
        return Some(finding);
    }
    let mut search = ContradictionSearch {
        model: &object.model,
        budget,
    };
    let mut selected = EvidenceSelection::new(&mut search, &prefix, last_at).minimize();
    if selected.len() > T::INDETERMINATE_LISTED_MAX {
        selected = make_indeterminate(&mut search, selected, last.call);
    }
    Some(describe_counterexample(object, &selected, last.call))
}

/// Runs the searches for shrinking a counterexample, and charges them to one shared budget.
struct ContradictionSearch<'s, T> {
    model: &'s T,
    budget: Budget,
}

impl<T: DataType> ContradictionSearch<'_, T> {
    /// Whether the entries certainly have no linearization.
    fn proves_violation(&mut self, entries: &[CallStep<'_, T::Step>]) -> bool {
        let steps = SEARCH_STEPS + SEARCH_STEPS_PER_OPERATION * entries.len() as u64;
        let budget = Budget {
            steps: self.budget.steps.min(steps),
            ..self.budget
        };
        let result = decide_linearizable(
            self.model,
            &timed_steps(entries),
            budget,
            search_linearization,
        );
        // Charge at least the input size, so that searches that end at once use up the budget too.
        let steps = result.steps.max(entries.len() as u64);
        self.budget.steps = self.budget.steps.saturating_sub(steps);
        // Treat an undecided search like a linearizable result. At worst, the counterexample keeps
        // calls that it does not need.
        matches!(result.finding, LinearizationSearchOutcome::Stuck(_))
    }

    const fn is_exhausted(&self) -> bool {
        self.budget.steps == 0
    }
}

/// Which facts about an operation a counterexample relies on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum OperationEvidence {
    /// The counterexample relies on no fact about the operation. The operation is listed only if
    /// the model says that other operations may need its effect.
    Unused,
    /// The counterexample relies on the operation having changed the state at some time between its
    /// invocation and its return, but not on its result.
    Effect,
    /// The counterexample relies on both the operation's effect on the state and its result.
    Answer,
}

/// Finds a minimal set of facts about operations that together have no linearization.
///
/// Facts about operations (*pieces* of evidence) are added in a fixed order, latest operations
/// first, until they have no linearization. The last piece added is necessary, and the pieces that
/// were not added are discarded. This is repeated with the earlier pieces, until the necessary ones
/// alone have no linearization (the *progression* algorithm of Marques-Silva, Janota & Belov,
/// *Minimal sets over monotone predicates*, 2013).
struct EvidenceSelection<'s, 'm, 'a, T: DataType> {
    search: &'s mut ContradictionSearch<'m, T>,
    entries: &'s [CallStep<'a, T::Step>],
    effects: Vec<EntryEffect<T::Step>>,
    /// Maps each entry to the facts about it that the counterexample is already known to need.
    necessary: Vec<OperationEvidence>,
}

impl<'s, 'm, 'a, T: DataType> EvidenceSelection<'s, 'm, 'a, T> {
    fn new(
        search: &'s mut ContradictionSearch<'m, T>,
        entries: &'s [CallStep<'a, T::Step>],
        last: usize,
    ) -> Self {
        let mut necessary = vec![OperationEvidence::Unused; entries.len()];
        if let Some(last) = necessary.get_mut(last) {
            *last = OperationEvidence::Answer;
        }
        Self {
            effects: entry_effects(search.model, entries),
            search,
            entries,
            necessary,
        }
    }

    /// Returns the entries of the counterexample.
    fn minimize(mut self) -> Vec<CallStep<'a, T::Step>> {
        let latest = || (0..self.entries.len()).rev();
        let has_effect = |at: &usize| {
            self.effects
                .get(*at)
                .is_some_and(|effect| effect.step.is_some())
        };
        let answers = latest().filter(has_effect);
        let mut pieces: Vec<(usize, OperationEvidence)> = latest()
            .map(|at| (at, OperationEvidence::Effect))
            .chain(answers.map(|at| (at, OperationEvidence::Answer)))
            .collect();
        // Invariant: `necessary` and `pieces` together are contradictory. So if the budget runs
        // out, keeping all remaining pieces is still a valid counterexample.
        while !self.search.is_exhausted() {
            pieces.truncate(self.shortest_refuting_prefix(&pieces));
            let Some(piece) = pieces.pop() else { break };
            add_evidence(&mut self.necessary, &[piece]);
        }
        add_evidence(&mut self.necessary, &pieces);
        self.select_entries(&self.necessary)
    }

    /// Returns the length of the shortest prefix of `pieces` that, together with the facts already
    /// known to be necessary, has no linearization. The caller must ensure that this is true of the
    /// whole list.
    fn shortest_refuting_prefix(&mut self, pieces: &[(usize, OperationEvidence)]) -> usize {
        let (mut low, mut high) = (0, pieces.len());
        while low < high && !self.search.is_exhausted() {
            // A few pieces usually suffice, so search exponentially first, then bisect.
            let count = (2 * low).min(low + (high - low) / 2);
            let mut used = self.necessary.clone();
            add_evidence(&mut used, pieces.get(..count).unwrap_or_default());
            match self.search.proves_violation(&self.select_entries(&used)) {
                true => high = count,
                false => low = count + 1,
            }
        }
        high
    }

    /// Returns the operations of a candidate counterexample. Each keeps only the facts that `used`
    /// selects for it. Operations without selected facts are included only if the others may depend
    /// on their effect.
    fn select_entries(&self, used: &[OperationEvidence]) -> Vec<CallStep<'a, T::Step>> {
        let model = self.search.model;
        let (mut selected, mut sources) = (Vec::new(), Vec::new());
        for ((source, effect), used) in self.entries.iter().zip(&self.effects).zip(used) {
            let is_unused = *used == OperationEvidence::Unused;
            if effect.observes && (is_unused || source.op.ret.is_none()) {
                continue;
            }
            let mut entry = source.clone();
            let step = effect.step.as_ref();
            let step = step.filter(|_| *used < OperationEvidence::Answer);
            if is_unused || (effect.observes && step.is_some()) {
                entry.op.ret = None;
            }
            entry.op.step = step.unwrap_or(&source.op.step).clone();
            selected.push(entry);
            sources.push((source, effect.observes, is_unused));
        }
        loop {
            let relevant = model.relevant(&timed_steps(&selected));
            let mut is_complete = true;
            let entries = selected.iter_mut().zip(&sources).zip(&relevant);
            for ((entry, (source, observes, _)), _) in entries.filter(|(_, relevant)| **relevant) {
                if entry.op.ret == source.op.ret {
                    continue;
                }
                // This entry will be listed in the counterexample anyway, so restore its return
                // time. For a read-only operation, also restore its original step, which makes the
                // operations that lead to the observed state relevant.
                entry.op.ret = source.op.ret;
                if *observes {
                    entry.op.step = source.op.step.clone();
                }
                is_complete = false;
            }
            if is_complete {
                let mut sources = sources.iter().zip(relevant);
                selected.retain_mut(|entry| {
                    let source = sources.next();
                    source.is_none_or(|((source, _, is_unused), is_relevant)| {
                        entry.op.ret = source.op.ret;
                        is_relevant || !is_unused
                    })
                });
                return selected;
            }
        }
    }
}

fn add_evidence(used: &mut [OperationEvidence], pieces: &[(usize, OperationEvidence)]) {
    for (at, evidence) in pieces {
        if let Some(used) = used.get_mut(*at) {
            *used = (*used).max(*evidence);
        }
    }
}

/// The effect of an entry on the state, ignoring its result.
#[derive(Clone)]
struct EntryEffect<S> {
    /// Whether the entry changes no state that the object can reach.
    observes: bool,
    /// A step that has the same effect as this entry, but is possible in every state. `None` if
    /// there is no such step, or if the entry's own step already is one.
    ///
    /// For an observer, this is the step that leads to the only state in which it can happen: for a
    /// read, the write of the value that it returned.
    step: Option<S>,
}

fn entry_effects<T: DataType>(
    model: &T,
    entries: &[CallStep<'_, T::Step>],
) -> Vec<EntryEffect<T::Step>> {
    let initial = model.initial();
    let states = states_by_overwrite(model, entries).unwrap_or_default();
    let effect = |step: &T::Step| {
        let after = |state: &T::State| model.apply(state, step);
        let is_unchanged = |state: &T::State| after(state).is_none_or(|after| after == *state);
        let mut enabling = states.iter().filter(|(state, _)| after(state).is_some());
        let can_happen = enabling.clone().next().is_some();
        let observes = model.observes(step)
            || (can_happen && is_unchanged(&initial) && states.keys().all(is_unchanged));
        let step = match observes {
            false => model.stronger(step),
            true if after(&initial).is_some() => None,
            true => enabling
                .next()
                .filter(|_| enabling.next().is_none())
                .map(|(_, step)| step.clone()),
        };
        EntryEffect { observes, step }
    };
    let mut cache: FxHashMap<&T::Step, EntryEffect<T::Step>> = FxHashMap::default();
    let steps = entries.iter().map(|entry| &entry.op.step);
    steps
        .map(|step| cache.entry(step).or_insert_with(|| effect(step)).clone())
        .collect()
}

/// Maps each state that the object can reach to a step that leads to it from any state. Returns
/// `None` if there are more than [`STATES_MAX`] states, or if some state-changing step is not a
/// plain overwrite.
fn states_by_overwrite<T: DataType>(
    model: &T,
    entries: &[CallStep<'_, T::Step>],
) -> Option<FxHashMap<T::State, T::Step>> {
    let mut states = FxHashMap::default();
    let steps = entries.iter().map(|entry| &entry.op.step);
    for step in steps.filter(|step| !model.observes(step)) {
        let step = model.stronger(step).unwrap_or_else(|| step.clone());
        if !model.overwrites(&step) || states.len() > STATES_MAX {
            return None;
        }
        states
            .entry(model.apply(&model.initial(), &step)?)
            .or_insert(step);
    }
    Some(states)
}

/// Turns as many state-changing operations as possible into indeterminate ones, while the entries
/// still have no linearization. This shortens the counterexample, which lists only a limited number
/// of indeterminate calls. As in delta debugging (Zeller & Hildebrandt, *Simplifying and isolating
/// failure-inducing input*, 2002), large chunks are tried first.
fn make_indeterminate<'a, T: DataType>(
    search: &mut ContradictionSearch<'_, T>,
    mut entries: Vec<CallStep<'a, T::Step>>,
    last: &Call,
) -> Vec<CallStep<'a, T::Step>> {
    let model = search.model;
    let mut chunk = entries.len().next_power_of_two();
    while chunk > 0 {
        for from in (0..entries.len()).step_by(chunk) {
            if search.is_exhausted() {
                break;
            }
            let mut weaker = entries.clone();
            let part = weaker.iter_mut().skip(from).take(chunk);
            let mut changed = false;
            for entry in part.filter(|candidate| {
                candidate.op.ret.is_some() && !model.observes(&candidate.op.step)
            }) {
                if !std::ptr::eq(entry.call, last) {
                    entry.op.ret = None;
                    changed = true;
                }
            }
            if changed && search.proves_violation(&weaker) {
                entries = weaker;
            }
        }
        chunk /= 2;
    }
    let mut relevant = model.relevant(&timed_steps(&entries)).into_iter();
    entries.retain(|_| relevant.next().unwrap_or(true));
    entries
}

fn describe_counterexample<'a, T: DataType>(
    object: &ModelledObject<'a, T>,
    kept: &[CallStep<'a, T::Step>],
    last: &'a Call,
) -> AnomalyFinding<'a> {
    let steps = kept.iter();
    let mut calls: Vec<(&'a Call, bool)> = steps
        .map(|entry| (entry.call, entry.op.ret.is_some()))
        .collect();
    // List each call once. A call with several steps counts as having definitely taken effect if
    // any of its steps did.
    calls.sort_by_key(|(call, certain)| (call.invoked.index, !certain));
    calls.dedup_by_key(|(call, _)| call.invoked.index);
    let total = calls.len();
    let mut indeterminate = 0;
    calls.retain(|(_, certain)| {
        indeterminate += usize::from(!certain);
        *certain || indeterminate <= T::INDETERMINATE_LISTED_MAX
    });
    AnomalyFinding {
        name: "not-linearizable",
        sentence: format!(
            "{call_and_result}, {which_is_impossible}",
            call_and_result = explain::describe_result(last),
            which_is_impossible = explain::no_valid_order_clause(total, &object.name),
        ),
        calls: calls.into_iter().map(|(call, _)| call).collect(),
        remarks: Vec::new(),
    }
}
