//! Checks before a run that each fault can happen, by choosing its targets on fake nodes.

use std::sync::Arc;
use std::time::Duration;

use tribunal_results::NodeId;

use super::admission::DisruptionBudget;
use super::fault_plan::FaultPlan;
use super::plan::NemesisPlan;
use crate::context::fake::{FakeClients, FakeProcesses};
use crate::context::{ClusterRoles, FaultContext, FaultTasks};
use crate::fabric::{Fabric, FabricOptions};
use crate::fault::Requirement;
use crate::rng::stream;

/// Number of random choices to try before a fault counts as impossible.
const ATTEMPTS: u64 = 16;
/// The largest cluster size to try when searching for a size at which a fault becomes possible.
const CLUSTER_SIZE_MAX: usize = 9;

/// The properties of a run that determine which faults are possible.
#[derive(Clone, Debug)]
pub struct Conditions {
    /// The run's nodes.
    pub nodes: Vec<NodeId>,
    /// The capabilities that the run lacks.
    pub lacks: Vec<Requirement>,
}

impl NemesisPlan {
    /// Checks that a fault of this plan can happen. User-defined faults are not checked.
    ///
    /// # Errors
    /// Explains why the fault can never happen.
    pub fn rehearse(&self, fault_plan: &FaultPlan, conditions: &Conditions) -> Result<(), String> {
        let name = &fault_plan.fault;
        let is_user_defined = self.own.0.iter().any(|own| own.name() == name);
        if is_user_defined {
            return Ok(());
        }
        let impossible = |reason: &str| Err(format!("`{name}` cannot happen: {reason}"));
        if let Some(fault) = self.fault(name) {
            if conditions.lacks.contains(&Requirement::OwnNodes) && !fault.works_elsewhere() {
                return impossible(Requirement::OwnNodes.lack());
            }
            if let Some(required) = fault.requires()
                && conditions.lacks.contains(&required)
            {
                return impossible(required.lack());
            }
        }
        let Err(error) = self.try_choose_injection(fault_plan, &conditions.nodes, conditions)
        else {
            return Ok(());
        };
        // The most useful explanation is one change that would allow the fault.
        let reason = self
            .explain_missing_capability(fault_plan, conditions)
            .or_else(|| self.explain_missing_nodes(fault_plan, conditions))
            .unwrap_or(error);
        impossible(&reason)
    }

    /// Names a capability that the run lacks, if that alone would allow the fault.
    fn explain_missing_capability(
        &self,
        fault_plan: &FaultPlan,
        conditions: &Conditions,
    ) -> Option<String> {
        for missing in &conditions.lacks {
            let mut relaxed = conditions.clone();
            relaxed.lacks.retain(|lack| lack != missing);
            let attempt = self.try_choose_injection(fault_plan, &relaxed.nodes, &relaxed);
            if attempt.is_ok() {
                return Some(missing.lack().to_owned());
            }
        }
        None
    }

    /// Says how many nodes the fault needs, if a larger cluster would allow it.
    fn explain_missing_nodes(
        &self,
        fault_plan: &FaultPlan,
        conditions: &Conditions,
    ) -> Option<String> {
        let unlimited_plan = Self {
            budget: DisruptionBudget::Any,
            ..self.clone()
        };
        let works_without_budget = unlimited_plan
            .try_choose_injection(fault_plan, &conditions.nodes, conditions)
            .is_ok();
        let lead_in = if works_without_budget {
            "with this `budget` it needs"
        } else {
            "it needs"
        };
        let mut nodes = conditions.nodes.clone();
        while nodes.len() < CLUSTER_SIZE_MAX {
            nodes.push(format!("n{}", nodes.len() + 1).into());
            let attempt = self.try_choose_injection(fault_plan, &nodes, conditions);
            if attempt.is_ok() {
                return Some(format!(
                    "{lead_in} {needed} nodes, and the run has {actual}",
                    needed = nodes.len(),
                    actual = conditions.nodes.len(),
                ));
            }
        }
        None
    }

    /// Checks that the fault can be injected into `nodes` within the budget, by choosing its
    /// targets with several seeds. If no seed succeeds, returns the error of the last attempt.
    fn try_choose_injection(
        &self,
        fault_plan: &FaultPlan,
        nodes: &[NodeId],
        conditions: &Conditions,
    ) -> Result<(), String> {
        // Invalid options, and a failure to start a thread, are reported elsewhere.
        let Ok((fault, choose)) = self.configure_fault(fault_plan) else {
            return Ok(());
        };
        let Ok(context) = simulated_context(nodes, conditions) else {
            return Ok(());
        };
        let allowed = self.budget.max_unavailable(nodes.len());
        let mut result = Ok(());
        for attempt in 0..ATTEMPTS {
            // Half of the attempts have a node that is no member.
            let has_spare = attempt % 2 == 1 && !conditions.lacks.contains(&Requirement::Members);
            let members = nodes
                .split_last()
                .filter(|_| has_spare)
                .map(|it| it.1.to_vec());
            context.with_roster(|it| it.current = members);
            let mut rng = stream(attempt, &["rehearsal"]);
            result = choose(&context, &mut rng).and_then(|injection| {
                match fault.disables(&injection, &context).len() > allowed {
                    true => Err(format!(
                        "the budget allows only {allowed} node(s) to be unavailable at the same time"
                    )),
                    false => Ok(()),
                }
            });
            if result.is_ok() {
                break;
            }
        }
        result
    }
}

