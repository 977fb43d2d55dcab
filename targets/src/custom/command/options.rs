//! The options of the target `command`, and their checks.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::options::{OptionError, decode};
use tribunal_results::{NodeId, OperationKind};

use super::checks::{
    check_host_command, check_image_command, check_member_template, check_program,
    check_relative_path, check_template, check_url, prefix_error_path, reject_variables,
    reject_variables_in_all,
};
use super::command_line::CommandLine;
use super::members::MemberOptions;
use super::template::{TemplateVariables, specimen, with_version};
use crate::custom::http::config::HttpConfig;
use crate::custom::http::{HttpTls, NO_HTTP, check_json_pointer};
use crate::node::NodeSpec;
use crate::node::service::lifecycle::RestartPolicy;
use crate::target::program;
use crate::target::short_command::ShortCommand;
use crate::target::uses::ClientUses;

/// How a node is stopped at the end of the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub enum StopOption {
    /// SIGTERM, followed by SIGKILL if the node has not exited within three seconds.
    #[default]
    Terminate,
    /// The signal to send instead of SIGTERM.
    Signal(StopSignal),
    /// The command that stops the node.
    Command(Vec<String>),
}

/// The signals that can request a node to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[allow(
    missing_docs,
    reason = "the variants need no docs: they are named after Unix signals"
)]
pub enum StopSignal {
    Hup = 1,
    Int = 2,
    Quit = 3,
    Kill = 9,
    Usr1 = 10,
    Usr2 = 12,
    Term = 15,
}

/// How to detect that a node is ready.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReadinessProbe {
    /// The node is ready when it accepts a TCP connection at this address.
    Tcp(String),
    /// The node is ready when it answers a GET of this URL with a status from 200 to 299.
    Http(String),
    /// The node is ready when a line that it has printed since its start contains this text.
    Log(String),
    /// The node is ready when this command exits with code 0.
    Command(Vec<String>),
    /// The node is ready as soon as its process runs. Meant for nodes that listen on no port.
    Started,
    /// The node is ready when it writes `antithesis_setup` to its assertion file, as the Antithesis
    /// SDKs do.
    Assertions,
}

impl Default for ReadinessProbe {
    fn default() -> Self {
        Self::Tcp("{{node.addr}}".into())
    }
}

/// How to interpret the lines of a node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CrashPatterns {
    /// A log line that contains one of these strings is reported as a crash, in addition to lines
    /// that match the built-in crash patterns.
    pub patterns: Vec<String>,
    /// A log line that contains one of these strings is never reported as a crash.
    pub harmless: Vec<String>,
}

/// A GET request to a node.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HttpQuery {
    /// The `http://` or `https://` URL.
    pub url: String,
    /// A JSON pointer to the value in the response body; the whole body if absent.
    #[serde(default)]
    pub value: String,
}

impl HttpQuery {
    fn check(&self, path: &str, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
        if !cfg!(feature = "http") {
            return Err(OptionError::new(path, NO_HTTP));
        }
        check_url(&format!("{path}.url"), &self.url, variables)?;
        check_template(&format!("{path}.value"), &self.value, variables)?;
        check_json_pointer(&self.value)
            .map_err(|message| OptionError::new(format!("{path}.value"), message))
    }
}

/// How clients access the system: through an adapter, over HTTP, or by running commands from the
/// tested project's own test suite.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClientConfig {
    /// A program that speaks JSON lines, with its arguments.
    pub(crate) adapter: Option<Vec<String>>,
    /// Variables to add to the adapter's environment.
    pub(crate) env: BTreeMap<String, String>,
    /// The operations that clients support; all if absent. Names that are not built in stand for
    /// custom operations.
    #[serde(deserialize_with = "deserialize_operations")]
    #[schemars(with = "Option<Vec<String>>")]
    pub(crate) operations: Option<Vec<OperationKind>>,
    /// How runs may use the client, besides one call at a time: `reuse`, `share`, `cancel`, `wait` and
    /// `readers`. To cancel only some operations, write `{ cancel: [release] }`.
    pub(crate) supports: ClientUses,
    /// The HTTP request for each operation, instead of an adapter.
    pub(crate) http: Option<Arc<HttpConfig>>,
    /// The directory that contains the tested project's own test commands. If the node runs in a
    /// container, this is a path inside the container.
    pub(crate) test_template: Option<String>,
    /// The group of nodes that clients access, if there are several.
    pub(crate) group: Option<String>,
}

