//! `cache`: a cache returns only values that were written, not deleted and not expired. It stores
//! each key on as many nodes as configured, stays within its capacity, and evicts the least
//! recently used entry first.
//!
//! Reads are checked against the client history alone. A value has *expired* if it is read more
//! than `staleness_ms` after its write was acknowledged, even on a clock that is slow by
//! `clock_drift_ppm`. It is *deleted* if a delete was invoked after the write was acknowledged, and
//! was acknowledged before the read was invoked. The other properties are checked against the
//! nodes' answers to the custom operation `inspect`; see the target `cache` for the fields.

use rustc_hash::FxHashMap;
use serde_json::Value as Json;
use tribunal_results::text::unquoted;
use tribunal_results::verdict::proof::{Fact, FactKind, Proof, Quantity};
use tribunal_results::{
    Answer, Assumptions, Call, Nanos, Operation, Outcome, RunRecord, Scalar, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, RankedFindings};

define_checker! {
    CacheChecker, "cache";
    about: "a cache never returns an unwritten, deleted or expired value; its nodes report enough \
            replicas, a size within capacity, and least-recently-used eviction",
    anomalies: &ANOMALIES,
    blind_to: "values that were written more than once; values whose write has an unknown outcome; \
               cache misses; nodes that misreport their replicas, size or evictions",
    check: check_record,
}

const ANOMALIES: [&str; 6] = [
    "unwritten-value",
    "deleted-value",
    "expired-value",
    "too-few-replicas",
    "over-capacity",
    "not-least-recently-used",
];

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let mut updates = CacheUpdates::new(record);
    let mut findings = RankedFindings::new(&ANOMALIES);
    for call in record.history.calls() {
        match (&call.operation, &call.outcome) {
            (Operation::Read { key }, Outcome::Ok(Answer::Value(Some(value)))) => {
                updates.check_cache_hit(key, value, call, &mut findings);
            }
            (Operation::Custom { name, .. }, Outcome::Ok(Answer::Custom(report)))
                if name == "inspect" =>
            {
                updates.inspected += 1;
                check_inspection(call, report, &mut findings);
            }
            _ => {}
        }
    }
    updates.into_verdict(findings)
}

/// Indexes the writes and deletes of a history, and counts the calls that were checked.
struct CacheUpdates<'a> {
    /// For each key and value, the writes that may have taken effect.
    writes: FxHashMap<(&'a Scalar, &'a Scalar), Vec<&'a Call>>,
    /// The acknowledged deletes of each key.
    deletes: FxHashMap<Scalar, Vec<&'a Call>>,
    assume: &'a Assumptions,
    hits: usize,
    inspected: usize,
}

impl<'a> CacheUpdates<'a> {
    fn new(record: &'a RunRecord) -> Self {
        let mut updates = Self {
            writes: FxHashMap::default(),
            deletes: FxHashMap::default(),
            assume: &record.assume,
            hits: 0,
            inspected: 0,
        };
        for call in record.history.calls().iter().filter(|call| !call.is_fail()) {
            match &call.operation {
                Operation::Write { key, value } => {
                    updates.writes.entry((key, value)).or_default().push(call);
                }
                Operation::Custom { name, value } if name == "delete" && call.is_ok() => {
                    // The number 5 and the string "5" are different keys.
                    if let Ok(key) = serde_json::from_value(value["key"].clone()) {
                        updates.deletes.entry(key).or_default().push(call);
                    }
                }
                _ => {}
            }
        }
        updates
    }

