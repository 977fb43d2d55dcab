//! Overlays, which keep the changes to a directory somewhere else.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::geteuid;
use tribunal_targets::files::copy_attributes;

/// The upper directory, which holds the changes.
const CHANGES: &str = "files";
/// The overlay's work directory, and its mount point.
const WORK: &str = ".work";
const MERGED: &str = ".root";
pub(super) const NONE: Option<&str> = None;

/// An overlay on `lower`, whose own directories are in `dir`.
#[derive(Clone, Debug)]
pub(super) struct Overlay {
    pub(super) lower: PathBuf,
    pub(super) dir: PathBuf,
}

impl Overlay {
    pub(super) fn changes(&self) -> PathBuf {
        self.dir.join(CHANGES)
    }

    pub(super) fn merged(&self) -> PathBuf {
        self.dir.join(MERGED)
    }

    pub(super) fn create_directories(&self) -> std::io::Result<()> {
        remove_work_dirs(&self.dir);
        for path in [self.changes(), self.dir.join(WORK), self.merged()] {
            if !path.exists() {
                fs::create_dir_all(&path)?;
                fs::set_permissions(&path, Permissions::from_mode(0o755))?;
            }
        }
        Ok(())
    }

    /// Mounts the overlay in the current mount namespace.
    pub(super) fn mount(&self) -> anyhow::Result<()> {
        self.mount_layers(&self.changes(), &self.merged())
    }

    /// Mounts the overlay with its changes in `directory`, which it covers.
    pub(super) fn mount_over(&self, directory: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(self.dir.join(WORK))?;
        self.mount_layers(directory, directory)
    }

    fn mount_layers(&self, changes: &Path, merged: &Path) -> anyhow::Result<()> {
        let escape = |path: &Path| {
            let path = path.display().to_string().replace('\\', r"\\");
            path.replace(':', r"\:").replace(',', r"\,")
        };
        let options = format!(
            "lowerdir={},upperdir={},workdir={}{}",
            escape(&self.lower),
            escape(changes),
            escape(&self.dir.join(WORK)),
            if geteuid().is_root() {
                ""
            } else {
                ",userxattr"
            }
        );
        let (kind, flags) = (Some("overlay"), MsFlags::MS_NODEV);
        mount(kind, merged, kind, flags, Some(options.as_str()))
            .with_context(|| format!("cannot mount an overlay on {}", self.lower.display()))
    }
}

/// Removes the directories that only a mounted overlay needs.
pub(super) fn remove_work_dirs(dir: &Path) {
    let inner = dir.join(WORK).join("work");
    // The kernel creates this directory without any permissions, which would prevent its removal.
    // The error is ignored because the directory may not exist.
    let _ = fs::set_permissions(&inner, Permissions::from_mode(0o700));
    for name in [WORK, MERGED] {
        let _ = fs::remove_dir_all(dir.join(name));
    }
}

/// Moves this thread to a new mount namespace, whose mounts do not propagate to the host.
pub(super) fn enter_private_mounts() -> nix::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS)?;
    mount(NONE, "/", NONE, MsFlags::MS_REC | MsFlags::MS_PRIVATE, NONE)
}

/// Mounts overlays in a new mount namespace, and returns that namespace. Containers that start from
/// it share each overlay, and so see each other's writes. The host never sees these mounts, and
/// they vanish with the last process that refers to them.
pub(super) fn mount_in_new_namespace(overlays: &[Overlay], run: &Path) -> anyhow::Result<File> {
    let mount_all = || {
        enter_private_mounts()?;
        for overlay in overlays {
            overlay.create_directories()?;
            copy_attributes(&overlay.lower.metadata()?, &overlay.changes())?;
            overlay.mount()?;
            // The run's directory holds the overlay's own layers, which the kernel refuses to show
            // through it. Hide it, so that a program can walk the tree.
            if let Ok(inside) = run.strip_prefix(&overlay.lower) {
                let (hidden, kind) = (overlay.merged().join(inside), Some("tmpfs"));
                mount(kind, &hidden, kind, MsFlags::MS_NODEV, NONE)?;
            }
        }
        Ok(File::open("/proc/thread-self/ns/mnt")?)
    };
    let result = std::thread::scope(|scope| scope.spawn(mount_all).join());
    result.map_err(|_| anyhow!("the thread that mounts overlays panicked"))?
}
