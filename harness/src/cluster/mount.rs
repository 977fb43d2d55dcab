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
//! [intercepted](super::held_calls), and block until the controller has made the files
//! durable on the node's disk.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use fuser::{Config, Session, SessionACL};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{getegid, geteuid, write};
use tokio::process::Command;
use tokio::runtime::Handle;
use tribunal_nemesis::context::disk::{Disk, PassThrough};

use super::descriptors::{receive_descriptor, send_descriptor};
use crate::program::seccomp::HeldSyscall;

/// The file system type under which the FUSE layer appears in `/proc/PID/mountinfo`.
const FILE_SYSTEM: &str = "fuse.tribunal";
const OPTIONS_BYTES: usize = 160;

/// Everything that the child needs to mount the layer. It is built before the fork, since the child
/// must not allocate.
struct MountSetup {
    channel: UnixStream,
    directory: CString,
    users: String,
    groups: String,
    options: String,
    boot_id: Option<String>,
}

/// Makes a command and its descendants access the directory of `disk` through the FUSE layer. Must
/// be called in a tokio runtime, which runs the timers for delayed FUSE replies.
#[expect(
    unsafe_code,
    reason = "`pre_exec` is needed: the child must change its own namespaces before exec"
)]
pub(super) fn mount_disk_layer(command: &mut Command, disk: &Arc<Disk>) -> io::Result<()> {
    let (ours, theirs) = UnixStream::pair()?;
    let (user, group) = (geteuid(), getegid());
    let child = MountSetup {
        channel: theirs,
        directory: CString::new(disk.root().as_os_str().as_bytes())?,
        users: format!("{user} {user} 1\n"),
        groups: format!("{group} {group} 1\n"),
        options: format!(
            "rootmode=40000,user_id={user},group_id={group},default_permissions,allow_other"
        ),
        boot_id: disk.boot_id(),
    };
    spawn_fuse_server(ours, disk)?;
    // SAFETY: only system calls on data built before the fork. The one allocation, for the control
    // message in `sendmsg`, is safe if the allocator survives a fork, as those of glibc and musl
    // do.
    unsafe {
        command.pre_exec(move || Ok(child.mount_and_send_device()?));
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
    fn mount_and_send_device(&self) -> Result<(), Errno> {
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
        send_descriptor(&self.channel, device.as_fd())?;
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
fn spawn_fuse_server(channel: UnixStream, disk: &Arc<Disk>) -> io::Result<()> {
    let (disk, runtime) = (Arc::clone(disk), Handle::current());
    let in_use = disk.in_use();
    std::thread::Builder::new()
        .name("disk".into())
        .spawn(move || {
            let _in_use = in_use;
            // No descriptor arrives if the child process fails before it sends one.
            let Ok(device) = receive_descriptor(&channel) else {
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
            let files = PassThrough::new(disk, runtime);
            let result = Session::from_fd(files, device, SessionACL::All, Config::default())
                .and_then(Session::run);
            if let Err(e) = result {
                tracing::debug!("the FUSE server for a node's files stopped: {e}");
            }
        })
        .map(drop)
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

/// Answers a `sync` or `syncfs` call once the node's files are durable on its disk.
pub(super) fn serve_sync_call(call: HeldSyscall, disk: &Arc<Disk>, runtime: &Handle) {
    if !affects_layer(&call) {
        return call.resume_in_kernel();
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
