//! Mounts a FUSE layer over a node's data directory, so that its disk can fail
//! (`tribunal_nemesis::disk`).
//!
//! Between fork and exec, the child enters its own mount namespace, and a user namespace if it is
//! unprivileged. It mounts the layer over its directory and sends the open `/dev/fuse` to the
//! controller, which serves it from then on. Only the node and its children see the mount, and it
//! disappears with them, so nothing is ever left to unmount. If the controller dies, every access
//! to the directory fails. Nodes that share a directory also share the mount ([`SharedMount`]).
//!
//! The kernel does not pass `sync` and `syncfs` to a FUSE file system. So these calls are
//! [intercepted](crate::program::seccomp), and block until the controller has made the files
//! durable on the node's disk.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, IoSliceMut, Write};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use fuser::{Config, Session, SessionACL};
use nix::cmsg_space;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::socket::{
    AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType, UnixAddr,
    recvmsg, sendmsg, socketpair,
};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{getegid, geteuid, write};
use tokio::process::Command;
use tokio::runtime::Handle;
use tribunal_nemesis::context::disk::{Disk, PassThrough};

use crate::program::seccomp::{HeldSyscall, SyscallFilter};

/// The file system type under which the FUSE layer appears in `/proc/PID/mountinfo`.
const FILE_SYSTEM: &str = "fuse.tribunal";
const OPTIONS_BYTES: usize = 160;

/// Everything that the child needs to mount the layer. It is built before the fork, since the child
/// must not allocate.
struct MountSetup {
    channel: OwnedFd,
    directory: CString,
    users: String,
    groups: String,
    options: String,
    sync_filter: SyscallFilter,
    boot_id: Option<String>,
}

/// Makes a command and its descendants access the directory of `disk` through the FUSE layer. Must
/// be called in a tokio runtime, which runs the timers for delayed FUSE replies.
#[expect(
    unsafe_code,
    reason = "`pre_exec` is needed: the child must change its own namespaces before exec"
)]
pub(super) fn mount_disk_layer(command: &mut Command, disk: &Arc<Disk>) -> io::Result<()> {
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
        sync_filter: SyscallFilter::new(&[libc::SYS_sync, libc::SYS_syncfs]),
        boot_id: disk.boot_id(),
    };
    spawn_fuse_server(ours, disk)?;
    // SAFETY: only system calls on data built before the fork. The one allocation, for the control
    // message in `sendmsg`, is safe if the allocator survives a fork, as those of glibc and musl
    // do.
    unsafe {
        command.pre_exec(move || Ok(child.mount_and_send_fds()?));
    }
    Ok(())
}

/// The user and mount namespaces of the first node on a shared directory, which keep its mount alive.
/// All later processes join them, because the kernel keeps file locks and cached pages per mount.
#[derive(Default)]
pub(super) struct SharedMount(OnceLock<Arc<(File, File)>>);

impl SharedMount {
    /// Keeps the namespaces of a process, unless some are kept already.
    pub(super) fn keep(&self, pid: u32) -> io::Result<()> {
        if self.0.get().is_some() {
            return Ok(());
        }
        let open = |kind: &str| File::open(format!("/proc/{pid}/ns/{kind}"));
        match open("user").and_then(|users| Ok((users, open("mnt")?))) {
            Ok(namespaces) => {
                self.0.get_or_init(|| Arc::new(namespaces));
                Ok(())
            }
            // The process has already exited, which fails the start with a better message.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Makes a command use the kept mount. Returns `false` if there is none.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must change its own namespaces before exec"
    )]
    pub(super) fn join(&self, command: &mut Command, disk: &Disk) -> io::Result<bool> {
        let Some(namespaces) = self.0.get().cloned() else {
            return Ok(false);
        };
        let directory = CString::new(disk.root().as_os_str().as_bytes())?;
        let enter = move || -> io::Result<()> {
            let (users, mounts) = &*namespaces;
            match setns(users, CloneFlags::CLONE_NEWUSER) {
                // A privileged node has stayed in the controller's user namespace.
                Err(Errno::EINVAL) => {}
                entered => entered?,
            }
            setns(mounts, CloneFlags::CLONE_NEWNS)?;
            Ok(nix::unistd::chdir(directory.as_c_str())?)
        };
        // SAFETY: only system calls on data built before the fork.
        unsafe { command.pre_exec(enter) };
        Ok(true)
    }
}

