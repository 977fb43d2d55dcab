//! Flips one bit in a file of each node, directly on disk: this needs neither a layer nor privileges.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;
use walkdir::WalkDir;
use wildmatch::WildMatch;

use crate::chance::stream;
use crate::fault::Injection;
use crate::faults::aim::NodeSelector;
use crate::faults::process::{AffectedNode, ProcessFault};
use crate::field::{FaultContext, NodeResults};

/// The `tier` in the proof: how the file was reached.
const TIER: &str = "files in the data directory";

/// The fault `bit-flip`. The damage stays: healing starts the nodes.
#[derive(Debug)]
pub struct BitFlip;

/// Options besides `nodes`.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Patterns of paths in the data directory: `*` stands for any characters, `?` for one.
    files: Vec<String>,
    /// Whether the node is killed first: most systems read their files only when they start.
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

impl ProcessFault for BitFlip {
    const NAME: &'static str = "bit-flip";
    const ABOUT: &'static str =
        "flips a bit in a file of each node, for good; the node is down meanwhile unless asked";
    const COLOUR: &'static str = "#8b008b";
    const NODES: NodeSelector = NodeSelector::One;
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.files.is_empty() {
            return Err(OptionError::new(
                "files",
                "must name at least one file, such as [\"*\"]",
            ));
        }
        Ok(())
    }

    fn draw(options: &Options, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        let drawn = [
            ("files", json!(options.files)),
            ("down", json!(options.down)),
            ("seed", json!(rng.random::<u64>())),
        ];
        drawn
            .map(|(name, value)| (name.into(), value))
            .into_iter()
            .collect()
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let (root, patterns) = (node.data()?, node.drawn::<Vec<String>>("files")?);
        let mut chance = stream(node.drawn("seed")?, &[&node.name]);
        if node.drawn("down")? {
            node.kill_to_damage().await?;
        }
        let found = files(&root, &patterns).map_err(|e| e.to_string())?;
        let index = (chance.random::<f64>() * found.len() as f64) as usize;
        let path = found.get(index).ok_or_else(|| {
            let patterns = patterns.join(", ");
            format!("it has no file with content that matches {patterns}")
        })?;
        let mut proof = flip(path, chance.random()).map_err(|e| e.to_string())?;
        #[cfg(target_os = "linux")]
        if let Ok(disk) = node.disk() {
            disk.changed_outside(path).map_err(|e| e.to_string())?;
        }
        proof["tier"] = json!(TIER);
        Ok(proof)
    }

    /// `inject` has already read the flipped bit back from the file.
    fn took_effect(_: &Injection, _: &FaultContext, _: &NodeResults<Json>) -> bool {
        true
    }
}

/// Further files are ignored.
const FILES_MAX: usize = 10_000;

/// Lists the non-empty files below `root` whose relative paths match a pattern, sorted.
///
/// # Errors
/// The directory can't be read.
pub fn files(root: &Path, patterns: &[String]) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in WalkDir::new(root).min_depth(1) {
        let entry = entry?;
        let name = entry.path().strip_prefix(root).unwrap_or(entry.path());
        let is_match =
            |pattern: &String| matches(pattern.as_bytes(), name.as_os_str().as_encoded_bytes());
        if entry.file_type().is_file()
            && patterns.iter().any(is_match)
            && entry.metadata()?.len() > 0
        {
            found.push(entry.into_path());
        }
        if found.len() == FILES_MAX {
            break;
        }
    }
    found.sort();
    Ok(found)
}

/// Whether a name matches a pattern, in which `*` stands for any characters and `?` for one.
pub fn matches(pattern: &[u8], name: &[u8]) -> bool {
    WildMatch::new(&String::from_utf8_lossy(pattern)).matches(&String::from_utf8_lossy(name))
}

/// Flips one bit of a non-empty file, at `share` (0 to 1) of its length. Returns the proof: the
/// byte's place, its old and new value, and the file's CRC-32 before and after.
///
/// # Errors
/// The file can't be read or written.
pub fn flip(path: &Path, share: f64) -> io::Result<Json> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let (length, crc) = (file.metadata()?.len(), checksum(&file)?);
    let place = share.clamp(0.0, 1.0) * (length * 8) as f64;
    let last = length.saturating_sub(1);
    let (at, bit) = ((place as u64 / 8).min(last), place as u64 % 8);
    let mut byte = [0];
    file.read_exact_at(&mut byte, at)?;
    let before = byte[0];
    file.write_all_at(&[before ^ (1 << bit)], at)?;
    file.read_exact_at(&mut byte, at)?;
    file.sync_all()?;
    Ok(json!({
        "file": path.file_name().map(|name| name.to_string_lossy()),
        "offset": at,
        "before": before,
        "after": byte[0],
        "crc32_before": format!("{crc:08x}"),
        "crc32": format!("{:08x}", checksum(&file)?),
    }))
}

fn checksum(file: &File) -> io::Result<u32> {
    let (mut hasher, mut at, mut bytes) = (crc32fast::Hasher::new(), 0, vec![0; 1 << 16]);
    loop {
        match file.read_at(&mut bytes, at)? {
            0 => return Ok(hasher.finalize()),
            some => {
                hasher.update(&bytes[..some]);
                at += some as u64;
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
            let at = proof["offset"].as_u64().unwrap() as usize;
            assert_eq!(proof["after"], now[at]);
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
        let found = files(dir.path(), &["*.wal".into()]).unwrap();
        assert_eq!(
            found,
            [dir.path().join("b.wal"), dir.path().join("sub/a.wal")]
        );
    }
}
