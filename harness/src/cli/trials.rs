//! Starts the trial engine for a command.

use std::cell::RefCell;
use std::path::Path;

use anyhow::Context as _;

use super::progress::TrialDisplay;
use super::stop;
use crate::campaign::engine::{Capacity, Jobs, ProcessExecutor, TrialEngine};

pub(super) struct EngineSettings<'a> {
    /// An existing directory for the runs.
    pub(super) out: &'a Path,
    pub(super) jobs: Jobs,
    /// Whether progress is hidden.
    pub(super) is_quiet: bool,
    /// Whether the intermediate results of steps are shown.
    pub(super) is_verbose: bool,
    /// What happens at the first Ctrl-C.
    pub(super) on_stop: &'static str,
}

impl<'a> EngineSettings<'a> {
    pub(super) const fn new(out: &'a Path, jobs: Jobs) -> Self {
        Self {
            out,
            jobs,
            is_quiet: false,
            is_verbose: false,
            on_stop: "cancelling the trials",
        }
    }

    /// Also returns whether the user has interrupted the work.
    pub(super) fn run<T>(
        self,
        work: impl AsyncFnOnce(TrialEngine<'_>) -> T,
    ) -> anyhow::Result<(T, bool)> {
        let display = RefCell::new(TrialDisplay::new(self.is_quiet, self.is_verbose));
        let on_event = |event| display.borrow_mut().show(event);
        stop::new_runtime()?.block_on(async {
            let on_stop = self.on_stop;
            let stop = stop::watch_stop_signals_with(move || {
                note!("stopping: {on_stop} (press Ctrl-C again to quit at once)");
            });
            let stop = &stop.context("cannot listen for signals")?;
            let executor = ProcessExecutor::start(self.out).await?;
            let (jobs, on_event) = (self.jobs, &on_event);
            let engine = TrialEngine {
                executor: &executor,
                jobs,
                capacity: &Capacity::default(),
                stop,
                deadline: None,
                known: &[],
                on_event,
            };
            let result = work(engine).await;
            executor.end().await;
            Ok((result, *stop.borrow()))
        })
    }
}
