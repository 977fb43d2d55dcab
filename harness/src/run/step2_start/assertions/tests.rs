//! Tests the collector against the ways in which SDKs and their processes damage a file.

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
        self.source.poll_files(1);
    }

    fn write_at(&self, offset: usize, content: &str) {
        let file = File::options().write(true).open(&self.path).unwrap();
        file.write_all_at(content.as_bytes(), offset as u64)
            .unwrap();
    }

    fn finish(mut self) -> Collected {
        self.source.finish(2, |_| Some(1)).unwrap();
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
    fixture.source.poll_files(1);
    fixture.finish()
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
        let collected = collect(always("a", condition, "1"));
        assert!(
            collected.violated.is_empty() && collected.problems.is_empty(),
            "{condition}"
        );
    }
}

#[test]
fn malformed_details_do_not_hide_a_violation() {
    for details in [
        "[Infinity, -Infinity, NaN, \"NaN \\\" NaN\"]".to_owned(),
        "[1e999, \"\\ud800\"]".to_owned(),
        format!("\"{}\"", "}\\\"é".repeat(300_000)),
        format!("{}{}", "[".repeat(500), "]".repeat(500)),
    ] {
        let collected = collect(always("a", "false", &details));
        assert_eq!(collected.violated, ["a"]);
        assert!(collected.problems.is_empty(), "{collected:?}");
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
    let record = passed();
    for length in 0..=record.len() {
        let collected = collect(format!("{}{}\n", &record[..length], failed()));
        assert_eq!(collected.violated, ["a"], "{length}");
    }
    assert_eq!(collect(format!("say \"{}", failed())).violated, ["a"]);
}

#[test]
fn every_part_of_a_violation_prevents_a_pass() {
    let record = failed();
    for cut in 1..record.len() {
        for part in [&record[..cut], &record[cut..]] {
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
    let collected = collect(format!("no JSON\n[1]\n{{\"event\":{{\"a\n{nested}\n{torn}"));
    assert!(
        collected.problems.is_empty() && collected.violated.is_empty(),
        "{collected:?}"
    );
    assert!(
        collected.omissions[0].contains("4 dropped"),
        "{collected:?}"
    );
}

#[test]
fn a_flood_neither_hides_a_violation_nor_fills_the_disk() {
    let mut fixture = Fixture::new();
    let event = format!("{{\"event\":{{\"pad\":\"{}\"}}}}\n", "x".repeat(100_000));
    let small = "{\"event\":1}\n".repeat(40_000);
    let flood = small + &event.repeat(1 + tail::RELEASE_AFTER as usize / 100_000);
    fixture.write_and_poll(&flood);
    (0..100).for_each(|_| fixture.source.poll_files(1));
    let used = fixture.path.metadata().unwrap().blocks() * 512;
    assert!(used < tail::RELEASE_AFTER, "{used}");
    fixture.write_at(flood.len(), &failed());
    let collected = fixture.finish();
    assert_eq!(collected.violated, ["a"]);
    assert!(collected.problems.is_empty() && collected.omissions[0].contains("more events"));
}

#[test]
fn a_rewritten_file_is_read_again_and_prevents_a_pass() {
    let mut fixture = Fixture::new();
    fixture.write_and_poll(&passed());
    fixture.write_and_poll(&format!("{}\n{}\n", failed(), passed()));
    fixture.write_and_poll("");
    let collected = fixture.finish();
    assert_eq!(collected.violated, ["a"]);
    assert!(collected.problems[0].contains("2 ×"), "{collected:?}");
}

#[test]
fn a_hole_is_a_loss_only_if_it_was_never_read() {
    for (unread, is_loss) in [(0, false), (10, true)] {
        let mut fixture = Fixture::new();
        let first = passed().repeat(3);
        fixture.write_and_poll(&first);
        fixture.write_and_poll("");
        fixture.write_at(first.len() + unread, &passed());
        fixture.source.poll_files(1);
        fixture.write_at(0, &failed());
        let collected = fixture.finish();
        assert_eq!(
            (
                collected.violated.len(),
                collected.problems[0].contains("were lost")
            ),
            (1, is_loss),
            "{collected:?}"
        );
    }
}

#[test]
fn a_removed_file_prevents_a_pass() {
    let mut fixture = Fixture::new();
    fixture.write_and_poll(&passed());
    std::fs::remove_file(&fixture.path).unwrap();
    assert!(fixture.finish().problems[0].contains("unreadable"));
}

#[tokio::test]
async fn a_truncation_between_two_polls_is_a_gap() {
    for contents in [
        vec![passed()],
        vec![failed(), passed()],
        vec![failed(), String::new()],
    ] {
        let folder = tempfile::tempdir().unwrap();
        let dir = RunDir::at(folder.path());
        let collector = AssertionCollector::start(&dir, &["n1".into()], RunClock::start());
        let path = assertion_files::next(&dir.node("n1")).unwrap();
        for content in &contents {
            std::fs::write(&path, content).unwrap();
        }
        assert!(collector.finish().is_empty());
        let text = std::fs::read_to_string(dir.node("n1").join(ASSERTIONS)).unwrap();
        assert_eq!(text.contains("reopened"), contents.len() > 1, "{text}");
    }
}
