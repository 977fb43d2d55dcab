//! A cluster on localhost, with one command for each node: from the command line, or from a Procfile
//! that starts one program several times.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use tribunal_results::report::text::counted;
use tribunal_results::text::join;
use tribunal_targets::custom::command::procfile::{ProcfileEntry as ProcfileLine, parse};

use super::find::NodeProgram;
use super::ports::{find_client_ports, list_ports};
use super::procfile::{needs_groups, parse_leniently};
use super::{Interface, Language, escape_foreign_templates, quote_for_yaml};

/// Programs whose next argument says what they run.
#[rustfmt::skip]
const LAUNCHERS: [&str; 19] = [
    "bash", "bun", "bundle", "cargo", "deno", "dotnet", "exec", "go", "java", "node", "npm", "npx",
    "poetry", "python", "ruby", "run", "sh", "tsx", "uv",
];
const COMPILING_COMMANDS: [&str; 2] = ["go run", "cargo run"];
/// Foreman gives the first entry of a Procfile this `PORT`, and each next one 100 more.
const FIRST_PROCFILE_PORT: usize = 5000;
const PROCFILE_PORT_STEP: usize = 100;

/// The commands that start the nodes, each as it is typed in a shell.
#[derive(Clone, Debug)]
pub(crate) struct NodeCommands {
    commands: Vec<String>,
    /// The file that has the commands, relative to the project unless it lies outside.
    procfile: Option<PathBuf>,
}

impl NodeCommands {
    /// Takes commands as a README shows them, perhaps after a prompt. A final `&` stays, since it lets the
    /// next node start at once.
    pub(crate) fn given(typed: &[String]) -> Result<Self, String> {
        let mut commands = Vec::new();
        for text in typed {
            let text = text.replace("\\\n", "");
            let command = text.trim().trim_start_matches("$ ");
            if find_program_words(command).is_empty() {
                return Err(format!(
                    "--command {text:?} names no program, or has a quote that is not closed; \
                     pass each node's command as you type it in a shell"
                ));
            }
            commands.push(command.to_owned());
        }
        Ok(Self {
            commands,
            procfile: None,
        })
    }

    /// Takes every entry of a Procfile for a node.
    pub(crate) fn from_procfile(project: &Path, given: &Path) -> Result<Self, String> {
        let in_project = project.join(given);
        let path = if in_project.exists() {
            &in_project
        } else {
            given
        };
        let unreadable = |error| {
            format!(
                "cannot read {}: {error}; correct --procfile",
                given.display()
            )
        };
        let text = fs::read_to_string(path).map_err(unreadable)?;
        let lines = parse(&text).map_err(|reason| format!("{}: {reason}", path.display()))?;
        let commands: Vec<String> = lines.into_iter().map(|line| line.command).collect();
        if commands.is_empty() {
            return Err(format!(
                "{} has no entries; add a line `NAME: COMMAND` for each node",
                path.display()
            ));
        }
        // Only the folder is resolved, so that a Procfile that is a link keeps its name.
        let path = std::path::absolute(path).map_err(unreadable)?;
        let folder = path
            .parent()
            .unwrap_or(&path)
            .canonicalize()
            .map_err(unreadable)?;
        let path = folder.join(path.file_name().unwrap_or_default());
        let project = project.canonicalize().unwrap_or_default();
        Ok(Self {
            commands,
            procfile: Some(path.strip_prefix(project).unwrap_or(&path).to_owned()),
        })
    }

    /// Adds the `given` client ports, or else those that the commands show.
    pub(crate) fn with_ports(self, given: &[u16], interface: Interface) -> Result<Cluster, String> {
        let count = self.commands.len();
        let client_ports = if given.is_empty() {
            find_client_ports(&self.with_procfile_ports(), interface)
        } else if given.len() == count && BTreeSet::from_iter(given).len() == count {
            Some(given.to_vec())
        } else {
            return Err(format!(
                "--client-ports must list a different port for each node, in the order of their commands; \
                 it has {} for {}",
                join(given, ","),
                counted(count as u64, "node")
            ));
        };
        Ok(Cluster {
            nodes: self,
            client_ports,
        })
    }

    /// The commands, with the `PORT` that the usual runners of Procfiles give them.
    fn with_procfile_ports(&self) -> Vec<String> {
        if self.procfile.is_none() {
            return self.commands.clone();
        }
        // Entries with one command can differ only in that variable.
        let are_equal = self.commands.len() > 1 && BTreeSet::from_iter(&self.commands).len() == 1;
        let ports = (FIRST_PROCFILE_PORT..).step_by(PROCFILE_PORT_STEP);
        let mut filled = Vec::new();
        for (command, port) in self.commands.iter().zip(ports) {
            let port = port.to_string();
            filled.push(if are_equal {
                format!("PORT={port}")
            } else {
                command.replace("${PORT}", &port).replace("$PORT", &port)
            });
        }
        filled
    }
}

