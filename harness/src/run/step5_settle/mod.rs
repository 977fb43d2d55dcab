//! Step 5: heals all faults and reads the final state ([`settle`]), then stops everything
//! ([`finish_recording`]).
//!
//! | module | what it does |
//! |---|---|
//! | `finale` | the operations after the last fault |
//! | `catch_up` | repeats the final operations until the user's rules hold |
//! | `replicas` | samples the positions and state hashes of replicas |

mod catch_up;
pub(super) mod finale;
pub(super) mod replicas;

use tokio::sync::watch;
use tribunal_nemesis::fabric::LinkWaits;
use tribunal_nemesis::{FaultContext, schedule};
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::Gap;

use self::catch_up::repeat_finals_until_rules_hold;
use self::finale::{continue_until_recovered, read_back, run_final_operations};
use self::replicas::ReplicaMonitor;
use super::context::environment::{ActiveRun, Teardown};
use super::context::recorded::RecordedRun;
use super::context::unless_stopped;
use super::step2_start::diagnosis::diagnose;
use super::step2_start::resources::{RunResources, RunningSystem, wait_recovered};
use super::step3_drive::PreparedLoad;
use super::step4_inject::node_monitors::NodeMonitors;
use crate::cluster::{ClusterError, ProbeFault, UnreadyNode, pending_heals};
use crate::judge::{Diagnosis, ExecutionOutcome};
use crate::program::paths::write_atomically;
use crate::program::secrets;
use crate::record;
use crate::suite::plan::Plan;

/// Heals all faults, waits until the system has recovered, and reads its final state. Sets `is_settled` once that
/// is done.
pub(super) async fn settle(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    mut load: PreparedLoad,
    monitors: NodeMonitors,
    replicas: ReplicaMonitor,
    is_settled: &mut bool,
) -> anyhow::Result<()> {
    let ActiveRun {
        plan,
        status,
        phases,
        ..
    } = run;
    let mut stop = run.context.stop.clone();
    let (clients, progress) = (&mut load.clients, &load.progress);
    status.phase("settling");
    let settled = heal_and_wait_ready(plan, system, &load.fault_context, &mut stop);
    let is_ready = phases.measure("settle", settled).await?;
    if is_ready {
        status.phase("waiting for operations to succeed");
        let continued =
            continue_until_recovered(progress, clients, &mut *load.generators.main, &mut stop);
        phases.measure("recovery", continued).await;
    }
    if progress.is_system_dead() {
        return Ok(());
    }
    status.phase("reading the final state");
    let (generator, facts) = (load.generators.finale, &load.facts);
    let finale = async {
        let since = system.stalls.now();
        run_final_operations(plan, system, progress, clients, generator, facts, &mut stop).await?;
        read_back(run, system, progress, clients, since, &mut stop).await?;
        repeat_finals_until_rules_hold(run, system, clients, &mut stop).await?;
        *is_settled = !*stop.borrow();
        replicas.finish(&mut stop).await
    };
    phases.measure("finale", finale).await?;
    // Finally, look for connections that bypass the proxies. The controller's own would look the same,
    // so its monitors must be stopped, and no node may be unready, as it would still be probed.
    drop(monitors);
    if is_ready && let Some(bypass) = system.bypass {
        unless_stopped(&mut stop, bypass.watch_idle_nodes()).await;
    }
    Ok(())
}

