//! Uses clients as applications do: shares and keeps them, cancels calls, and waits for locks.
//!
//! Only the main workload does that. Probes and final operations are plain calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_pcg::Pcg64Mcg;
use tokio::sync::watch;
use tribunal_checkers::run::obligations::Prober;
use tribunal_results::history::times::{DEFAULT_RECOVERY, REPORTED_SLEEP_MIN};
use tribunal_results::history::usage::CallUsage;
use tribunal_results::{Answer, LockGrant, Nanos, Operation, OperationKind, Outcome, Scalar};
use tribunal_targets::target::uses::{ClientUse, ClientUses};
use tribunal_targets::target::{ClientGroup, KeptClients};
use tribunal_workloads::generator::{Generator, Offer, Proposal};

use super::cancellations::CancellationPlan;
use super::{ClientDriver, Origin, PENDING_WAIT, Worker};
use crate::program::clock::nanos;
use crate::suite::client_uses::NEVER_CANCELLED;
use crate::suite::plan::{Plan, client_nodes};
use crate::suite::seed;

/// The range of short waits, in milliseconds.
const SHORT_WAIT: (f64, f64) = (10.0, 1_000.0);
/// How long after its last failure a replaced client is tried again.
const RETRY_PAUSE: Nanos = 250_000_000;

/// What a thread does with its kept client before a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientChange {
    /// Leaves this one for a new one.
    Replace(u64),
    /// Uses this one, which was replaced.
    Retry(u64),
}

pub(in crate::run) struct UsagePlan {
    uses: ClientUses,
    rng: Pcg64Mcg,
    cancellations: CancellationPlan,
    /// `None` unless the run keeps its adapters' clients.
    clients: Option<Arc<KeptClients>>,
    node_count: usize,
    thread_count: usize,
    /// Whether some threads need an adapter of their own, which faults can strike.
    has_solitary_threads: bool,
    /// Repeating the release of a re-entered lock could release it twice.
    has_reentry: bool,
    /// The long waits, and those that outlast the deadline for a free lock.
    long_wait: Nanos,
    long_wait_for_permits: Nanos,
    full_wait: Nanos,
    /// Whether all requests for a lock wait long. One that gives up would end a deadlock.
    is_patient: BTreeMap<Scalar, bool>,
    is_first_lock_patient: bool,
    /// The semaphore for which a thread is waiting long.
    patient_waiters: BTreeMap<usize, Scalar>,
    /// The lock and the token of each thread's last grant.
    grants: BTreeMap<usize, (Scalar, u64)>,
}

impl Default for UsagePlan {
    fn default() -> Self {
        Self::new(&Plan::default(), &[])
    }
}

impl UsagePlan {
    pub(in crate::run) fn new(plan: &Plan, operations: &[OperationKind]) -> Self {
        let (uses, policy) = (plan.client_uses(), plan.recovery_policy());
        let limit = policy.wake_limit.unwrap_or(policy.limit);
        let full_wait = limit.saturating_add(REPORTED_SLEEP_MIN);
        // After a fault, a lock may rightly stay taken, and would tie up its waiters for all that time.
        let is_affordable = plan.nemesis.kinds().next().is_none() || limit <= DEFAULT_RECOVERY;
        Self {
            rng: Pcg64Mcg::seed_from_u64(seed::stream(plan.seed, "usage")),
            cancellations: CancellationPlan::default(),
            clients: plan.keeps_adapters().then(Arc::default),
            node_count: client_nodes(plan).len().max(1),
            thread_count: plan.clients,
            has_solitary_threads: plan.strikes_adapters(),
            has_reentry: operations.contains(&OperationKind::Acquire),
            long_wait: if is_affordable {
                full_wait
            } else {
                2 * REPORTED_SLEEP_MIN
            },
            long_wait_for_permits: full_wait.min(2 * REPORTED_SLEEP_MIN),
            full_wait,
            is_patient: BTreeMap::new(),
            is_first_lock_patient: plan.seed.is_multiple_of(2),
            patient_waiters: BTreeMap::new(),
            grants: BTreeMap::new(),
            uses,
        }
    }

    /// The threads of a node share two clients, or one if they are few.
    pub(super) fn group_of(&self, thread: usize) -> Option<ClientGroup> {
        let position = thread / self.node_count;
        let is_shared = self.uses.has(ClientUse::Share)
            && !(self.has_solitary_threads && position.is_multiple_of(2));
        let count = if self.thread_count >= 4 * self.node_count {
            2
        } else {
            1
        };
        Some(ClientGroup {
            clients: Arc::clone(self.clients.as_ref()?),
            index: if is_shared {
                position % count
            } else {
                count + thread
            },
            is_shared,
        })
    }

