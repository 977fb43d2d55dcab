//! Every workload with a defect for each rule of recovery. A workload finds it, or is exempt with a reason.

use serde_json::json;
use tribunal_results::ResultClass;
use tribunal_results::history::holds::HeldUntil;
use tribunal_targets::target::uses::ClientUse;

use super::case::{Case, Defect, Service};
use super::machine::Simulation;
use super::options::{WORKLOADS, add_kill, add_waits};

const LOCKS: &[&str] = &["lock", "mutex", "fenced-mutex", "semaphore"];

/// Checks that each workload that `applies` accepts reports the defect in these words.
fn check_rule(defect: Defect, prepare: fn(&mut Case), words: &str, applies: fn(&str) -> bool) {
    // Test commands have their own time limits, and no progress is demanded of them.
    let workloads = WORKLOADS
        .iter()
        .filter(|workload| workload.name != "test-template");
    let mut misses = Vec::new();
    for workload in workloads.filter(|workload| applies(workload.name)) {
        let mut case = Case::plain(workload);
        prepare(&mut case);
        let mut simulate = |defect| {
            case.defect = defect;
            Simulation::new(case.clone()).run_suite()
        };
        let run = simulate(Some(defect));
        if !run
            .verdict
            .anomalies()
            .any(|anomaly| anomaly.sentence.contains(words))
        {
            let folder = run.folder.keep();
            misses.push(format!(
                "{}: {} in {folder:?}",
                workload.name, run.verdict.claim
            ));
        }
        let control = simulate(None).verdict;
        if workload.is_correct && control.class != ResultClass::Pass {
            misses.push(format!(
                "{}, without the defect: {}",
                workload.name, control.claim
            ));
        }
    }
    assert!(misses.is_empty(), "{misses:#?}");
}

fn keep_clients_through_kill(case: &mut Case) {
    case.add_use(ClientUse::Reuse);
    add_kill(case);
}

#[test]
fn each_updated_object_must_work_again() {
    // Locks have a rule of their own, and `echo` has no objects. The operations of an application need not
    // apply to every object.
    let prepare = |case: &mut Case| {
        add_kill(case);
        // The short run must come back to the key.
        if case.workload() == "cache" {
            case.set_option("keys", 4.into());
        }
    };
    check_rule(Defect::JamsObject, prepare, "stopped working", |name| {
        !LOCKS.contains(&name) && !["echo", "custom", "resource"].contains(&name)
    });
}

#[test]
fn a_kept_client_must_connect_again() {
    check_rule(
        Defect::StaysBroken,
        keep_clients_through_kill,
        "stayed broken",
        |_| true,
    );
}

#[test]
fn a_kept_client_must_not_call_a_free_lock_busy() {
    // A denial in `lock` may be due to a ticket, which only its holder knows to be given up.
    check_rule(
        Defect::SaysBusy,
        keep_clients_through_kill,
        "stayed broken",
        |name| LOCKS.contains(&name) && name != "lock",
    );
}

#[test]
fn a_kept_client_must_not_hang() {
    // These requests may block for as long as others have the lock.
    let applies = |name: &str| !["lock", "semaphore"].contains(&name);
    check_rule(
        Defect::LeaksSlots,
        keep_clients_through_kill,
        "did not return",
        applies,
    );
    let cancel = |case: &mut Case| case.add_use(ClientUse::Cancel);
    check_rule(Defect::LeaksSlots, cancel, "did not return", applies);
}

#[test]
fn an_outage_does_not_excuse_a_programming_error() {
    check_rule(
        Defect::CrashesAfterOutage,
        keep_clients_through_kill,
        "TypeError",
        |_| true,
    );
}

#[test]
fn a_waiter_must_wake() {
    check_rule(Defect::MissesWakeups, add_waits, "waited for", |name| {
        LOCKS.contains(&name)
    });
}

