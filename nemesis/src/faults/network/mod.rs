//! Network faults. Most set a rule on links ([`LinkFault`]) or on their packets ([`PacketFault`]).

pub mod corruption;
pub mod delay;
pub mod duplication;
pub mod half_open;
pub mod omission;
pub(super) mod overtake;
pub mod packets;
pub mod partition;
pub mod refuse;
pub mod reordering;
pub mod reset;
pub mod slow_close;
pub mod stall;
pub mod throttle;

pub use partition::{
    PartitionCut, PartitionShape, bridge, halves, lone, majorities_ring, majority, one_way, part,
    primaries, ring_cut, separate,
};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_targets::Pending;

use super::aim::NodeSelector;
use super::split_options;
use crate::context::FaultContext;
use crate::fabric::{Counters, FabricKind, LinkRule, PacketRule};
use crate::fault::{
    HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault, Requirement,
    build_chooser,
};
use crate::profile::FaultProfile;

/// A fault that sets a rule on links. It also accepts the options of [`LinkSelector`].
pub trait LinkFault: Send + Sync {
    /// Options besides those of [`LinkSelector`]. They determine the rule.
    type Options: DeserializeOwned + JsonSchema + Serialize + Default + Send + Sync + 'static;

    /// See [`RegisteredFault::name`].
    const NAME: &'static str;
    /// See [`RegisteredFault::about`].
    const ABOUT: &'static str;
    /// See [`RegisteredFault::colour`].
    const COLOUR: &'static str;
    /// See [`crate::RegisteredFault::profile`].
    const PROFILE: FaultProfile;
    /// Default of the option `direction`.
    const DIRECTION: Direction = Direction::Random;
    /// Whether the fault acts on messages rather than bytes.
    const IS_FRAMED: bool = false;
    /// The fabrics that support the fault.
    const WORKS_ON: &'static [FabricKind] = &[FabricKind::Proxy];
    /// See [`RegisteredFault::cuts_links`].
    const CUTS_LINKS: bool = false;
    /// Whether nodes that the fault separates from the majority count as disabled; see
    /// [`RegisteredFault::disables`].
    const ISOLATES: bool = false;

    /// Checks the options.
    ///
    /// # Errors
    /// Returns the path of the first invalid option, and the problem with it.
    fn check(_options: &Self::Options) -> Result<(), OptionError> {
        Ok(())
    }

    /// Returns a short description of the fault that does not name its nodes, such as `delay by
    /// 20ms..80ms`.
    fn what(options: &Self::Options) -> String;

    /// Whether the rule's delay builds up slowly.
    fn is_gradual(_options: &Self::Options) -> bool {
        false
    }

    /// The rule for each link.
    fn rule(options: &Self::Options) -> LinkRule;

    /// Returns how much traffic the rule affected (such as bytes, messages or connections),
    /// according to a link's counters.
    fn effect(counters: &Counters) -> u64;
}

/// Selects the links that a fault targets.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LinkSelector {
    /// The nodes whose links are affected.
    #[schemars(extend("default" = "random"))]
    nodes: NodeSelector,
    /// The affected traffic, as seen from `nodes` or from the first of `between`.
    direction: Option<Direction>,
    /// Explicit directed links, such as `[[n1, n2]]`. If set, they are used instead of the links of
    /// `nodes`.
    links: Vec<(String, String)>,
    /// Two nodes or groups. If set, all links between them are used instead of the links of `nodes`.
    between: Option<(String, String)>,
    /// Whether the links to clients are affected, too.
    clients: bool,
    /// Whether the fault continues while faults of other types affect its links.
    shared: bool,
}

const SELECTOR_FIELDS: [&str; 6] = ["nodes", "direction", "links", "between", "clients", SHARED];
/// The option of [`LinkSelector`] that an injection's `detail` keeps, beside the fault's own options.
pub(crate) const SHARED: &str = "shared";

impl LinkSelector {
    fn choose_links(
        &self,
        direction: Direction,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<(Vec<NodeId>, Vec<DirectedLink>), String> {
        let links: Vec<DirectedLink> = match &self.between {
            Some(ends) => {
                let direction = self.direction.or(Some(direction));
                partition::cut_between(ends, direction, context, rng)?
                    .links
                    .into_iter()
                    .collect()
            }
            None if self.links.is_empty() => {
                let nodes = self.nodes.choose(context, &context.nodes, rng);
                let direction = self.direction.unwrap_or(direction).decide(rng);
                let links = links_of(&nodes, &context.nodes, self.clients, direction);
                return Ok((nodes, links));
            }
            None => {
                let link =
                    |(from, to): &(String, String)| (from.as_str().into(), to.as_str().into());
                self.links.iter().map(link).collect()
            }
        };
        let is_affected = |node: &&_| links.iter().any(|(a, b)| a == *node || b == *node);
        Ok((
            context.nodes.iter().filter(is_affected).cloned().collect(),
            links,
        ))
    }
}

/// Adapts a [`LinkFault`] to [`RegisteredFault`].
#[derive(Debug)]
pub struct LinkFaultWrapper<F>(pub F);

impl<F: LinkFault> RegisteredFault for LinkFaultWrapper<F> {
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

