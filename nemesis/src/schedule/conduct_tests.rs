//! Tests of the schedule, with fake processes and paused time.

use super::*;
use crate::context::Processes;
use crate::context::fake::{FakeProcesses, NOWHERE, fake_context, fake_context_with};
use crate::faults::heal_all;
use crate::rng::stream;
use crate::schedule::plan::plan_from_json;
use crate::schedule::{FaultPlan, OwnFaults};
use crate::{Fault, OwnFault};
use serde_json::Value as Json;
use serde_json::json;
use std::sync::Arc;
use tokio::sync::mpsc::Receiver;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tribunal_results::NodeState;
use tribunal_results::options::{DurationRange, OptionError};
use tribunal_targets::Pending;

/// Longer than any plan here takes. Paused time skips ahead, so a test fails instead of hanging.
const TEST_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn expect_in_time<T>(description: &str, work: impl Future<Output = T>) -> T {
    let ended = timeout(TEST_TIMEOUT, work).await;
    ended.unwrap_or_else(|_| panic!("waits for ever: {description}"))
}

pub(super) struct Run {
    events: Receiver<FaultEvent>,
    stop: watch::Sender<bool>,
    pub(super) conducted: JoinHandle<()>,
    pub(super) triggers: Arc<StepTriggers>,
}

impl Run {
    pub(super) fn start(plan: &NemesisPlan, context: &FaultContext, seed: u64) -> Self {
        let (report, events) = mpsc::channel(16);
        let stop = watch::Sender::new(false);
        let (plan, context, stopped) = (plan.clone(), context.clone(), stop.subscribe());
        let triggers = Arc::new(StepTriggers::of(&plan));
        let theirs = Arc::clone(&triggers);
        let conducted = tokio::spawn(async move {
            let triggers = theirs;
            conduct(&plan, &context, seed, &report, triggers, stopped).await;
        });
        Self {
            events,
            stop,
            conducted,
            triggers,
        }
    }

    pub(super) async fn next_event(&mut self) -> FaultEvent {
        expect_in_time("the next event", self.events.recv())
            .await
            .unwrap()
    }

    /// Waits until the schedule is over.
    pub(super) async fn wait_for_end(self) {
        expect_in_time("the end", self.conducted).await.unwrap();
    }

    pub(super) async fn next_events(&mut self, n: usize) -> Vec<FaultEvent> {
        let mut events = Vec::new();
        while events.len() < n {
            events.push(self.next_event().await);
        }
        events
    }

    /// Stops, and returns the events that were left.
    pub(super) async fn stop(mut self) -> Vec<FaultEvent> {
        self.stop.send_replace(true);
        let mut left = Vec::new();
        while let Some(event) = expect_in_time("the last event", self.events.recv()).await {
            left.push(event);
        }
        expect_in_time("the end", self.conducted).await.unwrap();
        left
    }
}

const PHASES: [FaultPhase; 4] = [
    FaultPhase::Inject,
    FaultPhase::Injected,
    FaultPhase::Heal,
    FaultPhase::Healed,
];

/// Faults that need only fake processes and a fabric.
pub(super) const PLAIN: [&str; 8] = [
    "kill",
    "terminate",
    "restart",
    "pause",
    "delay",
    "partition",
    "reset",
    "refuse",
];

fn all_plain_faults() -> Json {
    json!(PLAIN.map(|name| json!({ "type": name })))
}

#[tokio::test(start_paused = true)]
async fn each_round_runs_every_fault_and_retries_ineffective_ones() {
    let (context, _) = fake_context(3).await;
    let mut run = Run::start(&plan_from_json(all_plain_faults()), &context, 7);
    let mut id = 0;
    for _ in 0..2 {
        let mut met: Vec<(String, Vec<FaultEvent>)> = Vec::new();
        while met.len() < PLAIN.len() || !needs_no_retry(&met[met.len() - 1].1) {
            let events = run.next_events(4).await;
            let phases: Vec<FaultPhase> = events.iter().map(|e| e.phase).collect();
            assert_eq!(phases, PHASES);
            assert!(events.iter().all(|e| e.id == id));
            assert!(events.iter().all(|e| e.fault == events[0].fault));
            assert_eq!(events[1].skipped, None);
            assert_eq!(events[1].injection["fault"], events[0].fault);
            id += 1;
            match met
                .last_mut()
                .filter(|(fault, _)| *fault == events[0].fault)
            {
                Some((_, healed)) => healed.push(events[3].clone()),
                None => met.push((events[0].fault.clone(), vec![events[3].clone()])),
            }
        }
        // There is no traffic on the links here.
        assert!(
            met.iter().all(|(_, healed)| needs_no_retry(healed)),
            "{met:?}"
        );
        assert!(met.iter().any(|(_, healed)| healed.len() == 3), "{met:?}");
        met.sort_by(|a, b| a.0.cmp(&b.0));
        met.dedup_by(|a, b| a.0 == b.0);
        assert_eq!(met.len(), PLAIN.len());
    }
    run.stop().await;
}

