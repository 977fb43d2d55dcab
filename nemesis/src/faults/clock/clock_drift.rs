//! Makes the clocks of some nodes run fast or slow. Healing sets the wall clock right in one jump,
//! while the monotonic clock keeps its offset.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;
use tribunal_results::options::{DurationRange, OptionError};

use super::ClockFault;
use crate::context::clocks::{ClockKind, ClockOffsetRange, Skew, signed};

/// The fault `clock-drift`.
#[derive(Debug)]
pub struct ClockDrift;

/// Options besides `nodes` and `clocks`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The time gained or lost per second, sampled for each node: `100ms` is 10 % fast.
    #[serde(deserialize_with = "deserialize_rate")]
    rate: ClockOffsetRange,
}

/// Rejects a bare number, which could mean either the clock's speed or its error.
fn deserialize_rate<'de, D: Deserializer<'de>>(d: D) -> Result<ClockOffsetRange, D::Error> {
    match Json::deserialize(d)? {
        text @ Json::String(_) => ClockOffsetRange::deserialize(text).map_err(D::Error::custom),
        other => Err(D::Error::custom(format!(
            "must be the duration that a clock gains per second, such as 100ms (10 % fast), \
             -100ms (10 % slow) or ±10ms..500ms, not {other}"
        ))),
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            rate: ClockOffsetRange {
                by: DurationRange::millis(10, 500),
                ahead: None,
            },
        }
    }
}

impl ClockFault for ClockDrift {
    const NAME: &'static str = "clock-drift";
    const ABOUT: &'static str =
        "makes the clocks of nodes run fast or slow; the host's clock is not changed";
    const COLOUR: &'static str = "#6ec6bf";
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.rate.ahead != Some(true) && options.rate.by.to.0 >= Duration::from_secs(1) {
            return Err(OptionError::new(
                "rate",
                "a clock must lose less than one second per second, or it would stop or \
                 run backwards; use a rate such as ±10ms..500ms",
            ));
        }
        Ok(())
    }

    fn draw(options: &Options, _: &[ClockKind], rng: &mut Pcg64Mcg) -> (Skew, String) {
        let drift_ppb = options.rate.draw_ns(rng.random(), rng.random());
        let skew = Skew {
            drift_ppb,
            ..Skew::default()
        };
        (skew, format!("by {} per second", signed(drift_ppb)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rate_without_a_unit_is_explained() {
        let error = Options::deserialize(json!({ "rate": 0.1 })).unwrap_err();
        assert!(error.to_string().contains("100ms (10 % fast)"), "{error}");
        assert!(Options::deserialize(json!({ "rate": "-100ms" })).is_ok());
    }
}
