//! `crash-log`: no node logged a crash or exited unexpectedly.

use tribunal_results::assertion::AssertionLine;
use tribunal_results::history::fault::SelfExit;
use tribunal_results::history::fault_type::FaultType;
use tribunal_results::history::suspensions::{MACHINE_STALLED, Suspensions};
use tribunal_results::record::LogGap;
use tribunal_results::text::output::strip_colours;
use tribunal_results::text::{clip, join};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_results::verdict::reasons::LOST_EVIDENCE;
use tribunal_results::verdict::symptom::SymptomDetail;
use tribunal_results::{
    Anomaly, Assumptions, Nanos, NodeEvent, NodeId, NodeLog, NodeState, RunRecord, Verdict,
};

pub use super::crash_message::CONTEXT_LINES;
use super::crash_message::{QUOTED_MAX, find_exit_message, quote_context};
use super::exceptions::{PYTHON_TRACEBACK, RUST_BACKTRACE, find_exception};
use super::restarts;
use crate::checker::{Budget, define_checker};
use crate::findings::explain;

define_checker! {
    CrashLogChecker, "crash-log";
    about: "no node logged a crash or exited unexpectedly",
    anomalies: &["crash", "unexpected-exit"],
    blind_to: "crashes that log nothing, or whose message matches no crash pattern",
    check: check_record,
}

/// The maximum number of types of exceptions that are quoted.
const EXCEPTIONS_MAX: usize = 2;

/// Maps each disk fault to the error messages that programs typically log when it affects them.
const DISK_ERRORS: [(FaultType, &[&str]); 2] = [
    (
        FaultType::DiskFull,
        &["No space left", "no space left", "error 28", "code: 28"],
    ),
    (
        FaultType::DiskError,
        &["nput/output error", "error 5", "code: 5"],
    ),
];
/// Log fragments that only say that a process aborted. The reason for the abort is on an earlier
/// line.
const ABORT_MARKERS: [&str; 2] = ["signal 6", "SIGABRT"];
/// The maximum number of log lines between the reason for an abort and the line with one of the
/// `ABORT_MARKERS`.
const ABORT_DISTANCE_MAX: usize = 100;

/// Patterns that mark a log line as a crash. A pattern matches only at the start of a word, so
/// `fatal error` does not match `non-fatal error`.
const CRASH_PATTERNS: [&str; 30] = [
    "PANIC:  ",
    "was terminated by signal 6",
    "panicked at",
    "panic:",
    "fatal error",
    "fatal runtime error",
    "Fatal error",
    "FATAL",
    "fatal:",
    "SIGSEGV",
    "got signal 11",
    "crashed by signal: 11",
    "exited on signal 11",
    "SIGABRT",
    "SIGBUS",
    "SIGILL",
    "segmentation fault",
    "Segmentation fault",
    "core dumped",
    "AddressSanitizer",
    "ThreadSanitizer",
    "WARNING: DATA RACE",
    "UndefinedBehaviorSanitizer",
    "stack overflow",
    "has overflowed its stack",
    "stack smashing detected",
    "out of memory",
    "OutOfMemoryError",
    "memory allocation of",
    "double free or corruption",
];

/// Messages that are not crashes, although PostgreSQL logs them with the severity `FATAL`. They end
/// only one session, not the server.
const SESSION_ERRORS: [&str; 32] = [
    "the database system is ",
    "terminating connection ",
    "terminating walreceiver ",
    "terminating autovacuum process ",
    "terminating background worker ",
    "terminating logical replication worker ",
    "connection to client lost",
    "could not connect to the primary server",
    "could not receive data from ",
    "could not send data to ",
    "could not start WAL streaming",
    "could not receive database system identifier",
    "could not receive timeline history file",
    "highest timeline ",
    "number of requested standby connections exceeds",
    "postmaster exited during a parallel transaction",
    "could not send end-of-streaming message",
    "canceling authentication due to timeout",
    "sorry, too many clients already",
    "too many connections for ",
    "remaining connection slots are reserved",
    "authentication failed for user",
    "no pg_hba.conf entry",
    "no PostgreSQL user name specified",
    "unsupported frontend protocol",
    "is not currently accepting connections",
    "FATAL:  role \"",
    "FATAL:  database \"",
    // The same messages as clients print them.
    "FATAL: role \"",
    "FATAL: database \"",
    "severity: 'FATAL'",
    "severity_local: 'FATAL'",
];

/// How PostgreSQL and its clients print that severity. Only such lines can be `SESSION_ERRORS`, whose
/// words other programs use for real crashes.
const SESSION_SEVERITIES: [&str; 5] = [
    "FATAL: ",
    "'FATAL'",
    "everity\":\"FATAL\"",
    "FATAL 57P0",
    "FATAL 53300",
];

