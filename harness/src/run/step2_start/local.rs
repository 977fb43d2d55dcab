//! Runs the nodes as processes on this machine, and the checkers in a child process.

use std::sync::Arc;

use anyhow::Context as _;
use tribunal_nemesis::Pending;
use tribunal_nemesis::context::Processes as _;
use tribunal_results::run::RunDir;
use tribunal_results::{NodeId, NodeState};

use super::assertions::AssertionCollector;
use super::fabric::RunNetwork;
use super::resources::wait_ready;
use crate::cluster::{AdapterProcesses, BypassMonitor, ChannelFindings, Cluster};
use crate::judge::{self, Judgement};
use crate::program::clock::RunClock;
use crate::program::secrets::mask_secrets;
use crate::record::logs::{LogFollower, NodeLogs};
use crate::run::context::environment::{
    ActiveRun, Deployed, Deployment, DeploymentFindings, Environment, Startup, Teardown,
};
use crate::run::context::unless_stopped;
use crate::run::recorder::stalls::StallMonitor;
use crate::suite::plan::{Plan, all_node_names};
use crate::suite::seed;

pub(crate) struct LocalMachine;

impl Environment for LocalMachine {
    fn new_deployment(&self) -> Box<dyn Deployment> {
        Box::<LocalDeployment>::default()
    }

    fn judge<'a>(&'a self, dir: &'a RunDir, plan: &'a Plan) -> Pending<'a, Judgement> {
        Box::pin(judge::in_child(dir, plan))
    }
}

#[derive(Default)]
struct LocalDeployment {
    network: Option<RunNetwork>,
    logs: Option<LogFollower>,
    assertions: Option<AssertionCollector>,
    nodes: Option<(Arc<Cluster>, BypassMonitor)>,
    abandoned: Option<String>,
}

impl LocalDeployment {
    /// Opens the network, starts the nodes, and waits until they are ready. Each part is stored in `self`
    /// at once, so that it is stopped even after an error. `None` if the start-up ends early.
    async fn start_processes(
        &mut self,
        run: ActiveRun<'_>,
        startup: Startup<'_>,
    ) -> anyhow::Result<Option<Deployed<'_>>> {
        let ActiveRun { plan, dir, .. } = run;
        let Startup {
            target,
            clock,
            stalls,
            events,
            logs_requests,
        } = startup;
        let ids: Vec<NodeId> = all_node_names(plan).into_iter().map(Into::into).collect();
        stalls
            .watch_disk(dir)
            .context("cannot monitor this machine for stalls")?;

        let network = RunNetwork::open(run, &*target, &ids, clock).await?;
        let network = self.network.insert(network);
        let fabric = Arc::clone(&network.fabric);
        fabric.set_secret_mask(mask_secrets);
        if logs_requests {
            fabric.start_request_log(clock);
        }
        target.attach(Arc::clone(&fabric) as _, seed::stream(plan.seed, "target"));

        self.assertions = plan
            .assertions
            .then(|| AssertionCollector::start(dir, &ids, clock));
        let setup = network.cluster_setup(target, plan, dir, &ids, events)?;
        let cluster =
            Cluster::prepare(setup, Some(Arc::clone(&fabric)), plan.restart_patience()).await?;
        let checks_for_bypass = plan.breaks_peer_links() || run.startup_watcher.is_some();
        let plan_to_inspect = checks_for_bypass.then_some(plan);
        let bypass = BypassMonitor::new(&cluster, plan_to_inspect);
        let (cluster, bypass) = &*self.nodes.insert((cluster, bypass));
        let logs = follow_logs(run, cluster, clock);
        self.logs = Some(logs.context("cannot follow the logs of the nodes")?);

        let mut stop = run.context.stop.clone();
        // The start-up ends early if the user stops the run, or the watcher abandons it.
        let interrupted = async {
            let reason_to_abandon = match run.startup_watcher {
                Some(watcher) => watcher.watch_startup(plan, cluster, bypass),
                None => Box::pin(std::future::pending()),
            };
            self.abandoned = unless_stopped(&mut stop, reason_to_abandon).await;
        };
        let is_ready = start_nodes(run, cluster, bypass, stalls, interrupted).await?;
        if is_ready && let Some(watcher) = run.startup_watcher {
            self.abandoned = watcher.check_ready_nodes(plan, bypass).await;
        }
        Ok((is_ready && self.abandoned.is_none()).then(|| Deployed {
            fabric,
            nodes: Arc::clone(cluster) as _,
            adapters: Arc::new(AdapterProcesses),
            bypass: Some(bypass),
        }))
    }
}

