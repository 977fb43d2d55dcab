//! Gives a node a private view of the user's project, and a private `/tmp`.
//!
//! An overlay on the project is mounted once for each node, in a mount namespace that only the node and the
//! controller's handles refer to. Each process of the node starts in a copy of that namespace, and binds the
//! two directories from its data directory, and so from the disk layer if it has one.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use anyhow::{Context as _, anyhow};
use nix::libc::{self, c_long};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{getegid, geteuid};
use tokio::process::Command;
use tribunal_nemesis::context::view::{PRIVATE_TMP, PROJECT_CHANGES, ProjectView};
use tribunal_targets::target::short_command::CommandView;
use tribunal_targets::{NodeSpec, System};
use walkdir::os::unix::MetadataExt as _;
use walkdir::{DirEntry, WalkDir};

use super::overlay::{NONE, Overlay, enter_private_mounts};
use crate::program::lock;
use crate::program::seccomp::HeldSyscall;

const TMP: &str = "/tmp";
/// What a node writes here is no file on a disk.
const VIRTUAL_DIRECTORIES: [&str; 3] = ["/dev", "/proc", "/sys"];
/// How many files outside of the view are remembered.
const OUTSIDE_FILES_MAX: usize = 256;
/// These limit the search for directories of other users, so that a large project costs no time.
const SEARCH_DEPTH: usize = 3;
const SEARCHED_ENTRIES_MAX: usize = 1000;
/// The files with code that need not be executable.
const SCRIPT_EXTENSIONS: [&str; 8] = ["dll", "jar", "js", "mjs", "py", "rb", "sh", "ts"];

/// A system call that opens a file. Its flags follow the path.
pub(super) struct OpenCall {
    pub(super) number: c_long,
    directory: Option<usize>,
    pub(super) path: usize,
}

pub(super) const OPEN_CALLS: &[OpenCall] = &[
    OpenCall {
        number: libc::SYS_openat,
        directory: Some(0),
        path: 1,
    },
    #[cfg(target_arch = "x86_64")]
    OpenCall {
        number: libc::SYS_open,
        directory: None,
        path: 0,
    },
];

#[derive(Debug)]
pub(super) struct NodeView {
    pub(super) files: ProjectView,
    namespace: File,
    data: PathBuf,
    run_dir: PathBuf,
    created_at: SystemTime,
    /// The entries of the real `/tmp` that the node sees in its own.
    visible_in_tmp: Mutex<BTreeSet<PathBuf>>,
    /// The files outside of the view that the node has tried to open for writing.
    outside_files: Mutex<BTreeSet<PathBuf>>,
}

/// Shows `source` at `target`.
struct BindMount {
    source: PathBuf,
    target: PathBuf,
}

/// Creates the project's directories of another user or group among the changes. In a user namespace, the
/// overlay could not copy them there, and so no file could be created in them.
fn create_foreign_directories(project: &Path, changes: &Path) -> io::Result<()> {
    let own_ids = (geteuid().as_raw(), getegid().as_raw());
    let is_foreign = |entry: &DirEntry| {
        entry
            .metadata()
            .is_ok_and(|file| (file.uid(), file.gid()) != own_ids)
    };
    let levels =
        (1..=SEARCH_DEPTH).map(|depth| WalkDir::new(project).min_depth(depth).max_depth(depth));
    let entries = levels.flatten().take(SEARCHED_ENTRIES_MAX).flatten();
    for directory in entries.filter(|entry| entry.file_type().is_dir() && is_foreign(entry)) {
        if let Ok(path) = directory.path().strip_prefix(project) {
            fs::create_dir_all(changes.join(path))?;
        }
    }
    Ok(())
}

impl CommandView for NodeView {
    fn enter(self: Arc<Self>, command: &mut Command) -> io::Result<()> {
        self.join_namespace(command);
        self.apply_to(command)
    }
}

/// Whether a word of a command names code, and not data that the node must have for itself.
fn is_program(path: &Path) -> bool {
    let is_script = path
        .extension()
        .is_some_and(|extension| SCRIPT_EXTENSIONS.iter().any(|known| extension == *known));
    path.metadata()
        .is_ok_and(|file| file.is_file() && (is_script || file.mode() & 0o111 != 0))
}

