//! Keeps the values of `vary` as the suite wrote them: their spelling for the nodes, and labels for results.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json};
use tribunal_targets::custom::command::settings::{
    DRAWN, VARY, VARY_LABELS, VariedSettings, to_text,
};

use super::document::Document;
use crate::program::secrets::{self, MASK};

/// The options of the targets that have `vary`, before any variable is expanded.
pub(super) struct WrittenSettings(Vec<Json>);

impl WrittenSettings {
    /// Also restores the spelling of values such as `3.10`, which YAML reads as the number 3.1.
    pub(super) fn read(document: &mut Document) -> Self {
        if find_varied_targets(&mut document.root).is_empty() {
            return Self(Vec::new());
        }
        let mut spelled = document.with_scalars_as_text().unwrap_or_default();
        let mut targets = find_varied_targets(&mut document.root);
        for (target, spelled) in targets.iter_mut().zip(find_varied_targets(&mut spelled)) {
            for (value, text) in list_values(target).zip(list_values(spelled)) {
                if text.as_str().is_some_and(|text| text != to_text(value)) {
                    *value = text.take();
                }
            }
        }
        targets.iter_mut().for_each(|it| list_drawn_values(it));
        Self(targets.into_iter().map(|it| it.clone()).collect())
    }

    /// Adds the labels to the expanded suite, whose secrets are known by then. A value may be its own label.
    pub(super) fn add_labels(self, root: &mut Json) {
        for (target, mut written) in find_varied_targets(root).into_iter().zip(self.0) {
            secrets::mask_options(&mut written);
            let mut labels = Map::new();
            for (name, values) in written[VARY].as_object().into_iter().flatten() {
                let Some(values) = values.as_array() else {
                    continue;
                };
                // A stored plan has the labels of its suite.
                let stored = written[VARY_LABELS][name]
                    .as_array()
                    .filter(|it| it.len() == values.len());
                let own = Json::from(stored.cloned().unwrap_or_else(|| number_duplicates(values)));
                if own != target[VARY][name] {
                    labels.insert(name.clone(), own);
                }
            }
            if !labels.is_empty() || target.get(VARY_LABELS).is_some() {
                target[VARY_LABELS] = labels.into();
            }
        }
    }
}

/// Adds the drawn values that `vary` lacks, such as those of an older saved failure, so that they get labels.
fn list_drawn_values(target: &mut Json) {
    for (name, value) in target[DRAWN].as_object().cloned().unwrap_or_default() {
        if let Some(Json::Array(values)) = target[VARY].get_mut(&name)
            && !values.contains(&value)
        {
            values.push(value);
        }
    }
}

/// Tells apart the values that differ only in a secret. A hash would let readers test guesses of the secret.
fn number_duplicates(masked: &[Json]) -> Vec<Json> {
    let mut counts = BTreeMap::<String, usize>::new();
    let label = |value: &Json| {
        let text = to_text(value);
        let count = counts.entry(text.clone()).or_default();
        *count += 1;
        if *count > 1 && text.contains(MASK) {
            format!("{text} #{count}").into()
        } else {
            value.clone()
        }
    };
    masked.iter().map(label).collect()
}

/// A saved label that the target no longer has.
pub(crate) fn find_unknown_label<'a>(
    options: &Json,
    saved: &'a Map<String, Json>,
) -> Option<(&'a String, &'a Json)> {
    let settings = VariedSettings::of(options);
    saved.iter().find(|(name, label)| {
        // Earlier releases saved the values themselves, and numbers as they were written.
        let mut listed = settings.choices(name).flat_map(<[_; 2]>::from);
        !listed.any(|it| to_text(it) == to_text(label))
    })
}

/// The options of each target that has `vary`: in the defaults, in runs and in matrices.
fn find_varied_targets(root: &mut Json) -> Vec<&mut Json> {
    let (mut pending, mut found) = (vec![(root, ["", ""])], Vec::new());
    while let Some((value, keys)) = pending.pop() {
        if keys == ["target", "options"] {
            found.extend(Some(value).filter(|it| it[VARY].is_object()));
        } else if let Json::Array(items) = value {
            pending.extend(items.iter_mut().map(|it| (it, keys)));
        } else if let Json::Object(entries) = value {
            pending.extend(entries.iter_mut().map(|(key, it)| (it, [keys[1], key])));
        }
    }
    found
}

fn list_values(target: &mut Json) -> impl Iterator<Item = &mut Json> {
    let settings = target[VARY].as_object_mut().into_iter().flatten();
    settings
        .filter_map(|(_, values)| values.as_array_mut())
        .flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_label_is_the_written_value_without_what_any_option_uses_as_a_secret() {
        for (arguments, values, expected) in [
            (
                "'{{vary.v}}'",
                "3.10, 3.9, 0x10, *n, true",
                json!(["3.10", 3.9, "0x10", "1.50", true]),
            ),
            ("--password, '{{vary.v}}'", "a, b", json!(["***", "*** #2"])),
            ("'db://{{vary.v}}@host'", "'u:a'", json!(["***"])),
            (
                "'{{vary.v}}'",
                "'db://u:a@host'",
                json!(["db://u:***@host"]),
            ),
            (
                "'{{vary.v}}'",
                "[--password, a]",
                json!([["--password", "***"]]),
            ),
            ("'{{vary.v}}'", "--auth, plain", json!(["--auth", "plain"])),
        ] {
            let yaml = format!(
                "n: &n 1.50\ntarget:\n options:\n  command: [{arguments}]\n  vary:\n   v: [{values}]"
            );
            let mut document = Document::parse("suite", &yaml).unwrap();
            WrittenSettings::read(&mut document).add_labels(&mut document.root);
            let settings = VariedSettings::of(&document.root["target"]["options"]);
            assert_eq!(json!(settings.labels().next().unwrap().1), expected);
        }
    }
}