    /// Reports a read whose value was never written, had been deleted, or had expired.
    fn check_cache_hit(
        &mut self,
        key: &'a Scalar,
        value: &'a Scalar,
        read: &'a Call,
        findings: &mut RankedFindings,
    ) {
        self.hits += 1;
        let writes = self
            .writes
            .get(&(key, value))
            .map_or(&[][..], Vec::as_slice);
        let mut candidates = writes.iter();
        if !candidates.any(|write| write.invoked.index < tally::effect_deadline(read)) {
            findings.add("unwritten-value", || {
                let reason = "which no client had written";
                invalid_read_finding(
                    (key, value),
                    &[read],
                    reason,
                    Proof::unwritten(read, value, None),
                )
            });
            return;
        }
        // Deletion and expiry can only be proved for a value with a single, acknowledged write.
        // Another write, or an indeterminate one, may have restored the value at any time.
        let (&[write], Some(acknowledged)) = (writes, writes.first().and_then(|w| w.completed))
        else {
            return;
        };
        if !write.is_ok() {
            return;
        }
        let is_between = |delete: &&&Call| {
            delete.invoked.index > acknowledged.index
                && tally::effect_deadline(delete) < read.invoked.index
        };
        let deletes = self.deletes.get(key);
        if let Some(delete) = deletes.and_then(|deletes| deletes.iter().find(is_between)) {
            findings.add("deleted-value", || {
                let overwritten = Fact::new(FactKind::Overwritten, [*delete, write, read]);
                let proof = Proof::cycle(vec![
                    Fact::new(FactKind::RealTime, [write, delete]),
                    Fact::new(FactKind::RealTime, [delete, read]),
                    overwritten.about(key).values([value]),
                ]);
                let calls = [write, delete, read];
                invalid_read_finding((key, value), &calls, "which had been deleted", proof)
            });
        }
        // Compute the smallest age that the value can have had when it was read: the write took
        // effect no later than its acknowledgement, and the read no earlier than its invocation.
        let age = read.invoked.time.saturating_sub(acknowledged.time);
        if let Some(ttl) = self.assume.staleness_ms
            && is_expired(age, ttl, self.assume.clock_drift_ppm)
        {
            let reason = format!(
                "at least {age_ms} ms after it was written, although it expires after {ttl} ms",
                age_ms = age / 1_000_000,
            );
            findings.add("expired-value", || {
                let limits = (None, Some(ttl.into()));
                let age = age.div_ceil(1_000_000).into();
                let proof = Proof::beyond(read, Quantity::Age, age, limits);
                let proof = proof.map(|proof| proof.with([write]));
                invalid_read_finding((key, value), &[write, read], &reason, proof)
            });
        }
    }

