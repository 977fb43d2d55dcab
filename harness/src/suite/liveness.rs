//! The option `liveness`, which every workload has: what a suite demands after each fault.

use serde::Deserialize;
use serde_json::Value as Json;
use tribunal_results::options::{OptionError, decode};

const KEY: &str = "liveness";

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(
    default,
    deny_unknown_fields,
    expecting = "a mapping with `progress` or `calls_return`"
)]
pub(crate) struct Liveness {
    /// Whether everything that worked before a fault must work again after it.
    pub(crate) progress: bool,
    /// Whether every call must return.
    pub(crate) calls_return: bool,
}

impl Default for Liveness {
    fn default() -> Self {
        Self {
            progress: true,
            calls_return: false,
        }
    }
}

impl Liveness {
    /// Finds the option among those of a workload.
    pub(crate) fn parse(options: &Json) -> Result<Self, OptionError> {
        #[derive(Deserialize)]
        struct CommonOptions {
            #[serde(default)]
            liveness: Liveness,
        }
        decode(options).map(|options: CommonOptions| options.liveness)
    }

    /// The other options, which the workload itself parses.
    pub(crate) fn remove_from(options: &Json) -> Json {
        let mut options = options.clone();
        if let Some(options) = options.as_object_mut() {
            options.remove(KEY);
        }
        options
    }
}
