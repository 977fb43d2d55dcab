//! Reads YAML as JSON, and keeps the place of each value for messages.

use std::path::Path;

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
    pub(super) root: Json,
}

impl Document {
    /// Fails if the text is not valid YAML, or uses what suites do not support: tags, keys other
    /// than text, several documents, infinite numbers.
    pub(super) fn parse(file: &str, text: &str) -> Result<Self, SuiteError> {
        let mut yaml = yaml::parse(text).map_err(|error| match &error {
            YamlError::TooDeep { index, .. } => {
                let place = byte_offsets(text).get(*index).copied();
                SuiteError::syntax(file, text, place, error.to_string())
            }
            YamlError::Syntax(error) => syntax(file, text, error),
        })?;
        let mut problems = SuiteProblems::default();
        if let Err(error) = yaml.apply_merge() {
            let path = SpanIndex::of(text)
                .first_merge()
                .cloned()
                .unwrap_or_default();
            problems.push(
                SuiteProblem::new(error.to_string())
                    .at(path)
                    .on(EntryPart::Entry),
            );
        }
        let root = to_json(yaml, &ValuePath::default(), &mut problems);
        let document = Self {
            file: file.to_owned(),
            text: text.to_owned(),
            root,
        };
        if problems.is_empty() {
            Ok(document)
        } else {
            Err(document.error(problems))
        }
    }

    /// Shows problems at their places in the text, which are only looked up now.
    pub(super) fn error(&self, problems: SuiteProblems) -> SuiteError {
        SuiteError::values(&self.file, &self.text, &SpanIndex::of(&self.text), problems)
    }
}

/// Reads a YAML file by `read`, and shows all problems at their lines. Messages call it `what`.
pub(super) fn read_file<T: Default>(
    file: &Path,
    what: &str,
    advice: &str,
    read: impl FnOnce(&Json, &mut SuiteProblems) -> Result<T, SuiteProblem>,
) -> Result<T, SuiteError> {
    let shown = file.display().to_string();
    let text = std::fs::read_to_string(file).map_err(|error| {
        SuiteError::whole(&shown, format!("cannot read the {what}: {error}"), advice)
    })?;
    let document = Document::parse(&shown, &text)?;
    let mut problems = SuiteProblems::default();
    let read = read(&document.root, &mut problems).unwrap_or_else(|problem| {
        problems.push(problem);
        T::default()
    });
    match problems.is_empty() {
        true => Ok(read),
        false => Err(document.error(problems)),
    }
}

/// Expects a mapping, which `what` names in messages.
pub(super) fn mapping<'a>(
    what: &str,
    value: &'a Json,
) -> Result<&'a Map<String, Json>, SuiteProblem> {
    let wrong = || SuiteProblem::new(format!("{what} must be a mapping, not {}", describe(value)));
    value.as_object().ok_or_else(wrong)
}

pub(super) fn check_keys(map: &Map<String, Json>, known: &[&str]) -> Result<(), SuiteProblem> {
    match map.keys().find(|key| !known.contains(&key.as_str())) {
        None => Ok(()),
        Some(key) => Err(SuiteProblem::unknown("key", key, known)
            .at(ValuePath::default().key(key))
            .on(EntryPart::Key)),
    }
}

fn syntax(file: &str, text: &str, error: &serde_yaml::Error) -> SuiteError {
    let index = SpanIndex::of(text);
    if !index.duplicates.is_empty() {
        return SuiteError::duplicates(file, text, &index);
    }
    if let Some(second) = &index.second_document {
        let title = "a suite is one YAML document; a second one begins here";
        return SuiteError::syntax(file, text, Some(second.start), title.into());
    }
    let place = error.location().map(|location| {
        let offsets = byte_offsets(text);
        offsets.get(location.index()).copied().unwrap_or(text.len())
    });
    SuiteError::syntax(file, text, place, error.to_string())
}

/// Converts YAML to JSON. The YAML reader has limited the depth.
fn to_json(yaml: Yaml, path: &ValuePath, problems: &mut SuiteProblems) -> Json {
    let mut refuse = |title: String| {
        problems.push(SuiteProblem::new(title).at(path.clone()));
        Json::Null
    };
    match yaml {
        Yaml::Null => Json::Null,
        Yaml::Bool(value) => Json::Bool(value),
        Yaml::String(text) => Json::String(text),
        Yaml::Number(number) => match number_to_json(&number) {
            Some(number) => Json::Number(number),
            None => refuse(format!("{number} is not a finite number")),
        },
        Yaml::Tagged(tagged) => refuse(format!("tags such as `{}` are not supported", tagged.tag)),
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
                            .at(path.key(plain(&key)))
                            .on(EntryPart::Key),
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
fn plain(key: &Yaml) -> String {
    match key {
        Yaml::Number(number) => number.to_string(),
        Yaml::Bool(value) => value.to_string(),
        _ => "?".into(),
    }
}
