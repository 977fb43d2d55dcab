//! Gives a command more time on a busy machine. A wrong verdict fails the test at once.

use std::path::Path;
use std::process::Output;

use wildmatch::WildMatch;

use super::{assert_output, unwrapped_text_of};

/// The files that say what happened in a run. None of them contains a verdict.
const RECORDS: [&str; 4] = ["history.jsonl", "stdout", "stderr", "fixture.log"];

/// How a command must end.
#[derive(Clone, Copy)]
pub(crate) struct Expected<'a> {
    code: i32,
    parts: &'a [&'a str],
    events: &'a [&'a str],
    attempts_max: usize,
}

/// Expects this exit code, and these parts of the output.
pub(crate) const fn exit<'a>(code: i32, parts: &'a [&'a str]) -> Expected<'a> {
    Expected {
        code,
        parts,
        events: &[],
        attempts_max: usize::MAX,
    }
}

impl<'a> Expected<'a> {
    /// The verdict depends on races that the fixture cannot force. Each has occurred once a line of
    /// [`RECORDS`] contains its pattern, in which `*` matches any characters.
    pub(crate) const fn after(self, events: &'a [&'a str]) -> Self {
        Self { events, ..self }
    }

    /// For a test that a longer run would defeat.
    pub(crate) const fn at_once(self) -> Self {
        Self {
            attempts_max: 1,
            ..self
        }
    }

    /// Makes an attempt with the first limit, and checks its result. The next limit is tried only if the
    /// command lacked evidence, or passed although the records below `folder` lack an event.
    #[track_caller]
    pub(crate) fn check<L>(
        self,
        folder: &Path,
        limits: impl IntoIterator<Item = L>,
        mut attempt: impl FnMut(L) -> Output,
    ) -> Output {
        let mut limits = limits.into_iter().take(self.attempts_max).peekable();
        loop {
            let output = attempt(limits.next().unwrap());
            let text = unwrapped_text_of(&output);
            let missing = self.events.iter().find(|it| !has_occurred(folder, it));
            let is_too_short = match output.status.code() {
                Some(0) => missing.is_some(),
                Some(code) if code == self.code && self.has_parts(&text) => false,
                Some(2) => is_blamed_on_machine(&text),
                code => code == Some(3),
            };
            if !is_too_short || limits.peek().is_none() {
                assert_output(&output, self.code, self.parts);
                assert_eq!(missing, None, "an event did not occur: {text}");
                return output;
            }
            eprintln!("running longer after: {text}");
        }
    }

    fn has_parts(&self, text: &str) -> bool {
        self.parts.iter().all(|part| text.contains(part))
    }
}

fn is_blamed_on_machine(text: &str) -> bool {
    text.contains("stalled or was busy") || text.contains("stalls of this machine")
}

fn has_occurred(folder: &Path, event: &str) -> bool {
    let pattern = WildMatch::new(&format!("*{event}*"));
    let files = walkdir::WalkDir::new(folder).into_iter().flatten();
    files
        .filter(|file| RECORDS.iter().any(|name| file.file_name() == *name))
        .map(|file| std::fs::read_to_string(file.path()).unwrap())
        .any(|text| text.lines().any(|line| pattern.matches(line)))
}

#[test]
fn a_right_second_attempt_does_not_hide_a_wrong_verdict() {
    let (pass, violation) = (exit(0, &[]), exit(1, &["stale"]));
    let race = violation.after(&["two * met"]);
    for (expected, first, is_accepted) in [
        (pass, "exit 1", false),
        (pass, "exit 2", false),
        (pass, "exit 70", false),
        (pass, "exit 3", true),
        (pass.at_once(), "exit 3", false),
        (pass, "echo stalled or was busy; exit 2", true),
        (pass.after(&["two * met"]), "exit 1", false),
        (exit(3, &[]), "exit 0", false),
        (violation, "exit 0", false),
        (violation, "echo crash; exit 1", false),
        (race, "exit 0", true),
        (race, "echo two calls met > stderr", false),
        (race, "echo stale; exit 1", false),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let right = format!(
            "echo stale, two calls met | tee stderr; exit {}",
            expected.code
        );
        let attempt = |script| {
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", script]).current_dir(&folder);
            shell.output().unwrap()
        };
        let check = || expected.check(folder.path(), [first, &right], attempt);
        assert_eq!(
            std::panic::catch_unwind(check).is_ok(),
            is_accepted,
            "{first}"
        );
    }
}
