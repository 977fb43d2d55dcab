//! Terminates, pauses and resumes the process of a node, together with its descendants.

use std::io;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::Signal;
use procfs_core::FromRead as _;
use procfs_core::process::Status;
use tokio::time::{sleep, timeout};
use tribunal_results::NodeState;
use tribunal_targets::StopMethod;
use tribunal_targets::target::short_command::{ShortCommand, within};

use super::grace::SHORT_GRACE;
use super::node::{ClusterNode, POLL_INTERVAL};
use super::ownership::RUN_VARIABLE;
use super::process_status::TerminationCause;
use super::procfs::{self, kill_group, kill_together, signal_group, signal_process};
use crate::program::lock;

/// How long a signal may take to take effect.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(5);

impl ClusterNode {
    /// Terminates the process for a fault, and returns a description of its exit status.
    pub(super) async fn terminate(&self, cause: TerminationCause) -> Result<String, String> {
        let _guard = self.lifecycle.lock().await;
        let _closing = tribunal_targets::custom::http::InjectedClose::begin();
        let exit = self.terminate_locked(cause).await?;
        self.set_down(true);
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
        if lock(&self.container).take().is_some() || self.view.is_some() {
            super::overlay::remove_work_dirs(&self.dir());
        }
        result
    }

    pub(super) async fn terminate_locked(&self, cause: TerminationCause) -> Result<String, String> {
        let pid = self.pid()?;
        let mut status = self.status.subscribe();
        self.update_status(pid, |status| status.termination = Some(cause));
        if cause == TerminationCause::Kill {
            self.kill_process_tree(pid);
        } else {
            let grace = self.grace_period(cause, procfs::node_members(pid));
            // A paused process handles signals only once it is resumed, hence the SIGCONT.
            let sent = self.request_exit(pid, cause).await?;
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
                self.kill_process_tree(pid);
            }
        }
        let exited = status.wait_for(|status| status.pid != Some(pid));
        match timeout(2 * SIGNAL_TIMEOUT, exited).await {
            Ok(Ok(status)) => Ok(status.exit.clone()),
            _ => Err(format!("{} (pid {pid}) survived SIGKILL", self.id())),
        }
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
                let run = async {
                    let command =
                        ShortCommand::new(&arguments, &mark)?.in_view(self.command_view())?;
                    self.context.perform(command.for_option("stop")).await
                };
                let result = within(SHORT_GRACE, run).await;
                let Err(reason) = result.map_err(io::Error::other).flatten() else {
                    return Ok(None);
                };
                tracing::warn!("{}: {reason}", self.id());
                default
            }
            _ => default,
        };
        self.update_status(pid, |status| status.stop = StopMethod::Signal(number));
        if cause == TerminationCause::Terminate {
            self.signal_reaper(Signal::SIGTERM);
        }
        match Signal::try_from(number) {
            Ok(signal) if !self.settings.is_compose => self.signal_node_group(pid, signal)?,
            // Docker signals only the first process, which stops its children in its own order.
            _ => send_signal_number(pid, number),
        }
        Ok(Some(number))
    }

    /// Pauses all processes of the node. Returns when all their threads have stopped. The `reason`
    /// becomes the detail of the node's event.
    pub(super) async fn pause(&self, reason: &'static str) -> Result<(), String> {
        let _guard = self.lifecycle.lock().await;
        let pid = self.pid()?;
        self.signal_node_group(pid, Signal::SIGSTOP)?;
        let are_all_stopped = || {
            let family = procfs::node_members(pid);
            let is_running = |member: &&u32| !procfs::is_stopped(**member);
            let running: Vec<&u32> = family.iter().filter(is_running).collect();
            running
                .iter()
                .for_each(|member| signal_process(**member, Signal::SIGSTOP));
            // A process may fork during the scan. All processes are paused once a second scan finds
            // the same set of processes.
            running.is_empty() && procfs::node_members(pid) == family
        };
        let stopped = self.wait_for_signal_effect(pid, "stop", are_all_stopped);
        if let Err(reason) = stopped.await {
            self.resume_process_tree(pid);
            return Err(reason);
        }
        self.set_down(true);
        self.update_status(pid, |status| {
            status.state = NodeState::Paused;
            status.pause_reason = reason;
        });
        Ok(())
    }

    /// Resumes the paused processes, and returns when none of their threads is stopped. Signals
    /// even a node that is not marked as paused, since a pause may have failed half-way.
    pub(super) async fn resume(&self) -> Result<(), String> {
        let _guard = self.lifecycle.lock().await;
        let Ok(pid) = self.pid() else { return Ok(()) };
        let are_all_running = || !self.resume_process_tree(pid);
        self.wait_for_signal_effect(pid, "resume", are_all_running)
            .await?;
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

    /// Begins or ends a graceful stop; see [`tribunal_targets::target::reaper`].
    fn signal_reaper(&self, signal: Signal) {
        if let Some(reaper) = self.status.borrow().reaper {
            signal_process(reaper, signal);
        }
    }

    /// Kills all processes of the node. The reaper finds those that were forked meanwhile.
    fn kill_process_tree(&self, first: u32) {
        self.signal_reaper(Signal::SIGALRM);
        kill_together(&procfs::node_members(first));
        kill_group(first);
        if let Ok(disk) = &self.disk {
            disk.note_kill_of(self.id());
        }
    }

    /// Continues the processes of the node, and returns whether any of them was stopped.
    fn resume_process_tree(&self, first: u32) -> bool {
        self.set_down(false);
        let mut stopped = procfs::node_members(first);
        stopped.retain(|&pid| procfs::has_stopped_thread(pid));
        // Children go first, because `su` and `sudo` stop themselves when they find their child stopped.
        for pid in procfs::sort_children_first(&stopped) {
            signal_process(pid, Signal::SIGCONT);
        }
        // This also discards a SIGSTOP that is still pending.
        let _may_have_exited = signal_group(first, Signal::SIGCONT);
        !stopped.is_empty()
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
