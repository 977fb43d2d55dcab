//! Stops, empties and excuses the nodes that leave or join the cluster, or whose files are damaged.

use std::sync::Arc;

use tribunal_nemesis::Pending;
use tribunal_nemesis::context::NodeLifecycle;
use tribunal_nemesis::context::view::ProjectView;
use tribunal_nemesis::faults::disk::files;
use tribunal_results::history::fault::SelfExit;
use tribunal_results::{NodeId, NodeState};
use tribunal_targets::target::membership::MemberShape;

use super::node::ClusterNode;
use super::process_status::TerminationCause;
use super::processes::Cluster;
use super::procfs;

impl ClusterNode {
    async fn retire(self: &Arc<Self>, reason: SelfExit) -> Result<(), String> {
        let _guard = self.lifecycle.lock().await;
        if self.pid().is_ok() {
            let _closing = tribunal_targets::custom::http::InjectedClose::begin();
            self.terminate_locked(TerminationCause::Kill).await?;
        }
        self.status.send_if_modified(|status| {
            let is_retired = status.state == NodeState::Killed || status.will_restart;
            if is_retired {
                status.exit = "stopped by Tribunal".into();
                self.mark_absent(status, reason);
                self.report_state(status, None);
            }
            is_retired
        });
        Ok(())
    }

    async fn empty_directory(&self) -> Result<(), String> {
        let (id, data) = (self.id(), &self.spec.data);
        if !self.is_absent() {
            return Err(format!("{id} has failed, so its files are kept"));
        }
        if data.is_symlink() {
            return Err(format!(
                "the data directory of {id} is a symbolic link; faults do not follow links"
            ));
        }
        if let Ok(disk) = &self.disk {
            disk.released().await?;
            disk.settle();
        }
        match &self.view {
            Some(view) => view.files.empty()?,
            None if data.exists() => files::empty(data)?,
            None => {}
        }
        if let Ok(disk) = &self.disk {
            disk.forget_names();
        }
        Ok(())
    }
}

impl NodeLifecycle for Cluster {
    fn member_shape(&self) -> Option<&MemberShape> {
        self.context.members.as_ref()
    }

    fn absence(&self, node: &str) -> Option<SelfExit> {
        self.find_node(node).ok()?.status.borrow().absence
    }

    fn allow_exit(&self, node: &str, reason: Option<SelfExit>) {
        if let Ok(node) = self.find_node(node) {
            node.status.send_modify(|it| it.past.allowed_exit = reason);
        }
    }

    fn retire<'a>(&'a self, node: &'a str, reason: SelfExit) -> Pending<'a, Result<(), String>> {
        Box::pin(async move { self.require_node(node)?.retire(reason).await })
    }

    fn prepare_join<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(async move {
            let node = self.require_node(node)?;
            node.empty_directory().await?;
            let state = self.context.target.member_state();
            state.iter().for_each(|it| it.prepare_join(&node.spec));
            Ok(())
        })
    }

    fn end_join(&self, node: &str) {
        self.allow_exit(node, None);
        if let Ok(node) = self.find_node(node)
            && let (Ok(disk), true) = (&node.disk, node.settings.has_durable_setup)
        {
            disk.settle();
        }
    }

    fn project_view(&self, node: &str) -> Option<&ProjectView> {
        Some(&self.find_node(node).ok()?.view.as_ref()?.files)
    }

    fn list_processes(&self, node: &str) -> Vec<u32> {
        let pid = self.find_node(node).and_then(|it| it.pid());
        pid.into_iter().flat_map(procfs::node_members).collect()
    }

    fn may_share_channel(&self, group: &str) -> bool {
        self.shares_channel(group).unwrap_or(true)
    }

    fn set_members(&self, members: &[NodeId]) {
        let state = self.context.target.member_state();
        state.iter().for_each(|it| it.set_members(members));
    }

    fn position<'a>(&'a self, node: &'a str) -> Pending<'a, Option<u64>> {
        Box::pin(async move {
            let (node, target) = (self.find_node(node).ok()?, &self.context.target);
            let report = (target.has_replica_report(node.id()))
                .then(|| target.replica_report(node.id(), node.location.probe));
            report?.await?.applied
        })
    }
}
