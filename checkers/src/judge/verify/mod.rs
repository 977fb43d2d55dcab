//! A second opinion on anomalies, by code that shares nothing with the checkers.
//!
//! Most checkers hand on the facts of a contradiction. Each fact is checked against the record, and
//! then whether they contradict each other (`facts.rs`). An anomaly without facts is derived from the
//! few calls that it names (`witness`). What other calls may have done to the same objects is looked
//! up in an index, which one pass over the history builds for all anomalies of a verdict. An order
//! that is said to explain all answers is replayed by one of the functions `*_order`. All of this is
//! short and plain on purpose.
//!
//! Initial values are calls that the record does not have ([`Call::is_recorded`]). No anomaly can
//! name them, so the verifier looks them up, and treats them as done before all other calls.

mod accesses;
mod amounts;
mod clocks;
mod cycles;
mod differ;
mod facts;
mod index;
mod locks;
mod logs;
mod objects;
mod quantities;
mod reads;
mod register;
mod serial;
mod tables;

use std::fmt;

pub(crate) use accesses::{Access, CallAccesses, accesses};
pub use objects::order as object_order;
pub use register::order as register_order;
pub use serial::{PreservedOrder, serial_order, snapshot_order};
use tribunal_results::verdict::proof::{Fact, FactKind, KeptOrder, Proof};
use tribunal_results::{
    Anomaly, Assumptions, Call, History, Operation, OperationKind, RunRecord, Scalar, Verdict,
};

use accesses::is_of_lists;
use clocks::MessagesByNode;
use facts::FactCheck;
use index::{IndexedObject, ObjectIndex};

earlier_names!(judge::verify);

/// Why an anomaly was not derived again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VerificationError {
    /// The calls do not contradict each other as the anomaly says.
    Refuted(String),
    /// There are too many orders to try, or nothing is known of such an anomaly.
    Unable(String),
}

impl VerificationError {
    /// A refutation suppresses the anomaly. There is no `From` for this on purpose: a stray `?` must
    /// not hide a violation.
    fn refuted(reason: impl Into<String>) -> Self {
        Self::Refuted(reason.into())
    }

    fn unable(reason: impl Into<String>) -> Self {
        Self::Unable(reason.into())
    }
}

impl fmt::Display for VerificationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Refuted(why) | Self::Unable(why)) = self;
        f.write_str(why)
    }
}

/// What replicas may only show until they had time to settle.
const OF_SETTLED: [&str; 4] = [
    "diverged",
    "lost-update-after-settling",
    "unexplained-value",
    "resurrected",
];

/// The proof of each anomaly: that of its checker, if it holds, or one derived from its calls.
pub fn confirmed_proofs(
    record: &RunRecord,
    verdict: &Verdict,
) -> Vec<Result<Proof, VerificationError>> {
    let given = verdict.proofs.iter().map(Option::as_ref);
    confirm(
        record,
        &verdict.anomalies,
        given.chain(std::iter::repeat(None)),
    )
}

/// Checks a proof of an anomaly.
///
/// # Errors
/// Why it does not hold.
pub fn check(
    record: &RunRecord,
    anomaly: &Anomaly,
    proof: Option<&Proof>,
) -> Result<(), VerificationError> {
    let mut one = confirm(record, std::slice::from_ref(anomaly), [proof].into_iter());
    one.pop().map_or(Ok(()), |proof| proof.map(|_| ()))
}

/// Derives an anomaly again from its calls. All else that it rests on (assumptions, messages,
/// faults) is the record's.
///
/// # Errors
/// Why the calls do not contradict each other, or why that cannot be decided.
pub(crate) fn witness(record: &RunRecord, anomaly: &Anomaly) -> Result<(), VerificationError> {
    let mut one = witnesses(record, std::slice::from_ref(anomaly));
    one.pop().unwrap_or(Ok(()))
}

/// Derives several anomalies: see `witness`. The history is read once for all of them.
pub fn witnesses(record: &RunRecord, anomalies: &[Anomaly]) -> Vec<Result<(), VerificationError>> {
    let proofs = proofs(record, anomalies).into_iter();
    proofs.map(|proof| proof.map(|_| ())).collect()
}

/// Why the calls of each anomaly contradict each other: see `witness`.
pub fn proofs(record: &RunRecord, anomalies: &[Anomaly]) -> Vec<Result<Proof, VerificationError>> {
    confirm(record, anomalies, std::iter::repeat(None))
}

/// Whether an anomaly is a direct observation, such as a crash: it rests on no calls or messages, so
/// there is nothing to derive.
pub(crate) fn is_observation(anomaly: &Anomaly) -> bool {
    anomaly.calls.is_empty() && !clocks::ANOMALIES.contains(&anomaly.name.as_str())
}

