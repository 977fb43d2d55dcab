//! Runs the operations that follow the last heal: more of the workload until the system has recovered,
//! its final operations, and a read-back of everything that it wrote.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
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
    // Further writes must not hide that a fault has lost the last ones.
    if !is_recovering(Duration::ZERO)
        || !probe(
            monitor,
            clients,
            (ProbeScope::Recent, monitor.clock.now()),
            stop,
        )
        .await
    {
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
    // The calls that were outstanding at the end of the first round may have failed.
    for _ in 0..2 {
        clients
            .run_for_at_least(Duration::ZERO, overtime, generator, stop)
            .await;
    }
}

/// Runs a round of probes without the workload. Returns false if an obligation is overdue.
async fn probe(
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    (scope, since): (ProbeScope, Nanos),
    stop: &mut watch::Receiver<bool>,
) -> bool {
    let (steering, start) = (&monitor.steering, monitor.clock.now());
    steering.prober().begin_round(scope, since);
    // Deadlines do not advance while this machine stalls or a node is unready. Leases come on top of them.
    let mut patience = monitor.wait_max.saturating_mul(2);
    if monitor.has_failed() {
        patience = patience.min(Plan::default().recovery.0);
    }
    let time_limit = || match steering.prober().round_progress() {
        Some(time) => Duration::from_nanos(time.saturating_sub(start)).saturating_add(patience),
        None => Duration::ZERO,
    };
    clients.run_probes(time_limit, stop).await;
    let mut prober = steering.prober();
    let is_met = prober.overdue_since().is_none() && prober.round_progress().is_none();
    prober.cancel_round();
    is_met
}

/// How long the replicas take to agree from now on, without the time that reading them takes. `None` if
/// they do not agree in time.
pub(in crate::run) async fn measure_agreement(
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    stop: &mut watch::Receiver<bool>,
) -> Option<Duration> {
    let mut durations = [0; 2];
    for duration in &mut durations {
        let since = monitor.clock.now();
        probe(monitor, clients, (ProbeScope::All, since), stop)
            .await
            .then_some(())?;
        *duration = monitor.clock.now() - since;
    }
    Some(Duration::from_nanos(
        durations[0].saturating_sub(durations[1]),
    ))
}

/// How long the final operations are retried. Once a node has exited, the run has failed, and only the
/// other nodes can still show a loss of data.
fn patience(plan: &Plan, system: &RunningSystem<'_>, monitor: &ObligationMonitor) -> Duration {
    let has_exited = |node: &NodeId| system.cluster.state(node) == NodeState::Died;
    if client_nodes(plan).iter().all(has_exited) {
        Duration::ZERO
    } else if system.cluster.ids().iter().any(has_exited) || monitor.has_failed() {
        plan.recovery.min(Plan::default().recovery).0
    } else {
        plan.recovery.0 + Duration::from_nanos(DEADLINE_MARGIN)
    }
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
    let workload = plan.parts.workload(&plan.workload.workload);
    let options = plan.workload.own_options();
    let extra = workload.map_or(0, |workload| workload.extra_finale_time(&options));
    let settle = Duration::from_millis(plan.assume().settle_ms);
    // A workload that waits for background work also retries by itself.
    let for_retries = if extra > 0 {
        patience(plan, system, monitor)
    } else {
        Duration::ZERO
    };
    let time_limit = FINALE_TIMEOUT + settle + Duration::from_nanos(extra) + for_retries;
    clients.end_load();
    // Nothing is probed once a node is lost, so the final reads must not come early.
    let has_lost_node = clients
        .steering
        .as_ref()
        .is_some_and(|steering| steering.prober().has_lost_node());
    if has_lost_node && plan.awaits_convergence() {
        unless_stopped(stop, tokio::time::sleep(settle)).await;
    }
    let totals = system.recorder.totals();
    loop {
        let succeeded_before = totals.succeeded();
        let completed_before = totals.completed();
        clients.run_for(time_limit, &mut *generator, stop).await;
        // The final operations of a lock stay at one node, which may be a follower. Probes try all nodes.
        if plan.takes_locks() && totals.succeeded() == succeeded_before {
            probe(
                monitor,
                clients,
                (ProbeScope::All, monitor.clock.now()),
                stop,
            )
            .await;
        }
        // Done if an operation succeeded, or if the generator had none.
        let is_done =
            totals.succeeded() > succeeded_before || totals.completed() == completed_before;
        let remaining = system.stalls.left(since, patience(plan, system, monitor));
        if is_done || *stop.borrow() || remaining.is_zero() {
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
    // Reference nodes never expire data, which saves their many runs the second round.
    let mut reference = tribunal_targets::reference::ALL.iter();
    let may_expire = !reference.any(|target| target.name() == plan.target.target)
        && monitor.steering.prober().has_objects();
    if !probe(monitor, clients, (ProbeScope::All, since), stop).await {
        return Ok(());
    }
    if may_expire {
        unless_stopped(stop, tokio::time::sleep(REREAD_PAUSE)).await;
        since = monitor.clock.now();
    }
    // The first round may also have shown that leases expire, and so made more permits due.
    if probe(monitor, clients, (ProbeScope::All, since), stop).await && plan.awaits_convergence() {
        read_until_converged(run, system, monitor, clients, since, stop).await?;
    }
    Ok(())
}

/// Replicas may agree on a state that their updates do not explain yet. Then reads all objects again,
/// until they do, or until a round has begun after the deadline. The last one began at `since`.
async fn read_until_converged(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    monitor: &ObligationMonitor,
    clients: &mut ClientDriver,
    mut since: Nanos,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let time_max = run
        .plan
        .recovery_policy()
        .lag_limit()
        .saturating_mul(CATCH_UP_FACTOR);
    let (end, mut pause) = (since.saturating_add(time_max), FIRST_PAUSE);
    loop {
        let deadline = monitor.steering.prober().settle_deadline().min(end);
        if since > deadline {
            return Ok(());
        }
        let check = tokio::task::spawn_blocking({
            let (recorder, path) = (Arc::clone(system.recorder), run.dir.history());
            let assume = run.plan.assume();
            move || {
                let history = read_history(&recorder, &path)?;
                anyhow::Ok(history.is_none_or(|history| {
                    has_converged(&with_initial(&RunRecord {
                        assume,
                        ..history.into()
                    }))
                }))
            }
        });
        let Some(checked) = unless_stopped(stop, check).await else {
            return Ok(());
        };
        if checked?.context("cannot read the history to compare the replicas")? {
            return Ok(());
        }
        let remaining = Duration::from_nanos(deadline.saturating_sub(monitor.clock.now()));
        unless_stopped(stop, tokio::time::sleep(pause.min(remaining))).await;
        (since, pause) = (monitor.clock.now(), PAUSE_MAX.min(2 * pause));
        if !probe(monitor, clients, (ProbeScope::All, since), stop).await {
            return Ok(());
        }
    }
}
