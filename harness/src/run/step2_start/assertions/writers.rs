//! Counts how often each assertion file is opened for writing. A second writer may truncate what the
//! first one wrote between two polls, which leaves no trace in the file.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use nix::sys::inotify::{AddWatchFlags as Flags, InitFlags, Inotify, WatchDescriptor};

#[derive(Debug)]
pub(super) struct WriterCounts {
    inotify: Inotify,
    folders: BTreeMap<WatchDescriptor, PathBuf>,
    counts: BTreeMap<PathBuf, i64>,
    has_overflowed: bool,
}

impl WriterCounts {
    /// Creates the folders, and watches their files.
    pub(super) fn watch(folders: impl Iterator<Item = PathBuf>) -> io::Result<Self> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        // The kernel merges equal events, unless another one, such as a write, comes between them.
        let events = Flags::IN_CREATE | Flags::IN_OPEN | Flags::IN_MODIFY | Flags::IN_CLOSE;
        let folders = folders.map(|folder| {
            std::fs::create_dir_all(&folder)?;
            Ok((inotify.add_watch(&folder, events)?, folder))
        });
        Ok(Self {
            folders: folders.collect::<io::Result<_>>()?,
            inotify,
            counts: BTreeMap::new(),
            has_overflowed: false,
        })
    }

    pub(super) fn read_events(&mut self) {
        const QUEUE_LENGTH: usize = 16_384;
        let events = std::iter::from_fn(|| self.inotify.read_events().ok()).flatten();
        for event in events.take(2 * QUEUE_LENGTH) {
            self.has_overflowed |= event.mask == Flags::IN_Q_OVERFLOW;
            if let Some((folder, name)) = self.folders.get(&event.wd).zip(event.name) {
                let count = self.counts.entry(folder.join(name)).or_default();
                match event.mask {
                    // Tribunal opens the file to create it.
                    Flags::IN_CREATE => *count = -1,
                    Flags::IN_OPEN => *count += 1,
                    Flags::IN_CLOSE_NOWRITE => *count -= 1,
                    _ => {}
                }
            }
        }
    }

    /// `None` if events were lost.
    pub(super) fn count(&self, file: &Path) -> Option<i64> {
        self.counts
            .get(file)
            .copied()
            .filter(|_| !self.has_overflowed)
    }
}
