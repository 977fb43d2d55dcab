//! The option `vary`: values of the nodes' settings among which a search chooses.
//!
//! An expanded value may contain secrets and absolute paths, so it leaves this module only for the nodes. All
//! other code gets its *label*: the value as the suite wrote it, with literal secrets masked.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json};
use tribunal_results::options::{OptionError, decode};
use tribunal_results::template;

pub const VARY: &str = "vary";
pub const DRAWN: &str = "drawn";
pub const VARY_LABELS: &str = "vary_labels";

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VariedSettings {
    /// The values of each variable `{{vary.NAME}}`, such as `{ batch: [64, 1] }`. The first is what you
    /// ship. Each run of a search draws one.
    vary: BTreeMap<String, Vec<Json>>,
    /// The values that this run has instead of the first ones. `tribunal search` writes this option.
    #[schemars(extend("readOnly" = true))]
    drawn: Map<String, Json>,
    /// The values of `vary` as results show them, without secrets. Tribunal writes this option.
    #[schemars(extend("readOnly" = true))]
    vary_labels: BTreeMap<String, Vec<Json>>,
}

impl VariedSettings {
    /// The target reports invalid options.
    pub fn of(options: &Json) -> Self {
        Self::deserialize(options).unwrap_or_default()
    }

    /// The names of the settings, also in options that are invalid. `None` without `vary`.
    pub fn names_in(options: &Map<String, Json>) -> Option<impl Iterator<Item = &String>> {
        Some(options.get(VARY)?.as_object()?.keys())
    }

    /// The labels of the values of each setting.
    pub fn labels(&self) -> impl Iterator<Item = (&String, Vec<Json>)> {
        self.vary.keys().map(|name| {
            (
                name,
                self.choices(name).map(|(label, _)| label.clone()).collect(),
            )
        })
    }

    /// The labels of a setting, each with its value.
    pub fn choices(&self, name: &str) -> impl Iterator<Item = (&Json, &Json)> {
        let values = self.vary.get(name);
        let labels = self.vary_labels.get(name).or(values);
        labels
            .into_iter()
            .flatten()
            .zip(values.into_iter().flatten())
    }

    /// The labels of the values that this run has instead of the first ones.
    pub fn drawn(&self) -> Map<String, Json> {
        let labels = self.drawn.iter().map(|(name, drawn)| {
            let listed = self.choices(name).find(|(_, value)| *value == drawn);
            (
                name.clone(),
                listed.map_or(drawn, |(label, _)| label).clone(),
            )
        });
        labels.collect()
    }

    /// Selects values by their labels. The saved failures of earlier releases have the values themselves.
    pub fn set_drawn(options: &mut Json, labels: &Map<String, Json>) {
        if !labels.is_empty() {
            let settings = Self::of(options);
            let values = labels.iter().map(|(name, drawn)| {
                let listed = settings.choices(name).find(|(label, _)| *label == drawn);
                (name, listed.map_or(drawn, |(_, value)| value).clone())
            });
            options[DRAWN] = values.collect();
        } else if let Some(options) = options.as_object_mut().filter(|it| it.contains_key(VARY)) {
            options.retain(|name, _| name != DRAWN);
        }
    }

    /// The drawn values, as in `batch = 1 instead of 64`.
    pub fn describe(&self) -> Option<String> {
        let values = self.drawn().into_iter().filter_map(|(name, label)| {
            let (first, _) = self.choices(&name).next()?;
            Some(format!("{name} = {label} instead of {first}"))
        });
        Some(Vec::from_iter(values).join(", ")).filter(|it| !it.is_empty())
    }

    /// Returns the other options, with the variables filled in.
    pub(super) fn apply(options: &Json) -> Result<Json, OptionError> {
        let Some(mut rest) = options.as_object().cloned() else {
            return Ok(options.clone());
        };
        let settings: Self = decode(options)?;
        rest.retain(|name, _| ![VARY, DRAWN, VARY_LABELS].contains(&name.as_str()));
        if let Some(name) = settings
            .drawn
            .keys()
            .find(|it| !settings.vary.contains_key(*it))
        {
            return Err(OptionError::new(
                "vary",
                format!("this run has a value for `{name}`, which is not listed"),
            ));
        }
        let mut texts = BTreeMap::new();
        for (name, values) in &settings.vary {
            let path = format!("{VARY}.{name}");
            let value = settings
                .drawn
                .get(name)
                .or(values.first())
                .filter(|_| !values.is_empty());
            let value = value.ok_or_else(|| OptionError::new(&path, "list at least one value"))?;
            let names_setting =
                |it: &Json| template::variables(&to_text(it)).any(|it| it.starts_with("vary."));
            if values.iter().chain([value]).any(names_setting) {
                return Err(OptionError::new(
                    &path,
                    "a value cannot use `{{vary.…}}`; use both variables in the option instead",
                ));
            }
            texts.insert(path, (to_text(value), false));
        }
        let mut rest = Json::Object(rest);
        fill(&mut rest, &mut |variable| {
            let (text, is_used) = texts.get_mut(variable)?;
            *is_used = true;
            Some(text.clone())
        });
        match texts.iter().find(|(_, (_, is_used))| !is_used) {
            Some((path, _)) => Err(OptionError::new(
                path,
                format!("no option uses `{{{{{path}}}}}`"),
            )),
            None => Ok(rest),
        }
    }
}

/// A value as the nodes get it.
pub fn to_text(value: &Json) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Replaces the variables for which `lookup` has a value, in all texts of an option.
pub fn fill(option: &mut Json, lookup: &mut impl FnMut(&str) -> Option<String>) {
    match option {
        Json::String(text) => *text = template::substitute(text, lookup),
        Json::Array(items) => items.iter_mut().for_each(|it| fill(it, lookup)),
        Json::Object(entries) => entries.values_mut().for_each(|it| fill(it, lookup)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_variable_has_its_first_value_unless_another_is_drawn() {
        let mut options = json!({ "vary": { "a": [1, 2], "b": ["x", "y"] }, "files": { "f": "{{vary.a}} {{ vary.b }} {{nodes}}" } });
        VariedSettings::set_drawn(&mut options, json!({ "b": "y" }).as_object().unwrap());
        assert_eq!(
            VariedSettings::apply(&options).unwrap(),
            json!({ "files": { "f": "1 y {{nodes}}" } })
        );
        for vary in [
            json!({ "a": [1] }),
            json!({ "b": [] }),
            json!({ "a": [1, "{{ vary.b }}"], "b": [1] }),
            json!({ "a": [1], "b": ["{{vary.b}}"] }),
            json!({ "b": [1], "unused": [1] }),
        ] {
            options["vary"] = vary;
            VariedSettings::apply(&options).unwrap_err();
        }
    }
}
