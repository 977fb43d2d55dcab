//! The namespaces that the plans of `tribunal run` need. A process can enter them only while it has one thread.

use anyhow::anyhow;
use tribunal_nemesis::fabric::FabricKind;
use tribunal_nemesis::fabric::switch::{self, PrivateNetwork};

use crate::suite::plan::Plan;

/// Checks in a child process that this machine permits the namespaces of mirrored ports and views.
pub(super) fn check_namespaces(plan: &Plan) -> anyhow::Result<()> {
    let shape = plan.shape();
    if shape.has_literal_ports || shape.has_project_views {
        let mut probe = std::process::Command::new(plan.parts.program()?);
        let output = probe.args(["doctor", "--probe-namespaces"]).output()?;
        let reason = String::from_utf8_lossy(&output.stdout);
        anyhow::ensure!(output.status.success(), "{}", reason.trim());
    }
    Ok(())
}

/// Moves this process to its own network namespace if any plan of the suite uses `fabric: switch`. A
/// `stored` plan may have moved there, and must not cut the others off from this machine.
pub(super) fn enter_private_network(
    plans: &[Plan],
    stored: &[Plan],
) -> Result<PrivateNetwork, String> {
    if !plans
        .iter()
        .any(|plan| plan.fabric == FabricKind::Switch && !stored.contains(plan))
    {
        return Err("the process was started without a network switch".into());
    }
    switch::enter().map_err(|refusal| refusal.to_string())
}

/// Lets this process mount the views of the project, if a plan needs that. One with mirrored ports does not,
/// since a child process records it.
pub(super) fn permit_views(plans: &[Plan]) -> anyhow::Result<()> {
    let mut shapes = plans.iter().map(Plan::shape);
    if !shapes.any(|shape| shape.has_project_views && !shape.has_literal_ports) {
        return Ok(());
    }
    switch::permit_mounts().map_err(|refusal| {
        anyhow!(
            "`working_dir` is unavailable: {}",
            refusal.cause_and_remedy()
        )
    })
}
