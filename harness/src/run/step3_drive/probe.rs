//! Finds out which operations of the workload `resource` the server supports. These calls are not
//! recorded, so a wrong response is an error of the set-up, and never a violation.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value as Json, json};
use tribunal_nemesis::FaultContext;
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::operation::resource::{ResourceOperation, ResourceSupport};
use tribunal_results::{Answer, Operation, Outcome, Reason};
use tribunal_targets::target::{LoginState, Session};
use tribunal_targets::{ClientSpec, Router as _};
use tribunal_workloads::ObjectNames;

use crate::program::secrets;
use crate::run::context::environment::ActiveRun;
use crate::run::step2_start::resources::RunningSystem;

/// About the number of requests of a probe. Each may take the plan's `timeout`.
const REQUEST_COUNT: u32 = 60;
/// The probe may also wait a few times for a rate limit per minute.
const THROTTLED_TIME: Duration = Duration::from_secs(240);
const READ_ATTEMPTS: u32 = 4;
const RETRY_PAUSE: Duration = Duration::from_millis(250);

pub(super) async fn probe_resource_support(
    run: ActiveRun<'_>,
    system: &RunningSystem<'_>,
    context: &FaultContext,
    names: &ObjectNames,
) -> anyhow::Result<Vec<ResourceOperation>> {
    run.status.phase("probing the resource");
    let node = run.plan.probed_node().context("no node serves clients")?;
    let address = context
        .fabric
        .address(CLIENTS, &node)
        .context("the fabric has no link for clients")?;
    let open = |process: u64| {
        let (nodes, timeout) = (
            Arc::from([(node.clone(), address)]),
            run.plan
                .timeout
                .0
                .saturating_mul(REQUEST_COUNT)
                .saturating_add(THROTTLED_TIME),
        );
        Session::new(
            system.target.clone(),
            ClientSpec {
                process,
                node: node.clone(),
                address,
                nodes,
                timeout,
            },
        )
    };
    let (since, mut attempt) = (system.stalls.now(), 0);
    let support: ResourceSupport = loop {
        attempt += 1;
        let name = names.name(format_args!("a{attempt}")).to_json();
        match perform_unrecorded(open(0), ResourceOperation::PROBE, name).await {
            Ok(result) => break serde_json::from_value(result)?,
            Err(reason) if reason.code == ResourceOperation::PROBE => {
                bail!(
                    "set-up error, with one client and no fault: {}",
                    reason.text
                )
            }
            Err(reason)
                if LoginState::is_rejection(&reason)
                    || system.stalls.left(since, run.plan.ready.0).is_zero() =>
            {
                bail!("cannot probe the resource: {reason}")
            }
            // A server may listen before it is ready.
            Err(_) => tokio::time::sleep(RETRY_PAUSE * attempt).await,
        }
    };
    check_shared_access(|| open(1), support.sample_id).await?;
    for (operation, reason) in support.missing {
        run.status
            .remark(&format!("{operation} is not tested: {reason}"));
    }
    Ok(support.operations)
}

async fn perform_unrecorded(mut session: Session, name: &str, id: Json) -> Result<Json, Reason> {
    let outcome = session
        .perform(&Operation::custom(name, json!({ "id": id })))
        .await;
    session
        .take_new_credentials()
        .iter()
        .for_each(secrets::register_secrets);
    match outcome {
        Outcome::Ok(Answer::Custom(result)) => Ok(result),
        Outcome::Ok(_) => Ok(Json::Null),
        Outcome::Fail(reason) | Outcome::Info(reason) => Err(reason),
    }
}

async fn check_shared_access(open: impl Fn() -> Session, id: String) -> anyhow::Result<()> {
    let (name, mut attempt) = (ResourceOperation::Read.to_string(), 0);
    let read = loop {
        attempt += 1;
        match perform_unrecorded(open(), &name, id.as_str().into()).await {
            // The server may be busy, or limit the rate.
            Err(_) if attempt < READ_ATTEMPTS => tokio::time::sleep(RETRY_PAUSE * attempt).await,
            read => break read,
        }
    };
    ensure!(
        read.as_ref().map_or_else(
            |reason| reason.code != "status-403",
            |result| result["value"].is_number()
        ),
        "set-up error: a second client cannot read the resource of the first ({}); all clients must be the same user",
        read.map_or_else(|reason| reason.to_string(), |result| result.to_string())
    );
    Ok(())
}
