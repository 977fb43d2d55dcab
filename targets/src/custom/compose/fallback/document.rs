//! Parses one Compose file: merge keys, the tags `!reset` and `!override`, and variables.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value as Json, json};
use serde_yaml::Value as Yaml;

use crate::custom::compose::locate::position_in;
use crate::custom::compose::variables::{ComposeVariables, read_text};

/// A Compose file with its variables substituted.
pub(super) struct ComposeDocument {
    pub(super) file: PathBuf,
    pub(super) content: Json,
    /// The paths of the values that are tagged `!reset` or `!override`.
    replaced: Vec<Vec<String>>,
}

impl ComposeDocument {
    pub(super) fn read(file: &Path, variables: &ComposeVariables) -> Result<Self, String> {
        let text = read_text(file)?;
        let mut converter = YamlConverter {
            text: &text,
            variables,
            path: Vec::new(),
            replaced: Vec::new(),
        };
        let content = converter.convert(&parse(file, &text)?).map_err(|reason| {
            let path: Vec<&str> = converter.path.iter().map(String::as_str).collect();
            let position = position_in(&[file.to_owned()], &path);
            format!("{position}: `{}`: {reason}", path.join("."))
        })?;
        let content = match content {
            Json::Null => json!({}),
            Json::Object(_) => content,
            _ => return Err(format!("{}: expected a mapping", file.display())),
        };
        Ok(Self {
            file: file.to_owned(),
            content,
            replaced: converter.replaced,
        })
    }

    /// Removes the values that this document resets or overrides from `base`, which is the value at
    /// the path `root`.
    pub(super) fn remove_replaced(&self, base: &mut Json, root: &[&str]) {
        for path in &self.replaced {
            let path: Vec<&str> = path.iter().map(String::as_str).collect();
            let Some([parents @ .., key]) = path.strip_prefix(root) else {
                continue;
            };
            let parent = (parents.iter()).try_fold(&mut *base, |value, key| value.get_mut(*key));
            if let Some(Json::Object(parent)) = parent {
                parent.remove(*key);
            }
        }
    }
}

/// The top-level `name` of a file, before substitution.
pub(super) fn declared_name(file: &Path) -> Result<Option<String>, String> {
    let document = parse(file, &read_text(file)?)?;
    Ok(document["name"].as_str().map(str::to_owned))
}

fn parse(file: &Path, text: &str) -> Result<Yaml, String> {
    crate::yaml::parse(text).map_err(|error| format!("{}: {error}", file.display()))
}

struct YamlConverter<'a> {
    text: &'a str,
    variables: &'a ComposeVariables,
    /// The keys that lead to the current value. After an error, they lead to its cause.
    path: Vec<String>,
    replaced: Vec<Vec<String>>,
}

impl YamlConverter<'_> {
    fn convert(&mut self, value: &Yaml) -> Result<Json, String> {
        Ok(match value {
            Yaml::Null => Json::Null,
            Yaml::Bool(value) => json!(value),
            Yaml::Number(number) if number.is_finite() => json!(number),
            Yaml::Number(_) => return Err("put this number in quotes".into()),
            Yaml::String(text) => self.convert_string(text)?,
            Yaml::Sequence(items) => {
                let items = items.iter().map(|item| self.convert(item));
                Json::Array(items.collect::<Result<_, _>>()?)
            }
            Yaml::Mapping(_) => Json::Object(self.convert_mapping(value)?),
            Yaml::Tagged(tagged) => return Err(format!("the tag {} is not supported", tagged.tag)),
        })
    }

    fn convert_mapping(&mut self, mapping: &Yaml) -> Result<Map<String, Json>, String> {
        let (mut entries, mut converted) = (Vec::new(), Map::new());
        collect_entries(mapping, &mut entries)?;
        for (key, value) in entries {
            self.path.push(key.clone());
            let value = match value {
                Yaml::Tagged(tagged) if tagged.tag == "reset" || tagged.tag == "override" => {
                    self.replaced.push(self.path.clone());
                    (tagged.tag == "override").then_some(&tagged.value)
                }
                value => Some(value),
            };
            if let Some(value) = value {
                converted.insert(key, self.convert(value)?);
            }
            self.path.pop();
        }
        Ok(converted)
    }

    /// Compose follows YAML 1.1 in reading `0440`, `1_000` and `2001-01-01` as numbers and dates,
    /// unless they are quoted. The parser returns them as strings, so the source text must decide.
    fn convert_string(&self, text: &str) -> Result<Json, String> {
        let is_number = text.starts_with(|c: char| c.is_ascii_digit())
            && (text.starts_with('0') || text.contains('_'))
            && text.chars().all(|c| c.is_ascii_digit() || c == '_');
        let date = text.get(..10).filter(|it| it.matches('-').count() == 2);
        let is_date = date.is_some_and(|it| it.parse::<jiff::civil::Date>().is_ok())
            && (text.len() == 10
                || text.parse::<jiff::civil::DateTime>().is_ok()
                || text.parse::<jiff::Timestamp>().is_ok());
        if !(is_number || is_date) || !self.occurs_unquoted(text) {
            return Ok(json!(self.variables.substitute(text)?));
        }
        let is_also_quoted = ['"', '\''].map(|quote| format!("{quote}{text}{quote}"));
        let is_also_quoted = is_also_quoted.iter().any(|it| self.text.contains(it));
        let digits = text.replace('_', "");
        let radix = if text.starts_with('0') { 8 } else { 10 };
        match u64::from_str_radix(&digits, radix).or_else(|_| digits.parse()) {
            Ok(number) if !is_also_quoted => Ok(json!(number)),
            _ if is_date && text.len() == 10 && !is_also_quoted => {
                Ok(json!(format!("{text} 00:00:00 +0000 UTC")))
            }
            _ => Err("this value is ambiguous in YAML; put it in quotes everywhere".into()),
        }
    }

    fn occurs_unquoted(&self, scalar: &str) -> bool {
        self.text.match_indices(scalar).any(|(start, _)| {
            let (before, after) = (&self.text[..start], &self.text[start + scalar.len()..]);
            let word = before.split_whitespace().next_back().unwrap_or_default();
            let follows_indicator = word.ends_with(':') || word == "-" || word.starts_with('&');
            let starts = word.ends_with(['[', ','])
                || (follows_indicator && before.ends_with(char::is_whitespace));
            let after = after.trim_start_matches([' ', '\t']);
            starts && (after.is_empty() || after.starts_with(['\r', '\n', ',', ']', '}', '#']))
        })
    }
}

/// Adds the entries of a mapping, and then those of the mappings that it merges by `<<`. The first
/// entry with a key wins.
fn collect_entries<'a>(
    mapping: &'a Yaml,
    entries: &mut Vec<(String, &'a Yaml)>,
) -> Result<(), String> {
    let Yaml::Mapping(mapping) = mapping else {
        return Err("`<<` needs a mapping, or a list of mappings".into());
    };
    for (key, value) in mapping {
        let key = match key {
            Yaml::String(key) => key.clone(),
            Yaml::Number(key) => key.to_string(),
            _ => return Err("a key must be a string".into()),
        };
        if key != "<<" && entries.iter().all(|(known, _)| *known != key) {
            entries.push((key, value));
        }
    }
    match mapping.get("<<") {
        Some(Yaml::Sequence(all)) => all.iter().try_for_each(|it| collect_entries(it, entries)),
        Some(merged) => collect_entries(merged, entries),
        None => Ok(()),
    }
}
