//! Starts the nodes of a run in the order of their dependencies, waits for them, and stops them in
//! reverse order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tribunal_results::NodeId;
use tribunal_targets::custom::command::groups::group_of;
use tribunal_targets::node::service::lifecycle::{
    RestartPolicy, ServiceDependency, StartCondition,
};
use tribunal_targets::target::short_command::within;

use super::error::ClusterError;
use super::idle::IdleDetector;
use super::node::{ClusterNode, ClusterPhase};
use super::processes::Cluster;

/// How long a target may take to reset a node, which removes the data of earlier runs.
const RESET_TIMEOUT: Duration = Duration::from_secs(60);
/// The most time that the settings of a Compose service add to a limit of the plan.
const ALLOWANCE_MAX: Duration = Duration::from_secs(15 * 60);
/// How long a node that is not ready may be idle before the next one starts. A node that founds its cluster
/// alone elects itself within about this time.
const HEAD_START_IDLE: Duration = Duration::from_secs(2);

impl Cluster {
    /// Removes the data of earlier runs, and starts each node once its dependencies allow it. Each
    /// node waits in a task of its own, so that it delays only its dependents. No more nodes start once
    /// `interrupted` completes, or a node has been in a restart loop for `restart_patience`.
    pub(crate) async fn start_nodes(
        &self,
        ready: Duration,
        interrupted: impl Future<Output = ()>,
        restart_patience: Duration,
    ) -> Result<(), ClusterError> {
        let target = &self.context.target;
        self.reset_nodes().await?;
        let limit = self.startup_limit(ready);
        let mut tasks = JoinSet::new();
        for (index, node) in self.nodes.iter().enumerate() {
            if node.is_absent() {
                continue;
            }
            // A node waits only for nodes before it, so the waits cannot form a cycle.
            let needed: Vec<_> = self.nodes[..index]
                .iter()
                .filter(|other| !other.is_absent() && target.starts_after(node.id(), other.id()))
                .cloned()
                .collect();
            // Nodes with their own commands start in the order in which a README would start them.
            let previous = self.nodes[..index].last().cloned().filter(|previous| {
                target.has_head_start(previous.id())
                    && group_of(previous.id()) == group_of(node.id())
            });
            if needed.is_empty() && previous.is_none() {
                node.start().await?;
                continue;
            }
            let node = Arc::clone(node);
            tasks.spawn(async move {
                for other in needed {
                    node.await_dependency(&other, limit).await?;
                }
                if let Some(previous) = previous {
                    previous.await_head_start().await;
                }
                node.start().await.map(drop)
            });
        }
        let all_started = async {
            while let Some(done) = tasks.join_next().await {
                done.map_err(|panic| ClusterError::Probe(panic.to_string()))??;
            }
            Ok(())
        };
        tokio::select! {
            biased;
            result = all_started => result,
            () = interrupted => Ok(()),
            error = self.detect_restart_loop(restart_patience) => Err(error),
        }
    }

    /// Removes the data that earlier runs have left on each node.
    async fn reset_nodes(&self) -> Result<(), ClusterError> {
        for node in &self.nodes {
            within(RESET_TIMEOUT, self.context.target.reset(&node.spec))
                .await
                .unwrap_or_else(|timeout| Err(std::io::Error::other(timeout)))
                .map_err(|cause| ClusterError::Reset {
                    node: node.id().clone(),
                    cause,
                })?;
        }
        Ok(())
    }

