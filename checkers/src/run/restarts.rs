//! Services that exit by themselves and are restarted by their policy.
//!
//! Exiting when a dependency is unreachable, and leaving the retry to the restart policy, is a
//! common and correct design. Such a service announces its exit in words that otherwise mean a
//! crash. These lines are counted and shown instead of being reported.

use std::collections::BTreeMap;

use tribunal_results::history::fault::{SelfExit, StallExit};
use tribunal_results::text::output::strip_colours;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::{Call, History, NodeEvent, NodeId, NodeState};

use super::error_words::{ErrorWords, names_mistake};
use crate::findings::explain;

/// Crash patterns that are only the severity of a log message.
const SEVERITIES: [&str; 2] = ["FATAL", "fatal:"];
/// Crash patterns that a runtime follows with a colon. Without one, they are words of an ordinary message.
const HEADINGS: [&str; 2] = ["fatal error", "Fatal error"];
/// Crash patterns of an unhandled error, each with the number of lines that its message takes.
const PANICS: [(&str, usize); 3] = [("panic:", 1), ("Fatal error", 1), ("panicked at", 2)];
/// Crash patterns with which a program may reject its damaged files. The others report signals, or
/// mistakes in memory.
const REFUSALS: [&str; 7] = [
    "FATAL",
    "fatal:",
    "fatal error",
    "Fatal error",
    "PANIC:  ",
    "panic:",
    "panicked at",
];
/// How common clients report that a server is unreachable, in lower case.
const CONNECTION_ERRORS: [&str; 22] = [
    "connection refused",
    "connectionrefused",
    "econnrefused",
    "connection reset",
    "connectionreset",
    "connection closed",
    "connection timed out",
    "bad connection",
    "broken pipe",
    "brokenpipe",
    "dial tcp",
    "i/o timeout",
    "pooltimedout",
    "no route to host",
    "failed to lookup address",
    "failed to connect",
    "could not connect",
    "cannot connect",
    "unable to connect",
    "server has gone away",
    "the database system is ",
    "terminating connection ",
];

/// How a store's watchdog reports that its disk does not answer, in lower case.
const STALL_ERRORS: [&str; 7] = [
    " stall",
    "disk ",
    " fsync",
    " fdatasync",
    "timed out",
    " timeout",
    "watchdog",
];

/// How much of a line identifies it in the output of an exit, where long lines are cut. In characters.
const COMPARED_MAX: usize = 200;

/// Why a node's fatal messages may be no crash.
#[derive(Clone, Copy)]
pub(super) struct ExitExcuses<'a> {
    /// It failed, and was restarted by its policy.
    pub(super) restart_policy: bool,
    /// It never exited by itself, and the system served.
    pub(super) has_survived: bool,
    pub(super) stall_exits: &'a [StallExit<'a>],
    /// The exits that a change of members or damaged files allow, each with its last output.
    pub(super) absences: &'a [(SelfExit, &'a str)],
}

impl ExitExcuses<'_> {
    pub(super) const fn has_any(self) -> bool {
        self.has_survived
            || self.restart_policy
            || !self.stall_exits.is_empty()
            || !self.absences.is_empty()
    }

    pub(super) fn describe_stall_exits(self, node: &NodeId) -> Option<String> {
        (!self.stall_exits.is_empty())
            .then(|| format!("{node} exited after its disk stalled, and was restarted"))
    }

    fn is_output_of_stall_exit(self, line: &str) -> bool {
        (self.stall_exits.iter()).any(|exit| is_quoted(line, exit.crash_lines))
    }

    /// Whether a crash pattern in the first of `lines` is a mere level, or announces a deliberate exit. A
    /// panic does so only if it names the cause.
    pub(super) fn cover(self, pattern: &str, lines: &[String]) -> bool {
        let is_heading = |line: &String| line.contains(&format!("{pattern}:"));
        if self.has_survived
            && HEADINGS.contains(&pattern)
            && !lines.first().is_some_and(is_heading)
        {
            return true;
        }
        let is_output =
            |it: &&(SelfExit, &str)| lines.first().is_some_and(|line| is_quoted(line, it.1));
        let absence = self.absences.iter().find(is_output).map(|it| it.0);
        if absence == Some(SelfExit::Refusal) {
            return REFUSALS.contains(&pattern);
        }
        let panic = PANICS.iter().find(|(known, _)| *known == pattern);
        let is_stall = lines
            .first()
            .is_some_and(|line| self.is_output_of_stall_exit(line));
        let names_cause = |line: &String| {
            let line = line.to_lowercase();
            let names = |errors: &[&str]| errors.iter().any(|error| line.contains(error));
            names(&CONNECTION_ERRORS) || (is_stall && names(&STALL_ERRORS))
        };
        let may_have_exited = self.restart_policy || is_stall || absence.is_some();
        let Some((_, length)) = panic else {
            return SEVERITIES.contains(&pattern) && (may_have_exited || self.has_survived);
        };
        let message = || lines.iter().take(*length);
        may_have_exited && message().any(names_cause) && !message().any(|it| names_mistake(it))
    }
}

