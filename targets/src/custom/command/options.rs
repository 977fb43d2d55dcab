//! The options of the target `command`, and their checks.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::options::{OptionError, decode};
use tribunal_results::{NodeId, OperationKind};

use super::template::{TemplateVariables, specimen, stray_variable, with_version};
use crate::custom::http::{HttpApi, HttpTls, NO_HTTP, check_pointer};
use crate::node::NodeSpec;
use crate::target::program;

/// How a node is stopped at the end of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub enum StopOption {
    /// By SIGTERM, and by SIGKILL if it does not end within three seconds.
    #[default]
    Terminate,
    /// By another signal, such as `INT`.
    Signal(StopSignal),
    /// By a command.
    Command(Vec<String>),
}

/// The signals that systems understand as a request to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[allow(missing_docs, reason = "each is the signal of its name")]
pub enum StopSignal {
    Hup = 1,
    Int = 2,
    Quit = 3,
    Kill = 9,
    Usr1 = 10,
    Usr2 = 12,
    Term = 15,
}

/// When a node is ready.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadinessProbe {
    /// When it accepts a connection at this address.
    Tcp(String),
    /// When it answers a GET of this URL with a status from 200 to 299.
    Http(String),
    /// When a line that it has printed since its start contains this text.
    Log(String),
    /// When this command ends with exit code 0.
    Command(Vec<String>),
    /// As soon as it runs: for nodes that do not listen.
    Started,
    /// When it says so by `antithesis_setup`, as the SDKs of Antithesis do.
    Assertions,
}

impl Default for ReadinessProbe {
    fn default() -> Self {
        Self::Tcp("{{node.addr}}".into())
    }
}

/// How to interpret the lines of a node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CrashPatterns {
    /// Lines with one of these texts are crashes, in addition to the usual patterns.
    pub patterns: Vec<String>,
    /// Lines with one of these texts are not crashes.
    pub harmless: Vec<String>,
}

/// A GET request to a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpQuery {
    /// The `http://` or `https://` URL.
    pub url: String,
    /// The place of the value in the answer's body, as a JSON pointer; the whole body if absent.
    #[serde(default)]
    pub value: String,
}

impl HttpQuery {
    fn check(&self, path: &str, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
        if !cfg!(feature = "http") {
            return Err(OptionError::new(path, NO_HTTP));
        }
        check_url(&format!("{path}.url"), &self.url, variables)?;
        filled(&format!("{path}.value"), &self.value, variables)?;
        check_pointer(&self.value).map_err(|why| OptionError::new(format!("{path}.value"), why))
    }
}

/// Commands that add and remove members. In them, `{{member.id}}` and `{{member.addr}}` stand for
/// the member, and `node` for the node that is asked.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberCommands {
    /// Adds a member.
    pub add: Vec<String>,
    /// Removes a member.
    pub remove: Vec<String>,
}

/// How clients access the system: by an adapter, by HTTP, or by the commands of its own tests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClientOptions {
    /// A program that speaks JSON lines, with its arguments.
    pub adapter: Option<Vec<String>>,
    /// Variables to add to the adapter's environment.
    pub env: BTreeMap<String, String>,
    /// The operations that clients support; all if absent.
    pub operations: Option<Vec<OperationKind>>,
    /// Requests over HTTP.
    pub http: Option<HttpApi>,
    /// The directory with the commands of the project's own tests, in the container of the node if it
    /// has one.
    pub test_template: Option<String>,
    /// The group of nodes that clients access, if there are several.
    pub group: Option<String>,
}

