//! The events at which a step begins (`when`), its fault strikes (`await`), and that fault ends (`until`).
//!
//! A step that has begun waits for each event in turn, all at the node of the first. A message or a file
//! call is held until the fault has begun. A fault that selects no nodes strikes the node of the events.

use std::num::NonZeroU64;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::options::forms::{As, PositiveDurationFormat};
use tribunal_results::options::{HumanDuration, OptionError, decode};
use tribunal_results::{NodeId, OperationKind};
use tribunal_targets::Pending;
use tribunal_targets::custom::command::groups::group_of;
use wildmatch::WildMatch;

use super::waiters::{EventSource, EventWaiter, EventWaiters};
use crate::context::FaultContext;
use crate::context::disk::points::FilePoints;
use crate::points::{Moment, PointFilter, Site, TrapScope};
use crate::profile::FaultScope;

/// The key of a step that holds the event at which it begins.
#[doc(hidden)]
pub const WHEN: &str = "when";
/// The key of a step that holds its events.
#[doc(hidden)]
pub const AWAIT: &str = "await";
/// The key of a step that holds the events until which its fault lasts.
#[doc(hidden)]
pub const UNTIL: &str = "until";
/// The pattern for the messages and file calls that did not occur before the first fault.
const RARE: &str = "rare";
/// How long the last event stays held. A signal or a rule for links takes effect much sooner, and a pause
/// or a graceful stop cannot complete before the release.
const HOLD: Duration = Duration::from_millis(50);

/// An event of the system. Exactly one of the patterns, or `system`, must be given; `*` matches any characters.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AwaitedEvent {
    /// A node sends a message to another: `rare`, or a pattern such as `POST /vote`.
    sends: Option<String>,
    /// A message of another node is about to arrive: `rare`, or a pattern.
    receives: Option<String>,
    /// A node is about to change a file: `rare`, or a pattern for the call, such as `fsync`.
    file_call: Option<String>,
    /// A node has acknowledged an operation whose name matches.
    operation: Option<String>,
    /// A node reports a new role that matches, such as `leader`.
    role: Option<String>,
    /// A node whose name matches is started again.
    restart: Option<String>,
    /// An operation of this kind, such as `write`, has been acknowledged.
    ok: Option<String>,
    /// This node becomes the leader.
    leader: Option<String>,
    /// A node's status changes, and contains this text.
    status: Option<String>,
    /// A node prints a line that contains this text.
    log: Option<String>,
    /// The nearest earlier step with this type of fault has struck. The event's node is its victim.
    struck: Option<String>,
    /// Like `struck`, once that fault is healed.
    healed: Option<String>,
    /// The system as a whole reaches this state. The schedule is paused meanwhile.
    system: Option<SystemState>,
    /// The node or group to watch. By default, all nodes are watched.
    node: Option<String>,
    /// Which occurrence to wait for. The default is the first.
    count: Option<NonZeroU64>,
    /// How long to wait for all events of the list. The default is 75 s with `system` or in `until`, and
    /// otherwise `recovery`.
    #[serde(deserialize_with = "As::<PositiveDurationFormat>::deserialize")]
    within: Option<HumanDuration>,
}

/// A state of the system as a whole.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SystemState {
    /// It has recovered from earlier faults, and acknowledges a new write.
    Serves,
    /// Another node has replaced the step's victim.
    FailsOver,
}

/// What only the conductor of the schedule can wait for.
pub(super) enum AwaitedState {
    /// With the watched nodes.
    System(SystemState, Vec<NodeId>),
    /// An earlier step, by the type of its fault, has struck or is healed.
    Step(EventSource, String),
}

/// Returns the node of the event.
pub(super) type StateWaiter<'a> = dyn Fn(AwaitedState) -> Pending<'a, Option<NodeId>> + Sync + 'a;

/// The forms of `await`, for the schema.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(
    dead_code,
    reason = "`AwaitedEvents::parse` reads both forms, with better errors"
)]
pub(super) enum AwaitFormat {
    One(Box<AwaitedEvent>),
    Sequence(Vec<AwaitedEvent>),
}