/// Patterns for the first line of a stack trace. A stack trace alone is not a crash, since the
/// process may continue to run.
const TRACEBACKS: [&str; 5] = [
    PYTHON_TRACEBACK,
    "Exception in thread \"",
    RUST_BACKTRACE,
    "Unhandled exception",
    "http: panic serving",
];

/// Whether a log line reports a crash.
pub fn is_crash(line: &str, assume: &Assumptions) -> bool {
    crash_pattern(line, assume, |_| false).is_some()
}

/// Whether a log line begins a stack trace.
pub fn is_traceback(line: &str, assume: &Assumptions) -> bool {
    find_pattern(line, TRACEBACKS).is_some() && !is_exempt(line, assume)
}

/// Every line that reports a crash or begins a stack trace contains one of these.
pub fn list_patterns(assume: &Assumptions) -> impl Iterator<Item = &str> {
    let custom = assume.crash_patterns.iter().map(String::as_str);
    custom.chain(CRASH_PATTERNS).chain(TRACEBACKS)
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let restarted = restarts::count_exits(&record.history, SelfExit::is_restarted);
    let (mut crashes, mut caveats) = examine_logs(record);
    caveats.extend(describe_tracebacks(record));
    let (mut served, unserved) = split_exits(record);
    let undecided = take_undecided_exits(&mut served, record);
    crashes.extend(served.into_iter().map(|exit @ (time, event)| {
        let (node, message) = (event.node.clone(), find_exit_message(&event.detail));
        (
            (*time, 1),
            describe_exit(exit),
            SymptomDetail::Exit { node, message },
        )
    }));
    let (anomalies, details) = sort_crashes(crashes);
    let lines = count_lines(record);
    // Other crashes may follow from this one, in any node.
    let verdict = if let Some(symptom) = find_full_host_disk(&anomalies, record) {
        let text = format!(
            "the disk of this machine is full; free some space and run again. Symptom: {symptom}"
        );
        Verdict::unknown(NAME, "disk-full", text)
    } else if !anomalies.is_empty() {
        let total = anomalies.len() as u64;
        Verdict::with_symptoms(NAME, anomalies.into_iter().zip(details).collect(), total)
    } else if let Some(text) = undecided {
        Verdict::unknown(NAME, MACHINE_STALLED, text)
    } else if let Some(first) = unserved.first() {
        let exit = describe_exit(first).sentence;
        let text = format!("the system did not start: {exit}");
        Verdict::unknown(NAME, "never-served", text)
    } else if let Some(text) = describe_unchecked_output(record) {
        Verdict::unknown(NAME, LOST_EVIDENCE, text)
    } else if !record.is_run && record.logs.is_empty() {
        Verdict::inapplicable(NAME, "only a history was given")
    } else {
        let lines = explain::pluralize(lines, "line");
        let nodes = explain::pluralize(record.logs.len(), "node");
        let text = format!("no crash in {lines} of {nodes}, no unexpected exit");
        Verdict::valid(NAME, text)
    };
    let mut verdict = verdict.figure("lines", lines);
    if !restarted.is_empty() {
        verdict = verdict.figure("restarts", restarted.values().sum::<usize>());
    }
    let to_gap = |text| Gap::new(GapKind::NodeFailure, text);
    (verdict.with_gaps(restarts::find_unreplaced_nodes(&record.history)))
        .with_gaps(caveats.into_iter().map(to_gap))
}

/// A crash, after its place in the order of time.
type OrderedCrash = ((Nanos, u8), Anomaly, SymptomDetail);

/// The logged crashes, and the descriptions of excused exits and lines.
fn examine_logs(record: &RunRecord) -> (Vec<OrderedCrash>, Vec<String>) {
    let assume = &record.assume;
    let has_started = |log: &&NodeLog| was_node_or_run_started(&log.node, record);
    // Only a process that failed can have announced its exit with a fatal message.
    let failed = restarts::count_exits(&record.history, |exit| exit == SelfExit::Restart);
    let (mut crashes, mut caveats) = (Vec::new(), restarts::describe_exits(&record.history));
    for log in record.logs.iter().filter(has_started) {
        let stall_exits = &restarts::list_exits_after_stall(&record.history, &log.node);
        let restart_policy = failed.contains_key(&log.node);
        let has_exited = restart_policy || !stall_exits.is_empty();
        let excuses = restarts::ExitExcuses {
            restart_policy,
            has_survived: !has_exited && restarts::has_survived(&record.history, &log.node),
            stall_exits,
            absences: &restarts::list_absences(&record.history, &log.node),
        };
        caveats.extend(excuses.describe_stall_exits(&log.node));
        let logged = find_crashes(log, assume, &record.faults, excuses);
        let order = order_logged_crashes(log, record);
        let earlier = crashes.len();
        crashes.extend(logged.map(|(crash, detail)| (order, crash, detail)));
        if excuses.has_any() && crashes.len() == earlier {
            caveats.extend(describe_excused_lines(log, assume));
        }
    }
    (crashes, caveats)
}

