//! Parses YAML into JSON, and keeps the text so that errors can point to their lines.

use std::cell::OnceCell;
use std::path::Path;

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::{Map, Value as Json};
use serde_yaml::Value as Yaml;
use tribunal_results::options::forms::describe;
use tribunal_targets::yaml::{self, YamlError};

use super::error::{SuiteError, SuiteProblem, SuiteProblems};
use super::locate::{EntryPart, SpanIndex, ValuePath, byte_offsets};

/// A YAML document as JSON, with merge keys applied.
pub(super) struct Document {
    file: String,
    text: String,
    spans: OnceCell<SpanIndex>,
    pub(super) root: Json,
}

/// Applies all merge keys (`<<`). One pass leaves those of mappings that were merged themselves.
fn apply_merge_keys(yaml: &mut serde_yaml::Value) -> serde_yaml::Result<()> {
    loop {
        let before = yaml.clone();
        yaml.apply_merge()?;
        if *yaml == before {
            return Ok(());
        }
    }
}

impl Document {
    /// Fails if the text is not valid YAML, or uses what suites do not support: tags, keys other
    /// than text, several documents, infinite numbers.
    pub(super) fn parse(file: &str, text: &str) -> Result<Self, SuiteError> {
        let mut yaml = yaml::parse(text).map_err(|error| match &error {
            YamlError::TooDeep { index, .. } => {
                let place = byte_offsets(text).get(*index).copied();
                SuiteError::invalid_yaml(file, text, place, error.to_string())
            }
            YamlError::Syntax(error) => syntax_error(file, text, error),
        })?;
        let mut problems = SuiteProblems::default();
        if let Err(error) = apply_merge_keys(&mut yaml) {
            let path = SpanIndex::new(text)
                .first_merge_key_path()
                .cloned()
                .unwrap_or_default();
            problems.push(
                SuiteProblem::new(error.to_string())
                    .at(path)
                    .marking(EntryPart::Entry),
            );
        }
        let root = to_json(yaml, &ValuePath::default(), &mut problems);
        let document = Self {
            file: file.to_owned(),
            text: text.to_owned(),
            spans: OnceCell::new(),
            root,
        };
        if problems.is_empty() {
            Ok(document)
        } else {
            Err(document.located_error(problems))
        }
    }

    /// The same document, in which numbers, booleans and nulls are the texts that spell them.
    pub(super) fn with_scalars_as_text(&self) -> Option<Json> {
        let (offsets, mut quoted, mut end) = (byte_offsets(&self.text), String::new(), 0);
        for event in Parser::new_from_str(&self.text) {
            if let (Event::Scalar(text, ScalarStyle::Plain, _, None), span) = event.ok()?
                && let Ok(Yaml::Number(_) | Yaml::Bool(_) | Yaml::Null) = yaml::parse(&text)
                // The span may begin with an anchor.
 && let Some(&start) = offsets.get(span.end.index().saturating_sub(text.len()))
                && !text.is_empty()
                && self.text[start..].starts_with(&*text)
            {
                quoted.extend([self.text.get(end..start)?, "'", &text, "'"]);
                end = start + text.len();
            }
        }
        Some(
            Self::parse(&self.file, &(quoted + &self.text[end..]))
                .ok()?
                .root,
        )
    }

    /// The position of a value, as `FILE:LINE`.
    pub(super) fn locate_line(&self, path: &ValuePath) -> Option<String> {
        let spans = self.spans.get_or_init(|| SpanIndex::new(&self.text));
        let start = spans.find_span(path, EntryPart::Key)?.start;
        let line = self.text.get(..start)?.split('\n').count();
        Some(format!("{}:{line}", self.file.rsplit('/').next()?))
    }

    /// Builds an error that shows each problem at its position in the YAML text. Positions are not
    /// computed until this is called.
    pub(super) fn located_error(&self, problems: SuiteProblems) -> SuiteError {
        SuiteError::invalid_values(
            &self.file,
            &self.text,
            &SpanIndex::new(&self.text),
            problems,
        )
    }
}

/// Reads a YAML file that Tribunal has written, whose field `version` must be this one.
pub(crate) fn read_versioned_file<T: serde::de::DeserializeOwned>(
    file: &Path,
    subject: &str,
    version: u64,
) -> Result<Option<T>, SuiteError> {
    let advice = format!("restore the {subject}, or delete it");
    read_yaml_file(file, subject, &advice, |root, _| {
        match root["version"].as_u64() {
            None => Err(
                SuiteProblem::new(format!("this is not a {subject}: it has no `version`"))
                    .help(&*advice),
            ),
            Some(found) if found != version => {
                let title =
                    format!("the {subject} has version {found}, but this program reads {version}");
                Err(SuiteProblem::new(title).help("update Tribunal"))
            }
            Some(_) => Ok(Some(tribunal_results::options::decode(root)?)),
        }
    })
}

