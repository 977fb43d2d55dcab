//! Records the faults that were injected by a suite's own commands, so that a later process can
//! heal them if the controller is killed with SIGKILL.
//!
//! The records are in the user's cache, never in a run directory: an untrusted run directory must
//! not be able to execute a command.

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tribunal_nemesis::context::HealDebt;
use tribunal_targets::target::short_command::{ShortCommand, block_within};

use super::ownership::{is_running, started};
use crate::program::{cache, secrets};

/// How long each command of a `command` fault may take.
pub(super) const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// A node with an injected fault that its run has not healed yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokenNode {
    controller: u32,
    /// The controller's start time, in clock ticks since boot. It detects a reused process id.
    started: u64,
    /// The node's name in the run.
    pub node: String,
    /// The command that heals it.
    pub heal: Vec<String>,
    /// The heal command with its secrets masked, for display. A later process would not know which
    /// parts are secret.
    #[serde(default)]
    masked_heal: Option<Vec<String>>,
    #[serde(skip)]
    file: PathBuf,
}

fn records_directory() -> Result<PathBuf, String> {
    cache::ensure_directory("broken").map_err(|e| format!("{e:#}"))
}

/// Records the command that heals a node if `is_pending`; otherwise deletes that record.
pub(crate) fn update_record(
    debt: &HealDebt,
    heal: Vec<String>,
    is_pending: bool,
) -> Result<(), String> {
    let pid = std::process::id();
    let file = records_directory()?.join(format!("{:016x}-{pid}-{}.json", debt.token, debt.node));
    let result = match is_pending {
        true => {
            let broken = BrokenNode {
                controller: pid,
                started: started(pid).unwrap_or_default(),
                node: debt.node.to_string(),
                masked_heal: Some(secrets::mask_arguments(&heal)),
                heal,
                file: file.clone(),
            };
            // The heal command may contain a password, so only the owner may read the file.
            let mut options = fs::File::options();
            options.write(true).create(true).truncate(true).mode(0o600);
            let text = serde_json::to_string(&broken).unwrap_or_default();
            options
                .open(&file)
                .and_then(|mut output| output.write_all(text.as_bytes()))
        }
        false => fs::remove_file(&file),
    };
    result.map_err(|e| format!("{}: {e}", file.display()))
}

/// The nodes with unhealed faults whose controller is no longer running.
pub(crate) fn find_abandoned() -> Vec<BrokenNode> {
    let mut nodes = read_all_records();
    nodes.retain(|broken| !is_running(broken.controller, broken.started));
    nodes
}

/// Heals the faults that this process has left unhealed, when it stops early. Returns the errors.
pub(crate) fn heal_own_faults() -> Vec<String> {
    let own = read_all_records()
        .into_iter()
        .filter(|entry| entry.controller == std::process::id());
    own.filter_map(|broken| broken.heal().err()).collect()
}

fn read_all_records() -> Vec<BrokenNode> {
    let entries =
        records_directory().and_then(|path| fs::read_dir(path).map_err(|e| e.to_string()));
    let records = entries.into_iter().flatten().flatten();
    let records = records.filter_map(|entry| {
        let text = fs::read_to_string(entry.path()).ok()?;
        let broken: BrokenNode = serde_json::from_str(&text).ok()?;
        Some(BrokenNode {
            file: entry.path(),
            ..broken
        })
    });
    records.collect()
}

impl BrokenNode {
    /// Runs the command that heals the node.
    ///
    /// # Errors
    /// If the command fails. The message includes the command, so that it can be run by hand.
    pub fn heal(&self) -> Result<(), String> {
        secrets::register_secrets(&serde_json::json!(self.heal));
        let run = async {
            let command = ShortCommand::new(&self.heal, &[])?;
            command.for_option("heal").perform().await
        };
        block_within(COMMAND_TIMEOUT, run)
            .map_err(|reason| format!("{self}, which failed: {reason}"))?;
        fs::remove_file(&self.file).map_err(|e| e.to_string())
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
