//! Proofs: machine-checkable facts that show why the calls of an anomaly contradict each other.
//!
//! Calls are identified by the index of their `invoke` event, as in
//! [`Anomaly::calls`](crate::Anomaly). `results/examples/verify.py` checks proofs against
//! `history.jsonl` without any code from Tribunal.

use std::ops::{Deref, DerefMut};

use serde::{Deserialize, Serialize};

use super::refuted::RefutedOrder;
use super::symptom::SymptomDetail;
use crate::{Anomaly, Call, Scalar};

/// An anomaly with its proof, and with what else is known about it.
//
// These are no fields of `Anomaly`, because the manual has users build that with a struct literal.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProvenAnomaly {
    /// The anomaly itself.
    pub anomaly: Anomaly,
    /// Why the calls contradict each other, as facts that can be checked against the history.
    #[doc(hidden)]
    pub proof: Option<Proof>,
    /// The orders of its calls that real time allows, each with the reason why it is impossible.
    #[doc(hidden)]
    pub refuted_orders: Vec<RefutedOrder>,
    /// What tells it apart from other anomalies of its name.
    #[doc(hidden)]
    pub symptom: Option<SymptomDetail>,
    /// The [ids](crate::FaultSpan::id) of its candidate faults, the most relevant first.
    pub(super) candidate_ids: Vec<u64>,
}

#[doc(hidden)]
impl ProvenAnomaly {
    /// Pairs an anomaly with its proof, if it has one.
    pub fn new(anomaly: Anomaly, proof: Option<Proof>) -> Self {
        Self {
            anomaly,
            proof,
            ..Self::default()
        }
    }
}

impl From<Anomaly> for ProvenAnomaly {
    fn from(anomaly: Anomaly) -> Self {
        Self::new(anomaly, None)
    }
}

impl Deref for ProvenAnomaly {
    type Target = Anomaly;

    fn deref(&self) -> &Anomaly {
        &self.anomaly
    }
}

impl DerefMut for ProvenAnomaly {
    fn deref_mut(&mut self) -> &mut Anomaly {
        &mut self.anomaly
    }
}

/// Facts from a record that cannot all hold in a correct system.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Proof {
    /// How the facts contradict each other.
    pub contradiction: Contradiction,
    /// The facts. A fact may depend on earlier ones.
    pub facts: Vec<Fact>,
}

/// How facts contradict each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Contradiction {
    /// Each fact orders its first call before its second. Together they order a call before itself.
    Cycle,
    /// Each fact shows that a client held a lock or permits at the same instant. Together they
    /// exceed the limit.
    Overlap,
    /// The proof has a single fact, which by itself cannot be true of a correct system.
    Impossible,
}

/// A statement that can be checked against the record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub struct Fact {
    /// The kind of statement.
    pub fact: FactKind,
    /// The calls that it concerns, by the index of their `invoke` event.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<u64>,
    /// The key of the object that it concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<Scalar>,
    /// The values of the object, or the numbers, that the fact refers to. Their meaning depends on
    /// the kind of fact.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<Scalar>,
    /// The quantity that the numbers measure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quantity: Option<Quantity>,
    /// The order that any arrangement of the calls must preserve.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keeps: Option<KeptOrder>,
}

