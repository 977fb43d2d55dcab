//! Crashes nodes at a file call, and again during their recovery. Healing restarts them.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tribunal_results::history::fault::LOST_SETUP;
use tribunal_results::history::points::PowerOutcome;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::Pending;

use super::crash_options::{CrashOptions, CrashSelection};
use super::tearing::{await_tearable, choose_tear};
use super::{aim_and_strike, check_paths, crash_at_requests, first_start};
use crate::context::disk::PowerFailure;
use crate::context::disk::points::HeldCall;
use crate::context::{FaultContext, Processes, on_each, revive};
use crate::fault::{
    AimedFault, Fault, FaultRequirement, HealOutcome, Injection, InjectionChooser,
    InjectionOutcome, Strike, build_chooser,
};
use crate::faults::aim::{NodeSelector, restrict_to_writing_groups};
use crate::faults::process::{choose_running_nodes, proof_of, refreshed, replaced};
use crate::faults::split_options;
use crate::points::{AimSettings, Hit, Moment, PointFilter, Site, TrapScope, UnsyncedState};
use crate::profile::{FaultPriority, FaultProfile};
use crate::rng::stream;

/// The time for the crashes during recovery that follow one crash.
struct RecoveryLimits {
    /// No further recovery is struck after this time. One that has begun may take as long as any start.
    total: Duration,
    /// How long a recovery may go on after the node is ready. Some stores open their files on first use.
    after_ready: Duration,
}

const FIRST_LIMITS: RecoveryLimits = RecoveryLimits {
    total: Duration::from_secs(6),
    after_ready: Duration::from_millis(200),
};
/// A replay may be slower than the recorded run, and a deferred power failure waits for clients.
const LONG_LIMITS: RecoveryLimits = RecoveryLimits {
    total: Duration::from_secs(8),
    after_ready: Duration::from_secs(1),
};
/// The number of losses that the evidence of one crash lists.
const LOSSES_LISTED_MAX: usize = 5;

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

/// The `detail` of an injection.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct CrashDetail {
    options: CrashOptions,
    /// Determines what a power failure loses.
    seed: u32,
    /// The points that were struck: the first, and then those during recovery.
    points: Vec<String>,
    /// The outcome of the power failure at each point. Without one, the seed decides alone.
    outcomes: Vec<Option<PowerOutcome>>,
    /// If the injection strikes the node's first start: the number of points that this has.
    first_start_points: Option<usize>,
    /// Whether the first strike only kills the node, and the power fails when it resumes its work. By
    /// then clients have read what it recovered, so that must be durable.
    is_deferred: bool,
}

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

impl Fault for Crash {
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

    fn needs(&self) -> Option<FaultRequirement> {
        Some(FaultRequirement::Disk)
    }

