//! Parses the options of workloads, targets and faults. Errors give the path of the invalid field.

use std::fmt;
use std::time::Duration;

use jiff::fmt::friendly::SpanParser;
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value as Json;

#[doc(hidden)]
pub mod forms;
mod schema;

#[doc(hidden)]
pub use schema::OptionsSchema;

/// A missing, unknown or invalid field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct OptionError {
    /// The path within the options, such as `keys` or `links[2]`; empty for the options themselves.
    pub path: String,
    /// A description of the error.
    pub message: String,
}

impl OptionError {
    /// Creates an error for the field at `path`.
    pub fn new(path: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            path: path.into(),
            message: message.into(),
        }
    }
}

/// Parses options; `null` stands for no options.
///
/// # Errors
/// The first invalid field.
pub fn decode<T: DeserializeOwned>(options: &Json) -> Result<T, OptionError> {
    let empty = Json::Object(serde_json::Map::new());
    let options = if options.is_null() { &empty } else { options };
    serde_path_to_error::deserialize(options).map_err(|e| {
        let path = e.path().to_string();
        OptionError {
            path: if path == "." { String::new() } else { path },
            message: e.inner().to_string(),
        }
    })
}

/// A duration, written with its unit: `250ms`, `1.5s`, `2min`, `1m30s`, `1h 5m`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, JsonSchema)]
#[schemars(with = "forms::As<forms::DurationFormat>")]
#[doc(hidden)]
pub struct HumanDuration(pub Duration);

impl HumanDuration {
    /// A duration in milliseconds.
    pub const fn millis(ms: u64) -> Self {
        Self(Duration::from_millis(ms))
    }

    /// Parses a duration in jiff's [friendly format](jiff::fmt::friendly), with units up to hours.
    ///
    /// # Errors
    /// If `text` is not a duration. The message shows valid examples.
    pub fn parse(text: &str) -> Result<Self, String> {
        parse_duration(text.trim()).map(Self).ok_or_else(|| {
            format!("{text:?} is not a length of time; write it as 250ms, 1.5s, 2m or 1m30s")
        })
    }
}

fn parse_duration(text: &str) -> Option<Duration> {
    // jiff treats a comma as a decimal point, and would read `1,000ms` as one millisecond.
    if text.contains(',') {
        return None;
    }
    let parse = |text: &str| SpanParser::new().parse_unsigned_duration(text).ok();
    let number = text.trim_end_matches(char::is_alphabetic);
    // If the duration is one number and one unit, parse the number here, because jiff rejects some
    // forms that scripts produce: `.5s`, `5.s`, and more than nine decimal places. Exponents are
    // still not accepted.
    match number.trim_end().parse::<f64>() {
        Ok(factor) if !number.contains(char::is_alphabetic) => {
            let unit = parse(&format!("1{}", text.strip_prefix(number)?))?;
            Duration::try_from_secs_f64(factor * unit.as_secs_f64()).ok()
        }
        _ => parse(text),
    }
}

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let us = self.0.as_micros();
        match us {
            0 => f.write_str("0s"),
            _ if us.is_multiple_of(1_000_000) => write!(f, "{}s", us / 1_000_000),
            _ if us.is_multiple_of(1_000) => write!(f, "{}ms", us / 1_000),
            _ => write!(f, "{us}us"),
        }
    }
}

impl Serialize for HumanDuration {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for HumanDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Json::deserialize(deserializer)? {
            Json::String(text) => Self::parse(&text).map_err(D::Error::custom),
            Json::Number(n) if n.as_u64() == Some(0) => Ok(Self::default()),
            Json::Number(n) => Err(D::Error::custom(format!(
                "{n} has no unit; write {n}ms or {n}s"
            ))),
            other => Err(D::Error::custom(format!("{other} is not a length of time"))),
        }
    }
}

/// A rate in bytes per second, written with its unit: `64kB/s`, `1MB/s`, `10Mbit/s`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, JsonSchema)]
#[schemars(with = "String", title = "byte rate")]
#[doc(hidden)]
pub struct ByteRate(pub u64);

impl ByteRate {
    /// Each unit with its value in bytes per second. `B/s` must be last, since it is a suffix of
    /// other units.
    const UNITS: [(&str, f64); 7] = [
        ("GB/s", 1e9),
        ("MB/s", 1e6),
        ("kB/s", 1e3),
        ("Gbit/s", 1.25e8),
        ("Mbit/s", 1.25e5),
        ("kbit/s", 125.0),
        ("B/s", 1.0),
    ];

