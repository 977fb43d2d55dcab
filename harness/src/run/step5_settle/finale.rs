//! Runs the operations that follow the last heal: more of the workload until the system has recovered,
//! its final operations, and a read-back of everything that it wrote.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribunal_checkers::consistency::convergence::has_converged;
use tribunal_checkers::run::obligations::{CATCH_UP_FACTOR, ProbeScope};
use tribunal_checkers::run::recovery::Waiter;
use tribunal_checkers::with_initial;
use tribunal_results::history::times::{DEADLINE_MARGIN, FINALE_TIMEOUT, REREAD_PAUSE};
use tribunal_results::{Nanos, NodeId, NodeState, RunRecord};
use tribunal_workloads::SystemFacts;
use tribunal_workloads::generator::Generator;

use super::catch_up::{FIRST_PAUSE, PAUSE_MAX, read_history};
use crate::run::context::environment::ActiveRun;
use crate::run::context::unless_stopped;
use crate::run::step2_start::resources::RunningSystem;
use crate::run::step3_drive::driver::ClientDriver;
use crate::run::step3_drive::load::build_generators;
use crate::run::step3_drive::obligations::ObligationMonitor;
use crate::suite::plan::{Plan, client_nodes};

/// The pause before the final operations are retried, if none of them succeeded.
const FINALE_PAUSE: Duration = Duration::from_millis(100);

/// How often the continued workload checks whether it can end, if no operation completes.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Continues the workload until each kind of operation has succeeded since the last fault, or has
/// exceeded its time limit. The final operations cannot show that, since they only read.
pub(super) async fn continue_until_recovered(
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    generator: &mut dyn Generator,
    stop: &mut watch::Receiver<bool>,
) {
    let is_recovering = |waited| monitor.poll_wait(Waiter::EndOfLoad, waited);
    if !is_recovering(Duration::ZERO) {
        return;
    }
    // Read the latest writes first, since further writes could hide that a fault has lost them.
    let now = monitor.clock.now();
    if !run_probe_round(monitor, clients, ProbeScope::Recent, now, stop).await {
        return;
    }
    let since = monitor.clock.now();
    let overtime = || {
        let waited = Duration::from_nanos(monitor.clock.now() - since);
        if is_recovering(waited) {
            waited + PROGRESS_POLL_INTERVAL
        } else {
            Duration::ZERO
        }
    };
    // Run twice: calls that were outstanding when the first pass ended may have failed since, so
    // that the system counts as recovering again.
    for _ in 0..2 {
        clients
            .run_for_at_least(Duration::ZERO, overtime, generator, stop)
            .await;
    }
}

/// Probes the objects and locks in `scope` while the workload rests, except those that have answered a
/// call made from `since` on. Returns whether the round finished in time.
async fn run_probe_round(
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    scope: ProbeScope,
    since: Nanos,
    stop: &mut watch::Receiver<bool>,
) -> bool {
    let steering = &monitor.steering;
    let start = monitor.clock.now();
    steering.prober().begin_round(scope, since);
    // The prober has its own deadlines, which stalls, unready nodes and leases can extend. So the round
    // is given up only after twice the longest wait without progress, or sooner if the run has failed.
    let mut patience = monitor.wait_max.saturating_mul(2);
    if monitor.has_failed() {
        patience = patience.min(Plan::default().recovery.0);
    }
    let time_limit = || match steering.prober().round_progress() {
        Some(progress_at) => {
            Duration::from_nanos(progress_at.saturating_sub(start)).saturating_add(patience)
        }
        // The round has ended.
        None => Duration::ZERO,
    };
    clients.run_probes(time_limit, stop).await;
    let mut prober = steering.prober();
    let is_overdue = prober.overdue_since().is_some();
    let has_ended = prober.round_progress().is_none();
    prober.cancel_round();
    has_ended && !is_overdue
}

/// How long the replicas take to agree from now on, without the time that reading them takes. `None` if
/// they do not agree in time.
pub(in crate::run) async fn measure_agreement(
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    stop: &mut watch::Receiver<bool>,
) -> Option<Duration> {
    let mut time_round = async || {
        let start = monitor.clock.now();
        let has_agreed = run_probe_round(monitor, clients, ProbeScope::All, start, stop).await;
        has_agreed.then(|| Duration::from_nanos(monitor.clock.now() - start))
    };
    let waiting_and_reading = time_round().await?;
    // The replicas agree now, so a second round takes only the time for reading.
    let only_reading = time_round().await?;
    Some(waiting_and_reading.saturating_sub(only_reading))
}

/// How long the final operations are retried. Once a node has exited, the run has failed, and only the
/// other nodes can still show a loss of data.
fn final_retry_time(
    plan: &Plan,
    system: &RunningSystem<'_>,
    monitor: &ObligationMonitor,
) -> Duration {
    let has_exited = |node: &NodeId| system.cluster.state(node) == NodeState::Died;
    if client_nodes(plan).iter().all(has_exited) {
        Duration::ZERO
    } else if system.cluster.ids().iter().any(has_exited) || monitor.has_failed() {
        plan.recovery.min(Plan::default().recovery).0
    } else {
        plan.recovery.0 + Duration::from_nanos(DEADLINE_MARGIN)
    }
}