/// Whether all entries of the project's Procfile are nodes of one program. If only some are, or if they
/// seem to be copies of a web application, says how to get a cluster nonetheless.
pub(crate) fn has_cluster_procfile(project: &Path) -> bool {
    let lines = parse_leniently(&fs::read_to_string(project.join("Procfile")).unwrap_or_default());
    let count_peers = |line| lines.iter().filter(|other| are_peers(line, other)).count();
    let peers = lines.iter().map(count_peers).max().unwrap_or(0);
    if peers < 2 {
        return false;
    }
    let has_own_ports = lines
        .iter()
        .any(|line| !list_ports(&line.command).is_empty());
    let is_cluster = peers == lines.len() && (has_own_ports || !needs_groups(project, &lines));
    if !is_cluster {
        note!(
            "each entry of the Procfile becomes a group, although {peers} of them start one program. For a \
             cluster on ports of localhost, pass `--procfile Procfile`, or each node's command with --command"
        );
    }
    is_cluster
}

/// The words of a command from its program on. Empty if it cannot be split.
fn find_program_words(command: &str) -> Vec<String> {
    let words = shlex::split(command).unwrap_or_default();
    let last = words.rsplit(|word| word == "&&").next().unwrap_or_default();
    let is_prefix = |word: &&String| word.contains('=') || ["env", "exec"].contains(&word.as_str());
    last.iter().skip_while(is_prefix).cloned().collect()
}

/// The name of an entry without its number: `kv1` and `kv-b` are both `kv`.
fn strip_number(name: &str) -> String {
    let name = name.replace(|letter: char| letter.is_ascii_digit(), "");
    match name.rsplit_once(['-', '_']) {
        Some((stem, mark)) if mark.len() <= 1 => stem.to_owned(),
        _ if name.len() == 1 => String::new(),
        _ => name,
    }
}

/// What a command starts.
#[derive(Debug)]
struct StartedProgram {
    /// The words that name the program, such as `python3 kv.py`.
    words: Vec<String>,
    /// The next argument, if it may be a subcommand.
    subcommand: Option<String>,
}

impl StartedProgram {
    fn of(command: &str) -> Self {
        let mut remaining = find_program_words(command).into_iter();
        let mut words = Vec::new();
        for word in remaining.by_ref().filter(|word| !word.starts_with('-')) {
            let name = word.rsplit('/').next().unwrap_or_default();
            let name =
                name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
            let is_launcher = LAUNCHERS.contains(&name);
            words.push(word);
            if !is_launcher {
                break;
            }
        }
        let is_subcommand = |word: &String| {
            word.starts_with(char::is_alphabetic)
                && word
                    .chars()
                    .all(|letter| letter.is_alphabetic() || letter == '-')
        };
        let subcommand = remaining.next().filter(is_subcommand);
        Self { words, subcommand }
    }
}

/// Whether two entries of a Procfile are nodes of one cluster. One program may also serve several
/// roles, as in `web: ./app serve` and `worker: ./app work`.
fn are_peers(first: &ProcfileLine, second: &ProcfileLine) -> bool {
    let lines = [first, second];
    let [program, other] = lines.map(|line| StartedProgram::of(&line.command));
    let is_role = |line: &ProcfileLine| line.name == "web" || strip_number(&line.name) == "worker";
    let listens = |line: &ProcfileLine| {
        line.command.contains("PORT") || !list_ports(&line.command).is_empty()
    };
    let are_numbered = strip_number(&first.name) == strip_number(&second.name);
    let are_alike = program.subcommand == other.subcommand && lines.into_iter().all(listens);
    program.words == other.words && !lines.into_iter().any(is_role) && (are_numbered || are_alike)
}

/// The nodes of a cluster, and where their clients connect.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    nodes: NodeCommands,
    /// `None` if the user must fill them in.
    client_ports: Option<Vec<u16>>,
}

impl Cluster {
    /// The program of the first node, from which CI learns what to install and to build.
    pub(crate) fn program(&self, project: &Path) -> NodeProgram {
        let first = self.nodes.commands.first().map_or("", String::as_str);
        let name = find_program_words(first)
            .into_iter()
            .next()
            .unwrap_or_default();
        let file = PathBuf::from(name.trim_start_matches("./"));
        let source = (self.nodes.procfile.as_ref())
            .map_or("--command".into(), |path| path.display().to_string());
        let nodes = counted(self.nodes.commands.len() as u64, "node");
        let found_by = match &self.client_ports {
            Some(ports) => format!("{source}: {nodes}, with clients at {}", join(ports, ", ")),
            None => format!("{source}: {nodes}"),
        };
        let mut known = NodeProgram::find_all(project).into_iter();
        let is_go = project.join("go.mod").is_file();
        NodeProgram {
            in_path: !name.contains('/'),
            interpreter: Vec::new(),
            build: known
                .find(|known| known.file == file)
                .and_then(|known| known.build),
            language: if is_go {
                Language::Go
            } else {
                Language::Python
            },
            ..NodeProgram::from_file(file, found_by)
        }
    }

