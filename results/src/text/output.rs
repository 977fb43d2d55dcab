//! Prepares the output of a node for quoting: removes colours, and finds the user's stack frame.

use std::borrow::Cow;

use super::cut;

/// Parts of the stack frames of runtimes and installed libraries.
#[rustfmt::skip]
const LIBRARY_MARKERS: [&str; 21] = [
    "node:", "node_modules/", "/lib/python", "-packages/", "<frozen ", "/rustc/", "/.cargo/", "/rustlib/",
    "/go/src/", "/src/runtime/", "/pkg/mod/", "/gems/", "/lib/ruby/", "at java.", "at jdk.", "at sun.",
    "at kotlin.", "at scala.", "at org.springframework.", "at System.", "at Microsoft.",
];
const PYTHON_FRAME: &str = "File \"";

/// Removes the escape sequences that set colours. Others stay, and are shown escaped.
pub fn strip_colours(text: &str) -> Cow<'_, str> {
    const CSI: &str = "\u{1b}[";
    let Some((first, rest)) = text.split_once(CSI) else {
        return text.into();
    };
    let mut plain = first.to_owned();
    for part in rest.split(CSI) {
        match part
            .trim_start_matches(|c| matches!(c, '0'..='9' | ';' | ':'))
            .strip_prefix('m')
        {
            Some(after) => plain += after,
            None => plain.extend([CSI, part]),
        }
    }
    // A colour within a secret may have hidden it when the text was masked.
    cut::keep_head(plain.as_bytes(), plain.len()).into()
}

/// Whether a line is a stack frame with a line number.
pub fn is_frame(line: &str) -> bool {
    let line = line.trim_start();
    let has_number = line
        .split(':')
        .skip(1)
        .any(|it| it.trim_start_matches("line ").starts_with(char::is_numeric));
    let is_go = line.starts_with('/') && line.contains(".go:");
    let is_ruby = line.starts_with("from ") && line.contains(":in ");
    line.starts_with(PYTHON_FRAME) || (has_number && (line.starts_with("at ") || is_go || is_ruby))
}

/// The position of the innermost frame outside of runtimes and libraries. Only Python prints it last.
pub fn find_own_frame(lines: &[&str]) -> Option<usize> {
    let is_own =
        |line: &&str| is_frame(line) && !LIBRARY_MARKERS.iter().any(|it| line.contains(it));
    let python = lines
        .iter()
        .rposition(|it| is_own(it) && it.contains(PYTHON_FRAME));
    python.or_else(|| lines.iter().position(is_own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_colours_are_removed() {
        assert_eq!(
            strip_colours("\x1b[1;33mWARN\x1b[m more\x1b[2J\x1b["),
            "WARN more\x1b[2J\x1b["
        );
    }

    #[test]
    fn the_innermost_frame_of_the_user_is_found() {
        for trace in [
            "at JSON.parse (<anonymous>)\nat load (/a/db.js:3:9)\nat /a/main.js:1:1",
            "File \"a.py\", line 9\nFile \"a.py\", line 3\nFile \"/usr/lib/python3/json.py\", line 1",
            "\t/usr/local/go/src/runtime/panic.go:7\n\t/a/main.go:3 +0x1d",
            "\tat java.base/java.util.List.get(List.java:4)\n\tat Store.load(Store.java:3)",
        ] {
            assert_eq!(
                find_own_frame(&Vec::from_iter(trace.lines())),
                Some(1),
                "{trace}"
            );
        }
    }
}
