//! The operator's work in a plan: changes of members, and the suite's own commands.

use std::collections::BTreeSet;

use tribunal_nemesis::schedule::FaultPlan;
use tribunal_results::history::fault_type::{FaultEffect, FaultType};
use tribunal_results::history::operator::command_label;

use super::plan::{Plan, node_names};
use crate::program::secrets::conceal_secrets;

impl Plan {
    /// Whether `auto` may change the members, or else why not.
    pub(crate) fn check_member_changes(&self) -> Result<(), &'static str> {
        let shape = self.shape().members.filter(|it| it.has_join());
        let shape = shape.ok_or("the target has no `members.join`")?;
        match node_names(self)
            .iter()
            .filter(|it| shape.applies_to(it))
            .count()
        {
            3.. => Ok(()),
            _ => Err("it needs three members, so that two voters remain"),
        }
    }

    /// Whether the nemesis may go on working after the planned time.
    pub(crate) fn has_operator_work(&self) -> bool {
        let mut faults = self.nemesis.kinds().map(FaultType::of);
        // After any fault, a system may have dropped a member.
        let has_join = self
            .shape()
            .members
            .is_some_and(|members| members.has_join());
        faults.any(|it| has_join || it == FaultType::Command || it.has(FaultEffect::ChangesVoters))
    }

    /// The labels of the commands whose nodes the run chooses.
    pub(crate) fn command_labels(&self) -> BTreeSet<String> {
        let steps = self
            .nemesis
            .schedule
            .iter()
            .filter_map(|it| it.drawn_fault());
        let entries = self.nemesis.faults.iter().cloned().chain(steps);
        let commands = entries.filter(|it| it.fault_type() == FaultType::Command);
        commands.map(|entry| label_command(&entry)).collect()
    }
}

/// The label that a command has in a history, which refers to its secrets by their variables.
pub(crate) fn label_command(entry: &FaultPlan) -> String {
    let mut options = entry.options.clone();
    conceal_secrets(&mut options);
    command_label(&options)
}
