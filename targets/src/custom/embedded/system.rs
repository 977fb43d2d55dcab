//! The target `embedded`. It takes the options of `command` that apply to a script.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::{Map, Value as Json, json};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use super::client::ScriptClient;
use crate::custom::command::options::ClientConfig;
use crate::custom::command::{CommandSystem, groups};
use crate::node::service::Service;
use crate::node::{Launch, NodeSpec, Status};
use crate::target::shape::Hosting;
use crate::target::uses::ClientUses;
use crate::target::{
    Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts,
};

/// The target `embedded`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "embedded",
        about: "a store without a server: your script opens it, and answers JSON lines",
        claims: "none built in: the suite states which guarantees to check",
        operations: &OperationKind::ALL,
        hosting: Hosting::Embedded,
        ..TargetFacts::DEFAULT
    },
    options_schema,
    parse: |options| Ok(Arc::new(EmbeddedStore::configure(options)?)),
};

const OPTIONS: [&str; 9] = [
    "command",
    "operations",
    "supports",
    "env",
    "files",
    "version",
    "install",
    "crash",
    "durable_setup",
];

/// A script that a suite describes, in one run.
#[derive(Debug)]
struct EmbeddedStore(CommandSystem, ClientUses);

/// Makes the script's host the node's program.
fn hosted(script: Launch, spec: &NodeSpec, supports: &ClientUses) -> Launch {
    let mut host = vec![
        "host-script".to_owned(),
        spec.id.to_string(),
        spec.listen.to_string(),
    ];
    host.extend(supports.words().map(|word| format!("--supports={word}")));
    host.push("--".into());
    let program = script.program.iter().map(|path| path.display().to_string());
    Launch {
        args: host.into_iter().chain(program).chain(script.args).collect(),
        program: None,
        cwd: Some(spec.data.clone()),
        ..script
    }
}

/// Derives the schema of this target from that of the target `command`, keeping only [`OPTIONS`].
fn options_schema() -> OptionsSchema {
    // Two options that the target `command` nests under `client` are top-level options here.
    let mut client = OptionsSchema::of::<ClientConfig>();
    client
        .properties
        .retain(|name, _| name == "operations" || name == "supports");
    let mut schema = groups::options_schema().without(&["client"]).merge(client);
    schema
        .properties
        .retain(|name, _| OPTIONS.contains(&name.as_str()));
    schema.with_description(
        "command",
        "The script that opens the store, and its arguments.",
    )
}

impl EmbeddedStore {
    fn configure(options: &Json) -> Result<Self, OptionError> {
        let mut options: Map<String, Json> = decode::<Option<_>>(options)?.unwrap_or_default();
        if let Some(unknown) = options.keys().find(|key| !OPTIONS.contains(&key.as_str())) {
            let message = format!(
                "unknown field `{unknown}`, expected one of `{}`",
                OPTIONS.join("`, `")
            );
            return Err(OptionError::new(unknown, message));
        }
        let operations = options.remove("operations").unwrap_or_default();
        if !operations.is_null() {
            decode::<Vec<String>>(&operations)
                .map_err(|e| OptionError::new("operations", e.message))?;
        }
        let supports = options.remove("supports").map(|it| decode(&it)).transpose();
        let supports = supports.map_err(|e| OptionError::new("supports", e.message))?;
        // `command` requires a client. This adapter is never started.
        options.insert(
            "client".into(),
            json!({ "adapter": ["true"], "operations": operations }),
        );
        Ok(Self(
            CommandSystem::configure(&options.into())?,
            supports.unwrap_or_default(),
        ))
    }
}

impl System for EmbeddedStore {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn understands(&self, nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.0.understands(nodes)
    }

    fn node_names(&self, count: usize) -> Vec<String> {
        self.0.node_names(count)
    }

    fn installed(&self) -> Result<Option<String>, String> {
        self.0.installed()
    }

    fn assume(&self, assume: &mut Assumptions) {
        self.0.assume(assume);
    }

    fn service(&self, node: &NodeId) -> Arc<Service> {
        self.0.service(node)
    }

    fn knows_holders(&self) -> bool {
        false
    }

    fn names_leader(&self) -> bool {
        false
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        hosted(self.0.launch(spec), spec, &self.1)
    }

    fn launch_as(&self, spec: &NodeSpec, version: &str) -> Launch {
        hosted(self.0.launch_as(spec, version), spec, &self.1)
    }

    fn status<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, io::Result<Status>> {
        Box::pin(async move {
            let Self(command_system, _) = self;
            match command_system.status(node, address).await {
                Err(e) if e.kind() == io::ErrorKind::ConnectionRefused => Err(io::Error::other(
                    "the script has not answered `open`; it must flush its standard output after \
                     each line",
                )),
                result => result,
            }
        })
    }

    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async move {
            let client = ScriptClient::connect(spec).await;
            let client =
                client.map_err(|e| Reason::new("no-connection", format!("{}: {e}", spec.node)))?;
            Ok(Box::new(client) as Box<dyn Client>)
        })
    }
}
