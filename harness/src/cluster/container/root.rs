//! Assembles the root file system of a container, in the child between fork and exec.
//!
//! The child first changes its root to the container's, but leaves its working directory at the
//! host's root. So an absolute path, and any symbolic link in it, stays inside the container, while
//! a relative path names a file of the host.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use nix::errno::Errno;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sys::stat::{Mode, SFlag, mknod};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::{chdir, chroot, fchdir, geteuid, pivot_root};
use nix::{NixPath as _, libc};
use tribunal_targets::files::copy_attributes;
use tribunal_targets::node::service::process::{MemoryFile, TmpfsOptions};

use super::files::join_below;
use crate::cluster::overlay::{NONE, Overlay, enter_private_mounts};

/// Devices that every container has.
const DEVICES: [&str; 6] = ["null", "zero", "full", "random", "urandom", "tty"];
/// Docker's default size of `/dev/shm`.
const SHM_BYTES: u64 = 64 << 20;
/// Where files in memory are written before they are mounted.
const STAGING: &str = "/dev/.staging";
const RESTRICTED: MsFlags = MsFlags::MS_NOSUID
    .union(MsFlags::MS_NODEV)
    .union(MsFlags::MS_NOEXEC);

/// What a mount shows. Paths of the host are canonical.
#[derive(Clone, Debug)]
pub(super) enum MountContent {
    /// Files of the run: a base, and a path below it that is created if it is missing.
    Private(PathBuf, PathBuf),
    /// Files of the host, which are always read-only, and the sockets among them to hide.
    Host(PathBuf, BTreeSet<PathBuf>),
    /// One of the devices that every container has.
    Device(PathBuf),
    Tmpfs(TmpfsOptions),
    Memory(MemoryFile),
}

#[derive(Clone, Debug)]
pub(super) struct PlannedMount {
    pub(super) content: MountContent,
    pub(super) target: PathBuf,
    pub(super) is_read_only: bool,
}

/// The file systems of a container.
pub(super) struct RootPlan {
    pub(super) overlay: Overlay,
    /// Sorted so that each mount follows those that contain it.
    pub(super) mounts: Vec<PlannedMount>,
    pub(super) cwd: PathBuf,
    pub(super) shm_size: Option<u64>,
    pub(super) is_read_only: bool,
}

/// The state of the assembly.
struct RootBuilder {
    host_root: File,
    /// Mounts that become read-only once all mount points in them exist.
    read_only: Vec<PathBuf>,
    staged_files: usize,
}

impl RootPlan {
    /// Mounts everything in a new mount namespace, and makes the result the root of this process.
    pub(super) fn enter(&self) -> anyhow::Result<()> {
        enter_private_mounts()?;
        self.overlay.mount()?;
        let mut mounts = self.mounts.clone();
        for planned in &mut mounts {
            if let MountContent::Private(base, path) = &mut planned.content {
                *base = join_below(base, &*path)?;
                if !base.exists() {
                    fs::create_dir_all(base)?;
                }
            }
        }
        let mut builder = RootBuilder {
            host_root: File::open("/")?,
            read_only: Vec::from_iter(self.is_read_only.then(|| "/".into())),
            staged_files: 0,
        };
        chdir("/")?;
        chroot(&self.overlay.merged())?;
        builder
            .mount_system(self.shm_size)
            .context("cannot create /dev")?;
        for planned in &mounts {
            let failed = || format!("cannot mount {}", planned.target.display());
            builder.add_mount(planned).with_context(failed)?;
        }
        // Container engines create a missing working directory.
        let failed = || format!("cannot create the working directory {}", self.cwd.display());
        builder.create_point(&self.cwd, true).with_context(failed)?;
        // `/proc` comes last, because its links lead to the host's files until the root is final.
        let proc = builder.create_point(Path::new("/proc"), true)?;
        mount(Some("proc"), &proc, Some("proc"), RESTRICTED, NONE).context("cannot mount /proc")?;
        umount2(STAGING, MntFlags::MNT_DETACH)?;
        fs::remove_dir(STAGING)?;
        for path in &builder.read_only {
            remount(path, MsFlags::MS_RDONLY)?;
        }
        chroot(".")?;
        chdir(&self.overlay.merged())?;
        // This stacks the old root on top of the new one, so detaching it leaves only the new root
        // (see pivot_root(2)).
        pivot_root(".", ".")?;
        umount2(".", MntFlags::MNT_DETACH)?;
        Ok(chdir("/")?)
    }
}

