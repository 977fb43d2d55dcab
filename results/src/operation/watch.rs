//! The custom operations of the workload `watch`: writes to a feed, and subscriptions to its events.
//!
//! A process has at most one subscription: that of its last `subscribe`. The events that a subscriber
//! receives are the results of its `receive` operations.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::{Answer, Operation, Outcome};

/// The number of notices that the description of a result lists.
const LISTED_MAX: usize = 4;

/// How often a subscriber is promised each event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Delivery {
    /// Every event after the subscription's start, once, and no other.
    #[default]
    ExactlyOnce,
    /// Every event after the subscription's start. Any event may be repeated.
    AtLeastOnce,
    /// The latest event of each key. Earlier ones may be skipped.
    Latest,
}

/// The events whose order a subscriber is promised.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum EventOrder {
    /// All events of the feed.
    #[default]
    Global,
    /// The events of each key.
    PerKey,
}

/// The argument of `subscribe`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Subscription {
    /// The feed's name.
    pub feed: String,
    /// The subscriber's number, which stays the same across subscriptions.
    pub subscriber: usize,
    /// The events after this position are requested. `None` requests those from now on.
    pub after: Option<u64>,
    /// Whether to ask for progress notifications.
    #[serde(default)]
    pub progress: bool,
    /// The promise that is checked.
    pub delivery: Delivery,
    /// The order that is checked.
    pub order: EventOrder,
    /// The last [id](Notice::EventId) that the subscriber has received, if it resumes from there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_event_id: Option<String>,
    /// Whether the subscriber would resume, but the events that it has received left it without an id.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_cursor: bool,
    /// How long the subscription may stay silent while it is owed an event. If absent, only an
    /// `overdue` receive shows that this time has passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up_ms: Option<u64>,
}

/// An operation on a feed. A write's result is the position of its event, if that is known.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "name",
    content = "value",
    rename_all = "lowercase",
    deny_unknown_fields
)]
#[expect(
    missing_docs,
    reason = "fields need no docs: each variant's doc describes them"
)]
#[non_exhaustive]
pub enum WatchOperation {
    /// Sets a key to a value that no other write has.
    Put {
        feed: String,
        key: String,
        value: u64,
    },
    /// Deletes a key.
    Delete { feed: String, key: String },
    /// Lets the system discard the events before `position`.
    Compact { feed: String, position: u64 },
    /// Replaces the client's subscription.
    Subscribe(Subscription),
    /// Takes the [notices](Notice) that have arrived. With `overdue`, the subscriber has waited for
    /// as long as it is willing to.
    Receive {
        feed: String,
        subscriber: usize,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        overdue: bool,
    },
}

impl WatchOperation {
    /// The names of the operations.
    pub const NAMES: [&str; 5] = ["put", "delete", "compact", "subscribe", "receive"];

    /// Parses an operation; `None` if it is not one on a feed.
    pub fn of(operation: &Operation) -> Option<Self> {
        match operation {
            Operation::Custom { name, value } => Self::parse(name, value),
            _ => None,
        }
    }

    pub(super) fn parse(name: &str, value: &Json) -> Option<Self> {
        value.get("feed")?;
        Self::deserialize(json!({ "name": name, "value": value })).ok()
    }

    /// The operation as it is recorded.
    pub fn to_operation(&self) -> Operation {
        let mut tagged = json!(self);
        Operation::Custom {
            name: tagged["name"].as_str().unwrap_or_default().to_owned(),
            value: tagged["value"].take(),
        }
    }
}

impl fmt::Display for WatchOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { key, value, .. } => write!(f, "put {key} = {value}"),
            Self::Delete { key, .. } => write!(f, "delete {key}"),
            Self::Compact { position, .. } => write!(f, "compact to {position}"),
            Self::Subscribe(Subscription {
                after: Some(after), ..
            }) => write!(f, "subscribe after {after}"),
            Self::Subscribe(Subscription {
                last_event_id: Some(id),
                ..
            }) => write!(f, "subscribe after id {id}"),
            Self::Subscribe(_) => f.write_str("subscribe from now"),
            Self::Receive { .. } => f.write_str("receive"),
        }
    }
}

/// Something that a subscriber receives.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    missing_docs,
    reason = "fields need no docs: each variant's doc describes them"
)]
#[non_exhaustive]
pub enum Notice {
    /// A put of `value`, or a delete if there is none. The event of a put need not name its key.
    Event {
        position: u64,
        key: Option<String>,
        value: Option<u64>,
    },
    /// All events up to this position have been delivered.
    Progress(u64),
    /// The subscription has ended, because the events that it needs were discarded.
    Compacted,
    /// The subscription has ended for another reason.
    Closed,
    /// An [event](Self::Event) without a position.
    Unnumbered {
        key: Option<String>,
        value: Option<u64>,
    },
    /// Opaque text with which the subscriber resumes from here on. An empty id clears it.
    EventId(String),
}

/// The position that an event id stands for, if it is an integer in its shortest form.
pub fn position_of_id(id: &str) -> Option<u64> {
    id.parse()
        .ok()
        .filter(|position: &u64| position.to_string() == id)
}

/// Reads a non-negative integer, which may be written as a string.
fn parse_number(number: &Json) -> Option<u64> {
    number.as_u64().or_else(|| number.as_str()?.parse().ok())
}

/// The position that a write has returned, if any.
pub fn returned_position(outcome: &Outcome) -> Option<u64> {
    match outcome {
        Outcome::Ok(Answer::Custom(answer)) => parse_number(answer),
        _ => None,
    }
}

