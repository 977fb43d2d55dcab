//! What the faults that damage a node's files have in common: they spare a majority, and heal by
//! restarting or replacing their nodes.

use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json};
use tribunal_results::NodeState;
use tribunal_results::options::OptionError;

use super::repair;
use crate::context::{FaultContext, NodeResults};
use crate::fault::Injection;
use crate::faults::aim::NodeSelector;
use crate::faults::process::{AffectedNode, ProcessFault};
use crate::profile::FaultProfile;

/// A fault that changes bytes which a node has synced. Its items are those of [`ProcessFault`].
pub(crate) trait DamageFault: Send + Sync + 'static {
    const NAME: &'static str;
    const ABOUT: &'static str;
    const COLOUR: &'static str;
    const NODES: NodeSelector = NodeSelector::Random;
    type Options: DeserializeOwned + JsonSchema + Send + Sync + 'static;

    fn check(_options: &Self::Options) -> Result<(), OptionError> {
        Ok(())
    }

    fn draw(_options: &Self::Options, _rng: &mut Pcg64Mcg) -> Map<String, Json> {
        Map::new()
    }

    /// Damages the files of one node, and [records](repair::record) that. Returns the evidence.
    fn inject(node: AffectedNode) -> impl Future<Output = Result<Json, String>> + Send;

    fn heal(node: AffectedNode) -> impl Future<Output = Result<Json, String>> + Send {
        async move { repair::heal(&node).await }
    }
}

/// Adapts a [`DamageFault`] to [`ProcessFault`].
pub(crate) struct DamageFaultWrapper<F>(pub(crate) F);

impl<F: DamageFault> ProcessFault for DamageFaultWrapper<F> {
    const NAME: &'static str = F::NAME;
    const ABOUT: &'static str = F::ABOUT;
    const COLOUR: &'static str = F::COLOUR;
    const PROFILE: FaultProfile = FaultProfile::DATA_DAMAGE;
    const NODES: NodeSelector = F::NODES;
    type Options = F::Options;

    fn check(options: &Self::Options) -> Result<(), OptionError> {
        F::check(options)
    }

    fn choose(
        options: &Self::Options,
        nodes: &NodeSelector,
        context: &FaultContext,
        rng: &mut Pcg64Mcg,
    ) -> Result<Injection, String> {
        repair::choose_nodes(F::NAME, nodes, F::draw(options, rng), context, rng)
    }

    async fn inject(node: AffectedNode) -> Result<Json, String> {
        F::inject(node).await
    }

    async fn heal(node: AffectedNode) -> Result<Json, String> {
        F::heal(node).await
    }

    /// A node that refuses to start has no new process id, but has met the damage.
    fn took_effect(injection: &Injection, context: &FaultContext, _: &NodeResults<Json>) -> bool {
        let mut nodes = injection.nodes.iter();
        nodes.any(|node| context.processes.state(node) != NodeState::Died)
    }
}
