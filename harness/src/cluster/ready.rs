//! Decides when a node is ready: the target's probe must succeed, and the node itself must answer it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use tokio::time::sleep;
use tribunal_results::NodeState;
use tribunal_results::text::list_first;
use tribunal_targets::Status;
use tribunal_targets::node::service::lifecycle::{HealthCheck, StartCondition};
use tribunal_targets::target::short_command::{is_answer_too_long, within};

use super::error::{ClusterError, ProbeFault, UnreadyNode};
use super::idle::IdleDetector;
use super::node::ClusterNode;
use super::process_status::ProcessStatus;
use super::procfs;
use super::restart::STABLE_UPTIME;
use super::socket_tables::read_listeners;

/// The initial and the maximum timeout of a readiness probe. The timeout starts short, since a node
/// may never answer a request that arrived during its startup. It then grows, to allow for slow
/// nodes and slow probe commands.
const PROBE_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// The first and the longest pause between probes.
const PROBE_INTERVALS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));
/// The pause between health checks of a service that was ready before. Each starts a process.
const HEALTH_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The longest pause before a health check, if no other service waits for its result.
const UNAWAITED_INTERVAL_MAX: Duration = Duration::from_secs(3);
/// The pause between probes of a service that is ready although it does not listen.
const LATE_LISTENER_INTERVAL: Duration = Duration::from_millis(500);
const LISTENER_SCANS_MAX: usize = 8;

impl ClusterNode {
    /// Probes a new process until it is ready or has exited, and reports when it is ready.
    pub(super) async fn watch_readiness(self: Arc<Self>, pid: u32) {
        if self.settings.is_awaited(StartCondition::Completed) {
            return;
        }
        let mut status = self.status.subscribe();
        tokio::select! {
            _ = status.wait_for(|status| status.pid != Some(pid)) => {}
            () = self.detect_readiness(pid) => {}
        }
    }

    async fn detect_readiness(&self, pid: u32) {
        let was_ready = self.status.borrow().past.was_ready;
        let is_first_check = !was_ready && self.settings.idle_period().is_none();
        match self.settings.health_check().filter(|_| is_first_check) {
            Some(check) => self.await_first_health(pid, &check).await,
            None => self.probe_until_ready(pid).await,
        }
        // If another process listens at the node's address, the answer was not the node's.
        let foreign_listener = self.find_foreign_listener(pid);
        self.update_status(pid, |status| {
            status.foreign_listener = foreign_listener;
            status.ready = status.foreign_listener.is_none();
            status.past.was_ready |= status.ready;
            status.past.is_job = false;
            if status.ready && status.state == NodeState::Starting {
                status.state = NodeState::Ready;
            }
        });
        // A service that starts to listen later is a server after all, and must not exit.
        let mut limit = PROBE_TIMEOUTS.0;
        while self.settings.has_probe() && !self.status.borrow().past.is_server {
            sleep(LATE_LISTENER_INTERVAL).await;
            self.probe_once(pid, &mut limit).await;
        }
    }

    /// Runs the health check at the times at which Docker would, until it succeeds. Earlier checks
    /// could reach the temporary server that an entry point runs during its setup.
    async fn await_first_health(&self, pid: u32, check: &HealthCheck) {
        let started_at = self.status.borrow().started_at;
        let mut limit = check.timeout.saturating_add(PROBE_TIMEOUTS.0);
        loop {
            let interval = check.next_interval(started_at.elapsed());
            sleep(match self.settings.is_awaited(StartCondition::Healthy) {
                true => interval,
                false => interval.min(UNAWAITED_INTERVAL_MAX),
            })
            .await;
            if self.probe_once(pid, &mut limit).await {
                return;
            }
        }
    }

