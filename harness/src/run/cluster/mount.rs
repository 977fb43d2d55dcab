//! Mounts a FUSE layer over a node's data directory, so that its disk can fail
//! (`tribunal_nemesis::disk`).
//!
//! Between fork and exec, the child enters its own mount namespace (and a user namespace, if it
//! lacks the right otherwise), mounts the layer over its directory, and sends the open `/dev/fuse`
//! to the controller, which answers the kernel from then on. Only the node and its children see the
//! mount, and it ends with them, so nothing is ever left to unmount. If the controller dies, every
//! call to the directory fails.
//!
//! The kernel does not tell a FUSE file system of `sync` and `syncfs`. These two calls, of the node
//! and its descendants, are [held](crate::program::held_calls) until the controller has made the
//! files durable on the node's disk.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, IoSliceMut, Write};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use fuser::{Config, Session, SessionACL};
use nix::cmsg_space;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::libc;
use nix::mount::{MsFlags, mount};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::{
    AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType, UnixAddr,
    recvmsg, sendmsg, socketpair,
};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{getegid, geteuid, write};
use tokio::process::Command;
use tokio::runtime::Handle;
use tribunal_nemesis::disk::{Disk, PassThrough};

use crate::program::held_calls::{HeldSyscall, SyscallFilter};

/// The type of the layer in `/proc/PID/mountinfo`.
const FILE_SYSTEM: &str = "fuse.tribunal";
const OPTIONS_BYTES: usize = 160;

/// What the child needs. Made before the fork, since the child must not allocate.
struct MountSetup {
    channel: OwnedFd,
    directory: CString,
    users: String,
    groups: String,
    options: String,
    sync_filter: SyscallFilter,
}

/// Lets the process of a command see the disk's directory through the layer, until the last such
/// process is gone. To be called in a tokio runtime, where delayed answers wait.
#[expect(
    unsafe_code,
    reason = "a process can only change its own namespaces, between fork and exec"
)]
pub(super) fn lay_over(command: &mut Command, disk: &Arc<Disk>) -> io::Result<()> {
    let (ours, theirs) = socketpair(
        AddressFamily::Unix,
        SockType::Stream,
        None,
        SockFlag::SOCK_CLOEXEC,
    )?;
    let (user, group) = (geteuid(), getegid());
    let child = MountSetup {
        channel: theirs,
        directory: CString::new(disk.root().as_os_str().as_bytes())?,
        users: format!("{user} {user} 1\n"),
        groups: format!("{group} {group} 1\n"),
        options: format!(
            "rootmode=40000,user_id={user},group_id={group},default_permissions,allow_other"
        ),
        sync_filter: SyscallFilter::of(&[libc::SYS_sync, libc::SYS_syncfs]),
    };
    serve_files(ours, disk)?;
    // SAFETY: system calls on what was made before the fork. The one allocation, for the control
    // message in `sendmsg`, is fine where the C library's allocator survives a fork, as those of
    // glibc and musl do.
    unsafe {
        command.pre_exec(move || Ok(child.enter()?));
    }
    Ok(())
}

impl MountSetup {
    fn enter(&self) -> Result<(), Errno> {
        match unshare(CloneFlags::CLONE_NEWNS) {
            Err(Errno::EPERM) => {
                unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS)?;
                put(c"/proc/self/setgroups", b"deny")?;
                put(c"/proc/self/uid_map", self.users.as_bytes())?;
                put(c"/proc/self/gid_map", self.groups.as_bytes())?;
            }
            unshared => unshared?,
        }
        let none = None::<&CStr>;
        mount(
            none,
            c"/",
            none,
            MsFlags::MS_REC | MsFlags::MS_PRIVATE,
            none,
        )?;
        let device = open(
            c"/dev/fuse",
            OFlag::O_RDWR | OFlag::O_CLOEXEC,
            Mode::empty(),
        )?;
        let mut options = [0; OPTIONS_BYTES];
        let room = OPTIONS_BYTES - 1;
        let written = write!(
            &mut options[..room],
            "fd={},{}",
            device.as_raw_fd(),
            self.options
        );
        written.map_err(|_| Errno::ENAMETOOLONG)?;
        let options = CStr::from_bytes_until_nul(&options).map_err(|_| Errno::EINVAL)?;
        mount(
            Some(c"tribunal"),
            self.directory.as_c_str(),
            Some(FILE_SYSTEM),
            MsFlags::MS_NOSUID | MsFlags::MS_NODEV,
            Some(options),
        )?;
        let syncs = self.sync_filter.apply()?;
        let devices = [device.as_raw_fd(), syncs.as_raw_fd()];
        sendmsg::<UnixAddr>(
            self.channel.as_raw_fd(),
            &[io::IoSlice::new(b"!")],
            &[ControlMessage::ScmRights(&devices)],
            MsgFlags::empty(),
            None,
        )?;
        // Its working directory is still the one below the layer.
        nix::unistd::chdir(self.directory.as_c_str())
    }
}

fn put(path: &CStr, bytes: &[u8]) -> Result<(), Errno> {
    let file = open(path, OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty())?;
    write(file.as_fd(), bytes).map(drop)
}

