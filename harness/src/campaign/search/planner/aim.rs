//! Draws the victims and the parameters of a fault.

use std::time::Duration;

use serde_json::{Value as Json, json};
use tribunal_nemesis::faults::aim::NodeSelector;
use tribunal_nemesis::faults::network::Direction;
use tribunal_nemesis::profile::{FaultParameter, FaultScope};
use tribunal_nemesis::schedule::{FaultPlan, FaultSetting, Victims};
use tribunal_results::history::fault_type::FaultType;

use super::kinds::FaultChoice;
use super::sampler::Sampler;
use super::space::duration;

/// In kilobytes per second.
const BANDWIDTH: (f64, f64) = (2.0, 50.0);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    /// The fault chooses.
    Any,
    Leader,
    Followers,
    Nodes(Vec<String>),
    /// The link from one node to another. Faults of nodes strike the first.
    Link(String, String),
    All,
}

/// The upper limits of a fault's parameters, in seconds.
#[derive(Clone, Copy)]
pub(super) struct Intensity {
    pub(super) latency: f64,
    pub(super) timeout: f64,
    /// A time near one of the system's timeouts, which replaces both.
    pub(super) exact: Option<Duration>,
}

impl FaultChoice {
    /// `None` if the fault cannot or must not strike `victim`.
    fn select(&self, victim: &Victim) -> Option<Victims> {
        // A role may be held outside of the entry's group.
        let has_roles = self.entry.victims() == Victims::Any && self.confinement.is_none();
        let scope = self.profile.scope;
        let nodes = match victim {
            _ if self.victims.is_empty() => return None,
            Victim::Leader if has_roles => return Victims::for_scope(scope, NodeSelector::Leader),
            Victim::Followers if has_roles => {
                return Victims::for_scope(scope, NodeSelector::Followers);
            }
            Victim::Nodes(nodes) if nodes.iter().all(|it| self.victims.contains(it)) => nodes,
            Victim::Link(from, _) if self.victims.contains(from) => std::slice::from_ref(from),
            Victim::All => &self.victims,
            _ => return None,
        };
        let first = nodes.first()?.clone();
        match (scope, victim, &self.confinement) {
            (_, Victim::Nodes(_) | Victim::All, Some(group)) if !self.profile.strikes_nodes() => {
                Some(Victims::Between(first, group.clone()))
            }
            (FaultScope::Links, Victim::Link(_, to), _) => Some(Victims::Link(first, to.clone())),
            (FaultScope::Cut, Victim::Link(_, to), _) => Some(Victims::Between(first, to.clone())),
            (FaultScope::Cut, Victim::All, _) => None,
            _ => Victims::for_scope(scope, NodeSelector::Given(nodes.to_vec())),
        }
    }

    /// The entry, aimed at `victim` if possible, with the parameters that the suite leaves open.
    pub(super) fn draw(
        &self,
        victim: &Victim,
        direction: Direction,
        intensity: Intensity,
        sampler: &mut Sampler,
    ) -> FaultPlan {
        let mut entry = self.entry.clone();
        let victims = self.select(victim).or_else(|| {
            let node = sampler.one_of(self.confinement.as_ref()?, &self.victims)?;
            self.select(&Victim::Nodes(vec![node.clone()]))
        });
        if let Some(victims) = &victims {
            entry = entry.aimed_at(victims);
        }
        let has_directions =
            !self.profile.strikes_nodes() && !matches!(victims, Some(Victims::Link(..)));
        let is_delay = entry.fault_type() == FaultType::Delay;
        if has_directions && is_delay && intensity.exact.is_some() {
            // A delay in one direction lengthens a round trip and a silence alike.
            let one_way = sampler.one_of("delayed direction", &[Direction::In, Direction::Out]);
            entry.set_default(FaultSetting::Direction(
                one_way.copied().unwrap_or(direction),
            ));
        } else if has_directions && victims.is_some() {
            entry.set_default(FaultSetting::Direction(direction));
        }
        for (name, parameter) in self.profile.parameters {
            // Another mode of a listed fault may be one that the system does not tolerate.
            if entry.is_from_auto() || !matches!(parameter, FaultParameter::OneOf(_)) {
                let topic = format!("{}.{name}", entry.fault);
                entry.fill_parameter(name, || {
                    draw_parameter(*parameter, &topic, intensity, sampler)
                });
            }
        }
        entry
    }
}

fn draw_parameter(
    parameter: FaultParameter,
    topic: &str,
    intensity: Intensity,
    sampler: &mut Sampler,
) -> Json {
    let range =
        |share: f64, end: f64| json!(format!("{}..{}", duration(share * end), duration(end)));
    let Intensity {
        latency,
        timeout,
        exact,
    } = intensity;
    let exact = exact.map(|time| time.as_secs_f64());
    match parameter {
        FaultParameter::Latency => json!(duration(exact.unwrap_or(latency))),
        FaultParameter::LatencyRange if exact.is_some() => range(1.0, exact.unwrap_or(latency)),
        // A wide range reorders the messages of different connections, and a narrow one makes a node lag.
        FaultParameter::LatencyRange => {
            range(if sampler.one_in(topic, 2) { 0.0 } else { 0.5 }, latency)
        }
        FaultParameter::TimeoutRange(limit) => match exact {
            Some(time) if time <= limit.as_secs_f64() => range(1.0, time),
            _ => range(0.5, timeout.min(limit.as_secs_f64())),
        },
        FaultParameter::Probability => json!(sampler.one_of(topic, &[0.1, 0.3, 0.5])),
        FaultParameter::Bandwidth => {
            json!(format!("{:.0}kB/s", sampler.log_uniform(topic, BANDWIDTH)))
        }
        FaultParameter::OneOf(values) => json!(sampler.one_of(topic, values)),
    }
}
