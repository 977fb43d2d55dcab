//! `crash-log`: no node logged a crash or ended by itself.

use tribunal_results::assertion::AssertionLine;
use tribunal_results::reasons::LOST_EVIDENCE;
use tribunal_results::record::{CAVEAT, LogGap};
use tribunal_results::{
    Anomaly, Assumptions, Nanos, NodeEvent, NodeId, NodeLog, NodeState, RunRecord, Verdict,
};

use crate::checker::{Budget, define_checker};
use crate::findings::explain;

earlier_names!(run::crash_log);

define_checker! {
    CrashLogChecker, "crash-log";
    about: "no node logged a crash or ended by itself",
    anomalies: &["crash", "unexpected-exit"],
    blind_to: "crashes that leave no message, or one that matches no pattern",
    check: check_record,
}

/// How much of a line is quoted, in characters.
const QUOTED_MAX: usize = 200;

/// How programs log the errors that disk faults cause, by fault.
const DISK_ERRORS: [(&str, &[&str]); 2] = [
    (
        "disk-full",
        &["No space left", "no space left", "error 28", "code: 28"],
    ),
    ("disk-error", &["nput/output error", "error 5", "code: 5"]),
];
/// Words that only say that a process aborted. An earlier line gives the reason.
const ABORTS: [&str; 2] = ["signal 6", "SIGABRT"];
/// How many lines may lie between the reason and these words.
const ABORT_WITHIN: usize = 100;

/// What programs write when they crash, at the beginning of a word: not `non-fatal error`.
const PATTERNS: [&str; 26] = [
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
    "SIGABRT",
    "SIGBUS",
    "SIGILL",
    "segmentation fault",
    "Segmentation fault",
    "core dumped",
    "AddressSanitizer",
    "ThreadSanitizer",
    "UndefinedBehaviorSanitizer",
    "stack overflow",
    "has overflowed its stack",
    "stack smashing detected",
    "out of memory",
    "OutOfMemoryError",
    "memory allocation of",
    "double free or corruption",
];

/// PostgreSQL logs these with the severity `FATAL`, which ends one session and not the server.
const SESSION_ERRORS: [&str; 28] = [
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
];

/// The first lines of stack traces, which a program may survive.
const TRACEBACKS: [&str; 5] = [
    "Traceback (most recent call last)",
    "Exception in thread \"",
    "stack backtrace:",
    "Unhandled exception",
    "http: panic serving",
];

/// Whether a log line reports a crash.
pub fn is_crash(line: &str, assume: &Assumptions) -> bool {
    pattern_in(line, assume).is_some()
}

/// Whether a log line begins a stack trace.
pub fn is_traceback(line: &str, assume: &Assumptions) -> bool {
    holds(line, TRACEBACKS).is_some() && !is_exempt(line, assume)
}

fn check_record(record: &RunRecord, _: Budget) -> Verdict {
    let assume = &record.assume;
    let logs = record
        .logs
        .iter()
        .filter(|log| has_served(&log.node, record));
    let crashes = logs.flat_map(|log| crashes(log, assume, &record.faults));
    let died = record.history.node_events().iter();
    let died = died.filter(|(_, event)| event.state == NodeState::Died);
    let (served, unserved): (Vec<_>, Vec<_>) =
        died.partition(|(_, event)| has_served(&event.node, record));
    let (for_want_of_space, exits): (Vec<_>, Vec<_>) = served
        .into_iter()
        .map(exit)
        .partition(|exit| is_for_want_of_space(exit, record));
    let anomalies: Vec<Anomaly> = crashes.chain(exits).collect();
    let lines: usize = record
        .logs
        .iter()
        .flat_map(|log| &log.lines)
        .map(|line| lines_in(line))
        .fold(0, usize::saturating_add);
    let verdict = if !anomalies.is_empty() {
        let total = anomalies.len() as u64;
        Verdict::invalid(NAME, anomalies, total)
    } else if let Some(first) = for_want_of_space.first() {
        let text = format!(
            "the disk of this machine is full; free some space and run again. Seen: {}",
            first.sentence
        );
        Verdict::unknown(NAME, "disk-full", text)
    } else if let Some(first) = unserved.first() {
        let text = format!("no node was ever ready: {}", exit(first).sentence);
        Verdict::unknown(NAME, "never-served", text)
    } else if let Some(text) = unchecked_output(record) {
        Verdict::unknown(NAME, LOST_EVIDENCE, text)
    } else if !record.is_run && record.logs.is_empty() {
        Verdict::valid(NAME, "nothing to check: only a history was given")
    } else {
        let lines = explain::count(lines, "line");
        let nodes = explain::count(record.logs.len(), "node");
        Verdict::valid(
            NAME,
            format!("no crash in {lines} of {nodes}, no unexpected exit"),
        )
    };
    let verdict = verdict.figure("lines", lines);
    match describe_tracebacks(record) {
        Some(text) => verdict.figure(CAVEAT, text),
        None => verdict,
    }
}

