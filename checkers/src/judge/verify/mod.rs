//! Verifies anomalies independently, with code that shares nothing with the checkers.
//!
//! Most checkers attach a proof to each anomaly: a list of facts that contradict each other. The
//! verifier checks each fact against the record, and then checks the contradiction (`facts.rs`). If
//! an anomaly has no proof, the verifier derives one from the few calls that the anomaly lists
//! (`verify_without_proof`). It looks up other calls on the same objects in an index, which is
//! built once for all anomalies of a verdict.
//!
//! The functions named `*_order` check the opposite claim: that a given order of the calls explains
//! all answers.
//!
//! This code is deliberately short and simple, so that it can be trusted.
//!
//! Initial values are calls that are not in the record ([`Call::is_recorded`]). No anomaly can list
//! them, so the verifier looks them up, and orders them before all other calls.

mod accesses;
mod amounts;
mod answers;
mod balances;
mod clocks;
mod cycles;
mod differ;
mod facts;
mod index;
mod jobs;
mod locks;
mod logs;
mod objects;
mod quantities;
mod reads;
mod register;
mod serial;
mod tables;
mod watches;

use std::cell::LazyCell;
use std::fmt;

pub(crate) use accesses::{Access, CallAccesses, list_accesses};
pub use objects::object_order;
pub use register::register_order;
pub use serial::{PreservedOrder, serial_order, snapshot_order};
use tribunal_results::verdict::proof::{Fact, FactKind, KeptOrder, Proof, ProvenAnomaly};
use tribunal_results::{
    Anomaly, Assumptions, Call, History, Operation, OperationKind, RunRecord, Scalar, Verdict,
};

use accesses::uses_lists;
use clocks::MessagesByNode;
use facts::FactCheck;
use index::{IndexedObject, ObjectIndex};

/// Why an anomaly was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VerificationError {
    /// The calls do not contradict each other as the anomaly claims.
    Refuted(String),
    /// There are too many orders to try, or the verifier has no rule for the anomaly.
    Unable(String),
}

impl VerificationError {
    /// Creates a `Refuted` error, which removes the anomaly from the verdict. There is deliberately
    /// no `From` conversion to this error, so that an accidental `?` cannot hide a real violation.
    fn refuted(reason: impl Into<String>) -> Self {
        Self::Refuted(reason.into())
    }

    fn unable(reason: impl Into<String>) -> Self {
        Self::Unable(reason.into())
    }
}

impl fmt::Display for VerificationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Refuted(reason) | Self::Unable(reason)) = self;
        f.write_str(reason)
    }
}

/// The anomalies that are violations only if their reads were invoked after the replicas had settled.
const SETTLED_ANOMALIES: [&str; 4] = [
    "diverged",
    "lost-update-after-settling",
    "unexplained-value",
    "resurrected",
];

/// Returns a proof for each anomaly: the checker's own after verifying it, or one derived from the
/// calls.
pub fn confirmed_proofs(
    record: &RunRecord,
    verdict: &Verdict,
) -> Vec<Result<Proof, VerificationError>> {
    verify_anomalies(record, &verdict.anomalies)
}

/// Checks a proof of an anomaly. Without one, derives the contradiction from the calls that the
/// anomaly lists.
///
/// # Errors
/// If the proof is wrong, or cannot be checked.
pub fn check(
    record: &RunRecord,
    anomaly: &Anomaly,
    proof: Option<&Proof>,
) -> Result<(), VerificationError> {
    let claimed = ProvenAnomaly::new(anomaly.clone(), proof.cloned());
    for result in verify_anomalies(record, &[claimed]) {
        result?;
    }
    Ok(())
}

/// Whether an anomaly was observed directly, such as a crash, instead of being inferred from calls
/// or messages. The verifier has nothing to check for such an anomaly.
pub(crate) fn is_direct_observation(anomaly: &Anomaly) -> bool {
    anomaly.calls.is_empty() && !clocks::ANOMALIES.contains(&anomaly.name.as_str())
}

