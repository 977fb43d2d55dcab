//! Amounts of memory and of disk space, such as `4GiB`.

use schemars::{Schema, json_schema};
use serde_json::Value as Json;
use tribunal_results::options::forms::ValueFormat;

/// The range of valid memory limits, in MiB. A process cannot start with less, and a larger value
/// is probably a mistake.
const MIB_RANGE: std::ops::RangeInclusive<u64> = 16..=1_048_576;

/// The memory limit of a process: `4GiB`, or a number of MiB.
pub(crate) struct MemoryFormat;

impl MemoryFormat {
    /// Parses a limit, and returns it in MiB.
    pub(crate) fn parse(text: &str) -> Result<u64, String> {
        let mib = match text.trim().parse() {
            Ok(mib) => Some(mib),
            Err(_) => parse_size(text).ok().map(|bytes| bytes >> 20),
        };
        mib.filter(|mib| MIB_RANGE.contains(mib)).ok_or_else(|| {
            let (min, max) = (MIB_RANGE.start(), MIB_RANGE.end());
            format!(
                "must be a size such as 4GiB, or a whole number of MiB from {min} to {max}, not \
                 {text}"
            )
        })
    }
}

impl ValueFormat for MemoryFormat {
    type Value = u64;

    fn read(value: &Json) -> Result<u64, String> {
        match value {
            Json::String(text) => Self::parse(text),
            other => Self::parse(&other.to_string()),
        }
    }

    fn schema() -> Schema {
        json_schema!({ "type": ["integer", "string"], "minimum": MIB_RANGE.start(), "maximum": MIB_RANGE.end() })
    }
}

/// A number of bytes: `500MB`, `2 GiB`, `1048576`.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let error = || format!("{text:?} is not a size; write 500MB, 2GiB or a number of bytes");
    let text = text.trim();
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let scale: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kb" => 1_000,
        "m" | "mb" => 1_000_000,
        "g" | "gb" => 1_000_000_000,
        "kib" => 1 << 10,
        "mib" => 1 << 20,
        "gib" => 1 << 30,
        _ => return Err(error()),
    };
    let number: u64 = number.parse().map_err(|_| error())?;
    number.checked_mul(scale).ok_or_else(error)
}

#[cfg(test)]
mod tests {
    use super::{MemoryFormat, parse_size as size};

    #[test]
    fn sizes_have_units_of_a_thousand_or_of_1024() {
        assert_eq!(size("500MB"), Ok(500_000_000));
        assert_eq!(size("2 GiB"), Ok(2 << 30));
        assert_eq!(size("17"), Ok(17));
        for wrong in ["", "MB", "-1", "1.5GB", "5TB", "99999999999GB"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_memory_limit_has_a_unit_or_is_in_mib() {
        assert_eq!(MemoryFormat::parse("4GiB"), Ok(4096));
        assert_eq!(MemoryFormat::parse("2048"), Ok(2048));
        for wrong in ["", "15", "1MB", "-20", "9999999"] {
            assert!(MemoryFormat::parse(wrong).is_err(), "{wrong}");
        }
    }
}
