//! The checker `recovery` against simulated systems whose outages are known.

use tribunal_checkers::run::recovery::{
    ProgressTracker, RecoveryPolicy, Waiter, check_with_policy,
};
use tribunal_results::{
    Answer, EventBody, FaultEvent, FaultPhase, History, HistoryEvent, MachineStall, Operation,
    OperationKind, Outcome, Process, Reason, RunRecord, Scalar, Validity, Verdict,
};

use crate::random::Lcg;

const MS: u64 = 1_000_000;
const LIMIT_MS: u64 = 2_000;
const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// The start and the end of each fault, in milliseconds.
const FAULTS: [(u64, u64); 2] = [(2_000, 2_500), (8_000, 8_500)];
const END_MS: u64 = 14_000;

fn policy() -> RecoveryPolicy {
    let mut policy = RecoveryPolicy::new(LIMIT_MS * MS);
    policy.catch_up = Some(LIMIT_MS * MS);
    policy.nodes = NODES.map(Into::into).to_vec();
    policy
}

/// Makes a call every 10 ms. `system` gets the time, whether to write, and the node's index.
fn simulate(
    stall_ms: u64,
    mut system: impl FnMut(u64, bool, usize) -> (Operation, Outcome),
) -> Vec<HistoryEvent> {
    let mut events = Vec::new();
    for turn in 0..END_MS / 10 {
        let (ms, node) = (turn * 10, turn as usize % 3);
        let mut push = |process, node: Option<&str>, body| {
            events.push(HistoryEvent {
                index: events.len() as u64,
                time: ms * MS,
                process,
                node: node.map(Into::into),
                body,
            });
        };
        for (id, (from, to)) in (0..).zip(FAULTS) {
            for (_, phase) in [(from, FaultPhase::Inject), (to, FaultPhase::Healed)]
                .into_iter()
                .filter(|step| step.0 == ms)
            {
                push(
                    Process::Nemesis,
                    None,
                    EventBody::Fault(FaultEvent {
                        fault: "pause".into(),
                        id,
                        phase,
                        ..FaultEvent::default()
                    }),
                );
            }
        }
        if ms == 7_000 && stall_ms > 0 {
            push(
                Process::Nemesis,
                None,
                EventBody::Machine(MachineStall {
                    what: "disk".into(),
                    lasted: stall_ms * MS,
                }),
            );
        }
        let (operation, outcome) = system(ms, turn % 2 == 0, node);
        push(
            Process::Client(turn % 12),
            Some(NODES[node]),
            EventBody::Invoke(operation.clone()),
        );
        push(
            Process::Client(turn % 12),
            Some(NODES[node]),
            EventBody::Complete(operation, outcome),
        );
    }
    events
}

fn judge(events: Vec<HistoryEvent>, policy: &RecoveryPolicy) -> Verdict {
    let history = History::from_events(events).unwrap();
    check_with_policy(
        &RunRecord {
            history,
            recovery: Some(policy.limit),
            is_run: true,
            ..RunRecord::default()
        },
        policy,
    )
}

fn register_call(is_write: bool, error: Option<&str>) -> (Operation, Outcome) {
    let (key, value) = (Scalar::Int(1), Scalar::Int(1));
    let (operation, answer) = if is_write {
        (Operation::Write { key, value }, Answer::Done)
    } else {
        (Operation::Read { key }, Answer::Value(None))
    };
    (
        operation,
        error.map_or(Outcome::Ok(answer), |code| {
            Outcome::Fail(Reason::new(code, ""))
        }),
    )
}

fn writes_fail_between_faults(stall_ms: u64, code: &str) -> Vec<HistoryEvent> {
    simulate(stall_ms, |ms, is_write, _| {
        register_call(
            is_write,
            (is_write && (2_000..8_000).contains(&ms)).then_some(code),
        )
    })
}

/// The plain definition: the longest part of an outage that follows a fault and overlaps none.
fn longest_quiet_part(from: u64, to: u64) -> u64 {
    let periods = [(FAULTS[0].1, FAULTS[1].0), (FAULTS[1].1, END_MS)];
    periods
        .map(|(start, end)| to.min(end).saturating_sub(from.max(start)))
        .into_iter()
        .max()
        .unwrap()
}

