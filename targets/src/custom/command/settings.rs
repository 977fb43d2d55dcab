//! The option `vary`: values of the nodes' settings among which a search chooses.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::{OptionError, decode};
use tribunal_results::template;

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VariedSettings {
    /// The values of each variable `{{vary.NAME}}`, such as `{ batch: [64, 1] }`. The first is what you
    /// ship. Each run of a search draws one.
    pub vary: BTreeMap<String, Vec<Json>>,
    /// The values that this run has instead of the first ones. `tribunal search` writes this option.
    pub drawn: Map<String, Json>,
}

impl VariedSettings {
    /// The target reports invalid options.
    pub fn of(options: &Json) -> Self {
        Self::deserialize(options).unwrap_or_default()
    }

    pub fn set_drawn(options: &mut Json, drawn: &Map<String, Json>) {
        if !drawn.is_empty() {
            options["drawn"] = json!(drawn);
        } else if let Some(options) = options.as_object_mut().filter(|it| it.contains_key("vary")) {
            options.retain(|name, _| name != "drawn");
        }
    }

    /// The drawn values, as in `batch = 1 instead of 64`.
    pub fn describe(&self) -> Option<String> {
        let values = self.drawn.iter().filter_map(|(name, value)| {
            Some(format!(
                "{name} = {value} instead of {}",
                self.vary.get(name)?.first()?
            ))
        });
        Some(Vec::from_iter(values).join(", ")).filter(|it| !it.is_empty())
    }

    /// Returns the other options, with the variables filled in.
    pub(super) fn apply(options: &Json) -> Result<Json, OptionError> {
        let Some(mut rest) = options.as_object().cloned() else {
            return Ok(options.clone());
        };
        let settings: Self = decode(options)?;
        rest.retain(|name, _| name != "vary" && name != "drawn");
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
        let mut rest = Json::Object(rest);
        for (name, values) in &settings.vary {
            let path = format!("vary.{name}");
            let first = values
                .first()
                .ok_or_else(|| OptionError::new(&path, "list at least one value"))?;
            let value = settings.drawn.get(name).unwrap_or(first);
            let unchanged = rest.clone();
            fill(
                &mut rest,
                &path,
                &value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned),
            );
            if rest == unchanged {
                return Err(OptionError::new(
                    &path,
                    format!("no option uses `{{{{{path}}}}}`"),
                ));
            }
        }
        Ok(rest)
    }
}

fn fill(option: &mut Json, variable: &str, value: &str) {
    match option {
        Json::String(text) => {
            *text = template::substitute(text, |name| (name == variable).then(|| value.to_owned()))
        }
        Json::Array(items) => items.iter_mut().for_each(|it| fill(it, variable, value)),
        Json::Object(entries) => entries
            .values_mut()
            .for_each(|it| fill(it, variable, value)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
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
            json!({ "b": [1], "unused": [1] }),
        ] {
            options["vary"] = vary;
            VariedSettings::apply(&options).unwrap_err();
        }
    }
}
