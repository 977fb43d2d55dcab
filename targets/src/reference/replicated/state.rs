//! The replicated state, which depends on the chosen commands alone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tribunal_results::{Answer, NodeId, Operation, Scalar};

use super::command::{ReplicatedAction, ReplicatedCommand};
use crate::node::wire::{ErrorCode, MessageBody, WireError, operation};

const KEYS_MAX: usize = 100_000;
/// The most commands of one origin that are remembered above the settled ones.
const SESSION_MAX: usize = 50_000;
/// How many of them one row of a snapshot contains.
const SESSION_ROW: usize = 500;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ApplyOutcome {
    Value(Option<Scalar>),
    Done,
    Members(Vec<NodeId>),
    /// It had no effect.
    Refused(WireError),
}

impl ApplyOutcome {
    pub(crate) fn answer(self, act: &ReplicatedAction) -> MessageBody {
        match (act, self) {
            (ReplicatedAction::Read { key }, Self::Value(value)) => {
                operation::reply(&Operation::Read { key: key.clone() }, &Answer::Value(value))
            }
            (_, Self::Refused(error)) => error.body(),
            (ReplicatedAction::Add(_), Self::Members(ids)) => {
                MessageBody::new("add_node_ok").with("members", json!(ids))
            }
            (_, Self::Members(ids)) => {
                MessageBody::new("remove_node_ok").with("members", json!(ids))
            }
            (ReplicatedAction::Cas { .. }, _) => MessageBody::new("cas_ok"),
            (_, _) => MessageBody::new("write_ok"),
        }
    }
}

/// The applied commands of one origin: those in `done`, and all below `settled`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct AppliedCommands {
    settled: u64,
    done: BTreeSet<u64>,
}

impl AppliedCommands {
    fn is_over(&self, number: u64) -> bool {
        number < self.settled || self.done.contains(&number)
    }

