//! Decides what the exit of a process means, and restarts a service as its policy says.

use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, sleep_until};
use tribunal_nemesis::Pending;
use tribunal_results::NodeState;
use tribunal_results::history::fault::{SelfExit, StallExit};
use tribunal_targets::node::service::lifecycle::{RestartPolicy, StartCondition};

use super::error::ClusterError;
use super::logs::LogStart;
use super::node::{ClusterNode, ClusterPhase};
use super::process_status::{
    ProcessStatus, TerminationCause, describe_exit, is_caused_by, is_crash, state_after_exit,
};

/// Docker's first and longest delay before a restart. The delay doubles with each restart.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
/// The longest delay once all faults are healed. A delay that grew during a fault must not use up
/// the time that the system has to recover.
const SETTLING_BACK_OFF_MAX: Duration = Duration::from_secs(1);
/// Docker considers a start successful, and resets the delay, if the process runs for this long.
pub(super) const STABLE_UPTIME: Duration = Duration::from_secs(10);
/// How much longer than its predecessor a restarted process must at least run to count as stable.
const PROBATION_MIN: Duration = Duration::from_secs(1);

impl ClusterNode {
    fn is_server(&self, status: &ProcessStatus) -> bool {
        // A setup job may report its progress by a health check, for which other services wait.
        self.serves_clients
            || self.settings.must_listen()
            || match self.settings.is_awaited(StartCondition::Healthy) {
                true => !status.past.is_healthy_without_port,
                false => status.past.is_server,
            }
    }

    /// Sets the state of a node whose process has exited. `has_disk_failed` says whether a disk
    /// fault made any I/O of that process fail. `log_at_stall` is set if it may have given up on a
    /// stalled disk.
    pub(super) fn classify_exit(
        &self,
        status: &mut ProcessStatus,
        exit: ExitStatus,
        has_disk_failed: bool,
        log_at_stall: Option<LogStart>,
    ) {
        let lifecycle = &self.settings;
        status.state = state_after_exit(status.termination, &status.stop, exit);
        status.exit = describe_exit(exit);
        // An init process or a shell reports a crash during the shutdown as an exit code.
        if lifecycle.is_compose && is_crash(exit) && !is_caused_by(&status.stop, exit) {
            status.state = NodeState::Died;
        }
        if status.state != NodeState::Died {
            return;
        }
        let is_awaited = lifecycle.is_awaited(StartCondition::Completed);
        let is_job = is_awaited || (lifecycle.is_compose && !self.is_server(status));
        let is_done = exit.success() && is_job;
        // A node may legitimately exit on an injected disk error, so that exit does not count as a
        // crash. Normally, healing the fault restarts the node. If the fault was healed before the
        // exit, the node is restarted at once instead.
        if (has_disk_failed || log_at_stall.is_some()) && !is_done {
            status.state = NodeState::Killed;
            status.will_restart = status.termination.is_none() && self.is_disk_healthy();
            if let Some(crash_lines) = &log_at_stall.map(|it| self.logs.quote_crash_lines(it)) {
                status.detail = StallExit { crash_lines }.to_string();
            }
            return;
        }
        // No restart policy excuses a crash.
        if is_crash(exit) {
            return;
        }
        if let Some(reason) = status.past.allowed_exit.filter(|_| exit.code().is_some()) {
            return self.mark_absent(status, reason);
        }
        let may_restart = (lifecycle.restart).allows_restart(!exit.success(), status.past.attempts);
        let kind = match (is_done, may_restart) {
            (true, true) if !is_awaited => SelfExit::Repetition,
            (true, _) => SelfExit::Completion,
            (false, true) => SelfExit::Restart,
            (false, false) if lifecycle.is_optional_job() => SelfExit::OptionalFailure,
            (false, false) => {
                let is_limited = matches!(lifecycle.restart, RestartPolicy::OnFailure(Some(_)));
                if is_limited && !exit.success() {
                    status.exit += ", and its restart attempts are used up";
                }
                if is_awaited {
                    status.exit += ", but other services need it to complete successfully";
                }
                return;
            }
        };
        status.state = NodeState::Stopped;
        status.past.is_job = kind != SelfExit::Restart;
        match status.termination {
            // The process exited just before the signal arrived. It stays down all the same.
            Some(TerminationCause::Stop) if kind.is_restarted() => {}
            Some(_) if kind.is_restarted() => status.state = NodeState::Killed,
            _ => {
                if kind.is_restarted() {
                    schedule_restart(status);
                }
                status.exit = kind.describe(&status.exit);
                status.detail = self.logs.last_lines(status.log_start);
            }
        }
    }

