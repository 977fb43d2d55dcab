//! Crashes nodes at a file call, and again during their recovery. Healing restarts them.

use std::sync::Arc;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use rand_pcg::Pcg64Mcg;
use serde_json::{Map, Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::history::points::PowerOutcome;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_targets::Pending;

use super::crash_options::{CrashOptions, CrashSelection};
use super::crash_sequence::{CrashDetail, CrashSequence};
use super::tearing::{await_tearable, choose_tear};
use super::{aim_and_strike, check_paths, crash_at_requests, first_start};
use crate::context::disk::points::HeldCall;
use crate::context::{FaultContext, Processes, on_each, revive};
use crate::fault::{
    AimedFault, FaultRequirement, HealOutcome, Injection, InjectionChooser, InjectionOutcome,
    RegisteredFault, Strike, build_chooser,
};
use crate::faults::aim::{NodeSelector, restrict_to_writing_groups};
use crate::faults::process::{choose_running_nodes, proof_of, refreshed, replaced};
use crate::faults::split_options;
use crate::points::{AimSettings, Hit, Moment, PointFilter, Site, TrapScope};
use crate::profile::{FaultPriority, FaultProfile};
use crate::rng::stream;

/// A fault that crashes nodes at a file call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Crash {
    name: &'static str,
    loses_power: bool,
}

/// The fault `crash-point`.
pub(crate) static CRASH_POINT: Crash = Crash {
    name: "crash-point",
    loses_power: false,
};
/// The fault `power-failure`.
pub(crate) static POWER_FAILURE: Crash = Crash {
    name: "power-failure",
    loses_power: true,
};

impl Crash {
    const fn noun(self) -> &'static str {
        if self.loses_power {
            "power failure"
        } else {
            "crash"
        }
    }

    fn check(self, options: &CrashOptions) -> Result<(), OptionError> {
        let has_files = !options.calls.is_empty() || !options.paths.is_empty();
        if options.requests.is_some() && (self.loses_power || has_files) {
            let message = "needs an entry of its own: `{ type: crash-point, requests: all }`";
            return Err(OptionError::new("requests", message));
        }
        let given = [
            ("guarantees", options.guarantees.is_some()),
            ("zeros", options.zeros.is_some()),
        ];
        if let Some((name, _)) = given
            .iter()
            .find(|(_, is_given)| *is_given && !self.loses_power)
        {
            return Err(OptionError::new(
                *name,
                "is an option of `power-failure`; `crash-point` loses no data",
            ));
        }
        check_paths(&options.paths)
    }

    /// Chooses the nodes to crash, and tells the table of crash points which ones earlier runs
    /// covered. The exact point, a request or a file call, is only found when the fault strikes.
    fn choose_injection(
        self,
        selection: &CrashSelection,
        mut options: CrashOptions,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        let crashes_at_requests = options.requests.is_some();
        if crashes_at_requests {
            let request_points = &context.fabric.requests.table;
            request_points.prime(self.name, &selection.coverage);
        } else {
            options.moment.get_or_insert(Moment::Before);
            let file_points = context.tasks.file_points();
            file_points.prime(self.name, &selection.coverage);
        }
        let mut detail = Map::new();
        detail.insert("options".into(), json!(options));
        detail.insert("seed".into(), json!(rng.random::<u32>()));
        if let Some(nodes) = &selection.nodes {
            return choose_running_nodes(self.name, nodes, detail, context, rng);
        }
        // Unless the plan selects nodes, prefer those that can reach a point: the senders of requests,
        // or a node of a group that writes files.
        if crashes_at_requests {
            let senders = crash_at_requests::select_senders(context, rng);
            return choose_running_nodes(self.name, &senders, detail, context, rng);
        }
        let writers = restrict_to_writing_groups(context);
        let eligible = writers.as_ref().unwrap_or(context);
        choose_running_nodes(self.name, &NodeSelector::One, detail, eligible, rng)
    }

    /// Also returns the words for a strike at the first start.
    async fn await_call(
        self,
        (injection, detail): (&Injection, &mut CrashDetail),
        scope: &TrapScope,
        context: &FaultContext,
        settings: AimSettings,
    ) -> Result<(Hit<HeldCall>, &'static str), String> {
        let table = context.tasks.file_points();
        let recorded = detail.points.first().map(String::as_str);
        let (hit, occasion) = match recorded.filter(|_| detail.first_start_points.is_some()) {
            Some(point) => (
                first_start::restart_until(point, scope, context).await?,
                " at its first start,",
            ),
            None => (table.await_point(scope, recorded, settings).await, ""),
        };
        let hit = hit.ok_or_else(|| match recorded {
                Some(point) => format!("the recorded point did not occur: {point}"),
                None => format!(
                    "no selected file call occurred in the data directory of {}; to crash it at its requests, \
                     write `{{ type: crash-point, requests: all }}`",
                    injection.nodes.join(",")
                ),
            })?;
        let is_torn = detail.outcomes.first() == Some(&Some(PowerOutcome::Torn));
        let (hit, is_due) = match self.loses_power && settings.is_random && recorded.is_none() {
            true => choose_tear(hit, scope, context).await?,
            false => (hit, false),
        };
        if !(is_torn || is_due) || !occasion.is_empty() {
            return Ok((hit, occasion));
        }
        let (hit, is_found) = await_tearable(hit, scope, context).await?;
        if is_found && detail.outcomes.is_empty() {
            detail.outcomes.push(Some(PowerOutcome::Torn));
        }
        Ok((hit, occasion))
    }

    fn scope(self, nodes: &[NodeId], options: &CrashOptions) -> TrapScope {
        TrapScope {
            fault: self.name(),
            sites: nodes.iter().map(Site::disk).collect(),
            filter: PointFilter {
                actions: options.calls.iter().map(|call| call.name()).collect(),
                paths: options.paths.clone(),
                moments: options.moment.unwrap_or(Moment::Before).as_filter(),
            },
            is_preferred: |_| true,
            head_start: 0,
        }
    }
}

