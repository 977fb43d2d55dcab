//! Reads and writes archives in the format that Linux unpacks when it boots: cpio, "newc".

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use cpio::newc::{Builder, Reader, trailer};
use walkdir::WalkDir;

/// The mask for the file type bits of a mode. The constants below are the values of these bits.
const TYPE_MASK: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;
const REGULAR: u32 = 0o100_000;
const LINK: u32 = 0o120_000;

/// Writes an archive that depends only on names, modes and contents, not on owners or times.
pub(crate) struct CpioWriter<W: Write> {
    output: W,
    /// The number of entries, which is also the inode number of the last one.
    entries: u32,
}

impl<W: Write> CpioWriter<W> {
    pub(crate) const fn new(output: W) -> Self {
        Self { output, entries: 0 }
    }

    pub(crate) fn add_directory(&mut self, name: &str, mode: u32) -> io::Result<()> {
        self.write_entry(name, DIRECTORY | mode & 0o7777, 0, &mut io::empty())
    }

    pub(crate) fn add_link(&mut self, name: &str, path: &Path) -> io::Result<()> {
        let target = path.as_os_str().as_encoded_bytes();
        self.write_entry(name, LINK | 0o777, target.len() as u64, &mut &*target)
    }

    pub(crate) fn add_bytes(&mut self, name: &str, mode: u32, content: &[u8]) -> io::Result<()> {
        self.write_entry(
            name,
            REGULAR | mode & 0o7777,
            content.len() as u64,
            &mut &*content,
        )
    }

    /// Adds a file, directory or link from the disk. Other types, such as sockets, are skipped.
    pub(crate) fn add_from_disk(&mut self, name: &str, path: &Path) -> io::Result<()> {
        let metadata = fs::symlink_metadata(path)?;
        let mode = metadata.permissions().mode();
        if metadata.is_symlink() {
            return self.add_link(name, &fs::read_link(path)?);
        }
        if metadata.is_dir() {
            return self.add_directory(name, mode);
        }
        if !metadata.is_file() {
            return Ok(());
        }
        // The header fixes the size, so a file that grows is truncated, and one that shrinks is
        // padded.
        let content = File::open(path)?.take(metadata.size());
        let mut content = content.chain(io::repeat(0)).take(metadata.size());
        self.write_entry(name, REGULAR | mode & 0o7777, metadata.size(), &mut content)
    }

    pub(crate) fn finish(self) -> io::Result<W> {
        let mut output = trailer(self.output)?;
        output.flush()?;
        Ok(output)
    }

    fn write_entry(
        &mut self,
        name: &str,
        mode: u32,
        size: u64,
        content: &mut dyn Read,
    ) -> io::Result<()> {
        let Ok(length) = u32::try_from(size) else {
            let text = format!("{name} is larger than 4 GiB");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
        };
        self.entries += 1;
        let entry = Builder::new(name).ino(self.entries).mode(mode);
        let mut entry = entry.write(&mut self.output, length);
        io::copy(content, &mut entry)?;
        entry.finish().map(drop)
    }
}

/// Packs the files below a directory in order of their names, except the excluded ones.
#[cfg_attr(
    not(target_arch = "x86_64"),
    allow(
        dead_code,
        reason = "only the guest calls this, and it exists only on x86-64 Linux"
    )
)]
pub(crate) fn pack_directory(
    directory: &Path,
    to: impl Write,
    is_excluded: impl Fn(&Path) -> bool,
) -> io::Result<()> {
    let mut archive = CpioWriter::new(to);
    let relative = |path: &Path| path.strip_prefix(directory).unwrap_or(path).to_owned();
    let walk = WalkDir::new(directory)
        .min_depth(1)
        .sort_by_file_name()
        .into_iter();
    for entry in walk.filter_entry(|entry| !is_excluded(&relative(entry.path()))) {
        let entry = entry?;
        archive.add_from_disk(&relative(entry.path()).to_string_lossy(), entry.path())?;
    }
    archive.finish().map(drop)
}

