//! Commands, and the batches that fill the slots of the log.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tribunal_results::{NodeId, Operation, Scalar};

use crate::node::wire::{MessageBody, WireError, operation};

pub(crate) const BATCH_MAX: usize = 128;
/// The maximum total size of the commands in one slot; see [`ReplicatedCommand::max_json_size`].
pub(crate) const BATCH_BYTES_MAX: usize = 32 << 10;
/// The maximum length of a key or a value, in bytes.
const TEXT_BYTES_MAX: usize = 1 << 10;
/// An upper bound on the JSON size of a command without its strings.
const COMMAND_OVERHEAD: usize = 160;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ReplicatedAction {
    /// In Paxos, reads go through the log too, so that they see all earlier writes.
    Read {
        key: Scalar,
    },
    Write {
        key: Scalar,
        value: Scalar,
    },
    /// Writes `to` if the current value is `from`.
    Cas {
        key: Scalar,
        from: Scalar,
        to: Scalar,
    },
    Add(NodeId),
    Remove(NodeId),
}

impl ReplicatedAction {
    /// Parses a client's request. Rejects a membership change if `is_node` returns false for the
    /// node to add or remove.
    pub(crate) fn parse(
        body: &MessageBody,
        is_node: impl Fn(&NodeId) -> bool,
    ) -> Result<Self, WireError> {
        let node = || {
            let node: NodeId = body.field("node")?;
            match is_node(&node) {
                true => Ok(node),
                false => Err(WireError::precondition(format!("unknown node {node}"))),
            }
        };
        let action = match body.kind() {
            "add_node" => Self::Add(node()?),
            "remove_node" => Self::Remove(node()?),
            kind => match operation::parse(body)? {
                Operation::Read { key } => Self::Read { key },
                Operation::Write { key, value } => Self::Write { key, value },
                Operation::Cas { key, from, to } => Self::Cas { key, from, to },
                _ => return Err(WireError::not_supported(kind)),
            },
        };
        match action
            .string_byte_lengths()
            .iter()
            .all(|bytes| *bytes <= TEXT_BYTES_MAX)
        {
            true => Ok(action),
            false => Err(WireError::malformed(format!(
                "keys and values must not exceed {TEXT_BYTES_MAX} bytes"
            ))),
        }
    }

    pub(crate) const fn is_member_change(&self) -> bool {
        matches!(self, Self::Add(_) | Self::Remove(_))
    }

    /// Applies a membership change to `members`. Returns false for other actions, and if nothing
    /// changed. The last member is never removed.
    pub(crate) fn apply_member_change(&self, members: &mut BTreeSet<NodeId>) -> bool {
        match self {
            Self::Add(node) => members.insert(node.clone()),
            Self::Remove(node) => members.len() > 1 && members.remove(node),
            _ => false,
        }
    }

    fn string_byte_lengths(&self) -> [usize; 3] {
        let length = |scalar: &Scalar| match scalar {
            Scalar::Int(_) => 0,
            Scalar::Text(text) => text.len(),
        };
        match self {
            Self::Read { key } => [length(key), 0, 0],
            Self::Write { key, value } => [length(key), length(value), 0],
            Self::Cas { key, from, to } => [length(key), length(from), length(to)],
            Self::Add(node) | Self::Remove(node) => [node.len(), 0, 0],
        }
    }
}

/// A command. Its origin and number identify it, so that it is applied only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "ReplicatedCommandRow", into = "ReplicatedCommandRow")]
pub(crate) struct ReplicatedCommand {
    /// The replica that received the client's request.
    pub(crate) origin: NodeId,
    /// The command's number at its origin, unique across restarts.
    pub(crate) number: u64,
    /// A low-water mark: all of the origin's commands with lower numbers are completed or
    /// abandoned, so the origin will never send them again.
    pub(crate) settled: u64,
    pub(crate) action: ReplicatedAction,
}

/// The serialized form of a command, without field names.
type ReplicatedCommandRow = (NodeId, u64, u64, ReplicatedAction);

impl From<ReplicatedCommandRow> for ReplicatedCommand {
    fn from((origin, number, settled, action): ReplicatedCommandRow) -> Self {
        Self {
            origin,
            number,
            settled,
            action,
        }
    }
}

impl From<ReplicatedCommand> for ReplicatedCommandRow {
    fn from(command: ReplicatedCommand) -> Self {
        let ReplicatedCommand {
            origin,
            number,
            settled,
            action,
        } = command;
        (origin, number, settled, action)
    }
}

impl ReplicatedCommand {
    /// An upper bound on the command's size as JSON, assuming that every byte of text is escaped.
    pub(crate) fn max_json_size(&self) -> usize {
        COMMAND_OVERHEAD + 6 * self.action.string_byte_lengths().iter().sum::<usize>()
    }
}

/// The commands of one slot. An empty batch is a no-op. A membership change is always alone in its
/// batch.
pub(crate) type CommandBatch = Arc<Vec<ReplicatedCommand>>;

pub(crate) fn has_member_change(batch: &CommandBatch) -> bool {
    batch
        .iter()
        .any(|command| command.action.is_member_change())
}

/// Whether a batch is within the size limits, and any membership change is alone in it.
pub(crate) fn is_valid_batch(batch: &CommandBatch) -> bool {
    let size: usize = batch.iter().map(ReplicatedCommand::max_json_size).sum();
    let alone = batch.len() == 1 || !has_member_change(batch);
    batch.len() <= BATCH_MAX && size <= BATCH_BYTES_MAX && alone
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn valid_requests_are_parsed_and_invalid_ones_rejected() {
        let parse = |body: MessageBody| ReplicatedAction::parse(&body, |node| &**node == "n4");
        let read = MessageBody::new("read").with("key", 1);
        assert_eq!(
            parse(read).unwrap(),
            ReplicatedAction::Read { key: 1.into() }
        );
        let cas = MessageBody::new("cas")
            .with("key", "a")
            .with("from", 1)
            .with("to", 2);
        assert_eq!(
            parse(cas).unwrap(),
            ReplicatedAction::Cas {
                key: "a".into(),
                from: 1.into(),
                to: 2.into()
            }
        );
        let add = MessageBody::new("add_node").with("node", "n4");
        assert_eq!(parse(add).unwrap(), ReplicatedAction::Add("n4".into()));
        assert!(parse(MessageBody::new("add_node")).is_err());
        assert!(parse(MessageBody::new("add_node").with("node", "n5")).is_err());
        assert!(parse(MessageBody::new("drain").with("key", 1)).is_err());
        let long = "x".repeat(TEXT_BYTES_MAX + 1);
        assert!(parse(MessageBody::new("read").with("key", long)).is_err());
    }

    #[test]
    fn max_size_bounds_the_json_size_and_fits_into_a_batch() {
        let text = "\u{1}".repeat(TEXT_BYTES_MAX);
        let text = || Scalar::from(text.clone());
        let action = ReplicatedAction::Cas {
            key: text(),
            from: text(),
            to: text(),
        };
        let command = ReplicatedCommand::from(("n1".into(), u64::MAX, u64::MAX, action));
        let bytes = json!(command).to_string().len();
        assert!(bytes <= command.max_json_size() && command.max_json_size() <= BATCH_BYTES_MAX);
        let decoded: ReplicatedCommand = serde_json::from_value(json!(command)).unwrap();
        assert_eq!(decoded, command);
    }
}
