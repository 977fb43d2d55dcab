//! Formats of single values in suites. Each format parses a value, describes errors, and provides a
//! schema.
//!
//! To apply a format to a field, write `#[serde(with = "As::<IntegerFormat<1, 50>>")]`.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value as Json;

use super::{DurationRange, HumanDuration};
use crate::text::is_name_character;

/// The longest duration that is accepted.
const TIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// The maximum length of a suite or run name, in bytes. It is limited because these names become
/// parts of file names.
const NAME_MAX: usize = 100;
/// The highest rate that is accepted, in operations per second.
const RATE_MAX: f64 = 1_000_000.0;

/// The format of a value.
pub trait ValueFormat {
    /// The parsed value.
    type Value;

    /// Parses a value.
    ///
    /// # Errors
    /// If the value is invalid. The message is a phrase such as `must be …`, to which the caller
    /// prepends the field's name.
    fn read(value: &Json) -> Result<Self::Value, String>;

    /// The schema of valid values.
    fn schema() -> Schema;
}

/// An adapter that applies the value format `F` to a field, both when serde parses it and in the
/// JSON schema.
pub struct As<F>(PhantomData<F>);

impl<F: ValueFormat> As<F> {
    /// Serializes the value with its own `Serialize` implementation.
    pub fn serialize<T: Serialize, S: Serializer>(
        value: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        value.serialize(serializer)
    }

    /// Deserializes the value with the format `F`.
    pub fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: TryFrom<F::Value>,
        D: Deserializer<'de>,
    {
        let value = F::read(&Json::deserialize(deserializer)?).map_err(D::Error::custom)?;
        T::try_from(value).map_err(|_| D::Error::custom("is too large for this machine"))
    }
}

impl<F: ValueFormat> JsonSchema for As<F> {
    fn schema_name() -> Cow<'static, str> {
        std::any::type_name::<F>().into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        F::schema()
    }
}

/// Describes a value for error messages.
pub fn describe(value: &Json) -> String {
    match value {
        Json::Null => "nothing".into(),
        Json::Array(_) => "a list".into(),
        Json::Object(_) => "a mapping".into(),
        scalar => scalar.to_string(),
    }
}

/// An integer within limits.
pub struct IntegerFormat<const MIN: u64, const MAX: u64>;

impl<const MIN: u64, const MAX: u64> ValueFormat for IntegerFormat<MIN, MAX> {
    type Value = u64;

    fn read(value: &Json) -> Result<u64, String> {
        let number = value.as_u64().filter(|n| (MIN..=MAX).contains(n));
        number.ok_or_else(|| {
            let actual = describe(value);
            format!("must be a whole number from {MIN} to {MAX}, not {actual}")
        })
    }

    fn schema() -> Schema {
        json_schema!({ "type": "integer", "minimum": MIN, "maximum": MAX })
    }
}

/// A rate in operations per second.
pub struct RateFormat;

impl ValueFormat for RateFormat {
    type Value = f64;

    fn read(value: &Json) -> Result<f64, String> {
        let rate = value.as_f64().filter(|n| *n > 0.0 && *n <= RATE_MAX);
        rate.ok_or_else(|| {
            let actual = describe(value);
            format!("must be a number greater than 0 and at most {RATE_MAX}, not {actual}")
        })
    }

    fn schema() -> Schema {
        json_schema!({ "type": "number", "exclusiveMinimum": 0, "maximum": RATE_MAX })
    }
}

/// The format of a fraction that is greater than 0 and at most 1.
pub struct ShareFormat;

impl ValueFormat for ShareFormat {
    type Value = f64;

    fn read(value: &Json) -> Result<f64, String> {
        let share = value.as_f64().filter(|n| *n > 0.0 && *n <= 1.0);
        share.ok_or_else(|| {
            let actual = describe(value);
            format!("must be a number greater than 0 and at most 1, not {actual}")
        })
    }

    fn schema() -> Schema {
        json_schema!({ "type": "number", "exclusiveMinimum": 0, "maximum": 1 })
    }
}

