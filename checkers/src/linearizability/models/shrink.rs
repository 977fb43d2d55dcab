//! Reduces a contradiction to the calls that it needs.
//!
//! Each step only weakens the evidence, so what is contradictory afterwards was contradictory
//! before. An observer may be left out, or tell no more than which state it left. A mutator may
//! lose its answer and its return, and is left out if the model calls it irrelevant then. To leave
//! out any other mutator would be unsound, since the rest may need its effect.
//!
//! The evidence is built up from the call that has no place ([`EvidenceSelection`]), so that most
//! searches see few operations.

use rustc_hash::FxHashMap;
use tribunal_results::Call;

use super::{DataType, ModelledObject, decide, ops};
use crate::checker::Budget;
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain;
use crate::linearizability::engine::{LinearizationSearchOutcome, search};
use crate::linearizability::model::CallStep;

/// Limit of steps for one search: a base, and more for each operation. It is low, since weaker
/// evidence has more linearizations, and a few needless calls do less harm than a long wait.
const SEARCH_STEPS: u64 = 5_000;
const SEARCH_STEPS_PER_OPERATION: u64 = 20;
/// The most states among which the one that an observer found is looked for. If there are more,
/// few operations lead to each, and a contradiction can name them all.
const STATES_MAX: usize = 64;

/// Explains why the entry at `at`, the first to return without a linearization, contradicts the
/// others: by a rule of its data type, or else by the few calls that have no linearization.
pub(crate) fn contradiction<'a, T: DataType>(
    object: &ModelledObject<'a, T>,
    at: usize,
    budget: Budget,
) -> Option<AnomalyFinding<'a>> {
    let last = object.entries.get(at)?;
    let end = last.op.ret?;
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
    if let Some(told) = object.model.explain(&object.name, &prefix, last) {
        return Some(told);
    }
    let mut search = ContradictionSearch {
        model: &object.model,
        budget,
    };
    let mut named = EvidenceSelection::new(&mut search, &prefix, last_at).run();
    if named.len() > T::WEAK_LISTED_MAX {
        named = forget_returns(&mut search, named, last.call);
    }
    Some(describe(object, &named, last.call))
}

/// Searches that share a budget.
struct ContradictionSearch<'s, T> {
    model: &'s T,
    budget: Budget,
}

impl<T: DataType> ContradictionSearch<'_, T> {
    /// Whether the entries certainly have no linearization.
    fn refutes(&mut self, entries: &[CallStep<'_, T::Step>]) -> bool {
        let steps = SEARCH_STEPS + SEARCH_STEPS_PER_OPERATION * entries.len() as u64;
        let spend = Budget {
            steps: self.budget.steps.min(steps),
            ..self.budget
        };
        let searched = decide(self.model, &ops(entries), spend, search);
        let steps = searched.steps.max(entries.len() as u64);
        self.budget.steps = self.budget.steps.saturating_sub(steps);
        matches!(searched.finding, LinearizationSearchOutcome::Stuck(_))
    }

    const fn is_exhausted(&self) -> bool {
        self.budget.steps == 0
    }
}

/// What a contradiction uses of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum OperationEvidence {
    /// Nothing, unless the model calls it relevant to the others: then its effect.
    Unused,
    /// The state that it left, at some time between its invocation and its return.
    Effect,
    /// Its answer, too.
    Answer,
}

/// Builds up evidence of which nothing can be left out.
///
/// Evidence is added in a fixed order, the latest operations first. The piece with which it becomes
/// contradictory is necessary, and all pieces after that one are not. This is repeated with the
/// pieces before, until the necessary ones alone are contradictory (the algorithm *progression* of
/// Marques-Silva, Janota & Belov, *Minimal sets over monotone predicates*, 2013).
struct EvidenceSelection<'s, 'm, 'a, T: DataType> {
    search: &'s mut ContradictionSearch<'m, T>,
    entries: &'s [CallStep<'a, T::Step>],
    effects: Vec<EntryEffect<T::Step>>,
    /// For each entry, what is known to be necessary.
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
            effects: effects(search.model, entries),
            search,
            entries,
            necessary,
        }
    }

    /// The entries that contradict each other.
    fn run(mut self) -> Vec<CallStep<'a, T::Step>> {
        let latest = || (0..self.entries.len()).rev();
        let has_effect = |at: &usize| self.effects.get(*at).is_some_and(|it| it.step.is_some());
        let answers = latest().filter(has_effect);
        let mut pieces: Vec<(usize, OperationEvidence)> = latest()
            .map(|at| (at, OperationEvidence::Effect))
            .chain(answers.map(|at| (at, OperationEvidence::Answer)))
            .collect();
        while !self.search.is_exhausted() {
            pieces.truncate(self.fewest(&pieces));
            let Some(piece) = pieces.pop() else { break };
            use_all(&mut self.necessary, &[piece]);
        }
        use_all(&mut self.necessary, &pieces);
        self.named(&self.necessary)
    }

    /// How many of the first pieces it takes for a contradiction. All of them are known to suffice.
    fn fewest(&mut self, pieces: &[(usize, OperationEvidence)]) -> usize {
        let (mut low, mut high) = (0, pieces.len());
        while low < high && !self.search.is_exhausted() {
            // Mostly a few are enough, so their number is doubled until it is too large.
            let count = (2 * low).min(low + (high - low) / 2);
            let mut used = self.necessary.clone();
            use_all(&mut used, pieces.get(..count).unwrap_or_default());
            match self.search.refutes(&self.named(&used)) {
                true => high = count,
                false => low = count + 1,
            }
        }
        high
    }

    /// The entries that are used, and those without which the others mean nothing.
    fn named(&self, used: &[OperationEvidence]) -> Vec<CallStep<'a, T::Step>> {
        let model = self.search.model;
        let (mut named, mut sources) = (Vec::new(), Vec::new());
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
            named.push(entry);
            sources.push((source, effect.observes, is_unused));
        }
        loop {
            let relevant = model.relevant(&ops(&named));
            let mut is_complete = true;
            let entries = named.iter_mut().zip(&sources).zip(&relevant);
            for ((entry, (source, observes, _)), _) in entries.filter(|(_, relevant)| **relevant) {
                if entry.op.ret == source.op.ret {
                    continue;
                }
                // What is named anyway may as well tell when it returned. And if all that lead to
                // the state that an observer found are named, it may tell that it found it.
                entry.op.ret = source.op.ret;
                if *observes {
                    entry.op.step = source.op.step.clone();
                }
                is_complete = false;
            }
            if is_complete {
                let mut sources = sources.iter().zip(relevant);
                named.retain_mut(|entry| {
                    let source = sources.next();
                    source.is_none_or(|((source, _, is_unused), is_relevant)| {
                        entry.op.ret = source.op.ret;
                        is_relevant || !is_unused
                    })
                });
                return named;
            }
        }
    }
}

