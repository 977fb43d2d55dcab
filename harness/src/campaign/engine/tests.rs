//! The engine, in virtual time.

use std::cell::RefCell;

use super::fake::{FakeExecutor, trial_with};
use super::*;
use crate::suite::plan::Plan;

fn requests(count: usize) -> impl Iterator<Item = TrialRequest> {
    std::iter::repeat_n(TrialRequest::default(), count)
}

/// The nth trial takes 10 + n seconds. Returns the trials that were started and recorded, and the seconds.
async fn run(flow: Flow, limit: u64, stop_after: u64) -> (usize, usize, u64) {
    let executor =
        FakeExecutor::new(|number, _| (10 + number as u64, trial_with(ResultClass::Pass)));
    let (start, stop, mut recorded) = (Instant::now(), executor.stop.0.clone(), 0);
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(stop_after)).await;
        stop.send_replace(true);
    });
    let engine = executor.engine(3).within(Duration::from_secs(limit));
    let record = |_| {
        recorded += 1;
        flow
    };
    engine.run_each(requests(6), record).await;
    (
        executor.requests.take().len(),
        recorded,
        start.elapsed().as_secs(),
    )
}

#[tokio::test(start_paused = true)]
async fn the_policy_the_time_limit_and_the_user_each_end_the_trials() {
    assert_eq!(run(Flow::Continue, 99, 99).await, (6, 6, 27));
    assert_eq!(run(Flow::Drain, 99, 99).await, (3, 3, 12));
    assert_eq!(run(Flow::Cancel, 99, 99).await, (3, 1, 10));
    assert_eq!(run(Flow::Continue, 5, 99).await, (3, 3, 12));
    assert_eq!(run(Flow::Continue, 0, 99).await, (0, 0, 0));
    assert_eq!(run(Flow::Continue, 99, 5).await, (3, 0, 5));
}

/// Runs two trials, of which only the first may end late.
#[derive(Default)]
struct LatePolicy {
    request: TrialRequest,
    started: usize,
    recorded: Vec<usize>,
    late_trials: usize,
}

impl TrialPolicy for LatePolicy {
    type Tag = usize;

    fn next_trial(&mut self, _: Duration) -> Option<(usize, TrialRequest)> {
        self.started += 1;
        (self.started <= 2).then(|| (self.started, self.request.clone()))
    }

    fn record(&mut self, number: usize, _: TrialResult) -> Flow {
        self.recorded.push(number);
        Flow::Continue
    }

    fn name(&self, number: &usize) -> Option<String> {
        Some(format!("run {number}"))
    }

    fn may_run_late(&self, number: &usize) -> bool {
        *number == 1
    }

    fn record_cancelled(&mut self, _: usize, is_late: bool) {
        self.late_trials += usize::from(is_late);
    }
}

