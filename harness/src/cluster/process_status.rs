//! The state of a node's process, and how it ended.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::Instant;
use tribunal_results::history::fault::SelfExit;
use tribunal_results::{Nanos, NodeState};
use tribunal_targets::StopMethod;

use super::error::ProbeFault;
use super::logs::LogStart;

/// Why a process was asked to exit, and by which signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TerminationCause {
    /// SIGKILL, by a fault.
    Kill,
    /// The node's stop signal, by a fault.
    Terminate,
    /// The node's stop method, at the end of the run.
    Stop,
}

/// What is known about a node from all its processes so far.
#[derive(Clone, Debug, Default)]
pub(super) struct NodePast {
    /// The number of processes that were started.
    pub(super) starts: u64,
    /// The number of restarts by the node's policy.
    pub(super) restarts: u64,
    /// The restarts that count towards the policy's limit: those since the harness started the node.
    pub(super) attempts: u32,
    /// The delay before the latest restart.
    pub(super) back_off: Duration,
    /// How long a process must run to count as stable. Zero if the service was never restarted.
    pub(super) probation: Duration,
    /// The exit status that caused the latest restart.
    pub(super) last_exit: String,
    /// The grace period of the latest graceful stop, if it ran out.
    pub(super) expired_grace: Option<Duration>,
    pub(super) was_ready: bool,
    /// Whether the node has ever passed a probe of its port or health.
    pub(super) is_server: bool,
    /// Whether the node listened on no TCP port when it last passed its health check.
    pub(super) is_healthy_without_port: bool,
    /// Whether the node has finished its work, and has not been ready since.
    pub(super) is_job: bool,
    /// What an exit means, if a change of members or damaged files allow it.
    pub(super) allowed_exit: Option<SelfExit>,
}

#[derive(Clone, Debug)]
pub(super) struct ProcessStatus {
    pub(super) state: NodeState,
    /// The id of the node's process, which is also its process group id. `None` once the process
    /// has been reaped.
    pub(super) pid: Option<u32>,
    /// The id of the process's reaper, if it has one.
    pub(super) reaper: Option<u32>,
    /// Whether a probe has reported this process as ready.
    pub(super) ready: bool,
    pub(super) termination: Option<TerminationCause>,
    /// How to stop it at the end of the run, or how it was asked to exit.
    pub(super) stop: StopMethod,
    /// Where the output of this process begins in the node's logs.
    pub(super) log_start: LogStart,
    pub(super) exit: String,
    /// The last log lines if the process died, or otherwise the response to the last readiness probe.
    pub(super) detail: String,
    /// Set if the last probe failed because of a command of the suite.
    pub(super) probe_fault: Option<ProbeFault>,
    /// The process that listens at the node's address, if it is not the node's.
    pub(super) foreign_listener: Option<String>,
    /// If the node is unresponsive, the time that it was given to become ready.
    pub(super) time_allowed: Option<Nanos>,
    /// The version name that the system reports for this process, if the run has several versions.
    pub(super) version: Option<String>,
    /// Whether the process has exited and is about to be restarted.
    pub(super) will_restart: bool,
    /// Why the node was last paused; empty for a fault.
    pub(super) pause_reason: &'static str,
    /// Why the node is down until the nemesis starts it, if it is.
    pub(super) absence: Option<SelfExit>,
    pub(super) started_at: Instant,
    pub(super) past: NodePast,
}

impl ProcessStatus {
    pub(super) fn new(state: NodeState, pid: Option<u32>) -> Self {
        Self {
            state,
            pid,
            reaper: None,
            ready: false,
            termination: None,
            stop: StopMethod::default(),
            log_start: LogStart::default(),
            exit: String::new(),
            detail: String::new(),
            probe_fault: None,
            foreign_listener: None,
            time_allowed: None,
            version: None,
            will_restart: false,
            pause_reason: "",
            absence: None,
            started_at: Instant::now(),
            past: NodePast::default(),
        }
    }

    /// The detail text for a node event. Depending on the state, it has the version, the exit
    /// status, and the last log lines or probe response.
    pub(super) fn describe_state(&self) -> String {
        let version = self.version.as_deref().unwrap_or_default();
        let parts = match self.state {
            NodeState::Starting => [version, "", ""],
            NodeState::Ready => [version, &self.exit, &self.detail],
            NodeState::Paused => [self.pause_reason, "", ""],
            _ => ["", &self.exit, &self.detail],
        };
        parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("\n")
    }
}

/// The state of a node whose process has exited. It is `Died` unless the exit was requested and
/// matches the signal that was sent.
pub(super) fn state_after_exit(
    termination: Option<TerminationCause>,
    stop: &StopMethod,
    status: ExitStatus,
) -> NodeState {
    let signal = status.signal();
    let killed = signal == Some(Signal::SIGKILL as i32);
    let terminated = killed
        || signal.is_none_or(|n| n == Signal::SIGTERM as i32 || *stop == StopMethod::Signal(n));
    match termination {
        Some(TerminationCause::Kill) if killed => NodeState::Killed,
        Some(TerminationCause::Terminate) if terminated => NodeState::Killed,
        Some(TerminationCause::Stop) if terminated => NodeState::Stopped,
        _ => NodeState::Died,
    }
}

/// The signal that an exit status may stand for. A shell or an init process passes on the signal of
/// its child as the exit code 128 + signal.
fn reported_signal(status: ExitStatus) -> Option<i32> {
    status.signal().or(status.code().map(|code| code - 128))
}

/// Whether a process ended by its stop signal.
pub(super) fn is_caused_by(stop: &StopMethod, status: ExitStatus) -> bool {
    reported_signal(status).is_some_and(|number| *stop == StopMethod::Signal(number))
}

/// Whether a process ended by a signal that reports a bug.
pub(super) fn is_crash(status: ExitStatus) -> bool {
    use Signal::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
    let signal = reported_signal(status).and_then(|number| Signal::try_from(number).ok());
    matches!(
        signal,
        Some(SIGABRT | SIGBUS | SIGFPE | SIGILL | SIGSEGV | SIGSYS | SIGTRAP)
    )
}

/// Formats an exit status: `exit code 3`, `signal 9 (SIGKILL)`.
pub(super) fn describe_exit(status: ExitStatus) -> String {
    if let Some(code) = status.code() {
        return format!("exit code {code}");
    }
    let number = status.signal().unwrap_or_default();
    let name = Signal::try_from(number).map_or("unknown", Signal::as_str);
    let core = if status.core_dumped() {
        ", core dumped"
    } else {
        ""
    };
    format!("signal {number} ({name}){core}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_are_described_by_code_or_by_name() {
        assert_eq!(describe_exit(ExitStatus::from_raw(3 << 8)), "exit code 3");
        assert_eq!(describe_exit(ExitStatus::from_raw(9)), "signal 9 (SIGKILL)");
        assert_eq!(
            describe_exit(ExitStatus::from_raw(0x80 | 6)),
            "signal 6 (SIGABRT), core dumped"
        );
    }
}
