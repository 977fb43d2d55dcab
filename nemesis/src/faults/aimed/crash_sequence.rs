//! The strike of a crash at a file call, and the further crashes during the node's recovery.

use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tribunal_results::history::fault::LOST_SETUP;
use tribunal_results::history::points::PowerOutcome;
use tribunal_results::{NodeId, NodeState};

use super::crash_options::CrashOptions;
use crate::context::disk::PowerFailure;
use crate::context::disk::points::HeldCall;
use crate::context::{FaultContext, Processes, on_each};
use crate::fault::{Injection, InjectionOutcome};
use crate::points::{AimSettings, Hit, Site, TrapScope, UnsyncedState};

/// The time for the crashes during recovery that follow one crash.
struct RecoveryLimits {
    /// No further recovery is struck after this time. One that has begun may take as long as any start.
    total: Duration,
    /// How long a recovery may go on after the node is ready. Some stores open their files on first use.
    after_ready: Duration,
}

const FIRST_LIMITS: RecoveryLimits = RecoveryLimits {
    total: Duration::from_secs(6),
    after_ready: Duration::from_millis(200),
};
/// A replay may be slower than the recorded run, and a deferred power failure waits for clients.
const LONG_LIMITS: RecoveryLimits = RecoveryLimits {
    total: Duration::from_secs(8),
    after_ready: Duration::from_secs(1),
};
/// The number of losses that the evidence of one crash lists.
const LOSSES_LISTED_MAX: usize = 5;

/// The `detail` of an injection.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct CrashDetail {
    pub(super) options: CrashOptions,
    /// Determines what a power failure loses.
    pub(super) seed: u32,
    /// The points that were struck: the first, and then those during recovery.
    pub(super) points: Vec<String>,
    /// The outcome of the power failure at each point. Without one, the seed decides alone.
    pub(super) outcomes: Vec<Option<PowerOutcome>>,
    /// If the injection strikes the node's first start: the number of points that this has.
    pub(super) first_start_points: Option<usize>,
    /// Whether the first strike only kills the node, and the power fails when it resumes its work. By
    /// then clients have read what it recovered, so that must be durable.
    pub(super) is_deferred: bool,
}

/// The crashes of one injection.
pub(super) struct CrashSequence {
    pub(super) loses_power: bool,
    pub(super) injection: watch::Sender<Injection>,
    pub(super) context: FaultContext,
    pub(super) detail: CrashDetail,
    pub(super) scope: TrapScope,
    pub(super) settings: AimSettings,
    /// The evidence of each crash so far.
    pub(super) crashes: Vec<Json>,
}

impl CrashSequence {
    pub(super) async fn run(mut self, first: Hit<HeldCall>) -> InjectionOutcome {
        let (point, node) = (first.point.clone(), first.occurrence.site.node.clone());
        let nodes = self.injection.borrow().nodes.clone();
        let crashed = async {
            self.crash(&nodes, first, 0).await?;
            self.crash_during_recovery(&node, &point).await
        };
        if let Err(reason) = crashed.await {
            return InjectionOutcome::Skipped(reason);
        }
        let mut proof = json!({ "point": point, "crashes": self.crashes });
        if let Some(count) = self.detail.first_start_points {
            proof["first_start_points"] = count.into();
        }
        InjectionOutcome::Installed(proof)
    }

    /// Writes the crashes so far into the injection, with the point of one that is about to happen.
    fn note_crashes(&self, next_point: Option<&str>) {
        let field = |name: &'static str| self.crashes.iter().map(move |crash| crash[name].clone());
        self.injection.send_modify(|Injection { detail, .. }| {
            detail["points"] = field("point").chain(next_point.map(Json::from)).collect();
            if self.loses_power {
                detail["outcomes"] = field("outcome").collect();
                detail["is_deferred"] = self.detail.is_deferred.into();
            }
        });
    }

    /// Kills the nodes while the call of `hit` is held, and lets their disks lose power. `number` is
    /// the place of the crash in the sequence, counting recorded crashes that were missed.
    async fn crash(
        &mut self,
        nodes: &[NodeId],
        hit: Hit<HeldCall>,
        number: usize,
    ) -> Result<(), String> {
        self.note_crashes(Some(&hit.point));
        for killed in on_each(nodes, &self.context, kill_node).await.into_values() {
            killed?;
        }
        let mut failure = self
            .loses_power
            .then(|| self.plan_power_failure(nodes, &hit.point, number))
            .transpose()?;
        let outcome = failure.and_then(|failure| failure.outcome);
        if self.detail.is_deferred && number == 0 {
            let text = format!("crash of {} {}", nodes.join(","), hit.occurrence.text);
            self.injection
                .send_modify(|injection| injection.what = text);
            failure = None;
        }
        let (mut losses, mut lost_setup) = (Vec::new(), json!({}));
        for node in nodes {
            let Some(failure) = failure else { break };
            self.context.fabric.discard_undelivered(node).await;
            let disk = self.context.processes.disk(node)?;
            let mut setup = disk.first_start_files();
            let result = disk.fail_power(failure);
            let lost =
                result.map_err(|e| format!("cannot simulate the power failure of {node}: {e}"))?;
            setup.retain(|file| lost.has_damaged(disk.root(), file));
            lost_setup[&**node] = json!(setup);
            let undone = lost.undone.iter().map(|call| format!("{call} was undone"));
            let locate = |loss: String| match nodes {
                [_] => loss,
                _ => format!("on {node}, {loss}"),
            };
            losses.extend(lost.files.into_iter().chain(undone.rev()).map(locate));
        }
        drop(hit.held);
        if let more @ 1.. = losses.len().saturating_sub(LOSSES_LISTED_MAX) {
            losses.truncate(LOSSES_LISTED_MAX);
            losses.push(format!("and {more} more"));
        }
        self.crashes.push(json!({
            "point": hit.point, "losses": losses, "outcome": outcome, LOST_SETUP: lost_setup,
        }));
        self.note_crashes(None);
        Ok(())
    }

