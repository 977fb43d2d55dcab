//! `retention`: what was created can still be read. This needs neither a model nor rules.
//!
//! An *object* is a read with its arguments. It is lost if a read is refused for good, although its
//! last writes are all of kinds that *keep* objects. The suite does not say which those are, so they
//! are learned from the reads that follow a write before any fault begins.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::{FxHashMap, FxHashSet};
use serde_json::{Map, Value as Json};
use tribunal_results::history::timeline::FaultLog;
use tribunal_results::text::join;
use tribunal_results::verdict::ANOMALIES_LISTED_MAX;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Anomaly, Call, History, Nanos, Operation, Verdict};

use super::calls::{CustomSpec, Ending, arguments_of, describe_insufficiency};
use super::program::clip;
use super::{RETENTION, SCOPE};
use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::{call_with_result, pluralize};
use crate::run::obligations::ObjectReads;

/// How many calls without a counterexample show how an operation behaves.
const OBSERVATIONS_MIN: usize = 5;

fn is_found(read: &Call) -> bool {
    matches!(Ending::of(read), Ending::Ok(result) if !result.is_null())
}

/// Whether a write has the result that `init` drafts for a redirect, which may also follow a failure.
fn is_redirected(write: &Call) -> bool {
    matches!(Ending::of(write), Ending::Ok(result) if result["redirect"].is_u64())
}

/// Whether a read says that its object exists, or that it does not. Status 403 says neither.
fn shows_existence(read: &Call) -> bool {
    match Ending::of(read) {
        // The list of an object's children may outlive it.
        Ending::Ok(result) => !result.as_array().is_some_and(Vec::is_empty),
        Ending::Refused(answer) => matches!(answer["status"].as_u64(), None | Some(404 | 410)),
        Ending::Failed | Ending::Unknown => false,
    }
}

fn argument_values(call: &Call) -> Vec<Json> {
    Vec::from_iter(
        arguments_of(&call.operation)
            .as_object()
            .into_iter()
            .flat_map(Map::values)
            .cloned(),
    )
}

fn end_of(call: &Call) -> u64 {
    call.completed
        .filter(|_| !call.is_info())
        .map_or(u64::MAX, |stamp| stamp.index)
}

/// The answered reads of an object, and the writes that may have had an effect, by invocation.
#[derive(Default)]
struct ObjectCalls<'h> {
    writes: Vec<&'h Call>,
    reads: Vec<&'h Call>,
    /// The last answered read, if it was refused for another reason than absence.
    denied: Option<&'h Call>,
}

impl<'h> ObjectCalls<'h> {
    /// The last read after each write. A later write may hide a loss, as when an id is used again.
    fn conclusive_reads(&self) -> impl Iterator<Item = &'h Call> {
        let reads = self
            .reads
            .iter()
            .map(|read| (self.count_invoked_writes(read), *read));
        BTreeMap::from_iter(reads).into_values()
    }

    fn count_invoked_writes(&self, read: &Call) -> usize {
        self.writes
            .partition_point(|write| write.invoked.index < end_of(read))
    }

    /// The last write before a read that found nothing, if only redirects say that the object existed.
    fn find_unproven_write(&self, read: &Call, keeps: impl Fn(&str) -> bool) -> Option<&'h Call> {
        let last = *self.last_writes(read).first()?;
        if is_found(read) || !is_redirected(last) {
            return None;
        }
        let invoked = &self.writes[..self.count_invoked_writes(read)];
        let removals = invoked.iter().filter(|it| !keeps(it.operation.name()));
        let removed = removals.map(|it| end_of(it)).max();
        let writes = invoked.iter().filter(|it| !is_redirected(it));
        let is_proven = writes
            .chain(self.reads.iter().filter(|it| is_found(it)))
            .any(|it| Some(it.invoked.index) > removed && end_of(it) < read.invoked.index);
        (!is_proven).then_some(last)
    }

    /// The latest write that completed before a read, followed by all others that may be later.
    fn last_writes(&self, read: &Call) -> Vec<&'h Call> {
        let invoked = &self.writes[..self.count_invoked_writes(read)];
        let Some(last) = invoked
            .iter()
            .rfind(|write| end_of(write) < read.invoked.index)
        else {
            return Vec::new();
        };
        let is_rival =
            |write: &&&Call| write.event() != last.event() && end_of(write) > last.invoked.index;
        [last]
            .into_iter()
            .chain(invoked.iter().filter(is_rival))
            .copied()
            .collect()
    }
}