/// Builds a fake context in which all nodes are running. The first node is the leader and holds a
/// lock, unless the run lacks these capabilities.
fn simulated_context(nodes: &[NodeId], conditions: &Conditions) -> std::io::Result<FaultContext> {
    let first = |needed: Requirement| {
        let has = !conditions.lacks.contains(&needed);
        nodes.iter().take(usize::from(has)).cloned().collect()
    };
    Ok(FaultContext {
        nodes: nodes.to_vec(),
        processes: Arc::new(FakeProcesses::new(nodes)),
        fabric: Fabric::open_lines(FabricOptions::default(), nodes, &[], 0)?,
        clients: Arc::new(FakeClients::default()),
        tasks: FaultTasks::default(),
        roles: ClusterRoles {
            leaders: first(Requirement::Leader),
            holders: first(Requirement::Locks),
            members: None,
        },
        members: None,
        recovery: Duration::ZERO,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::context::fake::node_names;
    use crate::faults::ALL;

    fn rehearse(nemesis: Json, count: usize, lacks: &[Requirement]) -> Result<(), String> {
        let plan: NemesisPlan = serde_json::from_value(nemesis).unwrap();
        let conditions = Conditions {
            nodes: node_names(count),
            lacks: lacks.to_vec(),
        };
        plan.rehearse(&plan.faults[0], &conditions)
    }

    #[test]
    fn each_fault_can_happen_where_nothing_is_missing() {
        for fault in ALL.iter().filter(|fault| fault.name() != "command") {
            let nemesis = json!({ "faults": [{ "type": fault.name() }] });
            assert_eq!(rehearse(nemesis, 3, &[]), Ok(()), "{}", fault.name());
        }
    }

    /// Faults of links need two nodes; all others can hit a single one.
    #[test]
    fn faults_of_links_need_two_nodes() {
        let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/faults/network"));
        let text = |file: std::io::Result<std::fs::DirEntry>| std::fs::read_to_string(file?.path());
        let of_links: String = files.unwrap().map(|file| text(file).unwrap()).collect();
        for fault in ALL.iter().filter(|fault| fault.name() != "command") {
            let name = fault.name();
            let nemesis = json!({ "faults": [{ "type": name }] });
            let injection = rehearse(nemesis, 1, &[]);
            let expected = match of_links.contains(&format!("/// The fault `{name}`")) {
                true => Err(format!(
                    "`{name}` cannot happen: it needs 2 nodes, and the run has 1"
                )),
                false => Ok(()),
            };
            assert_eq!(injection, expected);
        }
    }

    #[test]
    fn an_impossible_fault_is_explained() {
        let only = |fault: &Json| json!({ "faults": [fault] });
        for (fault, count, needed) in [
            (json!({ "type": "partition", "shape": "bridge" }), 2, 3),
            (json!({ "type": "kill", "nodes": "followers" }), 1, 2),
            (json!({ "type": "kill", "nodes": ["n4"] }), 3, 4),
        ] {
            let error = rehearse(only(&fault), count, &[]).unwrap_err();
            let reason = format!("it needs {needed} nodes, and the run has {count}");
            assert!(error.contains(&reason), "{fault}: {error}");
        }
        let minority = json!({ "faults": [{ "type": "kill" }], "budget": "minority" });
        let error = rehearse(minority, 2, &[]).unwrap_err();
        let reason = "with this `budget` it needs 3 nodes, and the run has 2";
        assert!(error.contains(reason), "{error}");
        let at = |nodes: &str| json!({ "type": "kill", "nodes": nodes });
        let one = |fault: &str| json!({ "type": fault });
        for (fault, lacking, reason) in [
            (at("leader"), Requirement::Leader, "leader is unknown"),
            (at("holder"), Requirement::Locks, "take no locks"),
            (one("hold"), Requirement::Locks, "take no locks"),
            (one("omission"), Requirement::Messages, "wire format"),
            (one("add-node"), Requirement::Members, "members"),
            (one("upgrade"), Requirement::Versions, "set `versions"),
        ] {
            let error = rehearse(only(&fault), 3, &[lacking]).unwrap_err();
            assert!(error.contains(reason), "{fault}: {error}");
        }
    }

    #[test]
    fn links_to_clients_are_there_with_one_node_too() {
        let delay = json!({ "faults": [{ "type": "delay", "clients": true }] });
        assert_eq!(rehearse(delay, 1, &[]), Ok(()));
    }
}
