//! Tells crashes apart by their message and their place, without what differs from one run to the next.

use tribunal_results::NodeId;
use tribunal_results::text::join;
use tribunal_results::verdict::symptom::SymptomDetail;

use crate::program::secrets::mask_secrets;

/// The most words that a pattern takes from one quoted line. The rest may have been cut anywhere.
const WORDS_MAX: usize = 20;
/// The parts of timestamps that have no digits.
#[rustfmt::skip]
const DATE_WORDS: [&str; 22] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
    "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun", "AM", "PM", "UTC",
];

#[derive(Clone, Debug)]
pub(super) struct Crash {
    pub(super) node: NodeId,
    /// In the syntax of `known-issues.yaml`. Empty if the node logged no error.
    pub(super) pattern: String,
    /// An exit that follows another crash is often only its consequence, but a panic is a bug of its own.
    pub(super) is_logged: bool,
}

impl Crash {
    pub(super) fn from_detail(detail: SymptomDetail) -> Option<Self> {
        let is_logged = matches!(detail, SymptomDetail::LoggedCrash { .. });
        let (SymptomDetail::Exit { node, message } | SymptomDetail::LoggedCrash { node, message }) =
            detail
        else {
            return None;
        };
        let message = mask_secrets(&message);
        let lines = message
            .split(['…', '\n'])
            .map(|line| hide_variable_words(without_thread(line)));
        let text = join(lines, "*");
        let parts = text
            .split('*')
            .map(|part| part.trim_matches(|c: char| !c.is_alphabetic()));
        Some(Self {
            node,
            pattern: join(parts.filter(|part| !part.is_empty()), "*"),
            is_logged,
        })
    }
}

/// Rust names the thread before the place of a panic, and any thread may get there.
fn without_thread(line: &str) -> &str {
    &line[line.find("panicked at").unwrap_or_default()..]
}

/// Replaces directories, dates, words with digits, and unusual punctuation by wildcards.
fn hide_variable_words(line: &str) -> String {
    let is_separator = |c: char| !c.is_alphanumeric() && !"-_".contains(c);
    let paths = line
        .split_inclusive([' ', '\t', '"', '\'', ',', '=', '('])
        .map(|word| {
            word.rsplit_once('/')
                .map_or(word.into(), |(_, file)| format!("*{file}"))
        });
    let (mut pattern, mut words) = (String::new(), 0);
    for piece in join(paths, "").split_inclusive(is_separator) {
        let word = piece.trim_end_matches(is_separator);
        if word.contains(char::is_numeric) || DATE_WORDS.contains(&word) {
            pattern.push('*');
        } else {
            pattern += word;
            words += usize::from(!word.is_empty());
        }
        if words == WORDS_MAX {
            break;
        }
        let separator = piece[word.len()..].chars();
        pattern.extend(separator.map(|c| if " .,:'()".contains(c) { c } else { '*' }));
    }
    pattern
}

#[cfg(test)]
mod tests {
    use wildmatch::WildMatch;

    use super::*;

    #[test]
    fn a_pattern_keeps_the_message_and_the_place_and_matches_each_occurrence() {
        for (messages, expected) in [
            (
                ["panic: lost my name 17", "panic: lost my name 0x2a"],
                "panic: lost my name",
            ),
            (
                [
                    "thread 'main' (7) panicked at src/log.rs:1:2: … no entry 5 in [1, 2]",
                    "thread 'worker' (9) panicked at /ci/src/log.rs:31:9: … no entry 70 in [8, 9, 10]",
                ],
                "panicked at*log.rs*no entry*in",
            ),
            (
                [
                    "Jan 8 10:00:00.1 [FATAL] cannot open /tmp/a/wal of n1",
                    "Feb 9 23:59:01.7 [FATAL] cannot open /srv/b/wal of n3",
                ],
                "FATAL*cannot open*wal of",
            ),
            (
                [
                    "KeyError: 'term' … File \"/a/raft.py\", line 3, in vote",
                    "KeyError: 'term' … File \"/b/raft.py\", line 40, in vote",
                ],
                "KeyError: 'term*File*raft.py*line*in vote",
            ),
            (
                [
                    r#"{"msg":"no snapshot","caller":"raft/log.go:1","time":"2027-01-08T10:00:00Z"}"#,
                    r#"{"msg":"no snapshot","caller":"raft/log.go:7","time":"2027-02-09T11:00:01Z"}"#,
                ],
                "msg*no snapshot*caller*log.go*time",
            ),
            (["", "17"], ""),
        ] {
            for message in messages {
                let detail = SymptomDetail::Exit {
                    node: "n1".into(),
                    message: message.into(),
                };
                assert_eq!(Crash::from_detail(detail).unwrap().pattern, expected);
                assert!(
                    WildMatch::new(&format!("*{expected}*")).matches(message),
                    "{message}"
                );
            }
        }
    }
}
