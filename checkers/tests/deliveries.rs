//! Feeds with opaque ids, and feeds and queues that lag during faults and stalls.

use serde_json::{Value as Json, json};
use tribunal_checkers::{Budget, find, verify};
use tribunal_results::history::journal;
use tribunal_results::{RunRecord, Validity};

use crate::random::Lcg;

/// A history in which each event takes a millisecond.
#[derive(Default)]
struct HistoryScript {
    lines: Vec<String>,
    ms: u64,
}

impl HistoryScript {
    fn push(&mut self, mut event: Json) {
        self.ms += 1;
        event["index"] = self.lines.len().into();
        event["time"] = (self.ms * 1_000_000).into();
        self.lines.push(event.to_string());
    }

    fn invoke(&mut self, process: u64, name: &str, mut value: Json) {
        value["feed"] = "feed".into();
        self.push(json!({ "process": process, "type": "invoke", "f": "custom", "value": { "name": name, "value": value } }));
    }

    fn complete(&mut self, process: u64, value: &Json) {
        self.push(json!({ "process": process, "type": "ok", "f": "custom", "value": value }));
    }

    fn put(&mut self, value: u64, position: Option<u64>) {
        self.invoke(9, "put", json!({ "key": "k", "value": value }));
        self.complete(9, &json!(position));
    }

    fn subscribe(&mut self, subscriber: u64, options: &Json) {
        let mut value = json!({ "subscriber": subscriber, "delivery": "exactly-once", "order": "global", "catch_up_ms": 1000 });
        for (name, option) in options.as_object().unwrap() {
            value[name] = option.clone();
        }
        self.invoke(subscriber, "subscribe", value);
        self.complete(subscriber, &Json::Null);
    }

    fn receive(&mut self, subscriber: u64, notices: &Json) {
        self.invoke(subscriber, "receive", json!({ "subscriber": subscriber }));
        self.complete(subscriber, notices);
    }

    fn fault(&mut self, name: &str, during: impl FnOnce(&mut Self)) {
        let id = self.ms;
        let event = |phase: &str| json!({ "process": "nemesis", "type": "info", "f": name, "value": { "id": id, "phase": phase, "links": [["clients", "n1"]] } });
        self.push(event("injected"));
        during(self);
        self.push(event("healed"));
    }

    fn stall(&mut self, ms: u64) {
        self.ms += ms;
        self.push(json!({ "process": "nemesis", "type": "info", "f": "machine", "value": { "what": "processor", "lasted": ms * 1_000_000 } }));
    }

    fn node(&mut self, state: &str) {
        self.push(json!({ "process": "nemesis", "node": "n1", "type": "info", "f": "node", "value": { "state": state } }));
    }

    fn queue(&mut self, name: &str, outcome: &str, value: Option<u64>) {
        let process = self.ms;
        for (kind, value) in [
            ("invoke", value.filter(|_| name == "enqueue")),
            (outcome, value),
        ] {
            self.push(
                json!({ "process": process, "type": kind, "f": name, "key": "q", "value": value }),
            );
        }
    }

    /// The verifier must confirm every anomaly.
    fn judge(&self, checker: &str) -> Validity {
        let header = json!({ "format": "tribunal-history", "version": 2, "nodes": ["n1"] });
        let text = format!("{header}\n{}\n", self.lines.join("\n"));
        let mut record = RunRecord::from(journal::read(text.as_bytes()).unwrap().history);
        record.is_run = true;
        let verdict = find(checker).unwrap().check(&record, Budget::default());
        for proof in verify::confirmed_proofs(&record, &verdict) {
            assert!(proof.is_ok(), "{proof:?} {:?}\n{text}", verdict.anomalies);
        }
        verdict.validity
    }
}

/// Writes the values 1 to 6 in concurrent groups.
fn write_concurrently(script: &mut HistoryScript, keys: &[u64], rng: &mut Lcg) {
    for group in [1, 2, 3, 4, 5, 6].chunks(1 + rng.below(3) as usize) {
        for value in group.iter().rev() {
            script.invoke(
                10 + value,
                "put",
                json!({ "key": keys[*value as usize].to_string(), "value": value }),
            );
        }
        group
            .iter()
            .for_each(|value| script.complete(10 + value, &Json::Null));
    }
}

