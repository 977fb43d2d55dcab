//! Which faults the runs of a plan have tested with each value of `vary`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value as Json};
use tribunal_results::text::join;
use tribunal_results::verdict::gap::{Gap, GapKind};
use tribunal_targets::custom::command::settings::VariedSettings;

/// The remedy of the gaps that need nothing else.
pub(super) const MORE_TIME: &str = "raise `--for`";

/// The faults that took effect, by the label of a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct TestedSettings(BTreeMap<String, BTreeSet<String>>);

fn label(name: &str, value: &Json) -> String {
    format!("{name} = {value}")
}

impl TestedSettings {
    /// `options` are those of the plan's target. A setting that was not `drawn` has its first value.
    pub(super) fn add_run(&mut self, options: &Json, drawn: &Map<String, Json>, faults: &[String]) {
        for (name, values) in VariedSettings::of(options).labels() {
            if let Some(value) = drawn.get(name).or(values.first()) {
                self.0
                    .entry(label(name, value))
                    .or_default()
                    .extend(faults.iter().cloned());
            }
        }
    }

    /// Lists the values without a run, and those that lack a fault which the search counts as tested.
    pub(super) fn find_gap(&self, options: &Json) -> Option<Gap> {
        let all_faults = BTreeSet::from_iter(self.0.values().flatten().cloned());
        let mut untested = Vec::new();
        for (name, values) in VariedSettings::of(options).labels() {
            for setting in values.iter().map(|value| label(name, value)) {
                match self.0.get(&setting) {
                    None => untested.push(setting),
                    Some(faults) if *faults != all_faults => {
                        let missing = join(all_faults.difference(faults), ", ");
                        untested.push(format!("{setting} under {missing}"));
                    }
                    Some(_) => {}
                }
            }
        }
        (!untested.is_empty()).then(|| {
            let text = format!("settings that were not tested: {}", untested.join("; "));
            Gap::new(GapKind::Other, text)
                .with_subject("settings")
                .with_remedy(MORE_TIME)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_gap_stays_until_each_value_has_met_each_fault() {
        let options = json!({ "vary": { "a": [1, 2] } });
        let mut tested = TestedSettings::default();
        for (drawn, fault, expected) in [
            (json!({ "a": 2 }), "kill", Some("a = 1")),
            (
                json!({}),
                "pause",
                Some("a = 1 under kill; a = 2 under pause"),
            ),
            (json!({}), "kill", Some("a = 2 under pause")),
            (json!({ "a": 2 }), "pause", None),
        ] {
            tested.add_run(&options, drawn.as_object().unwrap(), &[fault.into()]);
            let gap = tested.find_gap(&options);
            assert_eq!(
                gap.as_ref().map(|it| it.text.split_once(": ").unwrap().1),
                expected
            );
        }
    }
}
