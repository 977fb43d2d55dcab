//! The checkers of the positions and hashes that replicas report.

use serde_json::{Value as Json, json};
use tribunal_checkers::run::obligations::{ProbeOptions, Prober};
use tribunal_checkers::run::recovery::RecoveryPolicy;
use tribunal_checkers::{Budget, find};
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{
    EventBody, FaultEvent, FaultPhase, History, HistoryEvent, MachineStall, NodeLog, Process,
    RunRecord, Verdict,
};

const SECOND: u64 = 1_000_000_000;
const LIMIT: u64 = 10 * SECOND;

/// The load ends after 30 s.
fn round(second: u64, nodes: &Json) -> Json {
    json!({ "from": second * SECOND, "to": second * SECOND, "final": second >= 30, "nodes": nodes })
}

fn positions(&(second, n1, n2): &(u64, u64, u64)) -> Json {
    round(
        second,
        &json!({ "n1": { "applied": n1 }, "n2": { "applied": n2 } }),
    )
}

fn fault(from: u64, to: u64) -> [(u64, EventBody); 2] {
    [(from, FaultPhase::Inject), (to, FaultPhase::Healed)].map(|(second, phase)| {
        let event = FaultEvent {
            fault: "partition".into(),
            phase,
            ..FaultEvent::default()
        };
        (second * SECOND, EventBody::Fault(event))
    })
}

fn check(checker: &str, events: &[(u64, EventBody)], rounds: &[Json], limit: u64) -> Verdict {
    let events = (0..).zip(events).map(|(index, (time, body))| HistoryEvent {
        index,
        time: *time,
        process: Process::Nemesis,
        node: None,
        body: body.clone(),
    });
    let lines = rounds.iter().map(Json::to_string).collect();
    let record = RunRecord {
        history: History::from_events(events).unwrap(),
        logs: vec![NodeLog {
            lines,
            ..NodeLog::default()
        }],
        recovery: Some(limit),
        ..RunRecord::default()
    };
    find(checker).unwrap().check(&record, Budget::default())
}

/// Returns the first anomaly, the reason for an unknown verdict, `caveat` or `valid`.
fn judge(checker: &str, events: &[(u64, EventBody)], rounds: &[Json]) -> String {
    let verdict = check(checker, events, rounds, LIMIT);
    match (verdict.anomalies.first(), verdict.unknown) {
        (Some(anomaly), _) => anomaly.name.clone(),
        (_, Some(reason)) => reason.code,
        _ if !verdict.gaps.is_empty() => "caveat".into(),
        _ => "valid".into(),
    }
}

#[test]
fn only_a_replica_that_stands_still_behind_another_is_stuck() {
    for (samples, expected) in [
        ([(1, 5, 2), (12, 9, 2), (30, 9, 9)], "replica-stuck"),
        ([(1, 5, 5), (30, 9, 5), (40, 9, 5)], "replica-stuck"),
        // It advances; it starts over; the log was idle; the other goes back; the log never rests.
        ([(1, 5, 2), (12, 9, 3), (30, 9, 9)], "valid"),
        ([(1, 5, 2), (12, 9, 1), (30, 9, 9)], "valid"),
        ([(1, 2, 2), (20, 9, 2), (30, 9, 9)], "valid"),
        ([(1, 2, 2), (30, 9, 2), (45, 2, 2)], "valid"),
        ([(1, 2, 2), (30, 8, 7), (31, 9, 8)], "valid"),
        ([(1, 2, 2), (30, 9, 3), (45, 9, 4)], "unsettled"),
        ([(1, 2, 2), (2, 3, 3), (3, 4, 4)], "unsettled"),
    ] {
        let rounds = samples.each_ref().map(positions);
        assert_eq!(
            judge("replica-progress", &[], &rounds),
            expected,
            "{samples:?}"
        );
    }
}

#[test]
fn a_long_standstill_within_a_generous_limit_is_a_hazard() {
    for (until, expected) in [(5, None), (25, Some("a replica made no progress for 24"))] {
        let rounds = [(1, 5, 2), (until, 9, 2), (30, 9, 9)];
        let rounds = rounds.each_ref().map(positions);
        let verdict = check("replica-progress", &[], &rounds, 75 * SECOND);
        assert_eq!(verdict.anomalies, []);
        let gaps = verdict.gaps;
        assert_eq!(gaps.first().map(|gap| &gap.text[..33]), expected);
    }
}

