//! Saving and verifying, with trials in virtual time.

use std::path::Path;
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;
use tribunal_results::ResultClass::{self, HarnessError, Pass, Violation};
use tribunal_results::Verdict;
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::symptom::SymptomDetail;

use super::*;
use crate::campaign::engine::fake::{FakeExecutor, trial_with};
use crate::campaign::engine::{RunOutput, TrialRequest};
use crate::campaign::fix_verdict::{FixStatus, FixVerdict};
use crate::campaign::problem::Problem;
use crate::campaign::replay::ReplayCase;
use crate::campaign::shrink::focus;
use crate::judge::child::ASSERTIONS_CHECKER;
use crate::suite::plan::Plan;
use crate::suite::plan::Setting;

const HISTORY: &str = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}
{"index":0,"time":1,"process":0,"node":"n1","type":"invoke","f":"write","key":1,"value":1}
{"index":1,"time":2,"process":0,"node":"n1","type":"ok","f":"write","key":1,"value":1}
"#;

/// A run whose anomaly, if it has one, involves a write. That has succeeded unless `writes` is 0.
fn trial_in(folder: &Path, class: ResultClass, writes: u64) -> RunOutput {
    let mut run = trial_with(class);
    // The folder is removed with its last trial.
    std::fs::create_dir_all(folder).unwrap();
    run.directory = tempfile::tempdir_in(folder).unwrap().keep();
    let history = HISTORY.replace("\"ok\"", if writes == 0 { "\"info\"" } else { "\"ok\"" });
    std::fs::write(RunDir::at(&run.directory).history(), history).unwrap();
    run.verdict.verdicts[0]
        .anomalies
        .iter_mut()
        .for_each(|it| it.calls = vec![0]);
    run.verdict.evidence.total.ok = 100;
    run
}

/// Saves a bug that strikes with this probability in each second. Also returns the seconds of overrun,
/// and the plan of the trials.
async fn save(per_second: f64, limit: u64, seed: u64) -> (SavedFailure, u64, Plan) {
    let folder = tempfile::tempdir().unwrap();
    let text =
        "{ name: a, target: { type: raft-kv }, workload: { type: register }, nodes: 3, time: 5s }";
    let plan = Plan::from_yaml(text);
    let run = trial_in(folder.path(), Violation, 1);
    let problem = &Problem::of_run(&run, |_, _| true)[0];
    let case = ReplayCase {
        reaction: Duration::ZERO,
        dir: RunDir::at(&run.directory),
        plan: plan.clone(),
        info: run.run,
        sought: Default::default(),
        executed: Default::default(),
        verdict: run.verdict,
        load_start: 0,
    };
    let store = &FailureStore::of("built-in", Some(&folder.path().join("failures"))).unwrap();
    let saver = FailureSaver {
        store,
        problem,
        case: &case,
        current: &plan,
    };
    let executor = FakeExecutor::new(|number, request: &TrialRequest| {
        let seconds = request.plan.as_ref().unwrap().time.0.as_secs();
        let mut rng = rand_pcg::Pcg64Mcg::seed_from_u64(1_000 * seed + number as u64);
        let fails = (0..seconds).any(|_| rng.random_bool(per_second));
        (
            seconds,
            trial_in(folder.path(), if fails { Violation } else { Pass }, 1),
        )
    });
    let (start, engine) = (tokio::time::Instant::now(), executor.engine(4));
    let measured = saver
        .improve(None, engine.within(Duration::from_secs(limit)))
        .await
        .unwrap();
    let [(_, failure)] = <[_; 1]>::try_from(store.load().unwrap()).unwrap();
    assert_eq!(failure.measured, measured);
    let plan = failure.to_plan(&plan).unwrap();
    (
        failure,
        start.elapsed().as_secs().saturating_sub(limit),
        plan,
    )
}

/// Also returns the number of trials.
async fn verify(
    failure: &SavedFailure,
    script: impl Fn(usize) -> (u64, ResultClass, u64),
) -> (FixVerdict, usize) {
    let folder = tempfile::tempdir().unwrap();
    let executor = FakeExecutor::new(|number, _| {
        let (seconds, class, writes) = script(number);
        (seconds, trial_in(folder.path(), class, writes))
    });
    let (verdict, _) =
        verify_fix(Path::new("a"), failure, Plan::default(), executor.engine(4)).await;
    (verdict, executor.requests.take().len())
}

