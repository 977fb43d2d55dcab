//! Checks the runs that are watched while they go on: one process for each, however many look.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tribunal_results::run::RunDir;

use crate::judge::LiveCheckProcess;

#[derive(Default)]
pub(super) struct LiveChecks(Mutex<HashMap<PathBuf, Weak<LiveCheck>>>);

/// The check of one run, which ends with the last who watches it.
pub(super) struct LiveCheck {
    found: watch::Receiver<Option<String>>,
    task: JoinHandle<()>,
}

impl LiveChecks {
    /// The check of this run; starts it for the first who asks. Must be called in a tokio runtime.
    pub(super) fn of(&self, dir: &RunDir) -> Arc<LiveCheck> {
        let mut checks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        checks.retain(|_, check| check.strong_count() > 0);
        if let Some(check) = checks.get(dir.path()).and_then(Weak::upgrade) {
            return check;
        }
        let check = Arc::new(LiveCheck::start(dir));
        checks.insert(dir.path().to_owned(), Arc::downgrade(&check));
        check
    }
}

impl LiveCheck {
    fn start(dir: &RunDir) -> Self {
        let (tell, found) = watch::channel(None);
        let (has_plan, dir) = (dir.plan().exists(), dir.path().to_owned());
        let task = tokio::spawn(async move {
            if !has_plan {
                return;
            }
            let mut process = match LiveCheckProcess::start(&dir) {
                Ok(process) => process,
                Err(e) => return tracing::warn!("cannot check {} yet: {e}", dir.display()),
            };
            if let Some(verdict) = process.first_contradiction().await {
                let first = verdict.anomalies.into_iter().next();
                tell.send_replace(Some(first.map_or(verdict.summary, |it| it.sentence)));
            }
        });
        Self { found, task }
    }

    /// The first contradiction, in a sentence, as soon as there is one.
    pub(super) fn found(&self) -> watch::Receiver<Option<String>> {
        self.found.clone()
    }
}

impl Drop for LiveCheck {
    fn drop(&mut self) {
        self.task.abort();
    }
}