/// The description of a system in a suite.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Options {
    /// The program of a node, and its arguments; in a container, instead of the image's.
    #[serde(default)]
    pub command: Vec<String>,
    /// The container image in which nodes run, or a directory with its files.
    pub image: Option<String>,
    /// What the image starts with the command, instead of its own program for that.
    pub entrypoint: Option<Vec<String>>,
    /// The user in the container, instead of the image's.
    pub user: Option<String>,
    /// The working directory in the container, instead of the image's.
    pub working_dir: Option<String>,
    /// What the container has of this machine: `PATH`, `NAME:PATH` or `DIRECTORY:PATH`, perhaps with
    /// `:ro`.
    #[serde(default)]
    pub volumes: Vec<String>,
    /// Other names under which nodes in containers find these.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Where a node listens if it is not told its address. It then has an address of its own.
    pub port: Option<u16>,
    /// A command that prints the system's name and version, and fails if it is not installed.
    pub version: Option<Vec<String>>,
    /// How to install the system, for the error if it is missing.
    pub install: Option<String>,
    /// Variables to add to the environment of the nodes.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Files to write before each start, by their paths within the data directory.
    #[serde(default)]
    pub files: BTreeMap<String, String>,
    /// Removes the data of earlier runs; run for each node before any is started.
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
    /// `leader`, `detail`, `members`.
    pub status: Option<Vec<String>>,
    /// A GET request for the status, instead of the command.
    pub status_http: Option<HttpQuery>,
    /// A command that prints the name of the leader.
    pub leader: Option<Vec<String>>,
    /// A GET request for the name of the leader, instead of the command.
    pub leader_http: Option<HttpQuery>,
    /// How members are added and removed.
    pub members: Option<MemberCommands>,
    /// Whether each node tells the others one address, at which all of them dial it.
    #[serde(default)]
    pub advertises: bool,
    /// The addresses of nodes that are running already, of which the command only stands for one.
    #[serde(default)]
    pub running: Vec<String>,
    /// How clients access the system.
    pub client: ClientOptions,
}

