//! The options that start a cluster as its README does: `commands`, `procfile`, `client_ports`, and
//! `working_dir` outside of containers.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde_json::Value as Json;
use tribunal_results::options::OptionError;

use super::checks::check_program;
use super::command_line::CommandLine;
use super::options::CommandOptions;
use super::procfile;
use super::template::TemplateVariables;
use crate::target::membership::MemberValues;

/// The options that give the nodes of one group different commands or ports.
pub(crate) const PER_NODE_OPTIONS: [&str; 3] = ["commands", "procfile", "client_ports"];

/// Makes `procfile` and `working_dir` absolute, if `target` is the target `command` as a suite writes it.
/// They are relative to the directory of the suite.
pub fn anchor_paths(target: &mut Json, suite_dir: &Path) {
    if target["type"] == "command"
        && let Some(options) = target.get_mut("options")
    {
        anchor_options(options, suite_dir);
    }
}

fn anchor_options(options: &mut Json, suite_dir: &Path) {
    let has_image = !options["image"].is_null();
    if let Some(groups) = options.get_mut("groups").and_then(Json::as_object_mut) {
        for group in groups.values_mut().filter(|_| !has_image) {
            anchor_options(group, suite_dir);
        }
    }
    for name in ["procfile", "working_dir"] {
        // A variable may stand for an absolute path.
        if let Some(Json::String(path)) = options.get_mut(name)
            && !has_image
            && !path.starts_with("{{")
        {
            *path = suite_dir.join(&*path).display().to_string();
        }
    }
}

impl CommandOptions {
    /// The directory of which each node gets a private view.
    pub(super) fn project_directory(&self) -> Option<PathBuf> {
        let beside_procfile = || Path::new(self.procfile.as_ref()?).parent();
        let directory = self.working_dir.as_deref().map(Path::new);
        let directory = directory.or_else(beside_procfile)?;
        let is_on_host = self.image.is_none();
        is_on_host.then(|| {
            directory
                .canonicalize()
                .unwrap_or_else(|_| directory.into())
        })
    }

    /// Makes the program's path relative to the project, if nodes work there.
    pub(super) fn locate_program(&self, mut command: Vec<String>) -> Vec<String> {
        if let Some(program) = command.first_mut()
            && program.contains('/')
            && !program.starts_with("{{")
            && let Some(project) = self.project_directory()
        {
            let path: PathBuf = project.join(&*program).components().collect();
            *program = path.display().to_string();
        }
        command
    }

    /// The command of each node; none if all have the same.
    pub(super) fn node_commands(&self) -> Result<Vec<CommandLine>, OptionError> {
        let Some(path) = &self.procfile else {
            return Ok(self.commands.clone());
        };
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        let entries = text.and_then(|text| procfile::parse(&text));
        let entries =
            entries.map_err(|reason| OptionError::new("procfile", format!("{path}: {reason}")))?;
        let commands = entries.into_iter().map(|entry| entry.command);
        Ok(commands.map(CommandLine::Entry).collect())
    }

    /// The numbers in the commands, variables and files of the nodes that may be ports.
    pub(super) fn mentioned_ports(&self) -> Vec<u16> {
        let commands = self.node_commands().unwrap_or_default();
        let texts = (commands.iter().flat_map(CommandLine::texts))
            .chain(&self.command)
            .chain(self.env.values())
            .chain(self.files.values());
        let numbers = texts.flat_map(|text| text.split(|letter: char| !letter.is_ascii_digit()));
        numbers.filter_map(|number| number.parse().ok()).collect()
    }

    /// Checks what does not depend on the machine: that the options fit together.
    pub(super) fn check_localhost_form(&self) -> Result<(), OptionError> {
        let refuse = |path: &str, message: &str| Err(OptionError::new(path, message));
        let has_commands = !self.commands.is_empty();
        let launches = [
            !self.command.is_empty(),
            has_commands,
            self.procfile.is_some(),
        ];
        if launches.into_iter().filter(|is_set| *is_set).count() > 1 {
            let path = if has_commands { "commands" } else { "procfile" };
            return refuse(path, "set only one of `command`, `commands` and `procfile`");
        }
        if self.client_ports.is_empty() {
            if has_commands || self.procfile.is_some() {
                let message = "missing field `client_ports`: list the port at which each node serves \
                               its clients, such as [8000, 8001, 8002]";
                return refuse("", message);
            }
            return Ok(());
        }
        let ports = BTreeSet::from_iter(&self.client_ports);
        if ports.contains(&0) || ports.len() < self.client_ports.len() {
            let message = "each node needs a port of its own, from 1 to 65535; if all nodes have the \
                           same, set `port` instead";
            return refuse("client_ports", message);
        }
        if self.image.is_some() {
            return refuse(
                "client_ports",
                "a container has a network of its own; set `port` instead",
            );
        }
        if self
            .members
            .as_ref()
            .is_some_and(|members| members.join.is_some())
        {
            let message = "not supported with `client_ports`, since a spare node would have no ports; \
                           leave `join` out, or give all nodes one `command` with {{node.addr}}";
            return refuse("members.join", message);
        }
        Ok(())
    }

