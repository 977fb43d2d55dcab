//! Brings the members to a goal, one step at a time, as an operator would.
//!
//! Each step follows from what the leader reports, because the leader may change, and a request that
//! failed may still have acted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::{Value as Json, json};
use tokio::time::{Instant, sleep, timeout};
use tribunal_results::history::endpoint::group_name;
use tribunal_results::history::fault::{INCOMPLETE, SelfExit};
use tribunal_results::history::operator::{ADDING, Attempt, CHANGES, REMOVING};
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::MemberChange;
use tribunal_targets::target::membership::JoinOrder;
use tribunal_targets::target::short_command::CommandTracker;

use crate::context::members::Standing;
use crate::context::{FaultContext, WAIT_MIN, WaitLimits, query_roles};

/// How often a pending request checks that its node still leads.
const LEADER_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum and maximum pause between polls of the leader. Within these limits, the pause is as long
/// as the last poll took, so that a slow system still has time for its clients.
const POLL_PAUSE: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(100)];
/// The pause before a request is repeated, or a node that has exited is started again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// After this many starts, a node counts as unable to run with its data.
const STARTS_MAX: u32 = 3;
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// What a change has done.
#[derive(Debug, Default)]
pub(crate) struct ChangeReport {
    /// Such as `add n4`.
    pub(crate) steps: Vec<String>,
    attempts: Vec<Attempt>,
    /// Why the goal was not reached. It may still be reached later.
    pub(crate) error: Option<String>,
}

impl ChangeReport {
    pub(crate) fn to_proof(&self, goal: &[NodeId]) -> Json {
        let mut proof = json!({ "steps": self.steps, CHANGES: self.attempts });
        match &self.error {
            None => proof["confirmed"] = json!(goal),
            Some(error) => (proof[INCOMPLETE], proof["pending"]) = (json!(error), json!(goal)),
        }
        proof
    }
}

/// Changes the members to `goal`, and waits until every joiner has caught up. With `stops_first`, a
/// node is stopped before its removal.
pub(crate) async fn change_to(
    context: &FaultContext,
    goal: &[NodeId],
    stops_first: bool,
) -> ChangeReport {
    let change_lock = context.tasks.member_turn();
    let _only_change = change_lock.lock().await;
    context.with_roster(|roster| {
        roster.goal = Some(goal.to_vec());
        roster.reached_at = None;
    });
    let mut change = Change {
        context,
        goal,
        order: context.lifecycle().member_shape().map(|shape| shape.order),
        stops_first,
        pending: None,
        last_result: "no leader reported the cluster's `members`".into(),
        tracker: CommandTracker::default(),
        starts: BTreeMap::new(),
        added: BTreeSet::new(),
        broken: BTreeSet::new(),
        removal_positions: BTreeMap::new(),
        report: ChangeReport::default(),
    };
    // Each step, which adds or removes one member, gets the whole time limit.
    let is_hopeless = context.with_roster(|roster| roster.has_timed_out && !roster.has_joined);
    let limits = WaitLimits::with_timeout(if is_hopeless {
        2 * WAIT_MIN
    } else {
        context.wait_limit()
    });
    // This is more than enough to remove and add every node.
    let steps_max = 2 * context.nodes.len() + 2;
    for _ in 0..steps_max {
        let result = context.wait_for(limits, change.finish_step()).await;
        context.with_roster(|roster| {
            roster.awaited = None;
            roster.has_timed_out |= result.is_err();
        });
        let error = match result {
            Ok(Ok(Progress::Done)) => {
                context.with_roster(|roster| roster.reached_at = Some(Instant::now()));
                return change.report;
            }
            Ok(Ok(Progress::StepDone | Progress::Waiting)) => continue,
            Ok(Err(error)) => error,
            Err(ending) => {
                let command = change.tracker.unfinished_command();
                let note =
                    command.map_or_else(String::new, |name| format!("; {name} did not finish"));
                let last_result = &change.last_result;
                format!("the membership change {ending} (`recovery`): {last_result}{note}")
            }
        };
        return change.give_up(error).await;
    }
    let error = format!("the members keep changing; last: {}", change.last_result);
    change.give_up(error).await
}