impl RootBuilder {
    /// Mounts `/sys` and `/dev`.
    fn mount_system(&mut self, shm_size: Option<u64>) -> anyhow::Result<()> {
        let sys = self.create_point(Path::new("/sys"), true)?;
        // `/sys` is optional, and some kernels refuse to mount it for unprivileged users.
        let (kind, flags) = (Some("sysfs"), RESTRICTED | MsFlags::MS_RDONLY);
        let _ = mount(kind, &sys, kind, flags, NONE);
        let dev = self.create_point(Path::new("/dev"), true)?;
        mount_tmpfs(&dev, RESTRICTED.difference(MsFlags::MS_NODEV), "mode=755")?;
        for name in DEVICES {
            self.add_device(&Path::new("/dev").join(name))?;
        }
        // Each device is a mount of its own, so this disables only those that a node creates.
        remount(&dev, MsFlags::MS_NODEV)?;
        let shm = format!("mode=1777,size={}", shm_size.unwrap_or(SHM_BYTES));
        let terminals = "newinstance,ptmxmode=0666,mode=0620";
        for (path, kind, flags, options) in [
            ("/dev/shm", "tmpfs", RESTRICTED, shm.as_str()),
            (STAGING, "tmpfs", MsFlags::MS_NODEV, "mode=700"),
            ("/dev/pts", "devpts", MsFlags::MS_NOSUID, terminals),
            ("/dev/mqueue", "mqueue", RESTRICTED, ""),
        ] {
            fs::create_dir(path)?;
            let result = mount(Some(kind), path, Some(kind), flags, Some(options));
            // Not every kernel has the other file systems.
            if kind == "tmpfs" {
                result?;
            }
        }
        for (to, link) in [
            ("/proc/self/fd", "/dev/fd"),
            ("/proc/self/fd/0", "/dev/stdin"),
            ("/proc/self/fd/1", "/dev/stdout"),
            ("/proc/self/fd/2", "/dev/stderr"),
            ("pts/ptmx", "/dev/ptmx"),
        ] {
            symlink(to, link)?;
        }
        Ok(())
    }

    /// Creates a device like the host's. With the host's own, a `chown` through a link such as
    /// `app.log -> /dev/null` would change the host. Only a user namespace, which cannot create
    /// devices, gets the host's.
    fn add_device(&mut self, device: &Path) -> anyhow::Result<()> {
        let number = on_host(device).metadata()?.rdev();
        if mknod(device, SFlag::S_IFCHR, Mode::empty(), number).is_err() {
            return self.bind_at(on_host(device), device).map(drop);
        }
        fs::set_permissions(device, Permissions::from_mode(0o666))?;
        Ok(bind(device, device)?)
    }

    fn add_mount(&mut self, planned: &PlannedMount) -> anyhow::Result<()> {
        let target = &planned.target;
        let point = match &planned.content {
            MountContent::Private(source, _) => {
                let point = self.bind_at(on_host(source), target)?;
                remount(&point, MsFlags::MS_NODEV)?;
                point
            }
            MountContent::Host(source, sockets) => {
                let point = self.bind_at(on_host(source), target)?;
                protect_tree(&point)?;
                for socket in sockets.iter().map(|socket| point.join(socket)) {
                    if socket.exists() {
                        bind(Path::new("/dev/null"), &socket)?;
                    }
                }
                return Ok(());
            }
            MountContent::Device(source) => return self.bind_at(source, target).map(drop),
            MountContent::Tmpfs(options) => self.add_tmpfs(options, target)?,
            MountContent::Memory(file) => {
                self.staged_files += 1;
                let staged = Path::new(STAGING).join(self.staged_files.to_string());
                fs::write(&staged, file.content.as_deref().unwrap_or_default())?;
                if geteuid().is_root() {
                    chown(&staged, file.uid, file.gid)?;
                }
                fs::set_permissions(&staged, Permissions::from_mode(file.mode))?;
                self.bind_at(&staged, target)?
            }
        };
        if planned.is_read_only {
            self.read_only.push(point);
        }
        Ok(())
    }

    fn add_tmpfs(&mut self, options: &TmpfsOptions, target: &Path) -> anyhow::Result<PathBuf> {
        // As in Docker, the default mode is that of the directory that the mount covers.
        let mode = target
            .metadata()
            .map_or(0o1777, |it| it.permissions().mode());
        let mut parameters = vec![format!("mode={:o}", mode & 0o7777)];
        // Without root, no other user exists.
        let is_owner = |it: &&String| it.starts_with("uid=") || it.starts_with("gid=");
        let given = options.parameters.iter();
        parameters.extend(
            given
                .filter(|it| geteuid().is_root() || !is_owner(it))
                .cloned(),
        );
        let mut flags = RESTRICTED;
        flags.set(MsFlags::MS_NOEXEC, !options.allows_exec);
        let point = self.create_point(target, true)?;
        mount_tmpfs(&point, flags, &parameters.join(","))?;
        Ok(point)
    }

