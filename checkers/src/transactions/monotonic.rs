//! `monotonic`: rows that each hold the largest value so far plus one have values that grow with
//! the timestamps of the database, and none is lost, doubled, skipped or revived.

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

earlier_names!(transactions::monotonic);

define_checker! {
    MonotonicChecker, "monotonic";
    about: "values that each add one to the largest grow with their timestamps: in all, for each \
        process and for each node (Jepsen's `monotonic` for CockroachDB)",
    anomalies: &ANOMALIES,
    blind_to: "all reads but the last; rows of the smallest values that nobody was told of: they may \
        have been there before",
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
    let mut account = MonotonicTally::default();
    let mut findings = RankedFindings::new(&ANOMALIES);
    let kinds = [OperationKind::Advance, OperationKind::Rows];
    for (key, calls) in tally::by_key(&record.history, &kinds) {
        account.take(key, &TableCalls::of(&calls), &mut findings);
    }
    account.verdict(findings)
}

#[derive(Default)]
struct TableCalls<'a> {
    /// Rows that were acknowledged, in the order of invocation.
    acknowledged: Vec<(TableRow, &'a Call)>,
    /// Inserts of unknown end, and all that were asked for.
    unknown: Vec<&'a Call>,
    attempted: usize,
    last: Option<(&'a Call, &'a [TableRow])>,
}

