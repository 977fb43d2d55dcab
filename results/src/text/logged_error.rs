//! Selects the error to quote from the last output of a process. This is a heuristic, so the line is
//! never called the cause.

/// How many lines may follow an error that a process can survive, not counting stack frames.
const DISTANCE_MAX: usize = 300;
/// A routine message counts as this many lines, since it shows that the process continued.
const ROUTINE_WEIGHT: usize = 10;
const ERROR_LEVELS: [&str; 7] = [
    "ERROR", "FATAL", "PANIC", "CRITICAL", "CRIT", "SEVERE", "EMERG",
];
const ROUTINE_LEVELS: [&str; 8] = [
    "TRACE", "DEBUG", "INFO", "NOTE", "NOTICE", "LOG", "WARN", "WARNING",
];
/// The starts of the lines with which a runtime ends a process.
const FATAL_PREFIXES: [&str; 8] = [
    "Fatal Python error: ",
    "SIGSEGV: ",
    "panic: ",
    "fatal error: ",
    "FATAL ERROR: ",
    "Kernel pid terminated",
    "init terminating in do_boot",
    "Runtime terminating during boot",
];
/// Parts of lines, in lower case, that announce an exit without its reason.
const ANNOUNCEMENTS: [&str; 8] = [
    "exiting jvm",
    "exiting with code",
    "exit code",
    "exit status",
    "got signal",
    "fatal signal",
    "] aborting",
    "npm err",
];
/// The text before an exception's name. Python draws `|` beside the members of an exception group.
const EXCEPTION_PREFIXES: [&str; 6] = [
    "Caused by: ",
    "[cause]: ",
    "---> ",
    "Unhandled exception. ",
    "Uncaught ",
    "| ",
];

/// The lines that state the last error, in the order of the log: none, one, or two that belong together.
pub fn find_error<'a>(lines: &[&'a str]) -> Vec<&'a str> {
    // After a fatal error, other threads often fail as well, so the first one counts.
    let fatal = (0..lines.len()).find(|&at| is_fatal(lines, at));
    let Some(at) = fatal.or_else(|| find_last_error(lines)) else {
        return Vec::new();
    };
    let root = find_python_root(&lines[..at]);
    let message = lines.get(at + 1).filter(|_| is_heading(lines[at]));
    let quoted = [root, Some(lines[at]), message.copied()];
    quoted.into_iter().flatten().map(str::trim).collect()
}

/// The position of the error with which the output ends, if only stack traces follow it.
pub fn find_final_error(lines: &[&str]) -> Option<usize> {
    // Rust prints the message, a heading of the stack and a note.
    const UNINDENTED_LINES_MAX: usize = 3;
    let fatal = (0..lines.len()).find(|&at| is_fatal(lines, at));
    fatal.or_else(|| {
        let at = find_last_error(lines)?;
        let others = lines[at + 1..]
            .iter()
            .filter(|line| !line.is_empty() && !is_indented(line));
        (others.count() <= UNINDENTED_LINES_MAX).then_some(at)
    })
}

/// Whether the message of this error is on the next line.
pub fn is_heading(line: &str) -> bool {
    (line.contains("panicked at") && line.trim_end().ends_with(':'))
        || line.starts_with("** Reason for termination ==")
        || line.starts_with("# Problematic frame:")
        || line == "Caused by:"
}

fn is_fatal(lines: &[&str], at: usize) -> bool {
    let line = lines[at];
    let is_abort = || {
        (line.contains("Must abort") || line.contains(". Aborting"))
            && has_error_level(line) == Some(true)
    };
    FATAL_PREFIXES.iter().any(|it| line.starts_with(it))
        || line.starts_with("SUMMARY: AddressSanitizer")
        || line.starts_with("# Problematic frame:")
        || (lines.len() - at <= DISTANCE_MAX && is_abort())
}

fn find_last_error(lines: &[&str]) -> Option<usize> {
    let mut distance = 0;
    for (at, line) in lines.iter().enumerate().rev() {
        if is_exception(lines, at) || is_runtime_error(line) {
            return Some(at);
        }
        if is_indented(line) && !line.trim_start().starts_with(char::is_numeric) {
            continue;
        }
        let lower = line.to_lowercase();
        let has_any = |texts: &[&str]| texts.iter().any(|it| lower.contains(it));
        let level = has_error_level(line);
        // Such words are too common to count anywhere but at the end.
        let is_complaint =
            at + 1 == lines.len() && has_any(&["cannot ", "could not ", "unable to ", "failed"]);
        if level.unwrap_or(is_complaint) && !has_any(&ANNOUNCEMENTS) {
            return Some(at);
        }
        let is_routine = level == Some(false) || line.contains(" HTTP/");
        distance += if is_routine { ROUTINE_WEIGHT } else { 1 };
        if distance > DISTANCE_MAX {
            break;
        }
    }
    None
}

/// Whether the first log level in a line is that of an error; `None` if it has no level.
fn has_error_level(line: &str) -> Option<bool> {
    // glog and klog begin with the level's letter, the month and the day.
    if let Some([level @ (b'I' | b'W' | b'E' | b'F'), date @ .., b' ']) = line.as_bytes().get(..6)
        && date.iter().all(u8::is_ascii_digit)
    {
        return Some(matches!(level, b'E' | b'F'));
    }
    let mut before = 0;
    line.split_inclusive(|c: char| !c.is_alphanumeric() && c != '_')
        .find_map(|part| {
            let prefix = &line[..before];
            before += part.len();
            let word = part.trim_end_matches(|c: char| !c.is_alphanumeric());
            if word.is_empty() {
                return None;
            }
            let prefix = prefix.trim_end_matches(['"', ':', '=', ' ']);
            let is_marked = prefix.ends_with("level")
                || prefix.ends_with(['[', '\t'])
                || (prefix.is_empty() && part.ends_with(':'));
            let is_word =
                |level: &&str| word == *level || (is_marked && word.eq_ignore_ascii_case(level));
            let is_error = ERROR_LEVELS.iter().any(is_word);
            (is_error || ROUTINE_LEVELS.iter().any(is_word)).then_some(is_error)
        })
}

