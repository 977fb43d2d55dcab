//! Kills nodes, restarts them, and kills them again before they are ready.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tokio::time::sleep;
use tribunal_results::NodeState;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError};

use super::{AffectedNode, ProcessFault};

const TIMES_MAX: usize = 10;

/// The fault `kill-starting`.
#[derive(Debug)]
pub struct KillStarting;

/// Options besides `nodes`.
#[derive(Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// How long after its start a node is killed.
    after: DurationRange,
    times: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            after: DurationRange::millis(0, 10),
            times: 3,
        }
    }
}

impl ProcessFault for KillStarting {
    const NAME: &'static str = "kill-starting";
    const ABOUT: &'static str = "repeatedly kills nodes during startup; heals by restarting them";
    const COLOUR: &'static str = "#b5545c";
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if (1..=TIMES_MAX).contains(&options.times) {
            return Ok(());
        }
        let message = format!("must be between 1 and {TIMES_MAX}");
        Err(OptionError::new("times", message))
    }

    fn draw(options: &Options, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        let draw = |_| HumanDuration(options.after.at(rng.random()));
        let after: Vec<HumanDuration> = (0..options.times).map(draw).collect();
        Map::from_iter([("after".to_owned(), json!(after))])
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let old = node.pid();
        let status = node.kill().await?;
        let mut starts = Vec::new();
        for after in node.drawn::<Vec<HumanDuration>>("after")? {
            let pid = node.start().await?;
            sleep(after.0).await;
            let state = node.state();
            let status = node.kill().await?;
            starts.push(json!({ "pid": pid, "state": state, "status": status }));
        }
        // The fault counts as injected only if at least one kill happened while the node was still
        // starting.
        let caught = |start: &&Json| start["state"] == json!(NodeState::Starting);
        match starts.iter().filter(caught).count() {
            0 => Err(
                "no kill interrupted the startup, because the node was always \
                 ready before the kill; choose a shorter `after`"
                    .into(),
            ),
            caught => Ok(json!({
                "old_pid": old,
                "status": status,
                "killed_while_starting": caught,
                "starts": starts,
            })),
        }
    }
}
