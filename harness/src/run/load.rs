//! The clients of a run, and the operations that they invoke.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use tribunal_nemesis::FaultContext;
use tribunal_results::{InitialState, NodeId};
use tribunal_targets::client::Session;
use tribunal_targets::{ClientSpec, Router as _, System};
use tribunal_workloads::read_back::ReadBackTracker;
use tribunal_workloads::{
    Generator, ObjectNames, SystemFacts, Workload, WorkloadContext, WorkloadGenerators,
};

use super::critical_sections::CriticalSections;
use super::drive::ClientDriver;
use super::network::CLIENTS;
use super::node_names;
use super::stage::RunningSystem;
use crate::program::clock::nanos;
use crate::suite::plan::{Plan, client_nodes};
use crate::suite::seed;

/// Letters and digits that are not easily confused.
const ENDING_LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";
/// Long enough that ten thousand runs hardly ever share an ending (p < 0.0001).
const ENDING_LENGTH: u32 = 8;

/// Connects the clients of a plan to the nodes, round-robin.
pub(super) fn open_clients(
    plan: &Plan,
    system: &RunningSystem<'_>,
    field: &FaultContext,
    sections: Arc<CriticalSections>,
) -> anyhow::Result<ClientDriver> {
    let nodes = client_nodes(plan);
    let mut addresses = Vec::new();
    for node in &nodes {
        let address = field
            .fabric
            .address(CLIENTS, node)
            .ok_or_else(|| anyhow::anyhow!("the fabric has no link from clients to {node}"))?;
        addresses.push((node.clone(), address));
    }
    let timeout = plan.timeout.0;
    let (target, everyone) = (system.target.clone(), Arc::from(addresses.as_slice()));
    let open = move |node: usize, process: u64| {
        // The plan was checked: there is at least one node.
        let (node, address) = addresses[node % addresses.len()].clone();
        Session::new(
            target.clone(),
            ClientSpec {
                process,
                node,
                address,
                nodes: Arc::clone(&everyone),
                timeout,
            },
        )
    };
    let workload = plan.parts.workload(&plan.workload.workload);
    let moves_after = workload.and_then(|load| load.moves_after(&plan.workload.options));
    let mut clients = ClientDriver::start(
        plan.clients,
        nodes,
        moves_after,
        Arc::clone(system.recorder),
        Arc::new(open),
        sections,
    );
    clients.tracker = plan.read_back_goal().map(ReadBackTracker::new);
    Ok(clients)
}

/// What the workload is told about the system, whose nodes are ready.
///
/// # Errors
/// Clients are to run the project's own tests, and cannot find them.
pub(super) fn facts(
    plan: &Plan,
    target: &System,
    key_suffix: Option<&str>,
) -> anyhow::Result<SystemFacts> {
    let names = key_suffix.map(ObjectNames::ending_in).unwrap_or_default();
    let mut facts = facts_on_paper(plan, names);
    facts.test_commands = target.test_commands()?;
    Ok(facts)
}

fn facts_on_paper(plan: &Plan, names: ObjectNames) -> SystemFacts {
    let knows_holders = plan.ask(|target, options| target.knows_holders(options));
    SystemFacts::new(knows_holders.unwrap_or(true), names)
}

/// A random suffix for keys, if the system may still have the objects of earlier runs. The
/// deterministic machine is always new, and a plan that names keys means exactly these.
pub(super) fn random_key_suffix(plan: &Plan) -> Option<String> {
    let starts_empty = plan.ask(|target, options| target.starts_empty(options));
    let names_keys = matches!(plan.judge.initial, Some(InitialState::Each(_)));
    if starts_empty != Some(false) || names_keys || plan.deterministic.is_some() {
        return None;
    }
    let random = RandomState::new().hash_one(plan.seed);
    let letter = |nth: u32| {
        let at = (random >> (5 * nth)) as usize % ENDING_LETTERS.len();
        char::from(ENDING_LETTERS[at])
    };
    Some((0..ENDING_LENGTH).map(letter).collect())
}

/// Returns the generators of a plan, for a system that is empty.
///
/// # Errors
/// If the plan names no workload that exists, or gives it wrong options.
pub fn program(plan: &Plan) -> anyhow::Result<WorkloadGenerators> {
    generators_for(plan, &facts_on_paper(plan, ObjectNames::default()))
}

/// Returns the generators of a plan.
pub(super) fn generators_for(
    plan: &Plan,
    system: &SystemFacts,
) -> anyhow::Result<WorkloadGenerators> {
    let name = &plan.workload.workload;
    let workload = workload(plan)?;
    workload
        .program_for(&plan.workload.options, &setting(plan), system)
        .map_err(|e| anyhow::anyhow!("options of workload {name}: {}: {e}", e.path))
}

/// Returns what comes before all other operations, and before the first fault, if anything does.
pub(super) fn preparation_for(
    plan: &Plan,
    system: &SystemFacts,
) -> anyhow::Result<Option<Box<dyn Generator>>> {
    let options = &plan.workload.options;
    Ok(workload(plan)?.preparation(options, &setting(plan), system))
}

fn workload(plan: &Plan) -> anyhow::Result<&dyn Workload> {
    let name = &plan.workload.workload;
    let found = plan.parts.workload(name);
    found.ok_or_else(|| anyhow::anyhow!("unknown workload {name}"))
}

fn setting(plan: &Plan) -> WorkloadContext {
    let nodes: Vec<NodeId> = node_names(plan).into_iter().map(Into::into).collect();
    let understood = plan.ask(|target, options| target.understands(options, &nodes));
    WorkloadContext {
        clients: plan.clients,
        nodes: client_nodes(plan).len(),
        available: understood.and_then(Result::ok).unwrap_or_default(),
        time_limit: nanos(plan.time.0),
        rate: plan.rate,
        seed: seed::stream(plan.seed, "clients"),
    }
}
