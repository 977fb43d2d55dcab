//! The model of a register that holds a string and supports appending to it. An absent key holds
//! the empty string.

use tribunal_results::{Answer, Assumptions, Call, Operation, Outcome};

use super::groups::as_text;
use super::{CallGroup, DataType, ModelledObject, timed_steps};
use crate::linearizability::model::{CallStep, Model, is_linearization};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TextStep<'a> {
    Read(&'a str),
    Write(&'a str),
    Append(&'a str),
}

/// Identifies a prefix of a text that some read returned. The fields are the index of the first
/// text in [`TextModel`] that has this prefix, and the prefix's length in bytes.
type TextPrefix = (usize, usize);

/// The model of a text register. It stores all texts that were read, sorted and without duplicates,
/// so that a state can be represented as a prefix of one of them.
pub(crate) struct TextModel<'a>(Vec<&'a str>);

impl TextModel<'_> {
    /// Looks up the concatenation of `text` and `suffix` as a prefix of the texts that were read.
    /// Returns `None` if no read begins with it.
    fn find_prefix(&self, text: &str, suffix: &str) -> Option<TextPrefix> {
        let (text, suffix) = (text.as_bytes(), suffix.as_bytes());
        let comes_before = |read: &&str| match read.as_bytes().split_at_checked(text.len()) {
            Some((begin, rest)) => (begin, rest) < (text, suffix),
            None => read.as_bytes() < text,
        };
        // The reads are sorted, so all with this prefix are adjacent, and the first identifies it.
        let at = self.0.partition_point(comes_before);
        let rest = self.0.get(at)?.as_bytes().strip_prefix(text)?;
        rest.starts_with(suffix)
            .then_some((at, text.len() + suffix.len()))
    }

    fn prefix_text(&self, (read, length): TextPrefix) -> &str {
        let read = self.0.get(read).copied().unwrap_or_default();
        read.get(..length).unwrap_or_default()
    }
}

impl<'a> Model for TextModel<'a> {
    /// The current text, as a prefix of a text that was read. `None` if no read begins with the
    /// current text: all such texts are equivalent until the next write.
    type State = Option<TextPrefix>;
    type Step = TextStep<'a>;

    fn initial(&self) -> Self::State {
        self.find_prefix("", "")
    }

    fn apply(&self, state: &Self::State, step: &TextStep<'a>) -> Option<Self::State> {
        match step {
            TextStep::Read(seen) => state
                .is_some_and(|held| self.prefix_text(held) == *seen)
                .then_some(*state),
            TextStep::Write(text) => Some(self.find_prefix("", text)),
            TextStep::Append(suffix) => {
                Some(state.and_then(|held| self.find_prefix(self.prefix_text(held), suffix)))
            }
        }
    }

    fn observes(&self, step: &TextStep<'a>) -> bool {
        matches!(step, TextStep::Read(_))
    }

    fn overwrites(&self, step: &TextStep<'a>) -> bool {
        matches!(step, TextStep::Write(_))
    }
}

impl<'a> DataType for TextModel<'a> {
    fn is_evidence(&self, step: &TextStep<'a>) -> bool {
        matches!(step, TextStep::Read(seen) if !seen.is_empty())
    }

    /// Verifies the order by executing it on the model itself, since the independent verifier
    /// ([`verify`](crate::judge::verify)) does not support text registers.
    fn replay(
        &self,
        entries: &[CallStep<'_, TextStep<'a>>],
        order: &[usize],
        _: &Assumptions,
    ) -> Result<(), String> {
        if !is_linearization(self, &timed_steps(entries), order) {
            return Err("the model rejects the order".into());
        }
        Ok(())
    }
}

/// Translates a call into a step of the text model. Returns `None` if the call certainly had no
/// effect and observed nothing.
fn to_text_step(call: &Call) -> Option<TextStep<'_>> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_)) => None,
        (Operation::Read { .. }, Outcome::Ok(Answer::Value(seen))) => {
            seen.as_ref().map_or(Some(""), as_text).map(TextStep::Read)
        }
        (Operation::Write { value, .. }, _) => as_text(value).map(TextStep::Write),
        (Operation::Append { value, .. }, _) => as_text(value).map(TextStep::Append),
        _ => None,
    }
}

pub(crate) fn build_text_object<'a>(group: &CallGroup<'a>) -> ModelledObject<'a, TextModel<'a>> {
    let entry = |call| Some(CallStep::new(call, to_text_step(call)?, 1));
    let entries: Vec<_> = group.calls().into_iter().filter_map(entry).collect();
    let read = entries.iter().filter_map(|entry| match entry.op.step {
        TextStep::Read(seen) => Some(seen),
        TextStep::Write(_) | TextStep::Append(_) => None,
    });
    let mut reads: Vec<&str> = read.collect();
    reads.sort_unstable();
    reads.dedup();
    ModelledObject::new(group.display_name(), group.key(), TextModel(reads), entries)
}
