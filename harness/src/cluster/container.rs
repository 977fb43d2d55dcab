//! Starts a node in a container: with the files of an image, and its own PID namespace, host name
//! and network.
//!
//! Tribunal creates the namespaces itself, and uses a container engine only to get images. So the
//! process is a child of the controller like any other node: all faults work, and the kernel cleans
//! up when it exits. Between fork and exec, the child mounts an overlay of the node's own files on
//! the image, adds the other mounts, and makes that its root.

use std::ffi::{CStr, CString};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, anyhow, ensure};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::libc;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{
    Gid, Uid, chdir, geteuid, mkdir, pivot_root, setgid, setgroups, sethostname, setuid, symlinkat,
};
use tokio::process::Command;
use tribunal_targets::custom::command::image::Image;
use tribunal_targets::{Container, ContainerMount};

use crate::program::cache::{self, CacheAddition};

/// The overlay's upper directory, which holds the node's changes.
const OWN_FILES: &str = "files";
/// The overlay's work directory, and the mount point of the container's root.
const WORK: &str = ".work";
const ROOT: &str = ".root";
/// The numbers of the Linux capabilities that container engines grant by default: `chown`,
/// `dac_override`, `fowner`, `fsetid`, `kill`, `setgid`, `setuid`, `setpcap`, `net_bind_service`,
/// `net_raw`, `sys_chroot`, `mknod`, `audit_write`, `setfcap`.
const CAPABILITIES: [libc::c_ulong; 14] = [0, 1, 3, 4, 5, 6, 7, 8, 10, 13, 18, 27, 29, 31];
const CAPABILITIES_MAX: libc::c_ulong = 63;
/// Devices that every container has.
const DEVICES: [&CStr; 6] = [
    c"dev/null",
    c"dev/zero",
    c"dev/full",
    c"dev/random",
    c"dev/urandom",
    c"dev/tty",
];
const NONE: Option<&CStr> = None;

/// Everything that the child needs to enter the container. It is built before the fork, since the
/// child must not allocate.
pub(super) struct ContainerEntry {
    root: CString,
    layers: CString,
    /// The source of each mount, its path relative to the root, and whether it is read-only.
    mounts: Vec<(CString, CString, bool)>,
    cwd: CString,
    hostname: String,
    user: Option<(Uid, Gid)>,
}

/// Removes the directories that only a running container needs.
pub(super) fn remove_work_dirs(dir: &Path) {
    let inner = dir.join(WORK).join("work");
    // The kernel creates this directory without any permissions, which would prevent its removal.
    // The error is ignored because the directory may not exist.
    let _ = fs::set_permissions(&inner, Permissions::from_mode(0o700));
    for name in [WORK, ROOT] {
        let _ = fs::remove_dir_all(dir.join(name));
    }
}

/// Unpacks the images that are not cached yet. A failure is reported later, when a node needs the
/// image.
///
/// Rootless engines only work in the network namespace in which this program was started.
pub fn unpack_images(images: &[String]) {
    for image in images {
        if let Err(reason) = ensure_image_unpacked(image) {
            tracing::debug!("{image}: {reason}");
        }
    }
}

/// The directory with the files of an image, which are unpacked when they are first needed.
fn ensure_image_unpacked(image: &str) -> anyhow::Result<PathBuf> {
    let resolved = Image::find(image).map_err(|reason| anyhow!(reason))?;
    if resolved.engine.is_none() {
        return Ok(std::path::absolute(&resolved.id)?);
    }
    let images = cache::ensure_directory("images")?;
    let files = images.join(&resolved.id);
    if !files.exists() {
        let new = CacheAddition::create(&images, &resolved.id)?;
        // Another process may have unpacked the image while this process waited for the lock.
        if !files.exists() {
            note!("unpacking the image {image} (first use only)");
            resolved
                .unpack(new.path())
                .map_err(|reason| anyhow!(reason))?;
            fs::set_permissions(new.path(), Permissions::from_mode(0o755))?;
            new.commit(&files)?;
        }
    }
    Ok(files)
}