    /// Chooses what the killed nodes lose at a point, unless that is recorded.
    fn plan_power_failure(
        &mut self,
        nodes: &[NodeId],
        point: &str,
        number: usize,
    ) -> Result<PowerFailure, String> {
        let detail = &mut self.detail;
        let mut failure = PowerFailure {
            guarantees: detail.options.guarantees.unwrap_or_default(),
            has_zeros: detail.options.zeros.unwrap_or(true),
            seed: u64::from(detail.seed) + number as u64,
            outcome: detail.outcomes.get(number).copied().flatten(),
        };
        if detail.is_deferred && number > 0 {
            failure.outcome = Some(PowerOutcome::Lost);
        }
        let mut state = UnsyncedState::Nothing;
        for node in nodes {
            let unsynced = self
                .context
                .processes
                .disk(node)?
                .unsynced_state(failure.guarantees);
            state =
                state.max(unsynced.map_err(|e| format!("cannot inspect the disk of {node}: {e}"))?);
        }
        let (table, point) = (self.context.tasks.file_points(), (self.scope.fault, point));
        if detail.points.is_empty() && !detail.is_deferred {
            failure.outcome = failure
                .outcome
                .or_else(|| table.choose_outcome(point, state, failure.seed));
            detail.is_deferred =
                failure.outcome == Some(PowerOutcome::Kept) && number == 0 && nodes.len() == 1;
        }
        table.note_outcome(point, state, failure.outcome);
        Ok(failure)
    }

    /// Restarts the node and crashes it again, as long as points of its recovery are due.
    async fn crash_during_recovery(&mut self, node: &NodeId, first: &str) -> Result<(), String> {
        let (table, processes) = (
            self.context.tasks.file_points(),
            Arc::clone(&self.context.processes),
        );
        let scope = TrapScope {
            sites: vec![Site::disk(node)],
            ..self.scope.clone()
        };
        let is_replay = !self.detail.points.is_empty();
        let is_slow = is_replay || self.detail.is_deferred;
        let limits = if is_slow { LONG_LIMITS } else { FIRST_LIMITS };
        let deadline = Instant::now() + limits.total;
        let first_crash = self.injection.borrow().what.clone();
        let mut is_down = true;
        for depth in 0.. {
            let trap = match self.detail.points.split_first() {
                Some((_, recorded)) => recorded
                    .get(depth)
                    .map(|point| table.trap_recorded_startup(&scope, point)),
                None if self.detail.is_deferred => {
                    (depth == 0).then(|| table.trap_first_work(&scope))
                }
                None => table.trap_startup(&scope, (first, depth), self.settings),
            };
            let Some(mut trap) = trap.filter(|_| Instant::now() < deadline) else {
                break;
            };
            let started_at = Instant::now();
            if is_down {
                processes.start(node).await?;
            }
            let recovered = async {
                if processes.ready(node).await.is_ok() {
                    sleep(limits.after_ready).await;
                }
            };
            let hit = tokio::select! {
                biased;
                hit = trap.wait_for_hit() => Some(hit),
                () = recovered => None,
                () = sleep(self.context.wait_limit() + limits.after_ready) => None,
            };
            is_down = hit.is_some();
            let Some(hit) = hit else {
                if is_replay {
                    // Later recorded points may still occur while the node serves.
                    continue;
                }
                let duration = started_at.elapsed().saturating_sub(limits.after_ready);
                table.note_restart(trap, first, duration);
                break;
            };
            let text = self.describe(&first_crash, &hit);
            self.injection
                .send_modify(|injection| injection.what = text);
            self.crash(std::slice::from_ref(node), hit, depth + 1)
                .await?;
        }
        Ok(())
    }

    /// Describes the sequence up to a further crash at `hit`.
    fn describe(&self, first_crash: &str, hit: &Hit<HeldCall>) -> String {
        let (node, text) = (&hit.occurrence.site.node, &hit.occurrence.text);
        if self.detail.is_deferred {
            return format!("power failure of {node} {text}, just after a {first_crash}");
        }
        let phase = match self.context.processes.state(node) {
            NodeState::Ready => "just after the restart",
            _ => "during recovery",
        };
        match self.crashes.len() {
            1 => format!("{first_crash}, and again {phase} {text}"),
            count => format!("{first_crash}, and {count} more times, last {phase} {text}"),
        }
    }
}

async fn kill_node(processes: Arc<dyn Processes>, node: NodeId) -> Result<(), String> {
    let disk = processes.disk(&node)?;
    processes.kill(&node).await?;
    if disk.is_shared() {
        return Ok(());
    }
    // Until the old mount is gone, it may still write back pages of memory-mapped files.
    disk.released().await
}
