//! Adds options to a fault that select its target nodes.

use serde_json::json;
use tribunal_nemesis::schedule::{FaultPlan, NemesisPlan, check};

type FaultOption = (&'static str, &'static str);

/// Node selectors for faults that specify none. Each selects at most a minority.
pub(super) const NODE_SELECTORS: [FaultOption; 4] = [
    ("nodes", "leader"),
    ("nodes", "one"),
    ("shape", "primaries"),
    ("shape", "one-way"),
];
/// The fault options, as name and value, that aim a fault at the leader.
const LEADER_SELECTORS: [FaultOption; 2] = [("nodes", "leader"), ("shape", "primaries")];

/// Returns the fault aimed at the leader, unless it selects its nodes already or cannot be aimed.
pub(super) fn aimed_at_leader(fault: &FaultPlan) -> Option<FaultPlan> {
    let mut selectors = LEADER_SELECTORS.into_iter();
    selectors.find_map(|selector| with_node_selector(fault, selector))
}

/// Returns the fault with an option added that selects its target nodes. Returns `None` if the
/// suite already selects nodes for it, or if the fault does not accept the option.
pub(super) fn with_node_selector(
    fault: &FaultPlan,
    (option, selector): FaultOption,
) -> Option<FaultPlan> {
    let mut aimed = fault.clone();
    let options = aimed.options.as_object_mut()?;
    if NODE_SELECTORS
        .iter()
        .any(|(option, _)| options.contains_key(*option))
    {
        return None;
    }
    options.insert(option.to_owned(), json!(selector));
    let plan = NemesisPlan {
        faults: vec![aimed.clone()],
        ..NemesisPlan::default()
    };
    // Faults take different options, so let the nemesis decide whether this one is valid.
    check(&plan).is_ok().then_some(aimed)
}