/// Returns a verified proof for each anomaly. Checks its own proof if it has one, and derives a
/// proof otherwise.
fn verify_anomalies(
    record: &RunRecord,
    anomalies: &[ProvenAnomaly],
) -> Vec<Result<Proof, VerificationError>> {
    let events = anomalies.iter().flat_map(|anomaly| &anomaly.calls);
    let named_calls = events.filter_map(|event| record.history.call_at(*event));
    // Index only the objects that anomalies refer to, to keep memory small.
    let index = ObjectIndex::new(&record.history, named_calls);
    // Only anomalies of clocks need the messages, so those are indexed on first use.
    let messages = LazyCell::new(|| MessagesByNode::new(&record.messages));
    let prove = |anomaly: &ProvenAnomaly| {
        if clocks::ANOMALIES.contains(&anomaly.name.as_str()) {
            clocks::prove_clock_anomaly(record, &messages, anomaly)
        } else {
            prove_from_calls(record, &index, anomaly)
        }
    };
    anomalies.iter().map(prove).collect()
}

/// Returns a verified proof that the calls of an anomaly contradict each other.
fn prove_from_calls<'a>(
    record: &'a RunRecord,
    index: &'a ObjectIndex<'a>,
    anomaly: &'a ProvenAnomaly,
) -> Result<Proof, VerificationError> {
    if is_direct_observation(anomaly) {
        return Err(VerificationError::unable("the anomaly lists no calls"));
    }
    let find_call = |event: &u64| {
        let missing =
            || VerificationError::refuted(format!("no call was invoked at event {event}"));
        record.history.call_at(*event).ok_or_else(missing)
    };
    let claim = AnomalyClaim {
        anomaly,
        calls: anomaly
            .calls
            .iter()
            .map(find_call)
            .collect::<Result<_, _>>()?,
        record,
        index,
    };
    if watches::is_about_feed(&claim) {
        return watches::prove_feed_anomaly(&claim);
    }
    let proof = match &anomaly.proof {
        Some(proof) => claim.check_given_proof(proof).map(|()| proof.clone()),
        None if claim.name() == "wrong-balance" => balances::prove_wrong_balance(&claim),
        None => claim.derive_proof(),
    };
    // A checker's proof cannot refer to the initial state. So before rejecting the anomaly,
    // check whether one of its reads lacks initial content, which also confirms it.
    proof.or_else(|error| claim.prove_initial_content_missing().ok_or(error))
}