    /// Records that a node without a process stays down, as its last exit says.
    pub(super) fn mark_absent(&self, status: &mut ProcessStatus, reason: SelfExit) {
        (status.state, status.absence) = (NodeState::Stopped, Some(reason));
        status.will_restart = false;
        status.exit = reason.describe(&status.exit);
        status.detail = self.logs.quote_crash_lines(status.log_start);
        if status.detail.is_empty() && status.termination.is_none() {
            status.detail = self.logs.last_lines(status.log_start);
        }
    }

    /// Restarts the node after its back-off, unless something else starts it or the run ends first.
    /// `starts` identifies the process that has exited.
    pub(super) fn restart_later(self: Arc<Self>, starts: u64) -> Pending<'static, ()> {
        Box::pin(async move {
            let mut phase = self.context.phase.subscribe();
            let delay = {
                let status = self.status.borrow();
                match status.state {
                    NodeState::Killed => Duration::ZERO,
                    _ => status.past.back_off,
                }
            };
            let cut_short = async {
                let _ = phase.wait_for(|it| *it != ClusterPhase::Running).await;
                let closed = phase.wait_for(|it| *it == ClusterPhase::Closed);
                let _ = tokio::time::timeout(SETTLING_BACK_OFF_MAX, closed).await;
            };
            tokio::select! {
                () = sleep(delay) => {}
                () = cut_short => {}
            }
            let may_start = self.lifecycle.lock().await;
            if self.status.borrow().past.starts != starts || self.is_absent() {
                return;
            }
            if *may_start && *phase.borrow() != ClusterPhase::Closed {
                match self.start_locked().await {
                    Ok(_) => return,
                    Err(error) => tracing::warn!("cannot restart {}: {error}", self.id()),
                }
            }
            self.status
                .send_modify(|status| status.will_restart = false);
        })
    }

    /// Waits until a service that was restarted is ready, and has clearly outlived the process that
    /// exited last. A service in a restart loop may be ready between any two exits.
    pub(super) async fn confirm_stable(&self) -> Result<(), ClusterError> {
        let mut status = self.status.subscribe();
        while !status.borrow().past.probation.is_zero() {
            self.confirm_ready().await?;
            let current = status.borrow_and_update().clone();
            if current.past.is_job || current.absence.is_some() {
                break;
            }
            tokio::select! {
                biased;
                _ = status.wait_for(|it| it.pid.is_none() || it.pid != current.pid) => {}
                () = sleep_until(current.started_at + current.past.probation) => break,
            }
        }
        Ok(())
    }
}

/// Counts a restart, and computes its back-off.
fn schedule_restart(status: &mut ProcessStatus) {
    let (uptime, past) = (status.started_at.elapsed(), &mut status.past);
    (past.back_off, past.probation) = match uptime < STABLE_UPTIME {
        true => (
            (past.back_off * 2).clamp(BACK_OFF.0, BACK_OFF.1),
            (uptime + uptime / 2 + PROBATION_MIN).min(STABLE_UPTIME),
        ),
        false => (BACK_OFF.0, PROBATION_MIN),
    };
    past.attempts = past.attempts.saturating_add(1);
    past.restarts += 1;
    past.last_exit.clone_from(&status.exit);
    status.will_restart = true;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_back_off_doubles_up_to_a_minute() {
        let mut status = ProcessStatus::new(NodeState::Stopped, None);
        let delays = [(); 12].map(|()| {
            schedule_restart(&mut status);
            status.past.back_off.as_millis()
        });
        assert_eq!(delays[..3], [100, 200, 400]);
        assert_eq!(delays[9..], [51_200, 60_000, 60_000]);
    }
}
