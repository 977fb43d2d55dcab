//! Transactions on registers: one order of many, and all orders of a few.

use std::collections::{BTreeMap, BTreeSet};

use rustc_hash::FxHashSet;

use super::accesses::CallAccesses;
use super::facts::FactCheck;
use super::{AnomalyClaim, VerificationError, ensure, exhaustive_proof};
use tribunal_results::verdict::proof::{FactKind, Proof};
use tribunal_results::{
    Answer, Call, History, MicroOp, Operation, Outcome, ReadObservation, Scalar,
};

/// The most transactions of one contradiction that are tried in every order.
pub(super) const CALLS_MAX: usize = 24;
const VISITS_MAX: usize = 500_000;

/// The order that has to be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreservedOrder {
    /// None.
    Nothing,
    /// That of each client's transactions.
    Sessions,
    /// That of real time.
    RealTime,
}

pub(super) type RegisterValues = BTreeMap<Scalar, Scalar>;

/// The steps of a call on registers: what it read, if that is known, and what it wrote.
fn steps(call: &Call) -> Option<Vec<MicroOp>> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Fail(_)) => None,
        (Operation::Txn { .. }, Outcome::Ok(Answer::Txn(micros))) => Some(micros.clone()),
        (Operation::Txn { micros }, _) => {
            let is_write = |micro: &&MicroOp| matches!(micro, MicroOp::Write { .. });
            Some(micros.iter().filter(is_write).cloned().collect())
        }
        (Operation::Write { key, value }, _) => Some(vec![MicroOp::Write {
            key: key.clone(),
            value: value.clone(),
        }]),
        (Operation::Read { key }, Outcome::Ok(Answer::Value(value))) => Some(vec![MicroOp::Read {
            key: key.clone(),
            seen: value
                .clone()
                .map_or(ReadObservation::Nothing, ReadObservation::Value),
        }]),
        _ => None,
    }
}

fn written(steps: &[MicroOp]) -> BTreeSet<&Scalar> {
    let is_write = |micro: &&MicroOp| matches!(micro, MicroOp::Write { .. });
    steps.iter().filter(is_write).map(MicroOp::key).collect()
}

/// Whether steps that begin in this state see what they say they saw.
fn explains(state: &RegisterValues, steps: &[MicroOp]) -> bool {
    let mut own: BTreeMap<&Scalar, &Scalar> = BTreeMap::new();
    steps.iter().all(|micro| match micro {
        MicroOp::Read { key, seen } => {
            let there = own.get(key).copied().or_else(|| state.get(key));
            match seen {
                ReadObservation::Nothing => there.is_none(),
                ReadObservation::Value(value) => there == Some(value),
                ReadObservation::List(_) => false,
            }
        }
        MicroOp::Write { key, value } => {
            own.insert(key, value);
            true
        }
        MicroOp::Append { .. } => false,
    })
}

fn leave(state: &mut RegisterValues, steps: &[MicroOp]) {
    for micro in steps {
        if let MicroOp::Write { key, value } = micro {
            state.insert(key.clone(), value.clone());
        }
    }
}

fn ended(call: &Call) -> Option<u64> {
    match (&call.outcome, call.completed) {
        (Outcome::Ok(_), Some(stamp)) => Some(stamp.index),
        _ => None,
    }
}

/// Whether the first of two calls must come before the second.
fn precedes(first: &Call, second: &Call, kept: PreservedOrder) -> bool {
    match kept {
        PreservedOrder::Nothing => false,
        PreservedOrder::Sessions => {
            first.process == second.process && first.invoked.index < second.invoked.index
        }
        PreservedOrder::RealTime => ended(first).is_some_and(|end| end < second.invoked.index),
    }
}

/// Whether transactions that happen one at a time in this order, named by the index of their
/// invocation, see what they saw, and nothing that succeeded is missing.
///
/// # Errors
/// The first transaction that does not fit, and why.
pub fn serial_order(history: &History, order: &[u64], kept: PreservedOrder) -> Result<(), String> {
    let twice: Vec<u64> = order.iter().flat_map(|index| [*index, *index]).collect();
    snapshot_order(history, &twice, kept)
}

