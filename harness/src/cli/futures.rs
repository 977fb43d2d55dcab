//! `tribunal replay --when`: finds when a failure became inevitable.

use anyhow::Context as _;
use tribunal_results::report::futures::{FutureShare, NOWHERE, decisive};
use tribunal_results::report::text::{counted, instant, percent};
use tribunal_results::{Anomaly, FaultPhase, History, Nanos};

use super::trials::EngineSettings;
use super::{CliError, CliResult, exit, output};
use crate::campaign::engine::TrialEngine;
use crate::campaign::futures::FutureSearch;
use crate::campaign::replay::ReplayCase;
use crate::record::{self, FUTURES_FILE};

/// Maximum number of events that are listed for the interval in which the failure became inevitable.
const EVENTS_MAX: usize = 20;

/// Forks the run at several instants, and prints the instant from which most forks fail.
pub(super) fn find_decisive_instant(case: &ReplayCase, settings: EngineSettings<'_>) -> CliResult {
    if case.plan.deterministic.is_none() {
        return Err(usage!(
            "only deterministic runs can be forked; repeat this run with `tribunal run {} --deterministic`",
            case.dir.path().join("plan.yaml").display()
        ));
    }
    let anomaly = case
        .first_anomaly()
        .context("this run did not fail")
        .map_err(CliError::usage)?;
    let history = record::history(&case.dir.history())?.history;
    let load_start = history.calls().first().map_or(0, |call| call.invoked.time);
    let search = FutureSearch {
        case,
        failed_at: anomaly.span.1,
    };
    say!(
        "forks of this run that fail with {}, by fork time:",
        case.sought
    );
    let narrow = async |engine: TrialEngine<'_>| {
        search
            .narrow(load_start, engine, print_fork_failure_rate)
            .await
    };
    let (shares, interrupted) = settings.run(narrow)?;
    let shares = shares?;
    // `shares` always has an entry for the original failure, so a single entry means that no fork
    // completed.
    if shares.len() < 2 {
        say!("stopped before any forked run completed");
        return Ok(exit::INTERRUPTED);
    }
    let file = case.dir.path().join(FUTURES_FILE);
    let written = serde_json::to_string(&shares).map_err(anyhow::Error::from);
    written
        .and_then(|text| Ok(std::fs::write(&file, text)?))
        .with_context(|| format!("cannot write {}", file.display()))?;
    let (info, verdict) = record::read(&case.dir)?;
    record::write_all(&case.dir, &info, &verdict, &case.plan)?;
    print_decisive_interval(&shares, &history, anomaly);
    say!(
        "{}the report plots the failure rate by fork time: {}{:#}",
        output::FAINT,
        case.dir.report().display(),
        output::FAINT
    );
    Ok(if interrupted {
        exit::INTERRUPTED
    } else {
        exit::VIOLATION
    })
}

fn print_fork_failure_rate(probe: &FutureShare) {
    let rate = probe.rate();
    let (low, high) = (percent(rate.low), percent(rate.high));
    say!(
        "  {:>9}  {:>2} of {}  (95 % interval {low} to {high})",
        instant(probe.at),
        probe.failed,
        probe.futures
    );
}

fn print_decisive_interval(probes: &[FutureShare], history: &History, anomaly: &Anomaly) {
    let Some((before, after)) = decisive(probes) else {
        return say!("{NOWHERE}");
    };
    say!(
        "between {} and {} the failure rate rose from {} to {}:",
        instant(before.at),
        instant(after.at),
        percent(before.share()),
        percent(after.share())
    );
    let (events, operations) = events_in_interval(history, anomaly, before.at..=after.at);
    for (time, text) in events.iter().take(EVENTS_MAX) {
        say!("  {:>9}  {text}", instant(*time));
    }
    let more = events.len().saturating_sub(EVENTS_MAX);
    let more = if more > 0 {
        format!("{more} more events, and ")
    } else {
        String::new()
    };
    say!("  {more}{} of clients", counted(operations, "operation"));
}

/// Returns the cluster events and the anomaly's operations within `interval`, and the number of all
/// operations invoked in it.
fn events_in_interval(
    history: &History,
    anomaly: &Anomaly,
    interval: std::ops::RangeInclusive<Nanos>,
) -> (Vec<(Nanos, String)>, u64) {
    let mut events: Vec<(Nanos, String)> = Vec::new();
    let faults = || history.fault_events();
    let skipped = faults().filter(|(_, event)| event.skipped.is_some());
    let skipped: Vec<u64> = skipped.map(|(_, event)| event.id).collect();
    for (time, event) in faults().filter(|(_, event)| !skipped.contains(&event.id)) {
        match event.phase {
            FaultPhase::Inject => events.push((time, event.what.clone())),
            FaultPhase::Healed => events.push((time, format!("healed: {}", event.what))),
            _ => {}
        }
    }
    let nodes = history.node_events().iter();
    events.extend(nodes.map(|(time, event)| {
        (
            *time,
            format!("{} is {:?}", event.node, event.state).to_lowercase(),
        )
    }));
    let leaders = history.leader_events().iter();
    events.extend(
        leaders.map(|(time, event)| (*time, format!("{} {}", event.node, event.describe()))),
    );
    for call in anomaly
        .calls
        .iter()
        .filter_map(|event| history.call_at(*event))
    {
        let text = format!("p{}: {}", call.process, call.operation);
        events.push((call.invoked.time, format!("{text} is invoked")));
        events.extend(
            call.completed
                .map(|end| (end.time, format!("p{}: {call}", call.process))),
        );
    }
    events.retain(|(time, text)| interval.contains(time) && !text.is_empty());
    events.sort();
    let calls = history.calls().iter();
    let operations = calls.filter(|call| interval.contains(&call.invoked.time));
    (events, operations.count() as u64)
}
