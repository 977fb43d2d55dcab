//! Waits for the events of a step.
//!
//! A step that has begun waits for each event in turn, all at the node of the first. A message or a file
//! call is held until the fault has begun. A fault that selects no nodes strikes the node of the events.

use std::time::Duration;

use tribunal_results::NodeId;
use tribunal_targets::Pending;
use tribunal_targets::custom::command::groups::group_of;
use wildmatch::WildMatch;

use super::step_event::EventCondition::{Matches, Reaches};
use super::step_event::{AwaitedEvents, EventRole, RARE, SystemState};
use super::waiters::{EventSource, EventWaiter, EventWaiters};
use crate::context::FaultContext;
use crate::context::disk::points::FilePoints;
use crate::fabric::messages::TrapAction;
use crate::points::{Moment, PointFilter, Site, TrapScope};

/// How long the last event stays held. A signal or a rule for links takes effect much sooner, and a pause
/// or a graceful stop cannot complete before the release.
const HOLD: Duration = Duration::from_millis(50);

/// What only the conductor of the schedule can wait for.
pub(super) enum AwaitedState {
    /// With the watched nodes.
    System(SystemState, Vec<NodeId>),
    /// An earlier step, by the type of its fault, has struck or is healed.
    Step(EventSource, String),
}

/// Returns the node of the event.
pub(super) type StateWaiter<'a> = dyn Fn(AwaitedState) -> Pending<'a, Option<NodeId>> + Sync + 'a;

/// An event that has occurred.
struct SystemEvent {
    node: NodeId,
    /// What the node does, as a verb phrase.
    text: String,
    _held: Option<Box<dyn Send>>,
}

impl AwaitedEvents {
    /// Starts to learn which messages and file calls are usual.
    pub(super) fn observe(&self, context: &FaultContext) {
        for source in self.sources() {
            match source {
                EventSource::Sends | EventSource::Receives => {
                    context.fabric.requests.overtaker.observer.start();
                }
                EventSource::FileCall => context.observe_file_calls(),
                _ => {}
            }
        }
    }

    /// Waits for all events, and returns the node and the description of the last.
    pub(super) async fn wait(
        &self,
        role: EventRole,
        context: &FaultContext,
        waiters: &EventWaiters,
        wait_for_state: &StateWaiter<'_>,
    ) -> Option<(NodeId, String)> {
        let (table, mut last) = (context.tasks.file_points(), None::<SystemEvent>);
        for event in &self.0 {
            let mut nodes = context.nodes.clone();
            nodes.retain(|node| match (event.watched().next(), &last) {
                (Some(name), _) => **node == *name || group_of(node) == Some(name),
                (None, Some(last)) => last.node == *node,
                (None, None) => true,
            });
            let mut remaining = event.count();
            while remaining > 0 {
                remaining -= 1;
                if role != EventRole::When && event.pattern().is_some() {
                    context.end_warm_up();
                }
                let next = match &event.condition {
                    Matches(source @ (EventSource::Sends | EventSource::Receives), pattern) => {
                        trap_message(*source, pattern, nodes.clone(), context)
                    }
                    Matches(EventSource::FileCall, pattern) => {
                        trap_file_call(pattern, &nodes, &table)
                    }
                    Matches(source @ (EventSource::Struck | EventSource::Healed), fault) => {
                        let state = AwaitedState::Step(*source, fault.clone());
                        trap_state(wait_for_state(state), describe(*source, fault))
                    }
                    Matches(..) => {
                        remaining = 0;
                        let waiter = EventWaiter {
                            nodes: Some(nodes.clone()),
                            is_exclusive: role == EventRole::Await,
                            ..event.to_waiter()?
                        };
                        trap_report(waiter, waiters)
                    }
                    Reaches(state) => {
                        let state = AwaitedState::System(*state, nodes.clone());
                        trap_state(wait_for_state(state), "serves".into())
                    }
                };
                // The trap is set before the node continues, so that its very next event is seen.
                drop(last.take());
                last = Some(next.await?);
            }
            if let Some((delay, last)) = event.after.zip(last.as_mut()) {
                (last._held, last.text) = (None, format!("{} ({delay} earlier)", last.text));
                tokio::time::sleep(delay.0).await;
            }
        }
        let last = last?;
        let result = (last.node.clone(), last.text.clone());
        tokio::spawn(async move {
            tokio::time::sleep(HOLD).await;
            drop(last);
        });
        Some(result)
    }
}

/// A status or a line of a log may hold a secret, so it is not quoted.
fn describe(source: EventSource, name: &str) -> String {
    match source {
        EventSource::Operation | EventSource::Ok => format!("has acknowledged {name}"),
        EventSource::Role => format!("becomes {name}"),
        EventSource::Leader => "becomes leader".into(),
        EventSource::Status => "has the awaited status".into(),
        EventSource::Log => "prints the awaited line".into(),
        EventSource::Struck => format!("is struck by {name}"),
        EventSource::Healed => format!("is back from {name}"),
        _ => "restarts".into(),
    }
}

fn trap_state(node: Pending<'_, Option<NodeId>>, text: String) -> Pending<'_, Option<SystemEvent>> {
    Box::pin(async {
        Some(SystemEvent {
            node: node.await?,
            text,
            _held: None,
        })
    })
}

fn trap_message(
    source: EventSource,
    pattern: &str,
    nodes: Vec<NodeId>,
    context: &FaultContext,
) -> Pending<'static, Option<SystemEvent>> {
    let (is_sent, pattern) = (
        source == EventSource::Sends,
        (pattern != RARE).then(|| WildMatch::new(pattern)),
    );
    let mut trap = context.fabric.requests.overtaker.observer.set_trap(
        TrapAction::HoldOrReport,
        move |message, is_rare| {
            nodes.contains(if is_sent { message.from } else { message.to })
                && pattern
                    .as_ref()
                    .map_or(is_rare, |it| it.matches(message.name))
        },
    );
    Box::pin(async move {
        let held = trap.recv().await?;
        let (node, text) = match is_sent {
            true => (&held.from, format!("sends {} to {}", held.name, held.to)),
            false => (
                &held.to,
                format!("receives {} from {}", held.name, held.from),
            ),
        };
        Some(SystemEvent {
            node: node.clone(),
            text,
            _held: Some(Box::new(held)),
        })
    })
}

fn trap_file_call<'a>(
    pattern: &str,
    nodes: &[NodeId],
    table: &'a FilePoints,
) -> Pending<'a, Option<SystemEvent>> {
    let scope = TrapScope {
        fault: EventRole::Await.key(),
        sites: nodes.iter().map(Site::disk).collect(),
        filter: PointFilter {
            actions: Vec::from_iter((pattern != RARE).then(|| pattern.to_owned())),
            paths: Vec::new(),
            moments: &[Moment::Before],
        },
        is_preferred: |_| true,
        head_start: 0,
    };
    let mut trap = table.trap_next(&scope, pattern == RARE);
    Box::pin(async move {
        let hit = trap.wait_for_hit().await;
        Some(SystemEvent {
            node: hit.occurrence.site.node,
            text: format!("is {}", hit.occurrence.text),
            _held: Some(Box::new(hit.held)),
        })
    })
}

fn trap_report(
    waiter: EventWaiter,
    waiters: &EventWaiters,
) -> Pending<'static, Option<SystemEvent>> {
    let source = waiter.source;
    let mut receiver = waiters.add(waiter);
    Box::pin(async move {
        let (node, name) = receiver.wait_for(Option::is_some).await.ok()?.clone()?;
        Some(SystemEvent {
            node,
            text: describe(source, &name),
            _held: None,
        })
    })
}