    /// Checks the project's directory, and the command of each node.
    pub(super) fn check_localhost_files(
        &self,
        variables: &TemplateVariables<'_>,
    ) -> Result<(), OptionError> {
        let commands = self.node_commands()?;
        if let Some(project) = self.project_directory()
            && (!project.is_dir() || project.parent().is_none())
        {
            let message = format!(
                "{} is not the directory of a project; the path is relative to the suite",
                project.display()
            );
            return Err(OptionError::new("working_dir", message));
        }
        let has_own_commands = self.procfile.is_some() || !commands.is_empty();
        if has_own_commands && commands.len() != self.client_ports.len() {
            let (ports, commands) = (self.client_ports.len(), commands.len());
            let message = format!("expected one port for each command: {commands}, not {ports}");
            return Err(OptionError::new("client_ports", message));
        }
        for (index, command) in commands.iter().enumerate() {
            let path = match self.procfile {
                Some(_) => "procfile".to_owned(),
                None => format!("commands[{index}]"),
            };
            let at_command = |message| OptionError::new(&path, message);
            let words =
                command.to_words(|text| variables.fill_with(text, &MemberValues::default()));
            let words = self.locate_program(words.map_err(at_command)?);
            // Only the first node's variables are known here.
            let program = command
                .texts()
                .iter()
                .flat_map(|text| text.split_whitespace())
                .next();
            if !program.is_some_and(|program| program.contains("{{")) {
                check_program(&path, &words).map_err(|error| at_command(error.message))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::node::table_rows;

    #[test]
    fn mistakes_are_reported_at_their_option() {
        let table = r#"
            { "commands": ["sh"] } |  | client_ports
            { "commands": ["sh"], "client_ports": [] } | client_ports | is empty
            { "commands": ["sh"], "command": ["sh"], "client_ports": [1] } | commands | only one
            { "commands": ["sh", "sh"], "client_ports": [1, 1] } | client_ports | of its own
            { "commands": ["sh", "sh"], "client_ports": [1] } | client_ports | 2, not 1
            { "commands": ["sh", "./no-such-program"], "client_ports": [1, 2] } | commands[1] | no-such
            { "commands": [""], "client_ports": [1] } | commands[0] | needs a program
            { "commands": ["sh {{node.adr}}"], "client_ports": [1] } | commands[0] | node.addr
            { "commands": [7], "client_ports": [1] } | commands[0] | a command
            { "procfile": "/no/Procfile", "client_ports": [1] } | procfile | /no/Procfile
            { "command": ["sh"], "working_dir": "/no/project" } | working_dir | /no/project
            { "command": ["sh"], "working_dir": "/" } | working_dir | project
            { "command": ["sh"], "client_ports": [1], "members": { "join": ["sh"], "remove": ["sh"] } } | members.join | spare"#;
        for [options, path, words] in table_rows(table) {
            let mut options: Json = serde_json::from_str(options).unwrap();
            options["client"] = json!({ "adapter": ["sh"] });
            let read = CommandOptions::read(&options);
            let spec = crate::custom::command::template::specimen(&["n1".into()]);
            let check =
                |read: CommandOptions| read.check_localhost_files(&TemplateVariables::of(&spec));
            let error = read.and_then(check).unwrap_err();
            assert_eq!(error.path, path, "{options}: {error}");
            assert!(error.message.contains(words), "{error}");
        }
    }

    #[test]
    fn only_relative_paths_on_the_host_are_anchored() {
        let mut options = json!({ "working_dir": "..", "groups": {
            "a": { "procfile": "Procfile", "working_dir": "/p" },
            "b": { "image": "b", "working_dir": "app" },
        } });
        anchor_options(&mut options, Path::new("/suite"));
        let expected = json!({ "working_dir": "/suite/..", "groups": {
            "a": { "procfile": "/suite/Procfile", "working_dir": "/p" },
            "b": { "image": "b", "working_dir": "app" },
        } });
        assert_eq!(options, expected);
    }
}