    fn needs_with(&self, options: &Json) -> Option<FaultRequirement> {
        self.needs().filter(|_| options["requests"].is_null())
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

    fn configured(&self, options: &Json) -> Option<Result<InjectionChooser, OptionError>> {
        let (name, parsed) = (
            self.name(),
            split_options(options, &["nodes", "coverage"], |options| {
                self.check(options)
            }),
        );
        build_chooser(
            parsed,
            move |(selector, options): &(CrashSelection, CrashOptions), context, rng| {
                let (mut options, requests) = (options.clone(), &context.fabric.requests);
                if options.requests.is_some() {
                    requests.table.prime(name, &selector.coverage);
                } else {
                    options.moment.get_or_insert(Moment::Before);
                    context.tasks.file_points().prime(name, &selector.coverage);
                }
                let detail = [
                    ("options".into(), json!(options)),
                    ("seed".into(), json!(rng.random::<u32>())),
                ];
                let (nodes, eligible) = match (&selector.nodes, &options.requests) {
                    (Some(nodes), _) => (nodes, None),
                    (None, None) => (&NodeSelector::One, restrict_to_writing_groups(context)),
                    (None, Some(_)) => (&crash_at_requests::select_senders(context, rng), None),
                };
                choose_running_nodes(
                    name,
                    nodes,
                    detail.into_iter().collect(),
                    eligible.as_ref().unwrap_or(context),
                    rng,
                )
            },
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
                    fault: *self,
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

/// The crashes of one injection.
struct CrashSequence {
    fault: Crash,
    injection: watch::Sender<Injection>,
    context: FaultContext,
    detail: CrashDetail,
    scope: TrapScope,
    settings: AimSettings,
    /// The evidence of each crash so far.
    crashes: Vec<Json>,
}

impl CrashSequence {
    async fn run(mut self, first: Hit<HeldCall>) -> InjectionOutcome {
        let (point, node) = (first.point.clone(), first.occurrence.site.node.clone());
        let nodes = self.injection.borrow().nodes.clone();
        let crashed = async {
            self.crash(&nodes, first, 0).await?;
            self.crash_during_recovery(&node, &point).await
        };
        if let Err(reason) = crashed.await {
            return InjectionOutcome::Skipped(reason);
        }
        let mut proof = json!({ "point": point, "crashes": self.crashes });
        if let Some(count) = self.detail.first_start_points {
            proof["first_start_points"] = count.into();
        }
        InjectionOutcome::Installed(proof)
    }

    /// Writes the crashes so far into the injection, with the point of one that is about to happen.
    fn note_crashes(&self, next_point: Option<&str>) {
        let field = |name: &'static str| self.crashes.iter().map(move |crash| crash[name].clone());
        self.injection.send_modify(|Injection { detail, .. }| {
            detail["points"] = field("point").chain(next_point.map(Json::from)).collect();
            if self.fault.loses_power {
                detail["outcomes"] = field("outcome").collect();
                detail["is_deferred"] = self.detail.is_deferred.into();
            }
        });
    }

    /// Kills the nodes while the call of `hit` is held, and lets their disks lose power. `number` is
    /// the place of the crash in the sequence, counting recorded crashes that were missed.
    async fn crash(
        &mut self,
        nodes: &[NodeId],
        hit: Hit<HeldCall>,
        number: usize,
    ) -> Result<(), String> {
        self.note_crashes(Some(&hit.point));
        for killed in on_each(nodes, &self.context, kill_node).await.into_values() {
            killed?;
        }
        let mut failure = (self.fault.loses_power)
            .then(|| self.plan_power_failure(nodes, &hit.point, number))
            .transpose()?;
        let outcome = failure.and_then(|failure| failure.outcome);
        if self.detail.is_deferred && number == 0 {
            let text = format!("crash of {} {}", nodes.join(","), hit.occurrence.text);
            self.injection
                .send_modify(|injection| injection.what = text);
            failure = None;
        }
        let (mut losses, mut lost_setup) = (Vec::new(), json!({}));
        for node in nodes {
            let Some(failure) = failure else { break };
            self.context.fabric.discard_undelivered(node).await;
            let disk = self.context.processes.disk(node)?;
            let mut setup = disk.first_start_files();
            let result = disk.fail_power(failure);
            let lost =
                result.map_err(|e| format!("cannot simulate the power failure of {node}: {e}"))?;
            setup.retain(|file| lost.has_damaged(disk.root(), file));
            lost_setup[&**node] = json!(setup);
            let undone = lost.undone.iter().map(|call| format!("{call} was undone"));
            let locate = |loss: String| match nodes {
                [_] => loss,
                _ => format!("on {node}, {loss}"),
            };
            losses.extend(lost.files.into_iter().chain(undone.rev()).map(locate));
        }
        drop(hit.held);
        if let more @ 1.. = losses.len().saturating_sub(LOSSES_LISTED_MAX) {
            losses.truncate(LOSSES_LISTED_MAX);
            losses.push(format!("and {more} more"));
        }
        self.crashes.push(json!({
            "point": hit.point, "losses": losses, "outcome": outcome, LOST_SETUP: lost_setup,
        }));
        self.note_crashes(None);
        Ok(())
    }

    /// Chooses what the killed nodes lose at a point, unless that is recorded.
    fn plan_power_failure(
        &mut self,
        nodes: &[NodeId],
        point: &str,
        number: usize,
    ) -> Result<PowerFailure, String> {
        let detail = &mut self.detail;
        let mut failure = PowerFailure {
            guarantees: detail.options.guarantees.unwrap_or_default(),
            has_zeros: detail.options.zeros.unwrap_or(true),
            seed: u64::from(detail.seed) + number as u64,
            outcome: detail.outcomes.get(number).copied().flatten(),
        };
        if detail.is_deferred && number > 0 {
            failure.outcome = Some(PowerOutcome::Lost);
        }
        let mut state = UnsyncedState::Nothing;
        for node in nodes {
            let unsynced = self
                .context
                .processes
                .disk(node)?
                .unsynced_state(failure.guarantees);
            state =
                state.max(unsynced.map_err(|e| format!("cannot inspect the disk of {node}: {e}"))?);
        }
        let (table, point) = (self.context.tasks.file_points(), (self.fault.name, point));
        if detail.points.is_empty() && !detail.is_deferred {
            failure.outcome = failure
                .outcome
                .or_else(|| table.choose_outcome(point, state, failure.seed));
            detail.is_deferred =
                failure.outcome == Some(PowerOutcome::Kept) && number == 0 && nodes.len() == 1;
        }
        table.note_outcome(point, state, failure.outcome);
        Ok(failure)
    }

    /// Restarts the node and crashes it again, as long as points of its recovery are due.
    async fn crash_during_recovery(&mut self, node: &NodeId, first: &str) -> Result<(), String> {
        let (table, processes) = (
            self.context.tasks.file_points(),
            Arc::clone(&self.context.processes),
        );
        let scope = TrapScope {
            sites: vec![Site::disk(node)],
            ..self.scope.clone()
        };
        let is_replay = !self.detail.points.is_empty();
        let is_slow = is_replay || self.detail.is_deferred;
        let limits = if is_slow { LONG_LIMITS } else { FIRST_LIMITS };
        let deadline = Instant::now() + limits.total;
        let first_crash = self.injection.borrow().what.clone();
        let mut is_down = true;
        for depth in 0.. {
            let trap = match self.detail.points.split_first() {
                Some((_, recorded)) => recorded
                    .get(depth)
                    .map(|point| table.trap_recorded_startup(&scope, point)),
                None if self.detail.is_deferred => {
                    (depth == 0).then(|| table.trap_first_work(&scope))
                }
                None => table.trap_startup(&scope, (first, depth), self.settings),
            };
            let Some(mut trap) = trap.filter(|_| Instant::now() < deadline) else {
                break;
            };
            let started_at = Instant::now();
            if is_down {
                processes.start(node).await?;
            }
            let recovered = async {
                if processes.ready(node).await.is_ok() {
                    sleep(limits.after_ready).await;
                }
            };
            let hit = tokio::select! {
                biased;
                hit = trap.wait_for_hit() => Some(hit),
                () = recovered => None,
                () = sleep(self.context.wait_limit() + limits.after_ready) => None,
            };
            is_down = hit.is_some();
            let Some(hit) = hit else {
                if is_replay {
                    // Later recorded points may still occur while the node serves.
                    continue;
                }
                let duration = started_at.elapsed().saturating_sub(limits.after_ready);
                table.note_restart(trap, first, duration);
                break;
            };
            let text = self.describe(&first_crash, &hit);
            self.injection
                .send_modify(|injection| injection.what = text);
            self.crash(std::slice::from_ref(node), hit, depth + 1)
                .await?;
        }
        Ok(())
    }

    /// Describes the sequence up to a further crash at `hit`.
    fn describe(&self, first_crash: &str, hit: &Hit<HeldCall>) -> String {
        let (node, text) = (&hit.occurrence.site.node, &hit.occurrence.text);
        if self.detail.is_deferred {
            return format!("power failure of {node} {text}, just after a {first_crash}");
        }
        let phase = match self.context.processes.state(node) {
            NodeState::Ready => "just after the restart",
            _ => "during recovery",
        };
        match self.crashes.len() {
            1 => format!("{first_crash}, and again {phase} {text}"),
            count => format!("{first_crash}, and {count} more times, last {phase} {text}"),
        }
    }
}

async fn kill_node(processes: Arc<dyn Processes>, node: NodeId) -> Result<(), String> {
    let disk = processes.disk(&node)?;
    processes.kill(&node).await?;
    if disk.is_shared() {
        return Ok(());
    }
    // Until the old mount is gone, it may still write back pages of memory-mapped files.
    disk.released().await
}
