//! Generates the user's operations in *bursts*: several clients invoke operations on the same object
//! at the same instant, and tend to use the same values. Evenly spaced operations would rarely
//! overlap, and so miss races.
//!
//! Each indeterminate call multiplies the orders that the checker must try. So after one, a client
//! pauses, and then *probes* with an object of its own until it gets an answer again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json};
use tribunal_results::{Answer, Nanos, Operation, Outcome};

use super::argument::{Argument, CallPart, Reference};
use super::finals::{FinalOperations, is_answer};
use super::operation::OperationSpec;
use super::options::CustomOptions;
use super::overtaking::Overtaking;
use crate::generator::{
    Completion, Generator, GeneratorContext, Offer, Proposal, Seed, TurnRng, skipped_outcome,
};
use crate::workload::{LoadContext, ObjectNames};

const BURST_SIZE_MAX: usize = 4;
/// The probability that a call repeats the value that an earlier call of its burst drew.
const SAME_VALUE_SHARE: f64 = 0.5;
/// The probability that a call refers to the latest of the earlier calls. Otherwise the same applies
/// to those before it.
const LATEST_SHARE: f64 = 0.7;
/// How many calls of each operation an object remembers.
const REMEMBERED_MAX: usize = 16;
/// How many replaced objects are kept, and the share of bursts that return to one. That shows
/// whether they survived the faults since.
const RETIRED_MAX: usize = 256;
const RETIRED_SHARE: f64 = 0.05;
/// The pause of a client after an indeterminate call.
const PROBE_PAUSE: Nanos = 100_000_000;
/// The first number of the keys and unique values after the main phase.
const CONTINUATION_START: u64 = 1_000_000_000;

/// The arguments of an earlier call, and its result if it succeeded.
type EarlierCall = (Json, Option<Json>);

/// A value of `$key`, with the calls that used it. Without `$key`, there is a single one.
#[derive(Clone, Debug, Default)]
struct ObjectLog {
    remaining: u64,
    /// The latest calls of each operation, the newest first: all, and the successful ones.
    invoked: BTreeMap<String, VecDeque<EarlierCall>>,
    succeeded: BTreeMap<String, VecDeque<EarlierCall>>,
}

fn remember(calls: &mut BTreeMap<String, VecDeque<EarlierCall>>, name: &str, call: EarlierCall) {
    let calls = calls.entry(name.to_owned()).or_default();
    calls.push_front(call);
    calls.truncate(REMEMBERED_MAX);
}

#[derive(Clone, Debug)]
struct PlannedCall {
    name: String,
    arguments: Map<String, Json>,
    /// The arguments that name the client, which is known only when the call is proposed.
    client_arguments: Vec<String>,
}

#[derive(Clone, Debug, Default)]
struct Burst {
    object: u64,
    calls: VecDeque<PlannedCall>,
    next_unique: u64,
    /// How many entries of [`Overtaking::queue`] it has used up.
    dequeued: usize,
}

#[derive(Clone)]
pub(super) struct BurstGenerator {
    operations: Vec<(String, OperationSpec)>,
    names: ObjectNames,
    /// `None` if no operation uses `$key`.
    operations_per_key: Option<u64>,
    /// The mean time between two calls.
    gap: f64,
    rng: TurnRng,
    objects: BTreeMap<u64, ObjectLog>,
    active: Vec<u64>,
    next_object: u64,
    /// The calls of the current burst that have not been invoked.
    burst: Burst,
    next_start: Nanos,
    overtaking: Overtaking,
    /// The threads whose last call was indeterminate, each with the time of its next probe.
    probing: BTreeMap<usize, Nanos>,
    finals: Arc<Mutex<FinalOperations>>,
}