/// Whether a fault with these results, in order, is not injected again.
fn needs_no_retry(healed: &[FaultEvent]) -> bool {
    let had_effect = |event: &FaultEvent| event.bit == Some(true);
    let (last, before) = healed.split_last().unwrap();
    !before.iter().any(had_effect) && (had_effect(last) || healed.len() == 3)
}

#[tokio::test(start_paused = true)]
async fn a_kill_is_proved_by_pids_and_healed_after_the_hold() {
    let (context, fake) = fake_context(3).await;
    let mut plan = plan_from_json(json!([{"type": "kill", "nodes": ["n2"]}]));
    plan.quiet = DurationRange::millis(100, 100);
    plan.hold = DurationRange::millis(500, 500);
    let start = Instant::now();
    let mut run = Run::start(&plan, &context, 1);
    let injected = run.next_events(2).await.pop().unwrap();
    assert!(start.elapsed().as_millis() >= 100);
    assert_eq!(fake.state("n2"), NodeState::Killed);
    let healed = run.next_events(2).await.pop().unwrap();
    assert!(start.elapsed().as_millis() >= 600);
    let old = &injected.proof["n2"]["pid"];
    assert_eq!(&healed.proof["n2"]["old_pid"], old);
    assert_ne!(&healed.proof["n2"]["new_pid"], old);
    assert_eq!(healed.bit, Some(true));
    assert_eq!(fake.calls(), ["kill n2", "start n2"]);
    run.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stop_in_the_hold_heals_and_reports() {
    let (context, fake) = fake_context(3).await;
    let mut plan = plan_from_json(json!([{"type": "pause", "nodes": "all"}]));
    plan.hold = DurationRange::millis(1_000_000, 1_000_000);
    let mut run = Run::start(&plan, &context, 1);
    run.next_events(2).await;
    assert_eq!(fake.state("n3"), NodeState::Paused);
    let start = Instant::now();
    let left = run.stop().await;
    assert!(start.elapsed().as_millis() < 1_000);
    let phases: Vec<FaultPhase> = left.iter().map(|e| e.phase).collect();
    assert_eq!(phases, PHASES[2..]);
    assert_eq!(left[1].bit, Some(true));
    assert_eq!(fake.state("n3"), NodeState::Ready);
}

#[tokio::test(start_paused = true)]
async fn after_a_change_other_faults_begin_and_what_is_in_force_stays() {
    let (context, fake) = fake_context(3).await;
    let faults = |kind: &str, node: &str, hold| NemesisPlan {
        quiet: DurationRange::millis(100, 100),
        hold: DurationRange::millis(hold, hold),
        ..plan_from_json(json!([{"type": kind, "nodes": [node]}]))
    };
    let mut first = faults("pause", "n1", 5_000);
    let late = json!([{"at": "1s", "hold": "1s", "type": "kill", "nodes": ["n2"]}]);
    first.schedule = serde_json::from_value(late).unwrap();
    let mut run = Run::start(&first, &context, 1);
    run.next_events(2).await;
    run.triggers.change(NemesisChange {
        seed: 2,
        nemesis: Some(faults("kill", "n3", 300)),
    });
    run.next_events(2).await;
    let states = ["n1", "n3"].map(|node| fake.state(node));
    assert_eq!(states, [NodeState::Paused, NodeState::Killed]);
    let start = Instant::now();
    let mut healed = Vec::new();
    while start.elapsed().as_secs() < 9 {
        let event = run.next_event().await;
        healed.extend((event.phase == FaultPhase::Healed).then_some(event.what));
    }
    let paused = healed
        .iter()
        .filter(|description| description.contains("n1"));
    assert_eq!(paused.count(), 1, "{healed:?}");
    assert!(
        !healed.iter().any(|description| description.contains("n2")),
        "{healed:?}"
    );
    run.stop().await;
}

#[tokio::test(start_paused = true)]
async fn changes_before_the_schedule_begins_are_applied() {
    let (context, _) = fake_context(3).await;
    let kills = plan_from_json(json!([{"type": "kill", "nodes": "one"}]));
    let faults = async |mut run: Run| {
        let events = run.next_events(24).await;
        run.stop().await;
        Vec::from_iter(events.into_iter().map(|event| (event.fault, event.nodes)))
    };
    let expected = faults(Run::start(&kills, &context, 3)).await;
    // The schedule's task does not run before this one awaits.
    let run = Run::start(&plan_from_json(json!([{"type": "pause"}])), &context, 1);
    for (seed, nemesis) in [(2, Some(kills)), (3, None)] {
        run.triggers.change(NemesisChange { seed, nemesis });
    }
    assert_eq!(faults(run).await, expected);
}

#[tokio::test(start_paused = true)]
async fn another_seed_chooses_anew_at_once() {
    let (context, _) = fake_context(3).await;
    let faults = NemesisPlan {
        quiet: DurationRange::millis(1, 1_000_000),
        ..plan_from_json(json!([{"type": "kill", "nodes": "one"}]))
    };
    let hits = async |seed, other: Option<u64>| {
        let mut run = Run::start(&faults, &context, seed);
        if let Some(seed) = other {
            // It waits for its first fault.
            sleep(Duration::from_millis(1)).await;
            let nemesis = None;
            run.triggers.change(NemesisChange { seed, nemesis });
        }
        let start = Instant::now();
        let mut events = run.next_events(6).await;
        run.stop().await;
        events.retain(|event| event.phase == FaultPhase::Inject);
        let hit = Vec::from_iter(events.into_iter().map(|event| event.nodes));
        (hit, start.elapsed().as_millis())
    };
    assert_eq!(hits(1, Some(2)).await, hits(2, None).await);
    assert_ne!(hits(1, None).await, hits(2, None).await);
}

#[tokio::test(start_paused = true)]
async fn a_fault_heals_without_an_event_receiver() {
    let (context, fake) = fake_context(1).await;
    let mut run = Run::start(&plan_from_json(json!([{"type": "kill"}])), &context, 1);
    run.next_events(1).await;
    run.events.close();
    run.stop.send_replace(true);
    while expect_in_time("the last event", run.events.recv())
        .await
        .is_some()
    {}
    run.wait_for_end().await;
    assert_eq!(fake.calls(), ["kill n1", "start n1"]);
}

#[tokio::test(start_paused = true)]
async fn a_fault_that_cannot_happen_is_skipped_with_the_reason() {
    let unknown = "no eligible node (the leader is unknown: no node reports that role)";
    let died = "no eligible node (no node is running)";
    let kill = json!({"type": "kill"});
    let leader = json!({"type": "kill", "nodes": "leader"});
    let primaries = json!({"type": "partition", "shape": "primaries"});
    for (fault, state, expected) in [
        (leader, NodeState::Ready, unknown),
        (primaries, NodeState::Ready, unknown),
        // A node that died is a finding.
        (kill.clone(), NodeState::Died, died),
        (kill, NodeState::Ready, "n1: the process does not exit"),
    ] {
        let immortal = |fake: &mut FakeProcesses| fake.immortal.push("n1".into());
        let (context, fake) = fake_context_with(1, NOWHERE, immortal).await;
        fake.set_state("n1", state, Some(9));
        let mut run = Run::start(&plan_from_json(json!([fault])), &context, 1);
        let events = run.next_events(4).await;
        assert_eq!(events[1].skipped.as_deref(), Some(expected));
        assert_eq!(events[3].bit, Some(false));
        run.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_fault_waits_for_recovery_or_its_deadline() {
    for (takes, waited) in [(7, 7), (100, 10)] {
        let slow = |fake: &mut FakeProcesses| fake.ready_after = Duration::from_secs(takes);
        let (context, _) = fake_context_with(3, NOWHERE, slow).await;
        let mut plan = plan_from_json(json!([{"type": "kill", "nodes": "one"}]));
        plan.quiet = DurationRange::millis(100, 100);
        let mut run = Run::start(&plan, &context, 1);
        run.next_events(4).await;
        let healed = Instant::now();
        run.next_event().await;
        assert_eq!(healed.elapsed().as_secs(), waited);
        run.stop().await;
    }
}

/// Fails in the way that its options name.
struct Clumsy;

impl Fault for Clumsy {
    fn name(&self) -> &'static str {
        "clumsy"
    }

    fn about(&self) -> &'static str {
        "fails"
    }

    fn colour(&self) -> &'static str {
        "#000000"
    }

    fn check_options(&self, _: &Json) -> Result<(), OptionError> {
        Ok(())
    }

    fn resolve(&self, options: &Json, _: &FaultContext, _: &mut Pcg64Mcg) -> Option<Injection> {
        assert_ne!(options, "resolve", "cannot choose");
        Some(Injection {
            fault: "clumsy".into(),
            nodes: vec!["n1".into()],
            links: Vec::new(),
            what: String::new(),
            detail: options.clone(),
        })
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            context.processes.pause("n1").await.unwrap();
            assert_ne!(injection.detail, "inject", "cannot inject");
            if injection.detail == "hang" {
                std::future::pending::<()>().await;
            }
            InjectionOutcome::Installed(Json::Null)
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            assert_ne!(injection.detail, "heal", "cannot heal");
            context.processes.resume("n1").await.unwrap();
            HealOutcome {
                bit: true,
                proof: Json::Null,
            }
        })
    }
}