impl ContainerEntry {
    /// Unpacks the image if need be, and prepares the node's own files, which are kept in `dir`.
    pub(super) fn prepare(container: &Container, dir: &Path) -> anyhow::Result<Self> {
        let image = ensure_image_unpacked(&container.image)?;
        remove_work_dirs(dir);
        let (upper, work, root) = (dir.join(OWN_FILES), dir.join(WORK), dir.join(ROOT));
        for path in [&upper, &work, &root] {
            fs::create_dir_all(path)?;
            fs::set_permissions(path, Permissions::from_mode(0o755))?;
        }
        for name in ["proc", "sys", "dev", "etc", "tmp"] {
            let path = upper.join(name);
            if !image.join(name).is_dir() && !path.exists() {
                fs::create_dir(&path)?;
                let mode = if name == "tmp" { 0o1777 } else { 0o755 };
                fs::set_permissions(&path, Permissions::from_mode(mode))?;
            }
        }
        let mut mounts = Vec::new();
        for (name, text) in [
            ("hosts", container.hosts.as_str()),
            ("hostname", container.hostname.as_str()),
            ("resolv.conf", ""),
        ] {
            let file = dir.join(name);
            fs::write(&file, text)?;
            mounts.push(ContainerMount {
                source: file,
                path: Path::new("/etc").join(name),
                ..ContainerMount::default()
            });
        }
        mounts.extend(container.mounts.iter().cloned());
        let mounts = mounts.iter().map(|mount| {
            let prepared = prepare_mount(mount, &image, &upper);
            prepared.with_context(|| format!("cannot mount {}", mount.source.display()))
        });
        let user_option = if geteuid().is_root() {
            ""
        } else {
            ",userxattr"
        };
        let layer = |path: &Path| {
            path.display()
                .to_string()
                .replace('\\', r"\\")
                .replace(':', r"\:")
        };
        let layers = format!(
            "lowerdir={},upperdir={},workdir={}{user_option}",
            layer(&image),
            layer(&upper),
            layer(&work)
        );
        let cwd = Path::new("/").join(&container.cwd);
        Ok(Self {
            mounts: mounts.collect::<anyhow::Result<_>>()?,
            root: to_c_string(&root)?,
            layers: CString::new(layers)?,
            cwd: to_c_string(&cwd)?,
            hostname: container.hostname.clone(),
            // An unprivileged user namespace maps only one user, so the container cannot switch
            // users.
            user: match geteuid().is_root() {
                true => Some(resolve_user(&container.user, &image)?),
                false => None,
            },
        })
    }

    /// Makes a command run in the container.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must change its own namespaces before exec"
    )]
    pub(super) fn apply_to(self, command: &mut Command) {
        // SAFETY: only system calls on data built before the fork, and no allocation.
        unsafe {
            command.pre_exec(move || Ok(self.enter_container()?));
        }
    }

    /// Runs in the child between fork and exec: sets up the mounts, changes root, drops privileges.
    fn enter_container(&self) -> Result<(), Errno> {
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWIPC)?;
        // Keep the mounts below from propagating to the host.
        mount(
            NONE,
            c"/",
            NONE,
            MsFlags::MS_REC | MsFlags::MS_PRIVATE,
            NONE,
        )?;
        let layers = Some(self.layers.as_c_str());
        mount(
            Some(c"overlay"),
            self.root.as_c_str(),
            Some(c"overlay"),
            MsFlags::empty(),
            layers,
        )?;
        chdir(self.root.as_c_str())?;
        for (source, path, is_read_only) in &self.mounts {
            bind_mount(source, path, *is_read_only)?;
        }
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some(c"proc"), c"proc", Some(c"proc"), flags, NONE)?;
        // `/sys` is optional, and some kernels refuse to mount it for unprivileged users.
        let _ = mount(
            Some(c"sysfs"),
            c"sys",
            Some(c"sysfs"),
            flags | MsFlags::MS_RDONLY,
            NONE,
        );
        create_devices()?;
        // This stacks the old root on top of the new one, so detaching it leaves only the new root
        // (see pivot_root(2)).
        pivot_root(c".", c".")?;
        umount2(c".", MntFlags::MNT_DETACH)?;
        chdir(c"/")?;
        // Keep the container from changing the host's kernel settings. A container of an
        // unprivileged user cannot change them anyway.
        for path in [c"/proc/sys", c"/proc/sysrq-trigger"] {
            let _ = bind_mount(path, path, true);
        }
        sethostname(&self.hostname)?;
        // The image may lack its working directory. Container engines create it in that case.
        match chdir(self.cwd.as_c_str()) {
            Err(Errno::ENOENT) => {
                mkdir(self.cwd.as_c_str(), Mode::from_bits_truncate(0o755))?;
                chdir(self.cwd.as_c_str())?;
            }
            result => result?,
        }
        drop_capabilities();
        if let Some((user, group)) = self.user {
            setgroups(&[group])?;
            setgid(group)?;
            setuid(user)?;
            // The kernel clears the death signal when the user changes.
            nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL)?;
        }
        Ok(())
    }
}

