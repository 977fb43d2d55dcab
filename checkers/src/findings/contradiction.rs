//! Calls that contradict each other, in words.

use tribunal_results::verdict::proof::{Proof, ProvenAnomaly};
use tribunal_results::{Anomaly, Call, Scalar};

use super::{explain, facts};

/// A contradiction, before it is written out as an [`Anomaly`].
#[derive(Debug)]
pub(crate) struct AnomalyFinding<'a> {
    pub(crate) name: &'a str,
    pub(crate) sentence: String,
    pub(crate) calls: Vec<&'a Call>,
    /// What explains it besides its proof.
    pub(crate) remarks: Vec<String>,
}

impl AnomalyFinding<'_> {
    /// The anomaly of a key, or of none alone.
    pub(crate) fn about(self, key: Option<&Scalar>) -> Anomaly {
        let (calls, span) = explain::extent(&self.calls);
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

pub(crate) struct ProvenFinding<'a> {
    key: Option<&'a Scalar>,
    sentence: String,
    calls: Vec<&'a Call>,
    proof: Option<Proof>,
    /// What explains the contradiction besides its proof.
    pub(crate) remarks: Vec<String>,
}

impl<'a> ProvenFinding<'a> {
    /// The sentence says what happened; the calls are those of the proof, and others that explain it.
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

    /// The anomaly of that name, with the facts of the proof in words.
    pub(crate) fn into_anomaly(self, name: &str) -> ProvenAnomaly {
        let (calls, span) = explain::extent(&self.calls);
        let find = |event| {
            self.calls
                .iter()
                .copied()
                .find(|call| call.event() == event)
        };
        let proven = self.proof.iter();
        let facts = proven.flat_map(|proof| facts::sentences(proof, find));
        let anomaly = Anomaly {
            name: name.into(),
            sentence: self.sentence,
            key: self.key.cloned(),
            calls,
            facts: facts.chain(self.remarks).collect(),
            span,
        };
        // A fact cannot name a call that creates the initial state, since it has no event.
        let initial = self.calls.iter().find(|call| !call.is_recorded());
        let proof = self.proof.filter(|proof| {
            let mut events = proof.facts.iter().flat_map(|fact| &fact.calls);
            initial.is_none_or(|call| events.all(|event| *event != call.event()))
        });
        ProvenAnomaly { anomaly, proof }
    }
}
