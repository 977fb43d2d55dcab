//! The target `command` at run time: launches the configured nodes, and opens adapter or HTTP
//! clients.
//!
//! | module | what it does |
//! |---|---|
//! | `client_group` | chooses the group that clients access |
//! | `container` | launches nodes in containers |
//! | `hosts` | the host names that containers see |
//! | `launch` | builds the command of a node |
//! | `members` | adds and removes members |
//! | `probe` | checks whether a node is ready |
//! | `readiness` | chooses the readiness probe and the port of a node |
//! | `servers` | launches the ready-made servers of groups with `system` |
//! | `status` | queries the status of a node, and parses it |
//! | `test_template` | clients that run the commands of a project's own tests |

mod client_group;
mod container;
mod hosts;
mod launch;
mod members;
mod probe;
mod readiness;
mod servers;
mod status;
mod test_template;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_results::history::replica::ReplicaReport;
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use self::probe::LogSearch;
use self::status::{parse_replica_report, parse_version};
use self::test_template::ClientFiles;
use super::command_line::CommandLine;
use super::groups::{CommandGroup, group_of};
use super::image::Image;
use super::members::MemberOptions;
use super::options::CommandOptions;
use super::template::TemplateVariables;
use crate::custom::adapter::{AdapterPool, START_WITHIN};
use crate::node::service::Service;
use crate::node::service::network::layout::NodeLayout;
use crate::node::{Launch, MemberChange, NodeSpec, Status};
use crate::target::membership::MemberState;
use crate::target::namespace::{NetworkNamespace, run_in};
use crate::target::network::Network;
use crate::target::shape::Hosting;
use crate::target::short_command::{CommandView, ShortCommand};
use crate::target::{
    Client, ClientSpec, ParsingTarget, Pending, RegisteredTarget, System, TargetFacts, lock_mutex,
    numbered_node_names,
};

/// The target `command`.
pub static TARGET: ParsingTarget = ParsingTarget {
    facts: TargetFacts {
        name: "command",
        about: "your own system: any program that the suite describes",
        claims: "none built in: the suite states which guarantees to check",
        operations: &OperationKind::ALL,
        hosting: Hosting::Commands,
        ..TargetFacts::DEFAULT
    },
    options_schema: super::groups::options_schema,
    parse: |options| Ok(Arc::new(CommandSystem::configure(options)?)),
};

/// The name of the file that holds the process id of a container's first process. The file is next
/// to the node's data directory.
pub const PID_FILE: &str = "pid";
/// The port that is initially assigned to nodes with their own IP address. It is replaced if the
/// options or the image declare a port.
const PLACEHOLDER_PORT: u16 = 21_000;

#[derive(Debug)]
struct StartedNode {
    spec: NodeSpec,
    version: Option<String>,
    log_search: LogSearch,
    setup: Option<LogSearch>,
    /// The environment of its container, if it has one.
    env: Vec<(String, String)>,
}

/// A system that a suite describes, in one run.
#[derive(Debug)]
pub struct CommandSystem {
    /// The groups of nodes. There is always at least one.
    groups: Vec<CommandGroup>,
    common: CommandOptions,
    nodes: Mutex<BTreeMap<NodeId, StartedNode>>,
    /// For each Compose node that has listened, the index of the best port at which it did.
    port_ranks: Mutex<BTreeMap<NodeId, usize>>,
    /// The nodes whose status has had `applied` or `hash`.
    replicas: Mutex<BTreeSet<NodeId>>,
    members: MemberState,
    /// Variables for the environment of every process.
    mark: Mutex<Vec<(String, String)>>,
    client_files: Mutex<ClientFiles>,
    adapters: Arc<AdapterPool>,
    /// The addresses of already running nodes, resolved on first use.
    running: OnceLock<Vec<SocketAddr>>,
    /// Where queries and commands reach the literal addresses of the nodes, past all faults.
    control_namespace: OnceLock<Arc<NetworkNamespace>>,
    views: Mutex<BTreeMap<NodeId, Arc<dyn CommandView>>>,
    #[cfg(feature = "http")]
    http_state: Arc<crate::custom::http::client::HttpRunState>,
}