impl BurstGenerator {
    pub(super) fn new(
        options: CustomOptions,
        context: &LoadContext<'_>,
        seed: Seed,
        finals: Arc<Mutex<FinalOperations>>,
    ) -> Self {
        let mut operations = Vec::from_iter(options.complete_operations());
        operations.retain(|(_, spec)| !spec.is_final && spec.weight > 0.0);
        let mut arguments = operations.iter().flat_map(|(_, spec)| spec.args.values());
        let has_keys = arguments.any(|argument| *argument == Argument::Key);
        let is_limited = context.rate > 0.0 && context.rate.is_finite();
        let is_steered = |spec: &OperationSpec| {
            let names_object = |argument: &Argument| {
                *argument == Argument::Key || argument.as_reference().is_some()
            };
            let is_needed = context.system.holds_requests
                || (context.system.loses_replies && spec.is_read_only());
            is_needed && spec.args.values().any(names_object)
        };
        let steered = (0..operations.len()).filter(|index| is_steered(&operations[*index].1));
        let (reads, writes) = steered.partition(|index| operations[*index].1.is_read_only());
        let mut generator = Self {
            operations,
            names: context.object_names().clone(),
            operations_per_key: has_keys.then_some(options.operations_per_key),
            gap: if is_limited { 1e9 / context.rate } else { 0.0 },
            rng: TurnRng::new(seed),
            objects: BTreeMap::new(),
            active: vec![0; if has_keys { options.keys } else { 1 }],
            next_object: 1,
            burst: Burst {
                next_unique: 1,
                ..Burst::default()
            },
            next_start: 0,
            overtaking: Overtaking::new(writes, reads),
            probing: BTreeMap::new(),
            finals,
        };
        generator.replace_all_objects();
        generator
    }

    /// A generator for the time after this one has ended, with other keys and unique values.
    pub(super) fn continuation(&self) -> Self {
        let mut next = self.clone();
        (next.next_object, next.burst.next_unique) = (CONTINUATION_START, CONTINUATION_START);
        next.objects.clear();
        next.replace_all_objects();
        next
    }

    fn replace_all_objects(&mut self) {
        (0..self.active.len()).for_each(|slot| self.replace_object(slot));
    }

    fn replace_object(&mut self, slot: usize) {
        // Lifetimes vary, so that objects do not end in lockstep.
        let spread = |mean: u64| mean.div_ceil(2) + self.rng.number(self.next_object) % (mean + 1);
        let log = ObjectLog {
            remaining: self.operations_per_key.map_or(u64::MAX, spread),
            ..ObjectLog::default()
        };
        self.objects.insert(self.next_object, log);
        self.active[slot] = self.next_object;
        self.next_object += 1;
        let oldest = self
            .objects
            .keys()
            .find(|id| !self.active.contains(id))
            .copied();
        if let Some(id) = oldest.filter(|_| self.objects.len() > self.active.len() + RETIRED_MAX) {
            self.objects.remove(&id);
        }
    }

    /// Keeps later calls from referring to one that was skipped, and so is not in the history.
    fn forget(&mut self, skipped: &Completion<'_>) {
        self.burst.calls.clear();
        let id = self.overtaking.note_skip(skipped.thread);
        if let Some(log) = id.and_then(|id| self.objects.get_mut(&id)) {
            log.remaining = log.remaining.saturating_add(1);
            if let Some(calls) = log.invoked.get_mut(skipped.operation.name()) {
                calls.pop_front();
            }
        }
    }