impl AwaitedEvent {
    fn patterns(&self) -> impl Iterator<Item = (EventSource, &str)> {
        let patterns = [
            (EventSource::Sends, &self.sends),
            (EventSource::Receives, &self.receives),
            (EventSource::FileCall, &self.file_call),
            (EventSource::Operation, &self.operation),
            (EventSource::Role, &self.role),
            (EventSource::Restart, &self.restart),
            (EventSource::Ok, &self.ok),
            (EventSource::Leader, &self.leader),
            (EventSource::Status, &self.status),
            (EventSource::Log, &self.log),
            (EventSource::Struck, &self.struck),
            (EventSource::Healed, &self.healed),
        ];
        (patterns.into_iter()).filter_map(|(source, pattern)| Some((source, pattern.as_deref()?)))
    }

    fn count(&self) -> u64 {
        self.count.map_or(1, NonZeroU64::get)
    }

    pub(super) fn check(&self, key: &str) -> Result<(), String> {
        use EventSource::{
            FileCall, Healed, Log, Operation, Receives, Restart, Role, Sends, Status, Struck,
        };
        let problem = match (&Vec::from_iter(self.patterns())[..], self.system) {
            ([(Operation | Role | Restart, RARE)], _) => {
                "only messages and file calls can be `rare`"
            }
            ([(Sends | Receives | FileCall, RARE)], _) if key == WHEN => {
                "a run must first show what is usual, so `rare` belongs in `await`, with `at`"
            }
            ([(EventSource::Ok, kind)], _) if OperationKind::from_name(kind).is_none() => {
                return Err(format!("unknown operation `{kind}`"));
            }
            ([(Status | Log, text)], _) if text.trim_matches('*').is_empty() => {
                "the pattern matches everything; add some text to match"
            }
            ([(Struck | Healed, _)], _) if self.node.is_some() || self.count.is_some() => {
                "`struck` and `healed` refer to one step, so they take no `node` or `count`"
            }
            ([], Some(SystemState::FailsOver)) if key != UNTIL || self.node.is_some() => {
                "`fails-over` refers to the step's own victim, so it belongs in `until`, without `node`"
            }
            _ if key == WHEN && (self.system.is_some() || self.within.is_some()) => {
                "`system` and `within` belong in `await`, with `at`"
            }
            ([], Some(_)) | ([_], None) => return Ok(()),
            _ => {
                "needs exactly one of `sends`, `receives`, `file_call`, `operation`, `ok`, `role`, `leader`, \
                 `status`, `log`, `restart`, `struck`, `healed` and `system`"
            }
        };
        Err(problem.into())
    }

    /// Counts its occurrences from now on, beside all other waiters. The harness must report them.
    pub(super) fn to_waiter(&self) -> Option<EventWaiter> {
        let (source, pattern) = self.patterns().next()?;
        Some(EventWaiter {
            source,
            pattern: pattern.to_owned(),
            nodes: self.node.as_deref().map(|node| vec![node.into()]),
            remaining: self.count(),
            is_exclusive: false,
        })
    }
}

/// An event that has occurred.
struct SystemEvent {
    node: NodeId,
    /// What the node does, as a verb phrase.
    text: String,
    _held: Option<Box<dyn Send>>,
}

/// The parsed value of `await` or `until`; empty if a step has none.
#[derive(Debug, Default)]
pub(super) struct AwaitedEvents(Vec<AwaitedEvent>);

