//! Registers that a log of commands makes, the same on every node that applies it.
//!
//! | module | contents |
//! |---|---|
//! | `command` | commands, their queue, the batches that fill slots of the log, and requests of a node's own clients |
//! | `state` | registers, sessions and members: the result of the chosen commands; snapshots |

pub(crate) mod command;
pub(crate) mod state;

use std::any::Any;

use const_fnv1a_hash::fnv1a_hash_64;
use serde::de::DeserializeOwned;
use tribunal_results::NodeId;
use tribunal_results::options::OptionError;

use crate::node::wire::{Message, MessageBody};
use crate::node::{BodyHandler, MemberChange, Nanos, NodeSpec, Outbox};
use crate::target::SplitMix64;

pub(crate) fn change_members(change: &MemberChange) -> MessageBody {
    match change {
        MemberChange::Add(node) => MessageBody::new("add_node").with("node", &**node),
        MemberChange::Remove(node) => MessageBody::new("remove_node").with("node", &**node),
    }
}

/// The initial members: those of the option `members`, or all nodes.
pub(crate) fn members_of(
    given: Option<&Vec<NodeId>>,
    spec: &NodeSpec,
) -> Result<Vec<NodeId>, OptionError> {
    let members = given.unwrap_or(&spec.nodes);
    match members.iter().find(|id| !spec.nodes.contains(*id)) {
        Some(stranger) => {
            let message = format!("{stranger} is none of the nodes");
            Err(OptionError::new("members", message))
        }
        None => Ok(members.clone()),
    }
}

/// Passes a message to a node: a peer's, or a client's, which is told of an error.
pub(crate) fn receive<N, M: DeserializeOwned + Any + Clone>(
    node: &mut N,
    message: Message,
    is_peer: bool,
    now: Nanos,
    out: &mut Outbox,
    hear: fn(&mut N, &NodeId, M, Nanos, &mut Outbox),
    ask: BodyHandler<N>,
) {
    let Message { src, body, .. } = message;
    if is_peer {
        // Malformed messages of peers get no answer: they could go back and forth.
        if let Some(said) = body.hear() {
            hear(node, &src, said, now, out);
        }
    } else if body.kind() != "error"
        && let Err(error) = ask(node, &src, &body, now, out)
    {
        out.send(&src, error.body().in_reply(body.msg_id()));
    }
}

/// A pseudo-random number below `bound`, which depends only on the node and the counter (FNV-1a of
/// Fowler, Noll and Vo, mixed as in SplitMix64).
pub(crate) fn pseudo_random(node: &NodeId, counter: u64, bound: u64) -> u64 {
    let hash = fnv1a_hash_64(&[node.as_bytes(), &counter.to_le_bytes()].concat(), None);
    SplitMix64::mix(hash) % bound.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scattered_numbers_differ_and_stay_below_their_bound() {
        let mut seen = std::collections::BTreeSet::new();
        for node in ["n1", "n2", "n3"] {
            for counter in 0..100 {
                let number = pseudo_random(&node.into(), counter, 1_000_000);
                assert!(number < 1_000_000);
                seen.insert(number);
            }
        }
        assert!(seen.len() > 290, "{}", seen.len());
        assert_eq!(pseudo_random(&"n1".into(), 0, 0), 0);
    }
}
