//! The services that nodes may use. On the network, they behave like nodes.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use tokio::time::Instant;

use crate::node::wire::{ErrorCode, WireError};
use crate::target::SplitMix64;

pub(super) const NAMES: [&str; 4] = ["lin-kv", "seq-kv", "lww-kv", "lin-tso"];

pub(super) trait Service: Send {
    /// Executes a request of `src`, and returns the fields of the reply besides its type.
    fn perform(&mut self, src: &str, request: &ServiceRequest<'_>) -> Result<String, WireError>;

    /// Returns the reply to a message from `src`; `None` if the message is itself a reply.
    fn answer(&mut self, src: &str, body: &RawValue) -> Option<String> {
        let request: ServiceRequest<'_> = match serde_json::from_str(body.get()) {
            Ok(request) => request,
            Err(e) => {
                let error = WireError::malformed(e.to_string());
                return Some(encode_reply("", None, Err(error)));
            }
        };
        // Never answer a reply: two services could otherwise answer each other forever.
        if request.in_reply_to.is_some() {
            return None;
        }
        let result = self.perform(src, &request);
        Some(encode_reply(&request.kind, request.msg_id, result))
    }

    fn tick(&mut self) {}
}

pub(super) fn create_service(name: &str, seed: u64) -> Option<Box<dyn Service>> {
    Some(match name {
        // A sequentially consistent store without lag is linearizable.
        "lin-kv" => Box::new(KvService(SequentialStore::new(seed, 0))),
        "seq-kv" => Box::new(KvService(SequentialStore::new(seed, LAG_MAX))),
        "lww-kv" => Box::new(KvService(LwwStore::new(seed))),
        "lin-tso" => Box::new(TimestampOracle::default()),
        _ => return None,
    })
}

/// `lin-tso`: a timestamp oracle, whose numbers increase and are never repeated.
#[derive(Debug, Default)]
pub(super) struct TimestampOracle {
    next: u64,
}

impl Service for TimestampOracle {
    fn perform(&mut self, _: &str, request: &ServiceRequest<'_>) -> Result<String, WireError> {
        if request.kind != "ts" {
            return Err(WireError::not_supported(&request.kind));
        }
        let ts = self.next;
        self.next += 1;
        Ok(format!(",\"ts\":{ts}"))
    }
}

pub(super) struct KvService<S>(pub(super) S);

#[derive(Deserialize)]
pub(super) struct ServiceRequest<'a> {
    #[serde(rename = "type", default)]
    kind: String,
    #[serde(borrow, default)]
    msg_id: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "deserialize_present")]
    key: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "deserialize_present")]
    value: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "deserialize_present")]
    from: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "deserialize_present")]
    to: Option<&'a RawValue>,
    #[serde(default)]
    create_if_not_exists: bool,
    in_reply_to: Option<serde::de::IgnoredAny>,
}

/// Deserializes a present field as `Some`, even if it is `null`.
fn deserialize_present<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

/// Returns a required field, which may be `null`.
fn require_field<'a>(name: &str, field: Option<&'a RawValue>) -> Result<&'a RawValue, WireError> {
    field.ok_or_else(|| WireError::malformed(format!("this request needs a field {name:?}")))
}

impl<S: KvStore> Service for KvService<S> {
    fn perform(&mut self, src: &str, request: &ServiceRequest<'_>) -> Result<String, WireError> {
        let key = || {
            require_field("key", request.key).map(|key| RawJsonValue::new(key).to_canonical_json())
        };
        match request.kind.as_str() {
            "read" => {
                let key = key()?;
                let absent = || {
                    WireError::new(
                        ErrorCode::KeyDoesNotExist,
                        format!("key {key} does not exist"),
                    )
                };
                let value = self.0.read(src, &key).ok_or_else(absent)?;
                Ok(format!(",\"value\":{}", value.text()))
            }
            "write" => {
                let value = RawJsonValue::new(require_field("value", request.value)?);
                let mut change = |_: Option<&RawJsonValue>| Ok(value.clone());
                self.0.update(src, key()?, &mut change)?;
                Ok(String::new())
            }
            "cas" => {
                let from = RawJsonValue::new(require_field("from", request.from)?);
                let to = RawJsonValue::new(require_field("to", request.to)?);
                let creates = request.create_if_not_exists;
                let mut change = |current: Option<&RawJsonValue>| match current {
                    None if creates => Ok(to.clone()),
                    None => Err(WireError::new(ErrorCode::KeyDoesNotExist, "no such key")),
                    Some(current) if *current == from => Ok(to.clone()),
                    Some(current) => Err(WireError::precondition(format!(
                        "expected {}, but the current value is {}",
                        from.text(),
                        current.text()
                    ))),
                };
                self.0.update(src, key()?, &mut change)?;
                Ok(String::new())
            }
            other => Err(WireError::not_supported(other)),
        }
    }

