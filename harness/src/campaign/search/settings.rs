//! Which values of `vary` the runs of a plan have tested.

use serde_json::{Map, Value as Json};
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_targets::custom::command::settings::VariedSettings;

/// The names and values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TestedSettings(Vec<(String, Json)>);

impl TestedSettings {
    /// `options` are those of the plan's target. A setting that was not `drawn` has its first value.
    pub(super) fn add_run(&mut self, options: &Json, drawn: &Map<String, Json>) {
        for (name, values) in VariedSettings::of(options).vary {
            let setting = drawn
                .get(&name)
                .or(values.first())
                .map(|value| (name, value.clone()));
            self.0.extend(setting.filter(|it| !self.0.contains(it)));
        }
    }

    pub(super) fn find_gap(&self, options: &Json) -> Option<Gap> {
        let listed = VariedSettings::of(options)
            .vary
            .into_iter()
            .flat_map(|(name, values)| values.into_iter().map(move |value| (name.clone(), value)));
        let untested = Vec::from_iter(
            listed
                .filter(|it| !self.0.contains(it))
                .map(|(name, value)| format!("{name} = {value}")),
        );
        (!untested.is_empty()).then(|| {
            let text = format!("settings that were not tested: {}", untested.join(", "));
            Gap::new(GapKind::Other, text)
                .with_subject("settings")
                .with_remedy("raise `--for`")
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_gap_lists_each_value_that_no_run_has_had() {
        let options = json!({ "vary": { "a": [1, 2], "b": ["x", "y"] } });
        let mut tested = TestedSettings::default();
        tested.add_run(&options, json!({ "a": 2 }).as_object().unwrap());
        assert!(
            tested
                .find_gap(&options)
                .unwrap()
                .text
                .ends_with(r#": a = 1, b = "y""#)
        );
        tested.add_run(&options, json!({ "b": "y" }).as_object().unwrap());
        assert_eq!(tested.find_gap(&options), None);
    }
}
