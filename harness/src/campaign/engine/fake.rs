//! An executor for tests, whose trials only take virtual time.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use tribunal_results::run::RunInfo;
use tribunal_results::{ResultClass, RunVerdict, Verdict};

use super::{Capacity, Execution, Jobs, RunOutput, TrialEngine, TrialExecutor, TrialRequest};

/// A run of this class. A violation is a `lost-write` of the checker `linearizable`.
pub(crate) fn trial_with(class: ResultClass) -> RunOutput {
    let anomaly = serde_json::from_value(json!({ "name": "lost-write", "sentence": "" })).unwrap();
    let verdict = match class {
        ResultClass::Violation => Verdict::invalid("linearizable", vec![anomaly], 1),
        _ => Verdict::valid("linearizable", ""),
    };
    RunOutput {
        run: RunInfo::default(),
        verdict: RunVerdict {
            class,
            verdicts: vec![verdict],
            ..RunVerdict::default()
        },
        directory: std::path::PathBuf::new(),
    }
}

pub(crate) struct FakeExecutor<F> {
    /// Maps the number of a trial and its request to its duration in seconds and its result.
    script: F,
    pub(crate) requests: RefCell<Vec<TrialRequest>>,
    pub(crate) suspended: Cell<Duration>,
    /// The load that the trials cause, by the number of those that have been started.
    pub(crate) load: fn(usize) -> usize,
    capacity: Capacity,
    pub(crate) stop: (watch::Sender<bool>, watch::Receiver<bool>),
}

impl<F: Fn(usize, &TrialRequest) -> (u64, RunOutput)> FakeExecutor<F> {
    pub(crate) fn new(script: F) -> Self {
        let (requests, stop) = (RefCell::default(), watch::channel(false));
        Self {
            script,
            requests,
            suspended: Cell::default(),
            load: |_| 0,
            capacity: Capacity::default(),
            stop,
        }
    }

    pub(crate) fn engine(&self, jobs: usize) -> TrialEngine<'_> {
        TrialEngine {
            executor: self,
            jobs: Jobs::fixed(None, jobs),
            capacity: &self.capacity,
            stop: &self.stop.1,
            deadline: None,
            known: &[],
            on_event: &|_| {},
        }
    }
}

impl<F: Fn(usize, &TrialRequest) -> (u64, RunOutput)> TrialExecutor for FakeExecutor<F> {
    fn time_suspended(&self) -> Duration {
        self.suspended.get()
    }

    fn measure_load(&self) -> usize {
        (self.load)(self.requests.borrow().len())
    }

    fn execute(
        &self,
        request: TrialRequest,
        mut stop: watch::Receiver<bool>,
    ) -> Pin<Box<dyn Future<Output = Execution> + Send>> {
        let (seconds, run) = (self.script)(self.requests.borrow().len(), &request);
        self.requests.borrow_mut().push(request);
        Box::pin(async move {
            let stopped = async { stop.wait_for(|is_set| *is_set).await.is_ok() };
            match tokio::time::timeout(Duration::from_secs(seconds), stopped).await {
                Ok(_) => (Ok(trial_with(ResultClass::Interrupted)), None),
                Err(_) => (Ok(run), None),
            }
        })
    }
}
