//! Describes the options of a target, workload or fault, for the suite schema and the reference.

use std::collections::BTreeSet;

use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value as Json, json};

/// The JSON schema of a mapping of options. The doc comment of each field becomes its description.
///
/// JSON Schema cannot extend a mapping that rejects unknown keys. So where several types parse one
/// mapping, their options are merged here first.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct OptionsSchema {
    /// The schema of each option.
    pub properties: Map<String, Json>,
    required: BTreeSet<String>,
    definitions: Map<String, Json>,
}

impl OptionsSchema {
    /// The options that the struct `T` parses.
    pub fn of<T: JsonSchema>() -> Self {
        Self::from_root(
            &SchemaGenerator::default()
                .into_root_schema_for::<T>()
                .into(),
        )
    }

    fn from_root(root: &Json) -> Self {
        let mapping = |key: &str| root[key].as_object().cloned().unwrap_or_default();
        let required = root["required"].as_array().into_iter().flatten();
        Self {
            properties: mapping("properties"),
            required: required
                .filter_map(Json::as_str)
                .map(str::to_owned)
                .collect(),
            definitions: mapping("$defs"),
        }
    }

    /// Adds the options of `other`, which replace those of the same name.
    pub fn merge(mut self, other: Self) -> Self {
        self.properties.extend(other.properties);
        self.required.extend(other.required);
        add_definitions(&mut self.definitions, other.definitions);
        self
    }

    /// Removes these options.
    pub fn without(mut self, names: &[&str]) -> Self {
        for name in names {
            self.properties.remove(*name);
            self.required.remove(*name);
        }
        self
    }

    /// Sets a default that is applied after parsing.
    pub fn with_default(mut self, name: &str, default: Json) -> Self {
        if let Some(option) = self.properties.get_mut(name) {
            option["default"] = default;
        }
        self
    }

    /// Replaces the description of an option that is shared with another part.
    pub fn with_description(mut self, name: &str, description: &str) -> Self {
        if let Some(option) = self.properties.get_mut(name) {
            option["description"] = description.into();
        }
        self
    }

    /// Adds another name for an option, since schemars ignores `#[serde(alias)]`.
    pub fn with_alias(mut self, name: &str, alias: &str) -> Self {
        if let Some(mut option) = self.properties.get(name).cloned() {
            option["description"] = format!("Another name for `{name}`.").into();
            self.properties.insert(alias.to_owned(), option);
        }
        self
    }

    /// Adds an option that maps arbitrary names to the options `entry`.
    pub fn with_entries(mut self, name: &str, description: &str, entry: Self) -> Self {
        let entry = entry.into_json(&mut self.definitions);
        let option =
            json!({ "description": description, "type": "object", "additionalProperties": entry });
        self.properties.insert(name.to_owned(), option);
        self
    }

    /// Returns a schema that rejects all other keys, and adds the types that it uses to `definitions`.
    pub fn into_json(self, definitions: &mut Map<String, Json>) -> Json {
        add_definitions(definitions, self.definitions);
        let mut schema = json!({ "type": "object", "additionalProperties": false, "properties": self.properties });
        if !self.required.is_empty() {
            schema["required"] = json!(self.required);
        }
        schema
    }
}

fn add_definitions(definitions: &mut Map<String, Json>, added: Map<String, Json>) {
    for (name, schema) in added {
        debug_assert!(
            definitions.get(&name).is_none_or(|known| *known == schema),
            "two types of options are called {name}; rename one"
        );
        definitions.insert(name, schema);
    }
}
