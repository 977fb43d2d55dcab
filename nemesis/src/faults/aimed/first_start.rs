//! Repeats the first start of a node in an empty directory, to learn its points or to reach one.

use tokio::time::timeout;

use crate::context::FaultContext;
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
    let table = context.tasks.file_points();
    table.take_points(POINTS_NAME);
    // No point has an empty name.
    restart_until("", scope, context).await?;
    Ok(table.take_points(POINTS_NAME))
}

/// Kills the node, empties its directory and starts it again. Returns when it reaches `point`, or
/// `None` when it is ready.
pub(super) async fn restart_until(
    point: &str,
    scope: &TrapScope,
    context: &FaultContext,
) -> Result<Option<Hit<HeldCall>>, String> {
    let (processes, table) = (&context.processes, context.tasks.file_points());
    let node = &scope.sites.first().ok_or("the injection has no node")?.node;
    let disk = processes.disk(node)?;
    if !disk.is_first_start_repeatable() {
        return Ok(None);
    }
    processes.kill(node).await?;
    disk.released().await?;
    files::empty(disk.root())?;
    disk.forget_files();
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
