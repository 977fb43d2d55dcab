//! What the recording of a run or of a baseline leaves to the steps that follow it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use tribunal_results::run::RunDir;
use tribunal_targets::target::exchanges::Exchange;

use super::requests::ObservedRequests;
use crate::cluster::ChannelFindings;
use crate::judge::{self, ExecutionOutcome};
use crate::program::temporary::{TemporaryName, TemporaryPath};
use crate::record;
use crate::suite::system_profile::SystemProfile;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordingKind {
    Baseline,
    Run,
}

/// How far a system has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::run) enum SetupStage {
    /// This machine does not permit the switch.
    NoSwitch,
    /// The start-up was given up in favour of the switch.
    Abandoned,
    #[default]
    NotStarted,
    /// Its nodes were ready, but it served no call or no write.
    Started,
    Working,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(in crate::run) struct RecordedRun {
    pub(in crate::run) ending: ExecutionOutcome,
    pub(in crate::run) stage: SetupStage,
    /// What went wrong with proxies that the switch may cure.
    pub(in crate::run) network_doubt: Option<String>,
    pub(in crate::run) channels: ChannelFindings,
    /// Set if this is a baseline that showed nothing wrong.
    pub(in crate::run) profile: Option<SystemProfile>,
    /// The name of the operation that shows a broken set-up.
    pub(in crate::run) failed_operation: Option<String>,
    /// They must be masked before they leave the process.
    pub(in crate::run) exchanges: Vec<Exchange>,
    #[serde(skip)]
    pub(in crate::run) requests: ObservedRequests,
    /// What `run.json` says about the deterministic machine, if the recording took place there.
    pub(in crate::run) machine_facts: BTreeMap<String, String>,
}

impl RecordedRun {
    pub(in crate::run) fn has_failed(&self) -> bool {
        self.ending.error.is_some() || self.stage < SetupStage::Working
    }

    pub(in crate::run) fn is_clean_baseline(&self) -> bool {
        self.profile.is_some()
    }

    pub(in crate::run) fn from_error(error: &anyhow::Error) -> Self {
        let mut recorded = Self::default();
        recorded.ending.error = Some(format!("{error:#}"));
        recorded
    }
}

/// A record that was moved out of the way of the next one. Dropping this deletes it.
pub(in crate::run) struct ShelvedRecord(TemporaryPath);

fn record_paths(dir: &RunDir) -> impl Iterator<Item = (PathBuf, String)> {
    let paths = [
        dir.history(),
        dir.messages(),
        dir.nodes(),
        dir.requests(),
        dir.clients(),
        record::replicas_file(dir),
        judge::unsettled::marker_file(dir),
    ];
    paths.into_iter().zip((0..).map(|n: u8| n.to_string()))
}

fn move_if_present(from: &Path, to: &Path) -> anyhow::Result<()> {
    if from.exists() {
        std::fs::rename(from, to).with_context(|| format!("cannot move {}", from.display()))?;
    }
    Ok(())
}

impl ShelvedRecord {
    /// Moving also works for files that a container has left under another user.
    pub(in crate::run) fn take(dir: &RunDir) -> anyhow::Result<Self> {
        let folder = TemporaryPath::create_directory(dir.path(), TemporaryName::HIDDEN)?;
        for (path, name) in record_paths(dir) {
            move_if_present(&path, &folder.join(name))?;
        }
        Ok(Self(folder))
    }

    /// Puts the record back, in place of the current one.
    pub(in crate::run) fn restore(self, dir: &RunDir) -> anyhow::Result<()> {
        drop(Self::take(dir)?);
        for (path, name) in record_paths(dir) {
            move_if_present(&self.0.join(name), &path)?;
        }
        Ok(())
    }
}