/// What a suite can ask a node, with a command or a GET request.
#[derive(Clone, Copy, Debug)]
enum NodeQuery {
    Status,
    Leader,
}

fn render_argv(argv: &[String], variables: &TemplateVariables<'_>) -> io::Result<Vec<String>> {
    let filled = argv.iter().map(|word| variables.fill(word));
    filled.collect::<Result<_, _>>().map_err(io::Error::other)
}

impl CommandSystem {
    pub(crate) fn configure(options: &Json) -> Result<Self, OptionError> {
        let groups = CommandGroup::read_all(options)?;
        let first = groups.first().map(|group| group.options.clone());
        let common =
            first.ok_or_else(|| OptionError::new("groups", "there must be at least one group"))?;
        Ok(Self::new(groups, common))
    }

    fn new(groups: Vec<CommandGroup>, common: CommandOptions) -> Self {
        let adapter = common.client.adapter.clone().unwrap_or_default();
        let env = common.client.env.clone().into_iter().collect();
        let adapters = AdapterPool::new(adapter, env).supporting(common.client.supports.clone());
        Self {
            #[cfg(feature = "http")]
            http_state: Arc::default(),
            groups,
            common,
            nodes: Mutex::default(),
            port_ranks: Mutex::default(),
            replicas: Mutex::default(),
            members: MemberState::default(),
            mark: Mutex::default(),
            client_files: Mutex::default(),
            adapters: Arc::new(adapters),
            running: OnceLock::new(),
            control_namespace: OnceLock::new(),
            views: Mutex::default(),
        }
    }

    fn node_options(&self, node: &NodeId) -> &CommandOptions {
        let group = self.groups.iter().find(|group| group.has(node));
        group.map_or(&self.common, |group| &group.options)
    }

    /// Runs a query or a command of the suite so that no fault of the network affects it.
    async fn avoid_faults<T>(&self, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        run_in(self.control_namespace.get().map(Arc::as_ref), work).await
    }

    /// Returns the specification of a started node, and its version if the run has several.
    fn spec_and_version(&self, node: &NodeId) -> io::Result<(NodeSpec, Option<String>)> {
        let nodes = lock_mutex(&self.nodes);
        let nodes = nodes.get(node);
        let started = nodes.map(|nodes| (nodes.spec.clone(), nodes.version.clone()));
        started.ok_or_else(|| io::Error::other(format!("{node} was never started")))
    }

    /// Fills in the variables of a node's command.
    fn render_command(
        &self,
        argv: &[String],
        variables: &TemplateVariables<'_>,
    ) -> io::Result<ShortCommand> {
        let (spec, mut variables) = (variables.spec, *variables);
        if self.node_options(&spec.id).image.is_some() {
            // Inside the container, use the listen address, not the one that the controller dials.
            variables.address = spec.listen;
        }
        self.command_for_node(&spec.id, &render_argv(argv, &variables)?)
    }

    /// A command that runs in the node's container or view, if it has one.
    fn command_for_node(&self, node: &NodeId, argv: &[String]) -> io::Result<ShortCommand> {
        if self.node_options(node).image.is_some() {
            let pid = self.container_pid(node)?.unwrap_or_default();
            return ShortCommand::in_container(pid, argv, &self.container_env(node));
        }
        let view = lock_mutex(&self.views).get(node).cloned();
        ShortCommand::new(argv, &lock_mutex(&self.mark))?.in_view(view)
    }

    /// The address at which a node listens, given the address that the harness assigned to it.
    fn listen_address(&self, node: &NodeId, address: SocketAddr) -> SocketAddr {
        if let Some(index) = self.running_index(node) {
            // The host names were resolved successfully before the run, but resolving them may fail
            // temporarily now. In that case, fall back to the unspecified address.
            let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
            let resolve = |name: &String| name.to_socket_addrs().ok()?.next();
            let resolved = || {
                let names = self.common.running.iter();
                names
                    .map(|name| resolve(name).unwrap_or(unspecified))
                    .collect()
            };
            return self
                .running
                .get_or_init(resolved)
                .get(index)
                .copied()
                .unwrap_or(unspecified);
        }
        match self.fixed_port(node) {
            Some(port) => SocketAddr::new(address.ip(), port),
            None => address,
        }
    }

