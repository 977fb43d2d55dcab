//! The nodes of the model. They share one true state, which only a leader with a majority may use.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tribunal_nemesis::context::NodeLifecycle;
use tribunal_nemesis::fabric::{Fabric, FabricOptions};
use tribunal_nemesis::{Pending, Processes};
use tribunal_results::history::endpoint::CLIENTS;
use tribunal_results::history::fault::SelfExit;
use tribunal_results::history::holds::HeldUntil;
use tribunal_results::{NodeEvent, NodeId, NodeState, Operation, Scalar};
use tribunal_targets::target::membership::MemberShape;
use tribunal_targets::target::network::{Network as _, Way};
use tribunal_targets::{MemberChange, Router as _, Status};

use super::case::{Case, Defect, Millis, Service};
use super::locks::Locks;
use super::store::Store;
use crate::cluster::{ClusterError, Nodes, UnreadyNode};
use crate::program::clock::{RunClock, nanos};
use crate::program::lock;

const TICK: Duration = Duration::from_millis(100);
/// No real process has a higher id.
const PID_MAX: u32 = 1 << 22;

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) state: NodeState,
    pub(super) pid: Option<u32>,
    ready_at: Millis,
    pub(super) claims_to_lead: bool,
    pub(super) reaches_leader: bool,
    /// Its replica has the updates until then.
    pub(super) synced: Millis,
    pub(super) was_away: bool,
    pub(super) is_member: bool,
    /// If the leader has dropped it by itself, when it was last down.
    pub(super) dropped_at: Option<Millis>,
    pub(super) absence: Option<SelfExit>,
    pub(super) allowed_exit: Option<SelfExit>,
}

/// What has happened in the model, whatever the clients have seen of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fact {
    /// This node has replaced another as the leader.
    Failover(usize),
    /// These have become the members.
    Members(Vec<NodeId>),
    /// A node was emptied, although no request had removed it.
    ErasedMember(usize),
    /// A signal has stopped or ended this node.
    Signal(usize),
    Action,
}

/// An effect of the defect that a client has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sighting {
    JammedUpdate,
    JammedObject,
    StaleReplica,
    HungNode,
    SecondHolder,
    StolenLock,
    LeakedLock,
    BrokenClient,
    CrashedClient,
    ProgrammingError,
    /// A call that may not block waited for a slot that no call will return.
    HungCall,
    /// An action or a change has failed because of the defect.
    FailedWork,
    /// A waiter got its lock only after that had been free for this long.
    Overslept(Millis),
    /// A holder claimed a lock that it had lost, this long after it could reach its server again.
    FalseClaim(Millis),
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) nodes: Vec<Node>,
    pub(super) leader: usize,
    /// Since when the leader has had no majority.
    pub(super) leaderless_since: Option<Millis>,
    pub(super) takeovers: Vec<Millis>,
    pub(super) store: Store,
    pub(super) locks: Locks,
    pub(super) sightings: Vec<(Millis, Sighting)>,
    pub(super) facts: Vec<(Millis, Fact)>,
    pub(super) jammed: Vec<Scalar>,
    /// The requests that have arrived, with their times and nodes.
    pub(super) requests: Vec<(Millis, usize, Operation)>,
    /// `None` once the recording has ended.
    events: Option<mpsc::UnboundedSender<NodeEvent>>,
    processes: u32,
}

impl State {
    pub(super) const fn new_pid(&mut self) -> u32 {
        self.processes += 1;
        PID_MAX + self.processes
    }
}

pub(super) struct World {
    pub(super) case: Case,
    pub(super) fabric: Arc<Fabric>,
    /// With the spare.
    pub(super) ids: Vec<NodeId>,
    pub(super) shape: Option<MemberShape>,
    /// By the indexes of their ends. The clients follow the nodes.
    links: Vec<Vec<Option<Arc<dyn Way>>>>,
    clock: RunClock,
    state: Mutex<State>,
    pub(super) changed: Notify,
}

