//! Several programs of one project, as a `Procfile` lists them: `web: ./server --port $PORT`.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use super::quote_for_yaml;

/// Procfile entries that run once and exit, so they are not nodes.
const ONE_OFF_PROCESSES: [&str; 2] = ["release", "postdeploy"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcfileEntry {
    pub name: String,
    /// A shell command.
    pub command: String,
}

impl ProcfileEntry {
    /// Whether the process listens on `$PORT`, as `web` always does.
    fn is_listening(&self) -> bool {
        self.name == "web" || self.command.contains("PORT")
    }
}

/// Reads the long-running processes of a project's Procfile; empty unless there are several.
pub(super) fn read_entries(project: &Path) -> Vec<ProcfileEntry> {
    let text = fs::read_to_string(project.join("Procfile")).unwrap_or_default();
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    let entries = lines.filter_map(|line| {
        let (name, command) = line.split_once(':')?;
        let entry = ProcfileEntry {
            name: name.trim().to_ascii_lowercase(),
            command: command.trim().to_owned(),
        };
        let is_long_running =
            !ONE_OFF_PROCESSES.contains(&entry.name.as_str()) && !entry.command.is_empty();
        is_long_running.then_some(entry)
    });
    let entries: Vec<ProcfileEntry> = entries.collect();
    match entries.len() {
        ..2 => Vec::new(),
        _ => entries,
    }
}

/// Chooses the process that clients connect to: `web`, or else the first that listens, or else the
/// first.
pub(super) fn client_process(entries: &[ProcfileEntry]) -> Option<&str> {
    let web = entries.iter().find(|entry| entry.name == "web");
    let web = web.or_else(|| entries.iter().find(|entry| entry.is_listening()));
    Some(web.or(entries.first())?.name.as_str())
}

/// Renders the processes as the `groups` of a suite.
pub(super) fn render_groups(entries: &[ProcfileEntry]) -> String {
    let mut text = String::from("groups:");
    for entry in entries {
        // `exec` replaces the shell, so that signals reach the program itself.
        let command = format!("cd \"{{{{suite.dir}}}}/..\" && exec {}", entry.command);
        let settings = match entry.is_listening() {
            true => r#"env: { HOST: "{{node.host}}", PORT: "{{node.port}}" }"#,
            false => r#"ready: { command: ["true"] }     # it does not listen"#,
        };
        // Writing to a string cannot fail.
        let _infallible = write!(
            text,
            "\n        {}:\n          command: [sh, -c, {}]\n          {settings}",
            entry.name,
            quote_for_yaml(&command)
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_running_processes_are_read_and_the_client_process_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            fs::write(dir.path().join("Procfile"), text).unwrap();
            read_entries(dir.path())
        };
        assert!(read("web: ./server\nrelease: ./migrate\n").is_empty());
        let all = read("# two\nworker: ./worker\nAPI: ./api --port $PORT\nclock:\n");
        assert_eq!(client_process(&all), Some("api"));
        let yaml: serde_json::Value = serde_yaml::from_str(&render_groups(&all)).unwrap();
        let command = &yaml["groups"]["worker"]["command"][2];
        assert_eq!(*command, "cd \"{{suite.dir}}/..\" && exec ./worker");
        assert_eq!(yaml["groups"]["api"]["env"]["PORT"], "{{node.port}}");
    }
}
