//! `monotonic`: each inserted row holds the largest value so far plus one. The values must grow
//! with the database's timestamps. No row may be lost or duplicated, no value may be skipped, and
//! no row of a failed insert may appear.

use std::fmt;

use rustc_hash::FxHashMap;
use serde_json::json;
use tribunal_results::verdict::proof::{Proof, Quantity};
use tribunal_results::{
    Answer, Call, NodeId, Operation, OperationKind, Outcome, RunRecord, Scalar, TableRow, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, RankedFindings};

define_checker! {
    MonotonicChecker, "monotonic";
    about: "each insert stores the largest value plus one, so values must grow with their timestamps: \
        overall, per process and per node (Jepsen's `monotonic` for CockroachDB)",
    anomalies: &ANOMALIES,
    blind_to: "all reads of a table except the last. Unacknowledged rows below the smallest \
        acknowledged value are ignored, since they may predate the run",
    check: check_record,
}

const ANOMALIES: [&str; 8] = [
    "lost-row",
    "duplicate-row",
    "revived-row",
    "skipped-value",
    "off-order-in-process",
    "off-order-on-node",
    "off-order",
    "unsorted-rows",
];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut totals = MonotonicTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    let kinds = [OperationKind::Advance, OperationKind::Rows];
    for (key, calls) in tally::group_by_key(&record.history, &kinds) {
        totals.judge_table(key, &TableCalls::from_calls(&calls), &mut findings);
    }
    totals.into_verdict(findings)
}

#[derive(Default)]
struct TableCalls<'a> {
    /// Rows that were acknowledged, in the order of invocation.
    acknowledged: Vec<(TableRow, &'a Call)>,
    /// Indeterminate inserts.
    unknown: Vec<&'a Call>,
    attempted: usize,
    last: Option<(&'a Call, &'a [TableRow])>,
}

impl<'a> TableCalls<'a> {
    fn from_calls(calls: &[&'a Call]) -> Self {
        let mut table = Self::default();
        for call in calls {
            match (&call.operation, &call.outcome) {
                (Operation::Rows { .. }, Outcome::Ok(Answer::Rows(rows))) => {
                    let newer = |(last, _): &(&Call, _)| {
                        tally::effect_deadline(last) < tally::effect_deadline(call)
                    };
                    if table.last.as_ref().is_none_or(newer) {
                        table.last = Some((call, rows));
                    }
                }
                (Operation::Advance { .. }, outcome) => {
                    table.attempted += 1;
                    match outcome {
                        Outcome::Ok(Answer::Row(row)) => table.acknowledged.push((*row, call)),
                        Outcome::Info(_) => table.unknown.push(call),
                        _ => {}
                    }
                }
                _ => {}
            }
        }
        table
    }
}

#[derive(Default)]
struct MonotonicTally {
    attempted: usize,
    acknowledged: usize,
    read: usize,
    recovered: usize,
    unread: Option<String>,
    /// The number of rows that could not be checked for loss. They are missing from the last read,
    /// but were acknowledged only after that read was invoked.
    unread_rows: usize,
}

impl MonotonicTally {
    fn judge_table<'a>(
        &mut self,
        key: &'a Scalar,
        table: &TableCalls<'a>,
        findings: &mut RankedFindings,
    ) {
        self.attempted += table.attempted;
        self.acknowledged += table.acknowledged.len();
        let Some((read, rows)) = table.last else {
            if !table.acknowledged.is_empty() {
                self.unread.get_or_insert_with(|| key.to_string());
            }
            return;
        };
        self.read += rows.len();
        let mut inserts: FxHashMap<i64, &Call> = FxHashMap::default();
        for &(row, call) in &table.acknowledged {
            if let Some(first) = inserts.insert(row.value, call) {
                findings.add("duplicate-row", || {
                    describe_duplicate_insert(key, row.value, first, call)
                });
            }
        }
        let mut values: Vec<i64> = rows.iter().map(|row| row.value).collect();
        values.sort();
        let unread = table.acknowledged.iter().filter(|(row, insert)| {
            tally::effect_deadline(insert) > read.invoked.index
                && values.binary_search(&row.value).is_err()
        });
        self.unread_rows += unread.count();
        check_lost_rows(key, table, read, &values, findings);
        check_consecutive_values(key, read, &values, findings);
        self.recovered += check_unacknowledged_rows(key, table, read, &values, &inserts, findings);
        check_timestamp_order(key, read, rows, findings);
        check_value_order(key, read, rows, &inserts, findings);
    }

