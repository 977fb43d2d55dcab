//! `tribunal check --follow`: checks a history while it is written.

use std::path::Path;

use anyhow::Context as _;
use tokio::sync::watch;
use tribunal_results::run::RunDir;
use tribunal_results::{Assumptions, ResultClass, RunRecord, Verdict};

use super::{CheckArgs, CheckMethod, options};
use crate::cli::history_input::CheckProgress;
use crate::cli::{CliError, CliResult, exit, stop};
use crate::judge;
use crate::judge::streaming::{CheckerSelection, FileGrowthWatcher, HistoryFollower};

enum FollowOutcome {
    /// The run has ended.
    RunEnded,
    /// A violation was found, with `--fail-fast`.
    Violation,
    Stopped,
}

/// Follows a run until it has a verdict, or a history file until Ctrl-C. Prints each violation when
/// it is found, and checks the whole history at the end.
pub(super) fn check_while_following(args: &CheckArgs, record: &Path) -> CliResult {
    let dir = record.is_dir().then(|| RunDir::at(record));
    let path = dir
        .as_ref()
        .map_or_else(|| record.to_owned(), RunDir::history);
    // Report wrong arguments before anything is read.
    options::apply_assume_options(Assumptions::default(), &args.assume)?;
    let given = args.assume.clone();
    let mut follower = HistoryFollower::open(
        &path,
        select_checkers(args, dir.as_ref())?,
        args.limits.search_budget(),
    )
    .map_err(CliError::usage)?
    .assuming(move |recorded| {
        options::apply_assume_options(recorded.clone(), &given).unwrap_or(recorded)
    });
    let runtime = stop::new_runtime()?;
    let end = runtime.block_on(async {
        let mut stop = stop::watch_stop_signals(
            "checking the history so far (press Ctrl-C again to quit at once)",
        )
        .context("cannot listen for signals")?;
        let mut growth = FileGrowthWatcher::of(&path)
            .with_context(|| format!("cannot watch {}", path.display()))?;
        let has_ended = || dir.as_ref().is_some_and(|dir| dir.verdict().exists());
        if !args.json {
            note!("following {}; press Ctrl-C to stop", path.display());
        }
        follow_until_end(args, &mut follower, &mut growth, &mut stop, has_ended).await
    })?;
    let followed = follower.names();
    let (journal, last) = follower.finish().map_err(CliError::usage)?;
    last.iter()
        .for_each(|verdict| print_violation(args, verdict));
    if !args.json {
        let followed = if followed.is_empty() {
            "no checker supports streaming; the history was checked only at the end".to_owned()
        } else {
            format!(
                "checkers that followed the history: {}",
                followed.join(", ")
            )
        };
        note!("{followed}");
    }
    let method = CheckMethod::from_args(args, true)?;
    if let (FollowOutcome::RunEnded, Some(_), true) = (&end, &dir, method.is_default()) {
        return super::check_run(args, record);
    }
    let run_record = RunRecord {
        assume: method.merged_assumptions(journal.header.assume, args)?,
        history: journal.history,
        messages: super::read_messages(args, dir.as_ref())?,
        ..RunRecord::default()
    };
    let progress = CheckProgress::start("checking");
    let code = super::judge_history(args, record, &method, &run_record, false, &progress)?;
    Ok(match end {
        // If the user stopped following, only a violation is conclusive: a valid prefix says
        // nothing about the rest of the history.
        FollowOutcome::Stopped if code != ResultClass::Violation.exit_code() => exit::INTERRUPTED,
        _ => code,
    })
}

/// Selects the checkers given by --model, or else those of the run's plan, or else all that apply.
fn select_checkers(args: &CheckArgs, dir: Option<&RunDir>) -> Result<CheckerSelection, CliError> {
    if !args.models.is_empty() {
        let named = args.models.iter().map(|name| super::find_checker(name));
        return Ok(CheckerSelection::Named(named.collect::<Result<_, _>>()?));
    }
    let Some(dir) = dir else {
        return Ok(CheckerSelection::Applicable);
    };
    let plan = super::read_recorded_plan(dir)?;
    let named = judge::checkers_of(&plan);
    let found = named
        .iter()
        .filter_map(|name| tribunal_checkers::find(name));
    Ok(CheckerSelection::Named(found.collect()))
}

async fn follow_until_end(
    args: &CheckArgs,
    follower: &mut HistoryFollower,
    growth: &mut FileGrowthWatcher,
    stop: &mut watch::Receiver<bool>,
    has_ended: impl Fn() -> bool,
) -> Result<FollowOutcome, CliError> {
    loop {
        // Check whether the run has ended before reading, so that no bytes written just before its
        // end are missed.
        let ended = has_ended();
        let violations = follower.advance().map_err(CliError::usage)?;
        violations
            .iter()
            .for_each(|verdict| print_violation(args, verdict));
        if args.fail_fast && !violations.is_empty() {
            return Ok(FollowOutcome::Violation);
        }
        if ended {
            return Ok(FollowOutcome::RunEnded);
        }
        tokio::select! {
            biased;
            Ok(_) = stop.wait_for(|stopped| *stopped) => return Ok(FollowOutcome::Stopped),
            grown = growth.next() => grown.context("cannot watch the history file for changes")?,
        }
    }
}

fn print_violation(args: &CheckArgs, verdict: &Verdict) {
    if args.json {
        return;
    }
    super::print_verdict(verdict, "", None);
}
