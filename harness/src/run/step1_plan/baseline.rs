//! Drives a short load, judges its record, and replaces that record by the profile of the system.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tribunal_nemesis::fabric::UsedLink;
use tribunal_nemesis::schedule::NemesisPlan;
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::request::ObservedRequest;
use tribunal_results::options::HumanDuration;
use tribunal_results::run::RunDir;
use tribunal_results::verdict::gap::{BROKEN_MIRRORS, DISTORTING_VIEW};
use tribunal_results::{Answer, Call, History, LockGrant, Nanos, NodeId, NodeState, Outcome};
use walkdir::WalkDir;

use crate::judge::ExecutionOutcome;
use crate::program::clock::nanos;
use crate::program::paths::write_atomically;
use crate::record;
use crate::record::logs::UsualPatterns;
use crate::run::context::PhaseTimer;
use crate::run::context::environment::ActiveRun;
use crate::run::context::recorded::{RecordedRun, SetupStage, ShelvedRecord};
use crate::run::step2_start::resources::{RunResources, RunningSystem};
use crate::run::step3_drive::{PreparedLoad, prepare_load};
use crate::run::step5_settle::finale::measure_agreement;
use crate::run::step5_settle::finish_recording;
use crate::suite::plan::{Plan, client_nodes, node_names};
use crate::suite::system_profile::{OperationProfile, SystemProfile};

const LOAD_TIME_MIN: Duration = Duration::from_millis(700);
const LOAD_TIME_MAX: Duration = Duration::from_secs(3);
/// The load exceeds `LOAD_TIME_MIN` only while it has fewer answers than this.
const CALLS_MIN: u64 = 50;
/// These may wait for another client, so only their fastest call shows the speed of the system.
const WAITING_OPERATIONS: [&str; 6] = [
    "acquire",
    "try-acquire",
    "acquire-permits",
    "dequeue",
    "receive",
    "poll",
];

pub(crate) fn profile_file(dir: &RunDir) -> PathBuf {
    dir.path().join("measured.json")
}

/// The run itself then starts with empty nodes.
pub(super) fn replace_record(dir: &RunDir, profile: &SystemProfile) -> anyhow::Result<()> {
    drop(ShelvedRecord::take(dir)?);
    Ok(write_atomically(
        &profile_file(dir),
        serde_json::to_vec_pretty(profile)?,
    )?)
}

/// What a baseline shows besides its record.
#[derive(Default)]
struct BaselineObservations {
    links: Vec<UsedLink>,
    /// From when the system began to work until the end of the load.
    load: Range<Nanos>,
    agreement: Option<Duration>,
}

/// Runs the workload briefly, on nodes of its own and without faults.
pub(in crate::run) async fn record(mut resources: RunResources, run: ActiveRun<'_>) -> RecordedRun {
    // The phases of a baseline do not count as those of the run.
    let phases = &PhaseTimer::start();
    let run = ActiveRun { phases, ..run };
    // The nodes start with the full plan, so that the overhead of their fault hooks is measured, too.
    // The load is prepared without faults, since `prepare_load` would otherwise inject some.
    let mut plan_without_faults = run.plan.clone();
    plan_without_faults.nemesis = NemesisPlan::default();
    plan_without_faults.use_clients_plainly();
    let run_without_faults = ActiveRun {
        plan: &plan_without_faults,
        ..run
    };
    let mut observed = BaselineObservations::default();
    let steps = async {
        if let Some(system) = resources.start(run).await?
            && let Some(mut load) = prepare_load(run_without_faults, &system).await?
        {
            run.status.phase("measuring the baseline");
            observed = drive(run, &system, &mut load).await;
        }
        Ok(())
    };
    let result = steps.await;
    let recorded = finish_recording(resources, run, result, ExecutionOutcome::default()).await;
    conclude(run, recorded, observed).await
}

