//! Groups with `system`, which run a ready-made server instead of a command.

use tribunal_results::NodeId;

use super::CommandSystem;
use crate::node::{Launch, NodeSpec, StopMethod};
use crate::target::dependency::DependencyServer;
use crate::target::program::PATH_ADVICE;

impl CommandSystem {
    pub(super) fn server_of(&self, node: &NodeId) -> Option<&'static DependencyServer> {
        self.groups.iter().find(|group| group.has(node))?.server()
    }

    pub(super) fn check_servers_installed(&self) -> Result<(), String> {
        for group in &self.groups {
            if let (Some(name), Some(server)) = (&group.name, group.server()) {
                (server.check_installed)().map_err(|reason| {
                    // A group has no option for the path.
                    let reason = reason.trim_end_matches(PATH_ADVICE);
                    format!("the group `{name}` needs {}: {reason}", server.name)
                })?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the node runs a command.
    pub(super) fn server_launch(&self, spec: &NodeSpec) -> Option<Launch> {
        let group = self.groups.iter().find(|group| group.has(&spec.id))?;
        let server = group.server()?;
        // The server must not take other groups for its peers. Erlang allows no dot in a name.
        let alone = NodeSpec {
            id: "n1".into(),
            nodes: vec!["n1".into()],
            peers: Vec::new(),
            ..spec.clone()
        };
        Some(Launch {
            stop: StopMethod::Signal(server.stop_signal as i32),
            ..(server.launch)(&alone, &group.settings)
        })
    }
}