fn is_quoted(line: &str, output: &str) -> bool {
    output.contains(&String::from_iter(
        strip_colours(line).trim().chars().take(COMPARED_MAX),
    ))
}

pub(super) fn list_absences<'a>(history: &'a History, node: &NodeId) -> Vec<(SelfExit, &'a str)> {
    let events = history
        .node_events()
        .iter()
        .filter(|(_, it)| it.node == *node);
    let exits = events.filter_map(|(_, it)| Some((SelfExit::of(it)?, &*it.detail)));
    exits.filter(|(exit, _)| exit.is_absence()).collect()
}

/// A gap for each node that has refused its damaged files, and was not replaced.
pub(super) fn find_unreplaced_nodes(history: &History) -> Vec<Gap> {
    let last = BTreeMap::from_iter(
        history
            .node_events()
            .iter()
            .map(|(time, it)| (&it.node, (time, it))),
    );
    let refusals = last
        .into_values()
        .filter(|(_, it)| SelfExit::of(it) == Some(SelfExit::Refusal));
    let describe = |(time, event): (&u64, &NodeEvent)| {
        let (node, at) = (&event.node, explain::format_seconds(*time));
        let text = format!("{node} did not run with its damaged files, and stayed down from {at}");
        Gap::new(GapKind::NodeFailure, text)
            .with_subject("damaged node")
            .with_remedy("with `members.join`, Tribunal replaces it, and tests the replacement")
    };
    refusals.map(describe).collect()
}

/// Counts the exits of each node that `is_counted` selects.
pub(super) fn count_exits(
    history: &History,
    is_counted: fn(SelfExit) -> bool,
) -> BTreeMap<&NodeId, usize> {
    let mut counts = BTreeMap::new();
    for (_, event) in history.node_events() {
        if SelfExit::of(event).is_some_and(is_counted) {
            *counts.entry(&event.node).or_default() += 1;
        }
    }
    counts
}

/// Describes the restarts, the failures of optional services, and the services that completed after
/// the first operation, for the claim of a pass.
pub(super) fn describe_exits(history: &History) -> Vec<String> {
    let restarted = count_exits(history, SelfExit::is_restarted).into_iter();
    let restarted = restarted.map(|(node, count)| {
        let times = explain::pluralize(count, "time");
        format!("{node} exited and was restarted {times}")
    });
    let failed = count_exits(history, |exit| exit == SelfExit::OptionalFailure).into_keys();
    let failed = failed.map(|node| format!("the optional service {node} failed"));
    // A worker that gives up with code 0 cannot be told from a slow service that runs once.
    let first_call = history.calls().iter().map(|call| call.invoked.time).min();
    let late = history.node_events().iter().filter(|(time, event)| {
        SelfExit::of(event) == Some(SelfExit::Completion)
            && first_call.is_some_and(|first| *time > first)
    });
    let late = late.map(|(time, event)| {
        let (node, at) = (&event.node, explain::format_seconds(*time));
        format!("{node} exited with code 0 at {at} and stayed down, which counts as completed")
    });
    // A joiner that is cut off may rightly exit once or twice.
    let joiners = count_exits(history, |exit| exit == SelfExit::FailedJoin).into_iter();
    let joiners = joiners.filter(|(_, count)| *count > 2);
    let joiners = joiners.map(|(node, count)| format!("{node} exited {count} times as it joined"));
    restarted.chain(failed).chain(late).chain(joiners).collect()
}

pub(super) fn list_exits_after_stall<'a>(
    history: &'a History,
    node: &NodeId,
) -> Vec<StallExit<'a>> {
    let events = history
        .node_events()
        .iter()
        .filter(|(_, it)| it.node == *node);
    events.filter_map(|(_, it)| StallExit::of(it)).collect()
}

/// Whether a node never died or hung, the system served, and the node still answered in the last half of its calls.
pub(super) fn has_survived(history: &History, node: &NodeId) -> bool {
    let mut events = history.node_events().iter();
    let own = Vec::from_iter(
        history
            .calls()
            .iter()
            .filter(|it| it.node.as_ref() == Some(node)),
    );
    // A follower answers with refusals.
    let is_answered = |call: &&Call| {
        call.outcome
            .reason()
            .is_none_or(|it| call.is_fail() && !ErrorWords::of(&it.code).is_transient())
    };
    !events.any(|(_, it)| {
        it.node == *node && matches!(it.state, NodeState::Died | NodeState::Unresponsive)
    }) && history.calls().iter().any(Call::is_ok)
        && (own.is_empty() || own[own.len() / 2..].iter().any(is_answered))
}
