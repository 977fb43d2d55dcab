//! Faults that wait for a [point](crate::points), and try each point in turn.
//!
//! Such a fault begins in the history only when it strikes. `results/src/history/points.rs` derives
//! the coverage, and `nemesis/src/context/disk/directory_log.rs` has the rules of a power failure.
//!
//! | module | faults |
//! |---|---|
//! | `crash`, `crash_options`, `crash_sequence` | `crash-point` and `power-failure`, at file calls |
//! | `crash_at_requests` | `crash-point`, at requests |
//! | `lose_reply`, `hold_request` | `lose-reply` and `hold-request` |
//! | `login` | the part of `lose-reply` that strikes the next connection |
//! | `hold_file_call` | `hold-file-call` |
//! | `tearing` | waits for an append that a power failure can tear |
//! | `requests` | what the faults at requests share |
//!
//! The evidence of an injection names its `point`, and that of the heal has the `coverage` so far.

pub(super) mod crash;
mod crash_at_requests;
mod crash_options;
mod crash_sequence;
mod first_start;
pub(super) mod hold_file_call;
pub(super) mod hold_request;
mod login;
pub(super) mod lose_reply;
mod requests;
mod tearing;

pub(crate) use self::requests::DELAY_MAX;

use tribunal_results::options::OptionError;
use tribunal_targets::Pending;

use crate::context::FaultContext;
use crate::fault::{AimedFault, Injection, InjectionOutcome};
use crate::points::AimSettings;

/// Implements [`RegisteredFault::inject`](crate::RegisteredFault::inject): waits for a point, and strikes there.
fn aim_and_strike<'a>(
    fault: &'a dyn AimedFault,
    injection: &'a Injection,
    context: &'a FaultContext,
) -> Pending<'a, InjectionOutcome> {
    Box::pin(async move {
        match fault.aim(injection, context, AimSettings::default()).await {
            Ok(strike) => strike.action.await,
            Err(reason) => InjectionOutcome::Skipped(reason),
        }
    })
}

/// Checks the option `paths`.
fn check_paths(paths: &[String]) -> Result<(), OptionError> {
    match paths
        .iter()
        .position(|path| path.starts_with('/') || path.starts_with("./"))
    {
        Some(i) => Err(OptionError::new(
            format!("paths[{i}]"),
            "must be relative to the data directory, such as `wal/*`",
        )),
        None => Ok(()),
    }
}
