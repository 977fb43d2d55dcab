//! Freezes nodes with SIGSTOP. Healing sends SIGCONT.

use procfs_core::FromRead;
use procfs_core::process::Stat;
use serde_json::{Value as Json, json};
use tribunal_results::NodeState;

use super::{AffectedNode, ProcessFault};
use crate::context::{FaultContext, NodeResults};
use crate::fault::Injection;
use crate::faults::NoOptions;
use crate::profile::{FaultPriority, FaultProfile, FaultScope};

/// The fault `pause`.
#[derive(Debug)]
pub struct Pause;

/// Reads the process's state letter from `/proc`, where `T` means stopped by a signal, and `t` the
/// same for a node that is traced for clock faults. Returns `None` if the state cannot be read.
fn read_process_state(pid: Option<u32>) -> Option<char> {
    let stat = Stat::from_file(format!("/proc/{}/stat", pid?)).ok()?;
    Some(stat.state)
}

impl ProcessFault for Pause {
    const NAME: &'static str = "pause";
    const ABOUT: &'static str = "pauses nodes with SIGSTOP; heals with SIGCONT";
    const COLOUR: &'static str = "#7a9ee0";
    const PROFILE: FaultProfile =
        FaultProfile::outage(FaultScope::Nodes, "pause").with_priority(FaultPriority::High);
    type Options = NoOptions;

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let pid = node.pid();
        node.pause().await?;
        Ok(json!({ "pid": pid, "kernel_state": read_process_state(pid) }))
    }

    async fn heal(node: AffectedNode) -> Result<Json, String> {
        let pid = node.pid();
        let before = read_process_state(pid);
        // Without `/proc`, use the state that the controller remembers.
        let was_stopped = match before {
            Some(letter) => matches!(letter, 'T' | 't'),
            None => node.state() == NodeState::Paused,
        };
        node.resume().await?;
        Ok(json!({
            "pid": pid,
            "was_stopped": was_stopped,
            "kernel_state_before": before,
            "kernel_state": read_process_state(pid),
        }))
    }

    fn took_effect(_: &Injection, _: &FaultContext, healed: &NodeResults<Json>) -> bool {
        let was_stopped = |proof: &Json| proof["was_stopped"] == true;
        healed.values().flatten().any(was_stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sys::signal::{Signal, kill};
    use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
    use nix::unistd::Pid;

    #[test]
    fn kernel_state_reports_stopped_and_missing_processes() {
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .unwrap();
        let pid = Pid::from_raw(child.id().try_into().unwrap());
        kill(pid, Signal::SIGSTOP).unwrap();
        let stopped = waitpid(pid, Some(WaitPidFlag::WUNTRACED)).unwrap();
        assert_eq!(stopped, WaitStatus::Stopped(pid, Signal::SIGSTOP));
        let seen = read_process_state(Some(child.id()));
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(seen, Some('T'));
        assert_eq!(read_process_state(Some(child.id())), None);
        assert_eq!(read_process_state(None), None);
    }
}