pub(super) fn deserialize_operations<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<OperationKind>>, D::Error> {
    let names = Option::<Vec<String>>::deserialize(deserializer)?;
    let kind = |name: &String| OperationKind::from_name(name).unwrap_or(OperationKind::Custom);
    Ok(names.map(|names| names.iter().map(kind).collect()))
}

/// The largest pipe that an ordinary user may create, by default.
const STDIN_BYTES_MAX: usize = 1 << 20;

/// The description of a system in a suite.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CommandOptions {
    /// The program of a node, and its arguments. In a container, this overrides the image's default
    /// command.
    #[serde(default)]
    pub(crate) command: Vec<String>,
    /// The command of each node, instead of `command`, as it is typed in a shell or as a list of words.
    /// This needs `client_ports`.
    #[serde(default)]
    pub(crate) commands: Vec<CommandLine>,
    /// A Procfile whose entries are the `commands`. The path is relative to the suite.
    pub(crate) procfile: Option<String>,
    /// The port of localhost at which each node serves clients. The nodes may then use any ports of
    /// localhost, since each gets a private network into which the ports of its peers are mirrored.
    #[serde(default)]
    pub(crate) client_ports: Vec<u16>,
    /// The container image in which nodes run, or a directory with its files.
    pub(crate) image: Option<String>,
    /// Overrides the image's entry point.
    pub(crate) entrypoint: Option<Vec<String>>,
    /// The user in the container, instead of the image's.
    pub(crate) user: Option<String>,
    /// The project's directory, relative to the suite. Each node works in a private view of it, and has
    /// a private `/tmp`. The default is the directory of `procfile`, if there is one. With `image`, this
    /// is the working directory in the container instead.
    pub(crate) working_dir: Option<String>,
    /// Mounts of the container: `PATH`, `NAME:PATH` or `DIRECTORY:PATH`, optionally with `:ro`.
    #[serde(default)]
    pub(crate) volumes: Vec<String>,
    /// Additional host names by which other containers reach these nodes.
    #[serde(default)]
    pub(crate) aliases: Vec<String>,
    /// The port of a node that always listens on a fixed port, instead of being told its address.
    /// If this is set, each node gets its own IP address.
    pub(crate) port: Option<u16>,
    /// A command that prints the system's name and version, and fails if it is not installed.
    pub(crate) version: Option<Vec<String>>,
    /// Installation instructions, which the error message shows if the system is not installed.
    pub(crate) install: Option<String>,
    /// Variables to add to the environment of the nodes.
    #[serde(default)]
    pub(crate) env: BTreeMap<String, String>,
    /// Files to write before each start, by their paths within the data directory.
    #[serde(default)]
    pub(crate) files: BTreeMap<String, String>,
    /// Text that a node reads on its standard input at each start, up to 1 MiB. The input then stays
    /// open, even if the text is empty. Without this option, the input ends at once.
    pub(crate) stdin: Option<String>,
    /// A command that removes the data of earlier runs. It is run once for each node, before any
    /// node is started.
    pub(crate) reset: Option<Vec<String>>,
    /// How to detect that a node is ready. By default, it must accept a TCP connection.
    #[serde(default)]
    pub(crate) ready: ReadinessProbe,
    /// How a node is stopped at the end of the run.
    #[serde(default)]
    #[schemars(extend("default" = "terminate"))]
    pub(crate) stop: StopOption,
    /// Which log lines indicate a crash.
    #[serde(default)]
    pub(crate) crash: CrashPatterns,
    /// A command that prints the node's status: its role as one word, or a JSON object with `role`,
    /// `leader`, `detail`, `members`, `applied`, `hash`.
    pub(crate) status: Option<Vec<String>>,
    /// A GET request for the status, instead of the command.
    pub(crate) status_http: Option<HttpQuery>,
    /// A command that prints the name of the leader.
    pub(crate) leader: Option<Vec<String>>,
    /// A GET request for the name of the leader, instead of the command.
    pub(crate) leader_http: Option<HttpQuery>,
    /// How members are added and removed.
    pub(crate) members: Option<MemberOptions>,
    /// Whether each node advertises a single address, which all other nodes dial.
    #[serde(default)]
    pub(crate) advertises: bool,
    /// The addresses of nodes that are already running. The target `running` sets this option.
    #[serde(default)]
    pub(crate) running: Vec<String>,
    /// How clients access the system.
    pub(crate) client: ClientConfig,
    /// Whether a node is restarted when it exits by itself, as in Compose: `no` (the default),
    /// `always`, `unless-stopped`, `on-failure` or `on-failure:N`.
    #[serde(default, deserialize_with = "RestartPolicy::deserialize_option")]
    #[schemars(with = "String", extend("type" = ["string", "boolean", "null"]))]
    pub(crate) restart: Option<RestartPolicy>,
    /// Whether all files count as synced when a node is first ready. Set this if the system need not
    /// survive a crash during its installation.
    #[serde(default)]
    pub(crate) durable_setup: bool,
}