fn to_c_string(path: &Path) -> anyhow::Result<CString> {
    Ok(CString::new(path.as_os_str().as_bytes())?)
}

fn bind_mount(source: &CStr, path: &CStr, is_read_only: bool) -> Result<(), Errno> {
    let bind = MsFlags::MS_BIND | MsFlags::MS_REC;
    mount(Some(source), path, NONE, bind, NONE)?;
    if is_read_only {
        let remount = MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_RDONLY;
        mount(NONE, path, NONE, remount, NONE)?;
    }
    Ok(())
}

/// Creates `/dev`, relative to the working directory.
fn create_devices() -> Result<(), Errno> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NOEXEC;
    let old_umask = umask(Mode::empty());
    mount(
        Some(c"tmpfs"),
        c"dev",
        Some(c"tmpfs"),
        flags,
        Some(c"mode=755"),
    )?;
    for device in DEVICES {
        drop(open(
            device,
            OFlag::O_CREAT | OFlag::O_CLOEXEC,
            Mode::from_bits_truncate(0o666),
        )?);
        // The absolute path still refers to the host's device, since the root has not changed yet.
        let mut host_path = [0; 16];
        let path = device.to_bytes_with_nul();
        host_path[0] = b'/';
        host_path[1..=path.len()].copy_from_slice(path);
        let host_path = CStr::from_bytes_until_nul(&host_path).map_err(|_| Errno::ENAMETOOLONG)?;
        bind_mount(host_path, device, false)?;
    }
    for directory in [c"dev/pts", c"dev/shm"] {
        mkdir(directory, Mode::from_bits_truncate(0o755))?;
    }
    let terminals = Some(c"newinstance,ptmxmode=0666,mode=0620");
    let _ = mount(
        Some(c"devpts"),
        c"dev/pts",
        Some(c"devpts"),
        flags,
        terminals,
    );
    mount(
        Some(c"tmpfs"),
        c"dev/shm",
        Some(c"tmpfs"),
        flags,
        Some(c"mode=1777"),
    )?;
    for (to, link) in [
        (c"/proc/self/fd", c"dev/fd"),
        (c"/proc/self/fd/0", c"dev/stdin"),
        (c"/proc/self/fd/1", c"dev/stdout"),
        (c"/proc/self/fd/2", c"dev/stderr"),
        (c"pts/ptmx", c"dev/ptmx"),
    ] {
        symlinkat(to, nix::fcntl::AT_FDCWD, link)?;
    }
    umask(old_umask);
    Ok(())
}

/// Limits root in the container to the capabilities that engines grant.
#[expect(
    unsafe_code,
    reason = "calls `prctl(PR_CAPBSET_DROP)`, which has no safe wrapper"
)]
fn drop_capabilities() {
    for capability in (0..=CAPABILITIES_MAX).filter(|number| !CAPABILITIES.contains(number)) {
        // SAFETY: only integer arguments. The call fails for capabilities that the kernel lacks.
        unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) };
    }
}

/// Creates a mount's source, if it is a volume, and its mount point in the upper directory. Returns
/// the source, the mount point relative to the root, and whether the mount is read-only.
fn prepare_mount(
    mount: &ContainerMount,
    image: &Path,
    upper: &Path,
) -> anyhow::Result<(CString, CString, bool)> {
    let path = resolve_in_image(image, &mount.path)?;
    if mount.is_volume {
        fs::create_dir_all(&mount.source)?;
        let is_empty = fs::read_dir(&mount.source)?.next().is_none();
        let initial = image.join(&path);
        // As in Docker, an empty volume starts with the image's files at that path.
        if is_empty && initial.is_dir() {
            copy_directory(&initial, &mount.source)?;
        }
    }
    let source = std::path::absolute(&mount.source)?;
    let mount_point = upper.join(&path);
    if source.is_dir() {
        fs::create_dir_all(&mount_point)?;
    } else {
        ensure!(source.exists(), "{} does not exist", source.display());
        fs::create_dir_all(mount_point.parent().unwrap_or(upper))?;
        if fs::symlink_metadata(&mount_point).is_err() {
            fs::write(&mount_point, "")?;
        }
    }
    Ok((to_c_string(&source)?, to_c_string(&path)?, mount.read_only))
}

