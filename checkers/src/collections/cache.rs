//! `cache`: a cache returns only values that were written, not deleted and not expired. It stores
//! each key on as many nodes as configured, stays within its capacity, and evicts the least
//! recently used entry first.
//!
//! Reads are judged by the clients' history alone. A value has *expired* if it is read more than
//! `staleness_ms` after its write was acknowledged, even by a clock that is slow by
//! `clock_drift_ppm`. It is *deleted* if a delete was invoked after the write was acknowledged, and
//! itself acknowledged before the read was invoked. The rest is judged by what nodes report in
//! answer to the custom operation `inspect`; see the target `cache` for the fields.

use rustc_hash::FxHashMap;
use serde_json::Value as Json;
use tribunal_results::verdict::proof::{Fact, FactKind, Proof, Quantity};
use tribunal_results::{
    Answer, Assumptions, Call, Nanos, Operation, Outcome, RunRecord, Scalar, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::contradiction::ProvenFinding;
use crate::findings::explain;
use crate::findings::tally::{self, RankedFindings};

earlier_names!(collections::cache);

define_checker! {
    CacheChecker, "cache";
    about: "a cache returns nothing unwritten, deleted or expired, keeps its replicas and its \
        capacity, and evicts the least recently used entry (as its nodes report)",
    anomalies: &ANOMALIES,
    blind_to: "values that were written more than once, or by a write with an unknown outcome; cache \
        misses; wrong reports by nodes about owners, sizes and evictions",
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
    let mut account = CacheUpdates::new(record);
    let mut findings = RankedFindings::new(&ANOMALIES);
    for call in record.history.calls() {
        match (&call.operation, &call.outcome) {
            (Operation::Read { key }, Outcome::Ok(Answer::Value(Some(value)))) => {
                account.hit(key, value, call, &mut findings);
            }
            (Operation::Custom { name, .. }, Outcome::Ok(Answer::Custom(told)))
                if name == "inspect" =>
            {
                account.inspected += 1;
                inspect(call, told, &mut findings);
            }
            _ => {}
        }
    }
    account.verdict(findings)
}

/// The writes and deletes of clients, and how much was judged.
struct CacheUpdates<'a> {
    /// The writes of each value that may have taken effect.
    writes: FxHashMap<(&'a Scalar, &'a Scalar), Vec<&'a Call>>,
    /// The deletes of each key that were acknowledged.
    deletes: FxHashMap<Scalar, Vec<&'a Call>>,
    assume: &'a Assumptions,
    hits: usize,
    inspected: usize,
}

impl<'a> CacheUpdates<'a> {
    fn new(record: &'a RunRecord) -> Self {
        let mut account = Self {
            writes: FxHashMap::default(),
            deletes: FxHashMap::default(),
            assume: &record.assume,
            hits: 0,
            inspected: 0,
        };
        for call in record.history.calls().iter().filter(|call| !call.is_fail()) {
            match &call.operation {
                Operation::Write { key, value } => {
                    account.writes.entry((key, value)).or_default().push(call);
                }
                Operation::Custom { name, value } if name == "delete" && call.is_ok() => {
                    // The number 5 and the text "5" are two keys.
                    if let Ok(key) = serde_json::from_value(value["key"].clone()) {
                        account.deletes.entry(key).or_default().push(call);
                    }
                }
                _ => {}
            }
        }
        account
    }

    fn hit(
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
        let mut begun = writes.iter();
        if !begun.any(|write| write.invoked.index < tally::end(read)) {
            findings.add("unwritten-value", || {
                let why = "which no client had written";
                told(
                    (key, value),
                    &[read],
                    why,
                    Proof::unwritten(read, value, None),
                )
            });
            return;
        }
        let (&[write], Some(acknowledged)) = (writes, writes.first().and_then(|w| w.completed))
        else {
            return;
        };
        if !write.is_ok() {
            return;
        }
        let after = |delete: &&&Call| {
            delete.invoked.index > acknowledged.index && tally::end(delete) < read.invoked.index
        };
        let deletes = self.deletes.get(key);
        if let Some(delete) = deletes.and_then(|deletes| deletes.iter().find(after)) {
            findings.add("deleted-value", || {
                let overwritten = Fact::new(FactKind::Overwritten, [*delete, write, read]);
                let proof = Proof::cycle(vec![
                    Fact::new(FactKind::RealTime, [write, delete]),
                    Fact::new(FactKind::RealTime, [delete, read]),
                    overwritten.about(key).values([value]),
                ]);
                let calls = [write, delete, read];
                told((key, value), &calls, "which had been deleted", proof)
            });
        }
        let age = read.invoked.time.saturating_sub(acknowledged.time);
        if let Some(ttl) = self.assume.staleness_ms
            && is_over(age, ttl, self.assume.clock_drift_ppm)
        {
            let why = format!(
                "at least {} ms after it was written, although it expires after {ttl} ms",
                age / 1_000_000
            );
            findings.add("expired-value", || {
                let limits = (None, Some(ttl.into()));
                let age = age.div_ceil(1_000_000).into();
                let proof = Proof::beyond(read, Quantity::Age, age, limits);
                let proof = proof.map(|proof| proof.with([write]));
                told((key, value), &[write, read], &why, proof)
            });
        }
    }

