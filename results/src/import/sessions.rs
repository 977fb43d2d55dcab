//! Histories that list the transactions of each session in order, without times.
//!
//! The order between sessions is unknown. In the history, the first transactions of all sessions are
//! concurrent, then the second ones, and so on. This order means nothing, so the history is not
//! `timed`.
//!
//! In some of these formats, all keys are 0 at first, and some tools write these zeros, too. A write
//! of 0 before all others, or in an aborted transaction, changes nothing and is removed. Later, it is
//! a write like any other, and a read of 0 may have seen it or the initial state.

use rustc_hash::FxHashSet;

use super::{EventPositions, FileLocation, ImportedHistory};
use crate::history::HistoryBuilder;
use crate::history::event::{EventBody, HistoryEvent, Process};
use crate::{
    Answer, InitialContent, InitialState, MicroOp, Operation, Outcome, ReadObservation, Reason,
    Scalar,
};

const ZERO: Scalar = Scalar::Int(0);

#[derive(Debug)]
pub(super) struct ImportedTransaction {
    /// Its place in the file, and the number of transactions before it there.
    pub(super) at: (FileLocation, u64),
    pub(super) steps: Vec<MicroOp>,
    pub(super) committed: bool,
}

pub(super) fn step(write: bool, key: Scalar, value: Scalar) -> MicroOp {
    match write {
        true => MicroOp::Write { key, value },
        false => MicroOp::Read {
            key,
            seen: ReadObservation::Value(value),
        },
    }
}

pub(super) fn history_of_sessions(
    sessions: Vec<Vec<ImportedTransaction>>,
    notes: Vec<String>,
) -> Result<ImportedHistory, String> {
    let mut builder = HistoryBuilder::default();
    let mut places = EventPositions::default();
    let mut index = 0;
    let mut push = |session: u64, (at, before): (FileLocation, u64), body| {
        let event = HistoryEvent {
            index,
            time: index,
            process: Process::Client(session),
            node: None,
            body,
        };
        places.note(index, at, before);
        index += 1;
        builder.push(event).map_err(|e| e.reason)
    };
    let sessions = sessions.into_iter().map(Vec::into_iter);
    let mut going: Vec<_> = (0..).zip(sessions).collect();
    while !going.is_empty() {
        let mut round = Vec::new();
        going.retain_mut(|(session, rest)| {
            let next = rest.next().map(|next| (*session, next));
            let more = next.is_some();
            round.extend(next);
            more
        });
        let asked = |steps: &[MicroOp]| Operation::Txn {
            micros: steps.iter().map(MicroOp::asked).collect(),
        };
        for (session, next) in &round {
            push(*session, next.at, EventBody::Invoke(asked(&next.steps)))?;
        }
        for (session, done) in round {
            let operation = asked(&done.steps);
            let outcome = match done.committed {
                true => Outcome::Ok(Answer::Txn(done.steps)),
                false => Outcome::Fail(Reason::new("aborted", "")),
            };
            push(session, done.at, EventBody::Complete(operation, outcome))?;
        }
    }
    Ok(ImportedHistory {
        history: builder.finish(),
        notes,
        places,
        ..ImportedHistory::default()
    })
}

/// Builds a history of sessions in which all keys are 0 at first.
pub(super) fn history_from_zero(
    mut sessions: Vec<Vec<ImportedTransaction>>,
    notes: Vec<String>,
) -> Result<ImportedHistory, String> {
    remove_initial_writes(&mut sessions);
    sessions.retain(|session| !session.is_empty());
    let zero = || InitialState::All(InitialContent::Value(ZERO));
    let source = source_of_zeros(&mut sessions);
    let mut imported = history_of_sessions(sessions, notes)?;
    match source {
        ZeroSource::InitialState => imported.implied = Some(zero()),
        ZeroSource::Either => imported.assume.initial = Some(zero()),
        ZeroSource::Transaction => {}
    }
    Ok(imported)
}

const fn is_zero(step: &MicroOp) -> bool {
    matches!(step, MicroOp::Write { value, .. } if matches!(value, Scalar::Int(0)))
}

/// Removes the writes of 0 that change nothing, and the transactions that contain nothing else.
fn remove_initial_writes(sessions: &mut [Vec<ImportedTransaction>]) {
    let mut all: Vec<&mut ImportedTransaction> = sessions.iter_mut().flatten().collect();
    all.sort_by_key(|transaction| transaction.at.1);
    let mut has_begun = false;
    for transaction in all {
        let committed = transaction.committed;
        transaction.steps.retain(|step| {
            has_begun |= committed && !is_zero(step);
            !is_zero(step) || (committed && has_begun)
        });
    }
    for session in sessions {
        session.retain(|transaction| !transaction.steps.is_empty());
    }
}

enum ZeroSource {
    InitialState,
    /// A transaction that writes 0 to all keys. Some tools put this first transaction last.
    Transaction,
    /// The initial state or a later write.
    Either,
}

/// Finds out where zeros come from. If it is the initial state, reads of 0 become reads of nothing.
fn source_of_zeros(sessions: &mut [Vec<ImportedTransaction>]) -> ZeroSource {
    let all = || sessions.iter().flatten();
    let steps = || all().flat_map(|transaction| &transaction.steps);
    if !steps().any(is_zero) {
        let steps = sessions.iter_mut().flatten().flat_map(|it| &mut it.steps);
        for step in steps {
            if let MicroOp::Read { seen, .. } = step
                && *seen == ReadObservation::Value(ZERO)
            {
                *seen = ReadObservation::Nothing;
            }
        }
        return ZeroSource::InitialState;
    }
    let keys: FxHashSet<&Scalar> = steps().map(MicroOp::key).collect();
    let is_first = |transaction: &ImportedTransaction| {
        let own = transaction.steps.iter();
        own.clone().all(is_zero) && own.map(MicroOp::key).collect::<FxHashSet<_>>() == keys
    };
    match all().any(is_first) {
        true => ZeroSource::Transaction,
        false => ZeroSource::Either,
    }
}