    /// Plans the next burst. The result depends only on the seed and on earlier completions.
    fn plan_burst(&self, threads: usize) -> Burst {
        let mut rng = self.rng.draws();
        let object = match rng.random_bool(RETIRED_SHARE) {
            true => self
                .objects
                .keys()
                .nth(rng.random_range(0..self.objects.len())),
            false => self.active.choose(&mut rng),
        };
        let room_at = |object: &u64| self.overtaking.room_at(*object);
        let object = object.copied().filter(|object| room_at(object) > 0);
        let object = object
            .or_else(|| self.active.iter().copied().max_by_key(room_at))
            .unwrap_or_default();
        let size = rng
            .random_range(1..=BURST_SIZE_MAX)
            .min(threads.min(room_at(&object)).max(1));
        let mut planner = BurstPlanner {
            generator: self,
            rng,
            burst: Burst {
                dequeued: 0,
                ..self.burst.clone()
            },
        };
        for (object, index) in self
            .overtaking
            .queue
            .iter()
            .take_while(|(object, _)| room_at(object) > 0)
        {
            planner.burst.object = *object;
            planner.burst.dequeued += 1;
            let (name, spec) = &self.operations[*index];
            if let Some(call) = planner.draw_call(name, spec) {
                planner.burst.calls.push_back(call);
                return planner.burst;
            }
        }
        planner.burst.object = object;
        for _ in 0..size {
            planner.plan_call();
        }
        planner.burst
    }

    /// Plans a single call on a new object. It is read-only if possible.
    fn plan_probe(&self) -> Burst {
        let mut planner = BurstPlanner {
            generator: self,
            rng: self.rng.draws(),
            burst: Burst {
                object: self.next_object,
                next_unique: self.burst.next_unique,
                ..Burst::default()
            },
        };
        let mut reads = self
            .operations
            .iter()
            .filter(|(_, spec)| spec.is_read_only());
        match reads.find_map(|(name, spec)| planner.draw_call(name, spec)) {
            Some(call) => planner.burst.calls.push_back(call),
            None => planner.plan_call(),
        }
        planner.burst
    }
}

struct BurstPlanner<'g> {
    generator: &'g BurstGenerator,
    rng: Pcg64Mcg,
    burst: Burst,
}

