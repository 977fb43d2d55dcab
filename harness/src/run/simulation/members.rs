//! The members of the model, and the commands that an operator runs.

use std::time::Duration;

use tribunal_nemesis::Pending;
use tribunal_nemesis::context::NodeLifecycle;
use tribunal_results::NodeState;
use tribunal_results::history::fault::SelfExit;
use tribunal_targets::MemberChange;
use tribunal_targets::target::membership::{JoinOrder, MemberShape};

use super::case::{Defect, Millis};
use super::world::{Fact, Sighting, State, World};

/// For how long after a takeover a leader refuses changes.
const CHANGE_DELAY: Millis = 2_000;

impl World {
    fn fail(&self, sighting: Sighting) -> Result<(), String> {
        self.lock().sightings.push((self.now(), sighting));
        Err("internal error".into())
    }

    pub(super) async fn apply_change(
        &self,
        via: &str,
        change: &MemberChange,
    ) -> Result<(), String> {
        tokio::time::sleep(Duration::from_millis(self.case.latency)).await;
        let (MemberChange::Add(node) | MemberChange::Remove(node)) = change;
        let (index, is_added) = (self.index(node), matches!(change, MemberChange::Add(_)));
        if is_added && self.case.defect == Some(Defect::NeverAdds) {
            return self.fail(Sighting::FailedWork);
        }
        let mut state = self.lock();
        let is_settled = state
            .takeovers
            .last()
            .is_none_or(|it| self.now() >= it + CHANGE_DELAY);
        if state.leader != self.index(via) || state.leaderless_since.is_some() || !is_settled {
            return Err("the cluster is unhealthy".into());
        }
        (state.nodes[index].is_member, state.nodes[index].dropped_at) = (is_added, None);
        self.record_members(&mut state);
        // A removed leader steps down, and may never answer.
        let has_left = !is_added && state.leader == index;
        state.nodes[index].claims_to_lead &= !has_left;
        if has_left {
            Err("the connection was closed".into())
        } else {
            Ok(())
        }
    }

    pub(super) fn run_action(&self, node: &str) -> Result<(), String> {
        let (node, has_failed_over) = {
            let state = self.lock();
            (
                state.nodes[self.index(node)].clone(),
                !state.takeovers.is_empty(),
            )
        };
        match self.case.defect {
            Some(Defect::ActionNeverWorks) => self.fail(Sighting::FailedWork),
            Some(Defect::ActionBreaks) if has_failed_over => self.fail(Sighting::FailedWork),
            _ if !node.reaches_leader => Err("there is no leader".into()),
            defect => {
                let is_first = self
                    .lock()
                    .facts
                    .iter()
                    .all(|(_, fact)| *fact != Fact::Action);
                let fails = is_first && defect == Some(Defect::ActionForgetsAndFails);
                self.record_fact(Fact::Action);
                if fails || defect == Some(Defect::ActionForgets) {
                    let mut state = self.lock();
                    state.store.forget_since(self.now().saturating_sub(1_000));
                    state.locks.forget();
                }
                if fails {
                    return Err("exit code 1".into());
                }
                Ok(())
            }
        }
    }

    fn record_members(&self, state: &mut State) {
        let nodes = self.ids.iter().zip(&state.nodes);
        let members = nodes
            .filter(|(_, node)| node.is_member)
            .map(|(id, _)| id.clone());
        state
            .facts
            .push((self.now(), Fact::Members(members.collect())));
    }

    /// As in Consul, the leader drops a member that is down, if two others remain.
    pub(super) fn drop_dead_members(&self) {
        let (state, now) = (&mut *self.lock(), self.now());
        let Some(delay) = self
            .case
            .rejoin_delay
            .filter(|_| state.leaderless_since.is_none())
        else {
            return;
        };
        for index in 0..self.ids.len() {
            let members = state.nodes.iter().filter(|node| node.is_member).count();
            let node = &mut state.nodes[index];
            let was_member = node.is_member;
            match (node.state, node.dropped_at) {
                (NodeState::Killed, None) if node.is_member && members > 2 => {
                    (node.is_member, node.dropped_at) = (false, Some(now));
                }
                (NodeState::Ready, Some(since)) if now - since >= delay => {
                    (node.is_member, node.dropped_at) = (true, None);
                }
                (NodeState::Ready, _) | (_, None) => {}
                (_, Some(_)) => node.dropped_at = Some(now),
            }
            if node.is_member != was_member {
                self.record_members(state);
            }
        }
    }

    /// As in etcd, a node that must be added first exits when it finds that it is no member.
    pub(super) fn exit_outsiders(&self) {
        let must_be_member = self.case.join == Some(JoinOrder::AddFirst);
        for index in (0..self.ids.len()).filter(|_| must_be_member) {
            let node = self.lock().nodes[index].clone();
            if node.state == NodeState::Ready && !node.is_member {
                self.stop_node(index, node.allowed_exit);
            }
        }
    }

    fn stop_node(&self, index: usize, absence: Option<SelfExit>) {
        self.lock().nodes[index].absence = absence;
        let state = absence.map_or(NodeState::Died, |_| NodeState::Stopped);
        self.set_state(index, state, None);
    }
}

impl NodeLifecycle for World {
    fn member_shape(&self) -> Option<&MemberShape> {
        self.shape.as_ref()
    }

    fn absence(&self, node: &str) -> Option<SelfExit> {
        self.lock().nodes[self.index(node)].absence
    }

    fn allow_exit(&self, node: &str, reason: Option<SelfExit>) {
        self.lock().nodes[self.index(node)].allowed_exit = reason;
    }

    fn retire<'a>(&'a self, node: &'a str, reason: SelfExit) -> Pending<'a, Result<(), String>> {
        if self.absence(node).is_none() {
            self.stop_node(self.index(node), Some(reason));
        }
        Box::pin(async { Ok(()) })
    }

    fn prepare_join<'a>(&'a self, name: &'a str) -> Pending<'a, Result<(), String>> {
        if self.lock().nodes[self.index(name)].dropped_at.is_some() {
            self.record_fact(Fact::ErasedMember(self.index(name)));
        }
        let node = &mut self.lock().nodes[self.index(name)];
        assert!(
            !node.is_member && node.pid.is_none(),
            "{name} is still needed"
        );
        (node.synced, node.was_away) = (1, false);
        Box::pin(async { Ok(()) })
    }

    fn position<'a>(&'a self, node: &'a str) -> Pending<'a, Option<u64>> {
        Box::pin(async { Some(self.lock().nodes[self.index(node)].synced) })
    }
}
