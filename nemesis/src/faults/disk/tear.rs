//! Simulates a crash in the middle of a write. After the restart, the newest file ends with a
//! partial record that was never acknowledged.
//!
//! The appended bytes are random, so they do not form a valid record by accident, and a log with
//! checksums ends before them. No durable data is lost; see [`truncate`](super::truncate) for that.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json, json};
use tribunal_results::options::OptionError;

use super::damage::DamageFault;
use super::files::{TailOptions, append, kill_and_change_tail, overwrite};
use super::repair;
use super::written::{find_write_positions, written_end};
use crate::context::members::Damage;
use crate::faults::process::AffectedNode;

/// A file that ends in this many zeros is preallocated, or consists of pages.
const PREALLOCATION_MIN: u64 = 512;

/// The fault `tear`.
#[derive(Debug)]
pub struct Tear;

impl DamageFault for Tear {
    const NAME: &'static str = "tear";
    const ABOUT: &'static str = "kills nodes and leaves a torn record at the end of their log";
    const COLOUR: &'static str = "#a8a05c";
    type Options = TailOptions;

    fn check(options: &TailOptions) -> Result<(), OptionError> {
        options.validate()
    }

    fn draw(options: &TailOptions, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        let mut drawn = options.draw_detail(rng);
        drawn.insert("seed".into(), json!(rng.random::<u32>()));
        drawn
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let (bytes, seed) = (node.drawn("bytes")?, node.drawn("seed")?);
        let mut positions = find_write_positions(&node).await;
        if let Some(view) = node.context.lifecycle().project_view(&node.name) {
            let stored = positions
                .into_iter()
                .map(|entry| (view.stored_path(&entry.0), entry.1));
            positions = stored.collect();
        }
        kill_and_change_tail(&node, |file| {
            let (end, length) = written_end(file)?;
            if length - end < PREALLOCATION_MIN {
                return append(file, bytes, seed);
            }
            // A record may end in zeros, so only the node knows where the next one would begin.
            let position = positions.get(file).filter(|it| (end..length).contains(it));
            let position = position.ok_or_else(|| {
                let name = file.file_name().unwrap_or_default().display();
                format!("{name} ends in unused space, and where its next write goes is unknown; name the log in `file`")
            })?;
            overwrite(file, *position, bytes, seed)?;
            // A disk writes whole sectors, so no crash leaves these bytes, and a node may reject them.
            repair::record(&node, Damage::Junk);
            Ok((*position, position + bytes))
        })
        .await
    }
}
