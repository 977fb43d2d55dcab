//! The operations after all faults are healed: those of the workload, then reads of all it wrote.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tribunal_workloads::SystemFacts;
use tribunal_workloads::generator::Generator;
use tribunal_workloads::read_back::{ReadBackGenerator, ReadBackTracker};

use super::drive::ClientDriver;
use super::load::generators_for;
use super::recorder::{OperationTotals, Recorder};
use super::stage::{RunningSystem, unless_stopped};
use crate::program::clock::nanos;
use crate::suite::plan::Plan;

/// How long the workload's final operations may take, besides the time that replicas have to agree.
const FINALE_WITHIN: Duration = Duration::from_secs(5);
/// The pause before the final operations are tried again, if none of them succeeded.
const FINALE_PAUSE: Duration = Duration::from_millis(100);
/// Reads are retried this much longer than the time for recovery. The checkers subtract stalls of this
/// machine, and short ones are recorded together, up to half a second late.
const RECOVERY_MARGIN: Duration = Duration::from_secs(1);
/// The pause between the two reads of all objects. Timers for expiry, eviction or compaction start
/// anew when a node restarts, so the first read may come too early to see their effect.
const IDLE_TIME: Duration = Duration::from_millis(1500);

/// Invokes the final operations. A failure means something only after the time that the system may
/// take to recover, so they are retried for that long.
pub(super) async fn finale(
    plan: &Plan,
    system: &RunningSystem<'_>,
    clients: &mut ClientDriver,
    (mut generator, facts): (Box<dyn Generator>, &SystemFacts),
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let since = system.stalls.now();
    let workload = plan.parts.workload(&plan.workload.workload);
    let extra = workload.map_or(0, |it| it.extra_finale_time(&plan.workload.options));
    let settle = Duration::from_millis(plan.assume().settle_ms);
    let within = FINALE_WITHIN + settle + Duration::from_nanos(extra);
    if let Some(tracker) = &mut clients.tracker {
        tracker.begin_final_phase();
    }
    loop {
        let (ok, all) = completed(system.recorder);
        clients.run_for(within, &mut *generator, stop).await;
        let (now_ok, now_all) = completed(system.recorder);
        let is_done = now_ok > ok || now_all == all;
        let left = system.stalls.left(since, plan.recovery.0);
        if is_done || *stop.borrow() || left.is_zero() {
            break;
        }
        unless_stopped(stop, tokio::time::sleep(FINALE_PAUSE)).await;
        generator = generators_for(plan, facts)?.finale;
    }
    if let Some(tracker) = clients.tracker.take() {
        read_back(plan, system, clients, tracker, stop).await;
    }
    Ok(())
}

/// Reads every written object, and once more after a pause without any request.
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
    if !read_all(system, clients, (&mut reads, limit), stop).await || !reads.has_data() {
        return;
    }
    // Reference nodes expire no data, and thousands of their runs need not wait for that.
    let mut reference = tribunal_targets::reference::ALL.iter();
    if !reference.any(|target| target.name() == plan.target.target) {
        unless_stopped(stop, tokio::time::sleep(IDLE_TIME)).await;
        reads = reads.again();
        if !read_all(system, clients, (&mut reads, limit), stop).await {
            return;
        }
    }
    // There may be fewer clients than nodes.
    for first in (threads..nodes).step_by(threads.max(1)) {
        clients.pin_to_nodes(first);
        reads = reads.at_other_nodes();
        if !read_all(system, clients, (&mut reads, limit), stop).await {
            return;
        }
    }
}

/// Takes as long as the number of objects requires: each read has the plan's timeout. Returns false
/// as soon as one object exceeds the time limit.
async fn read_all(
    system: &RunningSystem<'_>,
    clients: &mut ClientDriver,
    (reads, limit): (&mut ReadBackGenerator, Duration),
    stop: &mut watch::Receiver<bool>,
) -> bool {
    loop {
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

/// How many operations have succeeded, and how many have ended.
pub(super) fn completed(recorder: &Recorder) -> (u64, u64) {
    let OperationTotals { ok, fail, info } = recorder.totals();
    let [ok, fail, info] = [ok, fail, info].map(|total| total.load(Ordering::Relaxed));
    (ok, ok + fail + info)
}