/// What Tribunal does itself must not hide a defect.
#[test]
fn a_loss_that_shows_with_plain_calls_shows_with_each_use_of_the_client() {
    let mut misses = Vec::new();
    for workload in WORKLOADS.iter().filter(|workload| workload.is_correct) {
        let mut case = Case::plain(workload);
        add_kill(&mut case);
        case.defect = Some(Defect::Forgets);
        let judge = |case: Case| Simulation::new(case).run_suite().verdict;
        if judge(case.clone()).class != ResultClass::Violation || LOCKS.contains(&workload.name) {
            continue;
        }
        for word in [ClientUse::Reuse, ClientUse::Share, ClientUse::Cancel] {
            let mut case = case.clone();
            case.add_use(word);
            let verdict = judge(case);
            if verdict.class == ResultClass::Pass {
                misses.push(format!(
                    "{} with {word:?}: {}",
                    workload.name, verdict.claim
                ));
            }
        }
    }
    assert!(misses.is_empty(), "{misses:#?}");
}

#[test]
fn updates_of_too_few_objects_are_not_cancelled_and_a_gap_says_so() {
    for (name, option, needed, update) in [
        ("bank", "accounts", 3, "transfer"),
        ("counter", "objects", 2, "increment"),
        ("queue", "keys", 2, "dequeue"),
    ] {
        for count in [needed - 1, needed] {
            let workload = WORKLOADS.iter().find(|workload| workload.name == name);
            let mut case = Case::plain(workload.unwrap());
            case.add_use(ClientUse::Cancel);
            case.set_option(option, json!(count));
            let run = Simulation::new(case).run_suite();
            let is_cancelled = run.history.calls().iter().any(|call| {
                call.operation.name() == update && run.history.usage(call).cancel.is_some()
            });
            let has_gap = format!("{:?}", run.verdict).contains("could hide a loss");
            let expected = (count == needed, count < needed);
            assert_eq!((is_cancelled, has_gap), expected, "{name} with {count}");
        }
    }
}

#[test]
fn an_action_excuses_a_loss_only_if_it_is_declared_destructive() {
    use ResultClass::{Insufficient, Pass, Violation};
    for name in ["set", "counter", "mutex"] {
        let mut case = Case::plain(
            WORKLOADS
                .iter()
                .find(|workload| workload.name == name)
                .unwrap(),
        );
        match name {
            "mutex" => {
                case.service = Service::Lock(HeldUntil::Session);
                case.set_option("hold", json!("200ms..400ms"));
                case.set_option("abandon_share", json!(0));
            }
            _ => case.set_option("may_lose_ms", json!(1_500)),
        }
        // The holder of the lock notices its loss, and so may have stopped in time.
        let unexcused = if name == "mutex" {
            Insufficient
        } else {
            Violation
        };
        for (impact, defect, expected) in [
            (json!(null), None, Pass),
            (json!("routine"), None, Pass),
            (json!(null), Some(Defect::ActionForgets), Insufficient),
            (json!("routine"), Some(Defect::ActionForgets), unexcused),
            (json!("destructive"), Some(Defect::ActionForgets), Pass),
            (
                json!(null),
                Some(Defect::ActionForgetsAndFails),
                Insufficient,
            ),
            (
                json!("routine"),
                Some(Defect::ActionForgetsAndFails),
                unexcused,
            ),
            (
                json!("destructive"),
                Some(Defect::ActionForgetsAndFails),
                Pass,
            ),
        ] {
            let step = json!({ "at": "3s", "hold": "200ms", "type": "command", "name": "compact", "inject": ["compact"], "impact": impact });
            case.run
                .insert("nemesis".into(), json!({ "schedule": [step] }));
            case.defect = defect;
            let verdict = Simulation::new(case.clone()).run_suite().verdict;
            assert_eq!(
                verdict.class, expected,
                "{name}, {impact}: {}",
                verdict.claim
            );
            assert!(
                expected == Pass || !impact.is_null() || verdict.claim.contains("`compact`"),
                "{}",
                verdict.claim
            );
        }
    }
}

#[test]
fn permits_with_a_long_lease_are_released_when_the_load_ends() {
    let mut case = Case::plain(
        WORKLOADS
            .iter()
            .find(|workload| workload.name == "semaphore")
            .unwrap(),
    );
    (case.lease, case.leases_permits) = (60_000, true);
    case.set_option("hold", json!("80ms..100ms"));
    case.set_option("operations_per_key", json!(5_000));
    let verdict = Simulation::new(case).run_suite().verdict;
    let gaps = format!("{:?}", verdict.gaps());
    assert!(
        verdict.class == ResultClass::Pass && !gaps.contains("to the end"),
        "{gaps}"
    );
}
