//! Makes the clocks of some nodes jump back and forth many times a second.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError};

use super::ClockFault;
use crate::context::clocks::{ClockKind, ClockOffsetRange, Skew, signed};

/// The fault `clock-strobe`.
#[derive(Debug)]
pub struct ClockStrobe;

/// Options besides `nodes` and `clocks`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The offset, sampled for each node.
    by: ClockOffsetRange,
    /// The length of one cycle. The offset applies during one half of each cycle, and the clock is
    /// correct during the other half.
    period: DurationRange,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            by: ClockOffsetRange {
                by: DurationRange::millis(100, 60_000),
                ahead: None,
            },
            period: DurationRange::millis(2, 200),
        }
    }
}

impl ClockFault for ClockStrobe {
    const NAME: &'static str = "clock-strobe";
    const ABOUT: &'static str =
        "makes the clocks of nodes jump back and forth; the host's clock is not changed";
    const COLOUR: &'static str = "#3fa39c";
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if options.period.from.0.is_zero() {
            return Err(OptionError::new(
                "period",
                "must be greater than zero, such as 2ms..200ms",
            ));
        }
        Ok(())
    }

    fn draw(options: &Options, _: &[ClockKind], rng: &mut Pcg64Mcg) -> (Skew, String) {
        let offset_ns = options.by.draw_ns(rng.random(), rng.random());
        let period = options.period.at(rng.random());
        let half_period_ns = u64::try_from(period.as_micros() / 2).unwrap_or(1).max(1) * 1_000;
        let skew = Skew {
            offset_ns,
            half_period_ns,
            ..Skew::default()
        };
        let period = HumanDuration(Duration::from_nanos(2 * half_period_ns));
        (skew, format!("by {} every {period}", signed(offset_ns)))
    }
}
