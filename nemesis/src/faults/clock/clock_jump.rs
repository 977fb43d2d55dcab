//! Moves the clocks of some nodes ahead or back. Healing corrects them, but never turns the monotonic clock back.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::options::{DurationRange, OptionError};

use super::ClockFault;
use crate::context::clocks::{ClockKind, ClockOffsetRange, Skew, signed};

/// The fault `clock-jump`.
#[derive(Debug)]
pub struct ClockJump;

/// Options besides `nodes` and `clocks`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The offset, sampled for each node. The default is `±100ms..60s`, or `+100ms..60s` if `clocks` has
    /// `monotonic`.
    by: Option<ClockOffsetRange>,
}

impl ClockFault for ClockJump {
    const NAME: &'static str = "clock-jump";
    const ABOUT: &'static str =
        "moves the clocks of nodes forward or back; the host's clock is not changed";
    const COLOUR: &'static str = "#a0e9e3";
    type Options = Options;

    fn check(_: &Options) -> Result<(), OptionError> {
        Ok(())
    }

    fn draw(options: &Options, clocks: &[ClockKind], rng: &mut Pcg64Mcg) -> (Skew, String) {
        let by = options.by.unwrap_or(ClockOffsetRange {
            by: DurationRange::millis(100, 60_000),
            // No real machine turns that clock back.
            ahead: clocks.contains(&ClockKind::Monotonic).then_some(true),
        });
        let offset_ns = by.draw_ns(rng.random(), rng.random());
        let skew = Skew {
            offset_ns,
            ..Skew::default()
        };
        (skew, format!("by {}", signed(offset_ns)))
    }
}