fn confirm<'p>(
    record: &RunRecord,
    anomalies: &[Anomaly],
    given: impl Iterator<Item = Option<&'p Proof>>,
) -> Vec<Result<Proof, VerificationError>> {
    let indexes = anomalies.iter().flat_map(|anomaly| &anomaly.calls);
    let named = indexes.filter_map(|index| record.history.call_at(*index));
    let index = ObjectIndex::new(&record.history, named);
    let of_clocks = |anomaly: &Anomaly| clocks::ANOMALIES.contains(&anomaly.name.as_str());
    let journal = anomalies.iter().any(of_clocks);
    let journal = journal.then(|| MessagesByNode::new(&record.messages));
    let prove = |(anomaly, given): (&Anomaly, Option<&Proof>)| {
        if let Some(journal) = journal.as_ref().filter(|_| of_clocks(anomaly)) {
            return clocks::contradiction(record, journal, anomaly);
        }
        if is_observation(anomaly) {
            return Err(VerificationError::unable("the anomaly names no calls"));
        }
        let find = |event: &u64| {
            let missing =
                || VerificationError::refuted(format!("no call was invoked by event {event}"));
            record.history.call_at(*event).ok_or_else(missing)
        };
        let claim = AnomalyClaim {
            anomaly,
            calls: anomaly.calls.iter().map(find).collect::<Result<_, _>>()?,
            record,
            index: &index,
        };
        let proof = match given {
            Some(proof) => claim.check(proof).map(|()| proof.clone()),
            None => claim.prove(),
        };
        proof.or_else(|error| claim.prove_initial_content_missing().ok_or(error))
    };
    anomalies.iter().zip(given).map(prove).collect()
}

/// An anomaly with the calls that it names, and the rest of the record.
struct AnomalyClaim<'a> {
    anomaly: &'a Anomaly,
    calls: Vec<&'a Call>,
    record: &'a RunRecord,
    index: &'a ObjectIndex<'a>,
}

