//! Process faults. Each implements [`ProcessFault`], which defines how to inject the fault into one
//! node. By default, healing restarts the node.
//!
//! This module implements the rest of [`RegisteredFault`]: it chooses running nodes, acts on them
//! concurrently, and collects process ids as evidence.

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
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};
use tokio::time::timeout;
use tribunal_results::history::fault::{ABANDONED, INCOMPLETE};
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::Pending;

use super::aim::{NodeSelector, restrict_to_writing_groups, running};
use super::split_options;
use crate::context::disk::Disk;
use crate::context::{FaultContext, NodeResults, Processes, on_each, revive};
use crate::fault::{
    FaultRequirement, HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault,
    Requirement, build_chooser,
};
use crate::profile::FaultProfile;

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ProcessSelector {
    /// The affected nodes.
    nodes: Option<NodeSelector>,
}

const SELECTOR_FIELDS: [&str; 1] = ["nodes"];
/// The key in the proof of a node that says whether it became ready, if the fault waited for that.
const READY: &str = "ready";

/// One node that a fault acts on.
#[derive(Clone)]
pub struct AffectedNode {
    /// The node's name.
    pub name: NodeId,
    /// The node's process id at the time when it was chosen.
    pub chosen_pid: Option<u32>,
    detail: Arc<Json>,
    processes: Arc<dyn Processes>,
    pub(super) context: FaultContext,
}

/// The actions that a fault can take on the node. Errors are messages for the user.
impl AffectedNode {
    /// The node's state.
    pub fn state(&self) -> NodeState {
        self.processes.state(&self.name)
    }

    /// The node's process id, if it is running.
    pub fn pid(&self) -> Option<u32> {
        self.processes.pid(&self.name)
    }

    /// Returns the node's data directory. Fails if the node replaced the directory with a symbolic
    /// link, because a fault must not damage files outside of the run's directory.
    pub fn data(&self) -> Result<PathBuf, String> {
        let data = self.processes.data(&self.name)?;
        if data.is_symlink() {
            return Err(
                "the node's data directory is a symbolic link; faults do not follow links".into(),
            );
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

    /// Restarts the node if a fault killed it; returns its process id.
    pub async fn revive(&self) -> Result<Option<u32>, String> {
        revive(&*self.processes, &self.name).await
    }

    /// Selects the old or new version of the system for the node's future starts. Returns that
    /// version's description.
    pub fn choose_version(&self, is_new: bool) -> Result<String, String> {
        self.processes.choose_version(&self.name, is_new)
    }

    /// The version that the running node reports, if the target supports the query.
    pub async fn reported_version(&self) -> Option<String> {
        self.processes.told_version(&self.name).await
    }

    /// Waits until the node is ready.
    pub async fn ready(&self) -> Result<(), String> {
        self.processes.ready(&self.name).await
    }

    /// Stops the node gracefully, and adds to `proof` how it ended.
    async fn terminate_with_proof(&self, proof: &mut Json) -> Result<(), String> {
        proof["status"] = self.terminate().await?.into();
        if let Some(grace) = self.processes.expired_grace(&self.name) {
            add_shortfall(
                proof,
                &format!("it did not exit within {grace:?}, and got SIGKILL"),
            );
        }
        Ok(())
    }

    /// Waits for the restarted node, and adds to `proof` whether it became ready.
    async fn await_ready_with_proof(&self, proof: &mut Json) {
        let limit = self.context.wait_limit();
        let ready = timeout(limit, self.ready()).await;
        let ready =
            ready.unwrap_or_else(|_| Err(format!("it was not ready within {limit:?} (`ready`)")));
        proof[READY] = ready.is_ok().into();
        if let Err(reason) = ready {
            add_shortfall(proof, &reason);
        }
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
        self.context
            .tasks
            .repeat(&self.name, move || work(node.clone()));
    }

    /// Stops the background task that [`repeat`](Self::repeat) started. Returns the number of
    /// completed repetitions.
    pub async fn end_repeated(&self) -> u64 {
        self.context.tasks.end(&self.name).await
    }

    /// Parses the parameter `name`, which [`ProcessFault::draw`] recorded in the injection.
    pub fn drawn<T: DeserializeOwned>(&self, name: &str) -> Result<T, String> {
        let value = self.detail.get(name).cloned().unwrap_or_default();
        serde_json::from_value(value)
            .map_err(|e| format!("the recorded injection has an invalid `{name}`: {e}"))
    }
}

/// A fault that acts on node processes.
pub trait ProcessFault: Send + Sync + 'static {
    /// See [`RegisteredFault::name`].
    const NAME: &'static str;
    /// See [`RegisteredFault::about`].
    const ABOUT: &'static str;
    /// See [`RegisteredFault::colour`].
    const COLOUR: &'static str;
    /// See [`crate::RegisteredFault::profile`].
    const PROFILE: FaultProfile;
    /// See [`RegisteredFault::needs`].
    const NEEDS: Option<FaultRequirement> = None;
    /// See [`RegisteredFault::requires`].
    const REQUIRES: Option<Requirement> = None;
    /// See [`RegisteredFault::shares_nodes`].
    const SHARES_NODES: bool = false;
    /// The default selection of nodes.
    const NODES: NodeSelector = NodeSelector::Random;
    /// The fault's options besides `nodes`.
    type Options: DeserializeOwned + JsonSchema + Send + Sync + 'static;

    /// Checks the values of the options.
    ///
    /// # Errors
    /// Returns the path of the first invalid option, and the problem with it.
    fn check(_options: &Self::Options) -> Result<(), OptionError> {
        Ok(())
    }

    /// Samples the values to record in the injection, so that it can be replayed.
    fn draw(_options: &Self::Options, _rng: &mut Pcg64Mcg) -> Map<String, Json> {
        Map::new()
    }

    /// Chooses the target nodes. A disk fault that may pick any node prefers those that use a disk.
    ///
    /// # Errors
    /// Explains why no node is eligible now.
    fn choose(
        options: &Self::Options,
        nodes: &NodeSelector,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        let parameters = Self::draw(options, rng);
        let picks_any = matches!(nodes, NodeSelector::One | NodeSelector::Random);
        if Self::NEEDS == Some(FaultRequirement::Disk)
            && picks_any
            && let Some(writers) = restrict_to_writing_groups(context)
        {
            return choose_running_nodes(Self::NAME, nodes, parameters, &writers, rng);
        }
        choose_running_nodes(Self::NAME, nodes, parameters, context, rng)
    }

    /// Whether to inject into one node after another, instead of into all concurrently.
    fn is_one_by_one(_injection: &Injection) -> bool {
        false
    }

    /// Injects the fault into one node; returns the evidence.
    fn inject(node: AffectedNode) -> impl Future<Output = Result<Json, String>> + Send;

    /// Heals one node; returns the evidence. Must be idempotent.
    fn heal(node: AffectedNode) -> impl Future<Output = Result<Json, String>> + Send {
        async move {
            let new = node.revive().await?;
            Ok(json!({ "old_pid": node.chosen_pid, "pid": new }))
        }
    }

    /// Whether the fault took effect. By default, whether any node now has a new process id.
    fn took_effect(
        injection: &Injection,
        context: &FaultContext,
        _healed: &NodeResults<Json>,
    ) -> bool {
        replaced(injection, context)
    }
}

impl<F: ProcessFault> RegisteredFault for F {
    fn name(&self) -> &'static str {
        F::NAME
    }