impl CommandOptions {
    pub(super) fn read(options: &Json) -> Result<Self, OptionError> {
        let read: Self = decode(options)?;
        let has_commands = !read.commands.is_empty() || read.procfile.is_some();
        if options.get("command").is_none() && read.image.is_none() && !has_commands {
            return Err(OptionError::new("", "missing field `command`"));
        }
        if options.get("client_ports").is_some() && read.client_ports.is_empty() {
            let message = "the list is empty; fill in the port at which each node serves clients";
            return Err(OptionError::new("client_ports", message));
        }
        read.check_localhost_form()?;
        Ok(read)
    }

    /// Validates the container options, and rejects them if there is no `image`.
    fn check_container_options(
        &self,
        variables: &TemplateVariables<'_>,
    ) -> Result<(), OptionError> {
        if let Some(image) = &self.image {
            check_template("image", image, variables)?;
            let outside = [
                ("reset", self.reset.is_some()),
                ("stop.command", matches!(self.stop, StopOption::Command(_))),
            ];
            if let Some((path, _)) = outside.iter().find(|(_, is_given)| *is_given) {
                let message = "not supported with `image`: volumes are new in each run, and a container \
                           is stopped by a signal";
                return Err(OptionError::new(*path, message));
            }
            for (index, volume) in self.volumes.iter().enumerate() {
                check_template(&format!("volumes[{index}]"), volume, variables)?;
            }
            let entrypoint = self.entrypoint.iter().flatten().enumerate();
            for (index, word) in entrypoint {
                check_template(&format!("entrypoint[{index}]"), word, variables)?;
            }
            return Ok(());
        }
        let given = [
            ("entrypoint", self.entrypoint.is_some()),
            ("user", self.user.is_some()),
            ("volumes", !self.volumes.is_empty()),
            ("aliases", !self.aliases.is_empty()),
        ];
        match given.iter().find(|(_, is_given)| *is_given) {
            Some((path, _)) => Err(OptionError::new(*path, "this option requires `image`")),
            None => Ok(()),
        }
    }

    /// Checks that the options fit these nodes, and that every program can be started.
    ///
    /// # Errors
    /// The first invalid option, with its path.
    pub(super) fn check(&self, nodes: &[NodeId]) -> Result<(), OptionError> {
        self.check_for_node(&specimen(nodes))
    }

    /// Whether the `version` command contains `{{version}}`, and so differs between versions.
    pub(super) fn has_version_variable(&self) -> bool {
        let mut words = self.version.iter().flatten();
        words.any(|word| with_version(word, "").is_some())
    }