    fn tick(&mut self) {
        self.0.tick();
    }
}

fn encode_reply(
    kind: &str,
    msg_id: Option<&RawValue>,
    result: Result<String, WireError>,
) -> String {
    let reply_to = msg_id.map_or(String::new(), |id| format!(",\"in_reply_to\":{id}"));
    match result {
        Ok(fields) => format!("{{\"type\":\"{kind}_ok\"{reply_to}{fields}}}"),
        Err(error) => format!(
            "{{\"type\":\"error\"{reply_to},\"code\":{},\"text\":{}}}",
            error.code.number(),
            json!(error.text)
        ),
    }
}

/// Computes the new value of a key from the current one.
type KvChange<'a> = &'a mut dyn FnMut(Option<&RawJsonValue>) -> Result<RawJsonValue, WireError>;

/// A store for keys and values. Keys are in canonical form.
pub(super) trait KvStore: Send {
    fn read(&mut self, src: &str, key: &str) -> Option<RawJsonValue>;

    /// Replaces the value of a key by what `change` returns, unless that fails.
    fn update(&mut self, src: &str, key: String, change: KvChange<'_>) -> Result<(), WireError>;

    fn tick(&mut self) {}
}

/// The maximum number of digits for which JSON numbers are compared by value. Longer numbers are
/// compared as text, since parsing could round them.
const DIGITS_MAX: usize = 18;

/// A JSON value that keeps its original text, but is compared by value.
#[derive(Clone, Debug)]
pub(super) struct RawJsonValue(Box<str>);

impl RawJsonValue {
    pub(super) fn new(raw: &RawValue) -> Self {
        Self(raw.get().into())
    }

    pub(super) fn text(&self) -> &str {
        &self.0
    }

    /// The value in a canonical notation, so that it can serve as a key.
    pub(super) fn to_canonical_json(&self) -> String {
        match serde_json::from_str::<Json>(&self.0) {
            // Keep the original text if it has a number of more than `DIGITS_MAX` digits, which
            // parsing could round.
            Ok(json) if !has_long_number(&self.0) => json.to_string(),
            _ => self.0.to_string(),
        }
    }
}

impl PartialEq for RawJsonValue {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 || self.to_canonical_json() == other.to_canonical_json()
    }
}

fn has_long_number(text: &str) -> bool {
    let mut run = 0;
    text.bytes().any(|byte| {
        run = if byte.is_ascii_digit() { run + 1 } else { 0 };
        run > DIGITS_MAX
    })
}

/// The maximum number of changes by which a client of `seq-kv` may lag.
const LAG_MAX: u64 = 32;
/// The maximum time for which a change to `seq-kv` may remain invisible to a client.
const LAG_DURATION: Duration = Duration::from_millis(500);

/// `seq-kv`: a sequentially consistent store, no stronger (L. Lamport, "How to Make a
/// Multiprocessor Computer That Correctly Executes Multiprocess Programs", IEEE ToC C-28, 1979).
///
/// All changes are totally ordered, and each client has a position in that order. A read moves the
/// client to a random position between its current one and the end; a change moves it to the end.
/// So all clients see the changes in the same order, consistent with their own operations, but a
/// client may lag behind others. The lag is bounded, as in any replicated store, so nodes that add
/// up what they read here eventually agree.
#[derive(Debug)]
pub(super) struct SequentialStore {
    /// The values of each key, the oldest first, with the number of the change that wrote each.
    versions: HashMap<String, Vec<(u64, RawJsonValue)>>,
    changes: u64,
    /// The times of the last `lag_max` changes, which a client may not have seen yet.
    change_times: VecDeque<Instant>,
    /// The position of each client: the number of changes that it sees.
    positions: HashMap<String, u64>,
    rng: SplitMix64,
    /// The maximum number of changes by which a client may lag.
    lag_max: u64,
}