    fn bind_at(&mut self, source: &Path, target: &Path) -> anyhow::Result<PathBuf> {
        let point = self.create_point(target, source.is_dir())?;
        bind(source, &point)?;
        Ok(point)
    }

    /// Creates a directory or an empty file unless the path exists, and returns its real path.
    fn create_point(&mut self, path: &Path, is_directory: bool) -> anyhow::Result<PathBuf> {
        let point = join_below(Path::new("/"), path)?;
        let existing = point.ancestors().find(|ancestor| ancestor.exists());
        if let Some(existing) = existing.filter(|existing| *existing != point) {
            if statvfs(existing)?.flags().contains(FsFlags::ST_RDONLY) {
                self.shadow_directory(existing)?;
            }
            create_empty(&point, is_directory)?;
        }
        Ok(point)
    }

    /// Covers a read-only directory with one in memory that has the same entries, so that mount
    /// points can be added without writing to the host.
    fn shadow_directory(&mut self, directory: &Path) -> anyhow::Result<()> {
        let original = File::open(directory)?;
        mount_tmpfs(directory, MsFlags::MS_NODEV, "")?;
        copy_attributes(&original.metadata()?, directory)?;
        fchdir(&original)?;
        for entry in fs::read_dir(".")? {
            let entry = entry?;
            let (kind, shadow) = (entry.file_type()?, directory.join(entry.file_name()));
            if kind.is_symlink() {
                symlink(fs::read_link(entry.path())?, shadow)?;
            } else {
                create_empty(&shadow, kind.is_dir())?;
                bind(&entry.path(), &shadow)?;
            }
        }
        self.read_only.push(directory.to_owned());
        Ok(fchdir(&self.host_root)?)
    }
}

/// The relative path by which the child reaches an absolute path of the host.
fn on_host(path: &Path) -> &Path {
    let relative = path.strip_prefix("/").unwrap_or(path);
    match relative.as_os_str().is_empty() {
        true => Path::new("."),
        false => relative,
    }
}

fn create_empty(path: &Path, is_directory: bool) -> io::Result<()> {
    if is_directory {
        return fs::create_dir_all(path);
    }
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    File::create_new(path).map(drop)
}

pub(super) fn bind(source: &Path, point: &Path) -> nix::Result<()> {
    let flags = MsFlags::MS_BIND | MsFlags::MS_REC;
    mount(Some(source), point, NONE, flags, NONE)
}

fn mount_tmpfs(point: &Path, flags: MsFlags, options: &str) -> nix::Result<()> {
    mount(Some("tmpfs"), point, Some("tmpfs"), flags, Some(options))
}

/// Adds restrictions to a mount. It keeps those that it has, which a user namespace cannot lift.
pub(super) fn remount(point: &Path, added: MsFlags) -> nix::Result<()> {
    let current = statvfs(point)?.flags();
    let mut flags = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | added;
    for (restriction, flag) in [
        (FsFlags::ST_RDONLY, MsFlags::MS_RDONLY),
        (FsFlags::ST_NOSUID, MsFlags::MS_NOSUID),
        (FsFlags::ST_NODEV, MsFlags::MS_NODEV),
        (FsFlags::ST_NOEXEC, MsFlags::MS_NOEXEC),
    ] {
        if current.contains(restriction) {
            flags |= flag;
        }
    }
    mount(NONE, point, NONE, flags, NONE)
}

/// Makes a mount and all mounts below it read-only, and disables their devices.
#[expect(
    unsafe_code,
    reason = "calls `mount_setattr`, which has no safe wrapper"
)]
fn protect_tree(point: &Path) -> nix::Result<()> {
    const READ_ONLY_AND_NO_DEVICES: u64 = 0x1 | 0x4;
    // The fields of `struct mount_attr`: set, clear, propagation, user namespace.
    let attributes: [u64; 4] = [READ_ONLY_AND_NO_DEVICES, 0, 0, 0];
    // SAFETY: the path and the attributes outlive the call, which only reads them.
    let result = point.with_nix_path(|path| unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            libc::AT_FDCWD,
            path.as_ptr(),
            libc::AT_RECURSIVE,
            attributes.as_ptr(),
            size_of_val(&attributes),
        )
    })?;
    match Errno::result(result) {
        // Before Linux 5.12, only the top mount can be restricted. So cover the tree with that mount
        // alone, without those below it.
        Err(Errno::ENOSYS) => {
            mount(Some(point), point, NONE, MsFlags::MS_BIND, NONE)?;
            remount(point, MsFlags::MS_RDONLY | MsFlags::MS_NODEV)
        }
        result => result.map(drop),
    }
}
