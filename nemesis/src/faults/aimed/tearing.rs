//! Waits for an append that a power failure can tear. Only one that crosses a sector can, which few short
//! records do, and each strike at another costs a restart.

use std::time::Duration;

use tokio::time::Instant;

use crate::context::FaultContext;
use crate::context::disk::Guarantees;
use crate::context::disk::points::HeldCall;
use crate::points::{AimSettings, Hit, TrapScope, UnsyncedState};

/// Records that fill their sectors exactly never cross one.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Returns the hit to strike, and whether to tear it. In a cluster, the sync of the log goes first: a torn
/// log is the likeliest damage of a power failure, and a search of replicas has time for only a few strikes.
pub(super) async fn choose_tear(
    hit: Hit<HeldCall>,
    scope: &TrapScope,
    context: &FaultContext,
) -> Result<(Hit<HeldCall>, bool), &'static str> {
    let table = context.tasks.file_points();
    if context.nodes.len() > 1
        && let Some(point) = table.find_untried_sync(scope, &hit.point)
    {
        table.take_back(scope.fault, hit);
        let sync = table.await_point(scope, Some(&point), AimSettings::default());
        return Ok((sync.await.ok_or("the node has stopped syncing")?, true));
    }
    let is_due = table.is_tear_due(scope.fault, &hit.point);
    Ok((hit, is_due))
}

/// Lets small appends at the point of `hit` pass. Also returns whether it has found a tearable one that way.
pub(super) async fn await_tearable(
    mut hit: Hit<HeldCall>,
    scope: &TrapScope,
    context: &FaultContext,
) -> Result<(Hit<HeldCall>, bool), &'static str> {
    let (table, start, mut has_waited) = (context.tasks.file_points(), Instant::now(), false);
    loop {
        let disk = context.processes.disk(&hit.occurrence.site.node).ok();
        let state = disk.and_then(|it| it.unsynced_state(Guarantees::default()).ok());
        if state != Some(UnsyncedState::SmallAppend) || start.elapsed() > WAIT_MAX {
            return Ok((hit, has_waited && state == Some(UnsyncedState::Data)));
        }
        let point = table.take_back(scope.fault, hit);
        hit = table
            .await_point(scope, Some(&point), AimSettings::default())
            .await
            .ok_or("no append could be torn")?;
        has_waited = true;
    }
}