/// Whether transactions that read at the first place where they are named and write at the second
/// saw what they saw, and no two that overlap write the same register.
///
/// # Errors
/// The first transaction that does not fit, and why.
pub fn snapshot_order(
    history: &History,
    points: &[u64],
    kept: PreservedOrder,
) -> Result<(), String> {
    let mut state = RegisterValues::new();
    // What each open transaction must not find written when it ends.
    let mut open: BTreeMap<u64, BTreeSet<Scalar>> = BTreeMap::new();
    let mut done: BTreeMap<u64, usize> = BTreeMap::new();
    let mut latest: BTreeMap<u64, u64> = BTreeMap::new();
    let mut last_call = 0;
    for index in points {
        let refuse = |why: &str| Err(format!("the transaction at event {index} {why}"));
        let Some(call) = history.call_at(*index) else {
            return refuse("is unknown");
        };
        let Some(steps) = steps(call) else {
            return refuse("did not happen");
        };
        if done.contains_key(index) {
            return refuse("is named too often");
        }
        if let Some(clash) = open.remove(index) {
            if written(&steps).iter().any(|key| clash.contains(*key)) {
                return refuse("overwrites what was written after it had started");
            }
            for others in open.values_mut() {
                others.extend(written(&steps).into_iter().cloned());
            }
            leave(&mut state, &steps);
            done.insert(*index, done.len());
            last_call = last_call.max(call.invoked.index);
            let last = latest.entry(call.process).or_default();
            *last = (*last).max(*index);
            continue;
        }
        if !explains(&state, &steps) {
            return refuse("saw something else than was there");
        }
        let late = match kept {
            PreservedOrder::Nothing => false,
            PreservedOrder::Sessions => latest.get(&call.process).is_some_and(|last| last > index),
            PreservedOrder::RealTime => ended(call).is_some_and(|end| end < last_call),
        };
        if late {
            return refuse("starts after the end of one that it has to precede");
        }
        open.insert(*index, BTreeSet::new());
    }
    if let Some(index) = open.keys().next() {
        return Err(format!("the transaction at event {index} never ends"));
    }
    let mut all = history.calls().iter();
    let missing =
        all.find(|call| call.is_ok() && steps(call).is_some() && !done.contains_key(&call.event()));
    match missing {
        Some(call) => Err(format!(
            "the transaction at event {} is missing",
            call.event()
        )),
        None => started_in_time(history, points, kept),
    }
}

/// Whether each transaction starts after the end of all that have to precede it.
fn started_in_time(history: &History, points: &[u64], kept: PreservedOrder) -> Result<(), String> {
    let mut starts: BTreeMap<u64, usize> = BTreeMap::new();
    let mut ends: BTreeMap<u64, usize> = BTreeMap::new();
    for (at, index) in points.iter().enumerate() {
        starts.entry(*index).or_insert(at);
        ends.insert(*index, at);
    }
    // The latest end so far, of all and of each session, in the order of invocation and answer.
    let mut moments: Vec<(u64, bool, &Call)> = Vec::new();
    for call in history.calls() {
        if starts.contains_key(&call.event()) {
            moments.push((call.invoked.index, false, call));
            moments.extend(ended(call).map(|end| (end, true, call)));
        }
    }
    moments.sort_by_key(|(at, ..)| *at);
    let mut latest: BTreeMap<u64, usize> = BTreeMap::new();
    for (_, is_end, call) in moments {
        let session = match kept {
            PreservedOrder::Nothing => return Ok(()),
            PreservedOrder::Sessions => call.process,
            PreservedOrder::RealTime => 0,
        };
        let index = call.event();
        let latest = latest.entry(session).or_default();
        if is_end {
            *latest = (*latest).max(ends.get(&index).copied().unwrap_or(0));
        } else if starts.get(&index).is_some_and(|start| start < latest) {
            return Err(format!(
                "the transaction at event {index} starts before the end of one that precedes it"
            ));
        }
    }
    Ok(())
}

/// Derives that no order of the transactions explains what they read: if they are to be
/// serializable, or if each may read from an older snapshot.
///
/// # Errors
/// There is one, or there are too many to try.
pub(super) fn contradiction(
    claim: &AnomalyClaim<'_>,
    kept: PreservedOrder,
    is_serial: bool,
) -> Result<Proof, VerificationError> {
    claim.at_most(CALLS_MAX)?;
    let calls = claim.calls.iter();
    let calls = calls.filter_map(|call| Some((*call, steps(call)?)));
    let txns = with_known_reads(claim, calls.collect());
    let mut initial = RegisterValues::new();
    for writes in claim.initial_calls().into_iter().filter_map(steps) {
        leave(&mut initial, &writes);
    }
    impossible(txns, initial, kept, is_serial)
}

