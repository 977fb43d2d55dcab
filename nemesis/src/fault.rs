//! How a fault is chosen, injected and healed, and how it proves that it took effect. Users implement
//! [`Fault`]. Built-in faults implement [`RegisteredFault`], which is what a schedule uses.

use std::sync::Arc;
use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::sync::watch;
use tribunal_results::NodeId;
use tribunal_results::history::fault::{ABANDONED, INCOMPLETE};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;

use crate::context::FaultContext;
use crate::fabric;
use crate::points::AimSettings;
use crate::profile::FaultProfile;

/// The most waits of a fault for one node. An upgrade has a stop, a start and two queries.
const WAITS_PER_NODE: u32 = 4;
/// Time limit for the work of a fault besides its waits for the system.
pub(crate) const FAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// A mechanism that must be set up when nodes start, so that a fault can be injected later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultRequirement {
    /// Control over the clocks that node processes read.
    Clocks,
    /// A file system layer between node processes and their files.
    Disk,
}

/// A capability that a run needs for certain faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Nodes that report the leader.
    Leader,
    /// Clients that take locks.
    Locks,
    /// Nodes that send messages in the wire format of the reference nodes.
    Messages,
    /// A target that can add and remove members.
    Members,
    /// Two versions of the system.
    Versions,
    /// Nodes that the harness starts itself, as opposed to externally managed nodes.
    OwnNodes,
}

impl Requirement {
    /// The error message for a run that lacks this capability.
    pub const fn lack(self) -> &'static str {
        match self {
            Self::Leader => {
                "the leader is unknown, because the target sets neither `status` nor `leader`"
            }
            Self::Locks => "the workload's clients take no locks",
            Self::Messages => {
                "the target's nodes do not send messages in the wire format of the reference nodes"
            }
            Self::Members => {
                "the target cannot change its members; set `members`, and a status that lists them"
            }
            Self::Versions => "the run has only one version; set `versions: {old: …, new: …}`",
            Self::OwnNodes => {
                "the nodes are managed externally; use the fault `command` to inject faults into them"
            }
        }
    }
}

/// A fault with all random choices resolved. The history records it, so that `replay` can repeat it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Injection {
    /// The fault's name.
    pub fault: String,
    /// The affected nodes.
    pub nodes: Vec<NodeId>,
    /// The affected directed links.
    #[serde(default)]
    pub links: Vec<(NodeId, NodeId)>,
    /// A short description of the injection for reports, such as `kill n1`.
    #[serde(default)]
    pub what: String,
    /// Everything else that is needed to repeat the injection.
    #[serde(default)]
    pub detail: Json,
}

#[doc(hidden)]
impl Injection {
    /// Whether this strikes the first start of a node, which comes before the schedule.
    pub fn is_at_first_start(&self) -> bool {
        self.detail.get("first_start_points").is_some()
    }

    /// The nodes that a fault disables unless it says otherwise. A fault of links disables none.
    fn disabled_by_default(&self) -> Vec<NodeId> {
        if self.links.is_empty() {
            self.nodes.clone()
        } else {
            Vec::new()
        }
    }

    /// Decodes the fault's choices from `detail`.
    pub(crate) fn decode_detail<T: DeserializeOwned>(&self) -> Result<T, String> {
        decode(&self.detail).map_err(|e| format!("cannot parse the recorded injection: {e}"))
    }
}

/// The outcome of injecting a fault.
#[derive(Clone, Debug, PartialEq)]
pub enum InjectionOutcome {
    /// The fault is active. Holds the evidence collected so far.
    Installed(Json),
    /// Nothing was injected. Holds the reason.
    Skipped(String),
}

impl InjectionOutcome {
    /// An injection that was given up after it may have acted.
    pub(crate) fn abandoned(reason: &str) -> Self {
        Self::Installed(json!({ INCOMPLETE: reason, ABANDONED: true }))
    }