type NodeExits<'a> = Vec<&'a (Nanos, NodeEvent)>;

/// The unexpected exits after the node or the run had started, and the earlier ones.
fn split_exits(record: &RunRecord) -> (NodeExits<'_>, NodeExits<'_>) {
    let events = record.history.node_events().iter();
    let died = events.filter(|(_, event)| event.state == NodeState::Died);
    died.partition(|(_, event)| was_node_or_run_started(&event.node, record))
}

/// Removes the exits that a suspension of the controller may have caused, and describes the first.
fn take_undecided_exits(exits: &mut NodeExits<'_>, record: &RunRecord) -> Option<String> {
    let suspensions = Suspensions::of(&record.history);
    let first = exits
        .iter()
        .position(|(time, _)| suspensions.may_explain(*time))?;
    let exit = exits.drain(first..).next()?;
    Some(Suspensions::explain(&describe_exit(exit).sentence))
}

/// Later crashes often only follow from the first.
fn sort_crashes(mut crashes: Vec<OrderedCrash>) -> (Vec<Anomaly>, Vec<Option<SymptomDetail>>) {
    crashes.sort_by_key(|(order, ..)| *order);
    crashes
        .into_iter()
        .map(|(_, crash, detail)| (crash, Some(detail)))
        .unzip()
}

/// The place of a node's logged crashes among the exits, each of which has the key `(time, 1)`. Lines have no
/// time, so they go before the node's first exit, unless they follow that exit's last output.
fn order_logged_crashes(log: &NodeLog, record: &RunRecord) -> (Nanos, u8) {
    let events = record.history.node_events().iter();
    let mut exits = events.filter(|(_, it)| it.node == log.node && it.state == NodeState::Died);
    let Some((time, first)) = exits.next() else {
        return (0, 0);
    };
    let mut before = log
        .lines
        .iter()
        .take_while(|line| !is_crash(line, &record.assume));
    let last_output = first.detail.lines().skip(1).last();
    let is_later =
        exits.next().is_some() && last_output.is_none_or(|last| before.any(|line| line == last));
    (*time, if is_later { 2 } else { 0 })
}

fn count_lines(record: &RunRecord) -> usize {
    let lines = record.logs.iter().flat_map(|log| &log.lines);
    lines
        .map(|line| represented_line_count(line))
        .fold(0, usize::saturating_add)
}

/// Describes the lines that would count as crashes without an excuse.
fn describe_excused_lines(log: &NodeLog, assume: &Assumptions) -> Option<String> {
    let mut lines = log.lines.iter().filter(|line| is_crash(line, assume));
    let first: String = strip_colours(lines.next()?)
        .trim()
        .chars()
        .take(QUOTED_MAX)
        .collect();
    let count = explain::pluralize(1 + lines.count(), "fatal message");
    Some(format!(
        "{count} in the log of {}, such as {first:?}",
        log.node
    ))
}

/// How many lines of a node's output one recorded log line stands for. It is more than one for a
/// marker that replaces omitted lines.
fn represented_line_count(line: &str) -> usize {
    match LogGap::parse(line) {
        Some(LogGap::Uneventful(count)) => count,
        Some(LogGap::Unchecked(_)) => 0,
        None => 1,
    }
}

fn describe_unchecked_output(record: &RunRecord) -> Option<String> {
    let mut gaps = Vec::new();
    for log in &record.logs {
        for line in &log.lines {
            if let Some(LogGap::Unchecked(reason)) = LogGap::parse(line) {
                gaps.push(format!("{}: {reason}", log.node));
            }
        }
    }
    (!gaps.is_empty()).then(|| gaps.join("; "))
}

/// Counts the tracebacks, and quotes the first exception of each type.
fn describe_tracebacks(record: &RunRecord) -> Option<String> {
    let (mut total, mut nodes, mut exceptions) = (0, Vec::new(), Vec::<&str>::new());
    for log in &record.logs {
        let starts =
            (0..log.lines.len()).filter(|at| is_traceback(&log.lines[*at], &record.assume));
        for start in starts {
            total += 1;
            nodes.extend((nodes.last() != Some(&&*log.node)).then_some(&*log.node));
            if exceptions.len() < EXCEPTIONS_MAX
                && let Some(line) = find_exception(&log.lines, start)
                && exceptions
                    .iter()
                    .all(|it| it.split(':').next() != line.split(':').next())
            {
                exceptions.push(line);
            }
        }
    }
    let logs = if nodes.len() == 1 { "log" } else { "logs" };
    let tracebacks = explain::pluralize(total, "traceback");
    let quotes = exceptions
        .iter()
        .map(|line| format!("`{}`", clip(&strip_colours(line), QUOTED_MAX)));
    let examples = match exceptions.is_empty() {
        true => String::new(),
        false => format!(", such as {}", join(quotes, " and ")),
    };
    (total > 0).then(|| {
        format!(
            "{tracebacks} in the {logs} of {}{examples}",
            nodes.join(", ")
        )
    })
}

