//! Starts a node in a container: with the files of an image, and its own PID namespace, host name
//! and network.
//!
//! Tribunal creates the namespaces itself, and uses a container engine only to get images. So the
//! process is a child of the controller like any other node: all faults work, and the kernel cleans
//! up when it exits. Between fork and exec, the child mounts an overlay of the node's own files on
//! the image, adds the other mounts, and makes that its root.
//!
//! | module | what it does |
//! |---|---|
//! | `storage` | decides where volumes and bind mounts are stored |
//! | `root` | assembles the container's file systems |
//! | `process` | sets the user, limits and variables of its processes |
//! | `streams` | connects its standard streams |
//! | `files` | copies, and paths below a root |

mod files;
mod process;
mod root;
mod storage;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Permissions};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use nix::errno::Errno;
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, umask};
use nix::unistd::{getegid, geteuid, sethostname};
use tokio::process::Command;
use tribunal_results::NodeId;
use tribunal_targets::custom::command::image::Image;
use tribunal_targets::files::copy_attributes;
use tribunal_targets::node::service::Service;
use tribunal_targets::target::short_command;
use tribunal_targets::{Container, ContainerMount, Launch};

use self::files::{canonical, join_below, resolve_below};
use self::process::{ProcessSetup, read_from_image};
use self::root::{MountContent, PlannedMount, RootPlan};
pub(super) use self::storage::RunStorage;
pub(super) use self::streams::connect_streams;
use crate::cluster::overlay::Overlay;
use crate::program::cache::{self, CacheAddition};

/// Distinguishes cached images from those of earlier releases, which lack the files in every
/// directory named `dev`.
const CACHE_SUFFIX: &str = "-2";
/// The statically linked init programs that come with container engines.
const INIT_PROGRAMS: [&str; 6] = [
    "/usr/libexec/docker/docker-init",
    "/usr/bin/docker-init",
    "/usr/local/bin/docker-init",
    "/usr/bin/tini-static",
    "/usr/libexec/podman/catatonit",
    "/usr/bin/catatonit",
];
const INIT_IN_CONTAINER: &str = "/sbin/docker-init";

