//! Simulates a disk that loses acknowledged writes. Kills nodes and truncates their newest file;
//! healing restarts them.
//!
//! This destroys data that was durable and acknowledged. Few systems survive that on more nodes
//! than the number of failures that they are designed to tolerate.

use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json};
use tribunal_results::options::OptionError;

use super::damage::DamageFault;
use super::files::{TailOptions, cut, kill_and_change_tail};
use super::repair;
use super::written::written_end;
use crate::context::members::Damage;
use crate::faults::process::AffectedNode;

/// The fault `truncate`.
#[derive(Debug)]
pub struct Truncate;

impl DamageFault for Truncate {
    const NAME: &'static str = "truncate";
    const ABOUT: &'static str = "kills nodes and truncates the end of their log";
    const COLOUR: &'static str = "#b98fa0";
    type Options = TailOptions;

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
}
