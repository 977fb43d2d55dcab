//! A project with the tutorial's server, whose runs are served.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value as Json, json};

use super::site::Site;
use crate::common::{self, wait_until};

pub(super) struct Project {
    pub(super) site: Site,
    pub(super) folder: PathBuf,
}

impl Project {
    pub(super) fn new() -> Self {
        let site = Site::of(|_| ());
        // Commands and links must quote this name.
        let folder = site.out().with_file_name("my store");
        std::fs::create_dir(&folder).unwrap();
        let server = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/tutorial/server.py");
        std::fs::copy(server, folder.join("server.py")).unwrap();
        Self { site, folder }
    }

    /// Writes a suite of one run, and returns its path. Without a `flag`, the server's `cas` has a race.
    pub(super) fn write_suite(&self, name: &str, flag: &str, settings: Json) -> String {
        let mut run = json!({
            "name": "kv", "workload": "register", "nodes": 1, "clients": 6, "rate": 150, "time": "2s",
            "nemesis": "none",
            "target": { "type": "command", "options": {
                "command": ["python3", "{{suite.dir}}/server.py", "{{node.addr}}", "{{data_dir}}", flag],
                "client": { "http": { "operations": {
                    "read": { "method": "GET", "path": "/{{key}}", "absent": [404], "value": "" },
                    "write": { "method": "PUT", "path": "/{{key}}", "body": "{{value}}" },
                    "cas": { "method": "POST", "path": "/{{key}}", "body": "{{from}} {{to}}", "refused": [409] },
                } } },
            } },
        });
        (run.as_object_mut().unwrap()).extend(settings.as_object().unwrap().clone());
        let file = self.folder.join(format!("{name}.yaml"));
        std::fs::write(&file, json!({ "suite": name, "runs": [run] }).to_string()).unwrap();
        file.display().to_string()
    }

    pub(super) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = common::command(arguments);
        (command.current_dir(&self.folder)).env("TRIBUNAL_OUT", self.site.out());
        command
    }

    pub(super) fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    /// The runs of a suite, the oldest first.
    pub(super) fn runs(&self, suite: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.site.out().join(suite));
        let paths = entries
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap().path());
        let mut runs = Vec::from_iter(paths.filter(|path| !path.is_symlink()));
        runs.sort();
        runs
    }

    /// Waits until the first run of a suite has recorded some operations, and returns its directory.
    pub(super) fn await_operations(&self, suite: &str) -> PathBuf {
        wait_until("a run has operations", || {
            let runs = self.runs(suite);
            // The history of the baseline is replaced.
            let measured = runs
                .first()
                .filter(|run| run.join("measured.json").exists());
            let history = measured.map(|run| run.join("history.jsonl"));
            let text = history.and_then(|file| std::fs::read_to_string(file).ok());
            text.is_some_and(|text| text.matches(r#""type":"ok""#).count() > 50)
        });
        self.runs(suite).remove(0)
    }

    /// The address of a run's page.
    pub(super) fn page_of(&self, run: &Path) -> String {
        let name = run.strip_prefix(self.site.out()).unwrap();
        format!("/run/{}", name.display())
    }
}
