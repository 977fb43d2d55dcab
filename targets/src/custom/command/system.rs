//! The system that the options describe: commands, and clients by adapter or HTTP.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use serde_json::Value as Json;
use tribunal_results::options::OptionError;
use tribunal_results::{Assumptions, NodeId, OperationKind, Reason};

use super::container::contain;
use super::errand;
use super::groups::{NodeGroup, group_of};
use super::image::Image;
use super::options::{HttpQuery, Options, ReadinessProbe, StopOption};
use super::probe::{self, LogSearch};
use super::status::{parse_status, version_in};
use super::template::TemplateVariables;
use super::test_template::ClientFiles;
use crate::custom::adapter::{AdapterPool, START_WITHIN};
use crate::node::{Launch, MemberChange, NodeSpec, Status, StopMethod};
use crate::target::{Client, ClientSpec, Configured, Facts, Pending, locked, numbered};

/// The file beside a container's data that has the number of its first process.
pub const PID_FILE: &str = "pid";
/// The port that nodes with addresses of their own are told.
const UNTOLD_PORT: u16 = 21_000;

#[derive(Debug)]
pub(super) struct StartedNode {
    spec: NodeSpec,
    version: Option<String>,
    pub(super) printed: LogSearch,
    pub(super) setup: Option<LogSearch>,
    /// Of its container, if it has one.
    pub(super) env: Vec<(String, String)>,
}

/// A system that a suite describes, in one run.
#[derive(Debug)]
pub struct CommandSystem {
    /// At least one.
    pub(super) groups: Vec<NodeGroup>,
    pub(super) common: Options,
    pub(super) nodes: Mutex<BTreeMap<NodeId, StartedNode>>,
    /// Variables for the environment of every process.
    pub(super) mark: Mutex<Vec<(String, String)>>,
    pub(super) client_files: Mutex<ClientFiles>,
    adapters: Arc<AdapterPool>,
    /// The addresses of nodes that are running already, when they were first needed.
    running: OnceLock<Vec<SocketAddr>>,
    #[cfg(feature = "http")]
    api: Option<Arc<crate::custom::http::HttpApi>>,
}

fn fill(words: &[String], variables: &TemplateVariables<'_>) -> io::Result<Vec<String>> {
    let filled = words.iter().map(|word| variables.fill(word));
    filled.collect::<Result<_, _>>().map_err(io::Error::other)
}

impl CommandSystem {
    fn new(groups: Vec<NodeGroup>, common: Options) -> Self {
        let adapter = common.client.adapter.clone().unwrap_or_default();
        let env = common.client.env.clone().into_iter().collect();
        Self {
            #[cfg(feature = "http")]
            api: common.client.http.clone().map(Arc::new),
            groups,
            common,
            nodes: Mutex::default(),
            mark: Mutex::default(),
            client_files: Mutex::default(),
            adapters: Arc::new(AdapterPool::new(adapter, env)),
            running: OnceLock::new(),
        }
    }

    pub(super) fn options(&self, node: &NodeId) -> &Options {
        let group = self.groups.iter().find(|group| group.has(node));
        group.map_or(&self.common, |group| &group.options)
    }

    /// The group that clients access; `None` if there is only one kind of node.
    pub(super) fn accessed(&self) -> Option<&str> {
        self.common.client.group.as_deref()
    }

    fn check_access(&self) -> Result<(), OptionError> {
        let names: Vec<&str> = self
            .groups
            .iter()
            .filter_map(|it| it.name.as_deref())
            .collect();
        let why = match self.accessed() {
            None if names.len() < 2 => return Ok(()),
            Some(group) if names.contains(&group) => return Ok(()),
            Some(group) if names.is_empty() => {
                format!("there is no group `{group}`: all nodes are alike")
            }
            Some(group) => format!("no group `{group}`; there are {}", names.join(", ")),
            None => format!("which group do clients access: {}?", names.join(", ")),
        };
        Err(OptionError::new("client.group", why))
    }

    /// A node that was started, and its version if the run has several.
    pub(super) fn started(&self, node: &NodeId) -> io::Result<(NodeSpec, Option<String>)> {
        let known = locked(&self.nodes);
        let known = known.get(node);
        let started = known.map(|known| (known.spec.clone(), known.version.clone()));
        started.ok_or_else(|| io::Error::other(format!("{node} was never started")))
    }