#[test]
#[ignore = "slow"]
fn a_session_passes_exactly_if_it_receives_the_feed() {
    for seed in 0..3_000 {
        let (rng, mut script) = (&mut Lcg::new(seed), HistoryScript::default());
        let (is_exact, is_per_key, style) = (rng.percent(50), rng.percent(50), rng.below(3));
        let delivery = if is_exact {
            "exactly-once"
        } else {
            "at-least-once"
        };
        let mut options =
            json!({ "delivery": delivery, "order": if is_per_key { "per-key" } else { "global" } });
        (0..2).for_each(|subscriber| script.subscribe(subscriber, &options));
        let keys: Vec<_> = (0..7).map(|_| rng.below(2)).collect();
        write_concurrently(&mut script, &keys, rng);
        let id = |value: u64| match style {
            0 => Some(format!("17-{value}")),
            1 => Some(format!("{value:03}")),
            _ => value.is_multiple_of(3).then(|| value.to_string()),
        };
        let event = |value| json!({ "event_id": id(value), "position": id(value).filter(|_| style == 2), "value": value });
        let mut received: Vec<u64> = (1..=6).collect();
        script.receive(0, &received.iter().copied().map(event).collect());
        for _ in 0..rng.below(3) {
            let at = rng.below(received.len() as u64 - 1) as usize;
            match rng.below(3) {
                0 => received.swap(at, at + 1),
                1 => received.insert(at, 1 + rng.below(6)),
                _ => drop(received.remove(at)),
            }
        }
        let mut since_id = Vec::new();
        for value in &received {
            script.receive(1, &json!([event(*value)]));
            since_id.push(event(*value));
            if let Some(id) = id(*value) {
                options["last_event_id"] = id.into();
                since_id.clear();
            }
            if options.get("last_event_id").is_some() && rng.percent(30) {
                script.subscribe(1, &options);
                script.receive(1, &json!(since_id));
            }
        }
        let mut seen = [false; 7];
        received.retain(|value| !std::mem::replace(&mut seen[*value as usize], true) || is_exact);
        let is_right = (0..2).all(|key| {
            let is_in_lane = |value: &u64| !is_per_key || keys[*value as usize] == key;
            received
                .iter()
                .copied()
                .filter(is_in_lane)
                .eq((1..=6).filter(is_in_lane))
        });
        for _ in 0..3 {
            script.ms += 1000;
            script.receive(1, &json!([]));
        }
        let expected = if is_right {
            Validity::Valid
        } else {
            Validity::Invalid
        };
        assert_eq!(
            script.judge("watch"),
            expected,
            "{}",
            script.lines.join("\n")
        );
    }
}

#[test]
fn a_delete_between_two_puts_must_arrive() {
    let put = |value: u64| json!({ "event_id": "a", "value": value });
    let delete = json!({ "event_id": null, "key": "k", "deleted": true });
    for (notices, expected) in [
        (json!([put(1), delete, put(2)]), Validity::Valid),
        (json!([put(1), put(2), delete]), Validity::Invalid),
        (json!([put(1), delete, put(2), put(3)]), Validity::Invalid),
    ] {
        let mut script = HistoryScript::default();
        script.subscribe(0, &json!({}));
        script.put(1, None);
        script.invoke(9, "delete", json!({ "key": "k" }));
        script.complete(9, &Json::Null);
        script.put(2, None);
        script.receive(0, &notices);
        assert_eq!(script.judge("watch"), expected, "{notices}");
    }
}

fn event_with_id(id: u64, value: u64) -> Json {
    json!({ "position": id, "event_id": id.to_string(), "value": value })
}

#[test]
fn ids_must_grow_if_puts_return_them() {
    for is_returned in [true, false] {
        let mut script = HistoryScript::default();
        script.subscribe(0, &json!({}));
        for value in 1..=2 {
            script.put(value, is_returned.then_some(7));
            script.receive(0, &json!([event_with_id(7, value)]));
        }
        assert_eq!(script.judge("watch") == Validity::Invalid, is_returned);
    }
}

