//! Runs the operations that follow the last heal: more of the workload until the system has recovered,
//! its final operations, and a read-back of everything that it wrote.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tribunal_checkers::run::recovery::Waiter;
use tribunal_targets::custom::embedded::shares_directory;
use tribunal_workloads::SystemFacts;
use tribunal_workloads::generator::Generator;
use tribunal_workloads::read_back::{ReadBackGenerator, ReadBackTracker};

use super::drive::ClientDriver;
use super::load::build_generators;
use super::recorder::{OperationTotals, Recorder};
use super::resources::{RunningSystem, unless_stopped};
use crate::program::clock::nanos;
use crate::suite::plan::Plan;

/// The time limit of the workload's final operations. The time that replicas get to converge is
/// added to it.
const FINALE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause before the final operations are retried, if none of them succeeded.
const FINALE_PAUSE: Duration = Duration::from_millis(100);
/// How much longer than the recovery time reads are retried. The checkers subtract stalls of this
/// machine from the elapsed time, and short stalls are recorded in batches, up to half a second
/// late.
const RECOVERY_MARGIN: Duration = Duration::from_secs(1);
/// The pause between the two reads of all objects. Timers for expiry, eviction or compaction
/// restart with a node, so the first read may come too early to see their effect.
const IDLE_TIME: Duration = Duration::from_millis(1500);

/// How long all reads may fail before clients try the nodes that have none, such as the leader.
const NODE_PATIENCE: Duration = Duration::from_millis(300);

/// How often the continued workload checks whether it can end, if no operation completes.
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Continues the workload until each kind of operation has succeeded since the last fault, or has
/// exceeded its time limit. The final operations cannot show that, since they only read.
pub(super) async fn continue_until_recovered(
    plan: &Plan,
    system: &RunningSystem<'_>,
    clients: &mut ClientDriver,
    generator: &mut dyn Generator,
    stop: &mut watch::Receiver<bool>,
) {
    let is_recovering = |waited| {
        system
            .recorder
            .progress()
            .is_some_and(|monitor| monitor.is_recovering(Waiter::EndOfLoad, waited))
    };
    if !is_recovering(Duration::ZERO) || !read_recent_registers(plan, system, clients, stop).await {
        return;
    }
    let since = system.stalls.now();
    let overtime = || {
        let waited = Duration::from_nanos(system.stalls.now() - since);
        if is_recovering(waited) {
            waited + PROGRESS_POLL_INTERVAL
        } else {
            Duration::ZERO
        }
    };
    clients
        .run_for_at_least(Duration::ZERO, overtime, generator, stop)
        .await;
}

/// Reads the registers that were written last, before further writes can hide that a fault has lost
/// them. Returns false if one stays unreadable or stale, which the read-back must then find as it is.
///
/// The reads of `recent_writes` do not suffice here: they accept any answer of any node. A model that
/// allows stale reads shows a loss only if the register stays stale until the end.
async fn read_recent_registers(
    plan: &Plan,
    system: &RunningSystem<'_>,
    clients: &mut ClientDriver,
    stop: &mut watch::Receiver<bool>,
) -> bool {
    let Some(tracker) = clients.tracker.take() else {
        return true;
    };
    let limit = plan.recovery.0 + RECOVERY_MARGIN;
    let (threads, _) = clients.pin_to_nodes(0);
    let mut reads = tracker.into_recent_reads(threads, nanos(limit));
    let are_intact = read_all_objects(system, clients, (&mut reads, limit), stop).await;
    clients.tracker = Some(reads.into_tracker());
    are_intact
}

