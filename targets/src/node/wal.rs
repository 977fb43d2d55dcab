//! The write-ahead log: an append-only file of records that survive a crash once committed.
//!
//! A record is its length (4 bytes, little-endian), the CRC-32 of length and payload (4 bytes,
//! little-endian), and the payload. The checksum covers the length so that a tail of zeros, which
//! some file systems leave after a crash, is not mistaken for a valid record.
//!
//! Recovery ends at the first record that is incomplete or does not match its checksum, and
//! truncates the file there. This loses no committed record, since only the unsynced tail can be
//! torn. [`Wal::replace_records`] writes a new log and renames it over the old one, so a crash
//! leaves either the complete old log or the complete new one.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

const HEADER_BYTES: usize = 8;
/// The maximum payload size of a record, in bytes. It is twice the maximum size of a message, since
/// a record holds the contents of at most one message.
const RECORD_BYTES_MAX: usize = 2 << 20;

#[derive(Debug)]
pub(super) struct Wal {
    data: PathBuf,
    file: File,
    buffer: Vec<u8>,
    /// Planted bug: commits are not synced.
    skip_sync: bool,
}

impl Wal {
    /// Opens the log in the directory `data` and reads its records. Creates both if they are
    /// missing. Fails with `WouldBlock` while another node has the log open.
    pub(super) fn open(data: &Path) -> io::Result<(Self, Vec<Vec<u8>>)> {
        std::fs::create_dir_all(data)?;
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(data.join("wal"))?;
        file.try_lock()?;
        let (records, valid_length) = read_records(&mut BufReader::new(&file))?;
        // Drop a torn tail. Records appended after it would be unreachable in the next recovery.
        if file.metadata()?.len() > valid_length {
            file.set_len(valid_length)?;
        }
        file.seek(SeekFrom::End(0))?;
        file.sync_all()?;
        // Sync the directory too, or a crash could lose the new file's directory entry.
        File::open(data)?.sync_all()?;
        let buffer = Vec::new();
        let data = data.to_owned();
        let skip_sync = false;
        let wal = Self {
            data,
            file,
            buffer,
            skip_sync,
        };
        Ok((wal, records))
    }

    /// Enables the planted bug that skips syncing the log. The bug loses data only in a power
    /// failure, not when the process is killed.
    pub(super) const fn without_sync(mut self) -> Self {
        self.skip_sync = true;
        self
    }

    /// Appends records and waits until they are durable. After an error, any of them may or may not
    /// be on disk, so the node must stop.
    pub(super) fn append_and_sync(&mut self, records: &[Vec<u8>]) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        self.buffer.clear();
        encode_records(records, &mut self.buffer)?;
        self.file.write_all(&self.buffer)?;
        if self.skip_sync {
            return Ok(());
        }
        self.file.sync_data()
    }

    /// Replaces all records, atomically and durably. After an error, the node must stop.
    pub(super) fn replace_records(&mut self, records: &[Vec<u8>]) -> io::Result<()> {
        self.buffer.clear();
        encode_records(records, &mut self.buffer)?;
        let next = self.data.join("wal.next");
        let mut file = OpenOptions::new().append(true).create(true).open(&next)?;
        // The temporary file may still hold data from an earlier replacement that was interrupted
        // by a crash.
        file.set_len(0)?;
        file.try_lock()?;
        file.write_all(&self.buffer)?;
        // Sync before the rename. Otherwise a crash could leave an incomplete file as the log.
        file.sync_data()?;
        std::fs::rename(next, self.data.join("wal"))?;
        File::open(&self.data)?.sync_all()?;
        self.file = file;
        Ok(())
    }
}

/// Appends the encoded records to `bytes`.
fn encode_records(records: &[Vec<u8>], bytes: &mut Vec<u8>) -> io::Result<()> {
    for record in records {
        let length = u32::try_from(record.len())
            .ok()
            .filter(|_| record.len() <= RECORD_BYTES_MAX)
            .ok_or_else(|| {
                io::Error::other(format!("log record is too long: {} bytes", record.len()))
            })?;
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(&record_checksum(length, record).to_le_bytes());
        bytes.extend_from_slice(record);
    }
    Ok(())
}

fn record_checksum(length: u32, payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&length.to_le_bytes());
    hasher.update(payload);
    hasher.finalize()
}

/// Reads all valid records, and returns them with their total size in bytes.
fn read_records(source: &mut impl Read) -> io::Result<(Vec<Vec<u8>>, u64)> {
    let mut records = Vec::new();
    let mut valid_length = 0;
    while let Some(record) = read_record(source)? {
        valid_length += (HEADER_BYTES + record.len()) as u64;
        records.push(record);
    }
    Ok((records, valid_length))
}