impl SequentialStore {
    pub(super) fn new(seed: u64, lag_max: u64) -> Self {
        Self {
            lag_max,
            versions: HashMap::new(),
            changes: 0,
            change_times: VecDeque::new(),
            positions: HashMap::new(),
            rng: SplitMix64(seed),
        }
    }
}

impl KvStore for SequentialStore {
    fn read(&mut self, src: &str, key: &str) -> Option<RawJsonValue> {
        // Only recent changes may be hidden, and a position never moves backwards.
        let recent = self.change_times.iter().rev();
        let recent = recent
            .take_while(|time| time.elapsed() < LAG_DURATION)
            .count();
        let oldest = self.changes - recent as u64;
        let previous = self.positions.get(src).copied().unwrap_or(0).max(oldest);
        let lag = self.changes - previous;
        let position = previous + self.rng.next_below(lag as usize + 1) as u64;
        self.positions.insert(src.to_owned(), position);
        // Return the newest version that was written at or before this position.
        let versions = self.versions.get(key)?.iter().rev();
        let mut visible = versions.skip_while(|(since, _)| *since > position);
        visible.next().map(|(_, value)| value.clone())
    }

    fn update(&mut self, src: &str, key: String, change: KvChange<'_>) -> Result<(), WireError> {
        // Even a rejected update reveals the latest value, so every update advances the client's
        // position to the latest change.
        self.positions.insert(src.to_owned(), self.changes);
        let versions = self.versions.entry(key).or_default();
        let value = change(versions.last().map(|(_, value)| value))?;
        self.changes += 1;
        self.change_times.push_back(Instant::now());
        if self.change_times.len() as u64 > self.lag_max {
            self.change_times.pop_front();
        }
        self.positions.insert(src.to_owned(), self.changes);
        versions.push((self.changes, value));
        // No client's position is before `oldest`. Of the versions written up to that position,
        // only the newest can still be read.
        let oldest = self.changes.saturating_sub(self.lag_max);
        let seen = versions.iter().rposition(|(since, _)| *since <= oldest);
        versions.drain(..seen.unwrap_or(0));
        Ok(())
    }
}

const REPLICAS: usize = 5;

/// When a value was written: the time of the Lamport clock, and the replica.
type LwwTimestamp = (u64, usize);

#[derive(Debug, Default)]
struct LwwReplica {
    clock: u64,
    entries: HashMap<String, (LwwTimestamp, RawJsonValue)>,
}

/// `lww-kv`: replicas in which the last write wins, synchronized in the background.
///
/// A random replica serves each request, so a client may not see its own write. Replicas
/// periodically push their state to each other, and order writes by Lamport clock, then by replica.
#[derive(Debug)]
pub(super) struct LwwStore {
    replicas: Vec<LwwReplica>,
    rng: SplitMix64,
}

impl LwwStore {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            replicas: (0..REPLICAS).map(|_| LwwReplica::default()).collect(),
            rng: SplitMix64(seed),
        }
    }

    fn replicate_entries(&mut self, from: usize, to: usize) {
        let Some(LwwReplica { clock, entries }) = self.replicas.get(from) else {
            return;
        };
        let (clock, entries) = (*clock, entries.clone());
        let Some(receiver) = self.replicas.get_mut(to) else {
            return;
        };
        // Advancing the clock makes the receiver's later writes win over those that it has seen.
        receiver.clock = receiver.clock.max(clock);
        for (key, (timestamp, value)) in entries {
            if receiver
                .entries
                .get(&key)
                .is_none_or(|(own, _)| *own < timestamp)
            {
                receiver.entries.insert(key, (timestamp, value));
            }
        }
    }
}

