//! The boundary between the code that waits and decides, and the machine on which the nodes run.
//!
//! `step2_start/local.rs` implements it with processes, and the simulation with a model in virtual time.

use std::sync::Arc;

use tokio::sync::mpsc;
use tribunal_nemesis::Pending;
use tribunal_nemesis::fabric::Fabric;
use tribunal_results::NodeEvent;
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::Gap;
use tribunal_targets::System;
use tribunal_targets::target::exchanges::ExchangeLog;

use super::status::StatusDisplay;
use super::{PhaseTimer, RunContext};
use crate::cluster::{Adapters, BypassMonitor, ChannelFindings, Cluster, Nodes};
use crate::judge::Judgement;
use crate::program::clock::RunClock;
use crate::run::recorder::stalls::StallMonitor;
use crate::suite::plan::Plan;

pub(crate) trait Environment: Sync {
    /// The place for the nodes of one recording.
    fn new_deployment(&self) -> Box<dyn Deployment>;

    /// Runs the checkers on a record.
    fn judge<'a>(&'a self, dir: &'a RunDir, plan: &'a Plan) -> Pending<'a, Judgement>;
}

/// The network and the nodes of one recording.
pub(crate) trait Deployment: Send + Sync {
    /// Returns once all nodes are ready; `None` if the user stops the run, or the start-up is abandoned.
    fn start<'a: 'b, 'b>(
        &'a mut self,
        run: ActiveRun<'b>,
        startup: Startup<'b>,
    ) -> Pending<'b, anyhow::Result<Option<Deployed<'a>>>>;

    fn inspect(&self) -> Pending<'_, DeploymentFindings>;

    /// Releases whatever was set up.
    fn stop(self: Box<Self>, dir: &RunDir) -> Pending<'_, Teardown>;
}

/// Finds a reason to abandon a start-up, so that the recording is repeated on another network.
pub(in crate::run) trait StartupWatcher: Sync {
    /// Runs while the nodes start, and returns only if it finds a reason.
    fn watch_startup<'a>(
        &'a self,
        plan: &'a Plan,
        cluster: &'a Cluster,
        bypass: &'a BypassMonitor,
    ) -> Pending<'a, String>;

    /// Runs once, when all nodes are ready.
    fn check_ready_nodes<'a>(
        &'a self,
        plan: &'a Plan,
        bypass: &'a BypassMonitor,
    ) -> Pending<'a, Option<String>>;
}

/// What a deployment gets from its recording.
pub(crate) struct Startup<'a> {
    pub(in crate::run) target: Arc<dyn System>,
    pub(crate) clock: RunClock,
    /// The record cannot end before this is dropped.
    pub(crate) events: mpsc::UnboundedSender<NodeEvent>,
    pub(in crate::run) stalls: &'a mut StallMonitor,
    pub(in crate::run) logs_requests: bool,
}

/// A deployment whose nodes are ready.
pub(crate) struct Deployed<'a> {
    pub(crate) fabric: Arc<Fabric>,
    pub(crate) nodes: Arc<dyn Nodes>,
    pub(crate) adapters: Arc<dyn Adapters>,
    /// `None` if no traffic can bypass the fabric.
    pub(crate) bypass: Option<&'a BypassMonitor>,
}

#[derive(Default)]
pub(crate) struct DeploymentFindings {
    /// `None` if it was never opened.
    pub(crate) fabric: Option<Arc<Fabric>>,
    /// Why the start-up was given up in favour of the switch.
    pub(crate) abandoned: Option<String>,
    pub(crate) channels: ChannelFindings,
    /// The gaps that follow from the files that nodes have written.
    pub(crate) gaps: Vec<Gap>,
    /// What may explain it if the system has not worked.
    pub(crate) hints: Vec<String>,
}

/// What is known only once everything has stopped.
#[derive(Default)]
pub(crate) struct Teardown {
    pub(crate) errors: Vec<String>,
    /// How mirrored ports and views may have made nodes fail, which they can until they have stopped.
    pub(crate) gaps: Vec<Gap>,
}

/// What one recording sees of its run. Steps 2 to 5 pass it on, and cannot change the run.
#[derive(Clone, Copy)]
pub(crate) struct ActiveRun<'a> {
    pub(in crate::run) environment: &'a dyn Environment,
    pub(crate) plan: &'a Plan,
    pub(in crate::run) dir: &'a RunDir,
    pub(in crate::run) context: &'a RunContext,
    pub(in crate::run) status: &'a StatusDisplay,
    pub(in crate::run) phases: &'a PhaseTimer,
    /// The random suffix that is appended to every key after a hyphen, to separate the data of
    /// different runs.
    pub(in crate::run) key_suffix: Option<&'a str>,
    pub(in crate::run) exchanges: Option<&'a Arc<ExchangeLog>>,
    /// Set if the start-up may be abandoned.
    pub(in crate::run) startup_watcher: Option<&'a dyn StartupWatcher>,
}

impl ActiveRun<'_> {
    pub(in crate::run) async fn judge(self) -> Judgement {
        self.environment.judge(self.dir, self.plan).await
    }
}
