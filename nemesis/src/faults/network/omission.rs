//! Drops single messages.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::OptionError;

use super::{LinkFault, check_probability};
use crate::fabric::{Counters, LinkRule, MessageRule};
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

/// The fault `omission`.
#[derive(Debug)]
pub struct Omission;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The probability that a message is dropped.
    probability: f64,
}

impl Default for Options {
    fn default() -> Self {
        Self { probability: 0.05 }
    }
}

impl LinkFault for Omission {
    type Options = Options;

    const NAME: &'static str = "omission";
    const ABOUT: &'static str = "drops some messages";
    const COLOUR: &'static str = "#d98b5f";
    const PROFILE: FaultProfile = FaultProfile::slowdown(FaultScope::Links, "omission")
        .with_priority(FaultPriority::Medium)
        .with_parameters(&[("probability", FaultParameter::Probability)]);
    const IS_FRAMED: bool = true;

    fn check(options: &Options) -> Result<(), OptionError> {
        check_probability("probability", options.probability)
    }

    fn what(options: &Options) -> String {
        format!("drop 1 in {:.0} messages", 1.0 / options.probability)
    }

    fn rule(options: &Options) -> LinkRule {
        LinkRule::messages(MessageRule {
            omission: options.probability,
            ..MessageRule::default()
        })
    }

    fn effect(counters: &Counters) -> u64 {
        counters.omitted
    }
}
