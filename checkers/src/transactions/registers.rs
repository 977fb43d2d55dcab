//! Collects the register reads of transactions, and reports those that no order can explain.

use smallvec::SmallVec;
use tribunal_results::{Anomaly, Scalar};

use crate::findings::contradiction::AnomalyFinding;
use crate::findings::explain::call_name;
use crate::history::normal::{
    MicroOpKind, NumberedMicroOp, ReadOrigin, TransactionHistory, TransactionOutcome,
};
use crate::transactions::verdict::BoundedAnomalies;

/// A read of a register, made before the transaction itself wrote the register.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RegisterRead {
    pub(crate) txn: u32,
    pub(crate) key: u32,
    pub(crate) seen: Option<u32>,
    pub(crate) origin: ReadOrigin,
    /// Whether the transaction wrote the register afterwards.
    pub(crate) writes: bool,
}

#[derive(Debug, Default)]
pub(crate) struct RegisterReads {
    /// The first reads, sorted by transaction.
    pub(crate) reads: Vec<RegisterRead>,
    /// The later reads that returned another version, which weak levels allow.
    pub(crate) unrepeatable: Vec<RegisterRead>,
    /// The anomalies in which a read contradicts its own transaction's reads or writes.
    pub(crate) anomalies: BoundedAnomalies,
    /// The number of reads that returned a written value.
    pub(crate) observations: usize,
}

struct KnownRegister {
    key: u32,
    /// The value that the transaction's later reads must return.
    holds: Option<u32>,
    /// Whether the transaction wrote that value, or else read it.
    is_written: bool,
}

/// Collects each committed transaction's first read of each register that it had not written (its
/// *external* reads). Also checks that all other reads agree with the transaction's own earlier
/// reads and writes.
pub(crate) fn collect_reads(txns: &TransactionHistory<'_>) -> RegisterReads {
    let mut collected = RegisterReads::default();
    for txn in (0..txns.len()).filter(|txn| txns.outcome(*txn) == TransactionOutcome::Ok) {
        collected.replay_transaction(txns, txn);
    }
    collected
}

impl RegisterReads {
    fn replay_transaction(&mut self, txns: &TransactionHistory<'_>, txn: u32) {
        let mut known: SmallVec<KnownRegister, 8> = SmallVec::new();
        let starts = (self.reads.len(), self.unrepeatable.len());
        let mut is_repeatable = true;
        // Once a transaction has done what no level allows, its later reads are ignored.
        let mut is_consistent = true;
        for (at, step) in txns.numbered_steps(txn) {
            let key = step.key;
            let before = known.iter_mut().find(|known| known.key == key);
            let (holds, is_written) = match step.observed_value() {
                _ if step.did == MicroOpKind::Wrote => (step.value_after_write().flatten(), true),
                Some(seen) if is_consistent => (seen, false),
                _ => continue,
            };
            let now = KnownRegister {
                key,
                holds,
                is_written,
            };
            let previous = match before {
                Some(before) if !is_written && before.holds == holds => continue,
                Some(before) => Some(std::mem::replace(before, now)),
                None => {
                    known.push(now);
                    None
                }
            };
            if is_written {
                let reads = self.reads[starts.0..].iter_mut();
                let reads = reads.chain(&mut self.unrepeatable[starts.1..]);
                reads.for_each(|read| read.writes |= read.key == key);
                continue;
            }
            let read = RegisterRead {
                txn,
                key,
                seen: holds,
                origin: txns.read_origin(txn, key, holds),
                writes: false,
            };
            let follows_write = previous.as_ref().is_some_and(|known| known.is_written);
            self.observations += usize::from(holds.is_some() && !follows_write);
            is_consistent = !follows_write && read.origin != ReadOrigin::Own;
            if !is_consistent || (previous.is_some() && std::mem::take(&mut is_repeatable)) {
                self.anomalies.extend(classify_internal_read(txns, txn, at));
            }
            match previous {
                _ if !is_consistent => {}
                Some(_) => self.unrepeatable.push(read),
                None => self.reads.push(read),
            }
        }
    }
}

/// Names and describes a read that contradicts its own transaction.
fn classify_internal_read(txns: &TransactionHistory<'_>, txn: u32, at: u32) -> Option<Anomaly> {
    let step = txns.step(at)?;
    let steps = txns.numbered_steps(txn);
    let own = steps.filter(|(_, other)| other.did == MicroOpKind::Wrote && other.key == step.key);
    let saw = |(_, write): (u32, NumberedMicroOp)| step.observed_value() == Some(Some(write.value));
    let (mut earlier, mut later) = (
        own.clone().take_while(|(index, _)| *index < at),
        own.skip_while(|(index, _)| *index < at),
    );
    let is_future = txns.read_origin(txn, step.key, step.observed_value()?) == ReadOrigin::Own
        && later.any(saw);
    let name = match is_future {
        _ if txns.has_table_rows() => return describe_contradictory_select(txns, txn, (at, step)),
        true => "future-read",
        false if earlier.clone().next().is_none() => "internal",
        false if earlier.any(saw) => "not-last-own-write",
        false => "not-own-write",
    };
    describe_internal_anomaly(txns, (txn, at), name)
}

