//! Lets one kind of message between replicas overtake a rare one, such as a vote.
//!
//! Each injection takes the pair of kinds that has been tried least, and repeats it until it is healed.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::NodeId;
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;
use tribunal_targets::custom::command::groups::group_of;

use super::{Direction, links_of};
use crate::context::FaultContext;
use crate::fabric::MessagePair;
use crate::fault::{
    HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault, build_chooser,
};
use crate::faults::NoOptions;
use crate::profile::{FaultPriority, FaultProfile, FaultScope};
use crate::rng::stream;

/// The fault `overtake`.
#[derive(Debug)]
pub(crate) struct Overtake;

/// The `detail` of an injection.
#[derive(Debug, Serialize, Deserialize)]
struct OvertakeDetail {
    /// `None` until the run has shown rare messages.
    pair: Option<MessagePair>,
    seed: u32,
    /// Other faults may strike the same links meanwhile.
    shared: bool,
}

fn choose_injection(context: &FaultContext, rng: &mut Pcg64Mcg) -> Result<Injection, String> {
    let mut links = links_of(&context.nodes, &context.nodes, false, Direction::Both);
    links.retain(|(from, to)| group_of(from) == group_of(to));
    if links.is_empty() {
        return Err("no group has several nodes".into());
    }
    let pair = context.fabric.requests.overtaker.draw_pair(rng);
    Ok(Injection {
        fault: Overtake.name().into(),
        nodes: Vec::new(),
        links,
        what: pair.as_ref().map_or_else(
            || "messages between nodes overtake each other".into(),
            ToString::to_string,
        ),
        detail: json!(OvertakeDetail {
            pair,
            seed: rng.random(),
            shared: true
        }),
    })
}

impl RegisteredFault for Overtake {
    fn name(&self) -> &'static str {
        "overtake"
    }

    fn about(&self) -> &'static str {
        "provokes rare messages between replicas, such as votes, and lets each other kind overtake them"
    }

    fn profile(&self) -> FaultProfile {
        // To provoke messages, it cuts all nodes off for longer than the nodes' timeout.
        FaultProfile::outage(FaultScope::Messages, "partition").with_priority(FaultPriority::Medium)
    }

    fn colour(&self) -> &'static str {
        "#2f6f8f"
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<NoOptions>())
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        build_chooser(decode::<NoOptions>(options), |_, context, rng| {
            choose_injection(context, rng)
        })
    }

    fn disables(&self, injection: &Injection, _: &FaultContext) -> Vec<NodeId> {
        let senders = injection.links.iter().map(|(from, _)| from.clone());
        Vec::from_iter(BTreeSet::from_iter(senders))
    }

    fn observe(&self, context: &FaultContext) {
        context.fabric.requests.overtaker.observer.start();
    }

    fn required_time(&self, _: &Injection, context: &FaultContext) -> Option<(Duration, Duration)> {
        let round = context.fabric.requests.overtaker.round_time();
        Some((round, Duration::ZERO))
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            let started = async {
                let detail: OvertakeDetail = injection.decode_detail()?;
                let overtaker = &context.fabric.requests.overtaker;
                self.observe(context);
                overtaker.observer.end_warm_up();
                let rng = stream(detail.seed.into(), &[]);
                overtaker
                    .start((&injection.links, detail.pair), context.recovery, rng)
                    .await
            };
            match started.await {
                Ok(()) => InjectionOutcome::Installed(Json::Null),
                Err(reason) => InjectionOutcome::Skipped(reason),
            }
        })
    }

    fn heal<'a>(&'a self, _: &'a Injection, context: &'a FaultContext) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let (bit, proof) = context.fabric.requests.overtaker.finish().await;
            HealOutcome { bit, proof }
        })
    }
}
