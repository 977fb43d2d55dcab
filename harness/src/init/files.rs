//! The contents of the files that `tribunal init` writes.

use std::fmt::Write as _;
use std::path::Path;

use clap::ValueEnum;
use tribunal_results::template;
use tribunal_workloads::CHOICES;

use super::{FOLDER, GeneratedFile, GitSource, Language, NodeProgram, procfile, quote_for_yaml};

/// The CI system to write a configuration for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CiProvider {
    /// GitHub Actions.
    Github,
    /// GitLab CI.
    Gitlab,
    /// No CI configuration.
    None,
}

#[derive(Clone, Debug)]
pub(crate) struct InitOptions<'a> {
    pub program: &'a NodeProgram,
    /// The program's arguments, which may contain variables. Default: address and data directory.
    pub arguments: &'a [String],
    pub language: Language,
    pub ci: CiProvider,
    /// Where CI installs Tribunal from, if known.
    pub source: Option<&'a GitSource>,
    /// The JSON schema of suites.
    pub schema: &'a str,
}

/// Generates all files, with paths relative to the project.
/// In a Compose project, clients access the first of `client_candidates`.
pub(crate) fn generate_files(
    options: &InitOptions<'_>,
    client_candidates: &[String],
) -> Vec<GeneratedFile> {
    let language = options.language;
    let in_folder = |name: &str| Path::new(FOLDER).join(name);
    let mut generated = vec![
        GeneratedFile {
            path: in_folder("suite.yaml"),
            about: "the tests: your server, the load and the faults",
            text: render_suite(options, client_candidates),
            executable: false,
        },
        GeneratedFile {
            path: in_folder(language.file()),
            about: "the adapter: sends the operations to your server",
            text: language.adapter_source(),
            executable: language != Language::Go && language != Language::Java,
        },
        GeneratedFile {
            path: in_folder("suite.schema.json"),
            about: "completion in editors; need not be committed",
            text: format!("{}\n", options.schema),
            executable: false,
        },
    ];
    generated.extend(helper_file(language));
    generated.extend(ci_files(options));
    generated
}

pub(super) fn helper_file(language: Language) -> Option<GeneratedFile> {
    let (name, text) = language.helper()?;
    Some(GeneratedFile {
        path: Path::new(FOLDER).join(name),
        about: "connects your code to Tribunal",
        text: text.to_owned(),
        executable: false,
    })
}

fn ci_files(options: &InitOptions<'_>) -> Vec<GeneratedFile> {
    let file = |path: &str, about, text: &str| GeneratedFile {
        path: path.into(),
        about,
        text: match options.source {
            Some(source) => source.substitute_into(text),
            None => text.to_owned(),
        },
        executable: false,
    };
    let profiles = file(
        ".tribunal.yaml",
        "the profiles for `tribunal run`",
        PROFILES,
    );
    match options.ci {
        CiProvider::None => Vec::new(),
        CiProvider::Github => vec![
            profiles,
            file(
                ".github/workflows/tribunal.yml",
                "tests pull requests, and searches every night",
                include_str!("../../templates/ci/github.yml"),
            ),
            file(
                ".github/actions/tribunal/action.yml",
                "the steps shared by the workflow's jobs",
                include_str!("../../templates/ci/action.yml"),
            ),
            file(
                ".github/actions/install-tribunal/action.yml",
                "downloads a release of Tribunal, or builds it once",
                include_str!("../../templates/ci/install.yml"),
            ),
        ],
        CiProvider::Gitlab => vec![
            profiles,
            file(
                "tribunal/gitlab-ci.yml",
                "include this file in .gitlab-ci.yml",
                include_str!("../../templates/ci/gitlab.yml"),
            ),
        ],
    }
}

const PROFILES: &str = "\
# Named sets of options, for example for `tribunal run --profile pr`.
# Tribunal also looks for known-issues.yaml beside this file.
profiles:
  # Fixed seeds, derived from the names of the runs.
  pr: { suite: tribunal/suite.yaml, retries: 1 }
