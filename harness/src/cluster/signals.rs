//! Terminates, pauses and resumes the process of a node, together with its descendants.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use procfs_core::FromRead as _;
use procfs_core::process::Status;
use tokio::time::{sleep, timeout};
use tribunal_results::NodeState;
use tribunal_targets::StopMethod;
use tribunal_targets::custom::command::short_command;

use super::grace::SHORT_GRACE;
use super::node::{ClusterNode, POLL_INTERVAL};
use super::ownership::{RUN_VARIABLE, node_processes};
use super::process_status::TerminationCause;
use super::procfs::{self, kill_group, kill_process, signal_group, signal_process};
use crate::program::lock;

/// How long a signal may take to take effect.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterNode {
    /// Kills the remaining members of a group whose leader has exited.
    pub(super) async fn kill_remaining_group(&self, group: u32) {
        let empty = async {
            kill_group(group);
            while !procfs::group_members(group).is_empty() {
                sleep(POLL_INTERVAL).await;
                kill_group(group);
            }
        };
        if timeout(SIGNAL_TIMEOUT, empty).await.is_err() {
            tracing::warn!("{}: processes of group {group} survived SIGKILL", self.id());
        }
    }

    /// Terminates the process for a fault, and returns a description of its exit status.
    pub(super) async fn terminate(&self, cause: TerminationCause) -> Result<String, String> {
        let _guard = self.lifecycle.lock().await;
        let exit = self.terminate_locked(cause).await?;
        match self.status.borrow().state {
            NodeState::Stopped => Err(format!("{} exited before the signal arrived", self.id())),
            _ => Ok(exit),
        }
    }

    /// Stops the node and prevents any restart.
    pub(super) async fn shut_down(&self) -> Result<(), String> {
        let mut may_start = self.lifecycle.lock().await;
        *may_start = false;
        let result = match self.pid() {
            Ok(_) => self
                .terminate_locked(TerminationCause::Stop)
                .await
                .map(drop),
            Err(_) => Ok(()),
        };
        self.logs.flush();
        #[cfg(target_os = "linux")]
        if lock(&self.container).take().is_some() {
            super::container::remove_work_dirs(&self.dir());
        }
        result
    }

    async fn terminate_locked(&self, cause: TerminationCause) -> Result<String, String> {
        let pid = self.pid()?;
        let mut status = self.status.subscribe();
        self.update_status(pid, |status| status.termination = Some(cause));
        let mut killed = BTreeSet::new();
        if cause == TerminationCause::Kill {
            killed = self.kill_process_tree(pid);
        } else {
            let grace = self.grace_period(cause, self.process_tree(pid));
            // A paused process handles signals only once it is resumed, hence the SIGCONT.
            let sent = self.request_exit(pid, cause).await?;
            self.signal_node_group(pid, Signal::SIGCONT)?;
            self.resume_process_tree(pid);
            let exited = status.wait_for(|status| status.pid != Some(pid));
            // The kernel discards signals for PID 1 of a container unless that process has a
            // handler for them.
            let is_shielded = lock(&self.container).is_some()
                && sent.is_some_and(|number| !can_receive_signal(pid, number));
            let grace = if is_shielded { Duration::ZERO } else { grace };
            let has_expired = timeout(grace, exited).await.is_err();
            self.record_grace(grace, has_expired);
            if has_expired {
                killed = self.kill_process_tree(pid);
            }
        }
        let exited = status.wait_for(|status| status.pid != Some(pid));
        let exit = match timeout(2 * SIGNAL_TIMEOUT, exited).await {
            Ok(Ok(status)) => status.exit.clone(),
            _ => return Err(format!("{} (pid {pid}) survived SIGKILL", self.id())),
        };
        self.wait_until_gone(&killed).await;
        Ok(exit)
    }

    /// Asks the process to exit: by its stop signal, or by the target's stop method at the end of
    /// the run. Returns the number of the signal, or `None` if a command stopped the process.
    async fn request_exit(&self, pid: u32, cause: TerminationCause) -> Result<Option<i32>, String> {
        let method = self.status.borrow().stop.clone();
        let default = self.settings.stop_signal.unwrap_or(Signal::SIGTERM as i32);
        let number = match method {
            StopMethod::Signal(number) if cause == TerminationCause::Stop => number,
            StopMethod::Command(arguments) if cause == TerminationCause::Stop => {
                let mark = [(RUN_VARIABLE.to_owned(), self.context.run.clone())];
                let command = short_command::run(&arguments, &mark);
                let timed_out = |_| Err(io::Error::other("it timed out"));
                let Err(reason) = timeout(SHORT_GRACE, command)
                    .await
                    .unwrap_or_else(timed_out)
                else {
                    return Ok(None);
                };
                tracing::warn!("{}: its stop command failed: {reason}", self.id());
                default
            }
            _ => default,
        };
        self.update_status(pid, |status| status.stop = StopMethod::Signal(number));
        match Signal::try_from(number) {
            Ok(signal) if !self.settings.is_compose => self.signal_node_group(pid, signal)?,
            // Docker signals only the first process, which stops its children in its own order.
            _ => send_signal_number(pid, number),
        }
        Ok(Some(number))
    }

    /// Pauses the node's process group and all descendants. Returns when all their threads have
    /// stopped.
    pub(super) async fn pause(&self) -> Result<(), String> {
        let _guard = self.lifecycle.lock().await;
        let pid = self.pid()?;
        self.signal_node_group(pid, Signal::SIGSTOP)?;
        let are_all_stopped = || {
            let family = self.process_tree(pid);
            self.watch_other_groups(pid, &family);
            let is_running = |member: &&u32| !procfs::is_stopped(**member);
            let running: Vec<&u32> = family.iter().filter(is_running).collect();
            running
                .iter()
                .for_each(|member| signal_process(**member, Signal::SIGSTOP));
            // A process may fork during the scan. All processes are paused once a second scan finds
            // the same set of processes.
            running.is_empty() && self.process_tree(pid) == family
        };
        let stopped = self.wait_for_signal_effect(pid, "stop", are_all_stopped);
        if let Err(reason) = stopped.await {
            let _ = signal_group(pid, Signal::SIGCONT);
            self.resume_process_tree(pid);
            self.resume_other_groups();
            return Err(reason);
        }
        self.update_status(pid, |status| status.state = NodeState::Paused);
        Ok(())
    }

    /// Makes the guard watch the process groups of a paused node's descendants, so that they are
    /// killed if the controller is killed.
    fn watch_other_groups(&self, node_group: u32, pids: &BTreeSet<u32>) {
        let groups = pids.iter().filter_map(|&pid| procfs::process_group(pid));
        for group in groups.filter(|&group| group != node_group) {
            if lock(&self.paused_groups).insert(group) {
                self.context.guard.watch_group(group);
            }
        }
    }

    /// Resumes the other process groups that were paused with the node, and stops guarding them.
    /// They must run again to notice if the node has exited.
    fn resume_other_groups(&self) {
        let paused = std::mem::take(&mut *lock(&self.paused_groups));
        for group in paused {
            let _ = signal_group(group, Signal::SIGCONT);
            self.context.guard.unwatch_group(group);
        }
    }

    /// Resumes the paused processes, and returns when none of their threads is stopped. Signals
    /// even a node that is not marked as paused, since a pause may have failed half-way.
    pub(super) async fn resume(&self) -> Result<(), String> {
        let _guard = self.lifecycle.lock().await;
        let Ok(pid) = self.pid() else { return Ok(()) };
        self.signal_node_group(pid, Signal::SIGCONT)?;
        let are_all_running = || !self.resume_process_tree(pid);
        self.wait_for_signal_effect(pid, "resume", are_all_running)
            .await?;
        self.resume_other_groups();
        self.update_status(pid, |status| {
            if status.state == NodeState::Paused {
                status.state = if status.ready {
                    NodeState::Ready
                } else {
                    NodeState::Starting
                };
            }
        });
        Ok(())
    }

    /// Polls until `done` returns true. Fails on a timeout, or if the process has exited.
    async fn wait_for_signal_effect(
        &self,
        pid: u32,
        action: &str,
        done: impl Fn() -> bool,
    ) -> Result<(), String> {
        let effect = async {
            while !done() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let in_time = timeout(SIGNAL_TIMEOUT, effect).await.is_ok();
        if self.pid() != Ok(pid) {
            return Err(format!("{} exited before it could {action}", self.id()));
        }
        if !in_time {
            return Err(format!(
                "{} (pid {pid}) did not {action} in {SIGNAL_TIMEOUT:?}",
                self.id()
            ));
        }
        Ok(())
    }

    /// Signals the node's process group. A group that is already gone is not an error.
    fn signal_node_group(&self, pid: u32, signal: Signal) -> Result<(), String> {
        match signal_group(pid, signal) {
            Ok(()) | Err(Errno::ESRCH) => Ok(()),
            Err(error) => Err(format!(
                "cannot send {signal} to {} ({pid}): {error}",
                self.id()
            )),
        }
    }
    /// The node's live processes: its group, their descendants, and daemons that have the node's
    /// environment marker.
    pub(super) fn process_tree(&self, group: u32) -> BTreeSet<u32> {
        let mut family = procfs::group_with_descendants(group);
        family.extend(node_processes(self.context.block, self.id()));
        family
    }

    /// Kills all processes of the node, and returns their ids.
    fn kill_process_tree(&self, group: u32) -> BTreeSet<u32> {
        let mut family = self.process_tree(group);
        kill_group(group);
        for &pid in &family {
            // If the process leads a group, this also kills what it has forked since the scan.
            kill_group(pid);
            kill_process(pid);
        }
        let forked = self.process_tree(group);
        forked.difference(&family).copied().for_each(kill_process);
        family.extend(forked);
        if let Ok(disk) = &self.disk {
            disk.note_kill_of(self.id());
        }
        family
    }

    /// Continues the stopped processes of the node, and returns whether there were any.
    fn resume_process_tree(&self, group: u32) -> bool {
        let family = self.process_tree(group).into_iter();
        let stopped: Vec<u32> = family
            .filter(|&pid| procfs::has_stopped_thread(pid))
            .collect();
        let has_stopped = !stopped.is_empty();
        stopped
            .into_iter()
            .for_each(|pid| signal_process(pid, Signal::SIGCONT));
        has_stopped
    }

    /// Waits until all killed processes are gone, so that they hold nothing that a restart needs.
    async fn wait_until_gone(&self, killed: &BTreeSet<u32>) {
        let exited = async {
            while killed.iter().any(|&pid| procfs::is_alive(pid)) {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(SIGNAL_TIMEOUT, exited).await.is_err() {
            tracing::warn!("{}: some of its descendants survived SIGKILL", self.id());
        }
    }
}

/// Whether the first process of a container notices a signal: by a handler, or by blocking the
/// signal and waiting for it, as init processes do.
fn can_receive_signal(pid: u32, number: i32) -> bool {
    let is_blocked = Status::from_file(format!("/proc/{pid}/status"))
        .is_ok_and(|status| status.sigblk >> (number - 1) & 1 == 1);
    // The kernel unblocks the signal for the duration of the wait.
    let is_waiting = std::fs::read_to_string(format!("/proc/{pid}/wchan"))
        .is_ok_and(|function| function.contains("sigtimedwait"));
    let signal = Signal::try_from(number).ok();
    is_blocked || is_waiting || signal.is_none_or(|it| procfs::has_signal_handler(pid, it))
}

/// Sends a signal by its number, since `nix` has no names for the real-time signals. A process that
/// has exited is not an error.
#[expect(unsafe_code, reason = "`nix` cannot send real-time signals")]
fn send_signal_number(pid: u32, number: i32) {
    if let Ok(pid @ 2..) = i32::try_from(pid) {
        // SAFETY: `kill` takes no pointers, and a positive id names a single process.
        unsafe { nix::libc::kill(pid, number) };
    }
}
