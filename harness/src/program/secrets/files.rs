//! Masks secrets in the files that nodes and clients wrote, after they have stopped.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Write as _};
use std::path::Path;

use tribunal_results::text::cut;

use super::{mask_secrets, registry};

/// Lines longer than this many bytes are masked in pieces.
const LINE_MAX: u64 = 1 << 20;
/// Larger files in a node's data are skipped: they are not configuration, and may be huge.
const DATA_FILE_MAX: u64 = 1 << 20;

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
        let mut piece = Vec::with_capacity(line.len());
        for chunk in line.utf8_chunks() {
            let masked = mask_secrets(chunk.valid());
            has_secret |= masked != chunk.valid();
            piece.extend_from_slice(masked.as_bytes());
            piece.extend_from_slice(chunk.invalid());
        }
        // A secret may continue in the next piece of a long line, so its end is masked again.
        let carried = if line.ends_with(b"\n") {
            0
        } else {
            cut::MARGIN
        };
        line = piece.split_off(piece.len().saturating_sub(carried));
        output.write_all(&piece)?;
    }
    output.write_all(&line)?;
    Ok(has_secret)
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
        let padding = ".".repeat(LINE_MAX as usize - 5);
        fs::write(file.path(), format!("{padding}VK4VK5VK6VK end")).unwrap();
        mask_files(file.path());
        let text = fs::read_to_string(file.path()).unwrap();
        assert_eq!(text.strip_prefix(&padding), Some("*** end"));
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