    /// Returns the node's index in the option `running`; `None` unless the node was already running
    /// before the run.
    fn running_index(&self, node: &str) -> Option<usize> {
        let number: usize = node.strip_prefix('n')?.parse().ok()?;
        let index = number.checked_sub(1)?;
        (index < self.common.running.len()).then_some(index)
    }

    /// Returns a copy of `spec` in which the node and its peers have their actual listening ports.
    fn with_listen_ports(&self, spec: &NodeSpec) -> NodeSpec {
        let peers = spec.peers.iter();
        let peers = peers.map(|(id, address)| (id.clone(), self.listen_address(id, *address)));
        NodeSpec {
            listen: self.listen_address(&spec.id, spec.listen),
            peers: peers.collect(),
            ..spec.clone()
        }
    }

    /// Runs the command or sends the GET request, and returns the output; `None` if neither is
    /// configured.
    async fn run_query(
        &self,
        query: NodeQuery,
        variables: &TemplateVariables<'_>,
    ) -> io::Result<Option<String>> {
        let options = self.node_options(&variables.spec.id);
        let (option, command, get) = match query {
            NodeQuery::Status => ("status", &options.status, &options.status_http),
            NodeQuery::Leader => ("leader", &options.leader, &options.leader_http),
        };
        if let Some(argv) = command {
            let command = self.render_command(argv, variables)?;
            return command.for_option(option).query().await.map(Some);
        }
        let Some(get) = get else {
            return Ok(None);
        };
        let fill = |text| variables.fill(text).map_err(io::Error::other);
        probe::http_get_value(
            &fill(&get.url)?,
            &fill(&get.value)?,
            self.common.client.tls(),
        )
        .await
        .map(Some)
    }
}

fn log_paths(spec: &NodeSpec) -> Vec<PathBuf> {
    let dir = spec.data.parent().unwrap_or(&spec.data);
    ["stdout", "stderr"].map(|name| dir.join(name)).into()
}

