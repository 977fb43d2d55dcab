//! Decides whether a message is dropped, duplicated, held back or corrupted.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};
use rand_pcg::Pcg64Mcg;
use serde_json::Value as Json;
use tribunal_results::NodeId;
use tribunal_targets::node::stamp::FIELD as CLOCKS;
use tribunal_targets::node::wire::Message;

use super::rule::{CorruptionKind, MessageRule};
use crate::rng::stream;

/// The seed and node list for corrupting messages. All links share them, so that a broadcast is
/// corrupted in the same field for every receiver.
#[derive(Debug, Default)]
pub(crate) struct CorruptionContext {
    pub(crate) seed: AtomicU64,
    pub(crate) nodes: Vec<NodeId>,
}

/// The faults drawn for one message. By default it arrives unchanged.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct MessageFaults {
    pub(crate) is_dropped: bool,
    /// The delay of a duplicate, if one is sent.
    pub(crate) again: Option<Duration>,
    /// How long the message is held back while others overtake it.
    pub(crate) held: Option<Duration>,
    /// The corrupted line with its newline, and the kind of corruption.
    pub(crate) corruption: Option<(Vec<u8>, CorruptionKind)>,
}

/// Returns `true` with the given probability, which is clamped to the range 0 to 1.
pub(crate) fn sample_bool(rng: &mut Pcg64Mcg, probability: f64) -> bool {
    rng.random_bool(probability.clamp(0.0, 1.0))
}

/// Draws the faults for one message to `to`. `line` includes its newline.
pub(crate) fn draw_message_faults(
    rule: &MessageRule,
    line: &[u8],
    to: &NodeId,
    context: &CorruptionContext,
    rng: &mut Pcg64Mcg,
) -> MessageFaults {
    if sample_bool(rng, rule.omission) {
        return MessageFaults {
            is_dropped: true,
            ..MessageFaults::default()
        };
    }
    let mut draw_delay = |probability: f64| {
        // Sample the delay even if the fault does not occur, so that the random stream advances by
        // the same amount in both cases.
        let hit = sample_bool(rng, probability);
        let time = rule.held_max.mul_f64(rng.random::<f64>());
        hit.then_some(time)
    };
    let (again, held) = (draw_delay(rule.duplication), draw_delay(rule.reordering));
    let corruption = (rule.corruption > 0.0)
        .then(|| draw_corruption(rule, line, to, context, rng))
        .flatten();
    MessageFaults {
        is_dropped: false,
        again,
        held,
        corruption,
    }
}

/// Draws whether and how to corrupt a message. Returns `None` if it stays unchanged.
fn draw_corruption(
    rule: &MessageRule,
    line: &[u8],
    to: &NodeId,
    context: &CorruptionContext,
    rng: &mut Pcg64Mcg,
) -> Option<(Vec<u8>, CorruptionKind)> {
    let message = Message::decode(line).ok()?;
    let CorruptionContext { seed, nodes } = context;
    // Seed the RNG with the message's content, so that all links make the same random choices for
    // the copies of one broadcast.
    let mut content_rng = stream(
        seed.load(Ordering::Relaxed),
        &[&message.src, &broadcast_content(&message)],
    );
    let mut kinds = Vec::new();
    if sample_bool(rng, rule.corruption) {
        kinds.extend(rule.lies.flip.then_some(CorruptionKind::Flip));
        kinds.extend(rule.lies.forge.then_some(CorruptionKind::Forge));
    }
    // Equivocation takes precedence over the other kinds of corruption, because it must affect
    // every copy of a broadcast.
    if rule.lies.equivocate && sample_bool(&mut content_rng, rule.corruption) {
        kinds = vec![CorruptionKind::Equivocate];
    }
    let kind = *kinds.choose(rng)?;
    let changed = match kind {
        CorruptionKind::Flip => corrupt_random_field(message, nodes, rng.random(), rng)?,
        CorruptionKind::Forge => forge_sender(message, nodes, rng)?,
        CorruptionKind::Equivocate => {
            // `content_rng` picks the same field for all receivers. The receiver's index picks the
            // new value, so that receivers get different values.
            let receiver_index = nodes.iter().position(|node| node == to)?;
            corrupt_random_field(message, nodes, receiver_index as u64, &mut content_rng)?
        }
    };
    let bytes = changed.encode().ok()?;
    // Changing a field can by chance reproduce the original value. That does not count as a
    // corruption.
    (bytes != line).then_some((bytes, kind))
}

