//! Which nodes hold the streams, and how operators change that while clients use them.
//!
//! A node joins when the streams get one more replica. It leaves when they get one less; if the servers
//! then keep this node and drop another one, JetStream's peer-remove takes it out, and the dropped one
//! replaces it. NATS chooses the nodes itself, so this works only for streams on all nodes, or on all
//! but one: then there is one choice.

use std::sync::Mutex;

use serde_json::{Value as Json, json};
use tribunal_results::{NodeId, Reason};

use super::connection::NatsConnection;
use super::stream;
use crate::node::MemberChange;
use crate::target::{Failure, locked};

/// The last change that was begun. It may take several requests.
#[derive(Debug, Default)]
pub(super) struct NatsMembership {
    begun: Mutex<Option<MemberChange>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct StreamPlacement {
    /// How many nodes should hold the stream.
    replicas: usize,
    /// The nodes that hold it, the leader first, and whether each has everything.
    nodes: Vec<(NodeId, bool)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum MembershipStep {
    /// Nothing to request, or the last change is still in progress.
    Wait,
    /// Sets the number of replicas.
    Scale(usize),
    YieldLead,
    Remove(NodeId),
}

impl NatsMembership {
    /// The nodes that hold the streams: while a node joins, those that hold every stream, otherwise
    /// those that hold any. `None` if there is no stream, or one without a leader.
    pub(super) async fn ask(&self, connection: &mut NatsConnection) -> Option<Vec<NodeId>> {
        let joins = matches!(*locked(&self.begun), Some(MemberChange::Add(_)));
        let mut members: Option<Vec<NodeId>> = None;
        for name in names(connection).await.ok()? {
            let (_, placed) = info(connection, &name).await.ok()?;
            let nodes = placed.nodes.into_iter().map(|(node, _)| node);
            members = Some(match members {
                None => nodes.collect(),
                Some(known) if joins => nodes.filter(|node| known.contains(node)).collect(),
                Some(known) => known.into_iter().chain(nodes).collect(),
            });
        }
        let mut members = members?;
        members.sort();
        members.dedup();
        Some(members)
    }

    /// Takes the next step of a change, in a cluster of `size` nodes.
    pub(super) async fn change(
        &self,
        connection: &mut NatsConnection,
        size: usize,
        change: &MemberChange,
    ) -> Result<(), Reason> {
        let begun = locked(&self.begun).clone();
        for name in names(connection).await.map_err(Failure::reason)? {
            let (mut config, placed) = info(connection, &name).await.map_err(Failure::reason)?;
            let (request, payload) = match step(&placed, size, change, begun.as_ref())? {
                MembershipStep::Wait => continue,
                MembershipStep::Scale(replicas) => {
                    config["num_replicas"] = json!(replicas);
                    *locked(&self.begun) = Some(change.clone());
                    ("UPDATE", config)
                }
                MembershipStep::YieldLead => ("LEADER.STEPDOWN", json!({})),
                MembershipStep::Remove(node) => ("PEER.REMOVE", json!({ "peer": node })),
            };
            let subject = format!("$JS.API.STREAM.{request}.{name}");
            let answer = stream::request(connection, &subject, &payload.to_string()).await;
            answer.map_err(Failure::reason)?;
        }
        Ok(())
    }
}

/// The next request for a stream among `size` nodes, after the last change.
fn step(
    placed: &StreamPlacement,
    size: usize,
    change: &MemberChange,
    begun: Option<&MemberChange>,
) -> Result<MembershipStep, Reason> {
    if placed.nodes.len() != placed.replicas {
        return Ok(MembershipStep::Wait);
    }
    let holds = |node: &NodeId| placed.nodes.iter().any(|(member, _)| member == node);
    if placed.replicas + 1 == size
        && let Some(MemberChange::Remove(leaving)) = begun
        && holds(leaving)
    {
        // The servers dropped another node, which is now missing.
        let is_current = |(member, current): &(NodeId, bool)| *current || member == leaving;
        let leads = placed.nodes.first().is_some_and(|(it, _)| it == leaving);
        return Ok(match placed.nodes.iter().all(is_current) {
            // Of two nodes, the remaining one leads only after giving up the other.
            true if leads && placed.replicas == 2 => MembershipStep::YieldLead,
            true => MembershipStep::Remove(leaving.clone()),
            false => MembershipStep::Wait,
        });
    }
    match change {
        MemberChange::Add(node) if holds(node) => Ok(MembershipStep::Wait),
        MemberChange::Remove(node) if !holds(node) => Ok(MembershipStep::Wait),
        MemberChange::Add(_) if placed.replicas + 1 == size => Ok(MembershipStep::Scale(size)),
        MemberChange::Remove(_) if placed.replicas == size => Ok(MembershipStep::Scale(size - 1)),
        _ => {
            let text = format!(
                "NATS chooses which of {size} nodes hold a stream with {} replicas: a node can join if \
                 it is the only one that does not hold it, and leave if all nodes hold it",
                placed.replicas
            );
            Err(Reason::new("not-supported", text))
        }
    }
}

async fn names(connection: &mut NatsConnection) -> Result<Vec<String>, Failure> {
    let said = stream::request(connection, "$JS.API.STREAM.NAMES", "").await?;
    let names = said.get("streams").and_then(Json::as_array);
    let names = names.into_iter().flatten().filter_map(Json::as_str);
    Ok(names.map(str::to_owned).collect())
}

async fn info(
    connection: &mut NatsConnection,
    name: &str,
) -> Result<(Json, StreamPlacement), Failure> {
    let mut said = stream::info(connection, name).await?;
    let placed = StreamPlacement::of(&said).ok_or_else(|| Failure::bad_answer(&said))?;
    Ok((said["config"].take(), placed))
}

impl StreamPlacement {
    /// From the answer of the stream's leader.
    fn of(said: &Json) -> Option<Self> {
        let cluster = said.get("cluster")?;
        let leader = cluster.get("leader")?.as_str();
        let leader = leader.filter(|it| !it.is_empty())?;
        let others = cluster.get("replicas").and_then(Json::as_array);
        let others = others.into_iter().flatten().filter_map(|other| {
            let is_current = other.get("current") == Some(&Json::Bool(true));
            Some((other.get("name")?.as_str()?.into(), is_current))
        });
        let replicas = said.get("config")?.get("num_replicas")?.as_u64()?;
        Some(Self {
            replicas: usize::try_from(replicas).ok()?,
            nodes: std::iter::once((leader.into(), true))
                .chain(others)
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(replicas: usize, nodes: &[(&str, bool)]) -> StreamPlacement {
        let nodes = nodes
            .iter()
            .map(|(node, current)| ((*node).into(), *current));
        StreamPlacement {
            replicas,
            nodes: nodes.collect(),
        }
    }

    #[test]
    fn the_leader_of_a_stream_says_where_it_is() {
        let said = json!({ "config": { "num_replicas": 3 }, "cluster": { "leader": "n2",
            "replicas": [{ "name": "n1", "current": true }, { "name": "n3", "current": false }] } });
        let expected = placed(3, &[("n2", true), ("n1", true), ("n3", false)]);
        assert_eq!(StreamPlacement::of(&said), Some(expected));
        let unled = json!({ "config": { "num_replicas": 3 }, "cluster": { "name": "c" } });
        assert_eq!(StreamPlacement::of(&unled), None);
    }

    #[test]
    fn a_node_leaves_by_a_smaller_stream_and_is_removed_if_another_one_was_dropped() {
        let leave = MemberChange::Remove("n2".into());
        let next =
            |placed: &StreamPlacement, change| step(placed, 3, change, Some(&leave)).unwrap();
        let all = placed(3, &[("n1", true), ("n2", true), ("n3", true)]);
        assert_eq!(step(&all, 3, &leave, None), Ok(MembershipStep::Scale(2)));
        let shrinking = StreamPlacement { replicas: 2, ..all };
        assert_eq!(next(&shrinking, &leave), MembershipStep::Wait);
        let left = placed(2, &[("n1", true), ("n3", true)]);
        assert_eq!(next(&left, &leave), MembershipStep::Wait, "it is gone");
        // The pending removal is completed first.
        let back = MemberChange::Add("n3".into());
        let kept = placed(2, &[("n1", true), ("n2", true)]);
        assert_eq!(next(&kept, &back), MembershipStep::Remove("n2".into()));
        let leads = placed(2, &[("n2", true), ("n1", true)]);
        assert_eq!(next(&leads, &back), MembershipStep::YieldLead);
        let behind = placed(2, &[("n2", true), ("n1", false)]);
        assert_eq!(
            next(&behind, &back),
            MembershipStep::Wait,
            "only n2 has everything"
        );
    }

    #[test]
    fn a_node_joins_if_it_is_the_only_one_without_a_replica() {
        let join = MemberChange::Add("n3".into());
        let two = placed(2, &[("n1", true), ("n2", true)]);
        assert_eq!(step(&two, 3, &join, None), Ok(MembershipStep::Scale(3)));
        let left = MemberChange::Remove("n3".into());
        assert_eq!(
            step(&two, 3, &join, Some(&left)),
            Ok(MembershipStep::Scale(3))
        );
        let grown = StreamPlacement {
            replicas: 3,
            ..two.clone()
        };
        assert_eq!(
            step(&grown, 3, &join, Some(&join)),
            Ok(MembershipStep::Wait)
        );
        // NATS might choose another node.
        assert!(step(&two, 4, &join, None).is_err());
        let leave = MemberChange::Remove("n2".into());
        assert!(step(&two, 3, &leave, None).is_err());
    }
}
