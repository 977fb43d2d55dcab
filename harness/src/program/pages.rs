//! Tunes how glibc gets the pages of the heap.

/// Backs the heap with huge pages from now on, which makes judging about 20 % faster.
///
/// `GLIBC_TUNABLES` could request them from outside, but glibc 2.36 does not always obey it.
#[cfg(target_env = "gnu")]
#[expect(
    unsafe_code,
    reason = "calls `mallopt`, `sbrk` and `madvise`, which have no safe wrappers"
)]
pub(crate) fn use_huge_pages() {
    use nix::libc::{
        M_MMAP_THRESHOLD, M_TOP_PAD, M_TRIM_THRESHOLD, MADV_HUGEPAGE, c_int, free, madvise, malloc,
        mallopt, sbrk,
    };
    use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

    /// How far the heap grows at once, in bytes. Unused parts take no memory.
    const HEAP_RESERVE: c_int = 0x7fe0_0000;
    /// Allocations below this size in bytes use the heap instead of `mmap`. This is the largest
    /// threshold that glibc allows.
    const MMAP_THRESHOLD: c_int = 32 << 20;
    /// How far the heap grows at once by default.
    const DEFAULT_TOP_PAD: c_int = 128 << 10;

    // Huge pages use slightly more memory, so skip them if the process has a memory limit.
    let is_limited = [Resource::RLIMIT_AS, Resource::RLIMIT_DATA]
        .into_iter()
        .any(|limit| getrlimit(limit).is_ok_and(|(soft, _)| soft != RLIM_INFINITY));
    if is_limited {
        return;
    }
    // SAFETY: `mallopt` accepts any values, and `sbrk(0)` only returns the end of the heap. The
    // allocation is freed at once and never shared. `madvise` changes no contents, and its range is
    // the new part of the heap, which is never returned to the system.
    unsafe {
        mallopt(M_MMAP_THRESHOLD, MMAP_THRESHOLD);
        mallopt(M_TRIM_THRESHOLD, c_int::MAX);
        mallopt(M_TOP_PAD, HEAP_RESERVE);
        // One allocation makes the heap grow by the whole reserve.
        let before = sbrk(0);
        free(std::hint::black_box(malloc(1 << 20)));
        let grown = sbrk(0).addr().saturating_sub(before.addr());
        mallopt(M_TOP_PAD, DEFAULT_TOP_PAD);
        // Both ends of the heap are page-aligned, as `madvise` requires.
        let _best_effort = madvise(before, grown, MADV_HUGEPAGE);
    }
}

#[cfg(not(target_env = "gnu"))]
pub(crate) fn use_huge_pages() {}

/// Keeps large allocations in mappings of their own, whose pages cost nothing until they are used.
///
/// Each FUSE mount allocates two zeroed buffers of 16 MiB. By default, glibc raises its threshold once
/// the first is freed, and must then clear every later one.
pub(crate) fn map_large_allocations() {
    #[cfg(target_env = "gnu")]
    #[expect(unsafe_code, reason = "`mallopt` has no safe wrapper")]
    // SAFETY: `mallopt` accepts any values.
    unsafe {
        use nix::libc::{M_MMAP_THRESHOLD, M_TRIM_THRESHOLD, mallopt};
        mallopt(M_MMAP_THRESHOLD, 8 << 20);
        mallopt(M_TRIM_THRESHOLD, 16 << 20);
    }
}