impl BurstPlanner<'_> {
    /// Adds a call of one of the operations whose arguments are available.
    fn plan_call(&mut self) {
        let operations = self.generator.operations.iter();
        let mut candidates: Vec<_> = operations.collect();
        while !candidates.is_empty() {
            let total: f64 = candidates.iter().map(|(_, spec)| spec.weight).sum();
            let mut point = self.rng.random::<f64>() * total;
            let chosen = candidates.iter().position(|(_, spec)| {
                point -= spec.weight;
                point < 0.0
            });
            let (name, spec) = candidates.remove(chosen.unwrap_or(0));
            if let Some(call) = self.draw_call(name, spec) {
                return self.burst.calls.push_back(call);
            }
        }
    }

    fn draw_call(&mut self, name: &str, spec: &OperationSpec) -> Option<PlannedCall> {
        let mut call = PlannedCall {
            name: name.to_owned(),
            arguments: Map::new(),
            client_arguments: Vec::new(),
        };
        // References to the same operations take their values from the same call.
        let mut sources: BTreeMap<&[String], EarlierCall> = BTreeMap::new();
        let references: Vec<&Reference> = spec
            .args
            .values()
            .filter_map(Argument::as_reference)
            .collect();
        for reference in &references {
            if !sources.contains_key(reference.from.as_slice()) {
                // Arguments with the same source must come from one call, so that they belong together.
                let siblings = references
                    .iter()
                    .filter(|other| other.from == reference.from);
                let parts: Vec<&CallPart> = siblings.map(|sibling| &sibling.part).collect();
                sources.insert(
                    &reference.from,
                    self.choose_source(&reference.from, &parts)?,
                );
            }
        }
        let mut keys = 0;
        for (argument, generator) in &spec.args {
            let value = match generator {
                Argument::Earlier(Reference { from, part }) => {
                    let (arguments, result) = sources.get(from.as_slice())?;
                    Some(part.find(arguments, result.as_ref())?.clone())
                }
                Argument::Key => {
                    keys += 1;
                    Some(self.draw_key(keys == 1))
                }
                other => self.draw_value(argument, other)?,
            };
            match value {
                Some(value) => drop(call.arguments.insert(argument.clone(), value)),
                None => call.client_arguments.push(argument.clone()),
            }
        }
        Some(call)
    }

    /// A call's first `$key` is the object of the burst. Further ones are other objects in use.
    fn draw_key(&mut self, is_first: bool) -> Json {
        let active = self.generator.active.iter().copied();
        let others: Vec<u64> = active
            .filter(|id| !is_first && *id != self.burst.object)
            .collect();
        let id = others.choose(&mut self.rng).unwrap_or(&self.burst.object);
        self.generator.names.name(format_args!("k{id}")).to_json()
    }

    /// Returns `None` if no earlier call has the value, and `Some(None)` for the client's name.
    fn draw_value(&mut self, name: &str, argument: &Argument) -> Option<Option<Json>> {
        let mut earlier = self
            .burst
            .calls
            .iter()
            .filter_map(|call| call.arguments.get(name));
        let repeated = earlier.next_back().filter(|value| {
            argument
                .alternatives()
                .into_iter()
                .any(|choice| match choice {
                    Argument::Constant(constant) => constant == *value,
                    Argument::Range(low, high) => value
                        .as_i64()
                        .is_some_and(|number| (*low..=*high).contains(&number)),
                    _ => false,
                })
        });
        if let Some(value) = repeated.filter(|_| self.rng.random_bool(SAME_VALUE_SHARE)) {
            return Some(Some(value.clone()));
        }
        let number = self.burst.next_unique;
        self.burst.next_unique += u64::from(matches!(argument, Argument::Id | Argument::Unique));
        Some(Some(match argument {
            Argument::Constant(value) => value.clone(),
            Argument::Range(low, high) => self.rng.random_range(*low..=*high).into(),
            Argument::Choice(choices) => {
                let first = self.rng.random_range(0..choices.len());
                let mut choices = choices.iter().cycle().skip(first).take(choices.len());
                return choices.find_map(|choice| self.draw_value("", choice));
            }
            Argument::Key => self.draw_key(true),
            Argument::Client => return Some(None),
            // Only final operations have it.
            Argument::Node => return None,
            Argument::Id => self
                .generator
                .names
                .name(format_args!("id{number}"))
                .to_json(),
            Argument::Unique => number.into(),
            Argument::Earlier(Reference { from, part }) => {
                let (arguments, result) = self.choose_source(from, &[part])?;
                part.find(&arguments, result.as_ref())?.clone()
            }
        }))
    }

    /// Chooses a recent call on the burst's object that has all these parts.
    fn choose_source(&mut self, from: &[String], parts: &[&CallPart]) -> Option<EarlierCall> {
        let log = self.generator.objects.get(&self.burst.object)?;
        let needs_result = parts.iter().any(|part| matches!(part, CallPart::Result(_)));
        let known = if needs_result {
            &log.succeeded
        } else {
            &log.invoked
        };
        let find_candidates = |name: &String| {
            // A call of this burst counts, so that a retry can race with the original.
            let planned = self
                .burst
                .calls
                .iter()
                .rev()
                .filter(|call| call.name == *name);
            let planned = planned.map(|call| (Json::Object(call.arguments.clone()), None));
            let calls = planned.chain(known.get(name).into_iter().flatten().cloned());
            let has_parts = |(arguments, result): &EarlierCall| {
                parts
                    .iter()
                    .all(|part| part.find(arguments, result.as_ref()).is_some())
            };
            calls.filter(has_parts).collect::<Vec<_>>()
        };
        let lists: Vec<_> = from
            .iter()
            .map(find_candidates)
            .filter(|calls| !calls.is_empty())
            .collect();
        let calls = lists.choose(&mut self.rng)?;
        let chosen = calls.iter().find(|_| self.rng.random_bool(LATEST_SHARE));
        chosen.or(calls.last()).cloned()
    }
}