fn find_crashes<'a>(
    log: &'a NodeLog,
    assume: &'a Assumptions,
    faults: &'a [String],
    excuses: restarts::ExitExcuses<'a>,
) -> impl Iterator<Item = (Anomaly, SymptomDetail)> + use<'a> {
    // The line number of the most recent crash, if an injected disk fault caused it; otherwise
    // `None`.
    let mut disk_crash = None;
    let mut number = 0_usize;
    let crash = move |(at, line): (usize, &String)| {
        number = number.saturating_add(represented_line_count(line));
        let is_excused = |pattern: &str| excuses.cover(pattern, &log.lines[at..]);
        // Disk faults come first: their message also explains an abort that follows it.
        crash_pattern(line, assume, |_| false)?;
        let aborts = ABORT_MARKERS.iter().any(|message| line.contains(message));
        let is_explained = disk_crash.is_some_and(|before| number - before <= ABORT_DISTANCE_MAX);
        if mentions_disk_fault(&log.lines, at, faults) {
            disk_crash = Some(number);
            return None;
        }
        // This abort message only follows up on the crash that an injected disk fault caused, so it
        // is not a separate crash.
        if aborts && is_explained {
            return None;
        }
        let pattern = crash_pattern(line, assume, is_excused)?;
        disk_crash = None;
        let quoted: String = line.trim().chars().take(QUOTED_MAX).collect();
        let message = quoted + &quote_context(&log.lines, at).unwrap_or_default();
        let anomaly = Anomaly {
            name: "crash".into(),
            sentence: format!("{} logged a crash: {message}", log.node),
            key: None,
            calls: Vec::new(),
            facts: vec![format!(
                "Line {number} of the output of {} contains {pattern:?}.",
                log.node
            )],
            span: (0, 0),
        };
        let node = log.node.clone();
        Some((anomaly, SymptomDetail::LoggedCrash { node, message }))
    };
    log.lines.iter().enumerate().filter_map(crash)
}

/// Whether the crash message at `lines[at]` mentions an error that one of the injected disk faults
/// causes. A node is allowed to stop after such an error.
fn mentions_disk_fault(lines: &[String], at: usize, faults: &[String]) -> bool {
    // The error may be on the line before or after the crash message.
    let near = &lines[at.saturating_sub(1)..lines.len().min(at + 2)];
    let injected = DISK_ERRORS
        .iter()
        .filter(|(fault, _)| faults.iter().any(|it| FaultType::of(it) == *fault));
    let mut messages = injected.flat_map(|(_, messages)| *messages);
    messages.any(|message| {
        near.iter().any(|line| {
            let mut found = line.match_indices(message);
            // Reject a match that is followed by a digit, so that `error 5` does not match
            // `error 50`.
            found.any(|(at, _)| {
                !line[at + message.len()..].starts_with(|c: char| c.is_ascii_digit())
            })
        })
    })
}

/// The pattern that marks this line as a crash, if there is one. Ignores the built-in patterns that
/// `is_excused` selects.
fn crash_pattern<'a>(
    line: &str,
    assume: &'a Assumptions,
    is_excused: impl Fn(&str) -> bool,
) -> Option<&'a str> {
    let custom = assume.crash_patterns.iter().map(String::as_str);
    let has_any = |texts: &[&str]| texts.iter().any(|text| line.contains(text));
    let is_session_error = || has_any(&SESSION_SEVERITIES) && has_any(&SESSION_ERRORS);
    let built_in = CRASH_PATTERNS
        .into_iter()
        .filter(|pattern| (*pattern != "FATAL" || !is_session_error()) && !is_excused(pattern));
    let pattern = find_pattern(line, custom).or_else(|| find_pattern(line, built_in))?;
    (!is_exempt(line, assume)).then_some(pattern)
}

/// Whether a log line must not be treated as a crash: the suite declares it harmless, or it is the
/// output of an assertion, which the checker `assertions` judges. A gap may quote a crash that is undecided.
fn is_exempt(line: &str, assume: &Assumptions) -> bool {
    let harmless = assume.harmless_patterns.iter().map(String::as_str);
    find_pattern(line, harmless).is_some()
        || AssertionLine::of(line).is_some()
        || LogGap::parse(line).is_some()
}

