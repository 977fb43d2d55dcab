//! The contents of the files that `tribunal init` writes.

use std::path::Path;

use clap::ValueEnum;
use tribunal_results::template;
use tribunal_results::text::join;

use super::{
    AdapterDraft, Cluster, FOLDER, GeneratedFile, GitSource, Language, NodeProgram,
    escape_foreign_templates, procfile, quote_for_yaml, suite_relative_path,
};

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
    /// The nodes that run instead of `program`, each with its own command.
    pub cluster: Option<&'a Cluster>,
    /// Without an adapter, the suite describes HTTP requests.
    pub adapter: Option<&'a AdapterDraft>,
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
    let in_folder = |name: &str| Path::new(FOLDER).join(name);
    let mut generated = vec![GeneratedFile {
        path: in_folder("suite.yaml"),
        about: "the tests: your server, the load and the faults",
        text: render_suite(options, client_candidates),
        executable: false,
    }];
    generated.extend(options.adapter.map(AdapterDraft::file));
    generated.push(GeneratedFile {
        path: in_folder("suite.schema.json"),
        about: "completion in editors; need not be committed",
        text: format!("{}\n", options.schema),
        executable: false,
    });
    generated.extend(
        options
            .adapter
            .and_then(|adapter| helper_file(adapter.language)),
    );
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

/// Renders the suite. It stays short: whatever is optional belongs in the guide.
fn render_suite(options: &InitOptions<'_>, client_candidates: &[String]) -> String {
    let program = options.program;
    let mut client = Vec::new();
    let mut nodes = "";
    let mut target = if let Some(cluster) = options.cluster {
        cluster.render_options()
    } else if program.is_compose {
        client = render_client_group(client_candidates);
        let file = suite_relative_path(&program.file.display().to_string());
        vec![format!("file: {}", quote_for_yaml(&file))]
    } else if let Some(group) = procfile::client_process(&program.processes) {
        client.push(format!("group: {group}"));
        procfile::render_groups(&program.processes)
    } else {
        nodes = render_node_count(options.arguments);
        render_single_program(options)
    };
    client.extend(render_client(options.adapter));
    target.push("client:".into());
    target.extend(client.iter().map(|line| format!("  {line}")));
    let target = join(target, "\n      ");
    let kind = if program.is_compose {
        "compose"
    } else {
        "command"
    };
    // In a cluster, followers may well answer with errors.
    let (guide, errors) = match options.cluster {
        Some(_) => ("clusters", ""),
        None => ("your-system", ", errors: violation"),
    };
    let load = if options.adapter.is_some_and(AdapterDraft::has_cas) {
        format!(
            "  # Many compare-and-sets from the same value find races.
  - {{ name: load, nemesis: none, workload: {{ type: register, cas_share: 1, read_share: 0.3{errors} }} }}"
        )
    } else {
        "  - { name: load, nemesis: none }".to_owned()
    };
    format!(
        "# yaml-language-server: $schema=suite.schema.json
# Tests of your own system: see docs/how-to/{guide}.md.
suite: mine
defaults:
  target:
    type: {kind}
    options:
      {target}
  workload: {{ type: register{errors} }}    # for other guarantees, see `tribunal list workloads`
{nodes}runs:
{load}
  - {{ name: faults, nemesis: auto }}
"
    )
}

fn render_client(adapter: Option<&AdapterDraft>) -> Vec<String> {
    let Some(adapter) = adapter else {
        return HTTP_CLIENT.lines().map(str::to_owned).collect();
    };
    let operations = if adapter.has_cas() {
        "operations: [read, write, cas]    # without compare-and-set, remove cas"
    } else {
        "operations: [read, write]"
    };
    vec![
        format!("adapter: [{}]", adapter.render_command()),
        operations.into(),
    ]
}

const HTTP_CLIENT: &str = r#"# Replace these requests with yours: see docs/reference/http.md.
http:
  operations:
    read: { method: GET, path: "/{{key}}", absent: [404] }
    write: { method: PUT, path: "/{{key}}", body: "{{value}}" }"#;

/// The start of `client` for a Compose project: the likeliest service, and the others as a comment.
fn render_client_group(candidates: &[String]) -> Vec<String> {
    let Some((first, others)) = candidates.split_first() else {
        return vec!["# group: NAME    # the service that clients access".into()];
    };
    let mut lines = vec![format!("group: {}", quote_for_yaml(first))];
    if !others.is_empty() {
        let others = others.join(", ");
        lines.insert(
            0,
            format!("# The service that clients access. The others are: {others}"),
        );
    }
    lines
}

/// A program that is told its peers replicates.
fn render_node_count(arguments: &[String]) -> &'static str {
    let mut variables = arguments
        .iter()
        .flat_map(|argument| template::variables(argument));
    if variables.any(|name| name.starts_with("peers") || name.starts_with("cluster")) {
        "  nodes: 3\n"
    } else {
        "  nodes: 1          # if your server replicates, see docs/how-to/clusters.md\n"
    }
}

/// The options that start every node with the same command.
fn render_single_program(options: &InitOptions<'_>) -> Vec<String> {
    let mut lines = vec![
        "# The server must listen on {{node.addr}}, which is 127.x.y.z:PORT, and keep its data in {{data_dir}}.".into(),
        format!("command: [{}]", render_command(options)),
    ];
    if let Some(path) = &options.program.python_path {
        let path = suite_relative_path(&path.display().to_string());
        lines.push(format!("env: {{ PYTHONPATH: {} }}", quote_for_yaml(&path)));
    }
    lines
}

/// The command that starts a node, as a list in YAML's flow style.
fn render_command(options: &InitOptions<'_>) -> String {
    let NodeProgram {
        interpreter, file, ..
    } = options.program;
    let path = escape_foreign_templates(&file.display().to_string());
    let file = match options.program.in_path || file.is_absolute() {
        true => path,
        false => suite_relative_path(&path),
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
    join(words.map(|word| quote_for_yaml(&word)), ", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files_for(program: &NodeProgram, arguments: &[String]) -> Vec<GeneratedFile> {
        generate_files(
            &InitOptions {
                program,
                arguments,
                cluster: None,
                adapter: None,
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
