//! Releases the permits that clients still hold when the load ends. Without a lease, they would otherwise
//! keep the final probes from acquiring any.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tribunal_results::{Answer, LockGrant, Operation, Outcome, Scalar};

use super::rounds::is_not_held;
use crate::generator::{Completion, Generator, GeneratorContext, Offer, Proposal};

/// The process, the semaphore and the token.
type Owner = (u64, Scalar, Option<u64>);

/// The number of permits of each owner. As a generator, it releases them.
#[derive(Clone, Default)]
pub(super) struct LeftoverPermits(Arc<Mutex<BTreeMap<Owner, u32>>>);

/// A load whose unreleased permits are counted.
pub(super) struct CountedLoad<G>(pub(super) G, pub(super) LeftoverPermits);

impl LeftoverPermits {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Owner, u32>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn observe(&self, call: &Completion<'_>) {
        match (call.operation, call.outcome) {
            (Operation::AcquirePermits { key, permits }, Outcome::Ok(answer)) => {
                let token = match answer {
                    Answer::Grant(grant) if grant.lease_ms != LockGrant::UNLIMITED => return,
                    Answer::Grant(grant) => grant.fencing(),
                    _ => None,
                };
                *self
                    .lock()
                    .entry((call.process, key.clone(), token))
                    .or_default() += permits;
            }
            (release, outcome) if outcome.reason().is_none_or(is_not_held) => {
                self.subtract(call.process, release)
            }
            _ => {}
        }
    }

    fn subtract(&self, process: u64, release: &Operation) {
        if let Operation::ReleasePermits {
            key,
            permits,
            token,
        } = release
        {
            let (mut held, owner) = (self.lock(), (process, key.clone(), *token));
            if let Some(count) = held.remove(&owner).filter(|it| it > permits) {
                held.insert(owner, count - permits);
            }
        }
    }
}

impl Generator for LeftoverPermits {
    fn offer(&self, context: &GeneratorContext<'_>) -> Offer {
        let proposal = self
            .lock()
            .iter()
            .find_map(|((process, key, token), &permits)| {
                let thread = context
                    .free()
                    .find(|it| context.threads.process(*it) == *process)?;
                let release = Operation::ReleasePermits {
                    key: key.clone(),
                    permits,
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
        self.0.offer(context)
    }

    fn taken(&mut self, context: &GeneratorContext<'_>, proposal: &Proposal, route: &[u32]) {
        self.0.taken(context, proposal, route);
    }

    fn completed(
        &mut self,
        context: &GeneratorContext<'_>,
        completion: &Completion<'_>,
        route: &[u32],
    ) {
        self.1.observe(completion);
        self.0.completed(context, completion, route);
    }
}