/// Describes a select that contradicts the transaction's own earlier selects or changes.
fn describe_contradictory_select(
    txns: &TransactionHistory<'_>,
    txn: u32,
    (at, step): (u32, NumberedMicroOp),
) -> Option<Anomaly> {
    let is_present = step.did == MicroOpKind::Saw;
    let call = txns.call(txn)?;
    let mut before = txns
        .numbered_steps(txn)
        .take_while(|(index, _)| *index < at);
    let wrote =
        before.any(|(_, other)| other.key == step.key && other.value_after_write().is_some());
    let (class, row) = txns.table_row(step.key)?;
    let (anomaly_name, problem) = match (wrote, is_present) {
        (true, true) => ("not-own-write", "deleted and then still found"),
        (true, false) => ("not-own-write", "inserted and then did not find"),
        (false, true) => ("phantom", "first missed and then found"),
        (false, false) => ("non-repeatable-read", "first found and then missed"),
    };
    let finding = AnomalyFinding {
        name: anomaly_name,
        sentence: format!("{} {problem} row {row} of class {class}", call_name(call)),
        calls: vec![call],
        remarks: Vec::new(),
    };
    Some(finding.into_anomaly(Some(class)))
}

/// Describes a read that contradicts its own transaction, under the given anomaly name.
pub(crate) fn describe_internal_anomaly(
    txns: &TransactionHistory<'_>,
    (txn, at): (u32, u32),
    anomaly_name: &str,
) -> Option<Anomaly> {
    let (call, read) = (txns.call(txn)?, txns.to_micro_op(at)?);
    let problem = match anomaly_name {
        "future-read" => "a value that the same transaction wrote only later",
        "not-last-own-write" => "a value that the same transaction had already overwritten",
        "not-own-write" => "which differs from its own earlier write",
        _ => "which differs from its own earlier read",
    };
    let finding = AnomalyFinding {
        name: anomaly_name,
        sentence: format!("{} did {read}, {problem}", call_name(call)),
        calls: vec![call],
        remarks: Vec::new(),
    };
    Some(finding.into_anomaly(Some(read.key())))
}

/// Reports a read of a value that was never written, was aborted (G1a), or was intermediate (G1b).
pub(crate) fn find_invalid_read(
    txns: &TransactionHistory<'_>,
    read: &RegisterRead,
) -> Option<Anomaly> {
    let (anomaly_name, problem, writer) = match read.origin {
        ReadOrigin::Unwritten => ("phantom-value", "which no transaction wrote", None),
        ReadOrigin::Failed(writer) => ("G1a", "written by a transaction that failed", Some(writer)),
        ReadOrigin::Intermediate(writer) => (
            "G1b",
            "which its writer overwrote in the same transaction",
            Some(writer),
        ),
        _ => return None,
    };
    let (reader, key) = (txns.call(read.txn)?, txns.key(read.key)?);
    let value = format_version(txns, read.key, read.seen);
    let writer = writer.and_then(|writer| txns.call(writer));
    let action = match txns.table_row(read.key) {
        Some((class, row)) => format!("found row {row} of class {class}"),
        None => format!("read {key} → {value}"),
    };
    let key = txns.table_row(read.key).map_or(key, |(class, _)| class);
    let finding = AnomalyFinding {
        name: anomaly_name,
        sentence: format!("{} {action}, {problem}", call_name(reader)),
        calls: [reader].into_iter().chain(writer).collect(),
        remarks: Vec::new(),
    };
    Some(finding.into_anomaly(Some(key)))
}

/// Describes two transactions that read the same version of an object, and both changed it.
pub(crate) fn describe_lost_update(
    txns: &TransactionHistory<'_>,
    key: u32,
    (one, other): (u32, u32),
) -> Option<Anomaly> {
    let (key, calls) = (txns.key(key)?, vec![txns.call(one)?, txns.call(other)?]);
    let names: Vec<String> = calls.iter().map(|call| call_name(call)).collect();
    let two_names = names.join(" and ");
    let finding = AnomalyFinding {
        name: "lost-update",
        sentence: format!(
            "{two_names} both read the same version of {key} and changed it, so one update is lost"
        ),
        calls,
        remarks: Vec::new(),
    };
    Some(finding.into_anomaly(Some(key)))
}

/// Formats the value that a read of register `key` returned. `seen` is the value's id, or `None`
/// for the register's initial value.
pub(crate) fn format_version(txns: &TransactionHistory<'_>, key: u32, seen: Option<u32>) -> String {
    let value = match seen {
        Some(value) => txns.value(value),
        None => txns.initial_value(key),
    };
    value.map_or_else(|| "nothing".to_owned(), Scalar::to_string)
}