/// The content of a message, without the fields that differ between receivers.
fn broadcast_content(message: &Message) -> String {
    let mut body = message.body.clone();
    body.remove(CLOCKS);
    body.remove("msg_id");
    Json::from(body).to_string()
}

fn forge_sender(mut message: Message, nodes: &[NodeId], rng: &mut Pcg64Mcg) -> Option<Message> {
    let others: Vec<&NodeId> = nodes
        .iter()
        .filter(|node| **node != message.src && **node != message.dest)
        .collect();
    message.src = NodeId::clone(others.choose(rng)?);
    Some(message)
}

/// Changes a random field of the body. `variant` selects the new value.
fn corrupt_random_field(
    mut message: Message,
    nodes: &[NodeId],
    variant: u64,
    rng: &mut dyn Rng,
) -> Option<Message> {
    // Exclude the logical clocks that the harness adds to messages: the clock checkers need them
    // intact.
    let clocks = message.body.remove(CLOCKS);
    let mut body = Json::from(message.body);
    let mut fields = Vec::new();
    collect_scalar_fields(&mut body, None, &mut fields);
    let index = rng.next_u64() as usize % fields.len().max(1);
    corrupt_value(fields.into_iter().nth(index)?, nodes, variant);
    message.body = serde_json::from_value(body).ok()?;
    if let Some(clocks) = clocks {
        message.body = message.body.with(CLOCKS, clocks);
    }
    Some(message)
}

/// Collects every number, boolean and string in `json`. Skips `type`, `msg_id` and `in_reply_to`.
fn collect_scalar_fields<'a>(
    json: &'a mut Json,
    name: Option<&str>,
    leaves: &mut Vec<&'a mut Json>,
) {
    const ENVELOPE: [&str; 3] = ["type", "msg_id", "in_reply_to"];
    match json {
        _ if name.is_some_and(|name| ENVELOPE.contains(&name)) => {}
        Json::Object(fields) => {
            for (name, field) in fields {
                collect_scalar_fields(field, Some(name), leaves);
            }
        }
        Json::Array(items) => items
            .iter_mut()
            .for_each(|item| collect_scalar_fields(item, None, leaves)),
        Json::Number(_) | Json::Bool(_) | Json::String(_) => leaves.push(json),
        Json::Null => {}
    }
}

/// Replaces a value by another of the same type. A number changes slightly, a node name becomes
/// another node's name, and other text gets a suffix. A boolean may stay unchanged.
fn corrupt_value(field: &mut Json, nodes: &[NodeId], variant: u64) {
    match field {
        Json::Number(number) => {
            if let Some(old) = number.as_u64() {
                let step = 1 + variant % 3;
                *field = Json::from(if variant.is_multiple_of(2) {
                    old.saturating_add(step)
                } else {
                    old.saturating_sub(step)
                });
            } else if let Some(old) = number.as_i64() {
                *field = Json::from(old.wrapping_add(1));
            }
        }
        Json::Bool(flag) => *flag ^= variant.is_multiple_of(2),
        Json::String(text) => {
            let others = || nodes.iter().filter(|node| ***node != **text);
            if nodes.iter().any(|node| **node == **text) {
                let index = variant as usize % others().count().max(1);
                let other = others().nth(index).map(ToString::to_string);
                *text = other.unwrap_or_default();
            } else {
                text.push_str(&format!("~{}", variant % 10))
            }
        }
        Json::Null | Json::Array(_) | Json::Object(_) => {}
    }
}

#[cfg(test)]
#[path = "fate_tests.rs"]
mod tests;
