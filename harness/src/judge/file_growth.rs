//! Waits until a file grows, with inotify(7).

use std::io;
use std::os::fd::{AsFd as _, AsRawFd, RawFd};
use std::path::Path;

use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use tokio::io::unix::AsyncFd;

/// A wrapper that implements `AsRawFd`, which tokio needs.
struct InotifyWatches(Inotify);

impl AsRawFd for InotifyWatches {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

/// Reports that a file has grown, or that its directory has a new file.
pub struct FileGrowthWatcher(AsyncFd<InotifyWatches>);

impl FileGrowthWatcher {
    /// Starts watching. Must be called in a tokio runtime.
    pub fn of(path: &Path) -> io::Result<Self> {
        let inotify = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC)?;
        inotify.add_watch(path, AddWatchFlags::IN_MODIFY)?;
        let folder = match path.parent() {
            Some(folder) if !folder.as_os_str().is_empty() => folder,
            _ => Path::new("."),
        };
        inotify.add_watch(
            folder,
            AddWatchFlags::IN_CREATE | AddWatchFlags::IN_MOVED_TO,
        )?;
        #[expect(
            unsafe_code,
            reason = "`AsyncFd::register` is unsafe: the descriptor must stay open"
        )]
        // SAFETY: `InotifyWatches` owns the descriptor and never replaces it, and `AsyncFd`
        // deregisters it before dropping its owner.
        let watched = unsafe { AsyncFd::register(InotifyWatches(inotify)) };
        Ok(Self(watched?))
    }

    /// Returns when something has changed since the last call.
    pub async fn next(&mut self) -> io::Result<()> {
        loop {
            let mut guard = self.0.readable_mut().await?;
            let read = guard.try_io(|watches| Ok(watches.get_ref().0.read_events()?));
            if let Ok(events) = read {
                return events.map(drop);
            }
        }
    }
}
