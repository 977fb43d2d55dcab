//! The public types of earlier releases, which cannot gain fields. The target does not use them.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::options::OptionError;
use tribunal_results::{NodeId, OperationKind};

use super::groups::CommandGroup;
use super::members::MemberOptions;
use super::options::{
    ClientConfig, CommandOptions, CrashPatterns, HttpQuery, MemberCommands, ReadinessProbe,
    StopOption, deserialize_operations,
};
use crate::custom::http::HttpApi;
use crate::custom::http::config::HttpConfig;

/// How clients access the system: through an adapter, over HTTP, or by running commands from the
/// tested project's own test suite.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClientOptions {
    /// A program that speaks JSON lines, with its arguments.
    pub adapter: Option<Vec<String>>,
    /// Variables to add to the adapter's environment.
    pub env: BTreeMap<String, String>,
    /// The operations that clients support; all if absent. Names that are not built in stand for
    /// custom operations.
    #[serde(deserialize_with = "deserialize_operations")]
    pub operations: Option<Vec<OperationKind>>,
    /// The HTTP request for each operation, instead of an adapter.
    pub http: Option<HttpApi>,
    /// The directory that contains the tested project's own test commands. If the node runs in a
    /// container, this is a path inside the container.
    pub test_template: Option<String>,
    /// The group of nodes that clients access, if there are several.
    pub group: Option<String>,
}

impl ClientOptions {
    /// The operations that clients support.
    pub fn operations(&self) -> Vec<OperationKind> {
        self.clone().into_current().operations()
    }

    fn from_current(client: ClientConfig) -> Self {
        Self {
            adapter: client.adapter,
            env: client.env,
            operations: client.operations,
            http: client.http.map(|http| Arc::unwrap_or_clone(http).into()),
            test_template: client.test_template,
            group: client.group,
        }
    }

    fn into_current(self) -> ClientConfig {
        ClientConfig {
            adapter: self.adapter,
            env: self.env,
            operations: self.operations,
            http: self.http.map(|http| Arc::new(HttpConfig::from(http))),
            test_template: self.test_template,
            group: self.group,
            ..ClientConfig::default()
        }
    }
}

/// The description of a system in a suite.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Options {
    /// The program of a node, and its arguments. In a container, this overrides the image's default
    /// command.
    #[serde(default)]
    pub command: Vec<String>,
    /// The container image in which nodes run, or a directory with its files.
    pub image: Option<String>,
    /// Overrides the image's entry point.
    pub entrypoint: Option<Vec<String>>,
    /// The user in the container, instead of the image's.
    pub user: Option<String>,
    /// The working directory in the container, instead of the image's.
    pub working_dir: Option<String>,
    /// Mounts of the container: `PATH`, `NAME:PATH` or `DIRECTORY:PATH`, optionally with `:ro`.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// Additional host names by which other containers reach these nodes.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// The port of a node that always listens on a fixed port, instead of being told its address.
    /// If this is set, each node gets its own IP address.
    pub port: Option<u16>,
    /// A command that prints the system's name and version, and fails if it is not installed.
    pub version: Option<Vec<String>>,
    /// Installation instructions, which the error message shows if the system is not installed.
    pub install: Option<String>,
    /// Variables to add to the environment of the nodes.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Files to write before each start, by their paths within the data directory.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// A command that removes the data of earlier runs. It is run once for each node, before any
    /// node is started.
    pub reset: Option<Vec<String>>,
    /// When a node is ready.
    #[serde(default)]
    pub ready: ReadinessProbe,
    /// How a node is stopped at the end of the run.
    #[serde(default)]
    pub stop: StopOption,
    /// How to interpret the lines of a node's log.
    #[serde(default)]
    pub crash: CrashPatterns,
    /// A command that prints the node's status: its role as one word, or a JSON object with `role`,
    /// `leader`, `detail`, `members`, `applied`, `hash`.
    pub status: Option<Vec<String>>,
    /// A GET request for the status, instead of the command.
    pub status_http: Option<HttpQuery>,
    /// A command that prints the name of the leader.
    pub leader: Option<Vec<String>>,
    /// A GET request for the name of the leader, instead of the command.
    pub leader_http: Option<HttpQuery>,
    /// How members are added and removed.
    pub members: Option<MemberCommands>,
    /// Whether each node advertises a single address, which all other nodes dial.
    #[serde(default)]
    pub advertises: bool,
    /// The addresses of nodes that are already running. If any are given, `command` only starts a
    /// placeholder process for each node.
    #[serde(default)]
    pub running: Vec<String>,
    /// How clients access the system.
    pub client: ClientOptions,
}