    fn listening_at(&self, address: SocketAddr) -> io::Result<NodeId> {
        let known = locked(&self.nodes);
        let mut specs = known.values().map(|known| &known.spec);
        let spec = specs.find(|spec| spec.listen == address);
        let node = spec.map(|spec| spec.id.clone());
        node.ok_or_else(|| io::Error::other(format!("no node at {address}")))
    }

    /// Runs a command for a node, in its container if it has one, and returns its output.
    async fn ask(&self, words: &[String], variables: &TemplateVariables<'_>) -> io::Result<String> {
        let mark = locked(&self.mark).clone();
        let spec = variables.spec;
        if self.options(&spec.id).image.is_none() {
            return errand::run(&fill(words, variables)?, &mark).await;
        }
        // There, the node is where it listens, not where the controller reaches it.
        let words = fill(
            words,
            &TemplateVariables {
                address: spec.listen,
                ..*variables
            },
        )?;
        let pid = self.container(&spec.id)?.unwrap_or_default();
        errand::run_within(pid, &words, &self.env_within(&spec.id)).await
    }

    /// The image of a node's group, if it runs in a container.
    fn image(&self, variables: &TemplateVariables<'_>) -> Option<Arc<Image>> {
        let name = self.options(&variables.spec.id).image.as_deref()?;
        Image::find(&variables.fill(name).ok()?).ok()
    }

    /// The address at which a node listens, given that of its machine.
    fn address_of(&self, node: &NodeId, address: SocketAddr) -> SocketAddr {
        if let Some(at) = self.place_among_running(node) {
            // Names were tried before the run; now they may have no address for a while.
            let nowhere = SocketAddr::from(([0, 0, 0, 0], 0));
            let resolve = |name: &String| name.to_socket_addrs().ok()?.next();
            let resolved = || {
                let names = self.common.running.iter();
                names.map(|name| resolve(name).unwrap_or(nowhere)).collect()
            };
            return self
                .running
                .get_or_init(resolved)
                .get(at)
                .copied()
                .unwrap_or(nowhere);
        }
        let options = self.options(node);
        let of_image = || Image::find(options.image.as_deref()?).ok()?.port();
        match options.port.or_else(of_image) {
            Some(port) => SocketAddr::new(address.ip(), port),
            None => address,
        }
    }

    /// The place of a node's address, if it is running already.
    fn place_among_running(&self, node: &str) -> Option<usize> {
        let number: usize = node.strip_prefix('n')?.parse().ok()?;
        let at = number.checked_sub(1)?;
        (at < self.common.running.len()).then_some(at)
    }

    /// The same node, with the ports at which it and the others listen.
    fn with_ports(&self, spec: &NodeSpec) -> NodeSpec {
        let peers = spec.peers.iter();
        let peers = peers.map(|(id, address)| (id.clone(), self.address_of(id, *address)));
        NodeSpec {
            listen: self.address_of(&spec.id, spec.listen),
            peers: peers.collect(),
            ..spec.clone()
        }
    }

    /// The names by which containers find each other: of groups, of nodes, and others.
    fn hosts(&self, variables: &TemplateVariables<'_>) -> String {
        let mut hosts = "127.0.0.1 localhost\n".to_owned();
        for (id, address) in variables.everyone() {
            let group = group_of(id).unwrap_or(id);
            let aliases = self.options(id).aliases.join(" ");
            // Writing to a string cannot fail.
            let _infallible = writeln!(hosts, "{} {group} {id} {aliases}", address.ip());
        }
        hosts
    }

    /// The output of the command, or the answer to the GET; `None` if there is neither.
    async fn answer(
        &self,
        (command, get): (&Option<Vec<String>>, &Option<HttpQuery>),
        variables: &TemplateVariables<'_>,
    ) -> io::Result<Option<String>> {
        if let Some(words) = command {
            return self.ask(words, variables).await.map(Some);
        }
        let Some(get) = get else {
            return Ok(None);
        };
        let fill = |text| variables.fill(text).map_err(io::Error::other);
        probe::get(
            &fill(&get.url)?,
            &fill(&get.value)?,
            self.common.client.tls(),
        )
        .await
        .map(Some)
    }

