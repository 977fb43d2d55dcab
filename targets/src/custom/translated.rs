//! Targets that translate their options and delegate to the target [`command`].

use std::sync::Arc;

use serde_json::Value as Json;
use tribunal_results::options::{OptionError, OptionsSchema};

use super::command;
use crate::target::shape::Hosting;
use crate::target::{InvalidSystem, RegisteredTarget, System, TargetFacts};

/// A target that translates its options, and then delegates to the target [`command`].
pub struct TranslatedTarget {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) hosting: Hosting,
    pub(super) options_schema: fn() -> OptionsSchema,
    /// Translates the options to those of the target `command`.
    pub(super) as_options: fn(&Json) -> Result<Json, OptionError>,
}

impl RegisteredTarget for TranslatedTarget {
    fn facts(&self) -> TargetFacts {
        TargetFacts {
            name: self.name,
            about: self.about,
            hosting: self.hosting,
            ..command::TARGET.facts()
        }
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some((self.options_schema)())
    }

    fn with_options(&'static self, options: &Json) -> Arc<dyn System> {
        match (self.as_options)(options) {
            Ok(mut translated) => {
                // The nodes of a translated target are known by their own addresses, never by that
                // of a proxy, so `advertises` does not apply to them.
                if translated["advertises"] == true {
                    translated["advertises"] = false.into();
                }
                command::TARGET.with_options(&translated)
            }
            Err(error) => Arc::new(InvalidSystem {
                target: self,
                error,
                has_numbered_nodes: false,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_that_runs_elsewhere_does_not_advertise_a_proxy() {
        let options =
            json!({ "nodes": ["db:1"], "advertises": true, "client": { "adapter": ["client"] } });
        let system = crate::find("running").unwrap().configure(&options).unwrap();
        assert!(!system.advertises_one_address());
    }

    #[test]
    fn a_system_with_invalid_options_is_described_but_cannot_run() {
        let running = crate::find("running").unwrap();
        for (options, path, nodes) in [
            (json!({ "nodes": [] }), "nodes", vec![]),
            (
                json!({ "nodes": ["db:1"], "client": 7 }),
                "client",
                vec!["n1", "n2"],
            ),
        ] {
            let system = running.with_options(&options);
            assert_eq!(system.node_names(2), nodes);
            assert_eq!(system.understands(&[]).unwrap_err().path, path);
            assert_eq!(running.configure(&options).unwrap_err().path, path);
        }
        assert_eq!(running.facts().hosting, Hosting::External);
    }
}
