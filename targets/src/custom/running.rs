//! `running`: a system that is already running, on this machine or on others.
//!
//! Clients and status probes connect to the given addresses. The process that a run starts for each
//! node is only a placeholder.

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::{OptionError, decode};

use super::translated::TranslatedTarget;

/// The target `running`.
pub static TARGET: TranslatedTarget = TranslatedTarget {
    name: "running",
    about: "a system that is already running, on this or other machines",
    as_options,
};

#[derive(Deserialize)]
struct RunningOptions {
    /// `HOST:PORT` of each node.
    nodes: Vec<String>,
    /// Options of the target `command`.
    #[serde(flatten)]
    others: Map<String, Json>,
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
    let launch_options = [
        "command", "image", "env", "files", "stop", "volumes", "groups", "members",
    ];
    if let Some(unsupported) = launch_options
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
