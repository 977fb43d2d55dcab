//! `retention`: what was created can still be read. This needs neither a model nor rules.
//!
//! An *object* is a read with its arguments. It is lost if a read is refused for good, although its
//! last writes are all of kinds that *keep* objects. The suite does not say which those are, so they
//! are learned from the reads that follow a write before any fault begins.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::{FxHashMap, FxHashSet};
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
}

impl<'h> ObjectCalls<'h> {
    /// The last read after each write. A later write may hide a loss, as when an id is used again.
    fn conclusive_reads(&self) -> impl Iterator<Item = &'h Call> {
        let reads = self
            .reads
            .iter()
            .map(|read| (self.count_begun_writes(read), *read));
        BTreeMap::from_iter(reads).into_values()
    }

    fn count_begun_writes(&self, read: &Call) -> usize {
        self.writes
            .partition_point(|write| write.invoked.index < end_of(read))
    }

    /// The latest write that completed before a read, followed by all others that may be later.
    fn last_writes(&self, read: &Call) -> Vec<&'h Call> {
        let begun = &self.writes[..self.count_begun_writes(read)];
        let Some(last) = begun
            .iter()
            .rfind(|write| end_of(write) < read.invoked.index)
        else {
            return Vec::new();
        };
        let is_rival =
            |write: &&&Call| write.event() != last.event() && end_of(write) > last.invoked.index;
        [last]
            .into_iter()
            .chain(begun.iter().filter(is_rival))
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
        if let (Some(object), Ending::Ok(_) | Ending::Refused(_)) =
            (objects.get_mut(&call.operation), Ending::of(call))
        {
            object.reads.push(call);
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

struct FaultPeriods(Vec<(Nanos, Nanos)>);

impl FaultPeriods {
    fn has_fault_between(&self, first: &Call, last: &Call) -> bool {
        let end = last.completed.map_or(Nanos::MAX, |stamp| stamp.time);
        self.0
            .iter()
            .any(|(from, to)| *from <= end && first.invoked.time <= *to)
    }
}

/// The pairs of a write and a read, by their names, in which the write keeps the object readable.
fn find_keepers<'a>(
    objects: &'a FxHashMap<Operation, ObjectCalls<'_>>,
    spec: &CustomSpec,
    faults: &FaultPeriods,
) -> BTreeSet<(&'a str, &'a str)> {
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
            } else if !faults.has_fault_between(write, read) {
                effect.missing += 1;
                missed = Some((write.event(), end_of(read)));
            }
        }
    }
    let always_keeps =
        |effect: &WriteEffect| effect.found >= OBSERVATIONS_MIN && effect.missing == 0;
    // An operation that does not name an object may still remove it, as when its parent is deleted.
    let has_indirect_removal = |read: &str| {
        spec.declared.difference(&spec.read_only).any(|write| {
            let keeps_others = effects
                .iter()
                .any(|((name, _), effect)| name == write && always_keeps(effect));
            !effects.contains_key(&(write, read)) && !spec.creators.contains(write) && !keeps_others
        })
    };
    let keepers = effects.iter().filter(|((write, read), effect)| {
        let creates = spec.creators.contains(*write) && effect.found > 0 && !effect.has_reappeared;
        always_keeps(effect) || (creates && !has_indirect_removal(read))
    });
    keepers.map(|(names, _)| *names).collect()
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
    let spans = history
        .fault_spans()
        .into_iter()
        .filter(|span| span.skipped.is_none());
    let faults = FaultPeriods(
        spans
            .map(|span| (span.from, span.to.unwrap_or(Nanos::MAX)))
            .collect(),
    );
    let objects = reads
        .map(|reads| group_by_object(history, reads))
        .unwrap_or_default();
    let keepers = find_keepers(&objects, spec, &faults);
    let (mut lost, mut kept, mut removers) = (Vec::new(), FxHashSet::default(), BTreeSet::new());
    let conclusive = objects.iter().flat_map(|(name, object)| {
        object
            .conclusive_reads()
            .map(move |read| (name, read, object.last_writes(read)))
    });
    for (name, read, writes) in conclusive {
        let remover = writes
            .iter()
            .map(|write| write.operation.name())
            .find(|write| !keepers.contains(&(write, name.name())));
        match (writes.first(), remover) {
            (Some(_), None) if is_found(read) => drop(kept.insert(name)),
            (Some(write), None) => lost.push((*write, read)),
            _ => removers.extend(remover.filter(|_| !is_found(read))),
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
    } else if let Some(text) = describe_lasting_refusal(history, spec, &faults) {
        Verdict::unknown(RETENTION, "ambiguous", text)
    } else {
        Verdict::valid(RETENTION, &summary)
    };
    let unjudged = (!removers.is_empty()).then(|| {
        let text = format!(
            "objects that are missing after {} do not count as lost",
            join(&removers, ", ")
        );
        Gap::new(GapKind::Unchecked, text).with_subject("removed objects")
    });
    let unread = (kept.is_empty() && lost.is_empty()).then(|| {
        Gap::new(GapKind::Unchecked, "no object was shown to be kept")
            .with_remedy("add a `read_only` operation for one object")
    });
    let scope = format!(
        "without a model, this shows only that the system keeps serving, and that {summary}"
    );
    verdict
        .figure(SCOPE, scope)
        .with_gaps(unjudged.into_iter().chain(unread))
}
