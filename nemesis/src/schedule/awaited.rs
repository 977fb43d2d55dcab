//! The keys `await` and `until` of a step: the events at which its fault strikes, and until which it lasts.
//!
//! A step that has begun waits for each event in turn, all at the node of the first. A message or a file
//! call is held until the fault has begun. A fault that selects no nodes strikes the node of the events.

use std::num::NonZeroU32;
use std::sync::Mutex;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::sync::oneshot;
use tribunal_results::NodeId;
use tribunal_results::options::forms::{As, PositiveDurationFormat};
use tribunal_results::options::{HumanDuration, OptionError, decode};
use tribunal_targets::Pending;
use tribunal_targets::custom::command::groups::group_of;
use wildmatch::WildMatch;

use crate::context::FaultContext;
use crate::context::disk::points::FilePoints;
use crate::lock_mutex;
use crate::points::{Moment, PointFilter, Site, TrapScope};
use crate::profile::FaultScope;

/// The key of a step that holds its events.
#[doc(hidden)]
pub const AWAIT: &str = "await";
/// The key of a step that holds the events until which its fault lasts.
#[doc(hidden)]
pub const UNTIL: &str = "until";
/// The default timers of common replicated systems expire within this time.
#[doc(hidden)]
pub const REACTION_MAX: Duration = Duration::from_secs(75);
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
    /// The system as a whole reaches this state. The schedule is paused meanwhile.
    system: Option<SystemState>,
    /// The node or group to watch. By default, all nodes are watched.
    node: Option<String>,
    /// Which occurrence to wait for. The default is the first.
    count: Option<NonZeroU32>,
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

/// Waits for a state. Gets the watched nodes, and returns the node of the event.
pub(super) type StateWaiter<'a> =
    dyn Fn(SystemState, Vec<NodeId>) -> Pending<'a, Option<NodeId>> + Sync + 'a;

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

/// Where an event comes from.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventSource {
    Sends,
    Receives,
    FileCall,
    Operation,
    Role,
    Restart,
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
        ];
        (patterns.into_iter()).filter_map(|(source, pattern)| Some((source, pattern.as_deref()?)))
    }

    fn check(&self, key: &str) -> Result<(), &'static str> {
        use EventSource::{Operation, Restart, Role};
        match Vec::from_iter(self.patterns())[..] {
            [(Operation | Role | Restart, RARE)] => {
                Err("only messages and file calls can be `rare`")
            }
            [] if self.system == Some(SystemState::FailsOver)
                && (key != UNTIL || self.node.is_some()) =>
            {
                Err(
                    "`fails-over` refers to the step's own victim, so it belongs in `until`, without `node`",
                )
            }
            [] if self.system.is_some() => Ok(()),
            [_] if self.system.is_none() => Ok(()),
            _ => Err(
                "needs exactly one of `sends`, `receives`, `file_call`, `operation`, `role`, `restart` and `system`",
            ),
        }
    }
}

/// An event that has occurred.
struct SystemEvent {
    node: NodeId,
    /// What the node does, as a verb phrase.
    text: String,
    _held: Option<Box<dyn Send>>,
}

#[derive(Debug)]
struct EventWaiter {
    source: EventSource,
    pattern: WildMatch,
    nodes: Vec<NodeId>,
    sender: oneshot::Sender<(NodeId, String)>,
}

/// The steps that wait for an event which the harness reports.
#[derive(Debug, Default)]
pub(super) struct EventWaiters(Mutex<Vec<EventWaiter>>);

impl EventWaiters {
    pub(super) fn report(&self, source: EventSource, node: &NodeId, name: &str) {
        let mut waiters = lock_mutex(&self.0);
        waiters.retain(|waiter| !waiter.sender.is_closed());
        let position = waiters.iter().position(|waiter| {
            waiter.source == source && waiter.nodes.contains(node) && waiter.pattern.matches(name)
        });
        if let Some(waiter) = position.map(|index| waiters.remove(index)) {
            let _ = waiter.sender.send((node.clone(), name.to_owned()));
        }
    }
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
            event.check(key).map(|()| event).map_err(String::from)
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
        self.0.into_iter().filter_map(|event| event.node).collect()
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
        context: &FaultContext,
        waiters: &EventWaiters,
        wait_for_state: &StateWaiter<'_>,
    ) -> Option<(NodeId, String)> {
        let (table, mut last) = (context.tasks.file_points(), None::<SystemEvent>);
        for event in &self.0 {
            let mut nodes = context.nodes.clone();
            nodes.retain(|node| match (&event.node, &last) {
                (Some(name), _) => **node == **name || group_of(node) == Some(name),
                (None, Some(last)) => last.node == *node,
                (None, None) => true,
            });
            for _ in 0..event.count.map_or(1, NonZeroU32::get) {
                if event.system.is_none() {
                    context.end_warm_up();
                }
                let next = match event.patterns().next() {
                    Some(it @ (EventSource::Sends | EventSource::Receives, _)) => {
                        trap_message(it, nodes.clone(), context)
                    }
                    Some((EventSource::FileCall, pattern)) => {
                        trap_file_call(pattern, &nodes, &table)
                    }
                    Some(it) => trap_report(it, nodes.clone(), waiters),
                    None => trap_state(wait_for_state(event.system?, nodes.clone())),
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

fn trap_state(node: Pending<'_, Option<NodeId>>) -> Pending<'_, Option<SystemEvent>> {
    Box::pin(async {
        Some(SystemEvent {
            node: node.await?,
            text: "serves".into(),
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
    (source, pattern): (EventSource, &str),
    nodes: Vec<NodeId>,
    waiters: &EventWaiters,
) -> Pending<'static, Option<SystemEvent>> {
    let (sender, receiver) = oneshot::channel();
    lock_mutex(&waiters.0).push(EventWaiter {
        source,
        pattern: WildMatch::new(pattern),
        nodes,
        sender,
    });
    Box::pin(async move {
        let (node, name) = receiver.await.ok()?;
        let text = match source {
            EventSource::Operation => format!("has acknowledged {name}"),
            EventSource::Role => format!("becomes {name}"),
            _ => "restarts".into(),
        };
        Some(SystemEvent {
            node,
            text,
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