impl System for CommandSystem {
    fn target(&self) -> &'static dyn RegisteredTarget {
        &TARGET
    }

    fn needs_own_address(&self) -> bool {
        let mut groups = self.groups.iter().map(|group| &group.options);
        groups.any(|options| options.image.is_some() || options.port.is_some())
            || self
                .member_options()
                .is_some_and(MemberOptions::needs_own_address)
            || self
                .groups
                .iter()
                .filter_map(CommandGroup::server)
                .any(|server| server.needs_own_address)
    }

    fn client_port(&self, node: &NodeId) -> Option<u16> {
        let ports = &self.node_options(node).client_ports;
        ports.get(CommandGroup::ordinal_of(node)?).copied()
    }

    fn mentioned_ports(&self) -> Vec<u16> {
        let groups = self.groups.iter();
        groups
            .flat_map(|group| group.options.mentioned_ports())
            .collect()
    }

    fn project_directory(&self, node: &NodeId) -> Option<PathBuf> {
        self.node_options(node).project_directory()
    }

    fn attach_view(&self, node: &NodeId, view: Arc<dyn CommandView>) {
        lock_mutex(&self.views).insert(node.clone(), view);
    }

    fn has_head_start(&self, node: &NodeId) -> bool {
        let commands = self.node_options(node).node_commands().unwrap_or_default();
        let command = CommandGroup::ordinal_of(node).and_then(|index| commands.get(index));
        self.client_port(node).is_some() && !command.is_some_and(CommandLine::is_in_background)
    }

    fn attach(&self, network: Arc<dyn Network>, _seed: u64) {
        if let Some(namespace) = network.control_namespace() {
            self.control_namespace.get_or_init(|| namespace);
        }
    }

    fn runs_at(&self, node: &NodeId) -> Option<String> {
        let index = self.running_index(node)?;
        self.common.running.get(index).cloned()
    }

    fn installed(&self) -> Result<Option<String>, String> {
        self.common.client.check_certificates()?;
        self.check_servers_installed()?;
        for name in &self.common.running {
            let result = name.to_socket_addrs().map(|mut all| all.next());
            if !matches!(result, Ok(Some(_))) {
                return Err(format!("cannot resolve the address of the node {name}"));
            }
        }
        let images: BTreeSet<String> = self.images().into_iter().collect();
        let names = images
            .iter()
            .map(|name| Image::find(name).map(|image| image.display_name(name)));
        let names: Vec<String> = names.collect::<Result<_, _>>()?;
        if !names.is_empty() {
            return Ok(Some(names.join(", ")));
        }
        for group in &self.groups {
            let result = group.options.check_programs_installed();
            result.map_err(|reason| self.common.not_installed_error(&reason))?;
        }
        self.common.installed_version()
    }

    /// Omits image names that still contain template variables.
    fn images(&self) -> Vec<String> {
        let images = self.groups.iter().filter_map(|it| it.options.image.clone());
        images.filter(|name| !name.contains("{{")).collect()
    }

    fn understands(&self, nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.groups
            .iter()
            .try_for_each(|group| group.check(nodes))?;
        self.check_client_group()?;
        self.check_client_env()?;
        self.check_test_template()?;
        Ok(self.common.client.operations())
    }

    fn advertises_one_address(&self) -> bool {
        self.common.advertises
    }

    fn assume(&self, assume: &mut Assumptions) {
        for crash in self.groups.iter().map(|group| &group.options.crash) {
            assume.crash_patterns.extend(crash.patterns.clone());
            assume.harmless_patterns.extend(crash.harmless.clone());
        }
    }

    fn node_names(&self, count: usize) -> Vec<String> {
        match self.groups.as_slice() {
            [CommandGroup { name: None, .. }] if !self.common.running.is_empty() => {
                numbered_node_names(1, self.common.running.len())
            }
            [group] if group.name.is_none() && group.count > 0 => {
                numbered_node_names(1, group.count)
            }
            [CommandGroup { name: None, .. }] => numbered_node_names(1, count),
            groups => groups.iter().flat_map(CommandGroup::nodes).collect(),
        }
    }

    fn serves_clients(&self, node: &NodeId) -> bool {
        self.client_group()
            .is_none_or(|group| group_of(node) == Some(group))
    }

    fn starts_after(&self, node: &NodeId, other: &NodeId) -> bool {
        let group = self.groups.iter().find(|group| group.has(node));
        let needs = group
            .map(|group| group.needs.as_slice())
            .unwrap_or_default();
        needs.iter().any(|needed| group_of(other) == Some(needed))
    }

    fn service(&self, node: &NodeId) -> Arc<Service> {
        let group = self.groups.iter().find(|group| group.has(node));
        let mut service = group.map_or_else(Arc::default, |group| Arc::clone(&group.service));
        Arc::make_mut(&mut service).lifecycle = self.resolve_lifecycle(node);
        service
    }

    fn network_layouts(&self, nodes: &[NodeId]) -> Result<Vec<NodeLayout>, String> {
        self.lay_out_network(nodes)
    }

    fn mark(&self, name: &str, value: &str) {
        let mark = vec![(name.to_owned(), value.to_owned())];
        self.adapters.mark(&mark);
        *lock_mutex(&self.mark) = mark;
    }

    fn keep_client_files(&self, directory: &Path, asserts: bool) {
        *lock_mutex(&self.client_files) = ClientFiles {
            directory: directory.to_owned(),
            asserts,
        };
        self.adapters.keep_log(directory);
        if asserts {
            self.adapters.collect_assertions(directory);
        }
    }

    fn test_commands(&self) -> io::Result<Vec<String>> {
        self.find_test_commands()
    }

    fn opens_within(&self, timeout: Duration) -> Duration {
        if self.common.client.adapter.is_none() {
            timeout + START_WITHIN
        } else {
            AdapterPool::opens_within(timeout)
        }
    }

    fn close(&self) -> Pending<'_, ()> {
        Box::pin(async move {
            self.adapters.close().await;
        })
    }

    fn starts_empty(&self) -> bool {
        let options = || self.groups.iter().map(|group| &group.options);
        // Containers get new, empty volumes in each run, so they need no `reset` command.
        options().any(|it| it.reset.is_some()) || options().all(|it| it.image.is_some())
    }

    /// Always false: a user's system may validate only the token of a release, without checking
    /// which client holds the lock.
    fn knows_holders(&self) -> bool {
        false
    }

    fn names_leader(&self) -> bool {
        self.groups.iter().any(|CommandGroup { options, .. }| {
            let by_command = options.status.is_some() || options.leader.is_some();
            by_command || options.status_http.is_some() || options.leader_http.is_some()
        })
    }

    fn reset<'a>(&'a self, spec: &'a NodeSpec) -> Pending<'a, io::Result<()>> {
        Box::pin(async move {
            let Some(argv) = &self.node_options(&spec.id).reset else {
                return Ok(());
            };
            let spec = self.with_listen_ports(spec);
            let command = self.render_command(argv, &TemplateVariables::of(&spec))?;
            let reset = command.for_option("reset").perform();
            self.avoid_faults(reset).await.map(drop)
        })
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        self.prepare_launch(spec, None)
    }

    fn launch_as(&self, spec: &NodeSpec, version: &str) -> Launch {
        self.prepare_launch(spec, Some(version))
    }

    fn status<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, io::Result<Status>> {
        Box::pin(self.avoid_faults(self.query_status(node, address)))
    }

    /// Returns the field `version` of the node's status output.
    fn told_version<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<String>> {
        Box::pin(async move { parse_version(&self.fetch_status_output(node, address).await?) })
    }

    fn has_replica_report(&self, node: &NodeId) -> bool {
        lock_mutex(&self.replicas).contains(node)
    }

    fn replica_report<'a>(
        &'a self,
        node: &'a NodeId,
        address: SocketAddr,
    ) -> Pending<'a, Option<ReplicaReport>> {
        Box::pin(async move {
            let output = self.fetch_status_output(node, address).await?;
            let mut report = parse_replica_report(&output).unwrap_or_default();
            self.name_members(
                &mut report.members,
                node,
                self.listen_address(node, address),
            );
            Some(report)
        })
    }

    /// Opens an HTTP, test template or adapter client, with the nodes' actual listening addresses.
    fn open<'a>(&'a self, spec: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async move {
            let nodes = spec.nodes.iter();
            let nodes = nodes.map(|(id, address)| (id.clone(), self.listen_address(id, *address)));
            let spec = &ClientSpec {
                address: self.listen_address(&spec.node, spec.address),
                nodes: nodes.collect(),
                ..spec.clone()
            };
            #[cfg(feature = "http")]
            if let Some(api) = &self.common.client.http {
                let endpoint = crate::custom::http::sender::HttpEndpoint {
                    api: Arc::clone(api),
                    address: spec.address,
                    authority: self.runs_at(&spec.node),
                    has_login: self.serves_clients(&spec.node),
                };
                return crate::custom::http::client::open_endpoint(
                    endpoint,
                    Arc::clone(&self.http_state),
                    spec,
                )
                .await;
            }
            if let Some(directory) = &self.common.client.test_template {
                return Ok(Box::new(self.new_test_client(directory, spec)?) as Box<dyn Client>);
            }
            self.adapters.open(spec).await
        })
    }

    fn change_members<'a>(
        &'a self,
        leader: &'a NodeId,
        address: SocketAddr,
        change: &'a MemberChange,
    ) -> Option<Pending<'a, Result<(), Reason>>> {
        let options = self.member_options()?;
        Some(Box::pin(async move {
            let request = self.request_change(options, leader, address, change);
            let result = self.avoid_faults(request).await;
            result.map_err(|e| Reason::new("command-failed", e.to_string()))
        }))
    }

    fn member_state(&self) -> Option<&MemberState> {
        Some(&self.members)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::custom::command::template::specimen;

    /// Variables are filled in in every text that reaches the system.
    #[tokio::test]
    async fn variables_are_filled_in_wherever_they_may_stand() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("said");
        let all = "{{node.id}} {{node.index}} {{nodes}} {{peers:$index}} {{data_dir}}";
        let echo = |label: &str| {
            let log = log.display();
            json!(["sh", "-c", format!("echo {label} {all} >> {log}; echo n2")])
        };
        let options = json!({
            "command": ["{{node.id}}", all],
            "env": { "ALL": all },
            "files": { "{{node.id}}.conf": all },
            "reset": echo("reset"),
            "ready": { "command": echo("ready") },
            "stop": { "command": ["stop", all] },
            "status": echo("status"),
            "leader": echo("leader"),
            "members": { "add": echo("add {{member.id}} {{member.index}}"), "remove": ["true"] },
            "client": { "adapter": ["sh"] },
        });
        let system = CommandSystem::configure(&options).unwrap();
        let (one, two): (NodeId, NodeId) = ("n1".into(), "n2".into());
        let spec = specimen(&[one.clone(), two.clone()]);
        let other = NodeSpec {
            id: two.clone(),
            ..spec.clone()
        };
        system.reset(&spec).await.unwrap();
        let filled = "n1 1 n1,n2 2 data";
        let launch = system.launch(&spec);
        assert_eq!(launch.program, Some("n1".into()));
        assert_eq!(launch.args, [filled]);
        assert_eq!(launch.env, [("ALL".to_owned(), filled.to_owned())]);
        assert_eq!(launch.files, [("data/n1.conf".into(), filled.to_owned())]);
        assert_eq!(
            launch.stop,
            crate::node::StopMethod::Command(vec!["stop".into(), filled.into()])
        );
        system.launch(&other);
        let status = system.status(&one, spec.listen).await.unwrap();
        assert_eq!(status.leader, Some(two.clone()));
        let change = MemberChange::Add(two);
        let request = system.change_members(&one, spec.listen, &change);
        request.unwrap().await.unwrap();
        let log = std::fs::read_to_string(log).unwrap();
        let expected = ["reset", "ready", "status", "leader", "add n2 2"];
        assert_eq!(
            log,
            expected.map(|label| format!("{label} {filled}\n")).concat()
        );
    }

    #[test]
    fn members_change_only_with_a_status_that_can_confirm_it() {
        for (status, expected) in [(json!(["true"]), true), (Json::Null, false)] {
            let system = CommandSystem::configure(&json!({
                "command": ["sh"],
                "status": status,
                "members": { "add": ["true"], "remove": ["true"] },
                "client": { "adapter": ["sh"] },
            }));
            let (system, spec) = (system.unwrap(), specimen(&["n1".into()]));
            let change = MemberChange::Add(spec.id.clone());
            let request = system.change_members(&spec.id, spec.listen, &change);
            assert_eq!(request.is_some(), expected);
        }
    }

    /// The status of n1, one of two nodes, if its status command prints this text.
    async fn status_that_prints(text: &str, more: &Json) -> Status {
        let mut options = json!({
            "command": ["sh"],
            "ready": { "command": ["true"] },
            "status": ["printf", "%s", text],
            "client": { "adapter": ["sh"] },
        });
        let more = more.as_object().cloned().unwrap_or_default();
        options.as_object_mut().unwrap().extend(more);
        let system = CommandSystem::configure(&options).unwrap();
        let spec = specimen(&["n1".into(), "n2".into()]);
        system.launch(&spec);
        system.status(&spec.id, spec.listen).await.unwrap()
    }

    #[tokio::test]
    async fn a_node_with_a_leading_role_is_the_leader() {
        let (n1, n2): (NodeId, NodeId) = ("n1".into(), "n2".into());
        for (text, leader) in [
            ("leader", Some(&n1)),
            ("Primary\nsince 12:01", Some(&n1)),
            ("\"master\"", Some(&n1)),
            (r#"{"role": "leader"}"#, Some(&n1)),
            (
                r#"{"role": "leader", "leader": "http://127.0.0.1:7001"}"#,
                Some(&n1),
            ),
            (
                r#"{"role": "leader", "leader": true, "members": 3}"#,
                Some(&n1),
            ),
            (r#"{"role": "leader", "leader": "n2"}"#, Some(&n2)),
            (r#"{"role": "follower", "leader": "n2"}"#, Some(&n2)),
            (r#"{"role": "replica"}"#, None),
            (r#"{"ok": true}"#, None),
            ("follower of the leader", None),
            ("", None),
        ] {
            let status = status_that_prints(text, &Json::Null).await;
            assert_eq!(status.leader.as_ref(), leader, "{text}");
        }
        let named = json!({ "leader": ["echo", "n2"] });
        let status = status_that_prints("leader", &named).await;
        assert_eq!(status.leader, Some(n2), "`leader` decides");
    }
}