    /// Builds the error message for a system that is not installed, including the `install`
    /// instructions if there are any.
    pub(super) fn not_installed_error(&self, reason: &str) -> String {
        let install = self.install.as_deref();
        let install = install.map(|how| format!("; install it: `{how}`"));
        format!(
            "the system is not installed: {reason}{}",
            install.unwrap_or_default()
        )
    }

    /// Runs the command of `version`, and returns the first line that it prints.
    pub(super) fn installed_version(&self) -> Result<Option<String>, String> {
        let version = self.version.as_deref();
        let version = version.filter(|_| !self.has_version_variable());
        let Some([name, arguments @ ..]) = version else {
            return Ok(None);
        };
        let path = program::find(name).map_err(|reason| self.not_installed_error(&reason))?;
        let mut command = std::process::Command::new(path);
        command.args(arguments);
        let output = program::run_with_timeout(ShortCommand::from(command).for_option("version"))?;
        let text = output.combined_text();
        let mut lines = text.lines().filter(|line| !line.trim().is_empty());
        if output.status.success() {
            Ok(lines.next().map(str::to_owned))
        } else {
            // Prefer the last line that contains "Error: " to the very last line, since Node.js
            // ends a stack trace with its own version number.
            let error = lines.clone().rfind(|line| line.contains("Error: "));
            let reason = error.or_else(|| lines.next_back());
            Err(self.not_installed_error(
                reason.unwrap_or("the `version` command failed without output"),
            ))
        }
    }

    /// Checks that the node's and the adapter's programs are in `PATH`. Skipped if `install` is not
    /// set, or if the nodes run in containers.
    pub(super) fn check_programs_installed(&self) -> Result<(), String> {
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
    pub(super) fn check_for_node(&self, spec: &NodeSpec) -> Result<(), OptionError> {
        let variables = TemplateVariables {
            // A dummy value, so that `{{version}}` is always accepted here. The suite parser
            // separately checks that the run defines versions.
            version: Some("version"),
            ..TemplateVariables::of(spec)
        };
        let version = self.version.iter().flatten();
        let version = version.map(|word| with_version(word, "").unwrap_or_else(|| word.clone()));
        reject_variables_in_all("version", &version.collect::<Vec<_>>())?;
        reject_variables("install", self.install.as_deref().unwrap_or_default())?;
        let version = self.version.iter().flatten().next();
        if version.is_some_and(|name| program::find(name).is_err())
            || self.check_programs_installed().is_err()
        {
            // A missing installation does not make the suite invalid.
            return Ok(());
        }
        self.check_container_options(&variables)?;
        // The programs of a container are in its image, so they are not looked up in `PATH`.
        let check_command =
            |path: &str, command: &[String], variables: &TemplateVariables<'_>| match self.image {
                Some(_) => check_image_command(path, command, variables),
                None => check_host_command(path, &self.locate_program(command.to_vec()), variables),
            };
        self.check_localhost_files(&variables)?;
        self.check_launch_commands(&variables)?;
        self.check_text_options(&variables)?;
        (self.reset.iter()).try_for_each(|command| check_command("reset", command, &variables))?;
        match &self.ready {
            ReadinessProbe::Tcp(address) => check_template("ready.tcp", address, &variables)?,
            ReadinessProbe::Http(url) => check_url("ready.http", url, &variables)?,
            ReadinessProbe::Log(text) => check_template("ready.log", text, &variables)?,
            ReadinessProbe::Command(command) => {
                check_command("ready.command", command, &variables)?
            }
            ReadinessProbe::Started | ReadinessProbe::Assertions => {}
        }
        if let StopOption::Command(command) = &self.stop {
            check_command("stop.command", command, &variables)?;
        }
        let queries = [
            ("status", &self.status, &self.status_http),
            ("leader", &self.leader, &self.leader_http),
        ];
        for (path, command, query) in queries {
            let by_http = format!("{path}_http");
            if command.is_some() && query.is_some() {
                let message = format!("set either `{path}` or `{by_http}`, not both");
                return Err(OptionError::new(by_http, message));
            }
            command
                .iter()
                .try_for_each(|c| check_command(path, c, &variables))?;
            query
                .iter()
                .try_for_each(|query| query.check(&by_http, &variables))?;
        }
        self.client.check(&variables)
    }