impl MountSetup {
    fn mount_and_send_fds(&self) -> Result<(), Errno> {
        match unshare(CloneFlags::CLONE_NEWNS) {
            Err(Errno::EPERM) => {
                unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS)?;
                // An unprivileged process must deny `setgroups` before it may write `gid_map`.
                write_file(c"/proc/self/setgroups", b"deny")?;
                write_file(c"/proc/self/uid_map", self.users.as_bytes())?;
                write_file(c"/proc/self/gid_map", self.groups.as_bytes())?;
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
        self.replace_boot_id()?;
        let device = open(
            c"/dev/fuse",
            OFlag::O_RDWR | OFlag::O_CLOEXEC,
            Mode::empty(),
        )?;
        // Formatted on the stack to avoid an allocation. The last byte stays NUL.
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
        let syncs = self.sync_filter.install()?;
        let devices = [device.as_raw_fd(), syncs.as_raw_fd()];
        sendmsg::<UnixAddr>(
            self.channel.as_raw_fd(),
            &[io::IoSlice::new(b"!")],
            &[ControlMessage::ScmRights(&devices)],
            MsgFlags::empty(),
            None,
        )?;
        // The working directory still refers to the directory that the mount now hides, so enter it
        // again through the mount.
        nix::unistd::chdir(self.directory.as_c_str())
    }

    /// Covers the kernel's boot id with a file, where `/proc` allows that. The file is on a tmpfs that
    /// is mounted only for a moment.
    fn replace_boot_id(&self) -> Result<(), Errno> {
        let Some(id) = &self.boot_id else {
            return Ok(());
        };
        let (directory, tmpfs, none) = (self.directory.as_c_str(), Some(c"tmpfs"), None::<&CStr>);
        mount(tmpfs, directory, tmpfs, MsFlags::empty(), none)?;
        nix::unistd::chdir(directory)?;
        let flags = OFlag::O_WRONLY | OFlag::O_CREAT | OFlag::O_CLOEXEC;
        write(
            open(c"id", flags, Mode::from_bits_truncate(0o444))?,
            id.as_bytes(),
        )?;
        let target = c"/proc/sys/kernel/random/boot_id";
        let _optional = mount(Some(c"id"), target, none, MsFlags::MS_BIND, none);
        umount2(directory, MntFlags::MNT_DETACH)
    }
}

fn write_file(path: &CStr, bytes: &[u8]) -> Result<(), Errno> {
    let file = open(path, OFlag::O_WRONLY | OFlag::O_CLOEXEC, Mode::empty())?;
    write(file.as_fd(), bytes).map(drop)
}

/// Starts a thread that receives the FUSE device and serves it until the mount is gone.
fn spawn_fuse_server(channel: OwnedFd, disk: &Arc<Disk>) -> io::Result<()> {
    let (disk, runtime) = (Arc::clone(disk), Handle::current());
    let in_use = disk.in_use();
    std::thread::Builder::new()
        .name("disk".into())
        .spawn(move || {
            let _in_use = in_use;
            // No descriptors arrive if the child process fails before it sends them.
            let Ok([device, syncs]) = receive_descriptors(&channel) else {
                return;
            };
            // The kernel has already applied the node's umask, so this thread must not apply its own.
            if let Err(e) = unshare(CloneFlags::CLONE_FS) {
                tracing::warn!(
                    "cannot clear the umask, so a node's new files may lack permissions: {e}"
                );
            } else {
                umask(Mode::empty());
            }
            let (synced, timers) = (Arc::clone(&disk), runtime.clone());
            let sync_thread = std::thread::Builder::new().name("sync".into());
            let sync_thread = sync_thread.spawn(move || serve_sync_calls(syncs, &synced, &timers));
            if let Err(e) = sync_thread {
                tracing::warn!("cannot serve a node's sync calls: {e}");
            }
            let files = PassThrough::new(disk, runtime);
            let result = Session::from_fd(files, device, SessionACL::All, Config::default())
                .and_then(Session::run);
            if let Err(e) = result {
                tracing::debug!("the FUSE server for a node's files stopped: {e}");
            }
        })
        .map(drop)
}

#[expect(
    unsafe_code,
    reason = "takes ownership of raw descriptors from `recvmsg`"
)]
fn receive_descriptors(channel: &OwnedFd) -> Result<[OwnedFd; 2], Errno> {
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
            && let Ok(pair) = <[i32; 2]>::try_from(descriptors)
        {
            // SAFETY: the kernel has just created the descriptors, so they have no other owner.
            return Ok(pair.map(|descriptor| unsafe { OwnedFd::from_raw_fd(descriptor) }));
        }
    }
    Err(Errno::ENODATA)
}

