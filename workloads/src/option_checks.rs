//! Checks that the options of several workloads share.

use std::fmt::Display;
use std::ops::RangeInclusive;

use tribunal_results::options::OptionError;

pub(crate) fn check_fraction(path: &str, fraction: f64) -> Result<(), OptionError> {
    if (0.0..=1.0).contains(&fraction) {
        Ok(())
    } else {
        Err(OptionError::new(path, "must be between 0 and 1"))
    }
}

/// Checks the option `value_bytes`, which the harness applies. Both values of a compare-and-set must
/// fit into a message of 1 MiB.
pub(crate) fn check_value_bytes(bytes: Option<usize>) -> Result<(), OptionError> {
    bytes.map_or(Ok(()), |bytes| {
        check_in_range("value_bytes", bytes, 32..=500_000)
    })
}

pub(crate) fn check_in_range<T: PartialOrd + Display>(
    path: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), OptionError> {
    if range.contains(&value) {
        return Ok(());
    }
    let text = format!("must be between {} and {}", range.start(), range.end());
    Err(OptionError::new(path, text))
}