impl AwaitedEvents {
    pub(super) fn parse(key: &str, value: &Json) -> Result<Self, OptionError> {
        let items = match value {
            Json::Null => &[],
            Json::Array(items) => &items[..],
            single => std::slice::from_ref(single),
        };
        let parse = |item| {
            let event: AwaitedEvent = decode(item).map_err(|error| error.to_string())?;
            event.check(key).map(|()| event)
        };
        let events = items.iter().map(parse).collect::<Result<_, _>>();
        events
            .map(Self)
            .map_err(|message| OptionError::new(key, message))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_state(&self) -> bool {
        self.0.iter().any(|event| event.system.is_some())
    }

    pub(super) fn time_limit(&self) -> Option<Duration> {
        self.0
            .iter()
            .filter_map(|event| Some(event.within?.0))
            .max()
    }

    pub(super) fn sources(&self) -> impl Iterator<Item = EventSource> {
        self.0
            .iter()
            .flat_map(AwaitedEvent::patterns)
            .map(|(source, _)| source)
    }

    pub(super) fn into_node_names(self) -> Vec<String> {
        let names = self
            .0
            .into_iter()
            .flat_map(|event| [event.node, event.leader]);
        names.flatten().collect()
    }

    /// The events that refer to earlier steps.
    pub(super) fn references(&self) -> impl Iterator<Item = (EventSource, &str)> {
        let patterns = self.0.iter().flat_map(AwaitedEvent::patterns);
        patterns.filter(|it| matches!(it.0, EventSource::Struck | EventSource::Healed))
    }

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
        key: &str,
        context: &FaultContext,
        waiters: &EventWaiters,
        wait_for_state: &StateWaiter<'_>,
    ) -> Option<(NodeId, String)> {
        let (table, mut last) = (context.tasks.file_points(), None::<SystemEvent>);
        for event in &self.0 {
            let mut nodes = context.nodes.clone();
            nodes.retain(
                |node| match (event.node.as_ref().or(event.leader.as_ref()), &last) {
                    (Some(name), _) => **node == **name || group_of(node) == Some(name),
                    (None, Some(last)) => last.node == *node,
                    (None, None) => true,
                },
            );
            let mut remaining = event.count();
            while remaining > 0 {
                remaining -= 1;
                if key != WHEN && event.system.is_none() {
                    context.end_warm_up();
                }
                let next = match event.patterns().next() {
                    Some(it @ (EventSource::Sends | EventSource::Receives, _)) => {
                        trap_message(it, nodes.clone(), context)
                    }
                    Some((EventSource::FileCall, pattern)) => {
                        trap_file_call(pattern, &nodes, &table)
                    }
                    Some((source @ (EventSource::Struck | EventSource::Healed), fault)) => {
                        let state = AwaitedState::Step(source, fault.to_owned());
                        trap_state(wait_for_state(state), describe(source, fault))
                    }
                    Some(_) => {
                        remaining = 0;
                        let waiter = EventWaiter {
                            nodes: Some(nodes.clone()),
                            is_exclusive: key == AWAIT,
                            ..event.to_waiter()?
                        };
                        trap_report(waiter, waiters)
                    }
                    None => {
                        let state = AwaitedState::System(event.system?, nodes.clone());
                        trap_state(wait_for_state(state), "serves".into())
                    }
                };
                // The trap is set before the node continues, so that its very next event is seen.
                drop(last.take());
                last = Some(next.await?);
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
    (source, pattern): (EventSource, &str),
    nodes: Vec<NodeId>,
    context: &FaultContext,
) -> Pending<'static, Option<SystemEvent>> {
    let (is_sent, pattern) = (
        source == EventSource::Sends,
        (pattern != RARE).then(|| WildMatch::new(pattern)),
    );
    let mut trap = context
        .fabric
        .requests
        .overtaker
        .observer
        .hold(move |message, is_rare| {
            nodes.contains(if is_sent { message.from } else { message.to })
                && pattern
                    .as_ref()
                    .map_or(is_rare, |it| it.matches(message.name))
        });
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
        fault: AWAIT,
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

/// Aims a fault at `node`, unless its options select victims. Returns whether they do not.
pub(super) fn aim_at_node(options: &mut Json, scope: FaultScope, node: &NodeId) -> bool {
    let selectors = ["nodes", "shape", "links", "between"];
    let (name, value) = match scope {
        _ if selectors.iter().any(|name| !options[name].is_null()) => return false,
        FaultScope::Nodes | FaultScope::Disks | FaultScope::Links => ("nodes", json!([node])),
        FaultScope::Cut => ("shape", json!([[node]])),
        FaultScope::Messages | FaultScope::Cluster | FaultScope::External => return false,
    };
    options[name] = value;
    true
}