";

fn render_suite(options: &InitOptions<'_>, client_candidates: &[String]) -> String {
    let adapter = options.language.adapter_command("{{suite.dir}}");
    let adapter: Vec<String> = adapter.iter().map(|word| quote_for_yaml(word)).collect();
    let environment = options.program.python_path.as_ref().map(|path| {
        let path = suite_relative_path(&path.display().to_string());
        format!("\n      env: {{ PYTHONPATH: {} }}", quote_for_yaml(&path))
    });
    // The template describes a single command. Compose and Procfile projects replace that section.
    if options.program.is_compose {
        let (start, end) = (
            "      # The command that starts a node",
            "      # The adapter sends",
        );
        let single = SUITE.find(start).zip(SUITE.find(end));
        let single = single.map(|(from, to)| &SUITE[from..to]);
        let file = suite_relative_path(&options.program.file.display().to_string());
        return SUITE
            .replace(single.unwrap_or_default(), COMPOSE)
            .replace("type: command", "type: compose")
            .replace("client:\n", &render_client_group(client_candidates))
            .replace("@FILE@", &quote_for_yaml(&file))
            .replace(NODES, "")
            .replace("@CHOICES@", &workload_hints())
            .replace("@ADAPTER@", &adapter.join(", "));
    }
    let processes = &options.program.processes;
    if let Some(client_group) = procfile::client_process(processes) {
        let (start, end) = ("      # The command that starts a node", "@ENVIRONMENT@\n");
        let single = SUITE.find(start).zip(SUITE.find(end));
        let single = single.map(|(from, to)| &SUITE[from..to + end.len()]);
        return SUITE
            .replace(single.unwrap_or_default(), GROUPS)
            .replace("@GROUPS@", &procfile::render_groups(processes))
            .replace(
                "client:\n",
                &format!("client:\n        group: {client_group}\n"),
            )
            .replace(NODES, "")
            .replace("@CHOICES@", &workload_hints())
            .replace("@ADAPTER@", &adapter.join(", "));
    }
    let variables = options
        .arguments
        .iter()
        .flat_map(|it| template::variables(it));
    let is_cluster = { variables }.any(|it| it.starts_with("peers") || it.starts_with("cluster"));
    let suite = match is_cluster {
        true => {
            (SUITE.replace(NODES, "  nodes: 3\n")).replace(
                "      # The adapter sends",
                &format!("{MEMBERS}      # The adapter sends"),
            ) + ACTIONS
        }
        false => SUITE.to_owned(),
    };
    suite
        .replace("@COMMAND@", &render_command(options))
        .replace("@ENVIRONMENT@", &environment.unwrap_or_default())
        .replace("@CHOICES@", &workload_hints())
        .replace("@ADAPTER@", &adapter.join(", "))
}

/// The start of `client` for a Compose project: the likeliest service, and the others as a comment.
fn render_client_group(candidates: &[String]) -> String {
    let line = match candidates {
        [] => "# group: NAME    # the service that clients access".to_owned(),
        [only] => format!("group: {}", quote_for_yaml(only)),
        [first, others @ ..] => format!(
            "# The service that clients access. The others are: {}\n        group: {}",
            others.join(", "),
            quote_for_yaml(first)
        ),
    };
    format!("client:\n        {line}\n")
}

/// Workloads for other kinds of systems, as comments.
fn workload_hints() -> String {
    let others = CHOICES
        .iter()
        .filter(|choice| choice.workload != "register");
    let lines = others.map(|choice| format!("  #   {}: {}", choice.system, choice.workload));
    lines.collect::<Vec<_>>().join("\n")
}

/// Converts a path in the project to one that starts at `{{suite.dir}}`.
fn suite_relative_path(path: &str) -> String {
    format!("{{{{suite.dir}}}}/../{path}")
}