impl Notice {
    /// Parses the result of `receive`.
    ///
    /// # Errors
    /// Describes the expected form.
    pub fn parse_all(answer: &Json) -> Result<Vec<Self>, String> {
        let expected = |found: &Json| {
            format!(
                "expected a list of {{\"position\": NUMBER, \"key\": KEY, \"value\": NUMBER}}, {{\"position\": NUMBER, \
                 \"key\": KEY, \"deleted\": true}}, {{\"progress\": NUMBER}}, \"compacted\" or \"closed\", found {found}"
            )
        };
        match answer {
            Json::Null => Ok(Vec::new()),
            Json::Array(notices) => {
                // The subscriber ignores what follows the end of its subscription.
                let end = notices.iter().position(Json::is_string);
                let notices = notices.iter().take(end.map_or(usize::MAX, |it| it + 1));
                let mut parsed = Vec::new();
                for notice in notices {
                    let id = notice["event_id"].as_str();
                    let has_one_field = notice.as_object().is_some_and(|fields| fields.len() == 1);
                    if id.is_none() || !has_one_field {
                        parsed.push(Self::parse(notice).ok_or_else(|| expected(notice))?);
                    }
                    parsed.extend(id.map(|id| Self::EventId(id.to_owned())));
                }
                Ok(parsed)
            }
            other => Err(expected(other)),
        }
    }

    /// Whether the notice leaves a subscriber that lacks an event still waiting for it.
    pub const fn is_idle(&self) -> bool {
        matches!(self, Self::Progress(_) | Self::EventId(_) | Self::Closed)
    }

    /// The key and the value of an event, with or without a position.
    pub fn content(&self) -> Option<(Option<&str>, Option<u64>)> {
        match self {
            Self::Event { key, value, .. } | Self::Unnumbered { key, value } => {
                Some((key.as_deref(), *value))
            }
            _ => None,
        }
    }

    /// Whether the notice shows that positions do not describe its feed.
    pub fn is_opaque(&self) -> bool {
        match self {
            Self::EventId(id) => !id.is_empty() && position_of_id(id).is_none(),
            other => matches!(other, Self::Unnumbered { .. }),
        }
    }

    /// The position of an event that has one.
    pub const fn position(&self) -> Option<u64> {
        match self {
            Self::Event { position, .. } => Some(*position),
            _ => None,
        }
    }

    fn parse(notice: &Json) -> Option<Self> {
        match (notice.as_str(), notice.get("progress")) {
            (Some("compacted"), _) => return Some(Self::Compacted),
            (Some("closed"), _) => return Some(Self::Closed),
            (_, Some(position)) => return parse_number(position).map(Self::Progress),
            _ => {}
        }
        let key = notice["key"].as_str().map(str::to_owned);
        let value = match notice["deleted"] == true {
            true => key.as_ref().map(|_| None)?,
            false => Some(parse_number(&notice["value"])?),
        };
        if notice["position"].is_null() && notice.get("event_id").is_some() {
            return Some(Self::Unnumbered { key, value });
        }
        let position = parse_number(&notice["position"])?;
        Some(Self::Event {
            position,
            key,
            value,
        })
    }

    /// The notice as it is recorded.
    pub fn to_json(&self) -> Json {
        match self {
            Self::Event {
                position,
                key,
                value: Some(value),
            } => json!({ "position": position, "key": key, "value": value }),
            Self::Event { position, key, .. } => {
                json!({ "position": position, "key": key, "deleted": true })
            }
            Self::Unnumbered {
                key,
                value: Some(value),
            } => json!({ "event_id": null, "key": key, "value": value }),
            Self::Unnumbered { key, .. } => {
                json!({ "event_id": null, "key": key, "deleted": true })
            }
            Self::EventId(id) => json!({ "event_id": id }),
            Self::Progress(position) => json!({ "progress": position }),
            Self::Compacted => "compacted".into(),
            Self::Closed => "closed".into(),
        }
    }
}

/// Describes the result of `receive`, as in `events 3–9, 11, progress 12`; `None` for other results.
pub(super) fn describe_notices(answer: &Json) -> Option<String> {
    let mut notices = Notice::parse_all(answer).ok()?;
    // An id that is a position would only repeat it.
    notices.retain(|notice| !matches!(notice, Notice::EventId(id) if position_of_id(id).is_some()));
    // Other operations may return a list of words.
    notices
        .iter()
        .find(|notice| !matches!(notice, Notice::Compacted | Notice::Closed))?;
    let runs = notices.chunk_by(|one, next| match (one, next) {
        (Notice::Event { position, .. }, Notice::Event { position: next, .. }) => {
            position.checked_add(1) == Some(*next)
        }
        _ => false,
    });
    let describe = |run: &[Notice]| match run {
        [
            Notice::Event {
                position: first, ..
            },
            ..,
            Notice::Event { position, .. },
        ] => format!("events {first}–{position}"),
        [Notice::Event { position, .. }] => format!("event {position}"),
        [Notice::Progress(position)] => format!("progress {position}"),
        [
            Notice::Unnumbered {
                value: Some(value), ..
            },
        ] => format!("put of {value}"),
        [Notice::Unnumbered { key: Some(key), .. }] => format!("delete {key}"),
        [Notice::EventId(id)] => format!("id {id:?}"),
        [Notice::Compacted] => "compacted".to_owned(),
        _ => "closed".to_owned(),
    };
    let mut parts: Vec<String> = runs.map(describe).collect();
    if parts.len() > LISTED_MAX {
        parts.splice(LISTED_MAX - 1..parts.len() - 1, ["…".to_owned()]);
    }
    Some(parts.join(", "))
}