impl World {
    pub(super) fn new(
        case: Case,
        clock: RunClock,
        events: mpsc::UnboundedSender<NodeEvent>,
    ) -> Self {
        let count = case.nodes + usize::from(case.join.is_some());
        let ids = Vec::from_iter((1..=count).map(|it| NodeId::from(format!("n{it}"))));
        let addresses = (1..).map(|port| SocketAddr::from(([192, 0, 2, 1], port)));
        let addresses = Vec::from_iter(ids.iter().cloned().zip(addresses));
        let ends = [&ids[..], &[CLIENTS.into()]].concat();
        let fabric =
            Fabric::open_lines(FabricOptions::default(), &ends, &addresses, case.seed).unwrap();
        let connect = |from, to| {
            fabric.mark_used(from, to);
            fabric.way(from, to)
        };
        let links = ends
            .iter()
            .map(|from| ends.iter().map(|to| connect(from, to)).collect())
            .collect();
        let node = Node {
            state: NodeState::Stopped,
            pid: None,
            ready_at: 0,
            claims_to_lead: false,
            reaches_leader: false,
            synced: 0,
            was_away: false,
            is_member: true,
            dropped_at: None,
            absence: None,
            allowed_exit: None,
        };
        let mut nodes = vec![node; count];
        if let Some(spare) = nodes.get_mut(case.nodes) {
            (spare.is_member, spare.absence, spare.synced) = (false, Some(SelfExit::Removal), 1);
        }
        nodes[0].claims_to_lead = true;
        let state = Mutex::new(State {
            nodes,
            events: Some(events),
            ..State::default()
        });
        Self {
            shape: case.member_shape(),
            case,
            fabric,
            ids,
            links,
            clock,
            state,
            changed: Notify::new(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(super) fn now(&self) -> Millis {
        self.clock.now() / 1_000_000
    }

    pub(super) fn record_fact(&self, fact: Fact) {
        self.lock().facts.push((self.now(), fact));
    }

    pub(super) fn index(&self, node: &str) -> usize {
        self.ids.iter().position(|it| **it == *node).unwrap()
    }

    /// Sends a message, and returns its delay; `None` if it is lost.
    pub(super) fn send(&self, from: usize, to: usize) -> Option<Duration> {
        let Some(link) = &self.links[from][to] else {
            return Some(Duration::ZERO);
        };
        let fate = link.enter(b"message");
        fate.arrives.filter(|_| link.leave(&fate, 1))
    }

    pub(super) async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        while !condition(&self.lock()) {
            self.changed.notified().await;
        }
    }

    pub(super) async fn run_timers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(TICK).await;
            for index in 0..self.ids.len() {
                let node = self.lock().nodes[index].clone();
                if node.state == NodeState::Starting && node.ready_at <= self.now() {
                    self.set_state(index, NodeState::Ready, None);
                }
            }
            self.exit_outsiders();
            self.drop_dead_members();
            self.exchange_heartbeats();
        }
    }

    fn exchange_heartbeats(&self) {
        let (state, now, case) = (&mut *self.lock(), self.now(), &self.case);
        let (count, members) = (
            self.ids.len(),
            state.nodes.iter().filter(|it| it.is_member).count(),
        );
        let is_up =
            |it: usize| state.nodes[it].state == NodeState::Ready && state.nodes[it].is_member;
        let hears = |a| {
            Vec::from_iter((0..count).map(|b| is_up(a) && is_up(b) && self.send(b, a).is_some()))
        };
        let heard = Vec::from_iter((0..count).map(hears));
        let is_linked = |a: usize, b: usize| heard[a][b] && heard[b][a];
        let has_majority =
            |a: &usize| 2 * (0..count).filter(|b| is_linked(*a, *b)).count() > members;
        if now < case.first_election {
            state.leaderless_since = Some(now);
            state.nodes.iter_mut().for_each(|node| node.synced = 1);
        } else if has_majority(&state.leader) && state.nodes[state.leader].claims_to_lead {
            state.leaderless_since = None;
        } else if state.nodes.iter().all(|it| it.synced > 0) {
            let since = *state.leaderless_since.get_or_insert(now);
            let mut candidates = (1..=count).map(|it| (state.leader + it) % count);
            if let Some(winner) = candidates
                .find(has_majority)
                .filter(|_| case.nodes == 1 || now >= since + case.election)
            {
                self.take_over(state, winner, since);
            }
        }
        for (index, node) in state.nodes.iter_mut().enumerate() {
            let reached = std::mem::replace(
                &mut node.reaches_leader,
                state.leaderless_since.is_none() && is_linked(index, state.leader),
            );
            node.was_away |= reached && !node.reaches_leader;
            node.claims_to_lead &= index == state.leader || !node.reaches_leader;
            if node.reaches_leader && node.claims_to_lead {
                node.synced = now;
            } else if node.reaches_leader
                && !(node.was_away && case.defect == Some(Defect::StopsReplicating))
            {
                node.synced = node.synced.max(now.saturating_sub(case.lag)).max(1);
            }
        }
        if case.service == Service::Lock(HeldUntil::Session) {
            state
                .locks
                .keep_alive(now + case.lease, |it| state.nodes[it].reaches_leader);
        }
        self.changed.notify_waiters();
    }

