//! The text formats of *AWDIT*, a tester for weak isolation levels. Both list transactions on
//! registers by session, without timestamps.
//!
//! AWDIT's own format is for its tests. A line `r key value` or `w key value` is a step, `-----` ends
//! a transaction, `=====` ends a session. All transactions were committed.
//!
//! *Plume* and *PolySI* write a line `r(key,value,session,transaction)` or `w(…)` for each step. All
//! keys are 0 at first. Steps of the transaction -1 were aborted, except in the session -1: there
//! PolySI writes the initial state.

use std::io::BufRead;

use rustc_hash::FxHashMap;

use super::input::TextLineReader;
use super::sessions::{
    ImportedTransaction, history_from_sessions, history_with_initial_zeros, new_register_step,
};
use super::{FileHead, FileLocation, FormatReader, ImportError, ImportFormat, ImportedHistory};
use crate::{MicroOp, Scalar};

pub(super) static AWDIT: ImportFormat = ImportFormat {
    name: "awdit",
    about: "AWDIT's text format for tests: `r key value`, `w key value`, `-----`, `=====`",
    detect: detect_awdit,
    read: FormatReader::Whole(read_awdit),
};

const UNTIMED_NOTE: &str = "the file has no times, so real-time order is not checked";

enum AwditLine {
    Empty,
    Step(MicroOp),
    EndTransaction,
    EndSession,
}

fn detect_awdit(head: &FileHead<'_>) -> bool {
    let mut lines = head.text.lines().map(parse_awdit_line);
    // The last line may be incomplete.
    let complete_lines = head.text.lines().count().saturating_sub(1).max(1);
    let steps = lines.clone().take(complete_lines);
    let mut parsed = steps.clone();
    parsed.all(|line| line.is_ok()) && lines.any(|line| matches!(line, Ok(AwditLine::Step(_))))
}

fn parse_awdit_line(line: &str) -> Result<AwditLine, String> {
    let line = line.trim();
    let is_separator = |mark: char| line.len() >= 3 && line.chars().all(|c| c == mark);
    if line.is_empty() {
        return Ok(AwditLine::Empty);
    }
    if is_separator('-') {
        return Ok(AwditLine::EndTransaction);
    }
    if is_separator('=') {
        return Ok(AwditLine::EndSession);
    }
    let words: Vec<&str> = line.split_whitespace().collect();
    let [name @ ("r" | "w"), key, value] = words.as_slice() else {
        return Err(
            "expected `r key value`, `w key value`, `-----` (ends a transaction) or `=====` (ends \
             a session)"
                .into(),
        );
    };
    let step = new_register_step(*name == "w", parse_scalar(key), parse_scalar(value));
    Ok(AwditLine::Step(step))
}

/// Parses a number only if it is in canonical form, so that `1` and `01` stay different values.
fn parse_scalar(word: &str) -> Scalar {
    match word.parse::<i64>() {
        Ok(number) if number.to_string() == word => Scalar::Int(number),
        _ => word.into(),
    }
}

fn read_awdit(input: &mut dyn BufRead) -> Result<ImportedHistory, ImportError> {
    let mut lines = TextLineReader::new(input);
    let mut sessions: Vec<Vec<ImportedTransaction>> = vec![Vec::new()];
    let (mut open, mut count) = (None::<ImportedTransaction>, 0);
    let mut last = 0;
    while let Some((line_number, line)) = lines.read_line()? {
        let at = FileLocation::Line(line_number);
        last = line_number;
        let ends_session =
            match parse_awdit_line(line).map_err(|reason| ImportError::invalid(at, reason))? {
                AwditLine::Empty => continue,
                AwditLine::Step(step) => {
                    let transaction = open.get_or_insert_with(|| ImportedTransaction {
                        at: (at, count),
                        steps: Vec::new(),
                        committed: true,
                    });
                    transaction.steps.push(step);
                    continue;
                }
                AwditLine::EndTransaction => false,
                AwditLine::EndSession => true,
            };
        count += u64::from(open.is_some());
        if let Some(session) = sessions.last_mut() {
            session.extend(open.take());
        }
        if ends_session {
            sessions.push(Vec::new());
        }
    }
    if let Some(session) = sessions.last_mut() {
        session.extend(open);
    }
    history_from_sessions(sessions, vec![UNTIMED_NOTE.to_owned()])
        .map_err(|reason| ImportError::invalid(FileLocation::Line(last), reason))
}

pub(super) static PLUME: ImportFormat = ImportFormat {
    name: "plume",
    about: "Plume's and PolySI's text format: `r(key,value,session,transaction)`, `w(…)`",
    detect: detect_plume,
    read: FormatReader::Whole(read_plume),
};

const ABORTED: i64 = -1;
/// The session that writes the initial state.
const INITIAL_SESSION: i64 = -1;

fn detect_plume(head: &FileHead<'_>) -> bool {
    let mut lines = head.text.lines().filter(|line| !line.trim().is_empty());
    lines
        .next()
        .is_some_and(|line| parse_plume_line(line).is_some())
}

