//! Finds the parts of a file that hold data, so that the size of its holes costs nothing.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

/// The size of a page of the cache, and of a block of the file system.
pub(super) const PAGE: u64 = 4096;

/// The indexes of the pages that these bytes touch.
pub(super) const fn pages_of(bytes: &Range<u64>) -> Range<u64> {
    if bytes.start < bytes.end {
        bytes.start / PAGE..bytes.end.div_ceil(PAGE)
    } else {
        0..0
    }
}

/// The parts of `bytes` that are not holes. They may still consist of zeros.
pub(crate) fn data_extents(file: &File, bytes: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    use rustix::fs::{SeekFrom, seek};
    let mut position = bytes.start;
    std::iter::from_fn(move || {
        let start = match seek(file, SeekFrom::Data(position)) {
            Err(rustix::io::Errno::NXIO) => return None,
            // If the file system cannot tell, everything is data.
            start => start.unwrap_or(position),
        };
        position = seek(file, SeekFrom::Hole(start)).map_or(bytes.end, |end| end.min(bytes.end));
        (start < position).then_some(start..position)
    })
}

/// The indexes of the pages in `bytes` that are not holes.
pub(super) fn data_pages(file: &File, bytes: Range<u64>) -> impl Iterator<Item = u64> {
    data_extents(file, bytes).flat_map(|extent| pages_of(&extent))
}

/// Reads up to `size` bytes; fewer only at the end of the file.
pub(crate) fn read_up_to(file: &File, offset: u64, size: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size];
    let mut filled = 0;
    while filled < size {
        match file.read_at(&mut bytes[filled..], offset + filled as u64)? {
            0 => break,
            length => filled += length,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}
