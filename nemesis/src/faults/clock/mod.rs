//! Faults that skew the clocks of node processes. Each implements [`ClockFault`].

pub mod clock_drift;
pub mod clock_jump;
pub mod clock_strobe;

use std::collections::BTreeMap;

use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::history::fault::UNTRANSLATED_DEADLINES;
use tribunal_results::options::{OptionError, OptionsSchema};
use tribunal_targets::Pending;

use super::aim::{NodeSelector, running};
use super::process::{add_shortfall, injected, proof_of};
use super::split_options;
use crate::context::clocks::{ClockKind, Skew};
use crate::context::{FaultContext, on_each};
use crate::fault::{
    FaultRequirement, HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault,
    build_chooser,
};
use crate::profile::{FaultClass, FaultProfile, FaultScope, FaultTolerance};

/// A fault that skews the clocks of some nodes. It also accepts the options `nodes` and `clocks`.
pub trait ClockFault: Send + Sync {
    /// Options besides `nodes` and `clocks`.
    type Options: DeserializeOwned + JsonSchema + Default + Send + Sync + 'static;

    /// See [`RegisteredFault::name`].
    const NAME: &'static str;
    /// See [`RegisteredFault::about`].
    const ABOUT: &'static str;
    /// See [`RegisteredFault::colour`].
    const COLOUR: &'static str;

    /// Checks the options.
    ///
    /// # Errors
    /// Returns the path of the first invalid option, and the problem with it.
    fn check(options: &Self::Options) -> Result<(), OptionError>;

    /// Samples the skew of these clocks for one node. Returns the skew and a description of it, such as `by +3s`.
    fn draw(options: &Self::Options, clocks: &[ClockKind], rng: &mut Pcg64Mcg) -> (Skew, String);
}

/// Selects the nodes, and which of their clocks to skew.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct ClockSelector {
    /// The nodes whose clocks are changed.
    #[schemars(extend("default" = "random"))]
    nodes: NodeSelector,
    /// The clocks to change.
    #[serde(deserialize_with = "deserialize_clocks")]
    clocks: Vec<ClockKind>,
}

fn deserialize_clocks<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<ClockKind>, D::Error> {
    let clocks = Vec::deserialize(d)?;
    if clocks.is_empty() {
        return Err(D::Error::custom(
            "must list `realtime`, `monotonic` or both",
        ));
    }
    Ok(clocks)
}

const SELECTOR_FIELDS: [&str; 2] = ["nodes", "clocks"];

impl Default for ClockSelector {
    fn default() -> Self {
        Self {
            nodes: NodeSelector::default(),
            clocks: vec![ClockKind::Realtime],
        }
    }
}

/// Adapts a [`ClockFault`] to [`RegisteredFault`].
#[derive(Debug)]
pub struct ClockFaultWrapper<F>(pub F);

impl<F: ClockFault> RegisteredFault for ClockFaultWrapper<F> {
    fn name(&self) -> &'static str {
        F::NAME
    }

    fn about(&self) -> &'static str {
        F::ABOUT
    }

    fn profile(&self) -> FaultProfile {
        // No drift is safe: a suite does not say whether the system uses leases, and healing a drift
        // makes the wall clock jump.
        let reason = "a correct system may rely on its clocks, as leases do";
        FaultProfile::new(
            FaultClass::Outage,
            FaultScope::Nodes,
            FaultTolerance::OnRequest(reason),
        )
    }

    fn colour(&self) -> &'static str {
        F::COLOUR
    }

    fn needs(&self, _: &Json) -> Option<FaultRequirement> {
        Some(FaultRequirement::Clocks)
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<ClockSelector>().merge(OptionsSchema::of::<F::Options>()))
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let parsed = split_options(options, &SELECTOR_FIELDS, F::check);
        build_chooser(parsed, |selected, context, rng| {
            choose_injection::<F>(selected, context, rng)
        })
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(skew_clocks(injection, context))
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(heal_clocks(injection, context))
    }
}

