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

/// Strikes the first start of a single node: at the points that the plan's steps have recorded, and
/// for about the time `budget` with each of its random crash faults. The node may take
/// `context.recovery` for each start. It keeps the files of its last start.
pub async fn strike_first_start(
    plan: &NemesisPlan,
    context: &FaultContext,
    (seed, budget): (u64, Duration),
    report: &mpsc::Sender<FaultEvent>,
    mut stop: watch::Receiver<bool>,
) {
    // Other nodes would remember what an emptied one has told them.
    let [node] = context.nodes.as_slice() else {
        return;
    };
    let mut runner = NemesisRunner::new(plan, context, seed, report, Arc::default());
    runner.next_id = FIRST_ID.into();
    let recorded = plan.schedule.iter().filter_map(|step| match &step.act {
        StepAction::Given { injection } if injection.is_at_first_start() => Some(injection.clone()),
        _ => None,
    });
    let (mut injections, mut deadline) = (Vec::from_iter(recorded), None);
    let mut random_faults = plan.faults.iter();
    loop {
        for injection in injections {
            let Some(fault) = plan.fault(&injection.fault) else {
                continue;
            };
            runner
                .run_fault(
                    fault,
                    InjectionSource::Given(injection),
                    FaultTiming::held_for(Duration::ZERO),
                    None,
                    &mut stop,
                )
                .await;
            let is_ready = tokio::select! {
                biased;
                _ = stop.wait_for(|stopped| *stopped) => false,
                ready = timeout(context.recovery, context.processes.ready(node)) => matches!(ready, Ok(Ok(()))),
            };
            if !is_ready {
                // The node stays as it is, and the run reports it.
                return;
            }
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                break;
            }
        }
        let Some(fault_plan) = random_faults.next() else {
            return;
        };
        deadline = Some(Instant::now() + budget);
        injections = tokio::select! {
            biased;
            _ = stop.wait_for(|stopped| *stopped) => return,
            planned = plan_strikes(plan, fault_plan, context, seed) => planned.unwrap_or_default(),
        };
    }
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
