//! Decides when a start-up with proxies is abandoned in favour of the switch.

use std::time::Duration;

use tokio::time::sleep;
use tribunal_nemesis::{Pending, Processes as _};
use tribunal_results::NodeId;

use crate::cluster::{BypassMonitor, Cluster};
use crate::run::context::environment::StartupWatcher;
use crate::suite::plan::Plan;

const STARTUP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// For how many checks a start-up may go on with a port that has no proxy. One that ends by then gets its
/// baseline, with which that on the switch is compared.
const STARTUP_CHECKS_MAX: u32 = 3;
/// Without faults of links, such a port matters only if a set-up step hangs.
const SETUP_STEP_CHECKS_MAX: u32 = 10;

/// When a port without a proxy ends a start-up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::run) enum SwitchTrigger {
    /// For a baseline, which is short, and shows whether the nodes need this machine.
    IfStuck,
    /// For a run, which would have to be repeated.
    BeforeLoad,
}

impl StartupWatcher for SwitchTrigger {
    fn watch_startup<'a>(
        &'a self,
        plan: &'a Plan,
        cluster: &'a Cluster,
        bypass: &'a BypassMonitor,
    ) -> Pending<'a, String> {
        Box::pin(await_stuck_startup(plan, cluster, bypass))
    }

    fn check_ready_nodes<'a>(
        &'a self,
        plan: &'a Plan,
        bypass: &'a BypassMonitor,
    ) -> Pending<'a, Option<String>> {
        if *self == Self::BeforeLoad && plan.breaks_peer_links() {
            Box::pin(bypass.find_reason_for_switch())
        } else {
            Box::pin(std::future::ready(None))
        }
    }
}

/// Returns a reason to move to the switch, once several periodic checks have found one. Checks count
/// only if the plan has link faults, or while a set-up step is running.
async fn await_stuck_startup(plan: &Plan, cluster: &Cluster, monitor: &BypassMonitor) -> String {
    let has_link_faults = plan.breaks_peer_links();
    let mut tolerated_findings = if has_link_faults {
        STARTUP_CHECKS_MAX
    } else {
        SETUP_STEP_CHECKS_MAX
    };
    let is_running_setup_step =
        |node: &NodeId| plan.is_setup_step(node) && cluster.pid(node).is_some();
    loop {
        sleep(STARTUP_CHECK_INTERVAL).await;
        if (has_link_faults || cluster.ids().iter().any(is_running_setup_step))
            && let Some(reason) = monitor.find_reason_for_switch().await
        {
            if tolerated_findings == 0 {
                return reason;
            }
            tolerated_findings -= 1;
        }
    }
}
