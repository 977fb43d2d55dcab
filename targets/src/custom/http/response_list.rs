//! The lists of responses in `absent`, `refused`, `fail` and `info`: statuses, and patterns for bodies.

use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;
use tribunal_results::history::event::given;
use tribunal_results::operation::body_pattern::BodyPattern;

/// A response that is recognized by its body. Give one of `is`, `contains` and `missing`.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WrittenBodyRule {
    /// The status of the response; by default, those in `ok`.
    status: Option<u16>,
    /// A JSON pointer to the part of the body that `is` or `contains` tests; by default, the whole body.
    at: Option<String>,
    /// The value, such as `""`, `null`, `false` or `[]`. A body that is not JSON is a string.
    #[serde(default, deserialize_with = "given")]
    is: Option<Json>,
    /// A part of the text, such as `not the leader`.
    contains: Option<String>,
    /// A JSON pointer to a field or an item that the body lacks.
    missing: Option<String>,
}

#[derive(Clone, Debug)]
pub(super) struct BodyRule {
    /// `None` for the statuses that mean success.
    pub(super) status: Option<u16>,
    pub(super) pattern: BodyPattern,
}

impl TryFrom<WrittenBodyRule> for BodyRule {
    type Error = &'static str;

    fn try_from(written: WrittenBodyRule) -> Result<Self, Self::Error> {
        let (has_place, at) = (written.at.is_some(), written.at.unwrap_or_default());
        let pattern = match (written.is, written.contains, written.missing) {
            (Some(is), None, None) => BodyPattern::Is { at, is },
            (None, Some(contains), None) if contains.is_empty() => {
                return Err(
                    "every text contains the empty one; for an empty value, write `is: \"\"`",
                );
            }
            (None, Some(contains), None) => BodyPattern::Contains { at, contains },
            (None, None, Some(missing)) if has_place || missing.is_empty() => {
                return Err("`missing` takes the pointer itself, as in `{ missing: /value }`");
            }
            (None, None, Some(missing)) => BodyPattern::Missing { missing },
            _ => return Err("give exactly one of `is`, `contains` and `missing`"),
        };
        Ok(Self {
            status: written.status,
            pattern,
        })
    }
}

#[derive(Clone, Debug)]
enum ResponseRule {
    Status(u16),
    Body(BodyRule),
}

/// An untagged enum would lose the reason of an error.
impl<'de> Deserialize<'de> for ResponseRule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct RuleVisitor;

        impl<'de> Visitor<'de> for RuleVisitor {
            type Value = ResponseRule;

            fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.write_str("a status, or a body such as `{ at: /value, is: \"\" }`")
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
                let status = u16::try_from(number).ok().filter(|status| *status >= 100);
                let invalid = || E::invalid_value(Unexpected::Unsigned(number), &self);
                status.map(ResponseRule::Status).ok_or_else(invalid)
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
                let written = WrittenBodyRule::deserialize(MapAccessDeserializer::new(map))?;
                let rule = BodyRule::try_from(written).map_err(A::Error::custom)?;
                Ok(ResponseRule::Body(rule))
            }
        }

        deserializer.deserialize_any(RuleVisitor)
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(transparent)]
pub(super) struct ResponseList(Vec<ResponseRule>);

impl ResponseList {
    /// The statuses that are listed whatever their body.
    pub(super) fn statuses(&self) -> impl Iterator<Item = u16> {
        self.0.iter().filter_map(|rule| match rule {
            ResponseRule::Status(status) => Some(*status),
            ResponseRule::Body(_) => None,
        })
    }

    pub(super) fn has_status(&self, status: u16) -> bool {
        self.statuses().any(|listed| listed == status)
    }

    pub(super) fn bodies(&self) -> impl Iterator<Item = &BodyRule> {
        self.0.iter().filter_map(|rule| match rule {
            ResponseRule::Status(_) => None,
            ResponseRule::Body(rule) => Some(rule),
        })
    }

    /// Whether the status is listed, with or without a body.
    pub(super) fn mentions(&self, status: u16) -> bool {
        self.has_status(status) || self.bodies().any(|rule| rule.status == Some(status))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl JsonSchema for ResponseList {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "ResponseList".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        let (status, body) = (
            generator.subschema_for::<u16>(),
            generator.subschema_for::<WrittenBodyRule>(),
        );
        json_schema!({ "type": "array", "items": { "anyOf": [status, body] }, "default": [] })
    }
}