    fn note(&mut self, number: u64, settled: u64) {
        self.done.insert(number);
        if settled > self.settled {
            self.settled = settled;
            self.done = self.done.split_off(&settled);
        }
        while self.done.len() > SESSION_MAX
            && let Some(oldest) = self.done.pop_first()
        {
            self.settled = oldest.saturating_add(1);
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotRow {
    #[serde(rename = "v")]
    Value(Scalar, Scalar),
    /// An origin, its settled commands, and some of its other applied ones.
    #[serde(rename = "s")]
    Session(NodeId, u64, Vec<u64>),
    #[serde(rename = "m")]
    Member(NodeId),
}

impl SnapshotRow {
    /// An upper bound of its size as JSON.
    pub(crate) fn weight(&self) -> usize {
        let bytes = |scalar: &Scalar| match scalar {
            Scalar::Int(_) => 0,
            Scalar::Text(text) => 6 * text.len(),
        };
        64 + match self {
            Self::Value(key, value) => bytes(key) + bytes(value),
            Self::Session(origin, _, done) => 6 * origin.len() + 21 * done.len(),
            Self::Member(node) => 6 * node.len(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplicatedState {
    values: BTreeMap<Scalar, Scalar>,
    sessions: BTreeMap<NodeId, AppliedCommands>,
    members: BTreeSet<NodeId>,
}

impl ReplicatedState {
    pub(crate) fn new(members: impl IntoIterator<Item = NodeId>) -> Self {
        Self {
            members: members.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(crate) const fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    pub(crate) fn value(&self, key: &Scalar) -> Option<&Scalar> {
        self.values.get(key)
    }

    /// Whether the command was applied, or must not be applied any more.
    pub(crate) fn is_over(&self, origin: &NodeId, number: u64) -> bool {
        let session = self.sessions.get(origin);
        session.is_some_and(|session| session.is_over(number))
    }

    /// Applies a chosen command. Returns `None` if it was applied before; with `again`, a planted bug,
    /// it is applied once more.
    pub(crate) fn apply(
        &mut self,
        command: &ReplicatedCommand,
        again: bool,
    ) -> Option<ApplyOutcome> {
        let ReplicatedCommand {
            origin,
            number,
            settled,
            act,
        } = command;
        if self.is_over(origin, *number) && !again {
            return None;
        }
        let session = self.sessions.entry(origin.clone()).or_default();
        session.note(*number, *settled);
        Some(self.act(act).unwrap_or_else(ApplyOutcome::Refused))
    }

    fn act(&mut self, act: &ReplicatedAction) -> Result<ApplyOutcome, WireError> {
        match act {
            ReplicatedAction::Read { key } => {
                return Ok(ApplyOutcome::Value(self.values.get(key).cloned()));
            }
            ReplicatedAction::Write { key, value } => self.write(key, value)?,
            ReplicatedAction::Cas { key, from, to } => {
                let text = || format!("nothing was written to {key} yet");
                let now = self.values.get(key);
                let now = now.ok_or_else(|| WireError::new(ErrorCode::KeyDoesNotExist, text()))?;
                if now != from {
                    let text = format!("the value of {key} is {now}, not {from}");
                    return Err(WireError::precondition(text));
                }
                self.write(key, to)?;
            }
            ReplicatedAction::Add(_) | ReplicatedAction::Remove(_)
                if act.change(&mut self.members) =>
            {
                let members = self.members.iter().cloned().collect();
                return Ok(ApplyOutcome::Members(members));
            }
            ReplicatedAction::Add(node) => {
                let text = format!("{node} is a member already");
                return Err(WireError::precondition(text));
            }
            ReplicatedAction::Remove(node) => {
                let text = format!("{node} is no member, or the only one");
                return Err(WireError::precondition(text));
            }
        }
        Ok(ApplyOutcome::Done)
    }

    fn write(&mut self, key: &Scalar, value: &Scalar) -> Result<(), WireError> {
        if self.values.len() >= KEYS_MAX && !self.values.contains_key(key) {
            let text = format!("there are {KEYS_MAX} keys already");
            return Err(WireError::unavailable(text));
        }
        self.values.insert(key.clone(), value.clone());
        Ok(())
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = SnapshotRow> + '_ {
        let members = self.members.iter().cloned().map(SnapshotRow::Member);
        let sessions = self.sessions.iter().flat_map(|(origin, session)| {
            let done: Vec<u64> = session.done.iter().copied().collect();
            let row =
                |done: &[u64]| SnapshotRow::Session(origin.clone(), session.settled, done.to_vec());
            // At least one row, even if there is nothing above the settled commands.
            let first = row(done.get(..SESSION_ROW.min(done.len())).unwrap_or_default());
            let rest: Vec<SnapshotRow> = done.chunks(SESSION_ROW).skip(1).map(row).collect();
            std::iter::once(first).chain(rest)
        });
        let values = self.values.iter();
        let values = values.map(|(key, value)| SnapshotRow::Value(key.clone(), value.clone()));
        members.chain(sessions).chain(values)
    }

    pub(crate) fn from_rows<'a>(rows: impl Iterator<Item = &'a SnapshotRow>) -> Self {
        let mut state = Self::default();
        for row in rows {
            match row.clone() {
                SnapshotRow::Value(key, value) => drop(state.values.insert(key, value)),
                SnapshotRow::Member(node) => drop(state.members.insert(node)),
                SnapshotRow::Session(origin, settled, done) => {
                    let session = state.sessions.entry(origin).or_default();
                    session.settled = settled;
                    session.done.extend(done);
                }
            }
        }
        state
    }
}

/// The maximum total weight of the rows in one part of a snapshot (a single row may be larger).
const PART_WEIGHT_MAX: usize = 64 << 10;

/// A replicated state in parts that fit into messages. `slot` is its position in the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct StateSnapshot {
    pub(crate) slot: u64,
    pub(crate) parts: Vec<Arc<Vec<SnapshotRow>>>,
}

impl StateSnapshot {
    pub(crate) fn of(state: &ReplicatedState, slot: u64) -> Self {
        let mut parts: Vec<Vec<SnapshotRow>> = Vec::new();
        let mut weight = PART_WEIGHT_MAX;
        for row in state.rows() {
            weight += row.weight();
            match parts.last_mut().filter(|_| weight <= PART_WEIGHT_MAX) {
                Some(part) => part.push(row),
                None => {
                    weight = row.weight();
                    parts.push(vec![row]);
                }
            }
        }
        let parts = parts.into_iter().map(Arc::new).collect();
        Self { slot, parts }
    }

    pub(crate) fn state(&self) -> ReplicatedState {
        ReplicatedState::from_rows(self.parts.iter().flat_map(|part| part.iter()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(number: u64, settled: u64, act: ReplicatedAction) -> ReplicatedCommand {
        ReplicatedCommand::from(("n1".into(), number, settled, act))
    }

    #[test]
    fn a_command_is_carried_out_once_unless_the_bug_is_there() {
        let write = |n: i64| ReplicatedAction::Write {
            key: "k".into(),
            value: n.into(),
        };
        for bug in [false, true] {
            let mut state = ReplicatedState::new(["n1".into()]);
            let first = command(1, 0, write(1));
            assert_eq!(state.apply(&first, bug), Some(ApplyOutcome::Done));
            state.apply(&command(2, 0, write(2)), bug);
            let again = state.apply(&first, bug);
            let expected = if bug { 1 } else { 2 };
            assert_eq!(again.is_none(), !bug);
            assert_eq!(state.value(&"k".into()), Some(&expected.into()));
        }
    }

    #[test]
    fn what_is_settled_is_forgotten_and_never_done_again() {
        let mut state = ReplicatedState::new(["n1".into()]);
        let read = || ReplicatedAction::Read { key: "k".into() };
        for number in [5, 3, 9] {
            assert!(state.apply(&command(number, 0, read()), false).is_some());
        }
        assert!(state.apply(&command(10, 9, read()), false).is_some());
        let session = &state.sessions[&NodeId::from("n1")];
        assert_eq!(session.done, BTreeSet::from([9, 10]));
        for number in [3, 4, 8, 9, 10] {
            assert!(state.apply(&command(number, 0, read()), false).is_none());
        }
    }

    #[test]
    fn a_compare_and_set_needs_the_value_it_expects() {
        let mut state = ReplicatedState::new(["n1".into()]);
        let cas = |from: i64, to: i64| ReplicatedAction::Cas {
            key: "k".into(),
            from: from.into(),
            to: to.into(),
        };
        let code = |effect| match effect {
            Some(ApplyOutcome::Refused(error)) => Some(error.code),
            _ => None,
        };
        let missing = state.apply(&command(1, 0, cas(1, 2)), false);
        assert_eq!(code(missing), Some(ErrorCode::KeyDoesNotExist));
        let write = ReplicatedAction::Write {
            key: "k".into(),
            value: 1.into(),
        };
        state.apply(&command(2, 0, write), false);
        let other = state.apply(&command(3, 0, cas(3, 4)), false);
        assert_eq!(code(other), Some(ErrorCode::PreconditionFailed));
        let done = state.apply(&command(4, 0, cas(1, 2)), false);
        assert_eq!(done, Some(ApplyOutcome::Done));
    }

    #[test]
    fn the_last_member_stays_and_no_member_joins_twice() {
        let mut state = ReplicatedState::new(["n1".into()]);
        let mut refuses = |number, act| {
            let effect = state.apply(&command(number, 0, act), false);
            matches!(effect, Some(ApplyOutcome::Refused(_)))
        };
        assert!(refuses(1, ReplicatedAction::Remove("n1".into())));
        assert!(refuses(2, ReplicatedAction::Add("n1".into())));
        assert!(!refuses(3, ReplicatedAction::Add("n2".into())));
        assert!(!refuses(4, ReplicatedAction::Remove("n1".into())));
        assert_eq!(state.members, BTreeSet::from(["n2".into()]));
    }

    #[test]
    fn a_state_comes_back_from_its_rows() {
        let mut state = ReplicatedState::new(["n1".into(), "n2".into()]);
        for number in 0..1_200 {
            let key = i64::try_from(number % 7).unwrap();
            let write = ReplicatedAction::Write {
                key: key.into(),
                value: 1.into(),
            };
            state.apply(&command(number, 0, write), false);
        }
        let read = ReplicatedAction::Read { key: 0.into() };
        state.apply(&command(2_000, 2_001, read), false);
        let rows: Vec<SnapshotRow> = state.rows().collect();
        assert_eq!(ReplicatedState::from_rows(rows.iter()), state);
        for number in 3_000..4_200 {
            state.apply(
                &command(number, 0, ReplicatedAction::Read { key: 0.into() }),
                false,
            );
        }
        let rows: Vec<SnapshotRow> = state.rows().collect();
        assert_eq!(ReplicatedState::from_rows(rows.iter()), state);
        for row in rows {
            assert!(json!(row).to_string().len() <= row.weight());
        }
    }
}
