//! The JSON schemas of the files of a run, which are published in `schema/`.

use schemars::{Schema, schema_for};
use serde_json::{Value as Json, json};

use crate::RunVerdict;
use crate::history::event::EventLine;
use crate::history::journal::JournalHeader;
use crate::history::message::{MessageJournalHeader, MessageLine};
use crate::history::notes::{DOUBTS, USAGE};
use crate::history::usage::CallUsage;
use crate::operation::doubt::Doubt;
use crate::run::RunInfo;
use crate::verdict::reasons::{self, ReasonScope};

/// A published schema.
#[derive(Clone, Debug)]
pub struct PublishedSchema {
    /// The name on the command line.
    pub name: &'static str,
    /// The file in `schema/`.
    pub file: &'static str,
    /// A description of the file, or the lines of a file, that the schema applies to.
    pub about: &'static str,
    /// The JSON schema itself.
    pub schema: Schema,
}

/// Every schema. `anomalies` are the names of all anomalies that checkers can find.
pub fn published(anomalies: &[&str]) -> Vec<PublishedSchema> {
    let schemas = [
        (
            "event",
            "history-event.json",
            "each line after the header of history.jsonl",
            event_schema(),
        ),
        (
            "header",
            "history-header.json",
            "the first line of history.jsonl",
            schema_for!(JournalHeader),
        ),
        (
            "message",
            "messages-event.json",
            "each line after the header of messages.jsonl",
            schema_for!(MessageLine),
        ),
        (
            "messages-header",
            "messages-header.json",
            "the first line of messages.jsonl",
            schema_for!(MessageJournalHeader),
        ),
        (
            "run",
            "run.json",
            "run.json: what was run, on which machine, and how it ended",
            schema_for!(RunInfo),
        ),
        (
            "verdict",
            "verdict.json",
            "verdict.json: the result of a run, with all reason codes",
            verdict_schema(anomalies),
        ),
    ];
    let publish = |(name, file, about, schema)| PublishedSchema {
        name,
        file,
        about,
        schema,
    };
    schemas.into_iter().map(publish).collect()
}

fn event_schema() -> Schema {
    let mut schema = schema_for!(EventLine);
    if let Some(Json::Object(properties)) = schema.get_mut("properties") {
        properties.insert(USAGE.into(), field_schema::<CallUsage>());
        properties.insert(DOUBTS.into(), field_schema::<Vec<Doubt>>());
    }
    schema
}

/// The schema of a type, without references, for use inside another schema.
fn field_schema<T: schemars::JsonSchema>() -> Json {
    let mut settings = schemars::generate::SchemaSettings::default();
    settings.inline_subschemas = true;
    let mut schema = settings.into_generator().into_root_schema_for::<T>();
    schema.remove("$schema");
    schema.remove("title");
    schema.into()
}

/// The schema of a verdict, with the valid values of codes and names enumerated.
fn verdict_schema(anomalies: &[&str]) -> Schema {
    let mut schema = schema_for!(RunVerdict);
    let mut names = anomalies.to_vec();
    names.sort_unstable();
    names.dedup();
    let unknown = reasons::all().filter(|reason| reason.of != ReasonScope::Run);
    let unknown: Vec<&str> = unknown.map(|reason| reason.code).collect();
    let mut reasons: Vec<&str> = reasons::all().map(|reason| reason.code).collect();
    reasons.extend(&names);
    let mut restrict = |pointer: &str, codes: &[&str]| {
        if let Some(Json::Object(property)) = schema.pointer_mut(pointer) {
            property.insert("enum".into(), json!(codes));
        }
    };
    restrict("/properties/reason", &reasons);
    restrict("/properties/expected/items", &names);
    restrict("/$defs/Anomaly/properties/name", &names);
    restrict("/$defs/Reason/properties/code", &unknown);
    schema
}
