//! What a fault is: a way to break something and to heal it again, with proof that it took effect.

use std::sync::Arc;
use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, decode};
use tribunal_targets::Pending;

use crate::fabric;
use crate::field::FaultContext;

earlier_names!(fault);

/// Time limit for injecting a fault, and for healing it.
pub(crate) const LIMIT: Duration = Duration::from_secs(10);

/// What must be set up when nodes start, so that a fault can be injected later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultRequirement {
    /// Access to the clocks that processes read.
    Clocks,
    /// A layer between processes and their files.
    Disk,
}

/// What a run must have, besides nodes, for some faults to happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// Nodes that say who leads.
    Leader,
    /// Clients that take locks.
    Locks,
    /// Nodes that send messages in the wire format of the reference nodes.
    Messages,
    /// A target that can add and remove members.
    Members,
    /// Two versions of the system.
    Versions,
    /// Nodes that the run starts itself.
    OwnNodes,
}

impl Requirement {
    /// The message for a run that lacks it.
    pub const fn lack(self) -> &'static str {
        match self {
            Self::Leader => {
                "the target has neither `status` nor `leader`, so the leader is unknown"
            }
            Self::Locks => "the clients take no locks",
            Self::Messages => {
                "the target's nodes do not send messages in the wire format of the reference nodes"
            }
            Self::Members => "the target cannot change its members",
            Self::Versions => "the run has no `versions: {old: …, new: …}`",
            Self::OwnNodes => {
                "the run does not start these nodes; describe by the fault `command` how to break them"
            }
        }
    }
}

/// A fault with every choice made. The history keeps it, so that `replay` can inject it again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Injection {
    /// The fault's name.
    pub fault: String,
    /// The nodes that it hits.
    pub nodes: Vec<NodeId>,
    /// The directed links that it hits.
    #[serde(default)]
    pub links: Vec<(NodeId, NodeId)>,
    /// What it does, in a short phrase.
    #[serde(default)]
    pub what: String,
    /// Everything else that is needed to repeat the injection.
    #[serde(default)]
    pub detail: Json,
}

impl Injection {
    /// Reads what the fault put into `detail`.
    pub(crate) fn chosen<T: DeserializeOwned>(&self) -> Result<T, String> {
        decode(&self.detail).map_err(|e| format!("the recorded injection cannot be read: {e}"))
    }
}

/// The outcome of injecting a fault.
#[derive(Clone, Debug, PartialEq)]
pub enum InjectionOutcome {
    /// The fault is in force; the proof so far.
    Installed(Json),
    /// Nothing was done; the reason.
    Skipped(String),
}

/// The outcome of healing a fault.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct HealOutcome {
    /// Whether the fault took effect while it was in force.
    pub bit: bool,
    /// The proof: process ids, bytes, counts.
    pub proof: Json,
}

/// Chooses what a fault hits, and how, according to options that are already parsed.
///
/// The error is the reason why it can hit nothing now.
pub type InjectionChooser =
    Arc<dyn Fn(&FaultContext, &mut Pcg64Mcg) -> Result<Injection, String> + Send + Sync>;

/// Makes the answer of [`Fault::configured`] from parsed options and a function that chooses by them.
pub(crate) fn chooser<T: Send + Sync + 'static>(
    options: Result<T, OptionError>,
    choose: impl Fn(&T, &FaultContext, &mut Pcg64Mcg) -> Result<Injection, String>
    + Send
    + Sync
    + 'static,
) -> Option<Result<InjectionChooser, OptionError>> {
    Some(options.map(|options| -> InjectionChooser {
        Arc::new(move |field, rng| choose(&options, field, rng))
    }))
}

/// A way to break something, and to heal it.
///
/// Options are those in the suite, as JSON. A fault reads them once a run, in
/// [`configured`](Self::configured), or whenever it chooses, in [`resolve`](Self::resolve).
pub trait Fault: Send + Sync {
    /// Its name in suites.
    fn name(&self) -> &'static str;

    /// What it does, in one line.
    fn about(&self) -> &'static str;

    /// Its colour on reports, as `#rrggbb`.
    fn colour(&self) -> &'static str;

    /// Reads its options for a run; `None` if [`resolve`](Self::resolve) reads them each time.
    fn configured(&self, _options: &Json) -> Option<Result<InjectionChooser, OptionError>> {
        None
    }

    /// Checks its options before anything starts.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    fn check_options(&self, options: &Json) -> Result<(), OptionError> {
        self.configured(options).transpose().map(drop)
    }

    /// What must be set up when nodes start; for most faults, nothing.
    fn needs(&self) -> Option<FaultRequirement> {
        None
    }

    /// What the run must have besides nodes, if anything.
    fn requires(&self) -> Option<Requirement> {
        None
    }

    /// Chooses what it hits, and how; `None` if it can hit nothing now.
    fn resolve(
        &self,
        options: &Json,
        field: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Option<Injection> {
        let choose = self.configured(options)?.ok()?;
        choose(field, rng).ok()
    }

    /// Injects it.
    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        field: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome>;

    /// Heals it. Idempotent: called after each fault, at the end, and on every way out.
    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        field: &'a FaultContext,
    ) -> Pending<'a, HealOutcome>;

    /// The nodes that cannot serve while it lasts: down, paused, or cut off from most others. A
    /// budget counts them. By default these are the nodes of the injection.
    fn disables(&self, injection: &Injection, _field: &FaultContext) -> Vec<NodeId> {
        if injection.links.is_empty() {
            injection.nodes.clone()
        } else {
            Vec::new()
        }
    }

    /// Whether the links that it hits carry nothing: reports draw them as cut.
    fn cuts_links(&self) -> bool {
        false
    }

    /// Whether it works on nodes that the run does not start itself.
    fn works_elsewhere(&self) -> bool {
        false
    }

    /// Whether it works on that fabric.
    fn works_on(&self, _: fabric::FabricKind) -> bool {
        true
    }
}
