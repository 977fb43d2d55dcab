//! Finds the words of an exception in the stack trace that a node has logged.

use tribunal_results::record::LogGap;

/// Python names the exception after the frames.
pub(super) const PYTHON_TRACEBACK: &str = "Traceback (most recent call last)";
/// Rust prints the message of a panic before the frames.
pub(super) const RUST_BACKTRACE: &str = "stack backtrace:";
/// The most lines that are searched for the end of a trace.
const TRACE_LINES_MAX: usize = 1_000;

/// The line that describes the exception whose trace begins at `lines[start]`; `None` if it is missing.
pub(super) fn find_exception(lines: &[String], start: usize) -> Option<&str> {
    let is_logged = |line: &&String| LogGap::parse(line).is_none();
    let first = lines.get(start)?;
    let line = if first.contains(PYTHON_TRACEBACK) {
        let mut trace = lines[start..]
            .iter()
            .take(TRACE_LINES_MAX)
            .take_while(is_logged);
        trace.find(|line| is_python_exception(line))
    } else if first.contains(RUST_BACKTRACE) {
        lines[..start].last().filter(is_logged)
    } else {
        Some(first)
    };
    line.map(|line| line.trim())
}

/// Other threads may log in between, but with a time or a level such as `INFO:` in front.
fn is_python_exception(line: &str) -> bool {
    let name = line.split(':').next().unwrap_or_default();
    name.contains(char::is_lowercase)
        && name
            .chars()
            .all(|c| c.is_alphanumeric() || "._".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exception_is_found_for_each_runtime() {
        let python =
            "Traceback (most recent call last):\n  File \"a.py\", line 1, in f\n    else:\n";
        let java = "Exception in thread \"main\" java.lang.NullPointerException";
        let skipped = LogGap::Uneventful(9);
        for (log, start, expected) in [
            (
                format!("{python}KeyError: 'a'\nready"),
                0,
                Some("KeyError: 'a'"),
            ),
            (
                format!("{python}INFO: GET /\nqueue.Empty"),
                0,
                Some("queue.Empty"),
            ),
            (format!("{python}{skipped}\nKeyError: 'a'"), 0, None),
            (python.to_owned(), 0, None),
            (format!("{java}\n\tat A.main(A.java:1)"), 0, Some(java)),
            (
                "index out of bounds\nstack backtrace:".into(),
                1,
                Some("index out of bounds"),
            ),
        ] {
            let lines = Vec::from_iter(log.lines().map(str::to_owned));
            assert_eq!(find_exception(&lines, start), expected, "{log}");
        }
    }
}
