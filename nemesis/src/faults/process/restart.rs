//! Restarts nodes, immediately or after a downtime, together or one after another.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use tokio::time::sleep;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError};

use super::{AffectedNode, ProcessFault};
use crate::fault::Injection;
use crate::profile::FaultProfile;

/// The maximum value of the option `down` (the downtime). It ensures that the injection finishes
/// within its time limit.
pub(crate) const DOWN_MAX: Duration = Duration::from_secs(2);

/// The fault `restart`.
#[derive(Debug)]
pub struct Restart;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum RestartSignal {
    #[default]
    Term,
    Kill,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum RestartOrder {
    /// All at once.
    #[default]
    Together,
    /// One after another, each after the previous one is ready again.
    Rolling,
}

/// Options besides `nodes`.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The signal that stops the nodes: SIGTERM or SIGKILL.
    signal: RestartSignal,
    /// How long a node stays down. By default, it restarts at once.
    down: Option<DurationRange>,
    /// The order in which the nodes restart.
    order: RestartOrder,
}

impl ProcessFault for Restart {
    const NAME: &'static str = "restart";
    const ABOUT: &'static str =
        "stops nodes with SIGTERM and restarts them, all together or one by one";
    const COLOUR: &'static str = "#7f7a55";
    const PROFILE: FaultProfile = FaultProfile::CRASH;
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        match options.down {
            Some(down) if down.to.0 > DOWN_MAX => Err(OptionError::new(
                "down",
                format!(
                    "must be at most {}; for a longer downtime, use `terminate` with a longer `hold`",
                    HumanDuration(DOWN_MAX)
                ),
            )),
            _ => Ok(()),
        }
    }

    fn draw(options: &Options, rng: &mut Pcg64Mcg) -> Map<String, Json> {
        let down = options.down.unwrap_or(DurationRange::millis(0, 0));
        Map::from_iter([
            ("signal".to_owned(), json!(options.signal)),
            (
                "down".to_owned(),
                json!(HumanDuration(down.at(rng.random()))),
            ),
            ("order".to_owned(), json!(options.order)),
        ])
    }

    fn is_one_by_one(injection: &Injection) -> bool {
        injection.detail.get("order") == Some(&json!(RestartOrder::Rolling))
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let mut proof = json!({ "old_pid": node.pid() });
        match node.drawn("signal")? {
            RestartSignal::Term => node.terminate_with_proof(&mut proof).await?,
            RestartSignal::Kill => proof["status"] = node.kill().await?.into(),
        }
        sleep(node.drawn::<HumanDuration>("down")?.0).await;
        proof["new_pid"] = node.start().await?.into();
        if node.drawn::<RestartOrder>("order")? == RestartOrder::Rolling {
            node.await_ready_with_proof(&mut proof).await;
        }
        Ok(proof)
    }
}