    /// Says what the user must still do about the nodes, one paragraph for each thing.
    pub(crate) fn advice(&self) -> Vec<String> {
        let commands = &self.nodes.commands;
        let mut paragraphs = Vec::new();
        if self.client_ports.is_none() {
            let mut lines = vec![
                "The commands do not show at which port each node serves clients: fill in `client_ports` in the suite.".to_owned(),
            ];
            for (number, command) in (1..).zip(commands) {
                let ports = list_ports(command);
                if !ports.is_empty() {
                    lines.push(format!("  n{number} mentions {}", join(ports, ", ")));
                }
            }
            paragraphs.push(lines.join("\n"));
        }
        let mut starts = commands
            .iter()
            .map(|command| join(find_program_words(command).iter().take(2), " "));
        if let Some(start) = starts.find(|start| COMPILING_COMMANDS.contains(&start.as_str())) {
            paragraphs.push(format!(
                "`{start}` compiles whenever a node starts, and cannot download anything then. Build the program\nfirst, and start it directly."
            ));
        }
        paragraphs
    }

    /// Renders the options of the target that start the nodes.
    pub(super) fn render_options(&self) -> Vec<String> {
        let mut lines = vec!["working_dir: ..".to_owned()];
        if let Some(path) = &self.nodes.procfile {
            let path = Path::new("..").join(path).display().to_string();
            lines.push(format!("procfile: {}", quote_for_yaml(&path)));
        } else {
            lines.push("commands:".to_owned());
            for command in &self.nodes.commands {
                let command = quote_for_yaml(&escape_foreign_templates(command));
                lines.push(format!("  - {command}"));
            }
        }
        lines.push(match &self.client_ports {
            Some(ports) => format!("client_ports: [{}]", join(ports, ", ")),
            None => "client_ports: []    # fill in the port at which each node serves clients"
                .to_owned(),
        });
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_project(procfile: &str) -> tempfile::TempDir {
        let project = tempfile::tempdir().unwrap();
        fs::write(project.path().join("Procfile"), procfile).unwrap();
        project
    }

    fn is_cluster(procfile: &str) -> bool {
        has_cluster_procfile(create_project(procfile).path())
    }

    #[test]
    fn a_procfile_is_a_cluster_if_it_starts_one_program_several_times() {
        for procfile in [
            "# A cluster\nkv1: ./kv --id 1\nkv2: ./kv --id 2\n#proxy: ./proxy",
            "node-a: ./kv leader\nnode-b: ./kv follower",
            "a: ID=1 python3 -B kv.py a.toml\nb: ID=2 python3 -B kv.py b.toml",
            "primary: redis-server --port 7001\nreplica: redis-server --port 7002",
            "n1: cd one && ../kv\nn2: cd two && exec ../kv",
        ] {
            assert!(is_cluster(procfile), "{procfile}");
        }
        for procfile in [
            "",
            "kv1: ./kv --port 8001",
            "web: ./app --port $PORT\nadmin: ./app --port $PORT --admin",
            "api: ./app serve --port 8001\njobs: ./app work --port 8002",
            "service1: python3 -m shop 8001\nservice2: python3 -m bank 8002",
            "service1: go run ./shop\nservice2: go run ./bank",
            "jobs: celery -A shop worker\nclock: celery -A shop beat",
            "api1: ./app $HOST:$PORT\napi2: ./app $HOST:$PORT",
            "worker1: ./work\nworker2: ./work",
            "kv1: ./kv 8001\nkv2: ./kv 8002\nproxy: ./proxy 8000",
        ] {
            assert!(!is_cluster(procfile), "{procfile}");
        }
    }

    #[test]
    fn copies_of_an_application_keep_their_database() {
        for (procfile, expected) in [
            ("api1: ./app $PORT\napi2: ./app $PORT", false),
            ("kv1: ./kv 7001\nkv2: ./kv 7002", true),
        ] {
            let project = create_project(procfile);
            fs::write(project.path().join("requirements.txt"), "redis\n").unwrap();
            assert_eq!(has_cluster_procfile(project.path()), expected, "{procfile}");
        }
    }

    #[test]
    fn entries_that_listen_on_their_port_get_the_usual_ones() {
        for procfile in [
            "a: ./kv --listen :$PORT\nb: ./kv --listen :${PORT}",
            "a: ./kv\nb: ./kv",
        ] {
            let project = create_project(procfile);
            let nodes = NodeCommands::from_procfile(project.path(), Path::new("Procfile")).unwrap();
            let cluster = nodes.with_ports(&[], Interface::Text).unwrap();
            assert_eq!(cluster.client_ports, Some(vec![5000, 5100]), "{procfile}");
        }
    }
}