/// Chooses running nodes, and a skew for each.
fn choose_injection<F: ClockFault>(
    (selector, options): &(ClockSelector, F::Options),
    context: &FaultContext,
    rng: &mut Pcg64Mcg,
) -> Result<Injection, String> {
    let nodes = selector.nodes.choose(context, &running(context), rng);
    if nodes.is_empty() {
        return Err(selector.nodes.no_eligible_node(context));
    }
    let mut skews = BTreeMap::new();
    let mut descriptions = Vec::new();
    for node in &nodes {
        let (skew, description) = F::draw(options, &selector.clocks, rng);
        let clocks = selector.clocks.clone();
        skews.insert(node.to_string(), Skew { clocks, ..skew });
        descriptions.push(format!("{node} {description}"));
    }
    Ok(Injection {
        fault: F::NAME.to_owned(),
        what: format!("{} {}", F::NAME, descriptions.join(", ")),
        nodes,
        links: Vec::new(),
        detail: json!(ClockFaultDetail { skews }),
    })
}

/// Stored in [`Injection::detail`].
#[derive(Serialize, Deserialize)]
struct ClockFaultDetail {
    /// The skew of each node.
    skews: BTreeMap<String, Skew>,
}

/// Skews the clocks of every chosen node, and reads the skew back to verify it.
async fn skew_clocks(injection: &Injection, context: &FaultContext) -> InjectionOutcome {
    let ClockFaultDetail { skews } = match injection.decode_detail() {
        Ok(chosen) => chosen,
        Err(reason) => return InjectionOutcome::Skipped(reason),
    };
    let results = on_each(&injection.nodes, context, |processes, node| {
        let skew = skews.get(&*node).cloned();
        async move {
            let skew = skew.ok_or("the recorded injection has no skew for this node")?;
            let reading = processes.skew(&node, Some(&skew)).await?;
            if reading.skew.as_ref() == Some(&skew) {
                Ok(json!(reading))
            } else {
                Err(format!(
                    "the skew read back from the node differs from the injected one: {}",
                    json!(reading.skew)
                ))
            }
        }
    });
    injected(results.await)
}

/// Removes the skew from every chosen node, and reads the clock state back to verify the removal.
/// The fault took effect if a process read a skewed time, and the skew reached all processes of the
/// node: otherwise, the reader may have been a mere wrapper of an unaffected server. A process that
/// reads its clocks through system calls instead of the vDSO never sees the skew.
async fn heal_clocks(injection: &Injection, context: &FaultContext) -> HealOutcome {
    let results = on_each(&injection.nodes, context, |processes, node| async move {
        let after = processes.skew(&node, None).await?;
        if let Some(remaining) = &after.skew {
            return Err(format!(
                "the node's clock is still skewed: {}",
                json!(remaining)
            ));
        }
        let coverage = processes.clock_coverage(&node)?;
        for (program, reason) in &coverage.unpatched_programs {
            tracing::warn!("{node}: the clock fault did not reach {program}: {reason}");
        }
        Ok(json!({
            "pid": after.pid,
            "moved_readings": after.moved_readings,
            "last_moved_by_ns": after.last_moved_by_ns,
            "readings_by_program": coverage.readings_by_program,
            "unpatched_processes": coverage.unpatched_processes,
            "unpatched_programs": coverage.unpatched_programs,
            "effective": after.moved_readings > 0 && coverage.unpatched_processes == 0,
        }))
    })
    .await;
    let was_effective = |proof: &Json| proof["effective"] == true;
    let bit = results.values().flatten().any(was_effective);
    // This includes the nodes that have exited, perhaps because of such a deadline.
    let untranslated = injection.nodes.iter().find_map(|node| {
        let cause = (context.processes.clock_coverage(node).ok()?).untranslated_deadlines?;
        Some(format!("on {node}, {cause}"))
    });
    let mut proof = proof_of(results);
    if let Some(cause) = untranslated {
        add_shortfall(
            &mut proof,
            &format!("some timed waits may not have followed the clock: {cause}"),
        );
        proof[UNTRANSLATED_DEADLINES] = cause.into();
    }
    HealOutcome { bit, proof }
}