/// Runs the short load, and then measures how long the replicas take to agree.
async fn drive(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    load: &mut PreparedLoad,
) -> BaselineObservations {
    let (clients, generator) = (&mut load.clients, &mut *load.generators.main);
    let mut stop = run.context.stop.clone();
    if let Some(bypass) = system.bypass {
        bypass.begin_baseline().await;
    }
    let start = system.recorder.clock().now();
    let setup_check = system.setup_check.as_ref();
    // A system that is still forming fails its first calls, and works from the last such failure on.
    let works_since = || setup_check.map_or(0, |check| check.last_failure());
    // The load is extended by the time that the system took to begin working.
    let load_time = || {
        let has_enough_calls = system.recorder.totals().completed() >= CALLS_MIN;
        let time = if has_enough_calls {
            LOAD_TIME_MIN
        } else {
            LOAD_TIME_MAX
        };
        let first_timeout = start.saturating_add(nanos(run.plan.timeout.0));
        let now = || system.recorder.clock().now().min(first_timeout);
        let answers_since =
            setup_check.map_or(0, |check| check.first_write_end().unwrap_or_else(now));
        time + Duration::from_nanos(works_since().max(answers_since).saturating_sub(start))
    };
    // The search for connections that bypass the proxies never ends, so the load decides the time.
    let bypass_search = async {
        match system.bypass {
            Some(bypass) => bypass.search_closely().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = clients.run_for_at_least(Duration::ZERO, load_time, generator, &mut stop) => {}
        () = bypass_search => {}
    }
    let load_end = system.recorder.clock().now();
    let may_lag =
        run.plan.recovery_policy().agreement.is_some() && client_nodes(run.plan).len() > 1;
    let agreement = if may_lag && !system.is_failing() {
        measure_agreement(&load.progress, clients, &mut stop).await
    } else {
        None
    };
    BaselineObservations {
        links: system.fabric.used_links(),
        load: works_since()..load_end,
        agreement,
    }
}

async fn has_violation(run: ActiveRun<'_>) -> bool {
    // Another anomaly must not keep a run from finding the expected one, and stopped nodes cannot be frozen.
    if !run.plan.expect.is_empty() || run.context.fail_fast {
        return false;
    }
    let verdicts = run.judge().await.verdicts;
    verdicts.iter().any(|verdict| !verdict.anomalies.is_empty())
}

/// If the baseline ended normally and shows no violation, measures the system's profile, and stores the
/// usual patterns of the nodes' logs.
async fn conclude(
    run: ActiveRun<'_>,
    mut recorded: RecordedRun,
    observed: BaselineObservations,
) -> RecordedRun {
    // A short baseline may end before the nodes first talk to each other, so what it shows about
    // their links must not make it fail.
    recorded.ending.are_links_idle = false;
    let mut gaps = std::mem::take(&mut recorded.ending.link_gaps);
    let local_endpoint = recorded.ending.local_endpoint.take();
    let has_ended_normally =
        recorded.stage != SetupStage::Abandoned && recorded.ending == ExecutionOutcome::default();
    if has_ended_normally && !has_violation(run).await {
        let (requests, _dropped) = &recorded.requests;
        match measure(run.plan, run.dir, requests, observed) {
            Ok(profile) => recorded.profile = profile,
            Err(error) => {
                recorded.ending.error = Some(format!("cannot measure the baseline: {error:#}"));
            }
        }
    } else {
        // These may explain the failure.
        gaps.retain(|gap| {
            matches!(
                gap.subject.as_deref(),
                Some(BROKEN_MIRRORS | DISTORTING_VIEW)
            )
        });
        recorded.ending.link_gaps = gaps;
    }
    if let Some(profile) = &mut recorded.profile {
        let mut usual = UsualPatterns::default();
        usual.add_run(run.dir, &node_names(run.plan));
        if let Err(error) = usual.store(run.dir) {
            tracing::warn!("cannot keep the patterns of the baseline's logs: {error}");
        }
        profile.local_endpoint = local_endpoint;
        profile.reaches_host = recorded.channels.reaches_host;
    }
    recorded
}

fn latency(call: &Call) -> Nanos {
    call.completed.map_or(0, |end| end.time - call.invoked.time)
}

const fn in_micros(nanos: Nanos) -> HumanDuration {
    HumanDuration(Duration::from_micros(nanos / 1_000))
}

fn in_seconds(nanos: Nanos) -> f64 {
    nanos as f64 / 1e9
}

fn measure_startup(history: &History) -> BTreeMap<String, HumanDuration> {
    let (mut starting, mut longest) = (BTreeMap::new(), BTreeMap::new());
    for (time, event) in history.node_events() {
        if event.state == NodeState::Starting {
            starting.insert(&event.node, *time);
        } else if let Some(start) = starting.remove(&event.node) {
            let longest: &mut Nanos = longest
                .entry(group_name(&event.node).to_owned())
                .or_default();
            *longest = (time - start).max(*longest);
        }
    }
    longest
        .into_iter()
        .map(|(group, time)| (group, in_micros(time)))
        .collect()
}

/// Fewer successes, as of a rare `cas`, may all be at one follower that forwards them.
const PRIMARY_SUCCESSES_MIN: usize = 8;

fn measure_operations(calls: &[Call], seconds: f64) -> BTreeMap<String, OperationProfile> {
    let mut kinds: BTreeMap<&str, (Vec<Nanos>, BTreeSet<NodeId>)> = BTreeMap::new();
    for call in calls.iter().filter(|call| !call.is_info()) {
        let (latencies, servers) = kinds.entry(call.operation.name()).or_default();
        latencies.push(latency(call));
        servers.extend(call.node.clone().filter(|_| call.is_ok()));
    }
    let measure = |(name, (mut latencies, servers)): (&str, (Vec<Nanos>, BTreeSet<_>))| {
        let own = || calls.iter().filter(|it| it.operation.name() == name);
        latencies.sort_unstable();
        let rank = if WAITING_OPERATIONS.contains(&name) {
            0
        } else {
            latencies.len() * 9 / 10
        };
        let profile = OperationProfile {
            latency: in_micros(latencies[rank]),
            rate: latencies.len() as f64 / seconds,
            has_primary: servers.len() == 1
                && own().filter(|it| it.is_ok()).count() >= PRIMARY_SUCCESSES_MIN
                && own()
                    .flat_map(|it| &it.node)
                    .any(|it| !servers.contains(it)),
            servers,
        };
        (name.to_owned(), profile)
    };
    kinds.into_iter().map(measure).collect()
}

fn find_slowest_call(calls: &[Call]) -> Nanos {
    let mut seen = BTreeSet::new();
    let later = calls
        .iter()
        .filter(|call| !seen.insert(call.process) && call.is_ok());
    let prompt = later.filter(|call| !WAITING_OPERATIONS.contains(&call.operation.name()));
    prompt.map(latency).max().unwrap_or_default()
}

/// The time of the first answer, if the first calls had to wait for the system to form. That is assumed
/// if the wait was long, outlasted the rest of the load, and preceded most calls.
fn find_late_start(calls: &[Call]) -> Option<Nanos> {
    let answer_times = || calls.iter().filter_map(|call| Some(call.completed?.time));
    let first_answer = answer_times().min()?;
    let last_answer = answer_times().max()?;
    let initial_wait = first_answer - calls.first()?.invoked.time;
    let is_late = initial_wait > nanos(LOAD_TIME_MIN) && initial_wait > last_answer - first_answer;
    let later_calls = calls
        .iter()
        .filter(|call| call.invoked.time > first_answer)
        .count();
    let most_calls_are_later = later_calls > calls.len() / 2;
    (is_late && most_calls_are_later).then_some(first_answer)
}

fn has_files(folder: &Path) -> bool {
    WalkDir::new(folder)
        .into_iter()
        .flatten()
        .any(|entry| entry.file_type().is_file())
}

/// The longest lease of any grant; `None` if there is none, or one is unlimited.
pub(crate) fn find_lease(history: &History) -> Option<Duration> {
    let leases = history
        .calls()
        .iter()
        .filter_map(|call| match &call.outcome {
            Outcome::Ok(Answer::Grant(grant)) => Some(grant.lease_ms),
            _ => None,
        });
    let lease = leases.max().filter(|it| *it != LockGrant::UNLIMITED);
    lease.map(Duration::from_millis)
}

/// The groups whose nodes have left files in this run.
pub(crate) fn find_writing_groups(plan: &Plan, dir: &RunDir) -> BTreeSet<String> {
    // The files of containers are in layers and volumes.
    let is_writing = |node: &String| {
        !plan.container_images().is_empty() || has_files(&dir.node(node).join("data"))
    };
    let writers = node_names(plan).into_iter().filter(is_writing);
    writers.map(|node| group_name(&node).to_owned()).collect()
}

/// The part of a baseline in which the system worked under the full load.
struct SteadyLoad<'a> {
    calls: &'a [Call],
    start: Nanos,
    end: Nanos,
}

