//! A register of text that supports appending, as in many courses. An absent key is empty.

use tribunal_results::{Answer, Assumptions, Call, Operation, Outcome, Scalar};

use super::{CallGroup, DataType, ModelledObject};
use crate::linearizability::model::{CallStep, Model};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum TextStep<'a> {
    Read(&'a str),
    Write(&'a str),
    Append(&'a str),
}

/// A prefix of a text that some read returned: the first such read, and the length in bytes.
type TextPrefix = (usize, usize);

/// All texts that were read, sorted, without duplicates. A state is a prefix of one of them.
pub(crate) struct TextModel<'a>(Vec<&'a str>);

impl TextModel<'_> {
    /// Finds the first read that begins with `text` followed by `more`.
    fn beginning(&self, text: &str, more: &str) -> Option<TextPrefix> {
        let (text, more) = (text.as_bytes(), more.as_bytes());
        let comes_before = |read: &&str| match read.as_bytes().split_at_checked(text.len()) {
            Some((begin, rest)) => (begin, rest) < (text, more),
            None => read.as_bytes() < text,
        };
        let at = self.0.partition_point(comes_before);
        let rest = self.0.get(at)?.as_bytes().strip_prefix(text)?;
        rest.starts_with(more)
            .then_some((at, text.len() + more.len()))
    }

    fn text(&self, (read, length): TextPrefix) -> &str {
        let read = self.0.get(read).copied().unwrap_or_default();
        read.get(..length).unwrap_or_default()
    }
}

impl<'a> Model for TextModel<'a> {
    /// The text; `None` if no read returned one that begins with it, until the next write.
    type State = Option<TextPrefix>;
    type Step = TextStep<'a>;

    fn initial(&self) -> Self::State {
        self.beginning("", "")
    }

    fn apply(&self, state: &Self::State, step: &TextStep<'a>) -> Option<Self::State> {
        match step {
            TextStep::Read(seen) => state
                .is_some_and(|held| self.text(held) == *seen)
                .then_some(*state),
            TextStep::Write(text) => Some(self.beginning("", text)),
            TextStep::Append(more) => {
                Some(state.and_then(|held| self.beginning(self.text(held), more)))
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

    /// The code in [`verify`](crate::judge::verify) does not support such texts.
    fn replay(
        &self,
        entries: &[CallStep<'_, TextStep<'a>>],
        order: &[usize],
        assume: &Assumptions,
    ) -> Result<(), String> {
        DataType::replay(&self, entries, order, assume)
    }
}

/// The step of a call; `None` if it certainly had no effect and observed nothing.
fn step(call: &Call) -> Option<TextStep<'_>> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_)) => None,
        (Operation::Read { .. }, Outcome::Ok(Answer::Value(seen))) => {
            seen.as_ref().map_or(Some(""), text_of).map(TextStep::Read)
        }
        (Operation::Write { value, .. }, _) => text_of(value).map(TextStep::Write),
        (Operation::Append { value, .. }, _) => text_of(value).map(TextStep::Append),
        _ => None,
    }
}

fn text_of(value: &Scalar) -> Option<&str> {
    match value {
        Scalar::Text(text) if value.document().is_none() => Some(text),
        _ => None,
    }
}

/// Whether the calls use a register of text: they only read, write and append texts.
pub(super) fn fits(calls: &[&Call]) -> bool {
    let is_of_text = |call: &&Call| match &call.operation {
        Operation::Read { .. } => match &call.outcome {
            Outcome::Ok(_) => step(call).is_some(),
            Outcome::Fail(_) | Outcome::Info(_) => true,
        },
        Operation::Write { value, .. } | Operation::Append { value, .. } => {
            text_of(value).is_some()
        }
        _ => false,
    };
    calls.iter().all(is_of_text)
}

pub(crate) fn object<'a>(group: &CallGroup<'a>) -> ModelledObject<'a, TextModel<'a>> {
    let entry = |call| Some(CallStep::new(call, step(call)?, 1));
    let entries: Vec<_> = group.calls().into_iter().filter_map(entry).collect();
    let read = entries.iter().filter_map(|entry| match entry.op.step {
        TextStep::Read(seen) => Some(seen),
        TextStep::Write(_) | TextStep::Append(_) => None,
    });
    let mut reads: Vec<&str> = read.collect();
    reads.sort_unstable();
    reads.dedup();
    ModelledObject::new(group.name(), group.key(), TextModel(reads), entries)
}
