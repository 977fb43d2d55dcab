//! Faults of processes. Each is a [`ProcessFault`]: what it does to one node, and how to heal it if
//! starting the node is not enough.
//!
//! The rest of [`Fault`] is implemented here: choosing running nodes, acting on several at once, and
//! proof by process ids.

pub mod kill;
pub mod kill_starting;
pub mod pause;
pub mod restart;
pub mod slow_cpu;
pub mod terminate;
pub mod upgrade;

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;

use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::Pending;

use super::aim::{NodeSelector, running};
use super::split;
use crate::fault::{
    Fault, FaultRequirement, HealOutcome, Injection, InjectionChooser, InjectionOutcome,
    Requirement, chooser,
};
use crate::field::disk::Disk;
use crate::field::{FaultContext, FaultTasks, NodeResults, Processes, on_each, revive};

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ProcessSelector {
    nodes: Option<NodeSelector>,
}

const SELECTOR_FIELDS: [&str; 1] = ["nodes"];

/// One node that a fault acts on.
#[derive(Clone)]
pub struct AffectedNode {
    /// Its name.
    pub name: NodeId,
    /// The process id that it had when it was chosen.
    pub chosen_pid: Option<u32>,
    detail: Arc<Json>,
    processes: Arc<dyn Processes>,
    tasks: FaultTasks,
}

/// What a fault may do to the node. Errors are messages.
#[expect(clippy::missing_errors_doc, reason = "said once, for all of them")]
impl AffectedNode {
    /// The node's state.
    pub fn state(&self) -> NodeState {
        self.processes.state(&self.name)
    }

    /// Its process id, if it runs.
    pub fn pid(&self) -> Option<u32> {
        self.processes.pid(&self.name)
    }

    /// The node's data directory. Fails if the node replaced it with a link, since a fault must not
    /// damage files outside of the run.
    pub fn data(&self) -> Result<PathBuf, String> {
        let data = self.processes.data(&self.name)?;
        if data.is_symlink() {
            return Err("its data directory is a link, which faults do not follow".into());
        }
        Ok(data)
    }

    /// The node's disk, if the node was started with the layer for disk faults.
    pub fn disk(&self) -> Result<Arc<Disk>, String> {
        self.processes.disk(&self.name)
    }

    /// Sends SIGKILL; returns the exit status.
    pub async fn kill(&self) -> Result<String, String> {
        self.processes.kill(&self.name).await
    }

    /// Sends SIGTERM; returns the exit status.
    pub async fn terminate(&self) -> Result<String, String> {
        self.processes.terminate(&self.name).await
    }

    /// Sends SIGSTOP; returns when the kernel shows the node as stopped.
    pub async fn pause(&self) -> Result<(), String> {
        self.processes.pause(&self.name).await
    }

    /// Sends SIGCONT; returns when the kernel shows the node as running.
    pub async fn resume(&self) -> Result<(), String> {
        self.processes.resume(&self.name).await
    }

    /// Starts the node; returns its process id.
    pub async fn start(&self) -> Result<u32, String> {
        self.processes.start(&self.name).await
    }

    /// Starts the node if a fault ended it; returns its process id.
    pub async fn revive(&self) -> Result<Option<u32>, String> {
        revive(&*self.processes, &self.name).await
    }

    /// Chooses the version of later starts; returns what that version says of itself.
    pub fn choose_version(&self, is_new: bool) -> Result<String, String> {
        self.processes.choose_version(&self.name, is_new)
    }

    /// The version that the running node tells, if it can be asked.
    pub async fn told_version(&self) -> Option<String> {
        self.processes.told_version(&self.name).await
    }

    /// Waits until the node is ready.
    pub async fn ready(&self) -> Result<(), String> {
        self.processes.ready(&self.name).await
    }

    /// Kills the node so that its files can be damaged; returns the exit status. Marks the files as
    /// synced, so that a later `lose-unsynced` does not undo the damage.
    pub async fn kill_to_damage(&self) -> Result<String, String> {
        let exit = self.kill().await?;
        if let Ok(disk) = self.disk() {
            disk.released().await?;
            disk.settle();
        }
        Ok(exit)
    }

