//! Tests of steps, overlap, conflicts and budgets, with paused time.

use tokio::time::Instant;

use super::tests::Run;
use super::*;
use crate::context::Processes;
use crate::context::fake::fake_context;
use crate::schedule::plan::plan_from_json;
use crate::schedule::{DisruptionBudget, EventSource, ProgressSource, SystemState};
use serde_json::{Value as Json, json};
use std::task::Poll;
use tribunal_results::options::DurationRange;
use tribunal_results::{NodeId, NodeState};

fn plan_with_steps(steps: Json) -> NemesisPlan {
    NemesisPlan {
        schedule: serde_json::from_value(steps).unwrap(),
        ..NemesisPlan::default()
    }
}

fn elapsed_ms(since: Instant) -> u128 {
    since.elapsed().as_millis()
}

#[tokio::test(start_paused = true)]
async fn steps_begin_at_their_times_overlap_and_end_by_themselves() {
    let (context, fake) = fake_context(3).await;
    let plan = plan_with_steps(json!([
        {"at": "2s", "hold": "1s", "type": "pause", "nodes": ["n2"]},
        {"at": "500ms", "hold": "2s", "type": "kill", "nodes": ["n1"]},
    ]));
    let start = Instant::now();
    let mut run = Run::start(&plan, &context, 1);
    assert_eq!(run.next_events(2).await[1].id, 1);
    assert_eq!(elapsed_ms(start), 500);
    assert_eq!(run.next_events(2).await[1].id, 0);
    assert_eq!(elapsed_ms(start), 2000);
    assert_eq!(fake.state("n1"), NodeState::Killed);
    assert_eq!(fake.state("n2"), NodeState::Paused);
    assert_eq!(run.next_events(2).await[1].id, 1);
    assert_eq!(elapsed_ms(start), 2500);
    assert_eq!(run.next_events(2).await[1].bit, Some(true));
    assert_eq!(elapsed_ms(start), 3000);
    run.wait_for_end().await;
}