    /// Completes with a warning once a node listens elsewhere. That is no error yet, since a server
    /// may open its ports one by one.
    pub(crate) async fn detect_wrong_address(&self) -> String {
        let mut previous = None;
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let found = self.nodes.iter().find_map(|node| {
                let listeners = node.describe_other_listeners(&node.status.borrow())?;
                let wanted = match self.context.target.client_port(node.id()) {
                    Some(port) => format!("its client port {port}"),
                    None => "{{node.addr}}".into(),
                };
                Some(format!(
                    "waiting for {} to listen on {wanted}; so far, {listeners}",
                    node.id()
                ))
            });
            match found {
                Some(text) if previous.as_ref() == Some(&text) => return text,
                other => previous = other,
            }
        }
    }

    /// Stops each node once all nodes that need it have stopped, and returns the errors.
    pub(super) async fn stop_nodes(&self) -> Vec<String> {
        // A node holds a receiver of each node that it needs, until it has stopped.
        let mut earlier: Vec<(&NodeId, watch::Sender<()>)> = Vec::new();
        let mut stops = Vec::new();
        for node in &self.nodes {
            let needed = earlier
                .iter()
                .filter(|(other, _)| self.context.target.starts_after(node.id(), other));
            let needed: Vec<_> = needed.map(|(_, sender)| sender.subscribe()).collect();
            let dependents = watch::Sender::new(());
            earlier.push((node.id(), dependents.clone()));
            let node = Arc::clone(node);
            stops.push(async move {
                dependents.closed().await;
                let result = node.shut_down().await;
                drop(needed);
                result
            });
        }
        let results = JoinSet::from_iter(stops).join_all().await;
        results.into_iter().filter_map(Result::err).collect()
    }

    /// How long a node may take to become ready for the first time: the plan's limit `ready`, and
    /// the time that Compose services declare. Any node may be waiting for the slowest one.
    pub(crate) fn startup_limit(&self, ready: Duration) -> Duration {
        let settings = || self.nodes.iter().map(|node| &node.settings);
        let allowance = settings().map(|it| it.startup_allowance()).max();
        let limit = ready.saturating_add(allowance.unwrap_or_default().min(ALLOWANCE_MAX));
        // The back-off doubles, so a restart may come after twice the time at which it could succeed.
        let has_restarts = settings().any(|it| it.restart != RestartPolicy::Never);
        limit.saturating_mul(1 + u32::from(has_restarts))
    }

    /// Marks what setup scripts have written as synced. Must be called before clients connect.
    pub(crate) fn sync_setup(&self) {
        for node in &self.nodes {
            match &node.disk {
                Ok(disk) if node.settings.has_durable_setup => disk.end_durable_first_start(),
                Ok(disk) => disk.end_first_start(),
                Err(_) => {}
            }
        }
    }

    /// Extends the set-up to the first successful call. A node may listen before it has written its files.
    pub(crate) fn extend_setups(&self, is_selected: impl Fn(&NodeId) -> bool) {
        for node in self.nodes.iter().filter(|it| is_selected(it.id())) {
            match &node.disk {
                Ok(disk) if node.settings.has_durable_setup => {
                    disk.settle();
                    disk.note_first_success();
                }
                Ok(disk) => disk.note_first_success(),
                Err(_) => {}
            }
        }
    }

    /// Shortens the back-off of restarts, since all faults are healed.
    pub(crate) fn begin_settling(&self) {
        self.context.phase.send_replace(ClusterPhase::Settling);
    }

    /// How long nodes may take to recover: the plan's limit, and the start period that health checks
    /// declare.
    pub(crate) fn recovery_limit(&self, recovery: Duration) -> Duration {
        let checks = self
            .nodes
            .iter()
            .filter_map(|it| it.settings.health_check());
        let start_period = checks.map(|check| check.start_period).max();
        recovery.saturating_add(start_period.unwrap_or_default().min(ALLOWANCE_MAX))
    }

    /// Waits until each of `nodes` answers a fresh probe as ready, or has completed. An answer from
    /// another process at the node's address does not count. Fails if a node dies.
    ///
    /// # Errors
    /// The first node that died or cannot become ready, or all nodes that are not ready in time.
    pub async fn wait_ready(&self, nodes: &[NodeId], within: Duration) -> Result<(), ClusterError> {
        let confirm = |node: Arc<ClusterNode>| async move { node.confirm_ready().await };
        self.wait_for_each(nodes, within, confirm).await
    }

    /// The longest time for which a restarted service must run to count as stable.
    pub(crate) fn longest_probation(&self) -> Duration {
        let probations = (self.nodes.iter()).map(|node| node.status.borrow().past.probation);
        probations.max().unwrap_or_default()
    }

    /// Waits until each Compose service that was restarted stays up.
    pub(crate) async fn wait_stable(&self, within: Duration) -> Result<(), ClusterError> {
        let confirm = |node: Arc<ClusterNode>| async move { node.confirm_stable().await };
        self.wait_for_each(self.ids(), within, confirm).await
    }

    async fn wait_for_each<W>(
        &self,
        nodes: &[NodeId],
        within: Duration,
        confirm: impl Fn(Arc<ClusterNode>) -> W,
    ) -> Result<(), ClusterError>
    where
        W: Future<Output = Result<(), ClusterError>> + Send + 'static,
    {
        let mut waiting = BTreeSet::new();
        let mut tasks = JoinSet::new();
        for id in nodes {
            let node = self.find_node(id).map_err(ClusterError::UnknownNode)?;
            let (confirmed, id) = (confirm(Arc::clone(node)), id.clone());
            waiting.insert(id.clone());
            tasks.spawn(async move { confirmed.await.map(|()| id) });
        }
        let all_ready = async {
            while let Some(done) = tasks.join_next().await {
                let id = done.map_err(|panic| ClusterError::Probe(panic.to_string()))??;
                waiting.remove(&id);
            }
            Ok(())
        };
        match timeout(within, all_ready).await {
            Ok(result) => result,
            Err(_) => Err(ClusterError::NotReady {
                within,
                nodes: self
                    .nodes
                    .iter()
                    .filter(|node| waiting.contains(node.id()))
                    .map(|node| node.describe_unready())
                    .collect(),
            }),
        }
    }
}

