//! Limits the bandwidth of links.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tribunal_results::options::{ByteRate, OptionError};

use super::LinkFault;
use crate::fabric::{Bandwidth, Counters, FabricKind, LinkRule};
use crate::profile::{FaultParameter, FaultProfile, FaultScope};

/// The fault `throttle`.
#[derive(Debug)]
pub struct Throttle;

/// Options besides those that select the links.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The bandwidth of each affected link.
    rate: ByteRate,
    /// The number of bytes that may pass without delay after an idle period.
    burst: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            rate: ByteRate(8_000),
            burst: 0,
        }
    }
}

impl LinkFault for Throttle {
    type Options = Options;

    const NAME: &'static str = "throttle";
    const ABOUT: &'static str = "limits the bandwidth of some links";
    const COLOUR: &'static str = "#5f9e6e";
    const PROFILE: FaultProfile = FaultProfile::slowdown(FaultScope::Links, "delay")
        .with_parameters(&[("rate", FaultParameter::Bandwidth)]);
    const WORKS_ON: &'static [FabricKind] = &[FabricKind::Proxy, FabricKind::Switch];

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.rate.0 == 0 {
            let text = "must be greater than zero, such as 8kB/s; `partition` stops all bytes";
            return Err(OptionError::new("rate", text));
        }
        Ok(())
    }

    fn what(options: &Options) -> String {
        format!("throttle to {}", options.rate)
    }

    fn rule(options: &Options) -> LinkRule {
        LinkRule {
            bandwidth: Some(Bandwidth {
                rate: options.rate.0,
                burst: options.burst,
            }),
            ..LinkRule::default()
        }
    }

    fn effect(counters: &Counters) -> u64 {
        counters.bytes_throttled
    }
}