/// Reads the next record. Returns `None` if the record is incomplete or corrupt.
fn read_record(source: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let (mut length, mut crc) = ([0; 4], [0; 4]);
    if !try_read_exact(source, &mut length)? || !try_read_exact(source, &mut crc)? {
        return Ok(None);
    }
    let length = u32::from_le_bytes(length);
    // The length is not verified yet, so bound it before allocating.
    if length as usize > RECORD_BYTES_MAX {
        return Ok(None);
    }
    let mut payload = vec![0; length as usize];
    let is_complete = try_read_exact(source, &mut payload)?;
    Ok(
        (is_complete && record_checksum(length, &payload) == u32::from_le_bytes(crc))
            .then_some(payload),
    )
}

/// Fills `buffer`. Returns false if the input ends first.
fn try_read_exact(source: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match source.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(e) => Err(e),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Vec<Vec<u8>> {
        vec![
            b"one".to_vec(),
            Vec::new(),
            b"three, the longest".to_vec(),
            vec![0; 9],
        ]
    }

    /// The bytes of a log with [`records`].
    fn log_bytes() -> Vec<u8> {
        let dir = tempfile::tempdir().unwrap();
        let (mut wal, intact) = Wal::open(dir.path()).unwrap();
        assert!(intact.is_empty());
        for record in records() {
            wal.append_and_sync(&[record]).unwrap();
        }
        std::fs::read(dir.path().join("wal")).unwrap()
    }

    /// Reopens a log. Retries, since a child process forked by another test may briefly hold the
    /// lock.
    fn reopen(data: &Path) -> (Wal, Vec<Vec<u8>>) {
        loop {
            match Wal::open(data) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => std::thread::yield_now(),
                opened => return opened.unwrap(),
            }
        }
    }

    /// Recovers a log with these bytes, and checks that a record can be appended to it.
    fn recover(bytes: &[u8]) -> Vec<Vec<u8>> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("wal"), bytes).unwrap();
        let (mut wal, mut intact) = Wal::open(dir.path()).unwrap();
        wal.append_and_sync(&[b"next".to_vec()]).unwrap();
        drop(wal);
        let (_, reread) = reopen(dir.path());
        intact.push(b"next".to_vec());
        assert_eq!(
            reread, intact,
            "a record after recovery follows what was recovered"
        );
        intact.pop();
        intact
    }

    #[test]
    fn a_log_cut_at_any_byte_keeps_every_record_before_the_cut() {
        let bytes = log_bytes();
        let mut ends = Vec::new();
        let mut end = 0;
        for record in records() {
            end += HEADER_BYTES + record.len();
            ends.push(end);
        }
        assert_eq!(end, bytes.len());
        for cut in 0..=bytes.len() {
            let count = ends.iter().filter(|&&end| end <= cut).count();
            assert_eq!(recover(&bytes[..cut]), records()[..count], "cut at {cut}");
        }
    }

    #[test]
    fn a_flipped_bit_ends_the_log_before_its_record() {
        let bytes = log_bytes();
        for position in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[position] ^= 1 << (position % 8);
            let intact = recover(&damaged);
            assert!(intact.len() < records().len(), "flipped in {position}");
            assert_eq!(intact, records()[..intact.len()], "flipped in {position}");
        }
    }

    #[test]
    fn a_tail_of_zeros_is_not_a_record() {
        let mut bytes = log_bytes();
        bytes.extend_from_slice(&[0; 64]);
        assert_eq!(recover(&bytes), records());
    }

    #[test]
    fn a_log_in_use_is_not_opened_twice() {
        let dir = tempfile::tempdir().unwrap();
        let first = Wal::open(dir.path()).unwrap();
        let error = Wal::open(dir.path()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        drop(first);
        reopen(dir.path());
    }

    #[test]
    fn a_replaced_log_has_the_new_records_and_later_commits() {
        let dir = tempfile::tempdir().unwrap();
        let (mut wal, _) = Wal::open(dir.path()).unwrap();
        wal.append_and_sync(&records()).unwrap();
        // A crash left part of an earlier attempt.
        std::fs::write(dir.path().join("wal.next"), b"half a log").unwrap();
        wal.replace_records(&[b"all of it".to_vec()]).unwrap();
        wal.append_and_sync(&[b"next".to_vec()]).unwrap();
        let error = Wal::open(dir.path()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        drop(wal);
        let (_, intact) = reopen(dir.path());
        assert_eq!(intact, [b"all of it".to_vec(), b"next".to_vec()]);
    }
}