/// Derives that no order explains these transactions, where registers hold something at first.
///
/// # Errors
/// There is one, or there are too many to try.
pub(super) fn impossible(
    txns: Vec<(&Call, Vec<MicroOp>)>,
    first: RegisterValues,
    kept: PreservedOrder,
    is_serial: bool,
) -> Result<Proof, VerificationError> {
    let mut orders = CommitOrderSearch::new(&txns, &first, kept, is_serial);
    let from = SearchState {
        values: orders.first(&first),
        ..SearchState::default()
    };
    ensure(
        !orders.exists(&from)?,
        "an order explains these transactions",
    )?;
    let kind = if is_serial {
        FactKind::NoOrder
    } else {
        FactKind::NoSnapshots
    };
    Ok(exhaustive_proof(kind, kept))
}

/// The transactions without reads that a call outside the claim explains: reads of a value that none
/// of them wrote, unless it can only be the initial one, or no call left it.
fn with_known_reads<'c>(
    claim: &AnomalyClaim<'_>,
    calls: Vec<(&'c Call, Vec<MicroOp>)>,
) -> Vec<(&'c Call, Vec<MicroOp>)> {
    let check = FactCheck::new(claim.record, claim.index);
    let all: Vec<MicroOp> = calls.iter().flat_map(|(_, steps)| steps.clone()).collect();
    let is_known = |micro: &MicroOp| match micro {
        MicroOp::Read {
            key,
            seen: ReadObservation::Value(value),
        } => {
            let write = MicroOp::Write {
                key: key.clone(),
                value: value.clone(),
            };
            let installs = |call: &&Call| CallAccesses::of(call).wrote(key) == Some(value);
            let is_installed = check.sources(key, value).iter().any(installs);
            all.contains(&write) || check.is_initial_value(key, value) || !is_installed
        }
        _ => true,
    };
    let known = |steps: Vec<MicroOp>| steps.into_iter().filter(&is_known).collect();
    calls
        .into_iter()
        .map(|(call, steps)| (call, known(steps)))
        .collect()
}

/// A transaction in numbers: what it needs to find in registers, and what it leaves there.
#[derive(Default)]
struct NumberedTransaction {
    needs: Vec<(usize, Option<u32>)>,
    leaves: Vec<(usize, u32)>,
    is_ok: bool,
    /// Those that have to end before it starts.
    after: u32,
    /// Whether it contradicts itself.
    is_absurd: bool,
}

/// Transactions by their places, as bits, and what registers hold.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct SearchState {
    started: u32,
    ended: u32,
    /// Those that must not end any more: another one wrote what they write.
    clashing: u32,
    values: Vec<Option<u32>>,
}

/// All orders of starts and ends. What was tried from a state need not be tried again.
struct CommitOrderSearch {
    txns: Vec<NumberedTransaction>,
    is_serial: bool,
    keys: BTreeMap<Scalar, usize>,
    numbers: BTreeMap<Scalar, u32>,
    tried: FxHashSet<SearchState>,
}

impl CommitOrderSearch {
    fn new(
        txns: &[(&Call, Vec<MicroOp>)],
        first: &RegisterValues,
        kept: PreservedOrder,
        is_serial: bool,
    ) -> Self {
        let mut all = Self {
            txns: Vec::new(),
            is_serial,
            keys: BTreeMap::new(),
            numbers: BTreeMap::new(),
            tried: FxHashSet::default(),
        };
        for (key, value) in first {
            all.number(key, value);
        }
        for (call, steps) in txns {
            let mut txn = all.numbered(steps);
            txn.is_ok = call.is_ok();
            txn.after = (0..).zip(txns).fold(0, |after, (at, (other, _))| {
                let must = other.is_ok() && precedes(other, call, kept);
                after | u32::from(must) << at
            });
            all.txns.push(txn);
        }
        all
    }

    fn key(&mut self, key: &Scalar) -> usize {
        let next = self.keys.len();
        *self.keys.entry(key.clone()).or_insert(next)
    }