    /// Parses a number with a unit.
    ///
    /// # Errors
    /// If `text` is not a rate. The message shows valid examples.
    pub fn parse(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not a rate; write it as 64kB/s, 1MB/s or 10Mbit/s");
        let trimmed = text.trim();
        let unit = |(unit, bytes): &(&str, f64)| Some((trimmed.strip_suffix(unit)?, *bytes));
        let (number, bytes) = Self::UNITS.iter().find_map(unit).ok_or_else(invalid)?;
        let number: f64 = number.trim().parse().map_err(|_| invalid())?;
        let rate = (number * bytes).round();
        // An `f64` represents integers exactly only up to 2^53.
        match (0.0..=9e15).contains(&rate) {
            true => Ok(Self(rate as u64)),
            false => Err(invalid()),
        }
    }
}

impl fmt::Display for ByteRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => f.write_str("0B/s"),
            n if n.is_multiple_of(1_000_000_000) => write!(f, "{}GB/s", n / 1_000_000_000),
            n if n.is_multiple_of(1_000_000) => write!(f, "{}MB/s", n / 1_000_000),
            n if n.is_multiple_of(1_000) => write!(f, "{}kB/s", n / 1_000),
            n => write!(f, "{n}B/s"),
        }
    }
}

impl Serialize for ByteRate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ByteRate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

/// An inclusive range of durations, such as `500ms..2s`, or a single duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(with = "forms::As<forms::DurationRangeFormat>")]
#[doc(hidden)]
pub struct DurationRange {
    /// The shortest duration.
    pub from: HumanDuration,
    /// The longest duration.
    pub to: HumanDuration,
}

impl DurationRange {
    /// A range in milliseconds.
    pub const fn millis(from: u64, to: u64) -> Self {
        Self {
            from: HumanDuration::millis(from),
            to: HumanDuration::millis(to),
        }
    }

    /// Returns the duration at `fraction` of the way through the range: 0 gives the shortest
    /// duration, and 1 the longest.
    pub fn at(&self, fraction: f64) -> Duration {
        let width = self.to.0.saturating_sub(self.from.0);
        self.from.0 + width.mul_f64(fraction.clamp(0.0, 1.0))
    }
}

impl fmt::Display for DurationRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.from == self.to {
            return write!(f, "{}", self.from);
        }
        write!(f, "{}..{}", self.from, self.to)
    }
}

impl Serialize for DurationRange {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DurationRange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let (from, to) = text.split_once("..").unwrap_or((&text, &text));
        let from = HumanDuration::parse(from).map_err(D::Error::custom)?;
        let to = HumanDuration::parse(to).map_err(D::Error::custom)?;
        if from > to {
            return Err(D::Error::custom(format!(
                "the range {text:?} ends before it starts"
            )));
        }
        Ok(Self { from, to })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_one_or_several_units() {
        for (text, micros) in [
            ("7us", 7),
            ("7µs", 7),
            ("250ms", 250_000),
            (" 1.5 s ", 1_500_000),
            (".5s", 500_000),
            ("+5.s", 5_000_000),
            ("0.30000000000000004s", 300_000),
            ("2m", 120_000_000),
            ("2min", 120_000_000),
            ("1m30s", 90_000_000),
            ("2m 1.5s", 121_500_000),
            ("1h 5m", 3_900_000_000),
            ("1 hour 5 minutes", 3_900_000_000),
            ("00:01:30", 90_000_000),
        ] {
            let expected = HumanDuration(Duration::from_micros(micros));
            assert_eq!(HumanDuration::parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_negative_durations_are_rejected() {
        let texts = "|5|s|-1s|-1m30s|1s ago|1,000ms|1e3ms|inf s|1d|1mo|1M|1m30|30s1m|1:30";
        for text in texts.split('|') {
            assert!(HumanDuration::parse(text).is_err(), "{text}");
        }
        assert!(HumanDuration::parse(&format!("{}h", u64::MAX)).is_err());
    }

    #[test]
    fn both_ends_of_a_range_may_have_several_units() {
        let range = DurationRange::deserialize(Json::from("1m 30s .. 2min"));
        assert_eq!(range.unwrap(), DurationRange::millis(90_000, 120_000));
    }

    #[test]
    fn a_rate_is_read_with_its_unit_and_written_back() {
        let parse = |text: &str| ByteRate::parse(text).map(|rate| rate.0);
        assert_eq!(parse("64kB/s"), Ok(64_000));
        assert_eq!(parse("1.5 MB/s"), Ok(1_500_000));
        assert_eq!(parse("8Mbit/s"), Ok(1_000_000));
        assert_eq!(parse("100B/s"), Ok(100));
        for rate in [
            ByteRate(0),
            ByteRate(1),
            ByteRate(64_000),
            ByteRate(3_000_000_000),
        ] {
            assert_eq!(ByteRate::parse(&rate.to_string()), Ok(rate));
        }
        for invalid in ["", "64", "64kB", "fast", "-1kB/s", "1e30GB/s", "NaNB/s"] {
            assert!(parse(invalid).unwrap_err().contains("64kB/s"), "{invalid}");
        }
    }
}
