//! Pauses clients inside their critical section until their lease expires. A lock alone does not
//! protect a resource from a client that resumes after such a pause, but fencing tokens do.
//!
//! This imitates a long garbage collection or machine pause (M. Kleppmann, "How to do distributed
//! locking", 2016). A paused client sends no new requests, but those in flight continue.
//!
//! The client resumes when the next holder is about to release the lock. That holder then waits while
//! other clients request the lock, so a single pause shows a release that ignores the owner.

use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::time::timeout;
use tribunal_results::options::forms::{As, IntegerFormat};
use tribunal_results::options::{OptionError, OptionsSchema, decode};
use tribunal_targets::Pending;

use crate::context::{FaultContext, LockHolder};
use crate::fault::{
    HealOutcome, Injection, InjectionChooser, InjectionOutcome, RegisteredFault, Requirement,
    build_chooser,
};
use crate::profile::{FaultClass, FaultPriority, FaultProfile, FaultScope, FaultTolerance};

/// The shortest wait for clients to enter a critical section.
const ENTER_TIMEOUT_MIN: Duration = Duration::from_secs(3);
const CLIENTS_MAX: u64 = 1000;
/// A pause does not wait for a longer lease, which would keep all other faults from happening.
const LEASE_MAX: Duration = Duration::from_secs(120);
/// The workload continues for up to this long after the lease, so that others can take the lock.
const TAKEOVER_TIME_MAX: Duration = Duration::from_secs(4);

/// The fault `hold`.
#[derive(Debug)]
pub struct Hold;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
struct Options {
    /// The number of clients to pause, each when it enters its critical section.
    #[serde(deserialize_with = "As::<IntegerFormat<1, CLIENTS_MAX>>::deserialize")]
    clients: usize,
    /// Whether the pause lasts at least as long as the lease. This is enabled automatically unless
    /// the suite gives a duration.
    outlast_lease: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            clients: 1,
            outlast_lease: false,
        }
    }
}

/// Stored in [`Injection::detail`].
#[derive(Serialize, Deserialize)]
struct HoldDetail {
    clients: usize,
    /// Identifies the paused clients when they are released.
    token: u64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    outlast_lease: bool,
}

fn choose_injection(options: &Options, rng: &mut Pcg64Mcg) -> Injection {
    let (token, client_count) = (rng.random(), options.clients);
    Injection {
        fault: Hold.name().to_owned(),
        nodes: Vec::new(),
        links: Vec::new(),
        what: match client_count {
            1 => "pause the next client that enters a critical section".to_owned(),
            _ => format!("pause the next {client_count} clients that enter a critical section"),
        },
        detail: json!(HoldDetail {
            clients: client_count,
            token,
            outlast_lease: options.outlast_lease
        }),
    }
}

/// Fails if no client enters a critical section in time.
pub(super) async fn pause_next_holders(
    token: u64,
    clients: usize,
    context: &FaultContext,
) -> Result<Vec<LockHolder>, String> {
    // A derived `recovery` is at least four timeouts of an operation.
    let limit = ENTER_TIMEOUT_MIN.max(context.recovery / 4);
    let held = match timeout(limit, context.clients.hold(token, clients)).await {
        Ok(held) => held,
        // Fewer clients than requested entered a critical section before the timeout.
        // Continue with those that are already paused.
        Err(_) => context.clients.enough(token),
    };
    if held.is_empty() {
        let reason = format!("no client entered a critical section within {limit:?}");
        return Err(reason);
    }
    Ok(held)
}

