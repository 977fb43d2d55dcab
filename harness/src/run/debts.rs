//! Notes what a run has broken by commands of the suite, so that it can be healed after a SIGKILL.
//!
//! The notes are in the user's cache, never in a run directory: a run directory from elsewhere must
//! not be able to execute a command.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};
use tribunal_nemesis::field::HealDebt;

use super::cluster::{is_running, started};
use crate::program::{cache, secrets};

/// A node that a run broke and has not healed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokenNode {
    controller: u32,
    /// When the controller was started.
    started: u64,
    /// The node's name in the run.
    pub node: String,
    /// The command that heals it.
    pub heal: Vec<String>,
    /// The same without secrets, which a later process would not recognise.
    #[serde(default)]
    masked_heal: Option<Vec<String>>,
    #[serde(skip)]
    note: PathBuf,
}

fn directory() -> Result<PathBuf, String> {
    cache::directory("broken").map_err(|e| format!("{e:#}"))
}

/// Notes that a node must be healed by this command, or that it is healed.
pub(super) fn note(debt: &HealDebt, heal: Vec<String>, is_owed: bool) -> Result<(), String> {
    let pid = std::process::id();
    let note = directory()?.join(format!("{:016x}-{pid}-{}.json", debt.token, debt.node));
    let done = match is_owed {
        true => {
            let broken = BrokenNode {
                controller: pid,
                started: started(pid).unwrap_or_default(),
                node: debt.node.to_string(),
                masked_heal: Some(secrets::mask_arguments(&heal)),
                heal,
                note: note.clone(),
            };
            // The command may have a password.
            let mut options = fs::File::options();
            let file = options.write(true).create(true).truncate(true).mode(0o600);
            let text = serde_json::to_string(&broken).unwrap_or_default();
            file.open(&note)
                .and_then(|mut file| file.write_all(text.as_bytes()))
        }
        false => fs::remove_file(&note),
    };
    done.map_err(|e| format!("{}: {e}", note.display()))
}

/// The nodes that killed runs left broken.
pub(crate) fn find() -> Vec<BrokenNode> {
    let mut all = noted();
    all.retain(|broken| !is_running(broken.controller, broken.started));
    all
}

/// Heals what this process broke and did not heal, since it stops before. Returns what failed.
pub(super) fn heal_own() -> Vec<String> {
    let own = noted()
        .into_iter()
        .filter(|it| it.controller == std::process::id());
    own.filter_map(|broken| broken.heal().err()).collect()
}

fn noted() -> Vec<BrokenNode> {
    let entries = directory().and_then(|it| fs::read_dir(it).map_err(|e| e.to_string()));
    let notes = entries.into_iter().flatten().flatten();
    let notes = notes.filter_map(|entry| {
        let text = fs::read_to_string(entry.path()).ok()?;
        let broken: BrokenNode = serde_json::from_str(&text).ok()?;
        Some(BrokenNode {
            note: entry.path(),
            ..broken
        })
    });
    notes.collect()
}

impl BrokenNode {
    /// Runs the command that heals the node.
    ///
    /// # Errors
    /// What failed, with the command to type by hand.
    pub fn heal(&self) -> Result<(), String> {
        secrets::learn(&serde_json::json!(self.heal));
        let (program, words) = self.heal.split_first().ok_or("there is no command")?;
        let output = Command::new(program)
            .args(words)
            .stdin(Stdio::null())
            .output();
        let why = match output {
            Ok(output) if output.status.success() => {
                return fs::remove_file(&self.note).map_err(|e| e.to_string());
            }
            Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(e) => e.to_string(),
        };
        Err(format!("{self}, which failed: {why}"))
    }
}

impl std::fmt::Display for BrokenNode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the broken node {}, healed by `{}`",
            self.node,
            secrets::mask_arguments(self.masked_heal.as_ref().unwrap_or(&self.heal)).join(" ")
        )
    }
}
