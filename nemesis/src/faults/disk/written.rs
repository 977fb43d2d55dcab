//! Tells the bytes that a node has written from the space that it has only reserved.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};

use crate::context::disk::extents::{data_extents, read_up_to};
use crate::faults::process::AffectedNode;

const CHUNK: u64 = 1 << 16;

/// The parts of a file that are no holes, in pieces that are small enough to read.
fn list_chunks(path: &Path) -> std::io::Result<(File, u64, Vec<Range<u64>>)> {
    let file = File::open(path)?;
    let length = file.metadata()?.len();
    let split = |extent: Range<u64>| {
        let starts = extent.clone().step_by(CHUNK as usize);
        starts.map(move |start| start..extent.end.min(start + CHUNK))
    };
    let chunks = data_extents(&file, 0..length).flat_map(split).collect();
    Ok((file, length, chunks))
}

fn read_chunk(file: &File, chunk: &Range<u64>) -> std::io::Result<Vec<u8>> {
    read_up_to(file, chunk.start, (chunk.end - chunk.start) as usize)
}

/// The offset after the last byte that is not zero, and the length of the file.
pub(super) fn written_end(path: &Path) -> Result<(u64, u64), String> {
    let find = || {
        let (file, length, chunks) = list_chunks(path)?;
        for chunk in chunks.iter().rev() {
            if let Some(index) = read_chunk(&file, chunk)?.iter().rposition(|it| *it != 0) {
                return Ok((chunk.start + index as u64 + 1, length));
            }
        }
        Ok((0, length))
    };
    find().map_err(|e: std::io::Error| format!("cannot read {}: {e}", path.display()))
}

/// The offset of a byte that is not zero. `fraction` selects it, from 0 for the first to 1 for the last.
pub(super) fn find_written_byte(path: &Path, fraction: f64) -> Result<u64, String> {
    let find = || {
        let (file, _, chunks) = list_chunks(path)?;
        let list_offsets = |chunk: &Range<u64>| -> std::io::Result<Vec<u64>> {
            let bytes = read_chunk(&file, chunk)?.into_iter().zip(chunk.clone());
            Ok(bytes
                .filter(|(byte, _)| *byte != 0)
                .map(|it| it.1)
                .collect())
        };
        let counts = chunks.iter().map(|it| Ok(list_offsets(it)?.len()));
        let counts = counts.collect::<std::io::Result<Vec<usize>>>()?;
        let total: usize = counts.iter().sum();
        let mut index = ((fraction * total as f64) as usize).min(total.saturating_sub(1));
        for (chunk, count) in chunks.iter().zip(counts) {
            if index < count {
                return Ok(list_offsets(chunk)?.get(index).copied());
            }
            index -= count;
        }
        Ok(None)
    };
    let offset =
        find().map_err(|e: std::io::Error| format!("cannot read {}: {e}", path.display()))?;
    offset.ok_or_else(|| format!("{} has no data", path.display()))
}

/// Pauses the node, and returns where its next write to each of its open files would go.
pub(super) async fn find_write_positions(node: &AffectedNode) -> BTreeMap<PathBuf, u64> {
    let mut positions = BTreeMap::new();
    let processes = node.context.lifecycle().list_processes(&node.name);
    if processes.is_empty() || node.pause().await.is_err() {
        return positions;
    }
    for pid in processes {
        let root = PathBuf::from(format!("/proc/{pid}"));
        for entry in fs::read_dir(root.join("fd"))
            .into_iter()
            .flatten()
            .flatten()
        {
            let info = fs::read_to_string(root.join("fdinfo").join(entry.file_name()));
            let position = info.ok().and_then(|text| {
                let field = text.lines().find_map(|line| line.strip_prefix("pos:"))?;
                field.trim().parse::<u64>().ok()
            });
            if let (Ok(path), Some(position)) = (fs::read_link(entry.path()), position) {
                let highest = positions.entry(path).or_default();
                *highest = position.max(*highest);
            }
        }
    }
    positions
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    fn reserved_space_is_no_written_byte() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(1 << 22).unwrap();
        assert_eq!(written_end(file.path()), Ok((0, 1 << 22)));
        assert!(find_written_byte(file.path(), 0.5).is_err());
        file.as_file().write_all_at(&[0, 7, 0, 7], 0).unwrap();
        file.as_file().write_all_at(&[7, 0, 0], 1 << 20).unwrap();
        assert_eq!(written_end(file.path()), Ok(((1 << 20) + 1, 1 << 22)));
        let offsets = [0.0, 0.5, 1.0].map(|it| find_written_byte(file.path(), it).unwrap());
        assert_eq!(offsets, [1, 3, 1 << 20]);
    }
}
