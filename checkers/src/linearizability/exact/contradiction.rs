//! The violations that the exact algorithms find. They refer to calls by their index in the history.

use tribunal_results::{Anomaly, Call, History, Scalar};

use crate::findings::contradiction as findings;
use crate::findings::explain;

/// A fragment of an anomaly's description. Calls are given by their index in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SentencePart {
    /// Fixed text.
    Words(&'static str),
    /// A value or a number.
    Value(String),
    /// A call together with its client and its result, rendered as the subject of a sentence.
    Whose(u32),
    /// The invocation of a call.
    Invoked(u32),
    /// The completion of a call, and its result.
    Returned(u32),
}

/// Calls that have no linearization, as indices into [`tribunal_results::History::calls`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExactFinding {
    /// The anomaly's name.
    pub name: &'static str,
    /// The calls that form the counterexample.
    pub calls: Vec<u32>,
    /// The description of the anomaly.
    pub sentence: Vec<SentencePart>,
    /// Additional sentences that explain the violation, besides the timing of the calls.
    pub facts: Vec<Vec<SentencePart>>,
}

impl ExactFinding {
    /// Creates a finding. `sentence` is a template whose placeholders are filled with `parts`, in
    /// order: see [`fill_template`].
    pub(super) fn new(
        name: &'static str,
        calls: Vec<u32>,
        sentence: &'static str,
        parts: impl IntoIterator<Item = SentencePart>,
    ) -> Self {
        Self {
            name,
            calls,
            sentence: fill_template(sentence, parts),
            facts: Vec::new(),
        }
    }

    #[must_use]
    pub(super) fn with_fact(
        mut self,
        fact: &'static str,
        parts: impl IntoIterator<Item = SentencePart>,
    ) -> Self {
        self.facts.push(fill_template(fact, parts));
        self
    }

    /// Converts the finding to an anomaly about the calls of `history`.
    pub fn anomaly(&self, history: &History, key: Option<&Scalar>) -> Anomaly {
        self.to_anomaly(history.calls(), key)
    }

    /// Converts the finding to an anomaly. `calls` must be all calls of the history.
    pub(crate) fn to_anomaly(&self, calls: &[Call], key: Option<&Scalar>) -> Anomaly {
        let render =
            |parts: &Vec<SentencePart>| parts.iter().map(|part| part.render(calls)).collect();
        let involved = self
            .calls
            .iter()
            .filter_map(|index| calls.get(*index as usize));
        let finding = findings::AnomalyFinding {
            name: self.name,
            sentence: render(&self.sentence),
            calls: involved.collect(),
            remarks: self.facts.iter().map(render).collect(),
        };
        finding.into_anomaly(key)
    }
}

/// Replaces the placeholders in the template by `parts`, in order. A placeholder is a label in
/// braces. The label only tells the reader of the code what is inserted there.
fn fill_template(
    template: &'static str,
    parts: impl IntoIterator<Item = SentencePart>,
) -> Vec<SentencePart> {
    let mut parts = parts.into_iter();
    let mut filled = Vec::new();
    // Splitting at the braces yields fixed text and labels in alternation.
    for (nth, text) in template.split(['{', '}']).enumerate() {
        if nth % 2 == 1 {
            filled.extend(parts.next());
        } else if !text.is_empty() {
            filled.push(SentencePart::Words(text));
        }
    }
    filled
}

impl SentencePart {
    fn render(&self, calls: &[Call]) -> String {
        let (index, render): (_, fn(&Call) -> String) = match self {
            Self::Words(text) => return (*text).to_owned(),
            Self::Value(value) => return value.clone(),
            Self::Whose(index) => (index, explain::call_with_result),
            Self::Invoked(index) => (index, explain::describe_invoke),
            Self::Returned(index) => (index, explain::describe_return),
        };
        calls.get(*index as usize).map(render).unwrap_or_default()
    }
}