    fn take_over(&self, state: &mut State, leader: usize, leaderless_since: Millis) {
        if leader != state.leader {
            state.facts.push((self.now(), Fact::Failover(leader)));
        }
        (state.leader, state.leaderless_since) = (leader, None);
        state.nodes[leader].claims_to_lead = true;
        state.takeovers.push(self.now());
        if self.case.defect == Some(Defect::Forgets) {
            state
                .store
                .forget_since(leaderless_since.saturating_sub(1_000));
            state.locks.forget();
        } else if self.case.defect == Some(Defect::Leaks) {
            state.locks.leaks = 3;
        } else if self.case.defect == Some(Defect::JamsObject) && state.takeovers.len() == 1 {
            state.jammed = state.store.last_updated.clone();
        }
    }

    pub(super) fn set_state(&self, index: usize, state: NodeState, had: Option<Duration>) {
        let mut world = self.lock();
        let node = &mut world.nodes[index];
        node.absence.take_if(|_| state == NodeState::Starting);
        let event = NodeEvent {
            node: self.ids[index].clone(),
            state,
            pid: node.pid,
            detail: node
                .absence
                .map(|it| it.describe("exit code 0"))
                .unwrap_or_default(),
            had: had.map(nanos),
        };
        node.state = state;
        if matches!(
            state,
            NodeState::Killed | NodeState::Stopped | NodeState::Died
        ) {
            (node.pid, node.claims_to_lead) = (None, false);
        }
        world.events.as_ref().unwrap().send(event).unwrap();
        drop(world);
        self.exchange_heartbeats();
    }

    pub(super) fn stop(&self) {
        let present = self.ids.iter().filter(|it| self.absence(it).is_none());
        present.for_each(|it| self.set_state(self.index(it), NodeState::Stopped, None));
        self.lock().events = None;
    }

    /// Applies a signal, which takes a moment. `change` gives the next state of the running node.
    async fn signal(&self, node: &str, change: impl Fn(&Node) -> NodeState) -> Result<(), String> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let before = self.lock().nodes[self.index(node)].clone();
        before.pid.ok_or("the node is not running")?;
        if change(&before) != before.state {
            self.record_fact(Fact::Signal(self.index(node)));
            self.set_state(self.index(node), change(&before), None);
        }
        Ok(())
    }

    pub(super) fn report_status(&self, node: &str) -> Option<Status> {
        let state = self.lock();
        let members = self
            .ids
            .iter()
            .zip(&state.nodes)
            .filter(|it| it.1.is_member);
        let members = self
            .shape
            .as_ref()
            .map(|_| members.map(|it| it.0.clone()).collect());
        let node = &state.nodes[self.index(node)];
        let role = if node.claims_to_lead && self.now() >= self.case.first_election {
            "leader"
        } else {
            "follower"
        };
        (self.case.reports_roles && node.state == NodeState::Ready).then(|| Status {
            ready: true,
            role: role.into(),
            members,
            ..Status::default()
        })
    }
}

