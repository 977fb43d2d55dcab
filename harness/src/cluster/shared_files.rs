//! Removes the POSIX shared memory that a run's processes leave in `/dev/shm`.
//!
//! The kernel does not record who created a file. But inotify reports when a file is created by opening it, and
//! when that open file loses its last descriptor and mapping. Until then, its creator still holds it. So if only
//! processes of the run hold a file that was never closed, one of them has created it. Every other file stays.
//!
//! A private `/dev/shm` would need a namespace, and would hide the files that nodes share with other programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::io::{self, PipeWriter};
use std::os::fd::AsFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::inotify::{AddWatchFlags as Mask, InitFlags, Inotify};
use nix::unistd::geteuid;

use super::procfs::{self, ProcessSnapshot};

const DIRECTORY: &str = "/dev/shm";
/// How often `/proc` is searched for the users of one file. Other programs may open theirs all the time.
const SCANS_MAX: u8 = 8;

/// What the events of a file say about its creator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Creator {
    /// The name is new, but may be a link to an older file.
    Unconfirmed,
    /// It was opened at once. A new file is empty, so its creator must also write it or set its size.
    OpenedFile,
    HoldsFile,
    Unknown,
    /// A process of the run, which created the file with this inode.
    Run(u64),
}

/// A file that appeared during the run.
#[derive(Debug)]
struct NewFile {
    creator: Creator,
    is_used_by_run: bool,
    /// Whether it was opened or written since the last scan.
    is_due: bool,
    scans: u8,
}

#[derive(Debug)]
pub(super) struct SharedFiles {
    events: Inotify,
    files: BTreeMap<PathBuf, NewFile>,
    /// The file of the latest event.
    latest: PathBuf,
}

/// The thread that attributes new files to a run.
#[derive(Debug)]
pub(super) struct SharedFileTracker {
    stop: PipeWriter,
    thread: JoinHandle<SharedFiles>,
}

impl SharedFiles {
    /// Must be called before the first process of the run starts.
    pub(super) fn watch() -> io::Result<Self> {
        let events = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        let names = Mask::IN_CREATE | Mask::IN_DELETE | Mask::IN_MOVE;
        events.add_watch(
            DIRECTORY,
            names | Mask::IN_OPEN | Mask::IN_MODIFY | Mask::IN_CLOSE,
        )?;
        Ok(Self {
            events,
            files: BTreeMap::new(),
            latest: PathBuf::new(),
        })
    }

    /// `marker` is in the environment of the run's processes, or of their ancestors.
    pub(super) fn track(mut self, marker: String) -> io::Result<SharedFileTracker> {
        let (stopped, stop) = io::pipe()?;
        let thread = std::thread::Builder::new().spawn(move || {
            loop {
                let is_due = self.files.values().any(|file| file.is_due);
                let mut sources = [stopped.as_fd(), self.events.as_fd()]
                    .map(|it| PollFd::new(it, PollFlags::POLLIN));
                let _may_be_interrupted = poll(
                    &mut sources,
                    if is_due {
                        PollTimeout::ZERO
                    } else {
                        PollTimeout::NONE
                    },
                );
                let is_stopped = sources[0].any() == Some(true);
                self.read_events();
                if is_stopped {
                    return self;
                }
                self.attribute_files(&marker);
            }
        })?;
        Ok(SharedFileTracker { stop, thread })
    }

    fn read_events(&mut self) {
        while let Ok(events) = self.events.read_events() {
            for event in events {
                if event.mask.contains(Mask::IN_Q_OVERFLOW) {
                    self.files
                        .values_mut()
                        .for_each(|it| it.creator = Creator::Unknown);
                } else if let Some(name) =
                    event.name.filter(|_| !event.mask.contains(Mask::IN_ISDIR))
                {
                    self.apply_event(Path::new(DIRECTORY).join(name), event.mask);
                }
            }
        }
    }

    fn apply_event(&mut self, path: PathBuf, event: Mask) {
        let is_consecutive = std::mem::replace(&mut self.latest, path.clone()) == path;
        if event.intersects(Mask::IN_DELETE | Mask::IN_MOVED_FROM) {
            self.files.remove(&path);
        } else if event.intersects(Mask::IN_CREATE | Mask::IN_MOVED_TO) {
            let creator = if event == Mask::IN_CREATE {
                Creator::Unconfirmed
            } else {
                Creator::Unknown
            };
            self.files.insert(
                path,
                NewFile {
                    creator,
                    is_used_by_run: false,
                    is_due: true,
                    scans: 0,
                },
            );
        } else if let Some(file) = self.files.get_mut(&path) {
            let is_close = event.intersects(Mask::IN_CLOSE);
            file.creator = match file.creator {
                Creator::Run(_) => return,
                // After `link`, the removal of the older name comes between the two events.
                Creator::Unconfirmed if event == Mask::IN_OPEN && is_consecutive => {
                    Creator::OpenedFile
                }
                Creator::OpenedFile if event == Mask::IN_MODIFY => Creator::HoldsFile,
                Creator::HoldsFile if !is_close => Creator::HoldsFile,
                _ => Creator::Unknown,
            };
            file.is_due |= !is_close && file.scans < SCANS_MAX;
        }
    }

