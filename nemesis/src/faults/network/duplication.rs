//! Delivers some messages twice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::{HumanDuration, OptionError};

use super::{LinkFault, check_probability};
use crate::fabric::{Counters, LinkRule, MessageRule};
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

/// The fault `duplication`.
#[derive(Debug)]
pub struct Duplication;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The probability that a message is duplicated.
    probability: f64,
    /// Longest delay of the second copy; other messages may overtake it.
    by: HumanDuration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            probability: 0.05,
            by: HumanDuration::millis(20),
        }
    }
}

impl LinkFault for Duplication {
    type Options = Options;

    const NAME: &'static str = "duplication";
    const ABOUT: &'static str = "delivers some messages twice";
    const COLOUR: &'static str = "#6fb0d2";
    const PROFILE: FaultProfile = FaultProfile::slowdown(FaultScope::Links, "duplication")
        .with_priority(FaultPriority::Medium)
        .with_parameters(&[
            ("probability", FaultParameter::Probability),
            ("by", FaultParameter::Latency),
        ]);
    const IS_FRAMED: bool = true;

    fn check(options: &Options) -> Result<(), OptionError> {
        check_probability("probability", options.probability)
    }

    fn what(options: &Options) -> String {
        format!("duplicate 1 in {:.0} messages", 1.0 / options.probability)
    }

    fn rule(options: &Options) -> LinkRule {
        LinkRule::messages(MessageRule {
            duplication: options.probability,
            held_max: options.by.0,
            ..MessageRule::default()
        })
    }

    fn effect(counters: &Counters) -> u64 {
        counters.duplicated
    }
}
