//! Releases the permits that clients still hold when the load ends. They would otherwise keep the final
//! probes from acquiring any, for ever or for a whole lease.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tribunal_checkers::locks::losses::LOCK_LOST;
use tribunal_results::{Answer, Nanos, Operation, Outcome, Reason, Scalar};

use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

pub(super) fn is_not_held(reason: &Reason) -> bool {
    matches!(reason.code.as_str(), "precondition-failed" | LOCK_LOST)
}

/// The process, the semaphore and the token.
type Owner = (u64, Scalar, Option<u64>);

#[derive(Clone, Copy)]
struct Permits {
    count: u32,
    /// Until when they are certainly held. A later release might free another client's permits.
    safe_until: Nanos,
}

/// The permits of each owner. As a generator, it releases them.
#[derive(Clone, Default)]
pub(super) struct LeftoverPermits(Arc<Mutex<BTreeMap<Owner, Permits>>>);

/// A load whose unreleased permits are counted.
pub(super) struct CountedLoad<G> {
    load: G,
    leftovers: LeftoverPermits,
    /// When each thread made its last call.
    invocations: BTreeMap<usize, Nanos>,
}

impl<G> CountedLoad<G> {
    pub(super) const fn new(load: G, leftovers: LeftoverPermits) -> Self {
        Self {
            load,
            leftovers,
            invocations: BTreeMap::new(),
        }
    }
}

impl LeftoverPermits {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Owner, Permits>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn observe(&self, call: &Completion<'_>, invoked: Nanos) {
        match (call.operation, call.outcome) {
            (Operation::AcquirePermits { key, permits }, Outcome::Ok(answer)) => {
                let (token, half_lease) = match answer {
                    Answer::Grant(grant) => {
                        (grant.fencing(), grant.lease_ms.saturating_mul(500_000))
                    }
                    _ => (None, Nanos::MAX),
                };
                let (mut held, safe_until) = (self.lock(), invoked.saturating_add(half_lease));
                held.retain(|_, permits| permits.safe_until >= invoked);
                let owner = (call.process, key.clone(), token);
                held.entry(owner)
                    .or_insert(Permits {
                        count: 0,
                        safe_until,
                    })
                    .count += permits;
            }
            (release, outcome) if outcome.reason().is_none_or(is_not_held) => {
                self.subtract(call.process, release)
            }
            _ => {}
        }
    }

    /// Leaves the permits of a grant to expire.
    pub(super) fn abandon(&self, process: u64, key: &Scalar, token: Option<u64>) {
        self.lock().remove(&(process, key.clone(), token));
    }

    fn subtract(&self, process: u64, release: &Operation) {
        if let Operation::ReleasePermits {
            key,
            permits,
            token,
        } = release
        {
            let (mut held, owner) = (self.lock(), (process, key.clone(), *token));
            if let Some(before) = held.remove(&owner).filter(|held| held.count > *permits) {
                held.insert(
                    owner,
                    Permits {
                        count: before.count - permits,
                        ..before
                    },
                );
            }
        }
    }
}

impl Generator for LeftoverPermits {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let proposal = self
            .lock()
            .iter()
            .filter(|(_, permits)| context.time < permits.safe_until)
            .find_map(|((process, key, token), permits)| {
                let thread = context
                    .free()
                    .find(|it| context.threads.process(*it) == *process)?;
                let release = Operation::ReleasePermits {
                    key: key.clone(),
                    permits: permits.count,
                    token: *token,
                };
                Some(Proposal::new(thread, context.time, release))
            });
        match proposal {
            Some(proposal) => Offer::Invoke(proposal),
            None if context.all_free() => Offer::Exhausted,
            None => Offer::Pending,
        }
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, _: &[u32]) {
        self.subtract(
            context.threads.process(proposal.thread),
            &proposal.operation,
        );
    }

    fn completed(&mut self, _: &GeneratorContext<'_>, _: &Completion<'_>, _: &[u32]) {}
}

impl<G: Generator> Generator for CountedLoad<G> {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        self.load.offer(context)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.invocations.insert(proposal.thread, context.time);
        self.load.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        let invoked = self.invocations.get(&completion.thread).copied();
        self.leftovers
            .observe(completion, invoked.unwrap_or_default());
        self.load.completed(context, completion, route);
    }
}