    fn works_on(&self, kind: FabricKind) -> bool {
        F::WORKS_ON.contains(&kind)
    }

    fn cuts_links(&self) -> bool {
        F::CUTS_LINKS
    }

    fn requires(&self) -> Option<Requirement> {
        F::IS_FRAMED.then_some(Requirement::Messages)
    }

    fn disables(&self, injection: &Injection, context: &FaultContext) -> Vec<NodeId> {
        if F::ISOLATES {
            cut_off(&injection.links, &context.voters())
        } else {
            Vec::new()
        }
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        let selector =
            OptionsSchema::of::<LinkSelector>().with_default("direction", json!(F::DIRECTION));
        Some(selector.merge(OptionsSchema::of::<F::Options>()))
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let parsed = split_options(options, &SELECTOR_FIELDS, F::check);
        build_chooser(parsed, |selected, context, rng| {
            choose_injection::<F>(selected, context, rng)
        })
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            if !F::WORKS_ON.contains(&context.fabric.kind()) {
                let supported: Vec<String> =
                    F::WORKS_ON.iter().map(FabricKind::to_string).collect();
                let reason = format!("the fault needs `fabric: {}`", supported.join(" or "));
                return InjectionOutcome::Skipped(reason);
            }
            if F::IS_FRAMED && !context.fabric.is_framed() {
                return InjectionOutcome::Skipped(Requirement::Messages.lack().into());
            }
            let mut own = injection.clone();
            if let Some(detail) = own.detail.as_object_mut() {
                detail.remove(SHARED);
            }
            let options = match own.decode_detail() {
                Ok(options) => options,
                Err(reason) => return InjectionOutcome::Skipped(reason),
            };
            for (from, to) in injection.links.iter().filter(|_| F::is_gradual(&options)) {
                context.fabric.begin_delay_ramp(from, to);
            }
            install(injection, context, F::rule(&options))
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move { heal_links(injection, context, F::effect) })
    }
}

fn choose_injection<F: LinkFault>(
    (selector, options): &(LinkSelector, F::Options),
    context: &FaultContext,
    rng: &mut Pcg64Mcg,
) -> Result<Injection, String> {
    let (nodes, links) = selector.choose_links(F::DIRECTION, context, rng)?;
    if links.is_empty() {
        return Err(selector.nodes.no_eligible_node(context));
    }
    let mut detail = json!(options);
    if let Some(detail) = detail.as_object_mut().filter(|_| selector.shared) {
        detail.insert(SHARED.into(), true.into());
    }
    let plural = if links.len() == 1 { "" } else { "s" };
    Ok(Injection {
        fault: F::NAME.to_owned(),
        what: format!(
            "{} at {} ({} link{plural})",
            F::what(options),
            nodes.join(","),
            links.len()
        ),
        nodes,
        links,
        detail,
    })
}

/// Checks that a probability is greater than 0 and at most 1.
///
/// # Errors
/// Returns an error at `path` otherwise.
pub fn check_probability(path: &str, probability: f64) -> Result<(), OptionError> {
    if probability > 0.0 && probability <= 1.0 {
        return Ok(());
    }
    let text = "must be greater than 0 and at most 1";
    Err(OptionError::new(path, text))
}

/// A directed link, as `(from, to)`.
pub type DirectedLink = (NodeId, NodeId);

/// The name that stands for all clients as an endpoint of a link.
pub const CLIENTS: &str = "clients";

/// The direction of a node's traffic that a fault affects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// Outgoing traffic.
    Out,
    /// Incoming traffic.
    In,
    /// All traffic.
    Both,
    /// One of the others, at random.
    #[default]
    Random,
}

impl Direction {
    /// Replaces `Random` by one of the others.
    pub fn decide(self, rng: &mut Pcg64Mcg) -> Self {
        match self {
            Self::Random => {
                let choices = [Self::Out, Self::In, Self::Both];
                choices[rng.random_range(0..choices.len())]
            }
            decided => decided,
        }
    }
}

