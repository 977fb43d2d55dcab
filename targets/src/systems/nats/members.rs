//! Which nodes hold the streams, and how to change that while clients use them.
//!
//! A node is added by increasing the replica count of each stream, and removed by decreasing it.
//! NATS itself chooses which replica to drop. If it drops the wrong node, JetStream's peer-remove
//! request removes the intended node, and the wrongly dropped node takes its place. This only works
//! if each stream is on all nodes or on all but one, because NATS then has only one node to choose
//! as a new replica.

use std::sync::Mutex;

use serde_json::{Value as Json, json};
use tribunal_results::{NodeId, Reason};

use super::connection::NatsConnection;
use super::stream;
use crate::node::MemberChange;
use crate::target::{Failure, lock_mutex};

/// Tracks the last membership change that was started, which may take several requests.
#[derive(Debug, Default)]
pub(super) struct NatsMembership {
    last_change: Mutex<Option<MemberChange>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct StreamPlacement {
    /// How many nodes should hold the stream.
    replicas: usize,
    /// The nodes that hold it, the leader first, and whether each is up to date.
    nodes: Vec<(NodeId, bool)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum MembershipStep {
    /// Nothing to request, or the last change is still in progress.
    Wait,
    /// Sets the number of replicas.
    Scale(usize),
    StepDown,
    Remove(NodeId),
}

impl NatsMembership {
    /// Returns the nodes that hold any stream. While a node is joining, returns only those that
    /// hold every stream. `None` if there is no stream, or if one has no leader.
    pub(super) async fn query_members(
        &self,
        connection: &mut NatsConnection,
    ) -> Option<Vec<NodeId>> {
        let joins = matches!(*lock_mutex(&self.last_change), Some(MemberChange::Add(_)));
        let mut members: Option<Vec<NodeId>> = None;
        for name in query_stream_names(connection).await.ok()? {
            let (_, placement) = query_placement(connection, &name).await.ok()?;
            let nodes = placement.nodes.into_iter().map(|(node, _)| node);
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

    /// Sends the next request of a membership change for each stream, in a cluster of `node_count`
    /// nodes.
    pub(super) async fn advance_change(
        &self,
        connection: &mut NatsConnection,
        node_count: usize,
        change: &MemberChange,
    ) -> Result<(), Reason> {
        let last_change = lock_mutex(&self.last_change).clone();
        for name in query_stream_names(connection)
            .await
            .map_err(Failure::reason)?
        {
            let (mut config, placement) = query_placement(connection, &name)
                .await
                .map_err(Failure::reason)?;
            let (request, payload) =
                match next_membership_step(&placement, node_count, change, last_change.as_ref())? {
                    MembershipStep::Wait => continue,
                    MembershipStep::Scale(replicas) => {
                        config["num_replicas"] = json!(replicas);
                        *lock_mutex(&self.last_change) = Some(change.clone());
                        ("UPDATE", config)
                    }
                    MembershipStep::StepDown => ("LEADER.STEPDOWN", json!({})),
                    MembershipStep::Remove(node) => ("PEER.REMOVE", json!({ "peer": node })),
                };
            let subject = format!("$JS.API.STREAM.{request}.{name}");
            let answer = stream::api_request(connection, &subject, &payload.to_string()).await;
            answer.map_err(Failure::reason)?;
        }
        Ok(())
    }
}

/// Decides the next request for a stream in a cluster of `size` nodes.
fn next_membership_step(
    placement: &StreamPlacement,
    size: usize,
    change: &MemberChange,
    last_change: Option<&MemberChange>,
) -> Result<MembershipStep, Reason> {
    // The previous change of the replica count has not finished yet.
    if placement.nodes.len() != placement.replicas {
        return Ok(MembershipStep::Wait);
    }
    let holds = |node: &NodeId| placement.nodes.iter().any(|(member, _)| member == node);
    if placement.replicas + 1 == size
        && let Some(MemberChange::Remove(leaving)) = last_change
        && holds(leaving)
    {
        // When the replica count was decreased, NATS dropped a node other than `leaving`. Remove
        // `leaving` explicitly, but only once all other replicas are up to date, so that no data is
        // lost.
        let is_current = |(member, current): &(NodeId, bool)| *current || member == leaving;
        let leads = placement.nodes.first().is_some_and(|(it, _)| it == leaving);
        return Ok(match placement.nodes.iter().all(is_current) {
            // With two replicas, the remaining node would become the leader only after timing out
            // on the removed leader, so make the leader step down first.
            true if leads && placement.replicas == 2 => MembershipStep::StepDown,
            true => MembershipStep::Remove(leaving.clone()),
            false => MembershipStep::Wait,
        });
    }
    // Repeating a request is harmless: a change that has already taken effect needs no step.
    match change {
        MemberChange::Add(node) if holds(node) => Ok(MembershipStep::Wait),
        MemberChange::Remove(node) if !holds(node) => Ok(MembershipStep::Wait),
        MemberChange::Add(_) if placement.replicas + 1 == size => Ok(MembershipStep::Scale(size)),
        MemberChange::Remove(_) if placement.replicas == size => {
            Ok(MembershipStep::Scale(size - 1))
        }
        _ => {
            let text = format!(
                "cannot change the members of {size} nodes with {} replicas, since NATS places replicas itself: \
                 a node can join only if all others hold the stream, and leave only if all \
                 nodes hold the stream",
                placement.replicas
            );
            Err(Reason::new("not-supported", text))
        }
    }
}

async fn query_stream_names(connection: &mut NatsConnection) -> Result<Vec<String>, Failure> {
    let response = stream::api_request(connection, "$JS.API.STREAM.NAMES", "").await?;
    let names = response.get("streams").and_then(Json::as_array);
    let names = names.into_iter().flatten().filter_map(Json::as_str);
    Ok(names.map(str::to_owned).collect())
}

async fn query_placement(
    connection: &mut NatsConnection,
    name: &str,
) -> Result<(Json, StreamPlacement), Failure> {
    let mut response = stream::query_stream_info(connection, name).await?;
    let placement =
        StreamPlacement::parse(&response).ok_or_else(|| Failure::bad_answer(&response))?;
    Ok((response["config"].take(), placement))
}

impl StreamPlacement {
    /// Parses the stream info that the stream's leader returns.
    fn parse(response: &Json) -> Option<Self> {
        let cluster = response.get("cluster")?;
        let leader = cluster.get("leader")?.as_str();
        let leader = leader.filter(|it| !it.is_empty())?;
        let others = cluster.get("replicas").and_then(Json::as_array);
        let others = others.into_iter().flatten().filter_map(|other| {
            let is_current = other.get("current") == Some(&Json::Bool(true));
            Some((other.get("name")?.as_str()?.into(), is_current))
        });
        let replicas = response.get("config")?.get("num_replicas")?.as_u64()?;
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

    fn place(replicas: usize, nodes: &[(&str, bool)]) -> StreamPlacement {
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
        let response = json!({ "config": { "num_replicas": 3 }, "cluster": { "leader": "n2",
            "replicas": [{ "name": "n1", "current": true }, { "name": "n3", "current": false }] } });
        let expected = place(3, &[("n2", true), ("n1", true), ("n3", false)]);
        assert_eq!(StreamPlacement::parse(&response), Some(expected));
        let leaderless = json!({ "config": { "num_replicas": 3 }, "cluster": { "name": "c" } });
        assert_eq!(StreamPlacement::parse(&leaderless), None);
    }

    #[test]
    fn a_node_leaves_by_a_smaller_stream_and_is_removed_if_another_one_was_dropped() {
        let leave = MemberChange::Remove("n2".into());
        let next = |placement: &StreamPlacement, change| {
            next_membership_step(placement, 3, change, Some(&leave)).unwrap()
        };
        let all = place(3, &[("n1", true), ("n2", true), ("n3", true)]);
        assert_eq!(
            next_membership_step(&all, 3, &leave, None),
            Ok(MembershipStep::Scale(2))
        );
        let shrinking = StreamPlacement { replicas: 2, ..all };
        assert_eq!(next(&shrinking, &leave), MembershipStep::Wait);
        let left = place(2, &[("n1", true), ("n3", true)]);
        assert_eq!(next(&left, &leave), MembershipStep::Wait, "it is gone");
        // The pending removal is completed first.
        let back = MemberChange::Add("n3".into());
        let kept = place(2, &[("n1", true), ("n2", true)]);
        assert_eq!(next(&kept, &back), MembershipStep::Remove("n2".into()));
        let leads = place(2, &[("n2", true), ("n1", true)]);
        assert_eq!(next(&leads, &back), MembershipStep::StepDown);
        let behind = place(2, &[("n2", true), ("n1", false)]);
        assert_eq!(
            next(&behind, &back),
            MembershipStep::Wait,
            "only n2 has everything"
        );
    }

    #[test]
    fn a_node_joins_if_it_is_the_only_one_without_a_replica() {
        let join = MemberChange::Add("n3".into());
        let two = place(2, &[("n1", true), ("n2", true)]);
        assert_eq!(
            next_membership_step(&two, 3, &join, None),
            Ok(MembershipStep::Scale(3))
        );
        let left = MemberChange::Remove("n3".into());
        assert_eq!(
            next_membership_step(&two, 3, &join, Some(&left)),
            Ok(MembershipStep::Scale(3))
        );
        let grown = StreamPlacement {
            replicas: 3,
            ..two.clone()
        };
        assert_eq!(
            next_membership_step(&grown, 3, &join, Some(&join)),
            Ok(MembershipStep::Wait)
        );
        // NATS might choose another node.
        assert!(next_membership_step(&two, 4, &join, None).is_err());
        let leave = MemberChange::Remove("n2".into());
        assert!(next_membership_step(&two, 3, &leave, None).is_err());
    }
}