#[tokio::test(start_paused = true)]
async fn a_trial_that_is_long_overdue_is_stopped_unless_its_policy_needs_it() {
    for (seconds, recorded, late_trials) in [(14, vec![1, 2], 0), (60, vec![1], 1)] {
        let executor = FakeExecutor::new(|_, _| (seconds, trial_with(ResultClass::Pass)));
        let mut policy = LatePolicy::default();
        let engine = executor.engine(2).within(Duration::from_secs(5));
        engine.run(&mut policy).await;
        policy.recorded.sort_unstable();
        assert_eq!(
            (policy.recorded, policy.late_trials),
            (recorded, late_trials)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_trial_that_has_shown_a_warning_since_the_limit_may_finish() {
    // The limit is at 5 s, and overdue trials are stopped at 15 s.
    for (warning_seconds, late_trials) in [(0..3, 1), (0..8, 0), (8..12, 0), (8..60, 0)] {
        let folder = tempfile::tempdir().unwrap();
        let request = TrialRequest::default().showing_warnings(folder.path());
        let mut policy = LatePolicy {
            request: request.unwrap(),
            ..LatePolicy::default()
        };
        let file = policy.request.warning_file.clone().unwrap();
        let start = Instant::now();
        let steps = RefCell::new(Vec::new());
        let warn = |event| {
            if let TrialEvent::Step(text) = event {
                steps.borrow_mut().push(text);
            }
            let is_shown = warning_seconds.contains(&start.elapsed().as_secs());
            std::fs::write(&**file, if is_shown { "n1 is silent" } else { "" }).unwrap();
        };
        let executor = FakeExecutor::new(|_, _| (60, trial_with(ResultClass::Pass)));
        let engine = TrialEngine {
            on_event: &warn,
            ..executor.engine(2)
        };
        engine.within(Duration::from_secs(5)).run(&mut policy).await;
        assert_eq!(policy.late_trials, late_trials, "{warning_seconds:?}");
        assert!(steps.take().contains(&"run 2: n1 is silent".into()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_suspended_trial_is_repeated_unless_it_has_found_an_anomaly() {
    use ResultClass::{HarnessError, Inconclusive, Pass, Violation};
    for (first, is_always_suspended, started, expected) in [
        (Violation, false, 1, Violation),
        (Pass, false, 2, Pass),
        (Inconclusive, false, 2, Pass),
        (HarnessError, false, 2, Pass),
        (Pass, true, 1 + REPETITIONS_MAX as usize, Pass),
    ] {
        let script = |number, _: &_| (10, trial_with(if number == 0 { first } else { Pass }));
        let executor = FakeExecutor::new(script);
        // The engine reports its progress while each trial runs.
        let suspend = |_| {
            if is_always_suspended || executor.requests.borrow().len() == 1 {
                (executor.suspended).update(|total| total + Duration::from_secs(1));
            }
        };
        let engine = TrialEngine {
            on_event: &suspend,
            ..executor.engine(1)
        };
        let mut recorded = Vec::new();
        let record = |result| {
            recorded.push(class_of(&result));
            Flow::Continue
        };
        engine.run_each(requests(1), record).await;
        assert_eq!(recorded, [expected]);
        assert_eq!(executor.requests.borrow().len(), started, "{first:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn trials_that_overload_the_machine_begin_again_with_fewer_at_once() {
    let open = Jobs::for_gates(None).at_most(2);
    let given = Jobs::for_gates(std::num::NonZeroUsize::new(2));
    // Each of four trials takes 20 s. The load follows from how many have been started.
    type Load = fn(usize) -> usize;
    let cases: [(Jobs, Load, _); 4] = [
        (open, |_| 7, (4, 2, 40)),
        (given, |_| 30, (4, 2, 40)),
        (open, |_| 30, (6, 1, 84)),
        (open, |started| if started > 2 { 30 } else { 0 }, (6, 1, 65)),
    ];
    for (jobs, load, expected) in cases {
        let mut executor = FakeExecutor::new(|_, _| (20, trial_with(ResultClass::Pass)));
        executor.load = load;
        let (engine, start) = (executor.engine(1).with_jobs(jobs), Instant::now());
        let mut recorded = Vec::new();
        let record = |result| {
            recorded.push(class_of(&result));
            Flow::Continue
        };
        engine.run_each(requests(4), record).await;
        assert_eq!(recorded, [ResultClass::Pass; 4]);
        let started = executor.requests.borrow().len();
        assert_eq!(
            (started, engine.job_count(), start.elapsed().as_secs()),
            expected
        );
    }
}

#[tokio::test(start_paused = true)]
async fn long_trials_report_progress() {
    let executor = FakeExecutor::new(|_, _| (10, trial_with(ResultClass::Violation)));
    let events = RefCell::new(Vec::new());
    let engine = TrialEngine {
        on_event: &|event| events.borrow_mut().push(event),
        ..executor.engine(2)
    };
    engine
        .within(Duration::from_secs(60))
        .run_each(requests(3), |_| Flow::Continue)
        .await;
    let progress = TrialProgress {
        finished: 2,
        failed: 2,
        running: 1,
        expected: None,
        time_left: Some(Duration::from_secs(45)),
    };
    let events = events.into_inner();
    assert!(
        events.contains(&TrialEvent::Progress(progress)),
        "{events:?}"
    );
    assert_eq!(events.last(), Some(&TrialEvent::Idle));
}

#[test]
fn a_trial_without_a_verdict_is_in_no_rate() {
    let mut tally = TrialTally::default();
    let runs = ResultClass::BY_WEIGHT.map(|class| Ok(trial_with(class)));
    for result in runs.into_iter().chain([Err(String::new())]) {
        tally.add(&TrialOutcome::of(&result, |verdict| verdict.headline()));
    }
    assert_eq!(
        (tally.rate().hits, tally.rate().trials, tally.total()),
        (1, 2, 8)
    );
}

#[test]
fn only_deterministic_trials_and_random_faults_get_seeds_of_their_own() {
    let mut plan = Plan {
        seed: 7,
        ..Plan::default()
    };
    let seeds = |plan: &Plan| [0, 1].map(|number| trial_seed(plan, number));
    assert_eq!(seeds(&plan), [7, 7]);
    plan.deterministic.get_or_insert_default();
    assert_eq!(seeds(&plan), [7, 8]);
}