impl<'a> TableCalls<'a> {
    fn of(calls: &[&'a Call]) -> Self {
        let mut table = Self::default();
        for call in calls {
            match (&call.operation, &call.outcome) {
                (Operation::Rows { .. }, Outcome::Ok(Answer::Rows(rows))) => {
                    let newer = |(last, _): &(&Call, _)| tally::end(last) < tally::end(call);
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
    /// Rows that were acknowledged too late for the last read, and are not in it.
    unread_rows: usize,
}

impl MonotonicTally {
    fn take<'a>(&mut self, key: &'a Scalar, table: &TableCalls<'a>, findings: &mut RankedFindings) {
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
                findings.add("duplicate-row", || given_twice(key, row.value, first, call));
            }
        }
        let mut values: Vec<i64> = rows.iter().map(|row| row.value).collect();
        values.sort();
        let unread = table.acknowledged.iter().filter(|(row, insert)| {
            tally::end(insert) > read.invoked.index && values.binary_search(&row.value).is_err()
        });
        self.unread_rows += unread.count();
        lost(key, table, read, &values, findings);
        gaps(key, read, &values, findings);
        self.recovered += strangers(key, table, read, &values, &inserts, findings);
        sorted(key, read, rows, findings);
        orders(key, read, rows, &inserts, findings);
    }

    fn verdict(self, findings: RankedFindings) -> Verdict {
        let counts = ANOMALIES.map(|name| (name, findings.count(name)));
        let verdict = findings.verdict(NAME, || match &self.unread {
            Some(key) => {
                let text = format!("table {key} was never read, so nobody knows what it kept");
                Verdict::unknown(NAME, "vacuous", text)
            }
            None if self.unread_rows > 0 => {
                let rows = explain::count(self.unread_rows, "acknowledged row");
                let text = format!("{rows} never read back, so a loss would go unnoticed");
                Verdict::unknown(NAME, "vacuous", text)
            }
            None if self.read == 0 || self.acknowledged == 0 => {
                let text = "no row was both inserted and read, so there is nothing to judge";
                Verdict::unknown(NAME, "vacuous", text)
            }
            None => {
                let rows = explain::count(self.read, "row");
                Verdict::valid(
                    NAME,
                    format!("{rows} in the order of their timestamps, none lost"),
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

/// Rows that were acknowledged before the read was invoked and are not there.
fn lost<'a>(
    key: &'a Scalar,
    table: &TableCalls<'a>,
    read: &'a Call,
    values: &[i64],
    findings: &mut RankedFindings,
) {
    for &(row, insert) in &table.acknowledged {
        let before = tally::end(insert) < read.invoked.index;
        if before && values.binary_search(&row.value).is_err() {
            findings.add("lost-row", || {
                let sentence = format!(
                    "the row {} of {key} is lost: {}, and {} without it",
                    row.value,
                    explain::acknowledged(insert),
                    tally::read(read)
                );
                let proof = Proof::unseen(insert, read, &row.value.into());
                ProvenFinding::new(key, sentence, [insert, read], proof)
            });
        }
    }
}

/// Values that are there twice, and values that are left out.
fn gaps<'a>(key: &'a Scalar, read: &'a Call, values: &[i64], findings: &mut RankedFindings) {
    for pair in values.windows(2) {
        let &[one, next] = pair else { continue };
        if one == next {
            findings.add("duplicate-row", || {
                let what = format!("found the value {one} in two rows");
                in_read(key, read, &what, Proof::repeated([read], &one.into()))
            });
        } else if one.checked_add(1) != Some(next) {
            findings.add("skipped-value", || {
                let what = format!("found the values {one} and {next} and none between");
                in_read(key, read, &what, Proof::differ([read]))
            });
        }
    }
}

/// Rows that nobody was told of: no more than inserts of unknown end. Counts those.
fn strangers<'a>(
    key: &'a Scalar,
    table: &TableCalls<'a>,
    read: &'a Call,
    values: &[i64],
    inserts: &FxHashMap<i64, &'a Call>,
    findings: &mut RankedFindings,
) -> usize {
    let begun = |call: &&&Call| call.invoked.index < tally::end(read);
    let unknown = table.unknown.iter().filter(begun).count();
    // What was there before all that is known of may have been there from the start.
    let Some(smallest) = inserts.keys().min() else {
        return 0;
    };
    let told = |value: &&i64| *value > smallest && !inserts.contains_key(value);
    let strangers: Vec<i64> = values.iter().filter(told).copied().collect();
    if strangers.len() > unknown {
        findings.add("revived-row", || {
            let rows = explain::count(strangers.len(), "row");
            let ends = explain::count(unknown, "insert");
            let what = format!("found {rows} that nobody was told of, with {ends} of unknown end");
            let (rows, most) = (strangers.len() as i128, Some(unknown as i128));
            let proof = Proof::beyond(read, Quantity::Rows, rows, (None, most));
            in_read(key, read, &what, proof)
        });
    }
    strangers.len().min(unknown)
}

/// Rows that did not come in the order of their timestamps.
fn sorted<'a>(key: &'a Scalar, read: &'a Call, rows: &[TableRow], findings: &mut RankedFindings) {
    for pair in rows.windows(2) {
        let &[one, next] = pair else { continue };
        if one.timestamp > next.timestamp {
            let what = format!("got the row {one} before the row {next}");
            let proof = || Proof::differ([read]);
            findings.add("unsorted-rows", || in_read(key, read, &what, proof()));
        }
    }
}

/// Values that fall while the timestamps rise: within a process, on a node, in all.
fn orders<'a>(
    key: &'a Scalar,
    read: &'a Call,
    rows: &[TableRow],
    inserts: &FxHashMap<i64, &'a Call>,
    findings: &mut RankedFindings,
) {
    let mut rows = rows.to_vec();
    // Rows of one timestamp may have come in any order.
    rows.sort_by_key(|row| (row.timestamp, row.value));
    let mut of_process: FxHashMap<u64, TableRow> = FxHashMap::default();
    let mut on_node: FxHashMap<&NodeId, TableRow> = FxHashMap::default();
    let mut before: Option<TableRow> = None;
    for row in rows {
        let mut fell = |name, last: Option<TableRow>, whose: &dyn fmt::Display| {
            if let Some(last) = last.filter(|last| last.value > row.value) {
                findings.add(name, || {
                    let by = |row: TableRow| inserts.get(&row.value).copied();
                    off_order(key, read, whose, (last, by(last)), (row, by(row)))
                });
            }
        };
        if let Some(insert) = inserts.get(&row.value) {
            let last = of_process.insert(insert.process, row);
            fell(
                "off-order-in-process",
                last,
                &format_args!(" of p{}", insert.process),
            );
            if let Some(node) = &insert.node {
                let last = on_node.insert(node, row);
                fell(
                    "off-order-on-node",
                    last,
                    &format_args!(" inserted on {node}"),
                );
            }
        }
        fell("off-order", before.replace(row), &"");
    }
}

fn off_order<'a>(
    key: &'a Scalar,
    read: &'a Call,
    whose: &dyn fmt::Display,
    (one, first): (TableRow, Option<&'a Call>),
    (next, second): (TableRow, Option<&'a Call>),
) -> ProvenFinding<'a> {
    let sentence = format!(
        "the rows{whose} in {key} are off order: {} at the timestamp {}, then {} at {}",
        one.value, one.timestamp, next.value, next.timestamp
    );
    let calls = first.into_iter().chain(second).chain([read]);
    ProvenFinding::new(key, sentence, calls.clone(), Proof::differ(calls))
}

/// What contradicts itself within one read.
fn in_read<'a>(
    key: &'a Scalar,
    read: &'a Call,
    what: &str,
    proof: impl Into<Option<Proof>>,
) -> ProvenFinding<'a> {
    let sentence = format!("{} and {what}", tally::read(read));
    ProvenFinding::new(key, sentence, [read], proof)
}

fn given_twice<'a>(
    key: &'a Scalar,
    value: i64,
    first: &'a Call,
    again: &'a Call,
) -> ProvenFinding<'a> {
    let sentence = format!(
        "p{} and p{} both inserted the value {value} into {key}",
        first.process, again.process
    );
    let calls = [first, again];
    ProvenFinding::new(key, sentence, calls, Proof::repeated(calls, &value.into()))
}
