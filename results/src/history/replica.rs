//! The positions and state hashes that replicas report, as stored in `replicas.jsonl`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::history::endpoint::group_name;
use crate::text::unquoted;
use crate::{Nanos, NodeId};

const HASH_BYTES_MAX: usize = 256;

/// What one replica reports about its state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaReport {
    /// The position up to which it has applied the log.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub applied: Option<u64>,
    /// The hash of its state at that position.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
    /// The position of its last compaction, if the hash depends on that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub compacted: Option<u64>,
    /// The members, as far as it knows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<NodeId>>,
    /// Which field is malformed. It does not quote the value, which may be a secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl ReplicaReport {
    /// Parses a status, whose fields `field` looks up; `None` if it has neither `applied` nor `hash`.
    pub fn from_status<'s>(field: impl Fn(&str) -> Option<&'s Json>) -> Option<Self> {
        let malformed = |problem: String| Self {
            problem: Some(problem),
            ..Self::default()
        };
        let (applied, hash) = match field("applied") {
            // Alone, `hash` may mean something else, such as the commit of the build.
            None => return field("hash").map(|_| Self::default()),
            // Nothing is applied yet. That state may differ from the one after an entry 0.
            Some(Json::Null) => (Some(0), None),
            Some(applied) => (unquoted(applied).parse::<u64>().ok(), field("hash")),
        };
        if applied.is_none() {
            return Some(malformed("`applied` is not a non-negative integer".into()));
        }
        let hash = match hash {
            None | Some(Json::Null) => None,
            Some(Json::String(text)) if text.is_empty() => None,
            Some(Json::String(text)) if text.len() <= HASH_BYTES_MAX => Some(text.clone()),
            // A larger number was rounded, which could hide a difference.
            Some(Json::Number(number)) if !number.is_f64() => Some(number.to_string()),
            Some(_) => {
                return Some(malformed(format!(
                    "`hash` is neither a 64-bit integer nor a string of at most {HASH_BYTES_MAX} bytes"
                )));
            }
        };
        Some(Self {
            applied,
            hash,
            members: field("members").and_then(|members| Vec::<NodeId>::deserialize(members).ok()),
            ..Self::default()
        })
    }
}

/// The reports of all replicas, which were requested at the same time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRound {
    /// When the requests were sent.
    pub from: Nanos,
    /// When the last one had ended.
    pub to: Nanos,
    /// Whether the clients had finished their final operations.
    #[serde(default, rename = "final")]
    pub is_final: bool,
    /// `None` for a node that was not ready, or did not answer.
    pub nodes: BTreeMap<NodeId, Option<ReplicaReport>>,
}

impl ReplicaRound {
    /// For each group, the members that reported a position or did not answer.
    pub fn members_by_group(&self) -> Vec<Vec<(&NodeId, Option<&ReplicaReport>)>> {
        let mut groups: BTreeMap<&str, Vec<(&NodeId, Option<&ReplicaReport>)>> = BTreeMap::new();
        for (node, report) in &self.nodes {
            let report = report.as_ref();
            if report.is_none_or(|report| report.applied.is_some()) {
                groups
                    .entry(group_name(node))
                    .or_default()
                    .push((node, report));
            }
        }
        for group in groups.values_mut() {
            // A removed node may never learn of its removal, so the most advanced replicas decide.
            let reports: Vec<&ReplicaReport> =
                group.iter().filter_map(|(_, report)| *report).collect();
            let highest = reports.iter().filter_map(|report| report.applied).max();
            let advanced = reports.iter().filter(|report| report.applied == highest);
            let lists = Vec::from_iter(advanced.filter_map(|report| report.members.as_ref()));
            group.retain(|(node, _)| lists.is_empty() || lists.iter().any(|it| it.contains(node)));
        }
        groups.into_values().collect()
    }

    /// Two members at the same position whose lists of members differ.
    pub fn find_disagreement(&self) -> Option<[(&NodeId, BTreeSet<&NodeId>); 2]> {
        self.members_by_group().into_iter().find_map(|group| {
            let views = Vec::from_iter(group.into_iter().filter_map(|(node, report)| {
                let members = BTreeSet::from_iter(report?.members.as_ref()?);
                Some((report?.applied, node, members))
            }));
            let (applied, node, members) = views.iter().max_by_key(|it| it.0)?;
            let other = views
                .iter()
                .find(|it| it.0 == *applied && it.2 != *members)?;
            Some([(other.1, other.2.clone()), (*node, members.clone())])
        })
    }

    /// Whether all members of each group answered, and any hashes of theirs can be compared.
    pub fn is_aligned(&self) -> bool {
        let key =
            |report: &ReplicaReport| (report.applied, report.compacted, report.hash.is_some());
        self.members_by_group().iter().all(|group| {
            let first = group.first().and_then(|(_, report)| report.map(key));
            group
                .iter()
                .all(|(_, report)| first.is_some() && report.map(key) == first)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(status: &Json) -> Json {
        json!(ReplicaReport::from_status(|name| status.get(name)))
    }

    #[test]
    fn positions_and_hashes_are_numbers_or_strings() {
        for (status, report) in [
            (json!({ "role": "leader" }), Json::Null),
            (json!({ "hash": "3fa1" }), json!({})),
            (
                json!({ "applied": null, "hash": 1 }),
                json!({ "applied": 0 }),
            ),
            (
                json!({ "applied": "7", "hash": -1 }),
                json!({ "applied": 7, "hash": "-1" }),
            ),
            (
                json!({ "applied": 7, "members": 3 }),
                json!({ "applied": 7 }),
            ),
        ] {
            assert_eq!(parse(&status), report, "{status}");
        }
    }

    #[test]
    fn malformed_fields_are_problems() {
        for status in [
            json!({ "applied": -1 }),
            json!({ "applied": 1.5 }),
            json!({ "applied": "0/16B3748" }),
            json!({ "applied": 1, "hash": 1e30 }),
            json!({ "applied": 1, "hash": [1] }),
            json!({ "applied": 1, "hash": "x".repeat(HASH_BYTES_MAX + 1) }),
        ] {
            assert!(parse(&status)["problem"].is_string(), "{status}");
        }
    }
}
