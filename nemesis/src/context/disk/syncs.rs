//! Sync calls: what they make durable, and what happens if they fail or are slow.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use fuser::FileHandle;
use rustix::io::Errno;

use super::directory_log::SyncScope;
use super::files::DiskContent;
use super::session::PassThrough;
use super::{Disk, DiskCall};
use crate::lock_mutex;

/// What a call asks to make durable.
#[derive(Clone, Debug)]
pub(super) enum SyncRequest {
    Everything,
    Directory(SyncScope),
    /// A file, or only the bytes that a write with `O_DSYNC` or `O_SYNC` has just written.
    File(SyncScope, Arc<File>, Option<Range<u64>>),
}

impl DiskContent {
    /// Makes the names durable that a sync covers, including those of the directories above.
    fn sync_names(&mut self, scope: SyncScope) {
        self.names.sync(scope);
        for ancestor in self.tree.ancestors(scope.inode()) {
            self.names.sync(SyncScope::File(ancestor));
        }
    }

    fn sync_file(
        &mut self,
        scope: SyncScope,
        file: &File,
        bytes: Option<Range<u64>>,
    ) -> io::Result<()> {
        let inode = scope.inode();
        // The directory log would otherwise bring an unlinked file back without its synced data.
        self.names.persist_removal(inode);
        // Writes may change the size or allocate blocks. `fdatasync` then commits all metadata.
        self.sync_names(if self.unsynced.has_changes(inode) {
            SyncScope::File(inode)
        } else {
            scope
        });
        match bytes {
            Some(bytes) => return self.unsynced.sync_range(inode, file, &bytes),
            None => self.unsynced.synced(inode),
        }
        Ok(())
    }
}

impl Disk {
    /// Marks all files as synced at once. Returns how long a rule would delay the reply.
    ///
    /// # Errors
    /// Fails if the rules make fsync fail.
    pub fn sync_all(&self) -> io::Result<Option<Duration>> {
        let delay = self.begin_sync_all()?;
        if delay.is_some() {
            self.complete_sync(&SyncRequest::Everything)?;
        }
        Ok(delay)
    }

    /// Syncs all files, as `sync` does. If a rule slows that down, returns the delay instead, which the
    /// caller passes to [`sync_all_after`](Self::sync_all_after).
    ///
    /// # Errors
    /// Fails if the rules make fsync fail.
    pub fn begin_sync_all(&self) -> io::Result<Option<Duration>> {
        self.begin_sync(&SyncRequest::Everything)
    }

    /// Syncs all files after a delay. The future fails if the node is killed first.
    pub fn sync_all_after(
        self: &Arc<Self>,
        delay: Duration,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        self.sync_after(SyncRequest::Everything, delay)
    }

    /// Performs a sync, or returns the delay after which [`sync_after`](Self::sync_after) must do so.
    pub(super) fn begin_sync(&self, request: &SyncRequest) -> io::Result<Option<Duration>> {
        // A sync with nothing to write does not reach the disk. That is why a retry succeeds at once.
        let is_clean = matches!(request, SyncRequest::File(scope, ..) if !lock_mutex(&self.content).unsynced.has_changes(scope.inode()));
        if !is_clean && let Err(error) = self.fail_if_injected(DiskCall::Fsync, false) {
            self.fail_write_back(request)?;
            return Err(error);
        }
        if let SyncRequest::File(_, file, _) = request {
            file.sync_data()?;
        }
        let Some(delay) = lock_mutex(&self.rules).fsync_takes else {
            return self.complete_sync(request).map(|()| None);
        };
        let mut tally = lock_mutex(&self.tally);
        tally.slowed += 1;
        // Multiples of the golden ratio spread the delays evenly over the range, without an RNG.
        Ok(Some(
            delay.at((tally.slowed as f64 * 0.618_033_988_75).fract()),
        ))
    }

    /// Nothing is durable before the delay is over. The kernel blocks writes to the file meanwhile.
    pub(super) fn sync_after(
        self: &Arc<Self>,
        request: SyncRequest,
        delay: Duration,
    ) -> impl Future<Output = io::Result<()>> + use<> {
        let (disk, mut is_killed) = (Arc::clone(self), self.is_killed.subscribe());
        let mut is_stalled = self.is_stalled.subscribe();
        let wait = async move {
            tokio::time::sleep(delay).await;
            let _sender_outlives_this = is_stalled.wait_for(|it| !*it).await;
        };
        async move {
            tokio::select! {
                biased;
                // The process cannot exit before its call has returned.
                _ = is_killed.wait_for(|is_killed| *is_killed) => Err(Errno::IO.into()),
                () = wait => disk.complete_sync(&request),
            }
        }
    }

    fn complete_sync(&self, request: &SyncRequest) -> io::Result<()> {
        self.update_counters(|tally| {
            tally.fsyncs += u64::from(!matches!(request, SyncRequest::Directory(_)))
        });
        let mut content = lock_mutex(&self.content);
        match request {
            SyncRequest::Everything => content.mark_all_synced(),
            SyncRequest::Directory(scope) => content.sync_names(*scope),
            SyncRequest::File(scope, file, bytes) => {
                content.sync_file(*scope, file, bytes.clone())?
            }
        }
        Ok(())
    }

    /// Linux marks pages as clean when their write-back fails, so a retry does not write them. A failed
    /// `sync` is spared, because it cannot report its error.
    fn fail_write_back(&self, request: &SyncRequest) -> io::Result<()> {
        let SyncRequest::File(scope, file, bytes) = request else {
            return Ok(());
        };
        lock_mutex(&self.content).unsynced.fail_range(
            scope.inode(),
            file,
            &bytes.clone().unwrap_or(0..u64::MAX),
        )
    }
}

impl PassThrough {
    /// As [`Disk::begin_sync`], through a handle. Linux reports a failed write-back once to each handle
    /// that was open at the time, since its data may be among the lost pages.
    pub(super) fn begin_sync(
        &self,
        handle: FileHandle,
        request: &SyncRequest,
    ) -> io::Result<Option<Duration>> {
        let SyncRequest::File(scope, ..) = request else {
            return self.disk.begin_sync(request);
        };
        let result = self.disk.begin_sync(request);
        let session = &mut *lock_mutex(&self.session);
        if result.is_err() {
            let handles = session
                .open
                .iter()
                .filter(|(_, open)| open.number == scope.inode());
            session
                .unreported_errors
                .extend(handles.map(|(handle, _)| *handle));
        }
        if session.unreported_errors.remove(&handle.0) {
            return result.and(Err(Errno::IO.into()));
        }
        result
    }
}