/// Parses a line of the Plume format. Returns whether the step is a write, and `[key, value,
/// session, transaction]`.
fn parse_plume_line(line: &str) -> Option<(bool, [i64; 4])> {
    let (name, mut rest) = line.trim_ascii().split_at_checked(1)?;
    let is_write = match name {
        "w" => true,
        "r" => false,
        _ => return None,
    };
    rest = rest.trim_ascii_start().strip_prefix('(')?;
    let mut numbers = [0; 4];
    for (number, end) in numbers.iter_mut().zip(*b",,,)") {
        let at = rest.bytes().position(|byte| byte == end)?;
        *number = rest.get(..at)?.trim_ascii().parse().ok()?;
        rest = rest.get(at + 1..)?;
    }
    rest.is_empty().then_some((is_write, numbers))
}

fn read_plume(input: &mut dyn BufRead) -> Result<ImportedHistory, ImportError> {
    // Earlier releases called AWDIT's own format `plume`, so still accept it under that name.
    let head = input.fill_buf()?.trim_ascii_start();
    if head.starts_with(b"r ") || head.starts_with(b"w ") || head.starts_with(b"-") {
        return read_awdit(input);
    }
    let mut lines = TextLineReader::new(input);
    let mut sessions: Vec<Vec<ImportedTransaction>> = Vec::new();
    let mut session_indexes: FxHashMap<i64, usize> = FxHashMap::default();
    let mut transaction_indexes: FxHashMap<(i64, i64), usize> = FxHashMap::default();
    let (mut last, mut count) = (None::<((i64, i64), usize, usize)>, 0);
    while let Some((line_number, line)) = lines.read_line()? {
        let Some((is_write, [key, value, session, transaction])) = parse_plume_line(line) else {
            if line.trim().is_empty() {
                continue;
            }
            let reason =
                "expected r(key,value,session,transaction) or w(key,value,session,transaction)";
            return Err(ImportError::invalid(
                FileLocation::Line(line_number),
                reason,
            ));
        };
        // These writes only state that keys start at 0, which is assumed anyway.
        if session == INITIAL_SESSION && is_write && value == 0 {
            continue;
        }
        let step = new_register_step(is_write, Scalar::Int(key), Scalar::Int(value));
        // Fast path: most steps belong to the same transaction as the previous step.
        if let Some((last_id, session_index, transaction_index)) = last
            && last_id == (session, transaction)
            && let Some(transaction) = sessions
                .get_mut(session_index)
                .and_then(|list| list.get_mut(transaction_index))
        {
            transaction.steps.push(step);
            continue;
        }
        let session_index = *session_indexes.entry(session).or_insert(sessions.len());
        if session_index == sessions.len() {
            sessions.push(Vec::new());
        }
        let Some(transactions) = sessions.get_mut(session_index) else {
            continue;
        };
        let next = transactions.len();
        let committed = transaction != ABORTED || session == INITIAL_SESSION;
        // All aborted steps share the id -1, so each becomes a transaction of its own.
        let transaction_index = match committed {
            true => *transaction_indexes
                .entry((session, transaction))
                .or_insert(next),
            false => next,
        };
        if transaction_index == next {
            transactions.push(ImportedTransaction {
                at: (FileLocation::Line(line_number), count),
                steps: Vec::new(),
                committed,
            });
            count += 1;
        }
        if let Some(transaction) = transactions.get_mut(transaction_index) {
            transaction.steps.push(step);
        }
        last = committed.then_some(((session, transaction), session_index, transaction_index));
    }
    history_with_initial_zeros(sessions, vec![UNTIMED_NOTE.to_owned()])
        .map_err(|reason| ImportError::invalid(FileLocation::Line(1), reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Outcome;

    const TEXT: &str = "w 0 1\nw 1 -2\n-----\nr 0 1\n=====\n\nr a 1\n";

    #[test]
    fn separators_end_transactions_and_sessions() {
        let imported = super::super::read(TEXT.as_bytes(), None, None).unwrap();
        let calls = imported.history.calls();
        let shown = |call: &crate::Call| {
            let Outcome::Ok(answer) = &call.outcome else {
                return String::new();
            };
            format!("p{} {answer}", call.process)
        };
        let shown: Vec<String> = calls.iter().map(shown).collect();
        assert_eq!(
            shown,
            ["p0 {w 0 = 1, w 1 = -2}", "p1 {r a → 1}", "p0 {r 0 → 1}"]
        );
        assert!(
            imported
                .notes
                .iter()
                .any(|note| note.contains("has no times"))
        );
    }

    #[test]
    fn invalid_step_is_rejected_with_its_line_number() {
        let text = "w 0 1\n-----\nx 0 1\n";
        let result = super::super::read(text.as_bytes(), None, super::super::find("awdit"));
        let error = result.unwrap_err().to_string();
        assert!(
            error.starts_with("line 3: expected `r key value`"),
            "{error}"
        );
        assert!(super::super::read(text.as_bytes(), None, None).is_err());
    }

    #[test]
    fn numbers_that_are_written_differently_are_different_values() {
        assert_ne!(parse_scalar("1"), parse_scalar("01"));
        assert_eq!(
            parse_scalar("99999999999999999999"),
            "99999999999999999999".into()
        );
    }
}