impl RegisteredFault for Crash {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        match self.loses_power {
            true => {
                "crashes nodes at each file call in turn, and loses unsynced data and names as a real disk can"
            }
            false => {
                "kills nodes at each file call in turn, also during recovery, or at each request; heals by restarting them"
            }
        }
    }

    fn profile(&self) -> FaultProfile {
        if self.loses_power {
            FaultProfile::POWER_LOSS
        } else {
            FaultProfile::CRASH
        }
        .with_priority(FaultPriority::High)
    }

    fn colour(&self) -> &'static str {
        if self.loses_power {
            "#8c5a2b"
        } else {
            "#c2455e"
        }
    }

    /// A crash at file calls needs the disk layer, but one at requests does not.
    fn needs(&self, options: &Json) -> Option<FaultRequirement> {
        options["requests"]
            .is_null()
            .then_some(FaultRequirement::Disk)
    }

    fn observe(&self, context: &FaultContext) {
        context.observe_file_calls();
    }

    fn as_aimed(&self) -> Option<&dyn AimedFault> {
        Some(self)
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        let refused: &[&str] = if self.loses_power {
            &["requests"]
        } else {
            &["guarantees", "zeros"]
        };
        let own = OptionsSchema::of::<CrashOptions>().without(refused);
        Some(OptionsSchema::of::<CrashSelection>().merge(own))
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let crash = *self;
        let selection_keys = ["nodes", "coverage"];
        let parsed = split_options(options, &selection_keys, |own| crash.check(own));
        build_chooser(parsed, move |(selection, own_options), context, rng| {
            crash.choose_injection(selection, own_options.clone(), context, rng)
        })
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
            let restart = |processes: Arc<dyn Processes>, node: NodeId| async move {
                Ok(json!({ "pid": revive(&*processes, &node).await? }))
            };
            let restarted = proof_of(on_each(&injection.nodes, context, restart).await);
            let detail: CrashDetail = injection.decode_detail().unwrap_or_default();
            let coverage = if detail.options.requests.is_some() {
                let mut coverage = crash_at_requests::POINTS.coverage(context);
                coverage["at"] = "requests".into();
                coverage
            } else {
                let scope = self.scope(&injection.nodes, &detail.options);
                context.tasks.file_points().coverage(&scope)
            };
            HealOutcome {
                // A node that does not start again has no new process, but was crashed all the same.
                bit: !detail.points.is_empty() || replaced(injection, context),
                proof: json!({ "nodes": restarted, "coverage": coverage }),
            }
        })
    }
}

impl AimedFault for Crash {
    fn plan_first_start<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, Result<Vec<Injection>, String>> {
        Box::pin(async move {
            let detail: CrashDetail = injection.decode_detail()?;
            if detail.options.first_start == Some(false) || detail.options.requests.is_some() {
                return Ok(Vec::new());
            }
            self.observe(context);
            let mut points =
                first_start::learn_points(&self.scope(&injection.nodes, &detail.options), context)
                    .await?;
            let mut rng = stream(detail.seed.into(), &["first-start"]);
            points.shuffle(&mut rng);
            let strike_at = |point: &String| {
                let mut injection = injection.clone();
                injection.detail["points"] = json!([point]);
                injection.detail["seed"] = rng.random::<u32>().into();
                injection.detail["first_start_points"] = points.len().into();
                injection
            };
            Ok(points.iter().map(strike_at).collect())
        })
    }

    fn aim<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
        settings: AimSettings,
    ) -> Pending<'a, Result<Strike, String>> {
        Box::pin(async move {
            let mut detail: CrashDetail = injection.decode_detail()?;
            if let Some(requests) = &detail.options.requests {
                let selection = (requests, detail.options.moment);
                return crash_at_requests::aim(
                    injection,
                    selection,
                    detail.points,
                    context,
                    settings,
                )
                .await;
            }
            injection
                .nodes
                .iter()
                .try_for_each(|node| context.processes.disk(node).map(drop))?;
            self.observe(context);
            let scope = self.scope(&injection.nodes, &detail.options);
            let (hit, occasion) = self
                .await_call((injection, &mut detail), &scope, context, settings)
                .await?;
            let settings = AimSettings {
                // One of several crashed nodes may not get ready without the others.
                is_healed_at_once: settings.is_healed_at_once && injection.nodes.len() == 1,
                ..settings
            };
            let (noun, nodes) = (self.noun(), injection.nodes.join(","));
            let mut injection = refreshed(injection, context);
            injection.what = format!("{noun} of {nodes}{occasion} {}", hit.occurrence.text);
            injection.detail["points"] = json!([hit.point]);
            Ok(Strike::new(injection, |injection| {
                let sequence = CrashSequence {
                    loses_power: self.loses_power,
                    injection,
                    context: context.clone(),
                    detail,
                    scope,
                    settings,
                    crashes: Vec::new(),
                };
                sequence.run(hit)
            }))
        })
    }
}
