//! Checks runs while they are watched live, with one process per run for any number of viewers.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribunal_results::run::RunDir;

use crate::judge::LiveCheckProcess;
use crate::record;

#[derive(Default)]
pub(super) struct LiveChecks(Mutex<HashMap<(PathBuf, u64), Weak<LiveCheck>>>);

/// The streaming check of one run in progress. Viewers share it, and it stops when the last of them
/// drops its reference.
pub(super) struct LiveCheck {
    found: watch::Receiver<Option<String>>,
    task: JoinHandle<()>,
}

impl LiveChecks {
    /// Returns the check of the run's history with this inode, and starts it if necessary. Must be called
    /// in a tokio runtime.
    pub(super) fn get_or_start(&self, dir: &RunDir, inode: u64) -> Arc<LiveCheck> {
        let mut checks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // The map holds weak references, so that it does not keep a check alive.
        checks.retain(|_, check| check.strong_count() > 0);
        let key = (dir.path().to_owned(), inode);
        if let Some(check) = checks.get(&key).and_then(Weak::upgrade) {
            return check;
        }
        let check = Arc::new(LiveCheck::start(dir));
        checks.insert(key, Arc::downgrade(&check));
        check
    }
}

impl LiveCheck {
    /// Checks an active run in the background, and publishes its first anomaly in `found`. A run
    /// without a stored plan is not checked.
    fn start(dir: &RunDir) -> Self {
        let (sender, found) = watch::channel(None);
        let has_plan = dir.plan().exists();
        let info = record::read_json(&dir.info()).unwrap_or_default();
        let path = dir.path().to_owned();
        let task = tokio::spawn(async move {
            if !has_plan {
                return;
            }
            let mut process = match LiveCheckProcess::start(&path) {
                Ok(process) => process,
                Err(e) => {
                    tracing::warn!("cannot check {} yet: {e}", path.display());
                    return;
                }
            };
            if let Some(verdict) = process.first_contradiction().await {
                let description = match verdict.anomalies.into_iter().next() {
                    Some(listed) => listed.anomaly.sentence,
                    None => verdict.summary,
                };
                sender.send_replace(Some(record::without_key_suffix(&info, &description).into()));
            }
        });
        Self { found, task }
    }

    /// Returns a channel that receives the description of the first anomaly.
    pub(super) fn subscribe(&self) -> watch::Receiver<Option<String>> {
        self.found.clone()
    }
}

impl Drop for LiveCheck {
    fn drop(&mut self) {
        self.task.abort();
    }
}
