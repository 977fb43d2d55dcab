//! Monitors the nodes while the workload runs.
//!
//! [`NodeMonitors`] poll each node's status and read its log, to record changes of leader and to
//! trigger steps of the nemesis. With `--fail-fast`, [`FailFastMonitor`] pauses all nodes at the
//! first anomaly, so that they can be inspected.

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
use tribunal_nemesis::schedule::{EventSource, StepTriggers};
use tribunal_results::run::RunDir;
use tribunal_results::{EventBody, LeaderEvent, NodeId, NodeState, Process, Verdict};
use tribunal_targets::target::quote_start;
use tribunal_targets::{Status, System};

use crate::judge::streaming::FileGrowthWatcher;
use crate::judge::{FrozenRun, LiveCheckProcess};
use crate::run::recorder::Recorder;
use crate::run::step2_start::assertions::stop_faults;
use crate::run::step2_start::resources::RunningSystem;

/// The interval between status polls if they only serve to record changes of leader.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The interval between status polls if a step of the nemesis waits for a certain status.
const TRIGGER_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval between status polls for a target that is defined in a suite file, where each poll
/// may start a process.
const COSTLY_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Polls for a trigger are this many times as far apart as the quickest poll took. Slower polls have
/// waited for a processor, and say nothing about the cost of polling.
const POLL_COST_FACTOR: u32 = 10;
const STATUS_TIMEOUT: Duration = Duration::from_millis(200);
const COSTLY_STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const LEADER: &str = "leader";
const UNKNOWN_ROLE: &str = "";
const DETAIL_MAX: usize = 200;
/// The longest log line, in bytes. The rest of a longer one counts as a new line.
const LINE_MAX: usize = 64 << 10;
const CHUNK_BYTES: usize = 16 << 10;

/// The monitoring tasks of a run. Dropping this stops them.
pub(in crate::run) struct NodeMonitors {
    _tasks: JoinSet<()>,
}

impl NodeMonitors {
    pub(in crate::run) fn start(
        triggers: &Arc<StepTriggers>,
        system: &RunningSystem<'_>,
        fault_context: &FaultContext,
        dir: &RunDir,
    ) -> anyhow::Result<Self> {
        let mut tasks = JoinSet::new();
        if triggers.want_operations() {
            system.recorder.subscribe(Arc::clone(triggers));
        }
        for (node, address) in system.status_addresses() {
            if !triggers.want_status() && !system.cluster.has_roles(&node) {
                continue;
            }
            let monitor = StatusMonitor {
                target: system.target.clone(),
                node,
                address,
                fault_context: fault_context.clone(),
                triggers: triggers.want_status().then(|| Arc::clone(triggers)),
                recorder: Arc::clone(system.recorder),
            };
            tasks.spawn(monitor.poll_status());
        }
        for node in fault_context.nodes.iter().filter(|_| triggers.want_lines()) {
            for name in ["stdout", "stderr"] {
                let path = dir.node(node).join(name);
                let growth = FileGrowthWatcher::of(&path)?;
                tasks.spawn(feed_log_to_triggers(
                    path,
                    growth,
                    node.clone(),
                    Arc::clone(triggers),
                ));
            }
        }
        if !system.target.test_commands()?.is_empty() {
            let nodes = fault_context.nodes.iter().map(|node| dir.node(node));
            let directories = nodes.chain([dir.clients()]).collect();
            tasks.spawn(stop_faults::serve_stop_requests(
                directories,
                Arc::clone(triggers),
            ));
        }
        Ok(Self { _tasks: tasks })
    }
}

struct StatusMonitor {
    target: Arc<dyn System>,
    node: NodeId,
    address: SocketAddr,
    fault_context: FaultContext,
    /// The triggers of the nemesis's steps. `None` unless some step waits for a node status.
    triggers: Option<Arc<StepTriggers>>,
    recorder: Arc<Recorder>,
}