    async fn probe(&self, variables: &TemplateVariables<'_>) -> io::Result<()> {
        let text = |text: &str| variables.fill(text).map_err(io::Error::other);
        let ready = &self.options(&variables.spec.id).ready;
        if let Some(image) = self
            .image(variables)
            .filter(|_| *ready == ReadinessProbe::default())
        {
            return match (image.health(), variables.address.port()) {
                (Some(words), _) => self.ask(&words, variables).await.map(drop),
                // It does not say where it listens.
                (None, UNTOLD_PORT) => Ok(()),
                _ => probe::tcp(&variables.address.to_string()).await,
            };
        }
        match ready {
            ReadinessProbe::Started => Ok(()),
            ReadinessProbe::Assertions => self.check_set_up(variables.spec),
            ReadinessProbe::Tcp(address) => probe::tcp(&text(address)?).await,
            ReadinessProbe::Http(url) => probe::http(&text(url)?, self.common.client.tls()).await,
            ReadinessProbe::Command(words) => self.ask(words, variables).await.map(drop),
            ReadinessProbe::Log(wanted) => self.check_printed(variables.spec, &text(wanted)?),
        }
    }

    async fn how_is(&self, node: &NodeId, address: SocketAddr) -> io::Result<Status> {
        let (spec, version) = self.started(node)?;
        let address = self.address_of(node, address);
        let variables = TemplateVariables::of_running(&spec, address, version.as_deref());
        if let Err(why) = self.probe(&variables).await {
            return Err(io::Error::new(why.kind(), self.unready(&spec, &why)));
        }
        let mut status = Status {
            ready: true,
            ..Status::default()
        };
        let options = self.options(node);
        let asked = (&options.status, &options.status_http);
        if let Some(said) = self.answer(asked, &variables).await? {
            parse_status(&said, &mut status);
            // Some systems name the leader by a URL or a number, which is not the name of a node.
            let leader = status.leader.as_ref();
            if status.has_leading_role() && !leader.is_some_and(|it| spec.nodes.contains(it)) {
                status.leader = Some(node.clone());
            }
        }
        let asked = (&options.leader, &options.leader_http);
        if let Some(leader) = self.answer(asked, &variables).await? {
            status.leader = (!leader.is_empty()).then(|| leader.as_str().into());
        }
        Ok(status)
    }

    /// Every text was checked when the suite was read, so none fails now.
    fn launch_of(&self, spec: &NodeSpec, version: Option<&str>) -> Launch {
        let spec = &self.with_ports(spec);
        let variables = TemplateVariables {
            version,
            ..TemplateVariables::of(spec)
        };
        let text = |text: &String| variables.fill(text).unwrap_or_default();
        let options = self.options(&spec.id);
        let mut words = options.command.iter().map(text);
        let launch = Launch {
            program: words.next().map(PathBuf::from),
            args: words.collect(),
            env: (options.env.iter())
                .map(|(k, v)| (k.clone(), text(v)))
                .collect(),
            files: (options.files.iter())
                .map(|(path, content)| (spec.data.join(text(path)), text(content)))
                .collect(),
            stop: match &options.stop {
                StopOption::Terminate => StopMethod::Terminate,
                StopOption::Signal(signal) => StopMethod::Signal(*signal as i32),
                StopOption::Command(words) => StopMethod::Command(words.iter().map(text).collect()),
            },
            ..Launch::default()
        };
        let launch =
            match &options.image {
                None => launch,
                // That there is an image was checked before the run.
                Some(_) => contain(launch, options, &variables, self.hosts(&variables))
                    .unwrap_or_else(|why| Launch {
                        program: Some("sh".into()),
                        args: ["-c", r#"echo "$0" >&2; exit 1"#, &why]
                            .map(str::to_owned)
                            .into(),
                        ..Launch::default()
                    }),
            };
        let started = StartedNode {
            version: version.map(str::to_owned),
            printed: LogSearch::from_now(logs(spec)),
            setup: None,
            env: launch.env.clone(),
            spec: spec.clone(),
        };
        locked(&self.nodes).insert(spec.id.clone(), started);
        launch
    }

    /// Why the node is not ready, with the last line that it printed.
    fn unready(&self, spec: &NodeSpec, why: &io::Error) -> String {
        let last = logs(spec).into_iter().rev().find_map(|path| {
            let text = probe::tail(&path).ok()?;
            let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
            Some(line.to_owned())
        });
        match last {
            Some(line) => format!("{why}; the last line that it printed: {line}"),
            None => format!("{why}; it has printed nothing"),
        }
    }
}

fn logs(spec: &NodeSpec) -> Vec<PathBuf> {
    let dir = spec.data.parent().unwrap_or(&spec.data);
    ["stdout", "stderr"].map(|name| dir.join(name)).into()
}

impl Configured for CommandSystem {
    const FACTS: Facts = Facts {
        name: "command",
        about: "your own system: any program that the suite describes",
        claims: "whatever you expect of it",
        operations: &OperationKind::ALL,
        ..Facts::DEFAULT
    };

