//! Repeats the final operations of the workload `custom` until the user's rules hold, so that a suite
//! need not guess how long background work takes.
//!
//! This only decides when the run ends. The judging process asks the rules again for the verdict.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_results::History;
use tribunal_results::history::journal;
use tribunal_workloads::custom::CustomOptions;
use tribunal_workloads::generator::Generator;

use crate::judge::programs::needs_catch_up;
use crate::run::context::environment::ActiveRun;
use crate::run::context::unless_stopped;
use crate::run::recorder::Recorder;
use crate::run::step2_start::resources::RunningSystem;
use crate::run::step3_drive::driver::ClientDriver;

/// The pause between two rounds doubles, since each round makes the history longer.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(250);
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(4);

/// Returns when the rules hold, or after a round that began when the time to catch up had passed.
pub(super) async fn repeat_finals_until_rules_hold(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    clients: &mut ClientDriver,
    stop: &mut watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let Some(options) = run.plan.custom_options() else {
        return Ok(());
    };
    let (Some(rules), Some(limit)) = (options.rules(), options.catch_up_time()) else {
        return Ok(());
    };
    let (since, mut pause) = (system.stalls.now(), FIRST_PAUSE);
    while !*stop.borrow() {
        let check = tokio::task::spawn_blocking({
            let (recorder, path) = (Arc::clone(system.recorder), run.dir.history());
            let (options, rules) = (options.clone(), rules.to_vec());
            move || plan_round(&recorder, &path, &options, &rules)
        });
        let Some(checked) = unless_stopped(stop, check).await else {
            break;
        };
        let Some(mut finals) = checked?.context("cannot read the history for the rules")? else {
            break;
        };
        run.status.phase("catching up");
        let remaining = system.stalls.left(since, limit);
        unless_stopped(stop, tokio::time::sleep(pause.min(remaining))).await;
        let is_last = system.stalls.left(since, limit).is_zero();
        // The generator gives up by itself if the system stops answering.
        clients.run_for(Duration::MAX, &mut *finals, stop).await;
        if is_last {
            break;
        }
        pause = PAUSE_MAX.min(2 * pause);
    }
    Ok(())
}

/// The history so far; `None` if it could not be written.
pub(super) fn read_history(recorder: &Recorder, path: &Path) -> anyhow::Result<Option<History>> {
    recorder.flush();
    if recorder.is_lost() {
        return Ok(None);
    }
    Ok(Some(
        journal::read(BufReader::new(File::open(path)?))?.history,
    ))
}

/// The operations of the next round; `None` if none is needed.
fn plan_round(
    recorder: &Recorder,
    path: &Path,
    options: &CustomOptions,
    rules: &[String],
) -> anyhow::Result<Option<Box<dyn Generator>>> {
    let Some(history) = read_history(recorder, path)? else {
        return Ok(None);
    };
    let is_behind =
        needs_catch_up(rules, &history, &options.spec(&history)).unwrap_or_else(|error| {
            // A rule may fail on a result that is not there yet. If the error remains, the judging
            // process reports it.
            tracing::warn!("{error:#}");
            true
        });
    Ok(is_behind.then(|| options.repeat_finals(&history)).flatten())
}
