//! Starts a program below a *reaper*, so that the kernel tracks which processes belong to it.
//!
//! The reaper is the program's parent, and a child subreaper (`prctl(2)`): it adopts the program's orphans.
//! So they stay its descendants, whatever they do to their session, title or environment.
//!
//! The reaper's standard input is a socket to the controller. When the program's first process exits, the
//! reaper kills the others, and then sends the wait status. When the socket closes, as it does if the
//! controller is killed, the reaper kills them all. `tribunal reap` is the other side.
//!
//! SIGTERM from the controller begins a graceful stop, in which the others may outlive the first process.
//! SIGALRM ends it.

use std::io::{self, Read as _};
use std::os::fd::{AsFd as _, AsRawFd as _};
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;
use std::sync::Mutex;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{Shutdown, shutdown};
use tokio::io::AsyncReadExt as _;
use tokio::process::Command;

use super::lock_mutex;

/// Makes a command start a reaper, which gets the socket.
type ReaperStart = Box<dyn Fn(&mut Command, UnixStream) -> io::Result<()> + Send>;

static START: Mutex<Option<ReaperStart>> = Mutex::new(None);

/// Sets how reapers are started, which only the harness knows. Until then, programs have none.
pub fn register(start: ReaperStart) {
    *lock_mutex(&START) = Some(start);
}

/// The reaper of a command that is about to be spawned.
#[derive(Debug)]
pub struct PendingReaper(UnixStream);

impl PendingReaper {
    /// Makes the command's child a reaper, and its program a grandchild with its own process group. Later
    /// `pre_exec` steps apply only to the program. Returns `None` without [`register`].
    ///
    /// # Errors
    /// No socket can be created.
    pub fn insert(command: &mut Command) -> io::Result<Option<Self>> {
        let Some(start) = &*lock_mutex(&START) else {
            return Ok(None);
        };
        let (ours, theirs) = UnixStream::pair()?;
        // Killing the reaper would free its descendants.
        start(command.kill_on_drop(false).process_group(0), theirs)?;
        Ok(Some(Self(ours)))
    }

    /// Connects to the reaper, once the command has been spawned.
    ///
    /// # Errors
    /// The program was killed before its exec.
    pub fn connect(mut self) -> io::Result<Reaper> {
        let mut first = [0; 4];
        // The id was sent before the program's exec, for which spawning waits.
        self.0.set_nonblocking(true)?;
        self.0.read_exact(&mut first)?;
        Ok(Reaper {
            first: u32::from_ne_bytes(first),
            channel: tokio::net::UnixStream::from_std(self.0)?,
        })
    }
}

/// The connection to a reaper. Dropping it dismisses the reaper.
#[derive(Debug)]
pub struct Reaper {
    first: u32,
    channel: tokio::net::UnixStream,
}

impl Reaper {
    /// The id of the program's first process, and of its process group.
    pub const fn first_process(&self) -> u32 {
        self.first
    }

    /// Waits until all processes of the program are gone, and returns the status of the first.
    ///
    /// # Errors
    /// Processes may have survived.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.channel.read_i32().await.map(ExitStatus::from_raw);
        status.map_err(|_| {
            io::Error::other(
                "its reaper process was killed, or may not kill a process of another user",
            )
        })
    }

    /// Whether [`wait`](Self::wait) would return at once.
    pub(crate) fn has_program_ended(&self) -> bool {
        let mut channel = [PollFd::new(self.channel.as_fd(), PollFlags::POLLIN)];
        poll(&mut channel, PollTimeout::ZERO) == Ok(1)
    }

    /// Makes the reaper kill the program, remove its shared memory, and exit.
    pub(crate) fn dismiss(&self) {
        let _may_have_exited = shutdown(self.channel.as_raw_fd(), Shutdown::Write);
    }
}
