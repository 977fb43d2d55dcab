//! Faults that wait for a [point](crate::points), and try each point in turn.
//!
//! | module | faults |
//! |---|---|
//! | `crash` | `crash-point` and `power-failure`, at file calls |
//! | `lose_reply` | `lose-reply`, at requests |
//!
//! The evidence of an injection names its `point`, and that of the heal has the `coverage` so far.

pub(super) mod crash;
mod first_start;
pub(super) mod lose_reply;

use tribunal_targets::Pending;

use crate::context::FaultContext;
use crate::fault::{AimedFault, Injection, InjectionOutcome};
use crate::points::AimSettings;

/// Implements [`Fault::inject`](crate::Fault::inject): waits for a point, and strikes there.
fn aim_and_strike<'a>(
    fault: &'a dyn AimedFault,
    injection: &'a Injection,
    context: &'a FaultContext,
) -> Pending<'a, InjectionOutcome> {
    Box::pin(async move {
        match fault.aim(injection, context, AimSettings::default()).await {
            Ok(strike) => strike.action.await.1,
            Err(reason) => InjectionOutcome::Skipped(reason),
        }
    })
}
