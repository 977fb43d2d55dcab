//! Kills nodes, restarts them, and kills them again before they are ready.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tokio::time::{Instant, sleep, timeout};
use tribunal_results::NodeState;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError};

use super::{AffectedNode, ProcessFault};
use crate::profile::FaultProfile;

const TIMES_MAX: usize = 10;
/// Hardly any program is ready within this time.
const EARLY_START: HumanDuration = HumanDuration::millis(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The fault `kill-starting`.
#[derive(Debug)]
pub struct KillStarting;

/// Options besides `nodes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// How long after its start a node is killed. By default, a random time within `startup`.
    after: Option<DurationRange>,
    /// How long a node takes to start, if `after` is not set. The baseline run measures it.
    startup: HumanDuration,
    /// How many times in a row the node is killed.
    times: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            after: None,
            startup: EARLY_START,
            times: 3,
        }
    }
}

impl ProcessFault for KillStarting {
    const NAME: &'static str = "kill-starting";
    const ABOUT: &'static str = "repeatedly kills nodes during startup; heals by restarting them";
    const COLOUR: &'static str = "#b5545c";
    const PROFILE: FaultProfile = FaultProfile::CRASH;
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if (1..=TIMES_MAX).contains(&options.times) {
            return Ok(());
        }
        let message = format!("must be between 1 and {TIMES_MAX}");
        Err(OptionError::new("times", message))
    }

    fn draw(options: &Options, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        let draw = |attempt: usize| {
            // Each kill gets its own part of the start, from its end to its beginning.
            let bound = |part: usize| {
                (options.startup.0.as_millis() as usize * part / options.times) as u64
            };
            let part = options.times - attempt;
            let share = DurationRange::millis(bound(part - 1), bound(part));
            HumanDuration(options.after.unwrap_or(share).at(rng.random()))
        };
        let after: Vec<HumanDuration> = (0..options.times).map(draw).collect();
        let is_measured = options.after.is_none() && options.startup != EARLY_START;
        let mut drawn = Map::from_iter([("after".to_owned(), json!(after))]);
        drawn.extend(is_measured.then(|| ("is_measured".to_owned(), json!(true))));
        drawn
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let old = node.pid();
        let status = node.kill().await?;
        let (mut starts, mut scale) = (Vec::new(), 1.0);
        let caught = |start: &&Json| start["state"] == json!(NodeState::Starting);
        let delays = node.drawn::<Vec<HumanDuration>>("after")?;
        // One more kill, halfway through the start, if all came too late.
        let spare = delays
            .last()
            .filter(|_| node.drawn("is_measured") == Ok(true))
            .map(|last| HumanDuration(last.0 / 2));
        for after in delays.iter().copied().chain(spare) {
            if starts.len() == delays.len() && starts.iter().any(|start| caught(&start)) {
                break;
            }
            let pid = node.start().await?;
            let started = async {
                while node.state() == NodeState::Starting {
                    sleep(POLL_INTERVAL).await;
                }
            };
            let since = Instant::now();
            // A restart may be much faster than the first start, so the next kills come earlier.
            if timeout(after.0.mul_f64(scale), started).await.is_ok() {
                scale = since.elapsed().div_duration_f64(after.0).min(scale);
            }
            let state = node.state();
            let status = node.kill().await?;
            starts.push(json!({ "pid": pid, "state": state, "status": status }));
        }
        // The fault counts as injected only if at least one kill happened while the node was still
        // starting.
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
