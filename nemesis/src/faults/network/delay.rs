//! Delays the bytes on some links.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::{DurationRange, OptionError};

use super::LinkFault;
use crate::fabric::{self, Counters, DelayDistribution, FabricKind, LinkRule};
use crate::profile::{FaultParameter, FaultPriority, FaultProfile, FaultScope};

/// The fault `delay`.
#[derive(Debug)]
pub struct Delay;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The added delay.
    by: DurationRange,
    /// The distribution of delays within `by`.
    distribution: DelayDistribution,
    /// The correlation between successive delays, from 0 to 1.
    correlation: f64,
    /// Whether the delay grows by one second per second until it reaches `by`. Otherwise the receiver
    /// first hears nothing for that long, and may give up on its peers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    gradual: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            by: DurationRange::millis(20, 80),
            distribution: DelayDistribution::default(),
            correlation: 0.0,
            gradual: false,
        }
    }
}

impl LinkFault for Delay {
    type Options = Options;

    const NAME: &'static str = "delay";
    const ABOUT: &'static str = "adds latency to some links";
    const COLOUR: &'static str = "#8cc084";
    const PROFILE: FaultProfile = FaultProfile::slowdown(FaultScope::Links, "delay")
        .with_priority(FaultPriority::High)
        .with_parameters(&[("by", FaultParameter::LatencyRange)]);
    const WORKS_ON: &'static [FabricKind] = &[FabricKind::Proxy, FabricKind::Switch];

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.by.to.0.is_zero() {
            let text = "must be greater than zero, such as 20ms..80ms";
            return Err(OptionError::new("by", text));
        }
        if !(0.0..=1.0).contains(&options.correlation) {
            return Err(OptionError::new("correlation", "must be between 0 and 1"));
        }
        Ok(())
    }

    fn what(options: &Options) -> String {
        let kind = if options.gradual { "gradual " } else { "" };
        format!("{kind}delay by {}", options.by)
    }

    fn is_gradual(options: &Options) -> bool {
        options.gradual
    }

    fn rule(options: &Options) -> LinkRule {
        let delay = fabric::DelayRule {
            base: options.by.from.0,
            jitter: options.by.to.0.saturating_sub(options.by.from.0),
            distribution: options.distribution,
            correlation: options.correlation,
        };
        LinkRule {
            delay,
            ..LinkRule::default()
        }
    }

    fn effect(counters: &Counters) -> u64 {
        counters.bytes_delayed
    }
}