    /// Probes until the node is ready. [`ProcessStatus::detail`] holds the last answer.
    async fn probe_until_ready(&self, pid: u32) {
        let mut status = self.status.subscribe();
        let (mut interval, interval_max, mut limit) = match self.settings.health_check() {
            Some(check) => {
                let limit = check.timeout.saturating_add(PROBE_TIMEOUTS.0);
                (HEALTH_RETRY_INTERVAL, HEALTH_RETRY_INTERVAL, limit)
            }
            None => (PROBE_INTERVALS.0, PROBE_INTERVALS.1, PROBE_TIMEOUTS.0),
        };
        let has_probe = self.settings.has_probe();
        let mut idle = (self.settings.idle_period()).map(|period| IdleDetector::new(pid, period));
        loop {
            // A paused node cannot answer.
            let _ = status
                .wait_for(|status| status.state != NodeState::Paused)
                .await;
            let has_passed = self.probe_once(pid, &mut limit).await;
            let is_ready = match &mut idle {
                None => has_passed,
                Some(_) if has_passed && has_probe => true,
                Some(idle) => (has_passed || has_probe) && self.is_ready_without_probe(idle),
            };
            if is_ready {
                if !has_passed {
                    let detail = "it runs, but answers no probe";
                    self.update_status(pid, |status| status.detail = detail.into());
                }
                return;
            }
            sleep(interval).await;
            interval = (interval * 2).min(interval_max);
        }
    }

    /// Whether a service that need not answer any probe has finished its setup.
    fn is_ready_without_probe(&self, idle: &mut IdleDetector) -> bool {
        let status = self.status.borrow();
        match &status.past {
            // It has listened before, so it must do so again.
            past if past.is_server => false,
            // It is expected to exit again, unless it turns out to be a long-running worker.
            past if past.is_job => status.started_at.elapsed() >= STABLE_UPTIME,
            past => past.was_ready || idle.poll(),
        }
    }

    /// Probes the node, and returns whether it reports that it is ready. Raises `limit` if the node
    /// does not answer within it.
    async fn probe_once(&self, pid: u32, limit: &mut Duration) -> bool {
        let result = within(*limit, self.query_status()).await;
        let probe_fault = match &result {
            Ok(Err(error)) if is_answer_too_long(error) => Some(ProbeFault::AnswerTooLong),
            Err(timed_out) if timed_out.is_of_command() => Some(ProbeFault::Hung),
            _ => None,
        };
        let (ready, detail) = match result {
            Ok(Ok(reply)) if reply.ready || !reply.detail.is_empty() => (reply.ready, reply.detail),
            Ok(Ok(_)) => (false, "the node reports that it is not ready".into()),
            Ok(Err(error)) => (false, error.to_string()),
            Err(timed_out) => {
                *limit = limit.saturating_mul(2).min(PROBE_TIMEOUTS.1).max(*limit);
                (false, timed_out.to_string())
            }
        };
        let is_healthy = ready && self.settings.health_check().is_some();
        let lacks_port = is_healthy.then(|| !self.location.has_listener());
        self.update_status(pid, |status| {
            status.detail = detail;
            status.probe_fault = probe_fault;
            if let Some(lacks_port) = lacks_port {
                status.past.is_healthy_without_port = lacks_port;
            }
            status.past.is_server |= ready && self.settings.has_probe();
        });
        ready
    }

    /// Asks the node for its status, and drops a list of members that may mean something else.
    pub(super) async fn query_status(&self) -> std::io::Result<Status> {
        let target = &self.context.target;
        let mut status = target.status(self.id(), self.location.probe).await?;
        // For a system that a suite describes, `status.members` is known to list the cluster's members
        // only if the suite's `members` section covers this node.
        let is_covered = self
            .context
            .members
            .as_ref()
            .is_some_and(|shape| shape.applies_to(self.id()));
        if target.hosting().is_described() && !is_covered {
            status.members = None;
        }
        Ok(status)
    }

    /// Describes the process that listens at the node's address, unless it belongs to the node.
    fn find_foreign_listener(&self, pid: u32) -> Option<String> {
        // A daemon that forks and exits takes its socket past a scan, so only a stable set counts.
        let mut previous = None;
        for _ in 0..LISTENER_SCANS_MAX {
            let (inode, members) = (self.location.listener_inode()?, procfs::node_members(pid));
            if members
                .iter()
                .any(|member| procfs::has_socket(*member, inode))
            {
                return None;
            }
            // Only root can see the sockets of a process that has changed its credentials.
            if members
                .iter()
                .any(|member| procfs::has_hidden_files(*member))
                && procfs::find_socket_owner(inode).is_none()
            {
                return None;
            }
            if previous.replace((inode, members.clone())) == Some((inode, members)) {
                break;
            }
        }
        // If the node has exited, its listener is about to close.
        procfs::is_alive(pid).then(|| self.location.describe_listener())
    }

