//! Several programs of one project, as a `Procfile` lists them: `web: ./server --port $PORT`.

use std::fs;
use std::path::Path;

use tribunal_targets::custom::command::procfile::{ProcfileEntry as ProcfileLine, parse};

use super::python::find_application;
use super::servers::{NeededServer, find_servers};
use super::{escape_foreign_templates, quote_for_yaml};

/// Procfile entries that run once before the others, in this order.
const ONE_OFF_PROCESSES: [&str; 2] = ["release", "postdeploy"];
/// Usual folders of the programs that are installed for a project.
const PROGRAM_FOLDERS: [&str; 4] = [".venv/bin", "venv/bin", "env/bin", "node_modules/.bin"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProcfileEntry {
    pub name: String,
    /// A shell command.
    pub command: String,
    /// The ready-made server that runs instead of a command.
    pub(super) server: Option<&'static NeededServer>,
}

impl ProcfileEntry {
    fn from_command(project: &Path, name: &str, command: &str) -> Self {
        let name = name.to_ascii_lowercase();
        let mut script = String::from("cd \"{{suite.dir}}/..\" && ");
        for folder in PROGRAM_FOLDERS {
            if project.join(folder).is_dir() {
                script += &format!("PATH=\"$PWD/{folder}:$PATH\" && ");
            }
        }
        // All nodes have the same port, so none may listen on all addresses.
        let command = escape_foreign_templates(command)
            .replace("0.0.0.0", "$HOST")
            .replace(" :$PORT", " $HOST:$PORT");
        script += &with_exec(&command);
        Self {
            name,
            command: script,
            server: None,
        }
    }

    fn is_one_off(&self) -> bool {
        ONE_OFF_PROCESSES.contains(&self.name.as_str())
    }

    /// Whether the process listens on `$PORT`, as `web` always does.
    fn is_listening(&self) -> bool {
        self.name == "web" || self.command.contains("$PORT") || self.command.contains("${PORT")
    }
}

/// Lets the last program of a command replace the shell, so that its exit is the node's. A command
/// that only a shell can parse stays as it is.
fn with_exec(command: &str) -> String {
    let (before, last) = command.split_at(command.rfind("&& ").map_or(0, |at| at + 3));
    if before.contains(['"', '\'']) || command.contains([';', '|', '(']) || last.contains("& ") {
        return command.to_owned();
    }
    match last.split_whitespace().next().unwrap_or_default() {
        "exec" => command.to_owned(),
        word if word.contains('=') => format!("{before}exec env {last}"),
        _ => format!("{before}exec {last}"),
    }
}

/// Skips the lines that are no entries, as foreman does.
pub(super) fn parse_leniently(text: &str) -> Vec<ProcfileLine> {
    text.lines().flat_map(parse).flatten().collect()
}

/// Whether the entries need what only groups provide: `HOST`, the project's installed programs in
/// `PATH`, or servers such as a database.
pub(super) fn needs_groups(project: &Path, lines: &[ProcfileLine]) -> bool {
    let uses_host = |line: &ProcfileLine| line.command.replace('{', "").contains("$HOST");
    let exists = |folder: &&str| project.join(folder).is_dir();
    lines.iter().any(uses_host)
        || PROGRAM_FOLDERS.iter().any(exists)
        || !find_servers(project).is_empty()
}

/// Reads the servers that a project needs and its processes, in the order in which they start; empty
/// without a long-running process.
pub(super) fn read_entries(project: &Path) -> Vec<ProcfileEntry> {
    let text = fs::read_to_string(project.join("Procfile")).ok();
    let text = text
        .or_else(|| default_procfile(project))
        .unwrap_or_default();
    let mut processes: Vec<ProcfileEntry> = parse_leniently(&text)
        .iter()
        .map(|line| ProcfileEntry::from_command(project, &line.name, &line.command))
        .collect();
    processes.sort_by_key(|entry| ONE_OFF_PROCESSES.map(|name| entry.name != name));
    // A Procfile for development may start a server itself.
    let is_listed = |name: &str| processes.iter().any(|entry| entry.name == name);
    let mut entries: Vec<ProcfileEntry> = find_servers(project)
        .into_iter()
        .filter(|server| !is_listed(server.group) && !is_listed(server.system))
        .map(|server| ProcfileEntry {
            name: server.group.to_owned(),
            command: String::new(),
            server: Some(server),
        })
        .collect();
    entries.extend(processes);
    if client_process(&entries).is_none() {
        return Vec::new();
    }
    entries
}

/// Without a Procfile, the process `web` is the application of a Python framework, or the start script of
/// a Node package.
fn default_procfile(project: &Path) -> Option<String> {
    if let Some((_, command)) = find_application(project) {
        return Some(format!("web: {command}"));
    }
    let text = fs::read_to_string(project.join("package.json")).ok()?;
    let package: serde_json::Value = serde_json::from_str(&text).ok()?;
    Some(format!("web: {}", package["scripts"]["start"].as_str()?))
}

/// Chooses the long-running process that clients connect to: `web`, or else the first that listens,
/// or else the first.
pub(super) fn client_process(entries: &[ProcfileEntry]) -> Option<&str> {
    let programs = entries
        .iter()
        .filter(|entry| entry.server.is_none() && !entry.is_one_off());
    let chosen = programs.min_by_key(|entry| (entry.name != "web", !entry.is_listening()))?;
    Some(chosen.name.as_str())
}

/// Renders the entries as the `env` and `groups` of a suite.
pub(super) fn render_groups(entries: &[ProcfileEntry]) -> Vec<String> {
    let mut lines = vec!["env:".to_owned()];
    for (name, value) in shared_environment(entries) {
        lines.push(format!("  {name}: {}", quote_for_yaml(&value)));
    }
    lines.push("groups:".into());
    let mut needs: Vec<&str> = Vec::new();
    for entry in entries {
        if let Some(server) = entry.server {
            lines.push(format!("  {}: {{ system: {} }}", entry.name, server.system));
            needs.push(&entry.name);
            continue;
        }
        lines.push(format!("  {}:", entry.name));
        lines.push(format!(
            "    command: [sh, -c, {}]",
            quote_for_yaml(&entry.command)
        ));
        if !needs.is_empty() {
            lines.push(format!("    needs: [{}]", needs.join(", ")));
        }
        if entry.is_one_off() {
            lines.push("    once: true".into());
            needs.push(&entry.name);
        } else if !entry.is_listening() {
            lines.push("    ready: started     # it does not listen".into());
        }
    }
    lines
}

fn shared_environment(entries: &[ProcfileEntry]) -> Vec<(&'static str, String)> {
    let is_used = |program: &str| entries.iter().any(|entry| entry.command.contains(program));
    let mut env = vec![
        ("HOST", "{{node.host}}".to_owned()),
        ("PORT", "{{node.port}}".to_owned()),
    ];
    // These servers ignore `HOST`.
    for (program, name, value) in [
        ("gunicorn", "GUNICORN_CMD_ARGS", "--bind={{node.addr}}"),
        ("uvicorn", "UVICORN_HOST", "{{node.host}}"),
        ("uvicorn", "UVICORN_PORT", "{{node.port}}"),
    ] {
        if is_used(program) {
            env.push((name, value.to_owned()));
        }
    }
    for server in entries.iter().filter_map(|entry| entry.server) {
        let url = format!("{{{{{}.url}}}}", server.group);
        if server.system == "redis" && is_used("celery") {
            env.push(("CELERY_BROKER_URL", url.clone()));
        }
        env.push((server.variable, url));
    }
    env
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn read(files: &[(&str, &str)]) -> Vec<ProcfileEntry> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(dir.path().join(name), text).unwrap();
        }
        read_entries(dir.path())
    }

    fn render(entries: &[ProcfileEntry]) -> Json {
        serde_yaml::from_str(&render_groups(entries).join("\n")).unwrap()
    }

    #[test]
    fn long_running_processes_are_read_and_the_client_process_is_found() {
        assert!(read(&[("Procfile", "release: ./migrate\n")]).is_empty());
        let all = read(&[(
            "Procfile",
            "# two\nworker: ./worker\nAPI: ./api --port $PORT\nclock:\n",
        )]);
        assert_eq!(client_process(&all), Some("api"));
        let yaml = render(&all);
        let command = &yaml["groups"]["worker"]["command"][2];
        assert_eq!(*command, "cd \"{{suite.dir}}/..\" && exec ./worker");
        assert_eq!(yaml["env"]["PORT"], "{{node.port}}");
    }

    #[test]
    fn servers_start_before_the_release_step_and_that_before_the_programs() {
        let yaml = render(&read(&[
            (
                "Procfile",
                "web: gunicorn a\nworker: celery worker\nrelease: ./migrate",
            ),
            (
                "requirements.txt",
                "psycopg2-binary==2.9\ncelery[redis]\n# pika",
            ),
        ]));
        let groups = &yaml["groups"];
        assert_eq!(groups["db"], json!({ "system": "postgres" }));
        assert_eq!(groups["release"]["once"], true);
        assert_eq!(groups["web"]["needs"], json!(["db", "redis", "release"]));
        assert_eq!(groups["worker"]["ready"], "started");
        assert_eq!(yaml["env"]["DATABASE_URL"], "{{db.url}}");
        let package = r#"{"scripts":{"start":"node api.js"},"dependencies":{"pg":"8"}}"#;
        let yaml = render(&read(&[("package.json", package)]));
        assert_eq!(yaml["groups"]["web"]["needs"], json!(["db"]));
    }

    #[test]
    fn the_application_of_a_framework_gets_a_server_and_its_database() {
        let requirements = ("requirements.txt", "fastapi\npsycopg[binary]");
        for (source, command) in [
            (
                "api: FastAPI = fastapi.FastAPI(title='a')",
                "exec uvicorn main:api",
            ),
            ("app = Flask(__name__)", "exec flask --app main:app run"),
        ] {
            let groups = &render(&read(&[("main.py", source), requirements]))["groups"];
            assert!(
                groups["web"]["command"][2]
                    .as_str()
                    .unwrap()
                    .contains(command)
            );
            assert_eq!(groups["web"]["needs"], json!(["db"]));
        }
        assert!(
            read(&[
                ("main.py", "app = Flask(__name__)\napp.run(sys.argv[1])"),
                requirements
            ])
            .is_empty()
        );
    }

    #[test]
    fn exec_skips_no_part_of_a_command() {
        assert_eq!(with_exec("a && B=1 c"), "a && exec env B=1 c");
        for command in ["a; b", "a & b", "sh -c 'a && b'", "exec a"] {
            assert_eq!(with_exec(command), command);
        }
    }
}
