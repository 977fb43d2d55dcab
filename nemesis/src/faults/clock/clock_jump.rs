//! Moves the clocks of some nodes ahead or back; healing corrects them.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::options::{DurationRange, OptionError};

use super::ClockFault;
use crate::context::clocks::{ClockOffsetRange, Skew, signed};

/// The fault `clock-jump`.
#[derive(Debug)]
pub struct ClockJump;

/// Options besides `nodes` and `clocks`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The offset, sampled for each node.
    by: ClockOffsetRange,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            by: ClockOffsetRange {
                by: DurationRange::millis(100, 60_000),
                ahead: None,
            },
        }
    }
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

    fn draw(options: &Options, rng: &mut Pcg64Mcg) -> (Skew, String) {
        let offset_ns = options.by.draw_ns(rng.random(), rng.random());
        let skew = Skew {
            offset_ns,
            ..Skew::default()
        };
        (skew, format!("by {}", signed(offset_ns)))
    }
}
