//! The nodes' logs with the time of each line, so that the page can show the lines around an operation.
//!
//! A line has the time at which Tribunal saw it, since faults may skew the node's own clock. Only if
//! that was not recorded, as in a deterministic run, the line's timestamp is parsed.

use jiff::civil::Date;

use super::RunReport;
use super::text::clip;
use crate::text::output::strip_colours;
use crate::{Nanos, NodeId};

/// The maximum number of embedded lines per node.
const LINES_MAX: usize = 4_000;
/// The maximum number of embedded characters, over all nodes.
const CHARS_MAX: usize = 400_000;
const LINE_MAX: usize = 400;
/// A timestamp must start within this many bytes of the start of its line.
const TIMESTAMP_OFFSET_MAX: usize = 40;
/// A log timestamp is ignored if it is more than this many nanoseconds before the start or after
/// the end of the history.
const TIME_TOLERANCE: Nanos = 60_000_000_000;

/// A line, with its time since the run's origin if that is known.
pub(super) type LogLine = (Option<Nanos>, String);

/// The end of a node's output, the oldest line first.
#[derive(Clone, Debug, serde::Serialize)]
pub struct TimedLog {
    pub node: NodeId,
    pub lines: Vec<LogLine>,
}

/// The last lines of each node, within the limits.
pub(super) fn node_log_tails(report: &RunReport<'_>) -> Vec<TimedLog> {
    let chars_max = CHARS_MAX / report.logs.len().max(1);
    let logs = report.logs.iter();
    logs.map(|log| TimedLog {
        node: log.node.clone(),
        lines: log_tail(report, &log.lines, LINES_MAX, chars_max),
    })
    .collect()
}

/// The last lines of a log, up to `lines_max` lines and `chars_max` characters.
pub(super) fn log_tail(
    report: &RunReport<'_>,
    log_lines: &[LogLine],
    lines_max: usize,
    chars_max: usize,
) -> Vec<LogLine> {
    let origin = find_timestamp(&report.info.started);
    let end = report.history.end().map_or(0, |stamp| stamp.time);
    let mut remaining = chars_max;
    let mut lines = Vec::new();
    // Go backwards, so that the limits drop the oldest lines.
    for (time, line) in log_lines.iter().rev().take(lines_max) {
        let line = &*strip_colours(line);
        let text = clip(line, LINE_MAX).into_owned();
        let Some(rest) = remaining.checked_sub(text.chars().count() + 1) else {
            break;
        };
        remaining = rest;
        lines.push((time.or_else(|| time_since_origin(origin?, line, end)), text));
    }
    lines.reverse();
    lines
}

/// Returns a log line's timestamp in nanoseconds since the run's origin. Returns `None` if it has
/// none, or if it is more than [`TIME_TOLERANCE`] outside the history.
fn time_since_origin(origin: i128, line: &str, end: Nanos) -> Option<Nanos> {
    let time = find_timestamp(line)? - origin;
    let accepted = -i128::from(TIME_TOLERANCE)..=i128::from(end) + i128::from(TIME_TOLERANCE);
    accepted
        .contains(&time)
        .then(|| u64::try_from(time).unwrap_or(0))
}

/// The first timestamp near the beginning of a text, in nanoseconds since 1970. The format is ISO
/// 8601; a space instead of the T, slashes instead of dashes, and a decimal comma are allowed.
/// Without an offset, it is UTC.
fn find_timestamp(text: &str) -> Option<i128> {
    let bytes = text.as_bytes();
    (0..bytes.len().min(TIMESTAMP_OFFSET_MAX)).find_map(|at| parse_timestamp(bytes.get(at..)?))
}