/// How many lines of the node's output a line of the record stands for.
fn lines_in(line: &str) -> usize {
    match LogGap::parse(line) {
        Some(LogGap::Uneventful(count)) => count,
        Some(LogGap::Unchecked(_)) => 0,
        None => 1,
    }
}

fn unchecked_output(record: &RunRecord) -> Option<String> {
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

fn describe_tracebacks(record: &RunRecord) -> Option<String> {
    let (mut total, mut nodes) = (0, Vec::new());
    for log in &record.logs {
        let lines = log.lines.iter();
        let count = lines
            .filter(|line| is_traceback(line, &record.assume))
            .count();
        if count > 0 {
            total += count;
            nodes.push(&*log.node);
        }
    }
    let logs = if nodes.len() == 1 { "log" } else { "logs" };
    let tracebacks = explain::count(total, "traceback");
    (total > 0).then(|| format!("{tracebacks} in the {logs} of {}", nodes.join(", ")))
}

fn crashes<'a>(
    log: &'a NodeLog,
    assume: &'a Assumptions,
    faults: &'a [String],
) -> impl Iterator<Item = Anomaly> + use<'a> {
    // The last crash that a disk fault caused, if no other crash followed.
    let mut broken = None;
    let mut number = 0_usize;
    let crash = move |(at, line): (usize, &String)| {
        number = number.saturating_add(lines_in(line));
        let pattern = pattern_in(line, assume)?;
        let aborts = ABORTS.iter().any(|word| line.contains(word));
        let is_told = broken.is_some_and(|before| number - before <= ABORT_WITHIN);
        if names_broken_disk(&log.lines, at, faults) {
            broken = Some(number);
            return None;
        }
        if aborts && is_told {
            return None;
        }
        broken = None;
        let quoted: String = line.trim().chars().take(QUOTED_MAX).collect();
        Some(Anomaly {
            name: "crash".into(),
            sentence: format!("{} logged a crash: {quoted}", log.node),
            key: None,
            calls: Vec::new(),
            facts: vec![format!(
                "Line {number} of the output of {} contains {pattern:?}.",
                log.node
            )],
            span: (0, 0),
        })
    };
    log.lines.iter().enumerate().filter_map(crash)
}

/// Whether a crash names an error that a disk fault caused. Stopping is right then.
fn names_broken_disk(lines: &[String], at: usize, faults: &[String]) -> bool {
    let near = &lines[at.saturating_sub(1)..lines.len().min(at + 2)];
    let injected = DISK_ERRORS
        .iter()
        .filter(|(fault, _)| faults.iter().any(|it| it == fault));
    let mut words = injected.flat_map(|(_, words)| *words);
    words.any(|word| {
        near.iter().any(|line| {
            let mut found = line.match_indices(word);
            // `error 5` is not in `error 50`.
            found.any(|(at, _)| !line[at + word.len()..].starts_with(|c: char| c.is_ascii_digit()))
        })
    })
}

/// The pattern that marks this line as a crash, if there is one.
fn pattern_in<'a>(line: &str, assume: &'a Assumptions) -> Option<&'a str> {
    let given = assume.crash_patterns.iter().map(String::as_str);
    let is_session_error =
        || line.contains("FATAL: ") && SESSION_ERRORS.iter().any(|text| line.contains(text));
    let built_in = PATTERNS
        .into_iter()
        .filter(|pattern| *pattern != "FATAL" || !is_session_error());
    let pattern = holds(line, given).or_else(|| holds(line, built_in))?;
    (!is_exempt(line, assume)).then_some(pattern)
}

