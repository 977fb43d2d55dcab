//! The nodes of a run: the last state of each, and the end of its log.

use super::RunReport;
use super::logs::{self, LogLine};
use super::text::{clip, instant};
use crate::history::fault::{FROZEN, SelfExit};
use crate::history::timeline::{LeaderClaims, Term};
use crate::{Nanos, NodeState};

const NODES_MAX: usize = 500;
/// The maximum number of lines shown from a node's log.
const LOG_LINES_MAX: usize = 1_000;
/// The maximum number of characters shown, over all logs.
const LOG_CHARS_MAX: usize = 200_000;
const DETAIL_MAX: usize = 600;

pub(super) struct NodeView<'a> {
    pub name: &'a str,
    pub state: String,
    pub states: usize,
    /// The log lines before the first anomaly. If no line has a timestamp before that anomaly, the
    /// log is not split and this holds all lines.
    pub log: String,
    pub later: Option<LaterLog>,
    pub lines: usize,
    pub lines_left_out: usize,
}

pub(super) struct LaterLog {
    /// The time of the first anomaly, at which this part of the log starts.
    pub since: String,
    pub log: String,
}

/// Each log is split at `anomaly_time`.
pub(super) fn node_views<'a>(
    report: &RunReport<'a>,
    anomaly_time: Option<Nanos>,
) -> Vec<NodeView<'a>> {
    let logs = report.logs.iter().take(NODES_MAX);
    let chars_max = LOG_CHARS_MAX / report.logs.len().max(1);
    logs.map(|log| {
        let events = report.history.node_events().iter();
        let node_events: Vec<_> = events.filter(|(_, event)| event.node == log.node).collect();
        let last = node_events.last().map(|(time, event)| {
            let detail = match clip(&event.detail, DETAIL_MAX).into_owned() {
                none if none.is_empty() => none,
                detail => format!(" ({detail})"),
            };
            let since = match event.state {
                _ if SelfExit::of(event).is_some() => "exited at".into(),
                NodeState::Stopped => "stopped by Tribunal at the end of the run,".into(),
                state => format!("{state} since"),
            };
            let leadership = describe_leadership(report, &log.node);
            match node_events.iter().find(|(_, event)| event.is_freeze()) {
                Some((time, _)) => format!(
                    "{FROZEN} at {}, resumed only to stop it{leadership}",
                    instant(*time)
                ),
                None => format!("{since} {}{detail}{leadership}", instant(*time)),
            }
        });
        let lines = logs::log_tail(report, &log.lines, LOG_LINES_MAX, chars_max);
        let (before, later) = split_at_time(&lines, anomaly_time);
        NodeView {
            name: &log.node,
            state: last.unwrap_or_default(),
            states: node_events.len(),
            lines: lines.len(),
            lines_left_out: log.lines.len() - lines.len(),
            log: before,
            later,
        }
    })
    .collect()
}

/// Describes when a node claimed to be leader: `, led 3 times, last from 1.204 s to 4.310 s`.
fn describe_leadership(report: &RunReport<'_>, node: &str) -> String {
    let claims = LeaderClaims::of(report.history);
    let terms = claims.terms_of(node);
    let Some(Term { from, to, .. }) = terms.last() else {
        return String::new();
    };
    let to = to.map_or("to the end".into(), |time| format!("to {}", instant(time)));
    match terms.len() {
        1 => format!(", led from {} {to}", instant(*from)),
        n => format!(", led {n} times, last from {} {to}", instant(*from)),
    }
}

/// Formats a log in two parts: the lines before `time`, and the remaining lines. The log is not
/// split if `time` is `None`, or if no line has a timestamp before it.
fn split_at_time(lines: &[LogLine], time: Option<Nanos>) -> (String, Option<LaterLog>) {
    let width = match lines.iter().any(|(time, _)| time.is_some()) {
        true => 12,
        false => 0,
    };
    let Some(time) = time else {
        return (format_lines(lines, width), None);
    };
    let reached = |(at, _): &LogLine| at.is_some_and(|at| at >= time);
    let at = lines.iter().position(reached).unwrap_or(lines.len());
    let (before, after) = lines.split_at(at);
    // If no line is known to precede `time`, a split would suggest an order that the timestamps do
    // not show.
    if before.iter().all(|(time, _)| time.is_none()) {
        return (format_lines(lines, width), None);
    }
    let later = LaterLog {
        since: instant(time),
        log: format_lines(after, width),
    };
    (format_lines(before, width), Some(later))
}

/// Joins the lines of a log, each prefixed with its time in a column of `width` characters.
fn format_lines(lines: &[LogLine], width: usize) -> String {
    let formatted = lines.iter().map(|(time, line)| {
        let time = time.map(instant).unwrap_or_default();
        format!("{time:<width$}{line}")
    });
    formatted.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_column_appears_only_if_a_line_has_a_timestamp() {
        let line = |time, text: &str| (time, text.to_owned());
        let timestamped = [line(Some(1_204_000_000), "up"), line(None, "at main")];
        let format = |lines: &[LogLine]| split_at_time(lines, None).0;
        assert_eq!(format(&timestamped), "1.204 s     up\n            at main");
        assert_eq!(format(&[line(None, "up")]), "up");
    }

    #[test]
    fn log_is_split_at_the_first_line_that_reaches_the_time() {
        let line = |ms: Option<u64>| (ms.map(|ms| ms * 1_000_000), "x".to_owned());
        let lines = [Some(1), None, Some(5), Some(4)].map(line);
        let parts = |ms: u64| {
            let (before, later) = split_at_time(&lines, Some(ms * 1_000_000));
            (before.lines().count(), later.map(|l| l.log.lines().count()))
        };
        assert_eq!(parts(3), (2, Some(2)));
        assert_eq!(parts(9), (4, Some(0)));
        assert_eq!(parts(1), (4, None));
        assert!(split_at_time(&[line(None)], Some(3)).1.is_none());
    }
}