    pub(super) fn end_call(&mut self, thread: usize, operation: &Operation, outcome: &Outcome) {
        self.patient_waiters.remove(&thread);
        let token = match (operation.kind(), outcome) {
            _ if self.uses.is_empty() => return,
            (_, Outcome::Ok(Answer::Grant(grant))) => grant.token,
            (OperationKind::TryAcquire | OperationKind::AcquirePermits, Outcome::Ok(_)) => {
                LockGrant::NO_TOKEN
            }
            _ => return,
        };
        self.cancellations.end_call(operation, outcome);
        self.grants
            .extend(operation.key().map(|lock| (thread, (lock.clone(), token))));
    }

    fn draw(
        &mut self,
        thread: usize,
        operation: &Operation,
        is_inside: bool,
        now: Nanos,
    ) -> CallUsage {
        let (kind, name) = (operation.kind(), operation.name());
        let may_cancel = match operation {
            // The release of another client's hold must fail, which its repetition would hide.
            Operation::Release { lock, token } => {
                let is_own = self
                    .grants
                    .get(&thread)
                    .is_some_and(|it| (&it.0, &it.1) == (lock, token));
                is_inside && is_own && !self.has_reentry
            }
            _ => !is_inside && !NEVER_CANCELLED.contains(&name),
        };
        let share = match may_cancel && self.uses.cancels(name) {
            true => self.cancellations.find_share(operation, now),
            false => 0.0,
        };
        let is_cancelled = share > 0.0 && self.rng.random_bool(share);
        let is_request = kind == OperationKind::TryAcquire && !is_inside;
        let wait_ms = match operation {
            _ if !self.uses.has(ClientUse::Wait) => 0,
            Operation::TryAcquire { lock } if is_request => self.draw_wait(lock),
            Operation::AcquirePermits { key, permits } if self.rng.random() => {
                self.draw_wait_for_permits(thread, key, *permits)
            }
            _ => 0,
        };
        CallUsage {
            wait_ms,
            is_shared: is_request && self.uses.has(ClientUse::Readers) && self.rng.random(),
            cancel: is_cancelled.then(|| f64::from(self.rng.random_range(0..100)) / 100.0),
            ..CallUsage::default()
        }
    }

    fn draw_wait(&mut self, lock: &Scalar) -> u64 {
        let next = self.is_patient.len().is_multiple_of(2) == self.is_first_lock_patient;
        let is_patient = *self.is_patient.entry(lock.clone()).or_insert(next);
        match self.rng.random_range(0..3) {
            0 if !is_patient => 0,
            1 if !is_patient => self.draw_short_wait(),
            _ => Duration::from_nanos(self.long_wait).as_millis() as u64,
        }
    }

    /// Only one client waits long for a semaphore, since it stays blocked if the workload moves on and leaves
    /// permits held. It asks for a single permit: a library may take several one by one, and so deadlock.
    fn draw_wait_for_permits(&mut self, thread: usize, semaphore: &Scalar, permits: u32) -> u64 {
        if permits > 1
            || self
                .patient_waiters
                .values()
                .any(|other| other == semaphore)
        {
            return self.draw_short_wait();
        }
        self.patient_waiters.insert(thread, semaphore.clone());
        // The short waits of others must end first.
        Duration::from_nanos(self.long_wait_for_permits).as_millis() as u64 + SHORT_WAIT.1 as u64
    }

    fn draw_short_wait(&mut self) -> u64 {
        self.rng
            .random_range(SHORT_WAIT.0.ln()..SHORT_WAIT.1.ln())
            .exp() as u64
    }
}

/// The attempts to use replaced clients again, of which one runs at a time.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// The thread and the client of the current one.
    current: Option<(usize, u64)>,
    next_at: Nanos,
    /// The last client that could not be used any more.
    missed: Option<u64>,
}

impl Retries {
    /// Returns whether the call was such an attempt, and its thread must return to its own client.
    pub(super) fn end_call(
        &mut self,
        thread: usize,
        (usage, outcome): (CallUsage, &Outcome),
        now: Nanos,
    ) -> bool {
        let Some((_, client)) = self.current.take_if(|it| it.0 == thread) else {
            return false;
        };
        if usage.client != Some(client) {
            self.missed = Some(client);
        }
        let has_failed = matches!(outcome, Outcome::Fail(_));
        self.next_at = now
            + if outcome.reason().is_some() {
                RETRY_PAUSE
            } else {
                0
            };
        has_failed
    }
}