    /// Repeats `work` on the node until healing calls [`end_repeated`](Self::end_repeated).
    pub fn repeat<W>(&self, work: impl Fn(Self) -> W + Send + 'static)
    where
        W: Future<Output = Result<(), String>> + Send,
    {
        let node = self.clone();
        self.tasks.repeat(&self.name, move || work(node.clone()));
    }

    /// Stops repeated work; returns how often it was done.
    pub async fn end_repeated(&self) -> u64 {
        self.tasks.end(&self.name).await
    }

    /// Parses a value that [`ProcessFault::draw`] put into the injection.
    pub fn drawn<T: DeserializeOwned>(&self, name: &str) -> Result<T, String> {
        let value = self.detail.get(name).cloned().unwrap_or_default();
        serde_json::from_value(value)
            .map_err(|e| format!("the recorded injection has a wrong `{name}`: {e}"))
    }
}

/// A fault of processes.
pub trait ProcessFault: Send + Sync + 'static {
    /// See [`Fault::name`].
    const NAME: &'static str;
    /// See [`Fault::about`].
    const ABOUT: &'static str;
    /// See [`Fault::colour`].
    const COLOUR: &'static str;
    /// See [`Fault::needs`].
    const NEEDS: Option<FaultRequirement> = None;
    /// See [`Fault::requires`].
    const REQUIRES: Option<Requirement> = None;
    /// Which nodes it hits unless a suite says otherwise.
    const NODES: NodeSelector = NodeSelector::Random;
    /// Its options, besides `nodes`.
    type Options: DeserializeOwned + Send + Sync + 'static;

    /// Checks the values of the options.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    fn check(_options: &Self::Options) -> Result<(), OptionError> {
        Ok(())
    }

    /// Draws the values that an injection keeps, so that it can be repeated.
    fn draw(_options: &Self::Options, _rng: &mut Pcg64Mcg) -> Map<String, Json> {
        Map::new()
    }

    /// Chooses which of the selected nodes it hits.
    ///
    /// # Errors
    /// Why it can hit none now.
    fn choose(
        options: &Self::Options,
        nodes: &NodeSelector,
        field: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        choose(Self::NAME, nodes, Self::draw(options, rng), field, rng)
    }

    /// Whether the nodes are broken one after another.
    fn is_one_by_one(_injection: &Injection) -> bool {
        false
    }

    /// Injects the fault into one node; returns the proof.
    fn inject(node: AffectedNode) -> impl Future<Output = Result<Json, String>> + Send;

    /// Heals one node; returns the proof. Idempotent.
    fn heal(node: AffectedNode) -> impl Future<Output = Result<Json, String>> + Send {
        async move {
            let new = node.revive().await?;
            Ok(json!({ "old_pid": node.chosen_pid, "pid": new }))
        }
    }

    /// Whether the fault had an effect.
    fn took_effect(
        injection: &Injection,
        field: &FaultContext,
        _healed: &NodeResults<Json>,
    ) -> bool {
        replaced(injection, field)
    }
}

impl<F: ProcessFault> Fault for F {
    fn name(&self) -> &'static str {
        F::NAME
    }

    fn about(&self) -> &'static str {
        F::ABOUT
    }

    fn colour(&self) -> &'static str {
        F::COLOUR
    }

    fn needs(&self) -> Option<FaultRequirement> {
        F::NEEDS
    }

    fn requires(&self) -> Option<Requirement> {
        F::REQUIRES
    }

    fn configured(&self, options: &Json) -> Option<Result<InjectionChooser, OptionError>> {
        let read = split(options, &SELECTOR_FIELDS, F::check);
        chooser(read, |(whom, own): &(ProcessSelector, _), field, rng| {
            let nodes = whom.nodes.clone().unwrap_or(F::NODES);
            F::choose(own, &nodes, field, rng)
        })
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        field: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            let all = injection.nodes.len().max(1);
            let at_once = if F::is_one_by_one(injection) { 1 } else { all };
            let mut answers = BTreeMap::new();
            for nodes in injection.nodes.chunks(at_once) {
                let inject = as_node(injection, field, <F as ProcessFault>::inject);
                answers.extend(on_each(nodes, field, inject).await);
            }
            injected(answers)
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        field: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let answers = on_each(
                &injection.nodes,
                field,
                as_node(injection, field, <F as ProcessFault>::heal),
            )
            .await;
            HealOutcome {
                bit: F::took_effect(injection, field, &answers),
                proof: proof_of(answers),
            }
        })
    }
}

