//! The binary histories of dbcop (Biswas & Enea, *On the Complexity of Checking Transactional
//! Consistency*, 2019). The dbcop versions of 2018 to 2020 wrote them with bincode 1: a number has
//! eight bytes, little-endian; a flag has one byte; a text or a list is preceded by its length.
//!
//! Layout: five numbers (id, nodes, variables, transactions, events), a comment, start and end as
//! texts, and the list of sessions. A session is a list of transactions; a transaction is a list of
//! events, and a flag whether it committed. An event has a flag (write), a variable, a value, and a
//! flag (success). Variables are 0 at first. Events have no times.

use std::io::BufRead;

use super::sessions::{ImportedTransaction, history_with_initial_zeros, new_register_step};
use super::{FileHead, FileLocation, FormatReader, ImportError, ImportFormat, ImportedHistory};
use crate::Scalar;

pub(super) static FORMAT: ImportFormat = ImportFormat {
    name: "dbcop",
    about: "dbcop's binary histories (history.bincode): transactions on registers",
    detect: detect_dbcop,
    read: FormatReader::Whole(read_dbcop),
};

const TEXT_BYTES_MAX: u64 = 1 << 20;
/// The number of integers at the start of the file.
const PARAMETERS: usize = 5;

fn detect_dbcop(head: &FileHead<'_>) -> bool {
    let numbers = head.bytes.as_chunks::<8>().0.iter().take(PARAMETERS);
    // The numbers in dbcop's header are small, so their high bytes are zero. A text file never
    // contains zero bytes.
    let small = numbers
        .filter(|number| number.ends_with(&[0, 0, 0, 0]))
        .count();
    head.has_extension(".bincode") || small == PARAMETERS
}

fn read_dbcop(input: &mut dyn BufRead) -> Result<ImportedHistory, ImportError> {
    let mut reader = DbcopReader { input, offset: 0 };
    for _ in 0..PARAMETERS {
        reader.read_u64()?;
    }
    for field_name in ["the comment", "the start", "the end"] {
        reader.skip_text(field_name)?;
    }
    let (mut sessions, mut failed, mut count) = (Vec::new(), 0, 0);
    for _ in 0..reader.read_u64()? {
        let mut session = Vec::new();
        for _ in 0..reader.read_u64()? {
            session.push(read_transaction(&mut reader, &mut failed, count)?);
            count += 1;
        }
        sessions.push(session);
    }
    reader.expect_end()?;
    let mut notes =
        vec!["the file has no times, so the order between sessions is not checked".to_owned()];
    if failed > 0 {
        notes.push(format!(
            "number of failed transaction steps that were skipped: {failed}"
        ));
    }
    history_with_initial_zeros(sessions, notes).map_err(|reason| reader.error_at_offset(reason))
}

/// Reads the next transaction. Its failed steps are dropped, and counted in `failed_steps`.
/// `ordinal` is the number of transactions that precede it in the file.
fn read_transaction(
    reader: &mut DbcopReader<'_>,
    failed_steps: &mut u64,
    ordinal: u64,
) -> Result<ImportedTransaction, ImportError> {
    let location = (FileLocation::Byte(reader.offset), ordinal);
    let mut steps = Vec::new();
    for _ in 0..reader.read_u64()? {
        let is_write = reader.read_bool()?;
        let key = reader.read_scalar()?;
        let value = reader.read_scalar()?;
        if !reader.read_bool()? {
            *failed_steps += 1;
            continue;
        }
        steps.push(new_register_step(is_write, key, value));
    }
    Ok(ImportedTransaction {
        at: location,
        steps,
        committed: reader.read_bool()?,
    })
}

struct DbcopReader<'a> {
    input: &'a mut dyn BufRead,
    offset: u64,
}

impl DbcopReader<'_> {
    fn error_at_offset(&self, reason: impl Into<String>) -> ImportError {
        ImportError::invalid(FileLocation::Byte(self.offset), reason)
    }

    fn read_bytes<const N: usize>(&mut self) -> Result<[u8; N], ImportError> {
        let mut bytes = [0; N];
        match self.input.read_exact(&mut bytes) {
            Ok(()) => {}
            Err(e) if e.kind() == std::io::ErrorKind::UnexpectedEof => {
                return Err(self.error_at_offset("unexpected end of file"));
            }
            Err(e) => return Err(e.into()),
        }
        self.offset += N as u64;
        Ok(bytes)
    }

    fn read_u64(&mut self) -> Result<u64, ImportError> {
        self.read_bytes().map(u64::from_le_bytes)
    }

    /// Reads a variable or a value. Some tools use 64-bit hashes for these; a number that does not
    /// fit into an `i64` becomes a string.
    fn read_scalar(&mut self) -> Result<Scalar, ImportError> {
        let number = self.read_u64()?;
        let integer = i64::try_from(number).map(Scalar::Int);
        Ok(integer.unwrap_or_else(|_| number.to_string().into()))
    }

    fn read_bool(&mut self) -> Result<bool, ImportError> {
        match self.read_bytes()? {
            [0] => Ok(false),
            [1] => Ok(true),
            [other] => Err(self.error_at_offset(format!("a flag must be 0 or 1, not {other}"))),
        }
    }

    fn skip_text(&mut self, field_name: &str) -> Result<(), ImportError> {
        let length = self.read_u64()?;
        if length > TEXT_BYTES_MAX {
            return Err(self.error_at_offset(format!(
                "{field_name} is longer than {TEXT_BYTES_MAX} bytes"
            )));
        }
        for _ in 0..length {
            self.read_bytes::<1>()?;
        }
        Ok(())
    }

    fn expect_end(&mut self) -> Result<(), ImportError> {
        match self.input.fill_buf()?.is_empty() {
            true => Ok(()),
            false => Err(self.error_at_offset("unexpected data after the last session")),
        }
    }
}
