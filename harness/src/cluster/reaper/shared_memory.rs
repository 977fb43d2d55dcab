//! Removes the System V shared memory that the descendants of a reaper leave behind.
//!
//! The kernel records who created a segment. It counts as ours only if that process is seen to be a
//! descendant, and if the segment is not older than the reaper, since process ids are reused.

use std::collections::BTreeMap;

use nix::libc::{self, c_int};
use nix::time::ClockId;

use crate::cluster::procfs;

/// `/proc` gives start times in these ticks, on every architecture that Tribunal supports.
const TICKS_PER_SECOND: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Segment {
    id: c_int,
    creator: u32,
}

/// Whether each existing segment is ours. Dropping this removes those that are.
#[derive(Debug, Default)]
pub(super) struct OwnedSegments(BTreeMap<Segment, bool>);

impl OwnedSegments {
    /// Decides about the segments that are new since the last call. `reaped` are the children since then.
    pub(super) fn claim_new(&mut self, reaped: &[u32]) {
        let is_ours = |Segment { creator, .. }: Segment, created: i64| {
            (reaped.contains(&creator) || procfs::descends_from(creator, std::process::id()))
                && own_start_time().is_some_and(|start| created >= start)
        };
        let segments = list_segments().into_iter().map(|(segment, created)| {
            let known = self.0.get(&segment).copied();
            (segment, known.unwrap_or_else(|| is_ours(segment, created)))
        });
        self.0 = segments.collect();
    }

    pub(super) fn has_any(&self) -> bool {
        self.0.values().any(|is_ours| *is_ours)
    }
}

impl Drop for OwnedSegments {
    #[expect(unsafe_code, reason = "`shmctl` has no safe wrapper in `nix`")]
    fn drop(&mut self) {
        for (segment, _) in list_segments() {
            if self.0.get(&segment) == Some(&true) {
                // SAFETY: `IPC_RMID` ignores the buffer.
                unsafe { libc::shmctl(segment.id, libc::IPC_RMID, std::ptr::null_mut()) };
            }
        }
    }
}

/// Each segment with its `ctime`. The parser of `procfs_core` fails for user ids above 65535.
fn list_segments() -> Vec<(Segment, i64)> {
    let table = std::fs::read_to_string("/proc/sysvipc/shm").unwrap_or_default();
    let segments = table.lines().filter_map(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let (id, creator) = (fields.get(1)?.parse().ok()?, fields.get(4)?.parse().ok()?);
        Some((Segment { id, creator }, fields.get(13)?.parse().ok()?))
    });
    segments.collect()
}

/// When this process started, in seconds since the epoch. It is rounded down by one more second, since
/// segments are stamped with a coarse clock.
fn own_start_time() -> Option<i64> {
    let boot = ClockId::CLOCK_REALTIME.now().ok()? - ClockId::CLOCK_BOOTTIME.now().ok()?;
    let since_boot = procfs::start_time(std::process::id())? / TICKS_PER_SECOND;
    Some(boot.tv_sec() + since_boot.cast_signed() - 1)
}
