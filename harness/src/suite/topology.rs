//! The links between nodes, with their latency and bandwidth.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_nemesis::fabric::{Bandwidth, DelayDistribution, DelayRule, LinkRule};
use tribunal_results::NodeId;
use tribunal_results::options::{ByteRate, HumanDuration};
use tribunal_targets::TopologyShape;

/// The network between nodes while no fault is active.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Topology {
    /// Which nodes are linked. Connections between other nodes are refused.
    #[serde(rename = "type", default)]
    pub shape: TopologyShape,
    /// The one-way latency of each link.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schemars(!skip_serializing_if)]
    pub latency: HumanDuration,
    /// The maximum random delay that is added to the latency. A new delay is drawn for each chunk
    /// of data that the link forwards.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schemars(!skip_serializing_if)]
    pub jitter: HumanDuration,
    /// The distribution of the jitter.
    #[serde(default, skip_serializing_if = "is_uniform")]
    #[schemars(!skip_serializing_if)]
    pub distribution: DelayDistribution,
    /// The one-way bandwidth of each link; unlimited by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<ByteRate>,
    /// Links with another latency or bandwidth.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<LinkLatency>,
}

/// A directed link with its own latency or bandwidth.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LinkLatency {
    /// The sending node.
    pub from: NodeId,
    /// The receiving node.
    pub to: NodeId,
    /// The one-way latency; by default that of the topology.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency: Option<HumanDuration>,
    /// The bandwidth; by default that of the topology.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<ByteRate>,
}

fn is_uniform(distribution: &DelayDistribution) -> bool {
    *distribution == DelayDistribution::Uniform
}

fn is_zero(time: &HumanDuration) -> bool {
    time.0.is_zero()
}

impl Topology {
    /// Returns the rule (latency, bandwidth, or blocked) of each directed link while no fault is
    /// active. Services are linked to nodes, but not to each other.
    pub fn rules(
        &self,
        nodes: &[NodeId],
        services: &[&str],
    ) -> BTreeMap<(NodeId, NodeId), LinkRule> {
        // Links with the default rule are left out.
        let mut rules = BTreeMap::new();
        let served = services.iter().map(|name| NodeId::from(*name));
        for service in served {
            for node in nodes {
                for (from, to) in [(node, &service), (&service, node)] {
                    let rule = self.link_rule(from, to);
                    if rule != LinkRule::default() {
                        rules.insert((from.clone(), to.clone()), rule);
                    }
                }
            }
        }
        for (i, from) in nodes.iter().enumerate() {
            for (j, to) in nodes.iter().enumerate().filter(|(j, _)| *j != i) {
                let rule = match self.shape.links(i, j, nodes.len()) {
                    true => self.link_rule(from, to),
                    false => LinkRule::refuse(),
                };
                if rule != LinkRule::default() {
                    rules.insert((from.clone(), to.clone()), rule);
                }
            }
        }
        rules
    }

    fn link_rule(&self, from: &NodeId, to: &NodeId) -> LinkRule {
        // If several entries match, the last one counts.
        let entries = || self.links.iter().rev();
        let entries = || entries().filter(|link| link.from == *from && link.to == *to);
        let latency = entries().find_map(|link| link.latency);
        let bandwidth = entries().find_map(|link| link.bandwidth);
        let delay = DelayRule {
            base: latency.unwrap_or(self.latency).0,
            jitter: self.jitter.0,
            distribution: self.distribution,
            ..DelayRule::default()
        };
        let bandwidth = bandwidth.or(self.bandwidth).map(|rate| Bandwidth {
            rate: rate.0,
            burst: 0,
        });
        LinkRule {
            delay,
            bandwidth,
            ..LinkRule::default()
        }
    }