/// Copies a directory, preserving owners and permissions.
fn copy_directory(from: &Path, to: &Path) -> anyhow::Result<()> {
    let result = std::process::Command::new("cp")
        .arg("--archive")
        .arg(from.join("."))
        .arg(to)
        .output()?;
    let reason = String::from_utf8_lossy(&result.stderr);
    ensure!(
        result.status.success(),
        "cannot copy {}: {}",
        from.display(),
        reason.trim()
    );
    Ok(())
}

/// Resolves the symbolic links of a path inside an image. The result is relative to its root.
fn resolve_in_image(image: &Path, path: &Path) -> io::Result<PathBuf> {
    const LINKS_MAX: usize = 40;
    let mut remaining: Vec<PathBuf> = vec![path.to_owned()];
    let (mut real, mut links) = (PathBuf::new(), 0);
    while let Some(next) = remaining.pop() {
        let mut parts = next.components();
        let Some(part) = parts.next() else { continue };
        remaining.push(parts.as_path().to_owned());
        match part {
            Component::Normal(name) => match fs::read_link(image.join(&real).join(name)) {
                Ok(_) if links == LINKS_MAX => {
                    return Err(io::Error::other("too many symbolic links"));
                }
                Ok(to) => {
                    links += 1;
                    remaining.push(to);
                }
                Err(_) => real.push(name),
            },
            Component::ParentDir => drop(real.pop()),
            Component::RootDir => real.clear(),
            Component::CurDir | Component::Prefix(_) => {}
        }
    }
    Ok(real)
}

/// Resolves a user such as `postgres` or `1000:1000` to ids, using the image's files.
fn resolve_user(user: &str, image: &Path) -> anyhow::Result<(Uid, Gid)> {
    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    // Finds the line of `passwd` or `group` that has this name or numeric id.
    let find_entry = |file: &str, name: &str| {
        let text = fs::read_to_string(image.join("etc").join(file)).unwrap_or_default();
        let mut lines = text
            .lines()
            .map(|find_entry| find_entry.split(':').map(str::to_owned));
        lines
            .find(|find_entry| {
                find_entry.clone().next().as_deref() == Some(name)
                    || find_entry.clone().nth(2).as_deref() == Some(name)
            })
            .map(Vec::from_iter)
    };
    let number =
        |find_entry: &Option<Vec<String>>, at: usize| find_entry.as_ref()?.get(at)?.parse().ok();
    let user = if user.is_empty() { "0" } else { user };
    let account = find_entry("passwd", user);
    let id = number(&account, 2).or_else(|| user.parse().ok());
    let id: u32 = id.with_context(|| format!("the image has no user `{user}`"))?;
    let group = match group {
        "" => number(&account, 3).unwrap_or(0),
        group => {
            let id = number(&find_entry("group", group), 2).or_else(|| group.parse().ok());
            id.with_context(|| format!("the image has no group `{group}`"))?
        }
    };
    Ok((Uid::from_raw(id), Gid::from_raw(group)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_users_are_those_of_the_image() {
        let image = tempfile::tempdir().unwrap();
        let root = image.path();
        fs::create_dir_all(root.join("etc")).unwrap();
        std::os::unix::fs::symlink("/run", root.join("var")).unwrap();
        std::os::unix::fs::symlink("../srv/x", root.join("etc/x")).unwrap();
        for (path, real) in [
            ("/var/kv", "run/kv"),
            ("/etc/x/../y", "srv/y"),
            ("/../etc/./hosts", "etc/hosts"),
        ] {
            assert_eq!(
                resolve_in_image(root, Path::new(path)).unwrap(),
                Path::new(real)
            );
        }
        fs::write(root.join("etc/passwd"), "root:x:0:0::/:\nkv:x:70:71::/:\n").unwrap();
        fs::write(root.join("etc/group"), "staff:x:50:\n").unwrap();
        let ids =
            |user| resolve_user(user, root).map(|(user, group)| (user.as_raw(), group.as_raw()));
        for (user, expected) in [
            ("", (0, 0)),
            ("kv", (70, 71)),
            ("70:staff", (70, 50)),
            ("1000", (1000, 0)),
        ] {
            assert_eq!(ids(user).unwrap(), expected, "{user}");
        }
        assert!(ids("nobody").unwrap_err().to_string().contains("nobody"));
    }
}