/// An anomaly under verification, with its calls (the *named* calls) and the rest of the record.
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

    /// Fails with `Unable` if the anomaly has more than `max_calls` calls, the limit of an
    /// exhaustive search.
    fn ensure_call_limit(&self, max_calls: usize) -> Result<(), VerificationError> {
        match self.calls.len() {
            few if few <= max_calls => Ok(()),
            many => Err(VerificationError::unable(format!(
                "the anomaly lists {many} calls, which is too many for an exhaustive search"
            ))),
        }
    }

    /// The indexed calls on an object. One of the anomaly's calls must touch it.
    fn object(&self, key: &Scalar) -> Result<&'a IndexedObject<'a>, VerificationError> {
        let unknown = || VerificationError::unable(format!("no call of the anomaly touches {key}"));
        self.index.object(key).ok_or_else(unknown)
    }

    fn single_object(&self) -> Result<&'a IndexedObject<'a>, VerificationError> {
        let mut keys = self.calls.iter().map(|call| call.operation.key());
        match keys.next().flatten() {
            Some(first) if keys.all(|key| key == Some(first)) => self.object(first),
            _ => Err(VerificationError::unable(
                "the anomaly's calls are not all on the same object",
            )),
        }
    }

    /// The calls that create the initial content of the anomaly's objects.
    fn initial_calls(&self) -> Vec<&'a Call> {
        let keys = self.calls.iter().flat_map(|call| index::touched_keys(call));
        let objects = keys.filter_map(|key| self.index.object(key));
        let mut calls: Vec<&'a Call> = objects.flat_map(|it| it.initial_calls()).copied().collect();
        calls.sort_unstable_by_key(|call| call.invoked.index);
        calls.dedup_by_key(|call| call.invoked.index);
        calls
    }

    /// Proves that one of the anomaly's reads lacks initial content that no call can have removed.
    fn prove_initial_content_missing(&self) -> Option<Proof> {
        let check = FactCheck::new(self.record, self.index);
        let mut calls = self.calls.iter();
        let is_missing = calls.any(|call| check.lacks_initial_content(call));
        is_missing.then(|| exhaustive_proof(FactKind::NoOrder, PreservedOrder::Nothing))
    }

    /// Whether the anomaly's calls read or write a value that has several possible sources.
    fn has_ambiguous_values(&self) -> bool {
        let check = FactCheck::new(self.record, self.index);
        self.calls.iter().any(|call| {
            let CallAccesses { mut wrote, reads } = CallAccesses::new(call);
            for read in reads {
                wrote.extend(read.seen.iter().map(|value| (read.key, value)));
            }
            let mut values = wrote.into_iter();
            values.any(|(key, value)| check.possible_sources(key, value).len() > 1)
        })
    }

    fn contains_call(&self, call: &Call) -> bool {
        self.calls.iter().any(|named| std::ptr::eq(*named, call))
    }

    /// Checks a checker's proof, which may only refer to the anomaly's calls.
    fn check_given_proof(&self, proof: &Proof) -> Result<(), VerificationError> {
        let mut events = proof.facts.iter().flat_map(|fact| &fact.calls);
        let is_named = events.all(|event| self.anomaly.calls.contains(event));
        refute_unless(
            is_named,
            "a fact refers to a call that the anomaly does not list",
        )?;
        let check = FactCheck::new(self.record, self.index);
        if SETTLED_ANOMALIES.contains(&self.name()) {
            let reads = self
                .calls
                .iter()
                .filter(|call| !call.operation.kind().mutates());
            let are_final = reads.clone().all(|read| check.is_final_read(read));
            refute_unless(
                are_final,
                "a read was invoked before the replicas had settled",
            )?;
        }
        if jobs::ANOMALIES.contains(&self.name()) {
            jobs::check_missing_job(self)?;
        }
        let mut check = check;
        check.check_proof(proof)
    }

    fn derive_proof(&self) -> Result<Proof, VerificationError> {
        let name = self.name();
        let mut kinds = self.calls.iter().map(|call| call.operation.kind());
        if kinds.any(|kind| kind == OperationKind::Custom) {
            return Err(VerificationError::unable(
                "the verifier has no model for custom operations",
            ));
        }
        let (kind, order) = split_order_suffix(name);
        if self
            .calls
            .iter()
            .any(|call| tables::is_table_transaction(call))
        {
            return tables::prove_no_table_order(self, kind, order);
        }
        // Cheapest first: single reads, then cycles of facts, then a search of all orders.
        if let Some(proof) = reads::prove_invalid_read(self) {
            return Ok(proof);
        }
        if name == "non-monotonic-read" && reads::is_resurrection(self) {
            return Ok(exhaustive_proof(
                FactKind::NoOrder,
                PreservedOrder::Sessions,
            ));
        }
        let has_lists = self.calls.iter().any(|call| uses_lists(call));
        let rule = cycles::cycle_rule(kind, order, self.has_transactions());
        if let Some(rule) = &rule
            && let Some(proof) = cycles::find_cycle(self, rule)?
        {
            return Ok(proof);
        }
        match kind {
            "not-sequential" => objects::prove_no_object_order(self, PreservedOrder::Sessions),
            // A failed verification does not refute a lost element if the object had initial
            // elements and equal values occur. The anomaly cannot list the calls that created the
            // initial elements, so it cannot say which of the equal elements was lost.
            "lost-element" if !self.initial_calls().is_empty() && self.has_ambiguous_values() => {
                let unable = |_| VerificationError::unable("a value has several possible writers");
                self.prove_not_linearizable().map_err(unable)
            }
            "not-linearizable" | "stale-read" | "out-of-order" | "wrongly-empty"
            | "lost-element" | "duplicate-element" => self.prove_not_linearizable(),
            "phantom-read" | "aborted-read" if !self.has_transactions() => {
                self.prove_not_linearizable()
            }
            "G0" | "G1c" | "G-single" | "G-nonadjacent" | "not-snapshot-isolated" if !has_lists => {
                serial::prove_isolation_violation(self, order, false)
            }
            "G2-item" | "not-serializable" if !has_lists => {
                serial::prove_isolation_violation(self, order, true)
            }
            // No cycle was found, but that does not refute the anomaly if a value has several
            // possible writers, because edges can only be inferred from values with a single
            // writer.
            _ if rule.is_some() && self.has_ambiguous_values() => Err(VerificationError::unable(
                "a value has several possible writers",
            )),
            _ if rule.is_some() || reads::ANOMALIES.contains(&kind) => Err(
                VerificationError::refuted(format!("cannot derive {name} from the listed calls")),
            ),
            _ => Err(VerificationError::unable(format!(
                "the verifier has no rule for {name}"
            ))),
        }
    }

    fn has_transactions(&self) -> bool {
        let mut calls = self.calls.iter();
        calls.any(|call| matches!(call.operation, Operation::Txn { .. }))
    }

    /// Whether any transaction in the history touches one of the anomaly's objects.
    fn objects_used_in_txns(&self) -> bool {
        let keys = self.calls.iter().flat_map(|call| index::touched_keys(call));
        let mut objects = keys.filter_map(|key| self.index.object(key));
        objects.any(|object| object.in_transactions)
    }

    /// Proves that no order of the anomaly's calls that respects real time explains their results.
    fn prove_not_linearizable(&self) -> Result<Proof, VerificationError> {
        let searched = objects::prove_no_object_order(self, PreservedOrder::RealTime);
        searched.or_else(|error| match amounts::prove_amount_violation(self) {
            // The search of all orders did not confirm the anomaly, so try to prove it by summing
            // amounts. If the sums are within their bounds, that refutes nothing, so keep the error
            // of the search.
            None | Some(Err(VerificationError::Refuted(_))) => Err(error),
            Some(counted) => counted,
        })
    }
}