/// The command that starts a node, as a list in YAML's flow style.
fn render_command(options: &InitOptions<'_>) -> String {
    let NodeProgram {
        interpreter, file, ..
    } = options.program;
    let path = file.display();
    let file = match options.program.in_path || file.is_absolute() {
        true => path.to_string(),
        false => suite_relative_path(&path.to_string()),
    };
    let interpreter = interpreter.iter().map(|word| match word.contains('/') {
        true => suite_relative_path(word),
        false => word.clone(),
    });
    let defaults = ["{{node.addr}}", "{{data_dir}}"].map(str::to_owned);
    let arguments = match options.arguments {
        [] => &defaults[..],
        given => given,
    };
    let words = interpreter.chain([file]).chain(arguments.iter().cloned());
    let mut list = String::new();
    for (at, word) in words.enumerate() {
        let comma = if at == 0 { "" } else { ", " };
        // Writing to a string cannot fail.
        let _infallible = write!(list, "{comma}{}", quote_for_yaml(&word));
    }
    list
}

/// The text that replaces the command and the readiness check in the suite template, for a Compose
/// project.
const COMPOSE: &str = r#"      # The project as it is: each service runs from its image, in a network of its own, and is ready
      # when its health check says so. Its nodes are called after it: web.n1, db.n1. `groups` adds to
      # what the file says, for example `groups: { db: { count: 3 } }`.
      file: @FILE@
      # `file` may be a list of files, and `profiles: [NAME]` activates profiles.
"#;

/// Replaces the command in a suite with several programs.
const GROUPS: &str = r#"      # The programs of the Procfile. Each has nodes of its own, one unless `count` says otherwise, and
      # must listen on {{node.host}} and {{node.port}}. `needs: [NAME]` starts it after another one,
      # whose addresses are {{NAME}}. {{data_dir}} is the directory for a node's data.
      @GROUPS@
"#;

/// The line of the suite template that sets the number of nodes. It is removed from suites with
/// node groups, which set their own counts.
const NODES: &str = "  nodes: 1          # if your server replicates, use 3 or 5\n";

/// Target options that a cluster should get next.
const MEMBERS: &str = r#"      # A status tells faults who leads and who is a member, and shows whether replicas catch up:
      # {"role": "leader", "members": ["n1", "n2", "n3"], "applied": 17}
      # status_http: { url: "http://{{node.addr}}/status" }
      # With `members`, Tribunal adds, removes and replaces nodes. `join` starts a node without data.
      # members:
      #   add: [ctl, --server, "{{node.addr}}", add, "{{member.id}}", "{{member.addr}}"]
      #   remove: [ctl, --server, "{{node.addr}}", remove, "{{member.id}}"]
      #   join: [server, --listen, "{{node.addr}}", --data, "{{data_dir}}", --join, "{{members}}"]
      # Short runs take snapshots only with a low threshold. Pass {{vary.snapshot}} to the server;
      # a search tries each value.
      # vary: { snapshot: [10000, 20] }
"#;

/// Follows the runs of a cluster's suite.
const ACTIONS: &str = r#"  # What operators do to a cluster. A search combines these actions with faults.
  # - name: operators
  #   nemesis:
  #     - auto
  #     - { type: command, name: move-leader, nodes: leader, inject: [ctl, --server, "{{node.addr}}", move-leader] }
  #     - { type: command, name: snapshot, inject: [ctl, --server, "{{node.addr}}", snapshot] }
"#;