/// Parses a YAML file with `read`, and reports all problems. `subject` names the file in messages.
pub(super) fn read_yaml_file<T: Default>(
    file: &Path,
    subject: &str,
    advice: &str,
    read: impl FnOnce(&Json, &mut SuiteProblems) -> Result<T, SuiteProblem>,
) -> Result<T, SuiteError> {
    let shown = file.display().to_string();
    let text = std::fs::read_to_string(file).map_err(|error| {
        SuiteError::for_whole_file(
            &shown,
            format!("cannot read the {subject}: {error}"),
            advice,
        )
    })?;
    let document = Document::parse(&shown, &text)?;
    let mut problems = SuiteProblems::default();
    let read = read(&document.root, &mut problems).unwrap_or_else(|problem| {
        problems.push(problem);
        T::default()
    });
    match problems.is_empty() {
        true => Ok(read),
        false => Err(document.located_error(problems)),
    }
}

/// Returns the value as a mapping, or an error that calls it `subject`.
pub(super) fn expect_mapping<'a>(
    subject: &str,
    value: &'a Json,
) -> Result<&'a Map<String, Json>, SuiteProblem> {
    let error = || {
        SuiteProblem::new(format!(
            "{subject} must be a mapping, not {}",
            describe(value)
        ))
    };
    value.as_object().ok_or_else(error)
}

pub(super) fn reject_unknown_keys(
    map: &Map<String, Json>,
    known: &[&str],
) -> Result<(), SuiteProblem> {
    match map.keys().find(|key| !known.contains(&key.as_str())) {
        None => Ok(()),
        Some(key) => Err(SuiteProblem::unknown_name("key", key, known)
            .at(ValuePath::default().key(key))
            .marking(EntryPart::Key)),
    }
}

fn syntax_error(file: &str, text: &str, error: &serde_yaml::Error) -> SuiteError {
    // The parser's messages are poor for duplicate keys and for a second document, so look for
    // those mistakes first.
    let index = SpanIndex::new(text);
    if !index.duplicates.is_empty() {
        return SuiteError::duplicate_keys(file, text, &index);
    }
    if let Some(second) = &index.second_document {
        let title = "a suite is one YAML document; a second one begins here";
        return SuiteError::invalid_yaml(file, text, Some(second.start), title.into());
    }
    let place = error.location().map(|location| {
        let offsets = byte_offsets(text);
        offsets.get(location.index()).copied().unwrap_or(text.len())
    });
    SuiteError::invalid_yaml(file, text, place, error.to_string())
}

/// Converts YAML to JSON. The recursion is bounded, since the YAML parser limits the nesting depth.
fn to_json(yaml: Yaml, path: &ValuePath, problems: &mut SuiteProblems) -> Json {
    let mut reject = |title: String| {
        problems.push(SuiteProblem::new(title).at(path.clone()));
        Json::Null
    };
    match yaml {
        Yaml::Null => Json::Null,
        Yaml::Bool(value) => Json::Bool(value),
        Yaml::String(text) => Json::String(text),
        Yaml::Number(number) => match number_to_json(&number) {
            Some(number) => Json::Number(number),
            None => reject(format!("{number} is not a finite number")),
        },
        Yaml::Tagged(tagged) => reject(format!("tags such as `{}` are not supported", tagged.tag)),
        Yaml::Sequence(items) => items
            .into_iter()
            .enumerate()
            .map(|(i, item)| to_json(item, &path.item(i), problems))
            .collect(),
        Yaml::Mapping(mapping) => mapping
            .into_iter()
            .filter_map(|(key, value)| {
                let Yaml::String(key) = key else {
                    let title = "a key must be text; put it in quotes";
                    problems.push(
                        SuiteProblem::new(title)
                            .at(path.key(key_name(&key)))
                            .marking(EntryPart::Key),
                    );
                    return None;
                };
                let value = to_json(value, &path.key(key.as_str()), problems);
                Some((key, value))
            })
            .collect(),
    }
}

fn number_to_json(number: &serde_yaml::Number) -> Option<serde_json::Number> {
    number
        .as_u64()
        .map(Into::into)
        .or_else(|| number.as_i64().map(Into::into))
        .or_else(|| serde_json::Number::from_f64(number.as_f64()?))
}

/// The name that [`SpanIndex`] gives to a key that is not text.
fn key_name(key: &Yaml) -> String {
    match key {
        Yaml::Number(number) => number.to_string(),
        Yaml::Bool(value) => value.to_string(),
        _ => "?".into(),
    }
}
