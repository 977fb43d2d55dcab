//! Watches a run while its clients are busy.
//!
//! [`NodeMonitors`] ask each node for its status and read its log: changes of leader go into the
//! record, and the nemesis learns what its steps wait for. With `--fail-fast`, [`FailFastMonitor`]
//! pauses all nodes at the first anomaly, so that they can be inspected.

use std::io::{IsTerminal as _, SeekFrom};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tribunal_nemesis::FaultContext;
use tribunal_nemesis::schedule::{StepTriggers, TriggerEvent};
use tribunal_results::run::RunDir;
use tribunal_results::{EventBody, LeaderEvent, NodeId, NodeState, Process, Verdict};
use tribunal_targets::{Status, System};

use super::assertions::stop_faults;
use super::recorder::Recorder;
use super::stage::RunningSystem;
use crate::judge::streaming::FileGrowthWatcher;
use crate::judge::{FrozenRun, LiveCheckProcess};
use crate::record;

/// How often nodes are asked for their status, if only the record needs it.
const ASK_EVERY: Duration = Duration::from_millis(100);
/// How often, if a step of the nemesis waits for it.
const ASK_EVERY_FOR_STEPS: Duration = Duration::from_millis(20);
/// How often, if the target is described by a suite: each question may start a process.
const ASK_CONFIGURED_EVERY: Duration = Duration::from_millis(500);
const ANSWER_WITHIN: Duration = Duration::from_millis(200);
const ANSWER_CONFIGURED_WITHIN: Duration = Duration::from_secs(2);
const DETAIL_MAX: usize = 200;
/// The longest log line that is looked at, in bytes; the rest is taken for the next.
const LINE_MAX: usize = 64 << 10;
const CHUNK: usize = 16 << 10;

/// The monitoring tasks of a run. Dropping this stops them.
pub(super) struct NodeMonitors {
    _tasks: JoinSet<()>,
}

impl NodeMonitors {
    pub(super) fn start(
        triggers: &Arc<StepTriggers>,
        system: &RunningSystem<'_>,
        field: &FaultContext,
        dir: &RunDir,
    ) -> anyhow::Result<Self> {
        let mut tasks = JoinSet::new();
        if triggers.want_operations() {
            system.recorder.tell(Arc::clone(triggers));
        }
        for (node, address) in system.status_addresses() {
            let monitor = StatusMonitor {
                target: system.target.clone(),
                node,
                address,
                field: field.clone(),
                triggers: triggers.want_status().then(|| Arc::clone(triggers)),
                recorder: Arc::clone(system.recorder),
            };
            tasks.spawn(monitor.poll_status());
        }
        for node in field.nodes.iter().filter(|_| triggers.want_lines()) {
            for name in ["stdout", "stderr"] {
                let path = dir.node(node).join(name);
                let growth = FileGrowthWatcher::of(&path)?;
                tasks.spawn(read_log(path, growth, node.clone(), Arc::clone(triggers)));
            }
        }
        if !system.target.test_commands()?.is_empty() {
            let nodes = field.nodes.iter().map(|node| dir.node(node));
            let directories = nodes.chain([record::clients(dir)]).collect();
            tasks.spawn(stop_faults::serve(directories, Arc::clone(triggers)));
        }
        Ok(Self { _tasks: tasks })
    }
}

struct StatusMonitor {
    target: System,
    node: NodeId,
    address: SocketAddr,
    field: FaultContext,
    /// The steps of the nemesis, if any waits for a status.
    triggers: Option<Arc<StepTriggers>>,
    recorder: Arc<Recorder>,
}

