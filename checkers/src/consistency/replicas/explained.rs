//! Whether what an object came to is explained by its updates: all that were acknowledged, any of
//! those of unknown end, none that failed.
//!
//! Only what holds in every order of the updates is asked for, since replicas may order concurrent
//! updates by any clock: a register holds some value that was written, and nothing only if nothing
//! was; a set has what was added and never removed, and nothing that nobody added, and not what
//! was added once and then found and removed; a counter stands at the sum, with any part of the
//! increments of unknown end; a list has each element as often as it was appended.

use rustc_hash::FxHashMap;
use tribunal_results::verdict::proof::{Proof, ProvenAnomaly, Quantity};
use tribunal_results::{Answer, Call, Nanos, Operation, Outcome, Scalar};

use super::{ReplicaObservation, ReplicatedObject, answer, put, taken};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;

const SUMS_MAX: usize = 1 << 20;

#[derive(Clone, Default)]
struct ValueUpdates<'a> {
    acknowledged: Vec<&'a Call>,
    unknown: Vec<&'a Call>,
    failed: Option<&'a Call>,
    /// Whether a removal may have taken effect.
    removed: bool,
    /// A removal that found it there.
    found: Option<&'a Call>,
}

/// What is known of an object, to explain any state of it.
pub(crate) struct Explanation<'o, 'a> {
    object: &'o ReplicatedObject<'a>,
    /// The times, from and to, of which acknowledged updates may be lost.
    lossy: &'o [(Nanos, Nanos)],
    updates: FxHashMap<&'a Scalar, ValueUpdates<'a>>,
    /// The sum of acknowledged increments, and those of unknown end.
    sum: i128,
    perhaps: Vec<i64>,
}

pub(crate) enum ExplanationError {
    Contradiction(Box<ProvenAnomaly>),
    Budget,
}

impl<'o, 'a> Explanation<'o, 'a> {
    /// Gathers what was done to an object. What was acknowledged in one of the spans may be lost.
    pub(crate) fn new(object: &'o ReplicatedObject<'a>, lossy: &'o [(Nanos, Nanos)]) -> Self {
        let mut explanation = Self {
            object,
            lossy,
            updates: FxHashMap::default(),
            sum: 0,
            perhaps: Vec::new(),
        };
        for call in &object.updates {
            explanation.learn(call);
        }
        explanation
    }

    /// Whether an update took effect for certain, and for good.
    fn is_lasting(&self, call: &Call) -> bool {
        let at = explain::ended(call);
        let mut lossy = self.lossy.iter();
        call.is_ok() && !lossy.any(|(from, to)| (*from..=*to).contains(&at))
    }

    fn learn(&mut self, call: &'a Call) {
        let is_lasting = self.is_lasting(call);
        if let Operation::Increment { by, .. } = call.operation {
            match call.outcome {
                Outcome::Ok(_) if is_lasting => self.sum += i128::from(by),
                Outcome::Ok(_) | Outcome::Info(_) => self.perhaps.push(by),
                Outcome::Fail(_) => {}
            }
        }
        if let Some(value) = put(call) {
            let updates = self.updates.entry(value).or_default();
            match call.outcome {
                Outcome::Ok(_) if is_lasting => updates.acknowledged.push(call),
                Outcome::Ok(_) | Outcome::Info(_) => updates.unknown.push(call),
                Outcome::Fail(_) => updates.failed = updates.failed.or(Some(call)),
            }
        }
        if let Some(value) = taken(call)
            && !call.is_fail()
        {
            let updates = self.updates.entry(value).or_default();
            updates.removed = true;
            if is_lasting && matches!(call.outcome, Outcome::Ok(Answer::Flag(true))) {
                updates.found = updates.found.or(Some(call));
            }
        }
    }