enum Progress {
    Waiting,
    StepDone,
    Done,
}

struct Change<'a> {
    context: &'a FaultContext,
    goal: &'a [NodeId],
    /// `None` for a built-in target, whose nodes keep running.
    order: Option<JoinOrder>,
    stops_first: bool,
    /// The step that has begun, and when.
    pending: Option<(MemberChange, Instant)>,
    last_result: String,
    /// Follows the command of the latest request.
    tracker: CommandTracker,
    /// How often each node was started since it was emptied, and when last.
    starts: BTreeMap<NodeId, (u32, Instant)>,
    /// The nodes that it has tried to add, and those that have then failed to run.
    added: BTreeSet<NodeId>,
    broken: BTreeSet<NodeId>,
    /// How far the others were when each node was first seen to be removed.
    removal_positions: BTreeMap<NodeId, Option<u64>>,
    report: ChangeReport,
}

fn describe(step: &MemberChange) -> String {
    match step {
        MemberChange::Add(node) => format!("add {node}"),
        MemberChange::Remove(node) => format!("remove {node}"),
    }
}

impl Change<'_> {
    async fn finish_step(&mut self) -> Result<Progress, String> {
        let start = Instant::now();
        loop {
            let awaited = Some((self.last_result.clone(), start));
            self.context.with_roster(|roster| roster.awaited = awaited);
            // A member that is down may be needed to elect a leader.
            self.start_absent_members().await?;
            let poll_start = Instant::now();
            let roles = query_roles(self.context).await;
            let pause = poll_start.elapsed().clamp(POLL_PAUSE[0], POLL_PAUSE[1]);
            let members = roles.members.unwrap_or_default();
            let is_peer = |it: &&NodeId| {
                self.goal
                    .iter()
                    .any(|node| group_name(node) == group_name(it))
            };
            if let Some(unknown) = members.iter().find(|it| !self.context.nodes.contains(it)) {
                self.last_result =
                    format!("the member `{unknown}` is neither the name nor the address of a node");
            } else if let Some(leader) = roles
                .leaders
                .iter()
                .find(is_peer)
                .filter(|_| !members.is_empty())
            {
                match self.advance(leader, &members).await? {
                    Progress::Waiting => {}
                    progress => return Ok(progress),
                }
            }
            sleep(pause).await;
        }
    }

    async fn advance(&mut self, leader: &NodeId, members: &[NodeId]) -> Result<Progress, String> {
        self.context.lifecycle().set_members(members);
        let next = self.find_next_step(members).await;
        if let Some((step, _)) = self
            .pending
            .take_if(|(step, _)| Some(&*step) != next.as_ref())
        {
            let is_done = match &step {
                MemberChange::Add(node) => {
                    self.added.contains(node)
                        && members.contains(node)
                        && self.context.standing(node).is_none()
                }
                MemberChange::Remove(node) => !members.contains(node),
            };
            if is_done {
                self.note_attempt(&step, None);
            }
            return Ok(Progress::StepDone);
        }
        let Some(step) = next else {
            return self.stop_spare(members).await;
        };
        if let MemberChange::Add(node) = &step
            && !members.contains(node)
            && self.context.is_unchanged(node)
        {
            self.bring_back(leader, node).await;
            return Ok(Progress::Waiting);
        }
        if self.pending.is_none() {
            self.report.steps.push(describe(&step));
            self.pending = Some((step.clone(), Instant::now()));
        }
        match &step {
            MemberChange::Add(node) if members.contains(node) => {
                self.last_result = format!("{node} was added, but has not caught up");
            }
            MemberChange::Add(node) => self.add(leader, node, members).await?,
            MemberChange::Remove(node) => self.remove(leader, node).await?,
        }
        Ok(Progress::Waiting)
    }

    /// Replaces broken members first, and otherwise adds before it removes, so that a quorum remains.
    async fn find_next_step(&self, members: &[NodeId]) -> Option<MemberChange> {
        let context = self.context;
        for node in members {
            if context.has_join() && self.has_refused_files(node) {
                context.set_standing(node, Standing::Broken);
            }
            if context.standing(node) == Some(Standing::Broken) {
                return Some(MemberChange::Remove(node.clone()));
            }
        }
        for node in self.goal.iter().filter(|it| members.contains(it)) {
            if !self.has_caught_up(node).await {
                return Some(MemberChange::Add(node.clone()));
            }
        }
        let missing = self.goal.iter().find(|node| !members.contains(node));
        let excess = members.iter().find(|node| !self.goal.contains(node));
        (missing.cloned().map(MemberChange::Add)).or(excess.cloned().map(MemberChange::Remove))
    }

    /// Whether the node is down because of damaged files that it still has.
    fn has_refused_files(&self, node: &NodeId) -> bool {
        self.context.lifecycle().absence(node) == Some(SelfExit::Refusal)
            && self.context.with_roster(|it| it.damage.contains_key(node))
    }

    /// Whether a member is no joiner any more.
    async fn has_caught_up(&self, node: &NodeId) -> bool {
        let context = self.context;
        let target = match context.standing(node) {
            Some(Standing::Joining(Some(target))) => Some(target),
            Some(Standing::Joining(None) | Standing::Emptied) => {
                context.position_of_peers(node).await
            }
            _ => return true,
        };
        context.set_standing(node, Standing::Joining(target));
        let is_ready = context.processes.state(node) == NodeState::Ready;
        if !is_ready || (target.is_some() && context.position(node).await < target) {
            return false;
        }
        context.lifecycle().end_join(node);
        context.with_roster(|it| {
            it.has_joined |= self.added.contains(node);
            it.standings.remove(node);
        });
        true
    }

    async fn start_absent_members(&mut self) -> Result<(), String> {
        let context = self.context;
        for node in context.current_members().unwrap_or_default() {
            let is_down = context.is_absent(&node) && !self.has_refused_files(&node);
            // The leader may still list a node that has just exited on its removal.
            let is_overdue = self.find_removal_third().is_some_and(|it| it > 0);
            let is_needed = self.goal.contains(&node) || (is_overdue && !self.is_time_to_stop());
            if is_down && is_needed && context.standing(&node) != Some(Standing::Broken) {
                if self.goal.contains(&node) && context.standing(&node) == Some(Standing::Leaving) {
                    context.set_standing(&node, Standing::Joining(None));
                }
                self.start(&node).await?;
            }
        }
        Ok(())
    }

    /// Starts an absent node, unless it was started a moment ago, or too often.
    async fn start(&mut self, node: &NodeId) -> Result<(), String> {
        let context = self.context;
        let (count, last) = self
            .starts
            .get(node)
            .map_or((0, None), |it| (it.0, Some(it.1)));
        if !context.is_absent(node)
            || last.is_some_and(|it| it.elapsed() < RETRY_PAUSE * (1 << count))
        {
            return Ok(());
        }
        if count < STARTS_MAX {
            self.starts
                .insert(node.clone(), (count + 1, Instant::now()));
            return context.processes.start(node).await.map(drop);
        }
        if !context.has_join() {
            return Err(format!(
                "{node} exits when it restarts with its old data; set `members.join`, so that it returns empty"
            ));
        }
        context.set_standing(node, Standing::Broken);
        self.last_result =
            format!("{node} exits after each start with `members.join`; see its log");
        match self.broken.insert(node.clone()) {
            true => Ok(()),
            false => Err(self.last_result.clone()),
        }
    }

    /// Waits for the system to take back a member that it has dropped by itself, or else adds it again. It
    /// keeps its data.
    async fn bring_back(&mut self, leader: &NodeId, node: &NodeId) {
        if !self.context.is_return_overdue(node) {
            self.last_result = format!("the system has dropped {node}, and has not taken it back");
            return;
        }
        let step = format!("add {node} again, which the system has dropped");
        if !self.report.steps.contains(&step) {
            self.report.steps.push(step);
        }
        self.request(leader, &MemberChange::Add(node.clone())).await;
    }

    async fn add(
        &mut self,
        leader: &NodeId,
        node: &NodeId,
        members: &[NodeId],
    ) -> Result<(), String> {
        let (context, lifecycle) = (self.context, self.context.lifecycle());
        if !context.has_join() {
            context.set_standing(node, Standing::Joining(None));
        } else if context.standing(node) != Some(Standing::Emptied) {
            let is_founder = context
                .founders()
                .is_some_and(|founders| founders.contains(node));
            let was_member = is_founder || context.standing(node).is_some();
            if was_member && !self.is_removal_known(node, members).await {
                self.last_result = format!("most members still list {node}");
                return Ok(());
            }
            lifecycle.retire(node, SelfExit::Removal).await?;
            lifecycle.prepare_join(node).await?;
            lifecycle.allow_exit(node, Some(SelfExit::FailedJoin));
            if let Some(is_new) = context.processes.has_new_version(leader) {
                context.processes.choose_version(node, is_new)?;
            }
            context.with_roster(|it| it.damage.remove(node));
            context.set_standing(node, Standing::Emptied);
            self.starts.remove(node);
            context.with_roster(|roster| roster.accepted.remove(node));
        }
        self.added.insert(node.clone());
        lifecycle.set_members(&[members, std::slice::from_ref(node)].concat());
        // A learner is not listed before it has started, and a further request has promoted it.
        if self.order != Some(JoinOrder::AddFirst)
            || context.with_roster(|roster| roster.accepted.contains(node))
        {
            self.start(node).await?;
        }
        if self.request(leader, &MemberChange::Add(node.clone())).await {
            context.with_roster(|roster| roster.accepted.insert(node.clone()));
            self.start(node).await?;
        }
        Ok(())
    }

    /// Some systems remove only a node that runs, and others only one that is down. So the second third of
    /// the time tries the other order.
    fn is_time_to_stop(&self) -> bool {
        self.find_removal_third()
            .is_none_or(|third| self.stops_first != (third == 1))
    }

    /// In which third of its time limit the pending removal is, from 0.
    fn find_removal_third(&self) -> Option<u128> {
        let Some((MemberChange::Remove(_), since)) = &self.pending else {
            return None;
        };
        Some(3 * since.elapsed().as_nanos() / self.context.wait_limit().as_nanos().max(1))
    }

    async fn remove(&mut self, leader: &NodeId, node: &NodeId) -> Result<(), String> {
        let (context, lifecycle) = (self.context, self.context.lifecycle());
        if self.order.is_some() && context.standing(node) != Some(Standing::Broken) {
            context.set_standing(node, Standing::Leaving);
            lifecycle.allow_exit(node, Some(SelfExit::Removal));
            if self.is_time_to_stop() && !context.is_absent(node) {
                lifecycle.retire(node, SelfExit::Removal).await?;
                if node == leader {
                    return Ok(());
                }
            }
        }
        self.request(leader, &MemberChange::Remove(node.clone()))
            .await;
        Ok(())
    }

    /// Returns whether the leader has accepted the request.
    async fn request(&mut self, leader: &NodeId, step: &MemberChange) -> bool {
        let (context, text) = (self.context, describe(step));
        // The time may run out while the request is pending.
        if !self.last_result.starts_with(&text) {
            self.last_result = format!("{text}: {leader} did not confirm it");
        }
        let other_leader = async {
            loop {
                sleep(LEADER_POLL_INTERVAL).await;
                let leaders = query_roles(context).await.leaders;
                if leaders
                    .iter()
                    .find(|it| group_name(it) == group_name(leader))
                    .is_some_and(|it| it != leader)
                {
                    return;
                }
            }
        };
        let answer = tokio::select! {
            biased;
            answer = self.tracker.track(context.processes.change_members(leader, step)) => answer,
            () = other_leader => return false,
        };
        if let Err(reason) = &answer {
            self.last_result = format!("{text}: {reason}");
            sleep(RETRY_PAUSE).await;
        }
        answer.is_ok()
    }

    /// Whether most members no longer list the node. Until then, its vote and its data may be needed.
    /// A member that lists nobody must have got as far as the others were at the removal.
    async fn is_removal_known(&mut self, node: &NodeId, members: &[NodeId]) -> bool {
        let (context, processes, mut count) = (self.context, &self.context.processes, 0);
        let position = match self.removal_positions.get(node) {
            Some(position) => *position,
            None => context.position_of_peers(node).await,
        };
        self.removal_positions.insert(node.clone(), position);
        for member in members
            .iter()
            .filter(|it| processes.state(it) == NodeState::Ready)
        {
            let status = timeout(STATUS_TIMEOUT, processes.status(member)).await;
            count += usize::from(match status.ok().flatten().map(|it| it.members) {
                Some(Some(listed)) if !listed.is_empty() => !listed.contains(node),
                Some(_) => context.position(member).await >= position,
                None => false,
            });
        }
        2 * count > members.len()
    }

    /// A removed founder runs on until it returns, so that clients can try it. The spare must not.
    async fn stop_spare(&mut self, members: &[NodeId]) -> Result<Progress, String> {
        let context = self.context;
        if context.founders().as_deref() == Some(self.goal) {
            for node in self.list_outsiders(members) {
                if !context.is_absent(&node) && !self.is_removal_known(&node, members).await {
                    self.last_result = format!("most members still list {node}");
                    return Ok(Progress::Waiting);
                }
                context.lifecycle().retire(&node, SelfExit::Removal).await?;
            }
        }
        Ok(Progress::Done)
    }

    fn list_outsiders(&self, members: &[NodeId]) -> Vec<NodeId> {
        let changed = self
            .context
            .with_roster(|it| Vec::from_iter(it.standings.keys().cloned()));
        changed
            .into_iter()
            .filter(|it| !members.contains(it))
            .collect()
    }

    fn note_attempt(&mut self, step: &MemberChange, error: Option<String>) {
        let label = match step {
            MemberChange::Add(_) => ADDING,
            MemberChange::Remove(_) => REMOVING,
        };
        let label = label.into();
        self.report.attempts.push(Attempt { label, error });
    }

    /// Stops the nodes that would otherwise be blamed for not serving: those that are no members, and a
    /// joiner whose commands have never worked.
    async fn give_up(mut self, error: String) -> ChangeReport {
        let context = self.context;
        let members = context.current_members().unwrap_or_default();
        let step = self.pending.take().map(|it| it.0);
        let missing = (self.goal.iter()).find(|it| !members.contains(it) || context.is_absent(it));
        let excess = members.iter().find(|node| !self.goal.contains(node));
        let needed =
            (missing.cloned().map(MemberChange::Add)).or(excess.cloned().map(MemberChange::Remove));
        if let Some(step) = step.or(needed).filter(|_| !context.is_interrupted()) {
            self.note_attempt(&step, Some(error.clone()));
        }
        let (standings, has_joined) =
            context.with_roster(|it| (it.standings.clone(), it.has_joined));
        for (node, standing) in standings.into_iter().filter(|_| self.order.is_some()) {
            let is_unproven = standing != Standing::Leaving && !has_joined && context.has_join();
            if (is_unproven || !members.contains(&node))
                && let Err(reason) = context
                    .lifecycle()
                    .retire(&node, SelfExit::FailedJoin)
                    .await
            {
                tracing::warn!("cannot stop {node}, which is no member: {reason}");
            }
        }
        self.report.error = Some(error);
        self.report
    }
}