impl StatusMonitor {
    async fn poll_status(self) {
        let (every, within) = match (&self.target, &self.triggers) {
            (System::Configured(_), _) => (ASK_CONFIGURED_EVERY, ANSWER_CONFIGURED_WITHIN),
            (System::Registered(_), None) => (ASK_EVERY, ANSWER_WITHIN),
            (System::Registered(_), Some(_)) => (ASK_EVERY_FOR_STEPS, ANSWER_WITHIN),
        };
        let mut ticks = interval(every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_recorded_leader = false;
        let mut last = (false, String::new());
        let mut probe = self.target.probe(self.address);
        loop {
            ticks.tick().await;
            let state = self.field.processes.state(&self.node);
            let answer = match state {
                NodeState::Ready | NodeState::Starting => {
                    let answer = match &mut probe {
                        Some(probe) => probe.status(),
                        None => self.target.status_of(&self.node, self.address),
                    };
                    timeout(within, answer).await
                }
                // It cannot answer.
                _ => Ok(Ok(Status::default())),
            };
            let answer = answer.ok().and_then(Result::ok);
            self.record_leader(&mut is_recorded_leader, state, answer.as_ref());
            if let Some(triggers) = &self.triggers {
                self.trigger_steps(triggers, &mut last, answer.unwrap_or_default());
            }
        }
    }

    /// Records whether the node leads, if that has changed. The last answer of a node that is
    /// paused or does not answer stays valid; a node that does not run is no leader.
    fn record_leader(&self, recorded: &mut bool, state: NodeState, answer: Option<&Status>) {
        let leads = match (state, answer) {
            (NodeState::Paused, _) | (NodeState::Ready | NodeState::Unresponsive, None) => return,
            (NodeState::Ready | NodeState::Starting, Some(status)) => {
                status.is_of_leader(&self.node)
            }
            _ => false,
        };
        if leads == *recorded {
            return;
        }
        *recorded = leads;
        let detail = answer.map_or("", |status| status.detail.as_str());
        let event = LeaderEvent {
            node: self.node.clone(),
            leads,
            detail: detail.chars().take(DETAIL_MAX).collect(),
        };
        self.recorder
            .record(Process::Nemesis, None, EventBody::Leader(event));
    }

    /// Reports a new leader, and a new text of the status.
    fn trigger_steps(&self, triggers: &StepTriggers, last: &mut (bool, String), status: Status) {
        let leads = status.is_of_leader(&self.node);
        if leads && !last.0 {
            triggers.saw(&TriggerEvent::Leader(&self.node));
        }
        let text = format!("{}: {}", status.role, status.detail);
        if text != last.1 {
            triggers.saw(&TriggerEvent::Status(&self.node, &text));
        }
        *last = (leads, text);
    }
}

/// Reports each line that a node prints from now on.
async fn read_log(
    path: PathBuf,
    growth: FileGrowthWatcher,
    node: NodeId,
    triggers: Arc<StepTriggers>,
) {
    if let Err(e) = follow_log(&path, growth, &node, &triggers).await {
        tracing::warn!("cannot follow {}: {e}", path.display());
    }
}

async fn follow_log(
    path: &Path,
    mut growth: FileGrowthWatcher,
    node: &NodeId,
    triggers: &StepTriggers,
) -> std::io::Result<()> {
    let mut file = File::open(path).await?;
    file.seek(SeekFrom::End(0)).await?;
    let (mut line, mut chunk) = (Vec::new(), vec![0; CHUNK]);
    loop {
        let count = file.read(&mut chunk).await?;
        if count == 0 {
            growth.next().await?;
            continue;
        }
        for byte in chunk.iter().take(count) {
            if *byte != b'\n' && line.len() < LINE_MAX {
                line.push(*byte);
                continue;
            }
            triggers.saw(&TriggerEvent::Line(node, &String::from_utf8_lossy(&line)));
            line.clear();
        }
    }
}

/// Waits for the first anomaly that the live check finds.
pub(super) struct FailFastMonitor {
    task: JoinHandle<Option<FrozenRun>>,
    halted: watch::Receiver<bool>,
}

impl FailFastMonitor {
    /// At an anomaly, the nemesis is aborted without healing, and every node is stopped (SIGSTOP).
    /// Then, and also when the user stops the run, clients are told to halt.
    pub(super) fn start(
        mut live_check: LiveCheckProcess,
        field: &FaultContext,
        nemesis: AbortHandle,
        stop: &watch::Receiver<bool>,
    ) -> Self {
        let (halt, halted) = watch::channel(false);
        let (field, mut stop) = (field.clone(), stop.clone());
        let task = tokio::spawn(async move {
            let anomaly = tokio::select! {
                biased;
                Ok(_) = stop.wait_for(|stopped| *stopped) => None,
                verdict = live_check.contradiction() => Some(verdict),
                // All receivers are dropped when the workload is over.
                () = halt.closed() => None,
            };
            let frozen = match anomaly {
                Some(verdict) => {
                    nemesis.abort();
                    Some(pause_nodes(&field, &verdict).await)
                }
                None => None,
            };
            halt.send_replace(true);
            frozen
        });
        Self { task, halted }
    }

    /// Turns true when clients have to stop.
    pub(super) fn halted(&self) -> watch::Receiver<bool> {
        self.halted.clone()
    }

    /// Returns the paused nodes, if there was an anomaly. To be called when clients have stopped.
    pub(super) async fn end(self) -> Option<FrozenRun> {
        let Self { task, halted } = self;
        drop(halted);
        task.await.unwrap_or_else(|e| {
            tracing::error!("the watch failed: {e}");
            None
        })
    }
}

async fn pause_nodes(field: &FaultContext, verdict: &Verdict) -> FrozenRun {
    let mut pauses = JoinSet::new();
    for node in &field.nodes {
        let (node, processes) = (node.clone(), Arc::clone(&field.processes));
        pauses.spawn(async move {
            if processes.state(&node) != NodeState::Paused
                && let Err(e) = processes.pause(&node).await
            {
                tracing::warn!("{node} is not stopped: {e}");
            }
        });
    }
    pauses.join_all().await;
    let pid = |node: &NodeId| Some((node.to_string(), field.processes.pid(node)?));
    FrozenRun {
        finding: verdict.summary.clone(),
        nodes: field.nodes.iter().filter_map(pid).collect(),
    }
}

/// Leaves the paused nodes to the person at the terminal, if there is one.
pub(super) async fn await_inspection(frozen: &FrozenRun, stop: &mut watch::Receiver<bool>) {
    let list: Vec<String> = frozen
        .nodes
        .iter()
        .map(|(node, pid)| format!("{node} (pid {pid})"))
        .collect();
    note!("frozen at the first contradiction: {}", frozen.finding);
    note!("stopped with SIGSTOP: {}", list.join(", "));
    if !std::io::stdin().is_terminal() {
        return;
    }
    note!("inspect them now; Ctrl-C ends the run and starts the checkers");
    // If the sender is gone, nobody can stop the run any more.
    let _gone = stop.wait_for(|stopped| *stopped).await;
}