/// Whether a sync call covers the FUSE layer. `sync` covers all file systems, `syncfs` only that of
/// its descriptor.
fn affects_layer(call: &HeldSyscall) -> bool {
    if call.number() != libc::SYS_syncfs {
        return true;
    }
    let read = |path: &str| std::fs::read_to_string(call.proc_path(path)).unwrap_or_default();
    let synced = read(&format!("fdinfo/{}", call.argument(0) as i32));
    let mount = synced.lines().find_map(|line| line.strip_prefix("mnt_id:"));
    let mounts = read("mountinfo");
    mounts.lines().any(|line| {
        line.split(' ').next() == mount.map(str::trim)
            && line.contains(&format!(" - {FILE_SYSTEM} "))
    })
}

/// Writes back the node's memory-mapped files, which needs the node's user namespace or root.
fn flush_mapped_files(call: &HeldSyscall, directory: &Path) -> io::Result<()> {
    let directory = directory.strip_prefix("/").unwrap_or(directory);
    match File::open(PathBuf::from(call.proc_path("root")).join(directory)) {
        Ok(root) => Ok(nix::unistd::syncfs(&root)?),
        Err(_) => Ok(()),
    }
}

/// Serves `sync` and `syncfs` calls until all filtered processes have exited.
fn serve_sync_calls(listener: OwnedFd, disk: &Arc<Disk>, runtime: &Handle) {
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
        let Ok(call) = HeldSyscall::receive_next(&listener) else {
            continue;
        };
        if !affects_layer(&call) {
            call.resume_in_kernel();
            continue;
        }
        let written = flush_mapped_files(&call, disk.root());
        match written.and_then(|()| disk.begin_sync_all()) {
            Ok(None) => call.reply_with(Ok(())),
            Ok(Some(delay)) => {
                let synced = disk.sync_all_after(delay);
                runtime.spawn(async move { call.reply_with(synced.await) });
            }
            Err(e) => call.reply_with(Err(e)),
        }
    }
}

/// Tests whether the layer can be mounted, by running `program --version` with it.
pub(super) async fn check_fuse_support(program: &Path) -> Result<(), String> {
    // The test writes nothing, so any existing directory will do. A newly created directory could
    // be left behind if this process is killed.
    let root = std::env::temp_dir().canonicalize();
    let root = root.map_err(|e| e.to_string())?;
    let disk = Arc::new(Disk::new(root));
    let mut command = Command::new(program);
    command.arg("--version").kill_on_drop(true);
    command.stdout(std::process::Stdio::null());
    mount_disk_layer(&mut command, &disk).map_err(|e| e.to_string())?;
    let run = tokio::time::timeout(std::time::Duration::from_secs(10), command.status());
    let reason = match run.await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("the test process exited with {status}"),
        Ok(Err(e)) => e.to_string(),
        Err(_) => "the test process timed out".into(),
    };
    Err(format!(
        "cannot mount a FUSE layer in a private namespace ({reason}); this needs access to \
         /dev/fuse, seccomp, and either root or user namespaces"
    ))
}
