//! Strikes the process of a client that holds a lock, until another client gets that lock.
//!
//! With `waiter`, it strikes a client that waits for a lock, and to which the lock may then be handed.
//!
//! Unlike `hold`, this also stops the threads with which a library renews a session or a lease.

use rand::RngExt as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tribunal_results::history::holds::HOLDER;
use tribunal_results::options::{HumanDuration, OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;

use super::hold::{Hold, pause_next_holders};
use crate::context::{FaultContext, HolderAction};
use crate::fault::{
    HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault, Requirement,
    build_chooser,
};
use crate::faults::process::add_shortfall;
use crate::profile::{FaultPriority, FaultProfile};

/// The fault `pause-holder`.
pub(crate) static PAUSE_HOLDER: HolderFault = HolderFault {
    name: "pause-holder",
    about: "freezes an adapter that holds a lock, until another client gets it",
    colour: "#a88cd9",
    action: HolderAction::Pause,
};
/// The fault `kill-holder`.
pub(crate) static KILL_HOLDER: HolderFault = HolderFault {
    name: "kill-holder",
    about: "kills an adapter that holds a lock, and waits until another client gets it",
    colour: "#d9668c",
    action: HolderAction::Kill,
};
/// The fault `partition-holder`.
pub(crate) static PARTITION_HOLDER: HolderFault = HolderFault {
    name: "partition-holder",
    about: "cuts off an adapter that holds a lock, until another client gets it",
    colour: "#d9a08c",
    action: HolderAction::Partition,
};

#[derive(Debug)]
pub(crate) struct HolderFault {
    name: &'static str,
    about: &'static str,
    colour: &'static str,
    action: HolderAction,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// Strikes a client that waits for a lock instead. The client must support `wait`.
    waiter: bool,
    /// How long the holder may still claim its lock after another client has got it. By default, it
    /// must only notice the loss within `recovery` after the partition.
    overlap_max: Option<HumanDuration>,
}

/// Stored in [`Injection::detail`].
#[derive(Default, Serialize, Deserialize)]
struct HolderDetail {
    token: u64,
    overlap_max: Option<HumanDuration>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    waiter: bool,
}

fn token_of(injection: &Injection) -> u64 {
    injection
        .decode_detail::<HolderDetail>()
        .unwrap_or_default()
        .token
}

impl RegisteredFault for HolderFault {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn profile(&self) -> FaultProfile {
        // A search gives these faults rounds of their own.
        Hold.profile().with_priority(FaultPriority::Low)
    }

    fn colour(&self) -> &'static str {
        self.colour
    }

    fn requires(&self) -> Option<Requirement> {
        Some(Requirement::Locks)
    }

    fn works_elsewhere(&self) -> bool {
        true
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        let schema = OptionsSchema::of::<Options>();
        Some(match self.action {
            HolderAction::Partition => schema,
            _ => schema.without(&["overlap_max"]),
        })
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let name = self.name;
        let options: Options = decode(options)?;
        let cuts_off_holder = !options.waiter && self.action == HolderAction::Partition;
        if options.overlap_max.is_some() && !cuts_off_holder {
            let message = "applies only to a holder that is cut off";
            return Err(OptionError::new("overlap_max", message));
        }
        let victim = if options.waiter {
            " a client that waits for a lock"
        } else {
            " the next client that gets a lock"
        };
        // For example, `pause-holder` is described as "pause the next client that gets a lock".
        let description = name.replace("-holder", victim);
        build_chooser(Ok(options), move |options, _, rng| {
            Ok(Injection {
                fault: name.to_owned(),
                nodes: Vec::new(),
                links: Vec::new(),
                what: description.clone(),
                detail: json!(HolderDetail {
                    // The token identifies the clients of this injection when it is healed.
                    token: rng.random(),
                    overlap_max: options.overlap_max,
                    waiter: options.waiter,
                }),
            })
        })
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        let struck = async move {
            let HolderDetail {
                token,
                overlap_max,
                waiter,
            } = injection.decode_detail()?;
            let holders = context
                .clients
                .holders()
                .ok_or("the clients are not adapters")?;
            if waiter {
                return holders.strike_waiter(token, self.action, context).await;
            }
            pause_next_holders(token, 1, context).await?;
            holders.strike(token, self.action, overlap_max.map(|it| it.0), context)
        };
        Box::pin(async move {
            match struck.await {
                Ok(strike) => InjectionOutcome::Installed(json!({ HOLDER: strike })),
                Err(reason) => InjectionOutcome::Skipped(reason),
            }
        })
    }

    fn waits_for_effect(&self) -> bool {
        true
    }

    fn wait_for_effect<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, ()> {
        Box::pin(async move {
            if let Some(holders) = context.clients.holders() {
                holders.wait_for_successor(token_of(injection)).await;
            }
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let token = token_of(injection);
            let restored = match context.clients.holders() {
                Some(holders) => holders.restore(token).await,
                None => None,
            };
            context.clients.release(token);
            let Some((strike, waited)) = restored else {
                return HealOutcome::default();
            };
            let mut proof = json!({ HOLDER: strike });
            if strike.taken_at.is_none() {
                add_shortfall(
                    &mut proof,
                    &format!("no other client got the lock within {waited:.1?}"),
                );
            }
            // The client may talk to its server past the fabric.
            HealOutcome {
                bit: strike.taken_at.is_some() || self.action != HolderAction::Partition,
                proof,
            }
        })
    }
}