/// Adapts `act` to [`on_each`].
fn as_node<W>(
    injection: &Injection,
    field: &FaultContext,
    act: impl Fn(AffectedNode) -> W,
) -> impl Fn(Arc<dyn Processes>, NodeId) -> W {
    let detail = Arc::new(injection.detail.clone());
    let tasks = field.tasks.clone();
    move |processes, node| {
        act(AffectedNode {
            chosen_pid: pid_in(&detail, &node),
            processes,
            name: node,
            detail: Arc::clone(&detail),
            tasks: tasks.clone(),
        })
    }
}

/// Chooses running nodes, and keeps their process ids to prove a replacement.
fn choose(
    fault: &str,
    aim: &NodeSelector,
    drawn: Map<String, Json>,
    field: &FaultContext,
    rng: &mut Pcg64Mcg,
) -> Result<Injection, String> {
    let nodes = aim.choose(field, &running(field), rng);
    if nodes.is_empty() {
        return Err(aim.no_eligible_node(field));
    }
    let pids: Map<String, Json> = nodes
        .iter()
        .map(|node| (node.to_string(), json!(field.processes.pid(node))))
        .collect();
    let mut detail = drawn;
    detail.insert("pids".into(), pids.into());
    Ok(Injection {
        fault: fault.to_owned(),
        what: format!("{fault} {}", nodes.join(",")),
        nodes,
        links: Vec::new(),
        detail: detail.into(),
    })
}

fn pid_in(detail: &Json, node: &str) -> Option<u32> {
    let pid = detail.get("pids")?.get(node)?.as_u64()?;
    u32::try_from(pid).ok()
}

/// Replaces the process ids in a recorded injection by those of the processes that run now.
pub fn refreshed(injection: &Injection, field: &FaultContext) -> Injection {
    let mut injection = injection.clone();
    if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
        for (node, pid) in pids.iter_mut() {
            let known = field.nodes.iter().any(|known| **known == **node);
            *pid = json!(known.then(|| field.processes.pid(node)).flatten());
        }
    }
    injection
}

/// Turns the answers of nodes into a proof, errors included.
pub fn proof_of(answers: NodeResults<Json>) -> Json {
    answers
        .into_iter()
        .map(|(node, answer)| {
            let answer = answer.unwrap_or_else(|problem| json!({ "problem": problem }));
            (node.to_string(), answer)
        })
        .collect::<Map<_, _>>()
        .into()
}

/// The outcome of injecting: in force if any node has the fault.
pub fn injected(answers: NodeResults<Json>) -> InjectionOutcome {
    if answers.values().any(Result::is_ok) {
        return InjectionOutcome::Installed(proof_of(answers));
    }
    let problems: Vec<String> = answers
        .iter()
        .filter_map(|(node, answer)| Some(format!("{node}: {}", answer.as_ref().err()?)))
        .collect();
    InjectionOutcome::Skipped(problems.join("; "))
}

/// Whether any of the injection's nodes runs with another process id than when it was chosen.
pub fn replaced(injection: &Injection, field: &FaultContext) -> bool {
    injection.nodes.iter().any(|node| {
        let (old, new) = (pid_in(&injection.detail, node), field.processes.pid(node));
        old.is_some() && new.is_some() && old != new
    })
}

#[cfg(test)]
mod tests;