#[test]
fn an_early_ping_id_is_a_violation_only_if_an_event_is_lost() {
    for (resumes, expected) in [(true, Validity::Invalid), (false, Validity::Valid)] {
        let mut script = HistoryScript::default();
        script.subscribe(0, &json!({}));
        (1..=3).for_each(|value| script.put(value, Some(value)));
        script.receive(0, &json!([event_with_id(1, 1), { "event_id": "2" }]));
        if resumes {
            script.receive(0, &json!(["closed"]));
            script.subscribe(0, &json!({ "after": 2, "last_event_id": "2" }));
        } else {
            script.receive(0, &json!([event_with_id(2, 2)]));
        }
        script.receive(0, &json!([event_with_id(3, 3)]));
        script.subscribe(0, &json!({ "after": 3, "last_event_id": "3" }));
        script.put(4, Some(4));
        script.receive(0, &json!([event_with_id(4, 4)]));
        assert_eq!(script.judge("watch"), expected);
    }
}

fn numbered(value: u64) -> Json {
    json!([{ "position": value, "value": value }])
}

#[test]
#[ignore = "slow"]
fn silence_is_a_violation_exactly_if_it_lasts_without_faults_and_stalls() {
    for seed in 0..1_000 {
        let (rng, mut script) = (&mut Lcg::new(seed), HistoryScript::default());
        script.subscribe(0, &json!({}));
        (1..=2).for_each(|value| script.put(value, rng.percent(50).then_some(value)));
        script.receive(0, &numbered(1));
        script.receive(0, &json!([]));
        let (mut silence, mut is_severed, mut expected) = (0, false, Validity::Valid);
        for _ in 0..10 {
            match rng.below(10) {
                0 | 1 => {
                    let name = ["kill", "reset", "half-open"][rng.below(3) as usize];
                    script.fault(name, |script| script.ms += 2000);
                    (silence, is_severed) = (0, is_severed || name == "half-open");
                }
                2 => script.stall(2000),
                3 => script.receive(0, &json!([{ "progress": 1 }])),
                4 => {
                    script.receive(0, &json!(["closed"]));
                    script.subscribe(0, &json!({ "after": 1 }));
                    is_severed = false;
                }
                _ => {
                    script.ms += 400;
                    silence += if is_severed { 0 } else { 400 };
                }
            }
            script.receive(0, &json!([]));
            if silence > 1000 {
                expected = Validity::Invalid;
            }
        }
        assert_ne!(script.judge("watch"), Validity::Valid, "seed {seed}");
        script.fault("kill", |script| script.ms += 1000);
        script.receive(0, &numbered(2));
        assert_eq!(script.judge("watch"), expected, "seed {seed}");
    }
}

#[test]
fn an_undelivered_write_needs_a_cause_and_a_later_delivery() {
    for (has_fault, last, expected) in [
        (true, 5, Validity::Valid),
        (false, 5, Validity::Unknown),
        (true, 4, Validity::Unknown),
    ] {
        let mut script = HistoryScript::default();
        script.subscribe(0, &json!({ "after": 0 }));
        for value in 1..=last {
            script.put(value, Some(value));
            if value != 4 {
                script.receive(0, &numbered(value));
                continue;
            }
            if has_fault {
                script.fault("kill", |_| {});
            }
            script.receive(0, &json!(["compacted"]));
            script.subscribe(0, &json!({}));
        }
        assert_eq!(script.judge("watch"), expected);
    }
}

#[test]
fn an_element_is_lost_only_if_the_queue_stays_empty_without_faults() {
    for (steps, expected) in [
        ("empty", Validity::Invalid),
        ("lag fail empty empty", Validity::Invalid),
        ("lag", Validity::Unknown),
        ("lag fail", Validity::Unknown),
        ("empty fail", Validity::Unknown),
        ("empty repeat", Validity::Unknown),
        ("starting empty ready", Validity::Unknown),
        ("empty stall empty", Validity::Unknown),
        ("info killed starting ready empty", Validity::Valid),
        ("killed info starting ready empty", Validity::Unknown),
        ("empty info wait empty", Validity::Unknown),
    ] {
        let mut script = HistoryScript::default();
        (1..=2).for_each(|value| script.queue("enqueue", "ok", Some(value)));
        script.queue("dequeue", "ok", Some(1));
        for step in steps.split(' ') {
            match step {
                "empty" => script.queue("dequeue", "ok", None),
                "repeat" => script.queue("dequeue", "ok", Some(1)),
                "lag" => script.fault("delay", |script| script.queue("dequeue", "ok", None)),
                "fail" | "info" => script.queue("dequeue", step, None),
                "stall" => script.stall(2000),
                "wait" => script.ms += 2000,
                state => script.node(state),
            }
        }
        assert_eq!(script.judge("at-least-once"), expected, "{steps}");
    }
}