fn group_by_object<'h>(
    history: &'h History,
    reads: &dyn ObjectReads,
) -> FxHashMap<Operation, ObjectCalls<'h>> {
    let mut objects: FxHashMap<Operation, ObjectCalls<'h>> = FxHashMap::default();
    for call in history.calls().iter().filter(|call| !call.is_fail()) {
        for read in reads.reads_after(&call.operation, &call.outcome) {
            // A list names no object.
            if arguments_of(&read)
                .as_object()
                .is_some_and(|arguments| !arguments.is_empty())
            {
                objects.entry(read).or_default().writes.push(call);
            }
        }
    }
    for call in history.calls() {
        let Some(object) = objects.get_mut(&call.operation) else {
            continue;
        };
        if shows_existence(call) {
            object.reads.push(call);
            object.denied = None;
        } else if matches!(Ending::of(call), Ending::Refused(_)) {
            object.denied = Some(call);
        }
    }
    objects
}

/// What the reads of one kind have shown after the writes of one kind.
#[derive(Default)]
struct WriteEffect {
    found: usize,
    /// Those that a fault cannot explain.
    missing: usize,
    /// Whether an object was missing and then found, as when only some clients may see it.
    has_reappeared: bool,
}

impl WriteEffect {
    const fn always_keeps(&self) -> bool {
        self.found >= OBSERVATIONS_MIN && self.missing == 0
    }
}

struct FaultPeriods(Vec<(Nanos, Nanos)>);

impl FaultPeriods {
    fn has_fault_between(&self, first: &Call, last: &Call) -> bool {
        let end = last.completed.map_or(Nanos::MAX, |stamp| stamp.time);
        self.0
            .iter()
            .any(|(from, to)| *from <= end && first.invoked.time <= *to)
    }
}

/// The effects, by the names of the write and the read.
fn observe_effects<'a>(
    objects: &'a FxHashMap<Operation, ObjectCalls<'_>>,
    faults: &FaultPeriods,
    is_excused: impl Fn(&str, &ObjectCalls<'_>) -> bool,
) -> BTreeMap<(&'a str, &'a str), WriteEffect> {
    let mut effects: BTreeMap<(&str, &str), WriteEffect> = BTreeMap::new();
    for (name, object) in objects {
        for write in &object.writes {
            effects
                .entry((write.operation.name(), name.name()))
                .or_default();
        }
        let mut missed = None;
        for read in &object.reads {
            let [write] = object.last_writes(read)[..] else {
                continue;
            };
            let effect = effects
                .entry((write.operation.name(), name.name()))
                .or_default();
            if is_found(read) {
                effect.found += 1;
                effect.has_reappeared |= missed
                    .is_some_and(|(event, end)| event == write.event() && end < read.invoked.index);
            } else if !faults.has_fault_between(write, read) && !is_excused(name.name(), object) {
                effect.missing += 1;
                missed = Some((write.event(), end_of(read)));
            }
        }
    }
    effects
}

/// What the run has shown about the operations that remove objects.
struct RemovalEvidence<'a> {
    spec: &'a CustomSpec,
    effects: BTreeMap<(&'a str, &'a str), WriteEffect>,
    /// The values of all arguments of each operation.
    arguments: BTreeMap<&'a str, FxHashSet<Json>>,
}

impl<'a> RemovalEvidence<'a> {
    fn new(
        history: &'a History,
        spec: &'a CustomSpec,
        objects: &'a FxHashMap<Operation, ObjectCalls<'a>>,
        faults: &FaultPeriods,
    ) -> Self {
        let mut evidence = Self {
            spec,
            effects: observe_effects(objects, faults, |_, _| false),
            arguments: BTreeMap::new(),
        };
        for call in history.calls().iter().filter(|call| !call.is_fail()) {
            evidence
                .arguments
                .entry(call.operation.name())
                .or_default()
                .extend(argument_values(call));
        }
        // An object that has vanished with its parent says nothing about its own writes.
        evidence.effects = observe_effects(objects, faults, |read, object| {
            evidence.find_parent_remover(read, object).is_some()
        });
        evidence
    }