    fn verdict(self, findings: RankedFindings) -> Verdict {
        let verdict = findings.verdict(NAME, || {
            if self.hits == 0 {
                let text = "no read found a value, so there is nothing to judge";
                return Verdict::unknown(NAME, "vacuous", text);
            }
            let hits = explain::count(self.hits, "read");
            Verdict::valid(NAME, format!("{hits} found a valid value"))
        });
        verdict
            .figure("hits", self.hits)
            .figure("inspected", self.inspected)
    }
}

/// Whether an age exceeds the time to live by every allowed clock, however slow.
fn is_over(age: Nanos, ttl_ms: u64, drift_ppm: u32) -> bool {
    let millionths = u128::from(1_000_000_u32.saturating_sub(drift_ppm));
    u128::from(age) * millionths > u128::from(ttl_ms) * 1_000_000 * 1_000_000
}

/// A node's name, or a key.
fn text(node: &Json) -> String {
    node.as_str()
        .map_or_else(|| node.to_string(), str::to_owned)
}

fn told<'a>(
    (key, value): (&'a Scalar, &Scalar),
    calls: &[&'a Call],
    why: &str,
    proof: impl Into<Option<Proof>>,
) -> ProvenFinding<'a> {
    let read = calls
        .last()
        .map_or_else(String::new, |read| tally::read(read));
    let sentence = format!("{read} and got {value}, {why}");
    ProvenFinding::new(key, sentence, calls.iter().copied(), proof)
}

/// Judges what a node reports about itself.
fn inspect(call: &Call, told: &Json, findings: &mut RankedFindings) {
    let node = call.node.as_deref().unwrap_or("a node").to_owned();
    let number = |field: &str| told[field].as_u64();
    let mut say =
        |name, sentence: String, shown: u64, (least, most): (Option<u64>, Option<u64>)| {
            findings.add(name, || {
                let limits = (least.map(i128::from), most.map(i128::from));
                let proof = Proof::beyond(call, Quantity::Reported, shown.into(), limits);
                ProvenFinding::new(None, sentence, [call], proof)
            });
        };
    if let (Some(owners), Some(replicas)) = (told["owners"].as_array(), number("replicas")) {
        let mut different: Vec<&Json> = owners.iter().collect();
        different.sort_by_cached_key(|owner| owner.to_string());
        different.dedup();
        let count = different.len() as u64;
        if count < replicas {
            let names: Vec<String> = different.iter().map(|owner| text(owner)).collect();
            let key = match &call.operation {
                Operation::Custom { value, .. } if !value["key"].is_null() => text(&value["key"]),
                other => other.to_string(),
            };
            let list = match names.is_empty() {
                true => String::new(),
                false => format!(": {}", names.join(", ")),
            };
            let sentence =
                format!("{key} has {count} of {replicas} replicas, according to {node}{list}");
            say("too-few-replicas", sentence, count, (Some(replicas), None));
        }
    }
    if let (Some(bytes), Some(capacity)) = (number("bytes"), number("capacity"))
        && bytes > capacity
    {
        let sentence = format!("{node} stores {bytes} bytes, but its capacity is {capacity}");
        say("over-capacity", sentence, bytes, (None, Some(capacity)));
    }
    if let (Some(used), Some(oldest)) = (number("evicted-used"), number("oldest-used"))
        && used > oldest
    {
        let sentence = format!(
            "{node} evicted an entry that was last used at tick {used}, and kept one that was \
             last used at tick {oldest}"
        );
        say(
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

    fn inspected(told: Json) -> (Operation, Answer) {
        (
            custom("inspect", json!({ "key": "k" })),
            Answer::Custom(told),
        )
    }

    /// The names of what is found if each of these is done at once, 10 ms after the one before.
    fn found(calls: Vec<(Operation, Answer)>, ttl_ms: u64) -> Vec<String> {
        let mut record = RunRecord::default();
        let answered = |(operation, answer)| (1, operation, Outcome::Ok(answer));
        record.history = sequential_calls(10 * MS, calls.into_iter().map(answered));
        record.assume.staleness_ms = Some(ttl_ms);
        let verdict = CacheChecker.check(&record, Budget::default());
        verdict.anomalies.into_iter().map(|a| a.name).collect()
    }

    #[test]
    fn a_value_may_be_read_until_it_expires_or_was_deleted() {
        let none: [String; 0] = [];
        assert_eq!(found(vec![write(), read()], 10), none);
        assert_eq!(found(vec![write(), read()], 9), ["expired-value"]);
        assert_eq!(found(vec![delete(), write(), read()], 50), none);
        assert_eq!(
            found(vec![write(), delete(), read()], 50),
            ["deleted-value"]
        );
        assert_eq!(found(vec![read(), write()], 50), ["unwritten-value"]);
    }

    #[test]
    fn nodes_are_taken_at_their_word_about_replicas_room_and_evictions() {
        let right = json!({ "owners": ["n1", "n2"], "replicas": 2, "bytes": 9, "capacity": 9,
            "evicted-used": 3, "oldest-used": 4 });
        let with = |field: &str, value: Json| {
            let mut told = right.clone();
            told[field] = value;
            found(vec![inspected(told)], 50)
        };
        assert_eq!(with("evicted-used", Json::Null).len(), 0);
        assert_eq!(with("owners", json!(["n1", "n1"])), ["too-few-replicas"]);
        assert_eq!(with("bytes", json!(10)), ["over-capacity"]);
        assert_eq!(with("evicted-used", json!(5)), ["not-least-recently-used"]);
    }
}