/// A duration, which may be zero.
pub struct DurationFormat;

impl ValueFormat for DurationFormat {
    type Value = HumanDuration;

    fn read(value: &Json) -> Result<HumanDuration, String> {
        round_and_check_duration(HumanDuration::deserialize(value).map_err(|e| e.to_string())?)
    }

    fn schema() -> Schema {
        let number = r"([0-9]+(\.[0-9]*)?|\.[0-9]+)";
        let unit = "(h|hrs?|hours?|m|mins?|minutes?|[muµn]?(s|secs?)|(milli|micro|nano)?seconds?|(milli|micro|nano)s?)";
        let clock = r"[0-9]+:[0-9]+:[0-9]+(\.[0-9]+)?\s*";
        let pattern = format!(r"^\s*\+?(({number}\s*{unit}\s*)+|{clock})$");
        json_schema!({ "title": "duration", "anyOf": [{ "type": "string", "pattern": pattern }, { "const": 0 }] })
    }
}

/// A duration greater than zero.
pub struct PositiveDurationFormat;

impl ValueFormat for PositiveDurationFormat {
    type Value = HumanDuration;

    fn read(value: &Json) -> Result<HumanDuration, String> {
        let time = DurationFormat::read(value)?;
        match time.0.is_zero() {
            true => Err("must be greater than zero".into()),
            false => Ok(time),
        }
    }

    fn schema() -> Schema {
        DurationFormat::schema()
    }
}

/// A range of durations.
pub struct DurationRangeFormat;

impl ValueFormat for DurationRangeFormat {
    type Value = DurationRange;

    fn read(value: &Json) -> Result<DurationRange, String> {
        if !value.is_string() {
            let actual = describe(value);
            return Err(format!(
                "must be a range of times such as 200ms..600ms, not {actual}"
            ));
        }
        let range = DurationRange::deserialize(value).map_err(|e| e.to_string())?;
        Ok(DurationRange {
            from: round_and_check_duration(range.from)?,
            to: round_and_check_duration(range.to)?,
        })
    }

    fn schema() -> Schema {
        json_schema!({ "title": "duration range", "type": "string" })
    }
}

/// Rounds a duration to microseconds, so that it is unchanged after being printed and parsed again.
/// Fails if it exceeds [`TIME_MAX`].
fn round_and_check_duration(time: HumanDuration) -> Result<HumanDuration, String> {
    let micros = time.0.as_nanos().saturating_add(500) / 1000;
    let rounded = HumanDuration(Duration::from_micros(
        u64::try_from(micros).unwrap_or(u64::MAX),
    ));
    match rounded.0 <= TIME_MAX {
        true => Ok(rounded),
        false => Err(format!("must be at most 24h, not {rounded}")),
    }
}

/// The name of a suite or run, which becomes part of file names.
pub struct FileNameFormat;

impl ValueFormat for FileNameFormat {
    type Value = String;

    fn read(value: &Json) -> Result<String, String> {
        if let Some(name) = value.as_str()
            && name.len() > NAME_MAX
        {
            return Err(format!(
                "must fit in a file name: up to {NAME_MAX} bytes, not {}",
                name.len()
            ));
        }
        let name = value.as_str().filter(|name| {
            name.starts_with(char::is_alphanumeric) && name.chars().all(is_name_character)
        });
        name.map(str::to_owned).ok_or_else(|| {
            let actual = describe(value);
            format!(
                "must fit in a file name: up to {NAME_MAX} letters, digits, `-`, `_`, `+` and `.`, \
                 beginning with a letter or digit, not {actual}"
            )
        })
    }

    fn schema() -> Schema {
        // Not all validators know Unicode's classes, so the pattern restricts only ASCII.
        let pattern = r"^([A-Za-z0-9]|[^\x00-\x7f])([A-Za-z0-9_.+-]|[^\x00-\x7f]){0,99}$";
        json_schema!({ "type": "string", "pattern": pattern })
    }
}