    fn number(&mut self, key: &Scalar, value: &Scalar) -> (usize, u32) {
        let next = self.numbers.len() as u32;
        let value = *self.numbers.entry(value.clone()).or_insert(next);
        (self.key(key), value)
    }

    /// What registers hold before all transactions.
    fn first(&self, first: &RegisterValues) -> Vec<Option<u32>> {
        let value = |key| self.numbers.get(first.get(key)?).copied();
        let mut values = vec![None; self.keys.len()];
        for (key, at) in &self.keys {
            if let Some(place) = values.get_mut(*at) {
                *place = value(key);
            }
        }
        values
    }

    fn numbered(&mut self, steps: &[MicroOp]) -> NumberedTransaction {
        let mut txn = NumberedTransaction::default();
        for step in steps {
            let (key, seen) = match step {
                MicroOp::Write { key, value } | MicroOp::Append { key, value } => {
                    let (key, value) = self.number(key, value);
                    txn.leaves.retain(|(of, _)| *of != key);
                    txn.leaves.push((key, value));
                    continue;
                }
                MicroOp::Read { key, seen } => match seen {
                    ReadObservation::Value(value) => {
                        let (key, value) = self.number(key, value);
                        (key, Some(value))
                    }
                    ReadObservation::Nothing => (self.key(key), None),
                    ReadObservation::List(_) => {
                        txn.is_absurd = true;
                        continue;
                    }
                },
            };
            let own = txn.leaves.iter().find(|(of, _)| *of == key);
            let own = own.map(|(_, value)| Some(*value));
            let before = txn.needs.iter().find(|(of, _)| *of == key);
            match own.or(before.map(|(_, value)| *value)) {
                Some(known) => txn.is_absurd |= known != seen,
                None => txn.needs.push((key, seen)),
            }
        }
        txn
    }

    /// Whether all that succeeded can still end.
    fn exists(&mut self, state: &SearchState) -> Result<bool, VerificationError> {
        let numbered = || (0_u32..).zip(&self.txns);
        if numbered().all(|(at, txn)| !txn.is_ok || state.ended & 1 << at != 0) {
            return Ok(true);
        }
        if !self.tried.insert(state.clone()) {
            return Ok(false);
        }
        if self.tried.len() > VISITS_MAX {
            return Err(VerificationError::unable(
                "there are too many orders to try",
            ));
        }
        let starts = numbered().filter_map(|(at, txn)| self.started(state, at, txn));
        let ends = numbered().filter_map(|(at, txn)| self.ended(state, at, txn));
        let next: Vec<SearchState> = ends.chain(starts).collect();
        for state in next {
            if self.exists(&state)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The state after a transaction started, if it can; it ends at once if nothing may come between.
    fn started(
        &self,
        state: &SearchState,
        at: u32,
        txn: &NumberedTransaction,
    ) -> Option<SearchState> {
        let holds = |(key, value): &(usize, Option<u32>)| state.values.get(*key) == Some(value);
        let may = state.started & 1 << at == 0
            && !txn.is_absurd
            && txn.after & !state.ended == 0
            && txn.needs.iter().all(holds);
        let started = may.then(|| SearchState {
            started: state.started | 1 << at,
            ..state.clone()
        })?;
        match self.is_serial || txn.leaves.is_empty() {
            true => self.ended(&started, at, txn),
            false => Some(started),
        }
    }

    /// The state after a transaction ended, if it can.
    fn ended(
        &self,
        state: &SearchState,
        at: u32,
        txn: &NumberedTransaction,
    ) -> Option<SearchState> {
        let is_open = state.started & !state.ended & !state.clashing & 1 << at != 0;
        let mut state = is_open.then(|| state.clone())?;
        state.ended |= 1 << at;
        for (key, value) in &txn.leaves {
            if let Some(place) = state.values.get_mut(*key) {
                *place = Some(*value);
            }
            for (other, theirs) in (0_u32..).zip(&self.txns) {
                let clashes = theirs.leaves.iter().any(|(of, _)| of == key);
                state.clashing |= u32::from(clashes) << other;
            }
        }
        // Who has not started yet starts after this end.
        state.clashing &= state.started & !state.ended;
        Some(state)
    }
}
