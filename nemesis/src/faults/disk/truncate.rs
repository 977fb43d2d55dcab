//! Simulates a disk that loses acknowledged writes. Kills nodes and truncates their newest file;
//! healing restarts them.
//!
//! This destroys data that was durable and acknowledged. Few systems survive that on more nodes
//! than the number of failures that they are designed to tolerate.

use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json};
use tribunal_results::options::{OptionError, OptionsSchema};

use super::files::{TailOptions, cut, kill_and_change_tail};
use super::repair;
use super::written::written_end;
use crate::context::members::Damage;
use crate::context::{FaultContext, NodeResults};
use crate::fault::Injection;
use crate::faults::aim::NodeSelector;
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
        let proof = kill_and_change_tail(&node, |file| {
            // Preallocated space goes too, but only written bytes count.
            let (end, length) = written_end(file)?;
            cut(file, (length - end).saturating_add(node.drawn("bytes")?))
        });
        proof.await.inspect(|_| repair::record(&node, Damage::Loss))
    }

    fn choose(
        options: &Self::Options,
        nodes: &NodeSelector,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        repair::choose_nodes(Self::NAME, nodes, Self::draw(options, rng), context, rng)
    }

    async fn heal(node: AffectedNode) -> Result<Json, String> {
        repair::heal(&node).await
    }

    fn took_effect(injection: &Injection, context: &FaultContext, _: &NodeResults<Json>) -> bool {
        repair::took_effect(injection, context)
    }
}
