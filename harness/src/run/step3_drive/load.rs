//! The clients of a run, and the operations that they invoke.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tribunal_nemesis::FaultContext;
use tribunal_nemesis::schedule::StepTriggers;
use tribunal_results::NodeId;
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::history::fault_type::FaultType;
use tribunal_targets::target::Session;
use tribunal_targets::target::uses::ClientUse;
use tribunal_targets::{ClientSpec, Router as _, System};
use tribunal_workloads::custom::CustomOptions;
use tribunal_workloads::{
    Generator, ObjectNames, SystemFacts, Workload, WorkloadContext, WorkloadGenerators,
};

use super::bursts::find_periods;
use super::driver::{ClientDriver, ClientMix, CrossNodeCalls, SessionFactory, UsagePlan};
use crate::program::clock::nanos;
use crate::run::context::environment::ActiveRun;
use crate::run::node_names;
use crate::run::step2_start::resources::RunningSystem;
use crate::run::step4_inject::critical_sections::CriticalSections;
use crate::suite::plan::{Plan, WorkloadType, client_nodes, nodes_of_group};
use crate::suite::seed;

/// Lists the addresses that clients may use, and starts the plan's clients, spread round-robin.
pub(in crate::run) fn open_clients(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    fault_context: &FaultContext,
    sections: Arc<CriticalSections>,
) -> anyhow::Result<ClientDriver> {
    let plan = run.plan;
    let nodes = client_nodes(plan);
    let spare = plan.spare_for_clients();
    let locate = |node: &NodeId| match fault_context.fabric.address(CLIENTS, node) {
        Some(address) => Ok((node.clone(), address)),
        None => Err(anyhow::anyhow!(
            "the fabric has no link from clients to {node}"
        )),
    };
    let node_addresses: Vec<_> = nodes.iter().map(locate).collect::<Result<_, _>>()?;
    // The driver names a destination by its index in this list: first the nodes that serve clients,
    // then the spare, and then the nodes of each operation that goes to a certain group.
    let mut destinations = node_addresses.clone();
    if let Some(spare) = &spare {
        destinations.push(locate(spare)?);
    }
    let mut routes: BTreeMap<String, Vec<(usize, NodeId)>> = BTreeMap::new();
    for (operation, group) in plan.custom_options().iter().flat_map(CustomOptions::groups) {
        for node in nodes_of_group(plan, group) {
            let route = routes.entry(operation.to_owned()).or_default();
            route.push((destinations.len(), node.clone()));
            destinations.push(locate(&node)?);
        }
    }

    let open_session = session_factory(run, system, &sections, node_addresses.into(), destinations);
    let moves_after = plan
        .parts
        .workload(&plan.workload.workload)
        .and_then(|workload| workload.moves_after(plan.workload.own_options()));
    let mix = ClientMix {
        count: plan.clients,
        usage: UsagePlan::new(plan, &workload_context(plan).available),
        cross_node: plan_cross_node_calls(plan),
    };
    let recorder = Arc::clone(system.recorder);
    let mut clients =
        ClientDriver::start_with_usage(mix, nodes, moves_after, recorder, open_session, sections);
    clients.routing.node_arguments = plan
        .custom_options()
        .map(|options| options.node_arguments())
        .unwrap_or_default();
    clients.routing.routes = routes;
    clients.routing.spare = spare;
    clients.has_sessions = plan.workload.kind() == WorkloadType::Causal;
    clients.cluster = Some(Arc::clone(&system.cluster));
    Ok(clients)
}

/// Returns the function that opens a client's session with one of `destinations`. Each session also
/// learns `node_addresses`, the addresses of all nodes that serve clients.
fn session_factory(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    sections: &CriticalSections,
    node_addresses: Arc<[(NodeId, SocketAddr)]>,
    destinations: Vec<(NodeId, SocketAddr)>,
) -> SessionFactory {
    let target = Arc::clone(&system.target);
    let timeout = run.plan.timeout.0;
    let renews_lease = run.plan.workload.settings().renews_lease;
    let encoding = run.plan.register_encoding();
    let lock_clients = Arc::clone(&sections.clients);
    let exchanges = run.exchanges.cloned();
    let clock = *system.recorder.clock();
    Arc::new(move |index: usize, process: u64| {
        // A valid plan has at least one node, so the list is not empty.
        let (node, address) = destinations[index % destinations.len()].clone();
        let spec = ClientSpec {
            process,
            node,
            address,
            nodes: Arc::clone(&node_addresses),
            timeout,
        };
        Session::new(Arc::clone(&target), spec)
            .with_encoding(encoding)
            .with_renewed_leases(renews_lease)
            .with_exchange_log(exchanges.clone(), clock)
            .with_lock_clients(Arc::clone(&lock_clients))
    })
}

