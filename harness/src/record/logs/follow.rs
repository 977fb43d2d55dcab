//! Follows the logs of all nodes, to time their lines and to limit their size.
//!
//! Nodes write straight to their files, so no reader can block them. One thread looks at each file in turn.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::run::RunDir;
use tribunal_results::{Assumptions, NodeState};

use super::clock::{LineClock, LogFile};
use super::limit::{FindingMatcher, LogLimiter, LogLimits, LogPhase};
use crate::program::clock::RunClock;

/// A line's time is up to this much too late.
const INTERVAL: Duration = Duration::from_millis(10);

struct FollowedLog {
    file: LogFile,
    times: Option<LineClock>,
    limiter: LogLimiter,
    /// The state of its node at the last look.
    state: NodeState,
}

impl FollowedLog {
    /// `state` is `None` when the run is over.
    fn poll(
        &mut self,
        state: Option<NodeState>,
        clock: Option<RunClock>,
        matcher: &FindingMatcher,
    ) -> io::Result<()> {
        let length = self.file.path.metadata()?.len();
        // A line without a time is never excused. A full disk must not stop the cuts, which free space.
        let _retried = clock
            .map(|clock| LineClock::advance(&mut self.times, &self.file.path, length, clock.now()));
        let Some(state) = state else {
            return self.limiter.apply(length, LogPhase::Finished, matcher);
        };
        let was_running = matches!(self.state, NodeState::Ready | NodeState::Starting);
        let has_exited = matches!(
            state,
            NodeState::Died | NodeState::Stopped | NodeState::Starting
        );
        if was_running && has_exited && state != self.state {
            self.limiter.keep_exit(length);
        }
        self.state = state;
        let phase = match state {
            NodeState::Starting => LogPhase::Starting,
            _ => LogPhase::Running,
        };
        self.limiter.apply(length, phase, matcher)
    }
}

/// The logs of all nodes.
pub(crate) struct NodeLogs {
    logs: Vec<FollowedLog>,
    matcher: FindingMatcher,
}

impl NodeLogs {
    pub(crate) fn new(dir: &RunDir, nodes: &[String], assume: Assumptions) -> io::Result<Self> {
        let follow = |file: LogFile| FollowedLog {
            limiter: LogLimiter::new(&file.path, LogLimits::DEFAULT),
            file,
            times: None,
            state: NodeState::Stopped,
        };
        Ok(Self {
            logs: LogFile::list(dir, nodes).into_iter().map(follow).collect(),
            matcher: FindingMatcher::new(assume)?,
        })
    }

    /// Starts the thread. `state_of` returns the current state of a node.
    pub(crate) fn follow(
        mut self,
        clock: RunClock,
        state_of: impl Fn(&str) -> NodeState + Send + 'static,
    ) -> io::Result<LogFollower> {
        let (stop, stopped) = mpsc::sync_channel(0);
        let follow = move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                for log in &mut self.logs {
                    let state = match log.file.node.as_str() {
                        CLIENTS => NodeState::Ready,
                        node => state_of(node),
                    };
                    // The node may not have started yet.
                    let _retried = log.poll(Some(state), Some(clock), &self.matcher);
                }
            }
            self.finish(Some(clock));
        };
        let thread = std::thread::Builder::new()
            .name("logs".into())
            .spawn(follow)?;
        Ok(LogFollower::Running { stop, thread })
    }

    fn finish(mut self, clock: Option<RunClock>) {
        for log in &mut self.logs {
            if let Err(error) = log.poll(None, clock, &self.matcher)
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!("cannot shorten {}: {error}", log.file.path.display());
            }
        }
    }
}

pub(crate) enum LogFollower {
    Running {
        stop: mpsc::SyncSender<()>,
        thread: JoinHandle<()>,
    },
    /// No thread runs, so lines get no times, and logs are cut only at the end.
    Deferred(Box<NodeLogs>),
}

impl LogFollower {
    /// Handles the last lines. The nodes must have stopped.
    pub(crate) fn finish(self) {
        match self {
            Self::Running { stop, thread } => {
                drop(stop);
                let _panic_is_printed = thread.join();
            }
            Self::Deferred(logs) => logs.finish(None),
        }
    }
}