impl Options {
    /// Parses the options.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    pub fn read(options: &Json) -> Result<Self, OptionError> {
        let read: Self = decode(options)?;
        if options.get("command").is_none() && read.image.is_none() {
            return Err(OptionError::new("", "missing field `command`"));
        }
        Ok(read)
    }

    /// Checks what only containers have.
    fn check_container(&self, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
        if let Some(image) = &self.image {
            filled("image", image, variables)?;
            let outside = [
                ("reset", self.reset.is_some()),
                ("stop.command", matches!(self.stop, StopOption::Command(_))),
            ];
            if let Some((path, _)) = outside.iter().find(|(_, is_given)| *is_given) {
                let why = "a container has no such command: its volumes are new in each run, and it \
                           ends by a signal";
                return Err(OptionError::new(*path, why));
            }
            for (at, volume) in self.volumes.iter().enumerate() {
                filled(&format!("volumes[{at}]"), volume, variables)?;
            }
            let entrypoint = self.entrypoint.iter().flatten().enumerate();
            for (at, word) in entrypoint {
                filled(&format!("entrypoint[{at}]"), word, variables)?;
            }
            return Ok(());
        }
        let given = [
            ("entrypoint", self.entrypoint.is_some()),
            ("user", self.user.is_some()),
            ("working_dir", self.working_dir.is_some()),
            ("volumes", !self.volumes.is_empty()),
            ("aliases", !self.aliases.is_empty()),
        ];
        match given.iter().find(|(_, is_given)| *is_given) {
            Some((path, _)) => Err(OptionError::new(*path, "only with `image`")),
            None => Ok(()),
        }
    }

    /// Checks that the options fit these nodes, and that every program can be started.
    ///
    /// # Errors
    /// The path and nature of the first wrong option.
    pub fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        self.check_for(&specimen(nodes))
    }

    /// Whether the command for the version asks the program of one of several versions.
    pub(super) fn tells_version_of_program(&self) -> bool {
        let mut words = self.version.iter().flatten();
        words.any(|word| with_version(word, "").is_some())
    }

    /// The error for a system that is not installed, with the remedy.
    pub(super) fn not_installed(&self, reason: &str) -> String {
        let install = self.install.as_deref();
        let install = install.map(|how| format!("; install it: `{how}`"));
        format!(
            "it is not installed: {reason}{}",
            install.unwrap_or_default()
        )
    }

    /// Runs the command of `version`, and returns the first line that it prints.
    pub(super) fn installed_version(&self) -> Result<Option<String>, String> {
        let version = self.version.as_deref();
        let version = version.filter(|_| !self.tells_version_of_program());
        let Some([name, arguments @ ..]) = version else {
            return Ok(None);
        };
        let output = program::find(name).and_then(|path| {
            let mut command = std::process::Command::new(path);
            command.args(arguments);
            program::output_of(command)
        });
        let output = output.map_err(|reason| self.not_installed(&reason))?;
        let mut lines = output.text.lines().filter(|line| !line.trim().is_empty());
        if output.succeeded {
            Ok(lines.next().map(str::to_owned))
        } else {
            Err(self.not_installed(lines.next_back().unwrap_or("no version")))
        }
    }

    /// Looks in `PATH` for the programs that `install` provides: those of the node and the adapter.
    pub(super) fn find_installed_programs(&self) -> Result<(), String> {
        if self.install.is_none() || self.image.is_some() {
            return Ok(());
        }
        let adapter = self.client.adapter.as_ref().and_then(|words| words.first());
        let programs = self.command.first().into_iter().chain(adapter);
        programs
            .filter(|name| !name.contains('/') && !name.contains("{{"))
            .try_for_each(|name| program::find(name).map(drop))
    }

    /// Checks that the options make sense for a node, and that every program can be started.
    pub(super) fn check_for(&self, spec: &NodeSpec) -> Result<(), OptionError> {
        let plain = TemplateVariables {
            // The suite's reader knows whether the run has versions.
            version: Some("version"),
            ..TemplateVariables::of(spec)
        };
        let with_member = TemplateVariables {
            member: Some((&spec.id, spec.listen)),
            ..plain
        };
        let version = self.version.iter().flatten();
        let version = version.map(|word| with_version(word, "").unwrap_or_else(|| word.clone()));
        none_with_variables("version", &version.collect::<Vec<_>>())?;
        without_variables("install", self.install.as_deref().unwrap_or_default())?;
        let version = self.version.iter().flatten().next();
        if version.is_some_and(|name| program::find(name).is_err())
            || self.find_installed_programs().is_err()
        {
            // If the system is not installed, the suite is not wrong.
            return Ok(());
        }
        self.check_container(&plain)?;
        // In a container, programs are those of the image.
        let words = match self.image.is_some() {
            true => words_of_image,
            false => words,
        };
        words("command", &self.command, &plain)?;
        self.check_texts(&plain)?;
        (self.reset.iter()).try_for_each(|command| words("reset", command, &plain))?;
        match &self.ready {
            ReadinessProbe::Tcp(address) => filled("ready.tcp", address, &plain)?,
            ReadinessProbe::Http(url) => check_url("ready.http", url, &plain)?,
            ReadinessProbe::Log(text) => filled("ready.log", text, &plain)?,
            ReadinessProbe::Command(command) => words("ready.command", command, &plain)?,
            ReadinessProbe::Started | ReadinessProbe::Assertions => {}
        }
        if let StopOption::Command(command) = &self.stop {
            words("stop.command", command, &plain)?;
        }
        let asked = [
            ("status", &self.status, &self.status_http),
            ("leader", &self.leader, &self.leader_http),
        ];
        for (path, command, get) in asked {
            let by_http = format!("{path}_http");
            if command.is_some() && get.is_some() {
                let why = format!("only one of `{path}` and `{by_http}`");
                return Err(OptionError::new(by_http, why));
            }
            command.iter().try_for_each(|c| words(path, c, &plain))?;
            get.iter().try_for_each(|get| get.check(&by_http, &plain))?;
        }
        if let Some(members) = &self.members {
            words("members.add", &members.add, &with_member)?;
            words("members.remove", &members.remove, &with_member)?;
        }
        self.client.check(&plain)
    }

    /// Checks the variables in `env`, `files` and `crash`.
    fn check_texts(&self, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
        for (name, value) in &self.env {
            without_variables("env", name)?;
            filled(&format!("env.{name}"), value, variables)?;
        }
        for (path, content) in &self.files {
            // The name of a file may contain dots, which separate the parts of an option's path.
            filled("files", path, variables)?;
            check_path(path)?;
            filled("files", content, variables)?;
        }
        for (path, lines) in [
            ("crash.patterns", &self.crash.patterns),
            ("crash.harmless", &self.crash.harmless),
        ] {
            none_with_variables(path, lines)?;
        }
        Ok(())
    }
}

