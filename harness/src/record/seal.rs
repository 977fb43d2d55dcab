//! Makes the output of nodes and clients fit to be stored, once they have stopped.

use std::fs;
use std::io;
use std::path::PathBuf;

use tribunal_results::run::RunDir;

use super::data::{OUTPUT_FILES, RunFileKind};
use super::logs::{LogLimits, STREAMS, adapter_log, close_cuts};
use crate::program::secrets::mask_files;

/// This file exists while the output may contain secrets.
fn marker_file(dir: &RunDir) -> PathBuf {
    dir.path().join("unmasked")
}

/// Must be called before any node or client starts.
pub(crate) fn mark_unmasked(dir: &RunDir) -> io::Result<()> {
    fs::write(marker_file(dir), "")
}

/// Whether the run is still active, or was killed together with its guard.
pub(crate) fn is_unmasked(dir: &RunDir) -> bool {
    marker_file(dir).exists()
}

/// Closes the cuts in the logs, and masks secrets.
pub(crate) fn seal_output(dir: &RunDir) {
    let nodes = fs::read_dir(dir.nodes()).into_iter().flatten().flatten();
    let nodes = nodes.filter(|node| node.file_type().is_ok_and(|kind| kind.is_dir()));
    let logs = nodes.flat_map(|node| STREAMS.map(|name| node.path().join(name)));
    for log in logs.chain([adapter_log(dir)]) {
        let is_long = |metadata: fs::Metadata| {
            metadata.is_file() && metadata.len() > LogLimits::DEFAULT.uncut_size()
        };
        if log.symlink_metadata().is_ok_and(is_long)
            && let Err(error) = close_cuts(&log)
        {
            note!("cannot shorten {}: {error}", log.display());
        }
    }
    let others = OUTPUT_FILES.map(|name| dir.path().join(name));
    let paths = [dir.nodes(), dir.clients()].into_iter().chain(others);
    let failed: Vec<PathBuf> = paths.flat_map(|path| mask_files(&path)).collect();
    // Artifacts leave out the data anyway.
    if (failed.iter()).all(|file| RunFileKind::of(dir, file) == RunFileKind::Data) {
        let _never_marked = fs::remove_file(marker_file(dir));
    }
}