/// Whether the suite declares the line harmless, or it is the record of an assertion.
fn is_exempt(line: &str, assume: &Assumptions) -> bool {
    let harmless = assume.harmless_patterns.iter().map(String::as_str);
    holds(line, harmless).is_some() || AssertionLine::of(line).is_some()
}

/// The first of the patterns that is in the line at the beginning of a word.
fn holds<'a>(line: &str, patterns: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    patterns.into_iter().find(|pattern| {
        // `contains` is much faster, and nearly all lines end here.
        line.contains(*pattern)
            && line.match_indices(*pattern).any(|(at, _)| {
                let before = line.get(..at).and_then(|text| text.chars().next_back());
                before.is_none_or(|c| !c.is_alphanumeric() && c != '-' && c != '_')
            })
    })
}

/// Whether a node ended because this machine's disk was full, though no fault had filled it.
fn is_for_want_of_space(exit: &Anomaly, record: &RunRecord) -> bool {
    exit.sentence.contains("No space left on device")
        && !record.faults.iter().any(|fault| fault == "disk-full")
}

/// Whether a node was ever ready, or any operation was invoked. A node that ends before may have
/// been started with wrong arguments, which is no bug of the system.
fn has_served(node: &NodeId, record: &RunRecord) -> bool {
    let events = record.history.node_events();
    let was_ready =
        |(_, event): &(Nanos, NodeEvent)| event.state == NodeState::Ready && event.node == *node;
    !record.is_run || !record.history.calls().is_empty() || events.iter().any(was_ready)
}

fn exit((time, event): &(Nanos, NodeEvent)) -> Anomaly {
    let detail = match event.detail.as_str() {
        "" => "no details known",
        detail => detail,
    };
    Anomaly {
        name: "unexpected-exit".into(),
        sentence: format!(
            "{} ended by itself at {}: {detail}",
            event.node,
            explain::seconds(*time)
        ),
        key: None,
        calls: Vec::new(),
        facts: vec!["No fault had killed it.".into()],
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
    fn a_node_that_ends_as_the_machines_disk_is_full_is_not_to_blame() {
        let asked = r#"{"index":0,"time":1,"process":0,"node":"n1","type":"invoke","f":"read","key":"k","value":null}
"#;
        let died = |asked: &str, detail: &str, fault: Option<&str>| {
            let index = asked.lines().count();
            let text = format!(
                r#"{{"format":"tribunal-history","version":2,"nodes":["n1"]}}
{asked}{{"index":{index},"time":5,"process":"nemesis","node":"n1","type":"info","f":"node","value":{{"state":"died","detail":"{detail}"}}}}
"#
            );
            let record = RunRecord {
                history: tribunal_results::journal::read(text.as_bytes())
                    .unwrap()
                    .history,
                faults: fault.map(str::to_owned).into_iter().collect(),
                is_run: true,
                ..RunRecord::default()
            };
            CrashLogChecker.check(&record, Budget::default())
        };
        let full = "exit code 64: cannot write: No space left on device (os error 28)";
        let verdict = died(asked, full, None);
        assert_eq!(verdict.unknown.unwrap().code, "disk-full");
        for (detail, fault) in [("exit code 64", None), (full, Some("disk-full"))] {
            let verdict = died(asked, detail, fault);
            assert_eq!(verdict.anomalies[0].name, "unexpected-exit", "{detail}");
        }
        // It may only have been started wrongly.
        let verdict = died("", "exit code 64", None);
        assert_eq!(verdict.unknown.unwrap().code, "never-served");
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
    fn a_node_that_crashes_as_a_fault_breaks_its_disk_is_not_to_blame() {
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
        assert_eq!(judge(&["disk-error"], &[panic]), 1, "another fault");
        assert_eq!(judge(&["kill"], &[panic]), 1, "no such fault");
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
    fn a_line_means_what_the_suite_says_it_means() {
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
    fn every_pattern_is_found() {
        for pattern in PATTERNS {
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
            "metric rpc_out of memory=3",
            "NONFATAL",
        ];
        assert_eq!(verdict(&lines).anomalies, []);
    }
}