impl<'a> AnomalyClaim<'a> {
    fn name(&self) -> &'a str {
        &self.anomaly.name
    }

    const fn history(&self) -> &'a History {
        &self.record.history
    }

    const fn assume(&self) -> &'a Assumptions {
        &self.record.assume
    }

    /// Refuses a claim with more calls than can be tried in every order.
    fn at_most(&self, calls: usize) -> Result<(), VerificationError> {
        match self.calls.len() {
            few if few <= calls => Ok(()),
            many => Err(VerificationError::unable(format!(
                "{many} calls are too many to try"
            ))),
        }
    }

    /// What was done to an object that a named call touches.
    fn object(&self, key: &Scalar) -> Result<&'a IndexedObject<'a>, VerificationError> {
        let unknown = || VerificationError::unable(format!("no named call touches {key}"));
        self.index.object(key).ok_or_else(unknown)
    }

    fn only_object(&self) -> Result<&'a IndexedObject<'a>, VerificationError> {
        let mut keys = self.calls.iter().map(|call| call.operation.key());
        match keys.next().flatten() {
            Some(first) if keys.all(|key| key == Some(first)) => self.object(first),
            _ => Err(VerificationError::unable("the calls are not on one object")),
        }
    }

    /// The calls that create the initial content of the objects that named calls touch.
    fn initial_calls(&self) -> Vec<&'a Call> {
        let keys = self.calls.iter().flat_map(|call| index::touched(call));
        let objects = keys.filter_map(|key| self.index.object(key));
        let mut calls: Vec<&'a Call> = objects.flat_map(|it| it.initial()).copied().collect();
        calls.sort_unstable_by_key(|call| call.invoked.index);
        calls.dedup_by_key(|call| call.invoked.index);
        calls
    }

    /// Proves that a named read lacks initial content that no call can have removed.
    fn prove_initial_content_missing(&self) -> Option<Proof> {
        let check = FactCheck::new(self.record, self.index);
        let mut calls = self.calls.iter();
        let is_missing = calls.any(|call| check.lacks_initial_content(call));
        is_missing.then(|| exhaustive_proof(FactKind::NoOrder, PreservedOrder::Nothing))
    }

    /// Whether the named calls read or write a value that has several possible sources.
    fn has_ambiguous_values(&self) -> bool {
        let check = FactCheck::new(self.record, self.index);
        self.calls.iter().any(|call| {
            let CallAccesses { mut wrote, reads } = CallAccesses::of(call);
            for read in reads {
                wrote.extend(read.seen.iter().map(|value| (read.key, value)));
            }
            let mut values = wrote.into_iter();
            values.any(|(key, value)| check.sources(key, value).len() > 1)
        })
    }

    fn names(&self, call: &Call) -> bool {
        self.calls.iter().any(|named| std::ptr::eq(*named, call))
    }

    /// Checks a proof that is about the named calls.
    fn check(&self, proof: &Proof) -> Result<(), VerificationError> {
        let mut events = proof.facts.iter().flat_map(|fact| &fact.calls);
        let is_named = events.all(|event| self.anomaly.calls.contains(event));
        ensure(is_named, "a fact is about a call that is not named")?;
        let check = FactCheck::new(self.record, self.index);
        if OF_SETTLED.contains(&self.name()) {
            let reads = self
                .calls
                .iter()
                .filter(|call| !call.operation.kind().mutates());
            let are_final = reads.clone().all(|read| check.is_settled(read));
            ensure(are_final, "a read is not final")?;
        }
        let mut check = check;
        check.check(proof)
    }

    fn prove(&self) -> Result<Proof, VerificationError> {
        let name = self.name();
        let mut kinds = self.calls.iter().map(|call| call.operation.kind());
        if kinds.any(|kind| kind == OperationKind::Custom) {
            return Err(VerificationError::unable(
                "the meaning of custom operations is unknown",
            ));
        }
        let (kind, order) = without_order(name);
        if self.calls.iter().any(|call| tables::is_of_tables(call)) {
            return tables::contradiction(self, kind, order);
        }
        if let Some(proof) = reads::contradiction(self) {
            return Ok(proof);
        }
        let is_of_lists = self.calls.iter().any(|call| is_of_lists(call));
        let rule = cycles::rule(kind, order, self.has_transactions());
        if let Some(rule) = &rule
            && let Some(proof) = cycles::find(self, rule)?
        {
            return Ok(proof);
        }
        match kind {
            "not-sequential" => objects::contradiction(self, PreservedOrder::Sessions),
            // The anomaly cannot name initial elements, nor tell equal ones apart.
            "lost-element" if !self.initial_calls().is_empty() && self.has_ambiguous_values() => {
                let unable = |_| VerificationError::unable("a value was written more than once");
                self.unordered().map_err(unable)
            }
            "not-linearizable" | "stale-read" | "out-of-order" | "wrongly-empty"
            | "lost-element" | "duplicate-element" => self.unordered(),
            "phantom-read" | "aborted-read" if !self.has_transactions() => self.unordered(),
            "G0" | "G1c" | "G-single" | "G-nonadjacent" | "not-snapshot-isolated"
                if !is_of_lists =>
            {
                serial::contradiction(self, order, false)
            }
            "G2-item" | "not-serializable" if !is_of_lists => {
                serial::contradiction(self, order, true)
            }
            // The facts of a cycle need a single source for each value. Without one, finding no
            // cycle does not show that there is none.
            _ if rule.is_some() && self.has_ambiguous_values() => Err(VerificationError::unable(
                "a value was written more than once",
            )),
            _ if rule.is_some() || reads::ANOMALIES.contains(&kind) => Err(
                VerificationError::refuted(format!("these calls show no {name}")),
            ),
            _ => Err(VerificationError::unable(format!(
                "there is no rule for {name}"
            ))),
        }
    }

    fn has_transactions(&self) -> bool {
        let mut calls = self.calls.iter();
        calls.any(|call| matches!(call.operation, Operation::Txn { .. }))
    }

    /// Whether a transaction touches one of the objects.
    fn in_transactions(&self) -> bool {
        let keys = self.calls.iter().flat_map(|call| index::touched(call));
        let mut objects = keys.filter_map(|key| self.index.object(key));
        objects.any(|object| object.in_transactions)
    }

    /// Derives that calls on any objects have no order that explains them.
    fn unordered(&self) -> Result<Proof, VerificationError> {
        let tried = objects::contradiction(self, PreservedOrder::RealTime);
        tried.or_else(|error| match amounts::contradiction(self) {
            // Sums within their bounds refute nothing if the search of all orders gave up.
            None | Some(Err(VerificationError::Refuted(_))) => Err(error),
            Some(counted) => counted,
        })
    }
}

/// The proof that no order of an anomaly's calls explains their answers.
fn exhaustive_proof(kind: FactKind, preserved: PreservedOrder) -> Proof {
    let mut fact = Fact::new(kind, []);
    fact.keeps = Some(match preserved {
        PreservedOrder::Nothing => KeptOrder::Nothing,
        PreservedOrder::Sessions => KeptOrder::Clients,
        PreservedOrder::RealTime => KeptOrder::RealTime,
    });
    Proof::impossible(fact)
}

/// The anomaly without the order that it needs (`-process`, `-realtime`), and that order.
fn without_order(name: &str) -> (&str, PreservedOrder) {
    match name.rsplit_once('-') {
        Some((kind, "process")) => (kind, PreservedOrder::Sessions),
        Some((kind, "realtime")) => (kind, PreservedOrder::RealTime),
        _ => (name, PreservedOrder::Nothing),
    }
}

/// Accepts a contradiction that holds, and says what speaks against another.
fn ensure(holds: bool, otherwise: impl Into<String>) -> Result<(), VerificationError> {
    if holds {
        return Ok(());
    }
    Err(VerificationError::refuted(otherwise))
}

/// The event by which a call took effect, if it did; the end of time if it may do so later.
fn end(call: &Call) -> u64 {
    call.returned().unwrap_or(u64::MAX)
}
