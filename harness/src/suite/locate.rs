//! Finds the place of each value in a YAML text, which the reader loses with merge keys. A value
//! that came through a merge or an alias is found at its nearest ancestor.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use saphyr_parser::{Event, Parser, Span};
use tribunal_targets::yaml::MAX_DEPTH;

/// The name of a complex key (a list or a mapping) in paths.
const COMPLEX_KEY: &str = "?";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PathSegment {
    Key(String),
    Item(usize),
}

/// The path from the root of a document to a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ValuePath(Vec<PathSegment>);

impl ValuePath {
    pub(super) fn key(&self, key: impl Into<String>) -> Self {
        self.step(PathSegment::Key(key.into()))
    }

    pub(super) fn item(&self, index: usize) -> Self {
        self.step(PathSegment::Item(index))
    }

    pub(super) fn join(&self, rest: &Self) -> Self {
        Self(self.0.iter().chain(&rest.0).cloned().collect())
    }

    /// Parses `a.b[2]`, the notation of option errors.
    pub(super) fn parse(text: &str) -> Self {
        let mut steps = Vec::new();
        for part in text.split(['.', '[']).filter(|part| !part.is_empty()) {
            let number = part.strip_suffix(']').and_then(|n| n.parse().ok());
            steps.push(number.map_or_else(|| PathSegment::Key(part.to_owned()), PathSegment::Item));
        }
        Self(steps)
    }

    pub(super) fn split_key(&self) -> Option<(&str, Self)> {
        let (first, rest) = self.0.split_first()?;
        match first {
            PathSegment::Key(key) => Some((key, Self(rest.to_vec()))),
            PathSegment::Item(_) => None,
        }
    }

    pub(super) fn last_key(&self) -> Option<&str> {
        self.0.iter().rev().find_map(|step| match step {
            PathSegment::Key(key) => Some(key.as_str()),
            PathSegment::Item(_) => None,
        })
    }

    pub(super) fn steps(&self) -> &[PathSegment] {
        &self.0
    }

    pub(super) fn step(&self, step: PathSegment) -> Self {
        Self(self.0.iter().cloned().chain([step]).collect())
    }

