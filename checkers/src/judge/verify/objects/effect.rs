//! The sequential specification of all object types: the effects of calls, and the state that they
//! change.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;
use tribunal_results::{
    Answer, Assumptions, Call, MicroOp, Operation, Outcome, ReadObservation, Scalar,
};

/// The effects of one call, in order. Nearly every call has exactly one.
pub(super) type CallEffects<'a> = SmallVec<CallEffect<'a>, 1>;

type MicroOpEffects<'a> = SmallVec<MicroOpEffect<'a>, 2>;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CallEffect<'a> {
    /// Appends to a queue or stack.
    Put(&'a Scalar),
    /// Dequeues this value or, if it is `None`, finds the queue empty.
    Dequeue(Option<&'a Scalar>),
    /// Dequeues the first element, if there is one.
    DequeueAny,
    /// Pops this value or, if it is `None`, finds the stack empty.
    Pop(Option<&'a Scalar>),
    /// Pops the last element, if there is one.
    PopAny,
    /// Adds to a set. The flag, if known, says whether the element was new.
    Add(&'a Scalar, Option<bool>),
    /// Removes from a set. The flag, if known, says whether the element was present.
    Remove(&'a Scalar, Option<bool>),
    Contains(&'a Scalar, bool),
    /// Reads all elements of a set, given in sorted order. A read that lists an element twice
    /// matches no state.
    Members(Vec<&'a Scalar>),
    Increment(i64),
    /// Reads a counter.
    Count(i64),
    /// An owner (first field) acquires a number of permits (second field).
    Acquire(u64, u32),
    /// Like `Acquire`, but the lease may already have expired when the call completed.
    AcquireExpired(u64, u32),
    Release(u64, u32),
    /// The lease of an owner (first field) on a number of permits (second field) expires. If the
    /// owner holds fewer permits by then, only those expire.
    Expire(u64, u32),
    /// Reads and writes that happen atomically.
    Atomic(MicroOpEffects<'a>),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MicroOpEffect<'a> {
    /// The register held this value.
    Value(&'a Scalar, Option<&'a Scalar>),
    /// The register did not hold this value.
    Mismatch(&'a Scalar, &'a Scalar),
    List(&'a Scalar, Vec<&'a Scalar>),
    Set(&'a Scalar, &'a Scalar),
    Append(&'a Scalar, &'a Scalar),
}

/// The state of an object of any type. Only the fields of its own type are used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct ReplayState<'a> {
    sequence: VecDeque<&'a Scalar>,
    set: BTreeSet<&'a Scalar>,
    sum: i128,
    held: BTreeMap<u64, u32>,
    expired: BTreeMap<u64, u32>,
    registers: BTreeMap<&'a Scalar, &'a Scalar>,
    lists: BTreeMap<&'a Scalar, Vec<&'a Scalar>>,
}

impl<'a> ReplayState<'a> {
    /// The state after the effect; `None` if the effect is impossible.
    pub(super) fn state_after(
        &self,
        effect: &CallEffect<'a>,
        assume: &Assumptions,
    ) -> Option<Self> {
        let mut next = self.clone();
        next.apply(effect, assume).then_some(next)
    }

    /// Applies an effect and returns whether it was possible. If not, the state is no longer
    /// meaningful.
    pub(super) fn apply(&mut self, effect: &CallEffect<'a>, assume: &Assumptions) -> bool {
        let held = |state: &Self| state.held.values().map(|&n| u64::from(n)).sum::<u64>();
        match effect {
            CallEffect::Put(value) => {
                self.sequence.push_back(value);
                true
            }
            CallEffect::Dequeue(seen) => self.sequence.pop_front() == *seen,
            CallEffect::Pop(seen) => self.sequence.pop_back() == *seen,
            CallEffect::DequeueAny => {
                self.sequence.pop_front();
                true
            }
            CallEffect::PopAny => {
                self.sequence.pop_back();
                true
            }
            CallEffect::Add(value, new) => {
                let is_new = self.set.insert(value);
                new.is_none_or(|new| new == is_new)
            }
            CallEffect::Remove(value, was_present) => {
                let had = self.set.remove(value);
                was_present.is_none_or(|was_present| was_present == had)
            }
            CallEffect::Contains(value, is_present) => self.set.contains(value) == *is_present,
            CallEffect::Members(values) => self.set.iter().eq(values),
            CallEffect::Increment(by) => {
                self.sum += i128::from(*by);
                true
            }
            CallEffect::Count(at) => self.sum == i128::from(*at),
            CallEffect::Acquire(owner, permits) => {
                let fits = held(self) + u64::from(*permits) <= u64::from(assume.permits);
                *self.held.entry(*owner).or_default() += permits;
                fits
            }
            CallEffect::AcquireExpired(owner, permits) => {
                *self.expired.entry(*owner).or_default() += permits;
                held(self) + u64::from(*permits) <= u64::from(assume.permits)
            }
            CallEffect::Release(owner, permits) => {
                // An owner may still release expired permits; that has no effect.
                let held = self.held.remove(owner).unwrap_or_default();
                let expired = self.expired.remove(owner).unwrap_or_default();
                let missing = permits.saturating_sub(held);
                self.held
                    .extend((held > *permits).then(|| (*owner, held - permits)));
                self.expired
                    .extend((expired > missing).then(|| (*owner, expired - missing)));
                missing <= expired
            }
            CallEffect::Expire(owner, permits) => {
                if let Some(held) = self.held.get_mut(owner) {
                    let count = (*held).min(*permits);
                    *held -= count;
                    *self.expired.entry(*owner).or_default() += count;
                }
                self.held.retain(|_, held| *held > 0);
                true
            }
            CallEffect::Atomic(parts) => parts.iter().all(|part| self.apply_micro_op(part)),
        }
    }

    fn apply_micro_op(&mut self, part: &MicroOpEffect<'a>) -> bool {
        match part {
            MicroOpEffect::Value(key, seen) => self.registers.get(key) == seen.as_ref(),
            MicroOpEffect::Mismatch(key, value) => self.registers.get(key) != Some(value),
            MicroOpEffect::List(key, seen) => {
                self.lists.get(key).map_or(&[][..], Vec::as_slice) == seen
            }
            MicroOpEffect::Set(key, value) => {
                self.registers.insert(key, value);
                true
            }
            MicroOpEffect::Append(key, value) => {
                self.lists.entry(key).or_default().push(value);
                true
            }
        }
    }
}

/// The effects of a call, in order; empty if it definitely had no effect and observed nothing.
pub(super) fn call_effects<'a>(call: &'a Call, assume: &Assumptions) -> CallEffects<'a> {
    let owner = if assume.owned { call.process } else { 0 };
    let flag = match &call.outcome {
        Outcome::Ok(Answer::Flag(flag)) => Some(*flag),
        _ => None,
    };
    let effect = match (&call.operation, &call.outcome) {
        // A compare-and-set that failed because of a mismatch is the only failed call that reveals
        // anything about the state.
        (Operation::Cas { key, from, .. }, Outcome::Fail(reason))
            if reason.code == "precondition-failed" =>
        {
            CallEffect::Atomic(SmallVec::from([MicroOpEffect::Mismatch(key, from)]))
        }
        (_, Outcome::Fail(_)) => return CallEffects::new(),
        (Operation::Enqueue { value, .. } | Operation::Push { value, .. }, _) => {
            CallEffect::Put(value)
        }
        (Operation::Dequeue { .. }, Outcome::Ok(Answer::Value(seen))) => {
            CallEffect::Dequeue(seen.as_ref())
        }
        // A drain is not atomic: other calls may take effect between its dequeues.
        (Operation::Drain { .. }, Outcome::Ok(Answer::Values(drained))) => {
            let drained = drained.iter().map(|value| CallEffect::Dequeue(Some(value)));
            return drained.chain([CallEffect::Dequeue(None)]).collect();
        }
        (Operation::Dequeue { .. } | Operation::Drain { .. }, _) => CallEffect::DequeueAny,
        (Operation::Pop { .. }, Outcome::Ok(Answer::Value(seen))) => CallEffect::Pop(seen.as_ref()),
        (Operation::Pop { .. }, _) => CallEffect::PopAny,
        (Operation::Add { value, .. }, _) => CallEffect::Add(value, flag),
        (Operation::Remove { value, .. }, _) => CallEffect::Remove(value, flag),
        (Operation::Contains { value, .. }, Outcome::Ok(Answer::Flag(is_present))) => {
            CallEffect::Contains(value, *is_present)
        }
        (Operation::Members { .. }, Outcome::Ok(Answer::Values(values))) => {
            let mut values: Vec<&Scalar> = values.iter().collect();
            values.sort_unstable();
            CallEffect::Members(values)
        }
        (Operation::Increment { by, .. }, _) => CallEffect::Increment(*by),
        (Operation::Count { .. }, Outcome::Ok(Answer::Value(Some(Scalar::Int(at))))) => {
            CallEffect::Count(*at)
        }
        (Operation::AcquirePermits { permits, .. }, _) if *permits > 0 => {
            let lease_end = earliest_lease_end(call, assume);
            match lease_end.zip(call.completed) {
                Some((lease_end, completion)) if completion.time >= lease_end => {
                    CallEffect::AcquireExpired(owner, *permits)
                }
                _ => CallEffect::Acquire(owner, *permits),
            }
        }
        (Operation::ReleasePermits { permits, .. }, _) if *permits > 0 => {
            CallEffect::Release(owner, *permits)
        }
        _ => match register_effects(call) {
            parts if parts.is_empty() => return CallEffects::new(),
            parts => CallEffect::Atomic(parts),
        },
    };
    SmallVec::from([effect])
}

fn register_effects(call: &Call) -> MicroOpEffects<'_> {
    match (&call.operation, &call.outcome) {
        (Operation::Read { key }, Outcome::Ok(Answer::Value(seen))) => {
            SmallVec::from([MicroOpEffect::Value(key, seen.as_ref())])
        }
        (Operation::Write { key, value }, _) => SmallVec::from([MicroOpEffect::Set(key, value)]),
        (Operation::Cas { key, from, to }, _) => SmallVec::from([
            MicroOpEffect::Value(key, Some(from)),
            MicroOpEffect::Set(key, to),
        ]),
        (Operation::Append { key, value }, _) => {
            SmallVec::from([MicroOpEffect::Append(key, value)])
        }
        (Operation::Elements { key }, Outcome::Ok(Answer::Values(seen))) => {
            SmallVec::from([MicroOpEffect::List(key, seen.iter().collect())])
        }
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => micros
            .iter()
            .flat_map(|micro| micro_op_effects(micro, true))
            .collect(),
        (Operation::Txn { micros }, _) => micros
            .iter()
            .flat_map(|micro| micro_op_effects(micro, false))
            .collect(),
        _ => MicroOpEffects::new(),
    }
}

/// Returns the effects of one step of a transaction. A read that found nothing has two: it shows
/// that the key holds no register value, and that it holds no list elements.
fn micro_op_effects(micro: &MicroOp, has_result: bool) -> MicroOpEffects<'_> {
    match micro {
        MicroOp::Write { key, value } => SmallVec::from([MicroOpEffect::Set(key, value)]),
        MicroOp::Append { key, value } => SmallVec::from([MicroOpEffect::Append(key, value)]),
        MicroOp::Read { .. } if !has_result => MicroOpEffects::new(),
        MicroOp::Read { key, seen } => match seen {
            ReadObservation::Nothing => SmallVec::from([
                MicroOpEffect::Value(key, None),
                MicroOpEffect::List(key, Vec::new()),
            ]),
            ReadObservation::Value(value) => {
                SmallVec::from([MicroOpEffect::Value(key, Some(value))])
            }
            ReadObservation::List(values) => {
                SmallVec::from([MicroOpEffect::List(key, values.iter().collect())])
            }
        },
    }
}

pub(super) fn mentioned_values(call: &Call) -> Vec<&Scalar> {
    // Any `Assumptions` will do here. `call_effects` needs them only for semaphore operations, and
    // those mention no values.
    let values = call_effects(call, &Assumptions::default()).into_iter();
    values.flat_map(effect_values).collect()
}

fn effect_values(effect: CallEffect<'_>) -> Vec<&Scalar> {
    match effect {
        CallEffect::Put(value)
        | CallEffect::Dequeue(Some(value))
        | CallEffect::Pop(Some(value))
        | CallEffect::Add(value, _)
        | CallEffect::Remove(value, _)
        | CallEffect::Contains(value, _) => vec![value],
        CallEffect::Members(values) => values,
        CallEffect::Atomic(parts) => parts.into_iter().flat_map(required_values).collect(),
        _ => Vec::new(),
    }
}

/// The values that a read requires to be present or absent.
fn required_values(part: MicroOpEffect<'_>) -> Vec<&Scalar> {
    match part {
        MicroOpEffect::Value(_, seen) => seen.into_iter().collect(),
        MicroOpEffect::Mismatch(_, value) => vec![value],
        MicroOpEffect::List(_, values) => values,
        MicroOpEffect::Set(..) | MicroOpEffect::Append(..) => Vec::new(),
    }
}

/// The effects that calls outside the anomaly may have had, with their event intervals. Effects on
/// values that the anomaly's calls do not mention are dropped.
pub(super) fn optional_effects<'a>(
    others: &[&'a Call],
    mut values: BTreeSet<&'a Scalar>,
    assume: &Assumptions,
) -> Vec<((u64, u64), CallEffect<'a>)> {
    let mut remaining: Vec<((u64, u64), CallEffect<'a>)> = Vec::new();
    for call in others {
        let each = call_effects(call, assume);
        // An indeterminate drain may remove any number of elements, but no more than there are calls.
        let times = match call.operation {
            Operation::Drain { .. } if call.is_info() => others.len(),
            _ => 1,
        };
        let interval = (call.invoked.index, call.returned().unwrap_or(u64::MAX));
        for _ in 0..times {
            remaining.extend(each.iter().map(|e| (interval, e.clone())));
        }
    }
    let mut relevant = Vec::new();
    // If a transaction affects a relevant value, the values that it read become relevant, too.
    // Repeat until no more values are added.
    loop {
        let before = relevant.len();
        let is_relevant = |(_, effect): &(_, CallEffect<'a>)| match effect {
            CallEffect::Put(value)
            | CallEffect::Dequeue(Some(value))
            | CallEffect::Pop(Some(value))
            | CallEffect::Add(value, _)
            | CallEffect::Remove(value, _) => values.contains(value),
            CallEffect::Increment(_) | CallEffect::Acquire(..) | CallEffect::AcquireExpired(..) => {
                true
            }
            CallEffect::Release(..) | CallEffect::Expire(..) => true,
            CallEffect::DequeueAny | CallEffect::PopAny => true,
            CallEffect::Atomic(parts) => parts.iter().any(|part| match part {
                MicroOpEffect::Set(_, value) | MicroOpEffect::Append(_, value) => {
                    values.contains(value)
                }
                _ => false,
            }),
            CallEffect::Dequeue(None) | CallEffect::Pop(None) => false,
            CallEffect::Contains(..) | CallEffect::Members(_) | CallEffect::Count(_) => false,
        };
        let (now, later): (Vec<_>, Vec<_>) = remaining.into_iter().partition(is_relevant);
        for (_, effect) in &now {
            if let CallEffect::Atomic(_) = effect {
                values.extend(effect_values(effect.clone()));
            }
        }
        relevant.extend(now);
        remaining = later;
        if relevant.len() == before {
            return relevant;
        }
    }
}

/// The effect by which the lease of the grant `call` expires, with the index of the first event at
/// which that may have happened; `None` if there is no such expiry.
pub(super) fn lease_expiry<'a>(
    call: &'a Call,
    calls: &[&Call],
    assume: &Assumptions,
) -> Option<(u64, CallEffect<'a>)> {
    let Operation::AcquirePermits { permits, .. } = &call.operation else {
        return None;
    };
    // If the lease may have expired before the grant completed, no separate expiry is needed,
    // because the grant's own effect (`AcquireExpired`) already accounts for it.
    let lease_end = earliest_lease_end(call, assume)?;
    if call
        .completed
        .is_some_and(|completion| completion.time >= lease_end)
    {
        return None;
    }
    let stamps = calls
        .iter()
        .flat_map(|call| [Some(call.invoked), call.completed]);
    let late = stamps.flatten().filter(|stamp| stamp.time >= lease_end);
    let from = late.map(|stamp| stamp.index).min()?;
    let owner = if assume.owned { call.process } else { 0 };
    Some((from, CallEffect::Expire(owner, *permits)))
}

/// The earliest time at which a grant's lease may expire, with a millisecond of slack for the clocks.
fn earliest_lease_end(call: &Call, assume: &Assumptions) -> Option<u64> {
    let Outcome::Ok(Answer::Grant(grant)) = &call.outcome else {
        return None;
    };
    let rate = u128::from(1_000_000_u32.saturating_sub(assume.clock_drift_ppm));
    let least = (u128::from(grant.lease_ms) * rate).saturating_sub(1_000_000);
    let lease_end = u128::from(call.invoked.time) + least;
    Some(u64::try_from(lease_end).unwrap_or(u64::MAX))
}
