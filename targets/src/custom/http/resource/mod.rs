//! The client of the workload `resource`.
//!
//! | module | what it does |
//! |---|---|
//! | `layout` | where responses have the id and the value |
//! | `requests` | the request of each operation, and what its response means |
//! | `script` | sends the probe's requests, and quotes them in errors |
//! | `probe` | finds the layout, and the operations that the server supports |

mod layout;
mod probe;
mod requests;
mod script;

use std::sync::OnceLock;
use std::time::Duration;

use serde::Deserialize as _;
use serde_json::{Value as Json, json};
use tokio::time::Instant;
use tribunal_results::Operation;
use tribunal_results::operation::resource::ResourceOperation;

pub(super) use self::layout::ResourceLayout;
use self::requests::{ResourceArguments, ResourceSender};
use super::resource_config::ResourceConfig;
use super::sender::RequestSender;
use crate::target::Failure;

/// The probe sets `layout`, which all other operations need.
pub(super) async fn perform_resource_call(
    sender: &mut RequestSender,
    (config, layout): (&ResourceConfig, &OnceLock<ResourceLayout>),
    operation: &Operation,
    (process, timeout): (u64, Duration),
) -> Result<Json, Failure> {
    let unsupported = || Failure::unsupported(operation);
    let Operation::Custom { name, value } = operation else {
        return Err(unsupported());
    };
    let arguments = ResourceArguments::deserialize(value).map_err(|_| unsupported())?;
    let mut sender = ResourceSender {
        sender,
        config,
        process,
    };
    if name == ResourceOperation::PROBE {
        let (found, support) = probe::probe_resource(sender, &arguments.id).await?;
        layout.get_or_init(|| found);
        return Ok(json!(support));
    }
    let (kind, layout) = ResourceOperation::from_name(name)
        .zip(layout.get())
        .ok_or_else(unsupported)?;
    let start = Instant::now();
    let mut exchange = sender.send_operation(layout, kind, &arguments).await?;
    // A server may redirect to the same page after a success and after a failure.
    if exchange.is_redirect()
        && !kind.is_read_only()
        && sender
            .confirm_write(layout, (kind, &arguments), &exchange)
            .await
    {
        exchange.accept_write();
    }
    // This delays the client's next request. It must not turn the answer into a timeout.
    if let Some(pause) = exchange.retry_after {
        tokio::time::sleep(pause.min((timeout / 2).saturating_sub(start.elapsed()))).await;
    }
    exchange.to_result(layout, kind, &arguments)
}