    fn about(&self) -> &'static str {
        F::ABOUT
    }

    fn profile(&self) -> FaultProfile {
        F::PROFILE
    }

    fn colour(&self) -> &'static str {
        F::COLOUR
    }

    fn needs(&self, _: &Json) -> Option<FaultRequirement> {
        F::NEEDS
    }

    fn shares_nodes(&self) -> bool {
        F::SHARES_NODES
    }

    fn requires(&self) -> Option<Requirement> {
        F::REQUIRES
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        let selector =
            OptionsSchema::of::<ProcessSelector>().with_default("nodes", json!(F::NODES.keyword()));
        Some(selector.merge(OptionsSchema::of::<F::Options>()))
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let parsed = split_options(options, &SELECTOR_FIELDS, F::check);
        build_chooser(
            parsed,
            |(selector, own_options): &(ProcessSelector, _), context, rng| {
                let nodes = selector.nodes.clone().unwrap_or(F::NODES);
                F::choose(own_options, &nodes, context, rng)
            },
        )
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            let node_count = injection.nodes.len().max(1);
            let batch_size = if F::is_one_by_one(injection) {
                1
            } else {
                node_count
            };
            let mut results = BTreeMap::new();
            // Nodes within a batch are handled concurrently, and batches one after another.
            for nodes in injection.nodes.chunks(batch_size) {
                if results.values().any(may_be_down) {
                    // To go on would take down more nodes at once than the suite has asked for.
                    let spared = injection.nodes[results.len()..].join(",");
                    let mut outcome = injected(results);
                    if let InjectionOutcome::Installed(proof) = &mut outcome {
                        add_shortfall(proof, &format!("the fault left out {spared}"));
                        proof[ABANDONED] = true.into();
                    }
                    return outcome;
                }
                let inject = wrap_node_action(injection, context, <F as ProcessFault>::inject);
                results.extend(on_each(nodes, context, inject).await);
            }
            injected(results)
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let results = on_each(
                &injection.nodes,
                context,
                wrap_node_action(injection, context, <F as ProcessFault>::heal),
            )
            .await;
            HealOutcome {
                bit: F::took_effect(injection, context, &results),
                proof: proof_of(results),
            }
        })
    }
}

