//! Ends the start of a cluster early if a restart policy hides that a service cannot start.
//!
//! A service may rightly exit until its database is up. So only the restarts count that happen while
//! every other node is ready, or waits for a service that keeps exiting.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::error::ClusterError;
use super::node::ClusterNode;
use super::processes::Cluster;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RESTARTS_MAX: u64 = 3;

impl ClusterNode {
    /// How often its policy has restarted a node that was never ready.
    fn failed_starts(&self) -> u64 {
        let past = &self.status.borrow().past;
        past.restarts * u64::from(!past.was_ready && !past.is_job)
    }

    fn is_in_first_start(&self) -> bool {
        let past = &self.status.borrow().past;
        past.starts == 1 && past.restarts == 0 && !past.was_ready && !past.is_job
    }

    /// The error for a node that keeps exiting; `None` while it runs, since it may yet succeed.
    fn describe_restart_loop(&self) -> Option<ClusterError> {
        let status = self.status.borrow();
        status.pid.is_none().then(|| ClusterError::Died {
            node: self.id().clone(),
            exit: format!(
                "{}, as in each of its {} starts",
                status.past.last_exit, status.past.restarts
            ),
            last: self.logs.describe_exit(status.log_start),
            log: self.logs.most_relevant_file(status.log_start).to_owned(),
            taken: self.logs.find_address_in_use(status.log_start),
        })
    }
}

impl Cluster {
    /// Completes once a node keeps exiting before it was ever ready, although it has nothing to wait for.
    /// A server may listen before it serves, so its users get `patience` beyond that.
    pub(crate) async fn detect_restart_loop(&self, patience: Duration) -> ClusterError {
        let failed_starts = || Vec::from_iter(self.nodes.iter().map(|node| node.failed_starts()));
        let (mut since, mut excused) = (Instant::now(), failed_starts());
        let mut ready_count = 0;
        loop {
            sleep(POLL_INTERVAL).await;
            let ready = self
                .nodes
                .iter()
                .filter(|it| it.status.borrow().past.was_ready);
            let has_progress = std::mem::replace(&mut ready_count, ready.count()) != ready_count;
            if has_progress || self.nodes.iter().any(|node| node.is_in_first_start()) {
                (since, excused) = (Instant::now(), failed_starts());
            }
            let mut nodes = self.nodes.iter().zip(&excused);
            let looping =
                nodes.find(|(node, excused)| node.failed_starts() >= **excused + RESTARTS_MAX);
            let error = looping.and_then(|(node, _)| node.describe_restart_loop());
            if let Some(error) = error.filter(|_| since.elapsed() >= patience) {
                return error;
            }
        }
    }
}
