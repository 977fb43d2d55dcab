//! The files that `tribunal init --model` adds: a suite with operations of its own, an example model,
//! and the helper that the model imports.

use std::path::{Path, PathBuf};

use super::files::helper_file;
use super::{FOLDER, GeneratedFile, Language};

pub(crate) struct ModelFiles {
    pub(crate) files: Vec<GeneratedFile>,
    /// The files that the user is meant to edit.
    pub(crate) own_code: Vec<PathBuf>,
}

/// The name and the text of a model in one language, and the command that runs it.
struct ModelSources {
    model: (&'static str, &'static str),
    command: &'static str,
}

const fn sources_for(language: Language) -> ModelSources {
    match language {
        Language::Go => ModelSources {
            model: (
                "model.go",
                include_str!("../../templates/models/register.go"),
            ),
            command: r#"go, run, "{{suite.dir}}/model.go", "{{suite.dir}}/tribunal.go""#,
        },
        Language::Node => ModelSources {
            model: (
                "model.mjs",
                include_str!("../../templates/models/register.mjs"),
            ),
            command: r#"node, "{{suite.dir}}/model.mjs""#,
        },
        Language::Python | Language::Java | Language::Shell => ModelSources {
            model: (
                "model.py",
                include_str!("../../templates/models/register.py"),
            ),
            command: r#"python3, "{{suite.dir}}/model.py""#,
        },
    }
}

/// Generates the files. The suite starts the nodes in the same way as the one among `others`.
pub(crate) fn model_files(language: Language, others: &[GeneratedFile]) -> ModelFiles {
    let ModelSources { model, command } = sources_for(language);
    let file = |name: &str, about, text: &str| GeneratedFile {
        path: Path::new(FOLDER).join(name),
        about,
        text: text.to_owned(),
        executable: false,
    };
    let suite = fill_target(SUITE, others).replace("@MODEL@", command);
    let mut files = vec![
        file(
            "custom.yaml",
            "your own operations, and their requests",
            &suite,
        ),
        file(model.0, "the model: what each operation must do", model.1),
    ];
    let own_code = files.iter().map(|file| file.path.clone()).collect();
    // Otherwise the model shares the helper of the adapter.
    if language.helper().is_none() {
        files.extend(helper_file(Language::Python));
    }
    ModelFiles { files, own_code }
}

/// Fills a template with the target of the suite among `others`, up to its adapter or its requests.
pub(super) fn fill_target(template: &str, others: &[GeneratedFile]) -> String {
    let plain = others.iter().find(|file| file.path.ends_with("suite.yaml"));
    let plain = plain.map_or("", |file| &file.text);
    let lines = plain.lines().skip_while(|line| *line != "  target:");
    let is_client =
        |line: &str| line.trim_start().starts_with("adapter:") || line.trim() == "http:";
    let lines = lines.take_while(|line| !is_client(line));
    let target: Vec<&str> = lines
        .filter(|line| !line.trim_start().starts_with('#'))
        .collect();
    let has_groups = !plain.contains("\n  nodes: 1");
    let nodes = if has_groups { "" } else { "  nodes: 1\n" };
    template
        .replace("@TARGET@", &target.join("\n"))
        .replace("@NODES@", nodes)
}

const SUITE: &str = r#"# yaml-language-server: $schema=suite.schema.json
#
# Your own operations, judged by your own model: see docs/how-to/models.md. The example is a register.
# Replace its requests, its operations and its model with those of your system.
suite: custom
defaults:
@TARGET@
        # One request for each operation. The response body is the result, and a status from 400 to
        # 499 is a refusal.
        http:
          operations:
            read: { method: GET, path: "/{{args.key}}", absent: [404] }
            write: { method: PUT, path: "/{{args.key}}", body: "{{args.value}}" }
            cas: { method: POST, path: "/{{args.key}}", body: "{{args.from}} {{args.to}}" }
  workload:
    type: custom
    # An error outside faults fails the run.
    errors: violation
    model: [@MODEL@]
    key: key        # the model judges each value of this argument separately
    operations:
      read: { args: { key: $key }, read_only: true }
      write: { args: { key: $key, value: $unique } }
      cas:
        weight: 2
        args: { key: $key, from: [{ from: write, arg: value }, { from: cas, arg: to }], to: $unique }
@NODES@runs:
  - name: load
    nemesis: none
  - name: faults
    nemesis: auto
"#;