    fn attribute_files(&mut self, marker: &str) {
        let due = self
            .files
            .iter_mut()
            .filter(|(_, file)| file.is_due)
            .map(|(path, file)| {
                (file.is_due, file.scans) = (false, file.scans + 1);
                path.clone()
            });
        let due = Vec::from_iter(due);
        if due.is_empty() {
            return;
        }
        let ours = ProcessSnapshot::capture().with_descendants(procfs::processes_with_env(marker));
        let held = list_held_files(ours.iter().copied());
        let held_by_others = std::cell::LazyCell::new(|| {
            // A process of the run may have forked since the snapshot.
            let is_ours = |pid: u32| {
                ours.contains(&pid) || procfs::parent(pid).is_some_and(|it| ours.contains(&it))
            };
            list_held_files(procfs::numeric_entries("/proc").filter(|pid| !is_ours(*pid)))
        });
        for path in due {
            let Some(inode) = path
                .symlink_metadata()
                .ok()
                .filter(|it| held.contains(&it.ino()))
            else {
                continue;
            };
            // Only root sees the files that the processes of other users hold.
            let is_exclusive = is_new_file(&inode)
                && (geteuid().is_root() || inode.uid() == geteuid().as_raw())
                && !held_by_others.contains(&inode.ino());
            // The creator may have closed the file during the scan.
            self.read_events();
            if let Some(file) = self.files.get_mut(&path) {
                file.is_used_by_run = true;
                if file.creator == Creator::HoldsFile {
                    file.creator = if is_exclusive {
                        Creator::Run(inode.ino())
                    } else {
                        Creator::Unknown
                    };
                }
            }
        }
    }
}

impl SharedFileTracker {
    /// Removes the run's files, once its processes are gone. Returns the other new files that they have used.
    pub(super) fn clean_up(self) -> Vec<PathBuf> {
        drop(self.stop);
        let files = self.thread.join().map(|it| it.files).unwrap_or_default();
        let held = std::cell::LazyCell::new(|| list_held_files(procfs::numeric_entries("/proc")));
        let mut left = Vec::new();
        for (path, file) in files.into_iter().filter(|(_, it)| it.is_used_by_run) {
            let Ok(inode) = path.symlink_metadata().map(|it| it.ino()) else {
                continue;
            };
            let is_removable = file.creator == Creator::Run(inode) && !held.contains(&inode);
            if !is_removable || std::fs::remove_file(&path).is_err() {
                left.push(path);
            }
        }
        left
    }
}

/// A special file, or a link to a file in a subdirectory, can have the same events as a new file.
fn is_new_file(file: &Metadata) -> bool {
    /// Enough for a scan on a busy machine. Older kernels do not record when a file was created.
    const AGE_MAX: Duration = Duration::from_secs(5);
    let age = file.created().ok().and_then(|it| it.elapsed().ok());
    file.is_file() && file.nlink() == 1 && age.is_none_or(|it| it <= AGE_MAX)
}

/// The inodes of the files in the directory that these processes have opened or mapped.
fn list_held_files(processes: impl Iterator<Item = u32>) -> BTreeSet<u64> {
    let device = Path::new(DIRECTORY).metadata().map_or(0, |it| it.dev());
    // A container has another file system at the same path.
    let device_field = format!(
        "{:02x}:{:02x}",
        nix::sys::stat::major(device),
        nix::sys::stat::minor(device)
    );
    let mut inodes = BTreeSet::new();
    for pid in processes {
        // Descriptors come first, since a program maps a file before it closes it.
        let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd"))
            .into_iter()
            .flatten()
            .flatten();
        // The metadata of any other file may be on a stalled disk.
        let is_shared = |link: &PathBuf| {
            link.read_link()
                .is_ok_and(|it| it.parent() == Some(Path::new(DIRECTORY)))
        };
        let files = descriptors
            .map(|it| it.path())
            .filter(is_shared)
            .filter_map(|it| it.metadata().ok());
        inodes.extend(files.filter(|it| it.dev() == device).map(|it| it.ino()));
        let maps = std::fs::read(format!("/proc/{pid}/maps")).unwrap_or_default();
        inodes.extend(String::from_utf8_lossy(&maps).lines().filter_map(|line| {
            let mut fields = line.split(' ');
            fields.nth(3).filter(|it| *it == device_field)?;
            fields.next()?.parse::<u64>().ok()
        }));
    }
    inodes
}
