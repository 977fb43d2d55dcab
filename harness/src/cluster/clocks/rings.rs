//! Finds the io_urings through which a process may give the kernel deadlines that no filter sees.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use procfs_core::FromRead as _;
use procfs_core::process::{MMapPath, MemoryMaps};

const RING_PATH: &str = "anon_inode:[io_uring]";

// From the kernel's `io_uring.h`.
const IORING_OFF_SQES: u64 = 0x1000_0000;
const IORING_OP_EPOLL_CTL: u8 = 29;
const REQUEST_BYTES: usize = 64;

/// The operation in a slot that has never held a request.
const UNUSED: u8 = 0;

/// Whether a process has an io_uring that may carry deadlines. The rings in which libuv, and thus
/// every program on Node.js, batches its `epoll_ctl` calls carry none.
pub(super) fn may_wait_in_ring(process: u32) -> bool {
    let ring_count = count_rings(process);
    ring_count > 0
        && !recent_operations(process, ring_count).is_some_and(|mut operations| {
            operations.retain(|operation| *operation != UNUSED);
            operations.dedup();
            operations == [IORING_OP_EPOLL_CTL]
        })
}

fn count_rings(process: u32) -> usize {
    let descriptors = fs::read_dir(format!("/proc/{process}/fd"))
        .into_iter()
        .flatten();
    descriptors
        .filter_map(|entry| fs::read_link(entry.ok()?.path()).ok())
        .filter(|file| file.as_os_str() == RING_PATH)
        .count()
}

/// The operation in each slot of the process's rings, or `None` unless all of them can be read.
/// A request stays in its slot until the ring has gone around once.
fn recent_operations(process: u32, ring_count: usize) -> Option<Vec<u8>> {
    let maps = MemoryMaps::from_file(format!("/proc/{process}/maps")).ok()?;
    let memory = File::open(format!("/proc/{process}/mem")).ok()?;
    let path = MMapPath::Path(RING_PATH.into());
    let queues = maps
        .iter()
        .filter(|map| map.pathname == path && map.offset == IORING_OFF_SQES);
    if queues.clone().count() < ring_count {
        return None;
    }
    let mut operations = Vec::new();
    for queue in queues {
        let (start, end) = queue.address;
        let mut requests = vec![0; usize::try_from(end - start).ok()?];
        memory.read_exact_at(&mut requests, start).ok()?;
        operations.extend(requests.into_iter().step_by(REQUEST_BYTES));
    }
    Some(operations)
}