/// Everything that the child needs to enter the container.
pub(super) struct ContainerEntry {
    root: RootPlan,
    process: Arc<ProcessSetup>,
    sysctls: BTreeMap<String, String>,
    domainname: Option<String>,
    /// The mount namespace that has the run's overlays.
    namespace: Option<Arc<File>>,
    /// Receives the reason if the child fails, since a failed spawn reports only an error number.
    failure: File,
    /// How the container differs from what Docker would make.
    pub(super) differences: Vec<String>,
    /// The writable mounts that disk faults do not reach, with the reason.
    pub(super) beyond_faults: Vec<String>,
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
    let name = format!("{}{CACHE_SUFFIX}", resolved.id);
    let files = images.join(&name);
    if !files.exists() {
        let new = CacheAddition::create(&images, &name)?;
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

/// Makes the engine's init program start the command. Returns false if this machine has none.
pub(super) fn add_init(launch: &mut Launch) -> bool {
    let program = INIT_PROGRAMS.iter().find(|path| Path::new(path).is_file());
    let (Some(program), Some(container)) = (program, &mut launch.container) else {
        return false;
    };
    container.mounts.push(ContainerMount {
        source: program.into(),
        path: INIT_IN_CONTAINER.into(),
        read_only: true,
        is_volume: false,
    });
    let command = launch.program.replace(INIT_IN_CONTAINER.into());
    let command = command.unwrap_or_default().display().to_string();
    launch.args.splice(..0, ["--".to_owned(), command]);
    true
}

impl ContainerEntry {
    /// Unpacks the image if need be, and prepares the node's own files, which are kept in `dir`.
    pub(super) fn prepare(
        (node, dir): (&NodeId, &Path),
        container: &Container,
        service: &Service,
        storage: &RunStorage,
    ) -> anyhow::Result<Self> {
        let (settings, dir) = (&service.process, canonical(dir)?);
        let image = ensure_image_unpacked(&container.image)?;
        let prepared = storage.prepare_mounts(node, container, &image)?;
        let mut mounts = prepared.mounts;
        // The host's devices are unusable in a container, so it keeps its own.
        mounts.retain(|mount| mount.target != Path::new("/dev"));
        for (name, text) in [
            ("hosts", container.hosts.as_str()),
            ("hostname", &format!("{}\n", container.hostname)),
            ("resolv.conf", &service.network.resolv_conf()),
        ] {
            fs::write(dir.join(name), text)?;
            fs::set_permissions(dir.join(name), Permissions::from_mode(0o644))?;
            let target = Path::new("/etc").join(name);
            if !mounts.iter().any(|mount| mount.target == target) {
                mounts.push(PlannedMount {
                    content: MountContent::Private(dir.clone(), name.into()),
                    target,
                    is_read_only: settings.is_read_only,
                });
            }
        }
        // The order is that of the real paths: `/var/run/x` may be inside a mount at `/run`.
        mounts.sort_by_cached_key(|mount| resolve_below(&image, &mount.target).ok());
        let accounts = ["/etc/passwd", "/etc/group"].map(|path| {
            let mount = mounts.iter().find(|mount| mount.target == Path::new(path));
            match mount.map(|mount| &mount.content) {
                Some(MountContent::Host(file, _)) => fs::read_to_string(file).unwrap_or_default(),
                _ => read_from_image(&image, Path::new(path)),
            }
        });
        let process = ProcessSetup::new(container, settings, &accounts)?;
        let withheld = prepared.withheld.iter().map(|path| {
            format!("{path} is replaced by an empty file, because it could change this machine")
        });
        let capped = process
            .list_capped_limits()
            .into_iter()
            .map(|name| format!("the ulimit `{name}` may be capped at this machine's hard limit"));
        let root = RootPlan {
            overlay: Overlay { lower: image, dir },
            mounts,
            cwd: process.cwd.clone(),
            shm_size: settings.shm_size,
            is_read_only: settings.is_read_only,
        };
        prepare_own_files(&root)?;
        Ok(Self {
            root,
            sysctls: settings.sysctls.clone(),
            domainname: service.network.domainname().map(str::to_owned),
            namespace: prepared.namespace,
            failure: memfd_create(c"container", MFdFlags::MFD_CLOEXEC)?.into(),
            differences: withheld.chain(capped).collect(),
            beyond_faults: prepared.beyond_faults,
            process: Arc::new(process),
        })
    }

    /// Makes a command start from the mount namespace that has the run's overlays. This must precede
    /// everything else that mounts in the child.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must change its own namespaces before exec"
    )]
    pub(super) fn join_run_mounts(&self, command: &mut Command) {
        if let Some(namespace) = self.namespace.clone() {
            // SAFETY: only one system call, and no allocation.
            unsafe { command.pre_exec(move || Ok(setns(&*namespace, CloneFlags::CLONE_NEWNS)?)) };
        }
    }