/// Returns the directed links between `targets` and all other nodes, without duplicates. With
/// `include_clients`, also returns the links between `targets` and the clients.
pub fn links_of(
    targets: &[NodeId],
    nodes: &[NodeId],
    include_clients: bool,
    direction: Direction,
) -> Vec<DirectedLink> {
    let clients = include_clients.then(|| NodeId::from(CLIENTS));
    let mut links = Vec::new();
    for node in targets {
        for other in nodes.iter().chain(&clients).filter(|other| *other != node) {
            if direction != Direction::In {
                links.push((node.clone(), other.clone()));
            }
            if direction != Direction::Out {
                links.push((other.clone(), node.clone()));
            }
        }
    }
    // A link between two selected nodes may have been added from both ends.
    links.sort();
    links.dedup();
    links
}

/// Returns the nodes that `cut_links` separate from the largest connected group of nodes. Two nodes
/// count as connected only if neither direction between them is cut.
pub fn cut_off(cut_links: &[DirectedLink], nodes: &[NodeId]) -> Vec<NodeId> {
    let is_cut = |a: &NodeId, b: &NodeId| {
        let mut cut = cut_links.iter();
        cut.any(|(from, to)| (from == a && to == b) || (from == b && to == a))
    };
    let mut largest: Vec<&NodeId> = Vec::new();
    for start in nodes {
        // Depth-first search for the component of `start`. On a tie, the first component wins.
        let (mut component, mut stack) = (Vec::new(), vec![start]);
        while let Some(current) = stack.pop() {
            if !component.contains(&current) {
                component.push(current);
                stack.extend(nodes.iter().filter(|other| !is_cut(current, other)));
            }
        }
        if component.len() > largest.len() {
            largest = component;
        }
    }
    let is_outside = |node: &&NodeId| !largest.contains(node);
    nodes.iter().filter(is_outside).cloned().collect()
}

/// Sets `rule` on every link of the injection.
pub fn install(injection: &Injection, context: &FaultContext, rule: LinkRule) -> InjectionOutcome {
    let links = &injection.links;
    let installed = links
        .iter()
        .filter(|(from, to)| context.fabric.impose(&injection.fault, from, to, rule))
        .count();
    if installed == 0 {
        return InjectionOutcome::Skipped(
            "none of the selected links passes through the fault-injecting network".into(),
        );
    }
    InjectionOutcome::Installed(json!({ "links": installed }))
}

/// Clears the fault's rule on every link of the injection. The fault took effect if
/// `count_affected` returns a positive number for the counters of any link.
pub fn heal_links(
    injection: &Injection,
    context: &FaultContext,
    count_affected: impl Fn(&Counters) -> u64,
) -> HealOutcome {
    let mut total = Counters::default();
    let mut affected_links = 0;
    for (from, to) in &injection.links {
        context.fabric.clear_of(&injection.fault, from, to);
        let counters = context.fabric.since_imposed(&injection.fault, from, to);
        affected_links += u64::from(count_affected(&counters) > 0);
        total += counters;
    }
    let mut proof = json!({ "links_bit": affected_links, "total": total });
    if let Some(mean) = total.late_us.checked_div(total.late) {
        proof["mean_lateness_us"] = json!(mean);
    }
    HealOutcome {
        bit: affected_links > 0,
        proof,
    }
}

/// A per-packet fault. Requires the switch.
pub trait PacketFault: Send + Sync {
    /// The fault's name in suites.
    const NAME: &'static str;
    /// A one-line description.
    const ABOUT: &'static str;
    /// The fault's colour in reports.
    const COLOUR: &'static str;
    /// See [`crate::RegisteredFault::profile`].
    const PROFILE: FaultProfile;

    /// Returns the rule that applies the fault to each packet with this probability.
    fn packets(probability: f64) -> PacketRule;

    /// Returns the number of packets that the rule affected, according to a link's counters.
    fn effect(counters: &Counters) -> u64;
}

/// The options of a packet fault, besides those of [`LinkSelector`].
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PacketFaultOptions {
    /// The probability that a packet is affected.
    probability: f64,
}

impl Default for PacketFaultOptions {
    fn default() -> Self {
        Self { probability: 0.2 }
    }
}

impl<T: PacketFault> LinkFault for T {
    type Options = PacketFaultOptions;

    const NAME: &'static str = T::NAME;
    const ABOUT: &'static str = T::ABOUT;
    const COLOUR: &'static str = T::COLOUR;
    const PROFILE: FaultProfile = T::PROFILE;
    const WORKS_ON: &'static [FabricKind] = &[FabricKind::Switch];

    fn check(options: &PacketFaultOptions) -> Result<(), OptionError> {
        check_probability("probability", options.probability)
    }

    fn what(options: &PacketFaultOptions) -> String {
        format!("{} of {} %", T::NAME, options.probability * 100.0)
    }

    fn rule(options: &PacketFaultOptions) -> LinkRule {
        LinkRule::packets(T::packets(options.probability))
    }

    fn effect(counters: &Counters) -> u64 {
        T::effect(counters)
    }
}

#[cfg(test)]
mod tests;