    fn into_verdict(self, findings: RankedFindings) -> Verdict {
        let counts = ANOMALIES.map(|name| (name, findings.anomaly_count(name)));
        let verdict = findings.into_verdict_or(NAME, || match &self.unread {
            Some(key) => {
                let text = format!("table {key} was never read, so its rows cannot be checked");
                Verdict::unknown(NAME, "vacuous", text)
            }
            None if self.unread_rows > 0 => {
                let rows = explain::pluralize(self.unread_rows, "acknowledged row");
                let text = format!(
                    "cannot check {rows} for loss, because the last read began before the acknowledgement"
                );
                Verdict::unknown(NAME, "vacuous", text)
            }
            None if self.read == 0 || self.acknowledged == 0 => {
                let text = "no row was both inserted and read, so there is nothing to judge";
                Verdict::unknown(NAME, "vacuous", text)
            }
            None => {
                let rows = explain::pluralize(self.read, "row");
                Verdict::valid(
                    NAME,
                    format!("{rows} checked: the values increase with their timestamps, and no row was lost"),
                )
            }
        });
        let figure = |verdict: Verdict, (name, count): (&str, u64)| {
            let name = match name {
                "lost-row" => "lost-count",
                "duplicate-row" => "duplicates-count",
                "revived-row" => "revived-count",
                "skipped-value" => "skipped-count",
                "off-order-in-process" => "value-reorders-per-process-count",
                "off-order-on-node" => "value-reorders-per-node-count",
                "off-order" => "value-reorders-count",
                _ => "order-by-errors-count",
            };
            verdict.figure(name, count)
        };
        let lost = counts.iter().find(|(name, _)| *name == "lost-row");
        let lost = lost.map_or(0, |(_, count)| *count);
        counts
            .into_iter()
            .fold(verdict, figure)
            .figure("attempt-count", self.attempted)
            .figure("acknowledged-count", self.acknowledged)
            .figure("read-count", self.read)
            .figure("recovered-count", self.recovered)
            .figure(
                "lost-fraction",
                json!(lost as f64 / self.acknowledged.max(1) as f64),
            )
    }
}

/// Reports rows that were acknowledged before the read was invoked, but are missing from it.
fn check_lost_rows<'a>(
    key: &'a Scalar,
    table: &TableCalls<'a>,
    read: &'a Call,
    values: &[i64],
    findings: &mut RankedFindings,
) {
    for &(row, insert) in &table.acknowledged {
        let before = tally::effect_deadline(insert) < read.invoked.index;
        if before && values.binary_search(&row.value).is_err() {
            findings.add("lost-row", || {
                let (value, insert_was_acked) = (row.value, explain::describe_ack(insert));
                let who_read = tally::describe_read(read);
                let sentence = format!(
                    "the row {value} of {key} is lost: {insert_was_acked}, but later {who_read} and did not find that row"
                );
                let proof = Proof::unseen(insert, read, &row.value.into());
                ProvenFinding::new(key, sentence, [insert, read], proof)
            });
        }
    }
}

/// Reports values that occur twice, and values that were skipped.
fn check_consecutive_values<'a>(
    key: &'a Scalar,
    read: &'a Call,
    values: &[i64],
    findings: &mut RankedFindings,
) {
    for pair in values.windows(2) {
        let &[one, next] = pair else { continue };
        if one == next {
            findings.add("duplicate-row", || {
                let observation = format!("found the value {one} in two rows");
                single_read_finding(
                    key,
                    read,
                    &observation,
                    Proof::repeated([read], &one.into()),
                )
            });
        } else if one.checked_add(1) != Some(next) {
            findings.add("skipped-value", || {
                let observation = format!("found a gap between the values {one} and {next}");
                single_read_finding(key, read, &observation, Proof::differ([read]))
            });
        }
    }
}

