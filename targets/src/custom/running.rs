//! `running`: a system that is already running, on this machine or on others.
//!
//! Clients and status probes connect to the given addresses. The process that a run starts for each
//! node is only a placeholder.

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::{OptionError, OptionsSchema, decode};

use super::command::groups;
use super::translated::TranslatedTarget;
use crate::target::shape::Hosting;

/// The target `running`.
pub static TARGET: TranslatedTarget = TranslatedTarget {
    name: "running",
    about: "a system that is already running, on this or other machines",
    hosting: Hosting::External,
    options_schema,
    as_options,
};

#[derive(Deserialize, JsonSchema)]
struct RunningOptions {
    /// The address of each node, as `HOST:PORT`.
    nodes: Vec<String>,
    /// Options of the target `command`.
    #[serde(flatten)]
    others: Map<String, Json>,
}

/// The options of `command` that are refused, because no node is started.
const LAUNCH_OPTIONS: &[&str] = &[
    "command",
    "commands",
    "procfile",
    "client_ports",
    "working_dir",
    "image",
    "env",
    "files",
    "stdin",
    "stop",
    "volumes",
    "groups",
    "members",
];

fn options_schema() -> OptionsSchema {
    let inherited = groups::options_schema().without(LAUNCH_OPTIONS);
    // `nodes` replaces the first of these, and the others require `image`.
    let inherited = inherited.without(&["running", "aliases", "entrypoint", "user"]);
    inherited.merge(OptionsSchema::of::<RunningOptions>())
}

/// Translates the options to those of the target `command`.
fn as_options(options: &Json) -> Result<Json, OptionError> {
    let RunningOptions { nodes, mut others } = decode(options)?;
    if nodes.is_empty() {
        return Err(OptionError::new(
            "nodes",
            "list at least one node, as `HOST:PORT`",
        ));
    }
    let has_port = |node: &&String| {
        let port = node.rsplit_once(':').map(|(_, port)| port);
        port.is_some_and(|port| port.parse::<u16>().is_ok())
    };
    if let Some(index) = nodes.iter().position(|node| !has_port(&node)) {
        let message = "an address must have the form `HOST:PORT`";
        return Err(OptionError::new(format!("nodes[{index}]"), message));
    }
    if let Some(unsupported) = LAUNCH_OPTIONS
        .iter()
        .find(|option| others.contains_key(**option))
    {
        return Err(OptionError::new(
            *unsupported,
            "not supported by the target `running`, which does not start nodes",
        ));
    }
    others.insert("command".into(), json!(["sleep", "1000000000"]));
    others.insert("running".into(), json!(nodes));
    Ok(Json::Object(others))
}