    /// What contradicts the state that a read showed, the smallest element first.
    ///
    /// # Errors
    /// The contradiction, or that the budget of steps was too small to find out.
    pub(crate) fn of(
        &self,
        read: &'a Call,
        state: &ReplicaObservation<'a>,
        steps: &mut u64,
    ) -> Result<(), ExplanationError> {
        let found = match state {
            ReplicaObservation::Value(None) => self.nothing(read),
            ReplicaObservation::Value(Some(value)) => self.unexplained(read, value, 1),
            ReplicaObservation::Set(elements) => self.set(read, elements),
            ReplicaObservation::List(elements) => self.list(read, elements),
            ReplicaObservation::Count(count) => return self.count(read, *count, steps),
        };
        found.map_or(Ok(()), |found| {
            Err(ExplanationError::Contradiction(Box::new(found)))
        })
    }

    fn nothing(&self, read: &Call) -> Option<ProvenAnomaly> {
        let mut updates = self.object.updates.iter();
        let write = updates.find(|update| self.is_lasting(update))?;
        Some(self.lost(read, write, "nothing is there".into()))
    }

    /// Something that is there more often than it can have been put there.
    fn unexplained(&self, read: &Call, value: &Scalar, times: usize) -> Option<ProvenAnomaly> {
        let known = self.updates.get(value);
        let most = known.map_or(0, |known| known.acknowledged.len() + known.unknown.len());
        let refused = known.and_then(|known| known.failed);
        let is_register = matches!(read.operation, Operation::Read { .. });
        if times <= most || (is_register && most > 0) {
            return None;
        }
        let (noun, key) = (self.object.family.noun(), self.object.key);
        let often = match most {
            0 => "nobody put it there".to_owned(),
            most => format!("it was put there {most} times at most, and is there {times} times"),
        };
        let sentence = format!(
            "{noun} {key} came to have {value}, but {often} ({})",
            answer(read)
        );
        let proof = match most {
            0 => Proof::unwritten(read, value, refused),
            _ => Proof::repeated([read], value),
        };
        let calls = refused.into_iter().chain([read]);
        let found = ProvenFinding::new(key, sentence, calls, proof);
        Some(found.into_anomaly("unexplained-value"))
    }