    /// Waits until the node answers a fresh probe as ready. An earlier answer is not enough, since
    /// the node may have been partitioned after it. A service that has completed its work need not
    /// answer, nor must an absent node.
    pub(super) async fn confirm_ready(&self) -> Result<(), ClusterError> {
        let mut status = self.status.subscribe();
        let settled = |status: &ProcessStatus| match status.pid {
            _ if status.past.is_job => true,
            Some(_) => status.ready || status.foreign_listener.is_some(),
            None => !status.will_restart,
        };
        loop {
            let _ = status.wait_for(settled).await;
            let current = status.borrow_and_update().clone();
            if current.past.is_job || current.absence.is_some() {
                return Ok(());
            }
            if !settled(&current) {
                continue;
            }
            let pid = self.require_running_pid(&current)?;
            tokio::select! {
                _ = status.wait_for(|status| status.pid != Some(pid)) => {}
                () = self.probe_until_ready(pid) => {}
            }
            self.update_status(pid, |status| {
                if status.state == NodeState::Unresponsive {
                    status.state = NodeState::Ready;
                }
            });
            // If the process has ended meanwhile, the next round returns the error.
            if self.status.borrow().pid == Some(pid) {
                return Ok(());
            }
        }
    }

    /// The node's process id, or the error that keeps the node from becoming ready.
    fn require_running_pid(&self, status: &ProcessStatus) -> Result<u32, ClusterError> {
        let node = self.id().clone();
        match (status.pid, &status.foreign_listener) {
            (Some(_), Some(by)) => Err(ClusterError::AddressTaken {
                node,
                address: self.spec.listen,
                by: by.clone(),
            }),
            (Some(pid), None) => Ok(pid),
            (None, _) if status.state == NodeState::Died => Err(ClusterError::Died {
                node,
                exit: status.exit.clone(),
                last: status.detail.clone(),
                log: self.logs.most_relevant_file(status.log_start).to_owned(),
                taken: self.find_address_in_use(status),
            }),
            (None, _) => Err(ClusterError::NotRunning {
                node,
                state: status.state,
            }),
        }
    }

    /// Says why the node is not ready.
    pub(super) fn describe_delay(&self, status: &ProcessStatus) -> String {
        let past = &status.past;
        let detail = match status.state {
            NodeState::Paused => "it is paused".into(),
            _ if self.settings.is_compose && status.detail.is_empty() && past.restarts == 0 => {
                format!("still starting; {}", self.settings.describe_readiness())
            }
            _ => status.detail.clone(),
        };
        if past.restarts == 0 {
            return detail;
        }
        let separator = if detail.is_empty() { "" } else { "; " };
        format!(
            "it does not stay up (restarts: {}, the last after {}){separator}{detail}",
            past.restarts, past.last_exit
        )
    }

    /// Says where a node listens that was never ready, and refuses its probes.
    pub(super) fn describe_other_listeners(&self, status: &ProcessStatus) -> Option<String> {
        let is_refusing =
            !status.past.was_ready && status.detail.contains(Errno::ECONNREFUSED.desc());
        let pid = status
            .pid
            .filter(|_| is_refusing && self.location.listener_inode().is_none())?;
        let inodes = BTreeSet::from_iter(
            procfs::node_members(pid)
                .into_iter()
                .flat_map(procfs::socket_inodes),
        );
        let listeners = read_listeners(&self.location.network).ok()?.into_iter();
        let own = BTreeSet::from_iter(
            listeners
                .filter(|it| inodes.contains(&it.inode))
                .map(|it| it.local),
        );
        (!own.is_empty()).then(|| format!("it listens only on {}", list_first(own, 4)))
    }

    pub(super) fn describe_unready(&self) -> UnreadyNode {
        let status = self.status.borrow();
        let listeners = self.describe_other_listeners(&status);
        UnreadyNode {
            listens_elsewhere: listeners.is_some(),
            has_literal_ports: self.context.mirrors().is_some(),
            probe_fault: status.probe_fault,
            node: self.id().clone(),
            detail: match listeners {
                Some(text) => format!("{text}; {}", self.describe_delay(&status)),
                None => self.describe_delay(&status),
            },
            log: self.logs.most_relevant_file(status.log_start).to_owned(),
            taken: self.find_address_in_use(&status),
        }
    }

    /// The line of the log that reports an address in use, unless the node has its own choice of ports.
    fn find_address_in_use(&self, status: &ProcessStatus) -> Option<String> {
        let line = self.logs.find_address_in_use(status.log_start);
        line.filter(|_| self.context.mirrors().is_none())
    }
}
