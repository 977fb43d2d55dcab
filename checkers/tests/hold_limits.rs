//! The ends of holds, against a plain model that follows each client through time.

use serde_json::{Value as Json, json};
use tribunal_checkers::Budget;
use tribunal_results::{EventBody, History, HistoryEvent, RunRecord};

use crate::random::Lcg;

/// One hold. Each call takes one tick, and each event has a tick of its own.
struct Hold {
    node: usize,
    granted: u64,
    /// The invocation of the last successful call.
    confirmed: u64,
    release: Option<(u64, &'static str)>,
}

#[derive(Default)]
struct World {
    events: Vec<Json>,
    holds: Vec<Hold>,
    /// The time and the node of each kill, and the invocation of the node's last successful call.
    kills: Vec<(u64, usize, u64)>,
    served: [u64; 2],
}

impl World {
    fn push(&mut self, mut event: Json) -> u64 {
        let time = self.events.len() as u64;
        (event["index"], event["time"]) = (time.into(), time.into());
        self.events.push(event);
        time
    }

    fn note(&mut self, name: &str, node: usize, value: Json) -> u64 {
        let kind = if value["phase"] == "inject" {
            "invoke"
        } else {
            "info"
        };
        self.push(json!({ "process": "nemesis", "type": kind, "f": name, "node": format!("n{node}"), "value": value }))
    }

    fn call(
        &mut self,
        (process, node): (usize, usize),
        (name, value): (&str, Json),
        ending: &str,
    ) -> u64 {
        let mut event = json!({ "process": process, "node": format!("n{node}"), "type": "invoke", "f": name, "key": "a", "value": value });
        let invoked = self.push(event.clone());
        event.as_object_mut().unwrap().remove("value");
        event["type"] = if ["ok", "info"].contains(&ending) {
            ending
        } else {
            "fail"
        }
        .into();
        match ending {
            "ok" => self.served[node] = invoked,
            code => event["error"] = json!({ "code": code, "text": "" }),
        }
        self.push(event);
        invoked
    }

    fn draw(promise: &str, is_lock: bool, rng: &mut Lcg) -> Self {
        let mut world = Self::default();
        world.note(
            "node",
            0,
            json!({ "state": "starting", "detail": format!("held_until: {promise}") }),
        );
        let (acquire, release) = match is_lock {
            true => (("try-acquire", Json::Null), ("release", Json::Null)),
            false => (
                ("acquire-permits", json!({ "permits": 1 })),
                ("release-permits", json!({ "permits": 1 })),
            ),
        };
        for step in 0..12 {
            let (node, open) = (
                rng.below(2) as usize,
                world.holds.iter().position(|it| it.release.is_none()),
            );
            match (rng.below(5), open.map(|it| (it, world.holds[it].node))) {
                (0, _) => {
                    world.note("kill", node, json!({ "id": step, "phase": "inject" }));
                    let time = world.note("node", node, json!({ "state": "killed" }));
                    world.kills.push((time, node, world.served[node]));
                }
                (1, Some(client)) if is_lock => {
                    world.holds[client.0].confirmed =
                        world.call(client, ("renew", Json::Null), "ok")
                }
                (2 | 3, Some(client)) => {
                    let ending = ["ok", "info", "lock-lost", "refused"][rng.below(4) as usize];
                    world.holds[client.0].release =
                        Some((world.call(client, release.clone(), ending), ending));
                }
                _ => {
                    let confirmed = world.call((world.holds.len(), node), acquire.clone(), "ok");
                    world.holds.push(Hold {
                        node,
                        granted: confirmed + 1,
                        confirmed,
                        release: None,
                    });
                }
            }
        }
        for process in 0..world.holds.len() {
            if world.holds[process].release.is_none() {
                world.holds[process].release = Some((
                    world.call((process, world.holds[process].node), release.clone(), "ok"),
                    "ok",
                ));
            }
        }
        (0..2).for_each(|node| _ = world.note("node", node, json!({ "state": "stopped" })));
        world
    }

    fn is_held(&self, hold: &Hold, promise: &str, time: u64) -> bool {
        let (released, ending) = hold.release.unwrap();
        let follows_fault = self.kills.iter().any(|it| it.0 < released);
        let may_be_lost = (ending == "lock-lost" && promise != "release")
            || (ending != "ok" && promise == "session" && follows_fault);
        let exit = self
            .kills
            .iter()
            .find(|it| promise == "node-exit" && it.1 == hold.node && it.0 > hold.granted);
        (hold.granted..released).contains(&time)
            && (!may_be_lost || (time < hold.confirmed && promise != "session"))
            && exit.is_none_or(|it| time < it.2)
    }
}

#[test]
fn locks_permits_and_the_verifier_agree_with_the_model() {
    let (rng, mut counts) = (&mut Lcg::new(1), [0; 2]);
    for promise in ["release", "lease", "session", "node-exit"].repeat(150) {
        for checker in ["mutual-exclusion", "semaphore"] {
            let world = World::draw(promise, checker != "semaphore", rng);
            let holders = |time| {
                world
                    .holds
                    .iter()
                    .filter(|it| world.is_held(it, promise, time))
                    .count()
            };
            let expected = (0..world.events.len() as u64).any(|time| holders(time) > 1);
            let mut invoked = None;
            let events = world.events.iter().map(|line| {
                let event = HistoryEvent::from_line(
                    serde_json::from_value(line.clone()).unwrap(),
                    invoked.take().as_ref(),
                )
                .unwrap();
                if let EventBody::Invoke(operation) = &event.body {
                    invoked = Some(operation.clone());
                }
                event
            });
            let record = RunRecord::from(History::from_events(events).unwrap());
            let verdict = tribunal_checkers::find(checker)
                .unwrap()
                .check(&record, Budget::default());
            assert_eq!(
                !verdict.anomalies.is_empty(),
                expected,
                "{promise}: {}",
                json!(world.events)
            );
            for result in tribunal_checkers::verify::confirmed_proofs(&record, &verdict) {
                result.unwrap();
            }
            counts[usize::from(expected)] += 1;
        }
    }
    assert!(counts.iter().all(|count| *count > 100), "{counts:?}");
}
