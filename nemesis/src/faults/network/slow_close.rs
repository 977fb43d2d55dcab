//! Delays the closing of connections.
//!
//! Existing connections are closed at the sender immediately, and at the receiver after a delay.
//! During that delay, the receiver keeps a connection whose peer may already have opened a new one.
//! A FIN or RST that a node itself sends is delayed in the same way.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::{HumanDuration, OptionError};

use super::LinkFault;
use crate::fabric::{Counters, LinkRule};
use crate::profile::{FaultProfile, FaultScope};

/// The fault `slow-close`.
#[derive(Debug)]
pub struct SlowClose;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The delay until the receiver sees the close.
    by: HumanDuration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            by: HumanDuration::millis(200),
        }
    }
}

impl LinkFault for SlowClose {
    type Options = Options;

    const NAME: &'static str = "slow-close";
    const ABOUT: &'static str =
        "closes connections at one end; the other end sees the close after a delay";
    const COLOUR: &'static str = "#a58fd0";
    const PROFILE: FaultProfile = FaultProfile::outage(FaultScope::Links, "reset");

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.by.0.is_zero() {
            let text = "must be greater than zero, such as 200ms";
            return Err(OptionError::new("by", text));
        }
        Ok(())
    }

    fn what(options: &Options) -> String {
        format!("delay closes by {}", options.by)
    }

    fn rule(options: &Options) -> LinkRule {
        LinkRule {
            slow_close: Some(options.by.0),
            ..LinkRule::default()
        }
    }

    fn effect(counters: &Counters) -> u64 {
        counters.slowly_closed
    }
}
