//! `crash-point` with the option `requests`: kills a node before a request leaves it, or after the
//! request has taken effect.
//!
//! A restart is slow, and a server handles many operations at once. So after the first hit, the fault
//! briefly collects other connections at other points, and one crash tries them all.
//!
//! The fault prefers the moment before a lasting write: commits, writes outside of transactions, and
//! HTTP methods such as `POST`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use serde_json::json;
use tribunal_results::NodeId;
use tribunal_targets::custom::command::groups::group_of;

use super::requests::{
    RequestPatterns, RequestPoints, all_links, await_request, is_write, link_of,
};
use crate::context::{FaultContext, Processes, on_each};
use crate::fabric::{HeldMessage, ReplyLoss};
use crate::fault::{Injection, InjectionOutcome, Strike};
use crate::faults::aim::{NodeSelector, running, shuffled};
use crate::faults::process::refreshed;
use crate::points::{AimSettings, Hit, Moment, PointTable, TrapScope};

/// The number of requests that the description of a crash names.
const NAMED_MAX: usize = 3;

/// Any other crash leaves the same state as one before the next write, or after the whole operation.
pub(super) const POINTS: RequestPoints = RequestPoints {
    fault: "crash-point",
    moments: &[Moment::Before, Moment::After, Moment::Sent],
    is_preferred: |occurrence| is_write(occurrence) && occurrence.moment != Moment::After,
    head_start: 2,
};

/// Selects one running node of each group that sends requests.
pub(super) fn select_senders(context: &FaultContext, rng: &mut Pcg64Mcg) -> NodeSelector {
    let mut nodes = shuffled(&running(context), rng);
    let is_sender = |node: &NodeId| context.fabric.requests.is_sender(node);
    if nodes.iter().any(is_sender) {
        nodes.retain(is_sender);
    }
    let by_group = BTreeMap::from_iter(nodes.iter().map(|node| (group_of(node), node.to_string())));
    NodeSelector::Given(by_group.into_values().collect())
}

/// Waits until one of the injection's nodes reaches a point, or the first of the `recorded` ones.
pub(super) async fn aim(
    injection: &Injection,
    (requests, moment): (&RequestPatterns, Option<Moment>),
    recorded: Vec<String>,
    context: &FaultContext,
    settings: AimSettings,
) -> Result<Strike, String> {
    let mut links = all_links(context);
    links.retain(|(sender, _)| injection.nodes.contains(sender));
    let mut scope = POINTS.scope(&links, requests);
    scope.filter.moments = moment.map_or(POINTS.moments, Moment::as_filter);
    let first = await_request(
        &scope,
        recorded.first().map(String::as_str),
        context,
        settings,
    )
    .await?;
    let (injection, context) = (refreshed(injection, context), context.clone());
    let at_first_hit = crash_at(&injection, std::slice::from_ref(&first));
    Ok(Strike::new(at_first_hit, |progress| async move {
        let hits = gather(&context.fabric.requests.table, scope, first, &recorded).await;
        let injection = crash_at(&injection, &hits);
        progress.send_replace(injection.clone());
        match crash(&injection.nodes, hits, &context).await {
            Ok(()) => {
                InjectionOutcome::Installed(json!({ "point": injection.detail["points"][0] }))
            }
            Err(reason) => InjectionOutcome::Skipped(reason),
        }
    }))
}

/// The injection that strikes these hits. It spares the groups that have none.
fn crash_at(injection: &Injection, hits: &[Hit<HeldMessage>]) -> Injection {
    let mut injection = injection.clone();
    let senders = Vec::from_iter(hits.iter().map(|hit| link_of(&hit.occurrence).0));
    injection.nodes.retain(|node| {
        senders
            .iter()
            .any(|sender| group_of(sender) == group_of(node))
    });
    injection.what = describe_crash(&injection.nodes, hits);
    injection.detail["points"] = hits.iter().map(|hit| &*hit.point).collect();
    injection
}

/// A sender does not wait after a message that gets no reply. So a crash at such a point cannot wait
/// for other points, or it would miss a window such as that between a vote and its sync.
async fn gather(
    table: &PointTable<HeldMessage>,
    mut scope: TrapScope,
    first: Hit<HeldMessage>,
    recorded: &[String],
) -> Vec<Hit<HeldMessage>> {
    if first.occurrence.moment == Moment::Sent {
        return vec![first];
    }
    if let [others @ .., Moment::Sent] = scope.filter.moments {
        scope.filter.moments = others;
    }
    table.gather(&scope, first, recorded).await
}

async fn crash(
    nodes: &[NodeId],
    hits: Vec<Hit<HeldMessage>>,
    context: &FaultContext,
) -> Result<(), String> {
    let kill =
        |processes: Arc<dyn Processes>, node: NodeId| async move { processes.kill(&node).await };
    for result in on_each(nodes, context, kill).await.into_values() {
        result?;
    }
    for Hit {
        occurrence, held, ..
    } in hits
    {
        let (sender, _) = link_of(&occurrence);
        if occurrence.moment == Moment::Before {
            held.annotate(format!("not sent: {sender} crashed"));
            held.lose(ReplyLoss::Close, Duration::ZERO).await;
        } else {
            held.annotate(format!("then {sender} crashed"));
        }
    }
    Ok(())
}

fn describe_crash(nodes: &[NodeId], hits: &[Hit<HeldMessage>]) -> String {
    let describe_hit = |hit: &Hit<HeldMessage>| match hit.occurrence.moment {
        Moment::Before => format!(" before {}", hit.occurrence.text),
        Moment::After | Moment::Sent => format!(" after {}", hit.occurrence.text),
    };
    let describe_node = |node: &NodeId| {
        let mut own = hits
            .iter()
            .filter(|hit| hit.occurrence.site.from.as_ref() == Some(node));
        let named = Vec::from_iter(own.by_ref().take(NAMED_MAX).map(describe_hit)).join(",");
        match own.count() {
            0 => format!("{node}{named}"),
            1 => format!("{node}{named} and at 1 more request"),
            count => format!("{node}{named} and at {count} more requests"),
        }
    };
    format!(
        "crash of {}",
        Vec::from_iter(nodes.iter().map(describe_node)).join(", and of ")
    )
}
