//! Repeats the first start of a node in an empty directory, to learn its points or to reach one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fs, io};

use tokio::time::timeout;
use tribunal_results::NodeId;

use crate::context::FaultContext;
use crate::context::disk::Disk;
use crate::context::disk::points::HeldCall;
use crate::faults::disk::files;
use crate::points::{Hit, TrapScope};

/// The name under which these points are counted. They never occur again, so they must not be among
/// those for which a fault waits.
const POINTS_NAME: &str = "first start";

/// Returns the points of the first start that lie in `scope`; none if it cannot be repeated.
pub(super) async fn learn_points(
    scope: &TrapScope,
    context: &FaultContext,
) -> Result<Vec<String>, String> {
    let Some((node, disk)) = stop_node(scope, context).await? else {
        return Ok(Vec::new());
    };
    let (table, root, saved) = (
        context.tasks.file_points(),
        disk.root(),
        disk.root().with_extension("saved"),
    );
    let describe = |error: io::Error| format!("cannot replace {}: {error}", root.display());
    fs::rename(root, &saved)
        .and_then(|()| fs::create_dir(root))
        .and_then(|()| fs::set_permissions(root, saved.metadata()?.permissions()))
        .map_err(describe)?;
    disk.is_on_trial.store(true, Ordering::Relaxed);
    // No point has an empty name.
    let trial = start_until("", node, scope, context).await;
    disk.is_on_trial.store(false, Ordering::Relaxed);
    let points = table.take_points(POINTS_NAME);
    if trial.is_ok() {
        return fs::remove_dir_all(saved).map(|()| points).map_err(describe);
    }
    // A node that keeps a part of its state elsewhere may rightly refuse to start without the rest.
    stop_node(scope, context).await?;
    fs::remove_dir_all(root)
        .and_then(|()| fs::rename(saved, root))
        .map_err(describe)?;
    start_until("", node, scope, context).await?;
    Err(format!("{node} does not start again in an empty directory"))
}

/// Kills the node, empties its directory and starts it again. Returns when it reaches `point`, or
/// `None` when it is ready.
pub(super) async fn restart_until(
    point: &str,
    scope: &TrapScope,
    context: &FaultContext,
) -> Result<Option<Hit<HeldCall>>, String> {
    let Some((node, disk)) = stop_node(scope, context).await? else {
        return Ok(None);
    };
    files::empty(disk.root())?;
    start_until(point, node, scope, context).await
}

/// Kills the node so that its files can be replaced; `None` if it could not create them again.
async fn stop_node<'a>(
    scope: &'a TrapScope,
    context: &FaultContext,
) -> Result<Option<(&'a NodeId, Arc<Disk>)>, String> {
    let node = &scope.sites.first().ok_or("the injection has no node")?.node;
    let disk = context.processes.disk(node)?;
    if !disk.is_first_start_repeatable() {
        return Ok(None);
    }
    if context.processes.pid(node).is_some() {
        context.processes.kill(node).await?;
    }
    disk.released().await?;
    disk.forget_files();
    Ok(Some((node, disk)))
}

async fn start_until(
    point: &str,
    node: &NodeId,
    scope: &TrapScope,
    context: &FaultContext,
) -> Result<Option<Hit<HeldCall>>, String> {
    let (processes, table) = (&context.processes, context.tasks.file_points());
    table.take_points(POINTS_NAME);
    let mut trap = table.trap_recorded_startup(
        &TrapScope {
            fault: POINTS_NAME,
            ..scope.clone()
        },
        point,
    );
    processes.start(node).await?;
    tokio::select! {
        biased;
        hit = trap.wait_for_hit() => Ok(Some(hit)),
        ready = timeout(context.recovery, processes.ready(node)) => {
            ready.map_err(|_| format!("{node} did not become ready in time"))?.map(|()| None)
        }
    }
}