impl StatusMonitor {
    /// Polls the node's status until the task is dropped. Records changes of leadership, and reports
    /// changes of status to the triggers, if there are any.
    async fn poll_status(self) {
        let (period, time_limit) = if !self.target.has_cheap_status() {
            (COSTLY_POLL_INTERVAL, COSTLY_STATUS_TIMEOUT)
        } else if self.triggers.is_some() {
            (TRIGGER_POLL_INTERVAL, STATUS_TIMEOUT)
        } else {
            (POLL_INTERVAL, STATUS_TIMEOUT)
        };
        let mut ticks = interval(period);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_recorded_leader = false;
        let mut last_status = LastStatus::default();
        let mut quickest_poll = period;
        let mut probe = self.target.probe(self.address);
        loop {
            let polled_at = ticks.tick().await;
            let state = self.fault_context.processes.state(&self.node);
            let status = if matches!(state, NodeState::Ready | NodeState::Starting) {
                let query = match &mut probe {
                    Some(probe) => probe.status(),
                    None => self.target.status(&self.node, self.address),
                };
                timeout(time_limit, query).await.ok().and_then(Result::ok)
            } else {
                // A node in any other state cannot answer, so it has no role.
                Some(Status::default())
            };
            let is_ready = state == NodeState::Ready;
            if is_ready && status.is_some() {
                quickest_poll = quickest_poll.min(polled_at.elapsed());
            }
            self.record_leader(&mut is_recorded_leader, state, status.as_ref());
            let Some(triggers) = &self.triggers else {
                continue;
            };
            // Triggers must react quickly, so poll as often as the cost of a poll allows.
            let pause = (POLL_COST_FACTOR * quickest_poll).clamp(TRIGGER_POLL_INTERVAL, period);
            ticks.reset_at(polled_at + pause);
            // A ready node that misses a poll keeps its role, or its next answer would look like an
            // election.
            let has_missed_poll = is_ready && status.is_none();
            if !has_missed_poll {
                self.trigger_steps(triggers, &mut last_status, status.unwrap_or_default());
            }
        }
    }

    /// Records a leader event if the node has gained or lost leadership. A paused or unresponsive
    /// node keeps its last role; a node that is down is not a leader.
    fn record_leader(&self, was_leader: &mut bool, state: NodeState, answer: Option<&Status>) {
        let is_leader = match (state, answer) {
            (NodeState::Paused, _) | (NodeState::Ready | NodeState::Unresponsive, None) => return,
            (NodeState::Ready | NodeState::Starting, Some(status)) => {
                status.is_of_leader(&self.node)
            }
            _ => false,
        };
        if is_leader == *was_leader {
            return;
        }
        *was_leader = is_leader;
        let detail = answer.map_or("", |status| status.detail.as_str());
        let event = LeaderEvent {
            node: self.node.clone(),
            leads: is_leader,
            detail: quote_start(detail, DETAIL_MAX),
        };
        self.recorder
            .record(Process::Nemesis, None, EventBody::Leader(event));
    }

    /// Tells the triggers how role, leadership and text differ from `last`, and updates `last`.
    fn trigger_steps(&self, triggers: &StepTriggers, last: &mut LastStatus, status: Status) {
        let is_leader = status.is_of_leader(&self.node);
        let role = if is_leader {
            LEADER
        } else if status.has_leading_role() {
            // The node claims a leading role, but names another node as the leader.
            UNKNOWN_ROLE
        } else {
            &status.role
        };
        if role != last.role && role != UNKNOWN_ROLE {
            triggers.report(EventSource::Role, &self.node, role);
        }
        if is_leader && last.role != LEADER {
            triggers.report(EventSource::Leader, &self.node, &self.node);
        }
        let text = format!("{}: {}", status.role, status.detail);
        if text != last.text {
            triggers.report(EventSource::Status, &self.node, &text);
        }
        last.role = role.to_owned();
        last.text = text;
    }
}

#[derive(Default)]
struct LastStatus {
    role: String,
    text: String,
}

/// Passes each new line of a node's log to the triggers.
async fn feed_log_to_triggers(
    path: PathBuf,
    growth: FileGrowthWatcher,
    node: NodeId,
    triggers: Arc<StepTriggers>,
) {
    if let Err(e) = follow_log(&path, growth, &node, &triggers).await {
        tracing::warn!("cannot follow {}: {e}", path.display());
    }
}

/// Reports each line that is appended to the file from now on. Returns only on an error.
async fn follow_log(
    path: &Path,
    mut growth: FileGrowthWatcher,
    node: &NodeId,
    triggers: &StepTriggers,
) -> std::io::Result<()> {
    let mut file = File::open(path).await?;
    file.seek(SeekFrom::End(0)).await?;
    let mut unfinished_line = Vec::new();
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let count = file.read(&mut chunk).await?;
        if count == 0 {
            growth.next().await?;
            continue;
        }
        split_lines(&mut unfinished_line, &chunk[..count], |text| {
            triggers.report(EventSource::Log, node, text);
        });
    }
}

