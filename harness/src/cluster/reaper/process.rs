//! The reaper process: waits for the program's first process or the controller to exit, and kills the rest.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

use nix::errno::Errno;
use nix::libc::{self, c_int};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::{Pid, getpgid};

use super::shared_memory::OwnedSegments;
use crate::cluster::procfs::{self, ProcessSnapshot, REAPER_ARGUMENTS, kill_together};

/// How often new shared memory is looked for, in milliseconds.
const SAMPLE_INTERVAL_MS: u16 = 200;
/// The longest pause between two rounds of kills, in milliseconds.
const KILL_INTERVAL_MS: u16 = 20;
/// For how many rounds a process that this user may not kill gets to exit by itself.
const REFUSALS_MAX: u32 = 250;

/// Runs the reaper, if the command line is that of one. Every start of a node or an adapter pays for this
/// process, so it skips the usual parser.
pub(crate) fn run_if_reaper() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    (arguments.next()).filter(|it| it.as_encoded_bytes() == REAPER_ARGUMENTS[1].to_bytes())?;
    let first = arguments.next()?.to_str()?.parse().ok()?;
    let result = ReaperProcess::new(first).and_then(ReaperProcess::run);
    Some(result.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

struct ReaperProcess {
    first: c_int,
    /// The wait status of the first process, once it has exited.
    status: Option<c_int>,
    channel: UnixStream,
    signals: SignalFd,
    /// The signals that the controller has sent.
    requests: SigSet,
    /// The daemons that have got SIGTERM.
    terminated: BTreeSet<u32>,
    segments: OwnedSegments,
}

impl ReaperProcess {
    fn new(first: c_int) -> io::Result<Self> {
        nix::sys::prctl::set_name(REAPER_ARGUMENTS[0])?;
        Ok(Self {
            first,
            status: None,
            requests: SigSet::empty(),
            terminated: BTreeSet::new(),
            channel: io::stdin().as_fd().try_clone_to_owned()?.into(),
            signals: SignalFd::with_flags(
                &(Signal::SIGCHLD | Signal::SIGTERM | Signal::SIGALRM),
                SfdFlags::SFD_NONBLOCK,
            )?,
            segments: OwnedSegments::default(),
        })
    }

    fn run(mut self) -> io::Result<()> {
        while self.reap_children()? && (self.status.is_none() || self.terminate_daemons()?) {
            let mut events = [self.channel.as_fd(), self.signals.as_fd()]
                .map(|descriptor| PollFd::new(descriptor, PollFlags::POLLIN));
            let _may_be_interrupted = poll(&mut events, SAMPLE_INTERVAL_MS);
            if events[0].any() == Some(true) {
                break;
            }
        }
        self.kill_descendants()?;
        let status = self.status.ok_or(Errno::ECHILD)?;
        self.channel.write_all(&status.to_be_bytes())?;
        // Shared memory survives a crash, and the node's next process may rely on that.
        if self.segments.has_any() {
            let mut closed = [PollFd::new(self.channel.as_fd(), PollFlags::POLLIN)];
            while poll(&mut closed, PollTimeout::NONE) == Err(Errno::EINTR) {}
        }
        Ok(())
    }

    fn read_signals(&mut self) -> io::Result<()> {
        while let Some(info) = self.signals.read_signal()? {
            if info.ssi_pid == std::os::unix::process::parent_id() {
                self.requests
                    .add(Signal::try_from(info.ssi_signo.cast_signed())?);
            }
        }
        Ok(())
    }

    /// Passes a graceful stop on to the orphans that were outside of the first process's group. Each stops
    /// its own workers. Returns whether such a stop is in progress.
    fn terminate_daemons(&mut self) -> io::Result<bool> {
        self.read_signals()?;
        if !self.requests.contains(Signal::SIGTERM) || self.requests.contains(Signal::SIGALRM) {
            return Ok(false);
        }
        for child in ProcessSnapshot::capture().children(std::process::id()) {
            let group = getpgid(Some(Pid::from_raw(child.cast_signed())));
            if group != Ok(Pid::from_raw(self.first)) && self.terminated.insert(child) {
                procfs::signal_process(child, Signal::SIGTERM);
            }
        }
        Ok(true)
    }

    /// A scan of `/proc` can miss a process that is forking. But a subreaper without children has no
    /// descendants, so the kernel decides when this is done.
    fn kill_descendants(&mut self) -> io::Result<()> {
        let mut refusals = 0;
        while self.reap_children()? {
            let descendants = ProcessSnapshot::capture().descendants(std::process::id());
            refusals += u32::from(!kill_together(&descendants));
            if refusals > REFUSALS_MAX {
                return Err(Errno::EPERM.into());
            }
            let mut exits = [PollFd::new(self.signals.as_fd(), PollFlags::POLLIN)];
            let _may_be_interrupted = poll(&mut exits, KILL_INTERVAL_MS);
        }
        Ok(())
    }

    /// Reaps the children that have exited. Returns whether any others remain.
    #[expect(
        unsafe_code,
        reason = "the `waitpid` of `nix` loses the status of a real-time signal"
    )]
    fn reap_children(&mut self) -> io::Result<bool> {
        self.read_signals()?;
        let mut reaped = Vec::new();
        loop {
            let mut status = 0;
            // SAFETY: the kernel writes one integer to `status`.
            let child = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG | libc::__WALL) };
            if child <= 0 {
                self.segments.claim_new(&reaped);
                return Ok(child == 0);
            }
            reaped.push(child.cast_unsigned());
            if child == self.first {
                self.status.get_or_insert(status);
            }
        }
    }
}
