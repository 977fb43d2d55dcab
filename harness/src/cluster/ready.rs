//! Decides when a node is ready: the target's probe must succeed, and the node itself must answer it.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tribunal_results::NodeState;
use tribunal_targets::Status;

use super::error::{ClusterError, UnreadyNode};
use super::node::ClusterNode;
use super::process_status::ProcessStatus;
use super::procfs;

/// The initial and the maximum timeout of a readiness probe. The timeout starts short, since a node
/// may never answer a request that arrived during its startup. It then grows, to allow for slow
/// nodes and slow probe commands.
const PROBE_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// The first and the longest pause between probes.
const PROBE_INTERVALS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(50));

impl ClusterNode {
    /// Probes a new process until it is ready or has exited, and reports when it is ready.
    pub(super) async fn watch_readiness(self: Arc<Self>, pid: u32) {
        let mut status = self.status.subscribe();
        tokio::select! {
            _ = status.wait_for(|status| status.pid != Some(pid)) => {}
            () = self.detect_readiness(pid) => {}
        }
    }

    async fn detect_readiness(&self, pid: u32) {
        self.probe_until_ready(pid).await;
        // If another process listens at the node's address, the answer was not the node's.
        let foreign_listener = self.find_foreign_listener(pid);
        self.update_status(pid, |status| {
            status.foreign_listener = foreign_listener;
            status.ready = status.foreign_listener.is_none();
            if status.ready && status.state == NodeState::Starting {
                status.state = NodeState::Ready;
            }
        });
    }

    /// Probes until the node is ready. [`ProcessStatus::detail`] holds the last answer.
    async fn probe_until_ready(&self, pid: u32) {
        let mut status = self.status.subscribe();
        let (mut interval, mut limit) = (PROBE_INTERVALS.0, PROBE_TIMEOUTS.0);
        loop {
            // A paused node cannot answer.
            let _ = status
                .wait_for(|status| status.state != NodeState::Paused)
                .await;
            let (ready, detail) = match timeout(limit, self.query_status()).await {
                Ok(Ok(reply)) if reply.ready || !reply.detail.is_empty() => {
                    (reply.ready, reply.detail)
                }
                Ok(Ok(_)) => (false, "the node reports that it is not ready".into()),
                Ok(Err(error)) => (false, error.to_string()),
                Err(_) => {
                    let detail = format!("no answer within {limit:?}");
                    limit = (limit * 2).min(PROBE_TIMEOUTS.1);
                    (false, detail)
                }
            };
            self.update_status(pid, |status| status.detail = detail);
            if ready {
                return;
            }
            sleep(interval).await;
            interval = (interval * 2).min(PROBE_INTERVALS.1);
        }
    }

    pub(super) async fn query_status(&self) -> std::io::Result<Status> {
        let target = &self.context.target;
        target.status_of(self.id(), self.location.probe).await
    }

    /// Describes the process that listens at the node's address, unless it belongs to the node.
    fn find_foreign_listener(&self, pid: u32) -> Option<String> {
        let inode = self.location.listener_inode()?;
        let mut family = self.process_tree(pid).into_iter();
        let is_ours = family.any(|member| procfs::has_socket(member, inode));
        (!is_ours).then(|| self.location.describe_listener())
    }

    /// Waits until the node answers a fresh probe as ready. An earlier answer is not enough, since
    /// the node may have been partitioned after it.
    pub(super) async fn confirm_ready(&self) -> Result<(), ClusterError> {
        let mut status = self.status.subscribe();
        let settled = |status: &ProcessStatus| match status.pid {
            Some(_) => status.ready || status.foreign_listener.is_some(),
            None => !status.will_restart,
        };
        loop {
            let _ = status.wait_for(settled).await;
            let current = status.borrow_and_update().clone();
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
                taken: self.logs.find_address_in_use(status.log_start),
            }),
            (None, _) => Err(ClusterError::NotRunning {
                node,
                state: status.state,
            }),
        }
    }

    pub(super) fn describe_unready(&self) -> UnreadyNode {
        let status = self.status.borrow();
        let detail = match status.state {
            NodeState::Paused => "it is paused".into(),
            _ => status.detail.clone(),
        };
        UnreadyNode {
            node: self.id().clone(),
            detail,
            log: self.logs.most_relevant_file(status.log_start).to_owned(),
            taken: self.logs.find_address_in_use(status.log_start),
        }
    }
}
