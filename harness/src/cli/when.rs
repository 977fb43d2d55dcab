//! `tribunal replay --when`: finds when a failure became inevitable.

use std::path::Path;

use anyhow::Context as _;
use tribunal_results::report::futures::{FutureShare, NOWHERE, decisive};
use tribunal_results::report::text::{counted, instant, percent};
use tribunal_results::{Anomaly, FaultPhase, History, Nanos};

use super::{CliError, CliResult, exit, output, stop};
use crate::campaign::futures::FutureSearch;
use crate::campaign::replay::ReplayCase;
use crate::judge::{child, show};
use crate::program::clock::RunClock;
use crate::record::FUTURES;

/// The most events of the decisive stretch that are listed.
const EVENTS_MAX: usize = 20;

/// Starts futures of the run, and tells at which instant most of them begin to fail.
pub(super) fn when(case: &ReplayCase, jobs: usize, out: &Path) -> CliResult {
    if case.plan.deterministic.is_none() {
        return Err(usage!(
            "only deterministic runs have other futures: repeat this one by `tribunal run {} --deterministic`",
            case.dir.path().join("plan.yaml").display()
        ));
    }
    let found = case.first_anomaly()?;
    let found = found
        .context("this run did not fail")
        .map_err(CliError::usage)?;
    let history = child::history(&case.dir.history())?.history;
    let begun = history.calls().first().map_or(0, |call| call.invoked.time);
    let folder = tempfile::Builder::new().prefix("futures-").tempdir_in(out);
    let folder = folder.context("cannot make a directory")?;
    let search = FutureSearch {
        case,
        failed_at: found.span.1,
        folder: folder.path().to_owned(),
        jobs,
        clock: RunClock::start(),
    };
    say!(
        "futures of this run that fail with {}, by when they begin:",
        case.sought
    );
    let mut shares = None;
    let interrupted = stop::block_on("ending the futures", async |stop| {
        shares = Some(search.narrow(begun, stop, print).await);
    })?;
    let shares = shares.context("nothing was tried")??;
    if shares.len() < 2 {
        say!("no future had ended yet");
        return Ok(exit::INTERRUPTED);
    }
    let file = case.dir.path().join(FUTURES);
    let written = serde_json::to_string(&shares).map_err(anyhow::Error::from);
    written
        .and_then(|text| Ok(std::fs::write(&file, text)?))
        .with_context(|| format!("cannot write {}", file.display()))?;
    let (info, verdict) = show::read(&case.dir)?;
    show::write_all(&case.dir, &info, &verdict, &case.plan)?;
    conclude(&shares, &history, &found);
    say!(
        "{}the report draws the curve: {}{:#}",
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

fn print(share: &FutureShare) {
    let rate = share.rate();
    let (low, high) = (percent(rate.low), percent(rate.high));
    say!(
        "  {:>9}  {:>2} of {}  (95 % interval {low} to {high})",
        instant(share.at),
        share.failed,
        share.futures
    );
}

fn conclude(shares: &[FutureShare], history: &History, found: &Anomaly) {
    let Some((before, after)) = decisive(shares) else {
        return say!("{NOWHERE}");
    };
    say!(
        "between {} and {} the share rose from {} to {}:",
        instant(before.at),
        instant(after.at),
        percent(before.share()),
        percent(after.share())
    );
    let (events, operations) = events(history, found, before.at..=after.at);
    for (time, what) in events.iter().take(EVENTS_MAX) {
        say!("  {:>9}  {what}", instant(*time));
    }
    let more = events.len().saturating_sub(EVENTS_MAX);
    let more = if more > 0 {
        format!("{more} more events, and ")
    } else {
        String::new()
    };
    say!("  {more}{} of clients", counted(operations, "operation"));
}

/// What happened in a stretch of time, besides the operations that the anomaly does not name.
fn events(
    history: &History,
    found: &Anomaly,
    stretch: std::ops::RangeInclusive<Nanos>,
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
    events.extend(leaders.map(|(time, event)| (*time, format!("{} leads", event.node))));
    for call in found
        .calls
        .iter()
        .filter_map(|event| history.call_at(*event))
    {
        let what = format!("p{}: {}", call.process, call.operation);
        events.push((call.invoked.time, format!("{what} is invoked")));
        events.extend(
            call.completed
                .map(|end| (end.time, format!("p{}: {call}", call.process))),
        );
    }
    events.retain(|(time, what)| stretch.contains(time) && !what.is_empty());
    events.sort();
    let calls = history.calls().iter();
    let operations = calls.filter(|call| stretch.contains(&call.invoked.time));
    (events, operations.count() as u64)
}
