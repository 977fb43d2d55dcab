//! Crashes a node while it creates its files, before clients connect.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tribunal_results::FaultEvent;

use super::conduct::{FaultTiming, InjectionSource, NemesisRunner};
use super::fault_plan::FaultPlan;
use super::plan::NemesisPlan;
use super::step::StepAction;
use crate::context::FaultContext;
use crate::fault::Injection;
use crate::rng::stream;

/// The id of the first of these faults. It is above the ids of all others.
const FIRST_ID: u64 = 1 << 32;

/// Repeatedly crashes the only node of a cluster during its first start. First replays the crashes
/// that the plan's schedule has recorded. Then each random crash fault of the plan strikes for about
/// `time_per_fault`. The node keeps the files of its last start.
pub async fn strike_first_start(
    plan: &NemesisPlan,
    context: &FaultContext,
    seed: u64,
    time_per_fault: Duration,
    report: &mpsc::Sender<FaultEvent>,
    mut stop: watch::Receiver<bool>,
) {
    // Repeating a first start empties the node. In a larger cluster, the other nodes would remember
    // what it had told them.
    let [node] = context.nodes.as_slice() else {
        return;
    };
    let mut runner = NemesisRunner::new(plan, context, seed, report, Arc::default());
    runner.next_id = FIRST_ID.into();
    let recorded = plan.schedule.iter().filter_map(|step| match &step.act {
        StepAction::Given { injection } if injection.is_at_first_start() => Some(injection.clone()),
        _ => None,
    });
    if !run_strikes(&runner, node, recorded.collect(), None, &mut stop).await {
        return;
    }
    for fault_plan in &plan.faults {
        let deadline = Instant::now() + time_per_fault;
        let injections = tokio::select! {
            biased;
            _ = stop.wait_for(|stopped| *stopped) => return,
            planned = plan_strikes(plan, fault_plan, context, seed) => planned.unwrap_or_default(),
        };
        if !run_strikes(&runner, node, injections, Some(deadline), &mut stop).await {
            return;
        }
    }
}

/// Runs the `injections` in order until the `deadline`, and waits after each for `node` to be ready.
/// Returns `false` if the run stops, or if the node does not recover, which the run then reports.
async fn run_strikes(
    runner: &NemesisRunner,
    node: &str,
    injections: Vec<Injection>,
    deadline: Option<Instant>,
    stop: &mut watch::Receiver<bool>,
) -> bool {
    let context = &runner.context;
    let timing = FaultTiming::held_for(Duration::ZERO);
    for injection in injections {
        let Some(fault) = runner.plan.fault(&injection.fault) else {
            continue;
        };
        let source = InjectionSource::Given(injection);
        runner.run_fault(fault, source, timing, None, stop).await;
        let is_ready = tokio::select! {
            biased;
            _ = stop.wait_for(|stopped| *stopped) => false,
            ready = timeout(context.recovery, context.processes.ready(node)) => matches!(ready, Ok(Ok(()))),
        };
        if !is_ready {
            return false;
        }
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            break;
        }
    }
    true
}

async fn plan_strikes(
    plan: &NemesisPlan,
    fault_plan: &FaultPlan,
    context: &FaultContext,
    seed: u64,
) -> Option<Vec<Injection>> {
    let (fault, choose) = plan.configure_fault(fault_plan).ok()?;
    let aimed = fault.as_aimed()?;
    let injection = choose(context, &mut stream(seed, &["first-start", fault.name()])).ok()?;
    let planned = aimed.plan_first_start(&injection, context).await;
    planned
        .inspect_err(|error| tracing::warn!("cannot repeat the first start: {error}"))
        .ok()
}