fn plan_cross_node_calls(plan: &Plan) -> CrossNodeCalls {
    let nodes = plan.list_cross_read_nodes();
    let mut calls = CrossNodeCalls::new(nodes, plan.clients, nanos(plan.timeout.0));
    calls.has_idle_periods = find_periods(plan).is_some();
    calls
}

/// The facts about the running system that the workload needs.
///
/// # Errors
/// If the clients must run the project's own test commands, and cannot find them.
pub(in crate::run) fn system_facts(
    plan: &Plan,
    target: &dyn System,
    key_suffix: Option<&str>,
) -> anyhow::Result<SystemFacts> {
    let names = key_suffix.map(ObjectNames::ending_in).unwrap_or_default();
    let mut facts = planned_facts(plan, names);
    facts.test_commands = target.test_commands()?;
    // The workload needs no limit of its own, because the driver decides when the main phase ends.
    facts.overtime_max = u64::MAX;
    facts.recovery = nanos(plan.recovery.0);
    facts.awaits_convergence = plan.awaits_convergence();
    Ok(facts)
}

/// The facts for the workload that follow from the plan alone, without a running system.
fn planned_facts(plan: &Plan, names: ObjectNames) -> SystemFacts {
    let knows_holders = plan.system().is_none_or(|system| system.knows_holders());
    let mut facts = SystemFacts::new(knows_holders, names);
    facts.nodes = node_names(plan).into_iter().map(NodeId::from).collect();
    facts.client_nodes = client_nodes(plan);
    facts.holds_requests = plan.nemesis.has_fault(FaultType::HoldRequest);
    facts.loses_replies = plan.nemesis.has_fault(FaultType::LoseReply);
    facts.has_delete = plan.register_encoding().has_delete;
    facts.clients_may_renew = plan.has_client_library();
    facts.keeps_clients = plan.client_uses().has(ClientUse::Reuse);
    facts.bursts = find_periods(plan);
    facts
}

/// Returns the generators of a plan, for a system that is empty.
///
/// # Errors
/// If the plan's workload does not exist, or its options are invalid.
pub fn program(plan: &Plan) -> anyhow::Result<WorkloadGenerators> {
    build_generators(plan, &planned_facts(plan, ObjectNames::default()))
}

/// Builds the generators of a plan's workload, for a system with these facts.
pub(in crate::run) fn build_generators(
    plan: &Plan,
    system: &SystemFacts,
) -> anyhow::Result<WorkloadGenerators> {
    let name = &plan.workload.workload;
    let workload = find_workload(plan)?;
    workload
        .program_for(plan.workload.own_options(), &workload_context(plan), system)
        .map_err(|e| anyhow::anyhow!("invalid options of workload {name}: {}: {e}", e.path))
}

/// Builds the generator of the workload's setup operations, which run before all other operations
/// and faults. `None` if it has none.
pub(in crate::run) fn build_preparation(
    plan: &Plan,
    system: &SystemFacts,
) -> anyhow::Result<Option<Box<dyn Generator>>> {
    let options = plan.workload.own_options();
    Ok(find_workload(plan)?.preparation(options, &workload_context(plan), system))
}

fn find_workload(plan: &Plan) -> anyhow::Result<&dyn Workload> {
    let name = &plan.workload.workload;
    let found = plan.parts.workload(name);
    found.ok_or_else(|| anyhow::anyhow!("unknown workload {name}"))
}

/// How much longer than its `time` the workload may last, if the schedule falls behind or points are
/// not covered.
pub(in crate::run) fn overtime_max(plan: &Plan) -> Duration {
    let limits = plan
        .nemesis
        .coverage_goals()
        .into_iter()
        .filter_map(|goal| goal.within);
    let for_coverage = limits.map(|within| within.saturating_sub(plan.time.0));
    let for_delays = plan.nemesis.can_fall_behind().then_some(plan.time.0);
    for_coverage.chain(for_delays).max().unwrap_or_default()
}

pub(in crate::run) fn build_triggers(plan: &Plan) -> Arc<StepTriggers> {
    Arc::new(StepTriggers::of(&plan.nemesis).with_delay_max(overtime_max(plan)))
}

pub(crate) fn workload_context(plan: &Plan) -> WorkloadContext {
    WorkloadContext {
        clients: plan.clients,
        nodes: client_nodes(plan).len(),
        available: plan.supported_operations(),
        time_limit: nanos(plan.time.0),
        rate: plan.rate,
        seed: seed::stream(plan.seed, "clients"),
    }
}