fn is_indented(line: &str) -> bool {
    line.starts_with(char::is_whitespace)
}

fn is_runtime_error(line: &str) -> bool {
    let is_ruby = !is_indented(line) && line.contains(":in ") && line.contains("': ");
    let markers = [
        "panicked at",
        ": runtime error: ",
        "Exception in thread \"",
        "  what():  ",
        ": Assertion ",
    ];
    is_ruby
        || is_heading(line)
        || line.starts_with("** (")
        || (line.starts_with("SUMMARY: ")
            && line.contains("Sanitizer")
            && !line.contains("Undefined"))
        || markers.iter().any(|it| line.contains(it))
}

/// Whether a line names an exception, as in Java, JavaScript, Python and .NET.
fn is_exception(lines: &[&str], at: usize) -> bool {
    let line = lines[at];
    let inner = EXCEPTION_PREFIXES
        .iter()
        .find_map(|it| line.trim_start().strip_prefix(it));
    let head = inner.unwrap_or(line).split(':').next().unwrap_or_default();
    // Node and .NET may put a code after the name.
    let name = head.split(['[', '(']).next().unwrap_or_default().trim_end();
    let is_name = name.contains(char::is_lowercase)
        && name
            .chars()
            .all(|c| c.is_alphanumeric() || "._$".contains(c));
    let frames = lines[..at].iter().rev();
    is_name
        && name != "Traceback"
        && (name.ends_with("Error")
            || name.ends_with("Exception")
            || lines
                .get(at + 1)
                .is_some_and(|it| it.starts_with("\tat ") || it.starts_with("    at "))
            || frames
                .take_while(|it| is_indented(it))
                .any(|it| it.starts_with("  File \"")))
}

/// The first exception of the chain whose last frames end `before`.
fn find_python_root<'a>(before: &[&'a str]) -> Option<&'a str> {
    let lines = before.iter().rev().copied();
    let mut lines =
        lines.filter(|it| !(it.is_empty() || is_indented(it) || it.starts_with("Traceback (")));
    let mut root = None;
    while lines
        .next()
        .is_some_and(|it| it.contains("he above exception"))
    {
        root = lines.next();
    }
    root
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quote(log: &str) -> String {
        find_error(&Vec::from_iter(log.lines())).join(" … ")
    }

    #[test]
    fn the_error_is_found_in_real_output_after_a_handled_one() {
        for (log, expected) in [
            (
                include_str!("../../tests/crashes/asan.txt"),
                "heap-use-after-free c.c:2",
            ),
            (
                include_str!("../../tests/crashes/erlang.txt"),
                "{error,enoent}",
            ),
            (include_str!("../../tests/crashes/go.txt"), "nil map"),
            (
                include_str!("../../tests/crashes/java.txt"),
                "no valid snapshot",
            ),
            (
                include_str!("../../tests/crashes/node.txt"),
                "TypeError: revision 13",
            ),
            (
                include_str!("../../tests/crashes/python.txt"),
                "KeyError: 'term' … RuntimeError: no vote",
            ),
            (
                include_str!("../../tests/crashes/rust.txt"),
                "a.rs:1:11: … log has a hole",
            ),
        ] {
            let text = quote(&format!("java.io.EOFException\n\tat A.b(A.java:1)\n{log}"));
            assert!(text.contains(expected), "{expected}: {text}");
        }
    }

    #[test]
    fn frames_announcements_and_crash_reports_are_skipped() {
        let report = "Max open files  1024  files\n".repeat(120);
        for log in [
            "ERROR exiting abnormally\njava.io.IOException: THIS\n\tat A.b(A.java:1)\nINFO bye\n[main] ERROR Exiting JVM with code 1",
            "0 [ERROR] WSREP: THIS. Data loss is possible. Must abort.\n0 [ERROR] WSREP: closed",
            "0 [ERROR] InnoDB: THIS\n0 [ERROR] Aborting\n[ERROR] mysqld got signal 6 ;",
            "Unhandled exception. System.Exception: a\n ---> System.IO.IOException: THIS\n   at A.B()",
            "a.rb:1:in 'load': THIS (RuntimeError)\n\tfrom a.rb:2:in '<main>'",
            "** Reason for termination ==\n** {THIS,[]}",
            "  | ExceptionGroup: a\n    | ValueError: THIS\n    +------",
            "a.c:1:2: runtime error: THIS\nSUMMARY: UndefinedBehaviorSanitizer: a.c:1:2",
            "{\"level\":\"fatal\",\"msg\":\"THIS\"}\n{\"level\":\"info\",\"msg\":\"ERROR count\"}",
        ] {
            assert!(quote(&format!("{log}\n{report}")).contains("THIS"), "{log}");
        }
    }

    #[test]
    fn an_error_that_the_process_survived_is_not_quoted() {
        assert_eq!(
            quote(&format!("KeyError: 1\n{}", "INFO served\n".repeat(40))),
            ""
        );
        assert_eq!(quote("KeyError: 1\ncannot read é"), "cannot read é");
    }
}