/// Runs one failing fault, checks that the node runs again, and returns the events.
async fn run_clumsy_fault(how: &str) -> Vec<FaultEvent> {
    let (context, fake) = fake_context(1).await;
    let (report, mut events) = mpsc::channel(16);
    let stop = watch::Sender::new(false);
    let plan = NemesisPlan {
        own: OwnFaults(vec![&OwnFault(Clumsy)]),
        ..NemesisPlan::default()
    };
    let runner = NemesisRunner::new(&plan, &context, 1, &report, Arc::default());
    let wanted = FaultPlan::new("clumsy", json!(how));
    let (fault, choose) = plan.configure_fault(&wanted).unwrap();
    let choice = InjectionSource::Drawn(choose, stream(1, &[]));
    let (hold, mut stopped) = (Duration::from_secs(1), stop.subscribe());
    runner
        .run_fault(
            fault,
            choice,
            FaultTiming::held_for(hold),
            None,
            &mut stopped,
        )
        .await;
    drop(runner);
    drop(report);
    let mut all = Vec::new();
    while let Some(event) = events.recv().await {
        all.push(event);
    }
    assert_eq!(fake.state("n1"), NodeState::Ready, "{how}");
    assert_eq!(all.len(), 4);
    all
}

#[tokio::test(start_paused = true)]
async fn a_fault_that_panics_or_hangs_does_not_count_and_is_still_healed() {
    let events = run_clumsy_fault("resolve").await;
    assert!(
        events[1]
            .skipped
            .as_ref()
            .unwrap()
            .contains("cannot choose")
    );
    assert_eq!(events[3].bit, Some(false));
    assert_abandoned(&run_clumsy_fault("inject").await, "cannot inject");
    assert_abandoned(&run_clumsy_fault("hang").await, "longer than 50s");
}

