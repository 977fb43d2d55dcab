//! Flips one bit in a file of each node, directly on disk. This needs neither FUSE nor privileges.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt as _};
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;
use walkdir::WalkDir;
use wildmatch::WildMatch;

use super::damage::DamageFault;
use super::files::is_unchanged_copy;
use super::repair;
use super::written::{find_written_byte, written_end};
use crate::context::members::Damage;
use crate::faults::aim::NodeSelector;
use crate::faults::process::AffectedNode;
use crate::rng::stream;

/// The value of the evidence field `tier`, which names the mechanism that changed the file.
const TIER: &str = "files in the data directory";

/// The fault `bit-flip`. The damage is permanent: healing restarts or replaces the nodes.
#[derive(Debug)]
pub struct BitFlip;

/// Options besides `nodes`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Patterns of paths in the data directory: `*` stands for any characters, `?` for one.
    files: Vec<String>,
    /// Whether to kill the node before flipping the bit. Most systems read their files only at
    /// startup.
    down: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            files: vec!["*".into()],
            down: true,
        }
    }
}

impl DamageFault for BitFlip {
    const NAME: &'static str = "bit-flip";
    const ABOUT: &'static str =
        "permanently flips a bit in a file of each node; by default kills the node first";
    const COLOUR: &'static str = "#8b008b";
    const NODES: NodeSelector = NodeSelector::One;
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.files.is_empty() {
            return Err(OptionError::new(
                "files",
                "must list at least one file pattern, such as [\"*\"]",
            ));
        }
        Ok(())
    }

    fn draw(options: &Options, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        let drawn = [
            ("files", json!(options.files)),
            ("down", json!(options.down)),
            ("seed", json!(rng.random::<u32>())),
        ];
        drawn
            .map(|(name, value)| (name.into(), value))
            .into_iter()
            .collect()
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let (root, patterns) = (node.data()?, node.drawn::<Vec<String>>("files")?);
        let mut rng = stream(node.drawn("seed")?, &[&node.name]);
        if node.drawn("down")? {
            node.kill_to_damage().await?;
        }
        let mut paths = files(&root, &patterns).map_err(|e| e.to_string())?;
        paths.retain(|path| written_end(path).is_ok_and(|(end, _)| end > 0));
        let index = (rng.random::<f64>() * paths.len() as f64) as usize;
        let path = paths.get(index).ok_or_else(|| {
            let patterns = patterns.join(", ");
            format!("the node has no file with data that matches {patterns}")
        })?;
        let offset = find_written_byte(path, rng.random())?;
        let flipped = flip_bit(path, offset, rng.random_range(0..8));
        let (mut proof, value) = flipped.map_err(|e| e.to_string())?;
        repair::record(
            &node,
            Damage::Byte {
                path: path.clone(),
                inode: path.metadata().map_or(0, |it| it.ino()),
                offset,
                value,
            },
        );
        // The kernel may have cached the old content through the FUSE layer.
        if let Ok(disk) = node.disk() {
            disk.changed_outside(path).map_err(|e| e.to_string())?;
        }
        proof["tier"] = json!(TIER);
        Ok(proof)
    }
}

/// The maximum number of matching files to list. The search stops when it has found this many.
const FILES_MAX: usize = 10_000;

/// Lists the non-empty files below `root` whose relative paths match a pattern, sorted.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn files(root: &Path, patterns: &[String]) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in WalkDir::new(root).min_depth(1) {
        let entry = entry?;
        let name = entry.path().strip_prefix(root).unwrap_or(entry.path());
        let is_match =
            |pattern: &String| matches(pattern.as_bytes(), name.as_os_str().as_encoded_bytes());
        if entry.file_type().is_file()
            && patterns.iter().any(is_match)
            && entry.metadata()?.len() > 0
            && !is_unchanged_copy(root, entry.path(), &entry.metadata()?)
        {
            paths.push(entry.into_path());
        }
        if paths.len() == FILES_MAX {
            break;
        }
    }
    paths.sort();
    Ok(paths)
}