/// The kinds of facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FactKind {
    /// The first call had returned before the second was invoked.
    RealTime,
    /// One client invoked the first call before the second.
    SameClient,
    /// The second call returned the value, and only the first can have written it.
    ReadFrom,
    /// The first call wrote the first value, and the second call later replaced it with the second
    /// value. The third call is the witness: either it read both values in that order, or it read
    /// the first value and itself wrote the second.
    Replaced,
    /// The first call read the object without observing the value that the second call wrote, so
    /// the read precedes that write.
    Missed,
    /// The first and second calls both wrote the object. Earlier facts show that the third call
    /// comes after the first, yet it returned the value that the second call wrote. So the second
    /// call overwrote the first.
    Overwritten,
    /// The first call observed an older state than the second call. For example, it read a smaller
    /// value of a counter that only grows, or it missed an element that is never removed. If the
    /// fact lists no value, the first call has a smaller fencing token.
    Older,
    /// The second call returned a value whose write was invoked only after the first call had
    /// returned.
    Newer,
    /// A lock was granted to the first call and later to the second call, whose client still held
    /// the lock when that call returned. A third call, if listed, is the renewal that kept the
    /// lease valid until then.
    Granted,
    /// The lock request behind the first call was already in the lock's queue before the request
    /// behind the second call was invoked. The third and fourth calls are these two requests. If
    /// the second call made no separate request, the fourth call is the second call itself.
    Queued,
    /// The first call returned the value, but no operation can have written it by then. A second
    /// call, if given, tried to write it and failed.
    Unwritten,
    /// The calls returned the value more often than it was added. If the fact has no value, they
    /// returned the same token.
    Repeated,
    /// The answers of the calls contradict each other. With a single call, its answer contradicts
    /// itself.
    Differ,
    /// The first value is an observed amount. It exceeds the second value, which is the largest
    /// amount possible.
    TooMuch,
    /// The first value is an observed amount. It is below the second value, which is the smallest
    /// amount possible.
    TooLittle,
    /// At the given time, in nanoseconds since the run's origin, the client still held what the
    /// first call was granted. A second call, if listed, is the renewal that kept the lease valid
    /// until then.
    Held,
    /// The clocks of these events in `messages.jsonl` contradict the messages.
    Clocks,
    /// No order of the anomaly's calls explains their answers, whatever the other calls in the
    /// history did.
    NoOrder,
    /// No order explains the answers, even if each transaction reads from a snapshot taken before
    /// its end.
    NoSnapshots,
}

/// What a fact counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Quantity {
    /// A counter's value. If there is a second call, the limit follows from the value that it read.
    Count,
    /// The total balance of a bank's accounts. The limit is the total that the second call read, or
    /// else `bank_total`.
    Total,
    /// The balance of one account.
    Balance,
    /// The permits that clients hold, if a grant was partly released.
    Permits,
    /// The number of times that a client released a lock, or of permits that it released. The limit
    /// is what it was granted.
    Releases,
    /// The number of times that a client re-entered a lock.
    Entries,
    /// The permits that were free while a request waited and was not granted.
    FreePermits,
    /// Elements that never came out of a queue.
    LostElements,
    /// Rows of unknown origin.
    Rows,
    /// The age of a value that a cache returned, in milliseconds.
    Age,
    /// How long an answer had been stale, in milliseconds.
    Staleness,
    /// A quantity that a node reports about itself.
    Reported,
}

/// The order of calls that a consistency model preserves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum KeptOrder {
    /// The calls may take effect in any order.
    Nothing,
    /// The order of each client's own calls.
    Clients,
    /// Real-time order: a call that returned precedes every call invoked later.
    RealTime,
}

impl Proof {
    /// Creates a proof by cycle: each fact orders one call before another, and together they order
    /// some call before itself.
    pub const fn cycle(facts: Vec<Fact>) -> Self {
        let contradiction = Contradiction::Cycle;
        Self {
            contradiction,
            facts,
        }
    }

    /// Creates a proof from a single fact that by itself cannot be true of a correct system.
    pub fn impossible(fact: Fact) -> Self {
        Self {
            contradiction: Contradiction::Impossible,
            facts: vec![fact],
        }
    }