    /// Checks the commands that may refer to the members.
    fn check_launch_commands(&self, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
        let check = |path: &str, command: &Vec<String>, variables: &TemplateVariables<'_>| {
            for (i, word) in command.iter().enumerate() {
                check_member_template(&format!("{path}[{i}]"), word, variables)?;
            }
            match self.image {
                Some(_) => Ok(()),
                None => check_program(path, &self.locate_program(command.clone())),
            }
        };
        if self.commands.is_empty() && self.procfile.is_none() {
            check("command", &self.command, variables)?;
        }
        let Some(members) = &self.members else {
            return Ok(());
        };
        members.check()?;
        let with_member = &TemplateVariables {
            member: Some((&variables.spec.id, variables.spec.listen)),
            ..*variables
        };
        (members.join.iter()).try_for_each(|it| check("members.join", it, variables))?;
        (members.add.iter()).try_for_each(|it| check("members.add", it, with_member))?;
        check("members.remove", &members.remove, with_member)
    }

    /// Checks the template variables in `env`, `files`, `stdin` and `crash`.
    fn check_text_options(&self, variables: &TemplateVariables<'_>) -> Result<(), OptionError> {
        for (name, value) in &self.env {
            reject_variables("env", name)?;
            check_member_template(&format!("env.{name}"), value, variables)?;
        }
        for (path, content) in &self.files {
            // Report errors under `files` alone: a file name may contain dots, which would be
            // mistaken for separators in the option's path.
            check_template("files", path, variables)?;
            check_relative_path(path)?;
            check_member_template("files", content, variables)?;
        }
        if let Some(text) = &self.stdin {
            check_member_template("stdin", text, variables)?;
            if text.len() > STDIN_BYTES_MAX {
                let message = "must not exceed 1 MiB; put longer text into `files`";
                return Err(OptionError::new("stdin", message));
            }
        }
        for (path, lines) in [
            ("crash.patterns", &self.crash.patterns),
            ("crash.harmless", &self.crash.harmless),
        ] {
            reject_variables_in_all(path, lines)?;
        }
        Ok(())
    }
}

