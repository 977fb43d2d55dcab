//! Builders for anomalies: the calls that show a violation, with a description.

use tribunal_results::verdict::proof::{Proof, ProvenAnomaly};
use tribunal_results::{Anomaly, Call, Scalar};

use super::{explain, facts};

/// A violation that a checker found, before it is converted to an [`Anomaly`].
#[derive(Debug)]
pub(crate) struct AnomalyFinding<'a> {
    pub(crate) name: &'a str,
    pub(crate) sentence: String,
    pub(crate) calls: Vec<&'a Call>,
    /// Additional explanations that are not part of the proof.
    pub(crate) remarks: Vec<String>,
}

impl AnomalyFinding<'_> {
    /// Builds the anomaly. `key` is `None` if it concerns no single key.
    pub(crate) fn into_anomaly(self, key: Option<&Scalar>) -> Anomaly {
        let (calls, span) = explain::events_and_span(&self.calls);
        let facts = facts::describe_calls(&self.calls).into_iter();
        Anomaly {
            name: self.name.into(),
            sentence: self.sentence,
            key: key.cloned(),
            calls,
            facts: facts.chain(self.remarks).collect(),
            span,
        }
    }
}

/// A violation with a machine-checkable proof, if there is one.
pub(crate) struct ProvenFinding<'a> {
    key: Option<&'a Scalar>,
    sentence: String,
    calls: Vec<&'a Call>,
    proof: Option<Proof>,
    /// Additional explanations that are not part of the proof.
    pub(crate) remarks: Vec<String>,
}

impl<'a> ProvenFinding<'a> {
    /// Creates a finding in which `sentence` describes the violation. `calls` must contain the
    /// calls that the proof refers to, and may contain others that help the reader.
    pub(crate) fn new(
        key: impl Into<Option<&'a Scalar>>,
        sentence: String,
        calls: impl IntoIterator<Item = &'a Call>,
        proof: impl Into<Option<Proof>>,
    ) -> Self {
        Self {
            key: key.into(),
            sentence,
            calls: calls.into_iter().collect(),
            proof: proof.into(),
            remarks: Vec::new(),
        }
    }

    /// Converts the finding to an anomaly with this name, and renders the facts of its proof as
    /// sentences.
    pub(crate) fn into_anomaly(self, name: &str) -> ProvenAnomaly {
        let (calls, span) = explain::events_and_span(&self.calls);
        let find_call = |event| {
            self.calls
                .iter()
                .copied()
                .find(|call| call.event() == event)
        };
        let proof_sentences = self
            .proof
            .iter()
            .flat_map(|proof| facts::describe_proof(proof, find_call));
        let anomaly = Anomaly {
            name: name.into(),
            sentence: self.sentence,
            key: self.key.cloned(),
            calls,
            facts: proof_sentences.chain(self.remarks).collect(),
            span,
        };
        // The synthetic calls that set up the initial state are not in the record, so the verifier
        // cannot look them up. A proof that cites such a call is dropped.
        let initial_call = self.calls.iter().find(|call| !call.is_recorded());
        let cites_initial_call = |proof: &Proof| {
            let mut cited = proof.facts.iter().flat_map(|fact| &fact.calls);
            initial_call.is_some_and(|call| cited.any(|event| *event == call.event()))
        };
        let proof = self.proof.filter(|proof| !cites_initial_call(proof));
        ProvenAnomaly::new(anomaly, proof)
    }
}
