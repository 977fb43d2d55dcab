//! Quotes the error of a crash and its place, by which two crashes can be told apart.

use tribunal_results::record::LogGap;
use tribunal_results::text::logged_error::{find_error, is_heading};
use tribunal_results::text::output::{find_own_frame, is_frame};
use tribunal_results::text::{LOGGED_ERROR, clip, join};

/// The maximum length of a quoted line, in characters.
pub(super) const QUOTED_MAX: usize = 200;
/// How many lines beside a crash message are searched for its error.
pub const CONTEXT_LINES: usize = 20;
/// How the lines of a stack of Go begin that name files, or functions of the runtime and of common loggers.
const GO_RUNTIME: [&str; 6] = [
    "\t",
    "panic(",
    "runtime.",
    "log.",
    "go.uber.org/zap",
    "github.com/sirupsen/logrus",
];
/// Stands between the quoted parts of a log.
const OMISSION: &str = " … ";

/// The text to append to the crash message at `lines[at]`, if another line has its error or its place.
pub(super) fn quote_context(lines: &[String], at: usize) -> Option<String> {
    let line = lines.get(at)?;
    let after = lines[at + 1..]
        .iter()
        .take(CONTEXT_LINES)
        .map(String::as_str);
    let mut after = after.take_while(|it| LogGap::parse(it).is_none());
    let quote = |text: &str| clip(text.trim(), 2 * QUOTED_MAX).into_owned();
    if line.contains("got signal") {
        let before = lines[at.saturating_sub(CONTEXT_LINES)..at].iter();
        let error = find_error(&Vec::from_iter(before.map(String::as_str))).pop()?;
        return Some(format!("\n{LOGGED_ERROR}{}", quote(error)));
    }
    let context = if is_heading(line) {
        after.next()
    } else if line.contains("DATA RACE") {
        after.find(|it| it.contains(".go:"))
    } else if line.contains("Java Runtime Environment") {
        after.skip_while(|it| !is_heading(it)).nth(1)
    } else {
        find_go_function(&Vec::from_iter(after))
    };
    Some(format!("{OMISSION}{}", quote(context?)))
}

/// The innermost function outside of the runtime in the first stack of Go, whose panics do not name their place.
fn find_go_function<'a>(lines: &[&'a str]) -> Option<&'a str> {
    let mut stack = lines
        .iter()
        .skip_while(|line| !line.starts_with("goroutine "))
        .skip(1);
    // Any logger's `Panicf` is the place of all its panics.
    let is_own = |line: &&&str| {
        !line.contains(".Panic") && !GO_RUNTIME.iter().any(|start| line.starts_with(start))
    };
    Some(stack.find(is_own)?.rsplit_once('(')?.0)
}

/// The error and the user's stack frame in the description of an exit. If the node logged no error, the
/// signal that ended it, or else nothing.
pub(super) fn find_exit_message(description: &str) -> String {
    let output = Vec::from_iter(description.lines().skip(1));
    let quoted = output
        .first()
        .and_then(|line| line.strip_prefix(LOGGED_ERROR));
    let errors = quoted.map_or_else(
        || find_error(&output),
        |text| text.split(OMISSION).collect(),
    );
    if errors.is_empty() {
        let status = description
            .lines()
            .next()
            .filter(|status| status.contains("(SIG"));
        return status.unwrap_or_default().to_owned();
    }
    // Whether the quote has the frame depends on the depth of the stack.
    let (mut frames, mut parts): (Vec<_>, Vec<_>) =
        errors.into_iter().partition(|line| is_frame(line));
    if frames.is_empty() {
        frames = output;
    }
    // Rust names the place itself, and prints a stack only on request.
    if !parts.iter().any(|line| is_heading(line)) {
        parts.extend(find_own_frame(&frames).map(|at| frames[at].trim()));
    }
    join(parts, OMISSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_of_go_gets_its_function() {
        let log = "panic: nil map\n\ngoroutine 7 [running]:\npanic({0x1})\n\t/usr/lib/go/src/runtime/panic.go:8\n\
                   example.org/logs.(*Logger).Panicf(0xc0)\n\t/src/logs.go:5\n\
                   main.(*Node).apply(0xc1, {0x2})\n\t/src/node.go:12 +0x1d";
        let lines = Vec::from_iter(log.lines().map(str::to_owned));
        assert_eq!(quote_context(&lines, 0).unwrap(), " … main.(*Node).apply");
        assert_eq!(quote_context(&lines[..2], 0), None);
    }

    #[test]
    fn an_exit_has_the_same_message_whatever_the_depth_of_its_stack() {
        let (error, frame) = ("KeyError: 'term'", "File \"a.py\", line 3, in vote");
        let expected = format!("{error} … {frame}");
        for output in [
            format!("{LOGGED_ERROR}{error}\n  {frame}\n{error}"),
            format!(
                "{LOGGED_ERROR}{expected}\n  File \"/usr/lib/python3/json.py\", line 1\n{error}"
            ),
        ] {
            assert_eq!(
                find_exit_message(&format!("exit code 1\n{output}")),
                expected
            );
        }
        assert_eq!(find_exit_message(&format!("exit code 1\n{error}")), error);
        assert_eq!(find_exit_message("exit code 1\nserved a request"), "");
        assert_eq!(
            find_exit_message("signal 11 (SIGSEGV)\nserved"),
            "signal 11 (SIGSEGV)"
        );
    }
}