impl ClientConfig {
    /// Returns the TLS settings of the HTTP client. Readiness and status probes use the same
    /// settings.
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
        if self.adapter.is_none() && !self.supports.is_empty() {
            return Err(OptionError::new(
                "client.supports",
                "this option requires `adapter`",
            ));
        }
        let adapter = match (&self.adapter, &self.http, &self.test_template) {
            (Some(adapter), None, None) => adapter,
            (None, Some(api), None) => {
                return api
                    .check()
                    .map_err(|e| prefix_error_path("client.http", &e));
            }
            (None, None, Some(_)) => return Ok(()),
            (None, None, None) => {
                let message = "set `http`, or set `adapter` to a program that speaks JSON lines, such \
                               as [python3, \"{{suite.dir}}/client.py\"]";
                return Err(OptionError::new("client", message));
            }
            _ => {
                let message = "set only one of `adapter`, `http` and `test_template`";
                return Err(OptionError::new("client", message));
            }
        };
        for (name, value) in &self.env {
            reject_variables("client.env", name)?;
            reject_variables(&format!("client.env.{name}"), value)?;
        }
        if let Some(index) = adapter.iter().position(|word| word.contains("{{")) {
            let message = "an adapter's command supports only the variable suite.dir (in a suite's file); \
                           the adapter gets its node from the `open` request";
            return Err(OptionError::new(
                format!("client.adapter[{index}]"),
                message,
            ));
        }
        check_host_command("client.adapter", adapter, variables)
    }

    /// The operations that clients support.
    pub(super) fn operations(&self) -> Vec<OperationKind> {
        match (&self.operations, &self.http) {
            (Some(operations), _) => operations.clone(),
            (None, _) if self.test_template.is_some() => vec![OperationKind::Custom],
            (None, Some(api)) => api.kinds(),
            (None, None) => OperationKind::ALL.to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::table_rows;
    use serde_json::json;

    fn check(options: Json) -> Result<(), OptionError> {
        CommandOptions::read(&options)?.check(&["n1".into(), "n2".into()])
    }

    /// Valid options with one field replaced.
    fn options_with(field: &str, value: Json) -> Json {
        let mut options = json!({ "command": ["sh", "-c", "{{node.addr}}"],
                                  "client": { "adapter": ["sh"] } });
        options[field] = value;
        options
    }

    #[test]
    fn a_failed_version_command_is_reported_by_its_error_line() {
        let script = "echo 'Error: no module x'; echo '  at main'; echo Node.js v20; exit 1";
        let options = CommandOptions::read(&options_with("version", json!(["sh", "-c", script])));
        let error = options.unwrap().installed_version().unwrap_err();
        assert!(error.ends_with("Error: no module x"), "{error}");
    }

    #[test]
    fn valid_options_are_accepted() {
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
        for [field, value] in table_rows(table) {
            let value = serde_json::from_str(value).unwrap();
            assert_eq!(check(options_with(field, value)), Ok(()), "{field}");
        }
    }

    #[test]
    fn errors_have_their_path() {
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
            client | { "adapter": ["sh"], "supports": ["shared"] } | client.supports | `share`
            client | { "test_template": ".", "supports": ["wait"] } | client.supports | adapter
            prot | 1 | prot | prot"#;
        for [field, value, path, words] in table_rows(table) {
            let error =
                check(options_with(field, serde_json::from_str(value).unwrap())).unwrap_err();
            assert_eq!(error.path, path, "{field}: {value}: {error}");
            assert!(error.message.contains(words), "{error}");
        }
    }

    #[test]
    fn a_command_and_an_http_query_exclude_each_other() {
        let mut options = options_with("leader", json!(["echo", "n1"]));
        options["leader_http"] = json!({ "url": "http://{{node.addr}}/" });
        let result = CommandOptions::read(&options)
            .unwrap()
            .check(&["n1".into()]);
        assert_eq!(result.unwrap_err().path, "leader_http");
    }

    /// Every way to put a text into an option.
    fn placements(option: &str, text: &str) -> Vec<Json> {
        match option {
            "command" | "reset" | "status" | "leader" | "version" => vec![json!(["echo", text])],
            "install" | "image" | "port" | "stdin" => vec![json!(text)],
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
    fn variables_work_exactly_where_the_docs_say() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/command.md");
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
        let options = [
            "command",
            "image",
            "port",
            "version",
            "install",
            "env",
            "files",
            "stdin",
            "reset",
            "ready",
            "stop",
            "crash",
            "status",
            "leader",
            "status_http",
            "leader_http",
            "members",
            "client",
        ]
        .map(str::to_owned);
        let mut variables = column("| variable | value |\n");
        let forms = ["{{cluster:$index=http://$addr}}", "{{peers[ ]:$id}}"];
        variables.extend(forms.map(str::to_owned));
        assert!(
            works.len() > 9 && options.len() > works.len(),
            "{options:?}"
        );
        assert!(variables.len() > 15, "{variables:?}");
        for option in &options {
            for variable in &variables {
                // The suite parser substitutes the first two; the others need a group.
                let is_filled = variable == "{{suite.dir}}" || variable == "{{env.NAME}}";
                if is_filled || variable.starts_with("{{store") {
                    continue;
                }
                let is_member = variable.starts_with("{{member.");
                let changes = ["{{members}}", "{{node.generation}}"].contains(&&**variable);
                let may_change =
                    ["command", "members", "env", "files", "stdin"].contains(&&**option);
                let expected = works.contains(option)
                    && (!is_member || option == "members")
                    && (!changes || may_change)
                    || option == "version" && variable == "{{version}}";
                for value in placements(option, variable) {
                    // The name of a file stays the same.
                    let expected = expected && !(changes && value.get(variable).is_some());
                    let checked = check(options_with(option, value.clone()));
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
