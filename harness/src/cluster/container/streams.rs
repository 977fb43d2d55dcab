//! The standard streams of a container.
//!
//! Its output goes through pipes, as under Docker. With the log files themselves, a shell's
//! `> /dev/stdout` would truncate the log.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt as _;

use nix::fcntl::OFlag;
use nix::libc;
use nix::pty::{posix_openpt, ptsname_r, unlockpt};
use nix::sys::termios::{OutputFlags, SetArg, tcgetattr, tcsetattr};
use tokio::process::Command;
use tribunal_targets::node::service::process::ProcessSettings;

use super::process::set_default_variable;

/// Sets the streams of a command. Returns the ends from which to read its standard output and, unless
/// it has a terminal, its standard error.
pub(in crate::cluster) fn connect_streams(
    command: &mut Command,
    settings: &ProcessSettings,
) -> io::Result<Vec<OwnedFd>> {
    if settings.has_terminal {
        let (master, terminal) = open_terminal()?;
        set_default_variable(command, "TERM", "xterm");
        command.stdin(terminal.try_clone()?);
        command.stdout(terminal.try_clone()?).stderr(terminal);
        return Ok(vec![master]);
    }
    let ((stdout, stdout_writer), (stderr, stderr_writer)) = (io::pipe()?, io::pipe()?);
    command.stdout(stdout_writer).stderr(stderr_writer);
    Ok(vec![stdout.into(), stderr.into()])
}

fn open_terminal() -> io::Result<(OwnedFd, File)> {
    let master = posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC)?;
    unlockpt(&master)?;
    let terminal = File::options()
        .read(true)
        .write(true)
        .custom_flags(libc::O_NOCTTY)
        .open(ptsname_r(&master)?)?;
    // Keep carriage returns out of the log.
    let mut modes = tcgetattr(&terminal)?;
    modes.output_flags.remove(OutputFlags::ONLCR);
    tcsetattr(&terminal, SetArg::TCSANOW, &modes)?;
    Ok((master.into(), terminal))
}
