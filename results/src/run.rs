//! `run.json`, and the paths of all files of a run.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::ResultClass;

/// The entry of [`RunInfo::machine`] with the random text that a run appends to every key, after a hyphen.
pub const KEY_SUFFIX: &str = "key suffix";

/// `run.json`: what was run, on which machine, and how it ended. It is first written with the class
/// `interrupted`, so that an aborted run is marked as such.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(title = "Tribunal run")]
pub struct RunInfo {
    /// How the run ended.
    pub class: ResultClass,
    /// The suite.
    pub suite: String,
    /// The selected profile, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// The plan's name within the suite.
    pub plan: String,
    /// The target.
    pub target: String,
    /// The planted bug, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bug: Option<String>,
    /// The workload.
    pub workload: String,
    /// The planned faults.
    pub faults: Vec<String>,
    /// The seed of all random choices.
    pub seed: u64,
    /// The nodes, in order.
    pub nodes: Vec<String>,
    /// The number of concurrent clients.
    pub clients: usize,
    /// The planned duration of the workload, in milliseconds. Absent in records of older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<u64>,
    /// The planned rate, in operations per second. Absent in records of older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
    /// The directory to which the run was written. Empty in records of older versions.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory: String,
    /// When the run began, in UTC, as ISO 8601.
    pub started: String,
    /// The command line.
    pub command: Vec<String>,
    /// The command that repeats this run.
    pub reproduce: String,
    /// Tribunal's version, and its git revision if known.
    pub version: String,
    /// The machine: kernel, processor count, limits.
    pub machine: BTreeMap<String, String>,
    /// How long each phase took, in milliseconds, in order.
    pub phases: Vec<(String, f64)>,
    /// The time spent outside the workload, in milliseconds: starting, settling, stopping, checking
    /// and rendering reports.
    #[serde(default)]
    pub overhead_ms: f64,
    /// The suite's description of the published finding, if the run reproduced one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finding: Option<String>,
    /// The error message, if the harness failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[doc(hidden)]
impl RunInfo {
    /// The command that replays a violation; `None` for other results, or without a directory.
    pub fn replay(&self) -> Option<String> {
        self.replay_of(&self.directory)
    }

    /// Like [`replay`](Self::replay), for a run that is now stored in `directory`.
    pub fn replay_of(&self, directory: &str) -> Option<String> {
        let is_violation = self.class == ResultClass::Violation;
        let is_exact = self.machine.contains_key(DETERMINISTIC_MACHINE);
        (is_violation && !directory.is_empty()).then(|| match is_exact {
            true => format!("tribunal replay {}", quoted(directory)),
            false => replay(directory),
        })
    }
}

/// The key that [`RunInfo::machine`] contains if the run was deterministic, so that a replay
/// repeats it exactly.
pub const DETERMINISTIC_MACHINE: &str = "deterministic machine";

/// Returns the command line that replays the run stored in `directory`, up to 20 times, until it
/// fails again.
pub fn replay(directory: &str) -> String {
    format!("tribunal replay {} --until-fail 20", quoted(directory))
}

/// Returns the command line that reduces the run stored in `directory`, and saves its failure.
pub fn shrink(directory: &str) -> String {
    format!("tribunal shrink {}", quoted(directory))
}

/// A saved failure takes no number of trials, since its rate decides that.
pub fn replay_saved_failure(file: &Path) -> String {
    format!("tribunal replay {}", quoted(&file.display().to_string()))
}

/// Quotes a word for a shell if necessary.
pub fn quoted(word: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "-_./=+,:".contains(c);
    if !word.is_empty() && word.chars().all(is_safe) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// The directory of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunDir(PathBuf);

impl RunDir {
    /// The run directory at a path.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The path of the file with the fully resolved plan. It is the first file that a run writes.
    pub fn plan(&self) -> PathBuf {
        self.0.join("plan.yaml")
    }

    /// The file with [`RunInfo`].
    pub fn info(&self) -> PathBuf {
        self.0.join("run.json")
    }

    /// The [history file](crate::history::journal).
    pub fn history(&self) -> PathBuf {
        self.0.join("history.jsonl")
    }

    /// The [message journal](crate::history::message), which only some runs have.
    pub fn messages(&self) -> PathBuf {
        self.0.join("messages.jsonl")
    }

    /// The request log, which only some runs have.
    pub fn requests(&self) -> PathBuf {
        self.0.join("requests.jsonl")
    }

    /// The file with [`RunVerdict`](crate::RunVerdict).
    pub fn verdict(&self) -> PathBuf {
        self.0.join("verdict.json")
    }

    /// The HTML report.
    pub fn report(&self) -> PathBuf {
        self.0.join("report.html")
    }

    /// The JUnit file.
    pub fn junit(&self) -> PathBuf {
        self.0.join("junit.xml")
    }

    /// The Markdown summary.
    pub fn summary(&self) -> PathBuf {
        self.0.join("summary.md")
    }

    /// The log of the controller.
    pub fn log(&self) -> PathBuf {
        self.0.join("tribunal.log")
    }

    /// The directory that contains the directories of all nodes.
    pub fn nodes(&self) -> PathBuf {
        self.0.join("nodes")
    }

    /// The directory with the output of client programs.
    pub fn clients(&self) -> PathBuf {
        self.path().join("clients")
    }

    /// The directory of a node, with `data`, `stdout` and `stderr`.
    pub fn node(&self, id: &str) -> PathBuf {
        self.nodes().join(id)
    }
}