const SUITE: &str = r#"# yaml-language-server: $schema=suite.schema.json
#
# Tests of your own system.
#
#   tribunal run tribunal/suite.yaml --dry-run     check this file; starts nothing
#   tribunal run tribunal/suite.yaml               run the tests; the last lines show the result
#   tribunal list                                  list everything that a suite can contain
suite: mine
about: registers of my own server stay linearizable, under load and under faults
defaults:
  target:
    type: command
    options:
      # The command that starts a node, without a shell. The server must listen on {{node.addr}},
      # which is host:port; {{node.host}} and {{node.port}} are its parts. Each node has a host of
      # its own, 127.x.y.z, and all have the same port: a server that always listens on 127.0.0.1
      # cannot be reached, and one that listens on all addresses (0.0.0.0) collides with other nodes.
      # {{data_dir}} is the directory for the node's data, which is kept when the node is killed.
      # With several nodes, {{node.id}} is the name of this node, and {{peers}} lists the others
      # with the addresses to use: n2=host:port,n3=host:port.
      command: [@COMMAND@]@ENVIRONMENT@
      # The node is ready when it accepts connections. Other ways to detect this:
      # {http: "http://{{node.addr}}/health"} and {log: listening}.
      ready: { tcp: "{{node.addr}}" }
      # The adapter sends the operations to your server. List only operations that your server
      # supports: without compare-and-set, remove cas.
      client:
        adapter: [@ADAPTER@]
        operations: [read, write, cas]
  # Clients read, write and compare-and-set keys. The answers must be linearizable: each operation
  # must appear to take effect at one instant between its call and its answer. A system that does not
  # promise this needs another workload, and an adapter for its operations (`tribunal list workloads`):
@CHOICES@
  # For operations of your own, judged by your own model, run `tribunal init --model`.
  # With `errors: violation`, an error outside faults fails the run.
  workload: { type: register, errors: violation }
  nodes: 1          # if your server replicates, use 3 or 5
  # expect: [stale-read]    # for a known bug: the run passes if, and only if, this anomaly is found
runs:
  # No faults. Many concurrent operations find races, especially compare-and-sets from the same
  # value. One passing run shows little: the option --claim repeats it.
  - name: load
    workload: { type: register, cas_share: 1, read_share: 0.3, errors: violation }
    nemesis: none
  # Every fault that applies to your system, and that a correct one should survive: kills, pauses,
  # power failures, partitions, lost replies and more. --dry-run lists them. To leave out faults or
  # groups of nodes, write `{ type: auto, except: [power-failure, lose-unsynced] }`. One run tries
  # only some faults; `tribunal search tribunal/suite.yaml` keeps going.
  - name: faults
    nemesis: auto
"#;

#[cfg(test)]
mod tests {
    use super::*;

    fn files_for(program: &NodeProgram, arguments: &[String]) -> Vec<GeneratedFile> {
        generate_files(
            &InitOptions {
                program,
                arguments,
                language: Language::Python,
                ci: CiProvider::None,
                source: None,
                schema: "{}",
            },
            &[],
        )
    }

    fn program(file: &str) -> NodeProgram {
        NodeProgram {
            interpreter: Vec::new(),
            python_path: None,
            file: file.into(),
            found_by: String::new(),
            in_path: false,
            build: None,
            processes: Vec::new(),
            is_compose: false,
            language: Language::Python,
        }
    }

    #[test]
    fn words_of_a_command_survive_yaml() {
        let arguments = [
            "--listen",
            "a \"b\" \\ {{node.addr}}",
            "no",
            "7",
            "",
            "{x}, y: z",
        ];
        let arguments = arguments.map(str::to_owned);
        let generated = files_for(&program("bin/kv"), &arguments);
        let yaml: serde_json::Value = serde_yaml::from_str(&generated[0].text).unwrap();
        let command = &yaml["defaults"]["target"]["options"]["command"];
        let mut expected = vec!["{{suite.dir}}/../bin/kv".to_owned()];
        expected.extend(arguments);
        assert_eq!(*command, serde_json::json!(expected));
    }

    #[test]
    fn a_program_outside_the_project_keeps_its_path() {
        let generated = files_for(&program("/opt/kv/server"), &[]);
        assert!(
            generated[0]
                .text
                .contains(r#"["/opt/kv/server", "{{node.addr}}", "{{data_dir}}"]"#)
        );
    }
}
