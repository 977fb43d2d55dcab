//! Renders the options in the suite schema as Markdown tables.

use std::collections::BTreeMap;

use serde_json::Value as Json;

/// The titles of the schemas that are described once, with the place of that description.
const NAMED_TYPES: [(&str, &str); 9] = [
    ("duration", "suite.md#duration"),
    ("duration range", "suite.md#duration-range"),
    ("byte rate", "suite.md#byte-rate"),
    ("clock offset", "suite.md#clock-offset"),
    ("node selector", "suite.md#node-selector"),
    ("target", "targets.md"),
    ("workload", "workloads.md"),
    ("fault", "faults.md"),
    ("anomaly", "checkers.md"),
];

/// Joins the lines of a text, and escapes what would be read as HTML or as a link.
pub(super) fn escape(text: &str) -> String {
    assert!(
        !text.contains("[`"),
        "users see this text, so it cannot have a rustdoc link: {text}"
    );
    let line = Vec::from_iter(text.split_whitespace()).join(" ");
    let spans = line
        .split('`')
        .enumerate()
        .map(|(index, span)| match index % 2 {
            0 => span
                .replace('<', "&lt;")
                .replace('[', "\\[")
                .replace(']', "\\]"),
            _ => span.to_owned(),
        });
    Vec::from_iter(spans).join("`")
}

/// Like [`escape`], with a full stop.
pub(super) fn sentence(text: &str) -> String {
    format!("{}.", escape(text).trim_end_matches('.'))
}

pub(super) fn code_list<T: std::fmt::Display>(names: impl IntoIterator<Item = T>) -> String {
    Vec::from_iter(names.into_iter().map(|name| format!("`{name}`"))).join(", ")
}

pub(super) fn table<const N: usize>(header: [&str; N], rows: &[[String; N]]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut text = format!("| {} |\n|{}\n", header.join(" | "), "---|".repeat(N));
    for row in rows {
        let cells = row.each_ref().map(|cell| cell.replace('|', "\\|"));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text + "\n"
}

fn elements(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

/// A value in YAML's flow style.
fn flow(value: &Json) -> String {
    match value {
        Json::String(text) if !text.contains('*') && text.parse::<f64>().is_err() => text.clone(),
        Json::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(flow)).join(", ")),
        other => other.to_string().trim_end_matches(".0").to_owned(),
    }
}

/// An option in a mapping.
#[derive(Clone, Copy, PartialEq)]
struct OptionEntry<'a> {
    schema: &'a Json,
    description: Option<&'a str>,
    is_required: bool,
}

/// The tables of one page. A nested mapping is listed once, and referred to afterwards.
pub(super) struct OptionTables<'a> {
    root: &'a Json,
    /// The options of each mapping so far, with the Markdown that refers to it.
    listed: Vec<(BTreeMap<String, OptionEntry<'a>>, String)>,
}

impl<'a> OptionTables<'a> {
    pub(super) fn new(root: &'a Json) -> Self {
        Self {
            root,
            listed: Vec::new(),
        }
    }

    /// The table of the section `heading`. The keys within the options `opaque` are left out.
    pub(super) fn render(&mut self, heading: &str, mapping: &'a Json, opaque: &[&str]) -> String {
        let top = self.options(mapping);
        let mut pending = Vec::from_iter(top.clone().into_iter().rev());
        let mut rows = Vec::new();
        while let Some((path, option)) = pending.pop() {
            let description = option.description;
            let description = description
                .unwrap_or_else(|| panic!("{heading}: the option `{path}` needs a doc comment"));
            let mut text = sentence(description) + &self.describe_values(option.schema);
            let mut nested = self.options(option.schema);
            // A group repeats most options of its target.
            nested.retain(|key, entry| top.get(key.trim_start_matches("NAME.")) != Some(entry));
            if let Some((_, place)) = self
                .listed
                .iter()
                .find(|(known, _)| *known == nested && nested.len() > 3)
            {
                text += &format!(" It has the same keys as {place}.");
            } else if !opaque.contains(&path.as_str()) {
                let join = |key: &str| format!("{path}.{key}").replace(".[]", "[]");
                pending.extend(nested.iter().rev().map(|(key, entry)| (join(key), *entry)));
                self.listed
                    .push((nested, format!("`{path}` in [{heading}](#{heading})")));
            }
            let default = match &option.schema["default"] {
                _ if option.is_required => "required".into(),
                Json::Null | Json::Object(_) => String::new(),
                value if ["", "[]"].contains(&flow(value).as_str()) => String::new(),
                value => format!("`{}`", flow(value)),
            };
            rows.push([
                format!("`{path}`"),
                self.type_name(option.schema),
                default,
                text,
            ]);
        }
        if rows.is_empty() {
            return "It has no options of its own.\n\n".into();
        }
        table(["Option", "Type", "Default", "Description"], &rows)
    }