/// Unpacks the directories and files of an archive, and returns the number of files.
pub(crate) fn unpack_files(from: impl Read, directory: &Path) -> io::Result<usize> {
    let mut files = 0;
    for_each_entry(from, directory, |path, mode, content| {
        match mode & TYPE_MASK {
            DIRECTORY => fs::create_dir_all(path)?,
            REGULAR => {
                fs::create_dir_all(path.parent().unwrap_or(directory))?;
                let mut file = BufWriter::new(File::create(path)?);
                io::copy(content, &mut file)?;
                file.flush()?;
                files += 1;
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(files)
}

/// Unpacks an archive with its links and permissions. Existing files stay as they are.
#[cfg(target_arch = "x86_64")]
pub(super) fn install_files(from: impl Read, directory: &Path) -> io::Result<()> {
    for_each_entry(from, directory, |path, mode, content| {
        if path.symlink_metadata().is_ok() {
            return Ok(());
        }
        match mode & TYPE_MASK {
            DIRECTORY => fs::create_dir_all(path),
            LINK => {
                let mut target = String::new();
                content.read_to_string(&mut target)?;
                std::os::unix::fs::symlink(target, path)
            }
            _ => {
                let mut file = File::create(path)?;
                io::copy(content, &mut file)?;
                file.set_permissions(fs::Permissions::from_mode(mode & 0o7777))
            }
        }
    })
}

/// Calls `handle` with the path, mode and content of each entry. Fails if the archive is truncated,
/// or if an entry's path leads out of the directory.
fn for_each_entry(
    mut from: impl Read,
    directory: &Path,
    mut handle: impl FnMut(&Path, u32, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    loop {
        let mut entry = Reader::new(&mut from)?;
        if entry.entry().is_trailer() {
            return Ok(());
        }
        let (name, mode) = (PathBuf::from(entry.entry().name()), entry.entry().mode());
        if !name.components().all(|c| matches!(c, Component::Normal(_))) {
            let text = "an archive entry has a path outside of the target directory";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        handle(&directory.join(name), mode, &mut entry)?;
        entry.finish()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pack_and_unpack_round_trip() {
        let from = tempfile::tempdir().unwrap();
        fs::create_dir_all(from.path().join("nodes/n1/data")).unwrap();
        for (name, content) in [
            ("history.jsonl", "1\n2"),
            ("nodes/n1/stdout", ""),
            ("nodes/n1/data/wal", "x"),
        ] {
            fs::write(from.path().join(name), content).unwrap();
        }
        let mut packed = Vec::new();
        pack_directory(from.path(), &mut packed, |name| name.ends_with("data")).unwrap();
        let to = tempfile::tempdir().unwrap();
        assert_eq!(unpack_files(&packed[..], to.path()).unwrap(), 2);
        let read = |name: &str| fs::read_to_string(to.path().join(name));
        assert_eq!(read("history.jsonl").unwrap(), "1\n2");
        assert_eq!(read("nodes/n1/stdout").unwrap(), "");
        assert!(read("nodes/n1/data/wal").is_err());
        // A truncated archive is an error.
        for length in [0, 110, packed.len() - 125] {
            assert!(
                unpack_files(&packed[..length], to.path()).is_err(),
                "{length}"
            );
        }
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn install_keeps_links_and_permissions_and_replaces_nothing() {
        let mut archive = CpioWriter::new(Vec::new());
        archive.add_directory("bin", 0o755).unwrap();
        archive.add_bytes("bin/old", 0o755, b"new").unwrap();
        archive.add_bytes("bin/sh", 0o750, b"#!").unwrap();
        archive.add_link("sh", Path::new("bin/sh")).unwrap();
        let packed = archive.finish().unwrap();
        let to = tempfile::tempdir().unwrap();
        fs::create_dir(to.path().join("bin")).unwrap();
        fs::write(to.path().join("bin/old"), "old").unwrap();
        install_files(&packed[..], to.path()).unwrap();
        let read = |name: &str| fs::read_to_string(to.path().join(name)).unwrap();
        assert_eq!((read("bin/old"), read("sh")), ("old".into(), "#!".into()));
        let metadata = fs::metadata(to.path().join("bin/sh")).unwrap();
        assert_eq!(metadata.permissions().mode() & 0o777, 0o750);
        assert!(install_files(&packed[..110], to.path()).is_err());
    }

    #[test]
    fn nothing_is_written_outside_of_the_directory() {
        for name in ["../x", "/tmp/x"] {
            let mut archive = CpioWriter::new(Vec::new());
            archive.add_bytes(name, 0o644, b"x").unwrap();
            let packed = archive.finish().unwrap();
            let to = tempfile::tempdir().unwrap();
            let error = unpack_files(&packed[..], to.path()).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{name}");
        }
    }
}