impl ClientOptions {
    /// The settings for HTTPS, which probes use, too.
    pub(super) fn tls(&self) -> Option<&HttpTls> {
        self.http.as_ref()?.tls.as_ref()
    }

    /// Checks that the files for HTTPS are usable.
    pub(super) fn check_certificates(&self) -> Result<(), String> {
        #[cfg(feature = "http")]
        self.tls().map(HttpTls::client_config).transpose()?;
        Ok(())
    }

    fn check(&self, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
        let adapter = match (&self.adapter, &self.http, &self.test_template) {
            (Some(adapter), None, None) => adapter,
            (None, Some(api), None) => return api.check().map_err(|e| under("client.http", &e)),
            (None, None, Some(_)) => return Ok(()),
            (None, None, None) => {
                let message = "a client needs an `adapter`, a program that speaks JSON lines such \
                               as [python3, \"{{suite.dir}}/client.py\"], or `http`";
                return Err(OptionError::new("client", message));
            }
            _ => {
                let message = "a client is one of `adapter`, `http` and `test_template`";
                return Err(OptionError::new("client", message));
            }
        };
        for (name, value) in &self.env {
            without_variables("client.env", name)?;
            without_variables(&format!("client.env.{name}"), value)?;
        }
        if let Some(at) = adapter.iter().position(|word| word.contains("{{")) {
            let message = "an adapter is told its node by `open`, so its command has no variables \
                           but suite.dir (in a suite's file)";
            return Err(OptionError::new(format!("client.adapter[{at}]"), message));
        }
        words("client.adapter", adapter, variables)
    }

    /// The operations that clients support.
    pub fn operations(&self) -> Vec<OperationKind> {
        match (&self.operations, &self.http) {
            (Some(operations), _) => operations.clone(),
            (None, _) if self.test_template.is_some() => vec![OperationKind::Custom],
            (None, Some(api)) => api.kinds(),
            (None, None) => OperationKind::ALL.to_vec(),
        }
    }
}

fn under(above: &str, error: &OptionError) -> OptionError {
    let path = match error.path.as_str() {
        "" => above.to_owned(),
        path => format!("{above}.{path}"),
    };
    OptionError::new(path, &error.message)
}

/// Checks that the variables in a command exist, and that its program can be started.
fn words(
    path: &str,
    command: &[String],
    variables: &TemplateVariables<'_>,
) -> Result<(), OptionError> {
    let Some(first) = command.first() else {
        let message = "a command needs a program: [program, argument, ...]";
        return Err(OptionError::new(path, message));
    };
    for (i, word) in command.iter().enumerate() {
        filled(&format!("{path}[{i}]"), word, variables)?;
    }
    if first.contains("{{") {
        return Ok(());
    }
    let found = program::find(first).map(drop);
    found.map_err(|why| OptionError::new(format!("{path}[0]"), why))
}

fn words_of_image(
    path: &str,
    command: &[String],
    variables: &TemplateVariables<'_>,
) -> Result<(), OptionError> {
    let mut words = command.iter().enumerate();
    words.try_for_each(|(i, word)| filled(&format!("{path}[{i}]"), word, variables))
}

fn filled(path: &str, text: &str, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
    let filled = variables.fill(text).map(drop);
    filled.map_err(|why| OptionError::new(path, why))
}

/// Checks that a text has no variables, since none are filled in there.
fn without_variables(path: &str, text: &str) -> Result<(), OptionError> {
    let Some(name) = stray_variable(text) else {
        return Ok(());
    };
    let advice = match path.starts_with("client") {
        true => "`open` tells the adapter its node",
        false => "only {{suite.dir}} is filled in, in a suite's file",
    };
    let message = format!("`{{{{{name}}}}}` has no value here: {advice}");
    Err(OptionError::new(path, message))
}