    fn into_verdict(self, findings: RankedFindings) -> Verdict {
        let verdict = findings.into_verdict_or(NAME, || {
            if self.hits == 0 {
                let text = "no read found a value, so there is nothing to judge";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let hits = explain::pluralize(self.hits, "read");
            Verdict::valid(NAME, format!("{hits} found a valid value"))
        });
        verdict
            .figure("hits", self.hits)
            .figure("inspected", self.inspected)
    }
}

/// Whether a value of this age has outlived its time to live, even if the cache's clock runs slow
/// by `drift_ppm`.
fn is_expired(age: Nanos, ttl_ms: u64, drift_ppm: u32) -> bool {
    let millionths = u128::from(1_000_000_u32.saturating_sub(drift_ppm));
    u128::from(age) * millionths > u128::from(ttl_ms) * 1_000_000 * 1_000_000
}

fn invalid_read_finding<'a>(
    (key, value): (&'a Scalar, &Scalar),
    calls: &[&'a Call],
    reason: &str,
    proof: impl Into<Option<Proof>>,
) -> ProvenFinding<'a> {
    let read = calls
        .last()
        .map_or_else(String::new, |read| tally::describe_read(read));
    let sentence = format!("{read} and got {value}, {reason}");
    ProvenFinding::new(key, sentence, calls.iter().copied(), proof)
}

/// Checks the replica count, size and eviction order in a node's response to `inspect`.
fn check_inspection(call: &Call, report: &Json, findings: &mut RankedFindings) {
    let node = call.node.as_deref().unwrap_or("a node").to_owned();
    let number = |field: &str| report[field].as_u64();
    let mut add_finding =
        |name, sentence: String, reported: u64, (min, max): (Option<u64>, Option<u64>)| {
            findings.add(name, || {
                let limits = (min.map(i128::from), max.map(i128::from));
                let proof = Proof::beyond(call, Quantity::Reported, reported.into(), limits);
                ProvenFinding::new(None, sentence, [call], proof)
            });
        };
    if let (Some(owners), Some(replicas)) = (report["owners"].as_array(), number("replicas")) {
        let mut distinct: Vec<&Json> = owners.iter().collect();
        distinct.sort_by_cached_key(|owner| owner.to_string());
        distinct.dedup();
        let count = distinct.len() as u64;
        if count < replicas {
            let names: Vec<String> = distinct.iter().map(|owner| unquoted(owner)).collect();
            let key = match &call.operation {
                Operation::Custom { value, .. } if !value["key"].is_null() => {
                    unquoted(&value["key"])
                }
                other => other.to_string(),
            };
            let list = match names.is_empty() {
                true => String::new(),
                false => format!(": {}", names.join(", ")),
            };
            let sentence =
                format!("{key} has {count} of {replicas} replicas, according to {node}{list}");
            add_finding("too-few-replicas", sentence, count, (Some(replicas), None));
        }
    }
    if let (Some(bytes), Some(capacity)) = (number("bytes"), number("capacity"))
        && bytes > capacity
    {
        let sentence = format!("{node} stores {bytes} bytes, but its capacity is {capacity}");
        add_finding("over-capacity", sentence, bytes, (None, Some(capacity)));
    }
    if let (Some(used), Some(oldest)) = (number("evicted-used"), number("oldest-used"))
        && used > oldest
    {
        let sentence = format!(
            "{node} evicted an entry that was last used at tick {used}, and kept one that was \
             last used at tick {oldest}"
        );
        add_finding(
            "not-least-recently-used",
            sentence,
            used,
            (None, Some(oldest)),
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::checker::Checker;
    use crate::history::sequential_calls;

    const MS: u64 = 1_000_000;

    fn custom(name: &str, value: Json) -> Operation {
        let name = name.into();
        Operation::Custom { name, value }
    }

    fn read() -> (Operation, Answer) {
        let one = Answer::Value(Some(1.into()));
        (Operation::Read { key: "k".into() }, one)
    }

    fn write() -> (Operation, Answer) {
        let operation = Operation::Write {
            key: "k".into(),
            value: 1.into(),
        };
        (operation, Answer::Done)
    }

    fn delete() -> (Operation, Answer) {
        let operation = custom("delete", json!({ "key": "k" }));
        (operation, Answer::Custom(Json::Null))
    }

    fn inspected(report: Json) -> (Operation, Answer) {
        (
            custom("inspect", json!({ "key": "k" })),
            Answer::Custom(report),
        )
    }

    /// Runs the calls one after the other, 10 ms apart, and returns the names of the anomalies.
    fn anomaly_names(calls: Vec<(Operation, Answer)>, ttl_ms: u64) -> Vec<String> {
        let mut record = RunRecord::default();
        let answered = |(operation, answer)| (1, operation, Outcome::Ok(answer));
        record.history = sequential_calls(10 * MS, calls.into_iter().map(answered));
        record.assume.staleness_ms = Some(ttl_ms);
        let verdict = CacheChecker.check(&record, Budget::default());
        verdict
            .anomalies
            .into_iter()
            .map(|listed| listed.anomaly.name)
            .collect()
    }

    #[test]
    fn a_value_may_be_read_until_it_expires_or_was_deleted() {
        let none: [String; 0] = [];
        assert_eq!(anomaly_names(vec![write(), read()], 10), none);
        assert_eq!(anomaly_names(vec![write(), read()], 9), ["expired-value"]);
        assert_eq!(anomaly_names(vec![delete(), write(), read()], 50), none);
        assert_eq!(
            anomaly_names(vec![write(), delete(), read()], 50),
            ["deleted-value"]
        );
        assert_eq!(
            anomaly_names(vec![read(), write()], 50),
            ["unwritten-value"]
        );
    }

    #[test]
    fn node_reports_about_replicas_capacity_and_evictions_are_checked() {
        let right = json!({ "owners": ["n1", "n2"], "replicas": 2, "bytes": 9, "capacity": 9,
            "evicted-used": 3, "oldest-used": 4 });
        let with = |field: &str, value: Json| {
            let mut report = right.clone();
            report[field] = value;
            anomaly_names(vec![inspected(report)], 50)
        };
        assert_eq!(with("evicted-used", Json::Null).len(), 0);
        assert_eq!(with("owners", json!(["n1", "n1"])), ["too-few-replicas"]);
        assert_eq!(with("bytes", json!(10)), ["over-capacity"]);
        assert_eq!(with("evicted-used", json!(5)), ["not-least-recently-used"]);
    }
}