    fn configure(options: &Json) -> Result<Self, OptionError> {
        let groups = NodeGroup::read_all(options)?;
        let first = groups.first().map(|group| group.options.clone());
        let common = first.ok_or_else(|| OptionError::new("groups", "there is none"))?;
        Ok(Self::new(groups, common))
    }

    fn needs_own_address(&self) -> bool {
        let mut groups = self.groups.iter().map(|group| &group.options);
        groups.any(|options| options.image.is_some() || options.port.is_some())
    }

    fn runs_at(&self, node: &NodeId) -> Option<String> {
        let at = self.place_among_running(node)?;
        self.common.running.get(at).cloned()
    }

    fn installed(&self) -> Result<Option<String>, String> {
        self.common.client.check_certificates()?;
        for name in &self.common.running {
            let found = name.to_socket_addrs().map(|mut all| all.next());
            if !matches!(found, Ok(Some(_))) {
                return Err(format!("the address of the node {name} is unknown"));
            }
        }
        let images = self.images();
        let told = images
            .iter()
            .map(|name| Image::find(name).map(|image| image.told(name)));
        let told: Vec<String> = told.collect::<Result<_, _>>()?;
        if !told.is_empty() {
            return Ok(Some(told.join(", ")));
        }
        for group in &self.groups {
            let found = group.options.find_installed_programs();
            found.map_err(|reason| self.common.not_installed(&reason))?;
        }
        self.common.installed_version()
    }

    /// Without those whose names have variables: versions are filled in before.
    fn images(&self) -> Vec<String> {
        let images = self.groups.iter().filter_map(|it| it.options.image.clone());
        images.filter(|name| !name.contains("{{")).collect()
    }

    fn understands(&self, nodes: &[NodeId]) -> Result<Vec<OperationKind>, OptionError> {
        self.groups
            .iter()
            .try_for_each(|group| group.check(nodes))?;
        self.check_access()?;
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
            [NodeGroup { name: None, .. }] if !self.common.running.is_empty() => {
                numbered(1, self.common.running.len())
            }
            [NodeGroup { name: None, .. }] => numbered(1, count),
            groups => groups.iter().flat_map(NodeGroup::nodes).collect(),
        }
    }

    fn serves_clients(&self, node: &NodeId) -> bool {
        self.accessed()
            .is_none_or(|group| group_of(node) == Some(group))
    }

    fn starts_after(&self, node: &NodeId, other: &NodeId) -> bool {
        let group = self.groups.iter().find(|group| group.has(node));
        let needs = group
            .map(|group| group.needs.as_slice())
            .unwrap_or_default();
        needs.iter().any(|needed| group_of(other) == Some(needed))
    }

    fn mark(&self, name: &str, value: &str) {
        let mark = vec![(name.to_owned(), value.to_owned())];
        self.adapters.mark(&mark);
        *locked(&self.mark) = mark;
    }

    fn keep_client_files(&self, directory: &Path, asserts: bool) {
        *locked(&self.client_files) = ClientFiles {
            directory: directory.to_owned(),
            asserts,
        };
        if asserts {
            self.adapters.collect_assertions(directory);
        }
    }

    fn test_commands(&self) -> io::Result<Vec<String>> {
        self.find_test_commands()
    }

    fn opens_within(&self, timeout: Duration) -> Duration {
        timeout + START_WITHIN
    }

    async fn close(&self) {
        self.adapters.close().await;
    }

    fn starts_empty(&self) -> bool {
        let options = || self.groups.iter().map(|group| &group.options);
        // The volumes of containers are new.
        options().any(|it| it.reset.is_some()) || options().all(|it| it.image.is_some())
    }

    /// The system may check tokens only.
    fn knows_holders(&self) -> bool {
        false
    }

    fn names_leader(&self) -> bool {
        self.groups.iter().any(|NodeGroup { options, .. }| {
            let by_command = options.status.is_some() || options.leader.is_some();
            by_command || options.status_http.is_some() || options.leader_http.is_some()
        })
    }