/// Builds the proof for an anomaly that was confirmed by exhaustive search. It states that no order
/// of the anomaly's calls explains their results.
fn exhaustive_proof(kind: FactKind, preserved: PreservedOrder) -> Proof {
    let mut fact = Fact::new(kind, []);
    fact.keeps = Some(match preserved {
        PreservedOrder::Nothing => KeptOrder::Nothing,
        PreservedOrder::Sessions => KeptOrder::Clients,
        PreservedOrder::RealTime => KeptOrder::RealTime,
    });
    Proof::impossible(fact)
}

/// Splits an anomaly name into its base and the order that its suffix (`-process`, `-realtime`)
/// specifies.
fn split_order_suffix(name: &str) -> (&str, PreservedOrder) {
    match name.rsplit_once('-') {
        Some((kind, "process")) => (kind, PreservedOrder::Sessions),
        Some((kind, "realtime")) => (kind, PreservedOrder::RealTime),
        _ => (name, PreservedOrder::Nothing),
    }
}

/// Returns `Refuted` with `reason` unless `holds` is true.
fn refute_unless(holds: bool, reason: impl Into<String>) -> Result<(), VerificationError> {
    if holds {
        return Ok(());
    }
    Err(VerificationError::refuted(reason))
}

/// Returns the index of the call's completion event, before which it must have taken effect.
/// Returns `u64::MAX` for a call with an unknown outcome, which may take effect at any later time.
fn effect_deadline(call: &Call) -> u64 {
    call.returned().unwrap_or(u64::MAX)
}