fn parse_timestamp(text: &[u8]) -> Option<i128> {
    const PATTERN: &[u8] = b"dddd-dd-ddTdd:dd:dd";
    let head = text.get(..PATTERN.len())?;
    let is_match = head
        .iter()
        .zip(PATTERN)
        .all(|(byte, expected)| match expected {
            b'd' => byte.is_ascii_digit(),
            b'-' => matches!(byte, b'-' | b'/'),
            b'T' => matches!(byte, b'T' | b' '),
            _ => byte == expected,
        });
    let number = |from: usize, to: usize| -> i128 {
        let digits = head.get(from..to).unwrap_or_default().iter();
        digits.fold(0, |n, digit| n * 10 + i128::from(digit - b'0'))
    };
    if !is_match {
        return None;
    }
    let day = Date::new(number(0, 4) as i16, number(5, 7) as i8, number(8, 10) as i8).ok()?;
    let midnight = i128::from(day.duration_since(Date::constant(1970, 1, 1)).as_secs());
    let seconds = midnight + number(11, 13) * 3_600 + number(14, 16) * 60 + number(17, 19);
    let rest = text.get(PATTERN.len()..).unwrap_or_default();
    let (nanos, rest) = parse_fraction(rest);
    Some((seconds - parse_utc_offset(rest)) * 1_000_000_000 + nanos)
}

/// Parses an optional fraction of a second. Returns it in nanoseconds, with the remaining text.
fn parse_fraction(text: &[u8]) -> (i128, &[u8]) {
    let Some((b'.' | b',', digits)) = text.split_first() else {
        return (0, text);
    };
    let count = digits.iter().take_while(|b| b.is_ascii_digit()).count();
    let (digits, rest) = digits.split_at(count);
    // Pad or truncate to exactly nine digits.
    let padded = digits
        .iter()
        .copied()
        .chain(std::iter::repeat(b'0'))
        .take(9);
    let nanos = padded.fold(0, |n, digit| n * 10 + i128::from(digit - b'0'));
    (nanos, rest)
}

/// Parses a UTC offset such as `+02:00` or `-0730` into seconds. Returns 0 for anything else.
fn parse_utc_offset(text: &[u8]) -> i128 {
    let Some((&sign @ (b'+' | b'-'), rest)) = text.split_first() else {
        return 0;
    };
    let digits: Vec<i128> = rest
        .iter()
        .filter(|b| **b != b':')
        .take(4)
        .map_while(|b| b.is_ascii_digit().then(|| i128::from(b - b'0')))
        .collect();
    let [h1, h0, m1, m0] = *digits else {
        return 0;
    };
    let seconds = (h1 * 10 + h0) * 3_600 + (m1 * 10 + m0) * 60;
    if sign == b'-' { -seconds } else { seconds }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_logs_write_them() {
        let at = 1_795_432_922_340_000_000;
        for text in [
            "2026-11-23T11:22:02.340Z n1 is up",
            "2026/11/23 11:22:02.340000 [raft] up",
            "[2026-11-23 11:22:02,340] INFO up",
            "2026-11-23T13:22:02.34+02:00 INFO",
            "I 2026-11-23T09:52:02.340-0130 up",
        ] {
            assert_eq!(find_timestamp(text), Some(at), "{text}");
        }
        assert_eq!(find_timestamp("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(
            find_timestamp("2024-02-29T00:00:00Z"),
            Some(1_709_164_800_000_000_000)
        );
        for text in ["", "link to n2 is up", "2026-13-01T00:00:00Z", "2026-11-23"] {
            assert_eq!(find_timestamp(text), None, "{text}");
        }
    }

    #[test]
    fn a_time_far_outside_the_record_is_none() {
        let origin = find_timestamp("2026-11-23T11:22:02Z").unwrap();
        assert_eq!(
            time_since_origin(origin, "2026-11-23T11:22:03Z x", 5),
            Some(1_000_000_000)
        );
        assert_eq!(
            time_since_origin(origin, "2026-11-23T11:22:01Z x", 5),
            Some(0)
        );
        assert_eq!(time_since_origin(origin, "2026-11-23T13:22:02Z x", 5), None);
    }
}
