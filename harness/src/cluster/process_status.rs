//! The state of a node's process, and how it ended.

use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use nix::sys::signal::Signal;
use tribunal_results::{Nanos, NodeState};
use tribunal_targets::StopMethod;

use super::logs::LogStart;

/// Why a process was asked to exit, and by which signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TerminationCause {
    /// SIGKILL, by a fault.
    Kill,
    /// SIGTERM, by a fault.
    Terminate,
    /// The node's stop method, at the end of the run.
    Stop,
}

#[derive(Clone, Debug)]
pub(super) struct ProcessStatus {
    pub(super) state: NodeState,
    /// The id of the node's process, which is also its process group id. `None` once the process
    /// has been reaped.
    pub(super) pid: Option<u32>,
    /// Whether a probe has reported this process as ready.
    pub(super) ready: bool,
    pub(super) termination: Option<TerminationCause>,
    /// How to stop it at the end of the run.
    pub(super) stop: StopMethod,
    /// Where the output of this process begins in the node's logs.
    pub(super) log_start: LogStart,
    pub(super) exit: String,
    /// The last log lines if the process died, or otherwise the response to the last readiness probe.
    pub(super) detail: String,
    /// The process that listens at the node's address, if it is not the node's.
    pub(super) foreign_listener: Option<String>,
    /// If the node is unresponsive, the time that it was given to become ready.
    pub(super) time_allowed: Option<Nanos>,
    /// The version name that the system reports for this process, if the run has several versions.
    pub(super) version: Option<String>,
    /// Whether the process has exited and is about to be restarted.
    pub(super) will_restart: bool,
}

impl ProcessStatus {
    pub(super) fn new(state: NodeState, pid: Option<u32>) -> Self {
        Self {
            state,
            pid,
            ready: false,
            termination: None,
            stop: StopMethod::default(),
            log_start: LogStart::default(),
            exit: String::new(),
            detail: String::new(),
            foreign_listener: None,
            time_allowed: None,
            version: None,
            will_restart: false,
        }
    }

    /// The detail text for a node event. Depending on the state, it has the version, the exit
    /// status, and the last log lines or probe response.
    pub(super) fn describe_state(&self) -> String {
        let version = self.version.as_deref().unwrap_or_default();
        let parts = match self.state {
            NodeState::Starting => [version, "", ""],
            NodeState::Ready => [version, &self.exit, &self.detail],
            NodeState::Paused => return String::new(),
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
    let terminated = killed || signal == Some(Signal::SIGTERM as i32) || signal.is_none();
    match termination {
        Some(TerminationCause::Kill) if killed => NodeState::Killed,
        Some(TerminationCause::Terminate) if terminated => NodeState::Killed,
        Some(TerminationCause::Stop)
            if terminated || signal.is_some_and(|n| *stop == StopMethod::Signal(n)) =>
        {
            NodeState::Stopped
        }
        _ => NodeState::Died,
    }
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
