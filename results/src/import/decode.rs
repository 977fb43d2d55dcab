//! Decompresses input, converts UTF-16 to UTF-8, and strips byte-order marks.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::bufread::MultiGzDecoder;

use super::ImportError;

/// The number of bytes at the start of a file that are used to detect its format.
const HEAD_BYTES: u64 = 8 << 10;
const LAYERS_MAX: usize = 3;

/// The magic bytes of unsupported compression formats.
const UNSUPPORTED_MAGIC: [(&[u8], &str); 4] = [
    (b"\x28\xb5\x2f\xfd", "zstd"),
    (b"\xfd7zXZ\0", "xz"),
    (b"BZh", "bzip2"),
    (b"PK\x03\x04", "zip"),
];

/// A decompressed file. Text is UTF-8 without a byte-order mark.
pub(super) struct DecodedFile<'a> {
    /// A copy of the first bytes of `content`.
    pub(super) head: Vec<u8>,
    pub(super) content: Box<dyn BufRead + 'a>,
}

/// Reads text that may be compressed, in UTF-16, or have a byte-order mark.
///
/// # Errors
/// If the input cannot be read or decompressed.
pub fn decode_text<'a>(input: impl BufRead + 'a) -> Result<impl BufRead + 'a, ImportError> {
    Ok(decode_file(input)?.content)
}

pub(super) fn decode_file<'a>(input: impl BufRead + 'a) -> Result<DecodedFile<'a>, ImportError> {
    let mut input: Box<dyn BufRead + 'a> = Box::new(input);
    // Each iteration removes one layer, such as gzip around UTF-16.
    for _ in 0..LAYERS_MAX {
        let mut head = Vec::new();
        (&mut input).take(HEAD_BYTES).read_to_end(&mut head)?;
        if let Some((_, name)) = UNSUPPORTED_MAGIC
            .iter()
            .find(|(prefix, _)| head.starts_with(prefix))
        {
            return Err(ImportError::Packed(name));
        }
        let encoding = Encoding::detect(&head);
        let prefix = head.split_off(encoding.bom_length().min(head.len()));
        // The input cannot seek, so put the sniffed bytes back in front of it.
        let content = BufReader::new(Cursor::new(prefix.clone()).chain(input));
        input = match encoding {
            Encoding::Plain => {
                return Ok(DecodedFile {
                    head: prefix,
                    content: Box::new(content),
                });
            }
            Encoding::Gzip => Box::new(BufReader::new(MultiGzDecoder::new(content))),
            Encoding::Utf8WithBom => Box::new(content),
            Encoding::Utf16 { decode_unit, .. } => {
                Box::new(BufReader::new(Utf16Reader::new(content, decode_unit)))
            }
        };
    }
    Err(ImportError::Packed("gzip several times"))
}

enum Encoding {
    Plain,
    Gzip,
    Utf8WithBom,
    Utf16 {
        has_bom: bool,
        decode_unit: fn([u8; 2]) -> u16,
    },
}

impl Encoding {
    fn detect(head: &[u8]) -> Self {
        let utf_16 = |has_bom, decode_unit| Self::Utf16 {
            has_bom,
            decode_unit,
        };
        // In a text file, a byte-order mark is never followed by a NUL character. A binary file
        // might start with the same bytes by chance.
        let is_text = |rest: &[u8]| rest.first_chunk().is_none_or(|units| *units != [0, 0]);
        // UTF-16 without a byte-order mark is recognizable, since every second byte of ASCII text
        // is zero.
        let zeros = head.iter().take(8).map(|byte| *byte == 0);
        let zeros: Vec<bool> = zeros.collect();
        match head {
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0xef, 0xbb, 0xbf, ..] => Self::Utf8WithBom,
            [0xff, 0xfe, rest @ ..] if is_text(rest) => utf_16(true, u16::from_le_bytes),
            [0xfe, 0xff, rest @ ..] if is_text(rest) => utf_16(true, u16::from_be_bytes),
            _ if zeros == [false, true].repeat(4) => utf_16(false, u16::from_le_bytes),
            _ if zeros == [true, false].repeat(4) => utf_16(false, u16::from_be_bytes),
            _ => Self::Plain,
        }
    }

    const fn bom_length(&self) -> usize {
        match self {
            Self::Utf8WithBom => 3,
            Self::Utf16 { has_bom: true, .. } => 2,
            _ => 0,
        }
    }
}

struct Utf16Reader<R> {
    input: R,
    decode_unit: fn([u8; 2]) -> u16,
    /// Converted text that was not read yet.
    text: Cursor<Vec<u8>>,
    /// A high surrogate from the end of the previous chunk. Its low surrogate starts the next chunk.
    high_surrogate: Option<u16>,
}

impl<R: BufRead> Utf16Reader<R> {
    fn new(input: R, decode_unit: fn([u8; 2]) -> u16) -> Self {
        Self {
            input,
            decode_unit,
            text: Cursor::default(),
            high_surrogate: None,
        }
    }

    /// Converts the next chunk. At the end of the input, `text` is left empty.
    fn decode_next_chunk(&mut self) -> io::Result<()> {
        let mut bytes = Vec::new();
        (&mut self.input).take(HEAD_BYTES).read_to_end(&mut bytes)?;
        let (pairs, odd) = bytes.as_chunks::<2>();
        let invalid = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "the file looks like UTF-16, but contains invalid UTF-16",
            )
        };
        if !odd.is_empty() {
            return Err(invalid());
        }
        let mut units: Vec<u16> = self.high_surrogate.take().into_iter().collect();
        units.extend(pairs.iter().map(|pair| (self.decode_unit)(*pair)));
        let has_more = !pairs.is_empty();
        // A surrogate pair may straddle two chunks, so hold back a trailing high surrogate.
        self.high_surrogate = units.pop_if(|last| has_more && (0xd800..0xdc00).contains(last));
        let text: Result<String, _> = char::decode_utf16(units).collect();
        self.text = Cursor::new(text.map_err(|_| invalid())?.into_bytes());
        Ok(())
    }
}

impl<R: BufRead> Read for Utf16Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.text.read(buffer)?;
        if read > 0 || buffer.is_empty() {
            return Ok(read);
        }
        self.decode_next_chunk()?;
        self.text.read(buffer)
    }
}