/// The first pattern that occurs in the line at the start of a word.
fn find_pattern<'a>(line: &str, patterns: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    patterns.into_iter().find(|pattern| {
        // `contains` is much faster, and rejects nearly all lines.
        line.contains(*pattern)
            && line.match_indices(*pattern).any(|(at, _)| {
                let before = line.get(..at).and_then(|text| text.chars().next_back());
                // A backtrace has paths such as `std::panic::catch_unwind`.
                let is_path = pattern.ends_with(':') && line[at + pattern.len()..].starts_with(':');
                !is_path && before.is_none_or(|c| !c.is_alphanumeric() && c != '-' && c != '_')
            })
    })
}

/// Describes a crash or an exit for lack of disk space, unless a fault may have filled the disk.
fn find_full_host_disk(anomalies: &[Anomaly], record: &RunRecord) -> Option<String> {
    if record
        .faults
        .iter()
        .any(|it| FaultType::of(it) == FaultType::DiskFull)
    {
        return None;
    }
    let is_symptom = |text: &&String| text.to_lowercase().contains("no space left on device");
    // The error may be on the line before or after the crash message.
    let find_in_log = |log: &NodeLog| {
        let mut pairs = log
            .lines
            .windows(2)
            .filter(|pair| pair.iter().any(|line| is_crash(line, &record.assume)));
        let line = pairs.find_map(|pair| pair.iter().find(is_symptom))?;
        Some(format!("{} logged: {:.QUOTED_MAX$}", log.node, line.trim()))
    };
    let mut sentences = anomalies.iter().map(|anomaly| &anomaly.sentence);
    sentences
        .find(is_symptom)
        .cloned()
        .or_else(|| record.logs.iter().find_map(find_in_log))
}

/// Whether a node was ever ready, or any operation was invoked. A node that exits before that may
/// have been started with wrong arguments, which is not a bug in the system.
fn was_node_or_run_started(node: &NodeId, record: &RunRecord) -> bool {
    let events = record.history.node_events();
    let was_ready =
        |(_, event): &(Nanos, NodeEvent)| event.state == NodeState::Ready && event.node == *node;
    !record.is_run || !record.history.calls().is_empty() || events.iter().any(was_ready)
}

