//! Clock skews of node processes.
//!
//! A [`Skew`] is plain data, from which the node's process computes its offset whenever it reads a
//! clock (see `cluster/clocks` in the harness). The controller therefore need not update a drifting clock.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tribunal_results::options::{DurationRange, HumanDuration};

/// The maximum clock offset. It keeps skewed times between the years 1970 and 2262.
pub const MOVED_MAX: Duration = Duration::from_secs(20 * 365 * 24 * 60 * 60);

/// An operating-system clock to which a skew can be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ClockKind {
    /// The wall clock: `CLOCK_REALTIME` and its coarse variant, `gettimeofday`, `time`.
    Realtime,
    /// The time since the machine started: `CLOCK_MONOTONIC`, raw and coarse, and `CLOCK_BOOTTIME`.
    Monotonic,
}

/// The difference between a process's clocks and the machine's: `offset_ns` plus the drift since
/// the skew started. If `half_period_ns` is set, the offset switches on and off at that interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skew {
    /// The clocks to which the skew applies.
    pub clocks: Vec<ClockKind>,
    /// The clock offset in nanoseconds: positive if the clock is ahead, negative if it is behind.
    pub offset_ns: i64,
    /// The drift in nanoseconds per second: positive for a fast clock, negative for a slow one.
    pub drift_ppb: i64,
    /// Length of the alternating phases with and without the offset, in ns. With 0, the offset is
    /// constant.
    pub half_period_ns: u64,
}

/// The state of a node process's clocks, as the controller reads it from the process's memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClockReading {
    /// The process id.
    pub pid: u32,
    /// The active skew, read back from the process's memory; `None` if the clocks are correct.
    pub skew: Option<Skew>,
    /// Number of clock readings that the last skew changed.
    pub moved_readings: u64,
    /// The offset that was added to the most recent skewed clock reading, in nanoseconds.
    pub last_moved_by_ns: i64,
}

/// Which processes of a node the last skew reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockCoverage {
    /// The number of skewed clock readings of each program that made any.
    pub readings_by_program: BTreeMap<String, u64>,
    /// The number of processes that ran with the clocks of the machine during the skew.
    pub unpatched_processes: u64,
    /// The programs of these processes, each with the reason.
    pub unpatched_programs: BTreeMap<String, String>,
    /// Why the kernel may have compared a deadline of the node with the machine's clock.
    pub untranslated_deadlines: Option<String>,
}

/// A range of clock offsets with a direction: `10s..60s` is ahead, `-10s` behind, `±10s` either.
#[derive(Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(with = "String", title = "clock offset")]
pub struct ClockOffsetRange {
    /// The range of the offset's absolute value.
    pub by: DurationRange,
    /// Whether the clock is ahead (`true`) or behind (`false`). With `None`, either is chosen at
    /// random.
    pub ahead: Option<bool>,
}

impl ClockOffsetRange {
    /// Returns a signed offset in nanoseconds. `fraction` selects its size, from 0 (the minimum of
    /// the range) to 1 (the maximum). `default_ahead` sets the direction if the range has none.
    pub fn draw_ns(&self, fraction: f64, default_ahead: bool) -> i64 {
        let by = i64::try_from(self.by.at(fraction).as_nanos()).unwrap_or(i64::MAX);
        if self.ahead.unwrap_or(default_ahead) {
            by
        } else {
            -by
        }
    }
}

impl fmt::Display for ClockOffsetRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.ahead {
            Some(true) => "+",
            Some(false) => "-",
            None => "±",
        };
        write!(f, "{sign}{}", self.by)
    }
}

impl Serialize for ClockOffsetRange {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ClockOffsetRange {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(d)?;
        let text = value.as_str().ok_or_else(|| {
            D::Error::custom(format!(
                "must be a duration with a unit, such as 10s, -10s or ±100ms..60s, not {value}"
            ))
        })?;
        let (ahead, rest) = match text.trim_start().chars().next() {
            Some('±') => (None, text.trim_start().trim_start_matches('±')),
            Some('-') => (Some(false), &text.trim_start()[1..]),
            Some('+') => (Some(true), &text.trim_start()[1..]),
            _ => (Some(true), text),
        };
        let by =
            DurationRange::deserialize(serde::de::value::StrDeserializer::<D::Error>::new(rest))?;
        if by.to.0.is_zero() || by.to.0 > MOVED_MAX {
            return Err(D::Error::custom(format!(
                "{text:?} must be greater than zero and at most {}h, such as 10s, -10s or \
                 ±100ms..60s",
                MOVED_MAX.as_secs() / 3600,
            )));
        }
        Ok(Self { by, ahead })
    }
}

/// Formats nanoseconds as a signed duration such as `-1500ms`, truncated to microseconds.
pub fn signed(ns: i64) -> String {
    let sign = if ns < 0 { "-" } else { "+" };
    format!(
        "{sign}{}",
        HumanDuration(Duration::from_nanos(ns.unsigned_abs() / 1_000 * 1_000))
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(text: &str) -> Result<ClockOffsetRange, String> {
        serde_json::from_value(json!(text)).map_err(|e: serde_json::Error| e.to_string())
    }

    #[test]
    fn an_offset_has_a_fixed_or_random_direction() {
        let second = 1_000_000_000;
        assert_eq!(parse("10s").unwrap().draw_ns(0.5, false), 10 * second);
        assert_eq!(parse("+10s").unwrap().draw_ns(0.5, false), 10 * second);
        assert_eq!(parse("-1s..3s").unwrap().draw_ns(0.5, true), -2 * second);
        let either = parse("±1s..3s").unwrap();
        assert_eq!(either.draw_ns(1.0, true), 3 * second);
        assert_eq!(either.draw_ns(0.0, false), -second);
        for text in ["10s", "-1s..3s", "±1s..3s"] {
            let again = serde_json::to_value(parse(text).unwrap()).unwrap();
            assert_eq!(
                serde_json::from_value::<ClockOffsetRange>(again).unwrap(),
                parse(text).unwrap()
            );
        }
    }

    #[test]
    fn a_move_by_zero_or_by_more_than_twenty_years_is_refused() {
        assert!(parse("0s").unwrap_err().contains("greater than zero"));
        assert!(parse("999999h").unwrap_err().contains("at most"));
        assert!(parse("±").is_err());
    }

    #[test]
    fn a_negative_offset_is_written_with_its_sign() {
        assert_eq!(signed(-1_500_000_000), "-1500ms");
    }
}
