//! Finds the file and line of a key, for error messages. A resolved project has no positions.

use std::path::PathBuf;

use saphyr_parser::{Event, Parser};

use super::variables::read_text;

/// Returns `FILE:LINE` of the key at `path`, or of its nearest ancestor that is written in one of
/// the files. Of several files, the last one wins, as it does when they are merged.
pub(super) fn position_in(files: &[PathBuf], path: &[&str]) -> String {
    let matches = files.iter().map(|file| {
        let (depth, line) = find_key(&read_text(file).unwrap_or_default(), path);
        (depth, line, file.display())
    });
    match matches.max_by_key(|(depth, ..)| *depth) {
        Some((0, _, file)) => file.to_string(),
        Some((_, line, file)) => format!("{file}:{line}"),
        None => "the Compose project".into(),
    }
}

/// Returns the length of the longest prefix of `path` that is in the text, and its line.
fn find_key(text: &str, path: &[&str]) -> (usize, usize) {
    /// A collection that has not ended yet.
    struct OpenCollection {
        is_mapping: bool,
        /// The key whose value is being read.
        key: Option<String>,
    }
    let (mut open, mut best) = (Vec::<OpenCollection>::new(), (0, 0));
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let expects_key = open
            .last_mut()
            .filter(|it| it.is_mapping && it.key.is_none());
        match (event, expects_key) {
            (Event::Scalar(key, ..), Some(mapping)) => {
                mapping.key = Some(key.to_string());
                let keys = open.iter().map(|it| it.key.as_deref());
                let is_prefix = keys.eq(path.iter().take(open.len()).map(|key| Some(*key)));
                if is_prefix && open.len() > best.0 {
                    best = (open.len(), span.start.line());
                }
                continue;
            }
            (event @ (Event::MappingStart(..) | Event::SequenceStart(..)), _) => {
                let is_mapping = matches!(event, Event::MappingStart(..));
                open.push(OpenCollection {
                    is_mapping,
                    key: None,
                });
            }
            (Event::MappingEnd | Event::SequenceEnd, _) => drop(open.pop()),
            _ => {}
        }
        if let Some(parent) = open.last_mut() {
            parent.key = None;
        }
    }
    best
}
