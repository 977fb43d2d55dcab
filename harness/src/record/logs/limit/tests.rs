//! Tests of the limiter, with small limits.

use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;

use proptest::prelude::*;

use super::super::cut::close_cuts;
use super::*;

const LIMITS: LogLimits = LogLimits {
    head: 2_000,
    tail: 8_000,
    crashes: 30_000,
    tracebacks: 2_000,
    context: 500,
    line: 400,
    batch: 3_000,
    backlog: 1 << 20,
};

/// Writes a log in chunks, as a node would, and returns what is left of it.
fn limit_log(text: &str, chunk_bytes: usize, limits: LogLimits, exit: Option<u64>) -> String {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("stdout");
    let mut log = File::options()
        .create(true)
        .append(true)
        .open(&path)
        .unwrap();
    let assume = Assumptions {
        crash_patterns: vec!["INVARIANT".into()],
        harmless_patterns: vec!["FATAL harmless".into()],
        ..Assumptions::default()
    };
    let matcher = FindingMatcher::new(assume).unwrap();
    let (mut limiter, mut length) = (LogLimiter::new(&path, limits), 0);
    exit.into_iter()
        .for_each(|offset| limiter.keep_exit(offset));
    for chunk in text.as_bytes().chunks(chunk_bytes) {
        log.write_all(chunk).unwrap();
        length += chunk.len() as u64;
        limiter.apply(length, LogPhase::Running, &matcher).unwrap();
    }
    limiter.apply(length, LogPhase::Finished, &matcher).unwrap();
    let metadata = log.metadata().unwrap();
    assert_eq!(metadata.len(), length, "offsets must stay valid");
    assert!(
        metadata.blocks() * 512 < 400_000,
        "space must be freed during the run"
    );
    close_cuts(&path).unwrap();
    let closed = std::fs::read_to_string(&path).unwrap();
    close_cuts(&path).unwrap();
    assert!(closed == std::fs::read_to_string(&path).unwrap());
    closed
}

/// The remaining lines, with the numbers that a reader gives them.
fn number_lines(log: &str) -> Vec<(usize, &str)> {
    let (mut lines, mut number) = (Vec::new(), 0);
    for line in log.lines() {
        match LogCut::parse(line.as_bytes()) {
            Some(cut) => number += cut.lines,
            None => {
                lines.push((number, line));
                number += 1;
            }
        }
    }
    lines
}

fn is_examined(log: &str) -> bool {
    let mut cuts = log
        .lines()
        .filter_map(|line| LogCut::parse(line.as_bytes()));
    cuts.all(|cut| cut.is_examined)
}

fn filler(count: usize) -> String {
    (0..count)
        .map(|n| format!("request {n} served\n"))
        .collect()
}

proptest! {
    #[test]
    fn every_crash_stays_with_its_neighbours_and_its_number(
        parts in prop::collection::vec((0..600_usize, 0..6_usize, 0..300_usize), 1..40),
        chunk_bytes in 500..20_000_usize,
    ) {
        let kinds = [
            "panic: boom",
            "INVARIANT broken",
            "protocol violation: line 3",
            "FATAL harmless",
            "non-fatal error",
            "Traceback (most recent call last):",
        ];
        let mut text = String::new();
        for (count, kind, padding) in parts {
            text += &format!("{}{}{}\n", filler(count), kinds[kind], " ".repeat(padding));
        }
        let log = limit_log(&text, chunk_bytes, LIMITS, None);
        let (original, kept): (Vec<&str>, _) = (text.lines().collect(), number_lines(&log));
        assert!(kept.iter().all(|(number, line)| original[*number] == *line));
        assert!(is_examined(&log) && !log.contains('\0'));
        let is_kept = |wanted| kept.iter().any(|(number, _)| *number == wanted);
        for (number, line) in original.iter().enumerate() {
            if kinds[..3].iter().any(|kind| line.starts_with(kind)) {
                let mut neighbours = number.saturating_sub(1)..original.len().min(number + 2);
                assert!(neighbours.all(is_kept), "line {number}");
            }
        }
        let end = text.len().saturating_sub(LIMITS.tail as usize);
        assert!(log.ends_with(&text[end..]));
        assert!(log.starts_with(&text[..text.len().min(LIMITS.head as usize)]));
        assert!(log.len() < 45_000, "{}", log.len());
    }
}

#[test]
fn a_long_log_without_crashes_gets_one_cut() {
    let log = limit_log(&filler(100_000), 10_000, LIMITS, None);
    assert_eq!(log.matches("[tribunal]").count(), 1);
    assert!(log.len() < 11_000 && is_examined(&log));
}

#[test]
fn the_last_words_of_a_process_stay() {
    let before = format!("{}bad checksum\n", filler(2_000));
    let text = format!("{before}{}", filler(2_000));
    let exit = Some(before.len() as u64);
    assert!(limit_log(&text, 1_000, LIMITS, exit).contains("1999 served\nbad checksum\n"));
    assert!(!limit_log(&text, 1_000, LIMITS, None).contains("bad checksum"));
}

#[test]
fn a_cut_that_may_hide_a_crash_says_so() {
    let crashes = limit_log(&"panic: boom\n".repeat(50_000), 10_000, LIMITS, None);
    assert!(!is_examined(&crashes) && crashes.len() < 45_000);
    let neighbours = format!("{}\n", "x".repeat(390)).repeat(3);
    let crashes = limit_log(
        &format!("{neighbours}FATAL x\n").repeat(900),
        10_000,
        LIMITS,
        None,
    );
    assert!(!is_examined(&crashes) && crashes.len() < 45_000);
    let text = filler(100_000);
    assert!(!is_examined(&limit_log(&text, text.len(), LIMITS, None)));
}

#[test]
fn tracebacks_without_end_neither_fill_the_log_nor_displace_a_crash() {
    let tracebacks = "Traceback (most recent call last):\nKeyError\n".repeat(5_000);
    let text = format!("{tracebacks}panic: boom\n{tracebacks}");
    let log = limit_log(&text, 10_000, LIMITS, None);
    assert!(is_examined(&log) && log.len() < 15_000 && log.contains("panic: boom"));
}

#[test]
fn a_line_without_end_keeps_its_crash_and_no_part_of_a_secret() {
    secrets::define_variable("LIMIT_TEST_TOKEN", "QJ1QJ2QJ3QJ4Q");
    for shift in 0..14 {
        let part = format!("{}{}", " ".repeat(shift), "QJ1QJ2QJ3QJ4Q ".repeat(1_500));
        let log = limit_log(&format!("{part}panic: boom {part}"), 5_000, LIMITS, None);
        assert!(log.len() < 14_000 && is_examined(&log) && log.contains("panic: boom"));
        assert!(!secrets::mask_secrets(&log).contains(['Q', 'J']), "{shift}");
    }
}