    /// Whether the fault was neither skipped nor abandoned.
    pub(crate) fn is_active(&self) -> bool {
        matches!(self, Self::Installed(proof) if proof[ABANDONED] != true)
    }
}

/// The outcome of healing a fault, including whether the fault had any effect.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HealOutcome {
    /// Whether the fault took effect while it was active.
    pub bit: bool,
    /// The evidence of the fault's effect, such as process ids or byte counts.
    pub proof: Json,
}

/// Chooses the targets and parameters of a fault from its parsed options.
///
/// The error explains why no node or link is currently eligible for the fault.
pub type InjectionChooser =
    Arc<dyn Fn(&FaultContext, &mut Pcg64Mcg) -> Result<Injection, String> + Send + Sync>;

/// Builds the result of [`RegisteredFault::configure`] from parsed options and a function that
/// chooses an injection.
pub(crate) fn build_chooser<T: Send + Sync + 'static>(
    options: Result<T, OptionError>,
    choose: impl Fn(&T, &FaultContext, &mut Pcg64Mcg) -> Result<Injection, String>
    + Send
    + Sync
    + 'static,
) -> Result<InjectionChooser, OptionError> {
    let options = options?;
    Ok(Arc::new(move |context, rng| choose(&options, context, rng)))
}

/// A fault of your own that can be injected and healed. Options are passed as JSON, as the test has
/// set them.
pub trait Fault: Send + Sync {
    /// The fault's name in suites.
    fn name(&self) -> &'static str;

    /// A one-line description.
    fn about(&self) -> &'static str;

    /// The fault's colour in reports, as `#rrggbb`.
    fn colour(&self) -> &'static str;

    /// Validates the options before the run starts.
    ///
    /// # Errors
    /// Returns the path of the first invalid option, and the problem with it.
    fn check_options(&self, _options: &Json) -> Result<(), OptionError> {
        Ok(())
    }

    /// Chooses targets and parameters. Returns `None` if there is no eligible target now.
    fn resolve(
        &self,
        options: &Json,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Option<Injection>;

    /// Injects the fault.
    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome>;

    /// Heals the fault. Must be idempotent: it is called after each fault, at the end, and on every
    /// exit path.
    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome>;

    /// Returns the nodes that cannot serve requests during the fault, because they are down,
    /// paused, or partitioned from the majority. They count against the plan's limit on unavailable
    /// nodes (`budget`). By default these are the injection's nodes, or no nodes for a link fault.
    fn disables(&self, injection: &Injection, _context: &FaultContext) -> Vec<NodeId> {
        injection.disabled_by_default()
    }
}

/// A fault that plans can name: a built-in one, or a user's [`Fault`] in an
/// [`OwnFault`](crate::OwnFault).
pub trait RegisteredFault: Send + Sync {
    /// The fault's name in suites.
    fn name(&self) -> &'static str;

    /// A one-line description.
    fn about(&self) -> &'static str;

    /// The fault's colour in reports, as `#rrggbb`.
    fn colour(&self) -> &'static str;

    /// What `nemesis: auto` and a search need to know of the fault.
    fn profile(&self) -> FaultProfile {
        FaultProfile::UNKNOWN
    }

    /// Describes the options for editors and the reference. Every built-in fault must do so.
    fn options_schema(&self) -> Option<OptionsSchema> {
        None
    }

