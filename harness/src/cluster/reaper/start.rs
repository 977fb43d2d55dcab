//! Puts a reaper between the controller and a program, by a second fork.

use std::ffi::{CString, OsStr};
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill};
use nix::unistd::{self, ForkResult, Pid};
use tokio::process::Command;

use crate::cluster::procfs::REAPER_ARGUMENTS;

/// From now on, nodes and adapters start below a reaper. `program` is the path of `tribunal`.
#[expect(
    unsafe_code,
    reason = "`pre_exec` is needed: the reaper must stay outside of the program's namespaces"
)]
pub(in crate::cluster) fn enable(program: &Path) -> io::Result<()> {
    let program = CString::new(std::path::absolute(program)?.as_os_str().as_bytes())?;
    tribunal_targets::target::reaper::register(Box::new(move |command, channel| {
        let setup = ReaperSetup {
            program: program.clone(),
            environment: reaper_environment(command)?,
            channel,
            null: File::options().write(true).open("/dev/null")?,
        };
        // SAFETY: the child makes system calls and allocates, which the allocators of glibc and musl
        // permit after a fork. It takes no other lock that another thread could have held.
        unsafe { command.pre_exec(move || setup.fork_program()) };
        Ok(())
    }));
    Ok(())
}

/// The variables that name the command's run and node, and those that the dynamic loader may need.
fn reaper_environment(command: &Command) -> io::Result<Vec<CString>> {
    let entry = |name: &OsStr, value: &OsStr| [name.as_bytes(), value.as_bytes()].join(&b'=');
    let marks = (command.as_std().get_envs())
        .filter_map(|(name, value)| Some(entry(name, value?)))
        .filter(|entry| entry.starts_with(b"TRIBUNAL_"));
    let libraries = OsStr::new("LD_LIBRARY_PATH");
    let entries = marks.chain(std::env::var_os(libraries).map(|path| entry(libraries, &path)));
    entries.map(|entry| Ok(CString::new(entry)?)).collect()
}

struct ReaperSetup {
    program: CString,
    environment: Vec<CString>,
    channel: UnixStream,
    null: File,
}

impl ReaperSetup {
    /// Runs between fork and exec. Returns successfully only in the program's process.
    #[expect(unsafe_code, reason = "`fork` has no safe wrapper")]
    fn fork_program(&self) -> io::Result<()> {
        nix::sys::prctl::set_child_subreaper(true)?;
        // The reaper keeps this mask, since some programs signal their parent.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_SETMASK)?;
        // SAFETY: this process has only one thread.
        if let ForkResult::Parent { child } = unsafe { unistd::fork() }? {
            let Err(error) = self.exec_reaper(child);
            let _may_have_exited = kill(child, Signal::SIGKILL);
            return Err(error);
        }
        (&self.channel).write_all(&std::process::id().to_ne_bytes())?;
        unistd::setpgid(Pid::from_raw(0), Pid::from_raw(0))?;
        nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
        Ok(mask.thread_set_mask()?)
    }

    fn exec_reaper(&self, first: Pid) -> io::Result<!> {
        // The program's pipes must close when it exits.
        unistd::dup2_stdin(&self.channel)?;
        unistd::dup2_stdout(&self.null)?;
        unistd::dup2_stderr(&self.null)?;
        unistd::chdir(c"/")?;
        let arguments = [
            REAPER_ARGUMENTS[0],
            REAPER_ARGUMENTS[1],
            &CString::new(first.to_string())?,
        ];
        unistd::execve(&self.program, &arguments, &self.environment)?
    }
}