    /// Makes a command run in the container.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must change its own namespaces before exec"
    )]
    pub(super) fn apply_to(self: &Arc<Self>, command: &mut Command) {
        self.process.add_default_env(command);
        let entry = Arc::clone(self);
        let enter = move || {
            entry.enter_container().map_err(|error| {
                let _ = write!(&entry.failure, "{error:#}");
                io::ErrorKind::Other.into()
            })
        };
        // SAFETY: the child makes system calls and allocates, which the allocators of glibc and musl
        // permit after a fork. It takes no other lock that another thread could have held.
        unsafe { command.pre_exec(enter) };
    }

    /// Why the child could not enter the container, if that is why it did not start.
    pub(super) fn failure(&self) -> Option<String> {
        let (mut file, mut reason) = (&self.failure, String::new());
        file.rewind().ok()?;
        file.read_to_string(&mut reason).ok()?;
        Some(reason).filter(|reason| !reason.is_empty())
    }

    /// Makes later commands in the container of process `pid` run like that process, as those of
    /// `docker exec` do.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must change its own credentials before exec"
    )]
    pub(super) fn register(&self, pid: u32) {
        let process = Arc::clone(&self.process);
        short_command::register_container(pid, move |command| {
            process.add_default_env(command);
            let process = Arc::clone(&process);
            // SAFETY: only system calls on data built before the fork.
            unsafe { command.pre_exec(move || Ok(process.apply()?)) };
        });
    }

    /// Runs in the child between fork and exec: sets up the mounts, changes root, drops privileges.
    fn enter_container(&self) -> anyhow::Result<()> {
        unshare(CloneFlags::CLONE_NEWUTS | CloneFlags::CLONE_NEWIPC)?;
        umask(Mode::from_bits_truncate(0o022));
        self.root.enter()?;
        sethostname(&self.process.hostname).context("cannot set the host name")?;
        if let Some(name) = &self.domainname {
            set_domainname(name).context("cannot set the domain name")?;
        }
        self.write_sysctls()?;
        // Keep the container from changing the host's kernel settings. A container of an
        // unprivileged user cannot change them anyway.
        for path in ["/proc/sys", "/proc/sysrq-trigger", "/proc/irq", "/proc/bus"].map(Path::new) {
            let _ = root::bind(path, path).and_then(|()| root::remount(path, MsFlags::MS_RDONLY));
        }
        let result = self.process.apply();
        result.context("cannot set the user, limits or working directory")?;
        // The kernel clears the death signal when the user changes.
        Ok(nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?)
    }

    fn write_sysctls(&self) -> anyhow::Result<()> {
        let write = |name: &str, value: &str| {
            fs::write(format!("/proc/sys/{}", name.replace('.', "/")), value)
        };
        // Docker lets every user bind low ports and send pings, if the kernel supports that.
        let _ = write("net.ipv4.ip_unprivileged_port_start", "0");
        let ping_groups = match geteuid().is_root() {
            true => format!("0 {}", i32::MAX),
            false => format!("{0} {0}", getegid()),
        };
        let _ = write("net.ipv4.ping_group_range", &ping_groups);
        for (name, value) in &self.sysctls {
            write(name, value).with_context(|| format!("cannot set the sysctl {name}"))?;
        }
        Ok(())
    }
}

#[expect(unsafe_code, reason = "`setdomainname` has no safe wrapper in nix")]
fn set_domainname(name: &str) -> Result<(), Errno> {
    // SAFETY: the kernel only reads `name.len()` bytes of `name`.
    Errno::result(unsafe { nix::libc::setdomainname(name.as_ptr().cast(), name.len()) }).map(drop)
}

/// Creates the directories of the node's overlay.
fn prepare_own_files(root: &RootPlan) -> anyhow::Result<()> {
    let (image, changes) = (&root.overlay.lower, root.overlay.changes());
    let is_first_start = !changes.exists();
    root.overlay.create_directories()?;
    if !is_first_start {
        return Ok(());
    }
    if image.join("tmp").symlink_metadata().is_err() {
        fs::create_dir(changes.join("tmp"))?;
        fs::set_permissions(changes.join("tmp"), Permissions::from_mode(0o1777))?;
    }
    if geteuid().is_root() {
        return Ok(());
    }
    // In a user namespace, the kernel cannot copy up a directory of another user. So the directories
    // that will hold mount points are copied here.
    let mut parents = BTreeSet::new();
    for target in root.mounts.iter().map(|it| &it.target).chain([&root.cwd]) {
        let point = resolve_below(image, target)?;
        parents.extend(point.ancestors().skip(1).map(Path::to_owned));
    }
    for parent in parents {
        let copy = changes.join(&parent);
        let original = join_below(image, &parent)?.metadata();
        if let Some(original) = original.ok().filter(|it| it.is_dir() && !copy.exists()) {
            fs::create_dir(&copy)?;
            copy_attributes(&original, &copy)?;
        }
    }
    Ok(())
}