fn describe_exit((time, event): &(Nanos, NodeEvent)) -> Anomaly {
    let detail = match event.detail.as_str() {
        "" => "no details known",
        detail => detail,
    };
    Anomaly {
        name: "unexpected-exit".into(),
        sentence: format!(
            "{} exited unexpectedly at {}: {detail}",
            event.node,
            explain::format_seconds(*time)
        ),
        key: None,
        calls: Vec::new(),
        facts: vec!["This exit was not one of the injected kills.".into()],
        span: (*time, *time),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::Checker;

    fn verdict(lines: &[&str]) -> Verdict {
        let record = RunRecord {
            logs: vec![NodeLog {
                node: "n2".into(),
                lines: lines.iter().map(|line| (*line).to_owned()).collect(),
            }],
            ..RunRecord::default()
        };
        CrashLogChecker.check(&record, Budget::default())
    }

    #[test]
    fn a_panic_has_its_message_and_a_data_race_its_place() {
        let panic = verdict(&["thread 'main' panicked at a.rs:1:2:", "no log"]);
        assert!(panic.summary.ends_with("a.rs:1:2: … no log"));
        let race = verdict(&[
            "WARNING: DATA RACE",
            "Write at 0x1:",
            "  main.f()",
            "    a.go:4",
        ]);
        assert!(race.summary.ends_with("DATA RACE … a.go:4"));
    }

    #[test]
    fn an_exit_caused_by_a_full_host_disk_is_not_a_violation() {
        let invocation = r#"{"index":0,"time":1,"process":0,"node":"n1","type":"invoke","f":"read","key":"k","value":null}
"#;
        let died = |invocation: &str, detail: &str, fault: Option<&str>| {
            let index = invocation.lines().count();
            let text = format!(
                r#"{{"format":"tribunal-history","version":2,"nodes":["n1"]}}
{invocation}{{"index":{index},"time":5,"process":"nemesis","node":"n1","type":"info","f":"node","value":{{"state":"died","detail":"{detail}"}}}}
"#
            );
            let record = RunRecord {
                history: tribunal_results::history::journal::read(text.as_bytes())
                    .unwrap()
                    .history,
                faults: fault.map(str::to_owned).into_iter().collect(),
                is_run: true,
                ..RunRecord::default()
            };
            CrashLogChecker.check(&record, Budget::default())
        };
        let full = "exit code 64: cannot write: No space left on device (os error 28)";
        let verdict = died(invocation, full, None);
        assert_eq!(verdict.unknown.unwrap().code, "disk-full");
        for (detail, fault) in [("exit code 64", None), (full, Some("disk-full"))] {
            let verdict = died(invocation, detail, fault);
            assert_eq!(verdict.anomalies[0].name, "unexpected-exit", "{detail}");
        }
        // The node may just have been started with wrong arguments.
        let verdict = died("", "exit code 64", None);
        assert_eq!(verdict.unknown.unwrap().code, "never-served");
    }

    #[test]
    fn an_absent_node_is_excused_only_for_what_its_exit_allows() {
        use SelfExit::{FailedJoin, Refusal, Removal};
        let (fatal, panic) = ("FATAL member was removed", "panic: bad checksum");
        for (exit, quoted, logged, is_crash) in [
            (Removal, fatal, fatal, false),
            (FailedJoin, fatal, fatal, false),
            (Removal, panic, panic, true),
            (FailedJoin, panic, panic, true),
            (Refusal, panic, panic, false),
            (Refusal, fatal, panic, true),
            (Refusal, "[signal SIGBUS]", "[signal SIGBUS]", true),
        ] {
            let detail = format!("{}\n{quoted}", exit.describe("exit code 2"));
            let event = serde_json::json!({
                "index": 0, "time": 5, "process": "nemesis", "node": "n1", "type": "info", "f": "node",
                "value": { "state": "stopped", "detail": detail },
            });
            let text = format!(
                "{{\"format\":\"tribunal-history\",\"version\":2,\"nodes\":[\"n1\"]}}\n{event}\n"
            );
            let record = RunRecord {
                history: tribunal_results::history::journal::read(text.as_bytes())
                    .unwrap()
                    .history,
                logs: vec![NodeLog {
                    node: "n1".into(),
                    lines: vec![logged.into()],
                }],
                ..RunRecord::default()
            };
            let verdict = CrashLogChecker.check(&record, Budget::default());
            assert_eq!(verdict.anomalies_total > 0, is_crash, "{exit:?}: {logged}");
            let has_remedy = verdict.gaps.iter().any(|gap| gap.remedy.is_some());
            assert_eq!(has_remedy, exit == Refusal);
        }
    }

    #[test]
    fn a_panic_is_found_with_its_node_and_line() {
        let verdict = verdict(&["ready", "thread 'main' panicked at src/main.rs:3:5:"]);
        let anomaly = &verdict.anomalies[0];
        assert_eq!(anomaly.name, "crash");
        assert!(
            anomaly
                .sentence
                .starts_with("n2 logged a crash: thread 'main' panicked")
        );
        assert!(
            anomaly.facts[0].starts_with("Line 2"),
            "{:?}",
            anomaly.facts
        );
    }

    #[test]
    fn a_crash_caused_by_a_disk_fault_is_not_a_violation() {
        let judge = |faults: &[&str], lines: &[&str]| {
            let record = RunRecord {
                logs: vec![NodeLog {
                    node: "n1".into(),
                    lines: lines.iter().map(|line| (*line).to_owned()).collect(),
                }],
                faults: faults.iter().map(|fault| (*fault).to_owned()).collect(),
                ..RunRecord::default()
            };
            CrashLogChecker
                .check(&record, Budget::default())
                .anomalies_total
        };
        let panic = "PANIC:  FATAL could not write: No space left on device";
        let rust = [
            "thread 'main' panicked at a.rs:1:2:",
            "Os { code: 5, kind: Other }",
        ];
        let innodb = [
            "[FATAL] pwrite returned -1, operating system error 5",
            "SIGABRT",
        ];
        assert_eq!(judge(&["disk-full"], &[panic, "SIGABRT"]), 0);
        assert_eq!(judge(&["disk-full"], &rust), 1, "another fault");
        assert_eq!(judge(&["kill"], &rust), 1, "no such fault");
        for lines in [[panic, "SIGABRT"], [rust[0], "no space left on device"]] {
            assert_eq!(verdict(&lines).unknown.unwrap().code, "disk-full");
        }
        assert_eq!(judge(&["disk-error"], &rust), 0);
        assert_eq!(judge(&["disk-error"], &innodb), 0);
        assert_eq!(judge(&["disk-error"], &["FATAL error 50"]), 1);
        let later = [
            panic,
            "",
            "other work",
            "SIGABRT",
            "",
            "FATAL: lost a page",
            "SIGABRT",
        ];
        assert_eq!(judge(&["disk-full"], &later), 2);
    }

    #[test]
    fn the_suite_can_add_crash_patterns_and_harmless_patterns() {
        let judge = |line: &str| {
            let record = RunRecord {
                logs: vec![NodeLog {
                    node: "n2".into(),
                    lines: vec![line.to_owned()],
                }],
                assume: Assumptions {
                    crash_patterns: vec!["INVARIANT".into()],
                    harmless_patterns: vec!["FATAL:  no quorum".into()],
                    ..Assumptions::default()
                },
                ..RunRecord::default()
            };
            CrashLogChecker
                .check(&record, Budget::default())
                .anomalies_total
        };
        assert_eq!(judge("12:00 INVARIANT broken: x > y"), 1);
        assert_eq!(judge("12:00 SUBINVARIANT checked"), 0);
        assert_eq!(judge("FATAL:  no quorum yet"), 0);
        assert_eq!(judge("FATAL:  could not open file"), 1);
    }

    #[test]
    fn postgres_ending_a_session_is_no_crash() {
        let normal = [
            "[7] FATAL:  the database system is starting up",
            "[7] FATAL:  57P03: the database system is in recovery mode",
            "FATAL: terminating connection due to administrator command (SQLSTATE 57P01)",
        ];
        assert_eq!(verdict(&normal).anomalies, []);
        let crashes = [
            "panic: FATAL: the database system is shutting down",
            "[7] FATAL:  could not locate a valid checkpoint record",
            r#"{"time":17,"message":"panic: a structured log is no assertion"}"#,
        ];
        assert_eq!(verdict(&crashes).anomalies_total, 3);
    }

    #[test]
    fn normal_output_of_common_images_under_kills_is_no_crash() {
        let normal = r#"
            [88] FATAL:  role "root" does not exist
            [61] FATAL:  terminating connection due to unexpected postmaster exit
            [29] FATAL:  the database system is not yet accepting connections
            [27] LOG:  database system was not properly shut down; automatic recovery in progress
              severity: 'FATAL',
            ** (Postgrex.Error) FATAL 57P03 (cannot_connect_now) the database system is starting up
            0 [System] [MY-010229] [Server] Starting XA crash recovery...
            7 [Warning] Aborted connection 7 to db: 'shop' (Got an error reading communication packets)
            1:M # WARNING Memory overcommit must be enabled! Without it, a background save may fail
            1:signal-handler (1700000000) Received SIGTERM scheduling shutdown...
            [notice] 1#1: signal 3 (SIGQUIT) received, shutting down
            [error] 30#30: *1 connect() failed (111: Connection refused) while connecting to upstream
            [warning] <0.452.0> Message store "628WB79/msg_store_persistent": rebuilding indices
            [error] <0.731.0>  operation none caused a connection exception connection_forced"#;
        assert_eq!(verdict(&normal.lines().collect::<Vec<_>>()).anomalies, []);
    }

    #[test]
    fn a_restart_excuses_a_deliberate_exit_but_no_crash() {
        let history = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}
{"index":0,"time":5,"process":"nemesis","node":"n1","type":"info","f":"node","value":{"state":"stopped","detail":"will restart: exit code 2"}}
"#;
        let judge = |log: &str| {
            let journal = tribunal_results::history::journal::read(history.as_bytes());
            let record = RunRecord {
                history: journal.unwrap().history,
                logs: vec![NodeLog {
                    node: "n1".into(),
                    lines: log.lines().map(str::to_owned).collect(),
                }],
                ..RunRecord::default()
            };
            CrashLogChecker.check(&record, Budget::default())
        };
        for log in [
            "FATAL no database",
            "panic: dial tcp 10.0.0.2:5432: connect: connection refused",
            "thread 'main' panicked at a.rs:1:2:\nOs { code: 111, kind: ConnectionRefused }",
        ] {
            let verdict = judge(log);
            assert_eq!(verdict.anomalies, [], "{log}");
            let caveat = join(&verdict.gaps, "; ");
            assert!(
                caveat.contains("restarted 1 time; 1 fatal message"),
                "{caveat}"
            );
        }
        for log in [
            "connection refused\npanic: runtime error: index out of range",
            "FATAL ERROR: JavaScript heap out of memory",
            "Segmentation fault",
        ] {
            assert_eq!(judge(log).anomalies_total, 1, "{log}");
        }
    }

    #[test]
    fn the_first_crash_is_the_headline() {
        let headline = |log: &str, exits: &[(&str, &str)]| {
            let mut text =
                r#"{"format":"tribunal-history","version":2,"nodes":["n1","n2"]}"#.to_owned();
            for (index, (node, output)) in exits.iter().enumerate() {
                let event = serde_json::json!({
                    "index": index, "time": index + 1, "process": "nemesis", "node": node, "type": "info", "f": "node",
                    "value": { "state": "died", "detail": format!("exit code 1\n{output}") },
                });
                text += &format!("\n{event}");
            }
            let record = RunRecord {
                history: tribunal_results::history::journal::read(text.as_bytes())
                    .unwrap()
                    .history,
                logs: vec![NodeLog {
                    node: "n1".into(),
                    lines: log.lines().map(str::to_owned).collect(),
                }],
                ..RunRecord::default()
            };
            CrashLogChecker.check(&record, Budget::default()).summary
        };
        for (log, exits, expected) in [
            (
                "bad log\npanic: locked",
                &[("n1", "bad log"), ("n1", "panic: locked")][..],
                "bad log",
            ),
            (
                "panic: locked",
                &[("n1", ""), ("n1", "panic: locked")],
                "exit code 1\n",
            ),
            (
                "panic: no peer",
                &[("n2", "bad log"), ("n1", "panic: no peer")],
                "bad log",
            ),
            (
                "panic: nil\nmain.go\npanic: locked",
                &[("n1", "main.go"), ("n1", "")],
                "crash: panic: nil",
            ),
            (
                "bye\npanic: nil\nbye",
                &[("n1", "bye")],
                "crash: panic: nil",
            ),
        ] {
            let text = headline(log, exits);
            assert!(text.ends_with(expected), "{log}: {text}");
        }
    }

    #[test]
    fn the_words_of_a_session_error_do_not_excuse_other_programs() {
        let line = "FATAL could not send data to the log: checksum mismatch";
        assert_eq!(verdict(&[line]).anomalies_total, 1);
    }

    #[test]
    fn a_service_that_completes_under_load_is_named() {
        let history = r#"{"format":"tribunal-history","version":2,"nodes":["n1","n2","n3"]}
{"index":0,"time":1,"process":"nemesis","node":"n2","type":"info","f":"node","value":{"state":"stopped","detail":"completed: exit code 0"}}
{"index":1,"time":2,"process":0,"node":"n1","type":"invoke","f":"read","key":1}
{"index":2,"time":3,"process":0,"node":"n1","type":"ok","f":"read","key":1,"value":null}
{"index":3,"time":4,"process":"nemesis","node":"n3","type":"info","f":"node","value":{"state":"stopped","detail":"completed: exit code 0"}}
"#;
        let journal = tribunal_results::history::journal::read(history.as_bytes());
        let caveats = restarts::describe_exits(&journal.unwrap().history);
        assert_eq!(caveats.len(), 1, "{caveats:?}");
        assert!(caveats[0].starts_with("n3 exited with code 0"));
    }

    #[test]
    fn every_pattern_is_found() {
        for pattern in CRASH_PATTERNS {
            assert_eq!(
                verdict(&[&format!("1.2s {pattern} x")]).anomalies_total,
                1,
                "{pattern}"
            );
        }
    }

    #[test]
    fn words_that_only_contain_a_pattern_are_no_crash() {
        let lines = [
            "non-fatal error, going on",
            "  12: std::panic::catch_unwind",
            "metric rpc_out of memory=3",
            "NONFATAL",
        ];
        assert_eq!(verdict(&lines).anomalies, []);
    }

    #[test]
    fn a_mere_level_of_a_node_that_lives_and_serves_is_a_gap() {
        let judge = |line: &str, ending: &str, state: &str| {
            let text = format!(
                r#"{{"format":"tribunal-history","version":2,"nodes":["n1"]}}
{{"index":0,"time":1,"process":0,"node":"n1","type":"invoke","f":"read","key":1}}
{{"index":1,"time":2,"process":0,"node":"n1","type":"{ending}","f":"read","key":1}}
{{"index":2,"time":3,"process":"nemesis","node":"n1","type":"info","f":"node","value":{{"state":"{state}"}}}}
"#
            );
            let mut record = RunRecord::from(
                tribunal_results::history::journal::read(text.as_bytes())
                    .unwrap()
                    .history,
            );
            record.logs.push(NodeLog {
                node: "n1".into(),
                lines: vec![line.into()],
            });
            record.assume.crash_patterns.push("FATAL corrupt".into());
            let verdict = CrashLogChecker.check(&record, Budget::default());
            (
                verdict.names().any(|name| name == "crash"),
                verdict.gaps.len(),
            )
        };
        for line in [
            "  fatal: true",
            "FATAL lost a connection",
            "Error: no query after a fatal error.",
        ] {
            assert_eq!(judge(line, "ok", "stopped"), (false, 1));
            assert_eq!(judge(line, "ok", "died"), (true, 0));
            assert_eq!(judge(line, "fail", "stopped"), (true, 0));
        }
        for line in [
            "FATAL corrupt page",
            "FATAL: ThreadSanitizer",
            "fatal error: concurrent map writes",
            "panic: connection refused",
        ] {
            assert_eq!(judge(line, "ok", "stopped"), (true, 0), "{line}");
        }
        assert_eq!(
            judge(
                "FATAL:  the database system is starting up",
                "ok",
                "stopped"
            ),
            (false, 0)
        );
    }
}