    fn set(&self, read: &Call, elements: &[&'a Scalar]) -> Option<ProvenAnomaly> {
        let has = |element: &Scalar| elements.binary_search(&element).is_ok();
        let missing = self.updates.iter().filter(|(element, updates)| {
            !updates.removed && !updates.acknowledged.is_empty() && !has(element)
        });
        if let Some((element, updates)) = missing.min_by_key(|(element, _)| **element) {
            let add = updates.acknowledged.first()?;
            let text = format!("{element} is missing, and nobody removed it");
            return Some(self.lost(read, add, text));
        }
        elements.iter().find_map(|element| {
            self.unexplained(read, element, 1)
                .or_else(|| self.resurrected(read, element))
        })
    }

    /// An element that was added once, and found and removed, and is there.
    fn resurrected(&self, read: &Call, element: &Scalar) -> Option<ProvenAnomaly> {
        let updates = self.updates.get(element)?;
        let remove = updates.found?;
        let mut adds = updates.acknowledged.iter().chain(&updates.unknown);
        let (Some(add), None) = (adds.next(), adds.next()) else {
            return None;
        };
        let key = self.object.key;
        let sentence = format!(
            "set {key} came to have {element} again, which was added once and which p{} found \
             and removed ({})",
            remove.process,
            answer(read)
        );
        let calls = [*add, remove, read];
        let found = ProvenFinding::new(key, sentence, calls, Proof::differ(calls));
        Some(found.into_anomaly("resurrected"))
    }

    fn list(&self, read: &Call, elements: &[&'a Scalar]) -> Option<ProvenAnomaly> {
        let mut times: FxHashMap<&Scalar, usize> = FxHashMap::default();
        for element in elements {
            *times.entry(element).or_default() += 1;
        }
        let count = |element: &Scalar| times.get(element).copied().unwrap_or(0);
        let missing = self
            .updates
            .iter()
            .filter(|(element, updates)| count(element) < updates.acknowledged.len());
        if let Some((element, updates)) = missing.min_by_key(|(element, _)| **element) {
            let append = updates.acknowledged.first()?;
            let (is, due) = (count(element), updates.acknowledged.len());
            let text = format!("{element} is there {is} times, and was appended {due} times");
            return Some(self.lost(read, append, text));
        }
        let mut present: Vec<(&Scalar, usize)> = times.into_iter().collect();
        present.sort_unstable();
        present
            .into_iter()
            .find_map(|(element, times)| self.unexplained(read, element, times))
    }

    fn lost(&self, read: &Call, update: &Call, how: String) -> ProvenAnomaly {
        let (noun, key) = (self.object.family.noun(), self.object.key);
        let sentence = format!(
            "{noun} {key} lost p{}'s {}, acknowledged at {}: in {}, {how}",
            update.process,
            update.operation,
            explain::seconds(explain::ended(update)),
            answer(read)
        );
        let proof = put(update).map(|value| Proof::unseen(update, read, value));
        let found = ProvenFinding::new(key, sentence, [update, read], proof);
        found.into_anomaly("lost-update-after-settling")
    }

    fn count(&self, read: &Call, count: i64, steps: &mut u64) -> Result<(), ExplanationError> {
        let gap = i128::from(count) - self.sum;
        if sums_to(&self.perhaps, gap, steps).ok_or(ExplanationError::Budget)? {
            return Ok(());
        }
        let grows = self.perhaps.iter().all(|by| *by >= 0);
        let name = match grows && gap < 0 {
            true => "lost-update-after-settling",
            false => "unexplained-value",
        };
        let (key, sum) = (self.object.key, self.sum);
        let unknown = match self.perhaps.len() {
            0 => String::new(),
            n => format!(
                ", and no subset of the {} makes up the difference",
                explain::count(n, "indeterminate increment")
            ),
        };
        let sentence = format!(
            "counter {key} came to {count}, but its acknowledged increments sum to {sum}{unknown} ({})",
            answer(read)
        );
        let of = |wanted: fn(&&i64) -> bool| {
            let some = self.perhaps.iter().filter(wanted);
            sum + some.copied().map(i128::from).sum::<i128>()
        };
        let limits = (Some(of(|by| **by < 0)), Some(of(|by| **by > 0)));
        let proof = Proof::beyond(read, Quantity::Count, count.into(), limits);
        let proof = proof.unwrap_or_else(|| Proof::differ([read]));
        let found = ProvenFinding::new(key, sentence, [read], proof).into_anomaly(name);
        Err(ExplanationError::Contradiction(Box::new(found)))
    }
}

/// Whether some of the numbers sum to `wanted`; `None` if that takes too long to find out.
fn sums_to(numbers: &[i64], wanted: i128, steps: &mut u64) -> Option<bool> {
    let of = |wanted: fn(i64) -> bool| {
        let some = numbers.iter().copied().filter(|n| wanted(*n));
        some.map(i128::from).sum::<i128>()
    };
    if wanted < of(|n| n < 0) || wanted > of(|n| n > 0) {
        return Some(false);
    }
    let mut sums: Vec<i128> = vec![0];
    for number in numbers {
        if sums.binary_search(&wanted).is_ok() {
            return Some(true);
        }
        *steps = steps.checked_sub(sums.len() as u64)?;
        let raised = sums.iter().map(|sum| sum + i128::from(*number));
        sums = merged(&sums, raised);
        if sums.len() > SUMS_MAX {
            return None;
        }
    }
    Some(sums.binary_search(&wanted).is_ok())
}

/// Two sorted sequences as one, each number once.
fn merged(left: &[i128], right: impl Iterator<Item = i128>) -> Vec<i128> {
    let mut both = Vec::with_capacity(left.len() * 2);
    let (mut left, mut right) = (left.iter().copied().peekable(), right.peekable());
    while let Some(next) = match (left.peek(), right.peek()) {
        (Some(l), Some(r)) if l <= r => left.next(),
        (Some(_), None) => left.next(),
        _ => right.next(),
    } {
        if both.last() != Some(&next) {
            both.push(next);
        }
    }
    both
}
