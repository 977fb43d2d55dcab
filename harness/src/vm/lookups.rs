//! Records which files a program, and all processes that it starts, look up.

use std::io::{self, PipeReader};
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use nix::errno::Errno;
use nix::libc::{self, c_long};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tribunal_targets::files::normalize_path;

use super::selection::FileLookups;
use crate::program::seccomp::{HeldSyscall, SyscallFilter};

/// The system calls that take a path, each with the argument indexes of its directory and its path.
const CALLS: [(c_long, Option<usize>, usize); 14] = [
    (libc::SYS_open, None, 0),
    (libc::SYS_openat, Some(0), 1),
    (libc::SYS_openat2, Some(0), 1),
    (libc::SYS_execve, None, 0),
    (libc::SYS_execveat, Some(0), 1),
    (libc::SYS_stat, None, 0),
    (libc::SYS_lstat, None, 0),
    (libc::SYS_newfstatat, Some(0), 1),
    (libc::SYS_statx, Some(0), 1),
    (libc::SYS_access, None, 0),
    (libc::SYS_faccessat, Some(0), 1),
    (libc::SYS_faccessat2, Some(0), 1),
    (libc::SYS_readlink, None, 0),
    (libc::SYS_readlinkat, Some(0), 1),
];

/// Runs `work` on another thread, and records each file that it and its processes look up.
pub(crate) fn record_lookups<T: Send>(
    is_ignored: impl Fn(&Path) -> bool,
    work: impl FnOnce() -> T + Send,
) -> io::Result<(T, FileLookups)> {
    let filter = SyscallFilter::new(&CALLS.map(|(call, ..)| call));
    // The worker closes the pipe when it is done. The listener may stay open for longer, since
    // descendants inherit the filter.
    let (finished, working) = io::pipe()?;
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::scope(|scope| {
        let worker = scope.spawn(move || {
            // Without root, Linux accepts a seccomp filter only after `no_new_privs` is set.
            let allowed = nix::sys::prctl::set_no_new_privs();
            let is_watched = allowed
                .and_then(|()| filter.install())
                .map(|descriptor| sender.send(descriptor));
            let result = is_watched.map(|_| work());
            drop(working);
            result
        });
        let mut lookups = FileLookups::default();
        if let Ok(listener) = receiver.recv() {
            serve_intercepted_calls(&Arc::new(listener), &finished, |call| {
                let is_program = [libc::SYS_execve, libc::SYS_execveat].contains(&call.number());
                let path = path_argument(&call);
                call.resume_in_kernel();
                let Some(path) = path.filter(|path| !is_ignored(path)) else {
                    return;
                };
                if is_program {
                    lookups.programs.insert(path.clone());
                }
                lookups.files.insert(path);
            });
        }
        let result = worker
            .join()
            .map_err(|_| io::Error::other("the worker thread panicked"))?;
        Ok((result?, lookups))
    })
}

/// Passes each intercepted system call to `on_call`, until the pipe `finished` is closed.
fn serve_intercepted_calls(
    listener: &Arc<OwnedFd>,
    finished: &PipeReader,
    mut on_call: impl FnMut(HeldSyscall),
) {
    loop {
        let mut waiting =
            [listener.as_fd(), finished.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut waiting, PollTimeout::NONE) {
            Err(Errno::EINTR) => continue,
            Err(_) => return,
            Ok(_) => {}
        }
        let [has_call, is_finished] = waiting.map(|fd| fd.any() != Some(false));
        if is_finished {
            return;
        }
        if has_call && let Ok(call) = HeldSyscall::receive_next(listener) {
            on_call(call);
        }
    }
}

fn path_argument(call: &HeldSyscall) -> Option<PathBuf> {
    let (_, folder, path) = CALLS
        .into_iter()
        .find(|(number, ..)| *number == call.number())?;
    let path = call.path_argument(path, folder)?;
    path.to_str().is_some().then(|| normalize_path(&path))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    #[test]
    fn lookups_of_child_processes_are_recorded() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("read"), "x").unwrap();
        let (status, lookups) = record_lookups(
            |path| path.starts_with("/proc"),
            || {
                let script = "read x <read; [ -e /no/such/../file ]; sh -c 'exec true'";
                let mut shell = Command::new("sh");
                shell
                    .args(["-c", script])
                    .current_dir(folder.path())
                    .status()
            },
        )
        .unwrap();
        assert!(status.unwrap().success());
        for path in [
            &folder.path().canonicalize().unwrap().join("read"),
            Path::new("/no/file"),
        ] {
            assert!(lookups.files.contains(path), "{path:?}: {lookups:?}");
        }
        let is_true = |path: &PathBuf| path.ends_with("true");
        assert!(lookups.programs.iter().any(is_true), "{lookups:?}");
        assert!(!lookups.files.iter().any(|path| path.starts_with("/proc")));
    }
}