impl NodeView {
    /// Creates the view of a node, if it has one, and adapts the path of its data directory to that.
    pub(super) fn for_node(
        system: &dyn System,
        spec: &mut NodeSpec,
        run_dir: &Path,
    ) -> io::Result<Option<Arc<Self>>> {
        let Some(project) = system.project_directory(&spec.id) else {
            return Ok(None);
        };
        let view = Self::create(&project, &spec.data, run_dir);
        let view = Arc::new(view.map_err(|error| io::Error::other(format!("{error:#}")))?);
        // Links on the way to the directory may lead through the hidden part of `/tmp`.
        spec.data.clone_from(&view.data);
        system.attach_view(&spec.id, Arc::clone(&view) as Arc<dyn CommandView>);
        Ok(Some(view))
    }

    /// Mounts the overlay. `data` is the node's data directory, below `run_dir`.
    fn create(project: &Path, data: &Path, run_dir: &Path) -> anyhow::Result<Self> {
        let changes = data.join(PROJECT_CHANGES);
        fs::create_dir_all(&changes)?;
        create_foreign_directories(project, &changes)?;
        let data = data.canonicalize()?;
        let overlay = Overlay {
            lower: project.to_owned(),
            dir: data.parent().unwrap_or(&data).to_owned(),
        };
        let mount_overlay = || {
            enter_private_mounts()
                .context("cannot create a mount namespace; see `tribunal doctor`")?;
            overlay.mount_over(&changes).context(
                "`working_dir` needs Linux 5.11, a project without mount points in it, and a directory for \
                 the run (--out) that is neither on an overlay nor on NFS",
            )?;
            anyhow::Ok((File::open("/proc/thread-self/ns/mnt")?, File::open(&data)?))
        };
        let mounted = std::thread::scope(|scope| scope.spawn(mount_overlay).join());
        let (namespace, merged) =
            mounted.map_err(|_| anyhow!("the thread that mounts overlays panicked"))??;
        Ok(Self {
            files: ProjectView::new(project.to_owned(), data.clone(), merged),
            namespace,
            data,
            run_dir: run_dir.canonicalize()?,
            created_at: changes.metadata()?.modified()?,
            visible_in_tmp: Mutex::default(),
            outside_files: Mutex::default(),
        })
    }