/// Heals everything and waits until every node is ready again. This is the liveness check;
/// if the user stops the run, it is skipped.
///
/// A node that died or does not become ready is recorded as a failure of the system. A node that
/// cannot be started or probed is a harness error. Returns whether all nodes are ready.
async fn heal_and_wait_ready(
    plan: &Plan,
    system: &RunningSystem<'_>,
    fault_context: &FaultContext,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<bool> {
    let mut problems = schedule::heal_all(fault_context).await;
    for problem in &problems {
        tracing::warn!("while healing: {problem}");
    }
    if !fault_context.tasks.pending_heals().is_empty() {
        anyhow::bail!("not every node could be healed");
    }
    let since = system.stalls.now();
    let ready = wait_recovered(&*system.cluster, system.stalls, plan.recovery.0);
    let Some(Err(e)) = unless_stopped(stop, ready).await else {
        return Ok(true);
    };
    tracing::warn!("after healing: {e}");
    let is_unknown = |node: &UnreadyNode| node.probe_fault == Some(ProbeFault::AnswerTooLong);
    match e {
        ClusterError::NotReady { nodes, .. } if !nodes.iter().all(is_unknown) => {
            let time_allowed = system.stalls.elapsed_since(since);
            for unready in nodes.iter().filter(|node| !is_unknown(node)) {
                system
                    .cluster
                    .mark_unresponsive(&unready.node, time_allowed);
            }
            Ok(false)
        }
        ClusterError::Died { .. } => Ok(false),
        harness_error => {
            problems.push("after healing".into());
            Err(anyhow::Error::new(harness_error).context(problems.join("; ")))
        }
    }
}

/// Stops the system and builds the outcome of the recording. `result` is that of the earlier steps,
/// which may have failed at any point.
pub(super) async fn finish_recording(
    resources: RunResources,
    run: ActiveRun<'_>,
    result: anyhow::Result<()>,
    ending: ExecutionOutcome,
) -> RecordedRun {
    let mut findings = resources.inspect_setup(run.plan).await;
    let (ending, late_gaps) = tear_down(resources, run, result, ending).await;
    findings.gaps.extend(late_gaps);
    store_waits(run.dir, &findings.waits);
    let fabric = findings.logging_fabric.as_ref();
    let requests = fabric.map(|fabric| fabric.take_request_log());
    diagnose(run, findings, ending, requests.unwrap_or_default())
}

/// A failure is only logged, since no verdict depends on the file.
fn store_waits(dir: &RunDir, waits: &[LinkWaits]) {
    if waits.is_empty() {
        return;
    }
    let text = serde_json::json!(waits).to_string();
    if let Err(error) = write_atomically(&record::waits_file(dir), text) {
        tracing::warn!("cannot write the waits on the links: {error}");
    }
}

/// Stops everything that was started, whatever the `result`. The outcome's error lists the error of
/// `result` first, then any from the teardown. Also returns the gaps of the teardown.
async fn tear_down(
    resources: RunResources,
    run: ActiveRun<'_>,
    result: anyhow::Result<()>,
    ending: ExecutionOutcome,
) -> (ExecutionOutcome, Vec<Gap>) {
    // Read the stop signal before the teardown. A stop during the teardown does not shorten the
    // run, so it does not count as an interruption.
    let interrupted = *run.context.stop.borrow();
    run.status.phase("stopping nodes");
    let cluster_error = result
        .as_ref()
        .err()
        .and_then(anyhow::Error::downcast_ref::<ClusterError>);
    let diagnosis = if cluster_error.is_some_and(ClusterError::is_wrong_address) {
        Some(Diagnosis::WrongAddress)
    } else if resources.has_lost_history() {
        Some(Diagnosis::LostHistory)
    } else {
        None
    };
    let Teardown { mut errors, gaps } = run
        .phases
        .measure("teardown", resources.release(run.dir))
        .await;
    errors.extend(pending_heals::heal_own_faults());
    let run_error = result.err().map(|e| format!("{e:#}"));
    let causes: Vec<String> = run_error.into_iter().chain(errors).collect();
    record::seal::seal_output(run.dir);
    record::data::free_preallocated_space(run.dir);
    let error = (!causes.is_empty()).then(|| secrets::mask_secrets(&causes.join("; ")));
    if let Some(error) = &error {
        tracing::error!("{error}");
    }
    let outcome = ExecutionOutcome {
        error,
        diagnosis,
        interrupted,
        ..ending
    };
    (outcome, gaps)
}
