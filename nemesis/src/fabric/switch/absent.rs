//! Replaces the switch on systems without network namespaces.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use tribunal_results::NodeId;

use crate::fabric::links::link::Link;

earlier_names!(fabric::switch::absent);
pub use super::control::NodeNetwork;

/// Proves that this process has its own network namespace: impossible here.
#[derive(Clone, Copy, Debug)]
pub enum PrivateNetwork {}

/// Why there can be no switch here.
#[derive(Debug)]
pub struct Refusal;

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the network switch cannot be used here: only Linux has network namespaces; use \
             `fabric: proxy`",
        )
    }
}

impl std::error::Error for Refusal {}

/// Always fails: only Linux has network namespaces.
///
/// # Errors
/// Always.
pub const fn enter() -> Result<PrivateNetwork, Refusal> {
    Err(Refusal)
}

/// The network namespace of a node.
#[derive(Debug)]
pub enum NetworkNamespace {}

impl NetworkNamespace {
    /// Moves this thread there.
    ///
    /// # Errors
    /// There is none to move to.
    pub fn enter(&self) -> std::io::Result<()> {
        match *self {}
    }
}

#[derive(Debug)]
pub(super) struct Switch {
    pub(super) homes: BTreeMap<NodeId, NodeNetwork>,
}

impl Switch {
    pub(super) fn start(
        private: PrivateNetwork,
        _: &[NodeId],
        _: impl Fn(Option<&NodeId>, Option<&NodeId>) -> Option<Arc<Link>>,
    ) -> std::io::Result<Self> {
        match private {}
    }

    pub(super) const fn wake(&self) {}

    pub(super) async fn close(&self) {}
}