    /// An indirect remover that shares an argument with the creation of an object.
    fn find_parent_remover(&self, read: &str, object: &ObjectCalls<'_>) -> Option<&'a str> {
        let parents = argument_values(object.writes.first()?);
        let is_related = |name: &&str| {
            self.arguments
                .get(name)
                .is_some_and(|used| parents.iter().any(|value| used.contains(value)))
        };
        self.indirect_removers(read).into_iter().find(is_related)
    }

    /// The operations that may remove the objects of a read without naming them, as by deleting a parent.
    fn indirect_removers(&self, read: &str) -> Vec<&'a str> {
        let may_remove = |write: &&str| {
            let own = || self.effects.iter().filter(|((name, _), _)| name == write);
            let keeps_its_own =
                own().any(|(_, it)| it.always_keeps()) && own().all(|(_, it)| it.missing == 0);
            !self.effects.contains_key(&(write, read))
                && !self.spec.creators.contains(*write)
                && !keeps_its_own
        };
        self.spec
            .declared
            .difference(&self.spec.read_only)
            .map(String::as_str)
            .filter(may_remove)
            .collect()
    }

    /// An operation that may have removed an object before this read.
    fn find_remover(&self, object: &ObjectCalls<'a>, read: &Call) -> Option<&'a str> {
        let indirect = self.indirect_removers(read.operation.name());
        let keeps = |write: &str| {
            self.effects
                .get(&(write, read.operation.name()))
                .is_some_and(|effect| {
                    let creates = self.spec.creators.contains(write)
                        && effect.found > 0
                        && !effect.has_reappeared;
                    effect.always_keeps() || (creates && indirect.is_empty())
                })
        };
        let mut direct = object
            .last_writes(read)
            .into_iter()
            .map(|write| write.operation.name());
        direct
            .find(|write| !keeps(write))
            .or_else(|| Some(object.find_unproven_write(read, keeps)?.operation.name()))
            .or_else(|| self.find_parent_remover(read.operation.name(), object))
    }

    /// Describes the objects that should exist, but whose last read was denied.
    fn describe_denials(&self, objects: &FxHashMap<Operation, ObjectCalls<'a>>) -> Option<String> {
        let denied = Vec::from_iter(objects.values().filter_map(|object| {
            object.denied.filter(|read| {
                !object.last_writes(read).is_empty() && self.find_remover(object, read).is_none()
            })
        }));
        let first = denied.iter().min_by_key(|read| read.event())?;
        Some(format!(
            "{} could not be read back: {}",
            pluralize(denied.len(), "object"),
            clip(&call_with_result(first))
        ))
    }

    /// Describes a creation whose objects are missing, although no call has named them since.
    fn describe_unexplained_removal(&self, removers: &BTreeSet<&str>) -> Option<String> {
        let creator = removers
            .iter()
            .find(|name| self.spec.creators.contains(**name))?;
        Some(format!(
            "objects of {creator} are missing, and the run does not show why; if that is intended, add a model, or set `evidence: {{ final_reads: 0 }}`"
        ))
    }

    /// Describes a write after which a few objects are missing. It either removes or loses them.
    fn describe_rare_removal(&self) -> Option<String> {
        let ((write, read), effect) = self.effects.iter().find(|((_, read), effect)| {
            (1..=effect.found / OBSERVATIONS_MIN).contains(&effect.missing)
                && !effect.has_reappeared
                && self.indirect_removers(read).is_empty()
        })?;
        let (missing, total) = (effect.missing, effect.missing + effect.found);
        Some(format!(
            "{missing} of {total} calls of {read} after {write} found no object; only a model can tell whether {write} may remove it"
        ))
    }
}

fn describe_loss(write: &Call, read: &Call) -> Anomaly {
    let sentence = format!(
        "{} succeeded, but its object is gone: {}",
        write.operation,
        clip(&call_with_result(read))
    );
    let remarks = vec!["No call that may remove this object was invoked in between. This assumes that objects do not expire.".into()];
    AnomalyFinding {
        name: "lost-element",
        sentence,
        calls: vec![write, read],
        remarks,
    }
    .into_anomaly(None)
}

/// Describes an operation that always succeeded before a fault, and has only been refused since.
/// Only a model could say whether that is right.
fn describe_lasting_refusal(
    history: &History,
    spec: &CustomSpec,
    faults: &FaultPeriods,
) -> Option<String> {
    spec.declared.iter().find_map(|name| {
        let is_answer = |call: &&Call| {
            call.operation.name() == name
                && matches!(Ending::of(call), Ending::Ok(_) | Ending::Refused(_))
        };
        let answers = Vec::from_iter(history.calls().iter().filter(is_answer));
        let (before, after) = answers.split_at(answers.iter().position(|call| !call.is_ok())?);
        let is_lasting = before.len().min(after.len()) >= OBSERVATIONS_MIN
            && !after.iter().any(|call| call.is_ok());
        (is_lasting && faults.has_fault_between(before.last()?, after[0])).then(|| {
            format!(
                "{name} always succeeded before a fault, and has only been refused since: {}",
                clip(&call_with_result(after[0]))
            )
        })
    })
}

/// Judges a history of the workload `custom`. Without `reads`, objects need not be kept.
pub fn check_retention(
    history: &History,
    spec: &CustomSpec,
    reads: Option<&dyn ObjectReads>,
) -> Verdict {
    let faults = FaultPeriods(FaultLog::of(history).periods().collect());
    let objects = reads
        .map(|reads| group_by_object(history, reads))
        .unwrap_or_default();
    let evidence = RemovalEvidence::new(history, spec, &objects, &faults);
    let (mut lost, mut kept, mut removers) = (Vec::new(), FxHashSet::default(), BTreeSet::new());
    for (name, object) in &objects {
        for read in object.conclusive_reads() {
            match (
                object.last_writes(read).first(),
                evidence.find_remover(object, read),
            ) {
                (Some(_), None) if is_found(read) => kept.extend([name]),
                (Some(write), None) => lost.push((*write, read)),
                (_, remover) => removers.extend(remover.filter(|_| !is_found(read))),
            }
        }
    }
    lost.sort_by_key(|(write, read)| (write.event(), read.event()));
    let summary = format!(
        "{} can still be read",
        pluralize(kept.len(), "written object")
    );
    let verdict = if !lost.is_empty() {
        let anomalies = lost
            .iter()
            .take(ANOMALIES_LISTED_MAX)
            .map(|(write, read)| describe_loss(write, read));
        Verdict::invalid(RETENTION, anomalies.collect(), lost.len() as u64)
    } else if let Some(text) = describe_insufficiency(history, spec) {
        Verdict::unknown(RETENTION, "insufficient", text)
    } else if let Some(text) = describe_lasting_refusal(history, spec, &faults)
        .or_else(|| evidence.describe_rare_removal())
        .or_else(|| evidence.describe_denials(&objects))
        .or_else(|| evidence.describe_unexplained_removal(&removers))
    {
        Verdict::unknown(RETENTION, "ambiguous", text)
    } else {
        Verdict::valid(RETENTION, &summary)
    };
    let scope = format!(
        "without a model, this shows only that the system keeps serving, and that {summary}"
    );
    verdict
        .figure(SCOPE, scope)
        .with_gaps(find_gaps(&removers, kept.len() + lost.len()))
}

fn find_gaps(removers: &BTreeSet<&str>, judged: usize) -> impl Iterator<Item = Gap> {
    let unjudged = (!removers.is_empty()).then(|| {
        let text = format!(
            "objects that are missing after {} do not count as lost",
            join(removers, ", ")
        );
        Gap::new(GapKind::Unchecked, text).with_subject("removed objects")
    });
    let unread = (judged == 0).then(|| {
        Gap::new(GapKind::Unchecked, "no object was shown to be kept")
            .with_remedy("add a `read_only` operation for one object")
    });
    unjudged.into_iter().chain(unread)
}
