//! Faults of links: mostly a rule for them ([`LinkFault`]) or their packets ([`PacketFault`]).

pub mod corruption;
pub mod delay;
pub mod duplication;
pub mod half_open;
pub mod omission;
pub mod packets;
pub mod partition;
pub mod refuse;
pub mod reordering;
pub mod reset;
pub mod slow_close;
pub mod stall;
pub mod throttle;

earlier_names!(faults::network);
pub use partition::{
    PartitionCut, PartitionShape, bridge, halves, lone, majorities_ring, majority, one_way, part,
    primaries, ring_cut, separate,
};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::options::OptionError;
use tribunal_targets::Pending;

use super::aim::NodeSelector;
use super::split;
use crate::fabric::{Counters, FabricKind, LinkRule, PacketRule};
use crate::fault::{
    Fault, HealOutcome, Injection, InjectionChooser, InjectionOutcome, Requirement, chooser,
};
use crate::field::FaultContext;

/// A fault that puts a rule on links. Besides its own options it has those of [`LinkSelector`].
pub trait LinkFault: Send + Sync {
    /// Options besides those of [`LinkSelector`]. They determine the rule.
    type Options: DeserializeOwned + Serialize + Default + Send + Sync + 'static;

    /// See [`Fault::name`].
    const NAME: &'static str;
    /// See [`Fault::about`].
    const ABOUT: &'static str;
    /// See [`Fault::colour`].
    const COLOUR: &'static str;
    /// Default of the option `direction`.
    const DIRECTION: Direction = Direction::Random;
    /// Whether it acts on single messages, not on bytes.
    const IS_FRAMED: bool = false;
    /// The fabrics that support it.
    const WORKS_ON: &'static [FabricKind] = &[FabricKind::Proxy];
    /// See [`Fault::cuts_links`].
    const CUTS_LINKS: bool = false;
    /// Whether nodes that it separates from most others cannot serve: see [`Fault::disables`].
    const ISOLATES: bool = false;

    /// Checks the options.
    ///
    /// # Errors
    /// The path and nature of the first wrong one.
    fn check(_options: &Self::Options) -> Result<(), OptionError> {
        Ok(())
    }

    /// Describes the fault without its nodes: `delay by 20ms..80ms`.
    fn what(options: &Self::Options) -> String;

    /// The rule for each link.
    fn rule(options: &Self::Options) -> LinkRule;

    /// How often the rule took effect, according to the link's counters.
    fn effect(did: &Counters) -> u64;
}

/// The links that a fault hits.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinkSelector {
    nodes: NodeSelector,
    direction: Option<Direction>,
    /// Directed links such as `[[n1, n2]]`, instead of those of `nodes`.
    links: Vec<(String, String)>,
    /// All links between two nodes or groups, instead of those of `nodes`.
    between: Option<(String, String)>,
    clients: bool,
}

const SELECTOR_FIELDS: [&str; 5] = ["nodes", "direction", "links", "between", "clients"];

impl LinkSelector {
    fn choose(
        &self,
        direction: Direction,
        field: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<(Vec<NodeId>, Vec<DirectedLink>), String> {
        let links: Vec<DirectedLink> = match &self.between {
            Some(ends) => {
                let direction = self.direction.or(Some(direction));
                partition::between(ends, direction, field, rng)?
                    .links
                    .into_iter()
                    .collect()
            }
            None if self.links.is_empty() => {
                let nodes = self.nodes.choose(field, &field.nodes, rng);
                let direction = self.direction.unwrap_or(direction).decide(rng);
                let links = links_of(&nodes, &field.nodes, self.clients, direction);
                return Ok((nodes, links));
            }
            None => {
                let link =
                    |(from, to): &(String, String)| (from.as_str().into(), to.as_str().into());
                self.links.iter().map(link).collect()
            }
        };
        let is_hit = |node: &&_| links.iter().any(|(a, b)| a == *node || b == *node);
        Ok((field.nodes.iter().filter(is_hit).cloned().collect(), links))
    }
}

/// A [`LinkFault`] as a [`Fault`].
#[derive(Debug)]
pub struct LinkFaultWrapper<F>(pub F);

impl<F: LinkFault> Fault for LinkFaultWrapper<F> {
    fn name(&self) -> &'static str {
        F::NAME
    }

    fn about(&self) -> &'static str {
        F::ABOUT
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

    fn disables(&self, injection: &Injection, field: &FaultContext) -> Vec<NodeId> {
        if F::ISOLATES {
            cut_off(&injection.links, &field.nodes)
        } else {
            Vec::new()
        }
    }

    fn configured(&self, options: &Json) -> Option<Result<InjectionChooser, OptionError>> {
        let read = split(options, &SELECTOR_FIELDS, F::check);
        chooser(read, |selected, field, rng| {
            choose::<F>(selected, field, rng)
        })
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        field: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            if !F::WORKS_ON.contains(&field.fabric.kind()) {
                let able: Vec<String> = F::WORKS_ON.iter().map(FabricKind::to_string).collect();
                let why = format!("it needs `fabric: {}`", able.join(" or "));
                return InjectionOutcome::Skipped(why);
            }
            if F::IS_FRAMED && !field.fabric.is_framed() {
                return InjectionOutcome::Skipped(Requirement::Messages.lack().into());
            }
            match injection.chosen() {
                Ok(own) => install(injection, field, F::rule(&own)),
                Err(why) => InjectionOutcome::Skipped(why),
            }
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        field: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move { heal_links(injection, field, F::effect) })
    }
}