fn assert_abandoned(events: &[FaultEvent], words: &str) {
    let reason = events[1].proof["incomplete"].as_str().unwrap();
    assert!(reason.contains(words), "{reason}");
    assert_eq!((&events[1].skipped, events[3].bit), (&None, Some(false)));
}

#[tokio::test(start_paused = true)]
async fn a_fault_that_fails_after_it_has_killed_a_node_is_not_skipped() {
    let (context, _) = fake_context_with(1, NOWHERE, |fake| fake.is_quick = true).await;
    let mut run = Run::start(
        &plan_from_json(json!([{"type": "kill-starting"}])),
        &context,
        1,
    );
    assert_abandoned(&run.next_events(4).await, "no kill interrupted");
    run.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_goes_on_only_after_a_node_is_ready() {
    let plan = plan_from_json(json!([{"type": "restart", "nodes": "all", "order": "rolling"}]));
    for (ready, is_interrupted, overtime, shortfall) in [
        (30, false, 57, None),
        (
            15,
            false,
            12,
            Some("15s (`ready`); the fault left out n2,n3"),
        ),
        (30, true, 0, Some("was interrupted")),
    ] {
        let slow = |fake: &mut FakeProcesses| fake.ready_after = Duration::from_secs(20);
        let (context, fake) = fake_context_with(3, NOWHERE, slow).await;
        let interrupt = watch::Sender::new(is_interrupted);
        context.limit_waits(Duration::from_secs(ready), interrupt.subscribe());
        let mut run = Run::start(&plan, &context, 1);
        let events = run.next_events(4).await;
        assert_eq!(run.triggers.overtime().as_secs(), overtime);
        if let Some(words) = shortfall {
            assert_abandoned(&events, words);
            assert_eq!(fake.calls(), ["terminate n1", "start n1"]);
        } else {
            assert_eq!(fake.calls()[5..7], ["ready n2", "terminate n3"]);
            assert_eq!(events[3].bit, Some(true));
        }
        run.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn if_healing_panics_everything_is_healed_by_other_means() {
    let events = run_clumsy_fault("heal").await;
    assert_eq!(events[1].skipped, None);
    let problem = events[3].proof["problem"].as_str().unwrap();
    assert!(problem.contains("cannot heal"), "{problem}");
    assert_eq!(events[3].proof["left"], json!([]));
}

#[tokio::test]
async fn heal_all_repairs_only_injected_damage_and_only_once() {
    let (context, fake) = fake_context(4).await;
    fake.set_state("n1", NodeState::Killed, None);
    fake.set_state("n2", NodeState::Paused, Some(5));
    fake.set_state("n3", NodeState::Died, None);
    context
        .fabric
        .set("n1", "n2", crate::fabric::LinkRule::cut());
    for _ in 0..2 {
        assert_eq!(heal_all(&context).await, Vec::<String>::new());
    }
    let mut calls = fake.calls();
    calls.sort();
    assert_eq!(calls, ["resume n2", "start n1"]);
}
