//! Samples the positions and state hashes of replicas, and writes them to `replicas.jsonl`.
//!
//! Samples are sparse under load, and dense while the run waits for replicas to catch up. A system
//! whose status has neither field gets no request and no file.
//!
//! The checkers `replica-hashes` and `replica-progress` get this file in place of the logs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::fs::File;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::replica::ReplicaRound;
use tribunal_results::{Nanos, NodeId, NodeState};
use tribunal_targets::System;

use crate::cluster::Nodes;
use crate::record;
use crate::run::context::environment::ActiveRun;
use crate::run::context::unless_stopped;
use crate::run::step2_start::resources::RunningSystem;
use crate::run::step3_drive::obligations::ObligationMonitor;

/// The bounds of the pause between two rounds while nothing waits for them.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Within these bounds, the pause is this multiple of a round's duration, since a hash may be costly.
const PAUSE_PER_ROUND: u32 = 20;
/// The shortest pause while the run waits for replicas.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// How many more rounds the end of the run tries to find all replicas at one position. A system that
/// writes to its own log may never be idle.
const ALIGNMENT_ROUNDS: u32 = 10;

/// The task that samples replicas. Dropping this stops it.
pub(in crate::run) struct ReplicaMonitor {
    task: JoinSet<io::Result<()>>,
    /// Dropping this starts the final rounds.
    load: oneshot::Sender<()>,
}

impl ReplicaMonitor {
    pub(in crate::run) fn start(
        run: ActiveRun<'_>,
        system: &RunningSystem<'_>,
        monitor: &Arc<ObligationMonitor>,
    ) -> Self {
        let mut sampler = ReplicaSampler {
            target: system.target.clone(),
            cluster: Arc::clone(&system.cluster),
            monitor: Arc::clone(monitor),
            nodes: system.status_addresses(),
            path: record::replicas_file(run.dir),
            with_position: BTreeSet::new(),
        };
        let (load, load_end) = oneshot::channel();
        let mut task = JoinSet::new();
        task.spawn(async move {
            sampler.sample_under_load(load_end).await?;
            sampler.sample_until_aligned().await
        });
        Self { task, load }
    }

    /// Waits until the idle replicas have caught up and can be compared, or their time is up.
    pub(super) async fn finish(self, stop: &mut watch::Receiver<bool>) -> anyhow::Result<()> {
        let Self { mut task, load } = self;
        drop(load);
        match unless_stopped(stop, task.join_next()).await.flatten() {
            Some(result) => result?.context("cannot record the positions of replicas"),
            None => Ok(()),
        }
    }
}

struct ReplicaSampler {
    target: Arc<dyn System>,
    cluster: Arc<dyn Nodes>,
    monitor: Arc<ObligationMonitor>,
    nodes: Vec<(NodeId, SocketAddr)>,
    path: PathBuf,
    /// The nodes that have reported a position.
    with_position: BTreeSet<NodeId>,
}

impl ReplicaSampler {
    async fn sample_under_load(&mut self, mut load_end: oneshot::Receiver<()>) -> io::Result<()> {
        loop {
            let round = self.record_round(false).await?;
            tokio::select! {
                biased;
                _ = &mut load_end => return Ok(()),
                () = self.wait_for_next_round(round.as_ref()) => {}
            }
        }
    }

    async fn wait_for_next_round(&self, last: Option<&ReplicaRound>) {
        let Some(last) = last else {
            return sleep(PAUSE_MIN).await;
        };
        let cost = Duration::from_nanos(last.to - last.from);
        let usual = (cost * PAUSE_PER_ROUND).clamp(PAUSE_MIN, PAUSE_MAX);
        while self.elapsed_since(last.to) < self.pause_while_awaited().unwrap_or(usual) {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn sample_until_aligned(&mut self) -> io::Result<()> {
        let mut attempts = 0;
        while let Some(round) = self.record_round(true).await? {
            let pause = match self.pause_while_awaited() {
                Some(pause) => pause,
                None if round.is_aligned() || attempts == ALIGNMENT_ROUNDS => break,
                // Each further round could take a whole timeout.
                None if self.elapsed_since(round.from) >= REPORT_TIMEOUT => break,
                None => {
                    attempts += 1;
                    POLL_INTERVAL * attempts
                }
            };
            sleep(pause).await;
        }
        Ok(())
    }

    /// The pause between rounds, which grows with the wait; `None` if the run does not wait for replicas.
    fn pause_while_awaited(&self) -> Option<Duration> {
        let waited = self.monitor.replica_waiting_time()?;
        Some((waited / 4).clamp(POLL_INTERVAL, PAUSE_MIN))
    }

    fn elapsed_since(&self, time: Nanos) -> Duration {
        Duration::from_nanos(self.monitor.clock.now() - time)
    }

    /// Whether the node's group has several nodes, one of which reports its state.
    fn is_replica(&self, node: &str) -> bool {
        let nodes = self.cluster.ids().iter();
        let mut group = nodes.filter(|other| group_name(other) == group_name(node));
        group.clone().count() > 1 && group.any(|other| self.target.has_replica_report(other))
    }

    /// Asks all ready replicas at once, and records their reports; `None` if there is no such node.
    async fn record_round(&mut self, is_final: bool) -> io::Result<Option<ReplicaRound>> {
        let from = self.monitor.clock.now();
        let (mut nodes, mut requests) = (BTreeMap::new(), JoinSet::new());
        for (node, address) in self.nodes.iter().filter(|(node, _)| self.is_replica(node)) {
            if self.cluster.lifecycle().absence(node).is_some() {
                continue;
            }
            nodes.insert(node.clone(), None);
            if self.cluster.state(node) == NodeState::Ready {
                let (target, node, address) = (self.target.clone(), node.clone(), *address);
                requests.spawn(async move {
                    let report =
                        timeout(REPORT_TIMEOUT, target.replica_report(&node, address)).await;
                    (node, report.ok().flatten())
                });
            }
        }
        if requests.is_empty() {
            return Ok(None);
        }
        for (node, mut report) in requests.join_all().await {
            // A replica that stops reporting its position is silent, and not exempt like a witness.
            report.take_if(|report| {
                report.applied.is_none()
                    && report.problem.is_none()
                    && self.with_position.contains(&node)
            });
            if let Some(report) = &mut report {
                self.with_position
                    .extend(report.applied.map(|_| node.clone()));
                // A list of URLs or numbers must not exempt every node from the checks.
                report.members.take_if(|members| {
                    members.is_empty()
                        || !members
                            .iter()
                            .all(|member| self.cluster.ids().contains(member))
                });
            }
            nodes.insert(node, report);
        }
        let to = self.monitor.clock.now();
        let round = ReplicaRound {
            from,
            to,
            is_final,
            nodes,
        };
        self.monitor.steering.prober().observe_replicas(&round);
        let line = serde_json::to_string(&round)? + "\n";
        let mut file = File::options()
            .create(true)
            .append(true)
            .open(&self.path)
            .await?;
        file.write_all(line.as_bytes()).await?;
        file.flush().await?;
        Ok(Some(round))
    }
}
