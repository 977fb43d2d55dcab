//! Pauses messages halfway through their delivery.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::{HumanDuration, OptionError};

use super::{LinkFault, check_probability};
use crate::fabric::{self, Counters, LinkRule};
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

/// The fault `stall`.
#[derive(Debug)]
pub struct Stall;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The probability that a message is interrupted.
    probability: f64,
    /// How long the rest of the message is delayed.
    time: HumanDuration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            probability: 0.1,
            time: HumanDuration::millis(50),
        }
    }
}

impl LinkFault for Stall {
    type Options = Options;

    const NAME: &'static str = "stall";
    const ABOUT: &'static str = "stalls some messages halfway through their delivery";
    const COLOUR: &'static str = "#b8a86a";
    const PROFILE: FaultProfile = FaultProfile::slowdown(FaultScope::Links, "delay")
        .with_priority(FaultPriority::Medium)
        .with_parameters(&[
            ("probability", FaultParameter::Probability),
            ("time", FaultParameter::Latency),
        ]);

    fn check(options: &Options) -> Result<(), OptionError> {
        check_probability("probability", options.probability)?;
        if options.time.0.is_zero() {
            let text = "must be greater than zero, such as 50ms";
            return Err(OptionError::new("time", text));
        }
        Ok(())
    }

    fn what(options: &Options) -> String {
        format!("stall for {}", options.time)
    }

    fn rule(options: &Options) -> LinkRule {
        LinkRule {
            stall: Some(fabric::StallRule {
                probability: options.probability,
                time: options.time.0,
            }),
            ..LinkRule::default()
        }
    }

    fn effect(counters: &Counters) -> u64 {
        counters.stalls
    }
}