/// Checks the rows that the read returned although no insert of them was acknowledged. Each
/// indeterminate insert can explain one such row, and any further rows are an anomaly. Returns the
/// number of rows that are explained.
fn check_unacknowledged_rows<'a>(
    key: &'a Scalar,
    table: &TableCalls<'a>,
    read: &'a Call,
    values: &[i64],
    inserts: &FxHashMap<i64, &'a Call>,
    findings: &mut RankedFindings,
) -> usize {
    let is_invoked = |call: &&&Call| call.invoked.index < tally::effect_deadline(read);
    let unknown = table.unknown.iter().filter(is_invoked).count();
    // Rows below the smallest acknowledged value may predate the run.
    let Some(smallest) = inserts.keys().min() else {
        return 0;
    };
    let is_unacknowledged = |value: &&i64| *value > smallest && !inserts.contains_key(value);
    let unacknowledged: Vec<i64> = values.iter().filter(is_unacknowledged).copied().collect();
    if unacknowledged.len() > unknown {
        findings.add("revived-row", || {
            let rows = explain::pluralize(unacknowledged.len(), "row");
            let indeterminate = explain::pluralize(unknown, "insert");
            let observation = format!("found {rows} that no acknowledged insert explains, although only {indeterminate} had an unknown outcome");
            let (rows, most) = (unacknowledged.len() as i128, Some(unknown as i128));
            let proof = Proof::beyond(read, Quantity::Rows, rows, (None, most));
            single_read_finding(key, read, &observation, proof)
        });
    }
    unacknowledged.len().min(unknown)
}

/// Reports rows that were not returned in timestamp order.
fn check_timestamp_order<'a>(
    key: &'a Scalar,
    read: &'a Call,
    rows: &[TableRow],
    findings: &mut RankedFindings,
) {
    for pair in rows.windows(2) {
        let &[one, next] = pair else { continue };
        if one.timestamp > next.timestamp {
            let observation = format!(
                "found the rows out of timestamp order: row {one} came before row {next}, which has an earlier timestamp"
            );
            let proof = || Proof::differ([read]);
            findings.add("unsorted-rows", || {
                single_read_finding(key, read, &observation, proof())
            });
        }
    }
}

/// Reports values that decrease as timestamps increase: per process, per node, and overall.
fn check_value_order<'a>(
    key: &'a Scalar,
    read: &'a Call,
    rows: &[TableRow],
    inserts: &FxHashMap<i64, &'a Call>,
    findings: &mut RankedFindings,
) {
    let mut rows = rows.to_vec();
    // Rows with equal timestamps have no order, so sort them by value.
    rows.sort_by_key(|row| (row.timestamp, row.value));
    let mut by_process: FxHashMap<u64, TableRow> = FxHashMap::default();
    let mut by_node: FxHashMap<&NodeId, TableRow> = FxHashMap::default();
    let mut before: Option<TableRow> = None;
    for row in rows {
        let mut check_increase = |name, last: Option<TableRow>, scope: &dyn fmt::Display| {
            if let Some(last) = last.filter(|last| last.value > row.value) {
                findings.add(name, || {
                    let by = |row: TableRow| inserts.get(&row.value).copied();
                    describe_inversion(key, read, scope, (last, by(last)), (row, by(row)))
                });
            }
        };
        if let Some(insert) = inserts.get(&row.value) {
            let last = by_process.insert(insert.process, row);
            check_increase(
                "off-order-in-process",
                last,
                &format_args!(" of p{}", insert.process),
            );
            if let Some(node) = &insert.node {
                let last = by_node.insert(node, row);
                check_increase(
                    "off-order-on-node",
                    last,
                    &format_args!(" inserted on {node}"),
                );
            }
        }
        check_increase("off-order", before.replace(row), &"");
    }
}

fn describe_inversion<'a>(
    key: &'a Scalar,
    read: &'a Call,
    scope: &dyn fmt::Display,
    (one, first): (TableRow, Option<&'a Call>),
    (next, second): (TableRow, Option<&'a Call>),
) -> ProvenFinding<'a> {
    let (larger, earlier) = (one.value, one.timestamp);
    let (smaller, later) = (next.value, next.timestamp);
    let sentence = format!(
        "the rows{scope} in {key} are out of order: value {larger} has timestamp {earlier}, but the smaller value {smaller} has the later timestamp {later}"
    );
    let calls = first.into_iter().chain(second).chain([read]);
    ProvenFinding::new(key, sentence, calls.clone(), Proof::differ(calls))
}

/// Builds a finding that a single read proves.
fn single_read_finding<'a>(
    key: &'a Scalar,
    read: &'a Call,
    observation: &str,
    proof: impl Into<Option<Proof>>,
) -> ProvenFinding<'a> {
    let sentence = format!("{} and {observation}", tally::describe_read(read));
    ProvenFinding::new(key, sentence, [read], proof)
}

fn describe_duplicate_insert<'a>(
    key: &'a Scalar,
    value: i64,
    first: &'a Call,
    again: &'a Call,
) -> ProvenFinding<'a> {
    let (one, other) = (first.process, again.process);
    let sentence = format!("p{one} and p{other} both inserted the value {value} into {key}");
    let calls = [first, again];
    ProvenFinding::new(key, sentence, calls, Proof::repeated(calls, &value.into()))
}