/// Whether a name matches a pattern, in which `*` stands for any characters and `?` for one.
pub fn matches(pattern: &[u8], name: &[u8]) -> bool {
    WildMatch::new(&String::from_utf8_lossy(pattern)).matches(&String::from_utf8_lossy(name))
}

/// Flips one bit of a non-empty file. `fraction` selects the bit, from 0 (the start of the file) to
/// 1 (its end). Returns the evidence: the byte's offset, its old and new value, and the file's
/// CRC-32 before and after.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub fn flip(path: &Path, fraction: f64) -> io::Result<Json> {
    let length = path.metadata()?.len();
    let position = (fraction.clamp(0.0, 1.0) * (length * 8) as f64) as u64;
    let offset = (position / 8).min(length.saturating_sub(1));
    Ok(flip_bit(path, offset, position % 8)?.0)
}

/// Returns the evidence, and the new value of the byte.
fn flip_bit(path: &Path, offset: u64, bit: u64) -> io::Result<(Json, u8)> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let crc = file_crc32(&file)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    let before = byte[0];
    file.write_all_at(&[before ^ (1 << bit)], offset)?;
    file.read_exact_at(&mut byte, offset)?;
    file.sync_all()?;
    let proof = json!({
        "file": path.file_name().map(|name| name.to_string_lossy()),
        "offset": offset,
        "before": before,
        "after": byte[0],
        "crc32_before": format!("{crc:08x}"),
        "crc32": format!("{:08x}", file_crc32(&file)?),
    });
    Ok((proof, byte[0]))
}

fn file_crc32(file: &File) -> io::Result<u32> {
    let (mut hasher, mut offset, mut bytes) = (crc32fast::Hasher::new(), 0, vec![0; 1 << 16]);
    loop {
        match file.read_at(&mut bytes, offset)? {
            0 => return Ok(hasher.finalize()),
            length => {
                hasher.update(&bytes[..length]);
                offset += length as u64;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_names_below_the_directory() {
        for (pattern, name, expected) in [
            ("*", "a/b.log", true),
            ("wal", "wal", true),
            ("wal", "wal.next", false),
            ("member/*/0?.wal", "member/x/01.wal", true),
            ("*.wal", "a.wal.old", false),
            ("", "a", false),
            ("[a]*", "[a].log", true),
            ("[a]*", "a.log", false),
        ] {
            assert_eq!(
                matches(pattern.as_bytes(), name.as_bytes()),
                expected,
                "{pattern} {name}"
            );
        }
    }

    #[test]
    fn exactly_one_bit_is_flipped_and_the_proof_says_which() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wal");
        for share in [0.0, 0.4, 1.0] {
            std::fs::write(&path, [0_u8; 100]).unwrap();
            let proof = flip(&path, share).unwrap();
            let now = std::fs::read(&path).unwrap();
            let ones: u32 = now.iter().map(|byte| byte.count_ones()).sum();
            assert_eq!((now.len(), ones), (100, 1));
            let offset = proof["offset"].as_u64().unwrap() as usize;
            assert_eq!(proof["after"], now[offset]);
            assert_ne!(proof["crc32"], proof["crc32_before"]);
        }
    }

    #[test]
    fn only_files_that_are_named_and_not_empty_are_found() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("sub")).unwrap();
        for (name, bytes) in [
            ("sub/a.wal", 10_000),
            ("b.wal", 3),
            ("empty.wal", 0),
            ("c", 5),
        ] {
            std::fs::write(dir.path().join(name), vec![7_u8; bytes]).unwrap();
        }
        let paths = files(dir.path(), &["*.wal".into()]).unwrap();
        assert_eq!(
            paths,
            [dir.path().join("b.wal"), dir.path().join("sub/a.wal")]
        );
    }
}