#[tokio::test(start_paused = true)]
async fn a_suspension_heals_faults_and_delays_the_next() {
    let (context, fake) = fake_context(3).await;
    let plan = plan_with_steps(json!([
        {"at": "1s", "hold": "60s", "type": "pause", "nodes": ["n2"]},
        {"at": "2s", "hold": "1s", "type": "pause", "nodes": ["n1"]},
    ]));
    let start = Instant::now();
    let mut run = Run::start(&plan, &context, 1);
    run.next_events(2).await;
    run.triggers.suspend_faults(Duration::from_secs(5)).await;
    assert_ne!(fake.state("n2"), NodeState::Paused);
    assert_eq!(run.next_events(4).await[3].id, 1);
    assert_eq!(elapsed_ms(start), 6000);
    run.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_awaits_its_events_in_turn_and_strikes_their_node() {
    let (context, fake) = fake_context(3).await;
    let events = json!([{"role": "lead*"}, {"operation": "write", "count": 2}]);
    let plan = plan_with_steps(json!([{"at": "1s", "await": events, "type": "pause"}]));
    let mut run = Run::start(&plan, &context, 1);
    for (wait, source, node, name) in [
        (500, EventSource::Role, "n1", "leader"),
        (600, EventSource::Role, "n3", "follower"),
        (1, EventSource::Role, "n2", "leader"),
        (1, EventSource::Operation, "n2", "write"),
        (1, EventSource::Operation, "n1", "write"),
        (1, EventSource::Operation, "n2", "read"),
        (1, EventSource::Operation, "n2", "write"),
    ] {
        sleep(Duration::from_millis(wait)).await;
        assert_eq!(fake.state("n2"), NodeState::Ready);
        run.triggers.report(source, node, name);
    }
    let injected = run.next_events(2).await.remove(1);
    assert_eq!(injected.what, "pause n2, as n2 has acknowledged write");
    assert_eq!(fake.state("n2"), NodeState::Paused);
    run.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_step_whose_event_does_not_occur_is_reported_as_skipped() {
    let (context, _) = fake_context(3).await;
    let plan = plan_with_steps(json!([{"at": "1s", "await": {"restart": "*"}, "type": "kill"}]));
    let mut run = Run::start(&plan, &context, 1);
    let skipped = run.next_events(2).await.remove(1).skipped;
    assert!(
        skipped
            .unwrap()
            .starts_with("the awaited event did not occur")
    );
    run.stop().await;
}

#[test]
fn steps_contribute_their_setup_needs() {
    let injection = json!({"fault": "clock-jump", "nodes": ["n2"]});
    let plan = plan_with_steps(json!([
        {"at": "1s", "hold": "1s", "type": "lose-unsynced", "nodes": ["n1"]},
        {"at": "2s", "hold": "1s", "type": "kill", "nodes": ["n1"]},
        {"at": "3s", "hold": "1s", "injection": injection},
    ]));
    assert_eq!(
        plan.needs(),
        [
            crate::FaultRequirement::Disk,
            crate::FaultRequirement::Clocks
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_step_waits_for_its_trigger() {
    let (context, fake) = fake_context(3).await;
    let plan = plan_with_steps(json!([
        {"after": {"ok": "append", "count": 2}, "hold": "1s", "type": "kill", "nodes": ["n3"]},
    ]));
    let mut run = Run::start(&plan, &context, 1);
    sleep(Duration::from_secs(60)).await;
    assert!(fake.calls().is_empty());
    run.triggers.report(EventSource::Ok, "", "append");
    run.triggers.report(EventSource::Ok, "", "append");
    assert_eq!(run.next_events(2).await[1].skipped, None);
    assert_eq!(fake.state("n3"), NodeState::Killed);
    assert_eq!(run.stop().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_stop_before_its_moment_leaves_a_step_undone() {
    let (context, fake) = fake_context(3).await;
    let plan = plan_with_steps(json!([{"at": "2s", "hold": "1s", "type": "kill"}]));
    assert_eq!(Run::start(&plan, &context, 1).stop().await, []);
    assert!(fake.calls().is_empty());
}

#[tokio::test(start_paused = true)]
async fn what_was_injected_can_be_injected_again_on_other_processes() {
    let (first, _) = fake_context(5).await;
    let drawn = plan_from_json(json!([{"type": "kill"}, {"type": "partition"}]));
    let mut run = Run::start(&drawn, &first, 3);
    let events = run.next_events(8).await;
    let steps: Vec<Json> = events
        .iter()
        .filter(|event| event.phase == FaultPhase::Injected)
        .map(|event| json!({"at": "1s", "hold": "1s", "injection": event.injection}))
        .collect();
    run.stop().await;
    let (second, fake) = fake_context(5).await;
    fake.set_state("n1", NodeState::Ready, Some(4242));
    let mut run = Run::start(&plan_with_steps(json!(steps)), &second, 99);
    let mut again = run.next_events(8).await;
    again.retain(|event| event.phase == FaultPhase::Injected);
    again.sort_by_key(|event| event.id);
    let injected = events.iter().filter(|e| e.phase == FaultPhase::Injected);
    for (first, second) in injected.zip(&again) {
        assert_eq!((&first.nodes, &first.links), (&second.nodes, &second.links));
        for (node, pid) in second.injection["detail"]["pids"]
            .as_object()
            .into_iter()
            .flatten()
        {
            // The proof refers to the new processes, not to the recorded ones.
            assert_eq!(second.proof[node]["pid"], *pid);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_node_is_resumed_before_it_is_killed() {
    let (context, fake) = fake_context(3).await;
    let plan = plan_with_steps(json!([
        {"at": "1s", "hold": "60s", "type": "pause", "nodes": ["n1"]},
        {"at": "3s", "hold": "1s", "injection": {
            "fault": "kill", "nodes": ["n1"], "links": [], "what": "kill n1", "detail": {}}},
    ]));
    let start = Instant::now();
    let mut run = Run::start(&plan, &context, 1);
    let events = run.next_events(8).await;
    assert_eq!(
        elapsed_ms(start),
        4000,
        "the pause does not last its whole minute"
    );
    assert_eq!(
        fake.calls(),
        ["pause n1", "resume n1", "kill n1", "start n1"]
    );
    assert_eq!((events[3].id, events[3].bit), (0, Some(true)));
    run.wait_for_end().await;
}

#[tokio::test(start_paused = true)]
async fn a_fault_on_a_link_ends_the_one_before_on_that_link_alone() {
    let (context, _) = fake_context(3).await;
    let plan = plan_with_steps(json!([
        {"at": "1s", "hold": "60s", "type": "delay", "links": [["n1", "n2"]]},
        {"at": "2s", "hold": "1s", "type": "delay", "links": [["n2", "n3"]]},
        {"at": "5s", "hold": "1s", "type": "delay", "links": [["n1", "n2"]]},
    ]));
    let start = Instant::now();
    let mut run = Run::start(&plan, &context, 1);
    let mut times = std::collections::BTreeMap::new();
    for _ in 0..12 {
        let event = run.next_event().await;
        assert_eq!(event.skipped, None);
        times.insert(
            (event.id, event.phase == FaultPhase::Healed),
            elapsed_ms(start),
        );
    }
    let healed = [0, 1, 2].map(|id| times[&(id, true)]);
    assert_eq!(healed, [5000, 3000, 6000]);
    run.wait_for_end().await;
}

#[tokio::test(start_paused = true)]
async fn probability_zero_injects_nothing() {
    let (context, fake) = fake_context(3).await;
    let mut plan = plan_from_json(json!([{"type": "kill"}, {"type": "pause"}]));
    plan.probability = 0.0;
    let run = Run::start(&plan, &context, 1);
    sleep(Duration::from_secs(600)).await;
    assert_eq!(run.stop().await, []);
    assert!(fake.calls().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_budget_delays_or_refuses_faults_that_exceed_it() {
    let (context, fake) = fake_context(3).await;
    let mut plan = plan_with_steps(json!([
        {"at": "1s", "hold": "5s", "type": "kill", "nodes": ["n1"]},
        {"at": "2s", "hold": "1s", "type": "pause", "nodes": ["n2"]},
        {"at": "3s", "hold": "1s", "type": "kill", "nodes": "all"},
        {"at": "4s", "hold": "1s", "type": "delay"},
    ]));
    plan.budget = DisruptionBudget::Minority;
    let start = Instant::now();
    let mut run = Run::start(&plan, &context, 1);
    let mut times = std::collections::BTreeMap::new();
    for _ in 0..16 {
        let event = run.next_event().await;
        if event.phase == FaultPhase::Injected {
            times.insert(event.id, (elapsed_ms(start), event.skipped));
        }
    }
    assert_eq!(times[&0].0, 1000);
    assert_eq!(times[&1], (6000, None), "n2 only after n1 is back");
    let refused = times[&2].1.as_ref().unwrap();
    assert!(
        refused.contains("n2,n3 would be unavailable") && refused.contains("allows at most 1"),
        "{refused}"
    );
    assert_eq!(times[&3], (4000, None), "a delay disables no node");
    assert!(!fake.calls().contains(&"kill n3".to_owned()));
    run.wait_for_end().await;
}

/// The largest number of simultaneous faults within a minute, and when each began.
async fn measure_overlap(plan: &NemesisPlan) -> (usize, Vec<u128>) {
    let (context, _) = fake_context(5).await;
    let mut run = Run::start(plan, &context, 4);
    let (start, mut now, mut most, mut starts) = (Instant::now(), 0_usize, 0, Vec::new());
    while elapsed_ms(start) < 60_000 {
        match run.next_event().await.phase {
            FaultPhase::Injected => {
                now += 1;
                most = most.max(now);
                starts.push(elapsed_ms(start));
            }
            FaultPhase::Healed => now -= 1,
            FaultPhase::Inject | FaultPhase::Heal => {}
        }
    }
    run.stop().await;
    (most, starts)
}

#[tokio::test(start_paused = true)]
async fn as_many_faults_overlap_as_the_plan_says_and_begin_no_faster_than_its_interval() {
    let mut plan = plan_from_json(json!([
        {"type": "kill", "nodes": ["n1"]}, {"type": "pause", "nodes": ["n2"]},
        {"type": "delay", "links": [["n3", "n4"]]},
    ]));
    plan.hold = DurationRange::millis(2000, 3000);
    plan.quiet = DurationRange::millis(0, 100);
    assert_eq!(measure_overlap(&plan).await.0, 1);
    plan.overlap = 3;
    assert_eq!(measure_overlap(&plan).await.0, 3);
    plan.interval = Some(DurationRange::millis(1500, 1500));
    let (_, starts) = measure_overlap(&plan).await;
    assert!(starts.windows(2).all(|w| w[1] - w[0] >= 1500), "{starts:?}");
    assert!(starts.len() > 25, "{starts:?}");
}

/// `n2` serves after 5 s, and `n3` replaces it after this many.
#[derive(Debug)]
struct SlowSystem(u64);

impl ProgressSource for SlowSystem {
    fn delays_next_fault(&self, _: Duration) -> bool {
        false
    }

    fn poll_state(
        &self,
        state: SystemState,
        nodes: &[NodeId],
        waited: Duration,
    ) -> Poll<Option<NodeId>> {
        match state {
            SystemState::Serves if waited.as_secs() >= 5 => Poll::Ready(Some("n2".into())),
            SystemState::FailsOver if waited.as_secs() >= self.0 && &*nodes[0] == "n2" => {
                Poll::Ready(Some("n3".into()))
            }
            _ => Poll::Pending,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_schedule_stands_still_until_the_system_reacts_or_the_limit_has_passed() {
    let plan = plan_with_steps(json!([
        {"at": "1s", "await": {"system": "serves"}, "until": {"system": "fails-over"}, "hold": "2s", "type": "kill"},
        {"at": "4s", "type": "pause", "nodes": ["n1"]},
    ]));
    for (failover, waited) in [(0, 0), (30, 30), (999, 75)] {
        let (context, fake) = fake_context(3).await;
        let (start, mut run) = (Instant::now(), Run::start(&plan, &context, 1));
        run.triggers
            .await_progress_of(Arc::new(SlowSystem(failover)));
        run.next_events(2).await;
        assert_eq!(
            (start.elapsed().as_secs(), fake.state("n2")),
            (6, NodeState::Killed)
        );
        let healed = &run.next_events(2).await[1];
        assert_eq!((healed.id, start.elapsed().as_secs()), (0, 8 + waited));
        assert_eq!(healed.proof["incomplete"].is_null(), failover == waited);
        run.next_events(2).await;
        assert_eq!(start.elapsed().as_secs(), 9 + waited);
        assert_eq!(run.triggers.overtime().as_secs(), 5 + waited);
        run.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn steps_strike_the_victim_of_an_earlier_one_however_long_that_lasts() {
    let plan = plan_with_steps(json!([
        {"at": "0s", "hold": "1s", "type": "partition", "shape": [["n1"]]},
        {"at": "2s", "await": {"system": "serves"}, "until": {"system": "fails-over"}, "hold": "1s", "type": "partition"},
        {"at": "0s", "await": {"struck": "partition"}, "type": "pause"},
        {"at": "0s", "await": {"healed": "partition"}, "type": "kill"},
    ]));
    let (context, fake) = fake_context(3).await;
    let (start, mut run) = (Instant::now(), Run::start(&plan, &context, 1));
    run.triggers.await_progress_of(Arc::new(SlowSystem(60)));
    run.next_events(8).await;
    assert_eq!(fake.state("n2"), NodeState::Paused);
    assert_eq!(run.next_events(6).await[5].id, 3);
    assert_eq!(fake.state("n2"), NodeState::Killed);
    assert!(start.elapsed().as_secs() >= 68);
    run.stop().await;

    let dangling = plan_with_steps(json!([{"after": {"healed": "kill"}, "type": "kill"}]));
    assert!(crate::schedule::check(&dangling).is_err());
}

#[tokio::test(start_paused = true)]
async fn every_key_takes_every_event_and_misses_none_of_a_burst() {
    let plan = plan_with_steps(json!([
        {"when": {"role": "candidate"}, "await": {"log": "vote", "count": 3}, "until": {"leader": "n1"}, "type": "pause"},
    ]));
    let (context, fake) = fake_context(3).await;
    let mut run = Run::start(&plan, &context, 1);
    sleep(Duration::from_secs(500)).await;
    run.triggers.report(EventSource::Role, "n3", "candidate");
    sleep(Duration::from_secs(1)).await;
    for node in ["n2", "n2", "n3", "n1"] {
        run.triggers.report(EventSource::Log, node, "a vote");
    }
    run.next_events(2).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(fake.state("n3"), NodeState::Paused);
    run.triggers.report(EventSource::Leader, "n1", "n1");
    assert!(run.next_events(2).await[1].proof["incomplete"].is_null());
    run.stop().await;
}

#[tokio::test(start_paused = true)]
async fn random_faults_keep_clear_of_a_step_that_waits_for_the_system() {
    let mut plan = plan_from_json(json!([{"type": "pause", "nodes": ["n2"]}]));
    let step = json!([{"at": "3s", "await": {"system": "serves"}, "until": {"system": "fails-over"}, "type": "kill"}]);
    plan.schedule = plan_with_steps(step).schedule;
    let (context, _fake) = fake_context(3).await;
    let mut run = Run::start(&plan, &context, 1);
    run.triggers.await_progress_of(Arc::new(SlowSystem(30)));
    let events = run.next_events(40).await;
    let own = events.chunks(4).find(|it| it[0].id == 0).unwrap();
    assert!(
        own.iter()
            .all(|it| it.id == 0 && it.proof["incomplete"].is_null())
    );
    assert_ne!(events[39].id, 0);
    run.stop().await;
}
