//! Histories that list the transactions of each session in order, without times.
//!
//! The order between sessions is unknown. In the history, the first transactions of all sessions are
//! concurrent, then the second ones, and so on. This order means nothing, so the history is not
//! `timed`.
//!
//! In some of these formats, all keys start at 0, and some tools also record explicit writes of
//! these zeros. A write of 0 is removed if it precedes all other steps or belongs to an aborted
//! transaction, since it changes nothing. Any later write of 0 is an ordinary write, so a read of 0
//! may have observed either that write or the initial state.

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
    /// The location in the file, and the number of transactions before it.
    pub(super) at: (FileLocation, u64),
    pub(super) steps: Vec<MicroOp>,
    pub(super) committed: bool,
}

pub(super) fn new_register_step(is_write: bool, key: Scalar, value: Scalar) -> MicroOp {
    match is_write {
        true => MicroOp::Write { key, value },
        false => MicroOp::Read {
            key,
            seen: ReadObservation::Value(value),
        },
    }
}

pub(super) fn history_from_sessions(
    sessions: Vec<Vec<ImportedTransaction>>,
    notes: Vec<String>,
) -> Result<ImportedHistory, String> {
    let mut builder = HistoryBuilder::default();
    let mut places = EventPositions::default();
    let mut index = 0;
    let mut push = |session: u64, (at, ordinal): (FileLocation, u64), body| {
        let event = HistoryEvent {
            index,
            time: index,
            process: Process::Client(session),
            node: None,
            body,
        };
        places.add_position(index, at, ordinal);
        index += 1;
        builder.push(event).map_err(|e| e.reason)
    };
    let sessions = sessions.into_iter().map(Vec::into_iter);
    let mut active: Vec<_> = (0..).zip(sessions).collect();
    while !active.is_empty() {
        // Each round invokes the next transaction of every session, and then completes them all.
        let mut round = Vec::new();
        active.retain_mut(|(session, rest)| {
            let next = rest.next().map(|next| (*session, next));
            let has_next = next.is_some();
            round.extend(next);
            has_next
        });
        let to_invocation = |steps: &[MicroOp]| Operation::Txn {
            micros: steps.iter().map(MicroOp::asked).collect(),
        };
        for (session, next) in &round {
            push(
                *session,
                next.at,
                EventBody::Invoke(to_invocation(&next.steps)),
            )?;
        }
        for (session, transaction) in round {
            let operation = to_invocation(&transaction.steps);
            let outcome = match transaction.committed {
                true => Outcome::Ok(Answer::Txn(transaction.steps)),
                false => Outcome::Fail(Reason::new("aborted", "")),
            };
            push(
                session,
                transaction.at,
                EventBody::Complete(operation, outcome),
            )?;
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
pub(super) fn history_with_initial_zeros(
    mut sessions: Vec<Vec<ImportedTransaction>>,
    notes: Vec<String>,
) -> Result<ImportedHistory, String> {
    remove_initial_writes(&mut sessions);
    sessions.retain(|session| !session.is_empty());
    let zero = || InitialState::All(InitialContent::Value(ZERO));
    let source = resolve_zero_source(&mut sessions);
    let mut imported = history_from_sessions(sessions, notes)?;
    match source {
        ZeroSource::InitialState => imported.implied = Some(zero()),
        ZeroSource::Either => imported.assume.initial = Some(zero()),
        ZeroSource::Transaction => {}
    }
    Ok(imported)
}

const fn is_zero_write(step: &MicroOp) -> bool {
    matches!(step, MicroOp::Write { value, .. } if matches!(value, Scalar::Int(0)))
}

/// Removes the writes of 0 that change nothing, and the transactions that contain nothing else.
fn remove_initial_writes(sessions: &mut [Vec<ImportedTransaction>]) {
    let mut transactions: Vec<&mut ImportedTransaction> = sessions.iter_mut().flatten().collect();
    // Scan in file order. The initialization phase ends at the first committed step that is not a
    // write of 0.
    transactions.sort_by_key(|transaction| transaction.at.1);
    let mut is_past_setup = false;
    for transaction in transactions {
        let committed = transaction.committed;
        transaction.steps.retain(|step| {
            is_past_setup |= committed && !is_zero_write(step);
            !is_zero_write(step) || (committed && is_past_setup)
        });
    }
    for session in sessions {
        session.retain(|transaction| !transaction.steps.is_empty());
    }
}

enum ZeroSource {
    InitialState,
    /// Reads of 0 observed an initializing transaction, which writes 0 to all keys. Some tools put
    /// it last in the file, although it ran first.
    Transaction,
    /// A read of 0 may have observed either the initial state or a later write of 0.
    Either,
}

/// Determines what the reads that returned 0 observed. If they can only have observed the initial
/// state, rewrites them as reads of an absent key.
fn resolve_zero_source(sessions: &mut [Vec<ImportedTransaction>]) -> ZeroSource {
    let transactions = || sessions.iter().flatten();
    let steps = || transactions().flat_map(|transaction| &transaction.steps);
    if !steps().any(is_zero_write) {
        let steps = sessions.iter_mut().flatten().flat_map(|txn| &mut txn.steps);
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
    let is_initializer = |transaction: &ImportedTransaction| {
        let own_steps = transaction.steps.iter();
        own_steps.clone().all(is_zero_write)
            && own_steps.map(MicroOp::key).collect::<FxHashSet<_>>() == keys
    };
    match transactions().any(is_initializer) {
        true => ZeroSource::Transaction,
        false => ZeroSource::Either,
    }
}