#[tokio::test(start_paused = true)]
async fn a_rare_failure_is_repeated_until_a_fix_needs_few_trials() {
    let mut needed = Vec::new();
    for seed in 0..21 {
        let (failure, _, plan) = save(0.04, 600, seed).await;
        // The chance that the bug passes all trials, at its true rate.
        let trials = failure.measured.trials_needed();
        let miss = 0.96_f64.powf(plan.time.0.as_secs_f64() * trials as f64);
        assert!(miss < 0.05, "{:?} {}", failure.measured, plan.time);
        needed.push(trials);
    }
    needed.sort_unstable();
    assert!(needed[10] <= 15, "{needed:?}");
    let (failure, _, plan) = save(1.0, 600, 0).await;
    assert_eq!((failure.measured.trials, plan.time.0.as_secs()), (8, 5));
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_always_saved_and_the_time_is_exceeded_by_at_most_one_trial() {
    for limit in [0, 1, 7, 20, 60, 200] {
        for per_second in [0.0, 0.02, 1.0] {
            let (_, overrun, _) = save(per_second, limit, 1).await;
            assert!(
                overrun <= 5.max(limit / 3),
                "{limit} {per_second}: {overrun}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_unmeasured_failure_can_still_fail_but_is_never_fixed() {
    let (failure, ..) = save(1.0, 0, 0).await;
    let (verdict, _) = verify(&failure, |number| {
        (1, if number == 60 { Violation } else { Pass }, 1)
    })
    .await;
    assert_eq!(verdict.status, FixStatus::StillFails);
    let (verdict, trials) = verify(&failure, |_| (1, Pass, 1)).await;
    assert_eq!((verdict.status, trials), (FixStatus::Undecided, 100));
}

#[tokio::test(start_paused = true)]
async fn only_finished_trials_that_exercise_the_anomaly_show_a_fix() {
    let (failure, ..) = save(1.0, 600, 0).await;
    let status = async |script: &dyn Fn(usize) -> _| verify(&failure, script).await.0.status;
    assert_eq!(status(&|_| (1, Pass, 1)).await, FixStatus::Fixed);
    assert_eq!(status(&|_| (1, Pass, 0)).await, FixStatus::Undecided);
    assert_eq!(
        status(&|_| (1, HarnessError, 1)).await,
        FixStatus::Undecided
    );
    let slow_failure = |number| {
        if number == 0 {
            (99, Violation, 1)
        } else {
            (1, Pass, 1)
        }
    };
    assert_eq!(status(&slow_failure).await, FixStatus::StillFails);
}

#[tokio::test(start_paused = true)]
async fn an_old_file_requires_the_operations_that_its_symptoms_imply() {
    let (mut failure, ..) = save(1.0, 600, 0).await;
    failure.measured.involved = None;
    for (checker, pattern, expected) in [
        (
            "http-resource",
            "If-Match is not the current ETag",
            "involved update-if-match",
        ),
        ("custom-model", "stock(*the model expects", "involved stock"),
        (
            "custom-model",
            "write(*the model expects",
            "does not record the operations",
        ),
    ] {
        let symptoms = json!([
            { "checker": checker, "anomaly": format!("not-linearizable[{pattern}]") },
            { "checker": "linearizable", "anomaly": "lost-write" },
        ]);
        failure.symptoms = serde_json::from_value(symptoms).unwrap();
        let (verdict, _) = verify(&failure, |_| (1, Pass, 1)).await;
        assert!(verdict.explanation.contains(expected), "{verdict:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_fixed_only_if_its_rule_model_or_assertion_is_still_checked() {
    use FixStatus::{Fixed, Undecided};
    let (mut failure, ..) = save(1.0, 600, 0).await;
    failure.measured.assertions = ["is sorted".into()].into();
    let folder = tempfile::tempdir().unwrap();
    let executor = FakeExecutor::new(|_, _| {
        let (mut run, mut rules) = (
            trial_in(folder.path(), Pass, 1),
            Verdict::valid("custom-rules", ""),
        );
        rules
            .figures
            .insert("rule-names".into(), json!(["finishes"]));
        run.verdict.verdicts.push(rules);
        (1, run)
    });
    for (checker, anomaly, status, reason) in [
        ("custom-rules", "finishes", Fixed, ""),
        (
            "custom-rules",
            "gone",
            Undecided,
            "the rule gone was not checked",
        ),
        (
            "custom-model",
            "not-linearizable",
            Undecided,
            "custom-model did not run",
        ),
        (
            ASSERTIONS_CHECKER,
            "is sorted",
            Undecided,
            "\"is sorted\" was not evaluated",
        ),
    ] {
        let symptoms = json!([{ "checker": checker, "anomaly": anomaly }]);
        failure.symptoms = serde_json::from_value(symptoms).unwrap();
        let (verdict, _) = verify_fix(
            Path::new("a"),
            &failure,
            Plan::default(),
            executor.engine(4),
        )
        .await;
        assert_eq!(verdict.status, status, "{verdict:?}");
        assert!(verdict.explanation.contains(reason), "{verdict:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_saved_crash_recurs_only_with_its_message() {
    let (mut failure, ..) = save(1.0, 600, 0).await;
    let symptoms = json!([{ "checker": "crash-log", "anomaly": "crash" }]);
    failure.symptoms = serde_json::from_value(symptoms).unwrap();
    for (saved, message, repeats) in [
        (Some("panic: lost entry"), "panic: lost entry 17", 1),
        (Some("panic: lost entry"), "panic: nil map", 0),
        (None, "panic: nil map", 1),
    ] {
        failure.crash = saved.map(Into::into);
        let anomaly = serde_json::from_value(json!({ "name": "crash", "sentence": "" })).unwrap();
        let (node, message) = ("n1".into(), message.into());
        let found = vec![(anomaly, Some(SymptomDetail::LoggedCrash { node, message }))];
        let mut verdict = trial_with(Violation).verdict;
        verdict.verdicts = vec![Verdict::with_symptoms("crash-log", found, 1)];
        assert_eq!(failure.find_anomalies(&verdict).len(), repeats, "{saved:?}");
    }
}

#[test]
fn a_repeated_schedule_keeps_its_offsets_and_no_round_reaches_into_the_next() {
    let mut plan =
        Plan::from_yaml("{ target: { type: raft-kv }, workload: { type: register }, time: 4s }");
    let steps = json!([
        { "at": "1s", "hold": "9s", "type": "pause" },
        { "when": { "ok": "read", "count": 9 }, "hold": "1s", "type": "kill" },
    ]);
    plan.nemesis.schedule = serde_json::from_value(steps).unwrap();
    let repeated = focus::repeat(&plan, 2);
    let steps = repeated.nemesis.schedule.iter();
    let times = steps.map(|step| {
        (
            crate::campaign::shrink::start_time(step).as_secs(),
            step.hold.0.as_secs(),
        )
    });
    assert_eq!(times.collect::<Vec<_>>(), [(1, 3), (0, 1), (5, 3)]);
    assert_eq!(repeated.time.0.as_secs(), 8);
}

#[test]
fn the_load_is_concentrated_only_by_options_that_the_suite_leaves_open() {
    let text = "{ target: { type: raft-kv }, workload: { type: register }, nodes: 3, clients: 10 }";
    let mut plan = Plan::from_yaml(text);
    let options = |plan: &Plan| {
        let concentrated = focus::concentrate(plan, plan, &["read".into()].into()).unwrap();
        ["keys", "cas_share"].map(|name| concentrated.workload.own_options()[name].clone())
    };
    assert_eq!(options(&plan), [1, 0]);
    plan.workload = plan
        .workload
        .with_options(json!({ "keys": 2 }).as_object().unwrap())
        .unwrap();
    assert_eq!(options(&plan), [2, 0]);
}

#[tokio::test(start_paused = true)]
async fn under_other_settings_a_failure_can_still_fail_but_is_never_fixed() {
    let (saved, _, mut plan) = save(1.0, 600, 0).await;
    plan.origin.stated = [Setting::Fabric, Setting::Recovery].into();
    let symptoms = json!([{ "checker": "recovery", "anomaly": "a" }, saved.symptoms.first()]);
    for (edits, change) in [
        (json!({}), None),
        (json!({ "conditions": {}, "recovery": "1s" }), None),
        (
            json!({ "conditions": {}, "switch": true }),
            Some("`fabric` was \"switch\""),
        ),
        (
            json!({ "symptoms": symptoms, "recovery": "1s" }),
            Some("`recovery`"),
        ),
        (json!({ "nodes": 2 }), Some("`nodes` was \"3\"")),
    ] {
        let mut fields = json!(saved);
        for (name, value) in edits.as_object().unwrap() {
            fields[name] = value.clone();
        }
        let mut failure: SavedFailure = serde_json::from_value(fields).unwrap();
        let trial = failure.to_plan(&plan).unwrap();
        failure.compare_with_suite(&plan, &trial);
        let (verdict, _) = verify(&failure, |_| (1, Pass, 1)).await;
        assert_eq!(
            verdict.status == FixStatus::Fixed,
            change.is_none(),
            "{verdict:?}"
        );
        assert!(verdict.explanation.contains(change.unwrap_or_default()));
        let (verdict, _) = verify(&failure, |_| (1, Violation, 1)).await;
        assert_eq!(verdict.status, FixStatus::StillFails);
    }
}

#[tokio::test(start_paused = true)]
async fn a_trial_whose_faults_reach_less_than_with_the_bug_does_not_count() {
    let (mut failure, _, plan) = save(1.0, 600, 0).await;
    let folder = tempfile::tempdir().unwrap();
    let executor = FakeExecutor::new(|_, _| {
        let mut run = trial_in(folder.path(), Pass, 1);
        let gap = Gap::new(GapKind::Unchecked, "").with_subject("unproxied port");
        run.verdict
            .verdicts
            .push(Verdict::valid("evidence", "").with_gap(gap));
        run.verdict.evidence.skip_reasons = [("clock-jump".into(), "no ptrace".into())].into();
        (1, run)
    });
    for (known, expected) in [
        (&["unproxied port"][..], FixStatus::Undecided),
        (&["skipped clock-jump"], FixStatus::Undecided),
        (&["skipped clock-jump", "unproxied port"], FixStatus::Fixed),
    ] {
        failure.conditions.gaps = known.iter().map(|it| (*it).to_owned()).collect();
        let verified = verify_fix(Path::new("a"), &failure, plan.clone(), executor.engine(4));
        assert_eq!(verified.await.0.status, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn one_failed_audit_rules_out_a_fix() {
    let (failure, ..) = save(1.0, 120, 1).await;
    for (reason, expected) in [
        ("harness-error", FixStatus::Fixed),
        (crate::judge::FAULT_AUDIT, FixStatus::Undecided),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let executor = FakeExecutor::new(|number, _| {
            let mut run = trial_in(folder.path(), Pass, 1);
            if number == 1 {
                (run.verdict.class, run.verdict.reason) = (HarnessError, reason.into());
            }
            (1, run)
        });
        let (verdict, _) = verify_fix(
            Path::new("a"),
            &failure,
            Plan::default(),
            executor.engine(4),
        )
        .await;
        assert_eq!(verdict.status, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_of_the_leader_counts_only_with_a_failover_and_then_waits_for_one() {
    let (mut failure, ..) = save(1.0, 600, 0).await;
    let steps = json!([{ "at": "1s", "hold": "1s", "type": "partition", "shape": "primaries" }]);
    failure.schedule = serde_json::from_value(steps).unwrap();
    let mut plan = Plan::default();
    plan.nemesis.schedule = failure.schedule.clone();
    // An older file does not record what its faults achieved.
    for achieved in [None, Some([achievements::Achievement::Failover].into())] {
        failure.measured.achieved = achieved;
        let folder = tempfile::tempdir().unwrap();
        let executor = FakeExecutor::new(|_, _| (1, trial_in(folder.path(), Pass, 1)));
        let file = Path::new("a");
        let (verdict, _) = verify_fix(file, &failure, plan.clone(), executor.engine(1)).await;
        assert_eq!(verdict.status, FixStatus::Undecided);
        assert!(
            verdict.explanation.contains("after the full wait"),
            "{verdict:?}"
        );
        let requests = executor.requests.take();
        let waits = requests
            .iter()
            .map(|it| it.plan.as_ref().unwrap().nemesis.schedule[0].has_until());
        assert_eq!(Vec::from_iter(waits), [false, true]);
    }
    failure.measured.achieved = Some([].into());
    let (verdict, _) = verify(&failure, |_| (1, Pass, 1)).await;
    assert_eq!(verdict.status, FixStatus::Fixed);
    let operations = verdict.to_result("suite").1.evidence.total.ok;
    assert!(operations >= 100 * failure.measured.trials_wanted());
}

#[tokio::test(start_paused = true)]
async fn a_waived_failover_is_not_awaited() {
    let (mut failure, ..) = save(1.0, 600, 0).await;
    let until = json!({ "system": "fails-over", "within": "3s" });
    let steps = json!([{ "at": "1s", "hold": "1s", "type": "partition", "until": until }]);
    let mut plan = Plan::default();
    plan.nemesis.schedule = serde_json::from_value(steps).unwrap();
    failure.measured.failovers = serde_json::from_value(json!({ "partition": 1 })).unwrap();
    failure.measured.achieved = Some([].into());
    let folder = tempfile::tempdir().unwrap();
    let executor = FakeExecutor::new(|_, _| (1, trial_in(folder.path(), Pass, 1)));
    verify_fix(Path::new("a"), &failure, plan, executor.engine(1)).await;
    let trial = executor.requests.take().remove(0).plan.unwrap();
    let step = &trial.nemesis.schedule[0];
    assert_eq!((step.has_until(), step.hold.0.as_secs()), (false, 4));
}

#[tokio::test(start_paused = true)]
async fn a_failure_that_has_become_rarer_is_measured_again_and_then_needs_many_trials() {
    let (failure, _, plan) = save(1.0, 600, 0).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a.failure.yaml");
    let store = FailureStore::of("built-in", Some(folder.path())).unwrap();
    store.save(&file, &failure).unwrap();
    // Each trial whose number is in `fails` shows the bug.
    let replay = async |seconds: u64, fails: &dyn Fn(usize) -> bool| {
        let executor = FakeExecutor::new(|number, _| {
            let mut run = trial_in(
                folder.path(),
                if fails(number) { Violation } else { Pass },
                1,
            );
            run.run.phases = vec![("load".into(), 1000.0 * seconds as f64)];
            (seconds, run)
        });
        let failure = store::parse(&file).unwrap();
        let (verdict, _) = verify_fix(&file, &failure, plan.clone(), executor.engine(4)).await;
        (verdict, executor.requests.take().len())
    };
    for first_failure in [1, 4] {
        let (verdict, _) = replay(1, &|number| number >= first_failure).await;
        assert_eq!(
            (verdict.status, verdict.new_rate),
            (FixStatus::StillFails, None)
        );
        assert_eq!(store::parse(&file).unwrap().measured, failure.measured);
    }
    let (verdict, _) = replay(1, &|number| number % 16 == 0).await;
    assert!(verdict.describe().contains("rarer"), "{verdict:?}");
    assert_eq!(
        replay(1, &|number| number % 16 == 15).await.0.status,
        FixStatus::StillFails
    );
    let (verdict, trials) = replay(1, &|_| false).await;
    assert_eq!((verdict.status, trials > 100), (FixStatus::Fixed, true));
    assert_eq!(verdict.to_result("suite").0.seed, failure.seed);
    // As many trials of a minute would take too long.
    let (verdict, trials) = replay(60, &|_| false).await;
    assert_eq!((verdict.status, trials), (FixStatus::Undecided, 40));
}

#[tokio::test(start_paused = true)]
async fn only_the_saved_symptom_under_longer_faults_denies_a_fix() {
    use FixStatus::{Fixed, StillFails};
    let (mut failure, _, mut plan) = save(1.0, 600, 0).await;
    let steps = json!([{ "at": "1s", "hold": "2s", "type": "pause" }]);
    plan.nemesis.schedule = serde_json::from_value(steps).unwrap();
    for (anomaly, limit, expected, text) in [
        (
            "lost-write",
            None,
            (StillFails, Violation),
            "25 times as long (up to 50.0 s)",
        ),
        (
            "stale-read",
            None,
            (Fixed, Violation),
            "new problem with faults 25 times",
        ),
        (
            "lost-write",
            Some("20s"),
            (Fixed, Pass),
            "did not return with faults 10 times",
        ),
    ] {
        failure.longest_fault = serde_json::from_value(json!(limit)).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let executor = FakeExecutor::new(|_, request: &TrialRequest| {
            let trial = request.plan.as_ref().unwrap();
            let hold = trial.nemesis.schedule[0].hold.0;
            assert_eq!(trial.timeout > plan.timeout, hold.as_secs() > 2);
            let class = if hold.as_secs() > 30 { Violation } else { Pass };
            let mut run = trial_in(folder.path(), class, 1);
            let mut anomalies = run.verdict.verdicts[0].anomalies.iter_mut();
            anomalies
                .next()
                .into_iter()
                .for_each(|found| found.name = anomaly.into());
            let pause = r#"{"index":2,"time":3,"process":"nemesis","type":"invoke","f":"pause","value":{"id":0,"phase":"inject"}}
{"index":3,"time":4,"process":"nemesis","type":"info","f":"pause","value":{"id":0,"phase":"injected","injection":{"fault":"pause","nodes":["n1"]}}}
"#;
            std::fs::write(
                RunDir::at(&run.directory).history(),
                [HISTORY, pause].concat(),
            )
            .unwrap();
            (1, run)
        });
        let (verdict, run) =
            verify_fix(Path::new("a"), &failure, plan.clone(), executor.engine(4)).await;
        assert_eq!((verdict.status, verdict.class()), expected, "{verdict:?}");
        assert!(verdict.describe().contains(text), "{verdict:?}");
        assert_eq!(
            run.is_some_and(|run| run.directory.exists()),
            expected.1 == Violation
        );
    }
}