impl KvStore for LwwStore {
    fn read(&mut self, _: &str, key: &str) -> Option<RawJsonValue> {
        let index = self.rng.next_below(REPLICAS);
        let entries = &self.replicas.get(index)?.entries;
        entries.get(key).map(|(_, value)| value.clone())
    }

    fn update(&mut self, _: &str, key: String, change: KvChange<'_>) -> Result<(), WireError> {
        let index = self.rng.next_below(REPLICAS);
        let Some(replica) = self.replicas.get_mut(index) else {
            return Err(WireError::unavailable("no such replica"));
        };
        let value = change(replica.entries.get(&key).map(|(_, value)| value))?;
        replica.clock += 1;
        let timestamp = (replica.clock, index);
        replica.entries.insert(key, (timestamp, value));
        Ok(())
    }

    fn tick(&mut self) {
        let from = self.rng.next_below(REPLICAS);
        // A random replica other than `from`.
        let to = (from + 1 + self.rng.next_below(REPLICAS - 1)) % REPLICAS;
        self.replicate_entries(from, to);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value as Json;
    use serde_json::value::RawValue;

    use super::*;

    fn call(kv: &mut KvService<SequentialStore>, body: &str) -> Json {
        let raw: Box<RawValue> = serde_json::from_str(body).unwrap();
        serde_json::from_str(&kv.answer("n1", &raw).unwrap()).unwrap()
    }

    #[test]
    fn it_reads_writes_swaps_and_creates_as_documented() {
        let kv = &mut KvService(SequentialStore::new(0, 0));
        for row in r#"
            {"type":"read","key":1,"msg_id":1} → error 20
            {"type":"cas","key":1,"from":1,"to":2,"msg_id":1} → error 20
            {"type":"cas","key":1,"from":1,"to":2,"create_if_not_exists":true,"msg_id":1} → cas_ok
            {"type":"cas","key":1,"from":1,"to":3,"msg_id":1} → error 22
            {"type":"cas","key":1,"from":2,"to":null,"msg_id":1} → cas_ok
            {"type":"cas","key":1,"from":null,"to":[9],"msg_id":1} → cas_ok
            {"type":"write","key":1,"msg_id":1} → error 12
            {"type":"explode","msg_id":1} → error 10"#
            .trim()
            .lines()
        {
            let (request, expected) = row.split_once(" → ").unwrap();
            let answer = call(kv, request);
            let code = answer["code"].as_u64().map(|code| format!(" {code}"));
            let kind = answer["type"].as_str().unwrap().to_owned();
            assert_eq!(kind + &code.unwrap_or_default(), expected, "{request}");
            assert_eq!(answer["in_reply_to"], 1, "{request}");
        }
        let read = call(kv, r#"{"type":"read","key":1,"msg_id":"x"}"#);
        assert_eq!(
            read.to_string(),
            r#"{"in_reply_to":"x","type":"read_ok","value":[9]}"#
        );
    }

    #[test]
    fn numbers_of_any_size_come_back_as_they_were_written() {
        let kv = &mut KvService(SequentialStore::new(0, 0));
        let big = "123456789012345678901234567890";
        call(
            kv,
            &format!(r#"{{"type":"write","key":"k","value":{big}}}"#),
        );
        let raw: Box<RawValue> = serde_json::from_str(r#"{"type":"read","key":"k"}"#).unwrap();
        assert!(kv.answer("n1", &raw).unwrap().contains(big));
    }

    #[test]
    fn an_answer_is_not_answered() {
        let kv = &mut KvService(SequentialStore::new(0, 0));
        let raw: Box<RawValue> = serde_json::from_str(r#"{"type":"x","in_reply_to":3}"#).unwrap();
        assert_eq!(kv.answer("n1", &raw), None);
    }

    fn value(text: &str) -> RawJsonValue {
        RawJsonValue(text.into())
    }

    #[test]
    fn values_are_equal_by_what_they_mean_and_long_numbers_exactly() {
        assert_eq!(value(r#"{"a":1,"b":[2]}"#), value(r#"{"b": [2], "a": 1}"#));
        assert_ne!(value("1"), value("\"1\""));
        assert_ne!(
            value("9007199254740993000001"),
            value("9007199254740993000002")
        );
        assert_ne!(value("9007199254740993"), value("9007199254740992"));
    }

    fn write(store: &mut SequentialStore, src: &str, key: &str, n: u64) {
        let mut change = |_: Option<&RawJsonValue>| Ok(value(&n.to_string()));
        store.update(src, key.to_owned(), &mut change).unwrap();
    }

    fn read(store: &mut SequentialStore, src: &str, key: &str) -> u64 {
        let read = store.read(src, key);
        read.map_or(0, |value| value.text().parse().unwrap())
    }

    /// Maelstrom's own store wraps around after 32 changes, so that readers go back in time.
    #[test]
    fn reads_are_monotonic_and_sometimes_stale() {
        for seed in 0..20 {
            let mut store = SequentialStore::new(seed, LAG_MAX);
            let (mut last, mut behind) = (HashMap::new(), 0);
            for n in 1..=2_000 {
                write(&mut store, "w", if n % 2 == 0 { "x" } else { "y" }, n);
                let src = ["a", "b", "c"][n as usize % 3];
                let (x, y) = (read(&mut store, src, "x"), read(&mut store, src, "y"));
                let now = x.max(y);
                let before = last.insert(src, now).unwrap_or(0);
                assert!(before <= now, "{src} saw {before}, and then {now}");
                assert!(n - now <= LAG_MAX + 1, "{n} {now}");
                behind += u64::from(now < n);
            }
            assert!(
                behind > 0,
                "no read was ever stale, so the store is linearizable"
            );
        }
    }

    #[test]
    fn a_reader_catches_up_once_writes_stop() {
        for seed in 0..50 {
            let mut store = SequentialStore::new(seed, LAG_MAX);
            (1..=40).for_each(|n| write(&mut store, "w", "x", n));
            store
                .change_times
                .iter_mut()
                .for_each(|time| *time -= LAG_DURATION);
            assert_eq!(read(&mut store, "a", "x"), 40);
        }
    }

    #[test]
    fn a_writer_reads_its_writes_and_invisible_versions_are_pruned() {
        let mut store = SequentialStore::new(1, LAG_MAX);
        for n in 1..=500 {
            write(&mut store, "w", "x", n);
            assert_eq!(read(&mut store, "w", "x"), n);
        }
        assert!(store.versions["x"].len() <= LAG_MAX as usize + 1);
        write(&mut store, "w", "rare", 7);
        for n in 1..=100 {
            write(&mut store, "w", "x", n);
        }
        assert_eq!(read(&mut store, "new", "rare"), 7);
    }

    #[test]
    fn a_rejected_update_moves_the_client_to_the_latest_state() {
        let mut store = SequentialStore::new(1, LAG_MAX);
        for n in 1..=10 {
            write(&mut store, "w", "x", n);
        }
        let mut refuse = |_: Option<&RawJsonValue>| Err(WireError::precondition("no"));
        assert!(store.update("a", "x".into(), &mut refuse).is_err());
        assert_eq!(read(&mut store, "a", "x"), 10);
    }

    #[test]
    fn replicas_differ_at_first_and_agree_on_one_of_the_writes_without_being_asked() {
        let mut store = LwwStore::new(3);
        for n in 1..=4 {
            let mut change = |_: Option<&RawJsonValue>| Ok(value(&n.to_string()));
            store.update("a", "x".into(), &mut change).unwrap();
        }
        let mut seen = || {
            let reads = (0..60).map(|_| store.read("a", "x").map(|v| v.text().to_owned()));
            reads.collect::<std::collections::BTreeSet<_>>()
        };
        assert!(seen().len() > 1);
        (0..200).for_each(|_| store.tick());
        let mut seen = (0..60).map(|_| store.read("a", "x").map(|v| v.text().to_owned()));
        let first = seen.next().unwrap();
        assert!(first.is_some() && seen.all(|read| read == first));
    }
}