fn may_be_down(result: &Result<Json, String>) -> bool {
    !result.as_ref().is_ok_and(|proof| proof[READY] != false)
}

/// Notes in a proof, which must be an object, how the fault fell short of its description.
pub(crate) fn add_shortfall(proof: &mut Json, text: &str) {
    // The proof of a user's fault may be any value.
    if !proof.is_object() && !proof.is_null() {
        *proof = json!({ "proof": proof });
    }
    proof[INCOMPLETE] = match proof[INCOMPLETE].as_str() {
        Some(earlier) => format!("{earlier}; {text}").into(),
        None => text.into(),
    };
}

/// Adapts `act`, which takes an [`AffectedNode`], to the callback that [`on_each`] expects.
fn wrap_node_action<W>(
    injection: &Injection,
    context: &FaultContext,
    act: impl Fn(AffectedNode) -> W,
) -> impl Fn(Arc<dyn Processes>, NodeId) -> W {
    let detail = Arc::new(injection.detail.clone());
    let context = context.clone();
    move |processes, node| {
        act(AffectedNode {
            chosen_pid: recorded_pid(&detail, &node),
            processes,
            name: node,
            detail: Arc::clone(&detail),
            context: context.clone(),
        })
    }
}

/// Chooses running nodes for a fault, and records their process ids. A changed process id later
/// shows that a node was restarted.
pub(super) fn choose_running_nodes(
    fault: &str,
    selector: &NodeSelector,
    parameters: Map<String, Json>,
    context: &FaultContext,
    rng: &mut Pcg64Mcg,
) -> Result<Injection, String> {
    let nodes = selector.choose(context, &running(context), rng);
    if nodes.is_empty() {
        return Err(selector.no_eligible_node(context));
    }
    let pids: Map<String, Json> = nodes
        .iter()
        .map(|node| (node.to_string(), json!(context.processes.pid(node))))
        .collect();
    let mut detail = parameters;
    detail.insert("pids".into(), pids.into());
    Ok(Injection {
        fault: fault.to_owned(),
        what: format!("{fault} {}", nodes.join(",")),
        nodes,
        links: Vec::new(),
        detail: detail.into(),
    })
}

fn recorded_pid(detail: &Json, node: &str) -> Option<u32> {
    let pid = detail.get("pids")?.get(node)?.as_u64()?;
    u32::try_from(pid).ok()
}

/// Replaces the process ids in a recorded injection by the current ones.
pub fn refreshed(injection: &Injection, context: &FaultContext) -> Injection {
    let mut injection = injection.clone();
    if let Some(Json::Object(pids)) = injection.detail.get_mut("pids") {
        for (node, pid) in pids.iter_mut() {
            let known = context.nodes.iter().any(|known| **known == **node);
            *pid = json!(known.then(|| context.processes.pid(node)).flatten());
        }
    }
    injection
}

/// Converts per-node results into a JSON object that maps each node to its evidence or its error.
pub fn proof_of(results: NodeResults<Json>) -> Json {
    results
        .into_iter()
        .map(|(node, result)| {
            let result = result.unwrap_or_else(|problem| json!({ "problem": problem }));
            (node.to_string(), result)
        })
        .collect::<Map<_, _>>()
        .into()
}

/// Combines the per-node results of an injection. The fault counts as installed if it succeeded on
/// at least one node, and as skipped otherwise. Its proof names the nodes at which it fell short.
pub fn injected(results: NodeResults<Json>) -> InjectionOutcome {
    let problems = Vec::from_iter(results.iter().filter_map(|(node, result)| {
        let problem = match result {
            Ok(proof) => proof[INCOMPLETE].as_str()?,
            Err(reason) => reason,
        };
        Some(format!("{node}: {problem}"))
    }));
    if results.values().all(Result::is_err) {
        return InjectionOutcome::Skipped(problems.join("; "));
    }
    let mut proof = proof_of(results);
    for problem in &problems {
        add_shortfall(&mut proof, problem);
    }
    InjectionOutcome::Installed(proof)
}

/// Whether any of the injection's nodes now runs under a different process id.
pub fn replaced(injection: &Injection, context: &FaultContext) -> bool {
    injection.nodes.iter().any(|node| {
        let (old, new) = (
            recorded_pid(&injection.detail, node),
            context.processes.pid(node),
        );
        old.is_some() && new.is_some() && old != new
    })
}

#[cfg(test)]
mod tests;