fn use_all(used: &mut [OperationEvidence], pieces: &[(usize, OperationEvidence)]) {
    for (at, evidence) in pieces {
        if let Some(used) = used.get_mut(*at) {
            *used = (*used).max(*evidence);
        }
    }
}

/// What remains of an entry if its answer does not count.
#[derive(Clone)]
struct EntryEffect<S> {
    /// Whether the entry changes no state that the object can reach.
    observes: bool,
    /// A step that leaves the same state wherever the entry's own can happen, but can happen in
    /// every state; `None` if there is none, or if it is the step itself.
    ///
    /// For an observer that is the step that leads to the only state in which it can happen: for a
    /// read, the write of the value that it returned.
    step: Option<S>,
}

fn effects<T: DataType>(model: &T, entries: &[CallStep<'_, T::Step>]) -> Vec<EntryEffect<T::Step>> {
    let initial = model.initial();
    let states = overwritten_states(model, entries).unwrap_or_default();
    let effect = |step: &T::Step| {
        let after = |state: &T::State| model.apply(state, step);
        let keeps = |state: &T::State| after(state).is_none_or(|after| after == *state);
        let mut found = states.iter().filter(|(state, _)| after(state).is_some());
        let can_happen = found.clone().next().is_some();
        let observes =
            model.observes(step) || (can_happen && keeps(&initial) && states.keys().all(keeps));
        let step = match observes {
            false => model.stronger(step),
            true if after(&initial).is_some() => None,
            true => found
                .next()
                .filter(|_| found.next().is_none())
                .map(|(_, step)| step.clone()),
        };
        EntryEffect { observes, step }
    };
    let mut known: FxHashMap<&T::Step, EntryEffect<T::Step>> = FxHashMap::default();
    let steps = entries.iter().map(|entry| &entry.op.step);
    steps
        .map(|step| known.entry(step).or_insert_with(|| effect(step)).clone())
        .collect()
}

/// All states that the object can reach from the initial one, each with a step that always leads
/// there; `None` if there are many, or if a mutator does not simply overwrite the state.
fn overwritten_states<T: DataType>(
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

/// Forgets when mutators returned, as long as the rest is contradictory: of those whose return does
/// not matter, a contradiction lists only some. As in delta debugging (Zeller & Hildebrandt,
/// *Simplifying and isolating failure-inducing input*, 2002), large parts are tried first.
fn forget_returns<'a, T: DataType>(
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
            for entry in part.filter(|it| it.op.ret.is_some() && !model.observes(&it.op.step)) {
                if !std::ptr::eq(entry.call, last) {
                    entry.op.ret = None;
                    changed = true;
                }
            }
            if changed && search.refutes(&weaker) {
                entries = weaker;
            }
        }
        chunk /= 2;
    }
    let mut relevant = model.relevant(&ops(&entries)).into_iter();
    entries.retain(|_| relevant.next().unwrap_or(true));
    entries
}

fn describe<'a, T: DataType>(
    object: &ModelledObject<'a, T>,
    kept: &[CallStep<'a, T::Step>],
    last: &'a Call,
) -> AnomalyFinding<'a> {
    let steps = kept.iter();
    let mut calls: Vec<(&'a Call, bool)> = steps.map(|it| (it.call, it.op.ret.is_some())).collect();
    // Of a call with several steps, a certain one counts.
    calls.sort_by_key(|(call, certain)| (call.invoked.index, !certain));
    calls.dedup_by_key(|(call, _)| call.invoked.index);
    let total = calls.len();
    let mut weak = 0;
    calls.retain(|(_, certain)| {
        weak += usize::from(!certain);
        *certain || weak <= T::WEAK_LISTED_MAX
    });
    AnomalyFinding {
        name: "not-linearizable",
        sentence: format!(
            "{}, {}",
            explain::done(last),
            explain::impossible_in_any_order(total, &object.name),
        ),
        calls: calls.into_iter().map(|(call, _)| call).collect(),
        remarks: Vec::new(),
    }
}