    async fn reset(&self, spec: &NodeSpec) -> io::Result<()> {
        let Some(words) = &self.options(&spec.id).reset else {
            return Ok(());
        };
        self.ask(words, &TemplateVariables::of(&self.with_ports(spec)))
            .await
            .map(drop)
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        self.launch_of(spec, None)
    }

    fn launch_as(&self, spec: &NodeSpec, version: &str) -> Launch {
        self.launch_of(spec, Some(version))
    }

    async fn status(&self, node: Option<&NodeId>, address: SocketAddr) -> io::Result<Status> {
        let node = match node {
            Some(node) => node.clone(),
            None => self.listening_at(address)?,
        };
        self.how_is(&node, address).await
    }

    /// The field `version` of its status.
    async fn told_version(&self, node: &NodeId, address: SocketAddr) -> Option<String> {
        let (spec, version) = self.started(node).ok()?;
        let address = self.address_of(node, address);
        let variables = TemplateVariables::of_running(&spec, address, version.as_deref());
        let options = self.options(node);
        let asked = (&options.status, &options.status_http);
        let said = self.answer(asked, &variables).await.ok()??;
        version_in(&said)
    }

    async fn open(&self, spec: &ClientSpec) -> Result<Box<dyn Client>, Reason> {
        let nodes = spec.nodes.iter();
        let nodes = nodes.map(|(id, address)| (id.clone(), self.address_of(id, *address)));
        let spec = &ClientSpec {
            address: self.address_of(&spec.node, spec.address),
            nodes: nodes.collect(),
            ..spec.clone()
        };
        #[cfg(feature = "http")]
        if let Some(api) = &self.api {
            let authority = self.runs_at(&spec.node);
            return crate::custom::http::client::open_as(Arc::clone(api), spec, authority).await;
        }
        if let Some(directory) = &self.common.client.test_template {
            return Ok(Box::new(self.test_client(directory, spec)?));
        }
        self.adapters.open(spec).await
    }

    fn change_members<'a>(
        &'a self,
        (node, address): (&'a NodeId, SocketAddr),
        change: &'a MemberChange,
    ) -> Option<Pending<'a, Result<(), Reason>>> {
        let members = self.common.members.as_ref()?;
        Some(Box::pin(async move {
            let (words, member) = match change {
                MemberChange::Add(member) => (&members.add, member),
                MemberChange::Remove(member) => (&members.remove, member),
            };
            let asking = async {
                let ((spec, version), (other, _)) = (self.started(node)?, self.started(member)?);
                let variables = TemplateVariables {
                    spec: &spec,
                    address: self.address_of(node, address),
                    member: Some((member, other.listen)),
                    version: version.as_deref(),
                };
                self.ask(words, &variables).await
            };
            let failed = |e: io::Error| Reason::new("command-failed", e.to_string());
            asking.await.map(drop).map_err(failed)
        }))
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
        let said = dir.path().join("said");
        let all = "{{node.id}} {{node.index}} {{nodes}} {{peers:$index}} {{data_dir}}";
        let say = |what: &str| {
            let said = said.display();
            json!(["sh", "-c", format!("echo {what} {all} >> {said}; echo n2")])
        };
        let options = json!({
            "command": ["{{node.id}}", all],
            "env": { "ALL": all },
            "files": { "{{node.id}}.conf": all },
            "reset": say("reset"),
            "ready": { "command": say("ready") },
            "stop": { "command": ["stop", all] },
            "status": say("status"),
            "leader": say("leader"),
            "members": { "add": say("add {{member.id}} {{member.index}}"), "remove": ["true"] },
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
            StopMethod::Command(vec!["stop".into(), filled.into()])
        );
        system.launch(&other);
        let status = system.status(Some(&one), spec.listen).await.unwrap();
        assert_eq!(status.leader, Some(two.clone()));
        let change = MemberChange::Add(two);
        let asked = system.change_members((&one, spec.listen), &change);
        asked.unwrap().await.unwrap();
        let said = std::fs::read_to_string(said).unwrap();
        let expected = ["reset", "ready", "status", "leader", "add n2 2"];
        assert_eq!(
            said,
            expected.map(|what| format!("{what} {filled}\n")).concat()
        );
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
        system.status(Some(&spec.id), spec.listen).await.unwrap()
    }

    #[tokio::test]
    async fn a_node_whose_role_is_a_leaders_leads() {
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
