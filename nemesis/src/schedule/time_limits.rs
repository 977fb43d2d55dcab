//! Runs the parts of a fault within time limits, so that one that hangs or panics cannot end the run.
//!
//! A fault that fails after it may have acted is *abandoned*, not skipped.

use std::sync::Arc;
use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;
use tribunal_results::NodeState;
use tribunal_results::history::fault::INCOMPLETE;
use tribunal_targets::custom::http::InjectedClose;

use crate::context::{FaultContext, WaitLimits};
use crate::fault::{
    FAULT_TIMEOUT, HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault,
    Requirement, Strike,
};
use crate::faults::heal_all;
use crate::profile::FaultScope;

/// Runs `work` until it completes (returns `true`) or the run is stopped (returns `false`).
pub(super) async fn run_unless_stopped(
    stop: &mut watch::Receiver<bool>,
    work: impl Future<Output = ()>,
) -> bool {
    tokio::select! {
        biased;
        // An error means that the sender is gone.
        _ = stop.wait_for(|stopped| *stopped) => false,
        () = work => true,
    }
}

/// Queries the nodes' current roles and chooses an injection, with a timeout and protection against
/// panics. The error explains why no injection was chosen.
pub(super) async fn choose_with_timeout(
    choose: &InjectionChooser,
    context: &FaultContext,
    mut rng: Pcg64Mcg,
) -> Result<Injection, String> {
    let choose = Arc::clone(choose);
    let context_with_roles = context.with_current_roles().await;
    let choosing = async move { choose(&context_with_roles, &mut rng) };
    let limits = WaitLimits::with_timeout(FAULT_TIMEOUT);
    run_with_fault_timeout("choosing the fault's targets", context, limits, choosing).await?
}

/// Runs a strike within the fault's time limit, and returns the injection as it was carried out. A
/// fault that hangs, panics, or fails after it has stopped a node is recorded as abandoned rather
/// than skipped, because checkers ignore skipped faults.
pub(super) async fn inject_with_timeout(
    fault: &dyn RegisteredFault,
    strike: Strike,
    context: &FaultContext,
) -> (Injection, InjectionOutcome) {
    let injection = strike.injection.borrow().clone();
    let processes = &context.processes;
    let victims = fault.disables(&injection, context).into_iter();
    let pids_before: Vec<_> = victims.map(|node| (processes.pid(&node), node)).collect();
    // A node that has died by itself or was shut down has not lost its process to this fault.
    let has_struck_a_process = || {
        pids_before.iter().any(|(pid_before, node)| {
            processes.pid(node) != *pid_before
                && !matches!(processes.state(node), NodeState::Died | NodeState::Stopped)
        })
    };
    let limits = WaitLimits::with_timeout(fault.time_limit(&injection, context));
    // An external fault runs the user's code, which may end any process, so clients must expect
    // closed connections meanwhile. Faults that need locks are external too, but strike only
    // clients.
    let may_close_connections = fault.profile().scope == FaultScope::External
        && fault.requires() != Some(Requirement::Locks);
    let _expected_closes = may_close_connections.then(InjectedClose::begin);
    let action = run_with_fault_timeout("injecting the fault", context, limits, strike.action);
    let outcome = match action.await {
        Ok(InjectionOutcome::Skipped(reason)) if has_struck_a_process() => {
            InjectionOutcome::abandoned(&reason)
        }
        Ok(outcome) => outcome,
        Err(reason) => InjectionOutcome::abandoned(&reason),
    };
    // An aimed fault makes further choices during its strike, so the injection is read again.
    (strike.injection.borrow().clone(), outcome)
}

/// Heals the fault. If that hangs or panics, heals everything with [`heal_all`], and reports the
/// fault as incomplete and without effect.
pub(super) async fn heal_with_timeout(
    fault: &'static dyn RegisteredFault,
    injection: &Injection,
    context: &FaultContext,
) -> HealOutcome {
    // Healing should finish even after Ctrl-C, so it gets a longer grace than injecting.
    let limits = WaitLimits {
        timeout: fault.time_limit(injection, context),
        interrupt_grace: FAULT_TIMEOUT,
    };
    let injection = injection.clone();
    let task_context = context.clone();
    let healing = async move { fault.heal(&injection, &task_context).await };
    match run_with_fault_timeout("healing the fault", context, limits, healing).await {
        Ok(outcome) => outcome,
        Err(problem) => {
            let unhealed = heal_all(context).await;
            HealOutcome {
                bit: false,
                proof: json!({ "problem": problem, INCOMPLETE: problem, "left": unhealed }),
            }
        }
    }
}

/// How long to wait for a task to end after it was aborted.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `work` in its own task within `limits`, so that a fault that hangs or panics
/// cannot abort the run. `activity` describes the work in the error message.
async fn run_with_fault_timeout<T: Send + 'static>(
    activity: &str,
    context: &FaultContext,
    limits: WaitLimits,
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, String> {
    let mut task = tokio::spawn(work);
    match context.wait_for(limits, &mut task).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(e)) if e.is_panic() => {
            let payload = e.into_panic();
            let message = payload
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| payload.downcast_ref::<&str>().copied())
                .unwrap_or("no message");
            tracing::error!("{activity} panicked: {message}");
            Err(format!("{activity} panicked: {message}"))
        }
        Ok(Err(_)) => Err(format!("{activity} was cancelled")),
        Err(ending) => {
            task.abort();
            // The caller heals next, whether or not the task has ended.
            let _ = timeout(ABORT_TIMEOUT, task).await;
            tracing::error!("{activity} {ending}");
            Err(format!("{activity} {ending}"))
        }
    }
}