impl Worker {
    pub(super) fn find_replacement(&self, prober: &Prober) -> Option<ClientChange> {
        let client = self
            .usage
            .kept_client()
            .filter(|it| prober.is_client_broken(*it))?;
        Some(ClientChange::Replace(client))
    }
}

impl ClientDriver {
    /// Decides how a thread makes this call.
    pub(super) fn draw_usage(
        &mut self,
        Proposal {
            thread, operation, ..
        }: &Proposal,
    ) -> CallUsage {
        let is_drawn = !self.usage.uses.is_empty()
            && self.is_under_load
            && matches!(self.workers[*thread].origin, Origin::Workload)
            && self.retries.current.is_none_or(|it| it.0 != *thread);
        let mut usage = CallUsage::default();
        if is_drawn {
            if self
                .steering
                .iter()
                .any(|it| it.prober().has_seen_sleeper())
            {
                self.usage.long_wait = self.usage.full_wait;
                self.usage.long_wait_for_permits = self.usage.full_wait;
            }
            usage = self.usage.draw(
                *thread,
                operation,
                self.sections.is_inside(self.threads.process(*thread)),
                self.recorder.clock().now(),
            );
        }
        self.workers[*thread].usage = usage;
        usage
    }

    /// Decides whether a thread changes its kept client before this call, and so becomes a new process.
    pub(super) fn change_client(
        &mut self,
        thread: usize,
        operation: &Operation,
        now: Nanos,
    ) -> bool {
        let (Some(steering), Some(_)) = (&self.steering, &self.usage.clients) else {
            return false;
        };
        let (prober, worker) = (steering.prober(), &mut self.workers[thread]);
        if !Prober::is_transferable(operation) {
            return false;
        }
        // A broken client cannot release its locks, so it is replaced although it has some.
        worker.client_change = worker.find_replacement(&prober);
        let is_due = !(self.sections).is_tied_to(self.threads.process(thread), operation)
            && self.is_under_load
            && self.retries.current.is_none()
            && now >= self.retries.next_at;
        if let (None, true, (_, Some(node))) = (
            worker.client_change,
            is_due,
            self.routing.destination(thread, operation),
        ) {
            let broken = prober.list_broken_clients(&node, operation);
            let next = broken
                .iter()
                .find(|it| Some(**it) > self.retries.missed)
                .or(broken.first());
            self.retries.current = next.map(|client| (thread, *client));
            worker.client_change = next.copied().map(ClientChange::Retry);
        }
        worker.client_change.is_some()
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.usage.uses.has(ClientUse::Wait)
            && self
                .workers
                .iter()
                .any(|it| it.outstanding.is_some() && it.usage.wait_ms > 0)
    }

    pub(super) fn is_reserved(&self, operation: &Operation, now: Nanos) -> bool {
        self.has_waiters()
            && self
                .load_steering()
                .is_some_and(|it| it.can_skip && it.prober().is_reserved(operation, now))
    }

    /// Skips an offer. The pause keeps a generator that repeats it from occupying the thread of the run.
    pub(super) async fn decline(
        &mut self,
        proposal: &Proposal,
        generator: &mut dyn Generator,
        stop: &mut watch::Receiver<bool>,
        now: Nanos,
    ) {
        self.skip(proposal, generator, now);
        self.wait_for_event(generator, stop, Some(now + nanos(PENDING_WAIT) / 5))
            .await;
    }

    /// After the time is up, lets holders finish, so that no request waits for a release that never comes.
    pub(super) async fn release_for_waiters(
        &mut self,
        generator: &mut dyn Generator,
        stop: &mut watch::Receiver<bool>,
        now: Nanos,
    ) {
        match self.request_offer(generator, now) {
            Offer::Invoke(proposal) if proposal.at <= now => {
                if !Prober::is_transferable(&proposal.operation) {
                    return self.invoke_or_hold_back(proposal, generator).await;
                }
                self.decline(&proposal, generator, stop, now).await;
            }
            _ => {
                self.wait_for_event(generator, stop, Some(now + nanos(PENDING_WAIT)))
                    .await
            }
        }
    }
}