fn choose<F: LinkFault>(
    (whom, own): &(LinkSelector, F::Options),
    field: &FaultContext,
    rng: &mut Pcg64Mcg,
) -> Result<Injection, String> {
    let (nodes, links) = whom.choose(F::DIRECTION, field, rng)?;
    if links.is_empty() {
        return Err(whom.nodes.no_eligible_node(field));
    }
    let plural = if links.len() == 1 { "" } else { "s" };
    Ok(Injection {
        fault: F::NAME.to_owned(),
        what: format!(
            "{} at {} ({} link{plural})",
            F::what(own),
            nodes.join(","),
            links.len()
        ),
        nodes,
        links,
        detail: json!(own),
    })
}

/// Checks that a probability is greater than 0 and at most 1.
///
/// # Errors
/// It is not; the error is at `path`.
pub fn check_probability(path: &str, probability: f64) -> Result<(), OptionError> {
    if probability > 0.0 && probability <= 1.0 {
        return Ok(());
    }
    let text = "must be greater than 0 and at most 1";
    Err(OptionError::new(path, text))
}

/// A directed link: bytes from the first to the second.
pub type DirectedLink = (NodeId, NodeId);

/// The name of the clients' end of links.
pub const CLIENTS: &str = "clients";

/// Which of a node's bytes a fault affects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    /// Bytes that it sends.
    Out,
    /// Bytes that it receives.
    In,
    /// All bytes.
    Both,
    /// One of the above, drawn.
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

/// The links between `aimed` and all other nodes, and the clients if asked; each once.
pub fn links_of(
    aimed: &[NodeId],
    nodes: &[NodeId],
    clients: bool,
    direction: Direction,
) -> Vec<DirectedLink> {
    let clients = clients.then(|| NodeId::from(CLIENTS));
    let mut links = Vec::new();
    for node in aimed {
        for other in nodes.iter().chain(&clients).filter(|other| *other != node) {
            if direction != Direction::In {
                links.push((node.clone(), other.clone()));
            }
            if direction != Direction::Out {
                links.push((other.clone(), node.clone()));
            }
        }
    }
    links.sort();
    links.dedup();
    links
}

/// The nodes outside the largest group whose nodes still reach each other both ways.
pub fn cut_off(cut: &[DirectedLink], nodes: &[NodeId]) -> Vec<NodeId> {
    let parted = |a: &NodeId, b: &NodeId| {
        let mut cut = cut.iter();
        cut.any(|(from, to)| (from == a && to == b) || (from == b && to == a))
    };
    let mut best: Vec<&NodeId> = Vec::new();
    for start in nodes {
        let (mut side, mut next) = (Vec::new(), vec![start]);
        while let Some(at) = next.pop() {
            if !side.contains(&at) {
                side.push(at);
                next.extend(nodes.iter().filter(|other| !parted(at, other)));
            }
        }
        if side.len() > best.len() {
            best = side;
        }
    }
    let is_out = |node: &&NodeId| !best.contains(node);
    nodes.iter().filter(is_out).cloned().collect()
}

/// Puts `rule` in force on every link of the injection.
pub fn install(injection: &Injection, field: &FaultContext, rule: LinkRule) -> InjectionOutcome {
    let links = &injection.links;
    let installed = links
        .iter()
        .filter(|(from, to)| field.fabric.impose(&injection.fault, from, to, rule))
        .count();
    if installed == 0 {
        return InjectionOutcome::Skipped(
            "the network between the nodes has none of these links".into(),
        );
    }
    InjectionOutcome::Installed(json!({ "links": installed }))
}

/// Clears the rule on every link. The fault took effect if `effect` of any is above zero.
pub fn heal_links(
    injection: &Injection,
    field: &FaultContext,
    effect: impl Fn(&Counters) -> u64,
) -> HealOutcome {
    let mut total = Counters::default();
    let mut links_bit = 0;
    for (from, to) in &injection.links {
        field.fabric.clear_of(&injection.fault, from, to);
        let did = field.fabric.since_imposed(&injection.fault, from, to);
        links_bit += u64::from(effect(&did) > 0);
        total += did;
    }
    let mut proof = json!({ "links_bit": links_bit, "total": total });
    if let Some(mean) = total.late_us.checked_div(total.late) {
        proof["mean_lateness_us"] = json!(mean);
    }
    HealOutcome {
        bit: links_bit > 0,
        proof,
    }
}

/// A fault of single packets, which only the switch has.
pub trait PacketFault: Send + Sync {
    /// Its name in suites.
    const NAME: &'static str;
    /// What it does, in one line.
    const ABOUT: &'static str;
    /// Its colour on reports.
    const COLOUR: &'static str;

    /// The rule that hits each packet with this probability.
    fn packets(probability: f64) -> PacketRule;

    /// How often the rule took effect, according to the link's counters.
    fn effect(did: &Counters) -> u64;
}

/// The options of a packet fault, besides those of [`LinkSelector`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PacketFaultOptions {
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

    fn effect(did: &Counters) -> u64 {
        T::effect(did)
    }
}

#[cfg(test)]
mod tests;