#[test]
fn a_standstill_is_suspected_until_its_deadline() {
    let mut prober = Prober::new(RecoveryPolicy::new(LIMIT), ProbeOptions::default());
    for sample in [(1, 5, 2), (3, 9, 2)] {
        prober.observe_replicas(&serde_json::from_value(positions(&sample)).unwrap());
    }
    let suspicion = prober.find_suspicion(4 * SECOND).unwrap();
    assert_eq!(suspicion.symptom, "n2 has been stuck at position 2");
    assert_eq!([suspicion.lasted, suspicion.left], [3 * SECOND, 7 * SECOND]);
    prober.observe_replicas(&serde_json::from_value(positions(&(5, 9, 9))).unwrap());
    assert_eq!(prober.find_suspicion(6 * SECOND), None);
}

#[test]
fn faults_and_stalls_do_not_count() {
    let rounds = [(1, 5, 2), (12, 9, 2), (30, 9, 9)]
        .each_ref()
        .map(positions);
    let stall = MachineStall {
        what: "disk".into(),
        lasted: 5 * SECOND,
    };
    let stall = [(14 * SECOND, EventBody::Machine(stall))];
    for events in [&fault(0, 13)[..], &fault(5, 6)[..], &stall[..]] {
        assert_eq!(judge("replica-progress", events, &rounds), "valid");
    }
}

#[test]
fn only_members_of_the_same_group_must_catch_up() {
    let [low, high] = [2, 9].map(|applied| json!({ "applied": applied }));
    for (nodes, expected) in [
        (
            json!({ "n1": { "applied": 9, "members": ["n1"] }, "n2": low }),
            "valid",
        ),
        (
            json!({ "n1": high, "n2": { "applied": 2, "members": ["n1"] } }),
            "replica-stuck",
        ),
        (json!({ "a.n1": high, "b.n1": low }), "valid"),
        (json!({ "n1": high, "n2": null }), "not-answering"),
    ] {
        let rounds = [30, 45].map(|second| round(second, &nodes));
        assert_eq!(judge("replica-progress", &[], &rounds), expected, "{nodes}");
    }
}

#[test]
fn hashes_are_compared_across_time_within_a_group() {
    let [a, b] = ["a", "b"].map(|hash| json!({ "applied": 5, "hash": hash }));
    let compacted = json!({ "applied": 5, "hash": "b", "compacted": 3 });
    for (last, expected) in [
        (json!({ "n2": a }), "valid"),
        (json!({ "n2": b }), "replica-diverged"),
        (json!({ "n1": b }), "replica-diverged"),
        (json!({ "cache.n1": b, "cache.n2": b }), "valid"),
        (json!({ "n1": a, "n2": compacted }), "vacuous"),
        (json!({ "n2": a, "n3": null }), "caveat"),
        (json!({ "n2": a, "n3": {} }), "caveat"),
        (
            json!({ "n2": a, "n3": { "problem": "malformed" } }),
            "lost-evidence",
        ),
        (json!("damaged"), "lost-evidence"),
    ] {
        let rounds = [round(1, &json!({ "n1": a })), round(30, &last)];
        assert_eq!(judge("replica-hashes", &[], &rounds), expected, "{last}");
    }
}

#[test]
fn the_wait_after_a_fault_ends_when_the_replica_has_caught_up_or_is_stuck() {
    for (sample, is_waiting) in [
        ((4, 20, 9), false),
        ((4, 20, 2), true),
        ((20, 20, 3), true),
        ((20, 20, 2), false),
    ] {
        let options = ProbeOptions {
            delays_faults: true,
            ..ProbeOptions::default()
        };
        let mut tracker = Prober::new(RecoveryPolicy::new(LIMIT), options);
        for (time, body) in fault(1, 2) {
            let event = HistoryEvent {
                index: 0,
                time,
                process: Process::Nemesis,
                node: None,
                body,
            };
            tracker.observe_with_usage(&event, CallUsage::default());
        }
        assert_eq!(
            tracker.replicas_awaited_since(2 * SECOND),
            None,
            "no replicas so far"
        );
        for sample in [(3, 9, 2), sample] {
            tracker.observe_replicas(&serde_json::from_value(positions(&sample)).unwrap());
        }
        assert_eq!(
            tracker.replicas_awaited_since(sample.0 * SECOND).is_some(),
            is_waiting,
            "{sample:?}"
        );
    }
}