    /// Parses the options once for a run, and returns a function that chooses injections.
    ///
    /// # Errors
    /// Returns the path of the first invalid option, and the problem with it.
    fn configure(&'static self, options: &Json) -> Result<InjectionChooser, OptionError>;

    /// The setup that the fault needs when nodes start, with these options. Most faults need none.
    fn needs(&self, _options: &Json) -> Option<FaultRequirement> {
        None
    }

    /// The capability that the run must have, if any.
    fn requires(&self) -> Option<Requirement> {
        None
    }

    /// Injects the fault.
    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome>;

    /// Heals the fault. Must be idempotent: it is called after each fault, at the end, and on every
    /// exit path.
    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome>;

    /// See [`Fault::disables`].
    fn disables(&self, injection: &Injection, _context: &FaultContext) -> Vec<NodeId> {
        injection.disabled_by_default()
    }

    /// Whether the fault stays active while faults of other kinds strike its nodes. By default, a later
    /// fault first heals it.
    fn shares_nodes(&self) -> bool {
        false
    }

    /// Whether the injection is an action that breaks nothing, and so conflicts with no other fault.
    fn is_action(&self, _injection: &Injection) -> bool {
        false
    }

    /// Whether the affected links carry no traffic. Reports draw such links as cut.
    fn cuts_links(&self) -> bool {
        false
    }

    /// Whether the fault works on externally managed nodes, which the harness does not start itself.
    fn works_elsewhere(&self) -> bool {
        false
    }

    /// Whether the fault works on this kind of fabric.
    fn works_on(&self, _: fabric::FabricKind) -> bool {
        true
    }

    /// How long the injected fault must last, whatever the plan says, and by how much that extends
    /// the workload.
    fn required_time(
        &self,
        _injection: &Injection,
        _context: &FaultContext,
    ) -> Option<(Duration, Duration)> {
        None
    }

    /// Whether the fault lasts until [its effect](Self::wait_for_effect). The schedule is paused meanwhile.
    fn waits_for_effect(&self) -> bool {
        false
    }

    /// Waits until the system has reacted to the injected fault, within a limit of the fault's own.
    fn wait_for_effect<'a>(
        &'a self,
        _injection: &'a Injection,
        _context: &'a FaultContext,
    ) -> Pending<'a, ()> {
        Box::pin(async {})
    }

    /// After this time, injecting or healing counts as hung. It must exceed the fault's own waits.
    fn time_limit(&self, injection: &Injection, context: &FaultContext) -> Duration {
        let waits = WAITS_PER_NODE * injection.nodes.len().max(1) as u32;
        FAULT_TIMEOUT.saturating_add(context.wait_limit().saturating_mul(waits))
    }

    /// Starts to observe the run, before the first injection.
    fn observe(&self, _context: &FaultContext) {}

    /// The fault as one that waits for a file call or a request, if it does.
    fn as_aimed(&self) -> Option<&dyn AimedFault> {
        None
    }
}

/// A fault that waits for a point, and strikes there. The wait is not part of the recorded fault.
pub trait AimedFault: Send + Sync {
    /// For a fault from which nothing has to recover: how long it repeats in each round, without
    /// pauses. Otherwise it would try only one of its many points for each slow fault of the plan.
    fn burst(&self) -> Option<Duration> {
        None
    }

    /// Returns a variant of `injection` for each point of its node's first start, in random order.
    fn plan_first_start<'a>(
        &'a self,
        _injection: &'a Injection,
        _context: &'a FaultContext,
    ) -> Pending<'a, Result<Vec<Injection>, String>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Waits for a point, and holds it. May be cancelled. Fails if no point occurs in time.
    fn aim<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
        settings: AimSettings,
    ) -> Pending<'a, Result<Strike, String>>;
}

/// An aimed fault that has reached its point. If this is dropped, the system continues unharmed.
pub struct Strike {
    /// The injection, with its point and with all that the action has chosen so far.
    pub(crate) injection: watch::Receiver<Injection>,
    /// Injects the fault.
    pub(crate) action: Pending<'static, InjectionOutcome>,
}

impl Strike {
    /// The run may end at any of the action's waits. So the action adds each further choice to the
    /// injection as soon as it has made it.
    pub(crate) fn new<F>(
        injection: Injection,
        action: impl FnOnce(watch::Sender<Injection>) -> F,
    ) -> Self
    where
        F: Future<Output = InjectionOutcome> + Send + 'static,
    {
        let (progress, injection) = watch::channel(injection);
        Self {
            injection,
            action: Box::pin(action(progress)),
        }
    }
}
