//! Simulates a disk that loses acknowledged writes. Kills nodes and truncates their newest file;
//! healing restarts them.
//!
//! This destroys data that was durable and acknowledged. Few systems survive that on more nodes
//! than the number of failures that they are designed to tolerate.

use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json};
use tribunal_results::options::{OptionError, OptionsSchema};

use super::files::{TailOptions, cut, kill_and_change_tail};
use crate::faults::process::{AffectedNode, ProcessFault};
use crate::profile::FaultProfile;

/// The fault `truncate`.
#[derive(Debug)]
pub struct Truncate;

impl ProcessFault for Truncate {
    const NAME: &'static str = "truncate";
    const ABOUT: &'static str = "kills nodes and truncates the end of their log";
    const COLOUR: &'static str = "#b98fa0";
    const PROFILE: FaultProfile = FaultProfile::DATA_DAMAGE;
    type Options = TailOptions;

    fn options_schema() -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self::Options>())
    }

    fn check(options: &TailOptions) -> Result<(), OptionError> {
        options.validate()
    }

    fn draw(options: &TailOptions, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        options.draw_detail(rng)
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        kill_and_change_tail(&node, |file| cut(file, node.drawn("bytes")?)).await
    }
}