fn expected_validity(quiet_ms: u64) -> Validity {
    if quiet_ms > LIMIT_MS {
        Validity::Invalid
    } else {
        Validity::Valid
    }
}

/// Random outages that are clearly shorter or longer than the limit: start, length and quiet part.
fn random_outages() -> impl Iterator<Item = (u64, u64, u64, Lcg)> {
    (0..80).map(Lcg::new).filter_map(|mut rng| {
        let (from, length) = (2_000 + rng.below(7_000), rng.below(4_500));
        let quiet_ms = longest_quiet_part(from, from + length);
        (quiet_ms.abs_diff(LIMIT_MS) > 200).then_some((from, length, quiet_ms, rng))
    })
}

#[test]
#[ignore = "slow"]
fn an_outage_is_a_violation_if_it_outlasts_the_limit_without_faults() {
    for (from, length, quiet_ms, mut rng) in random_outages() {
        let (hits_writes, has_leader) = (rng.percent(50), rng.percent(50));
        let node = rng.percent(50).then(|| rng.below(3) as usize);
        let node = node.filter(|_| !has_leader);
        let events = simulate(0, |ms, is_write, at| {
            let leader = FAULTS.iter().filter(|fault| fault.0 <= ms).count();
            let is_out = is_write == hits_writes
                && (from..from + length).contains(&ms)
                && node.is_none_or(|node| node == at);
            register_call(
                is_write,
                (is_out || (has_leader && is_write && at != leader)).then_some("broken"),
            )
        });
        let verdict = judge(events, &policy());
        assert_eq!(
            verdict.validity,
            expected_validity(quiet_ms),
            "{}",
            verdict.summary
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_standstill_of_background_work_is_a_violation_if_it_outlasts_the_limit() {
    for (from, length, quiet_ms, mut rng) in random_outages() {
        let is_queue = rng.percent(50);
        let (mut accepted, mut done) = (0, 0);
        let events = simulate(0, |ms, is_write, _| {
            let (key, works) = (Scalar::Int(1), !(from..from + length).contains(&ms));
            accepted += i64::from(is_write);
            done += i64::from(!is_write && works);
            let (operation, answer) = match (is_queue, is_write) {
                (true, true) => (
                    Operation::Enqueue {
                        key,
                        value: Scalar::Int(accepted),
                    },
                    Answer::Done,
                ),
                (true, false) => (
                    Operation::Dequeue { key },
                    Answer::Value(works.then_some(Scalar::Int(done))),
                ),
                (false, true) => (Operation::Increment { key, by: 1 }, Answer::Done),
                (false, false) => (
                    Operation::Count { key },
                    Answer::Value(Some(Scalar::Int(done))),
                ),
            };
            (operation, Outcome::Ok(answer))
        });
        let verdict = judge(events, &policy());
        assert_eq!(
            verdict.validity,
            expected_validity(quiet_ms),
            "{}",
            verdict.summary
        );
    }
}

#[test]
fn a_standstill_of_jobs_delays_the_next_fault_and_a_single_lost_job_does_not() {
    for (resumes, is_stuck, validity) in [
        (2_500, false, Validity::Valid),
        (4_000, true, Validity::Valid),
        (6_000, true, Validity::Invalid),
    ] {
        let events = simulate(0, |ms, is_write, _| {
            let (key, value) = (Scalar::Int(1), Scalar::Int(ms as i64 / 20));
            if is_write {
                return (Operation::Add { key, value }, Outcome::Ok(Answer::Done));
            }
            let done = if (2_000..resumes).contains(&ms) {
                2_000
            } else {
                ms
            };
            // Job 0 never runs.
            let ran = (1..=done as i64 / 20).map(Scalar::Int).collect();
            (Operation::Members { key }, Outcome::Ok(Answer::Values(ran)))
        });
        let mut tracker = ProgressTracker::new(policy());
        for event in events.iter().filter(|event| event.time <= 3_500 * MS) {
            tracker.observe(event);
        }
        assert_eq!(
            tracker.is_recovering(Waiter::NextFault, 2_500 * MS, 3_500 * MS),
            is_stuck
        );
        assert_eq!(judge(events, &policy()).validity, validity);
    }
}

#[test]
fn the_violation_names_the_operation_and_the_error_but_no_fault() {
    let verdict = judge(writes_fail_between_faults(0, "read-only"), &policy());
    assert_eq!(
        verdict.anomalies[0].sentence,
        "`write` stopped working at n1, n2, n3: 275 attempts failed from 2.500 s to 7.980 s (limit 2.000 s), although the \
         last fault was healed at 2.500 s; last error: read-only"
    );
}

#[test]
fn refusals_stalls_and_the_policy_excuse_an_outage() {
    let validity = |stall_ms, code, policy| {
        judge(writes_fail_between_faults(stall_ms, code), &policy).validity
    };
    assert_eq!(validity(0, Reason::REFUSAL, policy()), Validity::Valid);
    assert_eq!(validity(3_000, "broken", policy()), Validity::Invalid);
    assert_eq!(validity(4_000, "broken", policy()), Validity::Unknown);
    let mut lenient = policy();
    lenient.demands_progress = false;
    assert_eq!(validity(0, "broken", lenient), Validity::Valid);
}

#[test]
fn an_outage_is_undecided_if_the_record_ends_early_or_a_node_was_not_asked() {
    let cut_short = simulate(0, |ms, is_write, _| {
        register_call(is_write, (is_write && ms > 12_500).then_some("broken"))
    });
    assert_eq!(judge(cut_short, &policy()).validity, Validity::Unknown);
    let moved_away = simulate(0, |ms, is_write, node| {
        register_call(
            is_write,
            (is_write && (ms > 2_000 || node > 0)).then_some("not-leader"),
        )
    });
    assert_eq!(
        judge(moved_away.clone(), &policy()).validity,
        Validity::Invalid
    );
    let mut larger = policy();
    larger.nodes.push("n4".into());
    assert_eq!(judge(moved_away, &larger).validity, Validity::Unknown);
}

#[test]
fn the_next_fault_waits_until_the_system_works_or_the_limit_has_expired() {
    let end_of_wait_ms = |outage_end| {
        let events = simulate(0, |ms, is_write, _| {
            register_call(
                is_write,
                (is_write && (2_000..outage_end).contains(&ms)).then_some("broken"),
            )
        });
        let (mut tracker, healed) = (ProgressTracker::new(policy()), FAULTS[0].1 * MS);
        let last = events.iter().find(|event| {
            tracker.observe(event);
            event.time >= healed && !tracker.is_recovering(Waiter::NextFault, healed, event.time)
        });
        last.unwrap().time / MS
    };
    assert_eq!(
        [2_500, 3_500, END_MS].map(end_of_wait_ms),
        [2_510, 3_540, 5_500]
    );
}

#[test]
fn refusals_hide_no_errors_of_the_same_node_but_excuse_those_of_followers() {
    let validity = |code_of: fn(u64, usize) -> Option<&'static str>| {
        let events = simulate(0, |ms, is_write, node| {
            register_call(is_write, code_of(ms, node).filter(|_| is_write))
        });
        judge(events, &policy()).validity
    };
    let cannot_write = |ms, _| {
        if ms % 100 > 0 {
            Some(Reason::REFUSAL)
        } else {
            (ms > 2_000).then_some("broken")
        }
    };
    assert_eq!(validity(cannot_write), Validity::Invalid);
    let sold_out = |ms, node| {
        if node > 0 {
            Some("not-leader")
        } else {
            (ms > 2_000).then_some(Reason::REFUSAL)
        }
    };
    assert_eq!(validity(sold_out), Validity::Valid);
}

#[test]
fn one_key_or_one_client_must_recover_too() {
    for (subject, period_ms) in [("for key 2", 100), ("for client p0", 120)] {
        let events = simulate(0, |ms, is_write, _| {
            let is_hit = ms % period_ms == 0;
            let (mut operation, outcome) =
                register_call(is_write, (is_hit && ms > 2_000).then_some("broken"));
            if let (Operation::Write { key, .. }, true) =
                (&mut operation, is_hit && period_ms == 100)
            {
                *key = Scalar::Int(2);
            }
            (operation, outcome)
        });
        let verdict = judge(events, &policy());
        assert!(
            verdict.anomalies[0].sentence.contains(subject),
            "{verdict:?}"
        );
    }
}

#[test]
fn the_errors_of_followers_do_not_hide_that_of_a_stalled_leader() {
    let events = simulate(0, |ms, is_write, node| {
        let code = if node == 0 { "stalled" } else { "not-leader" };
        register_call(is_write, (ms >= 2_000).then_some(code))
    });
    let facts = judge(events, &policy()).anomalies.remove(0).anomaly.facts;
    assert!(
        facts.contains(&"Calls at n1 failed; last error: stalled".to_owned()),
        "{facts:?}"
    );
}

#[test]
fn only_the_data_excuses_an_update_that_is_refused_for_ever() {
    let key = Scalar::Int(1);
    let transfer = serde_json::json!({ "from": 1, "to": 2, "amount": 5 });
    let guarded = serde_json::json!({ "value": 1, "token": 7 });
    for (kind, argument, is_excused) in [
        (OperationKind::Increment, 1.into(), false),
        (OperationKind::Append, 1.into(), false),
        (OperationKind::Enqueue, 1.into(), false),
        (OperationKind::Add, 1.into(), false),
        (OperationKind::Transfer, transfer, false),
        (OperationKind::GuardedWrite, guarded, false),
        (OperationKind::Remove, 1.into(), true),
        (OperationKind::Cas, serde_json::json!([1, 2]), true),
    ] {
        let update = Operation::parse(kind, Some(key.clone()), Some(argument)).unwrap();
        // A correct system refuses two of five updates.
        for is_jammed in [false, true] {
            let events = simulate(0, |ms, is_write, _| {
                let is_refused = (is_jammed && ms > 2_000) || ms % 100 >= 60;
                let (_, outcome) = register_call(true, is_refused.then_some("precondition-failed"));
                if is_write {
                    (update.clone(), outcome)
                } else {
                    register_call(false, None)
                }
            });
            let gaps = judge(events, &policy()).gaps;
            let has_gap = gaps
                .iter()
                .any(|gap| gap.text.contains("worked before a fault"));
            assert_eq!(has_gap, is_jammed && !is_excused, "{kind}");
        }
    }
}

#[test]
fn lasting_rejections_prevent_a_pass_but_are_no_violation() {
    type IsRejected = fn(u64, usize) -> bool;
    let cases: [(IsRejected, bool); 5] = [
        (|ms, _| ms > 2_000, true),
        (|ms, _| ms > 3_000, true),
        (|ms, node| ms > 2_000 && node == 1, true),
        (|ms, _| (2_000..4_000).contains(&ms), false),
        (|_, node| node > 0, false),
    ];
    for (index, (is_rejected, expected)) in cases.into_iter().enumerate() {
        for code in ["status-429", Reason::REFUSAL] {
            let events = simulate(0, |ms, is_write, node| {
                register_call(
                    is_write,
                    (is_write && is_rejected(ms, node)).then_some(code),
                )
            });
            let verdict = judge(events, &policy());
            let has_gap = verdict
                .gaps
                .iter()
                .any(|gap| gap.text.contains("worked before a fault"));
            assert_eq!(
                (verdict.anomalies.len(), has_gap),
                (0, expected),
                "{index}: {code}"
            );
        }
    }
}

#[test]
fn errors_of_reads_prove_no_outage_of_a_store_that_nothing_was_written_to() {
    for (writes_until, error, is_violation) in [
        (2_000, "status-500", false),
        (END_MS, "status-500", true),
        (2_000, "timeout", true),
    ] {
        let events = simulate(0, |ms, is_write, _| {
            register_call(is_write && ms < writes_until, Some(error))
        });
        let expected = if is_violation {
            Validity::Invalid
        } else {
            Validity::Unknown
        };
        assert_eq!(
            judge(events, &policy()).validity,
            expected,
            "{writes_until} {error}"
        );
    }
}