    /// The schema, and all its alternatives except variables. Named types are not expanded.
    fn forms(&self, schema: &'a Json) -> Vec<&'a Json> {
        let mut forms = vec![schema];
        if schema["title"].is_string() {
            return forms;
        }
        let pointer = schema["$ref"].as_str();
        let literal = schema
            .get("else")
            .filter(|_| schema["if"]["$ref"] == "#/$defs/variable");
        let referred = pointer.map(|pointer| self.root.pointer(&pointer[1..]).expect(pointer));
        let inner = elements(&schema["anyOf"])
            .chain(elements(&schema["oneOf"]))
            .chain(referred)
            .chain(literal);
        forms.extend(inner.flat_map(|inner| self.forms(inner)));
        forms
    }

    /// The keys of a mapping, of the items of a list (`[].key`), or of named entries (`NAME.key`).
    fn options(&self, schema: &'a Json) -> BTreeMap<String, OptionEntry<'a>> {
        let forms = self.forms(schema);
        let mappings: Vec<_> = forms
            .iter()
            .copied()
            .filter(|form| form["properties"].is_object())
            .collect();
        let mut options = BTreeMap::new();
        for mapping in mappings.iter().copied() {
            for (key, schema) in mapping["properties"].as_object().unwrap() {
                // `true` stands for a common option, and `…-name` for the `type` of a part. Only
                // Tribunal writes the options that are `readOnly`.
                if schema.is_boolean()
                    || schema["readOnly"] == true
                    || schema["$ref"]
                        .as_str()
                        .is_some_and(|name| name.ends_with("-name"))
                {
                    continue;
                }
                // In an enum, the variant has the description of its only key.
                let variant = mapping["description"]
                    .as_str()
                    .filter(|_| mappings.len() > 1);
                options.entry(key.clone()).or_insert(OptionEntry {
                    schema,
                    description: schema["description"].as_str().or(variant),
                    is_required: mappings.len() == 1
                        && elements(&mapping["required"]).any(|name| name == key),
                });
            }
        }
        for form in forms.into_iter().filter(|_| mappings.is_empty()) {
            for (keyword, prefix) in [("items", "[]"), ("additionalProperties", "NAME")] {
                let inner = form.get(keyword).map(|inner| self.options(inner));
                options.extend(
                    inner
                        .into_iter()
                        .flatten()
                        .map(|(key, entry)| (format!("{prefix}.{key}"), entry)),
                );
            }
        }
        options
    }

    fn describe_values(&self, schema: &'a Json) -> String {
        let forms = self.forms(schema.get("items").unwrap_or(schema));
        let described = forms.into_iter().filter_map(|form| {
            let meaning = sentence(form["description"].as_str()?);
            Some(format!(" `{}`: {meaning}", form["const"].as_str()?))
        });
        described.collect()
    }

    fn type_name(&self, schema: &'a Json) -> String {
        let mut names = Vec::new();
        for name in self
            .forms(schema)
            .into_iter()
            .flat_map(|form| self.form_names(form))
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        match &names[..] {
            [] => "any".into(),
            [only] => only.clone(),
            [others @ .., last] => format!("{} or {last}", others.join(", ")),
        }
    }

    fn form_names(&self, form: &'a Json) -> Vec<String> {
        if let Some(title) = form["title"].as_str() {
            let (_, place) = NAMED_TYPES
                .iter()
                .find(|(name, _)| *name == title)
                .expect(title);
            return vec![format!("[{title}]({place})")];
        }
        let values = elements(&form["enum"])
            .chain(form.get("const"))
            .filter_map(Json::as_str);
        let values = Vec::from_iter(values.map(|value| format!("`{value}`")));
        if !values.is_empty() || form["else"]["enum"].is_array() {
            return values;
        }
        let types = elements(&form["type"])
            .chain([&form["type"]])
            .filter_map(Json::as_str);
        let name = |name: &str| match name {
            "object" => "mapping".into(),
            "array" if form["maxItems"] == 2 => "pair".into(),
            "array" if form["items"].is_object() => match self.type_name(&form["items"]).as_str() {
                "any" => "list".into(),
                "list of strings" => "list of lists".into(),
                item @ ("string" | "integer" | "mapping" | "pair") => format!("list of {item}s"),
                item => format!("list of {item}"),
            },
            "array" => "list".into(),
            "integer" if form["maximum"].is_number() && form["format"].is_null() => {
                format!("integer ({} to {})", form["minimum"], form["maximum"])
            }
            other => other.to_owned(),
        };
        types.filter(|name| *name != "null").map(name).collect()
    }
}
