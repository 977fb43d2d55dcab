//! The ways in which a suite generates an argument of its own operations.

use std::collections::BTreeSet;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;
use serde_json::{Map, Value as Json};

const FORMS: &str = "an argument is a constant, a range (1..5), a list of choices, $key, $client, $node, \
    $id, $unique, {from: OPERATION, value: POINTER}, {from: OPERATION, arg: NAME} or {const: VALUE}";

#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(try_from = "Json")]
#[schemars(schema_with = "argument_schema")]
pub(super) enum Argument {
    Constant(Json),
    /// An integer between these two, inclusive.
    Range(i64, i64),
    Choice(Vec<Argument>),
    /// The name of an object that several clients use for a while.
    Key,
    /// The name of the invoking client.
    Client,
    /// The name of the node that receives a final operation, which goes to each node of its group.
    Node,
    /// A string that no other call has.
    Id,
    /// An integer that no other call has.
    Unique,
    Earlier(Reference),
}

fn argument_schema(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "items": generator.subschema_for::<Argument>(),
        "additionalProperties": false,
        "properties": {
            "const": { "description": "A value that is passed unchanged, even if it is a list or a mapping." },
            "from": {
                "description": "Takes the argument from an earlier call of these operations.",
                "type": ["string", "array"], "items": { "type": "string" },
            },
            "value": {
                "description": "A JSON pointer into the earlier call's result, such as `/id`. By default, the whole result is used.",
                "type": "string",
            },
            "arg": { "description": "The argument of the earlier call to use, instead of its result.", "type": "string" },
        },
    })
}

/// A value from an earlier call.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Reference {
    /// The operations whose calls qualify.
    pub(super) from: Vec<String>,
    pub(super) part: CallPart,
}

impl Reference {
    pub(super) fn is_only_from(&self, operations: &BTreeSet<String>) -> bool {
        self.from.iter().all(|name| operations.contains(name))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum CallPart {
    /// The value at this JSON pointer in the result of a successful call.
    Result(String),
    /// The argument with this name of a call, whatever its outcome.
    Argument(String),
}

impl CallPart {
    pub(super) fn find<'j>(
        &self,
        arguments: &'j Json,
        result: Option<&'j Json>,
    ) -> Option<&'j Json> {
        match self {
            Self::Result(pointer) => result?.pointer(pointer),
            Self::Argument(name) => arguments.get(name),
        }
    }
}

impl Argument {
    /// This argument and all choices within it.
    pub(super) fn alternatives(&self) -> Vec<&Self> {
        match self {
            Self::Choice(choices) => choices.iter().flat_map(Self::alternatives).collect(),
            other => vec![other],
        }
    }

    pub(super) const fn as_reference(&self) -> Option<&Reference> {
        match self {
            Self::Earlier(reference) => Some(reference),
            _ => None,
        }
    }
}

impl TryFrom<Json> for Argument {
    type Error = String;

    fn try_from(value: Json) -> Result<Self, String> {
        match value {
            Json::String(text) => parse_text(text),
            Json::Array(choices) if choices.is_empty() => Err(
                "a list of choices must not be empty; write {const: []} for an empty list".into(),
            ),
            Json::Array(choices) => {
                let choices = choices.into_iter().map(Self::try_from);
                choices.collect::<Result<_, _>>().map(Self::Choice)
            }
            Json::Object(fields) => parse_mapping(fields),
            constant => Ok(Self::Constant(constant)),
        }
    }
}

fn parse_text(text: String) -> Result<Argument, String> {
    let starts_like_number = text
        .trim_start_matches('-')
        .starts_with(|c: char| c.is_ascii_digit());
    match text.as_str() {
        "$key" => Ok(Argument::Key),
        "$client" => Ok(Argument::Client),
        "$node" => Ok(Argument::Node),
        "$id" => Ok(Argument::Id),
        "$unique" => Ok(Argument::Unique),
        _ if text.contains('$') => Err(format!("there is no generator {text}; {FORMS}")),
        _ if starts_like_number && text.contains("..") => {
            let bounds = text.split_once("..").and_then(|(low, high)| {
                Some((low.trim().parse().ok()?, high.trim().parse().ok()?))
            });
            match bounds {
                Some((low, high)) if low <= high => Ok(Argument::Range(low, high)),
                _ => Err(format!("{text} is not a range of integers, such as 1..5")),
            }
        }
        _ => Ok(Argument::Constant(text.into())),
    }
}

fn parse_mapping(mut fields: Map<String, Json>) -> Result<Argument, String> {
    if let (1, Some(value)) = (fields.len(), fields.get("const")) {
        return Ok(Argument::Constant(value.clone()));
    }
    let from = match fields.remove("from") {
        Some(Json::String(name)) => vec![name],
        Some(names) => serde_json::from_value(names).unwrap_or_default(),
        None => Vec::new(),
    };
    let part = match (fields.remove("value"), fields.remove("arg")) {
        _ if from.is_empty() || !fields.is_empty() => return Err(FORMS.into()),
        (None, None) => CallPart::Result(String::new()),
        (Some(Json::String(pointer)), None) if pointer.is_empty() || pointer.starts_with('/') => {
            CallPart::Result(pointer)
        }
        (Some(_), None) => return Err("value must be a JSON pointer, such as /id".into()),
        (None, Some(Json::String(name))) => CallPart::Argument(name),
        _ => return Err(FORMS.into()),
    };
    Ok(Argument::Earlier(Reference { from, part }))
}