impl ClusterNode {
    /// Waits until the node is ready, has exited, or seems to wait for the nodes after it.
    async fn await_head_start(&self) {
        let mut status = self.status.subscribe();
        let started = status.wait_for(|status| status.past.starts > 0).await;
        let Some(pid) = started.ok().and_then(|status| status.pid) else {
            return;
        };
        let mut idle = IdleDetector::new(pid, HEAD_START_IDLE);
        let is_waiting = async {
            while !idle.poll() {
                tokio::time::sleep(HEAD_START_IDLE / 20).await;
            }
        };
        tokio::select! {
            biased;
            _ = status.wait_for(|status| status.ready || status.pid != Some(pid)) => {}
            () = is_waiting => {}
        }
    }

    /// Waits until `other` meets the condition on which this node depends. `limit` counts from the
    /// start of `other`, whose own waits are limited in the same way.
    async fn await_dependency(&self, other: &Self, limit: Duration) -> Result<(), ClusterError> {
        let declared = group_of(other.id()).and_then(|name| self.settings.dependencies.get(name));
        let dependency: ServiceDependency = declared.copied().unwrap_or_default();
        let mut status = other.status.subscribe();
        let _ = status.wait_for(|status| status.past.starts > 0).await;
        let within = match (dependency.condition, other.settings.health_check()) {
            (StartCondition::Started, _) => return Ok(()),
            (StartCondition::Healthy, Some(check)) if dependency.is_optional => {
                check.time_until_unhealthy().saturating_add(check.interval)
            }
            _ => limit,
        };
        // A service that others await to complete never becomes ready, so this waits for its exit.
        let result = timeout(within, other.confirm_ready()).await;
        let result = result.unwrap_or_else(|_| {
            let mut unready = other.describe_unready();
            unready.detail = format!("{} waits for it; {}", self.id(), unready.detail);
            let nodes = vec![unready];
            Err(ClusterError::NotReady { within, nodes })
        });
        match result {
            Err(error) if dependency.is_optional => {
                tracing::warn!("{} starts without its dependency: {error}", self.id());
                Ok(())
            }
            result => result,
        }
    }
}