/// Invokes the workload's final operations, then reads back all writes. If no final operation
/// succeeds, retries until the recovery time has passed.
pub(super) async fn run_finale(
    plan: &Plan,
    system: &RunningSystem<'_>,
    clients: &mut ClientDriver,
    (mut generator, facts): (Box<dyn Generator>, &SystemFacts),
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let since = system.stalls.now();
    let workload = plan.parts.workload(&plan.workload.workload);
    let extra = workload.map_or(0, |it| it.extra_finale_time(&plan.workload.own_options()));
    let settle = Duration::from_millis(plan.assume().settle_ms);
    let time_limit = FINALE_TIMEOUT + settle + Duration::from_nanos(extra);
    clients.allows_detours = false;
    if let Some(tracker) = &mut clients.tracker {
        tracker.begin_final_phase();
        if shares_directory(&plan.target.target, plan.nodes) {
            tracker.wait_for_grants();
        }
    }
    loop {
        let (ok, total) = ok_and_total_counts(system.recorder);
        clients.run_for(time_limit, &mut *generator, stop).await;
        let (new_ok, new_total) = ok_and_total_counts(system.recorder);
        // Done if an operation succeeded, or if the generator had none.
        let is_done = new_ok > ok || new_total == total;
        let remaining = system.stalls.left(since, plan.recovery.0 + RECOVERY_MARGIN);
        if is_done || *stop.borrow() || remaining.is_zero() {
            break;
        }
        unless_stopped(stop, tokio::time::sleep(FINALE_PAUSE)).await;
        clients.move_to_unused_nodes();
        generator = build_generators(plan, facts)?.finale;
    }
    if let Some(tracker) = clients.tracker.take() {
        read_back(plan, system, clients, tracker, stop).await;
    }
    Ok(())
}

/// Reads back every object that the workload wrote. Unless the nodes are reference nodes, reads all
/// objects a second time after an idle period.
async fn read_back(
    plan: &Plan,
    system: &RunningSystem<'_>,
    clients: &mut ClientDriver,
    tracker: ReadBackTracker,
    stop: &mut watch::Receiver<bool>,
) {
    let limit = plan.recovery.0 + RECOVERY_MARGIN;
    let (threads, nodes) = clients.pin_to_nodes(0);
    let mut reads = tracker.into_reads(threads, nanos(limit));
    if !read_all_objects(system, clients, (&mut reads, limit), stop).await || !reads.has_data() {
        return;
    }
    // Reference nodes never expire data, so their many runs can skip the idle period and the second
    // read.
    let mut reference = tribunal_targets::reference::ALL.iter();
    if !reference.any(|target| target.name() == plan.target.target) {
        unless_stopped(stop, tokio::time::sleep(IDLE_TIME)).await;
        clients.pin_to_nodes(0);
        reads = reads.again();
        if !read_all_objects(system, clients, (&mut reads, limit), stop).await {
            return;
        }
    }
    // If there are fewer clients than nodes, move the clients on until every node has been read.
    for first in (threads..nodes).step_by(threads.max(1)) {
        clients.pin_to_nodes(first);
        reads = reads.at_other_nodes();
        if !read_all_objects(system, clients, (&mut reads, limit), stop).await {
            return;
        }
    }
}

/// Reads all objects, without an overall time limit. Returns false as soon as one object stays
/// unreadable for `limit`, not counting stalls of this machine.
async fn read_all_objects(
    system: &RunningSystem<'_>,
    clients: &mut ClientDriver,
    (reads, limit): (&mut ReadBackGenerator, Duration),
    stop: &mut watch::Receiver<bool>,
) -> bool {
    loop {
        while clients.has_unused_nodes()
            && reads.has_unanswered_reads()
            && !*stop.borrow()
            && !system.recorder.is_lost()
        {
            let (ok, total) = ok_and_total_counts(system.recorder);
            clients.run_for(NODE_PATIENCE, reads, stop).await;
            let (new_ok, new_total) = ok_and_total_counts(system.recorder);
            if new_ok == ok && new_total > total {
                clients.move_to_unused_nodes();
            }
        }
        clients.run_for(Duration::MAX, reads, stop).await;
        let Some(since) = reads.overdue_since() else {
            return true;
        };
        let stalled = system.stalls.left(since, limit);
        if stalled.is_zero() || *stop.borrow() {
            return false;
        }
        reads.extend_limit(nanos(stalled));
    }
}

/// The number of successful operations, and of all completed ones.
pub(super) fn ok_and_total_counts(recorder: &Recorder) -> (u64, u64) {
    let OperationTotals { ok, fail, info } = recorder.totals();
    let [ok, fail, info] = [ok, fail, info].map(|total| total.load(Ordering::Relaxed));
    (ok, ok + fail + info)
}
