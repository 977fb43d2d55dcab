//! Runs the checkers that read other files than the history, while a run is still writing them.

use std::time::Duration;

use tribunal_checkers::Checker;
use tribunal_results::run::RunDir;
use tribunal_results::{History, NodeState, RunRecord, Validity, Verdict};

use super::child::{self, ASSERTIONS_CHECKER};
use super::replicas::read_replica_log;
use crate::program::clock::nanos;
use crate::record;
use crate::suite::plan::Plan;

/// An exit is judged this much later, once the node's last output and any stall of the machine are recorded.
const EXIT_DELAY: Duration = Duration::from_secs(1);

/// What a checker reads. A violation in it is final, whatever follows.
#[derive(Clone, Copy)]
enum Input {
    Assertions,
    ReplicaSamples,
    Exits,
}

impl Input {
    const fn checker_name(self) -> &'static str {
        match self {
            Self::Assertions => ASSERTIONS_CHECKER,
            Self::ReplicaSamples => "replica-hashes",
            Self::Exits => "crash-log",
        }
    }

    /// A number that grows with the input.
    fn measure(self, dir: &RunDir, history: &History) -> u64 {
        match self {
            Self::Assertions => {
                let files = record::assertion_files(dir).into_iter();
                files
                    .filter_map(|(_, file)| Some(file.metadata().ok()?.len()))
                    .sum()
            }
            Self::ReplicaSamples => {
                (record::replicas_file(dir).metadata()).map_or(0, |file| file.len())
            }
            Self::Exits => {
                let now = history.end().map_or(0, |end| end.time);
                let exits = history.node_events().iter().filter(|(time, event)| {
                    event.state == NodeState::Died && time.saturating_add(nanos(EXIT_DELAY)) <= now
                });
                exits.count() as u64
            }
        }
    }

    /// `None` if a file cannot be read. The check after the run reports that.
    fn read(self, dir: &RunDir, plan: &Plan) -> Option<RunRecord> {
        let logs = match self {
            Self::Assertions => record::assertion_logs(dir),
            Self::ReplicaSamples => vec![read_replica_log(dir).ok()?],
            Self::Exits => return Some(child::read_record(dir, plan).ok()?.0),
        };
        Some(RunRecord {
            logs,
            ..RunRecord::default()
        })
    }
}

/// A checker that runs again when its input has grown.
pub(super) struct FileCheck {
    pub(super) checker: &'static dyn Checker,
    input: Input,
    /// The check is due once the input is larger than this.
    threshold: u64,
}

impl FileCheck {
    pub(super) fn list(plan: &Plan) -> Vec<Self> {
        let assertions = plan.assertions.then_some(Input::Assertions);
        let inputs = (assertions.into_iter()).chain([Input::ReplicaSamples, Input::Exits]);
        let checks = inputs.filter_map(|input| {
            Some(Self {
                checker: plan.parts.checker(input.checker_name())?,
                input,
                threshold: 0,
            })
        });
        checks.collect()
    }

    /// The verdict, if the check is due and finds a violation.
    pub(super) fn poll_violation(
        &mut self,
        dir: &RunDir,
        plan: &Plan,
        history: &History,
    ) -> Option<Verdict> {
        let size = self.input.measure(dir, history);
        if size <= self.threshold {
            return None;
        }
        self.threshold = match self.input {
            // Samples keep coming, so waiting for a quarter more keeps the total cost linear.
            Input::ReplicaSamples => size + size / 4,
            Input::Assertions | Input::Exits => size,
        };
        let record = self.input.read(dir, plan)?;
        let verdict = (self.checker).check(&record, child::search_budget(&plan.judge));
        Some(verdict).filter(|verdict| verdict.validity == Validity::Invalid)
    }
}
