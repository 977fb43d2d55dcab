//! Holds a process between two file calls, so that the calls of other processes overtake it.
//!
//! The process is stopped, because a call that waits in the file system would keep kernel locks.

use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::history::request::RequestKind;
use tribunal_results::options::{DurationRange, HumanDuration, OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;

use super::hold_request::BURST;
use super::requests::{DELAY_MAX, check_delay, draw_delay};
use super::{aim_and_strike, check_paths};
use crate::context::FaultContext;
use crate::context::disk::holds::{HeldProcess, SystemCall};
use crate::fault::{
    AimedFault, FaultRequirement, HealOutcome, Injection, InjectionChooser, InjectionOutcome,
    RegisteredFault, Strike, build_chooser,
};
use crate::faults::aim::{NodeSelector, restrict_to_writing_groups};
use crate::faults::process::choose_running_nodes;
use crate::points::{AimSettings, CoverageOptions, Hit, Moment, PointFilter, Site, TrapScope};
use crate::profile::{FaultParameter, FaultProfile, FaultScope};

const NAME: &str = "hold-file-call";

/// The fault `hold-file-call`.
#[derive(Debug)]
pub(crate) struct HoldFileCall;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct HoldFileCallOptions {
    /// The nodes to watch. Only the process that reaches a point is held.
    #[schemars(extend("default" = "one"))]
    nodes: Option<NodeSelector>,
    /// The file calls after which a process is held. By default, all are included.
    calls: Vec<SystemCall>,
    /// Patterns of paths in the data directory, such as `["wal/*"]`. By default, all files are
    /// included.
    paths: Vec<String>,
    /// How long the process is held, at most 7s.
    delay: DurationRange,
    /// How completely the fault must cover its points.
    coverage: CoverageOptions,
}

impl Default for HoldFileCallOptions {
    fn default() -> Self {
        Self {
            nodes: None,
            calls: Vec::new(),
            paths: Vec::new(),
            delay: DurationRange::millis(100, 250),
            coverage: CoverageOptions::default(),
        }
    }
}

/// The `detail` of an injection.
#[derive(Debug, Serialize, Deserialize)]
struct HoldFileCallDetail {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    calls: Vec<SystemCall>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    paths: Vec<String>,
    delay: HumanDuration,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    point: Option<String>,
}

impl HoldFileCallOptions {
    fn parse(options: &Json) -> Result<Self, OptionError> {
        let options: Self = decode(&json!(options.as_object().cloned().unwrap_or_default()))?;
        check_paths(&options.paths)?;
        check_delay(options.delay).map(|()| options)
    }

    fn choose(&self, context: &FaultContext, rng: &mut Pcg64Mcg) -> Result<Injection, String> {
        context.tasks.hold_points().prime(NAME, &self.coverage);
        let (nodes, eligible) = match &self.nodes {
            Some(nodes) => (nodes, None),
            None => (&NodeSelector::One, restrict_to_writing_groups(context)),
        };
        let eligible = eligible.as_ref().unwrap_or(context);
        let mut injection = choose_running_nodes(NAME, nodes, Map::new(), eligible, rng)?;
        injection.detail = json!(HoldFileCallDetail {
            calls: self.calls.clone(),
            paths: self.paths.clone(),
            delay: draw_delay(self.delay, rng),
            point: None
        });
        Ok(injection)
    }
}

fn trap_scope(nodes: &[NodeId], calls: &[SystemCall], paths: &[String]) -> TrapScope {
    TrapScope {
        fault: NAME,
        sites: nodes.iter().map(Site::disk).collect(),
        filter: PointFilter {
            actions: calls.iter().map(|call| call.name()).collect(),
            paths: paths.to_vec(),
            moments: &[Moment::After],
        },
        // After a change, other processes see an unfinished update.
        is_preferred: |occurrence| occurrence.kind == RequestKind::Write,
        head_start: 1,
    }
}

impl RegisteredFault for HoldFileCall {
    fn name(&self) -> &'static str {
        NAME
    }

    fn about(&self) -> &'static str {
        "holds a process after each kind of file call in turn, while other processes go on"
    }

    fn profile(&self) -> FaultProfile {
        FaultProfile::slowdown(FaultScope::Nodes, "pause")
            .with_parameters(&[("delay", FaultParameter::TimeoutRange(DELAY_MAX))])
    }

    fn colour(&self) -> &'static str {
        "#5f7fa8"
    }

    fn needs(&self, _: &Json) -> Option<FaultRequirement> {
        Some(FaultRequirement::Disk)
    }

    fn observe(&self, context: &FaultContext) {
        // A node with a disk of its own keeps its speed until the fault chooses it.
        let disks = context
            .nodes
            .iter()
            .flat_map(|node| context.processes.disk(node));
        for disk in disks.filter(|disk| disk.is_shared()) {
            disk.watches.disable_cache();
        }
    }

    fn as_aimed(&self) -> Option<&dyn AimedFault> {
        Some(self)
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<HoldFileCallOptions>())
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        build_chooser(
            HoldFileCallOptions::parse(options),
            HoldFileCallOptions::choose,
        )
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        aim_and_strike(self, injection, context)
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let scope = trap_scope(&context.nodes, &[], &[]);
            HealOutcome {
                bit: injection.detail.get("point").is_some(),
                proof: json!({ "coverage": context.tasks.hold_points().coverage(&scope) }),
            }
        })
    }
}

impl AimedFault for HoldFileCall {
    fn burst(&self) -> Option<Duration> {
        Some(BURST)
    }

    fn aim<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
        settings: AimSettings,
    ) -> Pending<'a, Result<Strike, String>> {
        Box::pin(async move {
            let detail: HoldFileCallDetail = injection.decode_detail()?;
            let (table, mut watches) = (context.tasks.hold_points(), Vec::new());
            for node in &injection.nodes {
                let (disk, pid) = (context.processes.disk(node)?, context.processes.pid(node));
                let pid = pid.ok_or_else(|| format!("{node} is not running"))?;
                watches.push(disk.watches.watch(node, pid, &table).await?);
            }
            let scope = trap_scope(&injection.nodes, &detail.calls, &detail.paths);
            let hit = table
                .await_point(&scope, detail.point.as_deref(), settings)
                .await;
            drop(watches);
            let hit = hit.ok_or_else(|| match &detail.point {
                Some(point) => format!("the recorded point did not occur: {point}"),
                None => format!(
                    "no selected file call occurred in the data directory of {}",
                    injection.nodes.join(",")
                ),
            })?;
            prepare_strike(detail, hit)
        })
    }
}

fn prepare_strike(
    mut detail: HoldFileCallDetail,
    hit: Hit<std::io::Result<HeldProcess>>,
) -> Result<Strike, String> {
    let (node, delay) = (hit.occurrence.site.node, detail.delay);
    let held = hit
        .held
        .map_err(|e| format!("cannot stop a process of {node}: {e}"))?;
    let outcome = InjectionOutcome::Installed(json!({ "point": hit.point }));
    detail.point = Some(hit.point);
    let injection = Injection {
        fault: NAME.into(),
        what: format!("held {node} {} (for {delay})", hit.occurrence.text),
        nodes: vec![node],
        links: Vec::new(),
        detail: json!(detail),
    };
    Ok(Strike::new(injection, |_| async move {
        tokio::time::sleep(delay.0).await;
        drop(held);
        outcome
    }))
}