impl Deployment for LocalDeployment {
    fn start<'a: 'b, 'b>(
        &'a mut self,
        run: ActiveRun<'b>,
        startup: Startup<'b>,
    ) -> Pending<'b, anyhow::Result<Option<Deployed<'a>>>> {
        Box::pin(self.start_processes(run, startup))
    }

    fn inspect(&self) -> Pending<'_, DeploymentFindings> {
        Box::pin(async {
            let cluster = self.nodes.as_ref().map(|nodes| &*nodes.0);
            if let Some(cluster) = cluster {
                cluster.check_mirrors();
            }
            DeploymentFindings {
                gaps: cluster.map(Cluster::find_file_gaps).unwrap_or_default(),
                hints: cluster.map(Cluster::list_startup_hints).unwrap_or_default(),
                fabric: self.network.as_ref().map(|it| Arc::clone(&it.fabric)),
                abandoned: self.abandoned.clone(),
                channels: match &self.nodes {
                    Some((_, bypass)) => bypass.collect_findings().await,
                    None => ChannelFindings::default(),
                },
            }
        })
    }

    fn stop(self: Box<Self>, dir: &RunDir) -> Pending<'_, Teardown> {
        Box::pin(async move {
            let mut teardown = Teardown::default();
            if let Some((cluster, bypass)) = self.nodes {
                teardown.errors.extend(bypass.end().await);
                teardown.errors.extend(cluster.stop().await);
                teardown.gaps = cluster.find_isolation_gaps();
                if let Some(logs) = self.logs {
                    logs.finish();
                }
            }
            if let Some(assertions) = self.assertions {
                teardown.errors.extend(assertions.finish());
            }
            if let Some(network) = self.network {
                teardown.errors.extend(network.close(dir).await);
            }
            teardown
        })
    }
}

fn follow_logs(
    ActiveRun { plan, dir, .. }: ActiveRun<'_>,
    cluster: &Arc<Cluster>,
    clock: RunClock,
) -> std::io::Result<LogFollower> {
    let logs = NodeLogs::new(dir, &all_node_names(plan), plan.assume())?;
    // In the deterministic machine, a further thread would change what stored runs replay.
    if plan.deterministic.is_some() {
        return Ok(LogFollower::Deferred(logs.into()));
    }
    let cluster = Arc::downgrade(cluster);
    logs.follow(clock, move |node| {
        let cluster = cluster.upgrade();
        cluster.map_or(NodeState::Stopped, |cluster| cluster.state(node))
    })
}

/// Starts the nodes and their monitors, and waits until all nodes are ready. Returns false if
/// `interrupted` completes first.
async fn start_nodes(
    run: ActiveRun<'_>,
    cluster: &Arc<Cluster>,
    bypass: &BypassMonitor,
    stalls: &mut StallMonitor,
    interrupted: impl Future<Output = ()>,
) -> anyhow::Result<bool> {
    // The check for wrong addresses runs alongside, whenever `interrupted` is polled.
    let mut interrupted = std::pin::pin!(async {
        tokio::select! {
            biased;
            () = interrupted => {}
            never = warn_of_wrong_address(run, cluster) => match never {},
        }
    });
    let mut was_interrupted = false;
    let note_interruption = async {
        interrupted.as_mut().await;
        was_interrupted = true;
    };
    let ready_time = run.plan.ready.0;
    let patience = run.plan.restart_patience();
    cluster
        .start_nodes(ready_time, note_interruption, patience)
        .await?;
    if was_interrupted {
        return Ok(false);
    }
    bypass.start_searches();
    stalls
        .watch_nodes(cluster)
        .context("cannot monitor the CPU")?;
    let startup_limit = cluster.startup_limit(ready_time);
    let readiness = tokio::select! {
        biased;
        () = interrupted => Ok(false),
        result = wait_ready(&**cluster, stalls, startup_limit) => result.map(|()| true),
        error = cluster.detect_restart_loop(patience) => Err(error),
    };
    bypass.count_setup_connections().await;
    // Disk faults must not lose what the set-up has written.
    cluster.sync_setup();
    Ok(readiness?)
}

/// Warns once if a node listens at another address than its own. Never returns.
async fn warn_of_wrong_address(run: ActiveRun<'_>, cluster: &Cluster) -> ! {
    let plan = run.plan;
    // The check needs a timer. In the deterministic machine, that timer would change the order of
    // events, so stored runs would no longer replay.
    if plan.deterministic.is_none() && plan.hosting().is_described() {
        let warning = cluster.detect_wrong_address().await;
        run.status.warn(&format!("{}: {warning}", plan.name));
    }
    std::future::pending().await
}