impl Options {
    /// Parses the options.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        CommandOptions::read(options).map(Self::from_current)
    }

    /// Checks that the options fit these nodes, and that every program can be started.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        self.clone().into_current().check(nodes)
    }

    fn from_current(options: CommandOptions) -> Self {
        Self {
            command: options.command,
            image: options.image,
            entrypoint: options.entrypoint,
            user: options.user,
            working_dir: options.working_dir,
            volumes: options.volumes,
            aliases: options.aliases,
            port: options.port,
            version: options.version,
            install: options.install,
            env: options.env,
            files: options.files,
            reset: options.reset,
            ready: options.ready,
            stop: options.stop,
            crash: options.crash,
            status: options.status,
            status_http: options.status_http,
            leader: options.leader,
            leader_http: options.leader_http,
            members: options.members.map(|it| MemberCommands {
                add: it.add.unwrap_or_default(),
                remove: it.remove,
            }),
            advertises: options.advertises,
            running: options.running,
            client: ClientOptions::from_current(options.client),
        }
    }

    fn into_current(self) -> CommandOptions {
        CommandOptions {
            command: self.command,
            image: self.image,
            entrypoint: self.entrypoint,
            user: self.user,
            working_dir: self.working_dir,
            volumes: self.volumes,
            aliases: self.aliases,
            port: self.port,
            version: self.version,
            install: self.install,
            env: self.env,
            files: self.files,
            reset: self.reset,
            ready: self.ready,
            stop: self.stop,
            crash: self.crash,
            status: self.status,
            status_http: self.status_http,
            leader: self.leader,
            leader_http: self.leader_http,
            members: self.members.map(|it| MemberOptions {
                add: Some(it.add),
                remove: it.remove,
                ..MemberOptions::default()
            }),
            advertises: self.advertises,
            running: self.running,
            client: self.client.into_current(),
            ..CommandOptions::default()
        }
    }
}

/// Nodes that run the same command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeGroup {
    /// The group's name; `None` if the system has only one kind of node.
    pub name: Option<String>,
    /// The number of nodes in the group; 0 means that the group has as many nodes as the run
    /// specifies.
    pub count: usize,
    /// The names of the groups whose nodes must be ready before this group's nodes start.
    pub needs: Vec<String>,
    /// The options of the group's nodes. Options that the group does not set are inherited from the
    /// target.
    pub options: Options,
    own: Vec<String>,
}

impl NodeGroup {
    /// Parses the groups of a target, and sorts them so that each follows its dependencies.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn read_all(options: &Json) -> Result<Vec<Self>, OptionError> {
        let groups = CommandGroup::read_all(options)?
            .into_iter()
            .map(|parsed| Self {
                name: parsed.name,
                count: parsed.count,
                needs: parsed.needs,
                options: Options::from_current(parsed.options),
                own: parsed.own,
            });
        Ok(groups.collect())
    }

    /// The names of its nodes.
    pub fn nodes(&self) -> impl Iterator<Item = String> + '_ {
        Vec::from_iter(self.to_current().nodes()).into_iter()
    }

    /// Whether the node belongs to this group.
    pub fn has(&self, node: &str) -> bool {
        self.to_current().has(node)
    }

    /// Validates the group's options for a cluster of these nodes.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        self.to_current().check(nodes)
    }

    fn to_current(&self) -> CommandGroup {
        CommandGroup {
            name: self.name.clone(),
            count: self.count,
            options: self.options.clone().into_current(),
            own: self.own.clone(),
            ..CommandGroup::default()
        }
    }
}