/// How long one round of the final operations may take.
fn final_round_limit(
    plan: &Plan,
    system: &RunningSystem<'_>,
    monitor: &ObligationMonitor,
) -> Duration {
    let workload = plan.parts.workload(&plan.workload.workload);
    let options = plan.workload.own_options();
    let background_wait = workload.map_or(0, |workload| workload.extra_finale_time(options));
    let settle_time = Duration::from_millis(plan.assume().settle_ms);
    let mut limit = FINALE_TIMEOUT + settle_time + Duration::from_nanos(background_wait);
    // A workload that waits for background work retries within the round, which takes time, too.
    if background_wait > 0 {
        limit += final_retry_time(plan, system, monitor);
    }
    limit
}

/// Invokes the workload's final operations. If none succeeds, retries until the recovery time has passed.
pub(super) async fn run_final_operations(
    plan: &Plan,
    system: &RunningSystem<'_>,
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    mut generator: Box<dyn Generator>,
    facts: &SystemFacts,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let since = system.stalls.now();
    let time_limit = final_round_limit(plan, system, monitor);
    clients.end_load();
    // Once a node is lost, no probe waits for the replicas to converge. The final reads must then
    // wait for the settling time themselves.
    let has_lost_node = clients
        .steering
        .as_ref()
        .is_some_and(|steering| steering.prober().has_lost_node());
    if has_lost_node && plan.awaits_convergence() {
        let settle_time = Duration::from_millis(plan.assume().settle_ms);
        unless_stopped(stop, tokio::time::sleep(settle_time)).await;
    }
    let totals = system.recorder.totals();
    loop {
        let succeeded_before = totals.succeeded();
        let completed_before = totals.completed();
        clients.run_for(time_limit, &mut *generator, stop).await;
        // The final operations of a lock stay at one node, which may be a follower. Probes try all nodes.
        if plan.takes_locks() && totals.succeeded() == succeeded_before {
            run_probe_round(monitor, clients, ProbeScope::All, monitor.clock.now(), stop).await;
        }
        let has_succeeded = totals.succeeded() > succeeded_before;
        let had_no_operations = totals.completed() == completed_before;
        let remaining = system
            .stalls
            .left(since, final_retry_time(plan, system, monitor));
        if has_succeeded || had_no_operations || *stop.borrow() || remaining.is_zero() {
            break;
        }
        unless_stopped(stop, tokio::time::sleep(FINALE_PAUSE)).await;
        generator = build_generators(plan, facts)?.finale;
    }
    Ok(())
}

/// Probes every object and lock that the workload has not probed itself since `since`. Objects are read
/// a second time after an idle period, and further times until they converge.
pub(super) async fn read_back(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    mut since: Nanos,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let plan = run.plan;
    // Reference nodes never expire data, so their objects need no second read after a pause.
    let is_reference = tribunal_targets::reference::ALL
        .iter()
        .any(|target| target.name() == plan.target.target);
    let may_expire = !is_reference && monitor.steering.prober().has_objects();
    if !run_probe_round(monitor, clients, ProbeScope::All, since, stop).await {
        return Ok(());
    }
    if may_expire {
        unless_stopped(stop, tokio::time::sleep(REREAD_PAUSE)).await;
        since = monitor.clock.now();
    }
    // The second round runs even without a pause, because the first may have shown that leases expire,
    // which leaves further permits of semaphores to probe.
    let are_obligations_met = run_probe_round(monitor, clients, ProbeScope::All, since, stop).await;
    if are_obligations_met && plan.awaits_convergence() {
        read_until_converged(run, system, monitor, clients, since, stop).await?;
    }
    Ok(())
}

/// Reads all objects again and again, until the replicas agree on a state that their updates explain,
/// or until a round has begun after the deadline. The latest round began at `round_start`.
async fn read_until_converged(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    mut round_start: Nanos,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let lag_limit = run.plan.recovery_policy().lag_limit();
    let latest_deadline = round_start.saturating_add(lag_limit.saturating_mul(CATCH_UP_FACTOR));
    let mut pause = FIRST_PAUSE;
    loop {
        let deadline = monitor
            .steering
            .prober()
            .settle_deadline()
            .min(latest_deadline);
        if round_start > deadline {
            return Ok(());
        }
        let Some(joined) = unless_stopped(stop, spawn_convergence_check(run, system)).await else {
            return Ok(());
        };
        let is_done = joined?.context("cannot read the history to compare the replicas")?;
        if is_done {
            return Ok(());
        }
        let remaining = Duration::from_nanos(deadline.saturating_sub(monitor.clock.now()));
        unless_stopped(stop, tokio::time::sleep(pause.min(remaining))).await;
        pause = (2 * pause).min(PAUSE_MAX);
        round_start = monitor.clock.now();
        if !run_probe_round(monitor, clients, ProbeScope::All, round_start, stop).await {
            return Ok(());
        }
    }
}

/// Checks on another thread whether the replicas have converged in the history so far. The result is
/// also true if the history is lost, since further reads could not be recorded.
fn spawn_convergence_check(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
) -> JoinHandle<anyhow::Result<bool>> {
    let recorder = Arc::clone(system.recorder);
    let path = run.dir.history();
    let assume = run.plan.assume();
    tokio::task::spawn_blocking(move || {
        let Some(history) = read_history(&recorder, &path)? else {
            return Ok(true);
        };
        let record = RunRecord {
            assume,
            ..history.into()
        };
        Ok(has_converged(&with_initial(&record)))
    })
}