    fn parent(&self) -> Option<Self> {
        let (_, rest) = self.0.split_last()?;
        Some(Self(rest.to_vec()))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum EntryPart {
    Key,
    #[default]
    Value,
    /// Both, if they are on the same line.
    Entry,
}

/// The position of an entry, in bytes. For a value on several lines, only the first line counts.
#[derive(Clone, Debug, PartialEq, Eq)]
struct EntrySpan {
    key: Option<Range<usize>>,
    value: Range<usize>,
    container: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DuplicateKey {
    pub(super) key: String,
    pub(super) first: Range<usize>,
    pub(super) again: Range<usize>,
}

#[derive(Debug, Default)]
pub(super) struct SpanIndex {
    spots: BTreeMap<ValuePath, EntrySpan>,
    pub(super) duplicates: Vec<DuplicateKey>,
    /// Where a second document begins, in bytes.
    pub(super) second_document: Option<Range<usize>>,
}

impl SpanIndex {
    /// Indexes the first document, as far as the text is valid.
    pub(super) fn of(text: &str) -> Self {
        let mut builder = SpanIndexBuilder {
            text,
            bytes: byte_offsets(text),
            frames: Vec::new(),
            documents: 0,
            index: Self::default(),
        };
        for event in Parser::new_from_str(text) {
            let Ok((event, span)) = event else { break };
            if !builder.event(&event, span) {
                break;
            }
        }
        builder.index
    }

    pub(super) fn first_merge(&self) -> Option<&ValuePath> {
        let merge = PathSegment::Key("<<".into());
        self.spots.keys().find(|path| path.0.last() == Some(&merge))
    }

    /// The position of a value, or of its nearest ancestor that has one.
    pub(super) fn find(&self, path: &ValuePath, part: EntryPart) -> Option<Range<usize>> {
        if let Some(spot) = self.spots.get(path) {
            return Some(spot.range(part));
        }
        let mut ancestor = path.parent()?;
        loop {
            if let Some(spot) = self.spots.get(&ancestor) {
                return Some(spot.range(EntryPart::Key));
            }
            ancestor = ancestor.parent()?;
        }
    }
}

impl EntrySpan {
    fn range(&self, part: EntryPart) -> Range<usize> {
        match (part, &self.key) {
            (EntryPart::Key, Some(key)) => key.clone(),
            (EntryPart::Value, Some(key)) if self.value.is_empty() => key.clone(),
            (EntryPart::Entry, Some(key)) if self.container || self.value.is_empty() => key.clone(),
            (EntryPart::Entry, Some(key)) if key.end <= self.value.start => {
                key.start..self.value.end
            }
            _ => self.value.clone(),
        }
    }
}

struct ContainerFrame {
    path: ValuePath,
    kind: FrameKind,
}

enum FrameKind {
    List {
        next: usize,
    },
    Mapping {
        /// The key whose value comes next.
        key: Option<(String, Range<usize>)>,
        seen: HashMap<String, Range<usize>>,
    },
}

struct SpanIndexBuilder<'a> {
    text: &'a str,
    bytes: Vec<usize>,
    frames: Vec<ContainerFrame>,
    documents: usize,
    index: SpanIndex,
}

impl SpanIndexBuilder<'_> {
    /// Handles an event. Returns false if the rest does not matter.
    fn event(&mut self, event: &Event<'_>, span: Span) -> bool {
        let range = self.range(span);
        match event {
            Event::Scalar(text, ..) => {
                self.node(Some(text), range);
            }
            Event::Alias(_) => {
                self.node(None, range);
            }
            Event::SequenceStart(..) => self.open(range, FrameKind::List { next: 0 }),
            Event::MappingStart(..) => {
                let seen = HashMap::new();
                self.open(range, FrameKind::Mapping { key: None, seen });
            }
            Event::SequenceEnd | Event::MappingEnd => self.close(range.end),
            Event::DocumentStart(_) => {
                self.documents += 1;
                if self.documents > 1 {
                    self.index.second_document = Some(range);
                    return false;
                }
            }
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
        }
        self.frames.len() <= MAX_DEPTH
    }

    fn open(&mut self, range: Range<usize>, kind: FrameKind) {
        let path = self.node(None, range);
        if let Some(spot) = self.index.spots.get_mut(&path) {
            spot.container = true;
            spot.value.end = line_end(self.text, spot.value.start);
        }
        self.frames.push(ContainerFrame { path, kind });
    }

    /// If a flow container ends on its first line, its exact range is known.
    fn close(&mut self, end: usize) {
        let Some(frame) = self.frames.pop() else {
            return;
        };
        let Some(spot) = self.index.spots.get_mut(&frame.path) else {
            return;
        };
        let rest = self.text.get(spot.value.start..).unwrap_or_default();
        if rest.starts_with(['{', '[']) && end <= spot.value.end {
            spot.value.end = end;
            spot.container = false;
        }
    }

    /// Records a key or value, and returns its path.
    fn node(&mut self, text: Option<&str>, range: Range<usize>) -> ValuePath {
        let Some(frame) = self.frames.last_mut() else {
            self.record(ValuePath::default(), None, range);
            return ValuePath::default();
        };
        match &mut frame.kind {
            FrameKind::List { next } => {
                let path = frame.path.item(*next);
                *next += 1;
                self.record(path.clone(), None, range);
                path
            }
            FrameKind::Mapping { key, seen } => match key.take() {
                Some((name, place)) => {
                    let path = frame.path.key(name);
                    self.record(path.clone(), Some(place), range);
                    path
                }
                None => {
                    let name = text.unwrap_or(COMPLEX_KEY).to_owned();
                    let path = frame.path.key(name.as_str());
                    let first = seen.insert(name.clone(), range.clone());
                    if let (Some(first), Some(_)) = (first, text) {
                        self.index.duplicates.push(DuplicateKey {
                            key: name.clone(),
                            first,
                            again: range.clone(),
                        });
                    }
                    *key = Some((name, range));
                    path
                }
            },
        }
    }

    fn record(&mut self, path: ValuePath, key: Option<Range<usize>>, value: Range<usize>) {
        let end = value.end.min(line_end(self.text, value.start));
        let spot = EntrySpan {
            key,
            value: value.start..end.max(value.start),
            container: false,
        };
        self.index.spots.entry(path).or_insert(spot);
    }

    /// The parser counts characters, and snippets count bytes.
    fn range(&self, span: Span) -> Range<usize> {
        let at = |index: usize| self.bytes.get(index).copied().unwrap_or(self.text.len());
        let start = at(span.start.index());
        start..at(span.end.index()).max(start)
    }
}

pub(super) fn byte_offsets(text: &str) -> Vec<usize> {
    text.char_indices().map(|(offset, _)| offset).collect()
}

/// Where the line of `start` ends, without its trailing blanks.
fn line_end(text: &str, start: usize) -> usize {
    let rest = text.get(start..).unwrap_or_default();
    let line = rest.split(['\n', '\r']).next().unwrap_or_default();
    start + line.trim_end().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_at<'a>(text: &'a str, path: &str, part: EntryPart) -> &'a str {
        let range = SpanIndex::of(text).find(&ValuePath::parse(path), part);
        range.map_or("nowhere", |range| &text[range])
    }

    #[test]
    fn each_key_and_value_is_found_where_it_stands() {
        let text =
            "runs:\n  - name: a # first\n    nemesis: [kill, {type: partition, shape: one}]\n";
        assert_eq!(text_at(text, "runs[0].name", EntryPart::Value), "a");
        assert_eq!(text_at(text, "runs[0].name", EntryPart::Key), "name");
        assert_eq!(text_at(text, "runs[0].name", EntryPart::Entry), "name: a");
        assert_eq!(
            text_at(text, "runs[0].nemesis[0]", EntryPart::Value),
            "kill"
        );
        assert_eq!(
            text_at(text, "runs[0].nemesis[1]", EntryPart::Value),
            "{type: partition, shape: one}"
        );
        assert_eq!(
            text_at(text, "runs[0].nemesis[1].shape", EntryPart::Entry),
            "shape: one"
        );
    }

    #[test]
    fn places_are_right_behind_characters_of_several_bytes() {
        let text = "about: Schlösser – größer\nsuite: ünïque\n";
        assert_eq!(text_at(text, "suite", EntryPart::Value), "ünïque");
    }

    #[test]
    fn what_came_through_a_merge_is_found_at_its_nearest_ancestor() {
        let text = "a: &a {x: 1}\nb:\n  <<: *a\n";
        assert_eq!(text_at(text, "b.x", EntryPart::Value), "b");
        assert_eq!(text_at(text, "c", EntryPart::Value), "a: &a {x: 1}");
    }

    #[test]
    fn a_key_that_occurs_twice_in_a_mapping_is_noticed() {
        let text = "a: {b: 1, c: 2, b: 3}\n";
        let index = SpanIndex::of(text);
        let [duplicate] = &index.duplicates[..] else {
            panic!("one duplicate, found {:?}", index.duplicates);
        };
        assert_eq!((duplicate.first.start, duplicate.again.start), (4, 16));
        assert_eq!(duplicate.key, "b");
    }

    #[test]
    fn a_second_document_is_noticed() {
        let text = "a: 1\n---\nb: 2\n";
        assert_eq!(SpanIndex::of(text).second_document, Some(5..8));
        assert_eq!(SpanIndex::of("---\na: 1\n...\n").second_document, None);
    }
}