impl<'a> SteadyLoad<'a> {
    /// Selects the calls invoked within `working_time`, after any wait for the system to form.
    fn find(all_calls: &'a [Call], first_call_at: Nanos, working_time: &Range<Nanos>) -> Self {
        let start = find_late_start(all_calls)
            .unwrap_or(first_call_at)
            .max(working_time.start);
        let count_before = |time| all_calls.partition_point(|call| call.invoked.time < time);
        let calls = &all_calls[count_before(start)..count_before(working_time.end.max(start))];
        // The last calls end one by one, so only the time until the last invocation has the full load.
        let last_call_at = calls.last().map_or(start, |call| call.invoked.time);
        let end = last_call_at.max(start + nanos(LOAD_TIME_MIN));
        Self { calls, start, end }
    }

    fn seconds(&self) -> f64 {
        in_seconds(self.end - self.start)
    }

    /// The average number of calls in progress.
    fn mean_concurrency(&self) -> f64 {
        let time_in_calls: Nanos = self
            .calls
            .iter()
            .map(|call| latency(call).min(self.end - call.invoked.time))
            .sum();
        time_in_calls as f64 / (self.end - self.start) as f64
    }
}

/// Computes the system's profile from the baseline's history. Returns `None` if a node exited: the
/// record then shows a violation, and must be kept.
fn measure(
    plan: &Plan,
    dir: &RunDir,
    requests: &[ObservedRequest],
    observed: BaselineObservations,
) -> anyhow::Result<Option<SystemProfile>> {
    let history = record::history(&dir.history())?.history;
    let node_events = history.node_events();
    if node_events
        .iter()
        .any(|(_, event)| event.state == NodeState::Died)
    {
        return Ok(None);
    }
    let first_call_at = history.calls().first().map_or(0, |call| call.invoked.time);
    // The last event of a node before the first call is when all nodes were ready.
    let ready_at = node_events
        .iter()
        .rfind(|(time, _)| *time <= first_call_at)
        .map_or(first_call_at, |(time, _)| *time);
    let load = SteadyLoad::find(history.calls(), first_call_at, &observed.load);
    Ok(Some(SystemProfile {
        startup: measure_startup(&history),
        warm_up: in_micros(load.start - first_call_at),
        clients: plan.clients,
        connect_seconds: in_seconds(first_call_at - ready_at),
        concurrency: load.mean_concurrency(),
        operations: measure_operations(load.calls, load.seconds()),
        slowest_call: in_micros(find_slowest_call(load.calls)),
        lease: find_lease(&history).map(HumanDuration),
        load_seconds: load.seconds(),
        agreement: observed.agreement.map(|time| in_micros(nanos(time))),
        links: observed.links,
        writing_groups: find_writing_groups(plan, dir),
        parsed_groups: requests
            .iter()
            .map(|request| group_name(&request.to).to_owned())
            .collect(),
        ..SystemProfile::default()
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tribunal_results::history::journal;

    use super::*;

    #[test]
    fn a_primary_must_have_served_often_what_others_have_not() {
        for (successes, last, expected) in [
            (20, ("n2", "fail"), true),
            (2, ("n2", "fail"), false),
            (20, ("n2", "ok"), false),
            (20, ("n1", "fail"), false),
        ] {
            let mut text = format!(
                "{}\n",
                json!({ "format": "tribunal-history", "version": 1, "nodes": ["n1", "n2"] })
            );
            let calls = std::iter::repeat_n(("n1", "ok"), successes).chain([last]);
            for (index, (node, kind)) in calls.flat_map(|it| [(it.0, "invoke"), it]).enumerate() {
                let mut event = json!({ "index": index, "time": index, "process": 0, "node": node,
                    "type": kind, "f": "write", "key": "k", "value": 1 });
                if kind == "fail" {
                    event["error"] = json!({ "code": "status-409" });
                }
                text += &format!("{event}\n");
            }
            let history = journal::read(text.as_bytes()).unwrap().history;
            assert_eq!(
                measure_operations(history.calls(), 1.0)["write"].has_primary,
                expected,
                "{successes} {last:?}"
            );
        }
    }
}