fn none_with_variables(path: &str, texts: &[String]) -> Result<(), OptionError> {
    let mut texts = texts.iter().enumerate();
    texts.try_for_each(|(i, text)| without_variables(&format!("{path}[{i}]"), text))
}

fn check_url(path: &str, url: &str, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
    filled(path, url, variables)?;
    match url.starts_with("http://") || url.starts_with("https://") {
        true => Ok(()),
        false => Err(OptionError::new(
            path,
            "a URL that begins with http:// or https://",
        )),
    }
}

/// Checks that a path is within the data directory.
fn check_path(path: &str) -> Result<(), OptionError> {
    let inside = |part| matches!(part, Component::Normal(_));
    match !path.is_empty() && Path::new(path).components().all(inside) {
        true => Ok(()),
        false => {
            let message = format!("`{path}` must be a path within the node's data directory");
            Err(OptionError::new("files", message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::rows;
    use serde_json::json;

    fn check(options: Json) -> Result<(), OptionError> {
        Options::read(&options)?.check(&["n1".into(), "n2".into()])
    }

    /// The options of a system that can be started, with one field changed.
    fn with(field: &str, value: Json) -> Json {
        let mut options = json!({ "command": ["sh", "-c", "{{node.addr}}"],
                                  "client": { "adapter": ["sh"] } });
        options[field] = value;
        options
    }

    #[test]
    fn what_can_be_started_is_accepted() {
        let table = r#"
            env | { "PEERS": "{{peers}}" }
            files | { "etc/node.conf": "port {{node.port}}" }
            ready | { "http": "http://{{node.addr}}/health" }
            ready | { "log": "listening" }
            stop | "terminate"
            stop | { "signal": "INT" }
            stop | { "command": ["true"] }
            status | ["echo", "{{node.id}}"]
            status_http | { "url": "http://{{node.addr}}/status" }
            leader_http | { "url": "http://{{node.addr}}/raft", "value": "/leader" }
            members | { "add": ["echo", "{{member.addr}}"], "remove": ["true"] }
            crash | { "patterns": ["BUG"], "harmless": ["FATAL: role"] }"#;
        for [field, value] in rows(table) {
            let value = serde_json::from_str(value).unwrap();
            assert_eq!(check(with(field, value)), Ok(()), "{field}");
        }
    }

    #[test]
    fn each_mistake_is_told_at_its_place() {
        let table = r#"
            command | [] | command | needs a program
            command | ["no-such-program-x"] | command[0] | PATH
            command | ["sh", "{{node.adr}}"] | command[1] | node.addr
            env | { "A": "{{peer.n3.addr}}" } | env.A | n1, n2
            files | { "../x": "" } | files | within
            files | { "/x": "" } | files | within
            ready | { "http": "ftp://x" } | ready.http | http://
            ready | { "udp": "x" } | ready | udp
            stop | { "signal": "FOO" } | stop.signal | FOO
            status | ["sh", "{{member.id}}"] | status[1] | unknown variable
            leader_http | { "url": "{{node.addr}}" } | leader_http.url | http://
            status_http | { "url": "http://x", "value": "role" } | status_http.value | pointer
            client | {} | client | adapter
            client | { "adapter": ["sh", "{{node.addr}}"] } | client.adapter[1] | open
            client | { "adapter": ["sh"], "operations": ["reed"] } | client.operations[0] | reed
            prot | 1 | prot | prot"#;
        for [field, value, path, words] in rows(table) {
            let error = check(with(field, serde_json::from_str(value).unwrap())).unwrap_err();
            assert_eq!(error.path, path, "{field}: {value}: {error}");
            assert!(error.message.contains(words), "{error}");
        }
    }

    #[test]
    fn a_node_is_asked_in_one_way() {
        let mut options = with("leader", json!(["echo", "n1"]));
        options["leader_http"] = json!({ "url": "http://{{node.addr}}/" });
        let told = Options::read(&options).unwrap().check(&["n1".into()]);
        assert_eq!(told.unwrap_err().path, "leader_http");
    }

    /// Where a text can stand in an option, and whether it can be checked there.
    fn places(option: &str, text: &str) -> Vec<Json> {
        match option {
            "command" | "reset" | "status" | "leader" | "version" => vec![json!(["echo", text])],
            "install" | "image" | "port" => vec![json!(text)],
            "env" => vec![json!({ "A": text })],
            "files" => vec![json!({ "a": text }), json!({ text: "" })],
            "ready" => vec![
                json!({ "tcp": text }),
                json!({ "http": format!("http://{text}") }),
                json!({ "log": text }),
                json!({ "command": ["echo", text] }),
            ],
            "stop" => vec![json!({ "command": ["echo", text] })],
            "crash" => vec![json!({ "patterns": [text] }), json!({ "harmless": [text] })],
            "status_http" | "leader_http" => vec![
                json!({ "url": format!("http://{text}") }),
                json!({ "url": "http://x", "value": format!("/{text}") }),
            ],
            "members" => vec![
                json!({ "add": ["echo", text], "remove": ["true"] }),
                json!({ "add": ["true"], "remove": ["echo", text] }),
            ],
            "client" => {
                let call = |field: &str, value: Json| {
                    let mut call = json!({ "method": "GET", "path": "/" });
                    call[field] = value;
                    json!({ "http": { "operations": { "read": call } } })
                };
                vec![
                    json!({ "adapter": ["sh", text] }),
                    json!({ "adapter": ["sh"], "env": { "A": text } }),
                    json!({ "http": { "headers": { "A": text },
                                      "operations": { "read": { "method": "GET", "path": "/" } } } }),
                    call("path", json!(format!("/{text}"))),
                    call("body", json!(text)),
                    call("value", json!(format!("/{text}"))),
                    call("answer", json!(text)),
                ]
            }
            other => panic!("how is a text put into `{other}`?"),
        }
    }

    /// The documentation lists the options and the variables, and where these work.
    #[test]
    fn each_variable_works_in_each_option_where_the_page_says_so_and_is_refused_elsewhere() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/your-system.md");
        let page = std::fs::read_to_string(page).unwrap();
        let quoted = |text: &str| -> Vec<String> {
            let words = text.split('`').skip(1).step_by(2);
            words.map(str::to_owned).collect()
        };
        let column = |head: &str| -> Vec<String> {
            let rows = page.split_once(head).unwrap().1.lines().skip(2);
            let rows = rows.take_while(|row| row.starts_with('|'));
            rows.flat_map(|row| quoted(row.split('|').nth(1).unwrap()))
                .collect()
        };
        let sentence = page.split_once("Variables work in ").unwrap().1;
        let works = quoted(sentence.split_once(". ").unwrap().0);
        let options = column("| option | meaning | default |\n");
        let mut variables = column("| variable | value |\n");
        let forms = ["{{cluster:$index=http://$addr}}", "{{peers[ ]:$id}}"];
        variables.extend(forms.map(str::to_owned));
        assert!(
            works.len() > 9 && options.len() > works.len(),
            "{options:?}"
        );
        assert!(variables.len() > 15, "{variables:?}");
        // The options of a group are those of the system.
        let others = ["advertises", "groups"].map(str::to_owned);
        for option in options.iter().filter(|option| !others.contains(option)) {
            for variable in &variables {
                // The suite's reader has filled in the first two; the others need a group.
                let is_filled = variable == "{{suite.dir}}" || variable == "{{env.NAME}}";
                if is_filled || variable.starts_with("{{store") {
                    continue;
                }
                let is_member = variable.starts_with("{{member.");
                let expected = works.contains(option) && (!is_member || option == "members")
                    || option == "version" && variable == "{{version}}";
                for value in places(option, variable) {
                    let checked = check(with(option, value.clone()));
                    assert_eq!(checked.is_ok(), expected, "{variable} in {option}: {value}");
                    let path = checked.err().map(|error| error.path).unwrap_or_default();
                    assert!(
                        path.is_empty() || path.starts_with(option.as_str()),
                        "{path}"
                    );
                }
            }
        }
    }
}