/// Appends `bytes` to the unfinished `line`, and passes each finished line to `emit`.
fn split_lines(line: &mut Vec<u8>, bytes: &[u8], mut emit: impl FnMut(&str)) {
    for &byte in bytes {
        if byte == b'\n' || line.len() == LINE_MAX {
            emit(&String::from_utf8_lossy(line));
            line.clear();
        }
        if byte != b'\n' {
            line.push(byte);
        }
    }
}

/// Waits for the first anomaly that the live check finds.
pub(in crate::run) struct FailFastMonitor {
    task: JoinHandle<Option<FrozenRun>>,
    halted: watch::Receiver<bool>,
}

impl FailFastMonitor {
    /// Starts the monitor. At the first anomaly, it aborts the nemesis without healing, pauses
    /// every node (SIGSTOP), and halts the clients. It also halts them if the user stops the run.
    pub(in crate::run) fn start(
        mut live_check: LiveCheckProcess,
        fault_context: &FaultContext,
        nemesis: AbortHandle,
        stop: &watch::Receiver<bool>,
    ) -> Self {
        let (halt, halted) = watch::channel(false);
        let (fault_context, mut stop) = (fault_context.clone(), stop.clone());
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
                    Some(pause_nodes(&fault_context, &verdict).await)
                }
                None => None,
            };
            halt.send_replace(true);
            frozen
        });
        Self { task, halted }
    }

    /// Becomes true when the clients must stop.
    pub(in crate::run) fn halt_signal(&self) -> watch::Receiver<bool> {
        self.halted.clone()
    }

    /// Returns the paused nodes, if there was an anomaly. To be called when clients have stopped.
    pub(in crate::run) async fn finish(self) -> Option<FrozenRun> {
        let Self { task, halted } = self;
        drop(halted);
        task.await.unwrap_or_else(|e| {
            tracing::error!("the fail-fast monitor failed: {e}");
            None
        })
    }
}

async fn pause_nodes(fault_context: &FaultContext, verdict: &Verdict) -> FrozenRun {
    let mut pauses = JoinSet::new();
    for node in &fault_context.nodes {
        let (node, processes) = (node.clone(), Arc::clone(&fault_context.processes));
        pauses.spawn(async move {
            let is_running = matches!(
                processes.state(&node),
                NodeState::Starting | NodeState::Ready | NodeState::Unresponsive
            );
            if is_running && let Err(e) = processes.freeze(&node).await {
                tracing::warn!("cannot pause {node}: {e}");
            }
        });
    }
    pauses.join_all().await;
    let processes = &fault_context.processes;
    let paused =
        (fault_context.nodes.iter()).filter(|node| processes.state(node) == NodeState::Paused);
    let pid = |node: &NodeId| Some((node.to_string(), processes.pid(node)?));
    FrozenRun {
        finding: verdict.summary.clone(),
        nodes: paused.filter_map(pid).collect(),
    }
}

/// Lets the user inspect the paused nodes, if there is a terminal.
pub(in crate::run) async fn await_inspection(frozen: &FrozenRun, stop: &mut watch::Receiver<bool>) {
    let list: Vec<String> = frozen
        .nodes
        .iter()
        .map(|(node, pid)| format!("{node} (pid {pid})"))
        .collect();
    note!("frozen at the first anomaly: {}", frozen.finding);
    if list.is_empty() {
        return;
    }
    note!("stopped with SIGSTOP: {}", list.join(", "));
    if !std::io::stdin().is_terminal() {
        return;
    }
    note!("inspect the nodes now; Ctrl-C ends the run and starts the checkers");
    // If the sender is gone, no stop can arrive, so the run ends now.
    let _ignored = stop.wait_for(|stopped| *stopped).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_is_split_without_losing_a_byte() {
        for length in [LINE_MAX - 1, LINE_MAX, LINE_MAX + 1, 2 * LINE_MAX + 1] {
            let text: String = ('a'..='z').cycle().take(length).collect();
            let (mut pending, mut lines) = (Vec::new(), Vec::new());
            for chunk in format!("{text}\n").as_bytes().chunks(1_000) {
                split_lines(&mut pending, chunk, |line| lines.push(line.to_owned()));
            }
            assert_eq!(lines.len(), length.div_ceil(LINE_MAX));
            assert_eq!(lines.concat(), text);
        }
    }
}
