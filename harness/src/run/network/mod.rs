//! Chooses the network of each recording, and records there.
//!
//! [`Network`] lists the possibilities. [`record_run`] and [`record_baseline`] choose among them:
//!
//! - A plan for the deterministic machine runs there.
//! - Nodes with `client_ports` get mirrored ports.
//! - If the suite leaves the fabric open (`Plan::may_use_switch`), `choice` tries proxies first, and the
//!   switch if they may not suffice. If a baseline moves to the switch, its run follows.
//! - Any other plan gets the fabric that it names.
//!
//! | module | what it does |
//! |---|---|
//! | `choice` | the states of an open choice, and the recordings between them |
//! | `rules` | decides whether to try the switch, which try counts, and what proxies leave untested |
//! | `switch_trigger` | abandons a start-up with proxies that seems to need the switch |
//! | `child_process`, `child` | record in the private network of a child process: the parent's and the child's side |
//! | [`deterministic`] | records in an emulated machine |
//!
//! A new kind of network is a variant of [`Network`], with its arm in [`Network::record`], and its links
//! in `RunNetwork::open` (`step2_start/fabric.rs`). If a run tries it by itself, it also gets a state in
//! `choice`.

pub(super) mod child;
mod child_process;
mod choice;
pub(crate) mod deterministic;
mod rules;
mod switch_trigger;

use tribunal_nemesis::fabric::FabricKind;

use self::switch_trigger::SwitchTrigger;
use super::context::environment::{ActiveRun, StartupWatcher};
use super::context::execution::{Execution, Measuring};
use super::context::recorded::{RecordedRun, RecordingKind};
use super::recording::record_here;
use crate::judge::unsettled;
use crate::suite::plan::Plan;

/// Where one recording takes place.
#[derive(Clone, Copy, Debug)]
pub(super) enum Network {
    /// Every link has a proxy on a loopback address.
    Proxies,
    /// Proxies, but the start-up is abandoned if the nodes seem to need the switch.
    ProxiesOnTrial(SwitchTrigger),
    /// Every node has a loopback network of its own, with proxies at the ports of its peers. The clients'
    /// ports are literal, too, so each recording has a child process.
    MirroredPorts,
    /// Every node has a network namespace. This process must have entered the switch's at its start.
    Switch,
    /// The switch, in a child process that enters its namespace.
    SwitchInChild,
    /// The plan's fabric, inside an emulated machine.
    DeterministicMachine,
}

impl Network {
    /// The plan's fabric, without a child process for the switch. If this process lacks the switch, the recording fails, and says why.
    fn in_this_process(plan: &Plan) -> Self {
        match plan.fabric {
            FabricKind::Proxy if plan.shape().has_literal_ports => Self::MirroredPorts,
            FabricKind::Proxy => Self::Proxies,
            FabricKind::Switch => Self::Switch,
        }
    }

    /// The plan's fabric, in a child process if this one lacks it.
    pub(super) fn in_any_process(run: ActiveRun<'_>) -> Self {
        match Self::in_this_process(run.plan) {
            // `private` is the network namespace of the switch, if this process has entered it.
            Self::Switch if run.context.private.is_err() => Self::SwitchInChild,
            network => network,
        }
    }

    /// Runs steps 2 to 5 on this network. The record counts as unsettled until it has its final reads, so that
    /// it stays so if the controller is killed.
    pub(super) async fn record(self, run: ActiveRun<'_>, kind: RecordingKind) -> RecordedRun {
        if let Err(error) = unsettled::mark(run.dir) {
            return RecordedRun::from_error(&error);
        }
        let mut recorded = self.run_steps(run, kind).await;
        if recorded.ending.is_settled
            && let Err(error) = unsettled::unmark(run.dir)
        {
            recorded.ending.error.get_or_insert(format!("{error:#}"));
        }
        recorded
    }

    async fn run_steps(self, run: ActiveRun<'_>, kind: RecordingKind) -> RecordedRun {
        let startup_watcher = match &self {
            Self::Proxies | Self::Switch => None,
            Self::ProxiesOnTrial(trigger) => Some(trigger as &dyn StartupWatcher),
            Self::SwitchInChild | Self::MirroredPorts => {
                return child_process::record_in_child(run, kind).await;
            }
            Self::DeterministicMachine => {
                return Box::pin(deterministic::run_in_machine(run)).await;
            }
        };
        let run = ActiveRun {
            startup_watcher,
            ..run
        };
        // Box this large future, so that it does not inflate the future of every caller.
        Box::pin(record_here(run, kind)).await
    }
}

/// Chooses the network for the run's completed plan, and records the run there.
pub(super) async fn record_run(execution: &mut Execution<'_>) -> anyhow::Result<RecordedRun> {
    let plan = execution.plan.clone();
    if execution.measuring == Measuring::OpenSettings && plan.may_use_switch() {
        return choice::record(execution, plan, RecordingKind::Run).await;
    }
    let run = execution.active_run(&plan);
    // A process can enter the switch's namespace only at its start, when the fabric of a stored plan,
    // or one that step 1 has chosen, is not yet known.
    let may_need_child =
        execution.measuring == Measuring::StoredPlan || plan.fabric != execution.given_fabric;
    let network = if plan.deterministic.is_some() {
        Network::DeterministicMachine
    } else if may_need_child {
        Network::in_any_process(run)
    } else {
        Network::in_this_process(&plan)
    };
    let mut recorded = network.record(run, RecordingKind::Run).await;
    rules::report_network_limits(&mut recorded, None, execution.plan.origin.profile.as_ref());
    Ok(recorded)
}

/// Records `plan` as the baseline of a run.
pub(super) async fn record_baseline(
    execution: &mut Execution<'_>,
    plan: Plan,
) -> anyhow::Result<RecordedRun> {
    let kind = RecordingKind::Baseline;
    if plan.may_use_switch() {
        return choice::record(execution, plan, kind).await;
    }
    let run = execution.active_run(&plan);
    let mut recorded = Network::in_this_process(&plan).record(run, kind).await;
    rules::report_network_limits(&mut recorded, None, execution.plan.origin.profile.as_ref());
    Ok(recorded)
}
