//! The collector against the ways in which SDKs and their processes damage a file.

use std::fs::File;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use tribunal_results::assertion::AssertionLine;

use super::*;

struct Fixture {
    dir: tempfile::TempDir,
    path: PathBuf,
    source: AssertionSource,
}

#[derive(Debug, Default)]
struct Collected {
    violated: Vec<String>,
    problems: Vec<String>,
    omissions: Vec<String>,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = assertion_files::next(dir.path()).unwrap();
        let source = AssertionSource::new(dir.path().to_owned());
        Self { dir, path, source }
    }

    fn write_and_poll(&mut self, content: &str) {
        std::fs::write(&self.path, content).unwrap();
        self.source.poll(1);
    }

    fn write_at(&self, offset: usize, content: &str) {
        let file = File::options().write(true).open(&self.path).unwrap();
        file.write_all_at(content.as_bytes(), offset as u64)
            .unwrap();
    }

    fn end(mut self) -> Collected {
        self.source.end(2).unwrap();
        assert!(!self.path.exists());
        let text = std::fs::read_to_string(self.dir.path().join(ASSERTIONS)).unwrap();
        let mut collected = Collected::default();
        for line in text.lines().map(|line| AssertionLine::of(line).unwrap()) {
            collected
                .omissions
                .extend(line.omission().map(str::to_owned));
            collected.problems.extend(line.problem);
            let violated = line.assertion.filter(|it| it.is_violated());
            collected.violated.extend(violated.map(|it| it.message));
        }
        collected
    }
}

fn collect(content: impl AsRef<[u8]>) -> Collected {
    let mut fixture = Fixture::new();
    std::fs::write(&fixture.path, content).unwrap();
    fixture.source.poll(1);
    fixture.end()
}

/// An assertion with its fields in the order of the Rust SDK.
fn always(name: &str, condition: &str, details: &str) -> String {
    format!(
        r#"{{"antithesis_assert":{{"assert_type":"always","condition":{condition},"details":{details},"hit":true,"id":"{name}","location":null,"message":"{name}","must_hit":true}}}}"#
    )
}

fn failed() -> String {
    always("a", "false", "null")
}

fn passed() -> String {
    always("b", "true", "null")
}

#[test]
fn conditions_follow_the_rules_of_python() {
    for condition in ["false", "null", "0", "0.0", "\"\"", "[]", "{}"] {
        assert_eq!(
            collect(always("a", condition, "1")).violated,
            ["a"],
            "{condition}"
        );
    }
    for condition in ["true", "2", "\"n1\"", "[0]", "{\"a\":0}", "NaN"] {
        let found = collect(always("a", condition, "1"));
        assert!(
            found.violated.is_empty() && found.problems.is_empty(),
            "{condition}"
        );
    }
}

#[test]
fn no_details_hide_a_violation() {
    for details in [
        "[Infinity, -Infinity, NaN, \"NaN \\\" NaN\"]".to_owned(),
        "[1e999, \"\\ud800\"]".to_owned(),
        format!("\"{}\"", "}\\\"é".repeat(300_000)),
        format!("{}{}", "[".repeat(500), "]".repeat(500)),
    ] {
        let found = collect(always("a", "false", &details));
        assert_eq!(found.violated, ["a"]);
        assert!(found.problems.is_empty(), "{found:?}");
    }
    let invalid = always("a", "false", "\"?\"").into_bytes();
    let invalid: Vec<u8> = invalid
        .iter()
        .map(|it| if *it == b'?' { 0xff } else { *it })
        .collect();
    assert_eq!(collect(invalid).violated, ["a"]);
}

#[test]
fn a_violation_is_found_after_other_text_on_its_line() {
    let whole = passed();
    for length in 0..=whole.len() {
        let found = collect(format!("{}{}\n", &whole[..length], failed()));
        assert_eq!(found.violated, ["a"], "{length}");
    }
    assert_eq!(collect(format!("say \"{}", failed())).violated, ["a"]);
}

#[test]
fn every_part_of_a_violation_prevents_a_pass() {
    let whole = failed();
    for cut in 1..whole.len() {
        for part in [&whole[..cut], &whole[cut..]] {
            assert_eq!(collect(part).problems.len(), 1, "{part}");
        }
    }
    let undecidable = r#"{"antithesis_assert":{"id":"a","assert_type":"always","hit":true}}"#;
    assert_eq!(collect(undecidable).problems.len(), 1);
}

#[test]
fn harmless_text_is_counted_but_allows_a_pass() {
    let torn = &passed()[..70];
    let nested = format!("{{\"problem\":{}}}", failed());
    let found = collect(format!("no JSON\n[1]\n{{\"event\":{{\"a\n{nested}\n{torn}"));
    assert!(
        found.problems.is_empty() && found.violated.is_empty(),
        "{found:?}"
    );
    assert!(found.omissions[0].contains("4 dropped"), "{found:?}");
}

#[test]
fn a_flood_neither_hides_a_violation_nor_fills_the_disk() {
    let mut fixture = Fixture::new();
    let event = format!("{{\"event\":{{\"pad\":\"{}\"}}}}\n", "x".repeat(100_000));
    let small = "{\"event\":1}\n".repeat(40_000);
    let flood = small + &event.repeat(1 + tail::RELEASE_AFTER as usize / 100_000);
    fixture.write_and_poll(&flood);
    (0..100).for_each(|_| fixture.source.poll(1));
    let used = fixture.path.metadata().unwrap().blocks() * 512;
    assert!(
        used < tail::RELEASE_AFTER || !cfg!(target_os = "linux"),
        "{used}"
    );
    fixture.write_at(flood.len(), &failed());
    let found = fixture.end();
    assert_eq!(found.violated, ["a"]);
    assert!(found.problems.is_empty() && found.omissions[0].contains("more events"));
}

#[test]
fn a_rewritten_file_is_read_again() {
    let mut fixture = Fixture::new();
    fixture.write_and_poll(&passed());
    fixture.write_and_poll(&format!("{}\n{}\n", failed(), passed()));
    fixture.write_and_poll("");
    let found = fixture.end();
    assert_eq!(found.violated, ["a"]);
    assert!(
        found.problems.is_empty() && found.omissions[0].contains("2 ×"),
        "{found:?}"
    );
}

#[test]
fn a_hole_is_a_loss_only_if_it_was_never_read() {
    for (unread, problems) in [(0, 0), (10, 1)] {
        let mut fixture = Fixture::new();
        let first = passed().repeat(3);
        fixture.write_and_poll(&first);
        fixture.write_and_poll("");
        fixture.write_at(first.len() + unread, &passed());
        fixture.source.poll(1);
        fixture.write_at(0, &failed());
        let found = fixture.end();
        assert_eq!(
            (found.violated.len(), found.problems.len()),
            (1, problems),
            "{found:?}"
        );
    }
}

#[test]
fn a_removed_file_prevents_a_pass() {
    let mut fixture = Fixture::new();
    fixture.write_and_poll(&passed());
    std::fs::remove_file(&fixture.path).unwrap();
    assert!(fixture.end().problems[0].contains("unreadable"));
}