    /// Makes a command start in a copy of the overlay's namespace. The disk layer must follow this step.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must change its own namespaces"
    )]
    pub(super) fn join_namespace(self: &Arc<Self>, command: &mut Command) {
        let view = Arc::clone(self);
        let join = move || {
            setns(&view.namespace, CloneFlags::CLONE_NEWNS)?;
            Ok(unshare(CloneFlags::CLONE_NEWNS)?)
        };
        // SAFETY: only system calls on data built before the fork.
        unsafe { command.pre_exec(join) };
    }

    /// Makes a command see the view in place of the project, and work there.
    #[expect(
        unsafe_code,
        reason = "`pre_exec` is needed: the child must change its own mounts"
    )]
    pub(super) fn apply_to(&self, command: &mut Command) -> io::Result<()> {
        let project = self.files.project().to_owned();
        let mounts = self.plan_mounts(command.as_std())?;
        // A disk fault could damage these caches, which Python does not expect.
        command
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("PWD", &project);
        let enter = move || {
            // Each mount may hide the sources of later ones.
            let open = |bind: &BindMount| {
                File::options()
                    .read(true)
                    .custom_flags(libc::O_PATH)
                    .open(&bind.source)
            };
            let sources = mounts.iter().map(open).collect::<io::Result<Vec<File>>>()?;
            for (bind, source) in mounts.iter().zip(sources) {
                let source = format!("/proc/self/fd/{}", source.as_raw_fd());
                mount(
                    Some(&*source),
                    &bind.target,
                    NONE,
                    MsFlags::MS_BIND | MsFlags::MS_REC,
                    NONE,
                )?;
            }
            std::env::set_current_dir(&project)
        };
        // SAFETY: the child makes system calls and allocates, which the allocators of glibc and musl
        // permit after a fork. It takes no other lock that another thread could have held.
        unsafe { command.pre_exec(enter) };
        Ok(())
    }

    /// The mounts of one process, in their order. Creates their mount points in the private `/tmp`.
    fn plan_mounts(&self, command: &std::process::Command) -> io::Result<Vec<BindMount>> {
        let (project, private_tmp) = (self.files.project(), self.data.join(PRIVATE_TMP));
        fs::create_dir_all(&private_tmp)?;
        fs::set_permissions(&private_tmp, Permissions::from_mode(0o1777))?;
        let bind = |source: &Path, target: &Path| BindMount {
            source: source.to_owned(),
            target: target.to_owned(),
        };
        let mut mounts = vec![bind(&private_tmp, Path::new(TMP))];
        let installations = self.find_installations_in_tmp(command);
        mounts.extend(
            installations
                .iter()
                .map(|directory| bind(directory, directory)),
        );
        lock(&self.visible_in_tmp).extend(installations);
        mounts.push(bind(&self.data.join(PROJECT_CHANGES), project));
        mounts.push(bind(&self.run_dir, &self.run_dir));
        for bind in &mounts {
            match bind.target.strip_prefix(TMP) {
                Ok(rest) if bind.source.is_dir() => fs::create_dir_all(private_tmp.join(rest))?,
                Ok(rest) => drop(File::create(private_tmp.join(rest))?),
                Err(_) => {}
            }
        }
        Ok(mounts)
    }

    /// The entries of `/tmp` that hold the command's programs, a part of its `PATH`, or the project.
    fn find_installations_in_tmp(&self, command: &std::process::Command) -> BTreeSet<PathBuf> {
        let own_path = command.get_envs().find(|variable| variable.0 == "PATH");
        let own_path = own_path.and_then(|variable| Some(variable.1?.to_owned()));
        let search_path = own_path
            .or_else(|| std::env::var_os("PATH"))
            .unwrap_or_default();
        // An argument may be the whole command of a shell.
        let arguments = command.get_args().chain([command.get_program()]);
        let arguments = Vec::from_iter(arguments.filter_map(OsStr::to_str));
        let words = arguments
            .iter()
            .flat_map(|text| shlex::split(text).unwrap_or_default());
        let programs = words
            .map(PathBuf::from)
            .chain(arguments.iter().map(PathBuf::from));
        let paths = (programs.filter(|path| is_program(path)))
            .chain(std::env::split_paths(&search_path))
            .chain([self.files.project().to_owned()]);
        let tops = paths.filter_map(|path| {
            Some(Path::new(TMP).join(path.strip_prefix(TMP).ok()?.iter().next()?))
        });
        tops.filter(|top| top.exists()).collect()
    }

    /// Notes the file that a call opens for writing, if it may be outside of the view.
    pub(super) fn note_write(&self, call: &HeldSyscall) {
        let open = OPEN_CALLS.iter().find(|open| open.number == call.number());
        let Some(path) = open.and_then(|open| call.path_argument(open.path, open.directory)) else {
            return;
        };
        if VIRTUAL_DIRECTORIES
            .iter()
            .any(|directory| path.starts_with(directory))
        {
            return;
        }
        // A link or `..` may lead out of the project. What exists only in the view is not found here.
        let existing = path.ancestors().find_map(|ancestor| {
            let rest = path.strip_prefix(ancestor).ok()?;
            Some(PathBuf::from_iter(
                ancestor.canonicalize().ok()?.iter().chain(rest),
            ))
        });
        let path = existing.unwrap_or(path);
        let mut outside_files = lock(&self.outside_files);
        if !self.is_private(&path) && outside_files.len() < OUTSIDE_FILES_MAX {
            outside_files.insert(path);
        }
    }

    fn is_private(&self, path: &Path) -> bool {
        let is_shared = lock(&self.visible_in_tmp)
            .iter()
            .any(|directory| path.starts_with(directory));
        path.starts_with(self.files.project())
            || path.starts_with(&self.run_dir)
            || (path.starts_with(TMP) && !is_shared)
    }

    /// The files outside of the view that the node has written. No fault reaches them.
    pub(super) fn list_outside_files(&self) -> Vec<PathBuf> {
        let has_changed =
            |file: &fs::Metadata| file.modified().is_ok_and(|time| time >= self.created_at);
        let was_written = |path: &&PathBuf| match path.metadata() {
            Ok(file) => file.is_file() && has_changed(&file),
            // The node may have renamed or removed the file.
            Err(_) => path
                .parent()
                .and_then(|parent| parent.metadata().ok())
                .is_some_and(|parent| has_changed(&parent)),
        };
        lock(&self.outside_files)
            .iter()
            .filter(was_written)
            .cloned()
            .collect()
    }
}