impl Generator for BurstGenerator {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let start = if self.burst.calls.is_empty() {
            self.next_start
        } else {
            0
        };
        let start_of = |thread: &usize| {
            self.probing
                .get(thread)
                .unwrap_or(&start)
                .max(&context.time)
                .to_owned()
        };
        let Some(thread) = context.free().min_by_key(start_of) else {
            return Offer::Pending;
        };
        let call = match self.burst.calls.front() {
            _ if self.probing.contains_key(&thread) => self.plan_probe().calls.pop_front(),
            Some(call) => Some(call.clone()),
            None => self.plan_burst(context.range.len()).calls.pop_front(),
        };
        let Some(PlannedCall {
            name,
            mut arguments,
            client_arguments,
        }) = call
        else {
            return Offer::Exhausted;
        };
        let client = self.names.name(format_args!("c{thread}")).to_json();
        arguments.extend(
            client_arguments
                .into_iter()
                .map(|name| (name, client.clone())),
        );
        let operation = Operation::custom(name, arguments.into());
        Offer::Invoke(Proposal::new(thread, start_of(&thread), operation))
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        if self.probing.contains_key(&proposal.thread) {
            self.burst.next_unique = self.plan_probe().next_unique;
            self.next_object += 1;
            return self.rng.advance();
        }
        if self.burst.calls.is_empty() {
            self.burst = self.plan_burst(context.range.len());
            self.overtaking.queue.drain(..self.burst.dequeued);
            let jitter = self.rng.number(0) as f64 / u64::MAX as f64;
            let pause = (2.0 * jitter * self.gap * self.burst.calls.len() as f64) as Nanos;
            // A burst that starts late shortens the pause, but delays do not add up.
            self.next_start = self.next_start.saturating_add(pause).max(context.time);
            self.rng.advance();
        }
        self.burst.calls.pop_front();
        let id = self.burst.object;
        self.overtaking.note_invocation(proposal.thread, id);
        let (Some(log), Operation::Custom { name, value }) =
            (self.objects.get_mut(&id), &proposal.operation)
        else {
            return;
        };
        remember(&mut log.invoked, name, (value.clone(), None));
        log.remaining = log.remaining.saturating_sub(1);
        let is_used_up = log.remaining == 0;
        if let Some(slot) = self
            .active
            .iter()
            .position(|object| is_used_up && *object == id)
        {
            self.replace_object(slot);
            if !self.overtaking.is_in_race(id) {
                self.overtaking.queue_reads(id);
            }
        }
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        _: &[u32],
    ) {
        if *completion.outcome == skipped_outcome() {
            return self.forget(completion);
        }
        let mut finals = self.finals.lock().unwrap_or_else(PoisonError::into_inner);
        finals.observe(completion.operation, completion.outcome);
        match completion.outcome {
            Outcome::Info(_) => drop(
                self.probing
                    .insert(completion.thread, context.time + PROBE_PAUSE),
            ),
            outcome if is_answer(outcome) => drop(self.probing.remove(&completion.thread)),
            _ => drop(
                self.probing
                    .entry(completion.thread)
                    .and_modify(|at| *at = context.time + PROBE_PAUSE),
            ),
        }
        let id = self
            .overtaking
            .note_completion(completion.thread, is_answer(completion.outcome));
        if let Some(log) = id.and_then(|id| self.objects.get_mut(&id))
            && let Operation::Custom { name, value } = completion.operation
            && let Outcome::Ok(Answer::Custom(result)) = completion.outcome
        {
            remember(
                &mut log.succeeded,
                name,
                (value.clone(), Some(result.clone())),
            );
            // Nothing else would show what a fault did to the last write of a replaced object.
            let is_write = self
                .operations
                .iter()
                .any(|(known, spec)| known == name && !spec.is_read_only());
            if let Some(id) = id.filter(|id| {
                is_write && !self.active.contains(id) && !self.overtaking.is_in_race(*id)
            }) {
                self.overtaking.queue_reads(id);
            }
        }
    }
}
