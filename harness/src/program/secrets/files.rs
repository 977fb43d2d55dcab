//! Masks secrets in the files that nodes and clients wrote, after they have stopped.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;

use tribunal_targets::files::read_tail;

use super::{MASK, mask_secrets, registry, replace_ranges};

/// Lines longer than this many bytes are masked in pieces.
const LINE_MAX: u64 = 1 << 20;
/// Larger files in a node's data are skipped: they are not configuration, and may be huge.
const DATA_FILE_MAX: u64 = 1 << 20;
/// How many bytes before a cut are read to recognize a secret that spans it.
const CUT_MARGIN: u64 = 16 << 10;

/// Like [`read_tail`], but masks secrets first, since the end of a secret cannot be recognized alone.
pub(crate) fn read_masked_tail(
    path: &Path,
    start_offset: u64,
    max_bytes: u64,
) -> io::Result<String> {
    let text = read_tail(path, start_offset, max_bytes + CUT_MARGIN)?;
    let mut cut = text.len().saturating_sub(max_bytes as usize);
    while !text.is_char_boundary(cut) {
        cut += 1;
    }
    let secrets = registry().find_occurrences(&text);
    while let Some(secret) = secrets.iter().find(|it| it.start < cut && cut < it.end) {
        cut = secret.end;
    }
    let kept = secrets.iter().filter(|it| it.start >= cut);
    let kept = kept.map(|it| it.start - cut..it.end - cut);
    Ok(replace_ranges(&text[cut..], kept.collect(), |_| {
        MASK.into()
    }))
}

/// Masks the secrets in a file, or in all files below a directory. Links are not followed.
pub(crate) fn mask_files(path: &Path) {
    if !registry().is_empty() {
        mask_tree(path, false);
    }
}

fn mask_tree(path: &Path, is_node_data: bool) {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return;
    };
    if metadata.is_dir() {
        let is_log_folder = !is_node_data && path.join("stderr").is_file();
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            // The files in a node's directory are logs, and its subdirectories hold data.
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            mask_tree(&entry.path(), is_node_data || (is_log_folder && is_folder));
        }
    } else if metadata.is_file()
        && (!is_node_data || metadata.len() <= DATA_FILE_MAX)
        && let Err(error) = mask_file(path, is_node_data)
    {
        note!("{} may contain secrets: {error}", path.display());
    }
}

fn mask_file(path: &Path, is_node_data: bool) -> io::Result<()> {
    // Skip binary data files, which masking would damage. They are recognized by NUL bytes rather
    // than by invalid UTF-8, so that text in other encodings is still masked.
    let is_binary = |bytes: Vec<u8>| bytes.contains(&0);
    if (is_node_data && is_binary(fs::read(path)?)) || !copy_masked(path, &mut io::sink())? {
        return Ok(());
    }
    // Replace the file instead of rewriting it: it may be a hard link to a user's file.
    let copy = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new(".")))?;
    let mut output = BufWriter::new(copy.as_file());
    copy_masked(path, &mut output)?;
    output.flush()?;
    drop(output);
    fs::set_permissions(copy.path(), fs::metadata(path)?.permissions())?;
    copy.persist(path)?;
    Ok(())
}

/// Copies a file with its secrets masked. Returns whether it had any.
fn copy_masked(path: &Path, output: &mut impl io::Write) -> io::Result<bool> {
    let mut input = BufReader::new(File::open(path)?);
    let (mut line, mut has_secret) = (Vec::new(), false);
    while (&mut input).take(LINE_MAX).read_until(b'\n', &mut line)? > 0 {
        for chunk in line.utf8_chunks() {
            let masked = mask_secrets(chunk.valid());
            has_secret |= masked != chunk.valid();
            output.write_all(masked.as_bytes())?;
            output.write_all(chunk.invalid())?;
        }
        line.clear();
    }
    Ok(has_secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_never_begins_within_a_secret() {
        registry().define_variable("TAIL_TEST_TOKEN", "QZ7QZ8QZ9QZ");
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "é QZ7QZ8QZ9QZ end").unwrap();
        for max_bytes in 4..20 {
            let tail = read_masked_tail(file.path(), 0, max_bytes).unwrap();
            assert!(tail.ends_with(" end") && !tail.contains('Z'), "{tail}");
        }
    }
}