impl RegisteredFault for Hold {
    fn name(&self) -> &'static str {
        "hold"
    }

    fn about(&self) -> &'static str {
        "pauses clients inside their critical section; heals by resuming them"
    }

    fn profile(&self) -> FaultProfile {
        // The checkers of locks end a hold when its lease expires.
        FaultProfile::new(
            FaultClass::ClientPause,
            FaultScope::External,
            FaultTolerance::Expected("hold"),
        )
        .with_priority(FaultPriority::High)
    }

    fn colour(&self) -> &'static str {
        "#d98cb3"
    }

    fn requires(&self) -> Option<Requirement> {
        Some(Requirement::Locks)
    }

    fn works_elsewhere(&self) -> bool {
        true
    }

    fn options_schema(&self) -> Option<OptionsSchema> {
        Some(OptionsSchema::of::<Options>())
    }

    fn configure(&self, options: &Json) -> Result<InjectionChooser, OptionError> {
        let parsed = decode::<Options>(options);
        build_chooser(parsed, |options, _, rng| Ok(choose_injection(options, rng)))
    }

    fn inject<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, InjectionOutcome> {
        Box::pin(async move {
            let HoldDetail { clients, token, .. } = match injection.decode_detail() {
                Ok(chosen) => chosen,
                Err(reason) => return InjectionOutcome::Skipped(reason),
            };
            match pause_next_holders(token, clients, context).await {
                Ok(held) => InjectionOutcome::Installed(json!({ "clients": held })),
                Err(reason) => InjectionOutcome::Skipped(reason),
            }
        })
    }

    fn required_time(
        &self,
        injection: &Injection,
        context: &FaultContext,
    ) -> Option<(Duration, Duration)> {
        let detail = injection.decode_detail::<HoldDetail>().ok()?;
        let (lease, remaining) = context.clients.lease(detail.token)?;
        (detail.outlast_lease && lease <= LEASE_MAX).then(|| {
            let extension = if context.clients.has_released_late() {
                Duration::ZERO
            } else {
                lease + lease.min(TAKEOVER_TIME_MAX)
            };
            // The margin is for a system whose clock is slow.
            (remaining + lease / 50, extension)
        })
    }

    fn heal<'a>(
        &'a self,
        injection: &'a Injection,
        context: &'a FaultContext,
    ) -> Pending<'a, HealOutcome> {
        Box::pin(async move {
            let Ok(detail) = injection.decode_detail::<HoldDetail>() else {
                return HealOutcome::default();
            };
            let (clients, mut proof) = (&context.clients, json!({}));
            if let Some((lease, remaining)) = clients.lease(detail.token) {
                let has_released_late = remaining.is_zero()
                    && clients.resume_during_next_hold(detail.token, lease).await;
                proof = json!({
                    "lease_ms": lease.as_millis() as u64,
                    "outlast_lease": detail.outlast_lease,
                    "expired": remaining.is_zero(),
                    "released_late": has_released_late,
                });
            }
            let held = clients.release(detail.token);
            proof["clients"] = json!(held);
            HealOutcome {
                bit: held.iter().any(|held| held.kept_ms > 0),
                proof,
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::context::LockHolder;
    use crate::context::fake::fake_context;
    use crate::faults::tests::{expect_installed, heal, resolve_fault};

    #[tokio::test(start_paused = true)]
    async fn a_client_that_enters_is_stopped_until_it_is_healed() {
        let (mut context, _) = fake_context(1).await;
        let clients = crate::context::fake::FakeClients::default();
        let inside = LockHolder {
            process: 7,
            node: Some("n1".into()),
            lock: "a".into(),
        };
        clients.inside.lock().unwrap().push(inside.clone());
        let clients = Arc::new(clients);
        context.clients = clients.clone();
        let injection = resolve_fault("hold", &Json::Null, &context);
        let proof = expect_installed(&injection, &context).await;
        assert_eq!(proof, json!({ "clients": [inside] }));
        assert_eq!(clients.paused_clients(), [inside]);
        let healed = heal(&injection, &context).await;
        assert!(healed.bit);
        assert_eq!(healed.proof["clients"][0]["process"], 7);
        assert_eq!(healed.proof["clients"][0]["kept_from"], "release");
        assert_eq!(clients.paused_clients(), []);
        assert!(!heal(&injection, &context).await.bit, "no client is paused");
    }
}