    /// Checks the topology for these nodes, and for a target that needs certain links.
    ///
    /// # Errors
    /// Returns a sentence that describes the problem.
    pub fn check(&self, nodes: &[NodeId], needed: TopologyShape) -> Result<(), String> {
        for link in &self.links {
            let known = |node: &NodeId| nodes.contains(node);
            if !known(&link.from) || !known(&link.to) || link.from == link.to {
                return Err(format!(
                    "there is no link from {} to {}; nodes are called n1 to n{}",
                    link.from,
                    link.to,
                    nodes.len()
                ));
            }
        }
        let links = self.links.iter().map(|link| link.bandwidth);
        if links
            .chain([self.bandwidth])
            .any(|rate| rate == Some(ByteRate(0)))
        {
            return Err("`bandwidth` must be greater than zero; leave it out for no limit".into());
        }
        let count = nodes.len();
        let pairs = (0..count).flat_map(|i| (0..count).map(move |j| (i, j)));
        let missing = |(i, j): &(usize, usize)| {
            i != j && needed.links(*i, *j, count) && !self.shape.links(*i, *j, count)
        };
        match pairs.into_iter().find(missing) {
            None => Ok(()),
            Some((i, j)) => Err(format!(
                "the target needs a {needed}, but a {} of {count} nodes has no link from n{} to n{}",
                self.shape,
                i + 1,
                j + 1
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn nodes() -> Vec<NodeId> {
        ["n1", "n2", "n3", "n4"].map(NodeId::from).to_vec()
    }

    fn rule(topology: &Topology, from: &str, to: &str) -> Option<LinkRule> {
        let rules = topology.rules(&nodes(), &[]);
        rules.get(&(from.into(), to.into())).copied()
    }

    #[test]
    fn a_mesh_without_latency_changes_nothing() {
        assert!(Topology::default().rules(&nodes(), &[]).is_empty());
    }

    #[test]
    fn links_that_a_shape_lacks_refuse_and_the_others_are_late() {
        let topology = Topology {
            shape: TopologyShape::Ring,
            latency: HumanDuration::millis(2),
            jitter: HumanDuration::millis(1),
            distribution: DelayDistribution::default(),
            bandwidth: None,
            links: vec![LinkLatency {
                from: "n4".into(),
                to: "n1".into(),
                latency: Some(HumanDuration::millis(20)),
                bandwidth: None,
            }],
        };
        let late = |ms| LinkRule::delay(Duration::from_millis(ms), Duration::from_millis(1));
        assert_eq!(rule(&topology, "n1", "n2"), Some(late(2)));
        assert_eq!(rule(&topology, "n1", "n4"), Some(late(2)));
        assert_eq!(rule(&topology, "n4", "n1"), Some(late(20)));
        assert_eq!(rule(&topology, "n1", "n3"), Some(LinkRule::refuse()));
    }

    #[test]
    fn a_link_may_carry_less_than_the_others() {
        let narrow = |to: &str, rate| LinkLatency {
            from: "n1".into(),
            to: to.into(),
            latency: None,
            bandwidth: Some(ByteRate(rate)),
        };
        let mut topology = Topology {
            latency: HumanDuration::millis(2),
            bandwidth: Some(ByteRate(1_000_000)),
            links: vec![narrow("n2", 500), narrow("n2", 1000)],
            ..Topology::default()
        };
        let rate = |to| {
            let rule = rule(&topology, "n1", to).unwrap();
            assert_eq!(rule.delay.base, Duration::from_millis(2));
            rule.bandwidth.map(|bandwidth| bandwidth.rate)
        };
        assert_eq!((rate("n2"), rate("n3")), (Some(1000), Some(1_000_000)));
        topology.links.push(narrow("n3", 0));
        let error = topology.check(&nodes(), TopologyShape::Mesh).unwrap_err();
        assert!(error.contains("greater than zero"), "{error}");
    }

    #[test]
    fn a_target_is_refused_links_that_it_needs() {
        let ring = Topology {
            shape: TopologyShape::Ring,
            ..Topology::default()
        };
        assert!(ring.check(&nodes(), TopologyShape::Ring).is_ok());
        let error = ring.check(&nodes(), TopologyShape::Star).unwrap_err();
        assert!(error.contains("no link from n1 to n3"), "{error}");
        let mut strange = Topology::default();
        strange.links.push(LinkLatency {
            from: "n1".into(),
            to: "n9".into(),
            latency: None,
            bandwidth: None,
        });
        let error = strange.check(&nodes(), TopologyShape::Mesh).unwrap_err();
        assert!(error.contains("n1 to n9"), "{error}");
    }
}
