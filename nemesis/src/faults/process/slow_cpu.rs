//! Slows nodes down by stopping them many times a second, like a container's CPU quota.

use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tokio::time::{Instant, sleep};
use tribunal_results::options::{HumanDuration, OptionError};

use super::{AffectedNode, ProcessFault};
use crate::context::{FaultContext, NodeResults};
use crate::fault::Injection;
use crate::profile::{FaultProfile, FaultScope};

/// The minimum value of the option `period`. Merely pausing a node takes a few milliseconds.
const PERIOD_MIN: Duration = Duration::from_millis(20);
/// The maximum value of the option `period`, and the maximum length of one pause. The limit exists
/// because healing must wait for the current period to end.
const PERIOD_MAX: Duration = Duration::from_secs(1);

/// The fault `slow-cpu`.
#[derive(Debug)]
pub struct SlowCpu;

/// Options besides `nodes`.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Options {
    /// The fraction of time in which the nodes run.
    share: f64,
    /// Nodes are stopped about once per period.
    period: HumanDuration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            share: 0.2,
            period: HumanDuration::millis(100),
        }
    }
}

impl ProcessFault for SlowCpu {
    const NAME: &'static str = "slow-cpu";
    const ABOUT: &'static str = "limits the CPU time of nodes by alternating SIGSTOP and SIGCONT";
    const COLOUR: &'static str = "#5566c0";
    const PROFILE: FaultProfile = FaultProfile::slowdown(FaultScope::Nodes, "pause");
    type Options = Options;

    fn check(options: &Options) -> Result<(), OptionError> {
        if !(0.01..=0.99).contains(&options.share) {
            return Err(OptionError::new("share", "must be between 0.01 and 0.99"));
        }
        if !(PERIOD_MIN..=PERIOD_MAX).contains(&options.period.0) {
            let (min, max) = (HumanDuration(PERIOD_MIN), HumanDuration(PERIOD_MAX));
            let text = format!("must be between {min} and {max}");
            return Err(OptionError::new("period", text));
        }
        Ok(())
    }

    fn draw(options: &Options, _: &mut Pcg64Mcg) -> Map<String, Json> {
        let runs = options.period.0.mul_f64(options.share);
        let stops = options.period.0.saturating_sub(runs);
        Map::from_iter([
            ("runs".to_owned(), json!(HumanDuration(runs))),
            ("stops".to_owned(), json!(HumanDuration(stops))),
        ])
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        let (runs, stops): (HumanDuration, HumanDuration) =
            (node.drawn("runs")?, node.drawn("stops")?);
        let pid = node.pid().ok_or("the node is not running")?;
        let stop_ratio = stops.0.as_secs_f64() / runs.0.as_secs_f64();
        node.repeat(move |node| async move {
            let start = Instant::now();
            sleep(runs.0).await;
            node.pause().await?;
            // Pausing takes time, so the node ran for longer than `runs`. Lengthen the pause in
            // proportion, so that the node still runs for the configured fraction of the time.
            let stop = start.elapsed().as_secs_f64() * stop_ratio;
            let stop = Duration::try_from_secs_f64(stop).unwrap_or(PERIOD_MAX);
            sleep(stop.min(PERIOD_MAX)).await;
            node.resume().await
        });
        Ok(json!({ "pid": pid, "runs": runs, "stops": stops }))
    }

    async fn heal(node: AffectedNode) -> Result<Json, String> {
        let stopped = node.end_repeated().await;
        node.resume().await?;
        Ok(json!({ "pid": node.pid(), "times_stopped": stopped }))
    }

    /// Whether the kernel showed a node as stopped at least once.
    fn took_effect(_: &Injection, _: &FaultContext, healed: &NodeResults<Json>) -> bool {
        let was_stopped = |proof: &Json| proof["times_stopped"].as_u64() > Some(0);
        healed.values().flatten().any(was_stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::fake::fake_context;
    use crate::faults::heal_all;
    use crate::faults::tests::{expect_installed, heal, resolve_fault};

    #[tokio::test(start_paused = true)]
    async fn a_node_is_stopped_again_and_again_until_it_is_healed() {
        let (context, fake) = fake_context(1).await;
        let options = json!({ "nodes": "all", "share": 0.25 });
        let injection = resolve_fault("slow-cpu", &options, &context);
        let proof = expect_installed(&injection, &context).await;
        assert_eq!(
            (&proof["n1"]["runs"], &proof["n1"]["stops"]),
            (&json!("25ms"), &json!("75ms"))
        );
        sleep(Duration::from_millis(950)).await;
        let healed = heal(&injection, &context).await;
        assert!(healed.bit);
        assert_eq!(healed.proof["n1"]["times_stopped"], 10);
        assert_eq!(fake.calls().join(","), ["pause n1,resume n1"; 10].join(","));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fake.calls().len(), 20, "it goes on");
        assert!(!heal(&injection, &context).await.bit, "healed already");
    }

    #[tokio::test(start_paused = true)]
    async fn heal_all_stops_the_throttling() {
        let (context, fake) = fake_context(1).await;
        let injection = resolve_fault("slow-cpu", &Json::Null, &context);
        expect_installed(&injection, &context).await;
        sleep(Duration::from_millis(50)).await;
        assert_eq!(heal_all(&context).await, Vec::<String>::new());
        let calls = fake.calls();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fake.calls(), calls);
    }
}