/// Waits for the device, and answers the kernel on it until it is gone.
fn serve_files(channel: OwnedFd, disk: &Arc<Disk>) -> io::Result<()> {
    let (disk, runtime) = (Arc::clone(disk), Handle::current());
    let in_use = disk.in_use();
    std::thread::Builder::new()
        .name("disk".into())
        .spawn(move || {
            let _in_use = in_use;
            // Nothing arrives if the child fails before.
            let Ok([device, syncs]) = receive(&channel) else {
                return;
            };
            // The kernel has applied the node's umask; that of this thread must not remove more.
            if let Err(e) = unshare(CloneFlags::CLONE_FS) {
                tracing::warn!("files of a node may lack permissions: {e}");
            } else {
                umask(Mode::empty());
            }
            let (synced, timers) = (Arc::clone(&disk), runtime.clone());
            let answering = std::thread::Builder::new().name("sync".into());
            let answering = answering.spawn(move || answer_syncs(syncs, &synced, &timers));
            if let Err(e) = answering {
                tracing::warn!("a node's calls of sync fail: {e}");
            }
            let files = PassThrough::new(disk, runtime);
            let ended = Session::from_fd(files, device, SessionACL::All, Config::default())
                .and_then(Session::run);
            if let Err(e) = ended {
                tracing::debug!("a node's files are no longer served: {e}");
            }
        })
        .map(drop)
}

#[expect(unsafe_code, reason = "received descriptors come as plain numbers")]
fn receive(channel: &OwnedFd) -> Result<[OwnedFd; 2], Errno> {
    let (mut byte, mut space) = ([0], cmsg_space!([i32; 2]));
    let mut buffers = [IoSliceMut::new(&mut byte)];
    let message = recvmsg::<UnixAddr>(
        channel.as_raw_fd(),
        &mut buffers,
        Some(&mut space),
        MsgFlags::MSG_CMSG_CLOEXEC,
    )?;
    for part in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(descriptors) = part
            && let Ok(both) = <[i32; 2]>::try_from(descriptors)
        {
            // SAFETY: the kernel has just made them for this process, and nobody else has them.
            return Ok(both.map(|one| unsafe { OwnedFd::from_raw_fd(one) }));
        }
    }
    Err(Errno::ENODATA)
}

/// Whether a call may concern the layer. `syncfs` names a file system, `sync` means all of them.
fn concerns_layer(call: &HeldSyscall) -> bool {
    if call.number() != libc::SYS_syncfs {
        return true;
    }
    let read = |path: &str| std::fs::read_to_string(call.proc(path)).unwrap_or_default();
    let synced = read(&format!("fdinfo/{}", call.argument(0) as i32));
    let mount = synced.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    let mounts = read("mountinfo");
    mounts.lines().any(|line| {
        line.split(' ').next() == mount.map(str::trim)
            && line.contains(&format!(" - {FILE_SYSTEM} "))
    })
}

/// Writes back the node's memory-mapped files, which needs the node's user namespace or root.
fn write_back(call: &HeldSyscall, directory: &Path) -> io::Result<()> {
    let directory = directory.strip_prefix("/").unwrap_or(directory);
    match File::open(PathBuf::from(call.proc("root")).join(directory)) {
        Ok(top) => Ok(nix::unistd::syncfs(&top)?),
        Err(_) => Ok(()),
    }
}

/// Answers calls of `sync` and `syncfs` until the last process that could make one is gone.
fn answer_syncs(listener: OwnedFd, disk: &Disk, runtime: &Handle) {
    let listener = Arc::new(listener);
    loop {
        let mut waiting = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
        match poll(&mut waiting, PollTimeout::NONE) {
            Err(Errno::EINTR) => continue,
            Err(_) => return,
            Ok(_) => {}
        }
        let events = waiting[0].revents().unwrap_or(PollFlags::POLLHUP);
        if !events.contains(PollFlags::POLLIN) {
            return;
        }
        // This fails if the caller has ended meanwhile.
        let Ok(held) = HeldSyscall::next(&listener) else {
            continue;
        };
        if !concerns_layer(&held) {
            held.go_on();
            continue;
        }
        let written = write_back(&held, disk.root());
        match written.and_then(|()| disk.sync_all()) {
            Ok(None) => held.answer(Ok(())),
            Ok(Some(late)) => drop(runtime.spawn(async move {
                tokio::time::sleep(late).await;
                held.answer(Ok(()));
            })),
            Err(e) => held.answer(Err(e)),
        }
    }
}

/// Tries to run `program --version` with such a layer.
pub(super) async fn probe(program: &Path) -> Result<(), String> {
    // Nothing is written, so any directory will do; a new one might be left behind.
    let root = std::env::temp_dir().canonicalize();
    let root = root.map_err(|e| e.to_string())?;
    let disk = Arc::new(Disk::new(root));
    let mut command = Command::new(program);
    command.arg("--version").kill_on_drop(true);
    command.stdout(std::process::Stdio::null());
    lay_over(&mut command, &disk).map_err(|e| e.to_string())?;
    let run = tokio::time::timeout(std::time::Duration::from_secs(10), command.status());
    let why = match run.await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("it ended with {status}"),
        Ok(Err(e)) => e.to_string(),
        Err(_) => "it does not answer".into(),
    };
    Err(format!(
        "a FUSE layer can't be mounted in a namespace of its own ({why}); it takes /dev/fuse that \
         can be opened, root or user namespaces that are allowed, and seccomp"
    ))
}