impl Processes for World {
    fn state(&self, node: &str) -> NodeState {
        self.lock().nodes[self.index(node)].state
    }

    fn pid(&self, node: &str) -> Option<u32> {
        self.lock().nodes[self.index(node)].pid
    }

    fn kill<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>> {
        Box::pin(async {
            self.signal(node, |_| NodeState::Killed)
                .await
                .map(|()| "signal 9".into())
        })
    }

    fn terminate<'a>(&'a self, node: &'a str) -> Pending<'a, Result<String, String>> {
        self.kill(node)
    }

    fn pause<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(self.signal(node, |_| NodeState::Paused))
    }

    fn resume<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(self.signal(node, |it| match it.state {
            NodeState::Paused if it.ready_at <= self.now() => NodeState::Ready,
            NodeState::Paused => NodeState::Starting,
            other => other,
        }))
    }

    fn start<'a>(&'a self, node: &'a str) -> Pending<'a, Result<u32, String>> {
        Box::pin(async {
            if self.pid(node).is_none() {
                let hangs = self.case.defect == Some(Defect::HangsAtStart)
                    && self.state(node) == NodeState::Killed;
                let (mut state, index) = (self.lock(), self.index(node));
                state.nodes[index].pid = Some(state.new_pid());
                state.nodes[index].ready_at = if hangs {
                    Millis::MAX
                } else {
                    self.now() + self.case.startup
                };
                state
                    .sightings
                    .extend(hangs.then(|| (self.now(), Sighting::HungNode)));
                drop(state);
                self.set_state(index, NodeState::Starting, None);
            }
            Ok(self.pid(node).unwrap())
        })
    }

    fn ready<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async {
            let is_settled = |it: &Node| it.state == NodeState::Ready || it.pid.is_none();
            self.wait_until(|it| is_settled(&it.nodes[self.index(node)]))
                .await;
            self.pid(node)
                .map(drop)
                .ok_or_else(|| "the node has exited".into())
        })
    }

    fn status<'a>(&'a self, node: &'a str) -> Pending<'a, Option<Status>> {
        Box::pin(async { self.report_status(node) })
    }

    fn change_members<'a>(
        &'a self,
        via: &'a NodeId,
        change: &'a MemberChange,
    ) -> Pending<'a, Result<(), String>> {
        Box::pin(self.apply_change(via, change))
    }

    fn lifecycle(&self) -> &dyn NodeLifecycle {
        self
    }

    fn run_command<'a>(
        &'a self,
        node: &'a str,
        _: &'a [String],
    ) -> Pending<'a, Result<String, String>> {
        Box::pin(async { self.run_action(node).map(|()| String::new()) })
    }
}

impl Nodes for World {
    fn ids(&self) -> &[NodeId] {
        &self.ids
    }

    fn address(&self, node: &str) -> Option<SocketAddr> {
        self.fabric.address(CLIENTS, node)
    }

    fn has_roles(&self, _: &str) -> bool {
        self.case.reports_roles
    }

    fn mark_unresponsive(&self, node: &str, time_allowed: Duration) {
        if self.state(node) == NodeState::Starting {
            self.set_state(
                self.index(node),
                NodeState::Unresponsive,
                Some(time_allowed),
            );
        }
    }

    fn wait_all_ready(&self, within: Duration) -> Pending<'_, Result<(), ClusterError>> {
        Box::pin(async move {
            let is_settled = |it: &Node| it.state == NodeState::Ready || it.absence.is_some();
            let ready = self.wait_until(|it| it.nodes.iter().all(is_settled));
            tokio::time::timeout(within, ready).await.map_err(|_| {
                let late = self
                    .ids
                    .iter()
                    .filter(|it| !is_settled(&self.lock().nodes[self.index(it)]));
                let describe = |node| UnreadyNode {
                    node,
                    detail: String::new(),
                    log: PathBuf::new(),
                    taken: None,
                    listens_elsewhere: false,
                    has_literal_ports: false,
                    probe_fault: None,
                };
                ClusterError::NotReady {
                    within,
                    nodes: late.cloned().map(describe).collect(),
                }
            })
        })
    }
}
