//! Masks secrets in the files that nodes and clients wrote, after they have stopped.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;

use super::{mask, registry};

/// A longer line is masked in pieces, in bytes.
const LINE_MAX: u64 = 1 << 20;
/// In a node's data, larger files are not configuration, and may be gigabytes.
const DATA_FILE_MAX: u64 = 1 << 20;

/// Masks the secrets in a file, or in all files below a directory. Links are not followed.
pub(crate) fn mask_files(path: &Path) {
    if !registry().is_empty() {
        mask_below(path, false);
    }
}

fn mask_below(path: &Path, is_data: bool) {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return;
    };
    if metadata.is_dir() {
        let is_log_folder = !is_data && path.join("stderr").is_file();
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            // A node's directory has its logs; the directories in it have its data.
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            mask_below(&entry.path(), is_data || (is_log_folder && is_folder));
        }
    } else if metadata.is_file()
        && (!is_data || metadata.len() <= DATA_FILE_MAX)
        && let Err(error) = mask_file(path, is_data)
    {
        note!("{} may contain secrets: {error}", path.display());
    }
}

fn mask_file(path: &Path, is_data: bool) -> io::Result<()> {
    // Masking would damage a binary format. Text in another encoding than UTF-8 has no NUL bytes.
    let is_binary = |bytes: Vec<u8>| bytes.contains(&0);
    if (is_data && is_binary(fs::read(path)?)) || !copy_masked(path, &mut io::sink())? {
        return Ok(());
    }
    // A new file takes its place, since the old one may be a hard link to a file of the user.
    let copy = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))?;
    let mut output = BufWriter::new(copy.as_file());
    copy_masked(path, &mut output)?;
    output.flush()?;
    drop(output);
    fs::set_permissions(copy.path(), fs::metadata(path)?.permissions())?;
    copy.persist(path)?;
    Ok(())
}

/// Returns whether the file has a secret.
fn copy_masked(path: &Path, output: &mut impl io::Write) -> io::Result<bool> {
    let mut input = BufReader::new(File::open(path)?);
    let (mut line, mut has_secret) = (Vec::new(), false);
    while (&mut input).take(LINE_MAX).read_until(b'\n', &mut line)? > 0 {
        for chunk in line.utf8_chunks() {
            let masked = mask(chunk.valid());
            has_secret |= masked != chunk.valid();
            output.write_all(masked.as_bytes())?;
            output.write_all(chunk.invalid())?;
        }
        line.clear();
    }
    Ok(has_secret)
}
