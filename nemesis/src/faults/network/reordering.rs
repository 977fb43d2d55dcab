//! Holds some messages back, so that later ones overtake them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::{HumanDuration, OptionError};

use super::{LinkFault, check_probability};
use crate::fabric::{Counters, LinkRule, MessageRule};
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

/// The fault `reordering`.
#[derive(Debug)]
pub struct Reordering;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// Probability that a message is held back, so that later ones overtake it.
    probability: f64,
    /// The maximum time for which a message is held back.
    by: HumanDuration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            probability: 0.2,
            by: HumanDuration::millis(40),
        }
    }
}

impl LinkFault for Reordering {
    type Options = Options;

    const NAME: &'static str = "reordering";
    const ABOUT: &'static str = "delays some messages, so that they arrive out of order";
    const COLOUR: &'static str = "#9fc46a";
    const PROFILE: FaultProfile = FaultProfile::slowdown(FaultScope::Links, "reordering")
        .with_priority(FaultPriority::High)
        .with_parameters(&[
            ("probability", FaultParameter::Probability),
            ("by", FaultParameter::Latency),
        ]);
    const IS_FRAMED: bool = true;

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.by.0.is_zero() {
            let text = "must be greater than zero, such as 40ms";
            return Err(OptionError::new("by", text));
        }
        check_probability("probability", options.probability)
    }

    fn what(options: &Options) -> String {
        format!("reorder by up to {}", options.by)
    }

    fn rule(options: &Options) -> LinkRule {
        LinkRule::messages(MessageRule {
            reordering: options.probability,
            held_max: options.by.0,
            ..MessageRule::default()
        })
    }

    fn effect(counters: &Counters) -> u64 {
        counters.overtook
    }
}
