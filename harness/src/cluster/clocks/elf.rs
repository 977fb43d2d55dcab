//! Finds functions and free space in a vDSO, and the symbols of a program.

use std::fs::File;
use std::os::unix::fs::FileExt;

/// The start of a 64-bit, little-endian ELF file.
const MAGIC: &[u8] = b"\x7fELF\x02\x01";
const HEADER_BYTES: usize = 64;
const TABLE_BYTES_MAX: usize = 4 << 20;
/// The type of a section that holds dynamic symbols.
const SHT_DYNSYM: u32 = 11;
const SECTION_BYTES: usize = 64;
const SYMBOL_BYTES: usize = 24;
/// The length of a jump instruction. A shorter function cannot be patched.
const JUMP_BYTES: u64 = 5;

/// A vDSO in memory: an ELF shared object of a page or two (System V ABI, chapter 4).
#[derive(Debug)]
pub(super) struct VdsoImage<'a>(pub(super) &'a [u8]);

struct ElfSection {
    kind: u32,
    offset: usize,
    size: usize,
    link: usize,
}

impl ElfSection {
    fn parse(header: &[u8; SECTION_BYTES]) -> Self {
        let field = |offset, bytes| read_le_integer(header, offset, bytes).unwrap_or(0) as usize;
        Self {
            kind: field(4, 4) as u32,
            offset: field(24, 8),
            size: field(32, 8),
            link: field(40, 4),
        }
    }
}

/// The names of a program's dynamic symbols, each followed by a NUL. `None` if it has none.
pub(super) fn read_symbol_names(program: &File) -> Option<String> {
    let read = |offset: u64, size: usize| {
        let mut bytes = vec![0; size.min(TABLE_BYTES_MAX)];
        program.read_exact_at(&mut bytes, offset).ok()?;
        Some(bytes)
    };
    let header = read(0, HEADER_BYTES).filter(|header| header.starts_with(MAGIC))?;
    let count = read_le_integer(&header, 0x3c, 2)? as usize;
    let headers = read(read_le_integer(&header, 0x28, 8)?, count * SECTION_BYTES)?;
    let sections = || headers.as_chunks().0.iter().map(ElfSection::parse);
    let symbols = sections().find(|section| section.kind == SHT_DYNSYM)?;
    let names = sections().nth(symbols.link)?;
    let names = read(names.offset as u64, names.size)?;
    Some(String::from_utf8_lossy(&names).into_owned())
}

impl VdsoImage<'_> {
    pub(super) fn function_offset(&self, name: &str) -> Option<usize> {
        let symbols = self
            .sections()?
            .find(|section| section.kind == SHT_DYNSYM)?;
        let names = self.sections()?.nth(symbols.link)?;
        let names = self
            .0
            .get(names.offset..names.offset.checked_add(names.size)?)?;
        let symbols = self
            .0
            .get(symbols.offset..symbols.offset.checked_add(symbols.size)?)?;
        let symbol = symbols
            .as_chunks::<SYMBOL_BYTES>()
            .0
            .iter()
            .find(|&symbol| {
                let offset = read_le_integer(symbol, 0, 4).unwrap_or(0) as usize;
                names
                    .get(offset..)
                    .and_then(|rest| rest.split(|byte| *byte == 0).next())
                    == Some(name.as_bytes())
            })?;
        let (value, size) = (
            read_le_integer(symbol, 8, 8)?,
            read_le_integer(symbol, 16, 8)?,
        );
        let offset = usize::try_from(value.checked_sub(self.lowest_address()?)?).ok()?;
        (size >= JUMP_BYTES && offset < self.0.len()).then_some(offset)
    }

    /// Returns the offset of `length` unused zero bytes in the padding at the end of the vDSO,
    /// aligned to 16 bytes. The end of the used part is not known exactly, so at least 16 bytes
    /// stay free after the last non-zero byte.
    pub(super) fn find_padding(&self, length: usize) -> Option<usize> {
        let used = self.0.iter().rposition(|byte| *byte != 0)? + 1;
        let from = used.checked_add(16)?.next_multiple_of(16);
        (from.checked_add(length)? <= self.0.len()).then_some(from)
    }

    fn sections(&self) -> Option<impl Iterator<Item = ElfSection>> {
        let from = usize::try_from(read_le_integer(self.0, 0x28, 8)?).ok()?;
        let count = read_le_integer(self.0, 0x3c, 2)? as usize;
        let headers = self.0.get(from..from.checked_add(count * SECTION_BYTES)?)?;
        self.0
            .starts_with(MAGIC)
            .then(|| headers.as_chunks().0.iter().map(ElfSection::parse))
    }

    /// The address to which symbols are relative: that of the first program header.
    fn lowest_address(&self) -> Option<u64> {
        let header = usize::try_from(read_le_integer(self.0, 0x20, 8)?).ok()?;
        read_le_integer(self.0, header.checked_add(16)?, 8)
    }
}

fn read_le_integer(bytes: &[u8], offset: usize, size: usize) -> Option<u64> {
    let bytes = bytes.get(offset..offset.checked_add(size)?)?;
    Some(
        bytes
            .iter()
            .rev()
            .fold(0, |number, byte| number << 8 | u64::from(*byte)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_found_in_an_invalid_image() {
        for bytes in [&[][..], &[0; 8192], &[0xff; 8192], b"\x7fELF\x02\x01"] {
            assert_eq!(VdsoImage(bytes).function_offset("__vdso_time"), None);
        }
        assert_eq!(VdsoImage(&[0; 64]).find_padding(1), None);
        assert_eq!(VdsoImage(&[1; 64]).find_padding(1), None);
    }

    #[test]
    fn padding_is_behind_all_used_bytes_and_large_enough() {
        let mut bytes = [0; 256];
        bytes[100] = 1;
        assert_eq!(VdsoImage(&bytes).find_padding(128), Some(128));
        assert_eq!(VdsoImage(&bytes).find_padding(129), None);
    }
}
