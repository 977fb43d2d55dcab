//! Queries the status of a node, and parses it.

use std::io;
use std::net::SocketAddr;

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::NodeId;
use tribunal_results::history::replica::ReplicaReport;
use tribunal_results::text::unquoted;

use super::{CommandSystem, NodeQuery};
use crate::custom::command::options::{CommandOptions, ReadinessProbe};
use crate::custom::command::template::TemplateVariables;
use crate::node::Status;
use crate::target::lock_mutex;

impl CommandSystem {
    pub(super) async fn query_status(
        &self,
        node: &NodeId,
        address: SocketAddr,
    ) -> io::Result<Status> {
        let (spec, version) = self.spec_and_version(node)?;
        let address = self.listen_address(node, address);
        if let Some(group) = self.groups.iter().find(|group| group.has(node))
            && let Some(server) = group.server()
        {
            let mut status = (server.status)(address, &group.settings)
                .await
                .map_err(|error| {
                    io::Error::new(error.kind(), self.describe_unready(&spec, &error))
                })?;
            // A single server leads no other node, so `leader` stays the application's own.
            status.leader = None;
            if status.has_leading_role() {
                status.role = "server".into();
            }
            return Ok(status);
        }
        let variables = TemplateVariables::of_running(&spec, address, version.as_deref());
        let options = self.node_options(node);
        let mut output = None;
        if status_proves_readiness(options) {
            output = self
                .run_query(NodeQuery::Status, &variables)
                .await
                .ok()
                .flatten();
        }
        if output.is_none() {
            let probed = self.check_ready(&variables).await;
            probed.map_err(|error| {
                io::Error::new(error.kind(), self.describe_unready(&spec, &error))
            })?;
            output = self.run_query(NodeQuery::Status, &variables).await?;
        }
        let mut status = Status {
            ready: true,
            ..Status::default()
        };
        if let Some(output) = output {
            parse_status(&output, &mut status);
            self.name_members(&mut status.members, node, address);
            if parse_replica_report(&output).is_some() {
                lock_mutex(&self.replicas).insert(node.clone());
            }
            // Some systems name the leader by a URL or a number, which is not the name of a node.
            let is_node = |name| variables.nodes_with_spare().any(|(id, _)| id == name);
            if status.has_leading_role() && !status.leader.as_ref().is_some_and(is_node) {
                status.leader = Some(node.clone());
            }
        }
        if let Some(leader) = self.run_query(NodeQuery::Leader, &variables).await? {
            status.leader = (!leader.is_empty()).then(|| leader.as_str().into());
        }
        Ok(status)
    }

    /// The output of `status` or `status_http`, without a readiness probe.
    pub(super) async fn fetch_status_output(
        &self,
        node: &NodeId,
        address: SocketAddr,
    ) -> Option<String> {
        let (spec, version) = self.spec_and_version(node).ok()?;
        let address = self.listen_address(node, address);
        let variables = TemplateVariables::of_running(&spec, address, version.as_deref());
        let query = self.run_query(NodeQuery::Status, &variables);
        self.avoid_faults(query).await.ok()?
    }
}

/// Whether the readiness probe would only repeat the request for the status, which is polled many times a second.
fn status_proves_readiness(options: &CommandOptions) -> bool {
    let query = options
        .status_http
        .as_ref()
        .filter(|_| options.status.is_none() && options.image.is_none());
    query.is_some_and(|query| match &options.ready {
        ReadinessProbe::Http(url) => query.url == *url,
        ReadinessProbe::Tcp(address) => query.url.starts_with(&format!("http://{address}/")),
        _ => false,
    })
}

/// The JSON object that a status command may print.
#[derive(Deserialize)]
struct StatusOutput {
    ready: Option<bool>,
    #[serde(default)]
    role: String,
    leader: Option<NodeId>,
    #[serde(default)]
    detail: String,
    members: Option<Vec<NodeId>>,
}

/// Updates `status` from the output of a status command. If the output is not a valid
/// [`StatusOutput`], only the role is updated. The role is then taken from a `role` field, from a
/// JSON string, or else from the first line of the output.
fn parse_status(text: &str, status: &mut Status) {
    match serde_json::from_str::<StatusOutput>(text) {
        Ok(output) => {
            *status = Status {
                ready: output.ready.unwrap_or(status.ready),
                role: output.role,
                leader: output.leader,
                detail: output.detail,
                members: output.members,
            };
        }
        Err(_) => {
            let json: Json = serde_json::from_str(text).unwrap_or_default();
            let role = json.get("role").unwrap_or(&json).as_str();
            let line = || text.lines().next().unwrap_or_default();
            status.role = role.unwrap_or_else(line).to_owned();
        }
    }
}

/// The field `version` of a status, if it is a JSON object.
pub(super) fn parse_version(text: &str) -> Option<String> {
    let output: Json = serde_json::from_str(text).ok()?;
    output.get("version").map(unquoted)
}

pub(super) fn parse_replica_report(text: &str) -> Option<ReplicaReport> {
    let output: Json = serde_json::from_str(text).ok()?;
    ReplicaReport::from_status(|name| output.get(name))
}
