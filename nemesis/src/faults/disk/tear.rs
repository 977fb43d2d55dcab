//! Simulates a crash in the middle of a write. After the restart, the newest file ends with a
//! partial record that was never acknowledged.
//!
//! The appended bytes are random, so they do not form a valid record by accident, and a log with
//! checksums ends before them. No durable data is lost; see [`truncate`](super::truncate) for that.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::{OptionError, OptionsSchema};

use super::files::{TailOptions, append, kill_and_change_tail};
use crate::faults::process::{AffectedNode, ProcessFault};
use crate::profile::FaultProfile;

/// The fault `tear`.
#[derive(Debug)]
pub struct Tear;

impl ProcessFault for Tear {
    const NAME: &'static str = "tear";
    const ABOUT: &'static str = "kills nodes and leaves a torn record at the end of their log";
    const COLOUR: &'static str = "#a8a05c";
    const PROFILE: FaultProfile = FaultProfile::DATA_DAMAGE;
    type Options = TailOptions;

    fn options_schema() -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Self::Options>())
    }

    fn check(options: &TailOptions) -> Result<(), OptionError> {
        options.validate()
    }

    fn draw(options: &TailOptions, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        let mut drawn = options.draw_detail(rng);
        drawn.insert("seed".into(), json!(rng.random::<u64>()));
        drawn
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        kill_and_change_tail(&node, |file| {
            append(file, node.drawn("bytes")?, node.drawn("seed")?)
        })
        .await
    }
}