    /// Proves that the answers of `calls` contradict each other.
    pub fn differ<'a>(calls: impl IntoIterator<Item = &'a Call>) -> Self {
        Self::impossible(Fact::new(FactKind::Differ, calls))
    }

    /// Proves that `calls` returned `value` more often than it was added.
    pub fn repeated<'a>(calls: impl IntoIterator<Item = &'a Call>, value: &Scalar) -> Self {
        Self::impossible(Fact::new(FactKind::Repeated, calls).values([value]))
    }

    /// Proves that `call` returned a value that no operation had written by then. `failed`, if
    /// given, is a call that tried to write the value and failed.
    pub fn unwritten(call: &Call, value: &Scalar, failed: Option<&Call>) -> Self {
        let fact = Fact::new(FactKind::Unwritten, [call]).and(failed);
        Self::impossible(fact.values([value]))
    }

    /// Proves that `read` is stale. It did not observe `value`, although `update` wrote that value
    /// and returned before `read` was invoked.
    pub fn unseen(update: &Call, read: &Call, value: &Scalar) -> Self {
        Self::cycle(vec![
            Fact::new(FactKind::RealTime, [update, read]),
            Fact::new(FactKind::Missed, [read, update]).values([value]),
        ])
    }

    /// Proves that the call `after` observed an older state than the call `before`, although
    /// `before` returned first. `value` is the value that shows the difference.
    pub fn went_back(before: &Call, after: &Call, value: &Scalar) -> Self {
        Self::cycle(vec![
            Fact::new(FactKind::RealTime, [before, after]),
            Fact::new(FactKind::Older, [after, before]).values([value]),
        ])
    }

    /// Adds supporting calls to the last fact.
    #[must_use]
    pub fn with<'a>(mut self, calls: impl IntoIterator<Item = &'a Call>) -> Self {
        if let Some(fact) = self.facts.pop() {
            self.facts.push(fact.with(calls));
        }
        self
    }

    /// Proves that the `amount` that `call` observed is outside `limits`, an optional minimum and
    /// an optional maximum. Returns `None` if the amount is within the limits.
    pub fn beyond(
        call: &Call,
        quantity: Quantity,
        amount: i128,
        limits: (Option<i128>, Option<i128>),
    ) -> Option<Self> {
        Fact::beyond(call, quantity, amount, limits).map(Self::impossible)
    }
}

impl Fact {
    /// Creates a fact about `calls`. Its key is that of the first call. A fact that only states the
    /// order in which calls happened gets no key.
    pub fn new<'a>(fact: FactKind, calls: impl IntoIterator<Item = &'a Call>) -> Self {
        let mut calls = calls.into_iter().peekable();
        let is_temporal = matches!(fact, FactKind::RealTime | FactKind::SameClient);
        let first = calls.peek().filter(|_| !is_temporal);
        Self {
            fact,
            key: first.and_then(|call| call.operation.key()).cloned(),
            calls: calls.map(Call::event).collect(),
            values: Vec::new(),
            quantity: None,
            keeps: None,
        }
    }

    /// Adds a call, if one is given.
    #[must_use]
    pub fn and<'a>(self, call: impl Into<Option<&'a Call>>) -> Self {
        self.with(call.into())
    }

    /// Appends `calls` to the calls that this fact concerns.
    #[must_use]
    pub fn with<'a>(mut self, calls: impl IntoIterator<Item = &'a Call>) -> Self {
        self.calls.extend(calls.into_iter().map(Call::event));
        self
    }

    /// Sets the key of the object that this fact concerns.
    #[must_use]
    pub fn about<'a>(mut self, key: impl Into<Option<&'a Scalar>>) -> Self {
        self.key = key.into().cloned();
        self
    }

    /// Replaces the values that this fact refers to. Their meaning depends on its [`FactKind`].
    #[must_use]
    pub fn values<'a>(mut self, values: impl IntoIterator<Item = &'a Scalar>) -> Self {
        self.values = values.into_iter().cloned().collect();
        self
    }

    /// Creates the fact that `amount` is outside the limits; `None` if it is within them.
    pub fn beyond(
        call: &Call,
        quantity: Quantity,
        amount: i128,
        (min, max): (Option<i128>, Option<i128>),
    ) -> Option<Self> {
        let too_much = max.filter(|max| amount > *max);
        let too_little = min.filter(|min| amount < *min);
        let (fact, limit) = match (too_much, too_little) {
            (Some(max), _) => (FactKind::TooMuch, max),
            (_, Some(min)) => (FactKind::TooLittle, min),
            _ => return None,
        };
        // Saturate numbers that do not fit into 64 bits.
        let saturate = |number: i128| {
            let end = if number < 0 { i64::MIN } else { i64::MAX };
            Scalar::Int(i64::try_from(number).unwrap_or(end))
        };
        Some(Self {
            quantity: Some(quantity),
            ..Self::new(fact, [call])
                .about(call.operation.key())
                .values(&[saturate(amount), saturate(limit)])
        })
    }
}

impl FactKind {}
