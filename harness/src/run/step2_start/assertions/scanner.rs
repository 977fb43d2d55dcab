//! Splits the output of an SDK into JSON objects, in bounded memory.
//!
//! Line ends do not delimit objects reliably: the threads of some SDKs write an object and its
//! newline separately, and a killed process leaves half a line.

use serde_json::Value as Json;

/// The key that marks an assertion record.
pub(super) const ASSERT: &str = "antithesis_assert";
/// The longest field of an object, in bytes. A longer one is replaced by a preview, and scanning
/// continues, because the fields that decide an assertion may follow its `details`.
const FIELD_MAX: usize = 16 << 10;
const FIELD_PREVIEW: usize = 1 << 10;
/// The longest object after its fields were shortened, in bytes.
const OBJECT_MAX: usize = 256 << 10;
/// The maximum nesting depth. More deeply nested fields are replaced by a preview, since JSON
/// parsers reject them.
const DEPTH_MAX: u32 = 64;
/// The depth of the fields in `{"antithesis_assert":{"field":…}}`.
const FIELD_DEPTH: u32 = 2;

/// A part of the output.
#[derive(Debug, Default)]
pub(super) struct Segment {
    /// An object with balanced brackets, an unfinished one, or the text between objects.
    pub(super) bytes: Vec<u8>,
    /// Whether the key that marks an assertion record occurred in bytes that were dropped from this
    /// segment.
    pub(super) omits_assertion: bool,
}

#[derive(Debug, Default)]
pub(super) struct ObjectScanner {
    segment: Segment,
    depth: u32,
    in_string: bool,
    is_escaped: bool,
    /// Where the value of the current field begins in the segment.
    field_start: Option<usize>,
    is_field_cut: bool,
    /// The length of the prefix of `ASSERT` that the last bytes match.
    matched: usize,
}

impl ObjectScanner {
    /// Consumes the next byte, and returns the segment that it completes, if any.
    pub(super) fn push_byte(&mut self, byte: u8) -> Option<Segment> {
        // Zero bytes also end a segment. They appear when a writer continues at its old offset
        // after another process has truncated the file.
        if byte == b'\n' || byte == 0 {
            return self.take_segment();
        }
        if self.depth == 0 {
            let text = (byte == b'{').then(|| self.take_segment()).flatten();
            self.depth = u32::from(byte == b'{');
            self.append_byte(byte);
            return text;
        }
        if self.in_string {
            self.in_string = self.is_escaped || byte != b'"';
            self.is_escaped = !self.is_escaped && byte == b'\\';
            self.append_byte(byte);
            return None;
        }
        if self.depth == FIELD_DEPTH && matches!(byte, b',' | b'}' | b']') {
            self.finish_field();
        }
        match byte {
            b'"' => self.in_string = true,
            b'{' | b'[' => self.depth = self.depth.saturating_add(1),
            b'}' | b']' => self.depth -= 1,
            _ => {}
        }
        self.append_byte(byte);
        if self.depth == FIELD_DEPTH && byte == b':' && self.field_start.is_none() {
            self.field_start = Some(self.segment.bytes.len());
        }
        (self.depth == 0).then(|| self.take_segment()).flatten()
    }

    /// Returns the unfinished segment, if any, and resets the scanner.
    pub(super) fn take_segment(&mut self) -> Option<Segment> {
        if self.segment.bytes.is_empty() {
            return None;
        }
        let segment = std::mem::take(self).segment;
        (!segment.bytes.trim_ascii().is_empty()).then_some(segment)
    }

    fn append_byte(&mut self, byte: u8) {
        let length = self.segment.bytes.len();
        if let Some(start) = self.field_start {
            self.is_field_cut |= length - start >= FIELD_MAX || self.depth > DEPTH_MAX;
        }
        let is_omitted = self.is_field_cut || length >= OBJECT_MAX;
        let name = ASSERT.as_bytes();
        self.matched = if name.get(self.matched) == Some(&byte) {
            self.matched + 1
        } else {
            usize::from(name.first() == Some(&byte))
        };
        self.segment.omits_assertion |= is_omitted && self.matched == name.len();
        if !is_omitted {
            self.segment.bytes.push(byte);
        }
    }

    /// Ends the current field. If its value was too long or too deep, replaces it with a preview.
    fn finish_field(&mut self) {
        let is_cut = std::mem::take(&mut self.is_field_cut);
        if let Some(start) = self.field_start.take().filter(|_| is_cut) {
            let value = self.segment.bytes.split_off(start);
            let name = ASSERT.as_bytes();
            self.segment.omits_assertion |= memchr::memmem::find(&value, name).is_some();
            let head = tribunal_results::text::cut::keep_head(&value, FIELD_PREVIEW);
            let preview = format!("{}…", head.trim_ascii());
            let preview = Json::from(preview).to_string();
            self.segment.bytes.extend(preview.bytes());
        }
    }
}
