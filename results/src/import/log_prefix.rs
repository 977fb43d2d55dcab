//! The text before an event in a log: the logger's name, tags and timestamps.

use std::time::Duration;

use jiff::civil::Time;

use crate::history::event::EventType;

/// The prefix of Jepsen's logger names.
const LOGGER: &str = "jepsen.";
const LOG_LEVELS: [&str; 5] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR"];
/// A thread reads the clock before it waits for the log, so timestamps may lag a little.
const LAG_MAX_MS: i128 = 500;
const DAY_MS: i128 = 86_400_000;

/// Splits a message into its prefix and its event. Returns `None` for other messages, including
/// prose that quotes an event. `is_logged` says whether Jepsen's logger prefix was already removed.
pub(super) fn split_event(message: &str, is_logged: bool) -> Option<(&str, &str)> {
    let mut event = message;
    let (process, kind) = loop {
        let (word, rest) = split_first_word(event);
        let (next, _) = split_first_word(rest);
        if next.is_empty() {
            return None;
        }
        if next.len() > 1 && next.starts_with(':') && !is_process(next) {
            break (word, next);
        }
        event = rest;
    };
    let prefix = message.strip_suffix(event)?.trim();
    let has_type = kind
        .strip_prefix(':')
        .and_then(EventType::from_name)
        .is_some();
    let is_event =
        if prefix.starts_with('[') && prefix.ends_with(']') && parse_event_time(prefix).is_some() {
            // A malformed event counts too, so that it is reported.
            is_process(process) || has_type
        } else {
            is_process(process) && has_type && is_event_prefix(prefix, is_logged)
        };
    is_event.then_some((prefix, event))
}

pub(super) fn is_process(word: &str) -> bool {
    word.parse::<u64>().is_ok() || word.ends_with("nemesis")
}

fn is_event_prefix(prefix: &str, is_logged: bool) -> bool {
    let is_in_list = prefix.rfind('[') > prefix.rfind(']');
    if is_in_list || prefix.starts_with([';', '#', '/', '{', ':']) {
        return false;
    }
    let unbracketed = prefix.rsplit(']').next().unwrap_or_default();
    let mut words = unbracketed.split_whitespace();
    if is_logged {
        words.all(|word| word.contains(char::is_numeric) || !word.contains(char::is_alphabetic))
    } else {
        words
            .next_back()
            .is_none_or(|word| LOG_LEVELS.contains(&word) || !word.chars().all(char::is_alphabetic))
    }
}

/// Parses a number before an event, such as `[ 1000 ]`: nanoseconds, or seconds with a fraction.
pub(super) fn parse_event_time(prefix: &str) -> Option<i64> {
    let number = prefix
        .rsplit('[')
        .next()?
        .trim_end_matches([']', ':'])
        .trim();
    number.parse::<i64>().ok().or_else(|| {
        let time = Duration::try_from_secs_f64(number.parse().ok()?).ok()?;
        i64::try_from(time.as_nanos()).ok()
    })
}

/// Checks that the lines of a log are in the order of their timestamps. These show when a line was
/// logged, on a clock that may be set back, so they are not used to sort events.
#[derive(Default)]
pub(super) struct TimestampOrder {
    latest: Option<Time>,
}

impl TimestampOrder {
    pub(super) fn check_timestamp(&mut self, prefix: &str) -> Result<(), String> {
        let Some(time) = parse_time_of_day(prefix) else {
            return Ok(());
        };
        let latest = self.latest.unwrap_or(time);
        // Dates have too many formats, so take the shorter way around midnight.
        let lag = latest.duration_since(time).as_millis().rem_euclid(DAY_MS);
        if lag == 0 || lag > DAY_MS / 2 {
            self.latest = Some(time);
        } else if lag > LAG_MAX_MS {
            return Err(format!(
                "the timestamps contradict the order of the file: {time} follows {latest}. Check \
                 history.edn instead, or sort the lines if their timestamps are right"
            ));
        }
        Ok(())
    }
}

/// Finds the last time such as `10:00:01,250`.
fn parse_time_of_day(prefix: &str) -> Option<Time> {
    prefix
        .rsplit(|c: char| !c.is_ascii_digit() && !":.,".contains(c))
        .map(|word| word.trim_matches([':', '.', ',']))
        .filter(|word| word.matches(':').count() == 2)
        .find_map(|word| word.replace(',', ".").parse::<Time>().ok())
}

/// Returns the message of a log line: `INFO [thread] jepsen.util: …` or `INFO jepsen.util - …`.
pub(super) fn strip_logger_prefix(line: &str) -> Option<&str> {
    let (before, name) = line.split_once(LOGGER)?;
    let has_level = before
        .split_whitespace()
        .any(|word| LOG_LEVELS.contains(&word));
    // `jepsen.` may also occur inside an event, if its error names a Jepsen class. That is not a
    // logger prefix.
    let is_in_event = before.split_whitespace().any(|word| word.starts_with(':'));
    let is_logger = !is_in_event && (has_level || name.starts_with("util"));
    let (_, message) = split_first_word(name);
    is_logger.then(|| message.trim_start().strip_prefix("- ").unwrap_or(message))
}

pub(super) fn split_first_word(text: &str) -> (&str, &str) {
    let text = text.trim_start();
    text.split_once(char::is_whitespace).unwrap_or((text, ""))
}
