//! Masks secrets in the files that nodes and clients wrote, after they have stopped.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use tribunal_results::text::cut;

use super::{mask_json_text, mask_secrets, registry};
use crate::program::paths::rewrite_file;

/// Lines longer than this many bytes are masked in pieces.
const LINE_MAX: u64 = 1 << 20;
/// Larger files in a node's data are skipped: they are not configuration, and may be huge.
const DATA_FILE_MAX: u64 = 1 << 20;
/// Files are read in blocks of this many bytes. Those without a secret are not split into lines.
const BLOCK_BYTES: usize = 16 << 10;

/// Masks the secrets in a file, or in all files below a directory. Links are not followed. Returns
/// the files that could not be masked.
pub(crate) fn mask_files(path: &Path) -> Vec<PathBuf> {
    let mut failed = Vec::new();
    if !registry().is_empty() {
        mask_tree(path, false, &mut failed);
    }
    failed
}

fn mask_tree(path: &Path, is_node_data: bool, failed: &mut Vec<PathBuf>) {
    let Ok(metadata) = fs::symlink_metadata(path) else {
        return;
    };
    if metadata.is_dir() {
        let is_log_folder = !is_node_data && path.join("stderr").is_file();
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            // The files in a node's directory are logs, and its subdirectories hold data.
            let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
            mask_tree(
                &entry.path(),
                is_node_data || (is_log_folder && is_folder),
                failed,
            );
        }
    } else if metadata.is_file()
        && (!is_node_data || metadata.len() <= DATA_FILE_MAX)
        && let Err(error) = mask_file(path, is_node_data)
    {
        note!("{} may contain secrets: {error}", path.display());
        failed.push(path.to_owned());
    }
}

fn mask_file(path: &Path, is_node_data: bool) -> io::Result<()> {
    // Skip binary data files, which masking would damage. They are recognized by NUL bytes rather
    // than by invalid UTF-8, so that text in other encodings is still masked.
    if is_node_data && fs::read(path)?.contains(&0) {
        return Ok(());
    }
    // The checkers must still be able to parse the assertions of a node.
    let is_json = !is_node_data && path.extension().is_some_and(|name| name == "jsonl");
    let mask = if is_json {
        mask_json_text
    } else {
        mask_secrets
    };
    if copy_masked(path, &mut io::sink(), mask)? {
        rewrite_file(path, |output| copy_masked(path, output, mask).map(drop))?;
    }
    Ok(())
}

/// Copies a file with its secrets masked. Returns whether it had any.
fn copy_masked(
    path: &Path,
    output: &mut dyn io::Write,
    mask: fn(&str) -> String,
) -> io::Result<bool> {
    let mut input = BufReader::new(File::open(path)?);
    let (mut block, mut has_secret) = (Vec::new(), false);
    while (&mut input)
        .take(BLOCK_BYTES as u64)
        .read_to_end(&mut block)?
        > 0
    {
        (&mut input).take(LINE_MAX).read_until(b'\n', &mut block)?;
        if registry().may_occur_in(&block) {
            let masked = mask_lines(&block, mask);
            has_secret |= masked != block;
            block = masked;
        }
        // A secret may continue in the next piece of a long line, so its end is masked again.
        let carried = if block.ends_with(b"\n") {
            0
        } else {
            cut::MARGIN
        };
        let finished = block.len().saturating_sub(carried);
        output.write_all(&block[..finished])?;
        block.drain(..finished);
    }
    output.write_all(&block)?;
    Ok(has_secret)
}

fn mask_lines(lines: &[u8], mask: fn(&str) -> String) -> Vec<u8> {
    let mut masked = Vec::with_capacity(lines.len());
    for line in lines.split_inclusive(|byte| *byte == b'\n') {
        for chunk in line.utf8_chunks() {
            masked.extend_from_slice(mask(chunk.valid()).as_bytes());
            masked.extend_from_slice(chunk.invalid());
        }
    }
    masked
}

/// Overwrites the secrets near an offset with asterisks, so that the file can be cut there.
pub(crate) fn mask_around(file: &File, offset: u64) -> io::Result<()> {
    let mut position = offset.saturating_sub(cut::MARGIN as u64);
    let mut bytes = vec![0; 2 * cut::MARGIN];
    let length = file.read_at(&mut bytes, position)?;
    for chunk in bytes[..length].utf8_chunks() {
        let secrets = registry().find_occurrences(chunk.valid());
        for secret in secrets {
            file.write_all_at(&vec![b'*'; secret.len()], position + secret.start as u64)?;
        }
        position += (chunk.valid().len() + chunk.invalid().len()) as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tribunal_targets::files::read_tail;
    use tribunal_targets::target::quote_start;

    use super::*;

    #[test]
    fn no_cut_keeps_a_part_of_a_secret() {
        registry().define_variable("CUT_TEST_TOKEN", "JW1JW2JW3JW");
        let text = "é JW1JW2JW3JW é.";
        for max in 0..text.chars().count() {
            for kept in [
                cut::keep_head(text.as_bytes(), max),
                cut::keep_tail(text.as_bytes(), max),
                quote_start(text, max),
            ] {
                assert!(!kept.contains(['J', 'W']), "{kept}");
            }
        }
        assert_eq!(quote_start(text, 3), "é ***…");
    }

    #[test]
    fn a_secret_between_the_pieces_of_a_long_line_is_masked() {
        registry().define_variable("PIECE_TEST_TOKEN", "VK4VK5VK6VK");
        let file = tempfile::NamedTempFile::new().unwrap();
        let padding = ".".repeat(BLOCK_BYTES + LINE_MAX as usize - 5);
        fs::write(file.path(), format!("{padding}VK4VK5VK6VK end")).unwrap();
        mask_files(file.path());
        let text = fs::read_to_string(file.path()).unwrap();
        assert_eq!(text.strip_prefix(&padding), Some("*** end"));
    }

    #[test]
    fn assertions_stay_valid_json_if_a_number_equals_a_secret() {
        registry().define_variable("NUMBER_TEST_PASSWORD", "73519");
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("assertions.jsonl");
        fs::write(&path, r#"{"a":"\"","line":73519,"text":"with 73519"}"#).unwrap();
        assert!(mask_files(&path).is_empty());
        assert_eq!(
            fs::read_to_string(path).unwrap(),
            r#"{"a":"\"","line":73519,"text":"with ***"}"#
        );
    }

    #[test]
    fn a_tail_never_begins_within_a_secret() {
        registry().define_variable("TAIL_TEST_TOKEN", "QZ7QZ8QZ9QZ");
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), "é QZ7QZ8QZ9QZ end").unwrap();
        for max_bytes in 4..20 {
            let tail = read_tail(file.path(), 0, max_bytes).unwrap();
            assert!(tail.ends_with(" end") && !tail.contains('Z'), "{tail}");
        }
    }
}
