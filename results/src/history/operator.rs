//! What the events of faults record of an operator's work: commands, and changes of members.

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::fault::{ABANDONED, Action, ActionImpact, INCOMPLETE};
use super::fault_type::FaultType;
use crate::text::join;
use crate::{FaultEvent, FaultPhase, FaultSpan, NodeId};

/// The key in a proof for the [`Attempt`]s to add and remove members.
pub const CHANGES: &str = "changes";
/// The labels of these attempts.
pub const ADDING: &str = "adding a member";
pub const REMOVING: &str = "removing a member";
/// The key in a proof that marks the return to the initial members after the last fault.
pub const RESTORATION: &str = "restoration";

/// The members when a fault begins. If they are known, this is the `proof` of [`FaultPhase::Inject`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KnownMembers {
    pub members: Vec<NodeId>,
}

impl KnownMembers {
    pub fn of(event: &FaultEvent) -> Option<Self> {
        (event.phase == FaultPhase::Inject).then(|| Self::deserialize(&event.proof).ok())?
    }
}

impl Action {
    pub(super) fn of(event: &FaultEvent) -> Option<Self> {
        #[derive(Deserialize)]
        struct Command {
            heal: Option<Vec<String>>,
            impact: Option<ActionImpact>,
        }
        let options = &event.injection["detail"];
        let is_command = event.fault_type() == FaultType::Command;
        let Command { heal, impact } = is_command.then(|| Command::deserialize(options).ok())??;
        heal.is_none().then(|| Self {
            label: command_label(options),
            impact,
        })
    }
}

#[doc(hidden)]
impl FaultSpan {
    /// Whether it was injected, or is an action that has failed, perhaps only after its work.
    pub const fn may_have_acted(&self) -> bool {
        self.skipped.is_none() || self.action.is_some()
    }

    /// Whether it is an action that must end no session, and lose no update.
    pub fn is_routine(&self) -> bool {
        (self.action.as_ref()).is_some_and(|action| action.impact == Some(ActionImpact::Routine))
    }
}

/// Whether the span only restores the members, and so tests no fault.
pub fn is_restoration(span: &FaultSpan) -> bool {
    span.proof.iter().any(|it| it[RESTORATION] == true)
}

/// One try of a command or of a change, with all its retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// What was tried, in the same words in every run.
    pub label: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The label of the fault `command` with these options.
pub fn command_label(options: &Json) -> String {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Command {
        name: Option<String>,
        inject: Vec<String>,
    }
    let Command { name, inject } = Command::deserialize(options).unwrap_or_default();
    let name = name.unwrap_or_else(|| {
        // The directory of the suite differs between machines.
        let words = inject.iter().map(|it| match it.starts_with('/') {
            true => it.rsplit('/').next().unwrap_or(it),
            false => it,
        });
        join(words, " ")
    });
    format!("the command `{name}`")
}

impl Attempt {
    /// The attempts that an event reports.
    pub fn list(event: &FaultEvent) -> Vec<Self> {
        if event.fault_type() != FaultType::Command {
            // A fault that damages files has one proof for each node.
            let parts = event
                .proof
                .as_object()
                .into_iter()
                .flat_map(|it| it.values());
            let lists = parts.chain([&event.proof]).filter_map(|it| it.get(CHANGES));
            return lists
                .flat_map(|it| Vec::deserialize(it).unwrap_or_default())
                .collect();
        }
        // Without an injection, no node was eligible, and the command did not run.
        if event.phase != FaultPhase::Injected || event.injection.is_null() {
            return Vec::new();
        }
        let abandoned = event.proof[INCOMPLETE].as_str();
        let abandoned = abandoned.filter(|_| event.proof[ABANDONED] == true);
        vec![Self {
            label: command_label(&event.injection["detail"]),
            error: event.skipped.as_deref().or(abandoned).map(str::to_owned),
        }]
    }
}
